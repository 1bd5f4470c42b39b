package paxos

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// recordKey identifies a row of system.paxos.
type recordKey struct {
	table schema.TableID
	key   string
}

// reapply writes again the updates of the rounds that this node has recorded as applied, and a source has not. fetched
// is that source's response to m, which ends at the partition until, and has been passed to storeFetched. A round that
// was left for the next response counts as not applied by the source, which costs only a write.
//
// The source's rows need not include such a round, and neither need this node's. It may have given up or lost its rows
// since it applied the round, or have copied the record from another source that then failed. It would report the round
// as applied without having it, and a later round would omit the update too early.
//
// A round that was committed here without its proposal has no update, and one from before the purge horizon must not be
// written. Both are recorded as not applied instead.
func (a *Acceptor) reapply(
	ctx context.Context, m *Range, until []byte, fetched []fetchedRecord, p store.WritePriority,
) error {
	source := make(map[recordKey]Ballot, len(fetched))
	for _, f := range fetched {
		source[recordKey{f.table, string(f.key)}] = f.applied
	}

	after := m.After.Key
	for {
		last, err := a.reapplyPage(ctx, m, after, until, source, p)
		if err != nil {
			return fmt.Errorf("apply decided rounds again: %w", err)
		}
		if last == nil {
			return nil
		}
		after = last
	}
}

// reapplyPage writes the updates of one call of appliedUpdates. last is the key at which to continue, or nil.
func (a *Acceptor) reapplyPage(
	ctx context.Context, m *Range, after, until []byte, source map[recordKey]Ballot, p store.WritePriority,
) (last []byte, err error) {
	updates, last, err := a.appliedUpdates(m, after, until, source)
	if err != nil {
		return nil, err
	}
	for _, update := range updates {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if err := a.applyToStore(update, p); err != nil {
			return nil, err
		}
	}
	return last, nil
}

// appliedUpdates returns about recordsBytes of the updates for reapply, from the partitions of m that follow the key
// after, up to the key until. Either key may be empty. last is the key at which to continue, or nil.
func (a *Acceptor) appliedUpdates(
	m *Range, after, until []byte, source map[recordKey]Ballot,
) (updates [][]byte, last []byte, err error) {
	// This node reports no rounds at all for the ranges in which it has lost some.
	ranges := a.withoutLost(token.Range{Left: m.Left, Right: m.Right})
	if len(ranges) == 0 {
		return nil, nil, nil
	}
	ps, err := a.opts.Store.ReadRanges(a.opts.Ledger.Table, ranges, after, 0)
	if err != nil {
		return nil, nil, err
	}

	s := a.opts.States.State()
	now := a.opts.Clock.Now().Unix()
	by := a.opts.Partitioner
	end := row.Key{Prefix: by.Prefix(until), Bytes: until}
	wanted := m.wanted()
	size := 0
	_, err = a.opts.Ledger.each(ps.Whole(), func(id schema.TableID, key []byte, r *record) (bool, error) {
		if len(until) > 0 && row.CompareKeys(row.Key{Prefix: by.Prefix(key), Bytes: key}, end, by.CompareTie) > 0 {
			return false, nil
		}
		// The next call continues after a partition, so this one must not end within it.
		if last != nil && !bytes.Equal(key, last) {
			return false, nil
		}
		if !wanted[id] || s.Retired(id) || r.open() || !r.applied.After(source[recordKey{id, string(key)}]) {
			return true, nil
		}

		var update []byte
		switch {
		case r.hasCurrentUpdate(s, id, key, now):
			update = bytes.Clone(replica.WithoutRepairedCells(s, id, key, r.update))
		case r.applied.After(a.floor(s, id, key)) && !a.isVoter(s, id, key):
			update = a.opts.Ledger.reopen(id, key, r.applied, now)
		default:
			return true, nil
		}

		updates = append(updates, update)
		size += len(update)
		if size >= recordsBytes {
			last = bytes.Clone(key)
		}
		return true, nil
	})
	return updates, last, cmp.Or(err, ps.Close())
}

// applyToStore writes an update past the replica, because the table's views had it when it was first applied.
func (a *Acceptor) applyToStore(update []byte, p store.WritePriority) error {
	done := make(storeResult, 1)
	a.opts.Store.Apply(&store.PendingWrite{Mutation: row.AppendMutation(nil, update), Priority: p, Owner: done})
	if err := <-done; !store.IsDropped(err) {
		return err
	}
	return nil
}

type storeResult chan error

// WriteDone implements store.WriteOwner.
func (r storeResult) WriteDone(w *store.PendingWrite) { r <- w.Err }
