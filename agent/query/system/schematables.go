package system

import (
	"maps"
	"slices"
	"strings"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/store/row"
)

const locatorPackage = "org.apache.cassandra.locator."

// each calls f for every virtual keyspace, or for every non-virtual one.
func (t *Tables) each(virtual bool, f func(ks *schema.Keyspace)) {
	for _, ks := range t.env.States.State().Schema.Sorted() {
		if ks.Virtual == virtual {
			f(ks)
		}
	}
}

// tableSource renders a schema table whose primary key starts with keyspace_name and table_name.
type tableSource struct {
	virtual bool // it describes the virtual keyspaces instead of the others
	records func(*schema.Table) []Record
}

// selected returns the records of the tables that a command selects. Drivers ask for one table after each change of the
// schema, which must not cost as much as describing all of them.
func (s tableSource) selected(cmd *row.Command, state *meta.State) (out []Record) {
	var buf []byte
	for _, ks := range state.Schema.Keyspaces { // render sorts the records
		key := row.Key{Prefix: state.Partitioner.Prefix([]byte(ks.Name)), Bytes: []byte(ks.Name)}
		if ks.Virtual != s.virtual || !wanted(cmd, key, state.Partitioner) {
			continue
		}
		filter := cmd.FilterFor(key, nil)
		for _, table := range ks.Tables {
			name := [][]byte{[]byte(table.Name)}
			var start, end row.Clustering
			buf, start = row.AppendBound(buf[:0], cmd.Table, name, false)
			buf, end = row.AppendBound(buf, cmd.Table, name, true)
			overlaps := func(s row.Slice) bool { return s.Overlaps(start.Order, end.Order) }
			if slices.ContainsFunc(filter.Slices, overlaps) {
				out = append(out, s.records(table)...)
			}
		}
	}
	return out
}

func (t *Tables) keyspaces() (out []Record) {
	t.each(false, func(ks *schema.Keyspace) {
		replication := maps.Clone(ks.Replication.Options)
		if replication == nil {
			replication = make(map[string]string)
		}
		replication["class"] = locatorPackage + ks.Replication.Class
		out = append(out, Record{
			"keyspace_name":  ks.Name,
			"durable_writes": ks.DurableWrites,
			"replication":    replication,
		})
	})
	return out
}

func (t *Tables) virtualKeyspaces() (out []Record) {
	t.each(true, func(ks *schema.Keyspace) { out = append(out, Record{"keyspace_name": ks.Name}) })
	return out
}

func (t *Tables) virtualTables() (out []Record) {
	t.each(true, func(ks *schema.Keyspace) {
		for _, table := range ks.SortedTables() {
			out = append(out, Record{
				"keyspace_name": ks.Name,
				"table_name":    table.Name,
				"comment":       table.Options.Comment,
			})
		}
	})
	return out
}

func tableRecords(table *schema.Table) (out []Record) {
	if table.View == nil {
		out = append(out, tableRecord(table))
	}
	return out
}

// tableRecord returns a table's row in system_schema.tables. As in Cassandra, cdc and memtable are always null, and
// allow_auto_snapshot and incremental_backups are null when they have their default.
func tableRecord(t *schema.Table) Record {
	o := &t.Options
	rec := Record{
		"keyspace_name": t.Keyspace, "table_name": t.Name, "id": [16]byte(t.PublicID()), "flags": t.Flags(),
		"additional_write_policy": o.AdditionalWritePolicy, "bloom_filter_fp_chance": o.BloomFilterFPChance,
		"caching": o.Caching, "comment": o.Comment, "compaction": o.Compaction, "compression": o.Compression,
		"crc_check_chance": o.CRCCheckChance, "dclocal_read_repair_chance": 0.0, "read_repair_chance": 0.0,
		"default_time_to_live": o.DefaultTTLSeconds, "extensions": extensions(o), "gc_grace_seconds": o.GCGraceSeconds,
		"max_index_interval": o.MaxIndexInterval, "memtable_flush_period_in_ms": o.MemtableFlushPeriodMillis,
		"min_index_interval": o.MinIndexInterval, "read_repair": o.ReadRepair, "speculative_retry": o.SpeculativeRetry,
	}
	if !o.AllowAutoSnapshot {
		rec["allow_auto_snapshot"] = false
	}
	if !o.IncrementalBackups {
		rec["incremental_backups"] = false
	}
	return rec
}

