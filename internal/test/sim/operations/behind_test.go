package operations

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// A node that stays behind would keep serving a dropped table, and acknowledge writes to it.
func TestNodeThatStaysBehindRefusesClients(t *testing.T) {
	testenv.Slow(t)
	fail := func(err error) func(*sim.Node) {
		return func(n *sim.Node) {
			n.FailsOnly = "/metadata/"
			n.FailDisk(1<<20, err)
		}
	}
	for _, test := range []struct {
		name, advice string
		fault        func(*sim.Node)
	}{
		{"failing disk", "restart", fail(syscall.EIO)},
		{"full disk", "no free space", fail(syscall.ENOSPC)},
		{"hung disk", "check its disks", func(n *sim.Node) { n.Hold(harness.MetadataLogFiles) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
				leader, followers := r.LeaderAndFollowers()
				victim := followers[0]
				test.fault(victim)
				r.Must(leader, helenus.One, "CREATE TABLE ks.later (k int PRIMARY KEY)")
				r.RunFor(15 * time.Second)
				r.WantServing(victim, true)
				r.RunFor(harness.SuspendedWithin - 15*time.Second)
				r.WantServing(victim, false)
				r.WantServing(followers[1], true)
				r.AdminContains(leader, "/status", "", "serves no clients", test.advice)

				victim.FailDisk(0, nil)
				victim.Hold()
				if test.advice == "restart" {
					r.KillAndWait(victim)
					r.RestartAndWait(victim)
				}
				r.RunFor(10 * time.Second)
				r.Want(victim, helenus.One, "SELECT k FROM ks.later", "")
			})
		})
	}
}

// A node that cannot store a change of roles does not wait: it would accept a revoked password meanwhile.
func TestNodeThatMissesRoleChangeRefusesClients(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		leader, followers := r.LeaderAndFollowers()
		victim := followers[0]
		victim.FailsOnly = "/metadata/"
		victim.FailDisk(1<<20, syscall.ENOSPC)
		r.Do("operator", func(*sim.Actor) error {
			_, err := leader.Agent().Commit(context.Background(), meta.CreateRole{Name: "reader"})
			return err
		})
		r.RunFor(10 * time.Second)
		r.WantServing(victim, false)
		victim.FailDisk(0, nil)
		r.RunFor(10 * time.Second)
		r.WantServing(victim, true)
	})
}

// A change that every node stores and none can apply must not stop the whole cluster.
func TestChangeThatNoNodeAppliesStopsNone(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.dropped (k int PRIMARY KEY)")
		leader, _ := r.LeaderAndFollowers()
		for _, n := range r.Nodes {
			n.Hold("/dropping-")
		}
		r.Go(
			"operator",
			func(a *sim.Actor) { _ = a.Exec(context.Background(), leader, "DROP TABLE ks.dropped") },
		) // it may time out
		r.RunFor(harness.SuspendedWithin)
		for _, n := range r.Nodes {
			if n.State().Schema.Find("ks", "dropped") != nil {
				r.T.Fatalf("%s has not stored the change", n.Name())
			}
			r.WantServing(n, true)
			n.Hold()
		}
		r.RunFor(10 * time.Second)
	})
}

func TestDoctorNamesHungDisk(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		leader, followers := r.LeaderAndFollowers()
		victim := followers[0]
		critical := func() (rules []string) {
			for _, f := range harness.Admin[report.Diagnosis](r, leader, "/doctor", "").Findings {
				if f.Severity == report.Critical && f.Rule != "open-port" {
					rules = append(rules, fmt.Sprint(f.Rule, f.Nodes))
				}
			}
			return rules
		}
		victim.Hold("/")
		r.Must(leader, helenus.One, "CREATE TABLE ks.later (k int PRIMARY KEY)")
		r.Must(leader, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1)")
		r.RunFor(harness.SuspendedWithin)
		if got, want := critical(), "disk-hung["+victim.Options.Address+"]"; !slices.Equal(got, []string{want}) {
			r.Errorf("the doctor finds %v, want %s", got, want)
		}
		r.WantAdvice(victim.Log(), "a disk does not respond")
		victim.Hold()
		r.RunFor(15 * time.Second)
		if got := critical(); len(got) > 0 {
			r.Errorf("after the disk has recovered, the doctor finds %v", got)
		}
	})
}

// Both a voter and another member can change the schema while only their link to the leader is cut.
func TestProposalsAreForwarded(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
		leader, followers := r.LeaderAndFollowers()
		for i, n := range followers {
			r.Network().Cut(n.Host(), leader.Host(), true)
			r.Network().Cut(leader.Host(), n.Host(), true)
			r.RunFor(time.Duration(i) * 10 * time.Second)
			r.Must(n, helenus.One, fmt.Sprintf("CREATE TABLE ks.t%d (k int PRIMARY KEY)", i))
			r.Heal(r.Nodes)
			r.RunFor(harness.ConvictionTime)
		}
	})
}

