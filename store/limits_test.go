package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

const testLimit = 1 << 20

func openLimited(t *testing.T, fs vfs.FS, def *schema.Table, limits sstable.Limits) *Store {
	t.Helper()
	o := tiny(fs, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	o.MemtableBytes = 256 << 20
	o.LogBytesMax = 0
	o.limits = limits
	o.CommitLog = commitlog.Options{SegmentSize: 4 << 20, PreparePause: -1}
	o.Openers = 2
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	return s
}

// limitCase is a table and enough data to take one kind of component beyond testLimit in a single SSTable.
type limitCase struct {
	name                 string
	options              func(*schema.Table)
	partitions, batch    int
	keyBytes, valueBytes int
}

func (c *limitCase) table(t *testing.T) *schema.Table {
	def, err := rowtest.ParseTable("k text | c int | v text")
	must(t, err)
	def.Options.Compaction["min_threshold"] = "2"
	c.options(def)
	return def
}

// load writes the partitions and flushes the given number of times.
func (c *limitCase) load(t *testing.T, s *Store, def *schema.Table, flushes int) {
	key, value := strings.Repeat("k", c.keyBytes), strings.Repeat("v", c.valueBytes)
	var b row.Builder
	for i := 0; i < c.partitions; {
		b.Reset()
		for range c.batch {
			must(t, rowtest.ParseInto(&b, def, fmt.Sprintf("partition %s%d\nrow 1 v=%s@1", key, i, value)))
			i++
		}
		must(t, <-apply(s, b.Finish(nil)).done)
		if i%(c.partitions/flushes) == 0 {
			must(t, s.Flush(t.Context(), def.ID))
		}
	}
}

// checkLimited checks the size of every component, and that no SSTable needed a repair to be opened. It returns the
// number of SSTables and of their partitions.
func checkLimited(t *testing.T, s *Store, def *schema.Table) (sstables, partitions int) {
	t.Helper()
	table := s.table(def.ID)
	names, err := s.opts.FS.List(table.dirs[0])
	must(t, err)
	for _, name := range names {
		info, err := s.opts.FS.Stat(table.dirs[0] + "/" + name)
		must(t, err)
		if _, c, _ := sstable.ParseFile(name); c != sstable.Data && c != sstable.Index && info.Size > testLimit {
			t.Errorf("%s has %d bytes", name, info.Size)
		}
	}
	files, err := table.acquireFiles(anyFile)
	must(t, err)
	defer table.releaseFiles(files)
	for _, f := range files {
		if f.Corruption() != nil || len(f.Rebuilt()) > 0 {
			t.Fatalf("%v: corruption %v, rebuilt %v", f.Descriptor(), f.Corruption(), f.Rebuilt())
		}
		for _, key := range []row.Key{f.FirstKey(), f.LastKey()} {
			p, err := f.Get(key, &row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{})
			if p == nil || err != nil {
				t.Fatalf("%v: a partition is not found: %v", f.Descriptor(), err)
			}
			must(t, p.Close())
		}
		partitions += int(f.Keys())
	}
	return len(files), partitions
}

var longKeys = limitCase{"summary", func(def *schema.Table) { def.Options.MinIndexInterval = 1 }, 40, 1, 64000, 1}

// TestCompactionRespectsLimits compacts more data than one SSTable can hold, and restarts.
func TestCompactionRespectsLimits(t *testing.T) {
	for _, c := range []limitCase{
		longKeys,
		{"filter", func(def *schema.Table) { def.Options.BloomFilterFPChance = 0.00007 }, 430_000, 1000, 1, 1},
		{"offsets", func(def *schema.Table) {
			def.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}
		}, 1400, 10, 1, 100_000},
	} {
		t.Run(c.name, func(t *testing.T) {
			if testing.Short() && c.name != "summary" {
				t.Skip("runs in make test-long")
			}
			mem := vfstest.NewMem()
			def := c.table(t)
			limits := sstable.Limits{ComponentBytes: testLimit}
			s := openLimited(t, mem, def, limits)
			c.load(t, s, def, 10)
			must(t, s.Compact(t.Context(), def.ID))
			must(t, s.Close())
			s = openLimited(t, mem, def, limits)
			defer s.Close()
			if sstables, partitions := checkLimited(t, s, def); sstables < 2 || partitions != c.partitions {
				t.Errorf("%d SSTables with %d partitions", sstables, partitions)
			}
			for _, strategy := range []compact.Strategy{compact.SizeTiered, compact.TimeWindow} {
				again, err := s.table(def.ID).compact(t.Context(), kindMajor,
					func(all []compact.Info, now compact.State, o compact.Options) *compact.Task {
						o.Strategy = strategy
						return compact.Pick(all, now, o)
					})
				if again || err != nil {
					t.Errorf("strategy %d merges the outputs again: %v", strategy, err)
				}
			}
		})
	}
}

