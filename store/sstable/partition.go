package sstable

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// ReadOptions configures a read.
type ReadOptions struct {
	// NonBlocking makes a read fail with ErrWouldBlock rather than wait for the disk.
	NonBlocking bool
	// Pages points to the number of blocks that a NonBlocking read may still load from the operating system's page
	// cache, and is decremented for each. Such a load takes a few microseconds. If Pages is nil, a NonBlocking read
	// uses only the block cache.
	Pages *int
	// Sequential enables readahead and bypasses the block cache. It is meant for compaction and repair.
	Sequential bool
	// Only, if not nil, makes Range skip partitions outside these ranges without reading Data. The ranges must be
	// ascending and must not wrap. Range compares only token prefixes, so it may also return a partition whose prefix
	// equals the prefix of a range bound.
	Only []token.Range
	// SeekPastDeletions lets a row.Merge skip the rows that a newer deletion covers; see row.Seeker. That trusts the
	// SSTable's statistics and row index, which a compaction must not do before it destroys the rows.
	SeekPastDeletions bool
	// Hash is the key's hash, precomputed for a Get on many SSTables. If it is nil, Get computes it.
	Hash *KeyHash
	// Table is the schema with which rows are decoded, so that a request which began before a schema change keeps its
	// version. If it is nil, the schema given to Open or SetSchema is used.
	Table *schema.Table
}

func (o *ReadOptions) pagesLeft() int {
	if o.Pages == nil {
		return 0
	}
	return *o.Pages
}

// partition iterates over the rows of one partition in an SSTable, forward or in reverse. It implements row.Partition,
// and is reused from one partition to the next.
type partition struct {
	table   *Table
	window  window // over Data
	decoder rowDecoder
	filter  *row.Filter
	start   int64 // offset of the partition in Data
	index   promotedIndex

	key       []byte
	anyKey    bool // take the key from Data instead of checking it
	guessed   bool // only the token prefix has matched, so another key in Data is no sign of corruption
	prefix    uint64
	deletion  row.Deletion
	hasStatic bool
	statics   rowDecoder
	// These read the current row and the static row if those are large. They are created when they are needed.
	largeRow, largeStatic *largeRow

	slice  int          // index into filter.Slices
	inside bool         // the read position has passed the first bound of the current slice
	open   row.Deletion // the range deletion open at the current position
	head   head
	peeked bool
	err    error
	clip   row.Unfiltered // the result of boundMarker
	marker row.Marker

	// The following fields are used only in reverse iteration, which holds one block of the promoted index in bytes.
	block  int     // current index block, or -1
	from   int64   // where the block starts in Data
	items  []int64 // where the rows not yet returned start in the block
	bytes  []byte  // nil if the block has a large row
	pooled bool
}

var errKey = errors.New("partition key does not match the index")

// scanKeepBytes is how much memory for large rows a scan keeps from one partition to the next. A scan has many SSTables
// open, and each may once have had a large row.
const scanKeepBytes = 2 << 20

// openAt positions p at the partition of index entry e. If e has no key, the key is read from Data.
func (p *partition) openAt(v *boundSchema, e *indexEntry, prefix uint64, filter *row.Filter) error {
	p.setSchema(v)
	p.decoder.statics, p.decoder.regulars = filter.Statics, filter.Regulars
	p.statics.statics, p.statics.regulars = filter.Statics, filter.Regulars
	p.filter = filter
	p.start = e.dataPos
	p.prefix = prefix
	p.err = nil
	p.anyKey = e.key == nil
	p.key = append(p.key[:0], e.key...)
	p.slice = 0
	p.inside = false
	p.open = row.Live()
	p.peeked = false
	p.block, p.items = -1, p.items[:0]
	p.index.set(e)
	p.dropLarge(scanKeepBytes)
	p.window.meter = filter.Meter
	if err := filter.Meter.Spend(1); err != nil {
		return err
	}

	readHeader := p.readHeader
	if p.skipsFirstChunk() {
		readHeader = p.readHeaderFromIndex
	}
	if err := readHeader(); err != nil {
		return err
	}

	if filter.Reversed {
		p.slice = len(filter.Slices) - 1
		return p.index.parse(p.table.layout)
	}
	return p.seekSlice()
}

func (p *partition) setSchema(v *boundSchema) {
	p.decoder.mapping = v.mapping
	p.decoder.table = v.table
	p.statics.mapping = v.mapping
	p.statics.table = v.table
}

