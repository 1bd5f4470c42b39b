package ddlplan

import (
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
)

// Permission returns the permission that the statement needs, and on which resource.
func (d *Definition) Permission(s *meta.State) (meta.Permissions, meta.Resource) {
	switch base := d.baseOfView(s); {
	case base != "":
		return meta.MayAlter, meta.TableResource(d.Event.Keyspace, base)
	case d.Function == "":
		return d.Event.permission()
	case d.Event.Change == "DROPPED":
		return meta.MayDrop, d.Function
	case d.orReplace && d.Function.Exists(s):
		return meta.MayAlter, d.Function
	case d.overloadsMask(s):
		return meta.MayAlter, meta.FunctionsResource(d.Event.Keyspace)
	}
	return meta.MayCreate, meta.FunctionsResource(d.Event.Keyspace)
}

// overloadsMask reports whether a new function or aggregate has the name of a column's mask. Masks call their functions
// by name, so an overload that fits the column's type better would replace the mask.
func (d *Definition) overloadsMask(s *meta.State) bool {
	ks := s.Schema.Keyspaces[d.Event.Keyspace]
	return ks != nil && !d.Function.Exists(s) && len(ddl.MaskedWith(ks, d.Event.Name)) > 0
}

// MaskedTables returns the tables whose masks the statement could change by replacing or overloading a function. It
// needs ALTER on each, because whoever has created the function keeps ALTER on it when it becomes a mask. The tables
// of a running restore are included.
func (d *Definition) MaskedTables(s *meta.State) (tables []meta.Resource) {
	if d.Function == "" || d.Event.Change == "DROPPED" {
		return nil
	}
	if !d.orReplace && d.Function.Exists(s) {
		return nil // the statement fails or does nothing
	}
	for _, ks := range []*schema.Keyspace{s.Schema.Keyspaces[d.Event.Keyspace], s.Schema.Staged[d.Event.Keyspace]} {
		if ks == nil {
			continue
		}
		for _, name := range ddl.MaskedWith(ks, d.Event.Name) {
			if ks.Tables[name].View == nil { // a view has the masks of its base table
				tables = append(tables, meta.TableResource(ks.Name, name))
			}
		}
	}
	return tables
}

// baseOfView returns the base table of the view that a definition creates, alters or drops, or "".
func (d *Definition) baseOfView(s *meta.State) string {
	if d.view {
		if t := s.Schema.Find(d.Event.Keyspace, d.Event.Name); t != nil && t.View != nil {
			return s.Schema.Table(t.View.Base).Name
		}
	}
	return d.base
}

// Missing reports whether the statement alters or drops an object that does not exist. It applies to views, indexes,
// functions and aggregates. Cassandra does not check permissions for such a statement.
func (d *Definition) Missing(s *meta.State) bool {
	return d.noIndex || (d.view && d.baseOfView(s) == "") ||
		(d.Function != "" && d.Event.Change == "DROPPED" && !d.Function.Exists(s))
}

// permission returns the permission that a change of the schema needs.
func (c *SchemaChange) permission() (meta.Permissions, meta.Resource) {
	p := map[string]meta.Permissions{
		"CREATED": meta.MayCreate,
		"UPDATED": meta.MayAlter,
		"DROPPED": meta.MayDrop,
	}[c.Change]
	switch {
	case c.Target == "KEYSPACE" && c.Change == "CREATED":
		return p, meta.AllKeyspaces
	case c.Target == "KEYSPACE":
		return p, meta.KeyspaceResource(c.Keyspace)
	case c.Target == "TABLE" && c.Change != "CREATED":
		return p, meta.TableResource(c.Keyspace, c.Name)
	}
	return p, meta.TablesResource(c.Keyspace) // user types fall under ALL TABLES IN KEYSPACE
}
