package commitlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"slices"

	"helenus/internal/vfs"
)

// The catalog is a file that holds a second copy of the metadata that would be lost with a corrupt segment: the list of
// segments, and the markers that Discard writes. It is rewritten when a segment starts, and appended to when a marker
// becomes durable. It is always written after the segment, so it may be out of date but is never ahead of the log.
const (
	catalogName  = "commitlog-catalog"
	catalogEntry = 64 // size of an entry in bytes

	entrySegment    = 1
	entryCovered    = 2
	entryCorruption = 3

	catalogBytesMax = 256 << 20
)

// catalog holds the catalog file's contents as of Open.
type catalog struct {
	exists      bool
	bad         int // number of unreadable entries
	torn        int // how many of the bad entries an interrupted append has left at the end
	segments    map[uint64]catalogSegment
	covered     map[TableID]Position
	corruptions []Corruption // already reported by an earlier replay
}

type catalogSegment struct {
	segmentHeader
	slot int
}

// appendEntry frames an entry's body, which is at most 59 bytes long.
func appendEntry(dst []byte, kind byte, body []byte) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0, kind)
	dst = append(dst, body...)
	dst = append(dst, make([]byte, catalogEntry-(len(dst)-start))...)
	binary.LittleEndian.PutUint32(dst[start:], crc32.Checksum(dst[start+4:], castagnoli))
	return dst
}

func appendSegmentEntry(dst []byte, h segmentHeader, slot int) []byte {
	var b []byte
	b = binary.LittleEndian.AppendUint64(b, h.id)
	b = binary.LittleEndian.AppendUint64(b, h.firstLive)
	b = binary.LittleEndian.AppendUint32(b, h.previousEnd)
	b = binary.LittleEndian.AppendUint32(b, h.segmentSize)
	b = binary.LittleEndian.AppendUint32(b, h.blockSize)
	b = binary.LittleEndian.AppendUint64(b, uint64(slot))
	return appendEntry(dst, entrySegment, b)
}

func appendCoveredEntry(dst []byte, table TableID, upTo Position) []byte {
	return appendEntry(dst, entryCovered, appendMarker(nil, table, upTo)[1:])
}

func appendCorruptionEntry(dst []byte, d Corruption) []byte {
	b := binary.LittleEndian.AppendUint64(nil, d.Segment)
	b = binary.LittleEndian.AppendUint32(b, d.From)
	return appendEntry(dst, entryCorruption, binary.LittleEndian.AppendUint32(b, d.To))
}

func decodeCatalog(b []byte) catalog {
	c := catalog{exists: true, segments: map[uint64]catalogSegment{}, covered: map[TableID]Position{}}
	if len(b) == 0 || len(b)%catalogEntry != 0 {
		c.bad++
	}
	c.torn = tornEntries(b)
	for ; len(b) >= catalogEntry; b = b[catalogEntry:] {
		e := b[:catalogEntry]
		if binary.LittleEndian.Uint32(e) != crc32.Checksum(e[4:], castagnoli) || !c.applyEntry(e[4], e[5:]) {
			c.bad++
		}
	}
	return c
}

// tornEntries counts the entries at the end of a catalog that are incomplete, or whose space was allocated but never
// written. A power cut leaves those. The first entry never counts, because nothing is appended before it exists.
func tornEntries(b []byte) (count int) {
	if rest := len(b) % catalogEntry; rest != 0 && len(b) > catalogEntry {
		b = b[:len(b)-rest]
		count++
	}
	for len(b) > catalogEntry && bytes.HasSuffix(b, make([]byte, catalogEntry)) {
		b = b[:len(b)-catalogEntry]
		count++
	}
	return count
}

// applyEntry applies one entry. It returns false if the entry is invalid.
func (c *catalog) applyEntry(kind byte, b []byte) bool {
	u32, u64 := binary.LittleEndian.Uint32, binary.LittleEndian.Uint64
	switch kind {
	case entrySegment:
		h := segmentHeader{
			id:          u64(b),
			firstLive:   u64(b[8:]),
			previousEnd: u32(b[16:]),
			segmentSize: u32(b[20:]),
			blockSize:   u32(b[24:]),
		}
		c.segments[h.id] = catalogSegment{h, int(u64(b[28:]))}
		return h.check() == nil
	case entryCovered:
		table := TableID(b)
		upTo := Position{u64(b[16:]), u32(b[24:])}
		if c.covered[table].Compare(upTo) < 0 {
			c.covered[table] = upTo
		}
		return true
	case entryCorruption:
		c.corruptions = append(c.corruptions, Corruption{Segment: u64(b), From: u32(b[8:]), To: u32(b[12:])})
		return true
	}
	return false
}

