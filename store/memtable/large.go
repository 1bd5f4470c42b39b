package memtable

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"

	"helenus/internal/bufpool"
	"helenus/store/row"
)

// largeWriter applies updates to large partitions. The caller must hold the shard's lock.
type largeWriter struct {
	shard    *shard
	record   []byte
	encoding row.Encoding
	sequence uint64
	rows     list
	marks    list

	// merges are used alternately, because the result of one merge is an input of the next and must stay valid.
	merges  [2]row.RowMerger
	group   [2]*row.Row
	scratch row.Scratch
	data    []byte
	from    row.Arena // the marker that opened a range
	marker  row.Marker
	start   row.Marker
	preds   preds

	pieceBytes int // see Options.PieceBytes
}

// newLarge returns an empty large record.
func (w *largeWriter) newLarge(key []byte, base, local int64) (ref, []byte) {
	a := &w.shard.arena
	r, b := a.alloc(largeKey + len(key))
	b[0] = kindLarge
	binary.LittleEndian.PutUint16(b[recordKeyLen:], uint16(len(key)))
	copy(b[largeKey:], key)
	setI64(b, recordLeast, emptyStats().MinTimestamp)
	setI64(b, largeGreatest, emptyStats().MaxTimestamp)
	setI64(b, recordBase, base)
	setI64(b, recordLocal, local)
	putDeletion(b[largeDeletion:], row.Live())
	w.resetLists(b)
	return r, b
}

// resetLists gives a large record new, empty lists of rows and markers and an empty static row. Reads in progress keep
// using the old ones.
func (w *largeWriter) resetLists(record []byte) {
	a := &w.shard.arena
	setI64(record, largeRows, int64(newList(a).head))
	setI64(record, largeMarkers, int64(newList(a).head))
	setI64(record, largeStatic, int64(newNode(a, 0, row.Clustering{}, 0, false)))
	setI64(record, largeLiveMarks, 0) // also clears largeDeadMarks
}

// apply merges the partition p into a large record. Everything that it writes carries the record's next sequence
// number, which readers ignore until apply stores that number in the record's header. Readers therefore see the whole
// update or none of it.
func (w *largeWriter) apply(record []byte, e row.Encoding, p row.Partition, st *Stats) error {
	w.record, w.encoding = record, e
	w.encoding.Timestamp = i64(record, recordBase)
	w.encoding.LocalTime = i64(record, recordLocal)
	w.encoding.Form = row.Bare
	w.sequence = uint64(i64(record, largeSequence)) + 1

	a := &w.shard.arena
	if d := p.Deletion(); d.Supersedes(getDeletion(record[largeDeletion:])) {
		if i64(record, largeGreatest) < d.Timestamp {
			w.resetLists(record) // the deletion shadows everything in the partition
		}
		putDeletion(record[largeDeletion:], d)
	}

	w.rows = list{a, ref(i64(record, largeRows))}
	w.marks = list{a, ref(i64(record, largeMarkers))}
	if s := p.StaticRow(); s != nil {
		if err := w.row(ref(i64(record, largeStatic)), s); err != nil {
			return err
		}
	}

	open := row.Live()
	for {
		u, err := p.Next()
		if err != nil {
			return err
		}
		if u == nil {
			break
		}

		if u.Row != nil {
			if err := w.putRow(u.Row); err != nil {
				return err
			}
			continue
		}

		if !open.IsLive() {
			w.deleteRange(&w.start, u.Marker, open)
		}
		open = u.Marker.After
		w.from.Reset()
		w.from.Marker(&w.start, u.Marker)
	}

	w.compactMarks()
	setI64(record, largeSequence, int64(w.sequence))
	setI64(record, recordLeast, min(i64(record, recordLeast), st.MinTimestamp))
	setI64(record, largeGreatest, max(i64(record, largeGreatest), st.MaxTimestamp))
	return nil
}

// height returns a random skiplist node height, with a probability of 1/4 for each extra level. It uses Marsaglia's
// xorshift, since the quality of the randomness affects only speed.
func (w *largeWriter) height() int {
	x := w.shard.random
	x ^= x << 13
	x ^= x >> 7
	x ^= x << 17
	w.shard.random = x
	h := 1
	for ; x&3 == 0 && h < heightMax; x >>= 2 {
		h++
	}
	return h
}

