package campaign

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"slices"
	"time"

	"helenus/internal/bytesize"
	"helenus/stress"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/report"
)

// CapacityOptions configures a capacity search.
type CapacityOptions struct {
	Goals capacity.Goals
	Trial time.Duration // duration of one trial
	First float64       // initial rate
}

// notInSearches are the options that a capacity search rejects.
var notInSearches = []classic.Refusal{
	{Word: "duration=", Why: "--trial sets the duration of each trial"},
	{Word: "err<", Why: "the search ends when the estimate is precise enough"},
	{Word: "n>", Why: "the search ends when the estimate is precise enough"},
	{Word: "n<", Why: "the search ends when the estimate is precise enough"},
	{Word: "-rate fixed=", Why: "the search chooses the rates"},
	{Word: "-rate throttle=", Why: "the search chooses the rates"},
	{Word: "-rate limit=", Why: "the search chooses the rates"},
	{Word: "-rate auto", Why: "the search varies the rate, not the thread count"},
	{Word: "-rate threads>=", Why: "the search varies the rate, not the thread count"},
	{Word: "-rate threads<=", Why: "the search varies the rate, not the thread count"},
	{Word: "--shape", Why: "the search chooses the rates"},
	{Word: "-pop no-wrap", Why: "the load would end before the search"},
	{Word: "--during", Why: "use it in a separate run at the rate that was found"},
	{Word: "-graph", Why: "--html writes a page with all trials"},
	{Word: "-log no-summary", Why: "the summary is the result of the search"},
	{Word: "-reporting header-frequency=", Why: "the search prints one line per trial"},
}

// Capacity finds the highest rate at which a load meets its goals. It rewrites the reports after each trial, so an
// interrupted search leaves its partial results.
func Capacity(ctx context.Context, s *classic.Settings, env Env, aim CapacityOptions) error {
	if err := s.Refuse("a capacity search", notInSearches); err != nil {
		return err
	}

	// A failed operation must not stop a trial. The goals decide how many errors are acceptable.
	s.Errors.Ignore = true
	c, err := Start(ctx, s, env)
	if err != nil {
		return err
	}
	defer c.Close()

	t := &trials{campaign: c, aim: aim, search: capacity.NewSearch(aim.First)}
	if err := t.resolveGoals(); err != nil {
		return c.logs.end(err)
	}
	if err := c.ready(ctx); err != nil {
		return c.logs.end(err)
	}

	fmt.Fprintf(c.out, "%10s %10s %9s %9s %9s  %s\n", "target", "op/s", "p50 ms", "p99 ms", "p99.9 ms", "goals")
	err = t.find(ctx)
	if ctx.Err() != nil {
		err = ErrFailed
		fmt.Fprintln(c.out, "INTERRUPTED: partial results follow")
	}

	t.ended = err == nil
	if t.last != nil {
		known := t.currentResult()
		for _, line := range known.Summary {
			fmt.Fprintf(c.out, "%-11s: %s\n", line[0], line[1])
		}
		t.last.Capacity = known
		c.logs.reports()
	}
	return c.logs.end(err)
}

// trials is the state of a capacity search.
type trials struct {
	campaign     *Campaign
	aim          CapacityOptions
	search       *capacity.Search
	last         *report.Series // the last trial
	confirmed    *stress.Result
	rate         float64 // the confirmed rate
	unsteady     int     // number of failed steady runs
	slowest      float64 // rate of the last failed steady run
	anySucceeded bool    // at least one operation succeeded
	ended        bool    // the search ran to completion
}

// confirmations limits the number of steady runs. A steady run is a longer trial at the end of the search, which
// confirms that the cluster can sustain the rate that was found. Each time one fails, the next uses a lower rate. After
// this many failures, the search ends without a confirmed rate.
const confirmations = 5

func (t *trials) find(ctx context.Context) error {
	for t.unsteady < confirmations {
		rate, more := t.search.Next()
		if more {
			long := t.aim.Trial
			if t.search.Growing() {
				long = max(long/3, time.Second)
			}
			if _, err := t.try(ctx, long, report.Trial{Rate: rate}); err != nil {
				return err
			}
			continue
		}

		if rate = t.search.Steady(); rate < 1 {
			return errors.New("the goals are not met even at one operation per second")
		}

		fmt.Fprintln(t.campaign.out, "confirmation run")
		t.campaign.settle(ctx)
		res, err := t.try(ctx, 3*t.aim.Trial, report.Trial{Rate: rate, Steady: true})
		if err != nil {
			return err
		}

		if t.last.Trial.Verdict == report.Passed {
			t.confirmed, t.rate = res, rate
			return nil
		}
		t.unsteady, t.slowest = t.unsteady+1, rate
	}
	return nil
}

