// Package wire is the internode messaging layer: it sends requests to other nodes and returns their responses. A
// request to the node itself goes straight to its handler.
//
// A Wire holds a node's connections to all others. A Verb is one kind of request, with its handler. A Call is a request
// as the caller sees it, and a Request is the same as the handler sees it. Each Lane has its own connection to a peer,
// so that small messages do not wait behind large ones. The package never inspects messages, never retries a request
// and never blocks a caller.
//
// Messages are copied, even those that a node sends to itself, unless their type says that they are Borrowed.
//
// A node opens its own connections for its requests, and responses return on the same connection. The goroutine that
// reads responses never writes, so two nodes cannot deadlock by each waiting for the other to read. Memory for requests
// and responses is limited per peer and per node; a call over the limit fails immediately with Overloaded.
//
// One timer serves all deadlines, heartbeats and idle timeouts. Each link keeps its deadlines in a heap and gives the
// timer the earliest.
//
// Lock order: link.mu, then Wire.mu, then clock.mu. Handlers and CallDone run without any of these locks. See
// docs/format/wire.md for the format.
package wire
