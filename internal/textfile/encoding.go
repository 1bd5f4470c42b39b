package textfile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Encoding is the character encoding of a text without a byte order mark. The zero value is UTF-8.
type Encoding struct {
	name  string
	other encoding.Encoding // nil for UTF-8, whose decoder would hide invalid bytes
}

// ParseEncoding returns the encoding with a name such as utf8, latin1, cp1252 or utf-16.
func ParseEncoding(name string) (Encoding, error) {
	// Python, and thus cqlsh, has these spellings besides the registered names.
	standard := strings.NewReplacer("latin-", "latin", "latin_", "latin", "utf_", "utf-", "-sig", "").
		Replace(strings.ToLower(name))
	if standard == "ascii" {
		standard = "us-ascii"
	}

	// IANA's names come first, because browsers take latin1 to mean cp1252.
	e, _ := ianaindex.IANA.Encoding(standard)
	if e == nil {
		e, _ = htmlindex.Get(standard)
	}
	switch e {
	case nil:
		return Encoding{}, fmt.Errorf("unknown encoding %q; use a name such as utf8, latin1 or cp1252", name)
	case unicode.UTF8:
		return Encoding{}, nil
	}
	return Encoding{name, e}, nil
}

// IsUTF8 reports whether e is UTF-8.
func (e Encoding) IsUTF8() bool { return e.other == nil }

// Check returns an error if text was decoded from bytes that are invalid in e.
func (e Encoding) Check(text string) error {
	if e.IsUTF8() && !utf8.ValidString(text) {
		return errors.New("the text is not valid UTF-8")
	}
	if !e.IsUTF8() && strings.ContainsRune(text, utf8.RuneError) {
		return fmt.Errorf("the text is not valid %s", e.name)
	}
	return nil
}

// NewWriter returns a writer that converts UTF-8 to e, and fails on a character that e lacks. Close flushes it, and does
// not close w.
func (e Encoding) NewWriter(w io.Writer) io.WriteCloser {
	return transform.NewWriter(w, cmp.Or(e.other, encoding.Nop).NewEncoder())
}

func (e Encoding) newReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(cmp.Or(e.other, encoding.Nop).NewDecoder()))
}
