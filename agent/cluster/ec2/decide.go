package ec2

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"helenus"
	"helenus/cloud"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// candidate is an instance that EC2 has vouched for.
type candidate struct {
	cloud.Machine
	region  string
	group   cloud.Group
	volumes []cloud.Volume // of the cluster's nodes in its region
}

// verify checks that a caller is the running instance that it claims to be, and that the instance is meant for this
// cluster. listed and groups are what AWS returns to this cluster's role, so they have nothing of other accounts.
func verify(
	cluster string, claimed meta.Instance, from netip.Addr, listed []cloud.Machine, groups []cloud.Group,
) (candidate, error) {
	at := slices.IndexFunc(listed, func(m cloud.Machine) bool { return m.ID == claimed.ID })
	if at < 0 {
		return candidate{}, fmt.Errorf("EC2 does not list instance %s in this account in %s", claimed.ID,
			claimed.Region)
	}
	c := candidate{Machine: listed[at], region: claimed.Region, group: groupOf(groups, claimed.ID)}
	switch {
	case c.State != cloud.Running:
		return c, fmt.Errorf("instance %s is %s", c.ID, c.State)
	case from != c.Private && from != c.Public:
		return c, fmt.Errorf("the request came from %s, which is not an address of instance %s; nodes must reach "+
			"each other without NAT", from, c.ID)
	case c.Cluster != cluster:
		return c, fmt.Errorf("instance %s does not have the tag %s=%s", c.ID, cloud.ClusterTag, cluster)
	case c.group.Name == "":
		return c, fmt.Errorf("instance %s is not in an Auto Scaling group with the tag %s=%s", c.ID, cloud.ClusterTag,
			cluster)
	}
	return c, nil
}

// place decides how a candidate joins. It returns the member to replace, or zero for an additional node. An error means
// that the candidate cannot join now. Package movement decides when a replacement may copy its data.
func place(state *meta.State, s *meta.Security, c candidate, alive func(helenus.HostID) bool) (helenus.HostID, error) {
	var none helenus.HostID
	if slices.ContainsFunc(s.Nodes, func(k meta.NodeKey) bool { return k.Instance.ID == c.ID }) ||
		slices.ContainsFunc(s.Revoked, func(r meta.Revocation) bool { return r.Instance == c.ID }) {
		return none, fmt.Errorf("instance %s has joined before; terminate it, so that a new one takes its place", c.ID)
	}

	reserved := beingReplaced(state, s)
	var lost *meta.Node
	var kept cloud.Volume // of a terminated member
	for _, n := range state.Nodes {
		k := s.Node(n.HostID)
		if k == nil || !k.Instance.Terminated || reserved[n.HostID] ||
			k.Instance.Region != c.region || k.Instance.Zone != c.Zone {
			continue
		}
		if v := volumeOf(c.volumes, n.HostID); v.ID != "" && holdsData(state, n.HostID) {
			kept = v
			continue
		}
		// EC2 reuses addresses, and a node can have a member's address only if it replaces that member.
		if lost == nil || n.Listen.Addr() == c.Private {
			lost = n
		}
	}

	switch {
	case lost == nil && kept.ID != "":
		return none, fmt.Errorf("member %s is terminated, but its data is on volume %s, which an instance with "+
			"--volume takes over; to replace the node instead, delete the volume", kept.Host, kept.ID)
	case lost == nil:
	case alive(lost.HostID):
		return none, fmt.Errorf("member %s is still up, although EC2 reports its instance as terminated", lost.HostID)
	default:
		return lost.HostID, nil
	}

	// A group launches an instance's successor before it terminates the instance. The successor must wait for the
	// termination, because joining as an additional node would leave the predecessor's place permanently empty.
	if nodes := count(state, s, c.region, c.group.Name,
		func(k meta.NodeKey) bool { return !reserved[k.Host] }); nodes >= c.group.Desired {
		return none, fmt.Errorf("group %s already has %d of %d nodes, and EC2 has not confirmed that one in %s is "+
			"terminated; if a member is lost for good, terminate its instance or use `ctl removenode`", c.group.Name,
			nodes, c.group.Desired, c.Zone)
	}
	return none, nil
}

