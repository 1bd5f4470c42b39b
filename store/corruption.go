package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/compact"
	"helenus/store/loss"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// This file handles corrupt SSTables. A corrupt SSTable stays in its table. Reads that touch the corrupt part fail, so
// that the coordinator uses another replica. Compactions skip the SSTable, and keep every tombstone that may shadow
// data in it.
//
// Examine finds out which partitions are unreadable. If none is, the SSTable is rebuilt from its own rows.
// Otherwise those partitions are a Loss until they can be read again, or until a Refetch has replaced them and
// rewritten the SSTable. Nothing is dropped before a good copy has arrived, except by Scrub and ScrubLost, which keep
// a snapshot.

// Remedy says how a table was healed.
type Remedy string

// The remedies.
const (
	Rebuilt   Remedy = "rebuilt"   // from the intact components of an SSTable, without a loss
	Refetched Remedy = "refetched" // from other replicas
)

// CorruptFile is an SSTable that is partly or entirely unreadable.
type CorruptFile struct {
	Table *schema.Table
	Name  string // path of its Data.db
	Bytes int64
	Err   error // the first error
	// IsSettled is set once it has been examined, and has partitions that are not expected to become readable.
	IsSettled bool
	// HasIOErrors is set if those partitions were unreadable because of I/O errors when it was last examined.
	HasIOErrors bool
}

// MayPass reports whether the SSTable has only had I/O errors, which have not lasted long.
func (f CorruptFile) MayPass() bool { return f.HasIOErrors && !f.IsSettled }

// ErrFailedEarlier is the CorruptFile.Err of an SSTable that had unreadable partitions before the store was opened.
var ErrFailedEarlier = errors.New("it had unreadable partitions before the restart")

// CorruptFiles lists the SSTables that are known to be corrupt, sorted by table id.
func (s *Store) CorruptFiles() (out []CorruptFile) {
	for _, t := range s.sortedTables() {
		v := t.acquireVersion()
		if v == nil {
			continue // the table was dropped
		}
		for _, f := range v.files {
			if err := f.Corruption(); err != nil {
				e := t.health.examinationOf(f)
				out = append(out, CorruptFile{Table: t.def.Load(), Name: f.Path(), Bytes: f.Bytes(), Err: err,
					IsSettled: e.IsSettled(), HasIOErrors: e.Cause == loss.IOError || e.Cause == loss.LastingIOError})
			}
		}
		v.release()
	}
	return out
}

// IsUnreadable reports whether err means that an SSTable is corrupt, lacks a file, or is on a failing disk.
func IsUnreadable(err error) bool {
	return errors.Is(err, sstable.ErrCorrupt) || isReadError(err)
}

// openOrReplaceUnreadable opens an SSTable at startup. If it is unreadable, a placeholder takes its place, and reads
// that may need it fail. Skipping the SSTable instead would lose its tombstones and resurrect deleted rows.
func (t *table) openOrReplaceUnreadable(dir string, d sstable.Descriptor, created time.Time) (*sstable.Table, error) {
	f, err := t.openFile(dir, d, created)
	if err != nil {
		if !IsUnreadable(err) {
			return nil, err
		}
		if t.store.opts.StopOnCorruption {
			return nil, errStartStopped(err)
		}
		return sstable.OpenUnreadable(t.openOptions(dir, d, created), t.manifest.listedSpan(d), err), nil
	}

	if t.store.opts.StopOnCorruption && f.Corruption() != nil {
		err = f.Corruption()
		t.releaseFiles([]*sstable.Table{f})
		return nil, errStartStopped(err)
	}
	if len(f.Rebuilt()) > 0 {
		t.store.diskFaults.add(dataDirOf(dir), t.store.opts.Now())
		t.noteRebuilt()
	}
	return f, nil
}

func errStartStopped(err error) error {
	return fmt.Errorf("%w; set disk_failure_policy: best_effort to start anyway and fail only the reads "+
		"that need this SSTable", err)
}

