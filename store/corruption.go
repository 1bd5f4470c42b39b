package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"syscall"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// This file handles corrupt SSTables. A corrupt SSTable stays in its table. Reads that touch the corrupt part fail, so
// that the coordinator uses another replica. Compactions skip the SSTable, and keep every tombstone that may shadow
// data in it.
//
// If only the partition index is corrupt, no data is lost and the SSTable is rewritten automatically. Otherwise an
// operator has its ranges fetched again (see Refetch), or runs Scrub, which rewrites the SSTable without the unreadable
// partitions and records their Loss.

// CorruptFile is an SSTable that is partly or entirely unreadable.
type CorruptFile struct {
	Table *schema.Table
	Name  string // path of its Data.db
	Bytes int64
	Err   error // the first error
}

// CorruptFiles lists the SSTables that are known to be corrupt, sorted by table id.
func (s *Store) CorruptFiles() (out []CorruptFile) {
	for _, t := range s.sortedTables() {
		v := t.acquireView()
		if v == nil {
			continue // the table was dropped
		}
		for _, f := range v.files {
			if err := f.Corruption(); err != nil {
				out = append(out, CorruptFile{t.def.Load(), f.Path(), f.Bytes(), err})
			}
		}
		v.release()
	}
	return out
}

// isUnreadable reports whether err means that an SSTable is corrupt, lacks a file, or is on a failing disk.
func isUnreadable(err error) bool {
	return errors.Is(err, sstable.ErrCorrupt) || errors.Is(err, syscall.EIO) || errors.Is(err, fs.ErrNotExist)
}

// openOrReplaceUnreadable opens an SSTable at startup. If it is unreadable, a placeholder takes its place, and reads
// that may need it fail. Skipping the SSTable instead would lose its tombstones and resurrect deleted rows.
func (t *table) openOrReplaceUnreadable(dir string, d sstable.Descriptor, created time.Time) (*sstable.Table, error) {
	f, err := t.openFile(dir, d, created)
	if err == nil {
		if t.store.opts.StopOnCorruption && f.Corruption() != nil {
			err = f.Corruption()
			t.releaseFiles([]*sstable.Table{f})
			return nil, errStartStopped(err)
		}
		return f, nil
	}
	if !isUnreadable(err) {
		return nil, err
	}
	if t.store.opts.StopOnCorruption {
		return nil, errStartStopped(err)
	}
	return sstable.OpenUnreadable(t.openOptions(dir, d, created), err), nil
}

func errStartStopped(err error) error {
	return fmt.Errorf("%w; set disk_failure_policy: best_effort to start anyway and fail only the reads "+
		"that need this SSTable", err)
}

// onCorruption is called once per SSTable, when corruption is first detected in it.
func (t *table) onCorruption(f *sstable.Table, err error) {
	t.store.opts.Log.Error("corrupt SSTable: reads of the corrupt part will fail and compactions will skip it; "+
		"run ctl recover on this node",
		"table", t.def.Load().QualifiedName(), "file", f.Path(), "error", err)
	t.store.Compactor.wake() // a compaction may be able to rewrite the SSTable
	t.store.health.opts.Listener.HealthChanged()
}

// pickFile returns a picker that chooses one SSTable, even if it is corrupt, unless it has left the table.
func pickFile(d sstable.Descriptor, reason string) picker {
	return func(tables []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		if !slices.ContainsFunc(tables, func(t compact.Info) bool { return t.ID == d }) {
			return nil
		}
		return &compact.Task{Reason: reason, Inputs: []sstable.Descriptor{d}}
	}
}

// chooseRebuild registers a compaction that rewrites an SSTable whose only corruption is in its index. It returns nil
// if there is none. Each SSTable is tried once. Only Compactor.run calls it.
func (t *table) chooseRebuild() (*compaction, error) {
	files, err := t.acquireFiles()
	if err != nil {
		return nil, nil // the table was dropped
	}
	defer t.releaseFiles(files)
	for _, f := range files {
		d := f.Descriptor()
		if !f.IndexCorrupt() || slices.Contains(t.rebuilt, d) {
			continue
		}
		c, err := t.chooseCompaction(pickFile(d, reasonCorruptIndex), false)
		if c != nil {
			t.rebuilt = append(t.rebuilt, d)
			// Fail if a partition turns out to be unreadable. Only a scrub that an operator has requested may drop
			// data.
			c.onLost = func(_ []byte, err error) error { return err }
		}
		return c, err
	}
	return nil, nil
}

// ScrubResult is the result of Scrub.
type ScrubResult struct {
	Files   int // SSTables that were checked
	Corrupt int // corrupt SSTables that were rewritten
	Lost    int // partitions known to be unreadable
	Unknown int // SSTables that lost an unknown number of partitions

	noSnapshot bool
	unserved   bool // the table has a Loss
}

