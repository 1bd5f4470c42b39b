package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/balance"
	"helenus/balance/live"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
)

// Kind is the kind of the job in the metadata.
const Kind = "balance"

const (
	pollInterval = time.Second
	queryTimeout = 5 * time.Second // for collecting the load average of all nodes
	triesMax     = 3               // attempts per move
	doneMax      = 20              // finished moves that are listed individually
)

// Mover changes the tokens of members.
type Mover interface {
	// MoveTokens returns when the data has moved.
	MoveTokens(ctx context.Context, to []meta.Relocation) error
	// NeededDown returns the nodes that are down, and that a change needs.
	NeededDown(s *meta.State, c meta.BeginMovement) []helenus.HostID
	// BlockedByLease returns an error if a change has to wait for a maintenance lease.
	BlockedByLease(s *meta.State, c meta.BeginMovement) error
	// AbortMove rolls back the movement in progress.
	AbortMove(ctx context.Context) error
}

// Options configure a Rebalancer.
type Options struct {
	Self     helenus.HostID
	Metadata meta.Committer
	Members  interface {
		meta.Liveness
		operation.Members
	}
	Mover Mover
	Store *store.Store
	Cores int
	Node  operation.Node // runs operations on this node
	Now   func() time.Time
	Log   *slog.Logger

	Authenticates bool // CQL clients must log in
}

// Rebalancer serves the balance operations, and advances the run while this node is the leader.
type Rebalancer struct {
	opts      Options
	record    record
	goal      goalRecord
	watched   watchState
	postponed postponedMove
	rateEpoch meta.Epoch // see restartRate

	// See VirtualTables.
	ringLoadRow atomic.Pointer[ringLoadRow]
	viewWanted  atomic.Bool
	viewWake    chan struct{}
}

// postponedMove is the last move that had to wait for a node that is down. The leader remembers it, so that it does not
// measure the whole cluster at every poll.
type postponedMove struct {
	step    *report.BalanceMove
	started time.Time // of its run
	moves   int       // that its run had made
}

// record is the metadata job that holds the latest run. Its cursor is the run's status, without the request.
type record = job.Record[report.BalanceRequest, report.Balancing]

// New returns a Rebalancer.
func New(opts Options) *Rebalancer {
	return &Rebalancer{opts: opts, record: record{Kind: Kind, Metadata: opts.Metadata},
		goal: goalRecord{Kind: goalKind, Metadata: opts.Metadata}, viewWake: make(chan struct{}, 1)}
}

// Active reports whether a run is in progress. Nodes then clean up even if automatic cleanup is off, because the next
// move may need that.
func Active(s *meta.State) bool {
	run, err := read(s)
	return err == nil && !run.State.Over()
}

// IsMovingAutomatically reports whether the movement in s belongs to an automatic run.
func IsMovingAutomatically(s *meta.State) bool {
	run, err := read(s)
	return err == nil && run.Automatic() && run.Step != nil
}

// read returns the latest run. Its state is BalanceNone if there has never been one.
func read(s *meta.State) (report.Balancing, error) {
	request, run, err := record{Kind: Kind}.Load(s)
	run.Request, run.State = request, cmp.Or(run.State, report.BalanceNone)
	return run, err
}

// Controllers returns the cluster jobs: the leader advances the run and watches the ring.
func (re *Rebalancer) Controllers() []job.Controller {
	return []job.Controller{
		{Kind: Kind, OnLeader: re.step, Interval: pollInterval, Idle: func(s *meta.State) bool { return !Active(s) }},
		{Kind: "balance_abort", OnLeader: re.abandonMove, Interval: pollInterval,
			Idle: func(s *meta.State) bool { return !isAbortWaiting(s) }},
		{Kind: goalKind, OnLeader: re.watch, Interval: watchPoll, Idle: isUnwatched},
		{Kind: "balance_rate", OnNode: re.restartRate},
		{Kind: "balance_view", OnNode: re.measureForTable, Wake: re.viewWake},
	}
}

