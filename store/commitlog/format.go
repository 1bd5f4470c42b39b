package commitlog

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// See FORMAT.md for the segment format. All integers are little-endian.
const (
	formatVersion = 1
	magic         = "HLog"

	headerSize      = 64 // segment header; fits in one sector
	blockHeaderSize = 24
	frameSize       = 8 // record frame: size and checksum

	flagFirst = 1 // first block of its group
	flagLast  = 2 // last block of its group

	kindData   = 1
	kindMarker = 2
	kindClosed = 3
	// The remaining kinds are written only while archiving is on.
	kindDatedData = 4 // like kindData, and dated by the last time mark
	kindTime      = 5
	kindNote      = 6

	dataOverhead = 1 + 2       // kind, number of tables
	markerSize   = 1 + 16 + 12 // kind, table, position
	timeSize     = 1 + 8 + 1   // kind, second, whether a gap precedes it
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// segmentHeader is the first block of a segment.
type segmentHeader struct {
	id          uint64
	firstLive   uint64 // the oldest segment that was still part of the log when this one started
	previousEnd uint32 // where segment id-1 ends; 0 if it is not part of the log
	segmentSize uint32
	blockSize   uint32
	lastSecond  int64 // of the last time mark before this segment; 0 if there is none
}

// canEndAt reports whether end is a plausible end of the segment.
func (h *segmentHeader) canEndAt(end uint32) bool {
	return end > 0 && end <= h.segmentSize && end%h.blockSize == 0
}

func appendSegmentHeader(dst []byte, h segmentHeader) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	dst = append(dst, magic...)
	dst = binary.LittleEndian.AppendUint16(dst, formatVersion)
	dst = append(dst, 0, 0)
	dst = binary.LittleEndian.AppendUint64(dst, h.id)
	dst = binary.LittleEndian.AppendUint64(dst, h.firstLive)
	dst = binary.LittleEndian.AppendUint32(dst, h.previousEnd)
	dst = binary.LittleEndian.AppendUint32(dst, h.segmentSize)
	dst = binary.LittleEndian.AppendUint32(dst, h.blockSize)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(h.lastSecond))
	dst = append(dst, make([]byte, headerSize-(len(dst)-start))...)
	binary.LittleEndian.PutUint32(dst[start:], crc32.Checksum(dst[start+4:], castagnoli))
	return dst
}

// parseSegmentHeader parses a segment header. ok is false if b does not hold a valid one. An unsupported version is an
// error rather than a missing header.
func parseSegmentHeader(b []byte) (h segmentHeader, ok bool, err error) {
	if len(b) < headerSize || string(b[4:8]) != magic ||
		binary.LittleEndian.Uint32(b) != crc32.Checksum(b[4:headerSize], castagnoli) {
		return h, false, nil
	}
	if version := binary.LittleEndian.Uint16(b[8:]); version != formatVersion {
		return h, false, fmt.Errorf("unsupported format version %d, expected %d", version, formatVersion)
	}
	h = segmentHeader{
		id:          binary.LittleEndian.Uint64(b[12:]),
		firstLive:   binary.LittleEndian.Uint64(b[20:]),
		previousEnd: binary.LittleEndian.Uint32(b[28:]),
		segmentSize: binary.LittleEndian.Uint32(b[32:]),
		blockSize:   binary.LittleEndian.Uint32(b[36:]),
		lastSecond:  int64(binary.LittleEndian.Uint64(b[40:])),
	}
	if err := h.check(); err != nil {
		return h, false, err
	}
	return h, true, nil
}

func (h *segmentHeader) check() error {
	o := Options{SegmentSize: int(h.segmentSize), BlockSize: int(h.blockSize)}
	if _, err := o.withDefaults(); err != nil {
		return err
	}
	if h.id == 0 || h.firstLive == 0 || h.firstLive > h.id || h.segmentSize == 0 || h.blockSize == 0 {
		return fmt.Errorf("invalid header: segment %d, first live segment %d", h.id, h.firstLive)
	}
	return nil
}

// blockHeader starts every block except the segment header.
type blockHeader struct {
	segment uint64
	group   uint32 // group number within the segment, from 1
	index   uint32 // block number within the segment; less than 2^24
	used    int    // bytes after the header
	first   int    // offset of the first record that starts in this block; 0 if none
	flags   byte
}

