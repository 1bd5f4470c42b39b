package sim

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent"
	"helenus/agent/cluster/ec2"
	"helenus/agent/cluster/gossip"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/recovery/offline"
	"helenus/internal/budget"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/stall"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
)

// Node is a simulated machine with a disk and a network host, on which an agent can be started, crashed and restarted.
type Node struct {
	// Options may be changed while the node is down. Call Reconfigure after a change of its settings or seeds.
	Options Options
	// FailsOnly, if not empty, limits FailDisk to the operations that mention it.
	FailsOnly string
	// MayBeStale must be set if the disk was cloned or rolled back, so that the node may refuse to start.
	MayBeStale bool
	// OnDiskOp, if not nil, is called by the scheduler before each disk operation.
	OnDiskOp func(vfstest.Op)

	sim    *Sim
	name   string
	cfg    configuration
	host   *Host
	disk   *vfstest.Mem
	skew   atomic.Int64                // offset of the clock for write timestamps, as a time.Duration
	stalls atomic.Pointer[stall.Meter] // of the current incarnation
	// unscheduled is Options.Unscheduled.
	unscheduled bool
	// The following fields describe disk faults. Only the scheduler uses them.
	diskDelay  time.Duration
	diskHolds  []string // writes block if the file name contains one of these
	holdsReads bool     // so do the other operations
	diskError  error    // returned by the next diskFails mutating operations
	diskFails  int
	// unreadable, if set, is a part of the names of the files whose reads fail; see FailReads.
	unreadable atomic.Pointer[string]
	capacity   int64 // capacity before SetDiskFull; 0 if the disk is not full
	filled     bool  // the disk has been full at some point, so a start may fail for lack of space
	lost       bool
	// requestedLife is the number of the last incarnation that Sim.Restart was asked for.
	requestedLife int
	tampered      atomic.Bool // see Tamper

	rand  *lockedRand
	log   lockedText
	life  *Incarnation // the current incarnation; nil before the first Start
	lives []*Incarnation
}

// Incarnation is one run of the agent process on a node, from Start until it stops or crashes.
type Incarnation struct {
	node *Node
	// dead is set when the process has crashed. Its goroutines cannot be killed and keep running, but they can no
	// longer reach the node's disk or the network.
	dead    atomic.Bool
	files   openFiles
	ended   chan error    // receives the result of Run
	gone    chan struct{} // closed when the agent is closed
	metrics *metrics.Registry
	cancel  context.CancelFunc

	mu    sync.Mutex // guards the fields below
	agent *agent.Agent
	over  bool // stop has been called
}

// Options change a node's settings before it starts.
type Options struct {
	Name string // name in the trace; default "n"
	// Address defaults to the next address in 10.0.0.0/16, or to 127.0.0.1 for an unscheduled node.
	Address  string
	Seeds    []string // addresses; without any the node founds its own cluster
	Settings map[string]string
	// Datacenter and Rack; "" for datacenter1 and rack1.
	Datacenter   helenus.Datacenter
	Rack         helenus.Rack
	Files        map[string]string // files in the configuration directory, by name
	Disk         *vfstest.Mem      // default: an empty disk
	Skew         time.Duration     // offset of the node's clock
	FeatureLevel meta.Level        // see agent.Env
	Cloud        ec2.Cloud         // see agent.Env
	// Unscheduled runs the node on a private network without the scheduler. Use it to inspect a disk rather than to
	// test the node.
	Unscheduled bool
	// Thresholds are those of the agent, except that StreamUnitBytes defaults to DefaultStreamUnitBytes.
	Thresholds platform.Thresholds
}

// DefaultStreamUnitBytes is small, so that the tests of data movement stream in several units.
const DefaultStreamUnitBytes = 64 << 10

