package randcql

import (
	"fmt"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// NewDense returns a generator for tests of reads. Its columns have only a few values, so that writes overlap and most
// filters match some rows. The effect of a write does not depend on the data that it meets: it has a timestamp and no
// condition, and reads no counter or list. A replica may therefore miss any of the writes.
func NewDense(seed uint64) *Generator {
	c := New(seed)
	c.dense = true
	c.Wild = false
	return c
}

// columnCount returns how many clustering or static columns a table gets: fewer than n, and in a dense table seldom
// none.
func (c *Generator) columnCount(n int) int {
	if c.dense && c.Some(75) {
		return 1 + c.IntN(n-1)
	}
	return c.IntN(n)
}

// longText makes a partition of a few rows so large that memtables and SSTables index it.
var longText = "'" + strings.Repeat("long ", 60) + "'"

// denseValue returns one of a few literals, or "" if the type has only a few anyway.
func (c *Generator) denseValue(t *types.Type) string {
	switch {
	case t.Kind == types.Text || t.Kind == types.ASCII:
		return c.Pick("'a'", "'a'", "'b'", "'b'", "'A'", longText, longText)
	case t.IsNumber() || t.Kind == types.Timestamp:
		return c.Pick("0", "1", "2")
	}
	return ""
}

// Indexes returns the statements that create up to four indexes on the present table.
func (c *Generator) Indexes() (out []string) {
	c.indexes, c.similarity = nil, ""
	for range c.IntN(5) {
		if text := c.index(); text != "" {
			out = append(out, text)
		}
	}
	if col := c.of(schema.Regular); len(col) > 0 && col[0].typ.Kind == types.Vector && !c.Compact {
		c.similarity = c.Pick("euclidean", "dot_product")
		out = append(out, "CREATE INDEX iv ON t (v0) USING 'sai' WITH OPTIONS = {'similarity_function': '"+
			c.similarity+"'}")
	}
	return out
}

// denseIndexClass returns the USING clause of an index that the comparisons with Cassandra do not create, or "".
func (c *Generator) denseIndexClass(col column) string {
	if col.typ.IsCollection() && col.typ.Frozen {
		return "'StorageAttachedIndex'"
	}
	if col.typ.Kind != types.Text || col.kind != schema.Regular || c.Spelling[col.name] != "" {
		return ""
	}
	const sasi = "'org.apache.cassandra.index.sasi.SASIIndex'"
	return c.Pick("", sasi, sasi+" WITH OPTIONS = {'mode': 'CONTAINS'}",
		"'StorageAttachedIndex' WITH OPTIONS = {'case_sensitive': 'false'}")
}

// Nearest returns a vector search, and a query for all rows among which it chooses. The last column of both is the
// similarity. ok is false if the table has no vector index.
func (c *Generator) Nearest(limit int) (search, candidates string, ok bool) {
	if c.similarity == "" {
		return "", "", false
	}
	c.same = nil
	vector := c.value(c.of(schema.Regular)[0].typ)
	text := fmt.Sprintf("SELECT %s, similarity_%s(v0, %s) FROM t", c.names(schema.PartitionKey, schema.Clustering),
		c.similarity, vector)
	if c.Some(60) {
		text += " WHERE " + c.filters()
	}
	return fmt.Sprintf("%s ORDER BY v0 ANN OF %s LIMIT %d ALLOW FILTERING", text, vector, limit),
		text + " ALLOW FILTERING", true
}

// ReadPartition returns a query for all rows of one partition, or of a few.
func (c *Generator) ReadPartition() string {
	c.same = nil
	return "SELECT * FROM t WHERE " + c.partition()
}

// denseFilter is like filter, but also has the operators that Cassandra 5 lacks.
func (c *Generator) denseFilter(col column) string {
	t := col.typ
	switch {
	case t.Kind == types.Text && c.Some(25):
		return col.name + " LIKE " + c.Pick("'a%'", "'lo%'", "'%a'", "'%ng '", "'%g l%'", "'%b%'")
	case c.Some(80):
		return c.filter(col)
	case t.Kind == types.Map && c.Some(60):
		key := c.literal(t.Elems[0])
		return col.name + c.Pick(" NOT CONTAINS KEY "+key, "["+key+"] != "+c.literal(t.Elems[1]))
	case t.IsCollection():
		return col.name + " NOT CONTAINS " + c.literal(t.Elems[len(t.Elems)-1])
	}
	a, b := c.literal(t), c.literal(t)
	return col.name + c.Pick(" != "+a, " < "+a, " >= "+a, " NOT IN ("+a+", "+b+")", " BETWEEN "+a+" AND "+b)
}

// removeRange deletes a range of rows, or now and then a single row or a partition.
func (c *Generator) removeRange() string {
	restrictions := c.restrictions()
	for i := 0; i < 3 && restrictions == ""; i++ {
		restrictions = c.restrictions()
	}
	return fmt.Sprintf("DELETE FROM t USING TIMESTAMP %d WHERE %s%s", c.Micros(), c.partition(), restrictions)
}

// filters returns a WHERE clause on up to three columns, of which any may have an index. Each kind of column is
// equally likely, because replicas treat the kinds differently.
func (c *Generator) filters() string {
	var all []string
	for range 1 + c.IntN(3) {
		kinds := []schema.ColumnKind{schema.Regular, schema.Static, schema.Clustering}
		col := c.any(kinds[c.IntN(len(kinds))])
		if len(c.indexes) > 0 && c.Some(40) {
			col = c.indexes[c.IntN(len(c.indexes))].col
		}
		all = append(all, c.denseFilter(col))
		if col.typ.IsCollection() && c.Some(50) { // each element can be newest on another replica
			all = append(all, c.denseFilter(col))
		}
	}
	if c.Some(25) {
		all = append([]string{c.partition() + c.Pick("", c.restrictions())}, all...)
	}
	return strings.Join(all, " AND ")
}
