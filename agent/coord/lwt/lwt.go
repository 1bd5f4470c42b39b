// Package lwt coordinates lightweight transactions (LWT): conditional writes and serial reads. It is the proposer side
// of Paxos; package paxos is the acceptor. docs/design/conditional.md describes the protocol, and comments here refer
// to its numbered rules.
//
// Package coord creates the Proposer and calls it on a goroutine of its own for each request, so the steps of the
// protocol can block and read from top to bottom. The Proposer reaches other nodes only through Cluster.
package lwt

import (
	"errors"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/clock"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/tracing"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// Cluster is the part of the coordinator that a Proposer uses.
type Cluster interface {
	// Alive reports whether requests can be sent to a node.
	Alive(*ring.Node) bool
	// SortByProximity puts the nearest nodes first.
	SortByProximity([]*ring.Node)
	// Call sends a request to a node, which may be this one.
	Call(*ring.Node, *wire.Call)
	// NoteOutdated starts to fetch newer metadata from a replica if reason is replica.ReasonOutdated.
	NoteOutdated(reason uint16, from *ring.Node, planned *meta.State)
	// AwaitNewerState blocks until there is metadata newer than planned. It returns nil at the deadline or at shutdown.
	AwaitNewerState(planned *meta.State, deadline time.Time) *meta.State
	// Commit replicates a decided round like a plain write. done is called exactly once.
	Commit(c Commit, done func(error))
	// Repair writes a mutation of q's partition to its replicas, without hints, and waits for the consistency level.
	Repair(q Request, mutation []byte, level helenus.Consistency) error
	// ReadLatencies returns the latency history of a table's reads.
	ReadLatencies(*schema.Table, *meta.State) Latencies
	// Timeouts returns the timeout of a conditional write, and for how long it retries under contention.
	Timeouts() (write, contention time.Duration)
}

// Latencies decides when a read speculatively asks one more replica.
type Latencies interface {
	// Wait returns how long to wait for the first replicas. A negative value disables speculation.
	Wait(now time.Time, timeout time.Duration) time.Duration
	Record(time.Duration)
}

// Commit is the mutation that applies a decided round.
type Commit struct {
	State       *meta.State
	Keyspace    string
	Key         row.Key
	Mutation    []byte // paxos.CommitUpdates updates, all for the replicas of Key
	Consistency helenus.Consistency
	Hinted      bool // replicas that miss the commit get it later
	// LocalOnly keeps the commit from other datacenters. It is set for an empty round at LOCAL_SERIAL, which would
	// otherwise let a mere read hide the open rounds of a datacenter that writes the partition.
	LocalOnly bool
	// Stamp is the round's write timestamp, or 1 if that is in the future. Replicas remember it, and reject later
	// plain writes to the partition whose timestamps do not exceed it.
	Stamp int64
	Trace *tracing.Trace // the Request's
}

// Request is what conditional writes and serial reads have in common.
type Request struct {
	State   *meta.State
	Serial  helenus.Consistency // SERIAL or LOCAL_SERIAL
	Command *row.Command        // the rows to read; a conditional write reads exactly one partition
	Trace   *tracing.Trace      // may be nil
	// Place is suspended while the statement waits for others on its partition. One hot partition would otherwise fill
	// the window with statements that do nothing. It may be nil.
	Place *admission.Place
}

// Write is the writing half of a conditional write.
type Write struct {
	Statement Statement
	// Written selects the rows that the statement writes but that are not selected by Command. Replicas report the
	// timestamps of these rows too, so that the write can get a later timestamp. Written may be nil.
	Written     *row.Command
	Consistency helenus.Consistency // consistency level of the commit
	// Contended, if not nil, is set if the write has waited in the partition's queue, or other nodes compete for it.
	Contended *bool
}

// Statement evaluates a conditional write. Its methods are called again for each Paxos round.
type Statement interface {
	// Decide reports whether the condition holds. If the iterator returns an error, Decide must return that error
	// unchanged, because the Proposer may react to it by reading more rows.
	Decide(row.Partitions) (applies bool, err error)
	// Mutation returns the mutation to write with timestamp micros, or nil if there is nothing to write.
	Mutation(micros, ballotMicros int64) ([]byte, error)
}

// Options configure a Proposer.
type Options struct {
	Self        helenus.HostID
	Datacenter  helenus.Datacenter
	Partitioner token.Partitioner
	Clock       *clock.Clock
	Ledger      *paxos.Ledger
	RepairBytes int              // the approximate size limit of a read repair's mutations; zero means none
	Closed      <-chan struct{}  // closed at shutdown
	Refusals    *assert.Refusals // counts the read repairs that are refused; may be nil
	// Contentions counts rounds that lost to another round. Unavailable counts requests that found too few live
	// replicas.
	Contentions, Unavailable *atomic.Uint64
	Observer                 Observer // may be nil
	// MutationBytesMax is the size of the largest mutation that replicas accept. Zero means no limit.
	MutationBytesMax int
	// WholeRowBytes is the row.RepairDiff.WholeRowBytes of read repairs.
	WholeRowBytes int
}

// Observer sees the mutation of each statement before it is proposed; see platform.Observer.
type Observer interface {
	ClientWrite(s *meta.State, mutation []byte)
}

// Proposer runs the Paxos rounds of this node's requests. It is safe for concurrent use.
type Proposer struct {
	cluster         Cluster
	opts            Options
	partitionQueues partitionQueues // serializes this node's rounds per partition
	leases          leaseTable      // grants leases on the partitions whose first replica is this node; see VerbLease
}

// New returns a Proposer.
func New(cluster Cluster, opts Options) *Proposer { return &Proposer{cluster: cluster, opts: opts} }

// Verb returns the request that the Proposer serves for other nodes.
func (pr *Proposer) Verb() wire.Verb {
	return wire.Verb{
		ID:          VerbLease,
		Name:        "PAXOS_LEASE",
		Lane:        wire.Small,
		Timeout:     leaseWaitMax,
		NewRequest:  func() wire.Message { return new(LeaseRequest) },
		NewResponse: func() wire.Message { return new(LeaseResponse) },
		Handle:      pr.leases.handle,
	}
}

// errMoreNeeded ends an iteration where a replica's response was truncated. The request is retried with higher limits.
var errMoreNeeded = errors.New("lwt: replica response is truncated")
