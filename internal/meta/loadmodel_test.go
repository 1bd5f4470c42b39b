package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
)

// The model of a restore complements the one of repair and purging in agent/replica. A truncated table has two replicas
// of one key. One command loads an old row, and another the old delete of that row, each to either replica. The model
// tries every order of their steps, of repairs, purges and the passing of time, with replicas that hear of the metadata
// late. If both commands succeed, the row must never remain without the delete. Every decision is made by State.

// restoreRules says which rule the model leaves out.
type restoreRules struct {
	unrecorded bool // loads are not recorded
	unchecked  bool // data of any age is accepted
	unfenced   bool // a replica adds SSTables before it has heard of the load
}

// The steps of a command.
const (
	notBegun = iota
	begun
	added
	finished
)

const (
	theRow, theDelete = 0, 1
	// The clock advances a few times, by more than the grace period of a load.
	restoreTicks, restoreTick = 2, LoadGraceMax + 2*PurgeMargin
	deletedAt                 = loadStart - 100*loadDay
)

type restoreMoment struct {
	state    *State
	known    [2]*State  // what each replica has applied
	has      [2][2]bool // by replica, then theRow or theDelete
	commands [2]uint8   // by theRow or theDelete
	repair   uint8      // 0: none runs; 1: it has begun; 2: it has compared the replicas
	repairs  uint8      // how many have begun
	ticks    int64
}

type restoreModel struct {
	t *testing.T
	restoreRules
	states  map[string]*State // by what matters of them, so that equal moments are equal values
	applied map[appliedKey]*State
}

type appliedKey struct {
	from   *State
	change string
}

func (x *restoreModel) apply(s *State, c Change) *State {
	key := appliedKey{s, fmt.Sprintf("%T%v", c, c)}
	if x.applied[key] == nil {
		next := must(x.t, s, c)
		id := fmt.Sprint(next.Watermarks)
		for _, l := range next.Loads {
			id += fmt.Sprint(" ", len(l.Running), l.Find("the row") != nil, l.Until, l.Resumed, l.ImportableFrom)
		}
		for _, r := range next.Repairs {
			id += fmt.Sprint(" ", r.Before)
		}
		if x.states[id] == nil {
			x.states[id] = next
		}
		x.applied[key] = x.states[id]
	}
	return x.applied[key]
}

func (m *restoreMoment) now() int64 { return loadStart + m.ticks*restoreTick }

func (m *restoreMoment) purges(replica int) bool {
	s := m.known[replica]
	return deletedAt < s.GCBefore(s.Schema.Find("ks", "t"), m.now()).Most()
}

// rowReturns reports whether both commands have added their data, and no replica has the delete of a remaining row.
func (m *restoreMoment) rowReturns() bool {
	return min(m.commands[0], m.commands[1]) >= added && (m.has[0][theRow] || m.has[1][theRow]) &&
		!m.has[0][theDelete] && !m.has[1][theDelete]
}

func (x *restoreModel) steps(m restoreMoment, emit func(restoreMoment, string)) {
	if m.ticks < restoreTicks {
		next := m
		next.ticks++
		emit(next, "time passes")
	}
	if !x.unrecorded {
		next := m
		next.state = x.apply(m.state, ResumePurging{m.now()})
		emit(next, "the leader resumes purging")
	}
	for i := range 2 {
		next := m
		next.known[i] = m.state
		emit(next, [...]string{"A hears", "B hears"}[i])
		if m.has[i][theDelete] && m.purges(i) {
			next = m
			next.has[i] = [2]bool{}
			emit(next, [...]string{"A purges", "B purges"}[i])
		}
		x.commandSteps(m, i, emit)
	}
	x.repairSteps(m, emit)
}

