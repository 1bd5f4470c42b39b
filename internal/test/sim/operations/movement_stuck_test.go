package operations

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

func assassination(nodes ...*sim.Node) string {
	var r report.AssassinateRequest
	for _, n := range nodes {
		r.Addresses = append(r.Addresses, n.Options.Address)
	}
	body, _ := json.Marshal(r)
	return string(body)
}

// TestLiveNodeIsNotAssassinated: a node that has just started has not heard from the others yet.
func TestLiveNodeIsNotAssassinated(t *testing.T) {
	harness.Run(t, 1, harness.FiveNodes, func(r *harness.Cluster) {
		restarted, victim := r.Nodes[3], r.Nodes[4]
		request := assassination(victim)
		r.Kill(restarted)
		r.Restart(restarted)
		var j report.Job
		r.Do("operator", func(a *sim.Actor) error {
			for a.Pause = time.Millisecond; j.ID == ""; a.Turn() {
				text, _ := restarted.Operate(context.Background(), "/assassinate", request) // fails until it listens
				_ = json.Unmarshal([]byte(text), &j)
			}
			return nil
		})
		r.AwaitJob(restarted, j, "is alive")
	})
}

// TestMovementsWhileDatacenterIsDown: nodes of dc1 join, are replaced and leave although dc2, in which
// nothing moves, is down. A replacement that could miss a QUORUM write does not start.
func TestMovementsWhileDatacenterIsDown(t *testing.T) {
	testenv.Slow(t)
	for remote := 1; remote <= 3; remote++ {
		t.Run(fmt.Sprint("dc2 has ", remote), func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
				first := r.Nodes[0]
				var far []*sim.Node
				for range remote {
					far = append(far, r.AddNodeIn("dc2"))
				}
				r.AwaitStable(time.Minute)
				r.RunJob(first, "/datacenter/add", fmt.Sprintf(`{"name": "dc2", "factor": %d}`, remote), "")
				for i := range 20 {
					r.Must(first, helenus.LocalQuorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('k%d', 1)", i))
				}
				r.LoseAll(far...)
				r.RecoverMetadata()
				r.AddNode()
				r.AwaitStable(time.Minute)
				if t.Failed() {
					return
				}
				dead := r.Nodes[1]
				r.LoseAll(dead)
				r.RecoverMetadata()
				r.Replace(dead, false)
				if remote == 2 { // the three lost replicas are a majority of five
					r.RunFor(20 * time.Second)
					r.AdminContains(first, "/movement", "", `"phase":"none"`, "--lose-writes")
				} else {
					r.AwaitStable(time.Minute)
					leaves := r.Nodes[1] // this gives dc2 ranges of the system keyspaces
					r.RunJob(leaves, "/decommission", "{}", "")
					r.StopRemoved(leaves)
				}
				if got := r.Count(first, helenus.LocalQuorum, "SELECT k FROM ks.r"); got != 20 {
					r.Errorf("%d rows are left, want 20", got)
				}
			})
		})
	}
}

// TestForcedRemovalInEveryPhase: two of the three replicas of a key are lost during a join. The
// movement names them, and assassinate ends it, names the ranges at risk and keeps the write that
// a surviving node has.
func TestForcedRemovalInEveryPhase(t *testing.T) {
	testenv.Slow(t)
	for _, test := range []struct {
		name  string
		phase meta.Phase
		reach func(f *forced) (lost []*sim.Node)
	}{
		{"copying, sources lost", meta.Copying, func(f *forced) []*sim.Node {
			f.Throttle("1KiB/s")
			f.fresh = f.join(f.given, 1)
			f.await(meta.Copying, f.Nodes...)
			return []*sim.Node{f.stays, f.given}
		}},
		{"copying, new node lost", meta.Copying, func(f *forced) []*sim.Node {
			f.fresh = f.join(f.given, 1, harness.CopyReportFile)
			f.await(meta.Copying, f.Nodes...)
			return []*sim.Node{f.stays, f.other, f.fresh}
		}},
		{"switched", meta.Switched, func(f *forced) []*sim.Node {
			f.writeWithout(f.other) // only the new node will have it
			f.copyAll()
			f.switchWithout(f.stays, f.given)
			return []*sim.Node{f.stays, f.given}
		}},
		{"switched, only the old replica has a write", meta.Switched, func(f *forced) []*sim.Node {
			f.copyAll()
			f.writeWithout(f.fresh)
			f.switchWithout(f.stays, f.other)
			return []*sim.Node{f.stays, f.other}
		}},
		{"returning", meta.Returning, func(f *forced) []*sim.Node {
			f.copyAll()
			f.switchWithout(f.given)
			f.stays.Hold(harness.MetadataLogFiles)
			f.fresh.Hold(harness.MetadataLogFiles)
			f.given.Hold()
			// Mover.Abort would first probe the nodes, and the movement would end meanwhile.
			f.Do("operator", func(*sim.Actor) error {
				abort := meta.AbortMovement{Movement: f.aside.State().Movement.Began}
				_, err := f.aside.Agent().Commit(context.Background(), abort)
				return err
			})
			return []*sim.Node{f.stays, f.fresh}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			layout := sim.Layout{Nodes: 4, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				r.FillLarge(3, 20)
				f := &forced{Cluster: r}
				f.choose()
				f.mustWrite(f.aside)
				f.forceRemoval(test.phase, test.reach(f))
			})
		})
	}
}

