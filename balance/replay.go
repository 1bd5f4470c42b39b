package balance

import (
	"fmt"
	"slices"

	"helenus/internal/assert"
)

// ActionKind is the type of a step.
type ActionKind uint8

const (
	MoveNode ActionKind = iota
	JoinNode
	LeaveNode
	MoveToken
)

// The values of Step.Op, in the order of ActionKind.
const (
	OpMove      = "move"
	OpJoin      = "bootstrap"
	OpLeave     = "decommission"
	OpMoveToken = "move-token"
)

func (k ActionKind) String() string { return [...]string{OpMove, OpJoin, OpLeave, OpMoveToken}[k] }

// Action is the indexed form of a step: a node releases the tokens From and takes the tokens To.
type Action struct {
	Kind     ActionKind
	Node     int
	From, To []Position
}

// Replay simulates steps on a ring. It tracks exactly what each node stores and what each step streams. It is not safe
// for concurrent use.
type Replay struct {
	model     *Model
	places    []*Placement
	differ    differ
	Tokens    [][]Position
	domains   map[int]*doubleLayout
	Stored    []Bytes // per node, the bytes that it replicates
	Uncleaned []Bytes // per node, the bytes that it has lost but not yet cleaned up
	Touched   []int32
	Gain      []Bytes
	Loss      []Bytes
	mark      []uint8
}

// doubleLayout holds two copies of a layout, which are equal between steps. A step is first applied to next alone, so
// that comparing next with now shows which ranges it changes.
type doubleLayout struct{ now, next *Layout }

// Flags for how the last step affected a node.
const (
	markGained uint8 = 1 << iota
	markLost
)

// NewReplay starts a replay of the whole ring.
func NewReplay(m *Model) *Replay {
	n := len(m.Ring.Nodes)
	r := &Replay{
		model:     m,
		places:    m.Places,
		domains:   map[int]*doubleLayout{},
		Stored:    make([]Bytes, n),
		Uncleaned: make([]Bytes, n),
		Gain:      make([]Bytes, n),
		Loss:      make([]Bytes, n),
		mark:      make([]uint8, n),
	}
	r.differ.model = m
	for i := range m.Ring.Nodes {
		r.Tokens = append(r.Tokens, append([]Position(nil), m.Ring.Nodes[i].Tokens...))
	}
	for d := range m.DCs {
		r.addLayout(d)
	}
	for _, p := range m.Places {
		if p.Domain == AllDatacenters && r.domains[AllDatacenters] == nil {
			r.addLayout(AllDatacenters)
		}
		r.Fill(p)
	}
	return r
}

// NewPartReplay starts a replay that covers only one domain and the given placements, which makes it cheaper than a
// replay of the whole ring. tokens is indexed by node. Stored is zero until the caller calls Fill.
func NewPartReplay(m *Model, domain int, places []*Placement, tokens [][]Position) *Replay {
	n := len(tokens)
	assert.That(n == len(m.Ring.Nodes), "balance: tokens for %d nodes in a ring of %d", n, len(m.Ring.Nodes))
	r := &Replay{model: m, places: places, domains: map[int]*doubleLayout{}, Stored: make([]Bytes, n),
		Gain: make([]Bytes, n), Loss: make([]Bytes, n), mark: make([]uint8, n), Tokens: tokens}
	r.differ.model = m
	r.addLayout(domain)
	return r
}

// Layout returns the current layout of a domain. The next step modifies it in place.
func (r *Replay) Layout(domain int) *Layout { return r.domains[domain].now }

// Try calls see for every range that a step would change, without applying the step.
func (r *Replay) Try(a Action, see func(RangeChange)) {
	for _, domain := range [...]int{int(r.model.DCOf[a.Node]), AllDatacenters} {
		d := r.domains[domain]
		if d == nil {
			continue
		}
		d.next.apply(r.model, a)
		for _, p := range r.places {
			if p.Domain == domain {
				r.differ.diff(p, d.now, d.next, a.From, a.To, see)
			}
		}
		d.next.apply(r.model, a.Reverse())
	}
}

func (r *Replay) addLayout(id int) {
	l := r.model.NewLayout(id, r.Tokens)
	r.domains[id] = &doubleLayout{l, l.clone()}
}

// Fill adds to Stored the bytes that each node replicates under placement p.
func (r *Replay) Fill(p *Placement) { r.fill(r.Stored, p) }

func (r *Replay) fill(sums []Bytes, p *Placement) {
	l := r.domains[p.Domain].now
	t := p.Terms(l)
	var buf []int32
	for i, right := range l.Tokens {
		left := l.Tokens[(i-1+len(l.Tokens))%len(l.Tokens)]
		w := p.Between(left, right)
		buf, _ = p.Replicas(r.model, l, t, i, buf[:0])
		for _, v := range buf {
			sums[v] = sums[v].Add(w)
		}
	}
}

// Effect is the result of applying one step. Bytes is the amount of data that the step streams.
type Effect struct {
	Bytes   Bytes
	touched []int32 // the nodes that gained or lost ranges; valid until the next step
}

