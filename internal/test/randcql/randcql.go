// Package randcql generates random CQL tables and statements for tests that compare Helenus with a real Cassandra,
// or a cluster whose replicas differ with a single node. Some of the statements are invalid on purpose.
package randcql

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Generator generates random tables and statements. It draws from a small set of values, so that statements often touch
// the same rows.
type Generator struct {
	*rand.Rand
	columns []column
	// Conditional is set if all writes have conditions. Their timestamps are then chosen by the node, while those of
	// other writes come from a small range.
	Conditional bool
	Counting    bool // a table of counters, whose timestamps are the node's own, too
	Markers     bool // stand where literals could, mostly
	Stamped     bool // the client gives the timestamp beside the statement
	Compact     bool // a table WITH COMPACT STORAGE
	// varied is set if the tables are made for their SSTables: types are nested, values come from the whole range of
	// their type, and there are more partitions. legacy restricts the types to those of Cassandra 3.11.
	varied, legacy bool
	// dense is set by NewDense.
	dense bool
	// similarity is the function of the vector index on v0, or "".
	similarity string
	// base is what timestamps count from: long ago, shortly ago or in the future.
	base int64
	// Wild is set if some timestamps are far from the others. No column is dropped then, because Cassandra loses some
	// of the data that is newer than the drop before the column is added again.
	Wild     bool
	gone     []column
	user     *types.Type
	Spelling map[string]string // what the generator calls by two letters is called
	indexes  []index
	// viewed is set if there is a materialized view. Writes then have increasing timestamps, because otherwise
	// Cassandra's views differ from their base tables.
	viewed   bool
	viewKey  []column
	clock    int64
	document string            // the JSON of an INSERT
	same     map[string]string // values of the partition key that a statement uses throughout; nil: any
}

type column struct {
	name string
	typ  *types.Type
	kind schema.ColumnKind
	desc bool
}

// futureMicros is a timestamp that is later than the clock of any node.
const futureMicros = 1_900_000_000_000_000

// New makes a world of its own for each seed.
func New(seed uint64) *Generator {
	c := &Generator{Rand: rand.New(rand.NewPCG(seed, 0)), Spelling: make(map[string]string)}
	c.base = []int64{0, 0, 1_700_000_000_000_000, futureMicros}[c.IntN(4)]
	c.Wild = c.Some(30)
	c.user = userTypes[c.IntN(len(userTypes))]
	return c
}

// Pick returns one of its arguments.
func (c *Generator) Pick(from ...string) string { return from[c.IntN(len(from))] }

// Some is true in n of 100 cases.
func (c *Generator) Some(n int) bool { return c.IntN(100) < n }

// one picks by weight.
func (c *Generator) one(choices ...weighted) string {
	sum := 0
	for _, w := range choices {
		sum += w.weight
	}
	at := c.IntN(sum)
	for _, w := range choices {
		if at -= w.weight; at < 0 {
			return w.make()
		}
	}
	return ""
}

type weighted struct {
	weight int
	make   func() string
}

// CreateTypes returns the statements that create the user types, which any table may use.
func CreateTypes() (out []string) {
	for _, u := range userTypes {
		out = append(out, fmt.Sprintf("CREATE TYPE %s (%s int, %s text)", types.QuoteName(u.Name),
			types.QuoteName(u.FieldNames[0]), types.QuoteName(u.FieldNames[1])))
	}
	return out
}

var userTypes = []*types.Type{userType("u", "a", "b"), userType("Tüp é", "Я", "b b")}

func userType(name string, fields ...string) *types.Type {
	return &types.Type{Kind: types.UDT, Name: name, FieldNames: fields,
		Elems: []*types.Type{types.Native(types.Int), types.Native(types.Text)}}
}

func (c *Generator) field(n int) string { return types.QuoteName(c.user.FieldNames[n]) }

var keyKinds = []types.Kind{types.Int, types.Int, types.Text, types.BigInt, types.Timestamp, types.Boolean,
	types.Decimal, types.Blob, types.Date}

