package vfs

import (
	"slices"
	"time"

	"helenus/internal/checked"
)

// Watch knows which writes to a file system are running. A hung disk returns no error, so only their age reveals it.
// The zero value is ready to use, and safe for concurrent use.
type Watch struct {
	mu      checked.Mutex
	running []runningWrite // guarded by mu; an element with a zero time is free
}

type runningWrite struct {
	name  string
	began time.Time
}

// Oldest returns the file or directory of the write that has been running for the longest time, and that time. It is 0
// if no write is running.
func (w *Watch) Oldest() (name string, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range w.running {
		if !r.began.IsZero() && time.Since(r.began) > took {
			name, took = r.name, time.Since(r.began)
		}
	}
	return name, took
}

// begin records a write, and returns the argument for end.
func (w *Watch) begin(name string) (slot int) {
	write := runningWrite{name, time.Now()}
	w.mu.Lock()
	defer w.mu.Unlock()
	slot = slices.IndexFunc(w.running, func(r runningWrite) bool { return r.began.IsZero() })
	if slot < 0 {
		w.running = append(w.running, write)
		return len(w.running) - 1
	}
	w.running[slot] = write
	return slot
}

func (w *Watch) end(slot int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running[slot] = runningWrite{}
}

// FS returns a file system whose writes w watches. Of the files for which bulk returns true, it watches only the
// creation: they keep their direct I/O, and their syncs may be slow on a healthy disk.
func (w *Watch) FS(fsys FS, bulk func(name string) bool) FS {
	watched := watchedFS{fsys, w, bulk}
	if times, ok := fsys.(modTimer); ok {
		return struct {
			watchedFS
			modTimer
		}{watched, times}
	}
	return watched
}

type watchedFS struct {
	FS
	watch *Watch
	bulk  func(name string) bool
}

// Create implements FS.
func (w watchedFS) Create(name string) (File, error) { return w.open(name, w.FS.Create) }

// CreateNew implements FS.
func (w watchedFS) CreateNew(name string) (File, error) { return w.open(name, w.FS.CreateNew) }

// OpenReadWrite implements FS.
func (w watchedFS) OpenReadWrite(name string) (File, error) { return w.open(name, w.FS.OpenReadWrite) }

func (w watchedFS) open(name string, open func(string) (File, error)) (File, error) {
	defer w.watch.end(w.watch.begin(name))
	f, err := open(name)
	if err != nil || w.bulk(name) {
		return f, err
	}
	return &watchedFile{f, w.watch, name}, nil
}

// Rename implements FS.
func (w watchedFS) Rename(oldName, newName string) error {
	defer w.watch.end(w.watch.begin(newName))
	return w.FS.Rename(oldName, newName)
}

// Remove implements FS.
func (w watchedFS) Remove(name string) error {
	defer w.watch.end(w.watch.begin(name))
	return w.FS.Remove(name)
}

// Link implements FS.
func (w watchedFS) Link(oldName, newName string) error {
	defer w.watch.end(w.watch.begin(newName))
	return w.FS.Link(oldName, newName)
}

// MkdirAll implements FS.
func (w watchedFS) MkdirAll(dir string) error {
	defer w.watch.end(w.watch.begin(dir))
	return w.FS.MkdirAll(dir)
}

// SyncDir implements FS.
func (w watchedFS) SyncDir(dir string) error {
	defer w.watch.end(w.watch.begin(dir))
	return w.FS.SyncDir(dir)
}

type watchedFile struct {
	File
	watch *Watch
	name  string
}

// Write implements File.
func (f *watchedFile) Write(p []byte) (int, error) {
	defer f.watch.end(f.watch.begin(f.name))
	return f.File.Write(p)
}

// WriteAt implements File.
func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	defer f.watch.end(f.watch.begin(f.name))
	return f.File.WriteAt(p, off)
}

func (f *watchedFile) writeDurablyAt(b []byte, offset int64) (int, error) {
	d, ok := f.File.(durableWriter)
	if !ok {
		return 0, nil
	}
	defer f.watch.end(f.watch.begin(f.name))
	return d.writeDurablyAt(b, offset)
}

// Preallocate implements File.
func (f *watchedFile) Preallocate(size int64) error {
	defer f.watch.end(f.watch.begin(f.name))
	return f.File.Preallocate(size)
}

// Truncate implements File.
func (f *watchedFile) Truncate(size int64) error {
	defer f.watch.end(f.watch.begin(f.name))
	return f.File.Truncate(size)
}

// Sync implements File.
func (f *watchedFile) Sync() error {
	defer f.watch.end(f.watch.begin(f.name))
	return f.File.Sync()
}
