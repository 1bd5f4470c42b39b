package nodestatus

import (
	"slices"

	"helenus/agent/movement"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/cache"
)

// unknown marks a value that is not measured.
const unknown = -1

// pool presents one kind of work under the name of Cassandra's thread pool for it.
type pool struct {
	name                   string
	active, limit, pending int64
	completed              int64
	// Only client requests and writes ever block. Flushes and compactions have no queue that could be full, and a read
	// that finds its queue full is rejected.
	blocked, blockedAllTime int64
}

// pools returns the Cassandra thread pools that have a counterpart here. There are only a few, because most work runs
// in completion callbacks and not in a pool.
func (a *Admin) pools() []pool {
	reads := a.opts.Replica.Stats()
	clients := a.opts.Server.Stats()
	stored := a.opts.Store.Stats()
	flushing, unflushed := a.opts.Store.Flushing()
	stalled, stalls := a.opts.Store.StalledWrites()
	config := a.opts.Settings.Config()
	held := clients.Holding.Load()
	return []pool{
		{name: "ReadStage", active: reads.Active.Load(), limit: int64(config.ConcurrentReads),
			pending: int64(a.opts.Replica.Waiting()), completed: int64(reads.Completed.Load())},
		{name: "Native-Transport-Requests", active: clients.InFlight.Load(), limit: unknown, pending: held,
			completed: int64(clients.Requests.Load()), blocked: held, blockedAllTime: int64(clients.Delayed.Load())},
		{name: "MemtableFlushWriter", active: flushing, limit: unknown, pending: unflushed,
			completed: int64(stored.Flushes.Load())},
		{name: "MutationStage", active: unknown, limit: unknown, pending: stalled,
			completed: int64(stored.Writes.Load()), blocked: stalled, blockedAllTime: stalls},
		{name: "CompactionExecutor", active: int64(len(a.opts.Store.Compactor.Running())),
			limit: int64(config.ConcurrentCompactors), pending: int64(a.pendingCompactions()),
			completed: int64(stored.Compactions.Load())},
		{name: "HintsDispatcher", active: unknown, limit: unknown, pending: a.hintBacklog().Items,
			completed: int64(a.opts.Hints.Stats().Delivered.Load())},
		{name: "BatchlogTasks", active: unknown, limit: unknown, pending: a.batchBacklog().Items,
			completed: int64(a.opts.Coord.Stats().Replayed.Load())},
	}
}

// caches returns the caches under Cassandra's names. The chunk cache is the block cache.
func (a *Admin) caches() []report.Cache {
	of := func(name string, c cache.Stats) report.Cache {
		return report.Cache{Name: name, Entries: int64(c.Entries), SizeBytes: c.BytesUsed, CapacityBytes: c.LimitBytes,
			Hits: int64(c.Hits), Requests: int64(c.Hits + c.Misses)}
	}
	return []report.Cache{of("key", a.opts.Store.Caches.Stats(store.KeyCache)),
		of("row", a.opts.Store.Caches.Stats(store.RowCache)),
		of("chunk", a.opts.Store.Caches.Stats(store.BlockCache))}
}

