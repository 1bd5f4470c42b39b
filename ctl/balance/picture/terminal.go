package picture

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// Style describes the terminal's capabilities.
type Style struct {
	Width int  // columns; 0 means 80
	ASCII bool // use only ASCII characters
	Color bool
}

// circleTokensMax is the most tokens for which a ring is drawn as a circle.
const circleTokensMax = 64

// rackColors are indexes into the 256-color palette, chosen to be distinguishable with color blindness.
var rackColors = [...]int{33, 214, 36, 175, 117, 166, 227, 246}

// Terminal draws all datacenters.
func (sc *Scene) Terminal(s Style) string {
	if s.Width == 0 {
		s.Width = 80
	}
	var out strings.Builder
	circles, strips := false, false
	for i := range sc.DCs {
		d := &sc.DCs[i]
		if len(sc.DCs) > 1 {
			fmt.Fprintf(&out, "datacenter %s\n", d.Name)
		}
		if d.tokenCount() <= circleTokensMax {
			out.WriteString(sc.circle(d, s))
			circles = true
		} else {
			out.WriteString(sc.strips(d, s))
			strips = true
		}
	}
	if circles {
		out.WriteString(sc.legend(s))
	}
	if strips {
		out.WriteString(heatLegend(s))
	}
	return out.String()
}

// rackLetter names a rack in a label.
func rackLetter(i int) string {
	const letters = "abcdefghijklmnopqrstuvwxyz"
	if i < len(letters) {
		return letters[i : i+1]
	}
	return rackLetter(i/len(letters)-1) + letters[i%len(letters):i%len(letters)+1]
}

func (s Style) paint(color int, bold bool, text string) string {
	if !s.Color {
		return text
	}
	weight := ""
	if bold {
		weight = "1;"
	}
	return fmt.Sprintf("\x1b[%s38;5;%dm%s\x1b[0m", weight, color, text)
}

func (sc *Scene) legend(s Style) string {
	var parts []string
	for i, name := range sc.Racks {
		if name == "" {
			name = "(none)"
		}
		parts = append(parts, s.paint(rackColors[i%len(rackColors)], true, rackLetter(i))+" "+name)
	}
	line := "racks: " + strings.Join(parts, "  ") + "\n"
	if sc.Plan {
		line += "inner ring: now; outer ring: after the plan; *: moved; numbers refer to the node table\n"
	}
	return line
}

// canvas is a grid of character cells for drawing in a terminal. It draws with Unicode braille characters, each of
// which has 2 x 4 dots, for a resolution finer than one cell. In ASCII mode, setting any dot of a cell fills the cell
// with a letter instead.
type canvas struct {
	cols, rows int
	dots       []uint8 // per cell, the bits of its braille dots
	cells      []rune
	color      []int // per cell, a palette index, or -1 for none
	bold       []bool
	ascii      bool
}

func newCanvas(cols, rows int, ascii bool) *canvas {
	c := &canvas{cols: cols, rows: rows, ascii: ascii, dots: make([]uint8, cols*rows), cells: make([]rune, cols*rows),
		color: make([]int, cols*rows), bold: make([]bool, cols*rows)}
	for i := range c.color {
		c.color[i] = -1
	}
	return c
}

// dotBits gives the bit for each dot of a braille character, by row and column.
var dotBits = [4][2]uint8{{0x01, 0x08}, {0x02, 0x10}, {0x04, 0x20}, {0x40, 0x80}}

// dot sets the dot at x, y, which are in dots rather than cells.
func (c *canvas) dot(x, y float64, color int, letter rune) {
	dx, dy := int(math.Round(x)), int(math.Round(y))
	col, row := dx>>1, dy>>2
	if dx < 0 || dy < 0 || col >= c.cols || row >= c.rows {
		return
	}
	i := row*c.cols + col
	c.dots[i] |= dotBits[dy&3][dx&1]
	c.color[i] = color
	if c.ascii {
		c.cells[i] = letter
	}
}