// Two replicas that have missed a DROP acknowledge QUORUM writes to the dropped table. A client must not take those for
// writes to a new table of that name.
func TestNameIsNotReusedWhileQuorumMissesDrop(t *testing.T) {
	testenv.Slow(t)
	const create = "CREATE TABLE ks.t (k text PRIMARY KEY)"
	for name, drop := range map[string][]string{
		"table": {"DROP TABLE ks.t"},
		"keyspace": {"DROP KEYSPACE ks",
			"CREATE KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 5}"},
	} {
		t.Run(name, func(t *testing.T) {
			harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
				r.Define(create)
				behind, others := nodes[:2], nodes[2:]
				r.Separate(behind, true)
				r.RunFor(harness.ConvictionTime)
				r.Must(others[0], helenus.Quorum, drop...)
				r.Must(others[0], helenus.Quorum, "CREATE TABLE ks.unrelated (k int PRIMARY KEY)")
				_, refusal := r.Query(others[0], helenus.Quorum, create)
				if refusal != nil {
					r.WantAdvice(refusal.Error(), "ks.t", "Start or reconnect", behind[0].Options.Address)
					r.Separate(behind, false)
					r.RunFor(harness.ConvictionTime)
					r.Define(create)
				}
				r.Must(behind[0], helenus.Quorum, "INSERT INTO ks.t (k) VALUES ('"+key+"')")
				r.Separate(behind, false)
				r.RunFor(harness.ConvictionTime)
				r.Want(others[0], helenus.All, "SELECT k FROM ks.t", "'"+key+"'")
			})
		})
	}
}

// The error offers to remove the nodes that have missed the DROP.
func TestNameIsReusedAfterRemovalOfLostQuorum(t *testing.T) {
	testenv.Slow(t)
	const create = "CREATE TABLE ks.t (k text PRIMARY KEY)"
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		r.Define(create)
		lost, at := nodes[:2], nodes[2]
		r.LoseAll(lost...)
		r.Must(at, helenus.Quorum, "DROP TABLE ks.t")
		_, err := r.Query(at, helenus.Quorum, create)
		r.WantError("CREATE", err, "ctl assassinate")
		for _, n := range nodes {
			if named := strings.Contains(fmt.Sprint(err), n.Options.Address); named != slices.Contains(lost, n) {
				r.T.Fatalf("%s is offered for removal: %t: %v", n.Name(), named, err)
			}
		}
		r.JobSummary(at, "/assassinate",
			fmt.Sprintf(`{"addresses": [%q, %q]}`, lost[0].Options.Address, lost[1].Options.Address))
		r.Define(create)
		r.Must(at, helenus.Quorum, "INSERT INTO ks.t (k) VALUES ('"+key+"')")
		r.Want(at, helenus.All, "SELECT k FROM ks.t", "'"+key+"'")
	})
}

// ctl migrate load replaces a table with its staged copy. Each run begins with the action create, also one that finds
// the copy published.
func TestMigrationIsNotDoneWhileMemberMissesIt(t *testing.T) {
	testenv.Slow(t)
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, _ []*sim.Node) {
		at, followers := r.LeaderAndFollowers()
		behind := followers[3:]
		stage := func(action report.LoadStageAction, tables ...report.StagedTable) (err error) {
			body, _ := json.Marshal(report.LoadStageRequest{Action: action, Tables: tables})
			r.Do("operator", func(*sim.Actor) error {
				_, err = at.Operate(context.Background(), "/load/stage", string(body))
				return nil
			})
			return err
		}
		table := report.StagedTable{Keyspace: "ks", Table: "n"}
		if err := stage(report.StageCreate, table); err != nil {
			r.T.Fatal(err)
		}
		table.Version = harness.Admin[report.LoadPlan](r, at, "/load/plan?keyspace=ks&table=n&staged=true", "").Version
		r.Separate(behind, true)
		r.RunFor(harness.ConvictionTime)
		r.WantError("publish", stage(report.StagePublish, table), behind[0].Options.Address)
		if at.State().Staging == nil {
			r.T.Fatal("the copy was published while a member was down")
		}
		r.Separate(behind, false)
		r.RunFor(harness.ConvictionTime)

		behind[0].Hold(harness.MetadataLogFiles)
		r.WantError("publish", stage(report.StagePublish, table), behind[0].Options.Address)
		r.Separate(behind, true)
		behind[0].Hold()
		r.RunFor(harness.ConvictionTime)
		r.WantError("the next run", stage(report.StageCreate), behind[0].Options.Address)
		r.Separate(behind, false)
		r.RunFor(harness.ConvictionTime)
		if err := stage(report.StageCreate); err != nil {
			r.T.Fatal(err)
		}
		r.Must(behind[0], helenus.Quorum, "UPDATE ks.n SET n = n + 1 WHERE k = '"+key+"'")
		r.Want(at, helenus.All, "SELECT n FROM ks.n", "1")
	})
}
