// Package response encodes and decodes what a replica returns for a read command: the rows, a digest of them, or both.
// A replica fills a Response, and the coordinator reads its Data with a Reader.
//
// Data is a series of partitions. Each has its flags, key and bases (see Response.header), its deletion and static row
// if the flags say so, its rows and markers in the order of the read, and an end byte. Rows and markers are encoded as
// in store/row/FORMAT.md.
//
// The package does no I/O, and its types are not safe for concurrent use.
package response

import (
	"bytes"
	"encoding/binary"

	"helenus/internal/budget"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
	"helenus/store/row"
)

// These are the flags of a partition header in a response, and the bytes that end a partition. An end byte cannot be
// confused with the flags of a row or marker.
const (
	flagDeletion = 0x01
	flagStatic   = 0x02

	endComplete = 0x80
	endCut      = 0x81 // the replica may have more rows
)

// Options select what a Response contains and limit its size.
type Options struct {
	Data, Digest bool
	// Selection says what is purged, and limits what is scanned. The limit on tombstones changes neither Data nor Digest.
	Selection row.SelectionOptions
	// BytesMax ends a response early, though never before its first row or range tombstone. Zero means no limit.
	BytesMax int
	// EndsAtMarkers lets a response end at the bound of a range tombstone, and not only after a row. Otherwise nothing
	// limits the size of a run of range tombstones. The reader must then continue by Reader.Resume.
	EndsAtMarkers bool
	// MessageBytesMax fails a read with a *TooLargeError if a row takes Data beyond this size, and beyond
	// Command.RowBytesMax. Zero means no limit.
	MessageBytesMax int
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
	row.TombstoneCount

	command        *row.Command
	opts           Options
	selection      row.Selection
	simpleColumns  bool // only simple regular columns are requested; see plan
	singleRow      bool // simpleColumns is set and exactly one row is requested
	regularsWanted int  // number of regular columns requested; used only if singleRow is set
	parts          int  // partitions with live data

	encoding row.Encoding // encoding of Data
	hashed   []byte       // input of Digest
	he       row.Encoding
	data     scratchRow // scratch row for Data
	form     scratchRow // scratch row for Digest

	// State of the current partition.
	slices      []row.Slice
	after       []byte // buffer for the bound next to a row
	at          int    // index of the current or next slice
	entered     bool
	open        row.Deletion // range deletion open in the input
	emitted     row.Deletion // range deletion open in the output
	deletion    row.Deletion
	rows        int
	nonEmpty    bool         // something has been emitted
	rowComplete bool         // single-row read: the row is complete, so the digest omits all deletions
	cover       row.Deletion // single-row read: the latest range deletion over the row
	deleted     bool         // single-row read: the row has its own deletion, which supersedes cover
	cut         bool
	marker      row.Marker
}

// Reset clears the response for reuse and keeps its buffers.
func (re *Response) Reset() {
	re.Data, re.hashed = re.Data[:0], re.hashed[:0]
	re.Digest = [16]byte{}
	re.More = false
	re.Rows = 0
	re.TombstoneCount = row.TombstoneCount{}
	re.Filtered = 0
	re.command = nil
	re.parts = 0
	re.selection.Clear()
}

// Capacity returns the total capacity of the response's buffers, in bytes.
func (re *Response) Capacity() int { return cap(re.Data) + cap(re.hashed) }

// Write fills the response from ps, the partitions that were read for c. It returns a *TombstonesError if
// the limit on tombstones is exceeded, and a *TooLargeError or budget.ErrNoMemory if c.Memory cannot cover the response.
func (re *Response) Write(ps row.Partitions, c *row.Command, o Options) error {
	re.Reset()
	re.command, re.opts = c, o
	re.selection.Reset(ps, c, o.Selection, &re.TombstoneCount)

	re.plan()
	for !re.full() {
		p, err := re.selection.Next()
		if err != nil {
			return err
		}
		if p == nil {
			re.seal()
			return nil
		}
		if err := re.partition(p); err != nil {
			return err
		}
	}

	// A limit has ended the response. The coordinator may lose some of these rows to other replicas' tombstones, and
	// asks for further partitions only if More is set.
	re.More = true
	re.seal()
	return nil
}

// seal finishes the response and computes its digest.
func (re *Response) seal() {
	re.Filtered = re.selection.Filtered()
	if !re.opts.Digest {
		return
	}
	// More is part of the digest, so that a truncated response cannot match a complete one with the same rows.
	var more byte
	if re.More {
		more = 1
	}
	re.hashed = append(re.hashed, more)
	h1, h2 := token.Murmur3(re.hashed)
	binary.BigEndian.PutUint64(re.Digest[:8], h1)
	binary.BigEndian.PutUint64(re.Digest[8:], h2)
}

