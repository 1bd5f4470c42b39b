package nodetool

import (
	"context"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func TestOutputThatScriptsParse(t *testing.T) {
	node := operation.Handlers{
		operation.ListSnapshots.By(func(context.Context, report.Empty) (report.SnapshotList, error) {
			daily := report.Snapshot{Name: "daily_1", Directories: []string{"/var/snapshots/daily_1"}}
			return report.SnapshotList{Snapshots: []report.Snapshot{daily}}, nil
		}),
		operation.Movement.By(func(context.Context, report.Empty) (report.DataMovement, error) {
			return report.DataMovement{Phase: "none"}, nil
		}),
		operation.GetEndpoints.By(func(context.Context, report.KeyRequest) (report.Endpoints, error) {
			return report.Endpoints{Addresses: []string{"10.0.0.1"}, Endpoints: []string{"10.0.0.1:7000"}}, nil
		}),
	}
	for _, tt := range []struct {
		line, text string
		count      int
	}{
		{"listsnapshots", "daily_1", 1}, // a retention script takes each such line for a snapshot
		{"removenode status", "RemovalStatus: No token removals in process.\n", 1},
		{"removenode status", "\n", 1},
		{"-pp getendpoints k t 1", "10.0.0.1:7000\n", 1},
	} {
		var out strings.Builder
		cli.Run(t.Context(), cli.Env{Name: "nodetool", Args: strings.Fields(tt.line), Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, Module())
		if strings.Count(out.String(), tt.text) != tt.count {
			t.Errorf("nodetool %s: want %q %d times in:\n%s", tt.line, tt.text, tt.count, &out)
		}
	}
}
