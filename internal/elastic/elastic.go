package elastic

import (
	"sync/atomic"
	"time"

	"helenus/internal/checked"
)

// Kind is a kind of elastic work.
type Kind uint8

// Compaction includes cleanup, scrub, verify and the index entries of the outputs. IndexBuild includes the builds of
// materialized views. Streaming includes imports.
const (
	LongRead Kind = iota
	Flush
	Compaction
	IndexBuild
	Repair
	Streaming
	Backup
	Restore
	Password
	Feed
	kinds
)

func (k Kind) String() string {
	return [kinds]string{"long_read", "flush", "compaction", "index_build", "repair", "streaming", "backup", "restore",
		"password", "feed"}[k]
}

// ThreadID identifies a thread of the operating system.
type ThreadID int

// Threads is what a Scheduler needs from the operating system.
type Threads interface {
	// Run calls work on a thread of its own with the given nice value, and waits for it.
	Run(nice int, work func(ThreadID))
	// CPUTime returns the CPU time of a thread whose work has not returned. Only differences are meaningful.
	CPUTime(ThreadID) time.Duration
	// Yield lets any thread run that is waiting for the caller's core.
	Yield()
}

// Scheduler is safe for concurrent use. A nil Scheduler runs all work at once, on the calling goroutine.
type Scheduler struct {
	threads      Threads
	cores, procs int
	disk         diskPacer
	slowRead     slowRead

	mu      checked.Mutex
	workers map[*worker]struct{}
	running [kinds]int // the number of workers; for LongRead, the number of slots in use
	used    [kinds]time.Duration
	backlog [kinds]atomic.Int32 // may be read without mu
	waiting []*Task             // the tasks that wait for a slot, in the order of arrival
}

// worker is a call of Run.
type worker struct {
	kind   Kind
	thread ThreadID
	began  time.Duration // the thread's CPU time
}

// New returns a Scheduler for work that may occupy procs of the Go runtime's processors.
func New(threads Threads, cores, procs int) *Scheduler {
	return &Scheduler{threads: threads, cores: cores, procs: procs, workers: map[*worker]struct{}{}}
}

// A thread with niceMax gets a tenth of a core that requests would fill. Each unit of backlog lowers its nice value by
// niceStep, which multiplies the thread's scheduling weight by 2.4.
const (
	niceMax  = 10
	niceStep = 4
)

// Run calls work at low priority, and waits for it. The work may block. Goroutines that it starts have normal priority.
// A call costs about 100 µs, so the work should take at least a millisecond.
func (s *Scheduler) Run(kind Kind, work func()) {
	if s == nil {
		work()
		return
	}
	s.runWith(s.nice(kind), kind, work)
}

// Repeat is like Run for work that must follow changes of the backlog. It calls step until that returns false. An
// unprivileged thread cannot raise its own priority, so the work moves to another thread between two steps.
func (s *Scheduler) Repeat(kind Kind, step func() (more bool)) {
	for more := true; more; {
		if s == nil {
			more = step()
			continue
		}
		nice := s.nice(kind)
		s.runWith(nice, kind, func() {
			for more && s.nice(kind) == nice {
				more = step()
			}
		})
	}
}

func (s *Scheduler) nice(kind Kind) int { return max(0, niceMax-niceStep*int(s.backlog[kind].Load())) }

func (s *Scheduler) runWith(nice int, kind Kind, work func()) {
	s.threads.Run(nice, func(thread ThreadID) {
		w := &worker{kind: kind, thread: thread, began: s.threads.CPUTime(thread)}
		s.mu.Lock()
		s.workers[w] = struct{}{}
		s.running[kind]++
		s.mu.Unlock()
		defer s.endWorker(w)
		work()
	})
}

// Do is Run for work that can fail.
func (s *Scheduler) Do(kind Kind, work func() error) (err error) {
	s.Run(kind, func() { err = work() })
	return err
}

func (s *Scheduler) endWorker(w *worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.workers, w)
	s.running[w.kind]--
	s.used[w.kind] += s.threads.CPUTime(w.thread) - w.began
	s.admitLocked()
}

// SetBacklog reports how many jobs of a kind are waiting for the running ones. With a backlog, running jobs take cores
// away from long reads, and get a higher priority; see Repeat.
func (s *Scheduler) SetBacklog(kind Kind, jobs int) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog[kind].Store(int32(jobs))
	s.admitLocked()
}

// Usage describes one Kind of work.
type Usage struct {
	Kind Kind
	// CPUTime counts from the start of the node. For LongRead it is the time in which reads had a slot and did not yield.
	CPUTime time.Duration
	Tasks   int // running, or waiting for a slot
	// DiskDelay is how long the tasks have waited in PaceDisk, since the start of the node.
	DiskDelay time.Duration
}

// Usage returns one element for each Kind.
func (s *Scheduler) Usage() []Usage {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Usage, kinds)
	for k := range kinds {
		all[k] = Usage{Kind: k, CPUTime: s.used[k], Tasks: s.running[k], DiskDelay: s.disk.delayed(k)}
	}
	for w := range s.workers {
		all[w.kind].CPUTime += s.threads.CPUTime(w.thread) - w.began
	}
	all[LongRead].Tasks += len(s.waiting)
	return all
}
