package liveconfig

import (
	"cmp"
	"fmt"
	"slices"

	"helenus/agent/config"
	"helenus/internal/bytesize"
	"helenus/store"
)

// The smallest automatic memory limit, and the limit used when the host's memory is unknown.
const (
	memoryLimitMin     = 256 << 20
	memoryLimitUnknown = 1 << 30
)

// Machine is what the automatic settings derive from. A field is 0 if it is unknown.
type Machine struct {
	Cores        int
	MemoryBytes  int64
	LogDiskBytes int64 // the size of the volume that holds the commit log
	OpenFilesMax int
}

const (
	// connectionBytes is the memory budgeted for an idle client connection. connectionsMin is the lowest automatic
	// limit on connections.
	connectionBytes = 64 << 10
	connectionsMin  = 256
)

// auto fills in the automatic settings as fractions of the memory limit:
//
//   - memtables 1/8, and as much again while they are flushed
//   - the block cache 1/4
//   - requests in flight 1/16, of which one client address may use a quarter
//   - idle connections 1/8
//
// The rest is left to the Go heap.
func auto(cfg config.Config, m Machine) config.Config {
	set := func(to *int64, v int64) {
		if *to == 0 {
			*to = v
		}
	}

	if cfg.MemoryLimitBytes == 0 {
		cfg.MemoryLimitBytes = max(m.MemoryBytes/2, memoryLimitMin)
		if m.MemoryBytes == 0 {
			cfg.MemoryLimitBytes = memoryLimitUnknown
		}
	}

	limit := cfg.MemoryLimitBytes
	set(&cfg.MemtableHeapBytes, limit/8)
	set(&cfg.FileCacheBytes, limit/4)
	set(&cfg.InFlightBytesMax, limit/16)
	set(&cfg.InFlightPerAddrBytesMax, cfg.InFlightBytesMax/4)
	if cfg.ConnectionsMax < 0 {
		cfg.ConnectionsMax = max(int(limit/8/connectionBytes), connectionsMin)
	}
	set(&cfg.PreparedStatementsBytes, max(limit/256, 8<<20))
	set(&cfg.MutationBytesMax, cfg.CommitLogSegmentBytes/2)
	set(&cfg.CommitLogTotalBytes, logBytes(cfg.MemtableHeapBytes, m.LogDiskBytes))

	if cfg.ConcurrentCompactors == 0 {
		// Each compactor may also build an index, which sorts 64 MiB in memory.
		byCores := min(m.Cores/4, int(limit/(512<<20)), 16)
		cfg.ConcurrentCompactors = max(2, min(len(cfg.DataDirectories), 8), byCores)
	}
	cfg.FlushWriters = cmp.Or(cfg.FlushWriters, store.FlushThreads(Workers(m.Cores)))
	if cfg.ConcurrentReads == 0 { // the disk's queue depth; a reader mostly waits
		cfg.ConcurrentReads = max(32, min(4*m.Cores, int(limit/(16<<20)), 256))
	}
	return cfg
}

// logBytes returns the automatic size of the commit log. A log that is smaller than the memtables causes flushes before
// they are full, and a larger one takes longer to replay. With its recycled segments the log can occupy twice its size,
// so it is limited to an eighth of its disk.
func logBytes(memtableBytes, diskBytes int64) int64 {
	n := min(2*memtableBytes, 8<<30)
	if diskBytes > 0 {
		n = min(n, diskBytes/8)
	}
	return max(n>>20, 512) << 20
}

// compactionRate returns the limit on compaction in bytes per second. An automatic limit grows by its base value with
// each compaction that is waiting.
func compactionRate(cfg *config.Config, cores, waiting int) int64 {
	if cfg.CompactionBytesPerSec != config.AutoRate {
		return cfg.CompactionBytesPerSec
	}
	return int64(max(64, 4*cores)*(1+waiting)) << 20
}

// limitConnections reserves half of the file descriptors for files and peers, so that idle clients cannot keep the
// commit log from opening a segment.
func limitConnections(cfg config.Config, openFilesMax int) config.Config {
	if most := openFilesMax / 2; most > 0 && (cfg.ConnectionsMax <= 0 || cfg.ConnectionsMax > most) {
		cfg.ConnectionsMax = most
	}
	return cfg
}

// IdleMax returns how many open connections may be waiting to send their first message. The limit applies separately to
// each port except the CQL port. An unfinished TLS handshake or HTTP request can hold about 512 KiB, so together they
// take at most an eighth of the memory limit.
func IdleMax(openFilesMax int, memoryLimitBytes int64) int {
	return min(openFilesMax/16, int(max(memoryLimitBytes/(4<<20), 32)), 4096)
}

