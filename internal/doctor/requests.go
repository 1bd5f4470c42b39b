package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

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

const slowRequestsFix = "Find the costly statements with ctl statements --sort p99, hot partitions with " +
	"ctl profileload, and busy nodes with ctl top. If the load is even, add nodes."

var failureFixes = map[report.FailureKind]string{
	report.TimeoutFailure: slowRequestsFix,
	report.UnavailableFailure: "Start the nodes that ctl status shows as down. If there are none, check that the " +
		"keyspace has enough replicas for the consistency level.",
	report.OverloadedFailure: "Reduce the load of the clients that are rejected most, raise their rate limit if " +
		"they have one, or add nodes; see docs/operations/runbook.md#overload.",
	report.TombstonesFailure: "Follow the finding about the table's tombstones, or read fewer deleted rows; see " +
		"docs/operations/sick-tables.md.",
	report.ReplicaFailure: "The clients' errors name the replicas that failed. Read the logs of those nodes.",
	report.ServerFailure:  "Search the coordinators' logs for \"request failed\" and for panics.",
}

// rateLimitAdvice names the rate limits that are in force. It returns "" if there is none.
func (c *Cluster) rateLimitAdvice() string {
	const ofNode, ofRole = "native_transport_max_requests_per_second", "native_transport_max_requests_per_second_per_role"

	var limits []string
	for _, n := range c.responding() {
		values := map[string]string{}
		for _, s := range n.Settings {
			values[s.Name] = s.Value
		}

		if values["native_transport_rate_limiting_enabled"] == "true" {
			limits = append(limits, ofNode+" is "+values[ofNode])
		}
		if limit := values[ofRole]; limit != "" && limit != "0" {
			limits = append(limits, ofRole+" is "+limit)
		}
	}
	if len(limits) == 0 {
		return ""
	}

	slices.Sort(limits)
	return "Check first whether these clients exceed a rate limit: " + list(slices.Compact(limits)) + " on a node. "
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
	if nodes, cause := c.blame(s, kinds[0]); nodes != nil {
		f.Nodes, f.Fix = nodes, cause
	}
	if kinds[0] == report.OverloadedFailure {
		f.Fix = c.rateLimitAdvice() + f.Fix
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

	nodes, cause := c.blame(s, report.TimeoutFailure) // what makes requests slow also makes them time out
	return []report.Finding{{
		Severity: report.Warning,
		Nodes:    nodes,
		Problem:  "Requests took over a second in the last two minutes: " + s.describe(),
		Why:      "Applications wait for them, and their drivers may time out first.",
		Fix:      c.rateLimitAdvice() + cmp.Or(cause, slowRequestsFix),
	}}
}
