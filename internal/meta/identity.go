package meta

import (
	"maps"
	"slices"

	"helenus"
)

// Identity says which role a client certificate logs in as.
type Identity struct {
	Role string
	// Generation is the epoch at which the identity was added. It distinguishes the identity from an earlier one of the
	// same name.
	Generation Epoch
}

// AddIdentity is ADD IDENTITY. It lets the certificates that have the identity, such as spiffe://shop/orders, log in as
// the role. Dropping the role also drops its identities.
type AddIdentity struct {
	Identity string
	Role     string
	// IfNotExists leaves an existing identity as it is, even if it belongs to another role.
	IfNotExists bool
}

// DropIdentity is DROP IDENTITY.
type DropIdentity struct {
	Identity string
	IfExists bool
	// Role, if set, is the role for which the proposer's permissions were checked. The change fails if the identity
	// belongs to another one.
	Role *string
}

// Kind implements Change.
func (AddIdentity) Kind() string { return "add_identity" }

// Kind implements Change.
func (DropIdentity) Kind() string { return "drop_identity" }

// identityBytesMax is the longest URI that the SPIFFE ID specification requires implementations to support.
const identityBytesMax = 2048

func (a AddIdentity) apply(s *State) (*State, error) {
	_, exists := s.Roles.Identity(a.Identity)
	switch {
	case a.Identity == "" || len(a.Identity) > identityBytesMax:
		return nil, helenus.Invalid("An identity must have between 1 and %d bytes", identityBytesMax)
	case s.Roles.Find(a.Role) == nil:
		return nil, helenus.Invalid("Can not add identity for non-existent role '%s'", a.Role)
	case exists && a.IfNotExists:
		return s, nil
	case exists:
		return nil, helenus.Invalid("%s already exists", a.Identity)
	}
	n := s.clone()
	n.Roles = s.Roles.clone()
	n.Roles.identities[a.Identity] = Identity{Role: a.Role, Generation: s.Epoch + 1}
	return n, nil
}

func (d DropIdentity) apply(s *State) (*State, error) {
	id, exists := s.Roles.Identity(d.Identity)
	switch {
	case !exists && d.IfExists:
		return s, nil
	case !exists:
		return nil, helenus.Invalid("identity '%s' doesn't exist", d.Identity)
	case d.Role != nil && *d.Role != id.Role:
		return nil, helenus.Invalid("identity '%s' was changed concurrently; retry the statement", d.Identity)
	}
	n := s.clone()
	n.Roles = s.Roles.clone()
	delete(n.Roles.identities, d.Identity)
	return n, nil
}

// Identity looks up a certificate identity.
func (r *Roles) Identity(name string) (id Identity, ok bool) {
	if r != nil {
		id, ok = r.identities[name]
	}
	return id, ok
}

// Identities returns the names of all certificate identities, sorted.
func (r *Roles) Identities() []string {
	if r == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(r.identities))
}
