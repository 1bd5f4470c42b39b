package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"helenus/agent/cluster/ec2"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/hint"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// This file wires up the automation for EC2.

func (a *Agent) checkFleet() error {
	if a.cfg.EC2Bucket != "" && (a.cfg.EC2BucketRegion == "" || a.cfg.Certificates != config.CertificatesManaged) {
		return errors.New("ec2_bucket needs ec2_bucket_region and `certificates: managed`; " +
			"`helenus-agent init --ec2` sets all three")
	}
	return nil
}

// openFleet adds the controllers of package fleet if ec2_bucket is set. They call operations on this node.
func (a *Agent) openFleet(node operation.Node) {
	if a.cfg.EC2Bucket == "" {
		return
	}
	a.fleet = ec2.New(ec2.Options{
		Cloud:   a.env.Cloud,
		Cluster: a.cfg.ClusterName,
		Self:    a.cluster.Self(),
		States:  &a.applied,
		Commit:  a.catalog.Commit,
		Keeper:  a.keeper,
		Alive:   a.members.Alive,
		Abort:   a.mover.Abort,
		Drain: func(ctx context.Context) error {
			_, err := operation.Drain.Ask(ctx, node, report.Empty{})
			return err
		},
		Decommission: func(ctx context.Context) error { return a.decommission(ctx, node) },
		CanStop:      func(ctx context.Context) error { return a.canStop(ctx, node) },
		Events:       a.events.Record,
		Address:      a.node.Broadcast.Addr(),
		Exit:         func() { a.requestExit(nil) },
		Now:          a.env.Now,
		Log:          a.loggers.For(liveconfig.LogRing),
	})
	a.controllers = append(a.controllers, a.fleet.Controllers()...)
}

// canStop applies the checks of ctl rolling to this node: every range keeps a local quorum without it, and it has no
// undelivered hints.
func (a *Agent) canStop(ctx context.Context, node operation.Node) error {
	availability, err := operation.Availability.Ask(ctx, node,
		report.AvailabilityRequest{Members: []string{a.cluster.Self().String()}, Consistency: "LOCAL_QUORUM"})
	if err != nil {
		return err
	}
	if len(availability.Unavailable) > 0 {
		return fmt.Errorf("keyspace %s would have no local quorum without this node; raise its replication factor, "+
			"or run ctl decommission",
			availability.Unavailable[0].Keyspace)
	}
	if slices.ContainsFunc(a.hints.Hosts(), func(h hint.HostStats) bool { return h.Bytes > 0 }) {
		return errors.New("this node has undelivered hints")
	}
	return nil
}

// decommission does what ctl decommission does without --force, including the wait for the job.
func (a *Agent) decommission(ctx context.Context, node operation.Node) error {
	j, err := operation.Decommission.Ask(ctx, node, report.LeaveRequest{})
	for err == nil && j.State == report.Running {
		if !pause.For(ctx, time.Second) {
			return ctx.Err()
		}
		j, err = a.jobs.Get(j.ID)
	}
	if err == nil && a.cluster.State().Node(a.cluster.Self()) != nil {
		return errors.New("decommission " + string(j.State) + ": " + j.Error)
	}
	return err
}

func (a *Agent) vouch(ctx context.Context, from netip.Addr, claimed meta.Instance) (ca.Admission, error) {
	if a.fleet == nil {
		return nil, errors.New("this member cannot ask EC2 about instances, because it has no ec2_bucket setting")
	}
	return a.fleet.Vouch(ctx, from, claimed)
}

func (a *Agent) awsStatus() *report.AWS {
	if a.fleet == nil {
		return nil
	}
	return a.fleet.Status()
}