// Metrics returns the node-wide metrics.
func (a *Admin) Metrics() []metrics.Metric {
	count := func(name, help string, read func() uint64) metrics.Metric {
		return metrics.CounterFunc(name, help, "", func() float64 { return float64(read()) })
	}
	gauge := func(name, help string, unit metrics.Unit, read func() int64) metrics.Metric {
		return metrics.GaugeFunc(name, help, unit, func() float64 { return float64(read()) })
	}

	cs := a.opts.Coord.Stats()
	ss := a.opts.Server.Stats()
	st := a.opts.Store.Stats()
	hs := a.opts.Hints.Stats()
	all := []metrics.Metric{
		a.infoMetric(),
		count("reads", "Reads coordinated.", cs.Reads.Load),
		count("writes", "Writes coordinated.", cs.Writes.Load),
		count("remote_reads", "Partition reads for which the coordinator was not a replica of "+
			"every partition. Low with token-aware drivers.", cs.RemoteReads.Load),
		count("remote_writes", "Writes for which the coordinator was not a replica of every partition. Low with "+
			"token-aware drivers.", cs.RemoteWrites.Load),
		count("conditional_writes", "Lightweight transactions coordinated.", cs.CAS.Load),
		count("read_errors", "Reads that failed.", cs.ReadErrors.Load),
		count("write_errors", "Writes that failed.", cs.WriteErrors.Load),
		count("unavailable", "Requests rejected because too few replicas were up.", cs.Unavailable.Load),
		count("requests", "Client requests.", ss.Requests.Load),
		count("request_errors", "Client requests that returned an error.", ss.Errors.Load),
		count("panics", "Panics recovered in requests. Each is a bug, and is logged with its statement.",
			a.opts.Panics.Count),
		count("requests_held", "Client requests delayed by the memory limit or the rate limit.", ss.Delayed.Load),
		count("requests_overloaded", "Client requests rejected by the memory limit or the rate limit.",
			ss.Overloaded.Load),
		count("requests_denylisted", "Client requests rejected by the partition denylist.", a.opts.Engine.Denied),
		gauge("connections", "Client connections.", "", ss.Connections.Load),
		gauge("requests_in_flight", "Client requests in flight.", "", ss.InFlight.Load),
		count("flushes", "Memtable flushes completed.", st.Flushes.Load),
		count("compactions", "Compactions finished.", st.Compactions.Load),
		count("reclaims", "Compactions finished that ran because of garbage.", st.Reclaims.Load),
		metrics.CounterFunc("reclaimed", "Disk space freed by compactions that ran because of garbage.", metrics.Bytes,
			func() float64 { return float64(st.ReclaimedBytes.Load()) }),
		metrics.CounterFunc("garbage_sampled", "Uncompressed SSTable data read to measure garbage.", metrics.Bytes,
			func() float64 { return float64(st.SampledBytes.Load()) }),
		gauge("memtable", "Memory used by all memtables.", metrics.Bytes, a.opts.Store.MemoryBytes),
		gauge("load", "Size of all SSTables.", metrics.Bytes, a.opts.Store.LoadBytes),
		gauge("commit_log", "Size of the commit log's live segments.", metrics.Bytes, a.opts.Store.LogBytes),
		count("commit_log_syncs", "Syncs of the commit log.", func() uint64 { return a.opts.Store.LogStats().Syncs }),
		count("digest_mismatches", "Reads with a digest mismatch between replicas.", cs.Mismatches.Load),
		count("read_repairs", "Mutations sent by read repair.", cs.Repairs.Load),
		count("speculative_reads", "Speculative reads sent because a replica was slow.", cs.Speculative.Load),
		count("hints_stored", "Hints stored.", hs.Stored.Load),
		count("hints_refused", "Hints not stored because of the hint window, a size limit, a disk error or "+
			"disabled handoff. Their target needs repair.", hs.Refused.Load),
		count("hints_delivered", "Hints delivered.", hs.Delivered.Load),
		count("hints_rejected", "Attempts to deliver a hint that its target rejected. The hint is kept and sent again.",
			hs.Rejected.Load),
		gauge("partition_lock_waiters", "Counter updates and writes to tables with views that wait for a partition.",
			metrics.None, a.opts.Replica.LockWaiters),
		count("hints_dropped", "Hints dropped because they had expired or their table was dropped.", hs.Dropped.Load),
	}

	return slices.Concat(all, a.antiEntropyMetrics(), a.cacheMetrics(), a.poolMetrics(), a.messageMetrics(),
		a.latencyMetrics(), a.repairMetrics(), a.elasticMetrics(), a.clusterMetrics(), a.streamMetrics(),
		a.backlogMetrics())
}

// elasticMetrics show who is using the node besides short requests.
func (a *Admin) elasticMetrics() []metrics.Metric {
	each := func(number func(elastic.Usage) float64) func(func(metrics.Value)) {
		return func(emit func(metrics.Value)) {
			for _, u := range a.opts.Elastic.Usage() {
				emit(metrics.Value{Labels: []string{u.Kind.String()}, Number: number(u)})
			}
		}
	}
	return []metrics.Metric{{
		Name:   "elastic_cpu_seconds",
		Help:   "CPU time of long reads and of each kind of maintenance, which give way to short requests.",
		Kind:   metrics.CounterKind,
		Labels: []string{"kind"},
		Read:   each(func(u elastic.Usage) float64 { return u.CPUTime.Seconds() }),
	}, {
		Name:   "elastic_disk_delay_seconds",
		Help:   "Time for which each kind of maintenance has paused because syncs of the commit log were slow.",
		Kind:   metrics.CounterKind,
		Labels: []string{"kind"},
		Read:   each(func(u elastic.Usage) float64 { return u.DiskDelay.Seconds() }),
	}, {
		Name:   "elastic_tasks",
		Help:   "Maintenance threads, and long reads that are running or waiting for a core.",
		Kind:   metrics.GaugeKind,
		Labels: []string{"kind"},
		Read:   each(func(u elastic.Usage) float64 { return float64(u.Tasks) }),
	}}
}

// antiEntropyMetrics compares the three anti-entropy mechanisms in one metric.
func (a *Admin) antiEntropyMetrics() []metrics.Metric {
	return []metrics.Metric{{
		Name: "anti_entropy_sent",
		Help: "Missed data that this node has sent to replicas: mutations for hints and read repair, " +
			"rows for repair.",
		Kind:   metrics.CounterKind,
		Labels: []string{"by"},
		Read: func(emit func(metrics.Value)) {
			emit(metrics.Value{Labels: []string{"hint"}, Number: float64(a.opts.Hints.Stats().Delivered.Load())})
			emit(metrics.Value{Labels: []string{"read"}, Number: float64(a.opts.Coord.Stats().Repairs.Load())})
			emit(metrics.Value{Labels: []string{"repair"}, Number: float64(a.opts.Repairs.Stats().SentRows.Load())})
		},
	}}
}

