package sizing

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"helenus/stress/report"
)

// Table returns the answers as rows of text, after a row of headings.
func (p *Plan) Table() [][]string {
	rows := [][]string{{"Type", "Per zone", "Disk per node", "IOPS", "MiB/s", "Limited by", "Zone down", "Replace"}}
	if p.Currency != "" {
		rows[0] = append(rows[0], p.Currency+"/month")
	}
	named := p.Answers[0].Datacenter != ""
	if named {
		rows[0] = slices.Insert(rows[0], 0, "Datacenter")
	}

	for _, a := range p.Answers {
		nodes := strconv.Itoa(a.NodesPerZone)
		fewest := min(a.NodesRange[0], a.NodesPerZone)
		most := a.NodesRange[1]
		if most == 0 {
			nodes += " (uncertain)"
		} else if most = max(most, a.NodesPerZone); fewest < most {
			nodes += fmt.Sprintf(" (%d-%d)", fewest, most)
		}

		row := []string{a.Machine, nodes, report.Grouped(a.Disk.GiB, 0) + " GiB " + cmp.Or(a.Volume, "local"),
			report.Grouped(a.Disk.IOPS, 0), report.Grouped(a.Disk.MiBps, 0), a.LimitedBy, percent(a.ZoneDown),
			duration(a.ReplaceSeconds)}
		if a.Cost != nil {
			row = append(row, a.costText())
		}
		if named {
			row = slices.Insert(row, 0, a.Datacenter)
		}
		rows = append(rows, row)
	}
	return rows
}

// costText returns the monthly cost, with its range if that is not the same.
func (a *Answer) costText() string {
	text := estimate(a.Cost.Total)
	least := estimate(min(a.CostRange[0], a.Cost.Total))
	most := estimate(max(a.CostRange[1], a.Cost.Total))
	switch {
	case a.NodesRange[1] == 0:
		return text + " (or more)"
	case least == most:
		return text
	}
	return fmt.Sprintf("%s (%s-%s)", text, least, most)
}

func writeTable(w io.Writer, rows [][]string) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(table, strings.Join(row, "\t"))
	}
	_ = table.Flush() // ctl checks its output for errors
}

// Title names the best answers.
func (p *Plan) Title() string {
	var titles []string
	for _, a := range p.Best() {
		titles = append(titles, a.Title())
	}
	return strings.Join(titles, ", ")
}

// Total describes the cost of all datacenters, or returns "" if there is only one or there are no prices.
func (p *Plan) Total() string {
	best := p.Best()
	if len(best) == 1 || p.Currency == "" {
		return ""
	}
	total := sum(best, func(a *Answer) float64 { return a.Cost.Total })
	return sentence("In all: %v %v per month for %v", estimate(total), p.Currency, p.Title())
}

// verifyAdvice introduces Plan.Verify.
const verifyAdvice = "These are candidates: their latency is not predicted. Verify the first on three nodes of its type:"

// WriteText prints the answers, the arithmetic of the best ones, and the inputs.
func (p *Plan) WriteText(w io.Writer) {
	fmt.Fprintf(w, "Need: %s\n\n", p.Need)
	for _, c := range p.Corrections {
		fmt.Fprintf(w, "WARNING: %s\n\n", c)
	}
	writeTable(w, p.Table())

	if total := p.Total(); total != "" {
		fmt.Fprintf(w, "\n%s\n", total)
	}

	fmt.Fprintf(w, "\n%s\n\n", verifyAdvice)
	for _, command := range p.Verify {
		fmt.Fprintf(w, "    %s\n", command)
	}

	printFigure := func(f Figure) { fmt.Fprintf(w, "  %-20s %s\n", f.Name, f.Value) }
	for _, a := range p.Best() {
		fmt.Fprintf(w, "\nArithmetic for %s\n", a.Title())
		for _, f := range a.Arithmetic {
			printFigure(f)
		}
	}

	previous := ""
	for _, f := range p.Figures {
		heading := "Assumed"
		if f.Table != "" {
			heading = "Measured for " + f.Table
		}
		if heading != previous {
			fmt.Fprintf(w, "\n%s\n", heading)
			previous = heading
		}
		printFigure(f)
	}

	fmt.Fprintf(w, "\n%s\n", strings.Join(p.Notes, "\n"))
}

