package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus/internal/adminapi/report"
)

// This file judges the cluster by what its clients get. A client must be noticed once 1% of its requests, and 20 in a
// minute, fail or are slow. The thresholds are half of that, because those requests may be spread unevenly over nodes
// and tables, and some may fail while the others are slow. docs/monitoring/alerts.yml has the same thresholds.
const (
	sufferingShareMin = 0.005 // of the requests of one role, operation and table on one node
	sufferingMin      = 10    // in the whole cluster

	// requestGroupsMax is more than other lists show, so that an application finds its table among those of others.
	requestGroupsMax = 20
)

// suffering is the requests that are affected by one symptom.
type suffering struct {
	total    int64
	affected map[string]int64 // by the description of the requests
	requests map[string]int64 // the same, including those that were not affected
	byNode   map[string]int64 // by the name of their coordinator
	byKind   map[report.FailureKind]int64
}

// findSuffering adds up the groups of requests in which the share of the affected ones is too high.
func findSuffering(c *Cluster, affected func(*report.RequestTrouble) int64) *suffering {
	s := &suffering{affected: map[string]int64{}, requests: map[string]int64{}, byNode: map[string]int64{},
		byKind: map[report.FailureKind]int64{}}
	for _, n := range c.responding() {
		for i := range n.Host.Requests {
			t := &n.Host.Requests[i]
			number := affected(t)
			if float64(number) <= sufferingShareMin*float64(t.Requests) {
				continue
			}

			what := describeRequests(t)
			s.total += number
			s.affected[what] += number
			s.requests[what] += t.Requests
			s.byNode[n.Name()] += number
			for kind, failed := range t.Failed {
				s.byKind[kind] += failed
			}
		}
	}
	return s
}

func describeRequests(t *report.RequestTrouble) string {
	text := "requests"
	if t.Operation != report.OtherOperation {
		text = string(t.Operation) + "s"
	}
	if t.Table != "" {
		text += " on " + t.Keyspace + "." + t.Table
	}
	if t.Role != "" {
		text += " by role " + t.Role
	}
	return text
}

// largestFirst returns the keys of counts, in the descending order of their values.
func largestFirst[K cmp.Ordered](counts map[K]int64) []K {
	return slices.SortedFunc(maps.Keys(counts), func(a, b K) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
}

// describe lists the requests, and the coordinators that have had them.
func (s *suffering) describe() string {
	var groups []string
	for _, what := range largestFirst(s.affected) {
		groups = append(groups, fmt.Sprintf("%d of %d %s", s.affected[what], s.requests[what], what))
	}
	return listFirst(groups, requestGroupsMax) + ". They were sent to " + list(largestFirst(s.byNode)) + "."
}

// suspects returns the nodes that would explain failing or slow requests, and advice that names them.
func (c *Cluster) suspects() (names []string, advice string) {
	// Blaming all others would hide the one node that is cut off.
	if reached := c.responding(); len(reached) == 1 && len(c.Nodes) > 2 {
		name := reached[0].Name()
		return []string{name}, "The likely cause: " + name + " reaches no other node. If ctl status on another node " +
			"responds, fix the network of " + name + ". Otherwise start the other nodes."
	}

	var causes []string
	remedy := "On those nodes: vmstat 1, iostat -x 5, dmesg and ctl profileload. Look for a process that is paused or " +
		"swapped out, a slow disk, and hot partitions."
	timesOut := c.timingOut()
	for i := range c.Nodes {
		n := &c.Nodes[i]
		cause := c.impairment(n)
		switch {
		case cause != "":
			remedy = "Follow the finding about that first."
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

const slowRequestsFix = "Find the costly statements with ctl statements --sort p99, hot partitions with " +
	"ctl profileload, and busy nodes with ctl top. If the load is even, add nodes."

var failureFixes = map[report.FailureKind]string{
	report.TimeoutFailure: slowRequestsFix,
	report.UnavailableFailure: "Start the nodes that ctl status shows as down. If there are none, check that the " +
		"keyspace has enough replicas for the consistency level.",
	report.OverloadedFailure: "Reduce the load of the clients that are rejected most, raise their rate limit if " +
		"they have one, or add nodes; see docs/operations/overload.md.",
	report.TombstonesFailure: "Read fewer deleted rows, or purge the tombstones; see docs/operations/sick-tables.md.",
	report.ReplicaFailure:    "The clients' errors name the replicas that failed. Read the logs of those nodes.",
	report.ServerFailure:     "Search the coordinators' logs for \"request failed\" and for panics.",
}

func failingRequests(c *Cluster) []report.Finding {
	s := findSuffering(c, (*report.RequestTrouble).FailedTotal)
	if s.total < sufferingMin {
		return nil
	}

	kinds := largestFirst(s.byKind)
	var errs []string
	for _, kind := range kinds {
		errs = append(errs, fmt.Sprintf("%s: %d", kind, s.byKind[kind]))
	}

	f := report.Finding{
		Severity: report.Critical,
		Problem:  fmt.Sprintf("Requests failed in the last two minutes (%s): %s", list(errs), s.describe()),
		Why:      "Applications get these errors, unless a retry succeeds.",
		Fix:      cmp.Or(failureFixes[kinds[0]], slowRequestsFix), // a newer node may know more kinds
	}
	if slow := findSlow(c); slow.total >= sufferingMin {
		f.Problem += " Others took over a second: " + slow.describe()
	}
	if nodes, cause := c.suspects(); nodes != nil && kinds[0] != report.TombstonesFailure {
		f.Nodes, f.Fix = nodes, cause
	}
	return []report.Finding{f}
}

func findSlow(c *Cluster) *suffering {
	return findSuffering(c, func(t *report.RequestTrouble) int64 { return t.Slow })
}

func slowRequests(c *Cluster) []report.Finding {
	s := findSlow(c)
	// Whatever makes requests fail also makes others slow, so failingRequests lists both.
	if s.total < sufferingMin || failingRequests(c) != nil {
		return nil
	}

	nodes, cause := c.suspects()
	return []report.Finding{{
		Severity: report.Warning,
		Nodes:    nodes,
		Problem:  "Requests took over a second in the last two minutes: " + s.describe(),
		Why:      "Applications wait for them, and their drivers may time out first.",
		Fix:      cmp.Or(cause, slowRequestsFix),
	}}
}
