package coord

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/clock"
	"helenus/agent/coord/batchlog"
	"helenus/agent/coord/lwt"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// Replica is this node's own data.
type Replica interface {
	Write(w *replica.LocalWrite)
	// Read runs a command on the local data. planned is the epoch of the metadata that was used to choose the replicas.
	Read(planned meta.Epoch, command *row.Command, c replica.ReadOwner)
	// ChooseLead puts the most selective predicate first, judging by the local data, and then calls done.
	ChooseLead(planned meta.Epoch, command *row.Command, done func())
	// NoteScan records what the owner of such a read has scanned.
	NoteScan(command *row.Command, s *row.Scan, err error)
	// Count applies a counter update to this node's shards.
	Count(c *replica.Count)
	// IsStaging reports whether a write that has staged a batch of view updates is still running.
	IsStaging(batch [16]byte) bool
	// StoredBatches returns what is known of the batches in system.batches.
	StoredBatches() *replica.StoredBatches
	// AtEpoch calls run(q) as soon as this node has applied the metadata of epoch e. The store then has all tables that
	// exist in that epoch.
	AtEpoch(e meta.Epoch, q *wire.Request, run func(*wire.Request))
}

// Tables are the virtual tables, such as system.local, whose rows are computed when they are read.
type Tables interface {
	// Owns reports whether t is a virtual table.
	Owns(t *schema.Table) bool
	Read(command *row.Command) (row.Partitions, error)
}

// Options configure a Coordinator.
type Options struct {
	Self        helenus.HostID
	Datacenter  helenus.Datacenter
	Partitioner token.Partitioner
	Replica     Replica
	Tables      Tables
	Clock       *clock.Clock
	Ledger      *paxos.Ledger // nil: conditional statements are not supported

	// Wire sends requests to other nodes.
	Wire      wire.Caller
	Liveness  Liveness        // nil: all other nodes count as dead
	Hints     Hints           // nil: no hints are stored
	Proximity Proximity       // nil: own datacenter first, then by host id
	Timeouts  func() Timeouts // nil: Cassandra's defaults
	// States provides the metadata. A request whose replicas have changed is replanned with the newest State; if States
	// is nil, it fails. Fetcher is notified when another node has a newer epoch, and must not block.
	States  meta.Source
	Fetcher meta.Fetcher
	// Memory limits the total size of the buffered replica responses that no Claim pays for. A read that would exceed
	// the limit fails with Overloaded. A read with a Claim starts again, one part at a time, if its responses alone
	// exceed the limit. Nil means no limit.
	Memory *budget.Budget
	// MutationBytesMax is the size of the largest mutation that replicas accept. Zero means no limit.
	MutationBytesMax int
	// WholeRowBytes is the row.RepairDiff.WholeRowBytes of read repairs.
	WholeRowBytes int
	// RowBytesMax is the row.Command.RowBytesMax of all reads.
	RowBytesMax int
	Panics      *assert.Panics   // recovers from panics in requests; if nil, a panic crashes the node
	Refusals    *assert.Refusals // counts the read repairs that are refused; may be nil
	Log         *slog.Logger     // nil: nothing is logged
	// Scheduler paces the merging of long responses. It may be nil.
	Scheduler *elastic.Scheduler
	// Windows say whether batchlog replays must give way to clients. It may be nil.
	Windows  *admission.Windows
	Observer lwt.Observer // also sees the writes that have no condition; may be nil
	Thresholds
}

// Thresholds are the sizes above which a read takes another path. Zero means the default. Tests lower them to reach
// those paths with little data; no value may change the result of a read.
type Thresholds struct {
	ResponseBytes   int // the size at which a replica ends a response
	RetainBytes     int // see retainBytes
	ReadRepairBytes int // see repairSplitBytes
	RereadRows      int // see confirmMax
	SampleSize      int // see row.SampleSize
	InlineRows      int // see row.InlineRows
}

