package slowness

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/metrics"
	"helenus/internal/stall"
)

// node is what a node measures in each window.
type node struct {
	values [quantities]float64
	// network and fastest are the mean and the least network time to each peer.
	network, fastest []time.Duration
	stalls           stall.Summary // of the last minute
}

func healthyNodes(count int) []node {
	nodes := make([]node, count)
	for i := range nodes {
		nodes[i] = node{
			values: [quantities]float64{syncMicros: 900, deviceReadMicros: 700, writtenBytes: 5000, deviceReads: 10,
				cpuUsed: 0.1},
			network: slices.Repeat([]time.Duration{400 * time.Microsecond}, count),
			fastest: slices.Repeat([]time.Duration{200 * time.Microsecond}, count),
		}
	}
	return nodes
}

// setLinks sets the network times between node 0 and the nodes from 1 to last.
func setLinks(nodes []node, last int, mean, fastest time.Duration) {
	for i := 1; i <= last; i++ {
		nodes[0].network[i], nodes[i].network[0] = mean, mean
		nodes[0].fastest[i], nodes[i].fastest[0] = fastest, fastest
	}
}

// findings applies the rule to healthy nodes that a fault has changed in the last faultyWindows.
func findings(count, faultyWindows int, fault func([]node)) string {
	id := func(i int) helenus.HostID { return helenus.HostID{byte(i), 1} }
	recent := make([][]window, count)
	neighbors := make([][]helenus.HostID, count)
	var nodes []node
	for w := range windows {
		nodes = healthyNodes(count)
		if w >= windows-faultyWindows {
			fault(nodes)
		}

		for i, n := range nodes {
			next := window{values: n.values, peers: map[helenus.HostID]wire.Latency{}}
			neighbors[i] = nil
			for peer := range nodes {
				if peer != i {
					neighbors[i] = append(neighbors[i], id(peer))
					next.peers[id(peer)] = wire.Latency{
						Responses: 10,
						Network:   10 * n.network[peer],
						Fastest:   n.fastest[peer],
					}
				}
			}
			next.values[roundTripMicros], next.values[fastestMicros] = networkTimes(next.peers, neighbors[i])
			recent[i] = append(recent[i], next)
		}
	}

	members := map[helenus.HostID]*vitals{}
	for i := range count {
		v := vitalsOf(recent[i], neighbors[i])
		v.stalls = nodes[i].stalls
		members[id(i)] = parseVitals(v.text())
	}
	d, found := newDatacenter(members), ""
	for i := range count {
		for _, slow := range d.judge(id(i)) {
			found += fmt.Sprintf("[%d %s]", i, slow.Resource)
		}
	}
	return found
}

// A hypervisor takes some time from all nodes, so the one with a quota does not lose five times as much.
func TestQuotaBesideStealIsNoStall(t *testing.T) {
	got := findings(3, sustainedWindows, func(n []node) {
		setLinks(n, len(n)-1, 400*time.Millisecond, time.Millisecond/5)
		for i := range n {
			n[i].values[cpuLost] = 0.15
		}
		n[0].values[cpuLost] = 0.6
	})
	if got != "[0 CPU]" {
		t.Errorf("got %s, want the CPU of node 0", got)
	}
}

// The node's own windows show the quota one window later than those of its peers show its delays.
func TestBeginningOfQuotaIsNoStall(t *testing.T) {
	window := 0
	got := findings(3, sustainedWindows, func(n []node) {
		setLinks(n, len(n)-1, 400*time.Millisecond, time.Millisecond/5)
		if window > 0 {
			n[0].values[cpuLost] = 0.8
		}
		window++
	})
	if got != "" {
		t.Errorf("got %s, want no finding yet", got)
	}
}

func TestStallsAtBeginningOfQuotaAreNotNamed(t *testing.T) {
	got := findings(3, 1, func(n []node) {
		n[0].values[cpuLost] = 0.6
		n[0].stalls = stall.Summary{Count: 5, Total: 8 * time.Second}
	})
	if got != "" {
		t.Errorf("got %s, want no finding yet", got)
	}
}

func TestNodesThatStallTogether(t *testing.T) {
	for stalls, want := range map[stall.Summary]string{
		{Count: 10, Total: 30 * time.Second}: "[1 process][2 process]",
		{Count: 3, Total: 5 * time.Second}:   "[1 process][2 process]",
		{Count: 2, Total: 54 * time.Second}:  "[1 process][2 process]",
		{Count: 3, Total: 4 * time.Second}:   "",
		{Count: 2, Total: 20 * time.Second}:  "",
		{Count: 1, Total: time.Minute}:       "",
	} {
		got := findings(3, windows, func(n []node) {
			if want != "" { // both see the healthy node as the slow one
				setLinks(n, 2, 700*time.Millisecond, time.Millisecond/5)
			}
			n[1].stalls, n[2].stalls = stalls, stalls
		})
		if got != want {
			t.Errorf("%+v: got %q, want %q", stalls, got, want)
		}
	}
}

