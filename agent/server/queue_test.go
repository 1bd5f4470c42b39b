package server

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/query"
	"helenus/internal/cql/proto"
)

// load generates the requests of one connection at a constant rate with a given queue time.
type load struct {
	*queue
	now   time.Time
	turn  timeSlice
	reads bool // before each request
}

// run returns how many requests were rejected, and how often the node became overloaded.
func (l *load) run(lasts time.Duration, perSecond int, waited time.Duration) (refused, overloads int) {
	for end := l.now.Add(lasts); l.now.Before(end); l.now = l.now.Add(time.Second / time.Duration(perSecond)) {
		if l.reads {
			l.turn.begin()
		}
		a, began := l.admit(l.now, waited, &l.turn)
		switch a {
		case reject:
			refused++
		case startLater:
			l.turn.begin()
		}
		if began {
			overloads++
		}
	}
	return refused, overloads
}

func TestQueue(t *testing.T) {
	l := &load{queue: &queue{processors: 2}, now: time.Unix(1e9, 0)}
	calm := func(what string, lasts time.Duration, perSecond int, waited time.Duration) {
		t.Helper()
		if refused, overloads := l.run(lasts, perSecond, waited); refused > 0 || overloads > 0 {
			t.Errorf("%s: %d requests were refused, in %d overloads", what, refused, overloads)
		}
	}
	calm("a steady queue within the deadline", time.Minute, 2000, deadlineDefault-1)
	l.now = l.now.Add(3 * time.Second)
	calm("after a pause of the machine", 4*time.Second, 2000, 5*time.Second)
	calm("no queue", time.Second, 10, 0)
	l.deadline.Store(int64(10 * time.Second))
	calm("a longer deadline", time.Minute, 1000, 9*time.Second)
	l.deadline.Store(0)
	if refused, overloads := l.run(time.Second, 1000, deadlineDefault); refused != 1000 || overloads != 1 {
		t.Errorf("%d of 1000 requests that missed their deadline were refused, in %d overloads", refused, overloads)
	}
	// From then on the connection starts requests only during its slice, however long they have waited.
	l.turn.begin()
	if refused, _ := l.run(time.Second, 1000, waitMax-1); refused < 900 || refused == 1000 {
		t.Errorf("%d of 1000 were refused in a slice", refused)
	}
	other := &load{queue: l.queue, now: l.now}
	if refused, _ := other.run(time.Second, 1000, deadlineDefault-1); refused > 0 {
		t.Errorf("%d requests of another connection were refused within their deadline", refused)
	}
	// Shedding lasts while requests are being rejected, until a probe finds that they meet their deadline.
	if refused, _ := l.run(2*sheddingTime, 1000, waitMax); refused < 55_000 || refused > 60_000 {
		t.Errorf("%d requests were refused before the probe", refused)
	}
	l.run(time.Second, 1000, deadlineDefault)
	l.reads = true
	calm("requests that come one by one", quietTime+time.Second, 1000, 0)
	calm("long waits after an overload", time.Minute, 1000, deadlineDefault-1)
	l.now = l.now.Add(time.Minute)
	if refused, _ := l.run(time.Second, 1, waitUseless); refused != 1 {
		t.Error("a request was begun whose client has given up")
	}
}

// reader is a simulated connection with its unread requests.
type reader struct {
	came  []time.Duration
	ready bool
	turn  timeSlice
	// rest has been read, and waits for the reader's next turn.
	rest     []time.Duration
	arrivals arrivals
	lastRead time.Duration

	extra  time.Duration // what a request costs beyond serveTime
	worked time.Duration // on successful requests after crowdBegin

	closedLoop bool // each response brings the next request
	failed     int
}