// DefaultSettings returns the default settings of a simulated node. The limits are tiny, so that even a short test
// causes flushes, compactions and cache evictions.
func DefaultSettings(address string, seeds []string) map[string]string {
	s := map[string]string{
		"cluster_name":                   "sim",
		"num_tokens":                     "1",
		"listen_address":                 address,
		"rpc_address":                    address,
		"broadcast_address":              address,
		"broadcast_rpc_address":          address,
		"data_file_directories":          "/data",
		"commitlog_directory":            "/log",
		"commitlog_segment_size":         "32KiB",
		"commitlog_total_space":          "96KiB",
		"commitlog_sync_group_window":    "1ms",
		"memtable_heap_space":            "640KiB",
		"file_cache_size":                "512KiB",
		"memory_limit":                   "64MiB",
		"concurrent_reads":               "2",
		"prepared_statements_cache_size": "64KiB",
		"batch_size_fail_threshold":      "64KiB",
		"min_free_space_per_drive":       "64KiB",
		"doctor_interval":                "0s",
	}
	if len(seeds) > 0 {
		s["seed_provider"] = strings.Join(seeds, ",")
	}
	return s
}

// NewNode creates a node without starting it.
func (s *Sim) NewNode(o Options) (*Node, error) {
	if o.Name == "" {
		o.Name = "n"
	}
	if o.Address == "" {
		o.Address = fmt.Sprintf("10.0.%d.%d", (len(s.nodes)+1)>>8, (len(s.nodes)+1)&255)
		if o.Unscheduled {
			o.Address = "127.0.0.1"
		}
	}
	cfg, err := o.config()
	if err != nil {
		return nil, err
	}
	if o.Disk == nil {
		o.Disk = vfstest.NewMem()
	}
	n := &Node{
		sim:         s,
		name:        o.Name,
		Options:     o,
		cfg:         cfg,
		disk:        o.Disk,
		unscheduled: o.Unscheduled,
		diskDelay:   diskDelay,
		rand:        &lockedRand{r: SeededRand(s.seed, "node "+o.Name)},
	}
	n.SetSkew(o.Skew)
	network := s.net
	if o.Unscheduled {
		network = newNetwork(s)
		network.unscheduled = true
	}
	n.host, err = network.add(o.Name, o.Address)
	if err != nil {
		return nil, err
	}
	if !o.Unscheduled {
		s.nodes = append(s.nodes, n)
	}
	return n, nil
}

// configuration is a node's settings and the source of each.
type configuration struct {
	config.Config
	origins []config.Origin
}

func (o *Options) config() (configuration, error) {
	flags := DefaultSettings(o.Address, o.Seeds)
	if o.Datacenter != "" {
		flags["endpoint_snitch"] = "GossipingPropertyFileSnitch"
	}
	for k, v := range o.Settings {
		flags[k] = v
	}
	loaded, err := config.Load(config.Sources{Flags: flags})
	if err != nil {
		return configuration{}, err
	}
	return configuration{loaded.Config, loaded.Origins}, nil
}

// Config returns the configuration with which the node starts.
func (n *Node) Config() *config.Config { return &n.cfg.Config }

// Reconfigure derives the node's configuration from its Options again. It takes effect at the next start or reload.
func (n *Node) Reconfigure() (err error) {
	n.cfg, err = n.Options.config()
	return err
}

// Readdress moves stopped nodes to new IP addresses: nodes[i] gets addresses[i]. It also replaces the seeds of each of
// those nodes.
func (s *Sim) Readdress(nodes []*Node, addresses, seeds []string) error {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for _, n := range nodes {
		delete(s.net.byIP, n.host.addr)
	}
	for i, n := range nodes {
		addr, err := netip.ParseAddr(addresses[i])
		if err != nil || s.net.byIP[addr] != nil {
			return fmt.Errorf("sim: %s cannot have address %s", n.name, addresses[i])
		}
		n.host.addr, s.net.byIP[addr] = addr, n.host
		n.Options.Address, n.Options.Seeds = addresses[i], seeds
		if err := n.Reconfigure(); err != nil {
			return err
		}
	}
	return nil
}

// resolve looks up a host name registered with SetName.
func (s *Sim) resolve(_ context.Context, host string) ([]netip.Addr, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if h := s.net.dns[host]; h != nil {
		return []netip.Addr{h.addr}, nil
	}
	return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
}

// SetName makes a host name resolve to a node, or removes the name if n is nil.
func (s *Sim) SetName(name string, n *Node) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	delete(s.net.dns, name)
	if n != nil {
		s.net.dns[name] = n.host
	}
}

