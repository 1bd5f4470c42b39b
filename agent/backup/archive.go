package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// uploader maintains this node's chain in one history. It has three goroutines: one archives the commit log, one pins
// the SSTables of tables that have changed outside the log, and one uploads base backups. A large upload thus delays
// neither the archive nor the moment that a base backup captures.
type uploader struct {
	*Backup
	destination
	began     time.Time
	atStart   bool                      // it was started with the process, and not by a change of the settings
	admitted  atomic.Bool               // see admit
	claimed   atomic.Pointer[time.Time] // the start of the last admission or complete pass; set before admitted
	notBefore commitlog.Position        // the log up to here is from before backup was enabled with this URL
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	scan      chan struct{} // wakes uploadBases
	limiter   *rate.Limiter // of SSTable uploads

	connecting lock.Mutex         // held while the Writer is created
	logEnd     commitlog.Position // guarded by connecting: the end of the commit log at the first attempt
	archiving  lock.Mutex         // held during one pass over the commit log
	files      lock.Mutex         // serializes the methods of the Writer that require it

	mu     checked.Mutex // guards the fields below; never held together with Backup.mu
	writer *chain.Writer // nil until the bucket was reached
	// archived is the metadata at the start of the last complete pass, so the bucket has the notes for it.
	archived     *meta.State
	archiveErr   error
	divergedErr  error          // see divergence
	failingSince time.Time      // of archiveErr
	pending      []*pendingBase // pinned and not yet in a manifest, oldest first
	failures     map[schema.TableID]failure
	schedules    map[schema.TableID]*tableSchedule
	progressed   time.Time // when any base backup has last made progress; see noteLeft
}

func startUploader(ctx context.Context, b *Backup, to destination, notBefore commitlog.Position) *uploader {
	u := &uploader{
		Backup:      b,
		destination: to,
		began:       time.Now(),
		atStart:     !b.reconciled,
		notBefore:   notBefore,
		scan:        make(chan struct{}, 1),
		failures:    map[schema.TableID]failure{},
		schedules:   map[schema.TableID]*tableSchedule{},
		limiter:     rate.NewLimiter(1, uploadReadBytes),
	}
	ctx, u.cancel = context.WithCancel(ctx)
	for _, run := range []func(context.Context){u.archiveLog, u.captureChanged, u.uploadBases} {
		u.wg.Go(func() { run(ctx) })
	}
	return u
}

func (u *uploader) stop() {
	u.cancel()
	u.wg.Wait()
	u.release(func(*pendingBase) bool { return true })
}

func (u *uploader) settings() (report.BackupSettings, bucket.Recipients, error) {
	settings := SettingsOf(u.state())
	to, err := bucket.ParseRecipients(settings.Recipients)
	return settings, to, err
}

