package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file keeps the loss of each SSTable equal to its evidence; see docs/design/recovery.md. An examination first
// tries to take the SSTable back (readmit.go). If that fails, it finds out which partitions are unreadable, and why.

// lossCause says why partitions of an SSTable cannot be read. Manifests store the values.
type lossCause uint8

const (
	causeNone lossCause = iota
	// causeAbsent is for an SSTable whose files were missing or overwritten at a start. It is in no version.
	causeAbsent
	// causeIOError is for I/O errors that may still pass. Nothing is discarded because of them.
	causeIOError
	// causeLastingIOError is for I/O errors that have outlasted IOErrorWait, or that keep recurring.
	causeLastingIOError
	// causeCorrupt is for a wrong checksum, or bytes that cannot be decoded.
	causeCorrupt
)

const (
	// IOErrorWait is how long I/O errors must last before the partitions count as lost for good. It outlasts a failover
	// of network storage.
	IOErrorWait = 3 * time.Minute

	// An SSTable that begins to fail failuresMax times within failuresPeriod is replaced, even if it verifies in
	// between. Failures within failureGap of each other count as one.
	failuresMax    = 3
	failuresPeriod = 24 * time.Hour
	failureGap     = time.Minute
)

// Urgency says how soon after an examination an SSTable is examined again. The pauses are multiples of the time that
// the last one took, because reads of a bad block keep failing. They would otherwise have a large SSTable examined all
// the time.
type Urgency int

const (
	// Periodic is for a caller that repeats its call. The pause doubles with each examination that changes nothing.
	Periodic Urgency = iota
	// OnDemand is for a request that has a deadline. The pause does not grow.
	OnDemand
	// BeforeDiscard is for a step that gives up data. There is no pause.
	BeforeDiscard
)

// The bounds of the pause between two examinations, as multiples of the time that the last one took, and as a time.
const (
	examinationPausesMin = 4
	examinationPausesMax = 128
	examinationPauseMax  = time.Hour
)

// examination is what Examine has found out about an SSTable. It is not stored, so a restart begins all waits
// again.
type examination struct {
	// faults is its sstable.Table.Faults at the end, so the examination's own errors do not cause another one. A block
	// that has gone bad behind the examination is counted again by the next read or rebuild that needs it.
	faults   int64
	isIntact bool // all its partitions are readable, but it must be rewritten
	cause    lossCause
	// obstacle is why it was not taken back, or nil.
	obstacle error

	ended   time.Time
	took    time.Duration
	repeats int // examinations in a row that have changed nothing

	// failingSince is when the current failure was first examined. It is zero once the SSTable has been taken back.
	failingSince time.Time
	failures     []time.Time // when the latest failures began
}

// isPaused reports whether it is too early for the next examination.
func (e examination) isPaused(now time.Time, u Urgency, hasNewFaults bool) bool {
	pauses := examinationPausesMin
	switch {
	case u == BeforeDiscard:
		return false
	case u == Periodic && !hasNewFaults:
		pauses = min(examinationPausesMin<<min(e.repeats, 8), examinationPausesMax)
	}
	return now.Sub(e.ended).Abs() < min(time.Duration(pauses)*e.took, examinationPauseMax) // the clock may go back
}

// noteFailure records that the SSTable fails now.
func (e *examination) noteFailure(now time.Time) {
	if !e.failingSince.IsZero() {
		return
	}
	e.failingSince = now

	isOld := func(at time.Time) bool { return now.Sub(at).Abs() >= failuresPeriod }
	e.failures = slices.DeleteFunc(slices.Clone(e.failures), isOld)
	if n := len(e.failures); n == 0 || now.Sub(e.failures[n-1]).Abs() >= failureGap {
		e.failures = append(e.failures, now)
	}
}

func (e examination) keepsFailing() bool { return len(e.failures) >= failuresMax }

// causeOfIOErrors returns the cause to record for I/O errors of the SSTable.
func (e examination) causeOfIOErrors(now time.Time) lossCause {
	if e.keepsFailing() || now.Sub(e.failingSince) >= IOErrorWait {
		return causeLastingIOError
	}
	return causeIOError
}

// isSettled reports whether the SSTable has been examined, and its unreadable partitions are not expected to return.
func (e examination) isSettled() bool {
	return e.cause == causeCorrupt || e.cause == causeLastingIOError
}

