// Package agent assembles a node from its subsystems. New opens the node's data and wires the subsystems together, Run
// serves until the context is done, and Close releases everything.
//
// The package contains only wiring and the order of startup and shutdown. A node reaches the outside world only through
// Env, so that agent/daemon can run one on a real machine and internal/test/sim can run many in one process.
package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"time"

	"helenus"
	"helenus/agent/admin/diagnose"
	"helenus/agent/admin/history"
	"helenus/agent/admin/httpapi"
	"helenus/agent/admin/relay"
	"helenus/agent/admin/ringops"
	"helenus/agent/admin/tableops"
	"helenus/agent/backup"
	"helenus/agent/backup/restore"
	"helenus/agent/clock"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/ec2"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/lineage"
	"helenus/agent/cluster/members"
	"helenus/agent/cluster/metalog"
	"helenus/agent/cluster/snitch"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/hint"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/network/internode"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/query"
	"helenus/agent/query/system"
	"helenus/agent/repair"
	"helenus/agent/replica"
	"helenus/agent/security/audit"
	"helenus/agent/security/auth"
	"helenus/agent/security/ca"
	"helenus/agent/security/tlsconfig"
	"helenus/agent/server"
	"helenus/agent/tracing"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/bucket"
	"helenus/internal/budget"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
)

