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
}

// CopyEpoch returns the epoch in which the movement's new ring was last changed. The new replicas are guaranteed to
// receive writes only from this epoch on, so a copy that began earlier may be incomplete and must be repeated.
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

// Join adds a node in the Joining state. It owns no tokens until a movement has streamed its data.
type Join struct {
	Node Node
	// Replaces is the dead member whose tokens and data the new node takes over. It is zero for an ordinary join.
	Replaces helenus.HostID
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

// AbortMovement cancels a movement and goes back to the old ring.
type AbortMovement struct{ Movement Epoch }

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
func (Join) Kind() string { return "join" }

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

func (c Join) apply(s *State) (*State, error) {
	node := c.Node
	node.State, node.Replaces = ring.Joining, c.Replaces
	if s.Node(node.HostID) != nil {
		return nil, fmt.Errorf("meta: node %s is already a member", node.HostID)
	}
	if c.Replaces != (helenus.HostID{}) {
		dead, err := s.replaceable(&node)
		if err != nil {
			return nil, err
		}
		node.Tokens = dead.Tokens
	}
	return s.withNode(&node)
}

// replaceable returns the dead member that a new node replaces, or an error if it cannot be replaced.
func (s *State) replaceable(node *Node) (*Node, error) {
	dead := s.Node(node.Replaces)
	switch {
	case dead == nil:
		return nil, fmt.Errorf("meta: node %s cannot replace %s, which is not a member", node.HostID, node.Replaces)
	case dead.State == ring.Joining:
		return nil, fmt.Errorf("meta: node %s cannot replace %s%s", node.HostID, node.Replaces, s.joiningAdvice(dead))
	case dead.State != ring.Normal:
		return nil, fmt.Errorf("meta: node %s cannot replace %s, which is %s: abort that first (ctl movement abort)",
			node.HostID, node.Replaces, strings.ToLower(dead.State.String()))
	case !sameRack(dead, node):
		return nil, fmt.Errorf("meta: node %s is in datacenter %s, rack %s, and %s, which it replaces, is in %s, %s: "+
			"they must be the same",
			node.HostID, node.Datacenter, node.Rack, node.Replaces, dead.Datacenter, dead.Rack)
	}
	for _, n := range s.Nodes {
		if n.Replaces == node.Replaces {
			return nil, fmt.Errorf("meta: node %s (%s) is already replacing %s: if it is dead, abort that first (ctl "+
				"removenode %s)",
				n.HostID, n.Broadcast.Addr(), node.Replaces, n.HostID)
		}
	}
	return dead, nil
}

// joiningAdvice returns text to append to an error message about n. If n is joining, the text tells the operator how to
// remove n in case it is lost. Otherwise the text is empty.
func (s *State) joiningAdvice(n *Node) string {
	switch {
	case n.State != ring.Joining:
		return ""
	case s.Movement != nil && s.Movement.Changes(n.HostID):
		return ", which is joining: if it is lost, abort its join first (ctl movement abort)"
	}
	return fmt.Sprintf(", which is joining: if it is lost, remove it first (ctl removenode %s)", n.HostID)
}

func sameRack(a, b *Node) bool { return a.Datacenter == b.Datacenter && a.Rack == b.Rack }

func (c BeginMovement) apply(s *State) (*State, error) {
	if err := s.checkNoMovement(); err != nil {
		return nil, err
	}
	return c.start(s, s.clone(), nil, c.Voluntary)
}

// start begins the movement. s is the current State, and n is the unpublished next State, which start modifies. before
// holds the old replication of any keyspaces whose replication changes; see Movement.Before. running lists the leaving
// nodes that are not being removed as dead.
func (c BeginMovement) start(s, n *State, before []KeyspaceReplication, running []helenus.HostID) (*State, error) {
	m := &Movement{Phase: Copying, Before: before, Lost: c.Lost, Voluntary: c.Voluntary}
	waits := func(node *Node) bool {
		return node != nil && node.State == ring.Joining && slices.Contains(c.Leaving, node.HostID)
	}
	leaving := slices.DeleteFunc(slices.Clone(c.Leaving), func(id helenus.HostID) bool { return waits(s.Node(id)) })
	for _, id := range c.Joining {
		n := s.Node(id)
		if n == nil || n.State != ring.Joining {
			return nil, fmt.Errorf("meta: node %s is not waiting to join", id)
		}
		m.Nodes = append(m.Nodes, Relocation{id, n.Tokens})
		if s.Node(n.Replaces) != nil { // the replaced node may have been removed in the meantime
			leaving = append(leaving, n.Replaces)
		}
	}
	for _, id := range leaving {
		m.Nodes = append(m.Nodes, Relocation{Host: id})
	}
	for _, r := range c.Moving {
		if len(r.Tokens) == 0 {
			return nil, fmt.Errorf("meta: node %s needs at least one token to move to", r.Host)
		}
		r.Tokens = slices.Clone(r.Tokens)
		slices.SortFunc(r.Tokens, token.Token.Compare)
		m.Nodes = append(m.Nodes, r)
	}
	slices.SortFunc(m.Nodes, func(a, b Relocation) int { return bytes.Compare(a.Host[:], b.Host[:]) })
	n.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), waits)
	if len(n.Nodes) < len(s.Nodes) && len(m.Nodes)+len(before) == 0 {
		return n, nil
	}
	if err := n.setMemberStates(m.Nodes, c.Joining); err != nil {
		return nil, err
	}
	return n.startMovement(s, m, running, c.Force)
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
	m.Donors, m.Released = s.donors(running), nil
	if m.Waits = s.receivers(); len(m.Waits) == 0 {
		m.Phase, s.readersChange = Switched, true
	}
	// A node must not receive data while it still needs a cleanup. It may hold stale rows of a range that it once
	// replicated, and regaining that range would resurrect rows that have since been deleted.
	leftover := func(id helenus.HostID) int {
		return slices.IndexFunc(s.Leftovers, func(l Leftover) bool { return l.Host == id })
	}
	unclean := slices.DeleteFunc(slices.Clone(m.Waits), func(id helenus.HostID) bool { return leftover(id) < 0 })
	// The data of system keyspaces can be recreated, so it is no reason to rewrite a node's SSTables.
	unclean = s.userDataReceivers(unclean)
	if len(unclean) > 0 {
		id := unclean[0]
		return nil, &CleanupPendingError{unclean,
			helenus.Invalid("node %s still holds data that it stopped owning in epoch %d: wait for its "+
				"cleanup, or run it (ctl cleanup)",
				s.Node(id).Broadcast.Addr(), s.Leftovers[leftover(id)].Since)}
	}
	return s, nil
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
			factor, stay := strategy.FactorIn(dc), after.Size(dc)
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
		key, donors := s.placementKey(ks), s.Movement.Donors
		if IsSystemKeyspace(ks.Name) { // its data can be recreated
			key, donors = key+"\nsystem", nil
		}
		copies, ok := shared[key]
		if !ok {
			copies = ring.FetchesBetween(placementOf(s.replicationBefore(ks), before),
				placementOf(s.replicationOf(ks), after), donors...)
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
	n, m := s.clone(), *s.Movement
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

func (c EndMovement) apply(s *State) (*State, error) {
	switch {
	case s.Movement != nil && s.Movement.Phase == Copying:
		return nil, fmt.Errorf("meta: the movement of epoch %d is still copying", s.Movement.Began)
	case s.Movement == nil || c.Movement != s.ReadersEpoch:
		return nil, fmt.Errorf("meta: the movement phase of epoch %d has ended", c.Movement)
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
		n.Nodes = append(n.Nodes, &settled)
	}
	if len(s.ViewBuilds) > 0 {
		n.addBuilders(s.receivers())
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
// it, and nodes that were joining are no longer members. Nodes that received data are marked as needing a cleanup.
func (s *State) rollBackMovement() *State {
	n := s.clone()
	n.Nodes = nil
	n.Movement = nil
	n.writersChange = true
	// The receivers get no more writes for what they have copied. If they kept it, a later movement would mix it with
	// current data, and rows that were deleted in between could come back.
	defer func() { n.addLeftovers(s.receivers()) }()
	for _, node := range s.Nodes {
		if s.Movement.relocation(node.HostID) == nil {
			n.Nodes = append(n.Nodes, node)
		} else if node.State != ring.Joining {
			settled := *node
			settled.State = ring.Normal
			n.Nodes = append(n.Nodes, &settled)
		}
	}
	n.restoreReplications(s.Movement.Before)
	if len(s.ViewBuilds) > 0 {
		n.ViewBuilds = n.withBuilds(s.ViewBuilds).ViewBuilds // no build may wait for a node whose join was aborted
	}
	return n
}

func (c AbortMovement) apply(s *State) (*State, error) {
	if err := s.inMovement(c.Movement); err != nil {
		return nil, err
	}
	if s.Movement.Phase == Returning {
		return s, nil // already being aborted
	}
	// Once reads have switched, coordinators may be reading from the new replicas, so writes must reach those until
	// enough have confirmed the abort. After an immediate rollback, such a read could miss an acknowledged write.
	if !s.readsHaveSwitched() {
		return s.rollBackMovement(), nil
	}
	n, m := s.clone(), *s.Movement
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

func (c AcceptLoss) apply(s *State) (*State, error) {
	if err := s.inMovement(c.Movement); err != nil {
		return nil, err
	}
	n, m := s.clone(), *s.Movement
	m.Lost = slices.Clone(m.Lost)
	for _, id := range c.Hosts {
		if !slices.Contains(m.Lost, id) {
			m.Lost = append(m.Lost, id)
		}
	}
	if len(c.Leaving) > 0 {
		return n.restartMovement(s, &m, c.Leaving)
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
	s.Nodes = nil
	for _, node := range old.Nodes {
		switch {
		case !slices.Contains(leaving, node.HostID):
			s.Nodes = append(s.Nodes, node)
		case node.State != ring.Joining: // a joining node has no data to hand over, and is just dropped
			leaver := *node
			leaver.State = ring.Leaving
			s.Nodes, m.Nodes = append(s.Nodes, &leaver), append(m.Nodes, Relocation{Host: node.HostID})
		}
	}
	slices.SortFunc(m.Nodes, func(a, b Relocation) int { return bytes.Compare(a.Host[:], b.Host[:]) })
	running := slices.DeleteFunc(slices.Clone(m.Donors),
		func(id helenus.HostID) bool { return slices.Contains(leaving, id) })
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
