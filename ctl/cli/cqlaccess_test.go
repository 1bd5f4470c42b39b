package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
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

func TestPasswordFileFromWindows(t *testing.T) {
	for _, file := range []string{"\ufefflab-secret\r\n", "other x\rops lab-secret\r",
		"\xff\xfe" + strings.Join(strings.Split("lab-secret\r\n", ""), "\x00") + "\x00"} {
		c := &Context{In: strings.NewReader(file)}
		if got, err := c.ReadPassword("-", "ops"); err != nil || got != "lab-secret" {
			t.Errorf("%q: got %q, %v", file, got, err)
		}
	}
}