// rowKey identifies a row, except for collisions, by its list and the hash of its clustering.
type rowKey struct {
	list ref
	hash uint64
}

// rowKeyBytes is the memory of an entry of shard.updated, in a map that is half full.
const rowKeyBytes = 48

var rowSeed = maphash.MakeSeed()

// findRow is like list.findForInsert, but sets w.preds only if the row is not found.
func (w *largeWriter) findRow(order []byte) ref {
	w.rows.arena.prefetch(w.rows.head) // while the map is searched
	key := rowKey{w.rows.head, maphash.Bytes(rowSeed, order)}
	known := w.shard.updated[key]
	if known != 0 && bytes.Equal(w.rows.order(known), order) {
		return known
	}
	n := w.rows.findForInsert(order, &w.preds)
	if n != 0 && known == 0 {
		if w.shard.updated == nil {
			w.shard.updated = map[rowKey]ref{}
		}
		w.shard.updated[key] = n
		w.shard.arena.charge(rowKeyBytes)
	}
	return n
}

func (w *largeWriter) putRow(r *row.Row) error {
	n := w.findRow(r.Clustering.Order)
	if n != 0 {
		return w.row(n, r)
	}
	n = newNode(w.rows.arena, w.height(), r.Clustering, 0, false)
	if err := w.row(n, r); err != nil {
		return err
	}
	w.rows.link(n, &w.preds)
	return nil
}

// row adds r to node n as the newest version of its row. A version may hold only a change, and refer to an older
// version (its base) that readers must merge with it. To keep these chains short, row first merges r with the preceding
// versions for as long as they are at most twice its size. Both the length of a chain and the number of times that a
// byte is copied are then logarithmic in the size of the row.
func (w *largeWriter) row(n ref, r *row.Row) error {
	w.data = w.encoding.AppendRow(w.data[:0], r)
	base := w.rows.arena.load(n)
	merger := 0
	for base != 0 && len(w.rows.data(base)) <= 2*len(w.data) {
		below := w.rows.data(base)
		if len(below) > w.pieceBytes {
			return w.mergeInPieces(n, base)
		}
		u, _, err := w.encoding.Read(below, &w.scratch)
		if err != nil {
			return err
		}
		u.Row.Clustering = r.Clustering
		w.group = [2]*row.Row{u.Row, r}
		r = w.merges[merger].Merge(w.group[:], row.Live())
		merger ^= 1
		w.data = w.encoding.AppendRow(w.data[:0], r)
		w.shard.stats.Wasted += int64(len(below) + versionData)
		base = w.rows.base(base)
	}
	w.rows.push(n, w.sequence, base, w.data)
	return nil
}

// mergeInPieces continues largeWriter.row, whose result so far is in w.data, once the versions from base on are too
// large to be decoded as a whole. It merges them in one pass, and so has to assume that none overwrites another.
func (w *largeWriter) mergeInPieces(n, base ref) error {
	versions := [][]byte{w.data}
	size := len(w.data)
	for ; base != 0 && len(w.rows.data(base)) <= 2*size; base = w.rows.base(base) {
		below := w.rows.data(base)
		versions = append(versions, below)
		size = size + len(below)
		w.shard.stats.Wasted += int64(len(below) + versionData)
	}
	rows := make([]*row.Row, len(versions))
	for i, b := range versions {
		u, _, err := w.encoding.Read(b, &row.Scratch{PieceBytes: w.pieceBytes})
		if err != nil {
			return err
		}
		rows[i] = u.Row
	}
	merged := new(row.RowMerger).Merge(rows, row.Live())
	data, err := w.encoding.AppendPieces(bufpool.Get(size+size/8), merged)
	if err == nil {
		w.rows.push(n, w.sequence, base, data)
	}
	bufpool.Put(data)
	return err
}

// markAt returns the range deletions that are open before and after the marker node n, including the changes of the
// current update. ok is false if the marker has been removed.
func (w *largeWriter) markAt(n ref) (before, after row.Deletion, ok bool) {
	v := w.marks.newest(n, w.sequence)
	if v == 0 || len(w.marks.data(v)) == 0 {
		return row.Live(), row.Live(), false
	}
	u, _, err := w.encoding.Read(w.marks.data(v), &w.scratch)
	if err != nil {
		return row.Live(), row.Live(), false
	}
	return u.Marker.Before, u.Marker.After, true
}

