package balance

import "math"

// reliefMargin multiplies the tolerance in an estimate of relief. Beside full disks a plan can end somewhat beyond the
// tolerance, and it makes no moves for a gain of less than half the tolerance.
const reliefMargin = 1.5

// Relief returns, by node ID, a low estimate of the bytes that a plan takes from each overloaded node. The ring must be
// sampled, and the goal must balance bytes.
//
// It makes no plan, which takes seconds, and so counts only what every plan that nears the goal must take. A circle
// is left out if the goal is out of reach there, because of its replication, its partitions or its free space. A plan
// may then move little or nothing.
func (t *Task) Relief() map[string]float64 {
	m := t.Model
	stored := NewReplay(m).Stored
	budgets := m.DiskBudgets(&t.Goal)
	tolerance, _ := t.Goal.Tolerance.Rat().Float64()

	relief := map[string]float64{}
	for _, c := range t.Circles {
		if bound, _ := m.limits(&t.Goal, []Circle{c}, stored); bound > tolerance {
			continue
		}

		excess, capacity := m.imbalance(c, stored, budgets, reliefMargin*tolerance)
		if sumOf(excess) > capacity {
			continue
		}
		for i, v := range c.Nodes {
			if excess[i] > 0 {
				relief[m.Ring.Nodes[v].ID] = excess[i]
			}
		}
	}
	return relief
}

// imbalance returns how far each node of a circle is beyond the tolerance, in the order of c.Nodes, and how much the
// nodes below their share have the space to receive. Both are in bytes. budgets is the result of DiskBudgets.
func (m *Model) imbalance(c Circle, stored []Bytes, budgets []float64, tolerance float64) ([]float64, float64) {
	var total, weights float64
	for _, v := range c.Nodes {
		total += stored[v].Float()
		weights += m.weight(v)
	}

	excess := make([]float64, len(c.Nodes))
	capacity := 0.0
	for i, v := range c.Nodes {
		share := total * m.weight(v) / weights
		excess[i] = max(0, stored[v].Float()-float64(share*(1+tolerance)))

		free := math.Inf(1)
		if budgets != nil {
			free = budgets[v]
		}
		capacity += min(free, max(0, share-stored[v].Float()))
	}
	return excess, capacity
}

func sumOf(amounts []float64) (sum float64) {
	for _, amount := range amounts {
		sum += amount
	}
	return sum
}
