package meta

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// Epoch is the version number of the metadata. The cluster is created in epoch 1, and every change increments the
// epoch.
//
// The upper 24 bits are called the incarnation. They increase when the metadata is recovered from one node's copy after
// the voters were lost (see Recover). This makes the recovered version newer than anything that the lost voters may
// have committed.
type Epoch uint64

const incarnationShift = 40

// Incarnation is 0 at first, and grows whenever the metadata is recovered from one node's copy.
func (e Epoch) Incarnation() uint64 { return uint64(e) >> incarnationShift }

// IncarnationStart returns the first epoch of e's incarnation, which is the epoch of the latest Recover at or before e.
// It returns 0 if the metadata was never recovered.
func (e Epoch) IncarnationStart() Epoch { return e >> incarnationShift << incarnationShift }

// ClusterID distinguishes clusters that have the same name.
type ClusterID [16]byte

// GroupID identifies a set of voters, which form one raft group.
type GroupID [16]byte

// Node is a member of the cluster, as the metadata stores it.
type Node struct {
	HostID     helenus.HostID
	Broadcast  helenus.Endpoint // the internode address that other nodes connect to
	Listen     helenus.Endpoint // the internode address that the node binds
	Native     helenus.Endpoint // the CQL address that clients connect to
	Datacenter helenus.Datacenter
	Rack       helenus.Rack
	Tokens     []token.Token // sorted
	Release    string
	Level      Level
	State      ring.NodeState
	Replaces   helenus.HostID // the member that a joining node replaces, or zero
	// Paused reports that the node's join was aborted. It deletes what it has received, and waits for ResumeJoins.
	Paused bool `cbor:",omitzero"`
	// Interrupted reports that no operator has asked for the pause, so automation may end it.
	Interrupted bool `cbor:",omitzero"`
	// Secured reports that the node's storage port accepts only authenticated, encrypted connections.
	Secured bool `cbor:",omitzero"`
}

// addressesMax limits the nodes that a message names.
const addressesMax = 10

// Addresses lists some nodes for a message, such as "10.0.0.1, 10.0.0.2".
func Addresses(nodes []*Node) string {
	var list []string
	for _, n := range nodes[:min(len(nodes), addressesMax)] {
		list = append(list, n.Broadcast.Addr().String())
	}
	if more := len(nodes) - len(list); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(list, ", "), more)
	}
	return strings.Join(list, ", ")
}

// AllUp reports whether every member is alive.
func (s *State) AllUp(members Liveness) bool {
	return !slices.ContainsFunc(s.Nodes, func(n *Node) bool { return !members.Alive(n.HostID) })
}

