package coord

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// readRepair sends replicas the data that they were missing in one part of a read. If a later read at the same
// consistency level could otherwise return older data, the read blocks until enough replicas have the newest data
// (blocking read repair). If some replicas do not acknowledge in time, the same mutations are sent to additional
// replicas.
type readRepair struct {
	coord    *Coordinator
	epoch    meta.Epoch
	level    helenus.Consistency
	blockFor int        // how many replicas the consistency level needs
	lat      *latencies // how long repairs of this table take
	trace    *tracing.Trace

	mu       checked.Mutex     // guards the fields below
	read     *replicatedRead   // the read that waits for this repair; nil if none is waiting
	outdated bool              // a replica refused because the replicas have changed
	full     []helenus.Failure // the replicas that refused because their disks are full
	need     int               // the number of acknowledgements that the read still needs
	left     int               // the number of calls that are outstanding
	calls    []*repairCall     // to the replicas that are out of date
	others   []wire.Target     // spare replicas, which are repaired if the others are slow or fail
	timer    *time.Timer       // sends to the additional replicas; may be nil
}

// repairCall sends one replica its mutations, one after another. There are several only if a row is too large for one.
type repairCall struct {
	repair    *readRepair
	mutations [][]byte // immutable
	next      int      // index of the mutation to send next
	node      wire.Target
	call      wire.Call
	mutation  replica.Mutation
	sent      time.Time
	expiry    *time.Timer // ends a call to this node, which the wire does not time out; otherwise nil
	acked     bool        // the replica has applied all mutations; guarded by repair.mu
}

// sendRepairs sends each replica of a part the data that it lacks, for the rows consumed so far.
func (rr *replicatedRead) sendRepairs(o *mergedPart) {
	// The replicas still differ after a refusal. If the read succeeded, a later one could return older data.
	if err := o.diff.Refused(); err != nil {
		rr.mu.Lock()
		rr.err = cmp.Or(rr.err, err)
		rr.mu.Unlock()
		for i := range o.sources {
			o.diff.TakeAll(i) // the diff must not keep growing while the read ends
		}
		o.diff.ReleaseMemory()
		return
	}

	r := &readRepair{
		coord:    rr.coord,
		read:     rr,
		epoch:    rr.request.State.Epoch,
		level:    rr.request.Consistency,
		blockFor: o.part.quorum,
		trace:    rr.request.Trace,
	}
	for i := range o.sources {
		if mutations := o.diff.TakeAll(i); len(mutations) > 0 {
			r.calls = append(r.calls, r.newCall(target(o.part.replicaCalls[o.of[i]].node), mutations))
		}
	}
	calls := r.calls
	if calls == nil {
		return
	}

	o.diff.ReleaseMemory()
	r.left = len(calls)
	r.need = r.acksNeeded(len(o.sources), o.part.command.Table)
	if r.need > 0 {
		rr.coord.stats.BlockingRepairs.Add(1)
		// The repair is counted before it is sent, because its acknowledgements may arrive before send returns.
		rr.mu.Lock()
		rr.repairs++
		rr.mu.Unlock()
		calls = append(calls, r.watch(o)...)
	} else {
		rr.coord.stats.BackgroundRepairs.Add(1)
		r.read = nil
	}

	r.send(calls)
}

// acksNeeded returns how many replicas must apply their repair before the read may succeed, given the number of
// replicas whose responses were merged. Otherwise a later read could reach only replicas with the older data.
func (r *readRepair) acksNeeded(merged int, t *schema.Table) int {
	// Replicas that lack nothing count towards the consistency level.
	surplus := merged - r.blockFor
	need := len(r.calls) - surplus

	// Each row needs a quorum, but not all rows need the same one.
	if need > 0 && surplus > 0 && r.lackingMax(t) <= surplus {
		return 0
	}
	return need
}

// lackingMax returns the highest number of replicas that lack a part of the same row. The static row, the deletion
// and the range tombstones of a partition together count as one more row.
func (r *readRepair) lackingMax(t *schema.Table) (most int) {
	lacking := map[repairedRow]int{}
	for _, c := range r.calls {
		rows, err := c.rows(t)
		if err != nil {
			return len(r.calls)
		}

		for id := range rows {
			lacking[id]++
			most = max(most, lacking[id])
		}
	}
	return most
}

