// Package picture draws a token ring, and the effect of a plan on it, in a terminal or as SVG. ctl balance calls it.
//
// The main type is Scene, which holds the nodes with their tokens before and after the plan. A terminal shows up to 64
// tokens as a circle, and more as one strip per rack.
//
// Throughout the package, a place is a position on the ring from 0 to 1, clockwise from the top, and a load is a node's
// ownership divided by its ideal share.
package picture

import (
	"cmp"
	"encoding/hex"
	"math"
	"math/big"
	"slices"
	"strings"

	"helenus/balance"
)

// Scene is the data from which a picture is drawn.
type Scene struct {
	DCs    []DC
	Plan   bool // a plan is shown, so the After fields are set
	ByRack bool // each rack is balanced as a separate ring
	Arcs   bool // loads are based on primary ranges, not on all stored data
	Racks  []string
	Before Spread
	After  Spread
}

// Spread measures how balanced a ring is.
type Spread struct{ MaxOverMean, MinOverMean float64 }

// DC is one datacenter, which is drawn as a separate ring.
type DC struct {
	Name   string
	Nodes  []Node // in ring order; numbered from 1 across all datacenters
	Moves  []Move
	Chords []Chord
}

// Node is one member.
type Node struct {
	Number        int
	ID, Rack      string
	RackIndex     int // index into Scene.Racks
	Before, After []float64
	LoadBefore    float64 // 0 if the node is not in the ring at that time
	LoadAfter     float64
	Moved         bool
}

// Move is one step of the plan. From and To are positions on the ring, from 0 to 1. From is negative for a join, and
// both are negative for a node that leaves.
type Move struct {
	N        int
	Node     int // index in DC.Nodes
	From, To float64
	Title    string
}

// Chord is the total data that one node streams to another during the plan. It is drawn as a line across the circle.
type Chord struct {
	From, To int // indexes in DC.Nodes
	Bytes    float64
	Title    string
}

// New builds the scene of a ring and, unless p is nil, of a plan for it. own holds the nodes' shares, from the plan or
// from balance.Verify, and mode is the balancing mode with which they were computed. bytes formats amounts of data for
// tooltips.
func New(
	r *balance.Ring, p *balance.Plan, own balance.Ownership, mode string, bytes func(balance.Amount) string,
) *Scene {
	v := &Scene{
		Plan:   p != nil,
		ByRack: mode == balance.ModeRack,
		Arcs:   mode != balance.ModeReplicated,
		Before: spread(own.Stats.Before),
		After:  spread(own.Stats.After),
	}
	b := builder{scene: v, ring: r, own: own, bytes: bytes}
	b.nodes(p)
	b.group()
	if p != nil {
		b.steps(p)
	}
	return v
}

func spread(e balance.Evenness) Spread { return Spread{e.MaxOverMean, e.MinOverMean} }

// builder makes a Scene.
type builder struct {
	scene *Scene
	ring  *balance.Ring
	own   balance.Ownership
	bytes func(balance.Amount) string
	all   []draft
	at    map[string][2]int // node ID to indexes into Scene.DCs and DC.Nodes
}

type draft struct {
	Node
	dc     string
	tokens []string // updated as steps are applied
}

// nodes collects existing and joining nodes, with their tokens before and after the plan.
func (b *builder) nodes(p *balance.Plan) {
	index := map[string]int{}
	add := func(id, dc, rack string) int {
		index[id] = len(b.all)
		b.all = append(b.all, draft{Node: Node{
			ID:         id,
			Rack:       rack,
			LoadBefore: load(b.own.Before, id),
			LoadAfter:  load(b.own.After, id),
		}, dc: dc})
		return index[id]
	}

	for i := range b.ring.Nodes {
		n := &b.ring.Nodes[i]
		at := add(n.ID, n.DC, n.Rack)
		for _, t := range n.Tokens {
			b.all[at].tokens = append(b.all[at].tokens, b.ring.FormatToken(t))
		}
		b.all[at].Before = b.places(b.all[at].tokens)
	}
	if p == nil {
		return
	}

	for _, j := range p.Goal.Join {
		if _, there := index[j.ID]; !there {
			add(j.ID, j.DC, j.Rack)
		}
	}
	for i := range p.Steps {
		s := &p.Steps[i]
		if at, ok := index[s.Node]; ok {
			b.all[at].apply(s)
		}
	}

	for i := range b.all {
		b.all[i].After = b.places(b.all[i].tokens)
	}
}

