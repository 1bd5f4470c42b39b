package peer

// latestProfile has the settings in which cassandra_latest.yaml of Cassandra 5.0 differs from its cassandra.yaml. The
// defaults of that release stay compatible with 4.x, and leave its faster components off.
//
// Each key has one line, so that Options.YAML can override it.
const latestProfile = "" +
	"memtable: {configurations: {skiplist: {class_name: SkipListMemtable}, trie: {class_name: TrieMemtable}, " +
	"default: {inherits: trie}}}\n" +
	"memtable_allocation_type: offheap_objects\n" +
	"commitlog_disk_access_mode: auto\n" +
	"trickle_fsync: true\n" +
	"sstable: {selected_format: bti}\n" +
	"key_cache_size: 0MiB\n" +
	"column_index_size: 4KiB\n" +
	"default_compaction: {class_name: UnifiedCompactionStrategy, parameters: {scaling_parameters: T4, " +
	"max_sstables_to_compact: 64, target_sstable_size: 1GiB, sstable_growth: 0.3333333333333333, " +
	"min_sstable_size: 100MiB}}\n" +
	"concurrent_compactors: 8\n" +
	"uuid_sstable_identifiers_enabled: true\n" +
	"default_secondary_index: sai\n" +
	"storage_compatibility_mode: NONE\n" +
	"paxos_variant: v2\n"

// tunedCollector has the options for G1 with which Cassandra's conf/jvm17-server.options starts a node.
var tunedCollector = []string{
	"-XX:+ParallelRefProcEnabled",
	"-XX:MaxTenuringThreshold=1",
	"-XX:G1HeapRegionSize=16m",
	"-XX:G1RSetUpdatingPauseTimePercent=5",
	"-XX:MaxGCPauseMillis=300",
	"-XX:InitiatingHeapOccupancyPercent=70",
}