// deleteRange applies the range deletion d between two bounds. It adds a marker at each bound and updates the markers
// in between, so that wherever d overlaps an existing range deletion, the newer of the two is open.
func (w *largeWriter) deleteRange(start, end *row.Marker, d row.Deletion) {
	open := row.Live()
	for n := w.marks.before(start.Bound.Order); n != 0; n = w.marks.prev(n) {
		if _, after, ok := w.markAt(n); ok {
			open = after
			break
		}
	}

	n := w.marks.from(start.Bound.Order)
	if n != 0 && bytes.Equal(w.marks.order(n), start.Bound.Order) {
		before, after, ok := w.markAt(n)
		if !ok {
			before, after = open, open
		}
		w.mark(n, start, before, newerDeletion(after, d))
		open = after
		n = w.marks.next(n, 0)
	} else {
		w.mark(0, start, open, newerDeletion(open, d))
	}

	for ; n != 0 && bytes.Compare(w.marks.order(n), end.Bound.Order) < 0; n = w.marks.next(n, 0) {
		if before, after, ok := w.markAt(n); ok {
			w.mark(n, nil, newerDeletion(before, d), newerDeletion(after, d))
			open = after
		}
	}

	before, after := open, open
	if n != 0 && bytes.Equal(w.marks.order(n), end.Bound.Order) {
		if b, a, ok := w.markAt(n); ok {
			before, after = b, a
		}
	} else {
		n = 0
	}
	w.mark(n, end, newerDeletion(before, d), after)
}

func newerDeletion(a, b row.Deletion) row.Deletion {
	if b.Supersedes(a) {
		return b
	}
	return a
}

// mark sets the range deletions that are open before and after a position. n is the marker node at that position. If n
// is 0, a new node is inserted, and the argument at supplies its bound. If the two deletions are equal, no marker is
// needed, and an existing one is marked as removed.
func (w *largeWriter) mark(n ref, at *row.Marker, before, after row.Deletion) {
	if n == 0 && before == after {
		return
	}
	w.data = w.data[:0]
	if before != after {
		w.marker = row.Marker{Before: before, After: after}
		w.data = w.encoding.AppendMarker(w.data, &w.marker)
	}
	if n != 0 {
		if _, _, was := w.markAt(n); was && before == after {
			w.count(-1, 1)
		} else if !was && before != after {
			w.count(1, -1)
		}
		w.marks.push(n, w.sequence, 0, w.data)
		return
	}
	w.count(1, 0)
	w.marks.find(at.Bound.Order, &w.preds)
	n = newNode(w.marks.arena, w.height(), at.Bound, at.Size, at.AfterPrefix)
	w.marks.push(n, w.sequence, 0, w.data)
	w.marks.link(n, &w.preds)
}

// count adjusts the record's counts of live and removed markers, which decide when compactMarks runs.
func (w *largeWriter) count(live, dead int32) {
	for i, d := range [2]int32{live, dead} {
		b := w.record[largeLiveMarks+4*i:]
		binary.LittleEndian.PutUint32(b, uint32(int32(binary.LittleEndian.Uint32(b))+d))
	}
}

const deadMarksMin = 64

// compactMarks copies the live markers to a new list once most of the list consists of removed ones, which every read
// would have to step over. This happens in queue-like workloads, where each range deletion supersedes the previous one.
func (w *largeWriter) compactMarks() {
	live := binary.LittleEndian.Uint32(w.record[largeLiveMarks:])
	dead := binary.LittleEndian.Uint32(w.record[largeDeadMarks:])
	if dead < deadMarksMin || dead < live {
		return
	}
	old := w.marks
	w.marks = newList(old.arena)
	binary.LittleEndian.PutUint64(w.record[largeLiveMarks:], 0)
	for n := old.next(old.head, 0); n != 0; n = old.next(n, 0) {
		v := old.newest(n, w.sequence)
		w.shard.stats.Wasted += versionData + nodeNext
		u, _, err := w.encoding.Read(old.data(v), &w.scratch)
		if len(old.data(v)) == 0 || err != nil {
			continue
		}
		size, after := old.side(n)
		at := row.Marker{Bound: old.clustering(n), Size: size, AfterPrefix: after}
		w.mark(0, &at, u.Marker.Before, u.Marker.After)
	}
	setI64(w.record, largeMarkers, int64(w.marks.head))
}
