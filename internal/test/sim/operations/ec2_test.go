package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/cluster/ec2"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/internal/cql/client"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests run clusters on a fake AWS, with one Auto Scaling group for each zone. The tests themselves launch and
// terminate the instances.

const region = "us-east-1"

// account is the state of the fake AWS.
type account struct {
	mu        sync.Mutex // guards everything below, and the fields of the instances
	instances []*instance
	desired   map[string]int // by zone, which is also the name of its group
	object    cloud.Object
	writes    int
	spec      *cloud.VolumeSpec // of new instances
	volumes   []cloud.Volume
	contacts  []netip.Addr
	down      bool // the APIs fail, but not the metadata service
	readOnly  bool // the bucket refuses writes
}

func (a *account) with(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

// instance is a node's machine. It implements fleet.Cloud.
type instance struct {
	*account
	node    *sim.Node
	region  string
	machine cloud.Machine
	notices cloud.Notices
	// unlisted instances are in another account, and ungrouped ones in no group of the cluster.
	unlisted, ungrouped bool
	released            bool      // its lifecycle hook is completed
	hookEnds            time.Time // when its lifecycle hook times out; zero if it has had none
	hookFails           bool      // it may not complete its hook
	heartbeats          int
	waiting             string // the last reason of its Newcomer
	founder, entered    bool
	result              ec2.Entered
	cancel              context.CancelFunc // stops its Newcomer
}

// hookTimeout is the heartbeat timeout of the Terraform module's lifecycle hook.
const hookTimeout = 30 * time.Minute

// beginHook is what a group does to terminate an instance. As recorded from AWS, an instance whose hook times out is
// retained, and terminating a retained instance only begins another hook.
func (i *instance) beginHook() {
	i.notices.Terminating = true
	i.hookEnds = time.Now().Add(hookTimeout)
}

// setTerminated is what EC2 does to terminate an instance. Its group runs the lifecycle hook all the same.
func (i *instance) setTerminated() {
	i.machine.State = cloud.Terminated
	if i.hookEnds.IsZero() {
		i.beginHook()
	}
}

func (i *instance) inHook() bool { return !i.released && time.Now().Before(i.hookEnds) }

func (i *instance) isRetained() bool { return !i.released && !i.hookEnds.IsZero() && !i.inHook() }

// call runs a request unless the API is down.
func (i *instance) call(request func()) (err error) {
	i.with(func() {
		if i.down || i.machine.State == cloud.Terminated {
			err = errors.New("RequestLimitExceeded")
		} else {
			request()
		}
	})
	return err
}

func (i *instance) Identity(context.Context) (cloud.Identity, error) {
	return cloud.Identity{ID: i.machine.ID, Region: i.region, Zone: i.machine.Zone, Private: i.machine.Private}, nil
}

func (i *instance) Notices(context.Context) (n cloud.Notices, _ error) {
	i.with(func() { n = i.notices })
	return n, nil
}

func (i *instance) list(region string, match func(cloud.Machine) bool) (out []cloud.Machine, err error) {
	err = i.call(func() {
		for _, other := range i.instances {
			if !other.unlisted && other.region == region && match(other.machine) {
				out = append(out, other.machine)
			}
		}
	})
	return out, err
}

func (i *instance) Tagged(_ context.Context, region, _ string) ([]cloud.Machine, error) {
	return i.list(region, func(m cloud.Machine) bool { return m.State == cloud.Running })
}

func (i *instance) Describe(_ context.Context, region string, ids ...string) ([]cloud.Machine, error) {
	return i.list(region, func(m cloud.Machine) bool { return slices.Contains(ids, m.ID) })
}

func (i *instance) Groups(context.Context, string, string) (out []cloud.Group, err error) {
	err = i.call(func() {
		for zone, desired := range i.desired {
			g := cloud.Group{Name: zone, Desired: desired}
			for _, other := range i.instances {
				id := other.machine.ID
				isGone := other.machine.State == cloud.Terminated && other.released
				if other.machine.Zone != zone || other.unlisted || other.ungrouped || isGone {
					continue
				}
				g.Instances = append(g.Instances, id)
				switch {
				case other.hookEnds.IsZero():
					g.InService = append(g.InService, id)
				case other.inHook():
					g.Waiting = append(g.Waiting, id)
				case other.isRetained():
					g.Retained = append(g.Retained, id)
				}
			}
			out = append(out, g)
		}
	})
	return out, err
}

// actOnHook runs an action on the instance with an ID, which must be waiting in its hook.
func (i *instance) actOnHook(id string, action func(*instance) error) error {
	refusal := errors.New("No active Lifecycle Action found")
	err := i.call(func() {
		for _, other := range i.instances {
			if other.machine.ID == id && other.inHook() {
				refusal = action(other)
			}
		}
	})
	return cmp.Or(err, refusal)
}

func (i *instance) DelayTermination(_ context.Context, _, _, id string) error {
	return i.actOnHook(id, func(other *instance) error {
		other.heartbeats++
		other.hookEnds = time.Now().Add(hookTimeout)
		return nil
	})
}

func (i *instance) AllowTermination(_ context.Context, _, _, id string) error {
	return i.actOnHook(id, func(other *instance) error {
		if other.hookFails {
			return errors.New("AccessDenied")
		}
		other.released = true
		return nil
	})
}

func (i *instance) Get(context.Context, string) (o cloud.Object, err error) {
	err = i.call(func() { o = i.object })
	return o, err
}

func (i *instance) Put(_ context.Context, _ string, o cloud.Object) error {
	refusal := cloud.ErrConflict
	err := i.call(func() {
		if o.Version == i.object.Version && !i.readOnly {
			i.writes++
			i.object, refusal = cloud.Object{Data: o.Data, Version: fmt.Sprint(i.writes)}, nil
		}
	})
	return errors.Join(err, refusal)
}

// ec2Cluster is a harness.Cluster whose nodes run on instances.
type ec2Cluster struct {
	*harness.Cluster
	aws *account
}

func onEC2(t *testing.T, test func(r ec2Cluster)) {
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		r := ec2Cluster{&harness.Cluster{Sim: sim.New(t, 1), T: t, Conns: map[*sim.Node]*client.Conn{}},
			&account{desired: map[string]int{region + "a": 1, region + "b": 1, region + "c": 1}}}
		r.WatchEpochs()
		test(r)
		for _, i := range r.aws.instances {
			i.cancel()
			if t.Failed() {
				t.Logf("%s waits for %q:\n%s", i.node.Name(), i.waiting, harness.QuietLog(i.node.Log()))
			}
		}
		r.RunFor(time.Second)
	})
}

