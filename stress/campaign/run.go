package campaign

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"helenus/internal/pause"
	"helenus/stress"
	"helenus/stress/report"
)

// perConnection is how many operations in flight share one connection before another is opened. Few connections are
// better, because requests and responses on the same connection can be batched into one system call. Measured with 128
// operations in flight, one connection uses a third less CPU than four.
const perConnection = 128

// openLoopInFlightMax limits the operations in flight in an open loop. It is high because an open loop keeps starting
// operations while the cluster is stalled.
const openLoopInFlightMax = 1 << 15

// setConcurrency translates a cassandra-stress thread count, which is a number of operations in flight, into the
// Connections, Depth and InFlight of cfg.
func (c *Campaign) setConcurrency(cfg *stress.Config, threads int) {
	nodes := len(c.addresses)
	good := perConnection
	if c.Mode.Pending > 0 {
		good = min(good, c.Mode.Pending)
	}
	each := min(max((threads+nodes*good-1)/(nodes*good), 1), c.Mode.Connections)
	cfg.Connections, cfg.InFlight = nodes*each, threads
	if c.Rate.Fixed > 0 || len(c.Own.Shape) > 0 {
		cfg.InFlight = max(threads, openLoopInFlightMax)
	}
	if c.Mode.Pending > 0 {
		cfg.InFlight = min(cfg.InFlight, cfg.Connections*c.Mode.Pending)
	}
	if p := c.Preset; p != nil {
		// Every node gets the same number of connections. Round down, because fewer connections batch more requests.
		cfg.Connections = max(p.Connections/nodes, 1) * nodes
		cfg.InFlight = threads
	}
	cfg.Depth = (cfg.InFlight + cfg.Connections - 1) / cfg.Connections
}

// warmUpOpsMax limits the warm-up operations per node.
const warmUpOpsMax = 50_000

// warmUp runs each operation kind briefly, to warm the nodes' JIT compilers and caches.
func (c *Campaign) warmUp(ctx context.Context) error {
	n := int64(warmUpOpsMax)
	if c.Partitions > 0 {
		n = min(n, c.Partitions/4)
	}
	n *= int64(len(c.addresses))
	if n == 0 {
		return nil
	}

	threads := 100
	if c.Rate.Threads > 0 {
		threads = min(threads, c.Rate.Threads)
	}

	for _, w := range c.Mix {
		if w.Share == 0 {
			continue
		}

		fmt.Fprintf(c.out, "Warming up %s with %d iterations...\n", w.Name, n)
		cfg := c.config()
		cfg.Duration = time.Hour
		c.setConcurrency(&cfg, threads)
		res, err := c.run(ctx, loadSpec{Partitions: n, Only: w.Name}, cfg)

		if err == nil && res.Interrupted {
			err = context.Cause(ctx)
		}
		if err == nil && res.ErrorCount() > 0 && !c.Errors.Ignore {
			c.printErrors(res)
			err = ErrFailed
		}
		if err != nil {
			return fmt.Errorf("warm-up: %w", err)
		}
	}
	return nil
}

// ready runs the warm-up, truncates the tables if requested, and checks that the reports can be written.
func (c *Campaign) ready(ctx context.Context) error {
	if !c.NoWarmup {
		if err := c.warmUp(ctx); err != nil {
			return err
		}
	}
	if c.Truncate == "once" || (c.Truncate == "always" && c.Rate.Threads > 0) {
		if err := c.truncate(ctx); err != nil {
			return err
		}
	}
	c.logs.reports()
	err := errors.Join(c.logs.unwritten...)
	c.logs.unwritten = nil
	return err
}

func (c *Campaign) truncate(ctx context.Context) error {
	var tables []string
	for _, t := range c.targets {
		tables = append(tables, t.table.Schema.FullName())
	}
	if c.Command != "user" {
		rows, err := c.conn.Query(ctx,
			"SELECT table_name FROM system_schema.tables WHERE keyspace_name = '"+c.Schema.Keyspace+"'")
		if err != nil {
			return err
		}
		names, err := rows.All()
		if err != nil {
			return err
		}
		for _, n := range names {
			if t := string(n[0]); t == "standard1" || t == "counter1" {
				tables = append(tables, quote(c.Schema.Keyspace)+"."+t)
			}
		}
	}
	for _, t := range tables {
		if _, err := c.conn.Query(ctx, "TRUNCATE "+t); err != nil {
			return fmt.Errorf("TRUNCATE %s: %w", t, err)
		}
		fmt.Fprintf(c.out, "Truncated %s\n", t)
	}
	return nil
}

