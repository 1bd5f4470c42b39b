package vfs

import (
	"cmp"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"helenus/internal/checked"
)

// blockBytes returns the unit of the counts in st. Bsize is only the preferred size of a write, which is 256 times as
// much on the bind mounts of Docker Desktop.
func blockBytes(st *unix.Statfs_t) uint64 { return uint64(cmp.Or(st.Frsize, st.Bsize)) }

func isCorruptStructure(err error) bool { return errors.Is(err, unix.EUCLEAN) }

func fdatasync(f *os.File) error {
	for {
		err := unix.Fdatasync(int(f.Fd()))
		if err != unix.EINTR {
			return err
		}
	}
}

func (f *realFile) writeDurablyAt(b []byte, offset int64) (int, error) {
	checked.Stall()
	n, err := unix.Pwritev2(int(f.Fd()), [][]byte{b}, offset, unix.RWF_DSYNC)
	switch {
	case err == nil:
		return n, nil
	case errors.Is(err, errors.ErrUnsupported), errors.Is(err, unix.EINTR), DiskFull(err):
		// The ordinary way may be able to use the disk reserve. It writes the same bytes again, so its sync cannot
		// succeed for data that this attempt has lost.
		return 0, nil
	}
	return 0, pathError("pwritev2", f.Name(), err)
}

var _ Prefetcher = (*realFile)(nil)

// DisableReadahead implements Prefetcher.
func (f *realFile) DisableReadahead() { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM) }

// Prefetch implements Prefetcher.
func (f *realFile) Prefetch(offset, size int64) {
	const pieceBytes = 128 << 10 // Linux cuts a request to the device's limit, which may be this low
	for end := offset + size; offset < end; offset += pieceBytes {
		_ = unix.Fadvise(int(f.Fd()), offset, min(pieceBytes, end-offset), unix.FADV_WILLNEED)
	}
}

// evict implements evicter.
func (f *realFile) evict() { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// preallocate reserves disk space. If the file system does not support that, it only sets the length, and a full disk
// is reported by a later write.
func preallocate(f *os.File, size int64) error {
	err := fallocate(f, 0, size)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return extend(f, size)
	}
	return err
}

func fallocate(f *os.File, offset, size int64) error {
	for {
		err := unix.Fallocate(int(f.Fd()), 0, offset, size)
		if err != unix.EINTR {
			return err
		}
	}
}

// writeBack waits for the pages that are being written, and starts to write the other dirty ones. Not every sandbox
// and file system allows that.
func writeBack(f *os.File) error {
	err := unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
	for _, harmless := range []error{errors.ErrUnsupported, unix.EPERM, unix.EINVAL, unix.ESPIPE, unix.EINTR} {
		if errors.Is(err, harmless) {
			return nil
		}
	}
	return err
}

// isOnlyUser reports whether nobody else has a file open or mapped. Only then does the kernel grant a write lease. Whoever
// opens the file afterwards waits until f is closed, and makes the next call return false.
func isOnlyUser(f *os.File) bool {
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	return err == nil
}
