package report

// RequestOperation is the kind of a client request.
type RequestOperation string

// The operations.
const (
	ReadOperation  RequestOperation = "read"  // of partitions by their keys
	ScanOperation  RequestOperation = "scan"  // of a token range or an index
	WriteOperation RequestOperation = "write" // including batches and lightweight transactions
	// OtherOperation is any other statement, or one that was rejected before it was parsed.
	OtherOperation RequestOperation = "other"
)

// FailureKind is the reason why a client request has failed.
type FailureKind string

// The kinds of failure.
const (
	TimeoutFailure     FailureKind = "timeout"
	UnavailableFailure FailureKind = "unavailable" // too few replicas were up
	OverloadedFailure  FailureKind = "overloaded"  // rejected by load shedding, a rate limit or the memory limit
	TombstonesFailure  FailureKind = "tombstones"  // a read exceeded tombstone_failure_threshold
	ReplicaFailure     FailureKind = "replica"     // replicas responded with another error
	ServerFailure      FailureKind = "server"      // an internal error of the coordinator
	// ClientFailure is the client's own fault, such as invalid CQL or a missing permission.
	ClientFailure FailureKind = "client"
)

// RequestTrouble counts the requests of one role, operation and table that a node has coordinated in the last one to
// two minutes. Failures that are the client's own fault count only in Requests.
type RequestTrouble struct {
	Keyspace  string           `json:"keyspace,omitempty"`
	Table     string           `json:"table,omitempty"` // empty if the requests have none, or it is not known
	Operation RequestOperation `json:"operation"`
	Role      string           `json:"role,omitempty"` // only for callers with the access level administer
	// Requests includes the failed and the slow ones. Without a Table, it counts all requests of the role.
	Requests int64                 `json:"requests"`
	Failed   map[FailureKind]int64 `json:"failed,omitempty"`
	Slow     int64                 `json:"slow"` // succeeded, but more than a second after they had reached the node
}

// FailedTotal returns the failures of all kinds.
func (t *RequestTrouble) FailedTotal() (total int64) {
	for _, n := range t.Failed {
		total += n
	}
	return total
}
