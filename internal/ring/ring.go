// Package ring computes which nodes hold a key: it has the token ring, the replication strategies, and the number of
// replicas that a consistency level needs.
//
// A Topology is the members and their tokens at one epoch of the metadata. A Strategy is a keyspace's replication. A
// Placement, computed from both, holds the replicas of every token. RangeFetch and Handover describe what must be
// copied when a Placement changes.
//
// Package meta builds these values, and agent/coord and others look up replicas in them. All are immutable. The package
// does no I/O and does not know which nodes are alive; callers pass that in.
package ring

import (
	"bytes"
	"slices"
	"sort"

	"helenus"
	"helenus/internal/token"
)

// NodeState says whether a member is joining, leaving or moving, or none of these.
type NodeState uint8

// The states of a member, as operators see them.
const (
	Normal NodeState = iota
	Joining
	Leaving
	Moving
)

// String returns the word that nodetool prints.
func (s NodeState) String() string {
	return [...]string{"Normal", "Joining", "Leaving", "Moving"}[s]
}

// Node is one member of the cluster.
type Node struct {
	HostID     helenus.HostID
	Endpoint   helenus.Endpoint // where other nodes reach it
	Datacenter helenus.Datacenter
	Rack       helenus.Rack
	Tokens     []token.Token // the tokens that it owns in this ring, sorted
	State      NodeState
}

// Topology is the token ring at one epoch of the metadata: the members, and the owner of each token.
type Topology struct {
	nodes  []*Node // sorted by host id
	tokens []token.Token
	owners []*Node // parallel to tokens
	dcs    map[helenus.Datacenter]*datacenter
}

// datacenter describes the nodes of one datacenter that own tokens. NetworkTopologyStrategy needs to know how many
// nodes and how many racks there are.
type datacenter struct {
	nodes int
	racks map[helenus.Rack]bool
}

// NewTopology returns the Topology of the given nodes. Package meta never lets two nodes own the same token. If that
// happens anyway, the node with the lower host ID gets the token, so that all nodes compute the same ring.
func NewTopology(nodes []Node) *Topology {
	t := &Topology{dcs: make(map[helenus.Datacenter]*datacenter)}
	for _, n := range nodes {
		n.Tokens = slices.Clone(n.Tokens)
		slices.SortFunc(n.Tokens, token.Token.Compare)
		t.nodes = append(t.nodes, &n)
	}
	slices.SortFunc(t.nodes, func(a, b *Node) int { return bytes.Compare(a.HostID[:], b.HostID[:]) })

	type claim struct {
		token token.Token
		node  *Node
	}
	var claims []claim
	for _, n := range t.nodes {
		if len(n.Tokens) == 0 {
			continue
		}
		dc := t.dcs[n.Datacenter]
		if dc == nil {
			dc = &datacenter{racks: make(map[helenus.Rack]bool)}
			t.dcs[n.Datacenter] = dc
		}
		dc.nodes++
		dc.racks[n.Rack] = true
		for _, tok := range n.Tokens {
			claims = append(claims, claim{tok, n})
		}
	}

	// The sort is stable, so the first claim to a token comes from the node with the lowest host ID.
	slices.SortStableFunc(claims, func(a, b claim) int { return a.token.Compare(b.token) })
	for i, c := range claims {
		if i > 0 && claims[i-1].token == c.token {
			continue
		}
		t.tokens, t.owners = append(t.tokens, c.token), append(t.owners, c.node)
	}
	return t
}

// Nodes returns all members, ordered by host id. The slice is shared: do not change it.
func (t *Topology) Nodes() []*Node { return t.nodes }

// Node finds a member by its host id. It returns nil if there is none.
func (t *Topology) Node(id helenus.HostID) *Node {
	i, ok := slices.BinarySearchFunc(t.nodes, id, func(n *Node, id helenus.HostID) int {
		return bytes.Compare(n.HostID[:], id[:])
	})
	if !ok {
		return nil
	}
	return t.nodes[i]
}

// Tokens returns all tokens in ring order. The slice is shared: do not change it.
func (t *Topology) Tokens() []token.Token { return t.tokens }

// Owner returns the node that owns the i-th token of Tokens.
func (t *Topology) Owner(i int) *Node { return t.owners[i] }

// Datacenters returns the datacenters whose nodes own tokens, sorted by name.
func (t *Topology) Datacenters() []helenus.Datacenter {
	dcs := make([]helenus.Datacenter, 0, len(t.dcs))
	for dc := range t.dcs {
		dcs = append(dcs, dc)
	}
	slices.Sort(dcs)
	return dcs
}

// Size returns how many nodes of a datacenter own tokens.
func (t *Topology) Size(dc helenus.Datacenter) int {
	if d := t.dcs[dc]; d != nil {
		return d.nodes
	}
	return 0
}

// RangeOf returns the range between two consecutive tokens of the ring that contains tok. It is the whole ring if that
// is empty.
func (t *Topology) RangeOf(tok token.Token) token.Range {
	n := len(t.tokens)
	if n == 0 {
		return token.Whole()
	}
	i := t.search(tok)
	return token.Range{Left: t.tokens[(i+n-1)%n], Right: t.tokens[i]}
}

// search returns the index of the first token of the ring that is at or after tok. It wraps around to 0 if tok is after
// the last token. The ring must not be empty.
func (t *Topology) search(tok token.Token) int {
	i := sort.Search(len(t.tokens), func(i int) bool { return !t.tokens[i].Less(tok) })
	if i == len(t.tokens) {
		return 0
	}
	return i
}
