package history

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// Statements are aggregated by text and sorted by total time. Memory and logging are bounded.
func TestSlow(t *testing.T) {
	var log bytes.Buffer
	now := time.Unix(1_800_000_000, 0)
	s := NewSlow(func() time.Time { return now }, slog.New(slog.NewTextHandler(&log, nil)))
	for i := range 3 {
		s.Note("ks", "t", "SELECT", fmt.Sprint("client", i), time.Duration(i+1)*time.Second)
	}
	s.Note("ks", "t", strings.Repeat("x", 2*statementBytesMax), "other", time.Minute)
	got := s.Statements().Statements
	if len(got) != 2 || got[0].LongestMicros != 60_000_000 || len(got[0].Statement) > statementBytesMax+len("…") {
		t.Errorf("slow statements = %+v, want 2, the first lasting 1m and truncated to %d bytes",
			got, statementBytesMax)
	} else if one := got[1]; one.Count != 3 || one.TotalMicros != 6_000_000 || one.LongestMicros != 3_000_000 ||
		one.Client != "client2" || one.Table != "t" {
		t.Errorf("repeated statement = %+v, want 3 runs on table t, 6s in total, the longest 3s, from client2", one)
	}
	if lines := strings.Count(log.String(), "\n"); lines != 1 {
		t.Errorf("%d lines in the log\n%s", lines, log.String())
	}
	now = now.Add(slowPause)
	for i := range 2 * statementsMax {
		now = now.Add(time.Millisecond)
		s.Note("ks", "t", fmt.Sprint("SELECT ", i), "client", time.Second)
	}
	if got := s.Statements().Statements; len(got) != statementsMax || len(s.known) != statementsMax {
		t.Errorf("%d statements are kept", len(got))
	}
	if !strings.Contains(log.String(), "suppressed=3") {
		t.Errorf("log lacks \"suppressed=3\":\n%s", log.String())
	}
	now = now.Add(statementAge)
	if len(s.Statements().Statements) != 0 {
		t.Error("what was slow long ago is still shown")
	}
}
