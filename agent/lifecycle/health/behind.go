package health

import (
	"fmt"
	"slices"
	"time"

	"helenus/internal/meta"
)

// behindMax is how long a node may lack metadata that its datacenter has applied. It would otherwise keep serving
// dropped tables, and acknowledge writes that no other replica accepts.
const behindMax = 30 * time.Second

// lag tracks how long this node has been behind one epoch. A node that keeps up is often behind the newest epoch, but
// never behind the same one for long.
type lag struct {
	epoch meta.Epoch
	since time.Time
}

// observe records the epochs that this node and most of its peers have applied, and reports whether this node has
// stayed behind for behindMax.
func (l *lag) observe(own, peers meta.Epoch, now time.Time) bool {
	if own >= min(l.epoch, peers) {
		*l = lag{epoch: peers, since: now}
	}
	return now.Sub(l.since) >= behindMax
}

// checkLag returns an error if this node has stayed behind its datacenter for behindMax, whatever the cause.
func (m *Monitor) checkLag(l *lag) error {
	own := m.opts.States.State().Epoch
	if !l.observe(own, m.peersEpoch(), time.Now()) {
		return nil
	}
	behind := fmt.Sprintf("serves no clients until it has caught up with the cluster's metadata (it has epoch %d, "+
		"others have %d)", own, l.epoch)
	if failure := m.opts.States.Failure(); failure != nil {
		return fmt.Errorf("%s: %w", behind, failure)
	}
	return fmt.Errorf("%s; check its disks and its connections to other nodes", behind)
}

// peersEpoch returns the highest epoch that most of the other live members of this node's datacenter have applied, or 0
// if there are none. Comparing with them leaves the clients a node to go to: a change that no node can apply stops
// none.
func (m *Monitor) peersEpoch() meta.Epoch {
	view := m.opts.Gossip.Snapshot()
	stored := m.opts.Cluster.State()
	var epochs []meta.Epoch
	for _, n := range stored.Nodes {
		isPeer := n.HostID != m.opts.Cluster.Self() && n.Datacenter == m.opts.Node.Datacenter
		if !isPeer || !view.Alive(n.HostID) {
			continue
		}
		epochs = append(epochs, view.Endpoint(n.HostID).AppliedEpoch())
	}
	return reachedByMost(epochs)
}

// reachedByMost returns the highest epoch that more than half of the given ones have reached. It sorts them.
func reachedByMost(epochs []meta.Epoch) meta.Epoch {
	if len(epochs) == 0 {
		return 0
	}
	slices.Sort(epochs)
	return epochs[(len(epochs)-1)/2]
}
