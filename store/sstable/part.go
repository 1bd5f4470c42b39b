package sstable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/bits"
	"sort"

	"helenus/internal/token"
	"helenus/store/cache"
)

// indexSegment is the searchable form of the Index.db entries between two summary samples. It holds the token prefixes
// of their keys in ascending order, followed by one location per key; each takes 8 bytes. The cache stores segments
// instead of raw blocks of Index.db, so a lookup reads that file only to build a segment or to search a promoted index.
//
// A location is a file offset shifted left by one bit. If the low bit is clear, the offset points to the partition in
// Data.db. If the bit is set, the partition has a promoted index, and the offset points to its entry in Index.db.
type indexSegment []byte

const segmentEntrySize = 16

func (s indexSegment) len() int { return len(s) / segmentEntrySize }

func (s indexSegment) prefix(i int) uint64 { return binary.LittleEndian.Uint64(s[8*i:]) }

func (s indexSegment) location(i int) (pos int64, inIndex bool) {
	v := binary.LittleEndian.Uint64(s[len(s)/2+8*i:])
	return int64(v >> 1), v&1 == 1
}

// find returns the index of the first entry whose prefix is at least prefix.
//
// A segment is seldom in the CPU's cache, so each step of a binary search would wait for memory. The addresses of a scan
// are known in advance, and the CPU loads them at the same time. Eight prefixes take one cache line.
func (s indexSegment) find(prefix uint64) int {
	i := 0
	for _, stride := range [...]int{256, 8, 1} {
		for i+stride <= s.len() && s.prefix(i+stride-1) < prefix {
			i += stride
		}
	}
	return i
}

// segmentBuilder builds index segments and holds reusable buffers.
type segmentBuilder struct {
	window    window // reads the segments that promoted indexes make too large for one read
	index     spanReader
	prefixes  []uint64
	locations []uint64
	starts    []int32 // offsets of all entries; used only by readWanted
}

// segmentReadBytes is the largest segment that is read from Index in one piece. Most are smaller.
const segmentReadBytes = 32 << 10

// segment returns the segment of the given summary entry, pinned in the cache. It builds the segment on a miss.
func (t *Table) segment(at int, o *ReadOptions) (cache.Handle, error) {
	if h, ok := t.opts.Keys.Get(t.segmentKey(at)); ok {
		return h, nil
	}
	return t.buildSegment(at, o)
}

func (t *Table) segmentKey(at int) cache.Key {
	return cache.Key{File: t.segmentCacheID, Block: uint64(at)}
}

// buildSegment is segment after a miss.
func (t *Table) buildSegment(at int, o *ReadOptions) (cache.Handle, error) {
	if err := t.index.chargeLoad(o); err != nil {
		return cache.Handle{}, err
	}
	m, _ := t.segmentBuilders.Get().(*segmentBuilder)
	if m == nil {
		m = new(segmentBuilder)
	}
	defer t.segmentBuilders.Put(m)
	if err := m.read(t, at, o.NonBlocking); err != nil {
		return cache.Handle{}, err
	}
	k := t.segmentKey(at)
	h := t.opts.Keys.Reserve(k, len(m.prefixes)*segmentEntrySize)
	m.encode(h.Bytes())
	return t.opts.Keys.Insert(k, h), nil
}

func (s *segmentBuilder) read(t *Table, at int, nonBlocking bool) error {
	s.prefixes, s.locations = s.prefixes[:0], s.locations[:0]
	from, end, err := t.summary.segment(at, nonBlocking)
	if err != nil {
		return err
	}
	if end-from > segmentReadBytes {
		if nonBlocking {
			return ErrWouldBlock
		}
		return s.readLarge(t, from, end)
	}
	b, err := s.index.read(t.index, from, end, nonBlocking)
	if err != nil {
		return err
	}
	c := byteCursor{b: b}
	for c.at < len(b) {
		if err := s.addNext(t, from, &c); err != nil {
			return err
		}
	}
	return nil
}

