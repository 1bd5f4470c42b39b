// Package harness forms a simulated cluster for a test, and checks the cluster when the test ends.
//
// A test calls Run with a seed and a sim.Layout. It gets a Cluster whose nodes have joined, and that has the table
// ks.r:
//
//	harness.Run(t, 1, harness.FiveNodes, func(r *harness.Cluster) {
//		r.Must(r.Nodes[0], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
//		r.KillAndWait(r.Nodes[0])
//		r.Want(r.Nodes[1], helenus.Quorum, "SELECT v FROM ks.r WHERE k = 'a'", "1")
//	})
//
// Most methods of a Cluster run the scheduler until their work is done, so only the test's goroutine may call them.
// Those that take a sim.Actor are for the script of that actor. A helper reports a failure to the test by itself,
// unless it returns an error.
//
// The tests are in the packages durability, operations and replication beside this one. This package has the helpers
// that at least two of them use. A helper for one subject is a function in that subject's package.
package harness
