package operations

import (
	"context"
	"strings"
	"testing"
	"time"

	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// TestRepairsUnderFaults runs scheduled and manual repairs during crashes, partitions, disk faults and topology
// changes. No repair may get stuck, all ranges must be repaired soon after the last fault, and no temporary state may
// remain.
func TestRepairsUnderFaults(t *testing.T) {
	testenv.NeedSoak(t)
	sim.EachSeed(t, testenv.SeedList(6*testenv.Soak()), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3},
			func(r *harness.Cluster) { repairUnderFaults(r, 40*time.Second) })
	})
}

func repairUnderFaults(r *harness.Cluster, d time.Duration) {
	r.Operate(r.Nodes[0], "/repair/schedule", `{"interval_seconds": 60}`)
	r.RunFor(20 * time.Second)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	begun := 0
	for at := time.Duration(0); at < d; at += time.Duration(r.Rand().IntN(6000)) * time.Millisecond {
		r.At(at, "an operator repairs", func() {
			if n := r.Nodes[r.Rand().IntN(len(r.Nodes))]; n.Up() {
				begun++
				// the node may crash meanwhile
				go func() { _, _ = n.Operate(ctx, "/repair", `{"keyspace": "ks"}`) }()
			}
		})
	}
	changeUnderFaults(r, d)
	healed := time.Now()
	if !r.T.Failed() && !r.RunUntil(10*time.Minute, func() bool {
		return oldestRepair(r.Nodes[0].State()).After(healed)
	}) {
		r.Errorf("last repaired at %v, but the last fault ended at %v: %+v", oldestRepair(r.Nodes[0].State()), healed,
			r.Nodes[0].State().Repairs)
	}
	r.Operate(r.Nodes[0], "/repair/schedule", `{"paused": true}`)
	if !r.T.Failed() && !r.RunUntil(3*time.Minute, func() bool { return len(r.Nodes[0].State().Repairs) == 0 }) {
		r.Errorf("repairs remain in the metadata: %+v", r.Nodes[0].State().Repairs)
	}
	for _, n := range r.Nodes {
		// Manual repairs of the same ranges run one after another.
		running := func() bool { return strings.Contains(r.Operate(n, "/jobs", ""), `"running"`) }
		for end := r.Elapsed() + 3*time.Minute; running() && r.Elapsed() < end; {
			r.RunFor(5 * time.Second)
		}
		if running() {
			r.Errorf("%s has jobs that did not finish: %s", n.Name(), r.Operate(n, "/jobs", ""))
		}
		if left := findIncoming(n.Disk(), n.Config().DataDirectories[0]); left != "" {
			r.Errorf("%s has leftover incoming files: %s", n.Name(), left)
		}
	}
	r.T.Logf("started %d manual repairs; epoch %d", begun, r.Nodes[0].State().Epoch)
	r.SettleAndCheck(false)
}

// oldestRepair returns the time up to which all tables of keyspace ks are fully repaired.
func oldestRepair(s *meta.State) time.Time {
	if s == nil {
		return time.Time{}
	}
	least := int64(1 << 62)
	for _, t := range s.Schema.Keyspaces["ks"].Tables {
		least = min(least, s.RepairedSince(t.ID, token.Whole()))
	}
	return time.Unix(least, 0)
}

// findIncoming returns the path of a file in an "incoming" directory, or "".
func findIncoming(disk *vfstest.Mem, dir string) string {
	names, _ := disk.List(dir)
	for _, name := range names {
		path := dir + "/" + name
		info, err := disk.Stat(path)
		if err != nil || !info.IsDir {
			continue
		}
		if inside, _ := disk.List(path); name == "incoming" && len(inside) > 0 {
			return path + "/" + inside[0]
		}
		if found := findIncoming(disk, path); found != "" {
			return found
		}
	}
	return ""
}
