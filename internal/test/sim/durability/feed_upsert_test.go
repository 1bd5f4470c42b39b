package durability

import (
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// wantFeedAlert checks the metric of the alert HelenusFeedFailing.
func wantFeedAlert(r *harness.Cluster, fires bool) {
	if page := r.MetricsPage(r.Nodes[0]); strings.Contains(page, `helenus_feed_failing{feed="f"} 1`) != fires {
		r.Errorf("the feed's alert fires: %t, want %t", !fires, fires)
	}
}

// TestFeedReportsWhatUpsertsMiss makes each kind of change that a consumer that only upserts cannot apply.
func TestFeedReportsWhatUpsertsMiss(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TYPE ks.pair (a int)", "CREATE TABLE ks.t (k int PRIMARY KEY, v int, w int, p pair)",
			"CREATE TABLE ks.wide "+wideTable)
		c := createFeed(r, report.FeedSettings{Consumer: report.ConsumerUpsert}, "t", "wide")
		run := func(statements ...string) {
			r.Must(n, helenus.All, statements...)
			r.RunFor(6 * time.Second)
		}

		run("INSERT INTO ks.t (k, v) VALUES (1, 1)", "INSERT INTO ks.wide (k, c, s) VALUES (1, 1, 1)",
			"DELETE FROM ks.t WHERE k = 1", "DELETE FROM ks.wide WHERE k = 1 AND c = 1",
			"DELETE s FROM ks.wide WHERE k = 1", "ALTER TYPE ks.pair ADD b int", "ALTER TABLE ks.t ADD x int")
		feedCtl(r, "scan f", 0)
		c.awaitResolved()
		feedCtl(r, "status", 0, "upsert")
		wantFeedAlert(r, false)

		for _, test := range []struct{ statement, want string }{
			{"DELETE FROM ks.wide WHERE k = 1", "ks.wide had a partition or range deletion"},
			{"DELETE FROM ks.wide WHERE k = 1 AND c > 1", "ks.wide had a partition or range deletion"},
			{"UPDATE ks.t USING TTL 3 SET v = 1 WHERE k = 2", "ks.t had a value with a TTL"},
			{"TRUNCATE ks.wide", "ks.wide was truncated"},
			{"ALTER TABLE ks.t DROP w", "ks.t was truncated, restored or dropped, or lost or renamed a column"},
		} {
			minute := time.Now().UTC().Format("at 2006-01-02T15:")
			run(test.statement)
			feedCtl(r, "status", 2, minute, test.want, "ctl feed clear f")
			wantFeedAlert(r, true)
			feedCtl(r, "clear f", 0)
			feedCtl(r, "status", 0)
		}

		importWide(r, r.Nodes[1])
		run("INSERT INTO ks.t (k, v) VALUES (3, 3) USING TTL 1000")
		for _, n := range r.Nodes {
			r.Kill(n)
		}
		r.RestartAndWait(r.Nodes...)
		feedCtl(r, "update f --batch-size 100", 0)
		run("INSERT INTO ks.t (k, v) VALUES (4, 4)")
		c.wantEqual("t", "wide")
		feedCtl(r, "status", 2, "ks.wide may have had deletions that bypassed the feed", "its copy of ks.t, ks.wide,")
		feedCtl(r, "update f --tables ks.t", 0)
		feedCtl(r, "status", 2, "a table that has left the feed", "its copy of ks.t,")

		feedCtl(r, "update f --consumer full --tables ks.t,ks.wide", 0)
		feedCtl(r, "clear f", 0)
		run("TRUNCATE ks.t", "DELETE FROM ks.wide WHERE k = 2")
		feedCtl(r, "status", 0)
		wantFeedAlert(r, false)
	})
}

func TestFeedForUpsertsRefusesDefaultTTL(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY)",
			"CREATE TABLE ks.brief (k int PRIMARY KEY) WITH default_time_to_live = 60")
		const refusal = "ks.brief has a default TTL"
		feedCtl(r, "create f --to file:///x --tables ks.t,ks.brief --consumer upsert", 1, refusal)
		feedCtl(r, "create f --to file:///x --tables ks.t --consumer upsert", 0)
		feedCtl(r, "update f --tables ks.t,ks.brief", 1, refusal)
		r.Define("ALTER TABLE ks.t WITH default_time_to_live = 60")
		feedCtl(r, "update f --no-change", 0)
		feedCtl(r, "update f --tables ks.brief --consumer full", 0)
		feedCtl(r, "update f --consumer upsert", 1, refusal)

		feedCtl(r, "create g --to file:///x --tables ks.t", 0)
		feedCtl(r, "update g --to kafka://c", 1, "needs --consumer")
	})
}

// TestFeedDuringUpgrade checks that the record has nothing that release 0.6.0 would drop, until the level rises.
func TestFeedDuringUpgrade(t *testing.T) {
	layout := sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog, FeatureLevel: meta.Level5 - 1}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		c := createFeed(r, report.FeedSettings{Consumer: report.ConsumerFull}, "t")
		feedCtl(r, "update f --consumer upsert", 1, "finish the upgrade")
		c.awaitResolved()
		if j := n.State().Job(meta.FeedsJob); strings.Contains(j.Request, "consumer") ||
			strings.Contains(j.Cursor, "Addresses") {
			t.Errorf("the record at level 4 is %+v", j)
		}

		r.StopAndWait(n)
		n.Options.FeatureLevel = meta.Level5
		r.RestartAndWait(n)
		writeRows(r, 0, 3)
		c.wantEqual("t")
		feedCtl(r, "status", 0, "not declared")
		feedCtl(r, "update f --consumer upsert", 0)
		r.Must(n, helenus.One, "TRUNCATE ks.t")
		r.RunFor(5 * time.Second)
		feedCtl(r, "status", 2, "ks.t was truncated")
	})
}