// isReadError reports whether err says that a file could not be read, and nothing about its contents.
func isReadError(err error) bool { return vfs.BadStorage(err) || errors.Is(err, fs.ErrNotExist) }

// NeedExamination lists the tables that have corrupt or absent SSTables, sorted by id.
func (s *Store) NeedExamination() (out []*schema.Table) {
	for _, t := range s.sortedTables() {
		corrupt, _ := t.acquireFiles(isCorrupt) // a dropped table has none
		t.releaseFiles(corrupt)

		loss := t.health.currentLoss()
		if len(corrupt) > 0 || len(loss.Absent) > 0 || len(loss.Unreadable) > 0 {
			out = append(out, t.def.Load())
		}
	}
	return out
}

// Examine brings a table's Loss up to date with its SSTables that are corrupt or absent. One that verifies now is taken
// back, and its loss ends. Of the others, it records which partitions are unreadable. It needs no free space, unless an
// absent SSTable returns to only some of its ranges.
func (s *Store) Examine(ctx context.Context, id schema.TableID, u Urgency) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	return t.examineAll(ctx, u)
}

func (t *table) examineAll(ctx context.Context, u Urgency) error {
	if err := t.health.examining.LockContext(ctx); err != nil {
		return err
	}
	defer t.health.examining.Unlock()

	// The results of an SSTable that was taken back stay, because they count its failures.
	file, _ := t.manifest.current()
	results := map[string]examination{}
	for name, e := range orZero(t.health.examined.Load()) {
		if _, isListed := file.SSTables[name]; isListed {
			results[name] = e
		}
	}

	defer func() { t.health.examined.Store(&results) }()

	isSuspect := func(f *sstable.Table) bool {
		return isCorrupt(f) || len(file.SSTables[f.Descriptor().String()].Lost) > 0
	}
	held, _ := t.acquireFiles(isSuspect) // a dropped table has none
	defer t.releaseFiles(held)
	suspects := map[string]*sstable.Table{}
	for _, f := range held {
		suspects[f.Descriptor().String()] = f
	}

	var errs []error
	for _, name := range slices.Sorted(maps.Keys(file.SSTables)) {
		entry := file.SSTables[name]
		earlier := results[name]
		f := suspects[name]
		now := t.store.opts.Now()
		var examine func(*examination) error
		switch {
		case entry.Cause == causeAbsent && !earlier.isPaused(now, u, false):
			examine = func(e *examination) error { return t.examineAbsent(ctx, name, entry, e) }
		case f != nil && !earlier.isPaused(now, u, f.Faults() != earlier.faults):
			examine = func(e *examination) error { return t.examinePresent(ctx, f, entry, e) }
		default:
			continue
		}

		result, err := t.timeExamination(earlier, examine)
		if err != nil {
			errs = append(errs, fmt.Errorf("store: examine %s of %s: %w", name, t.def.Load().QualifiedName(), err))
			continue
		}
		results[name] = result

		// A change is published at once, because the next examination can take minutes. A rebuild that has failed is
		// no change. It is not retried at once, because its errors would cause the next examination.
		if result.cause != earlier.cause || result.isIntact != earlier.isIntact {
			t.health.examined.Store(new(maps.Clone(results)))
			t.store.opts.Listener.HealthChanged()
			t.store.Compactor.wake() // see chooseRebuild
		}
	}
	return errors.Join(errs...)
}

// timeExamination returns the result of an examination that follows earlier.
func (t *table) timeExamination(earlier examination, examine func(*examination) error) (examination, error) {
	began := t.store.opts.Now()
	e := earlier
	if err := examine(&e); err != nil {
		return examination{}, err
	}

	e.ended = t.store.opts.Now()
	e.took = e.ended.Sub(began)
	e.repeats++
	if e.cause != earlier.cause {
		e.repeats = 0
	}
	return e, nil
}

