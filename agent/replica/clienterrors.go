package replica

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
)

// This file turns the failures of replicas into errors for clients, with Cassandra's texts. Coordinators of plain
// requests and of lightweight transactions share it.

// WriteTimeout returns the client's error for a write that too few replicas acknowledged in time.
func WriteTimeout(cl helenus.Consistency, kind helenus.WriteType, received, blockFor int) error {
	// Drivers expect received to be less than blockFor. The count can be higher, because it may include
	// acknowledgements that do not count towards the consistency level.
	received = min(received, blockFor-1)
	return &helenus.Error{
		Code:        helenus.CodeWriteTimeout,
		Consistency: cl,
		Required:    blockFor,
		Alive:       received,
		WriteType:   kind,
		Message:     fmt.Sprintf("Operation timed out - received only %d responses.", received),
	}
}

// FailureText lists which replicas failed and why, in Cassandra's words.
func FailureText(failures []helenus.Failure) string {
	var b strings.Builder
	for i, f := range failures {
		if i > 0 {
			b.WriteString(", ")
		}
		fmt.Fprintf(&b, "%s from /%s", ReasonName(f.Reason), f.From)
	}
	if AnyDiskFull(failures) {
		b.WriteString(": the disk is full; ctl doctor lists the ways to free space")
	}
	return b.String()
}

// AnyDiskFull reports whether some replica has refused a write for lack of space.
func AnyDiskFull(failures []helenus.Failure) bool {
	return slices.ContainsFunc(failures, func(f helenus.Failure) bool { return f.Reason == ReasonDiskFull })
}

// ReasonName returns Cassandra's name for a replica's reason, or one in its style.
func ReasonName(reason uint16) string {
	switch reason {
	case ReasonTombstones:
		return "READ_TOO_MANY_TOMBSTONES"
	case ReasonTimeout:
		return "TIMEOUT"
	case ReasonSchema:
		return "INCOMPATIBLE_SCHEMA"
	case ReasonReadSize:
		return "READ_SIZE"
	case ReasonNodeDown:
		return "NODE_DOWN"
	case ReasonDiskFull:
		return "DISK_FULL"
	}
	return "UNKNOWN"
}

// AnyReported reports whether some replica has responded with its failure. If none has, the client gets a timeout
// instead of a failure, as in Cassandra.
func AnyReported(failures []helenus.Failure) bool {
	return slices.ContainsFunc(failures, func(f helenus.Failure) bool { return !IsNoResponse(f.Reason) })
}

// IsNoResponse reports whether a reason means that the replica did not respond at all. Reads, writes and Paxos rounds
// all use it to choose between a timeout and a failure.
func IsNoResponse(reason uint16) bool {
	return reason == ReasonTimeout || reason == ReasonNodeDown
}
