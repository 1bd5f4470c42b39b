// Package lease decides whether nodes may stop, and keeps the maintenance leases of the nodes that were allowed to
// stop.
//
// It is the only place that makes this decision: ctl rolling, ctl maintenance, disruptive commands on several nodes and
// the automation for EC2 all ask here. A leased node counts as down in all later checks. A lease never keeps a node
// from stopping.
//
// # Example
//
// Nodes A, B and C replicate a range. A patch tool wants to reboot A, and an operator starts a rolling restart that
// begins with B. Each checks that two replicas would remain, each is right, and together they take the quorum away.
// With leases, the patch tool's check commits "A is leased" to the metadata. The operator's commit fails because the
// leases have changed since its check. Its check runs again, counts A as down although A still serves, and waits.
//
// # Invariant
//
// Unless it is forced, a node gets a lease only if each of its ranges still meets the requested consistency level when
// all leased nodes are down. If the request names no level, a range needs LOCAL_QUORUM, but never more than all its
// replicas except one. One keyspace with a single replica would otherwise block all maintenance, and on EC2 nobody can
// name a lower level. A stop that erases data must leave a replica in any case.
//
// # The rules
//
//   - The check asks all members directly. Gossip would be cheaper, but shows a crashed node as up for seconds, and
//     knows nothing of hints.
//   - A replica counts only if the remaining coordinators can use it, because a node that has just started serves
//     before all others have marked it up.
//   - Only the ranges of the stopping nodes are checked, so a cluster of 300 nodes can be patched although some node is
//     always down.
//   - The check and the claim are one step. The leases are the cursor of the cluster job "maintenance" in the metadata,
//     which changes by compare-and-set. The check runs again if the leases, the replicas or the voters have changed in
//     between.
//   - A lease does not expire. The cluster cannot tell a tool that has died from a tool that is about to reboot the
//     host.
//   - A node ends its own lease only after a plain restart. Any other work may restart the node several times.
//   - An owner can take over its own leases, so that an interrupted command can resume. Nodes that are down already are
//     not checked again, because the command must be able to bring them back.
//   - A slow node counts as a replica (see agent/lifecycle/slowness). The check only warns if a quorum would depend on
//     it.
//   - The loop runs in ctl. Starting a node or patching a host takes the operator's credentials, which a node must not
//     hold.
//
// # Changes that begin during a lease
//
// A and D share no range, and both are leased. If B then leaves, the replicas A, B and C become A, C and D, and the two
// leases take the quorum away. So later changes check the leases too, as the last step before their commit.
//
//   - A movement does not begin if it would make a range's QUORUM or LOCAL_QUORUM depend on a leased node. ctl
//     decommission and ctl move then fail and name the lease, while ALTER KEYSPACE, joins and balancing runs wait.
//     Replacing or removing a dead node brings no range further from its quorum, so it never waits.
//   - New voters are chosen as if the leased nodes were down, if they would otherwise need a leased node for a
//     majority.
//
// # Cost
//
//   - Each check waits up to three seconds for all members.
//   - A node with any problem counts as absent from all its ranges, even if it has lost data of only one table.
//   - A forgotten lease causes refusals that name it, and a finding of the doctor after an hour.
//
// # Limitations
//
//   - A node can fail after a lease was granted. The check keeps maintenance from causing an outage, and reserves no
//     replica for a failure.
//   - A keyspace that gets its first table later is not checked against the leases. Later movements keep only quorums,
//     whatever the level of a lease.
//   - A resumed command needs --force to bring its node back if the metadata has no majority without that node.
//   - Hints that are rejected or paused block a lease until they are delivered or truncated. Only --force skips them,
//     and the rest of the check too.
//   - If an outage blocks the node at which a run has failed, the resumed run waits for its own lease at that node's
//     fellow replicas, and stops. It prints the command that ends the lease.
//   - A script that returns before its reboot has begun gets its lease ended too early. The same happens in a resumed
//     run, if the script of the killed run is still running.
//   - ctl rolling restart runs the --exec command once the node stops responding, which may be just before its process
//     exits.
//   - The record holds about 350 leases at once.
package lease
