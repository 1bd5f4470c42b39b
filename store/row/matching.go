package row

import (
	"cmp"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// LeadColumn returns the one regular or static column by which replicas may filter rows when several replicas are read.
// It is the column of the first predicate. It returns nil if there is no such column; replicas then filter only by key
// columns, which are the same on every replica.
//
// A replica must not drop a row that would match after all responses are merged. Filtering by one column is safe: its
// newest value is on at least one replica, so if the merged row matches, that replica returns it. Filtering by two
// columns is not, because their newest values may be on different replicas. A counter cannot be the lead column,
// because its merged value may be on no single replica.
func (c *Command) LeadColumn() *schema.Column {
	if len(c.Predicates) == 0 {
		return nil
	}
	switch col := c.Predicates[0].Column; {
	case (col.Kind != schema.Regular && col.Kind != schema.Static) || col.Type.Kind == types.Counter:
		return nil
	default:
		return col
	}
}

// TestsOnReplica reports whether a replica evaluates the i-th predicate. If it is the only replica, it evaluates all of
// them. Otherwise it evaluates those on the lead column and on key columns. If the lead column is a collection, only
// its first predicate is evaluated, because each element may be newest on a different replica.
func (c *Command) TestsOnReplica(i int) bool {
	switch col := c.Predicates[i].Column; col.Kind {
	case schema.PartitionKey, schema.Clustering:
		return true
	default:
		return !c.MultiReplica || (i == 0 && c.LeadColumn() != nil) || (col == c.LeadColumn() && !col.IsComplex())
	}
}

// appendReplicaPredicates appends the predicates that a replica evaluates.
func (c *Command) appendReplicaPredicates(dst []Predicate) []Predicate {
	for i, p := range c.Predicates {
		if c.TestsOnReplica(i) {
			dst = append(dst, p)
		}
	}
	return dst
}

// RereadsRows reports whether the coordinator reads a row again by key if only some replicas return it. That is so if
// the lead column is a regular one. Otherwise the coordinator merges the responses as they are, so each must have
// everything in a matching partition that can affect the result: the static row, the rows and all deletions.
func (c *Command) RereadsRows() bool {
	lead := c.LeadColumn()
	return lead != nil && lead.Kind == schema.Regular
}

// WithoutPredicates returns a copy of c for a replica that cannot evaluate the predicates and must return all rows. If
// c has predicates, the copy has no limits either, because the limits count only matching rows.
func (c *Command) WithoutPredicates() Command {
	out := *c
	if len(c.Predicates) > 0 {
		out.Predicates, out.Limits = nil, Limits{}
	}
	return out
}

// TestedLate reports whether some predicate can be evaluated only after the responses of all replicas are merged. The
// replicas then send all rows.
func (c *Command) TestedLate() bool {
	return slices.ContainsFunc(c.Predicates, func(p Predicate) bool { return p.Op.Late() })
}

// scannedRowsMax limits the rows that a replica scans for one response. When few rows match, the replica returns early
// instead of timing out, and the coordinator asks it to continue.
const scannedRowsMax = 100_000

// predicateFilter filters a replica's partitions by the predicates that the replica evaluates (see TestsOnReplica).
//
// If one of these predicates is on a regular column, the filter yields only the matching rows and no markers. A range
// deletion that covers a row is attached to that row instead. The coordinator then reads by key the rows that only some
// replicas returned. If no predicate is on a regular column, the filter yields everything in the matching partitions,
// except the rows whose clustering does not match.
//
// When it has scanned scannedMax rows, the filter yields the current row whether or not it matches. The response can
// then end at that row, and the next request resumes after it.
type predicateFilter struct {
	ps       *purgedPartitions
	command  *Command
	test     evaluator
	own      []Predicate       // backs test.predicates
	rows     bool              // yield only matching rows, and no markers
	counter  *tombstoneCounter // the Selection's, for the data that is filtered out
	filtered int               // live rows and whole partitions that were filtered out
	scanned  int               // rows, markers and partitions scanned

	tombstonesMax, scannedMax int

	partition Partition
	peeked    peekedPartition
	open      Deletion
	none      bool // no row of the partition can match
	out       Row
	item      Unfiltered
}

func (f *predicateFilter) reset(ps *purgedPartitions, c *Command, o *SelectionOptions, counter *tombstoneCounter) {
	f.ps = ps
	f.command = c
	f.scanned = 0
	f.counter = counter
	f.filtered = 0
	f.tombstonesMax, f.scannedMax = o.TombstonesMax, cmp.Or(o.ScannedRowsMax, scannedRowsMax)
	f.own = c.appendReplicaPredicates(f.own[:0])
	f.rows = slices.ContainsFunc(f.own, func(p Predicate) bool { return p.Column.Kind == schema.Regular })
	f.test.reset(c, f.own)
}

// scanLimitReached reports whether the response must end because too many rows were scanned.
func (f *predicateFilter) scanLimitReached() bool {
	return f.command != nil && f.scanned >= f.scannedMax
}

// Next implements Partitions.
func (f *predicateFilter) Next() (Partition, error) {
	for {
		p, err := f.ps.Next()
		if p == nil || err != nil {
			return nil, err
		}
		if err := f.test.canceled(); err != nil {
			return nil, err
		}
		f.scanned++
		f.partition = p
		f.counter.gcBefore = f.ps.purger.gcBefore
		f.open = Live()
		f.none = !f.test.partition(p.Key(), p.StaticRow())
		if f.none {
			f.filtered++
		}
		f.peeked = peekedPartition{Partition: (*matchedPartition)(f), ahead: true}
		f.peeked.first, err = f.next()
		if err != nil {
			return nil, err
		}
		// Without a predicate on a regular column, a partition that matches is returned even if it has only a deletion
		// or a static row. The coordinator needs both to merge the rows of other replicas.
		some := f.peeked.first != nil || (!f.none && !f.rows && (!p.Deletion().IsLive() || p.StaticRow() != nil))
		if some || f.scanLimitReached() {
			return &f.peeked, nil
		}
	}
}

// Close implements Partitions.
func (f *predicateFilter) Close() error { return f.ps.Close() }

// next returns the next row or marker of the partition that passes the filter.
func (f *predicateFilter) next() (*Unfiltered, error) {
	for !f.none {
		u, err := f.partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if err := f.test.canceled(); err != nil {
			return nil, err
		}

		f.scanned++
		if u.Marker != nil {
			// The coordinator rereads single rows only for a predicate on a regular column. In all other cases it needs
			// the markers, or it would return rows that this replica has deleted.
			if !f.rows {
				return u, nil
			}
			f.open = u.Marker.After
			if f.command.Filter.Reversed {
				f.open = u.Marker.Before
			}
			f.counter.addMarker(u.Marker)
		} else {
			if f.test.row(u.Row) || f.scanLimitReached() {
				return f.withOpenDeletion(u), nil
			}
			if f.counter.addRow(u.Row) {
				f.filtered++
			}
		}

		if err := f.counter.count.check(f.command.Table, f.tombstonesMax); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// withOpenDeletion returns the row u with the open range deletion as its row deletion, if that is the newer one. This
// keeps the range deletion from being lost when the filter omits markers.
func (f *predicateFilter) withOpenDeletion(u *Unfiltered) *Unfiltered {
	if !f.rows || !f.open.Supersedes(u.Row.Deletion) {
		return u
	}
	f.out = *u.Row
	f.out.Deletion = f.open
	f.item = Unfiltered{Row: &f.out}
	return &f.item
}

// matchedPartition presents the predicateFilter's current partition as a Partition.
type matchedPartition predicateFilter

func (p *matchedPartition) Key() Key                   { return p.partition.Key() }
func (p *matchedPartition) Deletion() Deletion         { return p.partition.Deletion() }
func (p *matchedPartition) StaticRow() *Row            { return p.partition.StaticRow() }
func (p *matchedPartition) Next() (*Unfiltered, error) { return (*predicateFilter)(p).next() }
func (p *matchedPartition) Close() error               { return p.partition.Close() }
