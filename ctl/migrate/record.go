package migrate

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"iter"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// projection is a part of a table that is compared by itself: its rows, or the static columns of its partitions.
type projection struct {
	table       *table
	partitioner token.Partitioner
	static      bool
	key         []column // identifies a record
	cells       []column
	timed       []bool   // for each cell, whether its write time and TTL are selected
	valuesOnly  []string // the names of the others, except counters, which have neither
	selection   string   // the SELECT statement up to its WHERE clause
	width       int      // the number of columns that it selects
	// bySuperColumn means that a selected row has the records of a whole super column; see forSource.
	bySuperColumn bool
}

func projections(t *table, source *catalog) (out []*projection) {
	for _, static := range []bool{false, true} {
		p := &projection{table: t, partitioner: source.partitioner, static: static, key: t.key}
		distinct := "DISTINCT "
		if !static {
			p.key = slices.Concat(t.key, t.clustering)
			distinct = ""
		}
		p.selection = "SELECT " + distinct + quotedNames(p.key)
		p.width = len(p.key)

		for _, c := range t.others {
			if c.static != static {
				continue
			}
			// Before 5.0, Cassandra reports no times for collections and user-defined types.
			_, native := types.KindByName(c.typ)
			reportsTimes := native || source.release >= 5
			timed := c.typ != "counter" && reportsTimes && !t.has("super")
			p.cells, p.timed = append(p.cells, c), append(p.timed, timed)
			p.width++
			p.selection += ", " + types.QuoteName(c.name)
			if timed {
				p.selection += fmt.Sprintf(", writetime(%s), ttl(%[1]s)", types.QuoteName(c.name))
				p.width += 2
			} else if c.typ != "counter" {
				p.valuesOnly = append(p.valuesOnly, c.name)
			}
		}

		p.selection += " FROM " + t.quoted()
		if !static || len(p.cells) > 0 {
			out = append(out, p)
		}
	}
	return out
}

func (p *projection) scan(r token.Range) (q query) {
	var conditions []string
	for i, bound := range []token.Token{r.Left, r.Right} {
		if !bound.IsMin() {
			conditions = append(conditions, "token("+quotedNames(p.table.key)+") "+[]string{">", "<="}[i]+" ?")
			q.values = append(q.values, p.partitioner.Value(bound))
		}
	}
	q.text = p.selection + " WHERE " + strings.Join(conditions, " AND ")
	return q
}

// lookup reads the record with a key, and returns nil if there is none.
func (p *projection) lookup(ctx context.Context, s *session, key *record, level helenus.Consistency) (*record, error) {
	n := len(p.key) - key.missingComponents() // a shorter name is the first row that has its components
	if p.bySuperColumn {
		n--
	}
	q := query{text: p.selection + " WHERE " + equalities(p.key[:n]) + " LIMIT 1", values: key.values[:n], level: level}
	for r, err := range p.records(ctx, s, q) {
		if err != nil || p.order(r, key) == 0 {
			return r, err
		}
	}
	return nil, nil
}

// missingComponents returns the number of nulls that end the key, as they do for a shorter composite name of Thrift.
func (r *record) missingComponents() int {
	if i := slices.IndexFunc(r.values, func(v []byte) bool { return v == nil }); i >= 0 {
		return len(r.values) - i
	}
	return 0
}

// record is one row of a projection.
type record struct {
	values         [][]byte      // of the key
	types          []*types.Type // of the key
	cells          []cell
	sent, received time.Time // of the request that read it
}

// cell is the content of one column. A collection or user-defined type that is not frozen has a write time and a TTL
// for each element. A TTL of 0 means none.
type cell struct {
	typ              *types.Type
	value            []byte
	writeTimes, ttls []int64 // empty if the value is null or the source cannot report them
}

// records iterates over the result of a query of the projection.
func (p *projection) records(ctx context.Context, s *session, q query) iter.Seq2[*record, error] {
	q.width = p.width
	return func(yield func(*record, error) bool) {
		for page, err := range s.pages(ctx, q) {
			if err != nil {
				yield(nil, err)
				return
			}
			columnTypes := make([]*types.Type, len(page.columns))
			for i, c := range page.columns {
				columnTypes[i] = c.Type
			}
			for _, values := range page.rows {
				for _, r := range p.recordsIn(values, columnTypes) {
					r.sent, r.received = page.sent, page.received
					if p.exists(r) && !yield(r, nil) {
						return
					}
				}
			}
		}
	}
}

func (p *projection) recordsIn(values [][]byte, columnTypes []*types.Type) []*record {
	if p.bySuperColumn {
		return p.subcolumns(values, columnTypes)
	}
	return []*record{p.decode(values, columnTypes)}
}

func (p *projection) decode(values [][]byte, columnTypes []*types.Type) *record {
	at := len(p.key)
	r := &record{values: values[:at], types: columnTypes[:at], cells: make([]cell, len(p.cells))}
	for i := range r.cells {
		c := &r.cells[i]
		c.typ, c.value = columnTypes[at], values[at]
		at++
		if p.timed[i] {
			c.writeTimes, c.ttls = integers(columnTypes[at], values[at]), integers(columnTypes[at+1], values[at+1])
			if len(c.ttls) == 0 {
				c.ttls = make([]int64, len(c.writeTimes))
			}
			at += 2
		}
	}
	return r
}

