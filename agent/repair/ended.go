package repair

import (
	"slices"
	"time"

	"helenus/internal/meta"
)

// Ended is a finished session that this node coordinated.
type Ended struct {
	meta.Repair
	At  time.Time
	Err error // nil if it succeeded
}

// endedMax bounds the finished sessions that are remembered.
const endedMax = 100

// Ended returns the latest sessions that this node has coordinated since startup, newest first.
func (r *Repairs) Ended() []Ended {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := slices.Clone(r.ended)
	slices.Reverse(out)
	return out
}

func (r *Repairs) noteEnd(x *session, complete bool, err error) {
	if !x.isRegistered() {
		return
	}
	one := Ended{meta.Repair{
		ID:          x.about.ID,
		Host:        r.opts.Self,
		Tables:      x.spec.Tables,
		Ranges:      x.spec.Ranges,
		AllReplicas: complete,
	}, r.opts.Now(), err}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.ended) == endedMax {
		r.ended = slices.Delete(r.ended, 0, 1)
	}
	r.ended = append(r.ended, one)
}
