package stress

import (
	"context"
	"fmt"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/pause"
)

// run is the state of one call to Run.
//
// Each operation in flight occupies a slot, and idle slots wait in the channel free. Operations are started from two
// places. When an operation completes, its callback starts the next one on the same slot if that one is already due,
// which in a closed loop is always the case. Otherwise the slot becomes idle, and the pacer (the goroutine that runs
// pace) starts an operation on it at the scheduled time.
type run struct {
	cfg      Config
	schedule Schedule
	kinds    []string
	began    time.Time
	end      int64 // no operation starts after this time, in nanoseconds since began

	next      atomic.Uint64 // number of operations started
	stopping  atomic.Bool
	exhausted atomic.Bool // the load has no more operations
	finishing atomic.Bool // no operation in flight can add another; unlike with stopping, retries go on
	retried   atomic.Int64
	free      chan *slot
	routes    atomic.Pointer[routes]
	lanes     []*lane // all that the run has had, to close them; only connect and follow add to it
	recorders []*recorder
	samples   samples
	driver    Driver // if nil, the lanes send the requests

	slots   int        // maximum number of slots
	created int        // slots allocated so far; only the pacer uses it
	retired chan *slot // slots retired because no connection is left
	// disconnected is closed when no connection is left.
	disconnected   chan struct{}
	disconnectOnce sync.Once // ensures that disconnected is closed only once

	stalled chan struct{} // closed after Config.StallTimeout without a response
}

// AwaitSchemaAgreement waits until all nodes in cfg have the same schema version as the node behind conn. With
// cfg.Reconnect, it skips unreachable nodes and returns their addresses.
func AwaitSchemaAgreement(ctx context.Context, cfg Config, conn *client.Conn) (unreachable []string, err error) {
	cfg.Depth = 1
	if cfg.Dial == nil {
		cfg.Dial = dialTCP
	}
	cfg.Addresses = append([]string{conn.Addr()},
		slices.DeleteFunc(slices.Clone(cfg.Addresses), func(a string) bool { return a == conn.Addr() })...)
	return cfg.agree(ctx, conn)
}

// Connect opens a connection with the settings of cfg.
func Connect(ctx context.Context, cfg Config, address string) (*client.Conn, error) {
	cfg.Depth = max(cfg.Depth, 1)
	if cfg.Dial == nil {
		cfg.Dial = dialTCP
	}
	return cfg.connect(ctx, address)
}

func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", address)
}

// agreeMax is how long to wait for schema agreement. It matches the default of the common drivers.
const agreeMax = 10 * time.Second

// agree waits until all nodes have the same schema version. first is a connection to c.Addresses[0].
func (c *Config) agree(ctx context.Context, first *client.Conn) (unreachable []string, err error) {
	conns := []*client.Conn{first}
	for _, address := range c.Addresses[1:] {
		conn, err := c.connect(ctx, address)
		if err != nil && c.Reconnect && ctx.Err() == nil {
			unreachable = append(unreachable, address)
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("stress: %w", err)
		}
		defer func() { _ = conn.Close() }() // never fails
		conns = append(conns, conn)
	}

	if len(conns) < 2 {
		return unreachable, nil
	}

	for end := time.Now().Add(agreeMax); ; {
		versions := map[string]string{}
		for _, conn := range conns {
			version, err := schemaVersion(ctx, conn)
			if err != nil {
				return nil, fmt.Errorf("stress: read schema version of %s: %w", conn.Addr(), err)
			}
			versions[version] = conn.Addr()
		}

		if len(versions) == 1 {
			return unreachable, nil
		}
		if time.Now().After(end) {
			return nil, fmt.Errorf("stress: no schema agreement after %s between %s", agreeMax,
				strings.Join(slices.Sorted(maps.Values(versions)), " and "))
		}
		if !pause.For(ctx, 20*time.Millisecond) {
			return nil, fmt.Errorf("stress: %w", ctx.Err())
		}
	}
}

