package report

// The queues of deferred work.
const (
	HintsQueue       = "hints"
	BatchlogQueue    = "batchlog" // logged batches, and the updates of materialized views that have not been delivered
	IndexBuildsQueue = "index_builds"
	ViewBuildsQueue  = "view_builds"
	BaseBackupsQueue = "base_backups"
)

// IndexBuildJob is the kind of the job that builds the secondary indexes of a table on one node.
const IndexBuildJob = "index"

// Backlog describes a queue of work that a node has accepted, but not finished.
type Backlog struct {
	Queue      string `json:"queue"`
	Items      int64  `json:"items"`       // hint files, batches, builds or base backups of tables
	SizeBytes  *int64 `json:"size_bytes"`  // what remains to be sent or read; null if it is not measured
	AgeSeconds int64  `json:"age_seconds"` // of the oldest item; 0 if there is none
}