// addNext adds the Index entry at cursor c. from is the Index offset of the start of c's buffer.
func (s *segmentBuilder) addNext(t *Table, from int64, c *byteCursor) error {
	var key []byte
	start := from + int64(c.at)
	n := c.take(2)
	if !c.bad {
		key = c.take(uint64(n[0])<<8 | uint64(n[1]))
	}
	pos, size := c.uvint(), c.uvint()
	c.take(size)
	if c.bad || pos >= uint64(t.data.size) {
		return t.index.corrupt(from+int64(c.at), errEntry)
	}
	return s.add(t, start, key, int64(pos), size > 0)
}

// readWanted is like read, but may omit the entries whose tokens lie outside the given ranges (see ReadOptions.Only).
// It always keeps the segment's last entry. Index.db stores keys, and computing a key's token is expensive, so
// readWanted finds the start of each range by binary search instead of computing the token of every entry.
func (s *segmentBuilder) readWanted(t *Table, at int, ranges []token.Range) error {
	from, end, err := t.summary.segment(at, false)
	if err != nil {
		return err
	}
	if end-from > segmentReadBytes {
		return s.read(t, at, false)
	}

	s.prefixes, s.locations = s.prefixes[:0], s.locations[:0]
	b, err := s.index.read(t.index, from, end, false)
	if err != nil {
		return err
	}
	s.starts = appendEntryStarts(s.starts[:0], b)
	if len(s.starts) == 0 {
		return s.read(t, at, false) // malformed; let read report the error
	}

	for rest := s.starts; len(rest) > 0; rest = rest[1:] {
		skipped := len(rest) - 1
		if len(ranges) > 0 {
			left := ranges[0].Left.Prefix
			if n := len(s.prefixes); n > 0 && s.prefixes[n-1] >= left {
				skipped = 0
			}
			skipped = sort.Search(skipped, func(i int) bool {
				key := b[rest[i]:]
				return t.opts.Partitioner.Prefix(key[2:][:binary.BigEndian.Uint16(key)]) >= left
			})
		}

		rest = rest[skipped:]
		if err := s.addNext(t, from, &byteCursor{b: b, at: int(rest[0])}); err != nil {
			return err
		}
		ranges = rangesFrom(ranges, s.prefixes[len(s.prefixes)-1])
	}
	return nil
}

// rangesFrom returns ranges without the ones that end before prefix. ranges must be ascending.
func rangesFrom(ranges []token.Range, prefix uint64) []token.Range {
	for len(ranges) > 0 && ranges[0].Right.Prefix < prefix && !ranges[0].Right.IsMin() {
		ranges = ranges[1:]
	}
	return ranges
}

// appendEntryStarts appends the offset of each Index entry in b. It returns nil if b does not end at an entry boundary.
func appendEntryStarts(dst []int32, b []byte) []int32 {
	for at := 0; at != len(b); {
		dst = append(dst, int32(at))
		if at+2 > len(b) {
			return nil
		}
		at += 2 + int(binary.BigEndian.Uint16(b[at:]))
		if at >= len(b) {
			return nil
		}
		// Skip the partition's offset in Data, a vint whose first byte gives its length.
		at += 1 + bits.LeadingZeros8(^b[at])
		if at >= len(b) {
			return nil
		}
		if b[at] == 0 { // no promoted index
			at++
			continue
		}
		c := byteCursor{b: b, at: at}
		c.take(c.uvint())
		if c.bad {
			return nil
		}
		at = c.at
	}
	return dst
}

// readLarge reads a large segment entry by entry, skipping the promoted indexes.
func (s *segmentBuilder) readLarge(t *Table, from, end int64) error {
	s.window.open(t.index, ReadOptions{Sequential: true})
	block := t.index.blockSize
	s.window.ahead.limit((end+block-1)/block*block, segmentReadBytes)
	s.window.seek(from)
	var e indexEntry
	for s.window.pos < end {
		start := s.window.pos
		if err := readEntry(&s.window, &e, t.data.size); err != nil {
			return err
		}
		if err := s.add(t, start, e.key, e.dataPos, e.size > 0); err != nil {
			return err
		}
		s.window.seek(e.promoted + e.size)
	}
	return nil
}