// diskDelay is the maximum latency of an operation on a healthy disk.
const diskDelay = 400 * time.Microsecond

// ErrCrashed is returned by a Start that was interrupted by a crash.
var ErrCrashed = errors.New("sim: the power was cut")

// Start creates an agent from the node's disk and runs it in the background. Its disk operations block until the
// scheduler runs them, so Start must be called from an actor and not from the test's goroutine. This does not apply to
// an unscheduled node.
func (n *Node) Start() error {
	ctx, l, env := n.beginProcess()
	a, err := agent.New(n.cfg.Config, env)
	if err == nil && l.dead.Load() {
		err = errors.Join(ErrCrashed, a.Close())
	}
	if err != nil {
		l.cancel()
		close(l.gone)
		return err
	}
	l.mu.Lock()
	l.agent = a
	l.mu.Unlock()
	go func() { l.ended <- a.Run(ctx) }()
	return nil
}

// Recover runs helenus-agent recover on the node, and returns its output. Call it from an actor. Unless the node is
// running, the command is a process of its own, which a crash can interrupt.
func (n *Node) Recover(q offline.Request) (string, error) {
	var out strings.Builder
	q.Out = &out
	q.Command = "helenus-agent recover"
	if n.Alive() {
		return "", agent.Recover(context.Background(), n.cfg.Config, platform.Env{FS: n.disk}, q)
	}
	if q.Action != "" {
		n.Tamper()
	}

	ctx, l, env := n.beginProcess()
	err := agent.Recover(ctx, n.cfg.Config, env, q)
	l.cancel()
	close(l.gone)
	return out.String(), err
}

// beginProcess creates the node's next incarnation, and returns its context and its surroundings.
func (n *Node) beginProcess() (context.Context, *Incarnation, platform.Env) {
	n.forgetStoppedAgents()
	ctx, cancel := context.WithCancel(context.Background())
	l := &Incarnation{node: n, ended: make(chan error, 1), gone: make(chan struct{}), metrics: metrics.New(),
		cancel: cancel}
	n.life = l
	n.lives = append(n.lives, l)
	n.stalls.Store(stall.NewMeter())

	thresholds := n.Options.Thresholds
	thresholds.StreamUnitBytes = cmp.Or(thresholds.StreamUnitBytes, DefaultStreamUnitBytes)
	var observer platform.Observer
	if !n.unscheduled {
		observer = l
	}

	return ctx, l, platform.Env{
		Origins:      n.cfg.origins,
		Reload:       n.reload,
		FS:           l.files.watch(l.fs(n.disk)),
		Net:          n.host.begin(),
		Now:          n.Now,
		Rand:         n.rand.fill,
		FeatureLevel: n.Options.FeatureLevel,
		Thresholds:   thresholds,
		Observer:     observer,
		Cloud:        n.Options.Cloud,
		OpenBucket:   l.openBucket,
		Log:          slog.New(slog.NewTextHandler(&n.log, nil)),
		Metrics:      l.metrics,
		Stalls:       n.stalls.Load(),
		Build:        "sim",
		ReadFile:     n.readFile,
		Resolve:      n.sim.resolve,
		Members: gossip.NewProbes(SeededRand(n.sim.seed,
			fmt.Sprintf("members %s %d", n.name, len(n.lives))).Uint64()),
	}
}

// forgetStoppedAgents lets the memory of earlier incarnations be collected, which matters after a hundred restarts.
func (n *Node) forgetStoppedAgents() {
	for _, l := range n.lives {
		if n.unscheduled || l == n.life || !l.Stopped() {
			continue
		}
		l.checkCounters()
		l.metrics = metrics.New() // its gauges refer to the agent
		l.mu.Lock()
		l.agent = nil
		l.mu.Unlock()
	}
}

// reload returns the configuration with which the node would start now.
func (n *Node) reload() (*config.Loaded, error) {
	return &config.Loaded{Config: n.cfg.Config, Origins: n.cfg.origins}, nil
}

