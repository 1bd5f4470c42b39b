package coord

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/store/row"
)

// TestFilteredHistories is TestReadHistories of reads with predicates: what replicas
// find that have each missed something is what a filter of all writes together
// leaves, with limits, in reverse, and where they stop after a few rows.
func TestFilteredHistories(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(3, 12) {
		runServing(t, withIndexes(filteredSpec(seed), seed), func(c *nodes) {
			h := &filteredHistory{history: newHistory(c, rand.New(rand.NewPCG(seed, 22)))}
			h.write = h.lineOfMore
			if seed%3 != 2 { // read repair soon makes the replicas equal
				c.table("ks").Options.ReadRepair = "NONE"
			}
			for round := range 70 {
				h.round = fmt.Sprintf("seed %d, round %d", seed, round)
				h.moveFocus(round)
				h.writeSome(round % 7)
				for range 5 {
					h.filter()
				}
				if c.Failed() {
					return
				}
			}
		})
	}
}

// filteredSpec returns a cluster whose table has the columns that a filteredHistory writes.
func filteredSpec(seed uint64) spec {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r1", keyspaces: map[string]string{"ks": "3"},
		columns: []ddl.ColumnDef{
			{Name: "w", Type: types.Native(types.Int)}, {Name: "s", Type: types.Native(types.Int), Static: true},
			{Name: "m", Type: types.MapOf(types.Native(types.Int), types.Native(types.Text), false)}}}
	if seed%2 == 0 {
		s.replica = func(_ int, o *replica.Options) { o.ScannedRowsMax = 3 }
	}
	return s
}

// withIndexes indexes the columns of a filteredSpec for most seeds. Only node 0 chooses the leading predicate by its
// data. The other coordinators keep the order that the test gives them.
func withIndexes(s spec, seed uint64) spec {
	if seed%4 == 0 {
		return s
	}
	for _, x := range []schema.Index{{Column: "v"}, {Column: "w"}, {Column: "s"}, {Column: "c"},
		{Column: "m", Part: "keys"}, {Column: "m", Part: "values"}} {
		s.more = append(s.more, ddl.CreateIndex{Keyspace: "ks", Table: "t", Index: x})
	}
	s.pointReadRows = 1 + int(seed%2)
	s.change = func(i int, o *Options) {
		if i > 0 {
			o.Replica = firstLeads{o.Replica}
		}
	}
	return s
}

type firstLeads struct{ Replica }

// ChooseLead implements Replica.
func (firstLeads) ChooseLead(_ meta.Epoch, _ *row.Command, done func()) { done() }

// secondReadElsewhere puts node 2 first for every read but the second, for which it comes last.
type secondReadElsewhere struct{ reads atomic.Int32 }

// Sort implements Proximity.
func (p *secondReadElsewhere) Sort(nodes []*ring.Node) {
	slices.SortFunc(nodes, func(a, b *ring.Node) int { return bytes.Compare(a.HostID[:], b.HostID[:]) })
	if p.reads.Add(1) != 2 {
		slices.Reverse(nodes)
	}
}

// Record implements Proximity.
func (p *secondReadElsewhere) Record(helenus.HostID, time.Duration) {}

// Only one replica has the matching rows, and the first reread goes to the others, which lack the partition. The
// partition's key and static row then come from the second reread, whose buffers must outlive the later ones. With
// the tag invariants, a buffer that is released too early is overwritten.
func TestFirstRereadFindsNothing(t *testing.T) {
	const rows = 3*confirmMax + 50
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"},
		change: func(_ int, o *Options) { o.Proximity = &secondReadElsewhere{} }}
	runServing(t, s, func(c *nodes) {
		c.table("ks").Options.ReadRepair = "NONE"
		written := "partition 1\n"
		var want []string
		for i := range rows {
			written += fmt.Sprintf("row %d live=5 v=a@5\n", i)
			if i >= confirmMax {
				want = append(want, fmt.Sprintf("%d=a", i))
			}
		}
		c.applyAt(2, "ks", written)
		cmd := c.command("ks", 1)
		cmd.Predicates = []row.Predicate{{Column: cmd.Table.Column("v"), Values: [][]byte{[]byte("a")}}}
		c.wantRows(0, helenus.Quorum, cmd, strings.Join(want, " "))
	})
}

