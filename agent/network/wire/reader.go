package wire

import (
	"hash/crc32"

	"helenus/internal/budget"
)

// frameReader splits the bytes of a connection into frames. It keeps a small buffer, and borrows a large one for a
// large frame after charging it to the budget.
type frameReader struct {
	buf        []byte // either small or large.frame
	small      []byte
	large      *Block
	start, end int
	skip       int // bytes left of a body for which there was no memory
	bodyMax    int
	budget     *budget.Budget
	charged    int64
	oversized  chan struct{} // see takeTurn; may be nil
	hasTurn    bool
	incomplete bool // next has seen the start of a frame, and has not returned it yet
}

// restBytes is the size of the small buffer.
const restBytes = 32 << 10

// buffer returns the space for the next read. It is never empty.
func (r *frameReader) buffer() []byte {
	if r.start == r.end {
		r.start, r.end = 0, 0
		if len(r.buf) != restBytes {
			r.release()
			if r.small == nil {
				r.small = make([]byte, restBytes)
			}
			r.buf = r.small
		}
	}
	if r.end == len(r.buf) {
		r.end = copy(r.buf, r.buf[r.start:r.end])
		r.start = 0
	}
	return r.buf[r.end:]
}

func (r *frameReader) fill(n int) {
	n = max(n, 0)
	r.end += n
	if r.skip > 0 {
		drop := min(r.skip, r.end-r.start)
		r.skip -= drop
		r.start += drop
	}
}

func (r *frameReader) release() {
	r.budget.Release(r.charged)
	r.charged = 0
	r.large.Release()
	r.buf, r.large = nil, nil
}

// next returns the next frame. ok is false if the frame has not arrived completely. The body is valid until the next
// call of r.buffer. If there was no memory for the body, the body is skipped and denied is true.
func (r *frameReader) next() (h header, body []byte, denied, ok bool, err error) {
	if !r.incomplete {
		r.endTurn()
	}
	r.incomplete = false

	have := r.buf[r.start:r.end]
	if len(have) < headerBytes {
		return h, nil, false, false, nil
	}
	if h, err = parseHeader(have, r.bodyMax); err != nil {
		return h, nil, false, false, err
	}

	size := headerBytes + int(h.length)
	if len(have) < size {
		if size > len(r.buf) && !r.grow(size) {
			r.start += headerBytes
			r.skip = int(h.length)
			r.fill(0)
			return h, nil, true, true, nil
		}
		r.incomplete = true
		return h, nil, false, false, nil
	}

	body = have[headerBytes:size]
	if crc32.Checksum(body, castagnoli()) != h.sum {
		return h, nil, false, false, garbagef("frame body checksum mismatch")
	}
	r.start += size
	return h, body, false, true, nil
}

// grow makes the buffer as large as the frame at its start.
func (r *frameReader) grow(size int) bool {
	charged := int64(size)
	if !r.budget.Charge(charged) {
		charged = 0
		if !r.takeTurn(size) {
			return false
		}
	}
	b := NewBlock(size - headerBytes)
	n := copy(b.frame, r.buf[r.start:r.end])
	r.release()
	r.buf = b.frame
	r.large = b
	r.start = 0
	r.end = n
	r.charged = charged
	return true
}

// isOversized reports whether a response is so large that it cannot rely on the budget for messages.
func isOversized(size int, messages *budget.Budget) bool { return int64(size) > messages.Limit()/4 }

// takeTurn is called for a frame that the budget has no memory for, and reports whether it may be received anyway. A
// response with a large row may exceed the whole budget, and several replicas send such responses at the same time, so
// a retry would not help. Such responses are received one at a time instead. The reader whose turn it is waits only for
// its peer.
func (r *frameReader) takeTurn(size int) bool {
	if !r.hasTurn && r.oversized != nil && isOversized(size, r.budget) {
		r.oversized <- struct{}{}
		r.hasTurn = true
	}
	return r.hasTurn
}

func (r *frameReader) endTurn() {
	if r.hasTurn {
		<-r.oversized
		r.hasTurn = false
	}
}
