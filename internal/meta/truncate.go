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
// that refers to a table by its ID, that is a DROP and a CREATE. See docs/design/truncate.md.
//
// Below Level3 it records a Truncation instead.
type Truncate struct {
	// Table is the table's FirstID, so that a TRUNCATE does not fail because another one was committed first.
	Table schema.TableID
	// Millis is the proposer's time. Nodes name their automatic snapshots after it, and it is the time in the new IDs.
	Millis int64 `cbor:",omitzero"`
}

// Kind implements Change.
func (Truncate) Kind() string { return "truncate" }

func (c Truncate) apply(s *State) (*State, error) {
	t := s.Schema.Current(c.Table)
	if t == nil {
		return nil, helenus.Invalid("cannot truncate the table with id %s: it does not exist", c.Table)
	}
	tables := append([]*schema.Table{t}, s.Schema.ViewsOf(t)...)
	n := s.clone()
	if s.Level < Level3 {
		n.truncateInPlace(c.Millis, tables...)
		return n, nil
	}
	old := s.Schema.Keyspaces[t.Keyspace]
	if t.Staged {
		old = s.Schema.Staged[t.Keyspace]
	}
	ks := old
	for _, retired := range tables {
		ks = ks.WithTable(retired.Emptied(c.nextID(s, retired), c.nextID(s, t)))
	}
	if t.Staged {
		staged := maps.Clone(s.Schema.Staged)
		staged[ks.Name] = ks
		n.Schema = s.Schema.WithStaged(staged)
	} else {
		n.Schema = s.Schema.With(ks)
	}
	n.addDrops(c.Millis, old)
	return n.withBuilds(s.ViewBuilds), nil // the view of an empty table is complete
}

// nextID returns the ID of the generation after t: a timeuuid, as for a new table. It depends on the epoch, so the two
// histories of a metadata recovery never give one ID to different generations.
func (c Truncate) nextID(s *State, t *schema.Table) schema.TableID {
	hash := sha256.Sum256(binary.BigEndian.AppendUint64(slices.Clone(t.ID[:]), uint64(s.Epoch)))
	return types.TimeUUIDFromMicros(c.Millis*1000, [8]byte(hash[:8]))
}

// Retired reports whether a request that was planned in the given epoch names a generation of a table that s no longer
// has. The request must then have no effect there.
func (s *State) Retired(id schema.TableID, planned Epoch) bool {
	return s.Schema.Table(id) == nil || (planned < s.lastTruncation && planned < s.TruncatedAt(id))
}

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
			if s.Schema.Current(t.FirstID()) != nil && s.Retired(t.ID, earlier.Epoch) {
				return true
			}
		}
	}
	return false
}

// Truncation is the last TRUNCATE of a table by a release before 0.5.0, which removed the rows and kept the ID. So did
// CREATE ... WITH id, because a node that was down might still have had a dropped table with that ID. No such change is
// proposed any more, but a node may have missed one before its upgrade.
type Truncation struct {
	Table  schema.TableID
	Epoch  Epoch
	Millis int64 `cbor:",omitzero"` // see Truncate
}

// truncateInPlace records a Truncation of the tables in the epoch that is being built. It modifies s, which must be
// unpublished.
func (s *State) truncateInPlace(millis int64, tables ...*schema.Table) {
	s.Truncations = slices.Clone(s.Truncations)
	for _, t := range tables {
		i, ok := s.findTruncation(t.ID)
		if !ok {
			s.Truncations = slices.Insert(s.Truncations, i, Truncation{Table: t.ID})
		}
		s.Truncations[i].Epoch, s.Truncations[i].Millis = s.Epoch+1, millis
		s.keepTombstones(t.ID)
	}
}

func (s *State) findTruncation(id schema.TableID) (int, bool) {
	return slices.BinarySearchFunc(s.Truncations, id,
		func(t Truncation, id schema.TableID) int { return compareTables(t.Table, id) })
}

// TruncatedAt returns the epoch of a table's Truncation, or 0 if it has none.
func (s *State) TruncatedAt(id schema.TableID) Epoch {
	if i, ok := s.findTruncation(id); ok {
		return s.Truncations[i].Epoch
	}
	return 0
}

// LastTruncation returns the epoch of the latest Truncation, or 0.
func (s *State) LastTruncation() Epoch { return s.lastTruncation }

// finishTruncations removes the entries of retired tables from s.Truncations, and computes s.lastTruncation.
func (s *State) finishTruncations() {
	gone := func(t Truncation) bool { return s.Schema.Table(t.Table) == nil }
	if slices.ContainsFunc(s.Truncations, gone) {
		s.Truncations = slices.DeleteFunc(slices.Clone(s.Truncations), gone)
	}
	s.lastTruncation = 0
	for _, t := range s.Truncations {
		s.lastTruncation = max(s.lastTruncation, t.Epoch)
	}
}
