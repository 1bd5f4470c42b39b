package sstable

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/bits-and-blooms/bloom/v3"

	"helenus/internal/token"
	"helenus/store/cache"
)

// bloomFilter is a Filter.db that is being built. It uses the library's bit set with Cassandra's hashing scheme.
type bloomFilter struct {
	filterHashing
	bits  *bloom.BloomFilter
	words []uint64
}

// filterHashing maps keys to the bits of a filter.
type filterHashing struct {
	hashes  int
	size    uint64 // in bits
	inverse uint64 // 2^64 divided by size
}

func hashingOf(words int64, hashes int) filterHashing {
	return filterHashing{hashes, uint64(words) * 64, math.MaxUint64 / (uint64(words) * 64)}
}

// filterRates is Cassandra's table of false positive rates: entry [b-2][k-1] is for b bits per key and k hashes.
// Filters must be sized from this table, because Cassandra compares a file's filter with the one it would have built.
var filterRates = [...][]float64{
	{0.393, 0.4},
	{0.283, 0.237, 0.253},
	{0.221, 0.155, 0.147, 0.16},
	{0.181, 0.109, 0.092, 0.092, 0.101},
	{0.154, 0.0804, 0.0609, 0.0561, 0.0578, 0.0638},
	{0.133, 0.0618, 0.0423, 0.0359, 0.0347, 0.0364},
	{0.118, 0.0489, 0.0306, 0.024, 0.0217, 0.0216, 0.0229},
	{0.105, 0.0397, 0.0228, 0.0166, 0.0141, 0.0133, 0.0135, 0.0145},
	{0.0952, 0.0329, 0.0174, 0.0118, 0.00943, 0.00844, 0.00819, 0.00846},
	{0.0869, 0.0276, 0.0136, 0.00864, 0.0065, 0.00552, 0.00513, 0.00509},
	{0.08, 0.0236, 0.0108, 0.00646, 0.00459, 0.00371, 0.00329, 0.00314},
	{0.074, 0.0203, 0.00875, 0.00492, 0.00332, 0.00255, 0.00217, 0.00199, 0.00194},
	{0.0689, 0.0177, 0.00718, 0.00381, 0.00244, 0.00179, 0.00146, 0.00129, 0.00121, 0.0012},
	{0.0645, 0.0156, 0.00596, 0.003, 0.00183, 0.00128, 0.001, 0.000852, 0.000775, 0.000744},
	{0.0606, 0.0138, 0.005, 0.00239, 0.00139, 0.000935, 0.000702, 0.000574, 0.000505, 0.00047, 0.000459},
	{0.0571, 0.0123, 0.00423, 0.00193, 0.00107, 0.000692, 0.000499, 0.000394, 0.000335, 0.000302, 0.000287, 0.000284},
	{0.054, 0.0111, 0.00362, 0.00158, 0.000839, 0.000519, 0.00036, 0.000275, 0.000226, 0.000198, 0.000183, 0.000176},
	{0.0513, 0.00998, 0.00312, 0.0013, 0.000663, 0.000394, 0.000264, 0.000194, 0.000155, 0.000132, 0.000118, 0.000111,
		0.000109},
	{0.0488, 0.00906, 0.0027, 0.00108, 0.00053, 0.000303, 0.000196, 0.00014, 0.000108, 0.0000889, 0.0000777, 0.0000712,
		0.0000679, 0.0000671},
}

const (
	filterHashesMax = 64
	filterExcess    = 20
	filterHeadBytes = 8
)

// filterShape returns the bits per key and the number of hashes for a false positive rate.
func filterShape(chance float64) (bitsPerKey, hashes int) {
	for i, rates := range filterRates {
		bitsPerKey = i + 2
		hashes = 1
		for k, rate := range rates {
			if rate < rates[hashes-1] {
				hashes = k + 1
			}
		}
		if rates[hashes-1] > chance {
			continue
		}
		for hashes > 1 && rates[hashes-2] <= chance {
			hashes--
		}
		return bitsPerKey, hashes
	}
	return bitsPerKey, hashes
}

