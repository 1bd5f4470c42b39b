package sstable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sort"
	"sync/atomic"

	"helenus/internal/token"
	"helenus/store/cache"
	"helenus/store/row"
)

// summary is the Summary.db of an open SSTable: a sample of Index.db that narrows a lookup down to one index segment. A
// lookup compares token prefixes, and reads the sampled keys from the file only if two prefixes are equal.
type summary struct {
	samples             // their offsets are in Index
	chunks      samples // their offsets are in Data; there may be none. See chunkindex.go.
	partitioner token.Partitioner
	tableBytes  int64 // the size of the samples and of their offsets in the file
	indexBytes  int64
	first, last keyBound
}

// keyBound is the first or last key of an SSTable. Its token is kept, because reads, compactions and streams compare it
// for every SSTable of a table.
type keyBound struct {
	key   []byte
	token token.Token
}

func (op opener) newKeyBound(key []byte) keyBound {
	return keyBound{key, op.opts.Partitioner.Token(key)}
}

func (b *keyBound) rowKey() row.Key { return row.Key{Prefix: b.token.Prefix, Bytes: b.key} }

// samples is an ascending list of token prefixes, each with the offset at which a segment of some file begins.
//
// The cache holds it in pages of consecutive samples, not in its file format. A page consists of the samples' token
// prefixes, their offsets, and the offset at which its last segment ends; each takes 8 bytes.
type samples struct {
	file   *blockFile
	key    cache.Key // of page 0
	count  int
	pages  []summaryPage
	decode func(page int, dst []byte) error // builds a page from the file
}

func (op opener) newSamples(file *blockFile, count int, decode func(page int, dst []byte) error) samples {
	return samples{
		file:   file,
		key:    op.files.newCacheKey(),
		count:  count,
		pages:  make([]summaryPage, (count+pageSamples-1)/pageSamples),
		decode: decode,
	}
}

// heapBytes returns the memory that the samples use outside the block cache.
func (s *samples) heapBytes() int64 {
	if s.count > 0 && s.file.resident != nil {
		return 16 * int64(len(s.pages)+s.count)
	}
	return 16 * int64(len(s.pages))
}

type summaryPage struct {
	cached cache.Shortcut
	// fence is the prefix of the page's first sample, or 0 until the page has been read. It outlives the page's
	// eviction, so that a lookup needs only the page that has its key.
	fence atomic.Uint64
}

const (
	summaryHeadBytes = 24
	pageSamples      = 2047 // just under 32 KiB
)

// openSummary reads the header of a summary, the keys after its samples, and its first page.
func (op opener) openSummary(file *blockFile) (*summary, error) {
	s := &summary{partitioner: op.opts.Partitioner, indexBytes: op.index.size}

	d := file.decoderAt(0, summaryHeadBytes)
	// Skip the sampling interval. Lookups work with any interval, and with any sampling level.
	d.u32()
	count := int(d.u32())
	s.tableBytes = d.i64()
	if count < 1 || s.tableBytes < int64(count)*12 || s.tableBytes > file.size-summaryHeadBytes {
		d.failf("invalid summary: %d entries in %d bytes", count, s.tableBytes)
	}
	if d.err != nil {
		return nil, file.invalid(0, d.err)
	}
	s.samples = op.newSamples(file, count, s.decodePage)

	at := summaryHeadBytes + s.tableBytes
	for _, bound := range []*keyBound{&s.first, &s.last} {
		size := min(int64(file.decoderAt(at, 4).u32()), math.MaxUint16)
		d = file.decoderAt(at, 4+size)
		*bound = op.newKeyBound(d.block32())
		if d.err != nil {
			return nil, file.invalid(at, d.err)
		}
		at += 4 + size
	}

	var err error
	s.chunks, err = op.openChunkIndex(file, at)
	if err != nil {
		return nil, err
	}
	return s, s.read(0, false, func(cache.Words) {})
}

// floor returns the last sample whose token prefix is at most prefix, and that sample's prefix. at is -1 if there is
// none.
func (s *samples) floor(prefix uint64, nonBlocking bool) (at int, found uint64, err error) {
	page := sort.Search(len(s.pages)-1, func(i int) bool {
		fence := &s.pages[i+1].fence
		if fence.Load() == 0 && err == nil {
			err = s.read(i+1, nonBlocking, func(cache.Words) {})
		}
		return fence.Load() > prefix
	})
	if err != nil {
		return -1, 0, err
	}
	err = s.read(page, nonBlocking, func(w cache.Words) {
		if at = sort.Search(len(w)/2, func(i int) bool { return w.At(i) > prefix }) - 1; at >= 0 {
			found = w.At(at)
		}
	})
	return page*pageSamples + at, found, err
}

// before returns the last sample whose token prefix is less than prefix, or -1 if there is none.
func (s *samples) before(prefix uint64, nonBlocking bool) (int, error) {
	if prefix == 0 {
		return -1, nil
	}
	at, _, err := s.floor(prefix-1, nonBlocking)
	return at, err
}

