package metalog

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// group is this node's part in a raft group of three or five voters. A group's membership never changes: when the
// voters change, they start a new group. A voter's raft id is its position in the sorted list of voters, starting at 1.
// A group is used only on the loop's goroutine.
type group struct {
	loop   *loop
	id     meta.GroupID
	voters []helenus.HostID
	self   uint64
	node   *raft.RawNode
	mem    *raft.MemoryStorage
	file   *raftFile

	applied     uint64 // the index of the last applied entry
	appliedTerm uint64 // the term of the last applied entry

	// The leader's state. It proposes the queued changes in order, one at a time.
	queue    []submission
	proposed meta.Epoch // the epoch of the entry in flight, or 0
	asked    uint64     // the number of the last ReadIndex request
	read     readState
}

type submission struct {
	prop      *proposal
	answer    func(*outcome)
	firstRead uint64 // the number of the first ReadIndex request after its arrival
}

// readState is the last ReadIndex request that a quorum has confirmed.
type readState struct {
	asked, index uint64 // the request's number, and the commit index at its time
}

const (
	electionTicks      = 5
	heartbeatTicks     = 1
	leaderlessTicksMin = 4 * electionTicks // enough for an election and its repetition after a split vote
	submissionsMax     = 4096
	raftMessageBytes   = 1 << 20
)

// followGroup starts or stops this node's raft group to match the voters in the latest State.
func (lo *loop) followGroup() {
	s := lo.log.State()
	want := len(s.Voters) > 1 && s.IsVoter(lo.log.self)
	mayVote := want && !lo.abstains
	mustLeave := lo.group != nil && (!mayVote || lo.group.id != s.Group)
	if mustLeave {
		lo.group.close()
		lo.group = nil
		if err := lo.log.dropRaft(s.Group); err != nil {
			lo.log.cfg.Log.Warn("cannot remove the files of a former raft group", "error", err)
		}
	}

	if want && lo.abstains {
		lo.lostVotesIn = s.Group
	}
	if lo.group != nil || !want || lo.haltErr != nil || lo.lostVotesIn == s.Group {
		return
	}

	g, err := newGroup(lo, s)
	if errors.Is(err, ErrCorrupt) {
		lo.lostVotesIn = s.Group
		lo.log.cfg.Log.Error(
			"both copies of a raft file are corrupt; not voting until the voters form a new raft group",
			"file", lo.log.path(raftName(s.Group)))
		return
	}
	if err != nil {
		lo.halt(err)
		return
	}

	if lo.lostVotesIn != (meta.GroupID{}) {
		lo.lostVotesIn = meta.GroupID{}
		lo.log.cfg.Log.Info("resumed voting on metadata")
	}
	lo.group = g
	early := lo.early
	lo.early = nil
	for _, m := range early {
		if m.Group == g.id {
			g.step(m)
		}
	}
}

// halt stops this node from voting after an error, because raft's state in memory may now differ from what is on disk.
// The node still follows the log by pulling entries from other nodes. If the cause was a full disk, retryWrites resumes
// voting once there is space. Any other cause needs a restart.
func (lo *loop) halt(err error) {
	if lo.haltErr != nil {
		return
	}
	lo.haltErr = err
	if !vfs.ResourceExhausted(err) {
		lo.log.reportHalt(fmt.Errorf("does not vote on the metadata until a restart: %w", err))
		lo.log.cfg.Log.Error("stopped voting on metadata until restart", "error", err)
		return
	}
	lo.log.reportHalt(fmt.Errorf("does not vote on the metadata until there is free space: %w", err))
	lo.log.cfg.Log.Error("stopped voting on metadata until there is free space", "error", err)
}