// Apply applies a step, which must be possible (see Check). If see is not nil, it is called for every range that
// changes.
func (r *Replay) Apply(a Action, see func(RangeChange)) Effect {
	for _, v := range r.Touched {
		r.Gain[v] = Bytes{}
		r.Loss[v] = Bytes{}
		r.mark[v] = 0
	}
	r.Touched = r.Touched[:0]

	var e Effect
	for id, d := range r.domains {
		if r.model.InDomain(a.Node, id) {
			d.next.apply(r.model, a)
		}
	}

	for _, p := range r.places {
		if !r.model.InDomain(a.Node, p.Domain) {
			continue
		}
		d := r.domains[p.Domain]
		r.differ.diff(p, d.now, d.next, a.From, a.To, func(c RangeChange) {
			e.Bytes = e.Bytes.Add(r.account(c))
			if see != nil {
				see(c)
			}
		})
	}

	for id, d := range r.domains {
		if r.model.InDomain(a.Node, id) {
			d.now.apply(r.model, a)
		}
	}
	held := len(r.Tokens[a.Node])
	r.setTokens(a)
	assert.Invariant(len(r.Tokens[a.Node]) == held+len(a.To)-len(a.From),
		"balance: node %d releases a token that it does not hold", a.Node)

	for _, v := range r.Touched {
		r.Stored[v] = r.Stored[v].Add(r.Gain[v]).Sub(r.Loss[v])
	}
	e.touched = r.Touched
	return e
}

func (l *Layout) apply(m *Model, a Action) {
	if len(a.To) == 1 && len(a.From) == 1 && l.shift(a.Node, a.From[0], a.To[0]) {
		return
	}
	// Insert before removing, so that a moving node never drops out of the node and rack counts.
	for _, p := range a.To {
		l.insert(m, p, a.Node)
	}
	for _, p := range a.From {
		l.remove(m, p)
	}
}

func (r *Replay) setTokens(a Action) {
	at := r.Tokens[a.Node]
	for _, g := range a.From {
		for i := range at {
			if at[i] == g {
				at = append(at[:i], at[i+1:]...)
				break
			}
		}
	}
	r.Tokens[a.Node] = append(at, a.To...)
}

// account adds the size of a changed range to the Gain of its new replicas and to the Loss of its former replicas. It
// returns the bytes streamed, which is one copy of the range for each new replica.
func (r *Replay) account(c RangeChange) (streamed Bytes) {
	w := c.Place.Between(c.Left, c.Right)
	for _, v := range c.After {
		if !slices.Contains(c.Before, v) {
			r.touch(v, markGained)
			r.Gain[v] = r.Gain[v].Add(w)
			streamed = streamed.Add(w)
		}
	}
	for _, v := range c.Before {
		if !slices.Contains(c.After, v) {
			r.touch(v, markLost)
			r.Loss[v] = r.Loss[v].Add(w)
		}
	}
	return streamed
}

func (r *Replay) touch(v int32, mark uint8) {
	if r.mark[v] == 0 {
		r.Touched = append(r.Touched, v)
	}
	r.mark[v] |= mark
}

// Check returns an error if the step is impossible in the current state.
func (r *Replay) Check(a Action) error {
	n := &r.model.Ring.Nodes[a.Node]
	for _, g := range a.From {
		if !slices.Contains(r.Tokens[a.Node], g) {
			return fmt.Errorf("wrong from: %s does not hold token %s", n.ID, r.model.Ring.FormatToken(g))
		}
	}
	for _, c := range a.To {
		if owner := r.Owner(c); owner >= 0 {
			return fmt.Errorf("occupied target: token %s belongs to %s", r.model.Ring.FormatToken(c),
				r.model.Ring.Nodes[owner].ID)
		}
	}

	held := len(r.Tokens[a.Node])
	switch a.Kind {
	case MoveNode:
		if held != 1 {
			return fmt.Errorf("%s holds %d tokens: only a single-token node can move", n.ID, held)
		}
	case JoinNode:
		if held != 0 {
			return fmt.Errorf("%s is already in the ring", n.ID)
		}
	case LeaveNode:
		if held == 0 {
			return fmt.Errorf("%s is not in the ring", n.ID)
		}
		return r.checkLeave(a.Node)
	}
	return nil
}

// checkLeave returns an error if removing the node would leave fewer nodes than a keyspace has replicas.
func (r *Replay) checkLeave(node int) error {
	for _, p := range r.model.Places {
		if r.model.InDomain(node, p.Domain) && r.domains[p.Domain].now.NodeCount-1 < p.Factor {
			return fmt.Errorf("RF above nodes: without %s there are %d nodes for the %d replicas of keyspace %q",
				r.model.Ring.Nodes[node].ID, r.domains[p.Domain].now.NodeCount-1, p.Factor, p.Data[0].name)
		}
	}
	return nil
}

// Owner returns the node that holds a token, in any datacenter, or -1.
func (r *Replay) Owner(p Position) int {
	for _, d := range r.domains {
		if i, ok := d.now.Index(p); ok {
			return int(d.now.Owners[i])
		}
	}
	return -1
}

// Reverse returns the step that undoes a.
func (a Action) Reverse() Action { return Action{Kind: a.Kind, Node: a.Node, From: a.To, To: a.From} }
