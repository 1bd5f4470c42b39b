package sstable

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"

	"helenus/internal/vfs"
	"helenus/store/cache"
)

// componentSet is the files of one SSTable with their checksums. It opens, reads and verifies them as bytes, and knows
// nothing about rows. It changes only while the SSTable is being opened.
type componentSet struct {
	opts             *OpenOptions
	sums             checksums
	bytes            int64 // total size of all components
	opened           []*blockFile
	lastCacheKey     cache.Key // see newCacheKey
	compressionCopy  span      // where a paged Checksums.db has its copy of CompressionInfo.db
	largestComponent int64     // size of the largest component that Limits.ComponentBytes applies to
	sizeErr          error     // set if Data has the wrong length
}

func (cs *componentSet) path(c Component) string { return path(cs.opts.Dir, cs.opts.Descriptor, c) }

// newCacheKey returns the cache key of the first of up to 2^48 blocks.
func (cs *componentSet) newCacheKey() cache.Key {
	cs.lastCacheKey.Block += 1 << 48
	return cs.lastCacheKey
}

func (cs *componentSet) corrupt(c Component, offset int64, err error) error {
	return &corruptError{cs.opts.Descriptor.File(c), offset, err}
}

// read returns a whole component, verified if checksums are loaded. It returns nil for an optional file that is absent.
func (cs *componentSet) read(c Component) ([]byte, error) {
	b, err := vfs.ReadFile(cs.opts.FS, cs.path(c), cs.opts.Limits.component())
	// Helenus never writes such a large component. Report it as corrupt, because a corrupt filter or summary is
	// rebuilt, and the rebuilt one stays within the limit.
	if errors.Is(err, vfs.ErrTooLarge) {
		return nil, cs.corrupt(c, -1, err)
	}
	if errors.Is(err, fs.ErrNotExist) {
		if _, listed := cs.sums[c]; listed {
			return nil, cs.corrupt(c, -1, errors.New("missing"))
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if b == nil {
		b = []byte{}
	}
	if cs.sums != nil {
		sums, listed := cs.sums[c]
		if !listed {
			return nil, cs.corrupt(c, -1, errors.New("not listed in Checksums.db"))
		}
		return b, sums.checkAll(cs.opts.Descriptor.File(c), bytes.NewReader(b), int64(len(b)))
	}
	return b, nil
}

// readChecksums verifies and loads the whole of Checksums.db, if there is one.
func (cs *componentSet) readChecksums() (componentCopies, error) {
	cs.sums = nil
	b, err := cs.read(Checksums)
	if err != nil || b == nil {
		return nil, err
	}
	cs.largestComponent = int64(len(b))
	sums, copied, err := decodeChecksums(b)
	if err != nil {
		return nil, cs.corrupt(Checksums, -1, err)
	}
	return copied, cs.setChecksums(sums)
}

// openChecksums is like readChecksums, but pages a large file. The entries that it reads are then not verified. A wrong
// one makes Open find a component corrupt, and everything that rebuilds components calls readChecksums first.
func (cs *componentSet) openChecksums() error {
	info, err := cs.opts.FS.Stat(cs.path(Checksums))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if info.Size <= residentBytesMax {
		_, err := cs.readChecksums()
		return err
	}
	cs.largestComponent = info.Size
	file, err := cs.opts.FS.OpenRead(cs.path(Checksums))
	if err != nil {
		return err
	}
	defer file.Close()
	paged := &checksumsFile{cs.newFile(Checksums, info.Size), sync.OnceValue(cs.verifyChecksums)}
	sums, copies, err := scanChecksums(file, info.Size, paged)
	if err != nil {
		return paged.invalid(-1, err)
	}
	cs.compressionCopy = copies[CompressionInfo]
	return cs.setChecksums(sums)
}

func (cs *componentSet) setChecksums(sums checksums) error {
	for _, c := range []Component{Data, Index, Statistics} {
		if _, ok := sums[c]; !ok {
			return cs.corrupt(Checksums, -1, fmt.Errorf("%s is not listed", c))
		}
	}
	cs.sums = sums
	return nil
}

// verifyChecksums verifies Checksums.db without loading it, if it is paged.
func (cs *componentSet) verifyChecksums() error {
	if cs.sums[Data].file == nil {
		return nil
	}
	return cs.withFile(Checksums, cs.checkChecksums)
}

// checkChecksums verifies the content of Checksums.db.
func (cs *componentSet) checkChecksums(r io.ReaderAt, size int64) error {
	err := verifyChecksums(r, size)
	if errors.Is(err, errChecksum) {
		return cs.corrupt(Checksums, -1, err)
	}
	return err
}

// openFile opens Data or Index. close closes the file, also after an error.
func (cs *componentSet) openFile(c Component) (*blockFile, error) {
	file, err := cs.opts.FS.OpenRead(cs.path(c))
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			err = cs.corrupt(c, -1, errors.New("missing"))
		}
		return nil, err
	}

	f := cs.newFile(c, 0)
	f.file = file
	f.noteRead = cs.opts.NoteRead
	f.cachedReader, _ = file.(vfs.CachedReaderAt)
	if p, ok := file.(vfs.Prefetcher); ok {
		p.DisableReadahead()
		f.prefetcher = p
	}

	f.stored, err = file.Size()
	if err != nil {
		return f, err
	}
	if want, known := cs.sums[c]; known && c == Data && f.stored != want.bytes {
		if err := cs.verifyChecksums(); err != nil {
			return f, err
		}
		cs.sizeErr = f.corrupt(-1, fmt.Errorf("file is %d bytes, expected %d", f.stored, want.bytes))
		f.stored = want.bytes // Go by the expected size, so that the blocks that do exist remain readable.
	}

	f.size = f.stored
	if f.size == 0 {
		return f, f.corrupt(0, errShort)
	}
	return f, nil
}

