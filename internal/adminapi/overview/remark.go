package overview

import (
	"fmt"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/doctor"
)

// Weight is the severity of a remark.
type Weight string

// The severities.
const (
	Trouble Weight = "trouble" // needs action
	Warning Weight = "warning" // may need action
	Notice  Weight = "notice"  // resolves by itself
)

// Remark is a finding about the cluster. Do is the suggested action, if any.
type Remark struct {
	Weight Weight `json:"weight"`
	Text   string `json:"text"`
	Do     string `json:"do,omitempty"`
}

// SlowResources names the resources in which a member is slow, or returns a dash.
func SlowResources(m *report.Member) string {
	if len(m.Slow) == 0 {
		return "–"
	}

	var names []string
	for _, slow := range m.Slow {
		names = append(names, string(slow.Resource))
	}
	return strings.Join(names, ", ")
}

// Summary describes in one line how many nodes are up.
func (c *Cluster) Summary() string {
	down := 0
	total := len(c.Nodes)
	for i := range c.Nodes {
		if c.Nodes[i].Liveness != report.Up {
			down++
		}
	}
	switch silent := len(c.Missing); {
	case down == 0 && silent > 0:
		return fmt.Sprintf("%d of %d nodes did not respond", silent, total)
	case total == 1 && down == 0:
		return "The node is up"
	case down == 0:
		return fmt.Sprintf("All %d nodes are up", total)
	case down == 1:
		return fmt.Sprintf("1 of %d nodes is down", total)
	}
	return fmt.Sprintf("%d of %d nodes are down", down, total)
}

// Remarks returns the findings of the doctor's rules for the reports in an overview, followed by conditions that are
// too brief or too harmless to be findings, such as pending hints. The most severe come first.
func (c *Cluster) Remarks() []Remark {
	trouble, warnings := c.diagnose()
	warnings = append(c.failingRequests(), warnings...)
	var notices []Remark

	waiting, needRepair := map[string]int64{}, map[string]bool{}
	rejects := map[string]bool{}
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if n.FetchError != "" {
			warnings = append(warnings,
				Remark{Warning, n.Name() + " is up, but its admin API did not respond: " + n.FetchError, ""})
		}
		for _, h := range n.Hints {
			waiting[h.Address] += h.SizeBytes
			needRepair[h.Address] = needRepair[h.Address] || len(h.Missed) > 0
			rejects[h.Address] = rejects[h.Address] || len(h.Rejected) > 0
		}
	}

	for _, p := range c.Problems {
		warnings = append(warnings, Remark{Warning, "Cannot read the " + p, ""})
	}
	if versions := c.schemaVersions(); versions > 1 {
		warnings = append(warnings,
			Remark{Warning, fmt.Sprintf("The nodes have %d versions of the schema.", versions),
				"This normally resolves within seconds. If it persists, check ctl metadata status."})
	}
	for _, h := range c.Feeds {
		if h.Problem != "" {
			warnings = append(warnings, Remark{Warning, "Feed " + h.Summary() + ".", "See ctl feed status."})
		}
	}
	if h := c.Backup; h != nil && !h.Checked.IsZero() {
		if h.Problem+h.DrillProblem() != "" || h.HasUnreadableObjects() {
			warnings = append(warnings, Remark{Warning, "Backup: " + h.Summary() + ".", "See ctl backup status."})
		}
	}

	// Report each address once. A replacement node can have the same address as the dead node.
	reported := map[string]bool{}
	for i := range c.Nodes {
		address := c.Nodes[i].Address
		if reported[address] {
			continue
		}
		reported[address] = true

		if rejects[address] {
			warnings = append(warnings, Remark{Warning, address + " rejects hints, which are kept and sent again.",
				"Run ctl listpendinghints on the other nodes to see the tables and the error."})
		}
		if needRepair[address] {
			warnings = append(warnings,
				Remark{Warning, address + " has missed writes for which there are no hints.",
					"The next repair delivers them; run ctl repair to do that now."})
		} else if waiting[address] > 0 {
			notices = append(notices,
				Remark{Notice, fmt.Sprintf("Hints are pending for %s: %s.", address, bytesize.Format(waiting[address])),
					""})
		}
	}

	remarks := trouble
	remarks = append(remarks, warnings...)
	remarks = append(remarks, notices...)
	return append(remarks, c.moving()...)
}

