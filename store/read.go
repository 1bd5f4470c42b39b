package store

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/token"
	"helenus/store/index"
	"helenus/store/loss"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// ReadMode says whether a read may wait for the disk.
type ReadMode uint8

// The read modes. A NonBlocking read runs directly on the goroutine that received the request from the network. It
// fails with ErrWouldBlock if it needs a block that is not in memory, or if it visits more than row.InlineRows rows.
// The caller then restarts the read in Blocking mode, on a goroutine that is allowed to wait.
const (
	NonBlocking ReadMode = iota
	Blocking
	Sequential // like Blocking, but reads ahead and bypasses the caches; for large scans and repair
)

// ErrWouldBlock ends a NonBlocking read that needs the disk or takes long.
var ErrWouldBlock = sstable.ErrWouldBlock

// pagesMax is how many blocks a NonBlocking read may load from the operating system's page cache when they are not in
// the block cache. Loading a few is cheaper than restarting the read on another goroutine, but each load delays the
// other requests that the calling goroutine serves.
const pagesMax = 8

// WholeRowBytes returns the size up to which a row is copied to another replica or to a view in one mutation; see
// row.RepairDiff.
func (s *Store) WholeRowBytes() int { return s.opts.WholeRowBytes }

// PieceBytes returns the size of the pieces in which the store reads large rows; see row.Filter. A small commit log
// segment makes it smaller, as it does mutations.
func (s *Store) PieceBytes() int {
	segment := cmp.Or(s.opts.CommitLog.SegmentSize, math.MaxInt32)
	return cmp.Or(s.opts.PieceBytes, min(row.PieceBytes, segment/32))
}

// Read starts a command. It returns merged partitions, including tombstones, in the order of Keys or in token order;
// row.Visible filters out deleted data. The caller must pass the result to Finish or close it. c must not be modified
// until then. The rows are whole, unless c sets Filter.PieceBytes.
func (s *Store) Read(c *row.Command, mode ReadMode) (row.Partitions, error) {
	t := s.table(c.Table.ID)
	if t == nil {
		return nil, errDropped(c.Table.ID)
	}
	if mode == NonBlocking && (c.IsCostly() || t.expectsLong(c)) {
		return nil, ErrWouldBlock
	}
	// The memtables and SSTables come from one version, which is held until the read is closed. If they were listed
	// separately, a flush in between could hide its rows from both lists.
	v := t.acquireVersion()
	if v == nil {
		return nil, errDropped(c.Table.ID)
	}
	if loss.ReadsAny(c, v.loss.Missing) {
		v.releaseAfter(mode)
		return nil, &LossError{c.Table}
	}
	s.stats.Reads.Add(1)
	if c.Sources != nil {
		*c.Sources = row.Sources{Queued: mode != NonBlocking}
	}
	if c.Nearest != nil && c.Keys == nil {
		return t.readNearest(c, v, mode)
	}
	return t.readVersion(c, v, mode), nil
}

// expectsLong predicts whether a command is too much work for a NonBlocking read (see row.InlineRows). It assumes that
// the command will behave like the table's last read of the same kind. If it returns true, the read fails with
// ErrWouldBlock at once, instead of doing work that the restart would repeat.
func (t *table) expectsLong(c *row.Command) bool {
	return t.lastWasLong(c).Load() && (c.Keys == nil || !c.SelectsFewRows())
}

// lastWasLong returns the flag that records whether the table's last read of the same kind as c was too much work for a
// NonBlocking read. The two kinds are range scans and reads by key.
func (t *table) lastWasLong(c *row.Command) *atomic.Bool {
	if c.Keys == nil {
		return &t.longScans
	}
	return &t.longSlices
}

// noteLength records for expectsLong whether this read was too much work for a NonBlocking read. Only Blocking reads
// update the flag.
func (r *readState) noteLength() {
	if r.mode == Blocking {
		r.table.lastWasLong(r.command).Store(r.meter.Long())
	}
}

// startMeter starts to count the rows that the read visits. The meter ends a NonBlocking read that visits too many.
func (r *readState) startMeter() {
	r.meter.Start(r.command, r.mode == NonBlocking)
	r.meter.Lower(r.table.store.opts.InlineRows)
}

// metered returns a copy of f that reports the rows it visits to the read's meter.
func (r *readState) metered(f row.Filter) *row.Filter {
	f.Meter, f.PieceBytes = &r.meter, r.pieceBytes()
	return &f
}

