package restore

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The model checks the conditions of doc.go in every order of the nodes' work, with any number of
// crashes. It has one range, which three chains have rows of. A and B are its replicas, so A takes two chains. C is no
// replica, and is the reader of the third chain. The model of package chain shows that merging the chains is right.
//
// It leaves out what makes the job start again: a change of the replicas, and the loss of staged data or of an object.

// writes is a set of the writes that the model knows.
type writes uint16

const (
	deletedRow  writes = 1 << iota // in the SSTables of the first chain
	tombstone                      // in those of the second; it deletes deletedRow, and is old enough to be purged
	loneRow                        // in those of the third
	leftover                       // in those of the first, in a range that its node no longer replicated
	loggedRow                      // in the log of the third chain
	batchRow                       // in a logged batch of the third chain
	olderRound                     // the update of a Paxos round that only the first chain has accepted
	newestRound                    // that of the round which has superseded it, in the third chain
)

// wantedWrites is what every replica must have when the table is published.
const wantedWrites = tombstone | loneRow | loggedRow | batchRow | newestRound

// The nodes of the model.
const (
	nodeA = iota
	nodeB
	nodeC
	modelNodes
)

// modelNode is the state of one node.
type modelNode struct {
	rows, flushed writes // of the staged table
	rounds        writes // the Paxos rounds that it has
	step, next    int    // it has finished the steps before step, and the actions of that step before next
}

type modelState struct {
	nodes [modelNodes]modelNode
	step  int // the job's; the table is published after the last
}

// modelAction is something that a node does atomically.
type modelAction struct {
	text string
	do   func(self *modelNode, all *modelState)
}

// violation is a deliberate violation of one condition. The zero value is the correct protocol.
type violation string

const (
	oneChainEach    violation = "each replica takes only one chain"
	noTrim          violation = "a chain is not trimmed to the ranges that it may contribute"
	noBatchReaders  violation = "replicas collect only the log of a reader, and not its batches"
	ownRounds       violation = "a replica applies the newest of only its own Paxos rounds"
	lateRounds      violation = "Paxos rounds are applied after the repair"
	earlyPurge      violation = "a staged table purges tombstones"
	hashesLeaveOut  violation = "the repair leaves old tombstones out"
	noFlush         violation = "a node records the repair before it has flushed"
	earlyCollect    violation = "a node collects before all have downloaded"
	earlyRepair     violation = "a node cleans up and repairs before all have collected"
	earlyPublishing violation = "the table is published before all have repaired"
)

// The steps of the job.
const (
	modelDownload = iota
	modelCollect
	modelRepair
	modelSteps
)

// actions returns what a node does in a step.
func (v violation) actions(node, step int) []modelAction {
	unless := func(other violation, w writes) writes {
		if v == other {
			return 0
		}
		return w
	}
	ingest := func(text string, w writes) modelAction {
		return modelAction{text, func(n *modelNode, _ *modelState) {
			n.rows |= w
			n.flushed |= w
		}}
	}
	flush := modelAction{"flushes", func(n *modelNode, _ *modelState) { n.flushed = n.rows }}
	applyRounds := modelAction{"applies the newest Paxos round", func(n *modelNode, all *modelState) {
		rounds := n.rounds | unless(ownRounds, all.nodes[nodeC].rounds)
		if rounds&newestRound != 0 {
			rounds = newestRound
		}
		n.rows |= rounds
	}}
	compare := modelAction{"compares with the other replica", func(n *modelNode, all *modelState) {
		other := all.nodes[nodeA+nodeB-node].rows
		n.rows |= other&^tombstone | unless(hashesLeaveOut, other&tombstone)
	}}
	var out []modelAction
	switch [2]int{node, step} {
	case [2]int{nodeA, modelDownload}:
		out = append(out, ingest("downloads the first chain", deletedRow|leftover&^unless(noTrim, leftover)),
			ingest("downloads the third chain", unless(oneChainEach, loneRow)),
			modelAction{"reads the first chain", func(n *modelNode, _ *modelState) { n.rounds = olderRound }})
	case [2]int{nodeB, modelDownload}:
		out = append(out, ingest("downloads the second chain", tombstone))
	case [2]int{nodeC, modelDownload}:
		out = append(out, modelAction{"reads the third chain", func(n *modelNode, _ *modelState) {
			n.rows |= loggedRow | batchRow
			n.rounds = newestRound
		}}, flush)
	case [2]int{nodeA, modelCollect}:
		if v != lateRounds {
			out = append(out, applyRounds, flush)
		}
		out = append(out, modelAction{"collects from C", func(n *modelNode, all *modelState) {
			streamed := all.nodes[nodeC].flushed & (loggedRow | unless(noBatchReaders, batchRow))
			n.rows |= streamed
			n.flushed |= streamed
		}})
	case [2]int{nodeA, modelRepair}, [2]int{nodeB, modelRepair}:
		out = append(out, compare)
		if v == lateRounds && node == nodeA {
			out = append(out, applyRounds)
		}
		if v != noFlush {
			out = append(out, flush)
		}
	case [2]int{nodeC, modelRepair}:
		out = append(out, modelAction{"cleans up", func(n *modelNode, _ *modelState) {
			n.rows = 0
			n.flushed = 0
		}})
	}
	return out
}

