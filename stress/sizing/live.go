package sizing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

// fillMax is how full a disk may get. It is the same for all compaction strategies, because each compacts in shards.
const fillMax = report.DiskPercentMax / 100.0

// A node is idle if it has fewer requests per second than idleRateMax, or if they take neither idleCPUMax of its machine
// nor more than idleReadsMax reads per second, which could wait for a slow disk.
const (
	idleRateMax  = 100
	idleCPUMax   = 0.1
	idleReadsMax = 500
)

// Observation is what a running cluster reports about itself.
type Observation struct {
	Nodes     []ObservedNode
	Keyspaces []report.TokenRanges // those of users
}

// ObservedNode is a member and its history of 15 minutes, 12 hours and 90 days.
type ObservedNode struct {
	report.Member
	Short, Long, Trend report.History
	Volumes            []report.Volume
	Err                error // why the reports are missing
}

// Observe collects the nodes' reports. It sends no load and changes nothing.
func Observe(ctx context.Context, here operation.Node, member func(id string) operation.Node) (*Observation, error) {
	ring, err := operation.Status.Ask(ctx, here, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}

	o := &Observation{}
	for _, m := range ring.Members {
		n := ObservedNode{Member: m, Err: errors.New("it is down")}
		if m.Liveness != report.Down {
			n.Err = n.ask(ctx, member(m.HostID))
		}
		o.Nodes = append(o.Nodes, n)
	}

	tables, err := operation.TableStats.Ask(ctx, here, report.TablesRequest{})
	if err != nil {
		return nil, err
	}

	sameKeyspace := func(a, b report.TableStats) bool { return a.Keyspace == b.Keyspace }
	for _, t := range slices.CompactFunc(tables.Tables, sameKeyspace) {
		if overview.IsSystem(t.Keyspace) {
			continue
		}
		ranges, err := operation.DescribeRing.Ask(ctx, here, report.KeyspaceRequest{Keyspace: t.Keyspace})
		if err != nil {
			return nil, err
		}
		o.Keyspaces = append(o.Keyspaces, ranges)
	}
	return o, nil
}

func (n *ObservedNode) ask(ctx context.Context, at operation.Node) error {
	host, err := operation.Host.Ask(ctx, at, report.Empty{})
	n.Volumes = host.Volumes
	for q, into := range map[report.HistoryRequest]*report.History{
		{}: &n.Short, {Long: true}: &n.Long, {Trend: true}: &n.Trend,
	} {
		if err == nil {
			*into, err = operation.History.Ask(ctx, at, q)
		}
	}
	return err
}

// Assessment is the headroom of one datacenter.
type Assessment struct {
	Datacenter     string  `json:"datacenter"`
	Nodes          int     `json:"nodes"`
	Zones          int     `json:"zones"`
	HistorySeconds float64 `json:"history_seconds"`
	PeakRate       float64 `json:"peak_rate"` // the sum of the nodes' peaks
	// TrafficGrowth is per day, as a fraction of the current traffic. It is nil with less than two weeks of history.
	TrafficGrowth *float64   `json:"traffic_growth_per_day"`
	Resources     []Headroom `json:"resources"` // what runs out first comes first
	SurvivesZone  bool       `json:"survives_zone"`
	ZoneProblems  []string   `json:"zone_problems,omitempty"`
	AddPerZone    int        `json:"add_nodes_per_zone"`
	Advice        string     `json:"advice"`
	Notes         []string   `json:"notes,omitempty"`

	loaded bool // some node is not idle
}

// Headroom is the utilization of a resource, on the node where it runs out first.
type Headroom struct {
	Name     string  `json:"name"`
	Node     string  `json:"node"`
	Used     float64 `json:"used"`
	ZoneDown float64 `json:"used_zone_down"`
	Limit    float64 `json:"limit"`
	// DaysLeft is the time until ZoneDown reaches Limit. It is nil if the resource is not known to grow.
	DaysLeft *float64 `json:"days_left"`

	growth *float64 // of ZoneDown, per day; nil if unknown
}

// Assess returns the headroom of each datacenter. Of the need it uses only Utilization and Horizon.
func Assess(o *Observation, need *Need) (all []*Assessment, err error) {
	datacenters := map[string][]ObservedNode{}
	for _, n := range o.Nodes {
		datacenters[n.Datacenter] = append(datacenters[n.Datacenter], n)
	}
	for _, name := range slices.Sorted(maps.Keys(datacenters)) {
		a := &Assessment{Datacenter: name, Nodes: len(datacenters[name])}
		a.measure(datacenters[name], need)
		if len(a.Resources) == 0 {
			return nil, fmt.Errorf("no node of %s has a minute of history; try again later. %s", name,
				strings.Join(a.Notes, " "))
		}
		a.checkZones(o)
		a.advise(need.Horizon)
		all = append(all, a)
	}
	return all, nil
}

