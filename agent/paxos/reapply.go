package paxos

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// reapply writes again the updates of the rounds that this node has recorded as applied, and a source has not. page is
// that source's response to m, and has been passed to storeFetched.
//
// The source's rows need not include such a round, and neither need this node's. It may have given up or lost its rows
// since it applied the round, or have copied the record from another source that then failed. It would report the round
// as applied without having it, and a later round would omit the update too early.
//
// A round that was committed here without its proposal has no update. It is recorded as not applied instead.
func (a *Acceptor) reapply(ctx context.Context, m *Range, page *Records) error {
	source, err := a.appliedIn(page)
	if err != nil {
		return err
	}
	for after, more := m.After, true; more; more = after != nil {
		var updates [][]byte
		updates, after, err = a.appliedUpdates(m, after, page.Last, source)
		if _, lost := errors.AsType[*store.LossError](err); lost {
			return nil // this node reports no rounds at all
		}
		for _, update := range updates {
			err = cmp.Or(err, ctx.Err())
			if err == nil {
				err = a.applyToStore(update)
			}
		}
		if err != nil {
			return fmt.Errorf("apply decided rounds again: %w", err)
		}
	}
	return nil
}

// appliedIn returns the applied round of each partition in page, by key.
func (a *Acceptor) appliedIn(page *Records) (map[string]Ballot, error) {
	l, applied := a.opts.Ledger, map[string]Ballot{}
	if len(page.Mutation) == 0 {
		return applied, nil
	}
	updates, err := row.Updates(page.Mutation)
	if err != nil {
		return nil, err
	}
	var u row.Update
	for _, update := range updates {
		if err := u.Reset(update, l.Table, a.opts.Partitioner); err != nil {
			return nil, err
		}
		var r record
		if err := l.decode(&u, &r); err != nil {
			return nil, err
		}
		applied[string(u.Key().Bytes)] = r.applied
	}
	return applied, nil
}

// appliedUpdates returns about recordsBytes of the updates for reapply, from the partitions of m after one key and up to
// another. Either key may be empty. last is the key at which to continue, or nil.
func (a *Acceptor) appliedUpdates(
	m *Range, after, until []byte, source map[string]Ballot,
) (updates [][]byte, last []byte, err error) {
	ps, err := a.opts.Store.ReadRanges(a.opts.Ledger.Table, []token.Range{{Left: m.Left, Right: m.Right}}, after, 0)
	if err != nil {
		return nil, nil, err
	}
	s, now := a.opts.States.State(), a.opts.Clock.Now().Unix()
	by := a.opts.Partitioner
	end := row.Key{Prefix: by.Prefix(until), Bytes: until}
	size := 0
	_, err = a.opts.Ledger.each(ps.Whole(), func(id schema.TableID, key []byte, r *record) (bool, error) {
		if len(until) > 0 && row.CompareKeys(row.Key{Prefix: by.Prefix(key), Bytes: key}, end, by.CompareTie) > 0 {
			return false, nil
		}
		if id != m.Table || r.open() || !r.applied.After(source[string(key)]) {
			return true, nil
		}
		var update []byte
		switch {
		case r.hasCurrentUpdate(s, id, key, now):
			update = bytes.Clone(replica.WithoutRepairedCells(s, id, key, r.update))
		case r.applied.After(r.accepted) && r.applied.After(a.floor(s, id, key)) && !a.isVoter(s, id, key):
			update = a.opts.Ledger.reopen(id, key, r.applied, now)
		default:
			return true, nil
		}
		updates = append(updates, update)
		size += len(update)
		if size >= recordsBytes {
			last = bytes.Clone(key)
		}
		return last == nil, nil
	})
	return updates, last, cmp.Or(err, ps.Close())
}

// applyToStore writes an update past the replica, because the table's views had it when it was first applied.
func (a *Acceptor) applyToStore(update []byte) error {
	done := make(storeResult, 1)
	a.opts.Store.Apply(&store.PendingWrite{Mutation: row.AppendMutation(nil, update), Owner: done})
	if err := <-done; !store.IsDropped(err) {
		return err
	}
	return nil
}

type storeResult chan error

// WriteDone implements store.WriteOwner.
func (c storeResult) WriteDone(w *store.PendingWrite) { c <- w.Err }
