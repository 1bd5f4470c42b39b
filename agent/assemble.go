package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"runtime"
	"slices"
	"strconv"
	"time"

	"helenus"
	"helenus/agent/admin/console"
	"helenus/agent/admin/diagnose"
	"helenus/agent/admin/history"
	"helenus/agent/admin/httpapi"
	"helenus/agent/admin/nodestatus"
	"helenus/agent/admin/relay"
	"helenus/agent/admin/ringops"
	"helenus/agent/admin/tableops"
	"helenus/agent/clock"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/members"
	"helenus/agent/cluster/metalog"
	"helenus/agent/cluster/snitch"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/coord/batchlog"
	"helenus/agent/hint"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/agent/movement"
	"helenus/agent/movement/rebalance"
	"helenus/agent/movement/stream"
	"helenus/agent/network/internode"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/query"
	"helenus/agent/query/system"
	"helenus/agent/repair"
	"helenus/agent/repair/manual"
	"helenus/agent/repair/schedule"
	"helenus/agent/replica"
	"helenus/agent/security/audit"
	"helenus/agent/security/auth"
	"helenus/agent/server"
	"helenus/agent/tracing"
	"helenus/agent/views"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
)

// assemble creates the subsystems in dependency order. A few dependencies are circular, such as the one between the
// replica and the coordinator. In that case the subsystem that is created first gets a closure that looks up the other
// one in the Agent. These closures are not called before the last step.
func (a *Agent) assemble(p token.Partitioner) error {
	for _, step := range []func() error{
		a.configure,
		func() error { return a.openCluster(p) },
		a.openAudit, a.openLineage, a.consultPeers, a.openClock, a.openJobs,
		func() error { return a.openStore(p) },
		a.beginGeneration, a.openNetwork,
		func() error { return a.openDataPath(p) },
		func() error { a.openClientPath(p); return nil },
		func() error { a.openMovement(p); return nil },
		a.openRestore, a.registerVerbs, a.openAdmin,
		func() error { return a.catalog.Recover() },
		func() error { a.stateApplied(a.applied.State()); return nil },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// configure validates the configuration and loads the files and other data that it refers to. It writes nothing.
func (a *Agent) configure() error {
	memoryErr, placeErr := liveconfig.CheckMemory(a.cfg, a.env.MemoryBytes), a.findPlace()
	credentialsErr := a.loadCredentials() // may add seeds
	var seedsErr error
	a.seeds, seedsErr = internode.NewSeeds(&a.cfg, a.env.Resolve,
		func(addresses []helenus.Endpoint, unresolved []string) {
			a.gossip.SetSeeds(addresses)
			a.cluster.SetSeeds(addresses, unresolved)
		}, a.env.Log)
	return errors.Join(placeErr,
		helenus.Misconfigured(errors.Join(memoryErr, seedsErr, credentialsErr, a.checkFleet())))
}

// placeTimeout bounds how long startup waits for a cloud's metadata service.
const placeTimeout = 30 * time.Second

// findPlace asks the snitch for this node's datacenter and rack.
func (a *Agent) findPlace() error {
	broadcast, err := a.env.Resolve.Resolve(context.Background(), a.cfg.BroadcastAddress)
	if err != nil {
		return fmt.Errorf("broadcast_address: %w", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), placeTimeout)
	defer cancel()
	a.place, err = snitch.New(ctx,
		snitch.Options{Name: a.cfg.Snitch, ReadFile: a.readFile, Broadcast: broadcast, Dial: a.env.Net.Dial})
	switch {
	case err == nil:
	case a.cfg.Snitch == snitch.EC2 || a.cfg.Snitch == snitch.EC2MultiRegion:
		return err // the metadata service may come back
	default:
		return helenus.Misconfigured(err)
	}
	for _, note := range a.place.Notes() {
		a.env.Log.Info(note)
	}
	return nil
}

func (a *Agent) readFile(name string) ([]byte, error) {
	if a.env.ReadFile == nil {
		return nil, fs.ErrNotExist
	}
	return a.env.ReadFile(name)
}

// useReserve lets env.FS use reserved disk space when the disk is full. The reserve is at least two commit log segments
// large: one segment to record a DROP or TRUNCATE, and the same amount for metadata, transaction logs and snapshot
// manifests.
func (a *Agent) useReserve() {
	dirs := append(slices.Clone(a.cfg.DataDirectories), a.cfg.CommitLogDirectory)
	a.reserve = vfs.NewReserve(a.env.FS, dirs, max(a.cfg.DiskReserveBytes, 2*a.cfg.CommitLogSegmentBytes), store.IsBulk)
	a.plainFS, a.env.FS = a.env.FS, a.reserve.FS()
}

// unlessDiskFull logs a disk-full error as a warning instead of returning it. Use it for files that the node does not
// need at its next start.
func (a *Agent) unlessDiskFull(err error) error {
	if vfs.DiskFull(err) {
		a.env.Log.Warn("the disk is full; an optional file was not saved at shutdown", "error", err)
		return nil
	}
	return err
}

// dataDir is the directory for the files that belong to no table.
func (a *Agent) dataDir() string { return a.cfg.DataDirectories[0] }

func (a *Agent) openCluster(p token.Partitioner) error {
	err := catalog.CheckDataDir(a.env.FS, a.dataDir(), MetadataDir(a.dataDir()))
	if err != nil {
		return helenus.Misconfigured(err)
	}
	if a.node, err = a.describeNode(); err != nil {
		return err
	}
	var initial []token.Token
	for _, text := range a.cfg.InitialToken {
		t, err := p.Parse(text)
		if err != nil {
			return helenus.Misconfigured(fmt.Errorf("initial_token: %w", err))
		}
		initial = append(initial, t)
	}
	local, install, err := system.Keyspaces()
	if err != nil {
		return err
	}
	seeds, unresolved := a.seeds.Current()
	options := metalog.Config{
		Dir:             MetadataDir(a.dataDir()),
		ClusterName:     a.cfg.ClusterName,
		Partitioner:     p,
		Local:           local,
		Install:         install,
		Owner:           store.OwnerOf(a.env.FS, a.cfg.CommitLogDirectory),
		Node:            a.node,
		NumTokens:       a.cfg.NumTokens,
		InitialTokens:   initial,
		OnStorageError:  a.trouble.Raise,
		OnChange:        a.events.MetadataChanged,
		JoinWithoutData: !a.cfg.AutoBootstrap,
		Replaces:        a.env.Resolve.Replaced(&a.cfg),
		AcceptDiverged:  a.cfg.AcceptStaleData,
		MayJoin:         func(s *meta.State) error { return a.place.Check(s.Topology.Nodes()) },
		Seeds:           seeds,
		UnresolvedSeeds: unresolved,
		Allocate:        a.tokenAllocator(),
		Rand:            reader(a.env.Rand),
		Log:             a.loggers.For(liveconfig.LogRing),
	}
	if err := a.applyIdentity(&options); err != nil {
		return err
	}
	if a.cluster, err = metalog.Open(a.env.FS, options); err != nil {
		return err
	}
	if err := a.startIdentity(); err != nil {
		return err
	}
	var keys internode.Keys
	if a.identity != nil {
		keys = a.identity
	}
	self := a.node
	self.HostID = a.cluster.Self()
	a.dialer = internode.NewDialer(internode.Options{
		Self:        self,
		State:       a.cluster.State,
		Dial:        a.dialPeer,
		PreferLocal: a.place.PreferLocal,
		Encryption:  a.cfg.NodeTLS,
		TLS:         a.certs.Outbound.Config,
		Keys:        keys,
		Locate: func(to wire.Target) helenus.Endpoint {
			if a.gossip == nil { // consultPeers dials before gossip exists
				return to.Addr
			}
			return a.gossip.Locate(to)
		},
	})
	return nil
}

// openAudit starts the audit log. It does not use the disk reserve, because anybody can cause records. The dot in the
// name of the default directory prevents a clash with a keyspace.
func (a *Agent) openAudit() (err error) {
	a.audit, err = audit.Open(audit.Options{
		FS:         a.plainFS,
		Settings:   a.cfg.Audit,
		Queries:    a.cfg.QueryLog,
		DefaultDir: a.dataDir() + "/audit.logs",
		Host:       a.node.Broadcast,
		OnChange:   func(r audit.Record) { a.events.Audited(a.node.Broadcast, r) },
		IsRole:     func(name string) bool { return a.cluster.State().Roles.Find(name) != nil },
		Now:        a.env.Now,
		Log:        a.env.Log,
	})
	if err != nil {
		return err
	}
	return a.env.Metrics.Register(a.audit.Metrics()...)
}

func (a *Agent) openClock() (err error) {
	if a.clock, err = clock.Open(a.plainFS, MetadataDir(a.dataDir())+"/clock", a.env.Now,
		a.loggers.For(liveconfig.LogRing)); err != nil {
		return err
	}
	return a.env.Metrics.Register(a.clock.Metrics()...)
}

func (a *Agent) openJobs() (err error) {
	dir := a.dataDir() + "/jobs"
	if err = a.env.FS.MkdirAll(dir); err == nil {
		err = a.env.FS.SyncDir(a.dataDir())
	}
	if err == nil {
		a.jobs, err = job.Open(job.Options{
			FS:     a.plainFS,
			Dir:    dir,
			States: &a.applied,
			Leads:  a.leads,
			Log:    a.loggers.For(liveconfig.LogAdmin),
		})
	}
	return err
}

func (a *Agent) openStore(p token.Partitioner) (err error) {
	a.compactions = tableops.OpenHistory(a.plainFS, a.dataDir()+"/compactions.history",
		a.loggers.For(liveconfig.LogCompaction))
	state := a.cluster.State()
	if a.store, err = store.Open(storeOptions(a, p), state.Schema, uint64(state.Epoch)); err == nil {
		a.clock.Hear(a.store.LastSecond())
		a.applied.Publish(state)
	}
	return err
}

// openNetwork creates gossip, the wire and the member directory. They send nothing until Run is called.
func (a *Agent) openNetwork() (err error) {
	if a.generation, err = gossip.NextGeneration(a.env.FS, MetadataDir(a.dataDir()), a.env.Now(),
		a.env.Log); err != nil {
		return err
	}
	seeds, _ := a.seeds.Current()
	a.env.Members = a.prober()
	a.gossip, err = gossip.New(gossip.Options{
		Self:                a.self(),
		Generation:          a.generation,
		Peers:               a.peers,
		Seeds:               seeds,
		Epoch:               func() meta.Epoch { return a.cluster.State().Epoch },
		OnNewerEpoch:        a.cluster.NotifyEpoch,
		OnLiveness:          a.events.LivenessChanged,
		Cluster:             func() wire.ClusterID { return a.cluster.Identity().Cluster },
		Rand:                a.env.Rand,
		Log:                 a.loggers.For(liveconfig.LogRing),
		Now:                 a.env.Now,
		PhiConvictThreshold: a.cfg.PhiConvictThreshold,
		Members:             a.env.Members,
		Net:                 a.dialer,
		Key:                 a.currentGossipKey(),
	})
	if err != nil {
		return err
	}
	opts := a.wireOptions(nil)
	opts.Locate, opts.OtherProtocol, opts.Seconds = a.gossip.Locate, a.gossip.Accept, a.clock
	a.keeper = a.newKeeper()
	opts.Join = a.keeper.ServeJoin
	opts.OnWrongCluster = func(expected helenus.HostID) {
		if err := a.members.CheckMistaken(expected); err != nil {
			a.requestExit(helenus.Misconfigured(err))
		}
	}
	if a.wire, err = wire.New(opts); err != nil {
		return err
	}
	a.relay = relay.New(a.wire, a.panics)
	a.members = members.New(members.Options{Cluster: a.cluster, Gossip: a.gossip, Relay: a.relay,
		Left: func() bool { return a.service.Mode() == report.Decommissioned }})
	return nil
}

func (a *Agent) wireOptions(verbs []wire.Verb) wire.Options {
	identity := func() wire.Identity {
		id := a.cluster.Identity()
		id.Key = gossip.KeyID(a.gossipKey)
		return id
	}
	// A request is charged twice while it is received. With less than this, a node could accept a cell that it can
	// deliver to no other replica, not even by repair.
	messageBytes := max(a.cfg.InFlightBytesMax, 2*a.cfg.MutationBytesMax)
	return wire.Options{
		Self:              a.self(),
		Identity:          identity,
		Verbs:             verbs,
		Net:               a.dialer,
		Rand:              a.env.Rand,
		Log:               a.loggers.For(liveconfig.LogRing),
		Panics:            a.panics,
		Budget:            a.budget.Child("messages", messageBytes),
		ResponseBytesMax:  replica.ReplyBytesMax(a.rowBytesMax()),
		ConnectTimeout:    a.cfg.InternodeConnectTimeout,
		Uncompressed:      a.uncompressed,
		TLS:               a.certs.Inbound.ForServer(),
		Gate:              a.dialer.Gate(),
		OnRefused:         a.refusedPeer,
		OnRemoved:         a.revoked,
		OnPlaintextDenied: a.dialer.RequireTLS,
		Fence:             a.lineage,
		SmallConnections:  liveconfig.PeerConnections(a.env.Cores),
		IdleMax:           liveconfig.IdleMax(a.env.OpenFilesMax, a.cfg.MemoryLimitBytes),
	}
}

// responsePool returns a pool for large responses.
func (a *Agent) responsePool(name string) *budget.Pool {
	p := budget.NewPool(a.budget.Child(name, a.cfg.InFlightBytesMax))
	p.RowBytesMax = a.rowBytesMax()
	return p
}

// rowBytesMax returns the limit on the selected columns of a row. Even a small node must be able to merge a few
// versions of the largest cell that it accepts.
func (a *Agent) rowBytesMax() int {
	return int(min(max(2*a.cfg.InFlightBytesMax, 4*a.cfg.MutationBytesMax), 1<<30))
}

// openDataPath creates the subsystems below the query engine that serve reads and writes.
func (a *Agent) openDataPath(p token.Partitioner) error {
	self, log := a.cluster.Self(), a.loggers.For(liveconfig.LogRing)
	a.tables = system.NewTables(system.Env{State: a.applied.State, Self: self, Generation: int32(a.generation),
		PeerSchema: a.members.SchemaVersion, Snitch: a.place.Name(),
		KeyspaceViews: tableops.Estimates{Self: self, States: &a.applied, Store: a.store}.Views()})

	viewWriter := &struct{ *coord.Coordinator }{} // set below
	a.replica = replica.New(replica.Options{
		Self:      self,
		Store:     a.store,
		Wire:      a.wire,
		Log:       log,
		Readers:   a.cfg.ConcurrentReads,
		QueueMax:  readQueueMax,
		Responses: a.responsePool("responses to other nodes"),
		States:    &a.applied,
		Behind:    a.members.Behind,
		Views:     viewWriter,
		Truncated: func(ctx context.Context, id schema.TableID) error {
			return errors.Join(a.coord.Batchlog().Truncated(ctx, id), a.hints.Truncated(ctx, id))
		},
		TombstonesMax: func() int { return a.settings.Config().TombstoneFail },
		StartedMicros: a.clock.Now().UnixMicro(),
		Now:           a.clock.Now,
		Panics:        a.panics,
	})
	a.catalog = catalog.New(catalog.Options{
		Published: &a.applied,
		Cluster:   a.cluster,
		Store:     a.store,
		Replica:   a.replica,
		CheckAlter: func(ctx context.Context, s *meta.State, c ddl.AlterKeyspace) error {
			return a.topology.CheckSpaceForReplicas(ctx, s, c)
		},
		Applied:         a.stateApplied,
		TruncateTimeout: func() time.Duration { return a.settings.Config().TruncateTimeout },
		FS:              a.env.FS,
		File:            MetadataDir(a.dataDir()) + "/truncated",
		Log:             a.env.Log,
	})
	ledger, err := paxos.NewLedger(a.cluster.State())
	if err != nil {
		return err
	}
	a.paxos = paxos.New(paxos.Options{Store: a.store, Replica: a.replica, Wire: a.wire, Clock: a.clock, Partitioner: p,
		Ledger: ledger, States: &a.applied, Panics: a.panics})

	dir := a.cfg.HintsDir()
	a.hints, err = hint.Open(hint.Options{
		FS:           a.plainFS,
		Dir:          dir,
		Self:         self,
		Settings:     a.settings.Hints,
		State:        a.applied.State,
		Liveness:     a.gossip,
		Replica:      a.replica,
		Behind:       a.members.Behind,
		Commit:       a.catalog.Commit,
		Now:          a.clock.Now,
		Log:          a.loggers.For(liveconfig.LogHints),
		SegmentBytes: min(a.cfg.HintFileBytesMax, hintSegmentBytesMax),
		BufferBytes:  a.cfg.InFlightBytesMax,
		Forward:      a.giveHints,
		Batches: func(ctx context.Context, repairs []meta.Repair) ([]meta.LowerRepair, error) {
			return a.coord.Batchlog().LowerRepairs(ctx, repairs)
		},
	})
	if err != nil {
		return err
	}
	if stats := a.store.Stats(); stats.LogCorruptions.Load() > 0 || stats.TablesReplaced.Load() > 0 {
		a.hints.NoteLoss()
	}

	var proximity coord.Proximity
	if a.cfg.DynamicSnitch {
		a.dynamic = snitch.NewDynamic(snitch.DynamicOptions{
			Self:             self,
			Datacenter:       a.node.Datacenter,
			Rack:             a.node.Rack,
			UpdateInterval:   a.cfg.DynamicSnitchUpdateInterval,
			ResetInterval:    a.cfg.DynamicSnitchResetInterval,
			BadnessThreshold: a.cfg.DynamicSnitchBadness,
		})
		proximity = a.dynamic
	}
	a.coord = coord.New(coord.Options{
		Self:        self,
		Datacenter:  a.node.Datacenter,
		Partitioner: p,
		Replica:     a.replica,
		Wire:        a.wire,
		Tables:      a.tables,
		Clock:       a.clock,
		Ledger:      ledger,
		Liveness:    a.gossip,
		Hints:       a.hints,
		Proximity:   proximity,
		Timeouts:    a.timeouts,
		States:      &a.applied,
		Behind:      a.members.Behind,
		Memory:      a.budget.Child("responses of other nodes", a.cfg.InFlightBytesMax),
		Panics:      a.panics,
		Log:         log,

		MutationBytesMax: a.store.MutationBytesMax(),
		RowBytesMax:      a.rowBytesMax(),
	})
	viewWriter.Coordinator = a.coord
	a.tracer = tracing.New(tracing.Options{
		Self:        a.node.Broadcast,
		State:       a.applied.State,
		Write:       a.coord.WriteTrace,
		QueryTTL:    a.cfg.TraceTTL,
		RepairTTL:   a.cfg.RepairTraceTTL,
		Probability: a.settings.TraceShare,
		Now:         a.clock.Now,
		Rand:        a.env.Rand,
		Panics:      a.panics,
	})
	return a.env.Metrics.Register(a.tracer.Metrics()...)
}

// openClientPath creates the query engine, the CQL server, and the subsystems that decide whether clients are served.
func (a *Agent) openClientPath(p token.Partitioner) {
	log := a.loggers.For(liveconfig.LogCQL)
	var authenticator server.Authenticator
	if a.cfg.Authenticator != config.AllowAllAuthenticator {
		a.auth = auth.New(auth.Options{
			State:                  a.applied.State,
			Authorize:              a.cfg.Authorizer == config.CassandraAuthorizer,
			Access:                 a.access(),
			Rand:                   a.env.Rand,
			Work:                   a.env.Background,
			HashesMax:              runtime.GOMAXPROCS(0) / 4,
			Mode:                   loginMode(&a.cfg),
			PasswordInterval:       a.cfg.PasswordUpdateInterval,
			CertificateValidityMax: a.cfg.ClientTLS.ValidityMax,
		})
		authenticator = a.auth
	}
	a.slow = history.NewSlow(a.env.Now, log)
	a.engine = query.New(query.Options{
		Coordinator:      a.coord,
		Metadata:         a.catalog,
		Partitioner:      p,
		Now:              a.clock.Now,
		Zone:             a.env.Zone,
		Clock:            a.clock,
		Rand:             a.env.Rand,
		Log:              log,
		Panics:           a.panics,
		Truncate:         a.truncate,
		Describe:         a.describe,
		Auth:             a.auth,
		Audit:            a.audit,
		PreparedBytesMax: int(a.cfg.PreparedStatementsBytes),
		Limits:           queryLimits(&a.cfg),
		Tombstones:       a.tombstoneLimits,
		RequestTimeout:   func() time.Duration { return a.settings.Config().RequestTimeout },
		Features:         query.Features(a.cfg.Features),
		Slow:             slowLog{a.settings, a.slow},
		Policy:           auth.Policy(a.cfg.Policy),
		FullDisks:        func() map[helenus.HostID]bool { return a.gossip.View().FullDisks() },
	})
	a.engine.Protect(protection(&a.cfg))
	a.clients = a.budget.Child("native transport", a.cfg.InFlightBytesMax)
	a.server = server.New(server.Options{
		Engine:          a.engine,
		State:           &a.applied,
		Peers:           a.members,
		Self:            a.cluster.Self(),
		Auth:            authenticator,
		Audit:           a.audit,
		Tracer:          a.tracer,
		Sampled:         a.tracer.Sampled,
		Log:             log,
		Panics:          a.panics,
		Budget:          a.clients,
		Responses:       a.responsePool("responses to clients"),
		Workers:         liveconfig.Workers(a.env.Cores),
		Detach:          a.engine.Detach,
		PreparedText:    a.engine.PreparedText,
		FrameBytesMax:   int(a.cfg.FrameBytesMax),
		InFlightBytes:   int(min(a.cfg.InFlightPerAddrBytesMax, connectionBytesMax)),
		Limits:          clientLimits(&a.cfg),
		WaitMax:         a.cfg.NativeTimeout,
		ThrowOnOverload: a.cfg.ThrowOnOverload,
		TLS:             a.certs.Client.ForServer(),
		TLSOptional:     a.cfg.ClientTLS.Optional,
		DrainTimeout:    a.settings.LongestRequest,
	})
	a.service = lifecycle.New(lifecycle.Options{
		Self:   a.cluster.Self(),
		States: &a.applied,
		Serve:  a.server.Run,
		Drain:  a.store.Drain,
		Listen: func(ctx context.Context) (net.Listener, error) {
			return a.env.Net.Listen(ctx, net.JoinHostPort(a.cfg.RPCAddress, strconv.Itoa(a.cfg.NativePort)))
		},
		Advertise:    func() { a.health.Advertise() },
		Announce:     func() { a.health.Advertise(); a.gossip.Announce() },
		Leave:        a.leave,
		Troubled:     a.trouble.Raise,
		Exit:         func() { a.requestExit(nil) },
		StartsOff:    !a.cfg.StartNative,
		AdminAddress: net.JoinHostPort(a.cfg.AdminAddress, strconv.Itoa(a.cfg.AdminPort)),
		Started:      a.started,
		Now:          a.env.Now,
		Log:          a.env.Log,
	})
	a.health = health.New(health.Options{
		Node:     a.node,
		States:   &a.applied,
		Signal:   a.trouble,
		Settings: a.settings,
		Service:  a.service,
		Cluster:  a.cluster,
		Gossip:   a.gossip,
		Wire:     a.wire,
		Store:    a.store,
		Coord:    a.coord,
		Log:      a.env.Log,
		Waiting:  func() error { return cmp.Or(a.stream.Waiting(), a.mover.Waiting()) },
	})
}

// openMovement creates streaming, movements and repair.
func (a *Agent) openMovement(p token.Partitioner) {
	self, log := a.cluster.Self(), a.loggers.For(liveconfig.LogRing)
	a.stream = stream.New(stream.Options{
		Store:     a.store,
		Wire:      a.wire,
		Confirm:   a.replica.Confirm,
		Truncated: a.replica.LastTruncation,
		Throttle:  a.throttleStream,
		Waits:     a.trouble.Raise,
		UnitBytes: a.env.StreamUnitBytes,
		Log:       log,
	})
	a.repairs = repair.New(repair.Options{
		Self:           self,
		Store:          a.store,
		Replica:        a.replica,
		Wire:           a.wire,
		States:         &a.applied,
		Partitioner:    p,
		Commit:         a.catalog.Commit,
		Alive:          a.members.Alive,
		LongestRequest: a.settings.LongestRequest,
		Throttle:       a.throttleStream,
		Overload:       a.health.Overload,
		Cores:          a.env.Cores,
		Unfinished:     a.paxos.Unfinished,
		Finish:         a.coord.Finish,
		Copy: func(ctx context.Context, c repair.Copy) error {
			return a.mover.Fetch(ctx, c.From, c.Table, c.Ranges, c.Keep, c.Total, c.Done)
		},
		Now:    a.clock.Now,
		Rand:   a.env.Rand,
		Panics: a.panics,
		Log:    log,
	})
	a.mover = movement.New(movement.Options{
		Self:        self,
		States:      &a.applied,
		Commit:      a.catalog.Commit,
		Wire:        a.wire,
		Alive:       a.members.Alive,
		AwaitPeers:  a.members.AwaitPeers,
		Dead:        a.members.Dead,
		Prober:      a.cluster,
		Store:       a.store,
		Replica:     a.replica,
		Streams:     a.stream,
		Paxos:       a.paxos,
		Hints:       a.hints,
		Batchlog:    a.coord.Batchlog(),
		CopyBetween: a.repairs.CopyBetween,
		CheckSpace:  func(ctx context.Context, begun *meta.State) error { return a.topology.CheckSpace(ctx, begun) },
		Cleanup:     func() bool { return a.cfg.AutoCleanup || rebalance.Active(a.applied.State()) },
		Confirm:     a.replica.Confirm,
		OnWaiting:   a.trouble.Raise,
		FS:          a.env.FS,
		Cursor:      MetadataDir(a.dataDir()) + "/copied",
		Log:         log,
	})
	a.topology = ringops.New(ringops.Options{
		Members:  a.members,
		Mover:    a.mover,
		States:   &a.applied,
		Store:    a.store,
		Jobs:     a.jobs,
		Settings: a.settings,
		Allocate: a.tokenAllocator(),
		Voters:   func() []metalog.VoterStatus { return a.cluster.Status().Voters },
		Trouble:  a.health.TroubleOf,
		Service:  a.service,
		Depart:   a.depart,
		Log:      a.env.Log,
	})
}

func (a *Agent) registerVerbs() error { return a.wire.Register(a.verbs()) }

// verbs returns all requests that this node serves for others.
func (a *Agent) verbs() []wire.Verb {
	return slices.Concat(a.cluster.Verbs(), a.lineage.Verbs(), a.clock.Verbs(), a.gossip.Verbs(),
		a.replica.Verbs(),
		a.paxos.Verbs(), a.coord.Verbs(), a.hints.Verbs(), a.stream.Verbs(), a.repairs.Verbs(), a.relay.Verbs(),
		a.restorer.Verbs())
}

// openAdmin creates the cluster jobs, and collects the handlers, system views and metrics of all subsystems for the
// admin API and the console.
func (a *Agent) openAdmin() error {
	self, log := a.cluster.Self(), a.loggers.For(liveconfig.LogRing)
	var handlers operation.Handlers // set below; cluster jobs call operations on this node through it
	tables := tableops.New(tableops.Options{
		Members:    a.members,
		Store:      a.store,
		Replica:    a.replica,
		Mover:      a.mover,
		Jobs:       a.jobs,
		Settings:   a.settings,
		Stream:     a.stream,
		History:    a.compactions,
		Speculated: a.coord.Speculated,
		Commit:     a.catalog.Commit,
		Rand:       a.env.Rand,
		Started:    a.started,
		Now:        a.env.Now,
		Log:        a.env.Log,
		Clock:      a.clock.Now,
	})
	repairs := manual.New(manual.Options{
		Members:        a.members,
		Repairs:        a.repairs,
		Store:          a.store,
		Jobs:           a.jobs,
		Tables:         tables.Tables,
		Commit:         a.catalog.Commit,
		Tracer:         a.tracer,
		LongestRequest: a.settings.LongestRequest,
		Now:            a.env.Now,
		Clock:          a.clock.Now,
	})
	rebalancer := rebalance.New(rebalance.Options{
		Self:   self,
		States: &a.applied,
		Commit: a.catalog.Commit,
		Alive:  a.members.Alive,
		Move:   a.topology.MoveTokens,
		Node:   &handlers,
		Member: a.members.Node,
		Now:    a.env.Now,
		Log:    log,
	})
	scheduler := schedule.New(schedule.Options{
		Self:              self,
		States:            &a.applied,
		Commit:            a.catalog.Commit,
		Alive:             a.members.Alive,
		Node:              &handlers,
		Member:            a.members.Node,
		Bytes:             a.tableBytes,
		TombstonePressure: tables.UnderTombstonePressure,
		Overload:          a.health.Overload,
		HintWindow:        func() time.Duration { return a.settings.Hints().Window },
		Missed:            a.missed,
		Repaired:          a.hints.Repaired,
		Now:               a.clock.Now,
		Log:               log,
		Repair: func(ctx context.Context, w schedule.Work) error {
			_, err := a.repairs.Run(ctx,
				repair.Session{
					Tables:    w.Tables,
					Ranges:    w.Ranges,
					Replicas:  w.Replicas,
					Announced: repair.Announced{ID: w.Repair, Epoch: w.Epoch},
				})
			return err
		},
		Note:           a.repairs.Note,
		Runs:           repairs.Runs,
		LongestRequest: a.settings.LongestRequest,
		Rand:           a.env.Rand,
	})
	builder := views.New(a.viewOptions())
	member := func(id string) (operation.Node, error) {
		if id == self.String() { // a node that has lost its network can still reach itself
			return &handlers, nil
		}
		return a.members.Node(id)
	}
	a.openBackup(member)
	a.controllers = append(a.mover.Controllers(), rebalancer.Controller(), scheduler.Controller(), a.repairs.Reaper(),
		a.repairs.Marker(), builder.Controller(), builder.Verifier(), a.health.Advertiser(), a.keeper.Controller())
	a.controllers = slices.Concat(a.controllers, a.backup.Controllers(), a.restorer.Controllers())
	a.openFleet(&handlers)

	a.history = a.record()
	a.archive = history.OpenArchive(a.plainFS, a.dataDir(), a.history, a.events, a.env.Log)
	reports := nodestatus.New(a.reportOptions(scheduler))
	a.diagnose = diagnose.New(diagnose.Options{
		Config:       &a.cfg,
		System:       a.env.System,
		FS:           a.plainFS,
		MemoryBytes:  a.env.MemoryBytes,
		Resolve:      a.env.Resolve.Resolve,
		ServesCQL:    func() bool { return a.Address() != "" },
		Mode:         a.service.Mode,
		FlushErrors:  a.store.FlushErrors,
		AWS:          a.awsStatus,
		Certificates: a.certs.InUse,
		Blocked:      a.members.Blocked,
		Node:         &handlers,
		Member:       member,
		Now:          a.env.Now,
	})
	a.tables.Register(tables.Views())
	a.tables.Register(reports.Views())
	a.tables.Register(repairs.Views())
	if err := a.env.Metrics.Register(slices.Concat(reports.Metrics(), tables.Metrics(), a.health.Metrics(),
		a.certs.Metrics(), a.backup.Metrics(),
		scheduler.Metrics())...); err != nil {
		return err
	}

	for _, part := range []interface{ Handlers() operation.Handlers }{
		reports, a.jobs, a.service, a.loggers, a.certs, a.keeper, a.topology, tables, repairs, rebalancer, scheduler,
		builder, a.diagnose, a.backup, a.restorer,
		a.history, a.slow, &a.logs, a.events, a.audit,
		&metalog.Admin{Log: a.cluster},
		&gossip.Admin{Gossip: a.gossip, Self: self, CheckServing: a.service.CheckServing,
			ServesClients: func() bool { return a.Address() != "" }, ReloadSeeds: a.reloadSeeds, Log: a.env.Log},
		&hint.Admin{Hints: a.hints, State: a.cluster.State, Alive: a.members.Alive},
		&auth.Admin{State: a.cluster.State, Commit: a.catalog.Commit},
	} {
		handlers = append(handlers, part.Handlers()...)
	}
	handlers = slices.Concat(handlers, a.settings.Handlers(a.cluster.State, a.catalog.Commit),
		batchlog.Handlers(a.coord.Batchlog()), operation.Handlers{operation.CheckRestart.By(a.checkRestart)})
	return a.openAdminServer(handlers)
}

func (a *Agent) reportOptions(scheduler *schedule.Scheduler) nodestatus.Options {
	return nodestatus.Options{
		Members:       a.members,
		Service:       a.service,
		Health:        a.health,
		Settings:      a.settings,
		Loggers:       a.loggers,
		Store:         a.store,
		Gossip:        a.gossip,
		Hints:         a.hints,
		Wire:          a.wire,
		Replica:       a.replica,
		Coord:         a.coord,
		Engine:        a.engine,
		Server:        a.server,
		Mover:         a.mover,
		Stream:        a.stream,
		Repairs:       a.repairs,
		Slow:          a.slow,
		Logs:          &a.logs,
		Panics:        a.panics,
		ClientBudget:  a.clients,
		ClockSkews:    a.clock.Skews,
		Repaired:      scheduler.Line,
		Backup:        a.backup.Health,
		Snitch:        a.place.Name(),
		DynamicSnitch: a.dynamic != nil,
		Generation:    a.generation,
		Build:         a.env.Build,
		PID:           a.env.PID,
		Started:       a.started,
		Now:           a.env.Now,
	}
}

// openAdminServer creates the admin API and the console, which serve handlers.
func (a *Agent) openAdminServer(handlers operation.Handlers) error {
	log := a.loggers.For(liveconfig.LogAdmin)
	var checked operation.Handlers // set below; unlike handlers, it checks the caller
	pages, err := console.New(console.Options{Node: &checked, HostID: a.cluster.Self().String(),
		Member:  func(name string) (operation.Node, error) { return a.admin.Member(name) },
		Address: a.node.Broadcast.Addr().String(), Release: helenus.Version, Now: a.env.Now, Log: log})
	if err != nil {
		return err
	}
	a.admin, err = httpapi.New(httpapi.Options{
		Registry:  a.env.Metrics,
		Metrics:   a.cfg.Metrics,
		Log:       log,
		Release:   helenus.ReleaseVersion,
		Member:    a.members.Node,
		Self:      a.node.Broadcast.Addr().String(),
		Addresses: slices.Collect(maps.Values(a.ownAddresses())),
		Auth:      a.auth,
		TLS:       a.certs.Admin.ForServer(),
		Audit:     a.audit,
		Now:       a.env.Now,
		Rand:      a.env.Rand,
		Pages:     pages.Pages(),
		Assets:    pages.Assets(),
		LoginForm: pages.LoginForm,
		IdleMax:   min(liveconfig.IdleMax(a.env.OpenFilesMax, a.cfg.MemoryLimitBytes), adminIdleMax),
	}, handlers)
	if err == nil {
		checked = a.admin.Table()
		a.relay.Serve(checked)
	}
	return err
}

// adminIdleMax bounds the memory that unauthenticated clients of the admin API can hold with unfinished requests.
const adminIdleMax = 512

// readQueueMax bounds the local reads that wait for the disk.
const readQueueMax = 4096

// hintSegmentBytesMax keeps hint files small, because delivered hints are deleted only a whole file at a time.
const hintSegmentBytesMax = 32 << 20

func (a *Agent) viewOptions() views.Options {
	return views.Options{
		Self:       a.cluster.Self(),
		States:     &a.applied,
		Replica:    a.replica,
		Fill:       a.coord.Fill,
		Quorum:     a.readAtQuorum,
		Jobs:       a.jobs,
		Commit:     a.catalog.Commit,
		Now:        a.env.Now,
		Log:        a.loggers.For(liveconfig.LogRing),
		Pause:      2 * time.Second,
		PieceBytes: a.replica.ViewPieceBytes(),
	}
}
