// Package clock generates a node's write timestamps and the times of its Paxos ballots.
//
// Both are microseconds since 1970. agent/query, agent/coord and agent/paxos take timestamps and ballots from a Clock;
// the store, hints and repairs take the time.
//
// Suppose that node A's clock jumps a month ahead. B and C still agree, so A uses their time, and its writes do not
// shadow those of the next month. A Clock never sets the machine's clock.
//
// # Invariant
//
// Once the clocks are corrected, a wrong time that was stored causes no lost write and brings back no deleted row,
// apart from the limitations below. This matters because one bad time server can set every clock a month ahead for a
// few seconds.
//
// # Cluster time
//
// Each node compares its clock with the clocks of up to 16 members. If more than half of the clocks agree and the
// node's own clock is more than 3 s off, the node uses the majority's time. Repairs, hints, compactions, TTLs and write
// timestamps use this cluster time.
//
// ctl status warns if a clock is off by a second or more, and the alert HelenusClockSkew watches
// helenus_clock_skew_seconds. If all clocks are wrong by the same amount, no node can detect it.
//
// # Timestamps and ballots
//
// A node has two increasing sequences, write timestamps and Paxos ballots. Each has an upper bound on disk (see
// FORMAT.md), so that it keeps increasing after a restart.
//
// A node uses one Clock for all its writes, so a later write always has a higher timestamp. It persists an upper bound
// 1.5 s ahead of the clock, which no timestamp exceeds. After a crash, the node serves clients only once its clock has
// reached that bound, so new timestamps are higher than those of all acknowledged writes. The only exception is when a
// majority of the members confirms that the old timestamps were far ahead of the real time.
//
//   - Write timestamps move backward when they are more than 30 s ahead of a time on which a majority of members agree.
//     The node's writes would otherwise shadow all other writes until the real time caught up. After its clock jumps
//     backward, a node delays writes for up to 2 s, because only the other clocks show whether the jump was a
//     correction.
//   - A cluster of one has no other clock to ask. It moves its timestamps back to its clock at a start, and when a step
//     undoes a forward jump that the process has seen, to within 30 s. After any other step back, timestamps keep
//     increasing (helenus_clock_timestamps_ahead_seconds), so that new writes win over earlier ones. If that step was a
//     correction, restart the node.
//   - Ballots never move backward, however far ahead they are, because a promise must not be forgotten. A lightweight
//     transaction (LWT) takes its write timestamps from the clock, so future ballots do not leak into the table (see
//     docs/design/conditional.md).
//   - List elements and the values of now() in one request share a timestamp, and are ordered by a count. A long list
//     would otherwise push the timestamps ahead of the clock.
//
// # The node's second
//
// A point-in-time restore selects writes by the second in which they reached a replica. A node's second is the greater
// of its cluster time and the greatest second that it has heard from a member, and messages carry it (see
// agent/network/wire/FORMAT.md). An effect therefore never has an earlier second than its cause. A second that is more
// than 10 s ahead is ignored, so one wrong clock does not spread.
//
// The second never decreases, except at a jump: cluster time has moved by more than 10 s against the monotonic clock,
// or is more than 10 s behind the second. A jump makes a gap in the commit log archive (see store/commitlog/FORMAT.md).
//
// # Repair times
//
// Suppose that a repair runs while all clocks are a month ahead. Its repair time claims that the replicas agree on the
// writes of the next month.
//
//  1. While a table has a repair time that is further ahead than the margin of an hour, it keeps all its tombstones
//     (see docs/design/tombstones.md).
//  2. Within about a second of the correction, a node commits discard_repair_times. If the time were kept, it would
//     look valid once the clock reached it. Only the metadata leader, or a node whose clock agrees with a majority, may
//     make this change.
//  3. The affected ranges fall back to an earlier repair time, and are repaired again when they become due.
//  4. The discarded time remains only as the lower bound for Paxos ballots, because replicas have deleted the rounds
//     before it.
//
// Hints and batches are judged by their epoch, so no clock affects them.
//
// # Other stored times
//
// Code that stores a time must expect to find it in the future. For example, a future time in the repair schedule does
// not delay the next repair, a logged batch from the future is replayed at once, and saved repair hashes from the
// future are not used. A correction cannot undo a deletion, so the expiry of snapshots follows a forward jump only
// after an hour.
//
// # Limitations
//
//   - Cells written while the cluster time was ahead keep their timestamps, and shadow plain writes until the real time
//     catches up. An LWT can overwrite or delete them.
//   - Writes made while a majority of clocks are behind lose to earlier writes of the same cells. So do those of a
//     cluster of one that starts with its clock behind.
//   - While clocks are ahead, data can expire early, and with "tombstone_gc = timeout" tombstones can be purged early.
//     Expired cells reappear after the correction, unless a compaction has dropped their values. A row that a repair or
//     hint replaces meanwhile can expire later in a view than in its table (see store/matview).
//   - After cluster time was wrong by more than half an hour, a replica that has missed a delete, an old Paxos round or
//     a load can bring a row back, if its tombstone looks older than gc_grace_seconds. A replica that has yet to hear
//     of a discard can also leave out the cells of an LWT, until a repair.
//   - An LWT waits while its range has a repair time that is over an hour in the future. Without a majority of the
//     metadata voters, it times out.
//   - While ballots are ahead, system.paxos keeps the last round of every partition, because no repair time is later
//     than that round's ballot.
//   - If a column is dropped while clocks are ahead, the drop gets a future timestamp. If the column is added again,
//     writes to it are rejected until the real time passes that timestamp. ALTER TABLE ... ADD warns about this; use
//     another name.
//   - A node refuses to start if its clock is more than a year behind its last gossip generation.
//   - Snapshots taken while clocks are ahead expire late. If all nodes start with their clocks ahead, snapshots expire
//     by those clocks.
package clock
