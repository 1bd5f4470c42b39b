package row

import (
	"bytes"
	"encoding/binary"

	"helenus/internal/budget"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
)

// These are the flags of a partition header in a response, and the bytes that end a partition. An end byte cannot be
// confused with the flags of a row or marker. See docs/format/read.md.
const (
	responseDeletion = 0x01
	responseStatic   = 0x02

	responseEnd    = 0x80
	responseEndCut = 0x81 // the replica may have more rows

	// flagMarkerEdge marks a marker that lies at a slice bound whose clustering values are unknown. Such a marker is
	// encoded by its Clustering.Order.
	flagMarkerEdge = 0x10
)

// ResponseOptions select what a Response contains and limit its size.
type ResponseOptions struct {
	Data, Digest bool
	// GCBefore gives the time, in seconds, before which tombstones may be purged.
	GCBefore token.Times
	// BytesMax ends a response early, though never before its first row or range tombstone. Zero means no limit.
	BytesMax int
	// EndsAtMarkers lets a response end at the bound of a range tombstone, and not only after a row. Otherwise nothing
	// limits the size of a run of range tombstones. The reader must then continue by ResponseReader.Resume.
	EndsAtMarkers bool
	// MessageBytesMax fails a read with a *TooLargeError if a row takes Data beyond this size, and beyond
	// Command.RowBytesMax. Zero means no limit.
	MessageBytesMax int
	// TombstonesMax fails a read that scans more tombstones than this, not counting those from before PastGraceBefore,
	// a Unix second. Zero means no limit. Neither changes Data or Digest.
	TombstonesMax   int
	PastGraceBefore int64
	// ScannedRowsMax ends a response after this many rows have been tested against the predicates. Zero means 100,000.
	ScannedRowsMax int
}

// Response is one replica's result for a Command: the encoded data, a digest of it, or both.
//
// A response is canonical, which means that it does not depend on how the data is spread over memtables and SSTables.
// To that end, range tombstones are trimmed to the slices, and purgeable tombstones and values that were not requested
// are left out. If two replicas have equal digests, either response alone gives the same result as merging both.
type Response struct {
	Data     []byte
	Digest   [16]byte
	More     bool // the response ended before all partitions were read
	Rows     int  // live rows
	Filtered int  // rows that were left out because of the predicates; see Scan.Filtered
	TombstoneCount

	c              *Command
	o              ResponseOptions
	purged         purgedPartitions
	match          predicateFilter // filters the input if there are predicates
	purger         Purger
	counter        tombstoneCounter
	simpleColumns  bool // only simple regular columns are requested; see plan
	singleRow      bool // simpleColumns is set and exactly one row is requested
	regularsWanted int  // number of regular columns requested; used only if singleRow is set
	parts          int  // partitions with live data

	e      Encoding // encoding of Data
	hashed []byte   // input of Digest
	he     Encoding
	data   purgedRow // scratch row for Data
	form   purgedRow // scratch row for Digest

	// State of the current partition.
	slices      []Slice
	after       []byte // buffer for the bound next to a row
	at          int    // index of the current or next slice
	entered     bool
	open        Deletion // range deletion open in the input
	emitted     Deletion // range deletion open in the output
	deletion    Deletion
	rows        int
	nonEmpty    bool     // something has been emitted
	rowComplete bool     // single-row read: the row is complete, so the digest omits all deletions
	cover       Deletion // single-row read: the latest range deletion over the row
	deleted     bool     // single-row read: the row has its own deletion, which supersedes cover
	cut         bool
	marker      Marker
}

// Reset clears the response for reuse and keeps its buffers.
func (a *Response) Reset() {
	a.Data, a.hashed = a.Data[:0], a.hashed[:0]
	a.Digest = [16]byte{}
	a.More = false
	a.Rows = 0
	a.TombstoneCount = TombstoneCount{}
	a.counter = tombstoneCounter{}
	a.Filtered = 0
	a.c = nil
	a.parts = 0
	a.purged.ps = nil
	a.purged.peeked = peekedPartition{}
	a.purger.p = nil
	a.match.ps = nil
	a.match.c = nil
	a.match.test.cancel = nil
	a.match.p = nil
	a.match.peeked = peekedPartition{}
	a.match.filtered = 0
	a.purger.sampled = nil
	clear(a.match.own)
}

