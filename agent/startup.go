package agent

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/agent/cluster/lineage"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config/liveconfig"
	"helenus/agent/network/wire"
	"helenus/agent/security/auth"
)

// restoreTimeout bounds how long startup waits for other members, for example to restore corrupt metadata. After that
// the node exits with an error, and its supervisor can try again.
const restoreTimeout = time.Minute

// openLineage loads the record of the processes that have run on this node's directories.
func (a *Agent) openLineage() (err error) {
	a.lineage, err = lineage.Open(lineage.Options{
		FS:          a.env.FS,
		File:        MetadataDir(a.dataDir()) + "/lineage",
		Self:        a.cluster.Self(),
		AcceptStale: a.cfg.AcceptStaleData,
		Rand:        a.env.Rand,
		Log:         a.loggers.For(liveconfig.LogRing),
		Member: func(id helenus.HostID) bool {
			s := a.cluster.State()
			return len(s.Nodes) == 0 || s.Node(id) != nil // a joining node trusts its seeds
		},
	})
	return err
}

// consultPeers runs the startup steps that need other members and must precede opening the store. If this node's
// metadata is corrupt, it fetches the metadata from them, because commit log replay needs the schema. Then it checks
// that this node has been neither cloned nor rolled back. It accepts no connections.
func (a *Agent) consultPeers() error {
	if a.cluster.Corruption() == nil && len(a.cluster.State().Nodes) < 2 {
		return nil
	}
	w, err := wire.New(a.wireOptions(a.cluster.Verbs()))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()
	door, ended := newIdleListener(), make(chan error, 1)
	go func() { ended <- w.Run(ctx, door) }()
	<-w.Started()
	if a.cluster.Corruption() != nil {
		err = a.cluster.Restore(ctx, w)
	}
	if err == nil {
		err = a.cluster.Probe(ctx, w)
	}
	cancel()
	err = errors.Join(err, <-ended)
	select {
	case revoked := <-a.exit:
		return revoked
	default:
		return cmp.Or(a.lineage.Err(), err)
	}
}

// beginGeneration makes this process the node's current generation. If an operator has accepted stale data, the node
// first abandons its counter shard and its votes, because it may have lost later changes to them.
func (a *Agent) beginGeneration() error {
	if a.lineage.Forced() {
		a.env.Log.Warn("starting with stale data as accept_stale_data allows; run a full " +
			"repair, and expect deleted rows to return")
		if err := errors.Join(a.store.RenewCounterID(), a.cluster.Abstain()); err != nil {
			return err
		}
	}
	return a.lineage.Begin()
}

// runWire serves other nodes until ctx is done or this node turns out to be stale. A stale node drops all its
// connections at once, including those to peers that have not noticed yet.
func (a *Agent) runWire(ctx context.Context, ln net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-a.lineage.Stale():
			cancel()
		case <-ctx.Done():
		}
	}()
	return errors.Join(a.wire.Run(ctx, ln), a.lineage.Err())
}

// checkpointed returns what lineage checkpoints need from the rest of the node.
func (a *Agent) checkpointed() lineage.Node {
	return lineage.Node{Call: a.wire.Call,
		Live: func() []wire.Target {
			return slices.DeleteFunc(a.peers(), func(t wire.Target) bool { return !a.gossip.Alive(t.ID) })
		},
		Changes: func() uint64 { return a.store.LogStats().Appends + uint64(a.cluster.State().Epoch) }}
}

// IsStale reports whether a node has exited because it was superseded by a copy of itself, was rolled
// back, or has metadata that a recovery has abandoned.
func IsStale(err error) bool {
	return errors.Is(err, lineage.ErrStale) || errors.Is(err, metalog.ErrDiverged)
}

// idleListener never accepts a connection. It lets a wire run for outbound calls only.
type idleListener struct {
	once   sync.Once
	closed chan struct{}
}

func newIdleListener() *idleListener {
	return &idleListener{closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (d *idleListener) Accept() (net.Conn, error) {
	<-d.closed
	return nil, net.ErrClosed
}

// Close implements net.Listener.
func (d *idleListener) Close() error {
	d.once.Do(func() { close(d.closed) })
	return nil
}

// Addr implements net.Listener.
func (d *idleListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(netip.AddrPort{}) }

// firstRoleWait bounds how long startup waits for the initial superuser. Clients need it, but it cannot be created
// while the metadata has no quorum.
const firstRoleWait = 10 * time.Second

// makeFirstRole creates the initial superuser and the key for paging states, unless the cluster has them. It returns
// after at most firstRoleWait and continues in the background; the returned channel is closed when both exist or ctx is
// done.
func (a *Agent) makeFirstRole(ctx context.Context) (ended <-chan struct{}) {
	done := make(chan struct{})
	if a.auth == nil {
		close(done)
		return done
	}
	go func() {
		defer close(done)
		opts := auth.SuperuserOptions{Commit: a.catalog.Commit, FS: a.env.FS, Dir: a.dataDir(), Log: a.env.Log}
		a.auth.EnsureSuperuser(ctx, opts)
		a.auth.EnsurePagingKey(ctx, opts)
	}()
	timeout := time.NewTimer(firstRoleWait)
	defer timeout.Stop()
	select {
	case <-done:
	case <-timeout.C:
	}
	return done
}
