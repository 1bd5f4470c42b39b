package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

// Net opens memberlist's TCP connections.
type Net interface {
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// swim implements Members with memberlist (SWIM with Lifeguard). Node names are host ids, and names that are not in the
// metadata are refused.
type swim struct {
	self wire.Target
	net  Net
	key  func() []byte
	keys *memberlist.Keyring // nil without a key
	log  *slog.Logger
	rng  *rand.Rand // used only by Run's goroutine

	mu      checked.Mutex // guards what follows
	members []wire.Target
	byName  map[string]helenus.HostID
	port    *port // nil while Run does not run
	reports Reports
	epoch   meta.Epoch
	queue   *memberlist.TransmitLimitedQueue // nil while Run does not run
}

func newMemberlist(o *Options) (*swim, error) {
	if o.Net == nil {
		return nil, errors.New("gossip: memberlist needs a network")
	}
	var keys *memberlist.Keyring
	if o.Key != nil {
		err := checkKey(o.Key())
		if err == nil {
			keys, err = memberlist.NewKeyring(nil, o.Key())
		}
		if err != nil {
			return nil, fmt.Errorf("gossip: %w", err)
		}
	}
	var seed [8]byte
	o.Rand(seed[:])
	return &swim{self: o.Self, net: o.Net, key: o.Key, keys: keys, log: o.Log, byName: map[string]helenus.HostID{},
		rng: rand.New(rand.NewPCG(binary.BigEndian.Uint64(seed[:]), 0))}, nil
}

// joinInterval is the time between attempts to reach a member that memberlist does not know. memberlist forgets nodes
// that have been dead for a long time, but they can come back, for example when a network partition heals.
const joinInterval = 10 * time.Second

// Run implements Members.
func (s *swim) Run(ctx context.Context, env MembersEnv) error {
	t := newPort(s.net, env.Packets, s.self.Addr)
	// Shut the transport down first, so that an attempt to join does not delay the exit.
	stop := context.AfterFunc(ctx, func() { _ = t.Shutdown() }) // the socket is no longer needed
	defer stop()
	s.mu.Lock()
	s.reports, s.port = env.Reports, t
	s.mu.Unlock()
	list, err := memberlist.Create(s.config(env.Cluster, t))
	if err != nil {
		return errors.Join(fmt.Errorf("gossip: start memberlist: %w", err), t.Shutdown())
	}
	s.mu.Lock()
	s.queue = &memberlist.TransmitLimitedQueue{NumNodes: s.size, RetransmitMult: retransmits}
	epoch := s.epoch
	s.epoch = 0
	s.mu.Unlock()
	s.Spread(epoch)
	s.joinUntilDone(ctx, list)
	s.mu.Lock()
	s.queue, s.port = nil, nil
	s.mu.Unlock()
	if err := list.Shutdown(); err != nil {
		return fmt.Errorf("gossip: stop memberlist: %w", err)
	}
	return nil
}

// size returns the cluster size, which determines how often a broadcast is retransmitted.
func (s *swim) size() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.members) + 1
}

// retransmits is memberlist's retransmit multiplier: each broadcast is sent retransmits * log(cluster size) times.
const retransmits = 4

func (s *swim) config(cluster wire.ClusterID, t *port) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = s.self.ID.String()
	c.Label = cluster.String()
	c.Transport = t
	c.BindPort, c.AdvertisePort = int(s.self.Addr.Port()), int(s.self.Addr.Port())
	c.Keyring = s.keys
	c.RetransmitMult = retransmits
	// Disable compression. memberlist would decompress input before it knows the sender, which invites abuse, and
	// packets this small gain little from it.
	c.EnableCompression = false
	c.DeadNodeReclaimTime = time.Second // a node may come back at another address
	c.TCPTimeout = 2 * time.Second
	c.Delegate = (*delegate)(s)
	c.Events = (*delegate)(s)
	c.Alive = (*delegate)(s)
	c.Ping = (*delegate)(s)
	// memberlist's log is for debugging. This package logs what operators need.
	c.Logger = slog.NewLogLogger(s.log.Handler(), slog.LevelDebug)
	return c
}

// joinUntilDone periodically joins a member that memberlist does not know, until ctx ends.
func (s *swim) joinUntilDone(ctx context.Context, list *memberlist.Memberlist) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		if s.keys != nil {
			stepTowards(s.keys, s.key())
		}
		wait := joinInterval
		if to, ok := s.unknownMember(list.Members()); ok {
			n, _ := list.Join([]string{to.ID.String() + "/" + to.Addr.String()}) // its error was logged
			if n == 0 && list.NumMembers() == 1 {
				wait = interval // alone: the others may just be starting
			}
		}
		timer.Reset(wait)
	}
}

