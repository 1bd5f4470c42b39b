package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"

	"helenus"
	"helenus/agent/admin/ringops"
	"helenus/agent/admin/tableops"
	"helenus/agent/backup"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/lifecycle/health"
	"helenus/agent/movement"
	"helenus/agent/query"
	"helenus/agent/security/auth"
	"helenus/agent/server"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// This file translates the configuration into the options of subsystems.

// connectionBytesMax bounds the request bytes that one client connection may have in flight.
const connectionBytesMax = 16 << 20

// reconfigure updates the subsystems that keep a copy of a setting that can change at run time.
func (a *Agent) reconfigure(cfg *config.Config) {
	a.server.SetLimits(clientLimits(cfg))
	a.engine.Protect(protection(cfg))
	a.store.SetBackups(cfg.IncrementalBackups)
	a.engine.SetKeyspaceFactor(cfg.DefaultKeyspaceRF)
	a.store.SetColumnIndexBytes(columnIndexBytes(cfg))
	a.store.SetCompactors(cfg.ConcurrentCompactors)
	a.health.Advertise() // the disk usage thresholds may have changed
}

// columnIndexBytes translates a column_index_size of 0, which indexes every row. To the store, 0 means the default.
func columnIndexBytes(cfg *config.Config) int { return max(1, int(cfg.ColumnIndexBytes)) }

// stateApplied passes the metadata that the store has applied to the subsystems that act on it.
func (a *Agent) stateApplied(s *meta.State) {
	a.backup.Applied(s)
	a.settings.Adopt(s)
}

// uncompressed reports whether internode_compression excludes the messages to and from a peer.
func (a *Agent) uncompressed(peer helenus.HostID) bool {
	if a.cfg.InternodeCompression != config.CompressDCs {
		return a.cfg.InternodeCompression == config.CompressNone
	}
	n := a.cluster.State().Node(peer) // nil while one of the two nodes is joining
	return n != nil && n.Datacenter == a.node.Datacenter
}

// tokenAllocator returns the function that chooses the tokens of a joining node, or nil for random tokens.
func (a *Agent) tokenAllocator() func(*meta.State, meta.Node, int) []token.Token {
	if a.cfg.AllocateKeyspace == "" {
		return ringops.TokenAllocator(a.cfg.AllocateRF, a.env.Rand, a.env.Log)
	}
	return func(s *meta.State, joins meta.Node, count int) []token.Token {
		factor := 0
		if p := s.Placement(a.cfg.AllocateKeyspace); p != nil {
			factor = p.Strategy.FactorIn(joins.Datacenter)
		}
		if factor == 0 {
			factor = max(1, a.cfg.AllocateRF)
			a.env.Log.Warn("allocate_tokens_for_keyspace names no keyspace with replicas in this datacenter",
				"keyspace", a.cfg.AllocateKeyspace, "assumed_factor", factor)
		}
		return ringops.TokenAllocator(factor, a.env.Rand, a.env.Log)(s, joins, count)
	}
}

func storeOptions(a *Agent, p token.Partitioner) store.Options {
	cfg := &a.cfg
	log := commitlog.Options{
		SegmentSize: int(cfg.CommitLogSegmentBytes),
		GroupWindow: cfg.CommitLogSyncGroupWindow,
		Period:      cfg.CommitLogSyncPeriod,
	}
	// Recycle as many segments as the log may hold, so that in steady state none has to be created.
	log.FreeSegmentsMax = max(1, int(cfg.CommitLogTotalBytes/max(1, cfg.CommitLogSegmentBytes)))
	switch cfg.CommitLogSync {
	case config.SyncBatch:
		log.Mode = commitlog.Batch
	case config.SyncPeriodic:
		log.Mode = commitlog.Periodic
	}
	return store.Options{
		CompactionThrottle: a.settings.Compaction.Wait,
		CompactionBacklog:  a.settings.PaceCompaction,
		Compacted:          a.compactions.Add,
		Indexing: func(t *schema.Table, total int64) (func(int64), func(error)) {
			return tableops.ListIndexBuild(a.jobs, t, total)
		},
		FS:                a.env.FS,
		DataDir:           cfg.DataDirectories[0],
		MoreDataDirs:      cfg.DataDirectories[1:],
		LogDir:            cfg.CommitLogDirectory,
		HostID:            a.cluster.Self(),
		Partitioner:       p,
		Log:               a.loggers.For(liveconfig.LogCompaction),
		Panics:            a.panics,
		Now:               a.clock.Now,
		Second:            a.clock.Second,
		ExpiryNow:         a.clock.Steady,
		GCBefore:          a.gcBefore,
		Owned:             a.owned,
		Rand:              a.env.Rand,
		Budget:            a.budget,
		MemtableBytes:     cfg.MemtableHeapBytes,
		CacheBytes:        cfg.FileCacheBytes,
		KeyCacheBytes:     cfg.KeyCacheBytes,
		RowCacheBytes:     cfg.RowCacheBytes,
		ColumnIndexBytes:  columnIndexBytes(cfg),
		LogBytesMax:       cfg.CommitLogTotalBytes,
		CommitLog:         log,
		Workers:           liveconfig.Workers(a.env.Cores),
		Background:        a.env.Background,
		Openers:           a.env.Cores,
		SetAside:          cfg.CommitLogReplayErrors == config.ReplaySetAside,
		Compactors:        cfg.ConcurrentCompactors,
		FlushThreads:      cfg.FlushWriters,
		AutoCompactionOff: !cfg.CompactOnStartup,
		AutoSnapshot:      cfg.AutoSnapshot,
		AutoSnapshotTTL:   cfg.AutoSnapshotTTL,
		RemovedAt:         a.removedAt,
		DescribeCluster:   a.describeCluster,
		OnHealthChange:    a.trouble.Raise,
		StopOnCorruption: cfg.DiskFailurePolicy == config.FailureDie ||
			cfg.DiskFailurePolicy == config.FailureStopParanoid,
		Reserve:      a.reserve,
		ArchiveBytes: backup.ArchiveBytes(a.cluster.State(), a.cluster.Self()),
		Listener:     &a.backup,
		PartitionWritten: func(p sstable.WrittenPartition) {
			health.CheckPartition(p, a.settings.Config(), a.env.Log)
		},
		TombstonesWarn: func() int { return a.settings.Config().TombstoneWarn },
		HeavyRead: func(c *row.Command, r store.HeavyRead, suppressed int) {
			health.LogHeavyRead(c, r, suppressed, a.env.Log)
		},
		Backups:                  cfg.IncrementalBackups,
		SnapshotBeforeCompaction: cfg.SnapshotBeforeCompaction,
	}
}