// Coordinator sends requests to replicas and counts their responses. It is safe for concurrent use.
type Coordinator struct {
	opts     Options
	lwt      *lwt.Proposer
	batchlog *batchlog.Log
	stats    Stats

	clientWrites tableCounts

	writes checked.Pool // *localWrite
	reads  checked.Pool // *localRead

	// For reads from several nodes.
	unsentReads  checked.Pool    // *replicatedRead; see recycleUnsent
	partReadPool checked.Pool    // *partRead
	latencies    tableLatencies  // latencies of reads by key
	scans        tableLatencies  // latencies of the parts of range reads
	repairs      tableLatencies  // latencies of read repairs
	streams      atomic.Int32    // the number of reads that are running on a goroutine of their own
	background   goroutines      // tracks the goroutines that Close must wait for
	ctx          context.Context // canceled by Close
	cancel       context.CancelFunc

	deadlines       deadlines
	forwardedWrites forwardedWrites
	backlogs        backlogs
	viewBacklog     atomic.Int32 // view updates that have taken longer than viewWaitMax, and have not ended

	loadedViewBatch lock.Mutex // see viewUpdate.updatesOf
}

// Stats holds the request counters. They start at zero when the node starts.
type Stats struct {
	Reads, Writes, CAS      atomic.Uint64
	ReadErrors, WriteErrors atomic.Uint64
	Unavailable             atomic.Uint64

	// RemoteReads and RemoteWrites count requests that include a partition that this node does not replicate. Range
	// reads are not counted.
	RemoteReads, RemoteWrites atomic.Uint64

	Mismatches  atomic.Uint64 // digest mismatches
	Repairs     atomic.Uint64 // read repair mutations
	Speculative atomic.Uint64 // speculative retries
	Contentions atomic.Uint64 // Paxos rounds that lost to another round
	Replayed    atomic.Uint64 // batches replayed for failed coordinators
	Replanned   atomic.Uint64 // requests planned again because their replicas had changed
	LeftOut     atomic.Uint64 // copies of writes that a slow replica was not sent; see limitCopies

	// BlockingRepairs counts the read repairs that their read waited for, and BackgroundRepairs the others.
	BlockingRepairs, BackgroundRepairs atomic.Uint64

	Latencies Latencies
}

// Latencies are how long requests took at this node, in nanoseconds. Reads of system tables
// are not counted.
type Latencies struct {
	Reads, Ranges, Writes, CASReads, CASWrites, ViewWrites metrics.Recent
}

// Tick advances the window of the recent histograms. It must be called once a minute.
func (l *Latencies) Tick() {
	for _, h := range []*metrics.Recent{&l.Reads, &l.Ranges, &l.Writes, &l.CASReads, &l.CASWrites, &l.ViewWrites} {
		h.Tick()
	}
}

// New returns a Coordinator.
func New(opts Options) *Coordinator {
	c := &Coordinator{opts: opts}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if opts.Log == nil {
		c.opts.Log = slog.New(slog.DiscardHandler)
	}

	c.lwt = lwt.New(lwtCluster{peers{c}},
		lwt.Options{
			Self:             opts.Self,
			Datacenter:       opts.Datacenter,
			Partitioner:      opts.Partitioner,
			Clock:            opts.Clock,
			Ledger:           opts.Ledger,
			Closed:           c.ctx.Done(),
			Contentions:      &c.stats.Contentions,
			Unavailable:      &c.stats.Unavailable,
			RepairBytes:      c.repairSplitBytes(),
			WholeRowBytes:    opts.WholeRowBytes,
			Observer:         opts.Observer,
			Refusals:         opts.Refusals,
			MutationBytesMax: opts.MutationBytesMax,
		})
	c.batchlog = batchlog.New(batchlogCluster{peers{c}},
		batchlog.Options{
			Self:       opts.Self,
			Datacenter: opts.Datacenter,
			Clock:      opts.Clock,
			Replica:    opts.Replica,
			States:     opts.States,
			Go:         c.background.Go,
			Closed:     c.ctx.Done(),
			Replayed:   &c.stats.Replayed,
			Windows:    opts.Windows,
			Panics:     opts.Panics,
			Log:        c.opts.Log,
		})

	c.writes.New = func() any { return &localWrite{coord: c} }
	c.reads.New = func() any { return &localRead{coord: c} }
	c.deadlines.began = time.Now()
	c.deadlines.panics = opts.Panics
	// Seed the ids from the clock, so that an Ack for a write from before a restart matches no new write.
	c.forwardedWrites.last = uint64(c.deadlines.began.UnixNano())
	return c
}

// Stats returns the live counters.
func (c *Coordinator) Stats() *Stats { return &c.stats }

