package ec2

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/cloud"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// watcher polls the metadata service, and drains the node before EC2 stops it.
type watcher struct {
	*Fleet
	started  time.Time
	reported []cloud.Event
	due      time.Time // since when a drain has been due; zero if none is
	drained  bool
}

func (w *watcher) step(ctx context.Context, _ *meta.State) error {
	notices, err := w.opts.Cloud.Notices(ctx) // what could be read counts despite an error
	if notices.Terminating {
		w.terminating.Store(true)
	}

	for _, e := range notices.Events {
		if !slices.Contains(w.reported, e) {
			w.announce("EC2 has scheduled an event for this instance; the node drains shortly before it",
				"event", e.Code, "not_before", e.NotBefore)
		}
	}
	if err == nil || len(notices.Events) > 0 {
		w.reported = notices.Events
	}

	reason := drainReason(notices, w.started, w.opts.Now())
	if reason == "" && err == nil {
		w.due = time.Time{}
	} else if reason != "" && w.due.IsZero() {
		w.due = time.Now()
	}

	switch {
	case reason != "" && !w.drained:
		if err := w.claimDrain(ctx, notices.Spot); err != nil {
			return fmt.Errorf("not draining for the %s yet: %w", reason, err)
		}
		w.announce("draining because EC2 is about to stop this instance", "reason", reason)
		if err := w.opts.Node.Drain(ctx); err != nil {
			return err
		}
		w.drained = true
	case reason == "" && w.drained && err == nil:
		// Only a restart ends the drained mode.
		w.announce("exiting in order to be restarted, because EC2 has not stopped this instance")
		w.opts.Node.Exit()
	}
	return err
}

// spotPatience is how long a spot notice waits for the node's lease. It leaves half of the notice for the drain.
const spotPatience = time.Minute

// claimDrain returns nil if this node may drain now.
//
// An event may start hours after its announced time, so draining for it must never cost a quorum. Acknowledged writes
// are safe without a drain. A spot instance is terminated in any case, so its node waits only for what a minute can
// save: its hints, and a vote without which nothing could be replaced.
func (w *watcher) claimDrain(ctx context.Context, spot bool) error {
	ctx, cancel := context.WithTimeout(ctx, 2*pollInterval)
	defer cancel()
	if !spot {
		return w.opts.Node.Lease(ctx, report.MaintenanceRequest{})
	}
	if time.Since(w.due) >= spotPatience || len(w.opts.Metadata.State().Nodes) == 1 {
		return nil
	}
	return w.opts.Node.Lease(ctx, report.MaintenanceRequest{Consistency: helenus.Any.String(), Permanent: true})
}

// heartbeatInterval is how often a node restarts the timeout of its lifecycle hook.
const heartbeatInterval = time.Minute

// retiree prepares the node for its termination by its Auto Scaling group, and delays the termination until then.
type retiree struct {
	*Fleet
	heartbeat time.Time // of the last successful one
	waitsFor  string    // the last reason that was logged
	draining  bool      // this process has begun to drain
	returned  time.Time // when this process first found that it was retiring on an earlier instance
	gone      exit      // how the node has made way for the termination; 0 until it has
}

func (r *retiree) step(ctx context.Context, s *meta.State) error {
	if !r.terminating.Load() {
		return r.release(ctx, s)
	}
	if s.Security == nil {
		return nil
	}

	self, err := r.opts.Cloud.Identity(ctx)
	if err != nil {
		return err
	}
	groups, err := r.opts.Cloud.Groups(ctx, self.Region, r.opts.Cluster)
	if err != nil {
		return err
	}
	group := groupOf(groups, self.ID)
	if group.Name == "" {
		return fmt.Errorf("instance %s is being terminated, but is in none of the cluster's groups", self.ID)
	}

	// The hook of a retained instance has ended. The instance runs until an operator terminates it, which starts the
	// hook again.
	switch retained := slices.Contains(group.Retained, self.ID); {
	case retained && r.gone == byDrain:
		r.announce("exiting in order to be restarted, because the Auto Scaling group has retained this instance")
		r.opts.Node.Exit()
		return nil
	case retained && r.gone == 0:
		return r.prepare(ctx, self.Region, group, true)
	case !slices.Contains(group.Waiting, self.ID):
		return nil
	case r.gone == 0:
		beating, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		r.delay(ctx, self, group)
		wg.Go(func() {
			for pause.For(beating, heartbeatInterval) {
				r.delay(beating, self, group)
			}
		})
		err = r.prepare(ctx, self.Region, group, false)
		stop()
		wg.Wait()
		if r.gone == 0 {
			return err
		}
	}
	return r.opts.Cloud.AllowTermination(ctx, self.Region, group.Name, self.ID)
}

