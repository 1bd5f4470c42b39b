package paxos

import (
	"fmt"
	"hash/maphash"
	"os"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// The model of docs/design/conditional.md tries every order of messages, losses, restarts and changes of replicas for a
// few operations on one partition. The results must be linearizable: they must fit one order in which each operation
// took effect between its start and its end. A write whose coordinator has given up may take effect later, but not
// after a serial read or a condition that has begun since and has succeeded. The model calls the production code to
// decide what a replica promises and accepts.

// model is a search; its zero rules are the whole protocol.
type model struct {
	rules
	plan []planned
	code *replicaRules
}

// rules are what is left out or added.
type rules struct {
	roundLeftOpen    bool // a read responds although a round is not decided
	updateDropped    bool // a proposal drops what was found and not decided
	neverSettles     bool // a statement that writes nothing ignores the promises to writers
	settlesEmpty     bool // ... or its round leaves out the previous update, if that is decided
	writersForgotten bool // ... or a restart or an eviction does not count as such a promise
	roundsIgnored    bool // ... or a round that the first majority has reported does not count as one
	writersStay      bool // ... or a new replica does not get those promises
	ownLeftOpen      bool // ... or it ignores its own earlier proposal
	asksTwice        bool // a read asks a second time before it prepares
	promiseIgnored   bool
	promiseForgotten bool // at a restart
	acceptUnsynced   bool
	plainTaken       bool // plain writes that are older than conditional ones
	purge            bool // the content of a round that all replicas have applied is forgotten
	purgeAlone       bool // ... that this replica has applied
	moves            bool // D takes the place of C
	lost             bool // ... which is dead
	aborted          bool // ... but C stays in the end
	oldMajority      bool // ... and meanwhile only a majority of A, B, C counts
	newMajority      bool // ... of A, B, D
	tableOnly        bool // ... and gets no rounds
	promisesStay     bool // ... and gets no promises
	noBarrier        bool // replicas do not look at epochs
	sole             bool // ... and there are no A and B
	pastDropped      bool // ... and a sole replica does not record the earlier rounds
	returns          bool // ... and C drops its rows, may delete its rounds, and takes the place of D again
	notReapplied     bool // ... and does not apply its rounds again
	marksKept        bool // ... and reports a round as applied although it cannot apply it again
	sourceFails      bool // ... and D also gets the rounds of A or B, but not their rows
	resumesAsIs      bool // ... and keeps the rows of C if it has them already
	repairTime       bool // ... and a repair ends all earlier rounds
	openKept         bool // ... except those that are open on a node that is no replica
	voterCopies      bool // ... and C gets the rounds of A or B, as when the replication factor is lowered
	marksCopied      bool // ... including that they are applied
	copiesVote       bool // ... and an open round counts as a vote, although it may be a copy
	finishesFirst    bool // ... and no open round is copied; this alternative was not adopted
	oldCells         bool // a repair runs beside the rounds, and makes the first write's cells obsolete
	oldAccepted      bool // ... and replicas accept those cells meanwhile
	ballotsOnly      bool // ... and it finishes only the rounds with old ballots
	logLost          bool // a replica loses its commit log, and does not vote until a repair has ended
	votesEarly       bool // ... whose time may precede the replica's promises
	retries          bool // a write begins another round when the first one got no majority
	firstBallot      bool // ... and commits its first proposal under that one's ballot
	clocksGoBack     bool // rounds with later ballots get earlier times from their clocks
	clockAlone       bool // ... and write these, whatever they have read
	ballotsGoBack    bool // ... and promises go back with the clock at a restart
	unrepaired       bool // what only some respondents have is not written to a majority
	partialRepairs   bool // plain reads copy the value, but not the set, from one replica to another
	noRecheck        bool // ... and a statement does not look for a later round after its own repair
	crashes          int8
}

// replicaRules are what the code of a replica says, for ballots from 0 to 7.
type replicaRules struct {
	promise, accept [8][8][8]bool
	keepsOverJump   bool // see keepsPromiseOverJump
}

func (r *replicaRules) promises(promised, newest, b int8) bool {
	return r.promise[promised/8][newest/8][b/8]
}

func (r *replicaRules) accepts(promised, newest, b int8) bool {
	return r.accept[promised/8][newest/8][b/8]
}

func askReplica(t *testing.T) *replicaRules {
	ballot := func(i int) (b Ballot) {
		if i > 0 {
			b = NewBallot(int64(i)*1000, [16]byte{15: byte(i)})
		}
		return b
	}
	r := &replicaRules{keepsOverJump: keepsPromiseOverJump(t)}
	for promised := range 8 {
		for newest := range 8 {
			for b := range 8 {
				kept := record{accepted: ballot(newest)}
				later := ballot(b).After(kept.ballot())
				_, promises := (&partition{promised: ballot(promised)}).promise(ballot(b))
				_, accepts := (&partition{promised: ballot(promised)}).accepts(ballot(b))
				r.promise[promised][newest][b], r.accept[promised][newest][b] = promises && later, accepts && later
			}
		}
	}
	return r
}

// planned is an operation: a conditional write (W), a SERIAL read (R), a plain write (P), or an earlier plain write
// that has reached only one replica (O). The last never returns, so it may take effect at any time, but only once.
type planned struct {
	kind     byte
	from, to int8 // the condition, and the value that is written
	time     int8 // of a plain write, as its node's clock says
	givesUp  bool // the coordinator times out or dies as soon as it has sent its proposal
	inTurn   bool // it begins only after the previous operation of the plan has returned or given up
	// The epochs in which it may be planned: before (b), during (d) or after (a) a movement, and during (D) or after (A)
	// the movement back. Empty means any.
	epochs string
}

// parsePlan reads a plan such as "W01! >R/da P5@9": ballots rise from left to right. ! is givesUp, and > is inTurn.
func parsePlan(t *testing.T, text string) (plan []planned) {
	for _, w := range strings.Fields(text) {
		var p planned
		w, p.inTurn = strings.CutPrefix(w, ">")
		w, p.epochs, _ = strings.Cut(w, "/")
		w, p.givesUp = strings.CutSuffix(w, "!")
		p.kind = w[0]
		switch p.kind {
		case 'W':
			p.from, p.to = int8(w[1]-'0'), int8(w[2]-'0')
		case 'P', 'O':
			if _, err := fmt.Sscanf(w[1:], "%d@%d", &p.to, &p.time); err != nil {
				t.Fatal(err)
			}
		}
		plan = append(plan, p)
	}
	return plan
}

type modelParent struct {
	from     int32
	by       modelStep
	returned int8
	key      uint64
}

// search explores breadth first, so that the first wrong result comes with a shortest run.
func (m *model) search(seed maphash.Seed) (states int, story []string) {
	type node struct {
		s  modelState
		id int32
	}
	seen, parents := map[uint64]struct{}{}, []modelParent{}
	now := []node{{id: -1}}
	later := []node{}
	wrong := int32(-1)
	for len(now) > 0 && wrong < 0 {
		for i := range now {
			m.next(&now[i].s, func(n *modelState, by modelStep, returned int) {
				k := m.key(seed, n)
				if _, ok := seen[k]; ok || wrong >= 0 {
					return
				}
				seen[k] = struct{}{}
				id := int32(len(parents))
				parents = append(parents, modelParent{now[i].id, by, int8(returned), k})
				if returned >= 0 && !m.linear(n) {
					wrong = id
				} else if returned < 0 || !m.over(n) {
					later = append(later, node{*n, id})
				}
			})
		}
		now, later = later, now[:0]
	}
	if wrong >= 0 {
		story = m.story(seed, parents, wrong)
	}
	return len(seen), story
}

// key is the same for states that differ only in the names of replicas, or in what no later step reads.
func (m *model) key(seed maphash.Seed, s *modelState) uint64 {
	var h [modelReplicas]uint64
	o := s.o
	allHeard := true
	for i := range m.plan {
		allHeard = allHeard && (o[i].heardMajority || m.plan[i].kind == 'P' || m.plan[i].kind == 'O')
		if o[i].phase >= repairs && (!m.retries || o[i].again) {
			o[i].writer = 0
		}
	}
	for i, r := range s.r {
		if allHeard || r.writer <= r.ballot {
			r.writer = 0
		}
		r.disk.writer = 0
		if s.crashes == m.crashes {
			r.disk = known{}
		}
		h[i] = maphash.Comparable(seed, r)
	}
	if (s.copied|s.handed)&(1<<0|1<<1) == 0 && !m.oldCells {
		h[0], h[1] = h[0]+h[1], 0
	}
	if !m.moves && !m.oldCells {
		h[0], h[2] = h[0]+h[2], 0
	}
	return maphash.Comparable(seed, struct {
		h [modelReplicas]uint64
		o [modelOps]modelOperation
		c modelCluster
	}{h, o, s.modelCluster})
}

// over reports whether nothing that follows can be judged.
func (m *model) over(s *modelState) bool {
	all := true
	for i := range m.plan {
		all = all && (s.o[i].returned || s.o[i].gaveUp)
		if m.isUnisolated(s, i) {
			return true
		}
	}
	return all
}

// isUnisolated reports whether an operation ends all guarantees: a plain write that overlaps another operation, or a
// conditional write during which another operation may spread a plain write. Replicas take plain writes regardless of
// their promises, so such a write can arrive between the test of a condition and its update.
func (m *model) isUnisolated(s *modelState, i int) bool {
	mayBeOvertaken := m.plan[0].kind == 'O' && s.o[i].done
	return s.o[i].mixed && (m.plan[i].kind == 'P' || mayBeOvertaken)
}

// linear looks for an order of the operations that explains every response.
func (m *model) linear(s *modelState) bool {
	var all uint8
	for i := range m.plan {
		if m.isUnisolated(s, i) {
			return true
		}
		if s.o[i].started {
			all |= 1 << i
		}
	}
	return m.explains(s, all, 0, 0)
}

func (m *model) explains(s *modelState, left uint8, value int8, writes uint8) bool {
	must := false
	for i, p := range m.plan {
		o := &s.o[i]
		if left&(1<<i) == 0 {
			continue
		}
		must = must || o.returned
		if o.before&left != 0 {
			continue
		}
		rest := left &^ (1 << i)
		if o.returned && p.kind != 'P' {
			rest &^= o.settles
		}
		same := o.result.value == value && o.result.writes == writes
		ok := false
		switch {
		case p.kind == 'P', p.kind == 'O':
			ok = m.explains(s, rest, p.to, writes)
		case p.kind == 'R':
			ok = o.returned && same && m.explains(s, rest, value, writes)
		case o.returned && !o.done:
			ok = value != p.from && same && m.explains(s, rest, value, writes)
		default:
			ok = value == p.from && m.explains(s, rest, p.to, writes|1<<i)
		}
		if ok {
			return true
		}
	}
	return !must
}

// story lists the steps that led to a state.
func (m *model) story(seed maphash.Seed, parents []modelParent, id int32) (lines []string) {
	var path []modelParent
	for ; id >= 0; id = parents[id].from {
		path = append([]modelParent{parents[id]}, path...)
	}
	s := modelState{}
	for _, p := range path {
		var found *modelState
		m.next(&s, func(n *modelState, by modelStep, _ int) {
			if found == nil && by == p.by && m.key(seed, n) == p.key {
				c := *n
				found = &c
			}
		})
		s = *found
		text := strings.ReplaceAll(p.by.what, "$r", string("ABCD"[p.by.at]))
		if p.by.op >= 0 {
			text = m.name(p.by.op) + " " + text
		}
		if p.returned >= 0 {
			text += ": " + m.name(p.returned) + " answers " + m.answered(&s, int(p.returned))
		}
		lines = append(lines, text)
	}
	return lines
}

func (m *model) name(i int8) string {
	switch p := m.plan[i]; p.kind {
	case 'W':
		return fmt.Sprintf("write %d (if %d set %d)", i+1, p.from, p.to)
	case 'P', 'O':
		return fmt.Sprintf("plain write %d (set %d)", i+1, p.to)
	}
	return fmt.Sprintf("read %d", i+1)
}

func (m *model) answered(s *modelState, i int) string {
	o := &s.o[i]
	if o.done || m.plan[i].kind == 'P' {
		return "that it is done"
	}
	var writes []string
	for i := range m.plan {
		if o.result.writes&(1<<i) != 0 {
			writes = append(writes, fmt.Sprint(i+1))
		}
	}
	if writes == nil {
		return fmt.Sprintf("%d, without any write", o.result.value)
	}
	return fmt.Sprintf("%d, with write %s", o.result.value, strings.Join(writes, " and "))
}

// The order in a plan is that of the ballots; operations begin in any order.
var (
	plansOfWrites = []string{"W01 W12 R", "W12 W01 R", "W01 R W12", "R W01 W12", "W12 R W01", "R W12 W01"}
	plansOfReads  = []string{"W01 R R", "R W01 R", "R R W01"}
	plansOfRivals = []string{"W01 W02 R", "W01 R W02", "R W01 W02"}
	plansOfThree  = append(append(append([]string{}, plansOfWrites...), plansOfReads...), plansOfRivals...)
	// Three operations in any epochs have too many states.
	plansOfMoves = []string{"W01 R", "W01 W02", "R W01", "W01/b W12/d R/a", "W01/d W02/b R/a", "W01/a W02/b R/a",
		"W01/b R/d R/a", "W01/d W12/d R/a"}
	// The first read settles the write, and the second shows whether it has appeared since.
	plansOfTimeouts = []string{"W01! >R >R", "W01! >W12 >R", "W01 >W12! >R >R", "W01! >R R", "W01! W02! >R >R",
		"W01! R >R >R", "W01! W23 >R >R", "W01! >W23 R >R", "W01 W12! >R >R"}
	// Two reads move an old round to a replica that a repair has scanned, and off one that it has yet to scan.
	planOfEscape = "W01! >W02! >R! >R! >R >R"
	// The first read has promises for an empty round, which no replica reports as it would a writer's.
	planOfCopy    = "W01!/b >R!/d >R/d >R/d"
	plansOfReturn = []string{"W01/d W12/A R/A"}
	plansOfPlain  = []string{"W01 P5@1 R", "P5@1 W51 R", "P5@30 W51 R", "W01 P5@30 R", "W51 P5@30 R", "W01 W12 P5@1 R"}
)

type modelCase struct {
	what  string
	quick int // so many of the plans without HELENUS_SOAK
	rules rules
	plans []string
}

// run gives the shortest run of all plans that breaks a promise.
func (c *modelCase) run(t *testing.T) (best []string) {
	plans := c.plans
	states := 0
	seed := maphash.MakeSeed()
	code := askReplica(t)
	if testenv.Soak() == 0 {
		plans = plans[:c.quick]
	}
	for _, text := range plans {
		m := &model{rules: c.rules, plan: parsePlan(t, text), code: code}
		n, story := m.search(seed)
		t.Logf("%s: %d states", text, n)
		states += n
		if story != nil && (best == nil || len(story) < len(best)) {
			best = story
		}
	}
	t.Logf("%s: %d plans, %d states", c.what, len(plans), states)
	return best
}

// TestAgreement tries every order of events of the whole protocol.
func TestAgreement(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []modelCase{
		{"three operations", 2, rules{}, plansOfThree},
		{"coordinators give up", 3, rules{}, plansOfTimeouts},
		{"coordinators give up, and reads ask twice", 1, rules{asksTwice: true}, plansOfTimeouts[:6]},
		{"a coordinator gives up, and a replica restarts", 1, rules{crashes: 1}, plansOfTimeouts[:4]},
		{"a coordinator gives up, and a repair follows", 1, rules{repairTime: true}, plansOfTimeouts[:3]},
		{"a coordinator gives up, and a replica hands over", 1, rules{moves: true},
			[]string{"W01!/b >R/a >R/a", "W01! >R >R", "W01! >W12 >R"}},
		{"a coordinator gives up, and a dead replica is replaced", 1, rules{moves: true, lost: true},
			[]string{"W01!/b >R/a >R/a", "W01! >R >R"}},
		{"a coordinator gives up, and a sole replica hands over", 2, rules{moves: true, sole: true, returns: true},
			[]string{"W01! >R >R", "W01! >W12 >R"}},
		{"a repair makes old cells obsolete", 1, rules{oldCells: true},
			[]string{"W01! >R >R", "W01 >W12 >R", "W01! >R! >R >R", planOfEscape}},
		{"a replica loses its commit log", 2, rules{logLost: true},
			[]string{"W01 >R", "W01 >W12! >R", "W01! >R >R", "W01 W02 R", "W01 W12 R"}},
		{"a false condition after a retry", 1, rules{retries: true}, []string{"O5@1 W01 >R"}},
		{"a restart", 1, rules{crashes: 1}, plansOfThree},
		{"clocks are set back, and a replica restarts", 1, rules{clocksGoBack: true, crashes: 1},
			append([]string{"W01 W02 R"}, plansOfWrites...)},
		{"rounds are forgotten when all replicas have applied them", 1, rules{purge: true}, plansOfThree},
		{"statements that are tried again", 1, rules{retries: true},
			[]string{"W01 W02", "W01 W02 R", "W01 R R", "R W01 R", "W01 W12 R", "W12 W01 R"}},
		{"plain writes that overlap nothing", 1, rules{}, plansOfPlain},
		{"a plain write has reached one replica", 3, rules{},
			[]string{"O5@1 R R", "O5@1 W01 W02", "O5@1 W51 R", "O5@1 R W01 R"}},
		{"plain reads repair parts of rounds", 2, rules{partialRepairs: true}, []string{"R W01", "W23 W01", "R W01 W12"}},
		{"a replica hands over to another", 2, rules{moves: true}, plansOfMoves},
		{"that is aborted", 1, rules{moves: true, aborted: true}, []string{"W01 R", "R W01", "W01 W02", "W01 W12"}},
		{"a dead replica is replaced", 1, rules{moves: true, lost: true}, plansOfMoves},
		// Some cases have no read repair, as with read_repair = 'NONE' or with statements on other rows.
		{"a write that builds on another is tried again", 1, rules{retries: true, unrepaired: true},
			[]string{"W01 W12"}},
		{"a sole replica hands over", 2, rules{moves: true, sole: true, retries: true},
			[]string{"W01 W12", "W01 W02", "W01 W12 R"}},
		{"a sole replica gets its range back after a repair", 2,
			rules{moves: true, sole: true, returns: true, repairTime: true},
			[]string{"W01/d W02/a R/A", "W01 W02 R", "W01 W12 R"}},
		{"a replica gets its range back", 1, rules{moves: true, returns: true, unrepaired: true}, plansOfReturn},
		{"a source fails after its rounds", 0, rules{moves: true, sourceFails: true, unrepaired: true},
			[]string{"W01/b W12/a R/a", "W01/d W12/a R/a"}},
		{"a replica that votes copies rounds", 1, rules{moves: true, voterCopies: true, unrepaired: true},
			[]string{planOfCopy, "W01/b W12/d R/d", "W01/b W02/d R/d"}},
	} {
		t.Run(c.what, func(t *testing.T) {
			if story := c.run(t); story != nil {
				t.Errorf("a promise is broken:\n%s", strings.Join(story, "\n"))
			}
		})
	}
}

// TestAgreementRules leaves out one rule at a time. testdata/model.txt has the shortest run that violates a guarantee
// without that rule. To regenerate it, run:
//
//	HELENUS_SOAK=1 go test ./agent/paxos -run TestAgreementRules -rewrite
func TestAgreementRules(t *testing.T) {
	const file = "testdata/model.txt"
	rewrite, all := testenv.Rewrite(), testenv.Soak() > 0
	want, err := os.ReadFile(file)
	if err != nil && !rewrite {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, c := range []modelCase{
		{"a read answers while a round is open", 1, rules{roundLeftOpen: true}, []string{"W01 W02 R"}},
		{"a proposal drops the update that it found", 1, rules{updateDropped: true}, []string{"W01 W02 R"}},
		{"a read ignores the promises to writers", 1, rules{neverSettles: true}, []string{"W01! >R >R"}},
		{"a condition ignores the promises to writers", 1, rules{neverSettles: true}, []string{"W01! >W12 >R"}},
		{"a round that settles a promise leaves out the previous update", 1, rules{settlesEmpty: true},
			[]string{"W01 >W23 >R >R"}},
		{"a restart does not count as a promise to a writer", 1, rules{writersForgotten: true, crashes: 1},
			[]string{"W01! >R >R"}},
		{"a read forgets a round that it has seen", 1, rules{roundsIgnored: true}, []string{"W01! >R >R"}},
		{"a new replica gets no promises to writers", 1, rules{moves: true, writersStay: true},
			[]string{"W01!/b >R/a >R/a"}},
		{"a false condition leaves the statement's earlier proposal open", 1,
			rules{retries: true, ownLeftOpen: true}, []string{"O5@1 W01 >R"}},
		{"a repair finishes only the rounds with old ballots", 1, rules{oldCells: true, ballotsOnly: true},
			[]string{"W01! >R >R"}},
		{"replicas accept old cells during a repair", 0, rules{oldCells: true, oldAccepted: true},
			[]string{planOfEscape}},
		{"open rounds are finished before a range moves, and no rounds are copied", 1,
			rules{moves: true, finishesFirst: true, tableOnly: true}, []string{"W01!/b >R/b >R/a"}},
		{"open rounds are finished before a range moves, and no round is reopened", 0,
			rules{moves: true, finishesFirst: true, returns: true, unrepaired: true, marksKept: true}, plansOfReturn},
		{"a replica accepts whatever it has promised", 1, rules{promiseIgnored: true}, []string{"W01 W02 R"}},
		{"promises are forgotten at a restart", 1, rules{promiseForgotten: true, crashes: 1}, []string{"W01 W02 R"}},
		{"promises go back with the clock", 1, rules{clocksGoBack: true, ballotsGoBack: true, crashes: 1},
			[]string{"W01 W02 R"}},
		{"a write takes the time of a clock that was set back", 1, rules{clocksGoBack: true, clockAlone: true},
			[]string{"W01 W12 R"}},
		{"an accepted round is not on disk", 1, rules{acceptUnsynced: true, crashes: 1}, []string{"W01 R"}},
		{"replicas take plain writes that are older than conditional ones", 1, rules{plainTaken: true},
			[]string{"W01 P5@1 R"}},
		{"a round does not repair what it has read", 1, rules{unrepaired: true}, []string{"O5@1 R R"}},
		{"a read does not look for a later round after a repair", 1, rules{partialRepairs: true, noRecheck: true},
			[]string{"R W01"}},
		{"a replica forgets a round that others have not applied", 0, rules{purge: true, purgeAlone: true},
			plansOfThree},
		{"a majority of the new replicas is enough while data moves", 1, rules{moves: true, newMajority: true},
			[]string{"W01 R"}},
		{"a majority of the old replicas is enough while data moves", 1, rules{moves: true, oldMajority: true},
			[]string{"W01 R"}},
		{"a new replica gets rows and no rounds", 1, rules{moves: true, tableOnly: true}, []string{"W01 R"}},
		{"a new replica gets no promises", 1, rules{moves: true, promisesStay: true}, []string{"W01/a W02/b R/a"}},
		{"replicas do not look at epochs", 1, rules{moves: true, noBarrier: true}, []string{"W01 R"}},
		{"an earlier proposal is committed under its own ballot", 1, rules{retries: true, unrepaired: true, firstBallot: true},
			[]string{"W01 W12"}},
		{"a sole replica does not record the earlier rounds", 1,
			rules{moves: true, sole: true, retries: true, pastDropped: true}, []string{"W01 W12"}},
		{"a round stays open beyond a repair", 1,
			rules{moves: true, sole: true, returns: true, repairTime: true, openKept: true},
			[]string{"W01/d W02/a R/A"}},
		{"a replica that gets its range back does not apply its rounds again", 0,
			rules{moves: true, returns: true, unrepaired: true, notReapplied: true}, plansOfReturn},
		{"a replica that gets its range back reports a round without an update as applied", 0,
			rules{moves: true, returns: true, unrepaired: true, marksKept: true}, plansOfReturn},
		{"a copy resumes with rows from before the rounds of a source that has failed", 0,
			rules{moves: true, sourceFails: true, unrepaired: true, resumesAsIs: true}, []string{"W01/b W12/a R/a"}},
		{"a replica that votes copies that a round is applied", 1,
			rules{moves: true, voterCopies: true, unrepaired: true, marksCopied: true}, []string{"W01/b W12/d R/d"}},
		{"the copy of an open round counts as a vote", 1, rules{moves: true, voterCopies: true, copiesVote: true},
			[]string{planOfCopy}},
		{"a repair from before a replica's promises ends the loss of its commit log", 1,
			rules{logLost: true, votesEarly: true}, []string{"W01 >R"}},
	} {
		if c.quick == 0 && !all {
			continue
		}
		story := c.run(t)
		if story == nil {
			t.Errorf("when %s, every promise is kept", c.what)
		}
		run := fmt.Sprintf("When %s:\n\n    %s\n\n", c.what, strings.Join(story, "\n    "))
		text.WriteString(run)
		if !strings.Contains(string(want), run) && !rewrite {
			t.Errorf("%s has another run than this:\n%s", file, run)
		}
	}
	if rewrite {
		if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
