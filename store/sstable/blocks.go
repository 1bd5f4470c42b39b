package sstable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"helenus/internal/compress"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/vfs"
)

// ErrWouldBlock is returned by a NonBlocking read that needs a block that is not cached. The caller should retry
// without NonBlocking.
var ErrWouldBlock = row.ErrWouldBlock

// blockFile is a component that is read in blocks: Data (whose blocks are its compression chunks, if any) or Index.
// Every block's checksum is verified when it is read from disk.
type blockFile struct {
	name         string
	file         vfs.File
	cachedReader vfs.CachedReaderAt // file as a CachedReaderAt; nil if it has no non-blocking reads
	cache        *cache.Cache
	number       uint64 // the file's ID in the cache
	size         int64  // uncompressed size
	stored       int64  // size on disk
	blockSize    int64
	sums         blockSums        // the checksum of each block, if the file is not compressed
	info         *compressionInfo // the chunk offsets, if the file is compressed; otherwise nil
	codec        compress.Codec
	raw          sync.Pool   // *[]byte, for stored chunks
	onError      func(error) // called with each read error; may be nil
}

func (f *blockFile) blockLen(i int64) int { return int(min(f.blockSize, f.size-i*f.blockSize)) }

// locate returns the file offset and stored size of block i. A compressed chunk's checksum follows it.
func (f *blockFile) locate(i int64) (offset, size int64) {
	if f.info == nil {
		return i * f.blockSize, int64(f.blockLen(i))
	}
	return f.info.stored(int(i), f.stored)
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
	k := cache.Key{File: f.number, Block: uint64(i)}
	if h, ok := f.cache.Get(k); ok {
		return h, nil
	}
	if o.NonBlocking {
		if f.cachedReader == nil || o.Pages == nil || *o.Pages <= 0 {
			return cache.Handle{}, ErrWouldBlock
		}
		*o.Pages--
	}
	h := f.cache.Reserve(k, f.blockLen(i))
	if err := f.load(i, h.Bytes(), o.NonBlocking); err != nil {
		h.Release()
		return cache.Handle{}, err
	}
	return f.cache.Insert(k, h), nil
}