// skipsFirstChunk reports whether a read may seek past the start of its partition, and needs nothing from there that
// the promoted index lacks. A sequential read always reads the start, so that a check can compare the two.
func (p *partition) skipsFirstChunk() bool {
	f := p.filter
	if p.index.count == 0 || p.anyKey || p.window.opts.Sequential || len(f.Slices) == 0 {
		return false
	}

	needsStatic := len(p.statics.mapping.statics) > 0 && !f.SkipStatic
	return !needsStatic && (f.Reversed || len(f.Slices[0].Start) > 0)
}

// readHeaderFromIndex is readHeader without reading Data.
func (p *partition) readHeaderFromIndex() error {
	if err := p.index.parse(p.table.layout); err != nil {
		return err
	}
	if p.index.headerBytes >= uint64(p.window.file.size-p.start) {
		return p.index.window.file.corrupt(p.index.entry.promoted, errPromoted)
	}

	p.deletion = p.index.deletion
	p.hasStatic = false
	p.window.seek(p.start + int64(p.index.headerBytes))
	return nil
}

// readHeader reads key, deletion and static row.
func (p *partition) readHeader() error {
	p.window.seek(p.start)
	key, err := p.readKey()
	if err != nil {
		return err
	}

	if p.anyKey {
		p.key = append(p.key[:0], key...)
	} else if !bytes.Equal(key, p.key) {
		if p.guessed {
			return errKey
		}
		p.window.seek(p.start)
		return p.corrupt(errKey)
	}

	if err := p.readDeletion(); err != nil {
		return err
	}
	return p.readStatic()
}

// readKey reads the key at the start of a partition. It is valid until the window moves on.
func (p *partition) readKey() ([]byte, error) {
	b, err := p.window.peek(2)
	if err != nil {
		return nil, err
	}

	n := 2 + int(b[0])<<8 + int(b[1])
	if b, err = p.window.peek(n); err != nil {
		return nil, err
	}
	p.window.skip(n)
	return b[2:n], nil
}

// readDeletion reads the partition deletion, which follows the key.
func (p *partition) readDeletion() (err error) {
	w := &p.window
	size := 0
	for more := true; size == 0; {
		p.deletion, size, err = p.table.layout.deletion(w.buf)
		if err != nil {
			return p.corrupt(err)
		}
		if size == 0 && !more {
			return p.corrupt(errShort)
		}
		if size == 0 {
			if _, more, err = w.more(); err != nil {
				return err
			}
		}
	}
	w.skip(size)
	return nil
}

// readStatic reads the static row, which follows the deletion if the SSTable has static columns.
func (p *partition) readStatic() error {
	p.hasStatic = false
	if len(p.statics.mapping.statics) == 0 {
		return nil
	}

	w := &p.window
	var h head
	if err := p.peekHead(&p.statics, &h, p.wholeBytesMax()); err != nil {
		return err
	}
	if !h.static {
		return p.corrupt(errFlags)
	}
	if p.filter.SkipStatic {
		w.seek(w.pos + int64(h.total))
		return nil
	}

	if p.isLarge(&h) {
		u, err := p.takeLarge(&p.largeStatic, &p.statics, &h)
		p.hasStatic = u != nil
		return err
	}
	u, err := p.statics.body(w.buf, &h)
	if err != nil {
		return p.corrupt(err)
	}
	if u != nil {
		// The static row must outlive the window's current buffer.
		p.statics.copyCells()
		p.hasStatic = true
	}
	w.skip(h.total)
	return nil
}

// copyCells copies the paths and values of the decoded row's cells into the decoder's own buffer, so that they no
// longer point into the input.
func (r *rowDecoder) copyCells() {
	r.bytes = slices.Grow(r.bytes, row.ContentBytes(r.row.Cells, nil))
	for i := range r.row.Cells {
		c := &r.row.Cells[i]
		same := len(c.Path) > 0 && len(c.PathOrder) > 0 && &c.Path[0] == &c.PathOrder[0]
		for _, b := range []*[]byte{&c.Path, &c.Value} {
			if len(*b) > 0 { // An empty value must not become nil, which r.bytes may be.
				from := len(r.bytes)
				r.bytes = append(r.bytes, *b...)
				*b = r.bytes[from:len(r.bytes):len(r.bytes)]
			}
		}
		if same {
			c.PathOrder = c.Path
		}
	}
}

func (p *partition) corrupt(err error) error {
	var corruptErr *corruptError
	if errors.As(err, &corruptErr) || errors.Is(err, ErrWouldBlock) || errors.Is(err, budget.ErrNoMemory) {
		return err
	}
	return p.window.file.corrupt(p.window.pos, fmt.Errorf("partition %#x: %w", p.key, err))
}

