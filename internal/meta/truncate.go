package meta

import (
	"encoding/hex"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
)

// TRUNCATE is an entry in the metadata log. Each node deletes the table's data before it starts to use a State that
// includes the entry. From then on, it refuses writes to the table whose coordinator was still at an earlier epoch. As
// a result, data written after the TRUNCATE is kept, and a node that was down cannot bring older data back.
// docs/design/writes.md has the details.

// Truncation is the last TRUNCATE of a table.
type Truncation struct {
	Table  schema.TableID
	Epoch  Epoch
	Millis int64 `cbor:",omitzero"` // see Truncate
	// CreatedMillis is the time of a CREATE with the property id, which the table's ID then does not show. It is set
	// from Level3 on.
	CreatedMillis int64 `cbor:",omitzero"`
}

// Truncate truncates a table and its materialized views.
type Truncate struct {
	Table schema.TableID
	// Millis is the proposer's time, after which all nodes name their automatic snapshots. It may be 0.
	Millis int64 `cbor:",omitzero"`
}

// Kind implements Change.
func (Truncate) Kind() string { return "truncate" }

func (c Truncate) apply(s *State) (*State, error) {
	t := s.Schema.Table(c.Table)
	if t == nil {
		return nil, helenus.Invalid("cannot truncate the table with id %s: it does not exist",
			hex.EncodeToString(c.Table[:]))
	}
	n := s.clone()
	n.truncate(c.Millis, append([]*schema.Table{t}, s.Schema.ViewsOf(t)...)...)
	return n, nil
}

// truncate records a truncation of the tables in the epoch that is being built. It modifies s, which must be
// unpublished.
func (s *State) truncate(millis int64, tables ...*schema.Table) {
	s.Truncations = slices.Clone(s.Truncations)
	for _, t := range tables {
		i, ok := s.findTruncation(t.ID)
		if !ok {
			s.Truncations = slices.Insert(s.Truncations, i, Truncation{Table: t.ID})
		}
		s.Truncations[i].Epoch, s.Truncations[i].Millis = s.Epoch+1, millis
		s.keepTombstones(t.ID)
		s.forgetLoads(func(id schema.TableID) bool { return id == t.ID })
	}
}

func (s *State) findTruncation(id schema.TableID) (int, bool) {
	return slices.BinarySearchFunc(s.Truncations, id,
		func(t Truncation, id schema.TableID) int { return compareTables(t.Table, id) })
}

// TruncatedAt returns the epoch in which a table was last truncated, or 0 if it never was.
func (s *State) TruncatedAt(id schema.TableID) Epoch {
	if i, ok := s.findTruncation(id); ok {
		return s.Truncations[i].Epoch
	}
	return 0
}

// LastTruncation returns the epoch in which any table was last truncated.
func (s *State) LastTruncation() Epoch { return s.lastTruncation }

// finishTruncations removes the entries of dropped tables from s.Truncations, and computes s.lastTruncation.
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
