package planner

import (
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"helenus"
	"helenus/balance"
	"helenus/internal/ring"
	"helenus/internal/test/rings"
	"helenus/internal/token"
)

// slow is a simple reference implementation of Verify for small rings. Before and after every step, it looks up the
// replicas of every possible token with internal/ring.
type slow struct {
	size   int
	nodes  []slowNode
	spaces []slowSpace
}

type slowNode struct {
	id, dc, rack string
	tokens       []int
	weight       int
}

type slowSpace struct {
	name     string
	strategy ring.Strategy
	weight   []int // bytes at each token
}

func (s *slow) find(id string) *slowNode {
	for i := range s.nodes {
		if s.nodes[i].id == id {
			return &s.nodes[i]
		}
	}
	return nil
}

// holders returns the replicas of each token, for each keyspace.
func (s *slow) holders() []map[int][]string {
	var members []ring.Node
	for i, n := range s.nodes {
		m := ring.Node{HostID: helenus.HostID{byte(i + 1)}, Datacenter: helenus.Datacenter(n.dc),
			Rack: helenus.Rack(n.rack)}
		for _, t := range n.tokens {
			m.Tokens = append(m.Tokens, token.FromInt64(int64(t)))
		}
		if len(n.tokens) == 0 {
			m.State = ring.Joining
		}
		members = append(members, m)
	}
	topology := ring.NewTopology(members)
	var out []map[int][]string
	for _, space := range s.spaces {
		placed := ring.NewPlacement(space.strategy, topology)
		at := map[int][]string{}
		for p := range s.size {
			for _, r := range placed.Replicas(token.FromInt64(int64(p))) {
				at[p] = append(at[p], s.nodes[r.HostID[0]-1].id)
			}
		}
		out = append(out, at)
	}
	return out
}

type slowResult struct {
	kind    string // the start of the reason why the plan is invalid, or ""
	step    int
	moves   int
	bytes   []int
	must    [][]string
	needed  [][]string
	score   int
	balance bool
}

func (s *slow) run(p *balance.Plan, hash string) slowResult {
	var res slowResult
	fail := func(step int, kind string) {
		if res.kind == "" {
			res.kind, res.step = kind, step
		}
	}
	if p.RingHash != "" && p.RingHash != hash {
		fail(0, "stale")
	}
	dirty := map[string]bool{}
	shed := map[string]map[string]bool{}
	for i, step := range p.Steps {
		if kind := s.possible(step); kind != "" {
			fail(i+1, kind)
			return res
		}
		if step.Op == balance.OpMove || step.Op == balance.OpMoveToken {
			res.moves++
		}
		before := s.holders()
		s.do(step)
		after := s.holders()
		bytes, must, lost, regained := s.compare(step, before, after, shed)
		if regained && p.Goal.Cleanup == balance.CleanupDeferred {
			fail(i+1, "unsafe deferral")
		}
		res.bytes = append(res.bytes, bytes)
		res.must = append(res.must, must)
		res.needed = append(res.needed, lost)
		for _, id := range lost {
			dirty[id] = true
		}
		for _, id := range step.Cleanup {
			delete(dirty, id)
			delete(shed, id)
		}
		if p.Goal.Cleanup == balance.CleanupNeeded {
			must = lost
		}
		if p.Goal.Cleanup == balance.CleanupDeferred {
			must = nil
		}
		for _, id := range must {
			if !slices.Contains(step.Cleanup, id) {
				fail(i+1, "missing cleanup")
			}
		}
	}
	res.score, res.balance = s.score(), s.balanced(p.Goal)
	if !res.balance {
		fail(0, "unbalanced end")
	}
	for id := range dirty {
		if n := s.find(id); len(n.tokens) > 0 {
			fail(0, "missing cleanup")
		}
	}
	return res
}

