package planner

import (
	"encoding/json"
	"errors"
	"math/big"
	"reflect"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

const classic = `{"circumference":300,"nodes":[
{"id":"a","tokens":[10]},{"id":"b","tokens":["60"]},{"id":"c","tokens":[110]},
{"id":"d","tokens":[160]},{"id":"e","tokens":[210]},{"id":"f","tokens":[290]}],
"keyspaces":[{"name":"ks","strategy":"SimpleStrategy","rf":2}]}`

func TestClassic(t *testing.T) {
	r := rings.Parsed(t, classic)
	p, err := MakePlan(r, balance.Goal{Frontier: 3, Throughput: "10"})
	if err != nil {
		t.Fatal(err)
	}
	if p.Summary.Moves != 1 || p.Steps[0].To != "260" || p.Summary.Bytes != "30" ||
		p.Summary.Proof != balance.ProofExhaustive || p.Summary.ETA != 3 {
		t.Fatalf("plan = %+v with steps %+v, want 1 move of 30 bytes to token 260, an exhaustive proof and ETA 3",
			p.Summary, p.Steps)
	}
	text, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	back, err := balance.ParsePlan(text)
	if err != nil {
		t.Fatal(err)
	}
	v, err := balance.Verify(back, r)
	if err != nil || !v.Valid || !v.Balanced || v.Bytes != "30" {
		t.Fatalf("Verify = %+v, %v, want valid and balanced with 30 bytes moved", v, err)
	}
	again, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	if rings.Parsed(t, string(again)).Hash() != r.Hash() {
		t.Fatal("a ring does not survive JSON")
	}
}

func TestEvenRingsNeedNothing(t *testing.T) {
	for _, text := range []string{classic[:strings.Index(classic, "290")] + "260" +
		classic[strings.Index(classic, "290")+3:],
		`{"circumference":"300","nodes":[{"id":"a","tokens":[0]},{"id":"b","tokens":[50]},{"id":"c","tokens":[100]},{"id":"d","tokens":[150]},{"id":"e","tokens":[200]},{"id":"f","tokens":[250]}]}`} {
		p, err := MakePlan(rings.Parsed(t, text), balance.Goal{})
		if err != nil || p.Summary.Moves != 0 || p.Summary.Proof != balance.ProofExhaustive {
			t.Fatalf("plan for an even ring = %+v, %v, want no moves and an exhaustive proof", p, err)
		}
	}
}

func TestTwoDatacentersDoNotCollide(t *testing.T) {
	r := rings.Parsed(t, `{"nodes":[
	{"id":"a","dc":"x","tokens":["0"]},{"id":"b","dc":"x","tokens":["7"]},
	{"id":"c","dc":"y","tokens":["-9223372036854775808"]},{"id":"d","dc":"y","tokens":["9"]}],
	"keyspaces":[{"name":"ks","strategy":"NetworkTopologyStrategy","dcs":{"x":1,"y":1}}]}`)
	p, err := MakePlan(r, balance.Goal{})
	if err != nil {
		t.Fatal(err)
	}
	if v, err := balance.Verify(p, r); err != nil || !v.Valid {
		t.Fatalf("Verify = %+v, %v, want a valid plan", v, err)
	}
}

func TestWeightsAndSkew(t *testing.T) {
	r := rings.Parsed(t, `{"circumference":400,"nodes":[
	{"id":"a","tokens":[0],"weight":2},{"id":"b","tokens":[90]},{"id":"c","tokens":[150]}],
	"keyspaces":[{"name":"ks","strategy":"SimpleStrategy","rf":1,"bytes_per_token":"0.5"}]}`)
	p, err := MakePlan(r, balance.Goal{})
	if err != nil {
		t.Fatal(err)
	}
	if p.Summary.Moves != 2 || p.Ownership.After["a"].Bytes != "100" {
		t.Fatalf("weighted plan = %+v with ownership %+v, want 2 moves and 100 bytes on a",
			p.Summary, p.Ownership.After)
	}
	r = rings.Parsed(t, `{"circumference":400,"nodes":[{"id":"a","tokens":[0]},{"id":"b","tokens":[200]}],
	"keyspaces":[{"name":"ks","strategy":"SimpleStrategy","rf":1,"density":[["0","3"],["100","1"]]}]}`)
	if p, err = MakePlan(r, balance.Goal{}); err != nil {
		t.Fatal(err)
	}
	// b stays: 99 bytes and a third of a token off, against 100 bytes for a's staying.
	if p.Summary.Moves != 1 || p.Summary.Bytes != "99" || p.Ownership.After["a"].Bytes != "299" ||
		p.Ownership.After["b"].Bytes != "301" {
		t.Fatalf("skewed plan = %+v with ownership %+v, want 1 move of 99 bytes, leaving 299 on a and 301 on b",
			p.Summary, p.Ownership.After)
	}
}

func TestMovesMaxAndDisk(t *testing.T) {
	testenv.Slow(t)
	r := rings.Big(t, 12, 1, 1, 2, 0)
	before, err := MakePlan(r, balance.Goal{Frontier: 5})
	if err != nil {
		t.Fatal(err)
	}
	last := before.Ownership.Stats.Before.Worst
	for k, f := range before.Frontier[:4] {
		if f.Moves != k || (k > 0 && f.Worst >= last) {
			t.Fatalf("frontier = %+v, want entry %d to have that many moves and, if any, a worst deviation below %v",
				before.Frontier, k, last)
		}
	}
	p, err := MakePlan(r, balance.Goal{MovesMax: 3})
	if err != nil || p.Summary.Moves != 3 {
		t.Fatalf("MakePlan with MovesMax 3 = %+v, %v, want 3 moves", p, err)
	}
	if v, err := balance.Verify(p, r); err != nil || !v.Valid || v.Balanced {
		t.Fatalf("Verify of the limited plan = %+v, %v, want valid but not balanced", v, err)
	}
	for i := range r.Nodes {
		r.Nodes[i].DiskFree = big.NewInt(1)
	}
	if p, err = MakePlan(r, balance.Goal{}); err != nil ||
		!strings.Contains(strings.Join(p.Warnings, "\n"), "disk space is not checked") {
		t.Fatalf("tokens fill no disk: %v %v", err, p)
	}
	r.Keyspaces[0].PerToken = "1"
	var impossible *balance.Impossible
	if _, err := MakePlan(r, balance.Goal{}); !errors.As(err, &impossible) || !strings.Contains(err.Error(), "disk") {
		t.Fatalf("MakePlan without enough disk space = %v, want an Impossible error about the disk", err)
	}
}

func TestVnodesAndGrowth(t *testing.T) {
	r := rings.Big(t, 9, 8, 3, 3, 0)
	growth, err := Simulate(r, balance.Goal{Tolerance: "0.1"}, []int{10, 12})
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range growth {
		if g.Worst > 0.1 {
			t.Fatalf("growth step = %+v, want a worst deviation of at most 0.1", g)
		}
	}
	single, err := Simulate(rings.Big(t, 3, 1, 1, 2, 0), balance.Goal{}, []int{4, 8, 16})
	if err != nil {
		t.Fatal(err)
	}
	if single[2].Moves != 0 || single[2].Worst > 1e-9 {
		t.Fatalf("doubling an even ring takes no move: %+v", single)
	}
}

// TestNoNegligibleMoves checks that every token move transfers a noticeable part of a node's share.
func TestNoNegligibleMoves(t *testing.T) {
	for racks, most := range map[int]int{1: 66, 3: 46} {
		r := rings.Big(t, 30, 16, racks, 3, 0)
		p, err := MakePlan(r, balance.Goal{Tolerance: "0.05"})
		if err != nil {
			t.Fatal(err)
		}
		share := 3 * r.Size().Float() / 30
		for _, s := range p.Steps {
			if s.Bytes.Float() < 1e-4*share {
				t.Errorf("%d racks: step %d brings %s of %.0f tokens", racks, s.N, s.Bytes, share)
			}
		}
		if len(p.Steps) > most {
			t.Errorf("%d racks: %d steps", racks, len(p.Steps))
		}
	}
}

// TestNoVnodeBoundInPrimaryMode checks that no bound is reported if primary ranges are balanced but replicas are
// streamed, since a shift between two replicas streams nothing.
func TestNoVnodeBoundInPrimaryMode(t *testing.T) {
	r := rings.Big(t, 12, 16, 3, 3, 0)
	for mode, known := range map[string]bool{balance.ModePrimary: false, balance.ModeRack: true,
		balance.ModeReplicated: true} {
		p, err := MakePlan(r, balance.Goal{Mode: mode, Tolerance: "0.05"})
		if err != nil {
			t.Fatal(err)
		}
		if bound := p.Summary.LowerBound.Float(); (bound > 0) != known || bound > p.Summary.Bytes.Float() {
			t.Errorf("%s: %s bytes, at least %s", mode, p.Summary.Bytes, p.Summary.LowerBound)
		}
	}
}

func TestBadInput(t *testing.T) {
	for _, c := range []struct{ ring, want string }{
		{`{"circumference":300,"nodes":[]}`, "no nodes"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[]}]}`, "no node has a token"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[1]},{"id":"b","tokens":[1]}]}`,
			"token 1 belongs to a and to b"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[300]}]}`, "out of range: the ring runs from 0 to 299"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[1]},{"id":"a","tokens":[2]}]}`, "listed twice"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":["x"]}]}`, "not a number"},
		{`{"circumference":0,"nodes":[{"id":"a","tokens":[0]}]}`, "circumference"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[1],"weight":-1}]}`, "weight"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[1]}],"keyspaces":[{"name":"k","strategy":"SimpleStrategy"}]}`,
			"needs rf"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[1]}],"keyspaces":[{"name":"k","strategy":"Foo","rf":1}]}`,
			"unknown strategy"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[1]}],"keyspaces":[{"name":"k","strategy":"SimpleStrategy","rf":1,"bytes_per_token":"-1"}]}`,
			"not a density"},
		{`{"circumference":300,"nodes":[{"id":"a","tok`, "ring JSON"},
	} {
		if _, err := balance.Parse([]byte(c.ring)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, not %q", c.ring, err, c.want)
		}
	}
	for _, c := range []struct {
		goal balance.Goal
		want string
	}{
		{balance.Goal{Tolerance: "5"}, "tolerance"},
		{balance.Goal{Mode: "even"}, "mode"},
		{balance.Goal{Leave: []string{"z"}}, "not in the ring"},
		{balance.Goal{Join: []balance.Join{{ID: "a", DC: "", Rack: ""}}}, "is already in the ring"},
		{balance.Goal{Objective: []string{"moves", "moves"}}, "objective"},
		{balance.Goal{Racks: balance.RacksIgnore, Objective: []string{"rack"}}, "ignored"},
		{balance.Goal{Weights: map[string]balance.Decimal{"z": "2"}}, "no such node"},
		{balance.Goal{Leave: []string{"a", "b", "c", "d", "e", "f"}}, "no node would be left"},
		{balance.Goal{Join: []balance.Join{{ID: "g", DC: "", Rack: ""}, {ID: "g", DC: "", Rack: ""}}},
			"is listed twice"},
		{balance.Goal{Join: []balance.Join{{ID: "g", DC: "", Rack: ""}}, Leave: []string{"g"}},
			"g cannot leave: it is not in the ring"},
		{balance.Goal{BytesMax: "x"}, "max_bytes"},
		{balance.Goal{Throughput: "-1"}, "throughput"},
		{balance.Goal{MovesMax: 1, Join: []balance.Join{{ID: "g", DC: "", Rack: ""}, {ID: "h", DC: "", Rack: ""}}},
			"need more moves or bytes"},
		{balance.Goal{BytesMax: "1"}, "needs more moves or bytes than are allowed"},
	} {
		if _, err := MakePlan(rings.Parsed(t, classic), c.goal); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, not %q", c.goal, err, c.want)
		}
	}
	r := rings.Parsed(t, classic)
	r.Nodes[2].State = "DN"
	if _, err := MakePlan(r, balance.Goal{}); err == nil || !strings.Contains(err.Error(), "c is down") {
		t.Errorf("a node down: %v", err)
	}
	r = rings.Parsed(
		t,
		`{"circumference":300,"nodes":[{"id":"a","dc":"x","tokens":[0]},{"id":"b","dc":"x","tokens":[9]}],"keyspaces":[{"name":"k","strategy":"NetworkTopologyStrategy","dcs":{"x":2}}]}`,
	)
	if _, err := MakePlan(r, balance.Goal{Leave: []string{"a"}}); err == nil ||
		!strings.Contains(err.Error(),
			"RF above nodes: 1 would be left in datacenter x, and keyspace k has 2 replicas there") {
		t.Errorf("too few would be left: %v", err)
	}
}

