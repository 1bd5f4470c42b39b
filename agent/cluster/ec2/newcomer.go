package ec2

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"helenus"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Newcomer is an instance that is not a node yet.
type Newcomer struct {
	Cloud    Cloud
	Cluster  string
	Self     cloud.Identity
	Node     ca.Applicant // Enter sets its Instance
	MayFound bool
	// Volume describes the EBS volume for the node's directories. It is nil if they are on the instance's own disks.
	Volume *cloud.VolumeSpec
	// Waiting is called with the reason for each retry.
	Waiting func(error)
}

// Entered is the result of Newcomer.Enter.
type Entered struct {
	// Founder reports that this instance has won the right to found the cluster. The caller must call trust.Found.
	Founder bool
	// Inherited is set if the instance has attached the volume of an existing node, and must run that node instead of
	// Newcomer.Node. Joined then has only the seeds.
	Inherited cloud.Volume
	ca.Joined
}

const (
	retryMin = 2 * time.Second
	retryMax = 15 * time.Second
	// dialTimeout keeps the addresses of terminated instances, which never respond, from delaying an attempt.
	dialTimeout = 3 * time.Second
)

// Enter takes over a node's volume, joins the cluster or becomes its founder. It retries until ctx ends. Its error then
// wraps ca.ErrUncertain if the cluster may know the node's key.
func (n Newcomer) Enter(ctx context.Context) (Entered, error) {
	n.Node.Instance = n.instance()
	dial := n.Node.Dial
	n.Node.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return dial(ctx, address)
	}
	var entered Entered
	var uncertainErr error
	if err := n.retry(ctx, func(attempt int) (err error) {
		if entered, err = n.try(ctx, attempt); errors.Is(err, ca.ErrUncertain) {
			uncertainErr = ca.ErrUncertain
		}
		return err
	}); err != nil {
		return Entered{}, errors.Join(err, uncertainErr)
	}
	return entered, nil
}

// NewVolume creates and attaches the volume of a host that has founded or joined the cluster, unless an earlier call
// has done so. It retries until ctx ends.
func (n Newcomer) NewVolume(ctx context.Context, host helenus.HostID) (v cloud.Volume, err error) {
	err = n.retry(ctx, func(int) error {
		volumes, err := n.Cloud.Volumes(ctx, n.Self.Region, n.Cluster)
		if err != nil {
			return err
		}
		if v = volumeOf(volumes, host); v.ID != "" {
			return n.attach(ctx, v)
		}
		// EBS reports no error if it cannot use the key; the volume just disappears.
		return cmp.Or(n.Cloud.CreateVolume(ctx, n.Self, n.Cluster, host.String(), *n.Volume),
			errors.New("EBS is creating the volume; if that takes minutes, check the role's access to the KMS key"))
	})
	return v, err
}

// retry calls step until it succeeds or ctx ends, because no operator is there to repeat the command.
func (n Newcomer) retry(ctx context.Context, step func(attempt int) error) error {
	for attempt := 0; ; attempt++ {
		err := step(attempt)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			n.Waiting(err)
		}
		if !pause.For(ctx, pause.Backoff{Min: retryMin, Max: retryMax}.Delay(attempt/3)) {
			return ctx.Err()
		}
	}
}

// attach attaches a volume to this instance, unless it is attached already, or the instance is not meant to be a node.
func (n Newcomer) attach(ctx context.Context, v cloud.Volume) error {
	if v.Instance == n.Self.ID {
		return nil
	}
	if _, err := lookUp(ctx, n.Cloud, n.Cluster, n.instance(), n.Self.Private); err != nil {
		return err
	}
	return n.Cloud.AttachVolume(ctx, n.Self, v.ID)
}

func (n Newcomer) instance() meta.Instance {
	return meta.Instance{Region: n.Self.Region, ID: n.Self.ID}
}

