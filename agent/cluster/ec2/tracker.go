package ec2

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/internal/meta"
)

// tracker keeps the instances in the metadata current.
type tracker struct {
	*Fleet
	recorded bool      // this process has seen the metadata name its instance
	checked  time.Time // when this node last asked EC2 about the others
}

// recordSelf records this node's instance if the metadata lacks it. The instance is missing for the founder, for a node
// that joined with an ordinary token, and after the node's volume was moved to another instance. In the last case the
// termination of the old instance would otherwise count against the node.
func (t *tracker) recordSelf(ctx context.Context, s *meta.State) error {
	key := s.Security.Node(t.opts.Self)
	if t.recorded || key == nil {
		return nil
	}

	self, err := t.opts.Cloud.Identity(ctx)
	t.recorded = err == nil && self.ID == key.Instance.ID
	if err != nil || t.recorded {
		return err
	}
	groups, err := t.opts.Cloud.Groups(ctx, self.Region, t.opts.Cluster)
	if err != nil {
		return err
	}

	return t.opts.Keeper.EditKeys(ctx, func(state *meta.State, s *meta.Security) error {
		// The instance may have been admitted as a new node without learning of it, and then have taken this volume.
		for _, k := range slices.Clone(s.Nodes) {
			if k.Instance.ID == self.ID && k.Host != t.opts.Self && state.Node(k.Host) == nil {
				s.Revoke(k.Host, false)
			}
		}

		if key := s.Node(t.opts.Self); key != nil {
			key.Instance = meta.Instance{
				Region: self.Region,
				Zone:   self.Zone,
				ID:     self.ID,
				Group:  groupOf(groups, self.ID).Name,
			}
		}
		return nil
	})
}

// checkOthers records which instances are terminated, and cleans up after the terminated instances that had not
// finished joining. It asks EC2 only about nodes that are down, so it makes no requests in a healthy cluster.
func (t *tracker) checkOthers(ctx context.Context, s *meta.State) error {
	if s.Security == nil || time.Since(t.checked) < pollInterval {
		return nil
	}
	t.checked = time.Now()
	down := map[string][]string{} // by region
	for _, k := range s.Security.Nodes {
		if i := k.Instance; i.ID != "" && !i.Terminated && !t.opts.Members.Alive(k.Host) {
			down[i.Region] = append(down[i.Region], i.ID)
		}
	}
	var errs []error
	for _, region := range slices.Sorted(maps.Keys(down)) {
		listed, err := t.opts.Cloud.Describe(ctx, region, down[region]...)
		errs = append(errs, err)
		for _, id := range down[region] {
			if isTerminated(listed, id) {
				errs = append(errs, t.markTerminated(ctx, id))
			}
		}
	}
	return errors.Join(append(errs, t.cleanUp(ctx, t.opts.Metadata.State()))...)
}

func (t *tracker) markTerminated(ctx context.Context, id string) error {
	err := t.opts.Keeper.EditKeys(ctx, func(_ *meta.State, s *meta.Security) error {
		for i := range s.Nodes {
			if instance := &s.Nodes[i].Instance; instance.ID == id {
				instance.Terminated = true
			}
		}
		return nil
	})
	if err == nil {
		t.announce("EC2 has terminated the instance of a node", "instance", id)
	}
	return err
}

// returning returns the terminated members that a decommission should wait for, because their volumes have their data.
func (t *tracker) returning(ctx context.Context, s *meta.State) (map[helenus.HostID]bool, error) {
	out := map[helenus.HostID]bool{}
	for _, k := range s.Security.Nodes {
		if s.Movement != nil && k.Instance.Terminated && slices.Contains(resumable(s), k.Host.String()) {
			volumes, err := t.opts.Cloud.Volumes(ctx, k.Instance.Region, t.opts.Cluster)
			if err != nil {
				return nil, err
			}
			out[k.Host] = volumeOf(volumes, k.Host).ID != ""
		}
	}
	return out, nil
}

// cleanUp removes nodes that were terminated before they had joined, which frees their places for other instances. It
// also keeps the decommission of a terminated node from waiting for its data.
func (t *tracker) cleanUp(ctx context.Context, s *meta.State) error {
	returning, err := t.returning(ctx, s)
	if err != nil {
		return err
	}
	survives := func(id helenus.HostID) bool { return t.opts.Members.Alive(id) || returning[id] }
	if c := abandoned(s, survives); c != nil {
		if _, err := t.opts.Metadata.Commit(ctx, c); err != nil {
			return fmt.Errorf("give up on a terminated node: %w", err)
		}
	}
	neverStarted := func(s *meta.State, k meta.NodeKey) bool { return k.Instance.Terminated && s.Node(k.Host) == nil }
	if !slices.ContainsFunc(s.Security.Nodes, func(k meta.NodeKey) bool { return neverStarted(s, k) }) {
		return nil
	}
	return t.opts.Keeper.EditKeys(ctx, func(state *meta.State, s *meta.Security) error {
		for _, k := range slices.Clone(s.Nodes) {
			if neverStarted(state, k) {
				s.Revoke(k.Host, false)
			}
		}
		return nil
	})
}

// resumeJoins starts the joins again that were aborted because of another node, if the groups still want their
// instances. The joins that an operator has aborted stay paused.
func (f *Fleet) resumeJoins(ctx context.Context, s *meta.State) error {
	interrupted := map[string][]*meta.NodeKey{} // by region
	for _, n := range s.Nodes {
		if mayResume(s, n) && f.opts.Members.Alive(n.HostID) {
			k := s.Security.Node(n.HostID)
			interrupted[k.Instance.Region] = append(interrupted[k.Instance.Region], k)
		}
	}
	var hosts []helenus.HostID
	for _, region := range slices.Sorted(maps.Keys(interrupted)) {
		groups, err := f.opts.Cloud.Groups(ctx, region, f.opts.Cluster)
		if err != nil {
			return err
		}
		for _, k := range interrupted[region] {
			if slices.Contains(groupOf(groups, k.Instance.ID).InService, k.Instance.ID) {
				hosts = append(hosts, k.Host)
			}
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	if err := f.opts.Mover.Resume(ctx, hosts); err != nil {
		return fmt.Errorf("resume the interrupted joins: %w", err)
	}
	f.announce("resumed the joins that were aborted because of another node", "nodes", len(hosts))
	return nil
}
