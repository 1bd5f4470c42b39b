package sstable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sort"

	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// Excerpt is the streaming form of an SSTable: the partitions in a set of token ranges, as a byte stream from which an
// ExcerptWriter, on this node or another, builds a new SSTable. FORMAT.md has the header, and the body
// for a whole SSTable. initPartial and sectionHeader encode the other kind.
//
// Data blocks are sent as they are stored, without decompression. If the ranges cover the whole SSTable, all its
// components are sent. The stream is deterministic for a given SSTable and ranges, so a transfer can resume at any
// offset.
//
// The caller must hold a reference to the Table. ReadAt is not safe for concurrent use.
type Excerpt struct {
	table      *Table
	head       []byte
	sections   []section
	size       int64
	dataBytes  int64
	partitions int64

	headerIndex int    // index of the section whose header is cached; -1 if none
	header      []byte // the cached section header
	open        Component
	file        vfs.File // the open component, unless it is Data or in content
	content     []byte   // the open component, if it is one that Relabel may replace at any time
	statistics  []byte   // Statistics.db as of the start; set only for a whole SSTable
}

// section is a part of the stream that maps to a contiguous range of one file.
type section struct {
	at        int64 // offset in the stream
	header    int64 // size of the section header
	component Component
	offset    int64 // offset in the file
	size      int64

	// The remaining fields are set only in a partial excerpt, whose sections are runs of consecutive blocks of Data.
	// The first and last block may include bytes of partitions outside the requested ranges. A section without
	// blocks takes its bytes from the block that was sent last.
	first  int64 // index of the first block
	blocks int64
	skip   int64 // uncompressed bytes to skip in the first block
	wanted int64 // uncompressed bytes to use after those
}

const (
	excerptMagic   = "HelenusX"
	excerptVersion = 1
	excerptStart   = len(excerptMagic) + 1 + 1 + 4 // version, kind, length of the head

	excerptWhole  = 0
	excerptBlocks = 1

	// sectionBytes is the approximate uncompressed size of a Data section.
	sectionBytes     = 4 << 20
	sectionHead      = 4 + 4 + 4 + 8
	sectionBlocksMax = sectionBytes / checksumBlockMin

	// uncachedBytesMin is the Data file size from which streaming and repair bypass the page cache.
	uncachedBytesMin = 32 << 20
)

// span is a range of uncompressed Data offsets.
type span struct{ from, to int64 }

// Excerpt returns the excerpt for the given token ranges, or nil if they contain no partitions.
func (t *Table) Excerpt(ranges []token.Range) (*Excerpt, error) {
	if _, err := t.opts.Descriptor.Version.layout(); err != nil {
		return nil, err
	}
	spans, err := t.spans(ranges)
	if err != nil || len(spans) == 0 {
		return nil, err
	}
	e := &Excerpt{table: t, headerIndex: -1}
	for _, s := range spans {
		e.dataBytes += s.to - s.from
	}
	e.partitions = max(1, int64(float64(t.Keys())*float64(e.dataBytes)/float64(t.data.size)))
	// The receiver of a whole SSTable needs Checksums.db, which Open does not add to a read-only one.
	if e.dataBytes == t.data.size && !(t.foreign && t.opts.ReadOnly) {
		err = e.initWhole()
	} else {
		err = e.initPartial(spans)
	}
	if err != nil {
		return nil, fmt.Errorf("sstable: excerpt of %v: %w", t.opts.Descriptor, err)
	}
	return e, nil
}

// StoredBytes estimates the size of the SSTable that the receiver builds. The stream can be much larger, because it has
// whole blocks at both ends of each token range, and the receiver keeps only a part of those.
func (e *Excerpt) StoredBytes() int64 { return e.table.shareOfFiles(e.dataBytes) }

// ExcerptBytes returns the sum of Excerpt.StoredBytes for some SSTables and token ranges. It reads only their indexes.
func ExcerptBytes(tables []*Table, ranges []token.Range) (bytes int64) {
	for _, t := range tables {
		// A corrupt SSTable cannot be streamed, which the stream reports.
		if dataBytes, err := t.BytesInRanges(ranges); err == nil && dataBytes > 0 {
			bytes += t.shareOfFiles(dataBytes)
		}
	}
	return bytes
}

