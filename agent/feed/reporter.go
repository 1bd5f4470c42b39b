package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/elastic"
	"helenus/internal/escape"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// reporter sends the writes in this node's commit log to the publishers of one feed (rule 1). It has one chunk in
// flight, so its memory does not depend on the backlog.
type reporter struct {
	*Feeds
	created definition // as it was at the start; its name, ID, datacenter and lanes never change
	cursor  atomic.Pointer[cursor]
	wake    chan struct{}
	retry   retryState
	counts  counts // of all the feed's lanes on this node

	// Only run uses the following fields.
	end    cursor // of the log, when it was last sealed
	chunk  *chunk // nil unless one is in flight
	memory usage  // of chunk
	behind bool   // the last chunk did not reach end
}

type counts struct{ events, oversized, copies atomic.Int64 }

// chunk is what remains to be done before the cursor can move to the end of a stretch of the log.
type chunk struct {
	updates [][]byte // reportRequest.Updates for each lane
	scans   []scanRequest
	first   int64 // the second of the first update
	size    int
	end     cursor
}

// chunkBytes is the size at which a chunk ends.
const chunkBytes = 2 << 20

// errFull ends the filling of a chunk or a batch.
var errFull = errors.New("the batch is full")

func newReporter(f *Feeds, d *feed, at cursor) *reporter {
	r := &reporter{Feeds: f, created: d.definition, wake: make(chan struct{}, 1)}
	r.memory.of = f.opts.Memory
	r.cursor.Store(&at)
	return r
}

func (r *reporter) run(ctx context.Context) {
	defer r.memory.set(0)
	for interval := r.created.interval(); ctx.Err() == nil; {
		d := r.version.Load().byID(r.created.ID)
		if d != nil {
			interval = d.interval()
		}
		// All nodes report at the same times, so that the copies of a write meet in one batch.
		next := time.Now().Add(interval - time.Duration(r.opts.Clock.Now().UnixNano())%interval)
		if d == nil || d.Paused != "" {
			r.retry.record(nil)
			pause.For(ctx, min(interval, time.Second))
		} else if delay := r.retry.record(r.advance(ctx)); delay > 0 {
			pause.For(ctx, delay)
		} else if !r.behind {
			sleep(ctx, time.Until(next), r.wake)
		}
	}
}

// advance publishes one chunk.
func (r *reporter) advance(ctx context.Context) (err error) {
	defer func() { r.opts.Panics.Note(err, "feed") }()
	defer assert.Recover(&err)
	if r.chunk == nil {
		if r.behind {
			err = r.opts.Scheduler.Do(elastic.Feed, r.read)
		} else if err = r.seal(); err == nil {
			err = r.read()
		}
		if err != nil {
			return fmt.Errorf("read the commit log: %w", err)
		}
	}
	c := r.chunk
	r.memory.set(c.size)
	if err := r.requestScans(ctx, r.created.ID, c.scans...); err != nil {
		return fmt.Errorf("request a scan: %w", err)
	}
	c.scans = nil
	if err := r.send(ctx, c); err != nil {
		return err
	}
	end := c.end
	r.cursor.Store(&end)
	r.chunk, r.behind = nil, end != r.end
	r.memory.set(0)
	return nil
}

// seal sets r.end. It writes nothing to a log that is idle.
func (r *reporter) seal() (err error) {
	log := r.opts.Store.Archive
	end := cursor{Position: r.end.Position, Epoch: r.version.Load().Epoch}
	end.Second, _ = r.opts.Clock.Second()
	if end.Position == (commitlog.Position{}) || !log.EndsAt(end.Position) {
		end.Position, end.Second, err = log.SealVisible()
	}
	if err == nil {
		r.end = end
	}
	return err
}

// read sets r.chunk to the next records before r.end.
func (r *reporter) read() (err error) {
	c := &chunk{updates: make([][]byte, r.created.Lanes), end: *r.cursor.Load()}
	switch c.end.Position {
	case r.end.Position:
	case commitlog.Position{}:
		c.scans = []scanRequest{{Reason: reasonGap}}
	default:
		// The version is loaded after the seal. If it lacks a table that is being added, that table's scan reads this
		// node later, and finds the writes that are skipped here.
		v := r.version.Load()
		s, d := v.State, v.byID(r.created.ID)
		if d == nil {
			return errNoFeed(r.created.Name)
		}
		tables := d.tablesIn(s)
		ranges := laneRanges(s.Partitioner, r.created.Lanes)
		laneOf := func(table schema.TableID, key []byte) int {
			if tables[table] == nil {
				return -1
			}
			return laneAt(ranges, s.Partitioner.Token(key))
		}
		err = r.opts.Store.Archive.Read(c.end.Position, r.end.Position,
			func(a *commitlog.Archived) error { return c.add(a, laneOf) })
		if err == nil && c.end.Position != r.end.Position { // the seal itself has been dropped from the log
			c.scans = append(c.scans, scanRequest{Reason: reasonGap})
		}
	}

	if err == nil {
		c.end = r.end
	} else if !errors.Is(err, errFull) {
		return err
	}
	r.chunk = c
	return nil
}

