// Package movement carries out topology and replication changes: it streams data to new replicas, advances a movement
// from phase to phase, and deletes data that a node no longer owns.
//
// Each node has one Mover. The state of a movement is in the cluster metadata (internal/meta, movement.go), so any node
// can continue it after a crash. docs/design/movement.md states the rules that comments here cite by number.
//
// Package stream copies SSTables between two nodes. Package rebalance carries out the moves of a balance plan.
//
// # The life of a movement
//
// A change of the metadata begins the phase copying, in which writes go to the old and the new replicas. Each new
// replica streams the ranges that it lacks (copy.go), and records its progress for a restart (cursor.go). If a range
// needs several sources, it streams from one, and reads only the differences from the others (compare.go). When all
// have their data, the metadata leader switches reads to them (lead.go). A leaving node hands off its hints and batches
// (handoff.go). Once enough old replicas have confirmed the switch, the leader ends the movement, and the nodes delete
// what they no longer own.
//
// # Invariants
//
//   - At most one movement runs at a time.
//   - A write reaches its consistency level among the old replicas and among the new ones.
//   - A source streams only after it has finished the requests that it admitted before the movement, and has flushed.
//   - A node deletes data only if its own applied metadata shows that it serves neither reads nor writes for it.
//
// A change to these rules starts in the model, model_test.go.
//
// # Locks
//
// Mover.copying is held while the node streams or cleans up, so that a cleanup cannot delete what is arriving.
package movement
