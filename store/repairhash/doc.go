// Package repairhash computes the hashes by which repair compares replicas.
//
// A Grid divides a token range into leaves, and Hasher.Hash returns one hash per leaf. Replicas with the same rows have
// the same hashes, however the rows are spread over memtables and SSTables. FORMAT.md defines the hashes.
//
// Package store calls it and supplies the data as a Version. It never modifies rows.
//
// # Saved hashes
//
// For large ranges the hashes are saved to disk, so that the next repair reads only the partitions that may have
// changed; see savedHashes. Each partition's hash is saved together with the list of the SSTables that contained the
// partition (see agent/FORMAT.md). SSTables are immutable, so the hash is valid if the partition is in the same
// SSTables and in no memtable, and none of it has expired or become purgeable. The result is identical to that of a
// full read. Unlike Cassandra's incremental repair, this lets repaired and unrepaired data be compacted together, and
// detects a lost SSTable.
//
// There is no other way for a hash to be valid, and hashes are not carried through compactions. A stale hash could hide
// a difference and allow a purge, so this check deliberately needs no cooperation from writes, flushes or compactions.
//
// Saved hashes take about 20 bytes per partition on disk. They are kept only with Murmur3Partitioner, for ranges of at
// least 1 MiB with partitions of at least 200 bytes. Other data is read in full by every repair.
package repairhash