// measure lists every resource of every node, the most urgent first.
func (a *Assessment) measure(nodes []ObservedNode, need *Need) {
	racks, surge := map[string]int{}, 1.0
	for _, n := range nodes {
		racks[n.Rack]++
	}
	a.Zones = len(racks)
	if a.Zones > 1 {
		surge = float64(a.Nodes) / float64(a.Nodes-slices.Max(slices.Collect(maps.Values(racks))))
	}
	a.TrafficGrowth = trafficGrowth(nodes)

	for _, n := range nodes {
		cpu := n.peak(func(s *report.Series) []float32 { return s.ProcessCPU })
		if n.Err != nil || cpu < 0 {
			a.Notes = append(a.Notes, fmt.Sprintf("%s is not included: %v.", n.Address,
				cmp.Or(n.Err, errors.New("it has just started"))))
			continue
		}

		a.PeakRate += max(n.peak(requests), 0)
		a.HistorySeconds = max(a.HistorySeconds, covered(&n.Short), covered(&n.Long), covered(&n.Trend))
		idle := n.idle(cpu)
		a.loaded = a.loaded || !idle

		others := n.peak(func(s *report.Series) []float32 { return s.CPU }) - cpu
		if others > othersBusyMax {
			a.Notes = append(a.Notes, sentence("Other processes used %v of the CPU of %v's machine, which more nodes "+
				"would not change. Its disk time is not counted.", percent(others), n.Address))
		}

		// Disk time is that of the whole machine, and a disk that serves one request at a time can look busy.
		diskTime := -1.0
		if !idle && others <= othersBusyMax {
			diskTime = n.peak(func(s *report.Series) []float32 { return s.DiskBusy })
		}
		for name, used := range map[string]float64{CPU: cpu, "disk time": diskTime} {
			h := Headroom{Name: name, Node: n.Address, Used: used, ZoneDown: used * surge, Limit: need.Utilization}
			if a.TrafficGrowth != nil {
				h.growth = new(h.ZoneDown * *a.TrafficGrowth)
			}
			a.add(h)
		}

		full := float64(overview.Last(n.Short.Series.DiskUsed))
		a.add(Headroom{Name: DiskSpace, Node: n.Address, Used: full, ZoneDown: full, Limit: fillMax,
			growth: n.diskGrowth()})
	}

	never := new(math.Inf(1))
	slices.SortFunc(a.Resources, func(x, y Headroom) int {
		return cmp.Or(cmp.Compare(*cmp.Or(x.DaysLeft, never), *cmp.Or(y.DaysLeft, never)),
			cmp.Compare(y.ZoneDown/y.Limit, x.ZoneDown/x.Limit), cmp.Compare(x.Name+x.Node, y.Name+y.Node))
	})
}

// idle reports whether requests have put no notable load on the node, given the peak of its CPU.
func (n *ObservedNode) idle(cpu float64) bool {
	reads := n.peak(func(s *report.Series) []float32 { return s.ReplicaReads })
	writes := n.peak(func(s *report.Series) []float32 { return s.ReplicaWrites })
	if max(n.peak(requests), reads+writes) < idleRateMax {
		return true
	}
	return cpu < idleCPUMax && reads < idleReadsMax
}

func (a *Assessment) add(h Headroom) {
	switch {
	case h.Used < 0: // not measured
		return
	case h.ZoneDown >= h.Limit:
		h.DaysLeft = new(0.0)
	case h.growth != nil && *h.growth > 0:
		h.DaysLeft = new((h.Limit - h.ZoneDown) / *h.growth)
	}
	a.Resources = append(a.Resources, h)
}

