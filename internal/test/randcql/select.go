package randcql

import (
	"fmt"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Read is a SELECT.
func (c *Generator) Read() string {
	c.same = nil
	if c.viewed && c.Some(50) {
		return c.readView()
	}
	distinct, grouped := c.Some(5), c.Some(20)
	text := "SELECT "
	json := c.Some(11)
	if json {
		text += "JSON "
	}
	switch {
	case distinct:
		text += "DISTINCT " + c.names(schema.PartitionKey)
		if c.Some(50) {
			text += ", " + c.any(schema.Static).name
		}
	case c.Some(15), c.dense && c.Some(60):
		text += "*"
	default:
		var all []string
		for range 1 + c.IntN(4) {
			s := c.selector(2)
			if (grouped || c.Some(8)) && c.Some(50) {
				s = c.aggregate()
			}
			if c.Some(5) {
				s += " AS " + c.Pick("x", `"Up"`, "count")
			}
			all = append(all, s)
		}
		text += strings.Join(all, ", ")
	}
	text += " FROM t"
	where, filtering := c.where()
	if where != "" {
		text += " WHERE " + where
	}
	if grouped {
		text += " GROUP BY " + c.group()
	}
	if strings.HasPrefix(where, "p0 ") && c.Some(30) && !json { // of several partitions Cassandra orders the JSON
		text += " ORDER BY " + c.order()
	}
	if c.Some(15) {
		text += " PER PARTITION LIMIT " + c.number(1+c.IntN(3))
	}
	if c.Some(25) {
		text += " LIMIT " + c.number(1+c.IntN(7))
	}
	if filtering {
		text += " ALLOW FILTERING"
	}
	return text
}

func (c *Generator) names(kinds ...schema.ColumnKind) string {
	var all []string
	for _, col := range c.of(kinds...) {
		all = append(all, col.name)
	}
	return strings.Join(all, ", ")
}

// group is what GROUP BY has: mostly a prefix of the key.
func (c *Generator) group() string {
	key := c.of(schema.PartitionKey, schema.Clustering)
	if c.Some(5) {
		return c.any().name
	}
	n := max(len(c.of(schema.PartitionKey)), 1+c.IntN(len(key)))
	if c.Some(3) {
		n = 1
	}
	var all []string
	for i, col := range key[:n] {
		if i == n-1 && col.kind == schema.Clustering && c.Some(15) {
			all = append(all, c.Pick("floor("+col.name+", 1d)", "abs("+col.name+")", "to_date("+col.name+")"))
		} else {
			all = append(all, col.name)
		}
	}
	return strings.Join(all, ", ")
}

func (c *Generator) order() string {
	columns := c.of(schema.Clustering)
	if len(columns) == 0 || c.Some(3) {
		return c.any().name
	}
	reverse := c.Some(60)
	var all []string
	for _, col := range columns[:1+c.IntN(len(columns))] {
		down := col.desc != reverse
		if c.Some(3) {
			down = !down
		}
		if down {
			all = append(all, col.name+" DESC")
		} else {
			all = append(all, col.name+c.Pick("", " ASC"))
		}
	}
	return strings.Join(all, ", ")
}

// partition restricts the partition key to one or a few.
func (c *Generator) partition() string {
	var all []string
	for _, col := range c.of(schema.PartitionKey) {
		if c.Markers && c.Some(10) {
			all = append(all, col.name+" IN ?")
		} else if c.Some(25) {
			all = append(all, col.name+" IN ("+c.key(col)+", "+c.key(col)+")")
		} else {
			all = append(all, col.name+" = "+c.key(col))
		}
	}
	return strings.Join(all, " AND ")
}

// restrictions are those of clustering columns behind a partition's.
func (c *Generator) restrictions() string {
	columns, text := c.of(schema.Clustering), ""
	if len(columns) == 0 || c.Some(30) {
		return ""
	}
	n := c.IntN(len(columns) + 1)
	for _, col := range columns[:n] {
		if c.Markers && c.Some(10) {
			text += " AND " + col.name + " IN ?"
		} else if c.Some(25) {
			text += " AND " + col.name + " IN (" + c.literal(col.typ) + ", " + c.literal(col.typ) + ")"
		} else {
			text += " AND " + col.name + " = " + c.literal(col.typ)
		}
	}
	if n == len(columns) {
		return text
	}
	last := columns[n]
	switch c.IntN(5) {
	case 0, 1:
		text += " AND " + last.name + c.Pick(" < ", " <= ", " > ", " >= ") + c.literal(last.typ)
	case 2:
		text += " AND " + last.name + c.Pick(" > ", " >= ") + c.literal(last.typ) + " AND " + last.name + c.Pick(" < ",
			" <= ") + c.literal(last.typ)
	case 3:
		var names, values []string
		for _, col := range columns[n : n+1+c.IntN(len(columns)-n)] {
			names, values = append(names, col.name), append(values, c.literal(col.typ))
		}
		right := "(" + strings.Join(values, ", ") + ")"
		if c.Markers && c.Some(20) {
			right = "?"
		}
		text += " AND (" + strings.Join(names, ", ") + ")" + c.Pick(" < ", " <= ", " > ", " >= ", " = ") + right
	}
	return text
}

// where is a WHERE clause, and whether it may need ALLOW FILTERING.
func (c *Generator) where() (text string, filtering bool) {
	if c.dense && c.Some(65) {
		return c.filters(), true
	}
	filtering = c.Some(10)
	if len(c.indexes) > 0 && c.Some(35) {
		text = c.found()
		if c.Some(25) {
			text = c.partition() + " AND " + text
		}
		return text, filtering
	}
	switch {
	case c.Some(60):
		text = c.partition() + c.restrictions()
	case c.Some(20):
		key := c.of(schema.PartitionKey)
		var values []string
		for _, col := range key {
			values = append(values, c.key(col))
		}
		text = "token(" + c.names(schema.PartitionKey) + ")" + c.Pick(" > ", " <= ",
			" >= ") + "token(" + strings.Join(values, ", ") + ")"
	}
	if c.Some(12) {
		filtering = !c.Some(5)
		if text != "" {
			text += " AND "
		}
		text += c.filter(c.any(schema.Regular, schema.Static, schema.Clustering))
	}
	return text, filtering
}

func (c *Generator) filter(col column) string {
	t := col.typ
	switch {
	case t.IsCollection() && c.Some(80):
		switch {
		case t.Kind == types.Map && c.Some(30):
			return col.name + " CONTAINS KEY " + c.literal(t.Elems[0])
		case t.Kind == types.Map && c.Some(30):
			return col.name + "[" + c.literal(t.Elems[0]) + "] = " + c.literal(t.Elems[1])
		}
		return col.name + " CONTAINS " + c.literal(t.Elems[len(t.Elems)-1])
	case c.Some(10):
		return col.name + " IN (" + c.literal(t) + ", " + c.literal(t) + ")"
	}
	return col.name + c.Pick(" = ", " = ", " > ", " <= ") + c.literal(t)
}

func (c *Generator) aggregate() string {
	if c.Some(20) {
		return c.Pick("count(*)", "count(1)", "COUNT(*)")
	}
	return c.Pick("count", "min", "max", "min", "max", "sum", "avg", "mean", "last",
		"counted") + "(" + c.selector(1) + ")"
}

// numeric is a column of a number, or a number.
func (c *Generator) numeric() string {
	for range 5 {
		if col := c.any(); col.typ.IsNumber() {
			return col.name
		}
	}
	return c.Pick("(int)1", "(double)2.5", "(varint)3", "(decimal)1.25", "2", "1.5")
}

// selector is an expression over a row.
func (c *Generator) selector(depth int) string {
	col := c.any()
	if depth == 0 || c.Some(40) {
		return col.name
	}
	t := col.typ
	switch {
	case t.IsCollection() && c.Some(70):
		return c.ofCollection(col)
	case t.Kind == types.UDT && c.Some(60):
		return col.name + "." + c.Pick(c.field(0), c.field(1), c.field(0), c.field(1), "zz")
	case t.Kind == types.Vector:
		return c.Pick("similarity_cosine", "similarity_euclidean",
			"similarity_dot_product") + "(" + col.name + ", " + c.value(t) + ")"
	case (t.Kind == types.Timestamp || t.Kind == types.Date || t.Kind == types.TimeUUID) && c.Some(70):
		return c.Pick("to_date(", "to_timestamp(", "to_unix_timestamp(", "toDate(", "min_timeuuid(") + col.name + ")"
	case (t.Kind == types.Timestamp || t.Kind == types.Date || t.Kind == types.Time) && c.Some(70):
		return c.Pick("floor("+col.name+", "+c.Pick("1h", "1d", "2d", "1mo", "3m")+")",
			col.name+c.Pick(" + ", " - ")+c.Pick("1d", "1mo", "1h"))
	}
	return c.one(
		weighted{30, func() string {
			return c.operand(depth) + c.Pick(" + ", " - ", " * ", " / ", " % ") + c.operand(depth)
		}},
		weighted{8, func() string { return c.Pick("abs", "round", "abs", "round", "nope") + "(" + c.numeric() + ")" }},
		weighted{15, func() string {
			return "CAST(" + c.selector(depth-1) + " AS " + c.scalar(valueKinds).String() + ")"
		}},
		weighted{12, func() string {
			if c.Conditional || c.Counting {
				return "ttl(" + col.name + ")"
			}
			return c.Pick("writetime", "ttl", "maxwritetime") + "(" + col.name + ")"
		}},
		weighted{10, func() string { return "to_json(" + c.selector(depth-1) + ")" }},
		weighted{5, func() string { return "(" + t.String() + ")" + c.value(t) }},
		weighted{10, func() string { return c.call(depth) }},
		weighted{4, func() string {
			if col.desc { // collections of such turn round in Cassandra
				return col.name
			}
			return fmt.Sprintf(c.Pick("[%s, %s]", "(%s, %s)", "{%s, %s}"), col.name, c.Pick(col.name, c.value(t)))
		}},
		weighted{5, func() string { return t.Kind.String() + "_as_blob(" + col.name + ")" }},
		weighted{4, func() string { return "token(" + c.names(schema.PartitionKey) + ")" }},
		weighted{4, func() string { return c.literal(t) }},
		weighted{4, func() string { return "(" + c.selector(depth-1) + ")" }},
		weighted{4, func() string { return c.masked(col) }},
	)
}

func (c *Generator) operand(depth int) string {
	if depth > 1 && c.Some(15) {
		return "(" + c.numeric() + c.Pick(" + ", " * ") + c.numeric() + ")"
	}
	if c.Some(5) {
		return c.selector(depth - 1)
	}
	return c.numeric()
}

func (c *Generator) ofCollection(col column) string {
	t := col.typ
	if t.Kind != types.List && c.Some(50) {
		text := col.name + "[" + c.literal(t.Elems[0]) + "]"
		if c.Some(40) {
			text = col.name + "[" + c.Pick("", c.value(t.Elems[0])) + ".." + c.value(t.Elems[0]) + "]"
		}
		if c.Some(25) && !c.Conditional {
			text = c.Pick("writetime", "ttl", "maxwritetime") + "(" + text + ")"
		}
		return text
	}
	if t.Kind == types.Map {
		return c.Pick("map_keys", "map_values", "collection_count") + "(" + col.name + ")"
	}
	return c.Pick("collection_count", "collection_min", "collection_max", "collection_sum",
		"collection_avg") + "(" + col.name + ")"
}
