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

// open starts to read the entries that match a command. choices must be the result of t.For, and not nil. The
// caller must close f.cursor, even after an error.
func (f *rowFilter) open(t *Set, choices Choices, from Source) (err error) {
	r := &f.cursor
	r.set = t
	r.from = from
	r.firstOrder = from.Command.After
	tokensSuffice := f.ofPartitions || len(from.Command.Table.Clustering) == 0
	r.entries, err = r.findEntries(choices, tokensSuffice)
	return err
}

// loadAfterRejection reads as many more entries as take about as long as reading one row in vain. A search thus costs
// at most twice as much as the better of two plans: checking candidates until enough of them pass, and finding all
// matching rows first.
func (f *rowFilter) loadAfterRejection() error {
	if _, fast := f.cursor.entries.(*commonTokens); fast {
		return f.load(512)
	}
	return f.load(128)
}

// load reads up to n more entries.
func (f *rowFilter) load(n int) error {
	if f.cursor.entries == nil {
		f.finish()
	}
	for n = min(n, rowFilterMax-len(f.tags)); n > 0 && !f.complete(); n-- {
		e, err := f.cursor.entries.next()
		switch end := &f.cursor.from.Command.End; {
		case err != nil:
			return err
		case e == nil || (!end.Open && e.Key.Prefix > end.Key.Prefix):
			f.finish()
		case f.ofPartitions:
			f.tags = append(f.tags, tagOf(Entry{Key: e.Key}))
		default:
			f.tags = append(f.tags, tagOf(*e))
		}
	}
	return nil
}

func (f *rowFilter) finish() {
	slices.Sort(f.tags)
	if len(f.tags) == 0 {
		f.starts = []uint32{}
		return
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
}

func (f *rowFilter) slot(tag vector.Tag) uint64 { return uint64(tag-f.tags[0]) >> f.shift }

// accepts reports whether the complete filter has the row with a tag, or the row's whole partition.
func (f *rowFilter) accepts(tag vector.Tag) bool {
	whole := tag >> tagRowBits << tagRowBits
	return f.has(tag) || (whole != tag && f.has(whole))
}

func (f *rowFilter) has(tag vector.Tag) bool {
	if len(f.tags) == 0 || tag < f.tags[0] || tag > f.tags[len(f.tags)-1] {
		return false
	}
	i := f.slot(tag)
	_, found := slices.BinarySearch(f.tags[f.starts[i]:f.starts[i+1]], tag)
	return found
}
