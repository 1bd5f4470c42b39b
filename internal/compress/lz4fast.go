package compress

import (
	"encoding/binary"
	"math/bits"
	"sync"
)

// Limits of the LZ4 block format: a match is at least four bytes long and starts at least twelve bytes before the end
// of the block. The last five bytes of a block must be literals.
const (
	lz4MatchMin  = 4
	lz4StartEnd  = 12
	lz4TailBytes = 5
	lz4Nibble    = 15 // a length nibble of 15 is followed by extra length bytes

	// lz4FastMax is the maximum input size of lz4Fast. With this limit every position fits into 16 bits, and every
	// earlier position is within the format's maximum match offset.
	lz4FastMax = 1 << 16

	// The size of the hash table adapts to the input, with one entry per one or two input bytes. These are the bounds
	// of its size, as powers of two.
	lz4TableBits    = 15
	lz4TableBitsMin = 8
	// lz4SkipShift speeds up the search in incompressible data. For every 1<<lz4SkipShift bytes without a match, the
	// search advances one more byte per step.
	lz4SkipShift = 6
)

// lz4Table maps the hash of a few bytes to the position at which they last occurred. It is cleared for each block, so
// that the output does not depend on earlier blocks. A cleared entry points to position 0, which is harmless because
// every candidate match is verified.
type lz4Table [1 << lz4TableBits]uint16

var lz4Tables = sync.Pool{New: func() any { return new(lz4Table) }}

// lz4Fast compresses src, which must have at most lz4FastMax bytes, into dst, which must have CompressBound bytes. It
// exists because it is faster than the library on small blocks. For a 16 KiB chunk its hash table takes 32 KiB and fits
// in the L1 cache, whereas the library's always takes 136 KiB.
func lz4Fast(dst, src []byte) int {
	t := lz4Tables.Get().(*lz4Table)
	n := t.compress(dst, src)
	lz4Tables.Put(t)
	return n
}

func (t *lz4Table) compress(dst, src []byte) int {
	d, anchor := 0, 0
	// Each iteration probes three positions before it checks the bound again.
	if end := len(src) - lz4StartEnd - 2; end > 0 {
		width := min(max(bits.Len(uint(len(src)))-1, lz4TableBitsMin), lz4TableBits)
		clear(t[:1<<width])
		shift := uint(64 - width)

		for s := 1; s <= end; {
			x := binary.LittleEndian.Uint64(src[s:])
			ref, found := t.seen(src, x, s, shift)
			if !found {
				s++
				ref, found = t.seen(src, x>>8, s, shift)
			}
			if !found {
				s++
				ref, found = t.seen(src, x>>16, s, shift)
			}
			if !found {
				s += 2 + (s-anchor)>>lz4SkipShift
				continue
			}

			// Extend the match backward into the pending literals.
			for ref > 0 && s > anchor && src[ref-1] == src[s-1] {
				ref--
				s--
			}

			n := lz4MatchMin + lz4Equal(src[:len(src)-lz4TailBytes], s+lz4MatchMin, ref+lz4MatchMin)
			d = lz4Sequence(dst, d, src, anchor, s, s-ref, n)
			s += n
			anchor = s
			if s <= end {
				t[lz4Hash(binary.LittleEndian.Uint64(src[s-2:]), shift)] = uint16(s - 2)
			}
		}
	}
	return lz4Literals(dst, d, src[anchor:], 0)
}

// seen looks up the position where the hash of x was last seen, and reports whether the four bytes there equal the
// first four bytes of x. It then records position s for that hash.
func (t *lz4Table) seen(src []byte, x uint64, s int, shift uint) (ref int, found bool) {
	h := lz4Hash(x, shift)
	ref = int(t[h])
	t[h] = uint16(s)
	return ref, binary.LittleEndian.Uint32(src[ref:]) == uint32(x)
}

// lz4Hash hashes six bytes, because matches of only four or five are rarely worth encoding.
func lz4Hash(x uint64, shift uint) uint64 {
	const odd = 227718039650203 // a prime of 48 bits
	return (x << 16 * odd) >> shift & (1<<lz4TableBits - 1)
}

// lz4Equal returns the length of the common prefix of src[a:] and src[b:], where b < a.
func lz4Equal(src []byte, a, b int) int {
	p, q := src[a:], src[b:]
	q = q[:len(p)]
	n := 0
	for ; n <= len(p)-8; n += 8 {
		if x := binary.LittleEndian.Uint64(p[n:n+8]) ^ binary.LittleEndian.Uint64(q[n:n+8]); x != 0 {
			return n + bits.TrailingZeros64(x)>>3
		}
	}
	for n < len(p) && p[n] == q[n] {
		n++
	}
	return n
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
