package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"helenus/internal/lock"
)

// Reserve keeps a preallocated file on each volume, so that a node with a full disk can still make the small writes
// that it needs to start and to free space. When such a write fails for lack of space, the Reserve shortens its file by
// slightly more than the write needs, and retries the write. This is called a draw. The file is not released all at
// once, because whatever filled the disk would consume that space too.
type Reserve struct {
	fs        FS
	dirs      []string
	sizeBytes int64
	bulk      func(name string) bool

	mu     lock.Mutex   // held while a reserve file is resized
	full   atomic.Bool  // all reserve files have their full size
	extra  atomic.Int64 // see SetExtra
	onDraw atomic.Pointer[func(error)]
}

// ReserveName is the name of the reserve file. The dot prevents a clash with a keyspace directory.
const ReserveName = "disk.reserve"

// NewReserve returns a reserve of sizeBytes on each volume of dirs. bulk reports whether a file must never use the
// reserve. Nothing is written before Refill.
func NewReserve(fsys FS, dirs []string, sizeBytes int64, bulk func(name string) bool) *Reserve {
	return &Reserve{fs: fsys, dirs: dirs, sizeBytes: sizeBytes, bulk: bulk}
}

// OnDraw sets a function that is called whenever a write uses the reserve. It must not block.
func (r *Reserve) OnDraw(f func(error)) { r.onDraw.Store(&f) }

// BaseBytes returns the size of each reserve file without ExtraBytes.
func (r *Reserve) BaseBytes() int64 { return r.sizeBytes }

// ExtraBytes returns the space that SetExtra holds. r may be nil.
func (r *Reserve) ExtraBytes() int64 {
	if r == nil {
		return 0
	}
	return r.extra.Load()
}

// SetExtra makes the reserve file in the first directory hold that many bytes beyond its base size, and reports whether
// it has succeeded. The extra space is optional: the first Refill after a draw or a restart releases it. A file system
// that cannot preallocate gets none, because writing gigabytes would keep draws waiting.
func (r *Reserve) SetExtra(bytes int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.full.Load() {
		return false
	}

	f, err := r.fs.OpenReadWrite(Join(r.dirs[0], ReserveName))
	if err != nil {
		return false
	}
	defer f.Close()

	held := r.extra.Load()
	if bytes > held && holderOf(f).holdMore(r.sizeBytes+held, r.sizeBytes+bytes) != nil {
		_ = f.Truncate(r.sizeBytes + held) // a failed allocation may keep a part of the space
		return false
	}
	if bytes < held && f.Truncate(r.sizeBytes+bytes) != nil {
		return false
	}

	r.extra.Store(bytes)
	return true
}

// Refill restores the reserve files to their full size, or returns an error that says why it cannot. It does no I/O if
// nothing has been drawn since the last successful call. The directories must exist.
func (r *Reserve) Refill() error {
	if r.full.Load() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.extra.Store(0)

	seen := map[uint64]bool{}
	var errs []error
	for _, dir := range r.dirs {
		u, err := r.fs.DiskUsage(dir)
		if err == nil && !seen[u.Volume] {
			seen[u.Volume] = true
			err = r.refill(dir, u)
		}
		errs = append(errs, err)
	}
	err := errors.Join(errs...)
	r.full.Store(err == nil)
	return err
}

