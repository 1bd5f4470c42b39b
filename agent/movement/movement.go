package movement

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
)

// Store is this node's data. *store.Store implements it.
type Store interface {
	RenewCounterID() error
	RenewCounterIDIn(ranges []token.Range) error
	HoldPurging(id schema.TableID) *store.PurgeHold
	Flush(ctx context.Context, id schema.TableID) error
	Cleanup(ctx context.Context, id schema.TableID, ranges []token.Range,
		freed func(store.CleanupResult)) (store.CleanupResult, error)
	Loss(id schema.TableID) store.Loss
	BeginRefetch(ctx context.Context, id schema.TableID, ranges []token.Range) (*store.Refetch, error)
	Ingest(ctx context.Context, in *store.Incoming) error
	Space() (free, reserve int64, err error)
	CheckSpaceFor(bytes int64) error
	IsShortOfSpace() bool
	RefetchCredit() int64
	LoadBytes() int64
	PromiseToReplacement(bytes int64)
	MutationBytesMax() int
}

// Members knows which nodes are up. *members.Directory implements it.
type Members interface {
	meta.Liveness
	// Impaired reports whether a node has announced a problem that keeps it from working as a replica.
	Impaired(id helenus.HostID) bool
	// AwaitPeers waits until Alive is meaningful. To a node that has just started, all others look down.
	AwaitPeers(ctx context.Context)
	// Unresponsive contacts nodes directly, and returns those that do not respond.
	Unresponsive(ctx context.Context, nodes []*meta.Node) ([]helenus.HostID, error)
	// Dead returns the given nodes that are neither alive nor responsive. Only such nodes may be replaced or declared
	// lost.
	Dead(ctx context.Context, nodes ...*meta.Node) ([]helenus.HostID, error)
}

// Copier is the part of a copy that uses the protocol of repairs. *repair.Repairs implements it, and has the details.
type Copier interface {
	// CopyBetween makes one member copy ranges of a table from another, and waits for it. It fails if the replicas have
	// changed since s.
	CopyBetween(ctx context.Context, s *meta.State, from, to helenus.HostID, table schema.TableID,
		ranges []token.Range) error
	// SourceSizes returns about how many bytes of a table a node has in each range.
	SourceSizes(ctx context.Context, from wire.Target, epoch meta.Epoch, table schema.TableID,
		ranges []token.Range) ([]int64, error)
	// CompareSources calls keep with all that sources[0] lacks of the other sources' data, or with their unmerged
	// versions of what differs.
	CompareSources(ctx context.Context, sources []wire.Target, epoch meta.Epoch, table schema.TableID,
		ranges []token.Range, unmerged bool, keep func(mutation []byte) error) error
}

// SpaceChecker estimates the disk space that the movement takes which has begun in the given state.
type SpaceChecker interface {
	// CheckSpace returns an error if the movement would fill a disk. If hosts are given, it checks only their disks.
	CheckSpace(ctx context.Context, begun *meta.State, hosts ...helenus.HostID) error
	// ReceivedBytes returns about how much a node receives in the whole movement.
	ReceivedBytes(ctx context.Context, begun *meta.State, host helenus.HostID) int64
}

// Streams copies SSTables from other nodes.
type Streams interface {
	Fetch(ctx context.Context, c stream.Copy, begin, progress func(bytes int64)) error
	Losses(ctx context.Context, from wire.Target, tables ...schema.TableID) ([]store.Loss, error)
	Sizes(ctx context.Context, from wire.Target, selections []stream.Selection) ([]int64, error)
	UnitBytes() int64
}

// PaxosState is the state of lightweight transactions. *paxos.Acceptor implements it.
type PaxosState interface {
	Fetch(ctx context.Context, from wire.Target, epoch meta.Epoch, wanted map[schema.TableID][]token.Range,
		p store.WritePriority) error
	Cleanup(ctx context.Context, s *meta.State) (store.CleanupResult, error)
}

// Deferral decides when an automatic cleanup runs. rebalance.Deferral implements it.
type Deferral interface {
	// Defers reports whether this node's cleanup can wait.
	Defers(s *meta.State) bool
	// Request ends the wait of some nodes.
	Request(ctx context.Context, hosts []helenus.HostID) error
}

// Options holds a Mover's dependencies.
type Options struct {
	Self     helenus.HostID
	Metadata meta.Committer
	Members  Members
	Store    Store
	Replica  *replica.Replica
	Streams  Streams
	Paxos    PaxosState
	Hints    Hints
	Batchlog Batchlog
	FS       vfs.FS
	// Cursor is the path of the file that records streaming progress across restarts.
	Cursor string
	// Cleanup reports whether unowned data is deleted automatically.
	Cleanup  func() bool
	Deferral Deferral
	// Yields reports whether the movement in a State is background work, for whose end other changes wait.
	Yields func(*meta.State) bool
	// OnWaiting is called when the result of Waiting changes.
	OnWaiting func()
	Refusals  *assert.Refusals // counts the cleanups that are refused; may be nil
	Log       *slog.Logger
	Wire      wire.Caller // sends requests to other nodes
}

