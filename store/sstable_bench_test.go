package store_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/test/cputime"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// diskTable is a store on the real file system, with one table. Each partition has one row of
// five texts, which LZ4 compresses to about half.
type diskTable struct {
	b       *testing.B
	store   *store.Store
	def     *schema.Table
	rows    uint64
	writing sync.WaitGroup
}

// diskRows is the number of rows in the benchmarks of a diskTable. They take about 80 MiB before compression.
const diskRows = 400_000

func newDiskTable(b *testing.B, cacheBytes int64) *diskTable {
	def, err := rowtest.ParseTable("k bigint | | a text, b text, c text, d text, e text")
	if err != nil {
		b.Fatal(err)
	}
	keyspace := &schema.Keyspace{Name: def.Keyspace, Tables: map[string]*schema.Table{def.Name: def}}

	dir := b.TempDir()
	s, err := store.Open(store.Options{
		FS:               vfs.NewReal(),
		DataDir:          dir + "/data",
		LogDir:           dir + "/log",
		Partitioner:      token.Murmur3Partitioner{},
		Log:              slog.New(slog.DiscardHandler),
		Now:              time.Now,
		Rand:             func([]byte) {},
		Budget:           budget.New("test", 2<<30),
		MemtableBytes:    1 << 29,
		CacheBytes:       cacheBytes,
		CommitLog:        commitlog.Options{Mode: commitlog.Periodic, Period: time.Hour},
		ManualCompaction: true,
	}, schema.New(map[string]*schema.Keyspace{keyspace.Name: keyspace}), 1)
	if err != nil {
		b.Fatal(err)
	}

	d := &diskTable{b: b, store: s, def: def}
	b.Cleanup(func() { d.must(s.Close()) })
	return d
}

func (d *diskTable) must(err error) {
	if err != nil {
		d.b.Fatal(err)
	}
}

// insert adds new rows to the memtable.
func (d *diskTable) insert(rows int) {
	const phrases = "the quick brown fox jumped over a lazy dog and went straight home to sleep while all others wait " +
		"for the next morning and its rain, and the cat sat still on a warm mat"
	r := rand.New(rand.NewPCG(d.rows, 1))
	var b row.Builder
	var value []byte
	for range rows {
		d.rows++
		timestamp := int64(1_700_000_000_000_000 + 20*d.rows)
		b.Reset()
		b.Begin(d.def, binary.BigEndian.AppendUint64(nil, d.rows))
		b.BeginRow()
		b.Liveness(row.Liveness{Timestamp: timestamp, LocalTime: row.NoDeletionTime})
		for _, column := range d.def.Regulars {
			value = fmt.Appendf(value[:0], "%016x%.20s", r.Uint64(), phrases[20*r.IntN(8):])
			b.Cell(column, row.Cell{Timestamp: timestamp, LocalTime: row.NoDeletionTime, Value: value})
		}
		b.EndRow()

		d.writing.Add(1)
		d.store.Apply(&store.PendingWrite{Mutation: b.Finish(nil), Owner: d, Plain: true})
		if d.rows%1000 == 0 {
			d.writing.Wait()
		}
	}
	d.writing.Wait()
}

// WriteDone implements store.WriteOwner.
func (d *diskTable) WriteDone(w *store.PendingWrite) {
	if w.Err != nil {
		d.b.Error(w.Err)
	}
	d.writing.Done()
}

func (d *diskTable) flush() { d.must(d.store.Flush(d.b.Context(), d.def.ID)) }

// mibOnDisk returns the size of the table's SSTables.
func (d *diskTable) mibOnDisk() float64 { return float64(d.store.LoadBytes()) / (1 << 20) }

func (d *diskTable) read(c *row.Command, mode store.ReadMode) error {
	ps, err := d.store.Read(c, mode)
	if err != nil {
		return err
	}
	p, err := ps.Next()
	if err == nil && p == nil {
		err = fmt.Errorf("partition %x is missing", c.Keys[0].Bytes)
	}
	if err == nil {
		_, err = p.Next()
	}
	return errors.Join(err, ps.Close())
}

func BenchmarkFlush(b *testing.B) {
	d := newDiskTable(b, 16<<20)
	var used time.Duration
	for b.Loop() {
		d.insert(diskRows)
		before := cputime.Process(b)
		d.flush()
		used += cputime.Process(b) - before
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(d.mibOnDisk()/used.Seconds(), "MiB/cpu-s")
	b.ReportMetric(float64(used)/float64(d.rows), "cpu-ns/row")
}

// BenchmarkCompaction merges four SSTables with different keys in its first iteration, and rewrites the result in each
// later one.
func BenchmarkCompaction(b *testing.B) {
	d := newDiskTable(b, 16<<20)
	for range 4 {
		d.insert(diskRows / 4)
		d.flush()
	}

	before := cputime.Process(b)
	for b.Loop() {
		d.must(d.store.Compact(b.Context(), d.def.ID))
	}
	used := (cputime.Process(b) - before) / time.Duration(b.N)
	b.ReportMetric(d.mibOnDisk()/used.Seconds(), "MiB/cpu-s")
	b.ReportMetric(float64(used)/diskRows, "cpu-ns/row")
}

// BenchmarkReadByKey reads random rows from an SSTable in the page cache, with a block cache that holds a twentieth of
// them, or all. As on a node, a read that would block is restarted on another goroutine.
func BenchmarkReadByKey(b *testing.B) {
	for name, cacheBytes := range map[string]int64{"missing": 4 << 20, "cached": 256 << 20} {
		b.Run(name, func(b *testing.B) {
			d := newDiskTable(b, cacheBytes)
			d.insert(diskRows)
			d.flush()

			r := rand.New(rand.NewPCG(1, 2))
			c := &row.Command{Table: d.def, Keys: make([]row.Key, 1), Filter: row.Filter{Slices: row.AllRows()}}
			restarted := make(chan error)
			restarts := 0
			readAny := func() {
				key := binary.BigEndian.AppendUint64(c.Keys[0].Bytes[:0], 1+r.Uint64N(diskRows))
				c.Keys[0] = row.Key{Prefix: token.Murmur3Partitioner{}.Prefix(key), Bytes: key}
				err := d.read(c, store.NonBlocking)
				if errors.Is(err, store.ErrWouldBlock) {
					restarts++
					go func() { restarted <- d.read(c, store.Blocking) }()
					err = <-restarted
				}
				d.must(err)
			}
			for range min(diskRows, cacheBytes>>9) {
				readAny()
			}

			restarts = 0
			before := cputime.Process(b)
			for b.Loop() {
				readAny()
			}
			b.ReportMetric(float64(cputime.Process(b)-before)/float64(b.N), "cpu-ns/op")
			b.ReportMetric(float64(restarts)/float64(b.N), "restarts/op")
			stats := d.store.Caches.Stats(store.BlockCache)
			b.ReportMetric(100*float64(stats.BytesUsed)/float64(stats.LimitBytes), "%-of-cache")
		})
	}
}
