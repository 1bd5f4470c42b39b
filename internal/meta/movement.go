package meta

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// Phase is the current step of a Movement. It determines which replicas serve reads. docs/design/movement.md explains
// the protocol and why each phase is needed.
type Phase uint8

// The phases of a movement. In all of them, writes go to both the old and the new replicas.
const (
	Copying   Phase = 1 + iota // reads use the old replicas while the new ones copy the data
	Switched                   // the data has been copied, and reads use the new replicas
	Returning                  // aborted after Switched; reads use the old replicas again
)

// String returns the name that operators see.
func (p Phase) String() string {
	return [...]string{"at rest", "copying", "switched", "returning"}[p]
}

// Movement is a change of the ring or of a keyspace's replication that is in progress, because data still has to move
// to its new replicas. At most one movement runs at a time. Nodes that join or leave together are part of the same
// movement.
type Movement struct {
	Began Epoch // the epoch in which the movement began; also serves as its ID
	Phase Phase
	// Restarted is the last epoch in which copying had to start over, because AcceptLoss removed dead nodes from the
	// new ring. It is 0 if that never happened.
	Restarted Epoch
	// Nodes lists the members whose tokens change, sorted by host ID.
	Nodes []Relocation
	// Before has the old replication of keyspaces whose replication this movement changes.
	// Sorted by name.
	Before []KeyspaceReplication
	// Waits lists the nodes that have not copied all their data yet. Sorted by host id.
	Waits []helenus.HostID
	// Lost lists dead nodes that the movement does not wait for. An operator must allow this, because they may hold the
	// only copies of acknowledged writes.
	Lost []helenus.HostID
	// LostEpoch is the last epoch in which AcceptLoss extended Lost without a restart.
	LostEpoch Epoch `cbor:",omitzero"`
	// Voluntary lists the nodes that leave at their own request, and are therefore running.
	Voluntary []helenus.HostID `cbor:",omitzero"`
	// Donors lists the nodes that give up a range or leave the cluster, except those that are removed because they are
	// dead. Each must stream the ranges that it gives up, and a leaving one must also hand off its hints and batches.
	// The list is sorted by host ID.
	Donors []helenus.HostID `cbor:",omitzero"`
	// Released lists the donors from which the movement needs nothing more; see ReleaseDonors.
	Released []helenus.HostID `cbor:",omitzero"`
	// Late lists the replacements that were admitted since CopyEpoch; see AdmitReplacement.
	Late []ring.Substitute `cbor:",omitzero"`
}

// CopyEpoch returns the epoch in which the movement's copies were planned. The new replicas are guaranteed to receive
// writes only from this epoch on, so a copy that began earlier may be incomplete and must be repeated. A replacement in
// Late receives them only since its admission.
func (m *Movement) CopyEpoch() Epoch { return max(m.Began, m.Restarted) }

// Relocation gives the tokens that a member owns after the movement.
type Relocation struct {
	Host   helenus.HostID
	Tokens []token.Token // sorted; empty if the node leaves
}

// KeyspaceReplication is the replication of one keyspace.
type KeyspaceReplication struct {
	Keyspace    string
	Replication schema.Replication
}

// CleanupPendingError is returned when a movement would stream data to a node that still needs a cleanup. Such a node
// may hold stale rows of ranges that it used to replicate. If it became a replica of those ranges again, deleted data
// could reappear.
type CleanupPendingError struct {
	Hosts   []helenus.HostID // not empty
	refusal *helenus.Error
}

func (e *CleanupPendingError) Error() string { return e.refusal.Message }

// Unwrap returns the error that clients and operators receive.
func (e *CleanupPendingError) Unwrap() error { return e.refusal }

// BeginMovement starts a movement in which nodes join, leave or change their tokens. If a node in Leaving is still
// waiting to join, it has no data to hand over and is removed immediately.
type BeginMovement struct {
	Joining   []helenus.HostID
	Leaving   []helenus.HostID
	Moving    []Relocation
	Force     bool             // allow fewer nodes than a keyspace's replication factor
	Lost      []helenus.HostID // dead nodes not to wait for; see Movement.Lost
	Voluntary []helenus.HostID `cbor:",omitzero"` // see Movement.Voluntary
}