// successors calls visit for each state that can follow s.
func (v violation) successors(s modelState, visit func(next modelState, event string)) {
	finished := 0
	for i, n := range s.nodes {
		change := func(event string, do func(*modelNode, *modelState)) {
			next := s
			do(&next.nodes[i], &next)
			visit(next, fmt.Sprintf("%c %s", 'A'+i, event))
		}
		change("crashes", func(n *modelNode, _ *modelState) {
			n.rows = n.flushed
			n.next = 0
		})
		if v == earlyPurge {
			change("compacts", func(n *modelNode, _ *modelState) {
				if n.flushed&tombstone != 0 {
					n.rows &^= tombstone | deletedRow
					n.flushed &^= tombstone | deletedRow
				}
			})
		}
		switch actions := v.actions(i, n.step); {
		case n.step > s.step || n.step == modelSteps:
			finished++
		case n.next < len(actions):
			change(actions[n.next].text, func(n *modelNode, all *modelState) {
				actions[n.next].do(n, all)
				n.next++
			})
		default:
			change("records the step", func(n *modelNode, _ *modelState) {
				n.step++
				n.next = 0
			})
		}
	}
	impatient := [...]violation{earlyCollect, earlyRepair, earlyPublishing, ""}
	if s.step < modelSteps && (finished == modelNodes || (finished > 0 && v == impatient[s.step])) {
		s.step++
		visit(s, "the leader ends the step")
	}
}

// isWrong reports whether the table is published, and is not exactly the merged chains on exactly its replicas.
func (s *modelState) isWrong() bool {
	isExact := func(n modelNode) bool { return n.rows&^deletedRow == wantedWrites }
	return s.step == modelSteps && !(isExact(s.nodes[nodeA]) && isExact(s.nodes[nodeB]) && s.nodes[nodeC].rows == 0)
}

// explore returns a shortest run that ends in a wrong table, or nil. It also reports whether any run publishes.
func (v violation) explore() (events []string, publishes bool) {
	type origin struct {
		state modelState
		event string
	}
	queue := []modelState{{}}
	origins := map[modelState]origin{{}: {}}
	for ; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		publishes = publishes || s.step == modelSteps
		if s.isWrong() {
			for ; s != (modelState{}); s = origins[s].state {
				events = append(events, origins[s].event)
			}
			slices.Reverse(events)
			return events, true
		}
		v.successors(s, func(next modelState, event string) {
			if _, seen := origins[next]; !seen {
				origins[next] = origin{s, event}
				queue = append(queue, next)
			}
		})
	}
	return nil, publishes
}

func TestModel(t *testing.T) {
	if events, publishes := violation("").explore(); events != nil || !publishes {
		t.Errorf("the restore is wrong, or never ends:\n%s", strings.Join(events, "\n"))
	}
}

// Each condition is needed. Run the test with -v to see why.
func TestModelConditions(t *testing.T) {
	for _, v := range []violation{oneChainEach, noTrim, noBatchReaders, ownRounds, lateRounds, earlyPurge,
		hashesLeaveOut, noFlush, earlyCollect, earlyRepair, earlyPublishing} {
		if events, _ := v.explore(); events == nil {
			t.Errorf("no restore is wrong if %s", v)
		} else {
			t.Logf("The restore is wrong if %s: %s.", v, strings.Join(events, "; "))
		}
	}
}
