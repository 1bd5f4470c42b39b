package feed

import (
	"crypto/sha256"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store/row"
)

// change is what one write did to one row or range of rows.
type change struct {
	id     changeID
	table  *schema.Table
	key    row.Key
	second int64 // of its arrival
	// reporters are the nodes that have reported it and have not been read. The next read includes the first.
	reporters []helenus.HostID
	// written has the change of a row. For a range, only its Deletion is set, and span is not nil.
	written row.Row
	span    *span

	// The following fields are set by each read.
	read      *read
	target    *target // nil for a range
	applied   bool    // merging the change into what was read alters nothing
	since     int64   // see window
	expansion int     // of written
}

// span is a deleted range of rows. Both markers are zero for a whole partition.
type span struct{ start, end row.Marker }

// rangeID identifies a deleted range. The events of its deletions have the same key in Kafka.
type rangeID struct {
	table           schema.TableID
	key, start, end string
}

// rangeID requires a span.
func (c *change) rangeID() rangeID {
	boundOf := func(m row.Marker) string {
		if m.Size == 0 {
			return ""
		}
		return string(m.Bound.Order)
	}
	return rangeID{c.table.ID, string(c.key.Bytes), boundOf(c.span.start), boundOf(c.span.end)}
}

// rangeProgress is how far the survivors of a range deletion have been published.
type rangeProgress struct {
	// arrivals has the second of each deletion that all those pages were read for.
	arrivals map[changeID]int64
	below    *string // a version from before the first survivor
	last     page    // without its images
	rows     positionRange
	// newest is the newest of those deletions. Every page must include it, even in a batch that has only older ones, or a
	// later batch could skip rows that it deletes.
	newest row.Deletion
}

// changeID is a hash of a change's table, key and content. It is cryptographic, or a client could hide a write from the
// feed by making it collide with another.
type changeID [16]byte

// window remembers the IDs that a lane has published (rule 9), in two generations. Each has the Unix second of the oldest
// tombstone that may hide its change, now or later. Once that can be purged, the same write may take effect again.
type window struct {
	young, old map[changeID]uint32
	since      time.Time // when young began
	used       time.Time // when something was last added
	// ranges has the deletions of which only some pages have been published (rule 17).
	ranges map[rangeID]rangeProgress
}

const (
	windowIDsMax = 5 << 18 // per node, which takes at most 64 MiB
	windowAgeMax = time.Hour
)

func (w *window) find(id changeID) (second int64, ok bool) {
	at, ok := w.young[id]
	if !ok {
		at, ok = w.old[id]
	}
	return int64(at), ok
}

// add requires an earlier call of age.
func (w *window) add(second int64, ids ...changeID) {
	w.used = time.Now()
	for _, id := range ids {
		w.young[id] = uint32(max(0, second))
	}
}

func (w *window) setProgress(id rangeID, p rangeProgress) {
	if w.ranges == nil {
		w.ranges = map[rangeID]rangeProgress{}
	}
	w.used = time.Now()
	w.ranges[id] = p
}

// restartRanges forgets the progress of the deletions that cover data in a row that is about to be published. The read
// of the row did not see these deletions, and the row's version will be above their versions, so their events would
// leave the row in place.
func (w *window) restartRanges(m *image) {
	maps.DeleteFunc(w.ranges, func(id rangeID, p rangeProgress) bool {
		return id.table == m.layout.table.ID && p.rows.contains(m.position) && p.newest.Covers(m.oldest)
	})
}

// age forgets the old generation if the young one has reached half of a limit.
func (w *window) age(idsMax int) {
	// By since, a report that took this long would be forgotten before its repetition is acknowledged, and never end.
	if time.Since(w.used) > windowAgeMax {
		*w = window{used: time.Now()}
	}
	if w.young == nil || len(w.young) >= idsMax/2 || time.Since(w.since) > windowAgeMax/2 {
		w.old = w.young
		w.young = map[changeID]uint32{}
		w.since = time.Now()
	}
}