// Capacity returns the total capacity of the response's buffers, in bytes.
func (a *Response) Capacity() int { return cap(a.Data) + cap(a.hashed) }

// Write fills the response from ps, the partitions that were read for c. It returns a *TombstonesError if
// o.TombstonesMax is exceeded, and a *TooLargeError or budget.ErrNoMemory if c.Memory cannot cover the response.
func (a *Response) Write(ps Partitions, c *Command, o ResponseOptions) error {
	a.Reset()
	a.c, a.o = c, o
	a.purger.Table = c.Table
	a.purger.Now = c.Now
	a.purger.GCBefore = o.GCBefore
	a.purger.sampled = c
	a.counter = tombstoneCounter{c: c, count: &a.TombstoneCount, pastGraceBefore: o.PastGraceBefore}

	a.purged.ps, a.purged.x = ps, &a.purger
	from := Partitions(&a.purged)
	if len(c.Predicates) > 0 {
		a.match.reset(&a.purged, c, &o, &a.counter)
		from = &a.match
	}

	a.plan()
	for !a.full() {
		p, err := from.Next()
		if err != nil {
			return err
		}
		if p == nil {
			a.seal()
			return nil
		}
		if err := a.partition(p); err != nil {
			return err
		}
	}

	// A limit has ended the response. The coordinator may lose some of these rows to other replicas' tombstones, and
	// asks for further partitions only if More is set.
	a.More = true
	a.seal()
	return nil
}

// seal finishes the response and computes its digest.
func (a *Response) seal() {
	a.Filtered = a.match.filtered
	if !a.o.Digest {
		return
	}
	// More is part of the digest, so that a truncated response cannot match a complete one with the same rows.
	var more byte
	if a.More {
		more = 1
	}
	a.hashed = append(a.hashed, more)
	h1, h2 := token.Murmur3(a.hashed)
	binary.BigEndian.PutUint64(a.Digest[:8], h1)
	binary.BigEndian.PutUint64(a.Digest[8:], h2)
}

func (a *Response) full() bool {
	l := &a.c.Limits
	return (l.Rows > 0 && a.Rows >= l.Rows) || (l.Partitions > 0 && a.parts >= l.Partitions) || a.overLimit()
}

func (a *Response) overLimit() bool {
	if a.match.scanLimitReached() {
		return true
	}
	n := len(a.Data)
	if a.o.Digest {
		n = len(a.hashed) // so that data and digest responses end at the same row
	}
	return a.o.BytesMax > 0 && n >= a.o.BytesMax
}

// plan determines whether the command reads a single row and only simple regular columns. The store may serve such a
// read from the newest SSTables alone, once it has found all requested columns (see newest.go in package store).
//
// How much older data a replica sees then depends on its SSTable layout, so that data must not affect the digest. If
// the row has a live marker and all requested columns, the digest therefore omits all deletions. Otherwise it includes
// only the newest of the row, range and partition deletions.
func (a *Response) plan() {
	t, f := a.c.Table, &a.c.Filter
	a.simpleColumns, a.regularsWanted = true, 0
	for i := range t.Statics {
		if wanted(f.Statics, i) {
			a.simpleColumns = false
		}
	}
	for i, col := range t.Regulars {
		if wanted(f.Regulars, i) {
			a.regularsWanted++
			a.simpleColumns = a.simpleColumns && !col.IsComplex()
		}
	}
	a.singleRow = false
	if a.simpleColumns && len(f.Slices) == 1 {
		n := len(t.Clustering)
		s := &f.Slices[0]
		a.singleRow = n == 0 || (s.StartSize == n && s.EndSize == n && bytes.Equal(s.StartValues, s.EndValues))
	}
}

func wanted(mask []bool, column int) bool { return mask == nil || mask[column] }