// readFile serves the files of the configuration directory.
func (n *Node) readFile(name string) ([]byte, error) {
	if text, ok := n.Options.Files[name]; ok {
		return []byte(text), nil
	}
	if n.Options.Datacenter == "" || name != "cassandra-rackdc.properties" {
		return nil, fs.ErrNotExist
	}
	return fmt.Appendf(nil, "dc=%s\nrack=%s\n", n.Options.Datacenter, n.Options.Rack), nil
}

// State returns the node's cluster metadata, or nil if it is down.
func (n *Node) State() *meta.State {
	if !n.Up() {
		return nil
	}
	return n.life.agent.State()
}

// fs wraps the disk so that each operation blocks until the scheduler runs it as an event. That is also where disk
// faults are injected.
func (l *Incarnation) fs(disk *vfstest.Mem) vfs.FS {
	n := l.node
	if n.unscheduled {
		return disk
	}
	return vfstest.NewFaulty(disk, func(op vfstest.Op) (fault vfstest.Fault) {
		if part := n.unreadable.Load(); part != nil && op.Kind == vfstest.OpRead && strings.Contains(op.Name, *part) {
			fault.Err = syscall.EIO
			return fault
		}
		if l.dead.Load() || (!op.Mutates() && n.sim.instantReads.Load()) {
			return fault
		}
		n.sim.wait(&event{name: n.name + " " + op.String(), owner: l,
			delay:   func(r *rand.Rand) time.Duration { return 1 + time.Duration(r.Int64N(int64(n.diskDelay))) },
			blocked: func() bool { return n.Paused() || n.holds(op) },
			do: func() {
				if n.OnDiskOp != nil {
					n.OnDiskOp(op)
				}
				fault.Err = n.diskFault(op)
			},
		})
		return fault
	})
}

// stop shuts the agent down and then closes l.gone. Only the first call has an effect.
func (l *Incarnation) stop() error {
	l.mu.Lock()
	a, over := l.agent, l.over
	l.over = l.over || a != nil
	l.mu.Unlock()
	if a == nil || over {
		return nil
	}
	defer close(l.gone)
	l.cancel()
	return errors.Join(<-l.ended, a.Close())
}

// Stop shuts the agent down gracefully. Unless the node is unscheduled, call it from an actor.
func (n *Node) Stop() error {
	if n.life == nil {
		return nil
	}
	err := n.life.stop()
	n.host.end(false)
	return err
}

// Crash kills the node's process and resets its connections. image is what the disk contains afterwards; callers get it
// from vfstest.Mem.Kill or vfstest.Mem.Crash.
func (n *Node) Crash(image *vfstest.Mem) { n.end(image, false) }

// CutPower is like Crash, but peers get no reset. Traffic to the node is held back until the next Start.
func (n *Node) CutPower(image *vfstest.Mem) { n.end(image, true) }

func (n *Node) end(image *vfstest.Mem, silent bool) {
	if n.Alive() && n.sim.Crashed != nil {
		n.sim.Crashed(n)
	}
	if n.Alive() && n.SyncsLate() {
		n.sim.Ledger.Forget()
	}
	n.disk = image
	n.diskError, n.diskFails = nil, 0
	if l := n.life; l != nil {
		l.dead.Store(true)
		n.host.end(silent)
		n.sim.release(l)
		go func() { _ = l.stop() }() // the agent's remaining writes go to the old disk, not to image
	}
	synctest.Wait()
}

// Alive reports whether the node's process exists, that is, whether it is starting or running.
func (n *Node) Alive() bool { return n.life != nil && !n.life.dead.Load() && !n.life.Stopped() }

// Stopped reports whether the agent has shut down.
func (l *Incarnation) Stopped() bool {
	select {
	case <-l.gone:
		return true
	default:
		return false
	}
}

// Crashed reports whether the process was killed or has lost power.
func (l *Incarnation) Crashed() bool { return l.dead.Load() }

// Incarnation returns the node's latest process, or nil before the first Start.
func (n *Node) Incarnation() *Incarnation { return n.life }

// Starts returns how many processes the node has had.
func (n *Node) Starts() int { return len(n.lives) }

// Metrics returns the metrics of the node's latest process.
func (n *Node) Metrics() *metrics.Registry { return n.life.metrics }

