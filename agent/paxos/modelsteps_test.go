package paxos

import (
	"math/bits"
	"slices"
	"strings"
)

// The steps of the model. One step is one message handled together with its response. What is refused, lost or comes
// too late to count is no step: it changes nothing that another order would not show.

const (
	modelReplicas = 4 // A, B, C; D takes the place of C when replicas change
	modelOps      = 6
)

// effect is what a conditional write does to the partition: it sets the value and adds its
// own number to a set, so that a lost one shows.
type effect struct {
	value, time int8
	writes      uint8
}

func (e effect) with(o effect) effect {
	if o.time > e.time {
		e.value, e.time = o.value, o.time
	}
	e.writes |= o.writes
	return e
}

func (e effect) sharedWith(o effect) effect {
	if o.time < e.time {
		e.value, e.time = o.value, o.time
	}
	e.writes &= o.writes
	return e
}

// known is what a replica has of the partition.
type known struct {
	promised int8
	writer   int8   // the latest promise to a writer, unless it has accepted a round since
	ballot   int8   // of the newest round that it accepted or applied
	newest   effect // of that round
	open     bool   // accepted, and not known to be decided
	data     effect // the table
	past     uint8  // the writes that the round includes or builds on; kept only with rules.retries
	stamp    int8   // the latest timestamp of a commit; kept only if there are plain writes
	reopened bool   // its mark as applied was deleted, so a commit under that ballot cannot close it
	missed   bool   // the newest round has arrived only as a commit; kept only if replicas change
	stored   bool   // a promise is in system.paxos, so a sole replica records its rounds
}

type modelReplica struct {
	known
	disk     known // what of it is synced
	epoch    int8
	out      bool           // it is lost, or does not vote because its commit log is
	answered [modelOps]bool // it has responded to that operation's current request
	accepted [modelOps]bool
	applied  [modelOps]bool
}

// The phases of an operation.
const (
	asks     = iota // a read's first trip: no promise
	prepares        // a promise, and what is there
	repairs         // writes what only some respondents had
	rechecks        // looks for a later round
	proposes
	commits // only where the write waits for it
	over
)

type modelOperation struct {
	phase, epoch      int8
	started, returned bool
	mixed             bool // a plain write that overlapped something
	done              bool // the condition held
	proposed          bool
	decided           bool   // commits may be sent
	again             bool   // it has begun another round, for the first one got no majority
	tried             effect // what that one proposed
	past, triedPast   uint8  // known.past of the present proposal, and of the first
	completedBy       int8   // the round that has made the first one take effect
	before            uint8
	gaveUp            bool
	settles           uint8 // the writes whose coordinators had given up when it began
	askedAgain        bool
	heardMajority     bool
	writer            int8   // the latest round or promise to a writer that the first majority has reported
	result, mine      effect // the response, and what is proposed
	// of the responses: some came; all name one round; somebody knows that it is decided; all have applied it
	heard, agree, known, all bool
	copied                   bool // some open round may be a copy
	reopened                 bool // somebody has the newest round open without its update
	foundPast                uint8
	ballot                   int8
	newest, data             effect
	common                   effect // the data that all responses have
	afterRepair              int8   // the next phase
}

type modelState struct {
	r [modelReplicas]modelReplica
	o [modelOps]modelOperation
	modelCluster
}

type modelCluster struct {
	epoch       int8 // the newest
	copied      int8 // one bit for each replica from which the new one has the rows
	handed      int8 // and for each from which it has the rounds
	crashes     int8
	floor       int8 // the repair time, as a ballot
	floorEpoch  int8 // a node that is in an earlier epoch does not know of floor
	voterCopied bool
	repairing   bool // the repair that has set floor is still running; see runRepair
	scanned     int8 // one bit for each replica that it has scanned
	hasFailed   bool // see copyFromFailingSource
}

// floorAt returns the repair time that a replica knows if it accepts requests of an epoch.
func (c *modelCluster) floorAt(epoch int8) int8 {
	if epoch < c.floorEpoch {
		return 0
	}
	return c.floor
}

