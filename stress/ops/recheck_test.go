package ops

import (
	"errors"
	"testing"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/stress"
)

// TestRecheck checks that a row is stale if a read at ALL finds it and lost if not, and keeps its first verdict if that
// read fails.
func TestRecheck(t *testing.T) {
	lost := stress.OpResult{Err: &stress.Mismatch{Kind: stress.Lost, Text: "no row 7"}}
	corrupt := stress.OpResult{Err: &stress.Mismatch{Kind: stress.Corrupt, Text: "other values"}}
	broken := errors.New("a torn answer")
	request := &proto.Request{}
	request.Params.Consistency = helenus.One
	for _, c := range []struct {
		name          string
		first, second stress.OpResult
		want          string
		kind          stress.MismatchKind
	}{
		{"stale", lost, stress.OpResult{Rows: 1}, "no row 7; a read at ALL was correct", stress.Stale},
		{"lost", lost, lost, "no row 7", stress.Lost},
		{"another fault", lost, corrupt, "other values", stress.Corrupt},
		{"a torn second answer", corrupt, stress.OpResult{Err: broken}, "other values", stress.Corrupt},
	} {
		var d recheck
		again := d.handle(request, c.first)
		if again.Next == nil || again.Next.Params.Consistency != helenus.All ||
			request.Params.Consistency != helenus.One {
			t.Fatalf("%s: %+v", c.name, again)
		}
		if err := d.failed(errors.New("unavailable")); err != d.found { //nolint:errorlint // the same one
			t.Errorf("%s: %v", c.name, err)
		}
		var m *stress.Mismatch
		if got := d.handle(again.Next, c.second); !errors.As(got.Err, &m) || m.Text != c.want || m.Kind != c.kind {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
	var d recheck
	if got := d.handle(request, stress.OpResult{Rows: 3}); got.Rows != 3 || got.Next != nil ||
		!errors.Is(d.failed(broken), broken) {
		t.Errorf("a correct response: %+v", got)
	}
	request.Params.Consistency = helenus.All
	if got := d.handle(request, lost); got.Next != nil || got.Err != lost.Err { //nolint:errorlint // the same one
		t.Errorf("asked of all at once: %+v", got)
	}
}
