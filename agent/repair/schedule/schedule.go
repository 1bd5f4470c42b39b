// Package schedule repairs the cluster automatically, so that every range of every table is repaired before its
// deadline.
//
// The Scheduler is a cluster job. On the metadata leader it asks package plan which sessions are due, records them in
// the metadata, and has one replica coordinate each of them with package repair. Running repairs, their results and the
// schedule are all in the metadata, so a new leader continues where the old one stopped.
package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/network/wire"
	"helenus/agent/repair"
	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

const (
	pollInterval = 5300 * time.Millisecond // for polling liveness and leadership
	// the delay after a metadata change, because changes often come in bursts
	changePause   = 300 * time.Millisecond
	readyInterval = time.Minute // for asking nodes whether they are too busy
	readyTimeout  = 5 * time.Second
	// progressTimeout bounds how long ctl repair status waits for the progress of running repairs.
	progressTimeout = 2 * time.Second
	// missedInterval is how often nodes are asked about missed writes and tables under tombstone pressure while no
	// repair is due.
	missedInterval = 10 * time.Minute
	// intensityDefault is the default fraction of time that a node may spend on repairs.
	intensityDefault = 0.25
	// sessionLimit is how long a session compares data before it stops, and records the ranges that it has finished.
	sessionLimit = 10 * time.Minute
	// limitsPerTimeout gives the time after which a session that has not ended fails, as a multiple of its limit.
	limitsPerTimeout = 3
)

// Work is one repair session, as the leader assigns it to a replica.
type Work struct {
	Tables   []schema.TableID
	Ranges   []token.Range
	Replicas []helenus.HostID
	Repair   meta.RepairID // its ID in the metadata; zero if not recorded yet
	Epoch    meta.Epoch    // the epoch at which it was recorded
	Limit    time.Duration // see repair.Session
}

// Host is the node on which a Scheduler runs.
type Host interface {
	// Repair runs a session. If w.Repair is zero, it also records the start and the result in the metadata.
	Repair(ctx context.Context, w Work) error
	// Runs returns the sessions that this node coordinates.
	Runs() []report.RepairRun
	// Note marks a repair in the metadata as run by this process, or removes the mark. The repair reaper ends this
	// node's repairs that are not marked, because they were left over from before a restart.
	Note(id meta.RepairID, runs bool)
	// LongestRequest returns the longest request timeout.
	LongestRequest() time.Duration
	// CheckLoad returns the reason why this node is too busy for a repair right now, or nil if it is not.
	CheckLoad() error
	// TombstonePressure returns the tables whose tombstones or Paxos rounds trouble this node; see
	// plan.Table.IsAwaited.
	TombstonePressure(ctx context.Context) []*schema.Table
	// Missing returns the ranges in which this node misses data, by table; see store.Loss.
	Missing() map[*schema.Table][]token.Range
	// StaleUntil returns the earliest repair time that ends this node's stale ranges and accepted losses, or zero if it
	// has none; see store.Loss.
	StaleUntil() time.Time
	// HintWindow returns how long hints are stored for a node that is down.
	HintWindow() time.Duration
	// Missed returns the writes that other nodes have missed and for which no hint is stored.
	Missed() []Missed
	// Repaired is called when a repair has delivered to a node all of a table's writes up to the given time.
	Repaired(host helenus.HostID, table schema.TableID, before time.Time)
}

// ErrUnreachable is wrapped in the error of Host.Repair if this node could not connect to another. The tables are not
// the cause, and another replica may be able to run the session.
var ErrUnreachable = errors.New("a connection has failed")

// Options configure a Scheduler.
type Options struct {
	Self     helenus.HostID
	Metadata meta.Committer
	Members  interface {
		meta.Liveness
		operation.Members
	}
	Node operation.Node // runs operations on this node
	Host Host
	Rand func(b []byte)
	Now  func() time.Time
	Log  *slog.Logger
}

