package sstable

import (
	"errors"
	"fmt"

	"helenus/internal/token"
	"helenus/store/cache"
	"helenus/store/row"
)

// tableRange iterates over the partitions between two bounds. It walks the index segment by segment and reads the keys
// from Data. See nextInData for an SSTable without Index.db.
type tableRange struct {
	table     *Table
	partition *partition
	bound     *boundSchema
	filter    *row.Filter
	start     row.Bound // becomes Open once a partition after it is found
	end       row.Bound
	only      []token.Range // the remaining ranges of ReadOptions.Only
	last      struct {
		any    bool
		prefix uint64
		key    []byte
	}
	done bool
	err  error
	// locates is set if only the offset of the first partition is wanted; see offsetOf.
	locates bool

	at        int // summary entry of the current segment
	segment   indexSegment
	nextEntry int // next entry in the segment
	handle    cache.Handle
	builder   *segmentBuilder // set for sequential reads, which bypass the cache
	bytes     []byte

	indexRun blockRun // see prefetchIndex
}

// Scan reads all partitions.
func (t *Table) Scan(filter *row.Filter, o ReadOptions) row.Partitions {
	open := row.Bound{Open: true}
	return t.Range(open, open, filter, o)
}

// Range returns the partitions between two bounds, in token order. Any error, including ErrWouldBlock, is returned by
// Next. The caller must hold a reference on t until it has closed the result.
func (t *Table) Range(start, end row.Bound, filter *row.Filter, o ReadOptions) row.Partitions {
	// A read whose ranges all lie outside the SSTable's span must not fail because the SSTable is corrupt.
	if o.Only != nil && !t.reachesAny(o.Only) {
		return &tableRange{table: t, done: true}
	}
	if t.openErr != nil {
		return &tableRange{table: t, err: t.openErr}
	}

	r := &tableRange{table: t, partition: t.partition(o), filter: filter, start: start, end: end, only: o.Only, at: -1}
	// The range reuses p for all partitions, so p goes back to the pool only when the range is closed.
	r.partition.pooled = false
	if o.Sequential {
		r.builder = &segmentBuilder{index: spanReader{ahead: true}}
	}
	r.bound, r.err = t.bind(o.Table)
	if r.err != nil || start.Open || t.layout.trie {
		return r
	}

	// Start at the last summary entry with a smaller prefix. Its segment may already contain keys with the start's
	// prefix.
	var from int
	if start.HasKey {
		from, r.err = t.summary.find(start.Key, o.NonBlocking)
	} else {
		from, r.err = t.summary.before(start.Key.Prefix, o.NonBlocking)
	}
	if r.err != nil {
		return r
	}

	r.at = max(from, 0) - 1
	_, r.err = r.nextSegment()
	if r.err == nil {
		r.nextEntry = r.segment.find(start.Key.Prefix)
	}
	return r
}

// reachesAny reports whether the token prefixes of the SSTable's span reach one of some ascending ranges.
func (t *Table) reachesAny(ranges []token.Range) bool {
	ranges = rangesFrom(ranges, t.FirstKey().Prefix)
	return len(ranges) > 0 && ranges[0].Left.Prefix <= t.LastKey().Prefix
}

// nextSegment advances to the next index segment. It returns false at the end.
func (r *tableRange) nextSegment() (bool, error) {
	if r.at+1 >= r.table.summary.count {
		return false, nil
	}

	if r.builder == nil {
		r.prefetchIndex()
		h, err := r.table.segment(r.at+1, &r.partition.window.opts)
		if err != nil {
			return false, err
		}
		r.handle.Release()
		r.handle, r.segment = h, indexSegment(h.Bytes())
	} else {
		var err error
		if r.only != nil {
			err = r.builder.readWanted(r.table, r.at+1, r.only)
		} else {
			err = r.builder.read(r.table, r.at+1, false)
		}
		if err != nil {
			return false, err
		}

		n := len(r.builder.prefixes) * segmentEntrySize
		if cap(r.bytes) < n {
			r.bytes = make([]byte, n)
		}
		r.segment = r.bytes[:n]
		r.builder.encode(r.segment)
	}

	r.at++
	r.nextEntry = 0
	return true, nil
}

// prefetchIndex reads ahead in Index.db, once a scan has read several consecutive segments.
func (r *tableRange) prefetchIndex() {
	index := r.table.index
	if index.prefetcher == nil || r.partition.window.opts.NonBlocking {
		return
	}

	// A large segment consists mostly of promoted indexes, which the scan skips. An error is left to its read.
	from, end, err := r.table.summary.segment(r.at+1, false)
	if err != nil || end-from > segmentReadBytes {
		return
	}
	for block := from / index.blockSize; block*index.blockSize < end; block++ {
		index.prefetch(r.indexRun.visit(block, index.blockSize))
	}
}

