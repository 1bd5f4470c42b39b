package slowness

import (
	"maps"

	"helenus/agent/network/wire"
	"helenus/internal/metrics"
)

// Metrics returns the Watcher's metrics. None has a series for each peer, because there would be 90,000 of them in a
// cluster of 300 nodes.
func (w *Watcher) Metrics() []metrics.Metric {
	stats := w.opts.Store.Stats()
	return []metrics.Metric{
		histogram("commitlog_sync_latency", "Syncs of the commit log for which a write has waited.", &stats.SyncMicros),
		histogram("device_read_latency", "Blocks that reads have loaded from a device.", &stats.DeviceReadMicros),

		w.byDatacenter("peer_responses", "Responses from other nodes, except for streaming, repair and large results.",
			metrics.None, func(l wire.Latency) float64 { return float64(l.Responses) }),
		w.byDatacenter("peer_timeouts", "Such requests that have timed out.",
			metrics.None, func(l wire.Latency) float64 { return float64(l.Timeouts) }),
		w.byDatacenter("peer_response_time", "Time from sending requests until peer_responses.",
			metrics.Seconds, func(l wire.Latency) float64 { return l.Total.Seconds() }),
		w.byDatacenter("peer_network_time", "The part of peer_response_time that the other node has not worked.",
			metrics.Seconds, func(l wire.Latency) float64 { return l.Network.Seconds() }),

		{
			Name:   "slow_node",
			Help:   "1 for each resource in which this node is much slower than the others of its datacenter.",
			Kind:   metrics.GaugeKind,
			Labels: []string{"resource"},
			Read: func(emit func(metrics.Value)) {
				for _, slow := range w.Judge()[w.opts.Self].Slow {
					emit(metrics.Value{Labels: []string{string(slow.Resource)}, Number: 1})
				}
			},
		},
	}
}

func histogram(name, help string, h *metrics.Histogram) metrics.Metric {
	return metrics.Metric{Name: name, Help: help, Unit: metrics.Microseconds, Kind: metrics.HistogramKind,
		Read: func(emit func(metrics.Value)) {
			snapshot := h.Snapshot()
			emit(metrics.Value{Histogram: &snapshot})
		}}
}

// byDatacenter returns a counter of the requests to each datacenter. It advances once per Window.
func (w *Watcher) byDatacenter(name, help string, unit metrics.Unit, of func(wire.Latency) float64) metrics.Metric {
	read := func(emit func(metrics.Value)) {
		w.mu.Lock()
		sums := maps.Clone(w.byPlace)
		w.mu.Unlock()

		for place, sum := range sums {
			emit(metrics.Value{Labels: []string{string(place)}, Number: of(sum)})
		}
	}
	return metrics.Metric{Name: name, Help: help, Unit: unit, Kind: metrics.CounterKind,
		Labels: []string{"peer_datacenter"}, Read: read}
}