// Net is the network of a node.
type Net interface {
	Listen(ctx context.Context, address string) (net.Listener, error)
	ListenPacket(ctx context.Context, address string) (net.PacketConn, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
	// DialFrom is like Dial, but the connection comes from the local address source where that is possible.
	DialFrom(ctx context.Context, source netip.Addr, address string) (net.Conn, error)
}

// Env is everything that a node takes from its environment.
type Env struct {
	FS      vfs.FS
	Net     Net
	Now     func() time.Time // the clock for write timestamps
	Zone    *time.Location   // for timestamp literals without a zone; nil: UTC
	Rand    func(b []byte)
	Log     *slog.Logger
	Metrics *metrics.Registry
	Build   string // identifies the binary in ctl version
	PID     int
	// Cores is the number of CPUs that the node may use. With 0, as in simulations, no work is spread over cores.
	Cores int
	// Background runs CPU-heavy work, such as writing SSTables and hashing passwords, possibly at a lower priority than
	// requests. nil runs it directly. See store.Options.
	Background func(work func())
	// ListenSocket listens on the Unix socket of the admin API. nil means that the node has none.
	ListenSocket func(path string) (net.Listener, error)
	// Members probes peers, as gossip's second source of liveness. nil uses memberlist.
	Members gossip.Members
	// Resolve looks up host names. nil uses the system resolver.
	Resolve internode.Resolver
	// Cloud is the AWS API. A node needs it only if ec2_bucket is set.
	Cloud ec2.Cloud
	// OpenBucket returns the bucket at a URL, for backups. It need not contact the store, and the bucket outlives ctx.
	OpenBucket func(ctx context.Context, u bucket.URL) (bucket.Bucket, error)
	// ReadFile reads a file such as cassandra-rackdc.properties. A relative name is relative to the configuration file.
	// It returns fs.ErrNotExist for a missing file; nil means that there are no files.
	ReadFile func(name string) ([]byte, error)
	// Reload reads the configuration file again. It is nil if there is none.
	Reload func() (config.Config, error)
	// CheckRestart tests the installed binary and configuration without starting a node. If it is set, so is Reload.
	CheckRestart func(context.Context) (report.RestartCheck, error)
	// MemoryBytes is the memory of the host or container, or 0 if unknown.
	MemoryBytes int64
	// Host measures the machine and the process, for the console. It gets the node's address. nil means that nothing
	// is known about them.
	Host func(address netip.Addr) history.Host
	// OpenFilesMax is the process's limit on file descriptors, or 0 if unknown.
	OpenFilesMax int
	// System inspects the operating system for ctl doctor. nil skips the checks that need it.
	System diagnose.System
	// FeatureLevel is the level that this node claims to support; 0 means meta.CurrentLevel. Tests of
	// rolling upgrades set it.
	FeatureLevel meta.Level
	// StreamUnitBytes is stream.Options.UnitBytes, for tests.
	StreamUnitBytes int64
	// Settings has each setting as it was loaded, with its origin, for system_views.settings.
	Settings []config.Origin
}

// Machine returns what the automatic settings derive from. It uses only FS, Cores, MemoryBytes and OpenFilesMax.
func (e *Env) Machine(cfg *config.Config) liveconfig.Machine {
	m := liveconfig.Machine{Cores: e.Cores, MemoryBytes: e.MemoryBytes, OpenFilesMax: e.OpenFilesMax}
	// Before the first start the directory does not exist, and will be created on its nearest ancestor's volume.
	for dir := cfg.CommitLogDirectory; ; dir = filepath.Dir(dir) {
		u, err := e.FS.DiskUsage(dir)
		if err == nil {
			m.LogDiskBytes = int64(min(u.Total, math.MaxInt64))
		}
		if err == nil || dir == filepath.Dir(dir) {
			return m
		}
	}
}

// Agent is a node.
type Agent struct {
	cfg     config.Config // the configuration at startup; a.settings has the current values
	env     Env
	started time.Time
	exit    chan error // sending on it makes Run return that error

	settings *liveconfig.Settings
	loggers  *liveconfig.Loggers
	panics   *assert.Panics
	budget   *budget.Budget
	clients  *budget.Budget // memory for client requests
	trouble  health.Signal

	ownedRanges ownedRanges

	// reserve is disk space set aside for emergencies. env.FS uses this space when the disk is full. plainFS never
	// does. It is meant for large or frequently rewritten files that are not needed to start the node or to free space.
	reserve *vfs.Reserve
	plainFS vfs.FS

	node       meta.Node // this node as it registers, without host ID and tokens
	generation int64     // the gossip generation
	place      *snitch.Snitch
	dynamic    *snitch.Dynamic // nil if disabled
	seeds      *internode.Seeds
	dialer     *internode.Dialer
	certs      *tlsconfig.Set
	gossipKey  []byte       // from gossip_key_file, or nil
	identity   *ca.Identity // nil unless certificates are managed
	keeper     *ca.Keeper
	fleet      *ec2.Fleet // nil unless ec2_bucket is set

	cluster *metalog.Log
	applied catalog.Published // the metadata that the store has applied
	catalog *catalog.Catalog
	lineage *lineage.Lineage
	clock   *clock.Clock
	gossip  *gossip.Gossip
	wire    *wire.Wire
	relay   *relay.Relay
	members *members.Directory

	store       *store.Store
	compactions *tableops.CompactionHistory
	replica     *replica.Replica
	paxos       *paxos.Acceptor
	hints       *hint.Hints
	coord       *coord.Coordinator
	tables      *system.Tables
	backup      struct{ *backup.Backup } // the store listens through this field, which is set after the store is open
	restorer    *restore.Restorer
	tracer      *tracing.Tracer
	audit       *audit.Log
	auth        *auth.Guard // nil if authentication is disabled
	engine      *query.Engine
	server      *server.Server
	service     *lifecycle.Service
	health      *health.Monitor

	jobs        *job.Runner
	controllers []job.Controller
	stream      *stream.Stream
	mover       *movement.Mover
	topology    *ringops.Admin
	repairs     *repair.Repairs
	history     *history.Recorder
	slow        *history.Slow
	logs        history.Logs
	events      *history.Events
	diagnose    *diagnose.Admin
	archive     *history.Archive
	admin       *httpapi.Server
}

// New opens a node's data and creates its subsystems. It accepts no connections, but may contact other members to
// check that the data is current. On success the caller must call Close.
func New(cfg config.Config, env Env) (*Agent, error) {
	partitioner, err := token.ByName(cfg.Partitioner)
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	env.FS = vfs.Confine(env.FS)
	machine := env.Machine(&cfg)
	a := &Agent{cfg: liveconfig.Resolve(cfg, machine), env: env, started: env.Now(),
		exit: make(chan error, 1), events: history.NewEvents(env.Now), trouble: health.NewSignal()}
	a.loggers = liveconfig.NewLoggers(a.logs.Tee(env.Log.Handler()))
	a.env.Log = a.loggers.For(liveconfig.LogRoot)
	a.settings = liveconfig.New(liveconfig.Options{
		Config:  a.cfg,
		Origins: env.Settings,
		Machine: machine,
		Changed: a.reconfigure,
		Log:     a.env.Log,
	})
	machine.OpenFilesMax = 0
	if most := a.cfg.ConnectionsMax; most != liveconfig.Resolve(cfg, machine).ConnectionsMax {
		a.env.Log.Warn("client connections are capped by the open file limit; raise it (ulimit -n, LimitNOFILE)",
			"open_files_max", env.OpenFilesMax, "connections_max", most)
	}
	a.useReserve()
	a.panics = &assert.Panics{Log: a.env.Log}
	a.budget = budget.New("node", a.cfg.MemoryLimitBytes)
	if err := a.assemble(partitioner); err != nil {
		return nil, errors.Join(fmt.Errorf("agent: %w", err), a.Close())
	}
	return a, nil
}

// Check reports the errors in a configuration that New would report, without opening any data. It uses only
// MemoryBytes, ReadFile, Resolve, Log, Net, FS and Now of env.
func Check(cfg config.Config, env Env) error {
	if err := (&Agent{cfg: cfg, env: env}).configure(); err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	return nil
}

// Run joins the cluster and serves peers and operators, and clients once this node is a member. It returns after ctx
// is done, an operator has stopped the node, or a subsystem has failed.
//
// Shutdown has four steps: the node stops serving clients, tells its peers that it is going down, stops its background
// tasks, and finally stops hinted handoff.
func (a *Agent) Run(ctx context.Context) error {
	ports, err := a.open(ctx)
	if err != nil {
		return err
	}
	a.events.Started(a.node.Broadcast, a.env.Build)
	// The background tasks outlive ctx, because draining clients depend on them.
	back, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	front, closeFront := context.WithCancel(ctx)
	defer closeFront()

	tasks := []func(context.Context) error{
		func(ctx context.Context) error { return a.runWire(ctx, ports.peers) },
		func(ctx context.Context) error { return a.lineage.Run(ctx, a.checkpointed()) },
		func(ctx context.Context) error { return a.cluster.Run(ctx, a.wire, a.gossip) },
		func(ctx context.Context) error { return a.gossip.Run(ctx, a.wire, ports.packets) },
		func(ctx context.Context) error { return a.clock.Run(ctx, a.wire, a.peers) },
		func(ctx context.Context) error { return a.place.Watch(ctx, a.env.Log) },
		func(ctx context.Context) error { return a.jobs.Run(ctx, a.controllers...) },
		a.replica.Run, a.coord.Run, a.catalog.Run, a.seeds.Run, a.stream.Run, a.history.Run,
		a.health.WatchDisks, a.health.WatchReachability, a.discardFutureRepairs, a.tick, a.tracer.Run,
	}
	if a.dynamic != nil {
		tasks = append(tasks, a.dynamic.Run)
	}
	for _, ln := range []net.Listener{ports.operators, ports.loopback, ports.socket} {
		if ln != nil {
			tasks = append(tasks, func(ctx context.Context) error { return a.admin.Run(ctx, ln) })
		}
	}
	if ports.metrics != nil {
		tasks = append(tasks, func(ctx context.Context) error { return a.admin.RunMonitoring(ctx, ports.metrics) })
	}
	// An errgroup would not do here, because a task that returns nil must stop the node too, and because all errors
	// must be reported.
	ends := make(chan error, len(tasks))
	for _, run := range tasks {
		go func() {
			ends <- run(back)
			closeFront()
		}()
		<-a.wire.Started() // the first task runs the wire; the others may call peers at once
	}
	last, stopHints := context.WithCancel(context.WithoutCancel(ctx))
	defer stopHints()
	hinted := make(chan error, 1)
	go func() { hinted <- a.hints.Run(last, a.wire) }()

	errs := []error{a.serve(front)}
	a.leave()
	stop()
	for range tasks {
		errs = append(errs, <-ends)
	}
	a.coord.Close()
	stopHints() // must come last, because the calls that were just cancelled have stored hints
	err = errors.Join(append(errs, <-hinted)...)
	a.events.Stopped(a.node.Broadcast, err)
	a.archive.SaveAll()
	return err
}

// serve waits until this node is a member and has its data, then serves clients until ctx is done.
func (a *Agent) serve(ctx context.Context) error {
	select {
	case <-a.cluster.Joined():
	case <-ctx.Done():
		return nil
	}
	a.members.AwaitPeers(ctx)
	a.clock.Compare(ctx)
	pause.For(ctx, a.clock.StartupWait())
	// The metadata that the node joined with may be newer than what the store was opened with.
	if err := a.catalog.Apply(a.cluster.State()); err != nil {
		return fmt.Errorf("agent: apply the schema to the store: %w", err)
	}
	if err := a.topology.AwaitBootstrap(ctx); err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	if a.fleet != nil && !a.fleet.AwaitOpen(ctx) {
		return nil
	}
	member, stop := a.service.WhileMember(ctx)
	made := a.makeFirstRole(member)
	a.jobs.Resume()
	defer func() { stop(); <-made }()
	err := a.service.Serve(member)
	if err == nil {
		<-ctx.Done() // a decommissioned node still serves operators
	}
	return err
}

// tick advances the windows of recent latencies and disk usage, and saves the histories, once a minute until
// ctx is done or requestExit is called.
func (a *Agent) tick(ctx context.Context) error {
	ticker := time.NewTicker(time.Minute)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-a.exit:
			return err
		case <-ticker.C:
		}
		a.store.Tick()
		a.diagnose.Tick()
		a.coord.Stats().Latencies.Tick()
		a.archive.Save()
		if err := a.compactions.Save(); err != nil {
			a.env.Log.Warn("cannot save the compaction history", "error", err)
		}
	}
}

