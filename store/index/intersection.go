package index

import (
	"errors"
	"math"
	"slices"

	"helenus/store/sstable"
)

const (
	// indexesPerReadMax is how many indexes one read uses.
	indexesPerReadMax = 3
	// sampleEntries is how many entries of a memtable or SSTable are read to estimate how many it has. Tokens are
	// uniformly distributed, so the token distance that the sample covers gives the number of entries per token.
	sampleEntries = 64
	// These constants are the cost model for choosing indexes. Reading one row costs as much as reading
	// entriesPerRowRead entries. Reading one entry costs as much as skipping skipsPerEntry entries in an SSTable.
	entriesPerRowRead = 16
	skipsPerEntry     = 16
)

// findEntries returns the entries of the rows that may match the read, or nil if there are none. If several indexes can
// serve the read, it returns the intersection of their entries. An index that has far more matching entries than the
// most selective one is left out, because reading and filtering the rows is cheaper than going through its entries.
//
// If tokensSuffice is set, findEntries may return commonTokens instead of whole entries.
func (r *Cursor) findEntries(tokensSuffice bool) (entryIterator, error) {
	var single []*entryFinder
	for _, x := range r.t.indexesFor(r.from.Command, indexesPerReadMax) {
		if f := r.newEntryFinder(x); f.hasExactTerms() {
			single = append(single, f)
		}
	}
	if len(single) == 0 {
		return r.newEntryFinder(r.x).findEntries()
	}
	used, err := chooseIndexes(single)
	if len(used) == 0 {
		return nil, err
	}
	r.x = used[0].x
	if len(used) == 1 && !tokensSuffice {
		return used[0].findEntries()
	}
	out := &intersection{}
	for _, f := range used {
		list, err := f.entryList()
		out.lists = append(out.lists, list)
		if err != nil {
			return nil, errors.Join(err, out.close())
		}
	}
	if tokensSuffice {
		return &commonTokens{intersection: out}, nil
	}
	return out, nil
}

// chooseIndexes returns the most selective index, followed by those that are worth intersecting with it. It returns
// none if any index has no entries, because then no row matches.
func chooseIndexes(all []*entryFinder) ([]*entryFinder, error) {
	if len(all) == 1 {
		return all, nil
	}
	var entries, work [indexesPerReadMax]float64
	lead := 0
	for i, f := range all {
		var err error
		if entries[i], work[i], err = f.estimate(); entries[i] == 0 || err != nil {
			return nil, err
		}
		if entries[i] < entries[lead] {
			lead = i
		}
	}
	used := []*entryFinder{all[lead]}
	for i, f := range all {
		if i != lead && !all[lead].x.OfPartitions() && !f.x.OfPartitions() && !f.needsDeletions() &&
			work[i] < entries[lead]*entriesPerRowRead {
			used = append(used, f)
		}
	}
	return used, nil
}

// hasExactTerms reports whether the read asks for single terms rather than term ranges. The entries of a single term
// are already in token order, whereas the entries of a range must be sorted first.
func (f *entryFinder) hasExactTerms() bool {
	return !slices.ContainsFunc(f.spans, func(s Span) bool { return !s.Exact() })
}

// estimate samples the matching entries of the index. It returns the approximate number of entries per token, and the
// cost per token of iterating over them, where reading one entry costs 1. Both are infinite if some memtable or SSTable
// has no entries, so that its rows would have to be scanned.
func (f *entryFinder) estimate() (entries, work float64, err error) {
	list, err := f.entryList()
	defer func() { err = errors.Join(err, list.close()) }()
	for i := 0; i < len(list) && err == nil; i++ {
		c := &list[i]
		if _, scans := c.source.(*rowScan); scans {
			return math.Inf(1), math.Inf(1), nil
		}
		var n int
		var last uint64
		n, last, err = c.sample()
		density := float64(n) / (float64(last-min(last, f.r.firstToken())) + 1)
		entries += density
		if c.skipper != nil {
			density /= skipsPerEntry
		}
		work += density
	}
	return entries, work, err
}

// firstToken is the prefix of the token at which the read begins.
func (r *Cursor) firstToken() uint64 {
	if r.from.Command.Start.Open {
		return 0
	}
	return r.from.Command.Start.Key.Prefix
}

// entryCursor is a position in the entries of one memtable or SSTable.
type entryCursor struct {
	source  entryIterator
	skipper sstable.Skipper // the rows of source as a Skipper, or nil if they cannot be skipped
	head    *Entry          // the current entry; nil if it has not been read
	token   uint64          // token prefix of head
	ended   bool
}

