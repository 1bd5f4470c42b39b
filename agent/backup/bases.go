package backup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/transfer"
)

// pendingBase is a base backup that is not in a manifest yet. Each of its SSTables is pinned until it is in the bucket.
type pendingBase struct {
	chain.Base
	export   *transfer.Export
	pinned   []*transfer.ExportFile // parallel to Files; nil for the files that export has released
	captured time.Time
	logged   int64 // tableSchedule.logged at that time
	taken    bool  // guarded by uploader.mu: uploadBases has it
	left     int64 // guarded by uploader.mu: bytes that are not known to be in the bucket

	tableBytes  int64       // of all SSTables of the table
	isDivisible bool        // the cluster's feature level allows a Range
	end         token.Token // where limitPins has cut Range short; the minimum token if it has not
	partial     bool        // limitPins has released SSTables that the bucket lacks, and that Range needs
}

// failure is why a table's base backup has failed.
type failure struct {
	err   error
	count int
	retry time.Time
}

// captureError is a failure to pin a table's SSTables, as opposed to uploading them.
type captureError struct{ error }

func (e captureError) Unwrap() error { return e.error }

const (
	// pinnedMax is how long base backups wait for an unreachable bucket. Their SSTables take disk space that
	// compactions cannot free.
	pinnedMax = 10 * time.Minute
	// uploadReadBytes is the size of one read from an SSTable. It is large because such reads bypass the page cache.
	uploadReadBytes = 512 << 10
)

// captureMode says what capture does besides pinning the SSTables. It is a set of flags.
type captureMode uint8

const (
	asIs  captureMode = 0
	flush captureMode = 1 // flush the table first
	taken captureMode = 2 // the caller uploads the result, so take must not return it
)

// capture pins the current SSTables of a base backup, and adds them to pending. It returns nil if the table is gone.
func (u *uploader) capture(ctx context.Context, due dueBase, how captureMode) (*pendingBase, error) {
	s, id := u.state(), due.table
	base, err := u.opts.Store.Archive.Base(ctx, id, how&flush != 0)
	if now := u.opts.Committed.State(); now.Schema.Table(id) == nil {
		if err == nil {
			base.Export.Close()
		}
		return nil, nil
	} else if err != nil {
		return nil, captureError{err}
	}

	p := &pendingBase{
		Base:        chain.Base{Table: id, From: base.From, At: base.At, Second: base.Second},
		export:      base.Export,
		captured:    time.Now(),
		taken:       how&taken != 0,
		tableBytes:  base.Export.Size(),
		isDivisible: s.Level >= meta.Level5,
	}
	if p.isDivisible {
		p.setRange(token.Range{Left: due.after})
	}
	if err := p.listFiles(s); err != nil {
		base.Export.Close()
		return nil, err
	}
	p.left = chain.TotalSize(p.Files)

	// During a movement a table receives many streams. Only the newest base backup is worth uploading.
	u.release(func(old *pendingBase) bool { return old.Table == id && !old.taken })

	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending = append(u.pending, p)
	p.logged = u.scheduleOf(id).logged

	// The capture has succeeded, for example after ctl recover, so clear an earlier capture failure. Otherwise the
	// remaining backoff would keep these SSTables pinned, and the error visible, for up to 15 minutes.
	if errors.As(u.failures[id].err, new(captureError)) {
		delete(u.failures, id)
	}
	return p, nil
}

func (p *pendingBase) setRange(r token.Range) {
	p.Range = r
	if r != token.Whole() {
		p.TableBytes = p.tableBytes
	}
}

// listFiles sets Files to the exported SSTables that can have rows in Range, and releases the others.
func (p *pendingBase) listFiles(s *meta.State) error {
	key := chain.KeyOf(SettingsOf(s).Recipients)
	for _, f := range slices.Clone(p.export.Files) {
		span := chain.SpanOf(s.Partitioner, f.Table().FirstKey().Prefix, f.Table().LastKey().Prefix)
		if !span.Intersects(p.Range) {
			p.export.Release(f)
			continue
		}

		content, err := f.ContentID()
		if err != nil {
			return err
		}
		p.Files = append(p.Files, chain.File{ID: content, Size: f.Size(), Key: key, Span: span})
		p.pinned = append(p.pinned, f)
	}
	return nil
}

