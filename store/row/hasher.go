package row

import (
	"math/bits"

	"helenus/internal/cql/schema"
	"helenus/internal/field"
	"helenus/internal/token"
)

// hashBytes is the amount of encoded rows that a Hasher buffers before hashing them.
const hashBytes = 32 << 10

// Hasher hashes partitions for repair. The hash depends only on the content, not on how the rows are spread over
// memtables and SSTables.
type Hasher struct {
	buf []byte
	// spilled has hashed the start of the buffer, if a row with Pieces made it too long to keep. buf has the rest.
	spilled token.Murmur3Stream
	sum     uint64
	// Bytes is the encoded size of the last partition.
	Bytes int64
	// Expires and Deleted say when the hash of the last partition becomes outdated without a write. Expires is the
	// earliest time at which one of its live cells expires. Deleted is the local time of its oldest tombstone, which
	// leaves the hash when it is purged; an expired cell counts as a tombstone from the time it was written. Both are
	// in Unix seconds, and are zero if there is no such time.
	Expires, Deleted int64
	// BlockBytes is the target size of the blocks of a large partition; zero disables blocks. Blocks holds the blocks
	// of the last partition, if it was large.
	BlockBytes int
	Blocks     []Block
	blockState blockState
}

// noteLocalTime updates Expires or Deleted for one cell or deletion.
func (h *Hasher) noteLocalTime(localTime int64, ttl int32, now int64) {
	switch {
	case localTime == NoDeletionTime:
	case ttl > 0 && localTime > now:
		h.Expires = Earlier(h.Expires, localTime)
	default:
		h.Deleted = Earlier(h.Deleted, localTime-int64(ttl))
	}
}

// Earlier returns the earlier of two times, where zero means unset.
func Earlier(a, b int64) int64 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// row appends the encoding of r to the buffer. If r has Pieces, it also returns the hash of that encoding.
func (h *Hasher) row(e *Encoding, r *Row, now int64) (own token.Murmur3Stream, err error) {
	h.noteLocalTime(r.Deletion.LocalTime, 0, now)
	h.noteLocalTime(r.Liveness.LocalTime, r.Liveness.TTL, now)
	for _, d := range r.Complex {
		h.noteLocalTime(d.Deletion.LocalTime, 0, now)
	}

	count := 0
	err = r.EachPiece(func(cells []Cell) error {
		count += len(cells)
		for i := range cells {
			h.noteLocalTime(cells[i].LocalTime, cells[i].WrittenTTL(), now)
		}
		return nil
	})
	if err != nil {
		return own, err
	}

	if r.Pieces == nil {
		h.buf = e.AppendRow(h.buf, r)
		return own, nil
	}

	var last previousTimes
	from := len(h.buf)
	h.buf = e.appendRowHead(h.buf, r, count, &last)
	own.Add(h.buf[from:])
	err = r.EachPiece(func(cells []Cell) error {
		h.spilled.Add(h.buf)
		h.buf = e.appendCells(h.buf[:0], r.Static, cells, &last)
		own.Add(h.buf)
		return nil
	})
	return own, err
}

// Partition consumes p and returns its hash. p must already be merged, and purged as of now (in seconds).
func (h *Hasher) Partition(t *schema.Table, p Partition, now int64) (uint64, error) {
	e := Encoding{Table: t}
	h.sum = 0
	h.Blocks = nil
	h.blockState = blockState{open: Live()}
	h.Bytes = 0
	h.Expires = 0
	h.Deleted = 0
	h.spilled = token.Murmur3Stream{}

	h.buf = field.AppendBlock(h.buf[:0], p.Key().Bytes)
	h.buf = e.AppendDeletion(h.buf, p.Deletion())
	h.noteLocalTime(p.Deletion().LocalTime, 0, now)
	if static := p.StaticRow(); static != nil {
		if _, err := h.row(&e, static, now); err != nil {
			return 0, err
		}
	}

	for {
		u, err := p.Next()
		if err != nil {
			return 0, err
		}
		if u == nil {
			h.mix()
			h.endBlocks()
			return h.sum, nil
		}

		from := len(h.buf)
		var own token.Murmur3Stream
		if u.Row != nil {
			if own, err = h.row(&e, u.Row, now); err != nil {
				return 0, err
			}
		} else {
			h.buf = e.AppendMarker(h.buf, u.Marker)
			h.noteLocalTime(u.Marker.Before.LocalTime, 0, now)
			h.noteLocalTime(u.Marker.After.LocalTime, 0, now)
		}

		if h.BlockBytes > 0 {
			var unhashed []byte
			if own.Len() == 0 {
				unhashed = h.buf[from:]
			}
			h.addToBlock(u, &own, unhashed)
		}
		if h.buffered() >= hashBytes {
			h.mix()
		}
	}
}

// mix folds the buffered bytes into the partition's hash and empties the buffer.
func (h *Hasher) mix() {
	h.sum = mixed(h.sum, &h.spilled, h.buf)
	h.Bytes += h.buffered()
	h.buf, h.spilled = h.buf[:0], token.Murmur3Stream{}
}

func (h *Hasher) buffered() int64 { return h.spilled.Len() + int64(len(h.buf)) }

// mixed folds the bytes that start has hashed, followed by rest, into sum.
func mixed(sum uint64, start *token.Murmur3Stream, rest []byte) uint64 {
	h1, h2 := start.Sum(rest)
	return bits.RotateLeft64(sum, 23)*0x9e3779b97f4a7c15 + (h1 ^ bits.RotateLeft64(h2, 32))
}
