// Package feed implements changefeeds, which publish every change of some tables, with its whole row, to a sink.
// Changefeeds are a preview, so the format of their events may still change in a later release.
//
// Every replica reads its own commit log, and reports the changes to one publisher. The publisher drops duplicates,
// reads the current row from a majority, and sends one event with both the write and the row. The write path does not
// change.
//
// Cassandra publishes the mutations instead, so each consumer must implement the merge rules. Because of the read,
// timestamps, hints, repair, counters, collections and lightweight transactions need no special case here.
//
// # The life of a change
//
// Each replica's reporter finds the write in its commit log, and sends it to the publisher of the token's lane
// (reporter.go). The lane (lane.go) splits it into changes and drops the changes that it has already published
// (change.go). It reads the rows from a majority (read.go), encodes events (event.go), and passes them to package sink.
// Only then does it respond, and the reporter moves its cursor. Whatever bypasses the log leads to a scan (scan.go).
//
// The definitions, the publishers and the scans that are due are in the metadata (record.go). Its leader assigns the
// lanes and computes the resolved time (lead.go). Writes never wait for any of this.
//
// For example, an UPDATE sets one column on three replicas. The sink gets one event, with the whole row:
//
//	replicas -> publisher    three reports, from their commit logs; the publisher drops duplicates
//	publisher -> replicas    read a majority, then confirm
//	replicas -> publisher    the current row
//	publisher -> sink        the event
//	sink -> publisher        acknowledged
//	publisher -> replicas    the cursors may advance
//
// # Invariant
//
// The last event of a row has its current state. The operator's guide to changefeeds has the full guarantees and their
// exceptions.
//
// # The rules
//
// A feed runs in one datacenter, and a majority means a majority of the replicas there. A change is what one write did
// to one row or range, and its ID is a hash of its table, key and content. The tokens are divided into equal lanes.
//
// The comments in this package cite the rules by number, and model_test.go checks them.
//
// # Rules on every node
//
//  1. Report every record, whatever its origin, once reads can see it.
//  2. The node's cursor passes a record only when the sink has acknowledged it, so a crash repeats events and loses
//     none.
//  3. The log is retained from the oldest cursor, within a limit. After an outage, a lane holds back reports that are
//     more than 10 s ahead of another node's, so that the copies of a change arrive together.
//
// # Rules on the publisher
//
//  4. A lane has one publisher, which never has two reads of a row in flight. A later event therefore comes from a
//     later read. The metadata leader reassigns the lanes of a node that has been silent for 6 s.
//  5. Read a majority that includes the reporter, and repair all replicas that were read. The logged mutation is never
//     written again, because it could undo a TRUNCATE.
//  6. During a movement, read a majority of both the old and the new replicas.
//  7. Confirm before sending. Each replica that was read confirms that the replica set and the lane's publisher are
//     unchanged, and that it has not restarted. In periodic mode it also syncs its log, so that a published row is
//     durable.
//  8. Each event has a version: a term from the metadata, then the lane's counter. Each publishing process claims a
//     higher term, so a consumer can ignore the late events of a former publisher. A new table of the same name gets a
//     new term too, because its keys may fall into other lanes.
//  9. Remember published IDs for about an hour, to drop the other replicas' reports. An ID counts only if the row that
//     was read includes the change, and only until a tombstone that hides the change may have been purged. After that,
//     the same write could take effect again.
//
// # Scans
//
//  10. Whatever bypasses the log requests a scan, which publishes all rows of the affected tables and lanes again.
//     Imports, truncations, restores and schema changes are examples. A node stores the request in the metadata before
//     its cursor moves on. The scan of an added table reads a replica only once that replica reports the table, so no
//     write falls in between.
//  11. Streaming needs no scan if its source has published what it sends. The source waits up to 10 s for that.
//  12. A scan reads all replicas, with repair, and its pages alternate with ordinary batches. After a table is
//     replaced, scans wait until every lane has stopped publishing the old table. Otherwise Kafka's compaction could
//     keep an old row that arrived late.
//  13. The event scan_end deletes all older rows, so a feed never delays the purging of tombstones. A range deletion is
//     a small scan: the surviving rows come first, and then delete_range. In the opposite order, a failure in between
//     could lose the survivors.
//
// # Progress
//
//  14. The resolved time is the oldest cursor of the nodes that respond, if they are a majority of every range. It
//     stands still while a scan is due, and until all those cursors have passed the last change of replicas.
//
// # Kafka
//
//  15. A topic has one owner, a partitioner and a fixed number of partitions, so that a key stays in its partition.
//     They are stored in the metadata, and compared with the brokers' before each batch. Each lane has a transactional
//     ID, by which a new publisher fences the former one, that is, makes the sink reject it.
//  16. A control event, such as scan_end, comes after the rows that it covers. Kafka orders nothing between topics, so
//     the event carries the end offsets of the covered topics. Writing the event to every partition instead would break
//     the sinks that expect only rows.
//
// # Sizes
//
//  17. A lane has one batch size, which halves after a failure and grows after a quick request. A retry begins at the
//     batch or page that has failed, so each attempt makes progress.
//  18. Buffers are charged to an eighth of memory_limit. When that is used up, batches end early. Nothing waits for
//     memory, because a hung sink would then stop other feeds.
//
// # Consumers and copies
//
//  19. A change that a declared consumer cannot apply is recorded before it is sent. The record is in the metadata, so
//     the failure outlasts crashes and changes of publisher, and the first such change of a table waits for a metadata
//     majority. A scan that makes up for missed changes counts too, because nothing shows whether its scan_end removes
//     rows.
//  20. No process claims a lane until some member knows that the cluster is no clone, because a clone would claim
//     higher terms than its original. That member must have the address that the leader has recorded for it and, if
//     backup is enabled, be admitted to the backup's history (see agent/backup/chain). If all members respond from new
//     addresses, the leader pauses the feeds and records the addresses in one change.
//
// # Cost
//
// Each changed row costs a read from a majority, and each batch one more round trip to confirm.
//
// # Duplicates
//
// A lagging replica can cause a duplicate event. For example, a replica misses two writes to a row, the second write
// overwrites only part of the first, and the feed's own read repairs that replica. A replica that lags by more than
// gc_grace_seconds can also cause one.
//
// # Limitations
//
//   - The cluster remembers about 700 Kafka topics, fewer if their names are long. At that limit it forgets the topics
//     of dropped feeds, oldest first.
package feed