// crowd simulates a node under open-loop load, whose readers take turns on two CPUs.
type crowd struct {
	*rand.Rand
	queue    queue
	readers  []reader
	pick     func() int // chooses the reader of a request; uniformly if nil
	fifo     []*reader
	free     [2]time.Duration // when each CPU becomes free
	next     time.Duration    // arrival time of the next request
	interval time.Duration    // time between requests
	requests uint64

	served, refused []time.Duration // latencies after crowdBegin

	partition func() partitionHash      // chooses the partition of a request; they have none if it is nil
	outcomes  map[partitionHash]*[2]int // served and refused requests after crowdBegin
}

const (
	serveTime   = time.Millisecond
	refuseTime  = 10 * time.Microsecond
	preemptTime = 10 * time.Millisecond // after which Go lets another goroutine run
	crowdBegin  = 10 * time.Second      // warm-up, during which the overload is detected
)

func (m *crowd) arrive(until time.Duration) {
	for ; m.next <= until; m.next += time.Duration(m.ExpFloat64() * float64(m.interval)) {
		r := &m.readers[m.IntN(len(m.readers))]
		if m.pick != nil {
			r = &m.readers[m.pick()]
		}
		r.came = append(r.came, m.next)
		if !r.ready {
			r.ready = true
			m.fifo = append(m.fifo, r)
		}
	}
}

// startBatchJob makes some readers the connections of a client with a fixed number of requests in flight.
func (m *crowd) startBatchJob(job []reader, inFlight int) {
	for i := range job {
		r := &job[i]
		r.turn.role = "batch"
		r.closedLoop = true
		r.came = make([]time.Duration, inFlight/len(job))
		r.ready = true
		m.fifo = append(m.fifo, r)
	}
}

// turn lets one reader read and start its pending requests.
func (m *crowd) turn() (now time.Duration) {
	p := 0
	if m.free[1] < m.free[0] {
		p = 1
	}
	now = m.free[p]
	m.arrive(now)
	if len(m.fifo) == 0 {
		now = m.next
		m.arrive(now)
	}
	r := m.fifo[0]
	m.fifo = m.fifo[1:]
	came := r.rest
	r.rest = nil
	if len(came) == 0 {
		came, r.came = r.came, nil
		first, last := came[0], came[len(came)-1]
		if r.closedLoop { // the worst case: the reader has been busy since its previous read
			first = min(first, r.lastRead)
		}
		if m.partition != nil {
			first = m.measuredArrival(now, first, r)
			last = max(first, last)
		}
		r.arrivals = arrivals{first: time.Unix(1e9, 0).Add(first), spread: last - first, sizeBytes: len(came)}
		r.lastRead = now
	}
	r.turn.begin()
	epoch, began := time.Unix(1e9, 0), now
	for i, at := range came {
		a, next := startLater, r.arrivals
		next.take(1)
		if now-began < preemptTime || m.queue.isOverloaded(epoch.Add(now)) {
			a, _ = m.queue.admit(epoch.Add(now), epoch.Add(now).Sub(next.current()), &r.turn)
		}
		if a == startLater {
			r.rest = came[i:]
			break
		}
		r.arrivals = next
		m.requests++
		refuse := a == reject
		if m.partition != nil {
			refuse = m.refusesPartition(now, r, refuse)
		}
		to, took := &m.served, serveTime+r.extra
		if refuse {
			to, took = &m.refused, refuseTime
		}
		if now += took; now > crowdBegin {
			*to = append(*to, now-at)
			if !refuse {
				r.worked += took
			}
		}
		if refuse {
			r.failed++
		}
		if r.closedLoop {
			r.came = append(r.came, now)
		}
	}
	if r.ready = len(r.rest)+len(r.came) > 0; r.ready {
		m.arrive(now)
		m.fifo = append(m.fifo, r)
	}
	r.turn.finish(epoch.Add(now))
	m.free[p] = now
	return now
}

