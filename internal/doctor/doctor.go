// Package doctor finds problems of a cluster and its hosts, for ctl doctor and the console.
//
// Collect gathers the reports of all nodes into a Cluster, and Diagnose applies the rules to it. A rule is a pure
// function of the Cluster, and finds nothing in a report that is missing, so a Cluster may also be built from another
// source. Collect records every request that failed, and the rules "node-unavailable" and "incomplete" report those.
//
// To add a rule, list it in rules, and add a case to TestRules and an entry to rules.txt.
package doctor

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
)

// Cluster is the input of the rules.
type Cluster struct {
	Now time.Time
	// Cassandra is set if the cluster is Apache Cassandra, which has only some of the reports.
	Cassandra bool
	Nodes     []Node
	// Keyspaces lists the user keyspaces, sorted by name.
	Keyspaces    []Keyspace
	Metadata     *report.Metadata
	Movement     report.DataMovement
	Leases       []report.Lease
	Repairs      report.RepairStatus
	Certificates report.Certificates  // empty unless certificates are managed
	Backup       *report.BackupHealth // nil unless backup is enabled
	Feeds        []report.FeedHealth
	Balance      report.BalanceWatch
	BalanceRuns  bool
	Relief       report.Relief     // collected only if a disk is full
	Loads        report.NodeLoads  // without nodes unless all that are up have measured their load
	Statements   report.Statements // of the last minutes
	Failures     []string          // the requests for the fields above that failed
}

// Down is the Error of a Node that was not queried, because the cluster considers it down.
const Down = "down"

// Keyspace is a keyspace with the distribution of its data.
type Keyspace struct {
	report.Keyspace
	// Owns is the fraction of the data that each node stores, by host ID. It may be nil.
	Owns map[string]float64
}

// Node is a member with its reports. If Error is set, they are all empty.
type Node struct {
	report.Member
	Error       string // why the node could not be queried
	Host        report.Host
	Version     report.Version
	Settings    []report.Setting
	Compactions report.CompactionStats
	Tables      []report.TableTrouble
	Jobs        []report.Job
	Hints       *report.HintSettings
	Tracing     report.TraceProbability
	Backup      report.BackupNode
	Restart     report.RestartPreview
	Peers       []report.PeerLatency // its requests to other nodes in the last minute
	SeesDown    []string             // the host IDs of the members that this node considers down
}

func (n *Node) drained() bool { return n.Host.Mode == report.Draining || n.Host.Mode == report.Drained }

func (n *Node) diskHung() bool { return strings.HasPrefix(n.Trouble, report.DiskHung) }

// stalls reports whether the node stalls again and again.
func (n *Node) stalls() bool {
	return slices.ContainsFunc(n.Slow, func(s report.Slowness) bool { return s.Resource == report.SlowProcess })
}

// resumeMillis is how long after a stall probes may still fail, and nodes may still consider each other down.
const resumeMillis = 10_000

// resuming reports whether the node's process has just stalled.
func (n *Node) resuming() bool { return n.Host.Stalls != nil && n.Host.Stalls.AgeMillis < resumeMillis }

// halted reports whether the node has stopped gossiping and serving clients until it is restarted.
func (n *Node) halted() bool { return n.drained() || n.Host.Mode == report.Stopped }

// settleSeconds is how long a node that has started and its peers may take to connect and mark each other up.
const settleSeconds = 30

// settling reports whether the node started less than settleSeconds ago. A report without a mode has no uptime either.
func settling(h *report.Host) bool { return h.Mode != "" && h.UptimeSeconds < settleSeconds }

// rule is one check. Its findings need not have their Rule set.
type rule struct {
	name  string
	check func(*Cluster) []report.Finding
	// production means that the rule does not apply to a lab.
	production bool
	// cassandra means that the rule also applies to Apache Cassandra.
	cassandra bool
	// statements means that the rule judges an application. Its fixes get a link to the modeling guide.
	statements bool
}

