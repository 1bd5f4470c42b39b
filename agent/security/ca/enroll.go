package ca

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pki"
)

const (
	// skewMax is how far the clock of a joining node may be from the member's. A larger skew would give its writes
	// wrong timestamps, and clients would reject its certificates.
	skewMax = 30 * time.Second
	// tokenWait is how long a member waits before it rejects a join token that it does not know. Another node may have
	// created the token a moment ago, and the metadata may still be on its way.
	tokenWait = 2 * time.Second
	seedsMax  = 5 // given to a new node
)

// ServeJoin implements wire.Options.Join. Its peer is not authenticated, so a refusal reveals nothing about the cluster
// unless the peer has proven that it holds a token or a registered key.
func (keeper *Keeper) ServeJoin(nc net.Conn, from wire.Peer) error {
	request, err := readMessage[joinRequest](nc, requestBytesMax) // within the deadline of wire's handshake
	if err != nil {
		return fmt.Errorf("cannot read join request: %w", err)
	}
	ctx, cancel := context.WithTimeout(keeper.ctx, joinTimeout)
	defer cancel()
	if err := nc.SetDeadline(time.Now().Add(joinTimeout + time.Second)); err != nil {
		return err
	}
	response := joinResponse{Level: meta.CurrentLevel, InCluster: keeper.opts.Metadata.State().Founded()}
	var refusal error
	if request.Token != (tokenHash{}) {
		if refusal = keeper.enroll(ctx, nc, from, &request, &response); refusal != nil {
			response.Refusal = refusal.Error()
			refusal = fmt.Errorf("join with token %s: %w", request.Token.id(), refusal)
		}
	}
	_ = writeMessage(nc, nil, response) // a node that misses the response asks again
	return refusal
}

// enroll authenticates a join request, registers its key and fills in the response.
func (keeper *Keeper) enroll(
	ctx context.Context,
	nc net.Conn,
	from wire.Peer,
	r *joinRequest,
	out *joinResponse,
) error {
	secured, ok := nc.(wire.Secured)
	if !ok || from.Certificate == nil || keeper.id == nil {
		return errors.New("joining with a token needs TLS, and a cluster with `certificates: managed`")
	}
	signed, err := challenge(secured.ConnectionState())
	if err != nil {
		return err
	}
	key := meta.NodeKey{
		Host:      r.Host,
		TLS:       pki.KeyFingerprint(from.Certificate.PublicKey),
		Recipient: r.Recipient,
	}
	key.Address = from.Address.Addr().String()
	registered := func(s *meta.Security) bool { k := s.Node(r.Host); return k != nil && k.TLS == key.TLS }

	wait, cancel := context.WithTimeout(ctx, tokenWait)
	defer cancel()
	state, err := meta.Await(wait, keeper.opts.Metadata, func(s *meta.State) bool {
		return registered(s.Security) || tokenKey(s.Security, r.Token) != nil
	})
	if _, revoked := keeper.id.Identify(from.Certificate); revoked {
		return errRemoved
	}
	if err != nil {
		return errUnknownToken
	}
	if public := tokenKey(state.Security, r.Token); public != nil {
		if len(public) != ed25519.PublicKeySize || !ed25519.Verify(public, signed, r.Signature) {
			return errors.New("the token's signature is not valid for this connection")
		}
		out.Proof = memberProof(public, signed)
	}
	if !registered(state.Security) { // then the token was found, and its signature has been verified
		admit, err := keeper.vouch(ctx, state.Security, from, r)
		if err != nil {
			return err
		}
		var refusal error
		state, err = keeper.update(ctx, func(state *meta.State, s *meta.Security, secrets *secrets) error {
			if registered(s) {
				return nil // by a concurrent request
			}
			key := key // an earlier attempt may have been given another place
			if refusal = keeper.redeem(state, s, *r, admit, &key); refusal == nil {
				refusal = register(s, key, secrets)
			}
			return refusal
		})
		if err != nil {
			out.Uncertain = refusal == nil
			if errors.Is(err, context.DeadlineExceeded) {
				return errors.New("the metadata could not be changed in time; check with `ctl status` that most " +
					"nodes are up")
			}
			return err
		}
		keeper.opts.Enrolled(from.Address, r.Host, r.Token.id())
	}
	out.Settings = keeper.opts.Settings
	out.Security = state.Security
	out.Epoch = state.Epoch
	out.Seeds = keeper.seeds(state, r.Host)
	if neighbor := cmp.Or(replacedBy(state, r), state.Node(keeper.opts.Self)); neighbor != nil {
		out.Datacenter, out.Rack = string(neighbor.Datacenter), string(neighbor.Rack)
	}
	return nil
}

var (
	errUnknownToken = errors.New("the join token is unknown: it is mistyped, was revoked, or expired more than a day " +
		"ago; create a new one with `ctl join-token create`")
	errRemoved = errors.New("it was removed from the cluster and cannot come back with its old data; run " +
		"`helenus-agent recover --rejoin`, then join again")
)

// tokenKey returns the public key of the ordinary or standing token with a hash, or nil. s may be nil.
func tokenKey(s *meta.Security, hash tokenHash) []byte {
	if token := findToken(s, hash); token != nil {
		return token.PublicKey
	} else if isStanding(s, hash) {
		return s.InstanceToken
	}
	return nil
}

// findToken returns the token with a hash, or nil. s may be nil.
func findToken(s *meta.Security, hash tokenHash) *meta.JoinToken {
	if s != nil {
		for i := range s.Tokens {
			if hashToken(s.Tokens[i].PublicKey) == hash {
				return &s.Tokens[i]
			}
		}
	}
	return nil
}

