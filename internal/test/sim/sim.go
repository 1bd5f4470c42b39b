// Package sim runs whole clusters in one process, with a simulated network, virtual time and in-memory file systems.
// The same seed gives the same run.
//
// A Sim owns the scheduler. A Node is an agent with its disk and Host, an Actor is a scripted client, and a Fault is a
// scheduled failure. The Ledger, Registers, Epochs, Convergence and Leaks check the results.
//
// Tests use the package inside a testing/synctest bubble. Every disk operation and every arrival of bytes is an event.
// When all goroutines are blocked, the scheduler gives each new event a time derived from the seed, and runs the
// earliest one. Events therefore never run concurrently, and their order is deterministic.
package sim

import (
	"container/heap"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/test/plain"
)

// Sim is one simulation. The test's goroutine runs its scheduler; actors and nodes have their own goroutines.
type Sim struct {
	skews skewRange
	t     testing.TB
	seed  uint64
	rand  *rand.Rand
	began time.Time
	net   *Network
	nodes []*Node
	// failed is set by the first Errorf.
	failed       atomic.Bool
	instantReads atomic.Bool // see SetInstantReads
	// After, if set, is called after each event, once all goroutines are blocked. It may inspect any state and may
	// start unscheduled nodes. It must not call Run or any other method that runs the scheduler.
	After func(event string)
	// Crashed, if set, is called when a running node is killed or loses power.
	Crashed func(n *Node)
	// Events is the number of events that have run.
	Events int
	// SuperuserPassword, if set, makes clients and operators log in as the initial superuser.
	SuperuserPassword string
	SuperuserName     string // to whom that password belongs; cassandra if empty
	// ClientTrust, if set, makes CQL clients use TLS, and has the CAs that they trust.
	ClientTrust *x509.CertPool
	// Objects holds the buckets of all nodes. To restore a backup in another simulation, assign it to that one's
	// Objects before its nodes start.
	Objects *ObjectStore
	// Ledger has all writes of the clients. The test fails as soon as a node applies anything else.
	Ledger plain.Ledger

	// delayRand draws event delays from delaySource, which is reseeded for each event.
	delaySource *rand.PCG
	delayRand   *rand.Rand
	queue       queue
	// held contains the events that were due but are blocked by a fault, such as a cut link or a paused node.
	held  []*event
	wake  chan struct{} // capacity 1; signaled when an event is posted
	timer *time.Timer   // reused by sleep, which runs before most events

	mu     sync.Mutex // guards the fields below
	posted []*event
	notes  []string
	actors int // running actors
	over   bool
	overAt time.Duration
	trace  trace
}

// event is one step of the simulation, such as a disk operation or the arrival of a packet. A goroutine posts it, the
// scheduler assigns it a time (see admit), and at that time the scheduler calls do.
type event struct {
	name string // its line in the trace
	// An event whose name is not known when it is posted sets identify and finalizeName, which the scheduler calls once
	// all goroutines are blocked. identify returns a provisional name, by which the posted events are sorted.
	// finalizeName is then called in that sorted order and returns a unique name. detail, if set, returns a suffix for
	// the event's line in the trace.
	identify, finalizeName, detail func() string
	// delay returns the time from now until the event.
	delay func(r *rand.Rand) time.Duration
	do    func()
	// blocked, if set, reports whether a fault holds the event back.
	blocked func() bool
	// owner is the incarnation that waits for the event, if any. If it crashes, the event runs immediately.
	owner *Incarnation
	// abandon, if set, is called instead of do if the simulation ends first. It must unblock any goroutine that waits
	// for the event.
	abandon func()

	at     time.Time
	order  uint64
	merged int // number of events merged into this one
}

// join merges another event into e, so that both run in the same step.
func (e *event) join(other *event) {
	e.merged++
	do, abandon := e.do, e.abandon
	e.do = func() { do(); other.do() }
	if abandon != nil && other.abandon != nil {
		e.abandon = func() { abandon(); other.abandon() }
	}
}

// queue is a heap of events, the earliest first.
type queue struct {
	events []*event
	count  uint64
}

func (q *queue) Len() int { return len(q.events) }
func (q *queue) Less(i, j int) bool {
	a, b := q.events[i], q.events[j]
	if !a.at.Equal(b.at) {
		return a.at.Before(b.at)
	}
	return a.order < b.order
}
func (q *queue) Swap(i, j int) { q.events[i], q.events[j] = q.events[j], q.events[i] }
func (q *queue) Push(x any)    { q.events = append(q.events, x.(*event)) }
func (q *queue) Pop() any {
	last := len(q.events) - 1
	e := q.events[last]
	q.events[last] = nil
	q.events = q.events[:last]
	return e
}

