package balance

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
)

// Verdict is the result of Verify.
type Verdict struct {
	Valid    bool   `json:"valid"`
	Reason   string `json:"reason,omitempty"` // why the plan is invalid
	Step     int    `json:"step,omitempty"`   // the invalid step, or 0 for the plan as a whole
	Outdated bool   `json:"stale,omitempty"`
	Balanced bool   `json:"balanced"`
	// Rewritten and DeviationBound are as in Summary.
	Rewritten      Amount  `json:"rewritten_bytes,omitempty"`
	DeviationBound float64 `json:"deviation_bound,omitempty"`

	Mode      string        `json:"mode"`
	Moves     int           `json:"moves"`
	Bytes     Amount        `json:"bytes"`
	Distance  Amount        `json:"distance"` // total token distance of all moves
	RackScore int           `json:"rack_score"`
	Cleanups  int           `json:"cleanups"`
	Steps     []StepVerdict `json:"steps"`
	PeakDisk  *DiskPeak     `json:"peak_disk,omitempty"`
	Ownership Ownership     `json:"ownership"`
	Warnings  []string      `json:"warnings,omitempty"`
}

// StepVerdict is the effect of one step.
type StepVerdict struct {
	N         int                          `json:"n"`
	Bytes     Amount                       `json:"bytes"`
	Keyspaces map[string]map[string]Amount `json:"keyspaces,omitempty"` // bytes received, by keyspace and node
	// Cleanup lists the moved node and all nodes whose ranges changed.
	Cleanup       []string          `json:"cleanup"`
	CleanupNeeded []string          `json:"cleanup_needed"` // the nodes that lost data
	Disk          map[string]Amount `json:"disk,omitempty"` // peak usage of the affected nodes
}

// detailTokensMax is the largest ring, in tokens, for which steps list their streams and disk usage.
const detailTokensMax = 2048

// verifier replays a plan step by step and builds its Verdict. BuildPlan also uses it, to compute the details of the
// steps of a new plan.
type verifier struct {
	model      *Model
	goal       Goal
	replay     *Replay
	verdict    *Verdict
	start      []Bytes
	dirty      []bool
	leftovers  *Leftovers
	rewritten  float64
	joined     []bool
	bytes      Bytes
	distance   Bytes
	peak       Bytes
	detail     bool
	building   bool // set by BuildPlan: write the results into the plan's steps
	plan       *Plan
	listRanges bool // the ring is small enough to list each node's ranges
	sized      bool // sizes are in bytes, so disks can be checked
	// goalMismatch is set if the plan is stale and its goal no longer applies to the ring, for example because a
	// joining node has already joined. No steps are replayed in that case.
	goalMismatch bool
}

// Verify replays a plan from any source on a ring. It checks that each step is possible, that nodes clean up, that
// disks have enough space, and that the ring ends up balanced. An invalid plan is reported in the Verdict; an error
// means that the ring or the goal is malformed.
func Verify(p *Plan, r *Ring) (*Verdict, error) {
	j, err := newVerifier(p, r)
	if err != nil {
		return nil, err
	}
	j.unknownKeyspaces(p)
	if j.goalMismatch {
		p = &Plan{}
	}
	j.run(p)
	return j.verdict, nil
}

func newVerifier(p *Plan, r *Ring) (*verifier, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	goal, err := p.Goal.normalized(r)
	if err != nil {
		return nil, err
	}

	stale := p.RingHash != "" && p.RingHash != r.Hash()
	members, unfit := goal.applyTo(r)
	if unfit != nil {
		if !stale {
			return nil, unfit
		}
		goal.Join = nil
		goal.Leave = nil
		goal.Weights = nil
		members = r
	}

	m, err := NewModel(members)
	if err != nil {
		return nil, err
	}

	j := &verifier{
		model:        m,
		goal:         goal,
		replay:       NewReplay(m),
		verdict:      &Verdict{Valid: true},
		sized:        r.Measured(),
		goalMismatch: unfit != nil,
	}
	j.start = slices.Clone(j.replay.Stored)
	j.dirty, j.joined = make([]bool, len(m.Ring.Nodes)), make([]bool, len(m.Ring.Nodes))
	j.leftovers = NewLeftovers(j.replay, &j.goal)

	tokens := 0
	for i := range m.Ring.Nodes {
		tokens += len(m.Ring.Nodes[i].Tokens)
	}
	j.detail = tokens <= detailTokensMax
	j.listRanges = tokens <= rangesTokensMax

	if p.RingHash == "" {
		j.verdict.Warnings = append(j.verdict.Warnings, "the plan has no ring hash: it may be stale")
	} else if stale {
		j.verdict.Outdated = true
		j.fail(0, "stale: the ring is no longer the one that the plan was made for")
		if unfit != nil {
			j.verdict.Reason += " (" + strings.TrimPrefix(unfit.Error(), "balance: goal: ") + ")"
		}
	}
	return j, nil
}

