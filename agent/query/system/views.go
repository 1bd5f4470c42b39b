package system

import (
	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
)

// eachView calls f for each materialized view and its base table.
func (t *Tables) eachView(f func(base, view *schema.Table)) {
	s := t.env.States.State().Schema
	t.each(false, func(ks *schema.Keyspace) {
		for _, view := range ks.SortedTables() {
			if view.View != nil {
				f(s.Table(view.View.Base), view)
			}
		}
	})
}

func (t *Tables) views() (out []Record) {
	t.eachView(func(base, view *schema.Table) {
		rec := tableRecord(view)
		delete(rec, "table_name")
		delete(rec, "flags")
		rec["view_name"] = view.Name
		rec["base_table_id"] = [16]byte(base.PublicID())
		rec["base_table_name"] = base.Name
		rec["include_all_columns"], rec["where_clause"] = view.View.AllColumns, view.View.WhereClause()
		out = append(out, rec)
	})
	return out
}

// builtViews lists the views whose build is complete on this node.
func (t *Tables) builtViews() (out []Record) {
	s := t.env.States.State()
	t.eachView(func(_, view *schema.Table) {
		if !s.Builds(view.ID, t.env.Self) {
			out = append(out, Record{"keyspace_name": view.Keyspace, "view_name": view.Name, "status_replicated": true})
		}
	})
	return out
}

// viewBuilds lists the build status of every view on every member.
func (t *Tables) viewBuilds() (out []Record) {
	s := t.env.States.State()
	t.eachView(func(_, view *schema.Table) {
		for _, n := range s.Nodes {
			status := "SUCCESS"
			if s.Builds(view.ID, n.HostID) {
				status = "STARTED"
			}
			out = append(out, Record{
				"keyspace_name": view.Keyspace,
				"view_name":     view.Name,
				"host_id":       [16]byte(n.HostID),
				"status":        status,
			})
		}
	})
	return out
}

// describedView looks up a materialized view by name.
func describedView(s *schema.Schema, ks *schema.Keyspace, d *parse.Describe) ([]element, error) {
	if v := ks.Tables[d.Name.Name]; v != nil && v.View != nil {
		return []element{viewElement(s, v, d)}, nil
	}
	return nil, helenus.Invalid("Materialized view '%s' not found in '%s'", d.Name.Name, ks.Name)
}

func viewElement(s *schema.Schema, v *schema.Table, d *parse.Describe) element {
	return element{
		keyspace:  v.Keyspace,
		kind:      "materialized_view",
		name:      v.Name,
		statement: v.CreateViewStatement(s.Table(v.View.Base), d.Internals),
	}
}