// New creates a simulation that ends with the test. Call it inside a synctest bubble.
func New(t testing.TB, seed uint64) *Sim {
	s := &Sim{t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), began: time.Now(), wake: make(chan struct{}, 1)}
	s.delaySource = rand.NewPCG(0, 0)
	s.delayRand = rand.New(s.delaySource)
	s.net, s.Objects = newNetwork(s), &ObjectStore{}
	extendTimeSlices(t)
	t.Cleanup(s.end)
	return s
}

// end crashes all nodes and unblocks all goroutines that wait for the scheduler. A synctest bubble cannot exit while
// goroutines are blocked in it, so this must happen even if the test has failed.
func (s *Sim) end() {
	for _, n := range s.nodes {
		for _, l := range n.lives {
			l.checkCounters()
		}
	}
	s.mu.Lock()
	s.over, s.overAt = true, s.Elapsed()
	s.mu.Unlock()
	for _, n := range s.nodes {
		if n.Alive() {
			n.Crash(n.disk)
		}
	}
	for {
		synctest.Wait()
		s.mu.Lock()
		events := s.posted
		s.posted = nil
		s.mu.Unlock()
		events = append(append(events, s.queue.events...), s.held...)
		s.queue.events, s.held = nil, nil
		for _, p := range s.net.open() {
			p.ends[0].fail(net.ErrClosed)
			p.ends[1].fail(net.ErrClosed)
		}
		if len(events) == 0 && s.allStopped() {
			return
		}
		for _, e := range events {
			if e.abandon != nil {
				e.abandon()
			}
		}
		time.Sleep(time.Second) // let agents shut down
	}
}

// allStopped reports whether all agents have shut down. It also reports true once endMax has passed since the end of
// the simulation, so that a stuck agent cannot make the test hang.
func (s *Sim) allStopped() bool {
	for _, n := range s.nodes {
		for _, l := range n.lives {
			if !l.Stopped() && s.Elapsed() < s.overAt+endMax {
				return false
			}
		}
	}
	return true
}

const endMax = 5 * time.Minute

func (s *Sim) isOver() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.over
}

// Rand returns the scheduler's random source. It is not safe for concurrent use, so use it only from the test's
// goroutine or in a callback of At or After.
func (s *Sim) Rand() *rand.Rand { return s.rand }

// Seed returns the seed of the simulation.
func (s *Sim) Seed() uint64 { return s.seed }

// Elapsed returns the virtual time since New.
func (s *Sim) Elapsed() time.Duration { return time.Since(s.began) }

// Network returns the network shared by all scheduled nodes.
func (s *Sim) Network() *Network { return s.net }

// AllNodes returns every scheduled node that has been created, including those that are down, lost or removed.
func (s *Sim) AllNodes() []*Node { return s.nodes }

// SetInstantReads lets the disk operations that change nothing bypass the scheduler. That halves the cost of a test
// that handles many files.
func (s *Sim) SetInstantReads(on bool) { s.instantReads.Store(on) }

// Trace returns the log of events, which is the same for the same seed. Only the end of a long trace is kept; Digest
// covers all of it.
func (s *Sim) Trace() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.trace.old) + string(s.trace.text)
}

// Digest returns a hash of the whole trace.
func (s *Sim) Digest() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("%d lines, %016x", s.trace.lines, s.trace.hash)
}

// Note adds a line to the trace.
func (s *Sim) Note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notes = append(s.notes, fmt.Sprintf(format, args...))
}

