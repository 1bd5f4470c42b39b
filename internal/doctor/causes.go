package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
)

// This file finds the nodes that cause failing and slow requests.

// blame returns the nodes that are the likely cause of some suffering, most of which is of one kind, and advice that
// names them.
func (c *Cluster) blame(s *suffering, kind report.FailureKind) (names []string, advice string) {
	if kind == report.TombstonesFailure {
		return nil, ""
	}

	// A restart that has passed must not hide an overload or a bug that goes on. But after a long stall, a coordinator
	// rejects the requests that have waited for it as overloaded.
	isOverload := kind == report.OverloadedFailure && !c.hasStalled(largestFirst(s.byNode)[0])
	names, advice = c.suspects()
	if names != nil || isOverload || kind == report.ServerFailure {
		return names, advice
	}
	return c.formerSuspects()
}

func (c *Cluster) hasStalled(name string) bool {
	return slices.ContainsFunc(c.responding(), func(n *Node) bool { return n.Name() == name && n.hadLongStall() })
}

// hadLongStall reports whether the node has recently stalled for long enough to make a request slow.
func (n *Node) hadLongStall() bool {
	return n.Host.Stalls != nil && n.Host.Stalls.AgeMillis < 1000*outageSeconds
}

// suspects returns the nodes that would explain failing or slow requests, and advice that names them.
func (c *Cluster) suspects() (names []string, advice string) {
	// Blaming all others would hide the one node that is cut off.
	// Gossip about a node that stalls shows that the network works, although the node may not have responded.
	reached := c.responding()
	hearsOthers := slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Error != "" && n.stalls() })
	if len(reached) == 1 && len(c.Nodes) > 2 && !hearsOthers {
		name := reached[0].Name()
		return []string{name}, "The likely cause: " + name + " reaches no other node. If ctl status on another node " +
			"responds, fix the network of " + name + ". Otherwise start the other nodes."
	}

	var causes, remedies []string
	timesOut := c.timingOut()
	for i := range c.Nodes {
		n := &c.Nodes[i]
		cause := c.impairment(n)
		switch {
		case n.stalls(): // slowNodes leaves the node to this finding
			cause = "stalls again and again"
			remedies = append(remedies, slowNodeFixes[report.SlowProcess])
		case cause != "":
			remedies = append(remedies, "Follow the finding about that first.")
		case timesOut[n.HostID]:
			cause = "lets requests of its peers time out"
		default:
			continue
		}
		names = append(names, n.Name())
		causes = append(causes, n.Name()+" "+cause)
	}
	if len(causes) == 0 {
		return nil, ""
	}

	slices.Sort(remedies)
	remedy := cmp.Or(strings.Join(slices.Compact(remedies), " "), "On those nodes: vmstat 1, iostat -x 5, dmesg and "+
		"ctl profileload. Look for a process that is paused or swapped out, a slow disk, and hot partitions.")
	return names, "The likely cause: " + list(causes) + ". " + remedy
}

// A node's requests to a peer count as timing out from this share, and say nothing if they are fewer than this.
const (
	peerTimeoutShareMin = 0.05
	peerRequestsMin     = 10
)

// testimony is what the peers of a node report about their requests to it.
type testimony struct {
	accusers, defenders int
	timeouts            int64
}

// testimonies returns the testimony about each node, by host ID. It leaves out what suspects say, and what is said
// about them.
func (c *Cluster) testimonies(isSuspect map[string]bool) map[string]testimony {
	out := map[string]testimony{}
	for _, n := range c.responding() {
		for _, p := range n.Peers {
			requests := p.Responses + p.Timeouts
			if isSuspect[n.HostID] || isSuspect[p.HostID] || requests < peerRequestsMin {
				continue
			}

			t := out[p.HostID]
			if float64(p.Timeouts) >= peerTimeoutShareMin*float64(requests) {
				t.accusers++
				t.timeouts += p.Timeouts
			} else {
				t.defenders++
			}
			out[p.HostID] = t
		}
	}
	return out
}

