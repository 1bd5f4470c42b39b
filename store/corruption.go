package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// This file handles corrupt SSTables. A corrupt SSTable stays in its table. Reads that touch the corrupt part fail, so
// that the coordinator uses another replica. Compactions skip the SSTable, and keep every tombstone that may shadow
// data in it.
//
// ExamineCorrupt finds out which partitions are unreadable. If none is, the SSTable is rebuilt from its own rows.
// Otherwise those partitions become a Loss, and a Refetch replaces them and rewrites the SSTable. Nothing is dropped
// before a good copy has arrived, except by Scrub and ScrubObstructing, which keep a snapshot.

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
	return errors.Is(err, sstable.ErrCorrupt) || vfs.BadStorage(err) || errors.Is(err, fs.ErrNotExist)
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
		if len(f.Rebuilt()) > 0 {
			t.store.diskFaults.add(dataDirOf(dir), t.store.opts.Now())
			t.noteRebuilt()
		}
		return f, nil
	}
	if !isUnreadable(err) {
		return nil, err
	}
	if t.store.opts.StopOnCorruption {
		return nil, errStartStopped(err)
	}
	return sstable.OpenUnreadable(t.openOptions(dir, d, created), t.manifest.listedSpan(d), err), nil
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
	if isFirst && slices.Contains(t.dirs, f.Dir()) { // one that is being imported says nothing about the disk
		s.diskFaults.add(dataDirOf(f.Dir()), s.opts.Now())
	}
	if isFirst || (*t.examined.Load())[f.Descriptor()].isOutdated(f, s.opts.Now()) {
		s.health.opts.Listener.HealthChanged()
	}
}

func (t *table) noteRebuilt() {
	t.store.stats.RebuiltSSTables.Add(1)
	t.store.opts.Listener.Healed(t.def.Load(), Rebuilt)
}

// examination is what ExamineCorrupt has found out about an SSTable.
type examination struct {
	// faults is its sstable.Table.Faults at the end, so the examination's own errors do not cause another one. A block
	// that has gone bad behind the examination is counted again by the next read or rebuild that needs it.
	faults   int64
	isIntact bool // all its partitions are readable
	// isObstructing is set if it has lost some partitions, and others can be read only once it has been rewritten.
	isObstructing bool
	ended         time.Time
	took          time.Duration
}

// An SSTable is not examined again for examinationPauses times as long as its examination took, or for
// examinationPauseMax. Reads of a bad index block keep failing until the rebuild. Without the pause they would have a
// large SSTable examined all the time, and the peers that ask for its losses would time out.
const (
	examinationPauses   = 4
	examinationPauseMax = time.Hour
)

// isOutdated reports whether an SSTable needs another examination. The zero value is outdated for any corrupt one.
func (e examination) isOutdated(f *sstable.Table, now time.Time) bool {
	isPaused := now.Sub(e.ended).Abs() < min(examinationPauses*e.took, examinationPauseMax) // the clock may go back
	return f.Faults() != e.faults && !isPaused
}

// ExamineCorrupt reads those SSTables of a table in which reads have met corruption since their last examination, and
// records the Loss of their unreadable partitions. It needs no free space.
func (s *Store) ExamineCorrupt(ctx context.Context, id schema.TableID) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	if err := t.examining.LockContext(ctx); err != nil {
		return err
	}
	defer t.examining.Unlock()
	var errs []error
	hasNewRebuild := false
	earlier, results := *t.examined.Load(), map[sstable.Descriptor]examination{}
	for _, f := range t.acquireCorrupt() {
		d := f.Descriptor()
		results[d] = earlier[d]
		if earlier[d].isOutdated(f, s.opts.Now()) {
			if result, err := t.examine(ctx, f); err != nil {
				errs = append(errs, fmt.Errorf("store: examine %s: %w", f.Path(), err))
			} else {
				results[d] = result
			}
		}
		// A rebuild that has failed is not retried at once, because its errors would cause the next examination.
		if results[d].isIntact && !earlier[d].isIntact {
			hasNewRebuild = true
		}
		t.releaseFiles([]*sstable.Table{f})
	}
	t.examined.Store(&results)
	if hasNewRebuild {
		s.Compactor.wake() // see chooseRebuild
	}
	return errors.Join(errs...)
}

