package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/store/response"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

// timeSeries is a table whose SSTables cover consecutive, partly overlapping, ranges of its first clustering column.
type timeSeries struct {
	t   *testing.T
	s   *Store
	def *schema.Table
	r   *rand.Rand
	// mode is that of respond.
	mode ReadMode
}

const windowLength = 10 // of the first clustering column

func newTimeSeries(t *testing.T, columns string, seed uint64) *timeSeries {
	def, err := rowtest.ParseTable(columns)
	must(t, err)
	def.Keyspace, def.Name = "ks", "t"
	h := &timeSeries{t: t, def: def, r: rand.New(rand.NewPCG(seed, 1)), mode: Blocking}
	o := tiny(vfstest.NewMem(), commitlog.Group, h.r)
	o.ManualCompaction = true
	o.MemtableBytes = 64 << 20
	o.LogBytesMax = 1 << 30
	h.s, err = Open(o, schemaOf(def), 1)
	must(t, err)
	t.Cleanup(func() { must(t, h.s.Close()) })
	return h
}

func (h *timeSeries) apply(format string, args ...any) {
	must(h.t, <-apply(h.s, mutate(h.t, []*schema.Table{h.def}, fmt.Sprintf(format, args...))).done)
}

// writeWindow writes mostly within one window. Timestamps are unrelated to it, so any deletion may cover any row.
func (h *timeSeries) writeWindow(window int) {
	at := func() int { return window*windowLength + h.r.IntN(windowLength+2) }
	prefix := func(first int) string {
		if h.r.IntN(2) == 0 {
			return fmt.Sprint(first)
		}
		return fmt.Sprint(first, ",", h.r.IntN(3))
	}
	inclusive := func() string { return []string{"", "="}[h.r.IntN(2)] }
	for range 12 {
		partition := h.r.IntN(2)
		timestamp := h.r.IntN(100)
		deletion := fmt.Sprintf("del=%d/%d", timestamp, storeSecond)
		switch n := h.r.IntN(120); {
		case n == 0:
			h.apply("partition %d del=%d/%d", partition, timestamp/3, storeSecond)
		case n == 1:
			h.apply("partition %d\nstatic s=%d@%d", partition, window, timestamp)
		case n == 2:
			h.apply("partition %d\nrange * <%s%s %s", partition, inclusive(), prefix(at()), deletion)
		case n == 3:
			h.apply("partition %d\nrange >%s%s * %s", partition, inclusive(), prefix(at()), deletion)
		case n < 7:
			h.apply("partition %d\nstatic s=%d@%d", partition, window, timestamp)
		case n < 25:
			first := at() - 3
			h.apply("partition %d\nrange >%s%s <%s%s %s", partition, inclusive(), prefix(first), inclusive(),
				prefix(first+2+h.r.IntN(5)), deletion)
		case n < 35:
			h.apply("partition %d\nrow %d,%d %s", partition, at(), h.r.IntN(3), deletion)
		default:
			h.apply("partition %d\nrow %d,%d live=%d v=%d@%[4]d", partition, at(), h.r.IntN(3), timestamp, window)
		}
	}
}

func intValue(n int) []byte { return []byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)} }

// randomSlices returns up to three slices with whole or partial bounds, or sometimes all rows.
func (h *timeSeries) randomSlices(windows int) (wanted []row.Slice) {
	if h.r.IntN(4) == 0 {
		return row.AllRows()
	}
	var firsts []int
	for first := h.r.IntN(windows * windowLength); len(firsts) < 2*(1+h.r.IntN(3)) || len(firsts)%2 == 1; {
		firsts = append(firsts, first)
		first += 1 + h.r.IntN(windowLength)
	}
	if h.def.Clustering[0].Reversed {
		slices.Reverse(firsts)
	}
	bound := func(first int) (row.Clustering, int) {
		prefix := [][]byte{intValue(first), intValue(h.r.IntN(3))}[:1+h.r.IntN(2)]
		_, b := row.AppendBound(nil, h.def, prefix, h.r.IntN(2) == 0)
		return b, len(prefix)
	}
	for pair := range slices.Chunk(firsts, 2) {
		start, startSize := bound(pair[0])
		end, endSize := bound(pair[1])
		wanted = append(wanted, row.Slice{Start: start.Order, StartValues: start.Values, StartSize: startSize,
			End: end.Order, EndValues: end.Values, EndSize: endSize})
	}
	return wanted
}

