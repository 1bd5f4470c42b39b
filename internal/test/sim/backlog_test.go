package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/metrics"
)

// backlogOf returns the sum of a metric of the running nodes for one queue.
func (r *testCluster) backlogOf(queue, metric string) (sum float64) {
	r.do("scraper", func(*Actor) error {
		for _, n := range r.nodes {
			for _, m := range n.life.metrics.Metrics() {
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
func (r *testCluster) awaitBacklog(queue string, isPending bool, names ...string) {
	var got []float64
	for end := r.Elapsed() + 3*time.Minute; r.Elapsed() < end && !r.t.Failed(); r.RunFor(250 * time.Millisecond) {
		got = nil
		isReached := true
		for _, name := range names {
			value := r.backlogOf(queue, name)
			got = append(got, value)
			isReached = isReached && (value > 0) == isPending
		}
		if isReached {
			r.t.Logf("%s: %v are %v", queue, names, got)
			return
		}
	}
	r.Errorf("%s: %v are %v", queue, names, got)
}

var backlogMetrics = []string{"backlog_items", "backlog_size", "backlog_age"}

func TestIndexBuildBacklogIsShown(t *testing.T) {
	settings := withSettings(roomyLog, "commitlog_segment_size", "2MiB", "commitlog_total_space", "16MiB",
		"memtable_heap_space", "16MiB", "memory_limit", "256MiB")
	inCluster(t, 1, Layout{Nodes: 1, Replicas: 1, Settings: settings}, func(r *testCluster) {
		slow := r.nodes[0]
		r.define("CREATE TABLE ks.t (k int PRIMARY KEY, v blob, c int)")
		r.operate(slow, "/compactions/auto", `{"enabled": false}`)
		for i := range 9 { // only builds of 16 MiB or more are listed
			r.insertBlobs("ks.t", 16*i, 16*(i+1), 128<<10)
			r.flushAll()
		}

		slow.SetDiskDelay(300 * time.Millisecond)
		r.Go("application", func(a *Actor) {
			if _, err := r.queryAs(a, slow, helenus.One, "CREATE INDEX ON ks.t (c)"); err != nil {
				r.Errorf("%v", err)
			}
		})
		r.awaitBacklog(report.IndexBuildsQueue, true, backlogMetrics...)

		slow.SetDiskDelay(0)
		r.awaitBacklog(report.IndexBuildsQueue, false, backlogMetrics...)
	})
}

func TestViewUpdateBacklogIsShown(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Settings: roomyLog}, func(r *testCluster) {
		r.define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", "CREATE MATERIALIZED VIEW ks.by_v AS SELECT k, v "+
			"FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)")
		r.RunFor(10 * time.Second)
		r.nodes[3].Pause(true)
		for k := range 20 {
			r.must(r.nodes[0], helenus.One, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %d)", k, 100+k))
		}
		r.awaitBacklog(report.BatchlogQueue, true, "backlog_items", "backlog_age") // its bytes are not measured

		r.nodes[3].Pause(false)
		r.awaitBacklog(report.BatchlogQueue, false, backlogMetrics...)
	})
}

func TestBaseBackupBacklogIsShown(t *testing.T) {
	inRestoring(t, Layout{Nodes: 3}, "", func(r restoring) {
		r.Objects.Before = func(q ObjectRequest) error {
			if q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.operate(r.nodes[0], "/backup/now", "{}")
		r.awaitBacklog(report.BaseBackupsQueue, true, backlogMetrics...)
		r.RunFor(5 * time.Second)
		r.matches(r.mustCtl(r.nodes[0], "tpstats --backlog"), `base_backups +[1-9]\d* +[1-9]\d* +[1-9]\w*s`, true)

		r.Objects.Before = nil
		r.awaitBacklog(report.BaseBackupsQueue, false, backlogMetrics...)
	})
}

func TestBacklogIsShown(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		n, down := r.nodes[0], r.nodes[2]
		r.die(down)
		r.must(n, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1)")
		r.RunFor(20 * time.Second)

		r.matches(r.mustCtl(n, "tpstats --backlog"), `hints +1 +[1-9]\d* +2\ds`, true)
		r.matches(r.mustCtl(n, "tpstats"), `HintsDispatcher +n/a +1 `, true)
		r.matches(r.mustCtl(n, "listpendinghints --size"), `(?s)Bytes.*,\d{3} +[1-9]\d*`, true)
		if age := r.total("backlog_age"); age < 20 {
			r.Errorf("the hint is %d seconds old", age)
		}

		r.restart(down)
		r.awaitEmptyQueues(time.Minute)
		for _, metric := range []string{"backlog_items", "backlog_size", "backlog_age"} {
			if got := r.total(metric); got != 0 {
				r.Errorf("%s is %d after the delivery", metric, got)
			}
		}
	})
}
