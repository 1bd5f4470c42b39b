package replay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"helenus/internal/cql/parse"
	"helenus/internal/cql/proto"
)

// difference is the first difference between two results. The zero value means that they are equal.
type difference struct {
	what string // has no data
	// values has the data of both sides. A repeated read with the same values has the same difference.
	values string
}

// volatileCall matches a call of a function that returns something else every time.
var volatileCall = regexp.MustCompile(`(?i)\b(now|uuid|current_?(timestamp|date|time|timeuuid))\(\)`)

// ttlSlack is how many seconds the TTLs of a cell may differ, because each cluster has timed the write itself.
const ttlSlack = 2

// rules say how the results of a read are compared.
type rules struct {
	unordered bool         // the products may return the rows in different orders
	ignored   map[int]bool // by column
	ttl       map[int]bool
}

func rulesFor(read *parse.Select, usesIndex bool) rules {
	r := rules{unordered: usesIndex && len(read.OrderBy) == 0, ignored: map[int]bool{}, ttl: map[int]bool{}}
	for i, selector := range read.Columns {
		if read.JSON {
			i = 0 // the only column
		}
		if volatileCall.MatchString(parse.ExprString(selector.Expr)) {
			r.ignored[i] = true
		}
		if info, ok := selector.Expr.(*parse.CellInfo); ok && info.Kind == parse.TTL && !read.JSON {
			r.ttl[i] = true
		}
	}
	return r
}

// compare may reorder the rows.
func (r rules) compare(target, reference *result) difference {
	if a, b := describeColumns(target.columns), describeColumns(reference.columns); a != b {
		return difference{"the names or types of the columns differ", bothSides(a, b)}
	}
	if r.unordered {
		slices.SortFunc(target.rows, r.order)
		slices.SortFunc(reference.rows, r.order)
	}

	common := min(len(target.rows), len(reference.rows))
	for i := range common {
		for column, spec := range target.columns {
			a, b := target.rows[i][column], reference.rows[i][column]
			if !r.isEqual(column, a, b) {
				return difference{fmt.Sprintf("column %d of row %d differs", column+1, i+1),
					spec.Name + ": " + bothSides(literal(spec, a), literal(spec, b))}
			}
		}
	}

	switch {
	case len(target.rows) > common:
		return difference{"the target has more rows", r.describeRow(target, common)}
	case len(reference.rows) > common:
		return difference{"the reference has more rows", r.describeRow(reference, common)}
	}
	return difference{}
}

func (r rules) isEqual(column int, a, b []byte) bool {
	switch {
	case r.ignored[column]:
		return true
	case r.ttl[column] && len(a) == 4 && len(b) == 4:
		gap := int64(binary.BigEndian.Uint32(a)) - int64(binary.BigEndian.Uint32(b))
		return max(gap, -gap) <= ttlSlack
	}
	return (a == nil) == (b == nil) && bytes.Equal(a, b)
}

func (r rules) order(a, b [][]byte) int {
	for column := range a {
		if r.ignored[column] || r.ttl[column] {
			continue
		}
		if c := bytes.Compare(a[column], b[column]); c != 0 {
			return c
		}
		if (a[column] == nil) != (b[column] == nil) {
			if a[column] == nil {
				return -1
			}
			return 1
		}
	}
	return 0
}

func (r rules) describeRow(res *result, row int) string {
	text := "the first is"
	for column, spec := range res.columns {
		if !r.ignored[column] {
			text += " " + spec.Name + "=" + literal(spec, res.rows[row][column])
		}
	}
	return text
}

func bothSides(target, reference string) string {
	return target + " on the target, " + reference + " on the reference"
}

func describeColumns(columns []proto.Column) (text string) {
	for _, c := range columns {
		text += fmt.Sprintf("(%s %s)", c.Name, c.Type)
	}
	return text
}

func literal(column proto.Column, cell []byte) string {
	switch {
	case cell == nil:
		return "null"
	case len(cell) == 0 || column.Type.Validate(cell) != nil:
		return fmt.Sprintf("0x%x", cell)
	}
	return column.Type.FormatLiteral(cell)
}

// isArbitrary reports whether two correct results of a read may have different rows. That is so for a vector search,
// and for a part of a result that has no order.
func (r rules) isArbitrary(req *request, target, reference *result) bool {
	read := req.statements[0].read
	if slices.ContainsFunc(read.OrderBy, func(o parse.Ordering) bool { return o.ANN != nil }) {
		return true
	}
	limit := limitOf(req)
	isPart := func(res *result) bool { return res.isCut || len(res.rows) == limit }
	return r.unordered && isPart(target) && isPart(reference)
}

// limitOf returns the LIMIT of a read, or -1.
func limitOf(r *request) int {
	switch limit := r.statements[0].read.Limit.(type) {
	case *parse.Constant:
		if n, err := strconv.Atoi(limit.Text); err == nil {
			return n
		}
	case *parse.BindMarker:
		if value := r.Statements[0].Values[limit.Index].Bytes; len(value) == 4 {
			return int(binary.BigEndian.Uint32(value))
		}
	}
	return -1
}
