package agent

import (
	"errors"
	"slices"

	"helenus"
	"helenus/agent/admin"
	"helenus/agent/admin/relay"
	"helenus/agent/admin/tableops"
	"helenus/agent/cluster"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config/liveconfig"
	"helenus/agent/hint"
	"helenus/agent/job"
	"helenus/agent/network/wire"
	"helenus/agent/platform"
	"helenus/agent/recovery/offline"
	"helenus/agent/replica"
	"helenus/internal/adminapi/operation"
	"helenus/store"
)

// assemble creates the parts of a node in dependency order. Each gets the parts before it as arguments. Where two
// subsystems need each other, the earlier one names what it needs in an interface, and gets it through a method such as
// Connect before the node runs.
func (a *Agent) assemble() error {
	r := a.resources
	if err := offline.Configure(r); err != nil {
		return err
	}
	setup, err := configure(r)
	if err != nil {
		return err
	}

	// A node whose first directory is an empty mount point must not create an identity there, or found a cluster.
	if !metalog.IsUsed(r.FS, r.MetadataDir()) {
		if err := CheckDirectories(&r.Config, r.FS, r.Log); err != nil {
			return err
		}
	}

	member, err := cluster.Open(r, setup)
	if err != nil {
		return err
	}
	a.opened.member = member
	s, err := openStorage(r, member, storeOptions(r, member), &a.opened)
	if err != nil {
		return withRemedy(err)
	}
	a.cluster, err = member.Connect(s.store)
	if err != nil {
		return err
	}
	a.opened.relay = a.cluster.Relay
	a.data, err = openDataPath(r, a.cluster, s, &a.opened)
	if err != nil {
		return err
	}
	c, d := a.cluster, a.data
	a.clients = newClientPath(r, c, d)
	a.maintenance = newMaintenance(r, c, d, a.clients)
	a.opened.maintenance = a.maintenance
	a.keeper = c.Credentials.NewKeeper(c.Log, d.catalog, c.Members, d.coord, c.Audit)
	a.fleet = newFleet(r, c, d, a.maintenance.mover, a.keeper)
	a.admin, err = admin.New(r, c, a.subsystems())
	if err != nil {
		return err
	}

	a.maintenance.mover.Connect(a.maintenance.repairs, a.admin.Ring)
	d.catalog.Connect(a.admin.Ring, a.maintenance.backup, a.maintenance.feeds, r.Settings)
	c.Log.UseJoinGate(a.maintenance.setAside)
	c.Wire.ServeJoins(a.keeper.ServeJoin)
	if err := c.Wire.Register(a.verbs()); err != nil {
		return err
	}
	if err := a.maintenance.restorer.Recover(); err != nil {
		return err
	}
	d.catalog.Start()
	return nil
}

// configure validates the configuration, and loads the files and other data that it refers to. It writes nothing.
func configure(r *platform.Resources) (cluster.Setup, error) {
	setup, err := cluster.Configure(r)
	invalid := errors.Join(liveconfig.CheckMemory(r.Config, r.MemoryBytes), checkFleet(&r.Config), admin.CheckConfig(r))
	return setup, errors.Join(err, helenus.Misconfigured(invalid))
}

// verbs returns all requests that this node serves for others.
func (a *Agent) verbs() []wire.Verb {
	d, m := a.data, a.maintenance
	return slices.Concat(a.cluster.Verbs(), d.replica.Verbs(), d.paxos.Verbs(), d.coord.Verbs(), d.hints.Verbs(),
		m.stream.Verbs(), m.repairs.Verbs(), m.restorer.Verbs(), m.feeds.Verbs(), m.recovery.Verbs())
}

func (a *Agent) subsystems() admin.Subsystems {
	d := a.data
	p := a.clients
	m := a.maintenance
	return admin.Subsystems{
		Store:        d.store,
		Compactions:  d.compactions,
		Jobs:         d.jobs,
		Tables:       d.tables,
		Catalog:      d.catalog,
		Replica:      d.replica,
		Hints:        d.hints,
		Coord:        d.coord,
		Tracer:       d.tracer,
		Auth:         p.auth,
		Statements:   p.statements,
		Engine:       p.engine,
		ClientBudget: p.memory,
		Server:       p.server,
		Service:      p.service,
		Stream:       m.stream,
		Paxos:        d.paxos,
		Mover:        m.mover,
		SetAside:     m.setAside,
		Health:       m.health,
		Repairs:      m.repairs,
		Backup:       m.backup,
		Fleet:        a.fleet,
		Feeds:        m.feeds,
		Handlers: slices.Concat(a.keeper.Handlers(), m.views.Handlers(), m.restorer.Handlers(), m.recovery.Handlers(),
			m.leases.Handlers(), operation.Handlers{
				operation.CheckRestart.By(a.checkRestart), operation.PreviewRestart.By(a.previewRestart),
			}),
	}
}

// closers has what must be closed, as far as it has been opened. The order of closing is not the reverse of opening.
type closers struct {
	relay       *relay.Relay
	jobs        *job.Runner
	maintenance *maintenance
	replica     *replica.Replica
	store       *store.Store
	compactions *tableops.CompactionHistory
	hints       *hint.Hints
	member      *cluster.Member
}

func (c *closers) close(r *platform.Resources) error {
	var errs []error
	if c.relay != nil {
		c.relay.Close()
	}
	if c.jobs != nil {
		c.jobs.Close()
	}
	if c.maintenance != nil {
		c.maintenance.stream.Close()
		c.maintenance.feeds.Close()
		c.maintenance.repairs.Close()
	}
	if c.replica != nil {
		c.replica.Close()
	}
	if c.store != nil {
		errs = append(errs, c.store.Close(), r.UnlessDiskFull(c.compactions.Save()))
	}
	if c.hints != nil {
		c.hints.Close() // after the store: its last writes may leave hints
	}
	if c.member != nil {
		errs = append(errs, c.member.Close())
	}
	return errors.Join(errs...)
}