// find returns the last sample at or before a key, or -1 if there is none.
func (s *summary) find(k row.Key, nonBlocking bool) (int, error) {
	last, prefix, err := s.floor(k.Prefix, nonBlocking)
	if err != nil || last < 0 || prefix != k.Prefix {
		return last, err
	}
	at, err := s.before(k.Prefix, nonBlocking)
	r := s.reader(ReadOptions{NonBlocking: nonBlocking})
	defer r.close()
	return at + sort.Search(last-at, func(i int) bool {
		var key []byte
		if err == nil {
			key, _, err = r.read(at + 1 + i)
		}
		return err != nil || s.partitioner.CompareTie(key, k.Bytes) > 0
	}), err
}

// prefix returns the token prefix of a sample.
func (s *samples) prefix(at int) (prefix uint64, err error) {
	err = s.read(at/pageSamples, false, func(w cache.Words) { prefix = w.At(at % pageSamples) })
	return prefix, err
}

// segment returns the offsets between which the segment of a sample lies.
func (s *samples) segment(at int, nonBlocking bool) (from, end int64, err error) {
	err = s.read(at/pageSamples, nonBlocking, func(w cache.Words) {
		i := len(w)/2 + at%pageSamples
		from, end = int64(w.At(i)), int64(w.At(i+1))
	})
	return from, end, err
}

// read calls fn with a page. If the page is evicted during the call, fn sees arbitrary words and is called again.
func (s *samples) read(page int, nonBlocking bool, fn func(cache.Words)) error {
	p := &s.pages[page]
	if p.cached.Read(fn) {
		return nil
	}
	if nonBlocking {
		return ErrWouldBlock
	}

	k := cache.Key{File: s.key.File, Block: s.key.Block + uint64(page)}
	size := 16*min(pageSamples, s.count-page*pageSamples) + 8
	var h cache.Handle
	if s.file.resident != nil {
		h = cache.Uncached(make([]byte, size))
	} else {
		h = s.file.cache.Reserve(k, size)
	}
	defer h.Release()
	if err := s.decode(page, h.Bytes()); err != nil {
		return err
	}

	h = s.file.cache.Insert(k, h)
	if s.file.resident != nil {
		p.cached.Keep(h.Bytes())
	}
	h.Link(&p.cached)

	words := cache.WordsOf(h.Bytes())
	p.fence.Store(words.At(0))
	fn(words)
	return nil
}

// decodePage builds a page from the file, and checks that its samples and the next one are in order.
func (s *summary) decodePage(page int, dst []byte) error {
	r := s.reader(ReadOptions{Sequential: true})
	defer r.close()
	first := page * pageSamples
	n := len(dst) / 16
	binary.LittleEndian.PutUint64(dst[16*n:], uint64(s.indexBytes))
	var last []byte
	var lastPrefix uint64
	var lastOffset int64
	for i := range min(n+1, s.count-first) {
		key, offset, err := r.read(first + i)
		if err != nil {
			return err
		}
		prefix := s.partitioner.Prefix(key)
		switch {
		case first+i == 0 && (offset != 0 || !bytes.Equal(key, s.first.key)):
			return s.file.corrupt(-1, errors.New("the first entry is not the first key"))
		case i > 0 && (offset <= lastOffset || compareKeys(s.partitioner, lastPrefix, last, prefix, key) >= 0):
			return s.file.corrupt(-1, fmt.Errorf("summary entry %d is out of order", first+i))
		case i < n:
			binary.LittleEndian.PutUint64(dst[8*i:], prefix)
		}
		binary.LittleEndian.PutUint64(dst[8*(n+i):], uint64(offset))
		last = append(last[:0], key...)
		lastPrefix = prefix
		lastOffset = offset
	}
	return nil
}

// sampleReader reads samples from Summary.db, which has a table of their positions and then the samples themselves.
type sampleReader struct {
	summary            *summary
	positions, samples window
}

func (s *summary) reader(o ReadOptions) *sampleReader {
	r := &sampleReader{summary: s}
	for _, w := range []*window{&r.positions, &r.samples} {
		w.open(s.file, o)
		w.ahead.limit(0, 1) // one block holds about a page
	}
	return r
}

func (r *sampleReader) close() {
	r.positions.close()
	r.samples.close()
}

// read returns the key of a sample, which is valid until the next call, and its offset in Index.
func (r *sampleReader) read(at int) (key []byte, offset int64, err error) {
	s := r.summary
	r.positions.seek(summaryHeadBytes + 4*int64(at))
	b, err := r.positions.peek(8)
	if err != nil {
		return nil, 0, err
	}
	from, to := int64(binary.LittleEndian.Uint32(b)), s.tableBytes
	if at+1 < s.count {
		to = int64(binary.LittleEndian.Uint32(b[4:]))
	}
	if from < 4*int64(s.count) || to < from+8 || to > min(s.tableBytes, from+8+math.MaxUint16) {
		return nil, 0, s.file.corrupt(-1,
			fmt.Errorf("summary entry %d has invalid range %d to %d in %d bytes", at, from, to, s.tableBytes))
	}
	r.samples.seek(summaryHeadBytes + from)
	if b, err = r.samples.peek(int(to - from)); err != nil {
		return nil, 0, err
	}
	key = b[:to-from-8]
	if offset = int64(binary.LittleEndian.Uint64(b[len(key):])); offset < 0 || offset >= s.indexBytes {
		return nil, 0, s.file.corrupt(-1,
			fmt.Errorf("summary entry %d has invalid offset %d in an index of %d bytes", at, offset, s.indexBytes))
	}
	return key, offset, nil
}