func TestWarnings(t *testing.T) {
	const two = `{"circumference":300,"nodes":[{"id":"a","dc":"x","rack":"r","tokens":[0]},{"id":"b","dc":"x","rack":"r","tokens":[150]},{"id":"idle","dc":"x","rack":"r","tokens":[]}],"keyspaces":[`
	racks := `{"circumference":300,"nodes":[{"id":"a","dc":"x","rack":"r","tokens":[0]},{"id":"b","dc":"x","rack":"r","tokens":[150]},{"id":"c","dc":"x","rack":"s","tokens":[70]}],
		"keyspaces":[{"name":"k","strategy":"NetworkTopologyStrategy","dcs":{"x":2}}]}`
	for _, c := range []struct {
		ring, want string
		goal       balance.Goal
	}{
		{two + `{"name":"k","strategy":"SimpleStrategy","rf":3}]}`,
			"RF above nodes: keyspace k wants 3 replicas in the cluster, which has 2 nodes", balance.Goal{}},
		{two + `{"name":"k","strategy":"NetworkTopologyStrategy","dcs":{"x":1,"y":2}}]}`,
			"keyspace k wants 2 replicas in datacenter y, which has no node", balance.Goal{}},
		{two + `{"name":"k","strategy":"SimpleStrategy","rf":1}]}`,
			"idle has no token and does not join: it is ignored", balance.Goal{}},
		{two + `{"name":"k","strategy":"SimpleStrategy","rf":1,"density":[["0","1"],["99","5000"],["100","1"]]}]}`,
			"a partition of keyspace k at token 100 holds 5000 bytes, more than a node's ideal share of 2649",
			balance.Goal{}},
		{two[:len(two)-len(`,"keyspaces":[`)] + `}`, "no keyspace is given", balance.Goal{}},
		{two + `{"name":"k","strategy":"SimpleStrategy","rf":1}]}`,
			`rack "z" of datacenter "x", which n joins, has no other node`,
			balance.Goal{Join: []balance.Join{{ID: "n", DC: "x", Rack: "z"}}}},
		{two + `{"name":"k","strategy":"SimpleStrategy","rf":1}]}`, `datacenter "z", which n joins, has no other node`,
			balance.Goal{Join: []balance.Join{{ID: "n", DC: "z", Rack: "r"}}}},
		{racks, "rack s holds 1 of 3 nodes: its node must hold 100% of the data of keyspace k", balance.Goal{}},
		{strings.Replace(racks, `"x":2`, `"x":1`, 1),
			"mode rack balances ranges within racks, but keyspace k has 1 replicas for 2 racks",
			balance.Goal{Mode: balance.ModeRack}},
	} {
		p, err := MakePlan(rings.Parsed(t, c.ring), c.goal)
		if err != nil || !strings.Contains(strings.Join(p.Warnings, "\n"), c.want) {
			t.Errorf("%s: %v, not %q: %+v", c.ring, err, c.want, p)
		}
	}
}

