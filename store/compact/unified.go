package compact

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// Unified compaction follows Cassandra's UnifiedCompactionStrategy. SSTables are assigned to levels by their density,
// which is their size divided by the fraction of the node's tokens that they span. A level is compacted when enough of
// its SSTables overlap: two if the level is configured as leveled, and more if it is tiered.
//
// The output is split into shards that cover equal fractions of the node's tokens. Denser output is split into more
// shards, which later compactions can process in parallel.

// Unified are the options of unified compaction.
type Unified struct {
	// Scaling holds scaling_parameters, one per level; the last also applies to all higher levels. A negative value
	// makes the level leveled, and any other value makes it tiered. See fanout and threshold.
	Scaling     []int
	TargetBytes float64 // target_sstable_size
	MinBytes    float64 // below this size per shard, use fewer than BaseShards
	BaseShards  int
	// Growth is sstable_growth. As data grows, 0 keeps the SSTable size constant, and 1 the number of shards.
	Growth     float64
	FlushBytes float64 // flush_size_override; 0: use the observed flush size
	TablesMax  int     // maximum overlap in one compaction; 0: no limit
	Inclusion  Inclusion
}

// Inclusion is overlap_inclusion_method. It selects which other SSTables join a set that has reached the overlap
// threshold.
type Inclusion string

// The inclusion methods.
const (
	Transitive Inclusion = "TRANSITIVE" // SSTables that overlap the set directly or indirectly
	Single     Inclusion = "SINGLE"     // SSTables that overlap the set directly
	None       Inclusion = "NONE"
)

const (
	// shardsMax bounds the number of shards, whose borders are held in memory.
	shardsMax = 1 << 22
	// An output is cut into more than smallShardsMax shards only if each gets shardBytesMin. Otherwise a table's options
	// could turn a small SSTable into tens of thousands of files.
	smallShardsMax = 16
	shardBytesMin  = 1 << 20
	// fanFactorMax keeps the products of fan factors from overflowing.
	fanFactorMax = 1 << 15
)

func defaultUnified() Unified {
	return Unified{
		Scaling:     []int{2},
		TargetBytes: 1 << 30,
		MinBytes:    100 << 20,
		BaseShards:  4,
		Growth:      0.333,
		Inclusion:   Transitive,
	}
}

func (u *Unified) parse(k, v string) (err error) {
	size := func(to *float64) error {
		n, ok := schema.ParseBytes(v)
		if !ok {
			return fmt.Errorf("invalid size %q", v)
		}
		*to = n
		return nil
	}

	switch k {
	case "scaling_parameters":
		u.Scaling = nil
		for word := range strings.SplitSeq(v, ",") {
			n, err := parseScaling(strings.TrimSpace(word))
			if err != nil {
				return err
			}
			u.Scaling = append(u.Scaling, n)
		}
	case "target_sstable_size":
		err = size(&u.TargetBytes)
	case "min_sstable_size":
		err = size(&u.MinBytes)
	case "flush_size_override":
		err = size(&u.FlushBytes)
	case "base_shard_count":
		u.BaseShards, err = parseClamped(v, 1, shardsMax)
	case "sstable_growth":
		u.Growth, err = strconv.ParseFloat(strings.TrimSuffix(v, "%"), 64)
		if strings.HasSuffix(v, "%") {
			u.Growth /= 100
		}
	case "max_sstables_to_compact":
		u.TablesMax, _ = strconv.Atoi(v) // DDL accepts any text, which then means no limit
	case "overlap_inclusion_method":
		u.Inclusion = Inclusion(strings.ToUpper(v))
	}
	return err
}

// parseScaling parses one element of scaling_parameters: Ln (leveled with the fan factor n), Tn (tiered with the fan
// factor n), N (the same as L2 and T2), or a plain integer. It returns the integer form, in which L10 is -8 and T4 is
// 2.
func parseScaling(word string) (int, error) {
	kind := word[:min(1, len(word))]
	factor := word[min(1, len(word)):]
	switch kind {
	case "N":
		return 0, nil
	case "L", "T":
		n, err := parseClamped(factor, 2, fanFactorMax)
		if kind == "L" {
			return 2 - n, err
		}
		return n - 2, err
	}
	return parseClamped(word, -fanFactorMax, fanFactorMax)
}

func (u *Unified) scaling(level int) int { return u.Scaling[min(level, len(u.Scaling)-1)] }

// fanout returns the density ratio between the next level and this one.
func (u *Unified) fanout(level int) int {
	w := u.scaling(level)
	return 2 + max(w, -w)
}

// threshold returns how many SSTables of a level must overlap before they are merged.
func (u *Unified) threshold(level int) int { return 2 + max(0, u.scaling(level)) }

