package response_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/response"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

var murmur = token.Murmur3Partitioner{}

func answer(t testing.TB, ps Partitions, c *Command, o response.Options) *response.Response {
	t.Helper()
	o.Data, o.Digest = true, true
	a := new(response.Response)
	if err := a.Write(ps, c, o); err != nil {
		t.Fatal(err)
	}
	return a
}

func answersOf(a *response.Response, c *Command) *response.Reader {
	out := new(response.Reader)
	out.Reset(a.Data, c, murmur)
	return out
}

// TestResponses checks that a response shows the same data as its source, that encoding it again gives the same
// response, and that paging through truncated responses returns everything.
func TestResponses(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(1500) {
		r := rand.New(rand.NewPCG(seed, 11))
		store := rowtest.Partition(t, table, rowtest.RandomWrites(r, table, 1+r.IntN(25)))
		c := rowtest.RandomCommand(r, table)
		if r.IntN(2) == 0 {
			c.Filter.Regulars = rowtest.RandomMask(r, len(table.Regulars))
			c.Filter.Statics = rowtest.RandomMask(r, len(table.Statics))
		}
		source := func() Partitions { return BufferedPartitions(c.Filter.Reversed, store...) }
		want := rowtest.VisibleText(t, source(), c)
		o := response.Options{Selection: SelectionOptions{GCBefore: token.Times{Plus: 90 + r.Int64N(20)}}}
		whole := answer(t, source(), c, o)
		if got := rowtest.VisibleText(t, answersOf(whole, c), c); got != want {
			t.Fatalf("seed %d: responded\n%swant\n%s", seed, got, want)
		}
		if again := answer(t, answersOf(whole, c), c, o); again.Digest != whole.Digest {
			t.Fatalf("seed %d: responding from a response changed the digest", seed)
		}
		c.Limits.Rows = r.IntN(3)
		c.Limits.PerPartition = r.IntN(3)
		if r.IntN(2) == 0 {
			o.BytesMax = 1 + r.IntN(100)
			o.EndsAtMarkers = r.IntN(4) > 0
		}
		if got := readOn(t, source, c, o); got != want {
			t.Fatalf("seed %d: limits %+v, %d bytes: piece by piece\n%swant\n%s", seed, c.Limits, o.BytesMax, got, want)
		}
	}
}

// readOn returns what a client sees of all pages.
func readOn(t *testing.T, source func() Partitions, c *Command, o response.Options) string {
	t.Helper()
	unlimited := *c
	unlimited.Limits = Limits{}
	return rowtest.VisibleText(t, BufferedPartitions(c.Filter.Reversed, pagesOf(t, source, c, o)...), &unlimited)
}

// pagesOf pages through truncated responses, passing each command through the codec, and returns their rows as at most
// one partition.
func pagesOf(t *testing.T, source func() Partitions, c *Command, o response.Options) []*Buffered {
	t.Helper()
	at := *c
	var all Buffered
	for n := 0; ; n++ {
		if n > 1000 {
			t.Fatal("no end")
		}
		var reader CommandReader
		sent, err := reader.Read(AppendCommand(nil, &at), func(schema.TableID) *schema.Table { return c.Table }, murmur)
		if err != nil {
			t.Fatal(err)
		}
		as := answersOf(answer(t, source(), sent, o), sent)
		p, err := as.Next()
		if err != nil {
			t.Fatal(err)
		}
		if p == nil {
			break
		}
		k, err := Buffer(p)
		if err != nil {
			t.Fatal(err)
		}
		if n == 0 {
			all = *k
		} else {
			all.Rows = append(all.Rows, k.Rows...)
		}
		if _, _, cut := as.Cut(); !cut {
			break
		}
		as.Resume(&at)
	}
	if all.PartitionKey.Bytes == nil {
		return nil
	}
	if c.Filter.Reversed {
		slices.Reverse(all.Rows)
	}
	return []*Buffered{&all}
}

