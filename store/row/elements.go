package row

import (
	"bytes"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
)

// ElementRangesMax limits Filter.Elements, with all of which a read compares every cell.
const ElementRangesMax = 64

// ElementRange selects some elements of a complex column, as m[3] and m[3..5] do.
type ElementRange struct {
	Column *schema.Column
	// From and To are inclusive values of Cell.PathOrder. An empty one is unbounded.
	From, To []byte
}

func (e *ElementRange) isOf(static bool, column int32) bool {
	return e.Column.Position == int(column) && (e.Column.Kind == schema.Static) == static
}

// columns returns Statics or Regulars.
func (f *Filter) columns(static bool) []bool {
	if static {
		return f.Statics
	}
	return f.Regulars
}

// selectsCell reports whether the read needs the value of c.
func (f *Filter) selectsCell(static bool, c *Cell) bool {
	if !IsRequested(f.columns(static), int(c.Column)) {
		return false
	}
	all := true
	for i := range f.Elements {
		if e := &f.Elements[i]; e.isOf(static, c.Column) {
			if bytes.Compare(e.From, c.PathOrder) <= 0 && (len(e.To) == 0 || bytes.Compare(c.PathOrder, e.To) <= 0) {
				return true
			}
			all = false
		}
	}
	return all
}

// selectsAllOf reports whether the read needs the values of all cells of a column.
func (f *Filter) selectsAllOf(static bool, column int32) bool {
	for i := range f.Elements {
		if f.Elements[i].isOf(static, column) {
			return false
		}
	}
	return IsRequested(f.columns(static), int(column))
}

// hasUnselected reports whether r has at least n cells in a column that is not selected as a whole.
func (f *Filter) hasUnselected(r *Row, n int) bool {
	for i := n - 1; i < len(r.Cells); i++ {
		if column := r.Cells[i].Column; column == r.Cells[i-n+1].Column && !f.selectsAllOf(r.Static, column) {
			return true
		}
	}
	return false
}

func appendElementRanges(dst []byte, ranges []ElementRange) []byte {
	for _, e := range ranges {
		dst = field.AppendBlock(field.AppendBlock(types.AppendUnsignedVInt(dst, uint64(e.Column.ID)), e.From), e.To)
	}
	return dst
}

// readElementRanges reads to the end of c. Columns that this node does not have are ignored.
func readElementRanges(c *field.Reader, t *schema.Table) (ranges []ElementRange) {
	for c.OK() && c.Len() > 0 {
		e := ElementRange{t.ColumnByID(schema.ColumnID(c.UvintUpTo(math.MaxUint16))), c.Block(), c.Block()}
		switch {
		case e.Column == nil:
		case !e.Column.IsComplex():
			c.Failf("range of elements of simple column %s", e.Column.Name)
		case len(ranges) == ElementRangesMax:
			c.Failf("more than %d ranges of elements", ElementRangesMax)
		default:
			ranges = append(ranges, e)
		}
	}
	return ranges
}

// IsRequested reports whether a mask of a Filter selects a column. A nil mask selects all columns.
func IsRequested(mask []bool, column int) bool { return mask == nil || mask[column] }
