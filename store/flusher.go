package store

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/pause"
	"helenus/store/commitlog"
)

// flusher runs the flushes that no caller has requested, and refuses writes if one fails. whyFlush decides which
// tables are due.
type flusher struct {
	store *Store
	slots chan struct{} // see writeParts
	// flushAtStart is set if replay found corruption. run then starts by flushing all tables, so that the corrupt log
	// is no longer needed.
	flushAtStart bool
	needsSpace   atomic.Bool // see requestSpace
	backlog      int         // see adjustBacklog
}

// flushPause is how long flusher.run waits before it chooses a table. This lets flushes that other goroutines have just
// started switch their memtables first, which may change which memtable is the largest. The delay also fixes the order
// of these goroutines in simulations.
const flushPause = time.Millisecond

// run flushes the tables that are due whenever it is woken, and at least once a second.
func (fl *flusher) run(ctx context.Context) {
	s := fl.store
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	if fl.flushAtStart {
		fl.report(s.FlushAll(ctx))
	}

	for {
		select {
		case <-ctx.Done():
			return
		case <-s.memory.full:
		case <-tick.C:
			fl.onTick(ctx)
		}

		fl.flushDue(ctx)
		if s.memory.isOverLimit() {
			pause.For(ctx, flushPause) // every write wakes the flusher now
		}
	}
}

// onTick does the work for which nothing wakes the flusher.
func (fl *flusher) onTick(ctx context.Context) {
	s := fl.store

	// A reader may have dropped the last reference to a flushed memtable, which frees memory but wakes no writer.
	s.memory.wakeWriter()
	s.measureUnflushable()
	s.Archive.trim()
	s.discardRetiredLog()
	fl.resumeWrites(ctx)
	if s.Failure() != nil || s.log.Stalled() != nil {
		return
	}

	fl.report(s.flushUnlogged(ctx))
	fl.unpinLog(ctx)
	fl.flushInTurn(ctx, forDefinition, flushPressure{})
}

// flushDue runs rounds of flushes until no table is due. A request for space comes before each round, because the
// rounds never end while writes saturate the node.
func (fl *flusher) flushDue(ctx context.Context) {
	for {
		if fl.needsSpace.Swap(false) {
			fl.flushInTurn(ctx, forSpace, flushPressure{needsSpace: true})
		}
		if ctx.Err() != nil || fl.store.Failure() != nil {
			return
		}
		if _, round := fl.nextRound(); len(round) == 0 {
			return
		}
		fl.runRound(ctx)
	}
}

// flushInTurn flushes all tables that are due for one reason, one after the other. It stops once writes are refused,
// because resumeWrites then retries with a backoff.
func (fl *flusher) flushInTurn(ctx context.Context, why flushReason, p flushPressure) {
	s := fl.store
	hasFlushed := false
	for _, t := range s.sortedTables() {
		if whyFlush(t.memtableState(), p)&why != 0 && s.Failure() == nil {
			fl.flush(ctx, t, why)
			hasFlushed = true
		}
	}
	if hasFlushed {
		s.Compactor.wake()
	}
}

// runRound flushes the tables of one round side by side.
func (fl *flusher) runRound(ctx context.Context) {
	pause.For(ctx, flushPause)
	tables, round := fl.nextRound()

	var flushes sync.WaitGroup
	for _, f := range round {
		flushes.Go(func() { fl.flush(ctx, tables[f.table], f.why) })
	}
	flushes.Wait()
	fl.adjustBacklog()
	fl.store.Compactor.wake()
}

// nextRound returns all tables, and the result of planRound for them.
func (fl *flusher) nextRound() ([]*table, []plannedFlush) {
	s := fl.store
	pinsLog := map[commitlog.TableID]bool{}
	if s.isLogOverLimit(s.log.TotalSize()) {
		for _, id := range s.oldestInLog() {
			pinsLog[id] = true
		}
	}

	tables := s.sortedTables()
	states := make([]memtableState, len(tables))
	for i, t := range tables {
		states[i] = t.memtableState()
		states[i].pinsLog = pinsLog[commitlog.TableID(t.id)]
	}
	used, limit := s.memory.usage()
	return tables, planRound(states, used, limit, s.opts.FlushThreads)
}

