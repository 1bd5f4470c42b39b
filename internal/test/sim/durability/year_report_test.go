package durability

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// yearRecord has the figures of the report of TestYear.
type yearRecord struct {
	began        time.Duration // the elapsed time
	beganByClock time.Time

	faults                            []yearFault // in the order of their first occurrence
	plannedCommands, suppliedMachines int
	usage                             []yearUsage // at the end of each month
}

type yearFault struct {
	name    string
	count   int
	longest time.Duration // for which a replica was missing
}

// yearUsage is what the cluster uses. The counts are per node.
type yearUsage struct {
	metadataBytes, goroutines, files, openFiles int
	emptiestPercent, fullestPercent             int
}

func (r *yearRecord) begin(y *year) {
	r.began = y.Elapsed()
	r.beganByClock = y.now()
}

func (r *yearRecord) noteFault(name string, count int, lasted time.Duration) {
	i := slices.IndexFunc(r.faults, func(f yearFault) bool { return f.name == name })
	if i < 0 {
		i = len(r.faults)
		r.faults = append(r.faults, yearFault{name: name})
	}
	r.faults[i].count += count
	r.faults[i].longest = max(r.faults[i].longest, lasted)
}

func (r *yearRecord) endMonth(y *year) {
	var files, openFiles int
	var fills []int
	for _, n := range y.Nodes {
		files += len(harness.EveryFile(y.T.(*testing.T), n.Disk(), "/"))
		openFiles += len(n.OpenFiles())
		fills = append(fills, fillPercent(n))
	}
	r.usage = append(r.usage, yearUsage{
		metadataBytes:   len(meta.EncodeState(nil, y.Newest)),
		goroutines:      len(sim.Goroutines()) / len(y.Nodes),
		files:           files / len(y.Nodes),
		openFiles:       openFiles / len(y.Nodes),
		emptiestPercent: slices.Min(fills),
		fullestPercent:  slices.Max(fills),
	})
}

// yearLevel is a figure that must level off.
type yearLevel struct {
	name string
	of   func(yearUsage) int
}

func yearLevels() []yearLevel {
	return []yearLevel{
		{"bytes of metadata", func(u yearUsage) int { return u.metadataBytes }},
		{"goroutines per node", func(u yearUsage) int { return u.goroutines }},
		{"files per node", func(u yearUsage) int { return u.files }},
		{"open files per node", func(u yearUsage) int { return u.openFiles }},
	}
}

func (r *yearRecord) monthly(figureOf func(yearUsage) int) (figures []int) {
	for _, u := range r.usage {
		figures = append(figures, figureOf(u))
	}
	return figures
}

// checkLevels fails the test if a figure stays a fifth above the peak of the first half-year in all of the last
// quarter.
func (r *yearRecord) checkLevels(y *year) {
	for _, l := range yearLevels() {
		if figures := r.monthly(l.of); 5*slices.Min(figures[months-3:]) > 6*slices.Max(figures[:months/2]) {
			y.Errorf("the %s do not level off: %v", l.name, figures)
		}
	}
}

// format returns the report of a year that has reached its end. The first lost write, lasting failure or need for a
// rescue would have ended it.
func (r *yearRecord) format(y *year) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	line := func(name, format string, args ...any) { fmt.Fprintf(w, "\n"+name+"\t"+format, args...) }
	line("Simulated", "%v, in which the clocks advanced by %d days", (y.Elapsed() - r.began).Round(time.Minute),
		y.now().Sub(r.beganByClock)/harness.Day)
	for _, f := range r.faults {
		line(strings.ToUpper(f.name[:1])+f.name[1:], "%d, with a replica missing for at most %v", f.count,
			f.longest.Round(time.Second))
	}
	n := y.stock.counts
	line("Requests at LOCAL_QUORUM", "%d, of which %d had no quorum and %d no space", n.requests, n.withoutQuorum,
		n.withoutSpace)
	line("Failed despite a quorum", "%d, and succeeded when repeated, after at most %v", n.failed,
		n.longestFailure.Round(100*time.Millisecond))
	line("Other required requests", "%d, of which none failed", y.application.required.Load())
	line("Lost writes", "none; acknowledged of those sent: %s; stock %d", y.timeline, n.writes)
	line("Operator", "%d machines supplied, %d planned commands, no rescue", r.suppliedMachines, r.plannedCommands)
	line("Emptiest disk by month, %%", "%v", r.monthly(func(u yearUsage) int { return u.emptiestPercent }))
	line("Fullest disk by month, %%", "%v", r.monthly(func(u yearUsage) int { return u.fullestPercent }))
	for _, l := range yearLevels() {
		line(strings.ToUpper(l.name[:1])+l.name[1:], "%v", r.monthly(l.of))
	}
	_ = w.Flush() // a Builder does not fail
	return text.String()
}