// TestOverloadWithManyConnections checks, for a range of connection counts and loads, that nearly all CPU time goes to
// successful requests, that these meet their deadline, and that rejections are prompt.
func TestOverloadWithManyConnections(t *testing.T) {
	for _, readers := range []int{4, 32, 128} {
		for _, load := range []float64{0.9, 1.5, 4} {
			m := &crowd{queue: queue{processors: 2}, Rand: rand.New(rand.NewPCG(1, uint64(readers))),
				readers: make([]reader, readers), interval: time.Duration(float64(serveTime) / 2 / load)}
			end := m.turn()
			for end < 3*time.Minute { // long enough to include one probe
				end = m.turn()
			}
			used := float64(len(m.served)) * serveTime.Seconds() / 2 / (end - crowdBegin).Seconds()
			at := func(times []time.Duration, part float64) time.Duration {
				slices.Sort(times)
				return append(times, 0)[int(part*float64(len(times)))].Round(time.Millisecond)
			}
			text := fmt.Sprintf("%d connections, %.1f times what the node can do: %.0f %% of its time is used; "+
				"responses p50 %v, p90 %v, p98 %v; %d rejections p50 %v, p90 %v",
				readers, load, 100*used, at(m.served, 0.5), at(m.served, 0.9), at(m.served, 0.98), len(m.refused),
				at(m.refused, 0.5), at(m.refused, 0.9))
			t.Log(text)
			isSlow := at(m.served, 0.5) > 100*time.Millisecond || at(m.refused, 0.9) > 100*time.Millisecond ||
				at(m.served, 0.98) > deadlineDefault
			if (load < 1 && len(m.refused) > 0) || used < 0.8 || isSlow {
				t.Errorf("%s; want at least 80 %% used, p50 within 100ms, p98 within the deadline, and prompt "+
					"rejections only under overload", text)
			}
		}
	}
}

// TestBatchJobIsSlowedDown runs a client with a fixed number of requests in flight, which are worth up to 1.5 s of the
// node's time. None may fail. That also holds for a smaller one beside a flood, which leaves it half of the node.
func TestBatchJobIsSlowedDown(t *testing.T) {
	for _, c := range []struct {
		connections, inFlight int
		flood                 float64 // in units of the node's capacity
	}{{1, 1500, 0.01}, {8, 3000, 0.01}, {128, 3000, 0.01}, {4, 1000, 3}} {
		m := &crowd{queue: queue{processors: 2}, Rand: rand.New(rand.NewPCG(1, 2)),
			readers: make([]reader, 4+c.connections), interval: time.Duration(float64(serveTime) / 2 / c.flood)}
		m.pick = func() int { return m.IntN(4) }
		job := m.readers[4:]
		m.startBatchJob(job, c.inFlight)
		for m.turn() < time.Minute {
		}
		for i := range job {
			if job[i].failed > 0 || job[i].worked == 0 {
				t.Fatalf("%+v: a connection had %d failures, and got %v", c, job[i].failed, job[i].worked)
			}
		}
		if isShed := m.readers[0].failed > 0; isShed != (c.flood > 1) {
			t.Errorf("%+v: %d requests of the other client failed", c, m.readers[0].failed)
		}
	}
}

// TestClientBesideBatchJob runs a client that needs less than its share beside a batch job, which has many connections
// and never misses its deadline. The client depends on the time slices, although it has no rejections while they apply.
func TestClientBesideBatchJob(t *testing.T) {
	const (
		connections = 128
		inFlight    = 2000
		lasts       = 3 * time.Minute
	)
	m := &crowd{queue: queue{processors: 2}, Rand: rand.New(rand.NewPCG(1, 2)),
		readers: make([]reader, 1+connections), interval: 2 * serveTime} // a quarter of the node
	m.pick = func() int { return 0 }
	m.startBatchJob(m.readers[1:], inFlight)
	for m.turn() < lasts {
	}
	if failed, sent := m.readers[0].failed, int(lasts/m.interval); failed > sent/20 {
		t.Errorf("%d of the client's %d requests failed", failed, sent)
	}
	for i := 1; i < len(m.readers); i++ {
		if m.readers[i].failed > 0 {
			t.Fatal("requests of the batch job failed")
		}
	}
}

