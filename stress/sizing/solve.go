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
	Need     string   `json:"need"`
	Answers  []Answer `json:"answers"`          // by datacenter, and then best first
	Verify   []string `json:"verify,omitempty"` // the commands that verify the best answers; set by the caller
	Currency string   `json:"currency,omitempty"`
	Figures  []Figure `json:"figures"`
	Warnings []string `json:"warnings,omitempty"` // of the measurements
	// Corrections say where a table's size, growth, TTL and writes contradict each other, and what the plan assumes.
	Corrections  []string       `json:"corrections,omitempty"`
	Notes        []string       `json:"notes"`
	Measurements []*Measurement `json:"measurements"` // by table
}

// Choice limits the answers of Solve.
type Choice struct {
	Count        int    // answers per datacenter
	NodesPerZone int    // 0 for any
	Datacenter   string // empty for all
}

// Answer is a candidate for a datacenter's nodes, and what is predicted for it.
type Answer struct {
	Datacenter   string `json:"datacenter,omitempty"`
	Machine      string `json:"instance_type"`
	Arch         string `json:"arch,omitempty"`
	NodesPerZone int    `json:"nodes_per_zone"`
	// NodesRange is the nodes per zone if the demands are off by demandError; 0 if no number is enough.
	NodesRange [2]int  `json:"nodes_per_zone_range"`
	Volume     string  `json:"volume_type,omitempty"` // empty for a local disk
	Disk       Disk    `json:"disk"`
	DataBytes  float64 `json:"data_bytes_per_node"`
	// UsedBytes is the highest use of the disk, with garbage, compactions and the commit log.
	UsedBytes      float64       `json:"peak_disk_bytes_per_node"`
	LimitedBy      string        `json:"limited_by"`
	PerOperation   *PerOperation `json:"per_operation"` // nil without clients
	Resources      []Resource    `json:"resources"`
	ZoneDown       float64       `json:"utilization_zone_down"`
	ReplaceSeconds float64       `json:"replace_seconds"`
	Cost           *Cost         `json:"monthly_cost"`       // nil without prices
	CostRange      [2]float64    `json:"monthly_cost_range"` // the total costs of NodesRange
	Arithmetic     []Figure      `json:"arithmetic"`

	node *node
}

// Solve returns the cheapest ways to meet a need in each datacenter, each with another type of machine.
func Solve(need *Need, catalog *Catalog, choice Choice) (*Plan, error) {
	loads, err := need.loads()
	if err != nil {
		return nil, err
	}
	models, err := newModels(need, catalog, loads, choice.Datacenter)
	if err != nil {
		return nil, err
	}
	p := &Plan{}
	for _, m := range models {
		answers, err := m.solve(choice)
		if err != nil {
			return nil, err
		}
		p.Answers = append(p.Answers, answers...)
	}
	if catalog.priced() {
		p.Currency = catalog.Currency
	}
	p.explain(need, catalog, loads)
	return p, nil
}

// newModels returns a model for each datacenter that has replicas, or for only one of them.
func newModels(need *Need, catalog *Catalog, loads []*demand, only string) (models []*model, _ error) {
	for _, datacenter := range need.datacenters() {
		m := newModel(need, catalog, loads, datacenter)
		if len(m.tables) > 0 && cmp.Or(only, datacenter) == datacenter {
			models = append(models, m)
		}
	}
	if len(models) == 0 {
		return nil, fmt.Errorf("no table has replicas in the datacenter %q", only)
	}
	return models, nil
}

func (m *model) solve(choice Choice) (answers []Answer, err error) {
	var found []*node
	for i := range m.catalog.Machines {
		if n := m.best(&m.catalog.Machines[i], choice.NodesPerZone); n != nil {
			found = append(found, n)
		}
	}
	if len(found) == 0 {
		return nil, m.impossible(cmp.Or(choice.NodesPerZone, perZoneMax))
	}
	slices.SortStableFunc(found, (*node).compare)
	for _, n := range found[:min(choice.Count, len(found))] {
		answers = append(answers, n.answer())
	}
	return answers, nil
}

// Best returns the first answer of each datacenter.
func (p *Plan) Best() []Answer {
	return slices.CompactFunc(slices.Clone(p.Answers), func(a, b Answer) bool { return a.Datacenter == b.Datacenter })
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
	return fmt.Errorf("no cluster can meet this need: with %d nodes of %s%s, %w", perZone*zones, largest.Name,
		inDatacenter(m.datacenter), m.predict(&largest, perZone).check())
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
		Datacenter:     n.datacenter,
		Machine:        n.machine.Name,
		Arch:           n.machine.Arch,
		NodesPerZone:   int(n.nodes) / zones,
		Disk:           n.disk,
		DataBytes:      n.bytes(),
		UsedBytes:      n.usedBytes(),
		LimitedBy:      n.busiest().Name,
		PerOperation:   n.perOperation(),
		Resources:      n.resources,
		ZoneDown:       n.busiest().Used() * ZoneFailure.surge(n.nodes),
		ReplaceSeconds: n.replaceSeconds(),
		Arithmetic:     n.arithmetic(),
		node:           n,
	}

	// The shortage that rules out a smaller cluster matters more than the speed of a volume, which was chosen to fit.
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

	for i, factor := range []float64{1 - demandError, 1 + demandError} {
		erring := *n.model
		erring.demandFactor = factor
		if other := erring.best(n.machine, 0); other != nil {
			a.NodesRange[i] = int(other.nodes) / zones
			a.CostRange[i] = other.cost().Total
		}
	}
	return a
}