func (d *draft) apply(s *balance.Step) {
	d.Moved = true
	if s.Op == balance.OpLeave {
		d.tokens = nil
		return
	}
	if i := slices.Index(d.tokens, s.From); i >= 0 {
		d.tokens = slices.Delete(slices.Clone(d.tokens), i, i+1)
	}
	d.tokens = append(slices.Clone(d.tokens), s.Tokens...)
	if s.To != "" {
		d.tokens = append(d.tokens, s.To)
	}
}

func load(shares map[string]balance.Share, id string) float64 {
	s, ok := shares[id]
	if !ok {
		return 0
	}
	return max(1+s.Deviation, 1e-9)
}

func (b *builder) places(tokens []string) []float64 {
	out := make([]float64, 0, len(tokens))
	for _, t := range tokens {
		out = append(out, b.place(t))
	}
	slices.Sort(out)
	return out
}

// place returns a token's position on the ring, or -1 if t is not a token.
func (b *builder) place(t string) float64 {
	n, ok := new(big.Int).SetString(t, 10)
	if b.ring.Partitioner == "ByteOrderedPartitioner" {
		raw, err := hex.DecodeString(t)
		width := (b.ring.Circumference.BitLen() - 1) / 8
		ok = err == nil
		if ok {
			n = new(big.Int).SetBytes(append(raw, make([]byte, width)...)[:width])
		}
	}
	if !ok {
		return -1
	}
	f, _ := new(big.Rat).SetFrac(n.Sub(n, b.ring.Min), b.ring.Circumference).Float64()
	return f
}

// group sorts nodes into datacenters and numbers them.
func (b *builder) group() {
	slices.SortStableFunc(b.all, func(x, y draft) int {
		if c := strings.Compare(x.dc, y.dc); c != 0 {
			return c
		}
		return cmp.Compare(x.first(), y.first())
	})
	for i := range b.all {
		if name := rackName(&b.all[i]); !slices.Contains(b.scene.Racks, name) {
			b.scene.Racks = append(b.scene.Racks, name)
		}
	}
	slices.Sort(b.scene.Racks)
	b.at = map[string][2]int{}
	for i := range b.all {
		d := &b.all[i]
		if n := len(b.scene.DCs); n == 0 || b.scene.DCs[n-1].Name != d.dc {
			b.scene.DCs = append(b.scene.DCs, DC{Name: d.dc})
		}
		dc := &b.scene.DCs[len(b.scene.DCs)-1]
		d.Number = i + 1
		d.RackIndex = slices.Index(b.scene.Racks, rackName(d))
		b.at[d.ID] = [2]int{len(b.scene.DCs) - 1, len(dc.Nodes)}
		dc.Nodes = append(dc.Nodes, d.Node)
	}
}

// rackName qualifies a rack with its datacenter, since rack names repeat across datacenters.
func rackName(d *draft) string {
	if d.dc == "" {
		return d.Rack
	}
	return d.dc + "/" + d.Rack
}

func (d *draft) first() float64 {
	if len(d.Before) > 0 {
		return d.Before[0]
	}
	if len(d.After) > 0 {
		return d.After[0]
	}
	return 2
}

