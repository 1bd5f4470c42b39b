package row

import (
	"errors"
	"slices"
)

// SampleSize is the usual value of Command.SampleSize.
const SampleSize = 128

// deadSampleSize limits the tombstones and expired cells of each unselected collection. Zero means no limit.
func (c *Command) deadSampleSize() int { return 8 * c.SampleSize }

// EnlargeSample prepares a command for another attempt after ErrUndecided. The second call turns sampling off.
func (c *Command) EnlargeSample() {
	// This is enough for as many dead cells as the default tombstone_failure_threshold allows.
	const enlarged = 128 * SampleSize
	if c.SampleSize > 0 && c.SampleSize < enlarged {
		c.SampleSize = enlarged
	} else {
		c.SampleSize = 0
	}
}

// ErrUndecided means that the merged responses do not show whether a row exists, because the replicas have sent only a
// sample of its elements. The read must be repeated after Command.EnlargeSample.
var ErrUndecided = errors.New("row: the sampled elements of a row do not show whether it exists")

// Collector turns the rows of a merged partition into whole rows for a Command. Of the cells that come in Pieces it
// copies only the values of the selected columns, and charges the Meter for what it keeps. It also applies
// Command.SampleSize. Other rows pass unchanged. A reused Collector does not allocate for rows without Pieces.
type Collector struct {
	Partition
	command *Command
	meter   *Meter
	static  *Row

	statics, rows collectedRow
	item          Unfiltered

	live, dead sample // of the current column
}

// sample holds the newest of the elements that were added to it.
type sample struct {
	cells  []sampledCell
	oldest []int32 // a heap of indexes into cells
}

func (sa *sample) reset() { sa.cells, sa.oldest = sa.cells[:0], sa.oldest[:0] }

// collectedRow is a row with the memory behind it.
type collectedRow struct {
	row            Row
	arena          Arena
	bytes, charged int
}

type sampledCell struct {
	Cell
	arrival int    // breaks ties, so that all replicas choose the same elements
	path    []byte // backs Path and PathOrder
}

// Reset returns a view of p with whole rows, which is valid until the next Reset. meter may be nil.
func (co *Collector) Reset(p Partition, c *Command, meter *Meter) (_ Partition, err error) {
	co.Release()
	co.Partition = p
	co.command = c
	co.meter = meter
	co.static = p.StaticRow()
	if co.static != nil && co.changes(co.static) {
		co.static, err = co.collect(&co.statics, co.static)
	}
	return co, err
}

// Release invalidates the current partition, without closing it, and drops large buffers.
func (co *Collector) Release() {
	co.release(&co.statics)
	co.release(&co.rows)
	co.Partition = nil
	co.command = nil
	co.meter = nil
}

func (co *Collector) release(r *collectedRow) {
	if r.charged > 0 {
		co.meter.Unbuffer(r.charged)
		*r = collectedRow{}
		co.live = sample{}
		co.dead = sample{}
	}
}

// StaticRow implements Partition.
func (co *Collector) StaticRow() *Row { return co.static }

// Next implements Partition.
func (co *Collector) Next() (*Unfiltered, error) {
	co.release(&co.rows)
	u, err := co.Partition.Next()
	if u == nil || err != nil || u.Row == nil || !co.changes(u.Row) {
		return u, err
	}
	co.item.Row, err = co.collect(&co.rows, u.Row)
	if err != nil {
		return nil, err
	}
	return &co.item, nil
}

// changes reports whether r must be collected.
func (co *Collector) changes(r *Row) bool {
	n, f := co.command.SampleSize, &co.command.Filter
	return r.Pieces != nil || len(f.Elements) > 0 || (n > 0 && len(r.Cells) > n && f.hasUnselected(r, n+1))
}

