package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/admin"
	"helenus/agent/admin/history"
	"helenus/agent/cluster"
	"helenus/agent/cluster/ec2"
	"helenus/agent/cluster/lineage"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/agent/network"
	"helenus/agent/platform"
	"helenus/agent/recovery/offline"
	"helenus/agent/security"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Agent is a node.
type Agent struct {
	resources   *platform.Resources
	cluster     *cluster.Cluster
	data        *dataPath
	clients     *clientPath
	maintenance *maintenance
	keeper      *ca.Keeper
	fleet       *ec2.Fleet // nil unless ec2_bucket is set
	admin       *admin.Admin
	opened      closers
}

// New opens a node's data and creates its subsystems. It accepts no connections, but may contact other members to
// check that the data is current. On success the caller must call Close.
func New(cfg config.Config, env platform.Env) (*Agent, error) {
	r, err := platform.New(cfg, env)
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	a := &Agent{resources: r}
	if err := a.assemble(); err != nil {
		return nil, errors.Join(fmt.Errorf("agent: %w", withRemedyIfNeeded(err)), a.Close())
	}
	return a, nil
}

// Check reports the errors in a configuration that New would report, without opening any data. It uses only
// MemoryBytes, ReadFile, CheckPrivate, Resolve, Log, Net, FS and Now of env.
func Check(cfg config.Config, env platform.Env) error {
	if _, err := configure(&platform.Resources{Env: env, Config: cfg}); err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	return nil
}

// Close releases what New opened. Run must have returned.
func (a *Agent) Close() error { return a.opened.close(a.resources) }

// Run joins the cluster and serves peers and operators, and clients once this node is a member. It returns after ctx
// is done, an operator has stopped the node, or a subsystem has failed.
//
// Shutdown has four steps: the node stops serving clients, tells its peers that it is going down, stops its background
// tasks, and finally stops hinted handoff.
func (a *Agent) Run(ctx context.Context) error {
	ports, err := a.cluster.Listen(ctx)
	if err != nil {
		return err
	}
	a.resources.Events.SetMembers(a.data.catalog.State())
	a.resources.Events.Started(a.cluster.Node.Broadcast, a.resources.Build)
	// The background tasks outlive ctx, because draining clients depend on them.
	back, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	front, closeFront := context.WithCancel(ctx)
	defer closeFront()

	tasks := a.tasks(ports)
	// An errgroup would not do here, because a task that returns nil must stop the node too, and because all errors
	// must be reported.
	ends := make(chan error, len(tasks))
	for _, run := range tasks {
		go func() {
			ends <- run(back)
			closeFront()
		}()
		<-a.cluster.Wire.Started() // the first task runs the wire; the others may call peers at once
	}
	last, stopHints := context.WithCancel(context.WithoutCancel(ctx))
	defer stopHints()
	hinted := make(chan error, 1)
	go func() { hinted <- a.data.hints.Run(last, a.cluster.Wire) }()

	errs := []error{a.serve(front)}
	a.cluster.Leave()
	stop()
	for range tasks {
		errs = append(errs, <-ends)
	}
	a.data.coord.Close()
	stopHints() // must come last, because the calls that were just cancelled have stored hints
	err = errors.Join(append(errs, <-hinted)...)
	a.resources.Events.Stopped(a.cluster.Node.Broadcast, err)
	a.admin.SaveHistory()
	return withRemedyIfNeeded(err)
}

// tasks returns the node's background loops. Each runs until its context is done. The first runs the wire.
func (a *Agent) tasks(ports network.Ports) []func(context.Context) error {
	d, m := a.data, a.maintenance
	controllers := slices.Concat(m.controllers(), a.admin.Controllers,
		[]job.Controller{a.keeper.Controller(), a.data.catalog.DropConfirmer()})
	if a.fleet != nil {
		controllers = append(controllers, a.fleet.Controllers()...)
	}
	tasks := append(a.cluster.Tasks(ports),
		func(ctx context.Context) error { return d.jobs.Run(ctx, controllers...) },
		d.replica.Run, d.coord.Run, d.catalog.Run, d.tracer.Run,
		m.stream.Run, m.health.WatchDisks, m.health.WatchReadiness, m.health.WatchSpeed,
		a.discardFutureRepairs, a.tick)
	if d.dynamic != nil {
		tasks = append(tasks, d.dynamic.Run)
	}
	return append(tasks, a.admin.Tasks(ports)...)
}

