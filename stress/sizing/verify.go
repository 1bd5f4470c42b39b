package sizing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	adminreport "helenus/internal/adminapi/report"
	"helenus/stress"
	"helenus/stress/campaign"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/report"
)

// Extent limits a verification. The result says what a smaller one has not shown.
type Extent struct {
	Density  float64       // the part of a node's planned data to load
	Duration time.Duration // the longest time that the load runs until compaction is steady
}

// A phase of a verification is a series of windows, between which the nodes are inspected.
const (
	peakWindows    = 12 // in Extent.Duration
	failureWindows = 3  // for the load during a failure
	// trendWindows is how many windows in a row show a trend: of the compaction backlog, or of missed objectives.
	trendWindows = 3

	// DurationMin is the shortest Extent.Duration.
	DurationMin = peakWindows * time.Second
	// DurationFull is the Extent.Duration of a verification that is not shortened.
	DurationFull = time.Hour

	// flushesMin is how often a table must be flushed for its compaction to count as steady. Size-tiered compaction
	// then has run twice.
	flushesMin = 8
	// backlogMax is the number of pending compactions that a node has now and then without falling behind.
	backlogMax = 2

	// The search for the margin is coarser than that of ctl stress capacity, and stays between loadFactorMin and
	// loadFactorMax times the load.
	searchTolerance = 0.05
	searchTrialsMax = 20
	loadFactorMin   = 0.02
	loadFactorMax   = 4
)

// Candidate returns the answer to verify, which is the best one in the chosen datacenter. If there is only one machine
// and the number of nodes is given, that cluster is the candidate even if the model expects it to be too slow.
func Candidate(need *Need, catalog *Catalog, choice Choice) (*Answer, error) {
	loads, err := need.loads()
	if err != nil {
		return nil, err
	}
	models, err := newModels(need, catalog, loads, choice.Datacenter)
	if err != nil {
		return nil, err
	}
	if len(models) > 1 {
		return nil, errors.New("--verify tries the nodes of one datacenter; choose it with --datacenter")
	}
	m := models[0]
	if len(catalog.Machines) == 1 && choice.NodesPerZone >= m.fewestPerZone() {
		n := m.predict(&catalog.Machines[0], choice.NodesPerZone)
		if n.requiredGiB() > n.disk.GiB {
			// A verification loads only what fits, and could pass with that.
			return nil, errors.New(sentence("each of %v nodes needs %v of disk, but %v has %v; raise --nodes-per-zone",
				n.nodes, size(n.requiredGiB()*gib), n.machine.Name, size(n.disk.GiB*gib)))
		}
		return new(n.answer()), nil
	}
	answers, err := m.solve(choice)
	if err != nil {
		return nil, err
	}
	return &answers[0], nil
}

// fewestPerZone returns the nodes per zone that the replicas need.
func (m *model) fewestPerZone() int {
	most := slices.MaxFunc(m.tables, func(a, b local) int { return cmp.Compare(a.replicas, b.replicas) })
	return (int(most.replicas) + zones - 1) / zones
}

// verifier is the state of Verify.
type verifier struct {
	Experiment
	Extent
	cluster   *Cluster
	candidate *node
	tables    []*verifiedTable // the busiest first
	trend     compactionTrend  // of the phase with all nodes up
	// otherMachine describes a node that differs from the candidate's machine, and isSmaller is set if one has less.
	otherMachine string
	isSmaller    bool
	began        time.Time
	result       Verification
}

