package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestSyncAllReportsEachError(t *testing.T) {
	dir := t.TempDir()
	var files []Appender
	for _, name := range []string{"first", "closed", "last"} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		files = append(files, FromOS(f))
	}
	if err := files[1].Close(); err != nil {
		t.Fatal(err)
	}

	errs := SyncAll(files)
	if errs[1] == nil || errors.Join(errs[0], errs[2]) != nil {
		t.Errorf("got %v, want only the closed file to fail", errs)
	}
}
