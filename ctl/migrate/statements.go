package migrate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

// This file renders a catalog as CQL. Every statement can be repeated, so that an interrupted run can be resumed.

// object is a part of the schema, with the statements that create it.
type object struct {
	what       string // such as "index shop.by_customer"
	statements []string
	required   bool   // tables cannot be loaded without it
	view       *table // set for a materialized view, which is created again after its base table has been loaded
}

func quotedNames(columns []column) string {
	var names []string
	for _, c := range columns {
		names = append(names, types.QuoteName(c.name))
	}
	return strings.Join(names, ", ")
}

// fieldList formats two parallel lists of a row as "name type, name type".
func fieldList(r row, namesColumn, typesColumn string) string {
	names, parts := r.Texts(namesColumn), r.Texts(typesColumn)
	for i := range min(len(names), len(parts)) {
		parts[i] = types.QuoteName(names[i]) + " " + parts[i]
	}
	return strings.Join(parts, ", ")
}

// objects returns the keyspace with its types, functions and aggregates. Each comes after the objects that it uses.
func (k *keyspace) objects(replication map[string]string) []object {
	ks := k.row.Text("keyspace_name")
	out := []object{{what: "keyspace " + ks, required: true, statements: []string{
		fmt.Sprintf("CREATE KEYSPACE IF NOT EXISTS %s WITH replication = %s AND durable_writes = %t",
			types.QuoteName(ks), schema.MapLiteral(replication), k.row["durable_writes"] != false)}}}

	add := func(kind string, r row, rest string) {
		n := name{ks, r.Text(kind + "_name")}
		out = append(out, object{what: kind + " " + n.String(), statements: []string{
			"CREATE " + strings.ToUpper(kind) + " IF NOT EXISTS " + n.quoted() + " " + rest}})
	}

	for _, r := range k.typesInOrder() {
		add("type", r, "("+fieldList(r, "field_names", "field_types")+")")
	}

	for _, r := range k.functions {
		onNull := "RETURNS NULL"
		if r["called_on_null_input"] == true {
			onNull = "CALLED"
		}
		add("function", r, fmt.Sprintf("(%s) %s ON NULL INPUT RETURNS %s LANGUAGE %s AS %s",
			fieldList(r, "argument_names", "argument_types"), onNull, r.Text("return_type"), r.Text("language"),
			schema.Literal(r.Text("body"))))
	}

	for _, r := range k.aggregates {
		rest := fmt.Sprintf("(%s) SFUNC %s STYPE %s", strings.Join(r.Texts("argument_types"), ", "),
			types.QuoteName(r.Text("state_func")), r.Text("state_type"))
		if final := r.Text("final_func"); final != "" {
			rest += " FINALFUNC " + types.QuoteName(final)
		}
		if initial := r.Text("initcond"); initial != "" {
			rest += " INITCOND " + initial
		}
		add("aggregate", r, rest)
	}

	return out
}

// typesInOrder returns the user-defined types, each after the types that its fields use.
func (k *keyspace) typesInOrder() (out []row) {
	seen := map[string]bool{}
	var visit func(r row)
	visit = func(r row) {
		if seen[r.Text("type_name")] {
			return
		}
		seen[r.Text("type_name")] = true
		fields := strings.Join(r.Texts("field_types"), ",")
		words := strings.FieldsFunc(fields, func(c rune) bool {
			return unicode.IsSpace(c) || c == '<' || c == '>' || c == ','
		})
		for _, other := range k.types {
			if n := other.Text("type_name"); slices.Contains(words, n) ||
				strings.Contains(fields, `"`+strings.ReplaceAll(n, `"`, `""`)+`"`) {
				visit(other)
			}
		}
		out = append(out, r)
	}
	for _, r := range k.types {
		visit(r)
	}
	return out
}

// maskCall renders a row of system_schema.column_masks.
func maskCall(r row) string {
	args := r.Texts("function_argument_values")
	argTypes := r.Texts("function_argument_types")
	nulls := r.List("function_argument_nulls")
	for i := range min(len(args), len(argTypes)) {
		if i < len(nulls) && nulls[i] == true {
			args[i] = "null"
		} else if t, err := types.ParseName(argTypes[i], nil); err == nil && !t.IsNumber() {
			if v, err := t.ParseBare(args[i]); err == nil {
				args[i] = t.FormatLiteral(v)
			}
		}
	}
	return name{r.Text("function_keyspace"), r.Text("function_name")}.quoted() + "(" + strings.Join(args, ", ") + ")"
}

func (c column) definition() string {
	text := types.QuoteName(c.name) + " " + c.typ
	if c.static {
		text += " static"
	}
	if c.mask != "" {
		text += " MASKED WITH " + c.mask
	}
	return text
}

func (t *table) primaryKey() string {
	return "PRIMARY KEY (" + strings.TrimSuffix("("+quotedNames(t.key)+"), "+quotedNames(t.clustering), ", ") + ")"
}

// order returns the CLUSTERING ORDER clause, if one is needed.
func (t *table) order() []string {
	var parts []string
	for _, c := range t.clustering {
		parts = append(parts, types.QuoteName(c.name)+map[bool]string{false: " ASC", true: " DESC"}[c.descending])
	}
	if !slices.ContainsFunc(t.clustering, func(c column) bool { return c.descending }) {
		return nil
	}
	return []string{" CLUSTERING ORDER BY (" + strings.Join(parts, ", ") + ")"}
}

