package plan

import (
	"iter"
	"slices"
	"time"

	"helenus/internal/token"
)

// A cohort lists tables with the same Ring, repair times and period, as indexes into Cluster.Tables. Their pieces
// differ only in the deadlines of ranges that were never repaired, which count from the table's creation. The oldest
// table is first, so that its pieces, the leading pieces, are always the most urgent ones.
//
// Small tables are repaired together and therefore stay in one cohort. The cost of planning grows with the number of
// cohorts, not of tables.
type cohort []int

func (c *Cluster) cohorts() (out []cohort) {
	type key struct {
		ring       *Ring
		repairedAt token.TimesID
		releasedAt token.TimesID
		interval   time.Duration
		isAwaited  bool
		damaged    [16]byte // the table's ID if it has damaged ranges, which divide its pieces
	}
	index := map[key]int{}
	for i := range c.Tables {
		t := &c.Tables[i]
		k := key{t.Ring, t.RepairedAt.ID(), t.ReleasedAt.ID(), t.Interval, t.IsAwaited, [16]byte{}}
		if len(t.Damaged) > 0 {
			k.damaged = t.ID
		}
		at, known := index[k]
		if !known {
			at, index[k] = len(out), len(out)
			out = append(out, nil)
		}
		out[at] = append(out[at], i)
	}
	for _, tables := range out {
		slices.SortStableFunc(tables, func(a, b int) int { return c.Tables[a].Created.Compare(c.Tables[b].Created) })
	}
	return out
}

// leadingPieces yields the leading pieces of all cohorts. The pieces of one Set are consecutive.
func (c *Cluster) leadingPieces() iter.Seq2[Piece, cohort] {
	var rings []*Ring
	byRing := map[*Ring][]cohort{}
	for _, tables := range c.cohorts() {
		ring := c.Tables[tables[0]].Ring
		if byRing[ring] == nil {
			rings = append(rings, ring)
		}
		byRing[ring] = append(byRing[ring], tables)
	}
	return func(yield func(Piece, cohort) bool) {
		var pieces []Piece
		for _, ring := range rings {
			for _, set := range ring.Sets {
				for _, tables := range byRing[ring] {
					pieces = c.appendPieces(pieces[:0], tables[0], set)
					for _, p := range pieces {
						if !yield(p, tables) {
							return
						}
					}
				}
			}
		}
	}
}

// Pieces yields the pieces of a table, one replica set after another.
func (c *Cluster) Pieces(table int) iter.Seq[Piece] {
	return func(yield func(Piece) bool) {
		var pieces []Piece
		for _, set := range c.Tables[table].Ring.Sets {
			pieces = c.appendPieces(pieces[:0], table, set)
			for _, p := range pieces {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// appendPieces appends the pieces of a table on one replica set, in ring order.
func (c *Cluster) appendPieces(dst []Piece, table int, set *Set) []Piece {
	ranges := set.Ranges
	if damaged := c.Tables[table].Damaged; len(damaged) > 0 {
		ranges = append(token.Subtract(ranges, damaged), token.Intersection(ranges, damaged)...)
		slices.SortFunc(ranges, func(a, b token.Range) int { return a.Left.Compare(b.Left) })
	}
	t := &c.Tables[table]
	hasAllReleased := t.ReleasedAt.ID() == t.RepairedAt.ID() // the usual case, which needs no search
	for _, r := range ranges {
		for part, repaired := range t.RepairedAt.Parts(r) {
			released := repaired
			if !hasAllReleased {
				released = t.ReleasedAt.Least(part)
			}
			dst = append(dst, Piece{table, part, set, repairTime(repaired), repairTime(released)})
		}
	}
	return dst
}

// Halve halves a range repeatedly, until it has at least count parts or size estimates cannot tell them apart.
func Halve(p token.Partitioner, r token.Range, count int64) []token.Range {
	if count <= 1 {
		return []token.Range{r}
	}
	middle := p.Midpoint(r.Left, r.Right)
	if !r.Contains(middle) || middle.Prefix == r.Left.Prefix || middle.Prefix == r.Right.Prefix {
		return []token.Range{r}
	}
	each := (count + 1) / 2
	return slices.Concat(Halve(p, token.Range{Left: r.Left, Right: middle}, each),
		Halve(p, token.Range{Left: middle, Right: r.Right}, each))
}

func repairTime(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}