// newFilter returns an empty bloom filter for the given number of keys and false positive rate. It returns nil if the
// rate is 1 or more, which disables the filter.
func newFilter(keys int64, chance float64) *bloomFilter {
	if chance >= 1 {
		return nil
	}
	perKey, hashes := filterShape(chance)
	n := (max(keys, 1)*int64(perKey) + filterExcess + 63) / 64
	return filterOf(make([]uint64, n), hashes)
}

func filterOf(words []uint64, hashes int) *bloomFilter {
	set := bloom.FromWithM(words, uint(len(words))*64, uint(hashes))
	return &bloomFilter{hashingOf(int64(len(words)), hashes), set, words}
}

// KeyHash is a partition key's bloom filter hash. A read computes it once for all SSTables.
type KeyHash struct{ base, inc uint64 }

// Sum returns the hash as a single number.
func (h KeyHash) Sum() uint64 { return h.base }

// HashKey hashes a partition key.
func HashKey(key []byte) KeyHash {
	inc, base := token.Murmur3(key)
	return KeyHash{base, inc}
}

// position maps a hash to a bit index as Cassandra does: the absolute value of the signed remainder.
func (f *filterHashing) position(base uint64) uint64 {
	if int64(base) < 0 {
		base = -base
	}
	// Compute base % size by multiplying with the reciprocal, which is ten times faster than dividing. The quotient may
	// be one too small, in which case size must be subtracted once more.
	quotient, _ := bits.Mul64(base, f.inverse)
	p := base - quotient*f.size
	return min(p, p-f.size)
}

// filterBuilder adds keys to a bloom filter. It collects the bit positions of many keys and then sets them in one tight
// loop. Nearly every access to a large filter misses the CPU cache, and this lets the CPU wait for several misses at
// once.
type filterBuilder struct {
	bloom     *bloomFilter // nil: the table has none
	positions []uint64
}

const filterBatch = 2 << 10

func (b *filterBuilder) add(key []byte) {
	if b.bloom == nil {
		return
	}
	h, positions := HashKey(key), b.positions
	for range b.bloom.hashes {
		positions = append(positions, b.bloom.position(h.base))
		h.base += h.inc
	}
	b.positions = positions
	if len(b.positions) >= filterBatch {
		b.filter()
	}
}

// filter sets the bits that are still pending and returns the filter, which then contains all keys added so far.
func (b *filterBuilder) filter() *bloomFilter {
	if b.bloom != nil {
		// A call of BitSet.Set for each bit would take twice as long.
		words := b.bloom.bits.BitSet().Words()
		for _, p := range b.positions {
			words[p>>6] |= 1 << (p & 63)
		}
		b.positions = b.positions[:0]
	}
	return b.bloom
}

func (f *bloomFilter) append(dst []byte) []byte {
	dst = appendU32(slices.Grow(dst, filterHeadBytes+8*len(f.words)), uint32(f.hashes))
	dst = appendU32(dst, uint32(len(f.words)))
	for _, w := range f.words {
		dst = binary.LittleEndian.AppendUint64(dst, w)
	}
	return dst
}

// filterFile is the Filter.db of an open SSTable.
//
// A key's bits are spread over the whole file. Reading them from disk would cost more than the index lookup that the
// filter is meant to save, so a probe looks only at the blocks that are in the block cache or the page cache. A block
// is read from the disk after a lookup that it might have saved.
type filterFile struct {
	filterHashing
	file   *blockFile
	blocks []cache.Shortcut
	shift  int // a block has 2^shift words
}

func openFilter(file *blockFile) (*filterFile, error) {
	d := file.decoderAt(0, filterHeadBytes)
	hashes := d.u32()
	words := int64(d.u32())
	if hashes < 1 || hashes > filterHashesMax || words < 1 || filterHeadBytes+8*words != file.size ||
		bits.OnesCount64(uint64(file.blockSize)) != 1 {
		d.failf("invalid bloom filter: %d hashes, %d words in %d bytes", hashes, words, file.size)
	}
	if d.err != nil {
		return nil, file.invalid(0, d.err)
	}
	f := &filterFile{filterHashing: hashingOf(words, int(hashes)), file: file,
		blocks: make([]cache.Shortcut, (file.size+file.blockSize-1)/file.blockSize),
		shift:  bits.TrailingZeros64(uint64(file.blockSize / 8))}
	return f, f.load(0)
}