// Decommission returns the change with which a running node leaves the cluster.
func Decommission(host helenus.HostID, force bool) BeginMovement {
	hosts := []helenus.HostID{host}
	return BeginMovement{Leaving: hosts, Voluntary: hosts, Force: force}
}

// Copied records that a node has copied all its data for a movement. When the last node has done so, reads switch to
// the new replicas.
type Copied struct {
	Movement Epoch // the Movement.CopyEpoch for which the data was copied
	Host     helenus.HostID
}

// EndMovement finishes a movement. Afterwards only the new ring exists, or only the old ring if the movement was
// aborted.
//
// The field Movement is the State.ReadersEpoch that the proposer has seen enough nodes confirm. The change fails if
// ReadersEpoch has advanced since then. Without this check, an EndMovement that was delayed in the network could end a
// later phase, such as Returning after an abort.
type EndMovement struct{ Movement Epoch }

// AbortMovement cancels a movement and goes back to the old ring. Its joining nodes remain members, and wait to join
// again. Joining nodes that replace no member are paused.
type AbortMovement struct {
	Movement Epoch
	// Pause lists the replacements to pause too, which may also be waiting for the movement. The others start again by
	// themselves.
	Pause []helenus.HostID `cbor:",omitzero"`
	// Automatic reports that no operator has asked for the abort; see Node.Interrupted.
	Automatic bool `cbor:",omitzero"`
}

// AcceptLoss lets a movement continue without some dead nodes, by adding them to Movement.Lost.
type AcceptLoss struct {
	Movement Epoch
	Hosts    []helenus.HostID
	// Leaving lists dead members to remove from the new ring. If it is not empty, the movement goes back to the phase
	// Copying, because other nodes must take over the ranges of those members. No data that was already copied is lost:
	// removing a node from a ring only adds ranges to the remaining nodes.
	Leaving []helenus.HostID
}

// Cleaning records that a node has started a cleanup. No movement streams data to the node until it has committed
// Cleaned, because the cleanup might delete the new data.
type Cleaning struct{ Host helenus.HostID }

// Cleaned records that a node has deleted all data that it did not own at Epoch.
type Cleaned struct {
	Host  helenus.HostID
	Epoch Epoch
}

// Kind implements Change.
func (BeginMovement) Kind() string { return "begin_movement" }

// Kind implements Change.
func (Copied) Kind() string { return "copied" }

// Kind implements Change.
func (EndMovement) Kind() string { return "end_movement" }

// Kind implements Change.
func (AbortMovement) Kind() string { return "abort_movement" }

// Kind implements Change.
func (AcceptLoss) Kind() string { return "accept_loss" }

// Kind implements Change.
func (Cleaned) Kind() string { return "cleaned" }

// Kind implements Change.
func (Cleaning) Kind() string { return "cleaning" }

func (bm BeginMovement) apply(s *State) (*State, error) {
	if err := s.checkNoMovement(); err != nil {
		return nil, err
	}
	return bm.start(s, s.clone(), nil, bm.Voluntary)
}

// start begins the movement. s is the current State, and n is the unpublished next State, which start modifies. before
// holds the old replication of any keyspaces whose replication changes; see Movement.Before. running lists the leaving
// nodes that are not being removed as dead.
func (bm BeginMovement) start(s, n *State, before []KeyspaceReplication, running []helenus.HostID) (*State, error) {
	m := &Movement{Phase: Copying, Before: before, Lost: bm.Lost, Voluntary: bm.Voluntary}
	var leaving []helenus.HostID
	for _, id := range bm.Leaving {
		if n.WaitsToJoin(id) {
			n.dropJoiner(id)
		} else {
			leaving = append(leaving, id)
		}
	}

	for _, id := range bm.Joining {
		if err := n.checkMayJoin(id); err != nil {
			return nil, err
		}
		m.Nodes = append(m.Nodes, Relocation{id, n.Node(id).Tokens})
		if dead := n.Replaced(n.Node(id)); dead != nil {
			leaving = append(leaving, dead.HostID)
		}
	}

	for _, id := range leaving {
		m.Nodes = append(m.Nodes, Relocation{Host: id})
	}

	for _, r := range bm.Moving {
		if len(r.Tokens) == 0 {
			return nil, fmt.Errorf("meta: node %s needs at least one token to move to", r.Host)
		}
		r.Tokens = slices.Clone(r.Tokens)
		slices.SortFunc(r.Tokens, token.Token.Compare)
		m.Nodes = append(m.Nodes, r)
	}
	slices.SortFunc(m.Nodes, func(a, b Relocation) int { return bytes.Compare(a.Host[:], b.Host[:]) })

	n.Nodes = slices.Clone(n.Nodes)
	if len(n.Nodes) < len(s.Nodes) && len(m.Nodes)+len(before) == 0 {
		return n, nil
	}

	if err := n.setMemberStates(m.Nodes, bm.Joining); err != nil {
		return nil, err
	}
	return n.startMovement(s, m, running, bm.Force)
}