// Once runs the load with the given thread count and prints the results. The result is nil if the load did not start.
func (c *Campaign) Once(ctx context.Context, threads int) (*stress.Result, error) {
	cfg := c.config()
	cfg.Shape, cfg.Duration = c.Own.Shape, c.Duration
	cfg.Rate = max(c.Rate.Fixed, c.Rate.Throttle)
	if c.Preset != nil {
		cfg.Operations = c.Preset.Operations
	} else if cfg.Duration == 0 && len(cfg.Shape) == 0 {
		// There is no limit on operations, because the load itself ends after the n= partitions.
		cfg.Operations = math.MaxInt64
	}
	c.setConcurrency(&cfg, threads)
	fmt.Fprintf(c.out, "Running with %d threads %s\n", threads, c.length())
	return c.measure(ctx, cfg)
}

// measure runs a load, and prints its intervals and results.
func (c *Campaign) measure(ctx context.Context, cfg stress.Config) (*stress.Result, error) {
	stop := make(chan struct{})
	cfg.Stop = stop
	watch := c.watch(stop)
	fmt.Fprintln(c.out, report.Heading())

	d := c.startDuring(ctx)
	res, err := watch.follow(ctx, loadSpec{Partitions: c.Partitions}, cfg)
	duringErr := d.end(watch.series)
	if res == nil {
		return nil, err
	}

	c.logs.result(watch.series)
	if !c.Log.NoSummary {
		var gc *report.Collections
		if c.Preset == nil && c.replayed == nil {
			gc = new(report.Collections)
		}
		report.Results(c.out, res, c.Rate.Throttle > 0, gc)
	}
	c.printSchedule(res)
	c.printErrors(res)

	switch {
	case err != nil:
		return res, err
	case duringErr != nil:
		return res, duringErr
	case res.Interrupted:
		fmt.Fprintf(c.out, "INTERRUPTED after %.1f s: the results cover that period\n", res.Seconds)
		return res, ErrFailed
	case res.ErrorCount() > 0 && !c.Errors.Ignore:
		return res, ErrFailed
	}
	return res, nil
}

func (c *Campaign) length() string {
	if c.Duration > 0 {
		return "for " + c.Duration.String()
	}
	if len(c.Own.Shape) > 0 {
		return "following --shape"
	}
	if c.Partitions == 0 {
		return fmt.Sprintf("until stderr of mean < %g", c.Uncertainty)
	}
	return fmt.Sprintf("for %d iteration", c.Partitions)
}

// printSchedule reports whether an open loop kept up with its schedule.
func (c *Campaign) printSchedule(res *stress.Result) {
	s := res.Schedule
	if s == nil {
		return
	}
	kept := "kept"
	if s.Missed() {
		kept = "MISSED"
	}
	fmt.Fprintf(c.out, "Schedule                  : %s: %d due, %d started more than %s late, %d never started\n", kept,
		s.Due, s.Late, stress.LateAfter, s.NotStarted)
	fmt.Fprintf(c.out, "Latency from the schedule : median %.1f ms, 99th %.1f ms, 99.9th %.1f ms, max %.1f ms\n",
		res.Latency.P50/1e3, res.Latency.P99/1e3, res.Latency.P999/1e3, res.Latency.Max/1e3)
	fmt.Fprintf(c.out, "Latency from sending      : median %.1f ms, 99th %.1f ms, 99.9th %.1f ms, max %.1f ms\n\n",
		s.Service.P50/1e3, s.Service.P99/1e3, s.Service.P999/1e3, s.Service.Max/1e3)
}

func (c *Campaign) printErrors(res *stress.Result) {
	if res.ErrorCount() == 0 || c.Log.Level == "minimal" {
		return
	}
	if n := res.ErrorCount(); n == 1 {
		fmt.Fprintln(c.env.Err, "1 operation failed:")
	} else {
		fmt.Fprintf(c.env.Err, "%d operations failed. First errors:\n", n)
	}
	for _, s := range res.Samples {
		fmt.Fprintln(c.env.Err, "  "+s)
	}
	if !c.Errors.Ignore {
		fmt.Fprintf(c.env.Err, "The load stopped after %.1f s; use -errors ignore to continue after errors.\n",
			res.Seconds)
	}
	if res.Errors["lost"] > 0 && c.Preset == nil {
		fmt.Fprintln(c.env.Err, "Were these rows written? Run write first, with the same -pop, -col and profile.")
	}
}

// watcher prints and records the intervals of a run.
type watcher struct {
	campaign *Campaign
	out      io.Writer
	// stopWhenStable is set if the run has no fixed length. It then ends once the standard error of the rate is small.
	stopWhenStable bool
	stop           chan struct{}
	stopped        bool
	error          report.Uncertainty
	began          time.Time
	headings       time.Duration
	series         *report.Series
	// partitions completed so far
	partitions int64
}

func (c *Campaign) watch(stop chan struct{}) *watcher {
	return &watcher{
		campaign:       c,
		out:            c.out,
		stop:           stop,
		stopWhenStable: c.Partitions == 0 && c.Duration == 0 && len(c.Own.Shape) == 0,
		series:         report.NewSeries(c.Line),
	}
}

