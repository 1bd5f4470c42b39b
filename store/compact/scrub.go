package compact

import (
	"context"

	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Scrub replaces a corrupt SSTable with one that holds its readable partitions, leaving out the partitions in except,
// which must be normalized. It purges nothing. lost is called for each unreadable partition; if it returns an error,
// nothing is changed.
func Scrub(
	ctx context.Context, j *Job, except []token.Range, lost func(key []byte, err error) error,
) (*Result, error) {
	return j.replace(sstable.OpScrub, func(txn *sstable.Txn) ([]sstable.Descriptor, error) {
		ps, err := j.Inputs[0].Salvage(j.Table, lost)
		if err != nil {
			return nil, err
		}
		ps = &cancellable{Partitions: ps, ctx: ctx, progress: &progress{job: j}}
		return j.write(j.writerOptions(ctx, txn), &outsideRanges{ps, j.Partitioner, except})
	})
}

// outsideRanges skips the partitions in some normalized ranges.
type outsideRanges struct {
	row.Partitions
	partitioner token.Partitioner
	ranges      []token.Range // ranges that end before the current partition have been removed
}

// Next implements row.Partitions.
func (o *outsideRanges) Next() (row.Partition, error) {
	for {
		p, err := o.Partitions.Next()
		if p == nil || err != nil {
			return nil, err
		}
		at := o.partitioner.Token(p.Key().Bytes)
		o.ranges = rangesFrom(o.ranges, at)
		if len(o.ranges) == 0 || !o.ranges[0].Contains(at) {
			return p, nil
		}
		if err := p.Close(); err != nil {
			return nil, err
		}
	}
}