// step records the outcome of the last move, or starts the next one once the cleanups that are due have finished.
func (re *Rebalancer) step(ctx context.Context, s *meta.State) error {
	run, err := read(s)
	goal, _, _ := re.goal.Load(s)
	switch {
	case err != nil:
		return err
	case run.State.Over(), s.Movement != nil:
		return nil
	case run.Step != nil:
		return re.settle(ctx, s, run.Step)
	case re.isCleaning(s, &run):
		return nil
	case run.State == report.BalanceAborting, run.Automatic() && !goal.Automatic:
		return re.finish(ctx, s, report.BalanceAborted, "")
	case run.Tries >= triesMax:
		return re.finish(ctx, s, report.BalanceFailed, run.Reason)
	case run.State == report.BalancePaused:
		return nil
	}
	if err := re.checkMayMove(ctx, s, &run); err != nil {
		return re.showWaiting(ctx, err)
	}
	if p := re.postponed; p.step != nil && p.started.Equal(run.Started) && p.moves == run.Moves {
		if err := re.checkNodesUp(s, p.step); err != nil {
			return re.showWaiting(ctx, err)
		}
	}
	return re.next(ctx, s, &run)
}

// showWaiting records why the run makes no move now.
func (re *Rebalancer) showWaiting(ctx context.Context, why error) error {
	reason := why.Error()
	return re.change(ctx, func(run *report.Balancing) bool {
		same := run.Reason == reason
		run.Reason = reason
		return !same
	})
}

// checkNodesUp returns an error if a move needs a node that is down, or that may stop under a maintenance lease.
func (re *Rebalancer) checkNodesUp(s *meta.State, step *report.BalanceMove) error {
	to, err := relocation(s, step)
	if err != nil {
		return nil //nolint:nilerr // the move itself reports any other error
	}
	move := meta.BeginMovement{Moving: []meta.Relocation{to}}
	if down := re.opts.Mover.NeededDown(s, move); len(down) > 0 {
		return fmt.Errorf("%s is down, and the next move needs it: start or replace it, or end the run with "+
			"ctl balance abort", s.Node(down[0]).Broadcast.Addr())
	}
	return re.opts.Mover.BlockedByLease(s, move)
}

// isAbortWaiting reports whether a run is being aborted, and waits for a movement to end.
func isAbortWaiting(s *meta.State) bool {
	run, err := read(s)
	return err == nil && run.State == report.BalanceAborting && s.Movement != nil
}

// abandonMove keeps an abort from waiting for a dead node. It rolls back the run's move if that is still copying, and
// otherwise ends the run and leaves the movement to the operator. It is not a part of step, which blocks during a move.
func (re *Rebalancer) abandonMove(ctx context.Context, s *meta.State) error {
	dead := slices.IndexFunc(s.Nodes, func(n *meta.Node) bool { return !re.opts.Members.Alive(n.HostID) })
	if !isAbortWaiting(s) || dead < 0 {
		return nil
	}
	if run, _ := read(s); s.Movement.Phase == meta.Copying && isMakingMove(s, run.Step) {
		err := re.opts.Mover.AbortMove(ctx)
		if err == nil || ctx.Err() != nil {
			return err
		}
		re.opts.Log.Warn("cannot roll back the move of an aborted balancing run", "error", err)
	}
	reason := fmt.Sprintf("%s is down, and data is still moving: ctl movement shows what it waits for",
		s.Nodes[dead].Broadcast.Addr())
	return re.change(ctx, func(run *report.Balancing) bool {
		return run.State == report.BalanceAborting && re.end(run, report.BalanceAborted, reason)
	})
}

// isMakingMove reports whether the movement in s carries out step, as opposed to a move that an operator has started.
// step may be nil.
func isMakingMove(s *meta.State, step *report.BalanceMove) bool {
	if step == nil || len(s.Movement.Nodes) != 1 {
		return false
	}
	to, err := s.Partitioner.Parse(step.To)
	moving := s.Movement.Nodes[0]
	return err == nil && moving.Host.String() == step.Host && slices.Contains(moving.Tokens, to)
}

// end marks a run as finished. It always returns true, so that the edit callback of Rebalancer.change can finish with
// "return end(...)".
func (re *Rebalancer) end(run *report.Balancing, state report.BalanceState, reason string) bool {
	now := re.opts.Now().UTC().Truncate(time.Second)
	run.State = state
	run.Reason = reason
	run.Ended = &now
	run.Step = nil
	run.Next = nil
	run.Due = nil
	re.opts.Log.Info("ring balancing finished", "state", state, "moves", run.Moves, "reason", reason)
	return true
}

// change updates the run's cursor. edit may be called more than once; it returns false to write nothing.
func (re *Rebalancer) change(ctx context.Context, edit func(*report.Balancing) bool) error {
	return re.record.Update(ctx, func(_ *report.BalanceRequest, run *report.Balancing) error {
		if !edit(run) {
			return job.ErrUnchanged
		}
		return nil
	})
}