func (s *slow) possible(step balance.Step) string {
	n := s.find(step.Node)
	if n == nil {
		return "unknown node"
	}
	to, _ := strconv.Atoi(step.To)
	from, _ := strconv.Atoi(step.From)
	if step.Op != balance.OpLeave {
		if step.Op != balance.OpJoin && !slices.Contains(n.tokens, from) {
			return "wrong from"
		}
		if to < 0 || to >= s.size {
			return "token"
		}
		for _, o := range s.nodes {
			if slices.Contains(o.tokens, to) {
				return "occupied target"
			}
		}
	}
	switch step.Op {
	case balance.OpMove:
		if len(n.tokens) != 1 {
			return n.id + " holds"
		}
	case balance.OpJoin:
		if len(n.tokens) > 0 {
			return n.id + " is in the ring"
		}
	case balance.OpLeave:
		if len(n.tokens) == 0 {
			return n.id + " is not in the ring"
		}
		return s.leavable(n)
	}
	return ""
}

func (s *slow) leavable(n *slowNode) string {
	for _, space := range s.spaces {
		all, there := 0, 0
		for _, o := range s.nodes {
			if len(o.tokens) > 0 && o.id != n.id {
				all++
				if o.dc == n.dc {
					there++
				}
			}
		}
		if _, ok := space.strategy.(ring.Simple); ok {
			if all < space.strategy.Factor() {
				return "RF above nodes"
			}
		} else if rf := space.strategy.FactorIn(helenus.Datacenter(n.dc)); rf > 0 && there < rf {
			return "RF above nodes"
		}
	}
	return ""
}

func (s *slow) do(step balance.Step) {
	n := s.find(step.Node)
	to, _ := strconv.Atoi(step.To)
	from, _ := strconv.Atoi(step.From)
	switch step.Op {
	case balance.OpMove, balance.OpMoveToken:
		n.tokens[slices.Index(n.tokens, from)] = to
	case balance.OpJoin:
		n.tokens = []int{to}
	case balance.OpLeave:
		n.tokens = nil
	}
}

func (s *slow) compare(
	step balance.Step, before, after []map[int][]string, shed map[string]map[string]bool,
) (bytes int, must, lost []string, regained bool) {
	changed, losers := map[string]bool{}, map[string]bool{}
	if step.Op == balance.OpMove || step.Op == balance.OpMoveToken {
		changed[step.Node] = true
	}
	for k, space := range s.spaces {
		for p := range s.size {
			key := fmt.Sprint(k, p)
			for _, id := range after[k][p] {
				if !slices.Contains(before[k][p], id) {
					bytes += space.weight[p]
					changed[id] = true
					regained = regained || shed[id][key]
				}
			}
			for _, id := range before[k][p] {
				if !slices.Contains(after[k][p], id) {
					changed[id], losers[id] = true, true
					if shed[id] == nil {
						shed[id] = map[string]bool{}
					}
					shed[id][key] = true
				}
			}
		}
	}
	for id := range changed {
		if len(s.find(id).tokens) > 0 && !(step.Op == balance.OpJoin && id == step.Node) {
			must = append(must, id)
			if losers[id] {
				lost = append(lost, id)
			}
		}
	}
	slices.Sort(must)
	slices.Sort(lost)
	return bytes, must, lost, regained
}

// score computes the rack score by sliding a window over each datacenter's tokens.
func (s *slow) score() (score int) {
	type at struct {
		token int
		rack  string
	}
	dcs := map[string][]at{}
	racks := map[string]map[string]bool{}
	for _, n := range s.nodes {
		for _, t := range n.tokens {
			dcs[n.dc] = append(dcs[n.dc], at{t, n.rack})
			if racks[n.dc] == nil {
				racks[n.dc] = map[string]bool{}
			}
			racks[n.dc][n.rack] = true
		}
	}
	for dc, tokens := range dcs {
		slices.SortFunc(tokens, func(a, b at) int { return a.token - b.token })
		k := 2
		for _, space := range s.spaces {
			k = max(k, space.strategy.FactorIn(helenus.Datacenter(dc)))
		}
		k = min(k, len(racks[dc]))
		for i := range tokens {
			seen := map[string]bool{}
			for o := range k {
				seen[tokens[(i+o)%len(tokens)].rack] = true
			}
			if len(seen) < k {
				score++
			}
		}
	}
	return score
}

