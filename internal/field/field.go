// Package field reads and writes the fields of binary formats that must be fast or compact: rows, the messages of
// the read and write paths, gossip and repair hashes. Metadata and control messages use internal/codec instead.
//
// Fixed-width integers are big-endian. A vint is the variable-length integer of Cassandra's SSTables, and a block
// is an unsigned vint length followed by that many bytes. docs/format/README.md lists the stored formats.
package field

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// AppendBlock appends the length of b, then b.
func AppendBlock(dst, b []byte) []byte {
	return append(types.AppendUnsignedVInt(dst, uint64(len(b))), b...)
}

// AppendRanges appends the number of ranges, then each range.
func AppendRanges(dst []byte, rs []token.Range) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(rs)))
	for _, r := range rs {
		dst = AppendRange(dst, r)
	}
	return dst
}

// AppendRange appends both tokens of a range, each as an 8-byte prefix and a block.
func AppendRange(dst []byte, r token.Range) []byte {
	for _, t := range [...]*token.Token{&r.Left, &r.Right} {
		dst = binary.BigEndian.AppendUint64(dst, t.Prefix)
		dst = append(types.AppendUnsignedVInt(dst, uint64(len(t.Tail))), t.Tail...)
	}
	return dst
}

// Reader reads fields from a byte slice, front to back. After the first error, all further reads return zero values, so
// a caller needs to check only once at the end, with Err or Done. The slices that it returns point into the input.
type Reader struct {
	rest []byte
	err  error
}

// Read returns a Reader of b.
func Read(b []byte) Reader { return Reader{rest: b} }

// ErrShort means that the input ends in the middle of a field.
var ErrShort = errors.New("unexpected end of data")

// Fail records err, unless there is an earlier error, and discards the remaining input.
func (r *Reader) Fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.rest = nil
}

// Failf is Fail with a formatted error.
func (r *Reader) Failf(format string, args ...any) {
	if r.err == nil {
		r.Fail(fmt.Errorf(format, args...))
	}
}

// Err returns the first error.
func (r *Reader) Err() error { return r.err }

// OK reports whether there has been no error.
func (r *Reader) OK() bool { return r.err == nil }

// Done returns the first error, or an error if unread input remains. The argument what names the format and prefixes
// the message.
func (r *Reader) Done(what string) error {
	if len(r.rest) > 0 {
		r.Failf("%d trailing bytes", len(r.rest))
	}
	if r.err != nil {
		return fmt.Errorf("%s: %w", what, r.err)
	}
	return nil
}

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return len(r.rest) }

// Peek returns the unread bytes without consuming them.
func (r *Reader) Peek() []byte { return r.rest }

// Skip consumes n of the bytes that Peek has returned.
func (r *Reader) Skip(n int) { r.rest = r.rest[n:] }

// Rest reads all remaining bytes.
func (r *Reader) Rest() []byte {
	rest := r.rest
	r.rest = nil
	return rest
}

// Take reads n bytes. The result has no spare capacity, so appending to it cannot overwrite the input.
func (r *Reader) Take(n uint64) []byte {
	if uint64(len(r.rest)) < n {
		r.Fail(ErrShort)
		return nil
	}
	taken := r.rest[:n:n]
	r.rest = r.rest[n:]
	return taken
}

// ID reads 16 bytes, such as a host id, table id or ballot.
func (r *Reader) ID() (id [16]byte) {
	copy(id[:], r.Take(16))
	return id
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.rest) == 0 {
		r.Fail(ErrShort)
		return 0
	}
	v := r.rest[0]
	r.rest = r.rest[1:]
	return v
}

// Flags reads one byte of flags. It fails if a bit outside the mask known is set.
func (r *Reader) Flags(known byte) byte {
	flags := r.Byte()
	if flags&^known != 0 {
		r.Failf("unknown flags %#x", flags)
		return 0
	}
	return flags
}

// Uint16 reads a 2-byte integer.
func (r *Reader) Uint16() (v uint16) {
	if b := r.Take(2); b != nil {
		v = binary.BigEndian.Uint16(b)
	}
	return v
}

// Uint32 reads a 4-byte integer.
func (r *Reader) Uint32() (v uint32) {
	if b := r.Take(4); b != nil {
		v = binary.BigEndian.Uint32(b)
	}
	return v
}

// Uint64 reads an 8-byte integer.
func (r *Reader) Uint64() (v uint64) {
	if b := r.Take(8); b != nil {
		v = binary.BigEndian.Uint64(b)
	}
	return v
}

// Uvint reads an unsigned vint.
func (r *Reader) Uvint() uint64 {
	v, n := types.UnsignedVInt(r.rest)
	if n <= 0 {
		r.Fail(ErrShort)
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// Vint reads a signed vint, which is zigzag-encoded.
func (r *Reader) Vint() int64 {
	u := r.Uvint()
	return int64(u>>1) ^ -int64(u&1)
}

// UvintUpTo reads an unsigned vint, and fails if it exceeds limit.
func (r *Reader) UvintUpTo(limit uint64) uint64 {
	v := r.Uvint()
	if v > limit {
		r.Failf("value %d exceeds the limit of %d", v, limit)
		return 0
	}
	return v
}

// Uvint63 reads an unsigned vint that fits an int64.
func (r *Reader) Uvint63() int64 { return int64(r.UvintUpTo(math.MaxInt64)) }

// Count reads the number of elements that follow. It fails if the remaining input is too short for that many elements
// of at least bytesMin bytes each, so it is safe to allocate for the result.
func (r *Reader) Count(bytesMin uint64) uint64 {
	n := r.Uvint()
	if n > uint64(len(r.rest))/bytesMin {
		r.Fail(ErrShort)
		return 0
	}
	return n
}

// Block reads what AppendBlock writes. The result is nil only after an error.
func (r *Reader) Block() []byte { return r.Take(r.Uvint()) }

// Ranges reads what AppendRanges writes. It fails if a range wraps around the ring.
func (r *Reader) Ranges() (out []token.Range) {
	for n := r.Count(18); n > 0; n-- {
		out = append(out, r.Range())
	}
	return out
}

// Range reads what AppendRange writes. It fails if the range wraps around the ring.
func (r *Reader) Range() (out token.Range) {
	for _, t := range [...]*token.Token{&out.Left, &out.Right} {
		t.Prefix = r.Uint64()
		t.Tail = string(r.Block())
	}
	if r.err == nil && out.TrulyWraps() {
		r.Fail(errors.New("token range wraps around the ring"))
	}
	return out
}