// memtableState describes the table to whyFlush, except for pinsLog.
func (t *table) memtableState() memtableState {
	v := t.acquireVersion()
	if v == nil {
		return memtableState{isEmpty: true}
	}
	defer v.release()

	hasRows := func(g *tableMemtable) bool { return !g.memtable.IsEmpty() }
	m := memtableState{
		isUnflushable:    t.health.isUnflushable(),
		isRedefined:      t.redefined.Load(),
		hasRows:          hasRows(v.active) || slices.ContainsFunc(v.flushing, hasRows),
		isDiscardRefused: t.health.discardRefused.Load(),
		isEmpty:          !hasRows(v.active),
		bytes:            v.active.memtable.Bytes() + v.active.entries.Bytes(),
		period:           time.Duration(t.def.Load().Options.MemtableFlushPeriodMillis) * time.Millisecond,
		slowsReads:       v.active.slowSearches.Load() >= slowSearchesMax || t.wastesIndexReads(v.active),
	}
	if m.period > 0 { // a node can have thousands of tables, and few need the clock
		m.age = t.store.opts.Now().Sub(v.active.created)
	}
	return m
}

// flush flushes a table for some reasons, and reports whether that has succeeded. Any goroutine may call it.
func (fl *flusher) flush(ctx context.Context, t *table, why flushReason) bool {
	assert.That(why != 0, "store: a flush has no reason")

	var err error
	if why == forDefinition {
		err = t.flushInactive(ctx)
	} else {
		err = t.flush(ctx)
	}
	fl.report(err)
	return err == nil
}

// report takes the result of every flush whose error no caller would see. After a failure the store refuses writes
// until resumeWrites has repeated the flush. Otherwise the memtables and the commit log would grow without a limit.
func (fl *flusher) report(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		fl.store.health.failFlush(err)
	}
}

// requestSpace makes run flush all tables that have rows in memory. It does not block.
func (fl *flusher) requestSpace() {
	fl.needsSpace.Store(true)
	fl.store.memory.signalFlusher()
}

// noteLogSize wakes run if the commit log has outgrown its limit on a node that is short of space. The headroom has
// only a few more segments, which a stream of small writes fills long before the next tick, because each sync begins a
// new block. With more space, a burst may wait for the tick, and is then flushed to one SSTable.
func (fl *flusher) noteLogSize(liveBytes int64) {
	s := fl.store
	if s.isLogOverLimit(liveBytes) && s.IsShortOfSpace() {
		s.memory.signalFlusher()
	}
}

func (s *Store) isLogOverLimit(liveBytes int64) bool {
	return s.opts.LogBytesMax > 0 && liveBytes > s.opts.LogBytesMax
}

// adjustBacklog raises the priority of flushes after each round that leaves more than half of the memory limit in use,
// and lowers it otherwise. Flushes never queue up: if they are too slow, writers block.
func (fl *flusher) adjustBacklog() {
	if used, limit := fl.store.memory.usage(); 2*used > limit {
		fl.backlog = min(fl.backlog+1, backlogMax)
	} else {
		fl.backlog = max(fl.backlog-1, 0)
	}
	fl.store.opts.Scheduler.SetBacklog(elastic.Flush, fl.backlog)
}

// FlushThreads returns how many tables, or parts of one table, a store with that many Options.Workers flushes at once
// in the background. Flushing a row takes less than a tenth of the CPU time of writing it, so this leaves a margin.
func FlushThreads(workers int) int { return max(1, workers/4) }

// discardRetiredLog discards the commit log records of the dropped and truncated tables that pin the oldest segment. No
// flush would ever release them. If it cannot do so now, the flusher calls it again a second later.
func (s *Store) discardRetiredLog() {
	// During a schema change, a table that is about to be dropped may be neither open nor pending.
	if !s.schemaMutex.TryLock() {
		return
	}
	defer s.schemaMutex.Unlock()
	// The records of a pending drop belong in its automatic snapshot, also after a crash.
	isNeeded := func(id commitlog.TableID) bool {
		return s.HasTable(schema.TableID(id)) || s.drops.has(schema.TableID(id))
	}
	for {
		retired := slices.DeleteFunc(s.oldestInLog(), isNeeded)
		if len(retired) == 0 {
			return
		}
		for _, id := range retired {
			if s.log.Discard(id, s.log.Appended(), nil) != nil {
				return // writes report a log that has stalled or failed
			}
		}
	}
}

// oldestInLog returns the sorted IDs of the tables that pin the oldest segment of the commit log.
func (s *Store) oldestInLog() []commitlog.TableID {
	ids, _ := s.log.OldestDirty()
	slices.SortFunc(ids, func(a, b commitlog.TableID) int { return slices.Compare(a[:], b[:]) })
	return ids
}
