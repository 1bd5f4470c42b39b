// Package restore restores tables from a backup, and runs restore drills.
//
// A backup has one chain of objects for each node, and so several differing copies of each range. A restore turns these
// copies into tables, on any ring. Package chain decides which objects it needs.
//
// A restore is a cluster job. The metadata leader stages new tables (see meta.Stage) and takes the nodes through a list
// of steps: each replica of a range downloads a different copy of it, and the replicas then repair each other. One
// change of the metadata publishes the tables. A drill is the same job on a sample, and publishes nothing.
//
// # Example
//
// An operator undoes a bad DELETE. The backup has the chains a, b and c of a range, whose replicas are now X, Y and Z.
// X downloads the range's SSTables from a, Y from b, and Z from c, each into a hidden table, while clients use the live
// table. Suppose that only a and b have a certain write. Z compares its hashes with those of X and Y, and fetches that
// write. One change of the metadata then replaces the live table.
//
// # Invariant
//
// Every replica of a restored table has the merged rows of all chains that the restore uses, and needs no further
// repair. Until the tables are published, the live data is untouched, so a failed restore changes nothing.
//
// # Staged tables
//
// Merging into a live table would not be a restore, because the newer timestamps of the unwanted data would win. So
// meta.Stage adds staged tables to the schema. Each has a new ID, and the column IDs of the restore point, so that the
// archived commit log applies to it unchanged. Clients, repair, movements, snapshots and the backup do not see staged
// tables.
//
// meta.Publish makes them live, and drops the tables that they replace. It is rejected if any replicas have changed
// since Stage, and the job then starts again. Both changes update the job's record by compare-and-set, so a former
// leader can neither stage nor publish.
//
// # Steps
//
// One node, the reader of a chain, loads its commit log, because the log mixes all tables and ranges. The SSTables of a
// range are divided among its replicas by chain. Each node thus writes its data once. Merging all copies on one replica
// and streaming the result would write the data three times.
//
// Each node takes these steps:
//
//  1. Download. The node downloads the SSTables of its own ranges from its share of the chains. A reader also loads its
//     chain's commit log, Paxos rounds and batches.
//  2. Collect. The node streams the rows of its ranges from the readers that are not replicas of them, and completes
//     lightweight transactions.
//  3. Repair. The node deletes the rows outside its ranges, compares its ranges with the other replicas, and stores
//     what it lacks.
//  4. Build. After Publish, the node builds indexes and views.
//
// Every step can be repeated, because rows that arrive twice merge into one. Each node records its progress in a local
// file, so a crash repeats only the running transfers and up to 1 GiB of the log (see agent/FORMAT.md).
//
// # Rules
//
// The model in model_test.go finds a wrong table if any of these rules is left out.
//
//  1. Some replica downloads each chain of a range. With fewer replicas than chains, a replica downloads several.
//  2. SSTables and log are trimmed to the ranges that their chain may contribute, because its other rows may have been
//     deleted since.
//  3. A range is collected from every reader that is not its replica, because a batch can have rows of any range.
//  4. Batches and Paxos rounds are applied before the repair, which spreads their rows.
//  5. Before Publish, no tombstone is purged or left out of a comparison, because another chain may have the row that
//     it deletes.
//  6. A node flushes what it has loaded before it records that as done, because the rows do not pass through its commit
//     log.
//  7. Each step starts when all nodes have finished the previous step.
//
// # Disk space
//
// Suppose that a table fills 70% of a disk, and is overwritten once a day. Just before the next base backup, the base
// backup and the log add up to more than 140%, although the restored table takes 70% again.
//
// Staged tables are normally not compacted until the repair has ended, so that each row is written once. A node enables
// their compactions early if the rest of its log does not fit, or if anything has to wait for space. The strategy and
// reclaiming then work as they did in the lost cluster, except that they purge nothing (rule 5). On a node with live
// data, loading pauses a quarter of the headroom before the node would refuse the writes of clients. A small restore
// leaves only four times what it has loaded.
//
// More frequent base backups would bound the log too. But they would upload the table several times a day, and would
// not help a backup that exists already.
//
// # Writes that are in no table yet
//
//   - Logged batches in a chain's system.batches are applied with the limits of a live replay.
//   - Lightweight transactions can be acknowledged while they are only in system.paxos. A round that a minority has
//     accepted may have been superseded, though. So the first replica merges the rounds of all chains, and applies only
//     each partition's newest round. It skips a round that a replica has applied, or that a TRUNCATE or a repair has
//     ended, because that round could bring back a deleted row. A write that a serial read has settled as absent stays
//     absent in a restore to a later time (see docs/design/conditional.md). At SERIAL, that needs a backup of all
//     datacenters.
//   - Counters need nothing, because the log holds shards and not increments.
//
// # Backdated writes
//
// Suppose that a row is deleted with timestamp 20, replica A purges the tombstone, and a client then writes the row
// USING TIMESTAMP 10. A shows the row. A restore hides the row if any chain still has the tombstone, because its base
// backup precedes the purge or its replica has not compacted yet. Purging during the restore would not be exact either:
// it would show writes that arrived before the purge.
//
// Neither SSTables nor the commit log show which writes were backdated, so a restore cannot warn of them.
//
// A tombstone with a timestamp in the future would hide ordinary writes in the same way, so purging it makes a break in
// the backup (see agent/backup). The exception is a background compaction that leaves other future timestamps in the
// table.
//
// # Cost and limitations
//
//   - With the backup's tokens, each copy is downloaded and written once. With other tokens, an SSTable is downloaded
//     whole by each node that needs a part of it, and then trimmed. A table with few SSTables per node is thus
//     downloaded and written several times.
//   - A node needs space for its base backups, and for the merged rows with all tombstones since. With other tokens it
//     also needs space for the merged log that it reads for other nodes. With fewer replicas than chains, it needs
//     space for each chain that it downloads.
//   - The plan warns that it does not count indexes and views. Their builds after Publish do not wait for space.
//   - Each replica has its ranges hashed by all replicas. Saved hashes spare most of the repeated reads, except in
//     tables with partitions of under 200 bytes (see store/repairhash). Differences travel as rows, also between
//     datacenters.
//   - A movement of any keyspace restarts the job from the download, and a replica that is down holds it up. After
//     Publish, the job waits for nodes that are down only if it has replaced a table. That needs every member, so it is
//     also checked in the plan and before Publish (see agent/cluster/catalog).
//   - The private key of an encrypted backup is never stored. It travels between nodes like row data, so it is
//     protected only if internode traffic is encrypted.
//   - A drill cannot detect rows that the backup should not have, and compares nothing that was flushed or compacted in
//     the last 15 seconds before the restore point. It downloads whole SSTables, and waits for a node that dies during
//     its work.
package restore
