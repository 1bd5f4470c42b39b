package ddl

import (
	"cmp"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// CheckProposal returns an error if a statement that turns old into next must not be proposed. See meta.CheckProposal.
func CheckProposal(c Statement, old, next *schema.Schema) error {
	if old == next {
		return nil
	}
	switch c := c.(type) {
	case CopyTable:
		return checkCopyable(old.Find(c.FromKeyspace, c.From), c.Keyspace)
	case AddColumns:
		t := next.Find(c.Keyspace, c.Table)
		return cmp.Or(checkAddedAgain(old.Find(c.Keyspace, c.Table), t), checkNoViewOfCounters(next, t))
	case CreateView:
		base := next.Find(c.Keyspace, c.Base)
		if err := cmp.Or(
			checkNoViewOfCounters(next, base),
			checkDecimalKeys(base, next.Find(c.Keyspace, c.Name)),
		); err != nil {
			return err
		}
	case RenameColumns:
		return checkRenamable(old.Find(c.Keyspace, c.Table), c.Renames)
	}
	return checkViewGrace(c, old, next)
}

// checkNoViewOfCounters returns an error if t takes counters and has a view. A counter update would wait until its
// deadline for the partition lock that it holds, and that other tables share.
func checkNoViewOfCounters(s *schema.Schema, t *schema.Table) error {
	if isCounterTable(t) && len(s.ViewsOf(t)) > 0 {
		return errViewOfCounters
	}
	return nil
}

// checkDecimalKeys returns an error if a view has decimals of its table's partition key in a clustering column. 1.0 and
// 1.00 are different partitions of the table, but would share a row of the view, which the deletion of either removes.
func checkDecimalKeys(base, view *schema.Table) error {
	for _, c := range base.PartitionKey {
		if containsKind(c.Type, types.Decimal) && view.ColumnByID(c.ID).Kind != c.Kind {
			return invalid("Cannot create materialized view '%s': column '%s' has decimals, and 1.0 and 1.00 are "+
				"different partition keys but the same clustering value; keep it in the partition key, as in table '%s'",
				view.Name, c.Name, base.Name)
		}
	}
	return nil
}

// checkCopyable returns an error unless a copy of t in a keyspace would be an ordinary table. The copy of a view would
// be a view too, and would show the base table's rows to its creator.
func checkCopyable(t *schema.Table, keyspace string) error {
	switch {
	case t.View != nil:
		return invalid("Cannot use CREATE TABLE LIKE on a materialized view '%s'.", t.QualifiedName())
	case IsSystemKeyspace(t.Keyspace):
		return invalid("Cannot use CREATE TABLE LIKE on a system table '%s'.", t.QualifiedName())
	}
	for _, c := range t.AllColumns() {
		// MaskedWith protects a function only for the masks of its own keyspace.
		if m := c.Mask; m != nil && m.Keyspace != keyspace && !IsSystemKeyspace(m.Keyspace) {
			return invalid("Masking function %s doesn't belong to the same keyspace as the new table", m)
		}
	}
	return nil
}

// checkAddedAgain returns an error if a new column could not read the cells of a dropped one with the same name.
func checkAddedAgain(old, next *schema.Table) error {
	for _, d := range old.Dropped {
		if c := next.Column(d.Name); c != nil && old.Column(d.Name) == nil && !sameCells(c.Type, d.Type) {
			return errIncompatible(c.Type, d)
		}
	}
	return nil
}

// sameCells reports whether a type that is readableAs a dropped one also has the same cells, in the same order.
func sameCells(t, dropped *types.Type) bool {
	if t.IsMultiCell() != dropped.IsMultiCell() || dropped.Kind == types.Counter {
		return false
	}
	if !t.IsMultiCell() || t.Kind == types.List {
		return true
	}
	a, b := expandUserTypes(t.Elems[0]), dropped.Elems[0]
	both := func(kinds ...types.Kind) bool {
		return slices.Contains(kinds, a.Kind) && slices.Contains(kinds, b.Kind)
	}
	return a.Equal(b) || both(types.ASCII, types.Text, types.Blob) || both(types.BigInt, types.Timestamp)
}

// checkRenamable returns an error if the text of a constraint has a column's old name, which would fail every write.
func checkRenamable(t *schema.Table, renames []Rename) error {
	for _, r := range renames {
		hasName := func(check string) bool { return strings.HasPrefix(check, types.QuoteName(r.From)+" ") }
		if c := t.Column(r.From); c != nil && slices.ContainsFunc(c.Checks, hasName) {
			return invalid("Cannot rename column %s, because a constraint refers to it; use DROP CHECK first", r.From)
		}
	}
	return nil
}
