package feed_test

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// TestModel tries every order of events for one row of a table with a changefeed. The consumer must end with the
// table's row under all rules, and must not if any one is left out. The numbers are those of doc.go.
func TestModel(t *testing.T) {
	statesMax := 500_000
	if testenv.Soak() > 0 {
		statesMax = math.MaxInt // this takes minutes and several GiB
	} else if testing.Short() {
		statesMax = 5_000
	}
	for _, sc := range scenarios {
		for _, f := range append([]fault{none}, sc.faults...) {
			t.Run(sc.name+"/"+string(f), func(t *testing.T) {
				statesMax := statesMax
				if f != none && !testing.Short() {
					statesMax = math.MaxInt // the search ends at the error
				}
				switch count, trace := search(model{sc, f}, statesMax); {
				case trace == nil && count >= statesMax:
					t.Skipf("no error in the first %d states; HELENUS_SOAK=1 tries all", count)
				case (trace == nil) != (f == none):
					t.Errorf(
						"unexpected result after %d states: %s",
						count,
						cmp.Or(strings.Join(trace, "\n"), "no error"),
					)
				default:
					t.Logf("%d states\n%s", count, strings.Join(trace, "\n"))
				}
			})
		}
	}
}

// A fault is one rule left out. Its text is its name in the output.
type fault string

const (
	none         fault = "ALL RULES"
	oneReporter  fault = "1: only one replica reports"
	tooEarly     fault = "1: a record is reported before reads can see it"
	noEpoch      fault = "1: a report does not carry the epoch"
	eagerCursor  fault = "2: the cursor moves before the sink has the event"
	anyMajority  fault = "5: the read need not include the reporter"
	noRepair     fault = "5: the read does not repair"
	oldOnly      fault = "6: the read ignores the new replicas"
	noFence      fault = "7: replicas do not confirm the epoch of a read"
	lastWins     fault = "8: neither sink nor consumer rejects a late batch"
	blindWindow  fault = "9: a change is remembered though the read lacks it"
	keepWindow   fault = "9: a scan does not clear the remembered changes"
	noNoteScan   fault = "10: no scan after a gap or an import"
	noTruncScan  fault = "10: no scan after TRUNCATE"
	noLossScan   fault = "10: no scan after the loss of a majority"
	quietStream  fault = "11: a stream does not say that it has unpublished rows"
	majorityScan fault = "12: a scan reads only a majority"
)

// A scenario limits what may happen, and lists the rules that it is meant to need.
type scenario struct {
	name     string
	cells    uint8 // a bit for each cell; each is set by one write
	replicas uint8
	may      budget
	fenced   bool // the sink rejects a former publisher, and the consumer ignores versions
	once     bool // no write may have two events
	faults   []fault
}

var scenarios = []scenario{
	{name: "No failure: exactly one event for each write", cells: 3, replicas: 7, once: true,
		faults: []fault{oneReporter, anyMajority}},
	{name: "One replica, which moves", cells: 3, replicas: 1, may: budget{moves: 1},
		faults: []fault{tooEarly, noEpoch, oldOnly, quietStream}},
	{name: "A node is lost", cells: 3, replicas: 7, may: budget{losses: 1}, faults: []fault{noRepair}},
	{name: "A move and a loss, in either order", cells: 1, replicas: 7, may: budget{moves: 1, losses: 1},
		faults: []fault{oldOnly, noFence, blindWindow, quietStream}},
	{name: "Two losses, also at once", cells: 1, replicas: 7, may: budget{losses: 2}, faults: []fault{noLossScan}},
	{name: "A new publisher; the consumer compares versions", cells: 3, replicas: 7, may: budget{takeovers: 1},
		faults: []fault{eagerCursor, lastWins}},
	{name: "A new publisher; the sink fences the former one", cells: 3, replicas: 7, may: budget{takeovers: 1},
		fenced: true},
	{
		name:     "A gap or an import",
		cells:    3,
		replicas: 7,
		may:      budget{notes: 1},
		faults:   []fault{noNoteScan, majorityScan},
	},
	{name: "TRUNCATE", cells: 3, replicas: 7, may: budget{truncates: 1}, faults: []fault{noTruncScan, keepWindow}},
	{name: "A new publisher, a gap or an import, and TRUNCATE", cells: 1, replicas: 7,
		may: budget{takeovers: 1, notes: 1, truncates: 1}},
	{name: "A new publisher and a move", cells: 1, replicas: 7, may: budget{takeovers: 1, moves: 1}},
	{name: "A new publisher and a loss", cells: 1, replicas: 7, may: budget{takeovers: 1, losses: 1}},
	{name: "A gap or an import, and a move", cells: 1, replicas: 7, may: budget{notes: 1, moves: 1}},
	{name: "A replica moves", cells: 3, replicas: 7, may: budget{moves: 1}},
}

