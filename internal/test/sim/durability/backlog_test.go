package durability

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/metrics"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// backlogOf returns the sum of a metric of the running nodes for one queue.
func backlogOf(r *harness.Cluster, queue, metric string) (sum float64) {
	r.Do("scraper", func(*sim.Actor) error {
		for _, n := range r.Nodes {
			for _, m := range n.Metrics().Metrics() {
				if m.Name != metric || !n.Up() {
					continue
				}
				m.Read(func(v metrics.Value) {
					if v.Labels[0] == queue {
						sum += v.Number
					}
				})
			}
		}
		return nil
	})
	return sum
}

// awaitBacklog waits until all the given metrics of a queue are above zero, or all are zero.
func awaitBacklog(r *harness.Cluster, queue string, isPending bool, names ...string) {
	var got []float64
	for end := r.Elapsed() + 3*time.Minute; r.Elapsed() < end && !r.T.Failed(); r.RunFor(250 * time.Millisecond) {
		got = nil
		isReached := true
		for _, name := range names {
			value := backlogOf(r, queue, name)
			got = append(got, value)
			isReached = isReached && (value > 0) == isPending
		}
		if isReached {
			r.T.Logf("%s: %v are %v", queue, names, got)
			return
		}
	}
	r.Errorf("%s: %v are %v", queue, names, got)
}

var backlogMetrics = []string{"backlog_items", "backlog_size", "backlog_age"}

func TestIndexBuildBacklogIsShown(t *testing.T) {
	settings := sim.WithSettings(harness.RoomyLog, "commitlog_segment_size", "2MiB", "commitlog_total_space", "16MiB",
		"memtable_heap_space", "16MiB", "memory_limit", "256MiB")
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: settings}, func(r *harness.Cluster) {
		slow := r.Nodes[0]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v blob, c int)")
		r.Operate(slow, "/compactions/auto", `{"enabled": false}`)
		for i := range 9 { // only builds of 16 MiB or more are listed
			r.InsertBlobs("ks.t", 16*i, 16*(i+1), 128<<10)
			r.FlushAll()
		}

		slow.SetDiskDelay(300 * time.Millisecond)
		r.Go("application", func(a *sim.Actor) {
			if _, err := r.QueryAs(a, slow, helenus.One, "CREATE INDEX ON ks.t (c)"); err != nil {
				r.Errorf("%v", err)
			}
		})
		awaitBacklog(r, report.IndexBuildsQueue, true, backlogMetrics...)

		slow.SetDiskDelay(0)
		awaitBacklog(r, report.IndexBuildsQueue, false, backlogMetrics...)
	})
}

func TestViewBuildBacklogIsShown(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		slow := r.Nodes[0]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v blob)")
		r.InsertBlobs("ks.t", 0, 500, 1<<10)
		r.FlushAll()

		slow.SetDiskDelay(time.Second)
		r.Go("application", func(a *sim.Actor) {
			// The statement may time out on the slow disk, and the view is created nevertheless.
			_, _ = r.QueryAs(a, slow, helenus.One, "CREATE MATERIALIZED VIEW ks.by_v AS SELECT k, v FROM ks.t "+
				"WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)")
		})
		awaitBacklog(r, report.ViewBuildsQueue, true, backlogMetrics...)

		slow.SetDiskDelay(0)
		awaitBacklog(r, report.ViewBuildsQueue, false, backlogMetrics...)
	})
}

func TestViewUpdateBacklogIsShown(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", "CREATE MATERIALIZED VIEW ks.by_v AS SELECT k, v "+
			"FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)")
		r.RunFor(10 * time.Second)
		r.Nodes[3].Pause(true)
		for k := range 20 {
			r.Must(r.Nodes[0], helenus.One, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %d)", k, 100+k))
		}
		awaitBacklog(r, report.BatchlogQueue, true, backlogMetrics...)

		r.Nodes[3].Pause(false)
		awaitBacklog(r, report.BatchlogQueue, false, backlogMetrics...)
	})
}

func TestBaseBackupBacklogIsShown(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.Operate(r.Nodes[0], "/backup/now", "{}")
		awaitBacklog(r.Cluster, report.BaseBackupsQueue, true, backlogMetrics...)
		r.RunFor(5 * time.Second)
		r.WantMatch(r.MustCtl(r.Nodes[0], "tpstats --backlog"), `base_backups +[1-9]\d* +[1-9]\d* +[1-9]\w*s`, true)

		r.Objects.Before = nil
		awaitBacklog(r.Cluster, report.BaseBackupsQueue, false, backlogMetrics...)
	})
}

func TestBacklogIsShown(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		n, down := r.Nodes[0], r.Nodes[2]
		r.KillAndWait(down)
		r.Must(n, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1)")
		r.RunFor(20 * time.Second)

		r.WantMatch(r.MustCtl(n, "tpstats --backlog"), `hints +1 +[1-9]\d* +2\ds`, true)
		r.WantMatch(r.MustCtl(n, "tpstats"), `HintsDispatcher +n/a +1 `, true)
		r.WantMatch(r.MustCtl(n, "listpendinghints --size"), `(?s)Bytes.*,\d{3} +[1-9]\d*`, true)
		if age := r.SumMetric("backlog_age"); age < 20 {
			r.Errorf("the hint is %d seconds old", age)
		}

		r.RestartAndWait(down)
		r.AwaitEmptyQueues(time.Minute)
		for _, metric := range []string{"backlog_items", "backlog_size", "backlog_age"} {
			if got := r.SumMetric(metric); got != 0 {
				r.Errorf("%s is %d after the delivery", metric, got)
			}
		}
	})
}
