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
	rows := [][]string{{"Type", "Per zone", "Disk per node", "IOPS", "MiB/s", "Limited by", "Zone down",
		"Sustains op/s", "Replace"}}
	if p.Currency != "" {
		rows[0] = append(rows[0], p.Currency+"/month")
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
		rates := slices.Compact([]string{number(a.RateRange[0]), number(a.RateRange[1])})
		row := []string{a.Machine, nodes, report.Grouped(a.Disk.GiB, 0) + " GiB " + cmp.Or(a.Volume, "local"),
			report.Grouped(a.Disk.IOPS, 0), report.Grouped(a.Disk.MiBps, 0), a.LimitedBy, percent(a.ZoneDown),
			strings.Join(rates, "-"), duration(a.ReplaceSeconds)}
		if a.Cost != nil {
			row = append(row, number(a.Cost.Total))
		}
		rows = append(rows, row)
	}
	return rows
}

func writeTable(w io.Writer, rows [][]string) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(table, strings.Join(row, "\t"))
	}
	_ = table.Flush() // ctl checks its output for errors
}

// WriteText prints the answers, the arithmetic of the best one, and the inputs.
func (p *Plan) WriteText(w io.Writer) {
	fmt.Fprintf(w, "Need: %s\n\n", p.Need)
	writeTable(w, p.Table())
	section := func(title, origin string, figures []Figure) {
		fmt.Fprintf(w, "\n%s\n", title)
		for _, f := range figures {
			if f.Origin == origin {
				fmt.Fprintf(w, "  %-20s %s\n", f.Name, f.Value)
			}
		}
	}
	section("Arithmetic for "+p.Answers[0].Title(), "", p.Answers[0].Arithmetic)
	section("Measured", "measured", p.Figures)
	section("Assumed", "assumed", p.Figures)
	fmt.Fprintf(w, "\n%s\n", strings.Join(p.Notes, "\n"))
}

// Title names the cluster.
func (a *Answer) Title() string { return fmt.Sprintf("%d × %s", a.NodesPerZone*zones, a.Machine) }

// WriteTFVars prints the best answer as variables of the module in cloud/terraform.
func (p *Plan) WriteTFVars(w io.Writer) {
	a := &p.Answers[0]
	comments := append([]string{"ctl size: " + p.Need}, p.Measurement.Warnings...)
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
	c.Bars, c.Full = append(c.Bars, bar{label, text, parts}), max(c.Full, sum)
}

func (p *Plan) charts() []*chart {
	best, m := &p.Answers[0], p.model
	cost := &chart{Title: "Monthly cost, " + p.Currency,
		Legend: []string{"machines", "volumes", "cross-zone traffic", "backups"}}
	for _, a := range p.Answers {
		if c := a.Cost; c != nil {
			cost.add(a.Title(), number(c.Total), c.Machines, c.Volumes, c.CrossZone, c.Backups)
		}
	}
	use := &chart{Title: "Utilization of " + best.Title(), Legend: []string{"all nodes up", "a zone down"}, Full: 1,
		Limit: m.need.Utilization}
	for _, r := range best.Resources {
		down := r.Used() * ZoneFailure.surge(zones)
		use.add(r.Name, percent(r.Used())+" / "+percent(down), r.Used(), down-r.Used())
	}
	disk := &chart{Title: "Data on a disk of " + size(best.Disk.GiB*gib), Full: best.Disk.GiB * gib,
		Limit: best.Disk.GiB * gib * m.fillMax()}
	for quarter := range 5 {
		after := m.need.Horizon / 4 * time.Duration(quarter)
		bytes := best.DataBytes * m.need.bytesAt(m.Measurement, after) / m.dataBytes()
		disk.add(fmt.Sprintf("day %.0f", days(after)), size(bytes), bytes)
	}
	cpu := &chart{Title: "Measured CPU per operation"}
	for _, s := range m.Steps {
		cpu.add(
			sentence("%v in flight", s.InFlight),
			sentence("%v µs, p99 %v ms", s.CPUMicros, s.Latencies[""].P99/1e3),
			s.CPUMicros,
		)
	}
	return []*chart{cost, use, disk, cpu}
}

// WriteHTML writes a self-contained report.
func (p *Plan) WriteHTML(w io.Writer) error {
	width := func(x, full float64) string { return fmt.Sprintf("%.1f%%", 100*x/full) }
	return template.Must(template.New("").Funcs(template.FuncMap{"width": width, "charts": p.charts}).Parse(page)).
		Execute(w, p)
}
