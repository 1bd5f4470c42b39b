package movement

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
)

// The model checks the protocol of docs/design/movement.md in every order of events, with one key, one write, and one
// read that starts after the write was acknowledged. That is enough to find a lost write: replicas merge by timestamp,
// so additional requests cannot fix a run in which a read misses one. A delete is a write like any other.

// rules selects deliberate violations of the protocol. The zero value is the correct protocol.
type rules struct {
	noWriteBarrier bool // replicas accept writes routed before their writers changed
	noReadBarrier  bool // replicas serve reads routed before their readers changed
	ownSkipBarrier bool // node A's local writes bypass the barrier
	behind         bool // a node serves requests with epochs that it does not know yet
	forgets        bool // a restarted node serves before it has its metadata
	keepResponses  bool // a rerouted write keeps its earlier responses
	oneLevel       bool // a write must reach its level among the readers only
	anyReplicas    bool // a quorum of any old and new replicas is enough for a write
	exportAtOnce   bool // sources stream before they have confirmed the epoch
	noDrain        bool // confirmations do not wait for requests in flight
	noFlush        bool // sources stream without flushing
	anySource      bool // data of any one replica is enough
	localSources   bool // a copy never needs another datacenter
	localConfirms  bool // nor does the end of a phase
	noDonors       bool // a replica gives up a range without streaming it, if quorums do not need that
	noRelay        bool // a replica in only one ring updates views without relaying the base write
	hintsStay      bool // a hint goes to its target as long as that is in one of the rings
	readdressOnce  bool // a readdressed hint is not readdressed again after the next change of the ring
	oneRingCopies  bool // a hint is readdressed to the replicas that serve reads only
	oldFiles       bool // a movement reuses the data streamed for an aborted one
	firstCopied    bool // reads change when the first node has its data
	noSwitched     bool // there is no phase in which the old replicas still get writes
	oldGetNothing  bool // or they get none in it
	endAtOnce      bool // the phase ends without confirmations
	abortAtOnce    bool // an abort goes back to the old replicas in one step
	restartForgets bool // so does one that follows a restart, even if reads had switched before
	deleteEarly    bool // data is deleted as soon as it is no longer read
	deleteUnder    bool // data is deleted while reads are in flight

	// These rules omit conditions of a copy from several sources; see compare.go.
	comparesAtOnce bool // sources are compared before they have confirmed the epoch
	streamsFirst   bool // the primary source flushes and streams before the comparison
	otherStreams   bool // a comparison stays valid when another source becomes the primary one
	noSync         bool // a source shows a write that it can still lose in a power failure
	staleCompared  bool // a source that has lost recent writes is compared
	noDifferences  bool // the new replica does not store what the primary source lacks
	noOwnFlush     bool // a replica that is its own primary source does not flush

	// These rules omit conditions of a replacement that joins a running movement.
	lateNoBarrier   bool // writes that were planned before its admission are still accepted
	lateOldEpoch    bool // its sources confirm only the epoch in which the movement began
	latePredecessor bool // it copies from a predecessor alone, like any new replica
	lateNoDonors    bool // it copies from no donor that quorums do not need

	// The remaining rules omit steps of a refetch; see docs/design/recovery.md.
	servesMeanwhile bool // the node serves reads during the refetch
	notApart        bool // writes that arrive during the refetch are removed with the old data
	notAnnounced    bool // the refetch is not committed to the metadata
	asRebuild       bool // a datacenter without another replica adds no sources
	noReapply       bool // rounds that the node has recorded as applied are not applied again
}

// scene is a sequence of movements on nodes with the tokens 100, 200, ..., and limits on aborts and lost nodes.
type scene struct {
	name           string
	nodes, factor  int
	remote         int  // nodes in a second datacenter, each of them a replica
	localQuorum    bool // requests use LOCAL_QUORUM in the first datacenter, not QUORUM
	writeOne       bool // the write uses ONE, and the read ALL
	view           bool // the table has a view, and the write is never acknowledged
	refetch        bool // A loses an SSTable, and fetches the key again
	round          bool // the write is a decided Paxos round, which is sent again until a quorum reports it as applied
	hint           bool // the write exists only as a hint for one replica, on a node that is not modelled otherwise
	readRepair     bool // a read repair may copy the write to an old replica, which can lose it until it has synced
	lostLog        bool // a source may lose the write with its commit log, and is then stale
	moves          [][]meta.Change
	aborts, losses int
	// restartWithout lists dead nodes that a forced command may remove once reads have switched, which restarts the
	// movement. They must not be replicas of the key.
	restartWithout []helenus.HostID
	// replaced lists the nodes that are replaced while the movement copies, in that order, by the next unused nodes.
	// They keep running, as a node does that is only cut off, or has come back.
	replaced []int
	// spares is how many empty machines the liveness model has to replace lost nodes with.
	spares int
	other  []ddl.Property // the replication of a second keyspace, "other", if there is one
	long   bool           // runs only with HELENUS_SOAK
}