// acquireCorrupt is like acquireFiles, for the SSTables that are known to be corrupt.
func (t *table) acquireCorrupt() (files []*sstable.Table) {
	v := t.acquireView()
	if v == nil {
		return nil
	}
	defer v.release()
	for _, f := range v.files {
		if f.Corruption() != nil {
			f.Ref()
			files = append(files, f)
		}
	}
	return files
}

func (t *table) examine(ctx context.Context, f *sstable.Table) (examination, error) {
	began := t.store.opts.Now()
	lost := t.newLostPartitions(f)
	def := t.def.Load()
	ps, err := f.Salvage(def, func(key []byte, cause error) error {
		if key != nil && lost.count < loggedKeysMax && isUnreadable(cause) {
			t.store.opts.Log.Warn("a partition is unreadable", "table", def.QualifiedName(), "file", f.Path(),
				"key", fmt.Sprintf("%x", key))
		}
		return lost.addUnreadable(key, cause)
	})
	if err != nil {
		return examination{}, err
	}
	t.store.opts.Scheduler.Repeat(elastic.Compaction, func() bool {
		var p row.Partition
		if p, err = ps.Next(); p == nil || err != nil {
			return false
		}
		lost.followsLost = false
		err = cmp.Or(p.Close(), ctx.Err())
		return err == nil
	})
	if err := cmp.Or(err, ps.Close()); err != nil {
		return examination{}, err
	}
	if err := t.recordUnreadable(f, lost.ranges); err != nil {
		return examination{}, err
	}
	t.store.opts.Log.Warn("examined a corrupt SSTable", "table", def.QualifiedName(), "file", f.Path(),
		"lost_partitions", lost.count, "lost_more", lost.isUnknown)
	result := examination{isIntact: len(lost.ranges) == 0}
	if !result.isIntact && !lost.isUnknown {
		// Salvage needs little more than Data.db, whereas reads and streams need the other components too.
		t.store.opts.Scheduler.Run(elastic.Compaction, func() { err = f.VerifyMetadata() })
		result.isObstructing = isUnreadable(err)
	}
	result.faults = f.Faults()
	result.ended = t.store.opts.Now()
	result.took = result.ended.Sub(began)
	return result, nil
}

// Up to exactRangesMax lost partitions of an SSTable get a range each, because the tokens between two of them may hold
// much data in other SSTables. After that, neighbors share a range. Beyond lostRangesMax, all further ones do.
const (
	exactRangesMax = 1024
	lostRangesMax  = 2 * exactRangesMax
)

// lostPartitions collects the unreadable partitions of an SSTable, in token order.
type lostPartitions struct {
	partitioner token.Partitioner
	span        token.Range

	ranges      []token.Range
	count       int
	isUnknown   bool // some could not be identified, so ranges is the SSTable's span
	followsLost bool // the previous partition was lost
}

func (t *table) newLostPartitions(f *sstable.Table) *lostPartitions {
	return &lostPartitions{partitioner: t.store.opts.Partitioner, span: t.manifest.spanOf(f)}
}

// add adds a partition. A nil key stands for an unknown number of them.
func (l *lostPartitions) add(key []byte) {
	if key == nil {
		l.isUnknown = true
		l.ranges = []token.Range{l.span}
		return
	}
	l.count++
	at, n := l.partitioner.Prefix(key), len(l.ranges)
	extendsLast := n >= lostRangesMax || (n >= exactRangesMax && l.followsLost)
	r := rangeOfPrefixes(at, at)
	switch {
	case l.isUnknown:
	case extendsLast:
		l.ranges[n-1].Right = r.Right
	default:
		l.ranges = append(l.ranges, r)
	}
	l.followsLost = true
}

// addUnreadable is a callback for sstable.Table.Salvage. It fails for an error that says nothing about the SSTable,
// such as a lack of file descriptors.
func (l *lostPartitions) addUnreadable(key []byte, cause error) error {
	if !isUnreadable(cause) {
		return cause
	}
	l.add(key)
	return nil
}