// read advances head to the next entry. At the end of the entries it leaves head nil and sets ended.
func (c *entryCursor) read() (err error) {
	if c.head, err = c.source.next(); c.head != nil {
		c.token = c.head.Key.Prefix
	}
	c.ended = c.head == nil && err == nil
	return err
}

// sample advances by about sampleEntries entries. It returns their number and the token that it reached.
func (c *entryCursor) sample() (n int, last uint64, err error) {
	for ; n < sampleEntries; n++ {
		if c.skipper != nil {
			_, passed, _ := c.skipper.SkipBelow(math.MaxUint64, sampleEntries-n)
			n += passed
		}
		if err := c.read(); err != nil || c.ended {
			return n, math.MaxUint64, err
		}
	}
	return n, c.token, nil
}

// seekToken advances to the first entry whose token is at or above the given one, and returns that entry's token.
func (c *entryCursor) seekToken(least uint64) (uint64, error) {
	for !c.ended && (c.head == nil || c.token < least) {
		c.head = nil
		if c.skipper != nil {
			if next, _, ok := c.skipper.SkipBelow(least, math.MaxInt); ok {
				return next, nil
			}
		}
		if err := c.read(); err != nil {
			return 0, err
		}
	}
	return c.token, nil
}

// entryList holds the matching entries of one index, as one cursor for each of its sources.
type entryList []entryCursor

func (f *entryFinder) entryList() (entryList, error) {
	parts, err := f.entrySources()
	list := make(entryList, len(parts))
	for i, p := range parts {
		list[i].source = p
		if term, ok := p.(*termEntries); ok {
			list[i].skipper, _ = term.rows.(sstable.Skipper)
		}
	}
	return list, err
}

// seekToken returns the smallest token in the list that is at or above the given one. found is false if there is none.
func (l entryList) seekToken(least uint64) (first uint64, found bool, err error) {
	first = math.MaxUint64
	for i := range l {
		token, err := l[i].seekToken(least)
		if err != nil {
			return 0, false, err
		}
		if !l[i].ended {
			first, found = min(first, token), true
		}
	}
	return first, found, nil
}

// seekOrder returns the cursor that has the smallest entry at or after the given one, or nil if there is no such
// entry.
func (l entryList) seekOrder(least Entry) (first *entryCursor, err error) {
	for i := range l {
		c := &l[i]
		for !c.ended && (c.head == nil || c.head.compare(least) < 0) {
			if err := c.read(); err != nil {
				return nil, err
			}
		}
		if !c.ended && (first == nil || c.head.compare(*first.head) < 0) {
			first = c
		}
	}
	return first, nil
}

func (l entryList) close() (err error) {
	for i := range l {
		err = errors.Join(err, l[i].source.close())
	}
	return err
}

// intersection returns the entries that several indexes have in common. It first seeks to a token that occurs in every
// index, which SSTables can do without decoding entries. Only then does it compare whole entries.
type intersection struct {
	lists []entryList
	token uint64 // lower bound for the next entry's token
	least Entry  // lower bound for the next entry; owns its memory
}

func (c *intersection) next() (*Entry, error) {
	for {
		if found, err := c.commonToken(); !found {
			return nil, err
		}
		for i, list := range c.lists {
			first, err := list.seekOrder(c.least)
			if first == nil {
				return nil, err
			}
			differs := (i > 0 && first.head.compare(c.least) != 0) || first.token != c.token
			c.least.copyFrom(*first.head)
			c.token = first.token
			if differs {
				break
			}
			if i == len(c.lists)-1 {
				// Appending a zero byte gives the smallest order that is greater than this entry's.
				c.least.Order = append(c.least.Order, 0)
				return first.head, nil
			}
		}
	}
}

// commonToken advances c.token to the next token that occurs in every list. found is false at the end.
func (c *intersection) commonToken() (found bool, err error) {
	for i, agreed := 0, 0; agreed < len(c.lists); i++ {
		if i == len(c.lists) {
			i = 0
		}
		token, found, err := c.lists[i].seekToken(c.token)
		if !found {
			return false, err
		}
		agreed++
		if token != c.token {
			c.token, agreed = token, 1
		}
	}
	return true, nil
}

func (c *intersection) close() (err error) {
	for _, list := range c.lists {
		err = errors.Join(err, list.close())
	}
	return err
}

// commonTokens returns an entry for each token that occurs in every list of an intersection. These entries have no key
// and no clustering, and are several times faster to get, because SSTables do not decode them.
type commonTokens struct {
	*intersection
	entry Entry
	ended bool
}

func (c *commonTokens) next() (*Entry, error) {
	if c.ended {
		return nil, nil
	}
	if found, err := c.commonToken(); !found {
		return nil, err
	}
	c.entry.Key.Prefix, c.ended = c.token, c.token == math.MaxUint64
	c.token++
	return &c.entry, nil
}
