package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/store/response"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestNewestRowDecidesRead: reads by key, which may leave older files out, show what
// a scan shows, which leaves out nothing: over files whose timestamps overlap or
// not, with deletions, expiries and rows without a marker.
func TestNewestRowDecidesRead(t *testing.T) {
	testenv.Slow(t)
	for i, line := range []string{"k int | | v int, w text", "k int | c int | v int, w text",
		"k int | c int | s int static, v int, w text, m map<int,int>"} {
		for seed := range uint64(4) {
			def, err := rowtest.ParseTable(line)
			must(t, err)
			def.Keyspace, def.Name = "ks", fmt.Sprintf("t%d", i)
			def.ID[15] = byte(i)
			h := &settling{t: t, def: def, r: rand.New(rand.NewPCG(seed, uint64(i)))}
			o := tiny(vfstest.NewMem(), commitlog.Group, h.r)
			o.ManualCompaction = true
			o.MemtableBytes = 64 << 20
			o.LogBytesMax = 1 << 30
			h.s, err = Open(o, schemaOf(def), 1)
			must(t, err)
			for range 8 {
				h.write()
				h.compare()
				must(t, h.s.Flush(t.Context(), def.ID))
				h.compare()
			}
			must(t, h.s.Close())
		}
	}
}

type settling struct {
	t    *testing.T
	s    *Store
	def  *schema.Table
	r    *rand.Rand
	base int
}

func (h *settling) write() {
	if h.r.IntN(2) == 0 {
		h.base += 50 // all later than what came before
	}
	ts := func() int { return h.base + h.r.IntN(60) }
	for range 30 {
		var b strings.Builder
		fmt.Fprintf(&b, "partition %d", h.r.IntN(6))
		if h.r.IntN(15) == 0 {
			fmt.Fprintf(&b, " del=%d/%d", ts(), storeSecond)
		}
		c := ""
		if len(h.def.Clustering) > 0 {
			c = fmt.Sprint(" ", h.r.IntN(3))
		}
		if len(h.def.Statics) > 0 && h.r.IntN(3) == 0 {
			fmt.Fprintf(&b, "\nstatic s=%d@%d", h.r.IntN(9), ts())
		}
		fmt.Fprintf(&b, "\nrow%s", c)
		at := ts()
		switch h.r.IntN(6) {
		case 0:
		case 1:
			fmt.Fprintf(&b, " live=%d!60/%d", at, storeSecond+h.r.IntN(3)-1)
		case 2:
			fmt.Fprintf(&b, " del=%d/%d", at, storeSecond)
		default:
			fmt.Fprintf(&b, " live=%d", at)
		}
		if h.r.IntN(4) > 0 {
			fmt.Fprintf(&b, " v=%d@%d", h.r.IntN(99), ts())
		}
		if n := h.r.IntN(8); n > 1 {
			fmt.Fprintf(&b, " w=x@%d", ts())
		} else if n == 1 {
			fmt.Fprintf(&b, " w=~@%d/%d", ts(), storeSecond)
		}
		if len(h.def.Statics) > 0 && h.r.IntN(3) > 0 {
			fmt.Fprintf(&b, " m[%d]=%d@%d", h.r.IntN(2), h.r.IntN(9), ts())
		}
		must(h.t, <-apply(h.s, mutate(h.t, []*schema.Table{h.def}, b.String())).done)
	}
}

// compare reads each key whole, and row by row, with each choice of columns.
func (h *settling) compare() {
	h.t.Helper()
	masks := [][]bool{nil, {true, false, false}, {false, true, false}, {true, true, false}, {false, false, true}}
	for i, regulars := range append(masks, masks...) {
		all := everything(h.def)
		if regulars != nil {
			regulars = regulars[:len(h.def.Regulars)]
		}
		all.Filter.Regulars = regulars
		if i >= len(masks) {
			all.Filter.Statics = make([]bool, len(h.def.Statics))
		}
		want := h.read(all)
		var got []string
		for k := range 6 {
			c := everything(h.def)
			c.Filter = all.Filter
			key := []byte{0, 0, 0, byte(k)}
			c.Keys = []row.Key{{Prefix: murmur.Prefix(key), Bytes: key}}
			whole := h.read(c)
			got = append(got, whole...)
			if len(h.def.Clustering) == 0 {
				continue
			}
			var rows []string
			for i := range 3 {
				_, cl := row.AppendClustering(nil, h.def, [][]byte{{0, 0, 0, byte(i)}})
				n := len(cl.Order) - 1
				c.Filter.Slices = []row.Slice{{Start: append(slices.Clone(cl.Order[:n]), 0x20),
					End: append(slices.Clone(cl.Order[:n]), 0x60)}}
				rows = append(rows, h.read(c)...)
			}
			slices.Sort(rows)
			slices.Sort(whole)
			if !slices.Equal(rows, whole) {
				h.t.Fatalf("key %d by rows:\n%s\nwhole:\n%s", k, strings.Join(rows, "\n"), strings.Join(whole, "\n"))
			}
		}
		slices.Sort(want)
		slices.Sort(got)
		if !slices.Equal(want, got) {
			h.t.Fatalf("%s %v: by key:\n%s\nby scan:\n%s", h.def.Name, regulars, strings.Join(got, "\n"),
				strings.Join(want, "\n"))
		}
	}
}

