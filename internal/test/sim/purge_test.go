package sim

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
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
