package replica

import (
	"slices"
	"strings"

	"helenus/internal/meta"
)

// What a replica has of the one key: a row W, a delete D with a newer timestamp. D may
// lie over a W in another file or in the memtable.
const (
	empty = iota
	rowW
	oldD  // D
	oldDW // D over W
)

// Where a mutation is that has not arrived yet.
const (
	nowhere  = iota
	inFlight // a request: arrives or becomes a hint within the timeout
	held     // a hint, or a logged batch, at a node that is up
	heldAway // the same at a node that is down, possibly for a year
	stray    // a stream of a repair that was given up
	mending  // a read repair: arrives within the timeout or never
	copied   // in files of another replica that a rebuild brings: arrives whenever it does
)

// When a late mutation began. What is copied is young, or before when its receiver might
// purge the delete already.
const (
	young   = iota // after the last repair began
	before         // before the running repair
	old            // before the last repair that succeeded
	settled        // young, but in progress when the running repair had streamed everything
	ancient        // before a repair of whose success everybody knows
)

type lateOne struct{ where, to, age uint8 }

func (l lateOne) travels() bool { return l.where == inFlight || l.where == mending }

const (
	idle      = iota
	comparing // each replica returns the sum of its hashes
	listing   // the sums differ, so replicas return their leaves
	reading   // the leaves differ, so replicas return their rows
	streaming
	settling // waits for requests that are in progress
)

// What a repair knows of a replica: its hash, then its rows, then what is to be streamed to it. With one key, a sum and
// a leaf are the same hash. Replicas with equal hashes form a group.
const (
	nothing = iota
	sawEmpty
	sawRow
	sawD
	absent // takes no part
)

type moment struct {
	has    [3]uint8
	repair uint8
	saw    [3]uint8
	asked  [3]bool    // has returned its leaves, or later its rows
	unsure [3]bool    // has not heard yet that the repair succeeded
	late   [4]lateOne // two of W, two of D
	moving uint8      // replica+1 that is being replaced
	both   bool       // it serves until the new one has everything; else it is lost
	cargo  uint8      // what the new one has got: empty, W, D
	stamp  uint8      // age of D by the clock of who made it, or of its mark
	wrote  bool       // W was written
	del    bool       // D was written
	acked  bool       // D counts: it must never be undone
	away   absentFile
}

// absentFile is an SSTable that is missing or unreadable, and may return.
type absentFile struct {
	of        uint8 // replica+1, or 0 if no SSTable is absent
	has       uint8 // rowW or oldD
	refetched bool  // the replica has fetched the key again since
}

// lacks reports whether a replica waits for an SSTable. It then accepts writes, and shows nothing to anybody.
func (s *moment) lacks(i int) bool { return int(s.away.of) == i+1 && !s.away.refetched }

// serves reports whether a replica responds to reads, repairs and streams.
func (s *moment) serves(i int) bool { return s.reads(i) && !s.lacks(i) }

func bit(b bool) uint32 {
	if b {
		return 1
	}
	return 0
}

// key is the same for states that differ only in the names of replicas.
type momentKey struct {
	replicas [3]uint32
	rest     uint32
}

func (s *moment) key() (k momentKey) {
	for i := range 3 {
		k.replicas[i] = uint32(s.has[i])<<5 | uint32(s.saw[i])<<2 | bit(s.unsure[i])<<1 | bit(int(s.moving) == i+1)
		k.replicas[i] |= bit(s.asked[i])<<7 | bit(int(s.away.of) == i+1)<<31
	}
	for p := 0; p < 4; p += 2 {
		a, b := s.late[p], s.late[p+1]
		x, y := uint32(a.where)*5+uint32(a.age), uint32(b.where)*5+uint32(b.age)
		if a.to == b.to {
			x, y = max(x, y), min(x, y)<<5
		}
		k.replicas[a.to] |= x << (8 + 5*p)
		k.replicas[b.to] |= y << (8 + 5*p)
	}
	slices.Sort(k.replicas[:])
	k.rest = uint32(s.cargo)<<9 | uint32(s.repair)<<6 | uint32(s.stamp)<<4 | bit(s.wrote)<<3 | bit(s.del)<<2 | bit(
		s.acked)<<1 | bit(s.both)
	k.rest |= uint32(s.away.has)<<12 | bit(s.away.refetched)<<14
	return k
}

