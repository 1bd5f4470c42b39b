package meta

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// Role is a CQL role with its permissions. As in Cassandra, a role can act as a user, as a group of other roles, or
// both.
type Role struct {
	Name      string
	Superuser bool
	Login     bool
	Hash      string   // bcrypt hash of the password; empty if there is none
	MemberOf  []string // sorted
	Grants    []Grant  // sorted by resource
	// Datacenters lists the datacenters whose nodes the role may connect to, and Groups lists the CIDR groups that it
	// may connect from. Both are sorted. An empty list means no restriction.
	Datacenters []string
	Groups      []string
	// Generation is the epoch at which the role was created or last lost LOGIN. A login is valid for one generation, so
	// a node ends a connection even if it never sees the epochs in which the role was missing.
	Generation Epoch `cbor:",omitzero"`
}

// Grant holds the permissions that were granted directly to a role on one resource. Inherited permissions are not
// included.
type Grant struct {
	Resource    Resource
	Permissions Permissions // never empty
}

// Roles holds all roles, certificate identities and CIDR groups. It is immutable and every change creates a new value,
// so caches can compare the pointer. A nil *Roles is empty.
type Roles struct {
	byName     map[string]*Role
	groups     map[string][]netip.Prefix // each sorted, and not empty
	identities map[string]Identity
}

// Find returns a role, or nil if there is none of that name.
func (r *Roles) Find(name string) *Role {
	if r == nil {
		return nil
	}
	return r.byName[name]
}

// Sorted lists the roles by name.
func (r *Roles) Sorted() []*Role {
	if r == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(r.byName), func(a, b *Role) int { return strings.Compare(a.Name, b.Name) })
}

// Inherited lists a role and all roles that it is a member of, directly or not. It returns
// nil if there is no such role.
func (r *Roles) Inherited(name string) []*Role {
	first := r.Find(name)
	if first == nil {
		return nil
	}
	out, seen := []*Role{first}, map[string]bool{name: true}
	for i := 0; i < len(out); i++ {
		for _, above := range out[i].MemberOf {
			if !seen[above] {
				out = append(out, r.byName[above])
				seen[above] = true
			}
		}
	}
	return out
}

// isMember reports whether the first role is a direct or indirect member of the second. A role counts as a member of
// itself.
func (r *Roles) isMember(name, of string) bool {
	return slices.Contains(r.Inherited(name), r.Find(of))
}

// Permissions returns the role's own permissions on a resource, without inherited ones.
func (r *Role) Permissions(on Resource) Permissions {
	if i := slices.IndexFunc(r.Grants, func(g Grant) bool { return g.Resource == on }); i >= 0 {
		return r.Grants[i].Permissions
	}
	return 0
}

// withPermissions returns a copy of r in which the permissions on the given resource are replaced by p.
func (r *Role) withPermissions(on Resource, p Permissions) *Role {
	c := *r
	c.Grants = slices.DeleteFunc(slices.Clone(r.Grants), func(g Grant) bool { return g.Resource == on })
	if p != 0 {
		at, _ := slices.BinarySearchFunc(c.Grants, on, func(g Grant, on Resource) int {
			return strings.Compare(string(g.Resource), string(on))
		})
		c.Grants = slices.Insert(c.Grants, at, Grant{on, p})
	}
	return &c
}

// clone returns a copy that may be modified until it is published.
func (r *Roles) clone() *Roles {
	c := &Roles{make(map[string]*Role), make(map[string][]netip.Prefix), make(map[string]Identity)}
	if r != nil {
		maps.Copy(c.byName, r.byName)
		maps.Copy(c.groups, r.groups)
		maps.Copy(c.identities, r.identities)
	}
	return c
}

// withRole returns the State in which a role is replaced or added.
func (s *State) withRole(role *Role) *State {
	n := s.clone()
	n.Roles = s.Roles.clone()
	n.Roles.byName[role.Name] = role
	return n
}

// revokeOnDropped removes the permissions on objects that a change has dropped. It modifies s, which must be
// unpublished.
func (s *State) revokeOnDropped(c Change) {
	switch c.(type) {
	case ddl.DropKeyspace, ddl.DropTable, ddl.DropView, DropRole, ddl.DropFunction, Publish:
	default:
		return
	}
	gone := func(g Grant) bool { return !g.Resource.Exists(s) }
	var left *Roles
	for _, role := range s.Roles.Sorted() {
		if !slices.ContainsFunc(role.Grants, gone) {
			continue
		}
		if left == nil {
			left = s.Roles.clone()
		}
		c := *role
		c.Grants = slices.DeleteFunc(slices.Clone(role.Grants), gone)
		left.byName[role.Name] = &c
	}
	if left != nil {
		s.Roles = left
	}
}