func newGroup(p *loop, s *meta.State) (*group, error) {
	assert.That(len(s.Voters) > 1 && s.IsVoter(p.log.self), "cluster: this node is not one of several voters")
	assert.That(!p.abstains && p.lostVotesIn != s.Group, "cluster: a node that has lost its votes starts to vote")

	file, mem, err := p.log.openRaft(s.Group)
	if err != nil {
		return nil, err
	}

	g := &group{
		loop:   p,
		id:     s.Group,
		voters: s.Voters,
		self:   uint64(slices.Index(s.Voters, p.log.self)) + 1,
		mem:    mem,
		file:   file,
	}
	g.node, err = raft.NewRawNode(&raft.Config{
		ID:                        g.self,
		ElectionTick:              electionTicks,
		HeartbeatTick:             heartbeatTicks,
		Storage:                   mem,
		MaxSizePerMsg:             raftMessageBytes,
		MaxInflightMsgs:           16,
		MaxUncommittedEntriesSize: 2 * changeBytesMax,
		CheckQuorum:               true,
		PreVote:                   true,
		DisableProposalForwarding: true,
		Logger:                    raftLogger{p.log.cfg.Log},
	})
	if err != nil {
		file.close()
		return nil, fmt.Errorf("cluster: raft: %w", err)
	}

	first, _ := mem.FirstIndex() // never fails
	g.applied = first - 1

	// The node that proposed this group starts an election at once instead of waiting for a timeout. It is the best
	// candidate, because it is known to have the entry that created the group.
	if len(p.early) == 0 && p.leadsNext {
		g.guard(func() { _ = g.node.Campaign() })
	}
	p.leadsNext = false
	return g, nil
}

func (g *group) close() {
	g.dropQueue()
	g.file.close()
}

// guard runs a raft operation and recovers from its panics. Raft panics on inconsistent input, for example from a voter
// with a corrupt disk. This node then stops voting, but keeps serving.
func (g *group) guard(f func()) {
	defer func() {
		if r := recover(); r != nil {
			if _, bug := r.(runtime.Error); bug {
				panic(r)
			}
			g.loop.halt(fmt.Errorf("cluster: raft panicked: %v", r))
		}
	}()
	f()
}

func (g *group) tick() { g.guard(g.node.Tick) }

func (g *group) leader() helenus.HostID { return g.host(g.node.BasicStatus().Lead) }

func (g *group) host(id uint64) (h helenus.HostID) {
	if id > 0 && id <= uint64(len(g.voters)) {
		return g.voters[id-1]
	}
	return h
}

// leads reports whether this node is the leader and has applied all entries of earlier terms.
func (g *group) leads() bool {
	st := g.node.BasicStatus()
	return st.RaftState == raft.StateLeader && g.appliedTerm == st.GetTerm()
}

// step passes a message from another voter to raft.
func (g *group) step(m *raftMessage) {
	if m.Body.Snapshot != nil {
		conf := &raftpb.ConfState{}
		for id := range uint64(len(g.voters)) {
			conf.Voters = append(conf.Voters, id+1)
		}
		m.Body.Snapshot.Metadata.ConfState = conf
	}
	g.guard(func() {
		if err := g.node.Step(m.Body); err != nil {
			g.loop.log.cfg.Log.Debug("raft rejected a message", "error", err)
		}
	})
}

// process handles raft's Ready batches until there are none left.
func (g *group) process() {
	g.guard(func() {
		g.pump()
		for g.loop.haltErr == nil && g.node.HasReady() {
			rd := g.node.Ready()
			// The messages acknowledge votes and entries, which a restart must not take back.
			if err := g.save(&rd); err != nil {
				g.loop.halt(err)
				return
			}
			for _, m := range rd.Messages {
				g.send(m)
			}
			g.apply(rd.CommittedEntries)
			if g.loop.log.State().Group != g.id {
				return // the voters have changed; followGroup closes the group
			}
			for _, rs := range rd.ReadStates {
				if string(rs.RequestCtx) == string(readContext(g.asked)) {
					g.read = readState{g.asked, rs.Index}
				}
			}
			g.node.Advance(rd)
			g.pump()
		}
		g.compactLog()
	})
}

