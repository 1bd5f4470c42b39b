package sstable

import (
	"bytes"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Cassandra 3 stores a Thrift super column as a row. Its subcolumns are the elements of a map column that has an empty
// name, except that those which the column family declares are ordinary columns.

// isSuper reports whether the SSTable belongs to a super column family.
func (h *header) isSuper() bool {
	return slices.ContainsFunc(h.regulars, func(c headerColumn) bool {
		ct, _, err := types.ParseClass(c.class)
		return c.name == "" && err == nil && ct.Kind == types.Map && ct.IsMultiCell()
	})
}

// checkSuperTarget verifies that a table can hold the subcolumns of a super column family. The SSTable must have been
// opened without a schema.
func (t *Table) checkSuperTarget(to *schema.Table) error {
	if err := t.checkKey(to); err != nil {
		return err
	}
	from := t.Schema()
	if len(from.Clustering) != 1 || len(from.Statics) > 0 {
		return t.schemaMismatch(to, "it has a column without a name, but is not laid out as a super column family")
	}

	super, elems := from.Clustering[0], from.Column("").Type.Elems
	value := elems[1]
	for _, c := range from.Regulars {
		if c.Name != "" && !typesCompatible(c.Type, value) {
			value = types.Native(types.Blob) // a declared subcolumn has its own type
		}
	}

	if len(to.Clustering) == 2 && len(to.Regulars) == 1 && typesCompatible(super.Type, to.Clustering[0].Type) &&
		super.Reversed == to.Clustering[0].Reversed && typesCompatible(elems[0], to.Clustering[1].Type) {
		// Any value but a counter can be kept as a blob.
		has := to.Regulars[0].Type
		fitsAsBlob := has.Kind == types.Blob && value.Kind != types.Counter
		if !has.IsMultiCell() && (typesCompatible(value, has) || fitsAsBlob) {
			return nil
		}
	}

	order := ""
	if super.Reversed {
		order = " in descending order"
	}
	return t.schemaMismatch(to, "it is from a super column family, which needs a table with the clustering columns "+
		"column1 %s%s and column2 %s, and one other column, value %s", super.Type, order, elems[0], value)
}

// superPartition turns each subcolumn into a row (super column, subcolumn) of a table that has passed checkSuperTarget.
// The deletion of a super column becomes a range tombstone, whose markers may have the same position as their
// neighbors.
type superPartition struct {
	row.Partition
	from, to *schema.Table

	open     row.Deletion // the range tombstone that is open in the source
	deletion row.Deletion // the current super column's deletion, if its range tombstone is still open
	name     []byte       // of the current super column
	rest     []subcolumn  // the subcolumns that have not been returned, in order
	bytes    []byte       // holds the clusterings and bounds of the current super column
	item     row.Unfiltered
	row      row.Row
	marker   row.Marker
}

type subcolumn struct {
	clustering row.Clustering
	cell       *row.Cell
}

// Next implements row.Partition.
func (p *superPartition) Next() (*row.Unfiltered, error) {
	for len(p.rest) == 0 {
		if d := p.deletion; !d.IsLive() {
			p.deletion = row.Live()
			return p.bound(true, d, p.open), nil
		}

		u, err := p.Partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if u.Marker != nil { // A bound of at most one component is encoded alike in both tables.
			p.open = u.Marker.After
			return u, nil
		}

		if err := p.begin(u.Row); err != nil {
			return nil, fmt.Errorf("partition %#x, super column %#x: %w", p.Key().Bytes, p.name, err)
		}
		if !p.deletion.IsLive() {
			return p.bound(false, p.open, p.deletion), nil
		}
	}

	cell := *p.rest[0].cell
	cell.Column = 0
	cell.Path = nil
	cell.PathOrder = nil
	if p.to.Regulars[0].Type.Kind == types.Counter {
		cell.Flags |= row.CounterCell
	}
	p.row = row.Row{Clustering: p.rest[0].clustering, Liveness: row.NoLiveness(), Deletion: row.Live(),
		Cells: append(p.row.Cells[:0], cell)}
	p.item, p.rest = row.Unfiltered{Row: &p.row}, p.rest[1:]
	return &p.item, nil
}

// begin starts a super column.
func (p *superPartition) begin(r *row.Row) error {
	values := row.ReadValues(p.from.ClusteringTypes(), 1, r.Clustering.Values)
	p.name, _ = values.Next()
	p.bytes = p.bytes[:0]

	d := r.Deletion
	for _, c := range r.Complex {
		if c.Deletion.Supersedes(d) {
			d = c.Deletion
		}
	}
	if d.Supersedes(p.open) {
		p.deletion = d
	}

	for i := range r.Cells {
		s := subcolumn{cell: &r.Cells[i]}
		name := s.cell.Path
		if c := p.from.Regulars[s.cell.Column]; c.Name != "" {
			name = []byte(c.Name)
			if d.Covers(s.cell.Timestamp) && !r.Deletion.Covers(s.cell.Timestamp) {
				return fmt.Errorf("the declared subcolumn %q is older than a deletion of only the other subcolumns, "+
					"which cannot be converted: write it again", name)
			}
		}
		if n := p.to.Clustering[1].Type.FixedLength(); n >= 0 && len(name) != n && len(name) > 0 {
			return fmt.Errorf("subcolumn name %#x is not a valid %s", name, p.to.Clustering[1].Type)
		}
		p.bytes, s.clustering = row.AppendClustering(p.bytes, p.to, [][]byte{p.name, name})
		p.rest = append(p.rest, s)
	}

	slices.SortFunc(p.rest, func(a, b subcolumn) int { return bytes.Compare(a.clustering.Order, b.clustering.Order) })
	return nil
}

// bound returns a marker before or behind the rows of the current super column.
func (p *superPartition) bound(behind bool, before, after row.Deletion) *row.Unfiltered {
	p.marker = row.Marker{Size: 1, AfterPrefix: behind, Before: before, After: after}
	p.bytes, p.marker.Bound = row.AppendBound(p.bytes, p.to, [][]byte{p.name}, behind)
	p.item = row.Unfiltered{Marker: &p.marker}
	return &p.item
}
