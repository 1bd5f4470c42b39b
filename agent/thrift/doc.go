// Package thrift serves Cassandra's Thrift API, version 20.1.0, by translating its calls into requests for agent/query.
// It stores nothing, and replicas do not know of it.
//
// Schema calls become CQL statements (define.go). Data calls become query.Cells requests (read.go, scan.go, write.go)
// on the table that holds the column family (family.go). Thrift's "row" is a partition, and its "column" is a cell.
//
// For example, a client inserts the column "tea" under the key "ann" of a dynamic column family. That becomes the CQL
// row "(key, column1) = ('ann', 'tea')".
//
// # Invariant
//
// A Thrift call passes the same protections as a CQL request.
//
//   - Connections belong to agent/server, so both protocols share the limits, the memory budget, and the code for TLS,
//     logins and draining.
//   - Every call goes through query.Engine, which applies permissions, guardrails, constraints and the audit log.
//     Schema calls become CQL. Data calls become query.Cells, because CQL hides undeclared columns and cannot write
//     shorter names.
//   - A frame is checked and admitted before it is decoded. Code from the Thrift compiler would allocate lists by the
//     length that the client claims, so the codec is written by hand.
//
// # Columns
//
// The tables have Cassandra 3's layouts, so its SSTables need little conversion.
//
//  1. A column is a row, and its name is the clustering key. A shorter composite name ends in nulls, which sort first.
//  2. A super column is a clustering prefix, and its deletion is a range tombstone.
//  3. A declared column is a static column. Reads merge the static row with the other rows by name.
//  4. Declaring a column moves no data. Suppose that "tea" is written and then declared: the name can now have both a
//     row and a static cell. The newer cell wins, and counters add up. A deletion or a write with a TTL also deletes
//     the row, which would otherwise appear later. The row's tombstones hide the static cell too, so they are not
//     purged while that cell is live.
//
// # Reads
//
// Thrift counts columns, super columns and keys, which replicas cannot all count. The limits in a read command
// therefore only size the responses. The translator counts, and the coordinator's short read protection fetches more
// while it continues (see agent/coord).
//
// # Prepared statements
//
// A Thrift statement ID has 32 bits, so one client could construct a statement with the ID of another's. IDs are
// therefore valid on one connection only. The connection keeps the text, because Thrift clients do not prepare again
// after a schema change.
//
// # Cost and limitations
//
//   - Range reads must return the keys of rows that have nothing in the slice, which replicas leave out. Unless the
//     slice is the whole row, the translator therefore scans for keys and then reads those keys.
//   - A schema call may need several statements. An invalid definition changes nothing, but a timeout, a guardrail or a
//     missing permission can stop the call half way.
//
// # Columns that are declared late
//
// Values that a column had before it was declared remain undeclared (see docs/applications/thrift.md#what-cql-sees).
// That has two effects, which Cassandra 3.11.19 also has in a family that was created with declared columns:
//
//   - CQL shows a write that arrives after the declaration even if an undeclared value or deletion has a higher
//     timestamp. Thrift does not.
//   - Removing the declaration uncovers the undeclared value or count to Thrift, unless the column was deleted from
//     that row first. Here "ALTER TABLE … DROP" removes it; Cassandra refuses that statement, and removes a column that
//     "column_metadata" leaves out.
//
// In a family that was created without declared columns, Cassandra keeps all values undeclared, so its CQL shows null
// for a column that is declared later, and removing the declaration changes no value.
package thrift
