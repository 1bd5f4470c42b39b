// Package admin assembles the part of a node that serves operators: the admin API behind ctl, and the web console.
//
// # Packages
//
//   - httpapi serves the API on a TCP port and a Unix socket. It identifies the caller and checks the access level.
//   - relay forwards an operation to another node over the wire.
//   - console renders the read-only web pages.
//   - nodestatus reports on the node as a whole: ctl status, info, netstats and tpstats, metrics and system views.
//   - tableops has the operations on this node's tables, such as flush, compact, cleanup and snapshot.
//   - ringops has the operations that change the ring or replication, such as decommission, move and removenode.
//   - diagnose collects what ctl doctor needs, and profiles.
//   - history records recent load, events and log records.
//
// An operation that concerns only one subsystem is handled there: see the Handlers methods of backup, load,
// repair/manual, hint and others. New collects them all.
//
// # The life of an operation
//
// internal/adminapi/operation declares each operation once, with its path, its access level, and its request and
// response types from internal/adminapi/report. ctl sends the request over HTTP. httpapi authenticates the caller,
// checks the level, writes the audit record and calls the handler. If the request names another member, relay takes it
// there together with the caller's identity, and that node checks it again. A handler whose work takes long starts a
// job (agent/job) and returns its ID, which ctl then follows.
//
// # Invariants
//
//   - Every request from outside passes the caller check. platform.Resources.Operations skips it, and is only for the
//     node's own jobs.
//   - The API works in every operating mode, including while the node starts and after it is drained.
//   - Handlers run concurrently, each on the goroutine of its request, and may block until its context is done.
//
// Admin has no lock of its own.
package admin