func schemaVersion(ctx context.Context, conn *client.Conn) (string, error) {
	res, err := conn.Query(ctx, "SELECT schema_version FROM system.local")
	if err != nil {
		return "", err
	}
	rows, err := res.All()
	if err != nil {
		return "", err
	}
	if len(rows) != 1 {
		return "", fmt.Errorf("%d rows in system.local", len(rows))
	}
	return string(rows[0][0]), nil
}

// DriverName is the name with which the connections of a run introduce themselves.
const DriverName = "helenus-stress"

// connectMax is the timeout for opening a connection.
const connectMax = 10 * time.Second

func (c *Config) connect(ctx context.Context, address string) (*client.Conn, error) {
	within, cancel := context.WithTimeout(ctx, connectMax)
	defer cancel()
	cc := client.Config{
		Dial:        c.Dial,
		Username:    c.Username,
		Password:    c.Password,
		InFlightMax: min(2*c.Depth, depthMax),
		DriverName:  DriverName,
		Version:     c.Version,
	}
	if c.LZ4 {
		cc.Compression = proto.CompressLZ4
	}
	conn, err := client.Connect(within, address, cc)
	if err != nil && within.Err() != nil && ctx.Err() == nil {
		return nil, fmt.Errorf("connect to %s: no response within %s", address, connectMax)
	}
	return conn, err
}

// Run generates the load until it is exhausted, a limit is reached or ctx is canceled. After a cancellation it returns
// the result so far, marked as interrupted. If all connections are lost, it returns both a result and an error; with
// any other error the result is nil.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	if err := cfg.Check(); err != nil {
		return nil, fmt.Errorf("stress: %w", err)
	}
	r := &run{cfg: cfg, schedule: newSchedule(cfg.Rate, cfg.Shape), kinds: cfg.Load.Kinds(), slots: cfg.InFlight,
		disconnected: make(chan struct{}), stalled: make(chan struct{})}
	r.samples.seen = make([]atomic.Uint32, len(r.kinds))
	r.free, r.retired = make(chan *slot, r.slots), make(chan *slot, r.slots)
	for range min(cfg.Connections, 2*runtime.GOMAXPROCS(0)) {
		r.recorders = append(r.recorders, &recorder{kinds: make([]kindRecorder, len(r.kinds))})
	}
	defer r.close()
	if err := r.connect(ctx); err != nil {
		return nil, fmt.Errorf("stress: %w", err)
	}
	res := r.measure(ctx)
	select {
	case <-r.disconnected:
		if !res.Interrupted {
			return res, fmt.Errorf("stress: all connections were lost: %w", r.connectionError())
		}
	default:
	}
	return res, nil
}

// connectionError returns the error that closed one of the run's connections.
func (r *run) connectionError() error {
	for _, n := range r.routes.Load().lanes {
		if conn := n.conn.Load(); conn != nil {
			return conn.Err()
		}
	}
	return errNoConnection
}

// connect creates the run's lanes, connects them and prepares the load's statements. With Config.Reconnect, a lane to
// an unreachable node starts without a connection, as long as some node is reachable.
func (r *run) connect(ctx context.Context) error {
	unreachable := map[string]error{}
	for i := range r.cfg.Connections {
		n := r.newLane(r.cfg.Addresses[i%len(r.cfg.Addresses)])
		if unreachable[n.address] != nil {
			continue
		}

		conn, err := r.cfg.connect(ctx, n.address)
		if err != nil {
			unreachable[n.address] = err
			if r.cfg.Reconnect && ctx.Err() == nil && len(unreachable) < len(r.cfg.Addresses) {
				continue
			}
			return err
		}

		n.conn.Store(conn)
		if err := r.cfg.Load.Prepare(ctx, conn, AllKinds); err != nil {
			return err
		}
	}

	r.routes.Store(&routes{addresses: r.cfg.Addresses, lanes: slices.Clone(r.lanes), ring: r.cfg.Ring})
	if r.cfg.Driver != nil {
		d, err := r.cfg.Driver(&r.cfg)
		if err != nil {
			return err
		}
		r.driver = d
	}
	return nil
}