// shareOfFiles returns the part of all files that belongs to some uncompressed bytes of Data.db.
func (t *Table) shareOfFiles(dataBytes int64) int64 {
	return int64(float64(t.Bytes()) * float64(dataBytes) / float64(t.data.size))
}

// BytesInRanges returns the uncompressed size of the partitions in the given token ranges.
func (t *Table) BytesInRanges(ranges []token.Range) (n int64, err error) {
	spans, err := t.spans(ranges)
	for _, s := range spans {
		n += s.to - s.from
	}
	return n, err
}

// EachKey calls visit with every partition key in order, until it returns an error. It reads only the index. The key is
// valid only during the call.
func (t *Table) EachKey(visit func(key []byte) error) error {
	if t.openErr != nil {
		return t.openErr
	}
	return t.eachEntry(func(_ int64, e *indexEntry, _ uint64) error { return visit(e.key) })
}

// Split divides the ring into ascending ranges that each hold about dataBytes of the SSTable, uncompressed. The last
// may hold less, and a large partition makes its range larger.
func (t *Table) Split(dataBytes int64) (out []token.Range, err error) {
	var left token.Token
	if t.DataBytes() > dataBytes {
		var start int64
		var previous []byte
		err = t.eachEntry(func(_ int64, e *indexEntry, _ uint64) error {
			if e.dataPos-start >= dataBytes {
				if right := t.opts.Partitioner.Token(bytes.Clone(previous)); left.Less(right) {
					out = append(out, token.Range{Left: left, Right: right})
					left, start = right, e.dataPos
				}
			}
			previous = append(previous[:0], e.key...)
			return nil
		})
	}
	return append(out, token.Range{Left: left}), err
}

// spans returns the parts of the uncompressed Data file that hold the partitions in the given token ranges. The spans
// are in ascending order, and adjacent ones are joined.
func (t *Table) spans(ranges []token.Range) (out []span, err error) {
	// A range outside the SSTable's span must not fail because the SSTable is corrupt.
	ranges = slices.DeleteFunc(token.Normalize(ranges), func(r token.Range) bool { return !t.Overlaps(r) })
	if len(ranges) == 0 {
		return nil, nil
	}
	if t.openErr != nil {
		return nil, t.openErr
	}

	first, last := t.summary.first.token, t.summary.last.token
	for _, r := range ranges {
		s := span{0, t.data.size}
		if r.Contains(first) && r.Contains(last) {
			return []span{s}, nil
		}

		if !r.Left.IsMin() {
			s.from, err = t.offsetAfter(r.Left)
			if err != nil {
				return nil, err
			}
		}
		if !r.Right.IsMin() {
			s.to, err = t.offsetAfter(r.Right)
			if err != nil {
				return nil, err
			}
		}

		switch n := len(out); {
		case s.from == s.to:
		case n > 0 && out[n-1].to == s.from:
			out[n-1].to = s.to
		default:
			out = append(out, s)
		}
	}
	return out, nil
}

// offsetAfter returns the offset in Data.db of the first partition whose token is greater than the given token.
func (t *Table) offsetAfter(at token.Token) (int64, error) {
	return t.offsetOf(row.TokenBound(at, false))
}

// offsetOf returns the offset in Data.db of the first partition of a range with the given start. It reads only the
// partitions that have the start's token prefix, so an excerpt can end just before a corrupt one.
func (t *Table) offsetOf(start row.Bound) (int64, error) {
	if !start.AfterStart(t.LastKey(), t.opts.Partitioner) {
		return t.data.size, nil
	}
	r, _ := t.Range(start, row.Bound{Open: true}, noRows(), ReadOptions{}).(*tableRange)
	defer func() { _ = r.Close() }() // read-only, so the error does not matter
	r.locates = !start.Open
	p, err := r.Next()
	if p == nil || err != nil {
		return t.data.size, err
	}
	return r.partition.start, nil
}

