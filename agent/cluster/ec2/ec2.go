package ec2

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// Cloud is AWS as one instance sees it. *awsapi.Client implements it and documents the methods. Any call may fail, and
// every call returns within a bounded time.
type Cloud interface {
	Identity(ctx context.Context) (cloud.Identity, error)
	Notices(ctx context.Context) (cloud.Notices, error)

	Tagged(ctx context.Context, region, cluster string) ([]cloud.Machine, error)
	Describe(ctx context.Context, region string, ids ...string) ([]cloud.Machine, error)
	Groups(ctx context.Context, region, cluster string) ([]cloud.Group, error)
	DelayTermination(ctx context.Context, region, group, id string) error
	AllowTermination(ctx context.Context, region, group, id string) error

	Volumes(ctx context.Context, region, cluster string) ([]cloud.Volume, error)
	CreateVolume(ctx context.Context, at cloud.Identity, cluster, host string, spec cloud.VolumeSpec) error
	AttachVolume(ctx context.Context, to cloud.Identity, id string) error
	SetAddresses(ctx context.Context, region, zone, name string, addresses []netip.Addr) error

	Get(ctx context.Context, key string) (cloud.Object, error)
	Put(ctx context.Context, key string, o cloud.Object) error
}

// Node is the agent on this instance.
type Node interface {
	// Drain and Decommission return when they have finished.
	Drain(context.Context) error
	Decommission(context.Context) error
	// CheckDecommission returns the error with which Decommission would be refused now.
	CheckDecommission(context.Context) error
	// Lease takes this node's maintenance lease, or returns why the node must not stop now. The lease ends when the
	// node has started again, or has been replaced. It fills in the request's members and owner.
	Lease(context.Context, report.MaintenanceRequest) error
	// Exit stops the agent, which its supervisor then restarts.
	Exit()
}

// Mover is implemented by *movement.Mover, which documents the methods.
type Mover interface {
	Interrupt(ctx context.Context, s *meta.State) error
	Resume(ctx context.Context, hosts []helenus.HostID) error
}

// Members is implemented by *members.Directory, which documents the methods.
type Members interface {
	meta.Liveness
	Dead(ctx context.Context, nodes ...*meta.Node) ([]helenus.HostID, error)
}

// Options configure a Fleet.
type Options struct {
	Cloud    Cloud
	Cluster  string // the cluster's name
	Self     helenus.HostID
	Metadata meta.Committer
	Keeper   *ca.Keeper
	Members  Members
	Mover    Mover
	Node     Node
	Events   interface{ Record(report.Event) }
	Address  netip.Addr // of this node, for events
	Now      func() time.Time
	Log      *slog.Logger
	// ContactName is a DNS name to point at the nodes of this datacenter, or "". HostedZone is the ID of its zone.
	ContactName, HostedZone string
}

// Fleet is a node's part of the automation.
type Fleet struct {
	opts        Options // its Cloud is monitor
	monitor     *monitor
	record      job.Record[struct{}, progress]
	terminating atomic.Bool // the latest Notices.Terminating
}

// progress is the cursor of the cluster job.
type progress struct {
	// Open is set once the object in the bucket names this cluster; see AwaitOpen.
	Open bool `json:"open"`
	// Retiring is the last node that was allowed to complete its lifecycle hook. No other may while it is a member,
	// until it clears this field on its next instance.
	Retiring helenus.HostID `json:"retiring"`
}

const (
	// pollInterval is the period of all controllers. A spot notice comes two minutes ahead.
	pollInterval = 5 * time.Second
	// debounce limits the requests to AWS while the metadata changes often.
	debounce = time.Second
)

// New returns a Fleet. It does not contact AWS.
func New(opts Options) *Fleet {
	m := &monitor{Cloud: opts.Cloud, cluster: opts.Cluster, failures: map[string]failure{}}
	opts.Cloud = m
	return &Fleet{opts: opts, monitor: m,
		record: job.Record[struct{}, progress]{Kind: "ec2", Metadata: opts.Metadata}}
}

// Controllers returns the automation. The controllers are separate so that a slow API or a decommission never delays
// the reaction to a spot notice.
func (f *Fleet) Controllers() []job.Controller {
	publisher, tracker := &publisher{Fleet: f}, &tracker{Fleet: f}
	watcher := &watcher{Fleet: f, started: f.opts.Now()}
	all := []job.Controller{
		{Kind: "ec2 bucket", OnLeader: publisher.step},
		{Kind: "ec2 instances", OnNode: tracker.recordSelf, OnLeader: tracker.checkOthers},
		{Kind: "ec2 interrupted joins", OnLeader: f.resumeJoins},
		{Kind: "ec2 groups", OnNode: f.monitor.step},
		{Kind: "ec2 notices", OnNode: watcher.step},
		{Kind: "ec2 lifecycle hook", OnNode: (&retiree{Fleet: f}).step},
		{Kind: "ec2 unanswered hooks", OnLeader: (&deputy{Fleet: f}).step},
		{Kind: "ec2 contact name", OnNode: (&registrar{Fleet: f}).step},
	}
	for i := range all {
		all[i].Interval, all[i].Debounce = pollInterval, debounce
	}
	return all
}

