package memtable

import (
	"math"
	"slices"
)

// index orders the partitions of a shard by key. It is a two-level B-tree. The leaves contain no pointers, so the
// garbage collector does not scan them.
//
// The root is a flat array that has to be shifted whenever a leaf splits, which happens on about every 50th insertion.
// That is cheap enough: even with a million partitions in a shard, it moves roughly 100 bytes per insertion on average.
type index struct {
	leaves []*leaf
	firsts []uint64 // first prefix of each leaf, so that a root search touches no leaves
	count  int
}

// leafSize is the capacity of a leaf. Larger leaves make insertions shift more entries, and smaller ones make the root
// larger. leafPushed is how far push fills a leaf.
const (
	leafSize   = 128
	leafPushed = leafSize * 3 / 4
)

// leaf holds entries sorted by prefix, then by key. Prefixes are stored contiguously, so a search touches few cache
// lines.
type leaf struct {
	n        int
	prefixes [leafSize]uint64
	refs     [leafSize]ref
}

// tieFunc compares the search key with the key of the partition at r, which has the same prefix. It is negative if the
// search key sorts first.
type tieFunc func(r ref) int

// position is a place in an index, valid until the next insertion.
type position struct{ leaf, at int }

// search returns the position of the first entry at or after (prefix, key), and whether it is an exact match.
func (ind *index) search(prefix uint64, tie tieFunc) (p position, found bool) {
	i := ind.leafFor(prefix, tie)
	if i < 0 {
		return position{}, false
	}
	l := ind.leaves[i]
	next := uint64(math.MaxUint64)
	if i+1 < len(ind.firsts) {
		next = ind.firsts[i+1]
	}
	from := lowerBound(l.prefixes[:l.n], prefix, ind.firsts[i], next)
	if from < l.n && l.prefixes[from] == prefix {
		if from, found = l.searchTies(from, prefix, tie); found {
			return position{i, from}, true
		}
	}
	if from == l.n && i+1 < len(ind.leaves) {
		return position{i + 1, 0}, false
	}
	return position{i, from}, false
}

// leafFor returns the last leaf whose first entry is at or before the search key, or -1.
func (ind *index) leafFor(prefix uint64, tie tieFunc) int {
	lo, hi := 0, len(ind.firsts)
	for lo < hi {
		mid := int(uint(lo+hi) / 2)
		if first := ind.firsts[mid]; first < prefix || (first == prefix && tie(ind.leaves[mid].refs[0]) >= 0) {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo - 1
}

// searchTies searches for the key among the entries with its prefix, starting at i.
func (l *leaf) searchTies(i int, prefix uint64, tie tieFunc) (at int, found bool) {
	from, to := i, l.n
	for from < to {
		mid := int(uint(from+to) / 2)
		d := -1
		if l.prefixes[mid] == prefix {
			d = tie(l.refs[mid])
		}
		switch {
		case d == 0:
			return mid, true
		case d > 0:
			from = mid + 1
		default:
			to = mid
		}
	}
	return from, false
}

// lowerBound returns the index of the first element of the sorted slice s that is at least x. All elements lie between
// first and next.
//
// Tokens are usually uniformly distributed, so the search starts at the position that linear interpolation suggests,
// which tends to be in the right cache line. From there it takes steps of doubling size until it has passed x, and
// finishes with a binary search. The worst case is about 2 log n comparisons.
func lowerBound(s []uint64, x, first, next uint64) int {
	guess := 0
	if span := (next - first) >> 32; span > 0 {
		guess = min(int((x-first)>>32*uint64(len(s))/span), len(s)-1)
	}

	lo, hi := guess, guess // s[:lo] < x <= s[hi:]
	if s[guess] < x {
		for step := 4; ; step *= 2 {
			lo, hi = hi+1, hi+1+step
			if hi >= len(s) {
				hi = len(s)
				break
			}
			if s[hi] >= x {
				break
			}
		}
	} else {
		for step := 4; lo > 0; step *= 2 {
			hi = lo
			lo = max(lo-step, 0)
			if s[lo] < x {
				lo++
				break
			}
		}
	}

	for lo < hi {
		mid := int(uint(lo+hi) / 2)
		if s[mid] < x {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// insert adds an entry at the position that search returned.
func (ind *index) insert(p position, prefix uint64, r ref) {
	ind.count++
	if len(ind.leaves) == 0 {
		ind.leaves, ind.firsts = append(ind.leaves, new(leaf)), append(ind.firsts, prefix)
	}
	if p.at == 0 && p.leaf > 0 && ind.leaves[p.leaf-1].n < leafSize {
		// The entry belongs between two leaves. Appending it to the first avoids shifting the entries of the second.
		p = position{p.leaf - 1, ind.leaves[p.leaf-1].n}
	}
	l := ind.leaves[p.leaf]
	if l.n == leafSize {
		p = ind.split(p)
		l = ind.leaves[p.leaf]
	}
	copy(l.prefixes[p.at+1:l.n+1], l.prefixes[p.at:l.n])
	copy(l.refs[p.at+1:l.n+1], l.refs[p.at:l.n])
	l.prefixes[p.at], l.refs[p.at] = prefix, r
	if p.at == 0 {
		ind.firsts[p.leaf] = prefix
	}
	l.n++
}

// push appends an entry that sorts after all others. It leaves free space in each leaf for later insertions.
func (ind *index) push(prefix uint64, r ref) {
	last := len(ind.leaves) - 1
	if last < 0 || ind.leaves[last].n == leafPushed {
		ind.leaves, ind.firsts = append(ind.leaves, new(leaf)), append(ind.firsts, prefix)
		last++
	}
	l := ind.leaves[last]
	l.prefixes[l.n], l.refs[l.n] = prefix, r
	l.n++
	ind.count++
}

// split splits the full leaf at p and returns p's new position. When appending at the leaf's end, it starts an empty
// leaf instead of moving half of the entries.
func (ind *index) split(p position) position {
	l := ind.leaves[p.leaf]
	half := leafSize / 2
	if p.at == leafSize {
		half = leafSize
	}
	r := new(leaf)
	r.n = copy(r.prefixes[:], l.prefixes[half:])
	copy(r.refs[:], l.refs[half:])
	l.n = half
	ind.leaves = slices.Insert(ind.leaves, p.leaf+1, r)
	ind.firsts = slices.Insert(ind.firsts, p.leaf+1, r.prefixes[0])
	if p.at > half || half == leafSize {
		return position{p.leaf + 1, p.at - half}
	}
	return p
}

// next returns the position after p.
func (ind *index) next(p position) position {
	p.at++
	if p.at >= ind.leaves[p.leaf].n {
		return position{p.leaf + 1, 0}
	}
	return p
}

// end reports whether p is past the last entry.
func (ind *index) end(p position) bool {
	return p.leaf >= len(ind.leaves) || p.at >= ind.leaves[p.leaf].n
}

func (ind *index) at(p position) (uint64, ref) {
	l := ind.leaves[p.leaf]
	return l.prefixes[p.at], l.refs[p.at]
}

func (ind *index) set(p position, r ref) { ind.leaves[p.leaf].refs[p.at] = r }
