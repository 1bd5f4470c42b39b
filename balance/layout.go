package balance

import (
	"slices"
	"sort"
)

// Layout lists the tokens of a domain in ring order, with their owners.
type Layout struct {
	Tokens    []Position
	Owners    []int32
	held      []int32 // number of tokens per node
	inRack    []int32 // number of token-holding nodes per rack
	NodeCount int
	RackCount int
}

// NewLayout returns the layout of a domain. tokens is indexed by node.
func (m *Model) NewLayout(domain int, tokens [][]Position) *Layout {
	l := &Layout{held: make([]int32, len(tokens)), inRack: make([]int32, len(m.Racks))}
	type claim struct {
		at  Position
		own int32
	}
	count := 0
	for node, at := range tokens {
		if m.InDomain(node, domain) {
			count += len(at)
		}
	}
	claims := make([]claim, 0, count)
	for node, at := range tokens {
		if !m.InDomain(node, domain) {
			continue
		}
		for _, p := range at {
			claims = append(claims, claim{p, int32(node)})
		}
		l.count(m, node, int32(len(at)))
	}
	slices.SortFunc(claims, func(a, b claim) int { return a.at.Compare(b.at) })
	l.Tokens, l.Owners = make([]Position, len(claims)), make([]int32, len(claims))
	for i, c := range claims {
		l.Tokens[i], l.Owners[i] = c.at, c.own
	}
	return l
}

func (l *Layout) clone() *Layout {
	c := *l
	c.Tokens, c.Owners = slices.Clone(l.Tokens), slices.Clone(l.Owners)
	c.held, c.inRack = slices.Clone(l.held), slices.Clone(l.inRack)
	return &c
}

// count records that a node has gained the given number of tokens, or lost them if the number is negative. It keeps
// NodeCount and RackCount up to date, which include only the nodes and racks that hold a token.
func (l *Layout) count(m *Model, node int, tokens int32) {
	was := l.held[node]
	l.held[node] += tokens
	rack := m.RackOf[node]
	switch {
	case was == 0 && tokens > 0:
		l.NodeCount++
		l.inRack[rack]++
		if l.inRack[rack] == 1 {
			l.RackCount++
		}
	case was > 0 && l.held[node] == 0:
		l.NodeCount--
		l.inRack[rack]--
		if l.inRack[rack] == 0 {
			l.RackCount--
		}
	}
}

// Index returns the position of p in Tokens, or where it would be inserted, and whether it is present.
func (l *Layout) Index(p Position) (int, bool) {
	i := sort.Search(len(l.Tokens), func(i int) bool { return !l.Tokens[i].Less(p) })
	return i, i < len(l.Tokens) && l.Tokens[i] == p
}

// HolderOf returns the index of the first token at or after p. Its owner is the primary
// replica of p.
func (l *Layout) HolderOf(p Position) int {
	if i, _ := l.Index(p); i < len(l.Tokens) {
		return i
	}
	return 0
}

func (l *Layout) insert(m *Model, p Position, node int) {
	i, _ := l.Index(p)
	l.Tokens, l.Owners = slices.Insert(l.Tokens, i, p), slices.Insert(l.Owners, i, int32(node))
	l.count(m, node, 1)
}

func (l *Layout) remove(m *Model, p Position) {
	if i, ok := l.Index(p); ok {
		node := l.Owners[i]
		l.Tokens, l.Owners = slices.Delete(l.Tokens, i, i+1), slices.Delete(l.Owners, i, i+1)
		l.count(m, int(node), -1)
	}
}

// shift moves a node's token from position gone to position came. It is faster than remove followed by insert, because
// it copies only the entries between the two positions. It returns false if the node does not hold gone.
func (l *Layout) shift(node int, gone, came Position) bool {
	from, ok := l.Index(gone)
	if !ok || l.Owners[from] != int32(node) {
		return false
	}
	to, _ := l.Index(came)
	if from < to {
		to--
		copy(l.Tokens[from:to], l.Tokens[from+1:])
		copy(l.Owners[from:to], l.Owners[from+1:])
	} else {
		copy(l.Tokens[to+1:from+1], l.Tokens[to:])
		copy(l.Owners[to+1:from+1], l.Owners[to:])
	}
	l.Tokens[to], l.Owners[to] = came, int32(node)
	return true
}

// Terms holds the two parameters of replica placement that depend on the layout as a whole: the number of replicas of a
// range (want), and how many of them may be in a rack that already has one (repeats). A step that leaves both unchanged
// affects only the ranges near the tokens that it changes.
type Terms struct{ want, repeats int }

// Terms returns the placement parameters for the number of nodes and racks in l.
func (p *Placement) Terms(l *Layout) Terms {
	t := Terms{want: min(p.Factor, l.NodeCount)}
	if p.RackAware {
		// Like Cassandra, use the configured factor even if there are fewer nodes.
		t.repeats = p.Factor - l.RackCount
	}
	return t
}

