package balance

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
)

// Impossible is the error returned when no plan was found that reaches the goal.
type Impossible struct {
	Reason string
	// DiskFull is set if the best plan would fill a disk.
	DiskFull bool
}

// Error implements error.
func (im *Impossible) Error() string { return "balance: impossible: " + im.Reason }

// Task is a validated ring and goal: the input of the planners.
type Task struct {
	Ring    *Ring // the original ring
	Goal    Goal
	Model   *Model // includes the joining nodes
	Leaving []bool // by node
	Vnodes  bool   // some node has several tokens
	Circles []Circle
	// Missed is set by Finish if it rejects a plan only because the ring ends up unbalanced. It is the largest
	// deviation that the plan leaves, from which a planner can suggest a reachable tolerance.
	Missed float64
}

// Quality is what a planner can prove about its plan.
type Quality struct {
	Proof string
	Bound float64 // lower bound on the bytes streamed, in the model's unit
	Known bool    // whether Bound is valid
}

// NewTask validates a ring and a goal. It returns an *Impossible if no plan can exist.
func NewTask(r *Ring, g Goal) (*Task, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	goal, err := g.normalized(r)
	if err != nil {
		return nil, err
	}
	members, err := goal.applyTo(r)
	if err != nil {
		return nil, err
	}
	if err := checkNodesReady(members, &goal); err != nil {
		return nil, err
	}

	m, err := NewModel(members)
	if err != nil {
		return nil, err
	}

	w := &Task{Ring: r, Goal: goal, Model: m, Leaving: make([]bool, len(members.Nodes))}
	for _, id := range goal.Leave {
		w.Leaving[m.ByID[id]] = true
	}
	alive := func(v int) bool {
		return !w.Leaving[v] &&
			(len(members.Nodes[v].Tokens) > 0 ||
				slices.ContainsFunc(goal.Join, func(j Join) bool { return j.ID == members.Nodes[v].ID }))
	}
	for i := range members.Nodes {
		w.Vnodes = w.Vnodes || len(members.Nodes[i].Tokens) > 1
	}

	w.Circles = m.circles(goal.Mode, alive)
	if len(w.Circles) == 0 {
		return nil, &Impossible{Reason: "no node would be left in the ring"}
	}
	return w, w.checkEnoughNodes(alive)
}

// checkEnoughNodes returns an *Impossible if the leaving nodes would leave a domain with fewer nodes than its
// replication factor.
func (t *Task) checkEnoughNodes(alive func(int) bool) error {
	m := t.Model
	for _, p := range m.Places {
		leave, left := false, 0
		for v := range m.Ring.Nodes {
			if !m.InDomain(v, p.Domain) {
				continue
			}
			leave = leave || t.Leaving[v]
			if alive(v) {
				left++
			}
		}
		if leave && left < p.Factor {
			where := "the cluster"
			if p.Domain != AllDatacenters {
				where = "datacenter " + m.DCs[p.Domain]
			}
			return &Impossible{Reason: fmt.Sprintf("RF above nodes: %d would be left in %s, and keyspace %s has %d "+
				"replicas there", left, where, p.Data[0].name, p.Factor)}
		}
	}
	return nil
}

// checkNodesReady rejects a ring with a node that is down, joining, leaving or moving, unless the goal allows it.
func checkNodesReady(r *Ring, g *Goal) error {
	if g.NodesDown {
		return nil
	}
	for i := range r.Nodes {
		n := &r.Nodes[i]
		if n.State == "" || n.State == "UN" || slices.ContainsFunc(g.Join, func(j Join) bool { return j.ID == n.ID }) {
			continue
		}
		if r.MovesWhileDown && n.isDown() {
			continue
		}
		word := map[byte]string{'L': "leaving", 'J': "joining", 'M': "moving"}[n.State[len(n.State)-1]]
		if n.State[0] == 'D' || word == "" {
			word = "down"
		}
		return &Impossible{Reason: fmt.Sprintf("%s is %s (%s): plan again when it is up and normal", n.ID, word,
			n.State)}
	}
	return nil
}

// isDown reports whether a node is down, and neither joining, leaving nor moving.
func (n *Node) isDown() bool { return n.State == "DN" }

// Down returns the IDs of the nodes that are down, if the ring can be balanced without them.
func (r *Ring) Down() (ids []string) {
	for i := range r.Nodes {
		if r.MovesWhileDown && r.Nodes[i].isDown() {
			ids = append(ids, r.Nodes[i].ID)
		}
	}
	return ids
}

