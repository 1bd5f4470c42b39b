// Package ringops implements the admin operations that change the ring or the replication of keyspaces: bootstrap,
// decommission, removenode, assassinate, move, rebuild, and adding or removing a datacenter. Each has a dry run.
//
// It validates a request, estimates how much data each node would receive and whether that fits on its disks, asks
// agent/movement to start the change, and shows the progress as a local job. That job only watches: the movement is a
// cluster job and continues if this node goes down. The package also chooses the tokens of new nodes.
package ringops

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config/liveconfig"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/internal/adminapi/operation"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// Options configure an Admin.
type Options struct {
	Members  *members.Directory
	Mover    *movement.Mover
	Stream   *stream.Stream
	States   meta.Source // the metadata that the store has applied
	Store    *store.Store
	Jobs     *job.Runner
	Settings *liveconfig.Settings
	Allocate func(*meta.State, meta.Node, int) []token.Token // see TokenAllocator; nil: random tokens
	Cluster  *metalog.Log
	Health   *health.Monitor
	Service  *lifecycle.Service
	Depart   func(context.Context) error // gives up this node's access to the cluster after it has left
	Log      *slog.Logger
}

// Admin serves the topology operations on one node.
type Admin struct {
	opts     Options
	expected atomic.Pointer[expected]
	// departureFailed is set while this node has left the ring, but could not hand off its hints and batches.
	departureFailed atomic.Bool
}

// New returns an Admin.
func New(opts Options) *Admin { return &Admin{opts: opts} }

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{
		job.Handle(a.opts.Jobs, operation.Decommission, a.decommission),
		job.Handle(a.opts.Jobs, operation.RemoveNode, a.removeNode),
		job.Checked(a.checkMove, job.Handle(a.opts.Jobs, operation.Move, a.move)),
		job.Handle(a.opts.Jobs, operation.Resume, a.resumeBootstrap),
		operation.ResumePlan.By(a.previewResume),
		job.HandleResumable(a.opts.Jobs, operation.Rebuild, a.rebuild),
		operation.Movement.By(a.dataMovement),
		operation.AbortMovement.By(a.abortMovement),
		operation.Preview.By(a.preview),
		operation.RebuildPlan.By(a.previewRebuild),
		operation.JoinPlan.By(a.previewJoin),
		job.Handle(a.opts.Jobs, operation.Replicate, a.replicate),
		operation.ReplicatePlan.By(a.previewReplication),
		job.Handle(a.opts.Jobs, operation.AddDatacenter, execute(a, planNewDatacenter)),
		operation.AddDatacenterPlan.By(dryRun(a, planNewDatacenter)),
		job.Handle(a.opts.Jobs, operation.RemoveDatacenter, a.removeDatacenter),
		operation.RemoveDatacenterPlan.By(a.previewDatacenterRemoval),
		job.Handle(a.opts.Jobs, operation.Assassinate, a.assassinate),
	}
}

// MoveTokens changes the tokens of some members, if the data fits, and waits until it has moved.
func (a *Admin) MoveTokens(ctx context.Context, to []meta.Relocation) error {
	begun, err := a.opts.Mover.Preview(a.opts.States.State(), meta.BeginMovement{Moving: to})
	if err == nil {
		err = a.CheckSpace(ctx, begun)
	}
	if err != nil {
		return err
	}
	return a.opts.Mover.Move(ctx, to)
}

// NeededDown returns the nodes that are down, and that a change needs.
func (a *Admin) NeededDown(s *meta.State, c meta.BeginMovement) []helenus.HostID {
	return a.opts.Mover.NeededDown(s, c)
}

// BlockedByLease returns an error if a change has to wait for a maintenance lease.
func (a *Admin) BlockedByLease(s *meta.State, c meta.BeginMovement) error {
	return a.opts.Mover.BlockedByLease(s, c)
}

// AbortMove rolls back the movement in progress.
func (a *Admin) AbortMove(ctx context.Context) error { return a.opts.Mover.Abort(ctx) }

// waitLogPeriod is how often a node that cannot join yet checks whether the reason has changed.
const waitLogPeriod = 15 * time.Second

// AwaitBootstrap blocks while this node is joining, and logs why it has to wait. It returns cluster.ErrRemoved if the
// node is removed meanwhile, and nil if ctx is done.
func (a *Admin) AwaitBootstrap(ctx context.Context) error {
	self := a.opts.Members.Self()
	settled := func(s *meta.State) bool { return s.Node(self) == nil || s.Node(self).State != ring.Joining }
	if !settled(a.opts.States.State()) {
		a.opts.Log.Info("joining the cluster; clients are served after bootstrap")
		a.showBootstrap()
	}
	for reason := ""; ; {
		period, cancel := context.WithTimeout(ctx, waitLogPeriod)
		s, err := meta.Await(period, a.opts.States, settled)
		cancel()
		switch {
		case err == nil && s.Node(self) == nil:
			return metalog.ErrRemoved
		case err == nil || ctx.Err() != nil:
			return nil //nolint:nilerr // the node is shutting down
		}
		if err := a.opts.Mover.JoinBlocked(ctx, a.opts.States.State(), self); err != nil && err.Error() != reason {
			reason = err.Error()
			a.opts.Log.Info("waiting to join the cluster", "reason", reason)
		}
	}
}
