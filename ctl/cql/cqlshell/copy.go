package cqlshell

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
)

// copyCommand is a parsed COPY command.
type copyCommand struct {
	table   string
	columns []string // empty means all columns
	from    bool
	file    string // empty means standard output
	header  bool
	csvFormat
}

var (
	copySyntax = regexp.MustCompile(
		`(?is)^((?:"[^"]+"|\w+)(?:\s*\.\s*(?:"[^"]+"|\w+))?)\s*(?:\(([^)]*)\))?\s*(FROM|TO)\s+('(?:[^']|'')*'|STDOUT)\s*(?:WITH\s+(.+))?$`,
	)
	copyOption = regexp.MustCompile(`(?is)^(\w+)\s*=\s*('(?:[^']|'')*'|[\w.+-]+)\s*(?:AND\s+|$)`)
)

// copyTuning lists cqlsh's performance options, which are accepted and ignored.
var copyTuning = []string{"CHUNKSIZE", "INGESTRATE", "MAXATTEMPTS", "MAXBATCHSIZE", "MAXREQUESTS", "MINBATCHSIZE",
	"NUMPROCESSES", "PAGESIZE", "PAGETIMEOUT",
	"RATEFILE", "REPORTFREQUENCY"}

func parseCopy(text string) (copyCommand, error) {
	o := copyCommand{csvFormat: csvFormat{delimiter: ',', quote: '"', escape: '\\'}}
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
	} else if o.from {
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
	return o, nil
}

func (c *copyCommand) set(name, value string) error {
	bytes := map[string]*byte{"DELIMITER": &c.delimiter, "QUOTE": &c.quote, "ESCAPE": &c.escape}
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
	case !slices.Contains(copyTuning, name):
		return fmt.Errorf("COPY option %s is not supported yet", name)
	}
	return nil
}

// copyData executes COPY TO and COPY FROM.
func (s *Shell) copyData(ctx context.Context, argument string) error {
	o, err := parseCopy(argument)
	if err != nil {
		return err
	}

	names := "*"
	if len(o.columns) > 0 {
		names = strings.Join(o.columns, ", ")
	}
	if err := s.reconnectIfClosed(ctx); err != nil {
		return err
	}
	read, err := s.conn.Prepare(ctx, "SELECT "+names+" FROM "+o.table, "")
	if err != nil {
		return err
	}

	o.columns = nil
	for _, c := range read.Columns() {
		o.columns = append(o.columns, identifier(c.Name))
	}

	began := time.Now()
	table := o.table
	if !strings.Contains(table, ".") {
		table = s.keyspace + "." + table
	}
	fmt.Fprintf(s.opts.Err, "\nStarting copy of %s with columns [%s].\n", table, strings.Join(o.columns, ", "))

	if o.from {
		rows, bad, err := s.importRows(ctx, &o)
		fmt.Fprintf(s.opts.Err, "%d rows imported from 1 files in %.3f seconds (0 skipped).\n", rows,
			time.Since(began).Seconds())
		if err == nil && bad > 0 {
			err = fmt.Errorf("%d rows were not imported", bad)
		}
		return err
	}

	rows, err := s.exportRows(ctx, &o, read)
	fmt.Fprintf(s.opts.Err, "%d rows exported to 1 files in %.3f seconds.\n", rows, time.Since(began).Seconds())
	return err
}

