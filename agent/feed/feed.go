package feed

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/cluster/members"
	"helenus/agent/coord"
	"helenus/agent/feed/sink"
	"helenus/agent/job"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
)

// Backup detects that a cluster is a copy of another; see backup.Backup.Identity.
type Backup interface {
	Identity(*meta.State) (diverged int64, checked bool)
}

// Coordinator reads and repairs chosen replicas; see coord.Coordinator.ReadFrom.
type Coordinator interface {
	ReadFrom([]*ring.Node, *coord.Read)
}

// Options configure Feeds.
type Options struct {
	Self     helenus.HostID
	Address  helenus.Endpoint // the broadcast address with which the node has started
	Metadata meta.Committer   // what the store has applied
	Members  *members.Directory
	Wire     wire.Caller
	Store    *store.Store
	Coord    Coordinator
	Backup   Backup
	Clock    *clock.Clock
	Sinks    sink.Env
	FS       vfs.FS
	File     string // holds the cursors
	// Responses pays for what the replicas return, and Memory for all other buffers.
	Responses *budget.Pool
	Memory    *budget.Budget
	// LostWrites means that the node may have started without some writes that it once had.
	LostWrites bool
	Rand       func([]byte)
	Panics     *assert.Panics
	Log        *slog.Logger
	// Scheduler runs the encoding of scans and the reading of a backlog. It may be nil.
	Scheduler *elastic.Scheduler
}

// Feeds is one node's part in all changefeeds. It is safe for concurrent use.
type Feeds struct {
	opts    Options
	started time.Time
	ctx     context.Context // ends the requests of other nodes
	cancel  context.CancelFunc
	serving sync.WaitGroup
	version atomic.Pointer[version]
	// checked is set once some member knows whether the cluster is a copy, from its backup and from its address. Until
	// then this node publishes nothing.
	checked  atomic.Bool
	updating lock.Mutex // keeps this node's updates of the record from conflicting with each other
	claiming lock.Mutex // the same for the owners of topics; it is taken before updating
	cursors  cursorFile
	leader   leader

	mu        checked.Mutex // guards the fields below; the slices are replaced, never modified
	reporters []*reporter
	lanes     []*lane
	tails     map[string]*tail
	health    []announced
}

