package admission

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/assert"
)

const timeout = 2 * time.Second

func newWindows() *Windows { return New(Timeouts{Request: timeout, Scan: timeout}, nil) }

// impatient is a Connection that rejects what has waited for the given time.
type impatient time.Duration

func (c impatient) HasWaitedTooLong(waited, _ time.Duration) bool { return waited >= time.Duration(c) }
func (impatient) Reject(time.Duration) error                      { return errors.New("overloaded") }

// request is a Waiter that calls a function when it starts.
type request struct {
	place    Place
	start    func(*request)
	rejected func()
}

func (r *request) Admitted(time.Duration) { r.start(r) }
func (r *request) Rejected(error)         { r.rejected() }

func (r *request) send(c *Client, k Kind) {
	if ticket := (Ticket{Client: c, Arrived: time.Now()}); ticket.Enter(k, &r.place, r) {
		r.start(r)
	}
}

// replicas is a cluster that serves requests in the order of their arrival.
type replicas struct {
	distance time.Duration // added to each latency

	mu     sync.Mutex
	freeAt time.Time
}

// serve returns the latency of a request that starts now.
func (c *replicas) serve(cost time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.freeAt = time.Now().Add(max(time.Until(c.freeAt), 0) + cost)
	return time.Until(c.freeAt) + c.distance
}

// application sends requests at a fixed rate, and counts their outcomes.
type application struct {
	cost, interval time.Duration
	// extra returns a time that a request takes without occupying the replicas. It may be nil.
	extra func(number int) time.Duration

	succeeded, timedOut, rejected atomic.Int64
}

func (a *application) run(c *Client, cluster *replicas, lasts time.Duration) {
	for n := range int(lasts / a.interval) {
		r := &request{rejected: func() { a.rejected.Add(1) }}
		r.start = func(r *request) {
			latency := cluster.serve(a.cost)
			if a.extra != nil {
				latency += a.extra(n)
			}
			time.AfterFunc(min(latency, timeout), func() {
				if latency < timeout {
					a.succeeded.Add(1)
				} else {
					a.timedOut.Add(1)
				}
				r.place.Leave(latency)
			})
		}
		r.send(c, Write)
		time.Sleep(a.interval)
	}
}

func (a *application) String() string {
	return fmt.Sprintf("%d succeeded, %d timed out, %d were rejected", a.succeeded.Load(), a.timedOut.Load(),
		a.rejected.Load())
}

func wantEmpty(t *testing.T, ws *Windows) {
	t.Helper()
	time.Sleep(time.Minute)
	for k := range kinds {
		w := &ws.of[k]
		w.mu.Lock()
		if w.used != 0 || w.lingering != 0 || w.waiting != 0 || w.roles != 0 || len(w.blocked) != 0 || w.timer != nil {
			t.Errorf(
				"the window for %s has %d used and %d lingering places, %d waiting requests and %d roles",
				k,
				w.used,
				w.lingering,
				w.waiting,
				w.roles,
			)
		}
		w.mu.Unlock()
	}
}

// Three coordinators together get three times the capacity of their replicas, and a light role shares one of them.
func TestFloodKeepsGoodputAndSparesOtherRole(t *testing.T) {
	const lasts = 20 * time.Second
	for _, cost := range []time.Duration{500 * time.Microsecond, 4 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			cluster := new(replicas)
			flood := &application{cost: cost, interval: cost}
			light := &application{cost: cost / 4, interval: 50 * time.Millisecond}
			all := []*Windows{newWindows(), newWindows(), newWindows()}

			var clients sync.WaitGroup
			for _, ws := range all {
				clients.Go(func() { flood.run(ws.NewClient(impatient(timeout/4), new(Role)), cluster, lasts) })
			}
			light.run(all[0].NewClient(impatient(timeout/4), new(Role)), cluster, lasts)
			if !all[0].AreClientsSlow() {
				t.Error("deferred work does not give way to the flood")
			}
			clients.Wait()
			for _, ws := range all {
				wantEmpty(t, ws)
			}

			if capacity := int64(lasts / cost); flood.succeeded.Load() < capacity*9/10 || flood.timedOut.Load() > 0 {
				t.Errorf("with a capacity of %d requests, %v", capacity, flood)
			}
			if light.rejected.Load()+light.timedOut.Load() > 0 {
				t.Errorf("of the light role, %v", light)
			}
			if all[0].AreClientsSlow() {
				t.Error("deferred work gives way although there are no clients")
			}
		})
	}
}