// onCorruption is called whenever a read has met a corrupt block.
func (t *table) onCorruption(f *sstable.Table, isFirst bool) {
	s := t.store
	if isFirst {
		s.opts.Log.Error("corrupt SSTable: reads of the corrupt part fail until it is healed; see ctl recover",
			"table", t.def.Load().QualifiedName(), "file", f.Path(), "error", f.Corruption())
	}

	// Neither an SSTable that is being imported nor an earlier fault says anything new about the disk.
	if isFirst && slices.Contains(t.dirs, f.Dir()) && !errors.Is(f.Corruption(), ErrFailedEarlier) {
		s.diskFaults.add(dataDirOf(f.Dir()), s.opts.Now())
	}

	// The errors of an examination must not cause the next one. A caller of Examine that is Periodic sees the others.
	if isFirst {
		s.health.opts.Listener.HealthChanged()
	}
}

func (t *table) noteRebuilt() {
	t.store.stats.RebuiltSSTables.Add(1)
	t.store.opts.Listener.Healed(t.def.Load(), Rebuilt)
}

// lostPartitions collects the unreadable partitions of an SSTable, in token order.
type lostPartitions struct {
	loss.Partitions
	// hasReadError is set if addUnreadable has seen an error that says nothing about the contents of the files.
	hasReadError bool
}

func (t *table) newLostPartitions(f *sstable.Table) *lostPartitions {
	return &lostPartitions{Partitions: loss.NewPartitions(t.store.opts.Partitioner, t.manifest.spanOf(f))}
}

// addUnreadable is a callback for sstable.Table.Salvage. It fails for an error that says nothing about the SSTable,
// such as a lack of file descriptors.
func (l *lostPartitions) addUnreadable(key []byte, cause error) error {
	if !IsUnreadable(cause) {
		return cause
	}
	l.hasReadError = l.hasReadError || isReadError(cause)
	l.Add(key)
	return nil
}

// pickFile returns a picker that chooses one SSTable, even if it is corrupt, unless it has left the table.
func pickFile(d sstable.Descriptor) picker {
	isPicked := false // the picker is called again if its task cannot start
	return func(tables []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		if isPicked || !slices.ContainsFunc(tables, func(t compact.Info) bool { return t.ID == d }) {
			return nil
		}
		isPicked = true
		return &compact.Task{Inputs: []sstable.Descriptor{d}}
	}
}