// OpenFiles returns the sorted names of the files that the node's latest process has open.
func (n *Node) OpenFiles() []string { return n.life.files.names() }

// Up reports whether the node has started and has not been stopped or crashed.
func (n *Node) Up() bool {
	l := n.life
	if l == nil || l.dead.Load() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.agent != nil && !l.over
}

// Exited reports whether the agent has stopped running by itself, without a call of Stop or Crash. Call Stop to get the
// error that it stopped with.
func (n *Node) Exited() bool { return n.Up() && len(n.life.ended) > 0 }

// Pause suspends or resumes the node's network and disk, similar to SIGSTOP. Its timers keep running, so the
// node cannot measure the pause, and gets it as a recorded stall.
func (n *Node) Pause(on bool) {
	since := n.host.pausedSince()
	if stalls := n.stalls.Load(); stalls != nil && !on && !since.IsZero() {
		stalls.Record(stall.Stall{Began: since, Ended: time.Now()})
	}
	n.host.pause(on)
}

// Paused reports whether Pause has suspended the node.
func (n *Node) Paused() bool { return !n.host.pausedSince().IsZero() }

// SetSkew sets the offset of the node's clock.
func (n *Node) SetSkew(d time.Duration) {
	n.skew.Store(int64(d))
	n.sim.skews.note(d)
}

// SetSkewOutsideCluster is like SetSkew for a machine that runs no agent. Its clock dates no data, so the skew does not
// count for ClockSpread and ClockLead, which would loosen the checks.
func (n *Node) SetSkewOutsideCluster(d time.Duration) { n.skew.Store(int64(d)) }

// Now returns the time on the node's clock, which is the virtual time plus the node's skew.
func (n *Node) Now() time.Time { return time.Now().Add(time.Duration(n.skew.Load())) }

// skewRange holds the smallest and the largest clock skew set so far.
type skewRange struct{ least, most atomic.Int64 }

// note extends the range to include d. Call it only from the scheduler, or before the scheduler runs.
func (s *skewRange) note(d time.Duration) {
	s.least.Store(min(s.least.Load(), int64(d)))
	s.most.Store(max(s.most.Load(), int64(d)))
}

// ClockSpread returns the difference between the largest and the smallest clock skew that any node has had so far. It
// bounds the error of any age that a node computes: by its clock, at most the true elapsed time plus ClockSpread has
// passed since any event.
func (s *Sim) ClockSpread() time.Duration {
	return time.Duration(s.skews.most.Load() - s.skews.least.Load())
}

// ClockLead returns the most by which any node's clock has been ahead of the virtual time.
func (s *Sim) ClockLead() time.Duration { return time.Duration(s.skews.most.Load()) }

// SetDiskDelay sets the maximum latency of a disk operation; 0 restores the default.
func (n *Node) SetDiskDelay(d time.Duration) {
	if d <= 0 {
		d = diskDelay
	}
	n.diskDelay = d
}

// Hold blocks all writes to files whose names contain one of the given strings. Each call replaces the previous list,
// so Hold without arguments releases the writes. For example, Hold("/log-") blocks the metadata log, which keeps the
// node from advancing to newer metadata.
func (n *Node) Hold(files ...string) {
	n.diskHolds = files
	n.holdsReads = false
	n.sim.unhold()
}

// HoldAll is like Hold, but also blocks reads.
func (n *Node) HoldAll(files ...string) {
	n.Hold(files...)
	n.holdsReads = true
}

func (n *Node) holds(op vfstest.Op) bool {
	return (op.Mutates() || n.holdsReads) && slices.ContainsFunc(n.diskHolds,
		func(part string) bool { return strings.Contains(op.Name, part) })
}

// SetDiskFull uses up all free space on the node's disk, as another program might, or releases that space again. Space
// that the node frees while the disk is full remains available to it.
func (n *Node) SetDiskFull(full bool) {
	if u, err := n.disk.DiskUsage("/"); full && err == nil {
		n.capacity, n.filled = max(n.capacity, int64(u.Total)), true
		n.disk.SetCapacity(int64(u.Total - u.Free))
	} else if !full && n.capacity > 0 {
		n.disk.SetCapacity(n.capacity)
		n.capacity = 0
	}
}