// serve waits until this node is a member and has its data, then serves clients until ctx is done.
func (a *Agent) serve(ctx context.Context) error {
	select {
	case <-a.cluster.Log.Serving():
	case <-ctx.Done():
		return nil
	}
	if err := offline.NoteJoined(a.resources); err != nil {
		return fmt.Errorf("agent: end the rejoin: %w", err)
	}

	a.cluster.Members.AwaitPeers(ctx)
	a.cluster.Clock.Compare(ctx)
	pause.For(ctx, a.cluster.Clock.StartupWait())
	// The metadata that the node joined with may be newer than what the store was opened with.
	if err := a.data.catalog.Apply(a.cluster.Log.State()); err != nil {
		return fmt.Errorf("agent: apply the schema to the store: %w", err)
	}
	if err := a.admin.Ring.AwaitBootstrap(ctx); err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	if a.fleet != nil && !a.fleet.AwaitOpen(ctx) {
		return nil
	}
	member, stop := a.clients.service.WhileMember(ctx)
	made := security.MakeFirstRole(member, a.resources, a.clients.auth, a.data.catalog)
	a.data.jobs.Resume()
	defer func() { stop(); <-made }()
	err := a.clients.service.Serve(member, a.maintenance.health)
	if err == nil {
		<-ctx.Done() // a decommissioned node still serves operators
	}
	return err
}

// tick advances the windows of recent latencies and disk usage, and saves the histories, once a minute until
// ctx is done or an exit is requested.
func (a *Agent) tick(ctx context.Context) error {
	ticker := time.NewTicker(time.Minute)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-a.resources.ExitRequested():
			return err
		case <-ticker.C:
		}
		a.data.store.Tick()
		a.data.coord.Stats().Latencies.Tick()
		a.clients.statements.Tick()
		a.admin.Tick()
		if err := a.data.compactions.Save(); err != nil {
			a.resources.Log.Warn("cannot save the compaction history", "error", err)
		}
	}
}

// Address returns the address at which clients are served, or "" if they are not.
func (a *Agent) Address() string { return a.clients.service.Address() }

// ThriftAddress is like Address for Thrift clients.
func (a *Agent) ThriftAddress() string { return a.clients.service.ThriftAddress() }

// Ready reports whether the node serves clients or, with start_native_transport: false, could serve them.
func (a *Agent) Ready() bool {
	return a.Address() != "" || (!a.resources.Config.StartNative && a.clients.service.Mode() == report.Serving)
}

// HostID returns this node's host ID, which it has even before it is a member.
func (a *Agent) HostID() helenus.HostID { return a.cluster.ID() }

// State returns this node's latest copy of the cluster metadata.
func (a *Agent) State() *meta.State { return a.cluster.Log.State() }

// Published returns the metadata that statements use, which may be older than State.
func (a *Agent) Published() *meta.State { return a.data.catalog.State() }

// Commit commits a change of the metadata without an operation's checks, so that tests can choose its exact moment.
func (a *Agent) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	return a.cluster.Log.Commit(ctx, c)
}

// Mover returns this node's interface for changing the ring.
func (a *Agent) Mover() *movement.Mover { return a.maintenance.mover }

// Events returns this node's list of cluster events, which the console shows.
func (a *Agent) Events() *history.Events { return a.resources.Events }

// IsRemoved reports whether a node has exited because it is no longer a member of its cluster.
func IsRemoved(err error) bool { return errors.Is(err, metalog.ErrRemoved) }

// discardFutureRepairs removes repair times that a clock jump has left in the future. A node does so only if it is the
// leader or its clock agrees with its peers. Otherwise a partitioned node with a wrong clock could discard valid times.
func (a *Agent) discardFutureRepairs(ctx context.Context) error {
	return a.maintenance.repairs.DiscardFutureTimes(ctx, func() bool {
		a.cluster.Clock.Compare(ctx)
		return a.cluster.Clock.Agreed() || a.cluster.Leads()
	})
}

// IsStale reports whether a node has exited because it was superseded by a copy of itself, was rolled
// back, or has metadata that a recovery has abandoned.
func IsStale(err error) bool {
	return errors.Is(err, lineage.ErrStale) || errors.Is(err, metalog.ErrDiverged)
}
