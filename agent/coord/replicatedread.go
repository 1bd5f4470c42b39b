package coord

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/elastic"
	"helenus/internal/ring"
	"helenus/store/row"
)

// Size limits of reads.
const (
	// smallResponseBytes and largeResponseBytes are the approximate size limits of one response on the small and the
	// large lane (wire keeps large messages on a separate connection). Data beyond the limit is fetched when the
	// iteration reaches it.
	smallResponseBytes = 256 << 10
	largeResponseBytes = 4 << 20
	// retainBytes is roughly how much response data a read buffers before it starts to pass rows to its owner.
	retainBytes = 4 << 20
	// streamsMax limits the reads that have a goroutine of their own, because they are long or must block for more data
	// in the middle of an iteration.
	streamsMax = 256
)

// errMoreNeeded aborts an iteration that needs more data from replicas, but runs on a goroutine that must not block.
// The iteration is then restarted from the beginning on a goroutine of its own.
var errMoreNeeded = errors.New("coord: buffered responses are exhausted")

// errBatchTooLarge ends a read whose buffered responses exceed Options.Memory. A response has at least one row, however
// large, and a Claim that holds its whole pool allows any size, so nothing else bounds a batch of parts. The read
// starts again with one part at a time, and then buffers only a few responses per replica.
var errBatchTooLarge = errors.New("coord: the responses to a batch of parts are too large")

// errNoSpare ends a part that needs a spare replica, but has lost its spares when its ranges were merged. Those ranges
// are then read separately. Keeping a spare for every part would double the requests of all healthy scans.
var errNoSpare = errors.New("coord: merged ranges have no spare replica in common")

// errPartitionDeleted ends a read if a replica has deleted a partition between two of its responses for it. The read
// starts again; see mergedPart.checkDeletion.
var errPartitionDeleted = errors.New("coord: a partition was deleted while it was read")

// errFollowUpFailed ends a read if a replica cannot continue its response, as at a corrupt block. No spare can take its
// place in the merge, so the read starts again; see Read.failed.
var errFollowUpFailed = errors.New("coord: a replica has failed a follow-up request")

// replicatedRead is a read that involves other nodes. It is split into parts, each of which is one key or one subrange,
// and is read by a partRead.
//
// The read has two phases. First, run requests batches of parts until it probably has enough rows. No goroutine waits
// in this phase: the last response of a batch continues the read. Second, consume passes the merged rows to the owner.
// If the owner wants more rows than were fetched, the second phase restarts on a goroutine that can block for them.
type replicatedRead struct {
	coord      *Coordinator
	request    *Read
	placement  *ring.Placement
	lat        *latencies // of the table's reads by key
	scanLat    *latencies // of the parts of the table's range reads; nil unless this is one
	keys       []row.Key  // keys that have not been requested yet
	rangeParts rangeParts
	contacts   contacts // replicas of the last part that was planned
	// slow are the replicas that a speculative retry has gone around. Later parts ask them last. Otherwise each batch
	// would wait for the threshold again, and a read of many batches would time out. They include Read.failed.
	slow []*ring.Node

	small bool // the responses are expected to be small, and use the small lane

	rows         int // live rows in the parts so far
	tombstones   int // tombstones in those parts
	partsRead    int // parts that have ended
	partsCounted int // number of parts whose rows have been added to rows
	reader       partsReader
	task         *elastic.Task // nil unless the read has a goroutine of its own
	work         int           // merged rows; the task yields when this exceeds row.InlineRows

	// received is the size of the responses of all parts that have not been released. The read's Claim covers it.
	received atomic.Int64
	// inTransit becomes Read.inTransit. Losing a value to a race is harmless.
	inTransit atomic.Int64

	mu        checked.Mutex // guards the fields below
	partReads []*partRead
	pending   int // parts that have not ended
	// waits is the channel on which a goroutine is blocked until the current batch of parts has completed. If it is
	// nil, no goroutine is waiting, and the goroutine that completes the last part continues the read.
	waits         chan struct{}
	repairs       int       // read repairs that too few replicas have acknowledged
	acked         sync.Cond // signalled when a read repair completes
	ended         bool      // the owner has read all rows
	ownerNotified bool      // ReadDone was called, or is about to be
	err           error
}

