package picture

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// svgTokensMax is the most tokens for which each range is drawn individually.
const svgTokensMax = 500

// The geometry and limits of one datacenter's panel.
const (
	panel       = 720.0
	center      = panel / 2
	outerRadius = 262.0 // the ring after the plan, or the only ring
	innerRadius = 172.0 // the ring before the plan
	ringWidth   = 18.0
	chordRadius = innerRadius - ringWidth/2 - 4
	titleWidth  = 92 // characters per line of the title
	legendRow   = 22.0
	binCount    = 360
	chordsMax   = 400
	badgesMax   = 60
	labelsMax   = 120
	tagMax      = 20 // characters; longer names are replaced by node numbers
)

var svgColors = [...]string{"#3a7fd5", "#e69f00", "#1fa37a", "#cc79a7", "#56b4e9", "#d55e00", "#b8a512", "#8a8f98"}

const svgStyle = `<style>
.bg{fill:#ffffff}.t{fill:#24292f;font:12px system-ui,-apple-system,"Segoe UI","DejaVu Sans",sans-serif}.s{fill:#6b7280}.h{font-size:14px;font-weight:600}.v{fill:#ffffff;fill-opacity:0.82}
.b{fill:#24292f}.bt{fill:#ffffff;font-weight:700;font-size:11px}.m{stroke:#24292f;fill:none;stroke-width:1.8}.f{stroke-width:0.7;stroke-opacity:0.55}.mh{fill:#24292f}.a{stroke:#ffffff;stroke-width:1}
@media (prefers-color-scheme:dark){.bg{fill:#0f1419}.t{fill:#d7dde4}.s{fill:#9aa4af}.b{fill:#d7dde4}.bt{fill:#0f1419}.m{stroke:#d7dde4}.mh{fill:#d7dde4}.a{stroke:#0f1419}.v{fill:#0f1419}}
</style>
`

// drawing accumulates SVG markup.
type drawing struct {
	strings.Builder
	scene *Scene
}

func (dr *drawing) put(format string, args ...any) { fmt.Fprintf(&dr.Builder, format, args...) }

var escapes = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&quot;")

// num formats a coordinate with at most one decimal.
func num(f float64) string {
	s := fmt.Sprintf("%.1f", f)
	s = strings.TrimSuffix(s, ".0")
	if s == "-0" {
		return "0"
	}
	return s
}

func at(radius, place float64) string {
	x, y := point(center, center, radius, place)
	return num(x) + " " + num(y)
}

// SVG draws all datacenters side by side, as a self-contained document.
func (sc *Scene) SVG(title string) string {
	w := &drawing{scene: sc}
	perRow := min(len(sc.DCs), 3)
	rows := (len(sc.DCs) + perRow - 1) / perRow
	legendRows := (len(sc.Racks) + 3) / 4
	width := panel * float64(perRow)
	height := 70 + panel*float64(rows) + legendRow*float64(legendRows+2)

	w.put(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %s %s" width="%s" height="%s" role="img">`+"\n",
		num(width), num(height), num(width), num(height))
	w.put("<title>%s</title>\n%s", escapes.Replace(title), svgStyle)
	w.put(`<rect class="bg" width="%s" height="%s"/>`+"\n", num(width), num(height))
	for i, line := range wrap(title, titleWidth*perRow) {
		w.put(`<text class="t h" x="24" y="%d">%s</text>`+"\n", 30+20*i, escapes.Replace(line))
	}

	binned, bars := false, false
	for i := range sc.DCs {
		d := &sc.DCs[i]
		w.put(`<g transform="translate(%s %s)">`+"\n", num(panel*float64(i%perRow)), num(50+panel*float64(i/perRow)))
		switch {
		case d.hasVnodes():
			bars = true
			w.shares(d)
		case d.tokenCount() > svgTokensMax:
			binned = true
			w.heatRings(d)
		default:
			w.rings(d)
		}
		w.middle(d)
		w.put("</g>\n")
	}

	w.legend(60+panel*float64(rows), binned, bars)
	w.put("</svg>\n")
	return w.String()
}