// interruptedRows calls first, once, when the first responses have arrived.
type interruptedRows struct {
	ReadOwner
	first func()
}

// Partitions implements ReadOwner.
func (o *interruptedRows) Partitions(ps row.Partitions) error {
	o.first()
	return o.ReadOwner.Partitions(ps)
}

// A replica's static row stops matching between two responses for one partition. The query may return the partition or
// not, but it must not return the rows that this replica deleted earlier.
func TestStaticRowChangesBetweenResponses(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"},
		columns: []ddl.ColumnDef{{Name: "s", Type: types.Native(types.Int), Static: true}},
		change:  func(_ int, o *Options) { o.ResponseBytes = 1 }}
	runServing(t, s, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nstatic s=1@5\nrow 1 live=5 v=a@5\nrow 2 live=5 v=a@5")
		}
		c.applyAt(1, "ks", "partition 1\nrow 1 v=b@6\nrow 2 del=6/999")
		cmd := c.command("ks", 1)
		cmd.Predicates = []row.Predicate{{Column: cmd.Table.Column("s"), Values: [][]byte{keyBytes(1)}}}
		o := &countedRows{c: cmd, done: make(chan struct{}, 1)}
		write := sync.OnceFunc(func() { c.applyAt(1, "ks", "partition 1\nstatic s=2@7") })
		r := &Read{State: c.state, Consistency: helenus.All, Command: cmd, Done: &interruptedRows{o, write}}
		c.all[0].coord.Read(r)
		<-o.done
		if r.Err != nil || o.rows > 1 {
			t.Errorf("got %d rows and error %v, want at most the row that was not deleted", o.rows, r.Err)
		}
	})
}

// Both replicas return a matching row, but one has meanwhile dropped its newer value of another column.
func TestPartitionDeletedBetweenFilteredResponses(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"},
		columns: []ddl.ColumnDef{{Name: "w", Type: types.Native(types.Text)}},
		change:  func(_ int, o *Options) { o.ResponseBytes = 1 }}
	runServing(t, s, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 v=a@9\nrow 2 v=a@9 w=old@1")
		}
		c.applyAt(1, "ks", "partition 1\nrow 1 v=a@10\nrow 2 w=new@2")
		cmd := c.command("ks", 1)
		cmd.Predicates = []row.Predicate{{Column: cmd.Table.Column("v"), Values: [][]byte{{'a'}}}}
		o := &shownRows{c: cmd, done: make(chan struct{}, 1)}
		write := sync.OnceFunc(func() { c.applyAt(1, "ks", "partition 1 del=5/999") })
		r := &Read{State: c.state, Consistency: helenus.All, Command: cmd, Done: &interruptedRows{o, write}}
		c.all[0].coord.Read(r)
		<-o.done
		if r.Err != nil || rowsOf(o.text) != "1=a 2=a" || strings.Contains(o.text, "old") {
			t.Errorf("got %q and error %v, want both rows without the overwritten value", o.text, r.Err)
		}
	})
}

type filteredHistory struct {
	*history
	focus *focus // nil if the writes and predicates of this round are independent
	// oldest is the least timestamp of a write. It rises, or early deletions would hide nearly all later writes.
	oldest int
}

// focus is the row and the column that most writes of a round change. The round's predicates are on that column, and
// the row satisfies them. A result then often depends on several writes that different replicas have missed, which is
// rare with independent draws.
type focus struct {
	key, row int
	column   string
}

func (h *filteredHistory) moveFocus(round int) {
	h.oldest = 1 + round
	h.focus = nil
	if h.r.IntN(2) == 0 {
		h.focus = &focus{key: round % 7, row: h.r.IntN(8), column: []string{"v", "w", "s", "m", "m"}[h.r.IntN(5)]}
	}
}

// lineOfMore returns a random write.
func (h *filteredHistory) lineOfMore() string {
	if h.focus == nil || h.r.IntN(5) == 0 {
		return h.lineOf(h.r.IntN(8))
	}
	for {
		line := h.lineOf(h.focus.row)
		if strings.Contains(line, " "+h.focus.column+"=") || strings.Contains(line, " "+h.focus.column+"[") {
			return line
		}
	}
}