var valueKinds = []types.Kind{types.Int, types.Int, types.Text, types.ASCII, types.BigInt, types.TinyInt,
	types.SmallInt, types.VarInt, types.Float,
	types.Double, types.Decimal, types.Boolean, types.Blob, types.UUID, types.TimeUUID, types.Timestamp, types.Date,
	types.Time, types.Inet, types.Duration}

func (c *Generator) scalar(of []types.Kind) *types.Type { return types.Native(of[c.IntN(len(of))]) }

// typ is a type for a column that is no key.
func (c *Generator) typ() *types.Type {
	if c.Counting {
		return types.Native(types.Counter)
	}
	if c.dense && c.Some(50) {
		return c.scalar(keyKinds[:3]) // filters on these match most often
	}
	frozen := c.Compact || c.Some(25)
	if c.varied && c.Some(15) {
		return c.nested(frozen)
	}
	switch c.IntN(12) {
	case 0:
		return types.ListOf(c.scalar(valueKinds[:12]), frozen)
	case 1:
		return types.SetOf(c.scalar(keyKinds), frozen)
	case 2, 3:
		return types.MapOf(c.scalar(keyKinds), c.scalar(valueKinds[:12]), frozen)
	case 4:
		u := *c.user
		u.Frozen = frozen
		return &u
	case 5:
		return types.TupleOf(c.scalar(valueKinds), c.scalar(valueKinds))
	case 6:
		if !c.legacy {
			return types.VectorOf(types.Native(types.Float), 2)
		}
	}
	return c.scalar(valueKinds)
}

// Table makes the columns of a new table.
func (c *Generator) Table() string {
	c.columns = nil
	c.gone = nil
	c.clock = 0
	clear(c.Spelling)
	if c.Some(30) {
		c.Spelling["t"] = `"T_1"`
	}
	c.Conditional = c.Some(20) && !c.dense
	c.Counting = !c.Conditional && c.Some(8) && !c.dense
	c.Compact = c.Some(12)
	var partition, clustering, order, defs []string
	for i := range 1 + c.IntN(2) {
		partition = append(partition, c.column(fmt.Sprintf("p%d", i), c.keyType(keyKinds[:5]), schema.PartitionKey))
	}
	for i := range c.columnCount(4) {
		name := c.column(fmt.Sprintf("c%d", i), c.keyType(keyKinds), schema.Clustering)
		clustering = append(clustering, name)
		col := &c.columns[len(c.columns)-1]
		col.desc = c.Some(30)
		if col.desc {
			order = append(order, name+" DESC")
		} else {
			order = append(order, name+" ASC")
		}
	}
	for i := range c.columnCount(3) {
		if len(clustering) > 0 && !c.Compact {
			c.column(fmt.Sprintf("s%d", i), c.typ(), schema.Static)
		}
	}
	values := 1 + c.IntN(6)
	if c.Compact && len(clustering) > 0 {
		values = c.IntN(2)
	}
	for i := range values {
		typ := c.typ()
		if c.dense && i == 0 && c.Some(25) {
			typ = types.VectorOf(types.Native(types.Float), 2)
		}
		c.column(fmt.Sprintf("v%d", i), typ, schema.Regular)
	}
	for _, col := range c.columns {
		def := col.name + " " + col.typ.String()
		if col.kind == schema.Static {
			def += " static"
		}
		defs = append(defs, def)
	}
	key := "(" + strings.Join(partition, ", ") + ")"
	text := "CREATE TABLE t (" + strings.Join(defs,
		", ") + ", PRIMARY KEY (" + strings.Join(append([]string{key}, clustering...), ", ") + "))"
	if c.varied {
		text += " WITH compression = " + c.compression()
	} else if c.dense {
		text += " WITH compaction = {'class': '" + c.Pick("SizeTiered", "Leveled", "Unified") + "CompactionStrategy'}"
	} else {
		// Cassandra flushes and compacts by itself, we when told.
		text += " WITH memtable_flush_period_in_ms = " + c.Pick("2000",
			"10000") + " AND compaction = {'class': 'SizeTieredCompactionStrategy', 'min_threshold': 2}"
	}
	if c.Compact {
		text += " AND COMPACT STORAGE"
	}
	if len(order) > 0 {
		text += " AND CLUSTERING ORDER BY (" + strings.Join(order, ", ") + ")"
	}
	return text
}

