package auth

import (
	"net/netip"
	"slices"

	"helenus"
	"helenus/internal/meta"
)

// Access configures how the ACCESS TO DATACENTERS and ACCESS FROM CIDRS restrictions of roles are enforced.
type Access struct {
	// Datacenter is this node's datacenter. Roles without access to it are rejected. Empty disables the check.
	Datacenter helenus.Datacenter
	Groups     GroupMode
	Superusers bool // whether CIDR checks also apply to superusers
	// OnViolation, if set, is called in MonitorGroups mode for each access from a disallowed address.
	OnViolation func(role string, from netip.Addr)
}

// GroupMode selects what happens when a client connects from outside its role's CIDR groups.
type GroupMode uint8

// The CIDR enforcement modes.
const (
	IgnoreGroups GroupMode = iota
	MonitorGroups
	EnforceGroups
)

// Access returns an Unauthorized error if the role may not use this datacenter or connect from the given address.
func (g *Guard) Access(r *Rights, from netip.Addr) error {
	a := &g.opts.Access
	if a.Datacenter != "" && !r.superuser && len(r.datacenters) > 0 &&
		!slices.Contains(r.datacenters, string(a.Datacenter)) {
		return helenus.Errorf(helenus.CodeUnauthorized, "You do not have access to this datacenter (%s)", a.Datacenter)
	}
	isExempt := r.superuser && !a.Superusers
	if a.Groups == IgnoreGroups || len(r.groups) == 0 || isExempt {
		return nil
	}
	if slices.ContainsFunc(r.roles.GroupsOf(from),
		func(group string) bool { return slices.Contains(r.groups, group) }) {
		return nil
	}
	if a.Groups == MonitorGroups {
		if a.OnViolation != nil {
			a.OnViolation(r.name, from)
		}
		return nil
	}
	return helenus.Errorf(helenus.CodeUnauthorized, "You do not have access from this IP %s", from.Unmap())
}

// Restricts reports whether this node checks ACCESS TO DATACENTERS and ACCESS FROM CIDRS.
func (g *Guard) Restricts() (datacenters, groups bool) {
	return g.opts.Access.Datacenter != "", g.opts.Access.Groups != IgnoreGroups
}

// restrict copies the role's network restrictions. Unlike permissions, they are not inherited.
func (r *Rights) restrict(role *meta.Role) {
	r.name = role.Name
	r.datacenters = role.Datacenters
	r.groups = role.Groups
}