// post submits an event to the scheduler. It is safe for concurrent use.
func (s *Sim) post(e *event) {
	s.mu.Lock()
	s.posted = append(s.posted, e)
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// wait posts an event and blocks until the event has run or the simulation has ended. If the simulation has ended and
// the event has no owner, the caller is an actor, and wait terminates its goroutine.
func (s *Sim) wait(e *event) {
	allow, do := make(chan struct{}), e.do
	e.do = func() {
		if do != nil {
			do()
		}
		close(allow)
	}
	e.abandon = func() { close(allow) }
	if !s.isOver() {
		s.post(e)
		<-allow
	}
	if e.owner == nil && s.isOver() {
		runtime.Goexit()
	}
}

// At makes the scheduler call do after a delay in virtual time. Like the callback Sim.After, do must not run the
// scheduler. It may start and end faults.
func (s *Sim) At(after time.Duration, name string, do func()) {
	s.post(&event{name: name, do: do, delay: func(*rand.Rand) time.Duration { return after }})
}

// Actor is a simulated client or operator. It runs a script in its own goroutine; see Sim.Go.
type Actor struct {
	Name string
	Rand *rand.Rand
	// Pause is the maximum virtual time for which Turn blocks. The default is turnPause.
	Pause time.Duration
	sim   *Sim
	turn  int
}

const turnPause = 400 * time.Microsecond

// Turn yields to the scheduler, which resumes the actor after a random delay of up to Pause. To keep the simulation
// deterministic, an actor must call Turn between any two requests.
func (a *Actor) Turn() {
	a.turn++
	bound := a.Pause
	if bound <= 0 {
		bound = turnPause
	}
	a.sim.wait(&event{name: fmt.Sprintf("%s turn %d", a.Name, a.turn), delay: UpTo(bound)})
}

// Sim returns the actor's simulation.
func (a *Actor) Sim() *Sim { return a.sim }

// UpTo returns a delay function that is uniform between 1 ns and bound.
func UpTo(bound time.Duration) func(r *rand.Rand) time.Duration {
	return func(r *rand.Rand) time.Duration { return 1 + time.Duration(r.Int64N(int64(bound))) }
}

// SeededRand returns a random source derived from a seed and a name.
func SeededRand(seed uint64, name string) *rand.Rand { return rand.New(rand.NewPCG(seed, Hash(name))) }

// Hash returns the 64-bit FNV-1a hash of a text.
func Hash(text string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(text) {
		h = (h ^ uint64(text[i])) * 1099511628211
	}
	return h
}

// Go starts an actor. It has its own host on the network, and a random source derived from the seed and its name.
func (s *Sim) Go(name string, script func(a *Actor)) {
	a := &Actor{Name: name, Rand: SeededRand(s.seed, name), sim: s}
	s.mu.Lock()
	s.actors++
	s.mu.Unlock()
	go func() {
		defer func() {
			s.mu.Lock()
			s.actors--
			s.mu.Unlock()
			select {
			case s.wake <- struct{}{}:
			default:
			}
		}()
		a.Turn()
		script(a)
	}()
}

// deadlockTimeout is how much virtual time may pass without any event before the test fails as deadlocked.
const deadlockTimeout = time.Hour

// Run runs at most the given number of events. It returns earlier when all actors have finished or when stop, which may
// be nil, returns true.
func (s *Sim) Run(events int, stop func() bool) {
	for range events {
		if !s.next(func() bool { return s.idle() || (stop != nil && stop()) }) {
			return
		}
	}
}

// RunFor runs events for d of virtual time, even if there are no actors.
func (s *Sim) RunFor(d time.Duration) {
	over := false
	s.At(d, "time is over", func() { over = true })
	for s.next(func() bool { return over }) {
	}
}

// RunUntil is like RunFor but returns as soon as done returns true. It reports whether that happened.
func (s *Sim) RunUntil(d time.Duration, done func() bool) bool {
	over := false
	s.At(d, "time is over", func() { over = true })
	for s.next(func() bool { return over || done() }) {
	}
	return done()
}

func (s *Sim) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.actors == 0
}

// next runs one event. It returns false instead if stop returns true or the test has failed.
func (s *Sim) next(stop func() bool) bool {
	still := time.Now()
	for {
		synctest.Wait()
		s.admit()
		if stop() || s.t.Failed() {
			return false
		}
		left := deadlockTimeout
		if s.queue.Len() > 0 {
			left = time.Until(s.queue.events[0].at)
		}
		switch {
		case left > 0:
			if time.Since(still) >= deadlockTimeout {
				s.t.Fatalf("sim: seed %d: deadlock with %d actors waiting", s.seed, s.actors)
			}
			s.sleep(left)
		case s.step(heap.Pop(&s.queue).(*event)):
			return true
		}
	}
}

// sleep advances virtual time by d, or until an event is posted.
func (s *Sim) sleep(d time.Duration) {
	if s.timer == nil {
		s.timer = time.NewTimer(d)
	}
	s.timer.Reset(d)
	defer s.timer.Stop()
	select {
	case <-s.timer.C:
	case <-s.wake:
	}
}

