package row

import (
	"bytes"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// AppendCounterDelta appends the cell value that represents a counter increment. The value is a context with one local
// shard whose node ID is zero, so that merging two increments adds them up. Such a value is never stored. The replica
// that leads the update first converts it to a new version of its own shard; see CounterUpdate.
func AppendCounterDelta(dst []byte, delta int64) []byte {
	return appendContext(dst, []shard{{kind: localShard, clock: 1, part: delta}})
}

// counterDelta returns the increment in c, or false if c is not an increment.
func counterDelta(c *Cell) (delta int64, ok bool) {
	if c.Flags&(CounterCell|Tombstone) != CounterCell {
		return 0, false
	}
	var few [1]shard
	s := appendShards(few[:0], c.Value)
	if len(s) != 1 || s[0].id != (helenus.HostID{}) || s[0].kind != localShard {
		return 0, false
	}
	return s[0].part, true
}

// CounterUpdate converts an update that contains counter increments into one that contains new versions of this node's
// shards, which can be stored and replicated. That requires the current value of each shard. Call Reset, execute the
// read that Command returns, and pass the result to Append. A CounterUpdate may be reused.
type CounterUpdate struct {
	update  Update
	command Command
	keys    [1]Key
	slices  []Slice
	bytes   []byte
	mixed   bool // the update has something else than increments

	// shards is nil unless this is a sum of updates. It then has the values that Append has last written.
	shards map[counterCell][]byte
	// sum is set during AppendShare.
	sum *CounterUpdate

	// The following fields are used by Append.
	next      shard // the id, kind and minimum clock of the shards that Append writes
	now       existingRows
	view      VisibleRows
	cells     []Cell
	out       Unfiltered
	row       Row
	static    Row
	staticOut *Row // the static row to write, or nil
}

// counterCell identifies a counter in a partition.
type counterCell struct {
	static bool
	order  string // Clustering.Order
	column int32
}

// existingRows iterates over the rows as they were before the update, in step with the rows of the update.
type existingRows struct {
	partition Partition
	row       *Row
	end       bool
}

// Reset starts converting the encoded update b of table t. now is the time of the read, in seconds.
func (u *CounterUpdate) Reset(b []byte, t *schema.Table, p token.Partitioner, now int64) error {
	if err := u.update.Reset(b, t, p); err != nil {
		return err
	}

	u.slices, u.bytes = u.slices[:0], u.bytes[:0]
	u.shards = nil
	static := u.update.StaticRow()
	u.mixed = !u.update.Deletion().IsLive() || (static != nil && !hasOnlyIncrements(static))

	for {
		un, err := u.update.Next()
		if err != nil {
			return err
		}
		if un == nil {
			break
		}

		u.mixed = u.mixed || un.Row == nil || !hasOnlyIncrements(un.Row)
		if un.Row == nil || !hasIncrement(un.Row) {
			continue
		}
		if err := u.addSlice(t, un.Row.Clustering); err != nil {
			return err
		}
	}

	u.keys[0] = u.update.Key()
	u.command = Command{Table: t, Now: now, Keys: u.keys[:], Filter: Filter{Slices: u.slices}}
	if len(u.slices) == 0 {
		u.command.Limits.Rows = 1 // only the static row is needed
	}
	return nil
}

func hasIncrement(r *Row) bool {
	for i := range r.Cells {
		if _, ok := counterDelta(&r.Cells[i]); ok {
			return true
		}
	}
	return false
}

func hasOnlyIncrements(r *Row) bool {
	for i := range r.Cells {
		if _, ok := counterDelta(&r.Cells[i]); !ok {
			return false
		}
	}
	return r.Deletion.IsLive() && len(r.Complex) == 0
}

// OnlyIncrements reports whether the update deletes nothing, so that it commutes with others.
func (u *CounterUpdate) OnlyIncrements() bool { return !u.mixed }

// SumCounterUpdates returns an update with the sum of the increments of some updates of one partition, which must have
// OnlyIncrements. After its Append, each of them can call AppendShare.
func SumCounterUpdates(updates []*CounterUpdate, p token.Partitioner) (*CounterUpdate, error) {
	var parts []Partition
	for _, u := range updates {
		assert.That(u.OnlyIncrements(), "row: a sum of counter updates includes a deletion")
		u.update.Rewind()
		parts = append(parts, &u.update)
	}
	first := updates[0]
	merged, err := AppendUpdate(nil, first.Table(), Merge(false, parts...))
	if err != nil {
		return nil, err
	}
	sum := new(CounterUpdate)
	err = sum.Reset(merged, first.Table(), p, first.command.Now)
	sum.shards = map[counterCell][]byte{}
	return sum, err
}

// AppendShare appends the converted update, with the shards that a sum that includes it has written for its counters.
func (u *CounterUpdate) AppendShare(dst []byte, sum *CounterUpdate) ([]byte, error) {
	u.sum = sum
	defer func() { u.sum = nil }()
	return u.Append(dst, nil, sum.next.id, sum.next.clock)
}

// addSlice adds a row to the read.
func (u *CounterUpdate) addSlice(t *schema.Table, c Clustering) error {
	if len(t.Clustering) == 0 {
		u.slices = AllRows()
		return nil
	}
	values, err := ReadValues(t.ClusteringTypes(), len(t.Clustering), c.Values).All(nil)
	if err != nil {
		return wrap("decode update", t, err)
	}
	s := Slice{StartSize: len(values), EndSize: len(values)}
	var start, end Clustering
	u.bytes, start = AppendBound(u.bytes, t, values, false)
	u.bytes, end = AppendBound(u.bytes, t, values, true)
	s.Start = start.Order
	s.StartValues = start.Values
	s.End = end.Order
	s.EndValues = end.Values
	u.slices = append(u.slices, s)
	return nil
}

// Command returns the read of the counters that the update increments, or nil if there are none.
func (u *CounterUpdate) Command() *Command {
	if s := u.update.StaticRow(); len(u.slices) == 0 && (s == nil || !hasIncrement(s)) {
		return nil
	}
	return &u.command
}

// Key returns the partition key of the update.
func (u *CounterUpdate) Key() Key { return u.update.Key() }

// Table returns the table of the update.
func (u *CounterUpdate) Table() *schema.Table { return u.update.Table() }

// Append appends the converted update, with shards that belong to node id and have at least the given clock. ps is the
// result of Command, or nil if Command is nil. Append may be called more than once after Reset.
func (u *CounterUpdate) Append(dst []byte, ps Partitions, id helenus.HostID, clock int64) ([]byte, error) {
	u.update.Rewind()
	u.now, u.next = existingRows{}, shard{id: id, kind: globalShard, clock: clock}
	if ps != nil {
		u.view.Reset(ps, &u.command, true, nil)
		p, err := u.view.Next()
		if err != nil {
			return dst, err
		}
		u.now.partition = p
	}
	u.now.end = u.now.partition == nil
	u.cells = u.cells[:0]
	counted := (*countedPartition)(u)
	u.staticOut = u.update.StaticRow()
	if u.staticOut != nil && hasIncrement(u.staticOut) {
		var before *Row
		if u.now.partition != nil {
			before = u.now.partition.StaticRow() // valid until Next
		}
		u.static = *u.staticOut
		u.static.Cells = counted.applyIncrements(u.staticOut, before)
		u.staticOut = &u.static
	}
	return AppendUpdate(dst, u.update.Table(), counted)
}

// countedPartition presents the converted update to AppendUpdate.
type countedPartition CounterUpdate

// Key implements Partition.
func (p *countedPartition) Key() Key { return p.update.Key() }

// Deletion implements Partition.
func (p *countedPartition) Deletion() Deletion { return p.update.Deletion() }

// Close implements Partition.
func (p *countedPartition) Close() error { return nil }

// StaticRow implements Partition.
func (p *countedPartition) StaticRow() *Row { return p.staticOut }

// Next implements Partition.
func (p *countedPartition) Next() (*Unfiltered, error) {
	un, err := p.update.Next()
	if err != nil || un == nil || un.Row == nil || !hasIncrement(un.Row) {
		return un, err
	}
	before, err := p.now.at(un.Row.Clustering.Order)
	if err != nil {
		return nil, err
	}
	p.row = *un.Row
	p.row.Cells = p.applyIncrements(un.Row, before)
	p.out = Unfiltered{Row: &p.row}
	return &p.out, nil
}

// at returns the existing row with this Order, or nil. Calls must be in ascending order.
func (r *existingRows) at(order []byte) (*Row, error) {
	for !r.end {
		if r.row == nil {
			un, err := r.partition.Next()
			if err != nil {
				return nil, err
			}
			if un == nil {
				r.end = true
				break
			}
			r.row = un.Row
		}
		switch bytes.Compare(r.row.Clustering.Order, order) {
		case 0:
			return r.row, nil
		case 1:
			return nil, nil
		}
		r.row = nil
	}
	return nil, nil
}

// applyIncrements returns the cells of r, in which each increment is replaced with this node's updated shard.
func (p *countedPartition) applyIncrements(r, before *Row) []Cell {
	from := len(p.cells)
	p.cells = append(p.cells, r.Cells...)
	out := p.cells[from:len(p.cells):len(p.cells)]
	for i := range out {
		delta, ok := counterDelta(&out[i])
		if !ok {
			continue
		}

		if p.sum != nil {
			out[i].Value = p.sum.shards[counterCell{r.Static, string(r.Clustering.Order), out[i].Column}]
			assert.That(out[i].Value != nil, "row: a sum of counter updates lacks one of their counters")
			continue
		}

		s := p.next
		if c := before.SimpleCell(out[i].Column); c != nil {
			clock, part := CounterPart(c.Value, s.id)
			// The clock must exceed the existing shard's clock. It is also at least the clock that the caller derives
			// from the current time, so that it keeps increasing even if a deletion has removed the existing shard.
			s.clock = max(s.clock, clock+1)
			s.part = part
		}

		// The new shard replaces this node's old one in a merge, so it must hold the total. The increment alone would
		// lose the node's earlier increments.
		s.part += delta
		out[i].Value = appendContext(nil, []shard{s})
		if p.shards != nil {
			p.shards[counterCell{r.Static, string(r.Clustering.Order), out[i].Column}] = out[i].Value
		}
	}
	return out
}

// SimpleCell returns the cell of a simple column, or nil if there is none or r is nil.
func (r *Row) SimpleCell(column int32) *Cell {
	if r == nil {
		return nil
	}
	for i := range r.Cells {
		if r.Cells[i].Column == column {
			return &r.Cells[i]
		}
	}
	return nil
}
