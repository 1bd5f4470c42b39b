package nodetool

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// TestTopologyPreviewsAndErrors uses a node that supports only read-only operations.
func TestTopologyPreviewsAndErrors(t *testing.T) {
	free := int64(10 << 30)
	preview := report.Preview{Bytes: 1 << 30, Seconds: 40,
		Receivers: []report.Receiver{{Address: "a", Ranges: 1, Bytes: 1 << 30, FreeBytes: &free,
			ReserveBytes: 2 << 30}, {Address: "b", Bytes: 11 << 30, FreeBytes: &free, ReclaimableBytes: 3 << 30}}}
	node := operation.Handlers{
		operation.Movement.By(func(context.Context, report.Empty) (report.DataMovement, error) {
			return report.DataMovement{Phase: "copying", Leaving: []string{"10.0.0.7"}}, nil
		}),
		operation.Preview.By(func(context.Context, report.PreviewRequest) (report.Preview, error) {
			return preview, nil
		}),
		operation.RebuildPlan.By(func(context.Context, report.RebuildRequest) (report.Preview, error) {
			return preview, nil
		}),
		operation.JoinPlan.By(func(_ context.Context, r report.JoinRequest) (report.Preview, error) {
			return report.Preview{Receivers: []report.Receiver{{Address: strings.Join(r.Racks, "+")}}}, nil
		}),
		operation.AddDatacenterPlan.By(func(_ context.Context, r report.DatacenterRequest) (report.Preview, error) {
			return report.Preview{Seconds: 9, AssumedBytesPerSec: 100 << 20, Notes: []string{"A note."},
				Receivers: []report.Receiver{{Address: r.Name, Ranges: r.Factor}}}, nil
		}),
	}
	for _, tt := range []struct{ line, want string }{
		{"rebuild --dry-run", "free during free afterwards a 1 1 GiB 10 GiB 7 GiB 9 GiB"},
		{"rebuild --dry-run", "10 GiB 2 GiB 2 GiB The last two figures of b include 3 GiB of garbage"},
		{"move --from -5 -100 --dry-run", "in 40 s or more"},
		{"assassinate 10.0.0.7 --dry-run", "in 40 s or more"},
		{"bootstrap --dry-run --racks r1,r2", "r1+r2 0"},
		{"datacenter add dc2 --rf 5 --dry-run", "dc2 5"},
		{"datacenter add dc2 --dry-run", "A note. node"},
		{"datacenter add dc2 --dry-run", "in about 9 s at an assumed 100 MiB/s"},
		{"datacenter remove", "specify exactly one datacenter"},
		{"replication shop", "ctl replication shop dc1:3"},
		{"removenode status", "Leaving : 10.0.0.7"},
		{"removenode force", "ctl movement abort"},
	} {
		var out bytes.Buffer
		cli.Run(t.Context(), cli.Env{Args: strings.Fields(tt.line), Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, Module())
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), tt.want) {
			t.Errorf("%s: want %q:\n%s", tt.line, tt.want, out.String())
		}
	}
}

func TestAssassinateRequiresConfirmation(t *testing.T) {
	for _, tt := range []struct {
		line, typed string
		code        int
	}{
		{"assassinate 10.0.0.7", "10.0.0.7\n", 0}, {"assassinate 10.0.0.7", "yes\n", 1},
		{"assassinate 10.0.0.7", "", 1},
		{"assassinate 10.0.0.7 10.0.0.8 --confirm 10.0.0.7", "", 1}, {"assassinate", "", 1},
	} {
		f := &fakeNode{}
		var out bytes.Buffer
		code := cli.Run(t.Context(),
			cli.Env{Args: strings.Fields(tt.line), In: strings.NewReader(tt.typed), Out: &out, Err: &out,
				Dial: func(string) operation.Node { return f }}, Module())
		asked := len(f.asked) > 0
		if asked != (tt.code == 0) {
			t.Errorf("%s, typed %q: code %d, asked %v\n%s", tt.line, tt.typed, code, f.asked, out.String())
		}
	}
}
