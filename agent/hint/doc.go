// Package hint implements hinted handoff: it stores writes for nodes that are down, and delivers them when those are
// back.
//
// Hints has one queue per destination, which consists of segment files and a memory buffer. A small state file holds
// the delivery positions and the rest of the durable state. The receiver controls the flow by granting credits.
//
// agent/coord stores hints, and Store never blocks. If a hint cannot be stored or delivered, the package records that
// the node needs a repair of those tables. Hints are delivered in order and at least once. Those for a node that has
// left, or whose ranges have moved, are forwarded to the current replicas. See docs/format/hints.md.
package hint
