package vnode

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"

	"helenus/balance"
)

// JoinTokens chooses count tokens for a node that joins r, so that data stays evenly spread over its datacenter at the
// given replication factor. Shares are proportional to token counts; the weights in r are ignored. seed randomizes the
// tokens of a datacenter's first nodes. The result is deterministic.
//
// While a datacenter has fewer racks than replicas, the missing racks may simply join later. Once they have joined,
// each rack stores one replica, and no later token outside a rack changes the shares within it. A node with at least
// anyOrderTokensMin tokens therefore evens out those shares too.
//
// Likewise, a rack that joins later can take over a range only from the rack that comes last among the range's
// replicas. So while each rack has a replica, such a node also evens out the shares for one replica fewer than there
// are racks. This makes each node the last replica for about the same fraction of the ring.
func JoinTokens(r *balance.Ring, j balance.Join, count, factor int, seed uint64) ([]balance.Position, error) {
	if count < 1 || count > balance.TokensMax || factor < 1 || factor > balance.FactorMax {
		return nil, fmt.Errorf("balance: cannot allocate %d tokens for replication factor %d", count, factor)
	}

	var held [][]balance.Position
	racks, rackIsNew := []string{j.Rack}, true
	for i := range r.Nodes {
		n := &r.Nodes[i]
		if n.DC != j.DC || len(n.Tokens) == 0 {
			continue
		}
		held = append(held, n.Tokens)
		rackIsNew = rackIsNew && n.Rack != j.Rack
		if !slices.Contains(racks, n.Rack) {
			racks = append(racks, n.Rack)
		}
	}

	anyOrder := factor <= anyOrderFactorMax && count >= anyOrderTokensMin
	if len(held) < factor {
		if tokens := gridTokens(r, held, count, factor, seed, anyOrder); tokens != nil {
			return tokens, nil
		}
	}
	if len(held) == 0 {
		return nil, fmt.Errorf("balance: %d tokens do not fit into the ring", count)
	}

	// If the node stores a replica of everything regardless of its tokens, it balances the shares for fewer replicas
	// instead.
	replicas, mode := factor, balance.ModeAuto
	switch isWholeRack := rackIsNew && len(racks) <= factor; {
	case len(held) < factor, isWholeRack && !anyOrder:
		replicas, mode = 1, balance.ModePrimary
	case isWholeRack:
		replicas = len(racks) - 1
		mode = balance.ModeReplicated
	}
	a, err := joinAllocator(r, j, count, replicas, mode)
	if err != nil {
		return nil, err
	}
	if !anyOrder || rackIsNew {
		return a.allocate(count)
	}

	if len(racks) < factor {
		a.evenOutRack()
	}
	if 1 < len(racks) && len(racks) <= factor {
		fewer, err := joinAllocator(r, j, count, len(racks)-1, balance.ModeReplicated)
		if err != nil {
			return nil, err
		}
		fewer.objectives[0].weight = lateRackWeight
		a.objectives = append(a.objectives, fewer.objectives[0])
	}
	return a.allocate(count)
}

// joinAllocator returns an allocator that evens out the shares of a keyspace with the given replication factor.
func joinAllocator(r *balance.Ring, j balance.Join, count, factor int, mode string) (*allocator, error) {
	joined := r.Clone()
	for i := range joined.Nodes {
		// Weights are proportional to token counts, scaled so that the new node has WeightOne.
		joined.Nodes[i].Weight = balance.WeightOne * balance.Weight(len(joined.Nodes[i].Tokens)) / balance.Weight(count)
	}
	joined.Keyspaces = []balance.Keyspace{{
		Name:     "join",
		Strategy: balance.NetworkStrategy,
		DCs:      map[string]int{j.DC: factor},
	}}
	return allocatorFor(joined, j, count, balance.Goal{Mode: mode, NodesDown: true})
}

const (
	// anyOrderTokensMin is the number of tokens that a node needs to even out two kinds of shares at once.
	anyOrderTokensMin = 16
	// anyOrderFactorMax is the highest replication factor at which that costs the present shares little.
	anyOrderFactorMax = 3
	// lateRackWeight is the weight of the shares that count only once another rack has come. At 0.1 they would cost
	// the present shares up to 4%.
	lateRackWeight = 0.02
	// gridDraws is the number of random choices of slots that are compared.
	gridDraws = 1000
)

