package backup

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/agent/clock"
	"helenus/agent/cluster/members"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/commitlog"
)

// Options configure a Backup.
type Options struct {
	Self helenus.HostID
	// Metadata is what the store has applied. Committed is the newest metadata, which the store may be applying now.
	Metadata  meta.Committer
	Committed meta.Source
	Members   *members.Directory
	Store     *store.Store
	Claims    *chain.ClaimLog
	Clock     *clock.Clock
	Jobs      *job.Runner
	Open      func(context.Context, bucket.URL) (bucket.Bucket, error)
	// LastDrill returns the last drill that has passed or failed, or nil.
	LastDrill func(*meta.State) *report.Restore
	Log       *slog.Logger
	// Scheduler runs the uploads of SSTables. It may be nil.
	Scheduler *elastic.Scheduler
}

// Backup is one node's part of the cluster's backup. It is safe for concurrent use.
type Backup struct {
	opts       Options
	started    time.Time // when this process did, in whole seconds
	record     record
	counters   bucket.Counters
	monitor    monitor
	reconciled bool // reconcile has run before; only it uses this field

	noting lock.Mutex // held while the metadata is noted, so that the log has the epochs in order
	// filled is guarded by noting. It has the tables that gained rows after the store had created them,
	// and before the metadata was noted. That note must not stand for an empty base backup of them.
	filled []schema.TableID

	mu       checked.Mutex // guards the fields below
	applied  *meta.State   // what the node serves, or is about to
	uploader *uploader     // nil unless this node uploads
	// changed are the tables that have gained rows outside the commit log, and need a base backup at once.
	changed map[schema.TableID]bool
	wake    chan struct{} // signals a change of changed
}

// New returns a Backup. Call Applied before the node serves any request.
func New(opts Options) *Backup {
	return &Backup{
		opts:    opts,
		started: opts.Clock.Now().UTC().Truncate(time.Second),
		record:  record{Kind: Kind, Metadata: opts.Metadata},
		changed: map[schema.TableID]bool{},
		wake:    make(chan struct{}, 1),
	}
}

// ArchiveBytes returns how much unarchived commit log a node keeps under the metadata s, or 0 if it uploads nothing.
func ArchiveBytes(s *meta.State, self helenus.HostID) int64 {
	if settings := SettingsOf(s); uploads(settings, s.Node(self)) {
		return settings.LogBytes
	}
	return 0
}

// uploads reports whether a member takes part in the backup. n may be nil.
func uploads(settings report.BackupSettings, n *meta.Node) bool {
	return settings.Enabled && settings.Diverged == nil && n != nil && includes(settings, n)
}

// includes reports whether a member is in a datacenter that is backed up.
func includes(settings report.BackupSettings, n *meta.Node) bool {
	return len(settings.Datacenters) == 0 || slices.Contains(settings.Datacenters, string(n.Datacenter))
}

// Applied must be called after the store has applied s, and before the node serves a request of that epoch. It records
// s in the commit log if a restore could depend on the change.
func (b *Backup) Applied(s *meta.State) {
	b.noting.Lock()
	defer b.noting.Unlock()
	before := b.state()
	if before != nil && before.Epoch >= s.Epoch {
		return
	}

	limit := ArchiveBytes(s, b.opts.Self)
	stops := limit == 0 && (before == nil || ArchiveBytes(before, b.opts.Self) > 0)
	if retains := b.opts.Store.Archive.SetLimit(store.ForBackup, limit); retains && stops {
		b.note(chain.NoteDisabled())
	}
	switch {
	case limit == 0:
	case before == nil, ArchiveBytes(before, b.opts.Self) == 0, !sameContent(before, s):
		b.note(chain.NoteMetadata(before, s, restoreSettings(s), b.filled))
	case !before.SameRepairTimes(s): // they decide which Paxos rounds and logged batches a restore may apply
		b.note(chain.NoteRepairs(before, s, restoreSettings(s)))
	}

	filled := b.filled
	b.filled = nil
	b.mu.Lock()
	b.applied = s
	b.mu.Unlock()

	if limit == 0 || before == nil {
		return
	}
	if before.Schema == s.Schema && filled == nil {
		return
	}
	for _, t := range chain.Tables(s) {
		old := before.Schema.Table(t.ID)
		newlyPublished := t.Published && (old == nil || old.Staged)
		if newlyPublished || slices.Contains(filled, t.ID) {
			b.Ingested(t)
		}
	}
}

// sameContent reports whether a restore would do the same with either of two States, given the same repair times.
func sameContent(before, s *meta.State) bool {
	return before.ContentEpoch == s.ContentEpoch &&
		before.Job(Kind).Changed == s.Job(Kind).Changed &&
		slices.Equal(before.Feeds(), s.Feeds())
}

// noteAgain notes the current metadata, which a run of the archive needs at its start.
func (b *Backup) noteAgain() {
	b.noting.Lock()
	defer b.noting.Unlock()
	s := b.state()
	b.note(chain.NoteMetadata(nil, s, restoreSettings(s), nil))
}

// restoreSettings requires that backup has been enabled in s.
func restoreSettings(s *meta.State) chain.Settings {
	settings := SettingsOf(s)
	return chain.Settings{Changed: s.Job(Kind).Changed, Datacenters: settings.Datacenters, LagMax: lagMax(settings)}
}