func rules() []rule {
	return []rule{
		{name: UnavailableRule, check: nodeUnavailable, cassandra: true},
		{name: "disk-hung", check: eachNode(diskHung)},
		{name: "disk-full", check: diskFull},
		{name: "node-trouble", check: eachNode(nodeTrouble)},
		{name: "failing-disk", check: eachNode(failingDisk)},
		{name: "slow-node", check: slowNodes},
		{name: "failing-requests", check: failingRequests},
		{name: "slow-requests", check: slowRequests},
		{name: "stale-ranges", check: staleRanges},
		{name: "accepted-loss", check: eachNode(acceptedLoss)},
		{name: "node-drained", check: eachNode(nodeDrained)},
		{name: "old-lease", check: oldLeases},
		{name: "restart-fails", check: eachNode(restartFails)},
		{name: "restart-pending", check: eachNode(restartPending)},
		{name: "flush-failure", check: eachNode(flushFailure)},
		{name: "incomplete", check: incomplete, cassandra: true},
		{name: "metadata-quorum", check: metadataQuorum},
		{name: "movement-blocked", check: movementBlocked},
		{name: "connectivity", check: connectivity, cassandra: true},
		{name: "cql-port", check: eachNode(cqlPort)},
		{name: "open-port", check: eachNode(openPort)},
		{name: "ephemeral-port", check: eachNode(ephemeralPort), production: true},
		{name: "disk-space", check: eachNode(diskSpace)},
		{name: "disk-growth", check: eachNode(unlessFull(diskGrowth))},
		{name: "replacement-space", check: eachNode(unlessFull(replacementSpace))},
		{name: "large-sstable", check: eachNode(largeSSTable)},
		{name: "filesystem", check: eachNode(fileSystem), production: true},
		{name: "root-reserve", check: eachNode(rootReserve), production: true},
		{name: "limits", check: eachNode(limits)},
		{name: "memory", check: eachNode(memory)},
		{name: "bloom-filters", check: eachNode(bloomFilters)},
		{name: "swap", check: eachNode(swap), production: true},
		{name: "time-sync", check: eachNode(timeSync), production: true},
		{name: "clock-skew", check: eachNode(clockSkew)},
		{name: "replication-factor", check: replicationFactor, cassandra: true},
		{name: "few-replicas", check: fewReplicas, production: true, cassandra: true},
		{name: "simple-strategy", check: simpleStrategy, cassandra: true},
		{name: "racks", check: racks, production: true, cassandra: true},
		{name: "skew", check: skew},
		{name: "token-imbalance", check: tokenImbalance, cassandra: true},
		{name: "load-imbalance", check: loadImbalance, cassandra: true},
		{name: "versions", check: versions, cassandra: true},
		{name: "settings", check: settings, cassandra: true},
		{name: "repair-overdue", check: repairOverdue},
		{name: "job-waiting", check: waitingJobs},
		{name: "view-build", check: eachNode(stoppedViewBuilds)},
		{name: "view-differs", check: differingViews},
		{name: "backup", check: backupCurrent},
		{name: "backup-diverged", check: backupDiverged},
		{name: "backup-upload", check: eachNode(backupUpload)},
		{name: "backup-drill", check: backupDrill},
		{name: "no-backup", check: noBackup, production: true},
		{name: "feed", check: feedsCurrent},
		{name: "compaction-backlog", check: eachNode(compactionBacklog), cassandra: true},
		{name: "compaction-disabled", check: eachNode(compactionDisabled)},
		{name: "compaction-throttled", check: eachNode(compactionThrottled)},
		{name: "garbage", check: stuckGarbage},
		{name: "kept-tombstones", check: eachTable(keptTombstoneBytes, keptTombstones)},
		{name: "tombstones", check: eachTable(tombstonesScanned, tombstoneReads)},
		{name: "expired-sstables", check: eachTable(wastedBytes, expiredSSTables)},
		{name: "paxos-rounds", check: eachTable(paxosBytes, paxosRounds)},
		{name: "unpurged-data", check: eachTable(unpurgedUrgency, unpurgedData)},
		{name: "large-partition", check: eachTable(largePartitionBytes, largePartition)},
		{name: "abandoned-load", check: eachTable(abandonedLoads, abandonedLoad)},
		{name: "purging-suspended", check: eachTable(suspensions, suspendedPurging)},
		{name: "unprepared", check: eachStatement(unprepared), statements: true},
		{name: "bound-nulls", check: eachStatement(boundNulls), statements: true},
		{name: "queue", check: eachStatement(queue), statements: true},
		{name: "growing-partition", check: eachStatement(growingPartition), statements: true},
		{name: "filtering", check: eachStatement(filtering), statements: true},
		{name: "large-aggregate", check: eachStatement(largeAggregate), statements: true},
		{name: "large-batch", check: eachStatement(largeBatch), statements: true},
		{name: "large-in", check: eachStatement(largeIn), statements: true},
		{name: "lwt-contention", check: eachStatement(lwtContention), statements: true},
		{name: "token-unaware", check: eachStatement(tokenUnaware), statements: true},
		{name: "weak-consistency", check: weakConsistency, statements: true},
		{name: "handoff", check: eachNode(handoff)},
		{name: "tracing", check: eachNode(tracing), cassandra: true},
		{name: "certificates", check: certificates},
		{name: "dropped-creator", check: droppedCreators},
		{name: "aws-api", check: eachNode(awsAPI)},
		{name: "retained-instance", check: retainedInstances},
		{name: "unused-volume", check: unusedVolumes},
	}
}

// Rules returns the names of all rules.
func Rules() (names []string) {
	for _, r := range rules() {
		names = append(names, r.name)
	}
	return names
}

