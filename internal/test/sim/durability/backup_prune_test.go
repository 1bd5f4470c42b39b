package durability

import (
	"context"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// The backup is enabled while one node prunes all chains. From then on, only a chain's own node knows which of its
// SSTables a manifest is about to name.
func TestPruneSparesNodesThatResumeUploading(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Operate(r.Nodes[0], "/backup/disable", "{}")
		r.RunFor(5 * time.Second)
		listing := r.age(5)
		job := harness.Admin[report.Job](r.Cluster, r.Nodes[0], "/backup/prune", "{}")
		r.RunFor(listing / 2)
		r.Operate(r.Nodes[0], "/backup/enable", "{}")
		prefix, _, _ := strings.Cut(r.ObjectsWith(r.Nodes[1].HostID().String() + "/sequence/")[0], "/sequence/")
		pending := prefix + "/sstables/abcdef"
		if err := r.BackupBucket().Put(context.Background(), pending,
			strings.NewReader("pending SSTable")); err != nil {
			t.Fatal(err)
		}
		r.RunFor(8 * listing)
		r.AwaitJob(r.Nodes[0], job, "")
		if len(r.ObjectsWith(pending)) == 0 {
			t.Error("another node has deleted an SSTable of a node that uploads")
		}
	})
}

// No restore can be planned while complete listings fail. The checks during the next attempt must not hide that.
func TestHealthKeepsReportingFailedListing(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.RunFor(30 * time.Second)
		leader, followers := r.LeaderAndFollowers()
		problem := func() string {
			return harness.Admin[report.BackupStatus](r.Cluster, followers[0], "/backup", "").Health.Problem
		}
		listing := r.age(35)
		r.Objects.Before = func(request sim.ObjectRequest) error {
			if request.Op == "list" && strings.HasSuffix(request.Name, "/sstables/") {
				return bucket.ErrDenied
			}
			return nil
		}
		r.Operate(leader, "/backup/enable", `{"retention_seconds": 86400}`) // the leader lists again
		r.RunFor(listing + 30*time.Second)
		for end := r.Elapsed() + listing; r.Elapsed() < end; r.RunFor(time.Second) {
			if got := problem(); !strings.Contains(got, "cannot read the backup") {
				t.Fatalf("%v before the end, the problem is %q", end-r.Elapsed(), got)
			}
		}
		r.Objects.Before = nil
		r.RunFor(listing + 30*time.Second)
		if got := problem(); got != "" {
			t.Errorf("after a complete listing, the problem is %q", got)
		}
	})
}
