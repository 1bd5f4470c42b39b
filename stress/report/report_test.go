package report

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"helenus/stress"
)

// TestLine checks that headings and rows are aligned as in cassandra-stress 5.0.
func TestLine(t *testing.T) {
	const heading = "type                                               total ops,    op/s,    pk/s,   row/s,    " +
		"mean,     med,     .95,     .99,    .999,     max,   time,   stderr, errors,  gc: #,  max ms,  sum ms,  " +
		"sdv ms,      mb"
	if Heading() != heading {
		t.Errorf("Heading = %q, want %q", Heading(), heading)
	}
	var h stress.Histogram
	for range 102 {
		h.Record(int64(2 * time.Millisecond))
	}
	tally := stress.Tally{Operations: 102, Partitions: 103, Rows: 206, Errors: 1}
	tally.Response.Add(&h)
	line := (&Line{Kind: "total", Tally: &tally, Total: 1611, Span: time.Second, Elapsed: 18 * time.Second,
		Error: 1.02315, GC: Collections{Known: true}}).String()
	if want := "total,                                                  1611,     103,     103,     206,     2.0,    " +
		" 2.0,     2.0,     2.0,     2.0,     2.0,   18.0,  1.02315,      1,      0,       0,       0,     " +
		"  0,       0"; line != want {
		t.Errorf("got\n%s\nwant\n%s", line, want)
	}
	if !strings.HasSuffix((&Line{Tally: &tally, Span: time.Second}).String(), "     NaN,     NaN") {
		t.Error("collections that nobody knows are shown as a number")
	}
}

func TestGrouped(t *testing.T) {
	for want, v := range map[string]float64{"0": 0, "999": 999, "1,000": 1000, "1,234,568": 1234567.8,
		"-12,345": -12345} {
		if got := Grouped(v, 0); got != want {
			t.Errorf("%v: %s", v, got)
		}
	}
}

// TestPageEscapesData checks that a command line cannot terminate the page's data early.
func TestPageEscapesData(t *testing.T) {
	s := NewSeries("user profile=</script><b>x.yaml")
	for i := range pointsMax + 10 {
		s.Add(stress.Interval{Elapsed: time.Duration(i+1) * time.Second, Span: time.Second,
			All: stress.Tally{Operations: 5}, Kinds: []stress.Tally{{Kind: "a", Operations: 5}}})
	}
	var page bytes.Buffer
	if err := HTML(&page, []*Series{s}); err != nil {
		t.Fatal(err)
	}
	runs, err := Runs(page.Bytes())
	if err != nil || len(runs) != 1 || runs[0].Command != s.Command || len(runs[0].Points) > pointsMax ||
		runs[0].Points[0].All.Rate != 5 {
		t.Errorf("%v, %d runs", err, len(runs))
	}
	if (strings.Contains(page.String(), "http://") && !strings.Contains(page.String(), "http://www.w3.org/2000/svg")) ||
		strings.Contains(page.String(), "https://") {
		t.Error("the page asks the network")
	}
	if _, err := Runs([]byte("my notes")); err == nil {
		t.Error("notes are taken for a page")
	}
}

// TestBar checks that output appears above the bar, and that the bar shows the remaining time.
func TestBar(t *testing.T) {
	var out, errs bytes.Buffer
	b := NewBar(&out)
	fmt.Fprintln(b, "first")
	i := stress.Interval{Rate: 12345, Latency: stress.Latency{P99: 2100}}
	b.Show(ByTime(15*time.Second, time.Minute).Text(i))
	fmt.Fprintln(b, "second")
	fmt.Fprintln(b.Beside(&errs), "third")
	i.Errors = 3
	b.Show(ByCount(900, 1000, 90*time.Second).Text(i))
	b.Show("")
	b.Show("")
	(*Bar)(nil).Show("nobody looks")
	const quarter, most = "[######------------------]  25%, 45s left, 12,345 op/s, p99 2.1 ms", "[#####################---]  90%, 10s left, 12,345 op/s, p99 2.1 ms, 3 errors"
	if want := "first\n" + clear + quarter + clear + "second\n" + quarter + clear + quarter + clear + most +
		clear; out.String() != want || errs.String() != "third\n" {
		t.Errorf("got %q\nand %q\nwant %q", out.String(), errs.String(), want)
	}
	if text := (Progress{math.NaN(), -1}).Text(i); !strings.HasPrefix(text, "[------------------------], 12,345 op/s") {
		t.Errorf("text for unknown progress = %q, want an empty bar followed directly by the rate", text)
	}
}
