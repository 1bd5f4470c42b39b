package matview

import (
	"bytes"
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"
)

// This file model-checks the protocol of doc.go. The model has one base row on three replicas, with
// updates of the view's key column, updates of another column, and deletes. An update may arrive long after its
// timestamp, and the base table may purge tombstones, which the view never does. Whenever the replicas agree and no
// view update is pending, the view must have exactly the row that the base row implies.

// cells holds the write times of a row's parts, with 0 for absent. The key column's value for a time is in plan.values;
// the other column's value is the time itself. gone is a tombstone of the other column.
type cells struct{ key, other, gone, deletion uint8 }

// merge returns the row after an update. The latest time wins for each cell.
func (c cells) merge(u cells) cells {
	return cells{max(c.key, u.key), max(c.other, u.other), max(c.gone, u.gone), max(c.deletion, u.deletion)}
}

// purged returns the row without its tombstones and the data that they cover.
func (c cells) purged() (out cells) {
	if c.key > c.deletion {
		out.key = c.key
	}
	if c.other > max(c.gone, c.deletion) {
		out.other = c.other
	}
	return out
}

func (c cells) bytes() []byte { return []byte{c.key, c.other, c.gone, c.deletion} }

// record is what a replica retains until the view is updated: the update and the previous row.
type record struct {
	met, update cells
	by          uint8 // statement number, from 1; 0 for a repair
}

// viewRow is the view's row for one key value. The marker decides whether it exists. value and other are the value and
// time of the other column.
type viewRow struct{ marker, other, value, gone, deletion uint8 }

// live and dead return the markers for a time. The greater marker wins.
func live(time uint8) uint8 { return 2 * time }
func dead(time uint8) uint8 { return 2*time + 1 }

type moment struct {
	replicas [3]cells
	records  [3][4]record
	view     [3]viewRow // by value
	sent     [3]uint8   // by replica: the statements received from coordinators
	success  uint8      // statements that have succeeded
	settled  bool       // a repair has ended at plan.repaired
}

// plan is a sequence of statements with times 1, 2, and so on.
type plan struct {
	name    string
	updates []cells
	values  string // what each time wrote into the key column: a, b, c, or - for null
	// repaired is the time up to which the table may purge tombstones, or 0 for none.
	repaired uint8
	// tied is a time that shares the previous one's timestamp and wins by value.
	tied uint8
}

// rule selects a variation of the protocol.
type rule struct {
	together  bool // records accumulate, and one statement sends several to the view
	forget    bool // records are dropped when the statement succeeds, even if unread
	deleteRow bool // the old view row is deleted instead of getting a dead marker
	changed   bool // a row that moves to another key gets only the cells that the statement wrote
	byCell    bool // the view merges rows cell by cell, regardless of markers
	// a new view row deletes data older than the repair, and rewrites its old values with later times
	promote  bool
	byWinner bool // a dead marker has the timestamp of the write that replaced the value
	// the updates of a group are merged first, so a value that loses within the group gets no dead marker
	mergeGroup bool
}

type search struct {
	plan
	rule
	seen   map[moment]int32
	list   []moment
	parent []int32
	how    []string
}

func (x *search) value(time uint8) int {
	if time == 0 {
		return -1
	}
	return strings.IndexByte("abc", x.values[time-1])
}

// row returns the value of the key column, if it has one.
func (x *search) row(c cells) int {
	if c.key <= c.deletion {
		return -1
	}
	return x.value(c.key)
}

// timestamp returns the write timestamp for a time of the key column.
func (x *search) timestamp(time uint8) uint8 {
	if time == x.tied {
		return time - 1
	}
	return time
}

// write merges a version into a row of the view: the newer marker wins with all its cells.
func (x *search) write(row *viewRow, u viewRow) {
	switch {
	case x.byCell || u.marker == row.marker:
		if u.other > row.other || (u.other == row.other && u.value > row.value) {
			row.other, row.value = u.other, u.value
		}
		row.marker = max(row.marker, u.marker)
		row.gone = max(row.gone, u.gone)
		row.deletion = max(row.deletion, u.deletion)
	case u.marker > row.marker:
		*row = u
	}
}

