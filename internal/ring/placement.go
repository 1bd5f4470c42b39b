package ring

import (
	"iter"
	"slices"
	"sort"

	"helenus"
	"helenus/internal/token"
)

// Placement holds the replicas of every token for one keyspace.
//
// While data moves there are two rings: the one before the movement and the one after it.
// Reads use one of them. A write must reach its consistency level in both.
type Placement struct {
	Topology  *Topology // the ring that reads use
	Strategy  Strategy
	replicas  [][]*Node  // replicas[i] holds the replicas of the range that ends at Topology.tokens[i]
	otherRing *Placement // the other ring while data moves, else nil
}

// RangeReplicas is the range between two adjacent tokens, and its replicas. The primary replica comes first.
type RangeReplicas struct {
	Range    token.Range
	Replicas []*Node
}

// NewPlacement computes the replicas of every token of t by strategy s.
func NewPlacement(s Strategy, t *Topology) *Placement {
	if _, ok := s.(Everywhere); ok {
		s = everywhere(t)
	}
	p := &Placement{Topology: t, Strategy: s, replicas: make([][]*Node, len(t.tokens))}
	var scratch []*Node
	for i := range t.tokens {
		scratch = s.replicas(scratch[:0], t, i)
		p.replicas[i] = append([]*Node(nil), scratch...)
	}
	return p
}

// HasReplicas reports whether the strategy places any replica on the nodes of t. It reports false if, for example, the
// strategy names only datacenters in which no node owns tokens.
func HasReplicas(s Strategy, t *Topology) bool {
	return len(t.tokens) > 0 && len(s.replicas(nil, t, 0)) > 0
}

// WithOtherRing returns a copy of p for use during a movement: reads use p, and writes must also reach the replicas in
// other.
func (p *Placement) WithOtherRing(other *Placement) *Placement {
	moving := *p
	moving.otherRing = other
	return &moving
}

// OtherRing returns the second ring that writes must reach while data moves. It is nil when
// no data moves.
func (p *Placement) OtherRing() *Placement { return p.otherRing }

// DataMoves reports whether the movement in progress moves data of this keyspace.
func (p *Placement) DataMoves() bool {
	return p.otherRing != nil && !(sameStrategy(p.Strategy, p.otherRing.Strategy) && SameReplicas(p, p.otherRing))
}

// Replicas returns the replicas that serve reads of a token, with the primary replica first. It returns nil for
// LocalStrategy, where every node keeps its own data. The caller must not modify the slice.
func (p *Placement) Replicas(tok token.Token) []*Node {
	if len(p.replicas) == 0 {
		return nil
	}
	return p.replicas[p.Topology.search(tok)]
}

// SecondWriteSet returns the token's replicas in OtherRing. During a movement, a write must reach its consistency level
// among these nodes as well as among Replicas. It returns nil if there is no movement, or if both rings have the same
// replicas for the token.
func (p *Placement) SecondWriteSet(tok token.Token) []*Node {
	if p.otherRing == nil {
		return nil
	}
	second := p.otherRing.Replicas(tok)
	if sameNodes(p.Replicas(tok), second) {
		return nil
	}
	return second
}

// Replicates reports whether a node is a current or a pending replica of a token.
func (p *Placement) Replicates(id helenus.HostID, tok token.Token) bool {
	for ; p != nil; p = p.otherRing {
		for _, n := range p.Replicas(tok) {
			if n.HostID == id {
				return true
			}
		}
	}
	return false
}

// ReplicasWithout returns a token's replicas in a ring in which the given node is not among them. It returns nil if the
// node keeps the token whether the movement in progress is finished or aborted.
func (p *Placement) ReplicasWithout(id helenus.HostID, tok token.Token) []*Node {
	for ; p != nil; p = p.otherRing {
		if replicas := p.Replicas(tok); !slices.ContainsFunc(replicas, func(n *Node) bool { return n.HostID == id }) {
			return replicas
		}
	}
	return nil
}

func sameNodes(a, b []*Node) bool {
	if len(a) != len(b) {
		return false
	}
	for _, n := range a {
		if !hasNode(b, n) {
			return false
		}
	}
	return true
}

// hasNode reports whether nodes contains n. It compares host IDs and not pointers, because the two rings of a movement
// have separate Node values for the same member.
func hasNode(nodes []*Node, n *Node) bool {
	return slices.ContainsFunc(nodes, func(have *Node) bool { return have.HostID == n.HostID })
}

// Ranges returns every range between two neighbouring tokens with its replicas, in ring
// order. The range that crosses the end of the ring comes first.
func (p *Placement) Ranges() []RangeReplicas {
	out := make([]RangeReplicas, len(p.replicas))
	for i, arc := range rangesBetween(p.Topology.tokens) {
		out[i] = RangeReplicas{arc, p.replicas[i]}
	}
	return out
}

// Samples yields one token from each part into which the ring's tokens divide the ranges. All tokens of a part have the
// same replicas. Its cost depends on the size of the ranges, not on the size of the ring.
func (t *Topology) Samples(ranges []token.Range) iter.Seq[token.Token] {
	return func(yield func(token.Token) bool) {
		for _, r := range ranges {
			for _, part := range r.Unwrap() {
				i := sort.Search(len(t.tokens), func(i int) bool { return part.Left.Less(t.tokens[i]) })
				for ; i < len(t.tokens) && (part.Right.IsMin() || t.tokens[i].Less(part.Right)); i++ {
					if !yield(t.tokens[i]) {
						return
					}
				}
				if !yield(part.Right) {
					return
				}
			}
		}
	}
}

// rangesBetween splits the ring at the given sorted tokens. The i-th range ends at tokens[i] and starts after the
// previous token; the first range wraps around.
func rangesBetween(tokens []token.Token) []token.Range {
	out := make([]token.Range, len(tokens))
	for i, right := range tokens {
		out[i] = token.Range{Left: tokens[(i+len(tokens)-1)%len(tokens)], Right: right}
	}
	return out
}
