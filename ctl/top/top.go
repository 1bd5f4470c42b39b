// Package top implements ctl top, a live view of the cluster in the terminal, and ctl statements. They show the same
// data as the web console, collected by internal/adminapi/overview.
package top

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
	"helenus/internal/pause"
)

// Module returns the commands.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicCluster,
			cli.Define("top", "Monitor nodes, request rates, latencies, tables and jobs in real time",
				"ctl top --delay 5s", topCmd(c)),
			cli.Define("statements", "List the statements that cost the cluster the most",
				"ctl statements\nctl statements --sort tombstones --keyspace shop\nctl statements --total -o json",
				statementsCmd(c)),
		)
	}}
}

// ANSI escape sequences.
const (
	enterAltScreen = "\x1b[?1049h\x1b[?25l" // switch to the alternate screen and hide the cursor
	leaveAltScreen = "\x1b[?25h\x1b[?1049l"
	toTop          = "\x1b[H"
	clearLine      = "\x1b[K"
	clearRest      = "\x1b[J"
)

// The size assumed when the terminal's is unknown.
const defaultWidth, defaultHeight = 100, 40

// The size of output that is printed once. It is enough for all columns and rows.
const printWidth, printHeight = 160, 1 << 20

// eventsMax and statementsMax limit the events and the statements on the screen.
const eventsMax, statementsMax = 5, 10

func topCmd(c *cli.Context) *cobra.Command {
	var once bool
	var delay time.Duration
	cmd := &cobra.Command{
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if delay < 500*time.Millisecond {
				return cli.Usagef("--delay %s is too short; the minimum is 500ms", delay)
			}
			if once || !c.Interactive() || c.Output != "text" {
				now, err := collect(cmd.Context(), c)
				if err != nil {
					return err
				}
				return c.Print(now, func(w io.Writer) {
					fmt.Fprint(w, strings.Join(screen(now, printWidth, printHeight, style{}), "\n"), "\n")
				})
			}
			return watch(cmd.Context(), c, delay)
		},
	}
	cmd.Flags().BoolVar(&once, "once", false, "Print once and exit (the default if the output is not a terminal)")
	cmd.Flags().DurationVar(&delay, "delay", 2*time.Second, "Time between refreshes")
	return cmd
}

// collect queries the node at --host, and every other node through it.
func collect(ctx context.Context, c *cli.Context) (*overview.Cluster, error) {
	here := c.AnyNode()
	to := func(m *report.Member) operation.Node { return cli.Member(here, m.HostID) }
	return overview.Collect(ctx, here, to, overview.Request{Tables: true, Events: eventsMax, Statements: statementsMax})
}

func watch(ctx context.Context, c *cli.Context, delay time.Duration) error {
	ctx, quit := context.WithCancel(ctx)
	defer quit()

	hint := "Press Ctrl-C to exit"
	if keys, restore, ok := c.Keys(); ok {
		defer restore()
		hint = "Press q to exit"
		go func() { // a read of the terminal cannot be canceled, so this may outlive watch
			awaitQuitKey(keys)
			quit()
		}()
	}

	terminal := escape.Raw(c.Out)
	fmt.Fprint(terminal, enterAltScreen)
	defer fmt.Fprint(terminal, leaveAltScreen)

	colors := style{on: c.Getenv("NO_COLOR") == ""}
	for {
		width, height := defaultWidth, defaultHeight
		if c.Size != nil {
			if w, h := c.Size(); w > 0 && h > 0 {
				width, height = w, h
			}
		}

		now, err := collect(ctx, c)
		if ctx.Err() != nil {
			return nil
		}

		var out bytes.Buffer
		out.WriteString(toTop)
		lines := []string{colors.bad("Cannot query the node: ") + escape.Line(fmt.Sprint(err))}
		if err == nil {
			lines = screen(now, width, height-1, colors)
		}
		styled := escape.Styled(escape.NewWriter(&out))
		for _, line := range lines {
			fmt.Fprint(styled, line)
			out.WriteString(clearLine + "\r\n")
		}
		out.WriteString(colors.soft(hint) + clearRest)

		if _, err := terminal.Write(out.Bytes()); err != nil {
			return cli.Errorf("%v", err)
		}

		if !pause.For(ctx, delay) {
			return nil
		}
	}
}

