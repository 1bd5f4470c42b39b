package paste

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"helenus/balance"
)

// pastedName is the name given to the ring's only keyspace, because the pasted output does not include the real name.
const pastedName = "pasted"

// ParseRF parses a replication setting. "3" means three replicas in each of dcs, "dc1=3,dc2=2" gives a factor per
// datacenter, and "SimpleStrategy=3" ignores racks and datacenters.
func ParseRF(s string, dcs []string) (balance.Keyspace, error) {
	k := balance.Keyspace{Name: pastedName, Strategy: "NetworkTopologyStrategy", DCs: map[string]int{}}
	if n, err := factor(s); err == nil {
		for _, dc := range dcs {
			k.DCs[dc] = n
		}
		return k, nil
	}

	for part := range strings.SplitSeq(s, ",") {
		dc, number, ok := strings.Cut(strings.TrimSpace(part), "=")
		n, err := factor(number)
		switch {
		case !ok:
			return k, fmt.Errorf("--rf %q is neither a number nor dc=number,...", s)
		case err != nil:
			return k, fmt.Errorf("--rf %q: %w", s, err)
		case dc == "SimpleStrategy" && strings.Contains(s, ","):
			return k, fmt.Errorf("--rf %q: SimpleStrategy cannot be combined with per-datacenter factors", s)
		case dc == "SimpleStrategy":
			return balance.Keyspace{Name: pastedName, Strategy: dc, RF: n}, nil
		case !slices.Contains(dcs, dc):
			return k, fmt.Errorf("--rf %q: there is no datacenter %s, only %s", s, dc, strings.Join(dcs, ", "))
		}

		if _, twice := k.DCs[dc]; twice {
			return k, fmt.Errorf("--rf %q: %s is listed twice", s, dc)
		}
		k.DCs[dc] = n
	}
	return k, nil
}

func factor(s string) (int, error) {
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 || n > 1000 {
		return 0, fmt.Errorf("%q is not a number of replicas", s)
	}
	return n, nil
}

// keyspaces sets the ring's replication. It uses opt.RF if that is given, and otherwise the replicas that describering
// lists. As a last resort it uses the effective ownership in nodetool status or ring, which adds up to the replication
// factor in each datacenter.
func (r *reader) keyspaces(ring *balance.Ring, opt Options) error {
	if opt.RF != "" {
		k, err := ParseRF(opt.RF, r.dcs())
		if err == nil {
			ring.Keyspaces = []balance.Keyspace{k}
		}
		return err
	}

	if k, ok := r.inferReplication(); ok {
		ring.Keyspaces = []balance.Keyspace{k}
		r.notes = append(r.notes, "replication inferred from describering: "+replication(k))
		return nil
	}
	if !r.effective || r.primary {
		return nil
	}

	k := balance.Keyspace{Name: pastedName, Strategy: "NetworkTopologyStrategy", DCs: map[string]int{}}
	sum := map[string]float64{}
	for _, m := range r.members {
		if m.owns < 0 {
			return nil
		}
		sum[m.dc] += m.owns
	}

	for dc, owned := range sum {
		k.DCs[dc] = int(math.Round(owned))
		if math.Abs(owned-math.Round(owned)) > 0.0006*float64(len(r.members)+1) {
			r.notes = append(r.notes,
				"the ownership in datacenter "+dc+" does not add up to a whole number of replicas; specify --rf")
			return nil
		}
	}

	ring.Keyspaces = []balance.Keyspace{k}
	r.notes = append(r.notes, "replication inferred from total ownership: "+replication(k))
	return nil
}

func replication(k balance.Keyspace) string {
	if k.Strategy == "SimpleStrategy" {
		return fmt.Sprintf("SimpleStrategy, %d replicas", k.RF)
	}
	var parts []string
	for dc, n := range k.DCs {
		parts = append(parts, fmt.Sprintf("%s=%d", dc, n))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}
