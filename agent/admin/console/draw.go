package console

import (
	"cmp"
	"fmt"
	"html/template"
	"math"
	"math/big"
	"slices"
	"strings"

	"helenus/internal/adminapi/overview"
)

// ringPicture is one datacenter's ring.
type ringPicture struct {
	Datacenter string
	Picture    template.HTML
}

// The geometry of a ring. The outer ring has one arc per node, sized by ownership. The inner ring shows the token
// ranges in the color of their node.
const (
	nodeRadius  = 150.0
	tokenRadius = 129.0
	labelRadius = 169.0
	shareMin    = 0.02 // smallest fraction of the ring drawn for a node, so that it stays visible
	labelsMax   = 30
	tokensMax   = 8192
)

// rings draws one ring per datacenter. It relies on c.Nodes being sorted by datacenter. colors has the CSS class of
// each host ID. With a load, the nodes are sized and colored by that instead.
func rings(c *overview.Cluster, colors map[string]string, load *ringLoad) (out []ringPicture) {
	for begin := 0; begin < len(c.Nodes); {
		end := begin + 1
		for end < len(c.Nodes) && c.Nodes[end].Datacenter == c.Nodes[begin].Datacenter {
			end++
		}
		out = append(out, ringPicture{c.Nodes[begin].Datacenter, ring(c.Nodes[begin:end], colors, load)})
		begin = end
	}
	return out
}

// ring draws the nodes of one datacenter.
func ring(nodes []overview.Node, colors map[string]string, load *ringLoad) template.HTML {
	var w strings.Builder
	fmt.Fprintf(&w, `<svg class="ring" viewBox="-262 -200 524 400" role="img" aria-label="%d nodes on the ring">`,
		len(nodes))

	weights := make([]float64, len(nodes))
	sum := 0.0
	for i := range nodes {
		if deviation, ok := load.deviation(nodes[i].HostID); ok {
			weights[i] = 1 + deviation
		} else if owns := nodes[i].Owns; owns != nil {
			weights[i] = *owns
		}
		sum += weights[i]
	}

	// Give each node a minimum share of the ring, so that a node with little data stays visible.
	total := 0.0
	for i := range weights {
		if sum > 0 {
			weights[i] /= sum
		}
		weights[i] = max(weights[i], min(shareMin, 1/float64(len(nodes))))
		total += weights[i]
	}

	ranges, tokens := tokenRanges(nodes)
	gap := min(0.006, 0.15/float64(len(nodes)))
	at := 0.0
	for i := range nodes {
		n, width := &nodes[i], weights[i]/total
		color := colors[n.HostID]
		detail := ""
		if deviation, ok := load.deviation(n.HostID); ok {
			color, detail = load.Heat(deviation), multiple(deviation)
		}
		if s := overview.State(&n.Member); s != "up" {
			detail = s
		}
		fmt.Fprintf(&w, `<g class="node %s %s" data-node="%s"><title>%s</title>`, color,
			overview.State(&n.Member), template.HTMLEscapeString(n.HostID), template.HTMLEscapeString(describe(n)))
		fmt.Fprintf(&w, `<path class="piece" d="%s"/>`, arc(nodeRadius, at+gap/2, at+width-gap/2))
		if ranges[i] != "" {
			fmt.Fprintf(&w, `<path class="tokens" d="%s"/>`, ranges[i])
		}
		if len(nodes) <= labelsMax {
			label(&w, n, detail, at+width/2)
		}
		w.WriteString(`</g>`)
		at += width
	}

	if load != nil {
		density(&w, load, nodes[0].Datacenter)
	}
	fmt.Fprintf(
		&w,
		`<text class="count" y="-2">%d</text><text class="of" y="20">node%s</text><text class="of small" y="40">%d token%s</text></svg>`,
		len(nodes),
		plural(len(nodes)),
		tokens,
		plural(tokens),
	)
	return template.HTML(w.String()) //nolint:gosec // values from other nodes are escaped
}

