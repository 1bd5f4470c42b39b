package operations

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// splitByMajority returns the nodes of the datacenter that has most voters, and those of the other one.
func splitByMajority(r *harness.Cluster) (major, minor []*sim.Node) {
	_, voters := r.Electorate()
	votes := 0
	for _, n := range r.Nodes {
		if n.Options.Datacenter != r.Nodes[0].Options.Datacenter {
			minor = append(minor, n)
			continue
		}
		major = append(major, n)
		if slices.Contains(voters, n) {
			votes++
		}
	}
	if 2*votes < len(voters) {
		return minor, major
	}
	return major, minor
}

// inSurvivingDatacenter runs a test after the datacenter with most voters has died. Of the two nodes that are left, the
// second one has missed the row 'a' of ks.r.
func inSurvivingDatacenter(t *testing.T, test func(r *harness.Cluster, lost, left []*sim.Node)) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Datacenters: 2, Replicas: 2, Settings: harness.NoHints},
		func(r *harness.Cluster) {
			lost, left := splitByMajority(r)
			r.KillAndWait(lost[0], lost[1], left[1])
			r.Must(left[0], helenus.LocalOne, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
			r.RestartAndWait(left[1])
			r.RunFor(harness.ConvictionTime)
			test(r, lost, left)
		})
}

func TestLocalRepairWithoutMajority(t *testing.T) {
	inSurvivingDatacenter(t, func(r *harness.Cluster, _, left []*sim.Node) {
		r.WantAdvice(
			r.FailingCtl(left[0], "repair --force ks"),
			"majority of the metadata voters",
			"ctl repair -local",
		)
		r.WantAdvice(r.MustCtl(left[0], "repair status"), "repairs wait for a majority")
		r.WantAdvice(r.MustCtl(left[0], "repair -local ks"), "1 rows sent", "has not marked the ranges as repaired")
		r.KillAndWait(left[0])
		r.Want(left[1], helenus.LocalOne, "SELECT v FROM ks.r WHERE k = 'a'", "1")
	})
}

// The session's requests are slow, so the replicas apply new epochs before it has ended.
func TestMajorityReturnsDuringLocalRepair(t *testing.T) {
	inSurvivingDatacenter(t, func(r *harness.Cluster, lost, left []*sim.Node) {
		r.Network().SetLink(left[0].Host(), left[1].Host(), &sim.Link{Delay: time.Second})
		j := harness.Admin[report.Job](r, left[0], "/repair", `{"keyspace": "ks", "local": true}`)
		r.RestartAndWait(lost...)
		r.Must(lost[0], helenus.One, sim.WorkloadTable("ks.later"))
		if harness.Admin[report.Job](r, left[0], "/jobs/"+j.ID, "").State != report.Running {
			t.Fatal("the repair has ended before the majority was back")
		}
		r.AwaitJob(left[0], j, "")
		r.KillAndWait(lost[0], lost[1], left[0])
		r.Want(left[1], helenus.LocalOne, "SELECT v FROM ks.r WHERE k = 'a'", "1")
	})
}

// A repair that waits for another one cannot rely on that one's end, which needs the majority.
func TestMajorityIsLostWhileRepairWaits(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Datacenters: 2, Replicas: 2}, func(r *harness.Cluster) {
		lost, left := splitByMajority(r)
		r.MustCtl(lost[0], "repair ks") // it stays in the metadata for the longest request timeout
		local := harness.Admin[report.Job](r, left[0], "/repair", `{"keyspace": "ks", "local": true}`)
		global := harness.Admin[report.Job](r, left[1], "/repair", `{"keyspace": "ks"}`)
		r.RunFor(time.Second)
		r.KillAndWait(lost...)
		r.RunFor(time.Minute)
		r.AdminContains(left[0], "/jobs/"+local.ID, "", "has not marked the ranges as repaired")
		r.AdminContains(left[1], "/jobs/"+global.ID, "", "ctl repair -local")
		r.RestartAndWait(lost...)
		r.RunUntil(2*time.Minute, func() bool { return len(left[0].State().Repairs) == 0 })
	})
}

