package index

import (
	"errors"
	"math"
	"slices"

	"helenus/store/row"
	"helenus/store/sstable"
)

// findEntries returns the entries of the rows that may match the read, or nil if there are none. If it uses several of
// the choices, it returns the intersection of their entries.
//
// If tokensSuffice is set, findEntries may return commonTokens instead of whole entries.
func (cursor *Cursor) findEntries(choices Choices, tokensSuffice bool) (entryIterator, error) {
	used, err := chooseIndexes(cursor.finders(choices))
	if err != nil {
		return nil, err
	}
	cursor.index = used[0].index
	cursor.used = used
	for _, f := range used {
		cursor.from.Command.Sources.AddIndex(f.index.Declared.Name)
	}
	tokensSuffice = tokensSuffice && used[0].hasExactTerms()
	if len(used) == 1 && !tokensSuffice {
		return used[0].findEntries()
	}
	out := &intersection{cursor: cursor, lastToken: cursor.lastToken()}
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

// hasExactTerms reports whether the read asks for single terms rather than term ranges. The entries of a single term
// are already in token order, whereas the entries of a range must be sorted first.
func (f *entryFinder) hasExactTerms() bool {
	return !slices.ContainsFunc(f.spans, func(s Span) bool { return !s.Exact() })
}

// firstToken is the prefix of the token at which the read begins.
func (cursor *Cursor) firstToken() uint64 {
	if cursor.from.Command.Start.Open {
		return 0
	}
	return cursor.from.Command.Start.Key.Prefix
}

// lastToken is the prefix of the token at which the read ends.
func (cursor *Cursor) lastToken() uint64 {
	if cursor.from.Command.End.Open {
		return math.MaxUint64
	}
	return cursor.from.Command.End.Key.Prefix
}

// isPastEnd reports whether the read ends at a key, and an entry follows the last slice of that partition.
func (cursor *Cursor) isPastEnd(e Entry) bool {
	c := cursor.from.Command
	if !c.End.HasKey {
		return false
	}
	order := row.CompareKeys(e.Key, c.End.Key, cursor.set.storage.opts.Partitioner.CompareTie)
	return order > 0 || (order == 0 && isBeyond(c.Filter.Slices, e.Order))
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
	c.head, err = c.source.next()
	if c.head != nil {
		c.token = c.head.Key.Prefix
	}
	c.ended = c.head == nil && err == nil
	return err
}

// seekToken advances to the first entry whose token is at or above the given one, and returns that entry's token.
func (c *entryCursor) seekToken(least uint64) (uint64, error) {
	for !c.ended && (c.head == nil || c.token < least) {
		c.head = nil
		if c.skipper != nil {
			if next, ok := c.skipper.SkipBelow(least); ok {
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
		if entries, ok := p.(*fileEntries); ok {
			list[i].skipper = entries.skipper()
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
			first = min(first, token)
			found = true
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
	cursor    *Cursor
	lists     []entryList
	token     uint64 // lower bound for the next entry's token
	least     Entry  // lower bound for the next entry; owns its memory
	lastToken uint64 // of the read; without it, the search for a common entry could go on to the end of the ring
}

func (isect *intersection) next() (*Entry, error) {
	for {
		if found, err := isect.commonToken(); !found {
			return nil, err
		}
		for i, list := range isect.lists {
			first, err := list.seekOrder(isect.least)
			if first == nil || isect.cursor.isPastEnd(*first.head) {
				return nil, err
			}
			differs := (i > 0 && first.head.compare(isect.least) != 0) || first.token != isect.token
			isect.least.copyFrom(*first.head)
			isect.token = first.token
			if differs {
				break
			}
			if i == len(isect.lists)-1 {
				// Appending a zero byte gives the smallest order that is greater than this entry's.
				isect.least.Order = append(isect.least.Order, 0)
				return first.head, nil
			}
		}
	}
}

// commonToken advances isect.token to the next token that occurs in every list. found is false at the end.
func (isect *intersection) commonToken() (found bool, err error) {
	for i, agreed := 0, 0; agreed < len(isect.lists); i++ {
		if i == len(isect.lists) {
			i = 0
		}
		token, found, err := isect.lists[i].seekToken(isect.token)
		if !found || token > isect.lastToken {
			return false, err
		}
		agreed++
		if token != isect.token {
			isect.token, agreed = token, 1
		}
	}
	return true, nil
}

func (isect *intersection) close() (err error) {
	for _, list := range isect.lists {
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
