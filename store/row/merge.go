package row

import (
	"bytes"
	"math"
)

// Merge merges several versions of one partition. The result has the newest version of each cell and the winning
// deletions, but no data that a deletion in any source covers.
//
// All sources must have the same key, direction and filter, and each must be normalized: its range tombstones are
// disjoint and it has no data that its own deletions cover. A source that reads a slice must open any range tombstone
// that extends into the slice with a marker before the first row. It may end with a range tombstone open.
//
// A single source is returned as is. Close closes the sources.
func Merge(reversed bool, sources ...Partition) Partition {
	return new(Merger).Reset(reversed, sources)
}

// Deferred is a source of a Merge that is expensive to start. It has neither a partition deletion nor a static row, and
// the merge does not call its Next before it has returned everything that precedes Bound. So a read that ends earlier,
// as at its limit, never starts it.
type Deferred interface {
	Partition
	// Bound returns a Clustering.Order that none of the rows and markers precedes, in the direction of the read.
	Bound() []byte
}

// Seeker is a source of a Merge that can skip rows and markers without decoding them. The merge uses that where a
// deletion from another source covers all of its data.
type Seeker interface {
	Partition
	// MaxTimestamp returns an upper bound for the timestamps of all its data, including deletions. If that is
	// math.MaxInt64, SeekTo is never called.
	MaxTimestamp() int64
	// SeekTo skips some or all of the items that precede a Clustering.Order in the direction of the read. It returns
	// the range deletion that is open before the item that Next will return.
	SeekTo(order []byte) (open Deletion, err error)
}

// MaxTimestampOf returns the MaxTimestamp of a Seeker, and math.MaxInt64 for any other partition.
func MaxTimestampOf(p Partition) int64 {
	if s, ok := p.(Seeker); ok {
		return s.MaxTimestamp()
	}
	return math.MaxInt64
}

// Merger holds the state of a Merge. A reused Merger does not allocate.
type Merger struct {
	reversed  bool
	normalize bool
	key       Key
	deletion  Deletion
	hasStatic bool
	inputs    []input
	heap      []int32 // inputs that are not exhausted, ordered by position
	consumed  []int32 // the inputs whose current row or marker has been used, and which must advance
	open      Deletion

	static RowMerger
	rows   RowMerger
	group  []*Row
	item   Unfiltered
	marker Marker
	from   []Partition
	diff   *RepairDiff // records what each source is missing; may be nil
}

// input is one source of a Merger.
type input struct {
	partition Partition
	item      *Unfiltered
	order     []byte
	open      Deletion
	// deferred is set while the input is in the heap by its Deferred.Bound, and has no current item.
	deferred bool
}

// Reset starts a merge. The result is valid until the next Reset.
func (m *Merger) Reset(reversed bool, sources []Partition) Partition {
	if len(sources) == 1 {
		return sources[0]
	}
	m.normalize = false
	m.begin(reversed, sources)
	return m
}

func (m *Merger) begin(reversed bool, sources []Partition) {
	m.reversed = reversed
	m.from = append(m.from[:0], sources...)
	m.key = Key{}
	m.deletion = Live()
	m.open = Live()
	m.inputs = m.inputs[:0]
	m.heap = m.heap[:0]
	m.consumed = m.consumed[:0]
	m.group = m.group[:0]

	for i, p := range m.from {
		if i == 0 {
			m.key = p.Key()
		}
		if d := p.Deletion(); d.Supersedes(m.deletion) {
			m.deletion = d
		}
		if s := p.StaticRow(); s != nil {
			m.group = append(m.group, s)
		}

		m.inputs = append(m.inputs, input{partition: p, open: Live()})
		if d, ok := p.(Deferred); ok {
			m.inputs[i].order = d.Bound()
			m.inputs[i].deferred = true
			m.heap = pushHeap(m.heap, int32(i), m.less)
			continue
		}
		m.consumed = append(m.consumed, int32(i))
	}

	// The static rows are merged only when the newest partition deletion is known, because one source's deletion covers
	// the static cells of the others.
	m.hasStatic = len(m.group) > 0 && m.static.Merge(m.group, m.deletion) != nil
	if m.diff != nil {
		m.diff.partition(m)
	}
}

// Key implements Partition.
func (m *Merger) Key() Key { return m.key }

// Deletion implements Partition.
func (m *Merger) Deletion() Deletion { return m.deletion }

// StaticRow implements Partition.
func (m *Merger) StaticRow() *Row {
	if !m.hasStatic {
		return nil
	}
	return &m.static.out
}

// Close implements Partition.
func (m *Merger) Close() error {
	var firstErr error
	for _, p := range m.from {
		if err := p.Close(); err != nil && firstErr == nil {
			firstErr = err
		}
	}
	clear(m.from)
	clear(m.inputs)
	m.from = m.from[:0]
	m.inputs = m.inputs[:0]
	m.heap = m.heap[:0]
	m.consumed = m.consumed[:0]
	return firstErr
}

