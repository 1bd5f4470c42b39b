package report

import "strings"

// Histogram summarizes a distribution. All fields are 0 if it is empty.
type Histogram struct {
	Count int64   `json:"count"`
	Mean  float64 `json:"mean"`
	P50   float64 `json:"p50"`
	P75   float64 `json:"p75"`
	P95   float64 `json:"p95"`
	P98   float64 `json:"p98"`
	P99   float64 `json:"p99"`
	Min   float64 `json:"min"`
	Max   float64 `json:"max"`
}

// TableStats are the statistics of one table on one node. Sizes are on disk unless noted, counts are since startup, and
// latencies cover the last five minutes, in microseconds. Null fields are not measured.
type TableStats struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`

	SSTables    int     `json:"sstables"`
	OldSSTables int     `json:"old_sstables"` // in a format version that is no longer written
	Levels      []int   `json:"levels,omitempty"`
	LevelBytes  []int64 `json:"level_bytes,omitempty"` // data file sizes, by level
	// Fanout is the size ratio between levels. It is 0 unless the table uses leveled compaction.
	Fanout           int     `json:"fanout,omitempty"`
	Window           string  `json:"window,omitempty"`                 // the window of time-window compaction
	LongestSeconds   int64   `json:"longest_window_seconds,omitempty"` // the longest time span of any SSTable
	LargestSSTable   int64   `json:"largest_sstable_bytes"`
	LiveBytes        int64   `json:"live_bytes"`
	TotalBytes       int64   `json:"total_bytes"`
	SnapshotBytes    int64   `json:"snapshot_bytes"`
	CompressionRatio float64 `json:"compression_ratio"` // compressed over uncompressed size; -1 without data
	Partitions       int64   `json:"partitions"`        // an estimate

	// IndexBytes is the size of the table's secondary indexes, which LiveBytes and TotalBytes leave out. Cassandra and
	// release 0.6 report neither it nor ExclusiveSnapshotBytes.
	IndexBytes *int64 `json:"index_bytes,omitempty"`
	// ExclusiveSnapshotBytes is the size of the files that only snapshots and incremental backups keep. Unlike
	// SnapshotBytes, it counts a file once even if several snapshots have it.
	ExclusiveSnapshotBytes int64 `json:"exclusive_snapshot_bytes,omitempty"`

	MemtableCells  int64  `json:"memtable_cells"`
	MemtableBytes  int64  `json:"memtable_bytes"`
	MemtableMapped int64  `json:"memtable_mapped_bytes"` // off-heap memory
	Flushes        uint64 `json:"flushes"`
	PendingFlushes int    `json:"pending_flushes"`

	// SpeculativeRetries counts the reads coordinated by this node that asked another replica because one was slow.
	SpeculativeRetries int64 `json:"speculative_retries"`
	// ClientWrites grows with each write that this node coordinates for a client, but not with hints and read repairs.
	// Cassandra leaves out lightweight transactions, and before 4.0 has no such count.
	ClientWrites *int64 `json:"client_writes,omitempty"`

	Reads        int64     `json:"reads"`
	Writes       int64     `json:"writes"`
	RangeReads   int64     `json:"range_reads"`
	ReadLatency  Histogram `json:"read_latency"`
	WriteLatency Histogram `json:"write_latency"`
	RangeLatency Histogram `json:"range_latency"`
	SSTablesRead Histogram `json:"sstables_per_read"`
	ReadMicros   float64   `json:"read_micros"` // total
	WriteMicros  float64   `json:"write_micros"`

	RepairedBytes      int64 `json:"repaired_bytes"`
	UnrepairedBytes    int64 `json:"unrepaired_bytes"`
	PendingRepairBytes int64 `json:"pending_repair_bytes"`

	FilterFalsePositives uint64  `json:"filter_false_positives"`
	FilterFalseRatio     float64 `json:"filter_false_ratio"`
	FilterFileBytes      int64   `json:"filter_file_bytes"`
	// FilterBytes, SummaryBytes and CompressionBytes are the memory used by Bloom filters, index summaries and
	// compression metadata outside the block cache.
	FilterBytes      int64 `json:"filter_bytes"`
	SummaryBytes     int64 `json:"summary_bytes"`
	CompressionBytes int64 `json:"compression_bytes"`

	// Live rows and tombstones per read, over the last five minutes.
	LiveCells  *Histogram `json:"live_cells_per_read"`
	Tombstones *Histogram `json:"tombstones_per_read"`
	// The reads above tombstone_warn_threshold that succeeded, and those above tombstone_failure_threshold.
	TombstoneWarnings uint64    `json:"tombstone_warnings"`
	TombstoneFailures uint64    `json:"tombstone_failures"`
	Retention         Retention `json:"retention"`
	Garbage           *Garbage  `json:"garbage,omitempty"` // Cassandra does not measure it
	// UnlistedSSTables are the Data.db files in the table's directories that the node has ignored since its start.
	UnlistedSSTables []string `json:"unlisted_sstables,omitempty"`
	// HasLargePartitions is set if the operation "large partitions" may list some. Keys need a higher access level, so
	// LargePartitions is filled by ctl and not by the node.
	HasLargePartitions bool             `json:"has_large_partitions,omitempty"`
	LargePartitions    []LargePartition `json:"large_partitions,omitempty"`

	PartitionBytes  Histogram `json:"partition_bytes"`
	PartitionCells  Histogram `json:"partition_cells"`
	DroppableRatio  float64   `json:"droppable_tombstone_ratio"`
	AutoCompaction  bool      `json:"auto_compaction"`
	DataDirectories []string  `json:"data_directories"`

	// Only Cassandra has the remaining fields. CASPrepares counts the rounds of Paxos v1 that the node has taken part
	// in, and CASCommits the rounds of any variant whose result it has stored.
	CASPrepares     *int64     `json:"cas_prepares,omitempty"`
	CASCommits      *int64     `json:"cas_commits,omitempty"`
	PercentRepaired *float64   `json:"percent_repaired,omitempty"` // of the uncompressed data
	Unmeasured      Unmeasured `json:"unmeasured,omitempty"`       // by their names in tablestats -F json
}

// DiskBytes returns the size of the table's live SSTables and of its indexes.
func (t TableStats) DiskBytes() int64 {
	if t.IndexBytes == nil {
		return t.LiveBytes
	}
	return t.LiveBytes + *t.IndexBytes
}

// TableList is the response to tablestats, sorted by keyspace and table.
type TableList struct {
	Tables []TableStats `json:"tables"`
	// DroppedSnapshotBytes is like ExclusiveSnapshotBytes for the tables that were dropped. It is 0 unless all
	// keyspaces were requested.
	DroppedSnapshotBytes int64 `json:"dropped_snapshot_bytes,omitempty"`
}

// SSTables lists the data files that may contain a partition.
type SSTables struct {
	Files  []string         `json:"files"`
	Levels map[string]int32 `json:"levels,omitempty"` // by file, if the table has leveled compaction
}

// CompactRequest selects the SSTables to merge. It may have a token range, Keys or Files, but only one of them.
type CompactRequest struct {
	Keyspace   string   `json:"keyspace,omitempty"` // empty: all
	Tables     []string `json:"tables,omitempty"`
	StartToken string   `json:"start_token,omitempty"` // inclusive
	EndToken   string   `json:"end_token,omitempty"`   // inclusive
	Keys       []string `json:"keys,omitempty"`        // partition keys, as in KeyRequest
	Files      []string `json:"files,omitempty"`       // paths of Data.db files, as listed by getsstables
	Split      bool     `json:"split,omitempty"`       // write several SSTables instead of a single large one
}

// Of returns the selected tables.
func (r CompactRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r CompactRequest) Target() string { return r.Of().Target() }

// GarbageRequest selects the tables from whose SSTables deleted data is removed.
type GarbageRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all
	Tables   []string `json:"tables,omitempty"`
	Cells    bool     `json:"cells,omitempty"` // also remove overwritten and deleted cells
	Jobs     int      `json:"jobs,omitempty"`  // tables at a time, up to concurrent_compactors; default 1
}

// Of returns the selected tables.
func (r GarbageRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r GarbageRequest) Target() string { return r.Of().Target() }

// CleanupRequest selects the tables to clean up.
type CleanupRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all
	Tables   []string `json:"tables,omitempty"`
	Jobs     int      `json:"jobs,omitempty"` // tables at a time, up to concurrent_compactors; default 1
}

// Of returns the selected tables.
func (r CleanupRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r CleanupRequest) Target() string { return r.Of().Target() }

// ScrubRequest selects the tables to scrub.
type ScrubRequest struct {
	Keyspace   string   `json:"keyspace,omitempty"` // empty: all
	Tables     []string `json:"tables,omitempty"`
	NoSnapshot bool     `json:"no_snapshot,omitempty"` // do not keep the corrupt SSTables
	NoValidate bool     `json:"no_validate,omitempty"` // find corruption by checksums alone
	Jobs       int      `json:"jobs,omitempty"`        // tables at a time, up to concurrent_compactors; default 1
}

// Of returns the selected tables.
func (r ScrubRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r ScrubRequest) Target() string { return r.Of().Target() }

// CompactionThresholds are the least and the most SSTables that a background compaction of a table merges.
type CompactionThresholds struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Min      int    `json:"min"`
	Max      int    `json:"max"`
}

// KeySample lists the tokens of a sample of the partitions that a node stores.
type KeySample struct {
	Tokens []string `json:"tokens"`
}

// RewriteRequest selects the tables whose SSTables are rewritten.
type RewriteRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all
	Tables   []string `json:"tables,omitempty"`
	All      bool     `json:"all,omitempty"` // include SSTables that already have the table's compression
	// CreatedBeforeMillis, if set, selects only the SSTables that were written before this Unix time.
	CreatedBeforeMillis int64 `json:"created_before_millis,omitempty"`
	Jobs                int   `json:"jobs,omitempty"` // tables at a time, up to concurrent_compactors; default 1
}

// Of returns the selected tables.
func (r RewriteRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r RewriteRequest) Target() string { return r.Of().Target() }

// VerifyRequest selects the tables whose SSTables are verified.
type VerifyRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all
	Tables   []string `json:"tables,omitempty"`
	Rows     bool     `json:"rows,omitempty"`     // also decode every row
	Quick    bool     `json:"quick,omitempty"`    // read no Data.db, and do not check the token ranges
	Version  bool     `json:"version,omitempty"`  // also fail for SSTables in an old format version
	Unrepair bool     `json:"unrepair,omitempty"` // mark corrupt SSTables as unrepaired
}

// Of returns the selected tables.
func (r VerifyRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r VerifyRequest) Target() string { return r.Of().Target() }

// ImportRequest imports SSTables into a table from directories on the node's machine.
type ImportRequest struct {
	Keyspace    string   `json:"keyspace"`
	Table       string   `json:"table"`
	Directories []string `json:"directories"`
	Copy        bool     `json:"copy,omitempty"` // copy the files instead of moving them
	KeepLevel   bool     `json:"keep_level,omitempty"`
	NoVerify    bool     `json:"no_verify,omitempty"`
	Rows        bool     `json:"rows,omitempty"` // also decode every row
	// BringBackDeleted accepts SSTables that are so old that tombstones for their rows may already have been purged.
	// Importing them can make deleted rows reappear.
	BringBackDeleted bool `json:"bring_back_deleted,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r ImportRequest) Target() string { return r.Keyspace + "." + r.Table }

