package sstable

import (
	"errors"

	"helenus/store/row"
)

// walker parses the bytes of a Data file while an ExcerptWriter copies them, and adds their partitions to the new
// SSTable's index, filter and statistics. It decodes only the header of each row and skips the cells. The input arrives
// in arbitrary pieces, so an incomplete header is kept until the next piece.
type walker struct {
	w       *Writer
	d       rowDecoder
	statics bool // partitions have a static row

	rest   []byte // buffered input that is not yet parsed
	toSkip int64  // input bytes still to skip
	at     int64  // Data offset of the next item

	inside   bool // within a partition
	static   bool // its static row comes next
	start    int64
	key      row.Key
	deletion row.Deletion
	u        row.Unfiltered
	row      row.Row
}

// begin initializes the walker from the source SSTable's metadata.
func (k *walker) begin(w *Writer, m *Meta) error {
	table, err := m.header.schema()
	if err != nil {
		return err
	}
	k.w, k.statics = w, len(m.header.statics) > 0
	k.d = rowDecoder{layout: w.layout, bases: m.header.bases, table: table, unordered: true, limits: w.o.Limits}
	return nil
}

// feed consumes the next bytes of Data.
func (k *walker) feed(b []byte) error {
	if k.toSkip >= int64(len(b)) {
		k.toSkip, k.at = k.toSkip-int64(len(b)), k.at+int64(len(b))
		return nil
	}
	k.at += k.toSkip
	b = b[k.toSkip:]
	k.toSkip = 0

	if len(k.rest) > 0 {
		k.rest = append(k.rest, b...)
		b = k.rest
	}

	for len(b) > 0 {
		n, err := k.next(b)
		if err != nil {
			return k.w.corrupt(k.at, err)
		}
		if n == 0 {
			break
		}

		k.at += min(n, int64(len(b)))
		if n >= int64(len(b)) {
			k.toSkip = n - int64(len(b))
			b = nil
			break
		}
		b = b[n:]
	}

	if len(b) > restMax {
		return k.w.corrupt(k.at, errors.New("unterminated clustering"))
	}
	k.rest = append(k.rest[:0], b...)
	return nil
}

// restMax limits the unparsed input that a walker buffers. It is larger than any valid partition header, row header or
// marker.
const restMax = 16 << 20

// next parses the item at the start of b and returns its size, which may exceed len(b). It returns 0 if it needs more
// input.
func (k *walker) next(b []byte) (int64, error) {
	if !k.inside {
		return k.partition(b)
	}

	var h head
	ok, err := k.d.head(b, &h)
	if !ok || err != nil {
		return 0, err
	}
	if h.static != k.static {
		return 0, errFlags
	}

	w, end := k.w, k.at+int64(h.total)-k.start
	switch {
	case h.end:
		w.block.end(end, w)
		w.stats.endPartition(end)
		w.writeEntry(k.key, k.start, k.deletion)
		k.inside = false
	case h.static:
		k.static = false
		w.stats.meta.Rows++
		w.block.start(end)
	case h.flags&flagMarker != 0:
		if h.total > len(b) {
			return 0, nil
		}
		u, err := k.d.body(b, &h)
		if err != nil {
			return 0, err
		}
		w.block.add(u, end, w)
	default:
		w.stats.meta.Rows++
		k.row.Clustering = h.clustering
		k.u = row.Unfiltered{Row: &k.row}
		w.block.add(&k.u, end, w)
	}
	return int64(h.total), nil
}

// partition parses a partition header.
func (k *walker) partition(b []byte) (int64, error) {
	if len(b) < 2 {
		return 0, nil
	}
	n := 2 + int(b[0])<<8 + int(b[1])
	if len(b) < n {
		return 0, nil
	}
	deletion, size, err := k.w.layout.deletion(b[n:])
	if size == 0 || err != nil {
		return 0, err
	}
	k.key.Bytes = append(k.key.Bytes[:0], b[2:n]...)
	k.key.Prefix = k.w.o.Partitioner.Prefix(k.key.Bytes)
	if err := k.w.startPartition(k.key, deletion); err != nil {
		return 0, err
	}
	k.inside = true
	k.static = k.statics
	k.start = k.at
	k.deletion = deletion
	if !k.statics {
		k.w.block.start(int64(n + size))
	}
	return int64(n + size), nil
}

// end verifies that the input ended at a partition boundary.
func (k *walker) end() error {
	if k.inside || k.toSkip > 0 || len(k.rest) > 0 {
		return k.w.corrupt(k.at, errShort)
	}
	return nil
}
