package sstable

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"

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

func (t *Table) reopened(c Component) reopenedFile {
	return reopenedFile{t.o.FS, path(t.o.Dir, t.o.Descriptor, c)}
}

// newFile returns a blockFile of the given size that reads a component by its name.
func (t *Table) newFile(c Component, size int64) *blockFile {
	f := &blockFile{name: t.o.Descriptor.File(c), file: t.reopened(c), cache: t.o.Cache, key: t.newCacheKey(),
		size: size, stored: size, blockSize: checksumBlock(c)}
	t.files = append(t.files, f)
	return f
}

// residentFile returns a blockFile that serves a component from content, which has been verified.
func (t *Table) residentFile(c Component, content []byte) *blockFile {
	f := t.newFile(c, int64(len(content)))
	f.file, f.resident = bytes.NewReader(content), content
	return f
}

// openPaged opens a component that grows with the data. It returns nil for an optional file that is absent.
func (t *Table) openPaged(c Component) (*blockFile, error) {
	info, err := t.o.FS.Stat(path(t.o.Dir, t.o.Descriptor, c))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	sums, listed := t.sums[c]
	if !listed || info.Size <= residentBytesMax || info.Size > t.o.Limits.component() {
		b, err := t.read(c) // also reports a file that is missing, unlisted or too large
		if err != nil || b == nil {
			return nil, err
		}
		return t.residentFile(c, b), nil
	}
	if info.Size != sums.bytes {
		return nil, t.corrupt(c, -1, fmt.Errorf("file is %d bytes, expected %d", info.Size, sums.bytes))
	}
	f := t.newFile(c, info.Size)
	f.sums, f.blockSize = sums, sums.block
	return f, nil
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
		dst, offset = dst[n:], offset+int64(n)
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
	var read *readError
	if errors.Is(err, ErrCorrupt) || errors.As(err, &read) {
		return err
	}
	return f.corrupt(offset, err)
}