// checkZones determines whether the loss of any one zone leaves a local quorum and enough capacity.
func (a *Assessment) checkZones(o *Observation) {
	down := map[string]bool{}
	for _, n := range o.Nodes {
		down[n.HostID] = n.Liveness == report.Down
	}

	fragile := func(r report.TokenRange) bool {
		replicas := 0
		up := 0
		largest := 0
		racks := map[string]int{}
		for _, at := range r.Replicas {
			if at.Datacenter != a.Datacenter {
				continue
			}
			replicas++
			if !down[at.HostID] {
				racks[at.Rack]++
				up = up + 1
				largest = max(largest, racks[at.Rack])
			}
		}
		return replicas > 0 && up-largest <= replicas/2
	}

	if a.Zones == 1 {
		a.ZoneProblems = []string{"all nodes are in one zone (rack)"}
		return
	}

	for _, k := range o.Keyspaces {
		if slices.ContainsFunc(k.Ranges, fragile) {
			a.ZoneProblems = append(a.ZoneProblems, "keyspace "+k.Keyspace+" would lose its quorum, because it lacks "+
				"live replicas in three zones")
		}
	}

	if i := slices.IndexFunc(a.Resources, func(h Headroom) bool { return h.ZoneDown > 1 }); i >= 0 {
		h := &a.Resources[i]
		a.ZoneProblems = append(
			a.ZoneProblems,
			sentence("%v would need %v of its %v", h.Node, percent(h.ZoneDown), h.Name),
		)
	}
	a.SurvivesZone = len(a.ZoneProblems) == 0
}

// advise recommends what will keep every resource within its limit until the horizon. It keeps only the worst node for
// each resource.
func (a *Assessment) advise(horizon time.Duration) {
	factors := map[string]float64{}
	worst := []Headroom{}
	known := true
	for _, h := range a.Resources {
		if _, seen := factors[h.Name]; !seen {
			worst = append(worst, h)
			known = known && h.growth != nil
		}
		factors[h.Name] = max(factors[h.Name], (h.ZoneDown+max(*cmp.Or(h.growth, new(0.0)), 0)*days(horizon))/h.Limit)
	}

	space := factors[DiskSpace]
	delete(factors, DiskSpace)
	speed := slices.Max(slices.Collect(maps.Values(factors)))
	a.Resources = worst
	if a.loaded {
		a.AddPerZone = int(math.Ceil((max(space, speed, 1) - 1) * float64(a.Nodes) / float64(a.Zones)))
	}

	var remedies []string
	if a.AddPerZone > 0 {
		remedies = append(remedies, fmt.Sprintf("go from %d to %d nodes", a.Nodes, a.Nodes+a.AddPerZone*a.Zones))
	}
	if fastEnough := speed <= 1 || !a.loaded; fastEnough && space > 1 {
		remedies = append(remedies, "grow the disks by "+percent(space-1))
	}

	a.Advice = cmp.Or(strings.Join(remedies, ", or "), "add nothing")
	a.Advice = sentence("For the next %v days, %v.", days(horizon), a.Advice)
	if !known {
		a.Advice += " This ignores growth that is still unknown: disks need some hours of history, and traffic 14 days."
	}
}

// WriteText prints the assessment.
func (a *Assessment) WriteText(w io.Writer) {
	fmt.Fprint(
		w,
		sentence("Datacenter %v: nodes %v, zones %v, history %v, peak %v op/s", a.Datacenter, a.Nodes, a.Zones,
			duration(a.HistorySeconds), a.PeakRate),
	)
	if a.TrafficGrowth != nil {
		fmt.Fprintf(w, ", %+.0f%% in 30 days", *a.TrafficGrowth*30*100)
	}
	rows := [][]string{{}, {}, {"Resource", "Node", "Used", "Zone down", "Limit", "Headroom", "Reaches the limit"}}
	for _, h := range a.Resources {
		down := percent(h.ZoneDown)
		if a.Zones == 1 {
			down = "-"
		}
		rows = append(rows, []string{h.Name, h.Node, percent(h.Used), down, percent(h.Limit),
			percent(max(h.Limit-h.ZoneDown, 0)), h.when()})
	}
	writeTable(w, rows)
	verdict := "yes"
	if !a.SurvivesZone {
		verdict = "NO: " + strings.Join(a.ZoneProblems, "; ")
	}
	fmt.Fprintf(w, "\nSurvives the loss of a zone: %s\n", verdict)
	if first := &a.Resources[0]; first.DaysLeft != nil {
		fmt.Fprintf(w, "Runs out first: %s on %s, %s\n", first.Name, first.Node, first.when())
	}
	fmt.Fprintln(w, strings.Join(append([]string{a.Advice}, a.Notes...), "\n"))
}

func (h *Headroom) when() string {
	switch {
	case h.DaysLeft == nil && h.growth == nil:
		return "growth unknown"
	case h.DaysLeft == nil:
		return "not growing"
	case *h.DaysLeft == 0:
		return "now"
	}
	return sentence("in %v days", math.Round(*h.DaysLeft*10)/10)
}