// timingOut returns the host IDs of the nodes at which the requests of most peers time out. Unlike slow-node, it finds
// several nodes that stall together. Such a node may have timeouts with all its peers, so the worst one is taken first,
// and is no longer believed.
func (c *Cluster) timingOut() map[string]bool {
	isSuspect := map[string]bool{}
	for _, n := range c.responding() {
		isSuspect[n.HostID] = n.stalls()
	}

	for {
		about := c.testimonies(isSuspect)
		timeouts := map[string]int64{}
		for id, t := range about {
			if t.accusers > t.defenders {
				timeouts[id] = t.timeouts
			}
		}

		switch {
		case len(about) == 0: // no two nodes work well together, so the cause is not a node
			return nil
		case len(timeouts) == 0:
			return isSuspect
		}
		isSuspect[largestFirst(timeouts)[0]] = true
	}
}

// impairment says why a node serves its ranges badly or not at all. It returns "" for a healthy node.
func (c *Cluster) impairment(n *Node) string {
	switch {
	case c.outagesOf(n).crashes >= crashLoopMin:
		return "crashes again and again"
	case n.Error != "":
		return "does not respond"
	case n.halted():
		return "is " + strings.ToLower(string(n.Host.Mode))
	case n.diskHung():
		return "has a hung disk"
	case n.Host.Shortage != nil:
		return "has a full disk"
	case n.Trouble != "":
		return "reports trouble"
	case len(n.Slow) > 0:
		return "is slow"
	case slices.ContainsFunc(c.Nodes, func(other Node) bool { return slices.Contains(other.SeesDown, n.HostID) }):
		return "is considered down by other nodes"
	}
	return ""
}

// formerSuspects is like suspects for nodes that have recovered. Requests are reported for up to two minutes after they
// have suffered, and the finding would otherwise lose its cause, and advise the operator to add nodes.
func (c *Cluster) formerSuspects() (names []string, advice string) {
	var causes []string
	for _, n := range c.responding() {
		if cause := c.formerImpairment(n); cause != "" {
			names = append(names, n.Name())
			causes = append(causes, n.Name()+" "+cause)
		}
	}
	if len(causes) == 0 {
		return nil, ""
	}
	return names, "The likely cause: " + list(causes) + ". Unless that happens again, this finding clears within " +
		"two minutes. To find out why, on those nodes: journalctl -u helenus, and dmesg."
}

// outageSeconds is the period that a report.Outage covers.
const outageSeconds = 120

// formerImpairment says how a node was out of service in the last two minutes. It returns "" if it was not.
func (c *Cluster) formerImpairment(n *Node) string {
	seen := c.outagesOf(n)
	// A node that was cut off has seen all others down, so one witness is not enough. But nodes that have restarted
	// together remember nothing of each other, and their uptime confirms what the remaining ones say.
	hasRestarted := n.Host.UptimeSeconds < outageSeconds && seen.downWitnesses > 0
	mostAgree := 2*seen.downWitnesses > len(c.responding())-1

	switch {
	case n.hadLongStall():
		stalls := n.Host.Stalls
		total := (time.Duration(stalls.TotalMillis) * time.Millisecond).Round(time.Second)
		return fmt.Sprintf("did not run for %v, in %s", total, count(stalls.Count, "stall"))
	case hasRestarted || mostAgree:
		return "was down or unreachable"
	case seen.wasImpaired:
		return "reported trouble"
	}
	return ""
}

// outages sums up what the other nodes remember of a node.
type outages struct {
	downWitnesses int
	wasImpaired   bool
	crashes       int // the most that one of them has seen
}

func (c *Cluster) outagesOf(n *Node) (sum outages) {
	for i := range c.Nodes {
		for _, o := range c.Nodes[i].Host.Outages {
			if o.HostID != n.HostID {
				continue
			}

			if o.WasDown {
				sum.downWitnesses++
			}
			sum.wasImpaired = sum.wasImpaired || o.WasImpaired
			sum.crashes = max(sum.crashes, o.Crashes)
		}
	}
	return sum
}