// load reads a block into dst.
func (f *blockFile) load(i int64, dst []byte, nonBlocking bool) error {
	if f.info == nil {
		if err := f.readAt(dst, i*f.blockSize, nonBlocking); err != nil {
			return err
		}
		return f.unpack(i, dst, dst)
	}
	offset, size := f.locate(i)
	if err := f.checkStored(offset, size); err != nil {
		return err
	}
	buf, _ := f.raw.Get().(*[]byte)
	if buf == nil {
		buf = new([]byte)
	}
	defer f.raw.Put(buf)
	if n := int(size + chunkSumSize); cap(*buf) < n {
		*buf = make([]byte, n)
	}
	raw := (*buf)[:size+chunkSumSize]
	if err := f.readAt(raw, offset, nonBlocking); err != nil {
		return err
	}
	return f.unpack(i, raw, dst)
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
func (r *spanReader) read(f *blockFile, from, to int64) ([]byte, error) {
	start := from / f.blockSize * f.blockSize
	end := min((to+f.blockSize-1)/f.blockSize*f.blockSize, f.size)
	if had := int64(len(r.raw)); !r.ahead || start < r.checked.from || end > r.from+had {
		n := end - start
		if r.ahead && start >= r.from && start <= r.from+had+2*f.blockSize {
			n = max(n, min(2*had, spanAheadBytes, f.size-start))
		}
		r.raw, r.from, r.checked = slices.Grow(r.raw[:0], int(n))[:n], start, span{start, start}
		if err := f.readAt(r.raw, start, false); err != nil {
			r.raw = r.raw[:0]
			return nil, err
		}
	}
	for at := max(start, r.checked.to); at < end; at += f.blockSize {
		block := r.raw[at-r.from:][:f.blockLen(at/f.blockSize)]
		if err := f.unpack(at/f.blockSize, block, block); err != nil {
			return nil, err
		}
	}
	r.checked = span{start, end}
	return r.raw[from-r.from : to-r.from], nil
}

// checkStored rejects an implausible size of a compressed chunk. The size comes from the chunk offsets in
// CompressionInfo.db, and a corrupt offset must not cause a huge allocation.
func (f *blockFile) checkStored(offset, size int64) error {
	if most := int64(f.codec.CompressBound(int(f.blockSize))) + f.blockSize; size <= 0 || size > most {
		return f.corrupt(offset, fmt.Errorf("invalid compressed chunk size %d", size))
	}
	return nil
}

// unpack verifies a stored block and decompresses it into dst. For an uncompressed file, raw and dst may be the same.
func (f *blockFile) unpack(i int64, raw, dst []byte) error {
	offset, size := f.locate(i)
	if f.info == nil {
		if err := f.sums.check(i, raw); err != nil {
			return f.corrupt(offset, err)
		}
		if &raw[0] != &dst[0] {
			copy(dst, raw)
		}
		return nil
	}
	if err := f.info.unpack(f.codec, raw[:size+chunkSumSize], dst); err != nil {
		return f.corrupt(offset, err)
	}
	return nil
}

// unpack verifies a chunk's trailing checksum and decompresses the chunk into dst.
func (c *compressionInfo) unpack(codec compress.Codec, raw, dst []byte) error {
	payload, sum := raw[:len(raw)-chunkSumSize], raw[len(raw)-chunkSumSize:]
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
	return f.report(fmt.Errorf("sstable: read %s at %d: %w", f.name, offset, err))
}

func (f *blockFile) close() error {
	f.cache.DropFile(f.number)
	return f.file.Close()
}

// window is a cursor over the uncompressed bytes of a blockFile, which hides the block boundaries from its caller. peek
// returns a slice of the current block if possible, and a copy if the requested bytes span several blocks. The slice is
// valid until the next call of any method other than skip.
type window struct {
	f      *blockFile
	buf    []byte
	pos    int64 // file position of buf[0]
	handle cache.Handle
	joined []byte
	o      ReadOptions
	ahead  readAhead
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
	w.f, w.buf, w.pos, w.o = f, nil, 0, o
	w.ahead.raw, w.ahead.index = w.ahead.raw[:0], -1
	w.ahead.limit(0, readAheadBytes)
}

func (w *window) close() {
	w.handle.Release()
	w.buf, w.o = nil, ReadOptions{}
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
func (w *window) left() int64 { return w.f.size - w.pos }

// peek returns at least n bytes at the current position, or errShort at the end of the file.
func (w *window) peek(n int) ([]byte, error) {
	if len(w.buf) >= n {
		return w.buf, nil
	}
	if int64(n) > w.left() {
		return nil, w.f.corrupt(w.pos, errShort)
	}
	if len(w.buf) == 0 {
		block, err := w.load(w.pos / w.f.blockSize)
		if err != nil {
			return nil, err
		}
		if w.buf = block[w.pos%w.f.blockSize:]; len(w.buf) >= n {
			return w.buf, nil
		}
	}
	// The bytes span blocks, so collect them in joined. buf may point into joined itself or into a block; append
	// handles both cases.
	w.joined = append(w.joined[:0], w.buf...)
	for len(w.joined) < n {
		at := w.pos + int64(len(w.joined))
		block, err := w.load(at / w.f.blockSize)
		if err != nil {
			w.buf = nil
			return nil, err
		}
		block = block[at%w.f.blockSize:]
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
	if w.o.Sequential {
		return w.ahead.load(w.f, i, w.o.Only != nil)
	}
	h, err := w.f.get(i, &w.o)
	if err != nil {
		return nil, err
	}
	w.handle.Release()
	w.handle = h
	return h.Bytes(), nil
}

// load returns block i. If the argument once is true, the read bypasses the page cache; see readOnce.
func (r *readAhead) load(f *blockFile, i int64, once bool) ([]byte, error) {
	if r.index == i {
		return r.block, nil
	}
	offset, size := f.locate(i)
	if f.info != nil {
		if err := f.checkStored(offset, size); err != nil {
			return nil, err
		}
		size += chunkSumSize
	}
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
		var err error
		if once {
			err = f.readOnce(r.raw, offset)
		} else {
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
	if err := f.unpack(i, raw, r.block); err != nil {
		return nil, err
	}
	r.index = i
	return r.block, nil
}
