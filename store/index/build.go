package index

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"helenus/internal/checked"
	"helenus/internal/elastic"
	"helenus/store/sstable"
)

// reportedBuildBytes is the total SSTable size from which a build is reported to Options.Building.
const reportedBuildBytes = 16 << 20

// Files gives a Build the SSTables of its table.
type Files interface {
	// List returns the table's SSTables. It takes no reference, so a compaction may close any of them.
	List(ctx context.Context) ([]*sstable.Table, error)
	// Use calls visit while it holds f open. It does nothing if a compaction has closed f.
	Use(f *sstable.Table, visit func() error) error
	// CheckSpace returns an error if the disk is too full for further entries.
	CheckSpace() error
}

// Build removes the entries of dropped indexes and builds all missing entries. The argument rebuild names the indexes
// whose existing entries are discarded first. Calls for one table are serialized.
//
// progress is called with the size of each SSTable that has been indexed or replaced. If progress is nil, a large build
// is reported to Options.Building instead.
func (se *Set) Build(ctx context.Context, rebuild []string, files Files, progress func(bytes int64)) error {
	if err := se.buildMutex.LockContext(ctx); err != nil {
		return err
	}
	defer se.buildMutex.Unlock()
	se.removeDroppedIndexes()
	all := se.All()
	if len(all) == 0 {
		return nil
	}
	var errs []error
	for _, x := range all {
		if slices.Contains(rebuild, x.Declared.Name) {
			errs = append(errs, se.closeEntries(func(name string) bool { return name == x.Name }))
		}
	}

	list, err := files.List(ctx)
	if err == nil {
		// The indexes are loaded after the SSTables. Earlier ones could lack a field that those have.
		err = se.buildMissing(ctx, files, se.missingIn(list, se.All()), progress)
	}
	return errors.Join(append(errs, err)...)
}

// missingEntries identifies an SSTable and an index whose entries for that SSTable have not been built.
type missingEntries struct {
	file  *sstable.Table
	index *Index
}

func (se *Set) missingIn(files []*sstable.Table, all []*Index) (missing []missingEntries) {
	for i, f := range files {
		for _, x := range all {
			if !se.hasEntries(files[i:i+1], x) {
				missing = append(missing, missingEntries{f, x})
			}
		}
	}
	return missing
}

// buildMissing builds and opens the entries in todo.
func (se *Set) buildMissing(ctx context.Context, files Files, todo []missingEntries, progress func(bytes int64)) error {
	if len(todo) == 0 {
		return nil
	}

	// Checking before the build is reported keeps the retries on a full disk out of the list of jobs.
	if err := files.CheckSpace(); err != nil {
		return err
	}

	var total int64
	for _, m := range todo {
		total += m.file.Bytes()
	}

	end := func(error) {}
	if indexing := se.storage.opts.Building; progress == nil && indexing != nil && total >= reportedBuildBytes {
		progress, end = indexing(se.def.Load(), total)
	}

	var reporting checked.Mutex
	err := inParallel(todo, se.storage.opts.Builders(), func(m missingEntries) error {
		if err := files.CheckSpace(); err != nil {
			return err
		}

		err := files.Use(m.file, func() error { return se.indexAndOpen(ctx, m) })
		if progress != nil {
			reporting.Lock()
			defer reporting.Unlock()
			progress(m.file.Bytes())
		}
		return err
	})
	end(err)
	return err
}

func (se *Set) indexAndOpen(ctx context.Context, m missingEntries) error {
	if err := se.indexFile(ctx, m, elastic.IndexBuild); err != nil {
		return err
	}
	return se.openEntrySet(m.file, m.index)
}

// BuildFor builds the entries of a compaction's outputs before they become visible, on up to workers goroutines. An
// error is only logged: Published then finds the entries missing and requests a Build.
//
// The work has the priority of compactions. With a lower one, a compaction that must free space on a busy node would
// wait for a thread that gets a tenth of a core.
func (se *Set) BuildFor(ctx context.Context, files []*sstable.Table, workers int) {
	all, release := se.useIndexes()
	defer release()
	se.indexOutputs(ctx, files, all, workers, elastic.Compaction)
}

// BuildForStaged is BuildFor for streamed SSTables that are still in their staging directory; see MoveEntries. The
// streams of a node take turns, which bounds the memory for sorting.
func (se *Set) BuildForStaged(ctx context.Context, files []*sstable.Table) error {
	if err := se.storage.stagedMutex.LockContext(ctx); err != nil {
		return err
	}
	defer se.storage.stagedMutex.Unlock()

	all, release := se.useIndexes()
	defer release()
	se.indexOutputs(ctx, files, all, se.storage.opts.Builders(), elastic.IndexBuild)
	return nil
}

// BuildForFlush is BuildFor for the SSTables to which the rows of g were flushed. The entries of g are of no use for
// that, because they include all values that have been overwritten. Writers may be waiting for the flush, so it leaves
// the indexes that g does not cover to Build, and with them all vector indexes.
func (se *Set) BuildForFlush(g *Memtable, files []*sstable.Table) {
	all, release := se.useIndexes()
	defer release()
	covered := slices.DeleteFunc(slices.Clone(all), func(x *Index) bool { return g.entries[x.Name] == nil })
	se.indexOutputs(context.Background(), files, covered, len(files), elastic.Flush)
}

func (se *Set) indexOutputs(ctx context.Context, files []*sstable.Table, all []*Index, workers int, kind elastic.Kind) {
	var todo []missingEntries
	for _, f := range files {
		for _, x := range all {
			todo = append(todo, missingEntries{f, x})
		}
	}

	err := inParallel(todo, workers, func(m missingEntries) error { return se.indexFile(ctx, m, kind) })
	if err != nil && ctx.Err() == nil {
		se.storage.opts.Log.Warn("cannot index new SSTable, will retry in the background", "error", err)
	}
}

// inParallel calls build for everything in todo, on up to workers goroutines, and returns the first error. Compactions
// cut large SSTables by token range, so building them side by side also splits the work by token range.
func inParallel(todo []missingEntries, workers int, build func(missingEntries) error) error {
	var g errgroup.Group
	g.SetLimit(max(1, workers))
	for _, m := range todo {
		g.Go(func() error { return build(m) })
	}
	return g.Wait()
}

// indexFile builds the entries of one index from the rows of an SSTable.
func (se *Set) indexFile(ctx context.Context, m missingEntries, kind elastic.Kind) (err error) {
	f, x := m.file, m.index
	dir := entriesDir(f.Dir(), x)
	if err := se.removeForRebuild(dir, f.Descriptor()); err != nil {
		return err
	}
	se.storage.opts.Scheduler.Run(kind, func() {
		if x.Vectors != nil {
			err = se.writeSegments(ctx, x, f)
			return
		}
		b := &entryBuilder{set: se, index: x, file: f}
		err = b.build(ctx)
	})
	if err != nil {
		return fmt.Errorf("store: index %s of %s: %w", x.Name, f.Path(), err)
	}
	return nil
}
