package store

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/transfer"
)

// randomRanges is often the whole ring, or nearly.
func randomRanges(r *rand.Rand) []token.Range {
	if r.IntN(4) == 0 {
		return []token.Range{token.Whole()}
	}
	var out []token.Range
	for range 1 + r.IntN(3) {
		left := r.Uint64()
		out = append(out, token.Range{Left: token.Token{Prefix: left}, Right: token.Token{Prefix: left + r.Uint64()}})
	}
	return out
}

// receive brings all files of an export into a collection.
func receive(t testing.TB, e *transfer.Export, in *Incoming) {
	t.Helper()
	for _, f := range e.Files {
		to, err := in.File(nil)
		must(t, err)
		n, err := io.Copy(to, io.NewSectionReader(f, 0, f.Size()))
		must(t, err)
		if n != f.Size() || n != to.Received() {
			t.Fatalf("%d bytes sent, %d received, of %d", n, to.Received(), f.Size())
		}
		must(t, to.Finish())
	}
}

// partitionsIn shows what a store has of a table in some ranges.
func partitionsIn(t testing.TB, s *Store, def *schema.Table, ranges []token.Range) string {
	t.Helper()
	ps, err := s.Read(everything(def), Blocking)
	must(t, err)
	out := appendShown(t, nil, def, &within{ps, ranges})
	must(t, ps.Close())
	return string(out)
}

type within struct {
	row.Partitions
	ranges []token.Range
}

func (w *within) Next() (row.Partition, error) {
	for {
		p, err := w.Partitions.Next()
		if p == nil || err != nil || slices.ContainsFunc(w.ranges, func(r token.Range) bool {
			return r.Contains(murmur.Token(p.Key().Bytes))
		}) {
			return p, err
		}
		if err := p.Close(); err != nil {
			return nil, err
		}
	}
}

// TestExportAndIngest: what one store exports of some ranges is what another one has
// after Ingest, memory included, and nothing before.
func TestExportAndIngest(t *testing.T) {
	ctx := context.Background()
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 21))
		from, def := openTiny(t, vfstest.NewMem(), nil)
		to, _ := openTiny(t, vfstest.NewMem(), func(o *Options) {
			o.RowCacheBytes = 1 << 20
			if seed%2 == 0 {
				o.MoreDataDirs = []string{"data2"}
			}
		})
		w := words{r: r, filler: 100}
		for range 40 {
			must(t, <-apply(from, mutate(t, []*schema.Table{def},
				fmt.Sprintf("partition %d\n%s\n", r.IntN(50), w.line("")))).done)
			if r.IntN(8) == 0 {
				must(t, from.Flush(ctx, def.ID))
			}
		}
		ranges := randomRanges(r)
		e, err := from.Export(ctx, def.ID, ranges)
		must(t, err)
		want := partitionsIn(t, from, def, ranges)
		must(t, from.Truncate(ctx, def.ID)) // the files stay as long as somebody sends them
		in, err := to.NewIncoming(def.ID, nil)
		must(t, err)
		receive(t, e, in)
		e.Close()
		if got := partitionsIn(t, to, def, ranges); strings.Contains(got, "partition") {
			t.Fatalf("seen before Ingest: %s", got)
		}
		must(t, to.Ingest(ctx, in))
		if got := partitionsIn(t, to, def, []token.Range{token.Whole()}); got != want {
			t.Fatalf("seed %d:\n%s", seed, difference(got, want))
		}
		must(t, from.Close())
		must(t, to.Close())
	}
}

// TestIngestAfterTruncate: rows from before a TRUNCATE do not come back with files that
// were on their way.
func TestIngestAfterTruncate(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	e, err := s.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	in, err := s.NewIncoming(def.ID, nil)
	must(t, err)
	receive(t, e, in)
	e.Close()
	def = def.Emptied(schema.TableID{0xEE}, schema.TableID{})
	must(t, s.SetSchema(schemaOf(def), 2))
	must(t, s.AwaitDrops(ctx)) // until then the old generation may still take them
	if err := s.Ingest(ctx, in); !IsDropped(err) {
		t.Fatal(err)
	}
	must(t, in.Discard())
	if got := values(t, s, def); len(got) > 0 {
		t.Fatalf("rows after truncation and a rejected ingest = %v, want none", got)
	}
}

// TestIncomingKeepsTombstones: what is deleted while files with it are on their way stays
// deleted, though its tombstone might have gone before they arrive.
func TestIncomingKeepsTombstones(t *testing.T) {
	ctx := context.Background()
	proven := token.Times{}
	from, def := openTiny(t, vfstest.NewMem(), nil)
	defer from.Close()
	to, _ := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.Cluster = purgesBefore{times: &proven}
	})
	defer to.Close()
	must(t, put(t, from, def, 1, 1))
	in, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	later, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	e, err := from.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	must(t, <-apply(to, mutate(t, []*schema.Table{def}, "partition 1 del=5/1000")).done)
	proven.Plus = 2000
	must(t, to.Compact(ctx, def.ID))
	receive(t, e, in)
	e.Close()
	must(t, to.Ingest(ctx, in))
	if got := values(t, to, def); len(got) > 0 {
		t.Errorf("the deleted row is back: %v", got)
	}
	must(t, later.Discard())
	must(t, to.Compact(ctx, def.ID))
	if got := partitionsIn(t, to, def, []token.Range{token.Whole()}); strings.Contains(got, "partition") {
		t.Errorf("after all the tombstone has not gone:\n%s", got)
	}
}