// gcBefore tells the store which tombstones it may purge. It uses the applied State, because this node also uses that
// State to reject old hints. If it used a newer State, a hint could resurrect data whose tombstone is gone.
func (a *Agent) gcBefore(t *schema.Table, now int64) token.Times {
	s := a.applied.State()
	if s == nil { // the store is being opened
		return token.Times{}
	}
	return s.GCBefore(t, now)
}

// removedAt tells the store when a table was truncated or dropped.
func (a *Agent) removedAt(id schema.TableID) int64 { return a.catalog.Applying().RemovedAt(id) }

// describeCluster describes the cluster for a snapshot. It uses the applied State, which still has a table while the
// store drops it.
func (a *Agent) describeCluster() *snapshot.Cluster {
	// There is no applied State yet if the store resumes an interrupted drop while it is being opened.
	return tableops.DescribeCluster(cmp.Or(a.applied.State(), a.cluster.State()), a.cluster.Self())
}

// owned returns the token ranges of a table that this node replicates.
func (a *Agent) owned(t *schema.Table) []token.Range {
	s := a.applied.State()
	if s == nil { // the store is being opened
		return nil
	}
	return a.ownedRanges.of(s, t.Keyspace, a.cluster.Self())
}

// ownedRanges caches movement.Owned by keyspace. Every new memtable needs the result, and computing it walks the whole
// ring.
type ownedRanges struct {
	mu         checked.Mutex
	byKeyspace map[string]placedRanges
}

type placedRanges struct {
	placement *ring.Placement
	ranges    []token.Range
}

