package agent

import (
	"context"
	"slices"
	"time"

	"helenus"
	"helenus/agent/admin/tableops"
	"helenus/agent/admission"
	"helenus/agent/cluster"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/snitch"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/hint"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/platform"
	"helenus/agent/query"
	"helenus/agent/query/system"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/agent/views"
	"helenus/internal/cql/parse"
	"helenus/internal/meta"
	"helenus/store/row"
)

// dataPath has the subsystems below the query engine that serve reads and writes.
type dataPath struct {
	storage
	resources *platform.Resources
	cluster   *cluster.Cluster

	tables  *system.Tables
	replica *replica.Replica
	catalog *catalog.Catalog
	ledger  *paxos.Ledger
	paxos   *paxos.Acceptor
	hints   *hint.Hints
	windows *admission.Windows
	dynamic *snitch.Dynamic // nil if disabled
	coord   *coord.Coordinator
	tracer  *tracing.Tracer
}

// readQueueMax bounds the local reads that wait for the disk.
const readQueueMax = 4096

// hintSegmentBytesMax keeps hint files small, because delivered hints are deleted only a whole file at a time.
const hintSegmentBytesMax = 32 << 20

func openDataPath(r *platform.Resources, c *cluster.Cluster, s storage, opened *closers) (*dataPath, error) {
	d, p := &dataPath{storage: s, resources: r, cluster: c}, r.Partitioner
	self := c.ID()
	log := r.Loggers.For(liveconfig.LogRing)
	d.tables = system.NewTables(system.Env{States: c.Applied, Self: self, Generation: int32(c.Generation),
		PeerSchema: c.Members.SchemaVersion, Nodes: c.Members.NodesForClients, Snitch: c.Snitch.Name(),
		KeyspaceViews: tableops.Estimates{Self: self, States: c.Applied, Store: d.store}.VirtualTables()})

	d.replica = replica.New(replica.Options{
		Self:          self,
		Store:         d.store,
		Wire:          c.Wire,
		Log:           log,
		Readers:       r.Config.ConcurrentReads,
		QueueMax:      readQueueMax,
		Scheduler:     r.Scheduler,
		Responses:     r.NewResponsePool("responses to other nodes"),
		States:        c.Applied,
		Fetcher:       c.Members,
		TombstonesMax: func() int { return r.Settings.Config().TombstoneFail },
		StartedMicros: c.Clock.Now().UnixMicro(),
		Now:           c.Clock.Now,
		Panics:        r.Panics,

		ScannedRowsMax: r.Thresholds.ScannedRows,
	})
	opened.replica = d.replica
	d.jobs.Connect(d.replica)
	d.catalog = catalog.New(catalog.Options{
		Published: c.Applied,
		Cluster:   c.Log,
		Gossip:    c.Gossip,
		Store:     d.store,
		Now:       c.Clock.Now,
		Log:       r.Log,
	})
	var err error
	d.ledger, err = paxos.NewLedger(c.Log.State())
	if err != nil {
		return nil, err
	}
	d.paxos = paxos.New(paxos.Options{Store: d.store, Replica: d.replica, Wire: c.Wire, Clock: c.Clock, Partitioner: p,
		Ledger: d.ledger, States: c.Applied, Panics: r.Panics, Self: self})

	d.windows = admission.New(admissionTimeouts(&r.Config), r.Panics)
	r.Settings.Subscribe(func(cfg *config.Config) { d.windows.SetTimeouts(admissionTimeouts(cfg)) })

	d.hints, err = hint.Open(hint.Options{
		FS:           r.PlainFS,
		Dir:          r.Config.HintsDir(),
		Self:         self,
		Settings:     r.Settings.Hints,
		States:       c.Applied,
		Liveness:     c.Gossip,
		Replica:      d.replica,
		Space:        d.store,
		Fetcher:      c.Members,
		Commit:       d.catalog.Commit,
		Windows:      d.windows,
		Now:          c.Clock.Now,
		Refusals:     r.Refusals,
		Log:          r.Loggers.For(liveconfig.LogHints),
		SegmentBytes: min(r.Config.HintFileBytesMax, hintSegmentBytesMax),
		BufferBytes:  r.Config.InFlightBytesMax,
	})
	if err != nil {
		return nil, err
	}
	opened.hints = d.hints
	if d.hasLostData() {
		d.hints.NoteLoss()
	}

	var proximity coord.Proximity
	if r.Config.DynamicSnitch {
		d.dynamic = snitch.NewDynamic(snitch.DynamicOptions{
			Self:       self,
			Datacenter: c.Node.Datacenter,
			Rack:       c.Node.Rack,
			Scoring:    r.Config.SnitchScoring,
		})
		proximity = d.dynamic
	}
	d.coord = coord.New(coord.Options{
		Scheduler:   r.Scheduler,
		Windows:     d.windows,
		Self:        self,
		Datacenter:  c.Node.Datacenter,
		Partitioner: p,
		Replica:     d.replica,
		Wire:        c.Wire,
		Tables:      d.tables,
		Clock:       c.Clock,
		Ledger:      d.ledger,
		Liveness:    peerHealth{c.Gossip, c.Wire},
		Hints:       d.hints,
		Proximity:   proximity,
		Timeouts:    r.Settings.Timeouts,
		States:      c.Applied,
		Fetcher:     c.Members,
		Memory:      r.Budget.Child("responses of other nodes", r.Config.InFlightBytesMax),
		Panics:      r.Panics,
		Refusals:    r.Refusals,
		Log:         log,

		MutationBytesMax: d.store.MutationBytesMax(),
		WholeRowBytes:    d.store.WholeRowBytes(),
		RowBytesMax:      r.RowBytesMax(),
		Observer:         r.Observer,
		Thresholds: coord.Thresholds{
			ResponseBytes:   r.Thresholds.ResponseBytes,
			RetainBytes:     r.Thresholds.RetainBytes,
			ReadRepairBytes: r.Thresholds.ReadRepairBytes,
			RereadRows:      r.Thresholds.RereadRows,
			SampleSize:      r.Thresholds.SampleSize,
			InlineRows:      r.Thresholds.Store.InlineRows,
		},
	})
	d.replica.Connect(d.coord)
	d.hints.Connect(d.coord.Batchlog())
	d.tracer = tracing.New(tracing.Options{
		Self:        c.Node.Broadcast,
		States:      c.Applied,
		Writer:      d.coord,
		QueryTTL:    r.Config.TraceTTL,
		RepairTTL:   r.Config.RepairTraceTTL,
		Probability: r.Settings.TraceShare,
		Now:         c.Clock.Now,
		Rand:        r.Rand,
		Panics:      r.Panics,
	})
	return d, r.Metrics.Register(slices.Concat(d.tracer.Metrics(), d.windows.Metrics(), d.coord.Metrics())...)
}

