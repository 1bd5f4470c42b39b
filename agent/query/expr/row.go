package expr

import (
	"encoding/binary"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Row is one live row as selectors and filters see it. Values is indexed by slot; see Selection.Slot. The contents are
// valid until the iterator advances.
type Row struct {
	Of     *Selection
	Now    int64
	Key    row.Key
	Static *row.Row
	Row    *row.Row // nil if the partition has only a static row
	Values [][]byte

	Parts   [][]byte // scratch: components of the key or clustering
	Scratch []byte   // scratch: collections put together from cells
}

// Load fills the values of the plan's columns.
func (ro *Row) Load() {
	t := ro.Of.Table
	if cap(ro.Values) < len(ro.Of.Columns) {
		ro.Values = make([][]byte, len(ro.Of.Columns))
	}
	ro.Values = ro.Values[:len(ro.Of.Columns)]
	ro.Scratch = ro.Scratch[:0]

	var keyParts, clustering [][]byte
	ro.Parts = types.SplitKey(ro.Parts[:0], ro.Key.Bytes, len(t.PartitionKey))
	keyParts = ro.Parts
	if ro.Row != nil {
		clustering = ro.Clustering(t)
	}

	next := 0 // the next unused cell; columns are usually selected in storage order
	for i, col := range ro.Of.Columns {
		ro.Values[i] = nil
		switch col.Kind {
		case schema.PartitionKey:
			if col.Position < len(keyParts) {
				ro.Values[i] = keyParts[col.Position]
			}
		case schema.Clustering:
			if col.Position < len(clustering) {
				ro.Values[i] = clustering[col.Position]
			}
		case schema.Static:
			ro.Values[i] = ro.ColumnValue(col)
		case schema.Regular:
			if r := ro.Row; r != nil && next < len(r.Cells) && int(r.Cells[next].Column) == col.Position &&
				r.Cells[next].Path == nil && r.Cells[next].Flags&row.CounterCell == 0 {
				if c := &r.Cells[next]; c.IsLive(ro.Now) {
					ro.Values[i] = orEmpty(c.Value)
				}
				next++
				continue
			}
			ro.Values[i] = ro.ColumnValue(col)
		}
	}
}

// Clustering returns the values of the row's clustering columns.
func (ro *Row) Clustering(t *schema.Table) [][]byte {
	n := len(ro.Parts)
	it := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), ro.Row.Clustering.Values)
	for {
		value, ok := it.Next()
		if !ok {
			break
		}
		ro.Parts = append(ro.Parts, value)
	}
	return ro.Parts[n:]
}

// Cells returns the cells of a static or regular column.
func (ro *Row) Cells(col *schema.Column) []row.Cell {
	if col.Kind == schema.Static {
		return ro.Static.CellsOf(col)
	}
	return ro.Row.CellsOf(col)
}

// Element returns the set element, map value or field that a non-frozen column has at a path, or nil if it has none.
func (ro *Row) Element(col *schema.Column, path []byte) []byte {
	cells := row.ElementsBetween(col, ro.Cells(col), path, path)
	switch {
	case len(cells) == 0 || !cells[0].IsLive(ro.Now):
		return nil
	case col.Type.Kind == types.Set:
		return orEmpty(cells[0].Path)
	}
	return orEmpty(cells[0].Value)
}

// FieldPath returns the path of the cell that holds a field of a non-frozen user type.
func FieldPath(field int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(field)) }

// ColumnValue returns the value of a static or regular column, which need not have a slot. It may be in Scratch.
func (ro *Row) ColumnValue(col *schema.Column) []byte { return ro.valueOf(col, ro.Cells(col)) }

// valueOf returns the value that some cells of a column make up.
func (ro *Row) valueOf(col *schema.Column, cs []row.Cell) []byte {
	if !col.IsComplex() {
		if len(cs) == 0 || !cs[0].IsLive(ro.Now) {
			return nil
		}
		if cs[0].Flags&row.CounterCell != 0 {
			start := len(ro.Scratch)
			ro.Scratch = types.AppendBigInt(ro.Scratch, row.CounterSum(cs[0].Value))
			return ro.Scratch[start:len(ro.Scratch):len(ro.Scratch)]
		}
		return orEmpty(cs[0].Value)
	}

	if col.Type.Kind == types.UDT {
		return ro.userType(cs, col)
	}

	start := len(ro.Scratch)
	n := 0
	ro.Scratch = append(ro.Scratch, 0, 0, 0, 0)
	for i := range cs {
		c := &cs[i]
		if !c.IsLive(ro.Now) {
			continue
		}
		n++
		ro.Scratch = row.GrowFor(ro.Scratch, cs[i:])
		if col.Type.Kind != types.List {
			ro.Scratch = types.AppendElement(ro.Scratch, orEmpty(c.Path))
		}
		if col.Type.Kind != types.Set {
			ro.Scratch = types.AppendElement(ro.Scratch, orEmpty(c.Value))
		}
	}

	if n == 0 {
		ro.Scratch = ro.Scratch[:start]
		return nil
	}
	binary.BigEndian.PutUint32(ro.Scratch[start:], uint32(n))
	return ro.Scratch[start:len(ro.Scratch):len(ro.Scratch)]
}

func orEmpty(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// userType assembles a non-frozen user type from its cells, whose paths are field numbers.
func (ro *Row) userType(cs []row.Cell, col *schema.Column) []byte {
	start := len(ro.Scratch)
	next := 0
	for i := range cs {
		c := &cs[i]
		if !c.IsLive(ro.Now) || len(c.Path) != 2 {
			continue
		}
		for field := int(binary.BigEndian.Uint16(c.Path)); next < field && next < len(col.Type.Elems); next++ {
			ro.Scratch = types.AppendElement(ro.Scratch, nil)
		}
		ro.Scratch = types.AppendElement(ro.Scratch, orEmpty(c.Value))
		next++
	}
	if next == 0 {
		return nil
	}
	for ; next < len(col.Type.Elems); next++ {
		ro.Scratch = types.AppendElement(ro.Scratch, nil)
	}
	return ro.Scratch[start:len(ro.Scratch):len(ro.Scratch)]
}

// ColumnExpr is a column of the row.
type ColumnExpr struct{ Slot int }

// Eval implements Expr.
func (e *ColumnExpr) Eval(_ *Env, r *Row) (Value, error) {
	return Value{Bytes: r.Values[e.Slot]}, nil
}

// FieldsOf splits a serialized tuple that was validated.
func FieldsOf(b []byte) [][]byte {
	var out [][]byte
	for it := types.FieldElements(b); ; {
		f, ok := it.Next()
		if !ok {
			return out
		}
		out = append(out, f)
	}
}

// ElementsOf splits a validated list, set or map. For a map, keys and values alternate.
func ElementsOf(t *types.Type, b []byte) [][]byte {
	it := t.Elements(b)
	out := make([][]byte, 0, max(it.Len(), 0))
	for {
		v, ok := it.Next()
		if !ok {
			return out
		}
		out = append(out, v)
	}
}