// splitter turns reports into the changes that have not been published.
type splitter struct {
	tables    map[schema.TableID]*schema.Table
	state     *meta.State
	published *window

	changes []*change
	scans   []scanRequest
	copies  int64 // changes that were dropped as duplicates
	size    int   // about what the changes take in memory

	byID   map[changeID]*change
	arena  row.Arena
	hasher hasher
	// The current update, with its reporter and arrival second.
	update row.Update
	from   helenus.HostID
	second int64
}

func (sp *splitter) addReport(from helenus.HostID, updates []byte) error {
	r := field.Read(updates)
	for sp.from = from; r.OK() && r.Len() > 0; {
		sp.second = r.Vint()
		update := r.Block()
		id, _, err := row.PeekUpdate(update)
		if err != nil {
			return err
		}
		// If the table is gone, the change of its fingerprint causes a scan. An update cannot be decoded if its table
		// was created again with the same ID and other columns.
		if t := sp.tables[id]; t != nil && sp.addUpdate(t, update) != nil {
			sp.scans = []scanRequest{{Reason: reasonTable}}
		}
	}
	return r.Done("feed: decode report")
}

func (sp *splitter) addUpdate(t *schema.Table, update []byte) error {
	u := &sp.update
	if err := u.Reset(update, t, sp.state.Partitioner); err != nil {
		return err
	}

	if d := u.Deletion(); !d.IsLive() {
		if len(t.Clustering) > 0 {
			sp.add(deletedRow(d, false), &span{})
		}
		if static := len(t.Statics) > 0; static || len(t.Clustering) == 0 {
			sp.add(deletedRow(d, static), nil)
		}
	}
	if r := u.StaticRow(); r != nil {
		sp.addRow(r)
	}

	var last row.Marker
	for {
		item, err := u.Next()
		if item == nil || err != nil {
			return err
		}
		if item.Row != nil {
			sp.addRow(item.Row)
			continue
		}
		start := last
		sp.arena.Marker(&last, item.Marker)
		if !last.Before.IsLive() {
			sp.add(deletedRow(last.Before, false), &span{start, last})
		}
	}
}

func deletedRow(d row.Deletion, static bool) *row.Row {
	return &row.Row{Static: static, Liveness: row.NoLiveness(), Deletion: d}
}

// writesPerRowMax limits the changes into which a row is split, because each of their events has the whole row.
const writesPerRowMax = 16

// addRow adds a change for each write in a row. A repair merges several writes, whose IDs are known only one by one.
func (sp *splitter) addRow(r *row.Row) {
	r = sp.withoutPublishedCounters(r)
	var buffer [writesPerRowMax + 1]int64
	times := writeTimes(buffer[:0], r)
	if len(times) == 1 || len(times) > writesPerRowMax {
		sp.add(r, nil)
		return
	}
	slices.Sort(times)
	for _, at := range times {
		part := *r
		if r.Liveness.Timestamp != at {
			part.Liveness = row.NoLiveness()
		}
		if r.Deletion.Timestamp != at {
			part.Deletion = row.Live()
		}
		part.Cells = slices.DeleteFunc(slices.Clone(r.Cells), func(c row.Cell) bool { return c.Timestamp != at })
		part.Complex = slices.DeleteFunc(slices.Clone(r.Complex),
			func(d row.ComplexDeletion) bool { return writeTimeOf(d, times) != at })
		sp.add(&part, nil)
	}
}

// withoutPublishedCounters returns a row without the merged counters that an event has had. The feed's own read repair
// writes those if it overtakes an increment, and they cannot be split into the writes that they came from.
func (sp *splitter) withoutPublishedCounters(r *row.Row) *row.Row {
	isPublished := func(c row.Cell) bool {
		return c.IsMergedCounter() && sp.isPublished(sp.hasher.hashCell(sp.update.Table(), sp.update.Key(), r, c))
	}
	if !slices.ContainsFunc(r.Cells, isPublished) {
		return r
	}
	rest := *r
	rest.Cells = slices.DeleteFunc(slices.Clone(r.Cells), isPublished)
	return &rest
}

