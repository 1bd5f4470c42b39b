package sstable

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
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

// summaryBuilder collects the samples of a new Summary.db.
type summaryBuilder struct {
	offsets   []int64 // offsets of the sampled keys in Index
	keys      []byte  // the sampled keys, concatenated
	keyEnds   []uint32
	first     []byte
	last      []byte
	doublings int // how often sample has doubled the interval
	chunks    chunkIndexBuilder
}

// sample is called for each partition, with n counting from 0, and adds one partition per interval to the summary.
// Whenever the summary would exceed the limit, it drops every second entry and doubles the interval. The chunk index
// is then dropped too.
func (s *summaryBuilder) sample(n, interval int64, limits Limits, key row.Key, indexOffset, dataOffset int64) {
	if n == 0 {
		s.first = bytes.Clone(key.Bytes)
	}
	if n%(interval<<s.doublings) == 0 {
		s.add(key.Bytes, indexOffset)
	}
	if s.doublings == 0 {
		s.chunks.add(key.Prefix, dataOffset)
	}

	const firstAndLast = 2 * (4 + math.MaxUint16)
	for s.encodedBytes()+firstAndLast > limits.writer() && len(s.offsets) > 1 {
		half := summaryBuilder{first: s.first, doublings: s.doublings + 1}
		for i := 0; i < len(s.offsets); i += 2 {
			half.add(s.key(i), s.offsets[i])
		}
		*s = half
	}
}

// encodedBytes returns the size of Summary.db without the first and the last key.
func (s *summaryBuilder) encodedBytes() int64 {
	return int64(summaryHeadBytes + 12*len(s.offsets) + len(s.keys) + len(s.chunks.encoded()))
}

func (s *summaryBuilder) add(key []byte, offset int64) {
	s.offsets = append(s.offsets, offset)
	s.keys = append(s.keys, key...)
	s.keyEnds = append(s.keyEnds, uint32(len(s.keys)))
}

func (s *summaryBuilder) key(i int) []byte {
	from := uint32(0)
	if i > 0 {
		from = s.keyEnds[i-1]
	}
	return s.keys[from:s.keyEnds[i]]
}

// encode returns the contents of Summary.db. It records the table's min_index_interval even if the samples were taken
// more densely than that (see summaryIntervalMax). Cassandra would rebuild a summary that records another interval, but
// works correctly with extra samples.
func (s *summaryBuilder) encode(t *schema.Table) []byte {
	interval := cmp.Or(t.Options.MinIndexInterval, summaryInterval) << s.doublings
	n := len(s.offsets)
	dst := appendU32(make([]byte, 0, int(s.encodedBytes())+8+len(s.first)+len(s.last)), uint32(interval))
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
	dst = appendBlock32(appendBlock32(dst, s.first), s.last)
	return append(dst, s.chunks.encoded()...)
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
