package proto

import (
	"math"
	"net/netip"
	"strings"

	"helenus"
)

// AppendAuthenticate appends the body of AUTHENTICATE.
func AppendAuthenticate(dst []byte, class string) []byte { return appendString(dst, class) }

// AppendToken appends the body of AUTH_CHALLENGE or AUTH_SUCCESS; nil is null.
func AppendToken(dst, token []byte) []byte { return appendBytes(dst, token) }

// Support is one entry of SUPPORTED.
type Support struct {
	Key    string
	Values []string
}

// AppendSupported appends the body of SUPPORTED.
func AppendSupported(dst []byte, entries []Support) []byte {
	dst = appendU16(dst, len(entries))
	for _, e := range entries {
		dst = appendStrings(appendString(dst, e.Key), e.Values)
	}
	return dst
}

// EventType is a kind of event that a client can register for (section 4.1.8).
type EventType string

// The types of event.
const (
	EventTopology EventType = "TOPOLOGY_CHANGE"
	EventStatus   EventType = "STATUS_CHANGE"
	EventSchema   EventType = "SCHEMA_CHANGE"
)

// Event is the body of an EVENT message. Topology events (NEW_NODE, REMOVED_NODE, MOVED_NODE) and status events (UP,
// DOWN) use Change and Node. Schema events use Schema.
type Event struct {
	Type   EventType
	Change string
	Node   netip.AddrPort
	Schema SchemaChange
}

// AppendEvent appends the body of EVENT.
func AppendEvent(dst []byte, v Version, e *Event) []byte {
	dst = appendString(dst, string(e.Type))
	if e.Type == EventSchema {
		return appendChange(dst, v, &e.Schema)
	}
	return appendInet(appendString(dst, e.Change), e.Node)
}

// Extras are the optional fields that precede a response body. Warnings and custom payloads are sent only in protocol
// v4 and later.
type Extras struct {
	Tracing    [16]byte
	HasTracing bool
	Warnings   []string
	Payload    Payload
}

// append encodes the extras that version v supports and returns the header flags for them.
func (e *Extras) append(dst []byte, v Version) ([]byte, HeaderFlags) {
	var f HeaderFlags
	if e.HasTracing {
		dst = append(dst, e.Tracing[:]...)
		f |= FlagTracing
	}
	if len(e.Warnings) > 0 && v >= V4 {
		dst = appendStrings(dst, e.Warnings)
		f |= FlagWarning
	}
	if e.Payload.Len() > 0 && v >= V4 {
		dst = append(dst, e.Payload...)
		f |= FlagPayload
	}
	return dst, f
}

// codeCDCFailure is a protocol error code that package helenus does not define.
const codeCDCFailure helenus.ErrorCode = 0x1600

// downgrade returns the closest error code that version v supports.
func downgrade(v Version, e *helenus.Error) (code helenus.ErrorCode, writeType helenus.WriteType) {
	code, writeType = e.Code, e.WriteType
	if v < V5 && code == helenus.CodeCASUnknown {
		return helenus.CodeWriteTimeout, helenus.WriteCAS
	}
	if v < V4 {
		switch code {
		case helenus.CodeReadFailure:
			code = helenus.CodeReadTimeout
		case helenus.CodeWriteFailure:
			code = helenus.CodeWriteTimeout
		case helenus.CodeFunctionFailure, codeCDCFailure:
			code = helenus.CodeInvalid
		}
	}
	return code, writeType
}

// errorText makes s a valid [string]. It replaces invalid UTF-8, which quoted values may contain, and truncates at a
// character boundary.
func errorText(s string) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	if len(s) < 1<<16 {
		return s
	}
	return strings.ToValidUTF8(s[:1<<16-1], "")
}

// AppendError appends the body of ERROR (section 9), downgraded for version v if necessary.
func AppendError(dst []byte, v Version, e *helenus.Error) []byte {
	code, writeType := downgrade(v, e)
	message := errorText(e.Message)
	if code == helenus.CodeInvalid && e.Code == helenus.CodeFunctionFailure {
		// Protocol v3 has no code for a function failure, so Cassandra puts the code's name in the message.
		message = "ERROR FUNCTION_FAILURE: " + message
	}
	dst = appendString(appendI32(dst, int(code)), message)

	counts := func() {
		dst = appendI32(appendI32(appendConsistency(dst, e.Consistency), e.Alive), e.Required)
	}
	switch code {
	case helenus.CodeUnavailable:
		dst = appendI32(appendI32(appendConsistency(dst, e.Consistency), e.Required), e.Alive)
	case helenus.CodeWriteTimeout:
		counts()
		dst = appendString(dst, string(writeType))
		if v >= V5 && writeType == helenus.WriteCAS {
			dst = appendU16(dst, e.Contentions)
		}
	case helenus.CodeReadTimeout:
		counts()
		dst = append(dst, flagByte(e.DataPresent))
	case helenus.CodeReadFailure:
		counts()
		dst = append(appendFailures(dst, v, e.Failures), flagByte(e.DataPresent))
	case helenus.CodeWriteFailure:
		counts()
		dst = appendString(appendFailures(dst, v, e.Failures), string(writeType))
	case helenus.CodeCASUnknown:
		counts()
	case helenus.CodeFunctionFailure:
		dst = appendStrings(appendString(appendString(dst, e.Keyspace), e.Table), e.Args)
	case helenus.CodeAlreadyExists:
		dst = appendString(appendString(dst, e.Keyspace), e.Table)
	case helenus.CodeUnprepared:
		dst = appendString(dst, e.ID)
	}
	return dst
}

func flagByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// appendFailures writes the failure count and, from v5 on, each replica's address (without a port) and reason code.
func appendFailures(dst []byte, v Version, list []helenus.Failure) []byte {
	dst = appendI32(dst, len(list))
	if v < V5 {
		return dst
	}
	for _, f := range list {
		if f.Reason > math.MaxUint8 { // one of our own, and some drivers cannot decode a code that they do not know
			f.Reason = 0
		}
		dst = appendU16(appendAddress(dst, f.From.Addr()), int(f.Reason))
	}
	return dst
}
