//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
)

// TestRingGrowsAndShrinks grows a cluster from three nodes to six and back, under updates, deletes and inserts at
// LOCAL_QUORUM. Meanwhile one node at a time is killed, paused or partitioned. No acknowledged write may be lost, and
// no deleted row may return.
func TestRingGrowsAndShrinks(t *testing.T) {
	rounds := max(1, ringRounds(t)/8) // each takes minutes
	l := &lab{t: t, isolated: true, spareHosts: 3, more: "stream_throughput_outbound: 64KiB/s\n"}
	l.begin(racks("dc1", 3)...)
	l.makeRegisters("'dc1': 3")
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	m := &movingLab{lab: l, rng: rand.New(rand.NewPCG(seed, 2)), load: newLoad(t, helenus.LocalQuorum, 0, l.nodes...)}
	m.load.mixed = true
	for _, rows := range m.load.rows {
		for _, r := range rows {
			r.mixed = true
		}
	}
	m.stage("three nodes, nothing moves", func() { wait(5 * time.Second) })
	quiet := m.load.p99()
	for round := range rounds {
		added := m.add(3)
		m.load.nodes = slices.Clone(l.nodes)
		m.stage(fmt.Sprintf("round %d: three nodes join", round), func() {
			for _, p := range added {
				p.launch()
			}
			m.disturbUntil(func() bool { return m.members() == 6 && m.isStable() })
		})
		m.stage(fmt.Sprintf("round %d: three nodes leave", round), func() {
			for _, i := range m.rng.Perm(6)[:3] {
				m.leave(l.nodes[i])
			}
		})
		l.nodes = slices.DeleteFunc(l.nodes, func(p *process) bool { return p.cmd == nil })
		m.load.nodes = slices.Clone(l.nodes)
		m.load.check(l.nodes[round%3], fmt.Sprintf("after round %d", round))
	}
	t.Logf("%d writes were acknowledged; %s; the worst p99 was %.1f times the baseline", m.load.acked.Load(), &m.sum,
		float64(m.p99)/float64(quiet))
}

// movingLab is a lab whose topology changes.
type movingLab struct {
	*lab
	rng  *rand.Rand
	load *ringLoad
	sum  tally
	p99  time.Duration // the worst of all stages
}

func (m *movingLab) stage(name string, do func()) {
	m.load.begin()
	began := time.Now()
	do()
	wait(time.Second)
	m.load.end()
	m.sum.add(m.load)
	m.p99 = max(m.p99, m.load.p99())
	m.t.Logf("%s, %s: %s", name, time.Since(began).Round(100*time.Millisecond), m.load)
	m.load.check(m.alive(), name)
}

// alive returns a running node.
func (m *movingLab) alive() *process {
	return m.nodes[slices.IndexFunc(m.nodes, func(p *process) bool { return p.cmd != nil })]
}

// add creates n nodes on unused hosts, without starting them.
func (m *movingLab) add(n int) (added []*process) {
	m.seeds = nil
	for _, p := range m.nodes {
		m.seeds = append(m.seeds, p.storage())
	}
	for host := 0; len(added) < n; host++ {
		if m.net != nil && slices.ContainsFunc(m.nodes, func(p *process) bool {
			return p.host == m.net.Hosts[host].Address.String()
		}) {
			continue
		}
		p := m.newNode(host)
		m.configure(p, place{"dc1", fmt.Sprintf("rack%d", host%3+1)}, m.more)
		added = append(added, p)
		m.nodes = append(m.nodes, p)
	}
	return added
}

// members returns the number of nodes in the normal state, according to any node that responds.
func (m *movingLab) members() (n int) {
	for _, one := range m.ring().Members {
		if one.Movement == report.Normal {
			n++
		}
	}
	return n
}

func (m *movingLab) ring() (r report.Ring) {
	eventually(m.t, "any node to report the ring", func() bool {
		return slices.ContainsFunc(m.nodes, func(p *process) bool {
			return p.cmd != nil && p.call("/status", nil, &r) == nil && len(r.Members) > 0
		})
	})
	return r
}

// isStable reports whether no data is moving and every running node is ready.
func (m *movingLab) isStable() bool {
	for _, p := range m.nodes {
		var d report.DataMovement
		if p.cmd != nil && (!p.ready() || p.call("/movement", nil, &d) != nil || d.Phase != "none" ||
			len(d.Leftovers) > 0) {
			return false
		}
	}
	return true
}

// disturbUntil injects short faults, one node at a time, until done returns true.
func (m *movingLab) disturbUntil(done func() bool) {
	m.t.Helper()
	testagent.Eventually(m.t, "the end of the movement", func() string {
		if done() {
			return ""
		}
		m.disturb()
		var d report.DataMovement
		_ = m.alive().call("/movement", nil, &d) // only for the message
		return fmt.Sprintf("%+v", d)
	})
}

func (m *movingLab) disturb() {
	m.t.Helper()
	wait(time.Duration(m.rng.Int64N(int64(2 * time.Second))))
	victim := m.nodes[m.rng.IntN(len(m.nodes))]
	if victim.cmd == nil {
		return
	}
	downtime := time.Duration(m.rng.Int64N(int64(2 * time.Second)))
	switch kind := m.rng.IntN(4); {
	case kind < 2:
		m.t.Logf("%s is killed for %s", victim.host, downtime.Round(time.Millisecond))
		victim.kill()
		wait(downtime)
		victim.launch()
		eventually(m.t, victim.host+" to respond again", func() bool { return victim.responds() })
	case kind == 2 || m.net == nil:
		m.t.Logf("%s is paused for %s", victim.host, downtime.Round(time.Millisecond))
		victim.pause()
		wait(downtime)
		victim.resume()
	default:
		m.t.Logf("%s is cut off for %s", victim.host, downtime.Round(time.Millisecond))
		m.cutOff(victim)
		wait(2 * downtime)
		m.bringBack(victim)
	}
}

// responds reports whether a restarted node serves its admin API, or has learned that it was removed.
func (p *process) responds() bool {
	var r report.Ring
	return p.call("/status", nil, &r) == nil || strings.Contains(p.log.String(), "no longer a member")
}

// leave decommissions a node.
func (m *movingLab) leave(p *process) {
	m.t.Helper()
	gone := func() bool {
		return !slices.ContainsFunc(m.ring().Members, func(one report.Member) bool { return one.Address == p.host })
	}
	eventually(m.t, p.host+" to start leaving", func() bool {
		var j report.Job
		return m.isStable() && p.call("/decommission", report.LeaveRequest{}, &j) == nil
	})
	m.disturbUntil(gone)
	p.kill()
	m.disturbUntil(m.isStable)
}
