package orchestrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
	"helenus/internal/window"
)

const (
	balanceFile = "balance.json"
	triesMax    = 3 // attempts per move and per cleanup
	// movesPerNodeMax ends a run whose measurements keep asking for more moves.
	movesPerNodeMax = 5
	// slowMoveThreshold is how long a move may take before the operator is told how to check it.
	slowMoveThreshold = 10 * time.Minute
)

// ErrOutdated means that the ring or the replication has changed since a plan was made.
var ErrOutdated = errors.New("the ring or the replication has changed since the plan was made")

// cleanup is the journal of balancing. It is saved before a move starts, and removed after the move's cleanup.
//
// Nothing else needs to be recorded, because the ring shows which moves have happened, and a new plan has the rest. But
// the ring does not show a missing cleanup. A later move could give the range back to a node with stale data, and
// deleted rows would return.
type cleanup struct {
	Nodes []string `json:"nodes"` // the host IDs of the nodes whose ranges the move changes
	// Done lists the Nodes that have been cleaned up. It is valid only while the ring has this Layout.
	Done   []string `json:"done,omitempty"`
	Layout string   `json:"layout,omitempty"`
}

// Pacing says when moves may start.
type Pacing struct {
	Windows []window.Window // any time if there are none
	Delay   time.Duration   // between moves
}

// FinishMove waits for the move of an interrupted run, if there is one, and cleans up after it. It must be called
// before the next plan is made.
func (c *Cluster) FinishMove(ctx context.Context) error {
	var owed cleanup
	found, err := c.load(balanceFile, &owed)
	if err != nil {
		return fmt.Errorf("%w; run ctl cleanup on all nodes, and remove the file", err)
	}
	if !found {
		return nil
	}
	c.say("resuming: an earlier run was interrupted during a move or its cleanup")
	return resumable(ctx, c.cleanUp(ctx, &owed))
}

// Balance makes the moves of a plan for ring, one at a time, and after each cleans up the nodes that the plan names. It
// waits while a node is down. It returns ErrOutdated if anything else changes the ring. The result describes the moves
// that were made, also after an error. If the ring has Loads (see Measure), it revises the plan after each move.
func (c *Cluster) Balance(
	ctx context.Context, ring *balance.Ring, plan *balance.Plan, pacing Pacing,
) (run report.Balancing, err error) {
	run = report.Balancing{State: report.BalanceFailed, Planned: len(plan.Steps), Started: now()}
	defer func() { run.Ended = new(now()) }()
	if slices.ContainsFunc(plan.Steps, func(s balance.Step) bool { return s.Op != balance.OpMove }) {
		return run, report.Errorf(report.Unsupported, "Cassandra can move only nodes with a single token; "+
			"to balance vnodes, replace nodes with the tokens of ctl balance plan --join")
	}

	b := &balancer{Cluster: c, ring: ring, goal: plan.Goal, pacing: pacing}
	limit := cmp.Or(plan.Goal.MovesMax, max(len(plan.Steps), movesPerNodeMax*len(ring.Nodes)))
	for steps := plan.Steps; len(steps) > 0; {
		s, i := &steps[0], run.Moves
		if i > 0 {
			pause.For(ctx, pacing.Delay)
		}

		move := report.BalanceMove{N: i + 1, Node: s.Node, Host: b.expected(s.Node).HostID, From: s.From, To: s.To,
			Began: now()}
		if ring.Measured() {
			move.Bytes = int64(s.Bytes.Float())
		}
		if err := b.step(ctx, &move, s); err != nil {
			return run, resumable(ctx, err)
		}

		move.Ended = new(now())
		run.Moves++
		run.Bytes += move.Bytes
		run.Done = append(run.Done, move)

		steps = steps[1:]
		if ring.Sampled() {
			if steps, err = b.revise(ctx, &run, steps, limit); err != nil {
				return run, resumable(ctx, err)
			}
		}
	}

	run.State = report.BalanceDone
	return run, nil
}

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }

// balancer executes a plan.
type balancer struct {
	*Cluster
	ring   *balance.Ring // what the ring should be now; each move updates it
	goal   balance.Goal
	pacing Pacing
}

func (b *balancer) expected(id string) *balance.Node {
	return &b.ring.Nodes[slices.IndexFunc(b.ring.Nodes, func(n balance.Node) bool { return n.ID == id })]
}

