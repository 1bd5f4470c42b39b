package sstable

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// sketch is a HyperLogLog++ estimator of the number of distinct keys. Cassandra stores one in Statistics.db, and uses
// it to size the bloom filter of a compaction's output. Helenus writes it for compatibility and never reads it.
//
// The encoding matches HyperLogLogPlus in the library stream-lib.
type sketch struct {
	registers [1 << sketchBits]uint8
	hashes    []uint64 // of the first keys, up to one more than sparseKeysMax
}

const (
	sketchBits       = 13
	sketchSparseBits = 25 // precision of the sparse form
	sketchVersion    = 2
	sketchRunMax     = 31 // a register has five bits

	sketchDense, sketchSparse = 0, 1
	// sparseKeysMax is about where the sparse form, at up to three bytes per key, reaches the 5.3 KiB of the dense one.
	sparseKeysMax = 2000
)

func (s *sketch) add(key []byte) {
	h := murmur2(key)
	i := h >> (64 - sketchBits)
	s.registers[i] = max(s.registers[i], min(runOf(h), sketchRunMax))

	if len(s.hashes) <= sparseKeysMax {
		s.hashes = append(s.hashes, h)
	}
}

// runOf returns the position of a hash's first set bit after the bits that select its register, counted from 1.
func runOf(hash uint64) uint8 {
	return uint8(bits.LeadingZeros64(hash<<sketchBits|1<<(sketchBits-1))) + 1
}

func (s *sketch) bytes() []byte {
	version := int32(-sketchVersion)
	dst := appendU32(nil, uint32(version))
	dst = binary.AppendUvarint(dst, sketchBits)
	dst = binary.AppendUvarint(dst, sketchSparseBits)

	if len(s.hashes) <= sparseKeysMax {
		return s.appendSparse(dst)
	}
	return s.appendDense(dst)
}

func (s *sketch) appendDense(dst []byte) []byte {
	const perWord = 6
	words := make([]uint32, len(s.registers)/perWord+1)
	for i, r := range s.registers {
		words[i/perWord] |= uint32(r) << (5 * (i % perWord))
	}

	dst = binary.AppendUvarint(dst, sketchDense)
	dst = binary.AppendUvarint(dst, uint64(4*len(words)))
	for _, w := range words {
		dst = appendU32(dst, w)
	}
	return dst
}

// appendSparse writes an entry for each distinct sparse index, in their order, as the difference from the previous
// entry modulo 2^32. Of the hashes that share an index, it keeps the least, which has the longest run.
func (s *sketch) appendSparse(dst []byte) []byte {
	slices.Sort(s.hashes)
	s.hashes = slices.CompactFunc(s.hashes, func(a, b uint64) bool { return sparseIndex(a) == sparseIndex(b) })

	dst = binary.AppendUvarint(dst, sketchSparse)
	dst = binary.AppendUvarint(dst, uint64(len(s.hashes)))
	var previous uint32
	for _, h := range s.hashes {
		entry := sparseEntry(h)
		dst = binary.AppendUvarint(dst, uint64(entry-previous))
		previous = entry
	}
	return dst
}

func sparseIndex(hash uint64) uint32 { return uint32(hash >> (64 - sketchSparseBits)) }

// sparseEntry returns the sparse index and a flag bit. The flag is set if the run extends beyond the index, and the six
// bits before it then have the inverted run.
func sparseEntry(hash uint64) uint32 {
	run := uint32(runOf(hash))
	if run <= sketchSparseBits-sketchBits {
		return sparseIndex(hash) << 1
	}
	return sparseIndex(hash)<<7 | (63-run)<<1 | 1
}

// murmur2 is MurmurHash2's 64-bit form with seed 0 as Cassandra computes it:
// bytes of the tail are sign-extended, as in its Murmur3.
func murmur2(key []byte) uint64 {
	const m, r = 0xc6a4a7935bd1e995, 47
	h := uint64(len(key)) * m
	for len(key) >= 8 {
		k := binary.LittleEndian.Uint64(key) * m
		k ^= k >> r
		h = (h ^ k*m) * m
		key = key[8:]
	}
	if len(key) > 0 {
		for i := len(key) - 1; i >= 0; i-- {
			h ^= uint64(int64(int8(key[i]))) << (8 * uint(i))
		}
		h *= m
	}
	h ^= h >> r
	h *= m
	return h ^ h>>r
}