// TestForcedRemovalKeepsTheLastCopy: a leaving node with the only replica of its ranges is lost after its
// successors have copied them, and so is one of the successors. The movement can neither finish nor be aborted
// without dropping a live node's data.
func TestForcedRemovalKeepsTheLastCopy(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 5, Replicas: 1, Settings: map[string]string{"num_tokens": "8"}},
		func(r *harness.Cluster) {
			const rows = 100
			first := r.Nodes[0]
			for i := range rows {
				r.Must(first, helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('k%d', 1)", i))
			}
			// Choose a node whose rows go to at least two successors.
			var leaver, successor *sim.Node
			var newOwners map[helenus.HostID]int // rows per node after the decommission
			for _, n := range r.Nodes[1:] {
				s, err := meta.Apply(first.State(), meta.BeginMovement{Leaving: []helenus.HostID{n.HostID()}})
				if err != nil {
					t.Fatal(err)
				}
				p := s.Placement("ks")
				owners := map[helenus.HostID]int{}
				gains := map[helenus.HostID]bool{}
				for i := range rows {
					at := s.Partitioner.Token(fmt.Append(nil, "k", i))
					owner := p.OtherRing().Replicas(at)[0].HostID
					owners[owner]++
					if p.Replicas(at)[0].HostID == n.HostID() {
						gains[owner] = true
					}
				}
				if len(gains) > 1 {
					i := slices.IndexFunc(r.Nodes[1:], func(x *sim.Node) bool { return gains[x.HostID()] })
					leaver = n
					successor = r.Nodes[1+i]
					newOwners = owners
				}
			}
			if leaver == nil {
				t.Fatal("no node has two successors")
			}
			want := rows - newOwners[successor.HostID()]
			for _, n := range r.Nodes {
				n.Hold(harness.CopyReportFile)
			}
			r.Operate(leaver, "/decommission", "{}")
			r.RunFor(20 * time.Second)
			if m := first.State().Movement; m == nil || m.Phase != meta.Copying {
				t.Fatalf("the movement is %+v", m)
			}
			request := assassination(leaver, successor)
			r.LoseAll(leaver, successor)
			for _, n := range r.Nodes {
				n.Hold()
			}
			r.RecoverMetadata()
			if summary := r.JobSummary(first, "/assassinate", request); !strings.Contains(summary, "restarted") {
				r.Errorf("assassinate says %q", summary)
			}
			r.AwaitStable(time.Minute)
			if got := r.Count(first, helenus.One, "SELECT k FROM ks.r"); got != want {
				r.Errorf("%d rows are left, want %d", got, want)
			}
		})
}

// copyAll starts a join and lets it stream its data, but not report completion.
func (f *forced) copyAll() {
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	f.RunFor(5 * time.Second)
}

// switchWithout lets the join proceed until reads have switched, without the given nodes learning of that.
func (f *forced) switchWithout(behind ...*sim.Node) {
	for _, n := range behind {
		n.Hold(harness.MetadataLogFiles)
	}
	f.fresh.Hold()
	f.await(meta.Switched, slices.DeleteFunc(slices.Clone(f.Nodes),
		func(n *sim.Node) bool { return slices.Contains(behind, n) })...)
}

func (f *forced) forceRemoval(phase meta.Phase, lost []*sim.Node) {
	f.LoseAll(lost...)
	f.RecoverMetadata()
	f.Throttle("0KiB/s")
	f.await(phase, f.aside)
	last := lost[len(lost)-1].Options.Address
	if m := harness.Admin[report.DataMovement](f.Cluster, f.aside, "/movement", ""); !slices.Contains(m.WaitingFor,
		last) {
		f.Errorf("the movement waits for %v, want %s among them", m.WaitingFor, last)
	}
	if phase == meta.Switched && slices.Contains(lost, f.given) {
		f.AdminContains(f.aside, "/movement/abort", "{}", "cannot abort", "ctl assassinate")
	}
	query := "/movement/preview?dead=" + lost[0].Options.Address
	for _, n := range lost[1:] {
		query += "&dead=" + n.Options.Address
	}
	f.AdminContains(f.aside, query, "", "may be lost", `"keyspace":"ks"`)
	if summary := f.JobSummary(f.aside, "/assassinate", assassination(lost...)); !strings.Contains(summary,
		"keyspace ks") {
		f.Errorf("assassinate names no range at risk: %q", summary)
	}
	if f.T.Failed() {
		return
	}
	f.AwaitStable(time.Minute)
	if got := len(f.aside.State().Nodes); got != len(f.Nodes) {
		f.Errorf("%d members are left, want %d", got, len(f.Nodes))
	}
	for _, key := range f.acked {
		f.Want(f.aside, helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "7")
	}
}

// TestMovementThatCannotFinishDoesNotStart: the new node could copy from the replica that it
// succeeds, but too few replicas are alive to confirm the end.
func TestMovementThatCannotFinishDoesNotStart(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Settings: map[string]string{}}, func(r *harness.Cluster) {
		f := &forced{Cluster: r}
		f.choose()
		f.LoseAll(f.other, f.stays)
		f.RecoverMetadata()
		f.Nodes[0].Options.Seeds = []string{f.aside.Options.Address}
		f.join(f.given, 1)
		f.RunFor(20 * time.Second)
		f.AdminContains(f.aside, "/movement", "", `"phase":"none"`, f.other.Options.Address, f.stays.Options.Address)
	})
}
