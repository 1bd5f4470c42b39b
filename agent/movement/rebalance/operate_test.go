package rebalance

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"helenus"
	"helenus/agent/movement"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// fixedState is a meta.Committer whose State never changes.
type fixedState struct {
	s         *meta.State
	committed *meta.SetJob
}

func (f fixedState) State() *meta.State       { return f.s }
func (f fixedState) Changed() <-chan struct{} { return nil }

func (f fixedState) Commit(_ context.Context, c meta.Change) (*meta.State, error) {
	*f.committed = c.(meta.SetJob)
	return nil, nil
}

func TestNewRunReplacesUndecodableRun(t *testing.T) {
	for _, stored := range []meta.Job{
		{Kind: Kind, Request: "{}", Cursor: "not JSON", Changed: 7},
		{Kind: Kind, Request: "not JSON", Cursor: `{"state": "running"}`, Changed: 7},
	} {
		var committed meta.SetJob
		b := New(Options{Metadata: fixedState{&meta.State{Jobs: []meta.Job{stored}}, &committed}, Now: time.Now})
		if _, err := b.status(t.Context(), report.Empty{}); err == nil {
			t.Errorf("%+v: the status does not report the problem", stored)
		}
		if err := b.store(t.Context(), report.Balancing{State: report.BalanceRunning}); err != nil {
			t.Fatalf("%+v: %v", stored, err)
		}
		if !Active(&meta.State{Jobs: []meta.Job{committed.Job}}) || committed.Was != stored.Changed {
			t.Errorf("%+v was replaced by %+v", stored, committed)
		}
	}
}

type abortedMover struct{}

func (abortedMover) MoveTokens(context.Context, []meta.Relocation) error { return movement.ErrAborted }
func (abortedMover) AbortMove(context.Context) error                     { return nil }

func (abortedMover) NeededDown(*meta.State, meta.BeginMovement) []helenus.HostID { return nil }

func (abortedMover) BlockedByLease(*meta.State, meta.BeginMovement) error { return nil }

// stateWithRun returns metadata with one node, which has token 1.
func stateWithRun(t *testing.T, run report.Balancing) *meta.State {
	var stored meta.SetJob
	if err := New(Options{Metadata: fixedState{&meta.State{}, &stored}}).store(t.Context(), run); err != nil {
		t.Fatal(err)
	}
	return &meta.State{Jobs: []meta.Job{stored.Job}, Partitioner: token.Murmur3Partitioner{},
		Nodes: []*meta.Node{{Tokens: []token.Token{token.FromInt64(1)}}}}
}

func TestAbortedMove(t *testing.T) {
	for before, want := range map[report.BalanceState]report.BalanceState{
		report.BalanceRunning:  report.BalancePaused,
		report.BalanceAborting: report.BalanceAborting,
	} {
		step := &report.BalanceMove{N: 1, Host: meta.Node{}.HostID.String(), From: "1", To: "2"}
		var committed meta.SetJob
		b := New(Options{Metadata: fixedState{stateWithRun(t, report.Balancing{State: before, Step: step}), &committed},
			Mover: abortedMover{}, Log: slog.New(slog.DiscardHandler)})
		err := b.move(t.Context(), step)
		if run, _ := read(&meta.State{Jobs: []meta.Job{committed.Job}}); run.State != want || run.Step != nil {
			t.Errorf("a run that was %s is %s with move %v after: %v", before, run.State, run.Step, err)
		}
	}
}

// No operator has aborted the move of a node that was replaced meanwhile, so the run goes on.
func TestMoveOfReplacedNode(t *testing.T) {
	step := &report.BalanceMove{N: 1, Host: helenus.HostID{1}.String(), Node: "10.0.0.1", From: "1", To: "2"}
	s := stateWithRun(t, report.Balancing{State: report.BalanceRunning, Step: step})
	s.WritersEpoch = s.Job(Kind).Changed + 2
	var committed meta.SetJob
	err := New(Options{Metadata: fixedState{s, &committed}}).step(t.Context(), s)
	run, _ := read(&meta.State{Jobs: []meta.Job{committed.Job}})
	if run.State != report.BalanceRunning || run.Reason != "10.0.0.1 was replaced or removed during its move" {
		t.Errorf("the run is %s with the reason %q after: %v", run.State, run.Reason, err)
	}
}

// racingState is a meta.Committer whose State changes after it has been read once.
type racingState struct {
	fixedState
	next *meta.State
}

func (r *racingState) State() (s *meta.State) {
	s, r.s = r.s, r.next
	return s
}

func TestPauseDoesNotUndoConcurrentAbort(t *testing.T) {
	var committed meta.SetJob
	running := fixedState{stateWithRun(t, report.Balancing{State: report.BalanceRunning}), &committed}
	b := New(Options{Metadata: &racingState{running, stateWithRun(t, report.Balancing{State: report.BalanceAborting})}})
	_, err := b.order(t.Context(), report.BalanceOrder{Order: "pause"})
	if committed.Job.Kind != "" {
		t.Errorf("committed %+v: %v", committed, err)
	}
}

func TestNewLeaderSettlesUnfinishedMove(t *testing.T) {
	for began, want := range map[bool]report.BalanceState{false: report.BalanceRunning, true: report.BalancePaused} {
		step := &report.BalanceMove{N: 1, Host: meta.Node{}.HostID.String(), From: "1", To: "2"}
		s := stateWithRun(t, report.Balancing{State: report.BalanceRunning, Step: step})
		if began {
			s.WritersEpoch = s.Job(Kind).Changed + 2
		}
		var committed meta.SetJob
		err := New(Options{Metadata: fixedState{s, &committed}}).step(t.Context(), s)
		if run, _ := read(&meta.State{Jobs: []meta.Job{committed.Job}}); run.State != want || run.Step != nil {
			t.Errorf("began %v: the run is %s with move %v after: %v", began, run.State, run.Step, err)
		}
	}
}
