package cqlshell

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/escape"
)

// command is a command that the shell handles itself, such as CONSISTENCY, instead of sending it to the node as CQL.
type command struct {
	usage, about string
	run          func(s *Shell, ctx context.Context, argument string) error
	// long is set if the command may span lines and ends at a semicolon. Other commands end with their line.
	long bool
}

// commands returns the shell commands by keyword. Aliases have no usage.
func commands() map[string]command {
	return map[string]command{
		"HELP": {usage: "HELP [command]", about: "List the shell commands, or describe one", run: (*Shell).help},
		"?":    {run: (*Shell).help},
		"EXIT": {usage: "EXIT, QUIT", about: "Exit the shell", run: (*Shell).exit},
		"QUIT": {run: (*Shell).exit},
		"CONSISTENCY": {
			usage: "CONSISTENCY [level]",
			about: "Show or set the consistency level",
			run:   (*Shell).setConsistency,
		},
		"SERIAL": {
			usage: "SERIAL CONSISTENCY [level]",
			about: "Show or set the serial consistency level for LWTs",
			run:   (*Shell).setSerial,
		},
		"TRACING": {usage: "TRACING [ON|OFF]", about: "Enable or disable query tracing", run: (*Shell).setTracing},
		"EXPAND": {
			usage: "EXPAND [ON|OFF]",
			about: "Print rows vertically, one column per line",
			run:   (*Shell).setExpand,
		},
		"PAGING": {
			usage: "PAGING [ON|OFF|rows]",
			about: "Enable or disable paging, or set the page size",
			run:   (*Shell).setPaging,
		},
		"SOURCE": {usage: "SOURCE 'file'", about: "Execute the statements in a file", run: (*Shell).runFile},
		"CAPTURE": {
			usage: "CAPTURE ['file'|OFF]",
			about: "Append query results to a file",
			run:   (*Shell).setCapture,
		},
		"SHOW": {
			usage: "SHOW VERSION|HOST|SESSION id",
			about: "Show versions, the connected node, or a trace",
			run:   (*Shell).show,
		},
		"LOGIN": {usage: "LOGIN name ['password']", about: "Log in as another role", run: (*Shell).logIn},
		"CLEAR": {usage: "CLEAR, CLS", about: "Clear the screen", run: (*Shell).clear},
		"CLS":   {run: (*Shell).clear},
		"DESCRIBE": {
			usage: "DESCRIBE [name|KEYSPACES|TABLES|CLUSTER|SCHEMA|...]",
			about: "Print schema definitions as CQL",
			run:   (*Shell).describe,
		},
		"DESC": {run: (*Shell).describe},
		"COPY": {
			usage: "COPY table [(columns)] TO|FROM 'file' [WITH ...];",
			about: "Export rows to a CSV file, or import them",
			run:   (*Shell).copyData,
			long:  true,
		},
	}
}

// improper returns cqlsh's error for a malformed command.
func improper(name string) error {
	return fmt.Errorf("Improper %s command.", name) //nolint:staticcheck // cqlsh's text
}

func (s *Shell) help(_ context.Context, about string) error {
	out := s.opts.Out
	about = strings.ToUpper(strings.TrimSpace(about))
	if c, ok := commands()[about]; ok && c.usage != "" {
		fmt.Fprintf(out, "\n%s\n    %s\n\n", c.usage, c.about)
		return nil
	}
	if about != "" {
		return fmt.Errorf("no help for %s; for CQL statements, "+
			"see https://cassandra.apache.org/doc/latest/cassandra/developing/cql/", about)
	}
	fmt.Fprint(out, "\nShell commands:\n\n")
	all := commands()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if c := all[name]; c.usage != "" {
			fmt.Fprintf(out, "  %-52s %s\n", c.usage, c.about)
		}
	}
	fmt.Fprint(out, "\nAll other input is CQL. End each statement with a semicolon.\n"+
		"Tab completes keywords and names, Ctrl-R searches the history, and Ctrl-C cancels.\n\n")
	return nil
}

func (s *Shell) exit(context.Context, string) error {
	s.exited = true
	return nil
}

func (s *Shell) setConsistency(_ context.Context, level string) error {
	return s.setLevel("consistency level", "CONSISTENCY", level, &s.consistency,
		func(helenus.Consistency) bool { return true })
}

func (s *Shell) setSerial(_ context.Context, rest string) error {
	word, level := firstWord(rest)
	if !strings.EqualFold(word, "CONSISTENCY") {
		return improper("SERIAL CONSISTENCY")
	}
	return s.setLevel("serial consistency level", "SERIAL CONSISTENCY", strings.TrimSpace(level), &s.serial,
		helenus.Consistency.IsSerial)
}

