package row

import (
	"bytes"
	"slices"

	"helenus/internal/cql/schema"
)

// undeclaredGuard finds the tombstones of a sparse table that a Purger must keep. Thrift sees a static column and the
// row that has its name as one column, so that row's tombstones also hide the static cell. Merge does not know that,
// and leaves the cell in place. See agent/thrift/doc.go.
type undeclaredGuard struct {
	columns []*schema.Column // the static columns that have a value in the partition
	names   []Clustering     // their rows in ascending order; nil until the partition turns out to have rows

	open     Deletion    // the range tombstone at position
	position []byte      // the Clustering.Order of the last result of next
	ahead    *Unfiltered // read from the partition, but not yet returned
}

// reset starts a partition, whose static row may be nil.
func (g *undeclaredGuard) reset(x *Purger, static *Row) {
	g.columns = g.columns[:0]
	if static == nil || x.Table.Compact != schema.Sparse {
		return
	}
	g.names = nil
	g.open = Live()
	g.ahead = nil
	if static.Pieces != nil {
		g.columns = append(g.columns, x.Table.Statics...)
		return
	}
	for i := range static.Cells {
		if c := &static.Cells[i]; c.IsLive(x.Now) {
			g.columns = append(g.columns, x.Table.Statics[c.Column])
		}
	}
}

func (g *undeclaredGuard) findNames(t *schema.Table) {
	g.names = make([]Clustering, 0, len(g.columns))
	for _, c := range g.columns {
		if name := schema.ThriftName(t.Clustering[0].Type, c.Name); name != nil {
			_, at := AppendClustering(nil, t, [][]byte{name})
			g.names = append(g.names, at)
		}
	}
	slices.SortFunc(g.names, func(a, b Clustering) int { return compareOrder(a, b.Order) })
}

func compareOrder(c Clustering, order []byte) int { return bytes.Compare(c.Order, order) }

// keeps reports whether the tombstones of a row must stay.
func (g *undeclaredGuard) keeps(r *Row) bool {
	_, found := slices.BinarySearchFunc(g.names, r.Clustering.Order, compareOrder)
	return found
}

// next reads the partition in either direction. Within a range tombstone that is being purged, it adds a row deletion
// for each of the names.
func (g *undeclaredGuard) next(x *Purger) (u *Unfiltered, err error) {
	u, g.ahead = g.ahead, nil
	if u == nil {
		if u, err = x.partition.Next(); u == nil || err != nil {
			return nil, err
		}
	}
	if g.names == nil {
		g.findNames(x.Table)
	}
	if x.purged(g.open) != g.open {
		if name := g.firstBefore(u.Order()); name != nil {
			g.ahead, u = u, &Unfiltered{Row: &Row{Clustering: *name, Liveness: NoLiveness(), Deletion: g.open}}
		}
	}
	switch m := u.Marker; {
	case m == nil:
	case m.Before == g.open:
		g.open = m.After
	default:
		g.open = m.Before
	}
	g.position = append(g.position[:0], u.Order()...)
	return u, nil
}

// firstBefore returns the first name that lies strictly between the position and end, or nil.
func (g *undeclaredGuard) firstBefore(end []byte) *Clustering {
	direction := bytes.Compare(g.position, end)
	i, found := slices.BinarySearchFunc(g.names, g.position, compareOrder)
	if direction > 0 {
		i--
	} else if found {
		i++
	}
	if i < 0 || i == len(g.names) || compareOrder(g.names[i], end) != direction {
		return nil
	}
	return &g.names[i]
}
