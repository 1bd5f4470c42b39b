// Package replay sends the requests of a full query log to a cluster again.
//
// Scan reads the log once, and returns a Plan: the kinds of statement, the recorded pace, and what is skipped. It keeps
// the requests in a temporary file, from which a Load for package stress, or Compare, sends them. Memory does not grow
// with the log.
//
// Scan gets the requests from a stream, which is the only place that decides what may be sent. It passes only SELECT
// unless Options.Writes is set, and never a statement of another type or on a system keyspace. A Guard decides whether
// a cluster may get writes.
//
// Logs have the users' data. Unless Options.ShowValues is set, nothing that this package returns has a literal, a bound
// value, a cell, or the message of a node's error, which may quote any of them.
package replay
