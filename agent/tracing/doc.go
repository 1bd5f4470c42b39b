// Package tracing records the steps of traced requests in the tables of system_traces.
//
// A Tracer decides which requests are traced, and a Trace collects the events of one. Replicas report their work in
// their responses, so the coordinator has the whole trace and stores it with a single write. The tables,
// system_traces.sessions and system_traces.events, are replicated and expire by TTL like any others.
//
// Package server and manual repairs begin traces, package coord adds events, and package query uses OwnedBy to decide
// who may read them.
//
// For example, a traced read reaches replicas A and B. Each reports in its response how long it took, and which
// memtables and SSTables it merged. The coordinator stores the whole trace before it responds to the client. In
// Cassandra every replica writes its own events, so a client that reads a trace at once often misses some.
//
// # Who may read a trace
//
// A trace contains its statement, literals included, so a role may read only its own traces unless it has SELECT on the
// tables.
//
//   - The last six bytes of a session ID are a hash of the rest of the ID and of the role. The query engine skips the
//     partitions that do not match the reader, so the tables keep Cassandra's columns, and replicas need not know about
//     roles. A new role with the name of a dropped role has another hash.
//   - No filter is evaluated on another role's rows, because its time would show whether a guess matches them. The same
//     holds for system_views.statements.
//
// A scan still passes over all traces in its range, so its time shows roughly how many there are, how large, and from
// when.
package tracing
