package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/internal/escape"
	"helenus/internal/ring"
)

// This file has the rules on replication and the distribution of data.

const (
	// ownershipRatioMax bounds a node's ownership relative to the mean.
	ownershipRatioMax = 1.25
	// emptyRatioMax takes its place while the nodes have less than emptyBytesMax each, because moves are free then.
	emptyRatioMax = 1.05
	emptyBytesMax = 16 << 20
	// loadRatioMax bounds a node's data relative to what its ownership explains. It is generous, and an excess below
	// loadBytesMin is ignored, because nodes compact at different times.
	loadRatioMax = 1.5
	loadBytesMin = 10 << 30
)

// replicaSet is the replicas of a keyspace in one datacenter, or in the whole cluster for SimpleStrategy.
type replicaSet struct {
	*Keyspace
	datacenter string // empty for SimpleStrategy
	factor     int
	nodes      []*Node // the nodes that can hold the replicas
}

func (c *Cluster) replicaSets() (out []replicaSet) {
	byDatacenter := group(c.members(), func(n *Node) string { return n.Datacenter })
	for i := range c.Keyspaces {
		ks := &c.Keyspaces[i]
		for _, option := range slices.Sorted(maps.Keys(ks.Options)) {
			switch factor, _ := strconv.Atoi(ks.Options[option]); {
			case factor == 0:
			case ks.is(ring.SimpleName):
				out = append(out, replicaSet{ks, "", factor, c.members()})
			case ks.is(ring.NetworkName):
				out = append(out, replicaSet{ks, option, factor, byDatacenter[option]})
			}
		}
	}
	return out
}

// members returns the nodes that own data.
func (c *Cluster) members() (out []*Node) {
	for i := range c.Nodes {
		if c.Nodes[i].Movement != report.Joining {
			out = append(out, &c.Nodes[i])
		}
	}
	return out
}

func (k *Keyspace) is(strategy string) bool { return strings.HasSuffix(k.Class, strategy) }

func group(nodes []*Node, key func(*Node) string) map[string][]*Node {
	out := map[string][]*Node{}
	for _, n := range nodes {
		out[key(n)] = append(out[key(n)], n)
	}
	return out
}

func byRack(nodes []*Node) map[string][]*Node {
	return group(nodes, func(n *Node) string { return n.Rack })
}

// rackSizes returns the number of nodes in the smallest and the largest rack.
func rackSizes(nodes []*Node) (least, most int) {
	least = len(nodes)
	for _, rack := range byRack(nodes) {
		least, most = min(least, len(rack)), max(most, len(rack))
	}
	return least, most
}

func (s replicaSet) where() string { return cmp.Or(s.datacenter, "the cluster") }

func (s replicaSet) describe() string {
	return fmt.Sprintf("Keyspace %s has replication factor %d in %s", s.Name, s.factor, s.where())
}

// advisedFactor returns the replication factor closest to factor that suits a number of nodes. A small datacenter
// cannot have three replicas, but a second one still protects against loss.
func (c *Cluster) advisedFactor(factor, nodes int) int {
	if factor > 0 && !c.lab() {
		factor = max(factor, 3)
	}
	return min(factor, nodes)
}

// sharesRacks reports whether SimpleStrategy can put several replicas of a row into one of several racks.
func sharesRacks(nodes []*Node, factor int) bool {
	racks := len(byRack(nodes))
	return racks > 1 && factor > 1 && len(nodes) > racks
}

