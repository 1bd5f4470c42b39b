package replica

import (
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

// parkedMax limits how many requests can wait for newer metadata.
const parkedMax = 4096

// parkedRequests holds requests from coordinators with newer metadata until this node has caught up.
type parkedRequests struct {
	mu    checked.Mutex // guards the fields below
	list  []parkedRequest
	timer *time.Timer
	wakes time.Time // when the timer fires; zero: it does not
	ended bool
}

type parkedRequest struct {
	epoch   meta.Epoch
	request *wire.Request
	run     func(*Replica, *wire.Request)
}

// park holds a request. It returns false if there are too many.
func (p *parkedRequests) park(r *Replica, q parkedRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended || len(p.list) >= parkedMax {
		return false
	}
	p.list = append(p.list, q)
	p.wakeLocked(r, q.request.Deadline())
	return true
}

// wakeLocked makes sure that the timer fires at a deadline or earlier.
func (p *parkedRequests) wakeLocked(r *Replica, at time.Time) {
	if !p.wakes.IsZero() && !at.Before(p.wakes) {
		return
	}
	p.wakes = at
	if p.timer == nil {
		p.timer = time.AfterFunc(time.Until(at), func() { p.release(r) })
		return
	}
	p.timer.Reset(time.Until(at))
}

// release runs requests whose epoch has arrived, and drops expired requests.
func (p *parkedRequests) release(r *Replica) {
	var ready []parkedRequest
	p.mu.Lock()
	// Read the epoch while holding the lock. Otherwise a request for a newer epoch could be parked in between, and
	// would not be released although its epoch has arrived.
	epoch := r.opts.States.State().Epoch
	p.wakes = time.Time{}
	kept := p.list[:0]
	for _, q := range p.list {
		if q.epoch <= epoch || q.request.Expired() {
			ready = append(ready, q)
		} else {
			kept = append(kept, q)
			p.wakeLocked(r, q.request.Deadline())
		}
	}
	clear(p.list[len(kept):])
	p.list = kept
	p.mu.Unlock()
	for _, q := range ready {
		if q.request.Expired() {
			q.request.Drop()
		} else {
			q.run(r, q.request)
		}
	}
}

// refuseAll fails the requests that wait when the node stops.
func (p *parkedRequests) refuseAll() {
	p.mu.Lock()
	list := p.list
	p.list, p.ended = nil, true
	if p.timer != nil {
		p.timer.Stop()
	}
	p.mu.Unlock()
	for _, q := range list {
		q.request.Fail(helenus.Errorf(helenus.CodeOverloaded, "this node is stopping"))
	}
}
