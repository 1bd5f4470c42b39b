// Package chart draws the plots of the soak test and the charts of docs/benchmarks.md. They are SVG files without
// scripts or external styles, so that they can be shown in a Markdown page.
package chart

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// Sizes in pixels.
const (
	width        = 860.0
	margin       = 16.0
	headerHeight = 62.0
	letterWidth  = 6.8 // a generous average
)

// colors are those of Okabe and Ito, which readers with color blindness can tell apart.
var colors = [...]string{"#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00"}

const grey = `fill="#57606a"`

func color(series int) string { return colors[series%len(colors)] }

// drawing is an SVG file that is being written.
type drawing struct{ strings.Builder }

// newDrawing starts a drawing with a title and a legend. Its content goes below headerHeight. The background is white,
// so that it stays legible on a dark page.
func newDrawing(title string, series []string, contentHeight float64) *drawing {
	d := new(drawing)
	d.put(`<svg xmlns="http://www.w3.org/2000/svg" width="%[1]g" height="%[2]g" viewBox="0 0 %[1]g %[2]g" `+
		`font-family="Helvetica, Arial, sans-serif" font-size="12">`, width, headerHeight+contentHeight)
	d.put(`<rect width="100%%" height="100%%" fill="#fff"/>`)
	d.text(margin, 24, `font-size="15" font-weight="bold"`, title)
	x := margin
	for i, name := range series {
		d.put(`<rect x="%.1f" y="37" width="10" height="10" fill="%s"/>`, x, color(i))
		d.text(x+14, 46, grey, name)
		x += 28 + letterWidth*float64(len(name))
	}
	return d
}

func (d *drawing) put(format string, args ...any) { fmt.Fprintf(d, format+"\n", args...) }

func (d *drawing) text(x, y float64, attributes, text string) {
	d.put(`<text x="%.1f" y="%.1f" %s>%s</text>`, x, y, attributes, html.EscapeString(text))
}

func (d *drawing) finish() string { return d.String() + "</svg>\n" }

// Point is a sample in a Panel.
type Point struct{ X, Y float64 }

// Panel is one plot of Lines. It has a line for each series. A Y that is NaN leaves a gap.
type Panel struct {
	Title string
	Lines [][]Point
	Marks []float64 // values of X that get a vertical line, numbered from 1
}

// Lines draws panels in two columns. All axes start at zero, and the x axes end at xMax.
func Lines(title string, series []string, xUnit string, xMax float64, panels []Panel) string {
	const (
		panelHeight = 180
		plotWidth   = width/2 - 84
		plotHeight  = 120
	)
	d := newDrawing(title, series, float64((len(panels)+1)/2*panelHeight))
	for i, p := range panels {
		left, bottom := 56+float64(i%2)*width/2, headerHeight+float64(i/2*panelHeight)+26+plotHeight
		yMax := p.top()
		d.text(left, bottom-plotHeight-10, `font-weight="bold"`, p.Title)
		for _, part := range []float64{0, 0.5, 1} {
			y := bottom - part*plotHeight
			d.put(`<path d="M%.1f %.1fh%g" stroke="#d8dee4"/>`, left, y, plotWidth)
			d.text(left-6, y+4, grey+` text-anchor="end"`, fmt.Sprintf("%.6g", part*yMax))
			d.text(left+part*plotWidth, bottom+16, grey+` text-anchor="middle"`,
				fmt.Sprintf("%.3g %s", part*xMax, xUnit))
		}
		for n, mark := range p.Marks {
			x := left + mark/xMax*plotWidth
			d.put(`<path d="M%.1f %.1fv-%d" stroke="#d8dee4"/>`, x, bottom, plotHeight)
			d.text(x+1, bottom-plotHeight+8+float64(n%2*9), grey+` font-size="9"`, fmt.Sprint(n+1))
		}
		for n, line := range p.Lines {
			var path strings.Builder
			pen := "M"
			for _, at := range line {
				if math.IsNaN(at.Y) {
					pen = "M"
					continue
				}
				fmt.Fprintf(&path, "%s%.1f %.1f", pen, left+at.X/xMax*plotWidth, bottom-at.Y/yMax*plotHeight)
				pen = "L"
			}
			d.put(`<path d="%s" fill="none" stroke="%s" stroke-width="1.2"/>`, &path, color(n))
		}
	}
	return d.finish()
}

// top returns the end of the y axis: a round number that no value exceeds.
func (p Panel) top() float64 {
	most := 1.0
	for _, line := range p.Lines {
		for _, at := range line {
			if at.Y > most { // false for NaN
				most = at.Y
			}
		}
	}
	unit := math.Pow(10, math.Floor(math.Log10(most)))
	return math.Ceil(most/unit) * unit
}

// Bar is a median, and the range of the values from Low to High. A bar without Text is left out.
type Bar struct {
	Median, Low, High float64
	Text              string
}

// Group is a row of Bars. It has a bar for each series.
type Group struct {
	Label string
	Bars  []Bar
}

// Bars draws horizontal bars on a common linear scale that starts at zero. A line shows the range of each.
func Bars(title string, series []string, groups []Group) string {
	const (
		barHeight = 14.0
		gap       = 9.0
		textWidth = 130.0
	)
	var left, most, height float64
	for _, g := range groups {
		left = max(left, margin+letterWidth*float64(len(g.Label)))
		height += gap
		for _, b := range g.Bars {
			if b.Text != "" {
				most, height = max(most, b.High), height+barHeight
			}
		}
	}
	d := newDrawing(title, series, height+gap)
	y, scale := headerHeight, (width-left-textWidth)/most
	for _, g := range groups {
		top := y
		for n, b := range g.Bars {
			if b.Text == "" {
				continue
			}
			d.put(`<rect x="%.1f" y="%.1f" width="%.1f" height="12" fill="%s"/>`, left, y, b.Median*scale, color(n))
			if b.High > b.Low {
				d.put(`<path d="M%.1f %.1fH%.1f" stroke="#24292f"/>`, left+b.Low*scale, y+6, left+b.High*scale)
			}
			d.text(left+b.High*scale+5, y+10, grey, b.Text)
			y += barHeight
		}
		d.text(left-8, (top+y)/2+3, `text-anchor="end"`, g.Label)
		y += gap
	}
	return d.finish()
}