// scripts are names that columns have, beside those of two letters. Those of complex columns
// begin with ASCII: Cassandra loses deletions of others, and then fails to read them.
var scripts = []string{`"é%s"`, `"Я%s"`, `"名%s"`, `"😀 %s"`, `"U%s"`, `"a %s"`, `"aé%s"`, `"ÿ%s"`, `"～%s"`, `"%s"`}

func (c *Generator) column(name string, t *types.Type, kind schema.ColumnKind) string {
	c.columns = append(c.columns, column{name: name, typ: t, kind: kind})
	if c.Some(50) {
		script := scripts[c.IntN(len(scripts))]
		if t.IsMultiCell() && script[1] >= utf8.RuneSelf {
			script = `"a` + script[1:]
		}
		c.Spelling[name] = fmt.Sprintf(script, name)
	}
	return name
}

var (
	columnNames = regexp.MustCompile(`"?\b[pcsv][0-9]\b"?`)
	tableNames  = regexp.MustCompile(`\b(FROM|UPDATE|INTO|TABLE|EXISTS|ON) t\b`)
)

// Spell puts the names of a table and its columns into a statement.
func Spell(names map[string]string, text string) string {
	if name := names["t"]; name != "" {
		text = tableNames.ReplaceAllString(text, "$1 "+name)
	}
	return columnNames.ReplaceAllStringFunc(text, func(name string) string {
		to := names[strings.Trim(name, `"`)]
		if to == "" {
			return name
		}
		if name[0] == '"' { // in JSON
			return strconv.Quote(to)
		}
		return to
	})
}

// Plainly is the inverse of Spell, and is applied to a server's response.
func Plainly(names map[string]string, text string) string {
	for name, to := range names {
		text = strings.ReplaceAll(text, to, name)
		text = strings.ReplaceAll(text, strings.ReplaceAll(strings.Trim(to, `"`), `""`, `"`), name)
	}
	for _, u := range userTypes[1:] {
		text = strings.NewReplacer(types.QuoteName(u.Name), "u", u.Name, "u").Replace(text)
	}
	return text
}

// Alter drops a column, adds one again, or adds another.
func (c *Generator) Alter() string {
	if c.Compact {
		return "ALTER TABLE t ADD v9 int" // which compact tables refuse
	}
	if c.viewed {
		return "ALTER TABLE t DROP " + c.viewKey[0].name // which the view needs
	}
	if n := len(c.indexes); n > 0 {
		return "DROP INDEX " + c.indexes[c.IntN(n)].name
	}
	definition := func(col column) string {
		text := "ALTER TABLE t ADD " + col.name + " " + col.typ.String()
		if col.kind == schema.Static {
			text += " static"
		}
		return text
	}
	if i := len(c.gone) - 1; i >= 0 && c.Some(80) {
		col := c.gone[i]
		c.gone, c.columns = c.gone[:i], append(c.columns, col)
		return definition(col)
	}
	at := c.IntN(len(c.columns))
	col := c.columns[at]
	if len(c.of(schema.Regular)) > 1 && col.kind >= schema.Static && !(col.typ.Kind == types.UDT && !col.typ.Frozen) &&
		!c.Counting && !c.Wild {
		c.gone, c.columns = append(c.gone, col), slices.Delete(slices.Clone(c.columns), at, at+1)
		if c.Conditional {
			return "ALTER TABLE t DROP " + col.name
		}
		c.base += 25 // the drop is later than all writes before it, and than some behind it
		return fmt.Sprintf("ALTER TABLE t DROP %s USING TIMESTAMP %d", col.name, c.base+20)
	}
	name := fmt.Sprintf("v%d", min(9, len(c.columns)+len(c.gone)))
	if slices.ContainsFunc(slices.Concat(c.columns, c.gone), func(o column) bool { return o.name == name }) {
		return "ALTER TABLE t ADD " + name + " int" // which there is
	}
	c.column(name, c.typ(), schema.Regular)
	return definition(c.columns[len(c.columns)-1])
}

