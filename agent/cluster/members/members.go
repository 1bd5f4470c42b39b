// Package members combines the cluster metadata, gossip and the relay into one view of the cluster's nodes: who they
// are, whether they are alive, and how to send them an operation.
package members

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admin/relay"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/metalog"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Options configure a Directory.
type Options struct {
	Cluster *metalog.Log
	Gossip  *gossip.Gossip
	Relay   *relay.Relay
	Own     operation.Node // runs operations on this node
}

// Directory looks up members. It reads the latest metadata, which the store may not have applied yet.
type Directory struct {
	opts   Options
	waited atomic.Bool // AwaitPeers has timed out once, so the members that are still unknown are down
}

// New returns a Directory.
func New(opts Options) *Directory { return &Directory{opts: opts} }

// Self returns this node's host ID, whether or not it is a member.
func (d *Directory) Self() helenus.HostID { return d.opts.Cluster.Self() }

// State returns the latest metadata.
func (d *Directory) State() *meta.State { return d.opts.Cluster.State() }

// Alive reports whether a node is up. This node always is.
func (d *Directory) Alive(id helenus.HostID) bool { return id == d.Self() || d.opts.Gossip.Alive(id) }

// Impaired reports whether a node has announced a problem that keeps it from working as a replica.
func (d *Directory) Impaired(id helenus.HostID) bool {
	e := d.opts.Gossip.Snapshot().Endpoint(id)
	return e != nil && e.Impaired()
}

// Name returns how a message names a member, or its host ID if it has left; see meta.State.NameOf.
func (d *Directory) Name(id helenus.HostID) string {
	s := d.State()
	if n := s.Node(id); n != nil {
		return s.NameOf(n.Broadcast)
	}
	return id.String()
}

// Address returns the IP address of a member, or its host ID if it has left.
func (d *Directory) Address(id helenus.HostID) string {
	if n := d.State().Node(id); n != nil {
		return n.Broadcast.Addr().String()
	}
	return id.String()
}

// ErrNotMember returns the error for an operation that requires this node to be a member.
func (d *Directory) ErrNotMember() error {
	if d.HasLeft() {
		return report.Errorf(report.Conflict,
			"this node has left the cluster: stop it. To add it again as a new node, "+
				"run helenus-agent recover --rejoin")
	}
	return report.Errorf(report.Overloaded, "the node is not a member of a cluster yet")
}

// HasLeft reports whether this node was a member, and is none any more.
func (d *Directory) HasLeft() bool {
	select {
	case <-d.opts.Cluster.Joined():
		return d.State().Node(d.Self()) == nil
	default:
		return false
	}
}

// QueryTimeout bounds a request for the status or metrics of another node.
const QueryTimeout = 3 * time.Second

// Query runs an operation without arguments on the member with the given address or host ID, within QueryTimeout.
func Query[Response any](
	ctx context.Context, d *Directory, name string, o operation.Operation[report.Empty, Response],
) (none Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()
	n, err := d.Node(name)
	if err != nil {
		return none, err
	}
	return o.Ask(ctx, n, report.Empty{})
}

// Peers returns all members of s except self.
func Peers(s *meta.State, self helenus.HostID) (out []wire.Target) {
	for _, n := range s.Nodes {
		// A node that is being replaced at its own address can no longer be reached there.
		gone := slices.ContainsFunc(s.Nodes, func(m *meta.Node) bool {
			return m.Broadcast == n.Broadcast && s.Succeeds(m, n.HostID)
		})
		if n.HostID != self && !gone {
			out = append(out, wire.Target{ID: n.HostID, Addr: n.Broadcast})
		}
	}
	return out
}

// Shares returns the fraction of a keyspace's data that each member of s stores. With replication the fractions add
// up to more than 1. p is nil for a keyspace that has just been dropped.
func Shares(s *meta.State, p *ring.Placement) map[helenus.HostID]float64 {
	out := map[helenus.HostID]float64{}
	for _, n := range s.Nodes {
		out[n.HostID] = 0
	}
	if p != nil {
		for _, r := range p.Ranges() {
			for _, n := range r.Replicas {
				out[n.HostID] += s.Partitioner.Share(r.Range.Left, r.Range.Right)
			}
		}
	}
	return out
}

// Node returns a client for the member with the given address or host ID. Its operations go over the wire.
func (d *Directory) Node(name string) (operation.Node, error) {
	n := meta.FindNode(d.State(), name)
	if n == nil {
		return nil, report.Errorf(report.NotFound,
			"no member of the cluster has the address or host id %s; ctl status lists them", name)
	}
	return d.opts.Relay.To(wire.Target{ID: n.HostID, Addr: n.Broadcast}, d.State().NameOf(n.Broadcast)), nil
}

// Direct is like d, but reaches this node's host ID without the wire, so that works when the network is down.
func (d *Directory) Direct() operation.Members { return direct{d} }

type direct struct{ directory *Directory }

// Node implements operation.Members.
func (d direct) Node(name string) (operation.Node, error) {
	if name == d.directory.Self().String() {
		return d.directory.opts.Own, nil
	}
	return d.directory.Node(name)
}

// Unresponsive contacts the given members directly, and returns those that do not respond within two seconds.
func (d *Directory) Unresponsive(ctx context.Context, nodes []*meta.Node) ([]helenus.HostID, error) {
	return d.opts.Cluster.Unresponsive(ctx, nodes)
}

