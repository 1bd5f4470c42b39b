package compact

import (
	"cmp"
	"math"
	"slices"

	"helenus/internal/token"
	"helenus/store/sstable"
)

// A large compaction cuts its output into shards, and runs as a series of steps. A step merges inputs that overlap no
// other input, and is an ordinary compaction with its own transaction. It therefore frees its inputs, and needs no
// rules of its own for crashes or for purging tombstones. See doc.go.

// span is a range of token prefixes that includes both ends.
type span struct{ first, last uint64 }

func spanOf(t *sstable.Table) span { return span{t.FirstKey().Prefix, t.LastKey().Prefix} }

func (s span) overlaps(o span) bool { return s.first <= o.last && o.first <= s.last }

func (s span) tokens() token.Range {
	return token.Range{Left: token.Token{Prefix: max(s.first, 1) - 1}, Right: token.Token{Prefix: s.last}}
}

// cut returns the parts into which the borders divide s.
func (s span) cut(borders []uint64) (out []span) {
	for _, b := range borders {
		if s.first <= b && b < s.last {
			out = append(out, span{s.first, b})
			s.first = b + 1
		}
	}
	return append(out, s)
}

// Borders returns the token prefixes that divide the SSTables' data into shards of at most about shardBytes. It halves
// the ring repeatedly, so the shards of any two compactions are either disjoint or nested. Overlapping outputs
// therefore never form a chain around the ring, which only one large step could merge.
func Borders(tables []*sstable.Table, shardBytes int64) []uint64 {
	borders, _ := halve(tables, span{0, math.MaxUint64}, shardBytes)
	return borders
}

// JoinBorders returns the borders of both lists, in ascending order.
func JoinBorders(a, b []uint64) []uint64 {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// halve returns the borders within s, and the estimated size of the data in s.
func halve(tables []*sstable.Table, s span, shardBytes int64) (borders []uint64, bytes int64) {
	tables = slices.DeleteFunc(slices.Clone(tables), func(t *sstable.Table) bool {
		return spanOf(t).last < s.first || s.last < spanOf(t).first
	})
	bytes = sstable.EstimateBytes(tables, s.tokens())
	if s.first == s.last || bytes <= shardBytes {
		return nil, bytes
	}
	middle := s.first + (s.last-s.first)/2
	left, leftBytes := halve(tables, span{s.first, middle}, shardBytes)
	right, rightBytes := halve(tables, span{middle + 1, s.last}, shardBytes)
	// A partition cannot be cut. Without this, each one that exceeds a shard would be surrounded by an empty shard for
	// every bit of its token.
	indivisible := len(left)+len(right) == 0 && min(leftBytes, rightBytes) == 0
	if indivisible {
		return nil, bytes
	}
	return slices.Concat(left, []uint64{middle}, right), bytes
}

// connected returns the sets of SSTables that overlap directly or through others, in token order.
func connected[T any](tables []T, spanOf func(T) span) (out [][]T) {
	tables = sortedBy(tables, func(a, b *T) int { return cmp.Compare(spanOf(*a).first, spanOf(*b).first) })
	for len(tables) > 0 {
		n := 1
		for last := spanOf(tables[0]).last; n < len(tables) && spanOf(tables[n]).first <= last; n++ {
			last = max(last, spanOf(tables[n]).last)
		}
		out = append(out, tables[:n:n])
		tables = tables[n:]
	}
	return out
}

// Bytes returns the total size of the SSTables on disk.
func Bytes(tables []*sstable.Table) (n int64) {
	for _, t := range tables {
		n += t.Bytes()
	}
	return n
}

// StepBytes returns the size of the largest step that merging the inputs takes. If the inputs that overlap many others
// are first split, that is least. Otherwise it is unsplit.
func StepBytes(inputs []*sstable.Table) (least, unsplit int64) {
	for _, t := range inputs {
		least = max(least, t.Bytes())
	}
	for _, set := range connected(inputs, spanOf) {
		unsplit = max(unsplit, Bytes(set))
	}
	return least, unsplit
}

// NextStep chooses the inputs of the next step, up to a total of spaceBytes if possible. If too many inputs overlap, it
// returns the widest of them and the borders at which to split them. The outputs of that step are inputs of later ones.
func NextStep(inputs []*sstable.Table, spaceBytes int64) (step []*sstable.Table, splitAt []uint64) {
	if Bytes(inputs) <= spaceBytes {
		return inputs, nil
	}

	sets := connected(inputs, spanOf)
	left := spaceBytes
	for _, set := range sets {
		left -= Bytes(set)
		if left < 0 {
			break
		}
		step = append(step, set...)
	}
	if len(step) > 0 {
		return step, nil
	}
	return splitStep(sets[0], spaceBytes)
}

// splitWays is about the largest number of parts into which one step splits its inputs. A part that is still too wide
// is split again when its turn comes. Splitting at once for all steps would leave hundreds of small SSTables, whose
// overhead takes the space that the steps need.
const splitWays = 8

// splitStep returns the step that splits the widest SSTables of a connected set. They are merged at the same time, so
// that each part is one SSTable.
func splitStep(set []*sstable.Table, spaceBytes int64) (step []*sstable.Table, splitAt []uint64) {
	borders := Borders(set, max(spaceBytes/2, Bytes(set)/splitWays))
	parts := func(t *sstable.Table) int { return len(spanOf(t).cut(borders)) }

	widestFirst := slices.SortedStableFunc(slices.Values(set), func(a, b *sstable.Table) int {
		return cmp.Compare(parts(b), parts(a))
	})
	for _, t := range widestFirst {
		spaceBytes -= t.Bytes()
		if parts(t) == 1 || (len(step) > 0 && spaceBytes < 0) {
			break
		}
		step = append(step, t)
	}

	if len(step) == 0 { // no input crosses a border, as with huge partitions
		return set, nil
	}
	return step, borders
}
