package ringops

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"

	"helenus"
	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/measured"
	"helenus/balance/vnode"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// TokenAllocator returns the function that chooses the tokens of a joining node (cluster.Config.Allocate). It evens out
// the data per token in the node's datacenter for the given replication factor
// (allocate_tokens_for_local_replication_factor), so a node with twice the tokens stores twice the data. For factor 0
// it returns nil, which means random tokens.
//
// The choice is deterministic, except for the first node of a datacenter.
//
// More than AllocatedTokensMax tokens are chosen at random: that many are nearly even anyway, and allocating them would
// delay startup.
func TokenAllocator(factor int, rand func([]byte), log *slog.Logger) func(*meta.State, meta.Node, int) []token.Token {
	if factor == 0 {
		return nil
	}
	return func(s *meta.State, joins meta.Node, count int) []token.Token {
		if count > AllocatedTokensMax {
			return randomTokens(s, count, rand)
		}
		tokens, err := joinTokens(s, &joins, count, factor, rand)
		if err != nil { // a ring that cannot be planned must not keep a node from joining
			log.Warn("token allocation failed; using random tokens", "error", err)
			return randomTokens(s, count, rand)
		}
		return tokens
	}
}

// AllocatedTokensMax is the largest number of tokens that are not chosen at random.
const AllocatedTokensMax = 64

func joinTokens(s *meta.State, joins *meta.Node, count, factor int, rand func([]byte)) ([]token.Token, error) {
	r, err := ringOf(
		s,
		slices.DeleteFunc(slices.Clone(s.Nodes), func(n *meta.Node) bool { return n.HostID == joins.HostID }),
	)
	if err != nil {
		return nil, err
	}
	var seed [8]byte
	rand(seed[:])
	at, err := vnode.JoinTokens(r, joinOf(joins), count, factor, binary.BigEndian.Uint64(seed[:]))
	if err != nil {
		return nil, err
	}
	return tokensAt(s, r, at)
}

// FitTokens changes the allocated tokens of a node that joins s, so that it takes its share of the measured load from
// the nodes that have most. machine has the node's cores and disk capacity.
func FitTokens(
	s *meta.State,
	joins meta.Node,
	load report.RingLoad,
	machine report.MachineLoad,
) ([]token.Token, error) {
	r, err := ringOf(s, append(slices.Clone(s.Nodes), &joins))
	if err != nil {
		return nil, err
	}
	machine.HostID = joins.HostID.String()
	machine.FreeBytes = machine.CapacityBytes
	load.Nodes = append(slices.Clone(load.Nodes), machine)
	var goal balance.Goal
	if err := live.Apply(r, &load, &goal); err != nil || !r.Sampled() {
		return joins.Tokens, err
	}
	node := &r.Nodes[len(r.Nodes)-1]
	at := node.Tokens
	node.Tokens = nil
	if at, err = measured.JoinTokens(r, goal, joinOf(&joins), at); err != nil {
		return nil, err
	}
	return tokensAt(s, r, at)
}

func joinOf(n *meta.Node) balance.Join {
	return balance.Join{ID: n.HostID.String(), DC: string(n.Datacenter), Rack: string(n.Rack)}
}

// ringOf returns the ring of some nodes as it is once their replacements have finished. A replacement has the tokens of
// the node that it replaces, and the planner rejects a ring with both.
func ringOf(s *meta.State, nodes []*meta.Node) (*balance.Ring, error) {
	r, err := balance.NewRing(s.Partitioner.Name())
	if err != nil {
		return nil, err
	}

	isReplaced := map[helenus.HostID]bool{}
	for _, n := range nodes {
		if n.Replaces != (helenus.HostID{}) {
			isReplaced[n.Replaces] = true
		}
	}

	for _, n := range nodes {
		if isReplaced[n.HostID] {
			continue
		}
		j := joinOf(n)
		node := balance.Node{ID: j.ID, HostID: j.ID, DC: j.DC, Rack: j.Rack}
		for _, t := range n.Tokens {
			at, err := r.ParseToken(s.Partitioner.Format(t))
			if err != nil {
				return nil, fmt.Errorf("node %s: %w", n.HostID, err)
			}
			node.Tokens = append(node.Tokens, at)
		}
		r.Nodes = append(r.Nodes, node)
	}
	return r, nil
}

func tokensAt(s *meta.State, r *balance.Ring, at []balance.Position) (_ []token.Token, err error) {
	tokens := make([]token.Token, len(at))
	for i, p := range at {
		tokens[i], err = s.Partitioner.Parse(r.FormatToken(p))
		if err != nil {
			return nil, err
		}
	}
	return tokens, nil
}

func randomTokens(s *meta.State, count int, rand func([]byte)) []token.Token {
	taken := make(map[token.Token]bool)
	for _, n := range s.Nodes {
		for _, t := range n.Tokens {
			taken[t] = true
		}
	}
	tokens := make([]token.Token, 0, count)
	for len(tokens) < count {
		var key [16]byte
		rand(key[:])
		if t := s.Partitioner.Token(key[:]); !taken[t] {
			taken[t] = true
			tokens = append(tokens, t)
		}
	}
	slices.SortFunc(tokens, token.Token.Compare)
	return tokens
}
