package query

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// operation changes one column of the current row.
type operation interface {
	apply(x *execution, m *modifyRun) error
}

// setColumn overwrites a column. To overwrite a non-frozen collection, it deletes the old elements and writes the new
// ones. The deletion's timestamp is one microsecond earlier, so that it does not cover the new elements.
type setColumn struct {
	col     *schema.Column
	value   expr.Expr
	removal bool // set for DELETE, which also covers writes with the same timestamp
}

func (c *setColumn) apply(x *execution, m *modifyRun) error {
	v, err := c.value.Eval(&x.Env, nil)
	if err != nil || v.Unset {
		return err
	}
	x.usage.Counts.Nulls += count(v.Bytes == nil && m.plan.verb == verbInsert)
	if !c.col.IsComplex() {
		if err := m.plan.checks.set(&m.exec.Meter, c.col, v.Bytes, c.removal); err != nil {
			return err
		}
		m.cell(c.col, nil, v.Bytes)
		return nil
	}
	at := m.timestamp
	if !c.removal {
		at--
	}
	m.builder.DeleteComplex(c.col, row.Deletion{Timestamp: at, LocalTime: x.nowSeconds})
	if v.Bytes == nil {
		return nil
	}
	return m.addElements(x, c.col, v.Bytes, false)
}

// addElements adds to a collection.
type addElements struct {
	col     *schema.Column
	value   expr.Expr
	prepend bool
}

func (e *addElements) apply(x *execution, m *modifyRun) error {
	v, err := e.value.Eval(&x.Env, nil)
	if err != nil || v.Unset || v.Bytes == nil {
		return err
	}
	return m.addElements(x, e.col, v.Bytes, e.prepend)
}

// addElements writes the elements of a serialized collection as cells.
func (m *modifyRun) addElements(x *execution, col *schema.Column, b []byte, prepend bool) error {
	if col.Type.Kind != types.UDT {
		if err := m.reserveCells(x, b); err != nil {
			return err
		}
	}
	switch col.Type.Kind {
	case types.Set:
		for _, e := range expr.ElementsOf(col.Type, b) {
			m.cell(col, e, []byte{})
		}
	case types.Map:
		entries := expr.ElementsOf(col.Type, b)
		for i := 0; i+1 < len(entries); i += 2 {
			m.cell(col, entries[i], entries[i+1])
		}
	case types.UDT:
		for i, f := range expr.FieldsOf(b) {
			if f != nil {
				m.cell(col, expr.FieldPath(i), f)
			}
		}
	default:
		m.listElements(x, col, b, prepend)
	}
	return nil
}

// reserveCells is called before the elements of a serialized collection become cells, each of which may take many times
// the size of its element. It reserves the memory for them and for the cells that the request has so far.
func (m *modifyRun) reserveCells(x *execution, collection []byte) error {
	return x.Reserve((m.builder.CellCount() + max(types.CollectionLen(collection), 0)) * row.CellBytes)
}

// prependReference is 2010-01-01 in Unix microseconds. List elements are sorted by a time-based UUID. A prepended
// element gets a time that is as far before this reference as the write is after it. It therefore sorts before all
// appended elements, and before the elements that were prepended earlier.
const prependReference = 1262304000000000

func (m *modifyRun) listElements(x *execution, col *schema.Column, b []byte, prepend bool) {
	values := expr.ElementsOf(col.Type, b)
	if prepend {
		slices.Reverse(values)
	}
	for _, v := range values {
		var node [8]byte
		var at int64
		// In a conditional statement, use the ballot's time, so that elements are ordered like the Paxos rounds even if
		// node clocks differ. No request has more elements than can be counted.
		if c := m.conditional; c != nil {
			at = max(m.timestamp, x.cas.BallotMicros)
			c.listElements++
			expr.PutUniqueCount(&node, c.listElements)
		} else {
			at, node = x.NextUnique()
		}
		if prepend {
			at = 2*prependReference - at
			expr.ReverseUniqueCount(&node)
		}
		id := types.TimeUUIDFromMicros(at, node)
		m.cell(col, id[:], v)
	}
}

// removeElements takes elements out of a set, or keys out of a map.
type removeElements struct {
	col   *schema.Column
	value expr.Expr
}

func (r *removeElements) apply(x *execution, m *modifyRun) error {
	v, err := r.value.Eval(&x.Env, nil)
	if err != nil || v.Unset || v.Bytes == nil {
		return err
	}
	if err := m.reserveCells(x, v.Bytes); err != nil {
		return err
	}
	for _, e := range expr.ElementsOf(types.SetOf(r.col.Type.Elems[0], false), v.Bytes) {
		m.cell(r.col, e, nil)
	}
	return nil
}

// setElement writes one element of a map, a set or a list; null removes it.
type setElement struct {
	col     *schema.Column
	key     expr.Expr
	value   expr.Expr
	byIndex bool
	removal bool // set for DELETE
}

