package row

import (
	"encoding/binary"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// A node that has not applied an ALTER TYPE yet can receive values with the new field. It would order them without that
// field, and so merge rows or elements that differ. The checks in this file are for data that another node has sent.
// They must not run on data that is already stored, where an error would stop a replay, a flush or a compaction.

// CheckFields returns an error if an update of t has a value with more fields than its user-defined type. It ignores
// dropped columns, and does not decode the update if t has no user-defined types.
func CheckFields(update []byte, t *schema.Table) error {
	if !t.HasUserTypes() {
		return nil
	}
	var u Update
	if err := u.ResetAt(update, t, 0); err != nil {
		return err
	}
	if static := u.StaticRow(); static != nil {
		if err := checkCellFields(t, static); err != nil {
			return wrap("check update", t, err)
		}
	}
	for {
		un, err := u.Next()
		if un == nil || err != nil {
			return err
		}
		if err := checkFields(t, un); err != nil {
			return wrap("check update", t, err)
		}
	}
}

// checkFields is like CheckFields, but for a row or marker that Encoding.Read has returned without Pieces.
func checkFields(t *schema.Table, u *Unfiltered) error {
	if m := u.Marker; m != nil {
		return checkClusteringFields(t, m.Bound.Values, m.Size)
	}
	if !u.Row.Static {
		if err := checkClusteringFields(t, u.Row.Clustering.Values, len(t.Clustering)); err != nil {
			return err
		}
	}
	return checkCellFields(t, u.Row)
}

func checkClusteringFields(t *schema.Table, values []byte, size int) error {
	vs := ReadValues(t.ClusteringTypes(), size, values)
	for _, col := range t.Clustering[:size] {
		if v, _ := vs.Next(); col.Type.HasSurplusFields(v) {
			return errSurplusFields(col)
		}
	}
	return vs.Err()
}

func checkCellFields(t *schema.Table, r *Row) error {
	columns := ColumnsOf(t, r.Static)
	for i := range r.Cells {
		c := &r.Cells[i]
		if col := columns[c.Column]; hasSurplusFields(col, c) {
			return errSurplusFields(col)
		}
	}
	return nil
}

func hasSurplusFields(col *schema.Column, c *Cell) bool {
	t := col.Type
	if !col.IsComplex() {
		return t.HasSurplusFields(c.Value)
	}
	switch t.Kind {
	case types.List:
		return t.Elems[0].HasSurplusFields(c.Value)
	case types.Set:
		return t.Elems[0].HasSurplusFields(c.Path)
	case types.Map:
		return t.Elems[0].HasSurplusFields(c.Path) || t.Elems[1].HasSurplusFields(c.Value)
	}
	// The path is the index of a field. A cell without a value is a deleted field, or one that was not selected.
	if len(c.Path) != 2 || len(c.Value) == 0 {
		return false
	}
	field := int(binary.BigEndian.Uint16(c.Path))
	return field >= len(t.Elems) || t.Elems[field].HasSurplusFields(c.Value)
}

func errSurplusFields(col *schema.Column) error {
	return fmt.Errorf("a value of column %s has more fields than its type %s has on this node; retry when all nodes "+
		"have applied the latest ALTER TYPE", col.Name, col.Type)
}