// CopyDiskFault must follow the creation of a node from a copy of the original's disk. Heal then frees the copy if the
// disk was full.
func (n *Node) CopyDiskFault(original *Node) {
	n.capacity, n.filled = original.capacity, original.filled
}

// UsedBytes returns the space that is in use on the node's disk.
func (n *Node) UsedBytes() int64 {
	u, _ := n.disk.DiskUsage("/") // the root always exists
	return int64(u.Total - u.Free)
}

// SetFreeSpace resizes the node's disk so that the given number of bytes is free.
func (n *Node) SetFreeSpace(free int64) { n.disk.SetCapacity(n.UsedBytes() + free) }

// LimitFreeSpace is like SetFreeSpace, but also takes what the node frees later, such as its spare commit log files.
func (n *Node) LimitFreeSpace(free int64) (release func()) {
	n.SetFreeSpace(free)
	n.OnDiskOp = func(vfstest.Op) {
		if u, err := n.disk.DiskUsage("/"); err == nil && int64(u.Free) > free {
			n.SetFreeSpace(free)
		}
	}
	return func() {
		n.OnDiskOp = nil
		n.SetFreeSpace(1 << 30)
	}
}

// Lose destroys the machine with its disk. Restart and Heal do not start it again.
func (n *Node) Lose() {
	n.sim.Note("%s is lost", n.name)
	n.lost = true
	n.Tamper()
	n.CutPower(vfstest.NewMem())
}

// Lost reports whether Lose has destroyed the machine.
func (n *Node) Lost() bool { return n.lost }

// AllSSTables is a part of the names of all SSTable files.
const AllSSTables = "-big-"

// FailReads makes reads return EIO, until RestoreReads, if the name of their file contains part.
func (n *Node) FailReads(part string) { n.unreadable.Store(&part) }

// RestoreReads undoes FailReads.
func (n *Node) RestoreReads() { n.unreadable.Store(nil) }

// FailDisk makes the next count operations that change the disk fail.
func (n *Node) FailDisk(count int, err error) { n.diskFails, n.diskError = count, err }

// IsDiskFailing reports whether some of the failures of FailDisk are still to come.
func (n *Node) IsDiskFailing() bool { return n.diskFails > 0 }

func (n *Node) diskFault(op vfstest.Op) error {
	if n.diskFails == 0 || !op.Mutates() || !strings.Contains(op.String(), n.FailsOnly) {
		return nil
	}
	n.diskFails--
	n.sim.Note("%s: %s fails: %v", n.name, op, n.diskError)
	return n.diskError
}

// Disk returns the node's disk, for taking crash images.
func (n *Node) Disk() *vfstest.Mem { return n.disk }

// SetDisk replaces the disk of a node that is down.
func (n *Node) SetDisk(disk *vfstest.Mem) { n.disk = disk }

// Inspect opens the store on a copy of a node's disk.
func (n *Node) Inspect(s *meta.State, read func(*store.Store) error) error {
	disk := n.disk.Kill()
	disk.SetCapacity(1 << 40) // this store has no disk reserve, and the disk may be full
	data, err := store.Open(store.Options{FS: disk, DataDir: n.cfg.DataDirectories[0],
		LogDir:       n.cfg.CommitLogDirectory,
		MoreDataDirs: n.cfg.DataDirectories[1:], HostID: n.Agent().HostID(), Partitioner: s.Partitioner,
		Log: slog.New(slog.DiscardHandler),
		Now: time.Now, Rand: n.rand.fill, Budget: budget.New("copy", 1<<30), MemtableBytes: 64 << 20,
		CacheBytes:       1 << 20,
		ManualCompaction: true}, s.Schema, uint64(s.Epoch))
	if err != nil {
		return err
	}
	return errors.Join(read(data), data.Close())
}

// Host returns the node's host on the network.
func (n *Node) Host() *Host { return n.host }

// Name returns the node's name in the trace.
func (n *Node) Name() string { return n.name }

// Sim returns the node's simulation.
func (n *Node) Sim() *Sim { return n.sim }

// Log returns the most recent part of the node's log.
func (n *Node) Log() string { return n.log.String() }