// writeTimes appends the distinct timestamps of the writes in a row, until times is full.
func writeTimes(times []int64, r *row.Row) []int64 {
	add := func(at int64) {
		if at != row.NoTimestamp && len(times) < cap(times) && !slices.Contains(times, at) {
			times = append(times, at)
		}
	}
	add(r.Liveness.Timestamp)
	add(r.Deletion.Timestamp)
	for i := range r.Cells {
		add(r.Cells[i].Timestamp)
	}
	for _, d := range r.Complex {
		add(writeTimeOf(d, times))
	}
	return times
}

// writeTimeOf returns the timestamp of the write that has deleted a collection. A write that replaces one deletes it a
// microsecond earlier.
func writeTimeOf(d row.ComplexDeletion, times []int64) int64 {
	if next := d.Deletion.Timestamp + 1; slices.Contains(times, next) {
		return next
	}
	return d.Deletion.Timestamp
}

// isPublished reports whether a change of the current update is a copy of one that has had its event.
func (sp *splitter) isPublished(id changeID) bool {
	since, ok := sp.published.find(id)
	return ok && since >= purgedBefore(sp.state, sp.update.Table(), sp.update.Key(), sp.second)
}

// purgedBefore returns the Unix second before which a partition's tombstones may have been purged when a write arrived.
func purgedBefore(s *meta.State, t *schema.Table, key row.Key, arrival int64) int64 {
	return s.PurgePolicy(t).MissingBefore(s.Partitioner.Token(key.Bytes), arrival)
}

// add adds a change of the current update, unless it is a copy.
func (sp *splitter) add(r *row.Row, s *span) {
	id := sp.hasher.hash(sp.update.Table(), sp.update.Key(), r, s)
	if c := sp.byID[id]; c != nil || sp.isPublished(id) {
		sp.copies++
		if c != nil && !slices.Contains(c.reporters, sp.from) {
			c.reporters = append(c.reporters, sp.from)
		}
		return
	}
	c := &change{id: id, table: sp.update.Table(), key: sp.update.Key(), second: sp.second, span: s,
		reporters: append(make([]helenus.HostID, 0, 3), sp.from)}
	sp.arena.Row(&c.written, r)
	sp.size += changeBytes + len(sp.hasher.hashed)
	if sp.byID == nil {
		sp.byID = map[changeID]*change{}
	}
	sp.changes = append(sp.changes, c)
	sp.byID[id] = c
}

// hasher computes the IDs of changes.
type hasher struct{ hashed []byte }

// hashCell returns the ID of a change that writes only one cell of a row.
func (h *hasher) hashCell(t *schema.Table, key row.Key, r *row.Row, c row.Cell) changeID {
	return h.hash(t, key, &row.Row{Static: r.Static, Clustering: r.Clustering, Liveness: row.NoLiveness(),
		Deletion: row.Live(), Cells: []row.Cell{c}}, nil)
}

// hash encodes the content again, because the bytes of an update depend on what else is in it.
func (h *hasher) hash(t *schema.Table, key row.Key, r *row.Row, s *span) changeID {
	e := row.Encoding{Table: t}
	b := field.AppendBlock(append(h.hashed[:0], t.ID[:]...), key.Bytes)
	if s == nil {
		b = e.AppendRow(append(b, 'r'), r)
	} else {
		b = field.AppendBlock(field.AppendBlock(append(b, 's'), s.start.Bound.Order), s.end.Bound.Order)
		b = types.AppendVInt(types.AppendVInt(b, r.Deletion.Timestamp), r.Deletion.LocalTime)
	}
	h.hashed = b
	sum := sha256.Sum256(b)
	return changeID(sum[:])
}

func (s *span) slice() row.Slice {
	return row.Slice{
		Start: s.start.Bound.Order, StartValues: s.start.Bound.Values, StartSize: s.start.Size,
		End: s.end.Bound.Order, EndValues: s.end.Bound.Values, EndSize: s.end.Size,
	}
}