// newest returns the highest segment in the catalog, or nil if it is empty.
func (c *catalog) newest() *catalogSegment {
	var out *catalogSegment
	for _, s := range c.segments {
		if out == nil || s.id > out.id {
			out = &s
		}
	}
	return out
}

// reaches reports whether a marker in the catalog refers to a position at or after pos in the same segment. If so, the
// segment was durable at least up to pos.
func (c *catalog) reaches(pos Position) bool {
	for _, upTo := range c.covered {
		if upTo.Segment == pos.Segment && upTo.Offset >= pos.Offset {
			return true
		}
	}
	return false
}

// reported reports whether an earlier replay already found the corruption d.
func (c *catalog) reported(d Corruption) bool {
	return slices.ContainsFunc(c.corruptions, func(old Corruption) bool {
		return old.Segment == d.Segment && old.From <= d.From && d.To <= old.To
	})
}

func (l *Log) catalogPath() string { return vfs.Join(l.dir, catalogName) }

func (l *Log) readCatalog() error {
	b, err := vfs.ReadFile(l.fs, l.catalogPath(), catalogBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		l.catalog = decodeCatalog(b)
	}
	return err
}

// beginCatalog rewrites the catalog when a segment starts. Only the syncer calls it.
func (l *Log) beginCatalog(newest *segment) error {
	l.mu.Lock()
	segments := slices.DeleteFunc(slices.Concat(l.clean, l.live), func(s *segment) bool { return s.id > newest.id })
	l.mu.Unlock()
	return l.writeCatalog(segments, newest.firstLive)
}

// writeCatalog rewrites the catalog, dropping entries for segments before firstLive.
func (l *Log) writeCatalog(segments []*segment, firstLive uint64) error {
	var b []byte
	for _, seg := range segments {
		if seg.slot != nil && seg.id >= firstLive {
			b = appendSegmentEntry(b, seg.segmentHeader, seg.slot.number)
		}
	}

	for table, upTo := range l.covered {
		if upTo.Segment < firstLive {
			delete(l.covered, table)
		}
	}
	for _, table := range sortedTables(l.covered) {
		b = appendCoveredEntry(b, table, l.covered[table])
	}

	l.catalog.corruptions = slices.DeleteFunc(l.catalog.corruptions,
		func(d Corruption) bool { return d.Segment < firstLive })
	for _, d := range l.catalog.corruptions {
		b = appendCorruptionEntry(b, d)
	}

	if l.catalogFile != nil {
		err := l.catalogFile.Close()
		l.catalogFile = nil
		if err != nil {
			return err
		}
	}

	if err := vfs.WriteFile(l.fs, l.catalogPath(), b); err != nil {
		return err
	}
	if err := l.writeWitness(); err != nil {
		return err
	}

	var err error
	l.catalogFile, err = l.fs.OpenReadWrite(l.catalogPath())
	return err
}

func sortedTables(covered map[TableID]Position) []TableID {
	out := make([]TableID, 0, len(covered))
	for t := range covered {
		out = append(out, t)
	}
	slices.SortFunc(out, func(a, b TableID) int { return bytes.Compare(a[:], b[:]) })
	return out
}

// noteMarkers adds durable markers to the catalog. Only the syncer calls it.
func (l *Log) noteMarkers(markers []marker) error {
	if len(markers) == 0 {
		return nil
	}
	var b []byte
	for _, m := range markers {
		b = appendCoveredEntry(b, m.table, m.upTo)
		if l.covered[m.table].Compare(m.upTo) < 0 {
			l.covered[m.table] = m.upTo
		}
	}
	if _, err := l.catalogFile.Write(b); err != nil {
		return err
	}
	return l.catalogFile.Sync()
}
