// Package tableops implements the admin operations on one node's tables: flush, compaction, cleanup, scrub,
// snapshots, index rebuilds and statistics. It also renders the system tables and the metrics that describe them.
//
// It validates requests against the cluster metadata, runs the long ones as local jobs, and leaves the work itself to
// package store. Errors that nodetool also has keep nodetool's text.
package tableops

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"helenus/agent/clock"
	"helenus/agent/cluster/members"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/agent/paxos"
	"helenus/agent/query/stats"
	"helenus/agent/query/system"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
)

// Options configure an Admin.
type Options struct {
	Statements *stats.Registry // for the coordinator latencies of each table

	Members  *members.Directory
	Metadata meta.Committer
	Store    *store.Store
	Mover    *movement.Mover
	Paxos    *paxos.Acceptor
	Jobs     *job.Runner
	Settings *liveconfig.Settings
	History  *CompactionHistory
	Coord    *coord.Coordinator
	Started  time.Time
	Now      func() time.Time
	Log      *slog.Logger
	Clock    *clock.Clock // the cluster's time, which the store and repairs use
}

// Admin serves the operations on this node's tables.
type Admin struct {
	opts Options
}

// New returns an Admin.
func New(opts Options) *Admin { return &Admin{opts: opts} }

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	jobs := a.opts.Jobs
	return operation.Handlers{
		job.Checked(a.checkTables, job.HandleResumable(jobs, operation.Compact, a.compact)),
		job.Checked(a.checkTables, job.Handle(jobs, operation.PurgeKeys, a.purgeKeys)),
		job.Checked(a.checkTables, job.HandleResumable(jobs, operation.GarbageCollect, a.collectGarbage)),
		job.Checked(a.checkTables, job.HandleResumable(jobs, operation.Verify, a.verify)),
		job.Checked(a.checkTables, job.HandleResumable(jobs, operation.Cleanup, a.cleanup)),
		job.Checked(a.checkTables, job.HandleResumable(jobs, operation.Rewrite, a.rewrite)),
		job.Checked(a.checkTables, job.HandleResumable(jobs, operation.RebuildIndex, a.rebuildIndex)),
		job.Checked(a.checkTables, job.Handle(jobs, operation.Scrub, a.scrub)),
		operation.Flush.By(a.flush),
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

// tablesJob is the request of a job that works on tables.
type tablesJob interface {
	job.Request
	Of() report.TablesRequest
}

// checkTables fails if the request of a job names an unknown keyspace or table.
func (a *Admin) checkTables(_ context.Context, r tablesJob) error {
	_, err := a.Tables(r.Of())
	return err
}

// VirtualTables returns the rows of this package's system tables, by qualified table name.
func (a *Admin) VirtualTables() map[string]func() []system.Record {
	views := a.statisticsTables()
	maps.Copy(views, a.indexTables())
	views["system_views.snapshots"] = a.snapshotsRecords
	views["system_views.sstable_tasks"] = a.tasksRecords
	views["system.compaction_history"] = a.historyRecords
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
		keyspaceMatches := r.Keyspace == "" || t.Keyspace == r.Keyspace
		nameMatches := len(r.Tables) == 0 || slices.Contains(r.Tables, t.Name)
		if keyspaceMatches && nameMatches {
			out = append(out, t)
		}
	}
	return out, nil
}

// Table returns the table with the given name, or a NotFound error.
func (a *Admin) Table(keyspace, table string) (*schema.Table, error) {
	tables, err := a.Tables(report.TablesRequest{Keyspace: keyspace, Tables: []string{table}})
	if err == nil && (keyspace == "" || len(tables) != 1) {
		err = report.Errorf(report.NotFound, "Unknown keyspace/cf pair (%s.%s)", keyspace, table)
	}
	if err != nil {
		return nil, err
	}
	return tables[0], nil
}