func (cs *componentSet) countBytes() {
	listed := slices.Sorted(maps.Keys(cs.sums)) // sorted to keep simulations deterministic

	cs.bytes = 0
	for _, c := range append(listed, Checksums, TOC) {
		if info, err := cs.opts.FS.Stat(cs.path(c)); err == nil {
			cs.bytes += info.Size
			if c != Data && c != Index {
				cs.largestComponent = max(cs.largestComponent, info.Size)
			}
		}
	}
}

// forgetAbsent makes verification and streaming skip the optional components that are missing, and a Digest.crc32 that
// does not match Checksums.db.
func (cs *componentSet) forgetAbsent() error {
	for _, c := range optionalComponents {
		if _, listed := cs.sums[c]; !listed {
			continue
		}
		_, err := cs.opts.FS.Stat(cs.path(c))
		if errors.Is(err, fs.ErrNotExist) {
			delete(cs.sums, c)
		} else if err != nil {
			return err
		}
	}
	if _, err := cs.read(Digest); !errors.Is(err, ErrCorrupt) {
		return err
	}
	delete(cs.sums, Digest)
	if cs.opts.ReadOnly {
		return nil
	}
	// Cassandra's tools would take the file as proof that Data is corrupt.
	return cs.opts.FS.Remove(cs.path(Digest))
}

func (cs *componentSet) reopened(c Component) reopenedFile {
	return reopenedFile{cs.opts.FS, cs.path(c)}
}

// newFile returns a blockFile of the given size that reads a component by its name.
func (cs *componentSet) newFile(c Component, size int64) *blockFile {
	f := &blockFile{name: cs.opts.Descriptor.File(c), file: cs.reopened(c), cache: cs.opts.Cache, key: cs.newCacheKey(),
		size: size, stored: size, blockSize: checksumBlock(c)}
	if c == Data {
		f.valueBytesMax = cs.opts.Limits.ValueBytes
	}
	cs.opened = append(cs.opened, f)
	return f
}

// residentFile returns a blockFile that serves a component from content, which has been verified.
func (cs *componentSet) residentFile(c Component, content []byte) *blockFile {
	f := cs.newFile(c, int64(len(content)))
	f.file = bytes.NewReader(content)
	f.resident = content
	return f
}

// openPaged opens a component that grows with the data. It returns nil for an optional file that is absent.
func (cs *componentSet) openPaged(c Component) (*blockFile, error) {
	info, err := cs.opts.FS.Stat(cs.path(c))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	sums, listed := cs.sums[c]
	if !listed || info.Size <= residentBytesMax || info.Size > cs.opts.Limits.component() {
		b, err := cs.read(c) // also reports a file that is missing, unlisted or too large
		if err != nil || b == nil {
			return nil, err
		}
		return cs.residentFile(c, b), nil
	}
	if info.Size != sums.bytes {
		return nil, cs.corrupt(c, -1, fmt.Errorf("file is %d bytes, expected %d", info.Size, sums.bytes))
	}
	f := cs.newFile(c, info.Size)
	f.sums, f.blockSize = sums, sums.block
	return f, nil
}

// sumAll computes checksums from the files' current contents. For an Unverified SSTable it records only the
// sizes of Data and Index, so that it need not read them.
func (cs *componentSet) sumAll() error {
	cs.sums = checksums{}
	for _, c := range cassandraComponents {
		f, err := cs.opts.FS.OpenRead(cs.path(c))
		if err != nil {
			continue // required components are checked elsewhere
		}
		size, err := f.Size()
		large := c == Data || c == Index || c == partitionTrie || c == rowTrie
		if cs.opts.Unverified && large {
			cs.sums[c] = blockSums{bytes: size}
		} else if err == nil {
			cs.sums[c], err = sumReader(c, f, size)
		}
		f.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

const tocBytesMax = 1 << 16

func (cs *componentSet) readTOC() (out []Component, err error) {
	b, err := vfs.ReadFile(cs.opts.FS, cs.path(TOC), tocBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // TOC.txt may be missing
	}
	if err != nil {
		return nil, err
	}
	for _, line := range strings.Fields(string(b)) {
		if c := Component(line); c != Checksums {
			out = append(out, c)
		}
	}
	return out, nil
}

// verifyFile compares a component with its checksums.
func (cs *componentSet) verifyFile(c Component) error {
	want := cs.sums[c]
	return cs.withFile(c, func(r io.ReaderAt, size int64) error {
		return want.checkAll(cs.opts.Descriptor.File(c), r, size)
	})
}

// withFile calls fn with the open file of a component.
func (cs *componentSet) withFile(c Component, fn func(r io.ReaderAt, size int64) error) error {
	f, err := cs.opts.FS.OpenRead(cs.path(c))
	if err != nil {
		return fmt.Errorf("sstable: verify %s: %w", cs.opts.Descriptor.File(c), err)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	return fn(f, size)
}

// statistics reads the current contents of Statistics.db.
func (cs *componentSet) statistics() ([]byte, error) {
	return vfs.ReadFile(cs.opts.FS, cs.path(Statistics), cs.opts.Limits.component())
}

func (cs *componentSet) close() (err error) {
	for _, f := range cs.opened {
		if open, ok := f.file.(io.Closer); ok {
			err = errors.Join(err, open.Close())
		}
	}
	return err
}