// beingReplaced returns the members whose replacement has been admitted or has started.
func beingReplaced(state *meta.State, s *meta.Security) map[helenus.HostID]bool {
	out := map[helenus.HostID]bool{}
	for _, k := range s.Nodes {
		if state.Node(k.Replaces) != nil {
			out[k.Replaces] = true
		}
	}
	for _, n := range state.Nodes {
		if state.Node(n.Replaces) != nil {
			out[n.Replaces] = true // by an operator
		}
	}
	return out
}

// holdsData reports whether a host is a member that reads may depend on.
func holdsData(s *meta.State, host helenus.HostID) bool {
	n := s.Node(host)
	copied := s.Movement != nil && s.Movement.Phase != meta.Copying && s.Movement.Changes(host)
	return n != nil && (n.State != ring.Joining || copied)
}

// resumable returns the host IDs of the members that may continue on another instance.
func resumable(s *meta.State) (hosts []string) {
	replaced := beingReplaced(s, s.Security)
	for _, n := range s.Nodes {
		if holdsData(s, n.HostID) && !replaced[n.HostID] {
			hosts = append(hosts, n.HostID.String())
		}
	}
	return hosts
}

// inherit returns the volume whose node an instance must run, or the zero Volume. hosts is the result of resumable.
func inherit(self cloud.Identity, volumes []cloud.Volume, hosts []string) (free cloud.Volume) {
	for _, v := range volumes {
		if v.Instance == self.ID {
			return v
		}
		if v.Instance == "" && v.Zone == self.Zone && slices.Contains(hosts, v.Host) {
			free = v
		}
	}
	return free
}

// unused returns the IDs of the detached volumes of former nodes. Operators delete those, so it is not enough that s
// does not know a host: s may be outdated.
func unused(s *meta.State, volumes []cloud.Volume) (ids []string) {
	if s.Security == nil {
		return nil
	}
	for _, r := range s.Security.Revoked {
		if v := volumeOf(volumes, r.Host); v.ID != "" && v.Instance == "" {
			ids = append(ids, v.ID)
		}
	}
	return ids
}

// contactsPerRack keeps the DNS response small, and its writers within Route 53's limit on requests.
const contactsPerRack = 3

// contacts returns the addresses that the contact name of a datacenter should have.
func contacts(s *meta.State, datacenter helenus.Datacenter) (out []netip.Addr) {
	listed := map[helenus.Rack]int{}
	for _, n := range s.Nodes {
		k := s.Security.Node(n.HostID)
		serves := n.State != ring.Joining && k != nil && !k.Instance.Terminated
		if serves && n.Datacenter == datacenter && listed[n.Rack] < contactsPerRack {
			listed[n.Rack]++
			out = append(out, n.Native.Addr())
		}
	}
	return out
}

// count returns how many of a group's nodes match. That includes nodes that are admitted but have not started yet.
func count(state *meta.State, s *meta.Security, region, group string, match func(meta.NodeKey) bool) (n int) {
	for _, k := range s.Nodes {
		if k.Instance.Region == region && k.Instance.Group == group && !slices.Contains(state.Departing, k.Host) &&
			match(k) {
			n++
		}
	}
	return n
}

// abandoned returns the change that gives up on a terminated node, or nil if there is none. It covers only the nodes
// that would wait forever if their group has shrunk, since no replacement then comes: one that has not begun to join,
// and one that is leaving. survives reports whether a node is up or will return.
func abandoned(s *meta.State, survives func(helenus.HostID) bool) meta.Change {
	for _, n := range s.Nodes {
		switch k := s.Security.Node(n.HostID); {
		case k == nil || !k.Instance.Terminated || survives(n.HostID):
		case s.WaitsToJoin(n.HostID):
			return meta.Withdraw{Host: n.HostID}
		case n.State == ring.Leaving && s.Movement != nil && s.Movement.NeedsDonor(n.HostID):
			return meta.ReleaseDonors{Movement: s.Movement.CopyEpoch(), Hosts: []helenus.HostID{n.HostID}}
		}
	}
	return nil
}

