package audit

import (
	"encoding/base64"
	"encoding/hex"
	"net/netip"
	"strconv"
	"time"

	"helenus"
)

// Query is one statement in the full query log. Its text and values must not contain secrets.
type Query struct {
	Started             time.Time
	Took                time.Duration
	User                string
	Source              netip.AddrPort
	Protocol            int
	Consistency, Serial helenus.Consistency
	Timestamp           int64 // of the writes, in microseconds; 0 if there were none
	PageSize            int
	Batch               [8]byte // shared by the statements of one BATCH request; zero otherwise
	BatchKind           string
	Keyspace            string // the default keyspace
	Text                string
	Values              []string     // the bound values, as CQL literals
	Bound               []BoundValue // the same values, as the client sent them
	Truncated           bool         // the caller has left out some of the values
	Page                bool         // the request asked for a page after the first
	Redacted            bool         // Text has lost its literals, and no values are logged
	Error               string
}

// BoundValue is a value in the encoding of the native protocol. A nil Bytes is null.
type BoundValue struct {
	Bytes []byte
	Unset bool
}

// ValuesBytesMax limits both forms of the bound values of one statement together, after escaping. It keeps a line below
// queueBytesMin.
const ValuesBytesMax = 32 << 10

// appendJSON appends the statement as one line, which report.LoggedQuery can decode.
func (q *Query) appendJSON(b []byte, host string) []byte {
	number := func(start string, n int64) {
		if n != 0 {
			b = strconv.AppendInt(append(b, start...), n, 10)
		}
	}
	b = appendHead(b, q.Started, host)
	b = append(b, `","type":"QUERY"`...)
	truncated := q.Truncated
	b = appendField(b, `,"user":"`, q.User, nameBytesMax, &truncated)
	b = appendSource(b, q.Source)
	number(`,"protocol":`, int64(q.Protocol))
	b = appendField(b, `,"consistency":"`, q.Consistency.String(), nameBytesMax, &truncated)
	b = appendField(b, `,"serial_consistency":"`, q.Serial.String(), nameBytesMax, &truncated)
	number(`,"write_timestamp":`, q.Timestamp)
	number(`,"page_size":`, int64(q.PageSize))
	number(`,"micros":`, q.Took.Microseconds())
	if q.Batch != [8]byte{} {
		b = append(hex.AppendEncode(append(b, `,"batch":"`...), q.Batch[:]), '"')
	}
	b = appendField(b, `,"batch_kind":"`, q.BatchKind, nameBytesMax, &truncated)
	b = appendField(b, `,"keyspace":"`, q.Keyspace, nameBytesMax, &truncated)
	b = appendField(b, `,"query":"`, q.Text, OperationBytesMax, &truncated)
	if q.Redacted {
		b = append(b, `,"redacted":true`...)
	} else {
		end := len(b) + ValuesBytesMax
		b = appendValues(b, q.Values, &truncated)
		if !truncated {
			b = appendBound(b, q.Bound, end)
		}
	}
	if q.Page {
		b = append(b, `,"page":true`...)
	}
	b = appendField(b, `,"error":"`, q.Error, errorBytesMax, &truncated)
	return appendEnd(b, truncated)
}

// appendValues appends the field "values", unless there are none. No value may be empty.
func appendValues(b []byte, values []string, truncated *bool) []byte {
	if len(values) == 0 {
		return b
	}
	start, end := `,"values":["`, len(b)+ValuesBytesMax
	for _, v := range values {
		left := end - len(b) - len(start)
		if left <= 0 {
			*truncated = true
			break
		}
		b = appendField(b, start, v, left, truncated)
		start = `,"`
	}
	return append(b, ']')
}

// appendBound appends the field "bound" if all of it fits before the offset end. A replay has no use for a part.
func appendBound(b []byte, values []BoundValue, end int) []byte {
	if len(values) == 0 {
		return b
	}
	without := len(b)
	b = append(b, `,"bound":[`...)
	for _, v := range values {
		switch {
		case v.Unset:
			b = append(b, `"unset",`...)
		case v.Bytes == nil:
			b = append(b, `null,`...)
		default:
			b = base64.StdEncoding.AppendEncode(append(b, '"'), v.Bytes)
			b = append(b, `",`...)
		}
		if len(b) > end {
			return b[:without]
		}
	}
	b[len(b)-1] = ']'
	return b
}
