package replica

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// ReadOwner consumes the partitions of a read. If the read needs the disk, Partitions fails and is called again from
// the first partition, on a goroutine that may block.
type ReadOwner interface {
	Partitions(ps row.Partitions) error
	// ReadDone ends the read. It is called once, with the last error from Partitions or with an error from the store.
	ReadDone(err error)
}

// Options configure a Replica.
type Options struct {
	Self  helenus.HostID
	Store *store.Store
	Log   *slog.Logger // nil: nothing is logged
	// Readers is how many reads may use the disk at the same time. QueueMax is how many
	// more may wait; further reads are refused as Overloaded. Both apply separately to range scans and to reads by key.
	Readers   int
	QueueMax  int
	Scheduler *elastic.Scheduler // paces long reads; may be nil
	// Responses pays for large responses to coordinators until they have been written. It may be nil. It must not be
	// the Pool of a coordinator, which holds its memory while it waits for replicas.
	Responses *budget.Pool
	// TombstonesMax returns how many tombstones a read for a coordinator may scan before it fails. If it is nil or
	// returns 0, there is no limit.
	TombstonesMax func() int
	// ScannedRowsMax is how many rows a read may test against its predicates before it ends its response. 0 means the
	// default of response.Options.
	ScannedRowsMax int
	// StartedMicros is when this node was started, by its clock.
	StartedMicros int64
	// Now returns the cluster's time. If it is nil, the machine's clock is used.
	Now func() time.Time

	// States provides the metadata that has been applied to the store. Fetcher is notified when another node has a
	// newer epoch, and must not block. States is required, because every check of a request depends on it.
	States  meta.Source
	Fetcher meta.Fetcher
	Panics  *assert.Panics // recovers from panics in requests; if nil, a panic crashes the node
	Wire    wire.Caller    // sends requests to other nodes
}

// Replica applies mutations to this node's store and reads from it.
type Replica struct {
	views          Views // nil: views are not updated
	opts           Options
	stats          Stats
	keyReads       readQueue
	scans          readQueue // separate, because scans could otherwise occupy all readers
	wg             sync.WaitGroup
	ctx            context.Context // canceled by Close
	stop           context.CancelFunc
	barrier        epochBarrier
	partitionLocks partitionLocks // serializes read-modify-write operations per partition
	copyMutex      lock.Mutex     // held while a page of a matview.Copy is in memory
	staging        sync.Map       // has the IDs of the batches that running writes have staged
	batches        *StoredBatches

	// storing counts the writes that the store is applying. Unlike the writes in the barrier, none of them waits for a
	// partition lock, a read or an ingestion. No write that chose its views before storedEpoch is still among them.
	storing     epochBarrier
	storedEpoch atomic.Uint64

	conditional conditionalTimes

	confirming       atomic.Int64 // the number of Confirmation requests in progress
	nextMisroutedLog atomic.Int64 // Unix nanoseconds

	parked parkedRequests

	ingestionMutex lock.Mutex // held by Ingest for a table with views
	ingestion      atomic.Pointer[ingestion]
	additions      additions

	writePool     checked.Pool // *servedWrite
	forwardedPool checked.Pool // *forwarded
	readPool      checked.Pool // *servedRead
	feedPool      checked.Pool // *matview.Feed
}

// Stats count the reads that had to wait for the disk, and the requests that were refused.
type Stats struct {
	Active    atomic.Int64 // disk reads in progress
	Completed atomic.Uint64
	// Refused counts requests that were refused because their replicas had changed since
	// they were planned.
	Refused atomic.Uint64
	// Outdated counts updates in hints and batches that were dropped because they were
	// older than the last repair.
	Outdated atomic.Uint64
	// Misrouted counts requests that were rejected because this node does not replicate their tokens.
	Misrouted atomic.Uint64
}

// readQueue holds the reads that wait for one set of reader goroutines.
type readQueue struct {
	reads     chan queuedRead
	meanNanos atomic.Int64 // average time of the latest reads
}

type queuedRead struct {
	command *row.Command
	owner   ReadOwner
	several *severalReads // if set, command and owner are unset
	counter uint8         // the barrier counter that this read entered
}

