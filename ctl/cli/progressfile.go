package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"helenus/internal/vfs"
)

// ProgressFile is a JSON file in which a long command records its progress, so that it can continue after ctl was
// killed. Its top-level object has the field "format". See ctl/FORMAT.md.
type ProgressFile struct {
	FS     vfs.FS
	Path   string
	Format int
}

// StateDir returns the user's directory for the progress of commands, or "" if the environment names none.
func (c *Context) StateDir() string {
	if state := c.Getenv("XDG_STATE_HOME"); state != "" {
		return filepath.Join(state, "helenus")
	}
	if home := c.Getenv("HOME"); home != "" {
		return filepath.Join(home, ".local", "state", "helenus")
	}
	return ""
}

const progressBytesMax = 256 << 20

// Load decodes the file into v, and reports whether it exists.
func (f ProgressFile) Load(v any) (found bool, err error) {
	text, err := vfs.ReadFile(f.FS, f.Path, progressBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	var head struct{ Format int }
	if err == nil {
		err = json.Unmarshal(text, &head)
	}
	if err == nil && head.Format != f.Format {
		err = fmt.Errorf("unknown format %d: another version of ctl wrote it", head.Format)
	}
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	if err != nil {
		return false, Errorf("cannot read the progress in %s: %w", f.Path, err)
	}
	return true, nil
}

// Save replaces the file with v, atomically and durably.
func (f ProgressFile) Save(v any) error {
	text, err := json.Marshal(v)
	if err == nil {
		err = vfs.WriteFile(f.FS, f.Path, append(text, '\n'))
	}
	if err != nil {
		return Errorf("cannot save the progress in %s: %w", f.Path, err)
	}
	return nil
}
