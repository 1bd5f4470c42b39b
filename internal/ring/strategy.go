package ring

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"helenus"
)

// Strategy is a keyspace's replication strategy, which chooses the replicas of each range. The replication factors that
// it reports are the configured ones, even if they exceed the number of nodes.
type Strategy interface {
	// Factor is the number of replicas over all datacenters.
	Factor() int
	// FactorIn returns the replication factor of one datacenter. A strategy that ignores datacenters returns Factor.
	FactorIn(dc helenus.Datacenter) int
	// replicas appends the replicas of the range that ends at the i-th token, primary
	// first.
	replicas(dst []*Node, t *Topology, i int) []*Node
}

// The class names of the strategies, without their Java package.
const (
	SimpleName  = "SimpleStrategy"
	NetworkName = "NetworkTopologyStrategy"
	LocalName   = "LocalStrategy"
	// EverywhereName comes from DataStax Enterprise and ScyllaDB; Apache Cassandra lacks it.
	EverywhereName = "EverywhereStrategy"
)

// FactorOption is the option that holds SimpleStrategy's factor.
const FactorOption = "replication_factor"

// NewStrategy returns the Strategy for a class name and its options. Package ddl validates user input first, so an
// error means that the metadata is corrupt.
func NewStrategy(class string, options map[string]string) (Strategy, error) {
	switch class {
	case LocalName:
		return Local{}, nil
	case EverywhereName:
		return Everywhere{}, nil
	case SimpleName:
		rf, err := parseFactor(options[FactorOption])
		if err != nil {
			return nil, err
		}
		return Simple{rf}, nil
	case NetworkName:
		s := &Network{factors: make(map[helenus.Datacenter]int)}
		for _, dc := range slices.Sorted(maps.Keys(options)) {
			rf, err := parseFactor(options[dc])
			if err != nil {
				return nil, fmt.Errorf("datacenter %s: %w", dc, err)
			}
			s.factors[helenus.Datacenter(dc)] = rf
			s.totalFactor += rf
		}
		return s, nil
	}
	return nil, fmt.Errorf("ring: unknown replication strategy %q", class)
}

func parseFactor(s string) (int, error) {
	rf, err := strconv.ParseUint(s, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("ring: replication factor %q is not a number from 0 to 2^31-1", s)
	}
	return int(rf), nil
}

// Local is LocalStrategy: every node keeps its own data. The system keyspaces use it.
type Local struct{}

// Factor implements Strategy.
func (Local) Factor() int { return 1 }

// FactorIn implements Strategy.
func (Local) FactorIn(helenus.Datacenter) int { return 1 }

func (Local) replicas(dst []*Node, _ *Topology, _ int) []*Node { return dst }

// Everywhere makes every node that owns tokens a replica. Its replication factor depends on the topology, so
// NewPlacement replaces it with a Network whose factor in each datacenter is the number of nodes there.
type Everywhere struct{}

// Factor implements Strategy.
func (Everywhere) Factor() int { return 0 }

// FactorIn implements Strategy.
func (Everywhere) FactorIn(helenus.Datacenter) int { return 0 }

func (Everywhere) replicas(dst []*Node, t *Topology, i int) []*Node {
	return everywhere(t).replicas(dst, t, i)
}

func everywhere(t *Topology) *Network {
	s := &Network{factors: make(map[helenus.Datacenter]int, len(t.dcs))}
	for dc, d := range t.dcs {
		s.factors[dc] = d.nodes
		s.totalFactor += d.nodes
	}
	return s
}

// Simple is SimpleStrategy. The replicas of a token are the next distinct nodes clockwise on the ring, regardless of
// their datacenter and rack.
type Simple struct{ factor int }

// Factor implements Strategy.
func (s Simple) Factor() int { return s.factor }

// FactorIn implements Strategy.
func (s Simple) FactorIn(helenus.Datacenter) int { return s.factor }

func (s Simple) replicas(dst []*Node, t *Topology, i int) []*Node {
	for n := 0; n < len(t.owners) && len(dst) < s.factor; n++ {
		owner := t.owners[(i+n)%len(t.owners)]
		if !slices.Contains(dst, owner) {
			dst = append(dst, owner)
		}
	}
	return dst
}

// Network is NetworkTopologyStrategy. It has a replication factor for each datacenter, and places the replicas of a
// datacenter on different racks where possible.
type Network struct {
	factors     map[helenus.Datacenter]int
	totalFactor int
}

// Factor implements Strategy.
func (ne *Network) Factor() int { return ne.totalFactor }

// FactorIn implements Strategy.
func (ne *Network) FactorIn(dc helenus.Datacenter) int { return ne.factors[dc] }

// Datacenters returns the datacenters that the strategy names, sorted.
func (ne *Network) Datacenters() []helenus.Datacenter {
	return slices.Sorted(maps.Keys(ne.factors))
}

// quota tracks one datacenter while Network.replicas walks around the ring. left is the number of replicas still to
// choose, and racks holds the racks that already have one.
//
// repeats is the number of replicas that may still go to an already used rack. It starts as the replication factor
// minus the number of racks, so it is positive only if there are too few racks. As in Cassandra, the first nodes in
// ring order use it up.
type quota struct {
	left    int
	repeats int
	racks   map[helenus.Rack]bool
}

func (ne *Network) replicas(dst []*Node, t *Topology, i int) []*Node {
	quotas := make(map[helenus.Datacenter]*quota, len(ne.factors))
	open := 0
	for dc, rf := range ne.factors {
		d := t.dcs[dc]
		if d == nil || rf == 0 {
			continue
		}
		quotas[dc] = &quota{left: min(rf, d.nodes), repeats: rf - len(d.racks), racks: make(map[helenus.Rack]bool)}
		open++
	}

	for n := 0; n < len(t.owners) && open > 0; n++ {
		owner := t.owners[(i+n)%len(t.owners)]
		q := quotas[owner.Datacenter]
		if q == nil || q.left == 0 || slices.Contains(dst, owner) {
			continue
		}

		// A rack is used more than once only if the datacenter has fewer racks than replicas.
		if q.racks[owner.Rack] {
			if q.repeats <= 0 {
				continue
			}
			q.repeats--
		}

		q.racks[owner.Rack] = true
		dst = append(dst, owner)
		q.left--
		if q.left == 0 {
			open--
		}
	}
	return dst
}
