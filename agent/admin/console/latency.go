package console

import (
	"cmp"
	"context"
	"fmt"
	"html/template"
	"net/http"
	"slices"

	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

type latencyPage struct {
	*overview.Cluster
	SlowNodes []*overview.Node
	Listed    []*overview.Node // the slow ones first
	Charts    chartGroup
	Matrix    matrix
}

func (c *Console) latency(ctx context.Context, _ *http.Request, out *content) error {
	t, err := c.timeline(ctx, overview.Request{Peers: true}, out)
	if err != nil {
		return err
	}

	cluster := t.recent
	p := &latencyPage{Cluster: cluster, Matrix: matrixOf(cluster.Nodes)}
	var others []*overview.Node
	for i := range cluster.Nodes {
		if n := &cluster.Nodes[i]; len(n.Slow) > 0 {
			p.SlowNodes = append(p.SlowNodes, n)
		} else {
			others = append(others, n)
		}
	}
	p.Listed = slices.Concat(p.SlowNodes, others)

	colors := c.colors.of(cluster.Members)
	p.Charts = t.group([]template.HTML{
		t.chartByNode("Read p99", colors, func(s *report.Series) []float32 { return s.ReadP99 }),
		t.chartByNode("Write p99", colors, func(s *report.Series) []float32 { return s.WriteP99 }),
	})
	c.show(out, "Latency", cluster, p)
	return nil
}

// chartNodesMax limits the lines of a chart by node.
const chartNodesMax = 3

// chartByNode plots a latency of the coordinators for which it was highest in the last minute. colors has the CSS class
// of each host ID.
func (t timeline) chartByNode(title string, colors map[string]string, of func(*report.Series) []float32) template.HTML {
	title += " by coordinator"
	nodes := t.recent.Nodes
	if len(nodes) > chartNodesMax {
		title += " <small>highest three of the last minute</small>"
		nodes = slices.Clone(nodes)
		slices.SortStableFunc(nodes, func(a, b overview.Node) int {
			return cmp.Compare(t.recent.Peak(of(&b.Series)), t.recent.Peak(of(&a.Series)))
		})
		nodes = nodes[:chartNodesMax]
	}

	var lines []line
	steps := len(t.past.Partial)
	for i := range nodes {
		// The series of a node that has started recently is shorter, and all end at about the same time.
		n := &nodes[i]
		values := withGaps(of(t.pastOf(n)))
		values = values[max(0, len(values)-steps):]
		values = append(slices.Repeat([]float32{-1}, steps-len(values)), values...)
		lines = append(lines, line{name: template.HTMLEscapeString(n.Name()), class: "own " + colors[n.HostID],
			values: values, current: overview.Last(of(&n.Series))})
	}
	return plot(t.past, title, micros, lines...)
}

const (
	// matrixNodesMax is the largest cluster whose matrix has a row for each node.
	matrixNodesMax = 12
	// A cell is marked if it has highRatio times the lowest time between its datacenters, and highMicros more.
	highRatio  = 3
	highMicros = 3000
)

// matrix has the latencies between nodes. In a large cluster, each rack shares a row and a column, except that a slow
// node keeps its own.
type matrix struct {
	ByRack bool
	Rows   []matrixRow
}

type matrixRow struct {
	Name       string
	datacenter string
	Cells      []matrixCell // one for each row
}

// matrixCell sums up the requests from the nodes of one row to the nodes of another row.
type matrixCell struct {
	responses, Timeouts        int64
	totalMicros, networkMicros float64
	IsHigh                     bool
}

// NetworkMicros returns the mean network time, or 0 if there were no responses.
func (c matrixCell) NetworkMicros() float32 {
	return float32(c.networkMicros / float64(max(c.responses, 1)))
}

// Detail returns the cell's tooltip.
func (c matrixCell) Detail() string {
	mean := float32(c.totalMicros / float64(max(c.responses, 1)))
	return fmt.Sprintf("%d responses; %s with the receiver's work", c.responses, overview.Micros(mean))
}

// matrixOf builds the matrix of nodes that are sorted by datacenter and rack.
func matrixOf(nodes []overview.Node) matrix {
	m := matrix{ByRack: len(nodes) > matrixNodesMax}
	rowOf := map[string]int{}
	for i := range nodes {
		n := &nodes[i]
		name := n.Name()
		if m.ByRack && len(n.Slow) == 0 {
			name = n.Datacenter + ", " + n.Rack
		}

		at := slices.IndexFunc(m.Rows, func(r matrixRow) bool { return r.Name == name })
		if at < 0 {
			at = len(m.Rows)
			m.Rows = append(m.Rows, matrixRow{Name: name, datacenter: n.Datacenter})
		}
		rowOf[n.HostID] = at
	}
	for i := range m.Rows {
		m.Rows[i].Cells = make([]matrixCell, len(m.Rows))
	}

	for i := range nodes {
		for _, peer := range nodes[i].Peers {
			column, isMember := rowOf[peer.HostID]
			if !isMember {
				continue
			}
			cell := &m.Rows[rowOf[nodes[i].HostID]].Cells[column]
			cell.responses += peer.Responses
			cell.Timeouts += peer.Timeouts
			cell.totalMicros += float64(peer.MeanMicros) * float64(peer.Responses)
			cell.networkMicros += float64(peer.NetworkMicros) * float64(peer.Responses)
		}
	}

	m.markHighCells()
	return m
}

func (m *matrix) markHighCells() {
	each := func(visit func(between [2]string, cell *matrixCell)) {
		for _, from := range m.Rows {
			for i := range from.Cells {
				if from.Cells[i].responses > 0 {
					visit([2]string{from.datacenter, m.Rows[i].datacenter}, &from.Cells[i])
				}
			}
		}
	}

	lowest := map[[2]string]float32{}
	each(func(between [2]string, cell *matrixCell) {
		if known, ok := lowest[between]; !ok || cell.NetworkMicros() < known {
			lowest[between] = cell.NetworkMicros()
		}
	})
	each(func(between [2]string, cell *matrixCell) {
		cell.IsHigh = cell.NetworkMicros() >= highRatio*lowest[between]+highMicros
	})
}

// TimingOut names the rows to which requests have timed out.
func (m matrix) TimingOut() []string {
	return m.columnsWith(func(c matrixCell) bool { return c.Timeouts > 0 })
}

// Lagging names the rows to which round trips stand out.
func (m matrix) Lagging() []string {
	return m.columnsWith(func(c matrixCell) bool { return c.IsHigh })
}

// columnsWith names the columns that have the most matching cells. A node that stalls also sees its own requests take
// long, which puts one such cell into each of the other columns.
func (m matrix) columnsWith(matches func(matrixCell) bool) (names []string) {
	counts := make([]int, len(m.Rows))
	most := 1
	for _, from := range m.Rows {
		for i, cell := range from.Cells {
			if matches(cell) {
				counts[i]++
				most = max(most, counts[i])
			}
		}
	}

	for i, n := range counts {
		if n == most {
			names = append(names, m.Rows[i].Name)
		}
	}
	return names
}
