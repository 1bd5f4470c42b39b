//go:build linux

package e2e

import (
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestReplicationFollows raises a keyspace's replication factor from 1 to 3 under load. Every acknowledged row must
// then be on each of the three nodes.
func TestReplicationFollows(t *testing.T) {
	testenv.NeedLong(t)
	// no request may time out, even on a busy machine
	l := &lab{t: t, isolated: true, more: testagent.LongTimeouts}
	l.begin(racks("dc1", 3)...)
	l.makeRegisters("'dc1': 1")
	awaitLiveness(t, l.nodes, l.nodes, true) // with one replica, requests fail until it is seen as up
	load := newLoad(t, helenus.Quorum, 0, l.nodes...)
	load.begin()
	wait(time.Second)
	c := l.nodes[0].session()
	defer c.Close()
	l.nodes[0].query(c, "ALTER KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	eventually(t, "the data to reach its new replicas", func() bool {
		var m report.DataMovement // ask the node that ran the ALTER; the others learn of it later
		return l.nodes[0].call("/movement", nil, &m) == nil && m.Phase == "none" && len(m.Altered) == 0
	})
	wait(time.Second)
	load.end()
	t.Logf("%s; %d writes were acknowledged", load, load.acked.Load())
	if load.failed.Load() > 0 {
		t.Errorf("requests failed: %s", load)
	}
	load.level = helenus.All
	load.check(l.nodes[0], "at ALL")
	killAll(l.nodes[1:])
	load.level = helenus.One
	load.check(l.nodes[0], "with two nodes killed, at ONE")
}
