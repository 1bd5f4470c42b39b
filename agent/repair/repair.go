package repair

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/repairhash"
)

// Session describes one repair. Every one of Replicas must replicate all Ranges of all Tables.
type Session struct {
	Tables []schema.TableID
	Ranges []token.Range
	// Announced is set if the caller has already recorded the start of this repair in the metadata. The caller then
	// records the result too.
	Announced Announced
	// Limit, if not zero, stops a registered session once it has compared data for that long and has finished some
	// ranges in all tables. It then succeeds for only those ranges, which come first in Ranges.
	Limit time.Duration
	// Unregistered runs the session without an entry in the metadata, so that it needs no majority of the voters. It
	// then sends rows only, finishes no Paxos rounds and records no time. It fails with ErrEpochChanged if a replica
	// applies a further change of the metadata.
	Unregistered bool
	// Replicas are the participants. The ranges are marked as repaired only if these are all their replicas, in all
	// datacenters.
	Replicas []helenus.HostID
	// Full makes the replicas read all data instead of using saved hashes, which detects SSTables that were corrupted
	// on disk.
	Full bool
	// Preview compares the replicas but writes nothing.
	Preview bool
	// SkipRounds skips the completion of unfinished Paxos rounds, and the ranges are then not marked as repaired.
	// OnlyRounds completes them and does nothing else.
	SkipRounds, OnlyRounds bool
	// Parallel selects which replicas hash at the same time.
	Parallel Parallel
	// To restricts the nodes that receive data. nil means all replicas.
	To []helenus.HostID
	// Slots, if set, limits how many sessions of one repair compare at once, in addition to the node's limit.
	Slots *semaphore.Weighted
	// Trace, if set, receives a description of each step.
	Trace func(activity string)
	// Waiting, if set, is called when the session begins to wait for other repairs, and its result when that ends.
	Waiting func() (end func())
	// Progress, if set, is called after each segment. It must not block.
	Progress func(Progress)
}

// Announced identifies a repair that has been in the metadata since Epoch.
type Announced struct {
	ID    meta.RepairID // zero: the session records itself
	Epoch meta.Epoch
}

// Parallel selects which replicas hash their data at the same time.
type Parallel uint8

// The modes, as in nodetool repair: the default, -dcpar and -seq.
const (
	AllAtOnce Parallel = iota
	OneOfEachDatacenter
	OneByOne
)

// Progress is the progress of a session, in estimated bytes per replica.
type Progress struct{ DoneBytes, TotalBytes int64 }

// Result is the outcome of a session.
type Result struct {
	Partitions  int64 // partitions compared, counted on the fullest replica
	HashedBytes int64 // summed over replicas, including saved hashes
	// SentRows counts the rows sent, once per receiving replica. In a preview it counts the rows that would be sent.
	SentRows, SentBytes int64
	CopiedBytes         int64 // streamed as SSTables to nearly empty replicas
	ReadBytes           int64 // rows fetched by the coordinator
	// LostRows counts the rows in SentRows that an earlier repair should already have delivered. It is set only for a
	// preview.
	LostRows int64
	Finished int64 // partitions with a Paxos round that was completed
	// Complete reports whether all replicas have all writes from before the session's start, so that the ranges can be
	// marked as repaired.
	Complete bool
	// Unregistered reports whether the session was; see Session.Unregistered.
	Unregistered bool
	// DownMember is the name of a member that was down when a complete session began, or "". The session releases
	// no tombstones unless that member is back at its end.
	DownMember string
}

// Add accumulates the result of another session. The sum is complete only if both are.
func (r *Result) Add(o Result) {
	r.Partitions += o.Partitions
	r.HashedBytes += o.HashedBytes
	r.SentRows += o.SentRows
	r.SentBytes += o.SentBytes
	r.CopiedBytes += o.CopiedBytes
	r.ReadBytes += o.ReadBytes
	r.LostRows += o.LostRows
	r.Finished += o.Finished
	r.Complete = r.Complete && o.Complete
	r.Unregistered = r.Unregistered || o.Unregistered
	r.DownMember = cmp.Or(r.DownMember, o.DownMember)
}

// Proposer completes the newest Paxos round of a partition on all replicas. It is a *coord.Coordinator.
type Proposer interface {
	Finish(t *schema.Table, key []byte) error
}

// Hints moves the time of a repair back to before this node's hints and batches. It is a *hint.Hints.
type Hints interface {
	LowerRepair(ctx context.Context, r meta.Repair) error
}

// Options configure Repairs.
type Options struct {
	Self        helenus.HostID
	Store       *store.Store
	Replica     *replica.Replica
	Metadata    meta.Committer
	Partitioner token.Partitioner
	Members     meta.Liveness
	Acceptor    *paxos.Acceptor // lists the unfinished Paxos rounds; may be nil
	Proposer    Proposer
	Hints       Hints
	// BallotAtStart bounds the Paxos ballots for which this node has voted before its start, in Unix microseconds.
	BallotAtStart int64
	// Copy streams SSTables from another replica into this node's store. If nil, all repair is row by row.
	Copy func(ctx context.Context, c Copy) error
	// LongestRequest returns the longest request timeout.
	LongestRequest func() time.Duration
	// Throttle, if set, blocks until bytes may be sent to a node.
	Throttle func(ctx context.Context, to helenus.HostID, bytes int64) error
	// Cores is the number of processors, or 0 if unknown. See window.
	Cores int
	// CheckLoad, if set, returns why this node should slow down hashing, or nil.
	CheckLoad func() error
	Now       func() time.Time
	Rand      func(b []byte)
	Panics    *assert.Panics
	Refusals  *assert.Refusals // counts the deletions and repair times that are refused; may be nil
	Log       *slog.Logger
	Wire      wire.Caller // sends requests to other nodes
	// Scheduler runs the comparison of rows. It may be nil.
	Scheduler *elastic.Scheduler
	Thresholds
}