// TestRoundTrips checks that both JSON formats round-trip.
func TestRoundTrips(t *testing.T) {
	r := rings.Parsed(t, `{"schema":"helenus.ring/1","circumference":"400","min":"-100","nodes":[
	{"id":"a","host_id":"h","dc":"x","rack":"r","weight":1.5,"state":"UN","load_bytes":"12","disk_free_bytes":"1000","tokens":["-7"]},
	{"id":"b","dc":"x","rack":"r","weight":"0.000125","tokens":[90]},{"id":"c","dc":"x","rack":"s","tokens":[150]}],
	"keyspaces":[{"name":"k","strategy":"NetworkTopologyStrategy","dcs":{"x":2},"bytes_per_token":"0.5","density":[["0","0.7"],["10","2"]]},
	{"name":"s","strategy":"SimpleStrategy","rf":1}]}`)
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	if back := rings.Parsed(t, string(text)); !reflect.DeepEqual(back, r) {
		t.Errorf("%+v, not %+v: %s", back, r, text)
	}
	for _, part := range []string{`"weight":1.5`, `"weight":0.000125`, `"host_id":"h"`, `"tokens":["-7"]`,
		`"density":[["0","0.7"],["10","2"]]`} {
		if !strings.Contains(string(text), part) {
			t.Errorf("no %s in %s", part, text)
		}
	}
	p, err := MakePlan(rings.Big(t, 6, 1, 2, 2, 0),
		balance.Goal{Join: []balance.Join{{ID: "j", DC: "dc1", Rack: "r0"}}, Leave: []string{"n3"}, Throughput: "1000",
			Headroom: "0.2", Tolerance: "0.01"})
	if err != nil {
		t.Fatal(err)
	}
	text, _ = json.Marshal(p)
	back, err := balance.ParsePlan(text)
	if err != nil {
		t.Fatal(err)
	}
	if again, _ := json.Marshal(back); string(again) != string(text) || !reflect.DeepEqual(back.Steps, p.Steps) {
		t.Errorf("%s, not %s", again, text)
	}
}