// revise measures the ring again. It returns the remaining steps if they still help, and otherwise the steps of a new
// plan. It returns no steps if the run should end. If the run ends unbalanced, it sets run.Reason.
func (b *balancer) revise(
	ctx context.Context, run *report.Balancing, steps []balance.Step, limit int,
) ([]balance.Step, error) {
	if err := Measure(ctx, b.opts.Node, b.ring); err != nil {
		return nil, err
	}
	t, err := balance.NewTask(b.ring, b.goal)
	if err != nil {
		return nil, err
	}

	state := fmt.Sprintf("the farthest node is about %.0f%% from its share",
		100*t.WorstDeviation(balance.NewReplay(t.Model)))
	b.say("move %d: measured again: %s", run.Moves, state)
	switch {
	case t.Settled():
		return nil, nil
	case run.Moves >= limit:
		run.Reason = fmt.Sprintf("stopped at the limit of %d moves; %s", limit, state)
		return nil, nil
	}

	if steps = planner.Resume(b.ring, b.goal, steps); len(steps) > 0 {
		return steps, nil
	}

	goal := b.goal
	goal.MovesMax, goal.Frontier = limit-run.Moves, 0
	p, err := planner.MakePlan(b.ring, goal)
	if err != nil {
		return nil, err
	}
	if len(p.Steps) == 0 {
		run.Reason = "no further move helps; " + state
	}
	return p.Steps, nil
}

// changedBy returns the nodes to clean up after a step. The plan names only those for the user keyspaces, but stale
// rows of system_auth could bring back a dropped role.
func (b *balancer) changedBy(ctx context.Context, s *balance.Step) ([]string, error) {
	cluster, err := ask(ctx, b.opts.Node, operation.DescribeCluster, report.Empty{})
	i := slices.IndexFunc(cluster.Keyspaces, func(k report.Keyspace) bool { return k.Name == "system_auth" })
	if i < 0 {
		return s.Cleanup, err
	}
	auth, err := live.Keyspace(cluster.Keyspaces[i])
	if err != nil {
		return nil, err
	}
	r := b.ring.Clone()
	r.Keyspaces, r.Loads = []balance.Keyspace{auth}, nil
	t, err := balance.NewTask(r, balance.Goal{Cleanup: balance.CleanupNeeded, NodesDown: true})
	if err != nil {
		return nil, err
	}
	p, _, err := balance.BuildPlan(r, t.Goal, t.Actions(&balance.Plan{Steps: []balance.Step{*s}}), t.Model)
	if err != nil {
		return nil, err
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Cleanup, p.Steps[0].Cleanup)))), nil
}

// step makes one move, and then cleans up after it.
func (b *balancer) step(ctx context.Context, m *report.BalanceMove, s *balance.Step) error {
	to, err := b.ring.ParseToken(m.To)
	if err != nil {
		return err
	}

	var owed cleanup
	for try := 1; ; try++ {
		if err := b.ready(ctx); err != nil {
			return err
		}

		// Record the cleanups before the move, so that they are not forgotten if ctl is interrupted.
		changed, err := b.changedBy(ctx, s)
		if err != nil {
			return err
		}
		owed.Nodes = nil
		for _, id := range changed {
			owed.Nodes = append(owed.Nodes, b.expected(id).HostID)
		}
		if err := b.save(balanceFile, &owed); err != nil {
			return err
		}

		failure, err := b.move(ctx, m)
		if err != nil {
			return err
		}
		if failure == "" {
			break
		}

		b.say("move %d: failed: %s", m.N, failure)
		if try == triesMax {
			return fmt.Errorf("%s did not get token %s in %d attempts", m.Node, m.To, triesMax)
		}
	}

	b.expected(m.Node).Tokens = []balance.Position{to}
	b.say("move %d: %s has token %s", m.N, m.Node, m.To)
	return b.cleanUp(ctx, &owed)
}

// ready waits until a move may start, and checks that the plan still applies.
func (b *balancer) ready(ctx context.Context) error {
	var actual *balance.Ring
	err := b.await(ctx, func() error {
		if windows := b.pacing.Windows; len(windows) > 0 &&
			!slices.ContainsFunc(windows, func(w window.Window) bool { return w.Open(time.Now()) }) {
			return errors.New("outside its time windows")
		}
		if err := b.checkSettled(ctx); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		var err error
		actual, err = live.Ring(ctx, b.opts.Node)
		return err
	})
	if err == nil && (actual.Hash() != b.ring.Hash() || actual.Replication() != b.ring.Replication()) {
		return ErrOutdated
	}
	return err
}

