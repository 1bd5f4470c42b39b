package store

import (
	"cmp"
	"context"
	"math/rand/v2"

	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/sstable"
)

// sampledPartitions is the size of the sample of SamplePartitions. Each SSTable adds at least one partition.
const sampledPartitions = 128

// SamplePartitions calls visit with random partitions of a table's SSTables, which are chosen by their sizes, and with
// the bytes on disk that each stands for. A partition is one SSTable's version or a part of that, and has whole rows.
// The same SSTables give the same sample, which the block cache then has. Corrupt SSTables are left out.
func (s *Store) SamplePartitions(
	ctx context.Context, id schema.TableID, visit func(p row.Partition, bytes float64) error,
) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return err
	}
	defer t.releaseFiles(files)

	var total int64
	for _, f := range files {
		total += f.Bytes()
	}

	for _, f := range files {
		if f.Corruption() != nil {
			continue
		}

		limits := sstable.ProbeLimits{Probes: 1 + int(sampledPartitions*f.Bytes()/total), Keys: 1, Bytes: 1 << 16}
		probes, err := f.Probes(ctx, limits, rand.New(rand.NewPCG(0, uint64(f.Bytes()))))
		if err != nil {
			return err
		}
		for _, probe := range probes {
			if err := t.visitProbe(f, probe, visit); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *table) visitProbe(f *sstable.Table, probe sstable.Probe, visit func(row.Partition, float64) error) error {
	for _, part := range probe.Parts {
		p, err := f.Get(part.Key, &row.Filter{Slices: []row.Slice{part.Rows}}, sstable.ReadOptions{Table: t.def.Load()})
		if err != nil {
			return err
		}
		if p == nil {
			continue
		}

		err = visit(p, probe.Share*float64(f.Bytes())/float64(len(probe.Parts)))
		if err = cmp.Or(err, p.Close()); err != nil {
			return err
		}
	}
	return nil
}
