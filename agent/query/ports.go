package query

import (
	"context"

	"helenus/agent/clock"
	"helenus/agent/coord"
	"helenus/internal/meta"
)

// Coordinator sends reads and writes to their replicas. Its methods do not wait for the result. The owner of a request
// is notified exactly once, on any goroutine, possibly before the method returns.
//
// An owner must not start another write from a write's completion callback, because that can deadlock. The callback may
// run on the commit log's goroutine. The new write may have to wait for a flush to free memory, and the flush waits for
// the commit log.
type Coordinator interface {
	Write(*Write)
	Read(*Read)
	CAS(*CAS)
}

// Metadata reads and changes the cluster's metadata.
type Metadata interface {
	meta.Source
	// Commit applies a change to the cluster's metadata. It blocks, so it is called on a separate goroutine.
	Commit(ctx context.Context, change meta.Change) (*meta.State, error)
	// CheckMajority returns a *meta.NoMajorityError if most voters are unreachable, or keep failing to elect a leader.
	// It blocks for up to half a second.
	CheckMajority(ctx context.Context) error
	// Warnings returns the client warnings that depend on which nodes are up, for a change that has led from before to
	// after.
	Warnings(before, after *meta.State, change meta.Change) []string
}

// Short names for types of other packages.
type (
	// Write is a write for the coordinator.
	Write = coord.Write
	// Target is a partition that a Write changes.
	Target = coord.Target
	// Read is a read for the coordinator.
	Read = coord.Read
	// CAS is a conditional statement for the coordinator.
	CAS = coord.CAS
	// Clock gives the timestamps of writes.
	Clock = clock.Clock
)
