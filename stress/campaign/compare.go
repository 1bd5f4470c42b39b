package campaign

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/compare"
	"helenus/stress/report"
)

// ErrWorse means that the second of two runs is significantly worse than the first.
var ErrWorse = errors.New("the second run is worse")

// samplesOf extracts the measures to compare from two runs: the rate and several latency statistics of each operation
// kind. Each sample has one value per interval from each run.
func samplesOf(a, b *report.Series) []compare.Sample {
	var all []compare.Sample
	add := func(kind string, pick func(p *report.Point, s *report.Series) *report.KindPoint) {
		for _, m := range []struct {
			name   string
			higher bool
			value  func(k *report.KindPoint) float64
		}{{"op/s", true, func(k *report.KindPoint) float64 { return k.Rate }},
			{"mean", false, func(k *report.KindPoint) float64 { return k.Mean }},
			{"p50", false, func(k *report.KindPoint) float64 { return k.P50 }},
			{"p99", false, func(k *report.KindPoint) float64 { return k.P99 }},
			{"p99.9", false, func(k *report.KindPoint) float64 { return k.P999 }}} {
			values := func(s *report.Series) (out []float64) {
				for i := range s.Points {
					if k := pick(&s.Points[i], s); k != nil && k.Rate > 0 {
						out = append(out, m.value(k))
					}
				}
				return out
			}
			all = append(all, compare.Sample{Name: kind + " " + m.name, A: values(a), B: values(b), Higher: m.higher})
		}
	}

	if len(a.Kinds) < 2 {
		add("all", func(p *report.Point, _ *report.Series) *report.KindPoint { return &p.All })
		return all
	}

	for _, kind := range a.Kinds {
		add(kind, func(p *report.Point, s *report.Series) *report.KindPoint {
			for i, k := range s.Kinds {
				if k == kind && i < len(p.Kinds) {
					return &p.Kinds[i]
				}
			}
			return nil
		})
	}
	return all
}

// CompareRuns prints how two runs differ, and returns ErrWorse if the second is worse. For two capacity searches it
// compares the capacities.
func CompareRuns(w io.Writer, a, b *report.Series) error {
	if a.Capacity != nil && b.Capacity != nil {
		return compareCapacity(w, a.Capacity, b.Capacity)
	}
	if n := min(len(a.Points), len(b.Points)); n < 2*compare.BlocksMin {
		return fmt.Errorf("need at least %d intervals to compare runs, got %d; use a longer duration",
			2*compare.BlocksMin, n)
	}
	fmt.Fprintf(w, "%-28s %12s %12s %9s  %s\n", "", "first", "second", "change", "95% interval")
	var worse, better []string
	for _, d := range compare.Compare(samplesOf(a, b)) {
		verdict := ""
		switch {
		case d.A == 0:
			fmt.Fprintf(w, "%-28s not measured in both runs\n", d.Name)
			continue
		case d.Worse:
			verdict = "WORSE"
			worse = append(worse, d.Name)
		case d.Significant:
			verdict = "better"
			better = append(better, d.Name)
		}
		fmt.Fprintf(w, "%-28s %12.3f %12.3f %+8.1f%%  %-22s %s\n", d.Name, d.A, d.B, 100*d.Change,
			fmt.Sprintf("%+.1f%% to %+.1f%%", 100*d.Low, 100*d.High), verdict)
	}
	fmt.Fprintln(w, "Latencies are in ms. The intervals are corrected for the number of measures.")
	return printVerdict(w, worse, better)
}

// printVerdict ends a comparison, given the measures whose intervals exclude zero. It returns ErrWorse if any is worse.
func printVerdict(w io.Writer, worse, better []string) error {
	var parts []string
	if len(worse) > 0 {
		parts = append(parts, "WORSE in "+strings.Join(worse, ", "))
	}
	if len(better) > 0 {
		parts = append(parts, "better in "+strings.Join(better, ", "))
	}
	if len(parts) == 0 {
		fmt.Fprintln(w, "Verdict: no significant difference; every interval includes zero")
		return nil
	}
	fmt.Fprintf(w, "Verdict: the second is %s\n", strings.Join(parts, ", and "))
	if len(worse) > 0 {
		return ErrWorse
	}
	return nil
}

