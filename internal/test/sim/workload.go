package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
)

// Workload runs clients that write, delete and read registers through random coordinators, and checks the results with
// Registers.
type Workload struct {
	Registers *Registers
	Nodes     []*Node
	// Datacenter returns a coordinator's datacenter. It may be nil if there is only one.
	Datacenter func(n *Node) helenus.Datacenter
	Table      string // the table to use, which must have been created with WorkloadTable
	Keys       int
	// Key, if set, chooses the key of the next request. By default each request uses one of Keys keys at random.
	Key func(a *Actor, write bool) string
	// Writes and Reads list the consistency levels to choose from. Repeat a level to make it more likely.
	Writes, Reads []helenus.Consistency
	Timeout       time.Duration // client timeout; default 12 s
	Pause         time.Duration // maximum delay between two requests
	// Clocks makes each client take its write timestamps from the possibly skewed clock of the coordinator's machine,
	// much as drivers use their local clock. It also gives some writes a TTL.
	Clocks bool

	// OnRequest, if set, is called before each request, and the function that it returns after the request.
	OnRequest func(coordinator *Node, operation report.RequestOperation) (ended func(error))

	// ActualWriteLevel, if set, is the consistency level that writes are really sent with, regardless of the level that
	// is recorded. Tests use it to show that the checker detects violations.
	ActualWriteLevel helenus.Consistency

	mu           sync.Mutex // guards the fields below
	silence      time.Duration
	lastResponse time.Duration
}

// Silence returns the longest interval without a successful request.
func (w *Workload) Silence() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.silence
}

// The timeouts of simulated clients.
const (
	ClientTimeout = 12 * time.Second // longer than any server-side timeout
	DialTimeout   = 2 * time.Second
)

// WorkloadTable returns the statement that creates a Workload's table.
func WorkloadTable(name string) string {
	return "CREATE TABLE " + name + " (k text PRIMARY KEY, v bigint) WITH read_repair = 'BLOCKING' AND " +
		"gc_grace_seconds = 864000"
}

// Script returns an actor script that sends requests until the given elapsed time.
func (w *Workload) Script(until time.Duration) func(a *Actor) {
	if w.Timeout <= 0 {
		w.Timeout = ClientTimeout
	}
	return func(a *Actor) {
		a.Pause = w.Pause
		conns := map[*Node]*client.Conn{}
		defer a.CloseAll(conns)
		for {
			a.Turn()
			if a.sim.Elapsed() >= until {
				return
			}
			n := w.Nodes[a.Rand.IntN(len(w.Nodes))]
			c := w.Connection(a, conns, n)
			if c == nil {
				continue
			}
			if err := w.SendRequest(a, c, n); err != nil {
				a.sim.Errorf("%s at %s: %v", a.Name, n.name, err)
				return
			}
		}
	}
}

// CloseAll closes an actor's connections, in a deterministic order.
func (a *Actor) CloseAll(conns map[*Node]*client.Conn) {
	for _, n := range a.sim.nodes {
		if c := conns[n]; c != nil {
			_ = c.Close() // no request is in flight
		}
	}
}

// Connection returns the connection to n, reconnecting if necessary. It returns nil on failure.
func (w *Workload) Connection(a *Actor, conns map[*Node]*client.Conn, n *Node) *client.Conn {
	if c := conns[n]; c != nil {
		if c.Err() == nil {
			return c
		}
		_ = c.Close() // already broken
		delete(conns, n)
	}
	ctx, cancel := context.WithTimeout(context.Background(), DialTimeout)
	defer cancel()
	c, err := a.Connect(ctx, n)
	if err != nil {
		a.sim.Note("%s: no connection to %s", a.Name, n.name)
		return nil
	}
	conns[n] = c
	return c
}

// SendRequest sends one random request and checks its result.
func (w *Workload) SendRequest(a *Actor, c *client.Conn, n *Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), w.Timeout)
	defer cancel()
	level := func(from []helenus.Consistency) Level {
		l := Level{Consistency: from[a.Rand.IntN(len(from))], Datacenter: "datacenter1"}
		if w.Datacenter != nil {
			l.Datacenter = w.Datacenter(n)
		}
		return l
	}
	key := func(bool) string { return fmt.Sprintf("k%d", a.Rand.IntN(w.Keys)) }
	if w.Key != nil {
		key = func(write bool) string { return w.Key(a, write) }
	}
	x := a.Rand.IntN(10)
	if x < 5 {
		return w.SendRead(ctx, a, c, n, w.Registers.Read(key(false), level(w.Reads)))
	}
	if !w.Clocks {
		return w.write(ctx, a, c, n, w.Registers.Write(key(true), x == 9, level(w.Writes)))
	}
	var ttl time.Duration
	if x == 5 {
		ttl = []time.Duration{5 * time.Second, time.Hour, 7 * 24 * time.Hour}[a.Rand.IntN(3)]
	}
	return w.write(ctx, a, c, n, w.Registers.WriteAt(key(true), x >= 8, level(w.Writes), n.Now().UnixMicro(), ttl))
}

