package coord

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"
)

// This file is an exhaustive model of one TRUNCATE beside one write, on three replicas and a coordinator that is no
// replica. Every node applies the TRUNCATE at any time after its commit, and messages are delayed for any time. See
// agent/cluster/catalog/doc.go.

// truncateRule is a rule that the model can leave out.
type truncateRule string

const (
	confirmsReplicas truncateRule = "TRUNCATE returns once every replica has applied it, and not just a quorum"
	confirmsOthers   truncateRule = "TRUNCATE also waits for the members that are no replicas"
	dropsDerived     truncateRule = "a hint stays in its generation"
	distrustsHint    truncateRule = "at ANY, the hint for a replica that has rejected the write does not count"
	reportsUndecided truncateRule = "an undecided proposal does not start again"
)

// modelKind is the kind of the write.
type modelKind uint8

const (
	atQuorum modelKind = iota
	atOne              // also through a replica; its hints are like those at QUORUM, and are left out
	atAny
	conditional // any replica that has accepted it can make it take effect
)

const modelReplicas = 3

// truncateState is a state of the model. Its sets have one bit for each replica.
type truncateState struct {
	committed, returned bool
	applied             uint8 // the replicas that have applied the TRUNCATE
	coordinatorApplied  bool

	sent, acknowledged, ended bool
	sentAfterReturn           bool
	sentAfterQuorum           bool // and a quorum orders it, although TRUNCATE has not returned
	ackedBeforeCommit         bool
	generation                uint8    // of the current attempt
	requests                  [2]uint8 // in flight, for each generation
	acks, rejections, hinted  uint8    // of the current attempt
	hints                     [2]uint8 // stored, for each generation
	has                       [2]uint8 // the replicas that have stored the write, for each generation
}

type truncateModel struct {
	kind    modelKind
	without truncateRule
}

func isQuorum(set uint8) bool { return 2*bits.OnesCount8(set) > modelReplicas }

// generationOf returns the generation that a replica serves. A request for a later one waits.
func (s *truncateState) generationOf(replica uint8) uint8 { return min(s.applied&replica, 1) }

func (s *truncateState) send() {
	s.generation = 0
	if s.coordinatorApplied {
		s.generation = 1
	}
	s.requests[s.generation] = 1<<modelReplicas - 1
	s.acks = 0
	s.rejections = 0
	s.hinted = 0
}

// truncateStep offers a change of the state, which can happen if it is enabled.
type truncateStep func(enabled bool, name string, change func(*truncateState))

func (m truncateModel) steps(s truncateState, step truncateStep) {
	step(!s.committed, "TRUNCATE is committed", func(n *truncateState) { n.committed = true })
	step(s.committed, "the coordinator applies it", func(n *truncateState) { n.coordinatorApplied = true })
	byReplicas := s.applied == 1<<modelReplicas-1 || (m.without == confirmsReplicas && isQuorum(s.applied))
	byOthers := s.coordinatorApplied || m.without == confirmsOthers
	step(byReplicas && byOthers, "TRUNCATE returns", func(n *truncateState) { n.returned = true })
	step(!s.sent, "the client writes", func(n *truncateState) {
		n.sent = true
		n.sentAfterReturn = s.returned
		n.sentAfterQuorum = isQuorum(s.applied) && !s.returned && m.kind != atOne
		n.send()
	})
	step(!s.sent && m.kind == atOne, "the client writes through replica 0", func(n *truncateState) {
		n.sent = true
		n.sentAfterReturn = s.returned
		n.generation = s.generationOf(1)
		n.requests[n.generation] = 1<<modelReplicas - 1
	})
	waits := s.sent && !s.ended
	counted := s.hinted &^ s.rejections
	if m.without == distrustsHint {
		counted = s.hinted
	}
	reached := isQuorum(s.acks) || (m.kind == atOne && s.acks != 0) || (m.kind == atAny && counted != 0)
	step(waits && reached, "the write is acknowledged", func(n *truncateState) {
		n.acknowledged = true
		n.ended = true
		n.ackedBeforeCommit = !s.committed
	})
	undecided := m.kind == conditional && s.rejections != 1<<modelReplicas-1 && m.without != reportsUndecided
	step(waits && s.rejections != 0 && s.coordinatorApplied && !undecided, "the write is sent again",
		(*truncateState).send)
	for i := range modelReplicas {
		m.replicaSteps(s, i, step)
	}
}

func (m truncateModel) replicaSteps(s truncateState, i int, step truncateStep) {
	replica, name := uint8(1)<<i, fmt.Sprint("replica ", i)
	serves := s.generationOf(replica)
	step(s.committed, name+" applies it", func(n *truncateState) { n.applied |= replica })
	mayHint := (m.kind == atQuorum || m.kind == atAny) && s.sent && s.acks&replica == 0
	step(mayHint, "a hint is stored for "+name, func(n *truncateState) {
		n.hints[s.generation] |= replica
		n.hinted |= replica
		// Until TRUNCATE returns, a write at ANY that no replica has seen counts as earlier.
		if m.kind == atAny && s.rejections&replica == 0 {
			n.sentAfterQuorum = false
		}
	})
	for g := range uint8(2) {
		step(s.requests[g]&replica != 0 && g <= serves, name+" gets the write", func(n *truncateState) {
			n.requests[g] &^= replica
			if g == serves {
				n.has[g] |= replica
			}
			switch {
			case g != s.generation:
			case g == serves:
				n.acks |= replica
			default:
				n.rejections |= replica
			}
		})
		step(s.hints[g]&replica != 0 && g <= serves, name+" gets the hint", func(n *truncateState) {
			n.hints[g] &^= replica
			if g == serves || m.without == dropsDerived {
				n.has[serves] |= replica
			}
		})
	}
}

func (m truncateModel) violation(s truncateState) string {
	isLost := s.acknowledged && s.has[1]|s.hints[1] == 0
	switch {
	case s.ackedBeforeCommit && s.has[1] != 0:
		return "a truncated row is back"
	case isLost && (s.sentAfterReturn || s.sentAfterQuorum):
		return "a write after the TRUNCATE is lost"
	case m.kind == conditional && s.has[0] != 0 && s.has[1] != 0:
		return "a lightweight transaction can take effect twice"
	}
	return ""
}

// explore returns a shortest run that ends in a violation, or nil.
func (m truncateModel) explore() []string {
	runs := map[truncateState][]string{{}: nil}
	for queue := []truncateState{{}}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		if violation := m.violation(s); violation != "" {
			return append(runs[s], violation)
		}
		m.steps(s, func(enabled bool, name string, change func(*truncateState)) {
			if !enabled {
				return
			}
			next := s
			change(&next)
			if _, seen := runs[next]; !seen {
				runs[next] = append(slices.Clone(runs[s]), name)
				queue = append(queue, next)
			}
		})
	}
	return nil
}

func TestTruncateModel(t *testing.T) {
	for _, kind := range []modelKind{atQuorum, atOne, atAny, conditional} {
		if run := (truncateModel{kind: kind}).explore(); run != nil {
			t.Errorf("kind %d:\n%s", kind, strings.Join(run, "\n"))
		}
	}
	for _, m := range []truncateModel{
		{atOne, confirmsReplicas}, {atAny, confirmsOthers}, {atQuorum, dropsDerived}, {atAny, distrustsHint},
		{conditional, reportsUndecided},
	} {
		run := m.explore()
		if run == nil {
			t.Errorf("nothing goes wrong without the rule %q", m.without)
		}
		t.Logf("without the rule %q: %s", m.without, strings.Join(run, "; "))
	}
}
