package store

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
	"helenus/store/row"
)

// writeRound writes rows and deletions whose timestamps mostly follow those of earlier rounds. Some equal the last
// timestamp of the previous round, and some are far older.
func (h *timeSeries) writeRound(round, windows int) {
	const ticks = 4 // timestamps per round
	timestamp := func() int {
		if h.r.IntN(15) == 0 {
			return h.r.IntN(round*ticks + 1)
		}
		return round*ticks + h.r.IntN(ticks+1)
	}
	deletion := func() string { return fmt.Sprintf("del=%d/%d", timestamp(), storeSecond-h.r.IntN(2)) }
	bound := func(first int) string {
		return []string{"", "="}[h.r.IntN(2)] + fmt.Sprint(first) + []string{"", ",1"}[h.r.IntN(2)]
	}

	// Some rounds stay within a part of the partition, so that reads defer their SSTables.
	from, length := 0, windows*windowLength
	if h.r.IntN(2) == 0 {
		from, length = h.r.IntN(windows)*windowLength, windowLength
	}
	at := func() int { return from + h.r.IntN(length) }

	for range []int{2, 20, 120}[h.r.IntN(3)] {
		value := timestamp()
		h.apply("partition %d\nrow %d,%d live=%d v=%d@%[4]d", h.r.IntN(2), at(), h.r.IntN(3), value, round)
	}
	for range h.r.IntN(5) {
		partition, first := h.r.IntN(2), at()
		switch n := h.r.IntN(40); {
		case n == 0:
			h.apply("partition %d %s", partition, deletion())
		case n < 6:
			h.apply("partition %d\nrange * <%s %s", partition, bound(first), deletion())
		case n < 11:
			h.apply("partition %d\nrange >%s * %s", partition, bound(first), deletion())
		case n < 15:
			h.apply("partition %d\nrow %d,1 %s", partition, first, deletion())
		default:
			h.apply("partition %d\nrange >%s <%s %s", partition, bound(first), bound(first+1+h.r.IntN(25)), deletion())
		}
	}
}

// TestSeekingPastDeletionsChangesNoResponse compares the data and the digests of reads with those of reads that decode
// every row.
func TestSeekingPastDeletionsChangesNoResponse(t *testing.T) {
	const windows, rounds = 5, 7
	for _, seed := range testenv.SeedList(24) {
		order := []string{"a int, b int", "a int desc, b int", "a int, b int desc"}[seed%3]
		h := newTimeSeries(t, "k int | "+order+" | v int", seed)
		h.s.SetColumnIndexBytes([]int{1, 60, 200, 1 << 20}[seed%4])
		if seed%5 == 0 {
			h.mode = Sequential // as in a repair
		}

		for round := range rounds {
			must(t, h.s.Flush(t.Context(), h.def.ID))
			h.writeRound(round, windows)
			for range 30 {
				for name, c := range h.randomReads(windows) {
					h.compareWithFullRead(fmt.Sprintf("seed %d, round %d, %s", seed, round, name), c)
				}
			}
		}
	}
}

// compareWithFullRead compares a read, and a later page of it, with respondFromAll.
func (h *timeSeries) compareWithFullRead(name string, c *row.Command) {
	later := *c
	if c.Start.HasKey {
		_, last := row.AppendClustering(nil, h.def, [][]byte{intValue(h.r.IntN(4 * windowLength)), intValue(1)})
		later.After, later.AfterValues = last.Order, last.Values
	}

	for _, c := range []*row.Command{c, &later} {
		want, _ := h.respondFromAll(c)
		got, _ := h.respond(c)
		if got.Digest != want.Digest || !bytes.Equal(got.Data, want.Data) {
			h.t.Fatalf("%s, %+v, after %x, limit %d: got\n%x\nwant\n%x", name, c.Filter, c.After, c.Limits.Rows,
				got.Data, want.Data)
		}
	}
}

// TestDeletedRowsAreNotDecoded reads 20 rows beside a deleted range of two sizes, at either end of a partition.
func TestDeletedRowsAreNotDecoded(t *testing.T) {
	const (
		liveRows = 100
		pageRows = 20
		files    = 3
	)
	// Each source has a header, a first row, and perhaps markers.
	const decodedMax = pageRows + 4*(files+1)

	for _, deletedRows := range []int{1500, 15_000} {
		for _, reversed := range []bool{false, true} {
			h := newTimeSeries(t, "k int | t int | v int", 1)
			h.s.SetColumnIndexBytes(4 << 10)
			h.writeRows(deletedRows+liveRows, files)

			deletion := fmt.Sprint("* <", deletedRows)
			if reversed {
				deletion = fmt.Sprint(">=", liveRows, " *")
			}
			h.apply("partition 1\nrange %s del=2/%d", deletion, storeSecond)

			scan := everything(h.def)
			scan.Filter.Reversed = reversed
			scan.Limits.Rows = pageRows
			byKey := *scan
			byKey.Keys = []row.Key{{Prefix: murmur.Prefix(intValue(1)), Bytes: intValue(1)}}

			decoded := &h.s.table(h.def.ID).counters.DecodedRows
			for _, place := range []string{"the memtable", "an SSTable"} {
				for name, c := range map[string]*row.Command{"a scan": scan, "a read by key": &byKey} {
					decoded.Store(0)
					response, _ := h.respond(c)
					text := fmt.Sprintf("%d rows deleted in %s, reversed %t: %s decodes %d rows to return %d",
						deletedRows, place, reversed, name, decoded.Load(), response.Rows)
					if response.Rows != pageRows || decoded.Load() < pageRows || decoded.Load() > decodedMax {
						t.Error(text)
					} else {
						t.Log(text)
					}
				}
				must(t, h.s.Flush(t.Context(), h.def.ID))
			}
		}
	}
}

// writeRows writes consecutive rows of partition 1, with the timestamp 1, into some SSTables.
func (h *timeSeries) writeRows(count, files int) {
	const batchRows = 100
	for file := range files {
		end := (file + 1) * count / files
		for first := file * count / files; first < end; first += batchRows {
			var rows strings.Builder
			for i := first; i < min(first+batchRows, end); i++ {
				fmt.Fprintf(&rows, "\nrow %d live=1 v=1@1", i)
			}
			h.apply("partition 1%s", &rows)
		}
		must(h.t, h.s.Flush(h.t.Context(), h.def.ID))
	}
}
