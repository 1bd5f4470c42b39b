package sizing

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// perZoneMax limits the size of a recommended cluster.
const perZoneMax = 100

// Plan is the result of Solve.
type Plan struct {
	Need        string       `json:"need"`
	Answers     []Answer     `json:"answers"` // best first
	Currency    string       `json:"currency,omitempty"`
	Figures     []Figure     `json:"figures"`
	Notes       []string     `json:"notes"`
	Measurement *Measurement `json:"measurement"`

	model *model
}

// Answer is a cluster and what is predicted for it.
type Answer struct {
	Machine      string `json:"instance_type"`
	Arch         string `json:"arch,omitempty"`
	NodesPerZone int    `json:"nodes_per_zone"`
	// NodesRange is the nodes per zone under optimistic and pessimistic assumptions; 0 if no number is enough.
	NodesRange [2]int  `json:"nodes_per_zone_range"`
	Volume     string  `json:"volume_type,omitempty"` // empty for a local disk
	Disk       Disk    `json:"disk"`
	DataBytes  float64 `json:"data_bytes_per_node"`
	LimitedBy  string  `json:"limited_by"`
	// RateMax is the highest sustainable rate, with all nodes up.
	RateMax        float64    `json:"max_rate"`
	RateRange      [2]float64 `json:"max_rate_range"`
	Resources      []Resource `json:"resources"`
	ZoneDown       float64    `json:"utilization_zone_down"`
	ReplaceSeconds float64    `json:"replace_seconds"`
	Cost           *Cost      `json:"monthly_cost"` // nil without prices
	Arithmetic     []Figure   `json:"arithmetic"`
}

// Solve returns up to count clusters that meet a need, each of another type of machine. If perZone is not 0, it
// considers only that number of nodes per zone.
func Solve(m *Measurement, need *Need, catalog *Catalog, perZone, count int) (*Plan, error) {
	expected := &model{Measurement: m, need: need, catalog: catalog}
	switch err := cmp.Or(need.CheckAvailability(m.Consistency), need.Goals.Fit(m.Operations)); {
	case err != nil:
		return nil, err
	case m.Replicas == 1 && need.Replicas > 1:
		return nil, errors.New("a measurement with one replica does not show the cost of replication; measure again")
	case expected.dataBytes() == 0:
		return nil, errors.New("the amount of data is unknown; give --data or --growth")
	}
	var found []*node
	for i := range catalog.Machines {
		if n := expected.best(&catalog.Machines[i], perZone); n != nil {
			found = append(found, n)
		}
	}
	if len(found) == 0 {
		return nil, expected.impossible(cmp.Or(perZone, perZoneMax))
	}
	slices.SortStableFunc(found, (*node).compare)
	p := &Plan{Need: expected.describeNeed(), Figures: expected.figures(), Notes: expected.notes(), Measurement: m,
		model: expected}
	if catalog.priced() {
		p.Currency = catalog.Currency
	}
	for _, n := range found[:min(count, len(found))] {
		p.Answers = append(p.Answers, n.answer())
	}
	return p, nil
}

// best returns the cheapest cluster of a machine that meets the need, or nil. That is not always the smallest one,
// because more memory can save IOPS.
func (m *model) best(machine *Machine, only int) (best *node) {
	for perZone := max(only, 1); perZone <= cmp.Or(only, perZoneMax); perZone++ {
		if n := m.predict(machine, perZone); n.check() == nil && (best == nil || n.compare(best) < 0) {
			best = n
		}
	}
	return best
}

// impossible explains why even the largest machine is not enough.
func (m *model) impossible(perZone int) error {
	largest := slices.MaxFunc(m.catalog.Machines, func(a, b Machine) int {
		return cmp.Or(cmp.Compare(a.VCPUs, b.VCPUs), cmp.Compare(a.Disk.GiB, b.Disk.GiB))
	})
	return fmt.Errorf("no cluster can meet this need: with %d nodes of %s, %w", perZone*zones, largest.Name,
		m.predict(&largest, perZone).check())
}

// compare ranks by cost if there are prices, and then by cores and disk.
func (n *node) compare(o *node) int {
	byCost := 0
	if n.catalog.priced() {
		byCost = cmp.Compare(n.cost().Total, o.cost().Total)
	}
	return cmp.Or(byCost, cmp.Compare(n.nodes*n.machine.VCPUs, o.nodes*o.machine.VCPUs),
		cmp.Compare(n.nodes*n.disk.GiB, o.nodes*o.disk.GiB), cmp.Compare(n.nodes, o.nodes))
}

func (n *node) answer() Answer {
	a := Answer{
		Machine: n.machine.Name, Arch: n.machine.Arch, NodesPerZone: int(n.nodes) / zones, Disk: n.disk,
		DataBytes: n.bytes, LimitedBy: n.busiest().Name, RateMax: n.rateMax(), Resources: n.resources,
		ZoneDown: n.busiest().Used() * ZoneFailure.surge(n.nodes), ReplaceSeconds: n.replaceSeconds(),
		Arithmetic: n.arithmetic(),
	}
	// What rules out a smaller cluster matters more than the speed of a volume, which was chosen to fit.
	if s := shortage(""); a.NodesPerZone > 1 && errors.As(n.predict(n.machine, a.NodesPerZone-1).check(), &s) {
		a.LimitedBy = string(s)
	}
	if !n.machine.hasLocalDisk() {
		a.Volume = n.catalog.Volume.Name
	}
	cost := n.cost()
	if n.catalog.priced() {
		a.Cost = &cost
	}
	for i, bias := range []float64{-1, 1} {
		biased := *n.model
		biased.bias = bias
		if other := biased.best(n.machine, 0); other != nil {
			a.NodesRange[i] = int(other.nodes) / zones
		}
		same := biased.predict(n.machine, a.NodesPerZone)
		for r, bought := range n.resources {
			if bought.Name != CPU {
				same.resources[r].Capacity = bought.Capacity
			}
		}
		a.RateRange[1-i] = same.rateMax()
	}
	return a
}
