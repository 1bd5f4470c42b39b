package replica

import (
	"errors"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/row"
)

// The reasons for a replica's failure, with the codes of the native protocol.
const (
	ReasonUnknown    uint16 = 0
	ReasonTombstones uint16 = 1
	ReasonTimeout    uint16 = 2
	ReasonSchema     uint16 = 3 // the replica does not know the table
	ReasonReadSize   uint16 = 4
	ReasonNodeDown   uint16 = 5
	// ReasonOutdated means that the replicas have changed since the request was planned, or that its table has been
	// dropped or truncated. It is internal and never reaches clients.
	ReasonOutdated uint16 = 0x100
	// ReasonRepair means that a late write must wait for a running repair. It is internal and never reaches clients.
	ReasonRepair uint16 = 0x101
	// ReasonDiskFull means that the replica has no space for a write. Clients find it only in the message of an error.
	ReasonDiskFull uint16 = 0x102
	// ReasonCannotLead is ReasonDiskFull from the leader of a counter update that has certainly not applied the delta. It
	// is internal and never reaches clients.
	ReasonCannotLead uint16 = 0x103
)

// reasonBase turns a failure reason into an error code, so that it can cross the network: the code is reasonBase plus
// the reason. The base is above all error codes of the native protocol, so the two cannot collide.
const reasonBase helenus.ErrorCode = 0x10000

// Failed returns the error for a replica's failure. ReasonOf recovers the reason, also after the error has crossed the
// network.
func Failed(reason uint16, format string, args ...any) *helenus.Error {
	return helenus.Errorf(reasonBase+helenus.ErrorCode(reason), format, args...)
}

// ForPeer returns the error with which a replica fails a request. Only an error's code and message cross the network, so
// the code must have the error's reason.
func ForPeer(err error) *helenus.Error {
	reason := ReasonOf(err)
	if codedErr, ok := errors.AsType[*helenus.Error](err); ok && ReasonOf(codedErr) == reason {
		return codedErr
	}
	return Failed(reason, "%s", err.Error())
}

// ReasonOf classifies the error of a local or remote replica. It returns ReasonUnknown for errors that have no reason.
func ReasonOf(err error) uint16 {
	var codedErr *helenus.Error
	var tombstonesErr *row.TombstonesError
	var tooLargeErr *row.TooLargeError
	var callErr *wire.Error
	code := helenus.ErrorCode(0)
	switch {
	case store.IsDropped(err):
		return ReasonOutdated
	case errors.As(err, &tombstonesErr):
		return ReasonTombstones
	case errors.As(err, &tooLargeErr):
		return ReasonReadSize
	case errors.Is(err, store.ErrDeadline):
		return ReasonTimeout
	case vfs.DiskFull(err):
		return ReasonDiskFull
	case errors.As(err, &callErr):
		switch callErr.Kind {
		case wire.Timeout:
			return ReasonTimeout
		case wire.Unreachable, wire.Refused:
			return ReasonNodeDown
		}
		code = callErr.Code
	case errors.As(err, &codedErr):
		code = codedErr.Code
	}

	switch {
	case code >= reasonBase && code <= reasonBase+0xFFFF:
		return uint16(code - reasonBase)
	case code == helenus.CodeInvalid: // the coordinator found it valid, so their schemas differ
		return ReasonSchema
	}
	return ReasonUnknown
}