// readReplicas reads a command from its replicas.
func (c *Coordinator) readReplicas(r *Read) {
	p := r.State.Placement(r.Command.Table.Keyspace)
	if p == nil {
		c.readDone(r, helenus.Invalid("keyspace %s does not exist", r.Command.Table.Keyspace))
		return
	}
	if _, ok := p.Strategy.(ring.Local); ok {
		c.readLocally(r)
		return
	}

	x, ok := c.unsentReads.Get().(*replicatedRead)
	if !ok {
		x = &replicatedRead{coord: c}
		x.acked.L = &x.mu
	}
	x.request, x.placement = r, p

	var err error
	var here bool
	switch {
	case r.from != nil: // the caller has planned it
	case r.Command.Keys != nil:
		here, err = x.planKeys()
	default:
		here, err = x.planRange()
	}

	switch {
	case err != nil:
		x.recycleUnsent()
		c.readDone(r, err)
	case here:
		x.recycleUnsent()
		c.readLocally(r)
	case !r.enter(admission.Read): // a read by key that this node serves alone queues nowhere, and needs no place
		x.recycleUnsent()
	default:
		t := r.Command.Table
		x.slow = slices.Clone(r.failed)
		x.lat = c.latencies.of(t, t.Options.SpeculativeRetry, r.State)
		if r.Command.Keys == nil {
			x.scanLat = c.scans.of(t, t.Options.SpeculativeRetry, r.State)
		}
		c.watchKeys(&r.place, r.State, r.Command, r.Consistency)
		x.run()
	}
}

// planKeys checks that every key has enough live replicas. It reports whether this node can serve all keys without
// contacting other nodes.
func (rr *replicatedRead) planKeys() (here bool, err error) {
	defer assert.Recover(&err)
	c, keys := rr.coord, rr.request.Command.Keys
	rr.keys = keys
	here = true
	rr.small = rr.request.Command.SelectsFewRows()
	who := &rr.contacts
	remote := false
	for i := range keys {
		replicas := rr.placement.Replicas(c.opts.Partitioner.Token(keys[i].Bytes))
		if err := c.chooseContacts(who, rr.placement, replicas, rr.request.Consistency); err != nil {
			c.stats.Unavailable.Add(1)
			return false, err
		}
		// The whole command goes to the local store only if every key allows it. Otherwise this node would be asked for
		// keys that it does not replicate, or would stand in for several replicas.
		here = here && c.isOnlySelf(who) && !rr.wantsSpare(who)
		remote = remote || !contains(replicas, c.opts.Self)
	}
	rr.request.Remote = remote
	if remote {
		c.stats.RemoteReads.Add(1)
	}
	return here, nil
}

// wantsSpare reports whether the read has a spare replica that it must not give up by reading locally: it has already
// failed for lack of one, or its table has speculative_retry = ALWAYS.
func (rr *replicatedRead) wantsSpare(who *contacts) bool {
	return len(who.nodes) > who.blockFor &&
		(rr.request.keepSpares || rr.request.Command.Table.Options.SpeculativeRetry == "ALWAYS")
}

// planRange prepares to split the range into parts. It reports whether this node can serve the whole range without
// contacting other nodes.
func (rr *replicatedRead) planRange() (here bool, err error) {
	defer assert.Recover(&err)
	c, cmd := rr.coord, rr.request.Command
	if len(rr.placement.Topology.Tokens()) == 0 {
		c.stats.Unavailable.Add(1)
		return false, helenus.Unavailable(rr.request.Consistency,
			ring.BlockFor(rr.request.Consistency, rr.placement.Strategy, c.opts.Datacenter), 0)
	}
	rr.rangeParts.keepSpares = rr.request.keepSpares || cmd.Table.Options.SpeculativeRetry == "ALWAYS"
	rr.rangeParts.splitRange(c, rr.placement, rr.request.Consistency, cmd.Start, cmd.End)
	rr.small = false
	who := &rr.contacts
	if _, _, _, err = rr.rangeParts.next(who); err != nil {
		c.stats.Unavailable.Add(1)
		return false, err
	}
	// The contacts were chosen for the first part only. Unless that part is the whole range, the rest may belong to
	// other nodes.
	if rr.rangeParts.done && c.isOnlySelf(who) && !rr.wantsSpare(who) {
		return true, nil
	}
	// The check above has consumed the first part. Start over, or the read would skip its rows.
	rr.rangeParts.splitRange(c, rr.placement, rr.request.Consistency, cmd.Start, cmd.End)
	return false, nil
}