// failingRequests returns a remark if clients have had enough errors in the last minute to notice them.
func (c *Cluster) failingRequests() []Remark {
	const failuresMin, shareMin = 20, 0.01
	count := func(rates []float32) (n float64) {
		for _, rate := range c.LastMinute(rates) {
			n += float64(max(rate, 0)) * c.Step.Seconds()
		}
		return n
	}

	failures := count(c.Series.Errors)
	if failures < failuresMin || failures < shareMin*(count(c.Series.Reads)+count(c.Series.Writes)) {
		return nil
	}
	return []Remark{{Warning, Count(failures) + " client requests have failed in the last minute.",
		"The rates and latencies can include them. ctl statements --sort errors lists the statements."}}
}

// diagnose returns the doctor's critical findings and its warnings. It sends no requests.
func (c *Cluster) diagnose() (trouble, warnings []Remark) {
	known := doctor.Cluster{Now: c.At, Repairs: c.Repairs, Nodes: make([]doctor.Node, len(c.Nodes))}
	for i := range c.Nodes {
		known.Nodes[i].Member = c.Nodes[i].Member
		if c.Nodes[i].Liveness != report.Up {
			known.Nodes[i].Error = doctor.Down
		}
	}
	for _, f := range doctor.Diagnose(&known).Findings {
		text := f.Problem
		if len(f.Nodes) > 0 {
			text = strings.Join(f.Nodes, ", ") + ": " + text
		}
		if f.Severity == report.Critical {
			trouble = append(trouble, Remark{Trouble, text, f.Fix})
		} else {
			warnings = append(warnings, Remark{Warning, text, f.Fix})
		}
	}
	return trouble, warnings
}

// moving returns the remarks on topology changes.
func (c *Cluster) moving() (out []Remark) {
	m := &c.Movement
	for _, group := range []struct {
		who  []string
		what string
	}{{m.Joining, "is joining"}, {m.Leaving, "is leaving"}, {m.Moving, "is moving"}} {
		for _, address := range group.who {
			out = append(out, Remark{Notice, address + " " + group.what + ". Clients are still served.", ""})
		}
	}
	for _, address := range m.Paused {
		out = append(out, Remark{Warning, "The join of " + address + " was aborted.", "ctl bootstrap resume"})
	}
	if m.Blocked != "" {
		out = append(out, Remark{Warning, "Data cannot be moved: " + m.Blocked, ""})
	}
	return out
}

func (c *Cluster) schemaVersions() (n int) {
	for _, v := range c.About.Schemas {
		if v.Version != "UNREACHABLE" {
			n++
		}
	}
	return n
}

// Rate formats a rate per second. A negative value means unknown.
func Rate(v float32) string {
	switch {
	case v < 0:
		return "–"
	case v == 0:
		return "0"
	case v < 10:
		return fmt.Sprintf("%.1f", v)
	}
	return Count(float64(v))
}

// Count formats a whole number, with commas between the thousands.
func Count(v float64) string {
	digits := fmt.Sprintf("%.0f", v)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// Micros formats a duration given in microseconds.
func Micros(v float32) string {
	switch {
	case v <= 0:
		return "–"
	case v < 1000:
		return fmt.Sprintf("%.0f µs", v)
	case v < 10_000:
		return fmt.Sprintf("%.1f ms", v/1000)
	case v < 1_000_000:
		return fmt.Sprintf("%.0f ms", v/1000)
	}
	return fmt.Sprintf("%.1f s", v/1_000_000)
}

// Size formats a number of bytes. A negative value means unknown.
func Size[T int64 | float32](bytes T) string {
	if bytes < 0 {
		return "–"
	}
	return bytesize.Format(int64(bytes))
}

// Throughput formats bytes per second. A negative value means unknown.
func Throughput(v float32) string {
	if v < 0 {
		return "–"
	}
	return Size(v) + "/s"
}

// Percent formats a fraction. A negative value means unknown.
func Percent(v float32) string {
	if v < 0 {
		return "–"
	}
	return fmt.Sprintf("%.0f%%", v*100)
}

// lastSteps is how old a value may be to count as current.
const lastSteps = 3

// Last returns the newest value of a time series, skipping unknown values. It returns -1 if the last three values are
// all unknown.
func Last(values []float32) float32 {
	for i := len(values) - 1; i >= max(len(values)-lastSteps, 0); i-- {
		if values[i] >= 0 {
			return values[i]
		}
	}
	return -1
}
