package sstable

import "io"

// Linux takes a read for sequential if the page before it is cached. In a partly cached file it therefore reads ahead
// for many reads by key, which multiplies their I/O and evicts useful pages. So Data and Index have the kernel's
// readahead off, and each window prefetches once it has read several consecutive blocks.

const (
	runBlocksMin     = 4
	prefetchBytesMax = 1 << 20 // before compression
)

// blockRun tracks the consecutive blocks that a window has read.
type blockRun struct {
	first, next int64
	prefetched  int64 // the first block that has not been requested
}

// visit records a read of block i, and returns the blocks to prefetch. It stays at most as far ahead as the run is
// long, so a run that ends has wasted at most half of its I/O.
func (r *blockRun) visit(i, blockBytes int64) (from, to int64) {
	if i < r.first || i > max(r.next, r.prefetched) {
		*r = blockRun{first: i}
	}
	r.next = max(r.next, i+1)
	length := r.next - r.first
	ahead := min(length, max(1, prefetchBytesMax/blockBytes))
	if length < runBlocksMin || r.prefetched-r.next > ahead/2 {
		return 0, 0
	}
	from = max(r.next, r.prefetched)
	r.prefetched = r.next + ahead
	return from, r.prefetched
}

// prefetch asks for the blocks in [from, to). An error is left to the read of the block.
func (f *blockFile) prefetch(from, to int64) {
	if from >= to || from*f.blockSize >= f.size {
		return
	}
	first, err := f.locate(from, false)
	if err != nil {
		return
	}
	if last, err := f.locate(min(to-1, (f.size-1)/f.blockSize), false); err == nil {
		f.prefetcher.Prefetch(first.offset, last.offset+last.size-first.offset)
	}
}

// inOrder returns the stored bytes, for a caller that reads all of them from start to end.
func (f *blockFile) inOrder() io.ReaderAt {
	if f.prefetcher == nil {
		return f.file
	}
	return &prefetchingReader{file: f}
}

type prefetchingReader struct {
	file       *blockFile
	prefetched int64
}

func (r *prefetchingReader) ReadAt(b []byte, offset int64) (int, error) {
	for ; r.prefetched < offset+int64(len(b))+prefetchBytesMax; r.prefetched += prefetchBytesMax {
		r.file.prefetcher.Prefetch(r.prefetched, prefetchBytesMax)
	}
	return r.file.file.ReadAt(b, offset)
}
