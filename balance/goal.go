package balance

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
)

// Goal is the target of a plan and the constraints on it. The zero Goal asks for exact balance with the fewest moves,
// then the fewest bytes, then alternating racks.
type Goal struct {
	Mode      string   `json:"mode"`      // auto, primary, rack, replicated
	Tolerance Decimal  `json:"tolerance"` // allowed deviation, as a fraction of the ideal share
	Racks     string   `json:"racks"`     // tiebreak, require, ignore
	Objective []string `json:"objective"` // moves, bytes and rack, in order of priority
	Join      []Join   `json:"join"`
	Leave     []string `json:"leave"`

	// By is what to balance: bytes, traffic or tokens. Empty means bytes if they are known.
	By string `json:"by,omitempty"`
	// OneWay keeps a plan for measured load from returning data to a node that gave it up in an earlier step.
	OneWay bool `json:"one_way,omitempty"`
	// WrittenMax limits the bytes that a plan for measured load streams and its cleanups rewrite, together.
	WrittenMax Amount `json:"max_written_bytes,omitempty"`
	// ByteSkewMax is how far a plan for traffic may take a node from its share of bytes, as a fraction of that share.
	// Empty means DefaultByteSkewMax.
	ByteSkewMax Decimal `json:"max_byte_skew,omitempty"`
	// Slack is an allowed deviation from the ideal share, in tokens. It is added to Tolerance.
	Slack      uint64             `json:"slack,omitempty"`
	Cleanup    string             `json:"cleanup,omitempty"`          // each, needed, deferred
	Weights    map[string]Decimal `json:"weights,omitempty"`          // overrides the ring's weights
	MovesMax   int                `json:"max_moves,omitempty"`        // 0 means no limit
	BytesMax   Amount             `json:"max_bytes,omitempty"`        // empty means no limit
	Headroom   Decimal            `json:"headroom,omitempty"`         // fraction of free disk space to keep free
	Throughput Amount             `json:"throughput_bytes,omitempty"` // per second, for the ETA
	// Frontier asks for Plan.Frontier to show the balance that up to this many moves can achieve.
	Frontier   int  `json:"frontier,omitempty"`
	NodesDown  bool `json:"allow_unready,omitempty"` // plan even if a node is not up and normal
	Exhaustive bool `json:"exhaustive,omitempty"`    // search longer for a provably optimal plan
	For        For  `json:"-"`                       // if nil, the search is sequential
}

// DefaultByteSkewMax leaves each node between half and one and a half times its share of bytes.
const DefaultByteSkewMax Decimal = "0.5"

// For is a parallel for loop, which the caller supplies because the planners start no goroutines. It calls f(0) to
// f(n-1), possibly concurrently, and returns when all calls have returned.
type For func(n int, f func(i int))

// Join is a node to add to the ring.
type Join struct{ ID, DC, Rack string }

// The values of a Goal's string fields.
const (
	ModeAuto       = "auto"
	ModePrimary    = "primary"
	ModeRack       = "rack"
	ModeReplicated = "replicated"

	MeasureBytes   = "bytes"
	MeasureTraffic = "traffic"
	MeasureTokens  = "tokens"

	RacksTiebreak = "tiebreak"
	RacksRequire  = "require"
	RacksIgnore   = "ignore"

	ByMoves = "moves"
	ByBytes = "bytes"
	ByRack  = "rack"

	CleanupEach     = "each"
	CleanupNeeded   = "needed"
	CleanupDeferred = "deferred"
)

// ParseJoin parses id@dc/rack.
func ParseJoin(s string) (Join, error) {
	id, where, _ := strings.Cut(s, "@")
	dc, rack, _ := strings.Cut(where, "/")
	if id == "" {
		return Join{}, fmt.Errorf("balance: join %q is not id@dc/rack", s)
	}
	return Join{id, dc, rack}, nil
}