// Client connects to the node from a shared client host.
func (n *Node) Client(ctx context.Context) (*client.Conn, error) {
	return n.connect(ctx, n.host.net.Host("client"))
}

// Connect connects an actor to a node.
func (a *Actor) Connect(ctx context.Context, n *Node) (*client.Conn, error) {
	return n.connect(ctx, n.host.net.Host(a.Name))
}

func (n *Node) connect(ctx context.Context, from *Host) (*client.Conn, error) {
	cfg := n.ClientConfig(from)
	cfg.InFlightMax = 8
	return client.Connect(ctx, n.Address(), cfg)
}

// ClientConfig returns the configuration of a client on a host, with the cluster's password and TLS.
func (n *Node) ClientConfig(from *Host) client.Config {
	cfg := client.Config{Dial: from.Dial, Version: proto.V5}
	cfg.Username, cfg.Password = n.sim.Credentials()
	if trusted := n.sim.ClientTrust; trusted != nil {
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			socket, err := from.Dial(ctx, address)
			if err != nil {
				return nil, err
			}
			return tls.Client(socket, &tls.Config{RootCAs: trusted, ServerName: n.Options.Address, Time: n.Now}), nil
		}
	}
	return cfg
}

// Credentials returns the role and the password with which to log in. Both are empty unless SuperuserPassword is set.
func (s *Sim) Credentials() (role, password string) {
	if s.SuperuserPassword == "" {
		return "", ""
	}
	return cmp.Or(s.SuperuserName, "cassandra"), s.SuperuserPassword
}

// Dial connects to an address from the host that all simple clients share. Pass it as the dial function of a load
// generator.
func (n *Node) Dial(ctx context.Context, address string) (net.Conn, error) {
	return n.host.net.Host("client").Dial(ctx, address)
}

// Address returns the node's CQL address.
func (n *Node) Address() string { return fmt.Sprintf("%s:%d", n.cfg.RPCAddress, n.cfg.NativePort) }

// Flush flushes a table's memtable through the admin API.
func (n *Node) Flush(ctx context.Context, keyspace, table string) error {
	_, err := n.Operate(ctx, "/flush", fmt.Sprintf(`{"keyspace":%q,"tables":[%q]}`, keyspace, table))
	return err
}

// responseBytesMax limits the size of an admin API response.
const responseBytesMax = 1 << 20

// Operate calls the node's admin API, with POST if there is a body and GET otherwise.
func (n *Node) Operate(ctx context.Context, path, body string) (string, error) {
	n.sim.NoteOperation(path)
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return n.host.Dial(ctx, address)
		},
	}
	defer transport.CloseIdleConnections()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	url := fmt.Sprintf("http://127.0.0.1:%d/v1%s", n.cfg.AdminPort, path)
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	if role, password := n.sim.Credentials(); role != "" {
		req.SetBasicAuth(role, password)
	}
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, responseBytesMax))
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("sim: %s: %s: %s", path, resp.Status, text)
	}
	return string(text), err
}

// lockedRand is a node's random source. It is safe for concurrent use.
type lockedRand struct {
	mu sync.Mutex
	r  *rand.Rand // guarded by mu
}

func (l *lockedRand) fill(b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range b {
		b[i] = byte(l.r.Uint32())
	}
}

// lockedText is an io.Writer that keeps the most recent part of a node's log. It is safe for concurrent use.
type lockedText struct {
	mu sync.Mutex
	b  []byte // guarded by mu
}

// logBytesMax bounds what is kept of a node's log.
const logBytesMax = 1 << 20

func (l *lockedText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.b) > logBytesMax {
		l.b = append(l.b[:0], l.b[len(l.b)/2:]...)
	}
	l.b = append(l.b, p...)
	return len(p), nil
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.b)
}

// Agent returns the node's latest agent, or nil if it has not been opened.
func (n *Node) Agent() *agent.Agent {
	l := n.life
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.agent
}

// HostID returns the node's host ID, or zero if it is down or not a member.
func (n *Node) HostID() (id helenus.HostID) {
	if s := n.State(); s != nil && s.Node(n.Agent().HostID()) != nil {
		return n.Agent().HostID()
	}
	return id
}