// repairedRow identifies a row by its partition key and its row.Clustering.Order.
type repairedRow struct{ key, clustering string }

// rows returns the rows that a repair changes; see lackingMax.
func (c *repairCall) rows(t *schema.Table) (map[repairedRow]bool, error) {
	updates, err := row.Updates(c.mutations...)
	if err != nil {
		return nil, err
	}

	rows := map[repairedRow]bool{}
	var u row.Update
	for _, update := range updates {
		if err := u.Reset(update, t, c.repair.coord.opts.Partitioner); err != nil {
			return nil, err
		}

		key := string(u.Key().Bytes)
		if !u.Deletion().IsLive() || u.StaticRow() != nil {
			rows[repairedRow{key: key}] = true
		}
		for un, err := u.Next(); un != nil || err != nil; un, err = u.Next() {
			switch {
			case err != nil:
				return nil, err
			case un.Row == nil:
				rows[repairedRow{key: key}] = true
			default:
				rows[repairedRow{key, string(un.Row.Clustering.Order)}] = true
			}
		}
	}
	return rows, nil
}

func (r *readRepair) newCall(to wire.Target, mutations [][]byte) *repairCall {
	return &repairCall{repair: r, node: to, mutations: mutations}
}

func (r *readRepair) send(calls []*repairCall) {
	for _, c := range calls {
		c.sent = time.Now()
		c.sendNext()
	}
}

// sendNext sends the next mutation, unless there is none or the time is up. All mutations share one timeout, because
// the purging of tombstones relies on a read repair arriving within it or never; see docs/design/tombstones.md.
func (c *repairCall) sendNext() (sent bool) {
	r := c.repair
	timeout := r.coord.timeouts().Read
	if c.next > 0 {
		timeout -= time.Since(c.sent)
		if c.next == len(c.mutations) || timeout <= 0 {
			return false
		}
	}
	// The mutation carries the epoch of the read, so a replica rejects it if the replicas have changed since. A former
	// replica's acknowledgement would not make the data visible to later reads.
	c.mutation = replica.Mutation{Epoch: r.epoch, Priority: store.ServesRead, Bytes: c.mutations[c.next]}
	c.call = wire.Call{Verb: replica.VerbMutation, Request: &c.mutation, Timeout: timeout, Owner: c}
	c.next++
	r.coord.stats.Repairs.Add(1)
	r.trace.Sent("Sending read repair mutation to", c.node.Addr)
	if c.node.ID == r.coord.opts.Self {
		c.expiry = time.AfterFunc(timeout, func() {
			defer r.coord.opts.Panics.Contain("coord")
			c.proceed(errNoResponse)
		})
	}
	r.coord.opts.Wire.Call(c.node, &c.call)
	return true
}

