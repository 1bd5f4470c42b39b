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

// add records a value. Several values in one place become a range.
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
			ends := []string{"-"}
			if v := f.values[[2]string{row, series}]; len(v) > 0 {
				ends = slices.Compact([]string{rounded(slices.Min(v)), rounded(slices.Max(v))})
			}
			w.WriteString(" | " + strings.Join(ends, " to "))
		}
		w.WriteByte('\n')
	}
	return w.String()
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
	ratios := newFigure(b.t, name, title+": operations per CPU-second (Cassandra = 1)")
	rates := newFigure(b.t, name+"-rates", "operations per second with the defaults (Cassandra = 1)")
	costs := newFigure(b.t, "synced", "Writes: µs of CPU each (lower is better)")
	for _, l := range b.loads {
		if slices.Contains(b.unsteady, l.name) {
			l.title += " *"
		}
		for _, sh := range l.shapes {
			for _, p := range b.pairs {
				ours, theirs := b.find(l.name, sh, 0, p.ours), b.find(l.name, sh, 0, p.theirs)
				if ours != nil && theirs != nil {
					ratios.add(l.title, p.name, perCPU(ours)/perCPU(theirs))
				}
				if ours != nil && theirs != nil && (l.readOnly || p.name == "defaults") {
					rates.add(l.title, fmt.Sprintf("%d x %d", sh.connections, sh.depth),
						ours.result.Rate/theirs.result.Rate)
				}
			}
			if b.find(l.name, sh, 0, floorName) == nil {
				continue
			}
			for _, name := range []string{"Helenus group", "Cassandra periodic", floorName} {
				row := fmt.Sprintf("%s, %d x %d", l.name, sh.connections, sh.depth)
				costs.add(row, name, 1e6/perCPU(b.find(l.name, sh, 0, name)))
			}
		}
	}
}
