//go:build linux

package e2e

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/metrics"
	"helenus/internal/test/testenv"
)

// ringRounds skips the test in make test, and returns how many rounds of faults it runs.
func ringRounds(t *testing.T) int {
	t.Helper()
	testenv.NeedLong(t)
	return testenv.Scale(3)
}

// ringLoad increments and reads rows through any node that responds, and tracks what was acknowledged.
type ringLoad struct {
	t     *testing.T
	nodes []*process
	level helenus.Consistency
	first int32 // first key
	stop  chan struct{}
	done  sync.WaitGroup
	rows  [][]*register // by writer
	mixed bool          // also delete rows, and insert rows that are never overwritten
	// bounded is set by bound.
	bounded bool

	pause         time.Duration // between the requests of a writer
	perConnection int           // if positive, a writer moves to the next node after this many requests
	// connectAttempts, if positive, counts a failed request when a writer cannot connect to that many nodes in a row.
	connectAttempts int
	// resend makes it no failure if a connection ends, or its node says that it is shutting down. Drivers send an
	// idempotent request to the next node in these cases.
	resend bool
	// tookAt, if it is not nil, is like took for each coordinator.
	tookAt map[*process]*metrics.Histogram

	took                    *metrics.Histogram // latency of successful requests, in ns
	requests, failed, acked atomic.Int64
	last                    atomic.Int64 // time of the last success, in ns
	gap                     atomic.Int64 // longest interval without a success, in ns

	mu  sync.Mutex
	why map[string]int // number of failures by error
}

const (
	ringWriters = 6
	ringRows    = 40 // per writer
	ringReads   = 4  // one in this many requests is a read
)

// newLoad returns a load whose keys start at first.
func newLoad(t *testing.T, level helenus.Consistency, first int32, nodes ...*process) *ringLoad {
	l := &ringLoad{t: t, nodes: nodes, level: level, first: first, why: map[string]int{}}
	for w := range ringWriters {
		var rows []*register
		for i := range ringRows {
			rows = append(rows, &register{key: first + int32(w*1000+i)})
		}
		l.rows = append(l.rows, rows)
	}
	return l
}

// bound makes the load a mixed one over a fixed set of rows, so that it can run for hours. It reads a row before it
// overwrites it, so that a lost write cannot be hidden.
func (l *ringLoad) bound() {
	l.bounded = true
	for w := range l.rows {
		l.rows[w] = nil
		for i := range 1000 {
			l.rows[w] = append(l.rows[w], &register{key: l.first + int32(w*1000+i), mixed: true})
		}
	}
}

func (l *ringLoad) begin() {
	l.stop = make(chan struct{})
	l.took = new(metrics.Histogram)
	l.requests.Store(0)
	l.failed.Store(0)
	l.gap.Store(0)
	clear(l.why)
	l.last.Store(time.Now().UnixNano())
	for w := range l.rows {
		l.done.Go(func() { l.work(w) })
	}
}

func (l *ringLoad) end() {
	close(l.stop)
	l.succeeded() // count a gap at the end, too
	l.done.Wait()
}

func (l *ringLoad) succeeded() {
	now := time.Now().UnixNano()
	if gap := now - l.last.Swap(now); gap > l.gap.Load() {
		l.gap.Store(gap) // a lost update between writers does not matter
	}
}

func (l *ringLoad) stopped() bool {
	select {
	case <-l.stop:
		return true
	default:
		return false
	}
}

// work runs one writer. It moves to the next node after any failure.
func (l *ringLoad) work(w int) {
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), uint64(w)))
	attempts := 0
	for at := w; !l.stopped(); at++ {
		err := l.workAt(l.nodes[at%len(l.nodes)], w, rng)
		if errors.Is(err, errNoSession) {
			wait(20 * time.Millisecond)
			if attempts++; attempts != l.connectAttempts {
				continue
			}
			l.failed.Add(1)
		}
		attempts = 0
		if err != nil {
			l.mu.Lock()
			l.why[err.Error()]++
			l.mu.Unlock()
		}
	}
}

