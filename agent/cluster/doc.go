// Package cluster assembles what makes a process a member of a cluster: the metadata that all nodes agree on, and each
// node's own view of which others are up.
//
// # Packages
//
//   - metalog replicates and stores the metadata log, with Raft among a few voters. internal/meta defines its content.
//   - catalog applies that metadata to the store, and publishes what it has applied.
//   - gossip detects failures, and spreads what each node announces about itself, such as its load.
//   - members combines the metadata and gossip into one directory of nodes.
//   - lineage detects and stops processes that run on cloned or rolled-back data.
//   - snitch finds this node's datacenter and rack, and ranks replicas by latency.
//   - ec2 founds, joins, replaces and retires nodes on EC2 without an operator.
//
// # Startup
//
// Configure checks the configuration and writes nothing. Open loads the metadata, and asks the other members whether
// this node's data is current. The agent then opens the store, which needs the schema. Connect begins a new generation
// and creates gossip and the wire. Nothing is served before the Tasks run.
//
// # The life of a change
//
// A change of the schema, the ring or the roles is a meta.Change. Catalog.Commit passes it to the leader, which appends
// it to the log; meta.Apply then gives every node the same new State, with the next epoch. Other nodes learn of that
// epoch from gossip or from a request that carries it, and fetch it. On each node the catalog updates the store's
// schema, notifies its observers, and only then publishes the State.
//
// # Invariants
//
//   - There are two views of the metadata. Member.Log has the newest, and Member.Applied the newest that the store has
//     applied. Whatever reads or writes rows must use Applied.
//   - A State is immutable, and epochs only grow.
//   - Gossip only reports liveness; it never changes the ring. A decision to do without a node's data uses
//     members.Directory.Dead, which also contacts the node.
//
// # Locks
//
// Readers of either view take no lock. The catalog holds its lock while it calls the store and its observers, so these
// must not commit a change. The callbacks of metalog and gossip must not block.
package cluster