// String summarizes the result for operators.
func (r ScrubResult) String() string {
	text := fmt.Sprintf("%d of %d SSTables corrupt; ", r.Corrupt, r.Files)
	advice := "; deleted rows may return, and a repair would spread them. If the table has other replicas, stop this " +
		"node and replace it; repair instead only if the table never had deletions, nulls or TTLs"
	if r.unserved {
		advice = "; this node does not serve their ranges until you run ctl recover"
	}
	if !r.noSnapshot {
		advice = "; the originals are in a snapshot" + advice
	}
	switch {
	case r.Unknown > 0:
		return text + fmt.Sprintf("partitions lost: an unknown number, at least %d", r.Lost+r.Unknown) + advice
	case r.Lost > 0:
		return text + fmt.Sprintf("partitions lost: %d", r.Lost) + advice
	}
	return text + "all rows were recovered"
}

// loggedKeysMax limits how many lost partitions of an SSTable are logged with their keys.
const loggedKeysMax = 100

// ScrubOptions turn off parts of Scrub.
type ScrubOptions struct {
	NoSnapshot bool // delete the corrupt SSTables instead of keeping them in a snapshot
	NoValidate bool // find the corrupt SSTables by their checksums alone, without decoding their rows
}

// Scrub reads every row of a table's SSTables. It snapshots each corrupt SSTable and rewrites it with the readable
// partitions. Dropping a partition can uncover older data in other SSTables, so it is recorded as a Loss. done is
// called with the size of each SSTable.
func (s *Store) Scrub(
	ctx context.Context, id schema.TableID, o ScrubOptions, done func(bytes int64),
) (sum ScrubResult, err error) {
	sum.noSnapshot = o.NoSnapshot
	t := s.table(id)
	if t == nil {
		return sum, errDropped(id)
	}
	files, err := t.acquireFiles()
	if err != nil {
		return sum, err
	}
	defer t.releaseFiles(files)
	defer s.Caches.rows.clear(t)
	for _, f := range files {
		if ctx.Err() != nil {
			return sum, ctx.Err()
		}
		var bad error
		s.opts.Scheduler.Run(elastic.Compaction, func() { bad = f.Verify(!o.NoValidate) })
		sum.Files++
		if bad != nil || f.Corruption() != nil {
			if err := t.scrub(ctx, f, &sum); err != nil {
				return sum, fmt.Errorf("store: scrub %s: %w", f.Path(), err)
			}
		}
		done(f.Bytes())
	}
	return sum, nil
}

// scrub rewrites one corrupt SSTable, and counts it in sum.
func (t *table) scrub(ctx context.Context, f *sstable.Table, sum *ScrubResult) error {
	s := t.store
	release, err := t.pauseCompactions(ctx, false)
	if err != nil {
		return err
	}
	defer release()
	c, err := t.chooseCompaction(pickFile(f.Descriptor(), reasonScrub), true)
	if c == nil || err != nil { // c is nil if the SSTable was compacted in the meantime
		return err
	}
	if !sum.noSnapshot {
		err = s.Snapshots.catalog.TakeTimed(t.forSnapshot([]*sstable.Table{f}, s.opts.Cluster.Describe()),
			"scrub-%d-%s", s.opts.Now(), s.opts.AutoSnapshotTTL)
	}
	if err != nil {
		c.unregister()
		return err
	}
	lost, unknown := 0, 0
	first, last := uint64(math.MaxUint64), uint64(0) // the token prefixes of the lost partitions
	c.onLost = func(key []byte, err error) error {
		if key == nil {
			unknown = 1
			s.opts.Log.Warn("scrub dropped an unknown number of unreadable partitions", "file", f.Path(), "error", err)
			return nil
		}
		at := s.opts.Partitioner.Prefix(key)
		first, last = min(first, at), max(last, at)
		if lost++; lost <= loggedKeysMax {
			s.opts.Log.Warn("scrub dropped an unreadable partition", "table", c.def.QualifiedName(),
				"key", fmt.Sprintf("%x", key), "error", err)
		}
		return nil
	}
	c.beforeCommit = func() error {
		var loss Loss
		if unknown > 0 {
			loss.Missing = []token.Range{t.manifest.spanOf(f)}
		} else if lost > 0 {
			loss.Missing = []token.Range{rangeOfPrefixes(first, last)}
		}
		t.filesMutex.Lock()
		defer t.filesMutex.Unlock()
		return t.recordLoss(loss)
	}
	if err := c.run(ctx); err != nil {
		return err
	}
	if lost+unknown > 0 {
		s.Caches.rows.clear(t)
		s.opts.Listener.Unlogged(c.def, nil)
	}
	s.health.opts.Listener.HealthChanged()
	s.opts.Log.Warn("scrub rewrote a corrupt SSTable", "table", c.def.QualifiedName(), "file", f.Path(),
		"lost_partitions", lost, "lost_more", unknown > 0, "snapshot", !sum.noSnapshot)
	loss, _ := s.lossOf(t.id)
	sum.unserved = len(loss.Missing) > 0
	sum.Corrupt++
	sum.Lost += lost
	sum.Unknown += unknown
	return nil
}
