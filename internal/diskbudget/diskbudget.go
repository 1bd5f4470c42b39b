package diskbudget

// A shard is the largest SSTable that a compaction aims to write. Smaller ones free disk space sooner, spread over more
// cores, and leave less to rewrite when a range moves. But each takes memory and file descriptors.
const (
	ShardMax       = 1 << 30
	shardMin       = 128 << 20
	shardsPerTable = 256
)

const (
	// headroomShards is the number of shards for whose compaction a volume keeps space.
	headroomShards = 4
	// TightHeadrooms is how many headrooms must be free for a volume to keep any garbage.
	TightHeadrooms = 2

	// dataPerDeleteShare is a node's data per byte that it keeps for deletes. Deleting a row of 1 KiB writes about a
	// twentieth of it.
	dataPerDeleteShare = 20
)

// Shard returns the shard size for a table of some size. It is a power of two, so that it changes seldom.
func Shard(table int64) int64 {
	size := int64(shardMin)
	for size < ShardMax && size*shardsPerTable < table {
		size *= 2
	}
	return size
}

// CompactionShare returns the part of the headroom that a table needs for the temporary output of compactions.
func CompactionShare(table, shard int64) int64 { return min(headroomShards*shard, table) }

// DeleteShare returns the part of the headroom that a node keeps for deletes from that much data.
func DeleteShare(data int64) int64 { return data / dataPerDeleteShare }

// TableGarbageMax returns the garbage above which a table with that much needed data is reclaimed.
func TableGarbageMax(needed int64) int64 { return needed }

// VolumeGarbageMax returns the garbage above which a volume is reclaimed, given its garbage and free space together.
func VolumeGarbageMax(unneeded int64) int64 { return unneeded / 2 }