// save persists a Ready. It must finish before the Ready's messages are sent.
func (g *group) save(rd *raft.Ready) error {
	r := raftRecord{Entries: rd.Entries}
	if !raft.IsEmptyHardState(rd.HardState) {
		r.Hard = rd.HardState
	}
	if !raft.IsEmptySnap(rd.Snapshot) {
		r.Base = rd.Snapshot
	}
	// Skip the write if only the commit index has changed. Raft learns that index again after a restart.
	if rd.MustSync || r.Base != nil {
		if err := g.file.save(&r); err != nil {
			return err
		}
	}
	if r.Base != nil {
		if err := g.mem.ApplySnapshot(r.Base); err != nil {
			return fmt.Errorf("cluster: raft: %w", err)
		}
		g.applied, g.appliedTerm = r.Base.GetMetadata().GetIndex(), r.Base.GetMetadata().GetTerm()
	}
	if err := g.mem.Append(rd.Entries); err != nil {
		return fmt.Errorf("cluster: raft: %w", err)
	}
	if r.Hard != nil {
		if err := g.mem.SetHardState(r.Hard); err != nil {
			return fmt.Errorf("cluster: raft: %w", err)
		}
	}
	return nil
}

// apply appends committed entries to the metadata log, except the entries that this node has already pulled.
func (g *group) apply(committed []*raftpb.Entry) {
	var entries []entry
	for _, c := range committed {
		if len(c.GetData()) == 0 {
			continue // a new leader's first entry
		}
		e, err := decodeRaftEntry(c.GetData())
		if err != nil {
			g.loop.halt(err)
			return
		}
		entries = append(entries, e)
	}
	if len(entries) > 0 {
		if err := g.store(entries); err != nil {
			g.loop.halt(err)
			return
		}
	}
	if n := len(committed); n > 0 {
		g.applied, g.appliedTerm = committed[n-1].GetIndex(), committed[n-1].GetTerm()
	}
	g.settleProposed()
}

// store appends committed entries to the log. The unlock is deferred, because guard recovers from a failed assertion.
func (g *group) store(entries []entry) error {
	l := g.loop.log
	l.writeMu.Lock()
	defer l.unlockWrites()
	return l.extend(entries)
}

func encodeRaftEntry(e entry) []byte {
	return append(point{e.Epoch, e.Hash}.appendTo(nil), e.Payload...)
}

func decodeRaftEntry(b []byte) (entry, error) {
	if len(b) < pointSize+proposalBytes {
		return entry{}, errTruncatedEntry
	}
	at := readPoint(b)
	return entry{at.Epoch, at.Hash, b[pointSize:]}, nil
}

// compactLog compacts the raft log. A voter that needs the dropped entries pulls the State instead.
func (g *group) compactLog() {
	first, _ := g.mem.FirstIndex() // never fails
	to := g.applied
	switch {
	case g.loop.haltErr != nil || g.applied < first:
		return
	case g.file.bytes >= raftBytesMax:
	case g.applied-first >= raftEntriesMax:
		to -= raftEntriesKept
	default:
		return
	}

	if err := g.compactTo(to); err != nil {
		g.loop.halt(fmt.Errorf("cluster: raft: %w", err))
	}
}

// compactTo replaces the raft entries up to an index by a snapshot, in memory and in the file.
func (g *group) compactTo(index uint64) error {
	base, err := g.mem.CreateSnapshot(index, nil, g.loop.log.published.Load().history.end().appendTo(nil))
	if err != nil {
		return err
	}
	if err := g.mem.Compact(index); err != nil {
		return err
	}

	last, _ := g.mem.LastIndex() // never fails
	r := raftRecord{Base: base}
	r.Hard, _, _ = g.mem.InitialState()
	if last > index {
		r.Entries, err = g.mem.Entries(index+1, last+1, 1<<62)
		if err != nil {
			return err
		}
	}
	return g.file.rewrite(&r)
}

// raftCall is a raft message in flight.
type raftCall struct {
	wire.Call
	group *group
	to    uint64
	snap  bool
}