// State is the cluster's metadata at one epoch. Once Apply or DecodeState has returned a State, neither it nor anything
// that it points to may be modified. Comments in this package call a State "unpublished" before that point, while a
// change is still building it.
//
// The names of the exported fields are part of the stored format; see encodedState.
type State struct {
	Epoch       Epoch
	ClusterID   ClusterID
	ClusterName string
	Partitioner token.Partitioner `cbor:"-"`
	// Schema holds all keyspaces. The local ones are built in (see New) and are not stored.
	Schema *schema.Schema `cbor:"-"`
	// SchemaEpoch is the epoch of the last change of the schema, other than a TRUNCATE.
	SchemaEpoch Epoch
	Roles       *Roles  `cbor:"-"`
	Nodes       []*Node // sorted by host id
	Level       Level   // the lowest feature level of all members
	// Voters are the members that commit the next change, sorted by host ID. There is either a single voter, or there
	// are three or five that decide by majority. Group identifies this set of voters and is never reused. Group is zero
	// until the voters first change, that is, while the node that created the cluster is the only voter.
	Voters   []helenus.HostID
	Group    GroupID
	Movement *Movement // nil if no data is moving
	// Altered lists the keyspaces whose replication was altered, but whose movement has not begun yet. Each entry holds
	// the old replication, which reads and writes still use. The list is sorted by keyspace name.
	Altered []KeyspaceReplication
	// Leftovers lists the members that need a cleanup, because they still store data that has moved to other nodes. It
	// is sorted by host ID.
	Leftovers []Leftover
	Jobs      []Job    // sorted by kind
	Repairs   []Repair // running repairs, in the order in which they began
	// RepairRecords is sorted by table ID.
	RepairRecords []RepairRecord `cbor:"-"`
	// Cutoffs has the beginnings of a few recent repairs, oldest first. LowerRepair falls back to them.
	Cutoffs []Cutoff `cbor:",omitzero"`
	// SilentMember is Repair.Silent of the latest repair that has recorded a time. It is only shown to operators, and
	// need not be a member any more.
	SilentMember helenus.HostID `cbor:",omitzero"`
	// BaseRepairs is sorted by view ID.
	BaseRepairs []BaseRepair `cbor:",omitzero"`
	// PurgeRecords is sorted by table ID.
	PurgeRecords []PurgeRecord `cbor:",omitzero"`
	// Drops holds the latest statements that dropped or truncated tables, oldest first.
	Drops []Drop `cbor:",omitzero"`
	// DropsConfirmed is an epoch that every member has applied, or 0; see ConfirmDrops.
	DropsConfirmed Epoch `cbor:",omitzero"`
	// DropsComplete reports that Drops is full, but lacks no record from after DropsConfirmed.
	DropsComplete bool `cbor:",omitzero"`
	// ViewBuilds are the materialized views whose initial build has not finished on all members.
	ViewBuilds []ViewBuild
	// UnverifiedViews is sorted by the epoch of the loss. It may list views that have been dropped since.
	UnverifiedViews []UnverifiedView `cbor:",omitzero"`
	// Staging is nil unless Schema has staged tables.
	Staging *Staging `cbor:",omitzero"`
	// ReadersEpoch is the last epoch in which the replicas that serve reads changed for any token. WritersEpoch is the
	// same for the replicas that receive writes. A replica refuses a request whose coordinator chose the replicas at an
	// earlier epoch, because the coordinator may have chosen the wrong nodes.
	ReadersEpoch, WritersEpoch Epoch
	// Refetches is sorted by epoch; see RefetchEpoch.
	Refetches []TableRefetch `cbor:",omitzero"`
	// ContentEpoch is the epoch of the last change of schema, replicas, roles or Security, or of the last TRUNCATE.
	// DivergenceFrom uses it to decide whether a node would lose anything in a recovery.
	ContentEpoch Epoch
	// AccessEpoch is the epoch of the last change that may forbid a statement which was allowed before.
	// See Authorized.
	AccessEpoch Epoch      `cbor:",omitzero"`
	Recoveries  []Recovery // oldest first
	// RollbackEpoch is the epoch of the last RecordRollback, or 0.
	RollbackEpoch Epoch `cbor:",omitzero"`
	// PagingKey is zero until a node with authentication has started. Like the password hashes, it must not be shown.
	PagingKey PagingKey `cbor:",omitzero"`
	// Security is nil unless the cluster manages its own certificates.
	Security *Security `cbor:",omitzero"`
	// Departing lists decommissioned nodes that are no longer members, but may still send requests in order to hand
	// over their hints. Depart ends that.
	Departing []helenus.HostID `cbor:",omitzero"`
	// Settings holds the values that operators have set for all nodes, by the name of the setting.
	Settings map[string]Setting `cbor:",omitzero"`
	// Denylist has the partitions that coordinators refuse to read or write, if their settings say so.
	Denylist Denylist `cbor:",omitzero"`
	// Topology is the ring that reads use.
	Topology *ring.Topology `cbor:"-"`

	placements map[string]*ring.Placement
	// A change sets these flags if it alters the read or write replicas. Apply turns them into ReadersEpoch and
	// WritersEpoch, and clears them.
	readersChange, writersChange bool
}

// New returns the State before the cluster is founded: epoch 0, no members, and only the built-in local keyspaces.
func New(local []*schema.Keyspace) *State {
	all := make(map[string]*schema.Keyspace, len(local))
	for _, ks := range local {
		all[ks.Name] = ks
	}
	s := &State{Schema: schema.New(all)}
	s.derive(nil)
	return s
}

// Founded reports whether the cluster exists yet.
func (s *State) Founded() bool { return s.Epoch > 0 }

// Node finds a member by its host id. It returns nil if there is none.
func (s *State) Node(id helenus.HostID) *Node {
	i, ok := slices.BinarySearchFunc(s.Nodes, id, func(n *Node, id helenus.HostID) int {
		return bytes.Compare(n.HostID[:], id[:])
	})
	if !ok {
		return nil
	}
	return s.Nodes[i]
}

