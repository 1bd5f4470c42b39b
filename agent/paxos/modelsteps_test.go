package paxos

import (
	"slices"
	"strings"
)

// The steps of the model. One step is one message handled together with its response. What is refused, lost or comes
// too late to count is no step: it changes nothing that another order would not show.

const (
	modelReplicas = 4 // A, B, C; D takes the place of C when replicas change
	modelOps      = 5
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
	ballot   int8   // of the newest round that it accepted or applied
	newest   effect // of that round
	open     bool   // accepted, and not known to be decided
	data     effect // the table
}

type modelReplica struct {
	known
	disk     known // what of it is synced
	epoch    int8
	out      bool           // it is lost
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
	before            uint8
	result, mine      effect // the response, and what is proposed
	// of the responses: some came; all name one round; somebody knows that it is decided; all have applied it
	heard, agree, known, all bool
	ballot                   int8
	newest, data             effect
	common                   effect // the data that all responses have
	afterRepair              int8   // the next phase
}

type modelState struct {
	r       [modelReplicas]modelReplica
	o       [modelOps]modelOperation
	epoch   int8 // the newest
	copied  int8 // one bit for each replica from which D has the rows
	handed  int8 // and for each from which it has the rounds
	crashes int8
}

type modelStep struct {
	what   string // $r is the replica
	op, at int8
}

type modelEmit func(s *modelState, by modelStep, returned int)

func (m *model) ballotOf(op int) int8 { return int8(op+1) * 8 }

// roundOf is the ballot of an operation's present round: second ones are later than all first ones.
func (m *model) roundOf(s *modelState, op int) int8 {
	if s.o[op].again {
		return m.ballotOf(len(m.plan) + op)
	}
	return m.ballotOf(op)
}

// The epochs of a movement.
const (
	beforeMove = iota
	duringMove
	afterMove
)

// thirds are the replicas beside A and B, one for each set whose majority a round needs.
func (m *model) thirds(epoch int8) []int {
	switch {
	case epoch == beforeMove, epoch == afterMove && m.aborted, epoch == duringMove && m.oldMajority:
		return []int{2}
	case epoch == afterMove, m.newMajority:
		return []int{3}
	}
	return []int{2, 3}
}

// member reports whether a replica gets messages of rounds that were planned in an epoch.
func (m *model) member(epoch int8, r int) bool { return r < 2 || slices.Contains(m.thirds(epoch), r) }

