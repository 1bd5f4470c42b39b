package batchlog

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store"
	"helenus/store/row"
)

// If the coordinator of a logged batch dies, each node that stores the batch replays it. Replay is idempotent. A node
// removes the batch from its batchlog once every replica has its part or a durable hint for it.

const (
	// replayEvery is how often a node scans for batches to replay. If the batchlog is slow to read, the pause is the
	// time spent reading it multiplied by replayPauses. This limits the share of time spent on scans. The pause
	// never exceeds replayPauseMax, because a batch stays partly applied until it is replayed.
	replayEvery    = 10 * time.Second
	replayPauses   = 20
	replayPauseMax = time.Minute
	// Limits of one page of batches, which are read and replayed together. A replay starts with smaller pages;
	// see eachPage.
	replayBatchesMax = 64
	replayBytesMax   = 1 << 20
)

// storedBatch is a batch in this node's batchlog.
type storedBatch struct {
	id      [16]byte
	version int32      // 0 for staged view updates whose base write has not been applied
	epoch   meta.Epoch // see meta.WriteStart
	parts   [][]byte   // a mutation for each partition
}

func (b *storedBatch) began() time.Time { return time.UnixMicro(types.TimeUUIDMicros(b.id)) }

func (b *storedBatch) start() meta.WriteStart {
	return meta.WriteStart{Millis: b.began().UnixMilli(), Epoch: b.epoch}
}

// Run periodically replays the batches of failed coordinators, which are those older than twice the write timeout,
// until ctx is done.
func (l *Log) Run(ctx context.Context) error {
	// This node lowers all repairs until it has read its batchlog once, and a replay could take hours to do that.
	_, err := l.eachPage(ctx, func(*meta.State, []storedBatch) time.Duration { return 0 })
	if err != nil && ctx.Err() == nil {
		l.opts.Log.Warn("cannot read the batchlog; repairs release no tombstones until a replay has read it",
			"error", err)
	}
	for wait := replayEvery; pause.For(ctx, wait); {
		scanTime, err := l.replayAll(ctx, 2*l.cluster.WriteTimeout())
		if err != nil && ctx.Err() == nil {
			l.opts.Log.Warn("batchlog replay failed, will retry", "error", err)
		}
		wait = pauseAfter(scanTime)
	}
	return nil
}

// pauseAfter returns the time until the next scan, after one that has spent scanTime reading the batchlog.
func pauseAfter(scanTime time.Duration) time.Duration {
	return min(max(replayEvery, replayPauses*scanTime), replayPauseMax)
}

// Replay replays all batches in this node's batchlog that are at least ageMin old.
func (l *Log) Replay(ctx context.Context, ageMin time.Duration) error {
	_, err := l.replayAll(ctx, ageMin)
	return err
}

// replayAll is Replay, and also returns the scan time of eachPage.
func (l *Log) replayAll(ctx context.Context, ageMin time.Duration) (scanTime time.Duration, err error) {
	var firstErr error
	scanTime, err = l.eachPage(ctx, func(s *meta.State, page []storedBatch) time.Duration {
		bytes := 0
		ends := make(chan error, len(page))
		waiting := 0
		for i := range page {
			b := &page[i]
			// Take the absolute age. A batch whose start is in the future was written before a clock was corrected, and
			// must not wait until that time comes.
			if l.opts.Clock.Now().Sub(b.began()).Abs() < ageMin {
				continue // its coordinator may still be writing it
			}
			if b.version == 0 {
				firstErr = cmp.Or(firstErr, l.removeIfAbandoned(s, b.id))
				continue
			}
			waiting++
			bytes += b.size()
			l.replay(s, b, ends)
		}

		for range waiting {
			if err := <-ends; err != nil && firstErr == nil {
				firstErr = err
			}
		}

		if rate := l.cluster.ReplayBytesPerSec(); rate > 0 {
			share := max(1, rate/int64(max(1, len(s.Nodes))))
			return time.Duration(float64(bytes) / float64(share) * float64(time.Second))
		}
		return 0
	})
	return scanTime, errors.Join(err, firstErr)
}

// removeIfAbandoned removes a staged batch if its base write has failed. Such a batch holds view updates that were
// stored ahead of that write, and has no version until the write is applied.
func (l *Log) removeIfAbandoned(s *meta.State, id [16]byte) error {
	if l.opts.Replica.IsStaging(id) {
		return nil
	}
	// The write may have succeeded since the caller has read the batch.
	b, err := l.read(s, id)
	if b == nil || b.version != 0 {
		return err
	}
	return l.removeBatch(id)
}