// moment is one state of the model.
type moment struct {
	head   uint8           // the newest entry of the log
	knows  [nodesMax]uint8 // the newest entry that each node has applied
	data   set             // nodes that have the write
	lost   set             // permanently lost nodes
	gone   set             // nodes that have cleaned up
	write  fate
	plan   uint8 // the entry by which the write was routed
	let    set   // nodes that have admitted the write but not stored it
	stored set   // nodes that have acknowledged it
	reads  bool
	asked  uint8 // the entry by which the read was routed
	open   set   // nodes that have admitted the read
	empty  set   // nodes that have responded with no data
	relays set   // nodes whose batchlog has the write

	copying  copying
	unsynced set // nodes that have the write from a read repair, in memory only
	stale    set // nodes that have lost commit log records

	refetching set // nodes that have set their old data apart, and have not finished
	applied    set // nodes that have recorded the round as applied

	hints  set   // targets of hints that have not been readdressed since the ring last changed
	copies set   // targets of hints that have been
	holder uint8 // the newest entry that the holder of the hints has applied
}

// copying is how far the new replicas have come with their copies.
type copying struct {
	others   [nodesMax]set // by new replica, the sources other than the primary one that have been read
	primary  [nodesMax]set // by new replica, its primary source once it has one
	compared set           // nodes that have compared their primary source with the others
	streamed set           // nodes that have the SSTables of their primary source
	rows     set           // nodes that have read the write from another source, and not from the primary one
	files    set           // nodes whose streamed SSTables contain the write
}

// isDone reports whether a node has all that it copies.
func (c *copying) isDone(f *fetching) bool {
	return f.enough[0] || (c.compared & c.streamed).has(f.to)
}

type fate uint8

const (
	notBegun fate = iota
	inFlight
	acknowledged
	hinted
)

// emit receives a successor state and a description of the step, in which $a and $b stand for nodes, and #a and #b for
// numbers.
type emit func(m moment, what string, a, b int)

// search explores all states breadth-first, so the run that it returns is a shortest one that loses a write, or nil if
// there is none.
type search struct {
	*history
}

type visited struct {
	moment
	from int32
}

func (s *search) run() (steps []string, count int) {
	all := []visited{{moment{}, -1}}
	seen := map[moment]struct{}{all[0].moment: {}}
	for i := 0; i < len(all); i++ {
		m := all[i].moment
		if (m.reads && m.empty.size() >= s.entries[m.asked].quorum) || s.onlyInView(&m) || s.lostHint(&m) {
			return s.steps(all, i), len(all)
		}
		s.next(m, func(m moment, _ string, _, _ int) {
			if _, ok := seen[m]; !ok {
				seen[m] = struct{}{}
				all = append(all, visited{m, int32(i)})
			}
		})
	}
	return nil, len(all)
}

// onlyInView reports whether a node has derived a view row from the write, although no replica will ever have the write.
func (s *search) onlyInView(m *moment) bool {
	e := s.entries[m.head]
	settled := e.state.Movement == nil && m.relays == 0
	return s.scene.view && settled && m.stored != 0 && m.data&e.holds == 0
}

// relay emits the ways in which a write leaves a node's batchlog; see relayIfMoving in agent/replica.
func (s *search) relay(m moment, n int, emit emit) {
	m.relays &^= 1 << n
	for _, ring := range s.entries[m.plan].writers {
		for to := range nodesMax {
			if !ring.has(n) && ring.has(to) && s.passes(&m, to, m.plan, true) {
				t := m
				t.data |= 1 << to
				emit(t, "$a relays the write to $b", n, to)
			}
		}
	}
	m.data |= s.entries[m.head].holds
	emit(m, "$a replays the write", n, 0)
}

// lostHint reports whether all hints have been consumed, although no replica will ever have their write.
func (s *search) lostHint(m *moment) bool {
	e := s.entries[m.head]
	settled := e.state.Movement == nil && m.hints|m.copies == 0
	return m.write == hinted && settled && m.data&e.holds == 0
}

// holderSteps emits the steps of the node that holds the hints; see delivery.next in agent/hint. A failed delivery
// changes nothing, so it is no step. Neither is a restart of the holder, which can only add copies.
func (s *search) holderSteps(m moment, emit emit) {
	e := s.entries[m.holder]
	if path := s.entries[m.head].path; len(e.path) < len(path) {
		t := m
		t.holder = path[len(e.path)]
		if s.entries[t.holder].state.WritersEpoch != e.state.WritersEpoch && !s.rules.readdressOnce {
			t.hints, t.copies = m.hints|m.copies, 0
		}
		emit(t, "the holder learns epoch #a", s.number(t.holder), 0)
	}
	replicas, direct := e.writers[0]|e.writers[1], e.writers[0]&e.writers[1]
	if s.rules.hintsStay {
		direct = replicas
	}
	for n := range nodesMax {
		bit := set(1) << n
		if m.write == notBegun && replicas.has(n) {
			t := m
			t.write, t.hints = hinted, bit
			emit(t, "a hint is stored for $a", n, 0)
		}
		if (m.hints &^ direct).has(n) {
			t := m
			t.hints &^= bit
			t.copies |= replicas
			if s.rules.oneRingCopies {
				t.copies = m.copies | e.readers
			}
			emit(t, "the hint for $a is readdressed", n, 0)
		}
		if ((m.hints & direct) | m.copies).has(n) && s.passes(&m, n, m.holder, true) {
			t := m
			t.hints &^= bit & direct
			t.copies &^= bit
			t.data |= bit
			emit(t, "$a applies its hint", n, 0)
		}
	}
}

