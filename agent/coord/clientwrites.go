package coord

import (
	"sync/atomic"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// ClientWrites returns how many updates of a table's partitions this node has coordinated for clients since it started,
// including failed ones and lightweight transactions. Hints and read repairs do not count.
func (c *Coordinator) ClientWrites(id schema.TableID) int64 {
	if n := c.clientWrites.of(id); n != nil {
		return n.Load()
	}
	return 0
}

// recordWrite adds a write that has ended to the statistics.
func (c *Coordinator) recordWrite(w *Write) {
	took := c.deadlines.now() - w.began
	w.place.Leave(took)
	w.Took = w.waited + took
	if !failedEarly(w.Err) {
		c.stats.Latencies.Writes.Record(int64(w.Took))
	}
	if w.isClientWrite() {
		for i := range w.Targets {
			c.clientWrites.add(w.Targets[i].Table, w.State)
		}
	}
}

// tableCounts holds one counter for each table.
type tableCounts struct {
	all atomic.Pointer[map[schema.TableID]*atomic.Int64] // replaced as a whole, never changed
	mu  checked.Mutex                                    // for changing all and epoch
	// epoch is the epoch of the newest State by which the counters of dropped tables were removed.
	epoch meta.Epoch
}

// of returns the counter of a table, or nil if it has none.
func (t *tableCounts) of(id schema.TableID) *atomic.Int64 {
	if m := t.all.Load(); m != nil {
		return (*m)[id]
	}
	return nil
}

func (t *tableCounts) add(id schema.TableID, state *meta.State) {
	n := t.of(id)
	if n == nil {
		n = t.create(id, state)
	}
	n.Add(1)
}

// create returns the counter of a table, creating it if needed, and removes the counters of dropped tables.
func (t *tableCounts) create(id schema.TableID, state *meta.State) *atomic.Int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := map[schema.TableID]*atomic.Int64{id: new(atomic.Int64)}
	if m := t.all.Load(); m != nil {
		for known, n := range *m {
			// The State of a slow request does not have the tables that were created since.
			if state.Epoch < t.epoch || state.Schema.Table(known) != nil {
				next[known] = n
			}
		}
	}
	t.epoch = max(t.epoch, state.Epoch)
	t.all.Store(&next)
	return next[id]
}
