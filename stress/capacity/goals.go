package capacity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/stress"
)

// Goal is one objective: a limit on latency or on the error rate.
type Goal struct {
	Text     string
	Kind     string // operation name; empty means all
	Quantile float64
	Mean     bool
	Latency  time.Duration
	Errors   float64 // maximum fraction of failed operations, for an error goal
	errors   bool
	of       []string // the operations that Kind resolves to; set by Fit
}

// Goals is a set of objectives that must all be met.
type Goals []Goal

// ParseGoals parses a list such as read.p99<10ms,p99.9<50ms,errors<0.01%.
func ParseGoals(text string) (Goals, error) {
	var all Goals
	for part := range strings.SplitSeq(text, ",") {
		g, err := parseGoal(strings.TrimSpace(part))
		if err != nil {
			return nil, err
		}
		all = append(all, g)
	}
	return all, nil
}

func parseGoal(text string) (Goal, error) {
	g := Goal{Text: text}
	errInvalid := fmt.Errorf(
		"invalid goal %q; expected one like p99<10ms, read.p99.9<20ms, mean<2ms or errors<0.1%%",
		text,
	)

	what, limit, ok := strings.Cut(text, "<")
	if !ok {
		return g, errInvalid
	}
	what = strings.ToLower(strings.TrimSpace(what))
	limit = strings.TrimSpace(strings.TrimPrefix(limit, "="))

	if name, ok := strings.CutSuffix(what, "errors"); ok {
		share, err := strconv.ParseFloat(strings.TrimSuffix(limit, "%"), 64)
		if strings.HasSuffix(limit, "%") {
			share /= 100
		}
		if err != nil || share < 0 || share > 1 {
			return g, errInvalid
		}
		g.Kind = strings.TrimSuffix(name, ".")
		g.Errors = share
		g.errors = true
		return g, nil
	}

	var err error
	g.Latency, err = time.ParseDuration(limit)
	if err != nil || g.Latency <= 0 {
		return g, errInvalid
	}

	// Both the operation name and the percentile (p99.9) can contain dots.
	at := strings.LastIndex("."+what, ".p")
	for _, word := range []string{"mean", "max", "median"} {
		if strings.HasSuffix("."+what, "."+word) {
			at = len(what) - len(word)
		}
	}
	if at < 0 {
		return g, errInvalid
	}

	g.Kind = strings.TrimSuffix(what[:at], ".")
	switch measure := what[at:]; measure {
	case "mean":
		g.Mean = true
	case "max":
		g.Quantile = 1
	case "median":
		g.Quantile = .5
	default:
		p, err := strconv.ParseFloat(measure[1:], 64)
		if p == 999 { // p999 is a common spelling of p99.9
			p = 99.9
		}
		if err != nil || p <= 0 || p > 100 {
			return g, errInvalid
		}
		g.Quantile = p / 100
	}
	return g, nil
}

// Outcome is a goal's measured value in one run.
type Outcome struct {
	Goal  *Goal
	Value float64 // nanoseconds, or a fraction of the operations
	Met   bool
}

// String returns the goal and its measured value.
func (o *Outcome) String() string {
	if o.Goal.errors {
		return fmt.Sprintf("%s: %.3g%%", o.Goal.Text, 100*o.Value)
	}
	return fmt.Sprintf("%s: %s", o.Goal.Text, time.Duration(o.Value).Round(10*time.Microsecond))
}

// LimitsErrors reports whether the goal limits the error rate rather than latency.
func (g *Goal) LimitsErrors() bool { return g.errors }

// Covers reports whether the goal applies to an operation, after Fit. The name "" stands for all operations together.
func (g *Goal) Covers(name string) bool { return name == g.Kind || slices.Contains(g.of, name) }

// LimitErrorsOf reports whether a goal limits the errors of an operation, which is named as for Covers.
func (gs Goals) LimitErrorsOf(name string) bool {
	return slices.ContainsFunc(gs, func(g Goal) bool { return g.errors && g.Covers(name) })
}

// Outcomes evaluates every goal against a result.
func (gs Goals) Outcomes(r *stress.Result) []Outcome {
	all := make([]Outcome, len(gs))
	for i := range gs {
		all[i] = gs[i].outcome(r)
	}
	return all
}

// outcome evaluates the goal against the worst of the operations that it covers.
func (g *Goal) outcome(r *stress.Result) Outcome {
	tallies := []stress.Tally{r.All}
	if g.Kind != "" {
		tallies = nil
		for _, t := range r.Tallies {
			if slices.Contains(g.of, t.Kind) {
				tallies = append(tallies, t)
			}
		}
	}
	o := Outcome{Goal: g}
	for _, t := range tallies {
		switch all := t.Operations + t.Errors; {
		case g.errors && all > 0:
			o.Value = max(o.Value, float64(t.Errors)/float64(all))
		case g.errors:
		case g.Mean:
			o.Value = max(o.Value, t.Response.Mean())
		default:
			o.Value = max(o.Value, float64(t.Response.Quantile(g.Quantile)))
		}
	}
	limit := float64(g.Latency)
	if g.errors {
		limit = g.Errors
	}
	o.Met = o.Value <= limit
	return o
}

// Operation describes one operation kind of a load.
type Operation struct {
	Name  string `json:"name"`
	Reads bool   `json:"reads"`
}

// Fit matches the operation name in each goal with the operations of a load, and returns an error if there is no match.
// The names "read" and "write" stand for all operations that read or write, unless the load has an operation with
// exactly that name.
func (gs Goals) Fit(load []Operation) error {
	for i := range gs {
		g := &gs[i]
		if g.Kind == "" {
			continue
		}
		g.of = nil
		var names, all []string
		for _, o := range load {
			names = append(names, o.Name)
			if strings.EqualFold(o.Name, g.Kind) {
				g.of = append(g.of, o.Name)
			}
			kind := "write"
			if o.Reads {
				kind = "read"
			}
			if g.Kind == kind {
				all = append(all, o.Name)
			}
		}
		if g.of == nil {
			g.of = all
		}
		if g.of == nil {
			return fmt.Errorf("%s: the load has no operation %s; it has %s", g.Text, g.Kind, strings.Join(names, ", "))
		}
	}
	return nil
}