func (w *Workload) write(ctx context.Context, a *Actor, c *client.Conn, n *Node, x *Write) error {
	text := fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('%s', %d) USING TIMESTAMP %d", w.Table, x.Key, x.Number,
		x.Number)
	if x.TTL > 0 {
		text += fmt.Sprintf(" AND TTL %d", x.TTL/time.Second)
	}
	if x.Delete {
		text = fmt.Sprintf("DELETE FROM %s USING TIMESTAMP %d WHERE k = '%s'", w.Table, x.Number, x.Key)
	}
	req := c.QueryRequest(text)
	req.Params.Consistency = x.Level.Consistency
	if w.ActualWriteLevel != helenus.Any {
		req.Params.Consistency = w.ActualWriteLevel
	}
	ended := w.observe(n, report.WriteOperation)
	_, err := c.Do(ctx, req)
	ended(err)
	outcome, unexpected := w.outcome(a, err)
	if err == nil {
		a.sim.Note("%s: %s", a.Name, x)
	} else {
		a.sim.Note("%s: %s: %s: %v", a.Name, x, outcome, err)
	}
	x.Ended(outcome)
	return unexpected
}

// SendRead sends a read that Registers has recorded, and checks its result.
func (w *Workload) SendRead(ctx context.Context, a *Actor, c *client.Conn, n *Node, x *Read) error {
	ended := w.observe(n, report.ReadOperation)
	number, err := w.ReadRegister(ctx, c, x.Key, x.Level.Consistency)
	ended(err)
	outcome, unexpected := w.outcome(a, err)
	if err != nil {
		a.sim.Note("%s: read %s at %s: %s: %v", a.Name, x.Key, x.Level, outcome, err)
		x.Failed()
		return unexpected
	}
	a.sim.Note("%s: read %s at %s: %s", a.Name, x.Key, x.Level, FormatRegister(number))
	return x.Ended(number)
}

func (w *Workload) observe(n *Node, operation report.RequestOperation) (ended func(error)) {
	if w.OnRequest == nil {
		return func(error) {}
	}
	return w.OnRequest(n, operation)
}

var errContradiction = errors.New("inconsistent result")

var errOnlyMarker = fmt.Errorf("%w: a row without a value", errContradiction)

// ReadRegister is like the function ReadRegister for the workload's table, except that with Clocks it treats a row
// without a value as missing. Such a row is legal: if a write expired while a clock was ahead, its value may be gone
// for good, but its row marker is live again once the clock is corrected.
func (w *Workload) ReadRegister(
	ctx context.Context, c *client.Conn, key string, level helenus.Consistency,
) (int64, error) {
	number, err := ReadRegister(ctx, c, w.Table, key, level)
	if w.Clocks && errors.Is(err, errOnlyMarker) {
		return 0, nil
	}
	return number, err
}

// ReadRegister returns the number that is stored in a register, or 0 if the register has no row.
func ReadRegister(ctx context.Context, c *client.Conn, table, key string, level helenus.Consistency) (int64, error) {
	req := c.QueryRequest(fmt.Sprintf("SELECT v, writetime(v) FROM %s WHERE k = '%s'", table, key))
	req.Params.Consistency = level
	res, err := c.Do(ctx, req)
	if err != nil {
		return 0, err
	}
	rows, err := res.All()
	if err != nil || len(rows) == 0 {
		return 0, err
	}
	v, at := rows[0][0], rows[0][1]
	if len(rows) == 1 && v == nil && at == nil {
		return 0, errOnlyMarker
	}
	if len(rows) != 1 || len(v) != 8 || len(at) != 8 {
		return 0, fmt.Errorf("%w: %d rows, value %x, written at %x", errContradiction, len(rows), v, at)
	}
	if DecodeBigint(v) != DecodeBigint(at) {
		return 0, fmt.Errorf("%w: value %d with timestamp %d", errContradiction, DecodeBigint(v), DecodeBigint(at))
	}
	return DecodeBigint(v), nil
}

// DecodeBigint decodes a value of the CQL type bigint.
func DecodeBigint(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }

// outcome classifies the result of a request. It also returns an error if err is of a kind that no injected fault can
// cause, which indicates a bug.
func (w *Workload) outcome(a *Actor, err error) (Outcome, error) {
	var e *helenus.Error
	isError := errors.As(err, &e)
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		now := a.sim.Elapsed()
		w.silence = max(w.silence, now-w.lastResponse)
		w.lastResponse = now
		return Acknowledged, nil
	}
	if errors.Is(err, errContradiction) {
		return Unknown, err
	}
	if !isError {
		return Unknown, nil // a broken connection or a client timeout
	}
	switch e.Code {
	case helenus.CodeUnavailable:
		return Refused, nil
	case helenus.CodeWriteTimeout, helenus.CodeReadTimeout, helenus.CodeWriteFailure, helenus.CodeReadFailure,
		helenus.CodeOverloaded, helenus.CodeBootstrapping, helenus.CodeServer:
		return Unknown, nil
	}
	return Unknown, err
}
