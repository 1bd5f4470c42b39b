package token

import (
	"fmt"
	"strings"
)

// Partitioner maps keys to tokens. Implementations are stateless values and may
// be compared with ==.
type Partitioner interface {
	// Name is the full Java class name, as drivers and SSTables spell it.
	Name() string
	// Token is the token of a partition key.
	Token(key []byte) Token
	// Prefix returns Token(key).Prefix without allocating, for use on hot paths.
	Prefix(key []byte) uint64
	// CompareTie compares two keys whose tokens have the same Prefix. It orders them by the rest of their tokens, and
	// then by the keys themselves as unsigned bytes.
	CompareTie(a, b []byte) int
	// Min returns the minimum token, which is always the zero Token.
	Min() Token
	// Parse reads the text form of tokens in system tables and initial_token.
	Parse(s string) (Token, error)
	// Format is the inverse of Parse.
	Format(t Token) string
	// Midpoint returns the middle of the range (l, r], which wraps if l >= r.
	Midpoint(l, r Token) Token
	// Share returns the fraction of the ring in (l, r], with 0 < Share <= 1 for a non-empty range; l == r is the whole
	// ring.
	Share(l, r Token) float64
	// TypeName is the CQL type of token(): bigint, varint or blob.
	TypeName() string
	// Value is the token as a CQL value of that type.
	Value(t Token) []byte
	// FromValue is the inverse of Value.
	FromValue(v []byte) (Token, error)
}

// ByName finds a partitioner by its class name, with or without its package.
func ByName(name string) (Partitioner, error) {
	for _, p := range []Partitioner{Murmur3Partitioner{}, RandomPartitioner{}, ByteOrderedPartitioner{}} {
		if name == p.Name() || name == strings.TrimPrefix(p.Name(), javaPackage) {
			return p, nil
		}
	}
	return nil, fmt.Errorf("token: unknown partitioner %q: expected Murmur3Partitioner, RandomPartitioner, "+
		"ByteOrderedPartitioner", name)
}

const javaPackage = "org.apache.cassandra.dht."