// settle records the outcome of a move once no movement is in progress. It determines the outcome from the ring,
// because the leader that recorded the move may have died before or while making it.
func (re *Rebalancer) settle(ctx context.Context, s *meta.State, step *report.BalanceMove) error {
	goal, _, _ := re.goal.Load(s) // the default serves if the goal cannot be decoded
	var moveErr error
	switch {
	case owns(s, step.Host, step.To):
	case s.WritersEpoch > s.Job(Kind).Changed: // a movement has ended since the move was recorded
		moveErr = movement.ErrAborted
	default:
		moveErr = fmt.Errorf("%s did not get token %s", step.Node, step.To)
	}

	return re.change(ctx, func(run *report.Balancing) bool {
		if run.Step == nil || run.Step.N != step.N {
			return false
		}
		if moveErr != nil {
			return re.moveFailed(run, moveErr)
		}

		now := re.opts.Now().UTC().Truncate(time.Second)
		ended := *run.Step
		ended.Ended = &now
		run.Moves++
		run.Bytes += ended.Bytes
		run.Tries = 0
		run.Reason = ""
		run.Step = nil
		run.Next = run.Next[min(1, len(run.Next)):]

		// Balancing an empty cluster is no reason to hold back automatic runs.
		counts := run.Automatic() || run.Bytes >= goal.WithDefaults().BytesMin
		if counts {
			run.LastMoved = &now
		}

		run.Done = append(run.Done, ended)
		run.Done = run.Done[max(0, len(run.Done)-doneMax):]
		return true
	})
}

// moveFailed records that the current move has not taken effect. Like end, it always returns true.
func (re *Rebalancer) moveFailed(run *report.Balancing, err error) bool {
	if run.State == report.BalanceAborting { // the next step ends the run
		run.Step = nil
		return true
	}
	if errors.Is(err, movement.ErrAborted) && nodeOf(re.opts.Metadata.State(), run.Step.Host) == nil {
		return re.failed(run, fmt.Sprintf("%s was replaced or removed during its move", run.Step.Node))
	}
	if errors.Is(err, movement.ErrAborted) {
		run.Step = nil
		run.State = report.BalancePaused
		run.Reason = "an operator aborted the move: continue with ctl balance resume, or stop with ctl balance abort"
		return true
	}
	return re.failed(run, err.Error())
}

// failed counts a failed attempt. After triesMax, the next step ends the run.
func (re *Rebalancer) failed(run *report.Balancing, reason string) bool {
	run.Step, run.Reason = nil, reason
	run.Tries++
	return true
}

func owns(s *meta.State, host, token string) bool {
	t, err := s.Partitioner.Parse(token)
	n := nodeOf(s, host)
	return err == nil && n != nil && slices.Contains(n.Tokens, t)
}

func nodeOf(s *meta.State, host string) *meta.Node {
	for _, n := range s.Nodes {
		if n.HostID.String() == host {
			return n
		}
	}
	return nil
}

// recordEffect logs and stores the effect of the last move on a node's token ranges, unless that has been done.
func (re *Rebalancer) recordEffect(ctx context.Context, deviations map[string]float64) error {
	return re.change(ctx, func(run *report.Balancing) bool {
		if len(run.Done) == 0 {
			return false
		}
		m := run.Done[len(run.Done)-1]
		e := m.Effect
		if e == nil || e.Actual != nil {
			return false
		}
		e.Actual = new(1 + deviations[e.Node])
		re.opts.Log.Info("moved token to balance the ring", "move", m.N, "reason", cmp.Or(run.Cause, "operator"),
			"bytes", m.Bytes, "node", e.Node, "load_before", fmt.Sprintf("%.3f", e.Before),
			"load_predicted", fmt.Sprintf("%.3f", e.Predicted), "load_actual", fmt.Sprintf("%.3f", *e.Actual))
		return true
	})
}

// plan returns the next move with all that remain. The move is nil if there is none.
func (re *Rebalancer) plan(
	ctx context.Context, v *situation, run *report.Balancing,
) (*report.BalanceMove, []report.PlannedMove, error) {
	var steps []balance.Step
	deviations, err := live.Deviations(v.ring, v.goal)
	if err == nil {
		err = re.recordEffect(ctx, deviations)
	}
	if err == nil {
		steps, err = v.remaining(run)
	}
	if len(steps) == 0 {
		return nil, nil, err
	}
	move, err := v.describe(&steps[0], deviations)
	return &move, v.remember(steps), err
}