// resolveGoals matches the operation names in the goals, such as read in read.p99<10ms, with the operations of the
// load. It fails if a goal names an unknown operation.
func (t *trials) resolveGoals() error {
	kinds, err := t.campaign.Operations()
	if err != nil {
		return err
	}
	return t.aim.Goals.Fit(kinds)
}

// try runs one trial, evaluates it and updates the reports.
func (t *trials) try(ctx context.Context, long time.Duration, trial report.Trial) (*stress.Result, error) {
	c := t.campaign
	if c.Truncate == "always" {
		if err := c.truncate(ctx); err != nil {
			return nil, err
		}
	}

	series, err := c.Try(ctx, t.aim.Goals, long, trial)
	if series == nil {
		return nil, err
	}
	res := series.Result
	trial = *series.Trial
	t.record(&trial)

	if t.last != nil {
		t.last.Capacity = nil
	}
	t.last = series
	t.last.Capacity = t.currentResult()
	c.logs.result(series)

	fmt.Fprintf(c.out, "%10.0f %10.0f %9.2f %9.2f %9.2f  %s\n", trial.Rate, res.Rate, res.Latency.P50/1e3,
		res.Latency.P99/1e3, res.Latency.P999/1e3, trial.String())

	t.anySucceeded = t.anySucceeded || res.Operations > 0
	switch {
	case err == nil && res.Interrupted:
		err = ErrFailed
	case err == nil && !t.anySucceeded && len(res.Samples) > 0:
		err = fmt.Errorf("no operation succeeded, so there is no capacity to find: %s", res.Samples[0])
	}
	return res, err
}

// Try runs the load for some time at the rate of a trial, and prints nothing. It returns the run with its Result and
// its Trial, which has the verdict. If the run could start, it is returned with an error too, as unfinished.
func (c *Campaign) Try(
	ctx context.Context, goals capacity.Goals, long time.Duration, trial report.Trial,
) (*report.Series, error) {
	cfg := c.config()
	cfg.Duration = long
	cfg.Shape = []stress.Leg{{For: long, From: trial.Rate, To: trial.Rate}}
	// setConcurrency allows the many operations in flight of an open loop only if c.Own.Shape is set.
	c.Own.Shape = cfg.Shape
	c.setConcurrency(&cfg, max(c.Rate.Threads, 1))
	watch := c.watch(nil)
	watch.out = io.Discard
	res, err := watch.follow(ctx, loadSpec{Resume: true}, cfg)
	if res == nil {
		return nil, err
	}
	// A run that ends early counts only what was due until then, and so could pass at any rate. The count is rounded
	// down, because an operation that is due in the last instant cannot start, which would fail a run at a low rate.
	if !res.Interrupted {
		started := res.Schedule.Due - res.Schedule.NotStarted
		res.Schedule.Due = max(uint64(trial.Rate*long.Seconds()), started)
		res.Schedule.NotStarted = res.Schedule.Due - started
	}
	Evaluate(goals, res, &trial)
	if err != nil || res.Interrupted {
		trial.Verdict, trial.Reasons = report.Unfinished, nil
	}
	watch.series.Trial = &trial
	return watch.series, err
}

// Evaluate compares the result of a trial with the goals, and sets the trial's verdict. Regardless of the goals, a
// trial fails if more than 1% of its operations never started, if it stalled, or because of errors that no goal limits.
func Evaluate(goals capacity.Goals, res *stress.Result, trial *report.Trial) {
	trial.Verdict = report.Passed
	for _, o := range goals.Outcomes(res) {
		cause := report.Latency
		shown := report.Outcome{
			Goal:  o.Goal.Text,
			Unit:  "ms",
			Value: o.Value / 1e6,
			Limit: float64(o.Goal.Latency) / 1e6,
		}
		if o.Goal.LimitsErrors() {
			cause = report.Errors
			shown.Unit = "%"
			shown.Value = 100 * o.Value
			shown.Limit = 100 * o.Goal.Errors
		}

		trial.Goals = append(trial.Goals, shown)
		if !o.Met {
			trial.Fail(cause, o.String())
		}
	}

	if text := excessErrors(goals, res); text != "" {
		trial.Fail(report.Errors, text)
	}
	if res.Schedule.NotStarted > res.Schedule.Due/100 {
		trial.Fail(report.Backlog, fmt.Sprintf("%d operations never started", res.Schedule.NotStarted))
	}
	// The operations of a stall have no latency, so a long stall would meet goals that a short one misses.
	if res.Abandoned > 0 {
		trial.Fail(report.Errors, fmt.Sprintf("the nodes stalled with %d requests in flight", res.Abandoned))
	}
}