func (ve *verifier) fail(step int, format string, args ...any) {
	if ve.verdict.Valid {
		ve.verdict.Valid = false
		ve.verdict.Step = step
		ve.verdict.Reason = fmt.Sprintf(format, args...)
	}
}

func (ve *verifier) run(p *Plan) {
	before, _ := ve.ownership(ve.owning)
	ve.verdict.Ownership.Before, ve.verdict.Ownership.Stats.Before = before.shares, before.stats
	for i := range p.Steps {
		if !ve.step(i+1, &p.Steps[i]) {
			break
		}
	}
	after, balanced := ve.ownership(ve.owning)
	ve.verdict.Ownership.After, ve.verdict.Ownership.Stats.After = after.shares, after.stats
	ve.verdict.Balanced = balanced
	ve.verdict.Mode = after.mode
	ve.verdict.DeviationBound = after.bound
	ve.verdict.Warnings = append(ve.verdict.Warnings, after.notes...)
	ve.verdict.Bytes, ve.verdict.Distance = ve.model.show(ve.bytes), show(ve.distance.Big(), 0)
	if ve.model.Ring.Sampled() {
		ve.verdict.Rewritten = showFloat(ve.rewritten)
	}
	ve.verdict.RackScore = ve.model.rackScore(ve.replay)
	ve.verdict.Warnings = append(ve.verdict.Warnings, ve.model.warnings(&ve.goal, ve.owning)...)
	if (ve.goal.Racks == RacksRequire || ve.goal.Objective[0] == ByRack) && ve.verdict.RackScore > 0 {
		ve.verdict.Warnings = append(ve.verdict.Warnings,
			fmt.Sprintf("racks should alternate, but %d runs of consecutive tokens repeat a rack; "+
				"racks of unequal size cannot alternate everywhere", ve.verdict.RackScore))
	}
	ve.finish(p)
}

// unknownKeyspaces adds a warning for each keyspace that the plan streams but the ring does not have. This happens if
// the plan is for another cluster, or was made from pasted nodetool output, which has no keyspace names.
func (ve *verifier) unknownKeyspaces(p *Plan) {
	// If a ring has no keyspaces, the model assumes one, whose name is empty.
	known := map[string]bool{"": true}
	for _, s := range ve.model.spaces {
		known[s.name] = true
	}
	for i := range p.Steps {
		for _, s := range p.Steps[i].Streams {
			if !known[s.Keyspace] {
				known[s.Keyspace] = true
				ve.verdict.Warnings = append(ve.verdict.Warnings,
					fmt.Sprintf("step %d streams keyspace %s, which the ring does not have", i+1, s.Keyspace))
			}
		}
	}
}

// owning reports whether a node currently holds tokens.
func (ve *verifier) owning(node int) bool { return len(ve.replay.Tokens[node]) > 0 }

// measurementError is by how much two measurements of a node's deviation may differ.
const measurementError = 0.03

