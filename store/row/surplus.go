package row

import (
	"encoding/binary"
	"errors"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
)

// Rows from another node may have been encoded with a later definition of their table. Decoding them as usual would
// drop the cells of new columns, and merge rows or elements that differ only in a new field. An Encoding for received
// rows fails instead. Stored data is never decoded in that way, because an error would stop a replay, a flush or a
// compaction.

// laterDefinitionError is the error for a received row that needs a later definition.
type laterDefinitionError struct{ error }

// NeedsLaterDefinition reports whether a received row could not be decoded because of a column or a field that its
// table's definition lacks, or whether err is from CheckColumnsKept.
func NeedsLaterDefinition(err error) bool {
	_, ok := errors.AsType[laterDefinitionError](err)
	return ok
}

var errNewerColumn error = laterDefinitionError{errors.New("a row has a column that this node does not know yet; " +
	"retry when all nodes have applied the latest ALTER TABLE")}

// CheckReceived returns an error if an update has a column or a field that was added after the definition t. It ignores
// dropped columns. A ReplicaEncoding makes the same check, and also calls checkDropped.
func CheckReceived(update []byte, t *schema.Table) error {
	var u Update
	if err := u.reset(update, Encoding{Table: t, received: true}, 0); err != nil {
		return err
	}
	return u.Check()
}

// checkDropped fails c if a pruned row has data of a dropped column from after the drop. The column has then been added
// again, with its old ID.
func (e *Encoding) checkDropped(c *field.Reader, id uint64, timestamp int64) {
	if !e.pruned {
		return
	}
	for _, d := range e.Table.Dropped {
		if uint64(d.ID) == id && timestamp > d.DroppedMicros {
			c.Fail(errNewerColumn)
		}
	}
}

// HasDataAfterDrop reports whether an update has data of a column that t has dropped, from after the drop. Either the
// column has been added again, or the update's writer did not know of the drop.
func HasDataAfterDrop(update []byte, t *schema.Table) bool {
	if len(t.Dropped) == 0 {
		return false
	}
	var u Update
	err := u.reset(update, Encoding{Table: t, pruned: true}, 0)
	if err == nil {
		err = u.Check()
	}
	return NeedsLaterDefinition(err)
}

// CheckColumnsKept returns an error if a column of the definition planned has been dropped in a later definition, even
// if it has been added again. A statement with the old definition would take that column for null.
func CheckColumnsKept(planned, later *schema.Table) error {
	for _, d := range later.Dropped {
		col := planned.ColumnByID(d.ID)
		if col != nil && (later.ColumnByID(d.ID) == nil || d.DroppedMicros > col.DroppedMicros) {
			return laterDefinitionError{fmt.Errorf("column %s was dropped after the statement was planned; retry when "+
				"all nodes have applied the latest ALTER TABLE", d.Name)}
		}
	}
	return nil
}

// checkFields returns an error if a row without Pieces, or a marker, has a value with more fields than its type.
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
	return laterDefinitionError{fmt.Errorf("a value of column %s has more fields than its type %s has on this node; "+
		"retry when all nodes have applied the latest ALTER TYPE", col.Name, col.Type)}
}