// launch creates an instance in a zone, and runs what "helenus-agent init --ec2" runs on it, without starting the node.
func (r ec2Cluster) launch(zone string, adjust ...func(*instance)) *instance {
	return r.launchIn(region, zone, adjust...)
}

// launchIn is launch for any region. Outside the first one it runs "helenus-agent join --ec2".
func (r ec2Cluster) launchIn(in, zone string, adjust ...func(*instance)) *instance {
	index := len(r.AllNodes())
	ctx, cancel := context.WithCancel(context.Background())
	i := &instance{account: r.aws, region: in, cancel: cancel, machine: cloud.Machine{ID: fmt.Sprint("i-", index+1),
		Zone: in + zone, State: cloud.Running, Cluster: "sim", Private: netip.MustParseAddr(sim.NodeAddress(index))}}
	n, err := r.NewNode(sim.Options{Name: fmt.Sprint("n", index+1), Address: sim.NodeAddress(index), Cloud: i,
		Datacenter: helenus.Datacenter(in),
		Rack:       helenus.Rack(in + zone), Settings: sim.WithSettings(nil, "certificates", "managed",
			"server_encryption_options", "{internode_encryption: all}", "ec2_bucket", "b", "ec2_bucket_region",
			region, "ec2_contact_name", "cql.sim", "ec2_hosted_zone", "Z1")})
	if err != nil {
		r.T.Fatal(err)
	}
	i.node = n
	for _, f := range adjust {
		f(i)
	}
	r.aws.with(func() { r.aws.instances = append(r.aws.instances, i) })
	spec := r.aws.spec
	r.Go("cloud-init of "+n.Name(), func(*sim.Actor) {
		self, _ := i.Identity(ctx)
		host, err := harness.StoredHostID(n)
		newcomer := ec2.Newcomer{Cloud: i, Cluster: "sim", Self: self, MayFound: in == region, Volume: spec,
			Waiting: func(reason error) { i.with(func() { i.waiting = reason.Error() }) },
			Node: ca.Applicant{Store: harness.TrustStore(n), Host: host, Address: netip.AddrPortFrom(n.Host().Addr(),
				7000),
				Now: n.Now, Dial: n.Host().Dial}}
		entered, stopped := newcomer.Enter(ctx)
		if stopped == nil && spec != nil && entered.Inherited.ID == "" {
			_, stopped = newcomer.NewVolume(ctx, host)
		}
		if entered.Founder {
			err = errors.Join(err, ca.Found(harness.TrustStore(n), host, nil, n.Now()))
		}
		if err != nil {
			r.Errorf("%s: %v", n.Name(), err)
		}
		i.with(func() {
			i.founder = entered.Founder
			i.entered = stopped == nil
			i.result = entered
		})
	})
	return i
}

