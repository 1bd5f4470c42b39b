package movement

import (
	"context"
	"testing"

	"helenus"
	"helenus/internal/meta"
)

// allUp is a cluster whose nodes are all up.
type allUp struct{ Members }

func (allUp) Alive(helenus.HostID) bool { return true }

func (allUp) Dead(context.Context, ...*meta.Node) ([]helenus.HostID, error) { return nil, nil }

// TestJoinBlockedOnlyWhileWaiting checks the states that a caller can meet just after it has seen the node wait.
func TestJoinBlockedOnlyWhileWaiting(t *testing.T) {
	h := &history{t: t, scene: &scene{nodes: 2, factor: 1}}
	founded := h.apply(meta.New(nil), h.scene.founding()...)
	begun := h.apply(founded, meta.Join{Node: member(2, 300)},
		meta.BeginMovement{Joining: []helenus.HostID{host(2)}})
	for _, tt := range []struct {
		name  string
		self  helenus.HostID
		state *meta.State
	}{
		{"has joined", host(1), founded},
		{"is not a member", host(2), founded},
		{"is streaming", host(2), begun},
	} {
		m := &Mover{opts: Options{Self: tt.self, Members: allUp{}}}
		if err := m.JoinBlocked(t.Context(), tt.state, tt.self); err != nil {
			t.Errorf("a node that %s is blocked: %v", tt.name, err)
		}
	}
}
