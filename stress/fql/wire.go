package fql

import (
	"bytes"
	"encoding/binary"
	"math"
	"unicode/utf16"
	"unicode/utf8"
)

// The codes of Chronicle's binary wire format that Cassandra's records use. A value starts with a code, and numbers are
// little-endian. A code below 0x80 is that integer.
const (
	codeLength8   = 0x80 // then a length, and a byte string that starts with codeBytes
	codeLength16  = 0x81
	codeLength32  = 0x82
	codeBytes     = 0x8a
	codePadding32 = 0x8e // then a length, and that many bytes to ignore
	codePadding   = 0x8f
	codeFloat32   = 0x90 // also for an integer that it represents exactly
	codeFloat64   = 0x91
	codeUint8     = 0xa1
	codeUint16    = 0xa2
	codeUint32    = 0xa3
	codeInt8      = 0xa4
	codeInt16     = 0xa5
	codeInt32     = 0xa6
	codeInt64     = 0xa7
	codeLongText  = 0xb8 // then a varint length
	codeNull      = 0xbb
	codeName      = 0xc0 // plus the length of a field's name
	codeText      = 0xe0 // plus the length
)

// wire decodes the fields of a record. After an error, corrupt is set and the results are meaningless.
type wire struct {
	rest    []byte
	corrupt bool
}

func (w *wire) take(n uint64) []byte {
	if w.corrupt || n > uint64(len(w.rest)) {
		w.corrupt = true
		return nil
	}
	b := w.rest[:n:n]
	w.rest = w.rest[n:]
	return b
}

// unsigned reads a number of up to 8 bytes.
func (w *wire) unsigned(size uint64) uint64 {
	var b [8]byte
	copy(b[:], w.take(size))
	return binary.LittleEndian.Uint64(b[:])
}

func (w *wire) code() byte {
	for {
		switch code := byte(w.unsigned(1)); code {
		case codePadding:
		case codePadding32:
			w.take(w.unsigned(4))
		default:
			return code
		}
	}
}

// field consumes the name of the next field, and returns w to read its value.
func (w *wire) field(name string) *wire {
	if int(w.code()) != codeName+len(name) || string(w.take(uint64(len(name)))) != name {
		w.corrupt = true
	}
	return w
}

func (w *wire) integer() int64 {
	code := w.code()
	switch code {
	case codeUint8:
		return int64(w.unsigned(1))
	case codeUint16:
		return int64(w.unsigned(2))
	case codeUint32:
		return int64(w.unsigned(4))
	case codeInt8:
		return int64(int8(w.unsigned(1)))
	case codeInt16:
		return int64(int16(w.unsigned(2)))
	case codeInt32:
		return int64(int32(w.unsigned(4)))
	case codeInt64:
		return int64(w.unsigned(8))
	case codeFloat32:
		return int64(math.Float32frombits(uint32(w.unsigned(4))))
	case codeFloat64:
		return int64(math.Float64frombits(w.unsigned(8)))
	}
	if code >= codeLength8 {
		w.corrupt = true
	}
	return int64(code)
}

// count reads the number of statements or values. The native protocol has 16 bits for either.
func (w *wire) count() int {
	n := w.integer()
	if n < 0 || n > int64(min(len(w.rest), math.MaxUint16)) {
		w.corrupt = true
		return 0
	}
	return int(n)
}

// text reads a string. Null is the empty string.
func (w *wire) text() string {
	switch code := w.code(); {
	case code >= codeText:
		return fromCESU8(w.take(uint64(code - codeText)))
	case code == codeLongText:
		n, size := binary.Uvarint(w.rest)
		if size > 0 {
			w.rest = w.rest[size:]
			return fromCESU8(w.take(n))
		}
	case code == codeNull:
		return ""
	}
	w.corrupt = true
	return ""
}

// bytes returns a copy of a byte string, or nil for null.
func (w *wire) bytes() []byte {
	switch code := w.code(); code {
	case codeNull:
		return nil
	case codeLength8, codeLength16, codeLength32:
		b := w.take(w.unsigned(1 << (code - codeLength8)))
		if len(b) > 0 && b[0] == codeBytes {
			return bytes.Clone(b[1:])
		}
	}
	w.corrupt = true
	return nil
}

// fromCESU8 converts Java's encoding, in which a character above U+FFFF is two surrogates of three bytes each.
func fromCESU8(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	out := make([]byte, 0, len(b))
	for len(b) > 0 {
		if len(b) >= 6 && b[0] == 0xed && b[3] == 0xed {
			if c := utf16.DecodeRune(surrogate(b), surrogate(b[3:])); c != utf8.RuneError {
				out = utf8.AppendRune(out, c)
				b = b[6:]
				continue
			}
		}
		out = append(out, b[0])
		b = b[1:]
	}
	return string(out)
}

func surrogate(b []byte) rune { return 0xd000 | rune(b[1]&0x3f)<<6 | rune(b[2]&0x3f) }