// text writes text starting at a cell, and reports whether it did. Text must fit on the canvas and, unless force is
// set, must not touch anything already drawn.
func (c *canvas) text(col, row int, text string, color int, bold, force bool) bool {
	n := utf8.RuneCountInString(text)
	if row < 0 || row >= c.rows || col < 0 || col+n > c.cols {
		return false
	}
	for k := -1; k <= n && !force; k++ {
		at := col + k
		if at < 0 || at >= c.cols {
			continue
		}
		i := row*c.cols + at
		coversDots := k >= 0 && k < n && c.dots[i] != 0
		if c.cells[i] != 0 || coversDots {
			return false
		}
	}
	for k, ch := range []rune(text) {
		i := row*c.cols + col + k
		c.cells[i] = ch
		c.color[i] = color
		c.bold[i] = bold
	}
	return true
}

func (c *canvas) String(s Style) string {
	var out strings.Builder
	for row := range c.rows {
		line := lineBuilder{style: s}
		for col := range c.cols {
			i := row*c.cols + col
			ch := c.cells[i]
			if ch == 0 && c.dots[i] != 0 && !c.ascii {
				ch = 0x2800 + rune(c.dots[i])
			}
			if ch == 0 {
				ch = ' '
			}
			line.put(ch, c.color[i], c.bold[i])
		}
		out.WriteString(strings.TrimRight(line.done(), " ") + "\n")
	}
	return strings.Trim(out.String(), "\n") + "\n"
}

// lineBuilder builds a line of colored text, emitting escape sequences only where the color changes.
type lineBuilder struct {
	style Style
	out   strings.Builder
	run   strings.Builder
	color int
	bold  bool
}

func (b *lineBuilder) put(ch rune, color int, bold bool) {
	if ch == ' ' {
		color, bold = -1, false
	}
	if color != b.color || bold != b.bold {
		b.flush()
		b.color, b.bold = color, bold
	}
	b.run.WriteRune(ch)
}

func (b *lineBuilder) flush() {
	if text := b.run.String(); b.color >= 0 && text != "" {
		b.out.WriteString(b.style.paint(b.color, b.bold, text))
	} else {
		b.out.WriteString(text)
	}
	b.run.Reset()
}

func (b *lineBuilder) done() string {
	b.flush()
	return b.out.String()
}

// point returns the coordinates of a place on the circle with the given center and radius.
func point(cx, cy, radius, place float64) (x, y float64) {
	angle := 2 * math.Pi * place
	return cx + radius*math.Sin(angle), cy - radius*math.Cos(angle)
}

// ringRadius returns the outer radius in dots, for a number of tokens and a terminal width.
func ringRadius(tokens, width int) float64 {
	r := 30.0
	switch {
	case tokens > 32:
		r = 62
	case tokens > 12:
		r = 44
	}
	return min(r, float64(width-2*labelWidth)-2)
}

// labelWidth is the number of columns reserved for labels on each side of the circle.
const labelWidth = 6

// circle draws one datacenter. With a plan, the inner ring is the current state and the outer ring the result.
func (sc *Scene) circle(d *DC, s Style) string {
	radius := ringRadius(d.tokenCount(), s.Width)
	cols := int(radius) + 2*labelWidth + 2
	rows := int(radius/2) + 5
	c := newCanvas(cols, rows, s.ASCII)
	cx := float64(cols) - 0.5
	cy := float64(rows)*2 - 0.5
	outer, inner := radius, radius*0.66
	if sc.Plan {
		sc.drawRing(c, d, false, cx, cy, inner, 1)
		sc.drawRing(c, d, true, cx, cy, outer, 2)
	} else {
		sc.drawRing(c, d, false, cx, cy, outer, 2)
	}
	sc.labels(c, d, cx, cy, outer)
	sc.middle(c, cols, rows)
	return c.String(s)
}

// drawRing draws the ranges of a datacenter as a circle whose line is thick dots wide, with a tick mark at every token.
func (sc *Scene) drawRing(c *canvas, d *DC, after bool, cx, cy, radius float64, thick int) {
	arcs := d.arcs(after, -1)
	for _, a := range arcs {
		n := &d.Nodes[a.node]
		color, letter := rackColors[n.RackIndex%len(rackColors)], []rune(rackLetter(n.RackIndex))[0]
		steps := int(a.width()*2*math.Pi*radius*1.5) + 2
		for k := 1; k <= steps; k++ {
			at := a.left + a.width()*float64(k)/float64(steps)
			for t := range thick {
				x, y := point(cx, cy, radius-float64(t), at)
				c.dot(x, y, color, letter)
			}
		}
	}
	for _, a := range arcs { // Draw the tick marks last, so that in ASCII mode they replace the rack letters.
		n := &d.Nodes[a.node]
		for k := -2; k <= 3; k++ {
			if c.ascii && k != 0 {
				continue
			}
			x, y := point(cx, cy, radius+float64(k), a.right)
			c.dot(x, y, rackColors[n.RackIndex%len(rackColors)], '+')
		}
	}
}

