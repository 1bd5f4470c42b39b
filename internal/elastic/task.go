package elastic

import "time"

const (
	// quantum is how long a read keeps its slot while others wait. It yields its core far more often.
	quantum = 5 * time.Millisecond
	// holdMax is the time after which a read loses its slot. Otherwise one that blocks without Task.Pause, as in a slow
	// user-defined function, would stop all others.
	holdMax = 50 * time.Millisecond
	// A read yields only while that has cost it less time than it has run, and less than yieldedMax in all. So it keeps
	// half of its share on a saturated machine, and its timeout is shortened by at most a second.
	yieldedMax = time.Second
)

// Task paces one read. It costs nothing until the first call of Yield. It must be used by one goroutine at a time, and
// a nil Task does nothing.
type Task struct {
	scheduler *Scheduler
	granted   chan struct{}
	hasSlot   bool
	expiry    *time.Timer // frees the slot after holdMax
	since     time.Time   // when the Task got its slot, plus the time that it has yielded since
	ran       time.Duration
	yielded   time.Duration
}

// NewTask returns a Task, which can be used again after End.
func (s *Scheduler) NewTask() *Task {
	if s == nil {
		return nil
	}
	return &Task{scheduler: s, granted: make(chan struct{}, 1)}
}

// Yield must be called after at most a millisecond of work. It blocks while it is the turn of other work.
func (t *Task) Yield() {
	if t == nil {
		return
	}
	now := time.Now()
	ran := now.Sub(t.since)
	switch {
	case !t.hasSlot || ran >= quantum:
		t.Pause()
		t.awaitSlot()
	case t.yielded < min(t.ran+ran, yieldedMax):
		t.scheduler.threads.Yield()
		lost := time.Since(now)
		t.yielded, t.since = t.yielded+lost, t.since.Add(lost)
	}
}

// HasSlot reports whether the Task must be paused before it blocks.
func (t *Task) HasSlot() bool { return t != nil && t.hasSlot }

// Pause frees the slot before the read waits for the disk or the network. The next Yield takes another.
func (t *Task) Pause() {
	if !t.HasSlot() {
		return
	}
	s, ran := t.scheduler, time.Since(t.since)
	t.hasSlot, t.ran = false, t.ran+ran
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used[LongRead] += ran
	if t.expiry.Stop() {
		s.freeSlotLocked()
	}
}

// End must be called when the read has ended.
func (t *Task) End() {
	if t != nil {
		t.Pause()
		t.ran, t.yielded = 0, 0
	}
}

func (t *Task) awaitSlot() {
	s := t.scheduler
	s.mu.Lock()
	s.waiting = append(s.waiting, t)
	s.admitLocked()
	s.mu.Unlock()
	<-t.granted
	t.hasSlot = true
	t.since = time.Now()
	t.expiry = time.AfterFunc(holdMax, s.freeSlot)
}

func (s *Scheduler) freeSlot() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeSlotLocked()
}

func (s *Scheduler) freeSlotLocked() {
	s.running[LongRead]--
	s.admitLocked()
}

// admitLocked hands out the free slots.
func (s *Scheduler) admitLocked() {
	for len(s.waiting) > 0 && s.running[LongRead] < s.slotsLocked() {
		s.running[LongRead]++
		s.waiting[0].granted <- struct{}{}
		s.waiting = s.waiting[1:]
	}
}

// slotsLocked returns how many long reads may run: one per core that no urgent work needs, as far as maintenance has
// left extra processors, and always one.
func (s *Scheduler) slotsLocked() int {
	cores := s.cores
	for k := range kinds {
		if k == Flush || s.backlog[k].Load() > 0 {
			cores -= s.running[k]
		}
	}
	return max(1, min(cores, s.procs-len(s.workers)))
}
