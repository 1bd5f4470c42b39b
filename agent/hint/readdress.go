package hint

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// A hint is sent only to the node of its queue. If that node has given up the hint's partition, or may do so when the
// current movement ends or is aborted, the write could be deleted with the rest of its range. The hint is then
// readdressed first: it is copied to the queues of all current replicas, and removed once the copies are durable. See
// rule 6 in docs/design/movement.md.

// needsReaddressing reports whether a hint must be readdressed instead of being sent to host. addressedIn is as in
// span.
func needsReaddressing(s *meta.State, host helenus.HostID, mutation []byte, addressedIn meta.Epoch) bool {
	if s.Node(host) == nil {
		return true
	}
	// The other replicas have their copies already. To readdress a copy would multiply the hints without end.
	if addressedIn == s.WritersEpoch {
		return false
	}
	isHost := func(n *ring.Node) bool { return n.HostID == host }
	for id, update := range updates(mutation) {
		t := s.Schema.Table(id)
		if isPaxosTable(t) {
			continue
		}
		first, second := writeSets(s, t, update)
		if !slices.ContainsFunc(first, isHost) || (second != nil && !slices.ContainsFunc(second, isHost)) {
			return true
		}
	}
	return false
}

// writeSets returns the replicas of an update. second is nil unless its partition is moving.
func writeSets(s *meta.State, t *schema.Table, update []byte) (first, second []*ring.Node) {
	_, key, _ := row.PeekUpdate(update) // updates has accepted it
	p := s.Placement(t.Keyspace)
	at := s.Partitioner.Token(key)
	return p.Replicas(at), p.SecondWriteSet(at)
}

// updates yields the updates of a mutation with their tables. It ends at a malformed one.
func updates(mutation []byte) iter.Seq2[schema.TableID, []byte] {
	return func(yield func(schema.TableID, []byte) bool) {
		m := row.ReadMutation(mutation)
		for update, ok := m.Next(); ok; update, ok = m.Next() {
			id, _, err := row.PeekUpdate(update)
			if err != nil || !yield(id, update) {
				return
			}
		}
	}
}

// hintCopy is the part of a readdressed or split hint that one replica gets.
type hintCopy struct {
	host helenus.HostID
	record
}

// copiesOf splits a hint among the current replicas of its partitions. The rows of system.paxos go to each of them,
// because they belong to the commit that the hint's other update is a part of.
func copiesOf(s *meta.State, r record) (copies []hintCopy) {
	for _, n := range s.Nodes {
		var part [][]byte
		isReplica := false
		for id, update := range updates(r.mutation) {
			t := s.Schema.Table(id)
			if isPaxosTable(t) {
				part = append(part, update)
				continue
			}
			_, key, _ := row.PeekUpdate(update) // updates has accepted it
			if s.Placement(t.Keyspace).Replicates(n.HostID, s.Partitioner.Token(key)) {
				part = append(part, update)
				isReplica = true
			}
		}
		if isReplica {
			copies = append(copies, hintCopy{n.HostID, r.with(row.AppendMutation(nil, part...))})
		}
	}
	return copies
}

// readdress copies hints to the queues of their current replicas, and waits until the copies are durable.
func (d *delivery) readdress(ctx context.Context, hints []*attempt) error {
	var copies []hintCopy
	for _, a := range hints {
		copies = append(copies, copiesOf(d.state, a.record)...)
	}
	return d.replace(ctx, hints, copies)
}

// splitRejected replaces each rejected hint of several tables by one hint per table. The target rejects a hint as a
// whole, so the other tables would otherwise lack their updates, count as rejected, and get no more hints.
func (d *delivery) splitRejected(ctx context.Context) {
	var hints []*attempt
	var copies []hintCopy
	for _, a := range d.routed(routeTarget) {
		if a.rejection == "" {
			continue
		}
		parts := splitByTable(d.state, a.mutation)
		if len(parts) < 2 {
			continue
		}
		hints = append(hints, a)
		for _, part := range parts {
			copies = append(copies, hintCopy{d.queue.host, a.with(part)})
		}
	}
	// After an error the hints are kept whole. It must not stop the delivery, which frees space on a full volume.
	_ = d.replace(ctx, hints, copies)
}

// splitByTable returns a mutation for each table of a hint. The commit of a lightweight transaction stays whole.
func splitByTable(s *meta.State, mutation []byte) (parts [][]byte) {
	byTable := map[schema.TableID][][]byte{}
	var ids []schema.TableID
	for id, update := range updates(mutation) {
		if isPaxosTable(s.Schema.Table(id)) {
			return [][]byte{mutation}
		}
		if byTable[id] == nil {
			ids = append(ids, id)
		}
		byTable[id] = append(byTable[id], update)
	}
	for _, id := range ids {
		parts = append(parts, row.AppendMutation(nil, byTable[id]...))
	}
	return parts
}

// replace stores copies that have all updates of some hints. Those hints are done once the copies are durable.
func (d *delivery) replace(ctx context.Context, hints []*attempt, copies []hintCopy) error {
	if len(hints) == 0 {
		return nil
	}
	synced, err := d.hints.storeCopies(copies, d.state)
	if err != nil {
		return fmt.Errorf("hint: readdress the hints for %s: %w", d.queue.host, err)
	}
	for range cap(synced) {
		select {
		case durable := <-synced:
			if !durable {
				return fmt.Errorf("hint: readdress the hints for %s: the copies were not written", d.queue.host)
			}
		case <-ctx.Done():
			return errStopped
		}
	}
	for _, a := range hints {
		a.done = true
	}
	return nil
}

// storeCopies adds readdressed hints to their queues. Each of those queues reports on the returned channel, which has
// as many slots, whether its copies have become durable.
//
// The hint window, the size limits and disabled handoff do not apply. The original may be the only copy of a write, and
// cannot leave its queue otherwise.
func (h *Hints) storeCopies(copies []hintCopy, s *meta.State) (synced chan bool, err error) {
	now := h.opts.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.volumeFull {
		return nil, errors.New("less than 5% of the volume of hints_directory is free; free some space")
	}
	var queues []*queue
	for _, c := range copies {
		q := h.queueLocked(c.host)
		from := int64(len(q.buffer))
		h.appendLocked(q, c.record, s.Epoch, now)
		q.copies = appendSpan(q.copies, span{from, int64(len(q.buffer)), s.WritersEpoch})
		q.unwritten++
		if !slices.Contains(queues, q) {
			queues = append(queues, q)
		}
	}
	synced = make(chan bool, len(queues))
	for _, q := range queues {
		q.waiting = append(q.waiting, func(durable bool) { synced <- durable })
	}
	h.flushSoon()
	return synced, nil
}
