package sstable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"helenus/internal/checked"
	"helenus/internal/compress"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/row"
)

// ErrWouldBlock is returned by a NonBlocking read that needs a block that is not cached. The caller should retry
// without NonBlocking.
var ErrWouldBlock = row.ErrWouldBlock

// blockFile is a component that is read in blocks: Data (whose blocks are its compression chunks, if any), Index, or
// one of the paged components (see paged.go). Every block's checksum is verified when it is read from disk.
type blockFile struct {
	name         string
	file         io.ReaderAt
	cachedReader vfs.CachedReaderAt // file as a CachedReaderAt; nil if it has no non-blocking reads
	prefetcher   vfs.Prefetcher     // nil if the kernel reads ahead; see blockRun
	resident     []byte             // the whole content, if it is kept on the heap
	backup       io.ReaderAt        // a second copy, for blocks that are corrupt in file; may be nil
	cache        *cache.Cache
	key          cache.Key // of block 0
	size         int64     // uncompressed size
	stored       int64     // size on disk
	blockSize    int64
	sums         blockSums        // the checksum of each block, unless the file is compressed or is Checksums.db
	info         *compressionInfo // the chunk offsets, if the file is compressed; otherwise nil
	codec        compress.Codec
	raw          checked.Pool // *[]byte, for stored chunks
	bookmarks    bookmarks    // only for Data

	valueBytesMax int64                    // see Limits.ValueBytes
	onError       func(error)              // called with each read error; may be nil
	noteRead      func(took time.Duration) // see OpenOptions.NoteRead
}

func (f *blockFile) blockLen(i int64) int { return int(min(f.blockSize, f.size-i*f.blockSize)) }

func (f *blockFile) blockKey(i int64) cache.Key {
	return cache.Key{File: f.key.File, Block: f.key.Block + uint64(i)}
}

// storedBlock describes a block on disk.
type storedBlock struct {
	offset, size int64  // the size includes the checksum that follows a compressed chunk
	sum          uint32 // set if the file has sums
}

// locate finds block i. It may have to read CompressionInfo.db or Checksums.db.
func (f *blockFile) locate(i int64, nonBlocking bool) (b storedBlock, err error) {
	if f.info == nil {
		b.offset, b.size = i*f.blockSize, int64(f.blockLen(i))
		if f.sums.block > 0 {
			b.sum, err = f.sums.sum(i, nonBlocking)
		}
		return b, err
	}
	b.offset, b.size, err = f.info.stored(i, f.stored, nonBlocking)
	if err != nil {
		return b, err
	}
	// An implausible offset must not cause a huge allocation.
	most := int64(f.codec.CompressBound(int(f.blockSize))) + f.blockSize
	if size := b.size - chunkSumSize; b.offset < 0 || size <= 0 || size > most {
		return b, f.corrupt(b.offset, fmt.Errorf("invalid compressed chunk size %d", size))
	}
	return b, nil
}

func (f *blockFile) corrupt(offset int64, cause error) error {
	return f.report(&corruptError{f.name, offset, cause})
}

func (f *blockFile) report(err error) error {
	if f.onError != nil {
		f.onError(err)
	}
	return err
}

// get returns block i pinned in the cache, loading it on a miss.
func (f *blockFile) get(i int64, o *ReadOptions) (cache.Handle, error) {
	if f.resident != nil {
		return cache.Uncached(f.resident[i*f.blockSize:][:f.blockLen(i)]), nil
	}
	k := f.blockKey(i)
	if h, ok := f.cache.Get(k); ok {
		return h, nil
	}
	if err := f.chargeLoad(o); err != nil {
		return cache.Handle{}, err
	}
	h := f.cache.Reserve(k, f.blockLen(i))
	if f.noteRead != nil && !o.NonBlocking && f.needsDevice(i) {
		defer func(began time.Time) { f.noteRead(time.Since(began)) }(time.Now())
	}
	if err := f.load(i, h.Bytes(), o.NonBlocking); err != nil {
		h.Release()
		return cache.Handle{}, err
	}
	return f.cache.Insert(k, h), nil
}

// chargeLoad is called before a read of the file. It returns ErrWouldBlock if a NonBlocking read may not even try.
func (f *blockFile) chargeLoad(o *ReadOptions) error {
	if !o.NonBlocking {
		return nil
	}
	if f.cachedReader == nil || o.pagesLeft() <= 0 {
		return ErrWouldBlock
	}
	*o.Pages--
	return nil
}

