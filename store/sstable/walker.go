package sstable

import (
	"errors"

	"helenus/store/row"
)

// walker parses the bytes of a Data file while an ExcerptWriter copies them, and adds their partitions to the new
// SSTable's index, filter and statistics. It decodes only the header of each row and skips the cells. The input arrives
// in arbitrary pieces, so an incomplete header is kept until the next piece.
type walker struct {
	writer  *Writer
	decoder rowDecoder
	statics bool // partitions have a static row

	rest   []byte // buffered input that is not yet parsed
	toSkip int64  // input bytes still to skip
	at     int64  // Data offset of the next item

	inside   bool // within a partition
	static   bool // its static row comes next
	start    int64
	key      row.Key
	deletion row.Deletion
	item     row.Unfiltered
	row      row.Row
}

// begin initializes the walker from the source SSTable's metadata.
func (wa *walker) begin(w *Writer, m *Meta) error {
	table, err := m.header.schema()
	if err != nil {
		return err
	}
	wa.writer = w
	wa.statics = len(m.header.statics) > 0
	wa.decoder = rowDecoder{
		layout:    w.layout,
		bases:     m.header.bases,
		table:     table,
		unordered: true,
		limits:    w.opts.Limits,
	}
	return nil
}

// feed consumes the next bytes of Data.
func (wa *walker) feed(b []byte) error {
	if wa.toSkip >= int64(len(b)) {
		wa.toSkip = wa.toSkip - int64(len(b))
		wa.at = wa.at + int64(len(b))
		return nil
	}
	wa.at += wa.toSkip
	b = b[wa.toSkip:]
	wa.toSkip = 0

	if len(wa.rest) > 0 {
		wa.rest = append(wa.rest, b...)
		b = wa.rest
	}

	for len(b) > 0 {
		n, err := wa.next(b)
		if err != nil {
			return wa.writer.corrupt(wa.at, err)
		}
		if n == 0 {
			break
		}

		wa.at += min(n, int64(len(b)))
		if n >= int64(len(b)) {
			wa.toSkip = n - int64(len(b))
			b = nil
			break
		}
		b = b[n:]
	}

	if len(b) > restMax {
		return wa.writer.corrupt(wa.at, errors.New("unterminated clustering"))
	}
	wa.rest = append(wa.rest[:0], b...)
	return nil
}

// restMax limits the unparsed input that a walker buffers. It is larger than any valid partition header, row header or
// marker.
const restMax = 16 << 20

// next parses the item at the start of b and returns its size, which may exceed len(b). It returns 0 if it needs more
// input.
func (wa *walker) next(b []byte) (int64, error) {
	if !wa.inside {
		return wa.partition(b)
	}

	var h head
	ok, err := wa.decoder.head(b, &h)
	if !ok || err != nil {
		return 0, err
	}
	if h.static != wa.static {
		return 0, errFlags
	}

	w := wa.writer
	end := wa.at + int64(h.total) - wa.start
	switch {
	case h.end:
		w.block.end(end, w)
		w.stats.endPartition(end)
		w.writeEntry(wa.key, wa.start, wa.deletion)
		wa.inside = false
	case h.static:
		wa.static = false
		w.stats.meta.Rows++
		w.block.start(end)
	case h.flags&flagMarker != 0:
		if h.total > len(b) {
			return 0, nil
		}
		u, err := wa.decoder.body(b, &h)
		if err != nil {
			return 0, err
		}
		w.block.add(u, end, w)
	default:
		w.stats.meta.Rows++
		wa.row.Clustering = h.clustering
		wa.item = row.Unfiltered{Row: &wa.row}
		w.block.add(&wa.item, end, w)
	}
	return int64(h.total), nil
}

// partition parses a partition header.
func (wa *walker) partition(b []byte) (int64, error) {
	if len(b) < 2 {
		return 0, nil
	}
	n := 2 + int(b[0])<<8 + int(b[1])
	if len(b) < n {
		return 0, nil
	}
	deletion, size, err := wa.writer.layout.deletion(b[n:])
	if size == 0 || err != nil {
		return 0, err
	}
	wa.key.Bytes = append(wa.key.Bytes[:0], b[2:n]...)
	wa.key.Prefix = wa.writer.opts.Partitioner.Prefix(wa.key.Bytes)
	if err := wa.writer.startPartition(wa.key, deletion); err != nil {
		return 0, err
	}
	wa.inside = true
	wa.static = wa.statics
	wa.start = wa.at
	wa.deletion = deletion
	if !wa.statics {
		wa.writer.block.start(int64(n + size))
	}
	return int64(n + size), nil
}

// end verifies that the input ended at a partition boundary.
func (wa *walker) end() error {
	if wa.inside || wa.toSkip > 0 || len(wa.rest) > 0 {
		return wa.writer.corrupt(wa.at, errShort)
	}
	return nil
}
