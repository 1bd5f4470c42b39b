package feed

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"helenus/agent/coord"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// read is one command for some replicas. It fetches either the rows of targets, or a page of all rows in a range.
type read struct {
	batch    *batch
	command  row.Command
	replicas []*ring.Node
	layouts  *tableLayouts
	done     chan<- *read
	err      error
	size     int // its part of batch.rowBytes

	keysOnly bool // see narrow

	targets []*target // in the order of the table

	deletion *change // the deleted range, or nil in a scan
	page     page
	covered  coverage      // by the pages before this one
	progress rangeProgress // of deletion
}

// target is a changed row.
type target struct {
	changes  []*change
	image    image
	counters []changeID // of the merged counters in the row that was read
}

// page is the result of reading a range of rows or partitions.
type page struct {
	images   []image
	coverage coverage
	// If more is set, the next page begins after key, or within it if after has an Order.
	more  bool
	key   row.Key
	after row.Clustering
}

func (b *batch) newRead(t *schema.Table, replicas []*ring.Node) *read {
	return &read{
		batch:    b,
		command:  row.Command{Table: t, Now: b.now},
		replicas: replicas,
		layouts:  b.encoder.layoutsOf(t),
	}
}

// selectRows adds the sorted changes of a partition.
func (r *read) selectRows(changes []*change) {
	command := &r.command
	command.Keys = append(command.Keys, changes[0].key)
	command.Filter.Slices = command.Filter.Slices[:0]
	first := 0
	for i, c := range changes {
		if i == 0 || compareRows(changes[first], c) != 0 {
			first = i
			r.targets = append(r.targets, new(target))
			if !c.written.Static {
				command.Filter.Slices = append(command.Filter.Slices, row.RowSlice(c.table, c.written.Clustering))
			}
		}
		c.read = r
		c.target = r.targets[len(r.targets)-1]
		c.target.changes = changes[first : i+1]
	}
}

// selectRange selects the range of some deletions. A read that includes the newest of them includes all.
func (r *read) selectRange(deletions []*change) {
	c := deletions[0]
	for _, other := range deletions {
		if other.written.Deletion.Supersedes(c.written.Deletion) {
			c = other
		}
		other.read = r
	}
	r.deletion, r.covered = c, coverage{reached: c.span.start.Bound.Order}
	r.command.Keys, r.command.Filter.Slices = []row.Key{c.key}, []row.Slice{c.span.slice()}
	r.command.Limits.Rows = r.batch.pageRows()
	r.resume(deletions)
}

// resume skips the pages of a range that an earlier batch has published for the same deletions.
func (r *read) resume(deletions []*change) {
	id := r.deletion.rangeID()
	ranges := r.batch.published.ranges
	p := ranges[id]
	isNew := func(c *change) bool { // as in rule 9
		since, ok := p.arrivals[c.id]
		return !ok || since < purgedBefore(r.batch.state, c.table, c.key, c.second)
	}
	if !slices.ContainsFunc(deletions, isNew) {
		r.progress, r.page = p, p.last
		r.nextPage()
		return
	}
	// If the former deletions went on later, Kafka's compaction would keep only their event, which deletes less.
	delete(ranges, id)
	r.progress.rows = r.deletion.positions()
	r.progress.newest = r.deletion.written.Deletion
	r.progress.arrivals = map[changeID]int64{}
	for _, c := range deletions {
		r.progress.arrivals[c.id] = c.second
	}
}

// saveProgress records that the sink has a page of a range. Pages that lack the deletion must be read again, because
// a later batch may include other reporters.
func (r *read) saveProgress() {
	if found := r.page.coverage; (found.open && !found.missed) || r.includesDeletion(r.progress.newest) {
		r.progress.last = r.page
		r.progress.last.images = nil
		r.batch.published.setProgress(r.deletion.rangeID(), r.progress)
	}
}

