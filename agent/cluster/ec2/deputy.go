package ec2

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/internal/meta"
)

// deadHostTime is how long a member must be down before the leader completes its lifecycle hook. That is longer than a
// reboot, and well within the 30 minutes after which the group retains the instance.
const deadHostTime = 10 * time.Minute

// deputy runs on the leader, and completes the lifecycle hooks of the nodes that cannot do so themselves. Without it,
// the instance of a failed host would be retained, and would keep its volume from its successor.
type deputy struct {
	*Fleet
	downSince map[helenus.HostID]time.Time
	observed  time.Time // when downSince was last updated
	listed    time.Time // when step last asked for the hooks
}

func (d *deputy) step(ctx context.Context, s *meta.State) error {
	overdue := d.observe(s)
	if s.Security == nil || time.Since(d.listed) < groupsInterval {
		return nil
	}
	d.listed = time.Now()
	// Gossip alone can report a running node as down, and that node may have a reason to delay its termination.
	dead, err := d.opts.Members.Dead(ctx, overdue...)
	if err != nil {
		return err
	}
	regions := map[string]bool{}
	for _, k := range s.Security.Nodes {
		if k.Instance.Region != "" {
			regions[k.Instance.Region] = true
		}
	}
	var errs []error
	for _, region := range slices.Sorted(maps.Keys(regions)) {
		errs = append(errs, d.completeHooks(ctx, s, region, dead))
	}
	return errors.Join(errs...)
}

// observe updates downSince, and returns the members that have been down for deadHostTime.
func (d *deputy) observe(s *meta.State) (overdue []*meta.Node) {
	if time.Since(d.observed) > groupsInterval {
		d.downSince = nil // this node was not the leader, and the others may have been up meanwhile
	}
	d.observed = time.Now()
	downSince := map[helenus.HostID]time.Time{}
	for _, n := range s.Nodes {
		if d.opts.Members.Alive(n.HostID) {
			continue
		}
		downSince[n.HostID] = cmp.Or(d.downSince[n.HostID], time.Now())
		if time.Since(downSince[n.HostID]) >= deadHostTime {
			overdue = append(overdue, n)
		}
	}
	d.downSince = downSince
	return overdue
}

// completeHooks lets the groups of a region terminate their expendable instances.
func (d *deputy) completeHooks(ctx context.Context, s *meta.State, region string, dead []helenus.HostID) error {
	groups, err := d.opts.Cloud.Groups(ctx, region, d.opts.Cluster)
	if err != nil {
		return err
	}
	var waiting []string
	for _, g := range groups {
		waiting = append(waiting, g.Waiting...)
	}
	if len(waiting) == 0 {
		return nil
	}

	listed, err := d.opts.Cloud.Describe(ctx, region, waiting...)
	if err != nil {
		return err
	}
	volumes, err := d.opts.Cloud.Volumes(ctx, region, d.opts.Cluster)
	if err != nil {
		return err
	}

	var errs []error
	for _, g := range groups {
		for _, id := range g.Waiting {
			// A group runs the hook even for an instance that EC2 has terminated, which has nothing left to protect.
			if !isTerminated(listed, id) && !expendable(s, id, dead, volumes) {
				continue
			}
			if err := d.opts.Cloud.AllowTermination(ctx, region, g.Name, id); err != nil {
				errs = append(errs, err)
				continue
			}
			d.announce("completed the lifecycle hook of an instance whose node is gone or down", "instance", id)
		}
	}
	return errors.Join(errs...)
}
