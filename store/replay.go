package store

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"runtime"
	"slices"
	"sync"

	"helenus/internal/checked"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// replay applies the commit log records that are not in SSTables yet, and flushes memtables that grow too large along
// the way. It discards the flushed records from the log only at the end. That is early enough, because compactions have
// not started yet; flushMemtable explains why the order matters.
func (s *Store) replay() error {
	if s.opts.CommitLog.AcceptRollback {
		if err := s.renewStale(); err != nil {
			return err
		}
	}

	started := s.opts.Now()
	r := newReplayer(s)
	stats, err := s.log.Replay(r.replayRecord)
	err = errors.Join(err, r.close(err == nil))
	if err != nil {
		return fmt.Errorf("store: replay: %w", err)
	}

	if s.isLogUnneeded(&stats) {
		stats.Corruptions, stats.Catalog = nil, ""
	}

	// At this point LogCorruptions counts only the updates that were set aside. Their loss is recorded before any
	// record is discarded, because the next start would not find them again.
	if s.stats.LogCorruptions.Load() > 0 {
		s.flusher.flushAtStart = true // so that the next start does not find the same loss
		if err := s.recordLostLog(); err != nil {
			return err
		}
	}

	r.warnOfLogCorruption(&stats)
	for _, t := range s.sortedTables() {
		t.version.Load().active.lower = cmp.Or(t.version.Load().active.lower, s.log.Appended())
		if err := t.manifest.limitFlushed(s.log.Appended()); err != nil {
			return fmt.Errorf("store: replay: %w", err)
		}

		if t.flushedInReplay == (commitlog.Position{}) {
			continue
		}
		if err := t.markFlushed(t.flushedInReplay); err != nil {
			return fmt.Errorf("store: replay: %w", err)
		}
		if err := t.discardFlushedLog(t.flushedInReplay); isStalled(err) {
			t.undiscardedLog.Store(new(t.flushedInReplay))
			s.health.failLog(err)
		} else if err != nil {
			return fmt.Errorf("store: replay: %w", err)
		}
	}

	if stats.Records > 0 {
		s.opts.Log.Info("replayed the commit log", "log_bytes", stats.Read, "records", stats.Records,
			"bytes", stats.Bytes, "covered", stats.Covered,
			"took", s.opts.Now().Sub(started))
	}

	s.measureUnflushable()
	s.memory.wakeFlusher()
	return nil
}

// isLogUnneeded reports whether the store was drained, so that whatever is missing from its log was flushed.
func (s *Store) isLogUnneeded(stats *commitlog.ReplayStats) bool {
	return s.dirs.drained && stats.Records == 0
}

// onLogCorruption records the loss of commit log records. The log reports it only once, so after a start that fails or
// crashes any later, the node would serve as if it had lost nothing.
func (s *Store) onLogCorruption(stats *commitlog.ReplayStats) error {
	if s.isLogUnneeded(stats) || !slices.ContainsFunc(stats.Corruptions, commitlog.Corruption.LosesWrites) {
		return nil
	}
	if s.opts.CommitLog.AcceptRollback {
		s.acceptLostLog()
		return nil
	}
	return s.recordLostLog()
}

// warnOfLogCorruption logs the parts of the commit log that could not be replayed, and schedules a flush of all tables,
// since the rest of the log may be failing, too.
func (r *replayer) warnOfLogCorruption(stats *commitlog.ReplayStats) {
	log := r.store.opts.Log
	if stats.Catalog != "" {
		log.Warn("rebuilt the corrupt commit log catalog from the existing segments; "+
			"no write is lost unless the newest segment is missing, too", "reason", stats.Catalog)
	}
	for _, d := range stats.Corruptions {
		file := cmp.Or(d.File, r.store.opts.LogDir)
		switch {
		case d.Recovered:
			log.Warn("commit log is corrupt, but a second copy is intact; no data is lost", "file", file,
				"segment", d.Segment, "from", d.From, "to", d.To, "reason", d.Reason)
			continue
		case d.Unconfirmed:
			log.Warn("commit log ends in unreadable writes; after a power failure they were never acknowledged, "+
				"otherwise they are lost",
				"file", file, "segment", d.Segment, "from", d.From, "to", d.To, "reason", d.Reason)
		default:
			log.Warn("acknowledged writes are lost: skipped an unreadable part of the commit log; "+
				"a repair restores them from the other replicas, and ctl recover shows what to do without any",
				"file", file, "segment", d.Segment, "from", d.From, "to", d.To, "reason", d.Reason)
			r.store.stats.LogCorruptions.Add(1)
		}
		r.store.flusher.flushAtStart = true
	}
}

