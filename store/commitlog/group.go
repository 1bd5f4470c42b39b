package commitlog

import (
	"encoding/binary"
	"time"
)

// group is a batch of records that is written and synced together. It consists of whole blocks of one segment. Log.mu
// guards a group while records are added to it. Once it has been sealed, which means closed to further records and
// queued for writing, its buffer belongs to the syncer goroutine.
type group struct {
	seg     *segment
	start   uint32 // offset of its first block in the segment
	number  uint32
	buf     []byte // blocks; their headers are filled in by frame
	at      int    // write offset in buf; len(buf) if the last block is full
	records int
	first   time.Time // arrival of the first record; set only with a window or period
	last    Position  // position of the last record
	wanted  bool      // the syncer has been asked to sync it
	corked  bool      // Options.Cork holds back that request
	urgent  bool      // sync now, ignoring the window
	waiters []Waiter
	markers []marker // its marker records, to be copied to the catalog
}

// marker records that a table's records up to a position need no replay.
type marker struct {
	table TableID
	upTo  Position
}

// blocksFor returns how many additional blocks are needed for size more bytes.
func (g *group) blocksFor(size, blockSize int) int {
	more := size - (len(g.buf) - g.at)
	if more <= 0 {
		return 0
	}
	perBlock := blockSize - blockHeaderSize
	return (more + perBlock - 1) / perBlock
}

// next returns the position of the next byte to be appended.
func (g *group) next() Position {
	at := g.at
	if at == len(g.buf) {
		at += blockHeaderSize
	}
	return Position{g.seg.id, g.start + uint32(at)}
}

// put appends p, adding blocks as needed.
func (g *group) put(p []byte, blockSize int) {
	for len(p) > 0 {
		if g.at == len(g.buf) {
			g.grow(blockSize)
		}
		n := copy(g.buf[g.at:], p)
		g.at += n
		p = p[n:]
	}
}

func (g *group) grow(blockSize int) {
	size := len(g.buf) + blockSize
	if size > cap(g.buf) {
		bigger := make([]byte, len(g.buf), max(size, 2*cap(g.buf), minBuffer))
		copy(bigger, g.buf)
		g.buf = bigger
	}
	g.at = len(g.buf) + blockHeaderSize
	g.buf = g.buf[:size]
	clear(g.buf[g.at-blockHeaderSize : g.at])
}

// noteRecordStart records pos in its block's header if it is the first record that starts in that block.
func (g *group) noteRecordStart(pos Position, blockSize int) {
	at := int(pos.Offset - g.start)
	if first := g.buf[at/blockSize*blockSize+22:]; first[0]|first[1] == 0 {
		binary.LittleEndian.PutUint16(first, uint16(at%blockSize))
	}
}

// keepMarkers removes all records from the group except the markers; see stallLocked. The group keeps its size, so that
// the positions of the removed records are not given to later ones.
func (g *group) keepMarkers(blockSize int) {
	size := len(g.buf)
	g.buf, g.at = g.buf[:0], 0
	g.grow(blockSize)
	for _, m := range g.markers {
		pos := g.next()
		g.put(appendFrame(nil, appendMarker(nil, m.table, m.upTo)), blockSize)
		g.noteRecordStart(pos, blockSize)
	}
	from := len(g.buf)
	g.buf = g.buf[:size]
	clear(g.buf[from:])
}

const minBuffer = 64 << 10

// frame fills in the block headers and zeroes the unused part of the last block.
func (g *group) frame(blockSize int) {
	clear(g.buf[g.at:])
	for off := 0; off < len(g.buf); off += blockSize {
		h := blockHeader{
			segment: g.seg.id,
			group:   g.number,
			index:   (g.start + uint32(off)) / uint32(blockSize),
			used:    max(blockHeaderSize, min(blockSize, g.at-off)) - blockHeaderSize,
			first:   int(binary.LittleEndian.Uint16(g.buf[off+22:])),
		}
		if off == 0 {
			h.flags |= flagFirst
		}
		if off+blockSize == len(g.buf) {
			h.flags |= flagLast
		}
		putBlockHeader(g.buf[off:off+blockSize], h)
	}
}

// reset prepares g for reuse. It drops a buffer that grew for an unusually large record.
func (g *group) reset(bufferSize int) {
	buf := g.buf[:0]
	if cap(buf) > 2*bufferSize {
		buf = nil
	}
	*g = group{buf: buf, waiters: g.waiters[:0], markers: g.markers[:0]}
}
