package planner

import (
	"slices"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
)

// TestStaleGoals checks that a plan whose joins, leaves or weights no longer apply is reported as stale, with the
// reason.
func TestStaleGoals(t *testing.T) {
	r := rings.Parsed(t, classic)
	for _, c := range []struct {
		name, want string
		goal       balance.Goal
		change     func(*balance.Ring)
	}{
		{"joined", "g cannot join: it is already in the ring",
			balance.Goal{Join: []balance.Join{{ID: "g", DC: "", Rack: ""}}, Tolerance: "0.3"}, func(r *balance.Ring) {
				r.Nodes = append(r.Nodes,
					balance.Node{ID: "g", Weight: balance.WeightOne, Tokens: []balance.Position{balance.At(5)}})
			}},
		{"left", "f cannot leave: it is not in the ring", balance.Goal{Leave: []string{"f"}, Tolerance: "0.9"},
			func(r *balance.Ring) { r.Nodes = r.Nodes[:5] }},
		{"gone with its weight", "weight of f: no such node",
			balance.Goal{Weights: map[string]balance.Decimal{"f": "2"}},
			func(r *balance.Ring) { r.Nodes = r.Nodes[:5] }},
		{"moved", "step 1: wrong from: ", balance.Goal{},
			func(r *balance.Ring) { r.Nodes[5].Tokens[0] = balance.At(291) }},
	} {
		p, err := MakePlan(r, c.goal)
		if err != nil {
			t.Fatal(err)
		}
		later := r.Clone()
		c.change(later)
		v, err := balance.Verify(p, later)
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if v.Valid || !v.Outdated || len(v.Steps) > 0 || !strings.HasPrefix(v.Reason, "stale: ") ||
			!strings.Contains(v.Reason, c.want) || len(v.Ownership.Before) != len(later.Nodes) {
			t.Errorf("%s: %+v, not %q", c.name, v, c.want)
		}
		p.RingHash = ""
		if _, err := balance.Verify(p, later); (err != nil) != (c.name != "moved") {
			t.Errorf("%s, of a plan that names no ring: %v", c.name, err)
		}
	}
}

// TestDiskAfter checks that data that was not cleaned up counts as disk usage.
func TestDiskAfter(t *testing.T) {
	r := rings.Parsed(t,
		`{"circumference":300,"nodes":[{"id":"a","tokens":[0]},{"id":"b","tokens":[90]},{"id":"c","tokens":[180]}],
		"keyspaces":[{"name":"ks","strategy":"SimpleStrategy","rf":1}]}`)
	for cleanup, want := range map[string]balance.Amount{balance.CleanupEach: "110", balance.CleanupDeferred: "120"} {
		p, err := MakePlan(r, balance.Goal{Cleanup: cleanup})
		if err != nil {
			t.Fatal(err)
		}
		// a, with 120, goes from 0 to 290 and then loses 10 more to c.
		if len(p.Steps) != 2 || p.Steps[0].Node != "a" || p.Steps[0].DiskAfter["a"] != want ||
			p.Steps[1].DiskAfter["a"] != "100" {
			t.Errorf("%s: %+v, not %s on a", cleanup, p.Steps, want)
		}
	}
}

// TestVerifyWarns checks that plans from other tools get the same warnings as our own.
func TestVerifyWarns(t *testing.T) {
	r := rings.Parsed(t, strings.Replace(classic, `"rf":2`, `"rf":7`, 1))
	for i := range r.Nodes {
		r.Nodes[i].Rack = "AAABBB"[i : i+1]
	}
	v, err := balance.Verify(&balance.Plan{RingHash: r.Hash(),
		Goal: balance.Goal{Mode: balance.ModeRack, Racks: balance.RacksRequire, Tolerance: "0.9"}}, r)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"RF above nodes: keyspace ks wants 7 replicas in the cluster, which has 6 nodes",
		"racks should alternate, but 4 runs of consecutive tokens repeat a rack",
		"mode rack balances ranges within racks, but SimpleStrategy of keyspace ks ignores racks",
	} {
		if !strings.Contains(strings.Join(v.Warnings, "\n"), want) {
			t.Errorf("%q, not %q", v.Warnings, want)
		}
	}
	v, err = balance.Verify(&balance.Plan{RingHash: r.Hash()}, r)
	if err != nil || !strings.Contains(strings.Join(v.Warnings, "\n"),
		"RF above nodes: keyspace ks wants 7 replicas in the cluster, which has 6 nodes") {
		t.Errorf(`Verify warnings = %q, %v, want "RF above nodes" for 7 replicas on 6 nodes`, v.Warnings, err)
	}
}

func TestUnknownKeyspaces(t *testing.T) {
	r := rings.Parsed(t, classic)
	p, err := MakePlan(r, balance.Goal{})
	if err != nil {
		t.Fatal(err)
	}
	const unknown = "which the ring does not have"
	if v, err := balance.Verify(p, r); err != nil || strings.Contains(strings.Join(v.Warnings, "\n"), unknown) {
		t.Errorf("Verify warnings = %q, %v, want none about an unknown keyspace", v.Warnings, err)
	}
	p.Steps[0].Streams = append(p.Steps[0].Streams, balance.Stream{Keyspace: "gone"}, balance.Stream{Keyspace: "gone"})
	if v, err := balance.Verify(p, r); err != nil ||
		strings.Count(strings.Join(v.Warnings, "\n"), "step 1 streams keyspace gone, "+unknown) != 1 {
		t.Errorf("Verify warnings = %q, %v, want exactly one about the unknown keyspace gone", v.Warnings, err)
	}
}

// TestDiskAfterEarlyCleanup checks disk_after when a deferred cleanup runs early because a node regains a range.
func TestDiskAfterEarlyCleanup(t *testing.T) {
	early := 0
	for seed := range 12 {
		r := rings.Big(t, 6+seed, 1, 1, 2, 0)
		w, err := balance.NewTask(r, balance.Goal{Cleanup: balance.CleanupDeferred})
		if err != nil {
			t.Fatal(err)
		}
		p, err := MakePlan(r, w.Goal)
		if err != nil {
			t.Fatal(err)
		}
		acts := w.Actions(p)
		slices.Reverse(acts) // This order streams more, because nodes regain ranges that they lost.
		if p, _, err = balance.BuildPlan(r, w.Goal, acts, w.Model); err != nil {
			t.Fatal(err)
		}
		for i := range p.Steps {
			s := &p.Steps[i]
			if r, err = balance.Apply(r, &p.Goal, s); err != nil {
				t.Fatal(err)
			}
			v, err := balance.Verify(&balance.Plan{RingHash: r.Hash()}, r)
			if err != nil {
				t.Fatal(err)
			}
			for _, id := range s.Cleanup {
				held, told := s.DiskAfter[id]
				if told && i+1 < len(p.Steps) {
					early++
				}
				if told && held != v.Ownership.Before[id].Bytes {
					t.Errorf("seed %d, step %d: %s holds %s after its cleanup, not %s", seed, i+1, id, held,
						v.Ownership.Before[id].Bytes)
				}
			}
		}
	}
	if early < 4 {
		t.Errorf("%d cleanups were early", early)
	}
}
