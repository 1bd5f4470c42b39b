package row

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// context builds a counter context from shards in ID order.
func context(shards ...shard) []byte { return appendContext(nil, shards) }

func TestCounters(t *testing.T) {
	id := func(n byte) helenus.HostID { return helenus.HostID{n} }
	a, b := id(1), id(2)
	for _, c := range []struct {
		name        string
		left, right []byte
		sum         int64
	}{
		{"of two nodes both count", context(shard{a, globalShard, 1, 5}), context(shard{b, globalShard, 1, 7}), 12},
		{"of one node the later", context(shard{a, globalShard, 2, 5}, shard{b, globalShard, 1, 1}),
			context(shard{a, globalShard, 3, 9}), 10},
		{"summands of old", context(shard{a, localShard, 1, 5}), context(shard{a, localShard, 1, 5}), 10},
		{"a node's own before its copies", context(shard{a, localShard, 1, 5}), context(shard{a, copiedShard, 9, 50}),
			5},
		{"a new shard before all old ones", context(shard{a, globalShard, 1, 5}), context(shard{a, localShard, 9, 50}),
			5},
		{"nothing", nil, context(shard{a, globalShard, 1, 5}), 5},
	} {
		both := appendMergedContext(nil, c.left, c.right)
		if got := CounterSum(both); got != c.sum {
			t.Errorf("%s: %d, want %d", c.name, got, c.sum)
		}
		if back := appendMergedContext(nil, c.right, c.left); !bytes.Equal(both, back) {
			t.Errorf("%s: %x, the other way round %x", c.name, both, back)
		}
	}
	written := appendCounterPart(nil, a, 8, -3)
	if clock, part := CounterPart(written, a); clock != 8 || part != -3 {
		t.Errorf("part %d of clock %d", part, clock)
	}
	if clock, part := CounterPart(written, b); clock != 0 || part != 0 {
		t.Errorf("another node has part %d of clock %d", part, clock)
	}
}

// TestCounterContexts checks compatibility with contexts written by Cassandra 5.0, and that truncated ones yield only
// complete shards.
func TestCounterContexts(t *testing.T) {
	const theirs = "00018000aada233838ed4753a09ade486fb8d6e7000660cb276a48000000000000000002"
	b, err := hex.DecodeString(theirs)
	if err != nil {
		t.Fatal(err)
	}
	if got := CounterSum(b); got != 2 {
		t.Errorf("%d, want 2", got)
	}
	if again := appendContext(nil, appendShards(nil, b)); !bytes.Equal(again, b) {
		t.Errorf("%x\nwant\n%x", again, b)
	}
	for n := range b {
		if got := CounterSum(b[:n]); got != 0 {
			t.Errorf("%d bytes: %d", n, got)
		}
	}
	b[0], b[1] = 0xff, 0xff // streamed
	b[2] = 0                // a local shard
	if s := appendShards(nil, b); len(s) != 1 || s[0].kind != copiedShard {
		t.Errorf("shards of a streamed context = %+v, want one copied shard", s)
	}
}

// TestCounterMergeOrder checks that merging is commutative and idempotent.
func TestCounterMergeOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	random := func() []byte {
		var all []shard
		for id := range byte(4) {
			if r.IntN(2) == 0 {
				all = append(all, shard{helenus.HostID{id}, globalShard, r.Int64N(3), r.Int64N(3)})
			}
		}
		return context(all...)
	}
	merge := func(x, y []byte) []byte { return appendMergedContext(nil, x, y) }
	for range 2000 {
		a := random()
		b := random()
		c := random()
		want := merge(merge(a, b), c)
		if got := merge(a, merge(c, b)); !bytes.Equal(got, want) {
			t.Fatalf("%x %x %x: %x, want %x", a, b, c, got, want)
		}
		if got := merge(want, b); !bytes.Equal(got, want) {
			t.Fatalf("%x again: %x, want %x", b, got, want)
		}
	}
}

// countersTable has a static counter s and counters v and w in its rows.
func countersTable() *schema.Table {
	counter := types.Native(types.Counter)
	table := &schema.Table{ID: schema.TableID{1}, Keyspace: "ks", Name: "t", Options: schema.DefaultOptions()}
	k, c := &schema.Column{Name: "k", Type: types.Native(types.Int)},
		&schema.Column{Name: "c", Kind: schema.Clustering, Type: types.Native(types.Int)}
	s := &schema.Column{ID: 1, Name: "s", Kind: schema.Static, Type: counter}
	v := &schema.Column{ID: 2, Name: "v", Kind: schema.Regular, Type: counter}
	w := &schema.Column{ID: 3, Name: "w", Kind: schema.Regular, Position: 1, Type: counter}
	table.PartitionKey = []*schema.Column{k}
	table.Clustering = []*schema.Column{c}
	table.Statics = []*schema.Column{s}
	table.Regulars = []*schema.Column{v, w}
	table.NextColumnID = 4
	return table.Finish()
}

