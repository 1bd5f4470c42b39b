package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
)

// Record is a record delivered by Replay. It is valid only during the callback.
type Record struct {
	Pos     Position
	Payload []byte
	tables  []byte
	covered map[TableID]Position
	asked   TableID // caches the last lookup in covered, since tables usually repeat
	upTo    Position
}

// Tables returns the number of tables that the record was appended for.
func (r *Record) Tables() int { return len(r.tables) / len(TableID{}) }

// Table returns the record's i-th table.
func (r *Record) Table(i int) TableID {
	return TableID(r.tables[i*len(TableID{}) : (i+1)*len(TableID{})])
}

// Covered reports whether the record's updates of a table need not be replayed, because the table has discarded the log
// up to this record or beyond (see Log.Discard).
func (r *Record) Covered(table TableID) bool {
	if table != r.asked {
		r.asked, r.upTo = table, r.covered[table]
	}
	return r.Pos.Compare(r.upTo) <= 0
}

// ReplayStats summarizes a Replay.
type ReplayStats struct {
	Segments    int
	Read        int64        // segment bytes scanned
	Records     int          // records delivered
	Covered     int          // records skipped because markers cover all their tables
	Markers     int          // marker records found
	Bytes       int64        // total payload size of the delivered records
	Corruptions []Corruption // unreadable ranges not reported by an earlier replay
	Catalog     string       // why the catalog had to be rebuilt; empty if it was intact
}

// Replay calls fn, in log order, for each record that some table still needs, and then enables appends. Unreadable
// ranges are skipped, reported in the stats, and saved to files next to the log. An error from fn stops the replay. If
// Replay returns a *CorruptError, no record was delivered and the log accepts no appends.
func (l *Log) Replay(fn func(r *Record) error) (ReplayStats, error) {
	var stats ReplayStats
	l.mu.Lock()
	ready := !l.replayed && !l.closing
	l.mu.Unlock()
	if !ready {
		return stats, errors.New("commitlog: replay: called twice or after Close")
	}

	l.TrimArchive(0)
	ends, covered, err := l.collect(&stats)
	if err != nil {
		return stats, err
	}
	if err := l.checkReached(ends, &stats); err != nil {
		return stats, err
	}

	if err := l.syncFound(); err != nil {
		return stats, fmt.Errorf("commitlog: replay: %w", err)
	}
	live, last, err := l.deliver(ends, covered, &stats, fn)
	if err != nil {
		return stats, err
	}

	l.covered = covered
	first, err := l.firstSegment()
	if err != nil {
		return stats, fmt.Errorf("commitlog: replay: %w", err)
	}

	if err := l.recordCorruptions(&stats); err != nil {
		return stats, fmt.Errorf("commitlog: replay: save corrupt data: %w", err)
	}
	if err := l.lowerWitness(); err != nil {
		return stats, fmt.Errorf("commitlog: replay: %w", err)
	}

	// Read finds most corruption by itself, but not the loss of the log's end. Only the catalog can show that the
	// newest segment is missing, and a crash tears at most its last entries.
	l.archive.gap = l.archive.gap || len(live) == 0 || len(l.catalog.segments) == 0 ||
		slices.ContainsFunc(stats.Corruptions, Corruption.LosesWrites)
	if err := l.syncContinuity(); err != nil {
		return stats, err
	}

	if n := len(live); n > 0 {
		if err := l.writeCatalog(live, live[0].id); err != nil {
			return stats, fmt.Errorf("commitlog: replay: write the catalog: %w", err)
		}
	}

	// Sync the directory before any free file is reused. A process that crashed may have created the file without
	// syncing the directory.
	if err := l.fs.SyncDir(l.dir); err != nil {
		return stats, fmt.Errorf("commitlog: replay: %w", err)
	}

	l.start(live, last, first)
	return stats, nil
}

// collect is the first of Replay's two passes. It verifies all checksums and reads the markers, scanning the segments
// in parallel. It returns the offset at which each segment's valid data ends, and for each table the position up to
// which its records have been discarded.
func (l *Log) collect(stats *ReplayStats) (ends []uint32, covered map[TableID]Position, err error) {
	stats.Segments = len(l.found.live)
	all := make([]collected, len(l.found.live))
	var next atomic.Int64
	work := func() {
		for i := int(next.Add(1)) - 1; i < len(all); i = int(next.Add(1)) - 1 {
			l.collectSegment(i, &all[i])
		}
	}

	var others sync.WaitGroup
	for range l.collectors() - 1 {
		others.Go(work)
	}
	work()
	others.Wait()

	covered = map[TableID]Position{}
	for table, upTo := range l.catalog.covered {
		covered[table] = upTo
	}

	for i := range all {
		c := &all[i]
		if c.err != nil {
			return nil, nil, c.err
		}
		ends = append(ends, c.end)
		stats.Read += int64(c.end)
		stats.Markers += c.markers
		stats.Corruptions = append(stats.Corruptions, c.corruptions...)
		for table, upTo := range c.covered {
			cover(covered, table, upTo)
		}
	}
	return ends, covered, nil
}

