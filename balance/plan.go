package balance

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

// PlanSchema identifies the JSON format of a Plan.
const PlanSchema = "helenus.balance.plan/1"

// Plan is a sequence of steps and their effects. A plan from another tool needs only Steps.
type Plan struct {
	Schema    string    `json:"schema"`
	RingHash  string    `json:"ring_hash,omitempty"`
	Goal      Goal      `json:"goal"`
	Summary   Summary   `json:"summary"`
	Steps     []Step    `json:"steps"`
	Ownership Ownership `json:"ownership"`
	Frontier  []Point   `json:"frontier,omitempty"`
	Warnings  []string  `json:"warnings,omitempty"`
	Claims    *Claims   `json:"claims,omitempty"`
}

// Summary holds the totals of a plan.
type Summary struct {
	Moves      int       `json:"moves"`
	Bytes      Amount    `json:"bytes"`
	Distance   Amount    `json:"distance"`
	RackScore  int       `json:"rack_score"`
	Cleanups   int       `json:"cleanups"`
	LowerBound Amount    `json:"lower_bound_bytes"`
	Gap        float64   `json:"gap"` // relative excess over LowerBound; -1 if no bound is known
	Proof      string    `json:"proof,omitempty"`
	ETA        float64   `json:"eta_seconds,omitempty"`
	PeakDisk   *DiskPeak `json:"peak_disk,omitempty"`
	// Rewritten estimates the bytes that the cleanups write. Only measured load has it.
	Rewritten Amount `json:"rewritten_bytes,omitempty"`
	// DeviationBound is a lower bound on the worst deviation of any ring. Only measured load has one.
	DeviationBound float64 `json:"deviation_bound,omitempty"`
}

// The values of Summary.Proof, which says whether the plan is known to be optimal. ProofExhaustive means that every
// possible plan was considered. ProofBound means that the plan streams no more bytes than a proven lower bound.
// ProofHeuristic means that a better plan may exist, and Summary.Gap then says how much better it could be at most.
const (
	ProofExhaustive = "exhaustive"
	ProofBound      = "bound"
	ProofHeuristic  = "heuristic"
)

// DiskPeak is the largest growth of any node's data during the plan.
type DiskPeak struct {
	Node  string `json:"node"`
	Bytes Amount `json:"bytes"`
}

// Step is one topology change and the cleanup after it.
type Step struct {
	N             int                  `json:"n"`
	Op            string               `json:"op"`
	Node          string               `json:"node"`
	From          string               `json:"from,omitempty"`
	To            string               `json:"to,omitempty"`
	Tokens        []string             `json:"tokens,omitempty"` // for a bootstrap with several tokens
	Bytes         Amount               `json:"bytes,omitempty"`
	Streams       []Stream             `json:"streams,omitempty"`
	Cleanup       []string             `json:"cleanup"`
	CleanupNeeded []string             `json:"cleanup_needed,omitempty"`
	Ranges        map[string]RangeDiff `json:"ranges,omitempty"`
	Command       []string             `json:"command,omitempty"`
	DiskAfter     map[string]Amount    `json:"disk_after,omitempty"`
	DependsOn     []int                `json:"depends_on"`
}

// Stream is one range that a node sends to another in a step.
type Stream struct {
	Keyspace string    `json:"keyspace"`
	Range    [2]string `json:"range"`
	From     string    `json:"from"`
	To       string    `json:"to"`
	Bytes    Amount    `json:"bytes"`
}

// RangeDiff lists the ranges that a node replicates before and after a step.
type RangeDiff struct {
	Before [][2]string `json:"before"`
	After  [][2]string `json:"after"`
}

// Ownership is each node's share before and after a plan.
type Ownership struct {
	Before map[string]Share `json:"before"`
	After  map[string]Share `json:"after"`
	Stats  Stats            `json:"stats"`
}

// Share is one node's ownership.
type Share struct {
	Primary   float64 `json:"primary"`   // fraction of its datacenter's tokens
	Effective float64 `json:"effective"` // fraction of all data, including replicas
	Bytes     Amount  `json:"bytes"`
	Deviation float64 `json:"deviation"` // relative to the ideal share in the goal's mode
}

