package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/feed/sink"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/bytesize"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// lane publishes the changes in one range of tokens, for one term. A single goroutine handles one batch at a time:
// it reads, sends and acknowledges (rule 4). So a later version of a row always comes from a later read.
type lane struct {
	*Feeds
	id     laneID
	def    definition
	counts *counts
	wake   chan struct{}
	done   chan struct{} // closed when run has returned

	scanned atomic.Int64 // the percentage of the scan in progress

	changeRetry, scanRetry, resolvedRetry retryState

	queueMutex checked.Mutex
	queue      []*submission // guarded by queueMutex

	// Only run uses the following fields.
	out       sink.Sink // nil unless it is open
	planned   *version  // the last result of plan
	encoder   encoder
	published window
	size      batchSize
	memory    struct{ rows, changes, ids usage }
	suspects  map[helenus.HostID]time.Time // when a read from each replica last failed
	slowest   reporterProgress
	scan      *scan
	scanAt    time.Time // no scan continues before this
	resolved  int64     // the last resolved time that was published
	resolveAt time.Time
	// sinkBatchBytes is sink.Options.BatchBytesMax. It shrinks whenever the sink rejects a batch.
	sinkBatchBytes int
}

// submission is a report that waits for its lane.
type submission struct {
	from    helenus.HostID
	updates []byte
	logged  time.Time // when its first write was, by this node's monotonic clock
	result  chan error
}

// reporterProgress is the progress of the reporter that is furthest behind.
type reporterProgress struct{ logged, until time.Time }

const (
	// gatherDelay is how long a lane waits for the other replicas' copies of a report.
	gatherDelay = 20 * time.Millisecond
	// leadMax is how far a reporter may get ahead of another that has reported within progressExpiry (rule 3).
	leadMax, progressExpiry = 10 * time.Second, time.Second
	resolvedInterval        = 10 * time.Second
)

func newLane(f *Feeds, d *feed, i int, c *counts) *lane {
	withSchema := sink.KindOf(d.URL) == sink.Kafka && !d.NoSchema
	slots := newSlotMap(f.version.Load().Partitioner)
	eventsMax := cmp.Or(d.BatchSize, batchEventsMax)
	l := &lane{
		Feeds:    f,
		id:       d.laneID(i),
		def:      d.definition,
		counts:   c,
		wake:     make(chan struct{}, 1),
		done:     make(chan struct{}),
		encoder:  encoder{feed: d.Name, lane: d.laneID(i), withSchema: withSchema, uniform: d.ByTable, slots: slots},
		size:     batchSize{eventsMax, eventsMax},
		suspects: map[helenus.HostID]time.Time{},
	}
	l.memory.rows.of = f.opts.Memory
	l.memory.changes.of = f.opts.Memory
	l.memory.ids.of = f.opts.Memory
	return l
}

// submit returns nil when all changes of a report have been published.
func (l *lane) submit(ctx context.Context, from helenus.HostID, q reportRequest) error {
	s := &submission{from, q.Updates, time.Now().Add(-time.Duration(max(0, q.Lag)) * time.Second), make(chan error, 1)}
	l.queueMutex.Lock()
	l.queue = append(l.queue, s)
	l.queueMutex.Unlock()
	signal(l.wake)
	select {
	case err := <-s.result:
		return err
	case <-l.done:
		return errNotPublisher
	case <-ctx.Done():
		l.queueMutex.Lock()
		defer l.queueMutex.Unlock()
		l.queue = slices.DeleteFunc(l.queue, func(other *submission) bool { return other == s })
		return ctx.Err()
	}
}

func (l *lane) run(ctx context.Context) {
	defer close(l.done)
	defer l.closeSink()
	defer l.memory.ids.set(0)
	for ctx.Err() == nil {
		reported := l.serveReports(ctx)
		scanned := l.continueScan(ctx)
		l.publishResolved(ctx)
		if !reported && !scanned {
			sleep(ctx, time.Minute, l.wake)
		}
	}
}

