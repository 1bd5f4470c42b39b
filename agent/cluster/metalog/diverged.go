package metalog

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"helenus/internal/meta"
)

// ErrDiverged means that the node has stopped because the cluster's metadata continues from a copy that lacks some of
// this node's changes.
var ErrDiverged = errors.New("this node's metadata has diverged from the cluster's")

// checkHistory is called before this node adopts a State that may come from `ctl metadata recover` on another node, or
// from the other branch of the fork f, which may be nil. It returns an error if that would undo changes that this node
// has applied, unless the operator has accepted the loss. The error leaves no trace on disk, so if the operator stops
// the other nodes instead, this node can start as before.
func (l *Log) checkHistory(have, recovered *meta.State, f *fork) error {
	var cause, code string
	d := have.DivergenceFrom(recovered)
	switch {
	case f != nil && have.ContentEpoch > f.shared:
		d = have.CompareWith(recovered)
		cause = "restored nodes have changed the metadata before they had its latest copy"
		code = hex.EncodeToString(f.own.Hash[:4])
	case d != nil:
		cause = fmt.Sprintf("ctl metadata recover was run on a copy of epoch %d", d.Recovery.From)
		code = hex.EncodeToString(d.Recovery.Group[:4])
	}
	if d == nil {
		return nil
	}
	// Under another ring, rows would be read from nodes that never received them or have cleaned them up, and no repair
	// would find the copies on the other nodes.
	acceptable := len(d.Conflicts) == 0 && !d.RingDiffers
	if acceptable && l.cfg.AcceptDiverged == code {
		l.cfg.Log.Warn("following the recovered metadata as accept_stale_data allows; run a full repair",
			"epoch", have.Epoch, "recovered", recovered.Epoch, "dropped", strings.Join(d.Dropped, ", "))
		return nil
	}
	var voters []string
	for _, id := range recovered.Voters {
		voters = append(voters, recovered.Node(id).Broadcast.Addr().String())
	}
	effect, follow := "", "empty this node's data, commit log and hints directories and replace it"
	if len(d.Dropped) > 0 {
		effect = " Following it would drop " + abridge(d.Dropped) + "."
	}
	if len(d.Conflicts) > 0 {
		effect += " The two histories disagree about " + abridge(d.Conflicts) + "."
	}
	if d.RingDiffers {
		effect += " The two histories have different rings, so this node may hold the only copies of some rows."
		follow = "copy this node's SSTables elsewhere, " + follow + " (or let it join as a new node, if that " +
			"history does not list it), and restore the copy with ctl load"
	}
	if acceptable {
		follow += ", or start it with accept_stale_data=" + code + " and run ctl repair --full"
	}
	return fmt.Errorf("cluster: %w: %s (its voters are now %s), "+
		"and this node has changes of schema, ring, roles or table contents up to epoch %d.%s Nothing was "+
		"changed here. To keep this node's history, stop all nodes that run with the recovered one, start this "+
		"node again, and replace them. To keep the recovered history, %s",
		ErrDiverged, cause, strings.Join(voters, ", "), have.ContentEpoch, effect, follow)
}

// leaveBranch prepares this node for a snapshot from the other branch of a fork. Its votes and raft entries belong to
// its own branch, so it abstains, and its entry in the other branch may be out of date.
func (p *loop) leaveBranch() error {
	if err := p.l.Abstain(); err != nil {
		return err
	}
	p.l.cfg.Log.Warn("following another branch of the metadata; not voting until the voters form a new raft group")
	p.abstains = true
	if cancel := p.cancelRejoin.Load(); cancel != nil {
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