// view is what a read sees: empty, W or oldD.
func view(has uint8) uint8 { return min(has, oldD) }

func (s *moment) reads(i int) bool { return int(s.moving) != i+1 || s.both }

// knows is which metadata a replica has.
func (s *moment) knows(i int) int {
	switch {
	case s.repair > comparing || (s.repair == comparing && s.saw[i] != nothing):
		return repairRuns
	case s.unsure[i]:
		return endUnheard
	}
	return atRest
}

// put applies W or D at a replica.
func (s *moment) put(i int, what uint8) {
	switch h := &s.has[i]; {
	case *h == empty:
		*h = what
	case what == rowW && *h == oldD, what == oldD && *h == rowW:
		*h = oldDW
	}
}

// shift makes everything of one age another.
func (s *moment) shift(from, to uint8) {
	for k := range s.late {
		if w := s.late[k].where; w != nowhere && w != copied && s.late[k].age == from {
			s.late[k].age = to
		}
	}
	if s.stamp == from && s.del && to != ancient {
		s.stamp = to
	}
}

// free is a place for one more late mutation, or -1.
func (s *moment) free(p, width int) int {
	for k := 2 * p; k < 2*p+width; k++ {
		if s.late[k].where == nowhere {
			return k
		}
	}
	return -1
}

// quorum reports whether D is on two replicas: of the old and of the new ones.
func (s *moment) quorum() bool {
	was, will := 0, 0
	for i, h := range s.has {
		moves := int(s.moving) == i+1
		was += int(bit(h >= oldD && s.reads(i)))
		will += int(bit((h >= oldD && !(moves && s.both)) || (moves && s.cargo == oldD)))
	}
	return was >= 2 && will >= 2
}

// wrong gives two replicas of which a QUORUM read returns the deleted row.
func (s *moment) wrong() (i, j int, yes bool) {
	for i := range 3 {
		for j := i + 1; j < 3; j++ {
			if s.acked && s.serves(i) && s.serves(j) && max(view(s.has[i]), view(s.has[j])) == rowW {
				return i, j, true
			}
		}
	}
	return 0, 0, false
}

// rule is the rule of docs/design/tombstones.md with something left out.
type rule struct {
	grace     bool // tombstones go after gc_grace_seconds
	width     int  // how many late rows, and late deletes, there may be at once
	noOverlap bool // purges without a look at the other files and the memtable
	force     bool // repairs without replicas that are down
	noWait    bool // late writes are taken while a repair runs
	forget    bool // they wait only until the repair has ended, not until the outcome is known
	noRefusal bool // they are taken after it
	unquiet   bool // requests from before the repair may arrive after a snapshot
	hasty     bool // no pause between the last stream and success
	noMargin  bool // a client's clock may be further behind than D is old
	behind    bool // a node deletes although its clock is behind
	moves     bool // repairs while a replica is replaced, which takes no part
	oneSource bool // a lost replica is rebuilt from one other
	green     bool // a new replica takes writes before it knows what was repaired
	files     bool // snapshots and hand-overs leave out the memtable
	resumed   bool // after a break its streams go on with what the others have by then
	whole     bool // tombstones that may go are compared, too
	unheld    bool // a node purges while files are on their way to it
	carriedOn bool // a rebuild goes on when a replica is replaced
	imports   bool // files from a backup are taken, however old
	oldSum    bool // a replica's leaves stand for its group even if its sum has changed
	oneReader bool // a replica's rows stand for its group
	noAbort   bool // a repair goes on when a refetch begins
	keepsOld  bool // a refetch merges the old data with what it fetches

	// unshortened lets a repair that stops at its time limit record its time for the ranges that it has not finished.
	unshortened bool
	// outlastsMove lets a repair go on when one of its replicas begins to move.
	outlastsMove bool
	// anyRepair lets a replica take the writes of a repair that was given up, even during or after a later one.
	anyRepair bool
	// besideRebuild lets a refetch begin while a rebuild of the same replica is running.
	besideRebuild bool
	// refetches is no omitted rule. Replicas lose SSTables and fetch their data again, instead of being replaced.
	refetches bool

	// absences is no omitted rule, and needs refetches. An SSTable goes away, and returns or is refetched.
	absences bool
	// purgesAbsent lets a replica purge tombstones while one of its SSTables is absent.
	purgesAbsent bool
	// returnsLate lets an SSTable return to a range that has been refetched.
	returnsLate bool

	// noRebuilds is no omitted rule. It shows that a fault needs nothing but a client's read.
	noRebuilds bool

	code    *decisions
	telling bool // somebody wants to read what happens
}

