package sstable

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"sort"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// fullSampling is Cassandra's sampling level for a summary that has not been downsampled.
const fullSampling = 128

// The default and maximum number of partitions per summary entry. The Index entries between two samples are read and
// cached as a unit.
const (
	summaryInterval    = 128
	summaryIntervalMax = 2048
)

// intervalOf returns the table's min_index_interval, capped at summaryIntervalMax.
func intervalOf(t *schema.Table) int64 {
	if n := int64(t.Options.MinIndexInterval); n > 0 {
		return min(n, summaryIntervalMax)
	}
	return summaryInterval
}

// summary is an in-memory sample of Index.db that narrows a lookup down to one index segment. It is stored in flat
// slices without pointers, so that the garbage collector need not scan it. A lookup compares token prefixes, and looks
// at the sampled keys only if two prefixes are equal.
type summary struct {
	prefixes  []uint64 // token prefixes of the sampled keys, ascending
	offsets   []int64  // their offsets in Index
	keys      []byte   // the sampled keys, concatenated
	keyEnds   []uint32
	first     []byte
	last      []byte
	doublings int // how often sample has doubled the interval
}

// sample is called for each partition, with n counting from 0, and adds one partition per interval to the summary.
// Whenever the summary would exceed the limit, it drops every second entry and doubles the interval.
func (s *summary) sample(n, interval int64, limits Limits, prefix uint64, key []byte, offset int64) {
	if n == 0 {
		s.first = bytes.Clone(key)
	}
	if n%(interval<<s.doublings) != 0 {
		return
	}
	s.add(prefix, key, offset)
	const firstAndLast = 2 * (4 + math.MaxUint16)
	for s.encodedBytes()+firstAndLast > limits.component() && len(s.offsets) > 1 {
		half := summary{first: s.first, doublings: s.doublings + 1}
		for i := 0; i < len(s.offsets); i += 2 {
			half.add(s.prefixes[i], s.key(i), s.offsets[i])
		}
		*s = half
	}
}

// encodedBytes returns the size of Summary.db without the first and the last key.
func (s *summary) encodedBytes() int64 { return int64(24 + 12*len(s.offsets) + len(s.keys)) }

func (s *summary) add(prefix uint64, key []byte, offset int64) {
	s.prefixes = append(s.prefixes, prefix)
	s.offsets = append(s.offsets, offset)
	s.keys = append(s.keys, key...)
	s.keyEnds = append(s.keyEnds, uint32(len(s.keys)))
}

func (s *summary) key(i int) []byte {
	from := uint32(0)
	if i > 0 {
		from = s.keyEnds[i-1]
	}
	return s.keys[from:s.keyEnds[i]]
}

// find returns the index of the last entry at or before a key, or -1 if there is none.
func (s *summary) find(p token.Partitioner, prefix uint64, key []byte) int {
	n := sort.Search(len(s.prefixes), func(i int) bool {
		if s.prefixes[i] != prefix {
			return s.prefixes[i] > prefix
		}
		return p.CompareTie(s.key(i), key) > 0
	})
	return n - 1
}

// findPrefix returns the index of the last entry whose token prefix is less than prefix.
func (s *summary) findPrefix(prefix uint64) int {
	return sort.Search(len(s.prefixes), func(i int) bool { return s.prefixes[i] >= prefix }) - 1
}

// encode returns the contents of Summary.db. It records the table's min_index_interval even if the samples were taken
// more densely than that (see summaryIntervalMax). Cassandra would rebuild a summary that records another interval, but
// works correctly with extra samples.
func (s *summary) encode(t *schema.Table) []byte {
	interval := cmp.Or(t.Options.MinIndexInterval, summaryInterval) << s.doublings
	n := len(s.offsets)
	dst := appendU32(nil, uint32(interval))
	dst = appendU32(dst, uint32(n))
	dst = appendU64(dst, uint64(4*n+len(s.keys)+8*n))
	dst = appendU32(dst, fullSampling)
	dst = appendU32(dst, uint32(n))
	at := uint32(4 * n)
	for i := range n {
		dst = binary.LittleEndian.AppendUint32(dst, at)
		at += uint32(len(s.key(i))) + 8
	}
	for i := range n {
		dst = append(dst, s.key(i)...)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(s.offsets[i]))
	}
	return appendBlock32(appendBlock32(dst, s.first), s.last)
}

func decodeSummary(b []byte, p token.Partitioner, indexSize int64) (*summary, error) {
	d := decoder{all: b}
	// Skip the sampling interval. Lookups work with any interval, and with any sampling level (skipped below).
	d.u32()
	n := int(d.u32())
	size := d.i64()
	d.u32()
	d.u32()
	if d.err != nil || n < 1 || size < int64(n)*12 || size > int64(len(b)-d.at) {
		return nil, fmt.Errorf("invalid summary: %d entries in %d bytes", n, size)
	}
	table := d.take(int(size))
	s := &summary{prefixes: make([]uint64, 0, n), offsets: make([]int64, 0, n), keyEnds: make([]uint32, 0, n),
		keys: make([]byte, 0, int(size)-12*n)}
	next := uint32(4 * n)
	for i := range n {
		from, to := binary.LittleEndian.Uint32(table[4*i:]), uint32(size)
		if i+1 < n {
			to = binary.LittleEndian.Uint32(table[4*i+4:])
		}
		if from != next || to < from+8 || int64(to) > size {
			return nil, fmt.Errorf("summary entry %d has invalid range %d to %d in %d bytes", i, from, to, size)
		}
		next = to
		key := table[from : to-8]
		offset := int64(binary.LittleEndian.Uint64(table[to-8:]))
		if offset < 0 || offset >= indexSize || (i > 0 && offset <= s.offsets[i-1]) {
			return nil, fmt.Errorf("summary entry %d has invalid offset %d in an index of %d bytes", i, offset,
				indexSize)
		}
		prefix := p.Prefix(key)
		if i > 0 && compareKeys(p, s.prefixes[i-1], s.key(i-1), prefix, key) >= 0 {
			return nil, fmt.Errorf("summary entry %d is out of order", i)
		}
		s.add(prefix, key, offset)
	}
	s.first, s.last = bytes.Clone(d.block32()), bytes.Clone(d.block32())
	d.end()
	if d.err == nil && (s.offsets[0] != 0 || !bytes.Equal(s.first, s.key(0))) {
		d.failf("the first entry is not the first key")
	}
	return s, d.err
}

// compareKeys orders partition keys: by the prefixes of their tokens, then by
// the rest.
func compareKeys(p token.Partitioner, aPrefix uint64, a []byte, bPrefix uint64, b []byte) int {
	switch {
	case aPrefix < bPrefix:
		return -1
	case aPrefix > bPrefix:
		return 1
	}
	return p.CompareTie(a, b)
}