// watch starts a timer that also sends the repair to the spare replicas, if it has not been acknowledged after the
// delay of the table's additional_write_policy. If that delay is zero, watch instead returns the calls to the spare
// replicas, and the caller must send them.
func (r *readRepair) watch(o *mergedPart) []*repairCall {
	t := o.part.command.Table
	r.lat = r.coord.repairs.of(t, t.Options.AdditionalWritePolicy, r.read.request.State)
	wait := r.lat.Wait(time.Now(), r.coord.timeouts().Write)
	if wait < 0 {
		return nil
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	// A replica whose response was merged is already counted, and must not count again by acknowledging another
	// replica's repair. All others are spares, even one that a speculative retry has contacted.
	for _, n := range o.part.contacts.nodes {
		isMerged := func(call int) bool { return o.part.replicaCalls[call].node.HostID == n.HostID }
		if !slices.ContainsFunc(o.of, isMerged) {
			r.others = append(r.others, target(n))
		}
	}
	if len(r.others) == 0 {
		return nil
	}

	if wait == 0 {
		return r.speculateLocked()
	}
	r.timer = time.AfterFunc(wait, func() {
		defer r.coord.opts.Panics.Contain("coord")
		r.mu.Lock()
		calls := r.speculateLocked()
		r.mu.Unlock()
		r.send(calls)
	})
	return nil
}

// speculateLocked returns calls that send all unacknowledged repairs to the spare replicas, whose acknowledgements
// count in place of the missing ones. The spares get only the differences and not the whole result, because enough
// replicas already have the data on which the responses agreed.
func (r *readRepair) speculateLocked() (calls []*repairCall) {
	if r.read == nil || len(r.others) == 0 {
		return nil
	}
	var mutations [][]byte
	for _, c := range r.calls {
		if !c.acked {
			mutations = append(mutations, c.mutations...)
		}
	}
	if len(mutations) == 0 {
		return nil
	}
	for _, to := range r.others {
		calls = append(calls, r.newCall(to, mutations))
	}
	// Both the timer and a failed call lead here. Each spare is used once, or its two acknowledgements would count as
	// two replicas.
	r.others = nil
	r.left += len(calls)
	return calls
}

// CallDone implements wire.CallOwner.
func (c *repairCall) CallDone(call *wire.Call) {
	// If the timer has fired, it counts this call as failed. The same call must not be counted a second time.
	if c.expiry != nil && !c.expiry.Stop() {
		return
	}
	if t := c.repair.trace; t != nil {
		t.Responded(c.node.Addr, call.Served, call.Err, writeSteps(len(c.mutation.Bytes))...)
	}
	coord := c.repair.coord
	if c.node.ID != coord.opts.Self || c.next == len(c.mutations) {
		c.proceed(call.Err)
		return
	}
	coord.background.Go(func() { // the caller is this node's WriteDone, which must not start a write
		defer coord.opts.Panics.Contain("coord")
		c.proceed(call.Err)
	})
}

// proceed sends the next mutation, or else records the replica's outcome. failure is the error of the previous
// mutation.
func (c *repairCall) proceed(failure error) {
	if failure == nil && c.sendNext() {
		return
	}

	r := c.repair
	r.mu.Lock()
	x := r.read
	r.left--
	// sendNext also stops when the time is up. A replica that has applied only some of its mutations is still out of
	// date, and must not count.
	if failure == nil && c.next == len(c.mutations) {
		r.need--
		c.acked = true
		// Record the latency only while the read is still waiting. A straggler must not raise the delay of
		// additional_write_policy.
		if x != nil {
			r.lat.Record(time.Since(c.sent))
		}
	}

	switch reason := replica.ReasonOf(failure); reason {
	case replica.ReasonOutdated:
		r.outdated = true
	case replica.ReasonDiskFull:
		r.full = append(r.full, helenus.Failure{From: c.node.Addr, Reason: reason})
	}

	var calls []*repairCall
	if r.left < r.need {
		calls = r.speculateLocked()
	}
	if x == nil || (r.need > 0 && r.left >= r.need) {
		r.mu.Unlock()
		r.send(calls)
		return
	}

	// The rows have been read, but the read fails if too few replicas have acknowledged the repair. Returning them
	// would allow a later read to return older data.
	var err error
	if r.need > 0 && r.outdated {
		err = errOutdated
	} else if r.need > 0 {
		err = r.errUnacknowledgedLocked()
	}

	r.read = nil
	if r.timer != nil {
		r.timer.Stop()
	}
	r.mu.Unlock()
	x.repaired(err)
}

func (r *readRepair) errUnacknowledgedLocked() error {
	// Clients do not get the failures of a timeout, but retryRead looks at them.
	err := &helenus.Error{Code: helenus.CodeReadTimeout, Consistency: r.level, Required: r.blockFor,
		Alive: r.blockFor - 1, DataPresent: true, Failures: slices.Clone(r.full),
		Message: fmt.Sprintf("Operation timed out - received only %d responses: a replica did not acknowledge "+
			"the read repair", r.blockFor-1)}
	if len(r.full) > 0 {
		err.Message += ": " + replica.FailureText(r.full)
	}
	return err
}
