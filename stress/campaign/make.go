package campaign

import (
	"context"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
	"helenus/internal/escape"
	"helenus/stress/classic"
	"helenus/stress/gen"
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

	d := Draft{Schema: schema, Shapes: map[string]gen.Shape{}, ReadRows: 100, Comments: []string{
		fmt.Sprintf("Generated from %s (%d rows sampled). Try: ctl stress explain FILE", schema.FullName(), rows)}}
	for i, col := range schema.Columns() {
		var shape gen.Shape
		if rows > 0 {
			shape = columns[i].shape(col.Type)
		}
		if last := len(schema.Clusterings) - 1; last >= 0 && i == len(schema.Keys)+last {
			shape.Cluster = uniform(1, max(perPartition, 1))
		}
		d.Shapes[strings.ToLower(col.Name)] = shape
	}

	text, err := d.Text(ctx, c.conn)
	if err != nil {
		return err
	}
	_, err = io.WriteString(env.Out, text)
	return err
}

// Draft is a profile for an existing table. It has the queries "partition" and, with clustering columns, "row".
type Draft struct {
	Schema   *profile.Schema
	Comments []string             // one line each, at the top
	Shapes   map[string]gen.Shape // by lower-case column name
	Varied   bool
	Select   gen.Ratio // the part of a partition that an insert writes; zero for all of it
	ReadRows int       // the limit of the query "partition"
	Queries  []DraftQuery
}

// DraftQuery is a further query of a Draft. Its bind markers get the values of one row.
type DraftQuery struct {
	Name, CQL string
	AtOne     bool // it runs at LOCAL_ONE, whatever the level of the load
}

// PartitionQuery returns the statement that reads up to limit rows of one partition.
func PartitionQuery(s *profile.Schema, limit int) string {
	return fmt.Sprintf("SELECT * FROM %s WHERE %s LIMIT %d", s.FullName(), where(s.Keys), limit)
}

// Text returns the profile as YAML. It reads the definitions of the keyspace, the table, and its types, indexes and
// views from conn.
func (d *Draft) Text(ctx context.Context, conn *client.Conn) (string, error) {
	s := d.Schema
	keyspace, err := ops.Describe(ctx, conn, "DESCRIBE ONLY KEYSPACE "+quote(s.Keyspace))
	if err != nil {
		return "", err
	}
	table, err := ops.Describe(ctx, conn, "DESCRIBE TABLE "+s.FullName())
	if err != nil {
		return "", err
	}
	extra, err := describeTypes(ctx, conn, s)
	if err != nil {
		return "", err
	}
	extra = append(extra, table[1:]...) // the indexes and views

	var b strings.Builder
	for _, line := range d.Comments {
		fmt.Fprintf(&b, "# %s\n", escape.Line(line))
	}
	fmt.Fprintf(&b, "keyspace: %s\nkeyspace_definition: %s\n", scalar(quote(s.Keyspace)), block(keyspace[0], "  "))
	if d.Varied {
		b.WriteString("varied: true\n")
	}
	fmt.Fprintf(&b, "table: %s\ntable_definition: %s\n", scalar(quote(s.Table)), block(table[0], "  "))
	if len(extra) > 0 {
		b.WriteString("extra_definitions:\n")
	}
	for _, cql := range extra {
		fmt.Fprintf(&b, "  - %s\n", block(cql, "    "))
	}
	b.WriteString("columnspec:\n")
	for _, col := range s.Columns() {
		writeColumn(&b, col.Name, d.Shapes[strings.ToLower(col.Name)])
	}
	b.WriteString("insert:\n  partitions: fixed(1)\n  batchtype: UNLOGGED\n")
	if !d.Select.Spec.IsZero() {
		fmt.Fprintf(&b, "  select: %s  # the part of a partition that is written, but at least one row\n", d.Select)
	}
	queries := []DraftQuery{{Name: "partition", CQL: PartitionQuery(s, d.ReadRows)}}
	if len(s.Clusterings) > 0 {
		cql := "SELECT * FROM " + s.FullName() + " WHERE " + where(slices.Concat(s.Keys, s.Clusterings))
		queries = append(queries, DraftQuery{Name: "row", CQL: cql})
	}
	b.WriteString("queries:\n")
	for _, q := range append(queries, d.Queries...) {
		fmt.Fprintf(&b, "  %s:\n    cql: %s\n    fields: samerow\n", q.Name, scalar(q.CQL))
		if q.AtOne {
			b.WriteString("    consistencyLevel: LOCAL_ONE\n")
		}
	}
	return b.String(), nil
}

