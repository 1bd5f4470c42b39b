package liveconfig

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// The components whose log level can be set separately. The names are the same as in nodetool setlogginglevel.
const (
	LogRoot       = "ROOT"       // the default for the other components
	LogCompaction = "compaction" // the store: flushes, compactions, the commit log
	LogCQL        = "cql"        // clients and their statements
	LogRing       = "ring"       // gossip, metadata, internode messages, repair
	LogHints      = "hints"      // hinted handoff
	LogAdmin      = "admin"      // the admin API and jobs
)

var logComponents = [...]string{LogRoot, LogCompaction, LogCQL, LogRing, LogHints, LogAdmin}

// Loggers creates the logger of each component, and holds the levels that operators have set.
type Loggers struct {
	base  slog.Handler
	byNum [len(logComponents)]atomic.Pointer[slog.Level] // parallel to logComponents; nil: not set

	errors atomic.Int64 // errors logged; "Exceptions" in nodetool info
}

// For returns the logger of a component, such as LogRing.
func (l *Loggers) For(component string) *slog.Logger {
	return slog.New(&leveled{Handler: l.base, levels: l, component: slices.Index(logComponents[:], component)})
}

// leveled filters records by the level of its component. If that level is not set, it uses the level of LogRoot, and
// failing that, the base handler's level.
type leveled struct {
	slog.Handler
	levels    *Loggers
	component int
}

// Enabled implements slog.Handler.
func (l *leveled) Enabled(ctx context.Context, level slog.Level) bool {
	for _, i := range []int{l.component, 0} {
		if set := l.levels.byNum[i].Load(); set != nil {
			return level >= *set
		}
	}
	return l.Handler.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (l *leveled) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelError {
		l.levels.errors.Add(1)
	}
	return l.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (l *leveled) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &leveled{l.Handler.WithAttrs(attrs), l.levels, l.component}
}

// WithGroup implements slog.Handler.
func (l *leveled) WithGroup(name string) slog.Handler {
	return &leveled{l.Handler.WithGroup(name), l.levels, l.component}
}

// logOff is higher than any level that is logged.
const logOff = slog.LevelError + 4

// levelNames maps Logback's level names to slog's, which has fewer.
var levelNames = map[string]slog.Level{
	"ALL":   slog.LevelDebug,
	"TRACE": slog.LevelDebug,
	"DEBUG": slog.LevelDebug,
	"INFO":  slog.LevelInfo,
	"WARN":  slog.LevelWarn,
	"ERROR": slog.LevelError,
	"OFF":   logOff,
}

func (l *Loggers) logLevels(ctx context.Context, _ report.Empty) (report.LogLevels, error) {
	var out report.LogLevels
	for i, name := range logComponents {
		set := l.byNum[i].Load()
		if set == nil && i > 0 {
			continue
		}
		if set == nil {
			set = new(slog.Level)
			for _, level := range []slog.Level{slog.LevelError, slog.LevelWarn, slog.LevelInfo, slog.LevelDebug} {
				if l.base.Enabled(ctx, level) {
					*set = level
				}
			}
		}
		text := set.String()
		if *set == logOff {
			text = "OFF"
		}
		out.Levels = append(out.Levels, report.LogLevel{Component: name, Level: text})
	}
	return out, nil
}

// setLogLevel sets the level of one component. An empty level resets the component; an empty request resets all.
func (l *Loggers) setLogLevel(ctx context.Context, r report.LogLevel) (report.LogLevels, error) {
	var level *slog.Level
	if r.Level != "" {
		known, ok := levelNames[strings.ToUpper(r.Level)]
		if !ok {
			return report.LogLevels{}, report.Errorf(report.Invalid,
				"unknown log level %s: use DEBUG, INFO, WARN, ERROR or OFF", r.Level)
		}
		level = &known
	}
	if r.Component == "" && level == nil {
		for i := range l.byNum {
			l.byNum[i].Store(nil)
		}
		return l.logLevels(ctx, report.Empty{})
	}
	at := slices.IndexFunc(logComponents[:], func(name string) bool { return strings.EqualFold(name, r.Component) })
	if at < 0 {
		return report.LogLevels{}, report.Errorf(report.NotFound, "unknown log component %s: use one of %s",
			r.Component, strings.Join(logComponents[:], ", "))
	}
	l.byNum[at].Store(level)
	return l.logLevels(ctx, report.Empty{})
}

// NewLoggers returns Loggers that write to base.
func NewLoggers(base slog.Handler) *Loggers { return &Loggers{base: base} }

// Errors returns the number of errors logged since startup.
func (l *Loggers) Errors() int64 { return l.errors.Load() }

// Handlers returns the operations that show and change log levels.
func (l *Loggers) Handlers() operation.Handlers {
	return operation.Handlers{operation.GetLoggingLevels.By(l.logLevels), operation.SetLoggingLevel.By(l.setLogLevel)}
}