// remedy returns the command that fixes the strategy and all replication factors of the keyspace of s. The command
// replaces the whole replication, so one that fixed only s would undo the fixes of the keyspace's other findings.
func (c *Cluster) remedy(s replicaSet) string {
	datacenters := group(c.members(), func(n *Node) string { return n.Datacenter })
	simple := s.datacenter == ""
	if f := c.advisedFactor(s.factor, len(s.nodes)); simple && len(datacenters) <= 1 && !sharesRacks(s.nodes, f) {
		return c.either(fmt.Sprintf("ctl replication %s %d", s.Name, f),
			alterKeyspace(s.Name, fmt.Sprint("'SimpleStrategy', 'replication_factor': ", f)))
	}
	var factors []string
	options := "'NetworkTopologyStrategy'"
	for _, dc := range slices.Sorted(maps.Keys(datacenters)) {
		factor := s.factor
		if !simple {
			factor, _ = strconv.Atoi(s.Options[dc])
		}
		if factor > 0 {
			factor = c.advisedFactor(factor, len(datacenters[dc]))
			factors = append(factors, escape.Shell(fmt.Sprint(dc, ":", factor)))
			options += fmt.Sprintf(", %s: %d", schema.Literal(dc), factor)
		}
	}
	return c.either(fmt.Sprintf("ctl replication %s %s", s.Name,
		cmp.Or(strings.Join(factors, ","), "DATACENTER:FACTOR")),
		alterKeyspace(s.Name, options))
}

// alterKeyspace says how to change the replication in Cassandra, which does not copy the data to the new replicas.
func alterKeyspace(name, classAndOptions string) string {
	return fmt.Sprintf("ALTER KEYSPACE %q WITH replication = {'class': %s}; and then at once ctl repair --all %[1]s, "+
		"because reads can miss data until it has finished", name, classAndOptions)
}

func quorum(factor int) int { return factor/2 + 1 }

func replicationFactor(c *Cluster) (out []report.Finding) {
	for _, s := range c.replicaSets() {
		if len(s.nodes) >= s.factor {
			continue
		}
		f := report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("%s, which has %s.", s.describe(), count(len(s.nodes), "node")),
			Why: "The missing replicas count as down, so requests at ALL fail, and a quorum survives " +
				"fewer failures.",
			Fix: "Add nodes, or: " + c.remedy(s),
		}
		if len(s.nodes) < quorum(s.factor) {
			f.Severity, f.Why = report.Critical, "Requests that need a quorum of these replicas always fail."
		}
		out = append(out, f)
	}
	return out
}

func fewReplicas(c *Cluster) (out []report.Finding) {
	for _, s := range c.replicaSets() {
		if s.factor >= c.advisedFactor(s.factor, len(s.nodes)) {
			continue
		}
		f := report.Finding{
			Severity: report.Warning,
			Problem:  s.describe() + ".",
			Why:      "A quorum needs all of these replicas, so requests fail whenever a node is down or restarts.",
			Fix:      c.remedy(s),
		}
		if s.factor == 1 && len(s.Options) == 1 {
			f.Why = "Each row has only one copy, so the loss of a node loses data."
		}
		out = append(out, f)
	}
	return out
}

func simpleStrategy(c *Cluster) (out []report.Finding) {
	datacenters := group(c.members(), func(n *Node) string { return n.Datacenter })
	for _, s := range c.replicaSets() {
		if s.datacenter != "" {
			continue
		}
		var f report.Finding
		switch {
		case len(datacenters) > 1:
			f.Severity = report.Critical
			f.Problem = fmt.Sprintf("Keyspace %s uses SimpleStrategy across %d datacenters.", s.Name, len(datacenters))
			f.Why = "SimpleStrategy ignores datacenters, so some rows can have all or none of their replicas in one."
		case sharesRacks(s.nodes, s.factor):
			f.Severity = report.Warning
			f.Problem = fmt.Sprintf("Keyspace %s uses SimpleStrategy across %d racks.", s.Name, len(byRack(s.nodes)))
			f.Why = "SimpleStrategy ignores racks, so the failure of one rack can take down several replicas of a row."
		default:
			continue
		}
		f.Fix = c.remedy(s)
		out = append(out, f)
	}
	return out
}

