package ca

import (
	"context"
	"errors"

	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pki"
)

// This file has what package ec2 needs to let EC2 instances join; see agent/cluster/ec2/doc.go.

// Admission decides whether an instance that EC2 has vouched for may join now, and sets key.Instance and key.Replaces.
// It runs inside the compare-and-set that registers key in s, so that two instances cannot be given the same place. It
// may be called more than once, and must not block.
type Admission func(state *meta.State, s *meta.Security, key *meta.NodeKey) error

// NewStandingToken replaces the standing join token, and returns the new one.
func (keeper *Keeper) NewStandingToken(ctx context.Context) (Token, error) {
	token := Token{secret: [16]byte(randomBytes(16))}
	_, err := keeper.update(ctx, func(_ *meta.State, s *meta.Security, _ *secrets) error {
		s.InstanceToken, token.ca = token.publicKey(), pki.Fingerprint(s.Chain[0])
		return nil
	})
	return token, err
}

// IsStanding reports whether t is the standing token of s. A CA rotation and the removal of a node end that.
func (t Token) IsStanding(s *meta.Security) bool { return isStanding(s, hashToken(t.publicKey())) }

func isStanding(s *meta.Security, hash tokenHash) bool {
	return s != nil && s.InstanceToken != nil && hashToken(s.InstanceToken) == hash
}

// EditKeys commits the changes that edit makes to the node keys in s. edit is called again if another node has changed
// the credentials meanwhile, and its error aborts the update.
func (keeper *Keeper) EditKeys(ctx context.Context, edit func(state *meta.State, s *meta.Security) error) error {
	_, err := keeper.update(ctx, func(state *meta.State, s *meta.Security, _ *secrets) error { return edit(state, s) })
	return err
}

// vouch has EC2 confirm the caller if it uses the standing token. The result is nil for any other token.
func (keeper *Keeper) vouch(ctx context.Context, s *meta.Security, from wire.Peer, r *joinRequest) (Admission, error) {
	if !isStanding(s, r.Token) {
		return nil, nil
	}
	if keeper.voucher == nil {
		return nil, errors.New("this member cannot ask EC2 about instances, because it has no ec2_bucket setting")
	}
	return keeper.voucher.Vouch(ctx, from.Address.Addr().Unmap(), r.Instance)
}