// follow runs a load, collecting its intervals and the nodes' metrics in w.series.
func (w *watcher) follow(ctx context.Context, load loadSpec, cfg stress.Config) (*stress.Result, error) {
	c := w.campaign
	cfg.Progress = w.interval
	cfg.Begin = func() { w.began = c.env.Now() }
	o := c.observe(ctx)
	res, err := c.run(ctx, load, cfg)
	c.bar.Show("")
	w.series.Server = o.end()
	w.series.Notes = append(c.notes(w.series.Server), c.legend...)
	if res != nil {
		w.series.End(res)
	}
	return res, err
}

// progress estimates how much of the load is done.
func (w *watcher) progress(i stress.Interval) report.Progress {
	c := w.campaign
	switch {
	case c.Duration > 0:
		return report.ByTime(i.Elapsed, c.Duration)
	case len(c.Own.Shape) > 0:
		whole := time.Duration(0)
		for _, l := range c.Own.Shape {
			whole += l.For
		}
		return report.ByTime(i.Elapsed, whole)
	case c.Partitions > 0:
		w.partitions += i.All.Partitions + i.All.Errors
		return report.ByCount(w.partitions, c.Partitions, i.Elapsed)
	}
	return report.Progress{Done: math.NaN(), Left: -1}
}

func (w *watcher) interval(i stress.Interval) {
	w.campaign.bar.Show(w.progress(i).Text(i))
	if i.All.Operations+i.All.Errors == 0 {
		w.series.Add(i)
		return
	}

	share := w.error.Add(float64(i.All.Rows) / i.Span.Seconds())
	if every := w.campaign.Log.HeaderEvery; every > 0 && i.Elapsed-w.headings >= every {
		w.headings = i.Elapsed
		fmt.Fprintln(w.out, report.Heading())
	}

	line := report.Line{Span: i.Span, Elapsed: i.Elapsed, Error: share, Service: w.campaign.Rate.Throttle > 0}
	if len(i.Kinds) > 1 {
		for k := range i.Kinds {
			line.Kind = i.Kinds[k].Kind
			line.Tally = &i.Kinds[k]
			line.Total = i.Cumulative[k].Operations + i.Cumulative[k].Errors
			if line.Tally.Operations+line.Tally.Errors > 0 {
				fmt.Fprintln(w.out, line.String())
			}
		}
	}

	line.Kind = "total"
	line.Tally = &i.All
	line.Total = i.Operations + i.Errors
	fmt.Fprintln(w.out, line.String())

	w.campaign.logs.interval(w.began.Add(i.Elapsed), i)
	w.series.Add(i)

	n := w.error.Count()
	enough := (n >= w.campaign.Least && share < w.campaign.Uncertainty) || n >= w.campaign.Most
	if w.stopWhenStable && !w.stopped && enough {
		w.stopped = true
		close(w.stop)
	}
}

// growth is the smallest relative gain in throughput that the thread count search regards as an improvement. Smaller
// gains are treated as noise.
const growth = 0.05

// search runs the load repeatedly with increasing thread counts, and then prints a summary of all runs. It stops at the
// maximum thread count or, with -rate auto, after three consecutive runs that did not improve throughput.
func (c *Campaign) search(ctx context.Context) error {
	best, flat := 0.0, 0
	type attempt struct {
		threads int
		res     *stress.Result
	}
	var all []attempt

	for threads := c.Rate.Least; ; {
		if c.Truncate == "always" {
			if err := c.truncate(ctx); err != nil {
				return err
			}
		}

		res, err := c.Once(ctx, threads)
		if err != nil {
			return err
		}
		all = append(all, attempt{threads, res})

		if res.Rate > best*(1+growth) {
			best, flat = res.Rate, 0
		} else {
			flat++
		}
		if (c.Rate.Auto && flat == 3) || threads >= c.Rate.Most {
			break
		}

		next := threads * 3 / 2
		if threads < 16 {
			next = threads * 2
		}
		threads = min(max(next, threads+1), c.Rate.Most)
		if !pause.For(ctx, time.Second) {
			return errors.Join(ErrFailed, ctx.Err())
		}
	}

	fmt.Fprintf(c.out, "%16s, %s\n", "id", report.Heading())
	for _, a := range all {
		span := time.Duration(a.res.Seconds * float64(time.Second))
		for k := range a.res.Tallies {
			t := &a.res.Tallies[k]
			fmt.Fprintf(c.out, "%16s, %s\n", fmt.Sprintf("%d threadCount", a.threads),
				(&report.Line{
					Kind:    t.Kind,
					Tally:   t,
					Total:   t.Operations + t.Errors,
					Span:    span,
					Elapsed: span,
				}).String())
		}
		fmt.Fprintf(c.out, "%16s, %s\n", fmt.Sprintf("%d threadCount", a.threads),
			(&report.Line{
				Kind:    "total",
				Tally:   &a.res.All,
				Total:   a.res.Operations + a.res.ErrorCount(),
				Span:    span,
				Elapsed: span,
			}).String())
	}
	return nil
}