// Placement returns the replicas of a keyspace's tokens, or nil if there is no such
// keyspace.
func (s *State) Placement(keyspace string) *ring.Placement { return s.placements[keyspace] }

// SchemaVersion returns the UUID that drivers compare to check for schema agreement.
func (s *State) SchemaVersion() (uuid [16]byte) {
	binary.BigEndian.PutUint64(uuid[8:], uint64(s.SchemaEpoch))
	return uuid
}

// UserTable returns the name of any table that does not belong to the system, or "" if
// there is none.
func (s *State) UserTable() string {
	for _, ks := range s.Schema.Sorted() {
		if !IsSystemKeyspace(ks.Name) && len(ks.Tables) > 0 {
			return ks.Name + "." + slices.Sorted(maps.Keys(ks.Tables))[0]
		}
	}
	return ""
}

// LocalKeyspaces returns the keyspaces that were given to New, sorted by name.
func (s *State) LocalKeyspaces() []*schema.Keyspace {
	var out []*schema.Keyspace
	for _, ks := range s.Schema.Sorted() {
		if ddl.IsLocal(ks) {
			out = append(out, ks)
		}
	}
	return out
}

// derive computes the fields that are not stored, such as Topology and the placements. Computing a placement is
// expensive, so keyspaces with equal replication share one, and the placements of the previous State old are reused
// where neither the ring nor the replication has changed. old may be nil.
func (s *State) derive(old *State) {
	s.Level = s.lowestLevel()
	shared := make(map[string]*ring.Placement)
	var before, after *ring.Topology
	if s.sameRing(old) {
		s.Topology = old.Topology
		for name, p := range old.placements {
			shared[old.placementKey(old.Schema.Keyspaces[name])] = p
		}
	} else {
		before, after = s.rings()
		s.Topology = before
		if s.readsUseNewRing() {
			s.Topology = after
		}
	}
	s.placements = make(map[string]*ring.Placement, len(s.Schema.Keyspaces))
	for name, ks := range s.Schema.Keyspaces {
		key := s.placementKey(ks)
		if shared[key] == nil {
			if before == nil {
				before, after = s.rings()
			}
			shared[key] = s.place(ks, before, after)
		}
		s.placements[name] = shared[key]
	}
}

func (s *State) sameRing(old *State) bool {
	if old == nil || old.Topology == nil || !slices.EqualFunc(old.Nodes, s.Nodes, samePlace) ||
		(old.Movement == nil) != (s.Movement == nil) {
		return false
	}
	return s.Movement == nil || (s.Movement.CopyEpoch() == old.Movement.CopyEpoch() &&
		s.Movement.Phase == old.Movement.Phase)
}

// samePlace reports whether two nodes are equal in everything that the method rings copies. A new release, for example,
// must not rebuild the ring, which takes 100 MB in a large cluster.
func samePlace(a, b *Node) bool {
	return a == b || (a.HostID == b.HostID && a.Broadcast == b.Broadcast && a.Datacenter == b.Datacenter &&
		a.Rack == b.Rack && a.State == b.State && slices.Equal(a.Tokens, b.Tokens))
}

// readsUseNewRing reports whether a movement is in progress and reads have already switched to its new ring.
func (s *State) readsUseNewRing() bool { return s.Movement != nil && s.Movement.Phase == Switched }

// placementKey returns equal strings for keyspaces that can share a placement.
func (s *State) placementKey(ks *schema.Keyspace) string {
	key := s.replicationOf(ks).Key()
	if s.Movement == nil {
		return key
	}
	return s.replicationBefore(ks).Key() + "\n" + key
}

// place computes the placement of a keyspace from the rings before and after the movement. During a movement, the
// result describes the ring that reads use, and its OtherRing describes the additional replicas for writes.
func (s *State) place(ks *schema.Keyspace, before, after *ring.Topology) *ring.Placement {
	if s.Movement == nil {
		return placementOf(s.replicationOf(ks), before)
	}
	was, is := placementOf(s.replicationBefore(ks), before), placementOf(s.replicationOf(ks), after)
	if s.readsUseNewRing() {
		return is.WithOtherRing(was)
	}
	return was.WithOtherRing(is)
}
