// Package network assembles how a node reaches its peers, and binds its ports.
//
// # Packages
//
//   - wire is the messaging layer: connections, framing, timeouts and backpressure. It does not know what a request
//     means.
//   - internode decides where and how to connect: it resolves the seeds, chooses a peer's address and whether to use
//     TLS, and checks what an inbound peer may do.
//
// # The life of a request
//
// Each subsystem declares its requests as wire.Verb values, and the agent registers them all before the node runs. A
// caller fills in a wire.Call and passes it to Wire.Call, which does not block. The wire dials the peer through
// internode.Dialer if it has no connection yet. In the handshake both sides check the cluster ID, the peer's key
// (internode's gate), and that the peer is the newest process of its host ID (agent/cluster/lineage). The peer decodes
// the request and calls the verb's handler. The call's owner gets exactly one CallDone: with the response, or with an
// error after a timeout or a broken connection. A request to the node itself skips the network.
//
// # Invariants
//
//   - A decoded message owns its bytes, unless its type says that it borrows them; see wire.Borrowed.
//   - CallDone can run on any goroutine, and must not block.
//   - The messages in flight are charged to one budget, so a slow or hostile peer cannot exhaust the node's memory.
//   - Listen binds every port before the node contacts its cluster, because a node that cannot serve must not become a
//     member. The client port then stays closed until the node serves.
//
// Network has no lock. Package wire documents the order of its own.
package network
