package meta

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// An operator may run a recovery when the voters are not really lost, but only unreachable. The old voters and the
// recovered member then both keep committing changes, and the history of the metadata splits into two branches. The
// branches must never be mixed, because the same column ID, field position or token may mean different things in each.
// docs/design/metadata.md describes the whole mechanism.

// Recovery records one Recover in the history of a State.
type Recovery struct {
	From, To Epoch   // the last epoch before the recovery, and the first one after it
	Group    GroupID // random, so it identifies the recovery
}

// columnIDGap is the number of column IDs that a recovery skips in each table. The old voters may have assigned the
// next IDs to columns that the recovering member never heard of, and reusing such an ID would attribute that column's
// data to a different column.
const columnIDGap = 1024

func (r Recover) apply(s *State) (*State, error) {
	rank := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.HostID == r.Voter })
	switch {
	case rank < 0:
		return nil, fmt.Errorf("meta: node %s is not a member and cannot recover the metadata", r.Voter)
	case s.Nodes[rank].State == ring.Joining: // aborting the join would remove the only voter
		return nil, fmt.Errorf("meta: node %s is still joining and cannot recover the metadata: use a node "+
			"that owns tokens", r.Voter)
	case r.Group == (GroupID{}) || r.Group == s.Group:
		return nil, fmt.Errorf("meta: a new set of voters needs a new id")
	}
	n := s.clone()
	n.Voters, n.Group = []helenus.HostID{r.Voter}, r.Group
	// The new incarnation depends on the recovering member, so that two members that recover from the same State never
	// produce the same epoch.
	n.Epoch = Epoch((s.Epoch.Incarnation() + 1 + uint64(rank)) << incarnationShift)
	n.Recoveries = append(slices.Clone(s.Recoveries), Recovery{s.Epoch, n.Epoch, r.Group})
	// Replicas refuse requests that were planned in an older incarnation.
	n.readersChange, n.writersChange = true, true
	// The lost changes may have lowered or shortened a running repair, whose success would then record too much.
	n.Repairs = nil
	n.Schema = skipColumnIDs(s.Schema)
	if s.Security != nil { // the lost changes may have used up or revoked any token
		n.Security = s.Security.Clone()
		n.Security.Tokens, n.Security.InstanceToken = nil, nil
		n.Security.Version++
	}
	return n, nil
}

func skipColumnIDs(in *schema.Schema) *schema.Schema {
	all := maps.Clone(in.Keyspaces)
	for name, ks := range in.Keyspaces {
		if ddl.IsLocal(ks) || IsSystemKeyspace(name) {
			continue
		}
		changed := *ks
		changed.Tables = maps.Clone(ks.Tables)
		for _, old := range ks.Tables {
			// A table that is running out of column IDs gets no gap; it takes dozens of recoveries to get there. In
			// that case DivergenceFrom still detects an ID that both branches have used.
			if t := *old; t.NextColumnID < math.MaxUint16-8*columnIDGap {
				t.NextColumnID += columnIDGap
				changed.Tables[t.Name] = t.Finish()
			}
		}
		all[name] = &changed
	}
	return schema.New(all).WithStaged(in.Staged)
}

// changesContent reports whether the change c, which led from s to next, affects stored data or who has
// access. A node that has applied such a change cannot silently switch to a recovered history that lacks it. Other
// changes, such as changes to voters, addresses and the progress of background work, can be lost without harm.
func changesContent(s, next *State, c Change) bool {
	switch c.(type) {
	case Recover:
		return false
	case Truncate:
		return true
	}
	return next.Schema != s.Schema || next.Roles != s.Roles || next.Security != s.Security || next.readersChange ||
		next.writersChange
}

// Divergence describes what a node would lose by abandoning its own metadata history for the history of a recovery.
type Divergence struct {
	Recovery Recovery // the point at which the two histories fork; zero in the result of CompareWith
	// Dropped names the tables that only the node's history has, and the columns that both have added separately.
	Dropped []string
	// Conflicts names the columns and types whose data would be misread or unreadable under the recovered schema.
	Conflicts []string
	// RingDiffers reports that some token of a keyspace has other replicas in the recovered history.
	RingDiffers bool
}

