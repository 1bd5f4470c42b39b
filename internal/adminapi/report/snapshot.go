package report

import "time"

// Snapshot is one table's part of a snapshot.
type Snapshot struct {
	Name      string `json:"name"`
	Keyspace  string `json:"keyspace"`
	Table     string `json:"table"`
	TrueBytes int64  `json:"true_bytes"` // bytes that deleting the snapshot would free; excludes live SSTables
	DiskBytes int64  `json:"disk_bytes"`
	// TrueSSTableBytes is TrueBytes without the manifest and the schema file.
	TrueSSTableBytes int64      `json:"true_sstable_bytes"`
	Created          *time.Time `json:"created"` // null if the manifest is missing
	Expires          *time.Time `json:"expires"` // null: never
	Ephemeral        bool       `json:"ephemeral"`
	// Directories hold its files: at most one in each data directory.
	Directories []string `json:"directories"`
}

// SnapshotList has all snapshots of a node, including snapshots of dropped tables.
type SnapshotList struct {
	Snapshots []Snapshot `json:"snapshots"`
	// TrueBytes is the sum of TrueSSTableBytes. Only Cassandra sets it, because it reports nothing but the sum.
	TrueBytes *int64 `json:"true_bytes,omitempty"`
}

// SnapshotRequest takes a snapshot. Tables are given as keyspace.table. If Tables is empty, the snapshot covers
// Keyspaces, and if both are empty, it covers all tables.
type SnapshotRequest struct {
	Name       string   `json:"name"`
	Keyspaces  []string `json:"keyspaces,omitempty"`
	Tables     []string `json:"tables,omitempty"`
	SkipFlush  bool     `json:"skip_flush,omitempty"`  // omit the data in memtables
	TTLSeconds int64    `json:"ttl_seconds,omitempty"` // 0: keep until cleared
}

// SnapshotTaken is the response to a SnapshotRequest.
type SnapshotTaken struct {
	// DiskFullInSeconds is how long the disk lasts with the snapshot, at the recent rate of writes to its tables. It is
	// omitted if that is a week or more, or if the disk has space for a second copy of those tables.
	DiskFullInSeconds *int64 `json:"disk_full_in_seconds,omitempty"`
}

// ClearSnapshotsRequest selects the snapshots to delete. All given conditions must match.
type ClearSnapshotsRequest struct {
	Name      string     `json:"name,omitempty"` // empty: any name
	Keyspaces []string   `json:"keyspaces,omitempty"`
	Before    *time.Time `json:"before,omitempty"` // only those created before
}
