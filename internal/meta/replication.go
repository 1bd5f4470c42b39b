package meta

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
)

// ALTER KEYSPACE changes the replication in the schema immediately, but the data reaches its new replicas only later,
// in a movement. Until that movement begins, reads and writes keep using the old replication, which is stored in
// State.Altered.

// BeginReplication starts the movement that copies the data of altered keyspaces to their new replicas.
type BeginReplication struct {
	// Keyspaces selects among the keyspaces that are waiting; the others keep waiting. If it is empty, all move.
	Keyspaces []string `cbor:",omitzero"`
}

// Kind implements Change.
func (BeginReplication) Kind() string { return "begin_replication" }

func (r BeginReplication) apply(s *State) (*State, error) {
	if err := s.checkNoMovement(); err != nil {
		return nil, err
	}
	n := s.clone()
	before := n.takeAltered(
		func(name string) bool { return len(r.Keyspaces) == 0 || slices.Contains(r.Keyspaces, name) },
	)
	if len(before) == 0 {
		return nil, fmt.Errorf("meta: no keyspace has a pending replication change")
	}
	return n.startMovement(s, &Movement{Phase: Copying, Before: before}, nil, true)
}

// takeAltered removes the selected keyspaces from s.Altered, and returns their entries. It modifies s, which must be
// unpublished.
func (s *State) takeAltered(selects func(keyspace string) bool) (taken []KeyspaceReplication) {
	var rest []KeyspaceReplication
	for _, k := range s.Altered {
		if selects(k.Keyspace) {
			taken = append(taken, k)
		} else {
			rest = append(rest, k)
		}
	}
	s.Altered = rest
	return taken
}

// replicationOf returns the replication that determines a keyspace's replicas. During a movement, it returns the
// replication that applies after the movement. The result differs from ks.Replication while an ALTER KEYSPACE is
// waiting for its movement to begin.
func (s *State) replicationOf(ks *schema.Keyspace) schema.Replication {
	if i, ok := findReplication(s.Altered, ks.Name); ok {
		return s.Altered[i].Replication
	}
	return ks.Replication
}

// replicationBefore returns the replication that determined a keyspace's replicas before the movement in progress. If
// there is no movement, it is the same as replicationOf.
func (s *State) replicationBefore(ks *schema.Keyspace) schema.Replication {
	if s.Movement != nil {
		if i, ok := findReplication(s.Movement.Before, ks.Name); ok {
			return s.Movement.Before[i].Replication
		}
	}
	return s.replicationOf(ks)
}

// ReplicationPending reports whether a keyspace's replication was altered and its data has not finished moving.
func (s *State) ReplicationPending(keyspace string) bool {
	_, waits := findReplication(s.Altered, keyspace)
	if waits || s.Movement == nil {
		return waits
	}
	_, moves := findReplication(s.Movement.Before, keyspace)
	return moves
}

// ReplicationQueued reports whether a keyspace's replication was altered and its movement has not begun.
func (s *State) ReplicationQueued(keyspace string) bool {
	_, waits := findReplication(s.Altered, keyspace)
	return waits
}

// PendingReplications returns the keyspaces for which ReplicationPending is true, sorted. If only is not empty, it
// ignores all other keyspaces.
func (s *State) PendingReplications(only string) (keyspaces []string) {
	pending := s.Altered
	if s.Movement != nil {
		pending = slices.Concat(pending, s.Movement.Before)
	}
	for _, k := range pending {
		if only == "" || k.Keyspace == only {
			keyspaces = append(keyspaces, k.Keyspace)
		}
	}
	slices.Sort(keyspaces)
	return slices.Compact(keyspaces)
}

// RevertStatement returns the ALTER KEYSPACE that takes back a change whose movement has not begun, or "" if the
// keyspace has no such change.
func (s *State) RevertStatement(keyspace string) string {
	i, waits := findReplication(s.Altered, keyspace)
	if !waits {
		return ""
	}
	old := s.Altered[i].Replication
	options := map[string]string{"class": old.Class}
	maps.Copy(options, old.Options)
	return fmt.Sprintf("ALTER KEYSPACE %s WITH replication = %s", types.QuoteName(keyspace), schema.MapLiteral(options))
}

// PlacedBy returns the replication that describes where a keyspace's data is stored now. While ReplicationPending is
// true, this is the replication from before the ALTER KEYSPACE.
func (s *State) PlacedBy(ks *schema.Keyspace) schema.Replication { return s.replicationBefore(ks) }

func findReplication(in []KeyspaceReplication, keyspace string) (int, bool) {
	return slices.BinarySearchFunc(in, keyspace,
		func(r KeyspaceReplication, name string) int { return strings.Compare(r.Keyspace, name) })
}

func withoutReplication(in []KeyspaceReplication, keyspace string) []KeyspaceReplication {
	i, ok := findReplication(in, keyspace)
	if !ok {
		return in
	}
	return slices.Delete(slices.Clone(in), i, i+1)
}

// noteOldReplication records in s.Altered that a keyspace's data is still stored according to the replication given in
// the argument by. If that equals the replication in the schema, no data has to move, and the keyspace is removed from
// s.Altered instead.
func (s *State) noteOldReplication(ks *schema.Keyspace, by schema.Replication) {
	s.Altered = withoutReplication(s.Altered, ks.Name)
	if by.Key() == ks.Replication.Key() {
		return
	}
	i, _ := findReplication(s.Altered, ks.Name)
	s.Altered = slices.Insert(slices.Clone(s.Altered), i, KeyspaceReplication{ks.Name, by})
}

