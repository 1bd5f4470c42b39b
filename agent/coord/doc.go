// Package coord is the coordinator. It sends a read or write to the replicas of its keys, and completes it when enough
// of them have responded for the consistency level.
//
// The main types are Coordinator; Write, Read and CAS (the requests); tally (counts responses against a consistency
// level); and replicatedWrite and replicatedRead (requests in progress). Lightweight transactions are run by package
// lwt and logged batches by package batchlog.
//
// Plain reads and writes do not block a goroutine. A request continues on the goroutine that delivers the deciding
// response, and ends with a call to its owner; package agent explains why. If this node is the only replica needed, its
// result goes straight to the owner.
//
// Package query calls it and package agent creates it. It never sees statements or client frames, and reaches this
// node's data only through the Replica interface.
//
// # Invariants
//
//   - The owner is notified exactly once. A write does not use the owner's buffers afterwards.
//   - A request carries the epoch with which it was planned. Responses to an earlier plan do not count.
//   - Unavailable and Overloaded mean that nothing was written.
//
// # Writes
//
// Write finds the replicas of each partition, and checks that enough are alive (write.go). It sends each its copy, and
// notifies the owner once every tally is satisfied (replicatedwrite.go). A client's request first waits for its place
// in a window of package admission (places.go).
//
// For example, a client inserts a row at QUORUM through node A. Its replicas are A, B and C, and C is down:
//
//	client -> A    INSERT
//	A -> B         mutation
//	A, B           commit log, fsync, memtable
//	B -> A         acknowledged
//	A -> client    success: 2 of 3; A keeps a hint for C
//	A -> C         the hint, when C has returned
//
// The coordinator follows these rules. Package store says when a write is durable, and package replica how counters
// work.
//
//   - A write continues after its response, until all replicas have responded or timed out. The coordinator stores a
//     hint for each replica that rejects the write or does not respond in time.
//   - A write fails fast. As soon as the consistency level cannot be reached, the client gets an error. Cassandra waits
//     for the timeout.
//   - At ONE and LOCAL_ONE, a coordinator that is a replica waits for its own copy, for up to 100 ms after another
//     replica has stored the write. Otherwise a client would often miss its own write, because another replica's fsync
//     often finishes first. This is best effort; for a guarantee, read and write at QUORUM.
//   - Each remote datacenter gets one copy, which a replica there forwards. A replica that has not acknowledged within
//     half of the timeout gets the write directly.
//
// # Slow replicas
//
//   - Unanswered writes are bounded (backlog.go). A replica that lags by three eighths of the write timeout gets only
//     as many writes as it answers in half of that timeout, and hints for the rest. New batchlog entries avoid it, and
//     the coordinator stores the second copy of an entry itself if one node takes twice as long as the other. A write
//     leaves out at most half of its responding replicas in this datacenter, and none that its consistency level needs:
//     if most are slow, the window must shrink.
//   - A request that needs a silent replica holds no place while others wait for one (stalled.go). A replica is silent
//     if it owes a response and has sent nothing for a quarter of the write timeout. For writes it is also silent if it
//     has answered no write for three quarters of that timeout, as with a stalled disk. After a whole timeout, plain
//     writes that need it are rejected beyond the first 32. Scans keep their places, because most of them need every
//     replica set.
//   - A replica drops reads and plain writes that have expired, including their time in the sockets (see
//     agent/network/wire/FORMAT.md). The coordinator stores a hint for the write. View updates, counter shards, the
//     parts of logged batches, Paxos commits and replays are never dropped, because they complete something that has
//     already happened.
//   - A backlog of view updates slows its writers. A write waits 100 ms for its views. If 64 updates on the replica
//     have exceeded that, it waits for up to half of the write timeout, and the window shrinks.
//
// As a result, the slowest replica of an overloaded cluster gets some writes as hints, so reads at ONE can miss them
// until the overload ends.
//
// # Reads
//
// Read asks one replica for rows and the others for digests (partread.go), and a further one if they are slow
// (speculation.go). If the responses differ, it merges the rows (mergedpart.go) and repairs the replicas
// (readrepair.go). A read can start again: to wait for the disk or for memory, or with newer metadata (replan.go).
//
// For example, a client reads a row at QUORUM through node A. Replica B has missed the row's last update:
//
//	client -> A    SELECT; A reads its own copy
//	A -> B         request a digest
//	B -> A         a digest that differs from A's
//	A -> B         request the row
//	B -> A         the older row; A merges by timestamp
//	A -> B         read repair
//	B -> A         acknowledged
//	A -> client    the newest row
//
// The coordinator follows these rules:
//
//   - A partition can take several responses from a replica. If a later one has a new partition deletion, it lacks the
//     tombstones and values that this deletion covers, and another replica's stale versions would win. The read then
//     starts again. A filter on a regular column reads the partition's remaining rows again by key instead.
//   - Tombstones past gc_grace_seconds fail no read. Suppose that node C is down for three days, so A and B must keep a
//     million deletes of a queue. Cassandra would have purged them, so they count towards neither tombstone threshold.
//     They are still sent, digested and merged, because C has the deleted rows. Each response ends at its size limit,
//     after a row or a range tombstone, and the coordinator frees one follow-up response when it has the next. The age
//     of a tombstone affects only the counts, so clocks cannot change a digest. Such a read is limited by its timeout.
//     A serial read must fit into one Paxos round, and the tombstones of one collection into the memory for one row.
//   - Local replicas come first, however fast remote ones appear to be; Cassandra can prefer a remote node for which it
//     has no latency samples. Within a datacenter, faster replicas come first, ignoring differences below a
//     millisecond.
//   - Unhealthy replicas come last among the local ones, and among the remote ones. A replica is unhealthy if it serves
//     no clients, announces a problem with its disks, or has refused the coordinator's last connection. One with a full
//     disk may not be able to store a read repair, for example, and EACH_QUORUM has no spare replica to turn to. The
//     leader of a counter update is chosen in the same order.
//   - A replica that does not respond causes a ReadTimeout, if no other can take its place. If it refuses the
//     connection, that error comes as soon as the other replicas have responded, so that it counts them. ReadFailure
//     means that a replica has reported an error. Writes and Paxos rounds follow the same rule.
//   - Range reads speculate, unlike Cassandra's. Each part of a scan or an index query follows the table's
//     speculative_retry.
//
// # Filters
//
// Some restrictions select neither partitions nor ranges of rows, such as "v = 1" on a regular column. They are pushed
// down to the replicas as predicates of the row.Command, so rows that do not match are not transferred. row.VisibleRows
// checks the merged result again with the same evaluator.
//
// Because replicas can differ, a row may match on only some of them:
//
//   - A stale version matches. The replica with the newer version does not return the row, so the merge would miss the
//     update. Any row that not all replicas returned is therefore read again by key, without predicates, at the same
//     consistency level. Cassandra calls this replica filtering protection. The second read also repairs the row.
//   - All versions match, but differ. Read repair applies as without predicates. It cannot see a row that matches on
//     none of the replicas that were read.
//   - Two predicates match on different replicas. With "v = 1 AND w = 2", if each replica missed one of the writes,
//     neither has a matching row. A read from several replicas therefore pushes down only the predicates on one column,
//     the leading column, which the coordinator chooses (see store/index). Some replica has that column's newest value,
//     so no match is missed. For a collection only one predicate is pushed down, since each element's newest value can
//     be on a different replica.
//   - Deletions. A replica returns each row with the newest deletion that covers it, instead of returning range
//     tombstones. If one replica has deleted a row that another returns, the row is missing from one response, so it is
//     read again.
//   - Static columns. If the leading column is static, single rows are not read again. A response must therefore be
//     complete: it has each matching partition with all its rows and deletions, and so cannot come from an index on a
//     clustering column. The coordinator merges the responses only if the static row matches in every one, and
//     otherwise reads the partition again. Being in a response is not enough, because a replica also returns the
//     partition at which its scan has stopped. When the coordinator asks one replica for the rest of a partition, it
//     omits the static predicates, since a write may have changed their result.
//   - Keys are identical on all replicas, so their predicates are always pushed down. A query that filters only on keys
//     needs no second read.
//   - Counters are sums over replicas, so their predicates are evaluated only after the merge.
//
// A read from a single replica pushes down all predicates. A response ends after 100,000 scanned rows. It includes the
// position of the last scanned row even if that row did not match, so that the coordinator can continue from there. A
// scan that finds no matches thus still responds in bounded time. The exception is a run of range tombstones without
// rows between them, which only the read's timeout limits.
//
// Filtering has a cost. With several predicates at QUORUM, rows that match only the leading predicate are transferred.
// Rows on which replicas disagree cost another round trip, for up to 100 rows of a partition at a time.
//
// # Locks
//
// Each request has its own mutex. The order is replicatedWrite.mu, then deadlines.mu, a backlog or a window.
package coord
