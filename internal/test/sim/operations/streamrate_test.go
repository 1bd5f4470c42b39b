package operations

import (
	"fmt"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/store"
)

// TestMovementShowsWhatLimitsIt asks a node that takes no part in the copying, and then lifts the limit that it names.
func TestMovementShowsWhatLimitsIt(t *testing.T) {
	layout := sim.Layout{Nodes: 4, Settings: harness.RoomyLog}
	// SSTables travel whole, so they must be small for several to arrive in spite of the throttle.
	layout.Thresholds.Store.ShardBytes = 32 << 10
	layout.Thresholds.Store.FlushPartBytes = 32 << 10
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
		r.InsertBlobs("ks.bulk", 0, 400, 4<<10)
		r.Flush(r.Nodes...)
		r.Throttle("32KiB/s")
		leaver := r.Nodes[3]
		var ended atomic.Bool
		r.Go("decommission", func(*sim.Actor) {
			if out, err := harness.Ctl(leaver, "decommission"); err != nil {
				t.Errorf("ctl decommission: %v\n%s", err, out)
			}
			ended.Store(true)
		})
		r.RunFor(20 * time.Second)
		want := regexp.MustCompile(
			fmt.Sprintf(`Receiver +: 10\.0\.0\.\d\nCopied +: .* of .*\nRate +: [\d.]+ (KiB|bytes)/s, `+
				`limited by stream_throughput_outbound on %s\nTime left +: about`, leaver.Options.Address),
		)
		if out := r.MustCtl(r.Nodes[0], "movement"); !want.MatchString(out) {
			t.Errorf("ctl movement does not match %q:\n%s", want, out)
		}
		r.MustCtl(leaver, "setstreamthroughput 0")
		if !r.RunUntil(time.Minute, ended.Load) {
			t.Errorf("without a limit, the movement does not end:\n%s", r.MustCtl(r.Nodes[0], "movement"))
		}
	})
}

// TestDoctorWarnsOfLargeSSTable follows the remedy with each compaction strategy.
func TestDoctorWarnsOfLargeSSTable(t *testing.T) {
	// The commit log and the memtables hold all rows, so that they are flushed into one SSTable.
	settings := sim.WithSettings(harness.RoomyLog, "commitlog_total_space", "8MiB", "memtable_heap_space", "12MiB")
	layout := sim.Layout{Nodes: 1, Replicas: 1, Settings: settings}
	layout.Thresholds.Store = store.Thresholds{ShardBytes: 64 << 10}
	for strategy, options := range map[string]string{"SizeTiered": "", "Leveled": "", "TimeWindow": "",
		"Unified": ", 'target_sstable_size': '1MiB', 'min_sstable_size': '0MiB', 'base_shard_count': 8"} {
		t.Run(strategy, func(t *testing.T) {
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				n := r.Nodes[0]
				r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob) WITH compaction = {'class': '" + strategy +
					"CompactionStrategy', 'enabled': false" + options + "}")
				r.InsertBlobs("ks.bulk", 0, 128, 16<<10)
				r.Flush(n)
				if text := r.Finding(n, "large-sstable"); text != "" {
					t.Errorf("a warning although the disk is large: %s", text)
				}
				usage, _ := n.Disk().DiskUsage("/")
				n.Disk().SetCapacity(int64(usage.Total-usage.Free) + 8<<20)
				r.WantAdvice(r.Finding(n, "large-sstable"), "ks.bulk has an SSTable of", "ctl compact ks bulk")
				r.MustCtl(n, "compact ks bulk")
				if text := r.Finding(n, "large-sstable"); text != "" {
					t.Errorf("after the remedy: %s", text)
				}
			})
		})
	}
}
