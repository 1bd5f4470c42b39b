package metalog

import (
	"bytes"
	"cmp"
	"slices"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// planVoters returns the desired voters, or nil to keep the current ones. It picks 1, 3 or 5 voters, and spreads them
// as evenly as possible over datacenters and then racks, with as few changes as possible. The rules are:
//   - A new voter must be alive.
//   - A voter that has been dead for too long, as reported by lost, is replaced if there is a candidate.
//   - A leaving node remains a voter until its data has moved, unless there are enough other nodes for three or five
//     voters. If it is being replaced, it remains one until the end of the movement, when its successor inherits the
//     vote.
func planVoters(s *meta.State, alive, lost func(helenus.HostID) bool) []helenus.HostID {
	var candidates []*meta.Node
	members, leaving := 0, 0
	for _, n := range s.Nodes {
		if n.State != ring.Normal && n.State != ring.Moving {
			if s.IsVoter(n.HostID) {
				leaving++
			}
			continue
		}
		members++
		mayStay := s.IsVoter(n.HostID) && !lost(n.HostID)
		mayEnter := !s.IsVoter(n.HostID) && alive(n.HostID)
		if mayStay || mayEnter {
			candidates = append(candidates, n)
		}
	}

	count := votersOf(min(members, len(candidates)))
	kept := 0
	for _, n := range candidates {
		if s.IsVoter(n.HostID) {
			kept++
		}
	}
	healthy := kept+leaving == len(s.Voters)

	// A movement cannot end while a leaving node is still a voter. Once the movement is blocked by this, replace that
	// voter, even if the new group must be smaller because other candidates are dead.
	blocks := s.Movement != nil && s.Movement.Phase == meta.Switched &&
		slices.ContainsFunc(s.Voters, func(id helenus.HostID) bool { return !s.Stays(id) && s.VoteBlocksLeaving(id) })
	shrinksNeedlessly := count < len(s.Voters) && votersOf(members) >= len(s.Voters) && !blocks
	if shrinksNeedlessly || len(candidates) == 0 {
		// There are too few candidates to replace the lost voters, and a smaller group would not be safer.
		return nil
	}

	tooFewStay := count < len(s.Voters) || count == 1
	if leaving > 0 && tooFewStay {
		if s.Movement != nil && !blocks {
			return nil
		}
		candidates, count = preferLiving(candidates, count, alive)
	}

	assert.That(count%2 == 1 && count <= min(len(candidates), meta.VotersMax),
		"cluster: cannot choose %d voters from %d candidates", count, len(candidates))
	picked := pickVoters(s, candidates, count)
	intact := healthy && leaving == 0 && count == len(s.Voters)
	gainsNothing := intact && spread(s, picked) >= spread(s, s.Voters)
	if slices.Equal(picked, s.Voters) || gainsNothing {
		return nil
	}
	return picked
}

// planVotersAroundLeases is planVoters, but counts the nodes that have a maintenance lease as down if the new voters
// would otherwise depend on them for a majority. Such nodes may stop at any moment.
func planVotersAroundLeases(s *meta.State, alive, lost func(helenus.HostID) bool) []helenus.HostID {
	want := planVoters(s, alive, lost)
	if want == nil {
		return nil
	}
	remains := withoutLeased(s, alive)
	if hasMajority(want, remains) {
		return want
	}
	around := planVoters(s, remains, lost)
	// A forgotten lease must not keep a dead voter in its seat, nor the only voter from leaving.
	cannotWait := len(want) == 1 || !s.HasLiveMajority(remains)
	if around == nil && cannotWait {
		return want
	}
	return around
}

// withoutLeased restricts a set of nodes to those without a maintenance lease.
func withoutLeased(s *meta.State, has func(helenus.HostID) bool) func(helenus.HostID) bool {
	owners := s.LeaseOwners()
	return func(id helenus.HostID) bool { return has(id) && owners[id] == "" }
}

// hasMajority reports whether has returns true for most of the voters.
func hasMajority(voters []helenus.HostID, has func(helenus.HostID) bool) bool {
	missing := slices.DeleteFunc(slices.Clone(voters), has)
	return 2*len(missing) < len(voters)
}

// preferLiving filters the candidates so that a majority of the chosen voters will be alive, and returns them with the
// number of voters to choose. Dead candidates are used only to fill the seats that are left after live ones have formed
// a majority. If there are too few live candidates for a majority, it reduces the number of voters.
func preferLiving(candidates []*meta.Node, count int, alive func(helenus.HostID) bool) ([]*meta.Node, int) {
	var living, dead []*meta.Node
	for _, n := range candidates {
		if alive(n.HostID) {
			living = append(living, n)
		} else {
			dead = append(dead, n)
		}
	}
	switch {
	case len(living) == 0:
		return candidates, count
	case 2*len(living) < count:
		return living, votersOf(len(living))
	}
	return append(living, dead[:max(0, count-len(living))]...), count
}

// probeAnswers has the responses of the proposed voters that have responded.
type probeAnswers map[helenus.HostID]*pullResponse

// canVote reports whether a node could vote in a group that follows s. One that has not followed the last recovery yet
// never will if it has diverged.
func (answers probeAnswers) canVote(s *meta.State, id helenus.HostID) bool {
	a := answers[id]
	return a != nil && !a.Abstains && !a.Halted && a.Epoch.Incarnation() == s.Epoch.Incarnation()
}

// canTakeOver reports whether the new voters can elect a leader: all newcomers have responded, and a majority can vote.
func canTakeOver(s *meta.State, voters []helenus.HostID, answers probeAnswers) bool {
	able := 0
	for _, id := range voters {
		// A node that abstains would do so in the new group too, and needs a leader to stop.
		a := answers[id]
		mayEnter := a != nil && !a.Abstains
		if !s.IsVoter(id) && !mayEnter {
			return false
		}
		if answers.canVote(s, id) {
			able++
		}
	}
	return able > len(voters)/2
}

// votersOf returns the number of voters for a cluster of the given size.
func votersOf(members int) int {
	switch {
	case members < 3:
		return 1
	case members < meta.VotersMax:
		return 3
	}
	return meta.VotersMax
}

type place struct {
	datacenter helenus.Datacenter
	rack       helenus.Rack
}

// pickVoters repeatedly picks a candidate from the datacenter, then the rack, with the fewest voters so far. Ties go to
// current voters.
func pickVoters(s *meta.State, candidates []*meta.Node, count int) []helenus.HostID {
	datacenters, racks := map[helenus.Datacenter]int{}, map[place]int{}
	var picked []helenus.HostID
	for range count {
		var best *meta.Node
		for _, n := range candidates {
			if slices.Contains(picked, n.HostID) {
				continue
			}
			if best == nil || cmp.Or(
				cmp.Compare(datacenters[n.Datacenter], datacenters[best.Datacenter]),
				cmp.Compare(racks[place{n.Datacenter, n.Rack}], racks[place{best.Datacenter, best.Rack}]),
				cmp.Compare(newcomer(s, n), newcomer(s, best)),
				bytes.Compare(n.HostID[:], best.HostID[:])) < 0 {
				best = n
			}
		}
		picked = append(picked, best.HostID)
		datacenters[best.Datacenter]++
		racks[place{best.Datacenter, best.Rack}]++
	}
	slices.SortFunc(picked, func(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) })
	return picked
}

func newcomer(s *meta.State, n *meta.Node) int {
	if s.IsVoter(n.HostID) {
		return 0
	}
	return 1
}

// spread scores the distribution of voters; lower is more even. Datacenters weigh more than racks.
func spread(s *meta.State, voters []helenus.HostID) int {
	datacenters, racks := map[helenus.Datacenter]int{}, map[place]int{}
	sum := 0
	for _, id := range voters {
		n := s.Node(id)
		if n == nil {
			continue
		}
		// The score is the sum of the squared voter counts per datacenter and per rack. Going from n to n+1 voters adds
		// 2n+1 to a square.
		sum += 100*(2*datacenters[n.Datacenter]+1) + 2*racks[place{n.Datacenter, n.Rack}] + 1
		datacenters[n.Datacenter]++
		racks[place{n.Datacenter, n.Rack}]++
	}
	return sum
}
