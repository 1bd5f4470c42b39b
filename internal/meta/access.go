package meta

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"helenus"
)

// SetCIDRGroup creates, replaces or drops a named group of client address ranges.
type SetCIDRGroup struct {
	Name     string
	Prefixes []netip.Prefix // empty drops the group
}

// Kind implements Change.
func (SetCIDRGroup) Kind() string { return "set_cidr_group" }

// names returns the names in the list. It may be called on a nil Allowlist, and then returns nil.
func (a *Allowlist) names() []string {
	if a == nil {
		return nil
	}
	return a.Names
}

func (s *State) checkDatacenters(names []string) error {
	for _, dc := range names {
		if !slices.ContainsFunc(s.Nodes, func(n *Node) bool { return string(n.Datacenter) == dc }) {
			return helenus.Invalid("Invalid value(s) for DATACENTERS '[%s]',All values must be valid datacenters",
				strings.Join(names, ", "))
		}
	}
	return nil
}

func (s *State) checkCIDRGroups(names []string) error {
	if slices.ContainsFunc(names, func(g string) bool { return s.Roles.CIDRGroup(g) == nil }) {
		return helenus.Invalid("Invalid CIDR group(s): [%s]. Available CIDR Groups are: [%s]",
			strings.Join(names, ", "), strings.Join(s.Roles.CIDRGroups(), ", "))
	}
	return nil
}

func sorted(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (c SetCIDRGroup) apply(s *State) (*State, error) {
	switch {
	case c.Name == "" || len(c.Name) > roleNameMax:
		return nil, helenus.Invalid("The name of a CIDR group has between 1 and %d bytes", roleNameMax)
	case len(c.Prefixes) == 0 && s.Roles.CIDRGroup(c.Name) == nil:
		return nil, helenus.Invalid("CIDR group '%s' doesn't exist", c.Name)
	}
	n := s.clone()
	n.Roles = s.Roles.clone()
	if len(c.Prefixes) == 0 {
		delete(n.Roles.groups, c.Name)
		return n, nil
	}
	all := slices.Clone(c.Prefixes)
	slices.SortFunc(all, comparePrefixes)
	n.Roles.groups[c.Name] = slices.Compact(all)
	return n, nil
}

func comparePrefixes(a, b netip.Prefix) int {
	if c := a.Addr().Compare(b.Addr()); c != 0 {
		return c
	}
	return a.Bits() - b.Bits()
}

// CIDRGroups returns the names of all CIDR groups, sorted.
func (r *Roles) CIDRGroups() []string {
	if r == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(r.groups))
}

// CIDRGroup returns the address ranges of a group, or nil if there is no such group.
func (r *Roles) CIDRGroup(name string) []netip.Prefix {
	if r == nil {
		return nil
	}
	return r.groups[name]
}

// GroupsOf returns the CIDR groups that an address belongs to. As in Cassandra, only the longest matching prefix
// counts: if one group has 10.0.0.0/8 and another has 10.1.0.0/16, then 10.1.2.3 is only in the second.
func (r *Roles) GroupsOf(a netip.Addr) (out []string) {
	longest := -1
	for _, name := range r.CIDRGroups() {
		for _, p := range r.groups[name] {
			if !p.Contains(a.Unmap()) || p.Bits() < longest {
				continue
			}
			if p.Bits() > longest {
				longest = p.Bits()
				out = nil
			}
			if !slices.Contains(out, name) {
				out = append(out, name)
			}
		}
	}
	return out
}
