//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
)

// TestMisconfiguredNodes starts foreign and misconfigured nodes next to a cluster of three. Each must be rejected or
// wait, log why, and change nothing. A member must be able to start alone.
func TestMisconfiguredNodes(t *testing.T) {
	testenv.NeedLong(t)
	needNamespaces(t) // the extra nodes need their own hosts
	l := registers(t, "'dc1': 3", racks("dc1", 3)...)
	at := place{"dc1", "rack1"}
	was := l.metadata(l.nodes[0])

	other := l.newNode(len(l.nodes) + 1)
	l.configure(other, at, "cluster_name: another\n")
	other.refused(`is in cluster "lab", this node is configured for "another"`)

	// A node from a separate cluster of the same name contacts the others.
	namesake := l.newNode(len(l.nodes) + 2)
	l.configure(namesake, at, fmt.Sprintf("seed_provider: %q\n", namesake.storage()))
	namesake.start()
	alone := l.metadata(namesake)
	namesake.kill()
	l.configure(namesake, at, "")
	namesake.start()
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); wait(100 * time.Millisecond) {
		for _, p := range append(slices.Clone(l.nodes), namesake) {
			want, members := was, 3
			if p == namesake {
				want, members = alone, 1
			}
			if got, n := l.metadata(p), len(p.ring().Members); got != want || n != members {
				t.Fatalf("%s is in cluster %s of %d, want %s of %d", p.host, got, n, want, members)
			}
		}
	}
	namesake.kill()

	moved := l.nodes[2]
	moved.kill()
	l.configure(moved, place{"dc1", "rack9"}, "")
	moved.refused("is in datacenter dc1, rack rack3, and cannot change to dc1, rack9")
	l.configure(moved, place{"dc1", "rack3"}, "")
	moved.start()

	killAll(l.nodes)
	waits := l.newNode(len(l.nodes) + 1)
	l.configure(waits, at, "")
	waits.launch()
	eventually(t, "a new node without reachable seeds to log that it is waiting", func() bool {
		return strings.Contains(waits.log.String(), "waiting to join a cluster")
	})
	if waits.ready() {
		t.Error("a new node that reached no seed is ready")
	}
	waits.kill()
	l.nodes[1].start() // alone
	c := l.nodes[1].session()
	defer c.Close()
	if rows := l.nodes[1].query(c, "SELECT key FROM k.registers WHERE key = 1"); len(rows) != 0 {
		t.Errorf("rows %v of an empty table", rows)
	}
	if n := len(l.nodes[1].ring().Members); n != 3 {
		t.Errorf("a member that started alone knows %d members", n)
	}
}

// metadata returns the cluster ID according to a node.
func (l *lab) metadata(p *process) string {
	l.t.Helper()
	var m report.Metadata
	if err := p.call("/metadata", nil, &m); err != nil {
		l.t.Fatal(err)
	}
	return m.ClusterID
}

// refused starts the process and checks that it exits with the given reason.
func (p *process) refused(why string) {
	p.t.Helper()
	before := len(p.log.String())
	p.launch()
	eventually(p.t, "the exit of "+p.host, func() bool {
		select {
		case <-p.ended:
			return true
		default:
			return p.ready() // a failure, reported below
		}
	})
	if p.ready() {
		p.t.Errorf("%s is ready, want it rejected: %s", p.host, why)
	} else if output := p.log.String()[before:]; p.cmd.ProcessState.Success() || !strings.Contains(output, why) {
		p.t.Errorf("%s exited with %v, want %q in\n%s", p.host, p.cmd.ProcessState, why, output)
	}
	p.kill()
}