// admit moves the posted events into the queue. Goroutines that run concurrently post their events in a random order,
// which must not influence the run. The events are therefore sorted by name first. Events with the same name cannot be
// told apart, so they are merged and run together.
func (s *Sim) admit() {
	s.mu.Lock()
	posted := s.posted
	s.posted = nil
	slices.Sort(s.notes)
	for _, n := range s.notes {
		s.trace.add(s.Elapsed(), n)
	}
	s.notes = s.notes[:0]
	s.mu.Unlock()
	for _, e := range posted {
		if e.identify != nil {
			e.name = e.identify()
		}
	}
	slices.SortStableFunc(posted, func(a, b *event) int { return strings.Compare(a.name, b.name) })
	var last *event
	for _, e := range posted {
		if e.finalizeName != nil {
			e.name = e.finalizeName()
		}
		if last != nil && last.name == e.name && last.owner == e.owner {
			last.join(e)
			continue
		}
		s.schedule(e)
		last = e
	}
}

// schedule assigns a time to an event and adds it to the queue. The random delay is a function of only the seed, the
// event's name and the current time. It does not depend on how many events were scheduled before, which can vary
// between runs when several goroutines wake at the same instant.
func (s *Sim) schedule(e *event) {
	now := time.Now()
	s.delaySource.Seed(s.seed, Hash(e.name)^uint64(now.Sub(s.began)))
	e.at = now.Add(e.delay(s.delayRand))
	s.queue.count++
	e.order = s.queue.count
	heap.Push(&s.queue, e)
}

// step runs an event and returns true. If a fault blocks the event, step adds it to s.held instead and returns false.
func (s *Sim) step(e *event) bool {
	if e.blocked != nil && e.blocked() {
		s.held = append(s.held, e)
		return false
	}
	s.Events++
	line := e.name
	if e.detail != nil {
		line += e.detail()
	}
	if e.merged > 0 {
		line += fmt.Sprintf(" (%d times)", e.merged+1)
	}
	s.mu.Lock()
	s.trace.add(s.Elapsed(), line)
	s.mu.Unlock()
	e.do()
	synctest.Wait()
	s.avoidPreemption()
	if s.After != nil {
		s.After(e.name)
	}
	return true
}

// unhold puts all held events back into the queue. It is called whenever a fault may have ended; events that are still
// blocked will be held again.
func (s *Sim) unhold() {
	held := s.held
	s.held = nil
	for _, e := range held {
		s.schedule(e)
	}
}

// release immediately runs all events that a crashed incarnation is waiting for, so that its goroutines can exit.
func (s *Sim) release(of *Incarnation) {
	s.mu.Lock()
	posted := s.posted
	s.posted = nil
	s.mu.Unlock()
	let := func(e *event) bool {
		if e.owner != of {
			return false
		}
		e.do()
		return true
	}
	posted = slices.DeleteFunc(posted, let)
	s.held = slices.DeleteFunc(s.held, let)
	s.queue.events = slices.DeleteFunc(s.queue.events, let)
	heap.Init(&s.queue)
	s.mu.Lock()
	s.posted = append(posted, s.posted...)
	s.mu.Unlock()
}

// trace keeps the most recent lines of the trace, and a hash of all lines.
type trace struct {
	old, text []byte
	lines     int
	hash      uint64
}

// traceBytesMax is the size of each of the trace's two buffers.
const traceBytesMax = 8 << 20

func (t *trace) add(at time.Duration, line string) {
	if len(t.text) > traceBytesMax {
		t.old, t.text = t.text, nil
	}
	from := len(t.text)
	t.text = strconv.AppendInt(t.text, int64(at/time.Second), 10)
	t.text = append(t.text, '.')
	for digit := time.Second / 10; digit > 0; digit /= 10 {
		t.text = append(t.text, '0'+byte(at/digit%10))
	}
	t.text = append(append(append(t.text, ' '), line...), '\n')
	t.lines++
	for _, b := range t.text[from:] {
		t.hash = (t.hash ^ uint64(b)) * 1099511628211
	}
}

// TraceDifference shows the first line in which two traces differ, with its context.
func TraceDifference(first, second string) string {
	a, b := strings.Split(first, "\n"), strings.Split(second, "\n")
	for i := range a {
		if i >= len(b) || a[i] != b[i] {
			return fmt.Sprintf("line %d of %d:\n%s\nand then\n%s", i, len(a),
				strings.Join(a[max(0, i-5):min(len(a), i+5)], "\n"),
				strings.Join(b[max(0, i-5):min(len(b), i+5)], "\n"))
		}
	}
	return "the second is longer"
}
