package stress

import (
	"context"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// Load supplies the operations of a run. Package stress/ops implements it.
type Load interface {
	// Kinds returns the names of the operation kinds.
	Kinds() []string
	// Prepare prepares the statements of one kind, given by its index in Kinds, or of AllKinds. A statement has the
	// same ID on every node, so a request can be sent on any connection.
	Prepare(ctx context.Context, conn *client.Conn, kind int) error
	// NewOperation allocates the reusable state for one operation in flight.
	NewOperation() Operation
}

// Continuer is an optional interface for a Load whose operations in flight can leave work for further ones.
type Continuer interface {
	// Continues reports whether the run must go on, although Operation.Begin has just found nothing to do.
	Continues() bool
}

// AllKinds selects every operation kind in Load.Prepare.
const AllKinds = -1

// Operation holds the state of one operation in flight, and is reused for later ones. Its methods are never called
// concurrently.
type Operation interface {
	// Begin returns the kind and the first request of the n-th operation. The request is nil if the load is exhausted.
	Begin(n uint64) (kind int, request *proto.Request)
	// HandleResponse checks a successful response.
	HandleResponse(response *proto.Response) OpResult
	// Where identifies the operation's partition or row, for error messages.
	Where() string
}

// Driver sends the requests of a run through another CQL client, such as gocql. If a run has a Driver, it uses its own
// connections only to prepare statements.
type Driver interface {
	// Send starts a request without blocking. The call completes exactly once, with a response or an error.
	Send(call *client.Call)
	Close()
}

// OpResult is what an Operation returns for a response: another request to send, an error, or the numbers of partitions
// and rows that the finished operation read or wrote.
type OpResult struct {
	// Next, if set, continues the operation with another request, and the other fields are ignored.
	Next             *proto.Request
	Partitions, Rows int
	NotApplied       bool // the condition of a lightweight transaction did not hold
	// Err is a *Mismatch if verification failed, or an error from decoding the response.
	Err error
}

// Ender is an optional interface for an Operation that needs to know when and how it ends.
type Ender interface {
	// Ended is called after the last response, with nil, or with the error that failed the operation.
	Ended(err error)
}

// ErrorMapper is an optional interface for an Operation that wants to replace the error of a failed request. For
// example, if a read that double-checks a wrong result times out, the wrong result is the error to report.
type ErrorMapper interface {
	// Failed returns the error to report in place of err.
	Failed(err error) error
}

// Router is an optional interface for an Operation that knows its partition, so that its requests can be sent directly
// to a replica.
type Router interface {
	// Token returns the token of the partition, or false if any node will do.
	Token() (int64, bool)
}
