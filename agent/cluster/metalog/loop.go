package metalog

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

// loop is the event loop of a running Log. It drives raft, serves the requests of other nodes, and pulls entries from
// them. All events, timers included, arrive as functions in one queue, which makes simulations deterministic.
//
// The loop takes Log.writeMu only to append to the log, and never holds mu or statusMu while it does.
type loop struct {
	l    *Log
	wake chan struct{} // capacity 1

	transport    atomic.Pointer[transport]
	cancelRejoin atomic.Pointer[context.CancelFunc] // makes Log.rejoin start over

	mu      checked.Mutex // guards the next two fields
	queue   []func()
	running bool

	// Only the loop's goroutine uses the following fields.
	ended    bool  // Run is ending, and queued requests are refused
	diverged error // why this node must stop; see checkHistory
	halted   error // why this node has stopped voting; see halt
	// the raft group whose votes this node has lost and in which it must not vote; zero if none
	lostVotesIn        meta.GroupID
	abstains           bool // this node must not vote in any existing group; see abstainName
	leadsNext          bool // this node proposed the next group, and starts an election in it at once
	ticks              uint64
	ticksWithoutLeader int    // see lacksLeader
	group              *group // nil unless this node is one of several voters
	// raft messages for a group that this node has not learned of yet
	early    []*raftMessage
	dead     map[helenus.HostID]time.Time // since when each dead voter has been down
	pull     puller
	serve    server
	choosing bool // a change of voters is being probed or proposed
	timer    *time.Timer
	entry    struct {
		round   uint64
		promise promise
	}

	statusMu      checked.Mutex // guards the fields below
	status        Status
	pullError     error // see Log.FollowError
	withholdsVote bool  // see forgotVotes
}

// transport is how a running Log reaches other nodes.
type transport struct {
	wire wire.Caller
	live meta.Liveness
}

const (
	tickInterval = 300 * time.Millisecond
	slowTicks    = 3 // ticks between two rounds of background work
	earlyMax     = 64
)

func (p *loop) init(l *Log) {
	p.l, p.wake = l, make(chan struct{}, 1)
}