// density draws a histogram of a datacenter's load by token, inward from the token ranges.
func density(w *strings.Builder, load *ringLoad, dc string) {
	const (
		barCount  = 120
		base      = tokenRadius - 8
		heightMax = 55
	)
	bars, size := make([]float64, barCount), load.Ring.Size().Float()
	for _, l := range load.Ring.Loads {
		if l.DC == "" || l.DC == dc {
			for _, s := range l.Samples(&load.goal) {
				bars[min(int(s.At.Float()/size*barCount), barCount-1)] += float64(s.Amount) * float64(l.Factor)
			}
		}
	}
	w.WriteString(`<path class="density" d="`)
	highest := max(1, slices.Max(bars))
	for i, amount := range bars {
		place := (float64(i) + 0.5) / barCount
		x1, y1 := spot(base, place)
		x2, y2 := spot(base-heightMax*amount/highest, place)
		fmt.Fprintf(w, "M%.1f %.1fL%.1f %.1f", x1, y1, x2, y2)
	}
	w.WriteString(`"/>`)
}

func plural(n int) string {
	if n == 1 {
		return ""
	}
	return "s"
}

func describe(n *overview.Node) string {
	text := fmt.Sprintf("%s, %s, rack %s, %d tokens", n.Name(), overview.State(&n.Member), n.Rack, n.TokenCount)
	if n.Stores != nil {
		text += fmt.Sprintf(", %.1f%% of the data", *n.Stores*100)
	}
	return text
}

func label(w *strings.Builder, n *overview.Node, detail string, middle float64) {
	x, y := spot(labelRadius, middle)
	anchor := "start"
	if x < -20 {
		anchor = "end"
	} else if x < 20 {
		anchor = "middle"
	}
	above := 0.0 // keeps the second line clear of the ring
	if y < 0 && detail != "" {
		above = 14
	}
	y -= above
	fmt.Fprintf(w, `<text class="name" x="%.1f" y="%.1f" text-anchor="%s">%s</text>`, x, y+4, anchor,
		template.HTMLEscapeString(n.Name()))
	if detail != "" {
		fmt.Fprintf(w, `<text class="state" x="%.1f" y="%.1f" text-anchor="%s">%s</text>`, x, y+18, anchor, detail)
	}
}

// spot returns the coordinates of a position on a circle. Positions run clockwise from 0 at the top to 1.
func spot(radius, place float64) (x, y float64) {
	sin, cos := math.Sincos(place * 2 * math.Pi)
	return radius * sin, -radius * cos
}

func arc(radius, from, to float64) string {
	to = min(to, from+0.9999) // SVG draws nothing for an arc whose ends coincide
	x1, y1 := spot(radius, from)
	x2, y2 := spot(radius, to)
	large := 0
	if to-from > 0.5 {
		large = 1
	}
	return fmt.Sprintf("M%.1f %.1fA%g %g 0 %d 1 %.1f %.1f", x1, y1, radius, radius, large, x2, y2)
}

// tokenRanges returns an SVG path of each node's token ranges, and the total number of tokens. The paths are empty
// above tokensMax tokens.
func tokenRanges(nodes []overview.Node) (paths []string, count int) {
	type owned struct {
		place float64
		node  int
	}
	var all []owned
	for i := range nodes {
		for _, t := range nodes[i].Tokens {
			if place, ok := tokenPlace(t); ok {
				all = append(all, owned{place, i})
			}
		}
		count += nodes[i].TokenCount
	}

	paths = make([]string, len(nodes))
	if len(all) == 0 || len(all) > tokensMax {
		return paths, count
	}

	slices.SortFunc(all, func(a, b owned) int { return cmp.Compare(a.place, b.place) })
	drawn := make([]strings.Builder, len(nodes))
	// The range of the first token wraps around from the last token.
	before := all[len(all)-1].place - 1
	for _, t := range all {
		drawn[t.node].WriteString(arc(tokenRadius, before, t.place))
		before = t.place
	}
	for i := range drawn {
		paths[i] = drawn[i].String()
	}
	return paths, count
}

// tokenPlace maps a Murmur3 token to a ring position from 0 to 1. It returns false for a token that is not a 64-bit
// integer.
func tokenPlace(text string) (float64, bool) {
	n, ok := new(big.Int).SetString(text, 10)
	if !ok || !n.IsInt64() {
		return 0, false
	}
	return float64(n.Int64())/math.Exp2(64) + 0.5, true
}