func (m *model) majority(epoch int8, yes func(r int) bool) bool {
	if yes(0) == yes(1) {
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
		for e := int8(0); e <= s.epoch; e++ {
			if only := m.plan[i].epochs; only != "" && !strings.ContainsRune(only, rune("bda"[e])) {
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
		stale := (o.epoch < s.r[r].epoch && !m.noFence) || s.r[r].out
		if !stale {
			m.question(s, i, r, emit)
			m.repair(s, i, r, emit)
			m.proposal(s, i, r, emit)
		}
		m.commit(s, i, r, emit)
	}
	if m.retries && !s.o[i].again && s.o[i].phase == proposes && m.plan[i].kind == 'W' {
		n := *s
		n.o[i].again = true
		n.o[i].tried = o.mine
		n.o[i].proposed = false
		n.o[i].phase = prepares
		for r := range n.r {
			n.r[r].accepted[i] = false
		}
		emit(&n, modelStep{"is tried again by its node", int8(i), 0}, -1)
	}
}

// plain is a plain write: a replica refuses one that is not newer than the newest
// conditional one, and it is sent again everywhere.
func (m *model) plain(s *modelState, i, r int, emit modelEmit) {
	o, p := &s.o[i], &s.r[r]
	if !m.plainTaken && o.mine.time <= p.newest.time {
		if !o.returned {
			n := *s
			n.o[i].mine.time = p.newest.time + 1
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
	if p.answered[i] || (o.phase != asks && (o.phase != prepares || !m.code.promises(p.promised, p.ballot, ballot))) {
		return
	}
	n := *s
	q := &n.r[r]
	q.epoch = max(q.epoch, o.epoch)
	what := "asks $r"
	if o.phase == prepares {
		q.promised, what = ballot, "gets a promise of $r"
	}
	q.answered[i] = true
	emit(&n, modelStep{what, int8(i), int8(r)}, m.answer(&n, i, q))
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
			returned = enter(&n, i, next)
		}
	}
	emit(&n, modelStep{what, int8(i), int8(r)}, returned)
}

// repairAndEnter moves an operation to the phase proposes or over, after a read repair if it needs one.
func (m *model) repairAndEnter(s *modelState, i int, found *modelOperation, next int8) int {
	if m.unrepaired || found.common.with(found.newest) == found.data.with(found.newest) {
		return enter(s, i, next)
	}
	o := &s.o[i]
	o.phase = repairs
	o.afterRepair = next
	o.ballot = found.ballot
	o.data = found.data
	return -1
}

func enter(s *modelState, i int, phase int8) int {
	if phase == over {
		return finish(s, i)
	}
	s.o[i].phase, s.o[i].proposed = proposes, true
	return -1
}

func (m *model) proposal(s *modelState, i, r int, emit modelEmit) {
	o := &s.o[i]
	p := &s.r[r]
	ballot := m.roundOf(s, i)
	if first := m.ballotOf(i); o.again && m.code.accepts(p.promised, p.ballot, first) { // a message that is late
		n := *s
		q := &n.r[r]
		q.promised = max(q.promised, first)
		q.ballot = first
		q.newest = o.tried
		q.open = true
		q.disk = q.known
		emit(&n, modelStep{"is accepted by $r, late", int8(i), int8(r)}, -1)
	}
	if !o.proposed || (!m.code.accepts(p.promised, p.ballot, ballot) && !(m.promiseIgnored && p.ballot < ballot)) {
		return
	}
	n := *s
	q := &n.r[r]
	q.epoch = max(q.epoch, o.epoch)
	q.promised = max(q.promised, ballot)
	q.ballot = ballot
	q.newest = o.mine
	q.open = true
	q.accepted[i] = o.phase == proposes
	if !m.acceptUnsynced {
		q.disk = q.known
	}
	returned := -1
	if o.phase == proposes && m.majority(o.epoch, func(r int) bool { return n.r[r].accepted[i] }) {
		n.o[i].decided = true
		returned = finish(&n, i)
	}
	emit(&n, modelStep{"is accepted by $r", int8(i), int8(r)}, returned)
}

func (m *model) commit(s *modelState, i, r int, emit modelEmit) {
	o := &s.o[i]
	p := &s.r[r]
	ballot := m.roundOf(s, i)
	if !o.decided || (p.data.with(o.mine) == p.data && ballot <= p.ballot && !(ballot == p.ballot && p.open)) {
		return
	}
	n := *s
	q := &n.r[r]
	q.data = q.data.with(o.mine)
	if ballot >= q.ballot {
		q.ballot = ballot
		q.newest = o.mine
		q.open = false
	}
	q.disk = q.known
	emit(&n, modelStep{"is applied by $r", int8(i), int8(r)}, -1)
}

func finish(s *modelState, i int) int {
	s.o[i].phase, s.o[i].returned = over, true
	for r := range s.r {
		s.r[r].accepted[i], s.r[r].applied[i] = false, false
	}
	return i
}

// answer merges a replica's response, and decides when a majority is there.
func (m *model) answer(s *modelState, i int, r *modelReplica) int {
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
		o.newest = r.newest
		o.known = false
	}
	if r.ballot == o.ballot {
		o.known = o.known || !r.open
		o.all = o.all && !r.open
	}
	o.data, o.common = o.data.with(r.data), o.common.sharedWith(r.data)
	if !m.majority(o.epoch, func(r int) bool { return s.r[r].answered[i] }) {
		return -1
	}
	found := *o
	o.common = effect{}
	o.heard = false
	o.agree = false
	o.known = false
	o.all = false
	o.ballot = 0
	o.newest = effect{}
	o.data = effect{}
	for r := range s.r {
		s.r[r].answered[i] = false
	}
	// Without promises the responses may be of different times: they must agree.
	decided := found.agree || (found.known && o.phase == prepares)
	now := found.data
	if !m.updateDropped || decided {
		now = now.with(found.newest)
	}
	if o.again && now.writes&(1<<i) != 0 { // the first round took effect, or does so now
		return m.complete(s, i, &found, decided)
	}
	o.result, o.done = now, plan.kind == 'W' && now.value == plan.from
	if o.again && !o.done && found.ballot < m.ballotOf(i) { // it may still take effect
		o.phase = over // the client is notified that the outcome is not known
		return -1
	}
	if !o.done && (decided || m.roundLeftOpen) {
		return m.repairAndEnter(s, i, &found, over)
	}
	if o.phase == asks { // the one trip was not enough
		o.phase, o.result = prepares, effect{}
		return -1
	}
	o.mine = effect{}
	if !found.all && (decided || !m.updateDropped) {
		o.mine = found.newest
	}
	if o.done {
		o.mine = o.mine.with(effect{plan.to, m.timestamp(m.roundOf(s, i), now.time), 1 << i})
		o.result = effect{}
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
		return finish(s, i)
	}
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
// any ballot from the last promise on.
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

// handOver lets D take the place of C, of which it gets the rounds and then the table. If C is
// lost, it gets those of both others. Whom D copies takes no part any more in rounds that were
// planned before.
func (m *model) handOver(s *modelState, emit modelEmit) {
	n := *s
	sources := []int{2}
	if m.lost {
		sources = []int{0, 1}
	}
	switch {
	case s.epoch == afterMove:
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
	case m.aborted || s.copied == 1<<2 || s.copied == 1<<0|1<<1:
		n.epoch = afterMove
		emit(&n, modelStep{"the movement ends", -1, 3}, -1)
	}
	for _, from := range sources {
		if s.copied&(1<<from) != 0 {
			continue
		}
		n, what := *s, "D has the rows of $r"
		c, d := &n.r[from], &n.r[3]
		c.epoch = duringMove
		if s.handed&(1<<from) != 0 || m.tableOnly {
			d.data = d.data.with(c.data)
			n.copied |= 1 << from
		} else {
			if !m.promisesStay {
				d.promised = max(d.promised, c.promised)
			}
			if c.ballot > d.ballot || (c.ballot == d.ballot && !c.open) {
				d.ballot = c.ballot
				d.newest = c.newest
				d.open = c.open
			}
			n.handed, what = n.handed|1<<from, "D has the rounds of $r"
		}
		d.disk = d.known
		emit(&n, modelStep{what, -1, int8(from)}, -1)
	}
}