type modelStep struct {
	what   string // $r is the replica
	op, at int8
}

type modelEmit func(s *modelState, by modelStep, returned int)

func (m *model) ballotOf(op int) int8 { return int8(op+1) * 8 }

// roundOf is the ballot of an operation's present round: second ones are later than all first ones. A read that waits
// for its turn is later still, or it could not get past them.
func (m *model) roundOf(s *modelState, op int) int8 {
	isLateRead := m.retries && m.plan[op].inTurn && m.plan[op].kind == 'R'
	if s.o[op].again || isLateRead {
		return m.ballotOf(len(m.plan) + op)
	}
	return m.ballotOf(op)
}

// The epochs of a movement.
const (
	beforeMove = iota
	duringMove
	afterMove
	duringReturn
	afterReturn
)

func isMoving(epoch int8) bool { return epoch == duringMove || epoch == duringReturn }

// isAlone reports whether the rounds of an epoch have a single replica.
func (m *model) isAlone(epoch int8) bool { return m.sole && !isMoving(epoch) }

// thirds are the replicas beside A and B, one for each set whose majority a round needs.
func (m *model) thirds(epoch int8) []int {
	switch {
	case epoch == beforeMove,
		epoch == afterReturn,
		epoch == afterMove && m.aborted,
		epoch == duringMove && m.oldMajority:
		return []int{2}
	case m.voterCopies: // D plays no part
		return []int{2}
	case epoch == afterMove, m.newMajority:
		return []int{3}
	}
	return []int{2, 3}
}

// member reports whether a replica gets messages of rounds that were planned in an epoch.
func (m *model) member(epoch int8, r int) bool {
	return (r < 2 && !m.sole) || slices.Contains(m.thirds(epoch), r)
}

func (m *model) majority(epoch int8, yes func(r int) bool) bool {
	if yes(0) == yes(1) && !m.sole {
		return yes(0)
	}
	return !slices.ContainsFunc(m.thirds(epoch), func(r int) bool { return !yes(r) })
}

// next gives every state that one step leads to.
func (m *model) next(s *modelState, emit modelEmit) {
	for i := range m.plan {
		if s.o[i].started {
			m.deliver(s, i, emit)
			continue
		}
		if p := m.plan[i]; p.kind == 'O' {
			n := *s
			n.o[i].started = true
			n.o[i].phase = over
			n.r[0].data = effect{value: p.to, time: p.time}
			emit(&n, modelStep{"is written to $r", int8(i), 0}, -1)
			return
		}
		if m.plan[i].inTurn && !s.o[i-1].returned && !s.o[i-1].gaveUp {
			continue
		}
		for e := int8(0); e <= s.epoch; e++ {
			if only := m.plan[i].epochs; only != "" && !strings.ContainsRune(only, rune("bdaDA"[e])) {
				continue
			}
			n := *s
			m.start(&n, i, e)
			m.deliver(&n, i, emit)
		}
	}
	m.faults(s, emit)
	if m.moves {
		m.handOver(s, emit)
	}
	if m.sourceFails {
		m.copyFromFailingSource(s, emit)
	}
	if m.returns {
		m.cleanUp(s, emit)
	}
	if m.voterCopies {
		m.copyToVoter(s, emit)
	}
	if m.oldCells {
		m.runRepair(s, emit)
	}
	if m.logLost {
		m.loseLog(s, emit)
		m.repairLoss(s, emit)
	}
	if m.repairTime {
		m.setRepairTime(s, emit)
	}
}

func (m *model) start(s *modelState, i int, epoch int8) {
	o := &s.o[i]
	o.started = true
	o.epoch = epoch
	o.phase = prepares
	switch m.plan[i].kind {
	case 'R':
		o.phase = asks
	case 'P':
		o.mine = effect{value: m.plan[i].to, time: m.plan[i].time}
	}
	for j := range m.plan {
		p := &s.o[j]
		if j == i || !p.started || m.plan[j].kind == 'O' {
			continue
		}
		if p.gaveUp {
			o.settles |= 1 << j
		}
		if p.returned {
			o.before |= 1 << j
		} else {
			o.mixed, p.mixed = true, true
		}
	}
}