// release removes the base backups that match from pending, and unpins their SSTables. match runs under mu.
func (u *uploader) release(match func(*pendingBase) bool) {
	var matched []*pendingBase
	u.mu.Lock()
	u.pending = slices.DeleteFunc(u.pending, func(p *pendingBase) bool {
		if !match(p) {
			return false
		}
		matched = append(matched, p)
		return true
	})
	u.mu.Unlock()
	for _, p := range matched {
		p.export.Close()
	}
}

// captureChanged captures a base backup of each table right after rows have been added to it without going through the
// commit log. Every later point in time then stays restorable, however long the upload takes.
func (u *uploader) captureChanged(ctx context.Context) {
	tick := time.NewTicker(10 * time.Second)
	defer tick.Stop()
	for {
		u.Backup.mu.Lock()
		ids := slices.SortedFunc(maps.Keys(u.changed),
			func(a, b schema.TableID) int { return slices.Compare(a[:], b[:]) })
		clear(u.changed)
		u.Backup.mu.Unlock()

		if u.mustUnpin() {
			ids = nil // these tables are due, and are captured when their turn comes
			u.release(func(p *pendingBase) bool { return !p.taken })
		}

		for _, id := range ids {
			p, err := u.capture(ctx, dueBase{table: id}, asIs)
			if w := u.connected(); p != nil && w != nil && p.From.Compare(w.Progress().Run) < 0 {
				_, err = u.capture(ctx, dueBase{table: id}, flush) // its memtable has writes from before a gap
			}
			if err != nil {
				u.failed(ctx, err, id)
			}
			signal(u.scan)
		}

		select {
		case <-ctx.Done():
			return
		case <-u.wake:
		case <-tick.C:
		}
	}
}

// mustUnpin reports whether waiting base backups could harm the node.
func (u *uploader) mustUnpin() bool {
	pinnable := u.pinSpace().bytesMax(false) // the pending ones are pinned whole
	u.mu.Lock()
	defer u.mu.Unlock()

	for _, p := range u.pending {
		pinnable -= p.left
	}
	if pinnable <= 0 {
		return true
	}
	return u.archiveErr != nil && time.Since(u.failingSince) > pinnedMax
}

// failed records that the base backups of some tables have failed, and when to try again.
func (u *uploader) failed(ctx context.Context, err error, ids ...schema.TableID) {
	if ctx.Err() != nil {
		return
	}

	level, message := slog.LevelError, "cannot make a base backup; retrying"
	if errors.As(err, new(*store.LossError)) && u.isHealing(ids[0]) {
		level, message = slog.LevelInfo, "base backup postponed until the table has healed"
		err = captureError{errHealing}
	}
	if t := u.state().Schema.Table(ids[0]); t != nil {
		err = fmt.Errorf("base backup of %s: %w", t.QualifiedName(), err)
	}
	u.opts.Log.Log(ctx, level, message, "url", u.url, "tables", len(ids), "error", err)

	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range ids {
		count := u.failures[id].count
		delay := pause.Backoff{Min: 5 * time.Second, Max: 15 * time.Minute}.Delay(count)
		u.failures[id] = failure{err, count + 1, time.Now().Add(delay)}
	}
}

var errHealing = errors.New("corrupt blocks must first heal from the other replicas; if that lasts, see ctl doctor")

// isHealing reports whether a table has lost only what the node fetches again without a command.
func (u *uploader) isHealing(id schema.TableID) bool {
	loss := u.opts.Store.Loss(id)
	return len(loss.Stale) == 0 && len(loss.NeedsCommand()) == 0
}

// uploadBases uploads the captured base backups and the base backups that are due, whenever archiving works.
func (u *uploader) uploadBases(ctx context.Context) {
	_, listed, _ := u.record.Load(u.state())
	for {
		select {
		case <-ctx.Done():
			return
		case <-u.scan:
		}
		u.mu.Lock()
		w := u.writer
		s := u.archived
		works := u.archiveErr == nil
		u.mu.Unlock()
		if s == nil || !works {
			continue
		}
		// A base backup that an operator has requested must not rely on objects that the node only remembers.
		if _, now, _ := u.record.Load(u.state()); now.Requested != listed.Requested && u.relist(ctx, w) {
			listed = now
		}
		u.uploadRound(ctx, w, u.due(w, s))
	}
}

