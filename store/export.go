package store

import (
	"context"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// Export returns all of a table's data in the given ranges at once. It flushes first, so the result contains every
// write that completed before the call. The caller must close it.
func (s *Store) Export(ctx context.Context, id schema.TableID, ranges []token.Range) (*transfer.Export, error) {
	if err := s.Flush(ctx, id); err != nil {
		return nil, err
	}
	return s.ExportUnit(ctx, id, ranges, nil, 0)
}

// ExportUnit is like Export, but does not flush. If unitBytes is not 0, it exports only one unit from the start of the
// ranges, and Export.Through says how far it got. A unit has about unitBytes, or up to UnitStretch times as much if it
// can then end between SSTables. It is smaller if the disk is nearly full. later are further ranges that only count
// towards Export.RestBytes.
//
// A receiver must take all data of a token from one Export. If it mixed two, it could keep a row from the first and
// miss its tombstone, which a compaction has purged in between.
func (s *Store) ExportUnit(
	ctx context.Context, id schema.TableID, ranges, later []token.Range, unitBytes int64,
) (*transfer.Export, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	v := t.acquireVersion()
	if v == nil {
		return nil, errDropped(id)
	}

	// The receiver would assume that the data includes every write that this replica has acknowledged.
	if v.loss.RefusesRanges(ranges) {
		v.release()
		return nil, &LossError{t.def.Load()}
	}
	files := v.acquireFiles(anyFile)
	v.release()

	var through token.Token
	if unitBytes > 0 {
		mostBytes := s.pinnableBytes(unitBytes)
		leastBytes := max(1, min(unitBytes, mostBytes/2))
		through = sstable.Cut(files, s.opts.Partitioner, token.Normalize(ranges), leastBytes, mostBytes)
	}
	rest := token.Subtract(ranges, []token.Range{{Right: through}})
	restBytes := sstable.ExcerptBytes(files, slices.Concat(rest, later))

	e, err := transfer.NewExport(ctx, t.forTransfer(), files, token.Subtract(ranges, rest))
	if err != nil {
		return nil, err
	}
	e.Through, e.RestBytes = through, restBytes
	return e, nil
}

// ExportBytes returns the disk space that the receiver of an Export would need, without flushing. The memtables count
// with the share that the ranges have in those of the node. A table that does not exist has none.
func (s *Store) ExportBytes(id schema.TableID, ranges []token.Range) int64 {
	t := s.table(id)
	if t == nil {
		return 0
	}
	v := t.acquireVersion()
	if v == nil {
		return 0
	}
	unflushedBytes := t.stats(v).MemtableBytes
	files := v.acquireFiles(anyFile)
	v.release()
	defer t.releaseFiles(files)

	share := s.shareOfRing(ranges)
	if owned := s.shareOfRing(s.opts.Cluster.Owned(t.def.Load())); owned > 0 {
		share = min(share/owned, 1)
	}
	return sstable.ExcerptBytes(files, ranges) + int64(share*float64(unflushedBytes))
}

func (s *Store) shareOfRing(ranges []token.Range) (share float64) {
	for _, r := range ranges {
		share += s.opts.Partitioner.Share(r.Left, r.Right)
	}
	return share
}

// UnitStretch is the ratio between the largest and the usual size of a unit.
const UnitStretch = 4

// pinnableBytes returns the largest size of a unit. A compaction cannot free the SSTables of a unit while it is being
// sent, so a unit takes at most half of the free space. Even a full disk allows an eighth of unitBytes, because
// smaller units would consist of fragments of SSTables.
func (s *Store) pinnableBytes(unitBytes int64) int64 {
	free, reserve, _ := s.Space() // a disk that cannot be examined counts as full
	return min(UnitStretch*unitBytes, max((free-reserve)/2, unitBytes/8))
}
