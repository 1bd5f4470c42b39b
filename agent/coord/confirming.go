package coord

import (
	"bytes"
	"cmp"
	"slices"

	"helenus/store/row"
)

// confirmedMatches implements replica filtering protection for a command with predicates.
//
// Each replica filters its own data. Suppose that a query asks for v = 1, replica A has an old row with v = 1, and
// replica B has the newer v = 2. A returns the row and B returns nothing, so a plain merge would yield a stale match.
// Any row that only some replicas returned is therefore read again by key, without predicates, which yields its newest
// version. The caller then applies the predicates again.
type confirmedMatches struct {
	merged *mergedPart
	found  *row.Candidates
	rows   bool // predicates match single rows rather than whole partitions
	part   confirmedPartition
}

// confirmMax is how many rows of a partition are read again at once.
const confirmMax = 100

func (m *mergedPart) confirmMatches(sources []row.Partitions) row.Partitions {
	c := &m.part.command
	return &confirmedMatches{merged: m, rows: c.RereadsRows(),
		found: row.MergeCandidates(c, m.read.coord.opts.Partitioner.CompareTie, m.diff, sources...)}
}

// Next implements row.Partitions.
func (c *confirmedMatches) Next() (row.Partition, error) {
	for {
		c.part.free()
		c.merged.lateDeletion = false
		p, err := c.found.Next()
		if p == nil || err != nil {
			return nil, err
		}

		c.part = confirmedPartition{matches: c, from: p, at: p}
		switch {
		case c.found.MatchesInAllSources():
			return &c.part, nil
		case !c.rows:
			// The predicate is on a static column, so a replica that does not match has left out all its rows.
			// It may have rows that no other replica returned, so all slices are read again.
			c.part.from = nil
			err = c.part.readAgain(c.merged.part.command.Filter.Slices)
		default:
			err = c.part.confirmSome(nil)
		}
		if err != nil {
			return nil, err
		}

		if c.part.again != nil {
			// The static row and the partition deletion must come from the second read too. The first read has neither
			// from the replicas that left the partition out.
			c.part.at = c.part.again
			return &c.part, nil
		}
	}
}

// Close implements row.Partitions.
func (c *confirmedMatches) Close() error {
	c.part.free()
	return c.found.Close()
}

// confirmedPartition is a partition returned by confirmedMatches.
type confirmedPartition struct {
	matches *confirmedMatches
	from    row.Partition // the rows that the replicas first returned; nil if the rest is not needed
	at      row.Partition // the source of the partition's key, deletion and static row
	again   row.Partition // reread rows, which Next returns before it continues with from
	tail    []*mergedPart // the rereads that found data, kept until their response buffers are no longer in use
}

// Key implements row.Partition.
func (p *confirmedPartition) Key() row.Key { return p.at.Key() }

// Deletion implements row.Partition.
func (p *confirmedPartition) Deletion() row.Deletion { return p.at.Deletion() }

// StaticRow implements row.Partition.
func (p *confirmedPartition) StaticRow() *row.Row { return p.at.StaticRow() }

// Close implements row.Partition.
func (p *confirmedPartition) Close() error { return nil }

// Next implements row.Partition.
func (p *confirmedPartition) Next() (*row.Unfiltered, error) {
	for {
		if p.again != nil {
			if u, err := p.again.Next(); u != nil || err != nil {
				return u, err
			}
			p.again = nil
			p.freeTail(1) // keep the first read: the partition's header may point into it
		}
		if p.from == nil {
			return nil, nil
		}
		u, err := p.from.Next()
		if u == nil || err != nil || !p.matches.rows {
			return u, err
		}
		if isConfirmed := p.matches.found.RowInAllSources() && !p.matches.merged.lateDeletion; isConfirmed {
			return u, nil
		}
		if err := p.confirmSome(u); err != nil {
			return nil, err
		}
	}
}

// confirmSome rereads the next rows of p.from by key, confirmMax rows at a time, starting with u if it is not nil. It
// stops when a reread returns data, which is then in p.again, or when no rows are left.
func (p *confirmedPartition) confirmSome(u *row.Unfiltered) (err error) {
	for p.again == nil {
		var some []row.Slice
		for len(some) < cmp.Or(p.matches.merged.read.coord.opts.RereadRows, confirmMax) {
			if u == nil {
				if u, err = p.from.Next(); err != nil {
					return err
				}
			}
			if u == nil {
				break
			}
			if u.Row != nil {
				some = append(some, row.RowSlice(p.matches.merged.part.command.Table, u.Row.Clustering))
			}
			u = nil
		}
		if len(some) == 0 {
			return nil
		}

		// The rows arrived in the order of the read, but slices must be in clustering order. Replicas would skip rows
		// otherwise.
		if p.matches.merged.part.command.Filter.Reversed {
			slices.Reverse(some)
		}
		if err := p.readAgain(some); err != nil {
			return err
		}
	}
	return nil
}

// readAgain reads some rows of the partition at the consistency level of the read.
func (p *confirmedPartition) readAgain(some []row.Slice) error {
	o, k := p.matches.merged, p.at.Key()
	c := o.part.command.WithoutPredicates()
	// k becomes the command's first key below, and the paging position applies to that key. The position of another
	// partition would skip rows of this one.
	if !c.Continues(k) || p.matches.rows {
		c.After, c.AfterValues = nil, nil
	}
	c.Keys = []row.Key{{Prefix: k.Prefix, Bytes: bytes.Clone(k.Bytes)}}
	c.Start = row.Bound{}
	c.End = row.Bound{}
	c.Filter.Slices = some
	g, err := o.read.readMore(c, o.mayWait, nil)
	if err != nil {
		return err
	}
	again := o.read.mergeResponses(g, o.mayWait)
	p.tail = append(p.tail, again)
	p.again, err = again.ps.Next()
	if err != nil {
		return err
	}

	if p.again == nil {
		// Next keeps only the first reread in tail. If that were an empty one, Next would free the reread that the
		// partition's key and static row point into.
		p.freeTail(len(p.tail) - 1)
	}
	return nil
}

func (p *confirmedPartition) free() {
	p.freeTail(0)
	p.again, p.from = nil, nil
}

func (p *confirmedPartition) freeTail(from int) {
	for _, o := range p.tail[min(from, len(p.tail)):] {
		_ = o.close(true) // its sources are in memory, so closing cannot fail
		o.part.free()
	}
	p.tail = p.tail[:min(from, len(p.tail))]
}
