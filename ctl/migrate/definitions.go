package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// This file compares everything but the rows: the schema, the roles and their grants.

// definitions maps objects and their properties, such as "index shop.by_mail", to texts that are equal if the objects
// are. The texts are never shown, because they include password hashes.
type definitions map[string]string

// differences lists all differences between the source's and the target's definitions.
func differences(subject string, source, target definitions) Comparison {
	c := Comparison{Subject: subject}
	all := maps.Clone(source)
	maps.Copy(all, target)
	for _, what := range slices.Sorted(maps.Keys(all)) {
		theirs, onSource := source[what]
		switch ours, onTarget := target[what]; {
		case !onTarget:
			c.add(what + ": only on the source")
		case !onSource:
			c.add(what + ": only on the target")
		case ours != theirs:
			c.add(what + ": differs")
		}
	}
	return c
}

func (c *Comparison) add(difference string) {
	c.Different = c.Different + 1
	c.Examples = append(c.Examples, difference)
}

// compareSchema compares the selected tables and their keyspaces, and checks that the target has built their views.
func (m *Migration) compareSchema(ctx context.Context, s *survey) Comparison {
	c := differences("schema", s.schemaOf(s.from), s.schemaOf(s.to))
	for _, t := range s.to.sortedTables() {
		if !m.selects(t.name) {
			continue
		}
		for _, v := range t.views {
			if built, err := m.isBuilt(ctx, v); err != nil {
				c.Error = err.Error()
			} else if !built || t.isLoading() {
				c.add("materialized view " + v.String() + ": not built yet on the target")
			}
		}
	}
	return c
}

// schemaOf returns the parts of a schema that decide the results of statements. Replication, compaction and the like
// are left out, because they may well be chosen for each cluster.
func (s *survey) schemaOf(c *catalog) definitions {
	out := definitions{}
	for _, name := range s.keyspaces {
		if ks := c.keyspaces[name]; ks != nil {
			overloads := map[string][]string{}
			for _, o := range ks.objects(nil) {
				overloads[o.what] = append(overloads[o.what], o.statements...)
				out[o.what] = strings.Join(slices.Sorted(slices.Values(overloads[o.what])), ";")
			}
		}
	}
	for _, selected := range s.tables {
		if t := c.tables[selected.String()]; t != nil {
			t.define(out)
		}
	}
	return out
}

// define adds a table with its masks, indexes and views to out.
func (t *table) define(out definitions) {
	for _, o := range t.objects(nil) {
		switch {
		case o.required:
			out[o.what] = t.layout()
		case o.view != nil:
			out[o.what] = o.view.layout() + conditions(o.view.row.Text("where_clause"))
		default:
			out[o.what] = o.statements[0]
		}
	}
	for _, option := range []string{"default_time_to_live", "gc_grace_seconds"} {
		out[option+" of "+t.String()] = fmt.Sprint(t.row[option])
	}
	for _, c := range t.columns() {
		if c.mask != "" {
			out["mask of "+t.String()+"."+c.name] = c.mask
		}
	}
}

// conditions returns a WHERE clause without the spaces and quoted names in which releases differ.
func conditions(where string) string {
	parts := strings.Split(where, "'")
	for i := 0; i < len(parts); i += 2 { // the others are string literals
		parts[i] = strings.NewReplacer(" ", "", `"`, "").Replace(parts[i])
	}
	return strings.Join(parts, "'")
}

// compareRoles compares the roles and their grants, unless the source has none to migrate.
func (m *Migration) compareRoles(ctx context.Context, s *survey, show func(Comparison)) (err error) {
	s.access, err = readAccess(ctx, m.source, helenus.Quorum)
	if s.access == nil {
		return err
	}
	ours, err := readAccess(ctx, m.target, helenus.One)
	if err != nil {
		return err
	}
	ring, err := operation.Ring.Ask(ctx, m.Target.Node, report.KeyspaceRequest{})
	if err != nil {
		return fmt.Errorf("target: %w", err)
	}
	s.Datacenter = cmp.Or(m.Datacenter, s.from.datacenter)
	s.targetMembers = ring.Members
	s.renameDatacenter()
	own := []string{defaultRole, m.Target.Role} // each cluster may have its own administrator
	show(differences("roles", s.access.definitions(own, s.covers), ours.definitions(own, s.covers)))
	return nil
}

// covers reports whether the grants on a resource are compared. Those on single MBeans have no equivalent.
func (s *survey) covers(resource string) bool {
	kind, rest, _ := strings.Cut(resource, "/")
	keyspace, object, _ := strings.Cut(rest, "/")
	switch {
	case rest == "" || kind == "roles":
		return true
	case kind == "mbean":
		return false
	case kind == "functions" || object == "" || object == "*":
		return slices.Contains(s.keyspaces, keyspace)
	}
	isIt := func(t *table) bool { return t.resource() == resource }
	return slices.ContainsFunc(s.tables, func(t *table) bool { return isIt(t) || slices.ContainsFunc(t.views, isIt) })
}

// definitions describes all roles but the ignored ones, with their grants on the selected resources.
func (a access) definitions(ignored []string, selected func(resource string) bool) definitions {
	out := definitions{}
	needsGrants := map[string]bool{} // a superuser has some only because it has created the objects
	for _, r := range a["roles"] {
		role := r.Text("role")
		if slices.Contains(ignored, role) {
			continue
		}
		needsGrants[role] = r["is_superuser"] != true
		options := maps.Clone(r)
		delete(options, "salted_hash")
		out["role "+role] = a.createRole(options)
		if hash := r.Text("salted_hash"); hash != "" {
			out["password hash of "+role] = hash
		}
		for _, parent := range r.Texts("member_of") {
			out["GRANT "+parent+" TO "+role] = ""
		}
	}

	granted := slices.DeleteFunc(slices.Clone(a["role_permissions"]),
		func(r row) bool { return !needsGrants[r.Text("role")] })
	for _, statement := range (access{"role_permissions": granted}).grants(selected) {
		out[statement] = ""
	}

	for _, r := range a["identity_to_role"] {
		if !slices.Contains(ignored, r.Text("role")) {
			out["identity "+r.Text("identity")] = r.Text("role")
		}
	}
	for _, r := range a["cidr_groups"] {
		out["CIDR group "+r.Text("cidr_group")] = fmt.Sprint(r.List("cidrs"))
	}
	return out
}
