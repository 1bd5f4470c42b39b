package coord

import (
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
	"helenus/store/row"
)

// Write is one mutation for its replicas.
type Write struct {
	// Mutation is the encoded row.Mutation: one or more partitions' updates that
	// are applied as a whole. It must stay valid until WriteDone.
	Mutation []byte
	State    *meta.State
	// Targets lists the partition of each update in Mutation, in the same order. Each partition has its own replicas,
	// and must reach the consistency level separately.
	Targets     []Target
	Consistency helenus.Consistency
	Type        helenus.WriteType
	Trace       *tracing.Trace
	Done        WriteOwner
	Err         error
	Took        time.Duration // set at the end; 0: it was not measured
	Remote      bool          // set at the end if this node is not a replica of the first partition
	// If a replica rejects the write because the partition has a conditional write with an equal or later timestamp,
	// the coordinator raises Stamp, rewrites Mutation, and tries again.
	Stamp replica.Stamp
	// Ticket is set for a client's write, which then needs a place; see places.go.
	Ticket admission.Ticket

	coord    *Coordinator // set by Coordinator.Write
	place    admission.Place
	waited   time.Duration // for the place
	origin   writeOrigin
	priority store.WritePriority // see replica.LocalWrite
	laterBy  time.Duration       // how far replicas have asked for Stamp to be raised
	began    time.Duration       // start time, measured with deadlines.now
	late     meta.WriteStart     // set only for a replayed batch
	logged   bool                // the batch is in the batchlog
	sent     bool                // some replicas may have the write, or will get it
	// localOnly leaves out the replicas in other datacenters. The consistency level must not need them.
	localOnly bool
	// settled, if not nil, is called when every replica has acknowledged, been hinted, or failed permanently. Its
	// argument reports whether the consistency level was reached. It must not start a write.
	settled func(reached bool)
}

// writeOrigin says what caused a write.
type writeOrigin uint8

const (
	fromClient        writeOrigin = iota // a statement, a Paxos commit, or the replay of one
	fromCounterLeader                    // a counter shard that this node has already applied
	fromBaseTable                        // a view update
	fromViewBuild                        // rows for a new view, or for one that differs from its table
	fromTracing                          // a trace; see WriteTrace
	fromPaxosRepair                      // data, possibly old, that a Paxos round has found on only some replicas
)

// isHinted reports whether replicas that miss the write get it later. A hint for a repair would carry old data past the
// cutoff of docs/design/tombstones.md. A view build sends its rows again.
func (o writeOrigin) isHinted() bool {
	return o != fromTracing && o != fromPaxosRepair && o != fromViewBuild
}

// isDerived reports whether the write follows from something that has already happened and cannot be undone. It is
// then sent even if too few replicas are alive.
func (o writeOrigin) isDerived() bool { return o != fromClient }

// isClientWrite reports whether the write comes straight from a statement, and is neither a replay nor a Paxos commit.
func (w *Write) isClientWrite() bool {
	return w.origin == fromClient && w.late.Millis == 0 && w.Type != helenus.WriteCAS
}

// isStoredHere reports whether this node has applied the write under its current plan, as the leader of a counter
// update has at first. After a replan that copy does not count, because a refetch may have discarded it.
func (w *Write) isStoredHere() bool { return w.origin == fromCounterLeader && !w.sent }

// isPlain reports whether replicas with periodic sync may acknowledge the write before it is on disk. The batchlog
// forgets a batch once the replicas have acknowledged it, so none of them may forget its part.
func (w *Write) isPlain() bool { return w.isClientWrite() && !w.logged }

// Target is a partition that a write changes.
type Target struct {
	Keyspace string
	Table    schema.TableID // needed only for a client's write; see Coordinator.ClientWrites
	Key      row.Key

	placement *ring.Placement
	replicas  []*ring.Node
	// second is set while the partition is moving between nodes. The partition then has two sets of replicas, the old
	// and the new ones, and second holds the set that does not serve reads. The write must reach the consistency level
	// in both sets.
	second []*ring.Node
}

// WriteOwner is notified exactly once when a write completes, possibly on another goroutine. That goroutine may belong
// to the commit log, so WriteDone must not start another write on it; see store.WriteOwner.
type WriteOwner interface{ WriteDone(*Write) }

