package metalog

import (
	"strings"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
)

// withSlowVoters runs a scenario on three voters whose round trips take 200 ms.
func withSlowVoters(t *testing.T, scenario func(b *bubble, follower *Log)) {
	inBubble(t, 3, 1, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		b.net.mu.Lock()
		b.net.delay = 100 * time.Millisecond
		b.net.mu.Unlock()
		scenario(b, b.nodes[(b.leader()+1)%3].log)
	})
}

// A proposer repeats its request every three seconds. That must not lengthen the queue in which the proposal waits.
func TestRetriesDoNotCongestLeader(t *testing.T) {
	const proposers, rounds = 30, 5
	withSlowVoters(t, func(b *bubble, follower *Log) {
		var running sync.WaitGroup
		for i := range proposers {
			running.Go(func() {
				for round := range rounds {
					if _, err := follower.Commit(b.t.Context(), createKeyspace(i*rounds+round)); err != nil {
						b.t.Error(err)
					}
				}
			})
		}
		running.Wait()
	})
}

// Many clients may run the same CREATE ... IF NOT EXISTS at once. A round trip for each would exceed CommitTimeout.
func TestChangesWithoutEffectShareConfirmation(t *testing.T) {
	withSlowVoters(t, func(b *bubble, follower *Log) {
		change := createKeyspace(0)
		change.IfNotExists = true
		var running sync.WaitGroup
		for range 100 {
			running.Go(func() {
				if _, err := follower.Commit(b.t.Context(), change); err != nil {
					b.t.Error(err)
				}
			})
		}
		running.Wait()
	})
}

// An isolated leader cannot know that a change has no effect, even if it was confirmed just before the change arrived.
func TestEarlierConfirmationIsNotReused(t *testing.T) {
	withSlowVoters(t, func(b *bubble, _ *Log) {
		leader, change := b.leader(), createKeyspace(0)
		change.IfNotExists = true
		b.commit(leader, change)
		b.commit(leader, change)
		b.net.set(func(_, _ helenus.Endpoint) bool { return true })
		if _, err := b.nodes[leader].log.Commit(b.t.Context(), change); err == nil {
			b.t.Error("the leader has responded without a quorum")
		}
	})
}

// Operators must not be told that there is no leader when the voters have named one.
func TestFailedProposalNamesLeader(t *testing.T) {
	withSlowVoters(t, func(b *bubble, follower *Log) {
		leader := follower.Status().Leader
		b.net.mu.Lock()
		b.net.lie = func(_ helenus.Endpoint, _ wire.VerbID, m wire.Message) {
			if out, ok := m.(*outcome); ok {
				out.Verdict, out.Leader = elsewhere, leader
			}
		}
		b.net.mu.Unlock()
		_, err := follower.Commit(b.t.Context(), createKeyspace(0))
		if err == nil || !strings.Contains(err.Error(), "names "+leader.String()+" as the leader") {
			b.t.Errorf("error: %v", err)
		}
	})
}
