package campaign

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"helenus/internal/cql/types"
	"helenus/stress/classic"
	"helenus/stress/ops"
	"helenus/stress/profile"
)

// sampled is how many rows Profile reads from a table to estimate the distributions of its columns.
const sampled = 5000

// columnStats describes the sampled values of one column.
type columnStats struct {
	sizeLow, sizeHigh int
	low, high         int64
	values            map[string]bool
}

// Profile prints a profile for an existing table, with its definition and with column distributions modeled on a sample
// of its rows.
func Profile(ctx context.Context, s *classic.Settings, env Env, keyspace, table string) error {
	c := &Campaign{Settings: s, env: env, out: env.Err}
	defer c.Close()
	if err := c.connect(ctx); err != nil {
		return err
	}
	schema, err := ops.ReadSchema(ctx, c.conn, keyspace, table)
	if err != nil {
		return fmt.Errorf("there is no table %s.%s", keyspace, table)
	}
	columns, rows, perPartition, err := c.sample(ctx, schema)
	if err != nil {
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# Generated from %s (%d rows sampled). Try: ctl stress explain FILE\nkeyspace: %s\n",
		schema.FullName(), rows, quoteYAML(keyspace))
	for _, d := range []struct{ key, describe string }{{"keyspace_definition",
		"DESCRIBE ONLY KEYSPACE " + quote(keyspace)}, {"table_definition", "DESCRIBE TABLE " + schema.FullName()}} {
		text, err := ops.Describe(ctx, c.conn, d.describe)
		if err != nil {
			return err
		}
		if d.key == "table_definition" {
			fmt.Fprintf(&b, "table: %s\n", quoteYAML(table))
		}
		fmt.Fprintf(&b, "%s: |\n  %s\n", d.key, indented(text, "  "))
	}
	if err := c.describeTypes(ctx, &b, schema); err != nil {
		return err
	}
	b.WriteString("columnspec:\n")
	last := len(schema.Clusterings) - 1
	for i, col := range append(append(append([]profile.Column{}, schema.Keys...), schema.Clusterings...),
		schema.Values...) {
		fmt.Fprintf(&b, "  - name: %s\n", quoteYAML(col.Name))
		if text := columns[i].spec(col.Type); text != "" && rows > 0 {
			b.WriteString(text)
		}
		if i-len(schema.Keys) == last && last >= 0 {
			fmt.Fprintf(&b, "    cluster: uniform(1..%d)  # rows per partition\n", max(perPartition, 1))
		}
	}
	b.WriteString("insert:\n  partitions: fixed(1)\n  batchtype: UNLOGGED\nqueries:\n")
	fmt.Fprintf(&b, "  partition:\n    cql: SELECT * FROM %s WHERE %s LIMIT 100\n    fields: samerow\n",
		schema.FullName(), where(schema.Keys))
	if last >= 0 {
		fmt.Fprintf(&b, "  row:\n    cql: SELECT * FROM %s WHERE %s\n    fields: samerow\n", schema.FullName(),
			where(append(append([]profile.Column{}, schema.Keys...), schema.Clusterings...)))
	}
	_, err = env.Out.Write([]byte(b.String()))
	return err
}

func indented(cql, by string) string {
	return strings.ReplaceAll(strings.TrimRight(strings.TrimSpace(cql), ";"), "\n", "\n"+by)
}

// describeTypes writes the table's user-defined types in dependency order.
func (c *Campaign) describeTypes(ctx context.Context, b *strings.Builder, s *profile.Schema) error {
	var names []string
	var visit func(t *types.Type)
	visit = func(t *types.Type) {
		for _, e := range t.Elems {
			visit(e)
		}
		if t.Kind == types.UDT && !slices.Contains(names, t.Name) {
			names = append(names, t.Name)
		}
	}
	for _, list := range [][]profile.Column{s.Keys, s.Clusterings, s.Values} {
		for _, col := range list {
			visit(col.Type)
		}
	}
	for i, name := range names {
		if i == 0 {
			b.WriteString("extra_definitions:\n")
		}
		text, err := ops.Describe(ctx, c.conn, "DESCRIBE TYPE "+quote(s.Keyspace)+"."+quote(name))
		if err != nil {
			return err
		}
		fmt.Fprintf(b, "  - |\n    %s\n", indented(text, "    "))
	}
	return nil
}

