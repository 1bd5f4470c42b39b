package index

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/vector"
)

// This file stores the segments of vector indexes (see package vector). The segments for an SSTable are stored like
// other index entries, in an SSTable of their own, and are read through the block cache. Each partition is one block of
// a segment. If the block is a vector, the clustering identifies the row of the indexed table that has it.

// blockKey returns the partition key of a block. Segments are numbered from 1, so that they follow placeholderTerm.
func blockKey(segment, block uint32) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(segment)<<32|uint64(block))
}

// tagRowBits is the width of the lower part of a tag.
const tagRowBits = 16

// tagOf returns the tag of an entry: the upper 32 bits of its token, followed by a hash of its clustering. The hash is
// 0 for a whole partition.
func tagOf(e Entry) vector.Tag {
	return vector.Tag(e.Key.Prefix>>32<<tagRowBits | uint64(uint16(crc32.ChecksumIEEE(e.Order))))
}

// segmentWriter supplies the partitions of an SSTable of segments. It reads the rows of the indexed SSTable, and builds
// one segment at a time, of as many vectors as fit into bytesMax.
type segmentWriter struct {
	ctx      context.Context
	index    *Index
	rows     vectorRows
	bytesMax int64

	segment      uint32
	builder      *vector.Builder
	entries      []Entry // of the builder's vectors
	next, blocks int
	marked       bool
}

// writeSegments writes the vector index of an SSTable.
func (se *Set) writeSegments(ctx context.Context, x *Index, f *sstable.Table) error {
	def := se.def.Load()
	col := def.ColumnByID(x.Vectors.Column)
	open := row.Bound{Open: true}
	ps := scanWhole(fileSource{f, sstable.ReadOptions{Sequential: true, Table: def}}, open, open, def,
		columnFilter(def, col, row.AllRows(), nil))
	w := &segmentWriter{
		ctx:   ctx,
		index: x,
		rows:  vectorRows{ps: ps, table: def, column: col},
		// Larger segments have fewer centroids per vector, and every search reads all centroids.
		bytesMax: 2 * se.storage.opts.SortBytes,
	}
	if w.rows.column == nil {
		return ps.Close()
	}
	return se.writeEntrySet(x, f, f.Keys(), w)
}

// Next implements row.Partitions.
func (w *segmentWriter) Next() (row.Partition, error) {
	if !w.marked {
		w.marked = true
		return newOneRow(w.index, placeholderTerm, Entry{}, nil), nil
	}
	if w.next == w.blocks {
		if err := w.buildSegment(); err != nil || w.blocks == 0 {
			return nil, err
		}
	}
	key := blockKey(w.segment, uint32(w.next))
	e := Entry{}
	block, added := w.builder.Block(w.next)
	w.next++
	if added >= 0 {
		e = w.entries[added]
	}
	return newOneRow(w.index, key, e, block), nil
}

// buildSegment builds the next segment, which has no blocks if no vectors are left.
func (w *segmentWriter) buildSegment() error {
	similarity, err := vector.ParseSimilarity(w.index.Vectors.Similarity)
	if err != nil {
		return err
	}
	w.builder = vector.NewBuilder(similarity, w.index.Vectors.Dimension)
	w.entries = nil
	w.segment, w.next = w.segment+1, 0
	var arena row.Arena
	for left := w.bytesMax; !w.builder.Full(left); {
		value, err := w.rows.next()
		if err != nil {
			return err
		}
		if value == nil {
			break
		}
		if e := w.rows.entry; w.builder.Add(value, tagOf(e)) {
			w.entries = append(w.entries, e.cloneIn(&arena))
			left -= int64(entryBytes + len(e.Key.Bytes) + len(e.Order))
		}
		if err := w.ctx.Err(); err != nil {
			return err
		}
	}
	w.blocks, err = w.builder.Build(w.ctx)
	return err
}

// Close implements row.Partitions.
func (w *segmentWriter) Close() error { return w.rows.ps.Close() }

// segmentReader reads the blocks of the segments in one search. It keeps the last block pinned in the cache.
type segmentReader struct {
	filter   *row.Filter
	sets     []*sstable.Table // a reference is held on each
	segments []segment
	open     row.Partition
}

// segment implements vector.Blocks.
type segment struct {
	reader *segmentReader
	set    *sstable.Table
	number uint32
}

// addAll adds the segments of an SSTable to a search, and takes over the caller's reference to it.
func (r *segmentReader) addAll(search *vector.Search, set *sstable.Table) error {
	r.sets = append(r.sets, set)
	for number := range uint32(set.LastKey().Prefix >> 32) {
		s := segment{r, set, number + 1}
		r.segments = append(r.segments, s)
		if err := search.Add(s); err != nil {
			return err
		}
	}
	return nil
}

// Block implements vector.Blocks.
func (s segment) Block(number uint32) ([]byte, error) {
	r, err := s.row(number)
	if err != nil {
		return nil, err
	}
	return r.Cells[0].Value, nil
}

// row returns the row of a block, which is valid until the next block is read.
func (s segment) row(number uint32) (block *row.Row, err error) {
	if err := s.reader.unpin(); err != nil {
		return nil, err
	}
	s.reader.open, err = s.set.Get(Key(blockKey(s.number, number)), s.reader.filter, sstable.ReadOptions{})
	if s.reader.open != nil {
		block, err = nextBlock(s.reader.open)
	}
	if block == nil && err == nil {
		err = fmt.Errorf("index: read %s: block %d of segment %d is missing", s.set.Path(), number, s.number)
	}
	return block, err
}

func (r *segmentReader) unpin() error {
	open := r.open
	r.open = nil
	if open == nil {
		return nil
	}
	return open.Close()
}

func (r *segmentReader) close() error {
	err := r.unpin()
	for _, set := range r.sets {
		err = errors.Join(err, set.Unref())
	}
	return err
}
