package backup

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func TestParseTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 3, 1, 15, 0, 0, 0, berlin)
	_, err = parseTime("2025-10-26 02:30:00", now)
	if want := "2025-10-26T02:30:00+02:00 or 2025-10-26T02:30:00+01:00"; err == nil ||
		!strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error that offers %s", err, want)
	}
	for text, want := range map[string]string{
		"latest": "1970-01-01T00:00:00Z", "2026-03-01T13:30:00Z": "2026-03-01T13:30:00Z",
		"2026-03-01 14:30:00": "2026-03-01T13:30:00Z", "1h30m ago": "2026-03-01T12:30:00Z",
		"2d": "2026-02-27T14:00:00Z", "": "", "yesterday": "", "-5m": "", "1969-01-01T00:00:00Z": "",
		"2026-03-01 08:03:00.123000+0000": "2026-03-01T08:03:00Z", "2026-03-01 08:03:00-0500": "2026-03-01T13:03:00Z",
		"2025-10-26T02:30:00+02:00": "2025-10-26T00:30:00Z", "2025-10-26 03:00:00": "2025-10-26T02:00:00Z",
		"2025-10-26 01:59:59": "2025-10-25T23:59:59Z", "2025-03-30 02:30:00": "", "1969-01-01 00:00:00": "",
	} {
		second, err := parseTime(text, now)
		if got := formatTime(new(time.Unix(second, 0))); (err != nil) != (want == "") || (err == nil && got != want) {
			t.Errorf("%q is %s, %v; want %q", text, got, err, want)
		}
	}
}

// restoreNode is a node whose restore goes through the given states, one for each request of its status.
type restoreNode struct {
	states []report.Restore
	asked  []string
}

func (n *restoreNode) Do(_ context.Context, s *operation.Spec, _ any) (any, error) {
	n.asked = append(n.asked, s.Name)
	if s.Name == operation.Identity.Spec.Name {
		return report.Identity{}, nil
	}
	if s.Name == operation.RestorePlan.Spec.Name {
		return report.RestorePlan{Tables: []report.RestoreTable{{From: "ks.t", To: "ks.t", Replaces: true}}}, nil
	}
	next := n.states[0]
	n.states = n.states[min(1, len(n.states)-1):]
	return next, nil
}

func TestRestoreCommand(t *testing.T) {
	running := report.Restore{ID: "1", State: report.Running, Target: "ks.t", Phase: report.RestoreRepair, Step: 3,
		Steps: 5, Percent: 40, Waiting: []string{"node x is down"}, Latest: true}
	toOtherTime := running
	toOtherTime.Latest = false
	done := report.Restore{ID: "1", State: report.Done, Ended: new(time.Time)}
	failed := report.Restore{ID: "1", State: report.Failed, Ended: new(time.Time), Error: "an object is corrupt"}
	for _, c := range []struct {
		flags, input    string
		states          []report.Restore
		starts, succeed bool
		want            string
	}{
		{"--dry-run", "y\n", []report.Restore{{}}, false, true, "replaces the live one"},
		{"", "", []report.Restore{{}}, false, false, "use --yes"},
		{"-o json", "y\n", []report.Restore{{}}, false, false, "needs --yes"},
		{"", "y\n", []report.Restore{{}, running, done}, true, true,
			"40%, step 3 of 5 (repair); waiting: node x is down"},
		{"--yes", "", []report.Restore{{}, running, failed}, true, false, "no live table was changed: an object is"},
		{"--yes -o json", "", []report.Restore{{}, running, done}, true, true, `"state": "done"`},
		{"--yes", "", []report.Restore{running, running, done}, false, true, "already running"},
		{"--yes", "", []report.Restore{toOtherTime, done}, true, true, "done"},
		{"--yes --as other", "", []report.Restore{running, done}, true, true, "done"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &restoreNode{states: c.states}
			var out bytes.Buffer
			code := cli.Run(t.Context(), cli.Env{Args: strings.Fields("restore ks.t --to latest " + c.flags),
				In: strings.NewReader(c.input), Out: &out, Err: &out, Dial: func(string) operation.Node { return n }},
				Module())
			if (code == 0) != c.succeed || slices.Contains(n.asked, operation.Restore.Spec.Name) != c.starts ||
				!strings.Contains(out.String(), c.want) {
				t.Errorf("%q with input %q: code %d after %v, want %q in\n%s", c.flags, c.input, code, n.asked, c.want,
					&out)
			}
		})
	}
}

// A restore that never started must not be mistaken for the one before it.
func TestWatchReportsNoEarlierRestore(t *testing.T) {
	running := report.Restore{ID: "1", State: report.Running}
	done := report.Restore{ID: "1", State: report.Done, Ended: new(time.Time)}
	for _, c := range []struct {
		id      string
		states  []report.Restore
		succeed bool
	}{
		{"", []report.Restore{running, done}, true},
		{"1", []report.Restore{done}, true},
		{"", []report.Restore{done}, false},
		{"", []report.Restore{{}}, false},
		{"2", []report.Restore{done}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &restoreNode{states: c.states}
			var out bytes.Buffer
			code := cli.Run(t.Context(), cli.Env{Args: strings.Fields("restore watch " + c.id), Out: &out, Err: &out,
				Dial: func(string) operation.Node { return n }}, Module())
			if (code == 0) != c.succeed {
				t.Errorf("watch %q with the states %v: code %d\n%s", c.id, c.states, code, &out)
			}
		})
	}
}

func TestProgressStateIgnoresChangingFigures(t *testing.T) {
	waiting := func(why string) string { return progressState(report.Restore{Waiting: []string{why}}) }

	if waiting("681 MiB are free") != waiting("680.25 MiB are free") {
		t.Error("each change of the free space would print a line")
	}
	if waiting("681 MiB are free") == waiting("compactions are freeing disk space") {
		t.Error("another reason would print no line")
	}
}
