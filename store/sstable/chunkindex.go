package sstable

import (
	"encoding/binary"
	"errors"
	"fmt"

	"helenus/store/cache"
	"helenus/store/row"
)

// The chunk index lets a read find a small partition with one device read, of Data.db, where Index.db would cost a
// second one. For each chunk of Data in which a partition starts, it has the token prefix and the offset of the first
// such partition. A lookup reads that chunk, and skips partitions until it reaches the key. The idea comes from the
// index blocks of LevelDB and Pebble.
//
// The chunk index is stored at the end of Summary.db, where Cassandra does not read. It is thus checksummed, streamed,
// backed up and rebuilt with that file. It is optional, because Index.db has the same information.

const (
	chunkIndexMagic = "HelenusS"
	chunkEntryBytes = 16

	// Searching a chunk is faster than building an index segment, but slower than using a cached one. So one in
	// missesPerSegment lookups that find no segment builds it, and frequently read keys soon have theirs.
	missesPerSegment = 32

	// smallPartitionBytes is the mean size of partitions from which segments are always worth building. They are then
	// tiny beside the data, and lead to the promoted indexes.
	smallPartitionBytes = 4 << 10
)

// chunkIndexBuilder collects the entries of a chunk index.
type chunkIndexBuilder struct {
	chunkBytes int64
	next       int64 // the offset of the first chunk after the last entry
	bytes      []byte
}

// add is called for each partition, with its offset in Data.
func (b *chunkIndexBuilder) add(prefix uint64, offset int64) {
	if offset < b.next {
		return
	}
	b.next = (offset/b.chunkBytes + 1) * b.chunkBytes

	if b.bytes == nil {
		b.bytes = []byte(chunkIndexMagic)
	}
	b.bytes = appendU64(appendU64(b.bytes, prefix), uint64(offset))
}

// encoded returns the end of Summary.db. An SSTable whose partitions all start in one chunk has no chunk index.
func (b *chunkIndexBuilder) encoded() []byte {
	if len(b.bytes) < len(chunkIndexMagic)+2*chunkEntryBytes {
		return nil
	}
	return b.bytes
}

// openChunkIndex opens the chunk index that begins at an offset of Summary.db, if the file does not end there.
func (op opener) openChunkIndex(file *blockFile, at int64) (samples, error) {
	if at == file.size {
		return samples{}, nil
	}

	start := at + int64(len(chunkIndexMagic))
	d := file.decoderAt(at, start-at)
	if magic := d.take(
		len(chunkIndexMagic),
	); string(magic) != chunkIndexMagic ||
		(file.size-start)%chunkEntryBytes != 0 {
		d.failf("%d trailing bytes", file.size-at)
	}
	if d.err != nil {
		return samples{}, file.invalid(at, d.err)
	}

	count := int((file.size - start) / chunkEntryBytes)
	return op.newSamples(file, count, func(page int, dst []byte) error {
		return op.decodeChunkPage(file, start+int64(page)*pageSamples*chunkEntryBytes, dst)
	}), nil
}

// decodeChunkPage builds a page of samples from the entries at an offset of Summary.db, and checks their order.
func (t *Table) decodeChunkPage(file *blockFile, at int64, dst []byte) error {
	var w window
	w.open(file, ReadOptions{Sequential: true})
	w.ahead.limit(0, 1) // one block holds two pages
	defer w.close()
	w.seek(at)

	n := len(dst) / chunkEntryBytes
	binary.LittleEndian.PutUint64(dst[16*n:], uint64(t.data.size))

	var lastPrefix, lastOffset uint64
	for i := 0; i <= n && w.left() > 0; i++ {
		b, err := w.peek(chunkEntryBytes)
		if err != nil {
			return err
		}
		prefix, offset := binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
		isInOrder := i == 0 || (prefix >= lastPrefix && offset > lastOffset)
		if !isInOrder || offset >= uint64(t.data.size) {
			return file.corrupt(w.pos, errors.New("the chunk index is out of order"))
		}
		w.skip(chunkEntryBytes)
		lastPrefix, lastOffset = prefix, offset

		// The first entry of the next page only says where this page ends.
		if i < n {
			binary.LittleEndian.PutUint64(dst[8*i:], prefix)
		}
		binary.LittleEndian.PutUint64(dst[8*(n+i):], offset)
	}
	return nil
}

// errUseIndex means that the chunk index has not decided a lookup.
var errUseIndex = errors.New("the lookup needs Index.db")

