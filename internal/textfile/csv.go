package textfile

import (
	"errors"
	"fmt"
	"io"
	"strings"
)

// Dialect describes a CSV format as Python's csv module does, which cqlsh uses. If Escape is the same as Quote, there is
// no escape character, and the format is that of RFC 4180.
//
// A quote is special only at the start of a field. Inside quotes, a doubled quote is one quote. Python reads it so only
// if there is no escape character, which is the one difference.
type Dialect struct {
	Delimiter, Quote, Escape byte
}

// AppendRecord appends one record with its line end to dst.
func (d Dialect) AppendRecord(dst []byte, fields []string) []byte {
	for i, text := range fields {
		if i > 0 {
			dst = append(dst, d.Delimiter)
		}
		wouldBeEmptyLine := len(fields) == 1 && text == ""
		isQuoted := wouldBeEmptyLine || d.needsQuotes(text)
		if isQuoted {
			dst = append(dst, d.Quote)
		}
		for k := range len(text) {
			if text[k] == d.Quote || text[k] == d.Escape {
				dst = append(dst, d.Escape)
			}
			dst = append(dst, text[k])
		}
		if isQuoted {
			dst = append(dst, d.Quote)
		}
	}
	return append(dst, '\n')
}

func (d Dialect) needsQuotes(text string) bool {
	// COPY FROM takes rows with an unquoted NUL for a file in the wrong encoding.
	if strings.IndexByte(text, d.Delimiter) >= 0 || strings.ContainsAny(text, lineEnds+"\x00") {
		return true
	}
	// At the start of a file, a reader would drop U+FEFF as a byte order mark.
	return strings.HasPrefix(text, "\ufeff") || (d.Escape == d.Quote && strings.IndexByte(text, d.Quote) >= 0)
}

// Record is one row of a CSV file.
type Record struct {
	Fields []string // nil for an empty line
	Line   int      // on which the record starts
	Text   string   // as written, with its line ends

	// HasRunawayQuote is set if a quoted field spans lines, and text follows its closing quote. That quote was most
	// likely meant to open a field of a later row.
	HasRunawayQuote bool
}

// CSVReader streams the records of a CSV file.
type CSVReader struct {
	Dialect
	// Comment, unless it is 0, starts a line that is read as an empty one.
	Comment byte
	// Line is the number of the last line that was read.
	Line int

	nextLine func() (string, error)
	bytesMax int
	width    int // the number of fields in the last record
}

// NewCSVReader returns a reader of the lines that nextLine returns, as LineReader.Next does.
func NewCSVReader(d Dialect, nextLine func() (string, error)) *CSVReader {
	return &CSVReader{Dialect: d, nextLine: nextLine, bytesMax: RecordBytesMax}
}

// Next returns the next record, or io.EOF. Any other error is a *LineError for the line on which the record starts.
func (r *CSVReader) Next() (Record, error) {
	first := r.Line + 1
	p := recordParser{Dialect: r.Dialect, fields: make([]string, 0, r.width)}
	var text strings.Builder
	for {
		line, err := r.nextLine()
		switch {
		case errors.Is(err, io.EOF) && text.Len() == 0:
			return Record{}, io.EOF
		case errors.Is(err, io.EOF) && p.state == inQuotes:
			err = errors.New("unterminated quoted field")
		case errors.Is(err, io.EOF):
			err = errors.New("file ends with an escape character")
		case text.Len()+len(line) > r.bytesMax:
			err = fmt.Errorf("the row is longer than the limit of %d bytes; is a quote not closed?", r.bytesMax)
		}
		if err != nil {
			return Record{}, &LineError{first, err}
		}
		r.Line++
		text.WriteString(line)

		isIgnored := TrimLineEnd(line) == "" || (r.Comment != 0 && line[0] == r.Comment)
		if r.Line == first && isIgnored {
			return Record{Line: first, Text: line}, nil
		}
		if p.addLine(line) {
			r.width = len(p.fields)
			return Record{p.fields, first, text.String(), p.hasRunawayQuote}, nil
		}
	}
}

// Split returns the fields of one whole record, or nil if it is incomplete.
func (d Dialect) Split(text string) []string {
	p := recordParser{Dialect: d}
	if !p.addLine(text) {
		return nil
	}
	return p.fields
}

// recordParser splits the lines of one record into fields.
type recordParser struct {
	Dialect
	state  fieldState
	field  []byte
	fields []string

	spansLines      bool // the current field does
	hasRunawayQuote bool
}

type fieldState uint8

const (
	atFieldStart fieldState = iota
	inField
	inQuotes
)

// addLine reports whether the line ends the record.
func (p *recordParser) addLine(line string) bool {
	content := TrimLineEnd(line)
	isEscaped := false
	for i := 0; i < len(content); i++ {
		if p.state == atFieldStart && content[i] != p.Quote {
			// Most fields have nothing to unescape, and need no memory besides the line.
			field, _, hasMore := strings.Cut(content[i:], string([]byte{p.Delimiter}))
			if strings.IndexByte(field, p.Escape) < 0 {
				p.fields = append(p.fields, field)
				if !hasMore {
					return true
				}
				i += len(field)
				continue
			}
		}

		switch c := content[i]; {
		case isEscaped:
			p.field = append(p.field, c)
			isEscaped = false
		case c == p.Quote && p.state == atFieldStart:
			p.state = inQuotes
		case c == p.Quote && p.state == inQuotes:
			if i+1 < len(content) && content[i+1] == p.Quote {
				p.field = append(p.field, c)
				i++
			} else {
				p.state = inField
				isFieldEnd := i+1 == len(content) || content[i+1] == p.Delimiter
				p.hasRunawayQuote = p.hasRunawayQuote || (p.spansLines && !isFieldEnd)
			}
		case c == p.Delimiter && p.state != inQuotes:
			p.endField()
		default:
			isEscaped = c == p.Escape && c != p.Quote
			if !isEscaped {
				p.field = append(p.field, c)
			}
			if p.state == atFieldStart {
				p.state = inField
			}
		}
	}

	if isEscaped || p.state == inQuotes {
		p.field = append(p.field, line[len(content):]...)
		p.spansLines = true
		return false
	}
	p.endField()
	return true
}

func (p *recordParser) endField() {
	p.fields = append(p.fields, string(p.field))
	p.field = p.field[:0]
	p.state = atFieldStart
	p.spansLines = false
}