// Success would tell the operator that the new replica has its data.
func TestLocalRepairFailsWhileReplicationIsPending(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 2}, func(r *harness.Cluster) {
		lost, left := splitByMajority(r)
		r.KillAndWait(lost[2])
		warningsOf(r, left[0], fmt.Sprintf("ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', "+
			"'%s': 3, '%s': 3}", lost[0].Options.Datacenter, left[0].Options.Datacenter))
		r.RunFor(5 * time.Second)
		r.KillAndWait(lost[0], lost[1])
		r.WantAdvice(r.FailingCtl(left[0], "repair -local ks"), "only the old replicas were repaired", "keyspace ks")
		r.RestartAndWait(lost...)
		r.AwaitStable(3 * time.Minute)
	})
}

// A node that stays behind the metadata counts as down for repairs, so the remedy for a dead replica must work for it.
func TestForcedRepairBesideStuckNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		stuck, voters := r.Electorate()
		stuck.Hold("/log-")
		defer stuck.Hold()
		r.Must(voters[0], helenus.One, sim.WorkloadTable("ks.later"))
		r.RunFor(time.Minute)
		r.WantAdvice(r.FailingCtl(voters[0], "repair ks r"), stuck.Options.Address+" is down", "--force")
		r.WantAdvice(r.MustCtl(voters[0], "repair --force ks r"), "not all replicas took part")
	})
}

// inClusterWithView runs a test on four nodes that are repaired every minute. The view ks.by_v has eight rows.
func inClusterWithView(t *testing.T, test func(r *harness.Cluster, dead *sim.Node)) {
	settings := sim.WithSettings(harness.NoHints, "num_tokens", "1")
	harness.Run(t, 1, sim.Layout{Nodes: 4, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", "CREATE MATERIALIZED VIEW ks.by_v AS SELECT k, v "+
			"FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)")
		for k := range 8 {
			r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %[1]d)", k))
		}
		dead, _ := r.Electorate()
		r.KillAndWait(dead)
		r.Operate(r.Nodes[0], "/repair/schedule", `{"interval_seconds": 60}`)
		test(r, dead)
	})
}

func TestViewsAreRepairedBesideDeadNode(t *testing.T) {
	inClusterWithView(t, func(r *harness.Cluster, dead *sim.Node) {
		n := r.Nodes[0]
		view := n.State().Schema.Find("ks", "by_v").ID
		isCompared := func() bool {
			return slices.ContainsFunc(n.State().Repairs,
				func(one meta.Repair) bool { return slices.Contains(one.Tables, view) })
		}
		if !r.RunUntil(3*time.Minute, isCompared) || !r.RunUntil(time.Minute, func() bool { return !isCompared() }) {
			t.Fatalf("the view has not been compared: %+v", n.State().Repairs)
		}
		if at := n.State().ReleasedTimes(view).Most(); at != 0 {
			t.Errorf("the view has the released time %d", at)
		}
		r.WantAdvice(r.MustCtl(n, "repair status ks by_v"), dead.Options.Address+" is down")
		r.RestartAndWait(dead)
		if !r.RunUntil(5*time.Minute, func() bool { return n.State().ReleasedTimes(view).Least(token.Whole()) > 0 }) {
			t.Error("the view gets no released time although all nodes are up")
		}
	})
}

func TestViewsAreVerifiedBesideDeadNode(t *testing.T) {
	inClusterWithView(t, func(r *harness.Cluster, _ *sim.Node) {
		r.RunFor(2 * time.Minute)
		jobs := ""
		for _, n := range r.Nodes {
			if n.Up() {
				jobs += r.Operate(n, "/jobs", "")
			}
		}
		r.WantAdvice(jobs, "8 rows, consistent with the base table")
	})
}

// inSkewedClusterWithDeadNode runs a test on six nodes with sequential keys, all of which are on the same three
// nodes. One of those is dead.
func inSkewedClusterWithDeadNode(t *testing.T, test func(r *harness.Cluster, n, dead *sim.Node)) {
	settings := sim.WithSettings(harness.RoomyLog, "partitioner", "ByteOrderedPartitioner", "num_tokens", "1")
	harness.Run(t, 1, sim.Layout{Nodes: 6, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
		r.InsertBlobs("ks.bulk", 0, 100, 1<<10)
		r.Flush(r.Nodes...)
		r.Operate(r.Nodes[0], "/balance/goal", `{"bytes_min": 1}`)
		full := slices.DeleteFunc(slices.Clone(r.Nodes), func(n *sim.Node) bool {
			return len(r.LiveFiles(n, "bulk")) == 0
		})
		r.KillAndWait(full[1])
		test(r, full[0], full[1])
	})
}