// awaitQuitKey returns when the user presses q or Ctrl-C, or the terminal is closed.
func awaitQuitKey(keys io.Reader) {
	const ctrlC = 3
	for in := bufio.NewReader(keys); ; {
		if key, err := in.ReadByte(); err != nil || key == 'q' || key == 'Q' || key == ctrlC {
			return
		}
	}
}

// style applies ANSI colors if it is on.
type style struct{ on bool }

func (s style) paint(code, text string) string {
	if !s.on || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

func (s style) bold(text string) string { return s.paint("1", text) }
func (s style) soft(text string) string { return s.paint("2", text) }
func (s style) good(text string) string { return s.paint("32", text) }
func (s style) warn(text string) string { return s.paint("33", text) }
func (s style) bad(text string) string  { return s.paint("31", text) }

// screen renders the cluster in at most height lines.
func screen(c *overview.Cluster, width, height int, s style) []string {
	title := s.bold(escape.Line(c.About.Name)) + "  " + escape.Line(c.Summary())
	lines := []string{title + "  " + s.soft(c.At.Format("15:04:05")+" UTC"), ""}

	series := &c.Series
	const figuresWidth, sparklineMin = 48, 10 // the figures precede the sparkline
	sparklineWidth := max(min(width, defaultWidth)-figuresWidth, sparklineMin)
	for _, row := range []struct {
		name            string
		rates, p50, p99 []float32
	}{
		{"reads ", series.Reads, series.ReadP50, series.ReadP99},
		{"writes", series.Writes, series.WriteP50, series.WriteP99},
	} {
		lines = append(lines, fmt.Sprintf("%s %9s/s  p50: %7s  p99: %7s  %s", row.name,
			overview.Rate(c.Latest(row.rates)), overview.Micros(c.Latest(row.p50)), overview.Micros(c.Latest(row.p99)),
			s.good(sparkline(row.rates, sparklineWidth))))
	}
	if failed := c.Latest(series.Errors); failed > 0 {
		lines = append(lines, s.bad("errors")+fmt.Sprintf(" %9s/s", overview.Rate(failed)))
	}

	for _, r := range c.Remarks() {
		paint := map[overview.Weight]func(string) string{
			overview.Trouble: s.bad,
			overview.Warning: s.warn,
			overview.Notice:  s.soft,
		}[r.Weight]
		lines = append(lines, paint("! ")+truncate(r.Text+" "+r.Do, width-2))
	}

	work := c.Work()
	tables := c.UserTables()
	overview.Busiest(tables)
	// The nodes have priority, but must leave one row each for jobs, statements and busy tables. All sections share the
	// rest.
	forWork := section{rows: len(work), frame: 1}
	forStatements := section{rows: len(c.Statements.Statements), frame: 2}
	forTables := section{rows: len(tables), frame: 2}
	forEvents := section{rows: min(len(c.Events), eventsMax), frame: 2}
	const nodesFrame, nodesMin = 3, 3 // the frame is a blank line, the header, and the count of the omitted nodes
	forNodes := height - len(lines) - nodesFrame - forWork.minHeight() - forStatements.minHeight()
	if len(tables) > 0 && tables[0].Reads+tables[0].Writes > 0 {
		forNodes -= forTables.minHeight()
	}
	lines = append(lines, "")
	lines = append(lines, nodeLines(c, max(forNodes, nodesMin), width, s)...)

	shareLines(height-len(lines), &forWork, &forStatements, &forTables, &forEvents)
	if forTables.shown > 0 {
		lines = append(lines, "")
		lines = append(lines, tableLines(tables[:forTables.shown], width, s)...)
	}
	if forStatements.shown > 0 {
		lines = append(lines, "")
		lines = append(lines, statementLines(&c.Statements, forStatements.shown, width, s)...)
	}

	if forWork.shown > 0 {
		lines = append(lines, "")
	}
	for _, w := range work[:forWork.shown] {
		done := "     "
		if w.Done >= 0 {
			done = fmt.Sprintf("%4.0f%%", w.Done*100)
		}
		lines = append(lines, truncate(fmt.Sprintf("%s  %-16s %s  %s", done, w.At, w.What, w.Left), width))
	}

	if forEvents.shown > 0 {
		lines = append(lines, "")
		lines = append(lines, eventLines(c.Events[:forEvents.shown], width, s)...)
	}

	return lines[:min(len(lines), max(height, 1))]
}

// section is a list on the screen.
type section struct {
	rows  int // the number of rows in the list
	frame int // the lines that it takes besides its rows, unless it is omitted
	shown int // how many rows fit
}

// minHeight returns the lines that a section needs to show anything.
func (s *section) minHeight() int {
	if s.rows == 0 {
		return 0
	}
	return s.frame + 1
}

// shareLines gives each section a row in turn, for as long as they fit into the free lines.
func shareLines(free int, sections ...*section) {
	for grew := true; grew; {
		grew = false
		for _, s := range sections {
			needed := 1
			if s.shown == 0 {
				needed = s.minHeight()
			}
			if s.shown < s.rows && needed <= free {
				s.shown++
				free -= needed
				grew = true
			}
		}
	}
}

func nodeLines(c *overview.Cluster, count, width int, s style) []string {
	nodes := slices.Clone(c.Nodes)
	if len(nodes) > count { // not all fit, so put unhealthy nodes first
		slices.SortStableFunc(nodes, func(a, b overview.Node) int {
			return cmp.Compare(healthRank(&a), healthRank(&b))
		})
		nodes = nodes[:count]
	}
	lines := nodeRows(nodes, width, s)
	for i := range nodes {
		if overview.State(&nodes[i].Member) == "down" {
			lines[i+1] = s.bad(lines[i+1])
		}
	}
	if more := len(c.Nodes) - len(nodes); more > 0 {
		lines = append(lines, s.soft(fmt.Sprintf("and %d more", more)))
	}
	return lines
}

// nodeColumn is a column of the node list. On a narrow terminal, the columns with the highest rank are omitted first.
type nodeColumn struct {
	name string
	rank int
	text func(n *overview.Node) string
}

func nodeColumns() []nodeColumn {
	rates := func(reads, writes []float32) string {
		return overview.Rate(overview.Last(reads)) + "/" + overview.Rate(overview.Last(writes))
	}
	return []nodeColumn{
		{"NODE", 0, func(n *overview.Node) string { return n.Name() }},
		{"STATE", 0, func(n *overview.Node) string { return overview.State(&n.Member) }},
		{"SLOW", 1, func(n *overview.Node) string { return overview.SlowResources(&n.Member) }},
		{"DC", 6, func(n *overview.Node) string { return n.Datacenter }},
		{"RACK", 6, func(n *overview.Node) string { return n.Rack }},
		{"LOAD", 3, func(n *overview.Node) string {
			if n.LoadBytes == nil {
				return overview.Size(int64(-1))
			}
			return overview.Size(*n.LoadBytes)
		}},
		{"DISK", 0, func(n *overview.Node) string { return overview.Percent(overview.Last(n.Series.DiskUsed)) }},
		{"CPU", 0, func(n *overview.Node) string { return overview.Percent(overview.Last(n.Series.CPU)) }},
		{"MEMORY", 4, func(n *overview.Node) string { return overview.Size(overview.Last(n.Series.Memory)) }},
		{"NET IN", 5, func(n *overview.Node) string { return overview.Throughput(overview.Last(n.Series.Received)) }},
		{"NET OUT", 5, func(n *overview.Node) string { return overview.Throughput(overview.Last(n.Series.Sent)) }},
		{"CLIENT R/W", 0, func(n *overview.Node) string { return rates(n.Series.Reads, n.Series.Writes) }},
		{"REPLICA R/W", 1, func(n *overview.Node) string {
			return rates(n.Series.ReplicaReads, n.Series.ReplicaWrites)
		}},
		{"READ P99", 2, func(n *overview.Node) string { return overview.Micros(overview.Last(n.Series.ReadP99)) }},
		{"WRITE P99", 2, func(n *overview.Node) string { return overview.Micros(overview.Last(n.Series.WriteP99)) }},
	}
}

// nodeRows returns a header and one line per node, with as many columns as fit into width.
func nodeRows(nodes []overview.Node, width int, s style) []string {
	const highestRank = 6 // in nodeColumns
	for rank := highestRank; ; rank-- {
		columns := slices.DeleteFunc(nodeColumns(), func(c nodeColumn) bool { return c.rank > rank })
		rows := cli.Columns{}
		add := func(text func(nodeColumn) string) {
			var cells []string
			for _, c := range columns {
				cells = append(cells, text(c))
			}
			rows.Add(cells...)
		}
		add(func(c nodeColumn) string { return c.name })
		for i := range nodes {
			add(func(c nodeColumn) string { return c.text(&nodes[i]) })
		}
		tooWide := func(line string) bool { return utf8.RuneCountInString(line) > width }
		if rank == 0 || !slices.ContainsFunc(lineUp(&rows, math.MaxInt, style{}), tooWide) {
			return lineUp(&rows, width, s)
		}
	}
}

// healthRank is 0 for a node that needs attention, and 1 otherwise.
func healthRank(n *overview.Node) int {
	if overview.State(&n.Member) != "up" || n.Trouble != "" || n.FetchError != "" || len(n.Slow) > 0 {
		return 0
	}
	return 1
}

func tableLines(tables []overview.Table, width int, s style) []string {
	rows := cli.Columns{}
	rows.Add("TABLE", "SIZE", "READS/S", "WRITES/S", "READ P99", "WRITE P99")
	for _, t := range tables {
		rows.Add(t.Keyspace+"."+t.Name, overview.Size(t.Bytes()), overview.Rate(t.Reads), overview.Rate(t.Writes),
			overview.Micros(t.ReadP99), overview.Micros(t.WriteP99))
	}
	return lineUp(&rows, width, s)
}

func eventLines(events []overview.Event, width int, s style) []string {
	rows := cli.Columns{}
	rows.Add("UTC", "EVENT")
	for _, e := range events {
		rows.Add(e.Time.Format("Jan 2 15:04:05"), e.Text)
	}
	return lineUp(&rows, width, s)
}

// lineUp formats rows with a dimmed header, truncating each line to width.
func lineUp(rows *cli.Columns, width int, s style) []string {
	var text bytes.Buffer
	rows.Write(&text, "  ")
	lines := strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
	for i := range lines {
		lines[i] = truncate(strings.TrimRight(lines[i], " "), width)
	}
	lines[0] = s.soft(lines[0])
	return lines
}

// truncate shortens text to width characters.
func truncate(text string, width int) string {
	text = escape.Line(text)
	if letters := []rune(strings.TrimSpace(text)); len(letters) > width {
		return string(letters[:max(width-1, 0)]) + "…"
	}
	return strings.TrimRight(text, " ")
}

// sparkline draws the last width values as block characters. Negative values mean "no data".
func sparkline(values []float32, width int) string {
	values = values[max(len(values)-width, 0):]
	top := float32(0)
	for _, v := range values {
		top = max(top, v)
	}
	var out strings.Builder
	for _, v := range values {
		switch {
		case v < 0:
			out.WriteRune(' ')
		case top == 0:
			out.WriteRune('▁')
		default:
			out.WriteRune([]rune("▁▂▃▄▅▆▇█")[min(int(v/top*8), 7)])
		}
	}
	return out.String()
}