// relist lists this node's objects again, and reports whether it has succeeded.
func (u *uploader) relist(ctx context.Context, w *chain.Writer) bool {
	if u.files.LockContext(ctx) != nil {
		return false
	}
	defer u.files.Unlock()
	err := w.Relist(ctx)
	if err != nil && ctx.Err() == nil {
		u.opts.Log.Warn("cannot list the backup; retrying", "url", u.url, "error", err)
	}
	return err == nil
}

// uploadRound uploads base backups one at a time, starting with the ones that captureChanged has captured. A table that
// is due is captured just before its upload, so that few SSTables are pinned. Finished base backups share manifests.
func (u *uploader) uploadRound(ctx context.Context, w *chain.Writer, due []dueBase) {
	var finished []*pendingBase
	published := time.Now()
	for ctx.Err() == nil {
		var err error
		p := u.take()
		if p == nil && len(due) == 0 {
			break
		}

		var id schema.TableID
		if p != nil {
			id = p.Table
		} else {
			id = due[0].table
			p, err = u.captureDue(ctx, w, due[0])
			due = due[1:]
		}

		if p != nil {
			// Do not let small tables wait for the upload of a large one.
			if p.export.Size() > manifestBytes || time.Since(published) > manifestInterval {
				u.publish(ctx, w, finished)
				finished, published = nil, time.Now()
			}
			if err = u.uploadFiles(ctx, w, p); err == nil {
				finished = append(finished, p)
			} else {
				u.putBack(p, err)
			}
		}

		if errors.Is(err, errPartial) {
			signal(u.scan) // the table is due again, after the others have had their turn
		} else if err != nil {
			u.failed(ctx, err, id)
			if isBucketFailure(err) {
				break
			}
		}
	}

	u.publish(ctx, w, finished)
}

// captureDue captures a base backup that the caller uploads.
func (u *uploader) captureDue(ctx context.Context, w *chain.Writer, due dueBase) (*pendingBase, error) {
	u.mu.Lock()
	last := u.scheduleOf(due.table).unfinished
	u.mu.Unlock()

	// If every pass flushed, each could add as many SSTables as it uploads. Only a gap makes another flush necessary.
	if last != nil && last.From.Compare(w.Progress().Run) >= 0 {
		return u.capture(ctx, due, taken)
	}
	return u.capture(ctx, due, flush|taken)
}

const (
	manifestInterval = 10 * time.Second
	manifestBytes    = 256 << 20
)

func isBucketFailure(err error) bool {
	return slices.ContainsFunc([]error{bucket.ErrUnreachable, bucket.ErrDenied, bucket.ErrNoBucket, bucket.ErrFull},
		func(cause error) bool { return errors.Is(err, cause) })
}

// take returns the oldest captured base backup that may be uploaded now, or nil.
func (u *uploader) take() *pendingBase {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, p := range u.pending {
		if !p.taken && !u.backsOff(p.Table) {
			p.taken = true
			return p
		}
	}
	return nil
}

// backsOff reports whether a table's base backup has failed too recently to try again. The caller holds mu.
func (u *uploader) backsOff(id schema.TableID) bool {
	return time.Now().Before(u.failures[id].retry)
}

// putBack keeps a base backup whose upload has failed for a few more attempts, if the bucket was the cause. If the base
// backup is partial, putBack keeps its list of SSTables, so that pruning spares the SSTables that are already uploaded.
func (u *uploader) putBack(p *pendingBase, err error) {
	keep := isBucketFailure(err) && time.Since(p.captured) < pinnedMax && !p.partial
	if p.partial {
		u.mu.Lock()
		u.scheduleOf(p.Table).unfinished = &p.Base
		u.mu.Unlock()
	}

	u.release(func(other *pendingBase) bool {
		if other == p {
			p.taken = false
		}
		return other == p && !keep
	})
}

