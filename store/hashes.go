package store

import (
	"context"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Hash returns one hash for each leaf of the request's grids; see repairhash.Hasher.Hash.
func (s *Store) Hash(ctx context.Context, q *repairhash.Request) (h *repairhash.Hashes, err error) {
	t := s.table(q.Table.ID)
	if t == nil {
		return nil, errDropped(q.Table.ID)
	}
	var ranges []token.Range
	for _, g := range q.Grids {
		ranges = append(ranges, g.Range)
	}
	class := elastic.Repair
	if q.ForStream {
		class = elastic.Streaming
	}
	s.opts.Scheduler.Run(class, func() { h, err = s.hasher.Hash(ctx, t.forHashing(ranges), q) })
	return h, err
}

func (t *table) forHashing(ranges []token.Range) repairhash.Table {
	return repairhash.Table{Dir: t.dirs[0], Version: func() (repairhash.Version, error) {
		// The memtables, the SSTables and the reads all come from one version. With separate versions, a write that is
		// flushed in between could be in neither list, and an outdated saved hash would hide it.
		v := t.acquireVersion()
		if v == nil {
			return repairhash.Version{}, errDropped(t.id)
		}
		if err := v.checkReadable(ranges); err != nil {
			v.release()
			return repairhash.Version{}, err
		}
		out := repairhash.Version{Files: v.runs, Release: v.release}
		for _, g := range v.memtables() {
			out.Memtables = append(out.Memtables, g.memtable)
		}
		out.Read = func(def *schema.Table, ranges []token.Range, now int64, files *sstable.Runs) row.Partitions {
			return t.readRanges(RangesCommand(def, ranges, now), ranges, v, files)
		}
		return out, nil
	}}
}
