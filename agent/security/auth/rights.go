package auth

import (
	"sync"

	"helenus/internal/meta"
)

// Rights holds the effective permissions of one role, including inherited ones. It is immutable, valid for one version
// of the cluster's roles, and shared by the role's sessions.
type Rights struct {
	name      string
	roles     *meta.Roles
	superuser bool
	member    map[string]bool // the role itself and all roles granted to it
	granted   map[string]meta.Permissions

	datacenters, groups []string // see meta.Role
}

// rightsCache caches the Rights derived from one version of the roles.
type rightsCache struct {
	roles  *meta.Roles
	rights sync.Map // *Rights by name
}

// Rights returns the permissions of the named role. An unknown role has none.
func (g *Guard) Rights(roles *meta.Roles, name string) *Rights {
	v := g.cache.Load()
	if v == nil || v.roles != roles {
		v = &rightsCache{roles: roles}
		g.cache.Store(v)
	}
	if r, ok := v.rights.Load(name); ok {
		return r.(*Rights)
	}
	r := rightsOf(roles, name)
	if len(r.member) > 0 { // do not let unknown names grow the cache
		v.rights.Store(name, r)
	}
	return r
}

func rightsOf(roles *meta.Roles, name string) *Rights {
	r := &Rights{roles: roles, member: make(map[string]bool), granted: make(map[string]meta.Permissions)}
	for i, role := range roles.Inherited(name) {
		if i == 0 {
			r.restrict(role)
		}
		r.superuser = r.superuser || role.Superuser
		r.member[role.Name] = true
		for _, g := range role.Grants {
			r.granted[string(g.Resource)] |= g.Permissions
		}
	}
	return r
}

// ValidFor reports whether r was derived from this version of the roles. r may be nil.
func (r *Rights) ValidFor(roles *meta.Roles) bool { return r != nil && r.roles == roles }

// Superuser reports whether the role is a superuser, directly or by inheritance.
func (r *Rights) Superuser() bool { return r.superuser }

// Has reports whether r's role is the given role or a direct or indirect member of it.
func (r *Rights) Has(role string) bool { return r.member[role] }

// May reports whether the role has permission p on a resource or one of its ancestors. A grant on ALL KEYSPACES does
// not cover the system keyspaces: otherwise a role that can modify all data could make itself a superuser.
func (r *Rights) May(p meta.Permissions, on meta.Resource) bool {
	if r.superuser {
		return true
	}
	system := on.IsSystem()
	for above := true; above; on, above = on.Parent() {
		if r.granted[string(on)]&p != 0 && !(system && on == meta.AllKeyspaces) {
			return true
		}
	}
	return false
}

// MayTable is like May, but takes a table. It runs for every request and does not allocate.
func (r *Rights) MayTable(p meta.Permissions, keyspace, table string) bool {
	if r.superuser {
		return true
	}
	var room [512]byte
	name := append(room[:0], meta.AllKeyspaces...)
	name = append(name, '/')
	name = append(name, keyspace...)
	upToKeyspace := len(name)
	name = append(name, '/')
	name = append(name, table...)
	if r.granted[string(name)]&p != 0 || r.granted[string(name[:upToKeyspace])]&p != 0 {
		return true
	}
	if r.granted[string(meta.AllKeyspaces)]&p != 0 && !meta.IsSystemKeyspace(keyspace) {
		return true
	}
	name = append(name[:upToKeyspace], "/*"...)
	return r.granted[string(name)]&p != 0
}
