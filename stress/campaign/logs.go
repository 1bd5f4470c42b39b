package campaign

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/report"
)

// logs manages a campaign's log and report files. A write error does not stop the load; it is reported at the end.
type logs struct {
	settings *classic.Settings
	env      Env
	text     io.Writer
	hdr      *report.HDR
	files    []io.Closer
	errs     []error
	runs     []*report.Series
	// unwritten holds the errors from the latest attempt to write the reports.
	unwritten []error
	gauge     *report.Gauge
}

func openLogs(s *classic.Settings, env Env) (*logs, error) {
	l := &logs{settings: s, env: env, text: env.Out}
	create := func(option, name string) (io.Writer, error) {
		f, err := env.Create(name)
		if err != nil {
			return nil, fmt.Errorf("%s%s: %w", option, name, err)
		}
		l.files = append(l.files, f)
		return f, nil
	}

	if s.Log.File != "" {
		f, err := create("-log file=", s.Log.File)
		if err != nil {
			return nil, err
		}
		l.text = &teeWriter{out: env.Out, file: f, name: s.Log.File}
	}

	if s.Log.HDR != "" {
		f, err := create("-log hdrfile=", s.Log.HDR)
		if err != nil {
			return nil, err
		}
		l.hdr = report.NewHDR(f, env.Now())
	}

	if s.Own.Prometheus != "" {
		l.gauge = new(report.Gauge)
		served, err := env.Serve(s.Own.Prometheus, l.gauge)
		if err != nil {
			return nil, fmt.Errorf("--prometheus %s: %w", s.Own.Prometheus, err)
		}
		l.files = append(l.files, served)
	}
	return l, nil
}

// teeWriter writes to the terminal and to a log file. If writing to the file fails, it keeps the error for later and
// continues with the terminal alone.
type teeWriter struct {
	out, file io.Writer
	name      string
	err       error
}

func (w *teeWriter) Write(p []byte) (int, error) {
	if w.err == nil {
		_, w.err = w.file.Write(p)
	}
	return w.out.Write(p)
}

// lockedWriter lets the load and the --during command print at the same time.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

func (l *logs) interval(now time.Time, i stress.Interval) {
	if l.gauge != nil {
		l.gauge.Set(i)
	}
	if l.hdr != nil {
		l.hdr.Add(now, i.Span, i.Kinds)
	}
}

// result adds a finished run and rewrites the reports, which cover all runs so far.
func (l *logs) result(series *report.Series) {
	l.runs = append(l.runs, series)
	l.reports()
	if g := &l.settings.Graph; g.File != "" {
		if err := l.graph(g, series); err != nil {
			l.errs = append(l.errs, fmt.Errorf("-graph file=%s: %w", g.File, err))
		}
	}
}

// reports writes the --json, --csv and --html files.
func (l *logs) reports() {
	own := &l.settings.Own
	l.unwritten = nil
	for _, f := range []struct {
		option, name string
		write        func(io.Writer, []*report.Series) error
	}{{"--json ", own.JSON, report.JSON}, {"--csv ", own.CSV, report.CSV}, {"--html ", own.HTML, report.HTML}} {
		if f.name == "" {
			continue
		}
		if err := l.write(f.name, f.write); err != nil {
			l.unwritten = append(l.unwritten, fmt.Errorf("%s%s: %w", f.option, f.name, err))
		}
	}
}

func (l *logs) write(name string, write func(io.Writer, []*report.Series) error) error {
	f, err := l.env.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f, l.runs), f.Close())
}

// graph adds a run to the -graph page, keeping the runs already in it.
func (l *logs) graph(g *classic.Graph, series *report.Series) error {
	var runs []*report.Series
	if old, err := l.env.Read(g.File); err == nil {
		if runs, err = report.Runs(old); err != nil {
			return err
		}
	}
	named := *series
	named.Name, named.Title = g.Revision, g.Title
	if g.Operation != "" {
		named.Name += ", " + g.Operation
	}
	f, err := l.env.Create(g.File)
	if err != nil {
		return err
	}
	return errors.Join(report.HTML(f, append(runs, &named)), f.Close())
}

// end closes the files, and returns their errors joined with loadErr. If there are file errors and loadErr is
// ErrFailed, it returns only the file errors. Callers print nothing for an error that matches ErrFailed, so joining the
// two would hide the file errors.
func (l *logs) end(loadErr error) error {
	closeErr := l.close()
	if closeErr != nil && errors.Is(loadErr, ErrFailed) {
		return closeErr
	}
	return errors.Join(loadErr, closeErr)
}

// failure returns the errors of the files so far.
func (l *logs) failure() error {
	errs := slices.Clone(l.errs)
	if b, ok := l.text.(*teeWriter); ok && b.err != nil {
		errs = append(errs, fmt.Errorf("-log file=%s: %w", b.name, b.err))
	}
	if l.hdr != nil && l.hdr.Err() != nil {
		errs = append(errs, fmt.Errorf("-log hdrfile=%s: %w", l.settings.Log.HDR, l.hdr.Err()))
	}
	return errors.Join(append(errs, l.unwritten...)...)
}

func (l *logs) close() error {
	for _, f := range l.files {
		l.errs = append(l.errs, f.Close())
	}
	l.files = nil
	return l.failure()
}
