// Package slowness finds nodes that are much slower than the others of their datacenter, and says why.
//
// Suppose that nodes A, B and C replicate a range, and C's disk takes 160 ms for a sync instead of 1 ms. Every quorum
// write is acknowledged by A and B, so clients notice nothing. When B is restarted, each write waits for C. The
// operator must learn about C before that.
//
// The invariant is that slowness is only reported. It changes no lease, no readiness and no choice of replicas, and
// stops nothing.
//
// # What a node measures
//
// A node sends no probes. It sums up its ordinary work in windows of 15 seconds (watcher.go), and gossips a summary of
// the last four (vitals.go). The summary has the same size in any cluster, so each node can judge all members without a
// request (rule.go).
//
// Each resource has a measure, a floor below which it is never slow, and a load that could explain a high value:
//
//   - For the commit log disk, the measure is the median sync for which a write has waited, and the floor is 20 ms. The
//     load is the bytes that the process writes, from 1 MiB/s.
//   - For a data disk, the measure is the median read of a block that was not in the page cache, and the floor is
//     20 ms. The load is such reads per second, and the bytes written.
//   - For the network, the measure is the mean round trip to the datacenter, without the peers' work and the slowest
//     peer, and the floor is 5 ms. Any load could explain it, unless even the fastest round trip stands out or TCP
//     retransmits 1% of its segments.
//   - For the CPU, the measure is the share of the time that a cgroup's quota or the hypervisor has withheld, and the
//     floor is 20%. The load is the CPU time used.
//   - For the process, the measure is the mean round trip to the node that two of its peers measure, while its network
//     is neither delayed nor lossy, and the floor is 100 ms. The load is the CPU time used.
//
// # The rule
//
// A node is slow in a resource if, in three of the four windows, its measure reaches both the floor and five times the
// median of the other live nodes of its datacenter. A fault is therefore reported after about a minute, and the finding
// clears about half a minute after its end.
//
//   - An unused resource is never slow. A window needs three samples, and at least one peer must use the resource too.
//   - A busy node is not slow. There is no finding if the node has more than twice its peers' load, as with a hot
//     partition or a compaction.
//   - A node that lacks CPU time finds all its resources slow, so only the CPU is named. The same holds for a process
//     that stalls again and again, as when it swaps or its virtual machine is paused.
//   - If the peers find that a node stalls, and it loses 20 percentage points more CPU time than they do, the CPU is
//     named without the ratio of five. A hypervisor that takes time from all nodes would otherwise hide a quota.
//
// A node also measures the stalls of its own process (see internal/stall). It is reported if three stalls take 5 s of a
// minute, or two take 30 s. Stalls of 0.3 to 1 s count only if they take half of the minute. That needs no comparison
// with its peers, so it also finds nodes that stall together. A single stall, as in a live migration, is never reported.
//
// A slow node records an event when the episode begins, and another when it ends.
//
// # Limitations
//
//   - A datacenter needs two live nodes, and three for the network and for stalls that are too short for a node to
//     measure itself. If half of a node's peers are slow too, it is not reported.
//   - The finding about a data disk clears only when the node gets reads again. A slow disk is not reported while its
//     node compacts far more than its peers.
//   - A finding can return for some seconds while it clears.
//   - In periodic mode, a commit log disk is measured only by the writes that wait for it, such as those of Paxos.
//   - Retransmissions are counted for the whole machine or network namespace, including the connections of clients.
//   - Another program that competes for the CPUs is not seen, unless a quota suspends the node or the delays reach
//     100 ms.
package slowness
