package store

import (
	"cmp"
	"context"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/sstable"
)

// LargestPartitions returns up to count of a table's largest partitions, the largest first. A partition qualifies if it
// has at least minBytes in one SSTable, and its size is the sum over all SSTables.
//
// The histograms show which SSTables have the largest partitions, so at most count indexes are read, and each only
// once.
func (s *Store) LargestPartitions(
	ctx context.Context, id schema.TableID, minBytes int64, count int,
) ([]sstable.PartitionSize, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	held, err := t.acquireFiles(anyFile)
	if err != nil {
		return nil, err
	}
	defer t.releaseFiles(held)

	files := slices.DeleteFunc(slices.Clone(held), func(f *sstable.Table) bool { return f.Corruption() != nil })
	slices.SortStableFunc(files, func(a, b *sstable.Table) int {
		return cmp.Compare(b.Meta().PartitionSizes.Max(), a.Meta().PartitionSizes.Max())
	})

	var out []sstable.PartitionSize
	seen := map[string]bool{}
	for _, f := range files[:min(count, len(files))] {
		largest, err := f.LargestPartitions(ctx, minBytes, count)
		if err != nil {
			return nil, err
		}
		for _, p := range largest {
			if seen[string(p.Key)] {
				continue
			}
			seen[string(p.Key)] = true
			key := row.Key{Prefix: s.opts.Partitioner.Prefix(p.Key), Bytes: p.Key}
			p.Bytes, err = partitionBytes(files, key)
			if err != nil {
				return nil, err
			}
			out = sstable.KeepLargest(out, p, count)
		}
	}
	return out, nil
}

func partitionBytes(files []*sstable.Table, k row.Key) (sum int64, err error) {
	for _, f := range files {
		if !f.Covers(k) {
			continue
		}
		n, err := f.PartitionBytes(k)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}
