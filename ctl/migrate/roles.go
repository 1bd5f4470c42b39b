package migrate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// access is the content of a cluster's system_auth, by table.
type access map[string][]row

// defaultRole exists in every cluster, also in one without authentication.
const defaultRole = "cassandra"

// checkRoles reads the roles of both clusters.
func (m *Migration) checkRoles(ctx context.Context, s *survey, st *state) (err error) {
	if m.SkipRoles || st.SkipRoles {
		return nil
	}
	s.access, err = readAccess(ctx, m.source, helenus.Quorum)
	if s.access == nil {
		return err
	}
	s.Roles = len(s.access["roles"])
	s.targetRoles, err = m.target.rows(ctx, helenus.One, "SELECT * FROM system_auth.roles")
	if err != nil {
		s.problemf("cannot copy the roles: %v; enable authentication on the target and log in as a superuser, or add "+
			"--skip-roles", err)
		return ctx.Err()
	}
	s.checkSuperusers()
	return m.checkRestrictions(ctx, s)
}

// checkSuperusers refuses to copy a membership or an identity that would make a new superuser, because its role has
// the same name as a superuser of the target.
func (s *survey) checkSuperusers() {
	theirs, ours := superusers(s.access["roles"]), superusers(s.targetRoles)
	check := func(role, holder string) {
		if ours[role] && !theirs[role] {
			s.problemf("role %s is a superuser only on the target, where %s would become one through it; give the "+
				"target's superuser another name, or add --skip-roles", role, holder)
		}
	}
	for _, r := range s.access["roles"] {
		if member := r.Text("role"); !theirs[member] && !ours[member] {
			for _, parent := range r.Texts("member_of") {
				check(parent, member)
			}
		}
	}
	for _, r := range s.access["identity_to_role"] {
		check(r.Text("role"), r.Text("identity"))
	}
}

// superusers returns the names of the roles that are superusers, directly or as members of one.
func superusers(roles []row) map[string]bool {
	out := map[string]bool{}
	for before := -1; before < len(out); {
		before = len(out)
		for _, r := range roles {
			inherits := slices.ContainsFunc(r.Texts("member_of"), func(parent string) bool { return out[parent] })
			if inherits || r["is_superuser"] == true {
				out[r.Text("role")] = true
			}
		}
	}
	return out
}

// checkRestrictions warns if roles have restrictions that the target would store, but not enforce.
func (m *Migration) checkRestrictions(ctx context.Context, s *survey) error {
	settings, err := m.target.rows(ctx, helenus.One, "SELECT name, value FROM system_views.settings")
	if err != nil {
		return err
	}
	for _, kind := range []struct{ from, column, setting, class string }{
		{"network_permissions", "dcs", "network_authorizer", "CassandraNetworkAuthorizer"},
		{"cidr_permissions", "cidr_groups", "cidr_authorizer", "CassandraCIDRAuthorizer"},
	} {
		i := slices.IndexFunc(s.access[kind.from], func(r row) bool { return len(r.Texts(kind.column)) > 0 })
		if i >= 0 && !slices.ContainsFunc(settings, func(r row) bool {
			return strings.HasPrefix(r.Text("name"), kind.setting) && strings.Contains(r.Text("value"), kind.class)
		}) {
			s.notef("roles such as %s may connect only from some locations, but the target does not enforce that; "+
				"set its %s to %s", s.access[kind.from][i].Text("role"), kind.setting, kind.class)
		}
	}
	return nil
}

// readAccess returns a cluster's roles, or nil if it has only the default one.
func readAccess(ctx context.Context, s *session, level helenus.Consistency) (access, error) {
	out := access{}
	for _, from := range strings.Fields("roles role_permissions network_permissions cidr_groups cidr_permissions " +
		"identity_to_role") {
		rows, err := s.rows(ctx, level, "SELECT * FROM system_auth."+from)
		if err != nil && (!isInvalid(err) || from == "roles") { // older versions lack some of the tables
			return nil, cli.Errorf("cannot read the roles: %w; log in as a superuser, or add --skip-roles", err)
		}
		out[from] = rows
	}
	if !slices.ContainsFunc(out["roles"], func(r row) bool { return r.Text("role") != defaultRole }) {
		return nil, nil
	}
	return out, nil
}

// renameDatacenter lets the roles that are restricted to the source's datacenter use the target's, if the target has
// only one and that has a new name. The replication of keyspaces follows the same rule.
func (s *survey) renameDatacenter() {
	if len(s.targetDatacenters()) > 1 {
		return
	}
	for _, r := range s.access["network_permissions"] {
		if slices.Contains(r.Texts("dcs"), s.Datacenter) {
			r["dcs"] = []any{s.targetMembers[0].Datacenter}
		}
	}
}

// leavesOut reports whether a resource in system_auth belongs to a keyspace or table that is neither selected nor on
// the target.
func (s *survey) leavesOut(resource string) bool {
	kind, rest, _ := strings.Cut(resource, "/")
	ks, object, _ := strings.Cut(rest, "/")
	if kind != "data" && kind != "functions" {
		return false
	}
	if t := s.from.tables[name{ks, object}.String()]; t != nil {
		return !slices.Contains(s.tables, t) && s.to.tables[t.String()] == nil
	}
	return s.from.keyspaces[ks] != nil && !slices.Contains(s.keyspaces, ks) && s.to.keyspaces[ks] == nil
}

