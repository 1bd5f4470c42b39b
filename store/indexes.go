package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/pause"
	"helenus/store/index"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file connects tables to package index, which stores and searches the entries.

// Indexes describes all secondary indexes, sorted by table id.
func (s *Store) Indexes() (out []index.Stats) {
	for _, t := range s.sortedTables() {
		if len(t.indexes.All()) == 0 {
			continue
		}
		if v := t.acquireVersion(); v != nil {
			out = append(out, t.indexes.Stats(v.files)...)
			v.release()
		}
	}
	return out
}

// RebuildIndexes discards and rebuilds the entries of the named indexes. Queries scan the rows in the meantime.
// progress is called with the size of each indexed SSTable.
func (s *Store) RebuildIndexes(
	ctx context.Context, id schema.TableID, names []string, progress func(bytes int64),
) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}

	// Otherwise the old entries would be discarded, and queries would scan the rows for as long as the disk is full.
	if err := s.CheckSpaceFor(0); err != nil {
		return fmt.Errorf("store: rebuild indexes of %s: %w", t.def.Load().QualifiedName(), err)
	}

	if err := t.buildIndexes(ctx, names, progress); err != nil {
		s.indexes.Wake() // the old entries are already discarded
		return fmt.Errorf("store: rebuild indexes of %s: %w", t.def.Load().QualifiedName(), err)
	}
	return nil
}

// indexLoop builds missing index entries. Entries are missing for new indexes, for imported SSTables, and after entry
// files were lost.
func (s *Store) indexLoop(ctx context.Context) {
	backoff := pause.Backoff{Min: time.Second, Max: time.Minute}
	var retry <-chan time.Time
	var failures int
	var failing map[schema.TableID]bool

	for {
		select {
		case <-ctx.Done():
			return
		case <-s.indexes.Woken():
		case <-retry:
		}

		failing = s.buildAllIndexes(ctx, failing)
		if len(failing) == 0 {
			retry = nil
			failures = 0
			continue
		}

		// Nothing else would wake the loop on a node that gets no writes.
		retry = time.After(backoff.Delay(failures))
		failures++
	}
}

// buildAllIndexes returns the tables whose builds have failed. It logs those that were not failing before.
func (s *Store) buildAllIndexes(ctx context.Context, wasFailing map[schema.TableID]bool) map[schema.TableID]bool {
	failing := map[schema.TableID]bool{}
	for _, t := range s.sortedTables() {
		err := t.buildIndexes(ctx, nil, nil)
		if err == nil || ctx.Err() != nil {
			continue
		}

		failing[t.id] = true
		if !wasFailing[t.id] {
			s.opts.Log.Warn("index build failed and will be retried; meanwhile queries scan the rows",
				"table", t.def.Load().QualifiedName(), "error", err)
		}
	}
	return failing
}

// buildIndexes builds the missing index entries of the table's SSTables; see index.Set.Build.
func (t *table) buildIndexes(ctx context.Context, rebuild []string, progress func(bytes int64)) error {
	return t.indexes.Build(ctx, rebuild, indexedFiles{t}, progress)
}

// indexedFiles adapts a table to index.Files.
type indexedFiles struct{ t *table }

// List implements index.Files. Entries cannot be added for rows that are already in a memtable, so if the active
// memtable is older than one of the indexes, it is flushed first.
func (x indexedFiles) List(ctx context.Context) ([]*sstable.Table, error) {
	v := x.t.acquireVersion()
	if v == nil {
		return nil, nil // the table is closed, so it has no SSTables to index
	}
	isCovered := x.t.indexes.Covers(&v.active.entries)
	v.release()

	if !isCovered {
		if err := x.t.flush(ctx); err != nil {
			return nil, err
		}
	}

	files, _ := x.t.listFiles() // a dropped table has nothing to index
	return files, nil
}

// Use implements index.Files.
func (x indexedFiles) Use(f *sstable.Table, visit func() error) error { return x.t.useFile(f, visit) }

// CheckSpace implements index.Files. Like other data, entries must stay out of the headroom.
func (x indexedFiles) CheckSpace() error { return x.t.store.CheckSpaceFor(0) }

// LeadingPredicate returns the position of the command's predicate for which this node's indexes find the fewest rows;
// see index.Set.Leading. In NonBlocking mode it can fail with ErrWouldBlock.
func (s *Store) LeadingPredicate(c *row.Command, mode ReadMode) (int, error) {
	if mode == NonBlocking && c.IsCostly() {
		return 0, ErrWouldBlock
	}
	t := s.table(c.Table.ID)
	if t == nil {
		return 0, errDropped(c.Table.ID)
	}
	v := t.acquireVersion()
	if v == nil {
		return 0, errDropped(c.Table.ID)
	}
	defer v.releaseAfter(mode)
	r := readState{table: t, command: c, version: v, mode: mode, pages: pagesMax}
	r.startMeter()
	return t.indexes.Leading(r.source())
}

// indexRead is a read that uses a secondary index. The cursor supplies the keys of the partitions that may match, and
// each partition is then merged from the memtables and SSTables.
type indexRead struct {
	readState
	cursor index.Cursor
	open   row.Partition
	err    error // the first error, which every later call of Next returns
}

// source returns the command, memtables and SSTables of this read in the form that package index takes.
func (r *readState) source() index.Source {
	memtables := make([]*index.Memtable, 0, len(r.version.flushing)+1)
	for _, g := range r.version.flushing {
		memtables = append(memtables, &g.entries)
	}
	return index.Source{
		Command:   r.command,
		Memtables: append(memtables, &r.version.active.entries),
		Files:     r.version.runs,
		Meter:     &r.meter,
		Options:   r.options(),
		Followed:  r.followed,
	}
}

// readNearest runs a vector search and takes ownership of v. It compares many vectors, so it never runs in NonBlocking
// mode.
func (t *table) readNearest(c *row.Command, v *version, mode ReadMode) (row.Partitions, error) {
	if mode == NonBlocking {
		v.releaseAfter(mode)
		return nil, ErrWouldBlock
	}
	r := &indexRead{readState: readState{table: t, command: c, version: v, mode: mode, pages: pagesMax}}
	r.startMeter() // so that the search can be canceled
	v.active.noteVectorSearch()
	err := r.cursor.OpenNearest(t.indexes, r.source(), func(c *row.Command) (row.Partitions, error) {
		v := t.acquireVersion()
		if v == nil {
			return nil, errDropped(t.id)
		}
		return t.readVersion(c, v, Blocking), nil
	})
	if err != nil {
		v.release()
		return nil, err
	}
	r.startMeter() // noteLength must not count the search, which says nothing about other range reads
	return r, nil
}

// Next implements row.Partitions.
func (r *indexRead) Next() (row.Partition, error) {
	if err := closePartition(&r.open); err != nil {
		return nil, err
	}
	for r.err == nil {
		k, ok, err := r.cursor.Next(&r.filter)
		r.err = err
		if !ok {
			break
		}
		r.open, r.err = r.gatherFiltered(k)
		if r.open != nil {
			var p row.Partition
			p, r.err = r.collect(r.open, nil)
			return p, r.err
		}
	}
	return nil, r.err
}

// Close implements row.Partitions.
func (r *indexRead) Close() error {
	err := closePartition(&r.open)
	if r.gathering {
		err = r.abandon(err)
	}
	err = errors.Join(err, r.cursor.Close())
	r.noteLength()
	r.version.releaseAfter(r.mode)
	return err
}
