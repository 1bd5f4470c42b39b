package movement

import (
	"context"
	"errors"
	"slices"

	"helenus"
	"helenus/agent/movement/stream"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Preview returns the State that committing a topology change on top of s would produce, or the reason why the change
// would be rejected. It changes nothing.
func (m *Mover) Preview(s *meta.State, c meta.BeginMovement) (*meta.State, error) {
	return m.preview(s, c)
}

// PreviewReplication is like Preview, for a replication change. The state has no new movement if the change is already
// complete or in progress.
func (m *Mover) PreviewReplication(s *meta.State, c meta.ChangeReplicas) (*meta.State, error) {
	return m.preview(s, c)
}

// preview is like possible, but looks past the cleanups that the change would request and wait for. A balancing run can
// put those off for days.
func (m *Mover) preview(s *meta.State, c meta.Change) (*meta.State, error) {
	next, err := m.possible(s, c)
	if _, unclean := errors.AsType[*meta.CleanupPendingError](err); unclean && m.isTransient(s, err) {
		return m.possible(s.AfterMovement(), c)
	}
	return next, err
}

// PreviewHost returns the host ID for the n-th hypothetical node in a preview. It cannot collide with a real ID, which
// is random and never starts with that many zeros.
func PreviewHost(n uint16) helenus.HostID {
	return helenus.HostID{13: 1, 14: byte(n >> 8), 15: byte(n)}
}

func isPreviewHost(id helenus.HostID) bool {
	return id == PreviewHost(uint16(id[14])<<8|uint16(id[15]))
}

// PreviewRebuild returns what a rebuild would copy, or why it would fail.
func (m *Mover) PreviewRebuild(r Rebuild) (out []meta.KeyspaceCopies, err error) {
	s := m.opts.Metadata.State()
	pieces, err := m.rebuildPieces(s, r, nil)
	if err != nil {
		return nil, helenus.Invalid("%s", err.Error())
	}
	if err := m.plan(copyParams{cursor: &cursor{}}, pieces).err; err != nil {
		return nil, helenus.Invalid("%s", err.Error())
	}

	for _, p := range slices.CompactFunc(pieces, func(a, b piece) bool { return a.copy == b.copy }) {
		if len(out) == 0 || out[len(out)-1].Keyspace.Name != p.table.Keyspace {
			out = append(out, meta.KeyspaceCopies{Keyspace: s.Schema.Keyspaces[p.table.Keyspace]})
		}
		last := &out[len(out)-1]
		last.Copies = append(last.Copies, *p.copy)
	}
	return out, nil
}

// Senders returns the nodes that could stream a range now. Only one of them does. There are none if the receiver keeps
// the range, because it then gets only the rows that it lacks.
func (m *Mover) Senders(c *ring.RangeFetch) []*ring.Node {
	if keepsRange(c) {
		return nil
	}
	nodes, _ := sourcesAmong(c, allNodes, m.opts.Members.Alive) // cannot fail when any node may be lost
	return nearest(nodes, c.To)
}

// SizesOn returns the disk space that each selection would take here, if a node streamed it now.
func (m *Mover) SizesOn(ctx context.Context, n *ring.Node, selections []stream.Selection) ([]int64, error) {
	return m.opts.Streams.Sizes(ctx, targetOf(n), selections)
}