// Micros is a timestamp near the others of the table, mostly.
func (c *Generator) Micros() int64 {
	if c.viewed {
		c.clock++
		return c.base + c.clock
	}
	if c.Wild && c.Some(5) {
		return []int64{-5, 1_797_000_000_000_000, c.base + 50_000_000_000_000}[c.IntN(3)]
	}
	if c.dense && c.Some(30) {
		return c.base + 35 // so that cells of every kind tie
	}
	return c.base + 1 + int64(c.IntN(40))
}

func (c *Generator) of(kinds ...schema.ColumnKind) []column {
	var out []column
	for _, col := range c.columns {
		if slices.Contains(kinds, col.kind) {
			out = append(out, col)
		}
	}
	return out
}

// HasTuples reports whether the type of any column contains a tuple.
func (c *Generator) HasTuples() bool {
	return slices.ContainsFunc(c.columns, func(col column) bool { return strings.Contains(col.typ.String(), "tuple<") })
}

// any is a column, of those kinds if there are any.
func (c *Generator) any(kinds ...schema.ColumnKind) column {
	from := c.of(kinds...)
	if len(from) == 0 {
		from = c.columns
	}
	return from[c.IntN(len(from))]
}

// literal is a value of a type, now and then one that is none.
func (c *Generator) literal(t *types.Type) string {
	if c.Markers && c.Some(90) {
		return "?"
	}
	// Cassandra stores a blob that is given for a tuple, and then fails to flush the table.
	if !c.varied && c.Some(1) {
		return c.Pick("'x'", "1", "1.5", "true", "0x01", "[1]", "{1}", "{1: 2}", "(1, 'a')", "null")
	}
	return c.value(t)
}

func (c *Generator) value(t *types.Type) string {
	switch t.Kind {
	case types.List, types.Vector:
		n := c.IntN(4)
		if t.Kind == types.Vector {
			n = t.Dimension
		}
		return "[" + c.values(n, t.Elems[0]) + "]"
	case types.Set:
		return "{" + c.values(c.IntN(4), t.Elems[0]) + "}"
	case types.Map:
		var entries []string
		keys := make(map[string]bool) // which of two entries with one key counts is Cassandra's chance
		for range c.IntN(4) {
			if key := c.value(t.Elems[0]); !keys[key] {
				keys[key] = true
				entries = append(entries, key+": "+c.value(t.Elems[1]))
			}
		}
		return "{" + strings.Join(entries, ", ") + "}"
	case types.Tuple:
		return "(" + c.value(t.Elems[0]) + ", " + c.value(t.Elems[1]) + ")"
	case types.UDT:
		if c.Some(30) {
			return "{" + c.field(1) + ": " + c.value(t.Elems[1]) + "}"
		}
		return "{" + c.field(0) + ": " + c.value(t.Elems[0]) + ", " + c.field(1) + ": " + c.value(t.Elems[1]) + "}"
	}
	return c.scalarValue(t)
}

// bytes is a value for a marker. Sets and maps are in any order, as those of a
// hash map are.
func (c *Generator) bytes(t *types.Type) []byte {
	var parts [][]byte
	known := make(map[string]bool)
	switch t.Kind {
	case types.List:
		for range c.IntN(4) {
			parts = append(parts, c.bytes(t.Elems[0]))
		}
	case types.Set, types.Map:
		for range c.IntN(5) {
			key := c.bytes(t.Elems[0])
			if known[string(key)] {
				continue
			}
			known[string(key)] = true
			parts = append(parts, key)
			if t.Kind == types.Map {
				parts = append(parts, c.bytes(t.Elems[1]))
			}
		}
		return types.EncodeCollection(t, parts) // Compose would put them in order
	case types.Vector:
		for range t.Dimension {
			parts = append(parts, c.bytes(t.Elems[0]))
		}
	case types.Tuple, types.UDT:
		for _, of := range t.Elems {
			parts = append(parts, c.bytes(of))
		}
		return types.EncodeFields(parts)
	default:
		return constant(t, c.scalarValue(t))
	}
	return t.Compose(parts)
}

