package cli

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// stalledNode has a job that makes no progress for 100 polls, so that its time estimate grows.
type stalledNode struct{ polls int64 }

func (n *stalledNode) Do(context.Context, *operation.Spec, any) (any, error) {
	if n.polls++; n.polls > 100 {
		return report.Job{State: report.Done}, nil
	}
	return report.Job{State: report.Running, Kind: "k", Target: "t", Unit: "bytes", Done: 5, Total: 2048,
		ETASeconds: new(400 * n.polls)}, nil
}

func TestProgressOfBackup(t *testing.T) {
	if got := progressLine(report.Job{Kind: "backup_now", Target: "backup"}); got != "backup now: started" {
		t.Errorf("got %q", got)
	}
}

func TestProgressIntoPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		c := new(Context)
		c.Out, c.Output = &out, "text"
		_, err := c.WatchJob(t.Context(), new(stalledNode), report.Job{State: report.Running, Kind: "k", Target: "t"})
		if want := "k of t: started\nk of t: 0% of 2 KiB\n"; err != nil || out.String() != want {
			t.Errorf("got %v and\n%s\nwant\n%s", err, &out, want)
		}
	})
}
