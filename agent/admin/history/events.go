package history

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

const (
	// eventsMax bounds the events of each kind, so that a flapping node or a schema migration cannot displace the
	// events of other kinds.
	eventsMax = 200
	// eventBytesMax bounds each text field of an event.
	eventBytesMax = 512
)

// Events is a node's list of recent cluster events. It is safe for concurrent use.
type Events struct {
	now     func() time.Time
	members atomic.Pointer[meta.State] // see SetMembers

	mu      checked.Mutex                       // guards the fields below
	byKind  map[report.EventKind][]report.Event // oldest first
	version int                                 // counts the changes of byKind
}

// NewEvents returns an empty list.
func NewEvents(now func() time.Time) *Events {
	return &Events{now: now, byKind: map[report.EventKind][]report.Event{}}
}

// SetMembers sets the state by which events tell apart the nodes that share an address. MetadataChanged calls it.
func (e *Events) SetMembers(s *meta.State) { e.members.Store(s) }

func (e *Events) nameOf(node helenus.Endpoint) string {
	if s := e.members.Load(); s != nil {
		return s.NameOf(node)
	}
	return node.Addr().String()
}

// Record adds an event. It never blocks. A zero Time means now. An event is ignored if the list already has one of its
// kind with the same ID, so a caller that polls may record the same event repeatedly.
func (e *Events) Record(event report.Event) {
	if event.Time.IsZero() {
		event.Time = e.now()
	}
	event.Time = event.Time.UTC()
	for _, text := range []*string{&event.Text, &event.ID, &event.User, &event.Detail} {
		*text = shorten(*text, eventBytesMax)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	known := e.byKind[event.Kind]
	if event.ID == "" || !slices.ContainsFunc(known, func(k report.Event) bool { return k.ID == event.ID }) {
		e.byKind[event.Kind] = newest(append(known, event), eventsMax)
		e.version++
	}
}

// Handlers returns the operation that lists the events.
func (e *Events) Handlers() operation.Handlers {
	return operation.Handlers{operation.Events.By(func(ctx context.Context, q report.EventsRequest) (report.Events,
		error) {
		events := e.list(q.Limit)
		if operation.CallerOf(ctx).Level < operation.Administer {
			for i := range events {
				events[i].User, events[i].Detail = "", ""
			}
		}
		return report.Events{Events: events}, nil
	})}
}

func (e *Events) changes() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.version
}

// list returns a copy of the newest events of each kind, oldest first.
func (e *Events) list(limit int) []report.Event {
	out := []report.Event{}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, kind := range slices.Sorted(maps.Keys(e.byKind)) {
		out = append(out, newest(e.byKind[kind], limit)...)
	}
	slices.SortStableFunc(out, func(a, b report.Event) int { return a.Time.Compare(b.Time) })
	return out
}
