package history

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// room is a node with one table, on the test's virtual clock.
type room struct {
	*Recorder
	reads, tableWrites metrics.Histogram
	gone, unused       bool // the table
	machine            Host
	now                func() time.Time
}

func newRoom() *room {
	r := &room{machine: UnknownHost(), now: time.Now}
	none := []*metrics.Histogram{}
	r.Recorder = New(Options{
		Now:  func() time.Time { return r.now() },
		Node: Subject{Reads: []*metrics.Histogram{&r.reads}, Writes: none},
		Tables: func(visit func(Subject)) {
			if !r.gone && !r.unused {
				visit(Subject{Keyspace: "ks", Table: "t", Reads: none, Writes: []*metrics.Histogram{&r.tableWrites}})
			}
		},
		Exists: func(string, string) bool { return !r.gone },
		Host:   func() Host { return r.machine },
	})
	return r
}

func (r *room) ask(t *testing.T, q report.HistoryRequest) report.History {
	t.Helper()
	h, err := r.history(q)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestRecorder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRoom()
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- r.Run(ctx) }()
		if h := r.ask(t, report.HistoryRequest{}); len(h.Series.Reads) != 0 {
			t.Errorf("something before the first step: %v", h)
		}
		time.Sleep(shortStep + time.Second)
		for range 50 {
			r.reads.Record(int64(2 * time.Millisecond))
			r.tableWrites.Record(int64(time.Millisecond))
		}
		time.Sleep(shortStep)
		h := r.ask(t, report.HistoryRequest{})
		if len(h.Series.Reads) != 1 || h.Series.Reads[0] != 10 || h.Series.ReadP99[0] < 2000 ||
			h.Series.ReadP99[0] > 2500 || h.Series.Writes[0] != 0 {
			t.Errorf("a step of 50 reads of 2 ms: %+v", h.Series)
		}
		if age := time.Since(h.End()); age < 0 || age > shortStep+sampleOffset {
			t.Errorf("the last step ended %s ago", age)
		}
		if len(h.Tables) != 1 || h.Tables[0].Writes != 10 || h.Tables[0].Keyspace != "ks" {
			t.Errorf("tables: %+v", h.Tables)
		}
		if h := r.ask(t, report.HistoryRequest{Table: "ks.t"}); len(h.Series.Writes) != 1 || h.Series.Writes[0] != 10 {
			t.Errorf("of the table: %+v", h.Series)
		}
		// A day later nothing has grown beyond its bounds, and a dropped table is forgotten.
		r.mu.Lock() // tables are visited under it
		r.gone = true
		r.mu.Unlock()
		time.Sleep(24 * time.Hour)
		short, long := r.ask(t, report.HistoryRequest{}), r.ask(t, report.HistoryRequest{Long: true})
		if len(short.Series.Reads) != shortCount || len(long.Series.Reads) != longCount || len(short.Tables) != 0 {
			t.Errorf("%d and %d steps, %d tables", len(short.Series.Reads), len(long.Series.Reads), len(short.Tables))
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// Steps missed while the machine was suspended are unknown, not zero.
func TestMissedSteps(t *testing.T) {
	r := newRoom()
	at := time.Unix(1_000_000, 0)
	for _, step := range []int{0, 1, 4, 3, 5} { // the clock went back once
		r.reads.Record(1)
		r.record(at.Add(time.Duration(step) * shortStep))
	}
	got := r.ask(t, report.HistoryRequest{}).Series.Reads
	want := []float32{0.2, -1, -1, -1, 0.4}
	if len(got) != len(want) {
		t.Fatalf("got %v", got)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("got %v, want %v", got, want)
			break
		}
	}
}

// epoch is the start of a long step.
var epoch = time.Unix(1_200_000, 0)

// work records the short steps from first to last, with five reads and five writes of the table in each.
func (r *room) work(first, last int) {
	for step := first; step <= last; step++ {
		for range 5 {
			r.reads.Record(int64(time.Millisecond))
			r.tableWrites.Record(int64(time.Millisecond))
		}
		r.record(epoch.Add(time.Duration(step) * shortStep))
	}
}

// A node that starts in the middle of a long step reports its true rate for that step.
func TestFirstLongStep(t *testing.T) {
	r := newRoom()
	r.work(18, 48)
	if got := r.ask(t, report.HistoryRequest{Long: true}).Series.Reads; !slices.Equal(got, []float32{1, 1}) {
		t.Errorf("got %v", got)
	}
}

func TestReplicaTraffic(t *testing.T) {
	r := newRoom()
	r.work(0, 2)
	r.gone = true
	r.work(3, 3)
	if got := r.ask(t, report.HistoryRequest{}).Series.ReplicaWrites; !slices.Equal(got, []float32{1, 1, 0}) {
		t.Errorf("got %v", got)
	}
}

func TestResources(t *testing.T) {
	r := newRoom()
	for step, h := range []Host{
		UnknownHost(),
		{CPUSeconds: 100, BusySeconds: 10, ProcessSeconds: 1, ReceivedBytes: 1000, SentBytes: 9000, ResidentBytes: 7,
			DiskUsed: 0.5, DiskBusySeconds: map[string]float64{"a": 1, "b": 1}},
		{CPUSeconds: 120, BusySeconds: 20, ProcessSeconds: 6, ReceivedBytes: 1500, SentBytes: 10, ResidentBytes: 8,
			DiskUsed: 0.75, DiskBusySeconds: map[string]float64{"a": 2, "b": 3.5},
			LongReadSeconds: 2, MaintenanceSeconds: 1},
		UnknownHost(),
	} {
		r.machine = h
		r.work(step, step)
	}
	s := r.ask(t, report.HistoryRequest{}).Series
	if got := fmt.Sprint(s.LongReadCPU, s.MaintenanceCPU); got != "[-1 0.1 -1] [-1 0.05 -1]" {
		t.Errorf("elastic work: %s", got)
	}
	got := fmt.Sprint(s.CPU, s.ProcessCPU, s.Memory, s.DiskUsed, s.DiskBusy, s.Received, s.Sent)
	// The counter of sent bytes was reset.
	if want := "[-1 0.5 -1] [-1 0.25 -1] [7 8 -1] [0.5 0.75 -1] [-1 0.5 -1] [-1 100 -1] [-1 -1 -1]"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