// shards returns the number of shards for output of the given density. It is the base count times a power of two, so
// that the shard boundaries of less dense SSTables are a subset of the boundaries of denser SSTables.
func (u *Unified) shards(density float64) int {
	minBytes := u.MinBytes
	if u.BaseShards > smallShardsMax {
		minBytes = max(minBytes, shardBytesMin)
	}
	if n := density / minBytes; minBytes > 0 && n < float64(u.BaseShards) {
		powerOfTwo := 1 << (bits.Len(uint(max(1, n))) - 1)
		return min(powerOfTwo, u.BaseShards&-u.BaseShards)
	}
	doublings := math.Log2(density/(u.TargetBytes*float64(u.BaseShards)))*(1-u.Growth) + 0.5
	shards := u.BaseShards
	for ; doublings >= 1 && 2*shards <= shardsMax; doublings-- { // extreme options can make doublings NaN
		shards *= 2
	}
	return shards
}

// ownedRange is a token range that the node owns.
type ownedRange struct {
	first, last uint64  // token prefixes
	before      float64 // fraction of the node's tokens that precede it
	size        float64
}

// ownedRanges are the token ranges that the node owns, in token order. Their sizes are fractions of all tokens that the
// node owns, and add up to 1.
type ownedRanges []ownedRange

func ownedRangesOf(s State) ownedRanges {
	var owned []token.Range
	if s.Owned != nil {
		owned = s.Owned()
	}

	// A node that owns nothing will soon move or remove its data, so any choice will do. Use the whole ring.
	if len(owned) == 0 {
		owned = []token.Range{token.Whole()}
	}

	var all ownedRanges
	for _, r := range owned {
		for _, r := range r.Unwrap() {
			last := r.Right.Prefix
			if r.Right.IsMin() {
				last = math.MaxUint64
			}
			all = append(all, ownedRange{
				first: r.Left.Prefix,
				last:  last,
				size:  float64(last) - float64(r.Left.Prefix),
			})
		}
	}

	// Express the size of each range, and the total size of the ranges before it, as fractions of all that is owned.
	slices.SortFunc(all, func(a, b ownedRange) int { return cmp.Compare(a.first, b.first) })

	sum := 0.0
	for i := range all {
		all[i].before = sum
		sum += all[i].size
	}
	for i := range all {
		all[i].before /= sum
		all[i].size /= sum
	}
	return all
}

// within returns the fraction of the node's tokens between two prefixes.
func (r ownedRanges) within(first, last uint64) (sum float64) {
	for _, x := range r {
		if from, to := max(first, x.first), min(last, x.last); from < to {
			sum += x.size * (float64(to) - float64(from)) / (float64(x.last) - float64(x.first))
		}
	}
	return sum
}

// borders divides the node's tokens into the given number of equal shards, and returns the token prefixes at which one
// shard ends and the next begins.
func (r ownedRanges) borders(shards int) []uint64 {
	var out []uint64
	i := 0
	for n := 1; n < shards; n++ {
		at := float64(n) / float64(shards)
		for i < len(r)-1 && r[i].before+r[i].size < at {
			i++
		}
		x := r[i]
		out = append(out, x.first+uint64((float64(x.last)-float64(x.first))*min(1, (at-x.before)/x.size)))
	}
	return out
}

// gapsIn returns the prefixes within a span after which the node's tokens are interrupted.
func (r ownedRanges) gapsIn(within span) (out []uint64) {
	for i, x := range r[:len(r)-1] {
		if x.last < r[i+1].first && within.first <= x.last && x.last < within.last {
			out = append(out, x.last)
		}
	}
	return out
}

// density returns the total size of the SSTables divided by the fraction of the node's tokens that they span.
func (r ownedRanges) density(tables []Info, keys int64) float64 {
	first := uint64(math.MaxUint64)
	last := uint64(0)
	own := int64(0)
	for i := range tables {
		first, last = min(first, tables[i].First.Prefix), max(last, tables[i].Last.Prefix)
		own += tables[i].Keys
	}
	span := r.within(first, last)
	// The SSTables hold a single partition, or only tokens that the node does not own. Use their fraction of the keys
	// instead.
	if span < 1e-14 {
		span = float64(max(1, own)) / float64(max(1, keys))
	}
	return float64(bytesOf(tables)) / span
}

// unifiedLevels groups SSTables by level.
func (o *Options) unifiedLevels(tables []Info, owned ownedRanges, s State) (out [][]Info) {
	u := &o.Unified
	keys := int64(0)
	for i := range tables {
		keys += tables[i].Keys
	}
	flushed := u.FlushBytes
	if flushed == 0 {
		flushed = s.FlushBytes
	}
	// The levels are multiples of the size of a flushed SSTable. Start somewhat below that size, so that flushes of
	// varying size all land in level 0.
	base := max(1<<20, flushed) * (1 - 0.9/float64(u.fanout(0)))
	for _, t := range tables {
		density := owned.density([]Info{t}, keys)
		level := 0
		most := base * float64(u.fanout(0))
		for ; density >= most; most *= float64(u.fanout(level)) {
			level++
		}
		for len(out) <= level {
			out = append(out, nil)
		}
		out[level] = append(out[level], t)
	}
	return out
}