func (g *group) send(m *raftpb.Message) {
	l := g.loop.log
	c := &raftCall{group: g, to: m.GetTo(), snap: m.Snapshot != nil}
	c.Verb = verbRaft
	c.Owner = c
	c.Request = &raftMessage{Group: g.id, Epoch: l.State().Epoch, Body: m}
	g.loop.transport.Load().wire.Call(l.target(g.host(c.to)), &c.Call)
}

// CallDone implements wire.CallOwner.
func (c *raftCall) CallDone(*wire.Call) {
	g := c.group
	failed := c.Err != nil
	var response raftResponse
	if a, ok := c.Response.(*raftResponse); ok && !failed {
		response = *a
	}
	g.loop.post(func() {
		if response.Epoch > 0 {
			g.loop.pull.noteEpoch(g.loop, g.loop.log.target(g.host(c.to)), response.Epoch)
		}
		if g.loop.group != g {
			return
		}
		g.guard(func() {
			switch {
			case c.snap && response.Taken:
				g.node.ReportSnapshot(c.to, raft.SnapshotFinish)
			case c.snap:
				g.node.ReportSnapshot(c.to, raft.SnapshotFailure)
			case failed:
				g.node.ReportUnreachable(c.to)
			}
		})
	})
}

// answerRaft handles a message from another voter. It runs on the loop.
func (lo *loop) answerRaft(from helenus.HostID, m *raftMessage) *raftResponse {
	lo.followGroup()
	s := lo.log.State()
	out := &raftResponse{Epoch: s.Epoch}
	g := lo.group
	if g == nil || m.Group != g.id {
		if m.Epoch > s.Epoch && len(lo.early) < earlyMax && len(m.Body.GetEntries()) == 0 {
			lo.early = append(lo.early, m) // keep it until this node has learned of that group
		}
		lo.pull.noteEpoch(lo, lo.log.target(from), m.Epoch)
		return out
	}
	if g.host(m.Body.GetFrom()) != from || m.Body.GetTo() != g.self || from == lo.log.self {
		lo.log.cfg.Log.Warn("ignoring raft message from an unexpected sender", "from", from)
		return out
	}
	if m.Body.Snapshot != nil {
		if at := pointOf(m.Body.Snapshot); at.Epoch > s.Epoch {
			lo.pull.noteEpoch(lo, lo.log.target(from), m.Epoch)
			// A raft snapshot carries only a position, so this node must pull the State first. Raft will resend the
			// message.
			return out
		}
	}
	g.step(m)
	out.Taken = true
	return out
}

// raftLogger logs raft's errors as warnings and its warnings at debug level, and drops the rest.
type raftLogger struct{ log *slog.Logger }

type raftPanic string

func (r raftLogger) Debug(...any)                {}
func (r raftLogger) Debugf(string, ...any)       {}
func (r raftLogger) Info(...any)                 {}
func (r raftLogger) Infof(string, ...any)        {}
func (r raftLogger) Warning(v ...any)            { r.log.Debug("raft: " + fmt.Sprint(v...)) }
func (r raftLogger) Warningf(f string, v ...any) { r.log.Debug("raft: " + fmt.Sprintf(f, v...)) }
func (r raftLogger) Error(v ...any)              { r.log.Warn("raft: " + fmt.Sprint(v...)) }
func (r raftLogger) Errorf(f string, v ...any)   { r.log.Warn("raft: " + fmt.Sprintf(f, v...)) }
func (r raftLogger) Fatal(v ...any)              { panic(raftPanic(fmt.Sprint(v...))) }
func (r raftLogger) Fatalf(f string, v ...any)   { panic(raftPanic(fmt.Sprintf(f, v...))) }
func (r raftLogger) Panic(v ...any)              { panic(raftPanic(fmt.Sprint(v...))) }
func (r raftLogger) Panicf(f string, v ...any)   { panic(raftPanic(fmt.Sprintf(f, v...))) }
