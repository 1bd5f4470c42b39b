package agent

import (
	"net"
	"strconv"
	"time"

	"helenus"
	"helenus/agent/cluster"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/agent/platform"
	"helenus/agent/query"
	"helenus/agent/query/stats"
	"helenus/agent/query/system"
	"helenus/agent/security"
	"helenus/agent/security/auth"
	"helenus/agent/server"
	"helenus/agent/thrift"
	"helenus/internal/budget"
)

// clientPath has the subsystems between a client and the coordinator.
type clientPath struct {
	auth       *auth.Guard     // nil if authentication is disabled
	contact    *health.Contact // nil if the node always trusts its roles
	statements *stats.Registry
	engine     *query.Engine
	memory     *budget.Budget // for client requests
	server     *server.Server
	service    *lifecycle.Service
}

// connectionBytesMax bounds the request bytes that one client connection may have in flight.
const connectionBytesMax = 16 << 20

func newClientPath(r *platform.Resources, c *cluster.Cluster, d *dataPath) *clientPath {
	log := r.Loggers.For(liveconfig.LogCQL)
	p := &clientPath{statements: newStatementStats(r, c)}
	if r.Config.DistrustsRolesWhenCutOff() {
		p.contact = health.NewContact(c.ID(), c.Applied, c.Gossip, r.Log)
	}
	p.auth = security.NewGuard(r, c.Node.Datacenter, c.Applied, p.contact)
	var authenticator server.Authenticator
	if p.auth != nil {
		authenticator = p.auth
	}

	p.engine = query.New(query.Options{
		Coordinator:      d.coord,
		Metadata:         d.catalog,
		Partitioner:      r.Partitioner,
		Now:              c.Clock.Now,
		Zone:             r.Zone,
		Clock:            c.Clock,
		Rand:             r.Rand,
		Log:              log,
		Panics:           r.Panics,
		Truncate:         d.truncate,
		Describe:         d.describe,
		Auth:             p.auth,
		Revocations:      d.coord,
		Audit:            c.Audit,
		PreparedBytesMax: int(r.Config.PreparedStatementsBytes),
		Limits:           queryLimits(&r.Config),
		Tombstones: func() (warn, fail int) {
			cfg := r.Settings.Config()
			return cfg.TombstoneWarn, cfg.TombstoneFail
		},
		RequestTimeout: func() time.Duration { return r.Settings.Config().RequestTimeout },
		Features:       r.Config.Features,
		Statements:     p.statements,
		Policy:         r.Config.Policy,
		FullDisks:      func() map[helenus.HostID]bool { return c.Gossip.Snapshot().FullDisks() },
	})
	p.engine.Protect(r.Config.Guardrails.Settings)
	p.engine.SetDenylist(r.Config.Denylist)
	d.tables.Register(map[string]func() []system.Record{"system.prepared_statements": p.preparedStatements})

	p.memory = r.Budget.Child("native transport", r.Config.InFlightBytesMax)
	p.server = server.New(server.Options{
		Engine:          p.engine,
		State:           c.Applied,
		Peers:           c.Members,
		Self:            c.ID(),
		Auth:            authenticator,
		Audit:           c.Audit,
		Tracer:          d.tracer,
		Log:             log,
		Panics:          r.Panics,
		Stalls:          r.Stalls,
		Budget:          p.memory,
		Responses:       r.NewResponsePool("responses to clients"),
		Statements:      p.engine,
		Windows:         d.windows,
		SyncCork:        &r.SyncCork,
		ResponseCork:    &r.ResponseCork,
		Workers:         liveconfig.Workers(r.Cores),
		FrameBytesMax:   int(r.Config.FrameBytesMax),
		InFlightBytes:   int(min(r.Config.InFlightPerAddrBytesMax, connectionBytesMax)),
		Limits:          clientLimits(&r.Config),
		WaitMax:         r.Config.NativeTimeout,
		ThrowOnOverload: r.Config.ThrowOnOverload,
		TLS:             c.Credentials.TLS.Client.ForServer(),
		TLSOptional:     r.Config.ClientTLS.Optional,
		DrainTimeout:    r.Settings.LongestRequest,
		OnOverload:      func(o server.Overload) { r.Events.Overloaded(c.Node.Broadcast, o.Role, o.Table, o.Key) },
	})

	api := thrift.New(thrift.Options{Engine: p.engine, Metadata: d.catalog, Members: c.Members, Tracer: d.tracer,
		Datacenter: c.Node.Datacenter, Snitch: r.Config.Snitch, Log: log,
		ResultBytesMax: queryLimits(&r.Config).UnpagedBytesMax})

	port := func(s *server.Server, number int, starts bool) lifecycle.Port {
		address := net.JoinHostPort(r.Config.RPCAddress, strconv.Itoa(number))
		return lifecycle.Port{Address: address, Server: s, StartsOff: !starts}
	}
	p.service = lifecycle.New(lifecycle.Options{
		Self:         c.ID(),
		Generation:   c.Generation,
		States:       c.Applied,
		Net:          r.Net,
		CQL:          port(p.server, r.Config.NativePort, r.Config.StartNative),
		Thrift:       port(p.server.For(api, int(r.Config.ThriftFrameBytesMax)), r.Config.RPCPort, r.Config.StartRPC),
		Store:        d.store,
		Peers:        c,
		Troubled:     r.Trouble.Raise,
		Exit:         r.Exit,
		AdminAddress: net.JoinHostPort(r.Config.AdminAddress, strconv.Itoa(r.Config.AdminPort)),
		Started:      r.Started,
		Now:          r.Now,
		Log:          r.Log,
	})

	r.Settings.Subscribe(func(cfg *config.Config) {
		p.server.SetLimits(clientLimits(cfg))
		p.engine.Protect(cfg.Guardrails.Settings)
		p.engine.SetDenylist(cfg.Denylist)
		p.engine.SetKeyspaceFactor(cfg.DefaultKeyspaceRF)
	})
	return p
}

