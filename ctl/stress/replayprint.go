package stress

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"helenus/ctl/cli"
	"helenus/internal/escape"
	"helenus/stress"
	"helenus/stress/fql"
	"helenus/stress/replay"
)

func printPlan(w io.Writer, plan *replay.Plan) {
	fmt.Fprintf(w, "The log has %d requests to send, which take %s at the recorded pace.\n", plan.Requests,
		plan.Duration())
	if len(plan.Skipped) == 0 {
		return
	}
	var rows [][]string
	for _, why := range slices.Sorted(maps.Keys(plan.Skipped)) {
		skip := plan.Skipped[why]
		rows = append(rows, []string{fmt.Sprint(skip.Count), string(why), skip.First.String()})
	}
	fmt.Fprintln(w)
	cli.WriteTable(w, []string{"Skipped", "Reason", "First"}, rows)
	fmt.Fprintln(w)
}

// replaySummary is the result of a replay as a load.
type replaySummary struct {
	Result  *stress.Result `json:"result"`
	Kinds   []replayedKind `json:"kinds"`
	Skipped fql.Skipped    `json:"skipped"`
}

type replayedKind struct {
	*replay.Kind
	Succeeded int64          `json:"succeeded"`
	Errors    int64          `json:"errors"`
	Latency   stress.Latency `json:"latency"`
}

func summarizeReplay(plan *replay.Plan, res *stress.Result) *replaySummary {
	s := &replaySummary{Result: res, Skipped: plan.Skipped}
	for i, k := range plan.Kinds {
		at := slices.IndexFunc(res.Kinds, func(r stress.KindResult) bool { return r.Kind == k.Name })
		if at >= 0 {
			s.Kinds = append(s.Kinds, replayedKind{k, res.Kinds[at].Operations, res.Tallies[i].Errors,
				res.Kinds[at].Latency})
		}
	}
	return s
}

func (s *replaySummary) print(w io.Writer) {
	ms := func(micros float64) string { return fmt.Sprintf("%.1f", micros/1e3) }
	var rows [][]string
	for _, k := range s.Kinds {
		rows = append(rows, []string{k.Name, fmt.Sprint(k.Succeeded), fmt.Sprint(k.Errors), ms(k.Latency.P50),
			ms(k.Latency.P99), ms(k.Latency.Max), k.Statement})
	}
	cli.WriteTable(w, []string{"Kind", "Succeeded", "Errors", "p50 ms", "p99 ms", "Max ms", "Statement"}, rows)
}

func printComparison(w io.Writer, c *replay.Comparison) {
	row := func(name string, n map[replay.Outcome]int64, statement string) []string {
		return []string{name, fmt.Sprint(n[replay.Equal]), fmt.Sprint(n[replay.Different]),
			fmt.Sprint(n[replay.Failed]), fmt.Sprint(n[replay.Inconclusive]), fmt.Sprint(n[replay.Skipped]), statement}
	}
	var rows [][]string
	for _, k := range c.Kinds {
		rows = append(rows, row(k.Name, k.Outcomes, k.Statement))
	}
	rows = append(rows, row("total", c.Total, ""))
	cli.WriteTable(w, []string{"Kind", "Equal", "Different", "Failed", "Inconclusive", "Skipped", "Statement"}, rows)

	for _, k := range c.Kinds {
		if len(k.Examples) > 0 {
			fmt.Fprintf(w, "\nExamples of %s:\n", escape.Line(k.Name))
		}
		for _, e := range k.Examples {
			fmt.Fprintf(w, "  %s: %s: %s\n", e.Outcome, escape.Line(e.Where), escape.Line(e.Detail))
		}
	}
	fmt.Fprintf(w, "\nVerdict: %s\n", strings.ToUpper(string(c.Verdict)))
}
