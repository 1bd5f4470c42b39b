package admin

import (
	"context"
	"maps"
	"net"
	"slices"

	"helenus"
	"helenus/agent/admin/alarm"
	"helenus/agent/admin/console"
	"helenus/agent/admin/diagnose"
	"helenus/agent/admin/history"
	"helenus/agent/admin/httpapi"
	"helenus/agent/admin/nodestatus"
	"helenus/agent/admin/ringops"
	"helenus/agent/admin/tableops"
	"helenus/agent/backup"
	"helenus/agent/cluster"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/ec2"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/coord/batchlog"
	"helenus/agent/feed"
	"helenus/agent/hint"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/agent/load"
	"helenus/agent/movement"
	"helenus/agent/movement/rebalance"
	"helenus/agent/movement/stream"
	"helenus/agent/network"
	"helenus/agent/paxos"
	"helenus/agent/platform"
	"helenus/agent/query"
	"helenus/agent/query/stats"
	"helenus/agent/query/system"
	"helenus/agent/repair"
	"helenus/agent/repair/manual"
	"helenus/agent/repair/schedule"
	"helenus/agent/replica"
	"helenus/agent/security/auth"
	"helenus/agent/server"
	"helenus/agent/tracing"
	"helenus/internal/adminapi/operation"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/store"
)

// Subsystems are the parts of a node that operators inspect and control.
type Subsystems struct {
	Store       *store.Store
	Compactions *tableops.CompactionHistory
	Jobs        *job.Runner
	Tables      *system.Tables
	Catalog     *catalog.Catalog
	Replica     *replica.Replica
	Paxos       *paxos.Acceptor
	Hints       *hint.Hints
	Coord       *coord.Coordinator
	Tracer      *tracing.Tracer

	Auth         *auth.Guard // nil if authentication is disabled
	Statements   *stats.Registry
	Engine       *query.Engine
	ClientBudget *budget.Budget
	Server       *server.Server
	Service      *lifecycle.Service

	Stream   *stream.Stream
	Mover    *movement.Mover
	SetAside SetAside
	Health   *health.Monitor
	Repairs  *repair.Repairs
	Backup   *backup.Backup
	Feeds    *feed.Feeds
	Fleet    *ec2.Fleet // nil unless ec2_bucket is set

	// Handlers are the operations of all other subsystems.
	Handlers operation.Handlers
}

// Admin is the part of a node that serves operators.
type Admin struct {
	API  *httpapi.Server
	Ring *ringops.Admin
	// Controllers are the cluster jobs that act as an operator would: balancing, scheduled repair and the doctor.
	Controllers []job.Controller

	recorder *history.Recorder
	archive  *history.Archive
	diagnose *diagnose.Admin
}

