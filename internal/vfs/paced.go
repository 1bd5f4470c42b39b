package vfs

import (
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/checked"
)

const (
	// shrinkBytes is how much of a file is freed at once, and pacedBytesMin is the smallest file that is worth it.
	shrinkBytes   = 2 << 20
	pacedBytesMin = 4 * shrinkBytes
	// After each step, the disk is left alone for shrinkIdle times as long as the step took, and for at least
	// shrinkPauseMin.
	shrinkIdle     = 4
	shrinkPauseMin = 2 * time.Millisecond
	// shrinkPauseMax limits that pause, because a step takes minutes if the process is suspended in it. During a pause,
	// nothing notices that space has become short, although DiskUsage counts the queue as free.
	shrinkPauseMax = time.Second
	// pacedFilesMax limits the file descriptors of the queue.
	pacedFilesMax = 1024
	// Space is short if less than 1/freeShareMin of a volume is free.
	freeShareMin = 10
)

// Paced is Real, except that Remove frees the blocks of large files in the background, a few at a time. Freeing them
// all at once can stall the syncs of other files for a millisecond per MiB. The name is gone when Remove returns, and
// the kernel frees what is left if the process ends.
//
// Shrinking a file would destroy it for its other users. So a file is shrunk only if it has no link, its unlinks are
// durable, and nobody else has it open. Any other file is just closed.
type Paced struct {
	Real
	now   func() time.Time
	sleep func(time.Duration)

	mu    checked.Mutex
	queue []*unlinked // a goroutine works on the first one
}

// unlinked is a file in the queue.
type unlinked struct {
	file   *os.File
	volume uint64
	size   int64 // written under Paced.mu
}

// NewPaced returns a Paced file system.
func NewPaced() *Paced { return &Paced{now: time.Now, sleep: time.Sleep} }

// Remove implements FS.
func (p *Paced) Remove(name string) error {
	info, err := os.Lstat(name)
	if err != nil || !info.Mode().IsRegular() || info.Size() < pacedBytesMin {
		return p.Real.Remove(name)
	}
	// Both files are opened first, so that a lack of descriptors cannot fail the removal.
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return p.Real.Remove(name)
	}
	defer dir.Close()
	f, err := os.OpenFile(name, os.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return p.Real.Remove(name)
	}
	// f stays open until the unlink is durable. Until then, it keeps the removal of another link from shrinking the file.
	if err := p.Real.Remove(name); err != nil {
		_ = f.Close() // nothing was written
		return err
	}
	if err := dir.Sync(); err != nil {
		_ = f.Close()
		return err // a second sync might not report it
	}
	if !p.enqueue(f) {
		_ = f.Close()
	}
	return nil
}

// enqueue takes over a file whose name was removed, unless it need not or cannot be freed slowly.
func (p *Paced) enqueue(f *os.File) bool {
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil || stat.Nlink > 0 {
		return false
	}
	volume, short := spaceOf(f)
	p.mu.Lock()
	defer p.mu.Unlock()
	if short || len(p.queue) == pacedFilesMax {
		return false
	}
	p.queue = append(p.queue, &unlinked{f, volume, stat.Size})
	if len(p.queue) == 1 {
		go p.freeAll(p.queue[0])
	}
	return true
}

// spaceOf returns the volume of a file, and whether space is short on it.
func spaceOf(f *os.File) (volume uint64, short bool) {
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &st); err != nil {
		return 0, true
	}
	u := usageOf(&st)
	return u.Volume, u.isShort()
}

func (u Usage) isShort() bool { return u.Free < u.Total/freeShareMin }

// freeAll frees the files of the queue, from its first one until it is empty.
func (p *Paced) freeAll(u *unlinked) {
	for u != nil {
		for u.size > 0 && p.shrink(u) {
		}
		_ = u.file.Close() // frees the rest
		u = p.next()
	}
}

// next removes the first file from the queue, and returns the following one, or nil.
func (p *Paced) next() *unlinked {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue[0] = nil
	p.queue = p.queue[1:]
	if len(p.queue) == 0 {
		return nil
	}
	return p.queue[0]
}

// shrink frees the end of a file and pauses. It returns false if the file must be closed instead.
func (p *Paced) shrink(u *unlinked) bool {
	if p.isShort() || !isOnlyUser(u.file) {
		return false
	}
	began := p.now()
	size := max(u.size-shrinkBytes, 0)
	// A journal would collect the steps, and free all their blocks with its next commit.
	if u.file.Truncate(size) != nil || u.file.Sync() != nil {
		return false
	}
	p.mu.Lock()
	u.size = size
	p.mu.Unlock()
	idle := shrinkIdle * p.now().Sub(began)
	p.sleep(min(max(idle, shrinkPauseMin), shrinkPauseMax))
	return true
}

// isShort reports whether space is short on a volume that has files in the queue.
func (p *Paced) isShort() bool {
	files := map[uint64]*os.File{}
	p.mu.Lock()
	for _, u := range p.queue {
		files[u.volume] = u.file
	}
	p.mu.Unlock()
	for _, f := range files {
		if _, short := spaceOf(f); short {
			return true
		}
	}
	return false
}

// DiskUsage implements FS. The files in the queue count as free, because they are freed at once when space gets short.
func (p *Paced) DiskUsage(dir string) (Usage, error) {
	usage, err := p.Real.DiskUsage(dir)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, u := range p.queue {
		if u.volume == usage.Volume {
			usage.Free = min(usage.Free+uint64(u.size), usage.Total)
		}
	}
	return usage, err
}