var errIndexOrder = errors.New("keys out of order")

// Next implements row.Partitions.
func (r *tableRange) Next() (row.Partition, error) {
	for r.err == nil && !r.done {
		found, err := r.next()
		r.err = err
		if err == nil && found {
			return r.partition, nil
		}
	}
	return nil, r.err
}

// next opens the next partition. found is false if that partition is skipped or there is none.
func (r *tableRange) next() (found bool, err error) {
	if r.table.layout.trie {
		return r.nextInData()
	}

	for r.nextEntry >= r.segment.len() {
		if more, err := r.nextSegment(); !more || err != nil {
			r.done = err == nil
			return false, err
		}
	}

	prefix := r.segment.prefix(r.nextEntry)
	// A key with the same prefix as the bound may still be in the range. Only checkBounds, which has the whole key, can
	// decide that.
	if !r.end.Open && prefix > r.end.Key.Prefix {
		r.done = true
		return false, nil
	}
	if r.only != nil {
		if skipped, err := r.skip(prefix); skipped {
			return false, err
		}
	}

	pos, inIndex := r.segment.location(r.nextEntry)
	e := indexEntry{dataPos: pos}
	if inIndex {
		r.partition.index.window.seek(pos)
		if err := readEntry(&r.partition.index.window, &e, r.table.data.size); err != nil {
			return false, err
		}
	}

	if r.locates && prefix > r.start.Key.Prefix {
		r.partition.start = e.dataPos
		return true, nil
	}
	if err := r.partition.openAt(r.bound, &e, prefix, r.filter); err != nil {
		return false, err
	}
	r.nextEntry++
	return r.checkBounds(prefix, r.partition.key)
}

// skip reports whether the partition with this token prefix lies outside the ranges of ReadOptions.Only. If so, it also
// moves the iterator forward to the start of the next range.
func (r *tableRange) skip(prefix uint64) (bool, error) {
	r.only = rangesFrom(r.only, prefix)
	if len(r.only) == 0 {
		r.done = true
		return true, nil
	}
	wanted := r.only[0].Left.Prefix
	if prefix >= wanted {
		return false, nil
	}
	r.nextEntry = r.segment.find(wanted)
	if r.nextEntry == r.segment.len() {
		at, err := r.table.summary.before(wanted, r.partition.window.opts.NonBlocking)
		r.at = max(r.at, at-1) // skip the segments in between
		return true, err
	}
	return true, nil
}

// checkBounds checks that keys ascend, and reports whether the current partition is within the bounds.
func (r *tableRange) checkBounds(prefix uint64, key []byte) (bool, error) {
	if r.last.any && compareKeys(r.table.opts.Partitioner, r.last.prefix, r.last.key, prefix, key) >= 0 {
		return false, r.partition.corrupt(fmt.Errorf("%w: %#x", errIndexOrder, key))
	}
	r.last.any = true
	r.last.prefix = prefix
	r.last.key = append(r.last.key[:0], key...)
	if !r.start.Open {
		if c := r.compare(prefix, key, r.start); c < 0 || (c == 0 && !r.start.Inclusive) {
			return false, nil
		}
		r.start.Open = true
	}
	if !r.end.Open {
		if c := r.compare(prefix, key, r.end); c > 0 || (c == 0 && !r.end.Inclusive) {
			r.done = true
			return false, nil
		}
	}
	return true, nil
}

// compare compares a key with a bound. A bound without a key is equal to all keys with its token.
func (r *tableRange) compare(prefix uint64, key []byte, b row.Bound) int {
	p := r.table.opts.Partitioner
	if prefix != b.Key.Prefix {
		if prefix < b.Key.Prefix {
			return -1
		}
		return 1
	}
	if b.HasKey {
		return p.CompareTie(key, b.Key.Bytes)
	}
	tail := p.Token(key).Tail
	switch {
	case tail < string(b.Key.Bytes):
		return -1
	case tail > string(b.Key.Bytes):
		return 1
	}
	return 0
}

// Close implements row.Partitions.
func (r *tableRange) Close() error {
	if r.partition == nil {
		return nil
	}
	r.handle.Release()
	r.partition.pooled = true
	err := r.partition.Close()
	r.partition = nil
	r.done = true
	r.segment = nil
	return err
}

// Position returns the number of uncompressed Data bytes consumed, out of Table.DataBytes.
func (r *tableRange) Position() int64 {
	if r.partition == nil {
		return r.table.DataBytes()
	}
	return r.partition.window.pos
}