// tell applies the view updates that follow from some records.
func (x *search) tell(s *moment, told []record) {
	var met, written cells
	for _, r := range told {
		met, written = met.merge(r.met), written.merge(r.update)
	}
	now := met.merge(written)
	at := x.row(now)
	if at >= 0 {
		u := viewRow{live(x.timestamp(now.key)), now.other, now.other, now.gone, now.deletion}
		if x.changed {
			u.other, u.value = written.other, written.other
		}
		if x.promote && s.settled && x.row(met) != at && now.key > x.repaired {
			u.deletion = max(u.deletion, x.repaired)
			if now.purged().other != 0 {
				u.other = max(u.other, x.repaired+1)
			}
		}
		x.write(&s.view[at], u)
	}
	for _, r := range told {
		for _, old := range []uint8{r.met.key, r.update.key} {
			switch was := x.value(old); {
			case was < 0 || was == at:
			case x.deleteRow:
				x.write(&s.view[was], viewRow{deletion: old})
			case x.byWinner:
				x.write(&s.view[was], viewRow{marker: dead(max(x.timestamp(now.key), now.deletion))})
			default:
				x.write(&s.view[was], viewRow{marker: dead(x.timestamp(old))})
			}
		}
	}
}

// quiet reports whether all replicas agree and no view update is pending.
func (s *moment) quiet() bool {
	return s.replicas[0] == s.replicas[1] && s.replicas[1] == s.replicas[2] && s.records == [3][4]record{}
}

// wrong compares the view with the table in a quiescent state.
func (x *search) wrong(s *moment) bool {
	if !s.quiet() {
		return false
	}
	c := s.replicas[0]
	for i, row := range s.view {
		there := row.marker == live(row.marker/2) && row.marker > live(row.deletion)
		if row.other <= max(row.gone, row.deletion) {
			row.value = 0
		}
		if there != (i == x.row(c)) || (there && row.value != c.purged().other) {
			return true
		}
	}
	return false
}

// unmarked reports whether a replica has taken a statement with a stale key, and left it to others to write the dead
// marker. The view would show a row that the table has lost at QUORUM, and keep it if those others are destroyed.
func (x *search) unmarked(s *moment) bool {
	if x.together || x.deleteRow {
		return false
	}
	for r, c := range s.replicas {
		for i, u := range x.updates {
			was := x.value(u.key)
			isStale := s.sent[r]&(2<<i) != 0 && was >= 0 && was != x.row(c)
			if isStale && s.view[was].marker < dead(x.timestamp(u.key)) {
				return true
			}
		}
	}
	return false
}

// purge drops the table's tombstones after a repair. Writes that they would have covered are not allowed afterwards,
// because even the base table is nondeterministic then.
func (x *search) purge(s moment, emit func(t moment, what string)) {
	c := s.replicas[0]
	if x.repaired == 0 || !s.quiet() || max(c.gone, c.deletion) > x.repaired {
		return
	}
	everywhere := s.sent[0] & s.sent[1] & s.sent[2]
	for i, u := range x.updates {
		if everywhere&(2<<i) == 0 && u.purged() != u.merge(cells{gone: c.gone, deletion: c.deletion}).purged() {
			return
		}
	}
	s.replicas, s.settled = [3]cells{c.purged(), c.purged(), c.purged()}, true
	emit(s, "a repair ends, and the table purges its tombstones")
}

// take applies an update on a replica and records it.
func (x *search) take(s *moment, r int, u cells, by uint8) bool {
	met, records := s.replicas[r], &s.records[r]
	i := slices.Index(records[:], record{})
	if i < 0 || (by == 0 && met.merge(u) == met) {
		return false
	}
	s.replicas[r] = met.merge(u)
	if !x.together {
		x.tell(s, []record{{met, u, by}})
		return true
	}
	records[i] = (record{met, u, by})
	if x.forget && s.success&(1<<by) != 0 {
		records[i] = record{}
	}
	tidy(records)
	return true
}

