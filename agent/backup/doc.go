// Package backup uploads a node's data continuously, and serves the operations of ctl backup. A backup can restore any
// second, onto any topology. Each node uploads its own chain: an occasional base backup of each table, and its commit
// log continuously.
//
// Each node archives its commit log every few seconds (archive.go), and uploads base backups of its tables (bases.go)
// when they are due (schedule.go), by token range if its disk is tight (space.go). Nodes do not coordinate, and writes
// never wait for the bucket. The metadata leader checks what can be restored, and starts pruning (monitor.go). A
// rolled-back or cloned cluster stops its backup (history.go). Package chain defines the objects, the guarantee and
// rules 7 to 16, and package restore reads the objects back.
//
// # The life of a write
//
// The commit log dates the write with a time mark, and retains its segment. The uploader's next pass seals the log,
// reads it through store.Archive, uploads the records as a chunk, and then releases the segments. A later base backup
// has the row in an SSTable, after which pruning may delete the chunk. Rows that bypass the log, such as streamed ones,
// leave a note in it and cause a new base backup.
//
// # What a node uploads
//
//  1. The commit log, every 10 seconds. The log has a time mark whenever the second changes. The time to restore refers
//     to these marks, and never to a write's timestamp, which the client chooses.
//  2. Messages carry the sender's second, and a node's second is the greatest that it has heard. A restore therefore
//     never has an effect without its cause.
//  3. The log retains segments until they are uploaded. If they exceed their limit or the disk runs short, the log
//     drops them, which leaves a gap. Corruption and a clock jump leave a gap too. After a gap the node makes new base
//     backups.
//  4. A base backup is a table's SSTables and the log position of its oldest memtable. Both are read in one step, or a
//     flush in between would hide writes from the restore. SSTables are named by their content and uploaded once. The
//     manifest that lists them is uploaded last.
//  5. Rows that bypass the log make a break. Streaming, imports and ctl load first append a durable note with their
//     ranges, and the node then makes a new base backup. A compaction makes a break too if it purges tombstones by
//     force, or with timestamps in the future. A restore would otherwise replay those tombstones, and they would hide
//     later writes.
//  6. The metadata is in the log before the node serves a request of that epoch, so every write comes after its schema.
//
// A node's chunks, metadata and manifests form one numbered sequence. A missing number is a gap, and no restore reads
// across one.
//
// The tables system.paxos and system.batches are backed up like any table. Views, indexes and hints are not.
//
// # On a tight disk
//
// A base backup pins each SSTable until the bucket has it, and the garbage in a pinned SSTable cannot be reclaimed (see
// store/garbage). Such a disk also replaces its SSTables faster than they are uploaded, so a base backup that had to
// capture the whole table at once would never end. It is completed by token range instead.
//
// A base backup uploads its SSTables in token order. Once less than twice the volume's headroom is free, it keeps only
// as many of them as would fit outside the headroom, but at least those at the start of its range and an eighth of the
// headroom more. Its range then ends where the first released SSTable begins. The node uploads the
// manifest of that range, and captures the rest of the ring again, without a flush and with a new log position. After a
// restart it begins with the range that has waited longest.
//
//   - Each token uses its newest base backup, and the log from that base backup's position.
//   - An SSTable counts only for the ranges for which it was captured. It is uploaded once, and a restore trims it.
//     Suppose that an SSTable of the first range also has a row of the second, and that the row is deleted and purged
//     before the second range is captured. Without trimming, the row would return.
//
// A range cannot be shortened before the cluster has feature level 5, with ByteOrderedPartitioner, or if the SSTables
// at its start exceed the headroom of a nearly full disk. From one and a half times the headroom, the base backup then
// releases what does not fit, and repeats. Each such pass uploads at least one SSTable, and skips those that the bucket has, which pruning
// spares. Only a pass that has all its SSTables in the bucket gets a manifest, so rule 4 holds.
//
// # Lost objects
//
// A node lists its chain when it starts and when it prunes, and replaces the objects that are missing or have the wrong
// size. The leader plans a restore from a complete listing every hour. That check does not read SSTables or the
// archived log, so only ctl backup verify, a drill or a restore finds corruption inside them.
//
// An object in an archive storage class counts as lost too, unless it has been retrieved. A node uploads over an
// archived SSTable instead of deleting it, and an archived manifest stops pruning. The hourly check also finds the
// archived objects that only older times need.
//
// # Locks
//
// Backup.mu and uploader.mu guard fields, and are never held together. The other locks each serialize one kind of I/O,
// such as a pass over the commit log.
//
// # Cost
//
//   - Every replica is uploaded. One replica may lack writes at QUORUM, and the replicas' SSTables differ, so nothing
//     can be deduplicated.
//   - Each upload of the log takes three requests, two of them for the claim, and a sync of one small file.
//   - An SSTable is read twice, to verify it and to upload it.
//   - A complete listing takes minutes if the backup is old and the cluster large.
//
// # Limitations
//
//   - With RF 1 or 2 a majority is all replicas, so a lost node ends the restore window for its keyspaces until its
//     replacement has a base backup. There is no partial restore of the other ranges.
//   - A chain has only what its node has. A node that has lost commit log records has a gap, and makes no base backup
//     until a repair (see docs/design/recovery.md). After ctl recover --accept-loss, its backups lack the lost writes
//     instead. A restore then misses those writes if it also lacks the other replica that had them.
//   - A restore can lack a backdated write (see agent/backup/restore).
//   - While ctl load brings rows faster than the nodes upload them, the restore window of that table has holes.
//   - The second in which an import commits on all replicas may not be restorable. If a node restarts, or the bucket is
//     down for 10 minutes, before the base backup after a break is uploaded, its chain does not cover the time in
//     between.
//   - On a tight disk, a base backup whose range cannot be shortened ends only if SSTables are uploaded faster than
//     compactions replace them. The status reports it after 30 minutes without progress. The SSTable that is being
//     uploaded stays pinned, however large it is.
//   - A restore to the very start of the window fails with an error if a running pruning deletes its objects.
//   - A restore protects its objects from pruning for only a week, and not at all if it cannot write to the bucket.
//   - A longer retention takes effect with the next pruning. A running pruning continues, even if backup is disabled.
//   - If a majority of the nodes is cloned and their originals have been stopped ever since, the clones cannot be told
//     from those nodes. They share their history with the remaining nodes until an original starts and reaches the
//     bucket.
//   - A restarted node uploads nothing while no datacenter has a majority of its nodes up, or while its disk is too
//     full to record a claim. It keeps its commit log meanwhile.
//   - Retention is one window. There are no monthly or yearly copies; copy the prefix for those.
package backup
