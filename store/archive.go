package store

import (
	"context"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/store/commitlog"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// Archive is what backups and changefeeds need from the store: base backups, the commit log as a stream of dated
// records, and notice of the changes that bypass the commit log.
type Archive struct {
	store *Store

	mu       lock.Mutex // guards the fields below, and is held while they are passed to the log
	limits   [logReaders]int64
	released [logReaders]commitlog.Position
}

// LogReader is a subsystem for which the commit log is retained. The log is kept from the oldest position that any of
// them needs, within the highest of their limits.
type LogReader int

// The readers of the commit log.
const (
	ForBackup LogReader = iota
	ForFeeds
	logReaders
)

func newArchive(s *Store) *Archive {
	return &Archive{store: s, limits: [logReaders]int64{ForBackup: s.opts.ArchiveBytes, ForFeeds: s.opts.FeedBytes}}
}

// Base is a base backup of a table. Its SSTables and the table's commit log records after From give the table's
// contents at At, or at any later position up to the next ingestion or truncation.
type Base struct {
	Export *transfer.Export // whole SSTables; the caller must close it
	From   commitlog.Position
	At     commitlog.Position // the end of the commit log, which is durable
	Second int64              // the second of At; no row in the SSTables was written later
}

// Base returns a base backup of a table. With flush it flushes first, which moves From close to At.
func (a *Archive) Base(ctx context.Context, id schema.TableID, flush bool) (*Base, error) {
	t := a.store.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	b, files, err := t.base(ctx, flush)
	if err != nil {
		return nil, fmt.Errorf("store: base backup of %s: %w", t.def.Load().QualifiedName(), err)
	}
	b.Export, err = transfer.NewExport(ctx, t.forTransfer(), files, []token.Range{token.Whole()})
	if err != nil {
		return nil, err
	}
	return b, nil
}

// base reads the SSTables and the positions in one step. With an earlier From, a restore could replay a row whose
// tombstone a compaction has since purged from the SSTables. With a later one, it would miss the rows of a flush.
func (t *table) base(ctx context.Context, flush bool) (b *Base, files []*sstable.Table, err error) {
	s := t.store
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return nil, nil, err
	}
	defer t.filesMutex.Unlock()

	if f := s.WriteFailure(); f.Err != nil && !f.Temporary {
		return nil, nil, f.Err // the SSTables that the next start finds may differ from the ones in use
	}
	if t.isClosed() {
		return nil, nil, errDropped(t.id)
	}

	if flush {
		defer s.Compactor.wake()
		// A gap that is pending must get its time mark now, or it would lie after From.
		if _, _, err := s.log.Seal(); err != nil {
			return nil, nil, err
		}
		if err := t.flushLocked(); err != nil {
			return nil, nil, err
		}
	}

	b = &Base{}
	b.At, b.Second, err = s.log.Seal()
	if err != nil {
		return nil, nil, err
	}

	v := t.acquireVersion()
	defer v.release()
	// A restore treats each base backup as a replica that has every write it acknowledged. The previous base backup and
	// the log may still have the lost writes, and a new base backup would replace them.
	if !v.loss.ServesAll() {
		return nil, nil, &LossError{t.def.Load()}
	}

	// A table that gets no writes keeps its memtable for a long time, so the log may know a later position.
	b.From = v.memtables()[0].lower
	if needed := s.log.NeededAfter(commitlog.TableID(t.id)); needed.Compare(b.From) > 0 {
		b.From = slices.MinFunc([]commitlog.Position{needed, b.At}, commitlog.Position.Compare)
	}

	files, err = t.acquireFiles(anyFile)
	return b, files, err
}

// SetLimit changes how many bytes of the log are retained for a reader, and reports whether any reader remains. If none
// does, the retained segments are released and a gap begins.
func (a *Archive) SetLimit(r LogReader, limit int64) (retains bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.limits[r] = limit
	if limit == 0 {
		a.released[r] = commitlog.Position{}
	}
	limit = slices.Max(a.limits[:])
	a.warnOfGap(a.store.log.SetArchiveBytes(limit))
	a.releaseLocked()
	return limit > 0
}

func (a *Archive) warnOfGap(err error) {
	if err != nil {
		a.store.opts.Log.Warn(
			"cannot record a gap in the commit log archive; take a new base backup after the next restart",
			"error", err)
	}
}

// Release records that a reader needs only the commit log after upTo.
func (a *Archive) Release(r LogReader, upTo commitlog.Position) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.released[r] = upTo
	a.releaseLocked()
}

func (a *Archive) releaseLocked() {
	var needed []commitlog.Position
	for r, limit := range a.limits {
		if limit > 0 {
			needed = append(needed, a.released[r])
		}
	}
	if len(needed) > 0 {
		a.store.log.Archived(slices.MinFunc(needed, commitlog.Position.Compare))
	}
}

// RetentionLeft returns by how many bytes the retained log may grow before the records after a position are dropped.
func (a *Archive) RetentionLeft(after commitlog.Position) int64 {
	return a.store.log.RetentionLeft(after)
}

// EndsAt reports whether nothing has happened since Seal returned a position, so that another Seal is needless.
func (a *Archive) EndsAt(pos commitlog.Position) bool { return a.store.log.EndsAt(pos) }

// SealVisible is like Seal, but also waits until reads see all writes before the position.
func (a *Archive) SealVisible() (commitlog.Position, int64, error) {
	s := a.store
	pos, second, err := s.log.Seal() // it completes after the writes that wait for a sync; see appliers
	if s.opts.CommitLog.Mode == commitlog.Periodic {
		s.memtableSwitch.Lock() // the other writes hold it until they are applied
		defer s.memtableSwitch.Unlock()
	}
	return pos, second, err
}

// RetainedBytes returns the size of the commit log segments that are kept only for the archive.
func (a *Archive) RetainedBytes() int64 { return a.store.log.RetainedBytes() }

// AppendNote durably appends up to MutationBytesMax bytes to the commit log, for Read. It is attempted even while
// writes are refused. If it fails, Read reports a gap in its place. It must not be called from WriteDone.
func (a *Archive) AppendNote(note []byte) (commitlog.Position, error) {
	return a.store.log.AppendNote(note)
}

// Seal appends a durable time mark, and returns its position and second; see commitlog.Log.Seal.
func (a *Archive) Seal() (commitlog.Position, int64, error) { return a.store.log.Seal() }

// Read calls fn for the durable commit log records in a range; see commitlog.Log.Read.
func (a *Archive) Read(after, upTo commitlog.Position, fn func(*commitlog.Archived) error) error {
	return a.store.log.Read(after, upTo, fn)
}

// LastSecond returns the second of the commit log's last time mark, or 0. After Open, Options.Second should continue
// from there, because an earlier second causes a gap.
func (a *Archive) LastSecond() int64 { return a.store.log.LastSecond() }

// trim drops retained commit log segments if they take disk space that the log, flushes or compactions need.
func (a *Archive) trim() {
	s := a.store
	if s.log.RetainedBytes() == 0 {
		return
	}

	var need int64
	volumes, _ := s.measureSpace(s.spaceNeeds()) // flushes report the error
	if i := slices.IndexFunc(volumes, func(v VolumeSpace) bool { return v.hasLog }); i >= 0 {
		need = volumes[i].ArchiveFreeBytes(s.log.RetainedBytes(), s.opts.MemtableBytes)
		if s.diskState().Fault == diskbudget.OutOfSpace {
			need = freeBytesMax // a write has already found no space
		}
	}

	if s.log.TrimArchive(need) {
		s.opts.Log.Warn("the disk is nearly full; dropped commit log that a backup or changefeed has not read")
	}
}