func (re *Response) full() bool {
	l := &re.command.Limits
	return (l.Rows > 0 && re.Rows >= l.Rows) || (l.Partitions > 0 && re.parts >= l.Partitions) || re.overLimit()
}

func (re *Response) overLimit() bool {
	if re.selection.ScanLimitReached() {
		return true
	}
	n := len(re.Data)
	if re.opts.Digest {
		n = len(re.hashed) // so that data and digest responses end at the same row
	}
	return re.opts.BytesMax > 0 && n >= re.opts.BytesMax
}

// plan determines whether the command reads a single row and only simple regular columns. The store may serve such a
// read from the newest SSTables alone, once it has found all requested columns (see newest.go in package store).
//
// How much older data a replica sees then depends on its SSTable layout, so that data must not affect the digest. If
// the row has a live marker and all requested columns, the digest therefore omits all deletions. Otherwise it includes
// only the newest of the row, range and partition deletions.
func (re *Response) plan() {
	t, f := re.command.Table, &re.command.Filter
	re.simpleColumns, re.regularsWanted = true, 0
	for i := range t.Statics {
		if row.IsRequested(f.Statics, i) {
			re.simpleColumns = false
		}
	}
	for i, col := range t.Regulars {
		if row.IsRequested(f.Regulars, i) {
			re.regularsWanted++
			re.simpleColumns = re.simpleColumns && !col.IsComplex()
		}
	}
	re.singleRow = false
	if re.simpleColumns && len(f.Slices) == 1 {
		n := len(t.Clustering)
		s := &f.Slices[0]
		re.singleRow = n == 0 || (s.StartSize == n && s.EndSize == n && bytes.Equal(s.StartValues, s.EndValues))
	}
}

func (re *Response) partition(p row.Partition) error {
	dataFrom, hashFrom := len(re.Data), len(re.hashed)
	if err := re.coverRow(p.StaticRow(), re.command.Filter.Statics); err != nil {
		return err
	}

	re.begin(p)
	parts := re.parts
	for more := true; more && !re.cut; {
		u, err := p.Next()
		if err != nil {
			return err
		}
		if u == nil {
			break
		}

		if err := re.coverRow(u.Row, re.command.Filter.Regulars); err != nil {
			return err
		}
		more = re.emit(u, hashFrom)
		if err := re.selection.CheckTombstones(); err != nil {
			return err
		}
		// The response cannot end early for lack of memory, because all replicas must end their responses at the same
		// row.
		if !re.command.Memory.Cover(len(re.Data) + len(re.hashed)) {
			return budget.ErrNoMemory
		}
	}

	if err := re.checkMessage(len(re.Data)); err != nil {
		return err
	}

	// The input may end while a range deletion is open. It must be emitted and closed in each remaining slice, where
	// other replicas may have rows that it covers.
	for !re.cut && re.inSlices() {
		re.leaveSlice()
	}
	if re.rows > 0 && re.parts == parts {
		re.parts++
	}

	// Leave out a partition that has nothing to report. At the scan limit keep it, because its key tells the
	// coordinator how far the scan got.
	if !re.nonEmpty && !re.selection.ScanLimitReached() {
		re.Data, re.hashed = re.Data[:dataFrom], re.hashed[:hashFrom]
		return nil
	}

	end := byte(endComplete)
	if re.cut {
		end = endCut
	}
	if re.opts.Data {
		re.Data = append(re.Data, end)
	}
	if re.opts.Digest {
		if d := re.digestDeletion(); !d.IsLive() {
			re.hashed = re.he.AppendDeletion(re.hashed, d)
		}
		// The digest includes whether the partition was cut. Otherwise a response that stopped at the scan limit could
		// match a complete one, and the remaining rows might never be fetched.
		re.hashed = append(re.hashed, end)
	}
	return nil
}

// coverRow claims the memory for the encodings of a large row before they are built. r may be nil.
func (re *Response) coverRow(r *row.Row, mask []bool) error {
	if r == nil {
		return nil
	}
	size := row.ContentBytes(r.Cells, mask)
	if size < row.LargeBytes {
		return nil
	}
	if re.opts.Data {
		if err := re.checkMessage(len(re.Data) + size); err != nil {
			return err
		}
		if re.opts.Digest {
			size *= 2
		}
	}
	return re.command.CoverRow(len(re.Data)+len(re.hashed), size)
}