// mayResume reports whether the leader may let a paused node join again.
func mayResume(s *meta.State, n *meta.Node) bool {
	if k := s.Security.Node(n.HostID); !n.Interrupted || k == nil || k.Instance.ID == "" {
		return false
	}
	if s.Replaced(n) == nil {
		return true
	}
	// A replacement is also paused because its member has come back, which must then not be replaced.
	replaced := s.Security.Node(n.Replaces)
	return replaced != nil && replaced.Instance.Terminated
}

// exit is how a node goes when its group terminates its instance.
type exit int

const (
	atOnce         exit = iota + 1 // it has no data
	byAbort                        // it is copying data, and the group has shrunk
	byDrain                        // the next instance takes its volume, or replaces it
	byDecommission                 // the group has shrunk
)

// retire decides what a node does when its group wants to terminate it. retiring is progress.Retiring. An error means
// that the node must delay its termination. Whether the other nodes can spare it is not decided here; see Node.Lease.
func retire(s *meta.State, self, retiring helenus.HostID, region string, group cloud.Group) (exit, error) {
	// place never lets a group have more nodes than its desired size, so a surplus means that the size was lowered.
	hasShrunk := count(s, s.Security, region, group.Name,
		func(k meta.NodeKey) bool { return !k.Instance.Terminated }) > group.Desired
	isMoving := s.Movement != nil && s.Movement.Changes(self)
	switch {
	case !holdsData(s, self) && isMoving && hasShrunk:
		// No replacement will come, and writes would wait for this node until the leader gives up on it.
		return byAbort, nil
	case !holdsData(s, self):
		return atOnce, nil
	case retiring != self && s.Node(retiring) != nil:
		return 0, fmt.Errorf("member %s has not left or been replaced yet", retiring)
	case s.Movement != nil:
		return 0, errors.New("data is being moved")
	case !hasShrunk && len(group.InService) < group.Desired:
		// A launch can fail for days, for lack of capacity or quota. The cluster would be one node short meanwhile.
		return 0, fmt.Errorf("its successor has not been launched; if that lasts, run: aws autoscaling "+
			"describe-scaling-activities --region %s --auto-scaling-group-name %s", region, group.Name)
	case !hasShrunk:
		return byDrain, nil
	}
	// Pending cleanups are no reason to wait here. A balancing run puts them off until the decommission requests them.
	if _, err := meta.Apply(s.AfterMovement(), meta.BeginMovement{Leaving: []helenus.HostID{self}}); err != nil {
		return 0, fmt.Errorf("the group's desired size was lowered, but this node cannot leave: %w", err)
	}
	return byDecommission, nil
}

// expendable reports whether the leader may complete the lifecycle hook of an instance, because its termination loses
// no data that the cluster needs. dead lists the members that cannot complete their own hooks.
func expendable(s *meta.State, instance string, dead []helenus.HostID, volumes []cloud.Volume) bool {
	// An instance can have both a current key and a revoked one; see tracker.recordSelf.
	at := slices.IndexFunc(s.Security.Nodes, func(k meta.NodeKey) bool { return k.Instance.ID == instance })
	if at < 0 {
		return slices.ContainsFunc(s.Security.Revoked, func(r meta.Revocation) bool { return r.Instance == instance })
	}
	host := s.Security.Nodes[at].Host
	return slices.Contains(dead, host) && (!holdsData(s, host) || volumeOf(volumes, host).ID != "")
}

const (
	// eventLead is how long before a scheduled event the node drains.
	eventLead = 2 * time.Minute
	// eventPatience is how long a drained node waits for the event. EC2 names only its earliest start, and some events
	// never stop the instance.
	eventPatience = 15 * time.Minute
)

// drainReason returns why a node should be drained now, or "". started is when its process started.
func drainReason(n cloud.Notices, started, now time.Time) string {
	if n.Spot {
		return "spot interruption"
	}
	for _, e := range n.Events {
		if e.Code == "system-maintenance" { // work on the network or power supply, which may not affect the instance
			continue
		}
		// An event stays listed for a while after it has rebooted the instance.
		if since := now.Sub(e.NotBefore); started.Before(e.NotBefore) && since >= -eventLead && since < eventPatience {
			return "scheduled event " + e.Code
		}
	}
	return ""
}
