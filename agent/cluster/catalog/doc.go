// Package catalog applies the cluster metadata to this node's store, and publishes what it has applied.
//
// The newest metadata from agent/cluster/metalog can name tables that the store does not have yet. Statements, client
// events and system tables therefore read the metadata from Published, which lags slightly behind. A version of the
// metadata is published only after the store has adopted its schema. That waits for no request and for no other node.
//
// # TRUNCATE
//
// Suppose that a hint for a table is delivered after a TRUNCATE. It names the table's old ID, so it is dropped,
// whatever the clocks say. The invariant is that a table's ID names one life of its data, a generation, and is never
// emptied or reused.
//
// Writes are on their way for a long time: in requests, hints, batches, Paxos rounds, view updates and streams. If
// TRUNCATE emptied a table and kept its ID, each of these would have to be ordered against it, and hints could be
// ordered only by the wall clock.
//
// TRUNCATE is one change of the metadata that gives the table and its views new IDs, as PostgreSQL gives a relation a
// new file. To everything that refers to a table by its ID, that is a DROP and a CREATE.
//
// A schema.Table has three IDs:
//
//   - ID stays the same until a TRUNCATE. It is used by mutations, the commit log, hints, batches, Paxos, counters'
//     shards, repair, streams, backups and manifests.
//   - FirstID stays the same until a DROP. It is used by paging states, and by a request that continues in the next
//     generation.
//   - PublicID stays the same until a DROP, and "CREATE … WITH id" sets it. It is used by system_schema, DESCRIBE and
//     the table's directory.
//
// The schema version does not change, and drivers get no event. A node compiles a prepared statement again by itself.
//
// Applying the change writes two small files. Package store explains what happens to the SSTables.
//
// # Requests that meet a TRUNCATE
//
// A replica rejects a request for a retired ID as stale, after it has applied a mutation's updates for other tables.
// The sender then fetches the metadata.
//
//   - A statement's write is sent again with the new ID. The statement is not executed again, because that would repeat
//     the list appends of a batch's other tables.
//   - A read starts again with the new ID.
//   - A counter update starts again from its delta. If its leader has applied it, the coordinator first waits until it
//     knows the new ID, because a second leader could count it in the old generation again.
//   - A lightweight transaction starts again with the new ID, unless a replica may have accepted its proposal. It then
//     reports an unknown outcome. If its round is decided, it succeeds, and counts as earlier than the TRUNCATE.
//   - A hint, a replayed batch, a view update or a repair drops that update, and keeps the updates for other tables.
//   - A job, such as a repair or a cleanup, counts the table as done, and goes on with the other tables. An import or a
//     load fails, because its rows are gone.
//
// TestTruncateModel in agent/coord shows what goes wrong without these rules, or without the next one.
//
// # A successor needs every member
//
// Suppose that node C is cut off from its peers, but not from clients, while a table is truncated. C would acknowledge
// writes at ONE in the old generation, and lose them when it returns. If C is no replica, it would do the same with
// writes at ANY, which it stores as hints. So a table gets a successor only when every member has retired it
// (meta.Retirement).
//
//   - TRUNCATE is refused unless every member responds. After the commit, it waits until every member has applied it
//     and removed the old files.
//   - A restore or migration that replaces a table is refused in the same way. After the commit, it waits until every
//     member has applied it.
//   - CREATE TABLE with a dropped name waits until every member has applied the DROP, and is refused if one of the rest
//     is down.
//   - DROP needs only a majority of the voters, because it frees space. It warns if a member is down.
//
// State.Drops has the dropped names. Gossip tells which epoch a member has applied, but forgets that in a cold start.
// The leader therefore commits ConfirmDrops about ten seconds after every member has applied a drop. A record is kept
// at least until then, so a name without a record is free whichever member is down.
//
// An error after the commit, such as a timeout, says that the truncation is committed, and names the nodes that have
// not confirmed it. Repeating the statement would delete the rows that were written since.
//
// # Limitations of TRUNCATE
//
//   - Until TRUNCATE has succeeded, a member that has not applied it serves the old generation at ONE and ANY. Such
//     writes count as earlier than the TRUNCATE. That also holds after an error that says that the truncation is
//     committed.
//   - The metadata keeps the unconfirmed drops of 10,000 tables, or 100 drops while a member runs release 0.6.0. If a
//     member has missed more, every name counts as dropped until that member returns or is removed.
//   - A counter update that runs during a TRUNCATE can be in both generations. An import of the automatic snapshot then
//     counts it twice.
//   - ctl tablestats counts reads and writes from the last TRUNCATE on.
//   - A job that began before a TRUNCATE skips the new generation. A repair thus records no repair time for it.
//   - Thrift reports a timeout without any text, so its clients cannot tell that the truncation is committed.
package catalog