// purger drops what the replicas may leave out of their responses for a partition.
func (r *read) purger(key row.Key) row.Purger {
	t, now := r.command.Table, r.command.Now
	return row.Purger{Table: t, Now: now, GCBefore: token.Times{Plus: purgedBefore(r.batch.state, t, key, now)}}
}

// includesDeletion reports whether the pages of a range show that one of its deletions has been applied. Replicas do
// not send a purgeable tombstone, so then it suffices that nothing is left for it to delete.
func (r *read) includesDeletion(d row.Deletion) bool {
	found := r.page.coverage
	purgeable := d.LocalTime < purgedBefore(r.batch.state, r.command.Table, r.deletion.key, r.command.Now)
	isCovered := found.complete && !found.missed
	mayBePurged := purgeable && !found.undeleted
	return isCovered || mayBePurged
}

// nextPage moves the command past its page.
func (r *read) nextPage() {
	p, c := &r.page, &r.command
	r.keysOnly = false
	c.Filter = row.Filter{Slices: c.Filter.Slices}
	c.Limits.Rows = r.batch.pageRows()
	c.After = p.after.Order
	c.AfterValues = p.after.Values
	r.covered = p.coverage
	if c.Keys == nil {
		c.Start = row.KeyBound(p.key, c.After != nil)
	}
}

// narrow shortens the page, and if it has only one row, selects no columns. It reports false if that was done before.
func (r *read) narrow() bool {
	switch c := &r.command; {
	case r.keysOnly:
		return false
	case c.Limits.Rows > 1:
		c.Limits.Rows = max(1, c.Limits.Rows/8)
	default:
		r.keysOnly = true
		c.Filter.Statics, c.Filter.Regulars = row.NoColumns(c.Table)
	}
	return true
}

func (r *read) start(done chan<- *read) {
	r.done, r.size = done, 0
	memory := new(budget.Claim)
	memory.SetPool(r.batch.opts.Responses)
	r.batch.opts.Coord.ReadFrom(
		r.replicas,
		&coord.Read{Memory: memory, Command: &r.command, State: r.batch.state, Done: r},
	)
}

// ReadDone implements coord.ReadOwner.
func (r *read) ReadDone(result *coord.Read) {
	result.Memory.Close()
	r.err = result.Err
	r.done <- r
}

// Partitions implements coord.ReadOwner. Each call starts afresh.
func (r *read) Partitions(ps row.Partitions) error {
	r.batch.grow(-r.size)
	scratch := imageBuilder{keysOnly: r.keysOnly, expansionMax: r.batch.def.expansionMax()}
	r.size = 0
	if r.targets != nil {
		return (&targetReader{read: r, left: r.targets, scratch: scratch}).readAll(ps)
	}
	r.page = page{coverage: r.covered}
	return (&pageReader{read: r, scratch: scratch}).readAll(ps)
}

// charge counts the memory for events.
func (r *read) charge(n int) error {
	r.size += n
	b := r.batch
	b.grow(n)
	if b.limited && (b.rowBytes.Load() > batchBytes || b.lacksMemory()) {
		return errFull
	}
	return nil
}

// targetReader finds the targets in the result of a read.
type targetReader struct {
	*read
	left    []*target
	merger  row.RowMerger
	hasher  hasher
	scratch imageBuilder
}

func (r *targetReader) readAll(ps row.Partitions) error {
	for {
		p, err := ps.Next()
		if err != nil {
			return err
		}
		err = r.resolve(
			nil,
			row.Live(),
			func(c *change) bool { return p == nil || !bytes.Equal(c.key.Bytes, p.Key().Bytes) },
		)
		if p == nil || err != nil {
			return err
		}
		if err := r.readPartition(p); err != nil {
			return err
		}
	}
}