// RefreshRequest names a table with new SSTables in its directory.
type RefreshRequest struct {
	Keyspace         string `json:"keyspace"`
	Table            string `json:"table"`
	BringBackDeleted bool   `json:"bring_back_deleted,omitempty"` // see ImportRequest
}

// IndexesRequest names indexes of a table.
type IndexesRequest struct {
	Keyspace string   `json:"keyspace"`
	Table    string   `json:"table"`
	Indexes  []string `json:"indexes"`
}

// Of returns the table of the indexes.
func (r IndexesRequest) Of() TablesRequest {
	return TablesRequest{Keyspace: r.Keyspace, Tables: []string{r.Table}}
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r IndexesRequest) Target() string {
	return r.Keyspace + "." + r.Table + " (" + strings.Join(r.Indexes, ", ") + ")"
}

// AutoCompaction enables or disables background compaction of tables.
type AutoCompaction struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all
	Tables   []string `json:"tables,omitempty"`   // empty: all
	Enabled  bool     `json:"enabled"`
}

// StopCompactionsRequest selects the compactions to cancel: one by ID, or all of a kind.
type StopCompactionsRequest struct {
	ID   string `json:"id,omitempty"`
	Kind string `json:"kind,omitempty"` // nodetool's name, such as COMPACTION or CLEANUP
}

