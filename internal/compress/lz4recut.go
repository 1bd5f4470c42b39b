package compress

import "encoding/binary"

// Limits of the LZ4 block format: a match is at least four bytes long and starts at least twelve bytes before the end
// of the block. The last five bytes of a block must be literals.
const (
	lz4MatchMin  = 4
	lz4StartEnd  = 12
	lz4TailBytes = 5
	lz4Nibble    = 15 // a length nibble of 15 is followed by extra length bytes
)

// LZ4Recut recompresses data whose chunk boundaries have shifted, so that each new chunk consists of the end of one old
// LZ4 chunk and the start of the next. It reuses the matches of the two old chunks instead of searching for new ones. A
// match that refers to data before the start of the new chunk cannot be reused, so this works well only for data with
// few such matches.
type LZ4Recut struct {
	// Tail is the number of bytes that the new chunk takes from the end of the first one.
	Tail int

	first, second []lz4Match
}

// lz4Match is one back-reference of an LZ4 block: the n bytes at position at are a copy of the bytes that start offset
// bytes earlier.
type lz4Match struct{ at, offset, n int32 }

// Next reads the matches of the next old chunk, which becomes the second of the two chunks; the previous second chunk
// becomes the first. Next does not validate the chunk, so it must have passed Decompress.
func (r *LZ4Recut) Next(chunk []byte) {
	r.first, r.second = r.second, r.first[:0]
	b := chunk[lz4PrefixSize:]
	for i, at := 0, 0; i < len(b); {
		token := int(b[i])
		var literals, n int
		literals, i = lz4ReadLength(b, i+1, token>>4)
		i, at = i+literals, at+literals
		if i+2 > len(b) {
			return
		}
		offset := binary.LittleEndian.Uint16(b[i:])
		n, i = lz4ReadLength(b, i+2, token&lz4Nibble)
		r.second = append(r.second, lz4Match{int32(at), int32(offset), int32(n + lz4MatchMin)})
		at += n + lz4MatchMin
	}
}

// lz4ReadLength decodes a length from its nibble n and any extra length bytes at b[i:].
func lz4ReadLength(b []byte, i, n int) (length, next int) {
	for more := n == lz4Nibble; more && i < len(b); i++ {
		n = n + int(b[i])
		more = b[i] == 255
	}
	return n, i
}

// Compress writes a chunk in the table's format. src must be the last Tail bytes of the first chunk,
// and then the start of the second; all three chunks have the same length.
func (r *LZ4Recut) Compress(dst, src []byte) (int, error) {
	if len(dst) < lz4PrefixSize+(lz4Block{}).CompressBound(len(src)) {
		return 0, errShort
	}
	binary.LittleEndian.PutUint32(dst, uint32(len(src)))
	d, anchor := lz4PrefixSize, 0
	take := func(matches []lz4Match, shift int) {
		for _, m := range matches {
			at := int(m.at) + shift
			offset := int(m.offset)
			from, to := max(at, offset), min(at+int(m.n), len(src)-lz4TailBytes)
			if to-from >= lz4MatchMin && from <= len(src)-lz4StartEnd {
				d = lz4Sequence(dst, d, src, anchor, from, offset, to-from)
				anchor = to
			}
		}
	}
	take(r.first, r.Tail-len(src))
	take(r.second, r.Tail)
	return lz4Literals(dst, d, src[anchor:], 0), nil
}

// lz4Sequence writes the literals from anchor to s and a match of n bytes.
func lz4Sequence(dst []byte, d int, src []byte, anchor, s, offset, n int) int {
	n -= lz4MatchMin
	l := s - anchor
	if l < lz4Nibble+255 && s+16 <= len(src) && d+2+l+16 <= len(dst) {
		dst[d] = byte(min(l, lz4Nibble)<<4 | min(n, lz4Nibble))
		d++
		if l >= lz4Nibble {
			dst[d] = byte(l - lz4Nibble)
			d++
		}
		// Copy 16 bytes at a time. Later output overwrites the excess.
		for i := 0; i < l; i += 16 {
			*(*[16]byte)(dst[d+i:]) = *(*[16]byte)(src[anchor+i:])
		}
		d += l
	} else {
		d = lz4Literals(dst, d, src[anchor:s], min(n, lz4Nibble))
	}
	binary.LittleEndian.PutUint16(dst[d:], uint16(offset))
	d += 2
	if n >= lz4Nibble {
		d = lz4Length(dst, d, n-lz4Nibble)
	}
	return d
}

// lz4Literals writes a sequence's token, which includes the match length, followed by the literals.
func lz4Literals(dst []byte, d int, literals []byte, match int) int {
	dst[d] = byte(min(len(literals), lz4Nibble)<<4 | match)
	d++
	if len(literals) >= lz4Nibble {
		d = lz4Length(dst, d, len(literals)-lz4Nibble)
	}
	return d + copy(dst[d:], literals)
}

// lz4Length writes the extra bytes of a length that does not fit in its nibble.
func lz4Length(dst []byte, d, n int) int {
	for ; n >= 255; n -= 255 {
		dst[d] = 255
		d++
	}
	dst[d] = byte(n)
	return d + 1
}