// until runs the simulation until a condition on the fake AWS holds.
func (r ec2Cluster) until(what string, condition func() bool) {
	if !r.T.Failed() && !r.RunUntil(3*time.Minute, func() (ok bool) {
		r.aws.with(func() { ok = condition() })
		return ok
	}) {
		r.Errorf("timed out waiting until %s", what)
	}
}

// start starts the node of each instance as soon as it has entered, and waits until the ring is stable.
func (r ec2Cluster) start(all ...*instance) {
	for all = slices.Clone(all); len(all) > 0 && !r.T.Failed(); {
		at := -1
		r.until("an instance has entered", func() bool {
			at = slices.IndexFunc(all, func(i *instance) bool { return i.entered })
			return at >= 0
		})
		if at >= 0 {
			r.Restart(all[at].node)
			r.Nodes = append(r.Nodes, all[at].node)
			all = slices.Delete(all, at, at+1)
		}
	}
	if r.T.Failed() {
		return
	}
	r.AwaitStable(3 * time.Minute)
	r.until("there are three voters", func() bool { return r.Agreed() && len(r.Nodes[0].State().Voters) >= 3 })
	r.RunFor(3 * time.Second)
	if s := r.Nodes[0].State(); !r.T.Failed() && len(s.Nodes) != len(r.Nodes) {
		r.Errorf("the cluster has %d members, want %d", len(s.Nodes), len(r.Nodes))
	}
}

// form boots three instances at once, and creates the table of the workload.
func (r ec2Cluster) form() (a, b, c *instance) {
	a = r.launch("a")
	b = r.launch("b")
	c = r.launch("c")
	r.start(a, b, c)
	r.Registers = sim.NewRegisters(map[helenus.Datacenter]int{region: 3})
	r.Registers.ClockSpread = r.ClockSpread
	r.Workload = &sim.Workload{Registers: r.Registers, Table: "ks.r", Keys: 12, Pause: time.Second,
		Datacenter: func(*sim.Node) helenus.Datacenter { return region }}
	r.Define("CREATE KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', '"+region+"': 3}",
		sim.WorkloadTable("ks.r"))
	return a, b, c
}

func (r ec2Cluster) terminate(i *instance) {
	r.aws.with(i.setTerminated)
	i.cancel()
	i.node.Lose()
	r.Nodes = slices.DeleteFunc(slices.Clone(r.Nodes), func(n *sim.Node) bool { return n == i.node })
}

// roll makes the group of an instance replace it, and returns the successor.
func (r ec2Cluster) roll(i *instance) *instance {
	r.aws.with(i.beginHook)
	return r.launch(strings.TrimPrefix(i.machine.Zone, region))
}

// shrink lowers the desired size of a group, which chooses the given instance.
func (r ec2Cluster) shrink(i *instance) {
	r.aws.with(func() {
		r.aws.desired[i.machine.Zone]--
		i.beginHook()
	})
}

// waits checks that an instance stays out of the cluster for a reason.
func (r ec2Cluster) waits(i *instance, reason string) {
	r.until(i.node.Name()+" waits because "+reason, func() bool { return strings.Contains(i.waiting, reason) })
	r.RunFor(20 * time.Second)
	r.until(i.node.Name()+" still waits", func() bool { return !i.entered && strings.Contains(i.waiting, reason) })
}

