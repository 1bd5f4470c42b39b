package chart

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

const docs = "../../../docs/"

// figure is a set of measurements in docs/benchmarks.txt, which describes its own format.
type figure struct {
	title  string
	series []string
	groups []Group
}

var placeholder = regexp.MustCompile(`(?s)(<!-- (run|chart|table|value) ?(\S*)(?:: (.*?); (.*?))? -->).*?<!-- end -->`)

// TestBenchmarksPage checks that the charts and tables of docs/benchmarks.md agree with docs/benchmarks.txt, and that
// none is left out. With -rewrite, as in make charts, it updates them.
func TestBenchmarksPage(t *testing.T) {
	run, figures := parseFigures(t, read(t, "benchmarks.txt"))
	unused := maps.Clone(figures)
	page := placeholder.ReplaceAllStringFunc(read(t, "benchmarks.md"), func(block string) string {
		m := placeholder.FindStringSubmatch(block)
		start := m[1]
		kind := m[2]
		name := m[3]
		delete(unused, name)
		var text string
		switch f := figures[name]; {
		case kind == "run":
			text = run
		case f == nil:
			t.Fatalf("docs/benchmarks.txt has no figures for %s", start)
		case kind == "value":
			return start + f.value(t, m[4], m[5]) + "<!-- end -->"
		case kind == "table":
			text = f.table()
		default:
			image := "images/bench-" + name + ".svg"
			compare(t, image, Bars(f.title, f.series, f.groups))
			text = fmt.Sprintf("![%s](%s)", f.title, image)
		}
		return start + "\n" + text + "\n<!-- end -->"
	})
	for name := range unused {
		t.Errorf("docs/benchmarks.md has no place for some figures; add <!-- chart %s --><!-- end -->", name)
	}
	compare(t, "benchmarks.md", page)
}

// value returns the text of one cell. A row's label may end with the mark of a footnote.
func (f *figure) value(t *testing.T, label, series string) string {
	row := slices.IndexFunc(f.groups, func(g Group) bool { return strings.TrimSuffix(g.Label, " *") == label })
	column := slices.Index(f.series, series)
	if row < 0 || column < 0 {
		t.Fatalf("%q has no row %q with a series %q", f.title, label, series)
	}
	return f.groups[row].Bars[column].Text
}

// table formats the figure in Markdown.
func (f *figure) table() string {
	var w strings.Builder
	fmt.Fprintf(&w, "| %s | %s |\n|%s", f.title, strings.Join(f.series, " | "), strings.Repeat("---|", 1+len(f.series)))
	for _, g := range f.groups {
		w.WriteString("\n| " + g.Label + " |")
		for _, b := range g.Bars {
			w.WriteString(" " + b.Text + " |")
		}
	}
	return w.String()
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(docs + file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func compare(t *testing.T, file, want string) {
	t.Helper()
	if testenv.Rewrite() {
		if err := os.WriteFile(docs+file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if read(t, file) != want {
		t.Errorf("docs/%s does not agree with docs/benchmarks.txt; run make charts", file)
	}
}

// parseFigures returns a sentence about the run, and its figures by name.
func parseFigures(t *testing.T, text string) (run string, all map[string]*figure) {
	var f *figure
	all = map[string]*figure{}
	for n, line := range strings.Split(text, "\n") {
		cells := regexp.MustCompile(`\s*\|\s*`).Split(strings.TrimSpace(line), -1)
		switch {
		case cells[0] == "" || cells[0][0] == '#':
		case cells[0] == "chart" && len(cells) > 3:
			f = &figure{title: cells[2], series: cells[3:]}
			all[cells[1]] = f
		case cells[0] == "run" && len(cells) == 4:
			run = fmt.Sprintf("The figures were measured on %s, with %s CPUs; `docs/benchmarks.txt` names the build.",
				cells[2], cells[3])
		case f != nil && len(cells) == 1+len(f.series):
			g := Group{Label: cells[0]}
			for _, cell := range cells[1:] {
				b, err := parseBar(cell)
				if err != nil {
					t.Fatalf("docs/benchmarks.txt:%d: %v", n+1, err)
				}
				g.Bars = append(g.Bars, b)
			}
			f.groups = append(f.groups, g)
		default:
			t.Fatalf("docs/benchmarks.txt:%d: want a chart line, then rows with a value per series", n+1)
		}
	}
	return run, all
}

func parseBar(cell string) (Bar, error) {
	if cell == "-" {
		return Bar{}, nil
	}
	b := Bar{Text: cell}
	switch n, _ := fmt.Sscanf(cell, "%g (%g to %g)", &b.Median, &b.Low, &b.High); {
	case n == 1:
		b.Low, b.High = b.Median, b.Median
	case n != 3 || b.Median < b.Low || b.High < b.Median:
		return Bar{}, fmt.Errorf("%q is not a number, a median with its range such as 2.5 (2 to 3), or -", cell)
	}
	return b, nil
}