// TestPagesKeepTombstones checks that the pages of one replica delete the same rows of another as its whole response,
// wherever they end, and that the grace period changes no response.
func TestPagesKeepTombstones(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 14))
		paged := rowtest.Partition(t, table, rowtest.RandomWrites(r, table, 1+r.IntN(25)))
		stale := rowtest.Partition(t, table, rowtest.RandomWrites(r, table, 1+r.IntN(25)))
		c := rowtest.RandomCommand(r, table)
		source := func() Partitions { return BufferedPartitions(c.Filter.Reversed, paged...) }
		withStale := func(ps []*Buffered) string {
			return rowtest.VisibleText(t, MergePartitions(murmur.CompareTie, c.Filter.Reversed,
				BufferedPartitions(c.Filter.Reversed, ps...), BufferedPartitions(c.Filter.Reversed, stale...)), c)
		}
		o := response.Options{BytesMax: 1 + r.IntN(60), EndsAtMarkers: true}
		if got, want := withStale(pagesOf(t, source, c, o)), withStale(paged); got != want {
			t.Fatalf("seed %d: pages of %d bytes give\n%swant\n%s", seed, o.BytesMax, got, want)
		}
		within := answer(t, source(), c, o)
		o.Selection.PastGraceBefore = math.MaxInt64
		o.Selection.TombstonesMax = 1
		past := answer(t, source(), c, o)
		if past.Digest != within.Digest || !bytes.Equal(past.Data, within.Data) || past.PastGrace != within.Tombstones {
			t.Fatalf("seed %d: the grace period changes the response, or %+v and %+v differ", seed,
				past.TombstoneCount, within.TombstoneCount)
		}
	}
}

// No row lies between these range tombstones, so only a response that ends at a marker has a bounded size.
func TestRunOfRangeTombstonesIsPaged(t *testing.T) {
	const bytesMax = 100
	table, err := rowtest.ParseTable("k int | c int, d int | v int")
	if err != nil {
		t.Fatal(err)
	}
	for _, format := range []string{"range >=%d <%d del=%d/50\n", "range >%d,0 <%d,0 del=%d/50\n"} {
		text := "partition 1\n"
		for i := range 500 {
			text += fmt.Sprintf(format, i, i+1, 10+i)
		}
		parsed, err := rowtest.Parse(table, murmur, text)
		if err != nil {
			t.Fatal(err)
		}
		c := &Command{Table: table, Now: 100, Keys: []Key{parsed[0].PartitionKey}, Filter: Filter{Slices: AllRows()}}
		o := response.Options{BytesMax: bytesMax, EndsAtMarkers: true}
		a := answer(t, BufferedPartitions(false, parsed...), c, o)
		if len(a.Data) > 2*bytesMax || !a.More {
			t.Errorf("%q: the response has %d bytes, and More is %t", format, len(a.Data), a.More)
		}
	}
}

// TestDigests checks that if two digests are equal, either response shows the same as their merge.
func TestDigests(t *testing.T) {
	table := rowtest.ModelTable(t)
	equal := 0
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 12))
		writes := rowtest.RandomWrites(r, table, 1+r.IntN(12))
		c := rowtest.RandomCommand(r, table)
		if r.IntN(2) == 0 {
			c.Filter.Regulars = rowtest.RandomMask(r, len(table.Regulars))
			c.Filter.Statics = rowtest.RandomMask(r, len(table.Statics))
		}
		a := rowtest.Partition(t, table, writes)
		b := rowtest.Partition(t, table, append(slices.Clone(writes), rowtest.RandomWrites(r, table, 1+r.IntN(3))...))
		o := response.Options{Selection: SelectionOptions{GCBefore: token.Times{Plus: 95 + r.Int64N(10)}}}
		x := answer(t, BufferedPartitions(c.Filter.Reversed, a...), c, o)
		y := answer(t, BufferedPartitions(c.Filter.Reversed, b...), c, o)
		if x.Digest != y.Digest {
			continue
		}
		equal++
		merged := MergePartitions(murmur.CompareTie, c.Filter.Reversed, answersOf(x, c), answersOf(y, c))
		both := rowtest.VisibleText(t, merged, c)
		if one := rowtest.VisibleText(t, answersOf(x, c), c); one != both {
			t.Fatalf("seed %d: equal digests, but alone\n%sand together\n%s", seed, one, both)
		}
	}
	if equal == 0 {
		t.Error("no two digests were equal")
	}
}

