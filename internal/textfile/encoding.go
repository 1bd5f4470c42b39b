package textfile

import (
	"bytes"
	"cmp"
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

// Check returns an *InvalidError if text, which a LineReader has read, had bytes that are invalid in its encoding.
func (e Encoding) Check(text string) error {
	switch {
	case utf8.ValidString(text):
		return nil
	case strings.Contains(text, undecodable):
		return &InvalidError{cmp.Or(e.name, "UTF-16")}
	}
	return &InvalidError{"UTF-8"}
}

// InvalidError reports a text with bytes that its encoding does not allow.
type InvalidError struct{ Encoding string }

func (e *InvalidError) Error() string { return "the text is not valid " + e.Encoding }

// NewWriter returns a writer that converts UTF-8 to e, and fails on a character that e lacks. Close flushes it, and does
// not close w.
func (e Encoding) NewWriter(w io.Writer) io.WriteCloser {
	return transform.NewWriter(w, cmp.Or(e.other, encoding.Nop).NewEncoder())
}

func (e Encoding) newDecoder() transform.Transformer {
	return unicode.BOMOverride(cmp.Or(e.other, encoding.Nop).NewDecoder())
}

// undecodable stands for bytes that a decoder could not convert. It is invalid UTF-8, and as long as U+FFFD.
const undecodable = "\xff\xfd\xff"

// strictDecoder keeps invalid input invalid. The decoders of x/text report no errors, but write U+FFFD, which would be
// stored as data. A U+FFFD that was in the input looks the same, unless the input is UTF-8, which is only copied.
type strictDecoder struct{ transform.Transformer }

// Transform implements transform.Transformer.
func (d strictDecoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = d.Transformer.Transform(dst, src, atEOF)
	out, replacement := dst[:written], []byte(string(utf8.RuneError))
	isCopy := bytes.HasSuffix(src[:read], out)
	if !isCopy && bytes.Contains(out, replacement) {
		copy(out, bytes.ReplaceAll(out, replacement, []byte(undecodable)))
	}
	return written, read, err
}