// of returns the ranges of a keyspace that self replicates. The caller must not modify them.
func (o *ownedRanges) of(s *meta.State, keyspace string, self helenus.HostID) []token.Range {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p := s.Placement(keyspace); o.byKeyspace[keyspace].placement != p {
		if o.byKeyspace == nil {
			o.byKeyspace = map[string]placedRanges{}
		}
		maps.DeleteFunc(o.byKeyspace,
			func(name string, r placedRanges) bool { return r.placement != s.Placement(name) })
		o.byKeyspace[keyspace] = placedRanges{p, movement.Owned(p, self)}
	}
	return o.byKeyspace[keyspace].ranges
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

func (a *Agent) tombstoneLimits() (warn, fail int) {
	c := a.settings.Config()
	return c.TombstoneWarn, c.TombstoneFail
}

// clientLimits returns the limits on client connections and requests.
func clientLimits(cfg *config.Config) server.Limits {
	l := server.Limits{
		NewestOnly:         !cfg.AllowOlderProtocols,
		ConnectionsMax:     cfg.ConnectionsMax,
		ConnectionsPerHost: cfg.ConnectionsPerIPMax,
		IdleTimeout:        cfg.NativeIdleTimeout,
		InFlightPerHost:    cfg.InFlightPerAddrBytesMax,
	}
	if cfg.RateLimiting {
		l.RequestsPerSecond = cfg.RequestsPerSecondMax
	}
	return l
}

// protection returns the guardrails that apply to roles other than superusers.
func protection(cfg *config.Config) query.Protection {
	p := query.Protection{
		Thresholds: query.Thresholds(cfg.Guardrails.Thresholds),
		Levels:     query.Levels(cfg.Guardrails.Levels),
		Properties: query.Properties(cfg.Guardrails.TableProperties),
	}
	allowed := &cfg.Guardrails
	for _, r := range []struct {
		allowed bool
		without query.Guardrails
	}{
		{allowed.AllowFiltering, query.NoAllowFiltering}, {allowed.AlterTable, query.NoAlterTable},
		{allowed.DropKeyspace, query.NoDropKeyspace},
		{allowed.DropTruncateTable, query.NoDropTruncateTable}, {allowed.GroupBy, query.NoGroupBy},
		{allowed.UserTimestamps, query.NoUserTimestamps},
		{allowed.SecondaryIndexes, query.NoSecondaryIndexes}, {allowed.SimpleStrategy, query.NoSimpleStrategy},
		{allowed.UncompressedTables, query.NoUncompressedTables}, {allowed.CompactTables, query.NoCompactTables},
		{allowed.ListReads, query.NoListReads}, {allowed.ZeroTTLOnTWCS, query.NoZeroTTLOnTWCS},
		{allowed.UnrestrictedIndex, query.NoUnrestrictedIndex}, {allowed.VectorType, query.NoVectorType},
		{allowed.IntersectFiltering, query.NoIntersectFiltering},
	} {
		if !r.allowed {
			p.Flags |= r.without
		}
	}
	if allowed.WarnOfZeroTTLOnTWCS {
		p.Discouraged |= query.NoZeroTTLOnTWCS
	}
	if allowed.WarnOfIntersectFiltering {
		p.Discouraged |= query.NoIntersectFiltering
	}
	return p
}

func (a *Agent) timeouts() coord.Timeouts {
	c := a.settings.Config()
	return coord.Timeouts{
		Read:             c.ReadTimeout,
		Range:            c.RangeTimeout,
		Write:            c.WriteTimeout,
		Counter:          c.CounterWriteTimeout,
		Contention:       c.CASTimeout,
		Truncate:         c.TruncateTimeout,
		BatchBytesPerSec: c.BatchReplayBytesPerSec,
	}
}

// loginMode returns how CQL clients log in if there is an authenticator.
func loginMode(c *config.Config) auth.Mode {
	switch c.Authenticator {
	case config.MutualTLSAuthenticator:
		return auth.Certificates
	case config.MutualTLSOrPasswordAuthenticator:
		return auth.CertificatesOrPasswords
	}
	return auth.Passwords
}

// access returns which network restrictions of roles this node enforces.
func (a *Agent) access() (out auth.Access) {
	if a.cfg.NetworkAuthorizer == config.CassandraNetworkAuthorizer {
		out.Datacenter = a.node.Datacenter
	}
	if a.cfg.CIDR.Class != config.CassandraCIDRAuthorizer {
		return out
	}
	out.Superusers, out.Groups = a.cfg.CIDR.Superusers, auth.EnforceGroups
	if a.cfg.CIDR.Mode == config.MonitorCIDRs {
		out.Groups = auth.MonitorGroups
		out.OnViolation = func(role string, from netip.Addr) {
			a.loggers.For(liveconfig.LogAdmin).Warn("role used from an address outside its CIDR groups", "role", role,
				"address", from)
		}
	}
	return out
}

// describeNode returns this node's metadata entry as configured, without host ID and tokens.
func (a *Agent) describeNode() (meta.Node, error) {
	datacenter, rack := a.place.Location()
	n := meta.Node{
		Datacenter: datacenter,
		Rack:       rack,
		Release:    helenus.ReleaseVersion,
		Secured:    a.cfg.Secured(),
		Level:      cmp.Or(a.env.FeatureLevel, meta.CurrentLevel),
	}
	for _, e := range []struct {
		to      *helenus.Endpoint
		name    string
		address string
		port    int
	}{
		{&n.Listen, "listen_address", a.cfg.ListenAddress, a.cfg.StoragePort},
		{&n.Broadcast, "broadcast_address", a.cfg.BroadcastAddress, a.cfg.StoragePort},
		{&n.Native, "broadcast_rpc_address", a.cfg.BroadcastRPCAddress, a.cfg.NativePort},
	} {
		addr, err := a.env.Resolve.Resolve(context.Background(), e.address)
		if err != nil {
			return n, fmt.Errorf("%s: %w", e.name, err)
		}
		*e.to = netip.AddrPortFrom(addr, uint16(e.port))
	}
	if known := a.place.Broadcast(); known.IsValid() {
		n.Broadcast = netip.AddrPortFrom(known, n.Broadcast.Port())
		if !a.cfg.HasBroadcastRPCAddress() { // as in Cassandra, so that clients in other regions reach the node
			n.Native = netip.AddrPortFrom(known, n.Native.Port())
		}
	}
	return n, nil
}
