package nodestatus

import (
	"helenus/agent/movement/rebalance"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/ring"
)

// clusterMetrics export this node's view of the cluster, from the sources of ctl status and the console.
func (a *Admin) clusterMetrics() []metrics.Metric {
	// A gauge has no value until the node is a member.
	gauge := func(name, help string, unit metrics.Unit, labels []string,
		read func(s *meta.State, emit func(float64, ...string))) metrics.Metric {
		return metrics.Metric{Name: name, Help: help, Unit: unit, Kind: metrics.GaugeKind, Labels: labels,
			Read: func(emit func(metrics.Value)) {
				if s := a.opts.Members.State(); s.Founded() {
					read(s, func(n float64, labels ...string) { emit(metrics.Value{Labels: labels, Number: n}) })
				}
			}}
	}

	return []metrics.Metric{
		gauge("members", "Members of the cluster, by their state in the ring.", metrics.None, []string{"state"},
			countMembers),
		gauge("peers_down", "Members that this node considers down.", metrics.None, nil,
			func(s *meta.State, emit func(float64, ...string)) { emit(float64(len(a.downPeers(s)))) }),
		gauge("peer_down", "1 for each member that this node considers down.", metrics.None, []string{"peer"},
			func(s *meta.State, emit func(float64, ...string)) {
				for _, n := range a.downPeers(s) {
					emit(1, n.Broadcast.String())
				}
			}),
		gauge("peer_unreachable", "1 for each member that is up, but to which this node cannot connect.", metrics.None,
			[]string{"peer"}, func(s *meta.State, emit func(float64, ...string)) {
				for _, n := range s.Nodes {
					if n.HostID != a.opts.Members.Self() && a.opts.Health.Unreachable(n.HostID) {
						emit(1, n.Broadcast.String())
					}
				}
			}),
		gauge("metadata_epoch", "Version of the metadata on this node. It rises with each change of schema, ring or "+
			"roles.", metrics.None, nil, func(s *meta.State, emit func(float64, ...string)) { emit(float64(s.Epoch)) }),
		gauge("topology_change", "Epoch at which the running topology change began, or 0 if there is none.",
			metrics.None, nil, func(s *meta.State, emit func(float64, ...string)) {
				if s.Movement == nil {
					emit(0)
					return
				}
				emit(float64(s.Movement.Began))
			}),
		gauge("ownership", "This node's share of the data, as in ctl status.", metrics.Ratio, nil,
			func(s *meta.State, emit func(float64, ...string)) {
				owns, _ := ownership(s, "") // it fails only for a keyspace
				emit(owns.shares[a.opts.Members.Self()])
			}),
		gauge("balance_running", "1 while the ring is being balanced.", metrics.None, nil,
			func(s *meta.State, emit func(float64, ...string)) {
				if rebalance.Active(s) {
					emit(1)
					return
				}
				emit(0)
			}),
		gauge("balance_skew", "Load of the node that ctl status reports as skewed, as a multiple of its share. It has "+
			"no value while the ring is balanced.", metrics.Ratio, []string{"node", "by"},
			func(s *meta.State, emit func(float64, ...string)) {
				if skew := rebalance.SkewOf(s); skew != nil {
					emit(skew.Ratio, skew.Node, skew.By)
				}
			}),
	}
}

func countMembers(s *meta.State, emit func(float64, ...string)) {
	counts := map[ring.NodeState]float64{}
	for _, n := range s.Nodes {
		counts[n.State]++
	}
	for _, state := range []ring.NodeState{ring.Normal, ring.Joining, ring.Leaving, ring.Moving} {
		emit(counts[state], string(memberState(state)))
	}
}

func (a *Admin) downPeers(s *meta.State) (out []*meta.Node) {
	for _, n := range s.Nodes {
		if !a.opts.Members.Alive(n.HostID) {
			out = append(out, n)
		}
	}
	return out
}

// streamMetrics export the work that the console lists as running: streams, and the backlog of compaction.
func (a *Admin) streamMetrics() []metrics.Metric {
	directions := func(emit func(metrics.Value), sent, received int64) {
		emit(metrics.Value{Labels: []string{"sent"}, Number: float64(sent)})
		emit(metrics.Value{Labels: []string{"received"}, Number: float64(received)})
	}
	return []metrics.Metric{
		{
			Name:   "streamed",
			Help:   "SSTable data that was streamed to and from other nodes.",
			Unit:   metrics.Bytes,
			Kind:   metrics.CounterKind,
			Labels: []string{"direction"},
			Read: func(emit func(metrics.Value)) {
				sent, received := a.opts.Stream.Transferred()
				directions(emit, sent, received)
			},
		},
		{
			Name:   "stream_remaining",
			Help:   "Data that the running streams have yet to transfer.",
			Unit:   metrics.Bytes,
			Kind:   metrics.GaugeKind,
			Labels: []string{"direction"},
			Read: func(emit func(metrics.Value)) {
				remaining := map[bool]int64{}
				for _, s := range a.opts.Stream.Active() {
					remaining[s.Sending] += max(s.Total-s.Bytes, 0)
				}
				directions(emit, remaining[true], remaining[false])
			},
		},
		metrics.GaugeFunc("compactions_pending", "Estimated compactions that are due, as in ctl compactionstats.",
			metrics.None, func() float64 { return float64(a.pendingCompactions()) }),
	}
}

func (a *Admin) pendingCompactions() (n int) {
	for _, tasks := range a.opts.Store.Compactor.Pending() {
		n += tasks
	}
	return n
}
