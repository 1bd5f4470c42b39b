package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// A table gets a successor only when every member has retired it; see meta.Retirement and doc.go.

// checkSuccessors refuses a change that would replace a live table while a member is down.
func (c *Catalog) checkSuccessors(ctx context.Context, change meta.Change) error {
	switch change := change.(type) {
	case meta.Truncate:
		if t := c.State().Schema.Current(change.Table); t != nil && !t.Staged {
			return c.checkAllUp(ctx, "TRUNCATE", " To free space now, use DROP TABLE, which needs only a majority.")
		}
	case meta.Publish:
		return c.CheckReplaceable(ctx, change.Keyspaces)
	}
	return nil
}

// CheckReplaceable returns an error if a member is down that could keep serving a predecessor of the given tables.
// Commit checks that for meta.Publish. A job can call it to fail before it does the work.
func (c *Catalog) CheckReplaceable(ctx context.Context, keyspaces []*schema.Keyspace) error {
	ctx, cancel := context.WithTimeout(ctx, replacedWaitMax)
	defer cancel()
	s := c.State()
	for _, ks := range keyspaces {
		for _, t := range ks.SortedTables() {
			isTaken := s.Schema.Find(ks.Name, t.Name) != nil
			switch {
			case isTaken && t.View != nil:
				// The view gets another name, unless its table is replaced too.
			case isTaken:
				return c.checkAllUp(ctx, "replacing table "+t.QualifiedName(), "")
			default:
				if err := c.awaitRetired(ctx, s.Retirement(ks.Name, t.Name)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// checkAllUp returns an error unless every member responds. what names the operation, and advice ends the message.
func (c *Catalog) checkAllUp(ctx context.Context, what, advice string) error {
	s := c.State()
	down := without(s.Nodes, c.isUp)
	if len(down) == 0 {
		// Gossip takes some seconds to notice a crash. Without the probe, the change would be committed and then fail.
		isSelf := func(n *meta.Node) bool { return n.HostID == c.opts.Cluster.Self() }
		down = c.unresponsive(ctx, without(s.Nodes, isSelf))
	}
	if len(down) == 0 {
		return nil
	}
	return unavailable(s, down, fmt.Sprintf("%s needs every member, and nothing was changed. Start or reconnect %s, "+
		"and try again.%s%s", what, meta.Addresses(down), removeIfLost, advice))
}

// probesMax is how often a member is probed. It misses a probe if one write to its metadata log takes two seconds.
const probesMax = 3

// unresponsive returns the nodes that respond to no probe before ctx ends.
func (c *Catalog) unresponsive(ctx context.Context, nodes []*meta.Node) []*meta.Node {
	for i := 0; i < probesMax && len(nodes) > 0; i++ {
		silent, err := c.opts.Cluster.Unresponsive(ctx, nodes)
		if len(silent) > 0 || err == nil { // otherwise nothing was sent
			nodes = without(nodes, func(n *meta.Node) bool { return !slices.Contains(silent, n.HostID) })
		}
	}
	return nodes
}

const removeIfLost = " Only if they are permanently lost, remove them (ctl removenode; ctl assassinate for several)."

// unavailable returns the error for an operation that lacks some members.
func unavailable(s *meta.State, missing []*meta.Node, why string) error {
	err := helenus.Unavailable(helenus.All, len(s.Nodes), len(s.Nodes)-len(missing))
	err.Message += ": " + why
	return err
}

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

// replacedWaitMax is how long AwaitReplaced and CheckReplaceable wait for nodes that are up.
const replacedWaitMax = 10 * time.Second

// AwaitReplaced waits until every member has retired the tables that meta.Publish has replaced in the selected
// keyspaces. The job must call it before it reports success, also if it has found the change already committed.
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

// awaitRetired waits until every member has applied a Retirement. It fails at once if that depends on a member that is
// down. r may be nil.
func (c *Catalog) awaitRetired(ctx context.Context, r *meta.Retirement) error {
	if r == nil {
		return nil
	}
	const missed = "the name %s cannot be used again yet. %s, and try again. They may have missed that the earlier " +
		"table was dropped or replaced, and could still acknowledge writes to it."
	for {
		gossiped := c.opts.Gossip.Changed()
		changed := c.Changed()
		s := c.State()
		behind := without(s.Nodes, func(n *meta.Node) bool { return c.appliedEpoch(n) >= r.Epoch })
		if len(behind) == 0 || s.DropsConfirmed >= r.Epoch {
			return nil
		}

		// Nodes that are up and only a moment behind must not be offered for removal.
		if down := without(behind, c.isUp); len(down) > 0 {
			remedy := "Start or reconnect " + meta.Addresses(down)
			return unavailable(s, down, fmt.Sprintf(missed, r.Table, remedy)+removeIfLost)
		}

		select {
		case <-gossiped:
		case <-changed:
		case <-ctx.Done():
			remedy := "Wait until " + meta.Addresses(behind) + " have caught up (ctl status)"
			return unavailable(s, behind, fmt.Sprintf(missed, r.Table, remedy))
		}
	}
}

// confirmInterval is how often the leader looks for drops that every member has applied.
const confirmInterval = 10 * time.Second

// DropConfirmer returns the cluster job that commits meta.ConfirmDrops. Gossip alone would not do, because after a
// restart it does not know what a member that is down has applied.
func (c *Catalog) DropConfirmer() job.Controller {
	return job.Controller{
		Kind:     "confirm_drops",
		Interval: confirmInterval,
		Debounce: confirmInterval, // one change confirms a whole series of drops
		Idle:     func(s *meta.State) bool { return s.UnconfirmedDrop() == 0 },
		OnLeader: c.confirmDrops,
	}
}

func (c *Catalog) confirmDrops(ctx context.Context, s *meta.State) error {
	applied := s.Epoch
	for _, n := range s.Nodes {
		applied = min(applied, c.appliedEpoch(n))
	}
	if first := s.UnconfirmedDrop(); first == 0 || applied < first {
		return nil
	}
	_, err := c.Commit(ctx, meta.ConfirmDrops{Epoch: applied})
	return err
}

// appliedEpoch returns an epoch that a member is known to have applied, or 0.
func (c *Catalog) appliedEpoch(n *meta.Node) meta.Epoch {
	if n.HostID == c.opts.Cluster.Self() {
		return c.State().Epoch
	}
	if peer := c.opts.Gossip.Snapshot().Endpoint(n.HostID); peer != nil {
		return peer.AppliedEpoch()
	}
	return 0
}

func (c *Catalog) isUp(n *meta.Node) bool {
	return n.HostID == c.opts.Cluster.Self() || c.opts.Gossip.Alive(n.HostID)
}

// without returns the nodes that are not selected.
func without(nodes []*meta.Node, selected func(*meta.Node) bool) []*meta.Node {
	return slices.DeleteFunc(slices.Clone(nodes), selected)
}

// dropWarning warns if awaitRetired would refuse to create the tables again that were just dropped from a keyspace of
// before. The DROP itself stays possible, because it frees space. subject begins the warning.
func (c *Catalog) dropWarning(before *meta.State, keyspace, subject string) []string {
	ks := before.Schema.Keyspaces[keyspace]
	down := without(before.Nodes, c.isUp)
	if ks == nil || len(ks.Tables) == 0 || len(down) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s cannot be used again yet, because members are down and have missed this "+
		"statement. CREATE TABLE is refused until you start, reconnect or remove %s. Other names can be used.",
		subject, meta.Addresses(down))}
}