// Compaction is a running compaction.
type Compaction struct {
	ID             string `json:"id"`
	Kind           string `json:"kind"` // Cassandra's name, such as Compaction or Cleanup
	Keyspace       string `json:"keyspace"`
	Table          string `json:"table"`
	CompletedBytes int64  `json:"completed_bytes"` // uncompressed
	TotalBytes     int64  `json:"total_bytes"`
	FileBytes      int64  `json:"file_bytes"` // the size of the input SSTables
	SSTables       int    `json:"sstables"`
	Directory      string `json:"directory"`
	Unit           string `json:"unit,omitempty"` // what is counted instead of bytes, in some of Cassandra's tasks
}

// PendingCompactions is the compaction backlog of a table.
type PendingCompactions struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Tasks    int    `json:"tasks"`
}

// CompactionStats is the response to compactionstats.
type CompactionStats struct {
	Concurrent      int                  `json:"concurrent_compactors"`
	Pending         []PendingCompactions `json:"pending"`
	Active          []Compaction         `json:"active"`
	Completed       uint64               `json:"completed"`
	Aborted         uint64               `json:"aborted"`
	DataBytes       uint64               `json:"data_bytes"`      // uncompressed input
	CompactedBytes  uint64               `json:"compacted_bytes"` // output on disk
	UptimeSeconds   float64              `json:"uptime_seconds"`
	Last15Minutes   float64              `json:"last_15_minutes"` // compactions finished in that time
	ThroughputBytes int64                `json:"throughput_bytes_per_second"`
	// ThroughputIsFixed is set if an operator has chosen that limit, so that it also holds for reclaiming garbage.
	ThroughputIsFixed bool `json:"throughput_is_fixed,omitempty"`
	// Reduced counts the compactions that left out SSTables for lack of disk space, and DroppedSSTables counts those
	// SSTables. Only Cassandra has these figures.
	Reduced         *int64 `json:"reduced,omitempty"`
	DroppedSSTables *int64 `json:"dropped_sstables,omitempty"`
	// Disabled lists the tables for which disableautocompaction is in effect, as keyspace.table.
	Disabled   []string   `json:"disabled,omitempty"`
	Unmeasured Unmeasured `json:"unmeasured,omitempty"`
}