// next records the next move in the cursor, and makes it.
func (re *Rebalancer) next(ctx context.Context, s *meta.State, run *report.Balancing) error {
	var step *report.BalanceMove
	var remaining []report.PlannedMove
	v, err := re.situationFor(ctx, run)
	if err == nil {
		step, remaining, err = re.plan(ctx, v, run)
	}
	switch {
	case re.opts.Metadata.State().WritersEpoch != s.WritersEpoch, re.checkStable(s) != nil:
		return nil //nolint:nilerr // the ring has changed during the measurement, and the next step waits
	case err != nil:
		return errors.Join(err, re.change(ctx, func(run *report.Balancing) bool { return re.failed(run, err.Error()) }))
	case step == nil:
		return re.finish(ctx, s, report.BalanceDone, v.withDown(v.verdict()))
	case run.Moves >= 2*run.Planned+triesMax:
		return re.finish(ctx, s, report.BalanceFailed,
			fmt.Sprintf("the ring is still unbalanced after %d moves, although %d were planned: the "+
				"data is growing unevenly, or the membership is changing", run.Moves, run.Planned))
	}

	if err := re.checkNodesUp(s, step); err != nil {
		re.postponed = postponedMove{step: step, started: run.Started, moves: run.Moves}
		return re.showWaiting(ctx, err)
	}
	if hosts := blockers(s, step); len(hosts) > 0 {
		return requestCleanup(ctx, re.record, hosts)
	}

	step.N, step.Began = run.Moves+1, re.opts.Now().UTC().Truncate(time.Second)
	if me := s.Node(re.opts.Self); me != nil {
		step.By = me.Broadcast.Addr().String()
	}

	// The move is recorded before it is made, so that settle can determine its outcome even if this node dies
	// meanwhile.
	begun := false
	err = re.change(ctx, func(run *report.Balancing) bool {
		begun = run.State == report.BalanceRunning && run.Step == nil && run.Moves+1 == step.N
		run.Step = step
		run.By = step.By
		run.Reason = ""
		run.Next = remaining
		run.Due = nil
		return begun
	})
	if err != nil || !begun {
		return err
	}

	return re.move(ctx, step)
}

// move makes a move that is recorded in the cursor.
func (re *Rebalancer) move(ctx context.Context, step *report.BalanceMove) error {
	s := re.opts.Metadata.State()
	to, err := relocation(s, step)
	if err == nil {
		re.opts.Log.Info("moving token to balance the ring", "move", step.N, "node", step.Node, "from", step.From,
			"to", step.To)
		err = re.opts.Mover.MoveTokens(ctx, []meta.Relocation{to})
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err() // The move is recorded in the metadata, so the next leader will settle it.
	case err == nil:
		return re.settle(ctx, re.opts.Metadata.State(), step)
	}
	written := re.change(ctx, func(run *report.Balancing) bool {
		if run.Step == nil || run.Step.N != step.N {
			return false
		}
		return re.moveFailed(run, err)
	})
	return errors.Join(err, written) // returning an error makes the job runner wait before the next attempt
}

// relocation returns the tokens of a node after the move.
func relocation(s *meta.State, step *report.BalanceMove) (meta.Relocation, error) {
	n := nodeOf(s, step.Host)
	if n == nil {
		return meta.Relocation{}, fmt.Errorf("%s is no longer a member", step.Node)
	}
	from, err := s.Partitioner.Parse(step.From)
	at := slices.Index(n.Tokens, from)
	if err == nil && at < 0 {
		err = fmt.Errorf("%s no longer has token %s", step.Node, step.From)
	}
	if err != nil {
		return meta.Relocation{}, err
	}
	tokens := slices.Clone(n.Tokens)
	tokens[at], err = s.Partitioner.Parse(step.To)
	return meta.Relocation{Host: n.HostID, Tokens: tokens}, err
}

// checkStable returns an error if the cluster is not stable enough for a move, and nil otherwise.
func (re *Rebalancer) checkStable(s *meta.State) error {
	if len(s.Altered) > 0 {
		return errors.New("waiting for a replication change to finish")
	}
	if s.Staging != nil {
		return errors.New("waiting for a restore to finish")
	}
	for _, n := range s.Nodes {
		if n.State != ring.Normal {
			return errors.New(n.Broadcast.Addr().String() + " is " + strings.ToLower(n.State.String()))
		}
	}
	return nil
}