// LowerRepairs is replica.StoredBatches.LowerRepairs. When a repair completes, replicas reject replayed writes that
// started before it. A batch that is still waiting here would then stay partly applied forever.
func (l *Log) LowerRepairs(repairs []meta.Repair) []meta.LowerRepair {
	return l.opts.Replica.StoredBatches().LowerRepairs(repairs)
}

func (b *storedBatch) size() (n int) {
	for _, p := range b.parts {
		n += len(p)
	}
	return n
}

// eachPage calls f for each page of this node's batchlog while holding replayMutex. After each page it releases the
// mutex and waits for the delay that f returned. scanTime is the time spent reading the pages, which excludes f and all
// waits.
//
// f sends all batches of a page concurrently, so the page size grows only while f takes less than half the write
// timeout, and while clients are fast.
func (l *Log) eachPage(
	ctx context.Context, f func(*meta.State, []storedBatch) (delay time.Duration),
) (scanTime time.Duration, err error) {
	var window replica.Window
	stored := l.opts.Replica.StoredBatches()
	completeScan := stored.BeginScan()
	for from := (row.Bound{Open: true}); ctx.Err() == nil; {
		if err := l.replayMutex.LockContext(ctx); err != nil {
			return scanTime, err
		}

		var delay, inCallback time.Duration
		began := time.Now()
		next, err := l.page(from, window.Size(), func(s *meta.State, page []storedBatch) {
			for _, b := range page {
				stored.Found(s, b.id, b.start(), b.parts)
			}
			called := time.Now()
			delay = f(s, page)
			inCallback = time.Since(called)
			window.Adjust(len(page), inCallback, l.cluster.WriteTimeout()/2, replayBatchesMax)
			if l.opts.Windows.AreClientsSlow() {
				window.Yield()
			}
		})
		scanTime += time.Since(began) - inCallback
		l.replayMutex.Unlock()

		if err == nil && next.Open {
			completeScan()
		}
		pause.For(ctx, delay)
		if err != nil || next.Open {
			return scanTime, err
		}
		from = next
	}
	return scanTime, ctx.Err()
}

func (l *Log) page(from row.Bound, countMax int, f func(*meta.State, []storedBatch)) (next row.Bound, err error) {
	s := l.opts.States.State()
	t := s.Schema.Find("system", "batches")
	if t == nil || !s.Founded() {
		return row.Bound{Open: true}, nil
	}
	r := &batchReader{command: row.Command{
		Table:  t,
		Now:    l.opts.Clock.Now().Unix(),
		Start:  from,
		End:    row.Bound{Open: true},
		Filter: row.Filter{Slices: row.AllRows()},
	},
		countMax: countMax, done: make(chan error, 1)}
	l.opts.Replica.Read(s.Epoch, &r.command, r)
	if err := <-r.done; err != nil {
		return from, err
	}
	if len(r.found) > 0 {
		f(s, r.found)
	}
	return r.next, nil
}

// Load returns the updates of a batch in this node's batchlog, or none if it has been removed. It waits for the disk.
func (l *Log) Load(s *meta.State, id [16]byte) ([][]byte, error) {
	b, err := l.read(s, id)
	if b == nil {
		return nil, err
	}
	updates, ok := l.updatesOf(b)
	if !ok {
		return nil, errors.New("batchlog: cannot decode a batch")
	}
	return updates, nil
}

// read returns a batch in this node's batchlog, or nil if it has been removed or cannot be read.
func (l *Log) read(s *meta.State, id [16]byte) (*storedBatch, error) {
	r := &batchReader{countMax: 1, done: make(chan error, 1), command: row.Command{
		Table:  s.Schema.Find("system", "batches"),
		Now:    l.opts.Clock.Now().Unix(),
		Keys:   []row.Key{{Prefix: s.Partitioner.Prefix(id[:]), Bytes: id[:]}},
		Filter: row.Filter{Slices: row.AllRows()},
	}}
	l.opts.Replica.Read(s.Epoch, &r.command, r)
	if err := <-r.done; err != nil || len(r.found) == 0 {
		return nil, err
	}
	return &r.found[0], nil
}