// Metrics returns the metrics of the work that replicas have not kept up with.
func (c *Coordinator) Metrics() []metrics.Metric {
	return []metrics.Metric{
		metrics.CounterFunc("slow_replica_hints", "Writes that a slow replica was not sent, because it had too many "+
			"unanswered ones. It gets them as hints.", metrics.None, func() float64 { return float64(c.stats.LeftOut.Load()) }),
		metrics.GaugeFunc(
			"view_updates_overdue",
			"Materialized view updates that have been running for more than 100 ms.",
			metrics.None,
			func() float64 { return float64(c.viewBacklog.Load()) },
		),
	}
}

// Read starts a read. r.Done.ReadDone is called at the end, possibly before Read returns.
func (c *Coordinator) Read(r *Read) {
	c.stats.Reads.Add(1)
	if c.opts.Tables.Owns(r.Command.Table) {
		c.readComputed(r)
		return
	}
	if r.Consistency == helenus.Any {
		r.Err = helenus.Invalid("ANY ConsistencyLevel is only supported for writes")
		c.stats.ReadErrors.Add(1)
		r.Done.ReadDone(r)
		return
	}
	r.coord = c
	r.began = c.deadlines.now()
	r.keepSpares = false
	r.failed = nil
	r.Command.Cancel = r
	r.Command.Memory = r.Memory
	r.oneByOne = len(r.Command.Keys) == 1
	c.limitLargeRows(r.Command)
	if r.Memory != nil {
		r.Command.RowBytesMax /= unreservedShare
	}
	if r.isUnfinishedView() {
		r.Trace.Event("Waiting for the materialized view to be built")
		c.readWhenBuilt(r)
		return
	}
	if r.hasChoiceOfLead() {
		c.opts.Replica.ChooseLead(r.State.Epoch, r.Command, func() { c.startRead(r) })
		return
	}
	c.startRead(r)
}

// hasChoiceOfLead reports whether the order of the predicates may decide which index the read uses. A single replica
// chooses among all of them itself, but several must all use the first; see row.Command.LeadColumn.
func (r *Read) hasChoiceOfLead() bool {
	c := r.Command
	if len(c.Predicates) < 2 || len(c.Table.Indexes) == 0 || c.TestedLate() {
		return false
	}
	oneReplica := r.Consistency == helenus.One || r.Consistency == helenus.LocalOne
	oneRowPerKey := c.Keys != nil && len(c.Table.Clustering) == 0
	return !oneReplica && !oneRowPerKey
}

// ReadFrom starts a read of exactly the given replicas, for a changefeed. All of them must respond, and it completes
// only when all have been repaired, whatever the table's read_repair option says. Each must replicate all that the
// command reads. Its keys must be in token order, and share one request. The read fails if the replicas change, has no
// limit on tombstones, and does not count as a client's.
func (c *Coordinator) ReadFrom(replicas []*ring.Node, r *Read) {
	assert.That(len(replicas) > 0, "coord: read from no replicas")
	r.coord = c
	r.began = c.deadlines.now()
	r.from = replicas
	r.Consistency = helenus.All
	r.oneByOne = true
	r.Command.Cancel, r.Command.Memory = r, r.Memory
	c.limitLargeRows(r.Command)
	c.readReplicas(r)
}

// unreservedShare divides the limit for one row, until a read has met a larger row and has reserved memory for it.
// Otherwise the replicas would send the largest rows to any number of reads, which can only drop them and wait.
const unreservedShare = 8

// limitLargeRows tells the replicas how much of a large row to send. command may be nil.
func (c *Coordinator) limitLargeRows(command *row.Command) {
	if command != nil {
		command.SampleSize = cmp.Or(c.opts.SampleSize, row.SampleSize)
		command.RowBytesMax = c.opts.RowBytesMax
	}
}

// startRead plans a read with r.State and contacts the replicas. It is called again if the replicas have changed.
func (c *Coordinator) startRead(r *Read) {
	isSerial := r.Consistency.IsSerial() && r.Command.Keys != nil && !isNodeLocal(r.State, r.Command.Table)
	if (isSerial && !r.enter(admission.Conditional)) || (r.Command.Keys == nil && !r.enter(admission.Scan)) {
		return
	}
	if r.Trace != nil {
		kind := "single-partition"
		if r.Command.Keys == nil {
			kind = "range"
		}
		r.Trace.Event("Executing " + kind + " query on " + r.Command.Table.QualifiedName())
	}
	if isSerial {
		c.serialRead(r)
		return
	}
	c.readReplicas(r)
}

