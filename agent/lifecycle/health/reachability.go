package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/pause"
)

// A node that accepts connections but cannot open any still works as a replica, but not as a coordinator. Gossip shows
// it as up, because it responds. So the node has to detect the problem itself, and stops serving clients until it can
// connect again.
const (
	reachPeriod = 2003 * time.Millisecond // not a multiple of the node's other periods
	// reachRounds is how many checks in a row must fail before clients are refused. These checks span more time than
	// heardWithin. A peer that has just crashed therefore stops counting as a running node before the last check, and
	// is not mistaken for a running node that cannot be reached.
	reachRounds = 4
	heardWithin = 4 * time.Second
)

// WatchReadiness suspends the serving of clients while this node cannot connect to most of its peers, or stays behind
// the metadata. It also notices a hung disk, which raises no Signal by itself.
func (m *Monitor) WatchReadiness(ctx context.Context) error {
	var behind lag
	hung := false
	for failed := 0; pause.For(ctx, reachPeriod); {
		hung = m.noteHungDisk(hung)
		unreachable := m.checkReachability()
		failed++
		if unreachable == nil {
			failed = 0
		}
		if failed < reachRounds {
			unreachable = nil
		}
		m.opts.Service.Suspend(ctx, cmp.Or(m.opts.States.CheckCurrent(), m.checkLag(&behind), unreachable))
	}
	return nil
}

// checkReachability returns an error if this node cannot connect to most of the running nodes in its datacenter, and at
// least one of those nodes can take over its clients.
func (m *Monitor) checkReachability() error {
	unreachable := m.opts.Wire.Unreachable()
	if len(unreachable) == 0 {
		return nil
	}
	s, view := m.opts.Cluster.State(), m.opts.Gossip.View()
	var blocked []helenus.HostID
	running, serving := 0, false
	for _, id := range m.opts.Gossip.HeardWithin(heardWithin) {
		n, e := s.Node(id), view.Endpoint(id)
		if n == nil || e == nil || n.Datacenter != m.opts.Node.Datacenter {
			continue
		}
		running++
		serving = serving || e.RPCReady()
		if slices.Contains(unreachable, id) {
			blocked = append(blocked, id)
		}
	}
	if 2*len(blocked) <= running || !serving {
		return nil
	}
	m.opts.Wire.Redial(blocked)
	return fmt.Errorf("not serving clients: cannot open connections to most nodes of its datacenter, such as %s; "+
		"check outbound firewall rules, routes and the open file limit", s.Node(blocked[0]).Broadcast)
}
