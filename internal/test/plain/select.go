package plain

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// record is a result row. A null has no entry.
type record map[*schema.Column][]byte

// Result is the result of a query.
type Result struct {
	// Rows has one line per row, with the values as CQL literals separated by spaces.
	Rows []string
	// Unordered is set if the model does not know the order of the rows.
	Unordered bool
}

// Select evaluates a valid query on everything that clients have written, at a time in Unix seconds. ok is false if
// the model lacks one of the query's features: it knows only SELECT * with relations on constants, ORDER BY and limits.
func (l *Ledger) Select(t *schema.Table, by token.Partitioner, s *parse.Select, now int64) (out Result, ok bool) {
	var where []func(record) bool
	for _, r := range s.Where {
		matches := predicate(t, r)
		if matches == nil {
			return out, false
		}
		where = append(where, matches)
		out.Unordered = out.Unordered || (r.Op == parse.In && t.Column(r.Columns[0]).Kind == schema.PartitionKey)
	}
	computed := s.Columns != nil || s.JSON || s.Distinct || s.GroupBy != nil
	if computed || t.Compact != schema.NotCompact || (out.Unordered && s.Limit != nil) {
		return out, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := slices.SortedFunc(maps.Keys(l.tables[t.ID]), func(a, b string) int {
		return cmp.Compare(by.Prefix([]byte(a)), by.Prefix([]byte(b)))
	})
	for _, key := range keys {
		rows := slices.DeleteFunc(l.tables[t.ID][key].records(t, key, now), func(r record) bool {
			return slices.ContainsFunc(where, func(matches func(record) bool) bool { return !matches(r) })
		})
		if len(s.OrderBy) > 0 && s.OrderBy[0].Descending != t.Column(s.OrderBy[0].Column).Reversed {
			slices.Reverse(rows)
		}
		for _, r := range limited(rows, s.PerPartitionLimit) {
			var line []string
			for _, c := range t.AllColumns() {
				line = append(line, c.Type.FormatLiteral(r[c]))
			}
			out.Rows = append(out.Rows, strings.Join(line, " "))
		}
	}
	out.Rows = limited(out.Rows, s.Limit)
	return out, true
}

func limited[T any](rows []T, limit parse.Expr) []T {
	if limit == nil {
		return rows
	}
	n, _ := strconv.Atoi(limit.(*parse.Constant).Text) // the query is valid
	return rows[:min(n, len(rows))]
}

// records returns the live rows in clustering order. A partition that has only static values counts as one row.
func (p *partition) records(t *schema.Table, key string, now int64) (out []record) {
	cells := map[position][]Fact{}
	for _, f := range merge(p.all()).live(now) {
		cells[f.row] = append(cells[f.row], f)
	}
	shared := record{}
	for i, v := range types.SplitKey(nil, []byte(key), len(t.PartitionKey)) {
		shared[t.PartitionKey[i]] = v
	}
	shared.set(t.Statics, cells[staticRow])
	if len(cells) == 1 && cells[staticRow] != nil {
		return []record{shared}
	}
	delete(cells, staticRow)
	for _, at := range slices.Sorted(maps.Keys(cells)) {
		r := maps.Clone(shared)
		// The update that these values come from has been decoded before.
		values, _ := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), []byte(p.clusterings[at])).All(nil)
		for i, v := range values {
			r[t.Clustering[i]] = v
		}
		r.set(t.Regulars, cells[at])
		out = append(out, r)
	}
	return out
}

// set assembles the values of some columns from the live cells of a row.
func (r record) set(columns []*schema.Column, cells []Fact) {
	slices.SortFunc(cells, func(a, b Fact) int { return strings.Compare(a.path, b.path) })
	for _, c := range columns {
		var parts [][]byte
		for _, f := range cells {
			if f.column != int(c.ID) {
				continue
			}
			value := []byte(f.value)
			switch {
			case !c.IsComplex() || c.Type.Kind == types.List:
				parts = append(parts, value)
			case c.Type.Kind == types.Set:
				parts = append(parts, []byte(f.element))
			case c.Type.Kind == types.Map:
				parts = append(parts, []byte(f.element), value)
			default:
				parts = append(parts, make([][]byte, len(c.Type.Elems)-len(parts))...)
				parts[binary.BigEndian.Uint16([]byte(f.element))] = value
			}
		}
		switch {
		case parts == nil:
		case !c.IsComplex():
			r[c] = parts[0]
		case c.Type.Kind == types.UDT:
			r[c] = types.EncodeFields(parts)
		default:
			r[c] = types.EncodeCollection(c.Type, parts)
		}
	}
}