// errPartial reports that a base backup needs another pass, because the disk was too full to keep its SSTables pinned.
var errPartial = errors.New("the base backup has released SSTables before their upload")

// uploadFiles uploads the SSTables of a base backup that the bucket lacks. That can take hours, so it releases each
// SSTable as soon as the bucket has it. It first releases the SSTables that have not changed since an earlier base
// backup. Pruning spares their objects while the base backup is pending.
//
// On a tight disk it shortens the range of the base backup. If that is not possible, it uploads at least one SSTable,
// and may then return errPartial.
func (u *uploader) uploadFiles(ctx context.Context, w *chain.Writer, p *pendingBase) error {
	defer u.shorten(p)
	var lacking []int
	var left int64
	for i, f := range p.Files {
		stored, err := u.hasFile(ctx, w, f)
		switch {
		case err != nil:
			return err
		case stored:
			p.unpin(i)
		case p.pinned[i] == nil: // an earlier attempt has released it
			return fmt.Errorf("the bucket has lost SSTable %s since its upload", f.ID)
		default:
			lacking = append(lacking, i)
			left += f.Size
		}
	}
	progress := func(done int64) { u.noteLeft(p, left-done) }
	progress(0)

	// In token order, each uploaded SSTable extends the range that is complete. Among those that begin together, small
	// ones come last, because they are the first to be compacted, and the last pass must pin all that remain.
	slices.SortStableFunc(lacking, func(a, b int) int {
		return cmp.Or(p.startOf(a).Compare(p.startOf(b)), cmp.Compare(p.Files[b].Size, p.Files[a].Size))
	})
	for len(lacking) > 0 {
		i := lacking[0]
		stop := u.watchPins(ctx, p, lacking[1:])
		err := u.uploadFile(ctx, w, p, i, progress)
		lacking = stop()
		if err != nil {
			progress(0) // what was read of the SSTable is not in the bucket
			return err
		}

		p.unpin(i)
		left -= p.Files[i].Size
		progress(0)
	}

	if p.partial {
		return errPartial
	}
	return nil
}

// unpin releases SSTable i. Only the upload that has taken the base backup may call it.
func (p *pendingBase) unpin(i int) {
	p.export.Release(p.pinned[i])
	p.pinned[i] = nil
}

// hasFile reports whether an SSTable is in the bucket.
func (u *uploader) hasFile(ctx context.Context, w *chain.Writer, f chain.File) (bool, error) {
	if err := u.files.LockContext(ctx); err != nil {
		return false, err
	}
	defer u.files.Unlock()
	return w.HasFile(ctx, f)
}

// uploadFile uploads SSTable i of a base backup, and reports the bytes that it has read to progress.
func (u *uploader) uploadFile(
	ctx context.Context, w *chain.Writer, p *pendingBase, i int, progress func(done int64),
) error {
	if err := u.files.LockContext(ctx); err != nil {
		return err
	}
	defer u.files.Unlock()
	settings, to, err := u.settings()
	if err != nil {
		return err
	}
	f, local := p.Files[i], p.pinned[i]
	if f.Key != chain.KeyOf(settings.Recipients) {
		return errors.New("the encryption keys have changed")
	}
	// A corrupt SSTable must not replace a base backup that can be restored.
	if err := p.export.Check(local); err != nil {
		return err
	}
	r := &throttledReader{
		ctx:      ctx,
		r:        io.NewSectionReader(local, 0, f.Size),
		progress: progress,
		uploader: u,
	}
	return w.PutFile(ctx, f, bufio.NewReaderSize(r, uploadReadBytes), to)
}

// throttledReader limits reads to the current rate limit of the settings.
type throttledReader struct {
	ctx      context.Context
	r        io.Reader
	uploader *uploader
	done     int64
	progress func(done int64)
}

