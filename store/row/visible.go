package row

import (
	"bytes"
	"math"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/token"
)

// Scan counts what a read encounters, for thresholds and metrics.
type Scan struct {
	Rows       int // live rows, including those that fail the predicates
	Matched    int // live rows that satisfy the predicates
	Filtered   int // live rows that fail the predicates; a partition that fails them as a whole counts as one
	Partitions int // partitions returned
	TombstoneCount
	// TombstonesMax and PastGraceBefore are as in SelectionOptions.
	TombstonesMax   int
	PastGraceBefore int64
	// Horizon, if set, excludes purgeable tombstones from Tombstones, as a Selection does.
	Horizon Horizon
}

// Horizon gives the times before which a table's tombstones may be purged; see Purger.GCBefore. A VisibleRows asks for
// them only when it meets a tombstone.
type Horizon interface{ GCBefore() token.Times }

// VisibleRows filters merged partitions down to what a client may see at the command's time. It yields the live rows
// that are in the slices, satisfy the predicates and are within the limits, each with only its live cells of the
// selected columns. It skips partitions without live data. VisibleRows implements Partitions.
type VisibleRows struct {
	command      *Command
	staticCounts bool
	scan         *Scan

	test evaluator

	ps        Partitions
	partition Partition
	slices    []Slice
	buf       []Slice
	slice     int
	returned  int // rows returned from this partition
	rows      int // rows returned in total
	parts     int
	done      bool
	ahead     *Row
	static    visibleRow
	// hasStatic is true if the partition has a live static row.
	hasStatic bool
	counter   tombstoneCounter // use it through tombstones
	row       visibleRow
	item      Unfiltered
}

type visibleRow struct {
	out   Row
	cells []Cell
}

// Visible returns a VisibleRows of merged partitions. If staticCounts is set, a partition with only live static columns
// counts as one row, as CQL requires when no clustering column is restricted. scan may be nil.
func Visible(ps Partitions, c *Command, staticCounts bool, scan *Scan) *VisibleRows {
	v := new(VisibleRows)
	v.Reset(ps, c, staticCounts, scan)
	return v
}

// Reset reinitializes the VisibleRows as Visible does, and keeps its buffers.
func (v *VisibleRows) Reset(ps Partitions, c *Command, staticCounts bool, scan *Scan) {
	if scan == nil {
		scan = new(Scan)
	}
	// Reset only the fields that are used throughout the read; the others are set for each partition or row. A
	// VisibleRows is large, so clearing all of it would slow down small reads.
	v.command = c
	v.staticCounts = staticCounts
	v.scan = scan
	v.ps = ps
	v.rows = 0
	v.parts = 0
	v.done = false
	v.buf = v.buf[:0]
	v.test.reset(c, c.Predicates)
}

// Capacity returns the number of cells and slices that the VisibleRows's buffers can hold, so that a pool can discard
// large ones.
func (v *VisibleRows) Capacity() int { return cap(v.row.cells) + cap(v.static.cells) + cap(v.buf) }

// Next implements Partitions. The Partition's own Next yields rows only.
func (v *VisibleRows) Next() (Partition, error) {
	for !v.done {
		if n := v.command.Limits.Partitions; n > 0 && v.parts >= n {
			break
		}
		if n := v.command.Limits.Rows; n > 0 && v.rows >= n {
			break
		}
		p, err := v.ps.Next()
		if p == nil || err != nil {
			return nil, err
		}
		some, err := v.begin(p)
		if err != nil {
			return nil, err
		}
		if some {
			v.scan.Partitions++
			v.parts++
			return (*visiblePartition)(v), nil
		}
	}
	v.done = true
	return nil, nil
}

// Close implements Partitions.
func (v *VisibleRows) Close() error { return v.ps.Close() }

