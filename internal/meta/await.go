package meta

import (
	"context"

	"helenus"
)

// Reader returns a node's latest State.
type Reader interface {
	State() *State
}

// Fetcher fetches newer metadata from other nodes.
type Fetcher interface {
	// Behind is called when a node has an epoch that this one lacks. It does not block.
	Behind(from helenus.HostID, e Epoch)
}

// Source publishes a node's latest State.
type Source interface {
	Reader
	// Changed returns a channel that is closed when the next State is published. Call Changed first and State second;
	// in the opposite order, a State that is published between the two calls would go unnoticed.
	Changed() <-chan struct{}
}

// Await blocks until the latest State satisfies condition, and returns that State. It returns ctx.Err() if ctx is done
// first. condition is called at least once; it may not see every intermediate State.
func Await(ctx context.Context, source Source, condition func(*State) bool) (*State, error) {
	for {
		changed := source.Changed()
		if s := source.State(); condition(s) {
			return s, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// AtLeast returns a condition for Await that is true once the epoch is e or later.
func AtLeast(e Epoch) func(*State) bool { return func(s *State) bool { return s.Epoch >= e } }

// Committer is a Source that also accepts changes.
type Committer interface {
	Source
	// Commit appends a change to the cluster's metadata log, and returns a State that includes it. It blocks.
	Commit(ctx context.Context, c Change) (*State, error)
}

// CatchUp is a read barrier: it returns a State with every change that was committed before the call. Like a commit, it
// blocks and needs a majority of the voters, but it adds nothing to the log.
func CatchUp(ctx context.Context, c Committer) (*State, error) {
	return c.Commit(ctx, Install{}) // every release accepts this change, and it never has an effect
}

// HasLiveMajority reports whether a majority of the voters is up.
func (s *State) HasLiveMajority(alive func(helenus.HostID) bool) bool {
	up := 0
	for _, id := range s.Voters {
		if alive(id) {
			up++
		}
	}
	return 2*up > len(s.Voters)
}

// Liveness reports whether this node considers a member to be up.
type Liveness interface {
	Alive(id helenus.HostID) bool
}