// steps describes the steps that lead to a state.
func (s *search) steps(all []visited, i int) (out []string) {
	for ; all[i].from >= 0; i = int(all[i].from) {
		found := ""
		s.next(all[all[i].from].moment, func(m moment, what string, a, b int) {
			if found == "" && m == all[i].moment {
				found = strings.NewReplacer("$a", name(a), "$b", name(b), "#a", strconv.Itoa(a), "#b",
					strconv.Itoa(b)).Replace(what)
			}
		})
		out = append([]string{found}, out...)
	}
	return out
}

func name(n int) string { return string(rune('A' + n)) }

func (s *search) epoch(id uint8) meta.Epoch { return s.entries[id].state.Epoch }
func (s *search) number(id uint8) int       { return int(s.epoch(id)) }

// passes models the barrier of node n; see admit and atEpoch in agent/replica.
func (s *search) passes(m *moment, n int, plan uint8, write bool) bool {
	planned, knows := s.epoch(plan), s.entries[m.knows[n]].state
	switch {
	case planned > knows.Epoch:
		return s.rules.behind
	case write:
		if s.rules.lateNoBarrier && knows.Movement != nil {
			return planned >= knows.Movement.Began
		}
		changed := max(knows.WritersEpoch, knows.RefetchEpoch(theTable))
		return planned >= changed || s.rules.noWriteBarrier || (s.rules.ownSkipBarrier && n == 0)
	}
	return planned >= knows.ReadersEpoch || s.rules.noReadBarrier
}

// confirms reports whether node n has applied an epoch and has no request in flight that its barrier would now reject.
func (s *search) confirms(m *moment, n int, e meta.Epoch) bool {
	if m.lost.has(n) || s.epoch(m.knows[n]) < e {
		return false
	}
	return s.rules.noDrain || !s.busy(m, n)
}

func (s *search) busy(m *moment, n int) bool {
	return (m.let.has(n) && !s.passes(m, n, m.plan, true)) || (m.open.has(n) && !s.passes(m, n, m.asked, false))
}

func (s *search) next(m moment, emit emit) {
	if s.scene.hint && m.data&^s.losers != 0 {
		return // a node that never gives up the key has the write
	}
	s.move(m, emit)
	if s.scene.refetch {
		s.refetch(m, emit)
	}
	if s.scene.hint {
		s.holderSteps(m, emit)
	} else if m.write == notBegun { // a write that arrives late also models a coordinator that is behind
		t := m
		t.write, t.plan = inFlight, m.head
		emit(t, "a write is planned in epoch #a", s.number(m.head), 0)
	}
	if s.rules.keepResponses && m.write == inFlight && m.plan != m.head {
		t := m
		t.plan, t.let = m.head, 0
		s.checkLevel(t, emit, "the write is planned again in epoch #a", s.number(m.head))
	}
	if s.scene.round && m.write == inFlight && m.plan != m.head {
		t := m
		t.plan = m.head
		t.let = 0
		t.stored = 0
		emit(t, "a later round of epoch #a carries the write", s.number(m.head), 0)
	}
	for n := range nodesMax {
		if !m.lost.has(n) {
			s.nodeSteps(m, n, emit)
		}
	}
}

// move emits the steps of the movement itself.
func (s *search) move(m moment, emit emit) {
	e := s.entries[m.head]
	follow := func(id int, change func(*moment)) {
		t := m
		t.head = uint8(id)
		// streamed data belongs to its movement, and is streamed again after a restart
		if id == e.restart || (s.entries[id].state.Movement == nil) != (e.state.Movement == nil) {
			t.copying = copying{}
			t.gone = 0
		}
		if change != nil {
			change(&t)
		}
		emit(t, s.entries[id].what, s.number(t.head), 0)
	}
	if e.begin != 0 && m.gone&e.clean == e.clean {
		follow(e.begin, nil)
	}
	if e.abort != 0 {
		follow(e.abort, nil)
	}
	if e.restart != 0 {
		follow(e.restart, nil)
	}
	if e.admit != 0 {
		follow(e.admit, nil)
	}
	if e.end != 0 {
		confirmed := set(0)
		for n := range nodesMax {
			if s.confirms(&m, n, e.state.ReadersEpoch) {
				confirmed |= 1 << n
			}
		}
		if e.covered[confirmed] || s.rules.endAtOnce {
			follow(e.end, nil)
		}
	}
	for i := range e.copies {
		f := &e.copies[i]
		if f.done == 0 || m.lost.has(f.to) || s.epoch(m.knows[f.to]) < f.epoch {
			continue
		}
		s.export(m, f, emit)
		if m.copying.isDone(f) {
			follow(f.done, func(t *moment) { s.keepCopy(t, f.to) })
		}
	}
}

