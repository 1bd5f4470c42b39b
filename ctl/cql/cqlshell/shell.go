// Package cqlshell is an interactive CQL shell with the commands, output format and error messages of cqlsh.
//
// A Shell is a session with one node. It reads from Lines (a terminal, a file or a string), handles shell commands such
// as CONSISTENCY itself, and sends all other statements to the node unchanged. ctl/cql creates and runs it.
package cqlshell

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/escape"
	"helenus/internal/textfile"
)

// pageRows is the default page size of an interactive session.
const pageRows = 100

// Options configures a Shell.
type Options struct {
	// Connect opens a connection to the node. It is called again after a disconnect and for LOGIN. The zero Login means
	// the credentials from the command line.
	Connect func(ctx context.Context, login Login) (*client.Conn, error)
	In      Lines
	File    string // file name of In, for error messages; may be empty
	Rows    Lines  // if set, COPY FROM STDIN reads it instead of In
	Home    string // the directory that ~ stands for in file names
	Out     io.Writer
	Err     io.Writer
	Export  io.Writer // if set, it replaces Out for COPY TO STDOUT, whose data must stay exact
	// Terminal makes the session interactive: the shell prints a banner and prompts, and pauses after each page.
	Terminal bool
	Color    bool
	Release  string // version of ctl
	Keyspace string // initial keyspace
	// Interrupts cancels the running statement. If it is nil, only the context does.
	Interrupts <-chan os.Signal
	// ConnectTimeout limits each call of Connect, and RequestTimeout each request. 0 means no limit.
	ConnectTimeout, RequestTimeout time.Duration
}

// Login holds CQL credentials.
type Login struct{ Username, Password string }

// Shell is a session with one node. It is not safe for concurrent use.
type Shell struct {
	opts     Options
	conn     *client.Conn
	login    Login
	keyspace string
	names    names

	consistency, serial helenus.Consistency
	pageRows            int // 0 disables paging
	expand, tracing     bool
	capture             *os.File // CAPTURE file that replaces Out for results, or nil
	failed              bool     // some statement or command has failed
	exited              bool
	typed               string // earlier lines of the statement being typed, for completion
	sources             []*source
	rowsLine            int // the number of the last line of Options.Rows
}

// source is an input from which statements are read. Shell.sources is a stack of them, which grows with each nested
// SOURCE command.
type source struct {
	in   Lines
	name string // file name, if any
	text splitter
}

// source returns the input of the running statement.
func (s *Shell) source() *source { return s.sources[len(s.sources)-1] }

// New connects to the node.
func New(ctx context.Context, o Options) (*Shell, error) {
	s := &Shell{opts: o, consistency: helenus.One, serial: helenus.Serial, pageRows: pageRows}
	if !o.Terminal {
		s.pageRows = fetchRows
	}
	if err := s.connect(ctx); err != nil {
		return nil, err
	}
	if o.Keyspace != "" {
		if _, err := s.send(ctx, s.request("USE "+quoteName(o.Keyspace))); err != nil {
			_ = s.conn.Close() // report the original error
			return nil, errors.New(errorText(err))
		}
		s.keyspace = o.Keyspace
	}
	return s, nil
}

// Close ends the session.
func (s *Shell) Close() {
	_ = s.conn.Close() // no request is in flight
	s.endCapture()
}

// Run executes statements until the input ends or EXIT is given. It reports whether all of them succeeded. Errors of
// statements are printed, not returned; Run returns an error only if the shell cannot continue, for example because it
// cannot read its input.
func (s *Shell) Run(ctx context.Context) (bool, error) {
	if s.opts.Terminal {
		if err := s.showHost(ctx); err != nil {
			return false, err
		}
		fmt.Fprintln(s.opts.Out, "Use HELP for help.")
	}
	err := s.read(ctx, &source{in: s.opts.In, name: s.opts.File})
	return !s.failed, err
}

