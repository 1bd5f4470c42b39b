package replay

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/parse"
)

// columnRule says how the cells of a column are compared.
type columnRule int

const (
	exact     columnRule = iota
	ignored              // has no stored data, and is different every time, such as now()
	ttl                  // a TTL, or the TTLs of a collection's elements
	uncertain            // has stored data, but a difference proves nothing, such as sum(ttl(v)) or (now(), v)
)

// ttlSlack is how many seconds the TTLs of a cell may differ, because each cluster has timed the write itself.
const ttlSlack = 2

// volatileFunction matches the name of a function that returns something else every time.
var volatileFunction = regexp.MustCompile(`^(now|uuid|current_?(timestamp|date|time|timeuuid))$`)

func ruleFor(selector parse.Expr) columnRule {
	switch {
	case isTTL(selector):
		return ttl
	case contains(selector, isTTL):
		return uncertain
	case !contains(selector, isVolatile):
		return exact
	case contains(selector, isStored):
		return uncertain // ignoring it would report wrong data as equal
	}
	return ignored
}

func isTTL(e parse.Expr) bool {
	info, ok := e.(*parse.CellInfo)
	return ok && info.Kind == parse.TTL
}

func isVolatile(e parse.Expr) bool {
	call, ok := e.(*parse.Call)
	return ok && len(call.Args) == 0 && volatileFunction.MatchString(call.Name.Name)
}

func isStored(e parse.Expr) bool {
	if call, ok := e.(*parse.Call); ok {
		return call.Star
	}
	_, ok := e.(*parse.Column)
	return ok
}

// contains reports whether an expression, or any part of it, matches.
func contains(e parse.Expr, matches func(parse.Expr) bool) bool {
	return matches(e) || slices.ContainsFunc(operands(e), func(x parse.Expr) bool { return contains(x, matches) })
}

// operands returns the expressions directly within e. The open bound of a slice is nil.
func operands(e parse.Expr) (list []parse.Expr) {
	switch e := e.(type) {
	case *parse.Call:
		return e.Args
	case *parse.ListLit:
		return e.Elems
	case *parse.SetLit:
		return e.Elems
	case *parse.TupleLit:
		return e.Elems
	case *parse.MapLit:
		for _, entry := range e.Entries {
			list = append(list, entry.Key, entry.Value)
		}
	case *parse.UDTLit:
		for _, field := range e.Fields {
			list = append(list, field.Value)
		}
	case *parse.Cast:
		return []parse.Expr{e.X}
	case *parse.TypeHint:
		return []parse.Expr{e.X}
	case *parse.Negate:
		return []parse.Expr{e.X}
	case *parse.Field:
		return []parse.Expr{e.X}
	case *parse.CellInfo:
		return []parse.Expr{e.X}
	case *parse.Binary:
		return []parse.Expr{e.X, e.Y}
	case *parse.Element:
		return []parse.Expr{e.X, e.Key}
	case *parse.Slice:
		return []parse.Expr{e.X, e.From, e.To}
	}
	return list
}

// areCloseTTLs compares two cells of a ttl column.
func areCloseTTLs(a, b []byte, isJSON bool) bool {
	decode := binaryTTLs
	if isJSON {
		decode = jsonTTLs
	}
	return slices.EqualFunc(decode(a), decode(b), func(x, y int64) bool { return max(x-y, y-x) <= ttlSlack })
}

// noTTL stands for null, and is close to no TTL.
const noTTL = math.MinInt32

// binaryTTLs decodes an int, or a list of ints that may have nulls.
func binaryTTLs(cell []byte) (ttls []int64) {
	if len(cell) <= 4 {
		return []int64{binaryTTL(cell)}
	}
	// After the count, each element has a length, and then a value unless the length is negative.
	for rest := cell[4:]; len(rest) >= 4; {
		length := min(max(int(binaryTTL(rest[:4])), 0), len(rest)-4)
		ttls = append(ttls, binaryTTL(rest[4:4+length]))
		rest = rest[4+length:]
	}
	return ttls
}

func binaryTTL(value []byte) int64 {
	if len(value) != 4 {
		return noTTL
	}
	return int64(int32(binary.BigEndian.Uint32(value)))
}

// jsonTTLs decodes a number, null, or an array of them.
func jsonTTLs(cell []byte) (ttls []int64) {
	for field := range strings.SplitSeq(strings.Trim(string(cell), "[]"), ",") {
		seconds, err := strconv.ParseInt(strings.TrimSpace(field), 10, 32)
		if err != nil {
			seconds = noTTL
		}
		ttls = append(ttls, seconds)
	}
	return ttls
}

// splitJSON divides each row of SELECT JSON into the values of its count selectors, followed by their names. It reports
// false if a row is not such an object.
func splitJSON(res *result, count int) (*result, bool) {
	if len(res.columns) != 1 {
		return nil, false
	}
	split := &result{columns: slices.Repeat(res.columns, count+1)}
	for _, row := range res.rows {
		decoder := json.NewDecoder(bytes.NewReader(row[0]))
		if opening, err := decoder.Token(); err != nil || opening != json.Delim('{') {
			return nil, false
		}

		var cells [][]byte
		var names []byte
		for decoder.More() {
			name, err := decoder.Token()
			var value json.RawMessage
			if err != nil || decoder.Decode(&value) != nil {
				return nil, false
			}
			cells = append(cells, value)
			names = fmt.Appendf(names, "%q", name)
		}
		if len(cells) != count {
			return nil, false
		}
		split.rows = append(split.rows, append(cells, names))
	}
	return split, true
}
