// Package rebalance balances the ring of a running cluster. It plans, moves one token, and measures again. The old
// replicas clean up at the end of the run, or when they must. A run verifies the rest of its plan after each move,
// against a new measurement.
//
// A run is a cluster job: its request and progress are in the metadata, and the leader advances it, so it survives the
// loss of any node. Package balance computes the plans, balance/measured explains how, and agent/movement moves the
// data.
//
// # Cleanup
//
// A cleanup rewrites each SSTable that holds a lost range. With size-tiered compaction that is the whole node, however
// little it has lost, so cleanups usually cost more than streaming. Masking the lost ranges would be cheaper, but every
// reader, and every tool that copies files, would have to honor the mask.
//
//   - A node cleans up once per run (Deferral). It cleans up earlier if, for example, a movement would stream to it or
//     it is short of space.
//   - Safety does not depend on that schedule. The metadata lists the nodes with leftovers, and refuses a movement that
//     would stream user data to any of them.
//   - The plan counts the rewritten bytes (balance.Leftovers). Of the plans that end within 80% of the tolerance, the
//     one that streams and rewrites least wins.
package rebalance