// TestGreedyClient checks that a client with two connections keeps its share beside one that offers four times the
// node's capacity.
func TestGreedyClient(t *testing.T) {
	for _, c := range []struct {
		name, role   string
		connections  int
		extra        time.Duration
		offers, gets float64 // the other client's fraction of the node
	}{
		{name: "one connection of the same role", connections: 1, offers: 0.3, gets: 0.28},
		{name: "expensive requests", connections: 2, extra: 3 * serveTime, offers: 0.25, gets: 0.21},
		{name: "many connections", role: "greedy", connections: 100, offers: 0.3, gets: 0.28},
		{name: "both are greedy", role: "greedy", connections: 100, offers: 4, gets: 0.4},
	} {
		m := &crowd{queue: queue{processors: 2}, Rand: rand.New(rand.NewPCG(1, 2)),
			readers: make([]reader, 2+c.connections), interval: time.Duration(float64(serveTime) / 2 / (4 + c.offers))}
		for i := range c.connections {
			m.readers[2+i].turn.role, m.readers[2+i].extra = c.role, c.extra
		}
		m.pick = func() int {
			if m.Float64()*(4+c.offers) < c.offers {
				return m.IntN(2)
			}
			return 2 + m.IntN(c.connections)
		}
		end := m.turn()
		for end < 55*time.Second {
			end = m.turn()
		}
		got := float64(m.readers[0].worked+m.readers[1].worked) / 2 / float64(end-crowdBegin)
		t.Logf("%s: offers %.2f of the node, gets %.2f", c.name, c.offers, got)
		if got < c.gets || got > 0.6 {
			t.Errorf("%s: want %.2f", c.name, c.gets)
		}
	}
}

// TestQueueTimeShedding checks that requests are shed by their time in the socket, excluding time during which their
// own client blocked the reader.
func TestQueueTimeShedding(t *testing.T) {
	engine := &fakeEngine{always: "void"}
	c := newConn(New(Options{Engine: engine, Budget: unlimited()}), &sink{})
	now := time.Now()
	c.server.now = func() time.Time { return now }
	c.ready = true
	socket := new(fixedWait)
	c.socket = socket
	frames := executes(proto.V4, proto.FramingNone, 10)
	c.decoder.SetFraming(proto.FramingNone)
	c.out.SetFraming(proto.FramingNone)
	round := func(busy time.Duration) (executed int) {
		before := engine.count()
		socket.wait = busy
		c.arrive(now, len(frames))
		c.decoder.Fill(copy(c.decoder.Buffer(), frames))
		c.setDraining()
		if !c.drain() {
			t.Fatal("the connection has ended")
		}
		c.flush()
		return engine.count() - before
	}
	if n := round(waitUseless / 2); n != 10 {
		t.Errorf("%d of 10 executed after a wait", n)
	}
	if n := round(waitUseless); n != 0 || c.server.stats.Overloaded.Load() != 10 {
		t.Errorf("%d of 10 executed whose client has given up", n)
	}
	c.discountWait(now.Add(-waitUseless))
	if waited := now.Sub(c.arrivals.first); waited != 0 || socket.wait != 0 {
		t.Errorf("the reader was held back, which counts as %v of waiting, and %v in the socket", waited, socket.wait)
	}
}

// slowEngine takes some time for each request.
type slowEngine struct {
	fakeEngine
	takes time.Duration
}

func (e *slowEngine) Execute(r *query.Request) {
	time.Sleep(e.takes)
	e.fakeEngine.Execute(r)
}

// TestLongBatchIsNoPause overloads a connection on which the requests of each socket read take a second together.
func TestLongBatchIsNoPause(t *testing.T) {
	t.Run("collected", func(t *testing.T) { testLongBatch(t, 100, fakeStatements{}) })
	t.Run("one by one", func(t *testing.T) { testLongBatch(t, 10, nil) })
}

