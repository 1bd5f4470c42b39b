package gossip

import (
	"context"
	"sync/atomic"

	"helenus/agent/network/wire"
)

// announcement counts the calls of Announce that have not ended.
type announcement struct {
	missing atomic.Int64
	done    chan struct{}
}

// CallDone implements wire.CallOwner.
func (a *announcement) CallDone(*wire.Call) { a.finishOne() }

func (a *announcement) finishOne() {
	if a.missing.Add(-1) == 0 {
		close(a.done)
	}
}

// Leave announces this node's shutdown to all live nodes, so that they need not detect it. It returns when all calls
// have ended, or ctx ends. Run must still be running.
func (g *Gossip) Leave(ctx context.Context) {
	g.mu.Lock()
	g.core.setValue(KeyStatus, StatusShutdown)
	g.core.setValue(KeyRPCReady, "false")
	g.mu.Unlock()
	select {
	case <-g.Announce():
	case <-ctx.Done():
	}
}

// Announce sends this node's state to all nodes that are up, instead of waiting for gossip to spread
// it. The channel is closed when each has responded or timed out.
func (g *Gossip) Announce() <-chan struct{} {
	g.mu.Lock()
	w := g.wire
	g.core.beat()
	d := g.core.self.newer(&digest{})
	var targets []wire.Target
	for _, n := range g.core.members {
		if n.liveness == Up {
			targets = append(targets, n.target)
		}
	}
	g.publishLocked()
	g.mu.Unlock()
	if w == nil {
		targets = nil
	}
	f := &announcement{done: make(chan struct{})}
	f.missing.Store(int64(len(targets)) + 1)
	for _, to := range targets {
		p := new(packet)
		p.addDelta(d)
		g.counts.out(p.size())
		w.Call(to, &wire.Call{Verb: verbAck2, Request: p, Owner: f})
	}
	f.finishOne()
	return f.done
}

// Stop disables gossip until Start. Other nodes mark this one as down; its own view of them is frozen.
func (g *Gossip) Stop(ctx context.Context) {
	g.Leave(ctx)
	g.stopped.Store(true)
}

// Start enables gossip again. Other nodes mark this one as up at its next heartbeat.
func (g *Gossip) Start() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.stopped.Load() {
		return
	}
	g.core.setValue(KeyStatus, "") // withdraws the shutdown
	g.core.setOwn(&g.own)
	g.publishLocked()
	g.stopped.Store(false)
}

// Running reports whether gossip is enabled.
func (g *Gossip) Running() bool { return !g.stopped.Load() }