// findInChunk looks up a key without Index.db, and is otherwise like find. It returns errUseIndex if Index.db is the
// cheaper way, or the only one.
func (t *Table) findInChunk(p *partition, segment int, want pointLookup) (bool, error) {
	// In a corrupt SSTable, Index.db proves that a key is absent even if its chunk cannot be read.
	chunks, nonBlocking := &t.summary.chunks, p.window.opts.NonBlocking
	if chunks.count == 0 || t.Corruption() != nil {
		return false, errUseIndex
	}

	isSegmentDue := t.segmentMisses.Add(1)%missesPerSegment == 0
	wantsSegment := isSegmentDue || t.data.size >= t.Keys()*smallPartitionBytes
	if wantsSegment && t.isIndexInPageCache(segment, nonBlocking) {
		return false, errUseIndex
	}

	at, prefix, err := chunks.floor(want.key.Prefix, nonBlocking)
	if err != nil || at < 0 {
		return false, orUseIndex(err)
	}
	from, end, err := chunks.segment(at, nonBlocking)
	if err != nil {
		return false, orUseIndex(err)
	}

	// The last partition that starts in the chunk may be large, and then needs its promoted index.
	if end-from > min(2*t.data.blockSize, joinedKeepBytes) {
		return false, errUseIndex
	}
	// A NonBlocking lookup just tries the chunk. If it gave up for a segment that needs the device, a cached read would
	// have to wait behind all cold reads.
	if !nonBlocking && t.isChunkDearer(from/t.data.blockSize, segment, isSegmentDue) {
		return false, errUseIndex
	}

	p.setSchema(want.bound)
	start, found, err := p.search(from, end, want.key)
	if err != nil {
		return false, orUseIndex(err)
	}
	if found {
		return true, p.openAt(
			want.bound,
			&indexEntry{key: want.key.Bytes, dataPos: start},
			want.key.Prefix,
			want.filter,
		)
	}

	// Other keys with this token prefix may be in earlier chunks.
	if prefix == want.key.Prefix {
		return false, errUseIndex
	}
	return false, nil
}

// orUseIndex turns any error but ErrWouldBlock into errUseIndex. Corruption has been recorded where it was found.
func orUseIndex(err error) error {
	if errors.Is(err, ErrWouldBlock) {
		return err
	}
	return errUseIndex
}

// isIndexInPageCache reports whether an index segment can be built without device I/O.
func (t *Table) isIndexInPageCache(segment int, nonBlocking bool) bool {
	if t.index.cachedReader == nil {
		return false
	}
	from, end, err := t.summary.segment(segment, nonBlocking)
	return err == nil && t.index.cachedReader.IsCached(from, int(min(end-from, segmentReadBytes)))
}

// isChunkDearer reports whether a lookup should read Index.db although the chunk index has led it to a chunk.
func (t *Table) isChunkDearer(chunk int64, segment int, isSegmentDue bool) bool {
	// A key that is read often is worth one device read for its segment.
	if t.data.cache.Contains(t.data.blockKey(chunk)) {
		return isSegmentDue
	}
	// If the key is absent, an index in the page cache saves the device read.
	return t.data.needsDevice(chunk) && t.isIndexInPageCache(segment, false)
}

// search returns the offset of a key's partition, if the partition starts in [from, end).
func (p *partition) search(from, end int64, key row.Key) (start int64, found bool, err error) {
	partitioner := p.table.opts.Partitioner
	p.decoder.unordered = true
	defer func() { p.decoder.unordered = false }()

	p.window.seek(from)
	for p.window.pos < end {
		start = p.window.pos
		other, err := p.readKey()
		if err != nil {
			return 0, false, err
		}
		if order := compareKeys(partitioner, partitioner.Prefix(other), other, key.Prefix, key.Bytes); order >= 0 {
			return start, order == 0, nil
		}

		p.key = append(p.key[:0], other...) // for errors
		if err := p.skipPartition(); err != nil {
			return 0, false, err
		}
	}
	return 0, false, nil
}

// skipPartition advances from the end of a partition's key to the next partition. It decodes only the headers of rows.
func (p *partition) skipPartition() error {
	if err := p.readDeletion(); err != nil {
		return err
	}

	w := &p.window
	for {
		b, err := w.peek(1)
		if err != nil {
			return err
		}
		if b[0] == flagEnd {
			w.skip(1)
			return nil
		}

		if err := p.peekHead(&p.decoder, &p.head, 0); err != nil {
			return err
		}
		w.seek(w.pos + int64(p.head.total))
	}
}

// chunkIndexChecker verifies that each entry of a chunk index is the start of a partition with that token prefix.
type chunkIndexChecker struct {
	table   *Table
	matched int
}

// visit is called for each partition, in order.
func (c *chunkIndexChecker) visit(prefix uint64, offset int64) error {
	chunks := &c.table.summary.chunks
	if c.matched == chunks.count {
		return nil
	}

	var isMatch bool
	err := chunks.read(c.matched/pageSamples, false, func(w cache.Words) {
		i := c.matched % pageSamples
		isMatch = w.At(i) == prefix && int64(w.At(len(w)/2+i)) == offset
	})
	if isMatch {
		c.matched++
	}
	return err
}

func (c *chunkIndexChecker) finish() error {
	if want := c.table.summary.chunks.count; c.matched != want {
		return c.table.files.corrupt(Summary, -1, fmt.Errorf("only %d of %d chunks match the index", c.matched, want))
	}
	return nil
}
