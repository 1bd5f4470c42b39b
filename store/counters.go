package store

import (
	"errors"
	"sync/atomic"
	"time"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
	"helenus/store/row"
)

// Counters are the request histograms of one table since the store was opened. Times are in nanoseconds.
type Counters struct {
	Reads  metrics.Recent // reads of partitions by key
	Ranges metrics.Recent // reads of ranges
	Writes metrics.Recent // time to apply an update to the memtable
	Files  metrics.Recent // SSTables merged per read by key

	// TombstoneWarnings and TombstoneFailures count the reads above the two tombstone thresholds; see NoteScan.
	TombstoneWarnings, TombstoneFailures atomic.Uint64
	rows, tombstones                     metrics.Recent // see PerRead

	// DecodedRows is the work of all reads, including the rows that were deleted or filtered out; see row.Work.
	DecodedRows atomic.Uint64
	// IndexEntries counts the entries for which reads have looked up a row. ObsoleteIndexEntries counts the entries
	// whose row no longer had the value.
	IndexEntries, ObsoleteIndexEntries atomic.Uint64
}

// now returns the monotonic time since the store was opened, which is cheaper to read than the wall clock.
func (s *Store) now() time.Duration { return time.Since(s.began) }

// sampledTimer measures the duration of one operation out of every timedEvery, and reports that duration for the
// operations in between. Timing every operation would be too slow: reading the clock costs a tenth of an in-memory
// read. A sampledTimer is not safe for concurrent use.
type sampledTimer struct {
	left uint8 // operations until the next measurement
	took int64 // nanoseconds
}

const timedEvery = 8

// shouldTime reports whether the next operation must be timed.
func (t *sampledTimer) shouldTime() bool {
	if t.left > 0 {
		t.left--
		return false
	}
	t.left = timedEvery - 1
	return true
}

// Finish closes the result of Read and records the read in the table's Counters. err is the read's error; a read that
// failed with ErrWouldBlock is not recorded, because it will be retried.
func (s *Store) Finish(ps row.Partitions, err error) error {
	if !errors.Is(err, ErrWouldBlock) && !errors.Is(err, budget.ErrNoMemory) {
		countRead(ps)
	}
	return ps.Close()
}

// took returns how long the read took, in nanoseconds.
func (r *keyRead) took() int64 {
	if !r.timed {
		return r.timer.took
	}
	took := int64(r.table.store.now() - r.began)
	if r.mode == NonBlocking {
		r.timer.took = took
	} else {
		r.timer.left = 0 // do not reuse a blocking read's time for in-memory reads
	}
	return took
}

// Tick advances the window of the recent histograms, and ages the traffic. It must be called once a minute.
func (s *Store) Tick() {
	s.UsageMeter.traffic.Decay(s.now())
	for _, t := range s.tables.Load().byID {
		for _, h := range []*metrics.Recent{&t.counters.Reads, &t.counters.Ranges, &t.counters.Writes,
			&t.counters.Files, &t.counters.rows, &t.counters.tombstones} {
			h.Tick()
		}
	}
}

// VisitCounters calls visit with the counters of every table that was read or written.
func (s *Store) VisitCounters(visit func(*schema.Table, *Counters)) {
	for _, t := range s.tables.Load().byID {
		if t.isStaged() {
			continue
		}
		if t.counters.Reads.Used() || t.counters.Writes.Used() || t.counters.Ranges.Used() {
			visit(t.def.Load(), &t.counters)
		}
	}
}

func countRead(ps row.Partitions) {
	switch r := ps.(type) {
	case *keyRead:
		r.table.counters.Reads.Record(r.took())
		r.table.counters.Files.Record(int64(r.filesRead))
		r.countWork()
		for _, k := range r.command.Keys {
			r.table.store.UsageMeter.noteRequest(r.table, k.Bytes)
		}
	case *rangeRead:
		r.table.counters.Ranges.Record(int64(r.table.store.now() - r.began))
		r.countWork()
	case *indexRead:
		r.countWork()
	case *profiledRead:
		r.profiles.read(r)
		countRead(r.Partitions)
	}
}

// countWork records the rows that a read has decoded, and the index entries that it has followed.
func (r *readState) countWork() {
	r.table.counters.DecodedRows.Add(uint64(r.meter.Spent()))
	if r.followed != nil {
		r.table.noteFollowedEntries(r.followed, r.version.active)
	}
}