// examinePresent examines an SSTable of the version, and updates e.
func (t *table) examinePresent(ctx context.Context, f *sstable.Table, entry manifestEntry, e *examination) error {
	e.noteFailure(t.store.opts.Now())

	// A wrong checksum that has just been seen needs no second opinion, and neither does an SSTable that keeps failing.
	mayVerify := len(entry.Lost) > 0 || !errors.Is(f.Corruption(), sstable.ErrCorrupt) || isReadError(f.Corruption())
	e.obstacle = nil
	if mayVerify && !e.keepsFailing() {
		e.obstacle = t.readmit(ctx, f.Dir(), f.Descriptor(), entry, f)
		if e.obstacle == nil {
			*e = examination{failures: e.failures}
			return nil
		}
		if errors.Is(e.obstacle, errInUse) {
			return nil
		}
		if !IsUnreadable(e.obstacle) && !errors.Is(e.obstacle, errOtherSSTable) {
			return e.obstacle
		}
	}

	// Without a new error, the same bytes would give the same result. I/O errors come and go.
	isUnchanged := f.Faults() == e.faults && (e.isIntact || e.cause == causeCorrupt)
	if isUnchanged {
		return nil
	}

	lost, err := t.findLostPartitions(ctx, f, e.cause == causeNone)
	if err != nil {
		return err
	}

	cause := causeCorrupt
	switch {
	case len(lost.ranges) == 0:
		cause = causeNone
	case lost.hasReadError || isReadError(e.obstacle):
		cause = e.causeOfIOErrors(t.store.opts.Now())
	}
	if err := t.recordUnreadable(f, lost.ranges, cause); err != nil {
		return err
	}

	if cause != e.cause || cause == causeNone {
		t.store.opts.Log.Warn("examined a corrupt SSTable", "table", t.def.Load().QualifiedName(), "file", f.Path(),
			"lost_partitions", lost.count, "lost_more", lost.isUnknown, "may_pass", cause == causeIOError)
	}
	e.cause = cause
	e.isIntact = cause == causeNone
	e.faults = f.Faults()
	return nil
}

// findLostPartitions reads all partitions of an SSTable, and returns the unreadable partitions.
func (t *table) findLostPartitions(ctx context.Context, f *sstable.Table, logsKeys bool) (*lostPartitions, error) {
	lost := t.newLostPartitions(f)
	def := t.def.Load()
	ps, err := f.Salvage(def, func(key []byte, cause error) error {
		if logsKeys && key != nil && lost.count < loggedKeysMax && IsUnreadable(cause) {
			t.store.opts.Log.Warn("a partition is unreadable", "table", def.QualifiedName(), "file", f.Path(),
				"key", fmt.Sprintf("%x", key))
		}
		return lost.addUnreadable(key, cause)
	})
	if err != nil {
		return nil, err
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
	return lost, cmp.Or(err, ps.Close())
}

// recordUnreadable replaces the loss of an SSTable of the version, unless the SSTable has been replaced.
func (t *table) recordUnreadable(f *sstable.Table, ranges []token.Range, cause lossCause) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if !t.hasInVersion(f) {
		return nil
	}

	name := f.Descriptor().String()
	file, _ := t.manifest.current()
	entry := file.SSTables[name]

	// The ranges of a refetch must not be served before its end.
	if t.health.refetch.Load() != nil && len(entry.Lost) > 0 {
		ranges = slices.Concat(ranges, entry.Lost)
		cause = cmp.Or(cause, entry.Cause)
	}
	ranges = token.Normalize(ranges)
	if cause == entry.Cause && slices.Equal(ranges, entry.Lost) {
		return nil
	}

	t.overtakeRefetch(f, ranges)
	isKept, err := t.announceLoss(token.Subtract(ranges, entry.Lost))
	if err != nil || !isKept {
		return err
	}
	return t.changeLoss(func(file *manifestFile) { file.setLost(name, ranges, cause) })
}

// recordDropped records that unreadable partitions are about to be dropped from an SSTable. That loss belongs to the
// table, because no SSTable could bring them back.
func (t *table) recordDropped(f *sstable.Table, ranges []token.Range) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if !t.hasInVersion(f) {
		return nil
	}

	t.overtakeRefetch(f, ranges)
	return t.recordLoss(Loss{Missing: ranges, Corrupt: ranges})
}

func (t *table) hasInVersion(f *sstable.Table) bool {
	v := t.version.Load()
	return v != nil && slices.Contains(v.files, f)
}

// overtakeRefetch fails the refetch in progress if an SSTable that may have what it has fetched loses some of that. The
// caller holds filesMutex.
func (t *table) overtakeRefetch(f *sstable.Table, lost []token.Range) {
	if r := t.health.refetch.Load(); r != nil && !slices.Contains(r.old, f) && intersects(r.Ranges, lost) {
		r.isOvertaken = true
	}
}