// read gives what a reader sees, a line for each row.
func (h *settling) read(c *row.Command) (out []string) {
	h.t.Helper()
	ps, err := h.s.Read(c, Blocking)
	must(h.t, err)
	live := row.Visible(ps, c, true, nil)
	for {
		p, err := live.Next()
		must(h.t, err)
		if p == nil {
			break
		}
		kept, err := row.Buffer(p)
		must(h.t, err)
		if kept.Static != nil && len(kept.Static.Cells) == 0 {
			kept.Static = nil // that it lives, by columns not asked for, says nothing about rows
		}
		for _, u := range kept.Rows {
			one := *kept
			one.Rows = []row.Unfiltered{u}
			b, err := rowtest.PrintAll(nil, h.def, row.BufferedPartitions(false, &one))
			must(h.t, err)
			out = append(out, strings.ReplaceAll(string(b), "\n", " "))
		}
	}
	must(h.t, live.Close())
	return out
}

// TestOlderSSTablesAreSkipped: a row that was written again and again is read
// from its newest file.
func TestOlderSSTablesAreSkipped(t *testing.T) {
	def, err := rowtest.ParseTable("k int | | v int, w text")
	must(t, err)
	def.Keyspace, def.Name = "ks", "t"
	o := tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.PieceBytes = 0
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	for v := range 6 {
		must(t, <-apply(s, mutate(t, []*schema.Table{def},
			fmt.Sprintf("partition 1\nrow live=%d v=%d@%d w=x@%d", v, v, v, v))).done)
		must(t, s.Flush(t.Context(), def.ID))
	}
	key := []byte{0, 0, 0, 1}
	c := &row.Command{Table: def, Now: storeSecond, Keys: []row.Key{{Prefix: murmur.Prefix(key), Bytes: key}},
		Filter: row.Filter{Slices: row.AllRows()}}
	h := &settling{t: t, s: s, def: def}
	if got := h.read(c); len(got) != 1 || !strings.Contains(got[0], "v=5@5") {
		t.Errorf("read = %q, want one result with v=5@5", got)
	}
	if n := s.Caches.blocks.Stats().Misses; n != 2 { // its part of the index, its chunk of data
		t.Errorf("%d blocks were loaded", n)
	}
	must(t, s.Close())
}

func TestDeletedPartitionSkipsOlderSSTables(t *testing.T) {
	def, err := rowtest.ParseTable("k int | c int | s int static, v int")
	must(t, err)
	def.Keyspace, def.Name = "ks", "t"
	o := tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	for _, text := range []string{"\nrow 1 v=1@1", "\nrow 2 v=2@2", " del=5/100", "\nrow 3 v=3@6"} {
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 1"+text)).done)
		must(t, s.Flush(t.Context(), def.ID))
	}
	key := []byte{0, 0, 0, 1}
	c := &row.Command{Table: def, Now: storeSecond, Keys: []row.Key{{Prefix: murmur.Prefix(key), Bytes: key}},
		Filter: row.Filter{Slices: row.AllRows()}, Sources: new(row.Sources)}
	h := &settling{t: t, s: s, def: def}
	if got := h.read(c); len(got) != 1 || c.Sources.Skipped != 2 {
		t.Errorf("got %q from %v, want one row, and two skipped SSTables", got, c.Sources)
	}
	must(t, s.Close())
}