// restriction returns a clause that limits a role to the datacenters or CIDR groups in a column of a table.
func (a access) restriction(role, clause, from, column string) string {
	key := role
	if from == "network_permissions" { // unlike the other tables, it is keyed by the role's resource
		key = "roles/" + role
	}
	for _, r := range a[from] {
		if names := r.Texts(column); r.Text("role") == key && len(names) > 0 {
			for i := range names {
				names[i] = schema.Literal(names[i])
			}
			return " AND " + clause + " {" + strings.Join(names, ", ") + "}"
		}
	}
	return ""
}

// copyRoles creates the roles with their password hashes, restrictions, identities and memberships. A role that
// exists on the target keeps its password and options. Errors never quote a statement, which may contain a hash.
func (m *Migration) copyRoles(ctx context.Context, a access, existing []row) error {
	for _, r := range a["cidr_groups"] {
		group := report.CIDRGroup{Name: r.Text("cidr_group")}
		for _, cidr := range r.List("cidrs") {
			if parts, _ := cidr.([]any); len(parts) == 2 {
				group.CIDRs = append(group.CIDRs, fmt.Sprintf("%v/%v", parts...))
			}
		}
		if _, err := operation.SetCIDRGroup.Ask(ctx, m.Target.Node, group); err != nil {
			return fmt.Errorf("cannot copy CIDR group %s: %w", group.Name, err)
		}
	}

	// Grants are deferred until all roles exist, because a role may be a member of one that is listed later.
	var later []string
	for _, r := range a["roles"] {
		role := r.Text("role")
		if i := slices.IndexFunc(existing, func(e row) bool { return e.Text("role") == role }); i >= 0 {
			if existing[i].Text("salted_hash") != r.Text("salted_hash") {
				m.warnf("role %s already exists on the target, and keeps its password and options", role)
			}
		} else if err := m.target.define(ctx, a.createRole(r)); err != nil {
			return fmt.Errorf("cannot copy role %s: %w; create it on the target yourself, or add --skip-roles", role,
				err)
		}
		for _, parent := range r.Texts("member_of") {
			if !slices.ContainsFunc(existing, func(e row) bool {
				return e.Text("role") == role && slices.Contains(e.Texts("member_of"), parent)
			}) {
				later = append(later, "GRANT "+schema.Literal(parent)+" TO "+schema.Literal(role))
			}
		}
	}

	for _, r := range a["identity_to_role"] {
		later = append(later,
			"ADD IDENTITY IF NOT EXISTS "+schema.Literal(r.Text("identity"))+" TO ROLE "+schema.Literal(r.Text("role")))
	}
	return m.grant(ctx, later)
}

func (a access) createRole(r row) string {
	role := r.Text("role")
	text := fmt.Sprintf("CREATE ROLE IF NOT EXISTS %s WITH LOGIN = %t AND SUPERUSER = %t", schema.Literal(role),
		r["can_login"] == true, r["is_superuser"] == true)
	if hash := r.Text("salted_hash"); hash != "" {
		text += " AND HASHED PASSWORD = " + schema.Literal(hash)
	}
	return text + a.restriction(role, "ACCESS TO DATACENTERS", "network_permissions", "dcs") +
		a.restriction(role, "ACCESS FROM CIDRS", "cidr_permissions", "cidr_groups")
}

// grants returns the GRANT statements for the resources that are selected, such as "data/shop/orders".
func (a access) grants(selected func(resource string) bool) (out []string) {
	for _, r := range a["role_permissions"] {
		if resource := r.Text("resource"); selected(resource) {
			for _, permission := range r.Texts("permissions") {
				out = append(out,
					"GRANT "+permission+" ON "+resourceText(resource)+" TO "+schema.Literal(r.Text("role")))
			}
		}
	}
	return out
}

// grant runs statements that give access. One that names an object which was not migrated gets a warning.
func (m *Migration) grant(ctx context.Context, statements []string) error {
	for _, text := range statements {
		err := m.target.define(ctx, text)
		if code, _ := codeOf(err); code == helenus.CodeInvalid || code == helenus.CodeSyntax {
			m.warnf("skipped %s: %v", text, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w; enable authorization on the target, or add --skip-roles", text, err)
		}
	}
	return nil
}

func (n name) resource() string { return "data/" + n.keyspace + "/" + n.table }

// resourceText translates a resource from its spelling in system_auth to that in GRANT.
func resourceText(resource string) string {
	kind, rest, _ := strings.Cut(resource, "/")
	keyspace, object, _ := strings.Cut(rest, "/")
	switch {
	case rest == "":
		return "ALL " + map[string]string{"data": "KEYSPACES", "roles": "ROLES", "functions": "FUNCTIONS",
			"mbean": "MBEANS"}[kind]
	case kind == "roles":
		return "ROLE " + schema.Literal(rest)
	case kind == "mbean":
		return "MBEANS " + schema.Literal(rest)
	case kind == "functions" && object == "":
		return "ALL FUNCTIONS IN KEYSPACE " + types.QuoteName(keyspace)
	case kind == "functions":
		at := max(0, strings.LastIndexByte(object, '[')) // the function's name may have brackets too
		function, classes := object[:at], strings.Trim(object[at:], "[]")
		args := strings.FieldsFunc(classes, func(c rune) bool { return c == '^' })
		for i, class := range args {
			if t, _, err := types.ParseClass(class); err == nil {
				args[i] = t.String()
			}
		}
		return "FUNCTION " + name{keyspace, function}.quoted() + "(" + strings.Join(args, ", ") + ")"
	case object == "":
		return "KEYSPACE " + types.QuoteName(keyspace)
	case object == "*":
		return "ALL TABLES IN KEYSPACE " + types.QuoteName(keyspace)
	}
	return "TABLE " + name{keyspace, object}.quoted()
}
