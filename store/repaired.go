package store

import (
	"context"
	"errors"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/sstable"
)

// MarkRepaired sets the repairedAt field of a table's SSTables, as Cassandra's incremental repair does. times gives,
// for each token, the time in Unix seconds up to which the token is known to be repaired. An SSTable is marked if it
// was written before that time for all of its keys.
//
// Helenus's own repair does not rely on repairedAt. The field is set for operators, for only_purge_repaired_tombstones,
// and in case the SSTables are moved to Cassandra.
func (s *Store) MarkRepaired(ctx context.Context, id schema.TableID, times token.Times) error {
	var errs []error
	for f := range s.readableFiles(id) {
		if f.RepairedAt() != 0 {
			continue
		}
		if at := times.LeastBetween(f.FirstKey().Prefix, f.LastKey().Prefix); f.Created() < at {
			errs = append(errs, f.SetRepairedAt(at*1000))
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return errors.Join(errs...)
}

// PendingRepairs describes SSTables that Cassandra had assigned to an unfinished incremental repair before they were
// imported.
type PendingRepairs struct {
	Files    int
	Bytes    int64 // on disk
	Sessions [][16]byte
}

// PendingRepairs describes those SSTables of a table that are pending repair and overlap ranges. Nil ranges mean the
// whole ring.
func (s *Store) PendingRepairs(id schema.TableID, ranges []token.Range) (out PendingRepairs) {
	_ = s.eachPendingRepair(id, ranges, func(f *sstable.Table) error {
		out.Files++
		out.Bytes += f.Bytes()
		if session := f.PendingRepair(); !slices.Contains(out.Sessions, session) {
			out.Sessions = append(out.Sessions, session)
		}
		return nil
	})
	return out
}

// EndPendingRepairs marks the SSTables that PendingRepairs describes as unrepaired, so that they are compacted with the
// table's other SSTables again.
func (s *Store) EndPendingRepairs(id schema.TableID, ranges []token.Range) error {
	defer s.Compactor.wake()
	return s.eachPendingRepair(id, ranges, func(f *sstable.Table) error { return f.SetRepairedAt(0) })
}

func (s *Store) eachPendingRepair(id schema.TableID, ranges []token.Range, visit func(*sstable.Table) error) error {
	var errs []error
	for f := range s.readableFiles(id) {
		if f.PendingRepair() == ([16]byte{}) {
			continue
		}
		if ranges == nil || slices.ContainsFunc(ranges, func(r token.Range) bool { return f.Overlaps(r) }) {
			errs = append(errs, visit(f))
		}
	}
	return errors.Join(errs...)
}
