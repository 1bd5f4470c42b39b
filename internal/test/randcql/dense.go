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

// denseValue returns one of three literals, or "" if the type has only a few anyway.
func (c *Generator) denseValue(t *types.Type) string {
	switch {
	case t.Kind == types.Text || t.Kind == types.ASCII:
		return c.Pick("'a'", "'b'", longText)
	case t.IsNumber() || t.Kind == types.Timestamp:
		return c.Pick("0", "1", "2")
	}
	return ""
}

// Indexes returns the statements that create up to four indexes on the present table.
func (c *Generator) Indexes() (out []string) {
	c.indexes = nil
	for range c.IntN(5) {
		if text := c.index(); text != "" {
			out = append(out, text)
		}
	}
	return out
}

// removeRange deletes a range of rows, or now and then a single row or a partition.
func (c *Generator) removeRange() string {
	restrictions := c.restrictions()
	for i := 0; i < 3 && restrictions == ""; i++ {
		restrictions = c.restrictions()
	}
	return fmt.Sprintf("DELETE FROM t USING TIMESTAMP %d WHERE %s%s", c.Micros(), c.partition(), restrictions)
}

// filters returns a WHERE clause with up to three predicates, of which any may have an index. Each kind of column is
// equally likely, because replicas treat the kinds differently.
func (c *Generator) filters() string {
	var all []string
	for range 1 + c.IntN(3) {
		kinds := []schema.ColumnKind{schema.Regular, schema.Static, schema.Clustering}
		if len(c.indexes) > 0 && c.Some(40) {
			all = append(all, c.found())
		} else {
			all = append(all, c.filter(c.any(kinds[c.IntN(len(kinds))])))
		}
	}
	if c.Some(25) {
		all = append([]string{c.partition() + c.Pick("", c.restrictions())}, all...)
	}
	return strings.Join(all, " AND ")
}
