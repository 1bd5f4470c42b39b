package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

// loadFor sends about 20 requests per second through the nodes in turn.
func (r *testCluster) loadFor(d time.Duration) {
	for i, end := 0, r.Elapsed()+d; r.Elapsed() < end && !r.t.Failed(); i++ {
		r.must(
			r.nodes[i%len(r.nodes)],
			helenus.LocalQuorum,
			fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i%50),
		)
		r.RunFor(50 * time.Millisecond)
	}
}

// slowNodes returns the doctor's findings about slow nodes.
func (r *testCluster) slowNodes() (found string) {
	for _, f := range admin[report.Diagnosis](r, r.nodes[0], "/doctor", "").Findings {
		if f.Rule == "slow-node" {
			found += fmt.Sprintln(f.Nodes, f.Problem)
		}
	}
	return found
}

// setLinks sets the links in both directions between a node and some others. nil restores the default.
func (r *testCluster) setLinks(n *Node, others []*Node, l *Link) {
	for _, other := range others {
		r.net.SetLink(n.host, other.host, l)
		r.net.SetLink(other.host, n.host, l)
	}
}

func TestSlowNodeIsNamed(t *testing.T) {
	for resource, set := range map[report.Resource]func(r *testCluster, on bool){
		report.SlowCommitLog: func(r *testCluster, on bool) {
			r.nodes[2].SetDiskDelay(map[bool]time.Duration{true: 80 * time.Millisecond}[on])
		},
		report.SlowNetwork: func(r *testCluster, on bool) {
			r.setLinks(r.nodes[2], r.nodes[:2], map[bool]*Link{true: {Delay: 25 * time.Millisecond}}[on])
		},
	} {
		t.Run(string(resource), func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: 3, Racks: 3, Settings: roomyLog}, func(r *testCluster) {
				first, slow := r.nodes[0], r.nodes[2].options.Address
				set(r, true)
				r.loadFor(70 * time.Second)

				found := r.slowNodes()
				if !strings.HasPrefix(found, "["+slow+"] Its "+string(resource)+" is slow") ||
					strings.Count(found, "\n") > 1 {
					t.Fatalf("the doctor reports: %s\n%s", found, jsonOf(admin[report.Ring](r, first, "/status", "")))
				}
				r.ctlPrints(first, "status", "Notice for "+slow, string(resource)+" is slow")
				r.ctlPrints(
					first,
					"rolling restart --all --dry-run --skip-check",
					"must wait for "+slow,
					"safe to stop",
				)

				set(r, false)
				r.loadFor(50 * time.Second)
				if found := r.slowNodes(); found != "" {
					t.Errorf("after the fault, the doctor reports: %s", found)
				}
			})
		})
	}
}

func TestDistantDatacenterIsNotSlow(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 5, Datacenters: 2, Replicas: 2, Settings: roomyLog}, func(r *testCluster) {
		far := []*Node{r.nodes[1], r.nodes[3]}
		for _, n := range []*Node{r.nodes[0], r.nodes[2], r.nodes[4]} {
			r.setLinks(n, far, &Link{Delay: 40 * time.Millisecond})
		}
		r.loadFor(70 * time.Second)

		if found := r.slowNodes(); found != "" {
			t.Errorf("the doctor reports: %s", found)
		}
		if v := admin[report.Ring](r, r.nodes[0], "/status", "").Members[0].Vitals; v == nil || v.NetworkMicros <= 0 {
			t.Errorf("no round trip was measured: %+v", v)
		}

		peers := admin[report.PeerLatencies](r, r.nodes[0], "/peers/latencies", "").Peers
		if len(peers) != len(r.nodes)-1 {
			t.Errorf("the latencies are %+v", peers)
		}
		for _, peer := range peers {
			isFar := peer.HostID == far[0].HostID().String() || peer.HostID == far[1].HostID().String()
			if (peer.NetworkMicros >= 80_000) != isFar || peer.NetworkMicros > 90_000 {
				t.Errorf("%+v, far: %v", peer, isFar)
			}
		}
	})
}

func TestStallingNodeIsNamed(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3, Settings: roomyLog}, func(r *testCluster) {
		stalling := r.nodes[2]
		for i := range 80 {
			stalling.Pause(true)
			for j := range 4 {
				r.must(r.nodes[j%2], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
				r.RunFor(225 * time.Millisecond)
			}
			stalling.Pause(false)
			r.RunFor(100 * time.Millisecond)
		}

		found := r.slowNodes()
		if !strings.HasPrefix(found, "[10.0.0.3] Its process is slow: it stalls") || strings.Count(found, "\n") > 1 {
			r.Errorf("the doctor reports: %s\n%s", found, jsonOf(admin[report.Ring](r, r.nodes[0], "/status", "")))
		}

		r.loadFor(50 * time.Second)
		if found := r.slowNodes(); found != "" {
			r.Errorf("after the stalls, the doctor reports: %s", found)
		}
		r.adminContains(stalling, "/events", "", "The process of 10.0.0.3 is slow", "10.0.0.3 is no longer slow")
	})
}
