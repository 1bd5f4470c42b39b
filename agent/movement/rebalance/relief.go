package rebalance

import (
	"context"
	"fmt"

	"helenus/balance"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// relief estimates how many bytes a run by bytes would take from each node, now and after the racks have grown.
func (re *Rebalancer) relief(ctx context.Context, _ report.Empty) (report.Relief, error) {
	v, err := re.viewWithoutTokens(ctx, balance.Goal{By: balance.MeasureBytes})
	if err != nil {
		return report.Relief{}, err
	}

	// A run would balance token shares, which says nothing about so few bytes.
	out := report.Relief{Nodes: []report.NodeRelief{}}
	if !v.ring.Sampled() {
		return out, nil
	}

	now, err := balance.NewTask(v.ring, v.goal)
	if err != nil {
		return out, report.Errorf(report.Conflict, "%v", err)
	}

	addedPerRack := growthPerRack(v.ring)
	v.goal.Join = joinsFor(v.ring, addedPerRack)
	grown, err := balance.NewTask(v.ring, v.goal)
	if err != nil {
		return out, report.Errorf(report.Conflict, "%v", err)
	}

	byBalancing := now.Relief()
	byGrowing := grown.Relief()
	if !v.staysMeasurable(len(v.goal.Join)) {
		byGrowing = nil
	}

	for _, n := range v.ring.Nodes {
		out.Nodes = append(out.Nodes, report.NodeRelief{HostID: n.HostID, BalancedBytes: int64(byBalancing[n.ID]),
			AddedPerRack: addedPerRack[n.DC], GrownBytes: int64(byGrowing[n.ID])})
	}
	return out, nil
}

// staysMeasurable reports whether a run still has enough data per node to balance bytes after some nodes have joined.
func (si *situation) staysMeasurable(joins int) bool {
	var bytes int64
	for _, n := range si.load.Nodes {
		bytes += n.Bytes
	}
	return bytes/int64(len(si.load.Nodes)+joins) >= si.load.Goal.WithDefaults().BytesMin
}

// viewWithoutTokens measures the ring for a report that has no tokens, and that any caller may therefore read. See
// checkCaller.
func (re *Rebalancer) viewWithoutTokens(ctx context.Context, goal balance.Goal) (*situation, error) {
	reader := operation.CallerOf(ctx)
	reader.Level = operation.Administer

	v, err := re.situation(operation.WithCaller(ctx, reader), goal)
	if err != nil {
		return nil, report.Errorf(report.Conflict, "%v", err)
	}
	return v, nil
}

type rack struct{ datacenter, name string }

// growthPerRack returns, by datacenter, how many nodes to add to each rack. A quarter more takes a full disk to about
// report.DiskPercentMax.
func growthPerRack(r *balance.Ring) map[string]int {
	sizes, added := map[rack]int{}, map[string]int{}
	for _, n := range r.Nodes {
		at := rack{n.DC, n.Rack}
		sizes[at]++
		added[n.DC] = max(added[n.DC], (sizes[at]+3)/4)
	}
	return added
}

func joinsFor(r *balance.Ring, addedPerRack map[string]int) (joins []balance.Join) {
	seen := map[rack]bool{}
	for _, n := range r.Nodes {
		at := rack{n.DC, n.Rack}
		if seen[at] {
			continue
		}
		seen[at] = true

		for range addedPerRack[n.DC] {
			joins = append(joins, balance.Join{ID: fmt.Sprint("new", len(joins)), DC: n.DC, Rack: n.Rack})
		}
	}
	return joins
}