func (a *Response) partition(p Partition) error {
	dataFrom, hashFrom := len(a.Data), len(a.hashed)
	if err := a.coverRow(p.StaticRow(), a.c.Filter.Statics); err != nil {
		return err
	}

	a.begin(p)
	parts := a.parts
	for more := true; more && !a.cut; {
		u, err := p.Next()
		if err != nil {
			return err
		}
		if u == nil {
			break
		}

		if err := a.coverRow(u.Row, a.c.Filter.Regulars); err != nil {
			return err
		}
		more = a.emit(u, hashFrom)
		if err := a.check(a.c.Table, a.o.TombstonesMax); err != nil {
			return err
		}
		// The response cannot end early for lack of memory, because all replicas must end theirs at the same row.
		if !a.c.Memory.Cover(len(a.Data) + len(a.hashed)) {
			return budget.ErrNoMemory
		}
	}

	if err := a.checkMessage(len(a.Data)); err != nil {
		return err
	}

	// The input may end while a range deletion is open. It must be emitted and closed in each remaining slice, where
	// other replicas may have rows that it covers.
	for !a.cut && a.inSlices() {
		a.leaveSlice()
	}
	if a.rows > 0 && a.parts == parts {
		a.parts++
	}

	// Leave out a partition that has nothing to report. At the scan limit keep it, because its key tells the
	// coordinator how far the scan got.
	if !a.nonEmpty && !a.match.scanLimitReached() {
		a.Data, a.hashed = a.Data[:dataFrom], a.hashed[:hashFrom]
		return nil
	}

	end := byte(responseEnd)
	if a.cut {
		end = responseEndCut
	}
	if a.o.Data {
		a.Data = append(a.Data, end)
	}
	if a.o.Digest {
		if d := a.digestDeletion(); !d.IsLive() {
			a.hashed = a.he.appendDeletion(a.hashed, d)
		}
		// The digest includes whether the partition was cut. Otherwise a response that stopped at the scan limit could
		// match a complete one, and the remaining rows might never be fetched.
		a.hashed = append(a.hashed, end)
	}
	return nil
}

// coverRow claims the memory for the encodings of a large row before they are built. r may be nil.
func (a *Response) coverRow(r *Row, mask []bool) error {
	if r == nil {
		return nil
	}
	size := ContentBytes(r.Cells, mask)
	if size < largeBytes {
		return nil
	}
	if a.o.Data {
		if err := a.checkMessage(len(a.Data) + size); err != nil {
			return err
		}
		if a.o.Digest {
			size *= 2
		}
	}
	return a.c.CoverRow(len(a.Data)+len(a.hashed), size)
}

// checkMessage returns an error if Data of the given size could not be sent.
func (a *Response) checkMessage(size int) error {
	if limit := max(a.o.MessageBytesMax, a.c.RowBytesMax); a.o.MessageBytesMax > 0 && size > limit {
		return &TooLargeError{Table: a.c.Table.QualifiedName(), Bytes: size, LimitBytes: limit}
	}
	return nil
}

// digestDeletion returns the deletion that is added to the digest at the end of a partition. Normally that is the
// partition deletion. Single-row reads follow different rules; see Response.plan.
func (a *Response) digestDeletion() Deletion {
	switch {
	case a.rowComplete || a.deleted:
		return Live()
	case a.singleRow && a.cover.Supersedes(a.deletion):
		return a.cover
	}
	return a.deletion
}

