package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus/store/response"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestReadFollowsMostSelectiveIndex counts the rows and entries that a read visits at two sizes of a table, with its
// predicates in both orders. state has four values, price has a thousand, and time is unique.
func TestReadFollowsMostSelectiveIndex(t *testing.T) {
	const workMax = 2 * row.InlineRows
	for _, rows := range []int{4000, 32_000} {
		for _, partitions := range []int{rows, 2} {
			s, def := openShop(t, rows, partitions)
			is := func(column string, op row.Operator, value int) row.Predicate {
				return row.Predicate{Column: def.Column(column), Op: op, Values: [][]byte{number(value)}}
			}
			recent := []row.Predicate{is("time", row.GreaterOrEqual, 2000), is("time", row.Less, 2100)}
			cases := []struct {
				predicates []row.Predicate
				lead       string
			}{
				{append(slices.Clone(recent), is("state", row.Equal, 0)), "time"},
				{append(slices.Clone(recent), is("price", row.Less, 250)), "time"},
				{[]row.Predicate{is("price", row.Equal, 8), is("state", row.Equal, 0)}, "price"},
			}
			for _, place := range []string{"memtable", "SSTable"} {
				for i, c := range slices.Concat(cases, cases) {
					cmd := everything(def)
					cmd.Predicates = slices.Clone(c.predicates)
					if i >= len(cases) {
						slices.Reverse(cmd.Predicates)
					}
					about := fmt.Sprintf("case %d, %d rows in %d partitions of a %s", i, rows, partitions, place)
					lead, err := s.LeadingPredicate(cmd, Blocking)
					if got := cmd.Predicates[lead].Column.Name; got != c.lead || err != nil {
						t.Errorf("%s: the coordinator would lead with %s: %v", about, got, err)
					}
					if partitions == 2 {
						cmd.Keys = []row.Key{keyOfNumber(0)}
					}
					matches := countMatches(t, s, cmd)
					sources := new(row.Sources)
					cmd.Sources, cmd.Limits.Rows = sources, 5000
					got, work := readPages(t, s, cmd)
					if got != matches || got == 0 || work > workMax ||
						slices.Index(sources.Indexes, "by_"+c.lead) != 0 {
						t.Errorf("%s: got %d rows, want %d; it visited %d rows and entries; %v", about, got, matches,
							work, sources)
					}
				}
				must(t, s.Flush(t.Context(), def.ID))
			}
			must(t, s.Close())
		}
	}
}

// TestReadOfSlicesSkipsOtherEntries checks that a read by key does not go through the entries outside its slices.
func TestReadOfSlicesSkipsOtherEntries(t *testing.T) {
	const rows = 32_000
	s, def := openShop(t, rows, 1)
	defer s.Close()
	must(t, s.Flush(t.Context(), def.ID))
	between := func(from, upTo int) row.Slice {
		_, start := row.AppendBound(nil, def, [][]byte{number(from)}, false)
		_, end := row.AppendBound(nil, def, [][]byte{number(upTo)}, false)
		return row.Slice{Start: start.Order, End: end.Order}
	}
	state := row.Predicate{Column: def.Column("state"), Values: [][]byte{number(0)}}
	otherPrices := row.Predicate{Column: def.Column("price")}
	for price := 2; price < 200; price += 8 {
		otherPrices.Values = append(otherPrices.Values, number(price))
	}
	for name, c := range map[string]struct {
		slices     []row.Slice
		predicates []row.Predicate
	}{
		"two slices":      {[]row.Slice{between(0, 200), between(rows-200, rows)}, []row.Predicate{state}},
		"no common entry": {[]row.Slice{between(0, 200)}, []row.Predicate{state, otherPrices}},
	} {
		cmd := everything(def)
		cmd.Keys = []row.Key{keyOfNumber(0)}
		cmd.Filter.Slices = c.slices
		cmd.Predicates = c.predicates
		want := countMatches(t, s, cmd)
		cmd.Limits.Rows = 5000
		if got, work := readPages(t, s, cmd); got != want || work > row.InlineRows {
			t.Errorf("%s: got %d rows, want %d; it visited %d rows and entries", name, got, want, work)
		}
	}
}