// requestExit makes Run shut down and return err, which may be nil. Only the first call counts.
func (a *Agent) requestExit(err error) {
	select {
	case a.exit <- err:
	default:
	}
}

// leaveTimeout bounds how long a stopping node waits for its peers to learn that it is going down.
const leaveTimeout = 2 * time.Second

// leave tells peers that this node is going down, so that they need not wait for the failure detector, and finishes the
// requests that they have already sent.
func (a *Agent) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	a.gossip.Leave(ctx)
	a.wire.Drain(ctx)
	_ = a.lineage.Checkpoint(ctx, a.checkpointed()) // Close reports a file that cannot be written
}

// Close releases what New opened. Run must have returned. It also works on a partly assembled Agent.
func (a *Agent) Close() error {
	var errs []error
	if a.relay != nil {
		a.relay.Close()
	}
	if a.jobs != nil {
		a.jobs.Close()
	}
	if a.stream != nil {
		a.stream.Close()
	}
	if a.repairs != nil {
		a.repairs.Close()
	}
	if a.replica != nil {
		a.replica.Close()
	}
	if a.store != nil {
		errs = append(errs, a.store.Close(), a.unlessDiskFull(a.compactions.Save()))
	}
	if a.hints != nil {
		a.hints.Close() // after the store: its last writes may leave hints
	}
	if a.clock != nil {
		errs = append(errs, a.unlessDiskFull(a.clock.Close()))
	}
	if a.lineage != nil {
		errs = append(errs, a.lineage.Close())
	}
	errs = append(errs, a.audit.Close())
	if a.cluster != nil {
		errs = append(errs, a.cluster.Close())
	}
	return errors.Join(errs...)
}

// Address returns the address at which clients are served, or "" if they are not.
func (a *Agent) Address() string { return a.service.Address() }

// Ready reports whether the node serves clients or, with start_native_transport: false, could serve them.
func (a *Agent) Ready() bool {
	return a.Address() != "" || !a.cfg.StartNative && a.service.Mode() == report.Serving
}

// HostID returns this node's host ID, which it has even before it is a member.
func (a *Agent) HostID() helenus.HostID { return a.cluster.Self() }

// State returns this node's latest copy of the cluster metadata.
func (a *Agent) State() *meta.State { return a.cluster.State() }

// Commit commits a change of the metadata without an operation's checks, so that tests can choose its exact moment.
func (a *Agent) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	return a.cluster.Commit(ctx, c)
}

// Mover returns this node's interface for changing the ring.
func (a *Agent) Mover() *movement.Mover { return a.mover }

// Events returns this node's list of cluster events, which the console shows.
func (a *Agent) Events() *history.Events { return a.events }

// IsRemoved reports whether a node has exited because it is no longer a member of its cluster.
func IsRemoved(err error) bool { return errors.Is(err, metalog.ErrRemoved) }