// begin writes the partition header and the static row.
func (a *Response) begin(p Partition) {
	f := a.c.FilterFor(p.Key(), a.slices)
	// The slices may be the command's own. They are copied, because normalizeBounds changes them.
	a.slices = append(a.slices[:0], f.Slices...)
	a.normalizeBounds(f.Reversed)
	a.at = 0
	a.entered = false
	a.open = Live()
	a.emitted = Live()
	if f.Reversed {
		a.at = len(a.slices) - 1
	}

	a.deletion = p.Deletion()
	a.counter.gcBefore = a.purger.gcBefore
	a.rows = 0
	a.rowComplete = false
	a.cut = false
	a.cover, a.deleted = Live(), false
	static := p.StaticRow()
	// A partition deletion is sent even if the partition has no rows here, because other replicas may still have the
	// rows that it covers.
	a.nonEmpty = !a.deletion.IsLive() || static != nil

	a.e, a.he = Encoding{Table: a.c.Table}, Encoding{Table: a.c.Table}
	if a.o.Data {
		var first *Unfiltered
		if peeked, ok := p.(*peekedPartition); ok {
			first = peeked.first
		}
		a.e.Timestamp, a.e.LocalTime = bases(p, first)
		a.header(p.Key(), static)
	}
	if a.o.Digest {
		a.hashed = field.AppendBlock(a.hashed, p.Key().Bytes)
	}

	if static == nil {
		return
	}
	if a.counter.addRow(static) {
		a.parts++
	}
	if a.o.Data {
		a.Data = a.e.AppendRow(a.Data, a.data.withoutValues(static, a.c.Filter.Statics))
	}
	if a.o.Digest {
		a.hashed = a.he.AppendRow(a.hashed, a.form.digested(static, a.c.Filter.Statics, a.c.Now))
	}
}

// normalizeBounds handles a slice that starts at a row, as it does when a page resumes after that row. It replaces the
// start with the position just past the row, in the direction of the read, because a marker can lie only between rows.
func (a *Response) normalizeBounds(reversed bool) {
	for i := range a.slices {
		s := &a.slices[i]
		end, with := &s.Start, byte(orderAfter)
		if reversed {
			end, with = &s.End, orderBefore
		}
		if n := len(*end); n > 0 && (*end)[n-1] == orderRow {
			a.after = append(a.after[:0], *end...)
			a.after[n-1] = with
			*end = a.after
		}
	}
}

func (a *Response) header(k Key, static *Row) {
	var flags byte
	if !a.deletion.IsLive() {
		flags |= responseDeletion
	}
	if static != nil {
		flags |= responseStatic
	}
	a.Data = field.AppendBlock(append(a.Data, flags), k.Bytes)
	a.Data = types.AppendVInt(types.AppendVInt(a.Data, a.e.Timestamp), a.e.LocalTime)
	if flags&responseDeletion != 0 {
		a.Data = a.e.appendDeletion(a.Data, a.deletion)
	}
}

func (a *Response) inSlices() bool { return a.at >= 0 && a.at < len(a.slices) }

// emit emits a row or marker if it is inside the slices. It returns false once u is past the last slice.
func (a *Response) emit(u *Unfiltered, hashFrom int) bool {
	order, reversed := u.order(), a.c.Filter.Reversed
	for a.inSlices() && a.pastSlice(order) {
		a.leaveSlice()
	}
	if !a.inSlices() {
		return false
	}

	near := a.slices[a.at].Start
	if reversed {
		near = a.slices[a.at].End
	}
	inside := len(near) == 0 || ((bytes.Compare(order, near) > 0) != reversed && !bytes.Equal(order, near))
	if inside {
		a.enterSlice()
	}

	if m := u.Marker; m != nil {
		// Markers outside the slices are not emitted, but must be followed. A range deletion that starts before a slice
		// still covers rows inside it.
		a.open = m.After
		if reversed {
			a.open = m.Before
		}
		if inside {
			a.emitMarker(m)
		}
		return true
	}

	if inside {
		a.row(u.Row, hashFrom)
	}
	return true
}

// emitMarker emits a marker that is inside the current slice, and ends the partition there if a limit has been reached.
func (a *Response) emitMarker(m *Marker) {
	next := a.open
	// The reader learns where to resume from the last marker, so that must close a range deletion and have clustering
	// values. The next page opens the following range deletion at the same position.
	canEnd := a.o.EndsAtMarkers && !a.emitted.IsLive() && m.HasValues() && m.Size > 0
	if canEnd && a.overLimit() {
		next = Live()
		a.cut = true
	}
	a.change(m.Bound, m.Size, m.AfterPrefix, next)
}