// deliver hands one more message of an operation to any replica.
func (m *model) deliver(s *modelState, i int, emit modelEmit) {
	o := &s.o[i]
	for r := range modelReplicas {
		if !m.member(o.epoch, r) {
			continue
		}
		if m.plan[i].kind == 'P' {
			m.plain(s, i, r, emit)
			continue
		}
		stale := (o.epoch < s.r[r].epoch && !m.noBarrier) || s.r[r].out
		if !stale {
			m.question(s, i, r, emit)
			m.repair(s, i, r, emit)
			m.proposal(s, i, r, emit)
		}
		m.commit(s, i, r, emit)
		m.commitFirst(s, i, r, emit)
	}
	if m.retries && !o.again && o.phase == proposes && m.plan[i].kind == 'W' && !m.isAlone(o.epoch) {
		n := *s
		n.o[i].epoch = s.epoch
		n.o[i].triedPast = o.past
		n.o[i].again = true
		n.o[i].tried = o.mine
		n.o[i].proposed = false
		n.o[i].phase = prepares
		if o.done && !m.ownLeftOpen {
			n.o[i].writer = max(o.writer, m.ballotOf(i))
		}
		for r := range n.r {
			n.r[r].accepted[i] = false
		}
		emit(&n, modelStep{"is tried again by its node", int8(i), 0}, -1)
	}
}

func (m *model) hasPlainWrites() bool {
	return slices.ContainsFunc(m.plan, func(p planned) bool { return p.kind == 'P' })
}

// plain is a plain write: a replica refuses one that is not newer than the newest
// conditional one, and it is sent again everywhere.
func (m *model) plain(s *modelState, i, r int, emit modelEmit) {
	o, p := &s.o[i], &s.r[r]
	if latest := max(p.newest.time, p.stamp); !m.plainTaken && o.mine.time <= latest {
		if !o.returned {
			n := *s
			n.o[i].mine.time = latest + 1
			for r := range n.r {
				n.r[r].applied[i] = false
			}
			emit(&n, modelStep{"is refused as too old by $r", int8(i), int8(r)}, -1)
		}
		return
	}
	if p.applied[i] || (o.returned && p.data.with(o.mine) == p.data) {
		return
	}
	n := *s
	n.r[r].applied[i] = !o.returned
	n.r[r].data = n.r[r].data.with(o.mine)
	n.r[r].disk = n.r[r].known
	returned := -1
	if !o.returned && m.majority(o.epoch, func(r int) bool { return n.r[r].applied[i] }) {
		returned = finish(&n, i)
	}
	emit(&n, modelStep{"is written to $r", int8(i), int8(r)}, returned)
}

func (m *model) question(s *modelState, i, r int, emit modelEmit) {
	o := &s.o[i]
	p := &s.r[r]
	ballot := m.roundOf(s, i)
	if p.answered[i] ||
		(o.phase != asks && (o.phase != prepares || !m.code.promises(p.promised, max(p.ballot, s.floorAt(o.epoch)), ballot))) {
		return
	}
	n := *s
	q := &n.r[r]
	q.epoch = max(q.epoch, o.epoch)
	what := "asks $r"
	if !o.heardMajority && !m.neverSettles {
		n.o[i].writer = max(o.writer, q.writer)
		if !m.roundsIgnored {
			n.o[i].writer = max(n.o[i].writer, q.ballot)
		}
	}
	if o.phase == prepares {
		q.promised, what = ballot, "gets a promise of $r"
		q.stored = q.stored || (m.sole && isMoving(o.epoch))
		if m.plan[i].kind == 'W' {
			q.writer = ballot
		}
	}
	q.answered[i] = true
	response := q.known
	response.newest = m.withoutObsolete(s, response.newest)
	if floor := s.repairedFloor(o.epoch); floor > 0 && q.ballot <= floor && !(m.openKept && q.open) {
		response = known{ballot: floor, data: q.data}
	}
	if response.open && !m.copiesVote {
		planned := s.o[int(q.ballot/8-1)%len(m.plan)].epoch
		n.o[i].copied = o.copied || isMoving(q.epoch) || planned < q.epoch
	}
	emit(&n, modelStep{what, int8(i), int8(r)}, m.answer(&n, i, &response))
}

