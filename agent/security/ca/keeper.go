package ca

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/lock"
	"helenus/internal/meta"
)

// KeeperOptions configure a Keeper.
type KeeperOptions struct {
	Self     helenus.HostID
	Metadata meta.Committer // its State is the newest, which the store may not have applied yet
	Members  meta.Liveness
	// Revocations may be nil.
	Revocations meta.RevocationConfirmer
	// Settings are given to joining nodes; see Joined.
	Settings map[string]string
	// Binding has the settings that Applicant.Chosen must not contradict.
	Binding map[string]string
	// Enrolled is called after a node has redeemed a token.
	Enrolled func(from netip.AddrPort, host helenus.HostID, token string)
	Now      func() time.Time
	Log      *slog.Logger
}

// Keeper changes the cluster's credentials: for operators, for joining nodes, and after a node has been removed.
type Keeper struct {
	voucher Voucher // nil unless the node runs on EC2
	opts    KeeperOptions
	id      *Identity  // nil unless certificates are managed
	mu      lock.Mutex // serializes this node's updates, which would otherwise invalidate each other

	ctx  context.Context // ends join requests when the node stops
	stop context.CancelFunc

	// Only the controller uses these.
	written   *version                     // the last version in the Store
	departing map[helenus.HostID]time.Time // when this node, as leader, first saw each departing node
}

// NewKeeper returns a Keeper. id is nil if the node does not use managed certificates; the operations then fail.
func NewKeeper(id *Identity, opts KeeperOptions) *Keeper {
	m := &Keeper{opts: opts, id: id, departing: map[helenus.HostID]time.Time{}}
	m.ctx, m.stop = context.WithCancel(context.Background())
	return m
}

var errNotManaged = report.Errorf(report.Unsupported, "this cluster does not manage its own certificates; "+
	"docs/operations/security.md explains how to secure it")

const (
	// conflictWait is how long a node waits after its change has lost to a concurrent one. It must see the other change
	// before it can retry.
	conflictWait = 3 * time.Second
	// tokenRetention is how long an expired token is remembered, in order to tell its holder why it is refused.
	tokenRetention = 24 * time.Hour
)

// edit modifies s, which is a copy of the current credentials.
type edit func(state *meta.State, s *meta.Security, current *secrets) error

// update commits a change of the credentials. edit is called again if another node has changed them meanwhile.
// The returned State includes the change.
func (keeper *Keeper) update(ctx context.Context, edit edit) (*meta.State, error) {
	if keeper.id == nil {
		return nil, errNotManaged
	}
	if err := keeper.mu.LockContext(ctx); err != nil {
		return nil, err
	}
	defer keeper.mu.Unlock()
	for {
		v := keeper.id.version.Load()
		if v.secrets == nil {
			return nil, report.Errorf(report.Overloaded, "this node does not have the cluster's CA yet; retry")
		}
		next := v.security.Clone()
		now := keeper.opts.Now()
		if err := edit(keeper.opts.Metadata.State(), next, v.secrets); err != nil {
			return nil, err
		}
		next.Tokens = slices.DeleteFunc(next.Tokens, func(t meta.JoinToken) bool {
			return now.Sub(time.Unix(t.Expires, 0)) > tokenRetention
		})
		state, err := keeper.opts.Metadata.Commit(ctx, meta.SetSecurity{Security: *next})
		if err == nil {
			return state, nil
		}
		if err := keeper.unlessConflict(ctx, v, err); err != nil {
			return nil, err
		}
	}
}

// unlessConflict returns the error of a commit, or nil if the commit was refused because another node has changed the
// credentials since version v. The caller may then retry. After any other error the change may have been committed.
func (keeper *Keeper) unlessConflict(ctx context.Context, v *version, err error) error {
	var refusal *helenus.Error
	if !errors.As(err, &refusal) || refusal.Code != helenus.CodeInvalid {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, conflictWait)
	defer cancel()
	if _, late := meta.Await(
		ctx,
		keeper.opts.Metadata,
		func(*meta.State) bool { return keeper.id.version.Load() != v },
	); late != nil {
		return err
	}
	return nil
}

// departureMax is how long a decommissioned node keeps its access if it never reports that it has handed over its
// hints, for example because it was stopped.
const departureMax = 15 * time.Minute

// Controller returns the job that keeps the credentials in order.
func (keeper *Keeper) Controller() job.Controller {
	return job.Controller{Kind: "credentials", OnNode: keeper.maintain, OnLeader: keeper.endDepartures,
		OnFollower: func() { clear(keeper.departing) }, Stop: keeper.stop, Interval: 5 * time.Second,
		Idle: func(s *meta.State) bool {
			return len(s.Departing) == 0 && (keeper.id == nil || !needsSecrets(s.Security))
		}}
}

