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
	Charts    []template.HTML
	Matrix    matrix
}

func (c *Console) latency(ctx context.Context, _ *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{History: out.span(), Peers: true})
	if err != nil {
		return err
	}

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
	p.Charts = []template.HTML{
		chartByNode(cluster, "Read p99", func(s *report.Series) []float32 { return s.ReadP99 }),
		chartByNode(cluster, "Write p99", func(s *report.Series) []float32 { return s.WriteP99 }),
	}

	out.Title, out.Cluster = "Latency", cluster.About.Name
	out.Body = p
	return nil
}

// chartByNode plots a latency of the coordinators for which it is highest now.
func chartByNode(c *overview.Cluster, title string, of func(*report.Series) []float32) template.HTML {
	var lines []line
	for i := range c.Nodes {
		// The series of a node that has started recently is shorter, and all end at about the same time.
		values := withGaps(of(&c.Nodes[i].Series))
		values = values[max(0, len(values)-len(c.Partial)):]
		values = append(slices.Repeat([]float32{-1}, len(c.Partial)-len(values)), values...)
		lines = append(lines, line{name: template.HTMLEscapeString(c.Nodes[i].Address), values: values})
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(c.Latest(b.values), c.Latest(a.values)) })

	classes := []string{"b", "a", "s"}
	title += " by coordinator"
	if len(lines) > len(classes) {
		lines = lines[:len(classes)]
		title += " <small>highest three</small>"
	}
	for i := range lines {
		lines[i].class = classes[i]
	}
	return plot(c, title, micros, lines...)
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