// pausingCluster purges all tombstones before the time 2000, once during is set. It then calls during, once.
type pausingCluster struct {
	Standalone
	during *func()
}

func (c pausingCluster) GCBefore(*schema.Table, int64) token.Times {
	during := *c.during
	if during == nil {
		return token.Times{}
	}
	*c.during = func() {}
	during()
	return token.Times{Plus: 2000}
}

// A transfer ends while a compaction is being chosen. The compaction must not combine the purge horizon from after the
// transfer with the SSTables from before it, among which the tombstone seems to shadow nothing.
func TestIngestWhileCompactionIsChosen(t *testing.T) {
	ctx := t.Context()
	var during func()
	from, def := openTiny(t, vfstest.NewMem(), nil)
	defer from.Close()
	to, _ := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.Cluster = pausingCluster{during: &during}
		o.ManualCompaction = true
	})
	defer to.Close()
	must(t, put(t, from, def, 1, 1))
	in, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	e, err := from.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	receive(t, e, in)
	e.Close()
	must(t, <-apply(to, mutate(t, []*schema.Table{def}, "partition 1 del=5/1000")).done)
	must(t, to.Flush(ctx, def.ID))

	ingested := false
	during = func() {
		must(t, to.Ingest(ctx, in))
		ingested = true
	}
	c, err := to.table(def.ID).chooseCompaction(kindMajor, compact.Pick)
	must(t, err)
	if c != nil {
		must(t, c.run(ctx))
	}
	if got := values(t, to, def); len(got) > 0 || !ingested {
		t.Errorf("ingested = %t and rows = %v, want true and no rows", ingested, got)
	}
}

// TestCleanup: partitions in the ranges stay, also over power cuts at any step, and the
// others go, while compactions run.
func TestCleanup(t *testing.T) {
	ctx := context.Background()
	var sum CleanupResult
	for _, seed := range testenv.SeedList(8) {
		r, images := rand.New(rand.NewPCG(seed, 31)), rand.New(rand.NewPCG(seed, 32))
		mem, ranges := vfstest.NewMem(), randomRanges(r)
		var want string
		var def *schema.Table
		var known atomic.Bool // what is wanted: background compactions run before that, too
		ops := 0
		fs := vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
			if ops++; !known.Load() || ops%9 != 0 {
				return
			}
			image := mem.Crash(images)
			s, err := Open(tiny(image, commitlog.Group, images), schemaOf(def), 1)
			must(t, err)
			if got := partitionsIn(t, s, def, ranges); got != want {
				t.Errorf("seed %d, %s:\n%s", seed, op, difference(got, want))
			}
			must(t, s.Close())
		})
		var s *Store
		s, def = openTiny(t, fs, func(o *Options) { o.ManualCompaction = seed%2 == 0 })
		w := words{r: r, filler: 100}
		for range 60 {
			must(t, <-apply(s, mutate(t, []*schema.Table{def},
				fmt.Sprintf("partition %d\n%s\n", r.IntN(50), w.line("")))).done)
			if r.IntN(6) == 0 {
				must(t, s.Flush(ctx, def.ID))
			}
		}
		must(t, s.Flush(ctx, def.ID))
		want = partitionsIn(t, s, def, ranges)
		known.Store(true)
		before, promised := s.LoadBytes(), unownedBytesOf(t, s.table(def.ID), ranges)
		kept, err := s.Cleanup(ctx, def.ID, ranges, nil)
		must(t, err)
		if got := partitionsIn(t, s, def, []token.Range{token.Whole()}); got != want {
			t.Errorf("seed %d:\n%s", seed, difference(got, want))
		}
		sum.Dropped, sum.Rewritten = sum.Dropped+kept.Dropped, sum.Rewritten+kept.Rewritten
		if after := s.LoadBytes(); s.opts.ManualCompaction && before-after != kept.Freed {
			t.Errorf("seed %d: %d bytes before, %d after, said to be freed: %d", seed, before, after, kept.Freed)
		}
		if left := unownedBytesOf(t, s.table(def.ID), ranges); left > 0 || (promised == 0 && kept.Freed > 0) {
			t.Errorf("seed %d: %d unowned bytes before, %d after, %d freed", seed, promised, left, kept.Freed)
		}
		again, err := s.Cleanup(ctx, def.ID, ranges, nil)
		must(t, err)
		if again != (CleanupResult{}) {
			t.Errorf("seed %d: there was more to do: %+v", seed, again)
		}
		must(t, s.Close())
	}
	if !testing.Short() && (sum.Dropped == 0 || sum.Rewritten == 0) {
		t.Errorf("%d files dropped, %d rewritten", sum.Dropped, sum.Rewritten)
	}
}