// Replicas appends to dst the replicas of the range that ends at token i, primary first. Like Cassandra, it finds them
// by walking clockwise from that token. seen is the number of tokens that the walk visited.
func (p *Placement) Replicas(m *Model, l *Layout, t Terms, i int, dst []int32) (replicas []int32, seen int) {
	for seen < len(l.Owners) && len(dst) < t.want {
		own := l.Owners[i]
		i++
		if i == len(l.Owners) {
			i = 0
		}
		seen++
		if slices.Contains(dst, own) {
			continue
		}
		if p.RackAware && l.RackCount > 1 {
			used := false
			for _, r := range dst {
				if m.RackOf[r] == m.RackOf[own] {
					used = true
					break
				}
			}
			if used {
				if t.repeats <= 0 {
					continue
				}
				t.repeats--
			}
		}
		dst = append(dst, own)
	}
	return dst, seen
}

// RangeChange is a range whose replicas change in a step.
type RangeChange struct {
	Place       *Placement
	Left, Right Position
	// Before and After are the range's replicas. The slices are valid only during the callback.
	Before, After []int32
}

// differ finds the ranges whose replicas differ between two layouts. It reuses its buffers.
type differ struct {
	model         *Model
	before, after []int32
	ends          []Position
}

// diff visits the ranges of placement p whose replicas differ between the layouts b (before) and a (after). gone and
// came are the removed and added tokens.
//
// A range's replicas are found by walking clockwise from its end token. A walk that reaches no changed token gives the
// same result in both layouts, and a walk that starts later never ends earlier. So only the ranges just before a
// changed token need checking.
func (d *differ) diff(p *Placement, b, a *Layout, gone, came []Position, visit func(RangeChange)) {
	tb, ta := p.Terms(b), p.Terms(a)
	d.ends = d.ends[:0]
	if tb != ta || len(b.Tokens) == 0 || len(a.Tokens) == 0 {
		d.ends = append(d.ends, b.Tokens...)
		d.ends = append(d.ends, a.Tokens...)
	} else {
		for _, g := range gone {
			d.addAffected(p, b, a, tb, g)
		}
		for _, c := range came {
			d.addAffected(p, a, b, ta, c)
		}
	}
	slices.SortFunc(d.ends, Position.Compare)
	d.ends = slices.Compact(d.ends)

	for _, right := range d.ends {
		c := RangeChange{Place: p, Right: right, Left: d.model.leftOf(b, a, right)}
		if len(b.Tokens) > 0 {
			d.before, _ = p.Replicas(d.model, b, tb, b.HolderOf(right), d.before[:0])
		} else {
			d.before = d.before[:0]
		}
		if len(a.Tokens) > 0 {
			d.after, _ = p.Replicas(d.model, a, ta, a.HolderOf(right), d.after[:0])
		} else {
			d.after = d.after[:0]
		}
		c.Before, c.After = d.before, d.after
		if !slices.Equal(c.Before, c.After) {
			visit(c)
		}
	}
}

// addAffected appends to d.ends the end tokens of the ranges that the token at can affect: the ranges of layout l whose
// clockwise walk for replicas reaches that token. It also appends the other layout's tokens within those ranges, so
// that each resulting piece has a single set of replicas in both layouts.
func (d *differ) addAffected(p *Placement, l, other *Layout, t Terms, at Position) {
	i, ok := l.Index(at)
	if !ok {
		return
	}

	first := 0 // number of tokens before i whose walk reaches i
	for first < len(l.Tokens)-1 {
		j := i - first - 1
		if j < 0 {
			j += len(l.Tokens)
		}
		var seen int
		d.before, seen = p.Replicas(d.model, l, t, j, d.before[:0])
		if seen <= first+1 {
			break
		}
		first++
	}

	for k := 0; k <= first; k++ {
		d.ends = append(d.ends, l.Tokens[(i-k+len(l.Tokens))%len(l.Tokens)])
	}
	left := l.Tokens[(i-first-1+2*len(l.Tokens))%len(l.Tokens)]
	span := Distance(left, at, d.model.Size)
	if first == len(l.Tokens)-1 {
		span = d.model.Size // left equals at, so the span is the whole ring
	}

	k, ok := other.Index(at)
	if !ok {
		k--
	}
	for n := 0; n < len(other.Tokens); n++ {
		q := other.Tokens[(k-n+2*len(other.Tokens))%len(other.Tokens)]
		reachedLeft := q == left && span != d.model.Size
		outsideSpan := q != left && !Distance(left, q, d.model.Size).Less(span) && q != at
		if reachedLeft || outsideSpan {
			break
		}
		d.ends = append(d.ends, q)
	}
}

// leftOf returns the closest token before right, considering the tokens of both layouts. It returns right itself if
// there is no other token.
func (m *Model) leftOf(b, a *Layout, right Position) Position {
	best, have := right, false
	for _, l := range []*Layout{b, a} {
		if len(l.Tokens) == 0 {
			continue
		}
		i, _ := l.Index(right)
		q := l.Tokens[(i-1+len(l.Tokens))%len(l.Tokens)]
		if q == right {
			continue // the layout has no other token
		}
		if !have || Distance(q, right, m.Size).Less(Distance(best, right, m.Size)) {
			best, have = q, true
		}
	}
	return best
}
