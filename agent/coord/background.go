package coord

import (
	"helenus/internal/assert"
	"helenus/internal/checked"
)

// goroutines is like a sync.WaitGroup, but Go may race with Wait, as it does when a replica responds during shutdown. A
// WaitGroup can panic then.
type goroutines struct {
	mu      checked.Mutex
	running int
	idle    chan struct{} // made by Wait, and closed when running drops to 0
}

// Go runs work on a new goroutine.
func (g *goroutines) Go(work func()) {
	g.add(1)
	go func() {
		defer g.add(-1)
		work()
	}()
}

func (g *goroutines) add(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running += n
	assert.That(g.running >= 0, "coord: more goroutines have ended than were started")
	if g.running == 0 && g.idle != nil {
		close(g.idle)
		g.idle = nil
	}
}

// Wait returns once no goroutine is running.
func (g *goroutines) Wait() {
	g.mu.Lock()
	if g.running > 0 && g.idle == nil {
		g.idle = make(chan struct{})
	}
	idle := g.idle
	g.mu.Unlock()
	if idle != nil {
		<-idle
	}
}
