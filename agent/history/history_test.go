package history

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/metrics"
	"helenus/internal/report"
)

// room is a node with one table, on the test's virtual clock.
type room struct {
	*Recorder
	reads, tableWrites metrics.Histogram
	gone               bool // the table
}

func newRoom() *room {
	r := &room{}
	none := []*metrics.Histogram{}
	r.Recorder = New(time.Now, Subject{Reads: []*metrics.Histogram{&r.reads}, Writes: none}, func(visit func(Subject)) {
		if !r.gone {
			visit(Subject{Keyspace: "ks", Table: "t", Reads: none, Writes: []*metrics.Histogram{&r.tableWrites}})
		}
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