// needsDevice reports whether a block is known not to be in the page cache, or there is none.
func (f *blockFile) needsDevice(i int64) bool {
	if f.cachedReader == nil {
		return true
	}
	at, err := f.locate(i, false)
	return err == nil && !f.cachedReader.IsCached(at.offset, int(at.size))
}

// load reads a block into dst.
func (f *blockFile) load(i int64, dst []byte, nonBlocking bool) error {
	at, err := f.locate(i, nonBlocking)
	if err != nil {
		return err
	}

	if f.info == nil {
		if err = f.readAt(dst, at.offset, nonBlocking); err == nil {
			err = f.unpack(at, dst, dst)
		}
		if err != nil && f.backup != nil {
			if n, _ := f.backup.ReadAt(dst, at.offset); n == len(dst) {
				return f.unpack(at, dst, dst)
			}
		}
		return err
	}

	buf, _ := f.raw.Get().(*[]byte)
	if buf == nil {
		buf = new([]byte)
	}
	defer f.raw.Put(buf)
	if int64(cap(*buf)) < at.size {
		*buf = make([]byte, at.size)
	}
	raw := (*buf)[:at.size]

	if err := f.readAt(raw, at.offset, nonBlocking); err != nil {
		return err
	}
	return f.unpack(at, raw, dst)
}

// spanReader reads byte ranges of an uncompressed file and verifies the checksums of their blocks. It bypasses the
// block cache.
type spanReader struct {
	// ahead enables readahead while requests are nearly sequential.
	ahead   bool
	raw     []byte
	from    int64 // file offset of raw
	checked span  // the blocks verified for the last request
}

const spanAheadBytes = 64 << 10

// read returns the bytes between two positions. They are valid until the next call.
func (r *spanReader) read(f *blockFile, from, to int64, nonBlocking bool) ([]byte, error) {
	start := from / f.blockSize * f.blockSize
	end := min((to+f.blockSize-1)/f.blockSize*f.blockSize, f.size)
	if had := int64(len(r.raw)); !r.ahead || start < r.checked.from || end > r.from+had {
		n := end - start
		if r.ahead && start >= r.from && start <= r.from+had+2*f.blockSize {
			n = max(n, min(2*had, spanAheadBytes, f.size-start))
		}
		r.raw = slices.Grow(r.raw[:0], int(n))[:n]
		r.from = start
		r.checked = span{start, start}
		if err := f.readAt(r.raw, start, nonBlocking); err != nil {
			r.raw = r.raw[:0]
			return nil, err
		}
	}
	for at := max(start, r.checked.to); at < end; at += f.blockSize {
		stored, err := f.locate(at/f.blockSize, nonBlocking)
		if err != nil {
			return nil, err
		}
		block := r.raw[at-r.from:][:stored.size]
		if err := f.unpack(stored, block, block); err != nil {
			return nil, err
		}
	}
	r.checked = span{start, end}
	return r.raw[from-r.from : to-r.from], nil
}

// unpack verifies a stored block and decompresses it into dst. For an uncompressed file, raw and dst may be the same.
func (f *blockFile) unpack(at storedBlock, raw, dst []byte) error {
	if f.info != nil {
		if err := f.info.unpack(f.codec, raw, dst); err != nil {
			return f.corrupt(at.offset, err)
		}
		return nil
	}
	if f.sums.block > 0 {
		if err := f.sums.check(f.name, at, raw); err != nil {
			return f.report(err)
		}
	}
	if &raw[0] != &dst[0] {
		copy(dst, raw)
	}
	return nil
}

// unpack verifies a chunk's trailing checksum and decompresses the chunk into dst.
func (c *compressionInfo) unpack(codec compress.Codec, raw, dst []byte) error {
	payload := raw[:len(raw)-chunkSumSize]
	sum := raw[len(raw)-chunkSumSize:]
	if got, want := crc32.ChecksumIEEE(payload), binary.BigEndian.Uint32(sum); got != want {
		return fmt.Errorf("chunk checksum mismatch: got %08x, expected %08x", got, want)
	}
	if int64(len(payload)) >= int64(c.MaxStored) {
		if len(payload) < len(dst) {
			return fmt.Errorf("uncompressed chunk is %d bytes, expected %d", len(payload), len(dst))
		}
		copy(dst, payload)
		return nil
	}
	_, err := codec.Decompress(dst, payload)
	return err
}

