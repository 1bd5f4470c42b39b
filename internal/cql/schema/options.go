package schema

import "maps"

// Options holds a table's WITH properties. All are stored and shown by DESCRIBE, including those that have no effect
// yet.
type Options struct {
	AdditionalWritePolicy     string
	AllowAutoSnapshot         bool
	BloomFilterFPChance       float64
	Caching                   map[string]string
	CDC                       bool
	Comment                   string
	Compaction                map[string]string // "class" holds the full class name
	Compression               map[string]string // "class" holds the full class name; {"enabled": "false"} for none
	Memtable                  string
	CRCCheckChance            float64
	DefaultTTLSeconds         int32
	Extensions                map[string][]byte
	GCGraceSeconds            int32
	IncrementalBackups        bool
	MaxIndexInterval          int32
	MemtableFlushPeriodMillis int32
	MinIndexInterval          int32
	ReadRepair                string
	SpeculativeRetry          string
}

// DefaultOptions returns the options of a CREATE TABLE without WITH.
func DefaultOptions() Options {
	return Options{
		AdditionalWritePolicy: "99p",
		AllowAutoSnapshot:     true,
		BloomFilterFPChance:   0.01,
		Caching:               map[string]string{"keys": "ALL", "rows_per_partition": "NONE"},
		Compaction: map[string]string{"class": "org.apache.cassandra.db.compaction.SizeTieredCompactionStrategy",
			"max_threshold": "32", "min_threshold": "4"},
		Compression: map[string]string{"chunk_length_in_kb": "16",
			"class": "org.apache.cassandra.io.compress.LZ4Compressor"},
		Memtable:           "default",
		CRCCheckChance:     1.0,
		Extensions:         map[string][]byte{},
		GCGraceSeconds:     864000,
		IncrementalBackups: true,
		MaxIndexInterval:   2048,
		MinIndexInterval:   128,
		ReadRepair:         "BLOCKING",
		SpeculativeRetry:   "99p",
	}
}

// TombstoneGC is the option that controls when tombstones may be purged. It is stored in Extensions, because drivers do
// not expect such a column in system_schema.tables.
const TombstoneGC = "tombstone_gc"

// The modes of tombstone_gc.
const (
	GCRepair    = "repair"    // purge a tombstone after gc_grace_seconds, once a repair has put it on all replicas
	GCTimeout   = "timeout"   // purge it after gc_grace_seconds
	GCImmediate = "immediate" // purge it immediately
	GCDisabled  = "disabled"  // never purge it
	// GCLoading marks a table that ctl migrate is loading. It purges nothing, because the rows that a tombstone deletes
	// may still arrive.
	GCLoading = "loading"
)

// GCMode returns the table's tombstone_gc mode, or "" if it is not set.
func (o *Options) GCMode() string { return string(o.Extensions[TombstoneGC]) }

// Clone returns a copy with its own maps, so that changing it does not affect an older schema.
func (o Options) Clone() Options {
	o.Caching = maps.Clone(o.Caching)
	o.Compaction = maps.Clone(o.Compaction)
	o.Compression = maps.Clone(o.Compression)
	o.Extensions = maps.Clone(o.Extensions)
	return o
}
