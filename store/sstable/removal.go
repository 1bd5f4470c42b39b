package sstable

import (
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"

	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// Removal deletes the SSTables that a transaction has replaced. Each goes when it is closed, so a backup that still
// sends one of them keeps only that one on the disk. The transaction log goes last: after a crash in between, it tells
// recovery that the remaining SSTables are obsolete too.
type Removal struct {
	done atomic.Bool

	mu  lock.Mutex // guards the fields below; held while files are deleted
	txn *Txn       // nil once it is released
	old []*Table   // those that are not closed
}

// Retire marks the SSTables that Commit has removed as obsolete. The caller must hold a reference on each, and take
// them out of service.
func (t *Txn) Retire(old []*Table) *Removal {
	r := &Removal{txn: t, old: slices.Clone(old)}
	for _, f := range old {
		f.MarkObsolete(func() error { return r.remove(f) })
	}
	return r
}

// remove deletes an SSTable that has been closed.
func (r *Removal) remove(f *Table) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	// After Finish, the name may belong to an SSTable that an operator has copied in.
	if r.txn == nil {
		return nil
	}

	r.old = slices.DeleteFunc(r.old, func(other *Table) bool { return other == f })
	if len(r.old) > 0 {
		return r.txn.releaseOne(f.Descriptor())
	}
	return r.releaseLocked()
}

// IsDone reports whether the Removal will delete nothing more.
func (r *Removal) IsDone() bool { return r.done.Load() }

// Finish deletes the SSTables and the transaction log at once, so that other files can take their names. An SSTable
// that is still open stays readable through file descriptors, but can no longer be linked.
func (r *Removal) Finish() (err error) {
	r.mu.Lock()
	old := slices.Clone(r.old)
	r.mu.Unlock()
	for _, f := range old {
		if f.Ref() {
			f.detach()
			err = errors.Join(err, f.Unref())
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(err, r.releaseLocked())
}

func (r *Removal) releaseLocked() error {
	if r.txn == nil {
		return nil
	}
	err := r.txn.Release()
	r.txn = nil
	r.old = nil
	r.done.Store(true)
	return err
}

// detach opens all components, so that the SSTable never uses their names again. The caller holds a reference.
func (t *Table) detach() {
	t.labelMutex.Lock() // a relabel replaces components
	defer t.labelMutex.Unlock()
	if t.fs.isDetached() {
		return
	}
	held := map[string]heldFile{}
	for _, c := range streamableComponents {
		name := t.files.path(c)
		f, err := t.fs.OpenRead(name)
		held[name] = heldFile{f, err}
	}
	t.fs.held.Store(&held)
}

// tableFS is the file system through which a Table reads the components that it does not keep open.
type tableFS struct {
	vfs.FS
	// held is nil until the Table is detached, which precedes the deletion of its files. It is checked after each
	// access by name. If it is still nil then, the name has led to the Table's own file.
	held atomic.Pointer[map[string]heldFile]
}

// heldFile is a component of a detached Table, or the error from opening it.
type heldFile struct {
	vfs.File
	err error
}

// Close does nothing, because all readers share the file.
func (heldFile) Close() error { return nil }

func (t *tableFS) isDetached() bool { return t.held.Load() != nil }

// OpenRead implements vfs.FS.
func (t *tableFS) OpenRead(name string) (vfs.File, error) {
	f, err := t.FS.OpenRead(name)
	if !t.isDetached() {
		return f, err
	}
	if err == nil {
		_ = f.Close() // read-only, and possibly another SSTable's
	}
	return t.openHeld(name)
}

// Stat implements vfs.FS.
func (t *tableFS) Stat(name string) (vfs.Info, error) {
	info, err := t.FS.Stat(name)
	if !t.isDetached() {
		return info, err
	}
	f, err := t.openHeld(name)
	if err != nil {
		return vfs.Info{}, err
	}
	size, err := f.Size()
	return vfs.Info{Size: size}, err
}

func (t *tableFS) openHeld(name string) (vfs.File, error) {
	f, ok := (*t.held.Load())[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	if f.err != nil {
		return nil, f.err
	}
	return f, nil
}

func (t *tableFS) closeHeld() (err error) {
	if !t.isDetached() {
		return nil
	}
	for _, f := range *t.held.Load() {
		if f.err == nil {
			err = errors.Join(err, f.File.Close())
		}
	}
	return err
}