// noBlock is the result of probe if it needed no uncached block.
const noBlock = -1

// probe reports whether the filter proves that a key is absent. If it does not, missing is an uncached block that might
// prove it, or noBlock. A nil filter proves nothing.
func (f *filterFile) probe(h KeyHash) (absent bool, missing int64) {
	missing = noBlock
	if f == nil {
		return false, missing
	}
	for range f.hashes { // usually exits early for an absent key
		block, index, mask := f.locate(f.position(h.base))
		var word uint64
		if !f.blocks[block].Read(func(w cache.Words) { word = w.At(index) }) {
			missing = block
		} else if word&mask == 0 {
			return true, noBlock
		}
		h.base += h.inc
	}
	return false, missing
}

// probePageCache repeats a probe that has found a block missing, and loads the blocks that the page cache has. It may
// wait for the file to be opened.
func (f *filterFile) probePageCache(h KeyHash) (absent bool, missing int64) {
	// The bits are read from the block that was loaded last, because a small cache may have no space to keep it.
	var held cache.Handle
	defer func() { held.Release() }()
	heldBlock := int64(noBlock)

	missing = noBlock
	for range f.hashes {
		block, index, mask := f.locate(f.position(h.base))
		h.base += h.inc

		var word uint64
		if !f.blocks[block].Read(func(w cache.Words) { word = w.At(index) }) {
			if block != heldBlock {
				loaded, ok := f.pinFromPageCache(block)
				if !ok {
					missing = block
					continue
				}
				held.Release()
				held, heldBlock = loaded, block
			}
			word = binary.LittleEndian.Uint64(held.Bytes()[8*index:])
		}
		if word&mask == 0 {
			return true, noBlock
		}
	}
	return false, missing
}

// locate returns the block of the file that holds a bit, the index of its word in that block, and its mask in that word.
func (f *filterFile) locate(position uint64) (block int64, index int, mask uint64) {
	word := filterHeadBytes/8 + position>>6
	return int64(word >> f.shift), int(word & (1<<f.shift - 1)), 1 << (position & 63)
}

// pinFromPageCache is like pin, but fails instead of reading from the device. An error is recorded as corruption.
func (f *filterFile) pinFromPageCache(block int64) (h cache.Handle, ok bool) {
	if !f.file.isInPageCache(block) {
		return h, false
	}
	h, err := f.pin(block)
	return h, err == nil
}

// load makes a block available to probe.
func (f *filterFile) load(block int64) error {
	h, err := f.pin(block)
	h.Release()
	return err
}

// pin is like load, and also returns the block, which the caller must release.
func (f *filterFile) pin(block int64) (cache.Handle, error) {
	h, err := f.file.get(block, &ReadOptions{})
	if f.file.resident != nil {
		f.blocks[block].Keep(h.Bytes())
	}
	h.Link(&f.blocks[block])
	return h, err
}

// checkFilter verifies that the filter contains every key. It holds a bounded piece of the filter in memory at a time,
// and reads Index once for each piece.
func (t *Table) checkFilter() error {
	f := t.filter
	if f == nil {
		return nil
	}

	var r spanReader
	for from, step := int64(filterHeadBytes), t.opts.Limits.writer(); from < f.file.size; from += step {
		to := min(from+step, f.file.size)
		piece := f.file.resident
		first := uint64(from-filterHeadBytes) * 8
		var err error
		if piece != nil {
			piece = piece[from:to]
		} else if piece, err = r.read(f.file, from, to, false); err != nil {
			return err
		}

		if err := t.eachEntry(func(_ int64, e *indexEntry, _ uint64) error {
			h := HashKey(e.key)
			for range f.hashes {
				if p := f.position(h.base) - first; p/8 < uint64(len(piece)) && piece[p/8]>>(p%8)&1 == 0 {
					return t.files.corrupt(Filter, -1, fmt.Errorf("partition %#x is missing", e.key))
				}
				h.base += h.inc
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}
