package row_test

import (
	"bytes"
	"cmp"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// This file is a reference model of Merge. It keeps every write and computes the partition directly from the
// definitions.

type span struct {
	start, end Clustering
	d          Deletion
}

// openAt returns the winning deletion on each side of a position.
func openAt(spans []span, partition Deletion, order string) (before, after Deletion) {
	before, after = partition, partition
	for _, s := range spans {
		if string(s.start.Order) < order && order <= string(s.end.Order) {
			before = later(before, s.d)
		}
		if string(s.start.Order) <= order && order < string(s.end.Order) {
			after = later(after, s.d)
		}
	}
	return before, after
}

// model returns the partition that the writes produce.
func model(t *schema.Table, writes []rowtest.Write) *Buffered {
	k := &Buffered{PartitionKey: Key{Bytes: rowtest.Int32Bytes(1)}, Deleted: Live()}
	k.PartitionKey.Prefix = token.Murmur3Partitioner{}.Prefix(k.PartitionKey.Bytes)
	var spans []span
	type place struct {
		bound Marker
		row   *Row
	}
	places := map[string]*place{}
	about := map[string][]rowtest.Write{}
	for _, w := range writes {
		switch {
		case w.IsRange:
			startAfter, endAfter := len(w.Prefixes[0]) > 0 && !w.Inclusive[0], len(w.Prefixes[1]) == 0 || w.Inclusive[1]
			_, s := AppendBound(nil, t, w.Prefixes[0], startAfter)
			_, e := AppendBound(nil, t, w.Prefixes[1], endAfter)
			spans = append(spans, span{s, e, *w.Deletion})
			places[string(s.Order)] = &place{bound: Marker{Bound: s, Size: len(w.Prefixes[0]), AfterPrefix: startAfter}}
			places[string(e.Order)] = &place{bound: Marker{Bound: e, Size: len(w.Prefixes[1]), AfterPrefix: endAfter}}
		case w.Static:
			about["static"] = append(about["static"], w)
		case w.Clustering == nil:
			k.Deleted = later(k.Deleted, *w.Deletion)
		default:
			_, c := AppendClustering(nil, t, w.Clustering)
			places[string(c.Order)] = &place{row: &Row{Clustering: c}}
			about[string(c.Order)] = append(about[string(c.Order)], w)
		}
	}
	hide := func(d Deletion) Deletion {
		if d == k.Deleted {
			return Live()
		}
		return d
	}
	orders := make([]string, 0, len(places))
	for o := range places {
		orders = append(orders, o)
	}
	slices.Sort(orders)
	for _, o := range orders {
		p := places[o]
		before, after := openAt(spans, k.Deleted, o)
		if p.row == nil {
			if before != after {
				p.bound.Before, p.bound.After = hide(before), hide(after)
				k.Rows = append(k.Rows, Unfiltered{Marker: &p.bound})
			}
		} else if modelRow(p.row, about[o], before) {
			k.Rows = append(k.Rows, Unfiltered{Row: p.row})
		}
	}
	if s := (&Row{Static: true}); modelRow(s, about["static"], k.Deleted) {
		k.Static = s
	}
	return k
}

func later(a, b Deletion) Deletion {
	if cmp.Or(cmp.Compare(a.Timestamp, b.Timestamp), cmp.Compare(a.LocalTime, b.LocalTime)) < 0 || a.IsLive() {
		return b
	}
	return a
}

// modelRow fills in r and reports whether it is non-empty.
func modelRow(r *Row, writes []rowtest.Write, active Deletion) bool {
	r.Liveness, r.Deletion = NoLiveness(), Live()
	top := active
	for _, w := range writes {
		if w.Column == nil && w.Deletion != nil && later(top, *w.Deletion) != top {
			top = later(top, *w.Deletion)
			r.Deletion = top
		}
	}
	complexes := map[int32]Deletion{}
	var cells []Cell
	for _, w := range writes {
		switch {
		case w.Liveness != nil && w.Liveness.Timestamp > top.Timestamp:
			if modelLiveness(*w.Liveness, r.Liveness) > 0 {
				r.Liveness = *w.Liveness
			}
		case w.Cell != nil:
			c := *w.Cell
			c.Column = int32(w.Column.Position)
			if c.Path != nil {
				c.PathOrder = AppendPathOrder(nil, w.Column, c.Path)
			}
			cells = append(cells, c)
		case w.Column != nil && later(top, *w.Deletion) != top:
			col := int32(w.Column.Position)
			if d, ok := complexes[col]; !ok || later(d, *w.Deletion) != d {
				complexes[col] = *w.Deletion
			}
		}
	}
	for col, d := range complexes {
		r.Complex = append(r.Complex, ComplexDeletion{col, d})
	}
	slices.SortFunc(r.Complex, func(a, b ComplexDeletion) int { return int(a.Column - b.Column) })
	slices.SortFunc(cells, func(a, b Cell) int {
		return cmp.Or(cmp.Compare(a.Column, b.Column), bytes.Compare(a.Path, b.Path), -modelCells(&a, &b))
	})
	for i, c := range cells {
		if i > 0 && c.Column == cells[i-1].Column && bytes.Equal(c.Path, cells[i-1].Path) {
			continue
		}
		if c.Timestamp > top.Timestamp &&
			(complexes[c.Column] == Deletion{} || c.Timestamp > complexes[c.Column].Timestamp) {
			r.Cells = append(r.Cells, c)
		}
	}
	return !r.IsEmpty()
}

func modelLiveness(a, b Liveness) int {
	expiring := func(l Liveness) int { return min(int(l.TTL), 1) }
	return cmp.Or(cmp.Compare(a.Timestamp, b.Timestamp), cmp.Compare(expiring(a), expiring(b)),
		cmp.Compare(a.LocalTime, b.LocalTime), -cmp.Compare(a.TTL, b.TTL))
}

// modelCells restates reconcile as one list of comparisons.
func modelCells(a, b *Cell) int {
	class := func(c *Cell) int { return map[CellFlags]int{0: 0, Expiring: 1, Tombstone: 2}[c.Flags] }
	return cmp.Or(cmp.Compare(a.Timestamp, b.Timestamp), cmp.Compare(class(a), class(b)),
		cmp.Compare(a.LocalTime, b.LocalTime), -cmp.Compare(a.TTL, b.TTL), bytes.Compare(a.Value, b.Value))
}

var murmur = token.Murmur3Partitioner{}
