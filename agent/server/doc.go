// Package server implements the CQL native protocol server. It accepts client connections, decodes frames into requests
// for agent/query, encodes the results, and pushes events. It does not interpret statements or values. Package agent
// creates and runs the Server.
//
// Each connection has a reader goroutine that decodes all buffered frames and starts their requests. Requests that
// complete inline are answered together in one write. A request that has to wait holds no goroutine: its completion
// appends the response to the connection's buffer and wakes the connection's writer goroutine.
//
// Memory is bounded by backpressure. The server stops reading from a connection that has InFlightBytes or inFlightMax
// requests outstanding, or when the limit for its address or for all clients is reached (overload.go). It sheds load
// when requests miss their deadline in its queues (queue.go), or while they wait for a place in a window of package
// admission (places.go). It first rejects requests for hot partitions (hot.go) and from the roles that send the most
// (shares.go). A watchdog closes connections whose client stops reading responses, or leaves a request incomplete, for
// writeTimeout.
//
// # Shedding load
//
//  1. A node rejects only what misses its deadline. A batch job with a fixed number of requests in flight slows down
//     when they wait. Rejections would make it send the next requests at once, and most of the job would fail. A client
//     that sends at a fixed rate does not slow down, so its requests wait longer and longer. A connection therefore
//     starts to shed requests when their wait, in the socket buffer and for a place, reaches the shorter of
//     read_request_timeout and write_request_timeout, by default 2 s. Shedding stops after 5 s without a rejection, and
//     pauses now and then to test whether the client would slow down. Meanwhile, a request may wait for a quarter of
//     that time, and one that would only lengthen the queue is rejected before it is planned.
//  2. A read that waits for the disk is rejected early, if the reads ahead of it would take more than three quarters of
//     its remaining time. Otherwise an overloaded disk would spend its time on reads that end just too late.
//  3. While any connection sheds, all connections take turns in time slices. Each role gets the same time, so a role
//     gains nothing from more connections. A connection that sheds rejects what it cannot start in its slice, and any
//     other connection waits for its next slice. The slices divide the work that takes no place, such as cached local
//     reads.
//  4. Hot partitions give way first, because a flood on one key usually shares its connections with the application's
//     other requests. Only the coordinator rejects them, because a replica that rejected writes would cause hints and
//     partial writes.
//
// Shedding has two costs. A connection that rejects requests before they are planned reads its socket only every 50 ms,
// so that a driver's retries are rejected in batches. That also delays its other requests. Latency also rises to 2 s
// before each period of shedding.
//
// # Thrift
//
// A second Server can carry another protocol, Thrift, under the same limits, logins and draining (framed.go).
//
// # Limitations of shedding
//
// docs/operations/limits.md#overload has the limitations that an operator can work around. These are the corner cases:
//
//   - The node sees only the wait in its own socket buffer. If that holds less than 2 s of a connection's requests, the
//     others wait in the client and time out there, and the connection may never shed requests. With a buffer of 128
//     KiB, that happens above about 50 KB/s. In a flood of large values or large batches, successful requests can
//     therefore take tens of seconds.
//   - The time that a connection waits for a CPU is not counted. With a thousand busy connections per core, shedding
//     can begin only when requests wait for 15 s.
//   - While a node is overloaded, each connection's requests are started on a single core.
//   - While the commit log or the memtables are full, a write holds up the other requests of its connection. So does a
//     write without a client timestamp, while the data disk takes more than a second to store a small file.
//   - Partitions are ranked by their number of requests, not by their cost. A flood on more than about six keys has no
//     hot partition.
//   - Requests with several partitions, and Thrift writes other than cas, are shed only by role.
//   - Rejecting takes time too. A flood of very cheap requests, such as reads of one small row, can fill a node with
//     rejections alone.
//
// # Locks
//
// Server.mu and conn.mu are never held together, and neither is held during socket I/O.
package server