// repair delivers a read repair, or the request that follows it. A statement that finds a later round starts again,
// which the model leaves out.
func (m *model) repair(s *modelState, i, r int, emit modelEmit) {
	isDue := s.o[i].phase == repairs || (s.o[i].phase == rechecks && s.r[r].ballot <= s.o[i].ballot)
	if !isDue || s.r[r].answered[i] {
		return
	}
	n := *s
	what := "finds no later round at $r"
	returned := -1
	o, q := &n.o[i], &n.r[r]
	q.answered[i] = true
	if o.phase == repairs {
		q.data, what = q.data.with(o.data), "repairs $r"
		q.disk.data = q.data
	}
	if m.majority(o.epoch, func(r int) bool { return n.r[r].answered[i] }) {
		for r := range n.r {
			n.r[r].answered[i] = false
		}
		next := o.afterRepair
		if o.phase == repairs && next == over && !m.noRecheck {
			o.phase, o.data = rechecks, effect{}
		} else {
			o.afterRepair = 0
			o.ballot = 0
			o.data = effect{}
			returned = m.enter(&n, i, next)
		}
	}
	emit(&n, modelStep{what, int8(i), int8(r)}, returned)
}

// repairAndEnter moves an operation to the phase proposes or over, after a read repair if it needs one.
func (m *model) repairAndEnter(s *modelState, i int, found *modelOperation, next int8) int {
	if m.unrepaired || found.common.with(found.newest) == found.data.with(found.newest) {
		return m.enter(s, i, next)
	}
	o := &s.o[i]
	o.phase = repairs
	o.afterRepair = next
	o.ballot = found.ballot
	o.data = found.data
	return -1
}

func (m *model) enter(s *modelState, i int, phase int8) int {
	if phase == over {
		return finish(s, i)
	}
	s.o[i].phase, s.o[i].proposed = proposes, true
	if m.plan[i].givesUp {
		s.o[i].phase = over
		s.o[i].gaveUp = true
	}
	return -1
}

func (m *model) proposal(s *modelState, i, r int, emit modelEmit) {
	o := &s.o[i]
	p := &s.r[r]
	ballot := m.roundOf(s, i)
	// A message that is late. After a movement, the barrier would reject it.
	if first := m.ballotOf(i); o.again && !m.moves && m.code.accepts(p.promised, p.ballot, first) {
		n := *s
		q := &n.r[r]
		q.promised = max(q.promised, first)
		q.writer = 0
		q.ballot = first
		q.newest = o.tried
		q.past = o.triedPast
		q.open = true
		q.disk = q.known
		emit(&n, modelStep{"is accepted by $r, late", int8(i), int8(r)}, -1)
	}
	accepts := m.code.accepts(p.promised, max(p.ballot, s.floorAt(o.epoch)), ballot) ||
		(m.promiseIgnored && p.ballot < ballot)
	if !o.proposed || !accepts || m.rejectsOld(s, o.mine) {
		return
	}
	n := *s
	q := &n.r[r]
	q.epoch = max(q.epoch, o.epoch)
	q.promised = max(q.promised, ballot)
	q.writer = 0
	if m.isAlone(o.epoch) {
		m.acceptAlone(q, o, ballot)
	} else {
		q.ballot = ballot
		q.newest = o.mine
		q.past = o.past
		q.open = true
		q.reopened = false
		q.missed = false
	}
	q.accepted[i] = o.phase == proposes
	if !m.acceptUnsynced {
		q.disk = q.known
	}
	returned := -1
	if o.phase == proposes && m.majority(o.epoch, func(r int) bool { return n.r[r].accepted[i] }) {
		n.o[i].decided = !m.isAlone(o.epoch)
		returned = finish(&n, i)
	}
	emit(&n, modelStep{"is accepted by $r", int8(i), int8(r)}, returned)
}

