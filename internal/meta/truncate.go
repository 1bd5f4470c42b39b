package meta

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Truncate retires the current generation of a table and of its materialized views, and starts an empty one. To all
// that refers to a table by its ID, that is a DROP and a CREATE. See agent/cluster/catalog/doc.go.
type Truncate struct {
	// Table is the table's FirstID, so that a TRUNCATE does not fail because another one was committed first.
	Table schema.TableID
	// Millis is the proposer's time. Nodes name their automatic snapshots after it, and it is the time in the new IDs.
	Millis int64 `cbor:",omitzero"`
}

// Kind implements Change.
func (Truncate) Kind() string { return "truncate" }

func (tr Truncate) apply(s *State) (*State, error) {
	t := s.Schema.Current(tr.Table)
	if t == nil {
		return nil, helenus.Invalid("cannot truncate the table with id %s: it does not exist", tr.Table)
	}
	tables := append([]*schema.Table{t}, s.Schema.ViewsOf(t)...)
	n := s.clone()
	old := s.Schema.Keyspaces[t.Keyspace]
	if t.Staged {
		old = s.Schema.Staged[t.Keyspace]
	}
	ks := old
	for _, retired := range tables {
		ks = ks.WithTable(retired.Emptied(tr.nextID(s, retired), tr.nextID(s, t)))
	}
	if t.Staged {
		staged := maps.Clone(s.Schema.Staged)
		staged[ks.Name] = ks
		n.Schema = s.Schema.WithStaged(staged)
	} else {
		n.Schema = s.Schema.With(ks)
	}
	n.addDrops(tr.Millis, old)
	return n.withBuilds(s.ViewBuilds), nil // the view of an empty table is complete
}

// nextID returns the ID of the generation after t: a timeuuid, as for a new table. It depends on the epoch, so the two
// histories of a metadata recovery never give one ID to different generations.
func (tr Truncate) nextID(s *State, t *schema.Table) schema.TableID {
	hash := sha256.Sum256(binary.BigEndian.AppendUint64(slices.Clone(t.ID[:]), uint64(s.Epoch)))
	return types.TimeUUIDFromMicros(tr.Millis*1000, [8]byte(hash[:8]))
}

// Retired reports whether a request names a generation of a table that s no longer has. The request must then have no
// effect there.
func (s *State) Retired(id schema.TableID) bool { return s.Schema.Table(id) == nil }

// Successor returns the generation of t in which a request continues that was planned in an earlier State. That is t
// itself unless the table has been truncated. The error, which is meant for the client, says that it has been dropped.
func (s *State) Successor(t *schema.Table) (*schema.Table, error) {
	switch current := s.Schema.Current(t.FirstID()); {
	case current == nil:
		return nil, helenus.Invalid("table %s has been dropped", t.QualifiedName())
	case current.ID != t.ID:
		return t.InGeneration(current.ID), nil
	}
	return t, nil
}

// TruncatedSince reports whether some table of an earlier State has been truncated.
func (s *State) TruncatedSince(earlier *State) bool {
	for _, ks := range earlier.Schema.Keyspaces {
		for _, t := range ks.Tables {
			if s.Schema.Current(t.FirstID()) != nil && s.Retired(t.ID) {
				return true
			}
		}
	}
	return false
}