// Title names the nodes.
func (a *Answer) Title() string {
	return fmt.Sprintf("%d × %s%s", a.NodesPerZone*zones, a.Machine, inDatacenter(a.Datacenter))
}

// WriteTFVars prints the first answer as variables of the module in cloud/terraform.
func (p *Plan) WriteTFVars(w io.Writer) {
	a := &p.Answers[0]
	comments := slices.Concat([]string{"ctl size: " + p.Need}, p.Corrections, p.Warnings)
	if a.Arch != "" {
		comments = append(comments, "The package must be built for "+a.Arch+".")
	}
	for _, c := range comments {
		fmt.Fprintf(w, "# %s\n", strings.Join(strings.Fields(c), " "))
	}
	fmt.Fprintf(w, "instance_type  = %q\nnodes_per_zone = %d\ninstance_store = %t\n", a.Machine, a.NodesPerZone,
		a.Volume == "")
	if a.Volume != "" {
		fmt.Fprintf(w, "volume         = { size_gib = %.0f, iops = %.0f, throughput_mib = %.0f }\n", a.Disk.GiB,
			a.Disk.IOPS, a.Disk.MiBps)
	}
}

//go:embed page.html
var page string

// chart is a chart of horizontal bars.
type chart struct {
	Title  string
	Legend []string // names the parts of a bar
	Full   float64  // the value of the full width
	Limit  float64  // if not 0, a line marks this value
	Bars   []bar
}

type bar struct {
	Label, Text string
	Parts       []float64
}

func (c *chart) add(label, text string, parts ...float64) {
	sum := 0.0
	for _, p := range parts {
		sum += p
	}
	c.Bars = append(c.Bars, bar{label, text, parts})
	c.Full = max(c.Full, sum)
}

func (p *Plan) charts() []*chart {
	cost := &chart{Title: "Monthly cost, " + p.Currency, Legend: []string{"nodes", "volumes", "traffic", "backups"}}
	for _, a := range p.Answers {
		if c := a.Cost; c != nil {
			cost.add(
				a.Title(),
				estimate(c.Total),
				c.Machines+c.Overhead,
				c.Volumes,
				c.CrossZone+c.CrossRegion,
				c.Backups,
			)
		}
	}
	all := []*chart{cost}
	for _, best := range p.Best() {
		all = append(all, best.utilizationChart(), best.diskChart())
	}
	return all
}

func (a *Answer) utilizationChart() *chart {
	use := &chart{Title: "Utilization of " + a.Title(), Legend: []string{"all nodes up", "a zone down"}, Full: 1,
		Limit: a.node.need.Utilization}
	for _, r := range a.Resources {
		down := r.Used() * ZoneFailure.surge(zones)
		use.add(r.Name, percent(r.Used())+" / "+percent(down), r.Used(), down-r.Used())
	}
	return use
}

func (a *Answer) diskChart() *chart {
	disk := &chart{Title: "Use of a disk of " + size(a.Disk.GiB*gib) + inDatacenter(a.Datacenter),
		Legend: []string{"rows", "garbage and all else, at most"}, Full: a.Disk.GiB * gib,
		Limit: a.Disk.GiB*gib - a.node.headroomBytes()}
	other := a.UsedBytes - a.DataBytes
	for quarter := range 5 {
		after := a.node.need.Horizon / 4 * time.Duration(quarter)
		rows := sum(a.node.parts, func(p *part) float64 { return p.bytesAt(after) * p.replicas * p.share })
		disk.add(fmt.Sprintf("day %.0f", days(after)), size(rows+other), rows, other)
	}
	return disk
}

// WriteHTML writes a self-contained report.
func (p *Plan) WriteHTML(w io.Writer) error {
	width := func(x, full float64) string { return fmt.Sprintf("%.1f%%", 100*x/full) }
	functions := template.FuncMap{"width": width, "charts": p.charts, "advice": func() string { return verifyAdvice }}
	return template.Must(template.New("").Funcs(functions).Parse(page)).Execute(w, p)
}
