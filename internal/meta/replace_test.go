package meta

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// fetchesOf describes what each node must copy of keyspace ks, and from whom.
func fetchesOf(s *State) map[helenus.HostID][]string {
	out := map[helenus.HostID][]string{}
	for _, ks := range s.Copies() {
		for _, c := range ks.Copies {
			text := fmt.Sprint(c.Range, len(c.From))
			if c.Predecessor != nil {
				text += fmt.Sprint(" from ", c.Predecessor.HostID[0])
			}
			for _, n := range c.Donors {
				text += fmt.Sprint(" donor ", n.HostID[0])
			}
			out[c.To.HostID] = append(out[c.To.HostID], text)
		}
	}
	return out
}

// TestAdmissionKeepsOtherCopies replaces random members, joiners and replacements during random expansions.
func TestAdmissionKeepsOtherCopies(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		s := threeNodes(t, "3")
		var begin BeginMovement
		for id := byte(4); id < 8; id++ {
			n := member(id, 10*rnd.Int64N(40)+int64(id))
			if id == 4 {
				s = joined(t, s, n)
				continue
			}
			s = must(t, s, Join{Node: n})
			begin.Joining = append(begin.Joining, n.HostID)
		}
		s = must(t, s, begin)
		for id := byte(8); id < 11; id++ {
			dead := s.Nodes[rnd.IntN(len(s.Nodes))]
			if dead.State == ring.Leaving {
				continue
			}
			successor := helenus.HostID{id}
			s = must(t, s, Join{Node: member(id), Replaces: dead.HostID})
			next := must(t, s, AdmitReplacement{Movement: s.Movement.CopyEpoch(), Host: successor})
			checkState(t, next)
			if next.WritersEpoch != next.Epoch || next.Movement.CopyEpoch() != s.Movement.CopyEpoch() {
				t.Fatalf(
					"seed %d: epoch %d, writers %d, movement %+v",
					seed,
					next.Epoch,
					next.WritersEpoch,
					next.Movement,
				)
			}
			released := must(
				t,
				s,
				ReleaseDonors{Movement: s.Movement.CopyEpoch(), Hosts: []helenus.HostID{dead.HostID}},
			)
			want, got := fetchesOf(released), fetchesOf(next)
			if len(got[successor]) == 0 || strings.Contains(fmt.Sprint(got[successor]), "from") {
				t.Fatalf("seed %d: the replacement copies %v", seed, got[successor])
			}
			delete(want, dead.HostID)
			delete(got, successor)
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("seed %d: the other nodes copy\n%v\nand before\n%v", seed, got, want)
			}
			s = next
		}
		if end := s.AfterMovement(); len(end.Nodes) != 7 {
			t.Fatalf("seed %d: %d members at the end", seed, len(end.Nodes))
		}
	}
}

// TestAbortAfterAdmission checks who waits and who cleans up if a movement is aborted after its receiver was replaced.
func TestAbortAfterAdmission(t *testing.T) {
	mover := helenus.HostID{2}
	joiner := helenus.HostID{4}
	successor := helenus.HostID{5}
	target := []token.Token{token.FromInt64(280)}
	s := must(t, threeNodes(t, "1"), Join{Node: member(4, 50)})
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{joiner}, Moving: []Relocation{{mover, target}}})
	s = must(t, s, Join{Node: member(5), Replaces: mover})
	if waited := s.AfterMovement().Node(successor); !slices.Equal(waited.Tokens, target) {
		t.Errorf("after the move, a waiting replacement has the tokens %v", waited.Tokens)
	}
	s = must(t, s, AdmitReplacement{Movement: s.Movement.CopyEpoch(), Host: successor})
	if end := s.AfterMovement(); end.Node(mover) != nil || !slices.Equal(end.Node(successor).Tokens, target) {
		t.Errorf("the movement ends with %+v", end.Node(successor))
	}

	s = must(t, s, AbortMovement{Movement: s.Movement.Began})
	checkState(t, s)
	if !s.Node(joiner).Paused || s.Node(successor).Paused || s.Node(mover).State != ring.Normal {
		t.Errorf("after the abort: %+v, %+v, %+v", s.Node(joiner), s.Node(successor), s.Node(mover))
	}
	for _, id := range []helenus.HostID{mover, joiner, successor} {
		if !s.NeedsCleanup(id) {
			t.Errorf("node %d keeps what it has received", id[0])
		}
	}
	s = must(t, s, Cleaned{joiner, s.Epoch})
	again := BeginMovement{Joining: []helenus.HostID{joiner}}
	if _, err := Apply(s, again); err == nil || !strings.Contains(err.Error(), "ctl bootstrap resume") {
		t.Errorf("a paused node joins: %v", err)
	}
	must(t, must(t, s, ResumeJoins{again.Joining}), again)
}

// TestReplacementOfReplacement checks that the last machine replaces the original member, wherever the first one died.
func TestReplacementOfReplacement(t *testing.T) {
	dead := helenus.HostID{3}
	first, second := helenus.HostID{4}, helenus.HostID{5}
	waiting := must(t, threeNodes(t, "3"), Join{Node: member(4), Replaces: dead})
	copying := must(t, waiting, BeginMovement{Joining: []helenus.HostID{first}})
	join := Join{Node: member(5), Replaces: first}
	join.Node.Broadcast = waiting.Node(dead).Broadcast
	queued := must(t, copying, join)
	for name, s := range map[string]*State{
		"waiting":  must(t, waiting, join),
		"admitted": must(t, queued, AdmitReplacement{Movement: copying.Movement.Began, Host: second}),
		"aborted":  must(t, queued, AbortMovement{Movement: copying.Movement.Began}),
	} {
		if s.Node(first) != nil || s.Node(second).Replaces != dead || s.NeedsCleanup(first) {
			t.Errorf("%s: the first is %+v, and the second %+v", name, s.Node(first), s.Node(second))
		}
	}
}

// A node may move to the token of a node that is waiting to join. Both must still be able to restart.
func TestRestartBesideJoinerWithSameToken(t *testing.T) {
	mover, joiner := helenus.HostID{2}, helenus.HostID{4}
	s := must(t, threeNodes(t, "1"), Join{Node: member(4, 50)})
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{joiner}})
	s = must(t, s, AbortMovement{Movement: s.Movement.Began})
	s = must(t, s, BeginMovement{Moving: []Relocation{{mover, s.Node(joiner).Tokens}}}).AfterMovement()
	for _, n := range s.Nodes {
		if _, err := Apply(s, Renew{Node: *n}); err != nil {
			t.Errorf("node %d cannot restart: %v", n.HostID[0], err)
		}
	}
	s = must(t, s, ResumeJoins{[]helenus.HostID{joiner}})
	_, err := Apply(s, BeginMovement{Joining: []helenus.HostID{joiner}})
	if err == nil || !strings.Contains(err.Error(), "belongs to node 127.0.9.2") {
		t.Errorf("the join with a token that is taken: %v", err)
	}
}