// initWhole sets up an excerpt of the entire SSTable.
func (e *Excerpt) initWhole() (err error) {
	t := e.table
	t.labelMutex.Lock() // so that the sizes belong to this version of Statistics.db
	defer t.labelMutex.Unlock()
	e.statistics, err = t.files.statistics()
	if err != nil {
		return err
	}
	body := append([]byte(t.opts.Descriptor.Version), 0)
	for _, c := range append(slices.Sorted(maps.Keys(t.files.sums)), Checksums, TOC) {
		info, err := t.opts.FS.Stat(t.files.path(c))
		if errors.Is(err, fs.ErrNotExist) && c == TOC {
			continue
		}
		if err != nil {
			return err
		}
		body = appendU64(appendBlock16(body, []byte(c)), uint64(info.Size))
		body[len(t.opts.Descriptor.Version)]++
		e.sections = append(e.sections, section{component: c, size: info.Size})
	}
	e.begin(excerptWhole, body)
	return nil
}

// begin encodes the stream header and assigns each section its stream offset.
func (e *Excerpt) begin(kind byte, body []byte) {
	e.head = append([]byte(excerptMagic), excerptVersion, kind)
	e.head = appendU32(e.head, uint32(len(body)))
	e.head = append(e.head, body...)
	e.head = appendU32(e.head, crc32.Checksum(e.head, castagnoli))
	e.size = int64(len(e.head))
	for i := range e.sections {
		e.sections[i].at = e.size
		e.size += e.sections[i].header + e.sections[i].size
	}
}

// initPartial sets up a partial excerpt of the blocks that overlap the spans. Its body has the format version,
// Statistics.db, CompressionInfo.db without offsets (empty if Data is uncompressed), the block size, the estimated
// partitions and their uncompressed size. The sections are in file order, and together hold whole partitions.
func (e *Excerpt) initPartial(spans []span) error {
	t, f := e.table, e.table.data
	stats, err := t.currentStatistics()
	if err != nil {
		return err
	}

	var packing []byte
	if t.info != nil {
		packing = (&compressionInfo{Chunking: t.info.Chunking}).encode()
	}
	body := appendBlock32([]byte(t.opts.Descriptor.Version), stats)
	body = appendU32(appendBlock32(body, packing), uint32(f.blockSize))
	body = appendU64(appendU64(body, uint64(e.partitions)), uint64(e.dataBytes))

	blocks := max(1, sectionBytes/f.blockSize)
	var sentUntil int64 // the uncompressed offset at which the last block so far ends
	for _, s := range spans {
		from := s.from
		// Hundreds of small partitions can share a block, which must not be sent for each of them.
		if from < sentUntil {
			x := section{component: Data, header: sectionHead + 4, first: from / f.blockSize, skip: from % f.blockSize}
			x.wanted = min(s.to, sentUntil) - from
			e.sections = append(e.sections, x)
			from += x.wanted
		}

		for from < s.to {
			x := section{component: Data, first: from / f.blockSize, skip: from % f.blockSize}
			to := min(s.to, (x.first+blocks)*f.blockSize)
			x.blocks, x.wanted = (to+f.blockSize-1)/f.blockSize-x.first, to-from
			x.header = sectionHead + 4*x.blocks + 4

			first, err := f.locate(x.first, false)
			if err != nil {
				return err
			}
			last, err := f.locate(x.first+x.blocks-1, false)
			if err != nil {
				return err
			}

			x.offset, x.size = first.offset, last.offset+last.size-first.offset
			e.sections = append(e.sections, x)
			sentUntil = (x.first + x.blocks) * f.blockSize
			from = to
		}
	}

	e.begin(excerptBlocks, body)
	return nil
}

// sectionHeader encodes a section's header, which has one number per block. For a compressed block, that is the stored
// size, since the block carries its own checksum. For an uncompressed block, it is the CRC32C.
func (e *Excerpt) sectionHeader(x *section) ([]byte, error) {
	f := e.table.data
	last := x.first + max(x.blocks-1, 0)
	b := appendU32(appendU32(e.header[:0], uint32(x.blocks)), uint32(f.blockLen(last)))
	b = appendU64(appendU32(b, uint32(x.skip)), uint64(x.wanted))
	for i := x.first; i < x.first+x.blocks; i++ {
		switch at, err := f.locate(i, false); {
		case err != nil:
			return nil, err
		case f.info != nil:
			b = appendU32(b, uint32(at.size-chunkSumSize))
		default:
			b = appendU32(b, at.sum)
		}
	}
	return appendU32(b, crc32.Checksum(b, castagnoli)), nil
}

// Table returns the source SSTable.
func (e *Excerpt) Table() *Table { return e.table }

