package sim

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
	placement "helenus/internal/ring"
	"helenus/internal/test/testenv"
)

// recoverMetadata runs ctl metadata recover if no majority of the voters is left.
func (r *testCluster) recoverMetadata() {
	newest := r.nodes[0]
	for _, n := range r.nodes {
		if s := n.State(); s != nil && s.Node(n.HostID()) != nil && s.Node(n.HostID()).State != placement.Joining &&
			s.Epoch > newest.State().Epoch {
			newest = n
		}
	}
	if _, voters := r.electorate(); 2*len(voters) <= len(newest.State().Voters) {
		r.operate(newest, "/metadata/recover", "{}")
		r.RunFor(10 * time.Second)
	}
}

func assassination(nodes ...*Node) string {
	var r report.AssassinateRequest
	for _, n := range nodes {
		r.Addresses = append(r.Addresses, n.options.Address)
	}
	body, _ := json.Marshal(r)
	return string(body)
}

// TestLiveNodeIsNotAssassinated: a node that has just started has not heard from the others yet.
func TestLiveNodeIsNotAssassinated(t *testing.T) {
	inCluster(t, 1, fiveNodes, func(r *testCluster) {
		restarted, victim := r.nodes[3], r.nodes[4]
		request := assassination(victim)
		r.kill(restarted)
		r.Restart(restarted)
		var j report.Job
		r.do("operator", func(a *Actor) error {
			for a.Pause = time.Millisecond; j.ID == ""; a.Turn() {
				text, _ := restarted.Operate(context.Background(), "/assassinate", request) // fails until it listens
				_ = json.Unmarshal([]byte(text), &j)
			}
			return nil
		})
		r.awaitJob(restarted, j, "is alive")
	})
}

