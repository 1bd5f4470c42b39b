package schema

import (
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/types"
)

// The output below must match Cassandra's DESCRIBE exactly, including spaces, because tools compare and replay it.

// FormatDouble renders a double as Java does.
func FormatDouble(f float64) string {
	if abs := max(f, -f); abs != 0 && (abs < 1e-3 || abs >= 1e7) {
		mantissa, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'E', -1, 64), "E")
		if !strings.Contains(mantissa, ".") {
			mantissa += ".0"
		}
		n, _ := strconv.Atoi(exponent)
		return mantissa + "E" + strconv.Itoa(n)
	}
	s := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(s, ".") {
		s += ".0"
	}
	return s
}

// String formats the ID as a UUID.
func (id TableID) String() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[0:4], id[4:6], id[6:8], id[8:10], id[10:16])
}

// MapLiteral formats a map of strings as CQL, sorted by key.
func MapLiteral(m map[string]string) string {
	var parts []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		parts = append(parts, Literal(k)+": "+Literal(m[k]))
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

// CreateStatement renders the keyspace itself, without tables and types.
func (k *Keyspace) CreateStatement() string {
	if k.Virtual {
		return fmt.Sprintf("/*\nWarning: Keyspace %s is a virtual keyspace and cannot be recreated with CQL.\n"+
			"Structure, for reference:\nVIRTUAL KEYSPACE %s;\n*/", types.QuoteName(k.Name), types.QuoteName(k.Name))
	}
	parts := []string{"'class': " + Literal(k.Replication.Class)}
	for _, o := range slices.Sorted(maps.Keys(k.Replication.Options)) {
		parts = append(parts, Literal(o)+": "+Literal(k.Replication.Options[o]))
	}
	return fmt.Sprintf("CREATE KEYSPACE %s WITH replication = {%s}  AND durable_writes = %t;",
		types.QuoteName(k.Name), strings.Join(parts, ", "), k.DurableWrites)
}

// CreateTypeStatement renders a user type.
func CreateTypeStatement(t *types.Type) string {
	var b strings.Builder
	fmt.Fprintf(&b, "CREATE TYPE %s.%s (\n", types.QuoteName(t.Keyspace), types.QuoteName(t.Name))
	for i, field := range t.FieldNames {
		comma := ","
		if i == len(t.FieldNames)-1 {
			comma = ""
		}
		fmt.Fprintf(&b, "    %s %s%s\n", types.QuoteName(field), t.Elems[i].String(), comma)
	}
	b.WriteString(");")
	return b.String()
}

// CreateStatement renders the table. With internals, it includes the table's ID and dropped columns, so that existing
// SSTables can be loaded into the recreated table.
func (t *Table) CreateStatement(internals bool) string {
	if internals {
		if key := t.keyNamedAsDropped(); key != nil {
			return t.createAndRename(key)
		}
	}

	var b strings.Builder
	if t.Virtual {
		fmt.Fprintf(&b, "/*\nWarning: Table %s is a virtual table and cannot be recreated with CQL.\n"+
			"Structure, for reference:\nVIRTUAL ", t.quotedName())
	} else {
		b.WriteString("CREATE ")
	}
	fmt.Fprintf(&b, "TABLE %s (\n", t.quotedName())

	dropped := t.Dropped
	if !internals {
		dropped = nil
	}
	b.WriteString(strings.Join(t.columnLines(dropped), ",\n"))
	b.WriteString("\n) WITH ")

	var with []string
	if internals {
		with = append(with, "ID = "+t.PublicID().String())
	}
	if t.Compact != NotCompact {
		with = append(with, "COMPACT STORAGE")
	}
	if len(t.Clustering) > 0 && t.Compact != Sparse {
		with = append(with, "CLUSTERING ORDER BY ("+t.orderText()+")")
	}
	if t.Virtual {
		with = append(with, "comment = "+Literal(t.Options.Comment))
	} else {
		with = slices.Concat(with, t.Options.lines(), t.thriftOption())
	}
	b.WriteString(strings.Join(with, "\n    AND ") + ";")

	if t.Virtual {
		b.WriteString("\n*/")
		return b.String()
	}

	for _, d := range dropped {
		fmt.Fprintf(&b, "\nALTER TABLE %s DROP %s USING TIMESTAMP %d;", t.quotedName(), types.QuoteName(d.Name),
			d.DroppedMicros)
		if c := t.Column(d.Name); c != nil {
			fmt.Fprintf(&b, "\nALTER TABLE %s ADD %s;", t.quotedName(), columnText(c.Name, c.Type, c.Kind))
		}
	}
	return b.String()
}

// keyNamedAsDropped returns a primary key column that was renamed to the name of a dropped column, or nil.
func (t *Table) keyNamedAsDropped() *Column {
	for _, d := range t.Dropped {
		if c := t.Column(d.Name); c != nil && c.Kind < Static {
			return c
		}
	}
	return nil
}

// createAndRename returns the statements that create the table with another name for a primary key column, and give the
// column its own name after the other columns have been dropped.
func (t *Table) createAndRename(key *Column) string {
	renamed := *key
	renamed.Checks = nil // their text has the name, which prevents a rename
	for t.WithDropped().Column(renamed.Name) != nil {
		renamed.Name += "_"
	}
	before := *t
	before.PartitionKey, before.Clustering = slices.Clone(t.PartitionKey), slices.Clone(t.Clustering)
	if key.Kind == PartitionKey {
		before.PartitionKey[key.Position] = &renamed
	} else {
		before.Clustering[key.Position] = &renamed
	}
	alter := "\nALTER TABLE " + t.quotedName()
	name := types.QuoteName(key.Name)
	text := before.Finish().
		CreateStatement(true) +
		alter + " RENAME " + types.QuoteName(
		renamed.Name,
	) + " TO " + name + ";"
	if len(key.Checks) > 0 {
		text += alter + " ALTER " + name + " CHECK " + strings.Join(key.Checks, " AND ") + ";"
	}
	return text
}

func (t *Table) quotedName() string {
	return types.QuoteName(t.Keyspace) + "." + types.QuoteName(t.Name)
}

func columnText(name string, typ *types.Type, kind ColumnKind) string {
	s := types.QuoteName(name) + " " + typ.String()
	if kind == Static {
		s += " static"
	}
	return s
}

// columnLines lists the columns in storage order. A column that was dropped and added again appears with its definition
// at the time of the drop.
func (t *Table) columnLines(dropped []DroppedColumn) []string {
	gone := make(map[string]bool)
	for _, d := range dropped {
		gone[d.Name] = true
	}

	single := len(t.PartitionKey) == 1 && (len(t.Clustering) == 0 || t.Compact == Sparse)
	var lines []string
	for _, c := range slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		if gone[c.Name] || c.Hidden() {
			continue
		}
		kind := c.Kind
		if t.Compact == Sparse {
			kind = Regular // as the user declared it
		}

		line := "    " + columnText(c.Name, c.Type, kind)
		if c.Mask != nil {
			line += " MASKED WITH " + c.Mask.String()
		}
		if len(c.Checks) > 0 {
			line += " CHECK " + strings.Join(c.Checks, " AND ")
		}
		if single && c.Kind == PartitionKey {
			line += " PRIMARY KEY"
		}
		lines = append(lines, line)
	}

	for _, d := range dropped {
		lines = append(lines, "    "+columnText(d.Name, d.Type, d.Kind))
	}
	if !single {
		lines = append(lines, "    PRIMARY KEY ("+t.keyText()+")")
	}
	return lines
}

