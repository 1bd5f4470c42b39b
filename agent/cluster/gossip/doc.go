// Package gossip detects which nodes are alive, and spreads the state that each node announces about itself.
//
// Gossip is the service. It publishes immutable Snapshots, with one Endpoint per member. Liveness comes from heartbeats
// and a phi accrual failure detector, as in Cassandra. Members is a second source of probe results: memberlist in
// production, Probes in simulations.
//
// agent/coord and agent/hint ask whether a node is alive, and agent/server compares two Snapshots to send events to
// clients. Gossip never adds a member: only the metadata does (Options.Peers), and state about other nodes is ignored.
//
// The protocol is a deterministic state machine (core.go, phi.go, choose.go), which gossip.go drives once a second. See
// docs/design/gossip.md.
package gossip