// constant is the value of a literal.
func constant(t *types.Type, text string) []byte {
	text = strings.Trim(text, "'")
	for kind := range types.DurationConst + 1 {
		if v, err := t.ParseConstant(kind, text); err == nil {
			return v
		}
	}
	panic(t.String() + " has no value " + text)
}

func (c *Generator) values(n int, t *types.Type) string {
	var all []string
	for range n {
		all = append(all, c.value(t))
	}
	return strings.Join(all, ", ")
}

func (c *Generator) scalarValue(t *types.Type) string {
	if c.dense {
		if v := c.denseValue(t); v != "" {
			return v
		}
	}
	if c.varied && c.Some(40) {
		if v := c.rareValue(t); v != "" {
			return v
		}
	}
	switch t.Kind {
	case types.Text, types.ASCII:
		return c.Pick("'a'", "'b'", "'c'", "'Ab'", "''", "'it''s \"x\"'")
	case types.Boolean:
		return c.Pick("true", "false")
	case types.Blob:
		return c.Pick("0x", "0x00", "0x01", "0xff00")
	case types.UUID:
		return c.Pick("00000000-0000-0000-0000-000000000001", "50554d6e-29bb-11e5-b345-feff819cdc9f",
			"f0000000-0000-4000-8000-000000000002")
	case types.TimeUUID:
		return c.Pick("50554d6e-29bb-11e5-b345-feff819cdc9f", "60554d6e-29bb-11e5-b345-feff819cdc9f")
	case types.Timestamp:
		return c.Pick("'2020-01-02 03:04:05+0000'", "'2020-02-29'", "0", "-1", "1500000000123")
	case types.Date:
		return c.Pick("'2020-01-02'", "'2020-02-29'", "'1969-12-31'")
	case types.Time:
		return c.Pick("'03:04:05'", "'23:59:59.999999999'", "0")
	case types.Inet:
		return c.Pick("'127.0.0.1'", "'::1'", "'10.1.2.3'")
	case types.Duration:
		return c.Pick("1h", "1mo2d", "3m4s", "-1d", "12h30m", "0ns")
	case types.Float, types.Double, types.Decimal:
		return c.Pick("0", "1", "2", "-1.5", "0.25", "3.75", "1e3", "100")
	case types.TinyInt, types.SmallInt:
		return c.Pick("0", "1", "2", "3", "-1", "127", "-128")
	}
	return c.Pick("0", "1", "2", "3", "4", "5", "-1", "-7", "2147483647")
}

// row restricts the whole primary key.
func (c *Generator) row() string {
	var all []string
	for _, col := range c.of(schema.PartitionKey, schema.Clustering) {
		if !c.Some(1) {
			all = append(all, col.name+" = "+c.key(col))
		}
	}
	if all == nil {
		return "p0 = 1"
	}
	return strings.Join(all, " AND ")
}

// key is a value of a key column: few of them for partitions.
func (c *Generator) key(col column) string {
	if col.kind != schema.PartitionKey {
		return c.literal(col.typ)
	}
	if c.Markers && c.Some(90) {
		return "?"
	}
	return c.partitionValue(col)
}

func (c *Generator) partitionValue(col column) string {
	if v := c.same[col.name]; v != "" {
		return v
	}
	v := c.Pick("0", "1", "2")
	switch col.typ.Kind {
	case types.Text:
		v = c.Pick("'a'", "'b'", "'c'")
	case types.Timestamp:
		v = c.Pick("0", "'2020-02-29'")
	}
	if c.varied {
		v = c.value(col.typ)
	}
	if c.same != nil {
		c.same[col.name] = v
	}
	return v
}

// number is one, or a marker for it.
func (c *Generator) number(n int) string {
	if c.Markers && c.Some(60) {
		return "?"
	}
	return strconv.Itoa(n)
}

// expiring reports whether rows may have a TTL. Cassandra's entries in an index on a clustering column expire by the
// machine's clock, not by the time in the request.
func (c *Generator) expiring() bool {
	return !c.viewed && !slices.ContainsFunc(c.indexes,
		func(x index) bool { return x.col.kind == schema.Clustering })
}