func (s *segmentBuilder) add(t *Table, start int64, key []byte, dataPos int64, promoted bool) error {
	prefix := t.opts.Partitioner.Prefix(key)
	if n := len(s.prefixes); n > 0 && prefix < s.prefixes[n-1] {
		return t.index.corrupt(start, errIndexOrder)
	}
	place := uint64(dataPos) << 1
	if promoted {
		place = uint64(start)<<1 | 1
	}
	s.prefixes, s.locations = append(s.prefixes, prefix), append(s.locations, place)
	return nil
}

func (s *segmentBuilder) encode(dst indexSegment) {
	for i, v := range s.prefixes {
		binary.LittleEndian.PutUint64(dst[8*i:], v)
	}
	for i, v := range s.locations {
		binary.LittleEndian.PutUint64(dst[len(dst)/2+8*i:], v)
	}
}

// lookUp searches an index segment for a token prefix, and releases the segment. If exactly one entry has the prefix,
// it fills in e and returns found; the caller must still compare the key. If several entries have it, lookUp returns
// many, and the caller must compare their keys in Index.db with walk.
func (t *Table) lookUp(p *partition, h cache.Handle, prefix uint64, e *indexEntry) (found, many bool, err error) {
	defer h.Release()
	all := indexSegment(h.Bytes())
	i := all.find(prefix)
	switch {
	case i == all.len() || all.prefix(i) != prefix:
		return false, false, nil
	case i+1 < all.len() && all.prefix(i+1) == prefix:
		return false, true, nil
	}
	pos, inIndex := all.location(i)
	if !inIndex {
		*e = indexEntry{dataPos: pos}
		return true, false, nil
	}
	p.index.window.seek(pos)
	return true, false, readEntry(&p.index.window, e, t.data.size)
}

// find looks up a key in one index segment. The argument at is the index of the segment's summary entry. If the key
// exists, it opens the partition in p and returns true. The caller has chosen the segment with the summary, so the key
// cannot be in any other.
func (t *Table) find(p *partition, at int, want pointLookup) (bool, error) {
	h, isCached := t.opts.Keys.Get(t.segmentKey(at))
	if !isCached {
		found, err := t.findInChunk(p, at, want)
		if !errors.Is(err, errUseIndex) {
			return found, err
		}
		if h, err = t.buildSegment(at, &p.window.opts); err != nil {
			return false, err
		}
	}

	var e indexEntry
	found, many, err := t.lookUp(p, h, want.key.Prefix, &e)
	if err != nil || (!found && !many) {
		return false, err
	}

	// The entry of a partition with a promoted index has been read from Index.db, with its key. It must be compared
	// here, because openAt may not read the one in Data.
	if found && (e.size == 0 || bytes.Equal(e.key, want.key.Bytes)) {
		e.key, p.guessed = want.key.Bytes, true
		// The segment holds no keys, so openAt compares the key with the one in Data. A mismatch means that another key
		// has the same token prefix or, more rarely, that the SSTable is corrupt. Searching Index.db tells which.
		err = p.openAt(want.bound, &e, want.key.Prefix, want.filter)
		p.guessed = false
		if !errors.Is(err, errKey) {
			return err == nil, err
		}
	}
	return t.walk(p, at, want)
}

// walk is the slow path of find, for keys that share a token prefix. It reads the segment's entries from Index.db one
// by one and compares their keys.
func (t *Table) walk(p *partition, at int, want pointLookup) (bool, error) {
	w := &p.index.window
	from, end, err := t.summary.segment(at, w.opts.NonBlocking)
	if err != nil {
		return false, err
	}
	w.seek(from)
	var e indexEntry
	for w.pos < end {
		if err := readEntry(w, &e, t.data.size); err != nil {
			return false, err
		}
		if string(e.key) == string(want.key.Bytes) {
			return true, p.openAt(want.bound, &e, want.key.Prefix, want.filter)
		}
		w.seek(e.promoted + e.size)
	}
	return false, nil
}
