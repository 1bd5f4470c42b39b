package balance

import (
	"maps"
	"math/big"
	"slices"
	"strings"
	"unicode"

	"helenus"
	"helenus/balance"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// readGoal parses and validates the flags into b.goal.
func (b *balancing) readGoal() error {
	g, t := &b.goal, &b.text
	switch {
	case t.maxMovesGiven && t.maxMoves < 1:
		return cli.Usagef("--max-moves %d: must be at least 1; to assess the current ring, use --check or --frontier",
			t.maxMoves)
	case g.Frontier < 0:
		return cli.Usagef("--frontier %d: must not be negative", g.Frontier)
	}

	g.Objective = t.objective
	g.MovesMax = t.maxMoves
	g.For = inParallel
	for _, part := range []struct {
		flag, text string
		into       *balance.Decimal
	}{
		{"tolerance", t.tolerance, &g.Tolerance},
		{"headroom", t.headroom, &g.Headroom},
		{"max-byte-skew", t.maxByteSkew, &g.ByteSkewMax},
	} {
		d, ok := parseFraction(part.text)
		if !ok {
			return cli.Usagef("--%s %q is not a fraction such as 5%% or 0.05", part.flag, part.text)
		}
		*part.into = d
	}

	for _, size := range []struct {
		flag, text string
		into       *balance.Amount
	}{{"max-bytes", t.maxBytes, &g.BytesMax}, {"throughput", strings.TrimSuffix(t.throughput, "/s"), &g.Throughput}} {
		a, ok := parseBytes(size.text)
		if !ok {
			return cli.Usagef("--%s %q is not a size such as 500GiB, 20GB or 1000", size.flag, size.text)
		}
		*size.into = a
	}

	for _, w := range t.weights {
		id, weight, ok := cutLast(w, "=")
		if !ok || id == "" {
			return cli.Usagef("--weight %q is not node=number", w)
		}
		if _, twice := g.Weights[id]; twice {
			return cli.Usagef("--weight: %s is listed twice", id)
		}
		if _, err := balance.ParseWeight(balance.Decimal(weight)); err != nil || weight == "" {
			return cli.Usagef("--weight %q: %q is not a number above 0 and up to 1000", w, weight)
		}
		if g.Weights == nil {
			g.Weights = map[string]balance.Decimal{}
		}
		g.Weights[id] = balance.Decimal(weight)
	}

	for _, text := range t.joins {
		j, err := balance.ParseJoin(text)
		if err != nil {
			return cli.Usagef("--join %q is not id@dc/rack", text)
		}
		g.Join = append(g.Join, j)
	}
	return nil
}

// defaultTolerance sets a tolerance if none was given and the ring cannot be balanced exactly: one with vnodes or with
// measured load.
func (b *balancing) defaultTolerance(r *balance.Ring) {
	g := &b.goal
	if g.Tolerance == "" && r.Sampled() {
		g.Tolerance = balance.DecimalOf(report.BalanceGoal{}.WithDefaults().Tolerance)
	}
	if g.Tolerance == "" && g.Slack == 0 &&
		slices.ContainsFunc(r.Nodes, func(n balance.Node) bool { return len(n.Tokens) > 1 }) {
		g.Tolerance = "0.05"
	}
}

// override replaces the fields of g, the goal of a plan file, that were given as flags.
func (b *balancing) override(g *balance.Goal) {
	flag := &b.flagGoal
	over(&g.By, b.goal.By)
	over(&g.Mode, flag.Mode)
	over(&g.Racks, flag.Racks)
	over(&g.Tolerance, flag.Tolerance)
	over(&g.Slack, flag.Slack)
	over(&g.MovesMax, flag.MovesMax)
	over(&g.BytesMax, flag.BytesMax)
	over(&g.ByteSkewMax, flag.ByteSkewMax)
	over(&g.Cleanup, flag.Cleanup)
	over(&g.Headroom, flag.Headroom)
	if len(flag.Join) > 0 {
		g.Join = flag.Join
	}
	if len(flag.Leave) > 0 {
		g.Leave = flag.Leave
	}
	if len(flag.Weights) > 0 {
		g.Weights = flag.Weights
	}
}

func over[T comparable](value *T, flag T) {
	var nothing T
	if flag != nothing {
		*value = flag
	}
}

// normalizeNodeNames rewrites the node names in the goal to the form that the ring uses. Operators often copy names
// from nodetool, which prints IPv6 addresses in full (0:0:0:0:0:0:0:1), whereas the ring has the short form (::1).
func (b *balancing) normalizeNodeNames(r *balance.Ring) {
	name := func(id string) string {
		if slices.ContainsFunc(r.Nodes, func(n balance.Node) bool { return n.ID == id }) {
			return id
		}
		wanted := helenus.ParseNodeName(id)
		found := slices.DeleteFunc(slices.Clone(r.Nodes), func(n balance.Node) bool {
			return !wanted.MatchesText(n.HostID, n.ID)
		})
		isNew := slices.ContainsFunc(b.goal.Join, func(j balance.Join) bool { return j.ID == wanted.String() })
		if len(found) == 1 && !isNew {
			return found[0].ID
		}
		if wanted.Address.IsValid() {
			return wanted.String()
		}
		return id
	}
	for i := range b.goal.Join {
		// A new node is no member, even if it shares a member's address.
		if wanted := helenus.ParseNodeName(b.goal.Join[i].ID); wanted.Address.IsValid() {
			b.goal.Join[i].ID = wanted.String()
		}
	}
	for i := range b.goal.Leave {
		b.goal.Leave[i] = name(b.goal.Leave[i])
	}
	for id, weight := range maps.Clone(b.goal.Weights) {
		delete(b.goal.Weights, id)
		b.goal.Weights[name(id)] = weight
	}
}

func cutLast(s, sep string) (before, after string, found bool) {
	i := strings.LastIndex(s, sep)
	if i < 0 {
		return s, "", false
	}
	return s[:i], s[i+len(sep):], true
}

// parseFraction parses "5%" or "0.05" without floating-point rounding.
func parseFraction(s string) (balance.Decimal, bool) {
	if s == "" {
		return "", true
	}
	number, percent := strings.CutSuffix(s, "%")
	if len(number) > 40 || strings.ContainsAny(number, "/eEpPxX_") {
		return "", false
	}
	r, ok := new(big.Rat).SetString(number)
	if !ok {
		return "", false
	}
	if percent {
		r.Quo(r, big.NewRat(100, 1))
	}
	text := r.FloatString(40)
	return balance.Decimal(strings.TrimSuffix(strings.TrimRight(text, "0"), ".")), true
}

// decimalUnits are the size units that parseBytes accepts in addition to the binary ones, such as MiB.
var decimalUnits = map[string]int64{"": 1, "kB": 1e3, "KB": 1e3, "MB": 1e6, "GB": 1e9, "TB": 1e12, "PB": 1e15}

// parseBytes parses a positive size such as "200MiB", "20GB" or "1000".
func parseBytes(s string) (balance.Amount, bool) {
	if s == "" {
		return "", true
	}
	number := strings.TrimRightFunc(s, unicode.IsLetter)
	unit, known := bytesize.Lookup(s[len(number):])
	if !known {
		unit, known = decimalUnits[s[len(number):]]
	}
	s = strings.TrimSpace(number)
	if !known || len(s) > 40 || strings.ContainsAny(s, "/eEpPxX_") {
		return "", false
	}
	r, ok := new(big.Rat).SetString(s)
	if !ok || r.Sign() <= 0 {
		return "", false
	}
	r.Mul(r, new(big.Rat).SetInt64(unit))
	return balance.Amount(new(big.Int).Quo(r.Num(), r.Denom()).String()), true
}