// search explores breadth first, so the first wrong state ends a shortest trace.
func search(m model, statesMax int) (count int, trace []string) {
	start := state{may: m.may, views: [epochs]version{{old: m.replicas, next: m.replicas}}, used: m.replicas}
	states := []state{start}
	parent := []int32{-1}
	seen := map[state]struct{}{start: {}}
	for i := 0; i < len(states) && len(states) < statesMax; i++ {
		if why := m.wrong(&states[i]); why != "" {
			for trace = []string{"=> " + why}; i > 0; i = int(parent[i]) {
				known := len(trace)
				m.steps(states[parent[i]], func(t state, e event) {
					if t == states[i] && len(trace) == known {
						trace = append(trace, e.String())
					}
				})
			}
			slices.Reverse(trace)
			break
		}
		m.steps(states[i], func(t state, _ event) {
			if _, ok := seen[t]; !ok {
				seen[t] = struct{}{}
				states, parent = append(states, t), append(parent, int32(i))
			}
		})
	}
	return len(states), trace
}

// The row has the cells x and y. A write may reach any replica at any time, or never: that stands for every consistency
// level, and for hints, repair and failed writes. A delete merges like a cell, so it needs no case of its own. The
// sink may take any time. Not modelled: purging, expiry, resolved times, and aborted movements.

const nodes, epochs = 5, 6

type budget struct{ moves, losses, takeovers, notes, truncates uint8 }

// version is the metadata of one epoch. Sets of nodes have a bit for each of A to E.
type version struct {
	old, next uint8 // the replicas; they differ during a movement
	term      uint8 // which publisher has the lane
}

// batch is what a publisher is working on: one reported change, or a scan.
type batch struct {
	busy, scan       bool
	reporter, change uint8 // a set of one node; a cell
	toRead, toRepair uint8
	toConfirm        uint8
	got              [nodes]uint8 // what each replica returned, plus responded
	row              uint8
}

const responded = 1 << 7

type publisher struct {
	knows  uint8 // an epoch
	window uint8 // the changes that it remembers as published
	batch
}

type state struct {
	has, log   [nodes]uint8 // the cells that reads see; those with a record after the cursor
	unapplied  [nodes]uint8 // for tooEarly: in the log, but not in the memtable
	knows      [nodes]uint8
	noted      uint8 // who has a gap or an ingestion after its cursor
	lost, used uint8
	views      [epochs]version
	epoch      uint8
	streamed   bool
	scanWanted bool
	publishers [2]publisher
	may        budget

	copy, copyTerm uint8 // the consumer's row, and the term of its version
	told, twice    uint8 // the changes that had an event; those that had two
	scanned        bool
}

type model struct {
	scenario
	fault fault
}

// An event is a line of a trace: $n stands for nodes, $c for cells, and $p for a publisher.
type event struct {
	text         string
	nodes, cells uint8
	publisher    int
}

func (e event) String() string {
	return strings.NewReplacer("$n", names(e.nodes, "ABCDE"), "$c", names(e.cells, "xy"),
		"$p", "PQ"[e.publisher:e.publisher+1]).Replace(e.text)
}