// New creates the admin operations, and collects the operations of all subsystems in r.Operations. It also registers
// the node's metrics and system views.
func New(r *platform.Resources, c *cluster.Cluster, s Subsystems) (*Admin, error) {
	a, log := &Admin{}, r.Loggers.For(liveconfig.LogRing)
	a.Ring = ringops.New(ringops.Options{
		Members:  c.Members,
		Mover:    s.Mover,
		Stream:   s.Stream,
		States:   c.Applied,
		Store:    s.Store,
		Jobs:     s.Jobs,
		Settings: r.Settings,
		Allocate: c.TokenAllocator(),
		Cluster:  c.Log,
		Health:   s.Health,
		Service:  s.Service,
		Depart:   c.Depart,
		Log:      r.Log,
	})
	tables := tableops.New(tableops.Options{
		Members:  c.Members,
		Metadata: s.Catalog,
		Store:    s.Store,
		Mover:    s.Mover,
		Paxos:    s.Paxos,
		Jobs:     s.Jobs,
		Settings: r.Settings,
		History:  s.Compactions,
		Coord:    s.Coord,
		Started:  r.Started,
		Now:      r.Now,
		Log:      r.Log,
		Clock:    c.Clock,

		Statements: s.Statements,
	})
	loader := load.New(load.Options{
		Tables:   tables,
		Members:  c.Members,
		Store:    s.Store,
		Replica:  s.Replica,
		Stream:   s.Stream,
		Jobs:     s.Jobs,
		Settings: r.Settings,
		Metadata: s.Catalog,
		Rand:     r.Rand,
		Now:      r.Now,
		Log:      r.Log,
		Clock:    c.Clock,
	})
	repairs := manual.New(manual.Options{
		Members:  c.Members.Following(),
		Mover:    s.Mover,
		Repairs:  s.Repairs,
		Streams:  s.Stream,
		Store:    s.Store,
		Jobs:     s.Jobs,
		Tables:   tables,
		Metadata: s.Catalog,
		Tracer:   s.Tracer,
		Settings: r.Settings,
		Now:      r.Now,
		Clock:    c.Clock,
	})
	rebalancer := rebalance.New(rebalance.Options{Self: c.ID(), Metadata: s.Catalog, Members: c.Members, Mover: a.Ring,
		Store: s.Store, Cores: r.Cores, Node: r.Operations, Now: r.Now, Log: log, Authenticates: s.Auth != nil})
	scheduler := schedule.New(schedule.Options{
		Self:     c.ID(),
		Metadata: s.Catalog,
		Members:  c.Members.Following(),
		Node:     r.Operations,
		Host:     &repairHost{s, r.Settings, tables, repairs},
		Now:      c.Clock.Now,
		Rand:     r.Rand,
		Log:      log,
	})
	a.Controllers = append(rebalancer.Controllers(), scheduler.Controller())
	a.Controllers = append(a.Controllers, loader.Controllers()...)

	a.recorder = newRecorder(r, c, s)
	a.archive = history.OpenArchive(r.PlainFS, r.DataDir(), a.recorder, r.Events, r.Log)
	statements := &stats.Admin{Registry: s.Statements, State: c.Members.State, Alive: c.Members.Alive,
		Members: c.Members.Direct()}
	status := newStatus(r, c, s, a.Ring, scheduler, statements)
	a.diagnose = diagnose.New(diagnose.Options{
		Stalls:      r.Stalls,
		Config:      &r.Config,
		System:      r.System,
		FS:          r.PlainFS,
		MemoryBytes: r.MemoryBytes,
		Resolve:     r.Resolve.Resolve,
		Subsystems:  &diagnosed{s, c},
		Storage:     &storage{s.Store, s.Hints, s.SetAside},
		Node:        r.Operations,
		Members:     c.Members.Direct(),
		Now:         r.Now,
		Log:         r.Log,
	})
	periodicDoctor := alarm.New(alarm.Options{Self: c.ID(), Members: c.Members, Gossip: c.Gossip, Node: r.Operations,
		Interval: r.Config.DoctorInterval, Webhook: newWebhook(r), Now: r.Now, Log: r.Log})
	a.Controllers = append(a.Controllers, periodicDoctor.Controller())
	s.Tables.Register(tables.VirtualTables())
	s.Tables.Register(status.VirtualTables())
	s.Tables.Register(repairs.VirtualTables())
	s.Tables.Register(rebalancer.VirtualTables())
	if err := r.Metrics.Register(slices.Concat(status.Metrics(), tables.Metrics(), s.Health.Metrics(),
		s.Health.Slowness().Metrics(),
		c.Credentials.TLS.Metrics(), s.Backup.Metrics(), s.Feeds.Metrics(), scheduler.Metrics(),
		s.Server.Metrics(), s.Statements.Metrics(), periodicDoctor.Metrics(), a.diagnose.Metrics())...); err != nil {
		return nil, err
	}

	*r.Operations = slices.Concat(s.Handlers, r.Settings.Handlers(s.Catalog), batchlog.Handlers(s.Coord.Batchlog()))
	for _, part := range []interface{ Handlers() operation.Handlers }{
		status, s.Jobs, s.Service, r.Loggers, c.Credentials.TLS, a.Ring, tables, loader, repairs, rebalancer,
		scheduler, a.diagnose, s.Backup, s.Feeds, a.recorder, statements, r.Logs, r.Events, c.Audit, &usage{r, c, s},
		&identity{c, s.Service, r.Operations},
		&metalog.Admin{Log: c.Log, Now: c.Clock.Now},
		&gossip.Admin{Gossip: c.Gossip, Self: c.ID(), Service: s.Service, Seeds: c, Log: r.Log},
		&hint.Admin{Hints: s.Hints, States: c.Log, Members: c.Members},
		&auth.Admin{Metadata: s.Catalog},
	} {
		*r.Operations = append(*r.Operations, part.Handlers()...)
	}
	return a, a.serve(r, c, s.Auth, status)
}