// peekHead decodes the header of the next row or marker, and extends the window to cover its body, unless the
// item is a row of more than bytesMax.
func (p *partition) peekHead(d *rowDecoder, h *head, bytesMax int) error {
	w := &p.window
	b := w.buf
	ok := true
	var err error
	if len(b) == 0 {
		if b, ok, err = w.more(); err != nil {
			return err
		}
	}

	for {
		complete, err := d.head(b, h)
		if err != nil {
			return p.corrupt(err)
		}
		isLargeRow := h.total > bytesMax && h.flags&flagMarker == 0
		if complete && (h.total <= len(b) || isLargeRow) {
			return nil
		}

		if !ok {
			return p.corrupt(errShort)
		}
		if complete {
			if b, err = w.peek(h.total); err != nil {
				return err
			}
			continue // h aliases the old buffer, so decode it again
		}
		if b, ok, err = w.more(); err != nil {
			return err
		}
	}
}

// Key implements row.Partition.
func (p *partition) Key() row.Key { return row.Key{Prefix: p.prefix, Bytes: p.key} }

// Located is implemented by the partitions that Get, Scan and Range return, unless ReadOptions.Only is set.
type Located interface {
	// Offsets returns where the partition starts in the uncompressed Data, and how far it has been read.
	Offsets() (start, read int64)
}

// Offsets implements Located.
func (p *partition) Offsets() (start, read int64) { return p.start, p.window.pos }

// Deletion implements row.Partition.
func (p *partition) Deletion() row.Deletion { return p.deletion }

// StaticRow implements row.Partition.
func (p *partition) StaticRow() *row.Row {
	if !p.hasStatic {
		return nil
	}
	return &p.statics.row
}

// Next implements row.Partition.
func (p *partition) Next() (*row.Unfiltered, error) {
	if p.err != nil {
		return nil, p.err
	}
	var u *row.Unfiltered
	if p.filter.Reversed {
		u, p.err = p.previous()
	} else {
		u, p.err = p.next()
	}
	if u != nil && !p.isLarge(&p.head) { // the pieces of a large row charge the meter themselves
		p.err = p.filter.Meter.Spend(row.Work(p.head.total))
		if p.err != nil {
			return nil, p.err
		}
	}
	return u, p.err
}

// Close implements row.Partition.
func (p *partition) Close() error {
	if p.pooled {
		p.pooled = false
		p.release()
		p.table.partitions.Put(p)
	}
	return nil
}

// release unpins the blocks that the windows hold.
func (p *partition) release() {
	p.dropLarge(-1)
	p.window.close()
	p.index.window.close()
	p.bytes = nil
}

// dropLarge drops the buffers for large rows if they exceed keepBytes. It invalidates the current row.
func (p *partition) dropLarge(keepBytes int) {
	hasNone := p.window.metered == 0 && p.largeRow == nil && p.largeStatic == nil
	if hasNone || p.window.metered+p.largeRow.sizeBytes()+p.largeStatic.sizeBytes() <= keepBytes {
		return
	}
	p.window.dropJoined()
	p.largeRow.close()
	p.largeStatic.close()
	p.largeRow, p.largeStatic = nil, nil
	// Cells beyond the current row's may still point into the buffers.
	p.decoder.row = row.Row{}
	p.decoder.bytes = nil
	p.decoder.components = nil
	p.statics.row, p.statics.bytes = row.Row{}, nil
	p.head = head{}
	p.marker = row.Marker{}
	p.bytes = nil
}

// seekSlice uses the partition's promoted index, if it has one, to skip forward to the block in which the current slice
// starts.
func (p *partition) seekSlice() error {
	if p.slice >= len(p.filter.Slices) || len(p.filter.Slices[p.slice].Start) == 0 {
		return nil
	}
	return p.seekBlock(p.filter.Slices[p.slice].Start)
}

// seekBlock skips forward to the block that has a position, if the partition has a promoted index.
func (p *partition) seekBlock(start []byte) error {
	if p.index.count == 0 || p.index.precedesNextBlock(start) {
		return nil // A read only moves forward, so the position is in the right block already.
	}
	n, err := p.index.blockFor(p, start)
	if err != nil {
		return err
	}
	offset, open, err := p.index.blockStart(p, n)
	if err != nil {
		return err
	}
	if p.start+offset > p.window.pos {
		p.window.seek(p.start + offset)
		// The markers of the skipped blocks are never decoded, so the index must supply the open range deletion.
		// Otherwise a tombstone that starts in one of them would not cover the slice.
		p.open, p.peeked = open, false
	}
	return nil
}

