package metalog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

const (
	proposePause   = 100 * time.Millisecond // delay between two rounds over the voters
	proposeTimeout = 4 * time.Second        // per request; a leader without a quorum steps down sooner
)

// commitThroughLeader sends a change to the leader, and waits until this node has applied it.
func (l *Log) commitThroughLeader(ctx context.Context, change []byte) (*meta.State, error) {
	s := l.State()
	if s.Node(l.self) == nil {
		return nil, helenus.Errorf(helenus.CodeBootstrapping, "this node has not joined a cluster yet: %s",
			l.Status().Waiting)
	}
	if l.loop.transport.Load() == nil {
		return nil, helenus.Errorf(helenus.CodeServer,
			"metadata cannot be changed before this node has started: it is not the only voter")
	}

	p := &proposal{Base: s.Epoch, Change: change}
	if err := l.random(p.ID[:]); err != nil {
		return nil, err
	}
	out, err := l.propose(ctx, p, l.State)
	switch {
	case err != nil:
		return nil, err
	case out.Verdict == refused:
		return nil, out.err()
	}

	limited, cancel := context.WithTimeout(ctx, l.cfg.CommitTimeout)
	defer cancel()
	s, err = meta.Await(limited, l, func(s *meta.State) bool {
		if s.Epoch < out.Epoch {
			l.NotifyEpoch(l.target(out.Leader), out.Epoch) // triggers a fetch
		}
		return s.Epoch >= out.Epoch
	})
	if err != nil {
		return nil, fmt.Errorf("cluster: the change is committed but has not reached this node yet: %w", err)
	}
	return s, nil
}

// Depart tells the voters that this decommissioned node needs no further access; see meta.Depart. Unlike Commit, it
// does not wait for the change to arrive here, because a former member gets no more metadata.
func (l *Log) Depart(ctx context.Context, erased bool) error {
	p := &proposal{Base: l.State().Epoch, Change: meta.EncodeChange(nil, meta.Depart{Host: l.self, Erased: erased})}
	if err := l.random(p.ID[:]); err != nil {
		return err
	}
	out, err := l.propose(ctx, p, l.State)
	if err != nil {
		return err
	}
	if out.Verdict == refused {
		return out.err()
	}
	return nil
}

// propose finds the leader and sends it the proposal, retrying until CommitTimeout. view returns the State whose voters
// are tried. The change is applied at most once, however often it is sent. Once gossip shows that most voters are down,
// and they do not respond either, it fails with a *meta.NoMajorityError instead of waiting.
func (l *Log) propose(ctx context.Context, p *proposal, view func() *meta.State) (outcome, error) {
	limited, cancel := context.WithTimeout(ctx, l.cfg.CommitTimeout)
	defer cancel()

	t := attempt{hint: l.Status().Leader, lastResult: make(map[helenus.HostID]string)}
	for limited.Err() == nil {
		s := view()
		// Gossip alone is not enough, because to a node that has just started all others look down. Gossip also has no
		// information until this node has adopted the metadata, even if s already lists this node.
		if l.State().Node(l.self) != nil && !s.HasLiveMajority(l.loop.alive) {
			// Voters without a leader count, because the node that has just started may complete their majority.
			if err := l.checkMajority(limited, s, &t, poll.hasResponded); err != nil {
				return outcome{}, err
			}
		}

		for _, id := range l.order(s, t.hint) {
			out, ok := l.proposeTo(limited, p, s, id, &t)
			if ok {
				return out, nil
			}
			namesOtherLeader := t.hint != (helenus.HostID{}) && t.hint != id
			if limited.Err() != nil || namesOtherLeader {
				break
			}
		}

		if t.hint == (helenus.HostID{}) || t.followed {
			// Proposals that were refused together would otherwise retry at the same instant, in an order that a
			// simulation cannot replay.
			jitter := time.Duration(binary.BigEndian.Uint16(p.ID[:]))
			pause.For(limited, proposePause+jitter)
		}
		t.followed = t.hint != (helenus.HostID{}) && !t.followed
	}

	if errors.Is(ctx.Err(), context.Canceled) {
		return outcome{}, fmt.Errorf("cluster: commit: %w", ctx.Err())
	}
	return outcome{}, noMajority(view(), &t)
}

// attempt holds the state that propose keeps between its requests to the voters.
type attempt struct {
	hint       helenus.HostID // the presumed leader
	lastResult map[helenus.HostID]string
	followed   bool // the last round went straight to the presumed leader; the next one must pause first
	forward    bool // a voter has not responded. It may be the leader, which the other voters may still reach.
	mayCommit  bool // a voter may have received the proposal and still commit it
}

// order returns the voters in the order in which to ask them: the presumed leader, the live ones, the rest.
func (l *Log) order(s *meta.State, hint helenus.HostID) []helenus.HostID {
	var out []helenus.HostID
	for _, alive := range []bool{true, false} {
		for _, id := range s.Voters {
			if l.loop.alive(id) == alive && id != hint {
				out = append(out, id)
			}
		}
	}
	if s.IsVoter(hint) {
		out = slices.Insert(out, 0, hint)
	}
	return out
}

func (l *Log) proposeTo(
	ctx context.Context, p *proposal, s *meta.State, id helenus.HostID, t *attempt,
) (outcome, bool) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	to := targetIn(s, id)
	request := *p
	request.Forward = t.forward

	a := await(ctx, begin[outcome](l, to, verbPropose, &request))
	if t.hint == id {
		t.hint = helenus.HostID{}
	}
	if a.err != nil {
		t.lastResult[id] = reason(a.err)
		t.forward = true
		t.mayCommit = t.mayCommit || wire.KindOf(a.err) != wire.Refused
		return outcome{}, false
	}

	l.NotifyEpoch(to, a.value.Epoch)
	if a.value.Verdict == elsewhere {
		t.lastResult[id] = "responds but knows no leader"
		if a.value.Leader != (helenus.HostID{}) {
			t.lastResult[id] = fmt.Sprintf("names %s as the leader", a.value.Leader)
		}
		t.mayCommit = true
		t.hint = a.value.Leader
		return outcome{}, false
	}

	a.value.Leader = id
	return a.value, true
}

// noMajority returns the error for a proposal that found no leader.
func noMajority(s *meta.State, t *attempt) error {
	var each []string
	for _, id := range s.Voters {
		result := t.lastResult[id]
		if result == "" {
			result = "was not contacted"
		}
		each = append(each, fmt.Sprintf("%s %s", id, result))
	}
	return t.refusal(s, strings.Join(each, "; "))
}

// refusal returns the error for an attempt that has failed because of the state of the voters, which cause describes.
func (a *attempt) refusal(s *meta.State, cause string) *helenus.Error {
	after := "nothing was changed"
	if a.mayCommit {
		after = "the change may still commit when they return, so check before retrying"
	}
	return helenus.Errorf(helenus.CodeServer,
		"metadata cannot be changed now, %d of %d voters must agree (%s); reads and writes continue; %s. If those "+
			"voters are permanently lost, see ctl metadata recover",
		len(s.Voters)/2+1, len(s.Voters), cause, after)
}