// recordUnreadable records that an SSTable has unreadable partitions in some ranges, unless it has been replaced.
func (t *table) recordUnreadable(f *sstable.Table, ranges []token.Range) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	v := t.view.Load()
	if v == nil || !slices.Contains(v.files, f) {
		return nil
	}
	// The SSTable may have what the refetch has fetched, so the end of the refetch must not end this loss.
	if r := t.refetch.Load(); r != nil && !slices.Contains(r.old, f) && intersects(r.Ranges, ranges) {
		r.isOvertaken = true
	}
	unrecorded := token.Subtract(ranges, v.loss.Corrupt)
	return t.recordLoss(Loss{Missing: unrecorded, Corrupt: unrecorded})
}

// pickFile returns a picker that chooses one SSTable, even if it is corrupt, unless it has left the table.
func pickFile(d sstable.Descriptor, reason string) picker {
	isPicked := false // the picker is called again if its task cannot start
	return func(tables []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		if isPicked || !slices.ContainsFunc(tables, func(t compact.Info) bool { return t.ID == d }) {
			return nil
		}
		isPicked = true
		return &compact.Task{Reason: reason, Inputs: []sstable.Descriptor{d}}
	}
}

// chooseRebuild registers a compaction that rewrites a corrupt SSTable whose partitions are all readable. It returns
// nil if there is none. Only Compactor.run calls it.
func (t *table) chooseRebuild() (*compaction, error) {
	examined := *t.examined.Load()
	if len(examined) == 0 {
		return nil, nil
	}
	files := t.acquireCorrupt()
	defer t.releaseFiles(files)
	for _, f := range files {
		if !examined[f.Descriptor()].isIntact || t.isOld(f) {
			continue
		}
		c, err := t.chooseCompaction(pickFile(f.Descriptor(), reasonRebuild), false)
		if c != nil {
			// A partition that has become unreadable since must be recorded as lost before it is dropped.
			c.onLost = func(_ []byte, err error) error { return err }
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

// ScrubObstructing scrubs the SSTables that have lost some partitions and keep others from being read, as with bad
// blocks in both Data.db and Index.db. It relies on ExamineCorrupt. A Refetch would rewrite them too, but cannot begin
// while a movement waits for those other partitions.
func (s *Store) ScrubObstructing(ctx context.Context, id schema.TableID) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	examined, files := *t.examined.Load(), t.acquireCorrupt()
	defer t.releaseFiles(files)
	for _, f := range files {
		if !examined[f.Descriptor()].isObstructing {
			continue
		}
		if err := t.scrub(ctx, f, new(ScrubResult)); err != nil {
			return fmt.Errorf("store: scrub %s: %w", f.Path(), err)
		}
	}
	return nil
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
			snapshot.ScrubTag, s.opts.Now(), s.opts.AutoSnapshotTTL)
	}
	if err != nil {
		c.unregister()
		return err
	}
	lost := t.newLostPartitions(f)
	c.onLost = func(key []byte, err error) error {
		if vfs.ResourceExhausted(err) { // the partition may be intact
			return err
		}
		lost.add(key)
		if key == nil {
			s.opts.Log.Warn("scrub dropped an unknown number of unreadable partitions", "file", f.Path(), "error", err)
		} else if lost.count <= loggedKeysMax {
			s.opts.Log.Warn("scrub dropped an unreadable partition", "table", c.def.QualifiedName(),
				"key", fmt.Sprintf("%x", key), "error", err)
		}
		return nil
	}
	c.beforeCommit = func() error { return t.recordUnreadable(f, lost.ranges) }
	if err := c.run(ctx); err != nil {
		return err
	}
	if len(lost.ranges) > 0 {
		s.Caches.rows.clear(t)
		s.opts.Listener.Unlogged(c.def, nil)
	}
	s.opts.Log.Warn("scrub rewrote a corrupt SSTable", "table", c.def.QualifiedName(), "file", f.Path(),
		"lost_partitions", lost.count, "lost_more", lost.isUnknown, "snapshot", !sum.noSnapshot)
	sum.unserved = len(s.Loss(t.id).Missing) > 0
	sum.Corrupt++
	sum.Lost += lost.count
	if lost.isUnknown {
		sum.Unknown++
	}
	return nil
}
