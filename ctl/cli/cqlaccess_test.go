package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"helenus/internal/adminapi/report"
)

// A node must not be able to make sudo ctl send it another file as the password.
func TestFirstPasswordStaysInItsDirectory(t *testing.T) {
	own, hostile := t.TempDir(), t.TempDir()
	file := filepath.Join(own, report.FirstPasswordFile)
	if err := errors.Join(os.WriteFile(file, []byte("secret\n"), 0o600),
		os.Symlink(file, filepath.Join(hostile, report.FirstPasswordFile))); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]string{own: "secret", hostile: "", "": ""} {
		if got := firstPassword(dir); got != want {
			t.Errorf("in %q: got %q, want %q", dir, got, want)
		}
	}
}
