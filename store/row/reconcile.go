package row

import (
	"bytes"
	"math"
	"slices"
)

// This file decides which of two versions of a cell or row marker wins. Every rule is a total order, so replicas
// converge regardless of the order in which they receive writes. In some ties Cassandra keeps whichever version it saw
// first; these rules break those ties too. No rule depends on the current time, so an expired cell is compared as if it
// had not expired.

// reconcile reports whether b wins over a. Live counters are merged instead; see mergeCounter.
func reconcile(a, b *Cell) bool {
	if (a.Flags|b.Flags)&CounterCell != 0 {
		// A counter tombstone wins regardless of timestamps. A shard holds the total of a node's increments, so the
		// increments made after the deletion cannot be separated from those made before.
		if ta, tb := a.Flags&Tombstone, b.Flags&Tombstone; ta != tb {
			return tb != 0
		}
	}

	if a.Timestamp != b.Timestamp {
		return b.Timestamp > a.Timestamp
	}
	if ra, rb := rank(a), rank(b); ra != rb {
		return rb > ra
	}
	if a.LocalTime != b.LocalTime {
		return b.LocalTime > a.LocalTime
	}
	if ta, tb := a.WrittenTTL(), b.WrittenTTL(); ta != tb {
		// Of two cells that expire at the same time, the one with the shorter TTL was written later.
		return tb < ta
	}

	if a.TTL != b.TTL {
		// The value of one cell has been dropped. That cell loses. Otherwise a compaction on one node whose clock is
		// ahead would remove a live value from all replicas.
		return a.TTL&ttlValueDropped != 0
	}

	if d := bytes.Compare(a.Value, b.Value); d != 0 {
		return d < 0
	}
	// Two paths can sort as equal and still differ in their bytes. Break the tie, so that all replicas keep the same
	// one.
	return bytes.Compare(a.Path, b.Path) > 0
}

// rank breaks timestamp ties: a tombstone beats an expiring cell, which beats a plain one.
func rank(c *Cell) int {
	switch {
	case c.Flags&Tombstone != 0:
		return 2
	case c.Flags&Expiring != 0:
		return 1
	}
	return 0
}

// supersedes reports whether l wins over m.
func (l Liveness) supersedes(m Liveness) bool {
	if l.Timestamp != m.Timestamp {
		return l.Timestamp > m.Timestamp
	}
	if (l.TTL == DeadTTL) != (m.TTL == DeadTTL) {
		return l.TTL == DeadTTL
	}
	if l.LocalTime != m.LocalTime {
		// An expiring marker beats one without a TTL. Between two expiring markers, the later expiry wins.
		if (l.TTL != 0) != (m.TTL != 0) {
			return l.TTL != 0
		}
		return l.LocalTime > m.LocalTime
	}
	return l.TTL < m.TTL
}

// RowMerger merges versions of one row. The zero value is ready to use, and a reused RowMerger does not allocate.
type RowMerger struct {
	out    Row
	at     []int // for each row, the index of the next cell or complex deletion
	single [1]*Row
	newest []*Row // see Row.Whole

	counter  Cell   // the last merged counter cell
	contexts []byte // backs the counter values in out

	groups  []RowMerger // see mergeGroups
	grouped []*Row      // their results
}

// versionsMax is the number of versions that are merged in one pass. A pass looks at every version for each cell, and a
// batch can write a row in tens of thousands of versions.
const versionsMax = 16

// Merge merges versions of one row, which must all have the same clustering. active is the newest partition or range
// deletion that covers the row; Merge removes the data that it deletes. It returns nil if nothing is left. The result
// is valid until the next call, and if it has Pieces, only as long as the versions are.
func (m *RowMerger) Merge(rows []*Row, active Deletion) *Row {
	first := rows[0]
	if first.Whole {
		rows = m.withNewestMarker(rows)
	}

	m.contexts = m.contexts[:0]
	m.out = Row{
		Static:     first.Static,
		Whole:      first.Whole,
		Clustering: rows[0].Clustering,
		Liveness:   NoLiveness(),
		Deletion:   Live(),
		Complex:    m.out.Complex[:0],
		Cells:      m.out.Cells[:0],
	}

	inPieces := false
	for _, r := range rows {
		inPieces = inPieces || r.Pieces != nil
		if bytes.Compare(r.Clustering.Values, m.out.Clustering.Values) < 0 {
			// Clusterings that sort as equal may differ in their bytes. Choose the same one on every replica.
			m.out.Clustering = r.Clustering
		}
		if r.Liveness.supersedes(m.out.Liveness) {
			m.out.Liveness = r.Liveness
		}
		if r.Deletion.Supersedes(m.out.Deletion) {
			m.out.Deletion = r.Deletion
		}
	}

	// The row deletion of one version covers the marker and cells of all versions. It is dropped only if the partition
	// or range deletion is at least as new, and so covers the same data.
	if m.out.Deletion.Supersedes(active) {
		active = m.out.Deletion
	} else {
		m.out.Deletion = Live()
	}
	if active.Covers(m.out.Liveness.Timestamp) {
		m.out.Liveness = NoLiveness()
	}

	if len(rows) > versionsMax && !inPieces {
		rows = m.mergeGroups(rows, active)
	}

	// Complex deletions are merged before the cells, because keepCell looks them up in m.out. In the other order, the
	// old elements of an overwritten collection would survive.
	m.mergeComplex(rows, active)
	if inPieces {
		m.mergePieces(rows, active)
	} else {
		m.mergeCells(rows, active)
	}

	if m.out.IsEmpty() {
		return nil
	}
	return &m.out
}

