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
	t               *Set
	x               *Index
	f               *sstable.Table
	dir             string // the temporary directory that holds the sorted runs
	m               *memtable.Memtable
	runs            []*sstable.Table // sorted entries that did not fit into memory
	spills, written int              // how many runs were written from memory, and how many in all
}

func (b *entryBuilder) build(ctx context.Context) (err error) {
	fsys := b.t.storage.opts.FS
	b.dir = entriesDir(b.f.Dir(), b.x) + "/" + SortingPrefix + b.f.Descriptor().String()
	if err := vfs.RemoveAll(fsys, b.dir); err != nil {
		return err
	}
	b.resetMemtable()
	defer func() {
		b.m.Unref()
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
		return b.t.writeEntries(b.x, b.f, b.m)
	}
	if err := b.spill(); err != nil {
		return err
	}
	terms, merged := mergeRuns(b.runs)
	return b.t.writeEntrySet(b.x, b.f, terms, merged)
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
	if b.m != nil {
		b.m.Unref()
	}
	b.m = memtable.New(memtable.Options{Partitioner: Partitioner{}, Shards: 1})
}

// feed reads the rows of the SSTable and adds their entries.
func (b *entryBuilder) feed(ctx context.Context) error {
	t := b.t.def.Load()
	ps := b.f.Scan(columnFilter(t, t.ColumnByID(b.x.column), row.AllRows(), nil),
		sstable.ReadOptions{Sequential: true, Table: t})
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

// spill writes the entries in memory to disk as another run. Each open run takes memory and file descriptors, so
// whenever there are enough runs of one size, spill merges them into a larger one.
func (b *entryBuilder) spill() error {
	if err := b.t.storage.opts.FS.MkdirAll(b.dir); err != nil {
		return err
	}
	err := b.addRun(int64(b.m.Partitions()), b.m.All(b.x.Table))
	b.resetMemtable()
	b.spills++
	fanIn := 2 * int(b.t.storage.shape.fanout)
	for n := b.spills; n%fanIn == 0 && err == nil; n /= fanIn {
		small := slices.Clone(b.runs[len(b.runs)-fanIn:])
		b.runs = b.runs[:len(b.runs)-fanIn]
		err = b.addRun(mergeRuns(small))
		for _, f := range small {
			err = errors.Join(err, f.Unref(),
				b.t.removeEntrySets(b.dir, func(d sstable.Descriptor) bool { return d == f.Descriptor() }))
		}
	}
	return err
}

// addRun writes and opens a run.
func (b *entryBuilder) addRun(terms int64, entries row.Partitions) error {
	s := b.t.storage
	b.written++
	d := sstable.Descriptor{Version: sstable.VersionFor(0), ID: sstable.SequenceID(uint64(b.written))}
	if _, err := sstable.Write(sstable.WriterOptions{
		FS:          s.opts.FS,
		Dir:         b.dir,
		Table:       b.x.Table,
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
		Table:       b.x.Table,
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