// lineOf returns a random write to the row c, or to more of its partition.
func (h *filteredHistory) lineOf(c int) string {
	ts := h.oldest + h.r.IntN(20)
	value := func() string { return string('a' + rune(h.r.IntN(3))) }
	switch h.r.IntN(16) {
	case 0:
		return "" // the partition
	case 1:
		return fmt.Sprintf("range >=%d <=%d del=%d/999", min(c, 4), max(c, 4), ts)
	case 2:
		return fmt.Sprintf("row %d del=%d/999", c, ts)
	case 3:
		return fmt.Sprintf("row %d v=~@%d/999", c, ts)
	case 4, 5:
		return fmt.Sprintf("static s=%d@%d", h.r.IntN(3), ts)
	case 6:
		return fmt.Sprintf("static s=~@%d/999", ts)
	case 7, 8:
		return fmt.Sprintf("row %d m[%d]=%s@%d", c, h.r.IntN(3), value(), ts)
	case 9:
		return fmt.Sprintf("row %d m[]=~@%d/999 m[%d]=%s@%d", c, ts, h.r.IntN(3), value(), ts+1)
	case 10, 11:
		return fmt.Sprintf("row %d w=%d@%d", c, h.r.IntN(3), ts)
	}
	return fmt.Sprintf("row %d live=%d v=%s@%[2]d w=%[4]d@%[2]d", c, ts, value(), h.r.IntN(3))
}

func (h *filteredHistory) filter() {
	cl := []helenus.Consistency{helenus.Quorum, helenus.All, helenus.Two, helenus.LocalQuorum}[h.r.IntN(4)]
	keys := []int{0, 1, 2, 3, 4, 5, 6}
	cmd := h.command("ks")
	if h.r.IntN(3) == 0 {
		keys = []int{h.r.IntN(7)}
		if h.focus != nil {
			keys[0] = h.focus.key
		}
		cmd = h.command("ks", keys...)
	}
	if h.focus == nil || h.r.IntN(2) == 0 {
		h.narrow(cmd)
	}
	for range 1 + h.r.IntN(3) {
		cmd.Predicates = append(cmd.Predicates, h.focusedPredicate(cmd))
	}
	for lead := range cmd.Predicates {
		led := *cmd
		led.Predicates = slices.Concat(cmd.Predicates[lead:], cmd.Predicates[:lead])
		h.check(&led, cl, keys...)
	}
}

// focusedPredicate returns a predicate that fits the focus. If there is no focus, or a few draws find no such
// predicate, it returns any.
func (h *filteredHistory) focusedPredicate(cmd *row.Command) row.Predicate {
	for try := 0; h.focus != nil && try < 30; try++ {
		p := h.predicate(cmd)
		if p.Column.Name != h.focus.column {
			continue
		}
		alone := h.command("ks", h.focus.key)
		alone.Predicates = []row.Predicate{p}
		if strings.Contains(h.model(alone, h.focus.key), fmt.Sprintf("row %d ", h.focus.row)) {
			return p
		}
	}
	return h.predicate(cmd)
}

func (h *filteredHistory) predicate(cmd *row.Command) row.Predicate {
	text := func() []byte { return []byte{'a' + byte(h.r.IntN(3))} }
	column := cmd.Table.Column
	switch h.r.IntN(9) {
	case 0:
		return row.Predicate{Column: column("k"), Op: row.LessOrEqual, Values: [][]byte{keyBytes(4)}}
	case 1:
		return row.Predicate{Column: column("c"), Op: row.Greater, Values: [][]byte{keyBytes(h.r.IntN(6))}}
	case 2, 3:
		return row.Predicate{Column: column("s"), Values: [][]byte{keyBytes(h.r.IntN(3))}}
	case 4:
		return row.Predicate{Column: column("m"), Op: row.Contains, Values: [][]byte{text()}}
	case 5:
		return row.Predicate{Column: column("m"), Op: row.ContainsKey, Values: [][]byte{keyBytes(h.r.IntN(3))}}
	case 6:
		return row.Predicate{Column: column("m"), Element: keyBytes(h.r.IntN(3)), Values: [][]byte{text()}}
	case 7:
		return row.Predicate{Column: column("w"), Op: row.Less, Values: [][]byte{keyBytes(1 + h.r.IntN(2))}}
	}
	return row.Predicate{Column: column("v"), Values: [][]byte{text(), text()}}
}
