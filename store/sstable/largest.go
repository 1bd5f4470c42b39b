package sstable

import (
	"bytes"
	"context"
	"slices"
	"sort"

	"helenus/store/row"
)

// PartitionSize is a partition key with the uncompressed size of its partition.
type PartitionSize struct {
	Key   []byte
	Bytes int64
}

// KeepLargest inserts a copy of p into a list that is sorted by descending size, and keeps the first count entries.
func KeepLargest(list []PartitionSize, p PartitionSize, count int) []PartitionSize {
	at := sort.Search(len(list), func(i int) bool { return list[i].Bytes < p.Bytes })
	if at >= count {
		return list
	}
	list = slices.Insert(list, at, PartitionSize{bytes.Clone(p.Key), p.Bytes})
	return list[:min(len(list), count)]
}

// largestPartitions is a result of Table.LargestPartitions with its arguments.
type largestPartitions struct {
	minBytes int64
	count    int
	list     []PartitionSize
}

// LargestPartitions returns up to count partitions of at least minBytes, the largest first. If the SSTable may have
// any, the first call reads all of Index.db. The caller must not modify the result.
func (t *Table) LargestPartitions(ctx context.Context, minBytes int64, count int) ([]PartitionSize, error) {
	if t.openErr != nil || t.meta.PartitionSizes.Max() < minBytes {
		return nil, t.openErr
	}
	if known := t.largest.Load(); known != nil && known.minBytes == minBytes && known.count == count {
		return known.list, nil
	}
	out := &largestPartitions{minBytes: minBytes, count: count}
	var key []byte
	var start int64
	endAt := func(end int64) { // a partition ends where the next one starts
		if end-start >= max(minBytes, 1) {
			out.list = KeepLargest(out.list, PartitionSize{key, end - start}, count)
		}
	}
	err := t.eachEntry(func(_ int64, e *indexEntry, _ uint64) error {
		endAt(e.dataPos)
		key = append(key[:0], e.key...)
		start = e.dataPos
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	endAt(t.data.size)
	t.largest.Store(out)
	return out.list, nil
}

// PartitionBytes returns the uncompressed size of a partition, or 0 if the SSTable does not have it. It reads no rows.
func (t *Table) PartitionBytes(k row.Key) (int64, error) {
	if t.openErr != nil || !t.MayContain(k) {
		return 0, t.openErr
	}
	start, err := t.offsetOf(row.Bound{Key: k, HasKey: true, Inclusive: true})
	if err != nil {
		return 0, err
	}
	end, err := t.offsetOf(row.Bound{Key: k, HasKey: true})
	return end - start, err
}