func TestRule(t *testing.T) {
	const ms = time.Millisecond
	everywhere := func(q quantity, value float64) func([]node) {
		return func(nodes []node) {
			for i := range nodes {
				nodes[i].values[q] = value
			}
		}
	}

	for name, c := range map[string]struct {
		fault func(n []node)
		want  string
	}{
		"slow syncs": {func(n []node) { n[0].values[syncMicros] = 160_000 }, "[0 commit log disk]"},
		"slow reads": {func(n []node) { n[1].values[deviceReadMicros] = 50_000 }, "[1 data disk]"},
		"delay":      {func(n []node) { setLinks(n, len(n)-1, 40*ms, 39*ms) }, "[0 network]"},
		"packet loss": {func(n []node) {
			setLinks(n, len(n)-1, 20*ms, ms/5)
			everywhere(retransmitted, 0.02)(n)
		}, "[0 network]"},
		"a CPU quota": {func(n []node) {
			n[0].values[cpuLost], n[0].values[syncMicros] = 0.8, 90_000
			setLinks(n, len(n)-1, 50*ms, ms/5)
		}, "[0 CPU]"},
		"delay that only the peers notice": {func(n []node) {
			setLinks(n, len(n)-1, 40*ms, 39*ms)
			n[0].network = healthyNodes(len(n))[0].network
		}, "[0 network]"},
		"stalls": {func(n []node) {
			n[0].values[syncMicros] = 90_000
			setLinks(n, len(n)-1, 400*ms, ms/5)
		}, "[0 process]"},

		"a node that is far too busy": {func(n []node) {
			n[0].values[cpuUsed] = 4
			setLinks(n, len(n)-1, 400*ms, ms/5)
		}, ""},
		"below the floor":    {func(n []node) { n[0].values[syncMicros] = 15_000 }, ""},
		"all disks are slow": {everywhere(syncMicros, 100_000), ""},
		"below the ratio": {func(n []node) {
			everywhere(syncMicros, 30_000)(n)
			n[0].values[syncMicros] = 120_000
		}, ""},
		"the peers read nothing": {func(n []node) {
			everywhere(deviceReadMicros, unused)(n)
			everywhere(deviceReads, 0)(n)
			n[0].values[deviceReadMicros], n[0].values[deviceReads] = 50_000, 10
		}, ""},
		"one bad link": {func(n []node) {
			setLinks(n, 1, 40*ms, 39*ms)
			everywhere(retransmitted, 0.02)(n)
		}, ""},
		"a hot partition": {func(n []node) {
			n[0].values[cpuUsed] = 4
			setLinks(n, len(n)-1, 30*ms, ms/5)
		}, ""},
		"a hot partition under equal quotas": {func(n []node) {
			n[0].values[cpuUsed], n[0].values[cpuLost] = 2, 0.5
			n[0].values[syncMicros] = 50_000
		}, ""},
		"a compaction": {func(n []node) {
			n[0].values[syncMicros], n[0].values[deviceReadMicros] = 80_000, 80_000
			n[0].values[writtenBytes] = 8 << 20
		}, ""},
		"slow syncs beside small flushes": {func(n []node) {
			n[0].values[syncMicros], n[0].values[writtenBytes] = 80_000, 100_000
		}, "[0 commit log disk]"},
		"many more reads": {func(n []node) { n[0].values[deviceReadMicros], n[0].values[deviceReads] = 50_000, 3000 }, ""},
	} {
		for _, count := range []int{3, 60} {
			if got := findings(count, sustainedWindows, c.fault); got != c.want {
				t.Errorf("%s, %d nodes: got %q, want %q", name, count, got, c.want)
			}
			if got := findings(count, sustainedWindows-1, c.fault); got != "" {
				t.Errorf("%s, %d nodes: got %q after half a minute", name, count, got)
			}
		}
	}
}

func TestUsualIsMedianOfPeers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 500 {
		members := map[helenus.HostID]*vitals{}
		for i := range 1 + r.IntN(6) {
			members[helenus.HostID{byte(i)}] = &vitals{of: [quantities]summary{{unused, float64(r.IntN(5) - 1)}}}
		}

		d := newDatacenter(members)
		for _, own := range members {
			var peers []float64
			for _, v := range members {
				if v != own && v.of[0].mean >= 0 {
					peers = append(peers, v.of[0].mean)
				}
			}
			slices.Sort(peers)
			if got, want := d.usual(0, own), append(peers, unused)[len(peers)/2]; got != want {
				t.Fatalf("the median of %v is %v, want %v", peers, got, want)
			}
		}
	}
}

func TestInvalidVitalsAreIgnored(t *testing.T) {
	valid := new(vitals).text()
	for _, text := range []string{"", "1,2", valid + ",1", valid + ",1,ab", "NaN" + valid[1:], "1e99" + valid[1:],
		valid + ";", valid + ";3", valid + ";3,-1"} {
		if parseVitals(text) != nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestSlowReadsStandWhileNodeIsAvoided(t *testing.T) {
	var l readLatency
	isHighAfter := func(reads int, micros int64) bool {
		var h metrics.Histogram
		for range reads {
			h.Record(micros)
		}
		return l.next(h.Snapshot()) >= readFloorMicros
	}

	if isHighAfter(samplesMin-1, 90_000) || !isHighAfter(samplesMin, 90_000) {
		t.Fatal("the first high value needs samplesMin reads")
	}
	if !isHighAfter(0, 0) || !isHighAfter(1, 90_000) {
		t.Fatal("a high value was dropped without a fast read")
	}
	if isHighAfter(1, 300) || isHighAfter(0, 0) {
		t.Fatal("a fast read has not ended the high value")
	}

	isHighAfter(samplesMin, 90_000)
	for i := range heldWindowsMax + 1 {
		if isHighAfter(0, 0) != (i < heldWindowsMax) {
			t.Fatalf("after %d windows without a read, the value is %v", i+1, l.micros)
		}
	}
}
