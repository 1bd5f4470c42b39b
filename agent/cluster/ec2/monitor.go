package ec2

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"helenus/cloud"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

const (
	// groupsInterval is how often each node lists the groups of its region. That finds retained instances, and a broken
	// API before a replacement needs it.
	groupsInterval = 2 * time.Minute
	// failureLifetime is how long a failure counts if the call is not repeated, for example because the node is no
	// longer the leader.
	failureLifetime = 2 * groupsInterval
)

// monitor is a Cloud that remembers for ctl doctor which calls keep failing, which instances are retained, and which
// volumes are unused.
type monitor struct {
	Cloud
	cluster string
	listed  time.Time // when step last listed the groups

	mu       checked.Mutex      // guards the fields below
	failures map[string]failure // by the name of the API action
	retained []report.RetainedInstance
	unused   []string // volumes
}

// failure is a series of failed calls without a success between them.
type failure struct {
	first, last time.Time
	err         error // the last one
}

// Status reports what this node knows about AWS. It does not contact AWS.
func (f *Fleet) Status() *report.AWS {
	m := f.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	out := &report.AWS{Retained: m.retained, UnusedVolumes: m.unused}
	for _, action := range slices.Sorted(maps.Keys(m.failures)) {
		if one := m.failures[action]; time.Since(one.last) < failureLifetime {
			out.Failures = append(out.Failures, report.AWSFailure{Action: action, Error: one.err.Error(),
				Seconds: int64(one.last.Sub(one.first) / time.Second)})
		}
	}
	return out
}

func (m *monitor) step(ctx context.Context, s *meta.State) error {
	if time.Since(m.listed) < groupsInterval {
		return nil
	}
	m.listed = time.Now()
	self, err := m.Identity(ctx)
	if err != nil {
		return err
	}
	groups, err := m.Groups(ctx, self.Region, m.cluster)
	if err != nil {
		return err
	}
	volumes, err := m.Volumes(ctx, self.Region, m.cluster)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.retained, m.unused = nil, unused(s, volumes)
	for _, g := range groups {
		for _, id := range g.Retained {
			m.retained = append(m.retained, report.RetainedInstance{ID: id, Group: g.Name, Region: self.Region})
		}
	}
	return err
}

// note records the result of a call, and returns it.
func (m *monitor) note(action string, err error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil || errors.Is(err, cloud.ErrConflict) {
		delete(m.failures, action)
		return err
	}
	f, now := m.failures[action], time.Now()
	if now.Sub(f.last) >= failureLifetime {
		f.first = now
	}
	m.failures[action] = failure{f.first, now, err}
	return err
}

// Describe implements Cloud.
func (m *monitor) Describe(ctx context.Context, region string, ids ...string) ([]cloud.Machine, error) {
	listed, err := m.Cloud.Describe(ctx, region, ids...)
	return listed, m.note("ec2:DescribeInstances", err)
}

// Groups implements Cloud.
func (m *monitor) Groups(ctx context.Context, region, cluster string) ([]cloud.Group, error) {
	groups, err := m.Cloud.Groups(ctx, region, cluster)
	return groups, m.note("autoscaling:DescribeAutoScalingGroups", err)
}

// DelayTermination implements Cloud.
func (m *monitor) DelayTermination(ctx context.Context, region, group, id string) error {
	return m.note("autoscaling:RecordLifecycleActionHeartbeat", m.Cloud.DelayTermination(ctx, region, group, id))
}

// AllowTermination implements Cloud.
func (m *monitor) AllowTermination(ctx context.Context, region, group, id string) error {
	return m.note("autoscaling:CompleteLifecycleAction", m.Cloud.AllowTermination(ctx, region, group, id))
}

// Volumes implements Cloud.
func (m *monitor) Volumes(ctx context.Context, region, cluster string) ([]cloud.Volume, error) {
	volumes, err := m.Cloud.Volumes(ctx, region, cluster)
	return volumes, m.note("ec2:DescribeVolumes", err)
}

// SetAddresses implements Cloud.
func (m *monitor) SetAddresses(ctx context.Context, region, zone, name string, addresses []netip.Addr) error {
	return m.note("route53:ChangeResourceRecordSets", m.Cloud.SetAddresses(ctx, region, zone, name, addresses))
}

// Get implements Cloud.
func (m *monitor) Get(ctx context.Context, key string) (cloud.Object, error) {
	o, err := m.Cloud.Get(ctx, key)
	return o, m.note("s3:GetObject", err)
}

// Put implements Cloud.
func (m *monitor) Put(ctx context.Context, key string, o cloud.Object) error {
	return m.note("s3:PutObject", m.Cloud.Put(ctx, key, o))
}
