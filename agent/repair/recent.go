package repair

import (
	"slices"
	"time"

	"helenus/internal/checked"
)

// recent holds the last results that a coordinator may follow up on, by name. All results are dropped when
// none has been added for recentTTL, so a coordinator that fails leaves nothing behind.
type recent[T any] struct {
	size int // how many results it holds

	mu    checked.Mutex // guards the fields below
	names []string      // oldest first
	of    map[string]T
	timer *time.Timer
}

const (
	recentMin = 8
	recentTTL = time.Minute
)

// take returns a result, or the zero value if there is none.
func (r *recent[T]) take(name string) T {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.of[name]
}

func (r *recent[T]) put(name string, result T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.of[name]; !known {
		r.names = append(r.names, name)
	}
	if r.of == nil {
		r.of = map[string]T{}
	}
	r.of[name] = result
	if len(r.names) > r.size {
		delete(r.of, r.names[0])
		r.names = r.names[1:]
	}
	if r.timer == nil {
		r.timer = time.AfterFunc(recentTTL, r.forget)
		return
	}
	r.timer.Reset(recentTTL)
}

func (r *recent[T]) drop(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.of, name)
	r.names = slices.DeleteFunc(r.names, func(other string) bool { return other == name })
}

func (r *recent[T]) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names, r.of = nil, nil
}

func (r *recent[T]) end() {
	r.forget()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil {
		r.timer.Stop()
	}
}
