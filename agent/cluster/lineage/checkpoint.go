package lineage

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
)

// verbCheckpoint announces a checkpoint to a peer.
const verbCheckpoint wire.VerbID = 84

const (
	// interval is the time between checkpoints. It is not a multiple of the node's other periods, which keeps
	// simulations deterministic.
	interval    = 1013 * time.Millisecond
	callTimeout = 907 * time.Millisecond
	// fanout is how many peers are notified of a checkpoint per interval. A single peer that remembers it is enough to
	// detect a rollback, because a starting node contacts all members.
	fanout = 3
	// forgetAfter is how long to keep the mark of a host that is not a member. Such a host may be about to join.
	forgetAfter = 10 * time.Minute
)

// Node gives checkpoints access to the running node.
type Node interface {
	wire.Caller
	// Live returns the other members that are up.
	Live() []wire.Target
	// Changes returns a number that changes whenever the node's data or metadata does.
	Changes() uint64
	// WitnessLog records beside the history how far the commit log has come. Peers cannot see a rollback of its volume.
	WitnessLog() error
}

// Verbs returns the requests that this package serves for other nodes.
func (l *Lineage) Verbs() []wire.Verb {
	return []wire.Verb{{ID: verbCheckpoint, Name: "CHECKPOINT", Lane: wire.Urgent, Timeout: callTimeout,
		NewRequest: func() wire.Message { return new(mark) },
		Handle: func(q *wire.Request) {
			l.mu.Lock()
			l.advanceLocked(l.peers[q.From], *q.Message.(*mark))
			l.mu.Unlock()
			q.Reply(nil)
		}}}
}

// Run writes and announces checkpoints until ctx ends. Begin must have succeeded.
func (l *Lineage) Run(ctx context.Context, n Node) error {
	var phase [8]byte
	l.opts.Rand(phase[:])
	timer := time.NewTimer(time.Duration(binary.BigEndian.Uint64(phase[:]) % uint64(interval)))
	defer timer.Stop()
	for failing := false; ; timer.Reset(interval) {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		l.forgetNonMembers()
		err := l.Checkpoint(ctx, n)
		if err != nil && !failing {
			l.opts.Log.Warn("cannot write a checkpoint; a rollback to this point may go undetected", "error", err)
		}
		failing = err != nil
	}
}

// Checkpoint writes a checkpoint if the node has changed since the last one, and notifies the peers
// that are furthest behind. A node calls it once more when it stops, to cover its last writes.
func (l *Lineage) Checkpoint(ctx context.Context, n Node) error {
	live := n.Live()
	var advance func(history) history
	l.saving.Lock()
	changes := n.Changes()
	if changes != l.changes && len(live) > 0 {
		advance = nextCheckpoint
	}
	err := l.saveHolding(advance)
	if err == nil && advance != nil {
		l.changes = changes
	}
	l.saving.Unlock()
	l.notify(ctx, n, live)
	return errors.Join(err, n.WitnessLog())
}

// notify sends the last checkpoint to some peers that lack it, and waits for their responses.
func (l *Lineage) notify(ctx context.Context, n Node, live []wire.Target) {
	l.mu.Lock()
	last := l.own.last()
	notified := func(t wire.Target) uint64 {
		if p := l.peers[t.ID]; p != nil {
			return p.notified
		}
		return 0
	}
	live = slices.DeleteFunc(live, func(t wire.Target) bool { return notified(t) >= last.checkpoint })
	slices.SortStableFunc(live, func(a, b wire.Target) int { return cmp.Compare(notified(a), notified(b)) })
	l.mu.Unlock()
	live = live[:min(len(live), fanout)]
	done := make(callsDone, len(live))
	for _, to := range live {
		n.Call(to, &wire.Call{Verb: verbCheckpoint, Request: &last, Owner: &notification{l, to.ID, last, done}})
	}
	for range live {
		select {
		case <-done:
		case <-ctx.Done():
			return
		}
	}
}

type callsDone chan struct{}

// notification is a checkpoint on its way to a peer.
type notification struct {
	lineage *Lineage
	to      helenus.HostID
	mark    mark
	done    callsDone
}

// CallDone implements wire.CallOwner.
func (n *notification) CallDone(c *wire.Call) {
	n.lineage.mu.Lock()
	if p := n.lineage.peers[n.to]; p != nil && c.Err == nil {
		p.notified = max(p.notified, n.mark.checkpoint)
	}
	n.lineage.mu.Unlock()
	n.done <- struct{}{}
}

func (l *Lineage) forgetNonMembers() {
	l.mu.Lock()
	hosts := slices.Collect(maps.Keys(l.peers))
	l.mu.Unlock()
	hosts = slices.DeleteFunc(hosts, l.opts.Member)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, host := range hosts {
		if time.Since(l.peers[host].since) > forgetAfter {
			delete(l.peers, host)
			l.dirty = true
		}
	}
}