func (r ec2Cluster) logs(i *instance, words string) {
	r.until(i.node.Name()+" logs "+words, func() bool { return strings.Contains(i.node.Log(), words) })
}

// An instance is replaced when EC2 confirms its termination, and under no other circumstances.
func TestEC2ReplacesOnlyTerminatedInstances(t *testing.T) {
	testenv.Slow(t)
	onEC2(t, func(r ec2Cluster) {
		a, b, c := r.form()
		quorumLoad(r.Cluster, 2*time.Minute, a.node, b.node)
		r.Operate(a.node, "/certificates/rotate-ca", "{}") // which invalidates the token in the bucket
		foreign := r.launch("c", func(i *instance) { i.unlisted = true })
		ungrouped := r.launch("c", func(i *instance) { i.ungrouped = true })
		r.waits(foreign, "EC2 does not list instance")
		r.waits(ungrouped, "not in an Auto Scaling group")
		foreign.cancel()
		ungrouped.cancel()

		r.aws.with(func() { c.notices.Spot = true })
		r.logs(c, "drained: the node can be stopped")
		r.aws.with(func() { c.machine.State = "stopped" })
		c.node.Lose()
		first, elsewhere := r.launch("c"), r.launch("b")
		r.waits(first, "EC2 has not confirmed")
		r.aws.with(func() { c.unlisted = true })
		r.waits(first, "EC2 has not confirmed")
		r.aws.with(func() { c.unlisted, r.aws.down = false, true })
		r.terminate(c)
		r.waits(first, "RequestLimitExceeded")
		r.aws.with(func() { r.aws.down = false })

		// The first successor is admitted but never starts, and the second dies while it joins.
		r.until("the first successor has entered", func() bool { return first.entered })
		second := r.launch("c")
		r.waits(second, "already has 1 of 1 nodes")
		r.terminate(first)
		r.until("the second successor has entered", func() bool { return second.entered })
		r.Restart(second.node)
		r.until("it is copying", func() bool { return a.node.State().Movement != nil })
		r.terminate(second)
		r.start(r.launch("c"))
		r.waits(elsewhere, "already has 1 of 1 nodes")
		elsewhere.cancel()
		wantNoFailedRequest(r.Cluster)

		r.aws.with(func() { r.aws.down = true })
		r.StopAndWait(r.Nodes...)
		r.Workload.Nodes = r.Nodes
		r.SettleAndCheck(false) // which restarts all nodes
	})
}

// Neither a founder that dies nor the loss of all instances leads to a second cluster.
func TestEC2FoundsOneCluster(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		r.aws.desired["eu-west-1a"] = 1
		remote := r.launchIn("eu-west-1", "a")
		r.waits(remote, "has not been created yet")
		founder := r.launch("a")
		r.until("the founder is chosen", func() bool { return founder.founder })
		r.aws.with(func() { r.aws.readOnly = true })
		r.Restart(founder.node)
		b, c := r.launch("b"), r.launch("c")
		r.waits(b, "instance i-2 is creating the cluster")
		if !founder.node.Up() || founder.node.Agent().Address() != "" {
			r.Errorf("the founder must run, but not serve clients before the bucket records its cluster")
		}
		r.terminate(founder)
		r.aws.with(func() { r.aws.readOnly = false })
		a := r.launch("a")
		r.start(a, b, c, remote)

		// A deleted object is not taken for the absence of a cluster, and comes back with another token.
		var before cloud.Object
		r.aws.with(func() {
			before = r.aws.object
			r.aws.object = cloud.Object{}
			r.aws.readOnly = true
		})
		late := r.launch("a")
		partition := func(cut bool) {
			for _, member := range []*instance{a, b, c} {
				r.Network().Cut(late.node.Host(), member.node.Host(), cut)
			}
		}
		partition(true)
		r.waits(late, "may be a member, but does not respond")
		partition(false)
		r.waits(late, "not recorded in the bucket")
		r.RunFor(time.Minute)
		r.aws.with(func() { r.aws.readOnly = false })
		r.until("the object is back", func() bool {
			return r.aws.object.Version != "" && string(r.aws.object.Data) != string(before.Data)
		})

		for _, i := range []*instance{a, b, c, remote} {
			r.terminate(i)
		}
		r.waits(late, "none of its members responds")
	})
}

