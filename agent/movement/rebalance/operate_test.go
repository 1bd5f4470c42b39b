package rebalance

import (
	"context"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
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
