package store

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

func TestNoteScan(t *testing.T) {
	now, logged := time.Unix(1000, 0), ""
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.Now, o.TombstonesWarn = func() time.Time { return now }, func() int { return 10 }
		o.Listener = heavyReadLog{text: &logged}
	})
	defer s.Close()
	read := func(rows, tombstones int, failure error) {
		c := everything(def)
		ps, err := s.Read(c, Blocking)
		must(t, err)
		must(t, s.Finish(ps, failure))
		s.NoteScan(c, rows, row.TombstoneCount{Tombstones: tombstones}, failure)
	}
	read(1, 0, nil)
	read(1, 99, ErrWouldBlock)
	read(5, 10, nil)
	read(1, 11, nil)
	read(1, 12, nil)
	read(0, 0, &row.TombstonesError{Scanned: row.TombstoneCount{Tombstones: 50}})
	now = now.Add(heavyReadPause)
	read(1, 13, nil)
	if want := "11/false/0 50/true/0 13/false/1 "; logged != want {
		t.Errorf("logged %q, want %q", logged, want)
	}
	c := &s.table(def.ID).counters
	rows, dead := c.PerRead((*metrics.Recent).Window)
	got := fmt.Sprint(rows.Count, rows.Sum, dead.Count, dead.Sum, dead.Max, c.TombstoneWarnings.Load(),
		c.TombstoneFailures.Load())
	if want := "6 9 6 96 50 3 1"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	// Tombstones past their grace period cause no warning, but the doctor and the repair scheduler must see them.
	now = now.Add(heavyReadPause)
	s.NoteScan(everything(def), 1, row.TombstoneCount{Tombstones: 500, PastGrace: 490}, nil)
	if heavy := s.Retention(def.ID).HeavyRead; heavy.PastGrace != 490 || c.TombstoneWarnings.Load() != 3 {
		t.Errorf("the heavy read is %+v, after %d warnings", heavy, c.TombstoneWarnings.Load())
	}
}

// TestLargestPartitions checks that a partition's size is summed over the SSTables, including those in which it is
// small.
func TestLargestPartitions(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(*Options) {})
	defer s.Close()
	s.Compactor.SetEnabled(def.ID, false)
	for file, rows := range [][]int{{100, 150, 1, 90}, {100, 0, 1, 0}, {20, 0, 1, 0}} { // by key
		for key, n := range rows {
			var text strings.Builder
			for i := range n {
				fmt.Fprintf(&text, "\nrow a,%d live=1 v=1@1", 1000*(file+1)+i)
			}
			if n > 0 {
				must(t, <-apply(s, mutate(t, []*schema.Table{def}, fmt.Sprint("partition ", key, &text))).done)
			}
		}
		must(t, s.Flush(t.Context(), def.ID))
	}
	all, err := s.LargestPartitions(t.Context(), def.ID, 0, 10)
	must(t, err)
	var sum int64
	for _, p := range all {
		sum += p.Bytes
	}
	var data, others int64
	v := s.table(def.ID).acquireVersion()
	for _, f := range v.files {
		data, others = data+f.DataBytes(), others+f.Bytes()-f.StoredBytes()
	}
	v.release()
	if len(all) != 4 || sum != data {
		t.Fatalf("%v do not add up to %d bytes", all, data)
	}
	if got := s.UncompressedBytes(); got != sum+others {
		t.Errorf("uncompressed size is %d, want %d of rows and %d of other components", got, sum, others)
	}
	for _, tt := range []struct {
		minBytes int64
		count    int
		want     string
	}{{all[2].Bytes, 10, "013"}, {all[2].Bytes, 2, "01"}, {all[2].Bytes + 1, 10, "01"}, {sum, 10, ""}, {0, 0, ""}} {
		list, err := s.LargestPartitions(t.Context(), def.ID, tt.minBytes, tt.count)
		must(t, err)
		got := ""
		for i, p := range list {
			got += fmt.Sprint(p.Key[len(p.Key)-1] & 15)
			if p.Bytes != all[i].Bytes {
				t.Errorf("partition %d has %d bytes, want %d", i, p.Bytes, all[i].Bytes)
			}
		}
		if got != tt.want {
			t.Errorf("%d of at least %d bytes: keys %s, want %s", tt.count, tt.minBytes, got, tt.want)
		}
	}
}

type heavyReadLog struct {
	NopListener
	text *string
}

func (l heavyReadLog) HeavyRead(_ *row.Command, r HeavyRead, suppressed int) {
	*l.text += fmt.Sprintf("%d/%t/%d ", r.Tombstones, r.Failed, suppressed)
}
