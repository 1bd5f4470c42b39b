package chain_test

import (
	"math/bits"
	"strings"
)

// This part of the model has four nodes and replication factor 3. Each node reaches T at its own moment, and applies
// the metadata log at its own pace. Its chain gives what it had at T, plus any row and delete that it has purged since
// its last base backup. At the restore, any set of chains may be missing.

const (
	oneChain         violation = "the chain of one replica is enough"
	newestMetadata   violation = "the replicas are those of the newest metadata"
	oldestMetadata   violation = "the replicas are those of the oldest epoch that a chain has noted last"
	noteLate         violation = "a node acts on an epoch before it notes it"
	noSeconds        violation = "messages do not carry the second"
	formerReplicas   violation = "the chains of former replicas are used too"
	shortChain       violation = "a chain that ends before T is used too"
	ignoreTruncation violation = "a chain that has not noted a TRUNCATE gives its rows"
)

// nodeSet has one bit for each of the nodes A to D.
type nodeSet uint8

const (
	modelNodes = 4
	nodeA      = nodeSet(1)
	nodeB      = nodeSet(2)
	nodeC      = nodeSet(4)
	nodeD      = nodeSet(8)
	allNodes   = nodeA | nodeB | nodeC | nodeD
)

func (n nodeSet) has(i int) bool   { return n>>i&1 != 0 }
func (n nodeSet) isMajority() bool { return bits.OnesCount8(uint8(n)) >= 2 }
func (n nodeSet) first() int       { return bits.TrailingZeros8(uint8(n)) }

func (n nodeSet) String() string {
	var names []string
	for i := range modelNodes {
		if n.has(i) {
			names = append(names, string(rune('A'+i)))
		}
	}
	return strings.Join(names, ", ")
}

// modelEpoch is the metadata after an entry of its log; docs/design/movement.md describes the phases.
type modelEpoch struct {
	text      string
	old, new  nodeSet // the replicas before and after the movement; equal if there is none
	switched  bool
	truncated bool
}

func (e modelEpoch) readers() nodeSet {
	if e.switched {
		return e.new
	}
	return e.old
}

// admits reports whether a replica at epoch e accepts a write that was planned at another one, which it has applied.
func (e modelEpoch) admits(planned modelEpoch) bool {
	return e.old == planned.old && e.new == planned.new && e.truncated == planned.truncated
}

const (
	firstReplicas  = nodeA | nodeB | nodeC
	secondReplicas = nodeB | nodeC | nodeD
)

func movementEpochs(from, to nodeSet) []modelEpoch {
	return []modelEpoch{
		{text: "$b begins to take the place of $a", old: from, new: to},
		{text: "reads switch from $a to $b", old: from, new: to, switched: true},
		{text: "the movement ends", old: to, new: to},
	}
}

// withTruncation inserts a TRUNCATE after the given number of epochs.
func withTruncation(epochs []modelEpoch, at int) (out []modelEpoch) {
	truncation := modelEpoch{old: firstReplicas, new: firstReplicas}
	out = append(out, epochs[:at]...)
	if at > 0 {
		truncation = epochs[at-1]
	}
	truncation.text = "a TRUNCATE is committed"
	for _, e := range append([]modelEpoch{truncation}, epochs[at:]...) {
		e.truncated = true
		out = append(out, e)
	}
	return out
}

// clusterScene gives the entries of the metadata log, and says which other events can happen.
type clusterScene struct {
	name   string
	epochs []modelEpoch
	writes rowSet
	clocks bool // nodes reach T at different moments
	purge  bool // there are repairs, purging and new base backups
}

var (
	oneMovement = movementEpochs(firstReplicas, secondReplicas)
	andBack     = append(oneMovement[:3:3], movementEpochs(secondReplicas, firstReplicas)...)

	moveScene = clusterScene{name: "D takes the place of A", epochs: oneMovement, writes: theRow, clocks: true}

	returnScene = clusterScene{name: "D takes the place of A and gives it back", epochs: andBack,
		writes: theRow | theDelete, purge: true}
	clusterTruncateScene = clusterScene{name: "TRUNCATE on three nodes", epochs: withTruncation(nil, 0),
		writes: theRow | theNewRow, clocks: true}
	longMoveScene = clusterScene{name: "D takes the place of A, with purging", epochs: oneMovement,
		writes: theRow | theDelete, clocks: true, purge: true}
	longTruncateScene = clusterScene{name: "TRUNCATE during a movement", epochs: withTruncation(oneMovement, 1),
		writes: theRow | theNewRow, clocks: true}
)

func (c clusterScene) String() string { return c.name }

type clusterState struct {
	rows, backedUp [modelNodes]rowSet // what each node has, and what its chain gives for T
	applied, noted [modelNodes]uint8  // its epoch, and the last one that it noted before T
	afterT         nodeSet            // the nodes whose second has reached T
	head           uint8              // the newest epoch
	// lateFrom is the first epoch that was caused by a node after T, or 0. A node that applies it hears that second.
	lateFrom uint8
	copied   bool // the new replica of the movement has its data

	begun    rowSet // the writes that have begun
	promised rowSet // those acknowledged before any node reached T; a TRUNCATE counts as theDelete

	repaired, repairedLate bool // a repair has put the delete on all replicas; and it did so after T

	stopped  bool // for shortChain: the chain of A has ended, with these rows
	lastRows rowSet
}

