package chain

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/commitlog"
)

// This file combines the base backups of a table's token ranges. The model in modelrange_test.go checks its rules.

// Slice is the part of a base backup that no newer one has replaced.
type Slice struct {
	*Base
	Ranges []token.Range // normalized, not empty, and within Base.Range
	Broken []token.Range // the part of Ranges in which the base backup and the log lack rows; see Break
}

// Coverage has the newest base backup of each token of a table.
type Coverage struct {
	Slices    []Slice       // newest first
	Uncovered []token.Range // the tokens without a base backup
}

// coverage returns the newest base backups of a table that the moment's run continues.
func (m moment) coverage(table schema.TableID) Coverage {
	var usable []*Base
	all := m.bases[table]
	for i := range slices.Backward(all) { // of two with the same position, the later manifest counts
		if b := &all[i]; b.Second < m.time && m.run.continues(b) {
			usable = append(usable, b)
		}
	}
	slices.SortStableFunc(usable, func(a, b *Base) int { return b.At.Compare(a.At) })

	c := Coverage{Uncovered: []token.Range{token.Whole()}}
	for _, b := range usable {
		ranges := c.Uncovered
		c.Uncovered = nil
		if !b.isWhole() {
			c.Uncovered = token.Subtract(ranges, []token.Range{b.Range})
			ranges = token.Intersection(ranges, []token.Range{b.Range})
		}
		if len(ranges) > 0 {
			c.Slices = append(c.Slices, Slice{b, ranges, m.broken(b, ranges)})
		}
		if len(c.Uncovered) == 0 {
			break
		}
	}
	return c
}

// continues reports whether the run has the log that follows a base backup.
func (r *run) continues(b *Base) bool { return r.holds(b.From, b.Second) && r.holds(b.At, b.Second) }

// broken returns the part of some ranges in which a base backup and the log lack rows.
func (m moment) broken(b *Base, ranges []token.Range) []token.Range {
	var all []token.Range
	for _, x := range m.breaks[b.Table] {
		if x.Second < m.time && x.At.Compare(b.At) > 0 && m.run.holds(x.At, x.Second) {
			all = append(all, x.ranges()...)
		}
	}
	if all == nil {
		return nil
	}
	return token.Intersection(ranges, all)
}

func (x Break) ranges() []token.Range {
	if x.Ranges == nil {
		return []token.Range{token.Whole()}
	}
	return x.Ranges
}

// unknown returns the ranges whose rows the base backups and the log do not give.
func (c Coverage) unknown() []token.Range {
	out := slices.Clip(c.Uncovered)
	for _, s := range c.Slices {
		out = append(out, s.Broken...)
	}
	return out
}

// Oldest returns the oldest of the base backups if they give the whole table, and nil otherwise.
func (c Coverage) Oldest() *Base {
	if len(c.unknown()) > 0 {
		return nil
	}
	return c.Slices[len(c.Slices)-1].Base
}

// Bytes returns the largest size that the table's SSTables had at any of the base backups, before encryption.
func (c Coverage) Bytes() (n int64) {
	for _, s := range c.Slices {
		n = max(n, s.bytes, s.TableBytes)
	}
	return n
}

// within returns the slices that have some of the normalized ranges, reduced to those.
func (c Coverage) within(ranges []token.Range) (out []Slice) {
	for _, s := range c.Slices {
		if s.Ranges = token.Intersection(s.Ranges, ranges); len(s.Ranges) > 0 {
			out = append(out, s)
		}
	}
	return out
}

// Start says where the replay of the log begins for one token range.
type Start struct {
	Range token.Range
	From  commitlog.Position
}

// fill sets the SSTables and the log positions of a TablePart. files is parallel to all, which must not be empty.
func (t *TablePart) fill(all []Slice, files [][]File) {
	t.From = slices.MinFunc(all, func(a, b Slice) int { return a.From.Compare(b.From) }).From
	if len(all) == 1 && all[0].isWhole() {
		t.Files = files[0]
		return
	}

	indexes := map[string]int{} // into t.Files
	for i, s := range all {
		for _, r := range s.Ranges {
			t.Starts = append(t.Starts, Start{r, s.From})
		}

		// An SSTable counts only for the ranges of its slices. A row that it has in another range may have been
		// deleted and purged before the base backup of that range, and would return.
		for _, f := range files[i] {
			if !slices.ContainsFunc(s.Ranges, f.Span.Intersects) {
				continue
			}
			at, isKnown := indexes[f.name()]
			if !isKnown {
				at = len(t.Files)
				indexes[f.name()] = at
				t.Files = append(t.Files, f)
			}
			t.Files[at].Ranges = token.Normalize(append(t.Files[at].Ranges, s.Ranges...))
		}
	}
	slices.SortFunc(t.Starts, func(a, b Start) int { return a.Range.Left.Compare(b.Range.Left) })
}

// Replays reports whether a restore needs the update of a token in Ranges at a position of the log. An update from
// before the base backup of its own range could bring back a row whose tombstone has been purged.
func (t *TablePart) Replays(at commitlog.Position, of token.Token) bool {
	if t.Starts == nil {
		return at.Compare(t.From) > 0
	}

	i, _ := slices.BinarySearchFunc(t.Starts, of, func(s Start, of token.Token) int {
		if s.Range.Right.IsMin() {
			return 1
		}
		return s.Range.Right.Compare(of)
	})
	return i < len(t.Starts) && at.Compare(t.Starts[i].From) > 0
}

// Restrict returns the part of some normalized ranges for which a restore may use the SSTable.
func (f File) Restrict(ranges []token.Range) []token.Range {
	if f.Ranges == nil {
		return ranges
	}
	return token.Intersection(ranges, f.Ranges)
}

// appendTableBoundaries appends the seconds in which a table's coverage changes in a run. Most base backups change
// nothing.
func (c *chain) appendTableBoundaries(out []int64, r *run, table schema.TableID) []int64 {
	bases := slices.DeleteFunc(slices.Clone(c.bases[table]), func(b Base) bool { return !r.continues(&b) })
	slices.SortFunc(bases, func(a, b Base) int { return a.At.Compare(b.At) })
	breaks := slices.DeleteFunc(slices.Clone(c.breaks[table]), func(x Break) bool { return !r.holds(x.At, x.Second) })
	slices.SortFunc(breaks, func(a, b Break) int { return a.At.Compare(b.At) })
	for _, x := range breaks {
		out = append(out, x.Second)
	}

	unknown := []token.Range{token.Whole()}
	for _, b := range bases {
		for len(breaks) > 0 && breaks[0].At.Compare(b.At) <= 0 {
			unknown = append(unknown, breaks[0].ranges()...)
			breaks = breaks[1:]
		}
		if slices.ContainsFunc(unknown, b.Range.Intersects) {
			out = append(out, b.Second)
			unknown = token.Subtract(unknown, []token.Range{b.Range})
		}
	}
	return out
}
