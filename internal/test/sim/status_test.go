package sim

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
)

// These tests follow the remedies that ctl doctor prints for queries by a status column.

// TestDoctorReplacesViewByStatus checks that the finding comes before the first read fails, and that its remedy still
// works after that.
func TestDoctorReplacesViewByStatus(t *testing.T) {
	const warnAbove, failAbove = 50, 300
	layout := Layout{Nodes: 1, Replicas: 1, Settings: withSettings(roomyLog,
		"tombstone_warn_threshold", fmt.Sprint(warnAbove), "tombstone_failure_threshold", fmt.Sprint(failAbove))}

	inCluster(t, 1, layout, func(r *testCluster) {
		n := r.nodes[0]
		r.define("CREATE TABLE ks.jobs (k bigint PRIMARY KEY, state text)",
			"CREATE MATERIALIZED VIEW ks.by_state AS SELECT k, state FROM ks.jobs "+
				"WHERE state IS NOT NULL AND k IS NOT NULL PRIMARY KEY (state, k)")
		finish := func(keys []int) {
			r.writeAll(slices.Concat(openJobs(keys), closeJobs(keys)))
			r.RunFor(5 * time.Second) // for the updates of the view
		}

		const fromView = "SELECT k FROM ks.by_state WHERE state = 'open'"
		r.writeAll(openJobs([]int{-1}))
		finish(keyRange(0, 2*warnAbove))
		r.wants(n, helenus.One, fromView, "-1")
		advice := r.finding(n, "tombstones")
		r.wantsAdvice(advice, "ks.by_state", "materialized view with state in its key", "time bucket")

		finish(keyRange(2*warnAbove, failAbove))
		if _, err := r.query(n, helenus.One, fromView); !isTombstoneFailure(err) {
			r.Errorf("the query of the view returns %v, want a failure", err)
		}

		r.define(regexp.MustCompile(`CREATE INDEX [^,]*`).FindString(advice))
		r.wants(n, helenus.One, "SELECT k FROM ks.jobs WHERE state = 'open'", "-1")
		advice = r.finding(n, "tombstones")
		r.matches(advice, "CREATE INDEX", false)

		r.define(regexp.MustCompile(`DROP MATERIALIZED VIEW \w+\.\w+`).FindString(advice))
		r.matches(r.finding(n, "tombstones"), ".", false)
	})
}

// TestDoctorRemovesStaleIndexEntries disables compaction, so that the queries cannot remove the entries themselves.
func TestDoctorRemovesStaleIndexEntries(t *testing.T) {
	const query = "SELECT k FROM ks.jobs WHERE state = 'open'"

	inSingleNode(t, func(r *testCluster, n *Node) {
		r.define("CREATE TABLE ks.jobs (k bigint PRIMARY KEY, state text) WITH compaction = "+
			"{'class': 'SizeTieredCompactionStrategy', 'enabled': 'false'}", "CREATE INDEX ON ks.jobs (state)")
		r.writeAll(openJobs(keyRange(0, 2001)))
		r.flush(n)
		r.writeAll(closeJobs(keyRange(1, 2000)))
		for range 50 {
			r.wants(n, helenus.One, query, "0")
		}

		advice := r.finding(n, "filtering")
		r.matches(advice, "index those", false)
		commands := regexp.MustCompile(`ctl [^,.]*`).FindAllString(advice, 2)
		for _, command := range commands {
			r.mustCtl(n, strings.TrimPrefix(command, "ctl "))
		}

		before := r.tableCounter(n, "table_index_entries", "jobs")
		r.wants(n, helenus.One, query, "0")
		if entries := r.tableCounter(n, "table_index_entries", "jobs") - before; entries != 1 {
			r.Errorf("the query follows %v entries after %q, want 1; the finding is: %s", entries, commands, advice)
		}
	})
}
