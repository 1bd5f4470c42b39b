package orchestrate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"helenus"
	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
	"helenus/internal/token"
)

const (
	// intensity is the fraction of its time that a node spends on repairs. It leaves room for the compactions that
	// repairs cause.
	intensity = 0.9
	// ringInterval is how often the ring is read while nothing fails.
	ringInterval = 30 * time.Second
	// stallTimeout ends a run in which nothing has been repaired for this long, and nothing is running.
	stallTimeout = 20 * time.Minute
	// streakMax is how many sessions in a row may fail before their duration counts towards stallTimeout.
	streakMax = 8
	// resumeWithin is how long after its last progress a run is resumed. Whoever runs the command later than that
	// expects all data to be repaired as of now. Runs without progress do not count, or else a node that stays down
	// would keep a daily job from ever repairing the other ranges again.
	resumeWithin = 24 * time.Hour
)

// Repairable reports whether Cluster.Repair supports the options of r. It does not support options that leave out
// replicas, or that repair nothing.
func Repairable(r report.RepairRequest) bool {
	return len(r.Hosts)+len(r.Datacenters) == 0 &&
		!r.Local && !r.Force && !r.Pull && !r.Preview && !r.Validate && !r.PaxosOnly
}

// Repair runs a full repair of the tables of r on the whole cluster, in subranges. A node takes part in one of them at
// a time. Ranges with a replica that is down are put off, and failed ones are retried. If an earlier run for the same
// tables was interrupted, it continues that run.
func (c *Cluster) Repair(ctx context.Context, r report.RepairRequest) (report.Job, error) {
	r.Full, r.Primary = true, false
	x := &repairer{Cluster: c, request: r, planner: plan.NewPlanner(), busy: map[helenus.HostID]bool{},
		budgets: map[[16]byte]int64{}, events: make(chan event), started: time.Now(), progressed: time.Now(),
		file: fmt.Sprintf("repair-%.8x.json", sha256.Sum256(
			fmt.Append(nil, r.Keyspace, r.Tables, r.StartToken, r.SkipPaxos, r.EndToken)))}
	job := report.Job{Kind: operation.Repair.Spec.Name, Target: r.Target(), Started: x.started}
	// Unknown tables and a bad journal are reported at once instead of waited for.
	if err := x.readTables(ctx); err != nil {
		return job, err
	}
	if err := x.resume(); err != nil {
		return job, fmt.Errorf("%w; remove it to repair everything again", err)
	}
	if err := x.run(ctx); err != nil {
		return job, resumable(ctx, err)
	}
	job.State, job.Ended = report.Done, new(time.Now())
	job.Summary = fmt.Sprintf("%d subranges of %d tables repaired in %s, after %d failed attempts", x.repaired,
		len(x.tables), time.Since(x.started).Round(time.Second), x.failures)
	if x.began.Before(x.started) {
		job.Summary += "; the rest was repaired by an earlier run, since " + x.began.UTC().Format(time.RFC3339)
	}
	return job, c.remove(x.file)
}

// repairer is the state of one call of Repair.
type repairer struct {
	*Cluster
	repairScope
	request report.RepairRequest
	file    string
	planner *plan.Planner
	busy    map[helenus.HostID]bool // the replicas of running sessions
	budgets map[[16]byte]int64      // by table; see budgetFirst
	events  chan event

	began      time.Time // of the first run, if this one has resumed it
	started    time.Time
	progressed time.Time // when stallTimeout began to run
	ringRead   time.Time // zero: read it now
	unsaved    bool      // the journal is out of date
	blockedErr error     // why no session may start
	idle       bool      // no earlier repair is running any more
	problem    string    // the last failure

	repaired, failures int
	streak             int // failures since the last repaired subrange
	doneAtStart        float64
	percent            int // as last printed
}

// event is what the goroutine of a session reports: first each subrange that it has repaired, then its end.
type event struct {
	session  *plan.Session
	repaired *token.Range

	outcome plan.Outcome
	took    time.Duration
	err     error
}

func (re *repairer) run(ctx context.Context) error {
	var sessions sync.WaitGroup
	defer sessions.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	re.doneAtStart = re.done()
	for re.unfinished() || len(re.busy) > 0 {
		re.refresh(ctx)
		cluster := re.planInput()
		planned, _ := re.planner.Next(cluster)
		for i := range planned {
			re.fitBudget(&planned[i])
			re.start(ctx, &sessions, &planned[i])
		}
		if len(re.busy) == 0 {
			if err := re.stalled(cluster); err != nil {
				return err
			}
		}
		if err := errors.Join(re.collect(ctx), re.checkpoint()); err != nil {
			return err
		}
		re.showProgress()
	}
	return nil
}

