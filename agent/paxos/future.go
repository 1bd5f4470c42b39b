package paxos

import (
	"fmt"
	"math"

	"helenus/store"
	"helenus/store/row"
)

// futureBytesMax limits the size of PrepareResponse.Future. A conditional delete writes a separate tombstone for each
// cell with a future timestamp, so this also limits the size of that write.
const futureBytesMax = 8 << 20

// horizon returns the greatest timestamp that does not count as in the future.
func (po *prepareOp) horizon() int64 {
	if po.message.Horizon == 0 {
		return math.MaxInt64
	}
	return po.message.Horizon
}

// newestWith returns the greater of the response's Newest field and the given timestamp of the last Paxos round. It
// ignores the given timestamp if it is beyond the horizon, which can happen after a clock correction.
func (po *prepareOp) newestWith(timestamp int64) int64 {
	if timestamp > po.horizon() {
		return po.reply.Newest
	}
	return max(po.reply.Newest, timestamp)
}

// readFuture reads the rows a second time and returns the parts whose timestamps are beyond the horizon, for
// PrepareResponse.Future. It is called only if the first read saw such a timestamp.
func (po *prepareOp) readFuture(mode store.ReadMode) ([]byte, error) {
	read := *po.command
	// A command with a row limit only tests whether some row exists, so its rows are not needed here. The rows that the
	// statement changes are selected by po.written.
	if read.Limits.Rows > 0 {
		read.Limits = row.Limits{}
		read.Filter.Slices = nil
	}

	var updates [][]byte
	for _, c := range []*row.Command{&read, po.written} {
		if c == nil {
			continue
		}
		all := *c
		all.SampleSize = 0 // a sample could lack some of the future cells
		all.Filter.Statics, all.Filter.Regulars = row.NoColumns(c.Table)
		err := po.readTrackingNewest(&all, mode, func(ps *row.Newest) error {
			p, err := ps.Next()
			if p == nil || err != nil {
				return err
			}
			future := &boundedFuture{Partition: row.FutureParts(p, po.message.Horizon)}
			update, err := row.AppendUpdate(nil, c.Table, future)
			updates = append(updates, update)
			return err
		})
		if err != nil {
			return nil, err
		}
	}

	if len(updates) == 0 {
		return nil, nil
	}
	return row.AppendMutation(nil, updates...), nil
}

// boundedFuture wraps a partition, and fails the iteration once the rows add up to about futureBytesMax.
type boundedFuture struct {
	row.Partition
	bytes int
}

// Next implements row.Partition.
func (b *boundedFuture) Next() (*row.Unfiltered, error) {
	const overheadBytes = 16 // size overhead per row, cell or marker
	u, err := b.Partition.Next()
	switch {
	case u == nil || err != nil:
		return nil, err
	case u.Row == nil:
		b.bytes += overheadBytes + len(u.Marker.Bound.Values)
	default:
		b.bytes += overheadBytes + len(u.Row.Clustering.Values)
		for i := range u.Row.Cells {
			b.bytes += overheadBytes + len(u.Row.Cells[i].Path)
		}
	}
	if b.bytes > futureBytesMax {
		return nil, fmt.Errorf("paxos: the conditional write covers more than %d MiB of keys with timestamps in the "+
			"future; delete fewer rows at a time", futureBytesMax>>20)
	}
	return u, nil
}