// peek decodes the header of the next row or marker. It leaves the body of a large row to take, because the row may be
// outside the slices, and must then not count towards the read's memory.
func (p *partition) peek() error {
	if p.peeked {
		return nil
	}
	if err := p.peekHead(&p.decoder, &p.head, joinedKeepBytes); err != nil {
		return err
	}
	if p.head.static {
		return p.corrupt(errFlags)
	}
	p.peeked = true
	return nil
}

// take decodes the peeked row or marker and advances past it.
func (p *partition) take() (*row.Unfiltered, error) {
	if p.isLarge(&p.head) {
		p.peeked = false
		return p.takeLarge(&p.largeRow, &p.decoder, &p.head)
	}
	if p.head.total > len(p.window.buf) {
		if err := p.peekHead(&p.decoder, &p.head, math.MaxInt); err != nil {
			return nil, err
		}
	}
	u, err := p.decoder.body(p.window.buf, &p.head)
	if err != nil {
		return nil, p.corrupt(err)
	}
	p.window.skip(p.head.total)
	p.peeked = false
	if u != nil && u.Marker != nil {
		// A marker that does not continue the open deletion means that the data or the index is corrupt. Going on could
		// hide live rows or return deleted ones.
		if u.Marker.Before != p.open {
			return nil, p.corrupt(errDeletion)
		}
		p.open = u.Marker.After
	}
	return u, nil
}

// next returns the next row or marker of a forward read. It skips the items outside the slices, and trims range
// tombstones to the slice bounds.
func (p *partition) next() (*row.Unfiltered, error) {
	for p.slice < len(p.filter.Slices) {
		s := &p.filter.Slices[p.slice]
		if err := p.peek(); err != nil {
			return nil, err
		}

		h := &p.head
		if !p.inside {
			if !h.end && len(s.Start) > 0 && bytes.Compare(h.clustering.Order, s.Start) <= 0 {
				if _, err := p.skipItem(); err != nil {
					return nil, err
				}
				continue
			}
			p.inside = true
			// The marker that opened this deletion lies before the slice and was skipped. Without a new one, the merge
			// would not apply the deletion to the rows of other sources.
			if !p.open.IsLive() && len(s.Start) > 0 && !h.end {
				return p.boundMarker(s.Start, row.Live(), p.open), nil
			}
		}

		if h.end && !p.open.IsLive() {
			return nil, p.corrupt(errDeletion)
		}
		if h.end || (len(s.End) > 0 && bytes.Compare(h.clustering.Order, s.End) >= 0) {
			p.slice++
			p.inside = false
			// The deletion is closed at the end of the slice, because its own end may be skipped and it would then
			// cover later slices. This must precede seekSlice, which can replace p.open.
			u := p.boundMarker(s.End, p.open, row.Live())
			if err := p.seekSlice(); err != nil {
				return nil, err
			}
			if u != nil {
				return u, nil
			}
			continue
		}

		u, err := p.take()
		if u != nil || err != nil {
			return u, err
		}
	}
	return nil, nil
}

// skipItem skips the row or marker whose header has been peeked. A marker is still decoded, because it changes the open
// range deletion. The result is nil for a row.
func (p *partition) skipItem() (*row.Unfiltered, error) {
	if p.head.flags&flagMarker != 0 {
		return p.take()
	}
	p.window.seek(p.window.pos + int64(p.head.total))
	p.peeked = false
	return nil, nil
}

// boundMarker returns a marker at the given slice bound. The arguments before and after are the range deletions that
// are open on either side of the marker. Such markers are not in the SSTable; they trim a range tombstone that extends
// beyond the slice. It returns nil if the two deletions are equal.
func (p *partition) boundMarker(at []byte, before, after row.Deletion) *row.Unfiltered {
	if before == after {
		return nil
	}
	const behind = 0x60 // the last byte of a bound that sorts after all rows with its prefix
	// The bound has no clustering values. A Size of 0 would put it at the edge of the partition, and read repair would
	// then delete all rows on that side.
	p.marker = row.Marker{Bound: row.Clustering{Order: at}, Size: row.NoSize, Before: before, After: after,
		AfterPrefix: len(at) > 0 && at[len(at)-1] == behind}
	p.clip = row.Unfiltered{Marker: &p.marker}
	return &p.clip
}
