package metalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// This file serves helenus-agent recover, which runs while the node is stopped.

// Inspect is like Open, but writes nothing and takes no lock. The result has the part of the metadata that is readable,
// and serves only for Survey. If the node has no host id, it gets a random one that is not stored.
func Inspect(fsys vfs.FS, cfg Config) (*Log, error) {
	cfg.fill()
	l := &Log{fs: betterCopy{mirror{fsys, cfg.Dir}}, unmirrored: fsys, cfg: cfg, joined: make(chan struct{})}
	l.loop.init(l)
	l.SetSeeds(cfg.Seeds, cfg.UnresolvedSeeds)

	l.self = StoredHostID(fsys, cfg.Dir)
	if IsUsed(fsys, cfg.Dir) {
		l.self = cmp.Or(l.self, cfg.Owner)
	}
	if l.self == (helenus.HostID{}) {
		if err := l.random(l.self[:]); err != nil {
			return nil, err
		}
	}

	r, err := l.load()
	if err != nil && !errors.Is(err, ErrCorrupt) {
		return nil, err
	}
	l.corruptionErr = err
	l.publish(r.state, r.history)
	return l, nil
}

// betterCopy reads each file as it would be after reconcile.
type betterCopy struct{ mirror }

// List implements vfs.FS. A directory that does not exist is empty.
func (c betterCopy) List(dir string) (names []string, _ error) {
	for _, one := range []string{dir, c.second(dir)} {
		more, err := c.FS.List(one)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		names = append(names, more...)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// OpenRead implements vfs.FS.
func (c betterCopy) OpenRead(name string) (vfs.File, error) {
	first, _ := readIfThere(c.FS, name) // an unreadable copy is the worse one
	second, _ := readIfThere(c.FS, c.second(name))

	base := filepath.Base(name)
	secondIsBetter := second != nil && (first == nil || validBytes(base, second) > validBytes(base, first))
	if secondIsBetter {
		name = c.second(name)
	}
	return c.FS.OpenRead(name)
}

// Survey is what the other members say about the metadata of a stopped node.
type Survey struct {
	// State is the newest metadata of the other members, which may be older than this node's. It is nil if none has
	// responded.
	State *meta.State
	// Diverged is set if this node cannot follow State without losing changes.
	Diverged *DivergedError

	log   *Log
	found *searchResult // has this node's metadata if that is the newest
}

// Survey asks the seeds and the members for their metadata. The methods of the result use w too.
func (l *Log) Survey(ctx context.Context, w wire.Caller) *Survey {
	l.loop.transport.Store(&transport{w, nil})
	own := l.published.Load()

	// The search begins without this node's metadata, which may be a branch that the operator is about to abandon.
	addresses := slices.Concat(l.seeds.Load().addresses, l.otherAddresses(own.state))
	found := l.search(ctx, &publication{state: meta.New(l.cfg.Local)}, addresses)
	v := &Survey{log: l, found: found}
	if found.hasMemberResponded() {
		v.State = found.state
	}

	if v.State == nil || v.State.Epoch <= own.state.Epoch {
		found.state, found.history = own.state, own.history
		return v
	}
	err := checkHistory(own.state, v.State, own.history.forkFrom(found.history.points()))
	v.Diverged, _ = errors.AsType[*DivergedError](err)
	return v
}

// Failures names the nodes that have not responded, in parentheses for the end of a sentence. It may be empty.
func (survey *Survey) Failures() string { return survey.found.explain() }

// Responds reports whether a process serves as a member at the address that State has for it.
func (survey *Survey) Responds(ctx context.Context, host helenus.HostID) bool {
	n := cmp.Or(survey.State, survey.log.State()).Node(host)
	return n != nil && survey.log.answersAt(ctx, n)
}

// CheckRejoin returns why the cluster would not admit a new node with this one's configuration in the place of host.
// If host is no member, the node would replace none. State must not be nil.
func (survey *Survey) CheckRejoin(ctx context.Context, host helenus.HostID) error {
	l := survey.log
	s := survey.State
	c, err := l.takeCensus(ctx, s)
	if err != nil {
		return errors.New("the metadata has just changed; run the command again")
	}
	if !s.HasLiveMajority(c.canVote) {
		return fmt.Errorf("without this node, no majority of the metadata voters is up%s; start them, or see ctl "+
			"metadata status on a member", survey.Failures())
	}
	if s.Node(host) == nil {
		return nil
	}

	node := l.cfg.Node
	if err := l.random(node.HostID[:]); err != nil {
		return err
	}
	_, err = l.replacing(ctx, s, Replacement{Host: host}, node)
	return err
}

// CheckRestore returns why a start would not replace this node's corrupt metadata with the other members' copy.
func (survey *Survey) CheckRestore() error {
	return survey.log.checkFound(survey.found, max(survey.log.reached(), survey.log.State().Epoch), restoreWait)
}

// CheckForgetReached returns why the node would not start after ForgetReached, given that its metadata is corrupt.
func (survey *Survey) CheckForgetReached() error {
	if errors.Is(survey.log.corruptionErr, errOlder) {
		return nil
	}
	return survey.log.checkFound(survey.found, survey.log.State().Epoch, restoreWait)
}

// ForgetReached lets an inspected node start with metadata that is older than it once had. The next start discards the
// commit log records of the tables that it does not know.
func (l *Log) ForgetReached() error {
	if err := l.unmirrored.Remove(l.reachedPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return l.unmirrored.SyncDir(filepath.Dir(l.reachedPath()))
}

// Adopt replaces this node's metadata, which may be corrupt or have diverged, with the newest that a Survey has found.
// The Log must be from Open, and must not run.
func (l *Log) Adopt(ctx context.Context, v *Survey) error {
	if l.corruptionErr == nil && v.found.state.Epoch <= l.State().Epoch {
		return nil
	}
	return l.replaceWith(ctx, v.found.state, v.found.history)
}