// Verify gives each node of a cluster the data and the replica work of a candidate's busiest node, and reports whether
// they meet the need's goals. It drops its keyspaces once it has a verdict; the result is nil if it has none, and the
// next call with the same arguments then resumes the load.
func Verify(ctx context.Context, c *Cluster, x Experiment, candidate *Answer, extent Extent) (*Verification, error) {
	v := &verifier{Experiment: x, Extent: extent, cluster: c, candidate: candidate.node, began: x.Env.Now()}
	v.result = Verification{Candidate: candidate.Title(), Nodes: len(c.nodes), PlannedBytes: candidate.DataBytes}
	for _, g := range v.candidate.need.Goals {
		v.result.Goals = append(v.result.Goals, g.Text)
	}
	if err := v.prepare(ctx); err != nil {
		return nil, err
	}
	err := v.run(ctx)
	if full := (*diskLimitError)(nil); errors.As(err, &full) {
		v.result.Verdict = Inconclusive
		v.result.Reason = full.Error()
	} else if err != nil {
		return nil, fmt.Errorf("%w; the same command resumes the load, which is kept in %s", cmp.Or(ctx.Err(), err),
			strings.Join(v.keyspaces(), ", "))
	}

	if !v.trend.hasLeveledOff() {
		v.result.NotShown = append(v.result.NotShown, sentence("The disk use had not leveled off, so its predicted "+
			"peak of %v per node, and the cost of reclaiming garbage, were not shown.", size(candidate.UsedBytes)))
	}
	for _, t := range v.tables {
		if t.part.logged != nil {
			v.shorten("The reads of %v followed %v and --hot, not the log that the candidate is sized for. Replay the "+
				"log on a copy to test its skew.", t.Profile.File, t.part.Distribution)
		}
	}
	v.result.NotShown = append(v.result.NotShown, sentence("Hints, and a larger ring than these %v nodes, were not "+
		"tried.", len(c.nodes)))
	if failure := v.candidate.need.Survive; failure != NoFailure {
		v.result.NotShown = append(v.result.NotShown, sentence("No node was stopped, so requests could avoid a slow "+
			"replica. With a %v down, a quorum may have to wait for it, which raises the high percentiles.", failure))
	}
	var failures []error
	for _, t := range v.tables {
		failures = append(failures, t.drop(ctx))
	}
	return &v.result, errors.Join(failures...)
}

func (v *verifier) progress(format string, args ...any) {
	v.progressSince(v.began, sentence(format, args...))
}

// shorten records something that this verification does not show, although a complete one would.
func (v *verifier) shorten(format string, args ...any) {
	v.result.NotShown = append(v.result.NotShown, sentence(format, args...))
}

func (v *verifier) keyspaces() (names []string) {
	for _, t := range v.tables {
		names = append(names, t.keyspace)
	}
	return names
}

// prepare checks the cluster. It changes nothing.
func (v *verifier) prepare(ctx context.Context) error {
	if v.candidate.rate() == 0 {
		return errors.New("the datacenter has no requests of its own whose latency could be verified")
	}
	for i := range v.candidate.parts {
		t, err := v.newTable(i)
		if err != nil {
			return err
		}
		v.tables = append(v.tables, t)
		v.noteLimitedSearches(t)
		for _, c := range t.part.corrections() {
			v.progress("WARNING: %v", c)
		}
	}
	slices.SortStableFunc(v.tables, func(a, b *verifiedTable) int { return cmp.Compare(b.part.rate, a.part.rate) })
	if err := v.cluster.CheckUnused(ctx, v.keyspaces()); err != nil {
		return err
	}
	if err := v.tables[0].checkContact(ctx); err != nil {
		return err
	}
	return v.tables[0].measureIdle(ctx)
}

func (v *verifier) window() time.Duration { return v.Duration / peakWindows }

// searchTrial returns the length of a trial in the search for the margin.
func (v *verifier) searchTrial() time.Duration { return min(3*v.Trial, v.window()) }

// runTime returns the longest time that the verification takes after the load.
func (v *verifier) runTime() time.Duration {
	return (1+peakWindows+failureWindows)*v.window() + searchTrialsMax*v.searchTrial()
}

func (v *verifier) run(ctx context.Context) error {
	if err := v.load(ctx); err != nil {
		return err
	}

	peak, err := v.startLoad(ctx, "all nodes up", 1)
	if err != nil {
		return err
	}
	defer peak.close()

	v.progress("Warming the caches for %v", v.window())
	if _, err := v.try(ctx, peak, peak.rate(), v.window()); err != nil {
		return err
	}

	last, err := v.runPeak(ctx, peak)
	if err != nil {
		return err
	}
	v.noteFailedConditions(peak, last)

	hardest := peak
	if failure := v.candidate.need.Survive; failure != NoFailure {
		hardest, err = v.startLoad(ctx, "a "+string(failure)+" down", failure.surge(v.candidate.nodes))
		if err != nil {
			return err
		}
		defer hardest.close()
		if last.passed() {
			if last, err = v.runPhase(ctx, hardest, failureWindows, nil); err != nil {
				return err
			}
		}
	}

	m, err := v.findMargin(hardest.rate(), func(rate float64) (*outcome, error) {
		return v.try(ctx, hardest, rate, v.searchTrial())
	})
	if err != nil {
		return err
	}
	v.conclude(last, m)
	return nil
}

// replicaLoad is the load that gives each node the replica work of the candidate's busiest node.
type replicaLoad struct {
	name   string
	tables []tableLoad // those with requests
}

type tableLoad struct {
	*verifiedTable
	campaign *campaign.Campaign
	rate     float64
}

