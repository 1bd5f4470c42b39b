package sstable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"sort"

	"helenus/internal/cql/types"
	"helenus/store/row"
)

// indexEntry is the entry of one partition in Index.db. key points into the buffer of the window that it was read from.
type indexEntry struct {
	key      []byte
	dataPos  int64
	promoted int64 // offset of the promoted index in Index.db
	size     int64 // size of the promoted index; 0 if none
}

var errEntry = errors.New("index entry points beyond the end of the file")

// readEntry decodes the entry at the window's position and advances to its promoted index, which the caller must skip.
func readEntry(w *window, e *indexEntry, dataSize int64) error {
	b := w.buf
	ok := true
	var err error

	for {
		c := byteCursor{b: b}
		n := c.take(2)
		if !c.bad {
			e.key = c.take(uint64(n[0])<<8 | uint64(n[1]))
		}
		pos, size := c.uvint(), c.uvint()
		if !c.bad {
			at := w.pos
			w.skip(c.at)
			e.dataPos = int64(pos)
			e.promoted = w.pos
			e.size = int64(size)
			if pos >= uint64(dataSize) || size > uint64(w.left()) {
				return w.file.corrupt(at, errEntry)
			}
			return nil
		}

		if !ok {
			return w.file.corrupt(w.pos, errShort)
		}
		if b, ok, err = w.more(); err != nil {
			return err
		}
	}
}

// promotedIndex reads the promoted index of one partition, which locates the blocks of its rows (see indexBlocks). The
// index can be large, so a search reads only the entries that it needs from Index.db. Cassandra calls an entry an
// IndexInfo.
type promotedIndex struct {
	window window // over Index
	entry  indexEntry
	count  int
	// These repeat the start of the partition in Data: the size of its key, deletion and static row, and the deletion.
	headerBytes uint64
	deletion    row.Deletion

	infos   int64 // Index offset of the first IndexInfo
	offsets int64 // Index offset of the offset table
	order   []byte
	values  [][]byte
	// found is set once blockFor has returned a block, and until is then the first clustering of the next block, or
	// empty if there is none.
	found bool
	until []byte
}

// blockInfo describes one block of a partition's rows, as recorded in the promoted index.
type blockInfo struct {
	offset int64 // from the partition's start
	width  int64
	open   row.Deletion // the range deletion open at the block's end
}

func (pi *promotedIndex) set(e *indexEntry) {
	pi.entry, pi.count = *e, 0
	pi.entry.key = nil
	pi.found = false
	if e.size > 0 {
		pi.count = -1 // not read yet
	}
}

var errPromoted = errors.New("corrupt promoted index")

// parse reads the promoted index's header, if that has not been done yet.
func (pi *promotedIndex) parse(l layout) error {
	if pi.count >= 0 {
		return nil
	}

	const headMax = 9 + deletionSizeMax + 9
	pi.window.seek(pi.entry.promoted)
	b, err := pi.window.peek(int(min(headMax, pi.entry.size)))
	if err != nil {
		return err
	}

	c := byteCursor{b: b}
	pi.headerBytes = c.uvint()
	if !c.bad {
		var n int
		pi.deletion, n, err = l.deletion(b[c.at:])
		if err != nil || n == 0 {
			return pi.window.file.corrupt(pi.entry.promoted, errPromoted)
		}
		c.at += n
	}
	count := c.uvint()
	if c.bad || count == 0 || count > uint64(pi.entry.size)/8 {
		return pi.window.file.corrupt(pi.entry.promoted, errPromoted)
	}

	pi.count = int(count)
	pi.infos = pi.entry.promoted + int64(c.at)
	pi.offsets = pi.entry.promoted + pi.entry.size - 4*int64(count)
	if pi.offsets <= pi.infos {
		return pi.window.file.corrupt(pi.entry.promoted, errPromoted)
	}
	return nil
}

// at returns the bytes of the i-th IndexInfo.
func (pi *promotedIndex) at(i int) ([]byte, error) {
	pi.window.seek(pi.offsets + 4*int64(i))
	n := 8
	if i == pi.count-1 {
		n = 4
	}
	b, err := pi.window.peek(n)
	if err != nil {
		return nil, err
	}
	from, to := int64(binary.BigEndian.Uint32(b)), pi.offsets-pi.infos
	if n == 8 {
		to = int64(binary.BigEndian.Uint32(b[4:]))
	}
	if from >= to || pi.infos+to > pi.offsets {
		return nil, pi.window.file.corrupt(pi.offsets, errPromoted)
	}
	pi.window.seek(pi.infos + from)
	b, err = pi.window.peek(int(to - from))
	if err != nil {
		return nil, err
	}
	return b[:to-from], nil
}

// prefix reads a clustering from an IndexInfo and returns its byte-comparable form.
func (pi *promotedIndex) prefix(c *byteCursor, p *partition) ([]byte, error) {
	ts := p.decoder.table.ClusteringTypes()
	reversed := p.decoder.table.ClusteringReversed()
	kind := c.byte()
	size := len(ts)
	after, bound := boundAfter(kind)
	if bound {
		n := c.take(2)
		if !c.bad {
			size = int(n[0])<<8 | int(n[1])
		}
	}
	isKnownKind := bound || kind == kindRow
	if c.bad || !isKnownKind || size > len(ts) {
		return nil, errPromoted
	}
	vs := row.ReadValues(ts, size, c.b[c.at:])
	pi.values = pi.values[:0]
	for v, ok := vs.Next(); ok; v, ok = vs.Next() {
		pi.values = append(pi.values, v)
	}
	if vs.Err() != nil {
		return nil, vs.Err()
	}
	c.at = len(c.b) - len(vs.Rest())
	if bound {
		pi.order = types.AppendBound(pi.order[:0], ts, reversed, pi.values, after)
	} else {
		pi.order = types.AppendClustering(pi.order[:0], ts, reversed, pi.values)
	}
	return pi.order, nil
}

