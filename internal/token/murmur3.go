package token

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"
)

const (
	murmurC1 = 0x87c37b91114253d5
	murmurC2 = 0x4cf5ad432745937f
)

// Murmur3 computes the 128-bit x64 variant of MurmurHash3 with seed 0, exactly as Cassandra does.
//
// Cassandra deviates from the standard hash: it sign-extends the trailing bytes that do not fill a 16-byte block. The
// results differ if one of those bytes is 0x80 or greater. We must keep this deviation, because the tokens and Bloom
// filters of every existing cluster depend on it.
func Murmur3(key []byte) (h1, h2 uint64) { return murmur3(0, 0, uint64(len(key)), key) }

// murmur3 finishes the hash of n bytes that end with key. h1 and h2 are the state after the blocks before key.
func murmur3(h1, h2, n uint64, key []byte) (uint64, uint64) {
	for len(key) >= 16 {
		h1, h2 = mixBlock(h1, h2, binary.LittleEndian.Uint64(key), binary.LittleEndian.Uint64(key[8:]))
		key = key[16:]
	}
	if len(key) > 8 {
		h2 ^= mixK2(signedTail(key[8:]))
		key = key[:8]
	}
	h1 ^= mixK1(signedTail(key))
	h1 ^= n
	h2 ^= n
	h1 += h2
	h2 += h1
	h1 = finalMix(h1)
	h2 = finalMix(h2)
	h1 += h2
	h2 += h1
	return h1, h2
}

func mixBlock(h1, h2, k1, k2 uint64) (uint64, uint64) {
	h1 = (bits.RotateLeft64(h1^mixK1(k1), 27)+h2)*5 + 0x52dce729
	return h1, (bits.RotateLeft64(h2^mixK2(k2), 31)+h1)*5 + 0x38495ab5
}

// Murmur3Stream computes Murmur3 of bytes that arrive in pieces. The zero value has hashed nothing.
type Murmur3Stream struct {
	h1, h2, n uint64
	block     [16]byte // starts with the last n%16 bytes
}

// Add hashes b.
func (s *Murmur3Stream) Add(b []byte) {
	for len(b) > 0 {
		block, n := b, len(s.block)
		if at := s.n % 16; at > 0 || len(b) < n {
			block, n = s.block[:], copy(s.block[at:], b)
		}
		b = b[n:]
		s.n = s.n + uint64(n)
		if s.n%16 == 0 {
			s.h1, s.h2 = mixBlock(s.h1, s.h2, binary.LittleEndian.Uint64(block), binary.LittleEndian.Uint64(block[8:]))
		}
	}
}

// Len returns the number of bytes that were added.
func (s *Murmur3Stream) Len() int64 { return int64(s.n) }

// Sum returns the hash of the bytes that were added, followed by rest. It does not change s.
func (s *Murmur3Stream) Sum(rest []byte) (h1, h2 uint64) {
	if s.n == 0 {
		return Murmur3(rest)
	}
	all := *s
	all.Add(rest)
	return murmur3(all.h1, all.h2, all.n, all.block[:all.n%16])
}

// signedTail combines up to 8 trailing bytes into a little-endian word. Each byte is sign-extended before it is XORed
// in, so a byte of 0x80 or greater inverts all higher bytes of the word.
func signedTail(b []byte) (k uint64) {
	if len(b) == 8 {
		k = binary.LittleEndian.Uint64(b)
	} else {
		for _, c := range slices.Backward(b) {
			k = k<<8 | uint64(c)
		}
	}

	// The product has in each byte the number of sign bits below it. A byte is inverted if that number is odd.
	const lowBits = 0x0101010101010101
	signsBelow := (k >> 7 & lowBits << 8) * lowBits
	return k ^ (signsBelow&lowBits)*0xff
}

func mixK1(k uint64) uint64 { return bits.RotateLeft64(k*murmurC1, 31) * murmurC2 }
func mixK2(k uint64) uint64 { return bits.RotateLeft64(k*murmurC2, 33) * murmurC1 }

func finalMix(h uint64) uint64 {
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// Murmur3Partitioner is the default partitioner. A key's token is the first half of its Murmur3 hash, as a signed
// 64-bit integer.
type Murmur3Partitioner struct{}

// Name implements Partitioner.
func (Murmur3Partitioner) Name() string { return javaPackage + "Murmur3Partitioner" }

// Token implements Partitioner.
func (p Murmur3Partitioner) Token(key []byte) Token { return Token{Prefix: p.Prefix(key)} }

// Prefix implements Partitioner. The minimum token is reserved for the empty key, so any other key that hashes to the
// minimum gets the maximum token instead.
func (Murmur3Partitioner) Prefix(key []byte) uint64 {
	if len(key) == 0 {
		return 0
	}
	h1, _ := Murmur3(key)
	if h1 == signBit {
		return math.MaxUint64
	}
	return h1 ^ signBit
}

// CompareTie implements Partitioner. Equal prefixes mean equal tokens here, so only the keys are compared.
func (Murmur3Partitioner) CompareTie(a, b []byte) int { return bytes.Compare(a, b) }

// Min implements Partitioner.
func (Murmur3Partitioner) Min() Token { return Token{} }

// Parse implements Partitioner.
func (Murmur3Partitioner) Parse(s string) (Token, error) {
	v, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return Token{}, fmt.Errorf("token: %q is not a Murmur3 token", s)
	}
	return FromInt64(v), nil
}

// Format implements Partitioner.
func (Murmur3Partitioner) Format(t Token) string { return strconv.FormatInt(t.Int64(), 10) }

// Midpoint implements Partitioner.
func (Murmur3Partitioner) Midpoint(l, r Token) Token {
	if l.Prefix < r.Prefix {
		return Token{Prefix: l.Prefix + (r.Prefix-l.Prefix)>>1}
	}
	// Match Cassandra, which takes the wrapped arc from maximum to minimum to be 2^64-1 long and computes (L + R +
	// 2^64-1) / 2 in signed arithmetic. With the unsigned prefixes used here, that is (l + r + 2^64-1) >> 1 with a
	// 65-bit sum. If the result is past the end of the ring, subtract 2^64-1.
	lo, carry := bits.Add64(l.Prefix, r.Prefix, 0)
	lo, borrow := bits.Sub64(lo, 1, 0)
	hi := carry + 1 - borrow
	mid := lo>>1 | hi<<63
	if hi > 1 {
		mid++
	}
	return Token{Prefix: mid}
}

// Share implements Partitioner.
func (Murmur3Partitioner) Share(l, r Token) float64 { return prefixShare(l, r) }

func prefixShare(l, r Token) float64 {
	if l.Prefix == r.Prefix {
		return 1
	}
	return float64(r.Prefix-l.Prefix) / (1 << 64)
}

// TypeName implements Partitioner.
func (Murmur3Partitioner) TypeName() string { return "bigint" }

// Value implements Partitioner.
func (Murmur3Partitioner) Value(t Token) []byte {
	return binary.BigEndian.AppendUint64(nil, t.Prefix^signBit)
}

// FromValue implements Partitioner.
func (Murmur3Partitioner) FromValue(v []byte) (Token, error) {
	if len(v) != 8 {
		return Token{}, fmt.Errorf("token: a Murmur3 token has 8 bytes, not %d", len(v))
	}
	return FromInt64(int64(binary.BigEndian.Uint64(v))), nil
}