// band draws an arc of a ring with a tooltip.
func (dr *drawing) band(radius, thick float64, a arc, class, fill, title string) {
	width := a.width()
	outer, inner := radius+thick/2, radius-thick/2
	if width > 0.9999 { // An SVG arc cannot end where it begins, so draw a full ring as a circle.
		dr.put(`<circle cx="%s" cy="%s" r="%s" fill="none" stroke="%s" stroke-width="%s"><title>%s</title></circle>`+
			"\n",
			num(center), num(center), num(radius), fill, num(thick), escapes.Replace(title))
		return
	}
	// An SVG arc is defined by its endpoints. Near 180 degrees, rounding them shifts the arc's center visibly, so draw
	// at most 90 degrees at a time.
	pieces := int(math.Ceil(width * 4))
	var there, back strings.Builder
	for i := range pieces {
		fmt.Fprintf(&there, " A%s %s 0 0 1 %s", num(outer), num(outer),
			at(outer, a.left+width*float64(i+1)/float64(pieces)))
		fmt.Fprintf(&back, " A%s %s 0 0 0 %s", num(inner), num(inner),
			at(inner, a.left+width*float64(pieces-1-i)/float64(pieces)))
	}
	dr.put(`<path%s fill="%s" d="M%s%s L%s%sz"><title>%s</title></path>`+"\n", class, fill, at(outer, a.left), &there,
		at(inner, a.left+width), &back, escapes.Replace(title))
}

// rings draws a datacenter arc by arc.
func (dr *drawing) rings(d *DC) {
	ring := func(after bool, radius float64, when string) {
		layers := dr.scene.layers(d)
		thick := ringWidth / float64(len(layers))
		for i, rack := range layers {
			for _, a := range d.arcs(after, rack) {
				n := &d.Nodes[a.node]
				dr.band(radius-ringWidth/2+thick*(float64(i)+0.5), thick, a, ` class="a"`,
					svgColors[n.RackIndex%len(svgColors)],
					fmt.Sprintf("%s (%s)%s: this range covers %.2f%% of the ring; the node holds %.2f times "+
						"its ideal share", n.ID, dr.scene.Racks[n.RackIndex], when, 100*a.width(),
						d.loadOf(a.node, after)))
			}
		}
	}
	if !dr.scene.Plan {
		ring(false, outerRadius, "")
		dr.names(d, false, dr.scene.ByRack)
		return
	}
	dr.chords(d, chordRadius, chordsMax, d.spot)
	ring(false, innerRadius, " before")
	ring(true, outerRadius, " after")
	dr.moves(d)
	dr.names(d, true, dr.scene.ByRack)
}

// chords draws the largest streams, at most limit of them, as curves inside the circle. A curve's width grows with the
// size of its stream. spot returns the position on the circle at which a node's curves end.
func (dr *drawing) chords(d *DC, radius float64, limit int, spot func(node int) (float64, bool)) {
	chords := slices.Clone(d.Chords)
	slices.SortStableFunc(chords, func(a, b Chord) int { return cmp.Compare(b.Bytes, a.Bytes) })
	chords = chords[:min(len(chords), limit)]

	for _, c := range chords {
		from, ok1 := spot(c.From)
		to, ok2 := spot(c.To)
		if !ok1 || !ok2 || chords[0].Bytes == 0 {
			continue
		}

		// bend is the distance of the curve's control point from the center. It is larger for nodes that are close
		// together, which keeps their curve near the edge.
		bend := radius * 0.2
		if apart := math.Abs(math.Mod(from-to+1.5, 1) - 0.5); apart < 0.25 {
			bend = radius * (0.75 - 2.2*apart)
		}
		mx, my := point(center, center, bend, halfway(from, to))
		dr.put(
			`<path fill="none" stroke="%s" stroke-opacity="0.4" stroke-width="%s" d="M%s Q%s %s %s"><title>%s</title></path>`+
				"\n",
			svgColors[d.Nodes[c.From].RackIndex%len(svgColors)],
			num(1+13*c.Bytes/chords[0].Bytes),
			at(radius, from),
			num(mx),
			num(my),
			at(radius, to),
			escapes.Replace(c.Title),
		)
	}
}

// spot returns the middle of a node's first range before the plan or, for a joining node, after it.
func (d *DC) spot(node int) (float64, bool) {
	for _, after := range []bool{false, true} {
		for _, a := range d.arcs(after, -1) {
			if a.node == node {
				return a.left + a.width()/2, true
			}
		}
	}
	return 0, false
}

// halfway returns the midpoint of the shorter arc between two places.
func halfway(a, b float64) float64 {
	way := b - a
	way -= math.Round(way)
	return a + way/2
}

// arrow is a move as it is drawn. It runs along a lane, which is one of several concentric circles between the inner
// and the outer ring.
type arrow struct {
	Move
	// way is the signed distance to the target by the shorter route. It is negative for a counterclockwise arrow.
	from, way float64
	leaves    bool
	lane      int
}

