package cqlshell

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/textfile"
)

// copyCommand is a parsed COPY command.
type copyCommand struct {
	table   string
	columns []string // as written, and empty for all columns; copyData replaces them with the columns' names
	from    bool
	file    string // empty means standard input or output

	header          bool
	hasHeaderOption bool
	skipRows        int
	errFile         string
	encoding        textfile.Encoding
	textfile.Dialect
	fieldFormat
}

var (
	copySyntax = regexp.MustCompile(
		`(?is)^((?:"[^"]+"|\w+)(?:\s*\.\s*(?:"[^"]+"|\w+))?)\s*(?:\(([^)]*)\))?\s*(FROM|TO)\s+('(?:[^']|'')*'|STDOUT|STDIN)\s*(?:WITH\s+(.+))?$`,
	)
	copyOption = regexp.MustCompile(`(?is)^(\w+)\s*=\s*('(?:[^']|'')*'|[\w.+-]+)\s*(?:AND\s+|$)`)
)

// copyTuning lists cqlsh's performance options, which are accepted and ignored.
var copyTuning = []string{"CHUNKSIZE", "INGESTRATE", "MAXATTEMPTS", "MAXBATCHSIZE", "MAXREQUESTS", "MINBATCHSIZE",
	"NUMPROCESSES", "PAGESIZE", "PAGETIMEOUT",
	"RATEFILE", "REPORTFREQUENCY"}

// parseCopy parses what follows the word COPY. With an error in the options, it also returns the rest of the command.
func parseCopy(text string) (copyCommand, error) {
	o := copyCommand{Dialect: textfile.Dialect{Delimiter: ',', Quote: '"', Escape: '\\'}}
	m := copySyntax.FindStringSubmatch(text)
	if m == nil {
		return o, improper("COPY")
	}
	o.table, o.from = m[1], strings.EqualFold(m[3], "FROM")
	for name := range strings.SplitSeq(m[2], ",") {
		if name = strings.TrimSpace(name); name != "" {
			o.columns = append(o.columns, name)
		}
	}
	if strings.HasPrefix(m[4], "'") {
		o.file = unquote(m[4])
	}
	if o.from && o.file == "" && !strings.EqualFold(m[4], "STDIN") {
		return copyCommand{}, improper("COPY")
	}
	if !o.from && strings.EqualFold(m[4], "STDIN") {
		return o, improper("COPY")
	}

	for rest := strings.TrimSpace(m[5]); rest != ""; {
		option := copyOption.FindStringSubmatch(rest)
		if option == nil {
			return o, improper("COPY")
		}
		if err := o.set(strings.ToUpper(option[1]), unquote(option[2])); err != nil {
			return o, err
		}
		rest = rest[len(option[0]):]
	}
	if o.Delimiter == o.Quote || o.Delimiter == o.Escape {
		return o, errors.New("DELIMITER must differ from QUOTE and ESCAPE")
	}
	return o, nil
}

func (c *copyCommand) set(name, value string) (err error) {
	bytes := map[string]*byte{"DELIMITER": &c.Delimiter, "QUOTE": &c.Quote, "ESCAPE": &c.Escape}
	switch to := bytes[name]; {
	case to != nil && value == `\t`:
		*to = '\t'
	case to != nil && len(value) == 1:
		*to = value[0]
	case to != nil:
		return fmt.Errorf("%s must be a single character, got %q", name, value)
	case name == "NULL":
		c.null = value
	case name == "HEADER":
		c.header = strings.EqualFold(value, "true")
		c.hasHeaderOption = true
		if !c.header && !strings.EqualFold(value, "false") {
			return fmt.Errorf("HEADER must be true or false, got %q", value)
		}
	case name == "ENCODING":
		c.encoding, err = textfile.ParseEncoding(value)
	case name == "DATETIMEFORMAT":
		c.timeFormat, err = parseTimeFormat(value)
	case (name == "SKIPROWS" || name == "ERRFILE") && !c.from:
		return fmt.Errorf("%s applies only to COPY FROM", name)
	case name == "ERRFILE":
		c.errFile = value
	case name == "SKIPROWS":
		c.skipRows, err = strconv.Atoi(value)
		if err != nil || c.skipRows < 0 {
			return fmt.Errorf("SKIPROWS must be a number of rows, got %q", value)
		}
	case !slices.Contains(copyTuning, name):
		return fmt.Errorf("COPY option %s is not supported yet", name)
	}
	return err
}