// Close waits for requests that run on their own goroutines. They finish once their calls to other nodes have
// completed.
func (c *Coordinator) Close() {
	c.cancel()
	c.background.Wait()
}

// readLocally reads from this node alone.
func (c *Coordinator) readLocally(r *Read) {
	l := c.reads.Get().(*localRead)
	l.read = r
	if r.Trace != nil {
		r.Command.Sources = new(row.Sources)
	}
	c.opts.Replica.Read(r.State.Epoch, r.Command, l)
}

// partsLeft returns how many parts remain.
func (rr *replicatedRead) partsLeft() int {
	if rr.request.from != nil {
		return 1 - rr.partsRead
	}
	if rr.request.Command.Keys != nil {
		return len(rr.keys)
	}
	return rr.rangeParts.partsLeft()
}

// run reads the parts, several at a time, and then passes the rows to the owner. It returns as soon as it would have to
// wait; the last part to complete calls it again.
func (rr *replicatedRead) run() {
	for !rr.hasEnough() {
		waits, err := rr.startBatch(nil)
		if waits {
			return
		}
		if err != nil {
			rr.finish(err)
			return
		}
		if err := rr.failure(); err != nil {
			rr.finish(err)
			return
		}
	}
	rr.consume()
}

// hasEnough reports whether the parts so far probably have enough rows.
func (rr *replicatedRead) hasEnough() bool {
	if rr.partsLeft() == 0 {
		return true
	}
	if rr.partsRead == 0 {
		return false
	}
	wanted := rr.request.Command.Limits.Rows
	bytes := 0
	for _, g := range rr.partReads {
		bytes += g.bytes()
	}
	return (wanted > 0 && rr.rows >= wanted) || bytes >= cmp.Or(rr.coord.opts.RetainBytes, retainBytes)
}

// failure returns the first error of the parts that have completed since the previous call. If there is none, it adds
// their row and tombstone counts to the read's totals. A part that lacked a spare is not an error: it is dropped with
// the parts after it, and the next batch starts at its range. The same applies to a part in which replicas have lost
// different partitions. That part is split between the lost partitions, because each partition may still have enough
// replicas.
func (rr *replicatedRead) failure() error {
	for _, g := range rr.partReads[rr.partsCounted:] {
		rr.noteSlow(g)
		if errors.Is(g.err, errNoSpare) {
			rr.rewindTo(rr.partsCounted)
			return nil
		}

		if g.err != nil {
			cut, ok := g.beforeLastLoss()
			// startBatch does not check the deadline until a part has succeeded.
			if !ok || rr.request.from != nil || rr.request.Canceled() != nil {
				return g.err
			}
			rr.rewindTo(rr.partsCounted)
			rr.rangeParts.cutAt(cut)
			return nil
		}

		if rr.scanLat != nil && rr.request.from == nil {
			rr.scanLat.Record(g.took())
		}
		rr.rows += g.rows()
		all, withinGrace := g.tombstones()
		rr.tombstones += all
		rr.request.Tombstones = max(rr.request.Tombstones, withinGrace)
		rr.countScanned(g)
		rr.partsRead++
		rr.partsCounted++
	}
	return nil
}

// countScanned adds a part that has succeeded to Read.Scanned.
func (rr *replicatedRead) countScanned(g *partRead) {
	tombstones, _ := g.tombstones()
	rr.request.Scanned.Tombstones += tombstones
	rr.request.Scanned.Filtered += g.filtered()
}

// noteSlow remembers the replicas that an ended part has gone around. Later parts keep their spares, so that they have
// other replicas to ask.
func (rr *replicatedRead) noteSlow(g *partRead) {
	rr.slow = g.appendSlow(rr.slow)
	if len(rr.slow) > 0 {
		rr.rangeParts.keepSpares = true
	}
}

