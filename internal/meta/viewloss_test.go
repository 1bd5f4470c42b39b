package meta

import (
	"fmt"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

func TestLostReplicaLeavesViewsUnverified(t *testing.T) {
	view := schema.TableID{9}
	second := []helenus.HostID{{2}}
	move := func(s *State, begin BeginMovement) *State {
		s = must(t, s, begin)
		for s.Movement.Phase == Copying {
			s = must(t, s, Copied{s.Movement.Began, s.Movement.Waits[0]})
		}
		return must(t, s, EndMovement{s.ReadersEpoch})
	}
	s := must(t, threeNodes(t, "2"), viewOfT(view))

	if lost := move(s, BeginMovement{Leaving: second, Voluntary: second}).UnverifiedLoss(view); lost != 0 {
		t.Errorf("a decommission counts as a loss in epoch %d", lost)
	}

	s = move(s, BeginMovement{Leaving: second})
	removed := s.Epoch
	if lost := s.UnverifiedLoss(view); lost != removed {
		t.Errorf("the loss is in epoch %d after a removal, want %d", lost, removed)
	}

	s = must(t, s, Refetch{Host: helenus.HostID{1}, Table: s.Schema.Table(view).View.Base})
	refetched := s.Epoch
	s = must(t, s, ViewVerified{View: view, Lost: removed})
	if lost := s.UnverifiedLoss(view); lost != refetched {
		t.Errorf("the loss is in epoch %d after an outdated verification, want %d", lost, refetched)
	}
	checkState(t, s)

	if s = must(t, s, ViewVerified{View: view, Lost: refetched}); len(s.UnverifiedViews) > 0 {
		t.Errorf("the view is still unverified: %v", s.UnverifiedViews)
	}
}

// The order of a map of tables must not reach the metadata, or the members would diverge.
func TestUnverifiedViewsAreDeterministic(t *testing.T) {
	s := threeNodes(t, "2")
	for i := range byte(8) {
		view := viewOfT(schema.TableID{20, i})
		view.Name = fmt.Sprint("view", i)
		view.Base = fmt.Sprint("table", i)
		s = must(t, s, ddl.CreateTable{ID: schema.TableID{21, i}, Keyspace: "ks", Name: view.Base, KeyClauses: 1,
			PartitionKey: []string{"k"}, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
		s = must(t, s, view)
	}
	s = must(t, s, BeginMovement{Leaving: []helenus.HostID{{2}}})

	want := s.AfterMovement().UnverifiedViews
	for range 10 {
		if got := s.AfterMovement().UnverifiedViews; len(got) != 8 || !slices.Equal(got, want) {
			t.Fatalf("got %v, and before %v", got, want)
		}
	}
}
