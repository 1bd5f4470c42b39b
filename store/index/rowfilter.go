package index

import (
	"math/bits"
	"slices"

	"helenus/store/vector"
)

// rowFilterMax limits the entries in a rowFilter, at 12 bytes each.
const rowFilterMax = 1 << 20

// rowFilter is the set of rows that may satisfy the predicates of a vector search, according to their indexes. It lets
// the search reject a vector by its tag, without reading the vector or its row. It is loaded in steps, and can be used
// once it is complete.
type rowFilter struct {
	cursor Cursor
	// ofPartitions is set if the vectors belong to whole partitions, so that any matching row selects its partition.
	ofPartitions bool
	tags         []vector.Tag
	// Once the filter is complete, tags is sorted, and the tags t with slot(t) == i begin at starts[i]. Tokens are
	// uniformly distributed, so a lookup compares only a few tags.
	starts []uint32
	shift  int
}

func (f *rowFilter) complete() bool { return f.starts != nil }

// load reads up to n more entries.
func (f *rowFilter) load(n int) error {
	for n = min(n, rowFilterMax-len(f.tags)); n > 0 && f.cursor.hasNext; n-- {
		e := f.cursor.nextEntry
		if f.ofPartitions {
			e.Order = nil
		}
		f.tags = append(f.tags, tagOf(e))
		if err := f.cursor.readEntry(); err != nil {
			return err
		}
	}
	if f.cursor.hasNext || f.complete() {
		return nil
	}
	slices.Sort(f.tags)
	if len(f.tags) == 0 {
		f.starts = []uint32{}
		return nil
	}
	last := f.tags[len(f.tags)-1]
	f.shift = bits.Len64(uint64(last-f.tags[0]) / uint64(len(f.tags)))
	f.starts = make([]uint32, 0, f.slot(last)+2)
	for i, tag := range f.tags {
		for uint64(len(f.starts)) <= f.slot(tag) {
			f.starts = append(f.starts, uint32(i))
		}
	}
	f.starts = append(f.starts, uint32(len(f.tags)))
	return nil
}

func (f *rowFilter) slot(tag vector.Tag) uint64 { return uint64(tag-f.tags[0]) >> f.shift }

// accepts reports whether the complete filter has the row with a tag, or the row's whole partition.
func (f *rowFilter) accepts(tag vector.Tag) bool {
	whole := tag >> tagRowBits << tagRowBits
	return f.has(tag) || whole != tag && f.has(whole)
}

func (f *rowFilter) has(tag vector.Tag) bool {
	if len(f.tags) == 0 || tag < f.tags[0] || tag > f.tags[len(f.tags)-1] {
		return false
	}
	i := f.slot(tag)
	_, found := slices.BinarySearch(f.tags[f.starts[i]:f.starts[i+1]], tag)
	return found
}