// Scheduler starts repairs while this node is the leader, and coordinates the repairs that the leader assigns to it.
type Scheduler struct {
	opts   Options
	latest atomic.Pointer[version]

	mu       checked.Mutex
	finished []ended       // sessions that have ended but have not been passed to settle yet; guarded by mu
	notify   chan struct{} // signals that finished has grown

	// The remaining fields are used only by the controller's goroutine. planner is nil while another node is the
	// leader.
	planner       *plan.Planner
	running       []*run
	ends          []meta.EndRepair // results not yet committed to the metadata
	endsQueuedAt  time.Time        // when the oldest result in ends was queued
	nodes         map[helenus.HostID]*presence
	allUpSince    time.Time                        // see plan.Cluster
	underPressure map[schema.TableID]bool          // on any node, as of asked
	damaged       map[schema.TableID][]token.Range // likewise; see plan.Table.Damaged
	asked         time.Time                        // the last pollNodes
	wake          time.Time                        // when to plan again if nothing happens
	seen          time.Time                        // the time of the last step
	planned       *version                         // the version that was last planned with
	cleared       *version                         // the version that clearMissed last processed
	work          sync.WaitGroup
}

// presence is what the leader has observed about a node.
type presence struct {
	downSince                    time.Time // when it went down; zero while it is up
	missedWritesAt, lostWritesAt time.Time // see plan.Node
	overloaded                   bool
}

// run is a session that the leader has started.
type run struct {
	plan.Session
	repair meta.RepairID // its ID in the metadata
}

// ended is a run with its outcome.
type ended struct {
	*run
	how  plan.Outcome
	took time.Duration
}

// New returns a Scheduler.
func New(opts Options) *Scheduler {
	return &Scheduler{opts: opts, notify: make(chan struct{}, 1), nodes: map[helenus.HostID]*presence{}}
}

// Controller returns the cluster job that starts repairs on the leader.
func (s *Scheduler) Controller() job.Controller {
	return job.Controller{Kind: Kind, OnNode: s.account, OnLeader: s.lead, OnFollower: s.resign, Stop: s.work.Wait,
		Interval: pollInterval, Debounce: changePause, Wake: s.notify}
}

// account is the step that runs on every node, leader or not. It commits the results of the sessions that this node
// started, which can outlast its leadership. It also clears this node's records of missed writes that a repair has
// covered.
func (s *Scheduler) account(ctx context.Context, _ *meta.State) error {
	s.mu.Lock()
	finished := s.finished
	s.finished = nil
	s.mu.Unlock()
	for _, e := range finished {
		s.settle(e)
	}
	s.checkClock()
	s.clearMissed()
	s.commitEnds(ctx)
	return nil
}

// resign drops the leader's state, which would be stale by the time this node leads again.
func (s *Scheduler) resign() {
	s.planner = nil
	s.planned = nil
	s.underPressure = nil
	s.damaged = nil
	s.allUpSince = time.Time{}
	clear(s.nodes)
}

// checkClock discards what is known about nodes and sessions if the clock has gone backward. Otherwise repairs would
// stall until it reached the recorded times again.
func (s *Scheduler) checkClock() {
	now := s.opts.Now()
	// Check for both kinds of backward step. Go compares local times by their monotonic readings, but times that came
	// from other nodes have none and are compared by wall clock.
	if max(s.seen.Sub(now), s.seen.Round(0).Sub(now)) > pollInterval {
		s.planner, s.planned = nil, nil
		s.endsQueuedAt = time.Time{}
		s.asked = time.Time{}
		s.allUpSince = time.Time{}
		s.wake = time.Time{}
		clear(s.nodes)
	}
	s.seen = now
}

// settle passes the outcome of a session to the planner, and queues it for the metadata.
func (s *Scheduler) settle(e ended) {
	s.running = slices.DeleteFunc(s.running, func(r *run) bool { return r == e.run })
	s.wake = time.Time{}
	if e.repair != (meta.RepairID{}) {
		if len(s.ends) == 0 {
			s.endsQueuedAt = s.opts.Now()
		}
		s.ends = append(s.ends, meta.EndRepair{ID: e.repair, Success: e.how == plan.Done})
	}
	if s.planner != nil {
		// A successful session ends with a pause, in which its replicas have already rested.
		worked := e.took
		if e.how == plan.Done {
			worked = max(0, worked-s.opts.Host.LongestRequest())
		}
		if r := s.opts.Metadata.State().Repair(e.repair); r != nil {
			e.Ranges = r.Claimed()
		}
		s.planner.Ended(s.opts.Now(), &e.Session, s.progressOf(e), worked)
	}
}