// checkMessage returns an error if Data of the given size could not be sent.
func (re *Response) checkMessage(size int) error {
	if limit := max(re.opts.MessageBytesMax, re.command.RowBytesMax); re.opts.MessageBytesMax > 0 && size > limit {
		return &row.TooLargeError{Table: re.command.Table.QualifiedName(), Bytes: size, LimitBytes: limit}
	}
	return nil
}

// digestDeletion returns the deletion that is added to the digest at the end of a partition. Normally that is the
// partition deletion. Single-row reads follow different rules; see Response.plan.
func (re *Response) digestDeletion() row.Deletion {
	switch {
	case re.rowComplete || re.deleted:
		return row.Live()
	case re.singleRow && re.cover.Supersedes(re.deletion):
		return re.cover
	}
	return re.deletion
}

// begin writes the partition header and the static row.
func (re *Response) begin(p row.Partition) {
	f := re.command.FilterFor(p.Key(), re.slices)
	// The slices may be the command's own. They are copied, because normalizeBounds changes them.
	re.slices = append(re.slices[:0], f.Slices...)
	re.normalizeBounds(f.Reversed)
	re.at = 0
	re.entered = false
	re.open = row.Live()
	re.emitted = row.Live()
	if f.Reversed {
		re.at = len(re.slices) - 1
	}

	re.deletion = p.Deletion()
	re.rows = 0
	re.rowComplete = false
	re.cut = false
	re.cover = row.Live()
	re.deleted = false
	static := p.StaticRow()
	// A partition deletion is sent even if the partition has no rows here, because other replicas may still have the
	// rows that it covers.
	re.nonEmpty = !re.deletion.IsLive() || static != nil

	re.encoding, re.he = row.Encoding{Table: re.command.Table}, row.Encoding{Table: re.command.Table}
	if re.opts.Data {
		re.encoding.Timestamp, re.encoding.LocalTime = re.selection.Bases(p)
		re.header(p.Key(), static)
	}
	if re.opts.Digest {
		re.hashed = field.AppendBlock(re.hashed, p.Key().Bytes)
	}

	if static == nil {
		return
	}
	if re.selection.CountRow(static) {
		re.parts++
	}
	if re.opts.Data {
		re.Data = re.encoding.AppendRow(re.Data, re.data.withoutValues(static, re.command.Filter.Statics))
	}
	if re.opts.Digest {
		re.hashed = re.he.AppendRow(re.hashed, re.form.digested(static, re.command.Filter.Statics, re.command.Now))
	}
}

// normalizeBounds handles a slice that starts at a row, as it does when a page resumes after that row. It replaces the
// start with the position just past the row, in the direction of the read, because a marker can lie only between rows.
func (re *Response) normalizeBounds(reversed bool) {
	for i := range re.slices {
		s := &re.slices[i]
		end := &s.Start
		with := byte(row.OrderAfter)
		if reversed {
			end, with = &s.End, row.OrderBefore
		}
		if n := len(*end); n > 0 && (*end)[n-1] == row.OrderRow {
			re.after = append(re.after[:0], *end...)
			re.after[n-1] = with
			*end = re.after
		}
	}
}

func (re *Response) header(k row.Key, static *row.Row) {
	var flags byte
	if !re.deletion.IsLive() {
		flags |= flagDeletion
	}
	if static != nil {
		flags |= flagStatic
	}
	re.Data = field.AppendBlock(append(re.Data, flags), k.Bytes)
	re.Data = types.AppendVInt(types.AppendVInt(re.Data, re.encoding.Timestamp), re.encoding.LocalTime)
	if flags&flagDeletion != 0 {
		re.Data = re.encoding.AppendDeletion(re.Data, re.deletion)
	}
}

func (re *Response) inSlices() bool { return re.at >= 0 && re.at < len(re.slices) }

// emit emits a row or marker if it is inside the slices. It returns false once u is past the last slice.
func (re *Response) emit(u *row.Unfiltered, hashFrom int) bool {
	order := u.Order()
	reversed := re.command.Filter.Reversed
	for re.inSlices() && re.pastSlice(order) {
		re.leaveSlice()
	}
	if !re.inSlices() {
		return false
	}

	near := re.slices[re.at].Start
	if reversed {
		near = re.slices[re.at].End
	}
	inside := len(near) == 0 || ((bytes.Compare(order, near) > 0) != reversed && !bytes.Equal(order, near))
	if inside {
		re.enterSlice()
	}

	if m := u.Marker; m != nil {
		// Markers outside the slices are not emitted, but must be followed. A range deletion that starts before a slice
		// still covers rows inside it.
		re.open = m.After
		if reversed {
			re.open = m.Before
		}
		if inside {
			re.emitMarker(m)
		}
		return true
	}

	if inside {
		re.emitRow(u.Row, hashFrom)
	}
	return true
}

