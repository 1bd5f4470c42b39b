package ops

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/gen"
)

// checker compares returned rows with generated ones.
type checker struct {
	rows    *gen.Table
	columns []int // per result column, its position in a generated row, or -1
	where   []int // per clustering column, its position in the result, or -1
	sparse  bool  // inserts may have left columns null, so nulls are not errors
	skip    []bool
	cells   [][]byte
	key     [][]byte
}

// newChecker returns a checker for results with the given columns. It does not check static columns and counters, whose
// values depend on which writes have run, nor columns that are not in the table.
func newChecker(rows *gen.Table, columns []proto.Column, static func(name string) bool, sparse bool) *checker {
	c := &checker{
		rows:    rows,
		columns: make([]int, len(columns)),
		cells:   make([][]byte, len(columns)),
		sparse:  sparse,
		skip:    make([]bool, len(columns)),
	}
	for range rows.Clusterings {
		c.where = append(c.where, -1)
	}
	for i, col := range columns {
		at := rows.Index(col.Name)
		if at >= 0 && !rows.Column(at).Type.Equal(col.Type) {
			at = -1
		}
		c.columns[i] = at
		c.skip[i] = at < 0 || static(col.Name) || rows.Column(at).Type.Kind == types.Counter
		if n := at - len(rows.Keys); n >= 0 && n < len(c.where) {
			c.where[n] = i
		}
	}
	c.key = make([][]byte, len(rows.Clusterings))
	return c
}

// identifiesRows reports whether the result includes all clustering columns. Without them, the checker cannot tell
// which generated row a returned row should equal.
func (c *checker) identifiesRows() bool {
	for _, at := range c.where {
		if at < 0 {
			return false
		}
	}
	return true
}

// row returns the number of the row in c.cells, or -1 if the load never writes such a row.
func (c *checker) row() int {
	for i, at := range c.where {
		c.key[i] = c.cells[at]
	}
	return c.rows.Find(c.key)
}

// staleRevisionsMax is how many earlier revisions a wrong row is compared with.
const staleRevisionsMax = 16

// compare checks c.cells against row n. A row with the values of an earlier revision is stale.
func (c *checker) compare(n int) error {
	wrong := c.difference(n)
	if wrong == nil {
		return nil
	}
	current := c.rows.Revision
	for range min(current, staleRevisionsMax) {
		c.rows.Revision--
		if c.difference(n) == nil {
			wrong.Kind, wrong.Text = stress.Stale, fmt.Sprintf("%s (revision %d)", wrong.Text, c.rows.Revision)
			break
		}
	}
	c.rows.Revision = current
	return wrong
}

// difference describes the first column in which c.cells differs from row n, or returns nil.
func (c *checker) difference(n int) *stress.Mismatch {
	want := c.rows.Row(n, 1)
	for i, got := range c.cells {
		if c.skip[i] || (bytes.Equal(got, want[c.columns[i]]) && got != nil) {
			continue
		}
		if got == nil && c.sparse {
			continue
		}
		col := c.rows.Column(c.columns[i])
		if col.Type.Kind == types.List && col.Type.IsMultiCell() && isRepeated(want[c.columns[i]], got) {
			continue
		}
		if isEmptyCollection(col.Type, want[c.columns[i]]) && got == nil {
			continue
		}
		kind := stress.Corrupt
		if got == nil {
			kind = stress.Lost
		}
		return &stress.Mismatch{
			Kind: kind,
			Text: fmt.Sprintf("%s: column %s: expected %s, actual %s", whereIs(c.rows, want, true), col.Name,
				short(literal(col.Type, want[c.columns[i]])), short(literal(col.Type, got))),
		}
	}
	return nil
}

// isRepeated reports whether the list got is one or more repetitions of want. Inserts append to lists, so a row that
// was written twice has the elements twice.
func isRepeated(want, got []byte) bool {
	const count = 4 // size of the element count
	if len(want) <= count || len(got) < len(want) {
		return false
	}
	for want, got = want[count:], got[count:]; bytes.HasPrefix(got, want); got = got[len(want):] {
		if len(got) == len(want) {
			return true
		}
	}
	return false
}

// isEmptyCollection reports whether v is an empty non-frozen collection, which reads back as null.
func isEmptyCollection(t *types.Type, v []byte) bool {
	return t.IsMultiCell() && t.IsCollection() && types.CollectionLen(v) == 0
}

// literal formats a value as a CQL literal, escaping unprintable characters.
func literal(t *types.Type, v []byte) string {
	if v == nil {
		return "null"
	}
	text := t.FormatLiteral(v)
	if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.QuoteToGraphic(text)
	}
	return text
}

// short truncates a long value for display.
func short(s string) string {
	const most = 200
	if len(s) > most {
		return fmt.Sprintf("%s... (%d characters)", s[:most], len(s))
	}
	return s
}
