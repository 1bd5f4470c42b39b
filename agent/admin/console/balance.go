package console

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

const (
	loadTTL = 10 * time.Second
	// planTTL is how long a plan is reused while the ring, the goal and the load stay the same.
	planTTL = 10 * time.Minute
	// planRest is the pause between two plans for a measure, as a multiple of the time that planning took.
	planRest = 20
	// movesMax limits the moves that are listed.
	movesMax = 20
)

// loadKey includes the viewer's level, because ByteOrdered tokens reveal keys.
type loadKey struct {
	by    string
	level operation.Level
}

// ringLoad is a measurement. It is shared and must not be modified.
type ringLoad struct {
	At        time.Time
	Ring      *balance.Ring
	Tolerance float64
	Shares    map[string]balance.Share // by node ID; nil if the load is unknown
	Actual    report.NodeLoads         // without nodes if only the expected load is known
	Err       error
	goal      balance.Goal
	layout    string            // identifies the tokens and the replication
	stored    string            // identifies the stored goal
	samples   [sha256.Size]byte // identifies the measured load
}

// Heat returns the CSS class for a node's deviation from its share.
func (l *ringLoad) Heat(deviation float64) string {
	switch {
	case deviation > l.Tolerance:
		return "over"
	case deviation < -l.Tolerance:
		return "under"
	}
	return "even"
}

// Outliers returns the number of nodes whose token ranges are beyond the tolerance.
func (l *ringLoad) Outliers() (n int) {
	for _, s := range l.Shares {
		if math.Abs(s.Deviation) > l.Tolerance {
			n++
		}
	}
	return n
}

// deviation returns how far a host is from its share, if that is known. l may be nil.
func (l *ringLoad) deviation(hostID string) (float64, bool) {
	if l != nil {
		if i := slices.IndexFunc(l.Ring.Nodes, func(n balance.Node) bool { return n.HostID == hostID }); i >= 0 {
			_, ok := l.Shares[l.Ring.Nodes[i].ID]
			return l.Deviation(l.Ring.Nodes[i].ID), ok
		}
	}
	return 0, false
}

// ActualOf returns the actual load of a node, or nil.
func (l *ringLoad) ActualOf(id string) *report.NodeLoad {
	if i := slices.IndexFunc(l.Actual.Nodes, func(n report.NodeLoad) bool { return n.Node == id }); i >= 0 {
		return &l.Actual.Nodes[i]
	}
	return nil
}

// Deviation returns how far a node is from its share: actually if that is known, and otherwise by its token ranges.
func (l *ringLoad) Deviation(id string) float64 {
	if n := l.ActualOf(id); n != nil {
		return n.ActualRatio - 1
	}
	return l.Shares[id].Deviation
}

// Unbalanced returns the number of nodes whose Deviation is beyond the tolerance.
func (l *ringLoad) Unbalanced() (n int) {
	for id := range l.Shares {
		if math.Abs(l.Deviation(id)) > l.Tolerance {
			n++
		}
	}
	return n
}

func (l *ringLoad) measure(ctx context.Context, n operation.Node) error {
	load, err := operation.BalanceLoad.Ask(ctx, n, report.RingLoadRequest{Traffic: l.goal.By == balance.MeasureTraffic})
	if err != nil {
		return err
	}
	l.Ring, err = live.Ring(ctx, n)
	if err != nil {
		return err
	}
	if err := live.Apply(l.Ring, &load, &l.goal); err != nil || !l.Ring.Sampled() {
		return err
	}
	v, err := balance.Verify(&balance.Plan{Goal: l.goal}, l.Ring)
	if err != nil {
		return err
	}
	l.Shares, l.Tolerance = v.Ownership.Before, load.Goal.WithDefaults().Tolerance
	l.layout = fmt.Sprint(l.Ring.Hash(), l.Ring.Replication())
	l.stored = fmt.Sprint(load.Goal)
	densities, err := json.Marshal(load.Densities)
	if err != nil {
		return err
	}
	l.samples = sha256.Sum256(densities)
	l.Actual, err = live.Explain(l.Ring, &load, l.goal)
	return err
}