// truncate executes a client's TRUNCATE.
func (d *dataPath) truncate(t query.TruncateTable) error {
	ctx, cancel := context.WithTimeout(context.Background(), d.resources.Settings.Config().Timeouts.Truncate)
	defer cancel()
	s, err := d.catalog.Commit(ctx, meta.Truncate{Table: t.Table.FirstID(), Millis: d.cluster.Clock.Now().UnixMilli()})
	if err != nil {
		return err
	}
	return d.coord.AwaitTruncation(ctx, s)
}

// describe executes DESCRIBE.
func (d *dataPath) describe(
	state *meta.State, keyspace string, s *parse.Describe,
) ([]query.ColumnSpec, [][][]byte, error) {
	described, err := d.tables.Describe(state, keyspace, s)
	if err != nil {
		return nil, nil, err
	}
	var columns []query.ColumnSpec
	for _, c := range described.Columns {
		columns = append(columns, query.ColumnSpec(c))
	}
	return columns, described.Rows, nil
}

func (d *dataPath) readCluster(level helenus.Consistency, command *row.Command, c replica.ReadOwner) {
	d.coord.Read(&coord.Read{
		Command:     command,
		State:       d.cluster.Applied.State(),
		Consistency: level,
		Done:        clusterRead{c},
	})
}

// clusterRead adapts a replica.ReadOwner to coord.ReadOwner, so that it can also consume a read from several replicas.
type clusterRead struct{ replica.ReadOwner }

// ReadDone implements coord.ReadOwner.
func (c clusterRead) ReadDone(r *coord.Read) { c.ReadOwner.ReadDone(r.Err) }

func (d *dataPath) viewOptions() views.Options {
	r, c := d.resources, d.cluster
	return views.Options{
		Self:      c.ID(),
		Replica:   d.replica,
		Members:   c.Members,
		Fill:      d.coord.Fill,
		Confirm:   d.coord.ConfirmEpoch,
		Read:      d.readCluster,
		Jobs:      d.jobs,
		Store:     d.store,
		Scheduler: r.Scheduler,
		Metadata:  d.catalog,
		Now:       r.Now,
		Log:       r.Loggers.For(liveconfig.LogRing),
		Pause:     2 * time.Second,
		Limits:    d.replica.ViewLimits(),
	}
}

// peerHealth implements coord.Liveness.
type peerHealth struct {
	*gossip.Gossip
	wire *wire.Wire
}

// Healthy also considers this node's connections. Gossip shows a node behind a broken link as up, because its
// heartbeats arrive through others.
func (p peerHealth) Healthy(id helenus.HostID) bool {
	e := p.Snapshot().Endpoint(id)
	return e != nil && e.RPCReady() && !e.Impaired() && !p.wire.Unreachable()[id]
}

// Silence implements coord.Liveness.
func (p peerHealth) Silence(to wire.Target) time.Duration { return p.wire.Silence(to) }

func admissionTimeouts(cfg *config.Config) admission.Timeouts {
	return admission.Timeouts{Request: min(cfg.Timeouts.Read, cfg.Timeouts.Write), Scan: cfg.Timeouts.Range}
}
