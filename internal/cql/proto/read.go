package proto

import (
	"encoding/binary"
	"net/netip"
	"unicode/utf8"

	"helenus"
)

// reader decodes a message body. After the first failure it keeps that error in err and all further reads return zero
// values, so callers can check err once at the end. A loop must still check it in each iteration.
type reader struct {
	b   []byte
	err *helenus.Error
	// lenientUTF8 accepts invalid UTF-8. It is set for responses, because Cassandra misencodes non-ASCII type names.
	lenientUTF8 bool
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = protocolErrorf(format, args...)
	}
	r.b = nil
}

func (r *reader) take(n int) []byte {
	if n > len(r.b) {
		r.fail("Not enough bytes: %d wanted, %d left", n, len(r.b))
		return nil
	}
	out := r.b[:n:n]
	r.b = r.b[n:]
	return out
}

func (r *reader) u8() uint8 {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) u16() uint16 {
	if b := r.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *reader) i32() int32 {
	if b := r.take(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (r *reader) i64() int64 {
	if b := r.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// short reads a [string] or [short bytes], which has a 16-bit length prefix.
func (r *reader) short() []byte { return r.take(int(r.u16())) }

func (r *reader) string() string { return string(r.text(r.short())) }

// text returns b if it is valid UTF-8, and fails otherwise. Strings from clients end up in error messages and logs,
// which must be valid UTF-8.
func (r *reader) text(b []byte) []byte {
	if r.lenientUTF8 || utf8.Valid(b) {
		return b
	}
	at := 0
	for at < len(b) {
		c, n := utf8.DecodeRune(b[at:])
		if c == utf8.RuneError && n == 1 {
			break
		}
		at += n
	}
	r.fail("Cannot decode string as UTF8: '%x'", b[at:min(len(b), at+32)])
	return nil
}

// long reads a [long string], which has a 32-bit length prefix.
func (r *reader) long() []byte {
	n := r.i32()
	if n < 0 {
		r.fail("Invalid negative length %d of a string", n)
		return nil
	}
	return r.take(int(n))
}

// bytes reads a [bytes]. It returns nil for null, which is encoded as any negative length.
func (r *reader) bytes() []byte {
	n := r.i32()
	if n < 0 {
		return nil
	}
	return r.take(int(n))
}

// value reads a [value] (section 3). A length of -1 means null. From v4 on, a length of -2 means unset.
func (r *reader) value(v Version) Value {
	n := r.i32()
	switch {
	case n >= 0:
		return Value{Bytes: r.take(int(n))}
	case n == -1 || v < V4:
		return Value{}
	case n == -2:
		return Value{Unset: true}
	}
	r.fail("Invalid ByteBuf length %d", n)
	return Value{}
}

// count validates a count of n items of at least size bytes each against the remaining input, so that it is safe to
// allocate for them.
func (r *reader) count(n int, size int, what string) int {
	if n < 0 || n > len(r.b)/size {
		r.fail("Invalid count %d of %s in %d bytes", n, what, len(r.b))
		return 0
	}
	return n
}

func (r *reader) strings() []string {
	n := r.count(int(r.u16()), 2, "strings")
	if n == 0 {
		return nil
	}
	out := make([]string, 0, n)
	for range n {
		out = append(out, r.string())
	}
	return out
}

// payload reads a custom payload, a [bytes map]. It validates the entries and returns them still encoded.
func (r *reader) payload() Payload {
	start := r.b
	n := int(r.u16())
	for i := 0; i < n && r.err == nil; i++ {
		r.short()
		r.bytes()
	}
	if r.err != nil {
		return nil
	}
	return Payload(start[: len(start)-len(r.b) : len(start)-len(r.b)])
}

func (r *reader) consistency() helenus.Consistency {
	c := helenus.Consistency(r.u16())
	if !c.Valid() {
		r.fail("Unknown code %d for a consistency level", uint16(c))
		return 0
	}
	return c
}

func (r *reader) address() netip.Addr {
	a, ok := netip.AddrFromSlice(r.take(int(r.u8())))
	if !ok {
		r.fail("Invalid IP address")
	}
	return a
}

func (r *reader) inet() netip.AddrPort {
	a := r.address()
	return netip.AddrPortFrom(a, uint16(r.i32()))
}
