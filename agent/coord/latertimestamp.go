package coord

import (
	"errors"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// errNotLater means that replicas rejected a plain write because the partition already has a conditional write with an
// equal or later timestamp. The plain write was issued after the conditional write and must win over it, so the
// coordinator resends it with a later timestamp. See agent/replica/conditionaltimes.go.
var errNotLater = errors.New("coord: the timestamp is not later than that of a conditional write")

// writeWithLaterTimestamp resends a write that failed with errNotLater to all replicas, with a later timestamp.
// Replicas that applied the first attempt then have both versions, and the later one wins.
func (c *Coordinator) writeWithLaterTimestamp(w *Write) {
	if c.deadlines.now() >= w.began+c.timeouts().Write {
		w.Err = replica.WriteTimeout(w.Consistency, w.Type, 0, 1)
		w.finish(c)
		return
	}
	later := w.Stamp.Micros + w.laterBy.Microseconds()
	// Advance the clock, so that the following writes get a late enough timestamp on their first attempt.
	c.opts.Clock.Pass(later)
	later = max(later, c.opts.Clock.Micros())
	find := func(id schema.TableID) *schema.Table { return w.State.Schema.Table(id) }
	w.Mutation, w.Err = row.Restamp(w.Mutation, w.Stamp.Micros, later, find, c.opts.Partitioner)
	if w.Err != nil {
		w.finish(c)
		return
	}
	w.Trace.Event("Retrying with a later timestamp: the partition has a newer conditional write")
	w.Stamp.Micros = later
	w.Stamp.Raised = true
	w.laterBy = 0
	w.logged, w.settled = false, nil // the batchlog must have the new timestamp, too
	c.startWrite(w)
}
