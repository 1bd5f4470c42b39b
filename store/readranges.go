package store

import (
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

// RangesReader returns all of a table's data in a list of ranges. It makes one pass over each SSTable, skips the gaps
// between the ranges, and bypasses the cache.
type RangesReader struct {
	ps          row.Partitions
	command     *row.Command
	partitioner token.Partitioner
	ranges      []token.Range
	done        int
	version     *version // released by Close; nil if the caller releases the version
}

// ReadRanges returns a reader of the table's data in ranges. The caller must close it. There must be at least one
// range, and the ranges must be ascending and must not wrap around the ring. To resume an earlier read, set the
// argument behind to the last partition key that the earlier read returned. That key must lie in the first range. now
// is in Unix seconds. Large rows come in pieces; see RangesReader.Whole.
func (s *Store) ReadRanges(def *schema.Table, ranges []token.Range, behind []byte, now int64) (*RangesReader, error) {
	assert.That(len(ranges) > 0, "store: ReadRanges needs at least one range")
	t := s.table(def.ID)
	if t == nil {
		return nil, errDropped(def.ID)
	}
	v := t.acquireVersion()
	if v == nil {
		return nil, errDropped(def.ID)
	}
	if err := v.checkReadable(ranges); err != nil {
		v.release()
		return nil, err
	}
	c := RangesCommand(def, ranges, now)
	if len(behind) > 0 {
		c.Start = row.KeyBound(row.Key{Prefix: s.opts.Partitioner.Prefix(behind), Bytes: behind}, false)
	}
	r := t.readRanges(c, ranges, v, v.runs)
	r.version = v
	return r, nil
}

// RangesCommand returns a command that reads all rows from the start of the first range to the end of the last range.
// ranges must be ascending.
func RangesCommand(t *schema.Table, ranges []token.Range, now int64) *row.Command {
	c := &row.Command{Table: t, Now: now, Filter: row.Filter{Slices: row.AllRows()}}
	c.Start, c.End = row.RangeBounds(token.Range{Left: ranges[0].Left, Right: ranges[len(ranges)-1].Right})
	return c
}

// readRanges reads from the memtables of a version and from some of its SSTables.
func (t *table) readRanges(c *row.Command, ranges []token.Range, v *version, files *sstable.Runs) *RangesReader {
	all := &readState{table: t, command: c, version: v, mode: Sequential, only: ranges}
	return &RangesReader{
		ps:          all.merge(c.Start, files),
		command:     c,
		partitioner: t.store.opts.Partitioner,
		ranges:      ranges,
	}
}

// Next implements row.Partitions.
func (r *RangesReader) Next() (row.Partition, error) {
	for {
		p, err := r.ps.Next()
		if err != nil {
			return nil, err
		}
		if p == nil {
			r.done = len(r.ranges)
			return nil, nil
		}
		k := p.Key()
		// Skip the ranges that end before k. The last range needs no check, because the command stops at its end.
		for r.done < len(r.ranges)-1 && r.isAfter(k, r.ranges[r.done].Right) {
			r.done++
		}
		// Partitions between the ranges must be dropped. The memtables return them but the SSTables skip them, so they
		// may lack rows and tombstones.
		if left := r.ranges[r.done].Left; left.IsMin() || r.isAfter(k, left) {
			return p, nil
		}
	}
}

func (r *RangesReader) isAfter(k row.Key, t token.Token) bool {
	if k.Prefix != t.Prefix {
		return k.Prefix > t.Prefix
	}
	return t.Less(r.partitioner.Token(k.Bytes))
}

// Whole returns the partitions with whole rows, for a table whose rows are known to fit into memory.
func (r *RangesReader) Whole() row.Partitions { return row.Collect(r, r.command, nil) }

// Done returns how many ranges have been read completely, which are those before the partition that Next returned last.
func (r *RangesReader) Done() int { return r.done }

// Close implements row.Partitions.
func (r *RangesReader) Close() error {
	err := r.ps.Close()
	if r.version != nil {
		r.version.release()
	}
	return err
}