// TestReadByKeyIgnoresUnbuiltIndex checks that CREATE INDEX does not slow down a read that finds its row early.
func TestReadByKeyIgnoresUnbuiltIndex(t *testing.T) {
	s, def := openShop(t, 4000, 1)
	defer s.Close()
	must(t, s.Flush(t.Context(), def.ID))
	next := *def
	next.Indexes = []schema.Index{{Name: "new", Column: "price"}}
	must(t, s.SetSchema(schemaOf(next.Finish()), 2))
	var work workCounter
	c := everything(def)
	c.Keys = []row.Key{keyOfNumber(0)}
	c.Predicates = []row.Predicate{{Column: def.Column("price"), Values: [][]byte{number(5)}}}
	c.Limits.Rows = 1
	c.Cancel = &work
	got := rowsOf(t, def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c)
	if got == "" || work > row.InlineRows {
		t.Errorf("got %q after visiting %d rows, want the sixth row", got, work)
	}
}

// TestIndexedReadCountsRangeTombstoneOnce deletes rows that still have entries. Each is then read with its own slice.
func TestIndexedReadCountsRangeTombstoneOnce(t *testing.T) {
	s, def := openShop(t, 4000, 1)
	defer s.Close()
	must(t, s.Flush(t.Context(), def.ID))
	deletion := fmt.Sprintf("partition 0\nrange >=0 <3000 del=2/%d", storeSecond)
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, deletion)).done)
	c := everything(def)
	c.Keys = []row.Key{keyOfNumber(0)}
	c.Predicates = []row.Predicate{{Column: def.Column("state"), Values: [][]byte{number(0)}}}
	for _, place := range []string{"memtable", "SSTable"} {
		ps, err := s.Read(c, Blocking)
		must(t, err)
		var answer response.Response
		must(t, answer.Write(ps, c, response.Options{Data: true}))
		must(t, ps.Close())
		if answer.Rows != 250 || answer.Tombstones > 2 {
			t.Errorf("deletion in a %s: got %d rows and %d tombstones, want 250 and at most 2", place, answer.Rows,
				answer.Tombstones)
		}
		must(t, s.Flush(t.Context(), def.ID))
	}
}

// TestStaticColumnDoesNotLeadReadByKey: if it did, each replica would return the whole partition.
func TestStaticColumnDoesNotLeadReadByKey(t *testing.T) {
	def, err := rowtest.ParseTable("k int | c int | s int static, v int")
	must(t, err)
	def.Indexes = []schema.Index{{Name: "by_s", Column: "s"}, {Name: "by_v", Column: "v"}}
	s, err := Open(roomy(vfstest.NewMem()), schemaOf(def.Finish()), 1)
	must(t, err)
	defer s.Close()
	must(t, s.table(def.ID).buildIndexes(t.Context(), nil, nil))
	for k := range 10 {
		text := fmt.Sprintf("partition %d\nstatic s=%[1]d@1\nrow 1 v=1@1\nrow 2 v=2@1", k)
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
	}
	c := everything(def)
	c.Predicates = []row.Predicate{{Column: def.Column("v"), Values: [][]byte{number(1)}},
		{Column: def.Column("s"), Values: [][]byte{number(0)}}}
	for want, keys := range map[string][]row.Key{"s": nil, "v": {keyOfNumber(0)}} {
		c.Keys = keys
		lead, err := s.LeadingPredicate(c, Blocking)
		if got := c.Predicates[lead].Column.Name; got != want || err != nil {
			t.Errorf("a read of %d keys leads with %s, want %s: %v", len(keys), got, want, err)
		}
	}
}

func openShop(t *testing.T, rows, partitions int) (*Store, *schema.Table) {
	def, err := rowtest.ParseTable("k int | c int | price int, state int, time int")
	must(t, err)
	for _, column := range []string{"price", "state", "time"} {
		def.Indexes = append(def.Indexes, schema.Index{Name: "by_" + column, Column: column})
	}
	o := roomy(vfstest.NewMem())
	o.ColumnIndexBytes = 4 << 10
	s, err := Open(o, schemaOf(def.Finish()), 1)
	must(t, err)
	must(t, s.table(def.ID).buildIndexes(t.Context(), nil, nil))
	writeRows(t, s, rows, func(b *row.Builder, i int) {
		b.Begin(def, number(i%partitions))
		b.BeginRow(number(i))
		b.Cell(def.Column("price"), liveCell(number(i%1000)))
		b.Cell(def.Column("state"), liveCell(number(i%1000/2%4)))
		b.Cell(def.Column("time"), liveCell(number(i)))
	})
	return s, def
}

func keyOfNumber(n int) row.Key {
	return row.Key{Prefix: token.Murmur3Partitioner{}.Prefix(number(n)), Bytes: number(n)}
}

// countMatches returns how many rows a command finds without an index.
func countMatches(t *testing.T, s *Store, c *row.Command) int {
	all := c.WithoutPredicates()
	return strings.Count(rowsOf(t, c.Table, func() (row.Partitions, error) { return s.Read(&all, Blocking) }, c), "\n")
}
