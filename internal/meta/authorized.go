package meta

import (
	"errors"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// A statement is authorized on its coordinator's State, but refers to objects by name, and is applied to the leader's
// State. This file refuses it if the check may have another result there. See doc.go.

// Authorized returns c as a change whose permissions were checked on s. It fails if that check may be out of date; see
// AccessChanged.
func (s *State) Authorized(c Change) Change {
	p := proposalOf(c)
	p.Authorized = s.Epoch
	return p
}

// errAccessChanged is the only refusal with its code, which identifies it when it comes from another node.
var errAccessChanged = helenus.Errorf(helenus.CodeUnprepared,
	"the schema or the roles have changed since the statement was authorized")

// AccessChanged reports whether err is the refusal of a change from State.Authorized. That change has had no effect,
// and may be authorized again on a State with a later AccessEpoch.
func AccessChanged(err error) bool {
	refusal, ok := errors.AsType[*helenus.Error](err)
	return ok && refusal.Code == errAccessChanged.Code
}

// checkAuthorized returns an error if p was authorized before s.AccessEpoch.
func (s *State) checkAuthorized(p Proposal) error {
	if p.Authorized != 0 && s.AccessEpoch > p.Authorized {
		return errAccessChanged
	}
	return nil
}

// changesAccess reports whether c, which led from s to next, may forbid a statement that s allows: it frees a name
// for another owner, takes something from a role, or makes a role too powerful for others to change. It should be false
// for common changes, because concurrent statements have to be authorized again.
func changesAccess(s, next *State, c Change) bool {
	switch c := c.(type) {
	case Creation:
		return changesAccess(s, next, c.Change)
	case ddl.DropKeyspace, ddl.DropTable, ddl.DropView, ddl.DropIndex, Stage, Publish, Recover,
		DropRole, AlterRole, GrantRole, DropIdentity, SetCIDRGroup:
		return true
	case CreateRole:
		return c.Superuser
	case GrantPermissions:
		return c.Revoke || c.Resource == AllMBeans
	case ddl.Statement:
		// The permissions for a function depend on its overloads, and on the masks that use them.
		for name, ks := range next.Schema.Keyspaces {
			if old := s.Schema.Keyspaces[name]; old != ks && (hasFunctions(old) || hasFunctions(ks)) {
				return true
			}
		}
	}
	return false
}

func hasFunctions(ks *schema.Keyspace) bool {
	return ks != nil && len(ks.Functions)+len(ks.Aggregates) > 0
}