// TestDigestIgnoresIrrelevantData checks which differences between replicas affect the digest.
func TestDigestIgnoresIrrelevantData(t *testing.T) {
	table := rowtest.ModelTable(t)
	_, start := AppendBound(nil, table, [][]byte{[]byte("a"), rowtest.Int32Bytes(1)}, false)
	_, end := AppendBound(nil, table, [][]byte{[]byte("a"), rowtest.Int32Bytes(1)}, true)
	one := []Slice{{Start: start.Order, End: end.Order, StartValues: start.Values, EndValues: end.Values, StartSize: 2,
		EndSize: 2}}
	row := "row a,1 live=10 v=7@10 w=x@10 m[1]=x@9\n"
	v := make([]bool, len(table.Regulars))
	v[table.Column("v").Position] = true
	none := make([]bool, len(table.Statics))
	for name, c := range map[string]struct {
		a, b     string
		f        Filter
		gcBefore int64
		differ   bool
	}{
		"a tombstone that may go": {a: "partition 1 del=5/50\n" + row, b: "partition 1\n" + row,
			f: Filter{Slices: AllRows()}, gcBefore: 60},
		"one that may not": {a: "partition 1 del=5/50\n" + row, b: "partition 1\n" + row,
			f: Filter{Slices: AllRows()}, gcBefore: 50, differ: true},
		"a row beside the slice": {a: "partition 1\n" + row + "row b,1 live=5\n", b: "partition 1\n" + row,
			f: Filter{Slices: one}},
		"where a range begins and ends": {a: "partition 1\nrange >=a <=a del=5/50",
			b: "partition 1\nrange >=a,2 <=a,0 del=5/50", f: Filter{Slices: one}},
		"a column that is not asked for": {a: "partition 1\n" + row, b: "partition 1\nrow a,1 live=10 v=7@10 w=y@9",
			f: Filter{Slices: AllRows(), Regulars: v}},
		"unless the row lives by it": {a: "partition 1\nrow a,1 v=7@10 w=x@10", b: "partition 1\nrow a,1 v=7@10",
			f: Filter{Slices: AllRows(), Regulars: v}, differ: true},
		"what a whole row makes old": {a: "partition 1 del=2/99\nrange >=a <=a del=3/99\n" + row,
			b: "partition 1\n" + row, f: Filter{Slices: one, Regulars: v, Statics: none}},
		"but not in more rows than one": {a: "partition 1 del=2/99\n" + row, b: "partition 1\n" + row,
			f: Filter{Slices: AllRows(), Regulars: v, Statics: none}, differ: true},
		"and not what the row does not say": {a: "partition 1 del=2/99\nrow a,1 live=10",
			b: "partition 1\nrow a,1 live=10", f: Filter{Slices: one, Regulars: v, Statics: none}, differ: true},
	} {
		var sums [2][16]byte
		for i, text := range []string{c.a, c.b} {
			ks, err := rowtest.Parse(table, murmur, text)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			cmd := &Command{Table: table, Now: 100, Keys: []Key{ks[0].PartitionKey}, Filter: c.f}
			sums[i] = answer(t, BufferedPartitions(false, ks...), cmd,
				response.Options{Selection: SelectionOptions{GCBefore: token.Times{Plus: c.gcBefore}}}).Digest
		}
		if (sums[0] != sums[1]) != c.differ {
			t.Errorf("%s: digests differ: %v, want %v", name, !c.differ, c.differ)
		}
	}
}

// TestRepairDiff checks that applying the diffs makes every source return the merged result, and adds nothing that no
// source had.
func TestRepairDiff(t *testing.T) {
	table := rowtest.ModelTable(t)
	widened := 0
	for seed := range uint64(2500) {
		r := rand.New(rand.NewPCG(seed, 13))
		c := rowtest.RandomCommand(r, table)
		masked := r.IntN(3) == 0
		if masked {
			c.Filter.Regulars = rowtest.RandomMask(r, len(table.Regulars))
			c.Filter.Statics = rowtest.RandomMask(r, len(table.Statics))
		}
		all := rowtest.RandomWrites(r, table, 1+r.IntN(20))
		parts := make([][]rowtest.Write, 2+r.IntN(2))
		for i := range parts {
			for _, w := range all {
				if r.IntN(4) > 0 {
					parts[i] = append(parts[i], w)
				}
			}
		}
		var heard []rowtest.Write // writes received by any source
		for _, w := range parts {
			heard = append(heard, w...)
		}
		for c.SelectForRepair(resolveAll(t, c, parts)) {
			widened++
		}
		checkLacks(t, r, fmt.Sprintf("seed %d", seed), c, parts, heard, masked)
	}
	if widened == 0 {
		t.Error("no repair needed an unselected cell")
	}
}

// responsesTo returns the responses of replicas that have received the given writes.
func responsesTo(t *testing.T, c *Command, parts [][]rowtest.Write) (sources []Partitions) {
	for _, w := range parts {
		stored := BufferedPartitions(c.Filter.Reversed, rowtest.Partition(t, c.Table, w)...)
		a := answer(t, stored, c, response.Options{})
		sources = append(sources, answersOf(a, c))
	}
	return sources
}

