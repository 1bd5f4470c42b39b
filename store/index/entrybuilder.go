package index

import (
	"context"
	"errors"
	"slices"

	"helenus/internal/vfs"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// SortingPrefix is the prefix of the temporary files and directories of external sorts.
const SortingPrefix = "sorting-"

// entryBuilder builds the entries of one index for one SSTable. It sorts them in memory, and falls back to an external
// merge sort if they exceed Options.SortBytes.
type entryBuilder struct {
	set             *Set
	index           *Index
	file            *sstable.Table
	dir             string // the temporary directory that holds the sorted runs
	memtable        *memtable.Memtable
	runs            []*sstable.Table // sorted entries that did not fit into memory
	spills, written int              // how many runs were written from memory, and how many in all
}

func (b *entryBuilder) build(ctx context.Context) (err error) {
	fsys := b.set.storage.opts.FS
	b.dir = entriesDir(b.file.Dir(), b.index) + "/" + SortingPrefix + b.file.Descriptor().String()
	if err := vfs.RemoveAll(fsys, b.dir); err != nil {
		return err
	}
	b.resetMemtable()
	defer func() {
		b.memtable.Unref()
		if b.written == 0 {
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
		return b.set.writeEntries(b.index, b.file, b.memtable)
	}
	if err := b.spill(); err != nil {
		return err
	}
	terms, merged := mergeRuns(b.runs)
	return b.set.writeEntrySet(b.index, b.file, terms, merged)
}

// mergeRuns returns the merge of some runs, and an upper bound on its number of terms.
func mergeRuns(runs []*sstable.Table) (terms int64, merged row.Partitions) {
	var from []row.Partitions
	for _, f := range runs {
		terms += f.Keys()
		from = append(from, f.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{Sequential: true}))
	}
	return terms, row.MergePartitions(Partitioner{}.CompareTie, false, from...)
}

func (b *entryBuilder) resetMemtable() {
	if b.memtable != nil {
		b.memtable.Unref()
	}
	b.memtable = memtable.New(memtable.Options{Partitioner: Partitioner{}, Shards: 1})
}

// feed reads the rows of the SSTable and adds their entries.
func (b *entryBuilder) feed(ctx context.Context) error {
	t := b.set.def.Load()
	ps := b.file.Scan(columnFilter(t, t.ColumnByID(b.index.column), row.AllRows(), nil),
		sstable.ReadOptions{Sequential: true, Table: t})
	feed := new(Feed)
	feed.Begin(b.index, func(u *row.Update) error {
		if b.memtable.Bytes() > b.set.storage.opts.SortBytes {
			if err := b.spill(); err != nil {
				return err
			}
		}
		return b.memtable.Apply(u)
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

// spill writes the entries in memory to disk as another run. Each open run takes memory and file descriptors, so
// whenever there are enough runs of one size, spill merges them into a larger one.
func (b *entryBuilder) spill() error {
	if err := b.set.storage.opts.FS.MkdirAll(b.dir); err != nil {
		return err
	}
	err := b.addRun(int64(b.memtable.Partitions()), b.memtable.All(b.index.Table))
	b.resetMemtable()
	b.spills++
	fanIn := 2 * int(b.set.storage.shape.fanout)
	for n := b.spills; n%fanIn == 0 && err == nil; n /= fanIn {
		small := slices.Clone(b.runs[len(b.runs)-fanIn:])
		b.runs = b.runs[:len(b.runs)-fanIn]
		err = b.addRun(mergeRuns(small))
		for _, f := range small {
			err = errors.Join(err, f.Unref(),
				b.set.removeEntrySets(b.dir, func(d sstable.Descriptor) bool { return d == f.Descriptor() }))
		}
	}
	return err
}

// addRun writes and opens a run.
func (b *entryBuilder) addRun(terms int64, entries row.Partitions) error {
	s := b.set.storage
	b.written++
	d := sstable.Descriptor{Version: sstable.VersionFor(0), ID: sstable.SequenceID(uint64(b.written))}
	if _, err := sstable.Write(sstable.WriterOptions{
		FS:          s.opts.FS,
		Dir:         b.dir,
		Table:       b.index.Table,
		Partitioner: Partitioner{},
		Descriptor:  d,
		Keys:        terms,
		HostID:      s.opts.HostID,
		Limits:      s.opts.Limits,
	}, entries); err != nil {
		return err
	}

	f, err := sstable.Open(sstable.OpenOptions{
		FS:          s.opts.FS,
		Dir:         b.dir,
		Descriptor:  d,
		Table:       b.index.Table,
		Partitioner: Partitioner{},
		Cache:       s.opts.Cache,
		Limits:      s.opts.Limits,
	})
	if err != nil {
		return err
	}
	b.runs = append(b.runs, f)
	return nil
}