// excessErrors judges the kinds of operation that have no error goal of their own, and returns "" if they pass.
// Together they may fail 1% of the time, unless a goal for all operations sets another limit. No kind may fail more
// often than it succeeds, however rare it is: failed operations have no latency, so they meet any latency goal.
func excessErrors(goals capacity.Goals, res *stress.Result) (text string) {
	var failed, all int64
	for i := range res.Tallies {
		t := &res.Tallies[i]
		if goals.LimitErrorsOf(t.Kind) {
			continue
		}
		failed += t.Errors
		all += t.Errors + t.Operations
		if t.Errors > t.Operations {
			text = fmt.Sprintf("%d of %d %s operations failed", t.Errors, t.Errors+t.Operations, t.Kind)
		}
	}
	if failed > all/100 && !goals.LimitErrorsOf("") {
		return fmt.Sprintf("%d of %d operations failed", failed, all)
	}
	return text
}

// record passes the verdict of a trial to the search, which uses it to choose the next rate. A successful steady run is
// not passed on, because it ends the search.
func (t *trials) record(trial *report.Trial) {
	switch {
	case trial.Verdict == report.Unfinished:
	case !trial.Steady:
		t.search.Record(trial.Rate, trial.Verdict == report.Passed)
	case trial.Verdict == report.Failed:
		t.search.RecordUnsteady(trial.Rate)
	}
}

// currentResult returns what the search has found so far, in the form that reports use.
func (t *trials) currentResult() *report.Capacity {
	e := t.search.Estimate()
	tenth := func(v float64) float64 { return math.Round(v*10) / 10 }
	k := &report.Capacity{
		Rate:      tenth(e.Rate),
		Low:       tenth(e.Low),
		Trials:    e.Trials,
		Confirmed: tenth(t.rate),
		Ended:     t.ended,
	}
	for _, g := range t.aim.Goals {
		k.Goals = append(k.Goals, g.Text)
	}

	say := func(name, format string, args ...any) {
		k.Summary = append(k.Summary, [2]string{name, fmt.Sprintf(format, args...)})
	}
	switch {
	case e.Rate < 1:
		say("Capacity", "unknown: no trial met the goals; %d trials", e.Trials)
		return k
	case t.search.Growing():
		say("Capacity", "at least %s op/s; %d trials", report.Grouped(e.Rate, 0), e.Trials)
	default:
		k.High = tenth(e.High)
		say("Capacity", "%s op/s; 95%% interval %s to %s; %d trials", report.Grouped(e.Rate, 0),
			report.Grouped(e.Low, 0), report.Grouped(e.High, 0), e.Trials)
	}

	switch {
	case t.confirmed != nil:
		say("Confirmed", "%s op/s for %.0f s, p99 %.2f ms", report.Grouped(t.rate, 0), t.confirmed.Seconds,
			t.confirmed.Latency.P99/1e3)
	case t.unsteady > 0:
		say("UNCONFIRMED", "%d confirmation runs failed, the last at %s op/s", t.unsteady,
			report.Grouped(t.slowest, 0))
	default:
		say("UNCONFIRMED", "there was no confirmation run")
	}

	if t.search.Growing() {
		return k // no rate has failed yet, so there is no bottleneck to report
	}
	if failed, all := t.search.Disturbed(); failed > 1 {
		say("WARNING", "%d of %d trials at lower rates also failed: something else is using these machines", failed,
			all)
	}
	if t.search.Drifting() {
		say("WARNING", "the capacity changed during the search, perhaps because of data growth or other load; "+
			"the interval applies to the end")
	}

	k.LimitedBy = t.campaign.Bottleneck(t.last)
	say("Limited by", "%s", k.LimitedBy)
	return k
}