// info decodes the offset, width and open deletion of block i.
func (pi *promotedIndex) info(p *partition, i int) (blockInfo, error) {
	if err := pi.parse(p.table.layout); err != nil {
		return blockInfo{}, err
	}
	b, err := pi.at(i)
	if err != nil {
		return blockInfo{}, err
	}

	c := byteCursor{b: b}
	for range 2 {
		if _, err := pi.prefix(&c, p); err != nil {
			return blockInfo{}, pi.window.file.corrupt(pi.window.pos, err)
		}
	}

	offset, width := c.uvint(), c.uvint()
	out := blockInfo{offset: int64(offset), open: row.Live()}
	out.width = int64(width>>1) ^ -int64(width&1) + indexBlockWidthBase
	hasOpen := c.byte()
	if hasOpen == 1 {
		var n int
		out.open, n, err = p.table.layout.deletion(b[c.at:])
		if err != nil || n == 0 {
			return blockInfo{}, pi.window.file.corrupt(pi.window.pos, errPromoted)
		}
		c.at += n
	}

	left := p.window.file.size - p.start
	if c.bad || c.at != len(b) || hasOpen > 1 || out.offset < 0 || out.offset > left ||
		out.width <= 0 || out.width > left-out.offset {
		return blockInfo{}, pi.window.file.corrupt(pi.window.pos, errPromoted)
	}
	return out, nil
}

// firstClustering returns the Order of the first row or marker of block i. It is valid until the index is read again.
func (pi *promotedIndex) firstClustering(p *partition, i int) ([]byte, error) {
	b, err := pi.at(i)
	if err != nil {
		return nil, err
	}

	first, err := pi.prefix(&byteCursor{b: b}, p)
	if err != nil {
		return nil, pi.window.file.corrupt(pi.window.pos, err)
	}
	return first, nil
}

// blockFor returns the last block whose first clustering is at or before bound, or 0 if there is none.
func (pi *promotedIndex) blockFor(p *partition, bound []byte) (int, error) {
	if err := pi.parse(p.table.layout); err != nil {
		return 0, err
	}
	var searchErr error
	pi.until = pi.until[:0]
	n := sort.Search(pi.count, func(i int) bool {
		if searchErr != nil {
			return true
		}
		first, err := pi.firstClustering(p, i)
		if err != nil {
			searchErr = err
			return true
		}
		isAfter := bytes.Compare(first, bound) > 0
		if isAfter {
			pi.until = append(pi.until[:0], first...) // each such block precedes the previous one
		}
		return isAfter
	})
	pi.found = searchErr == nil
	return max(n-1, 0), searchErr
}

// precedesNextBlock reports whether blockFor would return no later block for bound than it has last returned.
func (pi *promotedIndex) precedesNextBlock(bound []byte) bool {
	return pi.found && (len(pi.until) == 0 || bytes.Compare(bound, pi.until) < 0)
}

// blockStart returns the offset of block n and the range deletion open at its start.
func (pi *promotedIndex) blockStart(p *partition, n int) (int64, row.Deletion, error) {
	info, err := pi.info(p, n)
	if err != nil || n == 0 {
		return info.offset, row.Live(), err
	}
	before, err := pi.info(p, n-1)
	return info.offset, before.open, err
}

// promotedChecker compares a promoted index with the rows of its partition. Reads take deletions and positions from
// the index without seeing the rows, and Cassandra has no checksum for it.
type promotedChecker struct {
	partition *partition
	blocks    int       // how many the index has
	entered   int       // how many the rows have reached
	current   blockInfo // before the first block, the partition's header
}

var errPromotedDiffers = errors.New("the promoted index does not match the rows")

// start is called when the partition's header has been read from Data.
func (c *promotedChecker) start() error {
	p, x := c.partition, &c.partition.index
	if x.count == 0 || p.table.layout.cassandra3 { // the files of Cassandra 3 are only scanned
		return nil
	}
	if err := x.parse(p.table.layout); err != nil {
		return err
	}

	c.blocks = x.count
	c.current = blockInfo{width: c.offset(), open: row.Live()}
	return c.require(x.deletion == p.deletion && x.headerBytes == uint64(c.offset()))
}

// visit is called before each row or marker is read.
func (c *promotedChecker) visit(order []byte) error {
	p, x := c.partition, &c.partition.index
	if c.blocks == 0 || c.offset() < c.end() {
		return nil
	}
	if err := c.require(c.offset() == c.end() && c.current.open == p.open && c.entered < c.blocks); err != nil {
		return err
	}

	first, err := x.firstClustering(p, c.entered)
	if err != nil {
		return err
	}
	isFirst := bytes.Equal(first, order)

	c.current, err = x.info(p, c.entered)
	if err != nil {
		return err
	}
	c.entered++
	return c.require(isFirst && c.current.offset == c.offset())
}

// finish is called at the end-of-partition flag, which the last block may include.
func (c *promotedChecker) finish() error {
	isAtEnd := c.end() == c.offset() || c.end() == c.offset()+1
	return c.require(c.blocks == 0 || (c.entered == c.blocks && isAtEnd && c.current.open.IsLive()))
}

func (c *promotedChecker) offset() int64 { return c.partition.window.pos - c.partition.start }

func (c *promotedChecker) end() int64 { return c.current.offset + c.current.width }

func (c *promotedChecker) require(isMatch bool) error {
	if isMatch {
		return nil
	}
	x := &c.partition.index
	return x.window.file.corrupt(x.entry.promoted, errPromotedDiffers)
}
