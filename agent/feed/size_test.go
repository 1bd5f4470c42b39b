package feed

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/coord"
	"helenus/agent/feed/sink"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

func TestBatchEndsWhenMemoryIsShort(t *testing.T) {
	node := budget.New("node", 1<<20)
	l := new(lane)
	l.memory.rows.of = node.Child("changefeeds", budget.Unlimited)
	for _, c := range []struct{ others, want int }{{0, 1 << 20 / rowCopies}, {1 << 20, batchBytesMin}} {
		node.Force(int64(c.others))
		r := &read{batch: &batch{lane: l, limited: true}}
		for !errors.Is(r.charge(1), errFull) {
		}
		if used := int(node.Used()) - c.others; r.size != c.want+1 || used != rowCopies*r.size {
			t.Errorf("beside %d bytes, a batch of %d bytes uses %d; want one of %d", c.others, r.size, used, c.want+1)
		}
		r.batch.releaseRows()
		if used := l.memory.rows.of.Used(); used != 0 {
			t.Errorf("%d bytes were not released", used)
		}
	}
}

// A page of a scan that takes too long to read would otherwise never get shorter.
func TestFailedPageHalvesBatch(t *testing.T) {
	opts := Options{Clock: clock.New(time.Now), Memory: budget.New("feeds", budget.Unlimited)}
	coordinator := coord.New(coord.Options{Clock: opts.Clock})
	defer coordinator.Close()
	opts.Coord = coordinator
	l := &lane{Feeds: New(opts), size: batchSize{100, 100}, suspects: map[helenus.HostID]time.Time{}}
	defer l.Close()
	b := l.newBatch(new(meta.State))
	r := &read{batch: b, command: row.Command{Table: &schema.Table{Keyspace: "none"}}, replicas: []*ring.Node{{}}}
	if err := b.runAlone(r); err == nil || b.pageRows() != 50 {
		t.Errorf("after the error %v, a page has %d rows, want 50", err, b.pageRows())
	}
}

// The reporter has timed out by then and sends the report again, which must not repeat it for ever.
func TestWindowKeepsIDsOfLongBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w window
		w.age(windowIDsMax)
		time.Sleep(2 * windowAgeMax)
		w.add(1, changeID{1})
		for _, want := range []bool{true, false} {
			w.age(windowIDsMax)
			if _, got := w.find(changeID{1}); got != want {
				t.Errorf("the ID is known: %t, want %t", got, want)
			}
			time.Sleep(2 * windowAgeMax)
		}
	})
}

// Only a higher limit helps if an event has nothing left to drop, as with a delete_range that has huge bounds.
func TestRemedyForOversizeEvent(t *testing.T) {
	for _, c := range []struct {
		row        *image
		onOversize string
		canShrink  bool
	}{
		{new(image), report.OversizeStop, true},
		{new(image), report.OversizeKey, false},
		{nil, report.OversizeStop, false},
	} {
		l := new(lane)
		l.def.Limits.OnOversize = c.onOversize
		text := l.errOversize(sink.Event{}, c.row, errors.New("rejected")).Error()
		if !strings.Contains(text, "--max-event-size") || strings.Contains(text, "--on-oversize") != c.canShrink {
			t.Errorf("with --on-oversize %s and the row %v: %s", c.onOversize, c.row, text)
		}
	}
}
