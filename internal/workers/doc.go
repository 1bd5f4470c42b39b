// Package workers spreads a batch of work over several cores.
//
// Requests reach a node in batches: the requests of one socket read, or the writes of one commit log sync. The
// goroutine that receives a small batch handles it alone, which is cheapest. It divides a large batch among the
// goroutines of a Pool and waits for them, so that batches still follow each other in order.
//
// # Work stays on one core until a hand-off pays
//
// Work stays on the goroutine that received it until there is enough of it to pay for waking another core. A thread per
// core that owns a share of the data would need a hand-off for nearly every request. In Go, that costs about as much as
// serving a cached read.
//
// For example, one fsync completes 500 writes, and a node with many cores divides them among workers. If the fsync
// completes five writes, one goroutine applies them. A lightly loaded node, or a node with one or two cores, therefore
// runs as package agent describes, with no hand-off.
//
// # Invariant
//
// Workers change no order that a client can rely on. One worker applies all updates of a mutation, in order, which a
// Paxos commit needs. Different mutations of a batch become visible in any order, but none of them has been
// acknowledged yet.
//
// # How a node uses many cores
//
//   - Writes. There is one commit log. After a sync, the store divides a batch of 32 or more writes among up to one
//     worker per core, and waits for them before it takes the next batch. A memtable is divided by token into 8 to 64
//     shards. Each write goes to the worker for its shard, so workers rarely compete for a lock.
//   - Flushes. A table whose flushes fall behind divides its shards among several goroutines. Each writes its own
//     SSTable, and one transaction commits them all. Any other flush writes one SSTable, because more would add work
//     for compaction.
//   - Client connections. If one socket read brings 32 or more prepared reads and writes, workers start them. All other
//     requests, including USE, lightweight transactions and writes to tables with lists, start alone and in arrival
//     order. Write timestamps and the values of now() in writes are assigned in arrival order too.
//   - Peers. When 64 calls are in flight on a connection, further reads and mutations use another connection, up to one
//     for every four cores. No call waits for such a connection to open.
//   - Locks. A cached read takes no node-wide or table-wide mutex.
//
// # Limitations
//
//   - Nothing has been measured on more than two cores. Every write takes the commit log's mutex, and every replicated
//     write the coordinator's mutex for deadlines. ctl pprof can take a mutex profile on a larger machine.
//   - One partition is written by one core at a time.
//   - The entries of a secondary index are in one memtable shard.
//   - Each client connection's socket is read by one goroutine, and written by one.
package workers