// refetch emits the steps of Mover.Refetch on node A. Its old data is never read again, so the model drops it in the
// first step. The purge model in agent/replica shows why that data must go, and why running repairs are aborted.
func (s *search) refetch(m moment, emit emit) {
	const node = set(1)
	e := s.entries[m.head]
	t := m
	switch {
	case e.announce != 0 && m.refetching == 0:
		t.refetching = node
		t.data &^= node
		emit(t, "A loses an SSTable, and sets the others apart", 0, 0)
	case e.announce != 0:
		t.head = uint8(e.announce)
		emit(t, s.entries[t.head].what, s.number(t.head), 0)
	case m.refetching != 0:
		s.export(m, e.refetch, emit)
		if !m.copying.isDone(e.refetch) {
			return
		}
		if s.rules.notApart {
			t.data &^= node
		}
		s.keepCopy(&t, 0)
		if !s.rules.noReapply {
			t.data |= m.applied & node
		}
		t.refetching = 0
		emit(t, "A removes its old data, and serves again", 0, 0)
	}
}

// keepCopy ends the copy of node n, which then has what it has received.
func (s *search) keepCopy(m *moment, n int) {
	c, bit := &m.copying, set(1)<<n
	received := c.files & bit
	if !s.rules.noDifferences {
		received |= c.rows & bit
	}
	m.data |= received
	m.unsynced &^= received
	c.others[n] = 0
	c.primary[n] = 0
	c.compared &^= bit
	c.streamed &^= bit
	c.rows &^= bit
	c.files &^= bit
}

// export emits the steps in which the sources of a copy are compared, and one of them streams.
func (s *search) export(m moment, f *fetching, emit emit) {
	for n := range nodesMax {
		if !(f.sources &^ m.lost).has(n) || f.enough[0] {
			continue
		}
		confirmed := s.rules.exportAtOnce || s.confirms(&m, n, f.epoch)
		if (confirmed || s.rules.comparesAtOnce) && (!m.stale.has(n) || s.rules.staleCompared) {
			s.compare(m, f, n, emit)
		}
		if confirmed && !m.stale.has(n) {
			s.stream(m, f, n, emit)
		}
	}
}

// compare emits the ways in which source n takes part in a comparison. The primary source is read last, because it
// then hides the most: the new replica stores only what that source lacks.
func (s *search) compare(m moment, f *fetching, n int, emit emit) {
	c := m.copying
	bit, to := set(1)<<n, set(1)<<f.to
	others := c.others[f.to]
	if c.compared.has(f.to) || others.has(n) {
		return
	}
	if !s.rules.noSync {
		m.unsynced &^= bit
	}
	// A node that could do with this source alone compares nothing.
	if c.primary[f.to] != bit && !f.enough[others|bit] {
		t := m
		t.copying.others[f.to] |= bit
		if m.data.has(n) {
			t.copying.rows |= to
		}
		emit(t, "$b reads the rows of $a", n, f.to)
	}
	if f.keeps && c.primary[f.to] == 0 && f.enough[others|bit] && !m.stale.has(f.to) {
		s.compareWithOwn(m, f, n, emit)
	}
	mayBePrimary := c.primary[f.to]&^bit == 0
	if mayBePrimary && others != 0 && f.enough[others|bit] {
		t := m
		t.copying.primary[f.to] = bit
		t.copying.compared |= to
		if m.data.has(n) {
			t.copying.rows &^= to
		}
		emit(t, "$b compares them with those of $a, and keeps what $a lacks", n, f.to)
	}
}

// compareWithOwn emits the step in which a replica that keeps the key reads its last source, n, and is itself the
// primary one. Nothing is streamed.
func (s *search) compareWithOwn(m moment, f *fetching, n int, emit emit) {
	c, to := &m.copying, set(1)<<f.to
	if m.data.has(n) {
		c.rows |= to
	}
	if m.data.has(f.to) {
		c.rows &^= to
	}
	if !s.rules.noOwnFlush {
		m.unsynced &^= to
	}
	c.others[f.to] = 0
	c.compared |= to
	c.streamed |= to
	emit(m, "$b reads the rows of $a, and keeps what it lacks itself", n, f.to)
}

// stream emits the step in which source n flushes and streams, if it may.
func (s *search) stream(m moment, f *fetching, n int, emit emit) {
	c := &m.copying
	bit, to := set(1)<<n, set(1)<<f.to
	others := c.others[f.to]
	switch {
	case c.streamed.has(f.to):
		return
	case c.compared.has(f.to):
		if c.primary[f.to] != bit && !s.rules.otherStreams {
			return
		}
	case others == 0 && f.enough[bit]:
		c.compared |= to // there is nothing to compare
	case s.rules.streamsFirst && !others.has(n):
		c.primary[f.to] = bit
	default:
		return
	}
	c.streamed |= to
	if m.data.has(n) && !s.rules.noFlush {
		c.files |= to
	}
	if c.compared.has(f.to) { // who the sources were no longer matters, and forgetting it leaves fewer states
		c.others[f.to] = 0
		c.primary[f.to] = 0
	}
	emit(m, "$a streams its SSTables to $b", n, f.to)
}

// sourceSteps emits the ways in which an old replica gets or loses the write after it was acknowledged.
func (s *search) sourceSteps(m moment, n int, emit emit) {
	bit, e := set(1)<<n, s.entries[m.knows[n]]
	if s.scene.readRepair && (e.readers &^ m.data).has(n) && e.readers&m.data != 0 {
		t := m
		t.data |= bit
		t.unsynced |= bit
		emit(t, "a read repair copies the write to $a", n, 0)
	}
	t := m
	t.data &^= bit
	t.unsynced &^= bit
	if m.unsynced.has(n) {
		emit(t, "$a loses the write in a power failure", n, 0)
	}
	if s.scene.lostLog && m.stale == 0 {
		t.stale = bit
		emit(t, "$a loses its commit log", n, 0)
	}
}