func TestBalancingBesideDeadNode(t *testing.T) {
	testenv.Slow(t)
	inSkewedClusterWithDeadNode(t, func(r *harness.Cluster, n, dead *sim.Node) {
		r.WantAdvice(r.MustCtl(n, "balance plan"), dead.Options.Address+" is down")
		r.Operate(n, "/balance/goal", `{"automatic": true, "after_seconds": 30, "budget_bytes": 10000000}`)
		r.RunUntil(10*time.Minute, func() bool { return harness.BalanceRun(n).Ended != nil })
		if run := harness.BalanceRun(n); run.State != report.BalanceDone || run.Moves == 0 {
			t.Fatalf("the run is %+v, and the goal %s", run, r.Operate(n, "/balance/goal", ""))
		}
		r.WantAdvice(harness.BalanceRun(n).Reason, "down: "+dead.Options.Address)
		if got := r.Count(n, helenus.Quorum, "SELECT k FROM ks.bulk"); got != 100 {
			t.Errorf("the table has %d rows", got)
		}
	})
}

// A plan for token shares does not avoid a dead node.
func TestBalancingWaitsForNodeThatItNeeds(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Settings: map[string]string{"num_tokens": "1"}}, func(r *harness.Cluster) {
		n, dead := r.Nodes[0], r.Nodes[3]
		r.KillAndWait(dead)
		balancing(r, n, "/balance/run", `{"goal": "{}"}`)
		r.RunFor(time.Minute)
		r.WantAdvice(harness.BalanceRun(n).Reason, dead.Options.Address+" is down, and the next move needs it")
		r.RestartAndWait(dead)
		if !r.RunUntil(5*time.Minute, func() bool { return harness.BalanceRun(n).State == report.BalanceDone }) {
			t.Errorf("the run has not finished: %+v", harness.BalanceRun(n))
		}
	})
}

func TestRepairSkipsRangesOfDeadNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		n, dead := r.Nodes[0], r.Nodes[3]
		r.KillAndWait(dead)
		r.WantAdvice(r.FailingCtl(n, "repair ks r"), "only the available ranges", dead.Options.Address+" is down")
		r.RunFor(15 * time.Second)
		times := n.State().RepairedTimes(n.State().Schema.Find("ks", "r").ID)
		if times.Most() == 0 || times.Least(token.Whole()) != 0 {
			t.Errorf("got the repair times %+v, want some for only a part of the ring", times)
		}
	})
}

func TestDoctorNamesWaitingRepair(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: map[string]string{"range_request_timeout": "5m"}},
		func(r *harness.Cluster) {
			n := r.Nodes[0]
			r.MustCtl(n, "repair ks") // it stays in the metadata for the longest request timeout
			j := harness.Admin[report.Job](r, n, "/repair", `{"keyspace": "ks"}`)
			r.RunFor(70 * time.Second)
			r.WantAdvice(r.Finding(n, "job-waiting"), "waits for another repair", "ctl repair_admin cancel -f -s ID")
			cancelAll := func() {
				for _, one := range n.State().Repairs {
					r.MustCtl(n, "repair_admin cancel -f -s "+one.ID.String())
				}
			}
			cancelAll()
			r.AwaitJob(n, j, "")
			cancelAll() // the final check of the cluster repairs it too
		})
}