// options returns the options that Helenus has, as "name = value".
func (t *table) options() (out []string) {
	for _, option := range slices.Sorted(maps.Keys(t.row)) {
		isViewTTL := option == "default_time_to_live" && t.row["view_name"] != nil
		if !ddl.IsTableOption(option) || option == "id" || option == "extensions" || isViewTTL {
			continue
		}
		value := fmt.Sprint(t.row[option])
		switch v := t.row[option].(type) {
		case string:
			value = schema.Literal(v)
		case map[any]any:
			value = schema.MapLiteral(t.row.TextMap(option))
		}
		out = append(out, option+" = "+value)
	}
	return out
}

// setGCMode returns the statement that sets a table's tombstone_gc mode, or restores the default if mode is empty.
func (n name) setGCMode(mode string) string {
	return "ALTER TABLE " + n.quoted() + " WITH " + gcOption(mode)
}

func (n name) dropView() string { return "DROP MATERIALIZED VIEW IF EXISTS " + n.quoted() }

func gcOption(mode string) string {
	if mode == "" {
		return schema.TombstoneGC + " = {}"
	}
	return schema.TombstoneGC + " = {'mode': " + schema.Literal(mode) + "}"
}

// objects returns the objects for a table, which is marked as loading, and for its indexes and views. existing is the
// target's table of the same name, or nil.
func (t *table) objects(existing *table) []object {
	out := []object{{what: "table " + t.String(), required: true, statements: t.statements(existing)}}
	if existing != nil && existing.isLoading() && len(out[0].statements) > 0 {
		for _, v := range existing.views { // a table with views cannot drop a column
			out[0].statements = slices.Insert(out[0].statements, 0, v.dropView())
		}
	}

	for _, r := range t.indexes {
		options := r.TextMap("options")
		kind := ""
		using := ""
		target := options["target"]
		if class := options["class_name"]; class != "" {
			delete(options, "target")
			delete(options, "class_name")
			kind, using = "CUSTOM ", " USING "+schema.Literal(class)
			if len(options) > 0 {
				using += " WITH OPTIONS = " + schema.MapLiteral(options)
			}
		} else {
			using = " USING 'legacy_local_table'" // whatever default_secondary_index says
		}

		index := r.Text("index_name")
		out = append(out, object{what: "index " + t.keyspace + "." + index, statements: []string{
			fmt.Sprintf("CREATE %sINDEX IF NOT EXISTS %s ON %s (%s)%s", kind, types.QuoteName(index), t.quoted(),
				target, using)}})
	}

	for _, v := range t.views {
		columns := quotedNames(v.columns())
		if v.row["include_all_columns"] == true {
			columns = "*"
		}
		out = append(out, object{what: "materialized view " + v.String(), view: v, statements: []string{
			fmt.Sprintf("CREATE MATERIALIZED VIEW IF NOT EXISTS %s AS SELECT %s FROM %s WHERE %s %s WITH %s",
				v.quoted(), columns, t.quoted(), v.row.Text("where_clause"), v.primaryKey(),
				strings.Join(append(v.order(), v.options()...), " AND "))}})
	}

	return out
}

// statements returns the statements that create a table, or that add what an existing table lacks. The table must know
// the source's dropped columns, because SSTables may still contain their cells.
func (t *table) statements(existing *table) (out []string) {
	if existing == nil {
		var definitions, with []string
		for _, c := range t.columns() {
			definitions = append(definitions, c.definition())
		}
		if !t.has("super") && (t.has("dense") || !t.has("compound")) {
			with = append(with, "COMPACT STORAGE")
		}
		with = slices.Concat(with, t.order(), t.options(), t.thriftOption(), []string{gcOption(schema.GCLoading)})
		out = append(out, fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (%s, %s) WITH %s", t.quoted(),
			strings.Join(definitions, ", "), t.primaryKey(), strings.Join(with, " AND ")))
		existing = &table{others: t.others}
	} else if !existing.isLoading() {
		out = append(out, t.setGCMode(schema.GCLoading))
	}

	alter := "ALTER TABLE " + t.quoted()
	removed := map[string]bool{}
	for _, r := range t.dropped {
		at, _ := r["dropped_time"].(time.Time)
		c := column{name: r.Text("column_name"), typ: r.Text("type"), static: r.Text("kind") == "static"}
		if slices.ContainsFunc(existing.dropped, func(d row) bool {
			known, _ := d["dropped_time"].(time.Time)
			return d.Text("column_name") == c.name && !known.Before(at)
		}) {
			continue
		}

		if _, ok := existing.column(c.name); !ok {
			out = append(out, alter+" ADD "+c.definition())
		}
		removed[c.name] = true
		out = append(out, fmt.Sprintf("%s DROP %s USING TIMESTAMP %d", alter, types.QuoteName(c.name), at.UnixMicro()))
	}

	for _, c := range t.others {
		if _, ok := existing.column(c.name); !ok || removed[c.name] {
			out = append(out, alter+" ADD "+c.definition())
		}
	}

	return out
}