// TestSingleOutputsRespectLimits covers the writers that cannot split their output: flush, streaming and cleanup.
func TestSingleOutputsRespectLimits(t *testing.T) {
	ctx := t.Context()
	def := longKeys.table(t)
	limits := sstable.Limits{ComponentBytes: testLimit}
	from, to := openLimited(t, vfstest.NewMem(), def, limits), openLimited(t, vfstest.NewMem(), def, limits)
	defer from.Close()
	defer to.Close()
	longKeys.load(t, from, def, 1)
	if sstables, partitions := checkLimited(t, from, def); sstables != 1 || partitions != longKeys.partitions {
		t.Fatalf("flushed %d SSTables with %d partitions", sstables, partitions)
	}
	most := []token.Range{{Left: token.Token{Prefix: 1 << 61}, Right: token.Token{Prefix: 1<<64 - 1}}}
	want := partitionsIn(t, from, def, most)
	e, err := from.Export(ctx, def.ID, most)
	must(t, err)
	in, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	receive(t, e, in)
	e.Close()
	must(t, to.Ingest(ctx, in))
	_, err = from.Cleanup(ctx, def.ID, most, nil)
	must(t, err)
	for _, s := range []*Store{from, to} {
		checkLimited(t, s, def)
		if partitionsIn(t, s, def, []token.Range{token.Whole()}) != want {
			t.Error("the partitions differ")
		}
	}
}

// TestOversizedSummaryIsRebuilt starts on an SSTable that another program wrote with a higher limit.
func TestOversizedSummaryIsRebuilt(t *testing.T) {
	mem, def := vfstest.NewMem(), longKeys.table(t)
	s := openLimited(t, mem, def, sstable.Limits{})
	longKeys.load(t, s, def, 1)
	must(t, s.Close())
	must(t, openLimited(t, mem, def, sstable.Limits{ComponentBytes: testLimit}).Close())
	s = openLimited(t, mem, def, sstable.Limits{ComponentBytes: testLimit})
	defer s.Close()
	if _, partitions := checkLimited(t, s, def); partitions != longKeys.partitions {
		t.Errorf("%d partitions", partitions)
	}
}

// TestOversizedRowKeepsInputs merges two versions of a row into one that no reader would accept.
func TestOversizedRowKeepsInputs(t *testing.T) {
	def := definition(t, 0, 864000)
	s := openLimited(t, vfstest.NewMem(), def, sstable.Limits{RowBytes: testLimit})
	defer s.Close()
	for i := range 2 {
		text := fmt.Sprintf("partition 1\nrow a,1 v=1@1 m[%d]=%s@1", i, strings.Repeat("m", 600_000))
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
		must(t, s.Flush(t.Context(), def.ID))
	}
	if err := s.Compact(t.Context(), def.ID); !errors.Is(err, sstable.ErrTooLarge) || s.Failure() != nil {
		t.Fatalf("compact: %v, failure %v", err, s.Failure())
	}
	if got := values(t, s, def); got["1"] != "1" {
		t.Errorf("got %v", got)
	}
}

// TestUnreadableOutputKeepsInputs: a compaction whose output cannot be opened fails alone.
func TestUnreadableOutputKeepsInputs(t *testing.T) {
	var failing atomic.Bool
	fs := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if failing.Load() && op.Kind == vfstest.OpOpenRead && strings.Contains(op.Name, "nb-3-big-Summary.db") {
			return vfstest.Fault{Err: syscall.EIO}
		}
		return vfstest.Fault{}
	})
	s, def := openTiny(t, fs, nil)
	for v := range 2 {
		must(t, put(t, s, def, v, v+1))
		must(t, s.Flush(t.Context(), def.ID))
	}
	failing.Store(true)
	if err := s.Compact(t.Context(), def.ID); !errors.Is(err, syscall.EIO) || s.Failure() != nil {
		t.Fatalf("compact: %v, failure %v", err, s.Failure())
	}
	must(t, put(t, s, def, 2, 3))
	must(t, s.Close())
	s, def = openTiny(t, fs, nil)
	defer s.Close()
	if got := values(t, s, def); fmt.Sprint(got) != "map[0:1 1:2 2:3]" {
		t.Errorf("got %v", got)
	}
}
