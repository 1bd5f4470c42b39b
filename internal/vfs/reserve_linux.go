package vfs

import (
	"crypto/rand"
	"errors"
	"io"
	"strconv"

	"golang.org/x/sys/unix"
)

// This file allocates the file of a Reserve on the file systems where one call of fallocate is not enough:
//
//   - btrfs frees an extent only as a whole, so the file consists of small ones.
//   - ZFS accepts fallocate but allocates nothing, and some file systems refuse it. The file is then written, with
//     random bytes, because zeros would be compressed away.

var _ spaceHolder = (*realFile)(nil)

const (
	// pieceBytes is the size of an extent on btrfs, and a multiple of the default record size of ZFS.
	pieceBytes = 256 << 10
	// piecesAttribute marks a file on btrfs that consists of pieces. Its value is the file's inode number, because a
	// copy has other extents.
	piecesAttribute = "user.helenus.pieces"

	btrfsMagic = unix.BTRFS_SUPER_MAGIC
	zfsMagic   = 0x2fc12fc1
)

// fileSystem returns the magic number of the file's file system, or 0.
func (f *realFile) fileSystem() uint32 {
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) != nil {
		return 0
	}
	return uint32(st.Type)
}

func (f *realFile) fstat() (st unix.Stat_t, _ error) {
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return st, pathError("fstat", f.Name(), err)
	}
	return st, nil
}

func isSparse(st unix.Stat_t) bool { return st.Blocks*512 < st.Size }

// hold implements spaceHolder.
func (f *realFile) hold(size int64) error {
	if f.fileSystem() == btrfsMagic {
		if err := f.discardLargeExtents(); err != nil {
			return err
		}
	}

	before, err := f.fstat()
	if err != nil {
		return err
	}
	if err := f.holdMore(0, size); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}

	// The file is appended to, so that its size never promises more than it holds, even if the disk fills up.
	held := before.Size
	if isSparse(before) {
		held = 0
	}
	if err := f.Truncate(held); err != nil {
		return err
	}
	if _, err := io.CopyN(io.NewOffsetWriter(f, held), rand.Reader, size-held); err != nil {
		return err
	}
	return f.Sync()
}

// holdMore implements spaceHolder.
func (f *realFile) holdMore(from, size int64) error {
	step := size
	switch f.fileSystem() {
	case zfsMagic:
		return errors.ErrUnsupported
	case btrfsMagic:
		step = pieceBytes
	}

	for from < size {
		end := min(size, (from/step+1)*step)
		if err := fallocate(f.File, from, end-from); err != nil {
			return pathError("preallocate", f.Name(), err)
		}
		from = end
	}

	st, err := f.fstat()
	if err == nil && isSparse(st) {
		return errors.ErrUnsupported
	}
	return err
}

// discardLargeExtents empties a file on btrfs unless it consists of pieces. Release 0.6.0 and copies make others.
func (f *realFile) discardLargeExtents() error {
	if f.hasPieces() {
		return nil
	}
	if err := f.Truncate(0); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}

	st, err := f.fstat()
	if err != nil {
		return err
	}
	// Without the mark, a draw only releases more than it needs.
	_ = unix.Fsetxattr(int(f.Fd()), piecesAttribute, strconv.AppendUint(nil, st.Ino, 10), 0)
	return nil
}

func (f *realFile) hasPieces() bool {
	var value [20]byte
	n, err := unix.Fgetxattr(int(f.Fd()), piecesAttribute, value[:])
	if err != nil {
		return false
	}
	st, err := f.fstat()
	return err == nil && string(value[:n]) == strconv.FormatUint(st.Ino, 10)
}

// cutPoint implements spaceHolder.
func (f *realFile) cutPoint(size int64) int64 {
	switch kind := f.fileSystem(); {
	case kind == btrfsMagic && !f.hasPieces():
		return 0
	case kind == btrfsMagic, kind == zfsMagic:
		return size / pieceBytes * pieceBytes
	}
	return size
}