// arrows lays out the moves, putting overlapping arrows in different lanes.
func arrows(d *DC) (out []arrow, lanes int) {
	const margin = 0.012 // space for the step numbers
	for _, m := range d.Moves {
		f := arrow{Move: m, from: m.From}
		switch {
		case m.From < 0 && m.To < 0:
			before := d.Nodes[m.Node].Before
			if len(before) == 0 {
				continue
			}
			f.from, f.leaves = before[0], true
		case m.From < 0:
			f.from = m.To
		default:
			f.way = m.To - m.From
			f.way -= math.Round(f.way)
		}
		out = append(out, f)
	}

	order := make([]int, len(out))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(math.Abs(out[b].way), math.Abs(out[a].way)) })

	overlap := func(a, b *arrow) bool {
		apart := math.Abs(math.Mod(a.from+a.way/2-b.from-b.way/2+3.5, 1) - 0.5)
		return apart < (math.Abs(a.way)+math.Abs(b.way))/2+margin
	}

	for k, i := range order {
		f := &out[i]
		for taken := true; taken; {
			taken = false
			for _, j := range order[:k] {
				if out[j].lane == f.lane && overlap(f, &out[j]) {
					taken = true
					f.lane++
					break
				}
			}
		}
		lanes = max(lanes, f.lane+1)
	}
	return out, lanes
}

// moves draws an arrow from the inner ring to the outer for every movement.
func (dr *drawing) moves(d *DC) {
	const start, end = innerRadius + ringWidth/2 + 1, outerRadius - ringWidth/2 - 2
	const low, high = start + 13, end - 15
	all, lanes := arrows(d)
	var badges strings.Builder
	var placed [][2]float64 // centers of the step numbers drawn so far

	for _, f := range all {
		radius := (low + high) / 2
		if lanes > 1 {
			radius = low + (high-low)*float64(f.lane)/float64(lanes-1)
		}

		to := f.from + f.way
		turn := min(math.Abs(f.way)/3, 0.015)
		if f.way < 0 {
			turn = -turn
		}
		path := fmt.Sprintf("M%s Q%s %s", at(start, f.from), at(radius, f.from), at(radius, f.from+turn))

		large, sweep := 0, 1
		if math.Abs(f.way) > 0.5 {
			large = 1
		}
		if f.way < 0 {
			sweep = 0
		}
		switch {
		case f.leaves:
			path = fmt.Sprintf("M%s L%s", at(start, f.from), at(radius+12, f.from))
		case f.way == 0:
			path = fmt.Sprintf("M%s L%s", at(start, f.from), at(end, f.from))
		default:
			path += fmt.Sprintf(" A%s %s 0 %d %d %s Q%s %s", num(radius), num(radius), large, sweep,
				at(radius, to-turn), at(radius, to), at(end, to))
		}

		class := "m f"
		few := len(all) <= badgesMax
		if few {
			class = "m"
		}
		dr.put(`<path class="%s" d="%s"><title>%d. %s</title></path>`+"\n", class, path, f.N, escapes.Replace(f.Title))
		if !few {
			continue
		}

		tip := end
		if f.leaves {
			tip = radius + 12
		}
		dr.head(tip+1, to)

		spots := [][2]float64{{radius, 0.5}, {radius, 0.35}, {radius, 0.65}, {radius, 0.2}, {radius, 0.8},
			{(radius + end) / 2, 1}, {(radius + start) / 2, 0}, {end - 9, 1}}
		x, y := freeSpot(spots, &f, placed)
		placed = append(placed, [2]float64{x, y})
		fmt.Fprintf(&badges,
			`<circle class="b" cx="%s" cy="%s" r="%s"/><text class="t bt" x="%s" y="%s" text-anchor="middle">%d</text>`+
				"\n", num(x), num(y), num(badgeRadius), num(x), num(y+4), f.N)
	}

	dr.put("%s", badges.String())
}

// head draws an arrowhead that points outwards.
func (dr *drawing) head(radius, place float64) {
	const long, wide = 10.0, 4.5
	side := math.Atan(wide/(radius-long)) / (2 * math.Pi)
	dr.put(`<path class="mh" d="M%s L%s L%sz"/>`+"\n", at(radius, place), at(radius-long, place-side),
		at(radius-long, place+side))
}

const badgeRadius = 8.5