// read executes the statements of one source.
func (s *Shell) read(ctx context.Context, from *source) error {
	s.sources = append(s.sources, from)
	defer func() { s.sources = s.sources[:len(s.sources)-1] }()

	text := &from.text
	for !s.exited {
		s.typed = text.text.String()
		line, err := from.in.Line(s.prompt(text.empty()))
		switch {
		case errors.Is(err, ErrInterrupted):
			text.partial = partial{}
			continue
		case errors.Is(err, io.EOF):
			if rest := text.rest(); rest != "" {
				s.execute(ctx, rest, text.from)
			} else if from.name == "" && s.opts.Terminal {
				fmt.Fprintln(s.opts.Out)
			}
			return nil
		case err != nil:
			return fmt.Errorf("%s:%d: %w", cmp.Or(from.name, "STDIN"), text.line+1, cause(err))
		case text.text.Len()+len(line) > textfile.RecordBytesMax:
			return fmt.Errorf("%s:%d: the statement is longer than the limit of %d bytes; is a quote not closed?",
				cmp.Or(from.name, "STDIN"), text.from, textfile.RecordBytesMax)
		}

		text.add(line)
		for !s.exited && ctx.Err() == nil {
			statement, at, ok := text.next()
			if !ok {
				break
			}
			s.execute(ctx, statement, at)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

func (s *Shell) prompt(fresh bool) string {
	name := "cql"
	if s.keyspace != "" {
		name += ":" + s.keyspace
	}
	if !fresh {
		return strings.Repeat(" ", max(0, len(name)-2)) + "... "
	}
	return name + "> "
}

// execute runs one statement or command, and prints its error, if any.
func (s *Shell) execute(ctx context.Context, text string, line int) {
	ctx, done := s.interruptible(ctx)
	defer done()
	err := checkEncoding(text, line)
	if err == nil {
		err = s.run(ctx, text)
	}
	if err == nil {
		return
	}
	s.failed = true
	if len(s.sources) > 1 && ctx.Err() != nil {
		return // the enclosing SOURCE command reports the interruption
	}
	where := ""
	if name := s.source().name; name != "" {
		where = fmt.Sprintf("%s:%d:", name, line)
	}
	message := errorText(err)
	if s.opts.Color {
		message = colored(red, message)
	}
	fmt.Fprintln(s.opts.Err, where+message)
}

// checkEncoding returns an error if a statement that starts on the given line has invalid bytes.
func checkEncoding(statement string, first int) error {
	for number, line := range textfile.Lines(statement) {
		if bad, ok := errors.AsType[*textfile.InvalidError](textfile.Encoding{}.Check(line)); ok {
			return fmt.Errorf("line %d is not valid %s; save the file as UTF-8", first+number-1, bad.Encoding)
		}
	}
	return nil
}

// interruptible returns a context that Ctrl-C cancels. Statements in a sourced file share the context of the SOURCE
// command.
func (s *Shell) interruptible(ctx context.Context) (context.Context, func()) {
	if s.opts.Interrupts == nil || len(s.sources) > 1 {
		return ctx, func() {}
	}
	for len(s.opts.Interrupts) > 0 {
		<-s.opts.Interrupts // discard interrupts meant for an earlier statement
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.opts.Interrupts:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

func (s *Shell) run(ctx context.Context, text string) error {
	word, rest := firstWord(text)
	if c, ok := commands()[strings.ToUpper(word)]; ok {
		return c.run(s, ctx, strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(rest), ";")))
	}
	return s.statement(ctx, text)
}

// connect opens a new connection and restores the current keyspace.
func (s *Shell) connect(ctx context.Context) error {
	ctx, cancel := withLimit(ctx, s.opts.ConnectTimeout)
	defer cancel()
	conn, err := s.opts.Connect(ctx, s.login)
	if err != nil {
		return err
	}
	if s.keyspace != "" {
		var refused *helenus.Error
		if _, err := conn.Query(ctx, "USE "+quoteName(s.keyspace)); errors.As(err, &refused) {
			s.keyspace = "" // the keyspace has been dropped
		} else if err != nil {
			_ = conn.Close() // report the original error
			return err
		}
	}
	if s.conn != nil {
		_ = s.conn.Close() // The old connection is either broken or logged in as the previous user.
	}
	s.conn = conn
	return nil
}

// send sends a request, reconnecting first if the connection has closed, for example because the node restarted.
func (s *Shell) send(ctx context.Context, r *proto.Request) (*client.Result, error) {
	if err := s.reconnectIfClosed(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := withLimit(ctx, s.opts.RequestTimeout)
	defer cancel()
	return s.conn.Do(ctx, r)
}

func (s *Shell) prepare(ctx context.Context, text string) (*client.Prepared, error) {
	ctx, cancel := withLimit(ctx, s.opts.RequestTimeout)
	defer cancel()
	return s.conn.Prepare(ctx, text, "")
}

// withLimit is context.WithTimeout, except that 0 means no limit.
func withLimit(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if limit == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, limit)
}

func (s *Shell) reconnectIfClosed(ctx context.Context) error {
	if s.conn.Err() == nil {
		return nil
	}
	return s.connect(ctx)
}

func (s *Shell) request(text string) *proto.Request {
	r := s.conn.QueryRequest(text)
	r.Params.Consistency = s.consistency
	r.Params.Serial = s.serial
	r.Params.PageSize = int32(s.pageRows)
	r.Params.Flags |= proto.ParamSerial
	if s.tracing {
		r.Flags |= proto.FlagTracing
	}
	return r
}

// statement sends a CQL statement to the node and prints the result.
func (s *Shell) statement(ctx context.Context, text string) error {
	r := s.request(text)
	result, err := s.send(ctx, r)
	if err != nil {
		return err
	}
	switch result.Kind {
	case proto.ResultSetKeyspace:
		s.keyspace = result.Keyspace
	case proto.ResultSchemaChange:
		s.afterSchemaChange(ctx)
	case proto.ResultRows:
		if err := s.showRows(ctx, r, result, reads(text)); err != nil {
			return err
		}
	}
	if len(result.Warnings) > 0 {
		fmt.Fprintln(s.opts.Out, "\nWarnings :")
		for _, warning := range result.Warnings {
			fmt.Fprintln(s.opts.Out, escape.Line(warning))
		}
		fmt.Fprintln(s.opts.Out)
	}
	if result.HasTracing {
		return s.showTrace(ctx, result.Tracing)
	}
	return nil
}

// afterSchemaChange waits for the other nodes. It only warns if they lag, because the change itself has succeeded.
func (s *Shell) afterSchemaChange(ctx context.Context) {
	s.names.forget()
	ctx, cancel := context.WithTimeout(ctx, 2*agreementMax) // in case the node stops responding
	defer cancel()
	if err := awaitSchemaAgreement(ctx, s.conn); err != nil {
		fmt.Fprintln(s.opts.Err, "Warning: cannot confirm schema agreement:", escape.Line(err.Error()))
	}
}

// reads reports whether a statement is a SELECT or LIST, after whose result the shell prints the number of rows. Other
// statements return a row only to say whether a lightweight transaction was applied.
func reads(text string) bool {
	word, _ := firstWord(text)
	return strings.EqualFold(word, "SELECT") || strings.EqualFold(word, "LIST")
}

// out returns the writer for query results.
func (s *Shell) out() io.Writer {
	if s.capture != nil {
		return s.capture
	}
	return s.opts.Out
}

func (s *Shell) endCapture() {
	if s.capture != nil {
		if err := s.capture.Close(); err != nil {
			fmt.Fprintln(s.opts.Err, err)
		}
		s.capture = nil
	}
}

// quoteName returns name as a quoted CQL identifier.
func quoteName(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// Lines is a source of input lines.
type Lines interface {
	// Line returns the next line, with its line end if the input has those. It returns io.EOF at the end of the input,
	// and ErrInterrupted if the user discards the statement.
	Line(prompt string) (string, error)
}

// ErrInterrupted is returned by Lines when the user presses Ctrl-C at the prompt.
var ErrInterrupted = errors.New("interrupted")

// Text returns a Lines that reads from text.
func Text(text []byte) Lines { return Stream(bytes.NewReader(text)) }

// Stream returns a Lines that reads a file or a pipe as its lines are needed.
func Stream(r io.Reader) Lines { return stream{textfile.NewLineReader(r, textfile.Encoding{})} }

type stream struct{ lines *textfile.LineReader }

// Line implements Lines.
func (s stream) Line(string) (string, error) { return s.lines.Next() }

// ExpandHome replaces the ~ at the start of a file name with home, if that is known.
func ExpandHome(name, home string) string {
	if rest, ok := strings.CutPrefix(name, "~/"); ok && home != "" {
		return filepath.Join(home, rest)
	}
	return name
}
