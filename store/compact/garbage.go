package compact

import (
	"bytes"
	"errors"
	"slices"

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
	versions versionFinder
	sources  []row.Partition
	merger   row.Merger
	shadow   row.Shadow
	other    row.Partition // the version in Others of the current partition; nil if there is none
}

func (j *Job) withoutGarbage(ps row.Partitions) row.Partitions {
	filter := *j.allRows()
	filter.Slices = []row.Slice{extentOf(j.Inputs)}
	return &unshadowed{Partitions: ps, versions: versionFinder{job: j, filter: filter},
		shadow: row.Shadow{Cells: j.Garbage == GarbageCells}}
}

// MayShadow reports whether an SSTable may delete or overwrite anything in the inputs. The others need not be read,
// which spares an SSTable the larger and older ones below it, and a time window the rows of the other windows.
func MayShadow(t *sstable.Table, inputs []*sstable.Table) bool {
	return slices.ContainsFunc(inputs, func(in *sstable.Table) bool {
		return t.Meta().MaxTimestamp >= in.Meta().MinTimestamp && spanOf(t).overlaps(spanOf(in)) &&
			!t.Extent().Misses([]row.Slice{extentOf([]*sstable.Table{in})})
	})
}

// extentOf returns a slice that has all rows of the SSTables.
func extentOf(tables []*sstable.Table) (all row.Slice) {
	for i, t := range tables {
		e := t.Extent()
		if !e.Known() {
			return row.Slice{}
		}
		if i == 0 || bytes.Compare(e.Start, all.Start) < 0 {
			all.Start = e.Start
		}
		if i == 0 || bytes.Compare(e.End, all.End) > 0 {
			all.End = e.End
		}
	}
	return all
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

	u.sources, err = u.versions.find(u.sources[:0], p.Key())
	if err != nil {
		return nil, err
	}
	if len(u.sources) == 0 {
		return p, nil
	}
	u.other = u.merger.Reset(false, u.sources)
	return u.shadow.Reset(p, u.other)
}

// appendVersions opens a partition in each SSTable that has it. After an error, all of dst is closed.
func (j *Job) appendVersions(
	dst []row.Partition, tables []*sstable.Table, key row.Key, filter *row.Filter,
) ([]row.Partition, error) {
	for _, t := range tables {
		p, err := t.Get(key, filter, sstable.ReadOptions{Table: j.Table})
		if err != nil {
			return nil, errors.Join(err, closeAll(dst))
		}
		if p != nil {
			dst = append(dst, p)
		}
	}
	return dst, nil
}

func closeAll(versions []row.Partition) (err error) {
	for _, p := range versions {
		err = errors.Join(err, p.Close())
	}
	return err
}

func (u *unshadowed) closeOther() (err error) {
	if u.other != nil {
		err = u.other.Close()
		u.other = nil
	}
	return err
}

// Close implements row.Partitions.
func (u *unshadowed) Close() error {
	return errors.Join(u.closeOther(), u.versions.close(), u.Partitions.Close())
}