// Diagnose applies all rules. If several nodes have the same problem, they share a finding.
func Diagnose(c *Cluster) report.Diagnosis {
	out := report.Diagnosis{Nodes: len(c.responding()), Findings: []report.Finding{}}
	lab := c.lab()
	var skipped, helenusOnly []string
	for _, r := range rules() {
		if c.Cassandra && !r.cassandra {
			helenusOnly = append(helenusOnly, r.name)
			continue
		}
		if r.production && lab {
			skipped = append(skipped, r.name)
			continue
		}

		known := map[[3]string]int{}
		for _, f := range r.check(c) {
			f.Rule = r.name
			if r.statements {
				f.Fix += "; see " + guide + "#" + r.name
			}
			key := [3]string{string(f.Severity), f.Problem, f.Fix}
			if i, ok := known[key]; ok {
				out.Findings[i].Nodes = append(out.Findings[i].Nodes, f.Nodes...)
				continue
			}
			known[key] = len(out.Findings)
			out.Findings = append(out.Findings, f)
		}
	}

	rank := func(f report.Finding) int {
		return slices.Index([]report.Severity{report.Critical, report.Warning}, f.Severity)
	}
	slices.SortStableFunc(out.Findings, func(a, b report.Finding) int { return cmp.Compare(rank(a), rank(b)) })

	if lab {
		out.Skipped = []string{strings.Join(skipped, ", ") + ": all nodes are on loopback addresses, as in a lab"}
	}
	if c.Cassandra {
		out.Skipped = append(out.Skipped, strings.Join(helenusOnly, ", ")+": not available for Apache Cassandra")
	} else {
		out.Skipped = append(out.Skipped, c.unknown(lab)...)
	}
	return out
}

// either returns the advice that suits the cluster.
func (c *Cluster) either(helenus, cassandra string) string {
	if c.Cassandra {
		return cassandra
	}
	return helenus
}

// lab reports whether no other host can reach the cluster. In a lab, a laptop's swap and a single replica are normal.
func (c *Cluster) lab() bool {
	return !slices.ContainsFunc(c.Nodes, func(n Node) bool { return !isLoopback(n.Address) })
}

// UnavailableRule is the name of the rule that reports nodes which could not be queried, or keep crashing.
const UnavailableRule = "node-unavailable"

// Unavailable returns the finding about a node that could not be queried.
func Unavailable(address, cause string) report.Finding {
	return report.Finding{
		Rule:     UnavailableRule,
		Severity: report.Critical,
		Nodes:    []string{address},
		Problem:  "The node could not be checked: " + cause,
		Why: "If it is down, its ranges have fewer replicas, and another failure can make them unavailable. " +
			"Purging tombstones and TRUNCATE wait for it in the whole cluster.",
		Fix: "On the node: systemctl status helenus; journalctl -u helenus. If it is lost for good, replace it as " +
			"docs/operations/topology.md describes. If it is running, run ctl doctor there, which reports the " +
			"failing requests of its clients.",
	}
}

// unknown lists the checks for which some nodes could not supply the input.
func (c *Cluster) unknown(lab bool) (out []string) {
	for _, u := range []struct {
		text  string
		lacks func(h *report.Host) bool
	}{
		{"limits, swap, time-sync, ephemeral-port, filesystem: the operating system cannot be inspected",
			func(h *report.Host) bool { return h.System == nil }},
		{"time-sync: the kernel does not report the state of the clock",
			func(h *report.Host) bool { return !lab && h.System != nil && h.System.ClockSynchronized == nil }},
		{fmt.Sprintf("connectivity: less than %d seconds of uptime", settleSeconds), settling},
		{"disk-growth: less than 6 hours of samples", func(h *report.Host) bool {
			return slices.ContainsFunc(h.Volumes, func(v report.Volume) bool { return v.GrowthBytesPerDay == nil })
		}},
	} {
		nodes := slices.DeleteFunc(c.responding(), func(n *Node) bool { return !u.lacks(&n.Host) })
		if len(nodes) > 0 {
			out = append(out, u.text+" on "+count(len(nodes), "node"))
		}
	}
	return out
}

// nameOf returns the name of a member, or the given address if it is not among the nodes.
func (c *Cluster) nameOf(hostID, address string) string {
	if i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.HostID == hostID }); i >= 0 {
		return c.Nodes[i].Name()
	}
	return address
}

func (c *Cluster) responding() (out []*Node) {
	for i := range c.Nodes {
		if c.Nodes[i].Error == "" {
			out = append(out, &c.Nodes[i])
		}
	}
	return out
}

// eachNode turns a check of one node into a rule.
func eachNode(check func(*Node) []report.Finding) func(*Cluster) []report.Finding {
	return func(c *Cluster) (out []report.Finding) {
		for i := range c.Nodes {
			for _, f := range check(&c.Nodes[i]) {
				f.Nodes = []string{c.Nodes[i].Name()}
				out = append(out, f)
			}
		}
		return out
	}
}

// criticalIf returns the severity of a finding that is at least a warning.
func criticalIf(critical bool) report.Severity {
	if critical {
		return report.Critical
	}
	return report.Warning
}

func isLoopback(address string) bool {
	a, err := netip.ParseAddr(address)
	return err == nil && a.IsLoopback()
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// list joins the first few items.
func list(items []string) string { return listFirst(items, 5) }

func listFirst(items []string, shown int) string {
	if len(items) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:shown], ", "), len(items)-shown)
	}
	return strings.Join(items, ", ")
}

// span formats a duration in days, or in hours if it is short.
func span(d time.Duration) string {
	switch {
	case d < time.Hour:
		return "less than an hour"
	case d < 2*day:
		return count(int(d/time.Hour), "hour")
	}
	return count(int(d/day), "day")
}

const day = 24 * time.Hour