// Other coordinators keep the replicas slow, so the window is at its minimum.
func TestLightRoleSurvivesSmallWindow(t *testing.T) {
	const lasts = time.Minute
	synctest.Test(t, func(t *testing.T) {
		ws, cluster := newWindows(), &replicas{distance: timeout * 3 / 4}
		flood, light := &application{interval: 5 * time.Millisecond}, &application{interval: 50 * time.Millisecond}
		var clients sync.WaitGroup
		clients.Go(func() { flood.run(ws.NewClient(impatient(timeout/4), new(Role)), cluster, lasts) })
		light.run(ws.NewClient(impatient(timeout), new(Role)), cluster, lasts)
		clients.Wait()
		wantEmpty(t, ws)
		if light.rejected.Load() > 0 || flood.rejected.Load() == 0 {
			t.Errorf("of the light role, %v; of the flood, %v", light, flood)
		}
	})
}

// Requests that are slow without an overload must not be rejected, however many of them are in flight.
func TestSlowRequestsAreNoOverload(t *testing.T) {
	everyTenth := func(n int) time.Duration { return map[bool]time.Duration{true: timeout * 9 / 10}[n%10 == 0] }
	for name, c := range map[string]struct {
		distance time.Duration
		extra    func(int) time.Duration
	}{"another datacenter": {distance: 160 * time.Millisecond}, "a hot partition": {extra: everyTenth}} {
		synctest.Test(t, func(t *testing.T) {
			ws := newWindows()
			a := &application{interval: 200 * time.Microsecond, extra: c.extra}
			a.run(ws.NewClient(impatient(timeout), new(Role)), &replicas{distance: c.distance}, 10*time.Second)
			wantEmpty(t, ws)
			if a.rejected.Load()+a.timedOut.Load() > 0 {
				t.Errorf("%s: %v", name, a)
			}
		})
	}
}

// fill starts requests until one has to wait, and returns those that have started.
func fill(c *Client, k Kind, waiting *request) (started []*request) {
	for {
		r := &request{start: waiting.start, rejected: waiting.rejected}
		if ticket := (Ticket{Client: c, Arrived: time.Now()}); !ticket.Enter(k, &r.place, r) {
			return started
		}
		started = append(started, r)
	}
}

func leaveAtOnce() *request {
	return &request{start: func(r *request) { r.place.Release() }, rejected: func() {}}
}

func releaseAll(all []*request) {
	for _, r := range all {
		r.place.Release()
	}
}

func TestStalledRequestsLoseTheirPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := newWindows()
		var isStalled, hasStarted atomic.Bool
		waiting := &request{rejected: func() {}, start: func(r *request) {
			hasStarted.Store(true)
			r.place.Release()
		}}
		started := fill(ws.NewClient(impatient(timeout), new(Role)), Write, waiting)
		started[0].place.Watch(isStalled.Load)

		time.Sleep(2 * watchEvery)
		if hasStarted.Load() {
			t.Error("a request has started although none was stalled")
		}

		isStalled.Store(true)
		time.Sleep(2 * watchEvery)
		if !hasStarted.Load() || started[0].place.IsHeld() || !started[1].place.IsHeld() {
			t.Error("the waiting request has not got the place of the stalled one")
		}
		releaseAll(started)
		wantEmpty(t, ws)
	})
}

func TestUnneededWindowShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := newWindows()
		c := ws.NewClient(impatient(timeout), new(Role))
		rest := ws.of[Write].size.places()
		(&application{interval: 100 * time.Microsecond}).run(
			c,
			&replicas{distance: 100 * time.Millisecond},
			3*time.Second,
		)
		wantEmpty(t, ws)
		if grown := ws.of[Write].size.places(); grown < 1000 {
			t.Errorf("1000 requests in flight have left a size of %d", grown)
		}

		started := fill(c, Write, leaveAtOnce())
		if len(started) != rest {
			t.Errorf("a minute later, a flood starts %d requests at once, want %d", len(started), rest)
		}
		releaseAll(started)
		wantEmpty(t, ws)
	})
}

func TestConnectionsOfRoleTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws, role := newWindows(), new(Role)
		greedy, modest := ws.NewClient(impatient(timeout), role), ws.NewClient(impatient(timeout), role)
		order := ""
		named := func(name string) *request {
			return &request{start: func(r *request) {
				order += name
				time.AfterFunc(time.Millisecond, r.place.Release)
			}}
		}
		started := fill(greedy, Write, named("g"))
		for range 3 {
			named("g").send(greedy, Write)
		}
		named("m").send(modest, Write)

		// A full window of writes does not hold back reads.
		named("r").send(greedy, Read)

		started[0].place.Release()
		time.Sleep(time.Second)
		synctest.Wait()
		if order != "rgmggg" {
			t.Errorf("the requests started in the order %s", order)
		}
		releaseAll(started)
		wantEmpty(t, ws)
	})
}

func TestLingeringTakesHalfOfWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := newWindows()
		started := fill(ws.NewClient(impatient(timeout), new(Role)), Write, leaveAtOnce())
		lingering := 0
		for _, r := range started {
			if r.place.Linger() {
				lingering++
			}
		}
		if lingering != len(started)/2 {
			t.Errorf("%d of %d requests linger", lingering, len(started))
		}
		releaseAll(started)
		wantEmpty(t, ws)
	})
}

func TestPanicFreesPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		panics := &assert.Panics{Log: slog.New(slog.DiscardHandler)}
		ws := New(Timeouts{Request: timeout, Scan: timeout}, panics)
		releaseAll(
			fill(ws.NewClient(impatient(timeout), new(Role)), Scan, &request{start: func(*request) { panic("bug") }}),
		)
		wantEmpty(t, ws)
		if panics.Count() != 1 {
			t.Errorf("%d panics were counted", panics.Count())
		}
	})
}

// Each request of random roles, which use their places in every way, is started or rejected exactly once.
func TestConcurrentRequestsEndOnce(t *testing.T) {
	ws := newWindows()
	roles := []*Role{new(Role), new(Role), new(Role)}
	var open, clients sync.WaitGroup
	use := func(r *request) {
		go func() {
			defer open.Done()
			var moved Place
			switch rand.IntN(4) {
			case 0:
				r.place.Suspend()
				r.place.Resume()
			case 1:
				go r.place.Release()
				r.place.Linger()
			case 2:
				r.place.MoveTo(&moved)
			}
			r.place.Leave(rand.N(timeout))
			moved.Release()
		}()
	}
	for range 8 {
		clients.Go(func() {
			c := ws.NewClient(impatient(rand.N(time.Millisecond)), roles[0])
			for range 2000 {
				open.Add(1)
				c.SetRole(roles[rand.IntN(len(roles))])
				(&request{start: use, rejected: open.Done}).send(c, Kind(rand.IntN(int(kinds))))
			}
		})
	}
	clients.Wait()
	open.Wait()

	// A place may have been taken out by a Release that is still running.
	for k := range kinds {
		for w, isEmpty := &ws.of[k], false; !isEmpty; {
			w.mu.Lock()
			isEmpty = w.used == 0 && w.lingering == 0 && w.waiting == 0 && w.roles == 0
			w.mu.Unlock()
		}
	}
}
