package wire

import (
	"errors"
	"fmt"
	"strings"

	"helenus"
)

// Kind says why a call failed.
type Kind uint8

const (
	// Unreachable means that there is no connection, or that it broke before the response. The request may have been
	// executed.
	Unreachable Kind = iota + 1
	// Timeout means that the response did not arrive in time. The request may have been executed.
	Timeout
	// Overloaded means that this node or the peer is at a limit on requests in flight or on their memory. If there was
	// no memory for the response, the request has been executed.
	Overloaded
	// Refused means that the handshake was rejected; see Reason.
	Refused
	// Failed means that the handler returned an error; see Code.
	Failed
)

func (k Kind) String() string {
	names := [...]string{
		Unreachable: "unreachable",
		Timeout:     "timeout",
		Overloaded:  "overloaded",
		Refused:     "refused",
		Failed:      "failed",
	}
	if k == 0 || int(k) >= len(names) {
		return fmt.Sprintf("kind %d", uint8(k))
	}
	return names[k]
}

// Error is the only type of error that a Call ends with.
type Error struct {
	Kind   Kind
	To     Target
	By     helenus.HostID    // for Refused: the node at that address
	Code   helenus.ErrorCode // for Failed and Overloaded
	Reason string
	// Cassandra reports that the node at that address is Apache Cassandra.
	Cassandra bool
}

func (e *Error) Error() string {
	return fmt.Sprintf("wire: %s: %s: %s", e.To, e.Kind, e.Reason)
}

// KindOf returns the kind of a call's error. It is 0 for nil and for other errors.
func KindOf(err error) Kind {
	var e *Error
	if errors.As(err, &e) {
		return e.Kind
	}
	return 0
}

// failureOf turns a handler's error into a code and a message, so that local and remote calls fail alike.
func failureOf(err error) (helenus.ErrorCode, string) {
	var codedErr *helenus.Error
	if errors.As(err, &codedErr) {
		return codedErr.Code, bounded(codedErr.Message)
	}
	return helenus.CodeServer, bounded(err.Error())
}

// reasonMax limits how much text from another node gets into this node's log.
const reasonMax = 1 << 10

func bounded(s string) string {
	if len(s) > reasonMax {
		s = s[:reasonMax]
	}
	return strings.ToValidUTF8(s, "?")
}

func failed(to Target, code helenus.ErrorCode, reason string) *Error {
	kind := Failed
	if code == helenus.CodeOverloaded {
		kind = Overloaded
	}
	return &Error{Kind: kind, To: to, Code: code, Reason: reason}
}

// protocolError means that a peer has violated the wire format.
type protocolError struct{ reason string }

func (e *protocolError) Error() string { return e.reason }

func garbagef(format string, args ...any) error {
	return &protocolError{fmt.Sprintf(format, args...)}
}

func isGarbage(err error) bool {
	var protocolErr *protocolError
	return errors.As(err, &protocolErr)
}
