package metalog

import (
	"errors"
	"fmt"
	"strings"

	"helenus/internal/meta"
)

// ErrDiverged means that the node has stopped because the cluster's metadata continues from a copy that lacks some of
// this node's changes.
var ErrDiverged = errors.New("this node's metadata has diverged from the cluster's")

// DivergedError says how the cluster's metadata differs from this node's. It matches ErrDiverged.
type DivergedError struct {
	*meta.Divergence
	cause  string
	voters []string   // the addresses of the voters of the other history
	epoch  meta.Epoch // of this node's last change of contents
}

func (e *DivergedError) Error() string {
	text := fmt.Sprintf("cluster: %v: %s (its voters are now %s), and this node has changes up to epoch %d",
		ErrDiverged, e.cause, strings.Join(e.voters, ", "), e.epoch)
	if len(e.Dropped) > 0 {
		text += "; following it would drop " + abridge(e.Dropped)
	}
	if len(e.Conflicts) > 0 {
		text += "; the two histories disagree about " + abridge(e.Conflicts)
	}
	if e.RingDiffers {
		text += "; the two histories have different rings"
	}
	return text
}

func (e *DivergedError) Unwrap() error { return ErrDiverged }

// MayKeepData reports whether this node's data means the same in both histories. Under another ring, rows would be read
// from nodes that never received them or have cleaned them up, and no repair would find the copies on the other nodes.
func (e *DivergedError) MayKeepData() bool { return len(e.Conflicts) == 0 && !e.RingDiffers }

// checkHistory is called before this node adopts a State that may come from `ctl metadata recover` on another node, or
// from the other branch of the fork f, which may be nil. It returns a *DivergedError if that would undo changes that
// this node has applied. The error leaves no trace on disk, so if the operator stops the other nodes instead, this node
// can start as before.
func checkHistory(have, recovered *meta.State, f *fork) error {
	e := &DivergedError{Divergence: have.DivergenceFrom(recovered), epoch: have.ContentEpoch}
	switch {
	case f != nil && have.ContentEpoch > f.shared:
		e.Divergence = have.CompareWith(recovered)
		e.cause = "restored nodes have changed the metadata before they had its latest copy"
	case e.Divergence != nil:
		e.cause = fmt.Sprintf("ctl metadata recover was run on a copy of epoch %d", e.Recovery.From)
	default:
		return nil
	}

	for _, id := range recovered.Voters {
		e.voters = append(e.voters, recovered.NameOf(recovered.Node(id).Broadcast))
	}
	return e
}

// leaveBranch prepares this node for a snapshot from the other branch of a fork. Its votes and raft entries belong to
// its own branch, so it abstains, and its entry in the other branch may be out of date.
func (lo *loop) leaveBranch() error {
	if err := lo.log.Abstain(); err != nil {
		return err
	}
	lo.log.cfg.Log.Warn("following another branch of the metadata; not voting until the voters form a new raft group")
	lo.abstains = true
	if cancel := lo.cancelRejoin.Load(); cancel != nil {
		(*cancel)()
	}
	return nil
}

func abridge(names []string) string {
	const namedMax = 10
	if len(names) > namedMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namedMax], ", "), len(names)-namedMax)
	}
	return strings.Join(names, ", ")
}
