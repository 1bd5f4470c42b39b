package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// loadFor sends about 20 requests per second through the nodes in turn.
func loadFor(r *harness.Cluster, d time.Duration) {
	for i, end := 0, r.Elapsed()+d; r.Elapsed() < end && !r.T.Failed(); i++ {
		r.Must(
			r.Nodes[i%len(r.Nodes)],
			helenus.LocalQuorum,
			fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i%50),
		)
		r.RunFor(50 * time.Millisecond)
	}
}

func TestSlowNodeIsNamed(t *testing.T) {
	for resource, set := range map[report.Resource]func(r *harness.Cluster, on bool){
		report.SlowCommitLog: func(r *harness.Cluster, on bool) {
			r.Nodes[2].SetDiskDelay(map[bool]time.Duration{true: 80 * time.Millisecond}[on])
		},
		report.SlowNetwork: func(r *harness.Cluster, on bool) {
			r.SetLinks(r.Nodes[2], r.Nodes[:2], map[bool]*sim.Link{true: {Delay: 25 * time.Millisecond}}[on])
		},
	} {
		t.Run(string(resource), func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
				first, slow := r.Nodes[0], r.Nodes[2].Options.Address
				set(r, true)
				loadFor(r, 70*time.Second)

				found := r.SlowNodes()
				if !strings.HasPrefix(found, "["+slow+"] Its "+string(resource)+" is slow") ||
					strings.Count(found, "\n") > 1 {
					t.Fatalf("the doctor reports: %s\n%s", found,
						harness.JSON(harness.Admin[report.Ring](r, first, "/status", "")))
				}
				r.CtlPrints(first, "status", "Notice for "+slow, string(resource)+" is slow")
				r.CtlPrints(
					first,
					"rolling restart --all --dry-run --skip-check",
					"must wait for "+slow,
					"safe to stop",
				)

				set(r, false)
				loadFor(r, 50*time.Second)
				if found := r.SlowNodes(); found != "" {
					t.Errorf("after the fault, the doctor reports: %s", found)
				}
			})
		})
	}
}

func TestDistantDatacenterIsNotSlow(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 5, Datacenters: 2, Replicas: 2, Settings: harness.RoomyLog},
		func(r *harness.Cluster) {
			far := []*sim.Node{r.Nodes[1], r.Nodes[3]}
			for _, n := range []*sim.Node{r.Nodes[0], r.Nodes[2], r.Nodes[4]} {
				r.SetLinks(n, far, &sim.Link{Delay: 40 * time.Millisecond})
			}
			loadFor(r, 70*time.Second)

			if found := r.SlowNodes(); found != "" {
				t.Errorf("the doctor reports: %s", found)
			}
			if v := harness.Admin[report.Ring](r, r.Nodes[0], "/status", "").Members[0].Vitals; v == nil ||
				v.NetworkMicros <= 0 {
				t.Errorf("no round trip was measured: %+v", v)
			}

			peers := harness.Admin[report.PeerLatencies](r, r.Nodes[0], "/peers/latencies", "").Peers
			if len(peers) != len(r.Nodes)-1 {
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
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		stalling := r.Nodes[2]
		for i := range 80 {
			stalling.Pause(true)
			for j := range 4 {
				r.Must(r.Nodes[j%2], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
				r.RunFor(225 * time.Millisecond)
			}
			stalling.Pause(false)
			r.RunFor(100 * time.Millisecond)
		}

		found := r.SlowNodes()
		if !strings.HasPrefix(found, "[10.0.0.3] Its process is slow: it stalls") || strings.Count(found, "\n") > 1 {
			r.Errorf("the doctor reports: %s\n%s", found,
				harness.JSON(harness.Admin[report.Ring](r, r.Nodes[0], "/status", "")))
		}

		loadFor(r, 50*time.Second)
		if found := r.SlowNodes(); found != "" {
			r.Errorf("after the stalls, the doctor reports: %s", found)
		}
		r.AdminContains(stalling, "/events", "", "The process of 10.0.0.3 is slow", "10.0.0.3 is no longer slow")
	})
}

// stallRepeatedly pauses some nodes for three seconds of every six, until stop is called.
func stallRepeatedly(r *harness.Cluster, nodes ...*sim.Node) (stop func()) {
	isOver := false
	var set func(on bool)
	set = func(on bool) {
		for _, n := range nodes {
			n.Pause(on && !isOver)
		}
		if !isOver {
			r.At(3*time.Second, "stall", func() { set(!on) })
		}
	}

	r.At(time.Second, "stall", func() { set(true) })
	return func() {
		isOver = true
		set(false)
	}
}

// wantFindings checks the rules and nodes of all findings, except that the cluster is not secured.
func wantFindings(r *harness.Cluster, want string) {
	var got []string
	findings := harness.Admin[report.Diagnosis](r, r.Nodes[0], "/doctor", "").Findings
	for _, f := range findings {
		if f.Rule != "open-port" {
			got = append(got, fmt.Sprint(f.Rule, f.Nodes))
		}
	}
	if strings.Join(got, " ") != want {
		r.Errorf("the doctor reports %v, want %s\n%+v", got, want, findings)
	}
}

func TestTwoStallingNodesAreNamed(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		stop := stallRepeatedly(r, r.Nodes[1:]...)
		r.RunFor(45 * time.Second)
		for range 6 { // in each phase of a stall
			found := r.SlowNodes()
			for _, n := range r.Nodes {
				if isNamed := strings.Contains(found, n.Options.Address); isNamed != (n != r.Nodes[0]) {
					r.Errorf("the doctor reports: %s", found)
				}
			}
			r.RunFor(time.Second)
		}

		load := &traffic{statement: "INSERT INTO ks.r (k, v) VALUES ('%d', 1)", level: helenus.Quorum,
			through: r.Nodes[:1]}
		offer(r, load, 10, 30*time.Second)
		for range 6 {
			wantFindings(r, "failing-requests[10.0.0.2 10.0.0.3]")
			r.RunFor(time.Second)
		}

		stop()
		r.RunFor(2*time.Minute + 10*time.Second)
		wantFindings(r, "")
	})
}