// mergeGroups reduces the versions of a row to at most versionsMax. active must include the row deletions of all
// versions. Otherwise a group could add a deleted increment to a later one of the same counter, and so keep it.
func (m *RowMerger) mergeGroups(rows []*Row, active Deletion) []*Row {
	if m.groups == nil {
		m.groups = make([]RowMerger, versionsMax)
	}
	size := max(versionsMax, (len(rows)+versionsMax-1)/versionsMax)
	m.grouped = m.grouped[:0]
	for i := 0; i*size < len(rows); i++ {
		group := rows[i*size : min((i+1)*size, len(rows))]
		if merged := m.groups[i].Merge(group, active); merged != nil {
			m.grouped = append(m.grouped, merged)
		}
	}
	return m.grouped
}

// withNewestMarker returns those versions of a row whose row marker is the winning one. In a table that needs markers,
// the other versions are discarded; see Row.Whole.
func (m *RowMerger) withNewestMarker(rows []*Row) []*Row {
	m.newest = append(m.newest[:0], rows[0])
	for _, r := range rows[1:] {
		switch best := m.newest[0].Liveness; {
		case r.Liveness.supersedes(best):
			m.newest = append(m.newest[:0], r)
		case !best.supersedes(r.Liveness):
			m.newest = append(m.newest, r)
		}
	}
	return m.newest
}

// Under applies a partition or range deletion to r. It returns what is left of the row, or nil if nothing is left.
func (m *RowMerger) Under(r *Row, active Deletion) *Row {
	m.single[0] = r
	out := m.Merge(m.single[:], active)
	m.single[0] = nil
	return out
}

func (m *RowMerger) start(n int) {
	m.at = m.at[:0]
	for range n {
		m.at = append(m.at, 0)
	}
}

func (m *RowMerger) mergeComplex(rows []*Row, active Deletion) {
	total := 0
	for _, r := range rows {
		total += len(r.Complex)
	}
	if total == 0 {
		return
	}

	m.start(len(rows))
	for {
		column := int32(math.MaxInt32)
		for i, r := range rows {
			if m.at[i] < len(r.Complex) {
				column = min(column, r.Complex[m.at[i]].Column)
			}
		}
		if column == math.MaxInt32 {
			return
		}

		best := active
		for i, r := range rows {
			if m.at[i] < len(r.Complex) && r.Complex[m.at[i]].Column == column {
				if d := r.Complex[m.at[i]].Deletion; d.Supersedes(best) {
					best = d
				}
				m.at[i]++
			}
		}
		if best != active {
			m.out.Complex = append(m.out.Complex, ComplexDeletion{Column: column, Deletion: best})
		}
	}
}

func (m *RowMerger) mergeCells(rows []*Row, active Deletion) {
	if len(rows) == 1 {
		m.filterCells(rows[0].Cells, active)
		return
	}

	m.start(len(rows))
	for _, r := range rows { // the result is rarely smaller than the largest version
		m.out.Cells = slices.Grow(m.out.Cells, len(r.Cells))
	}

	cx := 0
	for {
		var win *Cell
		for i, r := range rows {
			if m.at[i] == len(r.Cells) {
				continue
			}
			c := &r.Cells[m.at[i]]
			if win == nil {
				win = c
				continue
			}
			if d := compareCells(c, win); d < 0 || (d == 0 && reconcile(win, c)) {
				win = c
			}
		}
		if win == nil {
			return
		}

		// The version that wins by timestamp may lack shards that the others have. Keeping it alone would lose their
		// increments.
		if win.Flags&CounterCell != 0 {
			win = m.mergeCounter(rows, win, active)
		}

		for i, r := range rows {
			if m.at[i] < len(r.Cells) && compareCells(&r.Cells[m.at[i]], win) == 0 {
				m.at[i]++
			}
		}
		cx = m.keepCell(win, cx, active)
	}
}

func (m *RowMerger) filterCells(cells []Cell, active Deletion) {
	if active.IsLive() && len(m.out.Complex) == 0 {
		m.out.Cells = append(m.out.Cells, cells...)
		return
	}
	cx := 0
	for i := range cells {
		cx = m.keepCell(&cells[i], cx, active)
	}
}

// keepCell appends c to the merged row, unless c is covered by the given partition or range deletion, or by a deletion
// of its whole column. cx is a cursor into m.out.Complex, which is sorted by column like the cells. keepCell returns
// the advanced cursor for the next call.
func (m *RowMerger) keepCell(c *Cell, cx int, active Deletion) int {
	for cx < len(m.out.Complex) && m.out.Complex[cx].Column < c.Column {
		cx++
	}
	covered := active.Covers(c.Timestamp)
	if cx < len(m.out.Complex) && m.out.Complex[cx].Column == c.Column {
		covered = covered || m.out.Complex[cx].Deletion.Covers(c.Timestamp)
	}
	if !covered {
		m.out.Cells = append(m.out.Cells, *c)
	}
	return cx
}

// IsEmpty reports whether r has no marker, deletions or cells.
func (r *Row) IsEmpty() bool {
	return r.Liveness.IsEmpty() && r.Deletion.IsLive() && len(r.Complex) == 0 && len(r.Cells) == 0 && r.Pieces == nil
}
