// Package garbage keeps the estimates of how much of each SSTable a compaction could free, and decides when they must
// be measured again. It does no I/O and reads no clock. Package store describes SSTables to it as plain values, takes
// the samples with compact.Measure, and passes the estimates to compact.PickReclaim.
//
// # Why garbage has a budget
//
// A compaction strategy limits how many SSTables a read needs. It knows nothing of disk space, and size-tiered
// compaction alone lets a table that is overwritten take three to five times its live data. One further rule, the same
// for all strategies, limits the space.
//
// Garbage is what a compaction could free now: overwritten and deleted cells, expired values, dropped columns,
// tombstones that may be purged, and obsolete Paxos rounds (see docs/design/conditional.md). The rest of a table is
// needed, including the tombstones that must be kept (see docs/design/tombstones.md).
//
// # Example
//
// A volume of 1,000 GiB holds 700 GiB of needed data, which clients overwrite. Once there are 150 GiB of garbage, only
// 150 GiB are free. The node then rewrites the SSTable with the largest share of garbage, say a shard of 1 GiB of which
// newer SSTables overwrite a third. It writes the other two thirds, and goes on with the next shard until there is more
// free space than garbage. So the volume stays near 85%.
//
// # Invariant
//
// Samples only choose work. Each step is an ordinary compaction, which decides for every key what it may remove, by the
// unchanged rules for purging. A wrong estimate wastes I/O or disk space, and never changes what a read returns.
//
// # The budget
//
// Reclaiming runs in three cases:
//
//   - A table's garbage exceeds its needed data. On a roomy disk, a table therefore takes about twice its needed data.
//   - A volume's garbage exceeds its free space. Half of the space that everything else leaves therefore stays free,
//     for snapshots, hints and streams.
//   - A volume has garbage, and less than twice its headroom (see internal/diskbudget) is free, or a stream waits for
//     space. Garbage therefore does not make the node refuse writes or data.
//
// Two rules apply whatever the budget:
//
//   - Cassandra's options for tombstone compactions select the SSTables that are older than
//     tombstone_compaction_interval and have more purgeable tombstones than tombstone_threshold. The sample, and not
//     the key range, decides whether other SSTables hold those tombstones back.
//   - An expired time window is rewritten once all its values have expired, and again once all of it is purgeable,
//     unless it can be dropped first.
//
// # Steps
//
// compact.PickReclaim chooses the step that frees most per byte written, and the store chooses among the tables in the
// same way. A step must be expected to free 5% of its inputs, or 1% while writes are refused. If none does, reclaiming
// rests, and ctl doctor says why.
//
// A rewrite compacts one SSTable, and removes what the others shadow, as ctl garbagecollect -g CELL does. The others
// are only read, so a flush that spans the ring is never split for the sake of one shard. Each rewrite leaves a smaller
// SSTable, so it takes its neighbors along while they fit in one shard.
//
// Rewrites run side by side, and each may remove data because of the other's input. That is safe because a version is
// removed only if another wins over it outright. If two SSTables have the same row tombstone, both keep it.
//
// A merge compacts an SSTable with all that overlap it. It frees what a rewrite cannot: tombstones whose partitions are
// in older SSTables too, duplicates, and the old versions of counters. A large merge runs in steps (see store/compact).
// In a time-window table, only one of its windows may have needed data. So purgeable windows are merged with an old row
// that holds them back, but two live windows never are.
//
// Pinned inputs free nothing. An SSTable is pinned while it has another hard link, as from a snapshot, or while a
// backup or a stream sends it. It stays on the disk after its compaction, and so the output is a second copy. A
// background compaction makes that copy only if the volume stays within its budget, counting as garbage the copy and
// all that pins keep already, and not counting the headroom as free. Otherwise it goes on without its pinned inputs.
// A snapshot cancels the running ones that break this rule. The merge of level 0 of a leveled table cannot leave inputs
// out, so for a backup or stream it may take half of the space outside the headroom.
// An operator's compaction runs if its output fits outside the headroom, and healing is exempt.
//
// # Measuring
//
// compact.Measure compacts a sample of each SSTable without writing: up to 256 partitions, in 8 to 32 places that are
// spread evenly over its bytes. Of a large partition it takes some blocks. The garbage of an SSTable is what it stores,
// less what it adds to the merge of the newer ones. Appends and tombstones that must be kept therefore measure as
// exactly no garbage. Nothing is stored, so a node measures again after a restart. This package decides when a table is
// sampled again: within a minute of a flush of tombstones, when it has grown by much, and at least once a day. As a
// table grows, its SSTables take turns; see Estimates.BeginTurn.
//
// # When writes outrun reclaiming
//
// Reclaiming and the strategies take turns for the concurrent_compactors. As a volume's free space falls below its
// garbage, reclaiming becomes urgent. It then gets every worker that becomes free, unless the strategies are further
// behind, and compactions give way to clients less and less (see internal/elastic). The default compaction_throughput
// does not limit reclaiming, but an operator's own limit does, and so does disabled compaction.
//
// If the volume reaches its headroom nevertheless, the node refuses writes that add data until reclaiming has caught
// up.
//
// # Cost and limitations
//
//   - Reclaiming adds to the write amplification, and to the uploads of a backup.
//   - A rewrite scans the SSTables that may shadow its input. Only in much larger ones does it look up its keys, through
//     the block cache.
//   - A sample reads through the block cache. Its cost on a node with terabytes is extrapolated, not measured.
//   - Between its daily samples, a table of more than 32 SSTables is only spot-checked. That may miss deletes that
//     affect less than a 32nd of it.
//   - Rows that never expire in several time windows hold back the tombstones of their own partitions in later windows.
//     ctl compact frees those, but merges the windows.
//   - Writes that are still in a memtable count as neither garbage nor needed data.
package garbage
