// Package assert checks conditions that only a programming error can violate.
//
// That always checks; Invariant checks only under the invariants build tag. Recover and Caught convert a panic to an
// error, and Panics counts and logs panics in requests so that they do not crash the node. Refusals counts and logs the
// failed checks of steps that could destroy data; those return an error instead of panicking.
//
// Invalid input from a disk, the network or a user must produce an error, not a failed assertion.
//
// # Checks before data is destroyed
//
// A step that destroys data runs only if a second, independent check confirms its precondition. The code that decides
// to take these steps is intricate, a bug there is silent, and repair would spread its result to all replicas. Suppose
// that a bug makes a cleanup drop a range that the node still replicates. The check notices, so the SSTables stay and
// an alert fires.
//
// Each check is simple, shares no logic with the decision, and starts from facts such as the replicas' responses, the
// keys in an SSTable or the metadata. If it fails, the node does not take the step, and keeps serving. It logs refused
// a step that could destroy data, and counts the step in helenus_unsafe_steps_refused_total (Refusals). Any refusal is
// a bug: it raises the alert HelenusUnsafeStepRefused, and fails a simulation test.
//
// These are the steps, with their preconditions and the effects of a refusal:
//
//   - repair_deletion: A partition, range or row deletion that a read repair or a repair sends was in some replica's
//     response, for all of its extent. It lies within the slices that were read. If the step is refused, the deletion
//     is not sent. A read ends with a ReadFailure, and a lightweight transaction or a repair fails too.
//   - purge_tombstones: The purge horizon is no later than the table's options, repair times and loads allow. Whatever
//     is purged from a partition was written before that token's horizon, and is older than the partition's data in
//     memtables and other SSTables. If the step is refused, the compaction keeps its inputs. Until the node restarts,
//     the table is compacted without purging.
//   - drop_sstable: All of the SSTable's data was deleted or had expired before the horizon of every range that it
//     overlaps. The memtables, and the overlapping SSTables that remain, have only newer data. An SSTable whose data
//     has all been dead for an hour does not count. A refusal has the same effects as that of purge_tombstones.
//   - cleanup: The node is neither a current nor a pending replica of a removed token. The outputs have as many
//     partitions as the inputs have keys in the node's ranges. If the step is refused, the SSTables stay, and the
//     cleanup fails. An automatic one tries again after ten minutes.
//   - discard_commitlog: No remaining memtable began before the position up to which a table's records are discarded. A
//     segment is recycled only if a discard marker covers the last record of each of its tables. If the step is
//     refused, the records stay until a later flush discards them, and a TRUNCATE fails. If the first condition failed,
//     the table also stops purging, because the records may be replayed.
//   - discard_hint: A hint that nobody has acknowledged is dropped only if its table was dropped or truncated, or if it
//     precedes the cutoff (see docs/design/tombstones.md) or the grace period. If the step is refused, the hint stays
//     in its queue, and delivery tries again after five seconds.
//   - record_repair: Every replica in the metadata has returned hashes for all tables and ranges that the repair would
//     record, and all differences were written. If the step is refused, the repair fails, and records no time.
//
// A check must not blame the decision for what happened after it. Old data may arrive just after a compaction has
// looked for it, so the check counts only data that was there both before and after. The other checks use the list of
// SSTables or the metadata that the decision used.
//
// # Zero values
//
// A field that was left unset must not mean "everything".
//
//   - A range tombstone marker of size 0 is the edge of its partition only if its sort key says so (Marker.HasValues).
//   - An empty compact.Outside and an empty purge horizon allow no purging. The zero commit log position is before
//     every record.
//   - An empty list of slices reads no rows, and a repair without ranges is rejected.
//   - A zero token.Range is the whole ring, and a zero row.Slice is all rows. They only say what to keep, read or
//     compare.
//   - The exception is the list of ranges that a cleanup keeps, which is rightly empty on a node that replicates
//     nothing. The check above refuses an empty list on any other node.
//
// # The cost of the checks
//
// The checks take up to about 1 % of the CPU time of a compaction with many tombstones (BenchmarkTombstones), and of a
// read that repairs (BenchmarkReadRepair). To stay within that, a compaction looks up only its first 256 purged
// partitions in other SSTables, and then one in 32. A cleanup reads the index of each SSTable that it rewrites once
// more, which is up to a quarter of its CPU time.
//
// # What is not checked
//
// Cell tombstones and collection deletions in a repair are not checked. Neither is the purging of tombstones against
// SSTables that appeared during the compaction, the cleanup of an SSTable whose index is corrupt, or the choice of
// ranges when a restore cleans up its staged tables. Hints that an operator deletes, or that cannot be read, are
// discarded without a check.
package assert