func (l *replicaLoad) rate() float64 {
	return sum(l.tables, func(t *tableLoad) float64 { return t.rate })
}

func (l *replicaLoad) close() {
	for _, t := range l.tables {
		t.campaign.Close()
	}
}

// startLoad connects a load whose reads are multiplied by surge.
func (v *verifier) startLoad(ctx context.Context, name string, surge float64) (_ *replicaLoad, err error) {
	l := &replicaLoad{name: name}
	defer func() {
		if err != nil {
			l.close()
		}
	}()
	for _, t := range v.tables {
		mix, rate := t.replicaMix(surge)
		if rate == 0 {
			continue
		}
		s, err := t.runSettings(mix, v.inFlight())
		if err != nil {
			return nil, err
		}
		c, err := campaign.Start(ctx, s, t.Env)
		if err != nil {
			return nil, err
		}
		l.tables = append(l.tables, tableLoad{t, c, rate})
	}
	return l, nil
}

// runSettings returns the settings for the runs that are judged.
func (t *verifiedTable) runSettings(mix string, inFlight int) (*classic.Settings, error) {
	// The goals decide how many errors are acceptable, so an error must not stop a run.
	w := t.measured(mix)
	w.IgnoreErrors = true
	w.Threads = inFlight
	s, err := t.settings(w)
	if err != nil {
		return nil, err
	}
	s.Scratch.Grows = true
	// Retries would hide timeouts and rejections from a goal for errors. Without such a goal, they count as latency.
	if slices.ContainsFunc(t.goals(), func(g capacity.Goal) bool { return g.LimitsErrors() }) {
		s.Errors.Retries = 0
	}
	return s, nil
}

// inFlight returns the number of requests that saturates the cluster.
func (v *verifier) inFlight() int { return v.tables[0].inFlightMax() * len(v.cluster.nodes) }

// outcome is the result of one or more runs of a replicaLoad at the same rate.
type outcome struct {
	results [][]*stress.Result // by table, and then by run
	reasons []string           // why it failed
	// doubt is set if the load generator or other processes, rather than the nodes, may have caused a failure.
	doubt      string
	bottleneck string
}

func (o *outcome) passed() bool { return len(o.reasons) == 0 }

// p99Millis returns the highest of the tables' latencies.
func (o *outcome) p99Millis() (highest float64) {
	for _, runs := range o.results {
		highest = max(highest, stress.Sum(runs).Latency.P99/1e3)
	}
	return highest
}

func (o *outcome) String() string {
	if o.passed() {
		return sentence("p99 %v ms", o.p99Millis())
	}
	return "MISSED " + strings.Join(o.reasons, "; ")
}

// evaluate sets the reasons, from all runs together.
func (o *outcome) evaluate(l *replicaLoad) {
	o.reasons = nil
	for i, t := range l.tables {
		var trial report.Trial
		campaign.Evaluate(t.goals(), stress.Sum(o.results[i]), &trial)
		for _, r := range trial.Reasons {
			if len(l.tables) > 1 {
				r.Text += " in " + t.Profile.File
			}
			o.reasons = append(o.reasons, r.Text)
		}
	}
}

// try runs all tables of a load at once, at a total rate.
func (v *verifier) try(ctx context.Context, l *replicaLoad, rate float64, long time.Duration) (*outcome, error) {
	if err := v.checkDisks(ctx, v.candidate.flushed()*long.Seconds()*rate/l.rate()); err != nil {
		return nil, err
	}

	runs := make([]*report.Series, len(l.tables))
	used, err := v.cluster.meter(ctx, "", func() error {
		var g errgroup.Group
		for i, t := range l.tables {
			g.Go(func() (err error) {
				runs[i], err = t.campaign.Try(ctx, t.goals(), long, report.Trial{Rate: t.rate * rate / l.rate()})
				return err
			})
		}
		return cmp.Or(g.Wait(), ctx.Err())
	})
	if err != nil {
		return nil, err
	}

	first := l.tables[0].campaign
	o := &outcome{bottleneck: first.Bottleneck(runs[0])}
	for _, run := range runs {
		o.results = append(o.results, []*stress.Result{run.Result})
	}
	runs[0].Name = l.tables[0].Profile.File + " with " + l.name
	v.result.runs = append(v.result.runs, runs[0])

	// The figures of any table are those of the client's whole process or machine.
	o.doubt = v.busyMachines(&used, clientSeconds(runs[0].Result))
	if client := first.ClientLoad(runs[0]); client.Limits() {
		o.doubt = "the load was limited by " + client.String()
	}

	o.evaluate(l)
	return o, nil
}