// batchReader reads a page of system.batches.
type batchReader struct {
	command  row.Command
	countMax int
	found    []storedBatch
	next     row.Bound // where the next page starts; an open bound after the last page
	done     chan error
}

// Partitions implements replica.ReadOwner.
func (r *batchReader) Partitions(ps row.Partitions) error {
	r.found, r.next = nil, row.Bound{Open: true}
	live := row.Visible(ps, &r.command, true, nil)
	for size := 0; ; {
		p, err := live.Next()
		if err != nil || p == nil {
			return err
		}
		b, err := readBatch(r.command.Table, p)
		if err != nil {
			return err
		}
		r.found = append(r.found, b)
		size += b.size()
		if size >= replayBytesMax || len(r.found) >= r.countMax {
			r.next = row.Bound{Key: row.Key{Prefix: p.Key().Prefix, Bytes: b.id[:]}, HasKey: true}
			return nil
		}
	}
}

// readBatch decodes a live partition of t, which has the columns of system.batches.
func readBatch(t *schema.Table, p row.Partition) (storedBatch, error) {
	b := storedBatch{id: [16]byte(p.Key().Bytes)}
	un, err := p.Next()
	if un == nil || err != nil {
		return b, err
	}
	for _, cell := range un.Row.Cells {
		switch int(cell.Column) {
		case t.Column("version").Position:
			b.version, _ = types.ReadInt(cell.Value)
		case t.Column("mutations").Position:
			var mutation []byte
			mutation, b.epoch = replica.SplitBatchElement(cell.Value)
			b.parts = append(b.parts, slices.Clone(mutation))
		}
	}
	return b, nil
}

// EachUpdate calls visit for each update that a replay of the batches in ps would write, with the start time of its
// batch. ps reads t, a copy of system.batches from the Unix second now, such as one from a backup.
func EachUpdate(
	ps row.Partitions,
	t *schema.Table,
	now int64,
	visit func(began meta.WriteStart, update []byte) error,
) error {
	live := row.Visible(ps, &row.Command{Table: t, Now: now, Filter: row.Filter{Slices: row.AllRows()}}, true, nil)
	for {
		p, err := live.Next()
		if p == nil || err != nil {
			return err
		}
		b, err := readBatch(t, p)
		for i := 0; i < len(b.parts) && b.version == replica.BatchVersion && err == nil; i++ {
			m := row.ReadMutation(b.parts[i])
			update, _ := m.Next()
			err = visit(b.start(), update)
		}
		if err != nil {
			return err
		}
	}
}

// ReadDone implements replica.ReadOwner.
func (r *batchReader) ReadDone(err error) { r.done <- err }

// replay writes one batch and then removes it from this node's batchlog. It sends the outcome on the channel ends. The
// other node that stores the batch does the same independently.
func (l *Log) replay(s *meta.State, b *storedBatch, ends chan<- error) {
	updates, ok := l.updatesOf(b)
	if !ok {
		ends <- nil
		return
	}
	l.opts.Replayed.Add(1)
	l.cluster.WriteLate(s, updates, b.start(), func(err error) {
		if err != nil {
			ends <- err
			return
		}
		// the caller may be inside WriteDone, which must not start a write
		l.opts.Go(func() { ends <- l.removeBatch(b.id) })
	})
}

// updatesOf returns the updates of a batch. It logs a batch that cannot be decoded, and reports false for it.
func (l *Log) updatesOf(b *storedBatch) (updates [][]byte, ok bool) {
	for _, p := range b.parts {
		m := row.ReadMutation(p)
		update, ok := m.Next()
		if _, _, err := row.PeekUpdate(update); b.version != replica.BatchVersion || !ok || err != nil {
			l.opts.Log.Error("cannot decode a batch in system.batches, skipping it",
				"id", helenus.HostID(b.id).String(), "version", b.version, "error", err)
			return nil, false
		}
		updates = append(updates, update)
	}
	return updates, true
}

// removeBatch removes a batch from this node's batchlog.
func (l *Log) removeBatch(id [16]byte) error {
	s := l.opts.States.State()
	t := s.Schema.Find("system", "batches")
	now := l.opts.Clock.Now()
	micros := l.opts.Clock.Micros()
	mutation := appendBatchRemoval(nil, t, now, micros, id)
	done := make(replica.WriteResult, 1)
	l.opts.Replica.Write(&replica.LocalWrite{Epoch: s.Epoch, Mutation: mutation, Priority: store.Essential,
		Owner: done})
	return <-done
}