// labels writes node numbers outside the ring. Moved nodes are placed first, in case space runs out.
func (sc *Scene) labels(c *canvas, d *DC, cx, cy, radius float64) {
	type label struct {
		place float64
		node  *Node
	}
	var all []label
	for i := range d.Nodes {
		n := &d.Nodes[i]
		tokens := n.Before
		if sc.Plan {
			tokens = n.After
		}
		for _, t := range tokens {
			all = append(all, label{t, n})
		}
	}

	slices.SortStableFunc(all, func(a, b label) int {
		if a.node.Moved != b.node.Moved {
			if a.node.Moved {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.place, b.place)
	})

	for _, l := range all {
		text := fmt.Sprint(l.node.Number) + rackLetter(l.node.RackIndex)
		if l.node.Moved {
			text += "*"
		}
		for _, out := range []float64{7, 9, 11} {
			x, y := point(cx, cy, radius+out, l.place)
			col := int(math.Round(x/2 - float64(len(text))*(1-math.Sin(2*math.Pi*l.place))/2))
			if c.text(col, int(math.Round((y-1.5)/4)), text, rackColors[l.node.RackIndex%len(rackColors)], l.node.Moved,
				false) {
				break
			}
		}
	}
}

// middle writes the max/mean ratio in the center.
func (sc *Scene) middle(c *canvas, cols, rows int) {
	lines := []string{fmt.Sprintf("max/mean %.2fx", sc.Before.MaxOverMean)}
	if sc.Plan {
		lines = []string{fmt.Sprintf("max/mean %.2fx", sc.Before.MaxOverMean),
			fmt.Sprintf("      -> %.2fx", sc.After.MaxOverMean)}
	}
	for i, line := range lines {
		c.text((cols-len(line)+1)/2, rows/2-len(lines)/2+i, line, -1, false, true)
	}
}

// heat maps a load to an index into the 256-color palette.
func heat(load float64) int {
	switch {
	case load == 0:
		return 240
	case load < 0.75:
		return 33
	case load < 0.95:
		return 45
	case load <= 1.05:
		return 40
	case load < 1.25:
		return 220
	}
	return 196
}

// bar maps a load to a character, from lowest for an empty node to highest for twice the ideal share.
func bar(load float64, ascii bool) rune {
	levels := []rune("▁▂▃▄▅▆▇█")
	if ascii {
		levels = []rune("_.-=+*#@")
	}
	if load == 0 {
		return ' '
	}
	return levels[max(0, min(len(levels)-1, int(load*4)))]
}

// strips draws one line of loads per rack, from the smallest token to the largest.
func (sc *Scene) strips(d *DC, s Style) string {
	var racks []int
	name := 0
	for i := range d.Nodes {
		if k := d.Nodes[i].RackIndex; !slices.Contains(racks, k) {
			racks = append(racks, k)
			name = max(name, len(sc.Racks[k]))
		}
	}
	slices.Sort(racks)

	width := max(10, s.Width-name-10)
	var out strings.Builder
	for _, rack := range racks {
		for _, after := range []bool{false, true} {
			if after && !sc.Plan {
				continue
			}
			when := "now  "
			if after {
				when = "after"
			}
			fmt.Fprintf(&out, "%-*s  %s ", name, sc.Racks[rack], when)
			line := lineBuilder{style: s}
			for _, l := range d.bins(width, after, rack) {
				line.put(bar(l, s.ASCII), heat(l), false)
			}
			out.WriteString(line.done() + "\n")
		}
	}
	return out.String()
}

func heatLegend(s Style) string {
	var parts []string
	last := ""
	for _, l := range []float64{0.2, 0.4, 0.6, 0.8, 1, 1.2, 1.3, 1.6, 1.8} {
		if look := s.paint(heat(l), false, string(bar(l, s.ASCII))); look != last {
			parts = append(parts, look+fmt.Sprintf(" %.1fx", l))
			last = look
		}
	}
	return "load relative to the ideal share, from smallest to largest token: " + strings.Join(parts, "  ") + "\n"
}
