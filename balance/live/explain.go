package live

import (
	"cmp"
	"math"
	"slices"

	"helenus/balance"
	"helenus/internal/adminapi/report"
)

// causeMin is the part of a node's share below which a cause is left out. It is about the error of a measurement.
const causeMin = 0.03

// member is a node with what it has reported, and what the ring says about it in the unit of the samples.
type member struct {
	report.MachineLoad
	id        string
	share     float64
	expected  float64 // from its token ranges
	partition float64 // the part of expected-share that large partitions force on it
}

// Explain compares the actual load of each node with the expected one. r and g must have been completed by Apply.
func Explain(r *balance.Ring, load *report.RingLoad, g balance.Goal) (report.NodeLoads, error) {
	out := report.NodeLoads{By: g.By, Nodes: []report.NodeLoad{}}
	if !r.Sampled() || !isActualKnown(load, g.By) {
		return out, nil
	}

	t, err := balance.NewTask(r, balance.Goal{By: g.By, Weights: g.Weights, Tolerance: g.Tolerance, NodesDown: true})
	if err != nil {
		return out, err
	}
	out.Tolerance, _ = t.Goal.Tolerance.Rat().Float64()

	machines := map[string]report.MachineLoad{}
	for _, m := range load.Nodes {
		machines[m.HostID] = m
	}

	// Each rack may be balanced separately, but its nodes are compared with all nodes of the datacenter.
	domains := map[int][]member{}
	replay := balance.NewReplay(t.Model)
	expected := replay.Loads(&t.Goal)
	for _, c := range t.Circles {
		var weights, total float64
		for _, v := range c.Nodes {
			weights += float64(t.Model.Ring.Nodes[v].Weight.Value())
			total += expected[v].Float()
		}

		var members []member
		for _, v := range c.Nodes {
			n := &t.Model.Ring.Nodes[v]
			m := member{MachineLoad: machines[n.HostID], id: n.ID, expected: expected[v].Float()}
			m.share = total * float64(n.Weight.Value()) / weights
			// Moves can relieve a node of everything except its large partitions.
			m.partition = max(0, replay.LargePartitions(&t.Goal, v, m.share)-m.share)
			if m.Actual != nil && m.share > 0 {
				members = append(members, m)
			}
		}

		spreadShortfall(members)
		domains[c.Domain] = append(domains[c.Domain], members...)
	}

	for _, members := range domains {
		out.Nodes = append(out.Nodes, explainDomain(members, g.By, out.Tolerance)...)
	}
	slices.SortFunc(out.Nodes, func(a, b report.NodeLoad) int { return report.CompareAddresses(a.Node, b.Node) })
	return out, nil
}

func isActualKnown(load *report.RingLoad, by string) bool {
	var served int64
	for _, n := range load.Nodes {
		if n.Actual == nil {
			return false
		}
		served += n.Actual.Requests
	}
	return by != balance.MeasureTraffic || served >= requestsMin*int64(len(load.Nodes))
}

// spreadShortfall takes what large partitions force on some nodes of a circle from the others.
func spreadShortfall(members []member) {
	var forced, others float64
	for _, m := range members {
		forced += m.partition
		if m.partition == 0 {
			others += m.share
		}
	}
	for i := range members {
		if m := &members[i]; m.partition == 0 {
			m.partition = -forced * m.share / others
		}
	}
}

func (m member) actual(by string) float64 {
	if by == balance.MeasureTraffic {
		return m.Actual.RequestsPerSecond
	}
	return float64(m.Actual.DiskBytes)
}

// explainDomain explains the loads of the nodes of a datacenter.
func explainDomain(members []member, by string, tolerance float64) []report.NodeLoad {
	var actual, shares, unflushed float64
	var overheads []float64
	for _, m := range members {
		actual += m.actual(by)
		shares += m.share
		unflushed = max(unflushed, float64(m.UnflushedBytes))
		if m.Bytes > 0 {
			live := m.Actual.DiskBytes - m.Actual.SnapshotBytes
			overheads = append(overheads, float64(live)/float64(m.Bytes+m.Actual.LeftoverBytes))
		}
	}

	// scale converts the samples to the unit of the actual load. Byte samples exclude filters and indexes, which all
	// nodes have. Traffic samples cover a longer period if the ring has changed.
	scale := actual / shares
	if by != balance.MeasureTraffic && len(overheads) > 0 {
		slices.Sort(overheads)
		scale = overheads[(len(overheads)-1)/2]
	}

	out := make([]report.NodeLoad, len(members))
	totals := map[report.Cause]float64{}
	for i, m := range members {
		n := &out[i]
		*n = report.NodeLoad{Node: m.id, Actual: m.actual(by), Expected: m.expected * scale,
			ActualRatio: balance.Ratio(m.actual(by), actual*m.share/shares), ExpectedRatio: m.expected / m.share}
		n.Causes = []report.LoadCause{
			{Cause: report.CauseRanges, Amount: (m.expected - m.share - m.partition) * scale},
			{Cause: report.CausePartition, Amount: m.partition * scale},
		}
		if by == balance.MeasureTraffic {
			n.Causes = append(n.Causes, report.LoadCause{Cause: report.CauseClients, Amount: n.Actual - n.Expected})
		} else {
			n.Causes = append(n.Causes, m.diskCauses(scale, unflushed)...)
		}

		for _, c := range n.Causes {
			totals[c.Cause] += c.Amount
		}
	}

	for i, m := range members {
		n, part := &out[i], m.share/shares
		n.Causes = slices.DeleteFunc(n.Causes,
			func(c report.LoadCause) bool { return math.Abs(c.Amount) <= causeMin*m.share*scale })
		slices.SortStableFunc(n.Causes,
			func(a, b report.LoadCause) int { return cmp.Compare(math.Abs(b.Amount), math.Abs(a.Amount)) })

		// A cause that all nodes share, such as snapshots, does not explain why one of them differs.
		side := math.Copysign(1, n.ActualRatio-1)
		most := tolerance / 3 * part * actual
		for _, c := range n.Causes {
			if c.Cause == report.CauseRanges && math.Abs(n.ExpectedRatio-1) <= tolerance {
				continue // no plan would change them
			}
			if apart := side * (c.Amount - part*totals[c.Cause]); side*c.Amount > 0 && apart > most {
				n.MainCause, most = c.Cause, apart
			}
		}
	}
	return out
}

// diskCauses divides the difference between the actual and the expected bytes of a node. unflushedMax is the size of
// the largest memtables in its datacenter.
func (m member) diskCauses(scale, unflushedMax float64) []report.LoadCause {
	own := report.LoadCause{Amount: (float64(m.Bytes) - m.expected) * scale}
	switch unflushed := float64(m.UnflushedBytes); {
	case -unflushed <= own.Amount && own.Amount <= unflushedMax-unflushed:
		own.Cause = report.CauseMemtables
	case own.Amount > 0:
		own.Cause = report.CauseCompaction
	default:
		own.Cause = report.CauseMissing
	}
	a := m.Actual
	sampled := float64(m.Bytes+a.LeftoverBytes) * scale
	return []report.LoadCause{
		own,
		{Cause: report.CauseCleanup, Amount: float64(a.LeftoverBytes) * scale},
		{Cause: report.CauseSnapshots, Amount: float64(a.SnapshotBytes)},
		{Cause: report.CauseOtherFiles, Amount: float64(a.DiskBytes-a.SnapshotBytes) - sampled},
	}
}