// nodeSteps emits the steps of one node.
func (s *search) nodeSteps(m moment, n int, emit emit) {
	bit := set(1) << n
	path := s.entries[m.head].path
	if at := len(s.entries[m.knows[n]].path); at < len(path) {
		t := m
		t.knows[n] = path[at]
		emit(t, "$a learns epoch #b", n, s.number(path[at]))
	}
	if s.rules.forgets || (m.lost.size() < s.scene.losses && s.entries[m.head].holds.has(n)) {
		t := m
		t.knows[n] = 0
		t.let = m.let &^ bit
		t.open = m.open &^ bit
		if s.rules.forgets {
			emit(t, "$a restarts without metadata", n, 0)
		} else {
			t.lost, t.data = m.lost|bit, m.data&^bit
			emit(t, "$a is lost permanently", n, 0)
		}
	}
	if m.write == inFlight {
		s.takesWrite(m, n, emit)
	}
	if m.relays.has(n) {
		s.relay(m, n, emit)
	}
	if m.write == acknowledged && s.sources.has(n) {
		s.sourceSteps(m, n, emit)
	}
	refuses := m.stale.has(n) || (m.refetching.has(n) && !s.rules.servesMeanwhile)
	if m.write == acknowledged && !refuses {
		s.servesRead(m, n, emit)
	}
	if s.deletes(&m, n) {
		t := m
		t.gone |= bit & s.entries[m.head].clean
		if !s.entries[m.knows[n]].holds.has(n) || s.rules.deleteEarly {
			t.data &^= bit
		}
		if t != m {
			emit(t, "$a cleans up", n, 0)
		}
	}
}

func (s *search) takesWrite(m moment, n int, emit emit) {
	bit, plan := set(1)<<n, s.entries[m.plan]
	if !(plan.writers[0] | plan.writers[1]).has(n) {
		return
	}
	source := s.sources.has(n) // for other nodes, the time of storing does not matter
	enters := !(m.let | m.stored).has(n) && s.passes(&m, n, m.plan, true)
	if enters && source {
		t := m
		t.let |= bit
		emit(t, "$a admits the write", n, 0)
	}
	if m.let.has(n) || (enters && !source) {
		t := m
		t.let = m.let &^ bit
		t.stored = m.stored | bit
		if m.applied.has(n) {
			s.checkLevel(t, emit, "$a reports the write as applied", n)
			return
		}
		t.data = m.data | bit
		if s.scene.round {
			t.applied |= bit
		}
		if s.scene.view && !s.rules.noRelay {
			t.relays |= bit &^ (plan.writers[0] & plan.writers[1])
		}
		s.checkLevel(t, emit, "$a stores the write", n)
	}
}

// checkLevel acknowledges a write that has reached its level, like tally in agent/coord. Messages still in flight can
// only add copies, so they are dropped.
func (s *search) checkLevel(m moment, emit emit, what string, a int) {
	e := s.entries[m.plan]
	enough := (m.stored & e.writers[0]).size() >= e.levels[0]
	switch {
	case s.rules.anyReplicas:
		enough = m.stored.size() >= e.levels[0]
	case !s.rules.oneLevel:
		enough = enough && (m.stored&e.writers[1]).size() >= e.levels[1]
	}
	// A replacement gives up the writes that only replaced nodes have.
	enough = enough && m.stored&^s.scene.replacedSet() != 0
	if enough && !s.scene.view {
		m.write = acknowledged
		m.let = 0
		m.stored = 0
		m.plan = 0
		what += ", and it is acknowledged"
	}
	emit(m, what, a, 0)
}

// servesRead emits the responses to a read that was routed by any epoch, however old. A node that has the write matters
// only if it may delete it before it responds.
func (s *search) servesRead(m moment, n int, emit emit) {
	bit := set(1) << n
	if (m.open &^ m.data).has(n) {
		t := m
		t.open, t.empty = m.open&^bit, m.empty|bit
		emit(t, "$a responds to the read: no data", n, 0)
	}
	for _, plan := range s.entries[m.head].path {
		if (m.reads && plan != m.asked) || !(s.entries[plan].readers &^ m.empty &^ m.open).has(n) ||
			!s.passes(&m, n, plan, false) {
			continue
		}
		t := m
		t.reads, t.asked = true, plan
		if !m.data.has(n) {
			t.empty |= bit
			emit(t, "$a responds to a read of epoch #b: no data", n, s.number(plan))
		} else if s.losers.has(n) {
			t.open |= bit
			emit(t, "$a admits a read of epoch #b", n, s.number(plan))
		}
	}
}

// deletes reports whether a node may delete the key now; see Mover.Clean.
func (s *search) deletes(m *moment, n int) bool {
	e := s.entries[m.knows[n]]
	if s.rules.deleteEarly && e.state.Movement != nil && e.state.Movement.Phase == meta.Switched {
		return m.data.has(n) && !e.readers.has(n)
	}
	return e.mustDelete.has(n) && (s.rules.deleteUnder || !s.busy(m, n))
}

