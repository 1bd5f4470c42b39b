package feed

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"helenus/agent/feed/sink"
	"helenus/internal/adminapi/report"
)

// tail is the sink of a temporary feed, which hands its events to ctl feed tail. The feed has one lane, on the node
// that ctl is connected to.
type tail struct {
	batches chan []sink.Event
	polled  atomic.Pointer[time.Time]
}

const (
	tailURL = "tail:"
	// tailWait is how long a request waits for events, and tailExpiry how long a tail lasts without a request.
	tailWait, tailExpiry = 2 * time.Second, 30 * time.Second
)

// Send implements sink.Sink.
func (t *tail) Send(ctx context.Context, events []sink.Event) error {
	return sink.WithDeadline(ctx, func(ctx context.Context) error {
		select {
		case t.batches <- events:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// Close implements sink.Sink.
func (*tail) Close() {}

func (t *tail) touch() { t.polled.Store(new(time.Now())) }

func (f *Feeds) startTail(ctx context.Context, q report.FeedTail) (report.FeedName, error) {
	name := fmt.Sprintf("tail-%08x", uint32(f.random()))
	t := &tail{batches: make(chan []sink.Event)}
	t.touch()
	f.mu.Lock()
	f.expireTailsLocked()
	f.tails[name] = t
	f.mu.Unlock()
	s := f.opts.Metadata.State()
	d := f.withDefaults(report.FeedSettings{
		Name: name, Tables: []string{q.Table}, URL: tailURL, Lanes: 1, NoInitialScan: true,
		Limits: report.FeedLimits{RetentionBytes: 1 << 30, EventBytesMax: 1 << 20, OnOversize: report.OversizeKey},
	})
	if err := f.checkInCluster(s, d); err != nil {
		return report.FeedName{}, err
	}
	return report.FeedName{Name: name}, f.start(ctx, s, d)
}

func (f *Feeds) expireTailsLocked() {
	maps.DeleteFunc(f.tails, func(_ string, t *tail) bool { return time.Since(*t.polled.Load()) > tailExpiry })
}

func (f *Feeds) tailOf(name string) (*tail, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expireTailsLocked()
	if f.tails[name] == nil || f.version.Load().byName(name) == nil {
		return nil, report.Errorf(report.NotFound, "the temporary feed %q has ended: it was dropped, its node has "+
			"restarted, or its events were not fetched for %v", name, tailExpiry)
	}
	return f.tails[name], nil
}

func (f *Feeds) tailEvents(ctx context.Context, q report.FeedName) (report.FeedEvents, error) {
	out := report.FeedEvents{Events: []string{}}
	t, err := f.tailOf(q.Name)
	if err != nil {
		return out, err
	}
	t.touch()
	ctx, cancel := context.WithTimeout(ctx, tailWait)
	defer cancel()
	select {
	case <-ctx.Done():
	case events := <-t.batches:
		for _, e := range events {
			out.Events = append(out.Events, string(e.Value))
		}
	}
	if d := f.version.Load().byName(q.Name); d != nil {
		out.Problem = f.announcedOf(d.ID).Problem
	}
	return out, nil
}

// dropAbandonedTails drops the temporary feeds of this node whose events nobody fetches.
func (f *Feeds) dropAbandonedTails(ctx context.Context, v *version) error {
	for _, d := range v.feeds {
		if !d.isTail() || d.lanes[0].Publisher != f.opts.Self.String() {
			continue
		}
		if _, ended := f.tailOf(d.Name); ended == nil {
			continue
		}
		if _, err := f.drop(ctx, report.FeedName{Name: d.Name}); err != nil && report.KindOf(err) != report.NotFound {
			return err
		}
	}
	return nil
}
