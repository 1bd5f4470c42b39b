package sizing

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"helenus/internal/escape"
	"helenus/stress/report"
)

// Verdict says whether a candidate meets its objectives.
type Verdict string

// The verdicts.
const (
	Pass Verdict = "pass"
	Fail Verdict = "fail"
	// Inconclusive means that the load generator, other load, other machines, the disk limit, missing data or a lasting
	// backlog of compactions kept the nodes from being judged.
	Inconclusive Verdict = "inconclusive"
)

// Verification is the result of Verify. Rates are those of the cluster that was tried, not of the candidate.
type Verification struct {
	Candidate string   `json:"candidate"`
	Goals     []string `json:"objectives"`
	Verdict   Verdict  `json:"verdict"`
	Reason    string   `json:"reason,omitempty"` // empty for a pass
	Nodes     int      `json:"nodes_tried"`
	// PlannedBytes is the data of the candidate's fullest node, and LoadedBytes the mean of the nodes that were tried.
	PlannedBytes float64 `json:"planned_bytes_per_node"`
	LoadedBytes  float64 `json:"loaded_bytes_per_node"`
	Phases       []Phase `json:"phases"`
	// Margin is the fraction by which the highest load can rise before short trials miss the objectives, and is negative
	// if it must fall. It is nil if no trial met them.
	Margin *float64 `json:"margin"`
	// MarginIsLowerBound is set if the search ended before the nodes were the limit.
	MarginIsLowerBound bool   `json:"margin_is_lower_bound,omitempty"`
	LimitedBy          string `json:"limited_by,omitempty"`
	// NodesPerZone is the corrected size of the candidate, at which it stays within the need's utilization. It is 0 if
	// the verification supports no figure.
	NodesPerZone int      `json:"corrected_nodes_per_zone"`
	NotShown     []string `json:"not_shown"`

	runs       []*report.Series // of the busiest table
	outOfReach bool             // see margin
}

// Phase is a long run at a fixed rate.
type Phase struct {
	Name      string   `json:"name"`
	Rate      float64  `json:"rate"` // operations per second
	Seconds   float64  `json:"seconds"`
	P99Millis float64  `json:"p99_ms"`
	Missed    []string `json:"missed,omitempty"` // empty if the objectives were met
}

// loadedMin is the part of the candidate's data below which the nodes cannot pass.
const loadedMin = 0.5

// conclude sets the verdict and the correction, from the last phase that ran and from the search for the margin.
func (v *verifier) conclude(last *outcome, m margin) {
	r := &v.result
	if v.Duration < DurationFull {
		v.shorten("With --duration %v, the runs may have missed stalls and large compactions.", v.Duration)
	}
	r.Verdict, r.Reason = judge(last, m)
	if loaded := v.missingData(); r.Verdict == Pass && loaded != "" {
		r.Verdict = Inconclusive
		r.Reason = "the objectives were met with " + loaded + "; --density or the disks are too small, the population " +
			"of the profile's partition key is too small, or the rows have expired"
	}

	const sameMachines = "; verify on the candidate's type"
	if r.Verdict == Pass && v.otherMachine != "" {
		r.Verdict, r.Reason = Inconclusive, "the objectives were met, but "+v.otherMachine+sameMachines
	}
	if r.Verdict == Fail && v.isSmaller {
		r.Verdict, r.Reason = Inconclusive, r.Reason+", but "+v.otherMachine+sameMachines
	}

	// A shortened verification can end during one compaction, and says that it has not shown a steady state.
	if r.Verdict == Pass && v.Duration >= DurationFull && v.trend.neverCaughtUp() {
		r.Verdict = Inconclusive
		r.Reason = "the objectives were met, but compaction did not catch up; raise --duration or compaction_throughput"
	}
	r.LimitedBy = m.bottleneck
	if last.passed() {
		m.Rate = max(m.Rate, m.load)
	} else {
		r.LimitedBy = cmp.Or(last.bottleneck, m.bottleneck)
	}
	if m.Rate == 0 {
		r.outOfReach = m.outOfReach
		return
	}
	r.Margin = new(m.Rate/m.load - 1)
	r.MarginIsLowerBound = m.lowerBound
	// If the client or the disks ended the search, a small margin is no reason for more nodes.
	marginUnknown := r.Verdict == Pass && m.lowerBound && m.Rate*v.candidate.need.Utilization < m.load
	if r.Verdict != Inconclusive && !marginUnknown {
		r.NodesPerZone = v.correctedPerZone(m.Rate / m.load)
	}
}

// missingData says how much was loaded if that is too little for a pass, and otherwise returns "".
func (v *verifier) missingData() string {
	if asked := v.result.PlannedBytes; v.result.LoadedBytes < loadedMin*asked {
		return sentence("only %v of %v per node", size(v.result.LoadedBytes), size(asked))
	}
	// A large table must not hide that a busy one is nearly empty. A table that fits into the block cache is served
	// from memory either way.
	for _, t := range v.tables {
		asked := t.part.bytes
		if t.loadedBytes < loadedMin*asked && asked > v.candidate.memory()*blockCacheShare {
			return sentence("only %v of %v per node for %v", size(t.loadedBytes), size(asked), t.Profile.File)
		}
	}
	return ""
}