func names(set uint8, letters string) string {
	var all []string
	for i := range members(set) {
		all = append(all, letters[i:i+1])
	}
	if all == nil {
		return "nothing"
	}
	return strings.Join(all, ", ")
}

func members(set uint8) func(func(int) bool) {
	return func(yield func(int) bool) {
		for ; set != 0 && yield(bits.TrailingZeros8(set)); set &= set - 1 {
		}
	}
}

func majority(some, of uint8) bool { return 2*bits.OnesCount8(some&of) > bits.OnesCount8(of) }

func (s *state) now() version { return s.views[s.epoch] }

func (s *state) commit(v version) { s.epoch++; s.views[s.epoch] = v }

// wrong judges a state in which the feed has nothing left to do. A former publisher may still be stalled.
func (m model) wrong(s *state) string {
	if m.once && s.twice != 0 {
		return "two events for " + names(s.twice, "xy")
	}
	v, table := s.now(), uint8(0)
	if v.old != v.next || v.old&s.lost != 0 || s.scanWanted || s.publishers[v.term].busy || s.noted&v.old != 0 {
		return ""
	}
	for i := range members(v.old) {
		table |= s.has[i]
		if s.log[i]|s.unapplied[i] != 0 {
			return ""
		}
	}
	if s.copy != table {
		return "the table has " + names(table, "xy") + ", the consumer " + names(s.copy, "xy")
	} else if table&^s.told != 0 && !s.scanned {
		return "neither an event nor a scan for " + names(table&^s.told, "xy")
	}
	return ""
}

func (m model) steps(s state, emit func(state, event)) {
	m.writes(s, emit)
	m.topology(s, emit)
	for p := range int(s.now().term) + 1 {
		if s.publishers[p].busy {
			m.work(s, p, emit)
		} else {
			m.begin(s, p, emit)
		}
	}
}

func (m model) record(s *state, node int, cells uint8) {
	if m.fault != oneReporter || node == 0 {
		s.log[node] |= cells
	}
	for p := range s.publishers {
		if b := &s.publishers[p].batch; b.reporter == 1<<node && b.change&cells != 0 {
			b.reporter = 0 // this record is a later one, so the batch in progress does not move the cursor past it
		}
	}
}

func (m model) writes(s state, emit func(state, event)) {
	v := s.now()
	for i := range members((v.old | v.next) &^ s.lost) {
		me := uint8(1) << i
		for c := range members(m.cells &^ s.has[i] &^ s.unapplied[i]) {
			t, cell := s, uint8(1)<<c
			m.record(&t, i, cell)
			if m.fault == tooEarly {
				t.unapplied[i] |= cell
			} else {
				t.has[i] |= cell
			}
			emit(t, event{"$n logs $c", me, cell, 0})
			t = s
			if s.may.notes > 0 && v.old == v.next {
				t.may.notes--
				t.has[i] |= cell
				t.noted |= me
				emit(t, event{"$n imports $c", me, cell, 0})
			}
		}
		if s.unapplied[i] != 0 {
			t := s
			t.has[i], t.unapplied[i] = s.has[i]|s.unapplied[i], 0
			emit(t, event{"$n applies $c", me, s.unapplied[i], 0})
		}
		if s.may.notes > 0 && s.log[i] != 0 {
			t := s
			t.may.notes--
			t.log[i] = 0
			t.noted |= me
			emit(t, event{"$n drops its retained log", me, 0, 0})
		}
		if s.noted&me != 0 {
			t := s
			t.noted &^= me
			t.scanWanted = s.scanWanted || m.fault != noNoteScan
			emit(t, event{"the cursor of $n passes its note", me, 0, 0})
		}
	}
	if s.may.truncates > 0 {
		t := s
		t.may.truncates--
		t.commit(v)
		for i := range members(v.old | v.next) {
			t.has[i], t.knows[i] = 0, t.epoch
		}
		t.scanWanted = s.scanWanted || m.fault != noTruncScan
		emit(t, event{text: "TRUNCATE"})
	}
}

