// Package compact implements compaction: choosing SSTables to merge, and merging them.
//
// Pick is a pure function that applies a table's strategy (size-tiered, leveled, time-window or unified) to the Info of
// its SSTables and returns a Task. The store calls it when its SSTables change, turns the Task into a Job, and calls
// Run. The strategies limit how many SSTables a read needs. PickReclaim limits the disk space instead, for all
// strategies alike. It chooses by the Estimate that Measure has taken of each SSTable; package garbage explains the
// rules.
//
// A compaction never changes what a read returns. It purges a tombstone only if the tombstone cannot shadow any data
// outside the compaction's inputs (see Outside).
//
// # Large compactions run in steps
//
// A compaction that frees its inputs only at its end needs as much free space as they take, so half of the disk must
// stay empty. It also runs on one core. Helenus therefore cuts the output into shards of tokens (steps.go).
//
// Suppose that eight SSTables are due, four in each half of the ring, and that the disk is nearly full. The first step
// merges the four of one half, commits and frees them. The second step merges the other four. The compaction needs free
// space for four SSTables instead of eight.
//
//  1. Shard borders come from halving the ring, so the shards of different compactions are either disjoint or nested.
//     Unified compaction keeps its own borders.
//  2. A shard has at most about a 256th of the table, but between 128 MiB and 1 GiB, so that moving a range cuts only a
//     small part of the table. With leveled compaction, the limit is always 1 GiB.
//  3. A step is an ordinary compaction of inputs that overlap no other input. Crash recovery and the rule for purging
//     tombstones are therefore unchanged. If a step released an input while an overlapping input was half merged, a
//     crash could keep a row whose tombstone was purged.
//
// # Cost and limitations
//
//   - A terabyte takes 1,000 to 2,000 SSTables, or eight times as many in tables below 32 GiB, with two file
//     descriptors each.
//   - An SSTable is never freed in parts, so a large one, such as an import from Cassandra, needs its own size in free
//     space once. Snapshots keep the inputs on the disk; a compaction then runs only if its whole output fits (see
//     store/garbage).
//   - A row over 2 GiB, or a partition of terabytes, fails every compaction that would produce it, until it is deleted.
package compact