// gridTokens chooses tokens for one of the first nodes of a datacenter. While there are fewer nodes than the
// replication factor, every node stores every key, so the tokens cannot be chosen by their effect on load. Instead they
// prepare for later joins: the primary ranges should be even, and the order of the nodes should vary around the ring.
// If the order were the same everywhere, no later token could take load from the node that always comes first.
//
// The ring is divided into count equal parts, each with one evenly spaced slot per replica, and the node takes a random
// free slot in each part. held lists the tokens of the datacenter's other nodes. The result is nil if those tokens are
// not on such a grid. With evensPairs, chooseSlots picks the slots.
func gridTokens(
	r *balance.Ring, held [][]balance.Position, count, factor int, seed uint64, evensPairs bool,
) []balance.Position {
	step, _ := r.Size().Div(uint64(count * factor))
	if step.Less(balance.At(8 * slotOffMax)) {
		return nil
	}

	// The first node chooses the origin of the grid at random, and later nodes infer it from the existing tokens. The
	// origin is less than half a step, so that no token is mistaken for the next slot. It is at least 1, because the
	// smallest token of the ring is reserved to denote the ring's end.
	origin := step.Fraction(seed>>1, 1<<64-1).Add(balance.At(1))
	if len(held) > 0 {
		origin = balance.PositionOf(new(big.Int).Mod(held[0][0].Big(), step.Big()))
	}

	owners := slices.Repeat([]int{freeSlot}, count*factor)
	for node, tokens := range held {
		for _, p := range tokens {
			slot, ok := slotOf(p, origin, step)
			if !ok || slot >= len(owners) {
				return nil
			}
			owners[slot] = node
		}
	}

	rnd := rand.New(rand.NewPCG(seed, uint64(len(held))))
	var slots []int
	if evensPairs {
		slots = chooseSlots(owners, len(held), factor, rnd)
	} else {
		slots = drawSlots(owners, factor, rnd)
	}
	if slots == nil {
		return nil
	}

	tokens := make([]balance.Position, count)
	for i, slot := range slots {
		tokens[i] = origin.Add(step.Times(uint64(slot)))
	}
	all := make([][]balance.Position, len(r.Nodes))
	for i := range r.Nodes {
		all[i] = r.Nodes[i].Tokens
	}
	return avoidTaken(tokens, all, r.Size())
}

// freeSlot is the owner of a slot of the grid that has no token.
const freeSlot = -1

// chooseSlots returns a free slot in each part of the grid for a node, or nil. owners has the node of each slot. Any two
// nodes may turn out to be a whole rack, so it prefers slots with which each pair divides the ring evenly. That also
// makes three nodes even at replication factor 2.
func chooseSlots(owners []int, node, factor int, rnd *rand.Rand) (best []int) {
	best = drawSlots(owners, factor, rnd)
	if best == nil {
		return nil
	}
	unevenness := func(slots []int) (sum int) {
		with := slices.Clone(owners)
		for _, slot := range slots {
			with[slot] = node
		}
		for a := range node + 1 {
			for b := range a {
				sum += pairUnevenness(with, a, b)
			}
			if node == factor-2 { // the last node has no choice but the free slots
				sum += pairUnevenness(with, a, freeSlot)
			}
		}
		return sum
	}
	least := unevenness(best)
	for i := 0; i < gridDraws && least > 0; i++ {
		slots := drawSlots(owners, factor, rnd)
		if u := unevenness(slots); u < least {
			best, least = slots, u
		}
	}
	return best
}

// drawSlots returns a random free slot in each part of the grid, or nil if a part has none.
func drawSlots(owners []int, factor int, rnd *rand.Rand) (slots []int) {
	for first := 0; first < len(owners); first += factor {
		var free []int
		for slot := first; slot < first+factor; slot++ {
			if owners[slot] == freeSlot {
				free = append(free, slot)
			}
		}
		if len(free) == 0 {
			return nil
		}
		slots = append(slots, free[rnd.IntN(len(free))])
	}
	return slots
}

// pairUnevenness returns the squared difference between the numbers of slots that a and b would own if they were alone
// on the ring.
func pairUnevenness(owners []int, a, b int) int {
	difference, sign := 0, 0
	// A slot belongs to the next token. The first lap only finds the token that follows the last slot.
	for i := 2*len(owners) - 1; i >= 0; i-- {
		switch owners[i%len(owners)] {
		case a:
			sign = 1
		case b:
			sign = -1
		}
		if i < len(owners) {
			difference += sign
		}
	}
	return difference * difference
}

// slotOffMax is how far a token may be from a grid slot and still count as being in that slot. Tokens are not always
// exactly on their slots, because avoidTaken shifts a token that another datacenter already uses.
const slotOffMax = 256

// slotOf returns the grid slot of p, and whether p is close enough to it.
func slotOf(p, origin, step balance.Position) (slot int, ok bool) {
	half := new(big.Int).Rsh(step.Big(), 1)
	d := new(big.Int).Sub(p.Big(), origin.Big())
	at, rest := d.DivMod(d.Add(d, half), step.Big(), new(big.Int))
	off := rest.Sub(rest, half)
	return int(at.Int64()), at.Sign() >= 0 && at.IsInt64() && off.CmpAbs(big.NewInt(slotOffMax)) <= 0
}

// avoidTaken replaces each of tokens that some node in held already has, in any datacenter, with the next free
// position. It modifies tokens and returns it.
func avoidTaken(tokens []balance.Position, held [][]balance.Position, size balance.Position) []balance.Position {
	taken := make(map[balance.Position]bool)
	for _, at := range held {
		for _, p := range at {
			taken[p] = true
		}
	}
	for i := range tokens {
		// If every position on the ring is taken, the loop gives up, and verification later rejects the plan.
		for far := 0; taken[tokens[i]] && far <= len(taken); far++ {
			tokens[i] = balance.Advance(tokens[i], balance.At(1), size)
		}
		taken[tokens[i]] = true
	}
	return tokens
}