// New returns Feeds. Call Applied before the node serves any request, and Close in the end.
func New(opts Options) *Feeds {
	f := &Feeds{opts: opts, started: time.Now(), tails: map[string]*tail{}}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// Close ends the requests of other nodes. The controllers must have stopped.
func (f *Feeds) Close() {
	f.mu.Lock()
	f.cancel()
	f.mu.Unlock()
	f.serving.Wait()
}

// RetentionBytes returns how much commit log a node keeps for feeds under the metadata s.
func RetentionBytes(s *meta.State, self helenus.HostID) int64 {
	return newVersion(s, nil).retentionBytes(self)
}

// Applied must be called after the store has applied s, and before the node serves a request of that epoch. A new feed
// begins at this point of the commit log.
func (f *Feeds) Applied(s *meta.State) {
	before := f.version.Load()
	if before != nil && before.Epoch >= s.Epoch {
		return
	}

	v := newVersion(s, before)
	defer f.version.Store(v)
	local := v.feedsOn(f.opts.Self)
	old := f.allReporters()
	if len(local)+len(old) == 0 && before != nil {
		return
	}

	f.opts.Store.Archive.SetLimit(store.ForFeeds, v.retentionBytes(f.opts.Self))
	var next []*reporter
	for _, d := range local {
		r := f.reporterOf(d.ID)
		if r == nil {
			r = newReporter(f, d, f.firstCursor(d.ID, before == nil))
		}
		next = append(next, r)
	}

	f.mu.Lock()
	f.reporters = next
	f.mu.Unlock()

	if !slices.Equal(old, next) {
		f.saveCursors()
	}
	if len(local) > 0 && acceptsLoss(before, s) {
		f.note(scanRequest{Reason: reasonLoss})
	}
}

// acceptsLoss reports whether s gives up on nodes that may have the only copies of published rows. before may be nil.
func acceptsLoss(before *version, s *meta.State) bool {
	m := s.Movement
	if m == nil || len(m.Lost) == 0 {
		return false
	}
	if before == nil || before.Movement == nil {
		return true
	}
	return before.Movement.Began != m.Began || !slices.Equal(before.Movement.Lost, m.Lost)
}

// Unlogged implements store.Listener.
func (f *Feeds) Unlogged(t *schema.Table, ranges []token.Range) {
	v := f.version.Load()
	if v != nil && slices.ContainsFunc(v.feedsOn(f.opts.Self), func(d *feed) bool { return d.follows(t) }) {
		f.note(scanRequest{Table: t.QualifiedName(), Ranges: ranges, Reason: reasonUnlogged})
	}
}

// note is a record in the commit log. The backup's notes decode as an empty one, and the backup ignores these.
type note struct {
	Scan *scanRequest `cbor:",omitzero"`
}

func (f *Feeds) note(q scanRequest) {
	// A failure leaves a gap in the log, which causes a scan too.
	_, _ = f.opts.Store.Archive.AppendNote(codec.Append(nil, note{&q}))
}

// streamWaitMax is how long a stream waits for the feeds, to spare them a scan.
const streamWaitMax = 10 * time.Second

// AwaitPublished implements stream.Feeds (rule 11).
func (f *Feeds) AwaitPublished(ctx context.Context, table schema.TableID, receiver helenus.HostID) bool {
	v := f.version.Load()
	from, to := v.Node(f.opts.Self), v.Node(receiver)
	if len(v.feeds) == 0 || from == nil || to == nil || from.Datacenter != to.Datacenter {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, streamWaitMax)
	defer cancel()
	for _, d := range v.feedsOn(f.opts.Self) {
		if d.isTail() || !d.follows(v.Schema.Table(table)) {
			continue
		}
		if r := f.reporterOf(d.ID); r == nil || d.Paused != "" || !r.awaitEnd(ctx) {
			return false
		}
	}
	return true
}

// Controllers returns the cluster jobs: this node's reporters and lanes, its cursor file, and the leader's checks.
func (f *Feeds) Controllers() []job.Controller {
	idle := func(*meta.State) bool { return len(f.version.Load().feeds) == 0 }
	save := func(context.Context, *meta.State) error { f.saveCursors(); return nil }
	w := &workers{Feeds: f}
	return []job.Controller{
		{Kind: meta.FeedsJob, OnNode: w.reconcile, Stop: w.stop, Interval: time.Second, Idle: idle},
		{Kind: "feed_cursors", OnNode: save, Interval: time.Second, Idle: idle},
		{Kind: "feed_check", OnLeader: f.lead, OnFollower: func() { f.leader = leader{} }, Interval: checkInterval,
			Debounce: time.Second / 4, Idle: idle},
	}
}

// isActive reports whether a feed may publish.
func (f *Feeds) isActive(s *meta.State, d *feed) bool {
	diverged, _ := f.opts.Backup.Identity(s)
	return d.Paused == "" && !d.mustPauseFor(diverged)
}

func (f *Feeds) allReporters() []*reporter {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reporters
}

func (f *Feeds) allLanes() []*lane {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lanes
}

func (f *Feeds) reporterOf(id feedID) *reporter {
	return find(f.allReporters(), func(r *reporter) bool { return r.created.ID == id })
}

func (f *Feeds) laneOf(id laneID) *lane {
	return find(f.allLanes(), func(l *lane) bool { return l.id == id })
}

// find returns the first element that matches, or the zero value.
func find[T any](all []T, match func(T) bool) (none T) {
	if i := slices.IndexFunc(all, match); i >= 0 {
		return all[i]
	}
	return none
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sleep waits until d has passed, wake is signalled or ctx is done.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-wake:
	case <-timer.C:
	}
}