// copyData executes COPY TO and COPY FROM.
func (s *Shell) copyData(ctx context.Context, argument string) error {
	o, err := parseCopy(argument)
	var inline *inlineRows
	if o.from && o.file == "" {
		inline = s.inlineRows()
		if !s.opts.Terminal || len(s.sources) > 1 {
			defer inline.discard()
		}
	}
	if err != nil {
		return err
	}

	if err := s.reconnectIfClosed(ctx); err != nil {
		return err
	}
	read, err := s.prepare(ctx, "SELECT "+cmp.Or(strings.Join(o.columns, ", "), "*")+" FROM "+o.table)
	if err != nil {
		return err
	}

	o.columns = nil
	var shown []string
	for _, c := range read.Columns() {
		o.columns = append(o.columns, c.Name)
		shown = append(shown, identifier(c.Name))
	}
	table := o.table
	if !strings.Contains(table, ".") {
		table = s.keyspace + "." + table
	}
	fmt.Fprintf(s.opts.Err, "\nStarting copy of %s with columns [%s].\n", table, strings.Join(shown, ", "))

	if o.from {
		return s.importRows(ctx, &o, read.Columns(), inline)
	}
	began := time.Now()
	rows, err := s.exportRows(ctx, &o, read)
	fmt.Fprintf(s.opts.Err, "%d rows exported to 1 files in %.3f seconds.\n", rows, time.Since(began).Seconds())
	return err
}

// inlineRows returns the rows of a COPY FROM STDIN. As in cqlsh, they follow the command in its script or terminal.
func (s *Shell) inlineRows() *inlineRows {
	if s.opts.Rows != nil && len(s.sources) == 1 {
		return &inlineRows{in: s.opts.Rows, line: &s.rowsLine}
	}
	return &inlineRows{in: s.source().in, line: &s.source().text.line}
}

func (s *Shell) exportRows(ctx context.Context, o *copyCommand, read *client.Prepared) (n int, err error) {
	to := cmp.Or(s.opts.Export, s.opts.Out)
	if o.file != "" {
		f, openErr := os.Create(ExpandHome(o.file, s.opts.Home))
		if openErr != nil {
			return 0, cannotOpen(o.file, openErr)
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		to = f
	}
	buffered := bufio.NewWriter(to)
	out := o.encoding.NewWriter(buffered)
	defer func() { err = cmp.Or(err, out.Close(), buffered.Flush()) }()

	if o.header {
		if _, err := out.Write(o.AppendRecord(nil, o.columns)); err != nil {
			return 0, err
		}
	}

	columns, fields := read.Columns(), make([]string, len(o.columns))
	var line []byte
	r := s.conn.ExecuteRequest(read)
	r.Params.Consistency, r.Params.PageSize = s.consistency, fetchRows
	row := make([][]byte, len(columns))
	for {
		page, err := s.send(ctx, r)
		if err != nil {
			return n, err
		}
		if page.Rows.Width != len(columns) {
			return n, errors.New("the columns of the table changed during the export")
		}

		for page.Rows.NextRow(row) {
			for i, v := range row {
				fields[i] = o.format(columns[i].Type, v)
			}
			line = o.AppendRecord(line[:0], fields)
			if _, err := out.Write(line); err != nil {
				return n, fmt.Errorf("write row %d: %w", n+1, err)
			}
			n++
		}
		if err := page.Rows.Err(); err != nil || page.Rows.PagingState == nil {
			return n, err
		}
		r.Params.PagingState = page.Rows.PagingState
	}
}

func cannotOpen(name string, err error) error {
	return fmt.Errorf("can't open %s: %w", name, cause(err))
}