func (s *Shell) exportRows(ctx context.Context, o *copyCommand, read *client.Prepared) (n int, err error) {
	to := s.opts.Out
	if s.opts.Export != nil {
		to = s.opts.Export
	}
	if o.file != "" {
		f, err := os.Create(o.file)
		if err != nil {
			return 0, fmt.Errorf("can't open %s: %w", o.file, cause(err))
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		to = f
	}

	out := bufio.NewWriter(to)
	columns, fields := read.Columns(), make([]string, len(o.columns))
	var line []byte
	if o.header {
		for i, c := range columns {
			fields[i] = c.Name
		}
		line = o.write(line, fields)
	}

	r := s.conn.ExecuteRequest(read)
	r.Params.Consistency, r.Params.PageSize = s.consistency, fetchRows
	for row, err := range s.conn.Rows(ctx, r) {
		if err != nil {
			return n, errors.Join(err, out.Flush())
		}

		for i, v := range row {
			fields[i] = o.null
			if v != nil {
				fields[i] = fileValue(columns[i].Type, v)
			}
		}
		line = o.write(line, fields)
		if _, err := out.Write(line); err != nil {
			return n, err
		}
		line = line[:0]
		n++
	}

	if _, err := out.Write(line); err != nil { // If there were no rows, line still holds the header.
		return n, err
	}
	return n, out.Flush()
}

// fileValue formats a value so that COPY FROM restores it exactly: numbers at full precision, and collections, tuples
// and UDTs as CQL literals.
func fileValue(t *types.Type, v []byte) string {
	switch {
	case t.Kind == types.Text || t.Kind == types.ASCII:
		return string(v)
	case t.Kind == types.Boolean:
		return formatNested(t, v)
	case len(t.Elems) > 0:
		return t.FormatLiteral(v)
	}
	return strings.Trim(t.FormatLiteral(v), "'")
}

// Limits on an import: concurrent requests, and errors printed.
const (
	importsMax      = 128
	importErrorsMax = 10
)

// importer is the state of a running COPY FROM.
type importer struct {
	*copyCommand
	shell  *Shell
	insert *client.Prepared

	mu        sync.Mutex // guards rows, bad and error output
	rows, bad int
}

// importRows inserts the rows of a CSV file. A row that fails is reported and skipped.
func (s *Shell) importRows(ctx context.Context, o *copyCommand) (rows, bad int, err error) {
	f, err := os.Open(o.file)
	if err != nil {
		return 0, 0, fmt.Errorf("can't open %s: %w", o.file, cause(err))
	}
	defer f.Close()
	x := &importer{copyCommand: o, shell: s}
	marks := strings.Repeat(", ?", len(o.columns))[2:]
	x.insert, err = s.conn.Prepare(ctx,
		fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", o.table, strings.Join(o.columns, ", "), marks), "")
	if err != nil {
		return 0, 0, err
	}
	// The goroutines always return nil. Errors are counted per row, so that one bad row does not stop the import.
	var inserts errgroup.Group
	inserts.SetLimit(importsMax)
	err = x.readAll(ctx, bufio.NewReaderSize(f, 1<<20), func(line int, fields []string) {
		inserts.Go(func() error {
			x.note(line, x.write(ctx, fields))
			return nil
		})
	})
	_ = inserts.Wait()
	return x.rows, x.bad, err
}

func (im *importer) readAll(ctx context.Context, in *bufio.Reader, insert func(line int, fields []string)) error {
	for line, first := 1, true; ; first = false {
		fields, lines, err := im.read(in)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s:%d: %w", im.file, line, err)
		}
		empty := len(fields) == 1 && fields[0] == "" && len(im.columns) > 1 // an empty line
		if !empty && !(first && im.header) {
			if err := ctx.Err(); err != nil {
				return err
			}
			insert(line, fields)
		}
		line += lines
	}
}

func (im *importer) note(line int, err error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if err == nil {
		im.rows++
		return
	}
	im.bad++
	if im.bad <= importErrorsMax {
		fmt.Fprintf(im.shell.opts.Err, "%s:%d:%s\n", im.file, line, errorText(err))
	}
}

// write inserts one row. It uses the prepared statement unless the row has a collection, tuple or UDT, which is sent as
// a CQL literal for the node to parse.
func (im *importer) write(ctx context.Context, fields []string) error {
	if len(fields) != len(im.columns) {
		return fmt.Errorf("row has %d values, expected %d", len(fields), len(im.columns))
	}

	values := make([]proto.Value, len(fields))
	literals := make([]string, len(fields))
	plain := true
	for i, text := range fields {
		switch t := im.insert.Params[i].Type; {
		case text == im.null:
			// Leave the column unset, because writing a null would create a tombstone.
			values[i] = client.Unset()
		case len(t.Elems) > 0:
			if !isTerm(text) {
				return fmt.Errorf("column %s: %q is not a valid %s", im.columns[i], text, t)
			}
			literals[i], plain = text, false
		default:
			v, err := t.ParseBare(text)
			if err != nil {
				return fmt.Errorf("column %s: %w", im.columns[i], err)
			}
			values[i] = client.Bytes(v)
		}
	}

	var err error
	if plain {
		r := im.shell.conn.ExecuteRequest(im.insert, values...)
		r.Params.Consistency = im.shell.consistency
		_, err = im.shell.conn.DoPrepared(ctx, im.insert, r)
		return err
	}

	var names, terms []string
	var bound []proto.Value
	for i, name := range im.columns {
		switch {
		case literals[i] != "":
			terms = append(terms, literals[i])
		case values[i].Unset:
			continue
		default:
			terms, bound = append(terms, "?"), append(bound, values[i])
		}
		names = append(names, name)
	}

	r := im.shell.conn.QueryRequest(fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", im.table, strings.Join(names, ", "),
		strings.Join(terms, ", ")), bound...)
	r.Params.Consistency = im.shell.consistency
	_, err = im.shell.conn.Do(ctx, r)
	return err
}

// isTerm reports whether text is a single bracketed literal, with nothing after its closing bracket. Such fields are
// inserted into the statement as text, so this check keeps a CSV file from injecting other CQL.
func isTerm(text string) bool {
	text = strings.TrimSpace(text)
	depth, quoted := 0, false
	for i := range len(text) {
		switch c := text[i]; {
		case c == '\'':
			quoted = !quoted
		case quoted:
		case strings.IndexByte("[{(", c) >= 0:
			depth++
		case strings.IndexByte("]})", c) >= 0:
			depth--
			if depth == 0 {
				return i == len(text)-1
			}
		}
		if depth == 0 {
			return false
		}
	}
	return false
}
