package durability

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// These tests follow the remedies that ctl doctor prints for queries by a status column.

// TestDoctorReplacesViewByStatus checks that the finding comes before the first read fails, and that its remedy still
// works after that.
func TestDoctorReplacesViewByStatus(t *testing.T) {
	const warnAbove, failAbove = 50, 300
	layout := sim.Layout{Nodes: 1, Replicas: 1, Settings: sim.WithSettings(harness.RoomyLog,
		"tombstone_warn_threshold", fmt.Sprint(warnAbove), "tombstone_failure_threshold", fmt.Sprint(failAbove))}

	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.jobs (k bigint PRIMARY KEY, state text)",
			"CREATE MATERIALIZED VIEW ks.by_state AS SELECT k, state FROM ks.jobs "+
				"WHERE state IS NOT NULL AND k IS NOT NULL PRIMARY KEY (state, k)")
		finish := func(keys []int) {
			writeAll(r, slices.Concat(openJobs(keys), closeJobs(keys)))
			r.RunFor(5 * time.Second) // for the updates of the view
		}

		const fromView = "SELECT k FROM ks.by_state WHERE state = 'open'"
		writeAll(r, openJobs([]int{-1}))
		finish(keyRange(0, 2*warnAbove))
		r.Want(n, helenus.One, fromView, "-1")
		advice := r.Finding(n, "tombstones")
		r.WantAdvice(advice, "ks.by_state", "materialized view with state in its key", "time bucket")

		finish(keyRange(2*warnAbove, failAbove))
		if _, err := r.Query(n, helenus.One, fromView); !isTombstoneFailure(err) {
			r.Errorf("the query of the view returns %v, want a failure", err)
		}

		r.Define(regexp.MustCompile(`CREATE INDEX [^,]*`).FindString(advice))
		r.Want(n, helenus.One, "SELECT k FROM ks.jobs WHERE state = 'open'", "-1")
		advice = r.Finding(n, "tombstones")
		r.WantMatch(advice, "CREATE INDEX", false)

		r.Define(regexp.MustCompile(`DROP MATERIALIZED VIEW \w+\.\w+`).FindString(advice))
		r.WantMatch(r.Finding(n, "tombstones"), ".", false)
	})
}

// TestDoctorRemovesStaleIndexEntries disables compaction, so that the queries cannot remove the entries themselves.
func TestDoctorRemovesStaleIndexEntries(t *testing.T) {
	const query = "SELECT k FROM ks.jobs WHERE state = 'open'"

	harness.RunSingleNode(t, func(r *harness.Cluster, n *sim.Node) {
		r.Define("CREATE TABLE ks.jobs (k bigint PRIMARY KEY, state text) WITH compaction = "+
			"{'class': 'SizeTieredCompactionStrategy', 'enabled': 'false'}", "CREATE INDEX ON ks.jobs (state)")
		writeAll(r, openJobs(keyRange(0, 2001)))
		r.Flush(n)
		writeAll(r, closeJobs(keyRange(1, 2000)))
		for range 50 {
			r.Want(n, helenus.One, query, "0")
		}

		advice := r.Finding(n, "filtering")
		r.WantMatch(advice, "index those", false)
		commands := regexp.MustCompile(`ctl [^,.]*`).FindAllString(advice, 2)
		for _, command := range commands {
			r.MustCtl(n, strings.TrimPrefix(command, "ctl "))
		}

		before := tableCounter(r, n, "table_index_entries", "jobs")
		r.Want(n, helenus.One, query, "0")
		if entries := tableCounter(r, n, "table_index_entries", "jobs") - before; entries != 1 {
			r.Errorf("the query follows %v entries after %q, want 1; the finding is: %s", entries, commands, advice)
		}
	})
}