// readPartition reads p to its end, so that all of it is repaired.
func (r *targetReader) readPartition(p row.Partition) error {
	key := p.Key().Bytes
	covering := p.Deletion()
	here := func(c *change) bool { return bytes.Equal(c.key.Bytes, key) }
	err := r.resolve(p.StaticRow(), covering, func(c *change) bool { return here(c) && c.written.Static })
	for err == nil {
		var item *row.Unfiltered
		if item, err = p.Next(); err != nil {
			return err
		} else if item == nil {
			return r.resolve(nil, covering, here)
		}
		order := orderOf(item)
		compare := func(c *change) int { return bytes.Compare(c.written.Clustering.Order, order) }
		err = cmp.Or(r.resolve(nil, covering, func(c *change) bool { return here(c) && compare(c) < 0 }),
			r.resolve(item.Row, covering, func(c *change) bool { return here(c) && compare(c) == 0 }))
		if m := item.Marker; m != nil {
			if covering = p.Deletion(); m.After.Supersedes(covering) {
				covering = m.After
			}
		}
	}
	return err
}

func orderOf(item *row.Unfiltered) []byte {
	if item.Row != nil {
		return item.Row.Clustering.Order
	}
	return item.Marker.Bound.Order
}

// resolve gives the next targets their current row, which may be nil, for as long as their changes match.
func (r *targetReader) resolve(current *row.Row, covering row.Deletion, match func(*change) bool) error {
	for ; len(r.left) > 0 && match(r.left[0].changes[0]); r.left = r.left[1:] {
		t := r.left[0]
		expanded := 0
		oldest := oldestTombstone(current, covering, r.batch.now)
		for _, c := range t.changes {
			c.applied = r.includes(c, current, covering)
			c.since = min(c.second, oldest)
			c.expansion = expansion(row.ColumnsOf(c.table, c.written.Static), c.written.Cells, r.scratch.expansionMax)
			expanded += c.expansion
		}
		c, state := t.changes[0], current
		if state == nil {
			state = &row.Row{Static: c.written.Static, Clustering: c.written.Clustering, Liveness: row.NoLiveness()}
		}
		t.image = r.scratch.image(r.layouts, c.key.Bytes, state, r.batch.now)
		t.counters = r.mergedCounters(c, state)
		if err := r.charge(len(t.changes)*t.image.size() + expanded); err != nil {
			return err
		}
	}
	return nil
}

// includes reports whether merging a change into the current row alters nothing but purgeable data. current may be nil,
// and covering is the deletion of its partition or range.
func (r *targetReader) includes(c *change, current *row.Row, covering row.Deletion) bool {
	versions := []*row.Row{current, &c.written}
	if current == nil {
		versions = versions[1:]
	} else if current.Equal(&c.written) {
		return true
	}
	merged := r.merger.Merge(versions, covering)
	if merged == nil || (current != nil && merged.Equal(current)) {
		return true
	}
	before, after := r.purger(c.key), r.purger(c.key)
	if current, merged = before.Row(c.key, current), after.Row(c.key, merged); current == nil || merged == nil {
		return current == merged
	}
	return merged.Equal(current)
}

// oldestTombstone returns the Unix second in which the oldest tombstone or expired cell of a row was written, or
// math.MaxInt64. current may be nil.
func oldestTombstone(current *row.Row, covering row.Deletion, now int64) int64 {
	oldest := int64(math.MaxInt64)
	add := func(d row.Deletion) {
		if !d.IsLive() {
			oldest = min(oldest, d.LocalTime)
		}
	}
	add(covering)
	if current == nil {
		return oldest
	}
	add(current.Deletion)
	for _, d := range current.Complex {
		add(d.Deletion)
	}
	for i := range current.Cells {
		if c := &current.Cells[i]; !c.IsLive(now) {
			oldest = min(oldest, c.LocalTime-int64(c.WrittenTTL()))
		}
	}
	return oldest
}

func (r *targetReader) mergedCounters(c *change, current *row.Row) (ids []changeID) {
	for _, cell := range current.Cells {
		if cell.IsMergedCounter() {
			ids = append(ids, r.hasher.hashCell(c.table, c.key, current, cell))
		}
	}
	return ids
}

