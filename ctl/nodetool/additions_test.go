package nodetool

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

// TestBusyNodeUnderTheNameNodetool covers the states that the comparison with Cassandra in internal/test/sim does not
// reach on its one healthy node. The formats are from the source of Cassandra 5.0.9.
func TestBusyNodeUnderTheNameNodetool(t *testing.T) {
	started := time.Date(2026, 1, 2, 3, 4, 5, 0, time.Local)
	running := report.Job{ID: "j1", State: report.Running, Started: started, Total: 10, Unit: "bytes"}
	node := operation.Handlers{
		operation.NetStats.By(func(context.Context, report.Empty) (report.Network, error) {
			return report.Network{Mode: "JOINING", Transfers: []report.Transfer{{Peer: "10.0.0.2", Table: "ks.t",
				Files: 4, DoneBytes: 300, TotalBytes: 1000, ETASeconds: ptr(int64(9))}}}, nil
		}),
		operation.ViewBuildStatus.By(func(context.Context, report.ViewRequest) (report.ViewBuild, error) {
			return report.ViewBuild{Nodes: []report.ViewBuildNode{{Address: netip.MustParseAddr("10.0.0.2")}}}, nil
		}),
		operation.Repair.By(func(context.Context, report.RepairRequest) (report.Job, error) { return running, nil }),
		operation.Scrub.By(func(context.Context, report.ScrubRequest) (report.Job, error) { return running, nil }),
		operation.Move.By(func(context.Context, report.MoveRequest) (report.Job, error) { return running, nil }),
		operation.RemoveNode.By(func(context.Context, report.RemoveRequest) (report.Job, error) {
			return running, nil
		}),
		operation.Job.By(func(context.Context, report.JobRequest) (report.Job, error) {
			return report.Job{State: report.Done, Started: started, Ended: ptr(started.Add(7 * time.Second)),
				Summary: "The summary."}, nil
		}),
	}
	const (
		repairStart = "[2026-01-02 03:04:05,000] Starting repair command #1 (j1), repairing keyspace ks\n"
		repairEnd   = "[2026-01-02 03:04:12,000] Repair completed successfully\n" +
			"[2026-01-02 03:04:12,000] Repair command #1 finished in 7 seconds\n"
	)
	for _, tt := range []struct {
		line           string
		code           int
		stdout, stderr string
	}{
		{"netstats", 0, "Mode: JOINING\nks.t\n    /10.0.0.2\n        Receiving 4 files, 1000 bytes total. " +
			"Already received 1 files (25.00%), 300 bytes total (30.00%)\n", ""},
		{"viewbuildstatus ks v", 1, "ks.v has not finished building; node status is below.\n\n" +
			"Host      Info   \n/10.0.0.2 STARTED\n", ""},
		{"repair ks", 0, repairStart + repairEnd, ""},
		{"repair -vd ks", 0, repairStart + "[2026-01-02 03:04:12,000] The summary.\n" + repairEnd, ""},
		{"move 1", 0, "", ""},
		{"scrub", 0, "", "The summary.\n"},
		{"removenode --lose-writes 10.0.0.2", 0, "", "The summary.\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var stdout, stderr strings.Builder
			code := cli.Run(t.Context(), cli.Env{Name: "nodetool", Args: strings.Fields(tt.line), Out: &stdout,
				Err: &stderr, Dial: func(string) operation.Node { return node }}, Module())
			got, _, _ := strings.Cut(stdout.String(), "Read Repair Statistics:")
			if code != tt.code || got != tt.stdout || stderr.String() != tt.stderr {
				t.Errorf("nodetool %s: got %d, %q, %q; want %d, %q, %q", tt.line, code, got, &stderr, tt.code,
					tt.stdout, tt.stderr)
			}
		})
	}
}
