package index

import (
	"bytes"
	"errors"
	"slices"

	"helenus/store/row"
)

// sortedEntries returns the entries of term ranges in token order. It buffers at most BufferedEntriesMax entries at a
// time, and rereads the terms to get the next batch.
type sortedEntries struct {
	entriesOnly
	x      *Index
	spans  []Span
	from   []entrySource
	filter row.Filter // selects the entries that have not been returned yet

	arena     row.Arena
	rows      []row.Clustering // sorted, except for those that were just added
	next      int
	truncated bool // there are entries after the last one in rows
	out       row.Row
	u         row.Unfiltered
}

// collect reads the next batch of entries. It goes through the matching entries of all sources, skips those that
// c.filter excludes, and keeps the BufferedEntriesMax entries with the lowest tokens.
func (c *sortedEntries) collect() error {
	c.arena, c.rows, c.next, c.truncated = row.Arena{}, c.rows[:0], 0, false
	for _, from := range c.from {
		for i := range c.spans {
			if err := c.collectSpan(from, &c.spans[i]); err != nil {
				return err
			}
		}
	}
	c.sort()
	return nil
}

func (c *sortedEntries) collectSpan(from entrySource, s *Span) error {
	start, end := row.Bound{Open: true}, row.Bound{Open: true}
	if s.From != nil {
		start = row.KeyBound(Key(s.From), true)
	}
	if s.To != nil {
		end = row.KeyBound(Key(s.To), true)
	}
	ps := from.scan(start, end, &c.filter)
	for {
		p, err := ps.Next()
		if err == nil && p != nil {
			err = c.collectTerm(p)
		}
		if p == nil || err != nil {
			return errors.Join(err, ps.Close())
		}
	}
}

func (c *sortedEntries) collectTerm(p row.Partition) error {
	for {
		u, err := p.Next()
		if u == nil || err != nil {
			return err
		}
		if u.Row == nil || len(u.Row.Clustering.Order) == 0 {
			continue
		}
		at := u.Row.Clustering
		if c.truncated && bytes.Compare(at.Order, c.rows[BufferedEntriesMax-1].Order) >= 0 {
			return nil // the rest of this term sorts after the buffer, too
		}
		c.rows = append(c.rows, row.Clustering{Order: c.arena.Bytes(at.Order), Values: c.arena.Bytes(at.Values)})
		if len(c.rows) == 2*BufferedEntriesMax {
			c.sort()
		}
	}
}

// sort sorts the entries, removes duplicates and keeps the first BufferedEntriesMax.
func (c *sortedEntries) sort() {
	slices.SortFunc(c.rows, func(a, b row.Clustering) int { return bytes.Compare(a.Order, b.Order) })
	c.rows = slices.CompactFunc(c.rows, func(a, b row.Clustering) bool { return bytes.Equal(a.Order, b.Order) })
	if len(c.rows) <= BufferedEntriesMax {
		return
	}
	c.truncated = true
	kept := row.Arena{}
	for i := range c.rows[:BufferedEntriesMax] {
		r := &c.rows[i]
		r.Order, r.Values = kept.Bytes(r.Order), kept.Bytes(r.Values)
	}
	clear(c.rows[BufferedEntriesMax:])
	c.rows, c.arena = c.rows[:BufferedEntriesMax], kept
}

// Close implements row.Partition.
func (c *sortedEntries) Close() error { return nil }

// Next implements row.Partition.
func (c *sortedEntries) Next() (*row.Unfiltered, error) {
	if c.next == len(c.rows) {
		if !c.truncated {
			return nil, nil
		}
		last := bytes.Clone(c.rows[len(c.rows)-1].Order)
		c.filter.Slices = row.SlicesAfter(nil, c.filter.Slices, last, false)
		if err := c.collect(); err != nil || len(c.rows) == 0 {
			return nil, err
		}
	}
	c.out = row.Row{
		Clustering: c.rows[c.next],
		Deletion:   row.Live(),
		Liveness:   row.Liveness{Timestamp: 1, LocalTime: row.NoDeletionTime},
	}
	c.next++
	c.u = row.Unfiltered{Row: &c.out}
	return &c.u, nil
}
