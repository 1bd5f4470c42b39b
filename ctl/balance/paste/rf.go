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

// setReplication sets the ring's keyspace. It uses opt.RF if that is given, and otherwise the replicas that describering
// lists. As a last resort it infers the replication from the effective ownership in nodetool status or ring.
func (r *reader) setReplication(ring *balance.Ring, opt Options) error {
	var k balance.Keyspace
	var isKnown bool
	if opt.RF != "" {
		var err error
		k, err = ParseRF(opt.RF, r.dcs())
		if err != nil {
			return err
		}
	} else if k, isKnown = r.inferReplication(); isKnown {
		r.notes = append(r.notes, "replication inferred from describering: "+replication(k))
	} else {
		return r.inferFromOwnership(ring)
	}

	ring.Keyspaces = []balance.Keyspace{k}
	mismatch, err := r.compareOwnership(ring, k)
	if mismatch != "" {
		r.notes = append(r.notes, "the pasted ownership does not fit the replication: "+mismatch)
	}
	return err
}

// hasEffectiveOwnership reports whether the text shows what each node owns, including its replicas.
func (r *reader) hasEffectiveOwnership() bool {
	return r.effective && !r.primary && !slices.ContainsFunc(r.members, func(m *member) bool { return m.owns < 0 })
}

// inferFromOwnership takes the replication under which the tokens give every node its pasted ownership.
func (r *reader) inferFromOwnership(ring *balance.Ring) error {
	if !r.hasEffectiveOwnership() {
		return nil
	}

	var mismatches []string
	for _, k := range r.candidates() {
		mismatch, err := r.compareOwnership(ring, k)
		switch {
		case err != nil:
			return err
		case mismatch != "":
			mismatches = append(mismatches, mismatch)
		case len(ring.Keyspaces) == 0:
			ring.Keyspaces = []balance.Keyspace{k}
			r.notes = append(r.notes, "replication inferred from ownership: "+withStrategy(k))
		default:
			ring.OtherReplication = &k
		}
	}

	if len(ring.Keyspaces) == 0 && len(mismatches) > 0 {
		return fmt.Errorf("paste: the ownership does not follow from the tokens:\n  %s\ncheck that the paste is "+
			"complete and unedited, or specify --rf to rely on the tokens alone", strings.Join(mismatches, "\n  "))
	}
	return nil
}

// candidates returns a replication of each strategy whose factors are the sums of the ownership.
func (r *reader) candidates() []balance.Keyspace {
	total := 0.0
	sums := map[string]float64{}
	for _, m := range r.members {
		total += m.owns
		sums[m.dc] += m.owns
	}
	if math.Round(total) == 0 {
		return nil
	}

	network := balance.Keyspace{Name: pastedName, Strategy: balance.NetworkStrategy, DCs: map[string]int{}}
	for dc, sum := range sums {
		network.DCs[dc] = int(math.Round(sum))
	}
	return []balance.Keyspace{network, {Name: pastedName, Strategy: balance.SimpleStrategy, RF: int(math.Round(total))}}
}

// ownsErrorMax is how far an ownership may be off, because nodetool status rounds it to a tenth of a percent.
const ownsErrorMax = 0.0006

// compareOwnership describes the nodes whose pasted ownership differs from what the tokens give them under a
// replication. It returns "" if there are none, or if that cannot be checked.
func (r *reader) compareOwnership(ring *balance.Ring, k balance.Keyspace) (string, error) {
	// With ByteOrderedPartitioner, nodetool estimates the ownership from the stored keys.
	if !r.hasEffectiveOwnership() || ring.Partitioner == byteOrdered {
		return "", nil
	}
	owned, err := ownership(ring, k)
	if err != nil {
		return "", err
	}

	var differences []string
	for i, m := range r.members {
		if math.Abs(m.owns-owned[i]) > ownsErrorMax {
			differences = append(differences,
				fmt.Sprintf("%s would own %.2f%%, not %.2f%%", ring.Nodes[i].ID, 100*owned[i], 100*m.owns))
		}
	}
	if len(differences) == 0 {
		return "", nil
	}

	const shownMax = 5
	if len(differences) > shownMax {
		differences = append(differences[:shownMax], fmt.Sprintf("%d more differ", len(differences)-shownMax))
	}
	return fmt.Sprintf("with %s, %s", withStrategy(k), strings.Join(differences, "; ")), nil
}

// ownership returns the fraction of the tokens that each node replicates.
func ownership(ring *balance.Ring, k balance.Keyspace) ([]float64, error) {
	ring = ring.Clone()
	ring.Keyspaces = []balance.Keyspace{k}
	if err := ring.Check(); err != nil {
		return nil, err
	}
	owned := make([]float64, len(ring.Nodes))
	if !ring.ReplicationKnown() {
		return owned, nil
	}

	for i := range ring.Nodes {
		if n := &ring.Nodes[i]; strings.HasSuffix(n.State, "J") { // nodetool lists its tokens, but it owns none yet
			n.Tokens = nil
		}
	}
	model, err := balance.NewModel(ring)
	if err != nil {
		return nil, err
	}
	for i, stored := range balance.NewReplay(model).Stored { // a keyspace without a size has one byte per token
		owned[i] = stored.Float() / model.Size.Float()
	}
	return owned, nil
}

func withStrategy(k balance.Keyspace) string {
	if k.Strategy == balance.SimpleStrategy {
		return replication(k)
	}
	return k.Strategy + ", " + replication(k)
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
