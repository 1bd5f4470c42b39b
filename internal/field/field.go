// Package field writes and reads the fields of messages between nodes, and of small files.
//
// The main type is Reader. docs/format lists the fields of each message.
package field

import (
	"encoding/binary"
	"errors"
	"fmt"

	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// AppendBlock writes bytes behind their number.
func AppendBlock(dst, b []byte) []byte {
	return append(types.AppendUnsignedVInt(dst, uint64(len(b))), b...)
}

// AppendRanges writes ranges behind their number.
func AppendRanges(dst []byte, rs []token.Range) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(rs)))
	for _, r := range rs {
		dst = AppendRange(dst, r)
	}
	return dst
}

// AppendRange writes both ends of a range.
func AppendRange(dst []byte, r token.Range) []byte {
	for _, t := range [...]*token.Token{&r.Left, &r.Right} {
		dst = binary.BigEndian.AppendUint64(dst, t.Prefix)
		dst = append(types.AppendUnsignedVInt(dst, uint64(len(t.Tail))), t.Tail...)
	}
	return dst
}

// Reader takes fields from a message. After the first error, which Done tells, it gives
// zeros. What it takes is part of the message.
type Reader struct {
	rest []byte
	err  error
}

// Read begins to read a message.
func Read(message []byte) Reader { return Reader{rest: message} }

// ErrShort is the error of a message that ends too early.
var ErrShort = errors.New("it is cut short")

// Fail ends the reading.
func (r *Reader) Fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.rest = nil
}

// OK tells whether nothing was wrong until now.
func (r *Reader) OK() bool { return r.err == nil }

// Take reads so many bytes.
func (r *Reader) Take(n uint64) []byte {
	if uint64(len(r.rest)) < n {
		r.Fail(ErrShort)
		return nil
	}
	taken := r.rest[:n:n]
	r.rest = r.rest[n:]
	return taken
}

// More tells whether anything is left.
func (r *Reader) More() bool { return len(r.rest) > 0 }

// Rest reads all that is left.
func (r *Reader) Rest() []byte {
	rest := r.rest
	r.rest = nil
	return rest
}

// Number reads an unsigned vint.
func (r *Reader) Number() uint64 {
	v, n := types.UnsignedVInt(r.rest)
	if n <= 0 {
		r.Fail(ErrShort)
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// Fixed reads a number of eight bytes.
func (r *Reader) Fixed() (v uint64) {
	if b := r.Take(8); b != nil {
		v = binary.BigEndian.Uint64(b)
	}
	return v
}

// Positive reads a Number that is no count of anything here.
func (r *Reader) Positive() int64 { return int64(r.Number() & (1<<63 - 1)) }

// Count reads how many elements follow, each of which has at least so many bytes.
func (r *Reader) Count(bytesMin uint64) uint64 {
	n := r.Number()
	if n > uint64(len(r.rest))/bytesMin {
		r.Fail(ErrShort)
		return 0
	}
	return n
}

// Block reads what AppendBlock writes.
func (r *Reader) Block() []byte { return r.Take(r.Number()) }

// Ranges reads what AppendRanges writes. None of them truly wraps.
func (r *Reader) Ranges() (out []token.Range) {
	for n := r.Count(18); n > 0; n-- {
		out = append(out, r.Range())
	}
	return out
}

// Range reads a range that does not truly wrap.
func (r *Reader) Range() (out token.Range) {
	for _, t := range [...]*token.Token{&out.Left, &out.Right} {
		t.Prefix = r.Fixed()
		t.Tail = string(r.Block())
	}
	if r.err == nil && out.TrulyWraps() {
		r.Fail(errors.New("a range that wraps"))
	}
	return out
}

// Done tells what was wrong with a message, which should have ended.
func (r *Reader) Done(what string) error {
	if r.err == nil && len(r.rest) > 0 {
		r.err = fmt.Errorf("%d bytes too many", len(r.rest))
	}
	if r.err != nil {
		return fmt.Errorf("%s: %w", what, r.err)
	}
	return nil
}
