package store

import (
	"helenus/internal/workers"
	"helenus/store/commitlog"
)

// appliers applies the writes that the commit log has synced. A large batch is divided among workers by memtable shard,
// so that they do not compete for the shards' locks.
//
// The order of writes is as follows. A batch is complete before the next one begins. One worker applies all updates of
// a mutation, in order. Different mutations of a batch may be applied in any order, which no client can observe: they
// were all in flight at the same time. A waiter that is not a write completes after all writes of its batch.
//
// Only the commit log's completer goroutine calls synced.
type appliers struct {
	store *Store
	pool  *workers.Pool
	batch workers.Batch
	parts [][]commitlog.Waiter // the writes for each worker
	rest  []commitlog.Waiter
}

func (a *appliers) init(s *Store) {
	a.store = s
	a.pool = workers.New(s.opts.Workers)
	a.parts = make([][]commitlog.Waiter, s.opts.Workers)
	a.batch.Do = func(part int) {
		a.completeAll(a.parts[part], nil)
		clear(a.parts[part])
		a.parts[part] = a.parts[part][:0]
	}
}

// synced is the commit log's callback. ws are the waiters whose records have become durable, or have failed if err is
// not nil.
func (a *appliers) synced(ws []commitlog.Waiter, err error) {
	a.store.opts.ResponseCork.Begin(len(ws))
	defer a.store.opts.ResponseCork.End()
	if err != nil {
		a.store.health.failLog(err)
	} else if parts := a.pool.Parts(len(ws)); parts > 1 {
		ws = a.divide(ws, parts)
		a.pool.Run(&a.batch, parts)
	}
	a.completeAll(ws, err)
	clear(a.rest)
	// Wake the flusher only after the whole batch has been applied, so that it compares up-to-date memtable sizes.
	a.store.memory.wakeFlusher()
}

// divide distributes the writes among ws over a.parts, and returns the other waiters.
func (a *appliers) divide(ws []commitlog.Waiter, parts int) []commitlog.Waiter {
	a.rest = a.rest[:0]
	for _, waiter := range ws {
		if w, ok := waiter.(*PendingWrite); ok {
			part := w.shard * parts / a.store.opts.memtableShards()
			a.parts[part] = append(a.parts[part], w)
		} else {
			a.rest = append(a.rest, waiter)
		}
	}
	return a.rest
}

func (a *appliers) completeAll(ws []commitlog.Waiter, err error) {
	for _, w := range ws {
		a.complete(w, err)
	}
}

// complete applies one synced write and notifies its owner. It recovers from a panic in the owner, so that the other
// writes that shared the sync still complete.
func (a *appliers) complete(w commitlog.Waiter, err error) {
	defer a.store.opts.Panics.Contain("store")
	w.Synced(err)
}
