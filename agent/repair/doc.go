// Package repair compares the replicas of token ranges and sends each replica the data that it lacks.
//
// Suppose that replica C has missed one write, and got no hint. A repair on node A finds that partition by its hash,
// and sends C only what it lacks:
//
//	B -> A    sum of hashes: equal
//	C -> A    sum of hashes: different
//	C -> A    hashes of its leaves; one leaf differs
//	B -> A    rows of that leaf
//	C -> A    rows of that leaf
//	A -> C    missing cells
//	A         pauses, and records the repair time
//
// Package manual runs sessions for operators, and package schedule runs them automatically. This package decides
// neither when a repair is due nor which tombstones may be purged.
//
// # Invariants
//
// Once a repair time is recorded for a range, all its replicas durably have what any of them had before that time.
// Purging tombstones relies on this, so repair must be cheap enough that nobody postpones it (see
// docs/design/tombstones.md). In particular:
//
//   - Repaired rows keep their timestamps, and are durable on all replicas before the session succeeds.
//   - A released tombstone is in an SSTable of every replica.
//   - A replica rejects the writes of a repair that has ended, because they may be older than purged tombstones.
//   - No time is recorded if the replicas have changed meanwhile.
//
// # The steps of a session
//
// One node coordinates a Session for some tables, over ranges that have the same replicas.
//
//  1. Start. The session is recorded in the metadata. Each replica waits for the writes that started under older
//     metadata, so that no old write arrives after the comparison.
//  2. Finish Paxos rounds (rounds.go). All replicas apply the rounds that some replica has accepted but not applied. An
//     open round could otherwise bring back a deleted row (see docs/design/conditional.md). Each replica scans
//     system.paxos once for all tables of the session, in pages of 32,768 partitions. A session with a time limit takes
//     steps 2 to 4 for a few ranges at a time, and so scans only what it repairs.
//  3. Compare (serve.go). The ranges are split into segments of about 64 MiB or 32,768 partitions. Each replica hashes
//     every partition of a segment, including the data in memtables, and returns the sum of the hashes. Only if the
//     sums differ do the replicas send the hashes of the segment's leaves, which are subranges of about one partition
//     each.
//  4. Synchronize (reconcile.go). Differing leaves are read from every replica and merged. Each replica receives the
//     cells and tombstones that it lacks, as in a read repair. If 1,000 rows out of 100,000 differ, a repair sends
//     1,000 rows.
//  5. Finish. Once everything is durable on all replicas, ctl repair returns. In the background, the session pauses for
//     the longest request timeout, asks every member for its report, and has the replicas flush, as purging requires.
//     It then records the repair time, unless a replica has stopped or the replicas have changed.
//
// A node that copies a range from several sources runs a session that only reads them (sources.go).
//
// # The rules
//
//   - Purgeable tombstones are left out of hashes and rows, and all replicas use the same time to decide which those
//     are. Otherwise one replica would purge a tombstone, and the others would keep sending it back.
//   - Repair writes rows, not SSTables, so no SSTable has to be split. Only a replica with less than a tenth of another
//     replica's data, as after a disk replacement, first streams SSTables (copy.go).
//   - Replicas in other datacenters send a digest of their rows first, and the rows only if no other replica has
//     returned the same bytes. Equal hashes from step 3 never replace that read, because a client's read may have
//     repaired just one of those replicas since.
//   - Replicas keep no session state except short-lived caches, so nothing needs cleaning up after a failure. A repair
//     fails if a replica is down for a minute, and the cluster retries later.
//   - Lost data blocks only its own ranges. A repair leaves out the ranges in which a replica misses data, and ctl
//     repair fails after it has repaired the rest (see docs/design/recovery.md). Automatic repair rounds those ranges
//     up to 256ths of the ring.
//   - A movement aborts only the repairs whose replicas it changes. Balancing moves one token after another, possibly
//     for days, and no session might finish otherwise. A preview has no entry in the metadata, so any movement fails
//     it.
//   - A replica serves a repair while its metadata lists it, whatever the session's epoch. A replica that has not heard
//     of an abort may still store the session's rows. That is safe, because it must hear of the abort before the next
//     repair can compare it.
//
// The purge model in agent/replica shows the rows that return without the abort, or if an ended repair is served.
//
// # Sessions stop at a time limit
//
// An automatic session gets everything that is due on its replicas, starting with the most urgent range, and stops
// after ten minutes (tables.go). So the leader needs to know no sizes, and need not be a replica. ctl repair has no
// limit.
//
// For example, a session has two tables in the range (0, 100]. It repairs both in (0, 20], and then both in (20, 40].
// Ten minutes have now passed, so it commits shorten_repair for (40, 100], and takes step 5. Both tables get a repair
// time in (0, 40], and the next session begins at 40.
//
//   - The metadata learns of the stop before the success. Otherwise the success would release the tombstones in (40,
//     100] too.
//   - The tables advance together, so that no work is lost at the limit, and they keep sharing one list of repair times
//     in the metadata.
//   - A session does not stop before it has finished some range. If it has not ended after 30 minutes it fails, and its
//     tables are retried one by one.
//   - Ranges that keep failing are bisected, so a partition that cannot be repaired blocks only about a 256th of its
//     table's ranges on that replica set.
//   - An urgent range reserves its replicas while it waits for one of them, against ranges that are not urgent. A range
//     is urgent in the last quarter of its interval. Its neighbors could otherwise take turns, so that its replicas are
//     never free at once.
//
// # Without a majority
//
// If no majority of the voters is reachable, ctl repair -local runs an unregistered session, which has no entry in the
// metadata. Other repairs are refused.
//
// The entry normally keeps another repair from releasing a tombstone while a row that it deletes is on its way. For
// example, a session reads a row from B. The majority returns, another repair succeeds, and A purges the row's
// tombstone. The session's write must not reach A now. Three rules replace the entry:
//
//   - A replica serves the session only while its own epoch equals the session's, because only a new epoch releases
//     tombstones. The session starts again if a replica has applied a new epoch.
//   - A replica holds its purge horizon from before it checks the epoch of a write until the write is stored.
//   - The session only sends rows. It streams no SSTables, finishes no Paxos rounds and records no time. So it releases
//     no tombstones, and a stale replica stays stale.
//
// # Cost
//
//   - The first repair reads all data in its ranges, throttled by compaction_throughput. Later repairs read the
//     partitions that were written or compacted since, because store/repairhash saves the hashes of the others.
//   - A replica that has lost only some of its SSTables receives the data row by row, through the commit log and a
//     memtable.
//   - The final pause takes 10 s by default, and another repair of the same range waits for it.
//
// # Limitations
//
//   - Urgent ranges reserve nothing against each other. If more is due than the cluster can repair, some urgent ranges
//     can therefore starve others, which keep their tombstones meanwhile.
//   - Repair and read repair write a row in pieces if it does not fit in one mutation, so a concurrent read can see a
//     part of it (see store/row).
//   - With ByteOrderedPartitioner, the keys that share their first eight bytes cannot be divided, and must be hashed
//     within ten minutes.
//   - A session repairs about 1 MiB of differences per round trip, or 13 MB/s at 80 ms. Each distant replica that lacks
//     rows gets its own copy.
//   - Tables share their repair times while they are repaired together. Other intervals, tombstone pressure, failures
//     and ctl repair of single tables separate them. Each table with its own times takes about 0.3 MB of memory on
//     every node at 4,800 ranges, and adds to the time that the leader needs to plan.
//
// # Locks
//
// The order is Repairs.mu, then session.mu. No other lock is taken while recent.mu is held.
package repair