// replicationAltered updates s.Altered after an ALTER KEYSPACE has changed a keyspace's replication. If the data must
// move to other nodes, it records the old replication, so that reads and writes keep using it for now. It modifies s,
// which must be the unpublished successor of old.
func (s *State) replicationAltered(old *State, keyspace string) {
	ks, by := s.Schema.Keyspaces[keyspace], old.replicationOf(old.Schema.Keyspaces[keyspace])
	if old.dataMustMove(ks, by) {
		s.noteOldReplication(ks, by)
	} else {
		s.Altered = withoutReplication(s.Altered, keyspace)
	}
}

// checkKeepsReplicas rejects an ALTER KEYSPACE that gives a keyspace of s a replication whose movement could never
// begin. altered is the keyspace after the statement, or nil if it does not exist.
func (s *State) checkKeepsReplicas(altered *schema.Keyspace) error {
	if altered == nil {
		return nil
	}
	ks := s.Schema.Keyspaces[altered.Name]
	before, after := s.rings()
	if ks.Replication.Key() == altered.Replication.Key() ||
		!s.losesAllReplicas(ks, altered.Replication, before, after) {
		return nil
	}
	return helenus.Invalid("no node would hold keyspace %s any more: give it at least one replica in a datacenter "+
		"whose nodes own tokens, or drop it", ks.Name)
}

// dataMustMove reports whether a movement is needed to change a keyspace from its old replication, the argument by, to
// ks.Replication. While another movement is in progress the final ring is not known, so every keyspace with tables is
// assumed to need one.
func (s *State) dataMustMove(ks *schema.Keyspace, by schema.Replication) bool {
	if s.Movement != nil {
		_, moves := findReplication(s.Movement.Before, ks.Name)
		return moves || len(ks.Tables) > 0
	}
	if len(ks.Tables) == 0 {
		return false
	}
	now, _ := s.rings()
	before, after := placementOf(by, now), placementOf(ks.Replication, now)
	return !ring.SameReplicas(before, after) || len(ring.FetchesBetween(before, after, ring.Roles{})) > 0
}

// fewerReplicasWarning returns the client warning for an ALTER KEYSPACE that removes replicas. Their data is cleaned up
// automatically, so a mistake must be noticed at once.
func fewerReplicasWarning(old, new *State, name string) []string {
	was, is := old.Schema.Keyspaces[name], new.Schema.Keyspaces[name]
	if was == nil || is == nil || len(is.Tables) == 0 {
		return nil
	}
	before, after := placementOf(was.Replication, new.Topology), placementOf(is.Replication, new.Topology)
	losing := datacentersLosingReplicas(before, after)
	if len(losing) == 0 {
		return nil
	}
	var change string
	switch class := was.Replication.Class; {
	case class != is.Replication.Class:
		change = fmt.Sprintf("from %s to %s", describeFactors(was.Replication), describeFactors(is.Replication))
	case class == ring.NetworkName:
		var lowered []string
		for _, dc := range losing {
			lowered = append(lowered, fmt.Sprintf("from %d to %d in datacenter %s", before.Strategy.FactorIn(dc),
				after.Strategy.FactorIn(dc), dc))
		}
		change = strings.Join(lowered, ", and ")
	default:
		change = fmt.Sprintf("from %d to %d", before.Strategy.Factor(), after.Strategy.Factor())
	}
	return []string{fmt.Sprintf("Keyspace %s loses replicas, because its replication factor was changed %s. The "+
		"copies that are no longer needed will be deleted automatically. If that was not intended, restore the "+
		"replication with ALTER KEYSPACE.", name, change)}
}

// datacentersLosingReplicas returns the datacenters in which some range has fewer replicas after a change of its
// replication, sorted. It compares replicas and not factors, because SimpleStrategy has no factor per datacenter, and
// because a factor above the number of nodes can be lowered without a loss.
func datacentersLosingReplicas(before, after *ring.Placement) []helenus.Datacenter {
	losing := map[helenus.Datacenter]bool{}
	lost := map[helenus.Datacenter]int{}
	for _, tok := range before.Topology.Tokens() {
		clear(lost)
		for _, n := range before.Replicas(tok) {
			lost[n.Datacenter]++
		}
		for _, n := range after.Replicas(tok) {
			lost[n.Datacenter]--
		}
		for dc, count := range lost {
			if count > 0 {
				losing[dc] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(losing))
}

// describeFactors returns a text such as "NetworkTopologyStrategy with 3 in dc1 and 2 in dc2".
func describeFactors(r schema.Replication) string {
	var factors []string
	for _, option := range slices.Sorted(maps.Keys(r.Options)) {
		factor := r.Options[option]
		if r.Class == ring.NetworkName {
			factor += " in " + option
		}
		factors = append(factors, factor)
	}
	if len(factors) == 0 {
		return r.Class
	}
	return r.Class + " with " + strings.Join(factors, " and ")
}

// forgetReplications removes a dropped keyspace from s.Altered and from the movement in progress, so that a new
// keyspace with the same name does not inherit the old replication.
func (s *State) forgetReplications(keyspace string) {
	s.Altered = withoutReplication(s.Altered, keyspace)
	if s.Movement == nil {
		return
	}
	if _, ok := findReplication(s.Movement.Before, keyspace); ok {
		m := *s.Movement
		m.Before = withoutReplication(m.Before, keyspace)
		s.Movement = &m
	}
}

// restoreReplications gives keyspaces their old replication back when a movement is
// cancelled. A keyspace that was altered again in the meantime keeps its newest
// replication.
func (s *State) restoreReplications(before []KeyspaceReplication) {
	for _, b := range before {
		ks := s.Schema.Keyspaces[b.Keyspace]
		if ks == nil {
			continue
		}
		if _, again := findReplication(s.Altered, b.Keyspace); again {
			s.noteOldReplication(ks, b.Replication)
			continue
		}
		was := *ks
		was.Replication = b.Replication
		s.Schema = s.Schema.With(&was)
	}
}
