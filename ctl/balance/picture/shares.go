package picture

import (
	"cmp"
	"fmt"
	"slices"
)

// The geometry of the bar chart for a datacenter with vnodes.
const (
	barStart  = 150.0
	barIdeal  = 60.0 // the height of an ideal share
	barMost   = 2.0  // bars are clipped at this load
	chordsBar = 150  // only this many of the largest streams are drawn
)

// hasVnodes reports whether the datacenter has more tokens than nodes. The ranges and moves of vnodes are too scattered
// to draw, so such a datacenter is drawn with one bar per node instead.
func (d *DC) hasVnodes() bool { return d.tokenCount() > len(d.Nodes) }

// shares draws each node's load as a radial bar, grouped by rack, with the streams between nodes inside the circle.
func (dr *drawing) shares(d *DC) {
	order := make([]int, len(d.Nodes))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(d.Nodes[a].RackIndex, d.Nodes[b].RackIndex) })

	part := 1 / float64(len(order))
	spots := make([]float64, len(order))
	var tags []tag
	for k, i := range order {
		n := &d.Nodes[i]
		spots[i] = (float64(k) + 0.5) * part
		t := tag{spots[i], n.ID, n.Moved}
		if len(n.ID) > tagMax {
			t.text = fmt.Sprint(n.Number)
		}
		tags = append(tags, t)
	}

	if dr.scene.Plan {
		dr.chords(d, barStart-4, chordsBar, func(node int) (float64, bool) { return spots[node], true })
	}
	for i := range d.Nodes {
		if dr.scene.Plan {
			dr.bar(d, i, false, spots[i]-0.4*part, spots[i], "now", ` opacity="0.35"`)
			dr.bar(d, i, true, spots[i], spots[i]+0.4*part, "after", "")
		} else {
			dr.bar(d, i, false, spots[i]-0.4*part, spots[i]+0.4*part, "now", "")
		}
	}

	dr.put(`<circle cx="%[1]s" cy="%[1]s" r="%[2]s" class="m f" stroke-dasharray="4 4"/>`+"\n", num(center),
		num(barStart+barIdeal))
	if len(tags) <= labelsMax {
		dr.write(tags)
	}
}

func (dr *drawing) bar(d *DC, node int, after bool, left, right float64, when, more string) {
	n, load := &d.Nodes[node], d.loadOf(node, after)
	if height := barIdeal * min(load, barMost); height >= 0.1 {
		dr.band(barStart+height/2, height, arc{left, right, node}, more, svgColors[n.RackIndex%len(svgColors)],
			fmt.Sprintf("%s (%s) %s: holds %.2f times its ideal share", n.ID, dr.scene.Racks[n.RackIndex], when, load))
	}
}