func (m model) topology(s state, emit func(state, event)) {
	v := s.now()
	if s.may.takeovers > 0 {
		t := s
		t.may.takeovers--
		t.commit(version{v.old, v.next, 1})
		t.publishers[1].knows = t.epoch
		t.scanWanted = s.scanWanted || s.publishers[0].scan
		emit(t, event{text: "Q becomes the publisher; P does not know"})
	}
	if v.old == v.next {
		spare := (s.used + 1) &^ s.used
		candidates := v.old
		if s.used == m.replicas && s.lost == 0 {
			candidates = 1 // the nodes are alike so far, so let A be the first to go
		}
		for i := range members(candidates) {
			t, me := s, uint8(1)<<i
			if s.lost&me == 0 && s.may.losses > 0 {
				t.may.losses--
				t.lost |= me
				t.has[i] = 0
				t.log[i] = 0
				t.knows[i] = 0
				t.noted = s.noted &^ me
				emit(t, event{"$n is lost", me, 0, 0})
			}
			t = s
			if s.lost&me != 0 || (s.may.moves > 0 && s.lost&v.old == 0) {
				if s.lost&me == 0 {
					t.may.moves--
				}
				t.used |= spare
				t.commit(version{v.old, v.old&^me | spare, v.term})
				t.knows[bits.TrailingZeros8(spare)] = t.epoch
				t.scanWanted = s.scanWanted || (!majority(^s.lost, v.old) && m.fault != noLossScan)
				emit(t, event{"a new node begins to take the place of $n", me, 0, 0})
			}
		}
		return
	}
	t := s
	leaving := v.old &^ v.next
	to := v.next &^ v.old
	if s.streamed {
		t.streamed = false
		t.commit(version{v.next, v.next, v.term})
		emit(t, event{"the movement ends; $n may still report, or not", leaving, 0, 0})
		return
	}
	sources, d := leaving, bits.TrailingZeros8(to)
	if leaving&s.lost != 0 {
		sources = v.old &^ s.lost
	}
	for i := range members(sources) {
		t.has[d] |= s.has[i]
		t.knows[i], t.knows[d] = s.epoch, s.epoch
		if (s.log[i] != 0 || s.noted>>i&1 != 0) && m.fault != quietStream {
			t.noted |= to
		}
	}
	t.streamed = true
	emit(t, event{"the new node streams from $n", sources, 0, 0})
}

// begin lets an idle publisher drop a duplicate, or plan a read.
func (m model) begin(s state, p int, emit func(state, event)) {
	if s.publishers[p].knows < s.epoch {
		t := s
		t.publishers[p].knows = s.epoch
		emit(t, event{"$p learns the newest metadata", 0, 0, p})
	}
	knows := s.publishers[p].knows
	v := s.views[knows]
	if int(v.term) != p {
		return
	}
	if s.scanWanted && knows == s.epoch && v.old == v.next && v.old&s.lost == 0 {
		for _, set := range m.readSets(v, v.old&^s.lost, 0, m.fault != majorityScan) {
			t := s
			t.scanWanted, t.publishers[p].batch = false, batch{busy: true, scan: true, toRead: set, toConfirm: set}
			if m.fault != keepWindow {
				t.publishers[p].window = 0
			}
			emit(t, event{"$p plans a scan of $n", set, 0, p})
		}
	}
	for i := range members(s.used &^ s.lost) {
		if s.knows[i] > knows && m.fault != noEpoch {
			continue // a report carries its sender's epoch, and the publisher catches up first
		}
		for c := range members(s.log[i]) {
			t := s
			me := uint8(1) << i
			cell := uint8(1) << c
			if s.publishers[p].window&cell != 0 {
				t.log[i] &^= cell
				emit(t, event{"$n reports $c, and $p drops it as a duplicate", me, cell, p})
				continue
			}
			if m.fault == eagerCursor {
				t.log[i] &^= cell
			}
			for _, set := range m.readSets(v, ^s.lost, me, false) {
				t.publishers[p].batch = batch{busy: true, reporter: me, change: cell, toRead: set, toConfirm: set}
				emit(t, event{"$n reports $c to $p", me, cell, p})
			}
		}
	}
}