func (x *restoreModel) commandSteps(m restoreMoment, what int, emit func(restoreMoment, string)) {
	id, name := m.state.Schema.Find("ks", "t").ID, [...]string{"the row", "the delete"}[what]
	next := m
	next.commands[what]++
	switch m.commands[what] {
	case notBegun:
		if !x.unrecorded {
			next.state = x.apply(m.state, BeginLoad{id, name, m.now()})
		}
		emit(next, "a load begins with "+name)
	case begun:
		for i, s := range m.known {
			// The fence makes a replica wait for the epoch of the load, and so for all before it.
			hasHeard := s == m.state || x.unfenced
			isYoung := s.ImportableFrom(s.Schema.Table(id), m.now()) <= deletedAt-1 || x.unchecked
			// The replicas are interchangeable, so the row always goes to A. A table that purges by age relies on its
			// replicas being equal, so the model gives it only that one.
			mayGoThere := i == 0 || (what == theDelete && s.GCMode(s.Schema.Table(id)) == schema.GCRepair)
			if hasHeard && isYoung && mayGoThere {
				to := next
				to.has[i][what] = true
				emit(to, "AB"[i:i+1]+" adds "+name)
			}
		}
	case added:
		if !x.unrecorded {
			next.state = x.apply(m.state, EndLoad{id, name, m.now()})
		}
		emit(next, "the load ends with "+name)
	}
}

func (x *restoreModel) repairSteps(m restoreMoment, emit func(restoreMoment, string)) {
	if m.state.GCMode(m.state.Schema.Find("ks", "t")) != schema.GCRepair {
		return
	}
	next := m
	next.repair = (m.repair + 1) % 3
	switch m.repair {
	case 0:
		if m.repairs < 2 {
			next.repairs++
			next.state = x.apply(m.state, repairOfTable(m.state.Schema.Find("ks", "t"), m.now()))
			emit(next, "a repair begins")
		}
	case 1:
		// Each replica confirms the epoch first, and leaves what it may purge out of the comparison.
		next.known = [2]*State{m.state, m.state}
		for i := range 2 {
			switch {
			case m.has[i][theDelete] && !next.purges(i):
				next.has[1-i][theDelete] = true
			case m.has[i][theRow] && !m.has[i][theDelete]:
				next.has[1-i][theRow] = true
			}
		}
		emit(next, "the repair compares the replicas")
	case 2:
		next.state = x.apply(m.state, EndRepair{RepairID{1}, true})
		emit(next, "the repair succeeds")
	}
}

// search returns the shortest run in which the row returns, or nil.
func (x *restoreModel) search(start restoreMoment) (story []string) {
	type step struct {
		from restoreMoment
		what string
	}
	reached := map[restoreMoment]step{start: {}}
	for queue := []restoreMoment{start}; len(queue) > 0; queue = queue[1:] {
		m := queue[0]
		if m.rowReturns() {
			for ; m != start; m = reached[m].from {
				story = append(story, reached[m].what)
			}
			slices.Reverse(story)
			return story
		}
		x.steps(m, func(next restoreMoment, what string) {
			if _, known := reached[next]; !known {
				reached[next] = step{m, what}
				queue = append(queue, next)
			}
		})
	}
	x.t.Logf("%d moments", len(reached))
	return nil
}

// TestRestoreModel checks the rules of a load, and that a row returns without any one of them.
func TestRestoreModel(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		mode    string
		without restoreRules
	}{
		{"repair", restoreRules{}},
		{"repair", restoreRules{unrecorded: true}},
		{"repair", restoreRules{unchecked: true}},
		{"timeout", restoreRules{}},
		{"timeout", restoreRules{unrecorded: true}},
		{"timeout", restoreRules{unchecked: true}},
		{"timeout", restoreRules{unfenced: true}},
	} {
		s := threeNodes(t, map[string]string{"repair": "3", "timeout": "1"}[c.mode])
		s = must(t, s, Truncate{Table: schema.TableID{1}, Millis: 1000 * loadStart})
		x := &restoreModel{t, c.without, map[string]*State{}, map[appliedKey]*State{}}
		story := x.search(restoreMoment{state: s, known: [2]*State{s, s}})
		t.Logf("%+v: %s", c, strings.Join(story, "; "))
		if wantSafe := c.without == (restoreRules{}); wantSafe != (story == nil) {
			t.Errorf("%+v: the row returns after %q", c, story)
		}
	}
}
