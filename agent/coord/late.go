package coord

import (
	"sync"

	"helenus"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A late write is an idempotent write that started some time ago on another node: a replayed batch. No client waits for
// it. It counts as done when every replica has either the data or a durable hint; see levelAmong for hints that are
// refused. Building a materialized view uses writeToAllOrHint as well.

// lateWrite is a late write in progress.
type lateWrite struct {
	write Write
	once  sync.Once
	done  func(error)
}

// writeLate writes updates to their current replicas. It skips updates that are too old to be applied safely. See
// writeToAllOrHint for when done is called.
func (c *Coordinator) writeLate(s *meta.State, updates [][]byte, began meta.WriteStart, done func(error)) {
	var wanted [][]byte
	for _, update := range updates {
		id, _, err := row.PeekUpdate(update)
		if err != nil {
			done(err)
			return
		}
		if s.PurgePolicyOf(id).Expired(began, c.opts.Clock.Now().UnixMilli()) {
			continue
		}
		wanted = append(wanted, update)
	}
	c.writeToAllOrHint(s, wanted, fromClient, began, done)
}

// writeToAllOrHint writes updates to all their replicas, and stores a durable hint for each replica that is down. done
// is called when every replica has either the updates or a hint, and must not start a write. late is the start of the
// original write, or zero for a view build.
func (c *Coordinator) writeToAllOrHint(
	s *meta.State, updates [][]byte, origin writeOrigin, late meta.WriteStart, done func(error),
) {
	l := &lateWrite{done: done}
	updates, targets, err := targetsOf(s, updates)
	if err != nil || len(updates) == 0 {
		done(err)
		return
	}
	l.write = Write{
		Mutation:    row.AppendMutation(nil, updates...),
		State:       s,
		Targets:     targets,
		Consistency: helenus.Any,
		Type:        helenus.WriteUnloggedBatch,
		Done:        l,
		late:        late,
		settled:     l.settled,
		origin:      origin,
	}
	c.Write(&l.write)
}

// targetsOf finds the partitions of updates, and leaves out updates of tables that were
// dropped.
func targetsOf(s *meta.State, updates [][]byte) (kept [][]byte, targets []Target, err error) {
	for _, update := range updates {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return nil, nil, err
		}
		if t := s.Schema.Table(id); t != nil {
			kept = append(kept, update)
			targets = append(targets,
				Target{Keyspace: t.Keyspace, Key: row.Key{Prefix: s.Partitioner.Prefix(key), Bytes: key}})
		}
	}
	return kept, targets, nil
}

// WriteDone implements WriteOwner.
func (l *lateWrite) WriteDone(w *Write) {
	if w.Err != nil {
		l.finish(w.Err)
	}
}

func (l *lateWrite) settled(reached bool) {
	if reached {
		l.finish(nil)
	}
}

func (l *lateWrite) finish(err error) { l.once.Do(func() { l.done(err) }) }