// moves gives a node another token.
func moves(n int, to int64) meta.Relocation {
	return meta.Relocation{Host: host(n), Tokens: member(n, to).Tokens}
}

var (
	one   = [][]meta.Change{{meta.BeginMovement{Moving: []meta.Relocation{moves(3, 150)}}}}
	two   = [][]meta.Change{{meta.BeginMovement{Moving: []meta.Relocation{moves(3, 150), moves(4, 160)}}}}
	leave = [][]meta.Change{{meta.BeginMovement{Leaving: []helenus.HostID{host(1)}}}}
	of2   = [][]meta.Change{{meta.BeginMovement{Moving: []meta.Relocation{moves(2, 150)}}}}
	of1   = [][]meta.Change{{meta.BeginMovement{Moving: []meta.Relocation{moves(1, 60)}}}}
	again = [][]meta.Change{one[0], {meta.BeginMovement{Moving: []meta.Relocation{moves(3, 400)}}}}

	calm  = &scene{name: "D takes the place of C", nodes: 4, factor: 3, moves: one}
	abort = &scene{name: "D takes the place of C, maybe at the second attempt", nodes: 4, factor: 3, moves: one,
		aborts: 1}
	pair = &scene{name: "D and E take the places of B and C", nodes: 5, factor: 3, moves: two}
	far  = &scene{name: "C takes the place of B, one of two; D is in another datacenter", nodes: 3, factor: 2,
		remote: 1, moves: of2}
	long = &scene{name: abort.name, nodes: 4, factor: 3, moves: one, aborts: 1, long: true}

	restarted = &scene{name: "B takes the place of A, and a forced command may remove C", nodes: 3, factor: 1,
		moves: of1, aborts: 1, restartWithout: []helenus.HostID{host(2)}}

	fewer = &scene{name: "two replicas become one, at ONE", nodes: 2, factor: 2, writeOne: true,
		moves: [][]meta.Change{factor(1)}, aborts: 1}
	single = &scene{name: "C takes the place of B, one of two, at ONE", nodes: 3, factor: 2, writeOne: true, moves: of2}
	viewed = &scene{name: "B takes the place of A, maybe at the second attempt, with a view", nodes: 2, factor: 1,
		writeOne: true, view: true, moves: of1, aborts: 1}
	onlyHint = &scene{name: "B takes the place of A, maybe at the second attempt, with a hint", nodes: 2, factor: 1,
		writeOne: true, hint: true, moves: of1, aborts: 1}

	refetched = &scene{name: "A fetches its data again", nodes: 3, factor: 3, refetch: true}
	decided   = &scene{name: "A fetches its data again, and the write is a decided round", nodes: 3, factor: 3,
		refetch: true, round: true}

	deadReceiver = &scene{name: "C takes the place of B, one of two, and is replaced by D", nodes: 3, factor: 2,
		moves: of2, replaced: []int{2}}
	deadReplica = &scene{name: "D takes the place of C, and A is replaced by E", nodes: 4, factor: 3, moves: one,
		replaced: []int{0}, long: true}
	deadReceiverAtOne = &scene{name: deadReceiver.name + ", at ONE", nodes: 3, factor: 2, writeOne: true, moves: of2,
		replaced: []int{2}}
	deadOnlyReceiver = &scene{name: "B takes the place of A, and is replaced by C", nodes: 2, factor: 1, moves: of1,
		replaced: []int{1}}

	lonely = &scene{name: "A fetches its data again, and is the only replica in its datacenter", nodes: 1, factor: 1,
		remote: 2, refetch: true}

	merged = &scene{name: "three replicas become one, at ONE, with read repairs", nodes: 3, factor: 3, writeOne: true,
		readRepair: true, moves: [][]meta.Change{factor(1)}}
	staleSource = &scene{name: "A fetches its data again, and a source may lose its commit log", nodes: 3, factor: 3,
		refetch: true, lostLog: true}
)

// factor changes the number of replicas.
func factor(n int) []meta.Change {
	return []meta.Change{ddl.AlterKeyspace{Name: "ks", Properties: replication(n)}, meta.BeginReplication{}}
}

// skip reports whether a scene is too slow for this run. With HELENUS_SOAK all scenes run.
func (s *scene) skip() bool {
	return testenv.Soak() == 0 && (s.long || (testing.Short() && s != calm))
}