// emitMarker emits a marker that is inside the current slice, and ends the partition there if a limit has been reached.
func (re *Response) emitMarker(m *row.Marker) {
	next := re.open
	// The reader learns where to resume from the last marker, so that must close a range deletion and have clustering
	// values. The next page opens the following range deletion at the same position.
	canEnd := re.opts.EndsAtMarkers && !re.emitted.IsLive() && m.HasValues() && m.Size > 0
	if canEnd && re.overLimit() {
		next = row.Live()
		re.cut = true
	}
	re.change(m.Bound, m.Size, m.AfterPrefix, next)
}

// pastSlice reports whether order is past the current slice, in the direction of the read.
func (re *Response) pastSlice(order []byte) bool {
	s := &re.slices[re.at]
	if re.command.Filter.Reversed {
		return len(s.Start) > 0 && bytes.Compare(order, s.Start) <= 0
	}
	return len(s.End) > 0 && bytes.Compare(order, s.End) >= 0
}

// enterSlice is called when the read is inside the current slice. If a range deletion is open at the bound where the
// read entered the slice, it emits a marker there. It does nothing after the first call for a slice.
func (re *Response) enterSlice() {
	if re.entered {
		return
	}
	re.entered = true
	s := &re.slices[re.at]
	if re.command.Filter.Reversed {
		re.emitBoundMarker(s.End, s.EndValues, s.EndSize, re.open)
	} else {
		re.emitBoundMarker(s.Start, s.StartValues, s.StartSize, re.open)
	}
}

// leaveSlice ends the current slice and advances to the next one. If a range deletion is open, it emits a marker that
// closes it at the bound where the read leaves the slice.
func (re *Response) leaveSlice() {
	re.enterSlice()
	s := &re.slices[re.at]
	re.entered = false
	if re.command.Filter.Reversed {
		re.emitBoundMarker(s.Start, s.StartValues, s.StartSize, row.Live())
		re.at--
	} else {
		re.emitBoundMarker(s.End, s.EndValues, s.EndSize, row.Live())
		re.at++
	}
}

// emitBoundMarker emits a marker at a slice bound. An empty order means that the slice is unbounded on that side.
func (re *Response) emitBoundMarker(order, values []byte, size int, now row.Deletion) {
	if now == re.emitted {
		return
	}
	bound := row.Clustering{Order: order, Values: values}
	if values == nil {
		size = row.NoSize
	}
	if len(order) == 0 {
		// The slice has no bound on this side, so the marker goes at the end of the partition. It cannot belong at the
		// start, because no range deletion is open there.
		bound.Order, size = []byte{row.OrderAfter}, 0
		if re.command.Filter.Reversed {
			bound.Order = []byte{row.OrderBefore}
		}
	}
	re.change(bound, size, bound.Order[len(bound.Order)-1] == row.OrderAfter, now)
}

// change emits a marker at the given position, which makes next the open range deletion. It does nothing if next is
// already open in the output.
func (re *Response) change(at row.Clustering, size int, after bool, next row.Deletion) {
	if next == re.emitted {
		return
	}
	re.marker = row.Marker{Bound: at, Size: size, AfterPrefix: after, Before: re.emitted, After: next}
	if re.command.Filter.Reversed {
		re.marker.Before, re.marker.After = next, re.emitted
	}
	re.emitted, re.nonEmpty = next, true
	re.selection.CountMarker(&re.marker)
	if re.opts.Data {
		re.Data = re.encoding.AppendTrimmedMarker(re.Data, &re.marker)
	}
	if re.singleRow {
		if next.Supersedes(re.cover) {
			re.cover = next
		}
	} else if re.opts.Digest {
		re.hashed = re.he.AppendTrimmedMarker(re.hashed, &re.marker)
	}
}

