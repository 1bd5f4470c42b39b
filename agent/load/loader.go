// Package load adds an operator's SSTables to a table, and has the controllers that decide when the table purges
// tombstones again.
//
// The SSTables are first staged and checked on one node: as an upload of ctl load, or from its own disk by ctl import
// or ctl refresh. That node then records the load in the metadata, and has each replica fetch its ranges by streaming.
// An operator can often reach only one admin port, because the others listen on loopback or lie behind ssh, so ctl load
// does not send to the replicas itself.
package load

import (
	"log/slog"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus/agent/clock"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/members"
	"helenus/agent/config/liveconfig"
	"helenus/agent/job"
	"helenus/agent/movement/stream"
	"helenus/agent/replica"
	"helenus/internal/adminapi/operation"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/store"
)

// Tables resolves the table names in requests.
type Tables interface {
	Table(keyspace, table string) (*schema.Table, error)
}

// Options configure a Loader.
type Options struct {
	Tables   Tables
	Members  *members.Directory
	Store    *store.Store
	Replica  *replica.Replica
	Stream   *stream.Stream
	Jobs     *job.Runner
	Settings *liveconfig.Settings
	Metadata *catalog.Catalog
	Rand     func([]byte)
	Now      func() time.Time
	Log      *slog.Logger
	Clock    *clock.Clock // the cluster's time, which the store and repairs use
}

// Loader is one node's part in loads.
type Loader struct {
	opts    Options
	uploads *semaphore.Weighted
	// refreshing is held during a refresh. A second one could find only a part of the SSTables that the first is moving.
	refreshing lock.Mutex
}

// New returns a Loader.
func New(opts Options) *Loader {
	return &Loader{opts: opts, uploads: semaphore.NewWeighted(uploadsMax)}
}

// Handlers returns the operations of this package.
func (loader *Loader) Handlers() operation.Handlers {
	return operation.Handlers{
		job.Handle(loader.opts.Jobs, operation.Import, loader.importFiles),
		operation.Refresh.By(loader.refresh),
		operation.LoadPlan.By(loader.planLoad),
		operation.Load.By(loader.load),
		operation.LoadFetch.By(loader.fetchLoad),
		operation.LoadEnd.By(loader.endLoads),
		operation.LoadStage.By(loader.stage),
	}
}