func where(columns []profile.Column) string {
	var parts []string
	for _, c := range columns {
		parts = append(parts, quote(c.Name)+" = ?")
	}
	return strings.Join(parts, " AND ")
}

func quoteYAML(name string) string {
	if quote(name) != name {
		return "'" + strings.ReplaceAll(quote(name), "'", "''") + "'"
	}
	return name
}

// sample reads some rows. It returns statistics for each column, the number of rows, and the most rows in one
// partition.
func (c *Campaign) sample(ctx context.Context, s *profile.Schema) ([]columnStats, int, int, error) {
	var names []string
	for _, list := range [][]profile.Column{s.Keys, s.Clusterings, s.Values} {
		for _, col := range list {
			names = append(names, quote(col.Name))
		}
	}
	columns := make([]columnStats, len(names))
	for i := range columns {
		columns[i] = columnStats{
			sizeLow: math.MaxInt,
			low:     math.MaxInt64,
			high:    math.MinInt64,
			values:  map[string]bool{},
		}
	}
	res, err := c.conn.Query(ctx,
		fmt.Sprintf("SELECT %s FROM %s LIMIT %d", strings.Join(names, ", "), s.FullName(), sampled))
	if err != nil {
		return nil, 0, 0, err
	}
	rows, err := res.All()
	if err != nil {
		return nil, 0, 0, err
	}
	partitions := map[string]int{}
	most := 0
	for _, cells := range rows {
		key := string(types.AppendKey(nil, cells[:len(s.Keys)]))
		partitions[key]++
		most = max(most, partitions[key])
		for i, cell := range cells {
			columns[i].add(res.Rows.Columns[i].Type, cell)
		}
	}
	return columns, len(rows), most, nil
}

func (v *columnStats) add(t *types.Type, cell []byte) {
	if cell == nil {
		return
	}
	size := len(cell)
	if t.IsCollection() {
		size = types.CollectionLen(cell)
	}
	v.sizeLow, v.sizeHigh = min(v.sizeLow, size), max(v.sizeHigh, size)
	v.values[string(cell)] = true
	n := int64(0)
	switch t.Kind {
	case types.BigInt, types.Timestamp, types.Time:
		n, _ = types.ReadBigInt(cell)
	case types.Int:
		small, _ := types.ReadInt(cell)
		n = int64(small)
	default:
		return
	}
	v.low, v.high = min(v.low, n), max(v.high, n)
}

// lowCardinality is the largest number of distinct sampled values for which a column is assumed to have only those
// values. The generated profile then limits the column's population to that number.
const lowCardinality = 100

// spec returns the size and population lines of the column's columnspec entry.
func (v *columnStats) spec(t *types.Type) string {
	text := ""
	switch t.Kind {
	case types.Text, types.ASCII, types.Blob, types.List, types.Set, types.Map:
		if v.sizeHigh > 0 {
			text += fmt.Sprintf("    size: uniform(%d..%d)\n", v.sizeLow, v.sizeHigh)
		}
	}
	switch {
	case v.low <= v.high && uint64(v.high-v.low) >= 1<<62: // random bigints; no distribution may be that wide
		text += fmt.Sprintf("    population: uniform(%d..%d)\n", v.low/8, v.high/8)
	case v.low <= v.high:
		text += fmt.Sprintf("    population: uniform(%d..%d)\n", v.low, v.high)
	case len(v.values) > 0 && len(v.values) <= lowCardinality && t.Kind != types.Boolean:
		text += fmt.Sprintf("    population: uniform(1..%d)\n", len(v.values))
	}
	return text
}
