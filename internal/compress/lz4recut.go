package compress

import "encoding/binary"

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
