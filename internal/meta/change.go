package meta

import (
	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// Change is one entry of the metadata log: a ddl.Statement, or one of this package's types such as BeginMovement.
// changeTypes lists them all. A Change must not be modified once it is applied or committed.
type Change interface {
	// Kind returns the name of the change's type in the log.
	Kind() string
}

// clusterChange is a Change that is not a ddl.Statement.
type clusterChange interface {
	// apply returns the State after the change, or s itself if the change has no effect. It does not set the new epoch
	// or the derived fields; Apply does that for all changes.
	apply(s *State) (*State, error)
}

// Found creates the cluster. It is always the first Change.
type Found struct {
	ClusterID   ClusterID
	ClusterName string
	Partitioner string // full class name
	// Security is set if the cluster manages its own certificates from the start.
	Security *Security `cbor:",omitzero"`
}

// Install adds the built-in keyspaces and tables that are replicated, such as system_auth. Unlike CREATE KEYSPACE, it
// accepts the names that are reserved for the system. It leaves existing tables unchanged, so every node can safely
// propose it each time it starts.
type Install struct {
	Keyspaces []*schema.Keyspace
}

// Register adds a member, or updates the addresses and the release of an existing one. It
// never changes a member's datacenter, rack or tokens. A new member gets no data, so it must not become a replica of a
// user table; see Join.
type Register struct {
	Node Node
}

// SetVoters replaces the voters, the members that commit metadata changes. The old voters commit this change, and the
// new voters commit all later ones.
type SetVoters struct {
	Voters []helenus.HostID // one, three or five members, sorted
	Group  GroupID          // random, chosen by the proposer
}

// Recover makes the metadata writable again after a majority of the voters was lost. One member applies it to its own
// copy of the metadata, without a vote. That member becomes the only voter, and the epoch jumps to a new incarnation
// (see Epoch).
type Recover struct {
	Voter helenus.HostID
	Group GroupID // random, chosen by that member
}

// Kind implements Change.
func (Found) Kind() string { return "found" }

// Kind implements Change.
func (Install) Kind() string { return "install" }

// Kind implements Change.
func (Register) Kind() string { return "register" }

// Kind implements Change.
func (SetVoters) Kind() string { return "set_voters" }

// Kind implements Change.
func (Recover) Kind() string { return "recover" }

// Apply returns the State after a change; s is not modified. It returns s itself if the change has no effect, as with
// IF NOT EXISTS, and such a change is not logged. Errors meant for CQL clients are of type *helenus.Error, with
// Cassandra's codes and texts.
//
// Every node applies every logged change, so the result must depend on nothing but s and c.
func Apply(s *State, c Change) (*State, error) {
	if err := s.checkMinLevel(c); err != nil {
		return nil, err
	}

	proposal := proposalOf(c)
	if err := s.checkAuthorized(proposal); err != nil {
		return nil, err
	}

	c = proposal.Change
	next, err := s.transition(c)
	if err != nil {
		return nil, err
	}
	if next == s {
		return s, nil
	}

	if proposal.Planned != 0 && s.PlanOutdated(proposal.Planned) {
		return nil, errPlanOutdated
	}
	if proposal.NameChecked != 0 && s.nameFreedSince(c, proposal.NameChecked) {
		return nil, errNameUnchecked
	}
	if proposal.LeasesChecked != 0 && s.leasesEpoch() > proposal.LeasesChecked {
		return nil, errLeasesUnchecked
	}
	if proposal.VotersChecked != nil && *proposal.VotersChecked != s.Group {
		return nil, errVotersUnchecked
	}

	next.Epoch = max(next.Epoch, s.Epoch+1) // Recover has set a higher epoch itself
	if changesContent(s, next, c) {
		next.ContentEpoch = next.Epoch
	}
	if changesAccess(s, next, c) {
		next.AccessEpoch = next.Epoch
	}

	next.setReplicaEpochs()
	next.revokeOnDropped(c)
	next.revokeTokensOfDropped(s)
	next.dismiss(s)
	next.derive(s)
	if err := s.checkOwners(next); err != nil {
		return nil, err
	}

	next.pruneRepairs(s)
	next.prunePurgeRecords()
	if proposal.Second != 0 {
		next.recordPurgeHorizons(s, proposal.Second)
	}

	// A TRUNCATE changes no definition, so drivers need not wait for agreement.
	_, truncates := c.(Truncate)
	if (next.Schema != s.Schema && !truncates) || s.SchemaEpoch == 0 {
		next.SchemaEpoch = next.Epoch
	}
	return next, nil
}

// transition returns the State after c. The new epoch and the derived fields are not set yet.
func (s *State) transition(c Change) (*State, error) {
	if statement, ok := c.(ddl.Statement); ok {
		return s.applyDDL(statement)
	}
	return c.(clusterChange).apply(s)
}

// setReplicaEpochs sets ReadersEpoch to the current epoch if the change being applied has altered the replicas that
// serve reads, and WritersEpoch if it has altered the replicas that receive writes.
func (s *State) setReplicaEpochs() {
	if s.readersChange {
		s.ReadersEpoch = s.Epoch
	}
	if s.writersChange {
		s.WritersEpoch = s.Epoch
	}
	s.readersChange, s.writersChange = false, false
}