// TestProtocol checks that no order of events loses a write.
func TestProtocol(t *testing.T) {
	for _, sc := range []*scene{calm, long,
		{name: pair.name, nodes: 5, factor: 3, moves: two, long: true},
		{name: "B leaves", nodes: 4, factor: 3, moves: leave},
		{name: "one replica becomes two", nodes: 2, factor: 1, moves: [][]meta.Change{factor(2)}},
		{name: "one replica becomes three", nodes: 3, factor: 1, moves: [][]meta.Change{factor(3)}},
		{name: "three replicas become one", nodes: 3, factor: 3, moves: [][]meta.Change{factor(1)}},
		{name: "three replicas become two, and then one", nodes: 3, factor: 3,
			moves: [][]meta.Change{factor(2), factor(1)}, long: true},
		{name: "two replicas become three, maybe at the second attempt", nodes: 3, factor: 2,
			moves: [][]meta.Change{factor(3)}, aborts: 1, long: true},
		{name: "C takes the place of B, one of two", nodes: 3, factor: 2, moves: of2},
		{name: "C takes the place of B, one of two, and one may be lost", nodes: 3, factor: 2, moves: of2, aborts: 1,
			losses: 1, long: true},
		{name: "D takes the place of C, and one may be lost", nodes: 4, factor: 3, moves: one, losses: 1, long: true},
		{name: "B leaves, and one may be lost", nodes: 4, factor: 3, moves: leave, losses: 1, long: true},
		{name: "D takes the place of C and gives it back", nodes: 4, factor: 3, moves: again, long: true},
		fewer, single, viewed, restarted, refetched, decided, lonely, onlyHint, merged, staleSource,
		deadReceiver, deadReplica, deadReceiverAtOne, deadOnlyReceiver,
		{name: "C takes the place of B, one of two, and A is replaced by D, at ONE", nodes: 3, factor: 2, writeOne: true,
			moves: of2, replaced: []int{0}, long: true},
		{name: "D takes the place of C, which is replaced by E", nodes: 4, factor: 3, moves: one, replaced: []int{2},
			long: true},
		{name: "D takes the place of C, and is replaced by E", nodes: 4, factor: 3, moves: one, replaced: []int{3},
			long: true},
		{name: deadOnlyReceiver.name + ", and C by D, maybe with an abort", nodes: 2, factor: 1, moves: of1,
			replaced: []int{1, 2}, aborts: 1, long: true},
		{name: "C takes the place of B, one of two; C is replaced by D, and A by E", nodes: 3, factor: 2, moves: of2,
			replaced: []int{2, 0}, long: true},
		{name: deadOnlyReceiver.name + ", with a hint", nodes: 2, factor: 1, writeOne: true, hint: true, moves: of1,
			replaced: []int{1}},
		{name: "A fetches its data again from three of four others", nodes: 5, factor: 5, refetch: true},
		{name: "A fetches its data again; two replicas are in another datacenter", nodes: 2, factor: 2, remote: 2,
			refetch: true},
		{name: "A fetches its data again, at LOCAL_QUORUM", nodes: 3, factor: 3, remote: 1, refetch: true,
			localQuorum: true},
		{name: "C takes the place of B, with a hint", nodes: 3, factor: 2, writeOne: true, hint: true, moves: of2},
		{name: "three replicas become one, with a hint", nodes: 3, factor: 3, writeOne: true, hint: true,
			moves: [][]meta.Change{factor(1)}},
		{name: "C takes the place of B, and a forced command may remove D", nodes: 4, factor: 2, moves: of2, aborts: 1,
			restartWithout: []helenus.HostID{host(3)}, long: true},
		{name: "three replicas become one, with a view", nodes: 3, factor: 3, writeOne: true, view: true,
			moves: [][]meta.Change{factor(1)}},
		{name: "C takes the place of B, with a view", nodes: 3, factor: 2, writeOne: true, view: true,
			moves: of2, aborts: 1},
		{name: single.name + ", maybe at the second attempt", nodes: 3, factor: 2, writeOne: true, moves: of2,
			aborts: 1, long: true},
		{name: "three replicas become one, at ONE", nodes: 3, factor: 3, writeOne: true,
			moves: [][]meta.Change{factor(1)}},
		{name: "four replicas become three, at ONE", nodes: 4, factor: 4, writeOne: true,
			moves: [][]meta.Change{factor(3)}, long: true},
		{name: "B leaves, and no node takes its place, at ONE", nodes: 2, factor: 2, writeOne: true,
			moves: [][]meta.Change{{meta.Decommission(host(1), true)}}},
		{name: "the other datacenter loses its replicas, at ONE", nodes: 1, factor: 1, remote: 2, writeOne: true,
			moves: [][]meta.Change{{ddl.AlterKeyspace{Name: "ks", Properties: byDatacenter(1, 0)},
				meta.BeginReplication{}}}},
		far,
		{name: far.name + ", at LOCAL_QUORUM", nodes: 3, factor: 2, remote: 1, moves: of2, localQuorum: true},
		{name: "B takes the place of A; the other datacenter is a quorum", nodes: 2, factor: 1, remote: 2, moves: of1},
		{name: "C takes the place of B; the other datacenter is half", nodes: 3, factor: 2, remote: 2, moves: of2,
			long: true},
		{name: "D takes the place of C; E is in another datacenter", nodes: 4, factor: 3, remote: 1, moves: one,
			long: true},
	} {
		if sc.skip() {
			continue
		}
		t.Run(sc.name, func(t *testing.T) {
			s := search{newHistory(t, rules{}, sc)}
			steps, n := s.run()
			t.Logf("%d states", n)
			if steps != nil {
				t.Errorf("a write is lost:\n%s", strings.Join(steps, "\n"))
			}
		})
	}
}