// replayer applies the updates in the commit log to the memtables. The order in which updates are applied does not
// matter, because timestamps decide which one wins. They are therefore divided by token among several workers, which
// run while the log is still being read and verified.
type replayer struct {
	store       *Store
	last        *table             // the table of the last update; the next one usually has the same
	lastFlushed commitlog.Position // its manifestFile.Flushed
	at          commitlog.Position // position of the last record
	diskFull    bool               // a flush found no space
	batchMax    int
	workers     []replayWorker
	running     sync.WaitGroup
	busy        sync.WaitGroup // batches that have not been applied yet
	free        checked.Pool   // *replayBatch

	mu  checked.Mutex
	err error // guarded by mu; the first error of any worker
}

// replayWorker applies the updates for a range of keys.
type replayWorker struct {
	batch *replayBatch // being filled
	work  chan *replayBatch
}

// replayBatch is a copy of some updates, needed because the log reuses its buffer.
type replayBatch struct {
	bytes   []byte
	updates []replayUpdate
	reading row.Update
}

type replayUpdate struct {
	table  *table
	prefix uint64
	pos    commitlog.Position
	number int // index of the update within its log record
	from   int // offset in replayBatch.bytes; the update ends where the next begins
}

const (
	// replayBatchBytes is the size of a batch of updates for one worker. A store with little memtable memory uses
	// smaller batches and no extra workers.
	replayBatchBytes = 64 << 10
	// replayWorkersMax limits the number of workers, and with it the memory for batches. A batch can exceed
	// replayBatchBytes by the size of the largest possible record.
	replayWorkersMax = 8
)

func newReplayer(s *Store) *replayer {
	r := &replayer{store: s}
	r.free.New = func() any { return new(replayBatch) }
	r.batchMax = int(min(replayBatchBytes, s.memory.limit/256))
	shared := r.batchMax == replayBatchBytes
	if n := s.opts.replayBatchBytes; n > 0 {
		r.batchMax, shared = n, true
	}
	n := 1
	if shared {
		n = min(runtime.GOMAXPROCS(0), replayWorkersMax)
	}
	r.workers = make([]replayWorker, n)
	for i := range r.workers {
		w := &r.workers[i]
		w.batch = r.free.Get().(*replayBatch)
		if n == 1 {
			break
		}
		w.work = make(chan *replayBatch, 2)
		r.running.Go(func() {
			for b := range w.work {
				r.applyBatch(b)
				r.busy.Done()
			}
		})
	}
	return r
}

// replayRecord distributes the updates of one record to the workers.
func (r *replayer) replayRecord(rec *commitlog.Record) error {
	r.at = rec.Pos
	m := row.ReadMutation(rec.Payload)
	sent := false
	for number := 1; ; number++ {
		update, ok := m.Next()
		if !ok {
			if m.Err() != nil {
				return m.Err()
			}
			break
		}

		w, err := r.addUpdate(rec, number, update)
		if err != nil {
			return err
		}
		if w != nil && len(w.batch.bytes) >= r.batchMax {
			r.sendBatch(w)
			sent = true
		}
	}

	if !sent {
		return nil
	}

	// Flush only between records, so that the SSTable contains either all of a record's updates for its table or none.
	if !r.diskFull && r.store.memory.mustStall() {
		if err := r.waitForWorkers(); err != nil {
			return err
		}
		return r.flush()
	}
	return r.failure()
}

// addUpdate adds an update to the batch of the worker for its key. It returns nil if the
// update is not needed.
func (r *replayer) addUpdate(rec *commitlog.Record, number int, update []byte) (*replayWorker, error) {
	id, key, err := row.PeekUpdate(update)
	if err != nil {
		return nil, r.undecodable(rec.Pos, number, update, err)
	}
	t := r.last
	if t == nil || t.id != id {
		if t = r.store.table(id); t == nil {
			return nil, nil // see discardRetiredLog
		}
		file, _ := t.manifest.current()
		r.last, r.lastFlushed = t, file.Flushed
	}
	if rec.Covered(commitlog.TableID(id)) || rec.Pos.Compare(r.lastFlushed) <= 0 {
		return nil, nil // already in an SSTable
	}
	if g := t.version.Load().active; g.lower == (commitlog.Position{}) {
		g.lower = commitlog.Position{Segment: rec.Pos.Segment, Offset: rec.Pos.Offset - 1}
	}
	prefix := r.store.opts.Partitioner.Prefix(key)
	i, _ := bits.Mul64(prefix, uint64(len(r.workers)))
	w := &r.workers[i]
	b := w.batch
	b.updates = append(b.updates, replayUpdate{t, prefix, rec.Pos, number, len(b.bytes)})
	b.bytes = append(b.bytes, update...)
	return w, nil
}

// sendBatch hands the batch that was being filled for w to that worker.
func (r *replayer) sendBatch(w *replayWorker) {
	if w.work == nil {
		r.applyBatch(w.batch)
	} else {
		r.busy.Add(1)
		w.work <- w.batch
	}
	w.batch = r.free.Get().(*replayBatch)
}

