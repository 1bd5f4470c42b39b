package paxos

import "slices"

// The steps of the model for a repair that scans one replica after another, while rounds go on. The first write of the
// plan is over an hour older than the repair, so its cells become obsolete when the repair ends.

// isOld reports whether an update has cells of the first write.
func (e effect) isOld() bool { return e.writes&1 != 0 }

// withoutObsolete returns what a replica keeps of a round's update in a response or a commit.
func (m *model) withoutObsolete(s *modelState, e effect) effect {
	if !m.oldCells || s.floor == 0 || s.repairing {
		return e
	}
	e.writes &^= 1
	if e.time == m.ballotOf(0) {
		e.value, e.time = 0, 0
	}
	return e
}

// rejectsOld reports whether a running repair keeps replicas from accepting an update.
func (m *model) rejectsOld(s *modelState, e effect) bool {
	return s.repairing && e.isOld() && !m.oldAccepted
}

// repairedFloor returns the ballot that replaces the earlier rounds in responses. A running repair only rejects them.
func (c *modelCluster) repairedFloor(epoch int8) int8 {
	if c.repairing {
		return 0
	}
	return c.floorAt(epoch)
}

// runRepair takes the next steps of the repair.
func (m *model) runRepair(s *modelState, emit modelEmit) {
	const allScanned = 1<<3 - 1
	switch {
	case s.floor == 0 && s.o[0].proposed:
		n := *s
		n.floor = m.ballotOf(0) + 1
		n.repairing = true
		emit(&n, modelStep{"a repair begins", -1, 0}, -1)
	case s.repairing && s.scanned == allScanned:
		n := *s
		n.repairing = false
		mergeTables(&n)
		emit(&n, modelStep{"the repair ends", -1, 0}, -1)
	case s.repairing:
		m.scan(s, emit)
	}
}

// mergeTables gives all replicas the same rows.
func mergeTables(s *modelState) {
	data := s.r[0].data.with(s.r[1].data).with(s.r[2].data)
	for r := range 3 {
		s.r[r].data = data
	}
}

// scan looks for an unfinished round at the next replica. The order is fixed, because the replicas are interchangeable.
func (m *model) scan(s *modelState, emit modelEmit) {
	r := 0
	for s.scanned&(1<<r) != 0 {
		r++
	}
	n := *s
	n.scanned |= 1 << r
	isOld := s.r[r].ballot < s.floor || (s.r[r].newest.isOld() && !m.ballotsOnly)
	if !s.r[r].open || !isOld {
		emit(&n, modelStep{"the repair finds no old round at $r", -1, int8(r)}, -1)
		return
	}
	finishRound(&n)
	emit(&n, modelStep{"the repair finds an old round at $r, and finishes the newest one", -1, int8(r)}, -1)
}

// finishRound is Proposer.Finish as one step: all replicas promise a ballot, and apply the newest round under it.
func finishRound(s *modelState) {
	var newest known
	var ballot int8
	for _, r := range s.r[:3] {
		ballot = max(ballot, r.promised, r.ballot)
		if r.ballot > newest.ballot {
			newest = r.known
		} else if r.ballot == newest.ballot {
			newest.newest = newest.newest.with(r.newest)
		}
	}
	for i := range s.r[:3] {
		r := &s.r[i]
		r.promised = ballot
		r.ballot = ballot/8*8 + 2 // later than every operation's so far, and than the repair time
		r.newest = newest.newest
		r.open = false
		r.data = r.data.with(newest.newest)
	}
}

// loseLog restarts one replica without its rounds and rows. Only the clock's bound on its promises is left.
func (m *model) loseLog(s *modelState, emit modelEmit) {
	if s.floor > 0 || s.r[0].out || s.r[1].out || s.r[2].out {
		return
	}
	for r, p := range s.r[:3] {
		if p.ballot == 0 {
			continue
		}
		n := *s
		n.r[r].known = known{promised: p.promised, writer: p.promised}
		n.r[r].out = true
		emit(&n, modelStep{"$r loses its commit log", -1, int8(r)}, -1)
	}
}

// repairLoss is the repair after which that replica votes again. Clocks may differ, so its time is anywhere among the
// ballots.
func (m *model) repairLoss(s *modelState, emit modelEmit) {
	for r, p := range s.r[:3] {
		for earlier := 0; p.out && earlier <= len(m.plan); earlier++ {
			n := *s
			n.floor = m.ballotOf(earlier-1) + 1
			if n.floor <= p.promised && !m.votesEarly {
				continue
			}
			earlierWrites := uint8(1)<<earlier - 1
			isUnfinished := func(q modelReplica) bool {
				isOld := q.ballot < n.floor || q.newest.writes&earlierWrites != 0
				return q.open && isOld
			}
			if slices.ContainsFunc(n.r[:3], isUnfinished) {
				finishRound(&n)
			}
			mergeTables(&n)
			n.r[r].out = false
			emit(&n, modelStep{"a repair ends the loss at $r", -1, int8(r)}, -1)
		}
	}
}