// emitRow emits a row, and ends the partition if a limit has been reached.
func (re *Response) emitRow(r *row.Row, hashFrom int) {
	re.nonEmpty = true
	live := re.selection.CountRow(r)
	f := &re.command.Filter
	if re.opts.Data {
		re.Data = re.encoding.AppendRow(re.Data, re.data.withoutValues(r, f.Regulars))
	}

	alone := len(re.command.Table.Clustering) == 0 || onlyRow(re.slices, r.Clustering.Order)
	if re.opts.Digest {
		out := re.form.digested(r, f.Regulars, re.command.Now)
		re.deleted = re.singleRow && !out.Deletion.IsLive()
		if re.singleRow && isComplete(out, f.Regulars, re.regularsWanted, re.command.Now) {
			key := binaryBlock(re.hashed[hashFrom:])
			re.hashed = re.hashed[:hashFrom+key]
			re.form.out.Deletion = row.Live()
			re.form.out.Complex = nil
			out.Deletion = row.Live()
			out.Complex = nil
			re.rowComplete = true
		}
		re.hashed = re.he.AppendRow(re.hashed, out)
	}

	if live {
		re.rows++
		re.Rows++
	}

	if alone {
		return
	}
	perPartition := re.command.Limits.PerPartition
	isFull := live && re.full()
	atPartitionLimit := perPartition > 0 && re.rows >= perPartition
	if !isFull && !atPartitionLimit && !re.overLimit() {
		return
	}

	re.cut = true
	// Close any open range deletion just past the row. The next page reopens it.
	at := append(re.after[:0], r.Clustering.Order...)
	re.after = at
	at[len(at)-1] = row.OrderAfter
	if f.Reversed {
		at[len(at)-1] = row.OrderBefore
	}
	re.change(
		row.Clustering{Order: at, Values: r.Clustering.Values},
		len(re.command.Table.Clustering),
		!f.Reversed,
		row.Live(),
	)
}

// binaryBlock returns the encoded size of the length-prefixed block at the start of b.
func binaryBlock(b []byte) int {
	n, size := types.UnsignedVInt(b)
	return size + int(n)
}

// onlyRow reports whether slices select exactly the row with this order.
func onlyRow(slices []row.Slice, order []byte) bool {
	if len(slices) != 1 {
		return false
	}
	n := len(order) - 1
	s := &slices[0]
	return len(s.Start) == n+1 && len(s.End) == n+1 && string(s.Start[:n]) == string(order[:n]) &&
		string(s.End[:n]) == string(order[:n])
}

// isComplete reports whether r has a live row marker and a cell for every requested column.
func isComplete(r *row.Row, mask []bool, wants int, now int64) bool {
	if !r.Liveness.IsLive(now) {
		return false
	}
	have := 0
	for i := range r.Cells {
		c := &r.Cells[i]
		if !row.IsRequested(mask, int(c.Column)) {
			continue
		}
		if c.Flags&row.CounterCell != 0 {
			return false
		}
		have++
	}
	return have >= wants
}

// scratchRow holds a changed copy of a row, until the next copy is made.
type scratchRow struct {
	out     row.Row
	cells   []row.Cell
	complex []row.ComplexDeletion
}

// withoutValues returns r without the values of unrequested columns. Their cells remain, because they may be what makes
// the row live.
func (s *scratchRow) withoutValues(r *row.Row, mask []bool) *row.Row {
	if mask == nil || len(r.Cells) == 0 {
		return r
	}
	s.out = *r
	s.cells = append(s.cells[:0], r.Cells...)
	for i := range s.cells {
		if c := &s.cells[i]; !mask[c.Column] && c.Flags&row.Tombstone == 0 {
			c.Value = nil
		}
	}
	s.out.Cells = s.cells
	return &s.out
}

// digested returns the parts of r that go into the digest: the parts that can affect a read of the requested columns. A
// cell of another column matters only because it keeps the row alive. It is omitted if the row has a live marker that
// is at least as new, because the row then stays alive at least as long without the cell.
func (s *scratchRow) digested(r *row.Row, mask []bool, now int64) *row.Row {
	s.out = *r
	if mask == nil {
		return &s.out
	}
	s.cells, s.complex = s.cells[:0], s.complex[:0]
	marked := r.Liveness.IsLive(now)
	for i := range r.Cells {
		c := r.Cells[i]
		if !mask[c.Column] {
			if marked && c.Timestamp <= r.Liveness.Timestamp {
				continue
			}
			c.Value = nil
		}
		s.cells = append(s.cells, c)
	}
	for _, d := range r.Complex {
		if mask[d.Column] || !marked || d.Deletion.Timestamp > r.Liveness.Timestamp {
			s.complex = append(s.complex, d)
		}
	}
	s.out.Cells, s.out.Complex = s.cells, s.complex
	return &s.out
}
