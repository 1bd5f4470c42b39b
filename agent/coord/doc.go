// Package coord is the coordinator. It sends a read or write to the replicas of its keys, and completes it when enough
// of them have responded for the consistency level.
//
// The main types are Coordinator; Write, Read and CAS (the requests); tally (counts responses against a consistency
// level); and replicatedWrite and replicatedRead (requests in progress). Lightweight transactions are run by package
// lwt and logged batches by package batchlog.
//
// Plain reads and writes do not block a goroutine. A request continues on the goroutine that delivers the deciding
// response, and ends with a call to its owner; see docs/design/requests.md. If this node is the only replica needed,
// its result goes straight to the owner.
//
// Package query calls it and package agent creates it. It never sees statements or client frames, and reaches this
// node's data only through the Replica interface.
//
// # The life of a request
//
// Write finds the replicas of each partition, and checks that enough are alive (write.go). It sends each its copy, and
// notifies the owner once every tally is satisfied (replicatedwrite.go). The write lives on until all replicas have
// responded or timed out, so that it can store hints for the replicas that missed it.
//
// A client's request first waits for its place (places.go), and a slow replica is sent only a bounded number of writes
// (backlog.go); see docs/design/overload.md.
//
// Read asks one replica for rows and the others for digests (partread.go), and a further one if they are slow
// (speculation.go). If the responses differ, it merges the rows (mergedpart.go) and repairs the replicas
// (readrepair.go). A read can start again: to wait for the disk or for memory, or with newer metadata (replan.go).
//
// # Invariants
//
//   - The owner is notified exactly once. A write does not use the owner's buffers afterwards.
//   - A request carries the epoch with which it was planned. Responses to an earlier plan do not count.
//   - Unavailable and Overloaded mean that nothing was written.
//
// # Locks
//
// Each request has its own mutex. The order is replicatedWrite.mu, then deadlines.mu, a backlog or a window.
package coord
