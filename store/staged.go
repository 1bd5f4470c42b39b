package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/row"
)

// A staged table (see schema.Schema.Staged) is stored like any other, but gets no automatic snapshots and is left out
// of the statistics, where it could be mistaken for the live table of the same name.

func (t *table) isStaged() bool { return t.def.Load().Staged }

// liveTables returns the tables that are not staged, sorted by id.
func (s *Store) liveTables() []*table {
	return slices.DeleteFunc(slices.Clone(s.sortedTables()), (*table).isStaged)
}

// StagedDirMissing reports whether Open has found a staged table without its first directory, or without one of its
// SSTables. Call it before SetSchema.
func (s *Store) StagedDirMissing() bool {
	return slices.ContainsFunc(s.sortedTables(), func(t *table) bool {
		return t.createdDir || (t.isStaged() && !t.version.Load().loss.ServesAll())
	})
}

// DataDirCount returns the number of data directories.
func (s *Store) DataDirCount() int { return len(s.opts.dataDirs()) }

// ErrInvalidUpdate is returned by Load for an update that cannot be applied, as opposed to a store that cannot take it.
var ErrInvalidUpdate = errors.New("store: invalid update")

// Load applies an encoded update to a staged table without writing the commit log, so the update is durable only after
// the next Flush. Like Apply, it blocks while the memtables are full. It may be called concurrently.
func (s *Store) Load(update []byte) (err error) {
	defer assert.Recover(&err)
	id, _, err := row.PeekUpdate(update)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidUpdate, err)
	}

	t := s.table(id)
	if t == nil || !t.isStaged() {
		return errDropped(id)
	}

	if waited, _ := s.memory.waitForSpace(time.Time{}); waited { // without a deadline it cannot fail
		defer s.memory.wakeWriter()
	}
	if err := s.health.refusal(&PendingWrite{}); err != nil {
		return err
	}
	if err := s.admission.admit(AddsData, len(update)); err != nil {
		return err
	}

	defer s.memory.wakeFlusher()
	s.memtableSwitch.RLock()
	defer s.memtableSwitch.RUnlock()
	g := t.pinMemtable()
	if g == nil {
		return errDropped(id)
	}
	defer g.writers.Done()

	if err := t.applyUpdate(g, update, t.store.now()); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidUpdate, err)
	}
	return nil
}

// Merge flushes a table and merges its overlapping SSTables. It is a major compaction, except that a table with
// time-window compaction keeps its windows apart, so that they can still expire one by one.
func (s *Store) Merge(ctx context.Context, id schema.TableID) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}
	if o, err := s.opts.compactionOptions(t.def.Load()); err != nil || o.Strategy != compact.TimeWindow {
		return s.Compact(ctx, id)
	}
	if err := t.flush(ctx); err != nil {
		return err
	}

	for {
		if did, err := t.compact(ctx, kindMajor, compact.Pick); !did || err != nil {
			return err
		}
	}
}