// pastSlice reports whether order is past the current slice, in the direction of the read.
func (a *Response) pastSlice(order []byte) bool {
	s := &a.slices[a.at]
	if a.c.Filter.Reversed {
		return len(s.Start) > 0 && bytes.Compare(order, s.Start) <= 0
	}
	return len(s.End) > 0 && bytes.Compare(order, s.End) >= 0
}

// enterSlice is called when the read is inside the current slice. If a range deletion is open at the bound where the
// read entered the slice, it emits a marker there. It does nothing after the first call for a slice.
func (a *Response) enterSlice() {
	if a.entered {
		return
	}
	a.entered = true
	s := &a.slices[a.at]
	if a.c.Filter.Reversed {
		a.emitBoundMarker(s.End, s.EndValues, s.EndSize, a.open)
	} else {
		a.emitBoundMarker(s.Start, s.StartValues, s.StartSize, a.open)
	}
}

// leaveSlice ends the current slice and advances to the next one. If a range deletion is open, it emits a marker that
// closes it at the bound where the read leaves the slice.
func (a *Response) leaveSlice() {
	a.enterSlice()
	s := &a.slices[a.at]
	a.entered = false
	if a.c.Filter.Reversed {
		a.emitBoundMarker(s.Start, s.StartValues, s.StartSize, Live())
		a.at--
	} else {
		a.emitBoundMarker(s.End, s.EndValues, s.EndSize, Live())
		a.at++
	}
}

// emitBoundMarker emits a marker at a slice bound. An empty order means that the slice is unbounded on that side.
func (a *Response) emitBoundMarker(order, values []byte, size int, now Deletion) {
	if now == a.emitted {
		return
	}
	bound := Clustering{Order: order, Values: values}
	if values == nil {
		size = NoSize
	}
	if len(order) == 0 {
		// The slice has no bound on this side, so the marker goes at the end of the partition. It cannot belong at the
		// start, because no range deletion is open there.
		bound.Order, size = []byte{orderAfter}, 0
		if a.c.Filter.Reversed {
			bound.Order = []byte{orderBefore}
		}
	}
	a.change(bound, size, bound.Order[len(bound.Order)-1] == orderAfter, now)
}

// change emits a marker at the given position, which makes next the open range deletion. It does nothing if next is
// already open in the output.
func (a *Response) change(at Clustering, size int, after bool, next Deletion) {
	if next == a.emitted {
		return
	}
	a.marker = Marker{Bound: at, Size: size, AfterPrefix: after, Before: a.emitted, After: next}
	if a.c.Filter.Reversed {
		a.marker.Before, a.marker.After = next, a.emitted
	}
	a.emitted, a.nonEmpty = next, true
	a.counter.addMarker(&a.marker)
	if a.o.Data {
		a.Data = a.e.appendResponseMarker(a.Data, &a.marker)
	}
	if a.singleRow {
		if next.Supersedes(a.cover) {
			a.cover = next
		}
	} else if a.o.Digest {
		a.hashed = a.he.appendResponseMarker(a.hashed, &a.marker)
	}
}

func (e *Encoding) appendResponseMarker(dst []byte, m *Marker) []byte {
	if m.HasValues() {
		return e.AppendMarker(dst, m)
	}
	flags := byte(flagMarker | flagMarkerEdge)
	if !m.Before.IsLive() {
		flags |= flagMarkerBefore
	}
	if !m.After.IsLive() {
		flags |= flagMarkerAfter
	}
	dst = field.AppendBlock(append(dst, flags), m.Bound.Order)
	if !m.Before.IsLive() {
		dst = e.appendDeletion(dst, m.Before)
	}
	if !m.After.IsLive() {
		dst = e.appendDeletion(dst, m.After)
	}
	return dst
}

