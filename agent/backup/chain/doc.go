// Package chain defines what a backup consists of, and decides which times it can restore.
//
// Each node uploads its own chain: base backups of its tables, and its commit log without end. Nodes do not coordinate.
// A restore to time T takes what each chain had before T, as if all nodes had lost power then, and merges a majority of
// the replicas of every token.
//
// A Writer appends to one chain and prunes it. A Catalog reads all chains of a History: it lists the restore window,
// plans a restore, and reads the objects that the plan names. FORMAT.md describes the objects.
//
// # Example
//
// Node C is lost at 14:00, and an operator restores to 14:30. The restore takes what the chains had before 14:30, as if
// all nodes had lost power then. The chains of A and B are a majority, so together they have every write at QUORUM.
//
//	A: base backup -> commit log until 15:00    used until 14:30
//	B: base backup -> commit log until 15:00    used until 14:30
//	C: base backup -> commit log until 14:00    not used
//
// # The guarantee
//
// Let T be the time to restore, and e the largest error of a node's clock.
//
//   - A restore has every write and delete that was acknowledged before T - e at QUORUM, if all datacenters are backed
//     up, or at LOCAL_QUORUM in a datacenter that is backed up.
//   - It has no write that began after T + e.
//   - It has the writes at ONE only if all replicas' chains cover T, and no write at ANY that was only a hint.
//   - With commitlog_sync: periodic, it lacks the same writes as a node after a crash.
//   - If this cannot be guaranteed, the restore is refused, with the nearest times for which it can.
//
// # Which times can be restored
//
// Rules 1 to 6, which say what a node uploads, are in package backup.
//
//  7. A chain covers T for a table and range if it has the metadata and a base backup from before T, and the log from
//     there up to T without a gap or a break for that range.
//  8. The newest metadata before T in those chains decides the schema, the truncations and the replicas.
//  9. A majority of these replicas must cover T, for each token and in each datacenter that is backed up. The restore
//     uses every replica that covers T. A replica that had not applied a CREATE TABLE or TRUNCATE yet counts too, but
//     contributes no rows, because it has acknowledged no later write.
//  10. No other chain is used. In the example, C's chain may have a row that was deleted after 14:00, and whose
//     tombstone A and B have purged. The same holds for a former replica. Because of this rule, backups never delay
//     purging.
//
// The leader applies these rules to the bucket every 15 seconds, and ctl status shows the result.
//
// # Pruning
//
// Every hour the leader chooses the oldest time to keep. That is the start of the retention, unless the newest
// restorable time or a running restore is older. A backup that has stopped working therefore never expires.
//
// Each node keeps every table's newest base backup from before that time, and everything after it. Only the node knows
// which SSTables its unfinished base backups need, so it prunes its own chain, and the bucket needs no lock. The leader
// prunes the chains of former members.
//
// # Histories
//
// Suppose that an operator starts a test cluster from snapshots of the production disks. The clone has the same host
// IDs, log positions and backup URL. If both clusters continued the chains, a restore would mix their rows. A
// rolled-back cluster has the same problem. A backup therefore consists of numbered histories, like the timelines of
// PostgreSQL, and only one copy of the cluster continues a history.
//
//  11. A node claims its chain before each upload of its log, metadata or a manifest. A claim is a numbered object,
//     which the bucket accepts from only one writer. The node records the claim on its disk first.
//  12. A starting node continues its chain only if its disk has recorded the last claim, and its commit log reaches the
//     end of the chain. Both hold after a crash, whereas a copy of the disk lacks the later claims.
//  13. A starting node also needs claims by its peers: by all members that are backed up or, after a short wait, by a
//     majority of one datacenter. Otherwise a clone would get the chain of a node that is down in the original. All
//     nodes check before any of them claims, so a clone takes no chain from a running original.
//  14. A node that finds a foreign claim stops the uploads and pruning of its whole cluster. An operator then starts a
//     new history, or gives the copy another URL. Nodes cannot make that choice: if the clone uploads first, it is the
//     original that finds foreign claims.
//  15. Histories share no objects. Otherwise two clusters that cannot reach each other would have to agree on what to
//     prune.
//  16. A restore reads one history. If two histories existed at T, the operator must choose.
//
// # Encryption
//
// Objects are encrypted with age to public keys, so nodes need no secret. Manifests and the list of tables and replicas
// are not encrypted, because nodes need them to compute the restore window and to prune. Manifests show 32 bits of each
// SSTable's first and last token, or none with ByteOrderedPartitioner. age does not prove who wrote an object, so use
// bucket versioning or Object Lock against a hostile node.
package chain