// acceptAlone applies a round at a sole replica.
func (m *model) acceptAlone(r *modelReplica, o *modelOperation, ballot int8) {
	r.data = r.data.with(o.mine)
	if r.ballot == 0 && !r.stored {
		return
	}
	r.ballot = ballot
	r.newest = effect{}
	r.open = false
	r.reopened = false
	r.missed = false
	r.past = o.past
	if m.pastDropped {
		r.past = 0
	}
}

func (m *model) commit(s *modelState, i, r int, emit modelEmit) {
	if s.o[i].decided {
		m.apply(s, m.roundOf(s, i), s.o[i].mine, true, modelStep{"is applied by $r", int8(i), int8(r)}, emit)
	}
}

// commitFirst commits a first proposal that a later round has completed, once a majority has applied that round.
func (m *model) commitFirst(s *modelState, i, r int, emit modelEmit) {
	o := &s.o[i]
	if o.completedBy == 0 || !o.returned {
		return
	}
	step := modelStep{"has its first proposal applied by $r", int8(i), int8(r)}
	// The commit may be delayed until the replicas that have applied that round have accepted later ones.
	mayHaveApplied := func(r int) bool {
		return s.r[r].ballot > o.completedBy || (s.r[r].ballot == o.completedBy && !s.r[r].open)
	}
	if m.firstBallot || o.completedBy == m.ballotOf(i) {
		m.apply(s, m.ballotOf(i), o.tried, true, step, emit)
	} else if m.majority(o.epoch, mayHaveApplied) {
		m.apply(s, o.completedBy, o.tried, false, step, emit)
	}
}

// apply delivers a commit to the replica of a step. closes is set if the update is that of the ballot's round.
func (m *model) apply(s *modelState, ballot int8, update effect, closes bool, step modelStep, emit modelEmit) {
	p := &s.r[step.at]
	update = m.withoutObsolete(s, update)
	if p.data.with(update) == p.data && ballot <= p.ballot && !(closes && ballot == p.ballot && p.open) {
		return
	}
	n := *s
	q := &n.r[step.at]
	q.data = q.data.with(update)
	if ballot > q.ballot {
		q.ballot = ballot
		q.newest = effect{} // a commit records neither the update nor the past
		q.past = 0
		q.reopened = false
		q.missed = m.moves
		q.open = true
	}
	if closes && ballot == q.ballot {
		q.open = q.reopened
	}
	if m.hasPlainWrites() {
		q.stamp = max(q.stamp, update.time)
	}
	q.disk = q.known
	emit(&n, step, -1)
}

func finish(s *modelState, i int) int {
	s.o[i].phase, s.o[i].returned = over, true
	s.o[i].writer = 0
	s.o[i].askedAgain = false
	for r := range s.r {
		s.r[r].accepted[i], s.r[r].applied[i] = false, false
	}
	return i
}

