package meta

import (
	"maps"
	"slices"

	"helenus"
	"helenus/internal/bytesize"
	"helenus/internal/codec"
	"helenus/internal/meta/ddl"
)

// The schema and the roles have one limit, because every node holds a few copies of them at times. So that no tenant
// can fill it, a keyspace may grow only until it is as large as the space that is still free. The first keyspace can
// therefore take half of the space, and whatever it does, a second one gets a quarter. This is the dynamic threshold of
// Choudhury and Hahne for shared packet buffers. Unlike a fixed share, it needs no number of tenants.

const (
	// stateBytesMax limits the encoded schema and roles together.
	stateBytesMax = 32 << 20
	// roleBytesReserved is the part of stateBytesMax that keyspaces cannot take. Roles get it even if an earlier release
	// has let the schema fill everything.
	roleBytesReserved = 4 << 20
	// grantOverheadBytes is the encoded size of a Grant without its resource.
	grantOverheadBytes = 28
	// keyspaceOptionsBytes is the encoded size up to which ALTER KEYSPACE is never refused. It replaces the old options.
	keyspaceOptionsBytes = 4 << 10
)

var errStateTooLarge = helenus.Invalid("The schema and roles of the cluster would exceed %d MiB, with user-defined "+
	"types expanded. Drop unused objects and roles.", stateBytesMax>>20)

// CheckSize returns an error if a statement about the schema or roles has made something larger than its share, and
// larger than it was. Other changes keep the cluster running, and are never refused. It encodes the schema and the
// roles, so only the leader calls it, after CheckProposal.
func CheckSize(old, next *State, c Change) error {
	c = proposalOf(c).Change
	if isEssential(c) {
		return nil
	}
	switch c.(type) {
	case Creation, ddl.Statement, CreateRole, GrantRole, GrantPermissions, AddIdentity:
		return usageOf(next).check(func() usage { return usageOf(old) })
	}
	return nil
}

// isEssential reports whether a change must work even in a full keyspace. Such a change can add only a few bytes, once
// per role, column or keyspace. Refusing it would keep an intruder logged in, a table from shrinking, a column readable,
// or a keyspace out of a new datacenter.
func isEssential(c Change) bool {
	switch c := c.(type) {
	case AlterRole, ddl.DropColumns:
		return true
	case ddl.AlterColumn:
		return !c.Checks && c.Rule.Mask != nil && len(c.Rule.Mask.Args) == 0 // arguments can have any size
	case ddl.AlterKeyspace:
		return len(codec.Append(nil, c)) <= keyspaceOptionsBytes
	}
	return false
}

// usage is the encoded size of the schema and the roles in bytes, divided among those who can make them grow.
type usage struct {
	shares map[share]int
	roles  int // without the grants that are in shares
	total  int
}

// share names the definitions of a keyspace, or the grants on its objects. The owner of a keyspace controls both. They
// are limited separately, so that access to a full keyspace can still be granted.
type share struct {
	keyspace string
	grants   bool
}

func usageOf(s *State) usage {
	u := usage{shares: map[share]int{}}
	var buf []byte
	for name, ks := range s.Schema.Keyspaces {
		if !ddl.IsLocal(ks) {
			buf = codec.Append(buf[:0], ks)
			u.shares[share{keyspace: name}] = len(buf)
			u.total += len(buf)
		}
	}

	roles := s.Roles.Export("")
	for i, role := range roles.Roles {
		// Grants that count toward a keyspace's share are not encoded here, because ALTER TYPE can make them huge, in
		// any number of roles.
		rest := *role
		rest.Grants = nil
		for _, g := range role.Grants {
			kind, keyspace, _ := g.Resource.parts()
			if kind == AllRoles || keyspace == "" {
				rest.Grants = append(rest.Grants, g)
				continue
			}
			n := len(g.Resource) + grantOverheadBytes
			u.shares[share{keyspace: keyspace, grants: true}] += n
			u.total += n
		}
		roles.Roles[i] = &rest
	}

	u.roles = len(codec.Append(buf[:0], roles))
	u.total += u.roles
	return u
}

// check returns an error if something has grown beyond its limit. It calls before, which returns the usage before the
// change, only if a limit is exceeded.
func (u usage) check(before func() usage) error {
	free := stateBytesMax - u.total - max(0, roleBytesReserved-u.roles)
	exceeding := maps.Clone(u.shares)
	maps.DeleteFunc(exceeding, func(_ share, n int) bool { return n <= free })
	if len(exceeding) == 0 && free >= 0 {
		return nil
	}
	was := before()
	for s, n := range exceeding {
		if n > was.shares[s] {
			return u.errShare(s, free)
		}
	}
	rolesGrew := u.total > was.total && u.roles > was.roles
	if rolesGrew && u.total > stateBytesMax && u.roles > roleBytesReserved {
		return errStateTooLarge
	}
	return nil
}

func (u usage) errShare(s share, free int) error {
	what, remedy := "schema of", "Drop unused objects"
	if s.grants {
		what, remedy = "permissions on", "Revoke unused permissions, or drop objects"
	}
	largest := slices.MaxFunc(slices.Collect(maps.Keys(u.shares)), func(a, b share) int {
		return u.shares[a] - u.shares[b]
	})
	return helenus.Invalid("The %s keyspace %s would exceed its share of the cluster's metadata: it would take %s, "+
		"and leave only %s for other keyspaces. %s; the largest keyspace is %s, with %s.", what, s.keyspace,
		bytesize.Format(int64(u.shares[s])), bytesize.Format(int64(max(0, free))), remedy, largest.keyspace,
		bytesize.Format(int64(u.shares[largest])))
}
