package gossip

import (
	"math/rand/v2"
	"slices"

	"helenus"
	"helenus/agent/network/wire"
)

// fanout is how many live nodes are contacted in a round.
const fanout = 3

// choose picks the distinct targets of a round:
//   - fanout live nodes, or other nodes if too few are alive;
//   - sometimes a node that is down, with a probability that grows with the number of such nodes;
//   - sometimes a seed, so that the halves of a partitioned cluster find each other again.
func (c *core) choose(rng *rand.Rand, seeds []helenus.Endpoint) []wire.Target {
	var live, rest []wire.Target
	for _, n := range c.members {
		if n.liveness == Up {
			live = append(live, n.target)
		} else {
			rest = append(rest, n.target)
		}
	}
	if len(live)+len(rest) == 0 {
		return nil
	}
	all := len(live) + len(rest)
	liveCount := len(live)
	out := draw(rng, &live, nil, fanout)
	if missing := fanout - len(out); missing > 0 {
		out = draw(rng, &rest, out, missing)
	} else if rng.Float64()*float64(liveCount+1) < float64(len(rest)) {
		out = draw(rng, &rest, out, 1)
	}
	if s, ok := c.chooseSeed(rng, seeds, out, liveCount, all); ok {
		out = append(out, s)
	}
	return out
}

// draw moves up to n random targets from one list to the other.
func draw(rng *rand.Rand, from *[]wire.Target, out []wire.Target, n int) []wire.Target {
	for ; n > 0 && len(*from) > 0; n-- {
		i := rng.IntN(len(*from))
		last := len(*from) - 1
		out = append(out, (*from)[i])
		(*from)[i] = (*from)[last]
		*from = (*from)[:last]
	}
	return out
}

// chooseSeed sometimes returns a seed. Unless the seed is known to be up, the target has an address but no host id,
// because another member may have taken over that address.
func (c *core) chooseSeed(
	rng *rand.Rand, seeds []helenus.Endpoint, chosen []wire.Target, live, all int,
) (wire.Target, bool) {
	isSeed := func(t wire.Target) bool { return slices.Contains(seeds, t.Addr) }
	others := 0
	for _, s := range seeds {
		if s != c.self.target.Addr {
			others++
		}
	}

	hasSeed := live >= others && slices.ContainsFunc(chosen, isSeed)
	if others == 0 || hasSeed {
		return wire.Target{}, false
	}
	if live > 0 && rng.Float64()*float64(all) >= float64(others) {
		return wire.Target{}, false
	}

	at := rng.IntN(others)
	for _, s := range seeds {
		if s == c.self.target.Addr {
			continue
		}
		if at > 0 {
			at--
			continue
		}
		for _, n := range c.members {
			if n.target.Addr == s && n.liveness == Up {
				return n.target, !slices.Contains(chosen, n.target)
			}
		}
		return wire.Target{Addr: s}, true
	}
	return wire.Target{}, false
}
