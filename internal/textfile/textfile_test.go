package textfile

import (
	"cmp"
	"errors"
	"fmt"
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

func TestLines(t *testing.T) {
	var got []string
	for number, line := range Lines("a\r\nb\rc\n\r\n\rd\r") {
		got = append(got, fmt.Sprint(number, line))
	}
	if want := "1a 2b 3c 4 5 6d"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestProperties(t *testing.T) {
	got := fmt.Sprint(Properties([]byte("# Z\xfcrich\r; note\ruser: ops\r\n  password = a\\b=#ü \n\n[ssl]")))
	if want := `[{user ops 3} {password a\b=#ü 4} {[ssl]  6}]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestEncodings(t *testing.T) {
	for _, tt := range []struct{ name, file, want string }{
		{"utf8", "é", "é"},
		{"UTF-8", "\xe9", "the text is not valid UTF-8"},
		{"utf-8-sig", "\ufeffé", "é"},
		{"latin-1", "\xe9", "é"},
		{"latin1", "\ufeffé", "é"}, // the mark wins
		{"cp1252", "\x80", "€"},
		{"ascii", "\xe9", "the text is not valid ascii"},
		{"utf-16le", "\xe9\x00", "é"},
		{"utf-16le", "\x00\xd8a\x00", "the text is not valid utf-16le"},
		{"utf8", "\xff\xfe\x00\xd8a\x00", "the text is not valid UTF-16"},
		{"utf8", "\xfe\xff\x00a\x00", "the text is not valid UTF-16"},
		{"utf8", "\xff\xfe\x3d\xd8\x00\xde", "😀"},
		{"utf8", "\ufffd", "\ufffd"},
		{"latin1", "\ufeff\ufffd", "\ufffd"},
		{"latin1", "\ufeff\xe9", "the text is not valid UTF-8"},
		{"shift_jis", "\x93\xfa", "日"},
	} {
		e, err := ParseEncoding(tt.name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := NewLineReader(strings.NewReader(tt.file), e).Next()
		if err = cmp.Or(err, e.Check(got)); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
	if _, err := ParseEncoding("klingon"); err == nil {
		t.Error("an unknown encoding was accepted")
	}
}

func TestEscapeJavaValue(t *testing.T) {
	const value = `Zürich \ 東京 🌍`
	entries, err := JavaProperties([]byte("dc=" + EscapeJavaValue(value)))
	if err != nil || len(entries) != 1 || entries[0].Value != value {
		t.Errorf("got %v, %v", entries, err)
	}
}