// Stats is the evenness of the nodes' data before and after a plan.
type Stats struct {
	Before Evenness `json:"before"`
	After  Evenness `json:"after"`
}

// Evenness summarizes how evenly data is spread. Each node's size is taken relative to the mean of its datacenter,
// after adjusting for weights.
type Evenness struct {
	MaxOverMean float64 `json:"max_over_mean"`
	MinOverMean float64 `json:"min_over_mean"`
	StdDev      float64 `json:"stdev"`
	Worst       float64 `json:"worst_deviation"`
}

// Point describes the balance that a given number of moves can achieve. The points for increasing numbers of moves form
// the plan's frontier, from which an operator can see whether a shorter plan is good enough.
type Point struct {
	Moves     int     `json:"moves"`
	Bytes     Amount  `json:"bytes"`
	Worst     float64 `json:"worst_deviation"`
	RackScore int     `json:"rack_score"`
	Knee      bool    `json:"knee,omitempty"`
	Steps     []Step  `json:"plan,omitempty"`
}

// Claims are the totals that a plan's author states. Verify checks them.
type Claims struct {
	Moves     *int   `json:"moves,omitempty"`
	Bytes     Amount `json:"bytes,omitempty"`
	RackScore *int   `json:"rack_score,omitempty"`
}

// ParsePlan decodes a plan in JSON. Use Verify to validate it.
func ParsePlan(data []byte) (*Plan, error) {
	var p Plan
	dec := json.NewDecoder(bytes.NewReader(data))
	if err := dec.Decode(&p); err != nil {
		return nil, fmt.Errorf("balance: plan JSON: %w", err)
	}
	if _, err := dec.Token(); err != io.EOF {
		return nil, errors.New("balance: plan JSON: unexpected data after the plan")
	}
	if p.Schema != "" && p.Schema != PlanSchema {
		return nil, fmt.Errorf("balance: plan JSON: schema is %q, not %q", p.Schema, PlanSchema)
	}
	return &p, nil
}

// action parses a step's node, operation and tokens into an Action.
func (m *Model) action(s *Step) (Action, error) {
	node, ok := m.ByID[s.Node]
	a := Action{Node: node}
	if !ok {
		return a, fmt.Errorf("unknown node %s", s.Node)
	}

	switch s.Op {
	case OpMove, "":
		a.Kind = MoveNode
	case OpJoin, "join":
		a.Kind = JoinNode
	case OpLeave, "leave":
		a.Kind = LeaveNode
		// The step does not list the tokens that a leaving node releases. The caller fills in From.
		return a, nil
	case OpMoveToken:
		a.Kind = MoveToken
	default:
		return a, fmt.Errorf("unknown operation %q", s.Op)
	}

	to := s.Tokens
	if len(to) == 0 {
		to = []string{s.To}
	}
	for _, t := range to {
		p, err := m.Ring.ParseToken(t)
		if err != nil {
			return a, err
		}
		if slices.Contains(a.To, p) {
			return a, fmt.Errorf("token %s is listed twice", t)
		}
		a.To = append(a.To, p)
	}

	if a.Kind != JoinNode {
		if len(a.To) != 1 {
			return a, fmt.Errorf("%s takes one token", s.Op)
		}
		p, err := m.Ring.ParseToken(s.From)
		if err != nil {
			return a, fmt.Errorf("wrong from: %w", err)
		}
		a.From = append(a.From, p)
	}
	return a, nil
}

// Figures are the numbers by which plans are compared.
type Figures struct {
	Bytes     float64
	Moves     int
	RackScore int // 0 if racks alternate
}

// Figures returns the numbers by which p is compared with other plans.
func (p *Plan) Figures() Figures {
	return Figures{p.Summary.Bytes.Float(), p.Summary.Moves, p.Summary.RackScore}
}

// Less reports whether f is better than g under the objective's order of priority.
func (f Figures) Less(g Figures, objective []string) bool {
	for _, by := range objective {
		switch {
		case by == ByMoves && f.Moves != g.Moves:
			return f.Moves < g.Moves
		case by == ByBytes && !NearlyEqual(f.Bytes, g.Bytes):
			return f.Bytes < g.Bytes
		case by == ByRack && f.RackScore != g.RackScore:
			return f.RackScore < g.RackScore
		}
	}
	return false
}