func testLongBatch(t *testing.T, requests int, statements Statements) {
	synctest.Test(t, func(t *testing.T) {
		engine := &slowEngine{fakeEngine: fakeEngine{always: "void"}, takes: time.Second / time.Duration(requests)}
		opts := Options{Engine: engine, Statements: statements, Budget: unlimited(),
			Log: slog.New(slog.DiscardHandler)}
		c := newConn(New(opts), &sink{})
		c.ready = true
		socket := new(fixedWait)
		c.socket = socket
		frames := executes(proto.V4, proto.FramingNone, requests)
		for ; c.server.stats.Overloaded.Load() == 0; socket.wait += time.Second / 2 {
			c.arrive(time.Now(), len(frames))
			c.decoder.Fill(copy(c.decoder.Buffer(), frames))
			c.setDraining()
			c.drain()
			c.flush()
		}
		if socket.wait > 2*deadlineDefault {
			t.Errorf("no request was rejected until they waited for %v", socket.wait)
		}
	})
}

func TestWaitForMemoryIsNoQueueTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConn(New(Options{Budget: unlimited()}), &sink{})
		c.ready = true
		socket := new(fixedWait)
		c.socket = socket
		began := time.Now()
		c.wait(func() bool { return time.Since(began) > deadlineDefault })
		if waited := socket.wait + time.Since(began); waited != 0 {
			t.Errorf("backpressure counts as %v of waiting", waited)
		}
	})
}

// The requests of a connection that is held back must not look expensive, or the slices of all other roles would grow
// until they limit nothing.
func TestBackpressureIsNoWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{Engine: &fakeEngine{always: "void"}, Budget: unlimited(),
			Limits: Limits{RequestsPerSecond: 20}})
		s.queue.until.Store(time.Now().Add(time.Hour).UnixNano())
		c := newConn(s, &sink{})
		c.ready = true
		c.decoder.Fill(copy(c.decoder.Buffer(), executes(proto.V4, proto.FramingNone, 100)))
		c.drain()
		other := timeSlice{role: "other"}
		s.queue.shares.renew(time.Now(), &other, roundTime)
		if other.length != roundTime/2 {
			t.Errorf("the other role gets %v per round, want %v", other.length, roundTime/2)
		}
	})
}

// fixedWait is a socketTimer for tests.
type fixedWait struct{ wait time.Duration }

func (w *fixedWait) waited(time.Time) (first, last time.Duration) { return w.wait, w.wait }
func (w *fixedWait) arrived() (first, last time.Time)             { return time.Now(), time.Now() }
func (w *fixedWait) setBlocking(bool)                             {}
func (w *fixedWait) discount(d time.Duration)                     { w.wait -= d }

func TestArrivalsAreSpreadOverTheRead(t *testing.T) {
	first := time.Unix(1e9, 0)
	a := arrivals{first: first, spread: 4 * time.Second, sizeBytes: 400}
	for _, want := range []float64{1, 2, 3, 4, 4} { // compressed requests are larger than the read
		a.take(100)
		if got := a.current().Sub(first).Seconds(); got != want {
			t.Errorf("a request arrived after %v s, want %v", got, want)
		}
	}
}

func TestLateResponsesDoNotWaitForTheReader(t *testing.T) {
	for _, waited := range []time.Duration{0, waitLate} {
		c := newConn(New(Options{Engine: &fakeEngine{always: "void"}, Budget: unlimited()}), &sink{})
		c.socket = &fixedWait{waited}
		c.arrive(time.Now(), 1)
		c.setDraining()
		c.mu.Lock()
		c.wakeWriterLocked()
		c.mu.Unlock()
		if woken := len(c.wake) > 0; woken != (waited > 0) {
			t.Errorf("after a wait of %v, the writer was woken: %t", waited, woken)
		}
	}
}
