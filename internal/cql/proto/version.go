package proto

import (
	"fmt"
	"strings"

	"helenus"
)

// Version is a version of the native protocol.
type Version uint8

// The protocol versions that this package knows. See Supported for the versions that the server accepts.
const (
	V3 Version = 3
	V4 Version = 4
	V5 Version = 5
	v6 Version = 6 // recognized only to return the right error
)

// supported lists the protocol versions that the server accepts, lowest first. Both the SUPPORTED message and the error
// for an unsupported version list them.
var supported = [...]Version{V3, V4, V5}

// Highest is the newest supported version. The error for an unsupported version is sent in this version.
const Highest = V5

// String formats v as in SUPPORTED messages and in errors.
func (v Version) String() string {
	if v == v6 {
		return "6/v6-beta"
	}
	return fmt.Sprintf("%d/v%d", uint8(v), uint8(v))
}

// Supported reports whether a connection may use v.
func (v Version) Supported() bool { return v >= supported[0] && v <= supported[len(supported)-1] }

// SupportedVersions lists what SUPPORTED announces, lowest first.
func SupportedVersions() []string {
	out := make([]string, len(supported))
	for i, v := range supported {
		out[i] = v.String()
	}
	return out
}

// flagWidth returns the size in bytes of the flags in the parameters of a QUERY (section 4.1.4).
func (v Version) flagWidth() int {
	if v >= V5 {
		return 4
	}
	return 1
}

// versionError returns the error for an unsupported protocol version. Do not change its text, because drivers parse it
// to negotiate a version. The Python driver looks for "unsupported protocol version". The Node.js driver looks for the
// first four words, and reads the version from the response header.
func versionError(v Version, flags HeaderFlags) *helenus.Error {
	if v == v6 && flags&FlagBeta == 0 {
		return helenus.Errorf(helenus.CodeProtocol,
			"Beta version of the protocol used (%s), but USE_BETA flag is unset", v)
	}
	return helenus.Errorf(helenus.CodeProtocol,
		"Invalid or unsupported protocol version (%d); supported versions are (%s)",
		uint8(v), strings.Join(SupportedVersions(), ", "))
}

// ProtocolError is a decoding error. The caller should send Err as an ERROR on Stream. If Fatal is set, the stream
// cannot be resynchronized and the caller must then close the connection.
type ProtocolError struct {
	Stream int16
	Fatal  bool
	// VersionMismatch is set if the peer's version is not accepted. The ERROR must then be sent in version Highest.
	VersionMismatch bool
	Err             *helenus.Error
}

func (e *ProtocolError) Error() string { return "proto: " + e.Err.Message }

// Unwrap returns the error to send to the peer.
func (e *ProtocolError) Unwrap() error { return e.Err }

func protocolErrorf(format string, args ...any) *helenus.Error {
	return helenus.Errorf(helenus.CodeProtocol, format, args...)
}