var names = [2]string{"row", "delete"}
var sets = [8]string{"nobody", "A", "B", "A, B", "C", "A, C", "B, C", "A, B, C"}

// say puts a text together, if anybody wants to read it.
func (r *rule) say(parts ...string) string {
	if !r.telling {
		return ""
	}
	return strings.Join(parts, "")
}

type emitter func(t moment, what string, a, b int)

// steps gives every state that may follow s, with what happened to replicas $a and $b.
func (r *rule) steps(s moment, emit emitter) {
	if !s.wrote && (r.noMargin || s.stamp == 0) {
		r.write(s, 0, emit)
	}
	if !s.del {
		r.write(s, 1, emit)
	}
	if r.grace && s.del && s.stamp == 0 {
		t := s
		t.stamp = 2
		emit(t, "gc_grace_seconds pass", 0, 0)
	}
	r.arrivals(s, emit)
	for i := range 3 {
		r.local(s, i, emit)
		r.bring(s, i, emit)
		for j := range 3 {
			p := int(view(s.has[j])) - 1
			if !s.serves(i) || !s.serves(j) || int(view(s.has[i])) > p {
				continue
			}
			if k := s.free(p, r.width); k >= 0 {
				t := s
				t.late[k] = lateOne{mending, uint8(i), young}
				emit(t, r.say("a read of $a and $b sends read repair (", names[p], ") to $a, still under way"), i, j)
			}
		}
	}
	if r.absences {
		r.absence(s, emit)
	}
	if r.refetches {
		r.refetch(s, emit)
	} else {
		r.move(s, emit)
	}
	r.repair(s, emit)
}

// write: some replicas have it at once, one more may get it later. Of a logged
// batch whose coordinator died nobody may have anything yet.
func (r *rule) write(s moment, p int, emit emitter) {
	text := r.say("the ", names[p], " is written to ")
	s.wrote = s.wrote || p == 0
	if p == 1 {
		s.del = true
		if r.behind && s.repair != idle {
			s.stamp = 1
		}
	}
	for set := range 8 {
		t := s
		for i := range 3 {
			if set>>i&1 > 0 {
				t.put(i, uint8(p+1))
			}
		}
		if set > 0 {
			emit(t, r.say(text, sets[set]), 0, 0)
		}
		for i := range 3 {
			if k := t.free(p, r.width); set>>i&1 == 0 && k >= 0 {
				u := t
				u.late[k] = lateOne{inFlight, uint8(i), young}
				emit(u, r.say(text, sets[set], "; the request to $a is slow"), i, 0)
				u.late[k].where = held
				emit(u, r.say(text, sets[set], "; a hint or a logged batch has it for $a"), i, 0)
			}
		}
		if s.both {
			t.cargo = max(t.cargo, uint8(p+1))
			emit(t, r.say(text, sets[set], " and the new $a"), int(s.moving-1), 0)
		}
	}
}

var carriers = [...]string{"", "the slow request", "the hint or batch", "the hint or batch of a node that was away",
	"the stream of the repair that was given up", "the read repair", "the rebuild"}