// TestRules removes one rule at a time and compares the shortest run that then loses a write with testdata/model.txt.
// To update that file, run:
// HELENUS_SOAK=1 go test ./agent/movement -run TestRules -rewrite
func TestRules(t *testing.T) {
	const file = "testdata/model.txt"
	rewrite := testenv.Rewrite()
	want, err := os.ReadFile(file)
	if err != nil && !rewrite {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, without := range []struct {
		what  string
		rules rules
		scene *scene
	}{
		{"2: a write must reach its level among the readers only", rules{oneLevel: true}, calm},
		{"2: a quorum of any old and new replicas is enough", rules{anyReplicas: true}, calm},
		{"3: replicas accept writes that were planned before their writers changed", rules{noWriteBarrier: true}, calm},
		{"3: the writes of a coordinator to itself pass the barrier", rules{ownSkipBarrier: true}, calm},
		{"3: replicas serve reads that were planned before their readers changed", rules{noReadBarrier: true}, calm},
		{"4: a node serves requests with epochs that it does not know yet", rules{behind: true}, long},
		{"5: a write that is planned again keeps its responses", rules{keepResponses: true}, long},
		{"6: a hint goes straight to a replica that is in one ring only", rules{hintsStay: true}, onlyHint},
		{"6: a hint is readdressed only once", rules{readdressOnce: true}, onlyHint},
		{"6: a hint is readdressed to one ring only", rules{oneRingCopies: true}, onlyHint},
		{"7: a restarted node serves before it has its metadata", rules{forgets: true}, calm},
		{"8: data of any one replica is enough", rules{anySource: true}, calm},
		{"8: a copy never needs another datacenter", rules{localSources: true}, far},
		{"9: sources stream immediately", rules{exportAtOnce: true}, calm},
		{"9: sources do not wait for requests in flight", rules{noDrain: true}, calm},
		{"9: sources do not flush", rules{noFlush: true}, calm},
		{"10: a movement reuses the data streamed for an aborted one", rules{oldFiles: true}, abort},
		{"11: a movement ends without confirmations", rules{endAtOnce: true}, calm},
		{"11: the end of a phase never needs another datacenter", rules{localConfirms: true}, far},
		{"12: data is deleted when the newest metadata does not read it", rules{deleteEarly: true}, calm},
		{"12: data is deleted under running reads", rules{deleteUnder: true}, calm},
		{"13: a replica gives up a range without streaming it", rules{noDonors: true}, fewer},
		{"13: a copy does not wait for a donor that is down", rules{noDonors: true}, single},
		{"15: a write that has updated a view is not relayed", rules{noRelay: true}, viewed},
		{"sources 1: they are compared immediately", rules{comparesAtOnce: true}, refetched},
		{"sources 2: the primary one streams before the comparison", rules{streamsFirst: true}, merged},
		{"sources 3: the differences are not stored", rules{noDifferences: true}, refetched},
		{"sources 3: another one streams than was compared", rules{otherStreams: true}, refetched},
		{"sources 3: they do not sync what they show", rules{noSync: true}, merged},
		{"sources 3: a replica that is its own primary one does not flush", rules{noOwnFlush: true}, merged},
		{"sources 4: a stale one is compared", rules{staleCompared: true}, staleSource},
		{"sources 6: donors are not among them", rules{noDonors: true}, merged},
		{"phases: reads change when the first node has its data", rules{firstCopied: true}, pair},
		{"phases: old replicas get no writes when they are not read", rules{oldGetNothing: true}, calm},
		{"phases: a movement ends when all have their data", rules{noSwitched: true}, calm},
		{"phases: an abort goes back to the old replicas at once", rules{abortAtOnce: true}, abort},
		{"phases: a restart forgets that reads had switched", rules{restartForgets: true}, restarted},
		{"replacement: earlier writes are not rejected", rules{lateNoBarrier: true}, deadOnlyReceiver},
		{"replacement: its sources confirm only the start of the movement", rules{lateOldEpoch: true}, deadOnlyReceiver},
		{"replacement: it copies from a predecessor alone", rules{latePredecessor: true}, deadReplica},
		{"replacement: it does not copy from the donors", rules{lateNoDonors: true}, deadReceiverAtOne},
		{"refetch 1: the node keeps serving", rules{servesMeanwhile: true}, refetched},
		{"refetch 1: later writes are not kept apart from the old data", rules{notApart: true}, refetched},
		{"refetch 2: earlier writes are not rejected", rules{notAnnounced: true}, refetched},
		{"refetch 3: data of any one replica is enough", rules{anySource: true}, refetched},
		{"refetch 3: the sources are those of a rebuild", rules{asRebuild: true}, lonely},
		{"refetch 3: sources stream immediately", rules{exportAtOnce: true}, refetched},
		{"refetch 4: rounds are not applied again", rules{noReapply: true}, decided},
	} {
		if without.scene.skip() {
			continue
		}
		s := search{newHistory(t, without.rules, without.scene)}
		steps, n := s.run()
		t.Logf("%s: %d states", without.what, n)
		if steps == nil {
			t.Errorf("without rule %s no write is lost", without.what)
		}
		run := fmt.Sprintf("Without rule %s.\n%s:\n\n    %s\n\n", without.what, without.scene.name,
			strings.Join(steps, "\n    "))
		text.WriteString(run)
		if !strings.Contains(string(want), run) && !rewrite {
			t.Errorf("%s does not contain this run:\n%s", file, run)
		}
	}
	if rewrite {
		if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