func (s *Shell) setLevel(
	what, command, text string, to *helenus.Consistency, may func(helenus.Consistency) bool,
) error {
	if text == "" {
		fmt.Fprintf(s.opts.Out, "Current %s is %s.\n", what, *to)
		return nil
	}
	level, err := helenus.ParseConsistency(text)
	if err != nil || !may(level) {
		return improper(command)
	}
	*to = level
	fmt.Fprintf(s.opts.Out, "%s set to %s.\n", strings.ToUpper(what[:1])+what[1:], level)
	return nil
}

// onOff implements a command such as TRACING, which sets *to from the argument ON or OFF. Without an argument, it
// prints the current value.
func (s *Shell) onOff(name, argument string, to *bool) error {
	switch strings.ToUpper(argument) {
	case "":
		fmt.Fprintf(s.opts.Out, "%s is %s\n", name, onOrOff(*to))
		return nil
	case "ON":
		*to = true
	case "OFF":
		*to = false
	default:
		return improper(name)
	}
	fmt.Fprintf(s.opts.Out, "%s set to %s\n", name, onOrOff(*to))
	return nil
}

func onOrOff(on bool) string {
	if on {
		return "ON"
	}
	return "OFF"
}

func (s *Shell) setTracing(_ context.Context, argument string) error {
	return s.onOff("TRACING", argument, &s.tracing)
}

func (s *Shell) setExpand(_ context.Context, argument string) error {
	return s.onOff("EXPAND", argument, &s.expand)
}

func (s *Shell) setPaging(_ context.Context, argument string) error {
	if n, err := strconv.Atoi(argument); err == nil {
		if n < 1 || n > 1<<20 {
			return improper("PAGING")
		}
		s.pageRows = n
		fmt.Fprintf(s.opts.Out, "Page size: %d\n", n)
		return nil
	}
	on := s.pageRows > 0
	if err := s.onOff("PAGING", argument, &on); err != nil {
		return err
	}
	if !on {
		s.pageRows = 0
		return nil
	}
	s.pageRows = pageRows
	fmt.Fprintf(s.opts.Out, "Page size: %d\n", s.pageRows)
	return nil
}

// sourcesMax limits the nesting of SOURCE commands.
const sourcesMax = 16

func (s *Shell) runFile(ctx context.Context, argument string) error {
	name := unquote(argument)
	if name == "" {
		return improper("SOURCE")
	}
	if len(s.sources) > sourcesMax {
		return fmt.Errorf("%s: SOURCE commands are nested more than %d deep", name, sourcesMax)
	}
	f, err := os.Open(ExpandHome(name, s.opts.Home))
	if err != nil {
		return fmt.Errorf("Could not open '%s': %w", name, cause(err)) //nolint:staticcheck // cqlsh's text
	}
	defer f.Close()
	return s.read(ctx, &source{in: Stream(f), name: name})
}

// cause strips the operation and path from a file error.
func cause(err error) error {
	var path *fs.PathError
	if errors.As(err, &path) {
		return path.Err
	}
	return err
}

func (s *Shell) setCapture(_ context.Context, argument string) error {
	switch {
	case argument == "" && s.capture == nil:
		fmt.Fprintln(s.opts.Out, "Currently not capturing query output.")
	case argument == "":
		fmt.Fprintf(s.opts.Out, "Currently capturing query output to '%s'.\n", s.capture.Name())
	case strings.EqualFold(argument, "OFF"):
		s.endCapture()
	case s.capture != nil:
		return fmt.Errorf("Already capturing output to '%s'. Use CAPTURE OFF to disable.",
			s.capture.Name()) //nolint:staticcheck // cqlsh's text
	default:
		name := unquote(argument)
		f, err := os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return fmt.Errorf("Could not open '%s' for append: %w", name,
				cause(err)) //nolint:staticcheck // cqlsh's text
		}
		s.capture = f
		fmt.Fprintf(s.opts.Out, "Now capturing query output to '%s'.\n", name)
	}
	return nil
}

func (s *Shell) logIn(ctx context.Context, argument string) error {
	word, rest := firstWord(argument)
	if strings.HasPrefix(argument, "'") {
		word, rest, _ = strings.Cut(argument[1:], "'")
	}
	if word == "" {
		return improper("LOGIN")
	}
	before := s.login
	s.login = Login{word, unquote(strings.TrimSpace(rest))}
	if err := s.connect(ctx); err != nil {
		s.login = before
		return err
	}
	return nil
}

// clearScreen is the ANSI sequence that clears the terminal.
const clearScreen = "\x1b[H\x1b[2J"

func (s *Shell) clear(context.Context, string) error {
	if s.opts.Terminal {
		fmt.Fprint(escape.Raw(s.opts.Out), clearScreen)
	}
	return nil
}

// unquote returns the value of a CQL string literal. Other text is returned unchanged.
func unquote(text string) string {
	if n := len(text); n > 1 && text[0] == '\'' && text[n-1] == '\'' {
		return strings.ReplaceAll(text[1:n-1], "''", "'")
	}
	return text
}
