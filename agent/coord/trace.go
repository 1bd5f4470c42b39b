package coord

import (
	"fmt"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/store/row"
)

// WriteTrace writes the rows of a trace to its live replicas. It stores no hints and is not counted as a request. done
// is called once, when all of them have responded, with an error if none has the rows. It must not start a write.
func (c *Coordinator) WriteTrace(mutation []byte, done func(error)) {
	s := c.opts.States.State()
	updates, err := row.Updates(mutation)
	if err != nil {
		done(err)
		return
	}
	_, targets, err := targetsOf(s, updates)
	if err != nil {
		done(err)
		return
	}
	l := &lateWrite{done: done}
	l.write = Write{Mutation: mutation, State: s, Targets: targets, Consistency: helenus.One,
		Type: helenus.WriteUnloggedBatch, Done: l, settled: l.settled, origin: fromTracing,
		began: c.deadlines.now()}
	c.startWrite(&l.write)
}

// traceCopies records what becomes of each copy of a write. The write must not be shared with other goroutines yet.
func (r *replicatedWrite) traceCopies() {
	r.trace.Event("Determining replicas for mutation")
	for i := range r.copies {
		x := &r.copies[i]
		x.served = 0
		switch {
		case !x.alive:
			r.trace.Event("Replica " + x.node.Endpoint.Addr().String() + " is down")
		case x.forwarded:
			r.trace.Sent("Sending mutation through another replica of its datacenter to", x.node.Endpoint)
		case x.node.HostID == r.coord.opts.Self:
			r.trace.Sent("Applying mutation locally at", x.node.Endpoint)
		default:
			r.trace.Sent("Sending mutation to", x.node.Endpoint)
		}
	}
}

// writeSteps returns what a replica has done when it acknowledges a mutation of the given size.
func writeSteps(sizeBytes int) []string {
	return []string{fmt.Sprintf("Appended %d bytes to the commit log", sizeBytes), "Added the mutation to the memtable"}
}

// traceResponse records what a replica did for a read.
func (c *replicaCall) traceResponse(call *wire.Call) {
	var steps []string
	if m, ok := call.Response.(*replica.ReadResponse); ok {
		steps = []string{m.Sources, ReadStep(m.Rows, m.Tombstones)}
	}
	c.trace.Responded(c.node.Endpoint, call.Served, call.Err, steps...)
}

// ReadStep returns the event of a trace that says how much a replica has scanned. Tools look for Cassandra's text.
func ReadStep(rows, tombstones int) string {
	return fmt.Sprintf("Read %d live rows and %d tombstone cells", rows, tombstones)
}