func (c *Generator) using() string {
	var parts []string
	if !c.Conditional && !c.Stamped {
		if c.Markers && c.Some(50) {
			parts = append(parts, "TIMESTAMP ?")
		} else {
			parts = append(parts, fmt.Sprintf("TIMESTAMP %d", c.Micros()))
		}
	}
	if (c.Some(10) || (c.dense && c.Some(20))) && c.expiring() {
		parts = append(parts, "TTL "+c.number([]int{10000, 0, 100000}[c.IntN(3)]))
	}
	if len(parts) == 0 {
		return ""
	}
	return " USING " + strings.Join(parts, " AND ")
}

// Write is an INSERT, an UPDATE or a DELETE.
func (c *Generator) Write() string {
	c.same = nil
	if c.dense && c.Some(15) {
		return c.removeRange()
	}
	if c.Counting && !c.Some(5) {
		return c.count()
	}
	return c.one(
		weighted{45, c.insert},
		weighted{8, c.insertJSON},
		weighted{25, c.update},
		weighted{18, c.remove},
		weighted{4, c.batch},
	)
}

// count changes counters. It deletes none: Cassandra goes on from what its cache
// still has.
func (c *Generator) count() string {
	add := func() string {
		var set []string
		for range 1 + c.IntN(2) {
			name := c.any(schema.Regular, schema.Static).name
			set = append(set, name+" = "+name+c.Pick(" + ", " - ")+c.Pick("1", "2", "5", "-3", "1000000000000"))
		}
		return "UPDATE t SET " + strings.Join(set, ", ") + " WHERE " + c.row()
	}
	if c.Some(10) {
		return "BEGIN " + c.Pick("COUNTER ", "COUNTER ", "UNLOGGED ",
			"") + "BATCH " + add() + "; " + add() + "; APPLY BATCH"
	}
	return add()
}

func (c *Generator) insert() string {
	var names, values []string
	for _, col := range c.columns {
		isKey := col.kind == schema.PartitionKey || col.kind == schema.Clustering
		if isKey && !c.Some(1) {
			names, values = append(names, col.name), append(values, c.key(col))
		} else if c.Some(60) {
			names, values = append(names, col.name), append(values, c.term(col.typ))
		}
	}
	if len(names) == 0 {
		return "INSERT INTO t (p0) VALUES (1)"
	}
	text := "INSERT INTO t (" + strings.Join(names, ", ") + ") VALUES (" + strings.Join(values, ", ") + ")"
	// Among timestamps of the future ours are above them, and Cassandra's are not.
	if c.Conditional || (c.Wild && c.base < futureMicros && c.Some(2)) {
		text += " IF NOT EXISTS"
	}
	return text + c.using()
}

// term is a value for a column: mostly a literal, sometimes computed.
func (c *Generator) term(t *types.Type) string {
	switch {
	case c.Some(4):
		return "null"
	case t.IsNumber() && c.Some(10):
		return c.literal(t) + c.Pick(" + ", " - ", " * ", " / ", " % ") + c.literal(t)
	case c.Some(3):
		return "(" + t.String() + ")" + c.literal(t)
	case c.Some(2):
		return "from_json('" + strings.ReplaceAll(c.json(t), "'", "''") + "')"
	}
	return c.literal(t)
}

func (c *Generator) insertJSON() string {
	if c.Compact && len(c.of(schema.Regular)) == 0 {
		return c.insert() // Cassandra acknowledges it, and writes no row
	}
	var parts []string
	for _, col := range c.columns {
		if col.kind == schema.PartitionKey || col.kind == schema.Clustering || c.Some(60) {
			parts = append(parts, fmt.Sprintf("%q: %s", col.name, c.json(col.typ)))
		}
	}
	c.document = "{" + strings.Join(parts, ", ") + "}"
	document := "'" + strings.ReplaceAll(c.document, "'", "''") + "'"
	if c.Markers && c.Some(50) {
		document = "?"
	}
	text := "INSERT INTO t JSON " + document + c.Pick("", " DEFAULT NULL", " DEFAULT UNSET")
	if c.Conditional {
		text += " IF NOT EXISTS"
	}
	return text + c.using()
}

