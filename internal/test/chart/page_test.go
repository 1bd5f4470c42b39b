package chart

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

const docs = "../../../docs/"

// figure is a chart in docs/benchmarks.txt, which describes its own format.
type figure struct {
	name, title string
	series      []string
	groups      []Group
	sources     string // a Markdown list
}

// TestBenchmarksPage checks that the charts of docs/benchmarks.md, and the commands below them, agree with
// docs/benchmarks.txt. With -rewrite, as in make charts, it updates them.
func TestBenchmarksPage(t *testing.T) {
	page := read(t, "benchmarks.md")
	for _, f := range parseFigures(t, read(t, "benchmarks.txt")) {
		image := "images/bench-" + f.name + ".svg"
		compare(t, image, Bars(f.title, f.series, f.groups))
		const format = "<!-- chart %s -->%s<!-- end -->"
		block := regexp.MustCompile(fmt.Sprintf(format, regexp.QuoteMeta(f.name), "(?s:.*?)"))
		if !block.MatchString(page) {
			t.Errorf("docs/benchmarks.md has no place for a chart; add "+format, f.name, "")
		}
		page = block.ReplaceAllLiteralString(page,
			fmt.Sprintf(format, f.name, fmt.Sprintf("\n![%s](%s)\n\n%s", f.title, image, f.sources)))
	}
	compare(t, "benchmarks.md", page)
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

func parseFigures(t *testing.T, text string) (all []*figure) {
	f := new(figure)
	for n, line := range strings.Split(text, "\n") {
		cells := regexp.MustCompile(`\s*\|\s*`).Split(strings.TrimSpace(line), -1)
		switch {
		case cells[0] == "" || cells[0][0] == '#':
		case cells[0] == "chart" && len(cells) > 3:
			f = &figure{name: cells[1], title: cells[2], series: cells[3:]}
			all = append(all, f)
		case cells[0] == "from" && len(cells) == 4 && f.name != "":
			f.sources += fmt.Sprintf("- %s, at commit %s: `%s`\n", cells[1], cells[2], cells[3])
		case f.sources != "" && len(cells) == 1+len(f.series):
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
			t.Fatalf("docs/benchmarks.txt:%d: want a chart line, then a from line, then rows with a value per series",
				n+1)
		}
	}
	return all
}

func parseBar(cell string) (Bar, error) {
	if cell == "-" {
		return Bar{}, nil
	}
	from, to, isRange := strings.Cut(strings.ReplaceAll(cell, ",", ""), " to ")
	if !isRange {
		to = from
	}
	low, err1 := strconv.ParseFloat(from, 64)
	high, err2 := strconv.ParseFloat(to, 64)
	if err1 != nil || err2 != nil || low <= 0 || high < low {
		return Bar{}, fmt.Errorf("%q is not a positive number, a range such as 2 to 3, or -", cell)
	}
	return Bar{Low: low, High: high, Text: cell}, nil
}
