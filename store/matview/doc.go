// Package matview computes the materialized view updates that result from a base table update.
//
// agent/replica uses a Feed for each update of a table with views. Every replica computes the view updates from its own
// data. agent/views builds new views, and compares views with their tables.
//
// For example, a view lists users by city, and Ada moves from Oslo to Rome. Each base replica reads her old row, writes
// the view's row under Rome, and marks the row under Oslo as dead.
//
// # Invariant
//
// A view converges to its base table, in whatever order the base replicas receive their updates. The exceptions are
// under "Limitations".
//
// # The rules
//
//  1. A replica serializes the updates of a partition, and reads the rows that an update changes before it applies the
//     update.
//  2. It derives the view updates from its own data: the complete row under its new view key, and a dead marker under
//     the key that the row had before. Hints, repairs and lightweight transactions are ordinary updates, and reach
//     views in the same way.
//  3. It stores the view updates in system.batches, atomically with the base update, so that it can send them after a
//     crash.
//  4. It sends them to all replicas of the view. In Cassandra, each base replica updates one paired view replica, so
//     one failure can leave a stale row permanently.
//
// Take any two updates of a row. Each replica that receives both applies them in some order, and then knows which of
// the two view keys is stale. So for every stale key, at least one replica writes a dead marker. model_test.go checks
// this for every order of updates and repairs.
//
// The updates that wait for a partition are applied as a group, with one read, one sync and one batch (Feed.Join). The
// view gets the last version of each row, and a dead marker for every key that a member has written. Suppose that a group
// moves Ada to Rome and then to Bern. Another replica may have only the first update, and have sent her row under Rome,
// so that row needs its dead marker although this replica never stores it.
//
// If a node is the only replica of all view updates of a write, it puts them into the base update's mutation. That
// replaces rules 3 and 4, because there is nothing left to send after a crash. Such updates do not count in the latency
// of view writes.
//
// A write checks again which views exist as it enters the store. Otherwise it would write no dead marker for a view
// that was created meanwhile.
//
// # Markers
//
// A view row has a row marker with the timestamp and TTL of the base value that determined its key, and is visible only
// while that marker is live. A dead marker has the same timestamp, so it cancels that marker but loses to a later one.
// A row deletion would not work: if Ada moved back to Oslo, the deletion would also shadow her other, older values.
//
// The newest marker wins with its whole row (row.Row.Whole). Suppose that Ada's phone number is deleted while she is in
// Rome, and the table purges that tombstone. The view still stores the number under Oslo, and nothing could delete it
// when she moves back. So two versions of a view row are merged cell by cell only if they have the same marker. This
// loses no values, because a replica sends the whole row with every new marker.
//
// A view without a new key column needs no dead markers, because a row's view key never changes. It also stores the
// columns that it does not select, because a base row exists for as long as any of its columns has a value.
//
// # While data moves
//
// A stale view row is removed only by a replica that sees both versions of the base row. A movement must therefore not
// make a version vanish unseen (see docs/design/movement.md).
//
//   - Streaming merges versions. Before a node ingests SSTables, it finds the partitions that it already has in another
//     version, and applies the streamed versions as ordinary updates.
//   - A comparison of sources leaves out old versions. If a donor is compared instead of streamed, the receiver
//     therefore applies each compared source's own version of the partitions that differ.
//   - Cleanup deletes versions. A failed write may reach only a node that is giving up the range, so that node relays
//     the write to a new replica (rule 15).
//   - A view that is created during the movement has missed these steps. Nodes that are only old or only new replicas
//     do not update it, and its build waits until the data has moved.
//
// # Late updates
//
// A view's updates come from the replicas of its table, which a repair of the view does not compare. Any member may
// hold a dead marker that no repair would derive again, and reports it like a hint (see docs/design/tombstones.md).
// Purging in a view has two more rules.
//
// A view's tombstones count as written when they were derived, and its expired cells from their expiry. A base replica
// can learn of a delete long after the others, and have sent the deleted row to the view meanwhile.
//
// A view purges only what precedes a repair of its whole table, and only once its own repairs have passed the end of
// that repair. Suppose that base replica C has missed Ada's move. Until the table is repaired, C can send her row under
// Oslo again, and that update can then wait in a hint. The view must keep its dead marker until it rejects that hint.
// meta.BaseRepair tracks this in two steps:
//
//  1. When a repair of the view begins, the time of the table's earliest cutoff becomes pending, unless another time is
//     pending.
//  2. That time is settled when all ranges of the view have a cutoff from over an hour after that beginning.
//
// # Large rows
//
// If a stored row has more than 128 KiB in the columns of its views, an update that keeps the view's marker sends only
// the cells that it writes. An update that changes the marker copies the row while the partition is locked: as one
// mutation if it fits in one, and otherwise in pages (see store/row).
//
// # Keys
//
// A view's partition key and each of its clustering values can have 65,535 bytes. The coordinator rejects a write that
// exceeds that. Replicas reject nothing, so that a row from before the view can be repaired. If such a row's partition
// key in the view is too long, the build stops there, and ctl doctor names the partition's token. The view is not
// served, and a restore or migration that waits for the view does not end, until the row is deleted or the view is
// dropped. ctl verifyview fails at such a row too.
//
// Some values have several spellings, such as the decimals 1.0 and 1.00, or the tuples (1) and (1, null). They are
// different partition keys, but the same clustering value.
//
//   - A clustering column of the table gets one canonical spelling in a view's partition key, so the view shows 1.50 as
//     1.5.
//   - In the other direction, two partitions of the table would share a row of the view. The view therefore has only
//     the partition with the canonical spelling, and treats the others like keys that are too long. CREATE rejects this
//     kind of view for decimals.
//
// # Cost
//
//   - An update reads before it writes, and stores its view updates a second time. With three replicas, each view
//     replica receives every update three times. make bench-peer LOADS=insert,insert-view measures the CPU cost.
//   - A replica applies one group of a partition per commit log sync, also in periodic mode. make bench-peer
//     WHAT=Shapes LOADS=viewed measures that. An update that still waits at its deadline becomes a hint.
//   - A group has up to 256 updates and 32 KiB. These take a sync of their own: range and partition deletions, writes
//     to several partitions or tables, lightweight transactions, and writes to a partition that the node is giving up.
//   - An update waits up to 100 ms for its views to reach LOCAL_QUORUM, and longer while they have a backlog (see
//     agent/coord).
//   - TRUNCATE and topology changes wait for the copy of a large row, which may take up to five minutes.
//   - A view keeps its tombstones for two to four rounds of repairs, up to six if updates are always in progress, or
//     for gc_grace_seconds if that is longer. It purges nothing while its table is not repaired.
//   - Each update of the view's new key column leaves a dead marker under the old value, which reads count as a
//     tombstone. So the reads of a view by status fail after 100,000 updates within gc_grace_seconds.
//
// # Limitations
//
//   - ctl import, ctl refresh and ctl load reject tables that have views, because the old view keys of imported rows
//     would not be marked. The exception is a table that ctl migrate is loading.
//   - A replica holds the view updates for all rows that a DELETE covers in memory, and the DELETE can time out before
//     it is applied.
//   - If a base replica has missed a write and then sends a row with a new marker, the view lacks the missed values
//     until another replica has sent its row too. A write at QUORUM waits for that second row, within the same 100 ms.
//   - If a write arrives with a timestamp older than a deletion of its row or column, and the table has already purged
//     that tombstone, the write is visible in the table. The view may still hide it.
//   - A row can be missing from the view if a write with a TTL changes its view key back to an earlier value, and has
//     exactly the same timestamp as the write that first set that value.
//   - A view that purges by age can miss updates. A very late Paxos commit during a movement can leave a stale row
//     until the next comparison (see agent/views).
package matview