func (ve *verifier) finish(p *Plan) {
	// Measured load may not allow any balanced ring. Such a plan must say how far it gets.
	claimed := p.Ownership.Stats.After.Worst + measurementError
	closest := ve.model.Ring.Sampled() && (ve.building || ve.verdict.Ownership.Stats.After.Worst <= claimed)
	partial := ve.goal.MovesMax > 0 || ve.goal.BytesMax != "" || closest

	if ve.goal.MovesMax > 0 && ve.verdict.Moves > ve.goal.MovesMax {
		ve.fail(0, "%d moves exceed the limit of %d", ve.verdict.Moves, ve.goal.MovesMax)
	}
	if ve.goal.BytesMax != "" && Decimal(ve.verdict.Bytes).Rat().Cmp(Decimal(ve.goal.BytesMax).Rat()) > 0 {
		ve.fail(0, "%s bytes exceed the limit of %s", ve.verdict.Bytes, ve.goal.BytesMax)
	}
	if !ve.verdict.Balanced && !partial {
		ve.fail(0, "unbalanced end: %s deviates from its ideal share by %.4g%%", ve.worstName(),
			100*ve.verdict.Ownership.Stats.After.Worst)
	}

	for _, join := range ve.goal.Join {
		if !ve.owning(ve.model.ByID[join.ID]) {
			ve.fail(0, "%s should join but does not", join.ID)
		}
	}
	for _, id := range ve.goal.Leave {
		if ve.owning(ve.model.ByID[id]) {
			ve.fail(0, "%s should leave but does not", id)
		}
	}
	for node, dirty := range ve.dirty {
		if dirty && ve.owning(node) {
			ve.fail(0, "missing cleanup: %s never cleans up what it lost", ve.model.Ring.Nodes[node].ID)
		}
	}

	if c := p.Claims; c != nil {
		if c.Moves != nil && *c.Moves != ve.verdict.Moves {
			ve.fail(0, "claims %d moves, has %d", *c.Moves, ve.verdict.Moves)
		}
		if c.Bytes != "" && !c.Bytes.same(ve.verdict.Bytes) {
			ve.fail(0, "claims %s bytes, streams %s", c.Bytes, ve.verdict.Bytes)
		}
		if c.RackScore != nil && *c.RackScore != ve.verdict.RackScore {
			ve.fail(0, "claims rack score %d, ends with %d", *c.RackScore, ve.verdict.RackScore)
		}
	}
}

func (ve *verifier) worstName() string {
	worst, name := -1.0, "a node"
	for i := range ve.model.Ring.Nodes {
		id := ve.model.Ring.Nodes[i].ID
		if s, ok := ve.verdict.Ownership.After[id]; ok && math.Abs(s.Deviation) > worst {
			worst = math.Abs(s.Deviation)
			name = id
		}
	}
	return name
}

// step replays one step, and returns false if it is impossible.
func (ve *verifier) step(n int, s *Step) bool {
	a, err := ve.model.action(s)
	if err == nil && a.Kind == LeaveNode {
		a.From = slices.Clone(ve.replay.Tokens[a.Node])
	}
	if err == nil {
		err = ve.replay.Check(a)
	}
	if err != nil {
		ve.fail(n, "%v", err)
		if ve.verdict.Outdated {
			ve.verdict.Reason += fmt.Sprintf(" (step %d: %v)", n, err)
		}
		return false
	}

	out := StepVerdict{N: n}
	ranges := ve.rangesBefore()
	if ve.goal.Cleanup == CleanupDeferred {
		ve.replay.Try(a, func(c RangeChange) { ve.checkReceivers(n, c) })
	}
	e := ve.replay.Apply(a, ve.rangeVisitor(&out, s))

	if ve.building && ranges != nil {
		s.Ranges = map[string]RangeDiff{}
		for _, v := range e.touched {
			s.Ranges[ve.model.Ring.Nodes[v].ID] = RangeDiff{ranges[v], ve.ranges(v)}
		}
	}

	if a.Kind == MoveNode || a.Kind == MoveToken {
		ve.verdict.Moves++
		d := Distance(a.From[0], a.To[0], ve.model.Size)
		if back := ve.model.Size.Sub(d); back.Less(d) {
			d = back
		}
		ve.distance = ve.distance.Add(bytesIn(d, 1))
	}

	ve.bytes = ve.bytes.Add(e.Bytes)
	out.Bytes = ve.model.show(e.Bytes)
	if s.Bytes != "" && !s.Bytes.same(out.Bytes) && !ve.building {
		ve.verdict.Warnings = append(
			ve.verdict.Warnings,
			fmt.Sprintf("step %d says %s bytes, streams %s", n, s.Bytes, out.Bytes),
		)
	}

	ve.disk(n, &out, e)
	ve.cleanup(n, s, a, &out, e)
	ve.verdict.Steps = append(ve.verdict.Steps, out)
	return true
}

