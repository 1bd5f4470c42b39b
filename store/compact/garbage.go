package compact

import (
	"errors"

	"helenus/store/row"
	"helenus/store/sstable"
)

// Garbage says which data a compaction removes because SSTables outside it make that data unreachable. An ordinary
// compaction removes only what its own inputs delete or overwrite.
type Garbage uint8

// The granularities of ctl garbagecollect.
const (
	KeepGarbage  Garbage = iota
	GarbageRows          // deleted partitions and rows
	GarbageCells         // also overwritten and deleted cells
)

// unshadowed removes from each partition what the job's Others delete or overwrite. This cannot resurrect anything:
// the data that wins stays in its SSTable, and a tombstone there cannot be purged while older data remains here.
type unshadowed struct {
	row.Partitions
	job     *Job
	filter  row.Filter
	tables  []*sstable.Table
	sources []row.Partition
	merger  row.Merger
	shadow  row.Shadow
	other   row.Partition // the version in Others of the current partition; nil if there is none
}

func (j *Job) withoutGarbage(ps row.Partitions) row.Partitions {
	return &unshadowed{Partitions: ps, job: j, filter: *j.allRows(),
		shadow: row.Shadow{Cells: j.Garbage == GarbageCells}}
}

// Next implements row.Partitions. It may return empty partitions.
func (u *unshadowed) Next() (row.Partition, error) {
	if err := u.closeOther(); err != nil {
		return nil, err
	}
	p, err := u.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	u.tables, u.sources = u.job.Others.At(u.tables[:0], p.Key()), u.sources[:0]
	for _, t := range u.tables {
		source, err := t.Get(p.Key(), &u.filter, sstable.ReadOptions{Table: u.job.Table})
		if err != nil {
			for _, opened := range u.sources {
				err = errors.Join(err, opened.Close())
			}
			return nil, err
		}
		if source != nil {
			u.sources = append(u.sources, source)
		}
	}
	if len(u.sources) == 0 {
		return p, nil
	}
	u.other = u.merger.Reset(false, u.sources)
	return u.shadow.Reset(p, u.other)
}

func (u *unshadowed) closeOther() (err error) {
	if u.other != nil {
		err, u.other = u.other.Close(), nil
	}
	return err
}

// Close implements row.Partitions.
func (u *unshadowed) Close() error { return errors.Join(u.closeOther(), u.Partitions.Close()) }
