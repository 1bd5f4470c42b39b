//go:build linux

package e2e

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var figuresFlag = flag.String("figures", "",
	"directory for the figures of each chart, in the format of docs/benchmarks.txt")

// figure collects the values of one chart in docs/benchmarks.md.
type figure struct {
	rows, series []string
	values       map[[2]string][]float64 // by row and series
}

// newFigure returns a figure that is logged when the test ends, and saved under -figures if the test has passed.
func newFigure(t *testing.T, name, title string) *figure {
	f := &figure{values: map[[2]string][]float64{}}
	t.Cleanup(func() {
		if len(f.rows) == 0 {
			return
		}
		text := fmt.Sprintf("\nchart | %s | %s | %s", name, title, f)
		t.Log(text)
		if *figuresFlag != "" && !t.Failed() {
			if err := os.WriteFile(*figuresFlag+"/"+name+".txt", []byte(text), 0o644); err != nil {
				t.Error(err)
			}
		}
	})
	return f
}

// add records a value. Several values in one place, such as those of the rounds, are shown as their median and range.
func (f *figure) add(row, series string, value float64) {
	if !slices.Contains(f.rows, row) {
		f.rows = append(f.rows, row)
	}
	if !slices.Contains(f.series, series) {
		f.series = append(f.series, series)
	}
	f.values[[2]string{row, series}] = append(f.values[[2]string{row, series}], value)
}

func (f *figure) String() string {
	var w strings.Builder
	w.WriteString(strings.Join(f.series, " | ") + "\n")
	for _, row := range f.rows {
		fmt.Fprintf(&w, "%-50s", row)
		for _, series := range f.series {
			w.WriteString(" | " + summarize(f.values[[2]string{row, series}]))
		}
		w.WriteByte('\n')
	}
	return w.String()
}

// summarize formats values as "median (lowest to highest)".
func summarize(values []float64) string {
	if len(values) == 0 {
		return "-"
	}
	sorted := slices.Sorted(slices.Values(values))
	last := len(sorted) - 1
	median := rounded((sorted[last/2] + sorted[(last+1)/2]) / 2)
	low, high := rounded(sorted[0]), rounded(sorted[last])
	if low == high {
		return median
	}
	return fmt.Sprintf("%s (%s to %s)", median, low, high)
}

func TestSummarize(t *testing.T) {
	for want, values := range map[string][]float64{"-": nil, "1200": {1234, 1180}, "2 (1 to 9)": {9, 1, 2},
		"2.5 (1 to 9)": {9, 1, 2, 3}} {
		if got := summarize(values); got != want {
			t.Errorf("summarize(%v) = %q, want %q", values, got, want)
		}
	}
}

// rounded formats a value with two significant digits, which is all that a repeated run confirms.
func rounded(v float64) string {
	return strconv.FormatFloat(must(strconv.ParseFloat(fmt.Sprintf("%.2g", v), 64)), 'f', -1, 64)
}

// figures records the charts of TestBenchPeer.
func (b *bench) figures() {
	name, title := "one-node", "One node"
	if b.nodes > 1 {
		name, title = "three-nodes", "Three nodes"
	}
	if *tlsFlag && *passwordsFlag {
		name, title = name+"-secure", title+" with TLS and passwords"
	}
	ratios := newFigure(b.t, name, title+": operations per CPU-second ("+rival()+" = 1)")
	rates := newFigure(b.t, name+"-rates", "operations per second ("+rival()+" = 1)")
	costs := newFigure(b.t, name+"-costs", "µs of CPU per operation")
	for _, l := range b.loads {
		for _, sh := range l.shapes {
			row := fmt.Sprintf("%s, %d x %d", l.name, sh.connections, sh.depth)
			if slices.Contains(b.unsteady, l.name) {
				row += " *"
			}
			for _, p := range b.pairs {
				ours, theirs := b.find(l.name, sh, 0, p.ours), b.find(l.name, sh, 0, p.theirs)
				if ours == nil || theirs == nil {
					continue
				}
				// The machine's speed drifts, so each ratio is that of two neighboring measurements.
				for i := range ours.rounds {
					ratios.add(row, p.name, perCPU(&ours.rounds[i])/perCPU(&theirs.rounds[i]))
					rates.add(row, p.name, ours.rounds[i].result.Rate/theirs.rounds[i].result.Rate)
				}
			}
			for _, s := range b.serversOf(l) {
				if c := b.find(l.name, sh, 0, s.name); c != nil {
					costs.add(row, s.name, 1e6/perCPU(c))
				}
			}
		}
	}
}
