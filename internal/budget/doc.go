// Package budget accounts for memory and enforces limits on it.
//
// Budgets form a tree whose root is limited by the memory_limit setting. Code charges its Budget before a large
// allocation: agent/server and agent/network/wire before they decode a frame, the store for memtables and caches. The
// caller must handle a rejected charge, for example with an Overloaded error. A Budget never blocks. Responses, whose
// size is not known in advance, grow a Claim on a Pool instead, and can wait for it. The package does not allocate the
// memory it accounts for.
//
// # Example
//
// Many clients request large pages at once. A response that has grown to 2 MiB holds 6 MiB of a pool: for the rows that
// were read, their encoding, and the connection's buffer. When the pool runs low, pages end early, or reads wait for
// memory.
//
// # Invariant
//
// The memory of a request or response is charged to a budget before it is built, or as it grows. The few cases that may
// exceed a budget are listed under "Cost". Package row explains how a large row is processed without holding all of it.
//
// # Bulk data lives outside the Go heap
//
// Memtables and the block cache live in pointer-free slabs outside the Go heap, so the garbage collector never scans
// data, and there is nothing to tune. The price is that this memory is freed manually; tests with -tags invariants
// poison freed blocks. Data files are read with pread, because with mmap a page fault would block a whole thread.
//
// A memtable starts small: a table with three rows takes about 7 KiB, so thousands of rarely written tables cause no
// flush.
//
// # Responses are charged as they are built
//
// A response above 64 KiB holds a Claim of three times its size, until it has been written to the socket. Small
// responses never wait. If a claim cannot grow:
//
//  1. A page above 32 KiB ends early. Replicas never end a page for lack of memory, because their digests must cover
//     the same rows.
//  2. Any other read drops what it has built, releases its claim, waits, and starts again. The client gets Overloaded
//     if that takes longer than the request's timeout.
//  3. A response that is larger than the pool waits for the whole pool, and is then the only one.
//
// This cannot deadlock, because a read that waits holds no memory and no disk reader. A coordinator does hold its claim
// while it waits for replicas, so responses to clients and responses to other nodes have separate pools.
//
// The connection takes over the buffer of such a response, unless it has to compress it. That buffer is a copy of the
// rows, so a slow client holds no block of the cache. Package bufpool recycles it after the write.
//
// A small statement can need much memory, for example by writing one value to every row of an IN. So the request's
// claim also covers its mutations, the replicas' buffered responses, and all that an expr.Meter counts: computed
// values, decoded JSON, the states of aggregates and the allocations of user-defined functions. A request whose claim
// cannot grow has not written anything yet, so it starts again as a read does. A lightweight transaction starts again
// only if none of its proposals can have been accepted.
//
// # Requests are charged before they are decoded
//
// The memory for a request, including its syntax tree and plan, is reserved before the request is decoded.
//
//   - A busy node applies backpressure. It stops reading from a connection until memory is available. It returns
//     Overloaded only to clients that set THROW_ON_OVERLOAD, and to requests that have waited a long time.
//   - One client address can use a quarter of the request memory. While several roles are connected, a role can hold at
//     most three times what is still free, of that quarter and of the whole. A flood therefore leaves memory for the
//     others.
//
// agent/admission bounds the work that a node starts.
//
// # Cost
//
//   - Under memory pressure, part of a read is done twice. A client that stops reading holds its claims until it is
//     disconnected, and can delay the large responses of others for that long.
//   - Connections that have each read a part of a large request could wait for each other forever, so one of them at a
//     time may exceed the request memory, by at most that limit again. Likewise, a replica's response with a large row
//     may exceed the budget for messages, and a node receives one such response at a time.
//   - After a crash, replay flushes only when the memtables exceed twice their limit.
package budget