// unownedBytesOf returns what the doctor expects a cleanup of the table to free.
func unownedBytesOf(t *testing.T, table *table, owned []token.Range) (total int64) {
	files, err := table.acquireFiles(anyFile)
	must(t, err)
	defer table.releaseFiles(files)

	for _, f := range files {
		total += unownedBytes(f, owned)
	}
	return total
}

// TestIngestRemovesStagingDirectories: a start removes what was never taken in, and so does the end of it.
func TestIngestRemovesStagingDirectories(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, nil)
	must(t, put(t, s, def, 1, 1))
	for i := range 2 {
		e, err := s.Export(ctx, def.ID, []token.Range{token.Whole()})
		must(t, err)
		in, err := s.NewIncoming(def.ID, nil)
		must(t, err)
		receive(t, e, in)
		e.Close()
		if i == 0 {
			must(t, s.Ingest(ctx, in))
		}
	}
	dir := s.DataDirs(def.ID)[0]
	if names, err := mem.List(dir + "/" + transfer.DirName); err != nil || len(names) != 1 {
		t.Fatalf("staging directories = %v, %v, want exactly one", names, err)
	}
	must(t, s.Close())
	s, err := Open(s.opts, schemaOf(def), 1)
	must(t, err)
	defer s.Close()
	if _, err := mem.Stat(dir + "/" + transfer.DirName); err == nil {
		t.Fatal("what was not taken in is still there")
	}
	if got := fmt.Sprint(values(t, s, def)); got != "map[1:1]" {
		t.Fatalf("rows after a restart = %s, want map[1:1]", got)
	}
}

// TestIngestWithOlderType: a node that has missed an ALTER TYPE accepts SSTables with the new field only once it has
// caught up.
func TestIngestWithOlderType(t *testing.T) {
	ctx := context.Background()
	withFields := func(s *Store, def *schema.Table, epoch uint64, names ...string) {
		u := &types.Type{Kind: types.UDT, Keyspace: def.Keyspace, Name: "u", Frozen: true, FieldNames: names,
			Elems: slices.Repeat([]*types.Type{types.Native(types.Int)}, len(names))}
		next := *def
		next.Regulars = append(slices.Clone(def.Regulars),
			&schema.Column{ID: 100, Name: "z", Kind: schema.Regular, Type: types.SetOf(u, false)})
		must(t, s.SetSchema(schemaOf(next.Finish()), epoch))
	}
	from, def := openTiny(t, vfstest.NewMem(), nil)
	defer from.Close()
	to, _ := openTiny(t, vfstest.NewMem(), nil)
	defer to.Close()
	withFields(from, def, 3, "a", "b")
	withFields(to, def, 2, "a")
	must(t, put(t, from, def, 1, 1))
	e, err := from.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	in, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	receive(t, e, in)
	e.Close()
	if _, err := in.Open(); !strings.Contains(fmt.Sprint(err), "more fields") {
		t.Errorf("Open: %v", err)
	}
	if err := to.Ingest(ctx, in); !strings.Contains(fmt.Sprint(err), "more fields") {
		t.Fatalf("Ingest: %v", err)
	}
	withFields(to, def, 3, "a", "b")
	must(t, to.Ingest(ctx, in))
}

// loadingCluster purges all tombstones before the time 2000, until it has called load, once.
type loadingCluster struct {
	Standalone
	load *func()
}

func (c loadingCluster) GCBefore(*schema.Table, int64) token.Times {
	load := *c.load
	if load == nil {
		return token.Times{}
	}
	*c.load = nil
	load()
	return token.Times{Plus: 2000}
}

// A load begins and adds a tombstone while a compaction is being chosen. The compaction must not combine the purge
// horizon from before the load with the SSTables from after it.
func TestLoadWhileCompactionIsChosen(t *testing.T) {
	ctx, whole := t.Context(), []token.Range{token.Whole()}
	var load func()
	from, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.ManualCompaction = true })
	defer from.Close()
	to, _ := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.Cluster = loadingCluster{load: &load}
		o.ManualCompaction = true
	})
	defer to.Close()
	must(t, <-apply(from, mutate(t, []*schema.Table{def}, "partition 1 del=5/1000")).done)
	e, err := from.Export(ctx, def.ID, whole)
	must(t, err)
	defer e.Close()

	load = func() {
		in, err := to.NewIncoming(def.ID, nil)
		must(t, err)
		receive(t, e, in)
		must(t, to.Ingest(ctx, in))
	}
	c, err := to.table(def.ID).chooseCompaction(kindMajor, compact.Pick)
	must(t, err)
	if c != nil {
		must(t, c.run(ctx))
	}
	if got := to.TableStats()[0].Files; got != 1 {
		t.Errorf("the table has %d SSTables, want the one with the tombstone", got)
	}
}