// Workers returns the number of goroutines that apply synced writes, which is also the number of goroutines that help
// busy client connections. With up to two cores there are none, because the connections and the commit log already keep
// both cores busy.
func Workers(cores int) int {
	if cores <= 2 {
		return 0
	}
	return min(cores, 64) // each adds a shard to every memtable
}

// PeerConnections returns the most connections that carry reads and writes to one peer. Each can keep about four cores
// busy.
func PeerConnections(cores int) int { return min(max(1, cores/4), 16) }

// BackgroundThreads returns how many threads write SSTables at once: the flushes and the compactions.
func BackgroundThreads(cfg config.Config, m Machine) int {
	cfg = auto(cfg, m)
	return cfg.FlushWriters + cfg.ConcurrentCompactors
}

// heapShareMin sets the smallest share of the memory limit that must be left for the Go heap, which is 1/heapShareMin.
// With less, the node would spend most of its time in garbage collection.
const heapShareMin = 8

// CheckMemory returns an error if the memtables and caches leave too little of memory_limit for requests.
func CheckMemory(cfg config.Config, hostBytes int64) error {
	c := auto(cfg, Machine{MemoryBytes: hostBytes})
	heap := HeapLimitBytes(c, 0)
	if heap >= c.MemoryLimitBytes/heapShareMin {
		return nil
	}
	return fmt.Errorf("less than an eighth of memory_limit (%s) is left for requests: "+
		"memtable_heap_space takes twice %s (active and flushing memtables), "+
		"file_cache_size %s, key_cache_size %s, row_cache_size %s", bytesize.Exact(c.MemoryLimitBytes),
		bytesize.Exact(c.MemtableHeapBytes), bytesize.Exact(c.FileCacheBytes),
		bytesize.Exact(c.KeyCacheBytes), bytesize.Exact(c.RowCacheBytes))
}

// HeapLimitBytes returns the part of the memory limit that is left for the Go heap.
func HeapLimitBytes(cfg config.Config, hostBytes int64) int64 {
	c := auto(cfg, Machine{MemoryBytes: hostBytes})
	return c.MemoryLimitBytes - c.FileCacheBytes - c.KeyCacheBytes - c.RowCacheBytes - 2*c.MemtableHeapBytes
}

// Describe returns the loaded settings with automatic values resolved for a machine.
func Describe(loaded *config.Loaded, m Machine) []config.Origin {
	cfg := auto(loaded.Config, m)
	byName := resolvedValues(&cfg)
	out := slices.Clone(loaded.Origins)
	for i := range out {
		if v, ok := byName[out[i].Name]; ok {
			out[i].Value = v
		}
	}
	return out
}

// resolvedValues formats the settings whose effective value can differ from the text in the file: automatic values, and
// values that may be written as a YAML mapping.
func resolvedValues(cfg *config.Config) map[string]string {
	return map[string]string{
		"memory_limit":                                       bytesize.Exact(cfg.MemoryLimitBytes),
		"memtable_heap_space":                                bytesize.Exact(cfg.MemtableHeapBytes),
		"file_cache_size":                                    bytesize.Exact(cfg.FileCacheBytes),
		"prepared_statements_cache_size":                     bytesize.Exact(cfg.PreparedStatementsBytes),
		"max_mutation_size":                                  bytesize.Exact(cfg.MutationBytesMax),
		"commitlog_total_space":                              bytesize.Exact(cfg.CommitLogTotalBytes),
		"memtable_flush_writers":                             fmt.Sprint(cfg.FlushWriters),
		"concurrent_reads":                                   fmt.Sprint(cfg.ConcurrentReads),
		"concurrent_compactors":                              fmt.Sprint(cfg.ConcurrentCompactors),
		"native_transport_max_concurrent_connections":        fmt.Sprint(cfg.ConnectionsMax),
		"native_transport_max_request_data_in_flight":        bytesize.Exact(cfg.InFlightBytesMax),
		"native_transport_max_request_data_in_flight_per_ip": bytesize.Exact(cfg.InFlightPerAddrBytesMax),
		"authenticator":                                      cfg.Authenticator,
		"authorizer":                                         cfg.Authorizer,
	}
}

// Resolve returns cfg with all automatic values filled in, except compaction_throughput, which varies; see
// Settings.PaceCompaction.
func Resolve(cfg config.Config, m Machine) config.Config {
	return limitConnections(auto(cfg, m), m.OpenFilesMax)
}