// arrivals: what is late arrives, is lost, becomes a hint, or its node goes away.
func (r *rule) arrivals(s moment, emit emitter) {
	for k, l := range s.late {
		if l.where == nowhere {
			continue
		}
		t := s
		p := k / 2
		to := int(l.to)
		t.late[k] = lateOne{}
		emit(t, r.say("the late ", names[p], " for $a is lost"), to, 0)
		isCutOff := l.where != copied && r.isCutOff(&s, to, l.age)
		if l.where == stray && (r.anyRepair || r.code.servesEnded) {
			isCutOff = false
		}
		if l.travels() || !isCutOff || (r.green && int(s.moving) == to+1 && !s.both) {
			text := r.say(carriers[l.where], " brings the ", names[p])
			if s.both && int(s.moving) == to+1 {
				u := t
				u.cargo = max(u.cargo, uint8(p+1))
				emit(u, r.say(text, " to the new $a only"), to, 0)
				u.put(to, uint8(p+1))
				emit(u, r.say(text, " to the old and the new $a"), to, 0)
			}
			t.put(to, uint8(p+1))
			emit(t, r.say(text, " to $a"), to, 0)
		}
		t = s
		switch l.where {
		case inFlight:
			t.late[k].where = held
			if l.age == settled {
				t.late[k].age = young
			}
			emit(t, "the slow request to $a times out and becomes a hint", to, 0)
		case held:
			t.late[k].where = heldAway
			emit(t, "the node with the hint or batch for $a goes away", to, 0)
		}
	}
}

// isCutOff reports whether a replica takes no late write of an age.
func (r *rule) isCutOff(s *moment, i int, age uint8) bool {
	switch r.code.late[s.knows(i)][age] {
	case meta.LateDeferred:
		return !r.noWait && !(r.forget && s.unsure[i])
	case meta.LateRefused:
		return !r.noRefusal
	}
	return false
}

// may reports whether a replica may purge its D, as far as others are concerned.
func (r *rule) may(s *moment, i int) bool {
	if r.grace {
		return s.has[i] >= oldD && r.code.grace[s.stamp]
	}
	return s.has[i] >= oldD && r.code.may[s.knows(i)][s.stamp]
}

// shows is what a replica lets others see for a repair or a hand-over.
func (r *rule) shows(has uint8) uint8 {
	if r.files && has >= oldDW {
		return rowW // the row is in a file, the delete in the memtable
	}
	return view(has)
}

// local is what a replica does by itself: compaction, and hearing of news.
func (r *rule) local(s moment, i int, emit emitter) {
	t, h := s, s.has[i]
	if s.unsure[i] {
		t.unsure[i] = false
		emit(t, "$a hears of it", i, 0)
	}
	t = s
	if h >= oldDW {
		t.has[i] = h - (oldDW - oldD)
		emit(t, "$a compacts row and delete together", i, 0)
	}
	t = s
	mayShadowAbsent := s.lacks(i) && !r.purgesAbsent
	if r.may(&s, i) && !r.holds(&s, i) && !mayShadowAbsent && (h < oldDW || r.noOverlap) {
		t.has[i] = uint8(bit(h >= oldDW)) // the row that was underneath
		emit(t, "$a purges the delete", i, 0)
	}
}

// holds reports whether a replica keeps its D for files that are on their way to it.
func (r *rule) holds(s *moment, i int) bool {
	return !r.unheld && slices.ContainsFunc(s.late[:], func(l lateOne) bool {
		return l.where == copied && int(l.to) == i && l.age == young
	})
}

// bring: a replica copies again what another one has, or an operator brings a backup.
func (r *rule) bring(s moment, i int, emit emitter) {
	if s.wrote && (r.imports || r.code.takes[s.knows(i)]) {
		t := s
		t.put(i, rowW)
		emit(t, "an operator imports the row to $a", i, 0)
	}
	for j := range 3 {
		p := int(r.shows(s.has[j])) - 1
		if i == j || s.moving > 0 || s.lacks(j) || p < 0 || r.noRebuilds {
			continue
		}
		if k := s.free(p, r.width); k >= 0 {
			t := s
			t.late[k] = lateOne{copied, uint8(i), young}
			if s.del && r.code.may[s.knows(i)][s.stamp] {
				t.late[k].age = before
			}
			emit(t, r.say("a rebuild of $a begins to copy the ", names[p], " from $b"), i, j)
		}
	}
}

