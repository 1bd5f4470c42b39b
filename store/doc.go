// Package store is the storage engine of one node: a log-structured merge tree for each table, and a commit log that
// all tables share. It knows nothing about clients, other nodes or consistency levels.
//
// The main types are Store, PendingWrite (a mutation to apply), row.Command and row.Partitions (a read and its result),
// and ReadMode (whether a read may block on the disk). agent/replica reads and writes, agent/movement/stream and
// agent/repair exchange data with other nodes, and operator commands flush, compact and take snapshots.
//
// Four parts of a Store have their own types: Compactor (background compactions), Snapshots, Caches, and Archive (what
// a continuous backup reads).
//
// # Writes
//
// A write is appended to the commit log. Once the log is synced, the write is applied to the memtables and its owner is
// notified, so everything that a read can see is durable. The exception is the log's periodic mode, which applies and
// acknowledges a write before the sync.
//
// # Versions
//
// Each table has a current version: an immutable, reference-counted list of its memtables and SSTables. A read holds
// one version from start to end. Flushes, compactions, ingestion and truncation publish a new version, and a replaced
// SSTable is deleted when the last version that contains it is released.
//
// Only this package changes versions. Subsystems that merely use a table's SSTables are packages below it: index
// (secondary indexes), repairhash (hashes for repair), snapshot (snapshots and incremental backups) and transfer
// (streaming and import).
//
// # Lock order
//
// A goroutine that holds one of these locks may acquire only those further down:
//
//  1. Store.schemaMutex (tables are being created, altered or dropped), or tableHealth.examining; never both.
//  2. table.compactionMutex (compactions are paused), or the build lock of the table's index.Set; never both.
//  3. table.filesMutex: the table's set of SSTables is changing.
//  4. The lock of the snapshot.Catalog, counterID.mutex or manifest.mu; only one of them.
//  5. Store.memtableSwitch: shared by writers, exclusive while a memtable or a table definition is replaced.
//  6. table.mu: the current version and the running compactions.
//  7. Leaf locks, which guard the fields of one struct: Compactor.mu, pendingDrops.mu, memtableMemory.mu,
//     writeStripe.mu, profile.mu, garbageEstimates.mu, and the internal locks of index.Set and transfer.Staging.
//
// Locks 1 to 5 may be held across disk I/O. They are therefore not a sync.Mutex, which would stop the virtual clock of
// the simulation. Only Close holds the locks of several tables at once; it takes them in the order of table ids.
package store