// load returns a measurement that is at most loadTTL old.
func (c *Console) load(ctx context.Context, by string) *ringLoad {
	if err := c.loadsLock.Acquire(ctx, 1); err != nil {
		return &ringLoad{Err: err}
	}
	defer c.loadsLock.Release(1)
	key := loadKey{by, operation.CallerOf(ctx).Level}
	if l := c.loads[key]; l != nil && c.opt.Now().Sub(l.At).Abs() < loadTTL {
		return l
	}
	l := &ringLoad{goal: balance.Goal{By: by}}
	l.Err = l.measure(ctx, c.opt.Node)
	l.At = c.opt.Now()
	if ctx.Err() == nil {
		c.loads[key] = l
	}
	return l
}

// ringPlan is the plan for a measurement. It is shared and must not be modified.
type ringPlan struct {
	*balance.Plan
	Err  error
	At   time.Time
	took time.Duration
	load *ringLoad
}

// IsFor reports whether the plan was made from the same ring, goal and load as l has.
func (p *ringPlan) IsFor(l *ringLoad) bool {
	return p.load.layout == l.layout && p.load.stored == l.stored && p.load.samples == l.samples
}

// OwnWarnings returns the warnings of the plan without the notes on its measurement, which the page shows for the
// latest one.
func (p *ringPlan) OwnWarnings() []string {
	return slices.DeleteFunc(slices.Clone(p.Warnings), func(text string) bool {
		return slices.Contains(p.load.Ring.Notes, text)
	})
}

// plan returns the plan for l. Planning takes seconds of CPU, so all viewers share the result, even if the one who has
// started it disconnects. During the pause between two plans it returns the last one, which may be for another load or
// goal. It returns nil if ctx ends first.
func (c *Console) plan(ctx context.Context, l *ringLoad) *ringPlan {
	if c.plansLock.Acquire(ctx, 1) != nil {
		return nil
	}
	defer c.plansLock.Release(1)

	began := c.opt.Now()
	// The moves of a plan for other tokens would make no sense, so a change of the ring ends the pause.
	if p := c.plans[l.goal.By]; p != nil && p.load.layout == l.layout {
		age := began.Sub(p.At).Abs()
		isCurrent := p.Err == nil && age < planTTL && p.IsFor(l)
		if p.load == l || isCurrent || age < planRest*p.took {
			return p
		}
	}

	p := &ringPlan{load: l}
	p.Plan, p.Err = planner.MakePlan(l.Ring, l.goal)
	p.At = c.opt.Now()
	p.took, c.plans[l.goal.By] = p.At.Sub(began), p
	return p
}

type balancePage struct {
	By       string
	StoredBy string // the measure of the stored goal
	Missing  []string
	Load     *ringLoad
	Rings    []ringPicture
	Run      report.Balancing
	Plan     *ringPlan // nil during a run, which has its own
	MovesMax int
}

func (c *Console) balance(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{})
	if err != nil {
		return err
	}
	stored, err := operation.BalanceGoal.Ask(ctx, c.opt.Node, report.Empty{})
	if err != nil {
		return err
	}

	p := &balancePage{By: balance.MeasureBytes, StoredBy: stored.Goal.WithDefaults().By, Missing: cluster.Missing,
		MovesMax: movesMax}
	if cmp.Or(r.URL.Query().Get("by"), p.StoredBy) == balance.MeasureTraffic {
		p.By = balance.MeasureTraffic
	}
	p.Run, err = operation.BalanceStatus.Ask(ctx, c.opt.Node, report.Empty{})
	if err != nil {
		return err
	}
	p.Load = c.load(ctx, p.By)
	if p.Load.Shares != nil {
		p.Rings = rings(cluster, c.colors.of(cluster.Members), p.Load)
		if p.Run.State.Over() {
			p.Plan = c.plan(ctx, p.Load)
		}
	}
	c.show(out, "Balance", cluster, p)
	return nil
}
