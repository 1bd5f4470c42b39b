package cqlshell

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"helenus/internal/cql/types"
	"helenus/internal/textfile"
)

// sampleRecords is how many records of a file are examined before any is imported.
const sampleRecords = 10

// copyInput returns the rows of one file of a COPY FROM, without its header, skipped rows and empty lines.
type copyInput struct {
	*copyCommand
	name      string
	records   *textfile.CSVReader
	skipped   int  // because of SKIPROWS
	isPadded  bool // the header has a blank after a delimiter
	firstLine int  // 1, except for rows within a script

	sample    []textfile.Record // rows that were read ahead
	sampleErr error             // what ended the reading ahead early
}

// openInput reads the start of a file, and returns an error if the options do not fit it. It skips up to skipRows rows.
func (c *copyCommand) openInput(name string, records *textfile.CSVReader, skipRows int) (*copyInput, error) {
	in := &copyInput{copyCommand: c, name: name, records: records, firstLine: records.Line + 1}
	header, err := in.skip(skipRows)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, in.located(err)
	}

	in.isPadded = strings.Contains(header.Text, string(in.Delimiter)+" ")
	in.sampleErr = err
	for in.sampleErr == nil && len(in.sample) < sampleRecords {
		var r textfile.Record
		r, in.sampleErr = in.read()
		if in.sampleErr == nil {
			in.sample = append(in.sample, r)
		}
	}

	err = cmp.Or(in.checkNULs(), in.checkDelimiter(header), in.checkFirstRows(header), in.checkOrder(header))
	if err != nil {
		return nil, in.located(err)
	}
	return in, nil
}

// skip drops the header and then some rows, among which cqlsh counts empty lines. A title may come first, so the header
// that it returns is the last of those records that has only names of columns, or else the first one.
func (in *copyInput) skip(rows int) (header textfile.Record, _ error) {
	for needsHeader := in.header; needsHeader || in.skipped < rows; {
		r, err := in.records.Next()
		switch {
		case err != nil:
			return header, err
		case needsHeader && !in.isBlank(r):
			header = r
			needsHeader = false
			continue
		case in.header && in.namesColumns(r):
			header = r
		}
		in.skipped = min(in.skipped+1, rows)
	}
	return header, nil
}

// next returns the next row, or io.EOF.
func (in *copyInput) next() (r textfile.Record, err error) {
	switch {
	case len(in.sample) > 0:
		r = in.sample[0]
		in.sample = in.sample[1:]
	case in.sampleErr != nil:
		err = in.sampleErr
	default:
		r, err = in.read()
	}
	return r, in.located(err)
}

func (in *copyInput) read() (textfile.Record, error) {
	for {
		r, err := in.records.Next()
		if err != nil || !in.isBlank(r) {
			return r, err
		}
	}
}

// located adds the name of the file to an error about a line.
func (in *copyInput) located(err error) error {
	if bad, ok := errors.AsType[*textfile.LineError](err); ok {
		return fmt.Errorf("%s:%d: %w", in.name, bad.Line, cause(bad.Err))
	}
	return err
}

// isBlank reports whether a record is an empty line, or an empty row of a spreadsheet.
func (in *copyInput) isBlank(r textfile.Record) bool {
	isOnlySpace := len(r.Fields) == 1 && len(in.columns) > 1 && strings.TrimSpace(r.Fields[0]) == ""
	isAllNull := in.null == "" && !slices.ContainsFunc(r.Fields, func(field string) bool { return field != "" })
	return r.Fields == nil || isOnlySpace || isAllNull
}

// checkNULs returns an error if most rows have a NUL beside a line end. UTF-16 without a byte order mark looks like
// that, and so does UTF-32. Both are often valid UTF-8, and would be stored with a NUL beside each letter.
func (in *copyInput) checkNULs() error {
	suspects := slices.DeleteFunc(slices.Clone(in.sample), func(r textfile.Record) bool {
		return !strings.HasPrefix(r.Text, "\x00") && !strings.HasSuffix(textfile.TrimLineEnd(r.Text), "\x00")
	})
	if 2*len(suspects) <= len(in.sample) {
		return nil
	}
	return refusal(suspects[0], "the rows start or end with NUL, as in UTF-16 without a byte order mark or in UTF-32; "+
		"save the file as UTF-8, or use WITH ENCODING = 'utf-16le' or 'utf-16be', or quote values that have a NUL")
}

// checkDelimiter returns an error if another delimiter gives more records the right number of fields.
func (in *copyInput) checkDelimiter(header textfile.Record) error {
	records := in.sample
	if header.Fields != nil {
		records = append([]textfile.Record{header}, records...)
	}
	fits := func(delimiter byte) (count int) {
		d := in.Dialect
		d.Delimiter = delimiter
		for _, r := range records {
			if len(d.Split(r.Text)) == len(in.columns) {
				count++
			}
		}
		return count
	}

	given := fits(in.Delimiter)
	for _, other := range []byte(",;\t|") {
		if len(in.columns) > 1 && fits(other) > given {
			option := strings.ReplaceAll(string(other), "\t", `\t`)
			return refusal(records[0], "the fields are separated by '%s'; use WITH DELIMITER = '%[1]s'", option)
		}
	}
	return nil
}