// New returns a Replica and starts its reader goroutines. Close stops them.
func New(opts Options) *Replica {
	assert.That(opts.States != nil, "replica: Options.States is nil")

	if opts.Now == nil {
		opts.Now = time.Now
	}
	opts.Log = cmp.Or(opts.Log, slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(context.Background())
	r := &Replica{opts: opts, ctx: ctx, stop: stop, batches: newStoredBatches(batchScopesMax)}
	r.conditional.newest.Store(opts.StartedMicros)
	for _, q := range []*readQueue{&r.keyReads, &r.scans} {
		q.reads = make(chan queuedRead, opts.QueueMax)
		for range opts.Readers {
			r.wg.Go(func() { r.readLoop(ctx, q) })
		}
	}
	return r
}

// Close waits for reads in progress, and fails the reads that are still queued.
func (r *Replica) Close() {
	r.stop()
	r.wg.Wait()
	for {
		var p queuedRead
		select {
		case p = <-r.keyReads.reads:
		case p = <-r.scans.reads:
		default:
			return
		}
		r.barrier.leave(p.counter)
		p.finish(errShuttingDown)
	}
}

var errShuttingDown = errors.New("replica: shutting down")

// Read runs a command on this node's data. planned is the epoch of the metadata that the coordinator used to choose the
// replicas. The read runs on the caller's goroutine as long as all blocks are in memory and the work is small.
// Otherwise it starts over on one of the reader goroutines, which may block.
func (r *Replica) Read(planned meta.Epoch, command *row.Command, c ReadOwner) {
	r.read(planned, command, c, func(s *meta.State) error {
		if err := r.checkCommand(s, command); err != nil {
			return err
		}
		return r.opts.Store.CheckComplete(command)
	})
}

// ReadStored is like Read, but scans whatever this node stores: the command may cover tokens that the node does not
// replicate. Its result must not count towards a consistency level.
func (r *Replica) ReadStored(planned meta.Epoch, command *row.Command, c ReadOwner) {
	r.read(planned, command, c, nil)
}

func (r *Replica) read(planned meta.Epoch, command *row.Command, c ReadOwner, check func(*meta.State) error) {
	counter, err := r.admit(planned, readersEpoch, func(s *meta.State) error {
		if err := checkTable(s, planned, command.Table.ID); err != nil || check == nil {
			return err
		}
		return check(s)
	})
	if err != nil {
		c.ReadDone(err)
		return
	}
	r.readAdmitted(counter, command, c)
}

// readAdmitted runs a command that has entered the barrier.
func (r *Replica) readAdmitted(counter uint8, command *row.Command, c ReadOwner) {
	err := r.readStore(command, c, store.NonBlocking)
	if !errors.Is(err, store.ErrWouldBlock) {
		r.barrier.leave(counter)
		c.ReadDone(err)
		return
	}
	r.enqueue(queuedRead{command: command, owner: c, counter: counter})
}

// deadlined is a row.Canceler that knows when it will cancel its read.
type deadlined interface{ TimeLeft() time.Duration }

// waitLimitDefault applies to a read without a known deadline. It is the default timeout of a Paxos message.
const waitLimitDefault = 2 * time.Second

// waitLimit returns the longest estimated wait with which the read can expect to meet its deadline. That is three
// quarters of the time that it has left, because the estimate is rough and the read itself takes time. Without a
// margin, an overload would keep the queue so long that many reads start just before their deadline, and end after it.
func (r *queuedRead) waitLimit() time.Duration {
	if r.command != nil {
		if d, ok := r.command.Cancel.(deadlined); ok {
			return max(d.TimeLeft()*3/4, 0)
		}
	}
	return waitLimitDefault
}

// enqueue passes a read on to the readers. One that would probably miss its deadline is refused at once, so that its
// coordinator can still ask another replica.
func (r *Replica) enqueue(p queuedRead) {
	q := &r.keyReads
	if p.command != nil && p.command.Keys == nil {
		q = &r.scans
	}
	waiting := len(q.reads)
	wait := time.Duration(q.meanNanos.Load()) * time.Duration(waiting) / time.Duration(max(1, r.opts.Readers))
	if wait <= p.waitLimit() {
		select {
		case q.reads <- p:
			return
		default:
		}
	}
	r.barrier.leave(p.counter)
	p.finish(helenus.Errorf(helenus.CodeOverloaded, "Too many reads are waiting for the disk or a CPU (%d, for about "+
		"%v); send fewer at once", waiting, wait.Round(time.Millisecond)))
}

// Stats returns the live counters.
func (r *Replica) Stats() *Stats { return &r.stats }

// Waiting returns how many reads are in the queue.
func (r *Replica) Waiting() int { return len(r.keyReads.reads) + len(r.scans.reads) }

func (r *Replica) readLoop(ctx context.Context, q *readQueue) {
	task := r.opts.Scheduler.NewTask()
	for {
		select {
		case <-ctx.Done():
			return
		case p := <-q.reads:
			r.readWaiting(q, p, task)
		}
	}
}

func (r *Replica) readWaiting(q *readQueue, p queuedRead, task *elastic.Task) {
	defer r.opts.Panics.Contain("replica")

	// Nobody waits for this result any more, and its I/O would delay the reads that can still succeed.
	if err := p.canceled(); err != nil {
		r.barrier.leave(p.counter)
		p.finish(err)
		return
	}

	r.stats.Active.Add(1)
	began := time.Now()
	var err error
	if p.several != nil {
		err = p.several.run(store.Blocking)
	} else {
		p.command.Task = task
		err = r.readStore(p.command, p.owner, store.Blocking)
		p.command.Task = nil
		task.End()
	}
	r.stats.Active.Add(-1)
	r.stats.Completed.Add(1)
	before := q.meanNanos.Load()
	// a moving average; losing a sample to a race is harmless
	q.meanNanos.Store(before + (int64(time.Since(began))-before)/16)
	r.barrier.leave(p.counter)
	p.finish(err)
}

func (r *queuedRead) canceled() error {
	if r.command == nil || r.command.Cancel == nil {
		return nil
	}
	return r.command.Cancel.Canceled()
}

func (r *queuedRead) finish(err error) {
	if r.several != nil {
		r.several.done(err)
		return
	}
	r.owner.ReadDone(err)
}

// readStore passes the partitions from the store to the owner. If the store or the owner panics, the read fails with
// that panic as its error, and its memory is released.
func (r *Replica) readStore(command *row.Command, c ReadOwner, mode store.ReadMode) (err error) {
	defer assert.Recover(&err)
	ps, err := r.opts.Store.Read(command, mode)
	if err != nil {
		return err
	}
	err = passPartitions(ps, c)
	closeErr := r.opts.Store.Finish(ps, err)
	if err == nil {
		err = closeErr
	}
	return err
}

func passPartitions(ps row.Partitions, c ReadOwner) (err error) {
	defer assert.Recover(&err)
	return c.Partitions(ps)
}

// Connect adds the subsystem that writes through the Replica, and is therefore created after it. It must be called
// before the first request.
func (r *Replica) Connect(views Views) { r.views = views }
