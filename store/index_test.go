package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/sstable"
)

var testIndexes = []schema.Index{{Name: "by_v", Column: "v"}, {Name: "by_w", Column: "w"}, {Name: "by_s", Column: "s"},
	{Name: "by_value", Column: "m", Part: "values"}, {Name: "by_key", Column: "m", Part: "keys"},
	{Name: "by_entry", Column: "m", Part: "entries"}}

// indexed is one history of a table whose indexes come and go.
type indexed struct {
	t     *testing.T
	r     *rand.Rand
	mem   *vfstest.Mem
	s     *Store
	def   *schema.Table
	epoch uint64
	words words
	// manual: entries are made by steps only, so that many files have none for long.
	manual        bool
	fanout        int64
	pointReadRows int // if it is small, reads by key use an index too
	// narrowed counts the rows that reads by key have found through an index.
	narrowed int
	// failing makes the creation of SSTables fail.
	failing atomic.Bool
}

func (h *indexed) options() Options {
	disk := vfstest.NewFaulty(h.mem, func(op vfstest.Op) vfstest.Fault {
		if h.failing.Load() && op.Kind == vfstest.OpCreate && strings.HasSuffix(op.Name, "Data.db") {
			return vfstest.Fault{Err: syscall.EMFILE}
		}
		return vfstest.Fault{}
	})
	o := tiny(disk, commitlog.Group, h.r)
	o.ManualCompaction = true
	o.IndexSortBytes = 512 << 10
	o.manualIndexing = h.manual
	o.IndexFanout = h.fanout
	o.PointReadRows = h.pointReadRows
	return o
}

// redefine gives the table some of the indexes.
func (h *indexed) redefine() {
	next := *h.def
	next.Indexes = nil
	for _, x := range testIndexes {
		if h.r.IntN(4) > 0 {
			next.Indexes = append(next.Indexes, x)
		}
	}
	h.def = next.Finish()
	h.epoch++
	must(h.t, h.s.SetSchema(schemaOf(h.def), h.epoch))
}

// failFlush runs a flush that cannot write. Each such flush leaves one more inactive memtable, which reads must
// include until a later flush succeeds.
func (h *indexed) failFlush() {
	t := h.s.table(h.def.ID)
	// The lock keeps background flushes out. After a failure of one of those, the store would refuse writes.
	must(h.t, t.filesMutex.LockContext(context.Background()))
	defer t.filesMutex.Unlock()
	h.failing.Store(true)
	defer h.failing.Store(false)
	if err := t.flushLocked(); !errors.Is(err, syscall.EMFILE) {
		must(h.t, err) // an empty memtable needs no SSTable
	}
}

func (h *indexed) step() {
	ctx := context.Background()
	switch h.r.IntN(28) {
	case 8, 9, 10, 11:
		h.failFlush()
	case 0, 1, 2:
		must(h.t, h.s.Flush(ctx, h.def.ID))
	case 3:
		must(h.t, h.s.Compact(ctx, h.def.ID))
	case 4:
		image := h.mem
		if h.r.IntN(2) == 0 {
			image = h.mem.Crash(h.r)
		}
		must(h.t, h.s.Close())
		h.mem = image
		var err error
		h.s, err = Open(h.options(), schemaOf(h.def), h.epoch)
		must(h.t, err)
	case 5:
		h.redefine()
	case 6:
		must(h.t, h.s.table(h.def.ID).buildIndexes(ctx, nil, nil))
	case 7:
		if h.r.IntN(5) == 0 || h.manual {
			must(h.t, h.s.Truncate(ctx, h.def.ID))
		}
	default:
		must(h.t, <-apply(h.s, mutate(h.t, []*schema.Table{h.def}, h.words.say(""))).done)
	}
}