// moveFunctionGrants keeps the permissions on the functions of a keyspace in which a type was altered. A function's
// Resource includes the fields of its argument types. It modifies s, which must be unpublished.
func (s *State) moveFunctionGrants(old *schema.Keyspace) {
	moved, after := map[Resource]Resource{}, functionResources(s.Schema.Keyspaces[old.Name])
	for signature, from := range functionResources(old) {
		if to := after[signature]; to != from {
			moved[from] = to
		}
	}
	if len(moved) == 0 || s.Roles == nil {
		return
	}
	s.Roles = s.Roles.clone()
	for _, role := range s.Roles.Sorted() {
		for _, g := range role.Grants {
			if to := moved[g.Resource]; to != "" {
				role = role.withPermissions(g.Resource, 0).withPermissions(to, g.Permissions)
			}
		}
		s.Roles.byName[role.Name] = role
	}
}

// functionResources returns the resources of a keyspace's functions and aggregates, by signature.
func functionResources(ks *schema.Keyspace) map[string]Resource {
	out := map[string]Resource{}
	for signature, f := range ks.Functions {
		out[signature] = FunctionResource(ks.Name, f.Name, f.Args)
	}
	for signature, a := range ks.Aggregates {
		out[signature] = FunctionResource(ks.Name, a.Name, a.Args)
	}
	return out
}

// CreateRole is CREATE ROLE.
type CreateRole struct {
	Name        string
	IfNotExists bool
	// IfNone creates the role only if no role exists yet. It is for the initial superuser.
	IfNone      bool
	Superuser   bool
	Login       bool
	Hash        string
	Datacenters []string // see Role
	Groups      []string
}

// AlterRole is ALTER ROLE. Fields that are nil do not change.
type AlterRole struct {
	Name        string
	IfExists    bool
	Superuser   *bool
	Login       *bool
	Hash        *string
	Datacenters *Allowlist // see Role
	Groups      *Allowlist
}

// Allowlist names the datacenters or CIDR groups to which a role is restricted. An empty list allows all.
type Allowlist struct{ Names []string }

// DropRole is DROP ROLE.
type DropRole struct {
	Name     string
	IfExists bool
}

// GrantRole makes a role a member of another one, or ends its membership.
type GrantRole struct {
	Role   string
	To     string
	Revoke bool
}

// GrantPermissions is GRANT and REVOKE of permissions.
type GrantPermissions struct {
	Role        string
	Resource    Resource
	Permissions Permissions
	Revoke      bool
}

// Creation wraps a Change that creates a keyspace, table, function or role. It applies that change, and in the same
// epoch grants all permissions on the new object to By, the role that created it. The wrapped Change must not be
// another Creation.
type Creation struct {
	By     string
	Change Change
}

// Kind implements Change.
func (CreateRole) Kind() string { return "create_role" }

// Kind implements Change.
func (AlterRole) Kind() string { return "alter_role" }

// Kind implements Change.
func (DropRole) Kind() string { return "drop_role" }

// Kind implements Change.
func (GrantRole) Kind() string { return "grant_role" }

// Kind implements Change.
func (GrantPermissions) Kind() string { return "grant_permissions" }

// Kind implements Change.
func (Creation) Kind() string { return "creation" }

func (c Creation) minLevel() Level { return minLevel(c.Change) }

// roleNameMax bounds the names of roles in bytes.
const roleNameMax = 1024

func (c CreateRole) apply(s *State) (*State, error) {
	if err := cmp.Or(s.checkDatacenters(c.Datacenters), s.checkCIDRGroups(c.Groups)); err != nil {
		return nil, err
	}
	switch {
	case c.Name == "":
		return nil, helenus.Invalid("Role name can't be an empty string")
	case len(c.Name) > roleNameMax:
		return nil, helenus.Invalid("Role name must not be more than %d bytes long (got %d)", roleNameMax, len(c.Name))
	case c.IfNone && len(s.Roles.Sorted()) > 0, c.IfNotExists && s.Roles.Find(c.Name) != nil:
		return s, nil
	case s.Roles.Find(c.Name) != nil:
		return nil, helenus.Invalid("%s already exists", c.Name)
	}
	return s.withRole(&Role{Name: c.Name, Superuser: c.Superuser, Login: c.Login, Hash: c.Hash,
		Datacenters: sorted(c.Datacenters), Groups: sorted(c.Groups), Generation: s.Epoch + 1}), nil
}

