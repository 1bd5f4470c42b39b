package cqlshell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/textfile"
)

// importer is the state of a running COPY FROM. A row that fails is reported and saved, and does not stop the others.
// A row that may have been applied is not retried, because a counter would count it twice.
type importer struct {
	*copyCommand
	shell     *Shell
	types     []*types.Type // of the columns
	isCounter bool
	statement *client.Prepared
	order     []int // the column of each bind marker

	files, skipped int

	// While a file is being imported, the following belong to its rowSender.
	imported int
	rejected rowFile
	unknown  rowFile // counter rows that may or may not have been applied
	timeout  error   // set once the node has not responded to a row in time
}

// importRows executes COPY FROM. inline is nil unless the rows come from STDIN.
func (s *Shell) importRows(ctx context.Context, o *copyCommand, columns []proto.Column, inline *inlineRows) error {
	im, err := s.newImporter(ctx, o, columns)
	if err != nil {
		return err
	}

	began := time.Now()
	if inline != nil {
		err = im.importInline(ctx, inline)
	} else {
		err = im.importFiles(ctx)
	}

	if im.assumedUTC {
		fmt.Fprintln(s.opts.Err, "Timestamps without a time zone were read as UTC.")
	}
	im.rejected.close(s.opts.Err, "The rows that were not imported")
	im.unknown.close(s.opts.Err, "The rows with an unknown outcome")
	fmt.Fprintf(s.opts.Err, "%d rows imported from %d files in %.3f seconds (%d skipped).\n", im.imported, im.files,
		time.Since(began).Seconds(), im.skipped)

	if im.rejected.rows > 0 {
		err = errors.Join(err, fmt.Errorf("%d rows were not imported", im.rejected.rows))
	}
	if im.unknown.rows > 0 {
		err = errors.Join(err, fmt.Errorf("%d counter rows may or may not have been applied; check their values "+
			"before you import them again", im.unknown.rows))
	}
	return err
}

func (s *Shell) newImporter(ctx context.Context, o *copyCommand, columns []proto.Column) (*importer, error) {
	im := &importer{copyCommand: o, shell: s}
	var names, increments, conditions []string
	var counters, others []int
	for i, c := range columns {
		name := types.QuoteName(c.Name)
		names = append(names, name)
		im.types = append(im.types, c.Type)
		if c.Type.Kind == types.Counter {
			increments = append(increments, fmt.Sprintf("%s = %[1]s + ?", name))
			counters = append(counters, i)
		} else {
			conditions = append(conditions, name+" = ?")
			others = append(others, i)
		}
	}
	im.isCounter = len(counters) > 0
	im.order = slices.Concat(counters, others)

	text := fmt.Sprintf("INSERT INTO %s (%s) VALUES (?%s)", o.table, strings.Join(names, ", "),
		strings.Repeat(", ?", len(names)-1))
	if im.isCounter { // all other columns of such a table belong to its key
		text = fmt.Sprintf("UPDATE %s SET %s WHERE %s", o.table, strings.Join(increments, ", "),
			strings.Join(conditions, " AND "))
	}

	im.rejected.name = cmp.Or(
		ExpandHome(o.errFile, s.opts.Home),
		"import_"+columns[0].Keyspace+"_"+columns[0].Table+".err",
	)
	if o.header {
		im.rejected.header = string(o.AppendRecord(nil, o.columns))
	}
	im.unknown = rowFile{name: im.rejected.name + ".unknown", header: im.rejected.header}

	var err error
	im.statement, err = s.prepare(ctx, text)
	return im, err
}

func (im *importer) importInline(ctx context.Context, rows *inlineRows) error {
	if !im.encoding.IsUTF8() {
		return errors.New("ENCODING applies only to files, not to STDIN")
	}
	if im.shell.opts.Terminal {
		fmt.Fprintf(im.shell.opts.Out, "[Use %s on a line by itself to end input]\n", endOfData)
	}

	records := textfile.NewCSVReader(im.Dialect, rows.next)
	records.Line = *rows.line
	in, err := im.openInput(cmp.Or(im.shell.source().name, "STDIN"), records, im.skipRows)
	if err != nil {
		return err
	}
	return im.importInput(ctx, in)
}

func (im *importer) importFiles(ctx context.Context) error {
	files, err := im.shell.matchFiles(im.file)
	if err != nil {
		return err
	}

	// Check every file before any row is stored, except for pipes, which can be read only once.
	regular := slices.DeleteFunc(slices.Clone(files), func(name string) bool {
		info, err := os.Stat(name)
		return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeDevice|fs.ModeSocket) != 0
	})
	if err := im.eachInput(regular, func(*copyInput) error { return nil }); err != nil {
		return err
	}
	return im.eachInput(files, func(in *copyInput) error { return im.importInput(ctx, in) })
}

