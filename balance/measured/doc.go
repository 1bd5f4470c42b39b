// Package measured plans for rings whose load has been measured (balance.Ring.Loads), with any number of tokens per
// node.
//
// Equal token ranges do not give equal disks: keys may be ordered, partitions differ in size, and requests have their
// own distribution. Helenus therefore measures where on the ring the load is.
//
// The other planners derive a balanced ring from the width of its ranges. That fails if a whole node's load lies within
// one token, or if each replication setting has its own density. This one searches instead: search.go looks for the
// target ring that is within the tolerance and differs least from the current one, and order.go for the order of the
// moves. If no ring is within the tolerance, the plan gets as close as it can, provided that this relieves the busiest
// node.
//
// # Example
//
// Nodes A, B, C and D own equal ranges, but A's range has far more data. A size per range would show the skew, but not
// where a token should go. So A reports samples, each a token and the bytes around it. The samples show where in A's
// range the data is, and the plan moves a token there.
//
// A large partition is simply a large sample, and lists of samples are merged by sorting. The same form serves
// requests, and every partitioner.
//
// # Invariant
//
// No plan makes the busiest node busier, unless that node stays within the tolerance.
//
// # Measuring
//
//   - Bytes come from each SSTable's summary, index and compression offsets, so no row is read (sstable.SampleBytes).
//   - Traffic is a decaying random sample of the reads by key and the writes (store.UsageMeter).
//   - A range gets the median bytes of its replicas, so that one node that lacks data or is behind on compaction causes
//     no moves. It gets their average traffic.
//   - A report has no keys, and only the first 32 bits of a hashed token. That still confirms a guess (see
//     docs/SECURITY.md).
//
// balance/live turns the samples and the stored goal into the planner's input. Cassandra reports only each node's size,
// so ctl/cassandra/orchestrate fits samples to those sizes.
//
// # Planning
//
// The search is simulated annealing, and the moves are then ordered so that little is streamed twice. The planners for
// token shares can compute their result, but samples are not continuous, and one search also covers weights, racks,
// disks and several replication factors.
//
//  1. The busiest node decides, because it limits the cluster. A plan that misses the tolerance has moves only if they
//     remove a third of the excess of the busiest node in some datacenter (or rack, if each has a full copy).
//  2. A plan for traffic bounds the skew in bytes. Otherwise the replicas of a hot key would give up all their other
//     data. By default each node ends within 50% of its share of bytes, or no farther than it was.
//  3. A node that is down keeps its ranges. The search rejects each move in which that node would gain or lose a range.
//
// agent/movement/rebalance runs a plan, and explains the cost of its cleanups.
//
// # Limitations
//
//   - With two replicas the median is their average, so a node that lacks data makes its neighbors seem behind on
//     compaction, and the reverse.
//   - While a node is down, its ranges seem to get fewer writes than they do, and its weight is 1 unless the goal has
//     one. A plan for token shares ignores the outage, so its run waits at the first move that needs the node.
//   - If a partition or a rack's only node keeps the busiest node busy, the other nodes of its datacenter are not
//     evened out. Weights that accept that load remove the obstacle.
//   - Plans assume that requests spread evenly over a range's replicas. They ignore secondary indexes, memtables, range
//     scans and the cost of a request. A restart forgets the node's traffic.
//   - The predicted rewritten bytes are too high for a node with thousands of SSTables, or with SSTables that span a
//     lost range but have no partition in it. They omit the compactions that follow streaming. Plans for token shares
//     have no such figure.
//   - An automatic run can end beyond the tolerance, because the moves in which a node would regain data are left out
//     after the search. The next day's run finishes the work.
//   - A skew that grows by more than about half the tolerance per day outruns automatic balancing.
//   - With one token per node, a plan often streams far more than its lower bound, because data can pass only between
//     neighbors. Hundreds of such nodes with an extreme skew may need a second plan, which a run makes by itself.
package measured