// clusterModel is a scene under a violation.
type clusterModel struct {
	clusterScene
	violation violation
}

func (c clusterScene) explore(v violation) ([]string, int) {
	c.epochs = append([]modelEpoch{{old: firstReplicas, new: firstReplicas}}, c.epochs...)
	m := clusterModel{c, v}
	return exploreStates(clusterState{}, func(s clusterState, emit successor[clusterState]) {
		if s.afterT == allNodes || (s.afterT != 0 && s.promised == 0) {
			return // the chains cannot change any more, or nothing was promised
		}
		step := func(next clusterState, step modelStep) {
			for i := range modelNodes {
				if next.afterT.has(i) {
					continue
				}
				next.backedUp[i] |= next.rows[i]
				if v != noteLate {
					next.noted[i] = next.applied[i]
				}
			}
			emit(next, step)
		}
		for i := range modelNodes {
			m.onNode(s, i, step)
		}
		m.commit(s, step)
		m.stream(s, step)
		m.write(s, step)
		m.repair(s, step)
	}, m.wrong)
}

// hear makes some nodes reach T if a message tells them of an event after T.
func (m *clusterModel) hear(s *clusterState, late bool, to nodeSet) {
	if late && m.violation != noSeconds {
		s.afterT |= to
	}
}

// appliedBy returns the nodes that have applied an epoch.
func (s *clusterState) appliedBy(epoch uint8) (nodes nodeSet) {
	for i, applied := range s.applied {
		if applied >= epoch {
			nodes |= 1 << i
		}
	}
	return nodes
}

// newBase starts the chain of a node from its current rows, unless T has passed there.
func (s *clusterState) newBase(i int) {
	if !s.afterT.has(i) {
		s.backedUp[i] = 0
	}
}

func (m *clusterModel) onNode(s clusterState, i int, step successor[clusterState]) {
	self := nodeSet(1) << i
	if m.clocks {
		next := s
		next.afterT |= self
		step(next, modelStep{text: "the clock of $a reaches T", a: self})
	}
	if s.applied[i] < s.head {
		next := s
		next.applied[i]++
		was, now := m.epochs[s.applied[i]], m.epochs[next.applied[i]]
		m.hear(&next, s.lateFrom != 0 && next.applied[i] >= s.lateFrom, self)
		text := "$a applies the next epoch"
		if now.truncated != was.truncated {
			next.rows[i], text = 0, "$a applies the TRUNCATE"
			next.newBase(i)
		} else if s.rows[i] != 0 && !(now.old | now.new).has(i) {
			next.rows[i], text = 0, "$a applies the end of the movement, and deletes the range"
		}
		step(next, modelStep{text: text, a: self})
	}
	if m.violation == noteLate && !s.afterT.has(i) {
		next := s
		next.noted[i] = s.applied[i]
		step(next, modelStep{text: "$a notes its epoch", a: self})
	}
	if m.purge {
		next := s
		next.newBase(i)
		step(next, modelStep{text: "$a makes a new base backup", a: self})
	}
	if s.repaired && s.rows[i]&theDelete != 0 {
		next := s
		m.hear(&next, s.repairedLate, self)
		next.rows[i] = 0
		step(next, modelStep{text: "$a purges the delete, and the row with it", a: self})
	}
	if m.violation == shortChain && self == nodeA && !s.stopped {
		next := s
		next.stopped, next.lastRows = true, s.backedUp[i]
		step(next, modelStep{text: "$a cannot reach the bucket any more", a: self})
	}
}

// commit appends the next entry to the metadata log, and acknowledges a TRUNCATE.
func (m *clusterModel) commit(s clusterState, step successor[clusterState]) {
	now := m.epochs[s.head]
	if now.truncated && s.afterT == 0 && s.promised&theDelete == 0 {
		next := s
		var done nodeSet
		for i, applied := range s.applied {
			if m.epochs[applied].truncated {
				done |= 1 << i
			}
		}
		next.promised |= theDelete
		if (done & now.old).isMajority() && (done & now.new).isMajority() {
			step(next, modelStep{text: "the TRUNCATE is acknowledged"})
		}
	}
	if int(s.head)+1 == len(m.epochs) {
		return
	}
	next := s
	then := m.epochs[s.head+1]
	late := false
	next.head++
	switch {
	case then.truncated != now.truncated:
		next.begun |= theRow | theDelete
	case then.switched:
		late = s.afterT&then.new&^then.old != 0
		if !s.copied {
			return
		}
	case now.switched:
		confirmed := s.appliedBy(s.head) & now.old
		late, next.copied = !(confirmed &^ s.afterT).isMajority(), false
		if !confirmed.isMajority() {
			return
		}
	}
	if late && s.lateFrom == 0 {
		next.lateFrom = next.head
	}
	step(next, modelStep{text: then.text, a: then.old &^ then.new, b: then.new &^ then.old})
}