// loweredSecondsMax is how far a session may be lowered and still count as progress. It is below the shortest time
// after which a table is normally due again.
const loweredSecondsMax = 3600

// progressOf returns the outcome of a session for the planner. One that old hints have lowered leaves its ranges due.
// It counts as failed, or it would be repeated without a pause, and ahead of all others, until the hints are delivered.
func (s *Scheduler) progressOf(e ended) plan.Outcome {
	r := s.opts.Metadata.State().Repair(e.repair)
	staysDue := r != nil && r.LoweredBy > loweredSecondsMax
	if e.how == plan.Done && staysDue {
		return plan.Failed
	}
	return e.how
}

// lead is the leader's step. It plans only if something has changed or the planner's wake-up time has come.
func (s *Scheduler) lead(ctx context.Context, _ *meta.State) error {
	v := s.version()
	now := s.opts.Now()
	if !v.state.Founded() {
		return nil
	}
	if s.planner == nil {
		s.planner = plan.NewPlanner()
	}

	changed := s.trackLiveness(v.state, now)
	interval := missedInterval
	if len(s.damaged) > 0 { // the damaged ranges may be due, and most heal within seconds
		interval = readyInterval
	}
	if now.Sub(s.asked) >= interval && !v.schedule.Paused {
		changed = s.pollNodes(ctx, now) || changed
	}
	if !changed && s.planned == v && now.Before(s.wake) {
		return nil
	}

	c := s.cluster(v, now)
	s.addLeaderState(c)
	s.planned, s.wake = v, now.Add(readyInterval)
	if !c.Due() {
		s.wake = c.Wake()
		return nil
	}

	if now.Sub(s.asked) >= readyInterval {
		s.pollNodes(ctx, now)
	}
	s.addLeaderState(c)
	sessions, wake := s.planner.Next(c)
	if wake.Before(s.wake) {
		s.wake = wake
	}

	s.begin(ctx, v, sessions)
	return nil
}

// trackLiveness updates which nodes are up, and reports whether that has changed. A node that was down for longer than
// the hint window has missed writes.
func (s *Scheduler) trackLiveness(state *meta.State, now time.Time) (changed bool) {
	allUp := true
	for _, n := range state.Nodes {
		p := s.nodes[n.HostID]
		if p == nil {
			p = &presence{}
			s.nodes[n.HostID] = p
		}
		switch alive := s.opts.Members.Alive(n.HostID); {
		case alive && !p.downSince.IsZero():
			if now.Sub(p.downSince) >= s.opts.Host.HintWindow() {
				p.missedWritesAt = now
			}
			p.downSince, changed = time.Time{}, true
		case !alive && p.downSince.IsZero():
			p.downSince, changed = now, true
		}
		allUp = allUp && p.downSince.IsZero()
	}

	switch {
	case !allUp:
		s.allUpSince = time.Time{}
	case s.allUpSince.IsZero():
		s.allUpSince = now
	}
	return changed
}

// cluster returns the planner's input: v plus the current time, liveness and busy nodes.
func (s *Scheduler) cluster(v *version, now time.Time) *plan.Cluster {
	c := v.base
	c.Now = now
	c.Nodes = map[helenus.HostID]plan.Node{}
	c.Busy = map[helenus.HostID]bool{}
	for _, n := range v.state.Nodes {
		c.Nodes[n.HostID] = plan.Node{Name: n.Broadcast.Addr().String(), Alive: s.opts.Members.Alive(n.HostID)}
	}
	if v.schedule.Paused {
		c.PauseReason = "repairs are paused: run ctl repair resume"
	}
	if v.decodeErr != nil {
		c.PauseReason = v.decodeErr.Error()
	}
	// Only replicas are busy. The leader is the Host of every scheduled repair, so its own ranges would otherwise wait
	// until no repair runs anywhere, which may never happen in a large cluster.
	for i := range v.state.Repairs {
		for _, h := range replicasOf(v.state, &v.state.Repairs[i]) {
			c.Busy[h] = true
		}
	}
	return &c
}

