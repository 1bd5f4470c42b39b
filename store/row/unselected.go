package row

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"helenus/internal/cql/schema"
)

// UnselectedError means that a read repair needs values that the read has not selected. The read must be repeated after
// Command.SelectForRepair.
type UnselectedError struct {
	column    *schema.Column // nil if all regular columns are needed
	pathOrder []byte         // of an element of a complex column
}

func (*UnselectedError) Error() string {
	return "row: a read repair needs cells that were not selected"
}

// repairElementsMax is how many single elements of a column SelectForRepair selects before it selects the whole column.
// Each one costs another attempt at the read, but the whole column may be large.
const repairElementsMax = 8

// SelectForRepair reports whether err is an *UnselectedError, and if so adds the missing cells to c.Filter. It replaces
// the filter's slices instead of changing them, so they may be shared.
func (c *Command) SelectForRepair(err error) bool {
	e, ok := errors.AsType[*UnselectedError](err)
	if !ok {
		return false
	}
	f := &c.Filter
	if e.column == nil {
		f.Regulars, f.Elements = nil, nil
		return true
	}
	if c.widened == nil {
		c.widened = &widenedFilter{original: *f}
	}
	if f.columns(e.column.Kind == schema.Static) != nil {
		f.Statics, f.Regulars = slices.Clone(f.Statics), slices.Clone(f.Regulars)
		f.Select(e.column)
	}
	others := slices.DeleteFunc(slices.Clone(f.Elements), func(r ElementRange) bool { return r.Column == e.column })
	hasSpace := len(f.Elements) < min(len(others)+repairElementsMax, ElementRangesMax)
	if e.column.IsComplex() && hasSpace {
		f.Elements = append(slices.Clip(f.Elements), ElementRange{e.column, e.pathOrder, e.pathOrder})
	} else {
		c.widened.canUndo = c.widened.canUndo || len(f.Elements) > len(c.widened.original.Elements)
		f.Elements = others
	}
	return true
}

// widenedFilter is what UndoSelectForRepair needs.
type widenedFilter struct {
	original Filter
	canUndo  bool // a whole column was selected after some single elements, whose rows have been repaired
}

// UndoSelectForRepair is called after a *TooLargeError. It restores the original filter, and returns true, if a column
// that SelectForRepair has added may be the cause, and another attempt would get further.
func (c *Command) UndoSelectForRepair() bool {
	if c.widened == nil || !c.widened.canUndo {
		return false
	}
	c.Filter, c.widened = c.widened.original, nil
	return true
}

// checkUnselected returns an *UnselectedError if the selected cells of merged are not enough to repair rd.versions. A
// read shows whether a row exists, whichever columns it selects, so that must be repaired too. It sets rd.rowIsDead.
func (rd *RepairDiff) checkUnselected(merged *Row) error {
	rd.rowIsDead = false
	if len(rd.filter.Elements) == 0 && !slices.Contains(rd.filter.columns(merged.Static), false) {
		return nil
	}

	if merged.Whole {
		// A new marker with only some of its cells would erase the others.
		lacksMarker := func(version *Row) bool { return version == nil || version.Liveness != merged.Liveness }
		if merged.Liveness.TTL != DeadTTL && slices.ContainsFunc(rd.versions, lacksMarker) {
			return &UnselectedError{}
		}
		return nil
	}

	// The marker is always repaired, and a live one makes the row exist on every replica whatever its cells are.
	if merged.Liveness.IsLive(rd.Now) {
		return nil
	}

	var live, expired *Cell // unselected cells that a source needs in order to see the row, or to stop seeing it
	for i := range merged.Cells {
		c := &merged.Cells[i]
		isSelected := rd.filter.selectsCell(merged.Static, c)
		switch missing, hidesLive := rd.compareVersions(c); {
		case c.IsLive(rd.Now) && (isSelected || !missing):
			// Every source has this cell or gets it from the repair, so all of them will see the row.
			return nil
		case c.IsLive(rd.Now):
			live = cmp.Or(live, c)
		case hidesLive && !isSelected && c.Flags&Tombstone == 0:
			// This expired cell overrides one that is still live on some source, where the row would stay visible.
			// Unlike a tombstone, it can be repaired only if it is selected.
			expired = cmp.Or(expired, c)
		}
	}
	if c := cmp.Or(live, expired); c != nil {
		return &UnselectedError{ColumnsOf(rd.table, merged.Static)[c.Column], bytes.Clone(c.PathOrder)}
	}

	rd.rowIsDead = true
	return nil
}

// compareVersions reports whether some source lacks a live cell with the position and timestamp of c, and whether some
// source has any live cell in that position.
func (rd *RepairDiff) compareVersions(c *Cell) (missing, live bool) {
	for _, version := range rd.versions {
		if version == nil {
			missing = true
			continue
		}
		i, ok := slices.BinarySearchFunc(version.Cells, c, func(a Cell, b *Cell) int { return compareCells(&a, b) })
		isLive := ok && version.Cells[i].IsLive(rd.Now)
		missing = missing || !isLive || version.Cells[i].Timestamp != c.Timestamp
		live = live || isLive
	}
	return missing, live
}
