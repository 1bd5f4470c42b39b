// Package migrate implements ctl migrate, which moves a Cassandra cluster's schema, roles and data to Helenus.
//
// A Migration has three steps. Check reports what will not carry over. Load copies SSTables from snapshots while the
// clients write to both clusters. Verify compares the clusters over CQL. Both clusters are reached only through
// operation.Node and CQL, so the source may also be a Helenus cluster.
//
// Copying rows over CQL instead of SSTables would lose tombstones, counter shards and the timestamps of collection
// elements. ctl drives all steps, and keeps their progress in a file (see ctl/FORMAT.md).
//
// # Example
//
// A row is in Cassandra's snapshot, and is then deleted on both clusters. Helenus gets the tombstone before the row,
// and keeps the tombstone during the load, so the row stays deleted.
//
// # Invariant
//
// Every acknowledged write or delete is in the snapshot, on the target, or both, and the target purges no tombstone
// until it has the whole snapshot. Cells merge by timestamp, so no write is lost and no deleted row returns.
//
// # No lost writes
//
//   - The snapshot is taken after the clients that write only to Cassandra have left, and after the longest write
//     timeout.
//   - All nodes of a datacenter are loaded, because any one replica may lack a write.
//   - A snapshot must be complete: it needs its manifest, every SSTable in the manifest, and every component in each
//     TOC.txt.
//   - The final snapshot waits until no node of the source has hints, which may have the only copy of a write. On
//     Cassandra, there must have been no hint file and no task of the pool HintsDispatcher for 30 seconds. Where
//     the files cannot be listed, delivery is resumed first.
//   - A lightweight transaction may be acknowledged while it is only in system.paxos. Before the final snapshot, a
//     SERIAL read finishes each round that some node has accepted but not committed.
//
// # No resurrected rows
//
//   - The target table has "tombstone_gc = loading", and so purges nothing until all replicas have all loaded rows.
//     This mode takes the place of a recorded load (see docs/design/tombstones.md). A table that has rows and is not in
//     this mode is never loaded into.
//   - A node's SSTables count only for the ranges that it owns, because the leftovers of a missed cleanup have missed
//     later deletes.
//   - A table that has part of an abandoned snapshot is truncated before a new snapshot is taken. That part may have a
//     row without its tombstone, and the source may have purged both since.
//   - A snapshot is discarded if the target table is truncated or created again, or if a column is dropped, because the
//     snapshot still has the removed data. A staged copy (see below) is also emptied if the source's table is truncated
//     or created again.
//
// # Tables that need a pause
//
// Counter updates, list writes and lightweight transactions are not idempotent across clusters, so their writers must
// pause for the final snapshot. Their tables are loaded into staged copies, which then replace the live tables (see
// agent/backup/restore).
//
//  1. A copy is filled from successive snapshots, skipping the SSTables that it has, so that the pause is short. A copy
//     that the progress file does not know is truncated first, because an earlier attempt may have filled it.
//  2. Two snapshots must be less than gc_grace_seconds apart, so that the second has every tombstone written since the
//     first. Otherwise the copy is truncated.
//  3. The copies are published only if no client has written to the tables since the final snapshot began, in either
//     cluster. ctl compares the nodes' counts of writes (writes.go). A node that has joined, left or restarted counts
//     as a writer, because its counts are lost.
//  4. The writers stay paused until the command succeeds. It fails while a member is down or has missed the publication
//     (see agent/cluster/catalog).
//
// # Views
//
// Views exist from the start, because a proxy prepares every statement on both clusters. SSTables do not update views,
// so a table with views accepts them only while it is marked as loading. Each view is dropped and created again before
// that mark is removed, and a view that only the target has stops the load.
//
// # Verification
//
// Both clusters are scanned in token order and merged, so memory use does not depend on the size of a table or
// partition. Rows that differ are read again by key.
//
// The flag --fix writes a cell with the primary cluster's timestamp, and deletes a cell with the secondary's own
// timestamp, so it cannot hide a concurrent write. It first reads the row at ALL, because an acknowledged write may be
// on a single replica. It never infers the unit of timestamps, and a row whose marker or TTL it cannot copy does not
// count as fixed. Resuming a comparison needs a flag, so that a result from before a pause of the writers is not taken
// for a result after it.
//
// # Cost and limitations
//
//   - A change of the target's ring, or of a staged table or one of its user-defined types, empties the staged copies.
//   - A write is not loaded if it is only in a batchlog of the source at the final snapshot, or only in a hint at the
//     snapshot of a table that needs no pause. It has either failed for its client, or was written at ANY or in another
//     datacenter. ctl migrate verify finds it after the replay, which is why --final ends by asking for it.
//   - If gc_grace_seconds is lowered and raised again only on the source between two snapshots, the copy may keep rows
//     that were deleted meanwhile.
//   - The counts of writes include neither streamed or imported SSTables nor Accord transactions (Cassandra 6). A
//     writer that resumes between the last count and the publication is not noticed.
package migrate
