// Package vfstest provides file systems for tests. Mem keeps its files in memory, and can show what a killed process or
// a power failure would leave of them. NewFaulty and NewTraced wrap any file system to inject faults and record calls.
package vfstest

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"helenus/internal/checked"
	"helenus/internal/vfs"
)

// Mem is an in-memory file system that tracks what has been synced. The root directories "/" and "." always exist. Use
// NewMem to create one.
type Mem struct {
	mu    checked.Mutex
	names map[string]*node // by clean path, as the running process sees them
	// entries indexes names by directory. A simulated node can have tens of thousands of files.
	entries map[string]map[string]bool
	durable map[string]*node // the names that are guaranteed to survive a power failure
	pending []dirOp          // directory operations that are not yet durable, oldest first
	locks   map[string]bool
	total   int64 // capacity in bytes
	used    int64 // bytes of all live files, for ENOSPC
}

var _ vfs.FS = (*Mem)(nil)

// dirOp is a directory operation, which binds names to nodes or, with a nil node, removes them. It is atomic, as on a
// journaling file system.
type dirOp struct {
	set  [2]nameChange
	dirs [2]string // syncing any of them makes the operation durable
}

type nameChange struct {
	name string // empty if this change is unused
	node *node
}

// node is a file or directory, like an inode.
type node struct {
	dir   bool
	links int // how often Mem.names has it
	size  int64
	data  []byte // may be shorter than size, so that preallocation is free; the rest reads as zeros

	// State for simulating power failures; see crash.go.
	syncedSize int64
	sizes      []int64                  // earlier sizes since the last sync
	dirty      map[int64]*sectorHistory // earlier versions of each sector written since the last sync
}

const memCapacity = 1 << 40

// NewMem returns an empty file system.
func NewMem() *Mem {
	m := &Mem{names: map[string]*node{}, entries: map[string]map[string]bool{}, durable: map[string]*node{},
		locks: map[string]bool{}, total: memCapacity}
	for _, root := range []string{"/", "."} {
		d := &node{dir: true}
		m.names[root], m.durable[root] = d, d
	}
	return m
}

// SetCapacity limits the total size of all files. Writes beyond it fail with ENOSPC.
func (m *Mem) SetCapacity(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.total = bytes
}

func memError(op, name string, err error) error {
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// lookupLocked returns the node for name, which must be a directory if and only if wantDir is set.
func (m *Mem) lookupLocked(op, name string, wantDir bool) (*node, error) {
	n, ok := m.names[filepath.Clean(name)]
	switch {
	case !ok:
		return nil, memError(op, name, syscall.ENOENT)
	case n.dir && !wantDir:
		return nil, memError(op, name, syscall.EISDIR)
	case !n.dir && wantDir:
		return nil, memError(op, name, syscall.ENOTDIR)
	}
	return n, nil
}

func (m *Mem) parentLocked(op, name string) error {
	n, ok := m.names[filepath.Dir(filepath.Clean(name))]
	if !ok {
		return memError(op, name, syscall.ENOENT)
	}
	if !n.dir {
		return memError(op, name, syscall.ENOTDIR)
	}
	return nil
}

// applyLocked applies name changes and queues them until the directory is synced.
func (m *Mem) applyLocked(changes ...nameChange) {
	var op dirOp
	for i, c := range changes {
		c.name = filepath.Clean(c.name)
		op.set[i], op.dirs[i] = c, filepath.Dir(c.name)
		m.bindLocked(c.name, c.node)
	}
	m.pending = append(m.pending, op)
}

// bindLocked binds a clean path to a node, or removes it if n is nil.
func (m *Mem) bindLocked(name string, n *node) {
	dir := filepath.Dir(name)
	base := filepath.Base(name)
	if old := m.names[name]; old != nil {
		old.links--
	}
	if n == nil {
		delete(m.names, name)
		delete(m.entries[dir], base)
		return
	}
	m.names[name] = n
	n.links++
	if name == dir { // a root
		return
	}
	if m.entries[dir] == nil {
		m.entries[dir] = map[string]bool{}
	}
	m.entries[dir][base] = true
}

func (c nameChange) applyTo(names map[string]*node) {
	switch {
	case c.name == "":
	case c.node == nil:
		delete(names, c.name)
	default:
		names[c.name] = c.node
	}
}

// Create implements vfs.FS.
func (m *Mem) Create(name string) (vfs.File, error) { return m.create(name, false) }

// CreateNew implements vfs.FS.
func (m *Mem) CreateNew(name string) (vfs.File, error) { return m.create(name, true) }

func (m *Mem) create(name string, exclusive bool) (vfs.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.parentLocked("open", name); err != nil {
		return nil, err
	}
	if n, ok := m.names[filepath.Clean(name)]; ok {
		if exclusive {
			return nil, memError("open", name, syscall.EEXIST)
		}
		if n.dir {
			return nil, memError("open", name, syscall.EISDIR)
		}
		m.used -= n.size
		n.resize(0)
		return &memFile{fs: m, node: n, name: name, write: true}, nil
	}
	n := &node{}
	m.applyLocked(nameChange{name, n})
	return &memFile{fs: m, node: n, name: name, write: true}, nil
}

// OpenRead implements vfs.FS.
func (m *Mem) OpenRead(name string) (vfs.File, error) { return m.open(name, false) }

// OpenReadWrite implements vfs.FS.
func (m *Mem) OpenReadWrite(name string) (vfs.File, error) { return m.open(name, true) }

func (m *Mem) open(name string, write bool) (vfs.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.lookupLocked("open", name, false)
	if err != nil {
		return nil, err
	}
	return &memFile{fs: m, node: n, name: name, write: write, at: n.size}, nil
}

// Rename implements vfs.FS. It does not support directories.
func (m *Mem) Rename(oldName, newName string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	fail := func(err error) error {
		return &os.LinkError{Op: "rename", Old: oldName, New: newName, Err: err}
	}
	n, err := m.lookupLocked("rename", oldName, false)
	if err != nil {
		return fail(causeOf(err))
	}
	if err := m.parentLocked("rename", newName); err != nil {
		return fail(causeOf(err))
	}
	old, taken := m.names[filepath.Clean(newName)]
	if taken && old.dir {
		return fail(syscall.EISDIR)
	}
	if old == n { // both are links to the same file, so POSIX specifies a no-op
		return nil
	}
	m.applyLocked(nameChange{newName, n}, nameChange{oldName, nil})
	if taken {
		m.unusedLocked(old)
	}
	return nil
}

// Link implements vfs.FS.
func (m *Mem) Link(oldName, newName string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	fail := func(err error) error {
		return &os.LinkError{Op: "link", Old: oldName, New: newName, Err: err}
	}
	n, err := m.lookupLocked("link", oldName, false)
	if err != nil {
		return fail(causeOf(err))
	}
	if err := m.parentLocked("link", newName); err != nil {
		return fail(causeOf(err))
	}
	if _, taken := m.names[filepath.Clean(newName)]; taken {
		return fail(syscall.EEXIST)
	}
	m.applyLocked(nameChange{newName, n})
	return nil
}

// Remove implements vfs.FS.
func (m *Mem) Remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, ok := m.names[filepath.Clean(name)]
	if !ok {
		return memError("remove", name, syscall.ENOENT)
	}
	if n.dir && len(m.listLocked(name)) > 0 {
		return memError("remove", name, syscall.ENOTEMPTY)
	}
	m.applyLocked(nameChange{name, nil})
	m.unusedLocked(n)
	return nil
}

