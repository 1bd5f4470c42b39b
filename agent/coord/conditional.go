package coord

import (
	"slices"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/coord/lwt"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
	"helenus/store/row"
)

// This file connects the Coordinator to package lwt.

// ErrSerialReadTooLarge is lwt.ErrReadTooLarge. The rows that the read's owner has received before it are valid.
var ErrSerialReadTooLarge = lwt.ErrReadTooLarge

// CAS starts a conditional write. Reading the rows, testing the condition and writing form one step, which is
// linearizable with all other conditional writes to the partition. op.Done.CASDone is called with the result.
func (c *Coordinator) CAS(op *CAS) {
	c.stats.CAS.Add(1)
	if !op.Serial.IsSerial() {
		op.Err = helenus.Invalid("Invalid consistency for conditional update. Must be one of SERIAL or LOCAL_SERIAL")
		op.Done.CASDone(op)
		return
	}
	op.coord = c
	if op.Ticket.Enter(admission.Conditional, &op.place, (*waitingCAS)(op)) {
		c.startCAS(op, 0)
	}
}

// startCAS runs a conditional write that has waited for its place.
func (c *Coordinator) startCAS(op *CAS, waited time.Duration) {
	began := c.deadlines.now()
	c.limitLargeRows(op.Command)
	c.limitLargeRows(op.Written)
	c.watchKeys(&op.place, op.State, op.Command, op.Serial, op.Consistency)
	c.background.Go(func() {
		defer c.opts.Panics.Contain("coord")
		q := lwt.Request{State: op.State, Serial: op.Serial, Command: op.Command, Trace: op.Trace, Place: &op.place}
		op.Err = c.lwt.CAS(q, lwt.Write{Statement: (*casStatement)(op), Written: op.Written,
			Consistency: op.Consistency, Contended: &op.Contended})
		took := c.deadlines.now() - began
		op.place.Leave(took)
		c.noteLaterDefinition(op.Err, op.State)
		if !failedEarly(op.Err) {
			c.stats.Latencies.CASWrites.Record(int64(waited + took))
		}
		c.clientWrites.add(op.Command.Table.ID, op.State)
		op.Done.CASDone(op)
	})
}

// casStatement adapts a CAS to lwt.Statement.
type casStatement CAS

// Decide implements lwt.Statement.
func (s *casStatement) Decide(ps row.Partitions) (bool, error) { return s.Done.Decide(ps) }

// Mutation implements lwt.Statement.
func (s *casStatement) Mutation(micros, ballotMicros int64) ([]byte, error) {
	s.BallotMicros = ballotMicros
	return s.Done.Mutation(micros)
}

// serialRead starts a read at SERIAL or LOCAL_SERIAL.
func (c *Coordinator) serialRead(r *Read) {
	c.watchKeys(&r.place, r.State, r.Command, r.Consistency)
	c.background.Go(func() {
		defer c.opts.Panics.Contain("coord")
		q := lwt.Request{State: r.State, Serial: r.Consistency, Command: r.Command, Trace: r.Trace, Place: &r.place}
		c.readDone(r, c.lwt.Read(q, time.Now().Add(c.timeouts().Read), &r.Tombstones, r.passPartitions))
	})
}

// Finish makes all replicas of a partition apply its newest Paxos round; see lwt.Proposer.Finish.
func (c *Coordinator) Finish(t *schema.Table, key []byte) error {
	return c.lwt.Finish(c.opts.States.State(), t, key)
}

// lwtCluster adapts the Coordinator to lwt.Cluster.
type lwtCluster struct{ peers }

// SortByProximity implements lwt.Cluster.
func (l lwtCluster) SortByProximity(nodes []*ring.Node) { l.c.sortByProximity(nodes) }

// AwaitNewerState implements lwt.Cluster.
func (l lwtCluster) AwaitNewerState(planned *meta.State, deadline time.Time) *meta.State {
	got := make(chan *meta.State, 1)
	l.c.whenNewerState(planned, l.c.deadlines.now()+time.Until(deadline), func(s *meta.State) { got <- s })
	return <-got
}

// ReadLatencies implements lwt.Cluster.
func (l lwtCluster) ReadLatencies(t *schema.Table, s *meta.State) lwt.Latencies {
	return l.c.latencies.of(t, t.Options.SpeculativeRetry, s)
}

// Timeouts implements lwt.Cluster.
func (l lwtCluster) Timeouts() (write, contention time.Duration) {
	t := l.c.timeouts()
	return t.Write, t.Contention
}

// Commit implements lwt.Cluster.
func (l lwtCluster) Commit(c lwt.Commit, done func(error)) {
	m := &commitWrite{done: done}
	c.Trace.Event("Committing the Paxos round")
	m.write = Write{
		Mutation:    c.Mutation,
		State:       c.State,
		Targets:     slices.Repeat([]Target{{Keyspace: c.Keyspace, Key: c.Key}}, paxos.CommitUpdates),
		Consistency: c.Consistency,
		Type:        helenus.WriteCAS,
		Trace:       c.Trace,
		Done:        m,
		priority:    store.ServesRead,
		Stamp:       replica.Stamp{Micros: c.Stamp, PaxosCommit: true},
		began:       l.c.deadlines.now(),
		localOnly:   c.LocalOnly,
	}
	if !c.Hinted {
		m.write.origin = fromPaxosRepair
	}
	l.c.startWrite(&m.write)
}

// Repair implements lwt.Cluster.
func (l lwtCluster) Repair(q lwt.Request, mutation []byte, level helenus.Consistency) error {
	l.c.stats.BlockingRepairs.Add(1)
	q.Trace.Event("Sending a read repair mutation: the replicas of the Paxos round have different rows")
	done := make(chan error, 1)
	m := &commitWrite{done: func(err error) { done <- err }}
	key := row.Key{Prefix: q.Command.Keys[0].Prefix, Bytes: slices.Clone(q.Command.Keys[0].Bytes)}
	m.write = Write{
		Mutation:    mutation,
		State:       q.State,
		Targets:     []Target{{Keyspace: q.Command.Table.Keyspace, Key: key}},
		Consistency: level,
		Type:        helenus.WriteCAS,
		Trace:       q.Trace,
		Done:        m,
		priority:    store.ServesRead,
		origin:      fromPaxosRepair,
		began:       l.c.deadlines.now(),
	}
	l.c.startWrite(&m.write)
	return <-done
}

// commitWrite is a write of package lwt. It is sent like any other write.
type commitWrite struct {
	write Write
	done  func(err error)
}

// WriteDone implements WriteOwner.
func (c *commitWrite) WriteDone(w *Write) { c.done(w.Err) }

// isNodeLocal reports whether each node has its own data of a table. Such a table has no Paxos rounds.
func isNodeLocal(s *meta.State, t *schema.Table) bool {
	p := s.Placement(t.Keyspace)
	if p == nil {
		return false
	}
	_, ok := p.Strategy.(ring.Local)
	return ok
}
