package migrate

import (
	"slices"

	"helenus/internal/cql/types"
)

// If a super column family has declared subcolumns, Cassandra's CQL shows a row for each super column, with a map
// without a name for the other subcolumns. The target has a row for each subcolumn, so verify splits the source's rows.

// forSource returns the projection through which the source yields the records of p.
func (p *projection) forSource() *projection {
	declared := p.table.declaredSubcolumns
	if len(declared) == 0 {
		return p
	}
	out := *p
	out.bySuperColumn = true
	out.width = len(p.key) + len(declared)
	out.selection = "SELECT " + quotedNames(p.key[:len(p.key)-1]) + `, "", ` + quotedNames(declared) +
		" FROM " + p.table.quoted()
	return &out
}

// subcolumns returns the records in a row of a projection that has bySuperColumn, in their order.
func (p *projection) subcolumns(values [][]byte, columnTypes []*types.Type) (out []*record) {
	mapAt := len(p.key) - 1
	mapType := columnTypes[mapAt]
	add := func(name, value []byte, valueType *types.Type) {
		out = append(out, p.decode(append(values[:mapAt:mapAt], name, value),
			append(columnTypes[:mapAt:mapAt], mapType.Elems[0], valueType)))
	}
	for i, c := range p.table.declaredSubcolumns {
		if at := mapAt + 1 + i; values[at] != nil {
			add([]byte(c.name), values[at], columnTypes[at])
		}
	}
	for entry := range slices.Chunk(elementsOf(mapType, values[mapAt]), 2) {
		add(entry[0], entry[1], mapType.Elems[1])
	}
	// If the map also has the name of a declared subcolumn, that value is from before the declaration.
	slices.SortStableFunc(out, p.order)
	return slices.CompactFunc(out, func(a, b *record) bool { return p.order(a, b) == 0 })
}
