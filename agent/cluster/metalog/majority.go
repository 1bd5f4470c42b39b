package metalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/meta"
)

// majorityTimeout is how long the voters have to show that they are reachable. Statements wait for it during an outage.
const majorityTimeout = 500*time.Millisecond - offTick

// poll is what the voters have responded to a change that has no effect.
type poll struct {
	leader    helenus.HostID // the node that has decided the change; zero if none has
	responded []helenus.HostID
	// leaderless are the voters in responded that have had no leader for longer than an election takes.
	leaderless []helenus.HostID
}

// pollVoters sends a no-op change to all voters of s at once. It returns when the leader has decided that change, when
// all voters have responded, or when ctx is done.
//
// Each voter gets two requests. It responds to the first by itself, even if its leader is dead. It forwards the second,
// because this node may have no link to the leader.
func (l *Log) pollVoters(ctx context.Context, s *meta.State) (out poll) {
	type reply struct {
		voter helenus.HostID
		response[outcome]
	}

	replies := make(chan reply, 2*len(s.Voters))
	for _, forward := range []bool{false, true} {
		request := proposal{Base: s.Epoch, Change: meta.EncodeChange(nil, meta.Install{}), Forward: forward}
		if l.loop.transport.Load() == nil || l.random(request.ID[:]) != nil {
			return out
		}
		for _, id := range s.Voters {
			ask(l, targetIn(s, id), verbPropose, &request, func(a response[outcome]) { replies <- reply{id, a} })
		}
	}

	for range cap(replies) {
		select {
		case r := <-replies:
			if r.err != nil {
				continue
			}
			out.responded = append(out.responded, r.voter)
			if r.value.Leaderless {
				out.leaderless = append(out.leaderless, r.voter)
			}
			if r.value.Verdict != elsewhere {
				out.leader = cmp.Or(r.value.Leader, r.voter) // a sole voter names no leader
				return out
			}
		case <-ctx.Done():
			return out
		}
	}
	return out
}

// CheckMajority contacts the voters directly, and returns a *meta.NoMajorityError if neither the leader nor a majority
// responds within half a second. Voters that are only electing a leader pass the check. Voters that keep failing to
// elect one do not count, whether the cause is a full disk, an abstention or a broken link between them.
func (l *Log) CheckMajority(ctx context.Context) error {
	return l.checkMajority(ctx, l.State(), new(attempt), poll.expectsLeader)
}

func (p poll) hasResponded(id helenus.HostID) bool { return slices.Contains(p.responded, id) }

// expectsLeader reports whether a voter has a leader, or may be about to elect one.
func (p poll) expectsLeader(id helenus.HostID) bool {
	return p.hasResponded(id) && !slices.Contains(p.leaderless, id)
}

// checkMajority polls the voters of s during an attempt to commit a change. It fails unless it finds the leader, or a
// majority of voters for which counts is true.
func (l *Log) checkMajority(
	ctx context.Context, s *meta.State, t *attempt, counts func(poll, helenus.HostID) bool,
) error {
	if l.isSoleVoter() {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, majorityTimeout)
	defer cancel()
	p := l.pollVoters(limited, s)
	hasMajority := s.HasLiveMajority(func(id helenus.HostID) bool { return counts(p, id) })
	pollCutShort := ctx.Err() != nil
	if p.leader != (helenus.HostID{}) || hasMajority || pollCutShort {
		return nil
	}
	var silent []string
	for _, id := range s.Voters {
		if !p.hasResponded(id) {
			silent = append(silent, s.NameOf(targetIn(s, id).Addr))
		}
	}
	cause := fmt.Sprintf("this node cannot reach %s", strings.Join(silent, ", "))
	if s.HasLiveMajority(p.hasResponded) {
		cause = "they respond, but cannot elect a leader; see ctl status"
	}
	return &meta.NoMajorityError{Refusal: t.refusal(s, cause)}
}

// leader returns the leader, or zero if there is none. A node has to ask the voters if it is not one of them, or has no
// link to the leader.
func (l *Log) leader(ctx context.Context) helenus.HostID {
	s := l.State()
	known := l.Status().Leader
	followsLeader := s.IsVoter(l.self) && known != (helenus.HostID{})
	if followsLeader || s.Node(l.self) == nil || !s.HasLiveMajority(l.loop.alive) {
		return known
	}
	ctx, cancel := context.WithTimeout(ctx, 4*majorityTimeout)
	defer cancel()
	return l.pollVoters(ctx, s).leader
}