func (n Newcomer) try(ctx context.Context, attempt int) (out Entered, err error) {
	if err := n.yieldToTermination(ctx); err != nil {
		return out, err
	}

	e, stored, err := readEntry(ctx, n.Cloud, n.Cluster)
	if err != nil {
		return out, err
	}
	tagged, err := n.Cloud.Tagged(ctx, n.Self.Region, n.Cluster)
	if err != nil {
		return out, err
	}
	var others []string
	for _, m := range tagged {
		if m.ID != n.Self.ID && m.Private.IsValid() {
			others = append(others, netip.AddrPortFrom(m.Private, n.Node.Address.Port()).String())
		}
	}

	if n.Volume != nil {
		volumes, err := n.Cloud.Volumes(ctx, n.Self.Region, n.Cluster)
		if err != nil {
			return out, err
		}
		out.Inherited = inherit(n.Self, volumes, e.Hosts)
	}

	// The tags find members that the entry does not list yet, and the entry finds members in other regions.
	addresses := slices.Concat(others, e.Members)
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)

	switch {
	case out.Inherited.ID != "":
		out.Seeds = addresses // all addresses that the node remembers may have changed
		return out, n.attach(ctx, out.Inherited)
	case e.isOpen():
		out.Joined, err = n.join(ctx, e, addresses, attempt)
		return out, err
	case !n.MayFound:
		return out, errors.New("the cluster has not been created yet; `helenus-agent init --ec2` does that")
	}
	return Entered{Founder: true}, n.claim(ctx, e, stored.Version, others)
}

// yieldToTermination completes this instance's lifecycle hook and returns an error, if its group is terminating it. The
// instance has no data yet, and no agent that would complete the hook.
func (n Newcomer) yieldToTermination(ctx context.Context) error {
	if notices, _ := n.Cloud.Notices(ctx); !notices.Terminating { // after an error, the next attempt asks again
		return nil
	}
	groups, err := n.Cloud.Groups(ctx, n.Self.Region, n.Cluster)
	if group := groupOf(groups, n.Self.ID); slices.Contains(group.Waiting, n.Self.ID) {
		err = n.Cloud.AllowTermination(ctx, n.Self.Region, group.Name, n.Self.ID)
	}
	return cmp.Or(err, errors.New("the Auto Scaling group is terminating this instance"))
}

// join asks one member. Each attempt starts at another address, so that one faulty member cannot keep the node out.
func (n Newcomer) join(ctx context.Context, e entry, addresses []string, attempt int) (ca.Joined, error) {
	token, err := ca.ParseToken(e.Token)
	if err != nil {
		return ca.Joined{}, fmt.Errorf("%s in the bucket: %w", entryKey(n.Cluster), err)
	}
	for i := range addresses {
		joined, err := ca.Join(ctx, n.Node, addresses[(attempt+i)%len(addresses)], token)
		if !errors.Is(err, ca.ErrUnreachable) || errors.Is(err, ca.ErrUncertain) {
			return joined, err
		}
	}
	return ca.Joined{}, fmt.Errorf("the cluster exists, but none of its members responds. If all of them are lost "+
		"for good, delete %s from the bucket to create an empty cluster", entryKey(n.Cluster))
}

// claim makes this instance the founder. e is the current claim, unless version is empty.
func (n Newcomer) claim(ctx context.Context, e entry, version string, others []string) error {
	if version != "" && e.Instance != n.Self.ID {
		// The founder has not served clients, or the entry would be open. If it opens the entry in its last moments,
		// the write below fails.
		listed, err := n.Cloud.Describe(ctx, e.Region, e.Instance)
		if !isTerminated(listed, e.Instance) {
			return cmp.Or(err, fmt.Errorf("instance %s is creating the cluster; if it cannot, terminate it, or delete "+
				"%s from the bucket if it no longer exists", e.Instance, entryKey(n.Cluster)))
		}
	}
	if _, err := lookUp(ctx, n.Cloud, n.Cluster, n.Node.Instance, n.Self.Private); err != nil {
		return err
	}
	for _, address := range others {
		// An instance that is waiting like this one refuses the connection. A silent one may be a member behind a
		// partition, whose entry was deleted.
		switch member, err := ca.InCluster(ctx, n.Node.Dial, address); {
		case member:
			return fmt.Errorf("%s belongs to a cluster that is not recorded in the bucket; check --bucket", address)
		case err != nil && !errors.Is(err, syscall.ECONNREFUSED):
			return fmt.Errorf("%s has the cluster's tag and may be a member, but does not respond; check the security "+
				"groups, or terminate it", address)
		}
	}
	claim := entry{Region: n.Self.Region, Instance: n.Self.ID, Host: n.Node.Host.String()}
	return n.Cloud.Put(ctx, entryKey(n.Cluster), cloud.Object{Data: claim.encode(), Version: version})
}