// Next implements Partition.
func (m *Merger) Next() (*Unfiltered, error) {
	for {
		// Inputs advance at the start of the next call, not when their item is used. The row that was returned points
		// into their buffers, which advancing overwrites.
		if err := m.advance(); err != nil {
			return nil, err
		}
		if len(m.heap) == 0 {
			return nil, nil
		}

		active := m.deletion
		if m.open.Supersedes(active) {
			active = m.open
		}
		top := &m.inputs[m.heap[0]]
		if top.isDeletedBy(active) {
			next := m.firstNotDeletedBy(active)
			if next == nil {
				return nil, nil
			}
			// An item at the position of next is still merged with it, so that seeking cannot change the result.
			if !bytes.Equal(top.order, next.order) {
				if err := m.seekTop(next.order); err != nil {
					return nil, err
				}
				continue
			}
		}

		if top.deferred {
			m.pop()
			top.deferred = false
			continue
		}
		m.popGroup()
		first := m.inputs[m.consumed[0]].item
		if first.Marker != nil {
			if m.applyMarkers() {
				m.item = Unfiltered{Marker: &m.marker}
				return &m.item, nil
			}
			continue
		}
		// Even a row that only one source has must be filtered if a deletion is active, because that deletion may come
		// from another source.
		unchanged := len(m.consumed) == 1 && active.IsLive() && !m.normalize
		if unchanged && (m.diff == nil || first.Row.Pieces == nil) { // see RepairDiff.diffPieces
			if m.diff != nil {
				m.diff.row(m, first.Row, first.Row)
				if m.diff.err != nil {
					return nil, m.diff.err
				}
			}
			return first, nil
		}
		m.group = m.group[:0]
		for _, i := range m.consumed {
			m.group = append(m.group, m.inputs[i].item.Row)
		}
		r := m.rows.Merge(m.group, active)
		if m.diff != nil {
			m.diff.row(m, first.Row, r)
			if m.diff.err != nil {
				return nil, m.diff.err
			}
		}
		if r != nil {
			m.item = Unfiltered{Row: r}
			return &m.item, nil
		}
	}
}

// isDeletedBy reports whether the input is a Seeker whose data is all older than a deletion. The comparison is strict,
// because a deletion of its own with the same timestamp could supersede that one.
func (in *input) isDeletedBy(d Deletion) bool {
	return !d.IsLive() && MaxTimestampOf(in.partition) < d.Timestamp
}

// firstNotDeletedBy returns the input that sorts first among the inputs that the active deletion does not cover
// entirely, or nil if they are all exhausted. Only these inputs can end that deletion or have a row that survives it,
// so the merge has nothing to return before that input's item.
func (m *Merger) firstNotDeletedBy(active Deletion) *input {
	first := int32(-1)
	for _, i := range m.heap {
		if (first < 0 || m.less(i, first)) && !m.inputs[i].isDeletedBy(active) {
			first = i
		}
	}
	if first < 0 {
		return nil
	}
	return &m.inputs[first]
}

// seekTop discards the current item of the top input, which must be a Seeker, and skips its items before order.
func (m *Merger) seekTop(order []byte) (err error) {
	top := &m.inputs[m.heap[0]]
	m.pop()
	top.deferred = false

	// A range tombstone that starts among the skipped items may outlast the active deletion. Without it, the rows that
	// it covers in other sources would come back.
	top.open, err = top.partition.(Seeker).SeekTo(order)
	return err
}

// advance moves each input in m.consumed to its next item.
func (m *Merger) advance() error {
	for len(m.consumed) > 0 {
		i := m.consumed[len(m.consumed)-1]
		in := &m.inputs[i]
		u, err := in.partition.Next()
		if err != nil {
			return err
		}
		m.consumed = m.consumed[:len(m.consumed)-1]
		if u == nil {
			// in.open is kept. A source may end with a range tombstone open, and that still covers the rows of the
			// other sources.
			in.item = nil
			continue
		}
		in.item, in.order = u, u.Order()
		m.heap = pushHeap(m.heap, i, m.less)
	}
	return nil
}

// popGroup moves every input whose current item sorts first from m.heap to m.consumed.
func (m *Merger) popGroup() {
	m.pop()
	order := m.inputs[m.consumed[0]].order
	for len(m.heap) > 0 && bytes.Equal(m.inputs[m.heap[0]].order, order) {
		m.pop()
	}
}

// applyMarkers updates the open range deletion of each input in m.consumed, all of which are at a marker with the same
// position. If that changes the newest open deletion over all inputs, it stores a marker for the change in m.marker and
// returns true.
func (m *Merger) applyMarkers() bool {
	at := m.inputs[m.consumed[0]].item.Marker
	for _, i := range m.consumed {
		in := &m.inputs[i]
		mk := in.item.Marker
		in.open = mk.After
		if m.reversed {
			in.open = mk.Before
		}
		// Bounds that sort as equal may differ in their bytes. The choice must not depend on the order of the sources,
		// or replicas with the same data would have different digests.
		if bytes.Compare(mk.Bound.Values, at.Bound.Values) < 0 {
			at = mk
		}
	}

	// All inputs are considered, not only those with a marker here. When the newest deletion ends, an older one that is
	// open in another source applies again.
	now := Live()
	for i := range m.inputs {
		if d := m.inputs[i].open; d.Supersedes(now) && d.Supersedes(m.deletion) {
			now = d
		}
	}
	if m.diff != nil {
		m.diff.applyMarkers(m, at, now)
	}

	if now == m.open {
		return false
	}
	m.marker = Marker{Bound: at.Bound, Size: at.Size, AfterPrefix: at.AfterPrefix, Before: m.open, After: now}
	if m.reversed {
		m.marker.Before, m.marker.After = now, m.open
	}
	m.open = now
	return true
}

func (m *Merger) less(i, j int32) bool {
	d := bytes.Compare(m.inputs[i].order, m.inputs[j].order)
	switch {
	case d != 0:
		return (d < 0) != m.reversed
	case m.inputs[i].deferred != m.inputs[j].deferred:
		// The deferred input may have a marker at its bound, which must be merged with the others there.
		return m.inputs[i].deferred
	}
	return i < j
}

// pop moves the top input of m.heap to m.consumed.
func (m *Merger) pop() {
	m.consumed = append(m.consumed, m.heap[0])
	m.heap = popHeap(m.heap, m.less)
}