// Thresholds above which a resource counts as the bottleneck.
const (
	clientBusy = 0.8 // fraction of the client's cores
	nodeBusy   = 80  // percent CPU or disk utilization
	// compactionLeft is the backlog, in bytes, from which a node's compactions count as the bottleneck.
	compactionLeft = 1 << 20
	stealBusy      = 5  // percent CPU steal time
	othersBusyMin  = 30 // percent of a node's machine that other processes use
)

// Bottleneck describes the resource that most likely limits the capacity, from the metrics of the last run.
func (c *Campaign) Bottleneck(last *report.Series) string {
	if c.clientLoad.Limits() {
		return c.clientLoad.String()
	}
	if text := externalLimit(last.Server, c.local()); text != "" {
		return text
	}
	return nodeLimit(last.Server)
}

// ClientLoad returns the load of the busiest client in the last run. It includes other processes and steal time, unless
// the nodes run on the client's machine too.
func (c *Campaign) ClientLoad(last *report.Series) ClientLoad {
	if percent, _ := busiest(last.Server, ownBusy); percent/100 > c.clientLoad.Busy && !c.local() {
		return ClientLoad{"the client's machine", percent / 100}
	}
	return c.clientLoad
}

// externalLimit describes a busy machine that the nodes are not responsible for, or returns "". local means that the
// nodes run on the client's machine.
func externalLimit(seen []report.ServerPoint, local bool) string {
	cpu, _ := busiest(seen, machineBusy)
	taken, takenNode := busiest(seen, stolen)
	others, othersNode := busiest(seen, othersBusy)
	own, _ := busiest(seen, ownBusy)
	switch {
	case taken >= stealBusy && cpu+taken >= nodeBusy:
		return fmt.Sprintf("CPU: the machine of %s is %.0f%% busy, and its hypervisor steals %.0f%%", takenNode, cpu,
			taken)
	case own >= nodeBusy && local:
		return fmt.Sprintf("CPU: this machine, which runs the client and all nodes, is %.0f%% busy", own)
	case own >= nodeBusy:
		return fmt.Sprintf("CPU: the client's machine is %.0f%% busy. If the nodes run elsewhere, add client machines",
			own)
	case others >= othersBusyMin:
		return fmt.Sprintf("CPU: other processes use %.0f%% of the machine of %s", others, othersNode)
	}
	return ""
}

// nodeLimit describes the resource of the nodes that is closest to saturation.
func nodeLimit(seen []report.ServerPoint) string {
	cpu, cpuNode := busiest(seen, machineBusy)
	disk, diskNode := busiest(seen, diskBusy)
	compacting, compactNode := busiest(seen, compactions)
	left, _ := busiest(seen, compactLeft)
	switch {
	case cpu >= nodeBusy:
		cores, _ := busiest(seen, cpuCores)
		return fmt.Sprintf("CPU: the machine of %s is %.0f%% busy; a node uses %.1f cores", cpuNode, cpu, cores)
	case disk >= nodeBusy:
		return fmt.Sprintf("the disk of %s: it is busy %.0f%% of the time", diskNode, disk)
	case compacting >= 1 && left >= compactionLeft:
		return fmt.Sprintf("compaction: %s runs %.1f at once, %s left", compactNode, compacting,
			bytesize.Format(int64(left)))
	case cpuNode == "":
		return "unknown: the nodes reported no CPU usage (Cassandra never does), and no compaction ran"
	}
	return fmt.Sprintf("network or contention: CPU (%.0f%%) and disk (%.0f%%) are not saturated; no compaction ran",
		cpu, disk)
}

// local reports whether all nodes run on the client's machine.
func (c *Campaign) local() bool {
	return !slices.ContainsFunc(c.addresses, func(address string) bool {
		host, _, _ := net.SplitHostPort(address) // addresses always have a port
		ip := net.ParseIP(host)
		return ip == nil || !ip.IsLoopback()
	})
}

// busiest averages the metric named value over each node's samples, and returns the highest average and its node.
func busiest(seen []report.ServerPoint, value string) (mean float64, node string) {
	sum, n := map[string]float64{}, map[string]float64{}
	for _, p := range seen {
		if v, ok := p.Values[value]; ok {
			sum[p.Node] += v
			n[p.Node]++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(sum)) {
		if m := sum[name] / n[name]; node == "" || m > mean {
			mean, node = m, name
		}
	}
	return mean, node
}