// Compacted is a compaction that has finished successfully.
type Compacted struct {
	ID         string           `json:"id"`
	Keyspace   string           `json:"keyspace"`
	Table      string           `json:"table"`
	AtMillis   int64            `json:"at_millis"` // Unix time
	BytesIn    int64            `json:"bytes_in"`
	BytesOut   int64            `json:"bytes_out"`
	RowsMerged map[string]int64 `json:"rows_merged,omitzero"` // by number of input SSTables; only in Cassandra
	Kind       string           `json:"kind"`
}

// CompactionHistory lists finished compactions, newest first.
type CompactionHistory struct {
	Compactions []Compacted `json:"compactions"`
}

// ProfileRequest samples the busiest partitions for Millis.
type ProfileRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all
	Tables   []string `json:"tables,omitempty"`
	Millis   int64    `json:"millis"`
	Capacity int      `json:"capacity"` // partitions tracked per sampler; more is more accurate
	Count    int      `json:"count"`    // partitions reported per sampler
}

// Sampled is one of the busiest partitions in a Profile. The unit of Count depends on the sampler: reads, microseconds,
// bytes and so on.
type Sampled struct {
	Table     string `json:"table"` // keyspace.table
	Partition string `json:"partition"`
	Count     int64  `json:"count"`
	Error     int64  `json:"error"` // Count may be too high by this much
}

// Profile holds the busiest partitions according to each sampler. The samplers are reads, writes, read_micros,
// read_rows, read_tombstones, read_sstables and write_bytes.
type Profile struct {
	Samplers map[string][]Sampled `json:"samplers"`
}
