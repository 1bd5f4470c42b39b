// Package agent assembles a node from its subsystems. New opens the node's data and wires the subsystems together, Run
// serves until the context is done, and Close releases everything.
//
// The package contains only wiring and the order of startup and shutdown. A node reaches the outside world only through
// platform.Env, so that agent/daemon can run one on a real machine and internal/test/sim can run many in one process.
//
// A node has these parts. assemble.go creates them in this order, and each depends only on those before it:
//
//   - platform.Resources: the configuration, loggers and memory budget
//   - cluster.Member: credentials (package security), the metadata log, and the means to dial peers (package network)
//   - storage (store.go): the store and the job journal
//   - cluster.Cluster: gossip and the wire
//   - dataPath (datapath.go): replica, Paxos acceptor, hints and coordinator
//   - clientPath (clientpath.go): the query engine and the CQL server
//   - maintenance (maintenance.go): streaming, movements, repair, view builds, backup, restore and changefeeds
//   - admin.Admin: the admin API and the console
//
// # Completions instead of blocking
//
// Suppose that a driver sends 64 writes at once. The connection's goroutine starts them all without waiting. They can
// share one fsync, and their responses one socket write.
//
// From the client connection to the replica, every call takes a completion. That is a callback, which is invoked
// exactly once with the result, possibly on another goroutine. A connection's goroutine parses all buffered frames, and
// runs each request until it finishes or has to wait. A waiting request is a struct, not a goroutine. The commit log
// completes all writes of one fsync in one call, and their responses go out in one socket write. A single timer tracks
// all deadlines.
//
// With 16 requests in flight, a goroutine per request costs 11 times as much as completions do. The price is that code
// on this path is written as a state machine rather than sequentially. Package wire says who owns the memory of a
// request.
//
// # Long requests leave the connection's goroutine
//
// Drivers keep one connection per node, and nodes keep one connection to each peer per lane: urgent, small, large or
// bulk messages. A busy peer gets more (see internal/workers). A long request on a connection's goroutine stalls every
// other request on that connection.
//
// A read therefore starts inline, on the connection's goroutine, with a budget of 1,024 rows (row.Meter; each KiB
// counts as one more row). Memtables and SSTables charge the budget for everything that they decode, including deleted
// and filtered rows. A read that exceeds the budget restarts on one of the concurrent_reads goroutines, just like a
// read that needs the disk.
//
//   - If the last range scan or multi-row read of a table exceeded the budget, the next one does not start inline.
//     Without this rule, a client that pages through a large table would make the node read the first 1,024 rows of
//     every page twice: once inline, and again after the restart.
//   - A coordinator merges responses of more than 1,024 rows on a separate goroutine.
//   - Statements that call user-defined functions, filters with more than 64 values or KiB, and batches of more than
//     1,024 statements, never run inline.
//
// After every 256 further rows (each row, with such a filter), and before each further round of replica requests, a
// read checks whether its client has disconnected or its timeout has passed. As in Cassandra, read_request_timeout and
// range_request_timeout apply to the whole request, so "SELECT count(*)" on a large table times out; count by token
// range instead.
//
// A read that turns out to be long reads its first 1,024 rows twice. Parsing a statement and applying a mutation stay
// inline, bounded by their size limits. A replica is not notified when the client disconnects, and finishes its current
// response of at most 4 MiB.
//
// # Published state instead of callbacks
//
// Packages gossip and cluster publish immutable snapshots. A request takes a snapshot when it starts and uses it
// throughout. No package calls back into its subscribers, so packages need no common lock order. Statements, events and
// system tables use the newest metadata that the store has applied, so every table that they see exists in the store.
// If a disk error prevents a node from applying a committed change, it catches up once the disk recovers. If it stays
// behind, it stops serving clients meanwhile (see docs/design/metadata.md).
//
// # A panic fails the request, not the node
//
// Packages convert panics in request-dependent code into errors (assert.Recover). The client gets an error, the stack
// is logged, and helenus_panics_total is incremented. The request's memory is not reused, because other goroutines may
// still refer to it. Likewise, a panic in streaming fails only that copy, and one in an internode handshake closes only
// that connection.
//
// # Startup and shutdown
//
// New opens the disks and builds the node. Run creates or joins the cluster, and then serves clients. A node shuts down
// in this order:
//
//  1. It closes its CQL listener and announces that it no longer accepts clients. The other nodes send drivers a DOWN
//     event.
//  2. It keeps serving open connections, and closes each when it is idle. After two seconds it rejects new requests
//     with Overloaded, which drivers retry on another node. It waits for requests in flight for up to the longest
//     request timeout.
//  3. It announces its shutdown, so that coordinators stop using it as a replica, and finishes the requests that they
//     have already sent.
//
// ctl drain and ctl disablebinary drain connections in the same way. The protocol has no message that tells a driver to
// stop sending, so a request can still race with the close of its connection.
package agent
