package replication

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestFilteringWithStaleReplicas lets each replica miss different writes. A filtering query at QUORUM must return
// exactly the rows whose newest version matches, also with limits and paging.
func TestFilteringWithStaleReplicas(t *testing.T) {
	testenv.Slow(t)
	rounds := 2
	if harness.IsLong() {
		rounds = 40
	}
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed,
			sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
			func(r *harness.Cluster) {
				for i := range rounds {
					f := &filtering{Cluster: r, rand: rand.New(rand.NewPCG(seed, uint64(i))),
						table: fmt.Sprintf("ks.f%d", i), rows: map[[2]int]*filteredRow{}, statics: map[int]int{}}
					f.round([]string{"NONE", "BLOCKING"}[i%2])
				}
			})
	}
}

// filtering models the contents of a table whose replicas have missed writes.
type filtering struct {
	*harness.Cluster
	rand    *rand.Rand
	table   string
	rows    map[[2]int]*filteredRow // by k and c
	statics map[int]int             // by k
}

// filteredRow is a row of the model; 0 stands for null.
type filteredRow struct {
	c      int
	v, w   int
	marked bool // has a row marker, so it exists without values
}

const (
	filteredKeys   = 6
	filteredRows   = 5
	filteredValues = 3
)

func (f *filtering) round(readRepair string) {
	f.Define("CREATE TABLE " + f.table + " (k int, c int, s int static, v int, w int, PRIMARY KEY (k, c)) WITH " +
		"read_repair = '" + readRepair + "'")
	if readRepair == "BLOCKING" {
		for _, column := range []string{"v", "s", "c"} {
			f.Define("CREATE INDEX ON " + f.table + " (" + column + ")")
		}
	}
	f.change(nil, 60)
	for _, absent := range f.Nodes {
		f.StopAndWait(absent)
		f.change(absent, 25)
		f.RestartAndWait(absent)
	}
	for _, absent := range f.Nodes {
		f.StopAndWait(absent)
		for _, n := range f.Nodes {
			if n != absent {
				f.check(n)
			}
		}
		f.RestartAndWait(absent)
	}
}

// change makes random changes while one replica is down.
func (f *filtering) change(absent *sim.Node, count int) {
	f.Do("writer", func(a *sim.Actor) error {
		for range count {
			n := f.Nodes[f.rand.IntN(len(f.Nodes))]
			if n == absent {
				continue
			}
			text := f.one()
			if _, err := f.QueryAs(a, n, helenus.Quorum, text); err != nil {
				return fmt.Errorf("%s: %w", text, err)
			}
		}
		return nil
	})
}

func (f *filtering) one() string {
	k, c := f.rand.IntN(filteredKeys), f.rand.IntN(filteredRows)
	v, w := 1+f.rand.IntN(filteredValues), 1+f.rand.IntN(filteredValues)
	at := [2]int{k, c}
	row := f.rows[at]
	if row == nil {
		row = &filteredRow{c: c}
	}
	where := fmt.Sprintf(" WHERE k = %d", k)
	switch f.rand.IntN(12) {
	case 0:
		delete(f.rows, at)
		return "DELETE FROM " + f.table + where + fmt.Sprintf(" AND c = %d", c)
	case 1:
		for i := c; i < filteredRows; i++ {
			delete(f.rows, [2]int{k, i})
		}
		return "DELETE FROM " + f.table + where + fmt.Sprintf(" AND c >= %d", c)
	case 2:
		row.v = 0
		if row.w == 0 && !row.marked {
			delete(f.rows, at)
		}
		return "DELETE v FROM " + f.table + where + fmt.Sprintf(" AND c = %d", c)
	case 3:
		f.statics[k] = v
		return fmt.Sprintf("UPDATE %s SET s = %d", f.table, v) + where
	case 4:
		delete(f.statics, k)
		return "DELETE s FROM " + f.table + where
	case 5:
		if f.rand.IntN(3) == 0 {
			delete(f.statics, k)
			for i := range filteredRows {
				delete(f.rows, [2]int{k, i})
			}
			return "DELETE FROM " + f.table + where
		}
	case 6, 7, 8:
		row.v = v
		f.rows[at] = row
		return fmt.Sprintf("UPDATE %s SET v = %d", f.table, v) + where + fmt.Sprintf(" AND c = %d", c)
	}
	row.v = v
	row.w = w
	row.marked = true
	f.rows[at] = row
	return fmt.Sprintf("INSERT INTO %s (k, c, v, w) VALUES (%d, %d, %d, %d)", f.table, k, c, v, w)
}

