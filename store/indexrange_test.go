package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// workCounter counts the rows and entries that a read visits, in the steps of row.Meter.
type workCounter int

func (w *workCounter) Canceled() error {
	*w = max(row.InlineRows, *w+row.YieldRows)
	return nil
}

// writeRows writes rows 0 to n-1. fill adds one of them to a mutation.
func writeRows(t *testing.T, s *Store, n int, fill func(b *row.Builder, i int)) {
	var b row.Builder
	for i := 0; i < n; {
		b.Reset()
		for end := min(n, i+100); i < end; i++ {
			fill(&b, i)
			b.EndRow()
		}
		must(t, <-apply(s, b.Finish(nil)).done)
	}
}

func liveCell(value []byte) row.Cell {
	return row.Cell{Timestamp: 1, LocalTime: row.NoDeletionTime, Value: value}
}

// roomy returns options under which only the test flushes, compacts and indexes.
func roomy(fs vfs.FS) Options {
	o := tiny(fs, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	o.manualIndexing = true
	o.MemtableBytes = 256 << 20
	o.LogBytesMax = 1 << 30
	o.CommitLog.SegmentSize = 4 << 20
	o.CommitLog.BufferSize = 1 << 20
	o.CacheBytes = 32 << 20
	o.PieceBytes = 0
	return o
}

// readPages reads all pages of a command. It returns the number of rows, and the work of the most expensive page.
func readPages(t *testing.T, s *Store, c *row.Command) (rows int, workMax workCounter) {
	for count := c.Limits.Rows; count == c.Limits.Rows; rows += count {
		var work workCounter
		c.Cancel, count = &work, 0
		ps, err := s.Read(c, Blocking)
		must(t, err)
		next := *c
		for v := row.Visible(ps, c, false, nil); ; {
			p, err := v.Next()
			must(t, err)
			if p == nil {
				break
			}
			next.Start = row.KeyBound(row.Key{Prefix: p.Key().Prefix, Bytes: bytes.Clone(p.Key().Bytes)}, true)
			for u, err := p.Next(); u != nil || err != nil; u, err = p.Next() {
				must(t, err)
				count, next.After = count+1, bytes.Clone(u.Row.Clustering.Order)
			}
		}
		must(t, ps.Close())
		*c, workMax = next, max(workMax, work)
	}
	return rows, workMax
}

// TestIndexPageCost checks that the work for a page of a range query does not grow with the number of matches, whether
// the rows are in a memtable or an SSTable, and in many partitions or in one.
func TestIndexPageCost(t *testing.T) {
	const page = 500
	rows, fanout := 120_000, int64(0)
	if testing.Short() {
		rows, fanout = 16_000, 4 // small enough for both levels of buckets
	}
	for _, partitions := range []int{rows, 1} {
		def, err := rowtest.ParseTable("k int | c int | v int")
		must(t, err)
		def.Indexes = []schema.Index{{Name: "by_v", Column: "v"}}
		o := roomy(vfstest.NewMem())
		o.IndexFanout, o.IndexSortBytes = fanout, 16<<10 // several runs per bucket
		s, err := Open(o, schemaOf(def.Finish()), 1)
		must(t, err)
		must(t, s.table(def.ID).buildIndexes(t.Context(), nil, nil))
		writeRows(t, s, rows, func(b *row.Builder, i int) {
			b.Begin(def, number(i%partitions))
			b.BeginRow(number(i))
			b.Cell(def.Column("v"), liveCell(number(i*7919%rows)))
		})
		// A memtable has no buckets, so it costs most where sorting and scanning are equally bad.
		for _, limit := range []workCounter{workCounter(rows/4 + 20*page), 8 * page} {
			for _, matches := range []int{50, rows / 16, rows / 4, rows / 2, rows - 77} {
				c := everything(def)
				c.Limits.Rows = page
				c.Predicates = []row.Predicate{
					{Column: def.Column("v"), Op: row.GreaterOrEqual, Values: [][]byte{number(70)}},
					{Column: def.Column("v"), Op: row.Less, Values: [][]byte{number(70 + matches)}},
				}
				began := time.Now()
				got, work := readPages(t, s, c)
				about := fmt.Sprintf("%d partitions, %d SSTables, %d matches", partitions, len(s.Indexes()[0].Files),
					matches)
				t.Logf("%s: %d rows and entries per page, %v for all pages", about, work, time.Since(began))
				if got != matches || work > limit {
					t.Errorf("%s: got %d rows, and a page visited %d rows and entries", about, got, work)
				}
			}
			must(t, s.Flush(t.Context(), def.ID))
		}
		must(t, s.Close())
	}
}