// runPhase runs a load for the given number of windows, and evaluates them together. It ends early if the objectives
// are missed in several consecutive windows, or if done, which may be nil, returns true after a window.
func (v *verifier) runPhase(
	ctx context.Context, l *replicaLoad, windows int, done func() (bool, error),
) (*outcome, error) {
	all := &outcome{results: make([][]*stress.Result, len(l.tables))}
	phase := Phase{Name: l.name, Rate: l.rate()}
	missedInRow := 0
	var doubts []string // one for each window that has failed
	for n, ended := 1, false; n <= windows && missedInRow < trendWindows && !ended; n++ {
		o, err := v.try(ctx, l, l.rate(), v.window())
		if err != nil {
			return nil, err
		}

		v.progress("With %v, %v of %v: %v op/s, %v", l.name, n, windows, l.rate(), o)
		v.result.runs[len(v.result.runs)-1].Trial.Steady = true
		phase.Seconds += v.window().Seconds()
		for i := range o.results {
			all.results[i] = append(all.results[i], o.results[i]...)
		}

		if o.passed() {
			missedInRow = 0
		} else {
			missedInRow++
			doubts = append(doubts, o.doubt)
			all.bottleneck = o.bottleneck
		}

		if done != nil {
			if ended, err = done(); err != nil {
				return nil, err
			}
		}
	}

	all.evaluate(l)
	if all.passed() && missedInRow >= trendWindows {
		all.reasons = []string{sentence("the objectives were missed in the last %v", trendWindows*v.window())}
	}
	// A window that failed on undisturbed machines is the nodes' own failure.
	if len(doubts) > 0 && !slices.Contains(doubts, "") {
		all.doubt = doubts[0]
	}

	phase.P99Millis = all.p99Millis()
	phase.Missed = all.reasons
	v.result.Phases = append(v.result.Phases, phase)
	return all, nil
}

// runPeak runs the load with all nodes up until compaction is steady.
func (v *verifier) runPeak(ctx context.Context, l *replicaLoad) (*outcome, error) {
	trend := &v.trend
	trend.writes = v.candidate.flushed() > 0
	before, err := v.readCompaction(ctx)
	if err != nil {
		return nil, err
	}

	o, err := v.runPhase(ctx, l, peakWindows, func() (bool, error) {
		now, err := v.readCompaction(ctx)
		if err != nil {
			return false, err
		}
		trend.add(before, now)
		return trend.steady(), nil
	})

	switch {
	case err != nil || !o.passed() || trend.steady():
	case trend.fallsBehind():
		o.reasons = []string{sentence("compaction falls behind: %v tasks are pending on a node",
			trend.backlogs[len(trend.backlogs)-1])}
		o.doubt = ""
		o.bottleneck = "compaction; see compaction_throughput and concurrent_compactors"
		v.result.Phases[0].Missed = o.reasons
	default:
		v.shorten("Compaction was not shown to be steady in %v: a node flushed %v times, of at least %v, and had %v "+
			"pending tasks. Raise --duration.", v.Duration, trend.flushes, flushesMin,
			trend.backlogs[len(trend.backlogs)-1])
	}
	return o, err
}

// noteFailedConditions notes the lightweight transactions that have mostly written nothing.
func (v *verifier) noteFailedConditions(l *replicaLoad, o *outcome) {
	for i, t := range l.tables {
		for _, kind := range stress.Sum(o.results[i]).Tallies {
			if kind.NotApplied > kind.Operations/2 {
				v.shorten("The condition of %v in %v did not hold in %v of its calls, which then wrote nothing.",
					kind.Kind, t.Profile.File, percent(float64(kind.NotApplied)/float64(kind.Operations)))
			}
		}
	}
}

// compactionState is that of the verification's tables on one node.
type compactionState struct {
	flushes int64 // of the table that has had the most
	pending int
	bytes   int64 // of the SSTables
}

func (v *verifier) readCompaction(ctx context.Context) ([]compactionState, error) {
	keyspaces := v.keyspaces()
	return askAll(v.cluster, func(n operation.Node) (s compactionState, _ error) {
		tables, err := operation.TableStats.Ask(ctx, n, adminreport.TablesRequest{})
		if err != nil {
			return s, err
		}
		for _, t := range tables.Tables {
			if slices.Contains(keyspaces, t.Keyspace) {
				s.flushes = max(s.flushes, int64(t.Flushes))
				s.bytes += t.LiveBytes
			}
		}
		compactions, err := operation.CompactionStats.Ask(ctx, n, adminreport.Empty{})
		for _, p := range compactions.Pending {
			if slices.Contains(keyspaces, p.Keyspace) {
				s.pending += p.Tasks
			}
		}
		return s, err
	})
}

