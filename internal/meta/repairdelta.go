package meta

import (
	"errors"
	"fmt"
	"slices"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// repairDelta is the difference between the repair times of two States. A backup stores it instead of the later State.
// Its size depends on the ranges that were repaired, and not on the size of the ring.
type repairDelta struct {
	// Changed has the records that are new or differ. Their lists are indexes into Edits.
	Changed []encodedRepairRecord
	Edits   []timesEdit
	Removed []schema.TableID `cbor:",omitzero"`
	// PurgeRecords is copied from the later State, because repairs lift their caps.
	PurgeRecords []PurgeRecord `cbor:",omitzero"`
}

// timesEdit turns one token.Times into another. Both fields are sorted by token.
type timesEdit struct {
	Set     []token.Step  `cbor:",omitzero"`
	Deleted []token.Token `cbor:",omitzero"` // the Left of steps
}

func editBetween(from, to []token.Step) (e timesEdit) {
	for _, step := range to {
		for len(from) > 0 && from[0].Left.Less(step.Left) {
			e.Deleted = append(e.Deleted, from[0].Left)
			from = from[1:]
		}
		existed := len(from) > 0 && from[0].Left == step.Left
		if !existed || from[0].Time != step.Time {
			e.Set = append(e.Set, step)
		}
		if existed {
			from = from[1:]
		}
	}
	for _, step := range from {
		e.Deleted = append(e.Deleted, step.Left)
	}
	return e
}

func (e timesEdit) apply(from token.Times) token.Times {
	if len(e.Set)+len(e.Deleted) == 0 {
		return from
	}
	steps := make([]token.Step, 0, len(from.Steps)+len(e.Set))
	for _, step := range from.Steps {
		for len(e.Set) > 0 && e.Set[0].Left.Less(step.Left) {
			steps = append(steps, e.Set[0])
			e.Set = e.Set[1:]
		}
		switch {
		case len(e.Deleted) > 0 && e.Deleted[0] == step.Left:
			e.Deleted = e.Deleted[1:]
		case len(e.Set) == 0 || e.Set[0].Left != step.Left: // otherwise the next pass adds its replacement
			steps = append(steps, step)
		}
	}
	return token.Times{Steps: append(steps, e.Set...)}
}

// sameAs reports whether two records store the same values.
func (r *RepairRecord) sameAs(other *RepairRecord) bool {
	return r.Table == other.Table && r.Since == other.Since && r.Earlier == other.Earlier &&
		r.Times.Equal(other.Times) && r.Released.Equal(other.Released) && r.Cutoffs.Equal(other.Cutoffs) &&
		r.Discarded.Equal(other.Discarded)
}

// EncodeRepairDelta appends what State.WithRepairDeltas needs to turn the repair times of before into the repair times
// of s.
func EncodeRepairDelta(dst []byte, before, s *State) []byte {
	d := repairDelta{PurgeRecords: s.PurgeRecords}
	indexes := map[[2]token.TimesID]uint32{} // tables that share their times also share the edit
	index := func(from, to token.Times) uint32 {
		key := [2]token.TimesID{from.ID(), to.ID()}
		if _, known := indexes[key]; !known {
			indexes[key] = uint32(len(d.Edits))
			d.Edits = append(d.Edits, editBetween(from.Steps, to.Steps))
		}
		return indexes[key]
	}

	for _, r := range s.RepairRecords {
		if old := before.repairRecord(r.Table); !r.sameAs(&old) {
			d.Changed = append(d.Changed, encodedRepairRecord{
				Table:     r.Table,
				Times:     index(old.Times, r.Times),
				Released:  index(old.Released, r.Released),
				Cutoffs:   index(old.Cutoffs, r.Cutoffs),
				Discarded: index(old.Discarded, r.Discarded),
				Since:     r.Since,
				Earlier:   r.Earlier,
			})
		}
	}

	for _, old := range before.RepairRecords {
		if _, kept := s.findRepairRecord(old.Table); !kept {
			d.Removed = append(d.Removed, old.Table)
		}
	}

	return codec.Append(dst, &d)
}

// WithRepairDeltas returns s with the repair times of a later State. deltas are the results of EncodeRepairDelta for
// every change of the repair times in between, oldest first.
func (s *State) WithRepairDeltas(deltas [][]byte) (*State, error) {
	n := s.clone()
	n.RepairRecords = slices.Clone(s.RepairRecords)
	for _, encoded := range deltas {
		var d repairDelta
		err := decode(encoded, &d)
		if err == nil {
			err = d.applyTo(n)
		}
		if err != nil {
			return nil, fmt.Errorf("meta: decode a change of the repair times: %w", err)
		}
	}
	if err := n.validate(); err != nil {
		return nil, fmt.Errorf("meta: apply the changes of the repair times: %w", err)
	}
	derived := derivedTimes{}
	for i, r := range n.RepairRecords {
		n.RepairRecords[i] = derived.with(r, r.Times, r.Since)
	}
	return n, nil
}

// applyTo modifies s, which must be unpublished. It does not compute the derived fields of the records.
func (d *repairDelta) applyTo(s *State) error {
	type application struct {
		from token.TimesID
		edit uint32
	}
	results := map[application]token.Times{} // tables that shared their times still do
	edited := func(from token.Times, edit uint32) token.Times {
		key := application{from.ID(), edit}
		if _, known := results[key]; !known {
			results[key] = d.Edits[edit].apply(from)
		}
		return results[key]
	}

	for _, c := range d.Changed {
		if int(max(c.Times, c.Released, c.Cutoffs, c.Discarded)) >= len(d.Edits) {
			return errors.New("an edit is missing")
		}
		i, found := s.findRepairRecord(c.Table)
		if !found {
			s.RepairRecords = slices.Insert(s.RepairRecords, i, RepairRecord{Table: c.Table})
		}

		r := &s.RepairRecords[i]
		r.Times = edited(r.Times, c.Times)
		r.Released = edited(r.Released, c.Released)
		r.Cutoffs = edited(r.Cutoffs, c.Cutoffs)
		r.Discarded = edited(r.Discarded, c.Discarded)
		r.Since = c.Since
		r.Earlier = c.Earlier
	}

	s.RepairRecords = slices.DeleteFunc(s.RepairRecords,
		func(r RepairRecord) bool { return slices.Contains(d.Removed, r.Table) })
	s.PurgeRecords = d.PurgeRecords
	return nil
}