// TestRowsLiveByAnyColumn: a row without a marker lives by a column that nobody
// asks for, in memory and in a file.
func TestRowsLiveByAnyColumn(t *testing.T) {
	def, err := rowtest.ParseTable("k int | c int | v int, w text")
	must(t, err)
	def.Keyspace, def.Name = "ks", "t"
	o := tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	must(t, <-apply(s, mutate(t, []*schema.Table{def},
		"partition 1\nrow 1 v=7@5\nrow 2 w=~@6/100\nrow 3 live=4 v=8@4")).done)
	c := everything(def)
	c.Filter.Regulars = []bool{false, true}
	for _, where := range []string{"memory", "a file"} {
		got := rowsOf(t, def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c)
		if n := strings.Count(got, "row "); n != 2 || strings.Contains(got, "v=") {
			t.Errorf("in %s:\n%s", where, got)
		}
		must(t, s.Flush(t.Context(), def.ID))
	}
	must(t, s.Close())
}

// A read by key has the digest of a scan of that key, which skips no SSTable. Unlike the live rows, the digest also shows
// a missing tombstone, which the coordinator would need for the rows of other replicas.
func TestSkippedSSTablesDoNotChangeDigests(t *testing.T) {
	counters, err := rowtest.ParseTable("k int | c1 text, c2 int desc | s counter static, v counter")
	must(t, err)
	for _, seed := range testenv.ShortSeedList(6, 30) {
		w := &words{r: rand.New(rand.NewPCG(seed, 3)), ordered: true}
		def, line := definition(t, int(seed%3), 0), func() string { return w.line("") }
		if seed%2 == 0 {
			def, line = counters, w.counterLine
		}
		o := tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(seed, 4)))
		o.ManualCompaction = true
		o.RowCacheBytes = 1 << 20
		s, err := Open(o, schemaOf(def), 1)
		must(t, err)
		for range 30 {
			w.last -= w.r.IntN(4) // so that timestamps tie, and those of SSTables overlap
			text := "partition 1\n" + line()
			if w.r.IntN(4) == 0 {
				text = fmt.Sprintf("partition 1 del=%d/%d", w.ts(), deletedSecond-w.r.IntN(3))
			}
			must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
			if w.r.IntN(2) == 0 {
				must(t, s.Flush(t.Context(), def.ID))
			}
			for range 4 {
				c := w.command(def)
				want := respond(t, s, c)
				key := []byte{0, 0, 0, 1}
				c.Keys = []row.Key{{Prefix: murmur.Prefix(key), Bytes: key}}
				if got := respond(t, s, c); got.Digest != want.Digest {
					t.Fatalf("seed %d, after %q, %+v: by key %x, by scan %x", seed, text, c.Filter, got.Data, want.Data)
				}
			}
		}
		must(t, s.Close())
	}
}

func (w *words) counterLine() string {
	at := fmt.Sprintf("row a,%d v", w.r.IntN(2))
	if w.r.IntN(3) == 0 {
		at = "static s"
	}
	if w.r.IntN(5) == 0 {
		return fmt.Sprintf("%s=~@%d/%d", at, w.ts(), deletedSecond)
	}
	return fmt.Sprintf("%s=#0x%x@%d", at, row.AppendCounterDelta(nil, 1+w.r.Int64N(99)), w.ts())
}

// command returns a scan with a random filter.
func (w *words) command(def *schema.Table) *row.Command {
	c := everything(def)
	c.Filter.Reversed = w.r.IntN(2) == 0
	if w.r.IntN(2) == 0 {
		c.Filter.Statics, c.Filter.Regulars = row.NoColumns(def)
		c.Filter.Select(def.Column("v"))
	}
	if size := w.r.IntN(3); size > 0 {
		prefix := [][]byte{[]byte("a"), {0, 0, 0, byte(w.r.IntN(5))}}[:size]
		_, from := row.AppendBound(nil, def, prefix, false)
		_, to := row.AppendBound(nil, def, prefix, true)
		c.Filter.Slices = []row.Slice{{Start: from.Order, StartValues: from.Values, StartSize: size, End: to.Order,
			EndValues: to.Values, EndSize: size}}
	}
	return c
}

func respond(t *testing.T, s *Store, c *row.Command) *response.Response {
	t.Helper()
	ps, err := s.Read(c, Blocking)
	must(t, err)
	a := new(response.Response)
	must(t, a.Write(ps, c, response.Options{Data: true, Digest: true}))
	must(t, ps.Close())
	return a
}
