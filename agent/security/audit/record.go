package audit

import (
	"encoding/hex"
	"net/netip"
	"strconv"
	"time"
	"unicode"
	"unicode/utf8"
)

// Record is one event. Only Type and Interface are required. Its strings may have any length and content, but must not
// contain secrets.
type Record struct {
	Type      Type
	Interface Interface
	Time      time.Time      // zero means now
	User      string         // the role, or the local user of the admin socket
	Source    netip.AddrPort // the caller's address; zero for the admin socket
	Via       string         // how the caller came, such as "socket", "console" or the member that forwarded it
	Keyspace  string
	Scope     string  // the table or other object
	Operation string  // the statement, or the admin operation and its arguments
	Error     string  // why the request failed or was refused
	Batch     [8]byte // shared by the records of one batch; zero otherwise
	Count     int     // the number of events that the record stands for; zero means one

	since time.Time // set in a summary: the start of the period that it covers
}

// formatVersion is the version of docs/format/audit.md.
const formatVersion = "1"

// The limits on the fields of a record, in bytes after escaping. Together they keep a line below lineBytesMax.
const (
	// OperationBytesMax is the length at which Record.Operation is truncated.
	OperationBytesMax = 16 << 10
	// refusedBytesMax replaces OperationBytesMax for refusals, whose text an attacker chooses.
	refusedBytesMax = 256
	errorBytesMax   = 256
	nameBytesMax    = 256
	lineBytesMax    = 20 << 10
)

// unauthenticated reports whether the record was caused by a party that has not proved who it is.
func (r *Record) unauthenticated() bool {
	isAnonymousAdmin := r.Type == AdminRefused && r.User == ""
	return r.Type == LoginError || r.Type == PeerRefused || isAnonymousAdmin
}

// role returns whose allowance pays for the record. All unauthenticated parties share one.
func (r *Record) role() string {
	if r.unauthenticated() {
		return ""
	}
	return r.User
}

// appendJSON appends the record as one line. It does not use encoding/json, because it runs for every statement and
// must not allocate.
func (r *Record) appendJSON(b []byte, host string) []byte {
	info := r.Type.info()
	b = appendHead(b, r.Time, host)
	b = append(b, `","type":"`...)
	b = append(b, info.name...)
	b = append(b, `","category":"`...)
	b = append(b, info.category...)
	if r.Type != recordsDropped {
		b = append(b, `","interface":"`...)
		b = append(b, r.Interface.String()...)
	}
	b = append(b, '"')

	truncated := false
	b = appendField(b, `,"user":"`, r.User, nameBytesMax, &truncated)
	b = appendSource(b, r.Source)
	b = appendField(b, `,"via":"`, r.Via, nameBytesMax, &truncated)
	if r.Batch != [8]byte{} {
		b = append(hex.AppendEncode(append(b, `,"batch":"`...), r.Batch[:]), '"')
	}
	b = appendField(b, `,"keyspace":"`, r.Keyspace, nameBytesMax, &truncated)
	b = appendField(b, `,"scope":"`, r.Scope, nameBytesMax, &truncated)

	operationMax := OperationBytesMax
	if info.stream == refusalsStream {
		operationMax = refusedBytesMax
	}
	b = appendField(b, `,"operation":"`, r.Operation, operationMax, &truncated)
	b = appendField(b, `,"error":"`, r.Error, errorBytesMax, &truncated)

	if r.Count > 0 {
		b = strconv.AppendInt(append(b, `,"count":`...), int64(r.Count), 10)
	}
	if !r.since.IsZero() {
		b = append(appendTime(append(b, `,"since":"`...), r.since), '"')
	}
	return appendEnd(b, truncated)
}

// appendHead starts a line. It leaves the quotes of the host open.
func appendHead(b []byte, t time.Time, host string) []byte {
	b = appendTime(append(b, `{"timestamp":"`...), t)
	b = append(b, `","v":`+formatVersion+`,"host":"`...)
	return append(b, host...)
}

func appendSource(b []byte, source netip.AddrPort) []byte {
	if a := source.Addr(); a.IsValid() {
		b = append(a.Unmap().WithZone("").AppendTo(append(b, `,"source":"`...)), '"')
		if port := source.Port(); port != 0 {
			b = strconv.AppendUint(append(b, `,"port":`...), uint64(port), 10)
		}
	}
	return b
}

func appendEnd(b []byte, truncated bool) []byte {
	if truncated {
		b = append(b, `,"truncated":true`...)
	}
	return append(b, '}', '\n')
}

// appendTime appends a time in UTC with exactly six decimals, so that lines sort by time as text.
func appendTime(b []byte, t time.Time) []byte {
	b = t.UTC().AppendFormat(b, time.RFC3339) // this layout has a fast path, unlike layouts with fixed decimals
	dot := len(b) - 1                         // the position of the Z
	b = strconv.AppendInt(b[:dot], int64(1e6+t.Nanosecond()/1e3), 10)
	b[dot] = '.' // replaces the leading 1, which was added to keep the zeros
	return append(b, 'Z')
}

// appendField appends a string field unless it is empty. The argument start is the JSON text that precedes the value,
// up to its opening quote. At most bytesMax bytes of the escaped value are written.
//
// Besides what JSON requires, it escapes all characters that are not printable. A reader could otherwise be deceived by
// terminal control sequences, Unicode line separators or changes of writing direction.
func appendField(b []byte, start, value string, bytesMax int, truncated *bool) []byte {
	if value == "" {
		return b
	}
	b = append(b, start...)
	end := len(b) + bytesMax
	for value != "" {
		n := 0
		most := min(len(value), end-len(b))
		for n < most && value[n]-' ' < 0x7f-' ' && value[n] != '"' && value[n] != '\\' {
			n++
		}
		b = append(b, value[:n]...)
		value = value[n:]
		if value == "" {
			break
		}
		c, size := utf8.DecodeRuneInString(value)
		before := len(b)
		if b = appendRune(b, c); len(b) > end {
			b, *truncated = b[:before], true
			break
		}
		value = value[size:]
	}
	return append(b, '"')
}

func appendRune(b []byte, c rune) []byte {
	const digits = "0123456789abcdef"
	switch {
	case c == '"' || c == '\\':
		return append(b, '\\', byte(c))
	case c == '\n':
		return append(b, '\\', 'n')
	case unicode.IsPrint(c):
		return utf8.AppendRune(b, c)
	case c > 0xffff:
		return utf8.AppendRune(b, unicode.ReplacementChar)
	}
	return append(b, '\\', 'u', digits[c>>12], digits[c>>8&15], digits[c>>4&15], digits[c&15])
}