// newWebhook returns nil unless doctor_webhook_file is set.
func newWebhook(r *platform.Resources) *alarm.Webhook {
	if r.Config.DoctorWebhookFile == "" {
		return nil
	}
	return &alarm.Webhook{File: r.Config.DoctorWebhookFile, ReadFile: r.ReadFile, CheckPrivate: r.CheckPrivate,
		Dial: r.Net.Dial, Proxy: r.HTTPProxy}
}

// CheckConfig returns an error if a file that this package needs is unusable.
func CheckConfig(r *platform.Resources) error {
	if w := newWebhook(r); w != nil {
		return w.Check()
	}
	return nil
}

func newStatus(
	r *platform.Resources,
	c *cluster.Cluster,
	s Subsystems,
	ring *ringops.Admin,
	scheduler *schedule.Scheduler,
	statements *stats.Admin,
) *nodestatus.Admin {
	return nodestatus.New(nodestatus.Options{
		Elastic:       r.Scheduler,
		Members:       c.Members,
		Service:       s.Service,
		Health:        s.Health,
		Settings:      r.Settings,
		Loggers:       r.Loggers,
		Store:         s.Store,
		Gossip:        c.Gossip,
		Hints:         s.Hints,
		Wire:          c.Wire,
		Replica:       s.Replica,
		Coord:         s.Coord,
		Engine:        s.Engine,
		Server:        s.Server,
		Mover:         s.Mover,
		Ring:          ring,
		Jobs:          s.Jobs,
		Stream:        s.Stream,
		Repairs:       s.Repairs,
		Statements:    statements,
		Logs:          r.Logs,
		Panics:        r.Panics,
		Refusals:      r.Refusals,
		ClientBudget:  s.ClientBudget,
		Clock:         c.Clock,
		Scheduler:     scheduler,
		Backup:        s.Backup,
		Feeds:         s.Feeds,
		Snitch:        c.Snitch.Name(),
		DynamicSnitch: r.Config.DynamicSnitch,
		Generation:    c.Generation,
		Build:         r.Build,
		PID:           r.PID,
		Started:       r.Started,
		Now:           r.Now,
	})
}

// newRecorder returns a Recorder for the requests that this node coordinates and for the local load of each table.
func newRecorder(r *platform.Resources, c *cluster.Cluster, s Subsystems) *history.Recorder {
	l := &s.Coord.Stats().Latencies
	node := history.Subject{Errors: s.Server.Stats().Errors.Load,
		Reads:  []*metrics.Histogram{&l.Reads.Histogram, &l.Ranges.Histogram, &l.CASReads.Histogram},
		Writes: []*metrics.Histogram{&l.Writes.Histogram, &l.CASWrites.Histogram}}
	tables := func(visit func(history.Subject)) {
		s.Store.VisitCounters(func(t *schema.Table, n *store.Counters) {
			visit(history.Subject{
				Keyspace: t.Keyspace,
				Table:    t.Name,
				System:   meta.IsSystemKeyspace(t.Keyspace),
				Reads:    []*metrics.Histogram{&n.Reads.Histogram, &n.Ranges.Histogram},
				Writes:   []*metrics.Histogram{&n.Writes.Histogram},
			})
		})
	}
	host := history.UnknownHost
	if r.Host != nil {
		host = func() history.Host { return withElasticWork(r.Host(c.Node.Broadcast.Addr()), r.Scheduler) }
	}
	return history.New(history.Options{Now: r.Now, Node: node, Tables: tables, Host: host,
		Exists: func(keyspace, table string) bool { return c.Applied.State().Schema.Find(keyspace, table) != nil }})
}

