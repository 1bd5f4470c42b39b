// Package guardrail defines the limits that an operator can put on CQL statements: Cassandra's guardrails, the settings
// of the partition denylist, and the features that can be switched off. The messages are Cassandra's.
//
// Package config fills in the settings. Package query applies them to statements, and decides which roles they apply
// to.
package guardrail

import (
	"helenus"
)

// Set is a bit set of features that ordinary roles may not use. As in Cassandra, guardrails apply neither to
// superusers nor without authentication.
type Set uint

// The features that a guardrail can forbid.
const (
	NoAllowFiltering Set = 1 << iota
	NoAlterTable
	NoDropKeyspace
	NoDropTruncateTable
	NoGroupBy
	NoUserTimestamps
	NoSecondaryIndexes
	NoSimpleStrategy
	NoUncompressedTables
	NoCompactTables
	NoListSetByIndex
	NoListRemovalByIndex
	NoListRemoval
	NoZeroTTLOnTWCS
	NoUnrestrictedIndex
	NoVectorType
	NoIntersectFiltering

	NoListReads = NoListSetByIndex | NoListRemovalByIndex | NoListRemoval
)

// Settings are all guardrails of a node.
type Settings struct {
	Flags       Set
	Discouraged Set // features that cause a warning, unless Flags forbids them
	Thresholds
	Levels
	Properties Properties
}

// Levels are space-separated lists of the consistency levels that cause a warning or are rejected.
type Levels struct{ ReadsWarned, ReadsRefused, WritesWarned, WritesRefused string }

// texts are Cassandra's texts, in the order in which guardrails are checked.
var texts = [...]struct {
	guardrail          Set
	name, what, reason string
}{
	{NoGroupBy, "group_by", "GROUP BY functionality", ""},
	{NoAllowFiltering, "allow_filtering", "Querying with ALLOW FILTERING",
		". ALLOW FILTERING can potentially visit all the data in the table and have unpredictable performance."},
	{NoAlterTable, "alter_table", "ALTER TABLE changing columns", ""},
	{NoDropKeyspace, "drop_keyspace_enabled", "DROP KEYSPACE functionality", ""},
	{NoDropTruncateTable, "drop_truncate_table_enabled", "DROP and TRUNCATE TABLE functionality", ""},
	{NoUserTimestamps, "user_timestamps", "User provided timestamps (USING TIMESTAMP)", ""},
	{NoSecondaryIndexes, "secondary_indexes", "Creating secondary indexes", ""},
	{NoSimpleStrategy, "simplestrategy", "SimpleStrategy", ""},
	{NoUncompressedTables, "uncompressed_tables_enabled", "Uncompressed table", ""},
	{NoCompactTables, "compact_tables", "Creation of new COMPACT STORAGE tables", ""},
	{NoListSetByIndex, "read_before_write_list_operations",
		"Setting of list items by index requiring read before write", ""},
	{NoListRemovalByIndex, "read_before_write_list_operations",
		"Removal of list items by index requiring read before write", ""},
	{NoListRemoval, "read_before_write_list_operations", "Removal of list items requiring read before write", ""},
	{NoZeroTTLOnTWCS, "zero_ttl_on_twcs",
		"0 default_time_to_live on a table with TimeWindowCompactionStrategy compaction strategy",
		". It is suspicious to use default_time_to_live set to 0 with such compaction strategy. " +
			"Please keep in mind that data will not start to automatically " +
			"expire after they are older than a respective compaction window unit of a certain size. " +
			"Please set TTL for your INSERT or UPDATE statements if you " +
			"expect data to be expired as table settings will not do it. "},
	{NoIntersectFiltering, "intersect_filtering_query",
		"Filtering query with intersection on mutable columns at consistency level requiring coordinator " +
			"reconciliation",
		". Filtering queries involving an intersection on multiple mutable (i.e. " +
			"non-key) columns over unrepaired data at read consistency levels that " +
			"would require coordinator reconciliation may violate the guarantees of those consistency levels."},
	{NoUnrestrictedIndex, "non_partition_restricted_index_query_enabled", "Non-partition key restricted query",
		". Executing a query on secondary indexes without partition key restriction might degrade performance"},
}

// Properties are space-separated lists of the table options that cause a warning, are ignored, or are rejected.
type Properties struct{ Warned, Ignored, Refused string }

// Thresholds are numeric guardrails. Exceeding the first value of a pair causes a warning, and exceeding the second an
// error. Values below 1 mean no limit. MinimumFactor is a lower bound instead.
type Thresholds struct {
	Keyspaces       [2]int
	Tables          [2]int
	ColumnsPerTable [2]int
	IndexesPerTable [2]int
	FieldsPerType   [2]int
	MinimumFactor   [2]int
	MaximumFactor   [2]int
	PageSize        [2]int
	KeysInSelect    [2]int // partitions that an IN restriction selects
	InCombinations  [2]int
	VectorDimension [2]int
	ViewsPerTable   [2]int

	// Limits on what one statement writes. Unlike Cassandra, Helenus does not also check whole collections when it
	// writes SSTables.
	CollectionItems [2]int
	CollectionBytes [2]int
	ValueBytes      [2]int
	MicrosAhead     [2]int // relative to the current time, for USING TIMESTAMP
	MicrosBehind    [2]int

	// Limits on the size of a value in a column that has a storage-attached index.
	StringTermBytes [2]int
	FrozenTermBytes [2]int
	VectorTermBytes [2]int
}

// IsLimit reports whether any of the thresholds is a limit.
func IsLimit(thresholds ...[2]int) bool {
	for _, t := range thresholds {
		if max(t[0], t[1]) > 0 {
			return true
		}
	}
	return false
}

// LimitsWrites reports whether any threshold limits the contents of a write.
func (t *Thresholds) LimitsWrites() bool {
	return IsLimit(t.CollectionItems, t.CollectionBytes, t.ValueBytes, t.StringTermBytes, t.FrozenTermBytes,
		t.VectorTermBytes)
}

// Violation returns the error of the first guardrail in the set, or nil if it is empty.
func (s Set) Violation() error {
	if text := s.text("allowed"); text != "" {
		return helenus.Invalid("%s", text)
	}
	return nil
}

// Warning returns the warning for the first guardrail in the set, or "" if it is empty.
func (s Set) Warning() string { return s.text("recommended") }

// text returns the message for the first guardrail in the set, or "" if the set is empty. verdict is "allowed" or
// "recommended".
func (s Set) text(verdict string) string {
	for i := range texts {
		if t := &texts[i]; s&t.guardrail != 0 {
			return "Guardrail " + t.name + " violated: " + t.what + " is not " + verdict + t.reason
		}
	}
	return ""
}

// Denylist are Cassandra's settings for the partition denylist.
type Denylist struct {
	Enabled                   bool // if false, the list can be edited but has no effect
	Reads, Writes, RangeReads bool // what is rejected
	KeysPerTableMax, KeysMax  int
}

// Features are CQL features that a node's settings switch on.
type Features struct {
	UserFunctions      bool
	Masking            bool // allow new column masks; existing masks always apply
	DropCompactStorage bool

	// Features that are on unless they are disabled.
	NoViews        bool
	NoSASI         bool
	NoUse          bool
	DefaultIndex   string // index class for CREATE INDEX without USING
	NoDefaultIndex bool

	DefaultCompaction map[string]string // the option compaction of new tables and views; nil: size-tiered
}