// collect records events for one poll interval. Planning and saving the journal take time in proportion to the number
// of tokens, so a large cluster has too many events to do that after each one.
func (re *repairer) collect(ctx context.Context) error {
	for end := time.After(pollInterval); ; {
		select {
		case e := <-re.events:
			if err := re.record(e); err != nil {
				return err
			}
		case <-end:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// refresh reads the ring from time to time, and decides whether sessions may start.
func (re *repairer) refresh(ctx context.Context) {
	if time.Since(re.ringRead) < ringInterval && re.blockedErr == nil {
		return
	}
	if err := re.readTables(ctx); err != nil {
		re.blockedErr = err
		return
	}
	re.ringRead, re.blockedErr = time.Now(), checkNoMovement(re.members)
	// A failed repair, or a repair whose ctl was killed, may still be running. Busy nodes are skipped, because they run
	// the sessions of the current repair.
	for i := 0; !re.idle && re.blockedErr == nil && i < len(re.members); i++ {
		if m := &re.members[i]; m.Liveness == report.Up && !re.busy[hostOf(m.HostID)] {
			re.blockedErr = checkNoRepair(ctx, re.node(m.HostID), m.Address)
		}
	}
	re.idle = re.idle || re.blockedErr == nil
}

// checkNoRepair returns nil if a node neither coordinates a repair nor validates data for one, and otherwise says so.
func checkNoRepair(ctx context.Context, n operation.Node, address string) error {
	stats, err := ask(ctx, n, operation.TPStats, report.Empty{})
	if err != nil {
		return err
	}
	positive := func(tasks *int64) bool { return tasks != nil && *tasks > 0 }
	if slices.ContainsFunc(stats.Pools, func(p report.Pool) bool {
		isRepairPool := p.Name == "Repair-Task" || p.Name == "ValidationExecutor"
		hasTasks := positive(p.Active) || positive(p.Pending)
		// A coordinator has a pool for each running repair, named after its number.
		return strings.HasPrefix(p.Name, "Repair#") || (isRepairPool && hasTasks)
	}) {
		return errors.New("another repair is running on " + address + "; if it hangs, run ctl repair_admin cancel -s " +
			report.AllRepairs + " there")
	}
	return nil
}

// stalled is called while nothing runs. It prints why, and returns an error if that has lasted too long.
func (re *repairer) stalled(cluster *plan.Cluster) error {
	reason := cluster.PauseReason
	for table := 0; reason == "" && table < len(cluster.Tables); table++ {
		for p := range cluster.Pieces(table) {
			if reason = cluster.WhyWaiting(&p); reason != "" {
				break
			}
		}
	}
	if reason != "" {
		re.waiting(reason)
		re.problem = reason
	}
	if time.Since(re.progressed) > stallTimeout {
		return fmt.Errorf("nothing could be repaired for %s: %s", stallTimeout, re.problem)
	}
	return nil
}

// start runs a session in the background. Cassandra repairs a range only if it lies between two neighboring tokens, so
// the session's ranges are cut at the tokens, and repaired one after another.
func (re *repairer) start(ctx context.Context, sessions *sync.WaitGroup, s *plan.Session) {
	for _, h := range s.Replicas.Hosts {
		re.busy[h] = true
	}

	request, ranges := re.request, re.cut(s.Ranges)
	request.Keyspace, request.Tables = re.names(s.Tables)
	n := re.node(s.Runner.String())
	partitioner := re.partitioner
	address := re.member(s.Runner.String()).Address
	send := func(e event) {
		select {
		case re.events <- e:
		case <-ctx.Done():
		}
	}

	sessions.Go(func() {
		began := time.Now()
		end := event{session: s, outcome: plan.Done}
		for _, r := range ranges {
			request.StartToken, request.EndToken = partitioner.Format(r.Left), partitioner.Format(r.Right)
			end.outcome, end.err = repairRange(ctx, n, request)
			if end.err != nil {
				end.err = fmt.Errorf("the repair of %s in (%s,%s] on %s failed: %w", request.Keyspace,
					request.StartToken, request.EndToken, address, end.err)
				stopRepairs(ctx, n)
				break
			}
			send(event{session: s, repaired: &r})
		}
		end.took = time.Since(began)
		send(end)
	})
}

func repairRange(ctx context.Context, n operation.Node, r report.RepairRequest) (plan.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, subrangeTimeout)
	defer cancel()
	job, err := operation.Repair.Ask(ctx, n, r)
	switch err = follow(ctx, n, job, err); {
	case err == nil:
		return plan.Done, nil
	case ctx.Err() != nil:
		return plan.TimedOut, fmt.Errorf("it did not finish within %s", subrangeTimeout)
	case report.KindOf(err) == report.Unreachable, errors.As(err, new(*operation.Unreachable)):
		return plan.Interrupted, err
	}
	return plan.Failed, err
}

// stopRepairs makes sure that a failed repair is not still running on its coordinator, so that its replicas can get the
// next one. If the coordinator is unreachable, refresh looks for the repair before another one starts.
func stopRepairs(ctx context.Context, n operation.Node) {
	if pause.For(ctx, pollInterval) && checkNoRepair(ctx, n, "") != nil {
		_, _ = ask(ctx, n, operation.CancelRepair, report.RepairCancel{ID: report.AllRepairs})
	}
}

// record applies an event. It returns the session's error if a retry would only fail in the same way.
func (re *repairer) record(e event) error {
	if e.repaired != nil {
		re.markRepaired(e.session.Tables, *e.repaired)
		re.repaired++
		re.progressed = time.Now()
		re.streak = 0
		re.unsaved = true
		return nil
	}

	for _, h := range e.session.Replicas.Hosts {
		delete(re.busy, h)
	}
	re.planner.Ended(time.Now(), e.session, e.outcome, e.took)
	re.adaptBudgets(e)
	if e.err == nil {
		return nil
	}

	if kind := report.KindOf(e.err); kind == report.Unsupported || kind == report.Forbidden {
		return e.err
	}

	re.say("%v; it will be retried", e.err)
	re.streak++
	if re.streak <= streakMax {
		re.progressed = time.Now()
	}
	re.failures++
	re.problem = e.err.Error()
	re.ringRead = time.Time{}
	re.idle = false
	return nil
}

// showProgress prints a line for each further percent.
func (re *repairer) showProgress() {
	done := re.done()
	if percent := int(100 * done); percent > re.percent && done > re.doneAtStart && re.unfinished() {
		re.percent = percent
		left := time.Duration(float64(time.Since(re.started)) * (1 - done) / (done - re.doneAtStart))
		re.say("repair of %s: %d%%, %s left", re.request.Target(), percent, left.Round(time.Second))
	}
}