// putBlockHeader fills the header of a block whose bytes are in place.
func putBlockHeader(block []byte, h blockHeader) {
	binary.LittleEndian.PutUint64(block[4:], h.segment)
	binary.LittleEndian.PutUint32(block[12:], h.group)
	binary.LittleEndian.PutUint32(block[16:], h.index|uint32(h.flags)<<24)
	binary.LittleEndian.PutUint16(block[20:], uint16(h.used))
	binary.LittleEndian.PutUint16(block[22:], uint16(h.first))
	binary.LittleEndian.PutUint32(block, crc32.Checksum(block[4:blockHeaderSize+h.used], castagnoli))
}

// parseBlock returns the header and bytes of a block, if they are intact.
func parseBlock(block []byte) (h blockHeader, body []byte, ok bool) {
	if len(block) < blockHeaderSize {
		return h, nil, false
	}
	used := int(binary.LittleEndian.Uint16(block[20:]))
	if used > len(block)-blockHeaderSize {
		return h, nil, false
	}
	if binary.LittleEndian.Uint32(block) != crc32.Checksum(block[4:blockHeaderSize+used], castagnoli) {
		return h, nil, false
	}
	h = blockHeader{
		segment: binary.LittleEndian.Uint64(block[4:]),
		group:   binary.LittleEndian.Uint32(block[12:]),
		index:   binary.LittleEndian.Uint32(block[16:]) & (1<<24 - 1),
		flags:   block[19],
		used:    used,
		first:   int(binary.LittleEndian.Uint16(block[22:])),
	}
	if h.first != 0 && (h.first < blockHeaderSize || h.first >= blockHeaderSize+used) {
		return h, nil, false
	}
	return h, block[blockHeaderSize : blockHeaderSize+used], true
}

// frameIntact reports whether a framed record matches its checksum.
func frameIntact(rec []byte) bool {
	crc := crc32.Update(0, castagnoli, rec[:4])
	crc = crc32.Update(crc, castagnoli, rec[frameSize:])
	return crc == binary.LittleEndian.Uint32(rec[4:])
}

// parseData splits the body of a data record, kind included.
func parseData(body, tables []byte) (_, payload []byte, ok bool) {
	if len(body) < dataOverhead {
		return tables, nil, false
	}
	n := tablesBytes(body)
	body = body[dataOverhead:]
	if n == 0 || n > len(body) {
		return tables, nil, false
	}
	return append(tables, body[:n]...), body[n:], true
}

// tablesBytes returns the size of the table ids in the body of a data record.
func tablesBytes(body []byte) int { return int(binary.LittleEndian.Uint16(body[1:])) * len(TableID{}) }

func appendTime(dst []byte, second int64, gap bool) []byte {
	dst = binary.LittleEndian.AppendUint64(append(dst, kindTime), uint64(second))
	if gap {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// parseTime reads the body of a time mark, kind included.
func parseTime(body []byte) (second int64, gap bool) {
	return int64(binary.LittleEndian.Uint64(body[1:])), body[9] != 0
}

// appendFrame appends body with its size and checksum.
func appendFrame(dst, body []byte) []byte {
	var size [4]byte
	binary.LittleEndian.PutUint32(size[:], uint32(len(body)))
	crc := crc32.Update(crc32.Update(0, castagnoli, size[:]), castagnoli, body)
	return append(binary.LittleEndian.AppendUint32(append(dst, size[:]...), crc), body...)
}

func appendMarker(dst []byte, table TableID, upTo Position) []byte {
	dst = append(dst, kindMarker)
	dst = append(dst, table[:]...)
	dst = binary.LittleEndian.AppendUint64(dst, upTo.Segment)
	return binary.LittleEndian.AppendUint32(dst, upTo.Offset)
}

// parseMarker reads the body of a marker record, kind included.
func parseMarker(body []byte) (table TableID, upTo Position, ok bool) {
	if len(body) != markerSize {
		return table, upTo, false
	}
	copy(table[:], body[1:])
	upTo.Segment = binary.LittleEndian.Uint64(body[17:])
	upTo.Offset = binary.LittleEndian.Uint32(body[25:])
	return table, upTo, true
}