// rangesBefore returns the ranges of all nodes, or nil if the plan does not list them.
func (ve *verifier) rangesBefore() [][][2]string {
	if !ve.building || !ve.listRanges {
		return nil
	}
	out := make([][][2]string, len(ve.model.Ring.Nodes))
	for v := range out {
		out[v] = ve.ranges(int32(v))
	}
	return out
}

// rangeVisitor returns the function to call for each range whose replicas a step changes. The function records the
// leftovers and the streams.
func (ve *verifier) rangeVisitor(out *StepVerdict, s *Step) func(RangeChange) {
	return func(c RangeChange) {
		ve.leftovers.record(c)
		if !ve.detail {
			return
		}
		for _, space := range c.Place.Data {
			w := ve.model.show(space.between(c.Left, c.Right))
			for _, v := range c.After {
				if slices.Contains(c.Before, v) {
					continue
				}
				id := ve.model.Ring.Nodes[v].ID
				out.received(space.name, id, space.between(c.Left, c.Right), ve.model)
				if ve.building {
					s.Streams = append(s.Streams, ve.stream(space.name, c, v, w))
				}
			}
		}
	}
}

func (v *StepVerdict) received(keyspace, node string, w Bytes, m *Model) {
	if v.Keyspaces == nil {
		v.Keyspaces = map[string]map[string]Amount{}
	}
	if v.Keyspaces[keyspace] == nil {
		v.Keyspaces[keyspace] = map[string]Amount{}
	}
	sum := new(big.Rat).SetFrac(w.Big(), pow10(m.Scale))
	if was := v.Keyspaces[keyspace][node]; was != "" {
		sum.Add(sum, Decimal(was).Rat())
	}
	scaled := sum.Mul(sum, new(big.Rat).SetInt(pow10(m.Scale)))
	v.Keyspaces[keyspace][node] = show(new(big.Int).Quo(scaled.Num(), scaled.Denom()), m.Scale)
}

// stream describes the transfer of range c to the node to. The source is a replica that loses the range, or the range's
// primary replica if none loses it.
func (ve *verifier) stream(keyspace string, c RangeChange, to int32, w Amount) Stream {
	st := Stream{Keyspace: keyspace, To: ve.model.Ring.Nodes[to].ID, Bytes: w,
		Range: [2]string{ve.model.Ring.FormatToken(c.Left), ve.model.Ring.FormatToken(c.Right)}}
	for i, v := range c.Before {
		if i == 0 || !slices.Contains(c.After, v) {
			st.From = ve.model.Ring.Nodes[v].ID
		}
		if !slices.Contains(c.After, v) {
			break
		}
	}
	return st
}

// checkReceivers handles a node that becomes a replica of range c while it still has leftovers. Leftovers of the same
// range could resurrect deleted rows whose tombstones have been purged in the meantime. When building a plan,
// checkReceivers adds a cleanup to the previous step. When verifying a plan, it marks the plan as invalid.
func (ve *verifier) checkReceivers(n int, c RangeChange) {
	for _, v := range c.After {
		switch {
		case !ve.leftovers.blocks(v, c):
		case ve.building:
			ve.cleanUpBefore(n, v)
		case ve.model.Ring.CleansBeforeReceiving: // the cluster cleans up first, whatever the plan says
			ve.clean(v)
		default:
			ve.fail(n, "unsafe deferral: %s regains (%s, %s], which it lost and has not cleaned up",
				ve.model.Ring.Nodes[v].ID, ve.model.Ring.FormatToken(c.Left), ve.model.Ring.FormatToken(c.Right))
		}
	}
}

// cleanUpBefore makes node v clean up before step n, by adding it to the cleanups of the previous step.
func (ve *verifier) cleanUpBefore(n int, v int32) {
	s, id := &ve.plan.Steps[n-2], ve.model.Ring.Nodes[v].ID
	s.Cleanup = append(s.Cleanup, id)
	if _, listed := s.DiskAfter[id]; listed {
		s.DiskAfter[id] = ve.model.show(ve.replay.Stored[v])
	}
	ve.clean(v)
}