// note appends to the commit log. A failure must not stop the node. It leaves a gap in the archive, so no restore
// relies on the missing note. The caller holds noting.
func (b *Backup) note(note []byte) {
	// Half of the limit also fits into the smallest segments, whose headers take much of their space.
	for _, record := range chain.Split(note, b.opts.Store.MutationBytesMax()/2) {
		if _, err := b.opts.Store.Archive.AppendNote(record); err != nil {
			b.opts.Log.Warn("cannot write to the commit log; the backup will have a gap", "error", err)
			return
		}
	}
}

// seal returns the end of the commit log, which is never between the pieces of a note. A chunk that ended there would
// lose the note.
func (b *Backup) seal() (commitlog.Position, error) {
	b.noting.Lock()
	defer b.noting.Unlock()
	end, _, err := b.opts.Store.Archive.Seal()
	return end, err
}

func (b *Backup) state() *meta.State {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.applied
}

// backsUp reports whether this node uploads a table.
func (b *Backup) backsUp(t *schema.Table) bool {
	s := b.state()
	return s != nil && chain.Includes(t) && ArchiveBytes(s, b.opts.Self) > 0
}

// Ingesting implements store.Listener.
func (b *Backup) Ingesting(t *schema.Table, ranges []token.Range) {
	// If backup is enabled just after this check, the first base backup waits for the store's lock and has the files.
	if !b.backsUp(t) {
		return
	}
	b.noting.Lock()
	defer b.noting.Unlock()
	if b.state().Schema.Table(t.ID) == nil {
		b.filled = append(b.filled, t.ID)
	}
	b.note(chain.NoteBreak(t.ID, ranges))
}

// Ingested implements store.Listener.
func (b *Backup) Ingested(t *schema.Table) {
	if b.backsUp(t) {
		b.mu.Lock()
		b.changed[t.ID] = true
		b.mu.Unlock()
		signal(b.wake)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Controllers returns the cluster jobs: this node's uploads, and the leader's checks and pruning.
func (b *Backup) Controllers() []job.Controller {
	off := func(s *meta.State) bool { return !SettingsOf(s).Enabled }
	return []job.Controller{
		{Kind: Kind, OnNode: b.reconcile, Stop: func() { b.stopUploader(true) }},
		{Kind: "backup_check", OnLeader: b.announce, Interval: checkInterval, Idle: off},
		{Kind: "backup_prune", OnLeader: b.pruneIfDue, Interval: time.Minute, Idle: off},
	}
}

// reconcile starts and stops the uploader as the settings change.
func (b *Backup) reconcile(ctx context.Context, s *meta.State) (err error) {
	settings := SettingsOf(s)
	active := uploads(settings, s.Node(b.opts.Self))
	if u := b.current(); u != nil && (!active || u.destination != destinationOf(settings)) {
		b.stopUploader(false)
	}
	if u := b.current(); u != nil {
		signal(u.scan) // a base backup may have been requested
	} else if active {
		// The log on disk may hold writes that were meant for another bucket, encrypted. Only a node that has just
		// started continues from wherever its chain ends.
		var notBefore commitlog.Position
		if b.reconciled {
			if notBefore, err = b.seal(); err != nil {
				return err
			}
			b.noteAgain()
		}
		u = startUploader(context.WithoutCancel(ctx), b, destinationOf(settings), notBefore)
		b.mu.Lock()
		b.uploader = u
		b.mu.Unlock()
	}
	b.reconciled = true
	return nil
}

func (b *Backup) current() *uploader {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.uploader
}

// lastArchiveTimeout bounds how long a node that shuts down tries to archive the rest of its commit log.
const lastArchiveTimeout = 5 * time.Second

func (b *Backup) stopUploader(archive bool) {
	u := b.current()
	if u == nil {
		return
	}
	if archive {
		ctx, cancel := context.WithTimeout(context.Background(), lastArchiveTimeout)
		defer cancel()
		if err := u.archiveNow(ctx); err != nil {
			b.opts.Log.Warn("the end of the commit log is archived only at the next start", "error", err)
		}
	}
	u.stop()
	b.mu.Lock()
	b.uploader = nil
	b.mu.Unlock()
}

// open returns the bucket at a URL. Its requests count towards this node's metrics.
func (b *Backup) open(ctx context.Context, url string) (bucket.Bucket, error) {
	u, err := bucket.ParseURL(url)
	if err != nil {
		return nil, report.Errorf(report.Invalid, "%v", err)
	}
	raw, err := b.opts.Open(ctx, u)
	if err != nil {
		return nil, err
	}
	return bucket.Counted(raw, &b.counters), nil
}

// openOwn opens a history of this cluster's backup, without reading its chains.
func (b *Backup) openOwn(ctx context.Context, to destination) (*chain.Catalog, error) {
	raw, err := b.open(ctx, to.url)
	if err != nil {
		return nil, err
	}
	catalog, err := chain.OpenOwn(ctx, raw, b.opts.Metadata.State().ClusterID)
	if err != nil {
		return nil, err
	}
	return catalog.In(to.history), nil
}
