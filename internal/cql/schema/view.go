package schema

import (
	"strings"

	"helenus/internal/cql/types"
)

// View is the definition of a materialized view. Each of its rows derives from one row of the base table.
type View struct {
	Base TableID // in the same keyspace
	// AllColumns is true for SELECT *, in which case columns added to the base table are also added to the view.
	AllColumns bool
	// Added is the column in the view's primary key that is not in the base table's, or "" if both keys have the same
	// columns.
	Added string
	// Where are the conditions on columns of the base table, in the order in which they were written.
	Where []Condition
}

// PartitionValue returns the form that a value of the base table's column from has in the view's partition key. Equal
// values with different bytes would get different tokens, although they are the same row of the base table.
func (v *View) PartitionValue(from *Column, value []byte) []byte {
	switch {
	case from.Kind == PartitionKey: // they are different partitions of the base table too
		return value
	case from.Kind == Clustering:
		return from.Type.Canonical(value)
	}
	return from.Type.WithAllFields(value) // a value from before an ALTER TYPE lacks the new fields
}

// NeedsCanonical reports whether a view accepts only the canonical form of a column of its base table's partition key.
// That is so if the column is a clustering column of the view, where two spellings would share one row.
func (t *Table) NeedsCanonical(base *Column) bool {
	return base.Type.HasSpellings() && t.Column(base.Name).Kind == Clustering
}

// Condition is one restriction in a view's WHERE clause. A restriction on several columns, such as (a, b) > (1, 2), is
// stored as consecutive Conditions: one for a with the value 1, and one for b with the value 2.
type Condition struct {
	Column   string
	Operator string   // =, <, <=, >, >=, IN, or IsNotNull
	Values   []string // serialized; none for IsNotNull, one for comparisons
	Text     string   // the CQL text after the column name
}

// These values of Condition.Text mark the Conditions that belong to one multi-column restriction. Each Condition but
// the last has the Text TupleGoesOn. The Text of the last one starts with TupleEnds.
const (
	TupleGoesOn = ", "
	TupleEnds   = ")"
)

// FirstRelation splits a WHERE clause into the Conditions of its first restriction and the remaining ones. The first
// part has several Conditions only for a multi-column restriction.
func FirstRelation(where []Condition) (relation, rest []Condition) {
	n := 1
	for n < len(where) && where[n-1].Text == TupleGoesOn {
		n++
	}
	return where[:n], where[n:]
}

// hiddenPrefix starts the names of columns that are hidden from clients. No CQL statement can refer to them.
const hiddenPrefix = "\x00"

// HiddenName returns the name under which a view stores a base column that it does not select. A view with the same key
// columns as its base table must track such columns, because its row has to exist as long as any column of the base row
// has a value.
func HiddenName(column string) string { return hiddenPrefix + column }

// Hidden reports whether the column is hidden from clients: an unselected column of a view, or an internal column of a
// compact table.
func (c *Column) Hidden() bool { return c.internal || strings.HasPrefix(c.Name, hiddenPrefix) }

// IsNotNull is the minimum restriction required for every column of a view's primary key.
const IsNotNull = "IS NOT NULL"

// ViewsOf returns the materialized views of a table, sorted by name.
func (s *Schema) ViewsOf(base *Table) []*Table { return s.views[base.ID] }

// HasViews reports whether any table has a materialized view.
func (s *Schema) HasViews() bool { return len(s.views) > 0 }

// NeedsMarkers reports whether a row of the table is live only while its row marker is live, even if it has live cells.
// This is the case for a view whose primary key includes a regular column of the base table (View.Added). The marker
// then has the lifetime of that column's cell in the base row.
func (t *Table) NeedsMarkers() bool { return t.View != nil && t.View.Added != "" }

// WhereClause returns the view's WHERE clause in the format of system_schema.views.
func (v *View) WhereClause() string {
	var parts []string
	for rest := v.Where; len(rest) > 0; {
		var relation []Condition
		relation, rest = FirstRelation(rest)
		var text strings.Builder
		gap := " "
		if strings.HasPrefix(relation[len(relation)-1].Text, TupleEnds) {
			text.WriteString("(")
			gap = ""
		}
		for _, c := range relation {
			text.WriteString(types.QuoteName(c.Column) + gap + c.Text)
		}
		parts = append(parts, text.String())
	}
	return strings.Join(parts, " AND ")
}

// CreateViewStatement renders t, which must be a view of base.
func (t *Table) CreateViewStatement(base *Table, internals bool) string {
	var b strings.Builder
	b.WriteString("CREATE MATERIALIZED VIEW " + t.quotedName() + " AS\n    SELECT ")
	if t.View.AllColumns {
		b.WriteString("*")
	} else {
		var names []string
		for _, c := range t.AllColumns() {
			names = append(names, types.QuoteName(c.Name))
		}
		b.WriteString(strings.Join(names, ", "))
	}
	b.WriteString("\n    FROM " + base.quotedName() + "\n    WHERE " + t.View.WhereClause() + "\n    PRIMARY KEY (" +
		t.keyText() + ")\n WITH ")
	var with []string
	if internals {
		with = append(with, "ID = "+t.PublicID().String())
	}
	if len(t.Clustering) > 0 {
		with = append(with, "CLUSTERING ORDER BY ("+t.orderText()+")")
	}
	for _, line := range t.Options.lines() {
		if !strings.HasPrefix(line, "default_time_to_live ") {
			with = append(with, line)
		}
	}
	b.WriteString(strings.Join(with, "\n    AND ") + ";")
	return b.String()
}