func (r AlterRole) apply(s *State) (*State, error) {
	if err := cmp.Or(s.checkDatacenters(r.Datacenters.names()), s.checkCIDRGroups(r.Groups.names())); err != nil {
		return nil, err
	}
	old := s.Roles.Find(r.Name)
	if old == nil {
		return s.missingRole("Role "+r.Name, r.IfExists)
	}

	role := *old
	if r.Superuser != nil {
		role.Superuser = *r.Superuser
	}
	if r.Login != nil {
		role.Login = *r.Login
	}
	if old.Login && !role.Login {
		role.Generation = s.Epoch + 1
	}
	if r.Hash != nil {
		role.Hash = *r.Hash
	}
	if r.Datacenters != nil {
		role.Datacenters = sorted(r.Datacenters.Names)
	}
	if r.Groups != nil {
		role.Groups = sorted(r.Groups.Names)
	}

	if role.Superuser == old.Superuser && role.Login == old.Login && role.Hash == old.Hash &&
		slices.Equal(role.Datacenters, old.Datacenters) && slices.Equal(role.Groups, old.Groups) {
		return s, nil
	}
	return s.withRole(&role), nil
}

// missingRole returns the error for a role that does not exist, or no error with IF EXISTS.
func (s *State) missingRole(name string, ifExists bool) (*State, error) {
	if ifExists {
		return s, nil
	}
	return nil, helenus.Invalid("%s doesn't exist", name)
}

func (r DropRole) apply(s *State) (*State, error) {
	if s.Roles.Find(r.Name) == nil {
		return s.missingRole(r.Name, r.IfExists)
	}
	n := s.clone()
	n.Roles = s.Roles.clone()
	delete(n.Roles.byName, r.Name)
	maps.DeleteFunc(n.Roles.identities, func(_ string, id Identity) bool { return id.Role == r.Name })
	for name, role := range n.Roles.byName {
		if i := slices.Index(role.MemberOf, r.Name); i >= 0 {
			member := *role
			member.MemberOf = slices.Delete(slices.Clone(role.MemberOf), i, i+1)
			n.Roles.byName[name] = &member
		}
	}
	return n, nil
}

func (r GrantRole) apply(s *State) (*State, error) {
	for _, name := range []string{r.Role, r.To} {
		if s.Roles.Find(name) == nil {
			return s.missingRole(name, false)
		}
	}
	member := *s.Roles.Find(r.To)
	at, direct := slices.BinarySearch(member.MemberOf, r.Role)
	switch {
	case r.Revoke && !direct:
		return nil, helenus.Invalid("%s is not a member of %s", r.To, r.Role)
	case r.Revoke:
		member.MemberOf = slices.Delete(slices.Clone(member.MemberOf), at, at+1)
	case s.Roles.isMember(r.To, r.Role):
		return nil, helenus.Invalid("%s is a member of %s", r.To, r.Role)
	case s.Roles.isMember(r.Role, r.To):
		return nil, helenus.Invalid("%s is a member of %s", r.Role, r.To)
	default:
		member.MemberOf = slices.Insert(slices.Clone(member.MemberOf), at, r.Role)
	}
	return s.withRole(&member), nil
}

func (p GrantPermissions) apply(s *State) (*State, error) {
	role := s.Roles.Find(p.Role)
	switch {
	case role == nil:
		return nil, helenus.Invalid("Role %s doesn't exist", p.Role)
	case !p.Resource.Exists(s):
		return nil, helenus.Invalid("Resource %s doesn't exist", p.Resource)
	}
	old := role.Permissions(p.Resource)
	now := old | p.Permissions&p.Resource.Applicable()
	if p.Revoke {
		now = old &^ p.Permissions
	}
	if now == old {
		return s, nil
	}
	return s.withRole(role.withPermissions(p.Resource, now)), nil
}

func (c Creation) apply(s *State) (*State, error) {
	n, err := s.transition(c.Change)
	if err != nil || n == s {
		return n, err
	}

	role := n.Roles.Find(c.By)
	if role == nil {
		return n, nil
	}

	var made []Resource
	switch m := c.Change.(type) {
	case ddl.CreateKeyspace:
		made = []Resource{KeyspaceResource(m.Name), FunctionsResource(m.Name)}
	case ddl.CreateTable:
		made = []Resource{TableResource(m.Keyspace, m.Name)}
	case ddl.CopyTable:
		made = []Resource{TableResource(m.Keyspace, m.Name)}
	case ddl.CreateFunction:
		made = []Resource{FunctionResource(m.Function.Keyspace, m.Function.Name, m.Function.Args)}
	case ddl.CreateAggregate:
		made = []Resource{FunctionResource(m.Aggregate.Keyspace, m.Aggregate.Name, m.Aggregate.Args)}
	case CreateRole:
		made = []Resource{RoleResource(m.Name)}
	}

	for _, r := range made {
		if !r.Exists(s) { // replacing a function does not create it
			role = role.withPermissions(r, r.Applicable())
		}
	}
	return n.withRole(role), nil
}
