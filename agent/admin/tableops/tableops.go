// Package tableops implements the admin operations on one node's tables: flush, compaction, cleanup, scrub, import,
// load, snapshots, index rebuilds and statistics. It also renders the system tables and the metrics that describe them.
//
// It validates requests against the cluster metadata, runs the long ones as local jobs, and leaves the work itself to
// package store. Errors that nodetool also has keep nodetool's text.
package tableops

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus/agent/clock"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/members"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/query/stats"
	"helenus/agent/query/system"
	"helenus/agent/replica"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/store"
)

// Options configure an Admin.
type Options struct {
	Statements *stats.Registry // for the coordinator latencies of each table

	Members  *members.Directory
	Store    *store.Store
	Replica  *replica.Replica
	Mover    *movement.Mover
	Stream   *stream.Stream
	Jobs     *job.Runner
	Settings *liveconfig.Settings
	History  *CompactionHistory
	Coord    *coord.Coordinator
	Metadata *catalog.Catalog
	Rand     func([]byte)
	Started  time.Time
	Now      func() time.Time
	Log      *slog.Logger
	Clock    *clock.Clock // the cluster's time, which the store and repairs use
}

// Admin serves the operations on this node's tables.
type Admin struct {
	opts    Options
	uploads *semaphore.Weighted
	// refreshing is held during a refresh. A second one could find only a part of the SSTables that the first is moving.
	refreshing lock.Mutex
}

// New returns an Admin.
func New(opts Options) *Admin { return &Admin{opts: opts, uploads: semaphore.NewWeighted(uploadsMax)} }

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	jobs := a.opts.Jobs
	return operation.Handlers{
		job.HandleResumable(jobs, operation.Compact, a.compact),
		job.Handle(jobs, operation.PurgeKeys, a.purgeKeys),
		job.HandleResumable(jobs, operation.GarbageCollect, a.collectGarbage),
		job.HandleResumable(jobs, operation.Verify, a.verify),
		job.HandleResumable(jobs, operation.Cleanup, a.cleanup),
		job.HandleResumable(jobs, operation.Rewrite, a.rewrite),
		job.HandleResumable(jobs, operation.RebuildIndex, a.rebuildIndex),
		job.Handle(jobs, operation.Import, a.importFiles),
		job.Handle(jobs, operation.Scrub, a.scrub),
		operation.Flush.By(a.flush),
		operation.Refresh.By(a.refresh),
		operation.LoadPlan.By(a.planLoad),
		operation.Load.By(a.load),
		operation.LoadFetch.By(a.fetchLoad),
		operation.LoadEnd.By(a.endLoads),
		operation.LoadStage.By(a.stage),
		operation.TableStats.By(a.tableStats),
		operation.TableTroubles.By(a.troubles),
		operation.LargePartitions.By(a.largePartitions),
		operation.GetEndpoints.By(a.endpoints),
		operation.GetSSTables.By(a.sstables),
		operation.Snapshot.By(a.takeSnapshot),
		operation.ListSnapshots.By(a.listSnapshots),
		operation.ClearSnapshot.By(a.clearSnapshots),
		operation.AutoCompaction.By(a.setAutoCompaction),
		operation.CompactionThresholds.By(a.thresholds),
		operation.SetCompactionThresholds.By(a.setThresholds),
		operation.KeySample.By(a.sampleKeys),
		operation.StopCompactions.By(a.stopCompactions),
		operation.CompactionStats.By(a.compactionStats),
		operation.CompactionHistory.By(a.compactionHistory),
		operation.ProfileLoad.By(a.profile),
		operation.InvalidateCache.By(a.clearCache),
		operation.RefreshSizes.By(a.refreshSizes),
	}
}

// Views returns the rows of this package's system tables, by qualified table name.
func (a *Admin) Views() map[string]func() []system.Record {
	views := a.tableViews()
	maps.Copy(views, a.indexViews())
	views["system_views.snapshots"] = a.snapshotsView
	views["system_views.sstable_tasks"] = a.tasksView
	views["system.compaction_history"] = a.historyView
	return views
}

// Tables resolves the names in a request. A request without a keyspace selects all tables. A request with a keyspace
// but no table selects all tables of that keyspace.
func (a *Admin) Tables(r report.TablesRequest) ([]*schema.Table, error) {
	state := a.opts.Members.State()
	var out []*schema.Table
	if ks := state.Schema.Keyspaces[r.Keyspace]; r.Keyspace != "" && (ks == nil || ks.Virtual) {
		return nil, report.Errorf(report.NotFound, "Keyspace [%s] does not exist.", r.Keyspace)
	}
	for _, name := range r.Tables {
		if state.Schema.Find(r.Keyspace, name) == nil {
			return nil, report.Errorf(report.NotFound, "Unknown keyspace/cf pair (%s.%s)", r.Keyspace, name)
		}
	}
	for _, info := range a.opts.Store.Tables() {
		t := info.Table
		if (r.Keyspace == "" || t.Keyspace == r.Keyspace) && (len(r.Tables) == 0 || slices.Contains(r.Tables, t.Name)) {
			out = append(out, t)
		}
	}
	return out, nil
}