// checkNoMovement returns an error if a movement is in progress. Only one may run at a time.
func (s *State) checkNoMovement() error {
	if s.Movement == nil {
		return nil
	}
	return helenus.Invalid("data is being moved since epoch %d (%s; %s): wait for it to finish (ctl movement), or "+
		"abort it (ctl movement abort)",
		s.Movement.Began, s.Movement.Phase, s.describeMovement())
}

// setMemberStates marks the members of a movement as leaving or moving.
func (s *State) setMemberStates(nodes []Relocation, joining []helenus.HostID) error {
	for i, r := range nodes {
		at := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.HostID == r.Host })
		switch {
		case at < 0:
			return fmt.Errorf("meta: node %s is not a member", r.Host)
		case i > 0 && nodes[i-1].Host == r.Host:
			return fmt.Errorf("meta: node %s is named twice", r.Host)
		case slices.Contains(joining, r.Host):
			continue
		case s.Nodes[at].State != ring.Normal:
			return fmt.Errorf("meta: node %s is %s", r.Host, strings.ToLower(s.Nodes[at].State.String()))
		}
		node := *s.Nodes[at]
		node.State = ring.Moving
		if len(r.Tokens) == 0 {
			node.State = ring.Leaving
		}
		s.Nodes[at] = &node
	}
	return nil
}

// startMovement validates m and makes it the movement in progress. It modifies s, which must be the unpublished
// successor of old. With force, a keyspace may end up with fewer nodes than its replication factor. Of the leaving
// nodes, only those in running become donors.
func (s *State) startMovement(old *State, m *Movement, running []helenus.HostID, force bool) (*State, error) {
	if len(m.Nodes)+len(m.Before) == 0 {
		return nil, fmt.Errorf("meta: the movement is empty")
	}

	s.Movement = m
	if m.Began == 0 {
		m.Began = old.Epoch + 1
	}

	before, after := s.rings()
	if len(after.Tokens()) == 0 {
		return nil, helenus.Invalid("the last node that owns tokens cannot leave")
	}
	owned := 0
	for _, n := range after.Nodes() {
		owned += len(n.Tokens)
	}
	if owned != len(after.Tokens()) {
		return nil, s.errSharedToken()
	}

	if err := s.checkEnoughNodes(after); err != nil && !force {
		return nil, err
	}
	if err := s.checkReplicasRemain(before, after); err != nil {
		return nil, err
	}

	// From this epoch on, replicas reject writes that were planned without the new replicas. Such a write could
	// otherwise be stored after its source has streamed, and would never reach them.
	s.writersChange = true

	// The donors must be set before the receivers are computed. A node that receives data only from a donor would
	// otherwise be missing from Waits, and the donor would delete a range that it has not streamed.
	m.Donors = s.donors(running)
	m.Released = nil
	m.Waits = s.receivers()
	if len(m.Waits) == 0 {
		m.Phase, s.readersChange = Switched, true
	}

	unclean := slices.DeleteFunc(slices.Clone(m.Waits), func(id helenus.HostID) bool { return !s.NeedsCleanup(id) })
	// The data of system keyspaces can be recreated, so it is no reason to rewrite a node's SSTables.
	if err := s.checkCleanedUp(s.userDataReceivers(unclean)); err != nil {
		return nil, err
	}
	return s, nil
}