// sections returns the maximal sets of SSTables that all overlap each other, in token order. An SSTable that spans a
// wide range can be in several sections.
func sections(tables []Info, s State) (out [][]Info) {
	tables = sortedBy(tables, func(a, b *Info) int { return row.CompareKeys(a.First, b.First, s.Compare) })
	var active []Info
	for _, t := range tables {
		isOver := func(a Info) bool { return row.CompareKeys(a.Last, t.First, s.Compare) < 0 }
		if slices.ContainsFunc(active, isOver) {
			out = append(out, active)
			active = slices.DeleteFunc(slices.Clone(active), isOver)
		}
		active = append(active, t)
	}
	if len(active) > 0 {
		out = append(out, active)
	}
	return out
}

func intersects(a, b []Info) bool {
	return slices.ContainsFunc(a, func(t Info) bool { return has(b, t) })
}

func has(tables []Info, t Info) bool {
	return slices.ContainsFunc(tables, func(o Info) bool { return o.ID == t.ID })
}

func union(a, b []Info) []Info { return append(slices.Clone(a), without(b, a)...) }

// overlapSet is a sequence of neighboring sections in one level, whose SSTables are compacted together. tables is the
// union of the sections.
type overlapSet struct {
	level    int
	sections [][]Info
	tables   []Info
	most     int // size of the largest section
}

// overThreshold returns the sets of SSTables in a level that have reached the overlap threshold.
func (u *Unified) overThreshold(level int, tables []Info, s State) (out []overlapSet) {
	all := sections(tables, s)
	end := 0
	for i := 0; i < len(all); i++ {
		if len(all[i]) < u.threshold(level) {
			continue
		}

		from := i
		to := i + 1
		taken := all[i]
		joins := func(section []Info) bool {
			with := all[i]
			if u.Inclusion == Transitive {
				with = taken
			}
			return u.Inclusion != None && intersects(section, with)
		}
		for ; from > end && joins(all[from-1]); from-- {
			taken = union(taken, all[from-1])
		}
		for ; to < len(all) && joins(all[to]); to++ {
			taken = union(taken, all[to])
		}

		most := 0
		for _, section := range all[from:to] {
			most = max(most, len(section))
		}
		out = append(out, overlapSet{level, all[from:to], taken, most})
		i, end = to-1, to
	}
	return out
}

// choose returns the SSTables of x to compact. That is normally all of them. It returns only the oldest ones in two
// cases:
//   - If more than TablesMax SSTables overlap, it takes no more than that.
//   - If compaction has fallen far behind, it takes as many as would have ended up in one SSTable of a higher level had
//     compaction kept up. The output then has the density that this level expects.
func (u *Unified) choose(x *overlapSet) []Info {
	f := u.fanout(x.level)
	limit := x.most
	if u.TablesMax > 0 {
		limit = max(f, min(limit, u.TablesMax))
	}

	if x.most > f*u.fanout(x.level+1) {
		step, level := f, x.level+1
		for step*u.fanout(level) <= limit {
			step *= u.fanout(level)
			level++
		}
		if u.scaling(level) < 0 {
			step *= limit / step
		}
		limit = step
	}

	if limit >= x.most {
		return x.tables
	}

	oldest := slices.SortedFunc(slices.Values(x.tables), func(a, b Info) int {
		return cmp.Or(cmp.Compare(a.MaxTimestamp, b.MaxTimestamp), cmp.Compare(a.ID.String(), b.ID.String()))
	})
	count := make([]int, len(x.sections))
	for n, t := range oldest {
		for i, section := range x.sections {
			if has(section, t) {
				count[i]++
			}
			if count[i] > limit {
				return oldest[:n]
			}
		}
	}
	return oldest
}

// pickUnified picks the set with the highest overlap, preferring lower levels on ties.
func pickUnified(group []Info, s State, o Options) *Task {
	owned := ownedRangesOf(s)
	idle := idleOf(group)
	var best *overlapSet
	for level, tables := range o.unifiedLevels(idle, owned, s) {
		for _, x := range o.Unified.overThreshold(level, tables, s) {
			if best == nil || x.most > best.most {
				best = &x
			}
		}
	}
	if best == nil {
		return nil
	}
	return o.sharded("overlapping SSTables", o.Unified.choose(best), owned)
}

// sharded returns a task that merges the SSTables and splits the output into shards.
func (o *Options) sharded(reason string, tables []Info, owned ownedRanges) *Task {
	return &Task{
		Reason:  reason,
		Inputs:  ids(tables),
		Borders: owned.borders(o.Unified.shards(owned.density(tables, 0))),
	}
}
