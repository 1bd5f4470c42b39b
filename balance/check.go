package balance

import (
	"errors"
	"fmt"
	"math/big"
)

// Limits on the size of a Ring. Check rejects a ring that exceeds them.
const (
	NodesMax     = 1 << 20
	TokensMax    = 1 << 25
	keyspacesMax = 1 << 12
	FactorMax    = 1000
)

// The replication strategies.
const (
	SimpleStrategy     = "SimpleStrategy"
	NetworkStrategy    = "NetworkTopologyStrategy"
	local              = "LocalStrategy"
	EverywhereStrategy = "EverywhereStrategy"
)

var errNoNodes = errors.New("balance: the ring has no nodes")

// Check validates the ring. The error names the offending node or keyspace.
func (r *Ring) Check() error {
	if err := r.checkShape(); err != nil {
		return err
	}
	if len(r.Nodes) == 0 {
		return errNoNodes
	}
	if len(r.Nodes) > NodesMax || len(r.Keyspaces) > keyspacesMax {
		return fmt.Errorf("balance: more than %d nodes or %d keyspaces", NodesMax, keyspacesMax)
	}

	if err := r.checkNodes(); err != nil {
		return err
	}

	for i := range r.Loads {
		if err := r.Loads[i].check(r); err != nil {
			return fmt.Errorf("balance: load of %s: %w", r.Loads[i].Name, err)
		}
	}

	names := make(map[string]bool)
	for i := range r.Keyspaces {
		k := &r.Keyspaces[i]
		if names[k.Name] {
			return fmt.Errorf("balance: keyspace %q is listed twice", k.Name)
		}
		names[k.Name] = true
		if err := k.check(); err != nil {
			return fmt.Errorf("balance: keyspace %s: %w", k.Name, err)
		}
	}
	return nil
}

func (r *Ring) checkShape() error {
	if r.Circumference == nil || r.Min == nil || r.Circumference.Sign() <= 0 ||
		r.Circumference.Cmp(new(big.Int).Lsh(big.NewInt(1), 127)) > 0 {
		return fmt.Errorf("balance: circumference %v is not between 1 and 2^127", r.Circumference)
	}
	return nil
}

func (r *Ring) checkNodes() error {
	ids := make(map[string]bool, len(r.Nodes))
	owner := make(map[Position]string)
	for i := range r.Nodes {
		n := &r.Nodes[i]
		if n.ID == "" {
			return fmt.Errorf("balance: node %d of the list has no id", i+1)
		}
		if ids[n.ID] {
			return fmt.Errorf("balance: node %s is listed twice", n.ID)
		}
		ids[n.ID] = true

		for _, t := range n.Tokens {
			if t.Big().Cmp(r.Circumference) >= 0 {
				return fmt.Errorf("balance: node %s: token %s is out of range", n.ID, r.FormatToken(t))
			}
			if other, taken := owner[t]; taken {
				return fmt.Errorf("balance: token %s belongs to %s and to %s", r.FormatToken(t), other, n.ID)
			}
			owner[t] = n.ID
		}
	}

	if len(owner) > TokensMax {
		return fmt.Errorf("balance: %d tokens, more than %d", len(owner), TokensMax)
	}
	if len(owner) == 0 {
		return errors.New("balance: no node has a token")
	}
	return nil
}

func (k *Keyspace) check() error {
	factors := []int{}
	switch shortStrategy(k.Strategy) {
	case SimpleStrategy:
		if k.RF == 0 || len(k.DCs) > 0 {
			return errors.New("SimpleStrategy needs rf and takes no dcs")
		}
		factors = append(factors, k.RF)
	case NetworkStrategy:
		if len(k.DCs) == 0 {
			return errors.New("NetworkTopologyStrategy needs dcs")
		}
		for _, rf := range k.DCs {
			factors = append(factors, rf)
		}
	// The replicas of these strategies do not depend on tokens, so there is no factor to check.
	case local, EverywhereStrategy:
	default:
		return fmt.Errorf("unknown strategy %q", k.Strategy)
	}

	for _, rf := range factors {
		if rf < 0 || rf > FactorMax {
			return fmt.Errorf("replication factor %d is not between 0 and %d", rf, FactorMax)
		}
	}

	for i := range k.Density {
		if i > 0 && !k.Density[i-1].After.Less(k.Density[i].After) {
			return errors.New("density: duplicate or unsorted token")
		}
	}
	for _, d := range append([]Density{{Factor: k.PerToken}}, k.Density...) {
		if rat := d.Factor.Rat(); rat == nil || rat.Sign() < 0 {
			return fmt.Errorf("%q is not a density", string(d.Factor))
		}
	}
	return nil
}