func (r *readState) pieceBytes() int {
	return cmp.Or(r.command.Filter.PieceBytes, r.table.store.PieceBytes())
}

// collect returns a merged partition with whole rows, unless the command accepts pieces. p may be nil.
func (r *readState) collect(p row.Partition, err error) (row.Partition, error) {
	if p == nil || err != nil || r.command.Filter.PieceBytes > 0 {
		return p, err
	}
	if p, err = r.collector.Reset(p, r.command, &r.meter); err != nil {
		return nil, err
	}
	return p, nil
}

// readVersion begins to read from a version, which is released when the partitions are closed.
func (t *table) readVersion(c *row.Command, v *version, mode ReadMode) row.Partitions {
	s := t.store
	if c.Keys == nil {
		return t.readRange(c, v, mode)
	}
	r := s.keyReadPool.Get().(*keyRead)
	r.table = t
	r.command = c
	r.version = v
	r.mode = mode
	r.pages = pagesMax
	r.filesRead = 0
	r.startMeter()
	p := s.profiles.Load()
	r.timed = r.timer.shouldTime() || mode != NonBlocking || r.timedTable != t || p != nil
	if r.timed {
		r.began = s.now()
		r.timedTable = t
	}
	if p != nil {
		return p.watch(r)
	}
	return r
}

// readRange is readVersion for a token range.
func (t *table) readRange(c *row.Command, v *version, mode ReadMode) row.Partitions {
	if choices := t.indexes.For(c); choices != nil {
		r := &indexRead{readState: readState{table: t, command: c, version: v, mode: mode, pages: pagesMax}}
		r.followed = new(index.Followed)
		r.startMeter()
		r.err = r.cursor.Open(t.indexes, choices, r.source())
		return r
	}
	r := &rangeRead{readState: readState{table: t, command: c, version: v, mode: mode, began: t.store.now()}}
	r.startMeter()
	r.scan()
	return r
}

// readState is the state that all kinds of read share: the command, the version of the table's memtables and SSTables
// that it reads, and buffers for merging one partition at a time. keyRead, rangeRead and indexRead embed it.
type readState struct {
	table     *table
	command   *row.Command
	version   *version
	mode      ReadMode
	only      []token.Range // see sstable.ReadOptions.Only
	filter    row.Filter    // for the current key
	meter     row.Meter
	merger    row.Merger
	collector row.Collector
	parts     []row.Partition
	files     []*sstable.Table // the SSTables that may have the current key
	slices    []row.Slice

	began     time.Duration // start time, from Store.now
	filesRead int           // how many SSTables had data

	followed *index.Followed // nil unless the read has used an index
	inActive bool            // the active memtable has the current key

	// gathering is set while the partitions in parts are open and the merger has not taken ownership of them yet. If
	// Close finds it set, a panic has interrupted the read, and Close must close the parts itself.
	gathering bool

	maySkipFiles   bool // see planFileSkipping
	regularsWanted int  // how many regular columns are requested
	peeked         []peekedPartition
	deferred       []deferredFile
	hash           sstable.KeyHash // bloom filter hash of the current key
	pages          int             // how many more blocks may be loaded from the page cache; see pagesMax

	// For reads through the row cache.
	record  memtable.RecordReader
	encoded []byte
	cached  cachedPartition
}

func (r *readState) options() sstable.ReadOptions {
	return sstable.ReadOptions{
		NonBlocking: r.mode == NonBlocking,
		Sequential:  r.mode == Sequential,
		Only:        r.only,
		Table:       r.command.Table,
		Hash:        &r.hash,
		Pages:       &r.pages,

		SeekPastDeletions: true,
	}
}

// getPartition returns one partition, or nil if there is no data for it.
func (r *readState) getPartition(k row.Key) (row.Partition, error) {
	if r.mode != Sequential && r.table.store.Caches.rows != nil && cachedRowsMax(r.table.def.Load()) > 0 {
		r.filter = r.command.FilterFor(k, r.slices)
		r.filter.Meter = &r.meter
		if p, known, err := r.getCached(k); known {
			if s := r.command.Sources; s != nil {
				s.Cached++
			}
			return p, err
		}
	}
	return r.gather(k)
}

// gather merges one partition from the memtables and SSTables. It returns nil if there is no data for it.
func (r *readState) gather(k row.Key) (row.Partition, error) {
	r.filter = r.command.FilterFor(k, r.slices)
	if choices := r.table.indexes.For(r.command); choices != nil && r.command.Keys != nil {
		if r.followed == nil {
			r.followed = new(index.Followed)
		}
		if err := r.table.indexes.Narrow(choices, r.source(), k, &r.filter); err != nil || len(r.filter.Slices) == 0 {
			return nil, err
		}
	}
	return r.gatherFiltered(k)
}