// unusedLocked releases the space of a node if it has no links left, even if it is still open.
func (m *Mem) unusedLocked(n *node) {
	if n.links == 0 {
		m.used -= n.size
	}
}

// MkdirAll implements vfs.FS.
func (m *Mem) MkdirAll(dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mkdirAllLocked(filepath.Clean(dir))
}

func (m *Mem) mkdirAllLocked(dir string) error {
	if n, ok := m.names[dir]; ok {
		if !n.dir {
			return memError("mkdir", dir, syscall.ENOTDIR)
		}
		return nil
	}
	parent := filepath.Dir(dir)
	if err := m.mkdirAllLocked(parent); err != nil {
		return err
	}
	m.applyLocked(nameChange{dir, &node{dir: true}})
	m.syncDirLocked(parent)
	return nil
}

// List implements vfs.FS.
func (m *Mem) List(dir string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, err := m.lookupLocked("open", dir, true); err != nil {
		return nil, err
	}
	return m.listLocked(dir), nil
}

func (m *Mem) listLocked(dir string) []string {
	return slices.Sorted(maps.Keys(m.entries[filepath.Clean(dir)]))
}

// Stat implements vfs.FS.
func (m *Mem) Stat(name string) (vfs.Info, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, ok := m.names[filepath.Clean(name)]
	if !ok {
		return vfs.Info{}, memError("stat", name, syscall.ENOENT)
	}
	return vfs.Info{Size: n.size, IsDir: n.dir, Linked: !n.dir && n.links > 1}, nil
}

// Resolve implements vfs.FS. A Mem has no symbolic links.
func (m *Mem) Resolve(name string) (vfs.Place, error) {
	_, err := m.Stat(name)
	return vfs.Place{Path: filepath.Join("/", name)}, err
}

// SyncDir implements vfs.FS.
func (m *Mem) SyncDir(dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, err := m.lookupLocked("open", dir, true); err != nil {
		return err
	}
	m.syncDirLocked(filepath.Clean(dir))
	return nil
}

func (m *Mem) syncDirLocked(dir string) {
	kept := m.pending[:0]
	for _, op := range m.pending {
		if op.dirs[0] != dir && op.dirs[1] != dir {
			kept = append(kept, op)
			continue
		}
		for _, c := range op.set {
			c.applyTo(m.durable)
		}
	}
	clear(m.pending[len(kept):])
	m.pending = kept
}

// Lock implements vfs.FS. Crash and Kill release the lock.
func (m *Mem) Lock(name string) (io.Closer, error) {
	f, err := m.openOrCreate(name)
	if err != nil {
		return nil, err
	}
	f.Close()
	m.mu.Lock()
	defer m.mu.Unlock()
	key := filepath.Clean(name)
	if m.locks[key] {
		return nil, memError("lock", name, vfs.ErrLocked)
	}
	m.locks[key] = true
	return &memLock{fs: m, key: key}, nil
}

func (m *Mem) openOrCreate(name string) (vfs.File, error) {
	if f, err := m.OpenRead(name); err == nil {
		return f, nil
	}
	return m.Create(name)
}

type memLock struct {
	fs   *Mem
	key  string
	once sync.Once
}

func (l *memLock) Close() error {
	l.once.Do(func() {
		l.fs.mu.Lock()
		defer l.fs.mu.Unlock()
		delete(l.fs.locks, l.key)
	})
	return nil
}

// DiskUsage implements vfs.FS.
func (m *Mem) DiskUsage(dir string) (vfs.Usage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, err := m.lookupLocked("statfs", dir, true); err != nil {
		return vfs.Usage{}, err
	}
	return vfs.Usage{Total: uint64(m.total), Free: uint64(max(0, m.total-m.used))}, nil
}

// causeOf strips the operation and path from an error, so that it can be rewrapped.
func causeOf(err error) error {
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return pe.Err
	}
	return err
}