// TestCounterUpdate checks that deltas are added to the node's existing shard for the right row and column.
func TestCounterUpdate(t *testing.T) {
	p, table := token.Murmur3Partitioner{}, countersTable()
	s := table.Column("s")
	v := table.Column("v")
	w := table.Column("w")
	me := helenus.HostID{5}
	other := helenus.HostID{6}
	key := types.AppendInt(nil, 1)
	b := new(Builder)
	update := func(say func(cell func(col *schema.Column, value []byte))) []byte {
		b.Reset()
		b.Begin(table, key)
		say(func(col *schema.Column, value []byte) {
			b.Cell(col, Cell{Timestamp: 9, LocalTime: NoDeletionTime, Value: value})
		})
		m := ReadMutation(b.Finish(nil))
		u, _ := m.Next()
		return u
	}
	row := func(n int32, cells func()) { b.BeginRow(types.AppendInt(nil, n)); cells(); b.EndRow() }
	part := func(id helenus.HostID, part int64) []byte { return appendCounterPart(nil, id, 50, part) }
	delta := func(n int64) []byte { return AppendCounterDelta(nil, n) }

	before := update(func(cell func(*schema.Column, []byte)) {
		b.BeginStatic()
		cell(s, part(me, 100))
		b.EndRow()
		row(1, func() { cell(v, part(me, 10)); cell(w, part(other, 20)) })
		row(2, func() { cell(v, part(me, 1000)) })
		row(3, func() { cell(v, part(me, 30)) })
	})
	added := update(func(cell func(*schema.Column, []byte)) {
		b.BeginStatic()
		cell(s, delta(1))
		b.EndRow()
		row(1, func() { cell(v, delta(2)); cell(w, delta(3)) })
		row(1, func() { cell(v, delta(4)) }) // another statement of the same batch
		row(3, func() { cell(w, delta(5)) })
		row(4, func() { cell(v, delta(-6)) })
		row(5, func() { b.DeleteRow(Deletion{Timestamp: 9, LocalTime: 1}) })
	})
	var u CounterUpdate
	if err := u.Reset(added, table, p, 1); err != nil {
		t.Fatal(err)
	}
	if n := len(u.Command().Filter.Slices); n != 3 {
		t.Errorf("%d rows are read, want those 3 that are added to", n)
	}
	read := func(b []byte) *Buffered {
		var x Update
		if err := x.Reset(b, table, p); err != nil {
			t.Fatal(err)
		}
		kept, err := Buffer(&x)
		if err != nil {
			t.Fatal(err)
		}
		return kept
	}
	for range 2 { // Append may be repeated
		out, err := u.Append(nil, BufferedPartitions(false, read(before)), me, 40)
		if err != nil {
			t.Fatal(err)
		}
		got := read(out)
		text := fmt.Sprint("s", shardsOf(got.Static))
		for _, un := range got.Rows {
			text += fmt.Sprint(" row", shardsOf(un.Row))
		}
		if want := "s[5:101@51] row[5:16@51 5:3@40] row[5:5@40] row[5:-6@40] row[]"; text != want {
			t.Errorf("%s\nwant %s", text, want)
		}
	}
}

// shardsOf formats a row's counters as node:part@clock.
func shardsOf(r *Row) (out []string) {
	for _, c := range r.Cells {
		for _, s := range appendShards(nil, c.Value) {
			out = append(out, fmt.Sprintf("%d:%d@%d", s.id[0], s.part, s.clock))
		}
	}
	return out
}

// appendCounterPart appends a context with a single shard, as its owner writes it.
func appendCounterPart(dst []byte, id helenus.HostID, clock, part int64) []byte {
	return appendContext(dst, []shard{{id, globalShard, clock, part}})
}

// A row deletion removes the earlier increments, even if they are merged in another group of versions.
func TestManyIncrementsWithDeletion(t *testing.T) {
	const increments = 1000
	var versions []*Row
	for i := range int64(increments) {
		cell := Cell{
			Flags:     CounterCell,
			Timestamp: 1 + i%2,
			LocalTime: NoDeletionTime,
			Value:     AppendCounterDelta(nil, 1),
		}
		versions = append(versions, &Row{Liveness: NoLiveness(), Deletion: Live(), Cells: []Cell{cell}})
	}
	versions = append(versions, &Row{Liveness: NoLiveness(), Deletion: Deletion{Timestamp: 1, LocalTime: 1}})

	merged := new(RowMerger).Merge(versions, Live())
	if got := CounterSum(merged.Cells[0].Value); got != increments/2 {
		t.Errorf("the sum is %d, want %d", got, increments/2)
	}
}
