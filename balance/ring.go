// Package balance models a token ring, defines the goals of a balancing plan, and verifies plans. Its subpackages
// create the plans: balance/single for single-token nodes, balance/vnode for vnodes, balance/measured for measured
// load, and balance/planner, which chooses between them for ctl and the agent.
//
// A Ring holds nodes, tokens and keyspaces, and a Goal defines "balanced" and limits what a plan may do. A Plan is a
// sequence of steps with their bytes and cleanups, and Verify checks it and returns a Verdict.
//
// Planners work on a Task, which is a validated Ring and Goal. Model is the indexed ring, a Circle is a group of nodes
// that are balanced against each other, and Replay simulates steps with exact arithmetic. Verify uses the same Replay,
// and every generated plan is verified before it is returned.
//
// The package does no I/O, reads no clock and starts no goroutines. Plans must be identical on every platform, so
// explicit float64 conversions here and in the subpackages prevent fused multiply-add. A plan is reported as optimal
// only if that is proven; see Summary.Proof.
package balance

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
)

// Ring is the current state of a cluster, from which a plan starts.
type Ring struct {
	Partitioner   string
	Min           *big.Int // the smallest token
	Circumference *big.Int
	Nodes         []Node
	Keyspaces     []Keyspace
	Loads         []Load // nil unless the load was measured
	// Estimated says that the sizes are too rough to prove anything about a plan's cost.
	Estimated bool
	// CleansBeforeReceiving says that a node with leftovers can receive no range at all, as in Helenus.
	CleansBeforeReceiving bool
	// MovesWhileDown says that a node which is down stops only the moves that need it, as in Helenus.
	MovesWhileDown bool
	// OtherReplication, if set, fits the input as well as the only keyspace does, whose replication was inferred.
	OtherReplication *Keyspace
	// Notes are caveats about the input. They become warnings in the plan.
	Notes []string
	// long holds the full text of ByteOrdered tokens that do not fit in a Position, such as the 16-byte tokens that
	// Cassandra generates.
	long map[Position]string
}

// Node is one member of the ring.
type Node struct {
	ID, HostID string
	DC, Rack   string
	Weight     Weight
	State      string // as in nodetool status; empty means UN
	Load       *big.Int
	DiskFree   *big.Int // nil if unknown
	Tokens     []Position
}

// Weight is a node's relative share of the data, in millionths. Zero means WeightOne.
type Weight int64

// WeightOne is the weight of an ordinary node.
const WeightOne Weight = 1e6

// Value returns the weight in millionths.
func (w Weight) Value() uint64 {
	if w == 0 {
		return uint64(WeightOne)
	}
	return uint64(w)
}

// Keyspace describes a keyspace's replication and size.
type Keyspace struct {
	Name     string
	Strategy string
	RF       int            // SimpleStrategy
	DCs      map[string]int // NetworkTopologyStrategy
	PerToken Decimal        // bytes per token in one replica; empty means 1
	Density  []Density      // local multipliers of PerToken, in token order
}

// Density says that part of the ring holds more or less data than the rest. Keyspace.PerToken is multiplied by Factor
// for the tokens from After (exclusive) to the After of the next Density.
type Density struct {
	After  Position
	Factor Decimal
}

// The partitioners' short names.
const (
	Murmur3     = "Murmur3Partitioner"
	Random      = "RandomPartitioner"
	ByteOrdered = "ByteOrderedPartitioner"
)

// byteOrderedBytes is the number of leading bytes of a ByteOrdered token that a Position holds.
const byteOrderedBytes = 15

// NewRing returns an empty ring for a partitioner, given by its short or fully qualified name.
func NewRing(partitioner string) (*Ring, error) {
	r := &Ring{Partitioner: partitioner[strings.LastIndexByte(partitioner, '.')+1:], Min: new(big.Int)}
	bitCount := uint(64)
	switch r.Partitioner {
	case Murmur3:
		r.Min.SetInt64(-1 << 63)
	case Random:
		bitCount = 127
	case ByteOrdered:
		bitCount = 8 * byteOrderedBytes
	default:
		return nil, fmt.Errorf("balance: unknown partitioner %q: give min and circumference", partitioner)
	}
	r.Circumference = new(big.Int).Lsh(big.NewInt(1), bitCount)
	return r, nil
}

// Size returns the number of possible tokens.
func (r *Ring) Size() Position { return PositionOf(r.Circumference) }

// ParseToken parses a token in the partitioner's text form.
func (r *Ring) ParseToken(s string) (Position, error) {
	if r.Partitioner == ByteOrdered {
		return r.parseByteOrdered(s)
	}
	n, ok := new(big.Int).SetString(s, 10)
	if !ok || len(s) > 45 {
		return Position{}, fmt.Errorf("token %q is not a number", s)
	}
	n.Sub(n, r.Min)
	if n.Sign() < 0 || n.Cmp(r.Circumference) >= 0 {
		last := new(big.Int).Add(r.Min, r.Circumference)
		return Position{}, fmt.Errorf("token %s is out of range: the ring runs from %s to %s", s, r.Min,
			last.Sub(last, big.NewInt(1)))
	}
	return PositionOf(n), nil
}

