package coord

import (
	"errors"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/replica"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Write starts a write. w.Done.WriteDone is called at the end, possibly before Write returns.
func (c *Coordinator) Write(w *Write) {
	c.stats.Writes.Add(1)
	w.coord = c
	if w.Ticket.Enter(admission.Write, &w.place, (*waitingWrite)(w)) {
		c.beginWrite(w)
	}
}

// beginWrite starts a write that has its place, or needs none.
func (c *Coordinator) beginWrite(w *Write) {
	w.began = c.deadlines.now()
	w.Type = w.effectiveType()
	c.startWrite(w)
}

// effectiveType returns the write type for how a write is executed, rather than for the statement that it came from. A
// batch within one partition is atomic without the batchlog, and skips it. If its timeout had the type BATCH, the
// client would rely on the batchlog to complete it.
func (w *Write) effectiveType() helenus.WriteType {
	switch {
	case w.Type == helenus.WriteCounter || w.Type == helenus.WriteCAS:
		return w.Type
	case w.hasOnePartition():
		return helenus.WriteSimple
	case w.Type == helenus.WriteBatch:
		return helenus.WriteBatch
	}
	return helenus.WriteUnloggedBatch
}

// hasOnePartition reports whether all updates have the same keyspace and partition key. Their tables may differ.
func (w *Write) hasOnePartition() bool {
	for i := 1; i < len(w.Targets); i++ {
		first, t := &w.Targets[0], &w.Targets[i]
		if t.Keyspace != first.Keyspace || string(t.Key.Bytes) != string(first.Key.Bytes) {
			return false
		}
	}
	return true
}

// startWrite plans a write with w.State and sends it. It is called again if the replicas have changed.
func (c *Coordinator) startWrite(w *Write) {
	if w.Consistency.IsSerial() {
		w.Err = helenus.Invalid("You must use conditional updates for serializable writes")
	} else {
		w.Err = c.findReplicas(w)
	}
	if w.Err != nil {
		w.place.Release()
		w.Err = w.afterAttempt(w.Err)
		c.stats.WriteErrors.Add(1)
		w.Done.WriteDone(w)
		return
	}

	if c.opts.Observer != nil && w.isClientWrite() {
		c.opts.Observer.ClientWrite(w.State, w.Mutation)
	}

	w.Remote = len(w.Targets) > 0 && !contains(w.Targets[0].replicas, c.opts.Self)
	alone := c.isOnlyReplica(w)
	switch {
	case w.Type == helenus.WriteCounter && w.origin != fromCounterLeader:
		c.writeCounters(w)
	case !alone && w.needsLog():
		c.writeLoggedBatch(w)
	case !alone:
		c.writeToAll(w)
	case w.isStoredHere():
		w.finish(c)
	default:
		c.writeLocally(w)
	}
}

// afterAttempt turns Unavailable into a timeout if an earlier attempt of the write was already sent. Unavailable tells
// the client that nothing was written, so drivers would retry even a write that is not idempotent. Conditional writes
// are left alone, because package lwt makes the same conversion.
func (w *Write) afterAttempt(err error) error {
	var codedErr *helenus.Error
	if !w.sent || w.Type == helenus.WriteCAS || !errors.As(err, &codedErr) || codedErr.Code != helenus.CodeUnavailable {
		return err
	}
	return replica.WriteTimeout(w.Consistency, w.Type, codedErr.Alive, codedErr.Required)
}

// writeLocally writes a mutation that has no other replica than this node.
func (c *Coordinator) writeLocally(w *Write) {
	l := c.writes.Get().(*localWrite)
	l.write = w
	l.local.Epoch = w.State.Epoch
	l.local.Mutation = w.Mutation
	l.local.Began = w.late
	l.local.Owner = l
	l.local.Stamp = w.Stamp
	l.local.Plain = w.isPlain()
	l.local.Priority = w.priority
	c.opts.Replica.Write(&l.local)
}

// localWrite is a write that only this node applies.
type localWrite struct {
	coord *Coordinator
	write *Write
	local replica.LocalWrite
}

// WriteDone implements replica.WriteOwner.
func (l *localWrite) WriteDone(*replica.LocalWrite) {
	c := l.coord
	w := l.write
	err := l.local.Err
	// The pooled localWrite must not keep the request or its buffer alive.
	l.write = nil
	l.local.Mutation = nil
	l.local.Err = nil
	c.writes.Put(l)

	if err != nil {
		w.laterBy = replica.MustBeLaterBy(replica.ReasonOf(err))
		if w.laterBy > 0 {
			err = errNotLater
		}
	}
	if c.retryWrite(w, err) {
		return
	}

	if w.settled != nil {
		w.settled(err == nil)
	}
	w.Err = nil
	if err != nil {
		if w.origin != fromTracing {
			c.stats.WriteErrors.Add(1)
		}
		w.Err = writeError(err, w)
	}

	if !w.origin.isDerived() {
		c.recordWrite(w)
	}
	if w.Trace != nil && err == nil {
		for _, step := range writeSteps(len(w.Mutation)) {
			w.Trace.Event(step)
		}
	}

	w.Done.WriteDone(w)
}

// findReplicas finds the replicas of every partition, and checks that enough of them are
// alive before any is written.
func (c *Coordinator) findReplicas(w *Write) error {
	for i := range w.Targets {
		t := &w.Targets[i]
		if err := c.locate(w.State, w.Consistency, t); err != nil &&
			(!w.origin.isDerived() || t.placement == nil) {
			return err
		}
		if w.localOnly {
			t.replicas, t.second = c.inThisDatacenter(t.replicas), c.inThisDatacenter(t.second)
		}
	}
	return nil
}

// inThisDatacenter returns the nodes that are in this node's datacenter, or nil if there are none.
func (c *Coordinator) inThisDatacenter(nodes []*ring.Node) (local []*ring.Node) {
	for _, n := range nodes {
		if n.Datacenter == c.opts.Datacenter {
			local = append(local, n)
		}
	}
	return local
}

// locate finds the replicas of one partition, and checks that enough of them are alive.
func (c *Coordinator) locate(s *meta.State, cl helenus.Consistency, t *Target) error {
	p := s.Placement(t.Keyspace)
	t.placement = p
	if p == nil {
		return helenus.Invalid("keyspace %s does not exist", t.Keyspace)
	}
	tok := c.opts.Partitioner.Token(t.Key.Bytes)
	t.replicas, t.second = p.Replicas(tok), p.SecondWriteSet(tok)
	if _, ok := p.Strategy.(ring.Local); ok {
		nodes := s.Topology.Nodes()
		t.replicas = nodes[indexOf(nodes, c.opts.Self):][:1]
	}
	err := c.checkWrite(cl, t)
	if err != nil {
		c.stats.Unavailable.Add(1)
	}
	return err
}

func (c *Coordinator) checkWrite(cl helenus.Consistency, t *Target) error {
	if err := c.checkLive(cl, t.placement.Strategy, t.replicas); err != nil {
		return err
	}
	if t.second == nil {
		return nil
	}
	return c.checkLive(cl, t.placement.OtherRing().Strategy, t.second)
}

func (c *Coordinator) checkLive(cl helenus.Consistency, s ring.Strategy, replicas []*ring.Node) error {
	return ring.CheckLive(cl, s, c.opts.Datacenter, replicas, ring.BlockFor(cl, s, c.opts.Datacenter), c.alive)
}

// isOnlyReplica reports whether this node is the only replica of everything that a write changes.
func (c *Coordinator) isOnlyReplica(w *Write) bool {
	for i := range w.Targets {
		t := &w.Targets[i]
		if len(t.replicas) != 1 || t.replicas[0].HostID != c.opts.Self || t.second != nil {
			return false
		}
	}
	return true
}
