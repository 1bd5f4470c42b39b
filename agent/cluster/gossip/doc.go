// Package gossip detects which nodes are alive, and spreads the state that each node announces about itself.
//
// Gossip is the service. It publishes immutable Snapshots, with one Endpoint per member. Liveness comes from heartbeats
// and a phi accrual failure detector, as in Cassandra. Members is a second source of probe results: memberlist in
// production, Probes in simulations.
//
// agent/coord and agent/hint ask whether a node is alive, and agent/server compares two Snapshots to send events to
// clients. Gossip never adds a member: only the metadata does (Options.Peers), and state about other nodes is ignored.
//
// The protocol is a deterministic state machine (core.go, phi.go, choose.go), which gossip.go drives once a second.
//
// # Invariant
//
// Gossip makes no decisions; the metadata log does (see docs/design/metadata.md). Gossip carries only liveness and
// information that may be out of date: load, release version, and whether a node serves clients.
//
// For example, if node C is killed, its heartbeats stop, so each peer marks it down and stores hints for it. C still
// owns its tokens, because only the metadata can change that.
//
// # The rules
//
// Each node exchanges state with three others per second (SYN, ACK, ACK2, as in Cassandra). The memberlist library
// probes members over the same port, and broadcasts a single value: the newest metadata epoch. Its broadcasts are too
// slow for per-node state.
//
//   - A node is marked up when a heartbeat arrives directly from it, or when two newer heartbeats arrive through other
//     nodes at the node's usual heartbeat rate. Old gossip about a dead node therefore cannot revive it.
//   - A node is marked down when its heartbeats stop and the failure detector's suspicion level, phi, exceeds
//     phi_convict_threshold. If memberlist's probes also fail, half of that threshold is enough. Failed probes alone
//     never mark a node down.
//   - A node's own state always wins. Gossip state with a higher generation, which is normally the node's start time,
//     replaces older state. If a peer reports a higher generation for a node than the node itself has, the node raises
//     its generation above that value.
//   - A node announces an epoch only if it has that epoch's metadata, so a bogus epoch travels at most one hop. A node
//     that is behind fetches the metadata from the node that announced the epoch.
//   - memberlist's traffic is encrypted with the cluster's managed gossip key, or with the one in gossip_key_file (see
//     agent/security/ca). A node with internode TLS and no key does not run memberlist, and probes over TLS instead.
package gossip