// rewindTo releases the parts of a range read from index i on, which must have ended, and plans their ranges again.
// The parts after i go too, even if they have succeeded, because rows are returned in the order of the parts.
func (rr *replicatedRead) rewindTo(i int) {
	rr.rangeParts.keepSpares = true
	rr.rangeParts.splitRange(
		rr.coord,
		rr.placement,
		rr.request.Consistency,
		rr.partReads[i].command.Start,
		rr.request.Command.End,
	)
	for _, g := range rr.partReads[i:] {
		g.free()
	}
	rr.partReads = rr.partReads[:i]
}

// startBatch requests the next batch of parts, and reports whether the batch will complete asynchronously.
//
// If the caller passes a channel, the result is always true, and the last part to complete signals that channel. If the
// channel is nil, the last part continues the read itself. The exception is when all parts complete before startBatch
// returns: the result is then false, and the caller continues the read.
func (rr *replicatedRead) startBatch(signal chan struct{}) (waits bool, err error) {
	if rr.partsRead > 0 {
		if err := rr.request.Canceled(); err != nil {
			return false, err
		}
	}
	n := rr.batchSize()
	from := len(rr.partReads)
	for range n {
		g, ok, err := rr.newPart(n)
		if err != nil {
			rr.coord.stats.Unavailable.Add(1)
			rr.discardFrom(from)
			return false, err
		}
		if !ok {
			break
		}
		rr.partReads = append(rr.partReads, g)
	}
	started := rr.partReads[from:]
	rr.mu.Lock()
	rr.pending = len(started) + 1
	rr.waits = signal
	rr.mu.Unlock()
	for _, g := range started {
		rr.startPartRead(g)
	}
	return !rr.arrived() || signal != nil, nil
}

// batchSize returns how many parts to request next. It is lower for a table that has recently returned large rows, so
// that not every page has to find out by errBatchTooLarge. Each batch halves the remembered size, so an occasional
// large row slows down only a few batches.
func (rr *replicatedRead) batchSize() int {
	if rr.request.oneByOne {
		return 1
	}
	n := concurrency(rr.rows, rr.partsRead, rr.request.Command.Limits.Rows, rr.partsLeft())
	if rr.request.Command.Keys != nil {
		n = min(concurrencyMax, len(rr.keys))
	}
	if size := rr.lat.rowBytes.Load(); size > largeResponseBytes/concurrencyMax {
		rr.lat.rowBytes.CompareAndSwap(size, size/2)
		n = min(n, max(1, int(largeResponseBytes/size)))
	}
	return n
}

// discardFrom releases parts that were not asked for yet.
func (rr *replicatedRead) discardFrom(from int) {
	for _, g := range rr.partReads[from:] {
		g.discard()
	}
	rr.partReads = rr.partReads[:from]
}

func (rr *replicatedRead) startPartRead(g *partRead) {
	defer func() {
		if caught := assert.Caught(recover()); caught != nil {
			g.fail(caught)
		}
	}()

	g.contacts.preferOthersTo(rr.slow)
	g.quorum = g.contacts.blockFor
	if rr.request.asksAll {
		g.contacts.blockFor = len(g.contacts.nodes)
	}

	timeouts := rr.coord.timeouts()
	if g.command.Keys != nil {
		g.start(timeouts.Read, rr.lat.Wait(time.Now(), timeouts.Read))
		return
	}
	wait := rr.scanLat.Wait(time.Now(), timeouts.Range)
	if wait > 0 {
		wait = max(wait, scanSpeculationMin)
	}
	g.start(timeouts.Range, wait)
}