// steps fills in the Moves and Chords of each datacenter from the plan's steps.
func (b *builder) steps(p *balance.Plan) {
	sums := map[[2]string]float64{}
	var order [][2]string
	for i := range p.Steps {
		s := &p.Steps[i]
		at, ok := b.at[s.Node]
		if !ok {
			continue
		}

		from, to := b.place(s.From), b.place(s.To)
		if len(s.Tokens) > 0 {
			to = b.place(s.Tokens[0])
		}
		title := s.Op + " " + s.Node
		if s.From != "" && s.To != "" {
			title += " from " + s.From + " to " + s.To
		}
		dc := &b.scene.DCs[at[0]]
		dc.Moves = append(dc.Moves, Move{s.N, at[1], from, to, title + ", " + b.bytes(s.Bytes)})

		for _, st := range s.Streams {
			key := [2]string{st.From, st.To}
			if _, there := sums[key]; !there {
				order = append(order, key)
			}
			sums[key] += st.Bytes.Float()
		}
	}

	for _, key := range order {
		from, ok1 := b.at[key[0]]
		to, ok2 := b.at[key[1]]
		if !ok1 || !ok2 || from[0] != to[0] {
			continue // a stream between datacenters belongs to neither ring
		}
		dc := &b.scene.DCs[to[0]]
		amount := balance.Amount(new(big.Float).SetFloat64(sums[key]).Text('f', 0))
		dc.Chords = append(dc.Chords,
			Chord{from[1], to[1], sums[key], key[0] + " to " + key[1] + ": " + b.bytes(amount)})
	}
}

// tokenCount returns the datacenter's number of tokens before or after the plan, whichever is larger.
func (d *DC) tokenCount() int {
	before, after := 0, 0
	for i := range d.Nodes {
		before += len(d.Nodes[i].Before)
		after += len(d.Nodes[i].After)
	}
	return max(before, after)
}

// arc is one range of a ring and the node that owns it.
type arc struct {
	left, right float64
	node        int
}

// arcs returns the primary ranges of one rack, or of the whole datacenter if rack is negative.
func (d *DC) arcs(after bool, rack int) []arc {
	var out []arc
	for i := range d.Nodes {
		n := &d.Nodes[i]
		if rack >= 0 && n.RackIndex != rack {
			continue
		}
		tokens := n.Before
		if after {
			tokens = n.After
		}
		for _, t := range tokens {
			out = append(out, arc{0, t, i})
		}
	}
	slices.SortFunc(out, func(a, b arc) int { return cmp.Compare(a.right, b.right) })
	for i := range out {
		out[i].left = out[(i+len(out)-1)%len(out)].right
	}
	return out
}

// width returns the fraction of the ring that the arc covers. A ring's only arc covers all of it.
func (a arc) width() float64 {
	if a.right > a.left {
		return a.right - a.left
	}
	return a.right + 1 - a.left
}

// loadOf returns a node's load before or after the plan.
func (d *DC) loadOf(node int, after bool) float64 {
	if after {
		return d.Nodes[node].LoadAfter
	}
	return d.Nodes[node].LoadBefore
}

// bins summarizes a ring that has too many ranges to draw. It divides the ring into n equal parts, and returns one load
// for each: among the nodes that own some of that part, the load that is farthest from 1. The load is 0 if no node owns
// any of it.
func (d *DC) bins(n int, after bool, rack int) []float64 {
	out := make([]float64, n)
	for _, a := range d.arcs(after, rack) {
		l := d.loadOf(a.node, after)
		first := int(a.left * float64(n))
		count := int((a.left+a.width())*float64(n)-1e-9) - first
		for k := 0; k <= min(count, n-1); k++ {
			at := (first + k) % n
			if out[at] == 0 || math.Abs(l-1) > math.Abs(out[at]-1) {
				out[at] = l
			}
		}
	}
	return out
}

// layers returns the rings to draw for a datacenter, as values for the rack parameter of DC.arcs. If racks are balanced
// separately, there is one ring per rack. Otherwise the result is just -1, for a single ring with all racks.
func (sc *Scene) layers(d *DC) []int {
	if !sc.ByRack {
		return []int{-1}
	}
	var out []int
	for i := range d.Nodes {
		if rack := d.Nodes[i].RackIndex; !slices.Contains(out, rack) {
			out = append(out, rack)
		}
	}
	slices.Sort(out)
	return out
}

// extremes is like DC.bins, but covers all layers of the datacenter. For each bin, it returns the load that is farthest
// from 1 in any layer.
func (sc *Scene) extremes(d *DC, n int, after bool) []float64 {
	out := make([]float64, n)
	for _, rack := range sc.layers(d) {
		for i, l := range d.bins(n, after, rack) {
			if l != 0 && (out[i] == 0 || math.Abs(l-1) > math.Abs(out[i]-1)) {
				out[i] = l
			}
		}
	}
	return out
}
