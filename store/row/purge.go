package row

import (
	"encoding/binary"

	"bytes"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// Purger drops the tombstones that are older than GCBefore and cannot shadow data elsewhere. Compactions, reads and
// repairs use it.
//
// An expired cell or row marker is purged like a tombstone that was created when it was written; see tombstoneTime.
// Until then, the Purger drops only a cell's value and leaves it an expiring cell. Turning it into a tombstone would
// change which version wins: a tombstone beats a cell with the same timestamp that expires later, whereas the expiring
// cell loses to it.
type Purger struct {
	Table *schema.Table
	// Now decides what has expired. Tombstones created before GCBefore may be purged. Both are in seconds.
	Now      int64
	GCBefore token.Times
	// MaxPurgeable returns the timestamp below which the tombstones of a key may be purged: the minimum timestamp for
	// that key in any source that is not part of this merge. It is called at most once per partition, and only if
	// needed. If it is nil, there is no limit.
	MaxPurgeable func(Key) int64
	// Forced lists partition keys to which GCBefore does not apply: their tombstones may be purged at any age.
	Forced [][]byte

	partition Partition
	gcBefore  int64 // GCBefore for the token of p
	asked     bool
	limit     int64
	newest    Deletion // see NewestPurged
	deletion  Deletion
	static    purgedRow
	staticRow *Row
	rows      purgedRow
	item      Unfiltered
	marker    Marker
	guard     undeclaredGuard

	// sampled is the command of a Selection. Its full samples of dead cells are not purged, because they tell
	// CheckSamples that there may be more.
	sampled *Command
}

type purgedRow struct {
	out     Row
	cells   []Cell
	complex []ComplexDeletion
}

// Reset returns a view of p without its purgeable data. The view may be empty, and is valid until the next Reset.
func (purger *Purger) Reset(p Partition) Partition {
	purger.partition = p
	// The limit from MaxPurgeable holds for one key only. Reusing the previous partition's limit could purge a
	// tombstone that still shadows data in another SSTable.
	purger.asked = false
	purger.newest = Deletion{Timestamp: NoTimestamp, LocalTime: math.MinInt64}
	purger.gcBefore = purger.GCBefore.AtPrefix(p.Key().Prefix)
	for _, key := range purger.Forced {
		if bytes.Equal(key, p.Key().Bytes) {
			purger.gcBefore = math.MaxInt64
		}
	}
	purger.deletion = purger.purged(p.Deletion())
	purger.staticRow = p.StaticRow()
	if purger.staticRow != nil {
		purger.staticRow = purger.row(purger.staticRow, &purger.static)
	}
	purger.guard.reset(purger, purger.staticRow)
	return purger
}

// Row returns a single row without its purgeable data, or nil if nothing is left. r may be nil, and MaxPurgeable must
// be. The result is valid until the next call.
func (purger *Purger) Row(key Key, r *Row) *Row {
	if r == nil {
		return nil
	}
	purger.gcBefore = purger.GCBefore.AtPrefix(key.Prefix)
	return purger.row(r, &purger.rows)
}

// tombstoneTime returns the time from which a dead cell or row marker counts as a tombstone. In a materialized view
// that is its expiry. A replica of the base table may have missed the write, and sent the value that it replaces much
// later.
func tombstoneTime(t *schema.Table, written, expired int64) int64 {
	if t.View != nil {
		return expired
	}
	return written
}

// purgeable reports whether a tombstone with these times may be purged.
func (purger *Purger) purgeable(timestamp, localTime int64) bool {
	if localTime >= purger.gcBefore {
		return false
	}
	if !purger.asked {
		purger.asked, purger.limit = true, math.MaxInt64
		if purger.MaxPurgeable != nil {
			purger.limit = purger.MaxPurgeable(purger.partition.Key())
		}
	}
	// The comparison is strict, because a tombstone also deletes data with its own timestamp. Purging it would
	// resurrect such data outside the merge.
	if timestamp >= purger.limit {
		return false
	}
	purger.newest.Timestamp = max(purger.newest.Timestamp, timestamp)
	purger.newest.LocalTime = max(purger.newest.LocalTime, localTime)
	return true
}

// NewestPurged returns the greatest timestamp and the latest write time among the tombstones and expired cells that
// have been purged since Reset. The result is live if there were none.
func (purger *Purger) NewestPurged() Deletion { return purger.newest }

func (purger *Purger) purged(d Deletion) Deletion {
	if !d.IsLive() && purger.purgeable(d.Timestamp, d.LocalTime) {
		return Live()
	}
	return d
}

// mayChange reports whether r has anything that purging could change.
func (purger *Purger) mayChange(r *Row) bool {
	if r.Pieces != nil || !r.Deletion.IsLive() || len(r.Complex) > 0 {
		return true
	}
	if hasExpired := !r.Liveness.IsEmpty() && !r.Liveness.IsLive(purger.Now); hasExpired {
		return true
	}
	for i := range r.Cells {
		if !r.Cells[i].IsLive(purger.Now) {
			return true
		}
	}
	return false
}

// row returns r without its purgeable data, or nil if nothing is left. A modified row is built in buf.
func (purger *Purger) row(r *Row, buf *purgedRow) *Row {
	if !purger.mayChange(r) {
		if r.IsEmpty() {
			return nil
		}
		return r
	}

	buf.out = Row{
		Static:     r.Static,
		Whole:      r.Whole,
		Clustering: r.Clustering,
		Liveness:   r.Liveness,
		Deletion:   purger.purged(r.Deletion),
	}
	if l := r.Liveness; !l.IsEmpty() && !l.IsLive(purger.Now) &&
		purger.purgeable(l.Timestamp, tombstoneTime(purger.Table, l.writtenAt(), l.LocalTime)) {
		if r.Whole {
			// Drop the cells along with the dead marker. If the row is written again, that write includes all of its
			// cells.
			return nil
		}
		buf.out.Liveness = NoLiveness()
	}

	buf.complex = buf.complex[:0]
	for _, d := range r.Complex {
		d.Deletion = purger.purged(d.Deletion)
		if !d.Deletion.IsLive() {
			buf.complex = append(buf.complex, d)
		}
	}
	buf.cells = purger.appendCells(buf.cells[:0], r.Static, r.Cells)
	buf.out.Complex, buf.out.Cells = buf.complex, buf.cells
	if r.Pieces != nil {
		buf.out.setPieces(&purgedPieces{Pieces: r.Pieces, purger: purger, static: r.Static})
	}

	if buf.out.IsEmpty() {
		return nil
	}
	return &buf.out
}

// appendCells appends the cells that are not purgeable.
func (purger *Purger) appendCells(dst []Cell, static bool, cells []Cell) []Cell {
	columnEnd, isSample := 0, false
	for i := range cells {
		if purger.sampled != nil && i == columnEnd {
			columnEnd += firstColumnLen(cells[i:])
			isSample = purger.sampled.hasFullDeadSample(static, cells[i:columnEnd])
		}
		c := cells[i]
		if !c.IsLive(purger.Now) {
			// An expired cell still shadows older versions of itself, so it must pass the same checks as a tombstone.
			// Dropping it as soon as it expires would bring back the value that it overwrote.
			if purger.purgeable(
				c.Timestamp,
				tombstoneTime(purger.Table, c.LocalTime-int64(c.WrittenTTL()), c.LocalTime),
			) {
				if !isSample || purger.sampled.Filter.selectsCell(static, &cells[i]) {
					continue
				}
			}
			if len(c.Value) > 0 {
				least := leastValue(ValueType(ColumnsOf(purger.Table, static)[c.Column], c.Path), c.Value)
				if len(least) < len(c.Value) {
					c.Value, c.TTL = least, c.TTL|ttlValueDropped
				}
			}
		}
		dst = append(dst, c)
	}
	return dst
}

// purgedPieces are the cells of a large row that are not purgeable. Every pass has the same result, because the Purger
// asks for its limits only once per partition.
type purgedPieces struct {
	Pieces
	purger *Purger
	static bool
	cells  []Cell
}

// Next implements Pieces.
func (p *purgedPieces) Next() ([]Cell, error) {
	for {
		cells, err := p.Pieces.Next()
		if len(cells) == 0 || err != nil {
			return nil, err
		}
		p.cells = p.purger.appendCells(p.cells[:0], p.static, cells)
		if len(p.cells) > 0 {
			return p.cells, nil
		}
	}
}

// leastValue returns the shortest value that can replace v, the value of an expired cell. The replacement must be valid
// for the type t, because Cassandra's SSTable tools decode the values of expired cells too.
func leastValue(t *types.Type, v []byte) []byte {
	switch t.Kind {
	case types.List, types.Set, types.Map:
		return emptyCollection
	case types.TinyInt, types.SmallInt, types.Date, types.Time, types.Duration, types.Vector, types.Custom:
		return v
	}
	return v[:0]
}

var emptyCollection = make([]byte, 4) // an element count of zero

// Key implements Partition.
func (purger *Purger) Key() Key { return purger.partition.Key() }

// Deletion implements Partition.
func (purger *Purger) Deletion() Deletion { return purger.deletion }

// StaticRow implements Partition.
func (purger *Purger) StaticRow() *Row {
	return purger.staticRow
}

// Next implements Partition.
func (purger *Purger) Next() (u *Unfiltered, err error) {
	guarded := len(purger.guard.columns) > 0
	for {
		if guarded {
			u, err = purger.guard.next(purger)
		} else {
			u, err = purger.partition.Next()
		}
		if u == nil || err != nil {
			return nil, err
		}

		if u.Marker != nil {
			purger.marker = *u.Marker
			// A marker can close one range tombstone and open another, so each side is purged separately. Dropping the
			// whole marker would lose a bound of the range tombstone that has to stay.
			purger.marker.Before, purger.marker.After = purger.purged(u.Marker.Before), purger.purged(u.Marker.After)
			if purger.marker.Before == purger.marker.After {
				continue
			}
			purger.item = Unfiltered{Marker: &purger.marker}
			return &purger.item, nil
		}

		gcBefore := purger.gcBefore
		// For Thrift, the tombstones of this row also hide the static cell of the same name, which the merge has left
		// in place. Purging them would bring that cell back.
		if guarded && purger.guard.keeps(u.Row) {
			purger.gcBefore = math.MinInt64
		}
		r := purger.row(u.Row, &purger.rows)
		purger.gcBefore = gcBefore

		if r == u.Row {
			return u, nil
		}
		if r != nil {
			purger.item = Unfiltered{Row: r}
			return &purger.item, nil
		}
	}
}

// Close implements Partition.
func (purger *Purger) Close() error { return purger.partition.Close() }

// PurgePartitions applies x to every partition of ps and skips the partitions that become empty.
func PurgePartitions(ps Partitions, x *Purger) Partitions {
	return &purgedPartitions{ps: ps, purger: x}
}

type purgedPartitions struct {
	ps     Partitions
	purger *Purger
	peeked peekedPartition
}

func (p *purgedPartitions) Next() (Partition, error) {
	for {
		from, err := p.ps.Next()
		if from == nil || err != nil {
			return nil, err
		}
		full, err := p.peeked.reset(p.purger.Reset(from))
		if err != nil {
			return nil, err
		}
		if full {
			return &p.peeked, nil
		}
	}
}

func (p *purgedPartitions) Close() error { return p.ps.Close() }

// peekedPartition reads one item ahead, to find out whether a partition is empty.
type peekedPartition struct {
	Partition
	first *Unfiltered
	ahead bool
}

// reset wraps from and reports whether it is non-empty.
func (p *peekedPartition) reset(from Partition) (bool, error) {
	p.Partition = from
	var err error
	p.first, err = from.Next()
	if err != nil {
		return false, err
	}
	p.ahead = true
	return p.first != nil || !from.Deletion().IsLive() || from.StaticRow() != nil, nil
}

func (p *peekedPartition) Next() (*Unfiltered, error) {
	if p.ahead {
		p.ahead = false
		return p.first, nil
	}
	return p.Partition.Next()
}

// ValueType returns the type of a cell's value. For a user-defined type, path selects the field.
func ValueType(c *schema.Column, path []byte) *types.Type {
	if !c.IsComplex() {
		return c.Type
	}
	switch c.Type.Kind {
	case types.Map:
		return c.Type.Elems[1]
	case types.Set:
		return types.Native(types.Blob)
	case types.UDT:
		if len(path) == 2 && int(binary.BigEndian.Uint16(path)) < len(c.Type.Elems) {
			return c.Type.Elems[binary.BigEndian.Uint16(path)]
		}
		return types.Native(types.Blob)
	}
	return c.Type.Elems[0]
}
