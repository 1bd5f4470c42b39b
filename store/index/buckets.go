package index

import (
	"encoding/binary"
	"errors"
	"fmt"

	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
	"helenus/store/row"
)

// bucketShape determines how an SSTable of entries serves ranges of terms.
//
// The rank of an entry is its position in term order, so a range of terms is a range of ranks. A bucket holds a copy of
// the entries with consecutive ranks, sorted by token. A read can therefore begin in the middle of a bucket and stop
// when its page is full. There are two levels of buckets, small and large, and a read uses the first level on which it
// has to merge at most about fanout of them. It skips the entries of a bucket that lie outside its range. With the
// default fanout:
//
//	matches        the read                           entries skipped per match
//	up to 1 Ki     sorts them in memory               none
//	up to 1 Mi     merges up to 17 buckets of 64 Ki   at most 128
//	more           merges buckets of 64 Mi            at most 128
//
// An SSTable has only the levels that a range of all its entries would need. It has none if it has at most fanout
// terms, since a read can then merge the terms themselves.
type bucketShape struct{ fanout int64 }

const (
	// fanoutDefault is part of the file format.
	fanoutDefault = 16
	// skipsPerSorted is how many entries of a bucket can be skipped for the cost of reading and sorting one.
	skipsPerSorted = 32
	bucketLevels   = 2
	// bucketBlockBytes is the approximate size of a block, which is the unit in which a bucket is read.
	bucketBlockBytes = 2 << 10
)

// matchesMax returns the size of the largest range that a level is meant for. Level 0 stands for sorting in memory.
func (s bucketShape) matchesMax(level int) int64 {
	if level == 0 {
		return 4 * s.fanout * s.fanout
	}
	return s.fanout * s.bucketEntries(level)
}

// bucketEntries returns the number of entries in each bucket of a level, except for the last bucket.
func (s bucketShape) bucketEntries(level int) int64 { return 4 * s.fanout * s.matchesMax(level-1) }

// levelFor returns the level that serves a range with the given number of entries.
func (s bucketShape) levelFor(matches int64) (level int) {
	for level < bucketLevels && matches > s.matchesMax(level) {
		level++
	}
	return level
}

// endTerm is a reserved term that sorts after all real terms and before the buckets. Its rank is the number of entries.
var endTerm = []byte{0xf0}

// bucketKey returns the partition key of a bucket. Each row of that partition is a block of packed entries, and has the
// clustering of the last of them. A slice that starts at an entry thus starts at the block that contains it.
func bucketKey(level int, number int64) []byte {
	return binary.BigEndian.AppendUint32([]byte{endTerm[0] + byte(level)}, uint32(number))
}

// rankedEntry is an entry with its rank.
type rankedEntry struct {
	Entry
	rank int64
}

// pack appends the entry to a block, with its rank relative to base. It leaves out the token, which would double the
// size of a typical entry.
func (e *rankedEntry) pack(block []byte, base int64) []byte {
	block = types.AppendUnsignedVInt(block, uint64(e.rank-base))
	return field.AppendBlock(field.AppendBlock(block, e.Key.Bytes), e.Order)
}

// unpack reads the next entry of a block whose rank is in [from, upTo), and reports whether there was one.
func (e *rankedEntry) unpack(block *field.Reader, from, upTo int64, by token.Partitioner) bool {
	for block.Len() > 0 {
		e.rank = block.Uvint63()
		e.Key.Bytes = block.Block()
		e.Order = block.Block()
		if from <= e.rank && e.rank < upTo && block.OK() {
			e.Key.Prefix = by.Prefix(e.Key.Bytes)
			return true
		}
	}
	return false
}

// bucketReader iterates over the entries of a bucket whose ranks within the bucket are in [from, upTo). It may begin up
// to a block before the start of the read.
type bucketReader struct {
	by         token.Partitioner
	blocks     row.Partition
	from, upTo int64
	block      field.Reader
	entry      rankedEntry
}

func (b *bucketReader) next() (*Entry, error) {
	for {
		if b.entry.unpack(&b.block, b.from, b.upTo, b.by) {
			return &b.entry.Entry, nil
		}
		if err := b.block.Err(); err != nil {
			return nil, fmt.Errorf("index: read a bucket: %w", err)
		}
		block, err := nextBlock(b.blocks)
		if block == nil {
			return nil, err
		}
		b.block = field.Read(block.Cells[0].Value)
	}
}

func (b *bucketReader) close() error { return b.blocks.Close() }

// nextBlock returns the next row, whose only cell is a block, or nil at the end of the partition.
func nextBlock(p row.Partition) (*row.Row, error) {
	u, err := p.Next()
	if u == nil {
		return nil, err
	}
	if u.Row == nil || len(u.Row.Cells) != 1 {
		return nil, errors.New("index: read a block: the row has no value")
	}
	return u.Row, nil
}
