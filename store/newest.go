package store

import (
	"math"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// A read of a single row can skip old SSTables, as in Cassandra. SSTables are visited in descending order of their
// newest timestamp. Once all requested columns have been found with timestamps newer than anything in the next SSTable,
// the remaining ones cannot change the result. Any read by key also skips the SSTables that are older than a deletion
// of its partition.

// peekedPartition is a partition from one source whose first row has been read already.
type peekedPartition struct {
	row.Partition
	first *row.Unfiltered
	held  bool // first has not been returned yet
}

// Next implements row.Partition.
func (p *peekedPartition) Next() (*row.Unfiltered, error) {
	if p.held {
		p.held = false
		return p.first, nil
	}
	return p.Partition.Next()
}

// MaxTimestamp implements row.Seeker.
func (p *peekedPartition) MaxTimestamp() int64 { return row.MaxTimestampOf(p.Partition) }

// SeekTo implements row.Seeker. A merge has taken the first row before it seeks.
func (p *peekedPartition) SeekTo(order []byte) (row.Deletion, error) {
	return p.Partition.(row.Seeker).SeekTo(order)
}

// peekFirstRow reads the first row of p, which is a partition from one memtable or SSTable. It returns a partition that
// the caller must use instead of p, and that still yields this row. It also returns a timestamp: a source whose data is
// all older than that cannot change the result of the read. The timestamp is math.MinInt64 if no source can be ruled
// out.
func (r *readState) peekFirstRow(p row.Partition) (row.Partition, int64, error) {
	u, err := p.Next()
	if err != nil {
		return p, 0, err
	}
	// Earlier elements of r.peeked are in use through pointers. When the slice is full, start a new one instead of
	// letting append copy them.
	if n := len(r.peeked); n < cap(r.peeked) {
		r.peeked = r.peeked[:n+1]
	} else {
		r.peeked = make([]peekedPartition, 1, 2*cap(r.peeked)+2)
	}
	f := &r.peeked[len(r.peeked)-1]
	*f = peekedPartition{p, u, true}
	if u == nil || u.Row == nil {
		return f, math.MinInt64, nil
	}
	return f, r.completeSince(u.Row), nil
}

// completeSince returns the oldest timestamp in a row, provided that the row alone can satisfy the read: it is the only
// row requested, is live, and has all requested columns. Data older than that timestamp cannot change the row. For any
// other row it returns math.MinInt64.
func (r *readState) completeSince(u *row.Row) int64 {
	// If the slices allow further rows, an older SSTable may have some, however new this row is.
	if len(r.command.Table.Clustering) > 0 && !isOnlyRow(r.filter.Slices, u.Clustering.Order) {
		return math.MinInt64
	}
	// Without a live marker, the row's existence can depend on an unselected cell in an older SSTable.
	if !u.Liveness.IsLive(r.command.Now) {
		return math.MinInt64
	}
	least, have := u.Liveness.Timestamp, 0
	for i := range u.Cells {
		c := &u.Cells[i]
		if !r.needs(r.filter.Regulars, int(c.Column)) {
			continue
		}
		// A counter is the sum of its shards, and older SSTables may have shards that this cell lacks.
		if c.Flags&row.CounterCell != 0 {
			return math.MinInt64
		}
		have++
		// The oldest timestamp decides. An SSTable that is older than one cell may still overwrite or delete another.
		least = min(least, c.Timestamp)
	}
	if have < r.regularsWanted {
		return math.MinInt64
	}
	return least
}

// needs reports whether the read must find the newest version of a column.
func (r *readState) needs(selected []bool, column int) bool {
	return selected == nil || selected[column] || r.command.AllTimestamps
}

// isOnlyRow reports whether the slices select exactly one row, the one whose Clustering.Order is order. The bounds just
// before and just after a row differ from the row's Order only in the last byte.
func isOnlyRow(slices []row.Slice, order []byte) bool {
	if len(slices) != 1 {
		return false
	}
	n := len(order) - 1
	s := &slices[0]
	return len(s.Start) == n+1 && len(s.End) == n+1 && string(s.Start[:n]) == string(order[:n]) &&
		string(s.End[:n]) == string(order[:n])
}

// planFileSkipping decides whether the read may skip old SSTables, and counts the regular columns that it requests.
// Skipping is not possible if the read requests a non-frozen collection, because an older SSTable may hold further
// elements, or a static column, because completeSince looks only at the regular row.
func (r *readState) planFileSkipping(t *schema.Table) {
	r.maySkipFiles, r.regularsWanted = true, 0
	for i := range t.Statics {
		if r.needs(r.command.Filter.Statics, i) {
			r.maySkipFiles = false
		}
	}
	for i, col := range t.Regulars {
		if r.needs(r.command.Filter.Regulars, i) {
			r.regularsWanted++
			r.maySkipFiles = r.maySkipFiles && !col.IsComplex()
		}
	}
}