// Avoided returns the IDs of the nodes that are down, and must keep exactly the ranges that they have. Only a plan that
// moves tokens for a measured load has the freedom to avoid them.
func (t *Task) Avoided() []string {
	changesMembers := len(t.Goal.Join)+len(t.Goal.Leave) > 0
	if changesMembers || t.Goal.NodesDown || !t.Ring.Sampled() {
		return nil
	}
	return t.Ring.Down()
}

// DownWarnings says what the nodes that are down mean for a plan.
func (t *Task) DownWarnings() (out []string) {
	effect := "a step that streams to or from it must wait until it is back"
	if len(t.Avoided()) > 0 {
		effect = "its load is estimated from the other replicas, and no data moves to or from it; plan again when " +
			"it is back or replaced"
	}
	for _, id := range t.Ring.Down() {
		out = append(out, id+" is down, so "+effect)
	}
	return out
}

// Settled reports whether the ring already meets the goal.
func (t *Task) Settled() bool {
	if len(t.Goal.Join)+len(t.Goal.Leave) > 0 {
		return false
	}
	r := NewReplay(t.Model)
	if t.Goal.racksJustifyMoves() && t.Model.rackScore(r) > 0 {
		return false
	}
	for i := range t.Circles {
		if !t.Circles[i].Judge(t.Model, &t.Goal, r.Tokens, r.Loads(&t.Goal)).Balanced {
			return false
		}
	}
	return true
}

// Finish builds and verifies the Plan for acts. It returns an *Impossible if the plan is invalid.
func (t *Task) Finish(acts []Action, q Quality) (*Plan, error) {
	p, v, err := BuildPlan(t.Ring, t.Goal, acts, t.Model)
	if err != nil {
		return nil, err
	}
	if !v.Valid {
		if !v.Balanced && v.Step == 0 {
			t.Missed = v.Ownership.Stats.After.Worst
		}
		return nil, &Impossible{
			Reason:   fmt.Sprintf("the best plan found fails at step %d: %s", v.Step, v.Reason),
			DiskFull: strings.HasPrefix(v.Reason, "disk:"),
		}
	}

	p.Summary.Proof = q.Proof
	if q.Proof != ProofHeuristic {
		p.Summary.LowerBound = v.Bytes
		return p, nil
	}

	bytes := v.Bytes.Float()
	bound := 0.0
	if q.Known {
		unit, _ := Decimal("1e-" + fmt.Sprint(t.Model.Scale)).Rat().Float64()
		bound = q.Bound * unit
	}
	p.Summary.LowerBound = showFloat(bound)
	if bound > 0 {
		p.Summary.Gap = max(0, bytes/bound-1)
	} else if bytes > 0 {
		p.Summary.Gap = -1
		p.Warnings = append(p.Warnings, "no lower bound is known for this goal: the gap is unknown")
	}
	return p, nil
}

func showFloat(f float64) Amount { return Amount(PositionOfFloat(f).Big().String()) }

// Actions converts the steps of a plan to Actions.
func (t *Task) Actions(p *Plan) (out []Action) {
	for i := range p.Steps {
		if a, err := t.Model.action(&p.Steps[i]); err == nil {
			out = append(out, a)
		}
	}
	return out
}

// WorstDeviation returns the largest relative deviation of any node from its ideal share.
func (t *Task) WorstDeviation(r *Replay) (worst float64) {
	for i := range t.Circles {
		worst = max(worst, t.Circles[i].Judge(t.Model, &t.Goal, r.Tokens, r.Loads(&t.Goal)).worst)
	}
	return worst
}

// DiskBudgets returns, for each node, by how many bytes its data may grow at any point in the plan: its free disk space
// minus the goal's headroom. The budget is infinite for a node whose free space is unknown. The result is nil if the
// ring has no data sizes, or if no node's free space is known.
func (m *Model) DiskBudgets(g *Goal) (out []float64) {
	if !m.Ring.Measured() {
		return nil
	}
	any := false
	for i := range m.Ring.Nodes {
		budget := math.Inf(1)
		if free := m.Ring.Nodes[i].DiskFree; free != nil {
			any = true
			rat := new(big.Rat).SetInt(new(big.Int).Mul(free, pow10(m.Scale)))
			budget, _ = rat.Mul(rat, new(big.Rat).Sub(big.NewRat(1, 1), g.Headroom.Rat())).Float64()
		}
		out = append(out, budget)
	}
	if !any {
		return nil
	}
	return out
}