// redeem validates a join request, and decrements the remaining uses of its join token in s. It returns an error if the
// request must be refused. For the standing token, which has no uses, it calls admit instead, which completes key.
func (keeper *Keeper) redeem(
	state *meta.State,
	s *meta.Security,
	r joinRequest,
	admit Admission,
	key *meta.NodeKey,
) error {
	switch token := findToken(s, r.Token); {
	case admit != nil && isStanding(s, r.Token):
		if err := admit(state, s, key); err != nil {
			return err
		}
		r.Replace = ""
		if key.Replaces != (helenus.HostID{}) {
			r.Replace = key.Replaces.String()
		}
	case token == nil:
		return errUnknownToken
	case keeper.opts.Now().Unix() >= token.Expires:
		return fmt.Errorf("the join token expired at %s; create a new one with `ctl join-token create`",
			formatTime(time.Unix(token.Expires, 0)))
	case token.Uses <= 0:
		return errors.New("the join token has been used up; create a new one with `ctl join-token create`")
	default:
		token.Uses-- // s is discarded if the request is refused
	}
	return keeper.checkApplicant(state, s, &r)
}

// replacedBy returns the member that an applicant wants to replace, or nil.
func replacedBy(state *meta.State, r *joinRequest) *meta.Node {
	if r.Replace == "" {
		return nil
	}
	return meta.FindNode(state, r.Replace)
}

// checkApplicant returns an error if the node cannot join, regardless of its token.
func (keeper *Keeper) checkApplicant(state *meta.State, s *meta.Security, r *joinRequest) error {
	now := keeper.opts.Now()
	occupant := slices.IndexFunc(state.Nodes, func(n *meta.Node) bool {
		return n.Broadcast == r.Address && n.HostID != r.Host
	})
	member := state.Node(r.Host) != nil
	switch skew := time.Unix(r.Now, 0).Sub(now); {
	case r.Host == helenus.HostID{}:
		return errors.New("the request has no host id")
	case s.IsRevoked(r.Host) || slices.Contains(state.Departing, r.Host):
		return errRemoved
	case r.Used && s.Node(r.Host) == nil && !member:
		return errors.New("it has the data of a node that is not a member of this cluster; see " +
			"`helenus-agent recover`, or give another --data")
	case skew.Abs() > skewMax:
		return fmt.Errorf("its clock is %s, and this member's is %s; synchronize the clocks with NTP, then run the "+
			"same command again", formatTime(time.Unix(r.Now, 0)), formatTime(now))
	case member && keeper.opts.Members.Alive(r.Host):
		return fmt.Errorf("its data belongs to member %s, which is running; stop that node first if this is it, or "+
			"give another --data", r.Host)
	case !member && occupant >= 0 && r.Replace == "":
		return fmt.Errorf("its address belongs to member %[1]s; add --replace %[1]s if that node has lost its data, "+
			"or use another --address", state.Nodes[occupant].HostID)
	case !member && r.Replace != "" && replacedBy(state, r) == nil:
		return fmt.Errorf("it replaces %q, which is not a member; `ctl status` lists them", r.Replace)
	}

	if dead := replacedBy(state, r); dead != nil && !member {
		datacenter, rack := string(dead.Datacenter), string(dead.Rack)
		if cmp.Or(r.Datacenter, datacenter) != datacenter || cmp.Or(r.Rack, rack) != rack {
			return fmt.Errorf("the node that it replaces is in datacenter %s, rack %s; omit --dc and --rack",
				datacenter, rack)
		}
	}

	if self := state.Node(keeper.opts.Self); self != nil &&
		self.Broadcast.Addr().IsLoopback() != r.Address.Addr().IsLoopback() {
		return fmt.Errorf("its address is %s and this member's is %s, but other hosts cannot reach a loopback "+
			"address, so all nodes or none must have one; use another --address", r.Address.Addr(),
			self.Broadcast.Addr())
	}

	for _, name := range slices.Sorted(maps.Keys(keeper.opts.Binding)) {
		if value, chosen := r.Chosen[name]; chosen && value != keeper.opts.Binding[name] {
			return fmt.Errorf("its %s is %q, but the cluster's is %q; omit the flag that sets it", name, value,
				keeper.opts.Binding[name])
		}
	}
	return nil
}

// register adds a node's key to s, or replaces the key that the node had.
func register(s *meta.Security, key meta.NodeKey, secrets *secrets) error {
	if slices.ContainsFunc(s.Nodes, func(k meta.NodeKey) bool { return k.TLS == key.TLS && k.Host != key.Host }) {
		return errors.New(
			"its private key belongs to another host id; see `helenus-agent recover`, or give another --data",
		)
	}
	if secrets != nil {
		if err := share(&key, secrets.dataKey); err != nil {
			return err
		}
	}
	if old := s.Node(key.Host); old != nil {
		key.Instance = cmp.Or(key.Instance, old.Instance)
		*old = key
		s.Rekey = true
		s.Exposed = true // someone else may have the old key
	} else {
		s.Nodes = append(s.Nodes, key)
	}
	return nil
}

// seeds returns the addresses of a few members other than the given one: this node first, then other live ones.
func (keeper *Keeper) seeds(s *meta.State, except helenus.HostID) (out []string) {
	for _, self := range []bool{true, false} {
		for _, n := range s.Nodes {
			if (n.HostID == keeper.opts.Self) == self && n.HostID != except && keeper.opts.Members.Alive(n.HostID) &&
				len(out) < seedsMax {
				out = append(out, n.Broadcast.String())
			}
		}
	}
	return out
}
