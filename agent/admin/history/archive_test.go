package history

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// archived is a room that has started at some step, with its files in the root of a disk.
type archived struct {
	*room
	archive *Archive
	events  *Events
	log     fmt.Stringer
}

func startAt(disk vfs.FS, step int) *archived {
	a := &archived{room: newRoom()}
	a.now = func() time.Time { return epoch.Add(time.Duration(step) * shortStep) }
	log, text := testlog.New()
	a.events, a.log = NewEvents(a.now), text
	_ = disk.MkdirAll("/data") // OpenArchive reports a disk that does not work
	a.archive = OpenArchive(disk, "/data", a.Recorder, a.events, log)
	return a
}

// stoppedNode returns the disk of a node that ran from step 0 to step 2.
func stoppedNode() vfs.FS {
	disk := vfstest.NewMem()
	a := startAt(disk, 0)
	a.work(0, 2)
	a.events.Record(report.Event{Kind: report.CloudEvent, ID: "i-1", Text: "a notice", User: "alice"})
	a.archive.SaveAll()
	return disk
}

func TestRestart(t *testing.T) {
	for _, tt := range []struct {
		name        string
		step        int
		node, table []float32
	}{
		{"soon", 4, []float32{1, 1, -1, -1, 1}, []float32{1, 1, -1, -1, 0}},
		{"a day later", 17280, []float32{1}, []float32{0}},
		{"with the clock set back", 1, []float32{1, 1}, []float32{1, 0}},
		{"with the clock far back", -9000, []float32{1}, []float32{0}},
	} {
		a := startAt(stoppedNode(), tt.step)
		a.unused = true
		if h := a.ask(t, report.HistoryRequest{}); !h.End().Equal(a.now()) {
			t.Errorf("%s: old values look current, because the history ends at %s", tt.name, h.End())
		}
		a.work(tt.step, tt.step+1)
		node := a.ask(t, report.HistoryRequest{}).Series.Reads
		table := a.ask(t, report.HistoryRequest{Table: "ks.t"}).Series.Writes
		if !slices.Equal(node, tt.node) || !slices.Equal(table, tt.table) {
			t.Errorf("%s: node %v, table %v; want %v, %v", tt.name, node, table, tt.node, tt.table)
		}
		a.events.Record(report.Event{Kind: report.CloudEvent, ID: "i-1", Text: "the same notice"})
		if e := a.events.list(0); len(e) != 1 || e[0].Text != "a notice" || !e[0].Time.Equal(epoch) {
			t.Errorf("%s: events %v", tt.name, e)
		}
	}
}