// Read is one command for its replicas.
type Read struct {
	Command     *row.Command
	State       *meta.State
	Consistency helenus.Consistency
	Trace       *tracing.Trace
	Done        ReadOwner
	// Abandoned is set when nobody waits for the result any more. It may be nil.
	Abandoned *atomic.Bool
	// Memory, if not nil, becomes the command's Memory. When it cannot grow, the read waits for it and starts again.
	Memory *budget.Claim
	// Tombstones is set at the end to the highest number of tombstones within gc_grace_seconds that any remote replica
	// scanned. The owner must count the tombstones of a local read itself.
	Tombstones int
	// Scanned is set at the end to what the replicas have read but the owner has not seen.
	Scanned Scanned
	// Remote is set at the end if this node is not a replica of some key.
	Remote bool
	// Scan, if not nil, is where the owner counts what it reads. If this node serves the read alone, the counts go into
	// the table's statistics.
	Scan *row.Scan
	// Slow is set during ReadOwner.Partitions once the read has used half of its timeout and needs more time for further
	// rows. The owner should then end its page.
	Slow bool
	Err  error
	Took time.Duration // set at the end; 0: it was not measured
	// Ticket is as in Write.
	Ticket admission.Ticket

	place     admission.Place
	kind      admission.Kind // of the place
	waited    time.Duration  // for the place
	inTransit time.Duration  // the longest time that a request to a replica and its response have spent in sockets

	coord      *Coordinator
	began      time.Duration // start time, measured with deadlines.now
	from       []*ring.Node  // see ReadFrom
	keepSpares bool          // see rangeParts.keepSpares and replicatedRead.wantsSpare
	asksAll    bool          // all live replicas must respond, because a full disk has refused a read repair
	oneByOne   bool          // only one part is requested at a time; see errBatchTooLarge
	failed     []*ring.Node  // the replicas that have failed a follow-up request, and are asked last
}

// Scanned counts what the replicas of a read have skipped, in all its parts. Each part counts once, however many
// replicas have read it.
type Scanned struct {
	Tombstones int
	Filtered   int // see row.Scan
}

// deadline returns when the read times out, on the time scale of deadlines.now.
func (r *Read) deadline() time.Duration {
	if r.Command.Keys == nil {
		return r.began + r.coord.timeouts().Range
	}
	return r.began + r.coord.timeouts().Read
}

// Canceled implements row.Canceler. As in Cassandra, the timeout covers the whole request, however many rows an
// aggregate or a filter has to read.
func (r *Read) Canceled() error {
	now := r.coord.deadlines.now()
	deadline := r.deadline()
	r.Slow = now-r.began > deadline-now
	if now < deadline && (r.Abandoned == nil || !r.Abandoned.Load()) {
		return nil
	}
	return r.errCanceled()
}

// TimeLeft returns the time until the read times out. The local replica refuses a read that would wait for longer.
func (r *Read) TimeLeft() time.Duration { return r.deadline() - r.coord.deadlines.now() }

func (r *Read) errCanceled() error {
	return &helenus.Error{Code: helenus.CodeReadTimeout, Consistency: r.Consistency, Required: 1,
		Message: "Operation timed out - received only 0 responses."}
}

// ReadOwner consumes the rows of a read.
type ReadOwner interface {
	// Partitions is called with the merged partitions, including tombstones. If it returns an iterator's error
	// unchanged, it may be called again from the start, on a goroutine that may block. That happens when the read needs
	// the disk or more data from other nodes.
	Partitions(ps row.Partitions) error
	// ReadDone is called exactly once, after the last call of Partitions. Err is that
	// call's error or the coordinator's own.
	ReadDone(*Read)
}

// CAS is a conditional write. It reads, decides and writes in isolation from every other
// CAS on the partition.
type CAS struct {
	Command *row.Command // what the condition reads; one partition
	// Written selects the rows that the statement writes but that are not selected by Command. Replicas report the
	// timestamps of these rows too, so that the write can get a later timestamp. Written may be nil.
	Written     *row.Command
	State       *meta.State
	Serial      helenus.Consistency
	Consistency helenus.Consistency
	Trace       *tracing.Trace
	// BallotMicros is the time of the current Paxos ballot, and is set before each call of Mutation. It increases with
	// every round of the partition, even if write timestamps go back, so it is used to order list elements.
	BallotMicros int64
	Done         CASOwner
	Err          error
	Contended    bool // set at the end if it had to wait for another conditional write to the partition
	// Ticket is as in Write.
	Ticket admission.Ticket

	coord *Coordinator
	place admission.Place
}

// CASOwner decides what a conditional write does.
type CASOwner interface {
	// Decide reads the partition and reports whether the condition holds. Like Partitions it may be called again.
	Decide(ps row.Partitions) (applies bool, err error)
	// Mutation returns the encoded mutation to write if the condition holds. It must use the timestamp micros, and
	// micros-1 for deletions of the data that it replaces.
	Mutation(micros int64) ([]byte, error)
	CASDone(*CAS)
}
