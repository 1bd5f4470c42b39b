package meta

import (
	"fmt"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// RoleStatements returns a CQL script that recreates the roles with their memberships, permissions and certificate
// identities in a cluster that has the same schema. A role that exists there keeps its password and options. CQL cannot
// create CIDR groups, so the script lists them in comments.
//
// The script contains password hashes, and must not be logged.
func (s *State) RoleStatements() string {
	r := s.Roles
	var b strings.Builder
	for _, name := range r.CIDRGroups() {
		fmt.Fprintf(&b, "-- First run: ctl updatecidrgroup %q", name)
		for _, p := range r.CIDRGroup(name) {
			b.WriteString(" " + p.String())
		}
		b.WriteByte('\n')
	}

	roles := r.Sorted()
	for _, role := range roles {
		b.WriteString(role.createStatement() + "\n")
	}

	// Grants follow in a second pass, because they can name any of the roles.
	for _, role := range roles {
		for _, above := range role.MemberOf {
			fmt.Fprintf(&b, "GRANT %s TO %s;\n", schema.Literal(above), schema.Literal(role.Name))
		}
		for _, g := range role.Grants {
			if !g.Resource.Exists(s) {
				continue // it has no effect, and GRANT would fail
			}
			fmt.Fprintf(&b, "GRANT %s ON %s TO %s;\n", g.Permissions, g.Resource.cql(), schema.Literal(role.Name))
		}
	}

	for _, name := range r.Identities() {
		fmt.Fprintf(&b, "ADD IDENTITY IF NOT EXISTS %s TO ROLE %s;\n", schema.Literal(name),
			schema.Literal(r.identities[name].Role))
	}
	return b.String()
}

func (r *Role) createStatement() string {
	text := fmt.Sprintf("CREATE ROLE IF NOT EXISTS %s WITH LOGIN = %t AND SUPERUSER = %t", schema.Literal(r.Name),
		r.Login, r.Superuser)
	if r.Hash != "" {
		text += " AND HASHED PASSWORD = " + schema.Literal(r.Hash)
	}
	if len(r.Datacenters) > 0 {
		text += " AND ACCESS TO DATACENTERS " + setLiteral(r.Datacenters)
	}
	if len(r.Groups) > 0 {
		text += " AND ACCESS FROM CIDRS " + setLiteral(r.Groups)
	}
	return text + ";"
}

func setLiteral(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = schema.Literal(name)
	}
	return "{" + strings.Join(quoted, ", ") + "}"
}

// cql returns r as GRANT spells it.
func (r Resource) cql() string {
	kind, name, table := r.parts()
	keyspace := types.QuoteName(name)
	switch {
	case name == "":
		return strings.ToUpper(strings.Trim(r.String(), "<>")) // such as ALL KEYSPACES
	case kind == AllRoles:
		return "ROLE " + schema.Literal(name)
	case kind == AllFunctions && table == "":
		return "ALL FUNCTIONS IN KEYSPACE " + keyspace
	case kind == AllFunctions:
		function, args := r.signature()
		return "FUNCTION " + keyspace + "." + types.QuoteName(function) + args
	case table == "":
		return "KEYSPACE " + keyspace
	case table == "*":
		return "ALL TABLES IN KEYSPACE " + keyspace
	}
	return "TABLE " + keyspace + "." + types.QuoteName(table)
}