// json is a value as JSON.
func (c *Generator) json(t *types.Type) string {
	if !c.varied && c.Some(2) {
		return c.Pick("null", "1", "1.5", `"x"`, "true", "[]", "{}", "[1, 2]", `"1"`)
	}
	many := func(n int, of *types.Type) string {
		var all []string
		for range n {
			all = append(all, c.json(of))
		}
		return "[" + strings.Join(all, ", ") + "]"
	}
	switch t.Kind {
	case types.List, types.Set:
		return many(c.IntN(3), t.Elems[0])
	case types.Vector:
		return many(t.Dimension, t.Elems[0])
	case types.Tuple:
		return "[" + c.json(t.Elems[0]) + ", " + c.json(t.Elems[1]) + "]"
	case types.Map:
		return "{" + fmt.Sprintf("%q", strings.Trim(c.value(t.Elems[0]), "'")) + ": " + c.json(t.Elems[1]) + "}"
	case types.UDT:
		return "{" + strconv.Quote(c.field(0)) + ": " + c.json(t.Elems[0]) + ", " + strconv.Quote(c.field(1)) + ": " +
			c.json(t.Elems[1]) + "}"
	}
	text := c.scalarValue(t)
	if (t.IsNumber() && t.Kind != types.Decimal) || t.Kind == types.Boolean {
		return text // 1e3 as a number would be the decimal 1000.0
	}
	return fmt.Sprintf("%q", strings.ReplaceAll(strings.Trim(text, "'"), "''", "'"))
}

// staticsOnly is a condition on a partition's static columns alone, or a write of such.
func (c *Generator) staticsOnly() string {
	var key []string
	for _, col := range c.of(schema.PartitionKey) {
		key = append(key, col.name+" = "+c.key(col))
	}
	where, static := " WHERE "+strings.Join(key, " AND "), c.any(schema.Static)
	if c.Some(25) {
		if !c.Conditional && !c.Stamped { // a node's time could be later than a DROP of the column
			where = fmt.Sprintf(" USING TIMESTAMP %d", c.Micros()) + where
		}
		return "DELETE " + static.name + " FROM t" + where + c.conditions()
	}
	return "UPDATE t" + c.using() + " SET " + c.assignment(static) + where + c.conditions()
}

func (c *Generator) update() string {
	if len(c.of(schema.Static)) > 0 && c.Some(25) {
		return c.staticsOnly()
	}
	var set []string
	for range 1 + c.IntN(2) {
		set = append(set, c.assignment(c.any(schema.Regular, schema.Static)))
	}
	text := "UPDATE t" + c.using() + " SET " + strings.Join(set, ", ") + " WHERE " + c.row()
	return text + c.conditions()
}

func (c *Generator) assignment(col column) string {
	n, t := col.name, col.typ
	switch {
	case c.dense && t.Kind == types.List: // its other assignments read the list
		return n + " = " + c.Pick("", n+" + ") + c.literal(t)
	case t.IsCollection() && c.Some(60):
		last := t.Elems[len(t.Elems)-1]
		switch c.IntN(4) {
		case 0:
			return n + " = " + n + " + " + c.literal(t)
		case 1:
			if t.Kind == types.Map {
				return n + " = " + n + " - " + c.literal(types.SetOf(t.Elems[0], false))
			}
			return n + " = " + n + " - " + c.literal(t)
		case 2:
			if t.Kind == types.List {
				return n + " = " + c.literal(t) + " + " + n
			}
		}
		if t.Kind == types.List {
			return n + "[" + c.number([]int{0, 1, 5}[c.IntN(3)]) + "] = " + c.literal(last)
		}
		return n + "[" + c.literal(t.Elems[0]) + "] = " + c.term(last)
	case t.Kind == types.UDT && c.Some(50):
		return n + "." + c.field(1) + " = " + c.term(t.Elems[1])
	}
	return n + " = " + c.term(t)
}

