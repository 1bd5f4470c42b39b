// Package batchlog makes logged batches atomic.
//
// Before the coordinator writes a batch that spans several partitions, two nodes store it in their table
// system.batches. The entry is removed once every replica has its part or a hint. If the coordinator dies first, the
// nodes that store the entry replay it. Pending updates of materialized views use the same table and the same replay.
//
// Package coord creates the Log and performs the writes. This package never counts responses against a consistency
// level. FORMAT.md describes an entry.
//
// # The rules
//
//  1. No partition is written before two nodes have the batch in system.batches. With one copy, the loss of one node
//     would leave the batch partial. If only one other node responds, the coordinator stores the second copy itself,
//     whereas Cassandra would fail the batch. One copy suffices only in a datacenter of one node, or at ANY if all
//     other nodes are down.
//  2. The copies are removed once the consistency level is reached, and every replica has its mutation or a hint.
//  3. A node replays the batches that are older than twice the write timeout. Both nodes may replay the same batch,
//     which is harmless because the mutations carry their timestamps. If a replica's hint is refused, that replica
//     needs repair, and the batch stays until two replicas have the mutation or a hint (one, if there are fewer than
//     three).
//  4. A mutation that has become too old is dropped, because newer tombstones may have been purged (see
//     docs/design/tombstones.md). By default a repair decides that, and not gc_grace_seconds.
package batchlog
