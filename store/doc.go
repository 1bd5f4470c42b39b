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
// notified.
//
// The invariant is that a write is on disk before a replica acknowledges it or lets a read see it. A crash therefore
// never loses an acknowledged write, or data that a client has read. A mutation of one partition becomes visible
// atomically.
//
// In the default commit log mode, "group", all waiting writes share one fsync. The mode "periodic" weakens the
// invariant, so it must be requested explicitly.
//
// # Periodic sync
//
// With commitlog_sync: periodic, a replica applies and acknowledges a plain write before it is on disk. A crash, even
// of only the process, loses that replica's copy of the writes since its last sync, which is at most 1.5 periods ago.
// Read repair and the next repair replace the copy, but no hint does. Until then, a read at QUORUM can miss a write
// that only two of three replicas had. A write is lost for good if every replica that received it crashes within that
// time.
//
// A crash may cost recent plain writes, and nothing else. Every write syncs unless its coordinator marks it as plain
// (PendingWrite.Plain), because another node may delete something, or build on a value, once it is acknowledged.
//
// These writes are synced in every mode:
//
//   - A counter leader's new shard. After a crash, the leader would otherwise count again from an older value, and
//     overwrite updates that other replicas have.
//   - Paxos proposals and commits. Otherwise IF NOT EXISTS could succeed twice.
//   - A logged batch, in the batchlog and on its replicas. Otherwise the batch could stay partly applied, because the
//     batchlog has removed it.
//   - A hint or a replayed batch, on its receiver. Otherwise a write of any age could be lost, because the sender has
//     deleted it.
//   - A write that changes a view, and the rows of a view build. Otherwise the view could differ from its table for
//     good.
//   - The rows that a repair has compared or sent. Otherwise a replica could forget a tombstone that the others then
//     purge.
//
// # A failing disk
//
// A node whose flush meets an I/O error refuses writes, and repeats the flush every few seconds. That is safe, because
// the rows are still in the commit log and each attempt writes new files. It accepts writes again once a flush
// succeeds. The failure counts as permanent, and disk_failure_policy applies, if the errors last for three minutes.
//
// If the node cannot tell what is durable, it refuses writes at once, and until it restarts. That happens after a
// failed write or sync of the commit log, or a failed sync of a table's manifest.
//
// # A table that cannot be flushed
//
// Only an I/O error makes the whole store refuse writes. If a flush keeps failing for another reason, only that table
// refuses writes, until a flush succeeds or the table is truncated or dropped. Otherwise one bad row or option, which
// all replicas get, would stop all writes of the cluster. The store appends the table's rows to the commit log again
// when they hold back too many segments, so a changefeed can repeat their events.
//
// # Reads
//
//   - Reads first try not to block. Read either completes from memory or returns ErrWouldBlock. In the second case, the
//     read runs again on a bounded pool of goroutines that may wait for the disk, and the caller discards the rows that
//     it has received so far.
//   - A cold row costs one device read. If an SSTable's part of Index.db is in no cache, the lookup uses the chunk
//     index instead, and skips through one chunk of Data.db to its key (see store/sstable/FORMAT.md). If that chunk is
//     cached, only a blocking read may load Index.db, because a non-blocking one would have to queue behind cold reads.
//   - A read seeks past deleted rows. While a range or partition deletion is newer than all data of an SSTable, the
//     merge moves that SSTable to the next row or marker of any source that is not. The result and the digest are the
//     same as without seeking. A read still walks the deleted rows of a memtable, and of an SSTable with any newer
//     timestamp.
//   - Single-row reads stop early. SSTables are searched from the newest timestamp down. The search ends once it has a
//     live row whose columns are all newer than anything in the next SSTable. Any read by key also ends at the SSTables
//     that are older than a deletion of its partition.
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
// # SSTables change in transactions
//
// A table's set of SSTables changes only in transactions. After a crash, a node has either the inputs of a transaction
// or its outputs. Every output is opened before its transaction commits, so an unreadable output never replaces its
// inputs.
//
// Helenus writes Cassandra's transaction logs, so that Cassandra can start on a copy of the directory, but goes by its
// own list of SSTables (see docs/design/recovery.md).
//
// # Several data directories form one store
//
// A new SSTable goes to the directory with the most free space. Every directory, including the commit log's, has a
// marker file that names its node. An unmounted disk is therefore never mistaken for an empty directory, and another
// node's commit log is never replayed. FORMAT.md describes the files in these directories.
//
// Cassandra assigns token ranges to each directory, so a lost disk takes whole partitions with it. In Helenus, a row
// and its tombstone can be in different directories, so a node that loses one directory fetches nearly all its ranges
// again.
//
// # The files of a truncated table
//
// TRUNCATE gives a table a new generation (see agent/cluster/catalog). Both generations use one directory, because
// Cassandra's runbooks copy files into it after a TRUNCATE.
//
//   - Each generation has its own manifest, and both draw the names of SSTables from one sequence. The new generation
//     can therefore flush at once, while the old generation takes its automatic snapshot in the background.
//   - The old manifest is removed last, so that a start after a crash finishes the removal. If a truncated table has
//     SSTables but no manifest, they may be of any generation, so the node leaves them alone and records a loss.
//   - No old SSTable stays in the directory, where an operator's copy may take its name. The exception is a failed
//     snapshot: the old SSTables then stay until the next start, and ctl refresh fails.
//   - SSTables that were copied in and not loaded move into the snapshot refused-<ms>, if the table has SSTables of its
//     own. A later ctl refresh could otherwise load a part of a restore without its tombstones.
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
// the estimates that package garbage keeps. Operator commands and healing bring their own tasks. Each compaction has a
// compactionKind, must pass diskbudget.Fits, and gets its inputs through a claim. compaction.runStep replaces them.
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