func resolveAll(t *testing.T, c *Command, parts [][]rowtest.Write) error {
	diff := RepairDiff{Now: c.Now}
	diff.Reset(c.Table, &c.Filter, len(parts))
	return WatchNewest(Resolve(murmur.CompareTie, c.Filter.Reversed, &diff, responsesTo(t, c, parts)...), 0).Drain()
}

// withoutPartialColumns returns c without the columns of which SelectForRepair has selected only some elements. The
// client has not asked for such a column, and its other elements are not repaired, but View would show them.
func withoutPartialColumns(c *Command) *Command {
	shown := *c
	shown.Filter.Regulars = slices.Clone(c.Filter.Regulars)
	shown.Filter.Statics = slices.Clone(c.Filter.Statics)
	for _, e := range c.Filter.Elements {
		if e.Column.Kind == schema.Static {
			shown.Filter.Statics[e.Column.Position] = false
		} else {
			shown.Filter.Regulars[e.Column.Position] = false
		}
	}
	return &shown
}

func checkLacks(
	t *testing.T, r *rand.Rand, name string, c *Command, parts [][]rowtest.Write, heard []rowtest.Write, masked bool,
) {
	t.Helper()
	table, reversed := c.Table, c.Filter.Reversed
	sources := responsesTo(t, c, parts)
	lacks := RepairDiff{Now: c.Now}
	lacks.Reset(table, &c.Filter, len(parts))
	ps := Resolve(murmur.CompareTie, reversed, &lacks, sources...)
	early := r.IntN(4) == 0
	if early {
		if p, err := ps.Next(); p != nil {
			for range r.IntN(4) {
				_, err = p.Next()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	} else {
		want := rowtest.VisibleText(t, BufferedPartitions(reversed, rowtest.Partition(t, table, heard)...), c)
		if got := rowtest.VisibleText(t, ps, c); got != want {
			t.Fatalf("%s: resolved\n%swant\n%s", name, got, want)
		}
	}
	if err := ps.Close(); err != nil {
		t.Fatal(err)
	}
	if err := lacks.Refused(); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	together := rowtest.Partition(t, table, heard)
	union := answer(t, BufferedPartitions(reversed, together...), c, response.Options{})
	for i, w := range parts {
		mutation, some := lacks.Take(nil, i)
		repaired := rowtest.Partition(t, table, w)
		if some {
			m := ReadMutation(mutation)
			update, _ := m.Next()
			lacked := rowtest.Buffer(t, rowtest.Decode(t, table, update), false)
			// Compare responses, because expired data comes back as tombstones.
			plain := &Command{Table: table, Now: c.Now, Keys: c.Keys, Filter: Filter{Slices: AllRows()}}
			without := answer(t, BufferedPartitions(false, together...), plain, response.Options{})
			with := answer(t, MergePartitions(murmur.CompareTie, false, BufferedPartitions(false, together...),
				BufferedPartitions(false, lacked)), plain, response.Options{})
			if with.Digest != without.Digest {
				t.Fatalf("%s: repairing source %d adds\n%sto\n%smaking\n%s", name, i,
					rowtest.AllText(t, BufferedPartitions(false, lacked), table),
					rowtest.AllText(t, answersOf(without, plain), table),
					rowtest.AllText(t, answersOf(with, plain), table))
			}
			one := MergePartitions(murmur.CompareTie, false, BufferedPartitions(false, repaired...),
				BufferedPartitions(false, lacked))
			p, err := one.Next()
			if err != nil {
				t.Fatal(err)
			}
			repaired = []*Buffered{rowtest.Buffer(t, p, false)}
		}
		if early {
			continue
		}
		if got, want := rowtest.VisibleText(t, BufferedPartitions(reversed, repaired...), withoutPartialColumns(c)),
			rowtest.VisibleText(t, BufferedPartitions(reversed, together...), withoutPartialColumns(c)); got != want {
			t.Fatalf("%s: source %d repaired shows\n%swant\n%s", name, i, got, want)
		}
		if masked {
			continue
		}
		if got := answer(t, BufferedPartitions(reversed, repaired...), c,
			response.Options{}); got.Digest != union.Digest {
			t.Fatalf("%s: source %d repaired has\n%swant\n%s(%v)", name, i,
				rowtest.AllText(t, answersOf(got, c), table),
				rowtest.AllText(t, answersOf(union, c), table), c.Filter)
		}
	}
}

// FuzzReadAnswer checks that decoding a response terminates and uses memory proportional to the input.
func FuzzReadAnswer(f *testing.F) {
	table := rowtest.ModelTable(f)
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 15))
		c := rowtest.RandomCommand(r, table)
		ks := rowtest.Partition(f, table, rowtest.RandomWrites(r, table, 10))
		f.Add(answer(f, BufferedPartitions(c.Filter.Reversed, ks...), c, response.Options{}).Data, c.Filter.Reversed)
	}
	f.Fuzz(func(t *testing.T, b []byte, reversed bool) {
		k := rowtest.Int32Bytes(1)
		c := &Command{Table: table, Now: 100, Keys: []Key{{Prefix: murmur.Prefix(k), Bytes: k}},
			Filter: Filter{Slices: AllRows(), Reversed: reversed}}
		var a response.Reader
		a.Reset(b, c, murmur)
		lacks := new(RepairDiff)
		lacks.Reset(table, &c.Filter, 2)
		ps := Resolve(murmur.CompareTie, reversed, lacks, &a, NoPartitions())
		if _, err := rowtest.PrintAll(nil, table, ps); err != nil {
			return
		}
		if err := ps.Close(); err != nil {
			t.Fatal(err)
		}
		_, _ = lacks.Take(nil, 1)
	})
}

