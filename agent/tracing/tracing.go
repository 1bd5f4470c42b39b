package tracing

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/metrics"
)

// Keyspace is the keyspace that holds the traces.
const Keyspace = "system_traces"

// RepairCommand is the Session.Command of a repair.
const RepairCommand = "REPAIR"

// Writer stores traces. It is a *coord.Coordinator.
type Writer interface {
	// WriteTrace writes a mutation to the replicas that are up. It calls done once, when they have responded.
	WriteTrace(mutation []byte, done func(error))
}

// Options configure a Tracer.
type Options struct {
	Self   helenus.Endpoint
	States meta.Reader
	Writer Writer
	// QueryTTL and RepairTTL are how long traces are kept. Zero means forever.
	QueryTTL, RepairTTL time.Duration
	Probability         func() float64 // of tracing a request whose client did not ask for it
	Now                 func() time.Time
	Rand                func([]byte)
	Panics              *assert.Panics
}

// Tracer starts and stores the traces of one node. It is safe for concurrent use.
type Tracer struct {
	opts    Options
	queue   chan Part
	sampled *rate.Limiter
	open    atomic.Int64 // traces that have begun and are not stored yet

	skipped, lost metrics.Counter
}

const (
	// openMax bounds the memory of traces. Sampling stops at sampledOpenMax, which leaves the rest to clients that ask
	// for a trace.
	openMax        = 1024
	sampledOpenMax = 256
	// Sampling is limited to sampledPerSecond after a first sampledBurst. A busy node that was left at probability 1
	// would otherwise fill its disks with traces long before they expire.
	sampledPerSecond = 100
	sampledBurst     = 10_000
	// storeWaitMax is how long a write of a trace may hold up the caller of Trace.End.
	storeWaitMax = 500 * time.Millisecond
)

// New returns a Tracer. It stores traces only while Run is running.
func New(opts Options) *Tracer {
	return &Tracer{
		opts:    opts,
		queue:   make(chan Part, 2*openMax),
		sampled: rate.NewLimiter(sampledPerSecond, sampledBurst),
	}
}

// Sampled decides at random whether to trace a request whose client did not ask for it.
func (t *Tracer) Sampled() bool {
	share := t.opts.Probability()
	if share == 0 {
		return false
	}
	var random [4]byte
	t.opts.Rand(random[:])
	if float64(binary.LittleEndian.Uint32(random[:])) >= share*(1<<32) {
		return false
	}
	if t.open.Load() >= sampledOpenMax || !t.sampled.Allow() {
		t.skipped.Inc()
		return false
	}
	return true
}

// Begin starts a trace, which the caller must End. It returns nil if too many traces are open.
func (t *Tracer) Begin(s Session) *Trace {
	if t.open.Add(1) > openMax {
		t.open.Add(-1)
		t.skipped.Inc()
		return nil
	}
	var random [8]byte
	t.opts.Rand(random[:2])
	id := types.TimeUUIDFromMicros(t.opts.Now().UnixMicro(), random)
	copy(id[tagOffset:], ownerTag(id[:], s.Owner))
	return NewTrace(id, s, t.opts.Now, t.enqueue)
}

// tagOffset is the position of the node field in a version 1 UUID.
const tagOffset = 10

// OwnedBy reports whether the trace with the given session ID is of a request by the given role.
func OwnedBy(id []byte, owner string) bool {
	return len(id) == 16 && string(id[tagOffset:]) == string(ownerTag(id, owner))
}

// ownerTag returns the last six bytes of a session ID, which are a hash of the rest of the ID and of the owner. The key
// of a row thus shows who may read it, and the tables need no column that Cassandra's lack.
func ownerTag(id []byte, owner string) []byte {
	sum := sha256.Sum256(append(id[:tagOffset:tagOffset], owner...))
	sum[0] |= 1 // the multicast bit shows that this is not a MAC address (RFC 9562, 6.10)
	return sum[:16-tagOffset]
}

// enqueue passes a part to Run. Writing it here is not possible, because traces often end on the goroutine of the
// commit log, which must not start a write.
func (t *Tracer) enqueue(p Part) {
	if stored := p.Stored; stored != nil {
		notify := sync.OnceFunc(stored)
		timer := time.AfterFunc(storeWaitMax, notify)
		p.Stored = func() {
			timer.Stop()
			t.open.Add(-1)
			notify()
		}
	} else {
		p.Stored = func() {}
	}
	select {
	case t.queue <- p:
	default:
		t.lost.Inc()
		p.Stored()
	}
}

// Run stores traces until ctx is done.
func (t *Tracer) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case p := <-t.queue:
			t.write(p)
		}
	}
}

func (t *Tracer) write(p Part) {
	defer t.opts.Panics.Contain("tracing")
	t.opts.Writer.WriteTrace(t.mutation(&p), func(err error) {
		if err != nil {
			t.lost.Inc()
		}
		p.Stored()
	})
}

// Metrics returns the metrics of tracing.
func (t *Tracer) Metrics() []metrics.Metric {
	return []metrics.Metric{
		metrics.CounterMetric("traces_skipped", "Requests that were not traced because of the limits on tracing.",
			metrics.None, &t.skipped),
		metrics.CounterMetric("traces_lost", "Writes of traces that reached no replica.", metrics.None, &t.lost),
	}
}