func (r *run) close() {
	var all sync.WaitGroup
	if r.driver != nil {
		all.Go(r.driver.Close)
	}
	for _, n := range r.lanes {
		if conn := n.conn.Load(); conn != nil {
			all.Go(func() { _ = conn.Close() }) // never fails
		}
	}
	all.Wait()
}

const reconnectPause = 100 * time.Millisecond

// parkSlot handles a slot that could not send because no lane has a connection. Without Config.Reconnect, it retires
// the slot and signals that the run has lost all connections. With Config.Reconnect, it checks periodically, and
// resumes the slot once a lane has reconnected or the run is over.
func (r *run) parkSlot(s *slot) {
	if !r.cfg.Reconnect {
		r.disconnectOnce.Do(func() { close(r.disconnected) })
		r.retired <- s
		return
	}
	time.AfterFunc(reconnectPause, func() {
		if !r.over(r.now()) && !r.routes.Load().anyAlive(s.home) {
			r.parkSlot(s)
			return
		}
		s.proceed()
	})
}

// keepConnected reconnects a lane whenever its connection closes, until ended is closed or the lane is dropped.
func (r *run) keepConnected(n *lane, ended <-chan struct{}) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-ended:
			cancel()
		case <-n.dropped:
			cancel()
		case <-ctx.Done():
		}
	}()
	for ctx.Err() == nil {
		if old := n.conn.Load(); old != nil {
			select {
			case <-ctx.Done():
				return
			case <-old.Dead():
			}
		}
		for pause.For(ctx, reconnectPause) {
			if n.connect(ctx) {
				break
			}
		}
	}
}

// connect gives the lane a new connection with prepared statements, and reports whether it could. Any connection that
// the lane has must be dead.
func (l *lane) connect(ctx context.Context) bool {
	conn, err := l.run.cfg.connect(ctx, l.address)
	if err != nil {
		return false
	}
	if err = l.run.cfg.Load.Prepare(ctx, conn, AllKinds); err != nil {
		_ = conn.Close() // never fails
		return false
	}
	if old := l.conn.Swap(conn); old != nil {
		_ = old.Close() // already dead
	}
	return true
}

func (r *run) now() int64 { return int64(time.Since(r.began)) }

// over reports whether no further operation may start.
func (r *run) over(now int64) bool { return r.stopping.Load() || r.finishing.Load() || now >= r.end }

// claim reserves the next operation for the caller, and returns its number and its scheduled start. ok is false if that
// operation is not due yet or the run is over.
func (r *run) claim(now int64) (number uint64, intended int64, ok bool) {
	if r.over(now) {
		return 0, 0, false
	}
	for {
		n := r.next.Load()
		if n >= r.cfg.Operations {
			return 0, 0, false
		}
		at := now
		if r.schedule.open() {
			if at = r.schedule.at(n); at > now {
				return 0, 0, false
			}
		}
		if r.next.CompareAndSwap(n, n+1) {
			return n, at, true
		}
	}
}

// exhaust ends the run because the load has no more operations, unless the operations in flight can still add more. The
// caller has already claimed an operation that turned out not to exist, so exhaust decrements r.next again.
func (r *run) exhaust() {
	r.next.Add(^uint64(0))
	r.exhausted.Store(true)
	if l, ok := r.cfg.Load.(Continuer); !ok || !l.Continues() {
		r.finishing.Store(true)
	}
}

