package randcql

import (
	"fmt"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// ViewName and its like are what the generator calls what belongs to a table.
const ViewName = "w"

// index is an index of the present table.
type index struct {
	name string
	col  column
	part string // KEYS, VALUES, ENTRIES, FULL or nothing
}

// Companions makes indexes and a view of a new table, or none.
func (c *Generator) Companions() []string {
	c.indexes, c.viewed = nil, false
	if c.Counting {
		return nil
	}
	if !c.Compact && !c.Conditional && c.Some(12) {
		if text := c.view(); text != "" {
			return []string{text}
		}
	}
	if !c.Some(35) {
		return nil
	}
	var out []string
	for range 1 + c.IntN(3) {
		if text := c.index(); text != "" {
			out = append(out, text)
		}
	}
	return out
}

// index makes one of a column that has none yet.
func (c *Generator) index() string {
	col := c.any(schema.Regular, schema.Static, schema.Clustering, schema.Regular, schema.Regular)
	if c.dense && c.Some(10) && len(c.of(schema.PartitionKey)) > 1 {
		col = c.any(schema.PartitionKey)
	}
	for _, x := range c.indexes {
		if x.col.name == col.name {
			return ""
		}
	}
	x := index{name: fmt.Sprintf("i%d", len(c.indexes)), col: col}
	switch t := col.typ; {
	case t.Kind == types.Duration || t.Kind == types.Vector || t.Kind == types.Tuple ||
		(t.Kind == types.UDT && !t.Frozen) || c.Compact:
		return "" // what none is for, or only one of Cassandra's two kinds
	case t.IsCollection() && t.Frozen && (!c.dense || c.Some(30)):
		x.part = "FULL"
	case t.Kind == types.Map:
		x.part = c.Pick("KEYS", "VALUES", "ENTRIES")
	case t.IsCollection():
		x.part = "VALUES"
	}
	c.indexes = append(c.indexes, x)
	on := col.name
	if x.part != "" {
		on = x.part + "(" + on + ")"
	}
	if c.dense {
		if using := c.denseIndexClass(col); using != "" {
			return "CREATE CUSTOM INDEX " + x.name + " ON t (" + on + ") USING " + using
		}
	}
	blobs := func(t *types.Type) bool { return t.Kind == types.Blob }
	// as Cassandra takes them
	if c.Spelling[col.name] == "" && !blobs(col.typ) && !slices.ContainsFunc(col.typ.Elems, blobs) && c.Some(50) {
		return "CREATE CUSTOM INDEX " + x.name + " ON t (" + on + ") USING 'StorageAttachedIndex'"
	}
	return "CREATE INDEX " + x.name + " ON t (" + on + ")"
}

// found returns a condition that an index can serve.
func (c *Generator) found() string {
	x := c.indexes[c.IntN(len(c.indexes))]
	t := x.col.typ
	switch x.part {
	case "KEYS":
		return x.col.name + " CONTAINS KEY " + c.literal(t.Elems[0])
	case "VALUES":
		return x.col.name + " CONTAINS " + c.literal(t.Elems[len(t.Elems)-1])
	case "ENTRIES":
		return x.col.name + "[" + c.literal(t.Elems[0]) + "] = " + c.literal(t.Elems[1])
	}
	return x.col.name + " = " + c.literal(t)
}

// view makes a materialized view whose key begins with a column of the table that is
// not its partition key; nothing if there is none that can.
func (c *Generator) view() string {
	var first []column
	for _, col := range c.of(schema.Clustering, schema.Regular) {
		if col.typ.Kind < types.Empty && col.typ.Kind != types.Duration {
			first = append(first, col)
		}
	}
	if len(first) == 0 {
		return ""
	}
	lead := first[c.IntN(len(first))]
	c.viewed, c.viewKey = true, []column{lead}
	for _, col := range c.of(schema.PartitionKey, schema.Clustering) {
		if col.name != lead.name {
			c.viewKey = append(c.viewKey, col)
		}
	}
	var names, conditions []string
	for _, col := range c.viewKey {
		names, conditions = append(names, col.name), append(conditions, col.name+" IS NOT NULL")
	}
	shown := append([]string(nil), names...)
	for _, col := range c.of(schema.Regular) {
		if col.name != lead.name && c.Some(80) {
			shown = append(shown, col.name)
		}
	}
	return "CREATE MATERIALIZED VIEW " + ViewName + " AS SELECT " + strings.Join(shown,
		", ") + " FROM t WHERE " + strings.Join(conditions, " AND ") +
		" PRIMARY KEY (" + strings.Join(names, ", ") + ")"
}

// readView reads the view, all of it or one partition.
func (c *Generator) readView() string {
	text := "SELECT * FROM " + ViewName
	if c.Some(50) {
		text += " WHERE " + c.viewKey[0].name + " = " + c.literal(c.viewKey[0].typ)
	}
	return text
}

// masked is a selection that hides a part of a value.
func (c *Generator) masked(col column) string {
	if col.typ.Kind == types.Text || col.typ.Kind == types.ASCII {
		return c.Pick("mask_inner(", "mask_outer(") + col.name + ", " + c.Pick("0", "1", "2",
			"null") + ", " + c.Pick("0", "1", "null") + c.Pick("", ", '#'") + ")"
	}
	return c.Pick("mask_default(", "mask_null(", "mask_hash(") + col.name + ")"
}