// answer merges a replica's response, and decides when a majority is there.
func (m *model) answer(s *modelState, i int, r *known) int {
	o, plan := &s.o[i], m.plan[i]
	if !o.heard {
		o.heard = true
		o.agree = true
		o.all = true
		o.common = r.data
	} else if o.ballot != r.ballot {
		o.agree, o.all = false, false
	}
	if r.ballot > o.ballot {
		o.ballot = r.ballot
		o.newest = effect{}
		o.foundPast = 0
		o.known = false
		o.reopened = false
	}
	if r.ballot == o.ballot {
		o.reopened = o.reopened || r.reopened
		o.newest = o.newest.with(r.newest)
		o.foundPast |= r.past
		o.known = o.known || !r.open
		o.all = o.all && !r.open
	}
	o.data, o.common = o.data.with(r.data), o.common.sharedWith(r.data)
	if !m.majority(o.epoch, func(r int) bool { return s.r[r].answered[i] }) {
		return -1
	}
	found := *o
	o.heardMajority = true
	o.common = effect{}
	o.heard = false
	o.agree = false
	o.known = false
	o.all = false
	o.copied = false
	o.reopened = false
	o.foundPast = 0
	o.ballot = 0
	o.newest = effect{}
	o.data = effect{}
	for r := range s.r {
		s.r[r].answered[i] = false
	}
	// Without promises the responses may be of different times: they must agree.
	decided := found.agree && !found.copied
	if found.known {
		decided = found.agree || o.phase == prepares
	}
	if found.reopened && found.newest != (effect{}) { // it needs a new ballot
		decided = false
	}
	now := found.data
	if !m.updateDropped || decided {
		now = now.with(found.newest)
	}
	o.past = found.foundPast
	isUnsure := o.tried.writes&(1<<i) != 0
	if isUnsure &&
		(found.ballot == m.ballotOf(i) || o.past&(1<<i) != 0) { // the first round took effect, or does so now
		return m.complete(s, i, &found, decided)
	}
	o.result, o.done = now, plan.kind == 'W' && now.value == plan.from
	isSettled := o.writer <= found.ballot
	if !o.done && isSettled && (decided || m.roundLeftOpen) {
		return m.repairAndEnter(s, i, &found, over)
	}
	if o.phase == asks { // the one trip was not enough
		o.result = effect{}
		if m.asksTwice && !o.askedAgain {
			o.askedAgain = true
		} else {
			o.phase = prepares
		}
		return -1
	}
	o.mine = effect{}
	if !found.all && (decided || !m.updateDropped) {
		o.mine = found.newest
	}
	if m.settlesEmpty && decided && !o.done {
		o.mine = effect{}
	}
	if o.done {
		o.mine = o.mine.with(effect{plan.to, m.timestamp(m.roundOf(s, i), now.time), 1 << i})
		o.result = effect{}
		if m.retries {
			o.past |= 1 << i
		}
	}
	return m.repairAndEnter(s, i, &found, proposes)
}

// timestamp is that of a round's write, which has read a cell with the timestamp found.
func (m *model) timestamp(ballot, found int8) int8 {
	clock := ballot
	if m.clocksGoBack {
		clock = m.ballotOf(2*len(m.plan)) - ballot
	}
	if m.clockAlone {
		return clock
	}
	return max(clock, found+1)
}

// complete ends an operation whose first round is part of what was found.
func (m *model) complete(s *modelState, i int, found *modelOperation, decided bool) int {
	o := &s.o[i]
	o.done = true
	if decided {
		o.completedBy = found.ballot
		return finish(s, i)
	}
	o.completedBy = m.roundOf(s, i)
	o.mine = found.newest
	o.phase = proposes
	o.proposed = true
	return -1
}

// faults are restarts, partial read repairs, and rounds that are forgotten.
func (m *model) faults(s *modelState, emit modelEmit) {
	for r := range 3 {
		p := &s.r[r]
		if s.crashes < m.crashes && p.known != p.disk {
			m.restart(s, r, emit)
		}
		for from := 0; m.partialRepairs && from < 3; from++ {
			n := *s
			n.r[r].data = p.data.with(effect{value: s.r[from].data.value, time: s.r[from].data.time})
			emit(&n, modelStep{"a plain read repairs the value at $r", -1, int8(r)}, -1)
		}
		if m.purge && p.newest != (effect{}) && ((m.purgeAlone && !p.open) || settled(s, p.ballot)) {
			n := *s
			n.r[r].newest = effect{}
			n.r[r].disk = n.r[r].known
			emit(&n, modelStep{"$r forgets its newest round", -1, int8(r)}, -1)
		}
	}
}