// Behind reports that a peer has metadata of epoch e, which makes this node fetch it if it is newer.
func (d *Directory) Behind(from helenus.HostID, e meta.Epoch) {
	if n := d.State().Node(from); n != nil {
		d.opts.Cluster.NotifyEpoch(wire.Target{ID: from, Addr: n.Broadcast}, e)
	}
}

// SchemaVersion returns the schema version that a live node advertises in gossip, if it is known. The last version of a
// node that is down would keep the drivers that compare all peers waiting for schema agreement.
func (d *Directory) SchemaVersion(id helenus.HostID) ([16]byte, bool) {
	e := d.opts.Gossip.Snapshot().Endpoint(id)
	if e == nil || !e.Alive() {
		return [16]byte{}, false
	}
	version := e.Schema()
	return version, version != [16]byte{}
}

// NodesForClients returns the members of s, with the addresses that the live ones announce in gossip. A node that has
// restarted at a new address serves clients even while the metadata cannot record that, and drivers must find it.
func (d *Directory) NodesForClients(s *meta.State) []*meta.Node {
	view := d.opts.Gossip.Snapshot()
	return s.NodesAt(func(id helenus.HostID) (broadcast, native helenus.Endpoint, ok bool) {
		e := view.Endpoint(id)
		if e == nil || !e.Alive() {
			return broadcast, native, false
		}
		broadcast, native = e.Broadcast(), e.Native()
		return broadcast, native, broadcast.IsValid() && native.IsValid()
	})
}

// Serving implements server.Peers.
func (d *Directory) Serving(id helenus.HostID) (start int64) {
	e := d.opts.Gossip.Snapshot().Endpoint(id)
	if e == nil || !e.Alive() || !e.RPCReady() {
		return 0
	}
	return e.Generation
}

// Changed implements server.Peers.
func (d *Directory) Changed() <-chan struct{} { return d.opts.Gossip.Changed() }

// meetTimeout bounds how long startup waits to hear from every member, since some may be down.
const meetTimeout = 5 * time.Second

// AwaitPeers waits until the liveness of every member is known, so that the first requests do not fail as unavailable.
func (d *Directory) AwaitPeers(ctx context.Context) {
	timeout := time.NewTimer(meetTimeout)
	defer timeout.Stop()
	for !d.waited.Load() {
		changed := d.opts.Gossip.Changed()
		view := d.opts.Gossip.Snapshot()
		if !slices.ContainsFunc(Peers(d.State(), d.Self()), func(t wire.Target) bool {
			e := view.Endpoint(t.ID)
			return e == nil || e.Liveness == gossip.Unknown
		}) {
			return
		}
		select {
		case <-changed:
		case <-timeout.C:
			d.waited.Store(true)
		case <-ctx.Done():
			return
		}
	}
}

// Dead filters the given members, and returns the ones that may be treated as dead. Every decision to remove or replace
// a node, or to continue without its data, must use Dead instead of Alive. Gossip alone cannot tell: a node that has
// just started has not heard from anyone, and an operator can disable gossip on a running node. So the members that
// look down are also contacted directly, which takes up to two seconds in all.
func (d *Directory) Dead(ctx context.Context, nodes ...*meta.Node) ([]helenus.HostID, error) {
	down := slices.DeleteFunc(slices.Clone(nodes), func(n *meta.Node) bool { return d.Alive(n.HostID) })
	if len(down) == 0 {
		return nil, nil
	}
	return d.opts.Cluster.Unresponsive(ctx, down)
}

// probesMax bounds the connections that Blocked opens. If every node asks, all nodes are still probed equally often.
const probesMax = 32

// Blocked returns the members that count as up but do not respond to this node, as when a firewall separates them and
// their heartbeats arrive through others. It probes the members that follow this one in the metadata, and takes up to
// two seconds.
func (d *Directory) Blocked(ctx context.Context) ([]helenus.HostID, error) {
	nodes := d.State().Nodes
	self := slices.IndexFunc(nodes, func(n *meta.Node) bool { return n.HostID == d.Self() })
	peers := slices.DeleteFunc(slices.Concat(nodes[self+1:], nodes[:max(self, 0)]),
		func(n *meta.Node) bool { return !d.Alive(n.HostID) })
	if len(peers) == 0 {
		return nil, nil
	}
	return d.opts.Cluster.Unresponsive(ctx, peers[:min(len(peers), probesMax)])
}

// Following is a Directory in which a member also counts as down while it is stuck behind the metadata, for example on
// a full disk. It is for work that begins with a change of the metadata, and would wait for such a member in vain.
type Following struct{ *Directory }

// Following returns that view of d.
func (d *Directory) Following() Following { return Following{d} }

// Alive implements meta.Liveness.
func (f Following) Alive(id helenus.HostID) bool {
	e := f.opts.Gossip.Snapshot().Endpoint(id)
	if e == nil || e.AppliedEpoch() >= f.State().Epoch {
		return f.Directory.Alive(id)
	}
	// Any member can lag for a moment. One that stays behind stops serving clients, and announces why. A joining
	// member serves none either, but a stalled stream does not keep it from following.
	isStuck := !e.RPCReady() && e.Impaired()
	return !isStuck && f.Directory.Alive(id)
}
