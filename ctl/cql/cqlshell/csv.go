package cqlshell

import (
	"bufio"
	"errors"
	"io"
	"strings"
)

// csvFormat is the CSV dialect of cqlsh's COPY, which escapes quotes with a backslash. Reading also accepts the doubled
// quotes of RFC 4180.
type csvFormat struct {
	delimiter, quote, escape byte
	null                     string // the text that represents null
}

// fieldBytesMax limits a field, so that an unclosed quote cannot exhaust memory.
const fieldBytesMax = 256 << 20

// write appends one record to dst.
func (f *csvFormat) write(dst []byte, fields []string) []byte {
	for i, text := range fields {
		if i > 0 {
			dst = append(dst, f.delimiter)
		}
		quoted := strings.IndexByte(text, f.delimiter) >= 0 || strings.ContainsAny(text, "\r\n")
		if quoted {
			dst = append(dst, f.quote)
		}
		for k := range len(text) {
			if text[k] == f.quote || text[k] == f.escape {
				dst = append(dst, f.escape)
			}
			dst = append(dst, text[k])
		}
		if quoted {
			dst = append(dst, f.quote)
		}
	}
	return append(dst, '\n')
}

// read returns the next record and the number of lines that it spans, or io.EOF.
func (f *csvFormat) read(in *bufio.Reader) (fields []string, lines int, err error) {
	var field []byte
	quoted, some := false, false
	for {
		c, err := in.ReadByte()
		if errors.Is(err, io.EOF) && some && !quoted {
			return append(fields, string(field)), lines + 1, nil
		}
		if errors.Is(err, io.EOF) && quoted {
			return nil, lines, errors.New("unterminated quoted field")
		}
		if err != nil {
			return nil, lines, err
		}
		if len(field) > fieldBytesMax {
			return nil, lines, errors.New("field is too long")
		}

		some = true
		if c == '\n' {
			lines++
		}
		switch {
		case c == f.quote && quoted:
			next, err := in.Peek(1)
			if quoted = err == nil && next[0] == f.quote; quoted { // a doubled quote is a literal quote
				field = append(field, f.quote)
				_, _ = in.Discard(1) // cannot fail after Peek
			}
		case c == f.escape:
			if c, err = in.ReadByte(); err != nil {
				return nil, lines, errors.New("file ends with an escape character")
			}
			field = append(field, c)
		case c == f.quote:
			quoted = true
		case quoted:
			field = append(field, c)
		case c == f.delimiter:
			fields = append(fields, string(field))
			field = field[:0]
		case c == '\n':
			return append(fields, strings.TrimSuffix(string(field), "\r")), lines, nil
		default:
			field = append(field, c)
		}
	}
}