func (h *timeSeries) respond(c *row.Command) (*response.Response, row.Sources) {
	var sources row.Sources
	c.Sources = &sources
	ps, err := h.s.Read(c, h.mode)
	must(h.t, err)
	answer := new(response.Response)
	must(h.t, answer.Write(ps, c, response.Options{Data: true, Digest: true}))
	must(h.t, h.s.Finish(ps, nil))
	return answer, sources
}

// respondFromAll is like respond for a range read, but skips nothing. It also returns the number of SSTables.
func (h *timeSeries) respondFromAll(c *row.Command) (*response.Response, int) {
	v := h.s.table(h.def.ID).acquireVersion()
	defer v.release()
	filter := c.FilterFor(c.Start.Key, nil) // a read that resumes has only that partition
	var from []row.Partitions
	for _, g := range v.memtables() {
		from = append(from, g.memtable.Range(h.def, c.Start, c.End, filter))
	}
	for _, file := range v.files {
		from = append(from, file.Range(c.Start, c.End, &filter, sstable.ReadOptions{Table: h.def}))
	}
	ps := row.MergePartitions(murmur.CompareTie, c.Filter.Reversed, from...)
	answer := new(response.Response)
	must(h.t, answer.Write(ps, c, response.Options{Data: true, Digest: true}))
	must(h.t, ps.Close())
	return answer, len(v.files)
}

// randomReads returns a read by key, a scan of that key and a full scan, all with the same filter and limit.
func (h *timeSeries) randomReads(windows int) map[string]*row.Command {
	key := intValue(h.r.IntN(2))
	k := row.Key{Prefix: murmur.Prefix(key), Bytes: key}
	scan := &row.Command{
		Table:  h.def,
		Now:    storeSecond,
		Start:  row.KeyBound(k, true),
		End:    row.KeyBound(k, true),
		Filter: row.Filter{Slices: h.randomSlices(windows), Reversed: h.r.IntN(2) == 0},
	}
	scan.Limits.Rows = []int{0, 1, 3}[h.r.IntN(3)]
	if h.r.IntN(4) > 0 {
		scan.Filter.SkipStatic = true
		scan.Filter.Statics, _ = row.NoColumns(h.def)
	}
	if laterPage := h.r.IntN(3) == 0; laterPage {
		_, last := row.AppendClustering(
			nil,
			h.def,
			[][]byte{intValue(h.r.IntN(windows * windowLength)), intValue(1)},
		)
		scan.Filter.Slices = row.SlicesAfter(nil, scan.Filter.Slices, last.Order, scan.Filter.Reversed)
	}
	byKey := *scan
	byKey.Keys = []row.Key{k}
	wholeRing := *scan
	wholeRing.Start, wholeRing.End = row.RangeBounds(token.Whole())
	return map[string]*row.Command{"read by key": &byKey, "scan": scan, "full scan": &wholeRing}
}

// TestSkippingByClusteringChangesNoResponse compares reads by key and scans with reads that open every SSTable.
func TestSkippingByClusteringChangesNoResponse(t *testing.T) {
	const windows = 8
	opened, present := map[string]int{}, map[string]int{}
	for seed := range uint64(12) {
		order := []string{"a int, b int", "a int desc, b int", "a int, b int desc"}[seed%3]
		h := newTimeSeries(t, "k int | "+order+" | s int static, v int", seed)
		for _, window := range h.r.Perm(windows) {
			must(t, h.s.Flush(t.Context(), h.def.ID))
			h.writeWindow(window)
		}
		for range 300 {
			for name, c := range h.randomReads(windows) {
				want, all := h.respondFromAll(c)
				got, some := h.respond(c)
				if got.Digest != want.Digest {
					t.Fatalf("seed %d, %s, %+v, limit %d: got\n%x\nwant\n%x", seed, name, c.Filter, c.Limits.Rows,
						got.Data, want.Data)
				}
				opened[name] += some.SSTables
				present[name] += all
			}
		}
	}
	for name, count := range opened {
		if count > present[name]*3/4 {
			t.Errorf("%s: opened %d of %d SSTables", name, count, present[name])
		}
	}
}