// integers decodes an int, a bigint or a list of either. A null element is 0.
func integers(t *types.Type, value []byte) (out []int64) {
	if value == nil {
		return nil
	}
	elements := [][]byte{value}
	if t.IsCollection() {
		elements = elementsOf(t, value)
	}
	for _, e := range elements {
		n, _ := types.ReadBigInt(e)
		if small, ok := types.ReadInt(e); ok && len(e) == 4 {
			n = int64(small)
		}
		out = append(out, n)
	}
	return out
}

// elementsOf returns the elements of a list or set, the alternating keys and values of a map, or the fields of a
// user-defined type.
func elementsOf(t *types.Type, value []byte) (out [][]byte) {
	if value == nil {
		return nil
	}
	elements := t.Elements(value)
	for e, ok := elements.Next(); ok; e, ok = elements.Next() {
		out = append(out, e)
	}
	return out
}

// exists reports whether a result row stands for a record. CQL returns a row without a clustering key for a partition
// that has only static values, and one without static values for a partition that has only rows.
func (p *projection) exists(r *record) bool {
	if p.static {
		return slices.ContainsFunc(r.cells, func(c cell) bool { return c.value != nil })
	}
	return len(p.table.clustering) == 0 || r.values[len(p.table.key)] != nil
}

// cloneKey returns a record with only the key, which does not keep the page alive.
func (r *record) cloneKey() *record {
	out := &record{types: r.types}
	for _, v := range r.values {
		out.values = append(out.values, bytes.Clone(v))
	}
	return out
}

func (p *projection) keyText(r *record) string {
	var parts []string
	for i, c := range p.key {
		parts = append(parts, types.QuoteName(c.name)+" = "+r.types[i].FormatLiteral(r.values[i]))
	}
	return strings.Join(parts, " AND ")
}

func (p *projection) token(r *record) token.Token {
	return p.partitioner.Token(types.AppendKey(nil, r.values[:len(p.table.key)]))
}

// order compares the positions of two records in a scan, and returns -1, 0 or 1.
func (p *projection) order(a, b *record) int {
	n := len(p.table.key)
	if !slices.EqualFunc(a.values[:n], b.values[:n], bytes.Equal) {
		x, y := types.AppendKey(nil, a.values[:n]), types.AppendKey(nil, b.values[:n])
		return cmp.Compare(cmp.Or(p.partitioner.Token(x).Compare(p.partitioner.Token(y)), bytes.Compare(x, y)), 0)
	}
	for i := n; i < len(p.key); i++ {
		if a.values[i] == nil || b.values[i] == nil {
			return cmp.Compare(b.missingComponents(), a.missingComponents())
		}
		order := cmp.Compare(a.types[i].Compare(a.values[i], b.values[i]), 0)
		// An empty value comes first in either direction.
		if p.key[i].descending && len(a.values[i]) > 0 && len(b.values[i]) > 0 {
			order = -order
		}
		if order != 0 {
			return order
		}
	}
	return 0
}

// pair holds the source's and the target's version of a row. A missing one is nil.
type pair [2]*record

// ttlSlack allows for the rounding of TTLs to seconds, and for a write that reached the clusters at different times.
const ttlSlack = 2 * time.Second

// difference returns what differs about a cell of two existing records, or "".
func (p pair) difference(i int, ignoreWriteTime bool) string {
	a, b := p[0].cells[i], p[1].cells[i]
	switch {
	case (a.value == nil) != (b.value == nil) || !bytes.Equal(a.value, b.value):
		return "value"
	case !ignoreWriteTime && !slices.Equal(a.writeTimes, b.writeTimes):
		return "write time"
	case !slices.EqualFunc(a.ttls, b.ttls, p.sameExpiry):
		return "TTL"
	}
	return ""
}

// sameExpiry reports whether two TTLs can mean the same expiry time. Each was computed during its record's request.
func (p pair) sameExpiry(a, b int64) bool {
	if a == 0 || b == 0 { // no TTL
		return a == b
	}
	gap := time.Duration(a-b) * time.Second
	minGap := p[1].sent.Sub(p[0].received) - ttlSlack
	maxGap := p[1].received.Sub(p[0].sent) + ttlSlack
	return gap >= minGap && gap <= maxGap
}

// digest identifies the difference between two versions of a row. Cells that are equal do not affect it.
func (v *verifier) digest(p pair) uint64 {
	h := fnv.New64a()
	for side, r := range p {
		for i := 0; r != nil && i < len(r.cells); i++ {
			c := r.cells[i]
			if p[1-side] == nil || p.difference(i, v.IgnoreWriteTime) != "" {
				fmt.Fprintf(h, "%d %d %x %d\n", side, i, c.value, c.writeTimes)
			}
		}
		fmt.Fprintln(h, r == nil)
	}
	return h.Sum64()
}