// Each SSTable also has live rows, so none of them is expired.
func TestDoctorWarnsOfUnpurgedData(t *testing.T) {
	const byAge = "ALTER TABLE ks.bulk WITH tombstone_gc = {'mode': 'timeout'}"
	for _, remedy := range []string{"repair", "alter"} {
		t.Run(remedy, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
				n, dead := r.Nodes[0], r.Nodes[2]
				r.Define("CREATE TABLE ks.bulk (k blob PRIMARY KEY, v blob) WITH default_time_to_live = 60 AND " +
					"gc_grace_seconds = 3600")
				// Expired values are garbage, so only the keys must be kept.
				for range 40 {
					r.Must(n, helenus.All, "INSERT INTO ks.bulk (k, v) VALUES ("+randomBlob(r, 16<<10)+", 0x00)")
				}
				r.Must(n, helenus.All, "INSERT INTO ks.bulk (k, v) VALUES (0x01, 0x00) USING TTL 0")
				r.Flush(r.Nodes...)
				r.KillAndWait(dead)
				r.JumpTo(3 * time.Hour)
				r.RunFor(time.Minute) // until the table has been sampled
				if text := r.Finding(n, "unpurged-data"); text != "" {
					t.Errorf("a warning although the disk is nearly empty: %s", text)
				}
				usage, _ := n.Disk().DiskUsage("/")
				n.Disk().SetCapacity(int64(usage.Total-usage.Free) + 2<<20)
				r.WantAdvice(r.Finding(n, "unpurged-data"), "ks.bulk keeps about", dead.Options.Address+" is down",
					"start, replace or remove", "ctl repair --all ks bulk, now and again", byAge)
				if remedy == "alter" {
					r.Must(n, helenus.One, byAge)
				} else {
					r.RestartAndWait(dead)
					r.RunFor(harness.ConvictionTime)
					r.MustCtl(n, "repair ks bulk")
					r.RunFor(15 * time.Second)
					r.JumpTo(5 * time.Hour)
					r.MustCtl(n, "repair ks bulk")
					r.RunFor(15 * time.Second)
				}

				// The node frees the space by itself, after the next sample.
				r.JumpTo(6 * time.Hour)
				r.RunFor(time.Minute)
				size := 0
				for _, data := range r.LiveFiles(n, "bulk") {
					size += len(data)
				}
				if text := r.Finding(n, "unpurged-data"); text != "" || size > 64<<10 {
					t.Errorf("the table still has %d bytes: %s", size, text)
				}
			})
		})
	}
}

func TestDoctorNamesStaleRangesOfLostDatacenter(t *testing.T) {
	const read = "SELECT v FROM ks.r WHERE k = 'a'"
	for _, remedy := range []string{"return", "accept"} {
		t.Run(remedy, func(t *testing.T) {
			inSurvivingDatacenter(t, func(r *harness.Cluster, lost, left []*sim.Node) {
				victim := left[1]
				r.Must(victim, helenus.LocalQuorum, "INSERT INTO ks.r (k, v) VALUES ('b', 2)")
				r.LoseCommitLog(victim)
				r.RunFor(time.Minute)
				r.MustCtl(victim, "repair -local ks")
				if got, err := r.Query(left[0], helenus.LocalQuorum, read); err == nil {
					t.Fatalf("the unregistered repair has ended the staleness: the read returns %q", got)
				}
				datacenter := "the datacenter " + string(lost[0].Options.Datacenter)
				r.WantAdvice(r.Finding(left[0], "stale-ranges"), "ks.r", "waits for "+datacenter,
					"ctl repair -local KEYSPACE and then ctl recover --accept-loss KEYSPACE")
				r.WantAdvice(r.FailingCtl(victim, "recover"), datacenter+" is down",
					"ctl repair -local ks and then ctl recover --accept-loss ks")
				if remedy == "accept" {
					r.MustCtl(victim, "recover --accept-loss ks")
				} else {
					r.RestartAndWait(lost...)
					r.RunUntil(20*time.Minute, func() bool { return oldestRepair(victim.State()).Unix() > 0 })
				}
				r.RunFor(15 * time.Second)
				r.Want(left[0], helenus.LocalQuorum, read, "1")
				if text := r.Finding(left[0], "stale-ranges"); text != "" {
					t.Error(text)
				}
			})
		})
	}
}

// A session that has registered cannot record its end, so it runs again unregistered.
func TestMajorityIsLostDuringLocalRepair(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Datacenters: 2, Replicas: 2}, func(r *harness.Cluster) {
		lost, left := splitByMajority(r)
		r.Network().SetLink(left[0].Host(), left[1].Host(), &sim.Link{Delay: time.Second})
		j := harness.Admin[report.Job](r, left[0], "/repair", `{"keyspace": "ks", "local": true}`)
		if !r.RunUntil(time.Minute, func() bool { return len(left[0].State().Repairs) > 0 }) {
			t.Fatal("the repair has not registered")
		}
		r.KillAndWait(lost...)
		r.AwaitJob(left[0], j, "")
		r.AdminContains(left[0], "/jobs/"+j.ID, "", "has not marked the ranges as repaired")
	})
}
