// Package ec2 keeps a cluster in step with the EC2 instances that it runs on, so that instances found, join and leave
// the cluster without an operator.
//
// A Newcomer runs in "helenus-agent init --ec2", and founds the cluster or joins it. A Fleet runs in each agent. It
// vouches for newcomers, keeps the cluster's object in S3 current, and reacts to EC2's notices about its own instance.
// The decisions of both are pure functions, in decide.go.
//
// # Example
//
// The instance of node B is terminated, and its Auto Scaling group launches a successor. The successor finds B's
// detached volume, attaches it, and starts as B with a new address. Nothing is streamed. If B had kept its data on an
// instance store, the successor would replace B and stream the data instead.
//
// # Invariants
//
//   - There is never a second cluster.
//   - A node is never replaced while it may still have its data.
//   - The automation never uses a forced command. When in doubt it waits, and says why.
//
// # Founding
//
// Tags and groups show who is running now, but not whether a cluster has existed. So one S3 object, the entry (see
// FORMAT.md), records the cluster, and every write of it is conditional.
//
//  1. An instance that finds no entry writes a claim, and the winner founds the cluster.
//  2. The leader makes the entry open, by adding the cluster's ID, a join token and the members' addresses.
//  3. The founder serves no client until the entry is open. If it is terminated before that, another instance can take
//     over the claim, because nothing was acknowledged.
//  4. An open entry never becomes a claim again. If all instances and volumes are lost, new instances wait, because an
//     empty cluster would look like lost data to applications.
//
// # Joining
//
// Instances use the ordinary join protocol with a standing token, which neither expires nor is used up (see
// agent/security/ca). It is in the entry, which only the nodes' IAM role can read. The token alone admits nobody. The
// member asks AWS, and requires that
//
//   - the instance that the caller names is running in the member's own account;
//   - the connection comes from that instance's address;
//   - the instance and its Auto Scaling group have the tag helenus:cluster=NAME;
//   - the instance has never joined before.
//
// # Volumes
//
// With --volume, a node's directories, including its key, are on an EBS volume that outlives the instance. The volume
// is tagged with the node's host ID, and never serves another node. The entry lists the hosts whose volumes are in use.
// A new instance takes the first of these steps that applies:
//
//  1. If a node's volume is attached to it already, it continues with that volume.
//  2. If a listed host has a detached volume in its zone, it attaches that volume. To the cluster, the node has
//     restarted with a new address.
//  3. It founds or joins the cluster, with a key on its root volume. Only when it has been admitted does it create a
//     volume, and move the key there. It deletes the first copy of the key once the second is durable, and before the
//     node starts.
//
// EBS attaches a volume to one instance at a time, so the attachment is the lock, and step 2 needs no member to be up.
// Nodes therefore return even after all instances were terminated.
//
// Only step 3 formats, and only a blank volume that it has created, because a corrupt file system can look blank too. A
// volume that was made from a snapshot is ignored, because it is stale (see agent/cluster/lineage). Nodes may not
// delete volumes, and Terraform does not own them, because it cannot know which node a smaller group has
// decommissioned.
//
// # Replacing
//
// The leader asks EC2 about nodes that are down, and records a termination in the metadata, because EC2 lists it for
// only about an hour. Only the state "terminated" counts. An instance that is stopped, unreachable or not listed may
// come back with its data.
//
// A member decides a newcomer's place in the compare-and-set that registers its key, so two newcomers cannot get the
// same place.
//
//  1. If a member of the same zone is terminated and down, the newcomer replaces it, unless that member has a volume
//     with its data.
//  2. Otherwise, if its group has fewer nodes than its desired size, the newcomer joins as an additional node.
//  3. Otherwise it waits, because a group often launches a successor before the predecessor is terminated.
//
// The replacement is that of join --replace, with all its checks, so it joins a running movement (see
// docs/design/movement.md). If a joining node stays down for ten minutes, the leader aborts the movement and resumes
// the other joins. It never resumes a join that an operator has aborted.
//
// # Notices
//
// Each node polls the instance metadata service every five seconds. A lifecycle hook makes its group wait before a
// termination. The groups never rebalance zones, refresh instances, or scale on alarms or schedules, and instances have
// no maximum lifetime.
//
//   - After the notice of a spot interruption, the node drains. It first waits up to a minute if hints are pending, or
//     if the voters need this node for a majority.
//   - Two minutes before a scheduled event, the node drains if it gets a maintenance lease (see agent/lifecycle/lease).
//   - If the group terminates the instance and has more nodes than its desired size, the node decommissions, and then
//     completes the hook.
//   - If the group terminates the instance for another reason, the node waits for the successor and for a lease,
//     drains, and completes the hook.
//   - If the hook has timed out and the group retains the instance, the node keeps serving, because no termination
//     would follow a drain. If the node had already drained, it restarts. A node whose group has shrunk is still
//     decommissioned.
//
// A compare-and-set in the metadata lets only one node at a time complete its hook. The node may never return, so it
// gets its lease only if it has delivered its hints and is not the only voter.
//
// A dead node cannot complete its hook. The leader does that after ten minutes, if the node has a volume or has no data
// yet. A node whose data is on an instance store is left to an operator, because the termination would erase a replica
// that may be needed. A group also runs the hook for an instance that was terminated through EC2, and the leader
// completes that within two minutes.
//
// # Limitations
//
//   - The code has been tested against emulators, not against AWS.
//   - An operator is needed if a majority of the voters is lost, or if a terminated node had the only replica of some
//     data. Without that majority there is no leader, so dead hosts are retained.
//   - If a joining node is not replaced within ten minutes, the nodes that join with it copy their data again. That
//     always happens when its host fails, because its instance is terminated only after ten minutes.
//   - After a minute, a spot notice drains a node whatever the state of the others.
//   - If the entry is deleted, the leader writes it again, and no instance founds a cluster meanwhile. That protection
//     fails while all agents or instances are stopped.
//   - If a group shrinks without its hook, the terminated node stays a member until ctl removenode, or until the group
//     grows again.
//   - All nodes need ec2_bucket, because any of them may become the leader. The cluster must be in one account, and use
//     IPv4.
package ec2