// compareCapacity compares two capacity searches by whether the intervals of their estimates overlap. It does not
// compare latencies, because each search measured them at a different rate.
func compareCapacity(w io.Writer, a, b *report.Capacity) error {
	if x, y := strings.Join(a.Goals, ","), strings.Join(b.Goals, ","); x != y {
		return fmt.Errorf("the searches had different goals: %s and %s", x, y)
	}
	fmt.Fprintf(w, "%-24s %10s   %-18s %10s   %s\n", "operations per second", "capacity", "95% interval", "confirmed",
		"limited by")
	for i, k := range []*report.Capacity{a, b} {
		high := "?"
		if k.High > 0 {
			high = report.Grouped(k.High, 0)
		}
		confirmed := "no"
		if k.Confirmed > 0 {
			confirmed = report.Grouped(k.Confirmed, 0)
		}
		fmt.Fprintf(w, "%-24s %10s   %-18s %10s   %s\n", [2]string{"first", "second"}[i], report.Grouped(k.Rate, 0),
			report.Grouped(k.Low, 0)+" to "+high, confirmed, k.LimitedBy)
	}
	switch {
	case b.High > 0 && b.High < a.Low:
		fmt.Fprintf(w, "Verdict: the second is WORSE, with %.0f%% less capacity\n", 100*(1-b.Rate/a.Rate))
		return ErrWorse
	case a.High > 0 && a.High < b.Low:
		fmt.Fprintf(w, "Verdict: the second is better, with %.0f%% more capacity\n", 100*(b.Rate/a.Rate-1))
	default:
		fmt.Fprintln(w, "Verdict: no significant difference; the intervals overlap")
	}
	return nil
}

// notInComparisons are the options that a comparison of two clusters rejects.
var notInComparisons = []classic.Refusal{
	{Word: "duration=", Why: "--slice and --rounds set the duration"},
	{Word: "err<", Why: "--slice and --rounds set the duration"},
	{Word: "n>", Why: "--slice and --rounds set the duration"},
	{Word: "n<", Why: "--slice and --rounds set the duration"},
	{Word: "-pop no-wrap", Why: "the load would end before the comparison"},
	{Word: "--shape", Why: "both clusters get the same constant rate"},
	{Word: "--during", Why: "a command would run in each slice"},
	{Word: "--prometheus", Why: "there are two loads"},
	{Word: "-graph", Why: "--html writes a page with both"},
	{Word: "-log file=", Why: "only the differences are printed"},
	{Word: "-log hdrfile=", Why: "there are two loads: --json has the latencies of both"},
	{Word: "-log interval=", Why: "a slice has ten intervals"}, {Word: "-reporting", Why: "intervals are not printed"},
}

// Interleaved compares two clusters by running the same load against each in turn, for one time slice at a time. Each
// round uses the order A, B, B, A, so that a gradual change on the client's machine affects both clusters equally. It
// returns one combined run per cluster, and writes both to the reports even if it is interrupted.
func Interleaved(
	ctx context.Context, lines [2]*classic.Settings, envs [2]Env, rounds int, slice time.Duration,
) (runs [2]*report.Series, err error) {
	env := envs[0]
	both := &logs{settings: lines[0], env: env}
	own := lines[0].Own
	var cs [2]*Campaign

	for i, s := range lines {
		if err = s.Refuse("a comparison of two clusters", notInComparisons); err != nil {
			return runs, err
		}

		// The combined reports are written below.
		s.Own.HTML = ""
		s.Own.JSON = ""
		s.Own.CSV = ""
		s.Duration, s.Partitions = slice, 0
		s.Log.Interval = max(slice/10, 100*time.Millisecond)
		s.Log.NoSummary = true
		if s.Rate.Threads == 0 {
			return runs, errors.New("a comparison needs -rate threads=")
		}

		cs[i], err = Start(ctx, s, envs[i])
		if err != nil {
			return runs, err
		}
		defer cs[i].Close()
		runs[i] = report.NewSeries(s.Line)
		runs[i].Name = strings.Join(s.Nodes.Addresses, ",")
	}

	for _, c := range cs { // warm up only after both clusters have been reached
		if err = c.ready(ctx); err != nil {
			return runs, err
		}
		c.out = io.Discard
	}

	lines[0].Own.HTML = own.HTML
	lines[0].Own.JSON = own.JSON
	lines[0].Own.CSV = own.CSV
	both.runs = runs[:]
	both.reports()
	if len(both.unwritten) > 0 {
		return runs, errors.Join(both.unwritten...)
	}

	err = alternate(ctx, cs, runs, rounds)
	fmt.Fprintln(env.Err)
	both.reports()
	return runs, errors.Join(append(both.unwritten, err)...)
}

// alternate runs the time slices for Interleaved, and appends the results of cluster cs[i] to runs[i].
func alternate(ctx context.Context, cs [2]*Campaign, runs [2]*report.Series, rounds int) error {
	// sums[i] is empty at first, and then holds one element: the sum of the results of cluster i so far.
	var sums [2][]*stress.Result
	for round := range 2 * rounds {
		for turn := range 2 {
			i := (turn + round) % 2
			c := cs[i]
			if c.Truncate == "always" {
				if err := c.truncate(ctx); err != nil {
					return err
				}
			}
			res, err := c.Once(ctx, c.Rate.Threads)
			if res == nil {
				return err
			}
			part := c.logs.runs[len(c.logs.runs)-1]
			c.logs.runs = nil
			sums[i] = []*stress.Result{stress.Sum(append(sums[i], res))}
			runs[i].Append(part)
			runs[i].End(sums[i][0])
			if err != nil {
				return err
			}
			fmt.Fprintf(c.env.Err, ".")
		}
	}
	return nil
}