// takeGroups emits the states in which a replica has applied several statements with one read.
func (x *search) takeGroups(s moment, r int, emit func(t moment, what string)) {
	if x.together {
		return
	}
	for group := uint8(2); group < 2<<len(x.updates); group += 2 {
		if group&s.sent[r] != 0 || bits.OnesCount8(group) < 2 {
			continue
		}

		var told []record
		var written cells
		for i, u := range x.updates {
			if group&(2<<i) != 0 {
				told = append(told, record{met: s.replicas[r], update: u})
				written = written.merge(u)
			}
		}
		if x.mergeGroup {
			told = []record{{met: s.replicas[r], update: written}}
		}

		t := s
		t.replicas[r] = t.replicas[r].merge(written)
		t.sent[r] |= group
		x.tell(&t, told)
		emit(t, fmt.Sprintf("%c takes the statements %03b as a group", 'A'+r, group>>1))
	}
}

// tidy sorts records, so that equivalent states compare equal.
func tidy(records *[4]record) {
	slices.SortFunc(records[:], record.compare)
}

// order sorts the replicas, which are interchangeable.
func (s *moment) order() {
	less := func(a, b int) bool {
		x, y := append(s.replicas[a].bytes(), s.sent[a]), append(s.replicas[b].bytes(), s.sent[b])
		if c := bytes.Compare(x, y); c != 0 {
			return c < 0
		}
		for i := range s.records[a] {
			p, q := s.records[a][i], s.records[b][i]
			if c := p.compare(q); c != 0 {
				return c < 0
			}
		}
		return false
	}
	swap := func(a, b int) {
		if less(b, a) {
			s.sent[a], s.sent[b] = s.sent[b], s.sent[a]
			s.replicas[a], s.replicas[b] = s.replicas[b], s.replicas[a]
			s.records[a], s.records[b] = s.records[b], s.records[a]
		}
	}
	swap(0, 1)
	swap(1, 2)
	swap(0, 1)
}

func (a record) compare(b record) int {
	return cmp.Or(cmp.Compare(b.by, a.by), bytes.Compare(b.met.bytes(), a.met.bytes()),
		bytes.Compare(b.update.bytes(), a.update.bytes()))
}

// steps emits the possible next states.
func (x *search) steps(s moment, emit func(t moment, what string)) {
	x.purge(s, emit)
	for i, u := range x.updates {
		by := uint8(i + 1)
		for r := range s.replicas {
			if t := s; t.sent[r]&(1<<by) == 0 && x.take(&t, r, u, by) {
				t.sent[r] |= 1 << by
				emit(t, fmt.Sprintf("%c takes statement %d", 'A'+r, by))
			}
		}
		x.succeed(s, by, emit)
	}
	for r := range s.replicas {
		x.takeGroups(s, r, emit)
		for i, rec := range s.records[r] {
			if rec == (record{}) {
				continue
			}
			t := s
			t.records[r][i] = record{}
			tidy(&t.records[r])
			x.tell(&t, []record{rec})
			emit(t, fmt.Sprintf("%c tells the view of its record of %d", 'A'+r, rec.by))
		}
		for o := range s.replicas {
			if t := s; o != r && x.take(&t, o, s.replicas[r], 0) {
				emit(t, fmt.Sprintf("%c repairs %c", 'A'+r, 'A'+o))
			}
		}
	}
}

// succeed lets a coordinator update the view from the records of two replicas.
func (x *search) succeed(s moment, by uint8, emit func(t moment, what string)) {
	if s.success&(1<<by) != 0 {
		return
	}
	find := func(r int) int {
		return slices.IndexFunc(s.records[r][:], func(rec record) bool { return rec.by == by })
	}
	for _, pair := range [][2]int{{0, 1}, {0, 2}, {1, 2}} {
		t := s
		var told []record
		for _, r := range pair {
			if i := find(r); i >= 0 {
				told = append(told, s.records[r][i])
				t.records[r][i] = record{}
			}
		}
		if len(told) < 2 {
			continue
		}
		t.success |= 1 << by
		if x.forget {
			for r := range t.records {
				if i := find(r); i >= 0 {
					t.records[r][i] = record{}
				}
			}
		}
		for r := range t.records {
			tidy(&t.records[r])
		}
		x.tell(&t, told)
		emit(t, fmt.Sprintf("statement %d succeeds by %c and %c", by, 'A'+pair[0], 'A'+pair[1]))
	}
}