func (r *Ring) parseByteOrdered(s string) (Position, error) {
	b, err := hex.DecodeString(s)
	if err != nil {
		return Position{}, fmt.Errorf("token %q is not hexadecimal", s)
	}
	whole := hex.EncodeToString(b)
	b = append(b, make([]byte, byteOrderedBytes)...)[:max(byteOrderedBytes, len(b))]
	at := PositionOf(new(big.Int).SetBytes(b[:byteOrderedBytes]))
	if len(b) == byteOrderedBytes {
		return at, nil
	}
	if other, ok := r.long[at]; ok && other != whole {
		return at, fmt.Errorf("tokens %s and %s are the same in their first %d bytes, and only those are compared",
			other, whole, byteOrderedBytes)
	}
	if r.long == nil {
		r.long = make(map[Position]string)
	}
	r.long[at] = whole
	return at, nil
}

// FormatToken is the inverse of ParseToken.
func (r *Ring) FormatToken(p Position) string {
	if whole, ok := r.long[p]; ok {
		return whole
	}
	if r.Partitioner == ByteOrdered {
		b := p.Big().FillBytes(make([]byte, byteOrderedBytes))
		for len(b) > 1 && b[len(b)-1] == 0 {
			b = b[:len(b)-1]
		}
		return hex.EncodeToString(b)
	}
	if r.Min.IsInt64() && r.Min.Int64() == 0 && p.Hi == 0 {
		return fmt.Sprint(p.Lo)
	}
	n := p.Big()
	return n.Add(n, r.Min).String()
}

// Hash identifies the ring by its partitioner and the names, locations and tokens of its nodes. A plan whose RingHash
// differs is stale. The hash excludes replication settings and sizes, because some sources of a ring, such as pasted
// nodetool output, do not include them.
func (r *Ring) Hash() string {
	h := sha256.New()
	fmt.Fprintf(h, "%s %s %s\n", r.Partitioner, r.Min, r.Circumference)
	for _, i := range r.byID() {
		n := &r.Nodes[i]
		if len(n.Tokens) == 0 {
			continue // A node without tokens may be about to join, which must not make the plan stale.
		}
		fmt.Fprintf(h, "node %q %q %q", n.ID, n.DC, n.Rack)
		for _, t := range slices.SortedFunc(slices.Values(n.Tokens), Position.Compare) {
			fmt.Fprintf(h, " %x.%x", t.Hi, t.Lo)
		}
		fmt.Fprintln(h)
	}
	return "sha256:" + hex.EncodeToString(h.Sum(nil))
}

// Replication returns a canonical text that lists the distinct replication settings of the keyspaces. Callers compare
// it over time, because a change of replication can change the cleanups and bytes of a plan without changing Hash.
func (r *Ring) Replication() string {
	var ways []string
	for i := range r.Keyspaces {
		k := &r.Keyspaces[i]
		way := shortStrategy(k.Strategy)
		if way == local || k.factorMax() == 0 {
			continue
		}
		if k.RF > 0 {
			way += fmt.Sprint(" ", k.RF)
		}
		for _, dc := range slices.Sorted(maps.Keys(k.DCs)) {
			if k.DCs[dc] > 0 {
				way += fmt.Sprintf(" %q %d", dc, k.DCs[dc])
			}
		}
		ways = append(ways, way)
	}
	slices.Sort(ways)
	return strings.Join(slices.Compact(ways), "\n")
}

// ReplicationKnown reports whether the ring has any replicated keyspace. If not, plans assume one replica in every
// datacenter.
func (r *Ring) ReplicationKnown() bool {
	return r.Sampled() || slices.ContainsFunc(r.Keyspaces, func(k Keyspace) bool { return k.replicated() })
}

// Measured reports whether the ring has sizes in bytes. If not, every token counts as one byte.
func (r *Ring) Measured() bool {
	return r.Sampled() ||
		slices.ContainsFunc(r.Keyspaces, func(k Keyspace) bool { return k.PerToken != "" || len(k.Density) > 0 })
}

func (r *Ring) byID() []int {
	order := make([]int, len(r.Nodes))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return strings.Compare(r.Nodes[a].ID, r.Nodes[b].ID) })
	return order
}

// Clone returns a copy whose nodes and tokens can be changed.
func (r *Ring) Clone() *Ring {
	c := *r
	c.Nodes = slices.Clone(r.Nodes)
	for i := range c.Nodes {
		c.Nodes[i].Tokens = slices.Clone(c.Nodes[i].Tokens)
	}
	c.Keyspaces = slices.Clone(r.Keyspaces)
	c.Notes = slices.Clone(r.Notes)
	return &c
}

// NodeIndex returns the index of the node with this ID, or -1.
func (r *Ring) NodeIndex(id string) int {
	return slices.IndexFunc(r.Nodes, func(n Node) bool { return n.ID == id })
}

func shortStrategy(s string) string { return s[strings.LastIndexByte(s, '.')+1:] }