// add adds a record, or returns errFull. laneOf returns -1 for a table that the feed does not follow.
func (c *chunk) add(a *commitlog.Archived, laneOf func(schema.TableID, []byte) int) error {
	if c.size >= chunkBytes {
		return errFull
	}
	c.end.Position = a.Pos
	switch a.Kind {
	case commitlog.Mark:
		c.end.Second = a.Second
	case commitlog.Gap:
		c.scans = append(c.scans, scanRequest{Reason: reasonGap})
	case commitlog.Note:
		var n note
		if err := codec.Decode(a.Payload, &n); err != nil || n.Scan == nil {
			return err
		}
		c.scans = append(c.scans, *n.Scan)
		c.size = c.size + len(a.Payload)
	case commitlog.Mutation:
		c.size++ // so that the cursor also moves through the backlog of other tables
		m := row.ReadMutation(a.Payload)
		for update, ok := m.Next(); ok; update, ok = m.Next() {
			table, key, _ := row.PeekUpdate(update) // the store has checked it
			if i := laneOf(table, key); i >= 0 {
				c.updates[i] = field.AppendBlock(types.AppendVInt(c.updates[i], c.end.Second), update)
				c.first = cmp.Or(c.first, c.end.Second)
				c.size = c.size + len(update)
			}
		}
	}
	return nil
}

// send reports a chunk's updates, and removes the updates that have been published.
func (r *reporter) send(ctx context.Context, c *chunk) (err error) {
	v := r.version.Load()
	d := v.byID(r.created.ID)
	if d == nil {
		return errNoFeed(r.created.Name)
	}

	now, _ := r.opts.Clock.Second()
	var calls []*call[reportRequest, struct{}]
	for i, updates := range c.updates {
		if len(updates) == 0 {
			continue
		}
		if to := meta.FindNode(v.State, d.lanes[i].Publisher); to == nil || d.lanes[i].Term == 0 {
			err = fmt.Errorf("lane %d has no publisher yet", i)
		} else if lost := r.checkReadable(updates); lost != nil {
			err = lost
		} else {
			calls = append(calls, &call[reportRequest, struct{}]{to: to,
				request: reportRequest{Epoch: v.Epoch, Lane: d.laneID(i), Lag: now - c.first, Updates: updates}})
		}
	}
	if len(calls) == 0 {
		return err
	}

	ctx, stop := r.whileTermsLast(ctx, d)
	defer stop()
	callAll(ctx, r.opts.Wire, verbReport, calls)
	for _, one := range calls {
		i := one.request.Lane.Lane
		if one.err == nil {
			c.updates[i] = nil
		} else {
			err = fmt.Errorf("report to the publisher of lane %d: %w", i, one.err)
		}
	}
	return err
}

// checkReadable returns an error if this node has lost data in the partition of an update. A publisher must read the
// reporter (rule 5), so such a report would fail its batch, and hold up the other replicas' reports too.
func (r *reporter) checkReadable(updates []byte) error {
	for in := field.Read(updates); in.OK() && in.Len() > 0; {
		in.Vint()
		table, key, _ := row.PeekUpdate(in.Block()) // the store has checked it
		if err := r.opts.Store.CheckKeyComplete(table, key); err != nil {
			return err
		}
	}
	return nil
}

// whileTermsLast returns a context that ends when a lane of d gets another term, because its publisher may be dead.
func (r *reporter) whileTermsLast(ctx context.Context, d *feed) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		_, _ = meta.Await(ctx, r.opts.Metadata, func(*meta.State) bool { // it fails only when ctx ends
			now := r.version.Load().byID(d.ID)
			return now == nil ||
				!slices.EqualFunc(now.lanes, d.lanes, func(a, b laneState) bool { return a.Term == b.Term })
		})
	})
	return ctx, func() { cancel(); wg.Wait() }
}

// awaitEnd reports whether the cursor has reached the current end of the log before ctx is done.
func (r *reporter) awaitEnd(ctx context.Context) bool {
	end, _, err := r.opts.Store.Archive.Seal()
	if err != nil {
		return false
	}
	signal(r.wake)
	for r.retry.current() == nil && pause.For(ctx, 20*time.Millisecond) {
		if r.cursor.Load().Position.Compare(end) >= 0 {
			return true
		}
	}
	return false
}

// shownRunesMax limits an error or a key in the status.
const shownRunesMax = 600

// shorten returns the text of an error, which a sink may have chosen, for an operator.
func shorten(err error) string { return escape.Line(fmt.Sprintf("%.*v", shownRunesMax, err)) }

// status returns this node's part of the feed's status.
func (r *reporter) status() nodeStatus {
	at := *r.cursor.Load()
	now, _ := r.opts.Clock.Second()
	out := nodeStatus{Cursor: at, Shown: report.FeedNode{
		LagSeconds:         max(0, now-at.Second),
		RetentionLeftBytes: r.opts.Store.Archive.RetentionLeft(at.Position),
		Events:             r.counts.events.Load(),
		Oversized:          r.counts.oversized.Load(),
	}}
	var err error
	for _, l := range r.allLanes() {
		if l.id.Feed == r.created.ID {
			err = cmp.Or(err, l.problem())
			out.Scanned += int(l.scanned.Load())
		}
	}
	out.Publishing = err != nil
	if err = cmp.Or(err, r.retry.current()); err != nil {
		out.Shown.Problem = shorten(err)
	}
	if e, ok := errors.AsType[*rowError](err); ok {
		out.Shown.Key = fmt.Sprintf("%.*s", shownRunesMax, e.key)
	}
	return out
}
