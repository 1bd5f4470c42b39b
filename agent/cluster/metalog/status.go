package metalog

import (
	"helenus"
	"helenus/internal/meta"
)

// Status is the state of the metadata log on this node, for operators.
type Status struct {
	Epoch   meta.Epoch
	Level   meta.Level
	Member  bool
	Waiting string         // what a new node is waiting for
	Problem string         // why it cannot follow the log, or has stopped voting
	Leader  helenus.HostID // zero if there is none or it is unknown
	Term    uint64         // raft term; 0 unless this node is one of several voters
	Applied uint64         // the last applied raft index
	Voters  []VoterStatus
}

// VoterStatus is one of the voters.
type VoterStatus struct {
	HostID  helenus.HostID
	Address helenus.Endpoint
	Alive   bool
}

// Status returns the current status.
func (l *Log) Status() Status {
	p := &l.loop
	p.statusMu.Lock()
	out := p.status
	p.statusMu.Unlock()
	s := l.State()
	out.Epoch = s.Epoch
	out.Level = s.Level
	out.Member = s.Node(l.self) != nil
	if l.isSoleVoter() {
		out.Leader = l.self
	}
	for _, id := range s.Voters {
		out.Voters = append(out.Voters, VoterStatus{HostID: id, Address: l.target(id).Addr, Alive: p.alive(id)})
	}
	return out
}

// CanVote reports whether this node could take part in electing a leader and committing changes.
func (l *Log) CanVote() bool {
	l.loop.statusMu.Lock()
	defer l.loop.statusMu.Unlock()
	return !l.loop.withholdsVote && l.StorageError() == nil
}

// publishStatus is called by the loop when something may have changed.
func (lo *loop) publishStatus() {
	lo.statusMu.Lock()
	defer lo.statusMu.Unlock()
	st := &lo.status
	st.Leader = helenus.HostID{}
	st.Term = 0
	st.Applied = 0
	st.Problem = ""
	lo.pullError = lo.pull.responseErr
	lo.withholdsVote = lo.forgotVotes()
	if lo.pullError != nil {
		st.Problem = lo.pullError.Error()
	}
	if lo.haltErr != nil {
		st.Problem = lo.haltErr.Error()
	}
	if g := lo.group; g != nil {
		st.Leader = g.leader()
		st.Term = g.node.BasicStatus().GetTerm()
		st.Applied = g.applied
	}
}

// waiting publishes the reason why a new node cannot join or found a cluster yet. It logs the reason whenever it
// changes.
func (lo *loop) waiting(why string) {
	lo.statusMu.Lock()
	changed := lo.status.Waiting != why
	lo.status.Waiting = why
	lo.statusMu.Unlock()
	if changed && why != "" {
		lo.log.cfg.Log.Info("waiting to join a cluster", "reason", why)
	}
}