func (ve *verifier) clean(v int32) {
	ve.verdict.Cleanups++
	ve.dirty[v], ve.replay.Uncleaned[v] = false, Bytes{}
	ve.rewritten += ve.leftovers.clean(v)
}

// disk checks that the affected nodes have enough disk space during step n. At its peak, a node holds the data that it
// had before, the data that it receives, and any data from earlier steps that it has not cleaned up.
func (ve *verifier) disk(n int, out *StepVerdict, e Effect) {
	if ve.detail {
		out.Disk = make(map[string]Amount, len(e.touched))
	}
	for _, v := range e.touched {
		node := &ve.model.Ring.Nodes[v]
		// Stored already excludes the ranges lost in this step, but they stay on disk until the cleanup.
		held := ve.replay.Stored[v].Add(ve.replay.Loss[v]).Add(ve.replay.Uncleaned[v])
		if ve.detail {
			out.Disk[node.ID] = ve.model.show(held)
		}

		if held.cmp(ve.start[v]) <= 0 {
			continue
		}
		extra := held.Sub(ve.start[v])
		if ve.peak.cmp(extra) < 0 {
			ve.peak = extra
			ve.verdict.PeakDisk = &DiskPeak{node.ID, ve.model.show(extra)}
		}

		if node.DiskFree == nil || !ve.sized {
			continue
		}
		free := new(big.Rat).SetInt(new(big.Int).Mul(node.DiskFree, pow10(ve.model.Scale)))
		free.Mul(free, new(big.Rat).Sub(big.NewRat(1, 1), ve.goal.Headroom.Rat()))
		if new(big.Rat).SetInt(extra.Big()).Cmp(free) > 0 {
			ve.fail(n, "disk: %s needs %s bytes more and has %s free (headroom %s)", node.ID, ve.model.show(extra),
				node.DiskFree, orZero(ve.goal.Headroom))
		}
	}
}

func orZero(d Decimal) Decimal {
	if d == "" {
		return "0"
	}
	return d
}

// cleanup works out which nodes must clean up after step n under the goal's cleanup policy, and marks the plan as
// invalid if the step does not list them all.
func (ve *verifier) cleanup(n int, s *Step, a Action, out *StepVerdict, e Effect) {
	mover := int32(a.Node)
	if a.Kind == MoveNode || a.Kind == MoveToken {
		out.Cleanup = append(out.Cleanup, ve.model.Ring.Nodes[mover].ID)
	}
	for _, v := range e.touched {
		if len(ve.replay.Tokens[v]) == 0 || (a.Kind == JoinNode && v == mover) {
			continue // a departed or new node has nothing to clean up
		}
		id := ve.model.Ring.Nodes[v].ID
		if v != mover {
			out.Cleanup = append(out.Cleanup, id)
		}
		if ve.replay.mark[v]&markLost != 0 {
			out.CleanupNeeded = append(out.CleanupNeeded, id)
			ve.dirty[v] = true
			ve.replay.Uncleaned[v] = ve.replay.Uncleaned[v].Add(ve.replay.Loss[v])
		}
	}
	slices.Sort(out.Cleanup)
	slices.Sort(out.CleanupNeeded)

	if ve.building {
		ve.recordCleanups(s, out)
	}

	named := make(map[string]bool, len(s.Cleanup))
	for _, id := range s.Cleanup {
		v, ok := ve.model.ByID[id]
		if !ok {
			ve.fail(n, "cleanup of the unknown node %s", id)
			continue
		}
		named[id] = true
		ve.clean(int32(v))
	}

	if ve.building && ve.detail {
		ve.diskAfter(s, out)
	}

	must := out.Cleanup
	switch ve.goal.Cleanup {
	case CleanupNeeded:
		must = out.CleanupNeeded
	case CleanupDeferred:
		must = nil
	}
	for _, id := range must {
		if !named[id] {
			ve.fail(n, "missing cleanup: %s", id)
		}
	}
}