// judge decides by the long runs. The short trials of the search can only cast doubt on them.
func judge(last *outcome, m margin) (_ Verdict, reason string) {
	missed := strings.Join(last.reasons, "; ")
	switch {
	case last.passed() && m.High < m.load:
		return Inconclusive, "the objectives were met, but later trials missed them at the same rate and below; " +
			"repeat this on machines without other load"
	case last.passed():
		return Pass, ""
	case last.doubt != "":
		return Inconclusive, missed + ", but " + last.doubt
	case m.erratic && m.Rate > m.load:
		return Inconclusive, missed + ", but trials passed and failed regardless of their rate; repeat this on " +
			"machines without other load"
	}
	return Fail, missed
}

// correctedPerZone returns the nodes per zone for the need, given how many times its load the candidate sustains.
func (v *verifier) correctedPerZone(sustained float64) int {
	n := v.candidate
	perZone := int(n.nodes) / zones
	// The tolerance keeps a rounding error from adding a node.
	corrected := int(math.Ceil(float64(perZone)/(sustained*n.need.Utilization) - 1e-9))
	switch {
	case v.result.Verdict == Fail: // short trials can miss what made the long run fail
		return max(corrected, perZone+1)
	case len(v.result.NotShown) > 0: // a shortened verification overestimates the margin
		return max(corrected, perZone)
	}
	// Fewer nodes must still hold the replicas and the data, and be replaced in time.
	for corrected = max(corrected, n.fewestPerZone()); corrected < perZone; corrected++ {
		fewer := n.predict(n.machine, corrected)
		if fewer.requiredGiB() <= n.disk.GiB && fewer.replaceSeconds() <= n.need.ReplaceMax.Seconds() {
			break
		}
	}
	return corrected
}

// summary returns the result as pairs of a label and a text.
func (v *Verification) summary() (lines [][2]string) {
	add := func(label, format string, args ...any) {
		lines = append(lines, [2]string{label, sentence(format, args...)})
	}

	verdict := strings.ToUpper(string(v.Verdict))
	if v.Reason != "" {
		verdict += ": " + v.Reason
	}
	add("Candidate", "%v, for %v", v.Candidate, strings.Join(v.Goals, ", "))
	add("Verdict", "%v", verdict)
	add("Data", "%v on each of %v nodes, for a planned %v", size(v.LoadedBytes), v.Nodes, size(v.PlannedBytes))

	for _, p := range v.Phases {
		result := "met"
		if len(p.Missed) > 0 {
			result = "missed"
		}
		add("Load", "with %v, %v op/s for %v: %v, p99 %v ms", p.Name, p.Rate, duration(p.Seconds), result, p.P99Millis)
	}

	switch {
	case v.Margin != nil && v.MarginIsLowerBound:
		add("Margin", "at least %v", fmt.Sprintf("%+.0f%%", 100**v.Margin))
	case v.Margin != nil:
		add("Margin", "%v in short trials", fmt.Sprintf("%+.0f%%", 100**v.Margin))
	case v.Verdict == Fail && v.outOfReach:
		add("Margin", "none: no trial met the objectives, so more nodes would not help; relax --slo")
	case v.Verdict == Fail:
		add("Margin", "unknown: the search for it ended early, or other load disturbed it")
	}

	if v.LimitedBy != "" {
		add("Limited by", "%v", v.LimitedBy)
	}
	if v.NodesPerZone > 0 {
		add("Corrected", "%v nodes, %v per zone; if that is another number, verify it too", v.NodesPerZone*zones,
			v.NodesPerZone)
	}
	for _, text := range v.NotShown {
		add("Not shown", "%v", text)
	}
	return lines
}

// WriteText prints the verification.
func (v *Verification) WriteText(w io.Writer) {
	for _, line := range v.summary() {
		fmt.Fprintf(w, "%-11s %s\n", line[0], escape.Line(line[1]))
	}
}

// WriteHTML writes the report of a capacity search for the busiest table, with the summary of the verification.
func (v *Verification) WriteHTML(w io.Writer) error {
	if len(v.runs) == 0 {
		return errors.New("no load has run")
	}
	// The report shows its last run in detail, so the long runs come after the short trials.
	var short, long []*report.Series
	for _, run := range v.runs {
		if run.Trial.Steady {
			long = append(long, run)
		} else {
			short = append(short, run)
		}
	}
	runs := slices.Concat(short, long)
	last := *runs[len(runs)-1]
	last.Title = "Verification of " + v.Candidate + ": " + string(v.Verdict)
	last.Capacity = &report.Capacity{Goals: v.Goals, Trials: len(runs), Ended: true, Summary: v.summary()}
	runs[len(runs)-1] = &last
	return report.HTML(w, runs)
}