// chooseRebuild registers a compaction that rewrites a corrupt SSTable whose partitions are all readable. It returns
// nil if there is none. Only Compactor.run calls it.
func (t *table) chooseRebuild() (*compaction, error) {
	if t.health.examined.Load() == nil {
		return nil, nil
	}
	files, _ := t.acquireFiles(isCorrupt) // a dropped table has none
	defer t.releaseFiles(files)
	for _, f := range files {
		if !t.health.examinationOf(f).IsIntact || t.health.isOld(f) {
			continue
		}
		c, err := t.chooseCompaction(kindRebuild, pickFile(f.Descriptor()))
		if c != nil {
			// A partition that has become unreadable since must be recorded as lost before it is dropped.
			c.scrub.onLost = func(_ []byte, err error) error { return err }
		}
		if c != nil || err != nil {
			return c, err
		}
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
		advice = "; this node does not serve their ranges until it has fetched them again; see ctl recover"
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

	files, err := t.listFiles()
	if err != nil {
		return sum, err
	}
	defer s.Caches.rows.clear(t)

	for _, f := range files {
		if ctx.Err() != nil {
			return sum, ctx.Err()
		}

		err := t.useFile(f, func() error {
			var verifyErr error
			s.opts.Scheduler.Run(elastic.Compaction, func() { verifyErr = f.Verify(!o.NoValidate) })
			sum.Files++
			if verifyErr == nil && f.Corruption() == nil {
				return nil
			}
			return t.scrub(ctx, f, &sum, true)
		})
		if err != nil {
			return sum, fmt.Errorf("store: scrub %s: %w", f.Path(), err)
		}
		done(f.Bytes())
	}
	return sum, nil
}

// ScrubLost scrubs the SSTables whose unreadable partitions are not expected to return, so that a movement can use the
// rest of them. A Refetch would rewrite them too, but cannot begin while data moves.
//
// It scrubs SSTables with wrong checksums, and SSTables with lasting I/O errors within replaceable.
func (s *Store) ScrubLost(ctx context.Context, id schema.TableID, replaceable []token.Range) error {
	t := s.table(id)
	if t == nil {
		return nil
	}

	isScrubbed := func(e manifestEntry) bool { return e.lostPart().MayScrub(replaceable) }
	file, _ := t.manifest.current()
	if !slices.ContainsFunc(slices.Collect(maps.Values(file.SSTables)), isScrubbed) {
		return nil
	}

	// The record may be out of date. Without a new examination, partitions that are readable again would be dropped.
	if err := t.examineAll(ctx, BeforeDiscard); err != nil {
		return err
	}
	file, _ = t.manifest.current()
	files, _ := t.acquireFiles(isCorrupt) // a dropped table has none
	defer t.releaseFiles(files)

	for _, f := range files {
		entry := file.SSTables[f.Descriptor().String()]
		if !isScrubbed(entry) {
			continue
		}
		if err := t.scrub(ctx, f, new(ScrubResult), entry.Cause == loss.LastingIOError); err != nil {
			return fmt.Errorf("store: scrub %s: %w", f.Path(), err)
		}
	}
	return nil
}

// scrub rewrites one corrupt SSTable, and counts it in sum. It fails at an I/O error, unless dropsAtIOErrors is set.
func (t *table) scrub(ctx context.Context, f *sstable.Table, sum *ScrubResult, dropsAtIOErrors bool) error {
	s := t.store
	release, err := t.pauseCompactions(ctx, false)
	if err != nil {
		return err
	}
	defer release()

	c, err := t.chooseCompaction(kindScrub, pickFile(f.Descriptor()))
	if c == nil || err != nil { // c is nil if the SSTable was compacted in the meantime
		return err
	}

	if !sum.noSnapshot {
		err = s.Snapshots.catalog.TakeTimed(t.forSnapshot([]*sstable.Table{f}, s.opts.Cluster.Describe()),
			snapshot.ScrubTag, s.opts.Now(), s.opts.AutoSnapshotTTL)
	}
	if err != nil {
		c.unregister()
		return err
	}

	lost := t.newLostPartitions(f)
	c.scrub.onLost = func(key []byte, err error) error {
		if vfs.ResourceExhausted(err) || (isReadError(err) && !dropsAtIOErrors) { // the partition may be intact
			return err
		}
		lost.Add(key)
		if key == nil {
			s.opts.Log.Warn("scrub dropped an unknown number of unreadable partitions", "file", f.Path(), "error", err)
		} else if lost.Count <= loggedKeysMax {
			s.opts.Log.Warn("scrub dropped an unreadable partition", "table", c.def.QualifiedName(),
				"key", fmt.Sprintf("%x", key), "error", err)
		}
		return nil
	}
	c.scrub.beforeCommit = func() error { return t.recordDropped(f, lost.Ranges) }

	if err := c.run(ctx); err != nil {
		return err
	}
	if len(lost.Ranges) > 0 {
		s.Caches.rows.clear(t)
		s.opts.Listener.Unlogged(c.def, nil)
	}

	s.opts.Log.Warn("scrub rewrote a corrupt SSTable", "table", c.def.QualifiedName(), "file", f.Path(),
		"lost_partitions", lost.Count, "lost_more", lost.IsUnknown, "snapshot", !sum.noSnapshot)
	sum.unserved = len(s.Loss(t.id).Missing) > 0
	sum.Corrupt++
	sum.Lost += lost.Count
	if lost.IsUnknown {
		sum.Unknown++
	}
	return nil
}
