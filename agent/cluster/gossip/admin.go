package gossip

import (
	"context"
	"log/slog"
	"net"
	"slices"

	"helenus"
	"helenus/agent/lifecycle"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Admin serves the admin operations on gossip and the failure detector.
type Admin struct {
	Gossip  *Gossip
	Self    helenus.HostID
	Service *lifecycle.Service
	Seeds   interface{ ReloadSeeds() error }
	Log     *slog.Logger
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.GossipInfo.By(a.gossipInfo),
		operation.FailureDetector.By(a.failureDetector),
		operation.DisableGossip.By(a.disableGossip),
		operation.EnableGossip.By(a.enableGossip),
		operation.StatusGossip.By(a.gossipService),
		operation.GetSeeds.By(a.listSeeds),
		operation.ReloadSeeds.By(a.reloadSeeds),
	}
}

func (a *Admin) gossipInfo(context.Context, report.Empty) (report.GossipInfo, error) {
	out := report.GossipInfo{Nodes: []report.GossipNode{}}
	for _, n := range gossipNodes(a.Gossip.Stats().Nodes) {
		one := report.GossipNode{
			Address:    n.Target.Addr.Addr().String(),
			Port:       int(n.Target.Addr.Port()),
			HostID:     n.Target.ID.String(),
			Generation: n.Generation,
			Heartbeat:  n.Heartbeat,
			States:     []report.GossipState{},
		}
		for _, v := range n.Values {
			one.States = append(one.States, report.GossipState{Name: v.Name, Version: v.Version, Value: v.Text})
		}
		if n.Target.ID == a.Self {
			one.States = append(one.States, olderStates(one.States)...)
		}
		out.Nodes = append(out.Nodes, one)
	}
	return out, nil
}

// olderStates returns the states that Cassandra 5.0 still shows beside the newer ones, and that scripts look for. It
// shows them only for the node that was asked.
func olderStates(states []report.GossipState) (older []report.GossipState) {
	for _, s := range states {
		switch s.Name {
		case "STATUS_WITH_PORT":
			older = append(older, report.GossipState{Name: "STATUS", Version: s.Version, Value: s.Value})
		case "NATIVE_ADDRESS_AND_PORT":
			host, _, _ := net.SplitHostPort(s.Value)
			older = append(older, report.GossipState{Name: "RPC_ADDRESS", Version: s.Version, Value: host})
		}
	}
	return older
}

func gossipNodes(nodes []NodeStats) []NodeStats {
	slices.SortFunc(nodes, func(a, b NodeStats) int { return a.Target.Addr.Compare(b.Target.Addr) })
	return nodes
}

func (a *Admin) failureDetector(context.Context, report.Empty) (report.FailureDetector, error) {
	stats := a.Gossip.Stats()
	out := report.FailureDetector{Threshold: stats.Threshold, Nodes: []report.Suspicion{}}
	for _, n := range gossipNodes(stats.Nodes) {
		if n.Target.ID == a.Self {
			continue
		}
		out.Nodes = append(out.Nodes,
			report.Suspicion{
				Address:         n.Target.Addr.Addr().String(),
				Port:            int(n.Target.Addr.Port()),
				HostID:          n.Target.ID.String(),
				Liveness:        report.LivenessOf(a.Gossip.Alive(n.Target.ID)),
				Reason:          n.Reason,
				Phi:             n.Phi,
				SilenceMillis:   n.Silence.Milliseconds(),
				IntervalMillis:  n.Interval.Milliseconds(),
				Samples:         n.Samples,
				ProbeFailed:     n.ProbeFailed,
				RoundTripMicros: n.RoundTrip.Microseconds(),
			})
	}
	return out, nil
}

func (a *Admin) gossipService(context.Context, report.Empty) (report.Service, error) {
	return report.Service{Running: a.Gossip.Running()}, nil
}

func (a *Admin) disableGossip(ctx context.Context, _ report.Empty) (report.Empty, error) {
	if err := a.Service.CheckServing(); err != nil {
		return report.Empty{}, err
	}
	a.Log.Warn("gossip disabled by an operator; other nodes will mark this node down",
		"serves_clients", a.Service.ServesClients())
	a.Gossip.Stop(ctx)
	return report.Empty{}, nil
}

func (a *Admin) enableGossip(context.Context, report.Empty) (report.Empty, error) {
	if err := a.Service.CheckServing(); err != nil {
		return report.Empty{}, err
	}
	a.Gossip.Start()
	return report.Empty{}, nil
}

func (a *Admin) listSeeds(context.Context, report.Empty) (report.Seeds, error) {
	out := report.Seeds{Addresses: []string{}}
	for _, s := range a.Gossip.Seeds() {
		out.Addresses = append(out.Addresses, s.String())
	}
	return out, nil
}

// reloadSeeds reads the seed list from the configuration file again.
func (a *Admin) reloadSeeds(ctx context.Context, e report.Empty) (report.Seeds, error) {
	if err := a.Seeds.ReloadSeeds(); err != nil {
		return report.Seeds{}, report.Errorf(report.Invalid, "%s", err.Error())
	}
	return a.listSeeds(ctx, e)
}