// gatherFiltered is like gather, but uses the filter that the caller has already set.
func (r *readState) gatherFiltered(k row.Key) (row.Partition, error) {
	if err := r.meter.Spend(1); err != nil { // Count the key as work even if no memtable or SSTable has it.
		return nil, err
	}
	r.filter.Meter = &r.meter
	r.filter.PieceBytes = r.pieceBytes()
	r.parts = r.parts[:0]
	r.gathering = true
	p, err := r.gatherParts(k)
	r.gathering = false
	if err != nil {
		return p, err
	}

	if r.followed != nil {
		p = r.followed.Watch(p, r.inActive)
	}
	return p, nil
}

// gatherParts appends to r.parts the versions of partition k from the memtables and SSTables, and returns their merge.
// It returns nil if no source has the partition.
func (r *readState) gatherParts(k row.Key) (row.Partition, error) {
	// A memtable that is being flushed must be read too, because this version does not have its SSTable.
	for _, g := range r.version.flushing {
		if err := r.getFrom(g, k); err != nil {
			return nil, err
		}
	}
	inactiveParts := len(r.parts)
	if err := r.getFrom(r.version.active, k); err != nil {
		return nil, err
	}
	r.inActive = len(r.parts) > inactiveParts
	r.files = r.version.runs.At(r.files[:0], k)
	if s := r.command.Sources; s != nil {
		s.Memtables += len(r.parts)
		s.Skipped += len(r.files) // until getFromFile finds data
	}
	if err := r.getFromFiles(k); err != nil {
		return nil, r.abandon(err)
	}
	if len(r.parts) == 0 {
		return nil, nil
	}
	return r.merger.Reset(r.filter.Reversed, r.parts), nil
}

// getFromFiles reads the SSTables in the order of their latest timestamps, newest first. It stops when older SSTables
// can no longer change the result. It skips SSTables whose clusterings are outside the slices, and defers SSTables
// whose clusterings the read may never reach.
func (r *readState) getFromFiles(k row.Key) error {
	if len(r.files) == 0 {
		return nil
	}

	r.planFileSkipping(r.command.Table)
	r.hash = sstable.HashKey(k.Bytes)
	r.peeked = r.peeked[:0]
	r.deferred = r.deferred[:0]

	looked := 0
	upTo := int64(math.MinInt64)
	for _, file := range r.files {
		extent := file.ExtentFor(&r.filter)
		if extent.Misses(r.filter.Slices) {
			continue
		}

		for ; looked < len(r.parts); looked++ {
			// Merging the rows of a large deleted partition only to drop them can take longer than any timeout.
			if d := r.parts[looked].Deletion(); !d.IsLive() {
				upTo = max(upTo, d.Timestamp)
			}
			if _, deferred := r.parts[looked].(*deferredFile); deferred || !r.maySkipFiles {
				continue
			}
			p, to, err := r.peekFirstRow(r.parts[looked])
			if err != nil {
				return err
			}
			r.parts[looked], upTo = p, max(upTo, to)
		}

		// The comparison is strict, because a tombstone or a greater value with the same timestamp would still win. The
		// loop may end here only because r.files is sorted by MaxTimestamp.
		if upTo > file.Meta().MaxTimestamp {
			break
		}

		if r.deferFile(file, extent, k) {
			continue
		}
		p, err := r.getFromFile(file, k)
		if err != nil {
			return err
		}
		if p != nil {
			r.parts = append(r.parts, p)
		}
	}
	return nil
}

// getFromFile returns the current partition from one SSTable, or nil.
func (r *readState) getFromFile(file *sstable.Table, k row.Key) (row.Partition, error) {
	p, err := file.Get(k, &r.filter, r.options())
	if p == nil || err != nil {
		return nil, err
	}
	r.filesRead++
	if s := r.command.Sources; s != nil {
		s.SSTables++
		s.Skipped--
	}
	return p, nil
}

func (r *readState) getFrom(g *tableMemtable, k row.Key) error {
	p, err := g.memtable.Get(r.command.Table, k, r.filter)
	if err != nil {
		return r.abandon(err)
	}
	if p != nil {
		r.parts = append(r.parts, p)
	}
	return nil
}

// abandon closes the partitions in r.parts after the error err, and returns err.
func (r *readState) abandon(err error) error {
	for _, p := range r.parts {
		_ = p.Close() // err is the more useful error
	}
	return err
}