func TestEC2LifecycleHooks(t *testing.T) {
	testenv.Slow(t)
	onEC2(t, func(r ec2Cluster) {
		a, b, c := r.form()
		r.aws.with(func() { r.aws.desired[region+"a"] = 2 })
		extra := r.launch("a")
		r.start(extra)
		quorumLoad(r.Cluster, time.Minute, a.node)

		r.Define("CREATE KEYSPACE single WITH replication = {'class': 'NetworkTopologyStrategy', '"+region+"': 1}",
			sim.WorkloadTable("single.r"))
		// The group shrinks again, and two other groups want to replace their instances at the same time.
		r.shrink(extra)
		r.until("the surplus node is leaving", func() bool {
			n := a.node.State().Node(extra.node.HostID())
			return n != nil && n.State == placement.Leaving
		})
		successors := map[*instance]*instance{b: r.roll(b), c: r.roll(c)}
		r.until("it has left", func() bool { return extra.released && len(a.node.State().Nodes) == 3 })
		r.terminate(extra)
		r.logs(b, "keyspace single needs 1 of the replicas") // draining would destroy its only replica
		r.Define("DROP KEYSPACE single")
		for _, pair := range [][]*instance{{b, c}, {b, c}} {
			at := -1
			r.until("a node has drained", func() bool {
				at = slices.IndexFunc(pair, func(i *instance) bool { return i.released && !i.node.Lost() })
				return at >= 0
			})
			if r.T.Failed() {
				return
			}
			next, other := successors[pair[at]], pair[1-at]
			r.waits(next, "EC2 has not confirmed")
			r.until("the other one waits", func() bool { return other.node.Lost() || !other.released })
			r.terminate(pair[at])
			r.until("its successor has entered", func() bool { return next.entered })
			r.Restart(next.node)
			r.Nodes = append(r.Nodes, next.node)
		}
		r.AwaitStable(3 * time.Minute)
		wantNoFailedRequest(r.Cluster)

		r.shrink(a)
		r.logs(a, "Not enough live nodes to maintain replication factor")
		r.until("it keeps delaying", func() bool { return a.heartbeats > 1 && !a.released })
		r.Workload.Nodes = r.Nodes
		r.SettleAndCheck(false)
	})
}

// A spot notice during a replacement must not take away the voter that the replacement needs.
func TestEC2SpotNoticeWaitsForVoters(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		spot, lost, other := r.form()
		r.terminate(lost)
		next := r.launch("b")
		r.until("the successor has entered", func() bool { return next.entered })
		r.aws.with(func() { spot.notices.Spot = true })
		r.logs(spot, "needs a majority of its voters")
		r.Restart(next.node)
		r.Nodes = append(r.Nodes, next.node)
		r.logs(spot, "drained: the node can be stopped")
		r.terminate(spot)
		r.start(r.launch(strings.TrimPrefix(spot.machine.Zone, region)))

		// Without hope of a majority, the node still drains before the notice runs out.
		r.terminate(next)
		r.RunFor(harness.ConvictionTime)
		r.aws.with(func() { other.notices.Spot = true })
		r.RunFor(90 * time.Second)
		if !strings.Contains(other.node.Log(), "drained: the node can be stopped") {
			r.Errorf("the last voter has not drained")
		}
	})
}

// A node whose instance is retained returns to service and lets others go first, and the doctor reports it.
func TestEC2RetainedInstance(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		a, b, c := r.form()
		r.aws.with(func() { b.hookFails = true })
		r.aws.with(b.beginHook)
		r.logs(b, "its successor has not been launched")
		r.launch("b")
		r.logs(b, "AccessDenied")
		r.aws.with(func() { b.hookEnds = time.Now() })
		r.until("it exits", b.node.Exited)
		r.StopAndWait(b.node)
		r.Restart(b.node)
		r.logs(b, "its group has retained it")

		if found := r.Operate(a.node, "/doctor", ""); !strings.Contains(found, "--instance-id "+b.machine.ID) ||
			strings.Contains(found, "node-drained") {
			r.Errorf("findings: %s", found)
		}
		waiting := r.roll(c)
		r.until("another node has drained", func() bool { return c.released })
		r.aws.with(waiting.beginHook)
		r.until("an instance without a node has completed its hook", func() bool { return waiting.released })
	})
}