func (r *replayer) applyBatch(b *replayBatch) {
	for i, u := range b.updates {
		to := len(b.bytes)
		if i+1 < len(b.updates) {
			to = b.updates[i+1].from
		}
		update := b.bytes[u.from:to:to]
		err := b.load(u.table, update, u.prefix)
		if err != nil {
			err = r.undecodable(u.pos, u.number, update, err)
		}
		if err != nil {
			r.mu.Lock()
			r.err = cmp.Or(r.err, err)
			r.mu.Unlock()
			break
		}
	}
	b.bytes, b.updates = b.bytes[:0], b.updates[:0]
	r.free.Put(b)
}

// load decodes an update and adds it to the table's active memtable. prefix is the token prefix of its key.
func (b *replayBatch) load(t *table, update []byte, prefix uint64) error {
	if err := b.reading.ResetAt(update, t.def.Load().WithDropped(), prefix); err != nil {
		return err
	}
	if b.reading.IsEmpty() { // see table.applyUpdate
		return nil
	}
	return t.version.Load().active.memtable.Load(&b.reading)
}

func (r *replayer) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// waitForWorkers sends all partly filled batches to their workers and waits until every batch has been applied.
func (r *replayer) waitForWorkers() error {
	for i := range r.workers {
		r.sendBatch(&r.workers[i])
	}
	r.busy.Wait()
	return r.failure()
}

// close applies the remaining batches and stops the workers. If succeeded is set, it then calls finishReplay for each
// table to make the replayed rows readable. That takes extra memory, so close flushes again if the memtables have grown
// past the limit at which writers would block.
func (r *replayer) close(succeeded bool) error {
	err := r.waitForWorkers()
	for i := range r.workers {
		if r.workers[i].work != nil {
			close(r.workers[i].work)
		}
	}
	r.running.Wait()
	if !succeeded || err != nil {
		return err
	}
	for _, t := range r.store.sortedTables() {
		if err := t.finishReplay(); err != nil {
			return err
		}
		if !r.diskFull && r.store.memory.mustStall() {
			if err := r.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// finishReplay makes the replayed rows readable.
func (t *table) finishReplay() error {
	if err := t.version.Load().active.memtable.Settle(t.def.Load().WithDropped()); err != nil {
		return fmt.Errorf("%s: %w", t.def.Load().QualifiedName(), err)
	}
	return nil
}

// undecodable handles an update that has a valid checksum but cannot be decoded, most likely because another release
// wrote it. Startup fails unless Options.SetAside allows moving the update to a file.
func (r *replayer) undecodable(pos commitlog.Position, number int, update []byte, cause error) error {
	where := fmt.Sprintf("update %d of the record at segment %d, offset %d", number, pos.Segment, pos.Offset)
	if id, _, err := row.PeekUpdate(update); err == nil {
		if t := r.store.table(id); t != nil {
			where += " of table " + t.def.Load().QualifiedName()
		}
	}
	if !r.store.opts.SetAside {
		return fmt.Errorf("%s cannot be decoded: %w; set commitlog_replay_errors: set_aside to start without it "+
			"and save it to a file in the commit log directory", where, cause)
	}
	name := fmt.Sprintf("%s/undecodable-%d-%d-%d.mutation", r.store.opts.LogDir, pos.Segment, pos.Offset, number)
	if err := vfs.WriteFile(r.store.opts.FS, name, update); err != nil {
		return fmt.Errorf("%s cannot be decoded (%w) nor set aside: %w", where, cause, err)
	}
	r.store.opts.Log.Error("commit log replay skipped an update that cannot be decoded", "what", where, "error", cause,
		"kept_in", name)
	r.store.stats.LogCorruptions.Add(1)
	return nil
}

// flush frees memtable memory during replay. A full disk is not an error: replay then continues in memory. The rows
// fitted there before the restart, and the node has to start so that it can serve them and an operator can free disk
// space. The same holds for a table that cannot be flushed.
func (r *replayer) flush() error {
	r.store.measureUnflushable() // their memtables keep growing during replay
	err := r.flushLargest()
	r.diskFull = vfs.DiskFull(err) && r.store.Failure() == nil
	if r.diskFull {
		return nil
	}
	return err
}

// flushLargest flushes the largest memtable during replay.
func (r *replayer) flushLargest() error {
	tables, round := r.store.flusher.nextRound()
	if len(round) == 0 {
		return nil
	}
	t := tables[round[0].table]
	if err := t.finishReplay(); err != nil {
		return err
	}
	files, err := t.writeMemtable(t.version.Load().active, commitlog.Position{})
	if isUnflushable(err) {
		t.markUnflushable(fmt.Errorf("store: flush %s: %w", t.def.Load().QualifiedName(), err))
		return nil
	}
	if err != nil {
		return err
	}
	t.flushedInReplay = r.at
	fresh := t.newReplayMemtable()
	t.replaceVersion(func(v *version) *version { return &version{active: fresh, files: slices.Concat(v.files, files)} })
	fresh.unref()
	t.releaseFiles(files)
	return nil
}