// AwaitOpen delays the first clients of a new cluster until its object in the bucket is open. Until then another
// instance may take over from the founder, which is safe only because the founder has acknowledged nothing. Later
// starts do not wait, and so do not depend on AWS. The result is false if ctx has ended.
func (f *Fleet) AwaitOpen(ctx context.Context) bool {
	open := func(s *meta.State) bool {
		_, p, _ := f.record.Load(s) // the publisher reports the error
		return p.Open || s.UserTable() != ""
	}
	if !open(f.opts.Metadata.State()) {
		f.opts.Log.Info("waiting until the cluster is recorded in ec2_bucket; clients are served after that")
	}
	_, err := meta.Await(ctx, f.opts.Metadata, open)
	return err == nil
}

// announce logs a warning, and records it as a cluster event. fields are names and values in turn.
func (f *Fleet) announce(message string, fields ...any) {
	f.opts.Log.Warn(message, fields...)
	text := fmt.Sprintf("%s: %s", f.opts.Address, message)
	for field := range slices.Chunk(fields, 2) {
		text += fmt.Sprintf(" (%v: %v)", field...)
	}
	f.opts.Events.Record(report.Event{Kind: report.CloudEvent, Text: text, Warning: true})
}

// The region becomes part of a host name, so a caller's claim must not be trusted with it.
var (
	regionForm   = regexp.MustCompile(`^[a-z]+(-[a-z]+)+-[0-9]+$`)
	instanceForm = regexp.MustCompile(`^i-[0-9a-z]+$`)
)

// Vouch implements trust.KeeperOptions.Vouch.
func (f *Fleet) Vouch(ctx context.Context, from netip.Addr, claimed meta.Instance) (ca.Admission, error) {
	if !regionForm.MatchString(claimed.Region) || !instanceForm.MatchString(claimed.ID) {
		return nil, errors.New("this token is only for EC2 instances; use `helenus-agent join --ec2`")
	}
	if f.opts.Metadata.State().Node(f.opts.Self) == nil {
		return nil, errors.New("this node is not a member")
	}
	c, err := lookUp(ctx, f.opts.Cloud, f.opts.Cluster, claimed, from)
	if err != nil {
		return nil, err
	}
	c.volumes, err = f.opts.Cloud.Volumes(ctx, c.region, f.opts.Cluster)
	if err != nil {
		return nil, err
	}
	return func(state *meta.State, s *meta.Security, key *meta.NodeKey) (err error) {
		key.Instance = meta.Instance{Region: c.region, Zone: c.Zone, ID: c.ID, Group: c.group.Name}
		key.Replaces, err = place(state, s, c, f.opts.Members.Alive)
		return err
	}, nil
}

// volumeOf returns the volume of a host, or the zero Volume.
func volumeOf(volumes []cloud.Volume, host helenus.HostID) cloud.Volume {
	for _, v := range volumes {
		if v.Host == host.String() {
			return v
		}
	}
	return cloud.Volume{}
}

// lookUp asks AWS about an instance that has connected from an address, and returns an error unless it may be a node.
func lookUp(ctx context.Context, aws Cloud, cluster string, i meta.Instance, from netip.Addr) (candidate, error) {
	listed, err := aws.Describe(ctx, i.Region, i.ID)
	var groups []cloud.Group
	if err == nil {
		groups, err = aws.Groups(ctx, i.Region, cluster)
	}
	if err != nil {
		return candidate{}, fmt.Errorf("cannot check instance %s: %w", i.ID, err)
	}
	return verify(cluster, i, from, listed, groups)
}

// groupOf returns the group that has an instance, or the zero Group.
func groupOf(groups []cloud.Group, id string) cloud.Group {
	for _, g := range groups {
		if slices.Contains(g.Instances, id) {
			return g
		}
	}
	return cloud.Group{}
}

// isTerminated reports whether EC2 lists an instance as terminated. One that it does not list may well be running: the
// API is eventually consistent, and lists only one account and region.
func isTerminated(listed []cloud.Machine, id string) bool {
	return slices.ContainsFunc(listed, func(m cloud.Machine) bool { return m.ID == id && m.State == cloud.Terminated })
}
