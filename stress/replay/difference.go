package replay

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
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
	// isUncertain is set if only columns differ that may differ between equal clusters.
	isUncertain bool
}

// rules say how the results of a read are compared.
type rules struct {
	unordered bool               // the products may return the rows in different orders
	columns   map[int]columnRule // by selector; has only those that are not exact
	// jsonValues is the number of selectors of a SELECT JSON whose values need different rules, or else 0.
	jsonValues int
}

func rulesFor(read *parse.Select, usesIndex bool) rules {
	r := rules{unordered: usesIndex && len(read.OrderBy) == 0, columns: map[int]columnRule{}}
	for i, selector := range read.Columns {
		if rule := ruleFor(selector.Expr); rule != exact {
			r.columns[i] = rule
		}
	}
	if read.JSON && len(r.columns) > 0 {
		r.jsonValues = len(read.Columns)
	}
	return r
}

// compare may reorder the rows.
func (r rules) compare(target, reference *result) difference {
	if a, b := describeColumns(target.columns), describeColumns(reference.columns); a != b {
		return difference{what: "the names or types of the columns differ", values: bothSides(a, b)}
	}
	if r.jsonValues == 0 {
		return r.compareRows(target, reference)
	}

	a, isTargetValid := splitJSON(target, r.jsonValues)
	b, isReferenceValid := splitJSON(reference, r.jsonValues)
	if !isTargetValid || !isReferenceValid {
		return rules{unordered: r.unordered}.compareRows(target, reference)
	}
	return r.compareRows(a, b)
}

func (r rules) compareRows(target, reference *result) difference {
	if r.unordered {
		slices.SortFunc(target.rows, r.order)
		slices.SortFunc(reference.rows, r.order)
	}

	var found difference
	common := min(len(target.rows), len(reference.rows))
	for i := range common {
		for column, spec := range target.columns {
			a, b := target.rows[i][column], reference.rows[i][column]
			if r.isEqual(column, a, b) {
				continue
			}
			d := difference{what: fmt.Sprintf("column %d of row %d differs", column+1, i+1),
				values:      spec.Name + ": " + bothSides(literal(spec, a), literal(spec, b)),
				isUncertain: r.columns[column] == uncertain}
			if !d.isUncertain {
				return d
			}
			found = cmp.Or(found, d)
		}
	}

	switch {
	case len(target.rows) > common:
		return difference{what: "the target has more rows", values: r.describeRow(target, common)}
	case len(reference.rows) > common:
		return difference{what: "the reference has more rows", values: r.describeRow(reference, common)}
	}
	return found
}

func (r rules) isEqual(column int, a, b []byte) bool {
	switch r.columns[column] {
	case ignored:
		return true
	case ttl:
		return areCloseTTLs(a, b, r.jsonValues > 0)
	}
	return (a == nil) == (b == nil) && bytes.Equal(a, b)
}

func (r rules) order(a, b [][]byte) int {
	for column := range a {
		if r.columns[column] != exact {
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
		if r.columns[column] != ignored {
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