func racks(c *Cluster) (out []report.Finding) {
	for _, s := range c.replicaSets() {
		racks := len(byRack(s.nodes))
		if s.datacenter == "" || racks < 2 || len(s.nodes) < s.factor { // one rack means that racks are not in use
			continue
		}

		perRack := (s.factor + racks - 1) / racks
		least, most := rackSizes(s.nodes)
		switch {
		case s.factor >= 3 && s.factor-perRack < quorum(s.factor):
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("%s, which has only %d racks.", s.describe(), racks),
				Why: fmt.Sprintf("One rack holds %d replicas of a row, so a quorum does not survive its failure.",
					perRack),
				Fix: fmt.Sprintf("Spread the nodes over %d racks", s.factor) +
					c.either("; add each with: helenus-agent join ADDRESS TOKEN --rack NAME", "."),
			})
		case racks <= s.factor && float64(most) > ownershipRatioMax*float64(least) && !c.moving():
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("The racks of %s have between %d and %d nodes.", s.datacenter, least, most),
				Why:      "Each rack holds a full copy of the data, so the nodes of a small rack store and serve more.",
				Fix: "Add nodes to the smaller racks" + c.either(": helenus-agent join ADDRESS TOKEN --rack NAME",
					"."),
			})
		}
	}
	return out
}

func (c *Cluster) moving() bool {
	return slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Movement != report.Normal })
}

// peerGroups returns sets of nodes that should own equal shares. One ring cannot be balanced for every replication
// factor at once, so each datacenter is judged by its keyspace with the most replicas. Token shares mean nothing
// in a cluster that measures its load.
func (c *Cluster) peerGroups() (out []replicaSet) {
	if c.moving() || c.Balance.Measured {
		return nil
	}
	sets := c.replicaSets()
	slices.SortStableFunc(sets, func(a, b replicaSet) int { return cmp.Compare(b.factor, a.factor) })
	judged := map[string]bool{}
	for _, s := range sets {
		if len(s.nodes) == 0 || s.Owns == nil || slices.ContainsFunc(s.nodes, func(n *Node) bool {
			return judged[n.Datacenter]
		}) {
			continue
		}
		for _, n := range s.nodes {
			judged[n.Datacenter] = true
		}
		racks := byRack(s.nodes)
		if least, most := rackSizes(s.nodes); least == most || s.datacenter == "" || len(racks) > s.factor {
			out = append(out, s)
			continue
		}
		// Moving tokens cannot even out racks of different sizes. The rule "racks" reports those.
		for _, name := range slices.Sorted(maps.Keys(racks)) {
			s.nodes = racks[name]
			out = append(out, s)
		}
	}
	return out
}

// actualDeviationMin is how far a node must be from its share for a cause other than the ring. Size-tiered compaction
// alone makes nodes differ by more than the usual tolerance.
const actualDeviationMin = 0.25

// skew reports the node whose token ranges exceed the tolerance the most, and the nodes that are far from their share
// for some other reason.
func skew(c *Cluster) (out []report.Finding) {
	const why = "The busiest node limits the throughput of the cluster, and the fullest disk its capacity."
	describe := func(n report.NodeLoad) string {
		return fmt.Sprintf("The node has %.2f times its share of %s (%s), and %.2f times is expected from its token "+
			"ranges. Causes: %s.", n.ActualRatio, c.Loads.By, c.Loads.Format(n.Actual), n.ExpectedRatio, c.Loads.Why(n))
	}

	if k := c.Balance.Skew; k != nil && k.Exceeds {
		f := report.Finding{
			Severity: report.Warning,
			Nodes:    []string{k.Node},
			Problem:  fmt.Sprintf("The node's token ranges have %.2f times its share of %s.", k.Ratio, k.By),
			Why:      why,
			Fix:      "ctl balance plan, then: ctl balance run",
		}
		if i := slices.IndexFunc(c.Loads.Nodes, func(n report.NodeLoad) bool { return n.Node == k.Node }); i >= 0 {
			f.Problem = describe(c.Loads.Nodes[i])
		}
		if !k.Fixable {
			f.Fix = "Moving tokens does not help; ctl balance plan says why. " +
				"To accept the skew: ctl balance goal --tolerance"
		}
		out = append(out, f)
	}

	for _, n := range c.Loads.Outliers() {
		cause := n.MainCause
		ofRing := cause == report.CauseRanges || cause == report.CausePartition
		transient := cause == report.CauseMemtables || (cause == report.CauseCleanup && c.BalanceRuns)
		if !ofRing && !transient && math.Abs(n.ActualRatio-1) > actualDeviationMin {
			out = append(out, report.Finding{Severity: report.Warning, Nodes: []string{n.Node}, Problem: describe(n),
				Why: why, Fix: fmt.Sprintf("Moving tokens does not cure %s: %s.", cause, cause.Remedy())})
		}
	}
	return out
}

