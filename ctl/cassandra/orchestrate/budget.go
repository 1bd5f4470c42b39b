package orchestrate

import (
	"cmp"
	"slices"
	"time"

	"helenus/agent/repair/plan"
	"helenus/internal/token"
)

// A repair in Cassandra cannot stop halfway and keep what it has done, so its size must be chosen in advance. Each
// table has a budget, the most bytes per replica that one of its sessions may cover. It starts at budgetFirst, and
// adapts between budgetMin and budgetMax to how long sessions take.
const (
	budgetFirst = 4 << 30
	budgetMin   = 1 << 20
	budgetMax   = 64 << 30
	// subrangeTimeout ends the repair of one subrange. Its session is then retried at half the size.
	subrangeTimeout = 30 * time.Minute
)

func (re *repairer) budget(table [16]byte) int64 { return cmp.Or(re.budgets[table], budgetFirst) }

// bytes estimates the size of some tables in some ranges on one replica.
func (rs *repairScope) bytes(tables [][16]byte, ranges ...token.Range) (sum int64) {
	share := 0.0
	for _, r := range ranges {
		share += rs.partitioner.Share(r.Left, r.Right)
	}
	for _, id := range tables {
		sum += int64(float64(rs.sizes[id]) * share)
	}
	return sum
}

// fitBudget reduces a session to the start of its first range and table, and as many of the others as fit.
func (re *repairer) fitBudget(s *plan.Session) {
	tables := slices.Clone(s.Tables[:1])
	limit := re.budget(s.Tables[0])
	first := s.Ranges[0]
	for re.bytes(tables, first) > limit {
		middle := re.partitioner.Midpoint(first.Left, first.Right)
		if middle == first.Left || middle == first.Right {
			break
		}
		first.Right = middle
	}
	ranges, total := []token.Range{first}, re.bytes(tables, first)
	for _, r := range s.Ranges[1:] {
		if more := re.bytes(tables, r); total+more <= limit {
			ranges = append(ranges, r)
			total += more
		}
	}
	for _, id := range s.Tables[1:] {
		if more := re.bytes([][16]byte{id}, ranges...); total+more <= min(limit, re.budget(id)) {
			tables = append(tables, id)
			total += more
		}
	}
	s.Tables = tables
	s.Ranges = token.Normalize(ranges)
}

// adaptBudgets adjusts the budget of each table of a session that has ended. It doubles a budget if the session was
// quick and used most of it, and halves it if the session timed out.
func (re *repairer) adaptBudgets(end event) {
	bytes := re.bytes(end.session.Tables, end.session.Ranges...)
	wasQuick := end.outcome == plan.Done && end.took < subrangeTimeout/4
	for _, id := range end.session.Tables {
		switch budget := re.budget(id); {
		case wasQuick && bytes > budget/2:
			re.budgets[id] = min(2*budget, budgetMax)
		case end.outcome == plan.TimedOut:
			re.budgets[id] = max(min(budget, bytes)/2, budgetMin)
		}
	}
}