// newPart prepares the next part in a batch of n parts. ok is false if no part is left. The parts of a batch share one
// size limit, so that a single read cannot use up the memory for responses.
func (rr *replicatedRead) newPart(n int) (g *partRead, ok bool, err error) {
	defer assert.Recover(&err)
	g = rr.coord.newPartRead()
	g.command = *rr.request.Command

	if from := rr.request.from; from != nil {
		g.verb = replica.VerbReadLarge
		g.bytesMax = smallResponseBytes
		g.command.MultiReplica = len(from) > 1
		g.contacts.nodes = append(g.contacts.nodes[:0], from...)
		g.contacts.blockFor = len(from)
		g.prepare(rr, true)
		return g, true, nil
	}

	if rr.request.Command.TestedLate() {
		g.command = rr.request.Command.WithoutPredicates()
	}
	g.verb = replica.VerbReadLarge
	g.bytesMax = min(max(smallResponseBytes, 2*largeResponseBytes/n), largeResponseBytes)
	if rr.small {
		g.verb, g.bytesMax = replica.VerbRead, smallResponseBytes
	}

	if rr.request.Command.Keys == nil {
		g.command.Start, g.command.End, ok, err = rr.rangeParts.next(&g.contacts)
	} else if len(rr.keys) > 0 {
		// The paging position applies to the first key of a command, and each part has a command of its own. Left set
		// for a later key, it would skip rows of that partition too.
		if !rr.request.Command.Continues(rr.keys[0]) {
			g.command.After, g.command.AfterValues = nil, nil
		}
		g.key[0], ok = rr.keys[0], true
		g.command.Keys = g.key[:]
		rr.keys = rr.keys[1:]
		if len(rr.request.Command.Keys) == 1 { // planKeys has already chosen the contacts
			g.contacts.nodes = append(g.contacts.nodes[:0], rr.contacts.nodes...)
			g.contacts.blockFor = rr.contacts.blockFor
			g.command.MultiReplica = g.contacts.blockFor > 1
			g.prepare(rr, false)
			return g, true, nil
		}
		replicas := rr.placement.Replicas(rr.coord.opts.Partitioner.Token(g.key[0].Bytes))
		err = rr.coord.chooseContacts(&g.contacts, rr.placement, replicas, rr.request.Consistency)
	}
	if err != nil || !ok {
		g.discard()
		return nil, false, err
	}

	// Without MultiReplica each replica applies all predicates, and a row is missed if its matching values are on
	// different replicas. It must be set before prepare encodes the command.
	g.command.MultiReplica = g.contacts.blockFor > 1
	// A range is read without digests. Its further partitions are fetched from each source separately (see
	// replicaRows.fetchMore), so after matching digests they would come from a single replica.
	g.prepare(rr, g.command.Keys == nil)
	g.lostSpares = g.command.Keys == nil && rr.rangeParts.lostSpares
	return g, true, nil
}

// arrived decrements the count of pending parts, and reports whether it has reached zero. startBatch counts as one more
// part, so that the batch cannot complete while its parts are still being started.
func (rr *replicatedRead) arrived() bool {
	rr.mu.Lock()
	rr.pending--
	pending := rr.pending
	signal := rr.waits
	rr.mu.Unlock()
	assert.That(pending >= 0, "coord: more parts of a read have ended than were started")

	last := pending == 0
	if last && signal != nil {
		signal <- struct{}{}
	}
	return last
}

// partEnded is called by a part when it has completed. The last part of a batch continues the read, unless a goroutine
// is waiting to do so.
func (rr *replicatedRead) partEnded(*partRead) {
	rr.mu.Lock()
	hasWaiter := rr.waits != nil
	rr.mu.Unlock()
	if rr.arrived() && !hasWaiter {
		rr.proceed()
	}
}

// proceed continues after the last of several parts has ended.
func (rr *replicatedRead) proceed() {
	if err := rr.failure(); err != nil {
		rr.finish(err)
		return
	}
	rr.run()
}

// consume passes the rows to the owner. The caller is a connection's reader goroutine, which must not be held up. So
// consume starts a new goroutine if there are many rows or if it must wait for further responses.
func (rr *replicatedRead) consume() {
	if rr.request.Command.Keys != nil && len(rr.partReads) == 1 && rr.lat != nil && rr.request.from == nil {
		rr.lat.Record(rr.partReads[0].took())
	}
	if rr.isLong() && rr.stream() {
		return
	}
	err := rr.deliverRows(false)
	if errors.Is(err, errMoreNeeded) {
		if rr.stream() {
			return
		}
		err = helenus.Errorf(helenus.CodeOverloaded, "More than %d long reads are in progress; try again later",
			streamsMax)
	}
	rr.finish(err)
}

