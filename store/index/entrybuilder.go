package index

import (
	"context"
	"errors"

	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/vfs"
)

// sortingName is the prefix of the temporary files and directories of external sorts.
const sortingName = "sorting-"

// entryBuilder builds the entries of one index for one SSTable. It sorts them in memory, and falls back to an external
// merge sort if they exceed Options.SortBytes.
type entryBuilder struct {
	t    *Set
	x    *Index
	f    *sstable.Table
	dir  string // the temporary directory that holds the sorted runs
	m    *memtable.Memtable
	runs []*sstable.Table // sorted entries that did not fit into memory
	keys int64            // terms in all runs
}

func (b *entryBuilder) build(ctx context.Context) (err error) {
	fsys := b.t.storage.opts.FS
	b.dir = entriesDir(b.f.Dir(), b.x) + "/" + sortingName + b.f.Descriptor().String()
	if err := vfs.RemoveAll(fsys, b.dir); err != nil {
		return err
	}
	b.resetMemtable()
	defer func() {
		b.m.Unref()
		if len(b.runs) == 0 {
			return
		}
		for _, f := range b.runs {
			err = errors.Join(err, f.Unref())
		}
		err = errors.Join(err, vfs.RemoveAll(fsys, b.dir))
	}()
	if err := b.feed(ctx); err != nil {
		return err
	}
	if len(b.runs) == 0 {
		return b.t.writeEntries(b.x, b.f.Dir(), b.f.Descriptor(), b.m)
	}
	if err := b.spill(); err != nil {
		return err
	}
	var from []row.Partitions
	for _, f := range b.runs {
		from = append(from, f.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{Sequential: true}))
	}
	merged := row.MergePartitions(Partitioner{}.CompareTie, false, from...)
	return b.t.writeEntrySet(b.x, b.f.Dir(), b.f.Descriptor(), b.keys, merged)
}

func (b *entryBuilder) resetMemtable() {
	if b.m != nil {
		b.m.Unref()
	}
	b.m = memtable.New(memtable.Options{Partitioner: Partitioner{}, Shards: 1})
}

// feed reads the rows of the SSTable and adds their entries.
func (b *entryBuilder) feed(ctx context.Context) error {
	t := b.t.def.Load()
	ps := b.f.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{Sequential: true, Table: t})
	feed := new(Feed)
	feed.Begin(b.x, func(u *row.Update) error {
		if b.m.Bytes() > b.t.storage.opts.SortBytes {
			if err := b.spill(); err != nil {
				return err
			}
		}
		return b.m.Apply(u)
	})
	for {
		p, err := ps.Next()
		if err == nil && p != nil {
			if err = feed.Partition(t, p); err == nil {
				err = ctx.Err()
			}
		}
		if p == nil || err != nil {
			return errors.Join(err, ps.Close())
		}
	}
}

// spill writes the entries in memory to disk as another run.
func (b *entryBuilder) spill() error {
	s := b.t.storage
	if err := s.opts.FS.MkdirAll(b.dir); err != nil {
		return err
	}
	d := sstable.Descriptor{Version: sstable.VersionFor(0), ID: sstable.SequenceID(uint64(len(b.runs) + 1))}
	keys := int64(b.m.Partitions())
	if _, err := sstable.Write(sstable.WriterOptions{
		FS:          s.opts.FS,
		Dir:         b.dir,
		Table:       b.x.Table,
		Partitioner: Partitioner{},
		Descriptor:  d,
		Keys:        keys,
		HostID:      s.opts.HostID,
		Limits:      s.opts.Limits,
	}, b.m.All(b.x.Table)); err != nil {
		return err
	}
	f, err := sstable.Open(sstable.OpenOptions{
		FS:          s.opts.FS,
		Dir:         b.dir,
		Descriptor:  d,
		Table:       b.x.Table,
		Partitioner: Partitioner{},
		Cache:       s.opts.Cache,
		Limits:      s.opts.Limits,
	})
	if err != nil {
		return err
	}
	b.runs, b.keys = append(b.runs, f), b.keys+keys
	b.resetMemtable()
	return nil
}