// MarshalText implements encoding.TextMarshaler.
func (j Join) MarshalText() ([]byte, error) { return []byte(j.ID + "@" + j.DC + "/" + j.Rack), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (j *Join) UnmarshalText(b []byte) (err error) {
	*j, err = ParseJoin(string(b))
	return err
}

// normalized returns g with its defaults filled in. It rejects invalid or contradictory settings.
func (g Goal) normalized(r *Ring) (Goal, error) {
	for _, f := range []struct {
		what  string
		value *string
		words []string
	}{
		{"mode", &g.Mode, []string{ModeAuto, ModePrimary, ModeRack, ModeReplicated}},
		{"racks", &g.Racks, []string{RacksTiebreak, RacksRequire, RacksIgnore}},
		{"cleanup", &g.Cleanup, []string{CleanupEach, CleanupNeeded, CleanupDeferred}},
	} {
		if *f.value == "" {
			*f.value = f.words[0]
		}
		if !slices.Contains(f.words, *f.value) {
			return g, fmt.Errorf("balance: goal: %s is %q, not one of %s", f.what, *f.value,
				strings.Join(f.words, ", "))
		}
	}

	if g.Tolerance == "" {
		g.Tolerance = "0"
	}

	one := big.NewRat(1, 1)
	for what, d := range map[string]Decimal{"tolerance": g.Tolerance, "headroom": g.Headroom} {
		if r := d.Rat(); r == nil || r.Sign() < 0 || r.Cmp(one) >= 0 {
			return g, fmt.Errorf("balance: goal: %s %q must be a fraction from 0 to below 1, such as 0.05 for 5%%",
				what, string(d))
		}
	}
	for what, a := range map[string]Amount{"max_bytes": g.BytesMax, "max_written_bytes": g.WrittenMax,
		"throughput_bytes": g.Throughput} {
		if r := Decimal(a).Rat(); r == nil || r.Sign() < 0 {
			return g, fmt.Errorf("balance: goal: %s %q is not a number of bytes", what, string(a))
		}
	}
	if r := g.ByteSkewMax.Rat(); r == nil || r.Sign() < 0 {
		return g, fmt.Errorf("balance: goal: max_byte_skew %q must be a fraction, such as 0.5 for 50%%",
			string(g.ByteSkewMax))
	}

	if err := g.normalObjective(); err != nil {
		return g, err
	}

	if g.Join == nil {
		g.Join = []Join{}
	}
	if g.Leave == nil {
		g.Leave = []string{}
	}

	if g.MovesMax < 0 || g.Frontier < 0 {
		return g, fmt.Errorf("balance: goal: max_moves and frontier must not be negative")
	}
	return g, g.checkMeasure(r)
}

func (g *Goal) normalObjective() error {
	words := []string{ByMoves, ByBytes, ByRack}
	g.Objective = slices.Clone(g.Objective)
	for i, o := range g.Objective {
		if !slices.Contains(words, o) || slices.Contains(g.Objective[:i], o) {
			return fmt.Errorf("balance: goal: objective %q is not an order of moves, bytes, rack",
				strings.Join(g.Objective, ","))
		}
	}
	for _, o := range words {
		if !slices.Contains(g.Objective, o) {
			g.Objective = append(g.Objective, o)
		}
	}
	if g.Racks == RacksIgnore && g.Objective[0] == ByRack {
		return fmt.Errorf("balance: goal: racks cannot be both ignored and first in the objective")
	}
	return nil
}

// MovesFirst reports whether fewer moves take priority over fewer bytes.
func (g *Goal) MovesFirst() bool {
	return slices.Index(g.Objective, ByMoves) < slices.Index(g.Objective, ByBytes)
}

// RacksFirst reports whether alternating racks take priority over everything else.
func (g *Goal) RacksFirst() bool { return g.Racks == RacksRequire || g.Objective[0] == ByRack }

// racksJustifyMoves reports whether the goal ranks alternating racks above the number of moves. If so, even a ring
// whose shares are already balanced needs a plan when its racks do not alternate.
func (g *Goal) racksJustifyMoves() bool {
	return g.Racks != RacksIgnore &&
		(g.RacksFirst() || slices.Index(g.Objective, ByRack) < slices.Index(g.Objective, ByMoves))
}

// applyTo returns a copy of r that has the goal's weights and includes the joining nodes, without tokens. It also
// checks that the joining and leaving nodes make sense for r.
func (g *Goal) applyTo(r *Ring) (*Ring, error) {
	out := r.Clone()
	for k, j := range g.Join {
		if j.ID == "" || slices.ContainsFunc(g.Join[:k], func(other Join) bool { return other.ID == j.ID }) {
			return nil, fmt.Errorf("balance: goal: joining node %q is listed twice or has no id", j.ID)
		}
		switch i := out.NodeIndex(j.ID); {
		case i < 0:
			out.Nodes = append(out.Nodes, Node{ID: j.ID, DC: j.DC, Rack: j.Rack, Weight: WeightOne})
		case len(out.Nodes[i].Tokens) > 0:
			return nil, fmt.Errorf("balance: goal: %s cannot join: it is already in the ring", j.ID)
		}
	}

	for i, id := range g.Leave {
		at := out.NodeIndex(id)
		if at < 0 || len(out.Nodes[at].Tokens) == 0 {
			return nil, fmt.Errorf("balance: goal: %s cannot leave: it is not in the ring", id)
		}
		if slices.Contains(g.Leave[:i], id) {
			return nil, fmt.Errorf("balance: goal: leaving node %s is listed twice", id)
		}
	}

	for id, d := range g.Weights {
		at := out.NodeIndex(id)
		if at < 0 {
			return nil, fmt.Errorf("balance: goal: weight of %s: no such node", id)
		}
		w, err := ParseWeight(d)
		if err != nil {
			return nil, fmt.Errorf("balance: goal: %s: %w", id, err)
		}
		out.Nodes[at].Weight = w
	}
	return out, nil
}