// restart leaves what was synced, and a mark on disk that is above every promise: it may be
// any ballot from the last promise on. An eviction has the same effect on the promises.
func (m *model) restart(s *modelState, r int, emit modelEmit) {
	n := *s
	n.crashes++
	n.r[r].known = s.r[r].disk
	if m.promiseForgotten || (m.clocksGoBack && (m.ballotsGoBack || !m.code.keepsOverJump)) {
		emit(&n, modelStep{"$r restarts", -1, int8(r)}, -1)
		return
	}
	for i := range m.plan {
		if m.ballotOf(i) >= s.r[r].promised {
			n.r[r].promised = m.ballotOf(i)
			n.r[r].writer = m.ballotOf(i)
			if m.writersForgotten {
				n.r[r].writer = 0
			}
			n.r[r].disk = n.r[r].known
			emit(&n, modelStep{"$r restarts", -1, int8(r)}, -1)
		}
	}
}

// settled reports whether every replica has applied a round, or a later one.
func settled(s *modelState, ballot int8) bool {
	for _, r := range s.r[:3] {
		if r.open || r.ballot < ballot {
			return false
		}
	}
	return true
}

// setRepairTime is a repair that finds no open round. The replicas delete their rounds, but other nodes do not.
func (m *model) setRepairTime(s *modelState, emit modelEmit) {
	if s.floor > 0 || isMoving(s.epoch) {
		return
	}
	n := *s
	n.floorEpoch = s.epoch
	var data effect
	for r := range s.r {
		if m.member(s.epoch, r) {
			if s.r[r].open {
				return
			}
			data = data.with(s.r[r].data)
			n.floor = max(n.floor, s.r[r].ballot+1)
		}
	}
	for r := range n.r {
		if m.member(s.epoch, r) {
			q := &n.r[r]
			q.known = known{
				promised: q.promised,
				writer:   q.writer,
				stored:   q.stored && q.promised > n.floor,
				data:     data,
			}
			q.epoch = s.epoch
			q.disk = q.known
		}
	}
	emit(&n, modelStep{"a repair ends the rounds so far", -1, 0}, -1)
}

// handOver lets D take the place of C, of which it gets the rounds and then the table. If C is
// lost, it gets those of both others. Whom D copies takes no part any more in rounds that were
// planned before. With rules.returns, C then takes the place of D in the same way.
func (m *model) handOver(s *modelState, emit modelEmit) {
	n := *s
	to, sources := 3, []int{2}
	if m.lost {
		sources = []int{0, 1}
	}
	if s.epoch == duringReturn {
		to, sources = 2, []int{3}
	}
	switch {
	case s.epoch == afterMove && m.returns:
		n.epoch = duringReturn
		n.copied, n.handed = 0, 0
		n.r[2].epoch = afterMove
		n.r[2].data = effect{}
		n.r[2].disk = n.r[2].known
		emit(&n, modelStep{"$r has dropped its rows, and is to take the place of D", -1, 2}, -1)
		return
	case s.epoch == afterMove, s.epoch == afterReturn, s.epoch == duringMove && m.voterCopies:
		return
	case s.epoch == beforeMove:
		n.epoch = duringMove
		if m.lost {
			n.r[2].known = known{}
			n.r[2].disk = known{}
			n.r[2].out = true
		}
		emit(&n, modelStep{"$r is to take the place of C", -1, 3}, -1)
		return
	case m.aborted || bits.OnesCount8(uint8(s.copied)) == len(sources):
		n.epoch++
		emit(&n, modelStep{"the movement ends", -1, 3}, -1)
	}
	for _, from := range sources {
		if s.copied&(1<<from) != 0 || m.waitsToFinish(s, from) {
			continue
		}
		n, what := *s, " has the rows of $r"
		c, d := &n.r[from], &n.r[to]
		c.epoch = s.epoch
		if s.handed&(1<<from) != 0 || m.tableOnly {
			d.data = d.data.with(c.data)
			n.copied |= 1 << from
		} else {
			m.copyRounds(&d.known, c.known)
			m.reapply(&d.known, c.known)
			n.handed, what = n.handed|1<<from, " has the rounds of $r"
		}
		d.disk = d.known
		emit(&n, modelStep{"ABCD"[to:to+1] + what, -1, int8(from)}, -1)
	}
}

