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
// (secondary indexes), repairhash (hashes for repair), snapshot (snapshots and incremental backups), transfer
// (streaming and import) and usage (traffic and hot partitions). Work that outlasts a read holds SSTables and no
// version, with acquireFiles or useFile.
//
// # Where decisions are made
//
// The rules are functions of plain values, which do no I/O and are tested as tables. This package collects those
// values, and carries the decisions out. To change a rule, add a case to its function and a row to its table.
//
// Flush: whyFlush gives the reasons for which a table is due, and planRound chooses the tables that are flushed side by
// side. The flusher runs them. It also takes the error of every other flush that no caller waits for, and then refuses
// writes until a retry succeeds.
//
// Compact: compact.Pick applies the table's strategy, and compact.PickReclaim chooses a step that frees garbage, from
// the estimates that package garbage keeps. Operator commands and healing bring their own tasks. Each
// compaction has a compactionKind, must pass diskbudget.Fits, and gets its inputs through a claim. compaction.runStep
// replaces them.
//
// Admit: each volume keeps a headroom for getting out of a full disk. The admission goroutine measures the volumes, and
// a write is accepted if diskbudget.Space.SpareBytesFor has space for its priority. Store.diskState says whether the
// node is roomy, tight or full, and whether a disk error has stopped all writes.
//
// Trust an SSTable: a table consists of the SSTables that its manifest lists, whatever else is in its directories.
// manifest.reconcile compares the two at a start. An SSTable that is missing or unreadable is a loss, and its ranges
// are not served. Package loss decides which ranges those are, when the SSTable is examined again, and whether it is
// taken back or given up. tableHealth lists what the table may do meanwhile.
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
//     writeStripe.mu, and the internal locks of garbage.Estimates, package usage, index.Set and transfer.Staging.
//
// Locks 1 to 5 may be held across disk I/O. They are therefore not a sync.Mutex, which would stop the virtual clock of
// the simulation. Only Close holds the locks of several tables at once; it takes them in the order of table ids.
package store
