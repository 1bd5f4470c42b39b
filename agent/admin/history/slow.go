package history

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
)

const (
	// statementsMax and statementBytesMax bound the stored text to 100 KiB.
	statementsMax, statementBytesMax = 100, 1 << 10
	// statementAge is how long a statement stays listed after its last slow execution.
	statementAge = longStep * longCount
	// slowPause is the minimum time between log lines about slow statements.
	slowPause = 5 * time.Second
)

// Slow aggregates slow statements by table and text.
type Slow struct {
	now func() time.Time
	log *slog.Logger

	mu     checked.Mutex // guards the fields below
	known  map[statementKey]*report.SlowStatement
	logged time.Time // the time of the last log line
	silent int       // slow executions not logged since then
}

type statementKey struct{ table, text string }

// NewSlow returns an empty Slow.
func NewSlow(now func() time.Time, log *slog.Logger) *Slow {
	return &Slow{now: now, log: log, known: map[statementKey]*report.SlowStatement{}}
}

// Note records one slow execution of a statement.
func (s *Slow) Note(keyspace, table, text, client string, took time.Duration) {
	if len(text) > statementBytesMax {
		text = text[:statementBytesMax] + "…"
	}
	now, key := s.now(), statementKey{keyspace + "." + table, text}
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.known[key]
	if one == nil {
		if len(s.known) >= statementsMax {
			s.forgetLocked()
		}
		one = &report.SlowStatement{Statement: text, Keyspace: keyspace, Table: table}
		s.known[key] = one
	}
	one.Count++
	one.TotalMicros += took.Microseconds()
	one.LongestMicros = max(one.LongestMicros, took.Microseconds())
	one.Last, one.Client = now.UTC(), client
	if now.Sub(s.logged) < slowPause {
		s.silent++
		return
	}
	s.log.Info("slow statement", "took", took.Round(time.Millisecond), "table", key.table, "statement", text,
		"client", client, "suppressed", s.silent)
	s.logged, s.silent = now, 0
}

// forgetLocked evicts the statement that was least recently slow.
func (s *Slow) forgetLocked() {
	var oldest statementKey
	for key, one := range s.known {
		if first := s.known[oldest]; first == nil || one.Last.Before(first.Last) {
			oldest = key
		}
	}
	delete(s.known, oldest)
}

// Handlers returns the operation that lists slow statements. Their literals are row data, so only callers with the
// level Administer get the text.
func (s *Slow) Handlers() operation.Handlers {
	return operation.Handlers{operation.SlowStatements.By(func(ctx context.Context,
		_ report.Empty) (report.SlowStatements,
		error) {
		out := s.Statements()
		if operation.CallerOf(ctx).Level < operation.Administer {
			for i := range out.Statements {
				out.Statements[i].Statement = "(the text needs the access level administer)"
			}
		}
		return out, nil
	})}
}

// Statements returns the recent slow statements, by descending total time.
func (s *Slow) Statements() report.SlowStatements {
	out := report.SlowStatements{Statements: []report.SlowStatement{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.known {
		if s.now().Sub(one.Last) < statementAge {
			out.Statements = append(out.Statements, *one)
		}
	}
	slices.SortFunc(out.Statements, func(a, b report.SlowStatement) int {
		return cmp.Or(cmp.Compare(b.TotalMicros, a.TotalMicros), cmp.Compare(a.Statement, b.Statement),
			cmp.Compare(a.Table, b.Table))
	})
	return out
}