func (c *Generator) remove() string {
	var what []string
	if c.Some(40) {
		for range 1 + c.IntN(2) {
			col := c.any(schema.Regular, schema.Static)
			text := col.name
			readsList := c.dense && col.typ.Kind == types.List
			if col.typ.IsCollection() && c.Some(60) && !readsList {
				text += "[" + c.literal(col.typ.Elems[0]) + "]"
			}
			what = append(what, text)
		}
	}
	text := "DELETE " + strings.Join(what, ", ") + " FROM t"
	if !c.Conditional && !c.Stamped {
		text += fmt.Sprintf(" USING TIMESTAMP %d", c.Micros())
	}
	if what == nil && !c.Conditional && c.Some(60) {
		return text + " WHERE " + c.partition() + c.restrictions()
	}
	return text + " WHERE " + c.row() + c.conditions()
}

func (c *Generator) batch() string {
	var parts []string
	conditional := c.Conditional
	if conditional || c.Some(50) {
		c.same = make(map[string]string)
	}
	for range 1 + c.IntN(3) {
		parts = append(parts, c.one(weighted{3, c.insert}, weighted{2, c.update}, weighted{1, c.remove}))
	}
	c.Conditional = conditional
	return "BEGIN " + c.Pick("", "UNLOGGED ") + "BATCH " + strings.Join(parts, "; ") + "; APPLY BATCH"
}

// conditions is an IF clause where writes have one.
func (c *Generator) conditions() string {
	if !c.Conditional {
		return ""
	}
	if c.Some(25) {
		return " IF EXISTS"
	}
	var all []string
	for range 1 + c.IntN(2) {
		all = append(all, c.condition(c.any(schema.Regular, schema.Static)))
	}
	return " IF " + strings.Join(all, " AND ")
}

func (c *Generator) condition(col column) string {
	name, t := col.name, col.typ
	switch {
	case (t.Kind == types.Map || t.Kind == types.List) && c.Some(50):
		key := c.number([]int{0, 1, 7}[c.IntN(3)])
		if t.Kind == types.Map {
			key = c.literal(t.Elems[0])
		}
		name, t = name+"["+key+"]", t.Elems[len(t.Elems)-1]
	case t.Kind == types.UDT && c.Some(50):
		name, t = name+"."+c.field(0), t.Elems[0]
	case t.IsCollection() && c.Some(50):
		if t.Kind == types.Map && c.Some(50) {
			return name + " CONTAINS KEY " + c.literal(t.Elems[0])
		}
		return name + " CONTAINS " + c.literal(t.Elems[len(t.Elems)-1])
	}
	if c.Some(15) {
		if c.Markers && c.Some(40) {
			return name + " IN ?"
		}
		return name + " IN (" + c.literal(t) + ", " + c.Pick("null", c.literal(t)) + ")"
	}
	return name + c.Pick(" = ", " = ", " != ", " < ", " >= ") + c.Pick("null", c.literal(t), c.literal(t))
}

// Bound is the value of a marker, by the name that it has.
func (c *Generator) Bound(name string, t *types.Type) []byte {
	switch name {
	case "[timestamp]":
		return binary.BigEndian.AppendUint64(nil, uint64(c.Micros()))
	case "[ttl]":
		return binary.BigEndian.AppendUint32(nil, []uint32{10000, 0, 100000}[c.IntN(3)])
	case "[json]":
		return []byte(Spell(c.Spelling, c.document))
	case "[limit]", "[per_partition_limit]":
		return binary.BigEndian.AppendUint32(nil, uint32(1+c.IntN(7)))
	}
	if strings.HasPrefix(name, "idx(") {
		return binary.BigEndian.AppendUint32(nil, uint32(c.IntN(3)))
	}
	for _, col := range c.of(schema.PartitionKey) {
		switch name {
		case col.name:
			return constant(t, c.partitionValue(col))
		case "in(" + col.name + ")":
			return t.Compose([][]byte{constant(t.Elems[0], c.partitionValue(col)),
				constant(t.Elems[0], c.partitionValue(col))})
		}
	}
	return c.bytes(t)
}
