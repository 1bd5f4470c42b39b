package daemon

import (
	"log/slog"
	"strings"
	"testing"

	"helenus/agent/config"
	"helenus/internal/escape"
)

func TestLogEscapesControlCharacters(t *testing.T) {
	for _, cfg := range []config.Config{{}, {LogFormat: config.LogJSON}} {
		var out strings.Builder
		slog.New(logHandler(&out, cfg)).Info("connected", "driver", "\x1b[2J\u009b2J\u202e\nforged", "role", "\x7f")
		if line := strings.TrimSuffix(out.String(), "\n"); escape.Line(line) != line {
			t.Errorf("log line = %q, want its control characters escaped", line)
		}
	}
}