// isLong reports whether the responses so far are too large to process on the caller's goroutine.
func (rr *replicatedRead) isLong() bool {
	work := rr.rows + rr.tombstones
	for _, g := range rr.partReads {
		work += row.Work(g.bytes())
	}
	return work > cmp.Or(rr.coord.opts.InlineRows, row.InlineRows) || rr.request.Command.IsCostly()
}

// stream passes the rows to the owner on a new goroutine. It returns false if too many such goroutines are running.
func (rr *replicatedRead) stream() bool {
	c := rr.coord
	if c.streams.Add(1) > streamsMax {
		c.streams.Add(-1)
		return false
	}
	c.background.Go(func() {
		defer c.streams.Add(-1)
		defer c.opts.Panics.Contain("coord")
		rr.task = c.opts.Scheduler.NewTask()
		err := rr.deliverRows(true)
		rr.task.End()
		rr.finish(err)
	})
	return true
}

// pace is called for each row and each partition of a response.
func (rr *replicatedRead) pace() {
	rr.work++
	if rr.work > row.InlineRows {
		rr.work -= row.YieldRows
		rr.task.Yield()
	}
}

// deliverRows passes the merged partitions to the owner.
func (rr *replicatedRead) deliverRows(mayWait bool) error {
	rr.reader.begin(rr, mayWait)
	err := rr.request.passPartitions(&rr.reader)
	// The owner may stop in the middle of a part. The repairs of that part must start here, because finish waits only
	// for repairs that have already started.
	closeErr := rr.reader.end(!errors.Is(err, errMoreNeeded))
	return cmp.Or(err, closeErr)
}

// finish completes the read once its blocking repairs have been acknowledged.
func (rr *replicatedRead) finish(err error) {
	rr.mu.Lock()
	rr.ended = true
	if err != nil {
		rr.err = err
	}
	rr.notifyOwnerAndUnlock()
}

// repaired is called when enough replicas have acknowledged a read repair, or when that has become impossible.
func (rr *replicatedRead) repaired(err error) {
	rr.mu.Lock()
	assert.Invariant(rr.repairs > 0, "coord: a read repair has completed twice")
	rr.repairs--
	if rr.err == nil {
		rr.err = err
	}
	rr.acked.Signal()
	rr.notifyOwnerAndUnlock()
}

// repairsMax limits the outstanding repairs of one streaming read.
const repairsMax = 16

// awaitRepairs makes a long read wait while replicas apply its repairs.
func (rr *replicatedRead) awaitRepairs() {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for rr.repairs > repairsMax && rr.err == nil {
		rr.task.Pause()
		rr.acked.Wait()
	}
}

// repairError returns the error of a read repair that has failed, after which awaitRepairs no longer waits.
func (rr *replicatedRead) repairError() error {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.err
}

// notifyOwnerAndUnlock calls ReadDone, once, if everything has ended. It unlocks mu.
func (rr *replicatedRead) notifyOwnerAndUnlock() {
	// A successful read waits for its blocking repairs. Otherwise the client could see a value that too few replicas
	// have, and its next read at the same consistency level could return an older one.
	awaitsRepairs := rr.err == nil && rr.repairs > 0
	if !rr.ended || rr.ownerNotified || awaitsRepairs {
		rr.mu.Unlock()
		return
	}
	rr.ownerNotified = true
	err := rr.err
	rr.mu.Unlock()
	for _, g := range rr.partReads {
		if g != nil {
			g.free()
		}
	}
	rr.partReads = nil
	rr.request.inTransit = time.Duration(rr.inTransit.Load())
	rr.coord.readDone(rr.request, err)
}

// recycleUnsent returns a read to the pool that was only planned, so that local reads allocate nothing. Once a read has
// sent requests, other goroutines refer to it, and it is left to the garbage collector.
func (rr *replicatedRead) recycleUnsent() {
	rr.request = nil
	rr.placement = nil
	rr.keys = nil
	rr.rangeParts.coord = nil
	rr.rangeParts.placement = nil
	rr.rangeParts.tokens = nil
	rr.coord.unsentReads.Put(rr)
}
