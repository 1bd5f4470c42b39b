// Package token computes the position of a partition key on the ring. Every package that places or sorts partitions
// uses it.
//
// A Partitioner maps a key to a Token. A Range is a set of consecutive tokens, and Times assigns a time to each token.
// Murmur3 is Cassandra's hash function, which Bloom filters use too.
package token

import (
	"cmp"
	"strings"
)

// Token is a position on the ring. Tokens of the same partitioner are ordered by Prefix, and then by Tail. Prefix
// almost always decides, so comparing two tokens usually just compares two integers. Each partitioner fills the fields
// as follows:
//
//	Murmur3Partitioner      Prefix is the int64 token with its sign bit flipped. Tail is empty.
//	RandomPartitioner       Prefix is the high 64 bits of the token. Tail is the low 8 bytes.
//	ByteOrderedPartitioner  Prefix is the first 8 bytes of the key, padded with zeros. Tail is the whole key.
//
// The zero Token is the minimum token of every partitioner, and only the empty key has it. It stands for -2^63 with
// Murmur3Partitioner, for -1 with RandomPartitioner, and for the empty byte string with ByteOrderedPartitioner.
type Token struct {
	Prefix uint64
	Tail   string `cbor:",omitzero"`
}

// Compare returns -1, 0 or +1 as t sorts before, equal to or after u.
func (t Token) Compare(u Token) int {
	if t.Prefix != u.Prefix {
		return cmp.Compare(t.Prefix, u.Prefix)
	}
	return strings.Compare(t.Tail, u.Tail)
}

// Less reports whether t comes before u.
func (t Token) Less(u Token) bool { return t.Compare(u) < 0 }

// IsMin reports whether t is the minimum token. As the right end of a Range, the minimum token means the end of the
// ring.
func (t Token) IsMin() bool { return t == Token{} }

// signBit is flipped to convert an int64 to a uint64 that sorts in the same order.
const signBit = 1 << 63

// FromInt64 returns the Murmur3 token with that value.
func FromInt64(v int64) Token { return Token{Prefix: uint64(v) ^ signBit} }

// Int64 returns the value of a Murmur3 token. It is meaningless for other partitioners.
func (t Token) Int64() int64 { return int64(t.Prefix ^ signBit) }
