// Package escape makes text from clients, nodes and files safe to show on a terminal, or to use in a command.
//
// It replaces the characters that can control a terminal or reorder what it shows with \uXXXX, and bytes that are not
// UTF-8 with \xXX. In JSON, such characters occur only inside of strings, where \uXXXX means the same, so JSON keeps
// its exact value. Backslashes are not escaped, so text can be escaped twice.
package escape

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"helenus/internal/checked"
)

// Writer escapes what is written to it, except for tabs and line breaks. It is safe for concurrent use.
type Writer struct {
	raw     io.Writer
	tee     io.Writer // may be nil
	styled  bool
	mu      *checked.Mutex // shared with the results of Styled
	partial []byte         // the start of a character that the next Write may complete
}

// NewWriter returns a Writer that writes to w.
func NewWriter(w io.Writer) *Writer { return &Writer{raw: w, mu: new(checked.Mutex)} }

// Tee makes w also write its text to another stream, whose errors are ignored. That excludes what is written to Raw.
// Tee must be called before w is used, and returns w.
func (w *Writer) Tee(to io.Writer) *Writer {
	w.tee = to
	return w
}

// Raw returns the stream below w if w is a Writer, and otherwise w. It is for data that must stay exact, and for a
// program's own control sequences.
func Raw(w io.Writer) io.Writer {
	if e, ok := w.(*Writer); ok {
		return e.raw
	}
	return w
}

// Styled returns a stream that is like w, but passes the sequences in styles. Each must be within one Write.
func Styled(w io.Writer) io.Writer {
	if e, ok := w.(*Writer); ok {
		return &Writer{raw: e.raw, tee: e.tee, styled: true, mu: e.mu}
	}
	return w
}

// styles matches the sequences that set the weight or color of text, or erase a progress line.
var styles = regexp.MustCompile(`^(\x1b\[([012]|3[1-7]|(1;)?38;5;\d{1,3})m|\r\x1b\[K)`)

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	text := p
	if len(w.partial) > 0 {
		text = append(w.partial, p...)
	}
	end := len(text)
	for i := max(end-utf8.UTFMax+1, 0); i < end; i++ {
		if !utf8.FullRune(text[i:]) {
			end = i
		}
	}
	w.partial = append([]byte(nil), text[end:]...)
	w.mu.Unlock()
	if w.tee != nil {
		_, _ = w.tee.Write(text[:end])
	}
	if _, err := w.raw.Write(escaped(text[:end], true, w.styled)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Line escapes s, including its tabs and line breaks, so that it cannot forge a row or column of a table.
func Line(s string) string { return string(escaped([]byte(s), false, false)) }

// Shell quotes s if a shell requires that, so that s is one word of a command.
func Shell(s string) string {
	plain := s != ""
	for _, c := range s {
		plain = plain && ((c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') ||
			strings.ContainsRune("-._:", c))
	}
	if plain {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// Needed reports whether a Writer would change text.
func Needed(text []byte) bool { return len(escaped(text, true, false)) != len(text) }

// escaped returns text itself if nothing in it has to be escaped.
func escaped(text []byte, multiline, styled bool) []byte {
	var out []byte
	copied := 0
	for i := 0; i < len(text); {
		rest := text[i:]
		if c := rest[0]; (c >= ' ' && c <= '~') || (multiline && isLayout(rest)) {
			i++
			continue
		}
		if styled {
			if style := styles.Find(rest); style != nil {
				i += len(style)
				continue
			}
		}
		r, size := utf8.DecodeRune(rest)
		switch {
		case r == utf8.RuneError && size == 1:
			out = fmt.Appendf(append(out, text[copied:i]...), `\x%02x`, rest[0])
			copied = i + size
		case unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control):
			out = fmt.Appendf(append(out, text[copied:i]...), `\u%04x`, r)
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return text
	}
	return append(out, text[copied:]...)
}

// isLayout reports whether text starts with a tab or a line break.
func isLayout(text []byte) bool {
	return text[0] == '\n' || text[0] == '\t' || (len(text) > 1 && text[0] == '\r' && text[1] == '\n')
}
