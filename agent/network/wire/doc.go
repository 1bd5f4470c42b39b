// Package wire is the internode messaging layer: it sends requests to other nodes and returns their responses. A
// request to the node itself goes straight to its handler.
//
// A Wire holds a node's connections to all others. A Verb is one kind of request, with its handler. A Call is a request
// as the caller sees it, and a Request is the same as the handler sees it. Each Lane has its own connection to a peer,
// so that small messages do not wait behind large ones. The package never inspects messages, never retries a request
// and never blocks a caller.
//
// A node opens its own connections for its requests, and responses return on the same connection. The goroutine that
// reads responses never writes, so two nodes cannot deadlock by each waiting for the other to read. Memory for requests
// and responses is limited per peer and per node; a call over the limit fails immediately with Overloaded. A peer
// that holds much more than is still free gets no more (peerShare), so that a stalled one leaves memory to the others.
//
// One timer serves all deadlines, heartbeats and idle timeouts. Each link keeps its deadlines in a heap and gives the
// timer the earliest.
//
// FORMAT.md describes the handshake and the frames.
//
// # Who owns memory
//
// A message between nodes owns its bytes: this package gives the receiver a copy, even if a node sends to itself. Only
// the messages of plain reads and writes are lent instead, and their types say so (Borrowed). An object that several
// goroutines refer to is left to the garbage collector, unless pooling it saves at least 5 % of a request's CPU time.
// Only partRead in package coord does. Every other pooled object has one owner at a time.
//
// The reason is that a missing copy of a lent message, or a late use of a pooled object with a reference count, can
// lose an acknowledged write. Neither the simulator nor the race detector can see such faults; TestConcurrency in
// internal/test/e2e looks for them. The price is that a replicated write allocates about 2 KiB on its coordinator.
//
// # Compression between racks
//
// Traffic between zones can cost more than the machines, and most of it is messages that are too small to compress
// singly.
//
// With internode_compression: zstd, a connection of the small lane between racks or datacenters is one zstd stream in
// each direction, with a window of 128 KiB. That lane carries only reads and writes of rows; credentials and keys use
// the others.
//
// That costs CPU time, and 1.75 MiB at each end of a connection. Streams take at most 1/16 of memory_limit, and further
// connections do without. The shared window can leak data through lengths (see docs/SECURITY.md).
//
// # Locks
//
// The order is link.mu, then Wire.mu, then clock.mu. Handlers and CallDone run without any of these locks.
package wire