func (co *Collector) collect(to *collectedRow, r *Row) (*Row, error) {
	to.arena.Reset()
	cells := to.row.Cells[:0]
	to.row, to.bytes = *r, 0
	to.row.Cells, to.row.Pieces = cells, nil
	co.live.reset()
	co.dead.reset()

	column := int32(noColumn)
	from := 0
	arrival := 0
	err := r.EachPiece(func(cells []Cell) error {
		for i := range cells {
			c := cells[i]
			if c.Column != column {
				co.endSample(to, from)
				column = c.Column
				from = len(to.row.Cells)
			}

			isSelected := co.command.Filter.selectsCell(r.Static, &c)
			if !isSelected && c.Value != nil {
				c.Value = []byte{}
			}

			arrival++
			if !isSelected && co.command.SampleSize > 0 && c.Path != nil {
				if c.IsLive(co.command.Now) {
					to.bytes += co.live.add(&c, arrival, co.command.SampleSize)
				} else {
					to.bytes += co.dead.add(&c, arrival, co.command.deadSampleSize())
				}
				if err := co.charge(to); err != nil {
					return err
				}
				continue
			}

			to.bytes += CellBytes + len(c.Path) + len(c.Value)
			if err := co.charge(to); err != nil {
				return err
			}
			if r.Pieces != nil {
				to.arena.Cell(&c)
			}
			to.add(&c)
		}
		return nil
	})

	co.endSample(to, from)
	return &to.row, err
}

// add appends a cell. Doubling the capacity allocates less in total than append does for a large slice.
func (r *collectedRow) add(c *Cell) {
	if n := len(r.row.Cells); n == cap(r.row.Cells) {
		r.row.Cells = slices.Grow(r.row.Cells, n)
	}
	r.row.Cells = append(r.row.Cells, *c)
}

// charge charges the Meter whenever a row has grown by LargeBytes.
func (co *Collector) charge(r *collectedRow) error {
	if r.bytes-r.charged < LargeBytes {
		return nil
	}
	err := co.meter.Buffer(r.bytes - r.charged)
	if err == nil {
		r.charged = r.bytes
	}
	return err
}

// add keeps c if it is among the newest elements. It returns the number of bytes by which the sample has grown.
func (sa *sample) add(c *Cell, arrival, size int) (grown int) {
	at := int32(len(sa.cells))
	switch {
	case len(sa.cells) < size:
		sa.cells = slices.Grow(sa.cells, 1)[:at+1]
		grown = CellBytes
		sa.cells[at].path = sa.cells[at].path[:0]
	case c.Timestamp <= sa.cells[sa.oldest[0]].Timestamp:
		return 0
	default:
		at = sa.oldest[0]
		sa.oldest = popHeap(sa.oldest, sa.isOlder)
	}
	s := &sa.cells[at]
	grown -= len(s.path)
	s.Cell = *c
	s.arrival = arrival
	s.path = append(s.path[:0], c.Path...)
	s.path = append(s.path, c.PathOrder...)
	s.Path, s.PathOrder = orEmpty(s.path[:len(c.Path)]), orEmpty(s.path[len(c.Path):])
	sa.oldest = pushHeap(sa.oldest, at, sa.isOlder)
	return grown + len(s.path)
}

func (sa *sample) isOlder(i, j int32) bool {
	a, b := &sa.cells[i], &sa.cells[j]
	return a.Timestamp < b.Timestamp || (a.Timestamp == b.Timestamp && a.arrival > b.arrival)
}

// endSample adds the samples to the cells of their column, which start at the index from.
func (co *Collector) endSample(to *collectedRow, from int) {
	if len(co.live.cells)+len(co.dead.cells) == 0 {
		return
	}
	for _, s := range [...]*sample{&co.live, &co.dead} {
		for i := range s.cells {
			c := s.cells[i].Cell
			to.arena.Cell(&c)
			to.add(&c)
		}
		s.reset()
	}
	slices.SortFunc(to.row.Cells[from:], func(a, b Cell) int { return compareCells(&a, &b) })
}

// Collect applies a Collector to every partition of ps.
func Collect(ps Partitions, c *Command, meter *Meter) Partitions {
	return &collectedPartitions{Partitions: ps, command: c, meter: meter}
}

