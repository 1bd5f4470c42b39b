// Package query turns CQL statements into reads and writes: it prepares, binds, plans, pages, projects and aggregates.
//
// The main types are Engine (runs a node's statements), Session (the state of one connection), Request (one statement
// in progress), Prepared (a parsed and planned statement) and RowWriter (receives the rows of a result). Each kind of
// statement has an immutable plan and a run, which holds the state of one execution: selectPlan and selectRun,
// modifyPlan and modifyRun, casPlan and casRun (lightweight transactions). Package ddlplan plans DDL, package roles
// runs the statements about roles and permissions, package expr compiles expressions, and package stats
// counts what each statement costs.
//
// Package server calls Engine.Execute, and package agent supplies a Coordinator and a Metadata. This package never sees
// frames, sockets or files. Execute does not wait for a request: its owner is notified exactly once, either immediately
// or later from another goroutine.
//
// # Corner cases that differ from Cassandra
//
// docs/applications/cql.md#differences-from-cassandra lists the differences from Cassandra 5.0.9 for which an
// application may need a change. In the following cases, Helenus accepts more than Cassandra, avoids one of its faults,
// or differs only in the details of a result or an error.
//
//   - If a map literal repeats a key, the last entry wins; in Cassandra either entry can win.
//   - A DELETE is never rejected because of the table's default_time_to_live.
//   - In a conditional batch, statements without conditions can use IN on clustering columns; Cassandra rejects that.
//   - If too few replicas are up for a Paxos round, Unavailable always names SERIAL or LOCAL_SERIAL. Cassandra names
//     QUORUM or LOCAL_QUORUM if the cluster has too few nodes for the replication factor.
//   - A conditional batch that is not applied returns the newest static value; Cassandra can return null.
//   - A conditional write at ANY is immediately visible to reads; in Cassandra it may not be.
//   - When an INSERT of static columns with IF NOT EXISTS finds existing static values, it returns them with the
//     partition's first row; Cassandra skips rows that were created only by UPDATE.
//   - A multi-partition SELECT that cannot match any row ("c IN ()", "c < null") returns immediately. Cassandra
//     continues, and may report too few replicas or reject ORDER BY with paging.
//   - A filter on a static collection ignores deleted elements. Cassandra matches them, and may then miss other rows if
//     pages are small.
//   - "SELECT JSON … WHERE key IN (…) ORDER BY c" returns the requested order; Cassandra sorts the JSON strings.
//   - If a decimal clustering key is written once as 1.0 and once as 1.00, all replicas that received both writes show
//     it in the same form. Each Cassandra replica shows the form that it saw first. A replica that missed an
//     overwritten write can keep the other form. Repair sends nothing for that difference, but each repair compares the
//     partition's rows again.
//   - A zero duration is "0ns" in JSON; Cassandra writes an empty string and cannot read it back.
//   - After "DROP c USING TIMESTAMP 200" and "ADD c", a "DROP c USING TIMESTAMP 100" does not restore what the first
//     drop removed; in Cassandra it can.
//   - A deleted non-frozen collection or user-defined type stays deleted regardless of its column name. If the name
//     starts with a non-ASCII letter, Cassandra loses the deletion at the next flush: old values return and reads can
//     fail.
//   - Schema events and results carry a non-ASCII type name in UTF-8. Cassandra sends invalid UTF-8, which makes some
//     drivers close the connection.
//   - SFUNC and FINALFUNC accept a keyspace prefix but ignore it.
//   - Storage-attached indexes accept blobs and columns with non-ASCII names; Cassandra rejects both.
//   - With a storage-attached index, "v < 0" matches an empty int, as it does with ALLOW FILTERING. Cassandra's index
//     skips it.
//   - "CREATE TABLE … WITH id" accepts the columns that only ALTER TYPE can produce in Cassandra, such as a duration
//     within a clustering key, so that a snapshot's schema.cql can be run.
//   - Values over 64 KiB can be indexed and queried; Cassandra rejects both.
//   - An index query that also restricts unindexed clustering columns may not need ALLOW FILTERING; in Cassandra it
//     always does.
//   - Like a table, a materialized view has no rows with an empty partition key. Cassandra returns such rows in a scan
//     of the view, but rejects lookups by the empty key.
//   - CREATE MATERIALIZED VIEW does not warn that views are experimental.
//   - A coordinator that is a replica leads a counter update itself. Cassandra picks a random replica, and times out if
//     that one does not respond.
//   - The coordinator of a logged batch stores the second batchlog copy itself if only one other node does. Cassandra
//     times out if the second node does not respond, and proceeds with one copy if it is marked down. An error about
//     the batchlog names the level ONE, where Cassandra names TWO. At ANY, the coordinator's own batchlog suffices if
//     all other nodes are down. If the batch's own level is unavailable too, the error names that level.
//   - The timeout of a SERIAL read counts the replicas that responded, and Unavailable at EACH_QUORUM counts the live
//     replicas of the datacenter. Cassandra reports 0 in both.
//   - Some errors have the same code as in Cassandra but different text. They concern malformed JSON, "log" of a
//     non-positive number, wrong operands ("m = m + 1") and casts, null or unset values inside tuples and user-defined
//     types, a WHERE clause with several errors, "!=" and LIKE, malformed bound collections, ANN without an index, a
//     view's selection, Java function bodies, and DROP FUNCTION on an aggregate.
//
// # Corner cases of the limits
//
// docs/operations/limits.md#cql has the limits of statements. Few applications meet the following ones.
//
//   - A request's now_in_seconds (protocol v5) must not be negative. In a write to a keyspace with several replicas, it
//     may be at most ten minutes ago, because older tombstones could be purged before all replicas have them. As in
//     Cassandra, it is meant for tests: a read with a time in the future ignores the tombstones that could be purged by
//     then.
//   - A dropped counter column cannot be added again with any type. A constraint cannot compare a column named json.
//   - CREATE TABLE LIKE does not copy views or system tables, nor a user-defined mask into another keyspace.
//   - A fan factor of unified compaction is clamped to between 2 and 32,768, and the number of shards to about 4
//     million. With a base_shard_count above 16, min_sstable_size is at least 1 MiB.
//   - A page of a SERIAL read ends after half of the limit for one row, per partition. A condition, an aggregate or an
//     unpaged read that needs more is rejected.
//
// # Corner cases of masks
//
// If the primary key of a table or view has a masked column, a role without UNMASK gets encrypted paging states. They
// work on every node and after restarts. A paging state that the role received while it had UNMASK is rejected.
//
// If a masking function throws an exception, the client does not get its text. Without a keyspace, the name of a
// built-in mask always means that mask. As in Cassandra 5, no EXECUTE permission is needed for the functions in a mask
// or in an aggregate's INITCOND.
//
// # Rare refusals that differ from Cassandra
//
//   - "c1 IN () AND (c2) <= null" is rejected; Cassandra returns no rows.
//   - A dropped tuple<int> column cannot be added again as tuple<int, int>; Cassandra accepts that.
//   - min_compress_ratio must be finite.
//   - Revoking a role from itself is an error. If a statement has several faults, such as a missing permission and a
//     missing keyspace, Cassandra may report another one.
//   - A partition or range deletion with a timestamp below -9151314442816847872 is rejected, because the SSTable
//     version oa cannot store it. Cassandra accepts it.
//   - LIST ROLES and LIST PERMISSIONS report that a role does not exist only to a user who may DESCRIBE it. Cassandra
//     reports that to everyone, which reveals the names of roles.
//   - A DELETE of static columns, or one with = or IN on all clustering columns, cannot also use "!=" or NOT IN.
package query