// freeSpot chooses where to draw the step number of arrow f. Each candidate in spots consists of a radius and a
// fraction of the way along the arrow. placed holds the centers of the numbers already drawn. It returns the first
// candidate that overlaps none of them or, if all do, the one that is farthest from them.
func freeSpot(spots [][2]float64, f *arrow, placed [][2]float64) (x, y float64) {
	most := -1.0
	for _, s := range spots {
		px, py := point(center, center, s[0], f.from+f.way*s[1])
		nearest := math.Inf(1)
		for _, p := range placed {
			nearest = min(nearest, math.Hypot(px-p[0], py-p[1]))
		}
		if nearest > 2*badgeRadius+1 {
			return px, py
		}
		if nearest > most {
			x = px
			y = py
			most = nearest
		}
	}
	return x, y
}

// tag is a node's label outside the ring.
type tag struct {
	place float64
	text  string
	bold  bool
}

// tags returns a label for each range, positioned in its middle. The text is the node's name, or its number if the name
// is long or nodes have several ranges. If byRack is true, the ranges of different racks overlap, so each label is
// positioned at the node's token instead.
func (d *DC) tags(after, byRack bool) []tag {
	arcs := d.arcs(after, -1)
	if len(arcs) > labelsMax {
		return nil
	}
	var out []tag
	for _, a := range arcs {
		n := &d.Nodes[a.node]
		t := tag{a.left + a.width()/2, n.ID, n.Moved}
		if byRack {
			t.place = a.right
		}
		if len(arcs) > len(d.Nodes) || len(n.ID) > tagMax {
			t.text = fmt.Sprint(n.Number)
		}
		out = append(out, t)
	}
	slices.SortStableFunc(out, func(a, b tag) int { return cmp.Compare(a.place, b.place) })
	return out
}

// tagGap is the minimum distance between radial labels, as a fraction of the ring.
const tagGap = 13 / (2 * math.Pi * (outerRadius + ringWidth))

// spreadTags reports whether the labels are far enough apart to be drawn as horizontal text. If they are not, the
// caller must rotate them to point away from the center, and spreadTags moves them apart so that they do not overlap in
// that form.
func spreadTags(tags []tag) (levels bool) {
	levels = true
	for i := 1; i < len(tags); i++ {
		need := 1.8 * tagGap
		// Near the top and bottom of the circle, horizontal labels are side by side and need more space.
		if math.Abs(math.Sin(2*math.Pi*tags[i].place)) < 0.35 {
			need = 5 * tagGap
		}
		levels = levels && tags[i].place-tags[i-1].place > need
	}
	if levels {
		return true
	}
	for range 200 {
		moved := false
		for i := 1; i < len(tags); i++ {
			if short := tagGap - (tags[i].place - tags[i-1].place); short > 1e-6 {
				tags[i-1].place -= short / 2
				tags[i].place += short / 2
				moved = true
			}
		}
		if !moved {
			break
		}
	}
	return false
}

// names writes nodes' names around the ring.
func (dr *drawing) names(d *DC, after, byRack bool) {
	dr.write(d.tags(after, byRack))
}

func (dr *drawing) write(tags []tag) {
	level := spreadTags(tags)
	for _, t := range tags {
		place := math.Mod(t.place+1, 1)
		x, y := point(center, center, outerRadius+ringWidth/2+8, place)
		more := ""
		switch sin := math.Sin(2 * math.Pi * place); {
		case !level && place <= 0.5:
			more = fmt.Sprintf(` text-anchor="start" transform="rotate(%s %s %s)"`, num(place*360-90), num(x), num(y))
		case !level:
			more = fmt.Sprintf(` text-anchor="end" transform="rotate(%s %s %s)"`, num(place*360+90), num(x), num(y))
		case math.Abs(sin) < 0.12:
			more = ` text-anchor="middle"`
			if place > 0.25 && place < 0.75 {
				y += 6
			} else {
				y -= 4
			}
		case sin > 0:
			more = ` text-anchor="start"`
		default:
			more = ` text-anchor="end"`
		}
		if t.bold {
			more += ` font-weight="700"`
		}
		dr.put(`<text class="t" x="%s" y="%s" dy="4"%s>%s</text>`+"\n", num(x), num(y), more, escapes.Replace(t.text))
	}
}

// wrap breaks a text at commas.
func wrap(s string, width int) []string {
	var lines []string
	for len(s) > width {
		at := strings.LastIndex(s[:width], ", ")
		if at < 0 {
			break
		}
		lines = append(lines, s[:at+1])
		s = s[at+2:]
	}
	return append(lines, s)
}