func tokenImbalance(c *Cluster) (out []report.Finding) {
	for _, s := range c.peerGroups() {
		// A node with more tokens is meant to own more.
		owned, tokens := 0.0, 0
		for _, n := range s.nodes {
			owned, tokens = owned+s.Owns[n.HostID], tokens+n.TokenCount
		}
		fair := func(n *Node) float64 { return owned * float64(n.TokenCount) / float64(tokens) }
		ratio := func(n *Node) float64 { return s.Owns[n.HostID] / fair(n) }
		worst := slices.MaxFunc(s.nodes, func(a, b *Node) int { return cmp.Compare(ratio(a), ratio(b)) })

		ratioMax := ownershipRatioMax
		why := "The busiest node limits the throughput of the cluster, and its disk fills first."
		if c.movesAreFree(s.nodes) {
			ratioMax = emptyRatioMax
			why += " Moving tokens costs nothing before the data is loaded."
		}
		if len(s.nodes) <= s.factor || ratio(worst) <= ratioMax {
			continue
		}

		out = append(out, report.Finding{
			Severity: report.Warning,
			Nodes:    []string{worst.Name()},
			Problem: fmt.Sprintf("The node owns %.0f%% of keyspace %s, but its fair share is %.0f%%.",
				100*s.Owns[worst.HostID], s.Name, 100*fair(worst)),
			Why: why,
			Fix: "ctl balance plan, then: ctl balance run",
		})
	}
	return out
}

// movesAreFree reports whether some nodes of a production cluster have next to no data, and one token each. Only then
// can the planner give them exactly equal shares.
func (c *Cluster) movesAreFree(nodes []*Node) bool {
	isCostly := func(n *Node) bool { return n.TokenCount != 1 || n.LoadBytes == nil || *n.LoadBytes >= emptyBytesMax }
	return !c.Cassandra && !c.lab() && !slices.ContainsFunc(nodes, isCostly)
}

func loadImbalance(c *Cluster) (out []report.Finding) {
	for _, s := range c.peerGroups() {
		nodes := slices.DeleteFunc(slices.Clone(s.nodes),
			func(n *Node) bool { return n.LoadBytes == nil || s.Owns[n.HostID] == 0 })
		var densities []float64
		for _, n := range nodes {
			densities = append(densities, float64(*n.LoadBytes)/s.Owns[n.HostID])
		}
		slices.Sort(densities)
		for _, n := range nodes {
			expected := densities[(len(densities)-1)/2] * s.Owns[n.HostID] // from the median
			if load := float64(*n.LoadBytes); load > loadRatioMax*expected && load-expected > loadBytesMin {
				out = append(out, report.Finding{
					Severity: report.Warning,
					Nodes:    []string{n.Name()},
					Problem: fmt.Sprintf("The node stores %s, but its ownership explains only %s.",
						bytesize.Format(*n.LoadBytes), bytesize.Format(int64(expected))),
					Why: "It may keep data that it no longer owns, be behind on compaction, or have huge partitions.",
					Fix: "On the node: ctl snapshot, because rows that it does not own may be their only copies, " +
						"then ctl cleanup. If that removes nothing, compare ctl tablestats between nodes.",
				})
			}
		}
	}
	return out
}