// adminIdleMax bounds the memory that unauthenticated clients of the admin API can hold with unfinished requests.
const adminIdleMax = 512

// serve creates the admin API and the console. r.Operations must be complete.
func (a *Admin) serve(r *platform.Resources, c *cluster.Cluster, guard *auth.Guard, status *nodestatus.Admin) error {
	log := r.Loggers.For(liveconfig.LogAdmin)
	var checked operation.Handlers // set below; unlike handlers, it checks the caller
	pages, err := console.New(console.Options{Node: &checked, HostID: c.ID().String(), HasLeft: c.Members.HasLeft,
		Member:  func(name string) (operation.Node, error) { return a.API.Member(name) },
		Address: c.Node.Broadcast.Addr().String(), Release: helenus.Version, Now: r.Now, Log: log})
	if err != nil {
		return err
	}

	a.API, err = httpapi.New(httpapi.Options{
		Registry:  r.Metrics,
		Metrics:   r.Config.Metrics,
		Log:       log,
		Release:   helenus.ReleaseVersion,
		Member:    c.Members.Node,
		HostID:    c.ID().String(),
		HasLeft:   c.Members.HasLeft,
		Self:      c.Node.Broadcast.Addr().String(),
		Addresses: slices.Collect(maps.Values(r.OwnAddresses())),
		Auth:      guard,
		TLS:       c.Credentials.TLS.Admin.ForServer(),
		Audit:     c.Audit,
		Now:       r.Now,
		Rand:      r.Rand,
		Pages:     pages.Pages(),
		Assets:    pages.Assets(),
		LoginForm: pages.LoginForm,
		IdleMax:   min(liveconfig.IdleMax(r.OpenFilesMax, r.Config.MemoryLimitBytes), adminIdleMax),

		ScrapeTargets:  status.ScrapeTargets,
		ShownClusterID: func() string { return shownClusterID(c.Log.State()) },
	}, *r.Operations)
	if err == nil {
		checked = a.API.Table()
		c.Relay.Serve(checked)
	}
	return err
}

// Tasks returns the loops that record the node's history and serve operators, until their context is done.
func (a *Admin) Tasks(ports network.Ports) []func(context.Context) error {
	tasks := []func(context.Context) error{a.recorder.Run}
	for _, ln := range []net.Listener{ports.Operators, ports.Loopback, ports.Socket} {
		if ln != nil {
			tasks = append(tasks, func(ctx context.Context) error { return a.API.Run(ctx, ln) })
		}
	}
	if ports.Metrics != nil {
		tasks = append(tasks, func(ctx context.Context) error { return a.API.RunMonitoring(ctx, ports.Metrics) })
	}
	return tasks
}

// Tick samples the disk usage and saves part of the history. Call it once a minute.
func (a *Admin) Tick() {
	a.diagnose.Tick()
	a.archive.Save()
}

// SaveHistory saves all of the history, at shutdown.
func (a *Admin) SaveHistory() { a.archive.SaveAll() }

// withElasticWork adds the scheduler's CPU times to a measurement of the host.
func withElasticWork(h history.Host, s *elastic.Scheduler) history.Host {
	for _, u := range s.Usage() {
		if u.Kind == elastic.LongRead {
			h.LongReadSeconds = u.CPUTime.Seconds()
		} else {
			h.MaintenanceSeconds += u.CPUTime.Seconds()
		}
	}
	return h
}