// compactionTrend is how compaction has kept up during a phase.
type compactionTrend struct {
	writes   bool    // the load has any
	flushes  int64   // since the start, on the node with the fewest
	backlogs []int   // after each window, on the node with the most
	bytes    []int64 // after each window, on all nodes
}

func (t *compactionTrend) add(start, now []compactionState) {
	var flushes []int64
	var bytes int64
	backlog := 0
	for i := range now {
		bytes += now[i].bytes
		flushes = append(flushes, now[i].flushes-start[i].flushes)
		backlog = max(backlog, now[i].pending)
	}
	t.flushes = slices.Min(flushes)
	t.backlogs = append(t.backlogs, backlog)
	t.bytes = append(t.bytes, bytes)
}

// hasLeveledOff reports whether the disk use has stayed below its earlier peak for the last trendWindows windows.
// With few flushes it stays level only because the writes are still in memtables.
func (t *compactionTrend) hasLeveledOff() bool {
	if !t.writes {
		return true
	}
	if t.flushes < flushesMin {
		return false
	}

	earlier := len(t.bytes) - trendWindows
	return earlier > 0 && slices.Max(t.bytes[earlier:]) <= slices.Max(t.bytes[:earlier])
}

// lowestBacklog returns the minimum of trendWindows windows, after which some more have passed.
func (t *compactionTrend) lowestBacklog(windowsAgo int) int {
	end := len(t.backlogs) - windowsAgo
	return slices.Min(t.backlogs[end-trendWindows : end])
}

// steady reports whether the nodes have compacted, and have recently worked off their backlog. A short backlog is not
// enough: one task merges up to 32 SSTables, so a node that compacts nothing has only two for dozens of flushes.
func (t *compactionTrend) steady() bool {
	exercised := !t.writes || t.flushes >= flushesMin
	return len(t.backlogs) > trendWindows && exercised && t.lowestBacklog(0) == 0
}

// neverCaughtUp reports whether the nodes have flushed often enough to become steady, but have not.
func (t *compactionTrend) neverCaughtUp() bool { return t.flushes >= flushesMin && !t.steady() }

// fallsBehind reports whether the backlog has stayed high, and is still rising.
func (t *compactionTrend) fallsBehind() bool {
	if len(t.backlogs) < 2*trendWindows {
		return false
	}
	earlier := t.lowestBacklog(trendWindows)
	return earlier > backlogMax && t.lowestBacklog(0) > earlier
}

// margin is the result of the search for the highest rate of a load.
type margin struct {
	capacity.Estimate
	load       float64 // the rate that is needed
	lowerBound bool    // the nodes were not saturated, or not by their own limit
	erratic    bool    // trials failed at rates well below the estimate
	outOfReach bool    // the nodes failed all trials, down to the lowest rate
	bottleneck string
}

// findMargin searches for the highest rate at which a load meets the goals in the short trials that try runs.
func (v *verifier) findMargin(needed float64, try func(rate float64) (*outcome, error)) (margin, error) {
	m := margin{load: needed}
	search := capacity.NewSearch(m.load / 2)
	search.Tolerance = searchTolerance
	search.TrialsMax = searchTrialsMax
	anyPassed := false
	complete := true

	for {
		rate, more := search.Next()
		farEnough := search.Growing() && (rate > loadFactorMax*m.load || rate < loadFactorMin*m.load)
		if farEnough || !more {
			break
		}

		o, err := try(rate)
		if full := (*diskLimitError)(nil); errors.As(err, &full) {
			v.shorten("The search for the margin ended early: %v.", full)
			complete = false
			break
		}
		if err != nil {
			return m, err
		}

		v.progress("Finding the margin: %v op/s, %v", rate, o)
		search.Record(rate, o.passed())
		anyPassed = anyPassed || o.passed()
		if !o.passed() {
			m.bottleneck = o.bottleneck
			m.lowerBound = o.doubt != ""
		}
	}

	m.Estimate = search.Estimate()
	if !anyPassed && m.Trials > 0 {
		// A search that has only failed has no upper bound yet, and so would not contradict a pass.
		m.Estimate = capacity.Estimate{Trials: m.Trials}
		m.outOfReach = complete && !m.lowerBound
	}
	m.lowerBound = m.lowerBound || search.Growing()
	failed, _ := search.Disturbed()
	m.erratic = failed > 1
	return m, nil
}
