package report

import "io"

// LoadPlanRequest names the table into which SSTables are to be loaded.
type LoadPlanRequest struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Staged   bool   `json:"staged,omitempty"` // use the table's staged copy; see LoadStageRequest
}

// LoadPlan is what a client must know to load SSTables into a table.
type LoadPlan struct {
	Partitioner string `json:"partitioner"`
	// Version identifies the table in this cluster until it is dropped or truncated. What was loaded into one version
	// is not in the next.
	Version string `json:"version"`
	// Schema is the table's definition in CBOR, for which the client converts SSTables of other formats.
	Schema []byte `json:"schema"`
	// Recorded asks the client to set LoadRequest.Load, and to send a LoadEndRequest after its last upload.
	Recorded bool `json:"recorded,omitempty"`
	// ImportableFrom is the Unix second before which data is refused without LoadRequest.BringBackDeleted, or 0.
	ImportableFrom int64 `json:"importable_from,omitempty"`
	// ImportableUntil is the Unix second after which it is refused too, unless ImportableFrom is 0.
	ImportableUntil int64 `json:"importable_until,omitempty"`
}

// LoadRequest uploads all or part of an SSTable, for the node to pass on to the replicas.
type LoadRequest struct {
	Keyspace         string `json:"keyspace"`
	Table            string `json:"table"`
	Version          string `json:"version"`                      // from the LoadPlan
	BringBackDeleted bool   `json:"bring_back_deleted,omitempty"` // see ImportRequest
	Staged           bool   `json:"staged,omitempty"`             // as in the LoadPlanRequest
	Bytes            int64  `json:"bytes"`                        // the size of Body
	// Load is a name of up to 64 bytes that all uploads of one load share, also when it is resumed. The table's purge
	// horizon is capped until that load is ended. Without a name, the upload is a load of its own.
	Load string `json:"load,omitempty"`
	// MinTimestamp is the lowest timestamp in all remaining uploads of the load, in microseconds, or 0 if the client does
	// not know it.
	MinTimestamp int64 `json:"min_timestamp,omitempty"`
	// Body is an excerpt; see sstable.Excerpt.
	Body io.Reader `json:"-"`
}

// LoadEndRequest ends loads into a table.
type LoadEndRequest struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Load     string `json:"load,omitempty"` // from the LoadRequest; if empty, all loads, imports and restores end
}

// LoadFetchRequest makes a replica fetch its share of an upload from the node that received it.
type LoadFetchRequest struct {
	Keyspace         string `json:"keyspace"`
	Table            string `json:"table"`
	Version          string `json:"version"`
	BringBackDeleted bool   `json:"bring_back_deleted,omitempty"`
	Staged           bool   `json:"staged,omitempty"`
	Epoch            uint64 `json:"epoch"`   // of the metadata from which the sender chose the replicas
	From             string `json:"from"`    // the sender's host ID
	Session          uint64 `json:"session"` // of the sender's stream
}

// LoadStageAction is what to do with the staged copies of tables.
type LoadStageAction string

// The actions of a LoadStageRequest.
const (
	// StageCreate makes sure that exactly the given tables have staged copies. If they do not, or if their definitions
	// or replicas have changed since, all copies are replaced by empty ones. Without tables, it discards the copies.
	StageCreate   LoadStageAction = "create"
	StageTruncate LoadStageAction = "truncate" // empty the copies
	// StagePublish atomically replaces the tables with their copies. It must name all staged tables.
	StagePublish LoadStageAction = "publish"
)

// LoadStageRequest manages staged copies: hidden tables that are loaded while clients still use the live ones.
type LoadStageRequest struct {
	Action LoadStageAction `json:"action"`
	Tables []StagedTable   `json:"tables"`
}

// StagedTable names a table that has a staged copy.
type StagedTable struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Version  string `json:"version,omitempty"` // of the copy, from its LoadPlan; required for StagePublish
}

// SchemaCheckRequest lists DDL statements to try, in order.
type SchemaCheckRequest struct {
	Statements []string `json:"statements"`
}

// SchemaCheck is the result of a SchemaCheckRequest.
type SchemaCheck struct {
	Errors []string `json:"errors"` // one for each statement; empty if it would succeed
}
