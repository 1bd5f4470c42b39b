package wire

import "time"

// callSlots holds the calls of a link that wait for a response. A call's id consists of its slot and the slot's
// generation, so that a late response cannot end a newer call. A heap orders the slots by deadline.
type callSlots struct {
	all  []callSlot
	free []uint32
	heap []uint32
}

type callSlot struct {
	call     *Call
	verb     *verb
	sent     time.Duration
	deadline time.Duration
	gen      uint32
	at       uint32 // its index in the heap
}

func (s *callSlots) used() int { return len(s.heap) }

func (s *callSlots) put(c *Call, v *verb, deadline time.Duration) uint64 {
	var i uint32
	if n := len(s.free); n > 0 {
		i = s.free[n-1]
		s.free = s.free[:n-1]
	} else {
		i = uint32(len(s.all))
		s.all = append(s.all, callSlot{})
	}
	p := &s.all[i]
	p.call = c
	p.verb = v
	p.deadline = deadline
	p.at = uint32(len(s.heap))
	s.heap = append(s.heap, i)
	s.up(p.at)
	return uint64(p.gen)<<32 | uint64(i)
}

// get returns a call's slot, or nil if the call has ended. known is false if the slot was never allocated.
func (s *callSlots) get(id uint64) (p *callSlot, known bool) {
	i := uint32(id)
	if int64(i) >= int64(len(s.all)) {
		return nil, false
	}
	p = &s.all[i]
	if p.call == nil || p.gen != uint32(id>>32) {
		return nil, true
	}
	return p, true
}

// remove frees the slot of a call.
func (s *callSlots) remove(id uint64) {
	i := uint32(id)
	p := &s.all[i]
	p.call, p.verb = nil, nil
	p.gen++
	last := uint32(len(s.heap) - 1)
	hole := p.at
	s.swap(hole, last)
	s.heap = s.heap[:last]
	if hole < last {
		s.down(hole)
		s.up(hole)
	}
	s.free = append(s.free, i)
}

// first returns the earliest deadline and its call's id, or noDeadline if there is no call.
func (s *callSlots) first() (time.Duration, uint64) {
	if len(s.heap) == 0 {
		return noDeadline, 0
	}
	i := s.heap[0]
	p := &s.all[i]
	return p.deadline, uint64(p.gen)<<32 | uint64(i)
}

// takeAll removes and returns all calls, ordered by deadline.
func (s *callSlots) takeAll() []endedCall {
	var out []endedCall
	for len(s.heap) > 0 {
		_, id := s.first()
		p := &s.all[uint32(id)]
		out = append(out, endedCall{p.call, p.verb})
		s.remove(id)
	}
	return out
}

func (s *callSlots) before(a, b uint32) bool {
	return s.all[s.heap[a]].deadline < s.all[s.heap[b]].deadline
}

func (s *callSlots) swap(a, b uint32) {
	s.heap[a], s.heap[b] = s.heap[b], s.heap[a]
	s.all[s.heap[a]].at, s.all[s.heap[b]].at = a, b
}

func (s *callSlots) up(i uint32) {
	for i > 0 {
		parent := (i - 1) / 2
		if !s.before(i, parent) {
			return
		}
		s.swap(i, parent)
		i = parent
	}
}

func (s *callSlots) down(i uint32) {
	for {
		least := i
		for child := 2*i + 1; child <= 2*i+2 && int(child) < len(s.heap); child++ {
			if s.before(child, least) {
				least = child
			}
		}
		if least == i {
			return
		}
		s.swap(i, least)
		i = least
	}
}