// move asks a node to move, and waits until the ring has settled. It returns a failure if the node then lacks the new
// token. The result of the call alone says nothing, because the move continues if the connection is lost.
func (b *balancer) move(ctx context.Context, m *report.BalanceMove) (failure string, err error) {
	b.say("move %d: %s is moving from token %s to %s", m.N, m.Node, m.From, m.To)
	n := b.node(m.Host)
	job, callErr := ask(ctx, n, operation.Move, report.MoveRequest{From: m.From, To: []string{m.To}})
	if callErr = follow(ctx, n, job, callErr); callErr != nil && ctx.Err() == nil {
		b.say("move %d: %v", m.N, callErr)
	}
	if err := b.settle(ctx); err != nil {
		return "", err
	}
	if after := b.member(m.Host); after == nil || !slices.Equal(after.Tokens, []string{m.To}) {
		return m.Node + " does not have the new token", nil
	}
	return "", nil
}

// settle waits until checkSettled succeeds.
func (c *Cluster) settle(ctx context.Context) error {
	began := time.Now()
	return c.await(ctx, func() error {
		err := c.checkSettled(ctx)
		if err != nil && checkNoMovement(c.members) != nil && time.Since(began) > slowMoveThreshold {
			return fmt.Errorf("%w; if ctl netstats shows no streams there, the move has failed, and the node must "+
				"be restarted", err)
		}
		return err
	})
}

// checkSettled returns nil if all nodes are up, none is changing its tokens, and all of them see the same ring. A node
// that has not heard of a move yet would report a successful cleanup without removing anything.
func (c *Cluster) checkSettled(ctx context.Context) error {
	if _, err := c.readRing(ctx); err != nil {
		return err
	}
	checkView := func(members []report.Member) error {
		if i := slices.IndexFunc(members, func(m report.Member) bool { return m.Liveness != report.Up }); i >= 0 {
			return errors.New(members[i].Address + " is down")
		}
		return checkNoMovement(members)
	}
	if err := checkView(c.members); err != nil {
		return err
	}
	want := layout(c.members)
	for _, m := range c.members {
		switch seen, err := membersOf(ctx, c.node(m.HostID)); {
		case err != nil:
			return fmt.Errorf("%s: %w", m.Address, err)
		case checkView(seen) != nil:
			return checkView(seen)
		case layout(seen) != want:
			return errors.New(m.Address + " sees another ring than the other nodes")
		}
	}
	return nil
}

// cleanUp cleans up the nodes of the journal one at a time, and then removes it. It checks the ring before each node
// and at the end, and starts again if the tokens have changed.
func (c *Cluster) cleanUp(ctx context.Context, owed *cleanup) error {
	for tries := 0; ; {
		if err := c.settle(ctx); err != nil {
			return err
		}
		if current := layout(c.members); current != owed.Layout {
			owed.Done, owed.Layout = nil, current
		}
		i := slices.IndexFunc(owed.Nodes, func(id string) bool {
			return c.member(id) != nil && !slices.Contains(owed.Done, id)
		})
		if i < 0 {
			return c.remove(balanceFile)
		}
		m := c.member(owed.Nodes[i])
		if err := c.cleanUpNode(ctx, m); err != nil {
			tries++
			if tries == triesMax || ctx.Err() != nil {
				return fmt.Errorf("clean up %s: %w", m.Address, err)
			}
			c.say("the cleanup of %s failed, and will be retried: %v", m.Address, err)
			pause.For(ctx, pollInterval)
			continue
		}
		owed.Done = append(owed.Done, m.HostID)
		tries = 0
		if err := c.save(balanceFile, owed); err != nil {
			return err
		}
	}
}

// cleanUpNode removes the data that a node no longer owns.
func (c *Cluster) cleanUpNode(ctx context.Context, m *report.Member) error {
	n := c.node(m.HostID)
	// The cleanup of an interrupted run may still be running. Cassandra would then abort either that one or the new
	// one.
	if err := c.await(ctx, func() error {
		stats, _ := ask(ctx, n, operation.CompactionStats, report.Empty{}) // if it fails, so does the flush
		if slices.ContainsFunc(stats.Active, func(a report.Compaction) bool { return a.Kind == "Cleanup" }) {
			return errors.New("another cleanup is running on " + m.Address)
		}
		return nil
	}); err != nil {
		return err
	}
	c.say("cleaning up %s", m.Address)
	// A cleanup rewrites only SSTables, and the writes that arrived during the move may still be in memtables.
	if _, err := operation.Flush.Ask(ctx, n, report.TablesRequest{}); err != nil {
		return err
	}
	job, err := ask(ctx, n, operation.Cleanup, report.CleanupRequest{})
	return follow(ctx, n, job, err)
}