func (m *clusterModel) stream(s clusterState, step successor[clusterState]) {
	now := m.epochs[s.head]
	from, to := now.old&^now.new, now.new&^now.old
	if from == 0 || s.copied || (from|to)&^s.appliedBy(s.head) != 0 {
		return
	}
	m.hear(&s, s.afterT&to != 0, from)
	m.hear(&s, s.afterT&from != 0, to)
	s.newBase(to.first()) // after the break, the chain covers T only with a new base backup
	s.rows[to.first()] |= s.rows[from.first()]
	s.copied = true
	step(s, modelStep{text: "$a streams to $b", a: from, b: to})
}

// write stores the next write on a set of nodes that is enough to acknowledge it. Its coordinator may know any epoch.
func (m *clusterModel) write(s clusterState, step successor[clusterState]) {
	left := m.writes &^ s.begun
	w := left & -left
	for planned := uint8(0); planned <= s.head && w != 0; planned++ {
		plan, admitting := m.epochs[planned], s.appliedBy(planned)
		for i, applied := range s.applied {
			if !m.epochs[applied].admits(plan) || !(plan.old | plan.new).has(i) || plan.truncated != (w == theNewRow) {
				admitting &^= 1 << i
			}
		}
		for nodes := admitting; nodes != 0; nodes = (nodes - 1) & admitting {
			if !(nodes & plan.old).isMajority() || !(nodes & plan.new).isMajority() {
				continue
			}
			next := s
			next.store(nodes, w)
			if s.afterT == 0 {
				next.promised |= w
			}
			next.begun |= w
			step(next, modelStep{text: "$r is written to $a and acknowledged", a: nodes, rows: w})
		}
	}
}

func (s *clusterState) store(nodes nodeSet, rows rowSet) {
	for i := range s.rows {
		if nodes.has(i) {
			s.rows[i] |= rows
		}
	}
}

func (m *clusterModel) repair(s clusterState, step successor[clusterState]) {
	now := m.epochs[s.head]
	if !m.purge || s.repaired || now.old != now.new || now.old&^s.appliedBy(s.head) != 0 {
		return
	}
	var all rowSet
	for i, rows := range s.rows {
		if now.old.has(i) {
			all |= rows
		}
	}
	late := s.afterT&now.old != 0
	m.hear(&s, late, now.old)
	s.store(now.old, all)
	s.repaired = all&theDelete != 0
	s.repairedLate = s.repaired && late
	step(s, modelStep{text: "a repair succeeds"})
}

// wrong lets the remaining nodes reach T now, and tries every set of chains whose archive reaches T. Of these, one may
// lack a base backup, so that it gives only its metadata.
func (m *clusterModel) wrong(s *clusterState) string {
	for reaching := nodeSet(1); reaching <= allNodes; reaching++ {
		if s.stopped && reaching&nodeA != 0 {
			continue
		}
		epoch := m.epochs[m.epochAtT(s, reaching)]
		for _, without := range [...]nodeSet{0, nodeA, nodeB, nodeC, nodeD} {
			rows, ok := m.restore(s, reaching&^without, epoch)
			chains := reaching &^ without
			switch {
			case !ok:
			case s.promised&theDelete != 0 && rows.visible()&theRow != 0:
				return "the restore from the chains of " + chains.String() + " has the deleted row"
			case s.promised&theRow != 0 && s.begun&theDelete == 0 && rows&theRow == 0,
				s.promised&^rows&theNewRow != 0:
				return "the restore from the chains of " + chains.String() + " lacks an acknowledged row"
			}
		}
	}
	return ""
}

// epochAtT returns the newest epoch that any of the chains has noted before T; see Catalog.cut.
func (m *clusterModel) epochAtT(s *clusterState, chains nodeSet) uint8 {
	oldest, newest := s.head, uint8(0)
	for i, noted := range s.noted {
		if chains.has(i) {
			oldest, newest = min(oldest, noted), max(newest, noted)
		}
	}
	switch m.violation {
	case newestMetadata:
		return s.head
	case oldestMetadata:
		return oldest
	}
	return newest
}

// restore merges the chains of an epoch's replicas. It reports false if they are too few.
func (m *clusterModel) restore(s *clusterState, chains nodeSet, epoch modelEpoch) (rows rowSet, ok bool) {
	used := chains & epoch.readers()
	ok = used.isMajority() || (m.violation == oneChain && used != 0)
	if m.violation == formerReplicas {
		used = chains
	}
	for i := range modelNodes {
		// A node that has not noted the TRUNCATE has acknowledged no later write, so it counts as an empty replica.
		if used.has(i) && (m.epochs[s.noted[i]].truncated == epoch.truncated || m.violation == ignoreTruncation) {
			rows |= s.backedUp[i]
		}
	}
	if epoch.readers()&nodeA != 0 {
		rows |= s.lastRows
	}
	return rows, ok
}
