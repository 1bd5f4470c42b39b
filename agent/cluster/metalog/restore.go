package metalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/vfs"
)

// A node whose metadata is corrupt in both copies discards it, and fetches the metadata from other members. If the node
// is a voter, it may have lost votes that it cast and entries that it acknowledged, so voting in the same raft group
// would be unsafe. It therefore abstains until the voters have formed a new group. The file abstainName records this
// across restarts.

const (
	// abstainName is a marker file that is created when this node loses its metadata. While the file exists, the node
	// does not vote in raft groups that were formed before the loss. Its contents do not matter.
	abstainName = "abstain"
	abstainText = "This node lost its metadata and does not vote until the voters form a new raft group.\n"

	// restoreWait is how long Restore waits for voters that do not respond. It is worth waiting, because they may have
	// newer metadata than the nodes that have responded.
	restoreWait = 15 * time.Second
)

// Corruption returns an error if this node's metadata is corrupt in both copies. The caller must then call Restore
// before anything else.
func (l *Log) Corruption() error { return l.corruptionErr }

// handleReplayError decides whether an error from replaying the log is fatal. If the log is corrupt and there is
// another node to restore it from, it publishes s, the part that was readable, and returns nil. Open then succeeds, so
// that Restore can run.
func (l *Log) handleReplayError(s *meta.State, h history, cause error) error {
	if !errors.Is(cause, ErrCorrupt) {
		return cause
	}
	l.publish(s, h)
	if l.isAlone() && len(s.Nodes) < 2 {
		return fmt.Errorf("%w, and so is its second copy", cause)
	}
	l.corruptionErr = cause
	l.brokenErr = cause
	return nil
}

// Restore replaces this node's corrupt metadata with the other members' copy. ctx limits how long it waits for them. It
// must be called before Run.
func (l *Log) Restore(ctx context.Context, w wire.Caller) error {
	log := l.cfg.Log
	log.Error("both copies of the metadata are corrupt; fetching it from other members", "error", l.corruptionErr)
	l.loop.transport.Store(&transport{w, nil})
	defer l.loop.transport.Store(nil)
	own := l.published.Load()
	had := max(l.reached(), own.state.Epoch)
	s, h, err := l.newest(ctx, had)
	if err != nil {
		return fmt.Errorf("%w, and so is its second copy; %w", l.corruptionErr, err)
	}
	// Check for divergence first. A node whose join was undone is not listed either, but must not discard its data.
	if err := checkHistory(own.state, s, own.history.forkFrom(h.points())); err != nil {
		return err
	}
	if s.Node(l.self) == nil {
		return fmt.Errorf("cluster: %s, host id %s: %w", s.ClusterName, l.self, ErrRemoved)
	}
	if err := l.replaceWith(ctx, s, h); err != nil {
		return err
	}
	log.Warn("restored the metadata from other members; not voting until the voters form a new raft group",
		"epoch", s.Epoch)
	return l.begin()
}

// replaceWith discards this node's metadata and installs another member's copy. The node abstains, because its votes
// belong to what it discards.
func (l *Log) replaceWith(ctx context.Context, s *meta.State, h history) error {
	// The marker comes first. After a crash in between, the node would otherwise have valid metadata, and vote.
	if err := l.Abstain(); err != nil {
		return err
	}
	if err := l.lockWrites(ctx); err != nil {
		return err
	}
	defer l.unlockWrites()

	l.brokenErr = nil
	l.entries = 0
	if err := l.adopt(s, h); err != nil {
		return err
	}
	l.corruptionErr = nil
	return nil
}

// newest searches for the latest metadata until the result is safe to adopt, or ctx ends. The argument had is the
// latest epoch that this node is known to have stored.
func (l *Log) newest(ctx context.Context, had meta.Epoch) (*meta.State, history, error) {
	began := time.Now()
	var lastErr error
	for {
		found := l.search(ctx, l.published.Load(), l.seeds.Load().addresses)
		if ctx.Err() != nil { // the search is incomplete, so the previous one has the better reason
			return nil, history{}, cmp.Or(lastErr, ctx.Err())
		}
		lastErr = l.checkFound(found, had, time.Since(began))
		if lastErr == nil {
			return found.state, found.history, nil
		}
		pause.For(ctx, entryPause)
	}
}

// checkFound returns why this node must not adopt the result of a search yet. The argument waited is the time since the
// first search.
func (l *Log) checkFound(found *searchResult, had meta.Epoch, waited time.Duration) error {
	s := found.state
	isSilent := func(id helenus.HostID) bool { return id != l.self && !found.responded[id] }
	isSoleVoter := slices.Equal(s.Voters, []helenus.HostID{l.self})
	switch {
	case !found.hasMemberResponded():
		return errors.New("no other member responds: restart this node when they are up and among its seeds, or " +
			"without other seeds if it is the only member" + found.explain())
	case s.Epoch < had:
		// With older metadata, the node would discard the commit log records and hints of newer tables, and serve
		// truncated ones. That s names it as the sole voter is no excuse: the missing changes may have added voters.
		return fmt.Errorf("this node had epoch %d, and the newest copy found has only %d%s: restart it when the "+
			"others are up", had, s.Epoch, found.explain())
	case isSoleVoter && slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return isSilent(n.HostID) }):
		return errors.New("this node was the only voter, so any member may have the newest copy: restart it when " +
			"all are up, or first run `ctl metadata recover` on one if others are permanently lost" + found.explain())
	case waited < restoreWait && slices.ContainsFunc(s.Voters, isSilent):
		return errors.New("a voter that does not respond may have a newer copy: restart this node" + found.explain())
	}
	return nil
}