// run searches breadth-first, so the first violation has a shortest trace.
func (x *search) run() (story []string) {
	x.seen = map[moment]int32{{}: 0}
	x.list = []moment{{}}
	x.parent = []int32{-1}
	x.how = []string{""}
	for i := 0; i < len(x.list); i++ {
		if x.wrong(&x.list[i]) || x.unmarked(&x.list[i]) {
			for at := int32(i); at > 0; at = x.parent[at] {
				story = append(story, x.how[at])
			}
			slices.Reverse(story)
			return append(story, fmt.Sprintf("%+v", x.list[i].replicas[0]), fmt.Sprintf("%+v", x.list[i].view))
		}
		x.steps(x.list[i], func(t moment, what string) {
			t.order()
			if _, ok := x.seen[t]; !ok {
				x.seen[t] = int32(len(x.list))
				x.list = append(x.list, t)
				x.parent = append(x.parent, int32(i))
				x.how = append(x.how, what)
			}
		})
	}
	return nil
}

var (
	twoValues = plan{name: "two values", updates: []cells{{key: 1}, {key: 2}}, values: "ab"}
	returns   = plan{name: "a value returns", updates: []cells{{key: 1, other: 1}, {key: 2}, {key: 3}}, values: "aba"}
	another   = plan{name: "another column", updates: []cells{{key: 1}, {key: 2}, {other: 3}}, values: "ab-"}
	deleted   = plan{name: "a delete", updates: []cells{{key: 1, other: 1}, {deletion: 2}, {key: 3}}, values: "a-a",
		repaired: 2}
	null   = plan{name: "null", updates: []cells{{key: 1, other: 1}, {key: 2}, {key: 3}}, values: "a-b"}
	purged = plan{name: "a value is deleted elsewhere",
		updates: []cells{{key: 1, other: 1}, {key: 2, gone: 2}, {key: 3}}, values: "aba", repaired: 2}
	history = plan{name: "old timestamps", updates: []cells{{other: 1}, {other: 2}, {key: 3}}, values: "--a",
		repaired: 2}
	tied = plan{name: "equal timestamps", updates: []cells{{key: 1, other: 1}, {key: 2}, {key: 3}}, values: "bab",
		tied: 3}
)

// TestProtocol tries every order of events.
func TestProtocol(t *testing.T) {
	for _, x := range []*search{{plan: twoValues}, {plan: returns}, {plan: another}, {plan: deleted}, {plan: null},
		{plan: purged}, {plan: history}, {plan: tied}, {plan: twoValues, rule: rule{together: true}},
	} {
		story := x.run()
		t.Logf("%s: %d moments", x.name, len(x.list))
		if story != nil {
			t.Errorf("%s: the view is wrong:\n    %s", x.name, strings.Join(story, "\n    "))
		}
	}
}

// TestEveryRuleIsNeeded disables one rule at a time and checks that the model then finds an inconsistent view.
func TestEveryRuleIsNeeded(t *testing.T) {
	for _, x := range []*search{
		{plan: twoValues, rule: rule{together: true, forget: true}},
		{plan: returns, rule: rule{byCell: true, deleteRow: true}},
		{plan: purged, rule: rule{byCell: true}},
		{plan: deleted, rule: rule{byCell: true}},
		{plan: history, rule: rule{byCell: true, promote: true}},
		{plan: tied, rule: rule{byWinner: true}},
		{plan: returns, rule: rule{changed: true}},
		{plan: twoValues, rule: rule{mergeGroup: true}},
	} {
		story := x.run()
		if story == nil {
			t.Errorf("%s: the view is right although %+v", x.name, x.rule)
		}
		t.Logf("%+v\n    %s", x.rule, strings.Join(story, "\n    "))
	}
}