// DivergenceFrom returns what a node at State s would lose by switching to later, a State from after a recovery. It
// returns nil if the node would lose nothing, because the history of later includes every change of schema, ring, roles
// and table contents that s has.
func (s *State) DivergenceFrom(later *State) *Divergence {
	shared := 0
	for shared < min(len(s.Recoveries), len(later.Recoveries)) && s.Recoveries[shared] == later.Recoveries[shared] {
		shared++
	}
	if shared == len(later.Recoveries) || s.ContentEpoch <= later.Recoveries[shared].From {
		return nil
	}
	d := s.CompareWith(later)
	d.Recovery = later.Recoveries[shared]
	return d
}

// CompareWith returns what a node at State s would lose by switching to later, whose history is known to lack some of
// the node's changes.
func (s *State) CompareWith(later *State) *Divergence {
	d := &Divergence{}
	for _, ks := range s.Schema.Sorted() {
		if replicasDiffer(s.Placement(ks.Name), later.Placement(ks.Name)) {
			d.RingDiffers = true
		}
		for _, t := range ks.SortedTables() {
			switch other := later.Schema.Current(t.FirstID()); {
			case other == nil:
				d.Dropped = append(d.Dropped, "table "+t.QualifiedName())
			case other.ID != t.ID:
				d.Dropped = append(d.Dropped, "this node's rows of table "+t.QualifiedName())
			default:
				d.compareColumns(t.WithDropped(), other.WithDropped())
			}
		}
		for _, name := range slices.Sorted(maps.Keys(ks.Types)) {
			if other := later.Schema.Keyspaces[ks.Name]; other != nil && other.Types[name] != nil &&
				!readsAs(ks.Types[name], other.Types[name]) {
				d.Conflicts = append(d.Conflicts, "type "+ks.Name+"."+name)
			}
		}
	}
	return d
}

// replicasDiffer reports whether two placements of a keyspace have different current or pending replicas for any token.
// It reports false if either is nil, because one history lacks the keyspace.
func replicasDiffer(a, b *ring.Placement) bool {
	if a == nil || b == nil {
		return false
	}
	return !ring.SameReplicas(a, b) || !ring.SameReplicas(cmp.Or(a.OtherRing(), a), cmp.Or(b.OtherRing(), b))
}

// compareColumns compares the columns of two versions of a table both by ID and by name, because the commit log and
// hints identify a column by ID, and SSTables identify it by name.
func (d *Divergence) compareColumns(t, other *schema.Table) {
	for _, c := range slices.Concat(t.Statics, t.Regulars) {
		name := "column " + t.QualifiedName() + "." + c.Name
		byID := other.ColumnByID(c.ID)
		byName := other.Column(c.Name)
		switch {
		case byName == nil: // no SSTable with this column could be opened
			d.Conflicts = append(d.Conflicts, name)
		case c.ID >= other.NextColumnID, byID != nil && byID != byName,
			byName.Kind != c.Kind, !readsAs(c.Type, byName.Type):
			d.Conflicts = append(d.Conflicts, name)
		case byID == nil:
			d.Dropped = append(d.Dropped, name)
		}
	}
}

// readsAs reports whether values that were written as type t can be decoded as type other. The types must be the same,
// except that other may have additional fields at the end.
func readsAs(t, other *types.Type) bool {
	if t.Kind != other.Kind || t.IsMultiCell() != other.IsMultiCell() || t.Dimension != other.Dimension ||
		len(t.Elems) > len(other.Elems) ||
		!slices.Equal(t.FieldNames, other.FieldNames[:min(len(t.FieldNames), len(other.FieldNames))]) {
		return false
	}
	return slices.EqualFunc(t.Elems, other.Elems[:len(t.Elems)], readsAs)
}