// balanced reports whether the ring is balanced in the goal's mode, by adding up each node's share token by token.
func (s *slow) balanced(g balance.Goal) bool {
	groups := map[string][]int{}
	for i := range s.nodes {
		if n := &s.nodes[i]; len(n.tokens) > 0 {
			groups[s.groupOf(g, n)] = append(groups[s.groupOf(g, n)], i)
		}
	}
	held := s.holders()
	for _, group := range groups {
		if !s.even(g, group, func(k, v int) (sum int) {
			for p := range s.size {
				switch {
				case k >= 0 && g.Mode == balance.ModeReplicated:
					if slices.Contains(held[k][p], s.nodes[v].id) {
						sum += s.spaces[k].weight[p]
					}
				case s.nearest(group, p) != v:
				case k < 0:
					sum++
				default:
					sum += s.spaces[k].weight[p]
				}
			}
			return sum
		}) {
			return false
		}
	}
	return true
}

// groupOf returns a key that identifies the group of nodes with which n is balanced.
func (s *slow) groupOf(g balance.Goal, n *slowNode) string {
	network := false
	for _, space := range s.spaces {
		_, ok := space.strategy.(ring.Simple)
		network = network || !ok
	}
	key := n.dc
	if len(s.spaces) > 0 && !network && slices.ContainsFunc(s.nodes, func(o slowNode) bool { return o.dc != n.dc }) {
		key = ""
	}
	if g.Mode == balance.ModeRack {
		key += "/" + n.dc + "/" + n.rack
	}
	return key
}

// even reports whether a group of nodes is balanced. share returns the bytes that a node owns of a keyspace or, for
// keyspace -1, its number of tokens.
func (s *slow) even(g balance.Goal, group []int, share func(space, node int) int) bool {
	dc := s.nodes[group[0]].dc
	own := make([]int, len(group))
	total := 0
	weights := 0
	unit := 0
	stored := false
	uniform := true
	add := func(k, times int) {
		for i, v := range group {
			n := share(k, v) * times
			own[i] += n
			total += n
		}
	}
	for k, space := range s.spaces {
		if _, ok := space.strategy.(ring.Simple); !ok && s.factorOf(space, dc) == 0 {
			continue
		}
		stored = true
		if g.Mode != balance.ModeReplicated || s.factorOf(space, dc) < len(group) {
			unit += slices.Max(space.weight)
		}
		uniform = uniform && slices.Max(space.weight) == slices.Min(space.weight)
		add(k, 1)
	}
	if !stored && g.Mode == balance.ModeReplicated {
		return true // nothing is stored there
	}
	if !stored { // No keyspace is replicated here, so balance the tokens.
		unit = s.weightMax()
		add(-1, unit)
	}
	even := true
	for _, v := range group {
		weights += s.nodes[v].weight
		even = even && s.nodes[v].weight == s.nodes[group[0]].weight
	}
	if g.Mode == balance.ModeReplicated && even && uniform && s.size%len(group) == 0 {
		unit = 0 // the ring can be divided exactly, so allow no rounding error
	} else {
		unit = max(unit, 1)
	}
	tol := g.Tolerance.Rat()
	num, den := int(tol.Num().Int64()), int(tol.Denom().Int64())
	for i, v := range group {
		weight := s.nodes[v].weight
		off := own[i]*weights - total*weight
		off = max(off, -off)
		if off != 0 && off >= unit*weights && off*den > num*total*weight {
			return false
		}
	}
	return true
}

func (s *slow) factorOf(space slowSpace, dc string) int {
	return space.strategy.FactorIn(helenus.Datacenter(dc))
}

func (s *slow) weightMax() (w int) {
	for _, space := range s.spaces {
		w = max(w, slices.Max(space.weight))
	}
	return w
}

func (s *slow) nearest(group []int, p int) (best int) {
	least := 1 << 30
	for _, v := range group {
		for _, t := range s.nodes[v].tokens {
			if d := (t - p + s.size) % s.size; d < least {
				least, best = d, v
			}
		}
	}
	return best
}

