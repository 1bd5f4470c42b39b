package cluster

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"helenus"
	"helenus/agent/admin/relay"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/members"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/network"
	"helenus/agent/network/wire"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/store"
)

// Cluster is a Member with the means to reach the other members.
type Cluster struct {
	*Member
	Generation int64 // the gossip generation
	Gossip     *gossip.Gossip
	Wire       *wire.Wire
	Relay      *relay.Relay
	Members    *members.Directory

	store      *store.Store
	memberlist bool // gossip probes with memberlist, over UDP
	streams    streamPriority
	allocator  *allocator
}

// Connect makes this process the node's current generation, and creates gossip, the wire and the member directory. They
// send nothing before their tasks run. The caller must close Relay.
func (m *Member) Connect(data *store.Store) (_ *Cluster, err error) {
	c, r := &Cluster{Member: m, store: data}, m.resources
	if err := c.Lineage.Begin(); err != nil {
		return nil, err
	}
	c.Generation, err = gossip.NextGeneration(r.FS, r.MetadataDir(), r.Now(), r.Log)
	if err != nil {
		return nil, err
	}

	seeds, _ := m.Seeds.Current()
	prober := c.prober()
	c.memberlist = prober == nil
	c.Gossip, err = gossip.New(gossip.Options{
		Self:                wire.Target{ID: m.ID(), Addr: m.Node.Broadcast},
		Generation:          c.Generation,
		Peers:               m.Peers,
		Seeds:               seeds,
		Epoch:               func() meta.Epoch { return m.Log.State().Epoch },
		OnNewerEpoch:        m.Log.NotifyEpoch,
		OnLiveness:          r.Events.LivenessChanged,
		Cluster:             func() wire.ClusterID { return m.Log.Identity().Cluster },
		Rand:                r.Rand,
		Log:                 r.Loggers.For(liveconfig.LogRing),
		Now:                 r.Now,
		PhiConvictThreshold: r.Config.PhiConvictThreshold,
		Members:             prober,
		Net:                 m.Network.Dialer,
		Key:                 m.Credentials.GossipKey(),
	})
	if err != nil {
		return nil, err
	}
	m.Network.Dialer.UseGossip(c.Gossip)
	m.Seeds.Follow(c)

	opts := m.Network.WireOptions(m.Lineage)
	opts.Locate = c.Gossip.Locate
	opts.OtherProtocol = c.Gossip.Accept
	opts.Seconds = m.Clock
	c.Wire, err = wire.New(opts)
	if err != nil {
		return nil, err
	}

	c.Relay = relay.New(c.Wire, r.Panics)
	c.Members = members.New(members.Options{Cluster: m.Log, Gossip: c.Gossip, Relay: c.Relay, Own: r.Operations})
	c.allocator = newAllocator(c)
	m.Log.UseTokenSource(c)
	return c, nil
}

// prober returns the implementation with which gossip probes its peers, or nil to use memberlist. A node that has
// internode TLS but no gossip key probes over its TLS connections, because memberlist's UDP packets would be the
// cluster's only unencrypted traffic.
func (c *Cluster) prober() gossip.Members {
	if c.resources.Members == nil && c.Credentials.GossipKey() == nil &&
		c.resources.Config.NodeTLS.Internode != config.EncryptNone {
		return gossip.NewProbes(uint64(c.Generation))
	}
	return c.resources.Members
}

// SeedsChanged implements internode.SeedFollower.
func (c *Cluster) SeedsChanged(addresses []helenus.Endpoint, unresolved []string) {
	c.Gossip.SetSeeds(addresses)
	c.Log.SetSeeds(addresses, unresolved)
}

// HasSilentSeed implements internode.SeedFollower.
func (c *Cluster) HasSilentSeed() bool { return c.Gossip.HasSilentSeed() }

// ReloadSeeds reads the seed list from the configuration file again.
func (c *Cluster) ReloadSeeds() error {
	if c.resources.Reload == nil {
		return errors.New("this node was started without a configuration file")
	}
	loaded, err := c.resources.Reload()
	if err != nil {
		return err
	}
	return c.Seeds.Set(loaded.Config.Seeds)
}