// messageMetrics counts internode requests by verb.
func (a *Admin) messageMetrics() []metrics.Metric {
	metric := func(name, help string, of func(*wire.VerbStats) uint64) metrics.Metric {
		return metrics.Metric{
			Name:   name,
			Help:   help,
			Kind:   metrics.CounterKind,
			Labels: []string{"verb"},
			Read: func(emit func(metrics.Value)) {
				for _, v := range a.opts.Wire.Stats().Verbs {
					emit(metrics.Value{Labels: []string{v.Name}, Number: float64(of(&v))})
				}
			},
		}
	}
	return []metrics.Metric{
		metric("messages_sent", "Requests sent to other nodes.",
			func(v *wire.VerbStats) uint64 { return v.Called - v.Local }),
		metric("messages_timed_out", "Requests to other nodes that timed out.",
			func(v *wire.VerbStats) uint64 { return v.TimedOut }),
		metric("messages_unsent", "Requests to other nodes that failed because the connection was down or overloaded.",
			func(v *wire.VerbStats) uint64 { return v.Broken + v.Overloaded }),
		metric("messages_handled", "Internode requests handled, including those from this node.",
			func(v *wire.VerbStats) uint64 { return v.Handled }),
		metric("messages_dropped",
			"Requests from other nodes dropped because they had expired or memory was exhausted.",
			func(v *wire.VerbStats) uint64 { return v.Expired + v.Refused }),
	}
}

// repairMetrics covers this node both as a repair coordinator and as a participant.
func (a *Admin) repairMetrics() []metrics.Metric {
	s := a.opts.Repairs.Stats()
	return []metrics.Metric{
		metrics.GaugeMetric("repairs_running", "Running repair sessions coordinated by this node.", metrics.None,
			&s.Running),
		metrics.CounterMetric("repairs_succeeded", "Repair sessions coordinated by this node that succeeded.",
			metrics.None, &s.Succeeded),
		metrics.CounterMetric("repairs_failed",
			"Repair sessions coordinated by this node that failed or were cancelled.", metrics.None, &s.Failed),
		metrics.CounterMetric("repair_hashed_partitions", "Partitions hashed for repair.", metrics.None,
			&s.HashedPartitions),
		metrics.CounterMetric("repair_hashed", "Data hashed for repair.", metrics.Bytes, &s.HashedBytes),
		metrics.CounterMetric("repair_unchanged", "Data not hashed again for repair because it had not changed.",
			metrics.Bytes, &s.KnownBytes),
		metrics.CounterMetric("repair_sent_rows", "Rows sent to replicas by repairs that this node coordinated.",
			metrics.None, &s.SentRows),
		metrics.CounterMetric("repair_sent", "Data sent to replicas by repairs that this node coordinated.",
			metrics.Bytes, &s.SentBytes),
		metrics.CounterMetric("repair_fetched",
			"Rows that this node has read from replicas, including itself, to compare them.", metrics.Bytes,
			&s.FetchedBytes),
		metrics.CounterMetric("repair_paxos_partitions", "Partitions of system.paxos that repairs have scanned.",
			metrics.None, &s.ScannedRounds),
		metrics.CounterMetric("repair_received", "Data received from repairs.", metrics.Bytes, &s.ReceivedBytes),
		{
			Name: "late_updates_refused",
			Help: "Hint and batch updates rejected because they were older than the last repair.",
			Kind: metrics.CounterKind,
			Read: func(emit func(metrics.Value)) {
				emit(metrics.Value{Number: float64(a.opts.Replica.Stats().Outdated.Load())})
			},
		},
		{
			Name: "misrouted_requests",
			Help: "Requests rejected because this node does not replicate their tokens. Any is a bug.",
			Kind: metrics.CounterKind,
			Read: func(emit func(metrics.Value)) {
				emit(metrics.Value{Number: float64(a.opts.Replica.Stats().Misrouted.Load())})
			},
		},
		{
			Name:   "unsafe_steps_refused",
			Help:   "Steps that were not taken because a second check found that they could destroy data. Any is a bug.",
			Kind:   metrics.CounterKind,
			Labels: []string{"step"},
			Read: func(emit func(metrics.Value)) {
				for step := range assert.StepCount {
					emit(metrics.Value{Labels: []string{step.String()}, Number: float64(a.opts.Refusals.Count(step))})
				}
			},
		},
		{
			Name: "table_tombstones_kept",
			Help: "Age that a tombstone must reach on this node before it can be purged, for tables " +
				"where that depends on repair. Grows while any node is down.",
			Unit:   metrics.Seconds,
			Kind:   metrics.GaugeKind,
			Labels: []string{"keyspace", "table"},
			Read:   a.tombstonesKept,
		},
	}
}

