// Package hint implements hinted handoff: it stores writes for nodes that are down, and delivers them when those are
// back.
//
// Hints has one queue per destination, which consists of segment files and a memory buffer. A small state file holds
// the delivery positions and the rest of the durable state. The receiver controls the flow by granting credits.
//
// agent/coord stores hints, and Store never blocks. If a hint cannot be stored or read, or has become too old, the
// package records that the node needs a repair of those tables.
//
// Hints are delivered at least once, and each has its own result: one that
// its node rejects stays where it is, and is sent again after those behind it. Hints for a node that has left, or whose
// ranges have moved, are readdressed to the current replicas. See docs/design/writes.md and docs/format/hints.md.
package hint
