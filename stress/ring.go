package stress

import (
	"slices"
	"sort"

	"helenus/internal/assert"
)

// Ring maps tokens to replicas.
type Ring struct {
	tokens   []int64 // range ends, sorted
	replicas [][]int // per range, as indexes into Config.Addresses
}

// NewRing returns a ring from sorted range ends and the replicas of each range, as indexes into Config.Addresses.
func NewRing(ends []int64, replicas [][]int) *Ring {
	assert.That(len(ends) == len(replicas) && slices.IsSorted(ends), "stress: ranges are unsorted or lack replicas")
	return &Ring{ends, replicas}
}

// node returns a replica of token, as an index into Config.Addresses, or -1 if none is known. Different values of n
// select different replicas, which spreads the load over them.
func (r *Ring) node(token int64, n int) int {
	if len(r.tokens) == 0 {
		return -1
	}
	i := sort.Search(len(r.tokens), func(i int) bool { return r.tokens[i] >= token })
	replicas := r.replicas[i%len(r.tokens)]
	if len(replicas) == 0 {
		return -1
	}
	return replicas[n%len(replicas)]
}
