// Package nodestatus reports on a node as a whole: the read-only operations that combine several subsystems (ctl
// status, info, netstats, tpstats and others), the matching tables in system_views, and the node-wide metrics.
//
// It changes nothing, and no other subsystem depends on it. An operation on a single subsystem belongs in that
// subsystem's Handlers.
package nodestatus

import (
	"context"
	"time"

	"helenus/agent/admin/history"
	"helenus/agent/admin/ringops"
	"helenus/agent/backup"
	"helenus/agent/clock"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/members"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/feed"
	"helenus/agent/hint"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/query"
	"helenus/agent/query/stats"
	"helenus/agent/repair"
	"helenus/agent/repair/schedule"
	"helenus/agent/replica"
	"helenus/agent/server"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/elastic"
	"helenus/store"
)

// Options are the subsystems that an Admin reports on.
type Options struct {
	Members  *members.Directory
	Service  *lifecycle.Service
	Health   *health.Monitor
	Settings *liveconfig.Settings
	Loggers  *liveconfig.Loggers
	Store    *store.Store
	Gossip   *gossip.Gossip
	Hints    *hint.Hints
	Wire     *wire.Wire
	Replica  *replica.Replica
	Coord    *coord.Coordinator
	Engine   *query.Engine
	Server   *server.Server
	Mover    *movement.Mover
	Ring     *ringops.Admin
	Jobs     *job.Runner
	Stream   *stream.Stream
	Repairs  *repair.Repairs
	Logs     *history.Logs

	Statements   *stats.Admin
	Panics       *assert.Panics   // panics in requests
	Refusals     *assert.Refusals // steps that were refused because they could destroy data
	ClientBudget *budget.Budget   // memory for client requests
	Clock        *clock.Clock
	Scheduler    *schedule.Scheduler
	Backup       *backup.Backup
	Feeds        *feed.Feeds

	Snitch        string
	DynamicSnitch bool
	Generation    int64 // the gossip generation
	Build         string
	PID           int
	Started       time.Time
	Now           func() time.Time
	// Elastic reports the CPU time of elastic work. It may be nil.
	Elastic *elastic.Scheduler
}

// Admin serves the node-wide reports.
type Admin struct {
	opts       Options
	collected  collected
	statistics cachedRows
}

// New returns an Admin.
func New(opts Options) *Admin { return &Admin{opts: opts} }

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.Ready.By(a.ready),
		operation.Status.By(a.status),
		operation.Ring.By(a.ring),
		operation.Info.By(a.info),
		operation.PeerLatencies.By(func(context.Context, report.Empty) (report.PeerLatencies, error) {
			return a.opts.Health.Slowness().PeerLatencies(), nil
		}),
		operation.DescribeCluster.By(a.describeCluster),
		operation.DescribeRing.By(a.ranges),
		operation.Version.By(a.version),
		operation.CheckSchema.By(func(ctx context.Context, r report.SchemaCheckRequest) (report.SchemaCheck, error) {
			return a.opts.Engine.CheckSchema(ctx, a.opts.Members.State(), r.Statements)
		}),
		operation.ClientStats.By(a.clients),
		operation.ProxyHistograms.By(a.latencies),
		operation.TPStats.By(a.poolStats),
		operation.NetStats.By(a.network),
		operation.GCStats.By(a.collections),
	}
}
