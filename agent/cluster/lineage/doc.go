// Package lineage makes sure that one process serves as each member, and that it runs on the member's newest data. It
// detects cloned nodes and nodes that were restored from a VM snapshot.
//
// Suppose that node C is started from yesterday's VM snapshot. Its peers remember a later state of C, so it exits
// before it serves old data.
//
// The main type is Lineage, the record of a node's process starts. Package agent opens it before the store, and
// agent/network/wire consults it in every handshake. FORMAT.md describes its file, and its part of the handshake.
//
// # Invariant
//
// A process serves as a member only if its directories have every state that its peers have seen of that member. A
// process that lacks one is stale, whether it runs beside the original (a cloned VM) or in its place (a restored
// snapshot). It has forgotten acknowledgements, Paxos promises, Raft votes and counter shards, so counters would go
// backward, deleted rows would return, and IF NOT EXISTS could succeed twice.
//
// # The rules
//
// The protocol uses no leases, so a node can restart and serve without a majority of the voters.
//
//  1. Every start creates a generation of the directories, with a number and a random ID. The node's last 32
//     generations are its history.
//  2. A running process writes a checkpoint, which is a counter within its generation, once per second if its data has
//     changed. It announces the checkpoint to three peers only once that is durable. Otherwise a crash would look like
//     a rollback.
//  3. Every node persists the last generation and checkpoint that it saw of each peer.
//  4. Every internode handshake compares the two. In this lineage check, a node rejects a peer whose history lacks the
//     remembered state. When it accepts a newer generation, it closes all connections to the older generation, whose
//     responses must no longer count.
//  5. A process that learns that it is stale exits with code 5, and refuses to start again. It believes only members
//     that are not stale themselves, so a cloned test cluster cannot stop the original cluster.
//  6. A starting node contacts every member before it opens its tables, votes or listens. It waits about two seconds.
//     If its host ID still responds at its old address, it exits and leaves the running node alone.
//
// A stale node is replaced, because its data may include rows whose tombstones have been purged. With helenus-agent
// recover --keep-data, it instead waits for a repair, begins a new history, takes a new counter shard, and does not
// vote until the voters have formed a new Raft group (see docs/design/recovery.md). The command writes that history
// itself, so no permission is left that could hide a later rollback:
//
//   - If the node is later rolled back to a snapshot from before the command, its old history lacks the generations
//     that the peers have seen since.
//   - If the snapshot is from between the command and the first start, its new history lacks the generation of that
//     start.
//
// # Restoring all nodes
//
// Volume snapshots of a cluster are taken seconds apart, so all nodes but the last are stale. The operator runs
// helenus-agent recover --restored on each, which begins a new history too. A peer that has kept running since it saw a
// newer state of the node proves that the cluster was not restored, and the command then refuses. A peer that has
// restarted proves nothing.
//
//   - The voters abstain, so the operator recovers the metadata once all nodes are up (see docs/design/metadata.md).
//   - A node serves even if its commit log is older than its data. All replicas may be stale in that way, and refusing
//     reads would protect nothing. Each node records an accepted loss until a repair.
//   - Earlier repairs no longer release tombstones (see docs/design/tombstones.md). B's snapshot may record a repair
//     that reached A only after A's snapshot, and B would purge tombstones that A lacks. So the nodes commit
//     record_rollback, and purge nothing in tables that wait for repairs until they have applied it. Reads can return
//     A's deleted rows until then.
//
// Operators therefore pause repairs while they take the snapshots. Suppose that node A is snapshotted, a repair then
// delivers a tombstone to A, and nodes B and C are snapshotted afterwards. The restored A lacks the tombstone, so the
// deleted row can be read until schema changes work again. The row returns for good if B and C purged the tombstone
// before their snapshots, or while they ran without helenus-agent recover --restored.
//
// # Cost
//
// A busy node syncs two small files and sends three small messages per second. An idle node writes nothing.
//
// # What is not detected
//
//   - A clone hidden by a network partition. Nodes that have never seen the newer process keep accepting the older one.
//     If each process has another replica on its side, both can reach a quorum, and lightweight transactions and
//     counters on that node's ranges are unsafe until the partition heals. Once it heals, each process meets a peer
//     that has seen the other process, and both exit.
//   - A stale node that cannot reach any peer with newer information. It starts and serves reads at ONE from its old
//     data until it first contacts such a peer. Only the members in its old metadata count. If that lists none, any
//     peer does, and until one has connected, usually within seconds, the node serves as the cluster of one that it
//     was.
//   - The last two seconds before a crash. A snapshot taken after the last announced checkpoint looks like a power
//     failure. A clean shutdown leaves no such gap.
//   - A stale node that restarts more than 16 times while it reaches only peers without newer information.
//   - A rollback of every node to about the same time, or of a single-node cluster. No peer remembers anything newer. A
//     backup does, and stops (see agent/backup/chain).
//   - A rollback of only some directories. The history is in metadata/lineage in the first data directory. If that
//     volume is current, a rollback of another data volume shows as lost SSTables, and a rollback of the commit log as
//     lost records (see store/commitlog/FORMAT.md). The node is also accepted if the file is missing or corrupt.
//   - A Raft vote that changed no metadata, which no checkpoint covers.
package lineage
