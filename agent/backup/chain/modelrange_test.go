package chain_test

// This part of the model has one table of one node, whose base backups each cover one or both of two token ranges.
// theNewRow is in the first range, and theRow and theDelete are in the second. An SSTable can span both. T is always
// the present, and every write is archived at once unless there is a gap.

const (
	untrimmed      violation = "an SSTable counts for all ranges, and not only for those for which it was captured"
	oldestPosition violation = "all ranges replay the log from the oldest base backup"
	newestPosition violation = "all ranges replay the log from the newest base backup"
	rangeBeforeGap violation = "a range counts although its base backup is from before a gap"
	oneRangeCovers violation = "a base backup of one range is enough"
	pruneByTable   violation = "pruning keeps only the newest base backup of a table, whatever its range"
)

// rangeScene has a limit on the base backups. The chain starts without any.
type rangeScene struct{ bases uint8 }

var rangesScene = rangeScene{bases: 4}

func (rangeScene) String() string { return "Base backups by token range" }

// modelRanges has the writes of each range.
var modelRanges = [...]rowSet{theNewRow, theRow | theDelete}

type rangeBase struct {
	ranges rowSet // zero once it is pruned
	files  fileSet
	from   uint8
}

type rangeState struct {
	memtable, written rowSet
	files             fileSet
	log               [3]rowSet
	end, flushed      uint8

	bases    [4]rangeBase // oldest first
	captures uint8
	// The bucket lacks the log up to gapEnd because of a gap, and up to pruned because of pruning.
	gapEnd, pruned uint8
	wasCovered     bool // since the last gap
}

type rangeModel struct {
	rangeScene
	violation violation
}

func (c rangeScene) explore(v violation) ([]string, int) {
	m := rangeModel{c, v}
	return exploreStates(rangeState{}, func(s rangeState, emit successor[rangeState]) {
		step := func(next rangeState, text string, rows rowSet) {
			_, covered := m.restore(&next)
			next.wasCovered = next.wasCovered || covered
			emit(next, modelStep{text: text, rows: rows})
		}
		m.store(s, step)
		m.backUp(s, step)
	}, m.wrong)
}

func (m *rangeModel) store(s rangeState, step func(rangeState, string, rowSet)) {
	for _, w := range []rowSet{theRow, theDelete, theNewRow} {
		if s.written&w != 0 {
			continue
		}
		next := s
		next.memtable |= w
		next.written |= w
		next.log[s.end] = w
		next.end++
		step(next, "$r is written", w)

		next.gapEnd = next.end
		next.wasCovered = false
		step(next, "$r is written, and the commit log drops it before it is archived", w)
	}

	if s.memtable != 0 {
		next := s
		next.files = s.files.with(s.memtable)
		next.memtable = 0
		next.flushed = s.end
		step(next, "the memtable is flushed", 0)
	}
	if s.files.rows()&theDelete != 0 && s.memtable&theRow == 0 {
		next := s
		next.files = fileSet(0).with(s.files.rows().visible())
		next.written |= theRow // the node refuses a write that is older than a purged tombstone
		step(next, "a compaction purges the delete, and the row with it", 0)
	}
}

func (m *rangeModel) backUp(s rangeState, step func(rangeState, string, rowSet)) {
	for _, x := range []struct {
		ranges rowSet
		name   string
	}{
		{modelRanges[0], "the range of the new row"},
		{modelRanges[1], "the range of the row"},
		{modelRanges[0] | modelRanges[1], "both ranges"},
	} {
		if s.captures == m.bases {
			break
		}
		base := rangeBase{ranges: x.ranges, from: s.flushed}
		for content := range rowSet(8) {
			if s.files>>content&1 != 0 && content&x.ranges != 0 {
				base.files = base.files.with(content)
			}
		}
		next := s
		next.bases[s.captures] = base
		next.captures++
		step(next, "a base backup is made of "+x.name, 0)
	}

	needed := [...]int{m.newest(&s, modelRanges[0]), m.newest(&s, modelRanges[1])}
	if m.violation == pruneByTable {
		newest := max(needed[0], needed[1])
		needed = [...]int{newest, newest}
	}
	next := s
	next.pruned = s.flushed
	for i, base := range s.bases {
		if i == needed[0] || i == needed[1] {
			next.pruned = min(next.pruned, base.from)
		} else {
			next.bases[i] = rangeBase{}
		}
	}
	step(next, "the chain is pruned", 0)
}

// newest returns the index of the newest base backup of a range that the log continues, or -1; see moment.coverage.
func (m *rangeModel) newest(s *rangeState, r rowSet) int {
	for i := int(s.captures) - 1; i >= 0; i-- {
		isContinued := s.bases[i].from >= s.gapEnd || m.violation == rangeBeforeGap
		if s.bases[i].ranges&r != 0 && isContinued {
			return i
		}
	}
	return -1
}

// restore returns the rows that the chain gives, and reports whether it covers the present.
func (m *rangeModel) restore(s *rangeState) (rows rowSet, covered bool) {
	var used []rangeBase // each with the one range for which it is used
	for _, r := range modelRanges {
		if i := m.newest(s, r); i >= 0 {
			used = append(used, rangeBase{r, s.bases[i].files, s.bases[i].from})
		}
	}

	for _, base := range used {
		rows |= base.files.rows() & base.ranges
		if m.violation == untrimmed {
			rows |= base.files.rows()
		}

		from := base.from
		first, last := used[0].from, used[len(used)-1].from
		switch m.violation {
		case oldestPosition:
			from = min(first, last)
		case newestPosition:
			from = max(first, last)
		}
		for _, w := range s.log[max(from, s.gapEnd, s.pruned):s.end] {
			rows |= w & base.ranges
		}
	}
	return rows, len(used) == len(modelRanges) || (len(used) > 0 && m.violation == oneRangeCovers)
}

func (m *rangeModel) wrong(s *rangeState) string {
	has := s.memtable | s.files.rows()
	switch rows, covered := m.restore(s); {
	case !covered && s.wasCovered:
		return "the chain covered T, and now it does not"
	case !covered:
	case rows.visible()&^has.visible() != 0:
		return "the restore has a row that the node did not have at T"
	case has.visible()&^rows.visible() != 0 || has&^rows&theDelete != 0:
		return "the restore lacks a write that the node had at T"
	}
	return ""
}