// slowOf converts a small ring whose smallest token is 0 to the form that slow uses.
func slowOf(t testing.TB, r *balance.Ring) *slow {
	t.Helper()
	s := &slow{size: int(r.Circumference.Int64())}
	for _, n := range r.Nodes {
		sn := slowNode{id: n.ID, dc: n.DC, rack: n.Rack, weight: int(n.Weight.Value() / uint64(balance.WeightOne))}
		for _, at := range n.Tokens {
			sn.tokens = append(sn.tokens, int(at.Lo))
		}
		s.nodes = append(s.nodes, sn)
	}
	for _, k := range r.Keyspaces {
		options := map[string]string{}
		if k.Strategy == balance.SimpleStrategy {
			options[ring.FactorOption] = strconv.Itoa(k.RF)
		}
		for dc, rf := range k.DCs {
			options[dc] = strconv.Itoa(rf)
		}
		strategy, err := ring.NewStrategy(k.Strategy, options)
		if err != nil {
			t.Fatal(err)
		}
		space := slowSpace{name: k.Name, strategy: strategy, weight: make([]int, s.size)}
		for p := range s.size {
			f := new(big.Rat).SetInt64(1)
			if k.PerToken != "" {
				f = k.PerToken.Rat()
			}
			if n := len(k.Density); n > 0 {
				d := k.Density[n-1]
				for _, x := range k.Density {
					if p != 0 && int(x.After.Lo) < p {
						d = x
					}
				}
				f = new(big.Rat).Mul(f, d.Factor.Rat())
			}
			space.weight[p] = int(f.Num().Int64())
		}
		s.spaces = append(s.spaces, space)
	}
	return s
}

func randomRing(rnd *rand.Rand) *balance.Ring {
	size := 12 + rnd.IntN(40)
	r := &balance.Ring{Min: new(big.Int), Circumference: big.NewInt(int64(size))}
	free := rnd.Perm(size)
	dcs := 1 + rnd.IntN(2)
	racks := 1 + rnd.IntN(3)
	for i := range 1 + rnd.IntN(6) {
		n := balance.Node{ID: fmt.Sprint("n", i), DC: fmt.Sprint("dc", rnd.IntN(dcs)),
			Rack: fmt.Sprint("r", rnd.IntN(racks)), Weight: balance.WeightOne}
		if rnd.IntN(5) == 0 {
			n.Weight *= 2
		}
		tokens := 1
		if rnd.IntN(10) == 0 {
			tokens = 2
		}
		if i > 1 && rnd.IntN(6) == 0 {
			tokens = 0
		}
		for range tokens {
			n.Tokens, free = append(n.Tokens, balance.At(uint64(free[0]))), free[1:]
		}
		r.Nodes = append(r.Nodes, n)
	}
	for k := range 1 + rnd.IntN(2) {
		space := balance.Keyspace{Name: fmt.Sprint("k", k), PerToken: balance.Decimal(strconv.Itoa(1 + rnd.IntN(9)))}
		if rnd.IntN(2) == 0 {
			space.Strategy, space.RF = balance.SimpleStrategy, 1+rnd.IntN(3)
		} else {
			space.Strategy, space.DCs = balance.NetworkStrategy, map[string]int{"dc0": 1 + rnd.IntN(4)}
			if dcs > 1 {
				space.DCs["dc1"] = rnd.IntN(4)
			}
		}
		if rnd.IntN(4) == 0 {
			a := rnd.IntN(size / 2)
			space.Density = []balance.Density{{After: balance.At(uint64(a)), Factor: "2"},
				{After: balance.At(uint64(a + 1 + rnd.IntN(size/2-1))), Factor: "1"}}
		}
		r.Keyspaces = append(r.Keyspaces, space)
	}
	return r
}