var errCanceled = errors.New("canceled")

// cancelAt cancels a read when it is asked for the given time.
type cancelAt int

func (c *cancelAt) Canceled() error {
	if *c--; *c > 0 {
		return nil
	}
	return errCanceled
}

// TestCostlyPredicatesAreCanceled checks that replicas and coordinators can stop at each partition and each row.
func TestCostlyPredicatesAreCanceled(t *testing.T) {
	table := rowtest.ModelTable(t)
	var b Builder
	b.Reset()
	b.Begin(table, rowtest.Int32Bytes(1))
	b.BeginRow([]byte("a"), rowtest.Int32Bytes(1))
	b.Liveness(Liveness{Timestamp: 1, LocalTime: NoDeletionTime})
	b.EndRow()
	updates, err := Updates(b.Finish(nil))
	if err != nil {
		t.Fatal(err)
	}
	partition := rowtest.Buffer(t, rowtest.Decode(t, table, updates[0]), false)
	for name, read := range map[string]func(Partitions, *Command) error{
		"replica": func(ps Partitions, c *Command) error {
			return new(response.Response).Write(ps, c, response.Options{})
		},
		"coordinator": func(ps Partitions, c *Command) error {
			_, err := rowtest.PrintAll(nil, table, Visible(ps, c, true, nil))
			return err
		},
	} {
		many := slices.Repeat([][]byte{rowtest.Int32Bytes(7)}, 100)
		for _, values := range [][][]byte{many, {make([]byte, 100<<10)}} {
			c := &Command{Table: table, Filter: Filter{Slices: AllRows()}, Cancel: new(cancelAt(2)),
				Predicates: []Predicate{{Column: table.Regulars[0], Values: values}}}
			if err := read(BufferedPartitions(false, partition), c); !errors.Is(err, errCanceled) {
				t.Errorf("%s, %d values: %v", name, len(values), err)
			}
		}
	}
}

// A marker whose Size was left unset must not reach the coordinator as the edge of the partition.
func TestResponseKeepsPositionOfUnsetMarker(t *testing.T) {
	table, err := rowtest.ParseTable("k int | c int | v int")
	if err != nil {
		t.Fatal(err)
	}
	deletion := Deletion{Timestamp: 5, LocalTime: 5}
	key := Key{Prefix: murmur.Prefix(rowtest.Int32Bytes(1)), Bytes: rowtest.Int32Bytes(1)}
	_, start := AppendBound(nil, table, [][]byte{rowtest.Int32Bytes(3)}, false)
	_, end := AppendBound(nil, table, [][]byte{rowtest.Int32Bytes(4)}, true)
	source := &Buffered{PartitionKey: key, Deleted: Live(), Rows: []Unfiltered{
		{Marker: &Marker{Bound: Clustering{Order: start.Order}, Before: Live(), After: deletion}},
		{Marker: &Marker{Bound: end, Size: 1, AfterPrefix: true, Before: deletion, After: Live()}},
	}}
	c := &Command{Table: table, Keys: []Key{key}, Filter: Filter{Slices: AllRows()}}
	p, err := answersOf(answer(t, BufferedPartitions(false, source), c, response.Options{}), c).Next()
	if err != nil {
		t.Fatal(err)
	}
	u, err := p.Next()
	if err != nil {
		t.Fatal(err)
	}
	if got := u.Marker.Bound.Order; string(got) != string(start.Order) {
		t.Errorf("the range starts at %x, want %x", got, start.Order)
	}
}
