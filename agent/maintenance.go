package agent

import (
	"context"
	"slices"
	"time"

	"helenus/agent/backup"
	"helenus/agent/backup/chain"
	"helenus/agent/backup/restore"
	"helenus/agent/cluster"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/feed"
	"helenus/agent/feed/sink"
	"helenus/agent/job"
	"helenus/agent/lifecycle/health"
	"helenus/agent/lifecycle/lease"
	"helenus/agent/lifecycle/slowness"
	"helenus/agent/movement"
	"helenus/agent/movement/rebalance"
	"helenus/agent/movement/stream"
	"helenus/agent/platform"
	"helenus/agent/recovery"
	"helenus/agent/recovery/offline"
	"helenus/agent/repair"
	"helenus/agent/views"
)

// maintenance has the subsystems that do long-running work on a node's data, and the monitor that watches them.
type maintenance struct {
	stream   *stream.Stream
	mover    *movement.Mover
	recovery *recovery.Recovery
	setAside *offline.SetAside
	health   *health.Monitor
	leases   *lease.Arbiter
	repairs  *repair.Repairs
	views    *views.Builder
	backup   *backup.Backup
	restorer *restore.Restorer
	feeds    *feed.Feeds
}

func newMaintenance(r *platform.Resources, c *cluster.Cluster, d *dataPath, clients *clientPath) *maintenance {
	m, log := &maintenance{}, r.Loggers.For(liveconfig.LogRing)
	m.backup = newBackup(r, c, d)
	m.feeds = newFeeds(r, c, d, m.backup)

	m.stream = stream.New(stream.Options{
		Feeds:     m.feeds,
		Scheduler: r.Scheduler,
		Store:     d.store,
		Wire:      c.Wire,
		Replica:   d.replica,
		Throttle:  c.ThrottleStream,
		Waits:     r.Trouble.Raise,
		UnitBytes: r.Thresholds.StreamUnitBytes,
		Panics:    r.Panics,
		Log:       log,
	})

	m.mover = movement.New(movement.Options{
		Self:      c.ID(),
		Metadata:  d.catalog,
		Wire:      c.Wire,
		Members:   c.Members,
		Store:     d.store,
		Replica:   d.replica,
		Streams:   m.stream,
		Paxos:     d.paxos,
		Hints:     d.hints,
		Batchlog:  d.coord.Batchlog(),
		Yields:    rebalance.IsMovingAutomatically,
		Cleanup:   func() bool { return r.Config.AutoCleanup || rebalance.Active(c.Applied.State()) },
		Deferral:  rebalance.Deferral{Self: c.ID(), Metadata: d.catalog, Members: c.Members, Store: d.store},
		OnWaiting: r.Trouble.Raise,
		FS:        r.FS,
		Cursor:    r.MetadataDir() + "/copied",
		Refusals:  r.Refusals,
		Log:       log,
	})

	m.recovery = recovery.New(recovery.Options{
		Self:         c.ID(),
		Metadata:     d.catalog,
		Members:      c.Members,
		Lineage:      c.Lineage,
		Store:        d.store,
		Mover:        m.mover,
		Jobs:         d.jobs,
		Damage:       d.events.damage,
		Log:          log,
		AutoHeal:     func() bool { return r.Settings.Config().AutoHeal },
		ScanInterval: func() time.Duration { return r.Settings.Config().SSTableScanInterval },
	})
	r.Settings.Subscribe(func(*config.Config) { d.events.damage.Raise() })

	m.setAside = offline.OpenSetAside(offline.SetAsideOptions{Resources: r, Self: c.ID(), Wire: c.Wire, Store: d.store,
		Stream: m.stream, Log: log})

	m.health = health.New(health.Options{
		Node:     c.Node,
		States:   d.catalog,
		Signal:   r.Trouble,
		Settings: r.Settings,
		Service:  clients.service,
		Cluster:  c.Log,
		Gossip:   c.Gossip,
		Wire:     c.Wire,
		Store:    d.store,
		Disks:    r.Disks,
		Coord:    d.coord,
		Stream:   m.stream,
		Mover:    m.mover,
		SetAside: m.setAside,
		Contact:  clients.contact,
		Events:   r.Events,
		Slowness: slowness.New(slowness.Options{
			Self:   c.ID(),
			States: d.catalog,
			Gossip: c.Gossip,
			Wire:   c.Wire,
			Store:  d.store,
			Host:   r.Pressure,
			Stalls: r.Stalls,
		}),
		Log: r.Log,
	})
	r.Settings.Subscribe(func(*config.Config) { m.health.Advertise() }) // the disk usage thresholds may have changed

	m.leases = lease.New(lease.Options{
		Log:        r.Log,
		Cluster:    c.Log,
		Members:    c.Members,
		Gossip:     c.Gossip,
		Service:    clients.service,
		Health:     m.health,
		Hints:      d.hints,
		Generation: c.Generation,
		Now:        r.Now,
	})

	m.repairs = repair.New(repair.Options{
		Scheduler:      r.Scheduler,
		Self:           c.ID(),
		Store:          d.store,
		Replica:        d.replica,
		Wire:           c.Wire,
		Metadata:       d.catalog,
		Partitioner:    r.Partitioner,
		Members:        c.Members.Following(),
		LongestRequest: r.Settings.LongestRequest,
		Throttle:       c.ThrottleStream,
		CheckLoad:      m.health.CheckLoad,
		Cores:          r.Cores,
		Acceptor:       d.paxos,
		Proposer:       d.coord,
		Hints:          d.hints,
		BallotAtStart:  c.Clock.LastBallot(),
		Copy: func(ctx context.Context, x repair.Copy) error {
			return m.mover.Fetch(ctx, x.From, x.Table, x.Ranges, x.Keep, x.Total, x.Done)
		},
		Now:      c.Clock.Now,
		Rand:     r.Rand,
		Panics:   r.Panics,
		Refusals: r.Refusals,
		Log:      log,
		Thresholds: repair.Thresholds{
			BlockBytes:        r.Thresholds.RepairBlockBytes,
			PageBytes:         r.Thresholds.RepairPageBytes,
			CopyBytes:         r.Thresholds.RepairCopyBytes,
			SegmentPartitions: r.Thresholds.RepairSegmentPartitions,
		},
	})

	m.views = views.New(d.viewOptions())
	m.restorer = newRestorer(r, c, d, m)

	d.events.Backup, d.events.feeds = m.backup, m.feeds
	d.events.wired.Store(true)
	return m
}