// pageReader fills the page of a read.
type pageReader struct {
	*read
	visited int
	merger  row.RowMerger
	scratch imageBuilder
}

func (r *pageReader) readAll(ps row.Partitions) error {
	for !r.page.more {
		p, err := ps.Next()
		if p == nil || err != nil {
			return err
		}
		if err := r.readPartition(p); err != nil {
			return err
		}
	}
	return nil
}

func (r *pageReader) readPartition(p row.Partition) error {
	t, deleted := r.command.Table, !p.Deletion().IsLive()
	var err error
	covering := row.Live() // the range tombstone at the next row
	if r.deletion != nil {
		r.page.coverage.complete = p.Deletion().Covers(r.progress.newest.Timestamp)
	} else {
		hasStatic := p.StaticRow() != nil || (deleted && len(t.Statics) > 0)
		if hasStatic && !r.command.Continues(p.Key()) {
			err = r.add(p, cmp.Or(p.StaticRow(), deletedRow(p.Deletion(), true /* static */)))
		}
	}

	for empty := true; err == nil && !r.page.more; empty = false {
		var item *row.Unfiltered
		switch item, err = p.Next(); {
		case err != nil:
		case item == nil:
			if empty && deleted && len(t.Clustering) == 0 {
				err = r.add(p, deletedRow(p.Deletion(), false))
			}
			if r.deletion == nil {
				r.endIfFull(p, row.Clustering{})
			}
			return err
		case item.Row != nil:
			if r.deletion != nil && max(p.Deletion().Timestamp, covering.Timestamp) < r.progress.newest.Timestamp {
				r.page.coverage.missed = true
			}
			err = r.add(p, item.Row)
			if len(t.Clustering) > 0 {
				r.endIfFull(p, item.Row.Clustering)
			}
		case r.deletion != nil:
			covering = item.Marker.After
			r.page.coverage.add(item.Marker, r.deletion.span, r.progress.newest)
		}
	}
	return err
}

func (r *pageReader) add(p row.Partition, current *row.Row) error {
	m := r.scratch.image(r.layouts, p.Key().Bytes, current, r.batch.now)
	if r.deletion != nil {
		if m.after == nil {
			return nil
		}
		if rest := r.merger.Merge([]*row.Row{current}, r.progress.newest); rest == nil || !rest.Equal(current) {
			r.page.coverage.undeleted = true
		}
	}
	r.page.images = append(r.page.images, m)
	return r.charge(m.size())
}

// endIfFull ends a full page after a row, or after the partition if at is zero.
func (r *pageReader) endIfFull(p row.Partition, at row.Clustering) {
	r.visited++
	if r.visited >= r.command.Limits.Rows || r.size >= batchBytes/2 || r.batch.lacksMemory() {
		r.page.more, r.page.key = true, row.Key{Prefix: p.Key().Prefix, Bytes: bytes.Clone(p.Key().Bytes)}
		r.page.after = row.Clustering{Order: bytes.Clone(at.Order), Values: bytes.Clone(at.Values)}
	}
}

// coverage finds out whether the tombstones in a read include a range deletion.
type coverage struct {
	reached   []byte // the range is covered from its start to this position
	open      bool   // and beyond, up to the next marker
	complete  bool
	missed    bool // a row was read without the deletion, which a later page cannot make up for
	undeleted bool // a row has data that the deletion covers
}

func (c *coverage) add(m *row.Marker, deleted *span, d row.Deletion) {
	if !c.open && bytes.Compare(m.Bound.Order, c.reached) > 0 {
		return
	}
	c.reached, c.open = bytes.Clone(m.Bound.Order), m.After.Covers(d.Timestamp)
	c.complete = c.complete || bytes.Compare(c.reached, deleted.end.Bound.Order) >= 0
}