// measure runs the load from the first operation to the last response.
func (r *run) measure(ctx context.Context) *Result {
	if r.cfg.Operations == 0 {
		r.cfg.Operations = 1 << 63
	}
	r.end = int64(durationLimit)
	if r.cfg.Duration > 0 {
		r.end = int64(r.cfg.Duration)
	}
	if length := r.schedule.length(); length > 0 {
		r.end = min(r.end, int64(length))
	}

	if r.cfg.Begin != nil {
		r.cfg.Begin()
	}
	used := processCPU()
	r.began = time.Now()
	stop := context.AfterFunc(ctx, func() { r.stopping.Store(true) })

	ended := make(chan struct{})
	var background sync.WaitGroup
	background.Go(func() { r.reportIntervals(ended) })
	background.Go(func() { r.watch(ended) })
	background.Go(func() {
		select {
		case <-r.cfg.Stop:
			r.stopping.Store(true)
		case <-ended:
		}
	})
	for _, n := range r.lanes {
		if r.cfg.Reconnect {
			background.Go(func() { r.keepConnected(n, ended) })
		}
	}
	if r.cfg.Discover != nil {
		background.Go(func() { r.follow(ended, &background) })
	}

	r.pace(ctx)
	ran := min(r.now(), r.end)
	abandoned := r.drain(ctx)
	took := r.now()
	used = processCPU() - used
	if r.cfg.End != nil {
		r.cfg.End()
	}

	close(ended)
	background.Wait()
	if abandoned > 0 {
		r.close() // Closing the connections makes the outstanding requests fail.
	}

	res := r.result(ran, took, used)
	res.Interrupted = !stop()
	res.Abandoned = abandoned
	return res
}

// continuePause is how long an open loop waits for the operations in flight to leave it something to do.
const continuePause = time.Millisecond

// pace takes idle slots and starts an operation on each as soon as one is due. In an open loop, it runs until the end
// of the run. In a closed loop, it returns once every slot has been started, because each completion then starts the
// next operation.
func (r *run) pace(ctx context.Context) {
	if r.cfg.Sleep == nil {
		r.cfg.Sleep = preciseSleep
		if r.schedule.open() {
			defer reduceTimerSlack()()
		}
	}

	for started := 0; r.schedule.open() || started < r.slots; started++ {
		s := r.take(ctx)
		if s == nil {
			return
		}
		number, intended, ok := r.await()
		if !ok {
			r.free <- s
			return
		}

		switch s.start(number, intended, r.now()) {
		case begun:
		case noConnection:
			r.parkSlot(s)
		case loadIsDone:
			r.free <- s
			if r.schedule.open() {
				r.cfg.Sleep(continuePause)
			}
		default:
			r.free <- s
		}
	}
}

// take returns a free slot, allocating one if the limit allows. It returns nil if the run is over.
func (r *run) take(ctx context.Context) *slot {
	if r.created < r.slots {
		if r.schedule.open() {
			select {
			case s := <-r.free:
				return s
			default:
			}
		}
		r.created++
		return r.newSlot(r.created - 1)
	}
	select {
	case s := <-r.free:
		return s
	case <-r.disconnected:
	case <-r.stalled:
	case <-ctx.Done():
	}
	return nil
}

// sleepMax limits the length of a single sleep in await, so that it notices promptly when the run is stopped.
const sleepMax = 10 * time.Millisecond

// await claims the next operation as soon as it is due. ok is false if the run is over.
func (r *run) await() (number uint64, intended int64, ok bool) {
	for {
		now := r.now()
		if number, intended, ok = r.claim(now); ok {
			return number, intended, true
		}
		n := r.next.Load()
		if r.over(now) || n >= r.cfg.Operations || !r.schedule.open() {
			return 0, 0, false
		}
		if wait := min(r.schedule.at(n), r.end) - now; wait > 0 {
			r.cfg.Sleep(min(time.Duration(wait), sleepMax))
		}
	}
}

// interruptedMax is how long an interrupted run waits for outstanding responses.
const interruptedMax = 2 * time.Second

// drain waits for the operations in flight to complete. It gives up if the run has stalled, or shortly after ctx is
// canceled, and returns the number of operations that were still in flight.
func (r *run) drain(ctx context.Context) int {
	interrupted := ctx.Done()
	enough := (<-chan time.Time)(nil)
	for back := 0; back < r.created; {
		select {
		case <-r.free:
			back++
		case <-r.retired:
			back++
		case <-interrupted:
			interrupted = nil
			timer := time.NewTimer(interruptedMax)
			defer timer.Stop()
			enough = timer.C
		case <-enough:
			return r.created - back
		case <-r.stalled:
			return r.created - back
		}
	}
	return 0
}