// move hands a replica's data over to a new replica, or loses the replica and rebuilds it from the others.
func (r *rule) move(s moment, emit emitter) {
	if s.moving > 0 {
		t, i := s, int(s.moving-1)
		t.moving = 0
		t.cargo = 0
		t.both = false
		if s.both {
			t.has[i] = empty
		} else if r.resumed {
			s.cargo = max(s.cargo, view(s.has[(i+1)%3]), view(s.has[(i+2)%3]))
		}
		t.put(i, s.cargo)
		emit(t, "the new $a has all that was sent, and serves", i, 0)
		return
	}
	if !r.code.goesOn && !r.outlastsMove {
		r.giveUp(&s)
	}
	for at, l := range s.late {
		if l.where == copied && !r.carriedOn { // a rebuild starts over
			s.late[at] = lateOne{}
		}
	}
	for i := range 3 {
		t := s
		j := (i + 1) % 3
		k := (i + 2) % 3
		t.moving = uint8(i + 1)
		t.both = true
		t.cargo = r.shows(s.has[i])
		t.unsure[i] = false
		emit(t, "$a begins to hand over to a new $a", i, 0)
		t.both = false
		t.has[i] = empty
		for _, from := range []int{j, k} {
			if r.oneSource {
				t.cargo = view(s.has[from])
				emit(t, "$a is lost; $b begins to send what it has to a new $a", i, from)
				continue
			}
			t.cargo = r.merges(&s, i, from)
			if r.resumed && (s.has[j] >= oldDW || s.has[k] >= oldDW) {
				t.cargo = rowW // the older file came, then the connection broke
			}
			emit(t, "$a is lost; the others begin to send what they have to a new $a", i, 0)
		}
	}
}

// merges is what replica i gets from the two others. It streams the SSTables of the primary one, and reads from the
// other as a repair does, which leaves out a delete that may be purged.
func (r *rule) merges(s *moment, i, primary int) uint8 {
	other := 3 - i - primary
	return max(r.shows(s.has[primary]), r.sees(s, other)-sawEmpty)
}

// refetch has a replica lose an SSTable and replace its data; see docs/design/recovery.md. Unlike a movement, a refetch
// lets a repair begin, which gets no hashes from the replica until the refetch has ended.
func (r *rule) refetch(s moment, emit emitter) {
	if s.moving > 0 {
		i := int(s.moving - 1)
		s.put(i, s.cargo)
		s.moving = 0
		s.cargo = 0
		emit(s, "$a has all that was sent, and serves again", i, 0)
		return
	}
	if !r.code.outlastsRefetch && !r.noAbort {
		r.giveUp(&s)
	}
	for i := range 3 {
		isRebuilt := slices.ContainsFunc(s.late[:], func(l lateOne) bool { return l.where == copied && int(l.to) == i })
		if isRebuilt && !r.besideRebuild {
			continue
		}
		if r.absences && !s.lacks(i) { // the model without absences has the other refetches
			continue
		}

		t := s
		t.away = absentFile{}
		if r.returnsLate {
			t.away = absentFile{s.away.of, s.away.has, true}
		}
		for at, l := range s.late {
			if l.where == copied && int(l.to) != i && !r.carriedOn { // the transfers of other rebuilds start over
				t.late[at] = lateOne{}
			}
		}
		t.moving = uint8(i + 1)
		t.has[i] = empty
		if r.keepsOld && s.has[i] == oldDW {
			t.has[i] = rowW // the lost SSTable had the delete
		}
		for _, primary := range []int{(i + 1) % 3, (i + 2) % 3} {
			t.cargo = r.merges(&s, i, primary)
			emit(t, "$a loses an SSTable; the others begin to send what they have", i, 0)
		}
	}
}

