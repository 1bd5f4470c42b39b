package history

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
)

const (
	// levelBytesMax bounds the records of each level. The levels have separate queues, so that routine messages
	// cannot displace an error.
	levelBytesMax = 256 << 10
	// valueBytesMax is enough for the top of a stack trace.
	valueBytesMax = 4 << 10
	// recordOverhead and fieldOverhead approximate the memory of a record and a field, apart from their text.
	recordOverhead, fieldOverhead = 96, 32
)

var (
	// privateKeys are the log fields that hold row data, or who did what. Their values are never stored.
	privateKeys = []string{"statement", "key", "token", "record"}
	// publicKeys are the fields that only name an object. The others need the level Administer, because the text of
	// an error may quote anything.
	publicKeys = []string{"address", "host_id", "node", "nodes", "peer", "keyspace", "table", "view", "index", "file",
		"dir", "kind", "setting", "expires", "epoch"}
	logLevels = [...]slog.Level{slog.LevelInfo, slog.LevelWarn, slog.LevelError}
)

// Logs keeps a node's most recent log records in memory, except those for debugging. The zero value is ready to use.
type Logs struct {
	mu     checked.Mutex // guards the fields below
	queues [len(logLevels)]struct {
		records []report.LogRecord // oldest first
		bytes   int
	}
}

// Tee returns a handler that stores each record in l and passes it on to next.
func (l *Logs) Tee(next slog.Handler) slog.Handler { return &tee{Handler: next, logs: l} }

type tee struct {
	slog.Handler
	logs   *Logs
	fields []report.LogField // from WithAttrs
}

// Handle implements slog.Handler.
func (t *tee) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo {
		fields := append(make([]report.LogField, 0, len(t.fields)+r.NumAttrs()), t.fields...)
		r.Attrs(func(a slog.Attr) bool {
			fields = appendField(fields, a)
			return true
		})
		t.logs.add(r.Level, report.LogRecord{Time: r.Time.UTC(), Message: shorten(r.Message, valueBytesMax),
			Fields: fields})
	}
	return t.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (t *tee) WithAttrs(attrs []slog.Attr) slog.Handler {
	fields := slices.Clone(t.fields)
	for _, a := range attrs {
		fields = appendField(fields, a)
	}
	return &tee{t.Handler.WithAttrs(attrs), t.logs, fields}
}

// WithGroup implements slog.Handler. Stored fields are not qualified by their group.
func (t *tee) WithGroup(name string) slog.Handler {
	return &tee{t.Handler.WithGroup(name), t.logs, t.fields}
}

func appendField(fields []report.LogField, a slog.Attr) []report.LogField {
	switch v := a.Value.Resolve(); {
	case v.Kind() == slog.KindGroup:
		for _, member := range v.Group() {
			fields = appendField(fields, member)
		}
		return fields
	case slices.Contains(privateKeys, a.Key):
		return append(fields, report.LogField{Key: a.Key, Value: "(removed)"})
	default:
		return append(fields, report.LogField{Key: a.Key, Value: shorten(withoutValues(v), valueBytesMax)})
	}
}

// withoutValues formats a field, except for the message of an error about a client's statement. Those messages are
// Cassandra's, and many of them repeat a value.
func withoutValues(v slog.Value) string {
	var rejected *helenus.Error
	if err, _ := v.Any().(error); errors.As(err, &rejected) && rejected.Message != "" && slices.Contains(
		[]helenus.ErrorCode{helenus.CodeSyntax, helenus.CodeInvalid, helenus.CodeFunctionFailure}, rejected.Code) {
		return strings.ReplaceAll(v.String(), rejected.Message, "invalid request (removed)")
	}
	return v.String()
}

// shorten cuts text after about bytesMax bytes. The result never keeps a longer string alive.
func shorten(text string, bytesMax int) string {
	if len(text) <= bytesMax {
		return strings.Clone(text)
	}
	return strings.ToValidUTF8(text[:bytesMax], "") + "…"
}

func recordBytes(r *report.LogRecord) int {
	n := recordOverhead + len(r.Message)
	for _, f := range r.Fields {
		n += fieldOverhead + len(f.Key) + len(f.Value)
	}
	return n
}

func (l *Logs) add(level slog.Level, r report.LogRecord) {
	i := len(logLevels) - 1
	for level < logLevels[i] {
		i--
	}
	r.Level = logLevels[i].String()
	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[i]
	q.records, q.bytes = append(q.records, r), q.bytes+recordBytes(&r)
	for q.bytes > levelBytesMax {
		q.bytes -= recordBytes(&q.records[0])
		q.records[0], q.records = report.LogRecord{}, q.records[1:]
	}
}

// Handlers returns the operation that lists the records.
func (l *Logs) Handlers() operation.Handlers { return operation.Handlers{operation.Logs.By(l.list)} }

func (l *Logs) list(ctx context.Context, q report.LogsRequest) (report.Logs, error) {
	return l.Records(q, operation.CallerOf(ctx).Level), nil
}

// Records returns the records, oldest first, with the fields that a caller of the given access level may see.
func (l *Logs) Records(q report.LogsRequest, access operation.Level) report.Logs {
	out := report.Logs{Records: []report.LogRecord{}}
	l.mu.Lock()
	for i, level := range logLevels {
		if !q.Problems || level >= slog.LevelWarn {
			out.Records = append(out.Records, newest(l.queues[i].records, q.Limit)...)
		}
	}
	l.mu.Unlock()
	slices.SortStableFunc(out.Records, func(a, b report.LogRecord) int { return a.Time.Compare(b.Time) })
	if access < operation.Administer {
		for i := range out.Records {
			r := &out.Records[i]
			shown := slices.DeleteFunc(slices.Clone(r.Fields),
				func(f report.LogField) bool { return !slices.Contains(publicKeys, f.Key) })
			r.Fields, r.Withheld = shown, len(shown) < len(r.Fields)
		}
	}
	return out
}

// newest returns the last limit elements, or all of them if limit is not positive.
func newest[T any](all []T, limit int) []T {
	if limit <= 0 || limit >= len(all) {
		return all
	}
	return all[len(all)-limit:]
}
