package catalog

import (
	"context"
	"fmt"
	"strings"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// commitAfterDrops commits a change. If it creates a table, it first waits for the DROP that has freed the name.
func (c *Catalog) commitAfterDrops(ctx context.Context, change meta.Change) (*meta.State, error) {
	for {
		s := c.State()
		if err := c.awaitDropped(ctx, s.NameReuse(change)); err != nil {
			return nil, err
		}
		state, err := c.opts.Cluster.Commit(ctx, s.NameChecked(change))
		if !meta.IsNameUnchecked(err) {
			return state, err
		}
		if _, err := meta.Await(ctx, c, meta.AtLeast(s.Epoch+1)); err != nil {
			return nil, helenus.Errorf(
				helenus.CodeOverloaded,
				"the table was not created, because this node is behind "+
					"the cluster's metadata: use another node",
			)
		}
	}
}

// awaitDropped waits until no quorum can still accept writes for a dropped table whose name is used again; see
// meta.NameReuse. It fails at once if that depends on nodes that are down. reuse may be nil.
func (c *Catalog) awaitDropped(ctx context.Context, reuse *meta.NameReuse) error {
	if reuse == nil {
		return nil
	}
	for {
		changed, view := c.opts.Gossip.Changed(), c.opts.Gossip.View()
		hasApplied := func(n *ring.Node) bool {
			if n.HostID == c.opts.Cluster.Self() {
				return c.State().Epoch >= reuse.Freed
			}
			peer := view.Endpoint(n.HostID)
			return peer != nil && peer.AppliedEpoch() >= reuse.Freed
		}
		if reuse.Replicas.InEveryQuorum(hasApplied) {
			return nil
		}
		mayApply := func(n *ring.Node) bool { return hasApplied(n) || view.Alive(n.HostID) }
		if !reuse.Replicas.InEveryQuorum(mayApply) {
			return errMissedDrop(reuse, hasApplied)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errMissedDrop(reuse, hasApplied)
		}
	}
}

func errMissedDrop(reuse *meta.NameReuse, hasApplied func(*ring.Node) bool) error {
	nodes := reuse.Replicas.Topology.Nodes()
	var behind []string
	for _, n := range nodes {
		if !hasApplied(n) {
			behind = append(behind, n.Endpoint.Addr().String())
		}
	}
	err := helenus.Unavailable(helenus.Quorum, len(nodes), len(nodes)-len(behind))
	err.Message += fmt.Sprintf(": nodes that may have missed the DROP of an earlier table %s could acknowledge writes "+
		"to it among themselves. Start or remove some of %s, or wait until they have caught up", reuse.Table,
		strings.Join(behind, ", "))
	return err
}
