package roles

import (
	"cmp"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// GRANT and REVOKE of permissions, and the statements that list roles and
// permissions.

// permissionsOf returns the permissions that a statement names. ALL means all that apply to the resource.
func permissionsOf(names []string, on meta.Resource) (p meta.Permissions) {
	if names == nil {
		return on.Applicable()
	}
	for _, name := range names {
		p |= meta.PermissionByName(name)
	}
	return p
}

func (s *Session) grantPermission(t *parse.GrantPermission, on meta.Resource) (meta.Change, error) {
	verb := "GRANT"
	if t.Revoke {
		verb = "REVOKE"
	}
	if !s.Auth.Authorizes() {
		return nil, helenus.Invalid("%s operation is not supported by AllowAllAuthorizer", verb)
	}
	builtIn := meta.FunctionsResource("system")
	if parent, _ := on.Parent(); on == builtIn || parent == builtIn {
		return nil, helenus.Invalid("Altering permissions on builtin functions is not supported")
	}

	if err := s.Require(meta.MayAuthorize, on); err != nil {
		return nil, err
	}
	all := permissionsOf(t.Permissions, on) & on.Applicable()
	for _, p := range all.Each() {
		if err := s.Require(p, on); err != nil {
			return nil, err
		}
	}

	if !t.Revoke && on.IsSystem() && all&^(meta.MaySelect|meta.MayDescribe|meta.MayAlter) != 0 {
		return nil, unauthorized("Granting permissions on system keyspaces is strictly limited, this operation is " +
			"not permitted")
	}
	if err := s.exists(on); err != nil {
		return nil, err
	}

	s.warnIdle(t, on, all)
	return meta.GrantPermissions{Role: t.Grantee, Resource: on, Permissions: all, Revoke: t.Revoke}, nil
}

// exists returns an error if a resource does not exist.
func (s *Session) exists(on meta.Resource) error {
	if on.Exists(s.State) {
		return nil
	}
	return helenus.Invalid("Resource %s doesn't exist", on)
}

// warnIdle warns if a GRANT or REVOKE changes nothing.
func (s *Session) warnIdle(t *parse.GrantPermission, on meta.Resource, all meta.Permissions) {
	role := s.State.Roles.Find(t.Grantee)
	if role == nil {
		return
	}
	idle := all & role.Permissions(on)
	text := "already"
	if t.Revoke {
		idle = all &^ role.Permissions(on)
		text = "not"
	}
	if idle != 0 {
		s.Warn("Role '" + t.Grantee + "' was " + text + " granted " + idle.String() + " on " + on.String())
	}
}

var textType, booleanType = types.Native(types.Text), types.Native(types.Boolean)

func authColumn(table, name string, t *types.Type) expr.ColumnSpec {
	return expr.ColumnSpec{Keyspace: "system_auth", Table: table, Name: name, Type: t}
}

func booleanCell(b bool) []byte { return map[bool][]byte{true: {1}, false: {0}}[b] }

// listRoles runs LIST ROLES and LIST USERS. A user with the DESCRIBE permission on all roles sees every role. Other
// users see only the roles that they hold.
func (s *Session) listRoles(t *parse.ListRoles) (Rows, error) {
	roles := s.State.Roles
	of := t.Of
	if !s.Rights.May(meta.MayDescribe, meta.AllRoles) && s.Auth.Authorizes() {
		of = cmp.Or(of, s.User)
		if !s.Rights.Has(of) {
			return Rows{}, unauthorized("You are not authorized to view roles granted to %s ", of)
		}
	}
	if err := s.checkListedRole(t.Of); err != nil {
		return Rows{}, err
	}

	var shown []*meta.Role
	switch {
	case of == "":
		shown = roles.Sorted()
	case t.NoRecursive:
		for _, name := range roles.Find(of).MemberOf {
			shown = append(shown, roles.Find(name))
		}
		shown = append(shown, roles.Find(of))
	default:
		shown = roles.Inherited(of)
	}
	slices.SortFunc(shown, func(a, b *meta.Role) int { return strings.Compare(a.Name, b.Name) })

	if t.Superusers {
		return s.showSuperusers(shown), nil
	}
	return s.showRoles(shown, t.Users), nil
}

// checkListedRole returns an error if the role in the OF clause of a LIST statement does not exist. The statement must
// have been authorized, or any user could find out the names of roles.
func (s *Session) checkListedRole(name string) error {
	if name != "" && s.State.Roles.Find(name) == nil {
		return helenus.Invalid("%s doesn't exist", meta.RoleResource(name))
	}
	return nil
}

func (s *Session) showSuperusers(roles []*meta.Role) Rows {
	var rows [][][]byte
	for _, role := range roles {
		if s.isSuperuser(role.Name) {
			rows = append(rows, [][]byte{[]byte(role.Name)})
		}
	}
	return Rows{[]expr.ColumnSpec{authColumn("roles", "role", textType)}, rows}
}

func (s *Session) showRoles(shown []*meta.Role, users bool) Rows {
	columns := []expr.ColumnSpec{authColumn("roles", "role", textType), authColumn("roles", "super", booleanType),
		authColumn("roles", "login", booleanType),
		authColumn("roles", "options", types.MapOf(textType, textType, false)),
		authColumn("roles", "datacenters", textType)}
	if users {
		columns = []expr.ColumnSpec{authColumn("users", "name", textType), authColumn("users", "super", booleanType),
			authColumn("users", "datacenters", textType)}
	}
	var rows [][][]byte
	for _, role := range shown {
		name, datacenters := []byte(role.Name), []byte("ALL")
		// As in Cassandra, only LIST USERS shows an inherited status.
		super := booleanCell(role.Superuser || (users && s.isSuperuser(role.Name)))
		switch restricted, _ := s.Auth.Restricts(); {
		case restricted && !role.Login:
			datacenters = []byte("n/a")
		case restricted && len(role.Datacenters) > 0 && !s.isSuperuser(role.Name):
			datacenters = []byte(strings.Join(role.Datacenters, ", "))
		}
		switch {
		case !users:
			rows = append(rows, [][]byte{name, super, booleanCell(role.Login), types.AppendCount(nil, 0), datacenters})
		case role.Login:
			rows = append(rows, [][]byte{name, super, datacenters})
		}
	}
	return Rows{columns, rows}
}

// listPermissions runs LIST PERMISSIONS. Users may list their own permissions, and the permissions of any role on which
// they have DESCRIBE.
func (s *Session) listPermissions(t *parse.ListPermissions, on meta.Resource) (Rows, error) {
	if !s.Auth.Authorizes() {
		return Rows{}, helenus.Invalid("LIST PERMISSIONS operation is not supported by AllowAllAuthorizer")
	}

	roles := s.State.Roles
	whose := meta.AllRoles
	if t.Of != "" {
		whose = meta.RoleResource(t.Of)
	}
	if !s.Rights.Has(t.Of) && !s.Rights.May(meta.MayDescribe, whose) {
		return Rows{}, unauthorized("You are not authorized to view %s's permissions", cmp.Or(t.Of, "everyone"))
	}

	// Every role may list its own permissions on another role, and must not learn from the result whether that role
	// exists.
	parent, _ := on.Parent()
	isHidden := parent == meta.AllRoles && !s.Rights.May(meta.MayDescribe, on)
	if on != "" && !isHidden && !on.Exists(s.State) {
		return Rows{}, helenus.Invalid("%s doesn't exist", on)
	}
	if err := s.checkListedRole(t.Of); err != nil {
		return Rows{}, err
	}

	resources := map[meta.Resource]bool{on: true}
	for r, above := on.Parent(); above && !t.NoRecursive; r, above = r.Parent() {
		resources[r] = true
	}
	shown := roles.Sorted()
	if t.Of != "" {
		shown = roles.Inherited(t.Of)
		slices.SortFunc(shown, func(a, b *meta.Role) int { return strings.Compare(a.Name, b.Name) })
	}
	wanted := ^meta.Permissions(0)
	if t.Permissions != nil {
		wanted = permissionsOf(t.Permissions, on)
	}

	var rows [][][]byte
	for _, role := range shown {
		for _, g := range role.Grants {
			if on != "" && !resources[g.Resource] {
				continue
			}
			for _, p := range (g.Permissions & wanted).Each() {
				rows = append(rows, [][]byte{[]byte(role.Name), []byte(role.Name), []byte(g.Resource.String()),
					[]byte(p.String())})
			}
		}
	}
	if len(rows) == 0 {
		return Rows{}, nil
	}

	var columns []expr.ColumnSpec
	for _, name := range []string{"role", "username", "resource", "permission"} {
		columns = append(columns, authColumn("permissions", name, textType))
	}
	return Rows{columns, rows}, nil
}