// begin finds the first live row of p and reports whether p is visible.
func (v *VisibleRows) begin(p Partition) (bool, error) {
	f := v.command.FilterFor(p.Key(), v.buf)
	// Only the slices of a resumed partition are in v.buf. The slices of any other partition are the command's own, and
	// using them as the buffer would overwrite them.
	if v.command.Continues(p.Key()) {
		v.buf = f.Slices
	}

	v.partition = p
	v.slices = f.Slices
	v.returned = 0
	v.ahead = nil
	v.slice = 0
	if f.Reversed {
		v.slice = len(v.slices) - 1
	}

	v.hasStatic = false
	v.counter.command = nil
	if s := p.StaticRow(); s != nil {
		v.hasStatic = v.visiblePart(s, &v.static, v.command.Filter.Statics) != nil
	}

	if err := v.test.canceled(); err != nil {
		return false, err
	}
	if len(v.command.Predicates) > 0 && !v.test.partition(p.Key(), p.StaticRow()) {
		v.scan.Filtered++
		return false, v.checkTombstoneLimit()
	}

	var err error
	// The first live row is read before the partition is returned. A partition with only deleted rows would otherwise
	// count towards the limit on partitions.
	v.ahead, err = v.nextLive()
	if err != nil || v.ahead != nil {
		return v.ahead != nil, err
	}

	// A resumed partition has returned rows on an earlier page. If none remain, its static row must not appear as an
	// extra row with null columns.
	staticIsRow := v.hasStatic && v.staticCounts && !v.command.Continues(p.Key())
	if staticIsRow && (len(v.command.Predicates) == 0 || v.test.row(nil)) {
		v.scan.Rows++
		v.scan.Matched++
		v.rows++
		return true, v.checkTombstoneLimit()
	}
	return false, v.checkTombstoneLimit()
}

func (v *VisibleRows) checkTombstoneLimit() error {
	return v.scan.check(v.command.Table, v.scan.TombstonesMax)
}

func (v *VisibleRows) nextLive() (*Row, error) {
	if n := v.command.Limits.PerPartition; n > 0 && v.returned >= n {
		return nil, nil
	}
	if n := v.command.Limits.Rows; n > 0 && v.rows >= n {
		return nil, nil
	}

	for {
		if err := v.checkTombstoneLimit(); err != nil {
			return nil, err
		}
		if v.slice < 0 || v.slice >= len(v.slices) {
			return nil, nil
		}

		u, err := v.partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if u.Marker != nil {
			v.tombstones().addMarker(u.Marker)
			continue
		}

		if !v.inSlice(u.Row.Clustering.Order) {
			continue
		}
		if r := v.visiblePart(u.Row, &v.row, v.command.Filter.Regulars); r != nil {
			if err := v.test.canceled(); err != nil {
				return nil, err
			}
			// All predicates are tested on the merged row. A replica may have tested only some of them, and on a
			// version that has since lost the merge.
			if len(v.command.Predicates) > 0 && !v.test.row(u.Row) {
				v.scan.Rows++ // scanned, though not returned
				v.scan.Filtered++
				continue
			}

			v.returned++
			v.rows++
			v.scan.Rows++
			v.scan.Matched++
			return r, nil
		}
	}
}

// tombstones returns the counter for the current partition. Most partitions have no tombstone, and need none.
func (v *VisibleRows) tombstones() *tombstoneCounter {
	if v.counter.command == nil {
		v.counter = tombstoneCounter{command: v.command, count: &v.scan.TombstoneCount, gcBefore: math.MinInt64,
			pastGraceBefore: v.scan.PastGraceBefore}
		if v.scan.Horizon != nil {
			v.counter.gcBefore = v.scan.Horizon.GCBefore().AtPrefix(v.partition.Key().Prefix)
		}
	}
	return &v.counter
}

// inSlice advances the current slice to a row and reports whether the row is in it.
func (v *VisibleRows) inSlice(order []byte) bool {
	if v.command.Filter.Reversed {
		for v.slice >= 0 && len(v.slices[v.slice].Start) > 0 && bytes.Compare(order, v.slices[v.slice].Start) <= 0 {
			v.slice--
		}
		return v.slice >= 0 && v.slices[v.slice].Contains(order)
	}
	for v.slice < len(v.slices) && len(v.slices[v.slice].End) > 0 && bytes.Compare(order, v.slices[v.slice].End) >= 0 {
		v.slice++
	}
	return v.slice < len(v.slices) && v.slices[v.slice].Contains(order)
}