func writeColumn(b *strings.Builder, name string, s gen.Shape) {
	fmt.Fprintf(b, "  - name: %s\n", scalar(quote(name)))
	if !s.Size.IsZero() {
		fmt.Fprintf(b, "    size: %s\n", s.Size)
	}
	if !s.Population.IsZero() {
		fmt.Fprintf(b, "    population: %s\n", s.Population)
	}
	if s.Words {
		b.WriteString("    text: words\n")
	}
	if !s.Cluster.IsZero() {
		fmt.Fprintf(b, "    cluster: %s  # rows per partition\n", s.Cluster)
	}
}

// describeTypes returns the definitions of the table's user-defined types in dependency order.
func describeTypes(ctx context.Context, conn *client.Conn, s *profile.Schema) (definitions []string, _ error) {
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
	for _, col := range s.Columns() {
		visit(col.Type)
	}
	for _, name := range names {
		texts, err := ops.Describe(ctx, conn, "DESCRIBE TYPE "+quote(s.Keyspace)+"."+quote(name))
		if err != nil {
			return nil, err
		}
		definitions = append(definitions, texts[0])
	}
	return definitions, nil
}

func where(columns []profile.Column) string {
	var parts []string
	for _, c := range columns {
		parts = append(parts, quote(c.Name)+" = ?")
	}
	return strings.Join(parts, " AND ")
}

// plain matches the names and queries that need no quotes in YAML.
var plain = regexp.MustCompile(`^[a-zA-Z][\w .*=?"]*$`)

// scalar returns one line of text as a YAML scalar.
func scalar(text string) string {
	switch {
	case plain.MatchString(text):
		return text
	case strings.ContainsFunc(text, unprintable):
		return strconv.Quote(text)
	}
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}

// block returns a statement as a YAML scalar, with its lines indented.
func block(cql, indent string) string {
	cql = strings.TrimRight(strings.TrimSpace(cql), ";")
	// A carriage return in a name or a comment would end the block, and the rest would be read as keys of the profile.
	if strings.ContainsFunc(strings.ReplaceAll(cql, "\n", ""), unprintable) {
		return strconv.Quote(cql)
	}
	return "|\n" + indent + strings.ReplaceAll(cql, "\n", "\n"+indent)
}

func unprintable(r rune) bool { return !strconv.IsPrint(r) }

// sample reads some rows. It returns statistics for each column, the number of rows, and the most rows in one
// partition.
func (c *Campaign) sample(ctx context.Context, s *profile.Schema) ([]columnStats, int, int, error) {
	var names []string
	for _, col := range s.Columns() {
		names = append(names, quote(col.Name))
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

func (c *columnStats) add(t *types.Type, cell []byte) {
	if cell == nil {
		return
	}
	size := len(cell)
	if t.IsCollection() {
		size = types.CollectionLen(cell)
	}
	c.sizeLow, c.sizeHigh = min(c.sizeLow, size), max(c.sizeHigh, size)
	c.values[string(cell)] = true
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
	c.low, c.high = min(c.low, n), max(c.high, n)
}

// lowCardinality is the largest number of distinct sampled values for which a column is assumed to have only those
// values. The generated profile then limits the column's population to that number.
const lowCardinality = 100

// shape returns the size and population of the column.
func (c *columnStats) shape(t *types.Type) (s gen.Shape) {
	switch t.Kind {
	case types.Text, types.ASCII, types.Blob, types.List, types.Set, types.Map:
		if c.sizeHigh > 0 {
			s.Size = uniform(c.sizeLow, c.sizeHigh)
		}
	}
	switch {
	case c.low <= c.high && uint64(c.high-c.low) >= 1<<62: // random bigints; no distribution may be that wide
		s.Population = uniform(c.low/8, c.high/8)
	case c.low <= c.high:
		s.Population = uniform(c.low, c.high)
	case len(c.values) > 0 && len(c.values) <= lowCardinality && t.Kind != types.Boolean:
		s.Population = uniform(1, len(c.values))
	}
	return s
}

func uniform[T int | int64](low, high T) gen.Spec {
	s, _ := gen.ParseSpec(fmt.Sprintf("uniform(%d..%d)", low, high)) // an invalid range leaves the default
	return s
}
