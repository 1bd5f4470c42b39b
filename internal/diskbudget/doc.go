// Package diskbudget has the rules by which a node divides its disk, as pure functions of plain values. Package store
// measures its volumes and carries the decisions out, and ctl size plans with the same rules.
//
// A Space is a measurement of one volume, with the Headroom that the volume keeps free. State says how full the node
// is, Space.SpareBytesFor how much a write may add, and Fits whether a compaction may go on.
//
// All sizes are in bytes. store/garbage has the budget for garbage.
//
// # The headroom
//
// Every way out of a full disk needs some space: a join flushes its sources, a cleanup rewrites SSTables, and a DELETE
// is a write. So a node stops adding data while it still has that space. Each data volume has one line for this, the
// headroom.
//
// For example, node A has 940 GiB of data on a volume of 1,000 GiB, and 51 GiB are free. That is its headroom, so it
// refuses inserts. A client deletes half of the rows, which writes up to 23 GiB of tombstones into the headroom. Ten
// seconds after the first ones, A flushes them, and starts to reclaim the deleted rows shard by shard (see
// store/garbage). It accepts inserts again once 12 GiB are free outside the headroom.
//
// The headroom has four parts:
//
//   - for flushes, what the memtables hold now;
//   - for the commit log, if it is on the volume, its growth up to commitlog_total_space and three segments;
//   - for compaction, four shards of the table whose shards are largest;
//   - for deletes, 5% of the node's data.
//
// The parts for the commit log and for compaction are limited by the size of the data. Nothing depends on the size of
// the volume, so a lab works on a nearly full laptop. With several data volumes, new SSTables go to the one with most
// space, and the node is full when all are.
//
// # Who may use the headroom
//
//   - Inserts, updates, hints, loads, restores, incoming streams, index builds, and the output of pinned inputs (see
//     store/garbage) may use nothing of it.
//   - Read repair, serial reads, and the commits of decided Paxos rounds may use the first half of the part for
//     deletes. That is the share of reads.
//   - Healing and ctl recover, which replace old data slice by slice, may use the part for compaction, while the share
//     of reads lasts.
//   - The copy of a replacement may use the part for deletes and half of the part for compaction. The other half is
//     enough for one step at a time. So may any movement that gives a node at most 0.5% of its data; see IsSliver. The
//     rows that such a copy applies as writes, for views or for Paxos, have the same right.
//   - Deletes may use as much, and the part for the commit log except for three segments.
//   - Flushes, compaction, cleanup, outgoing streams, metadata changes, DROP and TRUNCATE may use all free space.
//
// While the node is full, background compactions share the part for compaction, so that several of them cannot take the
// space for deletes. Only a step of reclaiming that runs alone may be larger. A strategy's merge counts with all its
// inputs, because it would keep them from being reclaimed for hours. So a large merge is cancelled when the node
// becomes full, keeps its completed steps, and begins again when writes resume. Small merges, expired SSTables and the
// compactions that an operator requests do not wait.
//
// The output of a running compaction step counts as free, because its inputs are about to be deleted. After the step,
// so do the inputs that a read or another step still uses, unless they are pinned. The commit log that waits for a
// backup or a changefeed counts as free too, and is dropped only when flushes or compactions need its space.
//
// A replica recognizes a delete by its contents, so it also accepts one as a hint, in a logged batch, or from a repair.
// A batch that also inserts is no delete. A Paxos proposal and the update of a view carry their priority, because they
// can contain rows although their statement only deletes.
//
// A replica that was down during a DELETE returns full, and its coordinators may have had no space for hints. So when
// it refuses the rows of a repair, the session sends it the deletes among them, goes on, and fails at its end. The next
// session finds the space that they have freed.
//
// # Admission
//
// Each write subtracts twice its size from the spare space, for the commit log and the flush. The volumes are measured
// again every second, and as soon as a quarter of that space is taken. Writes resume when a quarter of the part for
// deletes is free outside the headroom, so the node does not flap. Near the headroom, memtables and the commit log are
// flushed early, and any garbage is over its budget.
//
// A refusal is an ordinary failure of a replica, so the rules of Paxos and of purging do not change. The leader of a
// counter update that refuses has done nothing, so another replica of its datacenter takes its place. The coordinator
// stores a hint. If its own disk is full too, it marks the replica as needing an early repair instead. The client gets
// a WriteFailure whose message has DISK_FULL from and the node. Its reason code is UNKNOWN, because some drivers cannot
// decode others. A lightweight transaction reports an unknown outcome with the same text.
//
// Plans count garbage as free. A node with 50% of needed data may be 75% full, and still has space for another 30%. So
// the checks before a movement, a balancing run or a restore add the garbage that the node would reclaim for a stream
// (Store.ReclaimableBytes). They leave out what a snapshot pins.
//
// # Receiving data
//
// The checks before a movement, its dry run and its streams use one estimate. Each source adds up the share that the
// ranges have in its SSTables, by their indexes. The bytes on the wire are no measure of that, because they include
// whole blocks at both ends of each range. Only a movement that an operator can postpone needs a margin; a join, a
// replacement and the removal of a dead node do not.
//
// A stream that does not fit yet makes the node free what it can: all garbage, the spare files of the commit log, the
// part of the reserve that is for flushes, and the memtables if they are large enough to matter. If it fits once the
// garbage is gone, it goes on meanwhile in units of at most half the spare space. The rows that the node already has in
// the stream's ranges count as garbage for this, because the stream brings them again.
//
// Suppose that A, B and C are full, and that C dies. No node can join until C is replaced, and its replacement on an
// equal disk ends up with a little more than C had: the rows that only A or only B has accepted. So it may use most of
// its headroom, and comes up full. Meanwhile it refuses the writes that would take the space for the rest of its copy.
// What is left may hold only some of the tombstones of a large DELETE. They free space for the others, which arrive as
// hints or by a repair.
//
// # Reads
//
// Disks never fill at the same moment. Suppose that C has refused row 1 and A row 2, and that neither has space left
// for read repairs. A QUORUM read from A and C cannot repair them, so the coordinator repeats it on all live replicas.
// It finds row 1 on A and B, and row 2 on B and C. Each row, with its tombstones, is on a quorum, so no later read can
// return less, and the read succeeds without a repair.
//
// If only B has row 3, whose write has failed, a read that meets that row fails. Returning it would break monotonicity.
//
// # When another program fills the volume
//
// Each volume has a reserve file of 64 MiB (vfs.Reserve). When a small, essential write finds no space, such as a write
// of the metadata or the marker of a DROP, the node shrinks the file by the amount needed. If the file were deleted at
// once, whatever filled the disk would take that space too. The store rejects all writes until the reserve is refilled.
//
// The file in the first data directory also grows with the memtables. When the volume runs short, the node releases
// that part and flushes into it, so that it can still stream its data out. A program that keeps writing may take the
// space first.
//
// Repeated restarts can use the reserve up, and on ext4 a root process can take it unless you have run tune2fs -m 0
// DEVICE. The node then needs 32 MiB to start.
//
// Nothing that starts the node or frees space depends on a flush. Replay keeps its rows in memory if it cannot flush
// them, and DROP and TRUNCATE then take a snapshot of only the table's SSTables.
//
// # Limitations
//
//   - Deleting rows that are hardly larger than their tombstones frees little before gc_grace_seconds have passed, and
//     can use up the part for deletes. Partition and range deletions avoid that.
//   - Once the share of reads is used up, a serial read fails if it must write: to repair a row, or to settle a refused
//     transaction. A read at EACH_QUORUM or ALL has no further replicas to ask.
//   - A refused write may have reached a minority of the replicas. Once the share of reads is used up, a QUORUM scan
//     that meets that row fails too.
//   - The sources of a movement go on taking writes after the check. A movement that barely fits may wait for space; ctl
//     status then names the node.
//   - The doctor's figures for moving data are low estimates, and not a plan's. With one token per node, data passes
//     only between neighbors, so a run among full nodes may free less, and have to be repeated.
//   - A node that joins within minutes of a large load may be given very few ranges. ctl balance run corrects that.
//   - A full node refuses the rows of a repair, so its ranges purge no further tombstones until it has space.
//   - An ALTER TABLE to larger SSTables, as with unified compaction, raises the headroom. A full node may then refuse
//     deletes too, until the change is undone.
//   - A flush in progress counts twice. So if the memtables take much of the free space, a load that outruns the
//     flushes is refused early, for a few seconds.
//   - If a replacement only just fits, and its commit log is on another volume, it has no space for tombstones. Only a
//     join or a larger volume then relieves it.
//   - The base backup of a full node may not fit on equal machines. ctl backup status warns of that.
//   - A volume that holds only the commit log has no headroom. It needs twice commitlog_total_space.
//   - Cassandra's disk guardrail is separate, and off by default. As in Cassandra, it counts garbage, and refuses
//     deletes too.
package diskbudget