// waitsToFinish reports whether a source's open round must be finished before anything is copied from it.
func (m *model) waitsToFinish(s *modelState, from int) bool {
	return m.finishesFirst && s.handed&(1<<from) == 0 && s.r[from].open
}

// copyFromFailingSource gives D the rounds of A or B, whose rows never arrive. D then starts again with C.
func (m *model) copyFromFailingSource(s *modelState, emit modelEmit) {
	if s.epoch != duringMove || s.hasFailed {
		return
	}
	for from := range 2 {
		n := *s
		n.hasFailed = true
		n.handed = 0
		if !m.resumesAsIs {
			n.copied = 0
		}
		n.r[from].epoch = duringMove
		d := &n.r[3]
		m.copyRounds(&d.known, s.r[from].known)
		m.reapply(&d.known, s.r[from].known)
		d.disk = d.known
		emit(&n, modelStep{"D has the rounds of $r, which fails to send its rows", -1, int8(from)}, -1)
	}
}

// cleanUp deletes the record of C, which has given up the partition. Its promise stays. A late commit may follow.
func (m *model) cleanUp(s *modelState, emit modelEmit) {
	if s.epoch != afterMove {
		return
	}
	n := *s
	c := &n.r[2]
	c.epoch = afterMove
	c.ballot = 0
	c.newest = effect{}
	c.open = false
	c.reopened = false
	c.missed = false
	c.past = 0
	c.stored = false
	c.disk = c.known
	emit(&n, modelStep{"$r deletes its rounds", -1, 2}, -1)
}

// copyRounds merges the rounds and promises of a source into those of another node.
func (m *model) copyRounds(to *known, from known) {
	if !m.promisesStay {
		to.promised = max(to.promised, from.promised)
	}
	if !m.promisesStay && !m.writersStay {
		to.writer = max(to.writer, from.promised)
	}
	to.stored = to.stored || from.stored
	if from.ballot > to.ballot {
		to.ballot = from.ballot
		to.newest = effect{}
		to.past = 0
		to.open = true
		to.reopened = false
		to.missed = true
	}
	if from.ballot == to.ballot {
		to.newest = to.newest.with(from.newest)
		to.past |= from.past
		to.missed = to.missed && from.missed
		to.reopened = to.reopened || from.reopened
		to.open = (to.open && from.open) || to.reopened
	}
}

// reapply handles a round that a node has recorded as applied, and its source has not.
func (m *model) reapply(to *known, from known) {
	switch {
	case to.open, to.ballot == 0, from.ballot == to.ballot && !from.open:
	case to.missed:
		to.open = !m.marksKept
		to.reopened = to.open
	case !m.notReapplied:
		to.data = to.data.with(to.newest)
	}
}

// copyToVoter gives C the rounds of another replica during the movement. The rows may take arbitrarily long.
func (m *model) copyToVoter(s *modelState, emit modelEmit) {
	if s.epoch != duringMove || s.voterCopied {
		return
	}
	for from := range 2 {
		if m.waitsToFinish(s, from) {
			continue
		}
		n := *s
		n.voterCopied = true
		n.r[from].epoch = duringMove
		n.r[2].epoch = duringMove
		rounds := s.r[from].known
		rounds.promised = 0 // they follow the rounds
		rounds.open = rounds.open || !m.marksCopied
		m.copyRounds(&n.r[2].known, rounds)
		n.r[2].disk = n.r[2].known
		emit(&n, modelStep{"C has the rounds of $r", -1, int8(from)}, -1)
	}
}