func (r *Reserve) refill(dir string, u Usage) error {
	name := Join(dir, ReserveName)
	f, err := r.fs.OpenReadWrite(name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = r.fs.Create(name)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	switch {
	case err != nil:
		return err
	case size > r.sizeBytes:
		if err := f.Truncate(r.sizeBytes); err != nil {
			return err
		}
	// Refill only if some space is left afterwards. Otherwise the next write would have to draw on the reserve again.
	case size < r.sizeBytes && u.Free < uint64(r.sizeBytes-size+r.step()):
		return r.shortError(dir, size)
	}
	// Allocate even if the file has its full size, because copying the directory may have made it a sparse file.
	return holderOf(f).hold(r.sizeBytes)
}

// spaceHolder allocates the space of a reserve file so that Truncate frees it again. Preallocate does not promise that.
type spaceHolder interface {
	// hold makes the file take up size bytes of its volume.
	hold(size int64) error
	// holdMore is hold for a file that holds from bytes already. It fails if it would have to write them.
	holdMore(from, size int64) error
	// cutPoint returns the largest size up to the given one at which Truncate frees all that it cuts off.
	cutPoint(size int64) int64
}

func holderOf(f File) spaceHolder {
	inner := f
	if watched, ok := f.(*watchedFile); ok {
		inner = watched.File
	}
	if h, ok := inner.(spaceHolder); ok {
		return h
	}
	return preallocator{f}
}

// preallocator is the spaceHolder of a file that is simulated, or not on Linux.
type preallocator struct{ File }

func (p preallocator) hold(size int64) error { return p.Preallocate(size) }

func (p preallocator) holdMore(_, size int64) error { return p.Preallocate(size) }

func (preallocator) cutPoint(size int64) int64 { return size }

func (r *Reserve) shortError(dir string, size int64) error {
	return fmt.Errorf("disk reserve in %s is short by %d of %d bytes: %w", dir, r.sizeBytes-size, r.sizeBytes,
		syscall.ENOSPC)
}

// step returns the extra space that a draw releases for the file system's own metadata.
func (r *Reserve) step() int64 { return min(64<<10, r.sizeBytes/64) }

// drawsMax limits how often one operation draws on the reserve. Each draw releases twice as much extra space as the
// previous draw.
const drawsMax = 4

// retry calls op, which needs up to needBytes on the volume of name. While op fails for lack of space, retry releases
// part of the reserve and calls op again.
func (r *Reserve) retry(name string, needBytes int64, op func() error) error {
	err := op()
	for i := 0; i < drawsMax && DiskFull(err) && r.draw(name, needBytes, r.step()<<i); i++ {
		err = op()
	}
	return err
}

// draw shortens the reserve file on the volume of name, and reports whether it did.
func (r *Reserve) draw(name string, needBytes, slackBytes int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	dir, u, ok := r.dirFor(name)
	if !ok {
		return false
	}
	f, err := r.fs.OpenReadWrite(Join(dir, ReserveName))
	if err != nil {
		return false
	}
	defer f.Close()

	size, err := f.Size()
	release := max(0, needBytes-int64(u.Free)) + slackBytes
	// Keep the last quarter of the reserve for small writes, so that a commit log segment cannot take the space that
	// metadata needs.
	takesLastQuarter := needBytes > r.sizeBytes/4 && size-release < r.sizeBytes/4
	if err != nil || size == 0 || takesLastQuarter {
		return false
	}

	size = holderOf(f).cutPoint(max(0, size-release))
	r.full.Store(false)
	if f.Truncate(size) != nil {
		return false
	}

	// A journaling file system may not reuse the freed blocks until they are synced. The error is ignored, because the
	// caller's retry shows whether space was freed.
	_ = f.Sync()

	if onDraw := r.onDraw.Load(); onDraw != nil {
		(*onDraw)(r.shortError(dir, size))
	}
	return true
}

// dirFor returns the directory of the reserve file for the volume of name, which need not exist.
func (r *Reserve) dirFor(name string) (string, Usage, bool) {
	u, err := r.fs.DiskUsage(filepath.Dir(name))
	if parent := filepath.Dir(name); errors.Is(err, fs.ErrNotExist) && parent != name {
		return r.dirFor(parent)
	}
	for _, dir := range r.dirs {
		if other, otherErr := r.fs.DiskUsage(dir); err == nil && otherErr == nil && other.Volume == u.Volume {
			return dir, u, true
		}
	}
	return "", u, false
}

// FS returns the file system whose writes may use the reserve.
func (r *Reserve) FS() FS {
	if times, ok := r.fs.(modTimer); ok {
		return struct {
			reservedFS
			modTimer
		}{reservedFS{r.fs, r}, times}
	}
	return reservedFS{r.fs, r}
}

// modTimer is the optional ModTime method, which Real implements.
type modTimer interface {
	ModTime(name string) (time.Time, error)
}

type reservedFS struct {
	FS
	reserve *Reserve
}

// Create implements FS.
func (r reservedFS) Create(name string) (File, error) { return r.open(name, r.FS.Create) }

// CreateNew implements FS.
func (r reservedFS) CreateNew(name string) (File, error) { return r.open(name, r.FS.CreateNew) }

// OpenReadWrite implements FS.
func (r reservedFS) OpenReadWrite(name string) (File, error) { return r.open(name, r.FS.OpenReadWrite) }

func (r reservedFS) open(name string, open func(string) (File, error)) (f File, err error) {
	if r.reserve.bulk(name) {
		return open(name)
	}
	if err := r.reserve.retry(name, 0, func() error { f, err = open(name); return err }); err != nil {
		return nil, err
	}
	return &reservedFile{f, r.reserve, name}, nil
}

// Rename implements FS.
func (r reservedFS) Rename(oldName, newName string) error {
	return r.reserve.retry(newName, 0, func() error { return r.FS.Rename(oldName, newName) })
}

// Link implements FS.
func (r reservedFS) Link(oldName, newName string) error {
	return r.reserve.retry(newName, 0, func() error { return r.FS.Link(oldName, newName) })
}

// MkdirAll implements FS.
func (r reservedFS) MkdirAll(dir string) error {
	return r.reserve.retry(dir, 0, func() error { return r.FS.MkdirAll(dir) })
}

// reservedFile is a File whose writes may use the reserve. It does not retry Sync, because the written data may be lost
// after a failed Sync.
type reservedFile struct {
	File
	reserve *Reserve
	name    string
}

// Write implements File.
func (f *reservedFile) Write(p []byte) (done int, err error) {
	err = f.reserve.retry(f.name, int64(len(p)), func() error {
		n, err := f.File.Write(p[done:])
		done += n
		return err
	})
	return done, err
}

// WriteAt implements File.
func (f *reservedFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.reserve.retry(f.name, int64(len(p)), func() error { n, err = f.File.WriteAt(p, off); return err })
	return n, err
}

func (f *reservedFile) writeDurablyAt(b []byte, offset int64) (int, error) {
	if d, ok := f.File.(durableWriter); ok {
		return d.writeDurablyAt(b, offset)
	}
	return 0, nil
}

// Preallocate implements File.
func (f *reservedFile) Preallocate(size int64) error {
	return f.reserve.retry(f.name, size, func() error {
		before, err := f.Size()
		if err != nil {
			return err
		}
		if err = f.File.Preallocate(size); DiskFull(err) {
			// A failed allocation may keep part of the space that it asked for. Release that part, because the retry
			// takes the full amount from the reserve again.
			_ = f.Truncate(before)
		}
		return err
	})
}
