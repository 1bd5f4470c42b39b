package vfs

import (
	"errors"
	"io/fs"
	"syscall"
)

// RemoveEmpty removes dir if it is empty. It is not an error if dir has entries or does not exist.
func RemoveEmpty(fsys FS, dir string) error {
	names, err := fsys.List(dir)
	if err == nil && len(names) == 0 {
		err = fsys.Remove(dir)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTEMPTY) { // someone else may use it meanwhile
		return nil
	}
	return err
}
