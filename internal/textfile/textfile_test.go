package textfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func TestReadAllDecodes(t *testing.T) {
	for _, tt := range []struct{ name, file, want string }{
		{"empty", "", ""},
		{"shorter than a byte order mark", "a", "a"},
		{"a byte order mark", "\ufeffa: 1", "a: 1"},
		{"UTF-16, as PowerShell writes it", "\xff\xfea\x00:\x00 \x00\xfc\x00\n\x00", "a: ü\n"},
		{"UTF-16, the other way round", "\xfe\xff\x00a\x00:\x00 \x001", "a: 1"},
		{"Latin-1 is unchanged", "# Z\xfcrich\r\n", "# Z\xfcrich\r\n"},
		{"invalid bytes after a mark are unchanged", "\ufeff\xfc", "\xfc"},
		{"a Java keystore is unchanged", "\xfe\xed\xfe\xed\x00", "\xfe\xed\xfe\xed\x00"},
	} {
		got, err := ReadAll(iotest.OneByteReader(strings.NewReader(tt.file)), "f", int64(len(tt.file)))
		if err != nil || string(got) != tt.want {
			t.Errorf("%s: got %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}
}

func TestLimits(t *testing.T) {
	_, err := ReadAll(strings.NewReader(strings.Repeat("a", 1025)), "standard input", 1024)
	if err == nil || !strings.Contains(err.Error(), "read standard input: it is larger than the limit of 1024 bytes") {
		t.Errorf("a long pipe: %v", err)
	}

	name := filepath.Join(t.TempDir(), "huge.yaml")
	if _, err := Read(name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, 4<<30)); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(name); err == nil || !strings.Contains(err.Error(), "huge.yaml: it is larger than the limit") {
		t.Errorf("a sparse file of 4 GiB: %v", err)
	}
}
