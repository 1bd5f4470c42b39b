package planner

import (
	"errors"
	"math/big"
	"math/rand/v2"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// TestDiskSpaceLimits gives each node in turn slightly less free space than the best plan needs, and checks that an
// alternative is found if one exists and that it fits.
func TestDiskSpaceLimits(t *testing.T) {
	testenv.NeedLong(t)
	for _, c := range []struct {
		nodes, rf int
		rings     int
		least     int // in how many cases an alternative plan must be found
		// On a small ring, even the final state may need that much space.
	}{{6, 2, 10, 1}, {20, 2, 4, 2}, {40, 1, 2, 1}} {
		found := 0
		for seed := range c.rings {
			rnd := rand.New(rand.NewPCG(uint64(seed), 36))
			r := rings.Big(t, c.nodes, 1, 1, c.rf, 0)
			r.Keyspaces[0].PerToken = "0.000001"
			for i := range r.Nodes {
				r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
			}
			best, err := MakePlan(r, balance.Goal{})
			if err != nil {
				t.Fatal(err)
			}
			peak := best.Summary.PeakDisk
			free := new(big.Int).SetUint64(uint64(peak.Bytes.Float() * 0.98))
			r.Nodes[r.NodeIndex(peak.Node)].DiskFree = free
			p, err := MakePlan(r, balance.Goal{})
			if err != nil {
				if impossible := (*balance.Impossible)(nil); !errors.As(err, &impossible) {
					t.Error(err)
				}
				continue
			}
			found++
			if v, err := balance.Verify(p, r); err != nil || !v.Valid {
				t.Errorf("%d nodes, seed %d: %v %s", c.nodes, seed, err, v.Reason)
			}
			if p.Summary.Moves == best.Summary.Moves && p.Summary.Bytes.Float() < best.Summary.Bytes.Float()*(1-1e-9) &&
				best.Summary.Proof == balance.ProofExhaustive {
				t.Errorf("%d nodes, seed %d: %s bytes, of all %s is best", c.nodes, seed, p.Summary.Bytes,
					best.Summary.Bytes)
			}
		}
		t.Logf("%d nodes, RF %d: %d", c.nodes, c.rf, found)
		if found < c.least {
			t.Errorf("%d nodes, RF %d: another plan for %d rings of %d", c.nodes, c.rf, found, c.rings)
		}
	}
}
