// Package health watches the condition of a node, acts on failures and advertises the result through gossip.
//
// The Monitor applies disk_failure_policy and commit_failure_policy, enforces the storage guardrails, stops serving
// clients while the node cannot connect to its peers or stays behind their metadata, and tells repair when the node is
// overloaded.
package health

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/slowness"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/vfs"
	"helenus/store"
)

// Signal wakes a Monitor. It is a separate value because the subsystems that raise it are created before the Monitor.
type Signal chan struct{}

// NewSignal returns a Signal that has not been raised.
func NewSignal() Signal { return make(Signal, 1) }

// Raise makes the Monitor check the node again. It never blocks.
func (s Signal) Raise() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Metadata is the metadata that this node has applied; see catalog.Catalog.
type Metadata interface {
	meta.Source
	Failure() error
	CheckCurrent() error
}

// SetAside is the data of the node that this one replaces on the same machine; see offline.SetAside.
type SetAside interface {
	// Waiting returns why it is not deleted although a stream needs its space, or nil.
	Waiting() error
	// Scan reads the directories for Notice.
	Scan()
	// Notice returns the advice of ctl status about the data, or "". It reads no disk.
	Notice() string
}

// Options configure a Monitor.
type Options struct {
	Node     meta.Node // this node's location and addresses
	States   Metadata
	Signal   Signal
	Settings *liveconfig.Settings
	Service  *lifecycle.Service
	Cluster  *metalog.Log
	Gossip   *gossip.Gossip
	Wire     *wire.Wire
	Store    *store.Store
	Disks    *vfs.Watch
	Coord    *coord.Coordinator
	Stream   *stream.Stream
	Mover    *movement.Mover
	SetAside SetAside
	Slowness *slowness.Watcher
	Events   interface{ Record(report.Event) }
	Contact  *Contact // nil if the node always trusts its roles
	Log      *slog.Logger
}

// Monitor watches one node. It is safe for concurrent use.
type Monitor struct {
	opts      Options
	reported  atomic.Bool  // a problem has been advertised since startup, so its end must be advertised too
	diskUsage atomic.Value // the last gossip.DiskUsage measured
	noticed   atomic.Bool  // like reported, for a notice
	unlisted  atomic.Value // the last recovery.UnlistedNotice
	fill      atomic.Pointer[measuredFill]
	backlog   backlog
	blocked   blockedMembers
}

// New returns a Monitor.
func New(opts Options) *Monitor { return &Monitor{opts: opts} }

// advertisePeriod is how often the load and the disk usage are refreshed in gossip.
const advertisePeriod = time.Minute

// Advertiser returns the job that keeps this node's gossip state current.
func (m *Monitor) Advertiser() job.Controller {
	return job.Controller{
		Kind:     "advertise",
		Interval: advertisePeriod,
		OnNode: func(context.Context, *meta.State) error {
			m.scanForNotice()
			m.Advertise()

			// This comes last, because it waits for the disks, and other nodes must hear of a disk that hangs.
			if m.measureFill() {
				m.Advertise()
			}
			return nil
		},
	}
}

// Advertise updates this node's gossip state: load, schema version, status and problems.
func (m *Monitor) Advertise() {
	state := m.opts.States.State()
	trouble := m.diskTrouble()
	notice := m.advertisedNotice() // second, so that a loss which is being accepted is in at least one of the two
	config := m.opts.Settings.Config()
	own := gossip.LocalState{
		LoadBytes:  m.LoadBytes(),
		Schema:     state.SchemaVersion(),
		Datacenter: m.opts.Node.Datacenter,
		Rack:       m.opts.Node.Rack,
		Release:    m.opts.Node.Release,
		RPCReady:   m.opts.Service.Address() != "",
		Native:     m.opts.Node.Native,
		Trouble:    m.advertisedTrouble(trouble),
		Impaired:   trouble.impairs(),
		Notice:     notice,
		DiskUsage:  m.measureDisk(),
		DiskFill:   m.advertisedFill(),
		Applied:    state.Epoch,
		Vitals:     m.opts.Slowness.Text(),
		Version:    helenus.Version,
		Admin:      net.JoinHostPort(config.AdminAddress, strconv.Itoa(config.AdminPort)),
	}
	if config.MetricsAddress != "" {
		own.Metrics = net.JoinHostPort(config.MetricsAddress, strconv.Itoa(config.MetricsPort))
	}
	if n := state.Node(m.opts.Cluster.Self()); n != nil {
		own.Status = gossipStatus(n.State) + "," + state.Partitioner.Format(n.Tokens[0])
	}
	m.opts.Gossip.Set(own)
}

