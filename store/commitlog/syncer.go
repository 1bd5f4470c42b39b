package commitlog

import (
	"errors"
	"fmt"
	"time"

	"helenus/internal/vfs"
)

// run is the syncer goroutine, the only writer of segments. It makes each group durable before it writes the next,
// which replay relies on.
func (l *Log) run() {
	defer close(l.stopped)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		g, wait, stop := l.nextGroup()
		switch {
		case g != nil:
			l.finish(g, l.write(g))
		case stop:
			l.closeActive()
			return
		case wait > 0:
			timer.Reset(wait)
			select {
			case <-l.wake:
			case <-timer.C:
			}
		default:
			<-l.wake
		}
	}
}

// nextGroup returns the next group to write. If there is none yet, wait is how long to sleep before checking again, or
// 0 to sleep until woken.
func (l *Log) nextGroup() (g *group, wait time.Duration, stop bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return nil, 0, true
	}
	if l.stallErr != nil {
		if l.drained {
			l.err = l.stallErr
			return nil, 0, true
		}
		if wait := time.Until(l.retryAt); wait > 0 {
			return nil, wait, false
		}
	}
	if f := l.filling; f != nil && f.wanted && len(l.queue) == 0 {
		if wait = l.timeUntilDue(f); wait <= 0 {
			l.sealLocked()
		}
	}
	if len(l.queue) > 0 {
		g = l.queue[0]
		l.queue = l.queue[:copy(l.queue, l.queue[1:])]
		l.inflight = g
		return g, 0, false
	}
	return nil, wait, l.drained
}

// timeUntilDue returns how long the filling group still waits for more records.
func (l *Log) timeUntilDue(g *group) (wait time.Duration) {
	if g.urgent {
		return 0
	}

	if delay := l.opts.delay(); delay > 0 {
		wait = delay - time.Since(g.first)
	}
	if l.opts.SyncInterval != nil {
		wait = max(wait, l.opts.SyncInterval()-time.Since(l.lastSync))
	}
	return wait
}

// write makes a group durable.
func (l *Log) write(g *group) error {
	started := time.Now()
	l.lastSync = started
	if l.begun != g.seg {
		if err := l.openSegment(g.seg); err != nil {
			return fmt.Errorf("commitlog: start segment %d: %w", g.seg.id, err)
		}
	}
	g.frame(l.opts.BlockSize)
	writeStarted := time.Now()
	if err := vfs.WriteDurablyAt(l.active.file, g.buf, int64(g.start)); err != nil {
		return fmt.Errorf("commitlog: write segment %d: %w", g.seg.id, err)
	}
	// Only this write is reported. A switch of segments has several syncs, which together would look like a slow one.
	writeTook := time.Since(writeStarted)
	if err := l.noteMarkers(g.markers); err != nil {
		return fmt.Errorf("commitlog: write the catalog: %w", err)
	}
	took := time.Since(started)
	l.mu.Lock()
	l.stats.SyncTime += took
	awaited := len(g.waiters) > 0
	l.mu.Unlock()
	if l.opts.NoteSync != nil && awaited {
		l.opts.NoteSync(writeTook, len(g.buf))
	}
	return nil
}

// finish hands the waiters of a group to the completer.
func (l *Log) finish(g *group, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inflight = nil
	if err != nil && isStalled(err) {
		l.stallLocked(g, err)
		return
	}
	if err != nil {
		l.failLocked(err)
	} else {
		if len(l.queue) == 0 {
			l.stallErr = nil
		}
		l.synced = g.last
		g.seg.durable = g.start + uint32(len(g.buf))
		l.stats.Syncs++
		l.stats.BytesWritten += uint64(len(g.buf))
	}
	l.completeLocked(g, err)
	l.releaseLocked(g)
}

// failLocked fails the log permanently, along with all records that are not yet durable.
func (l *Log) failLocked(err error) {
	l.err = err
	if l.filling != nil {
		l.queue = append(l.queue, l.filling)
		l.filling = nil
	}
	for _, g := range l.queue {
		l.completeLocked(g, err)
		l.releaseLocked(g)
	}
	l.queue = nil
	l.space.Broadcast()
}

func (l *Log) completeLocked(g *group, err error) {
	if len(g.waiters) == 0 {
		return
	}
	l.stats.Waiting -= len(g.waiters)
	// If the completer has fallen behind, give it one large batch, which it can divide among more cores.
	if n := len(l.done); n > 0 && err == nil && l.done[n-1].err == nil {
		l.done[n-1].ws = append(l.done[n-1].ws, g.waiters...)
		clear(g.waiters)
		g.waiters = g.waiters[:0]
		return
	}
	l.done = append(l.done, completion{g.waiters, err})
	g.waiters = nil
	if n := len(l.spare); n > 0 {
		g.waiters, l.spare = l.spare[n-1], l.spare[:n-1]
	}
	notify(l.complete)
}

// runCompleter calls OnSynced. It is a separate goroutine so that the next group can be synced meanwhile, and so that a
// callback which appends cannot deadlock with the syncer.
func (l *Log) runCompleter() {
	defer close(l.completed)
	var batch []completion
	for {
		stop := false
		select {
		case <-l.complete:
		case <-l.stopped:
			stop = true
		}

		l.mu.Lock()
		batch, l.done = l.done, batch[:0]
		l.mu.Unlock()

		for _, c := range batch {
			l.opts.OnSynced(c.ws, c.err)
		}

		l.mu.Lock()
		for i, c := range batch {
			clear(c.ws)
			if len(l.spare) < groupsMax {
				l.spare = append(l.spare, c.ws[:0])
			}
			batch[i] = completion{}
		}
		l.mu.Unlock()

		if stop {
			return
		}
	}
}

func (l *Log) closeActive() {
	var err error
	if l.active != nil {
		err = l.active.file.Close()
	}
	if l.catalogFile != nil {
		err = errors.Join(err, l.catalogFile.Close())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil && l.err == nil {
		l.err = err
	}
	l.active = nil
}
