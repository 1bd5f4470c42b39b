package metalog

import (
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"

	"helenus"
)

// This file has the leader's handling of proposals. Only one proposal is in flight at a time, so each one is evaluated
// against a State that is already committed.

var errTooManyProposals = helenus.Errorf(helenus.CodeOverloaded,
	"%d metadata changes are already pending: try again later",
	submissionsMax)

// submit queues a proposal. A retry never adds to the queue: proposers retry because the queue is long, and their
// copies would keep it long.
func (g *group) submit(prop *proposal, answer func(*outcome)) {
	queued := slices.IndexFunc(g.queue, func(s submission) bool { return s.prop.ID == prop.ID })
	switch {
	case g.node.BasicStatus().RaftState != raft.StateLeader:
		answer(g.loop.redirect())
	case g.isCommitted(prop):
		answer(g.loop.outcomeOf(nil))
	case queued >= 0:
		g.queue[queued].answer(g.loop.redirect()) // ends the request that has timed out
		g.queue[queued].answer = answer
	case len(g.queue) >= submissionsMax:
		answer(g.loop.outcomeOf(errTooManyProposals))
	default:
		g.queue = append(g.queue, submission{prop: prop, answer: answer, firstRead: g.asked + 1})
	}
}

func (g *group) isCommitted(prop *proposal) bool {
	_, found, _ := g.loop.log.published.Load().history.find(prop.ID, prop.Base)
	return found
}

// pump processes the queued proposals in order, until one of them has to wait for raft.
func (g *group) pump() {
	if len(g.queue) == 0 {
		return
	}
	if g.node.BasicStatus().RaftState != raft.StateLeader {
		g.dropQueue()
		return
	}
	for len(g.queue) > 0 && g.proposed == 0 && g.leads() {
		head := &g.queue[0]
		_, e, err := g.loop.log.evaluate(head.prop)
		if addsEntry := err == nil && e.Epoch != 0; addsEntry {
			if err := g.node.Propose(encodeRaftEntry(e)); err != nil {
				g.dropQueue()
				return
			}
			g.proposed = e.Epoch
			return
		}
		// The proposal is invalid or has no effect, so it adds no entry. That verdict is correct only if this node's
		// State is the latest, and there is no commit to prove it. Confirm with raft's ReadIndex that this node is
		// still the leader before responding.
		if !g.confirm(head) {
			return
		}
		g.answerFirst(g.loop.outcomeOf(err))
	}
}

// confirm reports whether raft has confirmed that this node was still the leader after the proposal arrived, and this
// node has applied everything that was committed by then. It sends a ReadIndex request if none has been sent since that
// arrival, so one request serves all proposals that are queued at the time.
func (g *group) confirm(head *submission) bool {
	if g.read.asked >= head.firstRead {
		return g.applied >= g.read.index
	}
	if g.asked < head.firstRead {
		g.asked++
		g.node.ReadIndex(readContext(g.asked))
	}
	return false
}

func readContext(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func (g *group) answerFirst(out *outcome) {
	head := g.queue[0]
	g.queue = g.queue[1:]
	out.Leader = g.loop.log.self
	head.answer(out)
}

// settleProposed responds to the proposal in flight once its entry has been applied.
func (g *group) settleProposed() {
	if g.proposed == 0 || len(g.queue) == 0 || g.loop.log.State().Epoch < g.proposed {
		return
	}
	g.proposed = 0
	if g.isCommitted(g.queue[0].prop) {
		g.answerFirst(g.loop.outcomeOf(nil))
	}
	// Otherwise another leader has taken that epoch, and this node will soon step down.
}

// dropQueue redirects all queued proposals to the current leader. The one in flight may still be committed; its sender
// retries with the same id, so it is not applied twice.
func (g *group) dropQueue() {
	queue := g.queue
	g.queue = nil
	g.proposed = 0
	for _, s := range queue {
		s.answer(g.loop.redirect())
	}
}