// LosesWrites reports whether acknowledged writes may have been in the unreadable range.
func (c Corruption) LosesWrites() bool { return !c.Unconfirmed && !c.Recovered }

// recordCorruptions saves newly found corrupt ranges and adds them to the catalog, so that they are reported only once.
func (l *Log) recordCorruptions(stats *ReplayStats) error {
	if l.isWiped() {
		stats.Corruptions = []Corruption{{
			Reason: "all commit log files are missing or unreadable; unflushed writes are lost",
		}}
		if err := l.announceCorruptions(stats); err != nil {
			return err
		}
		return l.resetWiped()
	}
	if l.witness.exists.Load() && !l.catalog.exists {
		stats.Catalog = l.catalogPath() + " is missing"
	}
	if l.catalog.bad > l.catalog.torn {
		stats.Catalog = fmt.Sprintf("%s: %d entries cannot be read", l.catalogPath(), l.catalog.bad)
	}
	stats.Corruptions = slices.DeleteFunc(stats.Corruptions, l.catalog.reported)
	for _, d := range stats.Corruptions {
		if err := l.saveCorruptBytes(d); err != nil {
			return err
		}
	}
	l.catalog.corruptions = append(l.catalog.corruptions, stats.Corruptions...)
	return l.announceCorruptions(stats)
}

func (l *Log) announceCorruptions(stats *ReplayStats) error {
	if l.opts.OnCorruption == nil || len(stats.Corruptions) == 0 {
		return nil
	}
	return l.opts.OnCorruption(stats)
}

const (
	collectorsMax = 8        // limits parallel segment scans
	collectorsMin = 16 << 20 // bytes; a smaller log is scanned sequentially, which tests rely on
)

// collectors returns the number of segments that are checked concurrently.
func (l *Log) collectors() int {
	size := int64(0)
	for i := range l.found.live {
		if s := l.found.live[i].slot; s != nil {
			size += s.size
		}
	}
	if size < collectorsMin {
		return 1
	}
	return min(runtime.GOMAXPROCS(0), len(l.found.live), collectorsMax)
}

// collected is the result of the first pass over one segment.
type collected struct {
	end         uint32
	found       []foundMarker
	covered     map[TableID]Position
	markers     int
	corruptions []Corruption
	err         error
}

func (l *Log) collectSegment(i int, c *collected) {
	seg := l.found.live[i]
	sealedAt := uint32(0) // the segment's end; 0 if unknown, as for the newest segment
	if i+1 < len(l.found.live) {
		if at := l.found.live[i+1].previousEnd; seg.canEndAt(at) {
			sealedAt = at
		}
	}
	s := &scanner{log: l, seg: seg}
	c.end, c.err = s.scan(sealedAt, func(pos Position, body []byte) error { return c.marker(l, seg, pos, body) })
	c.corruptions = s.corruptions
	for _, m := range c.found {
		if m.at < c.end {
			c.markers++
			c.covered = cover(c.covered, m.table, m.upTo)
		}
	}
}

func cover(covered map[TableID]Position, table TableID, upTo Position) map[TableID]Position {
	if covered == nil {
		covered = map[TableID]Position{}
	}
	if covered[table].Compare(upTo) < 0 {
		covered[table] = upTo
	}
	return covered
}

// foundMarker is a marker and its offset in the segment. A marker counts only if it lies before the end of the
// segment's valid data, which is known only after the whole segment has been scanned.
type foundMarker struct {
	marker
	at uint32
}

// marker collects the record if it is a marker.
func (c *collected) marker(l *Log, seg foundSegment, pos Position, body []byte) error {
	if body[0] != kindMarker {
		return nil
	}
	table, upTo, ok := parseMarker(body)
	if !ok || upTo.Compare(pos) >= 0 {
		return l.corrupt(seg, pos.Offset, fmt.Sprintf("marker refers to future position %s", upTo))
	}
	c.found = append(c.found, foundMarker{marker{table, upTo}, pos.Offset})
	return nil
}