// readSets returns the smallest sets of replicas that a read may use.
func (m model) readSets(v version, alive, reporter uint8, all bool) (sets []uint8) {
	if all {
		return []uint8{v.old}
	}
	if m.fault == oldOnly {
		v.next = v.old
	}
	reporter &= v.old | v.next
	if m.fault == anyMajority {
		reporter = 0
	}
	enough := func(set uint8) bool { return set&reporter == reporter && majority(set, v.old) && majority(set, v.next) }
	for set := range uint8(1 << nodes) {
		ok := set&^(alive&(v.old|v.next)) == 0 && enough(set)
		for i := range members(set) {
			ok = ok && !enough(set&^(1<<i))
		}
		if ok {
			sets = append(sets, set)
		}
	}
	return sets
}

// work takes one step of a batch: a replica is read or repaired, the replicas confirm, or the sink takes the event.
func (m model) work(s state, p int, emit func(state, event)) {
	b, planned := s.publishers[p].batch, s.publishers[p].knows
	current := int(s.now().term) == p
	giveUp := func(e event) {
		t := s
		t.publishers[p].batch = batch{}
		t.scanWanted = s.scanWanted || (b.scan && current)
		emit(t, e)
	}
	// A batch that cannot be confirmed ends at once. Its remaining repairs are writes, which may happen anyway.
	for i := range members(b.toConfirm) {
		if s.lost>>i&1 != 0 || (s.knows[i] > planned && m.fault != noFence) {
			giveUp(event{"$n does not confirm the read of $p", 1 << i, 0, p})
			return
		}
	}
	for i := range members(b.toRead | b.toRepair) {
		t, me := s, uint8(1)<<i
		t.knows[i] = max(s.knows[i], planned)
		u := &t.publishers[p].batch
		if b.toRead == 0 {
			t.has[i] |= b.row
			m.record(&t, i, b.row&^b.got[i])
			u.toRepair, u.got[i] = b.toRepair&^me, 0
			emit(t, event{"$p repairs $n", me, 0, p})
			continue
		}
		u.toRead = b.toRead &^ me
		u.row = b.row | s.has[i]
		u.got[i] = s.has[i] | responded
		for j := 0; j < nodes && u.toRead == 0; j++ {
			if u.got[j] != 0 && u.got[j] != u.row|responded && m.fault != noRepair {
				u.toRepair |= 1 << j
			} else {
				u.got[j] = 0
			}
		}
		emit(t, event{"$p reads $c from $n", me, s.has[i], p})
	}
	if b.toRead|b.toRepair != 0 {
		return
	}
	// All replicas confirm in one step. Epochs only grow, so each could have done so when the first did.
	if b.toConfirm != 0 {
		t := s
		t.publishers[p].toConfirm = 0
		emit(t, event{"$n confirm the read of $p", b.toConfirm, 0, p})
		return
	}
	if m.fenced && !current {
		giveUp(event{"the sink rejects $p", 0, 0, p})
		return
	}
	t := s
	if uint8(p) >= s.copyTerm || m.fenced || m.fault == lastWins {
		t.copy, t.copyTerm = b.row, uint8(p)
	}
	t.told, t.scanned = s.told|b.change, s.scanned || b.scan
	if m.once {
		t.twice |= s.told & b.change
	}
	if b.row&b.change != 0 || m.fault == blindWindow {
		t.publishers[p].window |= b.change
	}
	for i := range members(b.reporter) {
		t.log[i] &^= b.change
	}
	t.publishers[p].batch = batch{}
	emit(t, event{"the sink takes a row with $c from $p", 0, b.row, p})
}