// checkFirstRows returns an error if a header would be stored as a row.
func (in *copyInput) checkFirstRows(header textfile.Record) error {
	i := slices.IndexFunc(in.sample, func(r textfile.Record) bool {
		return len(r.Fields) == len(in.columns) && in.namesColumns(r)
	})
	isHeaderKnown := in.namesColumns(header) || (in.hasHeaderOption && !in.header)
	if i >= 0 && !isHeaderKnown {
		found := in.sample[i]
		above := found.Line - in.firstLine
		if above == 0 || (i == 0 && !in.header && in.skipRows == 0) {
			return refusal(found, "this line is a header; use WITH HEADER = true, or HEADER = false to import it")
		}
		return refusal(found, "the header is on this line, below a title; use WITH HEADER = true AND SKIPROWS = %d",
			above)
	}

	isTitle := header.Fields != nil && len(in.columns) > 1 && strings.Join(header.Fields[1:], "") == ""
	if isTitle && in.skipRows == 0 {
		return refusal(header, "this line is a title, not a header of %d columns; use SKIPROWS to skip it",
			len(in.columns))
	}
	return nil
}

// checkOrder returns an error if the header has a column in another place than the command. Columns of the same type
// would be swapped silently.
func (in *copyInput) checkOrder(header textfile.Record) error {
	var named []string
	misplaced := ""
	for i, field := range header.Fields {
		at := in.columnOf(field)
		if at < 0 {
			continue
		}
		named = append(named, types.QuoteName(in.columns[at]))
		if at != i {
			misplaced = in.columns[at]
		}
	}

	switch {
	case misplaced == "":
		return nil
	case in.namesColumns(header):
		return refusal(header, "the header has the columns in another order; use COPY %s (%s) FROM", in.table,
			strings.Join(named, ", "))
	}
	return refusal(header, "the header has column %s in another place than the command; list the columns in the "+
		"order of the file, or use SKIPROWS = 1 instead of HEADER to ignore the header", misplaced)
}

// namesColumns reports whether each field of a record is the name of another column.
func (in *copyInput) namesColumns(r textfile.Record) bool {
	var seen []int
	for _, field := range r.Fields {
		at := in.columnOf(field)
		if at < 0 || slices.Contains(seen, at) {
			return false
		}
		seen = append(seen, at)
	}
	return len(seen) > 0
}

// columnOf returns the index of the column that a field of a header names, or -1.
func (in *copyInput) columnOf(field string) int {
	if at := slices.Index(in.columns, field); at >= 0 {
		return at
	}
	field = strings.TrimSpace(field)
	return slices.IndexFunc(in.columns, func(name string) bool { return strings.EqualFold(name, field) })
}

func refusal(r textfile.Record, format string, args ...any) error {
	return &textfile.LineError{Line: r.Line, Err: fmt.Errorf(format, args...)}
}

// matchFiles returns the files of a COPY FROM, which may give a list of names and patterns.
func (s *Shell) matchFiles(list string) ([]string, error) {
	exists := func(name string) bool {
		_, err := os.Stat(name)
		return err == nil
	}
	if name := ExpandHome(list, s.opts.Home); exists(name) {
		return []string{name}, nil
	}

	var files []string
	seen := map[string]bool{} // counters would count a file twice
	for pattern := range strings.SplitSeq(list, ",") {
		pattern = ExpandHome(strings.TrimSpace(pattern), s.opts.Home)
		matches := []string{pattern}
		if !exists(pattern) {
			matches, _ = filepath.Glob(pattern) // a malformed pattern matches nothing
		}
		if len(matches) == 0 {
			_, err := os.Stat(pattern)
			return nil, cannotOpen(pattern, err)
		}

		for _, name := range matches {
			if !seen[filepath.Clean(name)] {
				seen[filepath.Clean(name)] = true
				files = append(files, name)
			}
		}
	}
	return files, nil
}

// endOfData is the line that ends the rows of a COPY FROM STDIN.
const endOfData = `\.`

// inlineRows reads the lines of a COPY FROM STDIN, up to endOfData.
type inlineRows struct {
	in      Lines
	line    *int // the number of the last line of in
	isEnded bool
}

func (r *inlineRows) next() (string, error) {
	if r.isEnded {
		return "", io.EOF
	}
	line, err := r.in.Line("[copy] ")
	if err != nil {
		r.isEnded = true
		return "", err
	}

	*r.line++
	if textfile.TrimLineEnd(line) == endOfData {
		r.isEnded = true
		return "", io.EOF
	}
	return textfile.EndLine(line), nil
}

// discard drops the remaining rows. After a failed COPY, the shell would otherwise execute them as statements.
func (r *inlineRows) discard() {
	for !r.isEnded {
		_, _ = r.next() // an error ends the rows too
	}
}
