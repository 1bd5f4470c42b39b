package system

import "helenus/internal/meta"

// The system_auth tables. Roles are part of the cluster metadata, so these tables are the same on every node and do not
// depend on the keyspace's replication factor.

func (t *Tables) roles() (out []Record) {
	for _, r := range t.env.States.State().Roles.Sorted() {
		rec := Record{"role": r.Name, "can_login": r.Login, "is_superuser": r.Superuser}
		if r.Hash != "" {
			rec["salted_hash"] = r.Hash
		}
		if len(r.MemberOf) > 0 {
			rec["member_of"] = r.MemberOf
		}
		out = append(out, rec)
	}
	return out
}

func (t *Tables) identities() (out []Record) {
	roles := t.env.States.State().Roles
	for _, name := range roles.Identities() {
		id, _ := roles.Identity(name)
		out = append(out, Record{"identity": name, "role": id.Role})
	}
	return out
}

func (t *Tables) roleMembers() (out []Record) {
	for _, r := range t.env.States.State().Roles.Sorted() {
		for _, above := range r.MemberOf {
			out = append(out, Record{"role": above, "member": r.Name})
		}
	}
	return out
}

func (t *Tables) rolePermissions() (out []Record) {
	t.grants(func(r *meta.Role, g meta.Grant) {
		var names []string
		for _, p := range g.Permissions.Each() {
			names = append(names, p.String())
		}
		out = append(out, Record{"role": r.Name, "resource": string(g.Resource), "permissions": names})
	})
	return out
}

func (t *Tables) resourceRoles() (out []Record) {
	t.grants(func(r *meta.Role, g meta.Grant) {
		out = append(out, Record{"role": r.Name, "resource": string(g.Resource)})
	})
	return out
}

func (t *Tables) grants(f func(*meta.Role, meta.Grant)) {
	for _, r := range t.env.States.State().Roles.Sorted() {
		for _, g := range r.Grants {
			f(r, g)
		}
	}
}

func (t *Tables) roleDatacenters() (out []Record) {
	for _, r := range t.env.States.State().Roles.Sorted() {
		if len(r.Datacenters) > 0 {
			out = append(out, Record{"role": string(meta.RoleResource(r.Name)), "dcs": r.Datacenters})
		}
	}
	return out
}

func (t *Tables) roleGroups() (out []Record) {
	for _, r := range t.env.States.State().Roles.Sorted() {
		if len(r.Groups) > 0 {
			out = append(out, Record{"role": r.Name, "cidr_groups": r.Groups})
		}
	}
	return out
}

func (t *Tables) cidrGroups() (out []Record) {
	roles := t.env.States.State().Roles
	for _, name := range roles.CIDRGroups() {
		var cidrs []any
		for _, p := range roles.CIDRGroup(name) {
			cidrs = append(cidrs, []any{p.Addr().String(), int16(p.Bits())})
		}
		out = append(out, Record{"cidr_group": name, "cidrs": cidrs})
	}
	return out
}