// Thresholds are the sizes above which a repair takes another path. Zero means the default. Tests lower them to reach
// those paths with little data; no value may change what a repair achieves.
type Thresholds struct {
	BlockBytes        int // the approximate size of the blocks in which large partitions are compared
	PageBytes         int // the approximate size of a response with rows, and the limit of a mutation
	CopyBytes         int // see copyBytesMin
	SegmentPartitions int // see segmentPartitions
}

func (t Thresholds) filled() Thresholds {
	return Thresholds{
		BlockBytes:        cmp.Or(t.BlockBytes, 128<<10),
		PageBytes:         cmp.Or(t.PageBytes, rowsBytesMax),
		CopyBytes:         cmp.Or(t.CopyBytes, copyBytesMin),
		SegmentPartitions: cmp.Or(t.SegmentPartitions, segmentPartitions),
	}
}

// Stats are the repair counters of one node.
type Stats struct {
	HashedPartitions, HashedBytes metrics.Counter // data that was read in order to hash it
	KnownBytes                    metrics.Counter // not read, because a saved hash was valid
	SentRows, SentBytes           metrics.Counter // sent by sessions that this node coordinated
	FetchedBytes                  metrics.Counter // read from all replicas by those sessions
	ReceivedBytes                 metrics.Counter
	ScannedRounds                 metrics.Counter // partitions of system.paxos
	Succeeded, Failed             metrics.Counter // sessions that this node coordinated
	Running                       metrics.Gauge
}

// window returns how many segments a session has hashed at once. A replica hashes twice as many at once, which takes
// up to a quarter of its cores.
func (o *Options) window() int { return max(1, min(o.Cores/8, 8)) }

// comparedMax limits how many sessions compare data at once on this coordinator. A session releases its slot before its
// final step, in which it only waits for older client requests to time out.
const comparedMax = 4

// settlingMax limits how many sessions of this coordinator take that final step in the background. It keeps one script
// from filling the metadata with repairs.
const settlingMax = 128

// Repairs is a node's repair service. It coordinates sessions and serves the requests of other coordinators.
//
// Lock order: mu, then session.mu. No other lock is taken while recent.mu is held.
type Repairs struct {
	opts  Options
	stats Stats
	// startEpoch is the epoch of the metadata with which this process has started.
	startEpoch meta.Epoch

	ctx  context.Context // the context for serving requests; canceled by Close
	stop context.CancelFunc
	// the context for commits; canceled when the Reaper stops, after which they cannot succeed
	member     context.Context
	stopMember context.CancelFunc
	wg         sync.WaitGroup
	hashing    *semaphore.Weighted // limits concurrent hash computations
	comparing  *semaphore.Weighted // limits sessions to comparedMax
	settling   *semaphore.Weighted // limits sessions to settlingMax
	finishing  *semaphore.Weighted // limits the sessions that wait for their replicas to flush to comparedMax
	flushing   lock.Mutex          // held by flushReleased
	confirmed  atomic.Uint64       // the epoch up to which older writes are known to have completed; see admit
	// complete hash results; a request for a sum is often followed by one for details
	recent    recent[*repairhash.Hashes]
	oversized recent[[]byte] // responses that are being fetched in pieces; see rowsResponse

	mu      checked.Mutex // guards the fields below
	serving int
	running map[meta.RepairID]bool
	runs    map[*session]time.Time // the sessions that this node coordinates, with their start times
	copying map[string]*copying    // incoming copies, by encoded request
	ended   []Ended                // oldest first
}

// New returns a repair service. The caller must Close it.
func New(opts Options) *Repairs {
	opts.Thresholds = opts.filled()
	r := &Repairs{
		opts:       opts,
		startEpoch: opts.Metadata.State().Epoch,
		hashing:    semaphore.NewWeighted(int64(2 * opts.window())),
		comparing:  semaphore.NewWeighted(comparedMax),
		settling:   semaphore.NewWeighted(settlingMax),
		finishing:  semaphore.NewWeighted(comparedMax),
		running:    map[meta.RepairID]bool{},
		runs:       map[*session]time.Time{},
		copying:    map[string]*copying{},
	}
	r.recent.size = recentMin * opts.window()
	r.oversized.size = 2 * recentMin // a session reads one batch ahead
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.member, r.stopMember = context.WithCancel(context.Background())
	return r
}

// Close cancels the requests being served and the sessions that are settling, and waits for them. Run must not be
// called afterwards.
func (r *Repairs) Close() {
	r.mu.Lock()
	r.stop()
	r.stopMember()
	r.mu.Unlock()
	r.wg.Wait()
	r.recent.end()
	r.oversized.end()
}

// Run is the status of a session that this node coordinates.
type Run struct {
	ID    meta.RepairID // zero for a preview
	Began time.Time
	Progress
}

// Runs returns the running sessions that this node coordinates.
func (r *Repairs) Runs() (out []Run) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for x, began := range r.runs {
		x.mu.Lock()
		out = append(out, Run{x.about.ID, began, x.done})
		x.mu.Unlock()
	}
	return out
}

// Stats returns the live counters.
func (r *Repairs) Stats() *Stats { return &r.stats }

// target returns the address of a member, if it is one.
func target(s *meta.State, id helenus.HostID) (wire.Target, bool) {
	n := s.Node(id)
	if n == nil {
		return wire.Target{}, false
	}
	return wire.Target{ID: id, Addr: n.Broadcast}, true
}