// eachInput opens the files in turn. As in cqlsh, each has a header, but SKIPROWS counts from the start of the first.
func (im *importer) eachInput(files []string, use func(*copyInput) error) error {
	skipRows := im.skipRows
	for _, name := range files {
		f, err := os.Open(name)
		if err != nil {
			return cannotOpen(name, err)
		}

		lines := textfile.NewLineReader(f, im.encoding)
		in, err := im.openInput(name, textfile.NewCSVReader(im.Dialect, lines.Next), skipRows)
		if err == nil {
			skipRows -= in.skipped
			err = use(in)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (im *importer) importInput(ctx context.Context, in *copyInput) error {
	im.files++
	im.skipped += in.skipped
	if in.isPadded && slices.ContainsFunc(im.types[1:], isText) {
		fmt.Fprintf(im.shell.opts.Err, "Warning: the header of %s has blanks after its delimiters. If the rows have "+
			"them too, they become part of the text values.\n", in.name)
	}

	// The rows are sent by another goroutine, so that none of them waits while a pipe or a terminal has no input.
	rows := make(chan importRow, 2*chunkRowsMax)
	stopped := make(chan struct{})
	var sendErr error
	go func() {
		defer close(stopped)
		sender := rowSender{importer: im, file: in.name, window: windowMin}
		sendErr = sender.run(ctx, rows)
	}()

	readErr := im.readRows(in, rows, stopped)
	close(rows)
	<-stopped
	return cmp.Or(sendErr, readErr)
}

// readRows passes on the rows of a file until it ends, or stopped is closed.
func (im *importer) readRows(in *copyInput, rows chan<- importRow, stopped <-chan struct{}) error {
	for {
		r, err := in.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		row := importRow{line: r.Line, text: r.Text}
		row.request, row.err = im.bind(r)
		select {
		case <-stopped: // checked first, or a terminal would be read until the channel is full
			return nil
		default:
		}
		select {
		case rows <- row:
		case <-stopped:
			return nil
		}
	}
}

// bind returns the request that writes a row.
func (im *importer) bind(r textfile.Record) (*proto.Request, error) {
	switch err := im.encoding.Check(r.Text); {
	case err != nil:
		return nil, fmt.Errorf("%w; correct it, or name the file's encoding, as in WITH ENCODING = 'cp1252'", err)
	case strings.HasPrefix(r.Text, "\ufeff"): // it would be an invisible part of the key; an export quotes it
		return nil, errors.New("the row starts with a byte order mark; import files as a list instead of " +
			"concatenating them")
	case r.HasRunawayQuote: // the rows in between would be stored as one value
		return nil, errors.New(`a quoted field runs into a later line; close its quote, or use WITH ESCAPE = '"' ` +
			"if it ends with a backslash")
	case len(r.Fields) != len(im.columns):
		return nil, fmt.Errorf("row has %d values, expected %d", len(r.Fields), len(im.columns))
	}

	values := make([]proto.Value, len(im.order))
	for marker, i := range im.order {
		v, err := im.parse(im.types[i], r.Fields[i])
		if err != nil {
			return nil, fmt.Errorf("column %s: %w", identifier(im.columns[i]), err)
		}
		values[marker] = client.Bytes(v)
		if v == nil { // writing a null would create a tombstone
			values[marker] = client.Unset()
		}
	}

	request := im.shell.conn.ExecuteRequest(im.statement, values...)
	request.Params.Consistency = im.shell.consistency
	return request, nil
}

// rowFile collects rows as they were written, so that they can be corrected and imported. The first row creates it.
type rowFile struct {
	name, header string
	rows         int
	file         *os.File
	err          error // the first error of the file, which does not stop the import
}

func (f *rowFile) add(text string) {
	f.rows++
	if f.rows == 1 {
		f.file, f.err = createNumbered(f.name)
		text = f.header + text
	}
	if f.err == nil {
		_, f.err = f.file.WriteString(textfile.EndLine(text))
	}
}

// close says where the rows are, if there are any.
func (f *rowFile) close(out io.Writer, what string) {
	if f.file != nil {
		f.err = errors.Join(f.err, f.file.Close())
	}
	if f.err != nil {
		fmt.Fprintf(out, "%s could not be saved: %v; see ERRFILE.\n", what, f.err)
	} else if f.rows > 0 {
		fmt.Fprintf(out, "%s are in %s.\n", what, f.file.Name())
	}
}

// createNumbered creates a private file. If the name is taken, it appends a number, because the existing file may be
// the only record of an earlier import's failures, or the input of this one.
func createNumbered(name string) (*os.File, error) {
	const numberMax = 10_000
	numbered := name
	for number := 1; ; number++ {
		f, err := os.OpenFile(numbered, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if !errors.Is(err, fs.ErrExist) || number > numberMax {
			return f, err
		}
		numbered = fmt.Sprintf("%s.%d", name, number)
	}
}