// matching returns the sorted keys of the matching rows, in partition `only`, or in all if it is negative. A partition
// with only a static row counts as a row without values.
func (f *filtering) matching(only int, match func(s int, row *filteredRow) bool) (out []string) {
	for k, s := range f.statics {
		alone := only < 0 || k == only
		for at := range f.rows {
			alone = alone && at[0] != k
		}
		if alone && match(s, &filteredRow{}) {
			out = append(out, fmt.Sprint(k, " null"))
		}
	}
	for at, row := range f.rows {
		if (only < 0 || at[0] == only) && match(f.statics[at[0]], row) {
			out = append(out, fmt.Sprint(at[0], at[1]))
		}
	}
	slices.Sort(out)
	return out
}

// check runs all kinds of filters with n, itself a stale replica, as the coordinator.
func (f *filtering) check(n *sim.Node) {
	k := f.rand.IntN(filteredKeys)
	x := 1 + f.rand.IntN(filteredValues)
	y := 1 + f.rand.IntN(filteredValues)
	for _, q := range []struct {
		where string
		only  int
		match func(s int, row *filteredRow) bool
	}{
		{fmt.Sprintf("v = %d", x), -1, func(_ int, row *filteredRow) bool { return row.v == x }},
		{fmt.Sprintf("v > %d", x), -1, func(_ int, row *filteredRow) bool { return row.v > x }},
		{fmt.Sprintf("v = %d AND w = %d", x, y), -1,
			func(_ int, row *filteredRow) bool { return row.v == x && row.w == y }},
		{fmt.Sprintf("v IN (%d, %d)", x, y), -1,
			func(_ int, row *filteredRow) bool { return row.v == x || row.v == y }},
		{fmt.Sprintf("s = %d", x), -1, func(s int, _ *filteredRow) bool { return s == x }},
		{fmt.Sprintf("s = %d AND v = %d", x, y), -1,
			func(s int, row *filteredRow) bool { return s == x && row.v == y }},
		{fmt.Sprintf("c = %d AND v = %d", y, x), -1,
			func(_ int, row *filteredRow) bool { return row.c == y && row.v == x }},
		{fmt.Sprintf("k = %d AND v = %d", k, x), k, func(_ int, row *filteredRow) bool { return row.v == x }},
		{fmt.Sprintf("k = %d AND w = %d", k, y), k, func(_ int, row *filteredRow) bool { return row.w == y }},
	} {
		want := f.matching(q.only, q.match)
		text := "SELECT k, c FROM " + f.table + " WHERE " + q.where
		got := f.queryRows(n, text+" ALLOW FILTERING")
		slices.Sort(got)
		if !slices.Equal(got, want) {
			f.Errorf("%s through %s: %q, want %q", text, n.Name(), got, want)
			return
		}
		for _, limit := range []int{1, 2, 4} {
			some := f.queryRows(n, fmt.Sprintf("%s LIMIT %d ALLOW FILTERING", text, limit))
			if len(some) != min(limit, len(want)) ||
				slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(want, s) }) {
				f.Errorf("%s LIMIT %d through %s: %q, of %q", text, limit, n.Name(), some, want)
				return
			}
		}
		each := map[string]int{}
		for _, row := range want {
			each[row[:1]]++
		}
		first := f.queryRows(n, text+" PER PARTITION LIMIT 1 ALLOW FILTERING")
		if len(first) != len(each) ||
			slices.ContainsFunc(first, func(s string) bool { return !slices.Contains(want, s) }) {
			f.Errorf("%s PER PARTITION LIMIT 1 by %s: %q, of %q", text, n.Name(), first, want)
			return
		}
		paged := f.paged(n, text+" ALLOW FILTERING", 2)
		slices.Sort(paged)
		if !slices.Equal(paged, want) {
			f.Errorf("%s through %s in pages: %q, want %q", text, n.Name(), paged, want)
			return
		}
	}
}

func (f *filtering) queryRows(n *sim.Node, text string) []string {
	got, err := f.Query(n, helenus.Quorum, text)
	if err != nil {
		f.Errorf("%s through %s: %v", text, n.Name(), err)
	}
	if got == "" {
		return nil
	}
	return strings.Split(got, "\n")
}

func (f *filtering) paged(n *sim.Node, text string, size int32) (out []string) {
	f.Do("reader", func(a *sim.Actor) error {
		var state []byte
		for {
			page, next, err := readPage(f.Cluster, a, n, text, size, state)
			if err != nil {
				return err
			}
			out = append(out, page...)
			if state = next; state == nil {
				return nil
			}
		}
	})
	return out
}