// stepTowards takes one step of a key rotation: it first accepts the new key, then encrypts with it, and finally stops
// accepting the others. The steps are joinInterval apart, which gives the other nodes time to take the previous one.
// A node that falls behind only fails some probes, and failed probes alone never mark a node down.
func stepTowards(ring *memberlist.Keyring, key []byte) {
	// The calls cannot fail: the key has a valid size, and the primary key is never removed.
	switch all := slices.Clone(ring.GetKeys()); {
	case !slices.ContainsFunc(all, func(k []byte) bool { return bytes.Equal(k, key) }):
		_ = ring.AddKey(key)
	case !bytes.Equal(ring.GetPrimaryKey(), key):
		_ = ring.UseKey(key)
	default:
		for _, old := range slices.Backward(all[1:]) { // RemoveKey would shift later keys under its readers
			_ = ring.RemoveKey(old)
		}
	}
}

// unknownMember returns a random member that is not in memberlist's list.
func (s *swim) unknownMember(list []*memberlist.Node) (wire.Target, bool) {
	met := make(map[string]bool, len(list))
	for _, n := range list {
		met[n.Name] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var unknown []wire.Target
	for _, m := range s.members {
		if !met[m.ID.String()] {
			unknown = append(unknown, m)
		}
	}
	if len(unknown) == 0 {
		return wire.Target{}, false
	}
	return unknown[s.rng.IntN(len(unknown))], true
}

// SetMembers implements Members.
func (s *swim) SetMembers(members []wire.Target) {
	byName := make(map[string]helenus.HostID, len(members))
	for _, m := range members {
		byName[m.ID.String()] = m.ID
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members, s.byName = members, byName
}

// Spread implements Members. A node broadcasts only its own epoch and never relays another node's, so a forged epoch
// travels only one hop.
func (s *swim) Spread(e meta.Epoch) {
	s.mu.Lock()
	if e <= s.epoch {
		s.mu.Unlock()
		return
	}
	s.epoch = e
	queue := s.queue
	s.mu.Unlock()
	if queue != nil {
		queue.QueueBroadcast(epochBroadcast(s.encodeEpoch(e)))
	}
}

// Accept implements Members.
func (s *swim) Accept(first byte, nc net.Conn) bool {
	s.mu.Lock()
	t := s.port
	s.mu.Unlock()
	if first != firstMemberlist {
		return false
	}
	if t == nil { // not in a cluster yet; the peer will retry
		_ = nc.Close()
		return true
	}
	return t.accept(nc)
}

// encodeEpoch encodes the only kind of broadcast message: an epoch, followed by the id of the host that has it.
func (s *swim) encodeEpoch(e meta.Epoch) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(e)), s.self.ID[:]...)
}

// epochMessageBytes is the length of a message from encodeEpoch.
const epochMessageBytes = 8 + 16

// epochBroadcast is a queued message from encodeEpoch. A newer one replaces it in the queue.
type epochBroadcast []byte

// Name implements memberlist.NamedBroadcast.
func (epochBroadcast) Name() string { return "epoch" }

// Invalidates implements memberlist.Broadcast.
func (epochBroadcast) Invalidates(memberlist.Broadcast) bool { return true }

// Message implements memberlist.Broadcast.
func (b epochBroadcast) Message() []byte { return b }

// Finished implements memberlist.Broadcast.
func (epochBroadcast) Finished() {}

// delegate implements memberlist's callbacks. They run under memberlist's locks, so they must not block or call into
// it.
type delegate swim

func (d *delegate) find(name string) (helenus.HostID, Reports, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	id, ok := d.byName[name]
	return id, d.reports, ok
}

// NotifyAlive refuses nodes that are not in the metadata.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	if _, _, ok := d.find(n.Name); !ok && n.Name != d.self.ID.String() {
		return fmt.Errorf("%.64q is not a member of the cluster", n.Name)
	}
	return nil
}

func (d *delegate) NotifyJoin(n *memberlist.Node)   { d.report(n, false) }
func (d *delegate) NotifyLeave(n *memberlist.Node)  { d.report(n, true) }
func (d *delegate) NotifyUpdate(n *memberlist.Node) {}

func (d *delegate) report(n *memberlist.Node, failed bool) {
	if id, reports, ok := d.find(n.Name); ok {
		reports.Failed(id, failed)
	}
}

func (d *delegate) AckPayload() []byte { return nil }

func (d *delegate) NotifyPingComplete(n *memberlist.Node, trip time.Duration, _ []byte) {
	if id, reports, ok := d.find(n.Name); ok {
		reports.RoundTrip(id, trip)
	}
}

func (d *delegate) NodeMeta(int) []byte { return nil }

func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	d.mu.Lock()
	queue := d.queue
	d.mu.Unlock()
	if queue == nil {
		return nil
	}
	return queue.GetBroadcasts(overhead, limit)
}

func (d *delegate) LocalState(bool) []byte {
	d.mu.Lock()
	e := d.epoch
	d.mu.Unlock()
	return (*swim)(d).encodeEpoch(e)
}

func (d *delegate) MergeRemoteState(b []byte, _ bool) { d.NotifyMsg(b) }

func (d *delegate) NotifyMsg(b []byte) {
	if len(b) != epochMessageBytes {
		return
	}
	var from helenus.HostID
	copy(from[:], b[8:])
	d.mu.Lock()
	reports := d.reports
	d.mu.Unlock()
	reports.Epoch(from, meta.Epoch(binary.BigEndian.Uint64(b)))
}