func (e *setElement) apply(x *execution, m *modifyRun) error {
	k, err := e.key.Eval(&x.Env, nil)
	if err != nil {
		return err
	}
	v, err := e.value.Eval(&x.Env, nil)
	if err != nil {
		return err
	}

	what := "map key"
	switch {
	case e.byIndex:
		what = "value for list index"
	case e.col.Type.Kind == types.Set:
		what = "set element"
	}
	if k.Unset && e.removal && e.col.Type.Kind != types.Map {
		return nil
	}
	if k.Unset {
		return helenus.Invalid("Invalid unset %s", what)
	}
	if k.Bytes == nil || (e.byIndex && len(k.Bytes) == 0) {
		return helenus.Invalid("Invalid null %s", what)
	}

	if v.Unset && !e.byIndex {
		return nil
	}
	if !e.byIndex {
		m.cell(e.col, k.Bytes, v.Bytes)
		return nil
	}

	list := m.currentList(e.col)
	if len(list) == 0 && e.removal {
		return helenus.Invalid("Attempted to delete an element from a list which is null")
	}
	if len(list) == 0 {
		return helenus.Invalid("Attempted to set an element on a list which is null")
	}

	i := int(int32(binary.BigEndian.Uint32(k.Bytes)))
	if i < 0 || i >= len(list) {
		return helenus.Invalid("List index %d out of bound, list has size %d", i, len(list))
	}
	if !v.Unset {
		m.cell(e.col, list[i].Path, v.Bytes)
	}
	return nil
}

// discardFromList removes all elements of a list that are in any of the given lists.
type discardFromList struct {
	col   *schema.Column
	lists []expr.Expr
}

func (l *discardFromList) apply(x *execution, m *modifyRun) error {
	var unwanted [][]byte
	for _, list := range l.lists {
		v, err := list.Eval(&x.Env, nil)
		if err != nil {
			return err
		}
		if v.Unset || v.Bytes == nil {
			continue
		}
		if err := x.Reserve(expr.ElementBytes * (len(unwanted) + types.CollectionLen(v.Bytes))); err != nil {
			return err
		}
		unwanted = append(unwanted, expr.ElementsOf(l.col.Type, v.Bytes)...)
	}

	slices.SortFunc(unwanted, bytes.Compare)
	current := m.currentList(l.col)
	for _, e := range current {
		if _, found := slices.BinarySearchFunc(unwanted, e.Value, bytes.Compare); found {
			m.cell(l.col, e.Path, nil)
		}
	}
	return x.Steps(len(current))
}

// setField writes one field of a non-frozen user type; null removes it.
type setField struct {
	col   *schema.Column
	field int
	value expr.Expr
}

func (f *setField) apply(x *execution, m *modifyRun) error {
	v, err := f.value.Eval(&x.Env, nil)
	if err != nil || v.Unset {
		return err
	}
	m.cell(f.col, expr.FieldPath(f.field), v.Bytes)
	return nil
}

// cell writes a cell with the timestamp and TTL of the statement. If value is nil, it writes
// a tombstone.
func (m *modifyRun) cell(col *schema.Column, path, value []byte) {
	c := row.Cell{Timestamp: m.timestamp, LocalTime: row.NoDeletionTime, Path: path, Value: value}
	switch {
	case value == nil:
		c.Flags, c.LocalTime = row.Tombstone, m.now
	case m.ttl > 0:
		c.Flags = row.Expiring
		c.TTL = m.ttl
		c.LocalTime = m.now + int64(m.ttl)
	}
	m.addCell(col, c)
}

// addCell adds a cell to the current row. After a static row, the caller must call deleteUndeclared.
func (m *modifyRun) addCell(col *schema.Column, c row.Cell) {
	m.builder.Cell(col, c)
	if c.Timestamp <= col.DroppedMicros && c.Flags&row.Tombstone == 0 && m.hiddenErr == nil {
		m.hiddenErr = errHiddenByDrop(m.plan.table, col, c.Timestamp)
	}
	if c.LocalTime != row.NoDeletionTime && col.Kind == schema.Static && m.plan.table.Compact == schema.Sparse {
		m.vanishing = append(m.vanishing, col)
	}
}

// errHiddenByDrop rejects a value that no read would return, because its column was dropped with a timestamp that is
// not lower, and has been added again.
func errHiddenByDrop(t *schema.Table, col *schema.Column, timestamp int64) error {
	return helenus.Invalid("Cannot write column %s of %s with timestamp %d, because an earlier DROP of that column "+
		"hides all values up to timestamp %d (%s). Write with a later timestamp, or add the column under another name",
		col.Name, t.QualifiedName(), timestamp, col.DroppedMicros,
		time.UnixMicro(col.DroppedMicros).UTC().Format(time.RFC3339))
}

// deleteUndeclared deletes the values that the vanishing columns may have had before they were declared. Those are
// hidden rows of the table, which Thrift clients would see again; see agent/thrift/doc.go.
func (m *modifyRun) deleteUndeclared() {
	t := m.plan.table
	for _, col := range m.vanishing {
		if name := schema.ThriftName(t.Clustering[0].Type, col.Name); name != nil {
			m.builder.BeginRow(name)
			m.cell(t.Regulars[0], nil, nil)
			m.builder.EndRow()
		}
	}
	m.vanishing = nil
}