// TestStaticRowsAreSkippedInEverySource reads the same static row from small and large memtable records, an SSTable,
// and nowhere. All must give one digest, because replicas differ in where they have it.
func TestStaticRowsAreSkippedInEverySource(t *testing.T) {
	digests := map[string]bool{}
	for _, place := range []string{"nowhere", "small", "large", "SSTable"} {
		h := newTimeSeries(t, "k int | t int | s int static, v int", 1)
		static := "static s=1@1\n"
		if place == "nowhere" {
			static = ""
		}
		h.apply("partition 1\n%srow 1 live=1 v=1@1", static)
		if place == "large" {
			for i := range 1000 {
				h.apply("partition 1\nrow %d live=1 v=1@1", 2+i)
			}
		}
		if place == "SSTable" {
			must(t, h.s.Flush(t.Context(), h.def.ID))
		}

		c := &row.Command{Table: h.def, Now: storeSecond, Limits: row.Limits{Rows: 1},
			Keys: []row.Key{{Prefix: murmur.Prefix(intValue(1)), Bytes: intValue(1)}}}
		_, end := row.AppendBound(nil, h.def, [][]byte{intValue(1)}, true)
		c.Filter = row.Filter{Slices: []row.Slice{{End: end.Order}}, SkipStatic: true}
		c.Filter.Statics, _ = row.NoColumns(h.def)

		// A replica gets the command over the wire.
		find := func(schema.TableID) *schema.Table { return h.def }
		c, err := new(row.CommandReader).Read(row.AppendCommand(nil, c), find, murmur)
		must(t, err)
		answer, _ := h.respond(c)
		digests[fmt.Sprint(answer.Digest)] = true
		if len(digests) > 1 {
			t.Fatalf("%s: another digest, of %x", place, answer.Data)
		}
	}
}

func TestStaticValuesDoNotPreventSkipping(t *testing.T) {
	const windows = 8
	h := newTimeSeries(t, "k int | t int | s int static, v int", 1)
	for window := range windows {
		h.apply("partition 1\nstatic s=%d@%[1]d\nrow %d live=1 v=1@1", window, window*windowLength)
		must(t, h.s.Flush(t.Context(), h.def.ID))
	}

	_, from := row.AppendBound(nil, h.def, [][]byte{intValue((windows - 1) * windowLength)}, false)
	for skipStatic, want := range map[bool]int{true: 1, false: windows} {
		c := &row.Command{Table: h.def, Now: storeSecond,
			Keys:   []row.Key{{Prefix: murmur.Prefix(intValue(1)), Bytes: intValue(1)}},
			Filter: row.Filter{Slices: []row.Slice{{Start: from.Order}}, SkipStatic: skipStatic}}
		if _, sources := h.respond(c); sources.SSTables != want {
			t.Errorf("SkipStatic %v: %s, want %d SSTables", skipStatic, &sources, want)
		}
	}
}

func TestTimeSeriesReadOpensOnlyItsWindows(t *testing.T) {
	for _, windows := range []int{6, 60} {
		h := newTimeSeries(t, "k int | t int | s int static, v int", 1)
		for window := range windows {
			var rows strings.Builder
			for i := window * windowLength; i < (window+1)*windowLength; i++ {
				fmt.Fprintf(&rows, "\nrow %d live=%[1]d v=1@%[1]d", i)
			}
			h.apply("partition 1%s", &rows)
			must(t, h.s.Flush(t.Context(), h.def.ID))
		}
		_, from := row.AppendBound(nil, h.def, [][]byte{intValue(25)}, false)
		_, to := row.AppendBound(nil, h.def, [][]byte{intValue(40)}, false)
		for name, c := range map[string]struct {
			filter        row.Filter
			limit, opened int
		}{
			"a slice":            {row.Filter{Slices: []row.Slice{{Start: from.Order, End: to.Order}}}, 0, 2},
			"the latest row":     {row.Filter{Slices: row.AllRows(), Reversed: true}, 1, 1},
			"rows after a bound": {row.Filter{Slices: []row.Slice{{Start: from.Order}}}, 8, 2},
		} {
			command := &row.Command{Table: h.def, Now: storeSecond, Filter: c.filter,
				Keys: []row.Key{{Prefix: murmur.Prefix(intValue(1)), Bytes: intValue(1)}}}
			command.Limits.Rows = c.limit
			if _, sources := h.respond(command); sources.SSTables != c.opened || sources.Skipped != windows-c.opened {
				t.Errorf("%s of %d windows: %s, want %d SSTables", name, windows, &sources, c.opened)
			}
		}
		wanted := &row.Filter{Slices: []row.Slice{{Start: from.Order, End: to.Order}}}
		start, end := row.RangeBounds(token.Whole())
		v := h.s.table(h.def.ID).acquireVersion()
		scanned := v.runs.Range(start, end, wanted, sstable.ReadOptions{Table: h.def})
		if len(scanned) != 2 {
			t.Errorf("a scan of a slice of %d windows opens %d SSTables, want 2", windows, len(scanned))
		}
		must(t, row.MergePartitions(murmur.CompareTie, false, scanned...).Close())
		v.release()
	}
}
