package load

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"

	"helenus/internal/vfs"
)

// journalBytesMax is enough for a petabyte in pieces of the default size.
const journalBytesMax = 128 << 20

// Journal records what an unfinished load has loaded. Its file has one digest per line. Failures to write it are
// ignored, because they only make the next run repeat some work.
type Journal struct {
	fs      vfs.FS
	path    string
	earlier map[string]bool // the entries of earlier runs

	mu   sync.Mutex
	file vfs.File // nil if there is none
}

// Digest returns a journal entry or name that identifies some values.
func Digest(values ...any) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%#v", values)))
}

// OpenJournal opens or creates the journal with a name. If it fails, it also returns a journal that records nothing.
func OpenJournal(fsys vfs.FS, dir, name string) (*Journal, error) {
	j := &Journal{fs: fsys, path: filepath.Join(dir, "load-"+name), earlier: map[string]bool{}}
	if dir == "" {
		return j, errors.New("neither HOME nor XDG_CACHE_HOME is set")
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return j, err
	}
	open := fsys.OpenReadWrite
	text, err := vfs.ReadFile(fsys, j.path, journalBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		open = fsys.Create
	} else if err != nil {
		return j, err
	}
	for _, entry := range strings.Fields(string(text)) {
		j.earlier[entry] = true
	}
	file, err := open(j.path)
	if err == nil {
		j.file = file
	}
	return j, err
}

// Has reports whether an earlier run has added an entry.
func (j *Journal) Has(entry string) bool { return j.earlier[entry] }

// Add records an entry. It may be called concurrently.
func (j *Journal) Add(entry string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.file != nil {
		_, _ = fmt.Fprintln(j.file, entry)
	}
}

// Close closes the journal. If the load is complete, it removes the journal, so that the same command loads everything
// again.
func (j *Journal) Close(complete bool) {
	if j.file == nil {
		return
	}
	_ = j.file.Close()
	if complete {
		_ = j.fs.Remove(j.path)
	}
}