func (l *lane) problem() error {
	return cmp.Or(l.changeRetry.current(), l.scanRetry.current(), l.resolvedRetry.current())
}

// attempt runs work with an open sink, and records the outcome. It returns how long to wait after an error.
func (l *lane) attempt(ctx context.Context, retry *retryState, work func() error) (delay time.Duration, err error) {
	defer func() {
		l.opts.Panics.Note(err, "feed")
		before := retry.current()
		delay = retry.record(err)
		if before == nil && retry.current() != nil && ctx.Err() == nil {
			l.opts.Log.Warn("changefeed cannot publish; retrying", "feed", l.def.Name, "lane", l.id.Lane, "error", err)
		}
	}()
	defer assert.Recover(&err)
	for {
		// The sink must fence former publishers before anything is read (rule 8).
		if err := l.openSink(ctx); err != nil {
			return 0, &sinkError{error: err}
		}
		err = work()
		rejected, ok := errors.AsType[*sink.BatchSizeError](err)
		if !ok {
			return 0, err
		}
		l.sinkBatchBytes = rejected.Bytes / 2
	}
}

// plan returns the metadata for the next batch, and gives the batch's versions its last term (rule 8). That term is
// below the terms of the lane's later publishers, and above every term with which any lane has published a former
// table.
func (l *lane) plan(ctx context.Context) (*version, error) {
	if v := l.version.Load(); v != l.planned && v.lane(l.id) != nil && !v.byID(l.id.Feed).hasRecorded(v.State) {
		err := l.update(ctx, func(r *record) error {
			if d := r.byID(l.id.Feed); d == nil || !r.recordTables(l.opts.Metadata.State(), d, l.opts.Clock.Now()) {
				return job.ErrUnchanged
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("record a change of the feed's tables: %w", err)
		}
	}
	v := l.version.Load()
	switch {
	case v == l.planned:
		return v, nil
	case v.lane(l.id) == nil:
		return nil, errNotPublisher
	case !v.byID(l.id.Feed).hasRecorded(v.State):
		return nil, errors.New("the feed's tables are changing")
	}
	if _, err := meta.Await(ctx, l.opts.Metadata, meta.AtLeast(v.Epoch)); err != nil {
		return nil, err
	}
	l.planned = v
	l.encoder.term = max(l.encoder.term, v.lastTerm) // a recovery of the metadata can lower it
	return v, nil
}

// serveReports publishes the reports that are waiting, and reports whether there were any.
func (l *lane) serveReports(ctx context.Context) bool {
	l.queueMutex.Lock()
	idle := len(l.queue) == 0
	l.queueMutex.Unlock()
	if idle || !pause.For(ctx, gatherDelay) {
		return false
	}
	taken := l.take()
	if len(taken) == 0 {
		return true
	}
	delay, err := l.attempt(ctx, &l.changeRetry, func() error { return l.publishReports(ctx, taken) })
	for _, s := range taken {
		s.result <- err
	}
	l.slowest = reporterProgress{taken[0].logged, time.Now().Add(progressExpiry)}
	pause.For(ctx, delay)
	return true
}

// take removes the oldest reports from the queue. It leaves the reports that are far ahead of another reporter, whose
// copies might otherwise arrive after their IDs have been forgotten.
func (l *lane) take() []*submission {
	l.queueMutex.Lock()
	defer l.queueMutex.Unlock()
	slices.SortStableFunc(l.queue, func(a, b *submission) int { return a.logged.Compare(b.logged) })
	n := 0
	for size := 0; n < len(l.queue) && size < 2*chunkBytes; n++ {
		s := l.queue[n]
		outrunsLast := time.Now().Before(l.slowest.until) && s.logged.Sub(l.slowest.logged) > leadMax
		if outrunsLast || s.logged.Sub(l.queue[0].logged) > leadMax {
			break
		}
		size += len(s.updates)
	}
	taken := slices.Clone(l.queue[:n])
	l.queue = slices.Delete(l.queue, 0, n)
	return taken
}

func (l *lane) publishReports(ctx context.Context, reports []*submission) error {
	v, err := l.plan(ctx)
	if err != nil {
		return err
	}
	s := v.State

	idsMax := min(windowIDsMax, int(l.opts.Memory.Limit()/2/idBytes))
	l.published.age(idsMax / max(1, len(l.allLanes())))
	defer func() {
		l.memory.changes.set(0)
		l.memory.ids.set(idBytes * (len(l.published.young) + len(l.published.old)))
	}()

	x := splitter{tables: l.def.tablesIn(s), state: s, published: &l.published}
	for _, r := range reports {
		if err := x.addReport(r.from, r.updates); err != nil {
			return err
		}
	}
	l.memory.changes.set(x.size)
	if err := l.requestScans(ctx, l.id.Feed, x.scans...); err != nil {
		return err
	}

	for todo := x.changes; len(todo) > 0; {
		batch := todo[:min(l.size.events, len(todo))]
		err := l.publishBatch(ctx, s, batch)
		// A failed request, or a failed read of one change, has already halved the batch size. A single change may have
		// many pages, which must not all shrink to one row.
		if requestFailed := l.out == nil; err != nil && !requestFailed && len(batch) > 1 {
			l.size.failed(len(batch))
		}
		if errors.Is(err, errFull) {
			continue
		} else if err != nil {
			return err
		}

		todo = todo[len(batch):]
		for _, c := range batch {
			if c.applied {
				l.published.add(c.since, c.id)
			} else if len(c.reporters) > 0 { // they were not read, and may have what the others lack (rule 9)
				todo = append(todo, c)
			}
		}
	}

	l.counts.copies.Add(x.copies)
	return nil
}

// publishBatch publishes some changes, and removes the reporters that it has served from them.
func (l *lane) publishBatch(ctx context.Context, s *meta.State, changes []*change) error {
	defer func() {
		for _, c := range changes {
			c.read, c.target = nil, nil // or the rows of all batches of a report would stay in memory
		}
	}()
	b := l.newBatch(s)
	defer b.releaseRows()
	if err := b.addChanges(ctx, changes); err != nil {
		if c := changes[0]; len(changes) == 1 && c.target != nil { // the row may be too large to read
			keys := imageBuilder{keysOnly: true}
			return &rowError{err, keys.image(c.read.layouts, c.key.Bytes, &c.written, b.now).key}
		}
		return err
	}
	if err := b.flush(ctx); err != nil {
		return err
	}
	for _, c := range changes {
		c.reporters = slices.DeleteFunc(c.reporters[1:], func(h helenus.HostID) bool { return has(c.read.replicas, h) })
		if t := c.target; t != nil {
			l.published.add(c.since, t.counters...)
			t.counters = nil
		} else {
			delete(l.published.ranges, c.rangeID())
		}
	}
	return nil
}

// publishResolved publishes the leader's resolved time. It covers all lanes, so only the first does that.
func (l *lane) publishResolved(ctx context.Context) {
	if l.id.Lane != 0 || l.def.isTail() || time.Now().Before(l.resolveAt) {
		return
	}
	resolved := l.announcedOf(l.id.Feed).Resolved
	if resolved == l.resolved || resolved == 0 {
		return
	}
	// The leader's time may be from before a table was added, and then holds for it only after its scan.
	if d := l.version.Load().byID(l.id.Feed); d == nil || d.scanLanes() > 0 {
		return
	}
	_, err := l.attempt(ctx, &l.resolvedRetry, func() error {
		v, err := l.plan(ctx)
		if err != nil {
			return err
		}
		b := l.newBatch(v.State)
		b.events = []event{{control: &control{Op: "resolved", Resolved: resolved, covers: topicsOf(l.def.Tables...)}}}
		return b.flush(ctx)
	})
	l.resolveAt = time.Now().Add(resolvedInterval)
	if err == nil {
		l.resolved = resolved
	}
}

// sinkError is a failure to deliver events.
type sinkError struct{ error }

func (e *sinkError) Unwrap() error { return e.error }

// rowError is a failure at one row. Its key is row data, so it is no part of the text, which is logged.
type rowError struct {
	error
	key []byte
}

func (e *rowError) Unwrap() error { return e.error }

func (l *lane) openSink(ctx context.Context) (err error) {
	if l.out != nil {
		return nil
	}
	if l.def.isTail() {
		t, err := l.tailOf(l.def.Name)
		if err == nil {
			l.out = t
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, sink.RequestTimeout)
	defer cancel()
	options := l.def.sinkOptions(l.id.Lane)
	options.Claims, options.BatchBytesMax = l, l.sinkBatchBytes
	l.out, err = l.opts.Sinks.Open(ctx, options)
	return err
}

func (l *lane) closeSink() {
	if l.out != nil {
		l.out.Close()
		l.out = nil
	}
}

// payload is the encoded events of a batch.
type payload struct {
	events    []sink.Event
	rows      []*image // of each event; nil for a control event
	oversized int64
}

// encode gives the events their versions, and applies the limit on their size.
func (l *lane) encode(events []event) (*payload, error) {
	p := &payload{events: make([]sink.Event, 0, len(events))}
	limits := l.def.Limits
	now := l.opts.Clock.Now()
	for _, e := range events {
		if e.mark != nil {
			*e.mark = l.encoder.nextVersion()
			continue
		}

		hugeChange := !l.def.NoChange && e.change != nil && e.change.expansion > l.def.expansionMax()
		e.noChange = l.def.NoChange || hugeChange
		one := l.encoder.encode(e, now)
		fits := func() bool { return !e.image.unread && int64(one.Size()) <= limits.EventBytesMax }
		if oversize := e.image != nil && !fits(); oversize || hugeChange {
			if limits.OnOversize != report.OversizeKey {
				cause := "the limit is "
				if hugeChange || e.image.unread {
					cause = "that is without values that are too large to encode, and " + cause
				}
				return nil, l.errOversize(one, e.image, errors.New(cause+bytesize.Format(limits.EventBytesMax)))
			}
			e.noChange = true
			one = l.encoder.encode(e, now)
			if !fits() {
				e.keyOnly, p.oversized = true, p.oversized+1
				one = l.encoder.encode(e, now)
			}
		}

		p.events, p.rows = append(p.events, one), append(p.rows, e.image)
	}
	return p, nil
}

// send delivers events in order, in requests of at most the batch size.
func (l *lane) send(ctx context.Context, p *payload) error {
	for left := p.events; len(left) > 0; {
		some, began := left[:min(len(left), l.size.events)], time.Now()
		if err := l.out.Send(ctx, some); err != nil {
			l.closeSink()
			l.size.failed(len(some))
			return l.errSend(p, err)
		}
		l.size.sent(len(some), time.Since(began))
		l.counts.events.Add(int64(len(some)))
		left = left[len(some):]
	}
	l.counts.oversized.Add(p.oversized)
	return nil
}

func (l *lane) errSend(p *payload, cause error) error {
	if rejected, ok := errors.AsType[*sink.EventSizeError](cause); ok {
		if i := slices.IndexFunc(p.events, func(e sink.Event) bool { return e.Version == rejected.Version }); i >= 0 {
			return l.errOversize(p.events[i], p.rows[i], cause)
		}
	}
	return &sinkError{error: cause}
}

// errOversize returns the error for an event that is too large. m is nil for a control event.
func (l *lane) errOversize(e sink.Event, m *image, cause error) error {
	remedy := "raise the sink's limit if necessary, and run ctl feed resume " + l.def.Name +
		" with --max-event-size set to what the sink accepts"
	if m != nil && l.def.Limits.OnOversize != report.OversizeKey { // otherwise the event has nothing left to drop
		remedy += ", or with --on-oversize key to send only the key of larger events; or leave the write out of " +
			"events with ctl feed update " + l.def.Name + " --no-change"
	}
	err := &sinkError{fmt.Errorf("an event of %s has %s: %w; %s",
		e.Topic, bytesize.Format(int64(e.Size())), cause, remedy)}
	if m == nil {
		return err
	}
	return &rowError{err, m.key}
}
