package sstable

import (
	"encoding/binary"

	"helenus/store/row"
)

// Skipper skips rows without decoding them, which speeds up the intersection of secondary indexes. The partitions that
// Get returns implement it.
//
// It works only for the tables that hold index entries. These have up to three ascending clustering columns of type
// blob, the first of which is an 8-byte token. The read must be forward, and must have a single slice with no end.
type Skipper interface {
	// SkipBelow skips the rows whose first clustering value, read as a big-endian integer, is below limit. It returns
	// the first clustering value of the row that Next will return. If ok is false, next is unknown and the caller must
	// call Next to find out.
	SkipBelow(limit uint64) (next uint64, ok bool)
}

// SkipBelow implements Skipper.
func (p *partition) SkipBelow(limit uint64) (next uint64, ok bool) {
	if p.err != nil || p.slice >= len(p.filter.Slices) || !p.open.IsLive() {
		return 0, false
	}
	columns := len(p.decoder.table.Clustering)
	for {
		next, size := plainRow(p.window.buf, columns)
		if size == 0 {
			if next, size = p.peekFirstValue(); size == 0 {
				return 0, false
			}
		}
		if next >= limit {
			return next, p.inside
		}
		p.window.seek(p.window.pos + int64(size))
		p.peeked = false
	}
}

// plainRow is the fast path of SkipBelow. It returns the first clustering value and the encoded size of the row at the
// start of b. It handles only a row that lies entirely in b and whose lengths are all encoded in one byte each. For
// anything else the size is 0.
func plainRow(b []byte, columns int) (first uint64, size int) {
	const firstAt = 3 // after the flags, the clustering header and the value's length
	if len(b) <= firstAt+8 || b[0]&(flagEnd|flagMarker|flagExtended) != 0 || b[1]&0x83 != 0 || b[2] != 8 {
		return 0, 0
	}
	at := firstAt + 8
	// Skip the other clustering values and then the row's body. Each starts with its length.
	for absent := b[1] >> 2; columns > 0; columns, absent = columns-1, absent>>2 {
		if absent&3 != 0 {
			continue
		}
		if at >= len(b) || b[at] >= 0x80 {
			return 0, 0
		}
		at += 1 + int(b[at])
	}
	if at > len(b) {
		return 0, 0
	}
	return binary.BigEndian.Uint64(b[firstAt:]), at
}

// peekFirstValue is like plainRow, but decodes the header of the next item in the general way. The size is 0 if that
// item is not a row.
func (p *partition) peekFirstValue() (first uint64, size int) {
	if !p.peeked && len(p.window.buf) < 256 {
		// After a row that spans two blocks, buf is a short copy of the bytes around the boundary. Dropping it makes
		// the window load the whole block again, so that plainRow works for the following rows.
		p.window.buf = nil
	}
	p.err = p.peek()
	if p.err != nil || p.head.end || p.head.flags&flagMarker != 0 {
		return 0, 0
	}
	table := p.decoder.table
	values := row.ReadValues(table.ClusteringTypes(), len(table.Clustering), p.head.clustering.Values)
	if v, _ := values.Next(); len(v) == 8 {
		return binary.BigEndian.Uint64(v), p.head.total
	}
	return 0, 0
}
