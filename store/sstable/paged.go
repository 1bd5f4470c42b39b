package sstable

import (
	"errors"

	"helenus/internal/vfs"
)

// Filter.db, Summary.db, CompressionInfo.db and Checksums.db grow with the data. They are therefore paged: read by
// block, on demand, through the block cache. Open reads only their headers.

// residentBytesMax is the size up to which such a component stays on the heap instead. It then costs no more than the
// SSTable's statistics, and a small SSTable is verified completely, except for its rows, when it is opened.
const residentBytesMax = 16 << 10

// reopenedFile opens a file for each read. A paged component is read rarely and in large blocks, so this is cheap, and
// an SSTable needs only two file descriptors instead of six.
type reopenedFile struct {
	fs   vfs.FS
	name string
}

// ReadAt implements io.ReaderAt.
func (r reopenedFile) ReadAt(b []byte, offset int64) (int, error) {
	f, err := r.fs.OpenRead(r.name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.ReadAt(b, offset)
}

// isInPageCache reports whether a block of a paged component can be loaded without reading it from the device.
func (f *blockFile) isInPageCache(block int64) bool {
	r, ok := f.file.(reopenedFile)
	if !ok {
		return true // it is resident
	}

	file, err := r.fs.OpenRead(r.name)
	if err != nil {
		return false
	}
	defer file.Close()

	cached, ok := file.(vfs.CachedReaderAt)
	return ok && cached.IsCached(block*f.blockSize, f.blockLen(block))
}

// copyAt fills dst with the bytes at an offset, through the cache.
func (f *blockFile) copyAt(dst []byte, offset int64, nonBlocking bool) error {
	if offset < 0 || int64(len(dst)) > f.size-offset {
		return f.corrupt(offset, errShort)
	}
	for len(dst) > 0 {
		h, err := f.get(offset/f.blockSize, &ReadOptions{NonBlocking: nonBlocking})
		if err != nil {
			return err
		}
		n := copy(dst, h.Bytes()[offset%f.blockSize:])
		h.Release()
		dst = dst[n:]
		offset = offset + int64(n)
	}
	return nil
}

// decoderAt returns a decoder for the n bytes at an offset, or for fewer at the end of the file. If they cannot be
// read, the decoder has the error.
func (f *blockFile) decoderAt(offset, n int64) *decoder {
	d := &decoder{all: make([]byte, max(0, min(n, f.size-offset)))}
	d.err = f.copyAt(d.all, offset, false)
	return d
}

// invalid returns the error for content that cannot be decoded, unless the cause is that it could not be read.
func (f *blockFile) invalid(offset int64, err error) error {
	var readErr *readError
	if errors.Is(err, ErrCorrupt) || errors.As(err, &readErr) {
		return err
	}
	return f.corrupt(offset, err)
}