// randomPlan returns a plan of random steps. Most steps are possible and list the right cleanups, but some are
// deliberately wrong.
func randomPlan(t testing.TB, rnd *rand.Rand, r *balance.Ring) *balance.Plan {
	p := &balance.Plan{RingHash: r.Hash()}
	p.Goal.Mode = []string{balance.ModePrimary, balance.ModeRack, balance.ModeReplicated}[rnd.IntN(3)]
	p.Goal.Cleanup = []string{balance.CleanupEach, balance.CleanupNeeded, balance.CleanupDeferred}[rnd.IntN(3)]
	p.Goal.Tolerance = []balance.Decimal{"0", "0.3", "0.9"}[rnd.IntN(3)]
	s := slowOf(t, r)
	for range rnd.IntN(5) {
		n := s.nodes[rnd.IntN(len(s.nodes))]
		step := balance.Step{Node: n.id, To: strconv.Itoa(rnd.IntN(s.size))}
		switch {
		case len(n.tokens) == 0:
			step.Op = balance.OpJoin
		case rnd.IntN(6) == 0:
			step.Op, step.To = balance.OpLeave, ""
		case len(n.tokens) > 1:
			step.Op = balance.OpMoveToken
		default:
			step.Op = balance.OpMove
		}
		if step.Op == balance.OpMove || step.Op == balance.OpMoveToken {
			step.From = strconv.Itoa(n.tokens[rnd.IntN(len(n.tokens))])
		}
		hurt := rnd.IntN(25)
		if hurt == 0 {
			step.From = strconv.Itoa(rnd.IntN(s.size))
		}
		if s.possible(step) != "" && rnd.IntN(4) > 0 {
			continue
		}
		if s.possible(step) == "" {
			before := s.holders()
			s.do(step)
			_, step.Cleanup, _, _ = s.compare(step, before, s.holders(), map[string]map[string]bool{})
			if hurt == 1 && len(step.Cleanup) > 0 {
				step.Cleanup = step.Cleanup[1:]
			}
			if p.Goal.Cleanup == balance.CleanupDeferred && rnd.IntN(2) == 0 {
				step.Cleanup = nil
			}
		}
		p.Steps = append(p.Steps, step)
	}
	if rnd.IntN(25) == 0 {
		p.RingHash = "sha256:00"
	}
	return p
}

// TestVerifyAgainstSlow compares Verify with the reference evaluator on random plans.
func TestVerifyAgainstSlow(t *testing.T) {
	kinds := map[string]int{}
	for seed := range rings.Count(3000) {
		rnd := rand.New(rand.NewPCG(uint64(seed), 1))
		r := randomRing(rnd)
		p := randomPlan(t, rnd, r)
		want := slowOf(t, r).run(p, r.Hash())
		got, err := balance.Verify(p, r)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if diff := compareVerdict(got, want, len(p.Steps)); diff != "" {
			text, _ := json.Marshal(r)
			plan, _ := json.Marshal(p)
			t.Fatalf("seed %d: %s\ngot %+v\nwant %+v\n%s\n%s", seed, diff, got, want, text, plan)
		}
		kinds[want.kind]++
	}
	t.Log(kinds)
	for _, kind := range []string{"", "stale", "missing cleanup", "unbalanced end", "occupied target", "wrong from",
		"RF above nodes", "unsafe deferral"} {
		if kinds[kind] == 0 {
			t.Errorf("no plan was %q", kind)
		}
	}
}

func compareVerdict(got *balance.Verdict, want slowResult, steps int) string {
	if got.Valid != (want.kind == "") || !strings.HasPrefix(got.Reason, want.kind) || got.Step != want.step {
		return "verdict"
	}
	if len(got.Steps) != len(want.bytes) || got.Moves != want.moves {
		return "steps"
	}
	sum := 0
	for i, step := range got.Steps {
		sum += want.bytes[i]
		if string(step.Bytes) != strconv.Itoa(want.bytes[i]) {
			return fmt.Sprint("bytes of step ", i+1)
		}
		if !slices.Equal(step.Cleanup, want.must[i]) || !slices.Equal(step.CleanupNeeded, want.needed[i]) {
			return fmt.Sprint("cleanup of step ", i+1)
		}
	}
	if string(got.Bytes) != strconv.Itoa(sum) {
		return "bytes"
	}
	if len(got.Steps) == steps {
		if got.Balanced != want.balance || got.RackScore != want.score {
			return "end"
		}
	}
	return ""
}