// watch is the run's watchdog. It aborts the run if no operation completes or is retried for a whole StallTimeout,
// provided that requests are outstanding or all connections are lost. Otherwise the run is merely idle, as at a very
// low rate.
func (r *run) watch(ended <-chan struct{}) {
	ticker := time.NewTicker(r.cfg.StallTimeout)
	defer ticker.Stop()
	for before := int64(-1); ; {
		select {
		case <-ended:
			return
		case <-ticker.C:
		}
		t := r.total()
		now := t.all.Operations + t.all.Errors + r.retried.Load()
		switch {
		case now != before:
		case !r.routes.Load().anyAlive(0):
			r.stopping.Store(true)
			r.disconnectOnce.Do(func() { close(r.disconnected) })
			return
		case r.next.Load() > uint64(t.all.Operations+t.all.Errors):
			close(r.stalled)
			return
		}
		before = now
	}
}

// reportIntervals calls Config.Progress once per interval until the run ends.
func (r *run) reportIntervals(ended <-chan struct{}) {
	if r.cfg.Progress == nil || r.cfg.Interval <= 0 {
		return
	}

	ticker := time.NewTicker(r.cfg.Interval)
	defer ticker.Stop()
	before := r.total()
	last := int64(0)
	for {
		over := false
		select {
		case <-ended:
			over = true
		case <-ticker.C:
		}

		t := r.total()
		now := r.now()
		if over && !r.cfg.LastInterval {
			return
		}

		i := Interval{
			Elapsed:    time.Duration(now),
			Span:       time.Duration(now - last),
			Operations: t.all.Operations,
			Errors:     t.all.Errors,
			Cumulative: t.kinds,
		}
		if r.schedule.open() {
			due := min(r.schedule.due(min(now, r.end)), r.cfg.Operations)
			if !r.exhausted.Load() {
				i.Behind = due - min(due, r.next.Load())
			}
		}

		i.All = t.all.since(&before.all)
		for k := range t.kinds {
			i.Kinds = append(i.Kinds, t.kinds[k].since(&before.kinds[k]))
		}
		i.Rate = float64(i.All.Operations) / (float64(now-last) / second)
		i.Latency = i.All.Response.latency()

		before, last = t, now
		r.cfg.Progress(i)
		if over {
			return
		}
	}
}

// total sums the recorders.
func (r *run) total() totals {
	t := totals{kinds: make([]Tally, len(r.kinds)), all: Tally{Kind: "total"}}
	for k := range t.kinds {
		t.kinds[k].Kind = r.kinds[k]
		for _, rec := range r.recorders {
			rec.kinds[k].addTo(&t.kinds[k])
		}
		t.all.merge(&t.kinds[k])
	}
	for _, rec := range r.recorders {
		for k := range rec.errors {
			t.errorsByKind[k] += rec.errors[k].Load()
		}
	}
	return t
}

func (r *run) result(ran, took int64, used time.Duration) *Result {
	t := r.total()
	res := &Result{
		Seconds: float64(took) / second,
		Errors:  map[string]int64{},
		Retries: r.retried.Load(),
		Samples: r.samples.all(),
		All:     t.all,
		Tallies: t.kinds,
	}
	if r.schedule.open() {
		res.Schedule = r.scheduleResult(ran)
	}
	res.complete()
	if n := t.all.Operations + t.all.Errors; n > 0 {
		res.ClientCPU = float64(used.Nanoseconds()/n) / 1e3
	}
	for k, n := range t.errorsByKind {
		if n > 0 {
			res.Errors[errorNames[k]] = n
		}
	}
	return res
}

// scheduleResult compares the operations that started with those that were due. ran is the duration of the run in
// nanoseconds.
func (r *run) scheduleResult(ran int64) *ScheduleResult {
	started := r.next.Load()
	due := started
	if !r.exhausted.Load() {
		due = max(started, min(r.schedule.due(ran), r.cfg.Operations))
	}
	return &ScheduleResult{Rate: r.schedule.Rate, Due: due, NotStarted: due - started}
}

// processCPU returns the user and system time of this process.
func processCPU() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		return 0 // The CPU time is only informational, so the error does not fail the run.
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