// heatRings draws loads in fixed bins, for rings with too many tokens to draw each range.
func (dr *drawing) heatRings(d *DC) {
	ring := func(after bool, radius float64, when string) {
		for i, l := range dr.scene.extremes(d, binCount, after) {
			if l == 0 {
				continue
			}
			a := arc{float64(i) / binCount, float64(i+1) / binCount, 0}
			dr.band(radius, ringWidth, a, "", heatColor(l),
				fmt.Sprintf("%.0f to %.0f degrees%s: up to %.2f times the ideal share", 360*a.left, 360*a.right, when,
					l))
		}
	}
	if dr.scene.Plan {
		ring(false, innerRadius, " before")
		ring(true, outerRadius, " after")
		return
	}
	ring(false, outerRadius, "")
}

// heatColor maps a load to a color, from blue (empty) through green (ideal) to red (twice the ideal).
func heatColor(load float64) string {
	mix := func(a, b [3]float64, t float64) string {
		t = max(0, min(1, t))
		return fmt.Sprintf("#%02x%02x%02x", int(a[0]+(b[0]-a[0])*t), int(a[1]+(b[1]-a[1])*t), int(a[2]+(b[2]-a[2])*t))
	}
	blue := [3]float64{58, 127, 213}
	green := [3]float64{60, 179, 113}
	yellow := [3]float64{240, 200, 60}
	red := [3]float64{214, 48, 49}
	switch {
	case load < 1:
		return mix(blue, green, load)
	case load < 1.4:
		return mix(green, yellow, (load-1)/0.4)
	}
	return mix(yellow, red, (load-1.4)/0.6)
}

// middle writes the summary in the center of the panel.
func (dr *drawing) middle(d *DC) {
	lines := []string{fmt.Sprintf("%d nodes", len(d.Nodes))}
	if d.Name != "" {
		lines = append([]string{d.Name}, lines...)
	}
	if dr.scene.Plan {
		when := "inside: now, outside: after"
		if d.hasVnodes() {
			when = "light: now, solid: after"
		}
		lines = append(
			lines,
			fmt.Sprintf("max/mean %.2fx to %.2fx", dr.scene.Before.MaxOverMean, dr.scene.After.MaxOverMean),
			when,
		)
	} else {
		lines = append(lines, fmt.Sprintf("max/mean %.2fx", dr.scene.Before.MaxOverMean))
	}
	dr.put(`<rect class="v" x="%s" y="%s" width="170" height="%d" rx="10"/>`+"\n", num(center-85),
		num(center-float64(len(lines))*10-8), len(lines)*20+8)
	for i, line := range lines {
		dr.put(`<text class="t%s" x="%s" y="%s" text-anchor="middle">%s</text>`+"\n",
			[]string{" h", "", " s", " s"}[min(i, 3)], num(center),
			num(center-float64(len(lines)-1)*10+float64(i)*20+1), escapes.Replace(line))
	}
}

func (dr *drawing) legend(y float64, binned, bars bool) {
	text := func(x, row float64, fill, name string) {
		dr.put(`<rect x="%s" y="%s" width="12" height="12" rx="2" fill="%s"/><text class="t" x="%s" y="%s">%s</text>`+
			"\n", num(x), num(row), fill, num(x+18), num(row+11), escapes.Replace(name))
	}

	if binned {
		dr.put(
			`<text class="t s" x="24" y="%s">Ownership relative to the ideal share. Each segment shows the node farthest from ideal.</text>`+
				"\n",
			num(y+11),
		)
		for i, l := range []float64{0.2, 0.6, 1, 1.2, 1.4, 1.7, 2} {
			text(24+float64(i)*80, y+legendRow, heatColor(l), fmt.Sprintf("%.1fx", l))
		}
		return
	}

	for i, name := range dr.scene.Racks {
		text(24+float64(i%4)*170, y+legendRow*float64(i/4), svgColors[i%len(svgColors)], name)
	}

	words := ""
	switch {
	case bars && dr.scene.Plan:
		words = "Bars: ownership per node. Dashed circle: ideal share. Lines: streams, wider for more data."
	case bars:
		words = "Bars: ownership per node. Dashed circle: ideal share."
	case dr.scene.Plan:
		words = "Arrows: moves, numbered in order. Lines: streams, wider for more data."
	default:
		return
	}
	dr.put(
		`<text class="t s" x="24" y="%s">%s</text>`+"\n",
		num(y+legendRow*float64((len(dr.scene.Racks)+3)/4)+11),
		words,
	)
}