func newBackup(r *platform.Resources, c *cluster.Cluster, d *dataPath) *backup.Backup {
	return backup.New(backup.Options{
		Scheduler: r.Scheduler,
		Self:      c.ID(),
		Metadata:  d.catalog,
		Committed: c.Log,
		Members:   c.Members,
		Store:     d.store,
		Claims:    chain.NewClaimLog(r.FS, r.MetadataDir()+"/claims", c.Lineage, r.Rand),
		Clock:     c.Clock,
		Jobs:      d.jobs,
		Open:      r.OpenBucket,
		LastDrill: restore.LastDrill,
		Log:       r.Log,
	})
}

func feedCursorFile(r *platform.Resources) string { return r.MetadataDir() + "/feeds" }

func newFeeds(r *platform.Resources, c *cluster.Cluster, d *dataPath, b *backup.Backup) *feed.Feeds {
	return feed.New(feed.Options{
		Scheduler: r.Scheduler,
		Self:      c.ID(),
		Address:   c.Node.Broadcast,
		Metadata:  d.catalog,
		Members:   c.Members,
		Wire:      c.Wire,
		Store:     d.store,
		Coord:     d.coord,
		Responses: r.NewResponsePool("responses to changefeeds"),
		Memory:    r.Budget.Child("changefeeds", r.Config.MemoryLimitBytes/8),
		Backup:    b,
		Clock:     c.Clock,
		Sinks: sink.Env{Dial: r.Net.Dial, Proxy: r.HTTPProxy, OpenBucket: r.OpenBucket, ReadFile: r.ReadFile,
			CheckPrivate: r.CheckPrivate, Allowed: r.Config.AllowedFeedSinks},
		FS:         r.PlainFS,
		File:       feedCursorFile(r),
		LostWrites: d.hasLostData(),
		Rand:       r.Rand,
		Panics:     r.Panics,
		Log:        r.Log,
	})
}

func newRestorer(r *platform.Resources, c *cluster.Cluster, d *dataPath, m *maintenance) *restore.Restorer {
	return restore.New(restore.Options{
		Scheduler:  r.Scheduler,
		Self:       c.ID(),
		Metadata:   d.catalog,
		Members:    c.Members,
		Wire:       c.Wire,
		Store:      d.store,
		Streams:    m.stream,
		Repairs:    m.repairs,
		Backup:     m.backup,
		Feeds:      m.feeds,
		Ledger:     d.ledger,
		Jobs:       d.jobs,
		Node:       r.Operations,
		OpenBucket: r.OpenBucket,
		KeyFile: func() ([]byte, error) {
			if r.Config.BackupKeyFile == "" {
				return nil, nil
			}
			return r.ReadFile(r.Config.BackupKeyFile)
		},
		FS:     r.FS,
		Cursor: r.MetadataDir() + "/restored",
		Now:    c.Clock.Now,
		Rand:   r.Rand,
		Log:    r.Log,
	})
}

func (m *maintenance) controllers() []job.Controller {
	return slices.Concat(m.mover.Controllers(),
		[]job.Controller{m.repairs.Reaper(), m.repairs.Marker(), m.views.Controller(), m.views.Verifier(),
			m.health.Advertiser(), m.leases.Controller(), m.setAside.Controller()},
		m.recovery.Controllers(), m.backup.Controllers(), m.restorer.Controllers(), m.feeds.Controllers())
}