// visiblePart returns r with only its live cells of the selected columns, or nil if the row is not live. A live cell in
// any column keeps the row alive, even if that column is not selected. The result is built in buf.
func (v *VisibleRows) visiblePart(r *Row, buf *visibleRow, selected []bool) *Row {
	if r.Pieces != nil {
		return v.visiblePieces(r, buf, selected)
	}

	now := v.command.Now
	live := 0
	keep := 0
	for i := range r.Cells {
		c := &r.Cells[i]
		if !c.IsLive(now) {
			continue
		}
		live++
		if selected == nil || selected[c.Column] {
			keep++
		}
	}

	isDead := (live == 0 || v.command.Table.NeedsMarkers()) && !r.Liveness.IsLive(now)
	if isDead || live < len(r.Cells) {
		v.tombstones().addRow(r)
	}
	if isDead {
		return nil
	}

	buf.out = Row{
		Static:     r.Static,
		Whole:      r.Whole,
		Clustering: r.Clustering,
		Liveness:   r.Liveness,
		Deletion:   Live(),
		Cells:      r.Cells,
	}
	if !r.Liveness.IsLive(now) {
		buf.out.Liveness = NoLiveness()
	}

	if keep < len(r.Cells) {
		buf.cells = buf.cells[:0]
		for i := range r.Cells {
			if c := &r.Cells[i]; c.IsLive(now) && (selected == nil || selected[c.Column]) {
				buf.cells = append(buf.cells, *c)
			}
		}
		buf.out.Cells = buf.cells
	}
	return &buf.out
}

// visiblePieces is visiblePart for a row with Pieces, in a read of everything. It counts no tombstones.
func (v *VisibleRows) visiblePieces(r *Row, buf *visibleRow, selected []bool) *Row {
	assert.That(selected == nil && len(v.command.Predicates) == 0, "row: a read that filters needs a Collector")
	buf.out = Row{Static: r.Static, Whole: r.Whole, Clustering: r.Clustering, Liveness: NoLiveness(), Deletion: Live()}
	if r.Liveness.IsLive(v.command.Now) {
		buf.out.Liveness = r.Liveness
	} else if v.command.Table.NeedsMarkers() {
		return nil
	}
	buf.out.setPieces(&livePieces{Pieces: r.Pieces, now: v.command.Now})
	if buf.out.IsEmpty() {
		return nil
	}
	return &buf.out
}

// livePieces are the live cells of a large row.
type livePieces struct {
	Pieces
	now   int64
	cells []Cell
}

// Next implements Pieces.
func (p *livePieces) Next() ([]Cell, error) {
	for p.cells = p.cells[:0]; len(p.cells) == 0; {
		cells, err := p.Pieces.Next()
		if len(cells) == 0 || err != nil {
			return nil, err
		}
		p.cells = slices.DeleteFunc(append(p.cells, cells...), func(c Cell) bool { return !c.IsLive(p.now) })
	}
	return p.cells, nil
}

// visiblePartition is the current partition of a VisibleRows.
type visiblePartition VisibleRows

func (p *visiblePartition) Key() Key           { return p.partition.Key() }
func (p *visiblePartition) Deletion() Deletion { return Live() }
func (p *visiblePartition) Close() error       { return p.partition.Close() }

func (p *visiblePartition) StaticRow() *Row {
	if !p.hasStatic {
		return nil
	}
	return &p.static.out
}

func (p *visiblePartition) Next() (*Unfiltered, error) {
	v := (*VisibleRows)(p)
	r := v.ahead
	v.ahead = nil
	if r == nil {
		var err error
		if r, err = v.nextLive(); r == nil || err != nil {
			return nil, err
		}
	}
	v.item = Unfiltered{Row: r}
	return &v.item, nil
}
