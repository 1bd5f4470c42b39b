package memtable

import (
	"bytes"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// largeReader presents a large record as a row.Partition. It reads a snapshot: only the versions up to the sequence
// number that the record had when the read began. It interleaves the record's lists of rows and markers, and omits the
// data that deletions cover.
type largeReader struct {
	encoding row.Encoding
	key      row.Key
	sequence uint64
	deletion row.Deletion
	rows     list
	marks    list
	static   *row.Row

	meter    *row.Meter
	piece    int // see row.Filter.PieceBytes
	slices   []row.Slice
	reversed bool
	slice    int // index of the current or next slice
	inside   bool
	row      ref // the next row node in read order; mark is the next marker node
	mark     ref
	lastMark ref          // the last marker returned or skipped
	open     row.Deletion // the range deletion open after lastMark, in read order

	versions  []row.Scratch // of the current row
	ofStatic  []row.Scratch // of the static row, whose Pieces outlive the other rows
	group     []*row.Row
	merge     row.RowMerger // merges a row's versions
	under     row.RowMerger // applies the open deletion
	statics   row.RowMerger
	staticCut row.RowMerger
	marker    row.Marker
	item      row.Unfiltered
}

// snapshot copies a record's header; the caller holds the shard's lock.
func (r *largeReader) snapshot(a *arena, record []byte, t *schema.Table, prefix uint64, f row.Filter) (static ref) {
	r.encoding = row.Encoding{
		Table:     t,
		Timestamp: i64(record, recordBase),
		LocalTime: i64(record, recordLocal),
		Form:      row.Bare,
	}
	r.key = row.Key{Prefix: prefix, Bytes: recordKey(record)}
	r.sequence = uint64(i64(record, largeSequence))
	r.deletion = getDeletion(record[largeDeletion:])
	r.rows = list{a, ref(i64(record, largeRows))}
	r.marks = list{a, ref(i64(record, largeMarkers))}
	r.static = nil
	r.meter = f.Meter
	r.piece = f.PieceBytes
	r.slices = f.Slices
	r.reversed = f.Reversed
	r.slice = 0
	if r.reversed {
		r.slice = len(r.slices) - 1
	}
	r.inside = false
	r.row = 0
	r.mark = 0
	r.lastMark = 0
	r.open = row.Live()
	return ref(i64(record, largeStatic))
}

// readStatic reads the static row. It is called after the shard's lock is released.
func (r *largeReader) readStatic(n ref) error {
	s, err := r.read(n, &r.statics, &r.ofStatic)
	if s != nil {
		s = r.staticCut.Under(s, r.deletion)
	}
	r.static = s
	return err
}

// read merges the visible versions of a row node. It returns nil if there are none.
func (r *largeReader) read(n ref, m *row.RowMerger, versions *[]row.Scratch) (*row.Row, error) {
	r.group = r.group[:0]
	// The lists are read without the lock. Versions after r.sequence are ignored, or the read could see some rows of a
	// concurrent update and not the others.
	for v := r.rows.newest(n, r.sequence); v != 0; v = r.rows.base(v) {
		if len(r.group) == len(*versions) {
			// Grow the slice into a new array, and leave the old one as it is. The rows that were already decoded point
			// into it.
			*versions = append(slices.Clip(*versions), row.Scratch{})
		}

		data := r.rows.data(v)
		scratch := &(*versions)[len(r.group)]
		scratch.Meter, scratch.PieceBytes = r.meter, r.piece
		u, rest, err := r.encoding.Read(data, scratch)
		if err == nil && u.Row.Pieces == nil {
			err = r.meter.Spend(row.Work(len(data) - len(rest)))
		}
		if err != nil {
			return nil, err
		}

		u.Row.Clustering = r.rows.clustering(n)
		r.group = append(r.group, u.Row)
	}

	switch {
	case len(r.group) == 0:
		return nil, nil
	case len(r.group) == 1:
		if !hasContent(r.group[0]) {
			return nil, nil
		}
		return r.group[0], nil
	}
	return m.Merge(r.group, row.Live()), nil
}

func (r *largeReader) Key() row.Key           { return r.key }
func (r *largeReader) Deletion() row.Deletion { return r.deletion }
func (r *largeReader) StaticRow() *row.Row    { return r.static }

// step returns the node after n in read order.
func (r *largeReader) step(l list, n ref) ref {
	if r.reversed {
		return l.prev(n)
	}
	return l.next(n, 0)
}

// ahead reports whether order a comes before b in the direction of the read.
func (r *largeReader) ahead(a, b []byte) bool {
	d := bytes.Compare(a, b)
	return (d < 0 && !r.reversed) || (d > 0 && r.reversed)
}

// ends returns the current slice's bounds in read order.
func (r *largeReader) ends() (near, far []byte) {
	s := &r.slices[r.slice]
	if r.reversed {
		return s.End, s.Start
	}
	return s.Start, s.End
}

// Next implements row.Partition.
func (r *largeReader) Next() (*row.Unfiltered, error) {
	for {
		if !r.inside {
			if r.slice < 0 || r.slice >= len(r.slices) {
				return r.closeOpenDeletion()
			}
			if u, err := r.enterSlice(); u != nil || err != nil {
				return u, err
			}
		}

		n, isMark := r.nearest()
		if n == 0 {
			r.inside = false
			r.slice++
			if r.reversed {
				r.slice -= 2
			}
			continue
		}

		if isMark {
			r.mark = r.step(r.marks, n)
			if err := r.meter.Spend(1); err != nil {
				return nil, err
			}
			if u, err := r.applyMarker(n); u != nil || err != nil {
				return u, err
			}
			continue
		}

		r.row = r.step(r.rows, n)
		r.rows.arena.prefetch(r.row)
		out, err := r.read(n, &r.merge, &r.versions)
		if err != nil {
			return nil, err
		}

		// The lists still hold rows that later deletions cover. They must be filtered here, because row.Merge returns a
		// single source as it is, and a VisibleRows does not apply deletions.
		if active := newerDeletion(r.deletion, r.open); out != nil && !active.IsLive() {
			out = r.under.Under(out, active)
		}
		if out != nil {
			r.item = row.Unfiltered{Row: out}
			return &r.item, nil
		}
	}
}

// nearest returns the next row or marker within the slice; 0 when it ends.
func (r *largeReader) nearest() (n ref, isMark bool) {
	var order []byte
	if r.row != 0 {
		n, order = r.row, r.rows.order(r.row)
	}
	if r.mark != 0 {
		if o := r.marks.order(r.mark); n == 0 || r.ahead(o, order) {
			n = r.mark
			order = o
			isMark = true
		}
	}
	if _, far := r.ends(); n != 0 && len(far) > 0 && !r.ahead(order, far) {
		return 0, false
	}
	return n, isMark
}

// enterSlice seeks to the first row of the slice. If a range deletion extends into the slice, it returns the marker
// that opened it. It may first return a marker that closes the deletion of the previous slice. It returns nil if no
// marker is needed.
func (r *largeReader) enterSlice() (*row.Unfiltered, error) {
	r.inside = true
	near, _ := r.ends()
	r.row = r.seek(r.rows, near)

	edge := ref(0)
	if len(near) > 0 {
		// Find the last marker at or before the bound.
		if r.reversed {
			edge = r.marks.from(near)
		} else if edge = r.marks.find(near, nil); edge == 0 {
			edge = r.marks.before(near)
		}
	}

	// A node that was removed, or added after the snapshot, does not record which deletion is open. Stopping at such a
	// node would miss a range deletion that starts earlier and covers the slice.
	for edge != 0 && !r.exists(edge) {
		if r.reversed {
			edge = r.marks.next(edge, 0)
		} else {
			edge = r.marks.prev(edge)
		}
	}

	// One marker can precede several slices. It is applied only if the read has not passed it yet, because the output
	// must not go back to an earlier position.
	if edge != 0 && (r.lastMark == 0 || r.ahead(r.marks.order(r.lastMark), r.marks.order(edge))) {
		if !r.open.IsLive() && r.nextMarker() != edge {
			// The deletion that was open in the previous slice ends before edge. Left open, it would also cover the
			// rows in between, and read repair would delete them. The next call enters the slice again.
			r.inside = false
			return r.closeOpenDeletion()
		}
		r.mark = r.step(r.marks, edge)
		return r.applyMarker(edge)
	}

	if r.lastMark != 0 {
		r.mark = r.step(r.marks, r.lastMark)
	} else {
		r.mark = r.seek(r.marks, nil)
	}
	return nil, nil
}

// seek returns the first node that lies past the given bound, in the direction of the read. An empty bound means the
// start of the list.
func (r *largeReader) seek(l list, near []byte) ref {
	switch {
	case len(near) == 0 && r.reversed:
		return l.last()
	case len(near) == 0:
		return l.next(l.head, 0)
	case r.reversed:
		return l.before(near)
	}
	if n := l.find(near, nil); n != 0 {
		return l.next(n, 0) // The bound is a row itself, as when a page resumes. That row is excluded.
	}
	return l.from(near)
}

func (r *largeReader) exists(n ref) bool {
	v := r.marks.newest(n, r.sequence)
	return v != 0 && len(r.marks.data(v)) > 0
}

// applyMarker advances past the marker node n and returns the marker to yield for it. It returns nil if the node has
// been removed, or if the open range deletion does not change there because the partition deletion supersedes it.
func (r *largeReader) applyMarker(n ref) (*row.Unfiltered, error) {
	if !r.exists(n) {
		return nil, nil
	}
	r.scratchOne()
	u, _, err := r.encoding.Read(r.marks.data(r.marks.newest(n, r.sequence)), &r.versions[0])
	if err != nil {
		return nil, err
	}
	r.lastMark = n
	now := u.Marker.After
	if r.reversed {
		now = u.Marker.Before
	}
	// A source must not return a range tombstone that its own partition deletion covers; see row.Merge. Replicas with
	// the same data would otherwise have different digests.
	if !now.Supersedes(r.deletion) {
		now = row.Live()
	}
	return r.change(n, now), nil
}

func (r *largeReader) scratchOne() {
	if len(r.versions) == 0 {
		r.versions = append(r.versions, row.Scratch{})
	}
}

// change makes next the open range deletion, and returns a marker for that change at the position of node n. It returns
// nil if next is already the open deletion.
func (r *largeReader) change(n ref, next row.Deletion) *row.Unfiltered {
	if next == r.open {
		return nil
	}
	size, after := r.marks.side(n)
	r.marker = row.Marker{Bound: r.marks.clustering(n), Size: size, AfterPrefix: after, Before: r.open, After: next}
	if r.reversed {
		r.marker.Before, r.marker.After = next, r.open
	}
	r.open = next
	r.item = row.Unfiltered{Marker: &r.marker}
	return &r.item
}

// closeOpenDeletion is called after a slice. If a range deletion is still open, it returns a marker that closes it. The
// marker lies at the next marker node, not at the bound of the slice. It returns nil if no deletion is open or no
// marker node follows.
func (r *largeReader) closeOpenDeletion() (*row.Unfiltered, error) {
	if r.open.IsLive() {
		return nil, nil
	}
	if n := r.nextMarker(); n != 0 {
		return r.change(n, row.Live()), nil
	}
	r.open = row.Live()
	return nil, nil
}

// nextMarker returns the first marker node after r.lastMark that has not been removed, or 0 if there is none.
func (r *largeReader) nextMarker() ref {
	n := r.step(r.marks, r.lastMark)
	for n != 0 && !r.exists(n) {
		n = r.step(r.marks, n)
	}
	return n
}

// Close implements row.Partition.
func (r *largeReader) Close() error { return nil }
