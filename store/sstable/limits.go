package sstable

import (
	"errors"
	"fmt"
	"math"
)

// Limits are the maximum sizes that a reader accepts. A writer never exceeds them. A zero field means the default.
//
// A caller that can start another SSTable does so when Writer.Full reports true, at half of WriterBytes. Flushes,
// streaming and index builds must produce a single SSTable, so the writer trades lookup speed for size instead: it caps
// the filter, samples the summary less densely, and uses larger compression chunks if it knows the size of the data. If
// the data still does not fit, the write fails with ErrTooLarge before the SSTable is complete.
type Limits struct {
	// ComponentBytes bounds every component but Data and Index. Default: 1 GiB, or 4 times ValueBytes if that is less.
	ComponentBytes int64
	// WriterBytes is the size within which a writer tries to keep each of those components, because it builds them in
	// memory. Default: ComponentBytes.
	WriterBytes int64
	// RowBytes bounds one encoded row. Default: 2 GiB, as in Cassandra.
	RowBytes int64
	// ValueBytes bounds what a reader holds at once: a value, a clustering, or a row that it does not read in pieces.
	// It is for SSTables of unknown origin, in which a few KiB can decompress to 2 GiB. Default: no limit.
	ValueBytes int64
}

const (
	componentBytesMax = 1 << 30
	rowBytesMax       = math.MaxInt32
	// promotedBytesMax limits a partition's promoted index, whose offsets are 32 bits.
	promotedBytesMax = 1 << 30
)

// ErrTooLarge is returned by a writer for data that would exceed Limits.
var ErrTooLarge = errors.New("too large for an SSTable")

// limitOr is cmp.Or without its loop over a slice, which shows in profiles because each row is checked against limits.
func limitOr(limit, otherwise int64) int64 {
	if limit != 0 {
		return limit
	}
	return otherwise
}

func (l Limits) component() int64 {
	return limitOr(l.ComponentBytes, limitOr(min(4*l.ValueBytes, componentBytesMax), componentBytesMax))
}

func (l Limits) writer() int64 { return min(limitOr(l.WriterBytes, componentBytesMax), l.component()) }

func (l Limits) row() int64 { return limitOr(l.RowBytes, rowBytesMax) }

// ToolValueBytesMax is the Limits.ValueBytes outside of a node. It is the default of Cassandra's max_value_size.
const ToolValueBytesMax = 256 << 20

// checkValue is called before a reader allocates a buffer for the bytes at pos.
func (f *blockFile) checkValue(pos, sizeBytes int64) error {
	if f.valueBytesMax == 0 || sizeBytes <= f.valueBytesMax {
		return nil
	}
	return fmt.Errorf("%s: value too large: %d bytes at offset %d, the limit is %d; if the SSTable is intact, use "+
		"ctl import on a node with a memory_limit of 32 times that size", f.name, sizeBytes, pos, f.valueBytesMax)
}

// checkComponent returns an error if a reader would refuse a component of this size.
func (l Limits) checkComponent(d Descriptor, c Component, sizeBytes int64) error {
	if c == Data || c == Index || sizeBytes <= l.component() {
		return nil
	}
	return fmt.Errorf("sstable: write %s: %w: %d bytes, the limit is %d", d.File(c), ErrTooLarge, sizeBytes,
		l.component())
}

// filterKeys returns the maximum number of keys for which a bloom filter is sized. A filter for that many keys takes
// half of WriterBytes.
func (l Limits) filterKeys(chance float64) int64 {
	if chance >= 1 {
		return math.MaxInt64
	}
	bitsPerKey, _ := filterShape(chance)
	return l.writer() / 2 * 8 / int64(bitsPerKey)
}

// fitChunks returns c with its chunk size doubled as often as necessary for dataBytes of data. CompressionInfo.db
// stores one offset per chunk, and these offsets may take at most half of WriterBytes.
func (l Limits) fitChunks(c Chunking, dataBytes int64) Chunking {
	for c.Class != "" && c.ChunkBytes < chunkMax && dataBytes/int64(c.ChunkBytes)*8 > l.writer()/2 {
		c.ChunkBytes *= 2
		c.MaxStored = int32(min(2*int64(c.MaxStored), math.MaxInt32))
	}
	return c
}

// Full reports whether a component has reached half of its limit, so that the next partition should go to another
// SSTable. The other half is left for the last partition, which cannot be split.
func (w *Writer) Full() bool {
	// Of the components that grow with the data, only Checksums.db and the summary need checking. Checksums.db is
	// larger than CRC.db, and than CompressionInfo.db, of which it contains a copy.
	sums := 8*len(w.data.info.offsets) + 4*len(w.data.out.sums.out.sums) + 4*len(w.index.sums.out.sums)
	return w.partitions >= w.keysMax || max(int64(sums), w.summary.encodedBytes()) >= w.opts.Limits.writer()/2
}

// Full reports whether one of the SSTable's components has reached half of its size limit, which is when a compaction
// starts a new SSTable (see Writer.Full). Compacting such SSTables together does not reduce their number unless their
// keys overlap.
func (t *Table) Full() bool { return t.files.largestComponent >= t.opts.Limits.writer()/2 }
