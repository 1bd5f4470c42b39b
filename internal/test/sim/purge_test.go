package sim

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// TestDeletedStaysDeleted keeps a node down for longer than gc_grace_seconds, without hints, while rows are deleted and
// the other replicas compact. With tombstone_gc mode 'repair' the rows stay deleted; with 'timeout' they are
// resurrected. The tombstones are purged once they are an hour old and repaired.
func TestDeletedStaysDeleted(t *testing.T) {
	testenv.NeedLong(t)
	inRepairing(t, func(h *hinting) {
		h.define("CREATE TABLE ks.kept (k text PRIMARY KEY, v text) WITH gc_grace_seconds = 60 AND tombstone_gc = "+
			"{'mode': 'repair'}",
			"CREATE TABLE ks.timed (k text PRIMARY KEY, v text) WITH gc_grace_seconds = 60 AND tombstone_gc = "+
				"{'mode': 'timeout'}")
		for _, table := range []string{"kept", "timed"} {
			h.write(table, 0, 20)
		}
		h.RunFor(time.Second)
		h.die(h.absent)
		all := "('" + strings.Join(h.keys[:20], "', '") + "')"
		for _, table := range []string{"kept", "timed"} {
			h.must(h.coordinator, helenus.Quorum, "DELETE FROM ks."+table+" WHERE k IN "+all)
		}
		h.RunFor(2 * time.Minute)
		h.compact(h.coordinator, h.other)
		h.restart(h.absent)
		h.die(h.other) // so that the quorum is one node that purged and the one that was down
		for _, want := range []struct {
			table string
			rows  int
		}{{"kept", 0}, {"timed", 20}} {
			if got := h.count(h.coordinator, helenus.Quorum, "SELECT k FROM ks."+want.table); got != want.rows &&
				!h.t.Failed() {
				h.Errorf("got %d rows of %s, want %d", got, want.table, want.rows)
			}
		}
		h.restart(h.other)
		h.repair(h.coordinator)
		h.repaired(time.Minute)
		h.compact(h.nodes...)
		h.wantTombstones(true) // less than an hour old
		h.RunFor(time.Hour)
		h.repair(h.coordinator)
		h.repaired(time.Minute)
		h.compact(h.nodes...)
		h.wantTombstones(false)
		if got := h.count(h.coordinator, helenus.All, "SELECT k FROM ks.kept"); got != 0 && !h.t.Failed() {
			h.Errorf("%d rows were resurrected after the tombstones were purged", got)
		}
	})
}

// TestGraceProtectsAgainstOldWrites replays writes with their original timestamps, as a backfill does, after repairs
// have covered their deletion. As in Cassandra, the rows stay deleted for gc_grace_seconds.
func TestGraceProtectsAgainstOldWrites(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 5}, func(r *testCluster) {
		const rows, insert = 20, "INSERT INTO ks.r (k, v) VALUES ('%d', 1) USING TIMESTAMP 1"
		compact := func() (tombstones int64) {
			for _, n := range r.nodes {
				r.flush(n)
				r.runJob(n, "/compact", `{"keyspace": "ks"}`, "")
				kept := r.tableAt(n, "ks", "r").Retention
				tombstones += kept.Retained + kept.Purgeable
			}
			return tombstones
		}
		r.eachKey(r.nodes, rows, insert)
		r.eachKey(r.nodes, rows, "DELETE FROM ks.r WHERE k = '%d'")
		r.jumpUntilRepaired(3 * day)
		r.jumpUntilRepaired(6 * day)
		r.RunFor(3 * time.Minute) // until all ranges are repaired
		if got := compact(); got != 3*rows {
			r.Errorf("the replicas keep %d tombstones after six days, want %d", got, 3*rows)
		}
		r.eachKey(r.nodes, rows, insert)
		r.wants(r.nodes[0], helenus.All, "SELECT k FROM ks.r", "")
		r.matches(fmt.Sprint(r.tableAt(r.nodes[0], "ks", "r").Retention.Holds),
			`gc_grace_seconds is 864000 .*ALTER TABLE ks.r WITH gc_grace_seconds = SECONDS .*, then ctl compact`, true)

		r.define("ALTER TABLE ks.r WITH gc_grace_seconds = 86400")
		if got := compact(); got != 0 {
			r.Errorf("the replicas keep %d tombstones after gc_grace_seconds was lowered, want none", got)
		}
		r.wants(r.nodes[0], helenus.All, "SELECT k FROM ks.r", "")
	})
}

// TestReadsOfPartlyPurgedTombstones has one replica purge tombstones that the others must then keep, as happens in an
// upgrade from release 0.4.0.
func TestReadsOfPartlyPurgedTombstones(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		const rows = 10
		r.eachKey(r.nodes, rows+1, "INSERT INTO ks.r (k, v) VALUES ('%d', 1)")
		r.eachKey(r.nodes, rows, "DELETE FROM ks.r WHERE k = '%d'")
		r.jumpUntilRepaired(3 * day)
		r.jumpUntilRepaired(6 * day)
		r.purgeByRepairAlone()
		r.flush(r.nodes[0])
		r.runJob(r.nodes[0], "/compact", `{"keyspace": "ks"}`, "")
		r.define("ALTER TABLE ks.r WITH gc_grace_seconds = 864000")
		if kept := r.tableAt(r.nodes[0], "ks", "r").Retention; kept.Retained+kept.Purgeable > 0 {
			r.Errorf("the first node has not purged its tombstones: %+v", kept)
		}
		for k, level := range []helenus.Consistency{helenus.One, helenus.Quorum, helenus.All, helenus.Serial} {
			r.wants(r.nodes[0], level, fmt.Sprintf("SELECT k FROM ks.r WHERE k = '%d'", k), "")
		}
		r.wants(r.nodes[0], helenus.All, "SELECT k FROM ks.r", fmt.Sprintf("'%d'", rows))
	})
}

// purgeByRepairAlone lowers the gc_grace_seconds of all tables and views of keyspace ks, so that a test which covers
// only hours still purges the tombstones that repairs release.
func (r *testCluster) purgeByRepairAlone() {
	for _, t := range r.nodes[0].State().Schema.Keyspaces["ks"].SortedTables() {
		kind := "TABLE"
		if t.View != nil {
			kind = "MATERIALIZED VIEW"
		}
		if t.Options.GCGraceSeconds > meta.PurgeMargin {
			r.define(fmt.Sprintf("ALTER %s %s WITH gc_grace_seconds = %d", kind, t.QualifiedName(), meta.PurgeMargin))
		}
	}
}

// compact flushes and compacts keyspace ks on the given nodes.
func (h *hinting) compact(nodes ...*Node) {
	for _, n := range nodes {
		h.operate(n, "/flush", `{"keyspace": "ks"}`)
		h.operate(n, "/compact", `{"keyspace": "ks"}`)
	}
	h.RunFor(5 * time.Second) // let the jobs finish
}

// wantTombstones checks whether each node still has SSTables of ks.kept, which holds only tombstones.
func (h *hinting) wantTombstones(want bool) {
	for i, n := range h.nodes {
		var list report.TableList
		if err := json.Unmarshal([]byte(h.operate(n, "/tables", "")), &list); err != nil && !h.t.Failed() {
			h.Errorf("%v", err)
		}
		for _, t := range list.Tables {
			if t.Keyspace == "ks" && t.Table == "kept" && t.SSTables > 0 != want && !h.t.Failed() {
				h.Errorf("node %d has %d SSTables of tombstones; want any: %t", i, t.SSTables, want)
			}
		}
	}
}