// absence has an SSTable go away or return; see docs/design/recovery.md. A refetch stands for every step that ends the
// loss in another way: each removes the range from those to which the SSTable may return.
func (r *rule) absence(s moment, emit emitter) {
	if s.moving > 0 {
		return
	}

	if s.away.of > 0 {
		i := int(s.away.of - 1)
		s.put(i, s.away.has)
		s.away = absentFile{}
		emit(s, "the SSTable of $a returns", i, 0)
		return
	}

	for i, h := range s.has {
		for p, what := range []uint8{rowW, oldD} {
			if h != what && h != oldDW {
				continue
			}
			t := s
			t.away = absentFile{of: uint8(i + 1), has: what}
			t.has[i] = h - what
			emit(t, r.say("the SSTable of $a with the ", names[p], " goes away"), i, 0)
		}
	}
}

func (r *rule) giveUp(s *moment) {
	if s.repair == idle {
		return
	}
	for i, p := range s.saw {
		if s.repair == streaming && p != nothing {
			if k := s.free(int(p-sawRow), r.width); k >= 0 {
				s.late[k] = lateOne{stray, uint8(i), young}
			}
		}
	}
	s.repair = idle
	s.saw = [3]uint8{}
	s.asked = [3]bool{}
	s.shift(before, young)
	s.shift(settled, young)
}

func (r *rule) repair(s moment, emit emitter) {
	t := s
	switch s.repair {
	case idle:
		if (s.moving == 0 || r.moves || r.refetches || r.code.whileMoving) && s.unsure == [3]bool{} {
			r.begin(s, emit)
		}
		return
	case comparing:
		for _, l := range s.late {
			if !r.unquiet && l.travels() && l.age != young {
				return
			}
		}
		for i := range 3 {
			t = s
			if s.saw[i] == nothing && (s.serves(i) || !r.refetches) {
				t.saw[i] = r.sees(&s, i)
				t.compareSums()
				emit(t, "$a makes its hashes", i, 0)
			}
		}
	case listing:
		r.listLeaves(s, emit)
	case reading:
		r.readRows(s, emit)
	case streaming:
		for i, p := range s.saw {
			t = s
			if p != nothing {
				t.saw[i] = nothing
				t.put(i, p-sawEmpty)
				emit(t, r.say("the repair brings the ", names[p-sawRow], " to $a"), i, 0)
			}
		}
		t = s
		if s.saw == [3]uint8{} {
			t.repair = settling
			for k, l := range s.late {
				if l.travels() && l.age == young && !r.hasty {
					t.late[k].age = settled
				}
			}
			emit(t, "all is streamed", 0, 0)
		}
	case settling:
		r.succeed(s, emit)
	}
	t = s
	r.giveUp(&t)
	emit(t, "the repair is given up", 0, 0)
	r.stopAtLimit(s, emit)
}

// stopAtLimit has a repair reach its time limit before it has finished the key, and succeed in its other ranges. For
// this key that must be the same as giving up.
func (r *rule) stopAtLimit(s moment, emit emitter) {
	if s.repair == settling {
		return
	}
	if r.unshortened || r.code.claimsUnfinished {
		s.repair = streaming
		s.saw = [3]uint8{}
		s.asked = [3]bool{}
	} else {
		r.giveUp(&s)
	}
	emit(s, "the repair stops at its time limit", 0, 0)
}

func (r *rule) begin(s moment, emit emitter) {
	s.repair = comparing
	s.shift(old, ancient)
	s.shift(young, before)
	for i := range 3 {
		if !s.reads(i) && !r.refetches {
			s.saw[i] = absent
		}
	}
	emit(s, "a repair begins", 0, 0)
	for i := range 3 {
		if r.force {
			t := s
			t.saw[i] = absent
			emit(t, "a repair begins without $a, which is down", i, 0)
		}
	}
}

// sees is what a replica's hashes or rows show to a repair now.
func (r *rule) sees(s *moment, i int) uint8 {
	if !r.whole && r.may(s, i) {
		return sawEmpty
	}
	return sawEmpty + r.shows(s.has[i])
}

// differ reports whether the replicas that take part are in more than one group.
func (s *moment) differ() bool {
	for i, a := range s.saw {
		for _, b := range s.saw[:i] {
			if a != b && a != absent && b != absent {
				return true
			}
		}
	}
	return false
}

// compareSums goes on once every replica has returned its sum. Equal sums end the comparison.
func (s *moment) compareSums() {
	switch {
	case slices.Contains(s.saw[:], nothing):
	case s.differ():
		s.repair = listing
	default:
		s.planStreams()
	}
}