// Mover performs this node's part in all movements.
type Mover struct {
	opts   Options
	copier Copier
	space  SpaceChecker

	copying  lock.Mutex // held while streaming or cleaning up, which must not overlap
	progress progress
	received atomic.Pointer[Received]
	held     atomic.Int32 // see HoldDeparture
	waiting  atomic.Pointer[error]
	leader   leaderState
	cursor   cursor

	// downSince holds the joining nodes that are down, and have not finished copying or are paused. Only the controller
	// of dropDeadJoiners uses it.
	downSince map[helenus.HostID]time.Time
	// cleanupFailures counts the automatic cleanups that have failed in a row. Only cleanupStep uses it.
	cleanupFailures int
}

// New returns a Mover. The caller must call Connect, and then run its Controllers.
func New(opts Options) *Mover {
	return &Mover{opts: opts, cursor: cursor{fs: opts.FS, name: opts.Cursor}}
}

// Connect adds the subsystems that use the Mover themselves, and are therefore created after it.
func (m *Mover) Connect(copier Copier, space SpaceChecker) { m.copier, m.space = copier, space }

// progress tracks this node's streaming.
type progress struct {
	done, total atomic.Int64
	compared    atomic.Int64 // the part of done that this node had already, and has only compared
	began       atomic.Pointer[time.Time]
}

func (p *progress) begin() {
	now := time.Now()
	p.began.Store(&now)
}

func (p *progress) end() {
	p.began.Store(nil)
	p.done.Store(0)
	p.total.Store(0)
	p.compared.Store(0)
}

// Progress returns the bytes that this node has received and the total known so far. Both are 0 when it is not
// streaming.
func (m *Mover) Progress() (done, total int64) {
	return m.progress.done.Load(), m.progress.total.Load()
}

// Received is what this node has streamed for a movement.
type Received struct {
	Began meta.Epoch
	Bytes int64
}

// Received returns the result of the last copy that has finished, or nil. It omits a copy that was resumed, because the
// size of its earlier part is unknown.
func (m *Mover) Received() *Received { return m.received.Load() }

// Waiting returns why streaming or the handoff for the current movement has failed. It returns nil if nothing has
// failed, or once a retry is receiving data.
func (m *Mover) Waiting() error {
	if why := m.waiting.Load(); why != nil {
		return *why
	}
	return nil
}

func (m *Mover) setWaiting(err error) {
	var why *error
	if err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n") // joined errors have one line per transfer
		err = errors.New(first)
		why = &err
	}
	if m.waiting.Swap(why) != why {
		m.opts.OnWaiting()
	}
}

// Took returns how long this node has been streaming, or 0 if it is not.
func (m *Mover) Took() time.Duration {
	began := m.progress.began.Load()
	if began == nil {
		return 0
	}
	return time.Since(*began)
}

const (
	pollInterval = time.Second // for changes without a notification, such as liveness
	retryAfter   = 2 * time.Second
	// corruptRetryAfter is the retry interval for a corrupt source, which needs an operator.
	corruptRetryAfter = 30 * time.Second
	// cleanupRetryMax is the longest retry interval for a cleanup that keeps failing.
	cleanupRetryMax = time.Minute
	// refusedRetryAfter is the retry interval for a refused cleanup, which may rewrite an SSTable each time.
	refusedRetryAfter = 10 * time.Minute
)

// Controllers returns the cluster jobs of movements: each node copies and cleans up its own data, and the leader
// advances the phases. They are separate because each can block for a long time.
func (m *Mover) Controllers() []job.Controller {
	return []job.Controller{
		{Kind: "movement_copy", OnNode: m.copyStep, Interval: pollInterval, Idle: isIdle},
		{Kind: "movement_handoff", OnNode: m.handoffStep, Interval: pollInterval, Idle: isIdle},
		{Kind: "movement_cleanup", OnNode: m.cleanupStep, Interval: pollInterval, Idle: isIdle},
		{
			Kind:       "movement",
			OnLeader:   m.leaderStep,
			OnFollower: func() { m.leader = leaderState{} },
			Interval:   pollInterval,
			Idle:       isIdle,
		},
		{
			Kind:       "movement_dead_joiners",
			OnLeader:   m.dropDeadJoiners,
			OnFollower: func() { m.downSince = nil },
			Interval:   pollInterval,
			Idle:       isIdle,
		},
	}
}

// isIdle reports whether there is nothing to do until the metadata changes.
func isIdle(s *meta.State) bool {
	joins := func(n *meta.Node) bool { return n.State == ring.Joining }
	return s.Movement == nil && len(s.Altered) == 0 && len(s.Leftovers) == 0 && !slices.ContainsFunc(s.Nodes, joins)
}

// contextWhile returns a context that is canceled once keep returns false for the newest metadata.
func (m *Mover) contextWhile(ctx context.Context, keep func(*meta.State) bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_, _ = meta.Await(ctx, m.opts.Metadata, func(s *meta.State) bool { return !keep(s) }) // cancel either way
	}()
	return ctx, cancel
}

// commit retries a change until it is committed or ctx is canceled, and reports whether it was committed. A change for
// a movement that has ended fails on every attempt. To keep the loop from running forever, ctx must come from
// contextWhile and end with the movement.
func (m *Mover) commit(ctx context.Context, c meta.Change) bool {
	for ctx.Err() == nil {
		_, err := m.opts.Metadata.Commit(ctx, c)
		if err == nil {
			return true
		}
		if ctx.Err() == nil {
			m.opts.Log.Warn("cannot commit movement step, retrying", "step", slog.AnyValue(c), "error", err)
		}
		pause.For(ctx, retryAfter)
	}
	return false
}
