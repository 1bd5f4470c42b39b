package system

import "helenus/internal/cql/schema"

// notes lists either the comments or the security labels of the schema. The function text selects one of the two, and
// column is the name of the output column. As in Cassandra, name columns that do not apply are empty.
func (t *Tables) notes(column string, text func(schema.Note) string) (out []Record) {
	t.each(false, func(ks *schema.Keyspace) {
		add := func(kind, name, part string, n schema.Note) {
			if text(n) == "" {
				return
			}
			r := Record{
				"object_type":   kind,
				"keyspace_name": ks.Name,
				"table_name":    name,
				"column_name":   part,
				"udt_name":      "",
				"field_name":    "",
				column:          text(n),
			}
			if kind == "TYPE" || kind == "FIELD" {
				r["table_name"] = ""
				r["column_name"] = ""
				r["udt_name"] = name
				r["field_name"] = part
			}
			if kind == "TYPE" {
				r["object_type"] = "UDT"
			}
			out = append(out, r)
		}
		note := func(kind, name, part string) { add(kind, name, part, ks.Notes[schema.NoteKey(kind, name, part)]) }

		note("KEYSPACE", "", "")
		for _, table := range ks.Tables {
			if table.View != nil {
				continue
			}
			n := ks.Notes[schema.NoteKey("TABLE", table.Name, "")]
			if n.Comment == "" {
				n.Comment = table.Options.Comment
			}
			add("TABLE", table.Name, "", n)
			for _, c := range table.AllColumns() {
				note("COLUMN", table.Name, c.Name)
			}
		}

		for name, u := range ks.Types {
			note("TYPE", name, "")
			for _, field := range u.FieldNames {
				note("FIELD", name, field)
			}
		}
	})
	return out
}