// preparedStatements returns the rows of system.prepared_statements.
func (p *clientPath) preparedStatements() (out []system.Record) {
	for _, s := range p.engine.ListPrepared() {
		record := system.Record{"prepared_id": s.ID[:], "query_string": s.Text}
		if s.Keyspace != "" {
			record["logged_keyspace"] = s.Keyspace
		}
		out = append(out, record)
	}
	return out
}

func queryLimits(cfg *config.Config) query.Limits {
	l := query.DefaultLimits()
	l.BatchWarnBytes, l.BatchFailBytes = int(cfg.BatchWarnBytes), int(cfg.BatchFailBytes)
	l.UnloggedBatchWarn, l.KeyspaceFactor = cfg.UnloggedBatchWarn, cfg.DefaultKeyspaceRF
	l.CapsExpiry, l.WarnsOfExpiry = cfg.ExpiryOverflow != "reject", cfg.ExpiryOverflow != "cap_nowarn"
	if cfg.ReadThresholds {
		l.PageWarnBytes, l.PageFailBytes = cfg.ReadSizeWarnBytes, cfg.ReadSizeFailBytes
	}
	l.MaxMutationBytes = int(cfg.MutationBytesMax)
	// Scale the result limit down on small nodes, but keep it large enough to read back the largest mutation.
	l.UnpagedBytesMax = max(min(l.UnpagedBytesMax, int(cfg.InFlightBytesMax)), 2*l.MaxMutationBytes)
	l.PageBytesMax = min(l.PageBytesMax, l.UnpagedBytesMax/2)
	return l
}

// clientLimits returns the limits on client connections and requests.
func clientLimits(cfg *config.Config) server.Limits {
	l := server.Limits{
		NewestOnly:         !cfg.AllowOlderProtocols,
		ConnectionsMax:     cfg.ConnectionsMax,
		ConnectionsPerHost: cfg.ConnectionsPerIPMax,
		IdleTimeout:        cfg.NativeIdleTimeout,
		InFlightPerHost:    cfg.InFlightPerAddrBytesMax,
		Deadline:           admissionTimeouts(cfg).Request,
	}
	l.RequestsPerSecondPerRole = cfg.RoleRequestsPerSecondMax
	if cfg.RateLimiting {
		l.RequestsPerSecond = cfg.RequestsPerSecondMax
	}
	return l
}

func newStatementStats(r *platform.Resources, c *cluster.Cluster) *stats.Registry {
	return stats.New(stats.Options{
		Now:       c.Clock.Now,
		Log:       r.Loggers.For(liveconfig.LogCQL),
		SlowLimit: func() time.Duration { return r.Settings.Config().SlowStatement },
		TableExists: func(keyspace, table string) bool {
			return c.Applied.State().Schema.Find(keyspace, table) != nil
		},
		RoleExists: func(role stats.Role) bool {
			current := c.Applied.State().Roles.Find(role.Name)
			return current != nil && uint64(current.Generation) == role.Generation
		},
	})
}
