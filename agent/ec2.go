package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus/agent/cluster"
	"helenus/agent/cluster/ec2"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/movement"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

func checkFleet(cfg *config.Config) error {
	if cfg.EC2Bucket != "" && (cfg.EC2BucketRegion == "" || cfg.Certificates != config.CertificatesManaged) {
		return errors.New("ec2_bucket needs ec2_bucket_region and `certificates: managed`; " +
			"`helenus-agent init --ec2` sets all three")
	}
	contact := cfg.EC2ContactName != "" || cfg.EC2HostedZone != ""
	if contact && slices.Contains([]string{cfg.EC2ContactName, cfg.EC2HostedZone, cfg.EC2Bucket}, "") {
		return errors.New("ec2_contact_name and ec2_hosted_zone need each other, and ec2_bucket")
	}
	return nil
}

// newFleet returns the automation for EC2, or nil unless ec2_bucket is set.
func newFleet(
	r *platform.Resources,
	c *cluster.Cluster,
	d *dataPath,
	mover *movement.Mover,
	keeper *ca.Keeper,
) *ec2.Fleet {
	if r.Config.EC2Bucket == "" {
		return nil
	}
	fleet := ec2.New(ec2.Options{
		Cloud:    r.Cloud,
		Cluster:  r.Config.ClusterName,
		Self:     c.ID(),
		Metadata: d.catalog,
		Keeper:   keeper,
		Members:  c.Members,
		Node:     ec2Node{r, c, d},
		Mover:    mover,
		Events:   r.Events,
		Address:  c.Node.Broadcast.Addr(),
		Now:      r.Now,
		Log:      r.Loggers.For(liveconfig.LogRing),

		ContactName: r.Config.EC2ContactName,
		HostedZone:  r.Config.EC2HostedZone,
	})
	keeper.AdmitInstances(fleet)
	return fleet
}

// ec2Node implements ec2.Node.
type ec2Node struct {
	*platform.Resources
	cluster *cluster.Cluster
	data    *dataPath
}

// Drain implements ec2.Node.
func (n ec2Node) Drain(ctx context.Context) error {
	_, err := operation.Drain.Ask(ctx, n.Operations, report.Empty{})
	return err
}

// leaseOwner owns the maintenance leases of the automation for EC2.
const leaseOwner = "ec2"

// Lease implements ec2.Node.
func (n ec2Node) Lease(ctx context.Context, r report.MaintenanceRequest) error {
	self := n.cluster.ID().String()
	r.Members = []string{self}
	r.Owner = leaseOwner
	_, err := operation.BeginMaintenance.Ask(ctx, n.Operations,
		report.LeaseRequest{Maintenance: r, Restarts: map[string]int64{self: n.cluster.Generation}})
	return err
}

// CheckDecommission implements ec2.Node.
func (n ec2Node) CheckDecommission(ctx context.Context) error {
	_, err := operation.Preview.Ask(ctx, n.Operations, report.PreviewRequest{})
	return err
}

// Decommission does what ctl decommission does without --force, including the wait for the job.
func (n ec2Node) Decommission(ctx context.Context) error {
	j, err := operation.Decommission.Ask(ctx, n.Operations, report.LeaveRequest{})
	for err == nil && j.State == report.Running {
		if !pause.For(ctx, time.Second) {
			return ctx.Err()
		}
		j, err = n.data.jobs.Get(j.ID)
	}
	if err == nil && n.cluster.Log.State().Node(n.cluster.ID()) != nil {
		return errors.New("decommission " + string(j.State) + ": " + j.Error)
	}
	return err
}