func extensions(o *schema.Options) map[string]string {
	out := make(map[string]string, len(o.Extensions))
	for k, v := range o.Extensions {
		out[k] = string(v)
	}
	return out
}

func columnRecords(table *schema.Table) (out []Record) {
	for _, c := range table.StoredColumns() {
		position, order := -1, "none"
		switch {
		case c.Kind == schema.PartitionKey:
			position = c.Position
		case c.Kind == schema.Clustering && c.Reversed:
			position, order = c.Position, "desc"
		case c.Kind == schema.Clustering:
			position, order = c.Position, "asc"
		}
		out = append(out, Record{"keyspace_name": table.Keyspace, "table_name": table.Name, "column_name": c.Name,
			"clustering_order": order, "column_name_bytes": []byte(c.Name), "kind": c.Kind.String(),
			"position": position, "type": c.Type.String()})
	}
	return out
}

func droppedColumnRecords(table *schema.Table) (out []Record) {
	for _, d := range table.Dropped {
		out = append(out, Record{"keyspace_name": table.Keyspace, "table_name": table.Name, "column_name": d.Name,
			"dropped_time": time.UnixMicro(d.DroppedMicros), "kind": d.Kind.String(), "type": d.Type.String()})
	}
	return out
}

func indexRecords(table *schema.Table) (out []Record) {
	for _, x := range table.Indexes {
		kind := "COMPOSITES"
		options := map[string]string{"target": x.Target()}
		if x.Custom {
			kind, options["class_name"] = "CUSTOM", x.Using
			maps.Copy(options, x.Options)
		}
		out = append(out, Record{
			"keyspace_name": table.Keyspace,
			"table_name":    table.Name,
			"index_name":    x.Name,
			"kind":          kind,
			"options":       options,
		})
	}
	return out
}

func (t *Tables) functions() (out []Record) {
	t.each(false, func(ks *schema.Keyspace) {
		for _, f := range ks.SortedFunctions() {
			out = append(out, Record{
				"keyspace_name":        ks.Name,
				"function_name":        f.Name,
				"argument_types":       ddl.TypeTexts(f.Args),
				"argument_names":       f.ArgNames,
				"body":                 f.Body,
				"called_on_null_input": f.CalledOnNullInput,
				"language":             f.Language,
				"return_type":          f.Returns.String(),
			})
		}
	})
	return out
}

func (t *Tables) aggregates() (out []Record) {
	t.each(false, func(ks *schema.Keyspace) {
		for _, a := range ks.SortedAggregates() {
			rec := Record{
				"keyspace_name":  ks.Name,
				"aggregate_name": a.Name,
				"argument_types": ddl.TypeTexts(a.Args),
				"return_type":    a.Returns.String(),
				"state_func":     a.State,
				"state_type":     a.StateType.String(),
			}
			if a.Final != "" {
				rec["final_func"] = a.Final
			}
			if a.Initial != nil {
				rec["initcond"] = a.InitialText
			}
			out = append(out, rec)
		}
	})
	return out
}

func columnMaskRecords(table *schema.Table) (out []Record) {
	for _, c := range table.AllColumns() {
		if c.Mask == nil {
			continue
		}
		nulls, values := make([]bool, len(c.Mask.Args)), make([]string, len(c.Mask.Args))
		for i, a := range c.Mask.Args {
			nulls[i], values[i] = a == "", a
			if len(a) >= 2 && a[0] == '\'' { // Cassandra lists the value, not its literal
				values[i] = strings.ReplaceAll(a[1:len(a)-1], "''", "'")
			}
		}
		out = append(out, Record{
			"keyspace_name":            table.Keyspace,
			"table_name":               table.Name,
			"column_name":              c.Name,
			"function_keyspace":        c.Mask.Keyspace,
			"function_name":            c.Mask.Name,
			"function_argument_types":  ddl.TypeTexts(c.Mask.Types),
			"function_argument_values": values,
			"function_argument_nulls":  nulls,
		})
	}
	return out
}

func (t *Tables) types() (out []Record) {
	t.each(false, func(ks *schema.Keyspace) {
		for _, u := range ks.SortedTypes() {
			fields := make([]string, len(u.Elems))
			for i, e := range u.Elems {
				fields[i] = e.String()
			}
			out = append(out, Record{
				"keyspace_name": ks.Name,
				"type_name":     u.Name,
				"field_names":   u.FieldNames,
				"field_types":   fields,
			})
		}
	})
	return out
}
