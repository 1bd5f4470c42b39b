// Package replica reads and writes the data of this node. This node's coordinator calls it directly, and the
// coordinators of other nodes send it messages.
//
// The main types are Replica, the service; LocalWrite, a mutation to apply; ReadOwner, which consumes the rows of a
// read; and Mutation and Ack, the messages between a write's coordinator and its replicas.
//
// Package agent creates the Replica, and package coord uses it through an interface. This package never chooses the
// replicas of a request or counts responses: that is the coordinator's work.
//
// # Counters
//
// A counter is the sum of shards, each of which only one node changes. An update goes as a delta to one replica, the
// leader. Suppose that A's shard is 5 and B's is 3. For "c = c + 2", the leader A stores 7 and replicates that shard,
// and the counter is 10.
//
//   - The leader serializes the updates of a partition. Increments that are waiting share one read and one sync. There
//     is no counter cache.
//   - The leader syncs before it replicates. Otherwise A could forget the 7 in a crash, and count from 5 again. In
//     "group" mode an update therefore waits for two syncs in a row.
//   - A delta is sent once, unless the leader confirms that it did nothing. Replicating a shard is idempotent.
//   - A node that may lack its newest shard takes a new one: after it loses data, receives a range, or truncates the
//     table (see docs/design/recovery.md). Otherwise it would overwrite the shard on all replicas with an older count.
//     Each counter that it updates afterwards grows by 32 bytes.
//   - Only replicas that serve reads can be leaders, so a node that is still streaming applies no deltas.
package replica