// readOnce reads bytes that will not be needed again soon. For a large file it bypasses the page cache and kernel
// readahead.
func (f *blockFile) readOnce(b []byte, offset int64) error {
	if u, ok := f.file.(vfs.UncachedReaderAt); ok && f.stored >= uncachedBytesMin &&
		u.ReadUncachedAt(b, offset) == nil {
		return nil
	}
	return f.readAt(b, offset, false)
}

func (f *blockFile) readAt(b []byte, offset int64, nonBlocking bool) error {
	if nonBlocking {
		if f.cachedReader.ReadCachedAt(b, offset) != nil {
			return ErrWouldBlock
		}
		return nil
	}
	n, err := f.file.ReadAt(b, offset)
	if n == len(b) {
		return nil
	}
	if errors.Is(err, io.EOF) {
		return f.corrupt(offset, errShort)
	}
	err = &readError{f.name, offset, err}
	if vfs.ResourceExhausted(err) {
		return err // a lack of file descriptors or memory says nothing about the file
	}
	return f.report(err)
}

// readError is an I/O error.
type readError struct {
	file   string
	offset int64
	cause  error
}

func (e *readError) Error() string {
	return fmt.Sprintf("sstable: read %s at %d: %v", e.file, e.offset, e.cause)
}

func (e *readError) Unwrap() error { return e.cause }

// window is a cursor over the uncompressed bytes of a blockFile, which hides the block boundaries from its caller. peek
// returns a slice of the current block if possible, and a copy if the requested bytes span several blocks. The slice is
// valid until the next call of any method other than skip.
type window struct {
	file    *blockFile
	buf     []byte
	pos     int64 // file position of buf[0]
	handle  cache.Handle
	pinned  int64 // the block that handle holds, or noBlock
	joined  []byte
	meter   *row.Meter // is asked before joined grows beyond joinedKeepBytes; may be nil
	metered int        // what meter has been charged for joined
	opts    ReadOptions
	ahead   readAhead
	run     blockRun
}

// readAhead serves sequential reads without the block cache. It reads larger pieces of the file and decompresses one
// block at a time. After a seek it reads a single block, then doubles the read size while access stays sequential.
type readAhead struct {
	raw   []byte
	from  int64 // file offset of raw[0]
	block []byte
	index int64 // index of block; -1 if none
	piece int64 // maximum read size
	end   int64 // do not read beyond this offset; 0: end of file
}

const readAheadBytes = 256 << 10

// limit caps readahead at offset end and at piece bytes per read.
func (r *readAhead) limit(end, piece int64) { r.end, r.piece = end, piece }

func (w *window) open(f *blockFile, o ReadOptions) {
	w.file = f
	w.buf = nil
	w.pos = 0
	w.pinned = noBlock
	w.opts = o
	w.ahead.raw, w.ahead.index = w.ahead.raw[:0], -1
	w.ahead.limit(0, readAheadBytes)
}

// joinedKeepBytes is the largest buffer that a closed window keeps for its next use.
const joinedKeepBytes = 128 << 10

func (w *window) close() {
	w.handle.Release()
	w.pinned = noBlock
	w.dropJoined()
	w.buf = nil
	w.opts = ReadOptions{}
	w.meter = nil
	w.run = blockRun{}
}

// dropJoined drops joined if it is large.
func (w *window) dropJoined() {
	if w.metered > 0 || cap(w.joined) > joinedKeepBytes {
		w.meter.Unbuffer(w.metered)
		w.buf = nil
		w.joined = nil
		w.metered = 0
	}
}

// seek moves to pos, keeping the current buffer if it covers pos.
func (w *window) seek(pos int64) {
	if d := pos - w.pos; d >= 0 && d <= int64(len(w.buf)) {
		w.buf, w.pos = w.buf[d:], pos
		return
	}
	w.buf, w.pos = nil, pos
}

func (w *window) skip(n int) { w.buf, w.pos = w.buf[n:], w.pos+int64(n) }

// left returns the number of bytes up to the end of the file.
func (w *window) left() int64 { return w.file.size - w.pos }