// Verbs returns the requests that the cluster's subsystems serve for other nodes.
func (c *Cluster) Verbs() []wire.Verb {
	return slices.Concat(c.Log.Verbs(), c.Lineage.Verbs(), c.Clock.Verbs(), c.Gossip.Verbs(), c.Relay.Verbs(),
		[]wire.Verb{c.allocator.verb()})
}

// Listen binds the node's ports.
func (c *Cluster) Listen(ctx context.Context) (network.Ports, error) {
	return c.Network.Listen(ctx, c.memberlist)
}

// Tasks returns the loops that keep this node in the cluster until their context is done. The first runs the wire.
func (c *Cluster) Tasks(ports network.Ports) []func(context.Context) error {
	return []func(context.Context) error{
		func(ctx context.Context) error { return c.runWire(ctx, ports.Peers) },
		func(ctx context.Context) error { return c.Lineage.Run(ctx, checkpointed{c.Wire, c}) },
		func(ctx context.Context) error { return c.Log.Run(ctx, c.Wire, c.Gossip) },
		func(ctx context.Context) error { return c.Gossip.Run(ctx, c.Wire, ports.Packets) },
		func(ctx context.Context) error { return c.Clock.Run(ctx, c.Wire, c.Peers) },
		func(ctx context.Context) error { return c.Snitch.Watch(ctx, c.resources.Log) },
		c.Seeds.Run,
		c.Credentials.FollowHostNames,
		c.allocator.run,
	}
}

// runWire serves other nodes until ctx is done or this node turns out to be stale. A stale node drops all its
// connections at once, including those to peers that have not noticed yet.
func (c *Cluster) runWire(ctx context.Context, ln net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-c.Lineage.Stale():
			cancel()
		case <-ctx.Done():
		}
	}()
	return errors.Join(c.Wire.Run(ctx, ln), c.Lineage.Err())
}

// leaveTimeout bounds how long a stopping node waits for its peers to learn that it is going down.
const leaveTimeout = 2 * time.Second

// Leave tells peers that this node is going down, so that they need not wait for the failure detector, and finishes the
// requests that they have already sent.
func (c *Cluster) Leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	c.Gossip.Leave(ctx)
	c.Wire.Drain(ctx)
	_ = c.Lineage.Checkpoint(ctx, checkpointed{c.Wire, c}) // Close reports a file that cannot be written
}

// checkpointed implements lineage.Node.
type checkpointed struct {
	wire.Caller
	cluster *Cluster
}

// Live implements lineage.Node.
func (c checkpointed) Live() []wire.Target {
	return slices.DeleteFunc(c.cluster.Peers(), func(t wire.Target) bool { return !c.cluster.Gossip.Alive(t.ID) })
}

// Changes implements lineage.Node.
func (c checkpointed) Changes() uint64 {
	return c.cluster.store.LogStats().Appends + uint64(c.cluster.Log.State().Epoch)
}

// WitnessLog implements lineage.Node.
func (c checkpointed) WitnessLog() error { return c.cluster.store.WitnessLog() }

// Depart is the last step of a decommission: the node erases its key and gives up its access to the cluster. It stops
// its periodic requests first, each of which the members would refuse with a warning.
func (c *Cluster) Depart(ctx context.Context) error {
	c.departed.Store(true)
	c.Gossip.Stop(ctx)
	erase := c.Credentials.Erase()
	return errors.Join(erase, c.Log.Depart(ctx, erase == nil))
}

// ThrottleStream blocks until bytes may be streamed to a node. Streams to the replacement of a dead node have priority.
func (c *Cluster) ThrottleStream(ctx context.Context, to helenus.HostID, bytes int64) error {
	s := c.Log.State()
	n := s.Node(to)
	isRemote := n != nil && n.Datacenter != c.Node.Datacenter
	isUrgent := n != nil && s.Replaced(n) != nil
	return c.streams.pass(ctx, isUrgent, func() error {
		if err := c.resources.Settings.ThrottleStream(ctx, isRemote, bytes); err != nil {
			return err
		}
		return c.resources.Scheduler.PaceDisk(ctx, elastic.Streaming, bytes)
	})
}