// post queues a function for the loop. It returns false if the loop is not running.
func (p *loop) post(f func()) bool {
	p.mu.Lock()
	running := p.running
	if running {
		p.queue = append(p.queue, f)
	}
	p.mu.Unlock()
	if running {
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
	return running
}

// do runs a function on the loop and waits for it to return.
func (p *loop) do(ctx context.Context, f func()) error {
	done := make(chan struct{})
	if !p.post(func() { f(); close(done) }) {
		return ErrClosed
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run takes part in the cluster until ctx ends, as a voter or by pulling. A new node first founds or joins a cluster.
// An error means that this node cannot be a member, for example ErrRemoved or ErrDiverged.
func (l *Log) Run(ctx context.Context, w wire.Caller, live meta.Liveness) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l.loop.transport.Store(&transport{w, live})
	if err := l.loop.begin(); err != nil {
		return err
	}
	ends := make(chan error, 2)
	go func() {
		err := l.loop.run(ctx)
		cancel()
		ends <- err
	}()
	go func() {
		err := l.enter(ctx)
		if err != nil {
			cancel()
		}
		ends <- err
	}()
	return errors.Join(<-ends, <-ends)
}

func (p *loop) begin() (err error) {
	p.dead = make(map[helenus.HostID]time.Time)
	// Start from the clock, so that round numbers keep increasing across restarts.
	p.entry.round = uint64(time.Now().UnixNano())
	if p.entry.promise, err = p.l.readPromise(); err != nil {
		return err
	}
	if p.abstains, err = p.l.abstains(); err != nil {
		return err
	}
	p.mu.Lock()
	p.queue, p.running = nil, true
	p.mu.Unlock()
	return nil
}

// run processes events until ctx ends or the metadata diverges.
func (p *loop) run(ctx context.Context) error {
	var random [8]byte
	if err := p.l.random(random[:]); err != nil {
		return err
	}
	if err := p.l.dropRaft(p.l.State().Group); err != nil {
		return err
	}

	// Start the tick counter at a random value, so that the nodes do not all run their periodic tasks at the same time.
	p.ticks = uint64(random[0])
	phase := time.Duration(binary.BigEndian.Uint64(random[:]) % uint64(tickInterval))
	stop := context.AfterFunc(ctx, func() { p.post(func() {}) })
	defer stop()
	p.timer = time.AfterFunc(phase, func() { p.post(p.tick) })
	defer p.timer.Stop()

	for ctx.Err() == nil && p.diverged == nil {
		<-p.wake
		for _, f := range p.take(true) {
			f()
			p.settle()
		}
	}

	p.ended = true
	for _, f := range p.take(false) {
		f()
	}
	if p.group != nil {
		p.group.close()
		p.group = nil
	}
	return p.diverged
}

// take removes and returns the queued functions. If goOn is false, it also makes post reject further ones.
func (p *loop) take(goOn bool) []func() {
	p.mu.Lock()
	defer p.mu.Unlock()
	queue := p.queue
	p.queue, p.running = nil, goOn
	return queue
}

// settle runs after each event: it lets raft make progress and publishes the status.
func (p *loop) settle() {
	for p.followGroup(); p.group != nil; p.followGroup() {
		g := p.group
		g.process()
		if p.halted != nil {
			g.close()
			p.group = nil
		} else if g.id == p.l.State().Group {
			break
		}
	}
	p.publishStatus()
}

func (p *loop) tick() {
	p.timer.Reset(tickInterval)
	p.ticks++
	if p.group != nil {
		p.group.tick()
	}
	if p.lacksLeader() {
		p.ticksWithoutLeader++
	} else {
		p.ticksWithoutLeader = 0
	}
	if p.ticks%slowTicks != 0 {
		return
	}
	p.retryWrites()
	p.chooseVoters()
	p.pull.tick(p)
}

// lacksLeader reports whether this node is one of several voters and knows no leader. It may be unable to vote.
func (p *loop) lacksLeader() bool {
	if p.group != nil {
		return p.group.leader() == (helenus.HostID{})
	}
	s := p.l.State()
	return len(s.Voters) > 1 && s.IsVoter(p.l.self)
}

// target returns the address of a member.
func (l *Log) target(id helenus.HostID) wire.Target { return targetIn(l.State(), id) }

// targetIn returns a node with its address in s, or without an address if it is not a member of s.
func targetIn(s *meta.State, id helenus.HostID) wire.Target {
	if n := s.Node(id); n != nil {
		return wire.Target{ID: id, Addr: n.Broadcast}
	}
	return wire.Target{ID: id}
}

func (p *loop) alive(id helenus.HostID) bool {
	o := p.transport.Load()
	return id == p.l.self || o == nil || o.live == nil || o.live.Alive(id)
}

// chooseVoters replaces voters that are dead, leaving or badly spread. Only the leader or sole voter acts.
func (p *loop) chooseVoters() {
	l, s := p.l, p.l.State()
	alone := l.isSoleVoter()
	if p.choosing {
		return
	}
	if !alone && (p.group == nil || !p.group.leads()) {
		clear(p.dead)
		return
	}
	now := time.Now()
	for _, id := range s.Voters {
		if p.alive(id) {
			delete(p.dead, id)
		} else if p.dead[id].IsZero() {
			p.dead[id] = now
		}
	}
	lost := func(id helenus.HostID) bool {
		since, dead := p.dead[id]
		return dead && now.Sub(since) >= l.cfg.VoterTimeout
	}
	p.handOver(lost, nil)
}

// handOver plans the voters as if the nodes in unfit were down, and proposes them if they can take over.
func (p *loop) handOver(lost func(helenus.HostID) bool, unfit []helenus.HostID) {
	usable := func(id helenus.HostID) bool { return p.alive(id) && !slices.Contains(unfit, id) }
	want := planVotersAroundLeases(p.l.State(), usable, lost)
	if want == nil {
		return
	}

	// Gossip takes some seconds to notice that a node is dead. If a majority of the new group were dead, it could
	// commit nothing, not even its own replacement. So probe the candidates first.
	p.choosing = true
	answers := probeAnswers{}
	p.probe(want, answers, func() {
		p.choosing = false
		s := p.l.State()
		if p.ended || !slices.Equal(want, planVotersAroundLeases(s, usable, lost)) {
			return
		}

		canVote := func(id helenus.HostID) bool { return answers.canVote(s, id) }
		failed := slices.DeleteFunc(slices.Clone(want), func(id helenus.HostID) bool {
			return !usable(id) || canVote(id)
		})
		// The plan relied on the failed nodes to make up for the leased ones.
		needsLeased := len(failed) > 0 && !hasMajority(want, withoutLeased(s, canVote))
		if canTakeOver(s, want, answers) && !needsLeased {
			p.proposeVoters(s, want)
			return
		}

		// The plan is deterministic, so the same nodes would block every later attempt too.
		if len(failed) > 0 {
			p.handOver(lost, append(unfit, failed...))
		}
	})
}

// probe contacts the nodes one after the other, and adds their responses to answers. It then runs the callback end on
// the loop's goroutine.
func (p *loop) probe(nodes []helenus.HostID, answers probeAnswers, end func()) {
	switch {
	case len(nodes) == 0 || p.ended:
		end()
	case nodes[0] == p.l.self:
		answers[nodes[0]] = p.standing(p.l.State())
		p.probe(nodes[1:], answers, end)
	case !p.alive(nodes[0]):
		p.probe(nodes[1:], answers, end)
	default:
		ask(p.l, p.l.target(nodes[0]), verbPull, &pullRequest{Have: p.l.published.Load().history.end()},
			func(a response[pullResponse]) {
				// A new node that has not stored the metadata yet counts as down. It needs a leader to finish its
				// registration, so a group that depended on its vote would never have one.
				if a.err == nil && a.value.Epoch > 0 {
					answers[nodes[0]] = &a.value
				}
				p.post(func() { p.probe(nodes[1:], answers, end) })
			})
	}
}

// proposeVoters proposes the voters that were planned in s.
func (p *loop) proposeVoters(s *meta.State, want []helenus.HostID) {
	l := p.l
	change := meta.SetVoters{Voters: want}
	if err := l.random(change.Group[:]); err != nil {
		l.cfg.Log.Error("cannot change the metadata voters", "error", err)
		return
	}
	l.cfg.Log.Info("changing the metadata voters", "epoch", s.Epoch, "to", want)
	encoded := meta.EncodeChange(nil, s.LeasesChecked(change))
	prop := &proposal{ID: proposalID(change.Group), Base: s.Epoch, Change: encoded}
	p.choosing = true
	p.submit(prop, func(out *outcome) {
		p.choosing = false
		p.leadsNext = out.Verdict == decided
		if out.Verdict != decided {
			l.cfg.Log.Info("metadata voter change was rejected", "reason", out.Message)
		}
	})
}

// submit commits a proposal, or redirects it if this node is not the leader. The callback is called exactly once with
// the outcome.
func (p *loop) submit(prop *proposal, answer func(*outcome)) {
	l := p.l
	l.writeMu.Lock()
	if l.isSoleVoter() {
		_, err := l.decide(prop)
		l.unlockWrites()
		answer(p.outcomeOf(err))
		return
	}
	l.unlockWrites()
	p.followGroup()
	if p.group == nil {
		answer(p.redirect())
		return
	}
	p.group.submit(prop, answer)
}

// redirect returns the outcome that tells a proposer to try the leader.
func (p *loop) redirect() *outcome {
	out := &outcome{Verdict: elsewhere, Epoch: p.l.State().Epoch}
	out.Leaderless = p.lacksLeader() && p.ticksWithoutLeader >= leaderlessTicksMin
	if p.group != nil {
		out.Leader = p.group.leader()
	}
	return out
}

// mustForward reports whether a proposal that has had the given outcome here is passed on to the leader.
func (p *loop) mustForward(prop *proposal, out *outcome) bool {
	knowsLeader := out.Leader != (helenus.HostID{}) && out.Leader != p.l.self
	return prop.Forward && out.Verdict == elsewhere && knowsLeader && !p.ended
}

// forward passes a proposal on to the leader that redirect names, for a proposer that cannot reach it. It replies with
// the leader's outcome, or with redirect if there is none.
func (p *loop) forward(prop proposal, redirect *outcome, reply func(wire.Message, error)) {
	prop.Forward = false // or two voters that each take the other for the leader would pass it back and forth
	ask(p.l, p.l.target(redirect.Leader), verbPropose, &prop, func(a response[outcome]) {
		out := &a.value
		if a.err != nil {
			out = redirect
		}
		reply(out, nil)
	})
}

// outcomeOf returns the outcome of a proposal that was committed, or refused with err.
func (p *loop) outcomeOf(err error) *outcome {
	out := &outcome{Verdict: decided, Epoch: p.l.State().Epoch}
	if err == nil {
		return out
	}
	out.Verdict, out.Message = refused, err.Error()
	var coded *helenus.Error
	if errors.As(err, &coded) {
		out.Coded = true
		out.Code = coded.Code
		out.Keyspace = coded.Keyspace
		out.Table = coded.Table
	}
	return out
}

func (m *outcome) err() error {
	if m.Coded {
		return &helenus.Error{Code: m.Code, Message: m.Message, Keyspace: m.Keyspace, Table: m.Table}
	}
	return errors.New(m.Message)
}
