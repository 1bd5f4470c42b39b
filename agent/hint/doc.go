// Package hint implements hinted handoff: it stores writes for nodes that are down, and delivers them when those are
// back.
//
// Hints has one queue per destination, which consists of segment files and a memory buffer. A small state file holds
// the delivery positions and the rest of the durable state.
//
// agent/coord stores hints, and Store never blocks. Hints are delivered at least once. FORMAT.md describes the files.
//
// # The rules
//
//   - A write that gets no hint is recorded. If the window has passed, a limit is reached or hints are disabled, the
//     coordinator durably notes that the table on the target node needs repair. It does the same for a hint that is
//     unreadable or too old.
//   - The hint for a lightweight transaction has both the rows and the update of system.paxos, as one write. If the
//     rows are dropped as too old, so is that update, and the round stays open (see docs/design/tombstones.md).
//   - The receiver controls the flow by granting credits, so that all senders together stay within its
//     hinted_handoff_throttle.
//   - Each hint has its own result. A hint that its target rejects is kept and sent again after the hints behind it,
//     and ctl listpendinghints shows the error. Its table purges no newer tombstones meanwhile, and gets no new hints
//     for that target after max_hint_window. Hints for other tables are still delivered.
//   - A hint whose target has left, or may stop being a replica, is readdressed: it is copied to the queues of all
//     current replicas, and removed once the copies are durable. Otherwise the cutoff of a repair could make its
//     receiver drop it. The copies are exempt from the hint window and the size limits, because the hint may be the
//     only copy of its write.
//   - A leaving node replays its stored batches, and hands its hints to other nodes.
//   - If a write at ANY succeeds only because of a hint, that hint is on disk before the client gets the response. A
//     crash can lose other hints from the last second. A hint for a replica whose max_mutation_size is too low does not
//     count as a success.
package hint