// row emits a row, and ends the partition if a limit has been reached.
func (a *Response) row(r *Row, hashFrom int) {
	a.nonEmpty = true
	live := a.counter.addRow(r)
	f := &a.c.Filter
	if a.o.Data {
		a.Data = a.e.AppendRow(a.Data, a.data.withoutValues(r, f.Regulars))
	}

	alone := len(a.c.Table.Clustering) == 0 || onlyRow(a.slices, r.Clustering.Order)
	if a.o.Digest {
		out := a.form.digested(r, f.Regulars, a.c.Now)
		a.deleted = a.singleRow && !out.Deletion.IsLive()
		if a.singleRow && isComplete(out, f.Regulars, a.regularsWanted, a.c.Now) {
			key := binaryBlock(a.hashed[hashFrom:])
			a.hashed = a.hashed[:hashFrom+key]
			a.form.out.Deletion, a.form.out.Complex = Live(), nil
			out.Deletion, out.Complex = Live(), nil
			a.rowComplete = true
		}
		a.hashed = a.he.AppendRow(a.hashed, out)
	}

	if live {
		a.rows++
		a.Rows++
	}

	n := a.c.Limits.PerPartition
	if alone || (!(live && a.full()) && !(n > 0 && a.rows >= n) && !a.overLimit()) {
		return
	}

	a.cut = true
	// Close any open range deletion just past the row. The next page reopens it.
	at := append(a.after[:0], r.Clustering.Order...)
	a.after = at
	at[len(at)-1] = orderAfter
	if f.Reversed {
		at[len(at)-1] = orderBefore
	}
	a.change(Clustering{Order: at, Values: r.Clustering.Values}, len(a.c.Table.Clustering), !f.Reversed, Live())
}

// binaryBlock returns the encoded size of the length-prefixed block at the start of b.
func binaryBlock(b []byte) int {
	n, size := types.UnsignedVInt(b)
	return size + int(n)
}

// onlyRow reports whether slices select exactly the row with this order.
func onlyRow(slices []Slice, order []byte) bool {
	if len(slices) != 1 {
		return false
	}
	n := len(order) - 1
	s := &slices[0]
	return len(s.Start) == n+1 && len(s.End) == n+1 && string(s.Start[:n]) == string(order[:n]) &&
		string(s.End[:n]) == string(order[:n])
}

// isComplete reports whether r has a live row marker and a cell for every requested column.
func isComplete(r *Row, mask []bool, wants int, now int64) bool {
	if !r.Liveness.IsLive(now) {
		return false
	}
	have := 0
	for i := range r.Cells {
		c := &r.Cells[i]
		if !wanted(mask, int(c.Column)) {
			continue
		}
		if c.Flags&CounterCell != 0 {
			return false
		}
		have++
	}
	return have >= wants
}

// withoutValues returns r without the values of unrequested columns. Their cells remain, because they may be what makes
// the row live.
func (b *purgedRow) withoutValues(r *Row, mask []bool) *Row {
	if mask == nil || len(r.Cells) == 0 {
		return r
	}
	b.out = *r
	b.cells = append(b.cells[:0], r.Cells...)
	for i := range b.cells {
		if c := &b.cells[i]; !mask[c.Column] && c.Flags&Tombstone == 0 {
			c.Value = nil
		}
	}
	b.out.Cells = b.cells
	return &b.out
}

// digested returns the parts of r that go into the digest, which are those that can affect a read of the requested
// columns. A cell of another column matters only because it keeps the row alive. It is omitted if the row has a live
// marker that is at least as new, because the row then stays alive at least as long without the cell.
func (b *purgedRow) digested(r *Row, mask []bool, now int64) *Row {
	b.out = *r
	if mask == nil {
		return &b.out
	}
	b.cells, b.complex = b.cells[:0], b.complex[:0]
	marked := r.Liveness.IsLive(now)
	for i := range r.Cells {
		c := r.Cells[i]
		if !mask[c.Column] {
			if marked && c.Timestamp <= r.Liveness.Timestamp {
				continue
			}
			c.Value = nil
		}
		b.cells = append(b.cells, c)
	}
	for _, d := range r.Complex {
		if mask[d.Column] || !marked || d.Deletion.Timestamp > r.Liveness.Timestamp {
			b.complex = append(b.complex, d)
		}
	}
	b.out.Cells, b.out.Complex = b.cells, b.complex
	return &b.out
}