// localRead is a read that this node serves alone.
type localRead struct {
	coord *Coordinator
	read  *Read
}

// Partitions implements replica.ReadOwner.
func (l *localRead) Partitions(ps row.Partitions) error { return l.read.Done.Partitions(ps) }

// ReadDone implements replica.ReadOwner.
func (l *localRead) ReadDone(err error) {
	c, r := l.coord, l.read
	l.read = nil
	c.reads.Put(l)
	if r.Scan != nil {
		c.opts.Replica.NoteScan(r.Command, r.Scan, err)
	}
	if s := r.Command.Sources; s != nil {
		r.Trace.Event(s.String())
	}
	if !r.keepSpares && isStorageFailure(err) {
		r.keepSpares = true
		r.Trace.Event("Replanning the read: this node cannot read its data")
		c.startRead(r)
		return
	}
	c.readDone(r, err)
}

// isStorageFailure reports whether a local read has failed in a way that another replica need not, as with lost data, a
// corrupt SSTable or an I/O error. Those have no common type, so it excludes the errors that have another remedy.
func isStorageFailure(err error) bool {
	return err != nil && !isForClient(err) && replica.ReasonOf(err) == replica.ReasonUnknown &&
		!errors.Is(err, budget.ErrNoMemory) && !row.NeedsLaterDefinition(err)
}

func (c *Coordinator) readDone(r *Read, err error) {
	r.leavePlace(err)
	if mayRetry := r.from == nil || !c.isOutdated(err); mayRetry && c.retryRead(r, err) {
		return
	}
	c.noteLaterDefinition(err, r.State)
	if r.from != nil {
		r.Err = err
		r.Done.ReadDone(r)
		return
	}
	r.Err = readError(err, r.Consistency)
	r.Took = r.waited + c.deadlines.now() - r.began
	took := int64(r.Took)
	l := &c.stats.Latencies
	switch {
	case failedEarly(r.Err):
	case r.Command.Keys == nil:
		l.Ranges.Record(took)
	case r.Consistency.IsSerial():
		l.CASReads.Record(took)
	default:
		l.Reads.Record(took)
	}
	if err != nil {
		c.stats.ReadErrors.Add(1)
	}
	r.Done.ReadDone(r)
}

// failedEarly reports whether a request has failed other than by a timeout. The latencies leave it out, because a node
// that rejects everything would otherwise look fast.
func failedEarly(err error) bool {
	if err == nil {
		return false
	}
	codedErr, ok := errors.AsType[*helenus.Error](err)
	return !ok || !codedErr.IsTimeout()
}

// readComputed reads a virtual table of this node.
func (c *Coordinator) readComputed(r *Read) {
	// Only the reads that have a goroutine of their own are charged. Drivers and operators need the others even while
	// there is no memory for responses.
	if r.Command.Costly {
		r.Command.Memory = r.Memory
	}
	r.Err = c.passComputed(r)
	if errors.Is(r.Err, budget.ErrNoMemory) { // the owner will wait for memory, and must drop its rows; see awaitMemory
		r.Err = cmp.Or(r.passPartitions(row.NoPartitions()), r.Err)
	}
	r.Done.ReadDone(r)
}

func (c *Coordinator) passComputed(r *Read) (err error) {
	defer assert.Recover(&err)
	ps, err := c.opts.Tables.Read(r.Command)
	if err != nil {
		return err
	}

	err = r.Done.Partitions(ps)
	return cmp.Or(err, ps.Close())
}

// passPartitions calls the Partitions method of the read's owner, and turns a panic in that method into an error.
func (r *Read) passPartitions(ps row.Partitions) (err error) {
	defer assert.Recover(&err)
	return r.Done.Partitions(ps)
}

// alive reports whether requests can be sent to a node. This node is always alive.
func (c *Coordinator) alive(n *ring.Node) bool { return c.isUp(n.HostID) }

func (c *Coordinator) isUp(id helenus.HostID) bool {
	return id == c.opts.Self || (c.opts.Liveness != nil && c.opts.Liveness.Alive(id))
}

// healthy reports whether a live node is likely to complete a request; see Liveness.
func (c *Coordinator) healthy(n *ring.Node) bool {
	return c.opts.Liveness == nil || c.opts.Liveness.Healthy(n.HostID)
}