// replicasOf returns the replicas that take part in a running repair, possibly with duplicates.
func replicasOf(state *meta.State, r *meta.Repair) (out []helenus.HostID) {
	for _, id := range r.Tables {
		t := state.Schema.Table(id)
		if t == nil {
			continue
		}
		p := state.Placement(t.Keyspace)
		for at := range p.Topology.Samples(r.Ranges) {
			out = append(out, hosts(p.Replicas(at))...)
		}
		break // all its tables have the same replicas
	}
	return out
}

// addLeaderState adds to c what only the leader knows: missed writes, overloaded nodes, tables under tombstone pressure
// and its own sessions.
func (s *Scheduler) addLeaderState(c *plan.Cluster) {
	c.Tables = slices.Clone(c.Tables) // they belong to the version
	for i := range c.Tables {
		c.Tables[i].IsAwaited = c.Tables[i].IsAwaited || s.underPressure[c.Tables[i].ID]
		c.Tables[i].Damaged = s.damaged[c.Tables[i].ID]
	}
	c.AllUpSince = s.allUpSince
	for host, p := range s.nodes {
		if n, member := c.Nodes[host]; member {
			n.MissedWritesAt = p.missedWritesAt
			n.LostWritesAt = p.lostWritesAt
			n.Overloaded = p.overloaded
			c.Nodes[host] = n
		}
	}
	for _, r := range s.running {
		for _, h := range r.Replicas.Hosts {
			c.Busy[h] = true
		}
	}
}

// begin records sessions in the metadata and starts each on its coordinating replica.
func (s *Scheduler) begin(ctx context.Context, v *version, sessions []plan.Session) {
	runs := make([]*run, len(sessions))
	for i := range sessions {
		runs[i] = &run{Session: sessions[i]}
	}

	var epoch meta.Epoch
	if len(runs) > 0 {
		runs, epoch = s.commitBegins(ctx, runs)
	}

	for _, r := range runs {
		s.running = append(s.running, r)
		request := request(v, r, epoch)
		runner := v.state.Node(r.Runner)
		s.work.Go(func() {
			began := time.Now()
			how, reason := s.ask(ctx, runner, request)
			if how != plan.Done && ctx.Err() == nil {
				s.opts.Log.Warn("scheduled repair failed; will retry", "tables", request.Tables,
					"ranges", len(request.Ranges), "node", runner.Broadcast.Addr(), "reason", reason)
			}

			s.mu.Lock()
			s.finished = append(s.finished, ended{r, how, time.Since(began)})
			s.mu.Unlock()
			select {
			case s.notify <- struct{}{}:
			default:
			}
		})
	}
}

func (s *Scheduler) ask(ctx context.Context, runner *meta.Node, request report.RepairTask) (plan.Outcome, string) {
	node, err := s.opts.Members.Node(runner.HostID.String())
	if err != nil {
		return plan.Interrupted, err.Error()
	}
	// A node can be down and keep its connections, as when its disk is too full for the metadata. The session would
	// then keep all its replicas from other repairs until its time limit.
	ctx, cancel := repair.WhileAlive(ctx, s.opts.Members, wire.Target{ID: runner.HostID, Addr: runner.Broadcast})
	defer cancel()
	out, err := operation.RepairRanges.Ask(ctx, node, request)
	if err != nil {
		return plan.Interrupted, cmp.Or(context.Cause(ctx), err).Error()
	}
	for how, name := range outcomes {
		if name == out.Outcome {
			return how, out.Reason
		}
	}
	return plan.Failed, out.Reason
}

// outcomes are the names of plan.Outcome in the API.
var outcomes = map[plan.Outcome]string{
	plan.Done:        "done",
	plan.Failed:      "failed",
	plan.Interrupted: "broken",
}