// Abstain keeps this node from voting until the voters have formed a new raft group, because it may
// have forgotten votes and entries. It is durable. Other packages must call it before Run.
func (l *Log) Abstain() error {
	if err := vfs.WriteFile(l.fs, l.path(abstainName), []byte(abstainText)); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

// abstains reports whether this node has lost or rolled back its metadata, and has not joined a new raft group since.
func (l *Log) abstains() (bool, error) {
	_, err := l.fs.Stat(l.path(abstainName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("cluster: %w", err)
	}
	return true, nil
}

// removeMarker removes a marker file durably, if it exists. Otherwise a power failure would undo a recovery's effect:
// the node would wait for lost members again, and purge no tombstones.
func (l *Log) removeMarker(name string) error {
	if err := l.fs.Remove(l.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return l.fs.SyncDir(l.cfg.Dir)
}

// forgotVotes reports whether this node must not vote in the current raft group.
func (lo *loop) forgotVotes() bool {
	lostVotes := lo.lostVotesIn != (meta.GroupID{}) && lo.lostVotesIn == lo.log.State().Group
	return lo.abstains || lostVotes
}

// revote makes the voters form a new group if this node has lost its votes, and retries until that succeeds.
func (l *Log) revote(ctx context.Context) {
	for ctx.Err() == nil && !l.wasRemoved() {
		forgot := false
		look := func() { forgot = l.loop.forgotVotes() }
		// The loop opens the raft file after each event, and only then detects corruption in it. So post an empty event
		// before looking at the result.
		if l.loop.do(ctx, func() {}) != nil || l.loop.do(ctx, look) != nil || !forgot {
			return
		}
		if err := l.regroup(ctx); err != nil && ctx.Err() == nil {
			cause := err.Error()
			if l.State().IsVoter(l.self) { // a census by every member would be too costly in a large cluster
				cause = cmp.Or(l.recoveryProblem(ctx), cause)
			}
			l.cfg.Log.Warn("cannot form a new raft group yet; retrying", "error", cause)
			pause.For(ctx, l.cfg.PollInterval)
		}
	}
}

// recoveryProblem returns why this node, which has forgotten its votes, depends on ctl metadata recover, or "".
func (l *Log) recoveryProblem(ctx context.Context) string {
	if abstains, err := l.abstains(); err != nil || !abstains || l.loop.transport.Load() == nil {
		return ""
	}

	s := l.State()
	c, err := l.takeCensus(ctx, s)
	if err != nil {
		return ""
	}
	regroupsAlone := l.isSoleVoter() && len(c.silent) == 0
	if s.HasLiveMajority(c.canVote) || regroupsAlone {
		return ""
	}

	const problem = "too few voters remember their votes, as after a restore of all nodes: "
	if len(c.silent) == 0 {
		return problem + "run ctl metadata recover on one node"
	}
	return fmt.Sprintf(problem+"start %s, which may have a newer copy, and then run ctl metadata recover on one node",
		abridge(c.silentExcept(nil)))
}

// isWaitingSoleVoter reports whether this node is the only voter, and abstains. It counts as the leader, but regroup
// waits for every member, so only a recovery ends its abstention if one of them is lost.
func (l *Log) isWaitingSoleVoter() bool {
	abstains, err := l.abstains()
	return err == nil && abstains && l.isSoleVoter()
}

// regroup makes the voters form a new raft group if this node is a voter, and then allows this node to vote again.
func (l *Log) regroup(ctx context.Context) error {
	// A sole voter that was rolled back must not commit an epoch that another member already has.
	if l.isSoleVoter() {
		if c, err := l.takeCensus(ctx, l.State()); err != nil || len(c.silent) > 0 {
			return errors.New("another member may have newer metadata than this node, which is the only voter")
		}
	}
	s, err := meta.CatchUp(ctx, l) // s includes every entry that this node may have voted on
	if err != nil {
		return err
	}
	if s.IsVoter(l.self) {
		change := meta.SetVoters{Voters: s.Voters}
		if err = l.random(change.Group[:]); err != nil {
			return err
		}
		if _, err = l.Commit(ctx, change); err != nil {
			return err
		}
		if l.State().Group == s.Group {
			return errors.New("the leader is on another branch of the metadata, which is behind this node's")
		}
	}
	return l.resumeVoting(ctx)
}

// resumeVoting ends this node's abstention. The node must not have voted in the current group.
func (l *Log) resumeVoting(ctx context.Context) error {
	var endErr error
	stop := func() {
		// If ctx has ended, the node may have left its branch since the new group was formed.
		if !l.loop.abstains || ctx.Err() != nil {
			return
		}
		endErr = l.loop.endAbstention()
	}
	if err := l.loop.do(ctx, stop); err != nil {
		return err
	}
	return endErr
}

// endAbstention is the part of resumeVoting that runs on the loop.
func (lo *loop) endAbstention() error {
	if err := lo.log.removeMarker(abstainName); err != nil {
		return err
	}
	lo.abstains = false
	lo.lostVotesIn = meta.GroupID{}
	return lo.log.dropRaft(lo.log.State().Group) // the files of earlier groups
}