// listLeaves follows session.leafHashes, which asks one replica of each group until every group has leaves. The model
// may ask any replica that has not returned them, which includes every choice and order of the code.
func (r *rule) listLeaves(s moment, emit emitter) {
	for i, sum := range s.saw {
		if sum == absent || s.asked[i] || s.lacks(i) {
			continue
		}
		t := s
		t.asked[i] = true
		cached := t
		r.compareLeaves(&cached)
		emit(cached, "$a returns the leaves of its sum", i, 0)

		now := r.sees(&s, i)
		if now == sum {
			continue
		}
		t.saw[i] = now
		for j := range 3 {
			if r.oldSum && s.saw[j] == sum && !s.asked[j] {
				t.saw[j] = now
			}
		}
		r.compareLeaves(&t)
		emit(t, "$a hashes again, and returns other leaves", i, 0)
	}
}

// hasLeaves reports whether a replica with the given sum has returned its leaves.
func (s *moment) hasLeaves(sum uint8) bool {
	for i, asked := range s.asked {
		if asked && s.saw[i] == sum {
			return true
		}
	}
	return false
}

// compareLeaves goes on once every group has leaves. Equal leaves end the comparison.
func (r *rule) compareLeaves(s *moment) {
	for _, sum := range s.saw {
		if sum != absent && !s.hasLeaves(sum) {
			return
		}
	}
	if !s.differ() {
		s.planStreams()
		return
	}
	s.repair = reading
	for i, hash := range s.saw {
		s.asked[i] = hash == absent
		// The hashes are not used again, and forgetting them leaves fewer moments to explore.
		if hash != absent && !r.oneReader {
			s.saw[i] = nothing
		}
	}
}

// readRows follows session.readPages, which asks every replica for its rows in the differing leaves, or for their
// digest. The model lets the replicas respond at any times and in any order, which includes reading ahead.
func (r *rule) readRows(s moment, emit emitter) {
	for i, hash := range s.saw {
		if s.asked[i] || s.lacks(i) {
			continue
		}
		t := s
		text := "the repair reads the rows of $a"
		for j := range 3 {
			standsFor := r.oneReader && j != i && !s.asked[j] && s.saw[j] == hash
			if standsFor {
				text = r.say(text, ", also for ", sets[1<<j], ", whose hashes were equal")
			}
			if j == i || standsFor {
				t.saw[j] = r.sees(&s, i)
				t.asked[j] = true
			}
		}
		if t.asked == [3]bool{true, true, true} {
			t.planStreams()
		}
		emit(t, text, i, 0)
		r.readDigest(s, i, emit)
	}
}

// readDigest has replica i return the digest of the rows that it reads now. If another replica has returned rows with
// that digest, they stand for those of i. Any other digest leaves i to be asked again.
func (r *rule) readDigest(s moment, i int, emit emitter) {
	for j, rows := range s.saw {
		if !s.asked[j] || rows != r.sees(&s, i) {
			continue
		}
		t := s
		t.saw[i] = rows
		t.asked[i] = true
		if t.asked == [3]bool{true, true, true} {
			t.planStreams()
		}
		emit(t, "$a returns the digest of the rows of $b", i, j)
	}
}

// planStreams turns what the repair has seen of each replica into what is to be streamed to it.
func (s *moment) planStreams() {
	best := uint8(sawEmpty)
	for _, p := range s.saw {
		best = max(best, p%absent)
	}
	for i, p := range s.saw {
		s.saw[i] = best
		if p == absent || p == best {
			s.saw[i] = nothing
		}
	}
	s.asked = [3]bool{}
	s.repair = streaming
}

func (r *rule) succeed(s moment, emit emitter) {
	for _, l := range s.late {
		if l.age != young && l.travels() && !r.unquiet {
			return
		}
	}
	s.repair, s.unsure = idle, [3]bool{true, true, true}
	s.shift(before, old)
	s.shift(settled, young)
	emit(s, "the repair has succeeded", 0, 0)
}