// loadTimeout is the client timeout. A busy machine may stall any process for seconds, which is not a node failure.
const loadTimeout = time.Minute

const (
	insertText = "INSERT INTO k.registers (key, row, value) VALUES (?, ?, ?)"
	deleteText = "DELETE FROM k.registers WHERE key = ? AND row = ?"
	selectText = "SELECT value FROM k.registers WHERE key = ? AND row = ?"
)

// A mixed load makes every deleteEach-th write to a row a delete.
const deleteEach = 5

func (r *register) deletes(number int64) bool { return r.mixed && number%deleteEach == 0 }

// errNoSession marks a failure to connect or to prepare the statements.
var errNoSession = errors.New("no session")

func (l *ringLoad) workAt(p *process, w int, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	c, err := p.connect(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoSession, err)
	}
	defer c.Close()
	insert, err1 := c.Prepare(ctx, insertText, "")
	remove, err2 := c.Prepare(ctx, deleteText, "")
	read, err3 := c.Prepare(ctx, selectText, "")
	if err := cmp.Or(err1, err2, err3); err != nil {
		return fmt.Errorf("%w: %w", errNoSession, err)
	}
	for sent := 0; !l.stopped() && (l.perConnection == 0 || sent < l.perConnection); sent++ {
		if l.pause > 0 {
			wait(l.pause)
		}
		ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
		r, began := l.choose(w, rng), time.Now()
		var err error
		switch {
		case l.bounded && r.checked < r.tried, !l.bounded && rng.IntN(ringReads) == 0:
			err = l.read(ctx, c, read, r)
		case r.deletes(r.tried + 1):
			err = l.write(ctx, c, remove, r)
		default:
			err = l.write(ctx, c, insert, r)
		}
		cancel()
		l.requests.Add(1)
		if err != nil && l.resend && nodeIsGone(err) {
			return nil
		}
		if err != nil {
			l.failed.Add(1)
			return err
		}
		l.took.Record(int64(time.Since(began)))
		if h := l.tookAt[p]; h != nil {
			h.Record(int64(time.Since(began)))
		}
		l.succeeded()
	}
	return nil
}

// nodeIsGone reports whether a request has failed only because its coordinator has stopped or is stopping.
func nodeIsGone(err error) bool {
	var response *helenus.Error
	if errors.As(err, &response) {
		return response.Code == helenus.CodeOverloaded && strings.Contains(response.Error(), "shutting down")
	}
	return !errors.Is(err, context.DeadlineExceeded)
}

// choose returns one of a writer's rows. A mixed load sometimes gets a new row that is never overwritten, so that a
// lost write cannot be hidden.
func (l *ringLoad) choose(w int, rng *rand.Rand) *register {
	if l.bounded {
		return l.rows[w][rng.IntN(len(l.rows[w]))]
	}
	if at := rng.IntN(ringRows + 10); !l.mixed || at < ringRows {
		return l.rows[w][at%ringRows]
	}
	r := &register{key: l.first + int32(w*ringNewMax+len(l.rows[w])+ringWriters*1000), mixed: true}
	l.rows[w] = append(l.rows[w], r)
	return r
}

// ringNewMax is the size of each writer's key range for new rows.
const ringNewMax = 1 << 20

// write writes the next value of a row, or deletes it. It uses client timestamps, as drivers do, so that a write
// applied late by a paused node cannot overwrite later ones.
func (l *ringLoad) write(ctx context.Context, c *client.Conn, statement *client.Prepared, r *register) error {
	r.tried++
	values := []proto.Value{int32Value(r.key), int32Value(r.row), int64Value(r.tried)}
	if r.deletes(r.tried) {
		values = values[:2]
	}
	req := c.ExecuteRequest(statement, values...)
	req.Params.Consistency = l.level
	req.Params.Flags |= proto.ParamTimestamp
	req.Params.Timestamp = helenus.Timestamp(time.Now().UnixMicro())
	if _, err := c.DoPrepared(ctx, statement, req); err != nil {
		return err
	}
	r.acked = r.tried
	l.acked.Add(1)
	return nil
}

