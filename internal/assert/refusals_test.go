package assert_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"helenus/internal/assert"
)

func TestRefusals(t *testing.T) {
	var log bytes.Buffer
	r := &assert.Refusals{Log: slog.New(slog.NewTextHandler(&log, nil))}
	if err := r.Check(assert.Cleanup, nil); err != nil {
		t.Errorf("a step without a violation was refused: %v", err)
	}
	for _, counter := range []*assert.Refusals{r, r, nil} {
		err := counter.Check(assert.Cleanup, errors.New("wrong"), "table", "ks.t")
		if refused, ok := errors.AsType[*assert.RefusedError](err); !ok || refused.Step != assert.Cleanup {
			t.Errorf("got %v, want a refused cleanup", err)
		}
	}
	if cleanups, hints := r.Count(assert.Cleanup), r.Count(assert.DiscardHint); cleanups != 2 || hints != 0 {
		t.Errorf("counted %d cleanups and %d hints, want 2 and 0", cleanups, hints)
	}
	if want := "step=cleanup error=wrong total=1 table=ks.t"; !strings.Contains(log.String(), want) {
		t.Errorf("logged %q, want %q in it", log.String(), want)
	}
}