// checkCleanedUp returns a CleanupPendingError if any of the receivers still needs a cleanup. It may hold stale rows of
// a range that it once replicated, and regaining that range would resurrect rows that have since been deleted.
func (s *State) checkCleanedUp(receivers []helenus.HostID) error {
	unclean := slices.DeleteFunc(slices.Clone(s.Leftovers),
		func(l Leftover) bool { return !slices.Contains(receivers, l.Host) })
	if len(unclean) == 0 {
		return nil
	}
	err := &CleanupPendingError{refusal: helenus.Invalid("node %s still holds data that it stopped owning in epoch "+
		"%d: wait for its cleanup, or run it (ctl cleanup)", s.Node(unclean[0].Host).Broadcast.Addr(), unclean[0].Since)}
	for _, l := range unclean {
		err.Hosts = append(err.Hosts, l.Host)
	}
	return err
}

// checkEnoughNodes returns Cassandra's error if the movement reduces the number of nodes below the replication factor
// of a user keyspace. after is the ring at the end of the movement.
func (s *State) checkEnoughNodes(after *ring.Topology) error {
	for _, ks := range s.Schema.Sorted() {
		if ddl.IsLocal(ks) || IsSystemKeyspace(ks.Name) {
			continue
		}
		strategy, err := ring.NewStrategy(ks.Replication.Class, ks.Replication.Options)
		if err != nil {
			return err
		}
		before, _ := s.rings()
		for _, dc := range before.Datacenters() {
			factor := strategy.FactorIn(dc)
			stay := after.Size(dc)
			had := before.Size(dc)
			if _, ok := strategy.(*ring.Network); !ok {
				stay, had = countTokenOwners(after), countTokenOwners(before)
			}
			if stay < had && stay < factor {
				return helenus.Invalid("Not enough live nodes to maintain replication factor in keyspace %s (RF = "+
					"%d, N = %d). Perform a forceful decommission to ignore.", ks.Name, factor, had)
			}
		}
	}
	return nil
}

// checkReplicasRemain returns an error if a keyspace would have no replicas after the movement.
func (s *State) checkReplicasRemain(before, after *ring.Topology) error {
	for _, ks := range s.Schema.Sorted() {
		if s.losesAllReplicas(ks, s.replicationOf(ks), before, after) {
			return helenus.Invalid("no node would hold keyspace %s any more: alter its replication to datacenters "+
				"whose nodes own tokens and stay. If its datacenter is lost, follow that with ctl datacenter remove "+
				"--lose-writes", ks.Name)
		}
	}
	return nil
}

// losesAllReplicas reports whether a user's tables have replicas in the ring before, and would have none in the ring
// after with the given replication.
func (s *State) losesAllReplicas(ks *schema.Keyspace, to schema.Replication, before, after *ring.Topology) bool {
	if ddl.IsLocal(ks) || len(ks.Tables) == 0 || IsSystemKeyspace(ks.Name) {
		return false
	}
	return ring.HasReplicas(strategyOf(s.replicationBefore(ks)), before) && !ring.HasReplicas(strategyOf(to), after)
}

// countTokenOwners returns how many nodes own tokens.
func countTokenOwners(t *ring.Topology) (n int) {
	for _, dc := range t.Datacenters() {
		n += t.Size(dc)
	}
	return n
}

// receivers returns the nodes that must copy data, sorted by host id.
func (s *State) receivers() []helenus.HostID {
	set := map[helenus.HostID]bool{}
	for _, c := range s.Copies() {
		for i := range c.Copies {
			set[c.Copies[i].To.HostID] = true
		}
	}
	var out []helenus.HostID
	for _, n := range s.Nodes {
		if set[n.HostID] {
			out = append(out, n.HostID)
		}
	}
	return out
}

// EssentialReceivers returns the nodes in among that the current movement must wait for even if they are down: the
// nodes whose tokens change, and the nodes that receive data of user keyspaces.
//
// The remaining nodes receive at most data of system keyspaces. Those keyspaces use SimpleStrategy by default, so any
// change of the ring can move some of their data, even in an unrelated datacenter. A dead node there should not block
// the movement.
func (s *State) EssentialReceivers(among []helenus.HostID) []helenus.HostID {
	receivers := s.userDataReceivers(among)
	return slices.DeleteFunc(slices.Clone(among), func(id helenus.HostID) bool {
		return !slices.Contains(receivers, id) && !s.Movement.Changes(id)
	})
}

