package sim

import (
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

// splitByMajority returns the nodes of the datacenter that has most voters, and those of the other one.
func (r *testCluster) splitByMajority() (major, minor []*Node) {
	_, voters := r.electorate()
	votes := 0
	for _, n := range r.nodes {
		if n.options.Datacenter != r.nodes[0].options.Datacenter {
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
func inSurvivingDatacenter(t *testing.T, test func(r *testCluster, lost, left []*Node)) {
	inCluster(t, 1, Layout{Nodes: 4, Datacenters: 2, Replicas: 2, Settings: noHints}, func(r *testCluster) {
		lost, left := r.splitByMajority()
		r.die(lost[0], lost[1], left[1])
		r.must(left[0], helenus.LocalOne, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.restart(left[1])
		r.RunFor(convicted)
		test(r, lost, left)
	})
}

func TestLocalRepairWithoutMajority(t *testing.T) {
	inSurvivingDatacenter(t, func(r *testCluster, _, left []*Node) {
		r.wantsAdvice(r.failingCtl(left[0], "repair --force ks"), "majority of the metadata voters", "ctl repair -local")
		r.wantsAdvice(r.mustCtl(left[0], "repair -local ks"), "1 rows sent", "has not marked the ranges as repaired")
		r.die(left[0])
		r.wants(left[1], helenus.LocalOne, "SELECT v FROM ks.r WHERE k = 'a'", "1")
	})
}

// The session's requests are slow, so the replicas apply new epochs before it has ended.
func TestMajorityReturnsDuringLocalRepair(t *testing.T) {
	inSurvivingDatacenter(t, func(r *testCluster, lost, left []*Node) {
		r.net.SetLink(left[0].host, left[1].host, &Link{Delay: time.Second})
		j := admin[report.Job](r, left[0], "/repair", `{"keyspace": "ks", "local": true}`)
		r.restart(lost...)
		r.must(lost[0], helenus.One, WorkloadTable("ks.later"))
		if admin[report.Job](r, left[0], "/jobs/"+j.ID, "").State != report.Running {
			t.Fatal("the repair has ended before the majority was back")
		}
		r.awaitJob(left[0], j, "")
		r.die(lost[0], lost[1], left[0])
		r.wants(left[1], helenus.LocalOne, "SELECT v FROM ks.r WHERE k = 'a'", "1")
	})
}
