package row_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// stamped returns random writes whose timestamps are chosen by at.
func stamped(r *rand.Rand, t testing.TB, count int, at func(w *rowtest.Write) int64) (writes []rowtest.Write) {
	table := rowtest.ModelTable(t)
	for range count {
		w := rowtest.RandomWrite(r, table)
		ts := at(&w)
		switch {
		case w.Deletion != nil:
			w.Deletion.Timestamp = ts
		case w.Liveness != nil:
			w.Liveness.Timestamp = ts
		default:
			w.Cell.Timestamp = ts
		}
		writes = append(writes, w)
	}
	return writes
}

// eachRow visits the static row and all other rows.
func eachRow(k *Buffered, visit func(r *Row)) {
	if k.Static != nil {
		visit(k.Static)
	}
	for _, u := range k.Rows {
		if u.Row != nil {
			visit(u.Row)
		}
	}
}

// liveParts describes what a client can see of a partition, without timestamps.
func liveParts(k *Buffered) map[string]string {
	out := map[string]string{}
	eachRow(k, func(r *Row) {
		if r.Liveness.IsLive(0) {
			out[fmt.Sprint(r.Clustering.Order)] = fmt.Sprint(r.Liveness.LocalTime)
		}
		for _, c := range r.Cells {
			if c.IsLive(0) {
				out[fmt.Sprint(r.Static, r.Clustering.Order, c.Column, c.Path)] = fmt.Sprint(c.Value, c.LocalTime)
			}
		}
	})
	return out
}

// TestSupersede checks that the result acts like an update that is later than all existing data, and that a cell gets a
// future timestamp only if a plain write would have lost.
func TestSupersede(t *testing.T) {
	const (
		present = 50
		horizon = 60
		future  = 100
		latest  = 1000
	)
	table := rowtest.ModelTable(t)
	keep := func(p Partition) *Buffered {
		k, err := Buffer(p)
		if err != nil {
			t.Fatal(err)
		}
		return k
	}
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 0))
		existing := model(table,
			stamped(r, t, 1+r.IntN(25), func(*rowtest.Write) int64 { return r.Int64N(6) + future*r.Int64N(2) }))
		update := func(at int64) *Buffered {
			r := rand.New(rand.NewPCG(seed, 1))
			writes := stamped(r, t, 1+r.IntN(8), func(w *rowtest.Write) int64 {
				if w.Deletion != nil {
					return at - r.Int64N(2)
				}
				return at
			})
			return keep(rowtest.Decode(t, table, rowtest.Encode(t, table, writes)))
		}
		encoded, err := AppendUpdate(nil, table, FutureParts(existing.Partition(false), horizon))
		if err != nil {
			t.Fatal(err)
		}
		p, err := Supersede(update(present), keep(rowtest.Decode(t, table, encoded)))
		if err != nil {
			t.Fatal(err)
		}
		raised := keep(p)
		over := func(k *Buffered) map[string]string {
			return liveParts(keep(Merge(false, existing.Partition(false), k.Partition(false))))
		}
		if got, want := over(raised), over(update(latest)); !maps.Equal(got, want) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
		if raised.Deleted.Timestamp > present {
			t.Fatalf("seed %d: the partition deletion moved to %d", seed, raised.Deleted.Timestamp)
		}
		eachRow(raised, func(r *Row) {
			for _, c := range r.Cells {
				if c.Timestamp > horizon && takesPlainWrite(t, existing, r, c, horizon) {
					t.Fatalf("seed %d: cell %+v got a timestamp from the future", seed, c)
				}
			}
		})
	}
}

// takesPlainWrite reports whether a write of a cell at a timestamp would win in a partition.
func takesPlainWrite(t *testing.T, k *Buffered, in *Row, c Cell, at int64) (wins bool) {
	r := &Row{Static: in.Static, Clustering: in.Clustering, Liveness: NoLiveness(), Deletion: Live()}
	c.Timestamp = at
	r.Cells = []Cell{c}
	probe := &Buffered{PartitionKey: k.PartitionKey, Deleted: Live(), Static: r}
	if !r.Static {
		probe.Static, probe.Rows = nil, []Unfiltered{{Row: r}}
	}
	merged, err := Buffer(Merge(false, k.Partition(false), probe.Partition(false)))
	if err != nil {
		t.Fatal(err)
	}
	eachRow(merged, func(r *Row) {
		for _, c := range r.Cells {
			wins = wins || c.Timestamp == at
		}
	})
	return wins
}