// TestMovementsWhileDatacenterIsDown: nodes of dc1 join, are replaced and leave although dc2, in which
// nothing moves, is down. A replacement that could miss a QUORUM write does not start.
func TestMovementsWhileDatacenterIsDown(t *testing.T) {
	testenv.Slow(t)
	for remote := 1; remote <= 3; remote++ {
		t.Run(fmt.Sprint("dc2 has ", remote), func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
				first := r.nodes[0]
				var far []*Node
				for range remote {
					far = append(far, r.addIn("dc2"))
				}
				r.awaitStable(time.Minute)
				r.runJob(first, "/datacenter/add", fmt.Sprintf(`{"name": "dc2", "factor": %d}`, remote), "")
				for i := range 20 {
					r.must(first, helenus.LocalQuorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('k%d', 1)", i))
				}
				r.loseAll(far...)
				r.recoverMetadata()
				r.add()
				r.awaitStable(time.Minute)
				if t.Failed() {
					return
				}
				dead := r.nodes[1]
				r.loseAll(dead)
				r.recoverMetadata()
				r.replace(dead, false)
				if remote == 2 { // the three lost replicas are a majority of five
					r.RunFor(20 * time.Second)
					r.adminContains(first, "/movement", "", `"phase":"none"`, "--lose-writes")
				} else {
					r.awaitStable(time.Minute)
					leaves := r.nodes[1] // this gives dc2 ranges of the system keyspaces
					r.runJob(leaves, "/decommission", "{}", "")
					r.removed(leaves)
				}
				if got := r.count(first, helenus.LocalQuorum, "SELECT k FROM ks.r"); got != 20 {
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
		reach func(f *forced) (lost []*Node)
	}{
		{"copying, sources lost", meta.Copying, func(f *forced) []*Node {
			f.throttle("1KiB/s")
			f.fresh = f.join(f.given, 1)
			f.await(meta.Copying, f.nodes...)
			return []*Node{f.stays, f.given}
		}},
		{"copying, new node lost", meta.Copying, func(f *forced) []*Node {
			f.fresh = f.join(f.given, 1, copied)
			f.await(meta.Copying, f.nodes...)
			return []*Node{f.stays, f.other, f.fresh}
		}},
		{"switched", meta.Switched, func(f *forced) []*Node {
			f.writeWithout(f.other) // only the new node will have it
			f.copyAll()
			f.switchWithout(f.stays, f.given)
			return []*Node{f.stays, f.given}
		}},
		{"switched, only the old replica has a write", meta.Switched, func(f *forced) []*Node {
			f.copyAll()
			f.writeWithout(f.fresh)
			f.switchWithout(f.stays, f.other)
			return []*Node{f.stays, f.other}
		}},
		{"returning", meta.Returning, func(f *forced) []*Node {
			f.copyAll()
			f.switchWithout(f.given)
			f.stays.Hold(learning)
			f.fresh.Hold(learning)
			f.given.Hold()
			// Mover.Abort would first probe the nodes, and the movement would end meanwhile.
			f.do("operator", func(*Actor) error {
				abort := meta.AbortMovement{Movement: f.aside.State().Movement.Began}
				_, err := f.aside.Agent().Commit(context.Background(), abort)
				return err
			})
			return []*Node{f.stays, f.fresh}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			layout := Layout{Nodes: 4, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
			inCluster(t, 1, layout, func(r *testCluster) {
				r.fillLarge(3, 20)
				f := &forced{testCluster: r}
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
	inCluster(t, 1, Layout{Nodes: 5, Replicas: 1, Settings: map[string]string{"num_tokens": "8"}},
		func(r *testCluster) {
			const rows = 100
			first := r.nodes[0]
			for i := range rows {
				r.must(first, helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('k%d', 1)", i))
			}
			// Choose a node whose rows go to at least two successors.
			var leaver, successor *Node
			var newOwners map[helenus.HostID]int // rows per node after the decommission
			for _, n := range r.nodes[1:] {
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
					i := slices.IndexFunc(r.nodes[1:], func(x *Node) bool { return gains[x.HostID()] })
					leaver = n
					successor = r.nodes[1+i]
					newOwners = owners
				}
			}
			if leaver == nil {
				t.Fatal("no node has two successors")
			}
			want := rows - newOwners[successor.HostID()]
			for _, n := range r.nodes {
				n.Hold(copied)
			}
			r.operate(leaver, "/decommission", "{}")
			r.RunFor(20 * time.Second)
			if m := first.State().Movement; m == nil || m.Phase != meta.Copying {
				t.Fatalf("the movement is %+v", m)
			}
			request := assassination(leaver, successor)
			r.loseAll(leaver, successor)
			for _, n := range r.nodes {
				n.Hold()
			}
			r.recoverMetadata()
			if summary := r.forcedJob(first, "/assassinate", request); !strings.Contains(summary, "restarted") {
				r.Errorf("assassinate says %q", summary)
			}
			r.awaitStable(time.Minute)
			if got := r.count(first, helenus.One, "SELECT k FROM ks.r"); got != want {
				r.Errorf("%d rows are left, want %d", got, want)
			}
		})
}

// copyAll starts a join and lets it stream its data, but not report completion.
func (f *forced) copyAll() {
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	f.RunFor(5 * time.Second)
}

// switchWithout lets the join proceed until reads have switched, without the given nodes learning of that.
func (f *forced) switchWithout(behind ...*Node) {
	for _, n := range behind {
		n.Hold(learning)
	}
	f.fresh.Hold()
	f.await(meta.Switched, slices.DeleteFunc(slices.Clone(f.nodes),
		func(n *Node) bool { return slices.Contains(behind, n) })...)
}

func (f *forced) forceRemoval(phase meta.Phase, lost []*Node) {
	f.loseAll(lost...)
	f.recoverMetadata()
	f.throttle("0KiB/s")
	f.await(phase, f.aside)
	last := lost[len(lost)-1].options.Address
	if m := admin[report.DataMovement](f.testCluster, f.aside, "/movement", ""); !slices.Contains(m.WaitingFor, last) {
		f.Errorf("the movement waits for %v, want %s among them", m.WaitingFor, last)
	}
	if phase == meta.Switched && slices.Contains(lost, f.given) {
		f.adminContains(f.aside, "/movement/abort", "{}", "cannot abort", "ctl assassinate")
	}
	query := "/movement/preview?dead=" + lost[0].options.Address
	for _, n := range lost[1:] {
		query += "&dead=" + n.options.Address
	}
	f.adminContains(f.aside, query, "", "may be lost", `"keyspace":"ks"`)
	if summary := f.forcedJob(f.aside, "/assassinate", assassination(lost...)); !strings.Contains(summary,
		"keyspace ks") {
		f.Errorf("assassinate names no range at risk: %q", summary)
	}
	if f.t.Failed() {
		return
	}
	f.awaitStable(time.Minute)
	if got := len(f.aside.State().Nodes); got != len(f.nodes) {
		f.Errorf("%d members are left, want %d", got, len(f.nodes))
	}
	for _, key := range f.acked {
		f.wants(f.aside, helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "7")
	}
}

// TestMovementThatCannotFinishDoesNotStart: the new node could copy from the replica that it
// succeeds, but too few replicas are alive to confirm the end.
func TestMovementThatCannotFinishDoesNotStart(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Settings: map[string]string{}}, func(r *testCluster) {
		f := &forced{testCluster: r}
		f.choose()
		f.loseAll(f.other, f.stays)
		f.recoverMetadata()
		f.nodes[0].options.Seeds = []string{f.aside.options.Address}
		f.join(f.given, 1)
		f.RunFor(20 * time.Second)
		f.adminContains(f.aside, "/movement", "", `"phase":"none"`, f.other.options.Address, f.stays.options.Address)
	})
}