// settleTime is how long the other nodes and the clients get to notice that a node is back, before the next one goes.
const settleTime = 15 * time.Second

// release lets the next node go if this one has retired, and now runs on another instance.
func (r *retiree) release(ctx context.Context, s *meta.State) error {
	if _, p, err := r.record.Load(s); err != nil || p.Retiring != r.opts.Self {
		return err
	}
	if r.returned.IsZero() {
		r.returned = time.Now()
	}
	if time.Since(r.returned) < settleTime {
		return nil
	}
	return r.record.Update(ctx, func(_ *struct{}, p *progress) error {
		if p.Retiring != r.opts.Self {
			return job.ErrUnchanged
		}
		p.Retiring = helenus.HostID{}
		return nil
	})
}

// delay sends a heartbeat if one is due. A failure must not keep the node from preparing, since it then has less time.
func (r *retiree) delay(ctx context.Context, self cloud.Identity, group cloud.Group) {
	if time.Since(r.heartbeat) < heartbeatInterval {
		return
	}
	if err := r.opts.Cloud.DelayTermination(ctx, self.Region, group.Name, self.ID); err == nil {
		r.heartbeat = time.Now()
	} else if ctx.Err() == nil {
		r.opts.Log.Warn("cannot delay the termination of this instance", "error", err)
	}
}

// hasVolume reports whether the node's data outlives its instance. If AWS cannot tell, it does not.
func (r *retiree) hasVolume(ctx context.Context, region string) bool {
	volumes, err := r.opts.Cloud.Volumes(ctx, region, r.opts.Cluster)
	return err == nil && volumeOf(volumes, r.opts.Self).ID != ""
}

// prepare drains or decommissions the node and sets r.gone, unless the node has to wait. A retained node does not
// drain, because no termination would follow, and the cluster would stay one node short.
func (r *retiree) prepare(ctx context.Context, region string, group cloud.Group, retained bool) (err error) {
	var s *meta.State
	var how exit
	var waitErr error
	// If several nodes decide at the same time, the compare-and-set lets only one of them go ahead. Otherwise each
	// would conclude that it is the group's surplus node.
	if err := r.record.Update(ctx, func(_ *struct{}, p *progress) error {
		s = r.opts.Metadata.State()
		how, waitErr = retire(s, r.opts.Self, p.Retiring, region, group)
		if how == byDrain && retained {
			how, waitErr = 0, errors.New("its group has retained it, so the node keeps serving; see ctl doctor")
			if p.Retiring == r.opts.Self {
				p.Retiring = helenus.HostID{} // it was restarted after its drain, so another node may go
				return nil
			}
		}
		if how == byDrain && !r.draining {
			request := report.MaintenanceRequest{Permanent: true, KeepsData: r.hasVolume(ctx, region)}
			waitErr = r.opts.Node.Lease(ctx, request)
		}
		if how == byDecommission {
			waitErr = r.opts.Node.CheckDecommission(ctx)
		}
		if waitErr != nil {
			how = 0
		}
		if waitErr != nil || how == atOnce || how == byAbort || p.Retiring == r.opts.Self {
			return job.ErrUnchanged
		}
		p.Retiring = r.opts.Self
		return nil
	}); err != nil {
		return err
	}

	switch how {
	case atOnce:
	case byAbort:
		r.announce("aborting the join because the Auto Scaling group has shrunk", "group", group.Name)
		err = r.opts.Mover.Interrupt(ctx, s)
	case byDrain:
		r.announce("draining because the Auto Scaling group replaces this instance", "group", group.Name)
		r.draining = true
		err = r.opts.Node.Drain(ctx)
	case byDecommission:
		r.announce("decommissioning because the Auto Scaling group has shrunk", "group", group.Name,
			"desired", group.Desired)
		err = r.opts.Node.Decommission(ctx)
	default:
		if reason := waitErr.Error(); reason != r.waitsFor {
			r.waitsFor = reason
			r.announce("delaying the termination of this instance", "reason", reason)
		}
		return nil
	}
	if err == nil {
		r.gone = how
	}
	return err
}