// request encodes a session for its coordinator.
func request(v *version, session *run, epoch meta.Epoch) report.RepairTask {
	r := report.RepairTask{LimitSeconds: int64(sessionLimit / time.Second)}
	if session.repair != (meta.RepairID{}) {
		r.Repair = session.repair.String()
		r.Epoch = uint64(epoch)
	}
	for _, id := range session.Tables {
		r.Tables = append(r.Tables, v.state.Schema.Table(id).QualifiedName())
	}
	for _, x := range session.Ranges {
		r.Ranges = append(r.Ranges, [2]string{v.state.Partitioner.Format(x.Left), v.state.Partitioner.Format(x.Right)})
	}
	for _, h := range session.Replicas.Hosts {
		r.Replicas = append(r.Replicas, h.String())
	}
	return r
}

// coordinate runs a session that the leader has assigned to this node. If the session fails because it was aborted, as
// by a change of its replicas, or because of a dead replica or a broken link, it reports the outcome Interrupted. The
// planner then retries soon, and does not treat the range's data as the cause.
func (s *Scheduler) coordinate(ctx context.Context, r report.RepairTask) (report.RepairOutcome, error) {
	limited, cancel := context.WithTimeout(ctx, limitsPerTimeout*time.Duration(r.LimitSeconds)*time.Second)
	defer cancel()
	// In an older State, a name could stand for a table that has been replaced since. The session would succeed with
	// nothing to compare, and the leader would record a repair time for the new table.
	state, err := meta.Await(limited, s.opts.Metadata, meta.AtLeast(meta.Epoch(r.Epoch)))
	if err != nil {
		return report.RepairOutcome{}, fmt.Errorf("wait for epoch %d of the metadata: %w", r.Epoch, err)
	}
	w, err := workOf(state, r)
	if err != nil {
		return report.RepairOutcome{}, err
	}
	err = s.opts.Host.Repair(limited, w)
	how := plan.Failed
	switch {
	case err == nil:
		return report.RepairOutcome{Outcome: outcomes[plan.Done]}, nil
	case ctx.Err() != nil, s.opts.Metadata.State().Repair(w.Repair) == nil, errors.Is(err, ErrUnreachable),
		slices.ContainsFunc(w.Replicas, func(h helenus.HostID) bool { return !s.opts.Members.Alive(h) }):
		how = plan.Interrupted
	case errors.Is(limited.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("the session has not ended within %s: check that compaction_throughput and the stream "+
			"throughput are not too low (%w)", limitsPerTimeout*w.Limit, err)
	}
	return report.RepairOutcome{Outcome: outcomes[how], Reason: err.Error()}, nil
}

// workOf decodes and validates the leader's request.
func workOf(state *meta.State, r report.RepairTask) (w Work, err error) {
	w.Limit = time.Duration(r.LimitSeconds) * time.Second
	if r.Repair != "" {
		id, err := uuid.Parse(r.Repair)
		if err != nil {
			return w, report.Errorf(report.Invalid, "repair %q: %v", r.Repair, err)
		}
		w.Repair, w.Epoch = meta.RepairID(id), meta.Epoch(r.Epoch)
	}

	for _, name := range r.Tables {
		keyspace, table, _ := strings.Cut(name, ".")
		t := state.Schema.Find(keyspace, table)
		if t == nil {
			return w, report.Errorf(report.NotFound, "unknown table %s.%s", keyspace, table)
		}
		w.Tables = append(w.Tables, t.ID)
	}

	for _, text := range r.Ranges {
		var x token.Range
		x.Left, err = state.Partitioner.Parse(text[0])
		if err == nil {
			x.Right, err = state.Partitioner.Parse(text[1])
		}
		if err != nil {
			return w, report.Errorf(report.Invalid, "%v", err)
		}
		w.Ranges = append(w.Ranges, x)
	}

	for _, text := range r.Replicas {
		n := meta.FindNode(state, text)
		if n == nil {
			return w, report.Errorf(report.NotFound, "%s is not a member", text)
		}
		w.Replicas = append(w.Replicas, n.HostID)
	}
	return w, nil
}