// userDataReceivers returns the nodes in among that receive data of user keyspaces in the current movement.
func (s *State) userDataReceivers(among []helenus.HostID) []helenus.HostID {
	if len(among) == 0 {
		return nil
	}
	receives := map[helenus.HostID]bool{}
	for _, c := range s.Copies() {
		if IsSystemKeyspace(c.Keyspace.Name) {
			continue
		}
		for i := range c.Copies {
			receives[c.Copies[i].To.HostID] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(among), func(id helenus.HostID) bool { return !receives[id] })
}

// KeyspaceCopies lists the ranges of one keyspace that nodes must copy.
type KeyspaceCopies struct {
	Keyspace *schema.Keyspace
	Copies   []ring.RangeFetch
}

// Copies lists what nodes must copy for the movement in progress, keyspace by keyspace.
func (s *State) Copies() []KeyspaceCopies {
	if s.Movement == nil {
		return nil
	}

	before, after := s.rings()
	shared := map[string][]ring.RangeFetch{}
	var out []KeyspaceCopies
	for _, ks := range s.Schema.Sorted() {
		if ddl.IsLocal(ks) {
			continue
		}

		key := s.placementKey(ks)
		roles := ring.Roles{Donors: s.Movement.Donors, Substitutes: s.Movement.Late}
		if IsSystemKeyspace(ks.Name) { // its data can be recreated
			key += "\nsystem"
			roles.Donors = nil
		}

		copies, ok := shared[key]
		if !ok {
			copies = ring.FetchesBetween(placementOf(s.replicationBefore(ks), before),
				placementOf(s.replicationOf(ks), after), roles)
			// Drop the released donors only now, so that the others keep their receivers.
			for i := range copies {
				copies[i].Donors = slices.DeleteFunc(copies[i].Donors,
					func(n *ring.Node) bool { return !s.Movement.NeedsDonor(n.HostID) })
			}
			shared[key] = copies
		}

		if len(copies) > 0 {
			out = append(out, KeyspaceCopies{ks, copies})
		}
	}
	return out
}

func (c Copied) apply(s *State) (*State, error) {
	if s.Movement == nil || s.Movement.CopyEpoch() != c.Movement {
		return nil, fmt.Errorf("meta: the movement of epoch %d has ended or restarted", c.Movement)
	}
	i := slices.Index(s.Movement.Waits, c.Host)
	if i < 0 || s.Movement.Phase != Copying {
		return s, nil
	}
	n := s.clone()
	m := *s.Movement
	m.Waits = slices.Delete(slices.Clone(m.Waits), i, i+1)
	// Reads switch only when the last receiver has its data. Before that, a quorum of the new replicas may lack an
	// acknowledged write.
	if len(m.Waits) == 0 {
		m.Phase, n.readersChange = Switched, true
	}
	n.Movement = &m
	return n, nil
}

func (s *State) inMovement(began Epoch) error {
	if s.Movement == nil || s.Movement.Began != began {
		return fmt.Errorf("meta: the movement of epoch %d has ended", began)
	}
	return nil
}

func (m EndMovement) apply(s *State) (*State, error) {
	switch {
	case s.Movement != nil && s.Movement.Phase == Copying:
		return nil, fmt.Errorf("meta: the movement of epoch %d is still copying", s.Movement.Began)
	case s.Movement == nil || m.Movement != s.ReadersEpoch:
		return nil, fmt.Errorf("meta: the movement phase of epoch %d has ended", m.Movement)
	case s.Movement.Phase == Switched:
		for _, r := range s.Movement.Nodes {
			if len(r.Tokens) == 0 && s.VoteBlocksLeaving(r.Host) {
				return nil, fmt.Errorf("meta: node %s cannot leave while it is a metadata voter", r.Host)
			}
		}
		n := s.finishMovement()
		n.passVotes(s)
		return n, nil
	}
	return s.rollBackMovement(), nil
}

// AfterMovement predicts the State after the current movement, if any, has completed or finished aborting, and all
// nodes have cleaned up. The result is for planning and must not be published.
func (s *State) AfterMovement() *State {
	n := s.clone()
	if s.Movement != nil && s.Movement.Phase == Returning {
		n = s.rollBackMovement()
	} else if s.Movement != nil {
		n = s.finishMovement()
	}
	n.Leftovers = nil
	n.derive(s)
	return n
}

// finishMovement returns the State in which the new ring is the only one.
func (s *State) finishMovement() *State {
	n := s.clone()
	n.Nodes = nil
	n.Movement = nil
	n.writersChange = true

	// The nodes that lose ranges are recorded in the same change. Otherwise the next movement could give a range back
	// to a node that still has its stale rows.
	defer func() { n.addLeftovers(s.nodesLosingData()) }()

	for _, node := range s.Nodes {
		r := s.Movement.relocation(node.HostID)
		if r == nil {
			n.Nodes = append(n.Nodes, node)
			continue
		}
		if len(r.Tokens) == 0 {
			continue
		}

		settled := *node
		settled.State = ring.Normal
		settled.Tokens = r.Tokens
		settled.Replaces = helenus.HostID{}
		settled.Paused = false // a restart overrides an abort
		settled.Interrupted = false
		n.Nodes = append(n.Nodes, &settled)
	}

	// A replacement that has waited for this movement takes over the tokens that its member has now.
	for _, r := range s.Movement.Nodes {
		if waiting := n.ReplacementOf(r.Host); waiting != nil && len(r.Tokens) > 0 {
			n.updateNode(waiting.HostID, func(node *Node) { node.Tokens = r.Tokens })
		}
	}

	if len(s.ViewBuilds) > 0 {
		n.addBuilders(s.receivers())
	}
	if s.Movement.losesData() {
		n.noteLostMember()
	}
	return n
}

// Changes reports whether the movement changes the tokens of the given node.
func (m *Movement) Changes(id helenus.HostID) bool { return m.relocation(id) != nil }

func (m *Movement) relocation(id helenus.HostID) *Relocation {
	for i := range m.Nodes {
		if m.Nodes[i].Host == id {
			return &m.Nodes[i]
		}
	}
	return nil
}

// rollBackMovement returns the State after an aborted movement: the ring and the replication are as they were before
// it, and nodes that were joining wait again. Nodes that received data are marked as needing a cleanup.
func (s *State) rollBackMovement() *State {
	m := s.Movement
	n := s.clone()
	n.Movement = nil
	n.writersChange = true
	// The receivers get no more writes for what they have copied. If they kept it, a later movement would mix it with
	// current data, and rows that were deleted in between could come back.
	received := s.receivers()
	ringChanged := m.Restarted != 0 || len(m.Late) > 0
	for _, r := range m.Nodes {
		state := s.Node(r.Host).State
		if state == ring.Leaving && ringChanged { // it may have been a receiver until it was taken for dead
			received = append(received, r.Host)
		}
		if state != ring.Joining {
			n.updateNode(r.Host, func(node *Node) { node.State = ring.Normal })
		} else if s.ReplacementOf(r.Host) != nil {
			n.dropJoiner(r.Host)
		} else {
			n.dropBuilder(r.Host) // it has no rows to build from, and gets the build back when it joins
		}
	}
	slices.SortFunc(received, compareHosts)
	n.addLeftovers(slices.Compact(received))
	n.restoreReplications(m.Before)
	return n
}

func (a AbortMovement) apply(s *State) (*State, error) {
	if err := s.inMovement(a.Movement); err != nil {
		return nil, err
	}
	if s.Movement.Phase == Returning {
		return s, nil // already being aborted
	}

	n := s.clone()
	for _, node := range s.Nodes {
		isOrdinaryJoin := s.Movement.Changes(node.HostID) && s.Replaced(node) == nil
		pauses := isOrdinaryJoin || slices.Contains(a.Pause, node.HostID)
		if node.State == ring.Joining && pauses {
			n.updateNode(node.HostID, func(node *Node) {
				isStoppedByOperator := node.Paused && !node.Interrupted
				node.Paused = true
				node.Interrupted = a.Automatic && !isStoppedByOperator
			})
		}
	}

	// Once reads have switched, coordinators may be reading from the new replicas, so writes must reach those until
	// enough have confirmed the abort. After an immediate rollback, such a read could miss an acknowledged write.
	if !s.readsHaveSwitched() {
		return n.rollBackMovement(), nil
	}

	m := *s.Movement
	m.Phase, n.readersChange = Returning, true
	m.Waits = nil
	n.Movement = &m
	return n, nil
}

// readsHaveSwitched reports whether the new replicas of the movement in progress serve reads, or did so before it was
// restarted.
func (s *State) readsHaveSwitched() bool {
	m := s.Movement
	if m.Phase == Switched {
		return true
	}
	return m.Restarted != 0 && s.ReadersEpoch >= m.Began
}

func (l AcceptLoss) apply(s *State) (*State, error) {
	if err := s.inMovement(l.Movement); err != nil {
		return nil, err
	}
	n := s.clone()
	m := *s.Movement
	m.Lost = slices.Clone(m.Lost)
	for _, id := range l.Hosts {
		if !slices.Contains(m.Lost, id) {
			m.Lost = append(m.Lost, id)
		}
	}
	if len(l.Leaving) > 0 {
		return n.restartMovement(s, &m, l.Leaving)
	}
	if len(m.Lost) == len(s.Movement.Lost) {
		return s, nil
	}
	m.LostEpoch = s.Epoch + 1
	n.Movement = &m
	return n, nil
}

// restartMovement removes the leaving members from the new ring of m and sends m back to the phase Copying. It modifies
// s, which must be the unpublished successor of old.
func (s *State) restartMovement(old *State, m *Movement, leaving []helenus.HostID) (*State, error) {
	// The new ring gains replicas that have no data yet, so reads must return to the old replicas. Without a new
	// ReadersEpoch, replicas would keep serving the reads that were planned for the phase Switched.
	s.readersChange = m.Phase == Switched
	m.Phase, m.Restarted = Copying, old.Epoch+1
	m.Nodes = slices.DeleteFunc(slices.Clone(m.Nodes),
		func(r Relocation) bool { return slices.Contains(leaving, r.Host) })
	m.Late = nil // all copies are planned again
	for _, node := range old.Nodes {
		switch {
		case !slices.Contains(leaving, node.HostID):
		case node.State == ring.Joining: // it has no data to hand over
			s.dropJoiner(node.HostID)
		default:
			s.updateNode(node.HostID, func(n *Node) { n.State = ring.Leaving })
			m.Nodes = append(m.Nodes, Relocation{Host: node.HostID})
		}
	}
	slices.SortFunc(m.Nodes, func(a, b Relocation) int { return bytes.Compare(a.Host[:], b.Host[:]) })
	running := slices.DeleteFunc(slices.Clone(m.Donors), func(id helenus.HostID) bool {
		return slices.Contains(leaving, id) || old.IsBeingReplaced(id)
	})
	return s.startMovement(old, m, running, true)
}

// rings returns the ring before the movement in progress and the ring after it. If no movement is in progress, both are
// the current ring.
func (s *State) rings() (before, after *ring.Topology) {
	var now, then []ring.Node
	for _, n := range s.Nodes {
		node := ring.Node{
			HostID:     n.HostID,
			Endpoint:   n.Broadcast,
			Datacenter: n.Datacenter,
			Rack:       n.Rack,
			State:      n.State,
		}
		// A joining node has tokens but no data. In the old ring, it would serve reads and count as a source.
		if n.State != ring.Joining {
			node.Tokens = n.Tokens
		}
		now = append(now, node)
		if s.Movement == nil {
			continue
		}
		if r := s.Movement.relocation(n.HostID); r != nil {
			node.Tokens = r.Tokens
		}
		then = append(then, node)
	}
	before = ring.NewTopology(now)
	if s.Movement == nil {
		return before, before
	}
	return before, ring.NewTopology(then)
}

func placementOf(r schema.Replication, t *ring.Topology) *ring.Placement {
	return ring.NewPlacement(strategyOf(r), t)
}

func strategyOf(r schema.Replication) ring.Strategy {
	strategy, err := ring.NewStrategy(r.Class, r.Options)
	if err != nil {
		return ring.Local{} // only a virtual keyspace has no valid strategy
	}
	return strategy
}