// peek returns at least n bytes at the current position, or errShort at the end of the file.
func (w *window) peek(n int) ([]byte, error) {
	if len(w.buf) >= n {
		return w.buf, nil
	}
	if int64(n) > w.left() {
		return nil, w.file.corrupt(w.pos, errShort)
	}

	if len(w.buf) == 0 {
		block, err := w.load(w.pos / w.file.blockSize)
		if err != nil {
			return nil, err
		}
		w.buf = block[w.pos%w.file.blockSize:]
		if len(w.buf) >= n {
			return w.buf, nil
		}
	}

	// The bytes span blocks, so collect them in joined. buf may point into joined itself or into a block; append
	// handles both cases.
	if n > max(cap(w.joined), joinedKeepBytes) {
		if err := w.file.checkValue(w.pos, int64(n)); err != nil {
			return nil, err
		}
		size := max(n, cap(w.joined)+cap(w.joined)/4)
		if err := w.meter.Buffer(size - cap(w.joined)); err != nil {
			return nil, err
		}
		w.metered += size - cap(w.joined)
		w.joined = make([]byte, 0, size)
	}

	w.joined = append(w.joined[:0], w.buf...)
	for len(w.joined) < n {
		at := w.pos + int64(len(w.joined))
		block, err := w.load(at / w.file.blockSize)
		if err != nil {
			w.buf = nil
			return nil, err
		}
		block = block[at%w.file.blockSize:]
		w.joined = append(w.joined, block[:min(len(block), n-len(w.joined))]...)
	}
	w.buf = w.joined
	return w.buf, nil
}

// more returns a longer prefix of the bytes at the current position than the last peek did, for a decoder that ran out
// of input. ok is false if there are no more bytes in the file.
func (w *window) more() (b []byte, ok bool, err error) {
	const step = 512
	n := min(int64(len(w.buf)+max(step, len(w.buf))), w.left())
	if n <= int64(len(w.buf)) {
		return w.buf, false, nil
	}
	b, err = w.peek(int(n))
	return b, err == nil, err
}

// load returns block i, which stays pinned until the next call.
func (w *window) load(i int64) ([]byte, error) {
	if w.file.prefetcher != nil && !w.opts.NonBlocking && w.opts.Only == nil {
		w.file.prefetch(w.run.visit(i, w.file.blockSize))
	}
	if w.opts.Sequential && w.file.resident == nil {
		return w.ahead.load(w.file, i, w.opts.Only != nil)
	}

	// Besides costing time, another lookup would make the cache take the block for a frequently read one.
	if i == w.pinned {
		return w.handle.Bytes(), nil
	}
	h, err := w.get(i)
	if err != nil {
		return nil, err
	}
	w.handle.Release()
	w.handle, w.pinned = h, i
	return h.Bytes(), nil
}

// get returns block i from the block cache. A long read lets another one have its core while it waits for the disk.
func (w *window) get(i int64) (cache.Handle, error) {
	if task := w.meter.Task(); task.HasSlot() {
		pages := 1
		if h, err := w.file.get(i, &ReadOptions{NonBlocking: true, Pages: &pages}); !errors.Is(err, ErrWouldBlock) {
			return h, err
		}
		task.Pause()
	}
	return w.file.get(i, &w.opts)
}

// load returns block i. If the argument once is true, the read bypasses the page cache; see readOnce.
func (r *readAhead) load(f *blockFile, i int64, once bool) ([]byte, error) {
	if r.index == i {
		return r.block, nil
	}

	at, err := f.locate(i, false)
	if err != nil {
		return nil, err
	}
	offset, size := at.offset, at.size

	// If the block is not buffered, refill the buffer. Read ahead only while the reads are sequential, by up to twice
	// as much as the last time.
	if offset < r.from || offset+size > r.from+int64(len(r.raw)) {
		n := int64(0)
		if had := int64(len(r.raw)); offset >= r.from && offset <= r.from+had {
			n = min(2*had, r.piece, f.stored-offset)
		}
		if r.end > 0 {
			n = min(n, r.end-offset)
		}
		n = max(n, size)
		if int64(cap(r.raw)) < n {
			r.raw = make([]byte, n)
		}
		r.raw, r.from = r.raw[:n], offset

		if once {
			err = f.readOnce(r.raw, offset)
		} else {
			err = f.readAt(r.raw, offset, false)
		}
		if err != nil && n > size { // the bad sector may lie in a later block, which the caller need not read
			r.raw = r.raw[:size]
			err = f.readAt(r.raw, offset, false)
		}
		if err != nil {
			r.raw = r.raw[:0]
			return nil, err
		}
	}

	n := f.blockLen(i)
	if cap(r.block) < n {
		r.block = make([]byte, f.blockSize)
	}
	r.block, r.index = r.block[:n], -1
	raw := r.raw[offset-r.from:][:size]
	if err := f.unpack(at, raw, r.block); err != nil {
		return nil, err
	}
	r.index = i
	return r.block, nil
}