// read reads a row and checks it with compare.
func (l *ringLoad) read(ctx context.Context, c *client.Conn, read *client.Prepared, r *register) error {
	req := c.ExecuteRequest(read, int32Value(r.key), int32Value(r.row))
	req.Params.Consistency = l.level
	res, err := c.DoPrepared(ctx, read, req)
	if err != nil {
		return err
	}
	if err := r.compare(res); err != nil {
		l.t.Errorf("under load at %s: %v", c.Addr(), err)
	}
	r.checked = r.tried
	return nil
}

// compare checks that a row's value is between the last one acknowledged and the last one sent.
func (r *register) compare(res *client.Result) error {
	rows, err := res.All()
	if err != nil {
		return fmt.Errorf("key %d: %w", r.key, err)
	}
	got := int64(0)
	if len(rows) == 1 {
		got = int64(binary.BigEndian.Uint64(rows[0][0]))
	} else if deleted := (r.acked + deleteEach - 1) / deleteEach * deleteEach; r.deletes(deleted) &&
		deleted <= r.tried {
		got = deleted // the oldest delete that explains the empty result
	}
	if got < r.acked || got > r.tried {
		return fmt.Errorf("key %d: read %d, acknowledged %d, tried %d", r.key, got, r.acked, r.tried)
	}
	if !r.mixed { // during a movement, an unacknowledged write may be seen and then disappear
		r.acked = got // reads are monotonic
	}
	return nil
}

// wrong reads every row and returns an error for each incorrect one.
func (l *ringLoad) wrong(p *process) []error {
	l.t.Helper()
	c := p.session()
	defer c.Close()
	var wrong []error
	for _, rows := range l.rows {
		for _, r := range rows {
			req := c.QueryRequest(selectText, int32Value(r.key), int32Value(r.row))
			req.Params.Consistency = l.level
			res, err := l.retry(c, req)
			if err == nil {
				err = r.compare(res)
			}
			if err != nil {
				wrong = append(wrong, err)
			}
		}
	}
	return wrong
}

// retry repeats a request until the node stops returning errors. The load measures availability; this checks only
// correctness.
func (l *ringLoad) retry(c *client.Conn, req *proto.Request) (res *client.Result, err error) {
	l.t.Helper()
	eventually(l.t, "a response from "+c.Addr(), func() bool {
		var refused *helenus.Error
		res, err = c.Do(l.t.Context(), req)
		return !errors.As(err, &refused)
	})
	return res, err
}

// check fails the test if any row is incorrect.
func (l *ringLoad) check(p *process, when string) {
	l.t.Helper()
	for _, err := range l.wrong(p) {
		l.t.Errorf("%s: %v", when, err)
	}
}

func (l *ringLoad) String() string {
	return fmt.Sprintf("%d of %d failed, p99 %s, longest outage %s %v", l.failed.Load(), l.requests.Load(),
		l.p99().Round(100*time.Microsecond), time.Duration(l.gap.Load()).Round(time.Millisecond), l.why)
}

func (l *ringLoad) p99() time.Duration {
	s := l.took.Snapshot()
	return time.Duration(s.Percentile(0.99))
}

// tally sums up rounds of one kind.
type tally struct {
	rounds, requests, failed int64
	gap                      time.Duration
}

func (s *tally) add(l *ringLoad) {
	s.rounds++
	s.requests += l.requests.Load()
	s.failed += l.failed.Load()
	s.gap = max(s.gap, time.Duration(l.gap.Load()))
}

func (s *tally) String() string {
	return fmt.Sprintf("%d rounds: %d of %d requests failed (%.3f %%), longest outage %s",
		s.rounds, s.failed, s.requests, 100*float64(s.failed)/float64(max(s.requests, 1)),
		s.gap.Round(time.Millisecond))
}