// tombstonesKept emits, for each table, the age of the oldest tombstone that this node may have to keep. Tables that
// were never repaired are omitted.
func (a *Admin) tombstonesKept(emit func(metrics.Value)) {
	s := a.opts.Members.State()
	now := a.opts.Now().Unix()
	owned := map[*ring.Placement][]token.Range{}
	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		for _, t := range ks.SortedTables() {
			policy := s.PurgePolicy(t)
			if !policy.WaitsForRepair() || meta.IsSystemKeyspace(ks.Name) {
				continue
			}
			if _, known := owned[p]; !known {
				owned[p] = movement.Owned(p, a.opts.Members.Self())
			}
			before := policy.Horizon(now)
			least := now
			for _, r := range owned[p] {
				least = min(least, before.Least(r))
			}
			if least > 0 {
				emit(metrics.Value{Labels: []string{ks.Name, t.Name}, Number: float64(now - least)})
			}
		}
	}
}

// latencyMetrics returns the coordinator latencies.
func (a *Admin) latencyMetrics() []metrics.Metric {
	l := &a.opts.Coord.Stats().Latencies
	metric := func(name, help string, r *metrics.Recent) metrics.Metric {
		return metrics.HistogramMetric(name, help, metrics.Nanoseconds, &r.Histogram)
	}
	return []metrics.Metric{
		metric("read_latency", "Coordinator latency of partition reads.", &l.Reads),
		metric("range_latency", "Coordinator latency of range reads.", &l.Ranges),
		metric("write_latency", "Coordinator latency of writes.", &l.Writes),
		metric("cas_read_latency", "Coordinator latency of serial reads.", &l.CASReads),
		metric("cas_write_latency", "Coordinator latency of lightweight transactions.", &l.CASWrites),
		metrics.CounterFunc("errors_logged", "Errors logged.", "",
			func() float64 { return float64(a.opts.Loggers.Errors()) }),
	}
}

func (a *Admin) cacheMetrics() []metrics.Metric {
	metric := func(name, help string, unit metrics.Unit, kind metrics.Kind,
		of func(report.Cache) int64) metrics.Metric {
		return metrics.Metric{
			Name:   name,
			Help:   help,
			Unit:   unit,
			Kind:   kind,
			Labels: []string{"cache"},
			Read: func(emit func(metrics.Value)) {
				for _, c := range a.caches() {
					emit(metrics.Value{Labels: []string{c.Name}, Number: float64(of(c))})
				}
			},
		}
	}
	return []metrics.Metric{
		metric("cache_requests", "Cache lookups.", metrics.None, metrics.CounterKind,
			func(c report.Cache) int64 { return c.Requests }),
		metric("cache_hits", "Cache hits.", metrics.None, metrics.CounterKind,
			func(c report.Cache) int64 { return c.Hits }),
		metric("cache_entries", "Entries in a cache.", metrics.None, metrics.GaugeKind,
			func(c report.Cache) int64 { return c.Entries }),
		metric("cache_size", "Memory used by a cache.", metrics.Bytes, metrics.GaugeKind,
			func(c report.Cache) int64 { return c.SizeBytes }),
		metric("cache_capacity", "Capacity of a cache.", metrics.Bytes, metrics.GaugeKind,
			func(c report.Cache) int64 { return c.CapacityBytes }),
	}
}

func (a *Admin) poolMetrics() []metrics.Metric {
	source := &metrics.Source[[]pool]{Get: a.pools}
	metric := func(name, help string, kind metrics.Kind, of func(pool) int64) metrics.Metric {
		return source.Metric(metrics.Metric{Name: name, Help: help, Kind: kind, Labels: []string{"pool"}},
			func(pools []pool, emit func(metrics.Value)) {
				for _, p := range pools {
					if n := of(p); n != unknown {
						emit(metrics.Value{Labels: []string{p.name}, Number: float64(n)})
					}
				}
			})
	}
	return []metrics.Metric{
		metric("pool_active", "Active tasks of a pool.", metrics.GaugeKind, func(p pool) int64 { return p.active }),
		metric("pool_pending", "Pending tasks of a pool.", metrics.GaugeKind, func(p pool) int64 { return p.pending }),
		metric("pool_blocked", "Tasks that wait because a pool is full.", metrics.GaugeKind,
			func(p pool) int64 { return p.blocked }),
		metric("pool_completed", "Completed tasks of a pool.", metrics.CounterKind,
			func(p pool) int64 { return p.completed }),
	}
}
