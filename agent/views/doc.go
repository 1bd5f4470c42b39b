// Package views builds new materialized views from the existing rows of their base tables, and verifies views against
// those tables. Later writes reach the views through agent/replica; store/matview explains why the views converge.
//
// # Building a view
//
// The metadata lists the nodes that still have to build a view (meta.ViewBuild). The Builder of each sends its existing
// rows to the view in a local job, which resumes after a restart. ctl viewbuildstatus shows the progress.
//
// A view is not served until all members have finished. A read waits for that until its timeout. Its error then names
// what the build waits for: members that are down, a movement, or the nodes that have rows left to send.
//
//   - A build starts only when every member has applied the CREATE. A coordinator that has missed it would, after the
//     scan, accept a row whose key the view cannot have (see store/matview).
//   - A build writes at ALL, and repeats a page that has failed. With hints, a replica could lack rows of a view that
//     counts as built.
//   - A build starts over if the replicas change, because its scan may have passed rows that the node has received
//     since.
//   - A node builds one view at a time of tables with over 1 MiB of SSTables, and one of smaller tables. A new view of
//     an empty table can therefore be read at once, while all members are up and no data moves.
//   - If a dropped column of the view is added again, the view is built again, and is not served meanwhile.
//
// # Verifying a view
//
//	ctl verifyview KEYSPACE VIEW
//
// This compares the view with its table at QUORUM. The flag --fix writes missing rows and removes stale ones. It
// confirms each difference at ALL, because a write that has reached only one base replica looks like a stale row.
//
// One scan of both sums the hashes of their rows in groups. If some sums differ, a second scan looks up each row of
// those groups in the table and in the view. Concurrent writes make groups differ too, which costs only time.
//
// A view can diverge, for example if a write at ONE reaches the view and its only base replica is then lost. The
// metadata leader therefore runs the comparison after each round of repairs. It fixes what it finds, as --fix does. If
// a replica is down or a row cannot be fixed, ctl doctor reports the view, and the next round tries again.
//
// One node reads all the data, so this routine comparison skips tables above 64 MiB. That limit does not apply after a
// replica has lost its data: when a dead node was replaced or removed, or a node has refetched ranges of the table. The
// metadata then lists the view (meta.UnverifiedView) until a comparison has covered all its rows. It starts when the
// view and its table have been repaired with every member up, and those repairs are due within about an hour.
//
// # Limitations
//
//   - The view lacks a row whose key it cannot have if the write began before the CREATE and reaches its first replica
//     after the build, as a hint can. The comparison then fails, and names the row's token.
//   - ctl verifyview fails for a row above the limit for one row. A query of that row fails too while the view's
//     replicas have different markers for it.
//   - The comparison cannot fix a row whose timestamp is newer in the view than in the table, or that has a dead marker
//     with the same timestamp. Write the row again in the table instead.
//   - Views are compared one at a time. If the leader restarts, its comparison starts over.
package views