func (t *Table) keyText() string {
	names := func(cs []*Column) string {
		var out []string
		for _, c := range cs {
			out = append(out, types.QuoteName(c.Name))
		}
		return strings.Join(out, ", ")
	}
	key := names(t.PartitionKey)
	if len(t.PartitionKey) > 1 {
		key = "(" + key + ")"
	}
	if len(t.Clustering) > 0 && t.Compact != Sparse {
		key += ", " + names(t.Clustering)
	}
	return key
}

func (t *Table) orderText() string {
	var out []string
	for _, c := range t.Clustering {
		direction := " ASC"
		if c.Reversed {
			direction = " DESC"
		}
		out = append(out, types.QuoteName(c.Name)+direction)
	}
	return strings.Join(out, ", ")
}

func (o *Options) lines() []string {
	extensions := make([]string, 0, len(o.Extensions))
	for _, k := range slices.Sorted(maps.Keys(o.Extensions)) {
		if k == TombstoneGC || k == Thrift {
			continue // it has a line of its own
		}
		extensions = append(extensions, Literal(k)+": 0x"+hex.EncodeToString(o.Extensions[k]))
	}

	lines := []string{
		"additional_write_policy = " + Literal(o.AdditionalWritePolicy),
		fmt.Sprintf("allow_auto_snapshot = %t", o.AllowAutoSnapshot),
		"bloom_filter_fp_chance = " + FormatDouble(o.BloomFilterFPChance),
		"caching = " + MapLiteral(o.Caching),
		fmt.Sprintf("cdc = %t", o.CDC),
		"comment = " + Literal(o.Comment),
		"compaction = " + MapLiteral(o.Compaction),
		"compression = " + MapLiteral(o.Compression),
		"memtable = " + Literal(o.Memtable),
		"crc_check_chance = " + FormatDouble(o.CRCCheckChance),
		fmt.Sprintf("default_time_to_live = %d", o.DefaultTTLSeconds),
		"extensions = {" + strings.Join(extensions, ", ") + "}",
		fmt.Sprintf("gc_grace_seconds = %d", o.GCGraceSeconds),
		fmt.Sprintf("incremental_backups = %t", o.IncrementalBackups),
		fmt.Sprintf("max_index_interval = %d", o.MaxIndexInterval),
		fmt.Sprintf("memtable_flush_period_in_ms = %d", o.MemtableFlushPeriodMillis),
		fmt.Sprintf("min_index_interval = %d", o.MinIndexInterval),
		"read_repair = " + Literal(o.ReadRepair),
		"speculative_retry = " + Literal(o.SpeculativeRetry),
	}

	if mode := o.GCMode(); mode != "" {
		lines = append(lines, TombstoneGC+" = {'mode': "+Literal(mode)+"}")
	}
	return lines
}
