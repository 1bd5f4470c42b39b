// Package backup uploads a node's data continuously, and serves the operations of ctl backup.
//
// Each node archives its commit log every few seconds (archive.go), and uploads base backups of its tables (bases.go)
// when they are due (schedule.go), by token range if its disk is tight (space.go). Nodes do not coordinate, and writes
// never wait for the bucket. The metadata leader checks what can be restored, and starts pruning (monitor.go). A
// rolled-back or cloned cluster stops its backup (history.go). Package chain defines the objects and the rules, and
// package restore reads them back. docs/design/backup.md explains the design.
//
// # The life of a write
//
// The commit log dates the write with a time mark, and retains its segment. The uploader's next pass seals the log,
// reads it through store.Archive, uploads the records as a chunk, and then releases the segments. A later base backup
// has the row in an SSTable, after which pruning may delete the chunk. Rows that bypass the log, such as streamed ones,
// leave a note in it and cause a new base backup.
//
// # Invariants
//
//   - A node's chunks, metadata and manifests form one numbered sequence. A missing number is a gap, and no restore
//     reads across one.
//   - A manifest is uploaded after the SSTables that it names.
//   - The metadata of an epoch is in the log before the node serves a request of that epoch.
//   - A time is restorable only if a majority of the replicas of every token cover it.
//
// # Locks
//
// Backup.mu and uploader.mu guard fields, and are never held together. The other locks each serialize one kind of I/O,
// such as a pass over the commit log.
package backup