// deliver is the second of Replay's two passes. It reads the segments again and calls fn for each record that some
// table still needs. It verifies the block checksums again, but the record checksums only in segments in which the
// first pass found corruption.
func (l *Log) deliver(
	ends []uint32, covered map[TableID]Position, stats *ReplayStats, fn func(*Record) error,
) (live []*segment, last Position, err error) {
	rec := &Record{covered: covered, upTo: covered[TableID{}]}
	for i, found := range l.found.live {
		seg := &segment{
			segmentHeader: found.segmentHeader,
			end:           ends[i],
			durable:       ends[i],
			groups:        1,
			slot:          found.slot,
			dirty:         map[TableID]uint32{},
		}
		if found.slot != nil {
			found.slot.seg = seg
		}
		live = append(live, seg)
		l.archive.last.second = cmp.Or(found.lastSecond, l.archive.last.second)

		book := dirtyTracker{seg: seg}
		s := &scanner{
			log:     l,
			seg:     found,
			checked: !slices.ContainsFunc(stats.Corruptions, func(d Corruption) bool { return d.Segment == found.id }),
		}
		_, err := s.scan(ends[i], func(pos Position, body []byte) error {
			last = pos
			if body[0] == kindTime {
				l.archive.last.second, _ = parseTime(body)
			}
			if body[0] != kindData && body[0] != kindDatedData {
				return nil
			}

			var ok bool
			rec.Pos = pos
			rec.tables, rec.Payload, ok = parseData(body, rec.tables[:0])
			if !ok {
				return fmt.Errorf("commitlog: replay %s: the record has changed since it was checked", pos)
			}
			if !book.needs(rec) {
				stats.Covered++
				return nil
			}

			stats.Records++
			stats.Bytes += int64(len(rec.Payload))
			if err := fn(rec); err != nil {
				return fmt.Errorf("commitlog: replay %s: %w", pos, err)
			}
			return nil
		})

		book.flush()
		if err == nil && s.checked && len(s.corruptions) > 0 {
			err = fmt.Errorf("commitlog: replay: data changed between two reads: %s; check for faulty disk or memory",
				s.corruptions[0])
		}
		if err != nil {
			return nil, last, err
		}
	}
	return live, last, nil
}

// dirtyTracker fills in segment.dirty during replay, which says which tables still need the segment. Consecutive
// records usually belong to the same table, so it updates the map only when the table changes or flush is called.
type dirtyTracker struct {
	seg    *segment
	table  TableID
	offset uint32 // offset of that table's last record; 0 if none
}

func (d *dirtyTracker) needs(rec *Record) bool {
	needed := false
	for i := range rec.Tables() {
		t := rec.Table(i)
		if rec.Covered(t) {
			continue
		}
		if t != d.table {
			d.flush()
			d.table = t
		}
		d.offset = rec.Pos.Offset
		needed = true
	}
	return needed
}

func (d *dirtyTracker) flush() {
	if d.offset != 0 {
		d.seg.dirty[d.table] = d.offset
		d.offset = 0
	}
}

// syncFound syncs the newest segment, whose last records may be only in the page cache after a process crash. It must
// run before any record is replayed. Otherwise a record with updates for several tables could be flushed for one of
// them and then be lost in a power failure, which would leave the mutation half applied.
func (l *Log) syncFound() error {
	if len(l.found.live) == 0 {
		return nil
	}
	newest := l.found.live[len(l.found.live)-1]
	if newest.slot == nil {
		return nil
	}
	f, err := l.fs.OpenReadWrite(l.slotPath(newest.slot.number))
	if err != nil {
		return err
	}
	err = f.Sync()
	closeErr := f.Close()
	if err == nil {
		err = closeErr
	}
	return err
}

// start installs the replayed segments and starts the goroutines. Appends go to a new segment, which has the id first
// if there are no others.
func (l *Log) start(live []*segment, last Position, first uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.live = live
	l.appended = last
	l.synced = last
	for _, s := range l.found.free {
		// Files that do not fit into the pool are deleted when the next segment starts.
		for _, surplus := range l.addToPoolLocked(s) {
			l.clean = append(l.clean, &segment{slot: surplus})
		}
	}

	if len(live) == 0 {
		l.live = []*segment{l.newSegment(first, first, 0)}
	} else {
		l.rollLocked()
	}

	l.found = openScan{}
	if l.archive.on.Load() {
		l.archive.last.jumps = l.readClock().jumps
	}
	l.replayed = true

	go l.run()
	go l.runCompleter()
	if l.opts.Mode == Periodic || l.opts.PreparePause < 0 { // Periodic mode syncs too rarely to benefit
		close(l.prepared)
	} else {
		go l.runPreparer()
	}
}
