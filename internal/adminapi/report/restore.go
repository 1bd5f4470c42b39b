package report

import "time"

// RestoreRequest says what to restore.
type RestoreRequest struct {
	Keyspace string `json:"keyspace,omitempty"` // empty restores all
	Table    string `json:"table,omitempty"`    // empty restores the whole keyspace
	// As is a new name: TABLE or KEYSPACE.TABLE for a table, and KEYSPACE for a keyspace.
	As string `json:"as,omitempty"`
	// Time is in Unix seconds; the restore has the writes from before it. Zero means the latest restorable time, which
	// for a dropped table or keyspace is the time of the DROP.
	Time int64  `json:"time,omitempty"`
	From string `json:"from,omitempty"` // the URL of a backup; empty means the cluster's own
	// History is the number of the backup's history to restore from. It is needed only if Time is ambiguous.
	History int `json:"history,omitempty"`
	// Datacenters lists the datacenters that the backup covers. Empty means the datacenters that were backed up at the
	// time.
	Datacenters []string `json:"datacenters,omitempty"`
	Roles       bool     `json:"roles,omitempty"`
	Key         string   `json:"key,omitempty" secret:"true"` // the content of an age key file
}

// RestorePlan describes what a restore would do.
type RestorePlan struct {
	From          string         `json:"from"`
	Cluster       string         `json:"cluster"` // the name of the cluster that made the backup
	History       int            `json:"history"`
	Time          time.Time      `json:"time"`
	Tables        []RestoreTable `json:"tables,omitempty"`
	Roles         int            `json:"roles,omitempty"` // how many roles are restored
	DownloadBytes int64          `json:"download_bytes"`
	Nodes         []RestoreNode  `json:"nodes,omitempty"`
	Warnings      []string       `json:"warnings,omitempty"`
}

// RestoreTable is a table or materialized view in a RestorePlan.
type RestoreTable struct {
	From     string `json:"from"`
	To       string `json:"to"`
	View     bool   `json:"view,omitempty"`
	Replaces bool   `json:"replaces,omitempty"` // a live table has that name
	Bytes    int64  `json:"bytes"`              // estimated, before replication
}

// RestoreNode is the disk space of one node in a RestorePlan.
type RestoreNode struct {
	Address     string `json:"address"`
	NeededBytes int64  `json:"needed_bytes"`         // estimated
	FreeBytes   *int64 `json:"free_bytes,omitempty"` // absent if the node did not respond
}

// RestorePhase is what a running restore or drill is doing.
type RestorePhase string

// The phases.
const (
	RestorePrepare  RestorePhase = "prepare"  // the tables are not staged yet
	RestoreDownload RestorePhase = "download" // nodes load the backup
	RestoreCollect  RestorePhase = "collect"  // replicas fetch the rows that other nodes have read from the logs
	RestoreRepair   RestorePhase = "repair"   // each replica fetches the rows that only other replicas have
	RestoreBuild    RestorePhase = "build"    // the tables are live, and their indexes and views are being built
	RestoreCheck    RestorePhase = "check"    // a drill reads what it has restored
)

// Restore is the progress or result of a restore or a drill.
type Restore struct {
	ID      string     `json:"id,omitempty"`
	State   JobState   `json:"state,omitempty"`  // empty if no restore or drill has run
	Target  string     `json:"target,omitempty"` // KEYSPACE[.TABLE]; empty means all
	As      string     `json:"as,omitempty"`
	From    string     `json:"from,omitempty"`
	History int        `json:"history,omitempty"` // omitted for the first history
	Roles   bool       `json:"roles,omitempty"`
	Time    time.Time  `json:"time,omitzero"`   // the restore point
	Bytes   int64      `json:"bytes,omitempty"` // the size of the objects that it downloads
	Started time.Time  `json:"started,omitzero"`
	Ended   *time.Time `json:"ended,omitempty"`
	Error   string     `json:"error,omitempty"` // why it failed or was cancelled
	Drill   *Drill     `json:"drill,omitempty"`
	// Warnings come from the RestorePlan, such as the tables that are not restored.
	Warnings []string `json:"warnings,omitempty"`

	// The remaining fields are set only while the restore or drill is running.
	Latest     bool         `json:"latest,omitempty"` // the request was for the latest time
	Phase      RestorePhase `json:"phase,omitempty"`
	Step       int          `json:"step,omitempty"` // counted from 1
	Steps      int          `json:"steps,omitempty"`
	Percent    int          `json:"percent,omitempty"` // estimated, over all steps
	ETASeconds *int64       `json:"eta_seconds,omitempty"`
	Waiting    []string     `json:"waiting,omitempty"` // what keeps it from advancing
}

// Drill is the sample of a restore drill, and what the drill has checked.
type Drill struct {
	Tables     []string `json:"tables,omitempty"`
	Share      float64  `json:"share"`      // the fraction of the token ring
	Partitions int64    `json:"partitions"` // restored and read
	// ComparedBytes is the size of the live data that the restored tables were found to contain.
	ComparedBytes int64 `json:"compared_bytes"`
}

// DrillRequest starts a restore drill.
type DrillRequest struct {
	Keyspace string `json:"keyspace,omitempty"`
	Table    string `json:"table,omitempty"`
	BytesMax int64  `json:"bytes_max,omitempty"` // of SSTables to download; 0 means 8 GiB
	Key      string `json:"key,omitempty" secret:"true"`
}

// RestoreJob selects the latest restore, or the latest drill.
type RestoreJob struct {
	Drill bool `json:"drill,omitempty"`
}

// RestoreKey is the private key for the running restore or drill.
type RestoreKey struct {
	Key string `json:"key" secret:"true"`
}