// WatchSpeed measures the node and advertises the result, until ctx is done. It is not part of the Advertiser, which
// waits for the disks.
func (m *Monitor) WatchSpeed(ctx context.Context) error {
	wasSlow := false
	for pause.For(ctx, slowness.Window) {
		m.opts.Slowness.Sample()
		m.Advertise()
		wasSlow = m.noteSlowness(wasSlow)
	}
	return nil
}

// noteSlowness reports whether this node is slow, and records an event if that has changed. The doctor's finding clears
// with the episode, so nothing else would explain it afterwards.
func (m *Monitor) noteSlowness(wasSlow bool) bool {
	slow := m.opts.Slowness.Judge()[m.opts.Cluster.Self()].Slow
	address := m.opts.Cluster.State().NameOf(m.opts.Node.Broadcast)

	switch {
	case len(slow) > 0 && !wasSlow:
		m.opts.Events.Record(report.Event{Kind: report.NodeEvent, Warning: true,
			Text: fmt.Sprintf("The %s of %s is slow: %s", slow[0].Resource, address, slow[0].Evidence)})
	case len(slow) == 0 && wasSlow:
		m.opts.Events.Record(report.Event{Kind: report.NodeEvent, Text: address + " is no longer slow"})
	}
	return len(slow) > 0
}

// Slowness returns the Watcher of the node.
func (m *Monitor) Slowness() *slowness.Watcher { return m.opts.Slowness }

// Announce implements lifecycle.Advertiser.
func (m *Monitor) Announce() {
	m.Advertise()
	m.opts.Gossip.Announce()
}

// gossipStatus returns Cassandra's STATUS value for a member's state.
func gossipStatus(s ring.NodeState) string {
	return map[ring.NodeState]string{
		ring.Normal:  "NORMAL",
		ring.Joining: "BOOT",
		ring.Leaving: "LEAVING",
		ring.Moving:  "MOVING",
	}[s]
}

// LoadBytes returns the size of this node's data on disk. As in Cassandra it includes system data, so it is never zero,
// which monitoring tools would treat as an error.
func (m *Monitor) LoadBytes() int64 { return m.opts.Store.LoadBytes() + m.opts.Cluster.DiskBytes() }

// UncompressedLoadBytes returns what LoadBytes would be without compression.
func (m *Monitor) UncompressedLoadBytes() int64 {
	return m.opts.Store.UncompressedBytes() + m.opts.Cluster.DiskBytes()
}

// LoadOf returns the load that a node last advertised, if it is known.
func (m *Monitor) LoadOf(id helenus.HostID) (int64, bool) {
	if id == m.opts.Cluster.Self() {
		return m.LoadBytes(), true
	}
	if e := m.opts.Gossip.Snapshot().Endpoint(id); e != nil {
		return e.LoadBytes()
	}
	return 0, false
}

// The node is too busy for repair if its compaction backlog exceeds compactionsMax, or if its recent p99 latency is
// above slowMin and more than slowerMax times the p99 since startup.
const (
	compactionsMax = 32
	slowerMax      = 4
	slowMin        = 20 * time.Millisecond
	requestsMin    = 1000 // minimum requests in the last five minutes for a reliable p99
)

// backlog remembers the node's number of pending compactions for backlogReuse. Counting them visits every table, and a
// repair asks before it hashes each table, so its cost would otherwise be quadratic in the number of tables.
type backlog struct {
	mu lock.Mutex // guards the fields below; held while counting
	n  int
	at time.Time
}

const backlogReuse = time.Second

func (b *backlog) get(count func() map[*schema.Table]int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.at) >= backlogReuse {
		b.n = 0
		for _, n := range count() {
			b.n += n
		}
		b.at = time.Now()
	}
	return b.n
}

// CheckLoad returns why a repair would hurt this node's clients now, or nil if it would not.
func (m *Monitor) CheckLoad() error {
	if pending := m.backlog.get(m.opts.Store.Compactor.Pending); pending > compactionsMax {
		return fmt.Errorf("%d compactions are pending", pending)
	}
	l := &m.opts.Coord.Stats().Latencies
	for _, one := range []struct {
		what string
		of   *metrics.Recent
	}{{"reads", &l.Reads}, {"writes", &l.Writes}} {
		lately := one.of.Window()
		ever := one.of.Snapshot()
		now := time.Duration(lately.Percentile(0.99))
		if lately.Count >= requestsMin && now > slowMin && now > slowerMax*time.Duration(ever.Percentile(0.99)) {
			return fmt.Errorf("%s take %s (p99)", one.what, now.Round(time.Millisecond))
		}
	}
	return nil
}
