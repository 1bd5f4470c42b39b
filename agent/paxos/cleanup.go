package paxos

import (
	"context"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// Cleanup deletes the records of the partitions that this node does not replicate in s, and the records of retired
// tables. The requests that were planned before s must have finished.
//
// It writes no tombstones. The cells of a record have their ballot's time, so a tombstone would also delete the same
// round when a later movement hands it back.
func (a *Acceptor) Cleanup(ctx context.Context, s *meta.State) (store.CleanupResult, error) {
	l := a.opts.Ledger
	result, err := a.opts.Store.RemoveRows(ctx, l.Table.ID, func(key []byte, stored *row.Row) (bool, error) {
		table, ok := tableOf(l.Table, stored.Clustering)
		if !ok || a.needsRecord(s, table, key) {
			return true, nil
		}
		a.promises.noteDeleted(table, key)
		var r record
		if err := l.decodeRow(stored, &r); err != nil || r.promised == (Ballot{}) {
			return false, err
		}
		// After a restart, the record may be all that is left of this promise.
		return false, a.promiseAll(r.promised.Micros())
	})
	if err != nil {
		return result, fmt.Errorf("paxos: delete the rounds of unowned ranges: %w", err)
	}
	return result, nil
}

// needsRecord reports whether a cleanup that began in s must keep the record of a partition.
func (a *Acceptor) needsRecord(s *meta.State, table schema.TableID, key []byte) bool {
	// The metadata is read after the record, so it has the record's table unless that is retired, and any range that
	// the node has gained since s.
	now := a.opts.States.State()
	t := now.Schema.Table(table)
	if t == nil {
		return false
	}
	if s.Schema.Table(table) == nil {
		return true // it was created or truncated during the cleanup
	}
	at := a.opts.Partitioner.Token(key)
	return s.Placement(t.Keyspace).Replicates(a.opts.Self, at) || now.Placement(t.Keyspace).Replicates(a.opts.Self, at)
}
