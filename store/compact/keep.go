package compact

import (
	"math"

	"helenus/store/row"
)

// KeepRow reports whether a row stays. It must decide by the row's key and clustering, because it sees each SSTable's
// version of the row separately, and a large row in pieces. An error ends the compaction. It must be safe for
// concurrent use.
type KeepRow func(partitionKey []byte, r *row.Row) (bool, error)

// RowHorizon returns the timestamp before which a row is obsolete, in Unix microseconds. A compaction purges such a row
// as if it had been deleted, so the row needs no tombstone. The result for a row must never decrease, and the function
// must be safe for concurrent use.
type RowHorizon func(partitionKey []byte, c row.Clustering) int64

// rowFilter reports whether a row of the merged inputs is written.
type rowFilter func(k row.Key, r *row.Row) (bool, error)

// rowFilter combines the job's Keep and RowHorizon, or returns nil if it has neither. maxPurgeable is as in
// row.Purger.MaxPurgeable.
func (j *Job) rowFilter(maxPurgeable func(row.Key) int64) rowFilter {
	if j.Keep == nil && j.RowHorizon == nil {
		return nil
	}

	return func(k row.Key, r *row.Row) (bool, error) {
		if j.Keep != nil {
			if keep, err := j.Keep(k.Bytes, r); !keep || err != nil {
				return false, err
			}
		}
		if j.RowHorizon == nil {
			return true, nil
		}

		// As with a tombstone, an older version in another SSTable would take the place of the purged one.
		newest, err := newestTimestamp(r)
		isPurgeable := newest < j.RowHorizon(k.Bytes, r.Clustering) && newest < maxPurgeable(k)
		return !isPurgeable, err
	}
}

// newestTimestamp returns the greatest timestamp of a row's marker, deletions and cells.
func newestTimestamp(r *row.Row) (int64, error) {
	newest := max(r.Liveness.Timestamp, r.Deletion.Timestamp)
	for _, c := range r.Complex {
		newest = max(newest, c.Deletion.Timestamp)
	}

	err := r.EachPiece(func(cells []row.Cell) error {
		for i := range cells {
			newest = max(newest, cells[i].Timestamp)
		}
		return nil
	})
	if err != nil {
		return math.MaxInt64, err
	}
	return newest, nil
}

// keptRows leaves out the rows that keep rejects. It may return empty partitions.
type keptRows struct {
	row.Partitions
	one keptPartition
}

// Next implements row.Partitions.
func (k *keptRows) Next() (row.Partition, error) {
	p, err := k.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	k.one.Partition = p
	return &k.one, nil
}

type keptPartition struct {
	row.Partition
	keep rowFilter
}

// Next implements row.Partition.
func (p *keptPartition) Next() (*row.Unfiltered, error) {
	for {
		u, err := p.Partition.Next()
		if u == nil || u.Row == nil || err != nil {
			return u, err
		}
		keep, err := p.keep(p.Key(), u.Row)
		if err != nil {
			return nil, err
		}
		if keep {
			return u, nil
		}
	}
}