func (t *throttledReader) Read(b []byte) (int, error) {
	n, err := t.r.Read(b[:min(len(b), uploadReadBytes)])
	t.done += int64(n)
	t.progress(t.done)
	if limit := SettingsOf(t.uploader.state()).BytesPerSecond; limit > 0 {
		t.uploader.limiter.SetLimit(rate.Limit(limit))
		err = cmp.Or(t.uploader.limiter.WaitN(t.ctx, n), err)
	}
	return n, cmp.Or(t.uploader.opts.Scheduler.PaceDisk(t.ctx, elastic.Backup, int64(n)), err)
}

// publish uploads the manifest of base backups whose files are in the bucket.
func (u *uploader) publish(ctx context.Context, w *chain.Writer, finished []*pendingBase) {
	if len(finished) == 0 {
		return
	}

	var bases []chain.Base
	for _, p := range finished {
		bases = append(bases, p.Base)
	}
	err := u.files.LockContext(ctx)
	if err == nil {
		err = w.AppendBases(ctx, bases)
		u.files.Unlock()
	}

	if err != nil {
		var ids []schema.TableID
		for _, p := range finished {
			u.putBack(p, err)
			ids = append(ids, p.Table)
		}
		u.failed(ctx, err, ids...)
		return
	}

	u.release(func(p *pendingBase) bool {
		if !slices.Contains(finished, p) {
			return false
		}
		delete(u.failures, p.Table)
		u.notePublishedLocked(p)
		return true
	})
}

// prune deletes this node's objects that no restore to horizon or a later time needs.
func (u *uploader) prune(ctx context.Context, horizon int64) (chain.Pruned, error) {
	w, err := u.connect(ctx)
	if err == nil {
		err = u.admit(ctx, w)
	}
	if err != nil && (w == nil || !errors.Is(err, bucket.ErrFull)) { // see chain.Writer.Prune
		return chain.Pruned{}, err
	}
	if err := u.files.LockContext(ctx); err != nil {
		return chain.Pruned{}, err
	}
	defer u.files.Unlock()
	u.mu.Lock()
	var pending []chain.Base
	for _, schedule := range u.schedules {
		if schedule.unfinished != nil {
			pending = append(pending, *schedule.unfinished)
		}
	}
	for _, p := range u.pending {
		pending = append(pending, p.Base)
	}
	u.mu.Unlock()
	return w.Prune(ctx, horizon, pending)
}

// Backlog describes the base backups that wait for their upload.
func (b *Backup) Backlog() report.Backlog {
	out := report.Backlog{Queue: report.BaseBackupsQueue, SizeBytes: new(int64)}
	u := b.current()
	if u == nil {
		return out
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	for _, p := range u.pending {
		out.Items++
		*out.SizeBytes += p.left
		out.AgeSeconds = max(out.AgeSeconds, int64(time.Since(p.captured)/time.Second))
	}
	return out
}

// status describes this node's uploads.
func (u *uploader) status(out *report.BackupNode) {
	s := u.state()
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, p := range u.pending {
		out.PendingBytes += p.left
	}
	now, _ := u.opts.Clock.Second()
	interval := seconds(SettingsOf(s).BaseSeconds)
	problem := u.archiveErr
	var late error
	oldest := int64(math.MaxInt64)
	for _, t := range chain.Tables(s) {
		var base *chain.Base
		if u.writer != nil {
			base = u.writer.Coverage(t.ID).Oldest()
		}
		if base == nil {
			oldest = 0
		} else {
			oldest = min(oldest, base.Second)
		}
		problem = cmp.Or(problem, u.failures[t.ID].err)
		late = cmp.Or(late, u.checkLatenessLocked(t, base, now, interval))
	}
	if u.writer != nil {
		out.Archived, out.OldestBase = timeOf(u.writer.Progress().Archived), timeOf(oldest)
	}
	if problem != nil {
		out.Problem = problem.Error()
	} else if out.Archived != nil && now-out.Archived.Unix() > lagMax(SettingsOf(s)) {
		out.Problem = "its commit log archive is " + seconds(now-out.Archived.Unix()).String() + " behind"
	} else if late != nil {
		out.Problem, out.IsBaseLate = late.Error(), true
	}
}

// timeOf converts Unix seconds, and 0 to nil.
func timeOf(second int64) *time.Time {
	if second == 0 {
		return nil
	}
	t := time.Unix(second, 0).UTC()
	return &t
}
