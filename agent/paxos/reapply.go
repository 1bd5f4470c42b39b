package paxos

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// Reapply writes again the updates of the rounds in some ranges of a table that this node has recorded as applied. Call
// it before the node discards its rows there, and after it has fetched the other replicas' rounds.
//
// A decided round may have been applied on this node alone, and be merely accepted on the others. Its update is then in
// none of the fetched rows, and this node would report the round as applied without having it.
func (a *Acceptor) Reapply(ctx context.Context, table schema.TableID, ranges []token.Range) error {
	for _, r := range token.Normalize(ranges) {
		var after []byte
		for more := true; more; more = after != nil {
			updates, last, err := a.appliedUpdates(table, r, after)
			for _, update := range updates {
				err = cmp.Or(err, ctx.Err())
				if err == nil {
					err = a.applyToStore(update)
				}
			}
			if err != nil {
				return fmt.Errorf("paxos: apply decided rounds again: %w", err)
			}
			after = last
		}
	}
	return nil
}

// appliedUpdates returns about recordsBytes of the updates for Reapply, from the partitions after a key. last is the key
// at which to continue, or nil.
func (a *Acceptor) appliedUpdates(
	table schema.TableID, in token.Range, after []byte,
) (updates [][]byte, last []byte, err error) {
	ps, err := a.opts.Store.ReadRanges(a.opts.Ledger.Table, []token.Range{in}, after, 0)
	if err != nil {
		return nil, nil, err
	}
	s, now := a.opts.States.State(), a.opts.Clock.Now().Unix()
	size := 0
	_, err = a.opts.Ledger.each(ps.Whole(), func(id schema.TableID, key []byte, r *record) (bool, error) {
		if id != table || r.open() || !r.hasCurrentUpdate(s, id, key, now) {
			return true, nil
		}
		updates = append(updates, bytes.Clone(r.update))
		size += len(r.update)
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
