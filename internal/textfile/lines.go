package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"golang.org/x/text/transform"
)

// RecordBytesMax limits a line, a CSV record or a statement in input that is streamed, so that an unclosed quote cannot
// exhaust memory.
const RecordBytesMax = 256 << 20

// LineReader streams the lines of a text. A line ends with LF, CR LF or CR.
type LineReader struct {
	in       *bufio.Reader
	bytesMax int
}

// NewLineReader returns a reader of the lines in r, which has the given encoding unless it has a byte order mark.
// A line with invalid bytes is not valid UTF-8; see Encoding.Check.
func NewLineReader(r io.Reader, e Encoding) *LineReader {
	text := transform.NewReader(r, strictDecoder{e.newDecoder()})
	return &LineReader{in: bufio.NewReader(text), bytesMax: RecordBytesMax}
}

// Next returns the next line with its line end, which the last line may lack. After the last line it returns io.EOF.
func (r *LineReader) Next() (string, error) {
	var line strings.Builder
	for {
		_, err := r.in.Peek(1)
		if errors.Is(err, io.EOF) && line.Len() > 0 {
			return line.String(), nil
		}
		if err != nil {
			return "", err
		}

		part, _ := r.in.Peek(r.in.Buffered()) // buffered bytes cause no error
		end := indexLineEnd(part)
		if end >= 0 {
			part = part[:end+1]
		}
		if line.Len()+len(part) > r.bytesMax {
			return "", fmt.Errorf("a line is longer than the limit of %d bytes", r.bytesMax)
		}
		line.Write(part)
		_, _ = r.in.Discard(len(part))
		if end < 0 {
			continue
		}

		if part[end] == '\r' {
			if next, _ := r.in.Peek(1); string(next) == "\n" { // the next call repeats an error
				line.WriteByte('\n')
				_, _ = r.in.Discard(1)
			}
		}
		return line.String(), nil
	}
}

const lineEnds = "\r\n"

// indexLineEnd is bytes.IndexAny for lineEnds, but several times faster.
func indexLineEnd(text []byte) int {
	lf := bytes.IndexByte(text, '\n')
	if lf >= 0 {
		text = text[:lf]
	}
	if cr := bytes.IndexByte(text, '\r'); cr >= 0 {
		return cr
	}
	return lf
}

// TrimLineEnd returns a line without its line end.
func TrimLineEnd(line string) string {
	return strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r")
}

// EndLine returns a line with a line end, which is LF if it had none.
func EndLine(line string) string {
	if TrimLineEnd(line) == line {
		return line + "\n"
	}
	return line
}

// Lines iterates over the lines of a text, without their line ends. The numbers start at 1.
func Lines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		number := 0
		for part := range strings.Lines(text) {
			for line := range strings.SplitSeq(TrimLineEnd(part), "\r") {
				number++
				if !yield(number, line) {
					return
				}
			}
		}
	}
}

// LineError is a problem on one line of a text.
type LineError struct {
	Line int
	Err  error
}

func (e *LineError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap returns the problem.
func (e *LineError) Unwrap() error { return e.Err }