// check limits the errors and the unavailability that clients see during faults. In each round, every writer may lose
// the one request that it had in flight, however few it sent.
func (s *tally) check(t *testing.T) {
	t.Helper()
	if float64(s.failed) > max(ringFailedMax*float64(s.requests), float64(s.rounds*ringWriters)) || s.gap > ringGapMax {
		t.Errorf("too many failures or too long an outage: %s", s)
	}
}

// Limits on what clients see while one of three nodes is down. The goals are 0.1% and three seconds; the limits allow
// for a busy machine.
const (
	ringFailedMax = 0.01
	ringGapMax    = 10 * time.Second
)

// registers returns a running lab with the table for ringLoad.
func registers(t *testing.T, replication string, places ...place) *lab {
	t.Helper()
	l := &lab{t: t, isolated: true, more: faultTimeouts}
	l.begin(places...)
	l.makeRegisters(replication)
	return l
}

func (l *lab) makeRegisters(replication string) {
	p := l.nodes[0]
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', "+replication+"}")
	p.query(c, "CREATE TABLE k.registers (key int, row int, value bigint, PRIMARY KEY (key, row))")
	l.awaitSchema()
}

// TestRingLosesNothing kills, pauses and partitions one of three nodes at a time under load at QUORUM. No acknowledged
// write may be lost, and clients must see few errors.
func TestRingLosesNothing(t *testing.T) {
	rounds := ringRounds(t)
	l := registers(t, "'dc1': 3", racks("dc1", 3)...)
	faults := []struct {
		name      string
		downtime  time.Duration // maximum duration
		do, after func(*process)
	}{
		{"killed", 2500 * time.Millisecond, (*process).kill, (*process).start},
		{"paused", 4500 * time.Millisecond, (*process).pause, (*process).resume},
		{"cut off", 10 * time.Second, func(p *process) { l.cutOff(p) }, func(p *process) { l.bringBack(p) }},
	}
	if l.net == nil {
		faults = faults[:2]
	}
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	load := newLoad(t, helenus.Quorum, 0, l.nodes...)
	sums := map[string]*tally{}
	for round := range rounds {
		fault := faults[round%len(faults)]
		victim := rng.IntN(len(l.nodes))
		downtime := fault.downtime/5 + time.Duration(rng.Int64N(int64(fault.downtime*4/5)))
		load.begin()
		wait(500 * time.Millisecond)
		fault.do(l.nodes[victim])
		wait(downtime)
		fault.after(l.nodes[victim])
		wait(time.Second)
		load.end()
		t.Logf("round %d: node %d %s for %s: %s", round, victim+1, fault.name, downtime.Round(time.Millisecond), load)
		for _, kind := range []string{fault.name, "all"} {
			if sums[kind] == nil {
				sums[kind] = &tally{}
			}
			sums[kind].add(load)
		}
		load.check(l.nodes[(round+1)%len(l.nodes)], fmt.Sprintf("round %d", round))
	}
	for _, kind := range slices.Sorted(maps.Keys(sums)) {
		t.Logf("%s: %s", kind, sums[kind])
	}
	t.Logf("%d writes were acknowledged", load.acked.Load())
	if s := sums["all"]; s != nil {
		s.check(t)
	}
}

// TestRingAllKilled kills all three nodes at once under load. After a restart they must recover without help and have
// every acknowledged write.
func TestRingAllKilled(t *testing.T) {
	rounds := (ringRounds(t) + 1) / 2
	l := registers(t, "'dc1': 3", racks("dc1", 3)...)
	load := newLoad(t, helenus.Quorum, 0, l.nodes...)
	for round := range rounds {
		load.begin()
		wait(700 * time.Millisecond)
		killAll(l.nodes)
		startAll(l.nodes)
		wait(300 * time.Millisecond)
		load.end()
		load.check(l.nodes[round%len(l.nodes)], fmt.Sprintf("round %d", round))
	}
	t.Logf("%d rounds, %d writes were acknowledged, none lost", rounds, load.acked.Load())
}