// scan starts a range read. If the previous page ended inside a partition, that partition is read by key, so that its
// row index can skip the rows that were already returned.
func (r *rangeRead) scan() {
	start := r.command.Start
	resumed := len(r.command.After) > 0 && start.HasKey && start.Inclusive
	// The scan excludes the partition that is read by key, which would otherwise be returned twice.
	start.Inclusive = start.Inclusive && !resumed
	r.ps = r.merge(start, r.version.runs)
	r.resume = resumed
}

// merge returns the merged partitions of the memtables and the given SSTables. It begins at the bound lower, and stops
// at the upper bound of the command.
func (r *readState) merge(lower row.Bound, files *sstable.Runs) row.Partitions {
	var from []row.Partitions
	filter := r.metered(r.command.Filter)
	for _, g := range r.version.memtables() {
		from = append(from, g.memtable.Range(r.command.Table, lower, r.command.End, *filter))
	}
	if s := r.command.Sources; s != nil {
		s.Memtables += len(from)
		for _, file := range slices.Concat(files.Between(lower, r.command.End)...) {
			if file.ExtentFor(filter).Misses(filter.Slices) {
				s.Skipped++
			} else {
				s.SSTables++
			}
		}
	}
	from = append(from, files.Range(lower, r.command.End, filter, r.options())...)
	return row.MergePartitions(r.table.store.opts.Partitioner.CompareTie, r.command.Filter.Reversed, from...)
}

// keyRead returns the partitions for a list of keys, reading each on demand. It is pooled, so it must be closed
// exactly once.
type keyRead struct {
	readState
	next int
	open row.Partition

	// NonBlocking reads are timed by sampling; see sampledTimer. timer holds the last sample, and timedTable is the
	// table on which it was taken. timed is set if this read is being measured.
	timer      sampledTimer
	timed      bool
	timedTable *table
}

// Next implements row.Partitions.
func (r *keyRead) Next() (row.Partition, error) {
	// The previous partition is closed first. The next one reuses the merger and the filter, so its sources could not
	// be closed later.
	if err := closePartition(&r.open); err != nil {
		return nil, err
	}
	for r.next < len(r.command.Keys) {
		k := r.command.Keys[r.next]
		r.next++
		p, err := r.getPartition(k)
		if err != nil {
			return nil, err
		}
		if p != nil {
			r.open = p
			return r.collect(p, nil)
		}
	}
	return nil, nil
}

// closePartition closes *open, if any, and sets it to nil.
func closePartition(open *row.Partition) error {
	p := *open
	if p == nil {
		return nil
	}
	*open = nil
	return p.Close()
}

// Close implements row.Partitions.
func (r *keyRead) Close() error {
	err := closePartition(&r.open)
	s := r.table.store
	r.collector.Release()
	r.noteLength()
	// The version is released after the partition has been closed. It may hold the last references to the SSTables that
	// the partition reads.
	r.version.releaseAfter(r.mode)
	if r.gathering {
		return r.abandon(err) // A panic has left the read in an unknown state, so do not return it to the pool.
	}
	if r.meter.Large() {
		return err
	}
	clear(r.parts)
	clear(r.peeked)
	clear(r.deferred)
	clear(r.files)
	r.table = nil
	r.command = nil
	r.version = nil
	r.filter = row.Filter{}
	r.meter = row.Meter{}
	r.followed = nil
	r.next = 0
	s.keyReadPool.Put(r)
	return err
}

// rangeRead returns the partitions of a range.
type rangeRead struct {
	readState
	ps     row.Partitions
	resume bool          // the partition at the command's Start must still be read by key; see scan
	first  row.Partition // that partition, while it is open
}

// Next implements row.Partitions.
func (r *rangeRead) Next() (row.Partition, error) {
	if err := closePartition(&r.first); err != nil {
		return nil, err
	}
	if r.resume {
		r.resume = false
		p, err := r.getPartition(r.command.Start.Key)
		if err != nil || p != nil {
			r.first = p
			return r.collect(p, err)
		}
	}
	r.collector.Release() // before the next partition is charged
	return r.collect(r.ps.Next())
}

// Close implements row.Partitions.
func (r *rangeRead) Close() error {
	err := closePartition(&r.first)
	if r.gathering {
		err = r.abandon(err)
	}
	err = cmp.Or(err, r.ps.Close())
	r.noteLength()
	r.version.releaseAfter(r.mode)
	return err
}
