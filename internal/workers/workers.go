package workers

import "sync"

// PartItemsMin is the number of requests that justifies waking another core. They take about ten times as long as the
// wake-up.
const PartItemsMin = 16

// Pool is a fixed set of goroutines. They are long-lived, because a new goroutine would first have to grow its stack.
// A nil *Pool has none.
type Pool struct {
	size  int
	parts chan part // unbuffered, so that only an idle worker receives
	run   sync.WaitGroup
}

// Batch is work that can be divided. It can be reused once Run has returned.
type Batch struct {
	// Do handles one part of the work. It must not panic.
	Do      func(part int)
	running sync.WaitGroup
}

type part struct {
	batch  *Batch
	number int
}

// New starts a pool with size goroutines. It returns nil if size is less than 2.
func New(size int) *Pool {
	if size < 2 {
		return nil
	}
	p := &Pool{size: size, parts: make(chan part)}
	for range size {
		p.run.Go(func() {
			for part := range p.parts {
				part.batch.Do(part.number)
				part.batch.running.Done()
			}
		})
	}
	return p
}

// Parts returns the number of parts into which a batch of that many requests should be divided. It is at least 1.
func (p *Pool) Parts(items int) int {
	if p == nil {
		return 1
	}
	return max(1, min(p.size, items/PartItemsMin))
}

// Run calls b.Do for each part from 0 to parts-1, and returns when all calls have returned. The caller itself handles a
// single part, and any part for which no worker is idle, so a batch never waits for another one.
func (p *Pool) Run(b *Batch, parts int) {
	if parts == 1 {
		b.Do(0)
		return
	}
	b.running.Add(parts)
	for i := range parts {
		select {
		case p.parts <- part{b, i}:
		default:
			b.Do(i)
			b.running.Done()
		}
	}
	b.running.Wait()
}

// Close stops the goroutines. No call of Run may be in progress or follow.
func (p *Pool) Close() {
	if p != nil {
		close(p.parts)
		p.run.Wait()
	}
}