type collectedPartitions struct {
	Partitions
	command   *Command
	meter     *Meter
	collector Collector
}

// Next implements Partitions.
func (c *collectedPartitions) Next() (Partition, error) {
	c.collector.Release()
	p, err := c.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	return c.collector.Reset(p, c.command, c.meter)
}

// Close implements Partitions.
func (c *collectedPartitions) Close() error {
	c.collector.Release()
	return c.Partitions.Close()
}

// CheckSamples wraps the merge of several responses to c. It fails with ErrUndecided at a row whose existence
// might be different if the replicas had sent all of its elements.
//
// A replica omits only live elements that are no newer than the elements in its sample. If a deletion of the
// collection, row, range or partition covers one sampled element, it therefore covers all omitted ones. Otherwise the
// merged row has a cell for each sampled element, and it is dead only if other sources have replaced them all with dead
// cells.
//
// The same holds for the sample of dead elements. If an omitted one shadows a live element, the merged row therefore
// has a whole sample of cells that are at least as new as that element.
func CheckSamples(ps Partitions, c *Command) Partitions {
	if c.SampleSize == 0 {
		return ps
	}
	return &checkedSamples{Partitions: ps, part: checkedPartition{command: c}}
}

type checkedSamples struct {
	Partitions
	part checkedPartition
}

// Next implements Partitions.
func (s *checkedSamples) Next() (Partition, error) {
	p, err := s.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	s.part.Partition = p
	if s.part.isUndecided(p.StaticRow()) {
		return nil, ErrUndecided
	}
	return &s.part, nil
}

type checkedPartition struct {
	Partition
	command *Command
}

// Next implements Partition.
func (p *checkedPartition) Next() (*Unfiltered, error) {
	u, err := p.Partition.Next()
	if u != nil && p.isUndecided(u.Row) {
		return nil, ErrUndecided
	}
	return u, err
}

func (p *checkedPartition) isUndecided(r *Row) bool {
	if r == nil || !p.command.Filter.hasUnselected(r, p.command.SampleSize) {
		return false
	}
	if r.Liveness.IsLive(p.command.Now) {
		return false
	}
	for cells := r.Cells; len(cells) > 0; {
		n := firstColumnLen(cells)
		if p.command.provesLive(r.Static, cells[:n]) {
			return false
		}
		cells = cells[n:]
	}
	return true
}

// firstColumnLen returns the number of cells that belong to the same column as the first.
func firstColumnLen(cells []Cell) (n int) {
	for n < len(cells) && cells[n].Column == cells[0].Column {
		n++
	}
	return n
}

// provesLive reports whether the merged cells of a column include a live one that no omitted cell can shadow.
func (c *Command) provesLive(static bool, cells []Cell) bool {
	var newest *Cell
	for i := range cells {
		switch cell := &cells[i]; {
		case !cell.IsLive(c.Now):
		case c.Filter.selectsCell(static, cell):
			return true
		case newest == nil || cell.Timestamp > newest.Timestamp:
			newest = cell
		}
	}
	if newest == nil {
		return false
	}
	newer := 0
	for i := range cells {
		// A cell that has not expired may have replaced an expired one with the same timestamp.
		if cells[i].Timestamp >= newest.Timestamp && cells[i].Flags&(Tombstone|Expiring) != 0 {
			newer++
		}
	}
	return newer < c.deadSampleSize()
}

// hasFullDeadSample reports whether a Collector may have omitted dead cells of a column. cells are the column's cells
// that it kept.
func (c *Command) hasFullDeadSample(static bool, cells []Cell) bool {
	if c.SampleSize == 0 || len(cells) < c.deadSampleSize() {
		return false
	}
	dead := 0
	for i := range cells {
		if !cells[i].IsLive(c.Now) && !c.Filter.selectsCell(static, &cells[i]) {
			dead++
		}
	}
	return dead >= c.deadSampleSize()
}