// After a crash, the steps since a table was last saved are unknown.
func TestCrash(t *testing.T) {
	disk := vfstest.NewMem()
	a := startAt(disk, 0)
	a.work(0, 1)
	a.archive.Save()
	a.work(2, 2)
	a.archive.Save()
	a = startAt(disk, 2)
	got := fmt.Sprint(a.ask(t, report.HistoryRequest{}).Series.Reads,
		a.ask(t, report.HistoryRequest{Table: "ks.t"}).Series.Writes)
	if want := "[1 1] [1 -1]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCrashBeforeFirstSave(t *testing.T) {
	disk := vfstest.NewMem()
	startAt(disk, 0).work(0, 3)

	got := startAt(disk, 3).ask(t, report.HistoryRequest{}).Series.Reads
	if want := []float32{unknown, unknown, unknown}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A corrupt file costs only its own contents, and the node's past is then unknown rather than absent.
func TestCorruptFile(t *testing.T) {
	for _, name := range []string{nodeFile, tablesFile, eventsFile} {
		disk := stoppedNode()
		if err := vfs.WriteFile(disk, "/data/"+name, []byte("helenus series 1\tgarbage")); err != nil {
			t.Fatal(err)
		}
		a := startAt(disk, 2)
		h := a.ask(t, report.HistoryRequest{})
		lost := map[string]bool{
			nodeFile:   len(h.Series.Reads) == shortCount && slices.Max(h.Series.Reads) == unknown,
			tablesFile: len(h.Tables) == 0,
			eventsFile: len(a.events.list(0)) == 0,
		}
		for file, got := range lost {
			if got != (file == name) {
				t.Errorf("%s is corrupt; %s lost: %t", name, file, got)
			}
		}
		if !strings.Contains(a.log.String(), name) {
			t.Errorf("the log does not name %s: %s", name, a.log)
		}
		a.archive.SaveAll()
		if log := startAt(disk, 2).log.String(); log != "" {
			t.Errorf("%s was not replaced: %s", name, log)
		}
	}
}

// A full disk keeps the old files, is logged once per file, and delays nothing beyond the next save.
func TestFullDisk(t *testing.T) {
	disk, full := stoppedNode(), true
	a := startAt(vfstest.NewFaulty(disk, func(op vfstest.Op) (f vfstest.Fault) {
		if full && op.Kind == vfstest.OpWrite {
			f.Err = syscall.ENOSPC
		}
		return f
	}), 2)
	a.work(2, 3)
	a.events.Record(report.Event{Kind: report.NodeEvent, Text: "later"})
	for _, want := range []string{"[1 1 -1] 1", "[1 1 1] 2"} {
		a.archive.Save()
		a.archive.Save()
		next := startAt(disk, 3)
		if got := fmt.Sprint(next.ask(t, report.HistoryRequest{}).Series.Reads, len(next.events.list(0))); got != want {
			t.Errorf("full: %t; got %s, want %s", full, got, want)
		}
		full = false
	}
	if n := strings.Count(a.log.String(), "cannot save"); n != 2 {
		t.Errorf("%d warnings: %s", n, a.log)
	}
}

// The trend keeps 90 days, and survives a crash.
func TestTrend(t *testing.T) {
	const perStep = int(trendStep / shortStep)
	disk := vfstest.NewMem()
	a := startAt(disk, 0)
	for i := range trendCount + 10 {
		a.machine.DiskUsed = float64(i)
		a.record(epoch.Add(time.Duration(i) * trendStep))
		if i != 1 {
			continue
		}
		a.archive.Save()
		file, err := vfs.ReadFile(disk, "/data/"+trendFile, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		checkGolden(t, "testdata/trend1.txt", fmt.Sprintf("%q\n", file))
	}
	a.archive.Save()
	h := startAt(disk, (trendCount+10)*perStep).ask(t, report.HistoryRequest{Trend: true})
	used := h.Series.DiskUsed
	if int64(len(used))*h.StepSeconds != 90*86400 || used[0] != 11 ||
		!slices.Equal(newest(used, 2), []float32{trendCount + 9, unknown}) {
		t.Errorf("steps of %d s: %v", h.StepSeconds, used)
	}
}

func TestFormat(t *testing.T) {
	disk, got := stoppedNode(), ""
	for _, name := range []string{nodeFile, tablesFile, eventsFile} {
		file, err := vfs.ReadFile(disk, "/data/"+name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		got += fmt.Sprintf("%s %q\n", name, file)
	}
	checkGolden(t, "testdata/v1-elastic.txt", got)
}

// TestFewerColumns reads a file that lacks the last columns, as it does after an upgrade that adds some.
func TestFewerColumns(t *testing.T) {
	text, err := os.ReadFile("testdata/v1.txt")
	var name, file string
	if err == nil {
		_, err = fmt.Sscanf(string(text), "%s %q", &name, &file)
	}
	disk := stoppedNode()
	if err == nil {
		err = vfs.WriteFile(disk, "/data/"+name, []byte(file))
	}
	if err != nil {
		t.Fatal(err)
	}
	got := startAt(disk, 2).ask(t, report.HistoryRequest{}).Series
	want := startAt(stoppedNode(), 2).ask(t, report.HistoryRequest{}).Series
	if len(got.Reads) == 0 || !slices.Equal(got.Reads, want.Reads) || slices.Max(got.LongReadCPU) != unknown {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func checkGolden(t *testing.T, golden, got string) {
	t.Helper()
	if testenv.Rewrite() {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(golden); err != nil || got != string(want) {
		t.Errorf("the format has changed (%v):\n%s", err, got)
	}
}

// Whatever a file holds, the node goes on recording and can report its history.
func FuzzRestore(f *testing.F) {
	seed := startAt(stoppedNode(), 2)
	f.Add(seed.encode(false))
	f.Add(seed.encode(true))
	f.Add([]byte(`{"events":[{"kind":"node"}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		a := startAt(vfstest.NewMem(), 2)
		_ = a.restore(body)
		_ = a.restoreTrend(body)
		_ = a.events.restore(body)
		a.work(2, 3)
		h := a.ask(t, report.HistoryRequest{})
		if _, err := json.Marshal(h); err != nil || len(h.Series.Reads) > shortCount {
			t.Errorf("%d steps: %v", len(h.Series.Reads), err)
		}
	})
}
