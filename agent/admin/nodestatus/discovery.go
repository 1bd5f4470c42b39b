package nodestatus

import (
	"net"
	"net/netip"
	"strconv"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/metrics"
)

// nodeLabelNames are the labels by which monitoring groups nodes.
var nodeLabelNames = []string{"cluster_name", "cluster_id", "datacenter", "rack", "version"}

// nodeLabels returns the values of nodeLabelNames for a member that runs the given version.
func nodeLabels(s *meta.State, n *meta.Node, version string) []string {
	return []string{s.ClusterName, helenus.HostID(s.ClusterID).String(), string(n.Datacenter), string(n.Rack), version}
}

// infoMetric returns the gauge on which alert rules and dashboards join to find the cluster of a series.
func (a *Admin) infoMetric() metrics.Metric {
	return metrics.Metric{
		Name:   "node_info",
		Help:   "Always 1 while the node is a member. Join on job and instance to add its labels to other series.",
		Kind:   metrics.GaugeKind,
		Labels: nodeLabelNames,
		Read: func(emit func(metrics.Value)) {
			s := a.opts.Members.State()
			if self := s.Node(a.opts.Members.Self()); self != nil {
				emit(metrics.Value{Labels: nodeLabels(s, self, helenus.Version), Number: 1})
			}
		},
	}
}

// ScrapeTargets lists all members, including those that are down, at their metrics ports or else at their admin ports.
// It fails unless this node is a member, so that Prometheus keeps its last list instead of taking a stale or empty one.
func (a *Admin) ScrapeTargets(onMetricsPort bool) ([]report.ScrapeTarget, error) {
	s := a.opts.Members.State()
	self := s.Node(a.opts.Members.Self())
	if self == nil {
		return nil, a.opts.Members.ErrNotMember()
	}

	config := a.opts.Settings.Config()
	key, ownPort := gossip.KeyAdmin, config.AdminPort
	if onMetricsPort {
		key, ownPort = gossip.KeyMetrics, config.MetricsPort
	}

	view := a.opts.Gossip.Snapshot()
	var targets []report.ScrapeTarget
	for _, n := range a.opts.Members.NodesForClients(s) {
		var announced, version string
		if e := view.Endpoint(n.HostID); e != nil {
			announced = e.Text(key)
			version = e.Text(gossip.KeyVersion)
		}

		target := report.ScrapeTarget{
			Addresses: []string{scrapeAddress(announced, n.Broadcast.Addr(), self.Broadcast.Addr(), ownPort)},
			Labels:    map[string]string{},
		}
		for i, value := range nodeLabels(s, n, version) {
			target.Labels[report.ScrapeLabelPrefix+nodeLabelNames[i]] = value
		}
		targets = append(targets, target)
	}
	return targets, nil
}

// scrapeAddress returns the host and port at which a member is scraped. announced is the address on which the member
// listens. It is empty if the member has no such port, runs release 0.6 or has not been heard of; the member is then
// assumed to use this node's port. member and self are the broadcast addresses of the member and of this node.
func scrapeAddress(announced string, member, self netip.Addr, ownPort int) string {
	host, port, err := net.SplitHostPort(announced)
	if err != nil {
		return net.JoinHostPort(member.String(), strconv.Itoa(ownPort))
	}

	addr, _ := netip.ParseAddr(host) // a name gives the zero address
	isLoopback := addr.IsLoopback() || host == "localhost"
	isOnThisMachine := member == self || member.IsLoopback()
	// The loopback address of another machine would lead to this node, and hide that the member is not scraped.
	isForeignLoopback := isLoopback && !isOnThisMachine
	if addr.IsUnspecified() || isForeignLoopback {
		return net.JoinHostPort(member.String(), port)
	}
	return announced
}