// archiveLog archives the commit log at the configured interval until ctx is done.
func (u *uploader) archiveLog(ctx context.Context) {
	for attempt := 0; ; attempt++ {
		began := time.Now()
		retry := time.Hour
		if err := u.archive(ctx); errors.Is(err, errUnconfirmed) || errors.Is(err, chain.ErrDiverged) {
			retry = pause.Backoff{Min: time.Second / 2, Max: 5 * time.Second}.Delay(attempt)
		}
		// Wait in short steps, so that a shorter interval takes effect soon.
		for time.Since(began) < min(retry, seconds(SettingsOf(u.state()).ArchiveSeconds)) {
			if !pause.For(ctx, time.Second-time.Since(began)%time.Second) {
				return
			}
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// archiveNow returns when the bucket has every write from before the call.
func (u *uploader) archiveNow(ctx context.Context) error {
	// A chunk can only promise that the seconds before the current one are complete.
	for began, _ := u.opts.Clock.Second(); ; {
		if now, _ := u.opts.Clock.Second(); now != began {
			return u.archive(ctx)
		} else if !pause.For(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// archive uploads the commit log up to its current end, and records the outcome.
func (u *uploader) archive(ctx context.Context) error {
	if err := u.archiving.LockContext(ctx); err != nil {
		return err
	}
	defer u.archiving.Unlock()

	s := u.state()
	began := time.Now()
	w, err := u.connect(ctx)
	if err == nil {
		err = u.admit(ctx, w)
	}
	if err == nil {
		err = u.archivePass(ctx, w)
	}
	if err == nil && u.needsMetadata(w.Progress()) {
		u.noteAgain()
		err = u.archivePass(ctx, w)
	}
	if ctx.Err() != nil {
		return err
	}

	u.stopIfDiverged(ctx, err)

	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case err == nil:
		if u.archiveErr != nil {
			u.opts.Log.Info("commit log archiving has resumed", "url", u.url)
		}
		u.archived = s
		u.claimed.Store(&began)
		signal(u.scan)
	case errors.Is(err, errUnconfirmed) && time.Since(u.began) < seconds(lagMax(SettingsOf(s))):
		return err // that is normal while other nodes start or one is down
	case u.archiveErr == nil && u.divergedErr == nil:
		u.opts.Log.Error("cannot archive the commit log; retrying", "url", u.url, "error", err)
		u.failingSince = time.Now()
	}
	u.archiveErr = err
	return err
}

// needsMetadata reports whether the metadata must be noted although it has not changed: after a gap, and as often as
// base backups are made, because pruning keeps the log from the last note on.
func (u *uploader) needsMetadata(p chain.Progress) bool {
	return !p.HasMetadata || p.Archived-p.MetadataSecond >= SettingsOf(u.state()).BaseSeconds
}

// connect returns the Writer. The first call that reaches the bucket reads the chain.
func (u *uploader) connect(ctx context.Context) (_ *chain.Writer, err error) {
	if err := u.connecting.LockContext(ctx); err != nil {
		return nil, err
	}
	defer u.connecting.Unlock()
	if w, err := u.connected(), u.divergence(); w != nil || err != nil {
		return w, err
	}
	if u.logEnd == (commitlog.Position{}) { // the log must not outgrow the chain while the bucket is unreachable
		u.logEnd, _, err = u.opts.Store.Archive.Seal()
		if err != nil {
			return nil, fmt.Errorf("seal the commit log: %w", err)
		}
	}
	catalog, err := u.openOwn(ctx, u.destination)
	if err != nil {
		return nil, err
	}
	w, err := catalog.NewWriter(ctx, u.opts.Self, u.opts.Claims, u.logEnd)
	if err != nil {
		return nil, err
	}
	w.Scheduler = u.opts.Scheduler
	u.mu.Lock()
	defer u.mu.Unlock()
	u.writer = w
	return w, nil
}

func (u *uploader) connected() *chain.Writer {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.writer
}

func (u *uploader) archivePass(ctx context.Context, w *chain.Writer) error {
	_, to, err := u.settings()
	if err != nil {
		return err
	}
	end, err := u.seal()
	if err != nil {
		return fmt.Errorf("seal the commit log: %w", err)
	}

	s := u.state()
	run := w.Progress().Run
	for full := true; ; {
		batch, after, err := w.NewBatch(ctx, u.notBefore)
		if err != nil {
			return err
		}
		u.opts.Store.Archive.Release(store.ForBackup, after)
		if !full {
			break
		}

		logged := map[schema.TableID]int64{}
		err = u.opts.Store.Archive.Read(after, end, gapWhereDisabled(func(r *commitlog.Archived) error {
			if r.Kind == commitlog.Mutation && !countUpdates(s, r.Payload, logged) {
				r.Payload = nil
			}
			return batch.Add(r)
		}))
		if full = errors.Is(err, chain.ErrFull); err != nil && !full {
			return fmt.Errorf("read the commit log: %w", err)
		}

		if err := w.Append(ctx, batch, to); err != nil {
			return err
		}

		u.mu.Lock()
		for id, n := range logged {
			u.scheduleOf(id).logged += n
		}
		u.mu.Unlock()
	}

	if run != (commitlog.Position{}) && run != w.Progress().Run {
		u.opts.Log.Warn("the commit log archive has a gap; making new base backups", "url", u.url)
	}
	return nil
}

// gapWhereDisabled passes records to add, but turns chain.NoteDisabled into a gap, which lasts until the next time mark.
func gapWhereDisabled(add func(*commitlog.Archived) error) func(*commitlog.Archived) error {
	disabled := chain.NoteDisabled()
	inGap := false
	return func(r *commitlog.Archived) error {
		if r.Kind == commitlog.Note && bytes.Equal(r.Payload, disabled) {
			inGap = true
			return add(&commitlog.Archived{Pos: r.Pos, Kind: commitlog.Gap})
		}
		if inGap = inGap && r.Kind != commitlog.Mark; inGap {
			return nil
		}
		return add(r)
	}
}

// countUpdates adds the size of each update in a mutation to its table's entry in sizes. It reports whether a restore
// can need the mutation. s must be at least as new as the mutation; a table that it lacks may have been dropped, and
// counts.
func countUpdates(s *meta.State, mutation []byte, sizes map[schema.TableID]int64) (needed bool) {
	for m := row.ReadMutation(mutation); ; {
		update, ok := m.Next()
		if !ok {
			return needed
		}
		id, _, _ := row.PeekUpdate(update) // the store has checked it
		if t := s.Schema.Table(id); t == nil {
			needed = true
		} else if chain.Includes(t) {
			needed = true
			sizes[id] += int64(len(update))
		}
	}
}