func number(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

func (h *indexed) predicates() []row.Predicate {
	of, n := h.def.Column, number(h.r.IntN(9))
	switch h.r.IntN(10) {
	case 8:
		return []row.Predicate{{Column: of("v"), Values: [][]byte{n, number(3)}},
			{Column: of("m"), Op: row.ContainsKey, Values: [][]byte{number(h.r.IntN(4))}}}
	case 0:
		return []row.Predicate{{Column: of("v"), Op: row.Greater, Values: [][]byte{n}}}
	case 1:
		return []row.Predicate{{Column: of("v"), Op: row.GreaterOrEqual, Values: [][]byte{number(h.r.IntN(4))}},
			{Column: of("v"), Op: row.Less, Values: [][]byte{n}}}
	case 2:
		return []row.Predicate{{Column: of("v"), Values: [][]byte{n, number(3)}}}
	case 3:
		return []row.Predicate{{Column: of("w"), Op: row.Less, Values: [][]byte{[]byte("k")}}}
	case 4:
		return []row.Predicate{{Column: of("s"), Values: [][]byte{n}}}
	case 5:
		return []row.Predicate{{Column: of("m"), Op: row.Contains, Values: [][]byte{[]byte("y")}}}
	case 6:
		return []row.Predicate{{Column: of("m"), Op: row.ContainsKey, Values: [][]byte{number(h.r.IntN(4))}}}
	case 7:
		return []row.Predicate{{Column: of("m"), Element: number(h.r.IntN(4)), Values: [][]byte{[]byte("z")}}}
	}
	return []row.Predicate{{Column: of("v"), Values: [][]byte{n}},
		{Column: of("w"), Op: row.Greater, Values: [][]byte{[]byte("c")}}}
}

// compare reads by an index, a few rows at a time, and by going through all rows.
func (h *indexed) compare() (found int) {
	predicates := h.predicates()
	for h.r.IntN(3) == 0 {
		// CQL allows a column only one value, or one bound on each side.
		more := h.predicates()
		isRepeated := func(p row.Predicate) bool {
			return !p.Column.IsComplex() &&
				slices.ContainsFunc(predicates, func(q row.Predicate) bool { return q.Column == p.Column })
		}
		predicates = append(predicates, slices.DeleteFunc(more, isRepeated)...)
	}
	h.r.Shuffle(len(predicates), func(i, j int) { predicates[i], predicates[j] = predicates[j], predicates[i] })
	h.compareByKey(predicates)
	return h.compareBy(predicates, 6)
}

// compareByKey reads each partition by its key, from a random row on.
func (h *indexed) compareByKey(predicates []row.Predicate) {
	all := everything(h.def)
	ps, err := h.s.Read(all, Blocking)
	must(h.t, err)
	for v := row.Visible(ps, all, false, nil); ; {
		p, err := v.Next()
		must(h.t, err)
		if p == nil {
			break
		}
		c := everything(h.def)
		c.Keys = []row.Key{{Prefix: p.Key().Prefix, Bytes: slices.Clone(p.Key().Bytes)}}
		c.Predicates = predicates
		rowLines(h.t, h.def, p, func(r *row.Row) {
			bounds := row.RowSlice(h.def, r.Clustering)
			switch h.r.IntN(12) {
			case 0:
				c.After = slices.Clone(r.Clustering.Order)
			case 1:
				c.Filter.Slices = []row.Slice{{Start: bounds.Start}}
			case 2:
				c.Filter.Slices = []row.Slice{{Start: c.Filter.Slices[0].Start, End: bounds.End}}
			}
		})
		unfiltered := c.WithoutPredicates()
		want := rowsOf(h.t, h.def, func() (row.Partitions, error) { return h.s.Read(&unfiltered, Blocking) }, c)
		c.Sources = new(row.Sources)
		if got := rowsOf(h.t, h.def, func() (row.Partitions, error) { return h.s.Read(c, Blocking) }, c); got != want {
			h.t.Errorf("%+v in partition %x: by index (-), of all (+)\n%s", predicates, c.Keys[0].Bytes,
				difference(got, want))
		}
		if len(c.Sources.Indexes) > 0 {
			h.narrowed += strings.Count(want, "\n")
		}
	}
	must(h.t, ps.Close())
}

func (h *indexed) compareBy(predicates []row.Predicate, pageMax int) (found int) {
	c := everything(h.def)
	c.Predicates = predicates
	all := c.WithoutPredicates()
	want := rowsOf(h.t, h.def, func() (row.Partitions, error) { return h.s.Read(&all, Blocking) }, c)
	if h.s.table(h.def.ID).indexes.For(c) != nil {
		found = strings.Count(want, "\n")
	}
	c.Limits.Rows = 1 + h.r.IntN(pageMax)
	var got strings.Builder
	for {
		ps, err := h.s.Read(c, Blocking)
		must(h.t, err)
		count, v := 0, row.Visible(ps, c, false, nil)
		var key row.Key
		var after []byte
		for {
			p, err := v.Next()
			must(h.t, err)
			if p == nil {
				break
			}
			for _, line := range rowLines(h.t, h.def, p, func(r *row.Row) {
				count++
				key = row.Key{Prefix: p.Key().Prefix, Bytes: append([]byte(nil), p.Key().Bytes...)}
				after = append([]byte(nil), r.Clustering.Order...)
			}) {
				got.WriteString(line)
			}
		}
		must(h.t, v.Close())
		if count < c.Limits.Rows {
			break
		}
		c.Start, c.After = row.KeyBound(key, true), after
	}
	if got.String() != want {
		h.t.Errorf("%+v of %v: by index (-), of all (+)\n%s", c.Predicates, h.def.Indexes,
			difference(got.String(), want))
	}
	return found
}

// TestReadsByIndex: wherever rows and their entries lie, and whether there are
// entries at all, a read by an index finds what a look at all rows finds.
func TestReadsByIndex(t *testing.T) {
	narrowed := 0
	for _, seed := range testenv.SeedList(6) {
		found := 0
		h := &indexed{t: t, r: rand.New(rand.NewPCG(seed, 31)), mem: vfstest.NewMem(), def: definition(t, 0, 864000),
			epoch: 1, manual: seed%2 == 1, fanout: int64(seed % 3), pointReadRows: int(seed+1) % 4}
		h.words = words{r: h.r, filler: 30}
		var err error
		h.s, err = Open(h.options(), schemaOf(h.def), 1)
		must(t, err)
		h.redefine()
		for i := range 150 {
			h.step()
			found += h.compare()
			if t.Failed() {
				t.Fatalf("seed %d, step %d", seed, i)
			}
		}
		must(t, h.s.Close())
		if found == 0 {
			t.Errorf("seed %d: nothing was found by an index", seed)
		}
		narrowed += h.narrowed
	}
	if narrowed == 0 {
		t.Error("no read by key has found a row through an index")
	}
}

// TestSeveralIndexes: a read by two or three indexes finds what a look at all rows finds, also where the
// columns of a row lie in different files, and entries fill many blocks or are long.
func TestSeveralIndexes(t *testing.T) {
	h := &indexed{t: t, r: rand.New(rand.NewPCG(1, 33)), mem: vfstest.NewMem(), def: definition(t, 0, 864000), epoch: 1}
	h.def.Indexes = []schema.Index{testIndexes[0], testIndexes[1], testIndexes[4]}
	o := h.options()
	o.MemtableBytes, o.LogBytesMax = 64<<20, 16<<20
	var err error
	h.s, err = Open(o, schemaOf(h.def.Finish()), 1)
	must(t, err)
	for source := range 4 {
		for k := range 900 {
			text := fmt.Sprint("partition ", k)
			for i := range 1 + k%50/49*25 {
				cell := []string{"v=%d@%d", "w=w%d@%d", "m[%d]=z@%d"}[(source+k+i)%3]
				text += fmt.Sprintf("\nrow %s,%d "+cell, strings.Repeat("a", 1+k%7/6*200), i, h.r.IntN(3)*h.r.IntN(4),
					source+1)
			}
			must(t, <-apply(h.s, mutate(t, []*schema.Table{h.def}, text)).done)
		}
		if source < 3 {
			must(t, h.s.Flush(context.Background(), h.def.ID))
		}
	}
	for i, n := range []int{0, 0, 0, 1, 2, 6, 5} {
		some := []row.Predicate{{Column: h.def.Column("v"), Values: [][]byte{number(n), number(3)}[:1+i%2]},
			{Column: h.def.Column("w"), Values: [][]byte{[]byte("w0")}},
			{Column: h.def.Column("m"), Op: row.ContainsKey, Values: [][]byte{number(0)}}}[:2+i%3/2]
		if found := h.compareBy(some, 40); found == 0 && n == 0 {
			t.Errorf("%+v find nothing", some)
		}
	}
	c := everything(h.def)
	c.Predicates = []row.Predicate{{Column: h.def.Column("v"), Values: [][]byte{number(0)}},
		{Column: h.def.Column("w"), Values: [][]byte{[]byte("w0")}}}
	c.Sources = new(row.Sources)
	ps, err := h.s.Read(c, Blocking)
	must(t, err)
	if len(c.Sources.Indexes) != 2 {
		t.Errorf("the indexes were not intersected: %v", c.Sources)
	}
	must(t, errors.Join(ps.Close(), h.s.Close()))
}

// TestEntriesNeedFingerprint replaces an SSTable with another of the same name, without a drain. The entries of the old
// one must not be used, but rebuilt.
func TestEntriesNeedFingerprint(t *testing.T) {
	ctx := t.Context()
	def := *definition(t, 0, 864000)
	def.Indexes = testIndexes[:1]
	flushed := func(value int) *offline {
		o := &offline{t: t, mem: vfstest.NewMem(), def: def.Finish()}
		s, err := o.open(o.mem)
		must(t, err)
		must(t, s.table(def.ID).buildIndexes(ctx, nil, nil))
		o.dir = s.DataDirs(def.ID)[0]
		must(t, put(t, s, o.def, 1, value))
		must(t, errors.Join(s.Flush(ctx, def.ID), s.Close()))
		return o
	}
	o, other := flushed(1), flushed(2)
	s, err := o.open(o.mem)
	must(t, err)
	if !hasEntries(t, s, def.ID) {
		t.Fatal("a restart has discarded the entries of an unchanged SSTable")
	}
	must(t, s.Close())

	other.each(o.dir, "", func(name string) {
		if strings.HasPrefix(name, "nb-") {
			b, err := vfs.ReadFile(other.mem, o.dir+"/"+name, 1<<20)
			must(t, errors.Join(err, vfs.WriteFile(o.mem, o.dir+"/"+name, b)))
		}
	})
	// The manifest would notice the other SSTable.
	removeManifests(t, o.mem)
	s, err = o.open(o.mem)
	must(t, err)
	defer s.Close()
	if hasEntries(t, s, def.ID) {
		t.Error("the entries of the old SSTable are in use")
	}
	must(t, s.table(def.ID).buildIndexes(ctx, nil, nil))
	c := everything(o.def)
	c.Predicates = []row.Predicate{{Column: o.def.Column("v"), Values: [][]byte{number(2)}}}
	rows := rowsOf(t, o.def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c)
	if !hasEntries(t, s, def.ID) || rows == "" {
		t.Error("the index does not find the row of the new SSTable")
	}
}

// hasEntries reports whether the first SSTable of a table has entries for its first index.
func hasEntries(t *testing.T, s *Store, id schema.TableID) bool {
	table := s.table(id)
	set := table.indexes.Entries(table.version.Load().files[0], table.indexes.All()[0])
	if set != nil {
		must(t, set.Unref())
	}
	return set != nil
}

// TestEntriesOfAnotherFile: a table that was emptied begins again with the names of its
// first files. Entries of those that a power cut brings back are not taken for theirs.
func TestEntriesOfAnotherFile(t *testing.T) {
	h := &indexed{t: t, r: rand.New(rand.NewPCG(1, 33)), mem: vfstest.NewMem(), def: definition(t, 0, 864000), epoch: 1,
		manual: true}
	cut := func(indexes []schema.Index) {
		if h.s != nil {
			image := h.mem.CrashNone()
			must(t, h.s.Close())
			h.mem = image
		}
		next := *h.def
		next.Indexes = indexes
		h.def = next.Finish()
		h.epoch++
		var err error
		h.s, err = Open(h.options(), schemaOf(h.def), h.epoch)
		must(t, err)
	}
	write := func(v int) {
		must(t, <-apply(h.s, mutate(t, []*schema.Table{h.def}, fmt.Sprintf("partition 1\nrow a,1 v=%d@1\n", v))).done)
		must(t, h.s.Flush(context.Background(), h.def.ID))
	}
	cut(testIndexes[:1])
	write(1)
	must(t, h.s.table(h.def.ID).buildIndexes(context.Background(), nil, nil))
	must(t, h.s.Truncate(context.Background(), h.def.ID))
	cut(nil)
	write(2)
	cut(testIndexes[:1])
	c := everything(h.def)
	c.Predicates = []row.Predicate{{Column: h.def.Column("v"), Values: [][]byte{number(2)}}}
	if got := rowsOf(t, h.def, func() (row.Partitions, error) { return h.s.Read(c, Blocking) }, c); got == "" {
		t.Error("the row is not found by the index")
	}
	must(t, h.s.Close())
}

// TestManyEntries checks that no entry is missing when a build sorts on disk and a range is read from buckets.
func TestManyEntries(t *testing.T) {
	h := &indexed{t: t, r: rand.New(rand.NewPCG(1, 32)), mem: vfstest.NewMem(), def: definition(t, 0, 864000), epoch: 1}
	o := h.options()
	o.MemtableBytes = 64 << 20
	o.IndexSortBytes = 128 << 10
	o.IndexFanout = 2
	o.manualIndexing = true
	runs, runsMax := 0, 0
	o.FS = vfstest.NewFaulty(o.FS, func(op vfstest.Op) vfstest.Fault {
		if strings.Contains(op.Name, "/sorting-") && strings.HasSuffix(op.Name, "Data.db") {
			runs += map[vfstest.OpKind]int{vfstest.OpCreate: 1, vfstest.OpRemove: -1}[op.Kind]
			runsMax = max(runsMax, runs)
		}
		return vfstest.Fault{}
	})
	var err error
	h.s, err = Open(o, schemaOf(h.def), 1)
	must(t, err)
	rows := 40_500
	for k := 0; k < rows; k += 500 {
		var text strings.Builder
		fmt.Fprintf(&text, "partition %d\n", k)
		for i := range 500 {
			fmt.Fprintf(&text, "row a,%d v=%d@1\n", i, i%100)
		}
		must(t, <-apply(h.s, mutate(t, []*schema.Table{h.def}, text.String())).done)
	}
	must(t, h.s.Flush(context.Background(), h.def.ID))
	h.def.Indexes = testIndexes[:1]
	h.epoch++
	def := *h.def
	must(t, h.s.SetSchema(schemaOf(def.Finish()), h.epoch))
	must(t, h.s.table(def.ID).buildIndexes(context.Background(), nil, nil))
	if runs != 0 || runsMax < 5 || runsMax > 16 {
		t.Errorf("the sort had up to %d runs at once, and left %d behind", runsMax, runs)
	}
	for text, p := range map[string]row.Predicate{"all": {Column: def.Column("v"), Op: row.GreaterOrEqual,
		Values: [][]byte{number(0)}},
		"one": {Column: def.Column("v"), Values: [][]byte{number(7)}}} {
		c := everything(&def)
		c.Predicates = []row.Predicate{p}
		began := time.Now()
		ps, err := h.s.Read(c, Blocking)
		must(t, err)
		if _, ok := ps.(*indexRead); !ok {
			t.Fatalf("%s: read by %T", text, ps)
		}
		want := rows
		if text == "one" {
			want /= 100
		}
		got := 0
		for v := row.Visible(ps, c, false, nil); ; {
			p, err := v.Next()
			must(t, err)
			if p == nil {
				break
			}
			got += len(rowLines(t, &def, p, nil))
		}
		must(t, ps.Close())
		if got != want {
			t.Errorf("%s: %d rows, want %d", text, got, want)
		}
		t.Logf("%s: %d rows in %v", text, got, time.Since(began))
	}
	must(t, h.s.Close())
}

// TestCorruptIndexEntries: once a read has found that the entries of an index are corrupt, reads look through the rows,
// and the entries are made again.
func TestCorruptIndexEntries(t *testing.T) {
	h := &indexed{t: t, r: rand.New(rand.NewPCG(1, 34)), mem: vfstest.NewMem(), def: definition(t, 0, 864000), epoch: 1,
		manual: true}
	next := *h.def
	next.Indexes = testIndexes[:1]
	h.def = next.Finish()
	open := func() {
		var err error
		h.s, err = Open(h.options(), schemaOf(h.def), h.epoch)
		must(t, err)
	}
	open()
	must(t, <-apply(h.s, mutate(t, []*schema.Table{h.def}, "partition 1\nrow a,1 v=2@1\n")).done)
	must(t, h.s.Flush(context.Background(), h.def.ID))
	must(t, h.s.table(h.def.ID).buildIndexes(context.Background(), nil, nil))
	entries := func() *sstable.Table {
		table := h.s.table(h.def.ID)
		v := table.acquireVersion()
		defer v.release()
		set := table.indexes.Entries(v.files[0], table.indexes.All()[0])
		if set != nil {
			must(t, set.Unref())
		}
		return set
	}
	name := entries().Path()
	must(t, h.s.Close())
	b, err := vfs.ReadFile(h.mem, name, 1<<20)
	must(t, err)
	b[len(b)/2] ^= 1
	must(t, vfs.WriteFile(h.mem, name, b))

	open()
	c := everything(h.def)
	c.Predicates = []row.Predicate{{Column: h.def.Column("v"), Values: [][]byte{number(2)}}}
	read := func() (row.Partitions, error) { return h.s.Read(c, Blocking) }
	ps, err := read()
	must(t, err)
	_, err = ps.Next()
	if err = errors.Join(err, ps.Close()); !errors.Is(err, sstable.ErrCorrupt) {
		t.Fatalf("the read that finds the corruption: %v", err)
	}
	if rowsOf(t, h.def, read, c) == "" {
		t.Error("the next read does not find the row")
	}
	must(t, h.s.table(h.def.ID).buildIndexes(context.Background(), nil, nil))
	if set := entries(); set == nil || set.Verify(true) != nil || rowsOf(t, h.def, read, c) == "" {
		t.Error("the entries were not made again")
	}
	must(t, h.s.Close())
}

// TestDropIndexDuringCompaction drops an index while a compaction is about to write its entries.
func TestDropIndexDuringCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var compacting atomic.Bool
		resume := make(chan struct{})
		mem := vfstest.NewMem()
		logger, log := testlog.New()
		s, plain := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
			isEntries := strings.Contains(op.Name, "/indexes/") && strings.HasSuffix(op.Name, "Data.db")
			if isEntries && compacting.CompareAndSwap(true, false) {
				<-resume
			}
			return vfstest.Fault{}
		}), func(o *Options) { o.Log = logger })
		defer s.Close()
		def := *plain
		def.Indexes = testIndexes[:1]
		must(t, s.SetSchema(schemaOf(def.Finish()), 2))
		for key := range 2 {
			must(t, put(t, s, plain, key, 1))
			must(t, s.Flush(t.Context(), def.ID))
			synctest.Wait()
		}
		compacting.Store(true)
		compacted := make(chan error)
		go func() { compacted <- s.Compact(t.Context(), def.ID) }()
		synctest.Wait()
		must(t, s.SetSchema(schemaOf(plain), 3))
		synctest.Wait()
		close(resume)
		must(t, <-compacted)
		synctest.Wait()
		left, _ := mem.List(s.DataDirs(def.ID)[0] + "/indexes") // it may be gone
		if len(left) > 0 || strings.Contains(log.String(), "cannot") {
			t.Errorf("the entries of %v are left, and the log has %s", left, log.String())
		}
	})
}
