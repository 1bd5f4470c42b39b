package store

import (
	"errors"
	"math"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/row"
)

// HeavyRead is a read that scanned more tombstones than the warning threshold, or failed because of their number. Those
// past gc_grace_seconds count here, although they cause no warning, because they make the read just as slow.
type HeavyRead struct {
	At   time.Time
	Rows int
	row.TombstoneCount
	Failed bool
}

// heavyReadPause is the least time between two calls of Options.HeavyRead for the same table and outcome.
const heavyReadPause = 10 * time.Second

// heavyReads remembers a table's latest HeavyRead, and limits how many are reported.
type heavyReads struct {
	mu                 checked.Mutex // guards the fields below
	latest             HeavyRead
	warnings, failures reportedReads
}

type reportedReads struct {
	at         time.Time
	suppressed int // reads since then
}

func (h *heavyReads) remember(r HeavyRead) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.latest = r
}

// note counts a read above a threshold, and returns whether to report it and how many like it were not reported.
func (h *heavyReads) note(r HeavyRead) (report bool, suppressed int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := &h.warnings
	if r.Failed {
		last = &h.failures
	}
	if r.At.Sub(last.at).Abs() < heavyReadPause {
		last.suppressed++
		return false, 0
	}
	suppressed, *last = last.suppressed, reportedReads{at: r.At}
	return true, suppressed
}

// NoteScan records how many live rows and tombstones a client's read of this store has scanned. err is the result of
// the read. The most common read, of one row without tombstones, costs nothing; see Counters.PerRead.
func (s *Store) NoteScan(c *row.Command, rows int, n row.TombstoneCount, err error) {
	if rows != 1 || n.Tombstones != 0 || err != nil {
		s.noteScan(c, HeavyRead{Rows: rows, TombstoneCount: n}, err)
	}
}

func (s *Store) noteScan(c *row.Command, r HeavyRead, err error) {
	if err != nil {
		tombstonesErr, ok := errors.AsType[*row.TombstonesError](err)
		if !ok {
			return
		}
		r.Failed, r.TombstoneCount = true, tombstonesErr.Scanned
	}

	t := s.table(c.Table.ID)
	if t == nil {
		return
	}
	if r.Rows != 1 {
		t.counters.rows.Record(int64(r.Rows))
	}

	if r.Tombstones == 0 {
		return
	}
	t.counters.tombstones.Record(int64(r.Tombstones))

	warnsAbove := math.MaxInt
	if s.opts.TombstonesWarn != nil {
		warnsAbove = s.opts.TombstonesWarn()
	}
	if !r.Failed && r.Tombstones <= warnsAbove {
		return
	}

	r.At = s.opts.Now()
	t.heavyReads.remember(r)
	switch {
	case r.Failed:
		t.counters.TombstoneFailures.Add(1)
	case r.WithinGrace() > warnsAbove:
		t.counters.TombstoneWarnings.Add(1)
	default:
		return
	}

	if report, suppressed := t.heavyReads.note(r); report {
		s.opts.Listener.HeavyRead(c, r, suppressed)
	}
}

// PerRead returns the histograms of live rows and of tombstones per read. period selects the time that they cover: it
// is (*metrics.Recent).Snapshot or (*metrics.Recent).Window.
func (c *Counters) PerRead(period func(*metrics.Recent) metrics.Snapshot) (rows, tombstones metrics.Snapshot) {
	reads := period(&c.Reads).Count + period(&c.Ranges).Count
	rows, tombstones = period(&c.rows), period(&c.tombstones)
	rows.Pad(1, reads)
	tombstones.Pad(0, reads)
	return rows, tombstones
}

// Retention describes the deleted and expired data of a table, and its effect on reads.
type Retention struct {
	compact.Retention       // including the tombstones in memtables
	Windowed          bool  // the strategy is time-window compaction
	FileBytes         int64 // the size of all SSTables
	// Receiving is set while SSTables are being streamed or imported, which stops the purge horizon; see Incoming.
	Receiving bool
	HeavyRead HeavyRead // the latest; zero if there was none
}

// Retention returns the Retention of a table. It reads nothing from disk.
func (s *Store) Retention(id schema.TableID) Retention {
	t := s.table(id)
	if t == nil {
		return Retention{}
	}
	return t.retention(t.gcBefore(t.def.Load()))
}

// RetentionAt returns the Retention that a table would have with the given purge horizon.
func (s *Store) RetentionAt(id schema.TableID, gcBefore token.Times) Retention {
	t := s.table(id)
	if t == nil {
		return Retention{}
	}
	return t.retention(gcBefore)
}

func (t *table) retention(gcBefore token.Times) (r Retention) {
	v := t.acquireVersion()
	if v == nil {
		return r
	}
	defer v.release()

	options, _ := t.store.opts.compactionOptions(t.def.Load()) // Compactor.run logs this error
	state := t.compactionState(v)
	r.Retention = compact.RetentionOf(v.compactionInfos(gcBefore, nil), state, options)
	r.FileBytes = compact.Bytes(v.files)
	r.Windowed = options.Strategy == compact.TimeWindow

	for _, g := range v.memtables() {
		m := g.memtable.Stats()
		if m.Tombstones == 0 {
			continue
		}

		end := max(min(m.MaxLocalDeletionTime, state.Now), m.OldestTombstone) + 1
		// A memtable has no histogram, so assume that its tombstones were written at an even rate.
		share := float64(gcBefore.Least(token.Whole())-m.OldestTombstone) / float64(end-m.OldestTombstone)
		purgeable := int64(math.Ceil(float64(m.Tombstones) * min(max(share, 0), 1)))
		r.Purgeable += purgeable
		if purgeable < m.Tombstones {
			r.Retained += m.Tombstones - purgeable
			r.Horizon = max(r.Horizon, end)
		}
	}

	t.mu.Lock()
	r.Receiving = len(t.purgeHolds) > 0
	t.mu.Unlock()
	t.heavyReads.mu.Lock()
	r.HeavyRead = t.heavyReads.latest
	t.heavyReads.mu.Unlock()
	return r
}

// tombstonesKept estimates the tombstones in the outputs of a finished compaction.
func (c *compaction) tombstonesKept() (n int64) {
	for _, f := range c.held {
		dead, _ := f.Meta().DropTimes.Through(c.state.Now)
		n += dead
	}
	return n
}
