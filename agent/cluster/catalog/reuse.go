package catalog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// commitAfterDrops commits a change. If it creates a table, it first waits for the DROP that has freed the name.
func (c *Catalog) commitAfterDrops(ctx context.Context, change meta.Change) (*meta.State, error) {
	for {
		s := c.State()
		if err := c.awaitRetired(ctx, s.NameReuse(change)); err != nil {
			return nil, err
		}
		state, err := c.opts.Cluster.Commit(ctx, s.NameChecked(change))
		if refusal, ok := errors.AsType[*helenus.Error](err); !ok || refusal.Code != helenus.CodeUnavailable {
			return state, err
		}
		// s lacks a DROP; see meta.State.NameChecked.
		if _, err := meta.Await(ctx, c, meta.AtLeast(s.Epoch+1)); err != nil {
			return nil, helenus.Errorf(
				helenus.CodeOverloaded,
				"the table was not created, because this node is behind "+
					"the cluster's metadata: use another node",
			)
		}
	}
}

// replacedWaitMax is how long AwaitReplaced waits for nodes that are up.
const replacedWaitMax = 10 * time.Second

// AwaitReplaced waits until no quorum can still accept writes for the tables that meta.Publish has replaced in the
// selected keyspaces. Unlike a CREATE, that change cannot wait beforehand. Its job must call AwaitReplaced before it
// reports success, also if it has found the change already committed.
func (c *Catalog) AwaitReplaced(ctx context.Context, selects func(keyspace string) bool) error {
	ctx, cancel := context.WithTimeout(ctx, replacedWaitMax)
	defer cancel()
	for _, r := range c.State().Replacements() {
		if keyspace, _, _ := strings.Cut(r.Table, "."); !selects(keyspace) {
			continue
		}
		if err := c.awaitRetired(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// awaitRetired waits until no quorum can still accept writes for a retired table; see meta.Retirement. It fails at once
// if that depends on nodes that are down. r may be nil.
func (c *Catalog) awaitRetired(ctx context.Context, r *meta.Retirement) error {
	if r == nil {
		return nil
	}
	for {
		changed := c.opts.Gossip.Changed()
		view := c.opts.Gossip.Snapshot()
		hasApplied := func(n *ring.Node) bool {
			if n.HostID == c.opts.Cluster.Self() {
				return c.State().Epoch >= r.Epoch
			}
			peer := view.Endpoint(n.HostID)
			return peer != nil && peer.AppliedEpoch() >= r.Epoch
		}
		if r.Replicas.InEveryQuorum(hasApplied) {
			return nil
		}
		// Nodes that are up and only a moment behind must not be offered for removal.
		mayApply := func(n *ring.Node) bool { return hasApplied(n) || view.Alive(n.HostID) }
		if !r.Replicas.InEveryQuorum(mayApply) {
			return errMissed(r, mayApply, "Start or reconnect some of %s, and try again.",
				" Only if they are permanently lost, remove them (ctl removenode; ctl assassinate for several).")
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errMissed(r, hasApplied, "Wait until some of %s have caught up (ctl status), and try again.", "")
		}
	}
}

// errMissed returns the error for a Retirement that a quorum may have missed. remedy is a format for the addresses of
// the nodes that are not current. lastResort ends the message.
func errMissed(r *meta.Retirement, isCurrent func(*ring.Node) bool, remedy, lastResort string) error {
	nodes := r.Replicas.Topology.Nodes()
	behind := addressesWithout(nodes, isCurrent)
	err := helenus.Unavailable(helenus.Quorum, len(nodes), len(nodes)-len(behind))
	err.Message += fmt.Sprintf(": the name %s cannot be used again yet. ", r.Table)
	err.Message += fmt.Sprintf(remedy, strings.Join(behind, ", "))
	err.Message += " They may have missed that the earlier table was dropped or replaced, and could acknowledge " +
		"writes to it among themselves." + lastResort
	return err
}

// addressesWithout returns the addresses of the nodes that are not selected.
func addressesWithout(nodes []*ring.Node, selected func(*ring.Node) bool) (out []string) {
	for _, n := range nodes {
		if !selected(n) {
			out = append(out, n.Endpoint.Addr().String())
		}
	}
	return out
}

// dropWarning warns if awaitRetired would refuse to create the tables again that were just dropped from a keyspace of
// before. The DROP itself stays possible, because it frees space. subject begins the warning.
func (c *Catalog) dropWarning(before *meta.State, keyspace, subject string) []string {
	ks := before.Schema.Keyspaces[keyspace]
	if ks == nil || len(ks.Tables) == 0 {
		return nil
	}
	replicas := before.Placement(keyspace)
	isUp := func(n *ring.Node) bool { return n.HostID == c.opts.Cluster.Self() || c.opts.Gossip.Alive(n.HostID) }
	if replicas.InEveryQuorum(isUp) {
		return nil
	}
	return []string{fmt.Sprintf("%s cannot be used again yet, because too many replicas are down and have missed "+
		"this statement. CREATE TABLE is refused until you start or reconnect some of %s. Other names can be used.",
		subject, strings.Join(addressesWithout(replicas.Topology.Nodes(), isUp), ", "))}
}
