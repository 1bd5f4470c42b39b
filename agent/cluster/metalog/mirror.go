package metalog

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// A node's metadata directory holds its identity, the committed changes and its raft votes. It is small, and cannot be
// rebuilt from the node's other files, so it is stored twice. Every write goes to the first copy and then to the
// second. At startup, each file is repaired from its better copy. One bad sector therefore cannot make a voter forget a
// vote.

// copySuffix is appended to the directory's name for the second copy.
const copySuffix = "_copy"

// mirror is a file system that repeats every write below dir in the second copy.
type mirror struct {
	vfs.FS
	dir string
}

func (m mirror) second(name string) string {
	return m.dir + copySuffix + strings.TrimPrefix(filepath.Clean(name), filepath.Clean(m.dir))
}

// MkdirAll implements vfs.FS.
func (m mirror) MkdirAll(dir string) error {
	if err := m.FS.MkdirAll(dir); err != nil {
		return err
	}
	return m.FS.MkdirAll(m.second(dir))
}

// Create implements vfs.FS.
func (m mirror) Create(name string) (vfs.File, error) { return m.open(name, m.FS.Create) }

// CreateNew implements vfs.FS.
func (m mirror) CreateNew(name string) (vfs.File, error) { return m.open(name, m.FS.CreateNew) }

// OpenReadWrite implements vfs.FS.
func (m mirror) OpenReadWrite(name string) (vfs.File, error) { return m.open(name, m.FS.OpenReadWrite) }

func (m mirror) open(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	first, err := open(name)
	if err != nil {
		return nil, err
	}
	second, err := open(m.second(name))
	if err != nil {
		return nil, errors.Join(err, first.Close())
	}
	return &mirroredFile{first, second}, nil
}

// Rename implements vfs.FS.
func (m mirror) Rename(from, to string) error {
	if err := m.FS.Rename(from, to); err != nil {
		return err
	}
	return m.FS.Rename(m.second(from), m.second(to))
}

// Remove implements vfs.FS.
func (m mirror) Remove(name string) error {
	if err := m.FS.Remove(name); err != nil {
		return err
	}
	if err := m.FS.Remove(m.second(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// SyncDir implements vfs.FS.
func (m mirror) SyncDir(dir string) error {
	if err := m.FS.SyncDir(dir); err != nil {
		return err
	}
	return m.FS.SyncDir(m.second(dir))
}

// mirroredFile is a file and its second copy. Reads use the first.
type mirroredFile struct {
	vfs.File
	second vfs.File
}

// Write implements vfs.File.
func (f *mirroredFile) Write(b []byte) (int, error) {
	if n, err := f.File.Write(b); err != nil {
		return n, err
	}
	return f.second.Write(b)
}

// Sync implements vfs.File.
func (f *mirroredFile) Sync() error {
	if err := f.File.Sync(); err != nil {
		return err
	}
	return f.second.Sync()
}

// Close implements vfs.File.
func (f *mirroredFile) Close() error { return errors.Join(f.File.Close(), f.second.Close()) }

// reconcile makes the two copies of each file equal, keeping the one with the longer valid prefix. A file that is
// corrupt in both is left for its reader to report.
func (l *Log) reconcile(m mirror) error {
	first, err := m.List(m.dir)
	if err != nil {
		return err
	}
	second, err := m.List(m.dir + copySuffix)
	if err != nil {
		return err
	}
	names := slices.DeleteFunc(append(first, second...), func(n string) bool {
		return validBytes(n, nil) < 0 || vfs.IsDir(m.FS, l.path(n)) || vfs.IsDir(m.FS, m.second(l.path(n)))
	})
	slices.Sort(names)

	for _, name := range slices.Compact(names) {
		path := vfs.Join(m.dir, name)
		a, errA := readIfThere(m.FS, path)
		b, errB := readIfThere(m.FS, m.second(path))
		if errA != nil && errB != nil {
			return errors.Join(errA, errB)
		}

		bothReadable := errA == nil && errB == nil && a != nil && b != nil
		switch {
		case bothReadable && bytes.Equal(a, b):
		case a != nil && validBytes(name, a) >= validBytes(name, b):
			if isCorrupt(name, b) {
				l.cfg.Log.Warn("rewrote the corrupt second copy of a metadata file", "file", m.second(path))
			}
			err = vfs.WriteFile(m.FS, m.second(path), a)
		default:
			if isCorrupt(name, a) {
				l.cfg.Log.Warn("restored a corrupt metadata file from its second copy", "file", path)
			} else {
				l.cfg.Log.Info("restored a metadata file from its second copy", "file", path)
			}
			err = vfs.WriteFile(m.FS, path, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isCorrupt reports whether a copy of a file has damage that no power failure explains. After a power failure, a copy
// may be missing, be another version than the other copy, or end in a torn frame.
func isCorrupt(name string, b []byte) bool {
	if b == nil {
		return false
	}
	valid := validBytes(name, b)
	if valid == 0 { // headers and envelopes are written atomically
		return true
	}
	if valid == len(b) {
		return false
	}
	_, size, _ := parseFrame(b[valid:])
	return !isTorn(b, valid, size)
}

// readIfThere returns a file's contents, or nil if it does not exist. An unreadable file yields an empty, non-nil slice
// with the error.
func readIfThere(fsys vfs.FS, name string) ([]byte, error) {
	b, err := vfs.ReadFile(fsys, name, logSizeMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return append([]byte{}, b...), err
}

// validBytes returns the length of the valid prefix of a file, or -1 if files of that name are not reconciled.
func validBytes(name string, b []byte) int {
	header := 0
	envelope, sealed := map[string]vfs.Envelope{
		identityName:  identityEnvelope,
		snapshotName:  snapshotEnvelope,
		positionsName: positionsEnvelope,
		promiseName:   promiseEnvelope,
	}[name]
	switch {
	case sealed:
		if _, err := envelope.Unseal(b); errors.Is(err, vfs.ErrCorrupt) {
			return 0
		}
		return len(b)
	case strings.HasSuffix(name, ".tmp"):
		return -1
	case strings.HasPrefix(name, logPrefix):
		header = logHeaderSize
		if !bytes.HasPrefix(b, []byte(logHeader)) {
			return 0
		}
	case strings.HasPrefix(name, raftPrefix):
		header = raftHeaderSize
		if len(b) < header {
			return 0
		}
		if group := meta.GroupID(b[8:24]); raftName(group) != name || !bytes.HasPrefix(b, raftHeader(group)) {
			return 0
		}
	default:
		return -1
	}

	at := header
	for at < len(b) {
		_, size, problem := parseFrame(b[at:])
		if problem != nil {
			break
		}
		at += size
	}
	return at
}