// FuzzParsePlan checks that Verify does not panic on any plan, however malformed.
func FuzzParsePlan(f *testing.F) {
	f.Add(
		[]byte(
			`{"steps":[{"op":"move","node":"f","from":"290","to":"260","cleanup":["a","f"]}],"claims":{"moves":1,"bytes":"30"}}`,
		))
	f.Add(
		[]byte(
			`{"goal":{"max_bytes":"x","join":["g@d/r"],"weights":{"a":"2"},"cleanup":"deferred"},"steps":[{"op":"bootstrap","node":"g","tokens":["1","2"]}]}`,
		))
	f.Add(
		[]byte(
			`{"goal":{"leave":["a"],"headroom":"0.5"},"steps":[{"op":"decommission","node":"a"},{"op":"move-token","node":"b","from":"60","to":"61"}]}`,
		))
	r, err := balance.Parse([]byte(classic))
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		p, err := balance.ParsePlan(data)
		if err != nil {
			return
		}
		if _, err := balance.Verify(p, r); err != nil {
			return
		}
		text, err := json.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := balance.ParsePlan(text); err != nil {
			t.Fatalf("%v: %s", err, text)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(classic))
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := balance.Parse(data)
		if err != nil {
			return
		}
		text, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := balance.Parse(text); err != nil {
			t.Fatalf("%v: %s", err, text)
		}
	})
}