// Name returns the name of the source's Data file.
func (e *Excerpt) Name() string { return e.table.opts.Descriptor.File(Data) }

// ID identifies the stream's contents. Excerpts with equal IDs produce the same bytes.
func (e *Excerpt) ID() string {
	h := crc32.New(castagnoli)
	_ = binary.Write(h, binary.BigEndian, e.table.Fingerprint())
	_, _ = h.Write(e.head)
	for i := range e.sections {
		x := &e.sections[i]
		_ = binary.Write(h, binary.BigEndian, []int64{x.offset, x.size, x.skip, x.wanted})
	}
	return fmt.Sprintf("%v/%d/%08x", e.table.opts.Descriptor, e.size, h.Sum32())
}

// Size returns the length of the stream in bytes.
func (e *Excerpt) Size() int64 { return e.size }

// DataBytes returns the uncompressed size of the partitions.
func (e *Excerpt) DataBytes() int64 { return e.dataBytes }

// Partitions returns the estimated number of partitions.
func (e *Excerpt) Partitions() int64 { return e.partitions }

// ReadAt implements io.ReaderAt.
func (e *Excerpt) ReadAt(b []byte, offset int64) (n int, err error) {
	for n < len(b) && offset < e.size {
		k, err := e.read(b[n:], offset)
		if err != nil {
			return n, fmt.Errorf("sstable: excerpt of %v: %w", e.table.opts.Descriptor, err)
		}
		n = n + k
		offset = offset + int64(k)
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// read reads stream bytes from offset into b. It stops at the end of the header or section that contains offset, so it
// may return fewer bytes than len(b).
func (e *Excerpt) read(b []byte, offset int64) (int, error) {
	if offset < int64(len(e.head)) {
		return copy(b, e.head[offset:]), nil
	}
	i := sort.Search(len(e.sections), func(i int) bool { return e.sections[i].at > offset }) - 1
	x := &e.sections[i]
	offset -= x.at
	if offset < x.header {
		if e.headerIndex != i {
			var err error
			e.header, err = e.sectionHeader(x)
			if err != nil {
				e.headerIndex = -1
				return 0, err
			}
			e.headerIndex = i
		}
		return copy(b, e.header[offset:]), nil
	}
	offset -= x.header
	b = b[:min(int64(len(b)), x.size-offset)]
	if x.component == Data {
		return len(b), e.table.data.readOnce(b, x.offset+offset)
	}
	return len(b), e.readComponent(x, b, offset)
}

func (e *Excerpt) readComponent(x *section, b []byte, offset int64) (err error) {
	if e.open != x.component {
		e.Close()
		switch x.component {
		case Statistics:
			e.content = e.statistics
		case Checksums:
			e.content, err = e.checksums(x.size)
		default:
			e.file, err = e.table.opts.FS.OpenRead(path(e.table.opts.Dir, e.table.opts.Descriptor, x.component))
		}
		if err != nil {
			return err
		}
		e.open = x.component
	}
	if e.file == nil {
		copy(b, e.content[offset:])
		return nil
	}
	n, err := e.file.ReadAt(b, offset)
	if n == len(b) {
		return nil
	}
	return errors.Join(err, e.table.files.corrupt(x.component, offset, errShort))
}

// checksums returns Checksums.db as it was at the start, when it had the given size. The file is too large to keep in
// memory for the life of the Excerpt, so any Relabel since then is undone instead.
func (e *Excerpt) checksums(size int64) ([]byte, error) {
	o := &e.table.opts
	current, err := vfs.ReadFile(o.FS, path(o.Dir, o.Descriptor, Checksums), componentBytesMax)
	if err != nil {
		return nil, err
	}
	original, err := withStatistics(current, o.Descriptor, e.statistics)
	switch {
	case err == nil && int64(len(original)) == size:
		return original, nil
	case int64(len(current)) == size: // it was out of date at the start, or is corrupt, which the receiver detects
		return current, nil
	}
	return nil, fmt.Errorf("%s changed during the transfer", Checksums)
}

// Close closes any open component file, but does not release the Table. A later ReadAt reopens the file.
func (e *Excerpt) Close() {
	if e.file != nil {
		_ = e.file.Close() // read-only, so the error does not matter
	}
	e.open = ""
	e.file = nil
	e.content = nil
}