// maintain saves the credentials on this node, registers the node's key while an open cluster is being secured, and
// distributes new secrets.
func (keeper *Keeper) maintain(ctx context.Context, state *meta.State) error {
	if keeper.id == nil || state.Node(keeper.opts.Self) == nil {
		return nil
	}

	v := keeper.id.version.Load()
	own := keeper.id.key.public(keeper.opts.Self)
	if v.security != nil && v != keeper.written {
		if err := keeper.id.save(); err != nil {
			return err
		}
		keeper.written = v
	}

	switch registered := v.security.Node(keeper.opts.Self); {
	case v.security == nil:
		first, err := newSecurity(own, nil, keeper.opts.Now())
		if err == nil {
			_, err = keeper.opts.Metadata.Commit(ctx, meta.SetSecurity{Security: *first})
		}
		return keeper.unlessConflict(ctx, v, err)
	case keeper.id.securing && (registered == nil || registered.TLS != own.TLS):
		next := v.security.Clone()
		err := register(next, own, nil)
		if err == nil {
			_, err = keeper.opts.Metadata.Commit(ctx, meta.SetSecurity{Security: *next})
		}
		return keeper.unlessConflict(ctx, v, err)
	case !needsSecrets(v.security) || keeper.distributor(state, v.security) != keeper.opts.Self:
	case registered != nil && len(registered.DataKey) == 0:
		return keeper.replaceLostSecrets(ctx, v.security)
	default:
		_, err := keeper.update(ctx, func(_ *meta.State, s *meta.Security, secrets *secrets) error {
			return rekey(s, secrets.authority)
		})
		if err == nil {
			keeper.opts.Log.Info("replaced the gossip key, because the set of nodes has changed")
		}
		return err
	}
	return nil
}

// replaceLostSecrets creates a new CA because no member can decrypt the old one's key any more. That happens if all
// nodes have lost their keys, or if the only node with the secrets is removed while an open cluster is being secured.
func (keeper *Keeper) replaceLostSecrets(ctx context.Context, s *meta.Security) error {
	next := s.Clone()
	next.Previous = nil
	next.Cross = nil
	next.Tokens = nil
	next.InstanceToken = nil
	next.Exposed = false
	authority, err := newAuthority(nil, keeper.opts.Now())
	if err == nil {
		err = rekey(next, authority)
	}
	if err == nil {
		_, err = keeper.opts.Metadata.Commit(ctx, meta.SetSecurity{Security: *next})
	}
	if err == nil {
		keeper.opts.Log.Warn("no member has the CA's key; created a new CA. Give all clients the output of ctl cert ca")
	}
	return err
}

// needsSecrets reports whether a revoked node knows the current secrets, or a registered node does not.
func needsSecrets(s *meta.Security) bool {
	return s != nil && (s.Rekey ||
		slices.ContainsFunc(s.Nodes, func(k meta.NodeKey) bool { return len(k.DataKey) == 0 }))
}

// distributor chooses the node that distributes the cluster's secrets: the first live member that has them. If no
// member has them, it is the first live member with a registered key. The metadata leader is not used for this, because
// it may lack the secrets while an open cluster is being secured. If two nodes both consider themselves first, the
// compare-and-set stops one of them.
func (keeper *Keeper) distributor(state *meta.State, s *meta.Security) helenus.HostID {
	holds := func(k meta.NodeKey) bool { return len(k.DataKey) > 0 && state.Node(k.Host) != nil }
	lost := !slices.ContainsFunc(s.Nodes, holds)
	for _, k := range s.Nodes {
		isCandidate := holds(k) || (lost && state.Node(k.Host) != nil)
		if isCandidate && keeper.opts.Members.Alive(k.Host) {
			return k.Host
		}
	}
	return helenus.HostID{}
}

// endDepartures ends the access of decommissioned nodes that have exceeded departureMax.
func (keeper *Keeper) endDepartures(ctx context.Context, s *meta.State) error {
	maps.DeleteFunc(keeper.departing,
		func(host helenus.HostID, _ time.Time) bool { return !slices.Contains(s.Departing, host) })
	for _, host := range s.Departing {
		if since, seen := keeper.departing[host]; !seen {
			keeper.departing[host] = time.Now()
		} else if time.Since(since) > departureMax {
			if _, err := keeper.opts.Metadata.Commit(ctx, meta.Depart{Host: host}); err != nil {
				return err
			}
		}
	}
	return nil
}

// Voucher checks that a caller with the standing token is the instance that it claims to be.
type Voucher interface {
	Vouch(ctx context.Context, from netip.Addr, claimed meta.Instance) (Admission, error)
}

// AdmitInstances lets EC2 instances join if v vouches for them. It must be called before the node runs.
func (keeper *Keeper) AdmitInstances(v Voucher) { keeper.voucher = v }
