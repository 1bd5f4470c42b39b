package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/agent/coord/batchlog"
	"helenus/internal/assert"
	"helenus/internal/bucket"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/transfer"
)

// task is the download of one object.
type task struct {
	host    helenus.HostID // of its chain
	bytes   int64
	space   space
	durable bool // its result needs no flush
	run     func(context.Context) error
}

// A node flushes and saves its progress after each group of downloads, which has at most this many objects and about
// this many bytes. A restart repeats the chunks of one group.
const (
	groupTasksMax = 256
	groupBytes    = 1 << 30
)

// download loads the SSTables of this node's ranges, and everything else of the chains that it is the reader of. The
// tasks are numbered in an order that is the same after a restart.
func (w *worker) download(ctx context.Context) error {
	tasks, err := w.tableTasks(ctx)
	if err != nil {
		return err
	}
	if err := w.downloadAll(ctx, tasks, 0); err != nil {
		return err
	}
	next := len(tasks)
	for c := range w.job.Point.Chains {
		if w.job.reader(c) != w.opts.Self {
			continue
		}
		part, err := w.part(ctx, c)
		if err != nil {
			return err
		}
		if next, err = w.readChain(ctx, w.job.Sample.restrictPart(part), next); err != nil {
			return err
		}
	}
	return nil
}

// partCache keeps the parts of an attempt while its download is retried, because each takes a listing of its chain.
type partCache struct {
	mask    mask
	byChain map[int]*chain.Part
}

// cacheParts reads the parts of the given chains into the cache, unless they are already there.
func (w *worker) cacheParts(ctx context.Context, chains []int) error {
	if w.parts.byChain == nil {
		w.parts = partCache{w.job.Mask, map[int]*chain.Part{}}
	}
	missing := slices.DeleteFunc(chains, func(c int) bool { return w.parts.byChain[c] != nil })
	for some := range slices.Chunk(missing, transfersMax) {
		parts, err := w.src.readParts(ctx, w.job.Point, some)
		if err != nil {
			return err
		}
		for i, c := range some {
			if w.job.reader(c) != w.opts.Self {
				parts[i].Chunks = nil // most of its memory
			}
			w.parts.byChain[c] = parts[i]
		}
	}
	return nil
}

// part returns the part of a chain. It has Chunks only if this node is the chain's reader.
func (w *worker) part(ctx context.Context, c int) (*chain.Part, error) {
	err := w.cacheParts(ctx, []int{c})
	return w.parts.byChain[c], err
}

// tableTasks lists the SSTables that this node downloads for its own ranges.
func (w *worker) tableTasks(ctx context.Context) (tasks []task, _ error) {
	taken := map[int]bool{}
	for _, t := range w.tables {
		for _, p := range w.pieces(t) {
			for _, c := range p.takenBy(w.opts.Self) {
				taken[c] = true
			}
		}
	}
	if err := w.cacheParts(ctx, slices.Sorted(maps.Keys(taken))); err != nil {
		return nil, err
	}

	for _, t := range w.tables {
		var partErr error
		tablePart := func(c int) *chain.TablePart {
			var part *chain.Part
			if partErr == nil {
				part, partErr = w.part(ctx, c)
			}
			if partErr != nil {
				return nil
			}
			return tableOf(part, w.job.Mask.apply(t.ID))
		}
		portions := portionsOf(w.pieces(t), w.opts.Self, tablePart)
		if partErr != nil {
			return nil, partErr
		}
		for _, x := range portions {
			tasks = append(tasks, w.fileTasks(w.job.Point.Chains[x.chain].Host, x)...)
		}
	}

	slices.SortStableFunc(tasks, func(a, b task) int { return downloadOrder(a.space, b.space) })
	return tasks, nil
}

// fileTasks lists the downloads of a portion's SSTables.
func (w *worker) fileTasks(host helenus.HostID, x portion) (tasks []task) {
	for _, f := range filesIn(x.table, x.ranges) {
		tasks = append(tasks, task{host: host, bytes: f.Size, space: x.space(w.state.Partitioner, f), durable: true,
			run: func(ctx context.Context) error { return w.loadFile(ctx, host, x, f) }})
	}
	return tasks
}

// readChain loads the commit log archive, the Paxos rounds and the logged batches of a chain, whether or not this node
// is a replica of their rows. Its tasks are numbered from first on, and it returns the next number.
func (w *worker) readChain(ctx context.Context, part *chain.Part, first int) (next int, _ error) {
	tasks := w.readerTasks(part)

	// Compactions are cheaper while the disk has space, so do not wait until it is full.
	var remaining int64
	for _, t := range tasks[min(w.saved.Tasks-first, len(tasks)):] {
		remaining += t.space.kept
	}
	w.compactUnlessFits(remaining)

	if err := w.downloadAll(ctx, tasks, first); err != nil {
		return 0, err
	}
	next = first + len(tasks) + 1 // the last task takes the chain's Paxos rounds and applies its logged batches
	if w.saved.Tasks >= next {
		return next, nil
	}
	if err := w.selectRounds(ctx, part); err != nil {
		return 0, err
	}
	if err := w.applyBatches(ctx); err != nil {
		return 0, err
	}
	w.saved.Tasks = next
	return next, w.save()
}

// readerTasks lists the downloads of a chain's reader.
func (w *worker) readerTasks(part *chain.Part) (tasks []task) {
	rounds, batches := part.Paxos, part.Batches
	rounds.Ranges = w.job.Sample.restrict([]token.Range{token.Whole()})
	batches.Ranges = []token.Range{token.Whole()}
	for _, t := range []*chain.TablePart{&rounds, &batches} {
		if w.restores(t.ID) {
			tasks = append(tasks, w.fileTasks(part.Host, portion{table: t, ranges: t.Ranges})...)
		}
	}
	tables := map[schema.TableID]*chain.TablePart{}
	for _, t := range append(slices.Clone(part.Tables), rounds, batches) {
		if w.restores(t.ID) {
			tables[t.ID] = &t
		}
	}
	for _, c := range part.Chunks {
		tasks = append(tasks, task{host: part.Host, bytes: c.Size, space: space{kept: c.Size},
			run: func(ctx context.Context) error { return w.replay(ctx, part, tables, c) }})
	}
	return tasks
}

// downloadAll runs each of the tasks whose result is not durable yet. tasks[0] has the number first.
func (w *worker) downloadAll(ctx context.Context, tasks []task, first int) error {
	for i, t := range tasks {
		if first+i < w.saved.Tasks || slices.Contains(w.saved.Ahead, first+i) {
			w.done.Add(t.bytes)
		}
	}
	for w.saved.Tasks < first+len(tasks) {
		// What has arrived counts even if the group has failed. Each retry would otherwise store it again.
		failure := w.downloadGroup(ctx, tasks[w.saved.Tasks-first:])
		if err := errors.Join(failure, w.saveGroup(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// saveGroup makes the tasks that have succeeded durable, and records them.
func (w *worker) saveGroup(ctx context.Context) error {
	if len(w.unflushed) > 0 {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	durable := slices.Concat(w.saved.Ahead, w.unflushed)
	w.unflushed = nil
	for slices.Contains(durable, w.saved.Tasks) {
		w.saved.Tasks++
	}
	w.saved.Ahead = slices.DeleteFunc(durable, func(n int) bool { return n < w.saved.Tasks })
	return w.save()
}

// downloadGroup runs the first few of the remaining tasks. The group gets smaller as the disk fills up.
func (w *worker) downloadGroup(ctx context.Context, tasks []task) error {
	var pending []int
	var needed int64
	for i, t := range tasks[:min(len(tasks), groupTasksMax)] {
		if slices.Contains(w.saved.Ahead, w.saved.Tasks+i) {
			continue
		}
		isLarge := needed >= groupBytes && len(pending) >= transfersMax
		fills := len(pending) > 0 && w.opts.Store.CheckSpaceFor(needed+t.space.peak()) != nil
		if isLarge || fills {
			break
		}
		pending = append(pending, i)
		needed += t.space.peak()
	}

	if err := w.awaitSpace(ctx, needed); err != nil {
		return err
	}

	// A failure does not interrupt the running tasks, because the rows of half a chunk would be loaded again.
	var failed atomic.Bool
	var g errgroup.Group
	g.SetLimit(transfersMax)
	first := w.saved.Tasks
	for _, i := range pending {
		g.Go(func() error {
			if failed.Load() {
				return nil
			}
			err := w.runTask(ctx, tasks[i], first+i)
			if err != nil {
				failed.Store(true)
			}
			return err
		})
	}
	return g.Wait()
}

func (w *worker) runTask(ctx context.Context, t task, number int) (err error) {
	defer assert.Recover(&err) // an object from the bucket must not crash the node
	if err := w.opts.Scheduler.Do(elastic.Restore, func() error { return t.run(ctx) }); err != nil {
		return inChain(t.host, fmt.Errorf("download the backup of node %s: %w", t.host, err))
	}
	w.saving.Lock()
	defer w.saving.Unlock()
	if !t.durable {
		w.unflushed = append(w.unflushed, number)
		return nil
	}
	w.saved.Ahead = append(w.saved.Ahead, number)
	return w.save()
}

// flush makes the updates that were loaded into the staged tables durable.
func (w *worker) flush(ctx context.Context) error {
	var ids []schema.TableID
	for _, t := range slices.Concat(w.state.Schema.Staged[scratchKeyspace].SortedTables(), w.tables) {
		ids = append(ids, t.ID)
	}
	return w.opts.Store.FlushTables(ctx, ids)
}

// restores reports whether the table that has the given ID in the backup is staged.
func (w *worker) restores(id schema.TableID) bool {
	return w.state.Schema.Table(w.job.Mask.apply(id)) != nil
}

// loadFile adds the rows of a portion that are in one of its SSTables to its staged table.
func (w *worker) loadFile(ctx context.Context, host helenus.HostID, x portion, f chain.File) error {
	object, err := w.src.OpenFile(ctx, host, f, w.src.keys)
	if err != nil {
		return err
	}
	defer object.Close()

	err = w.ingest(ctx, w.job.Mask.apply(x.table.ID), func(in *store.Incoming) error {
		file, err := in.File(nil)
		if err != nil {
			return err
		}

		wrote := func(bytes int64) {
			w.advanced(bytes)
			_ = w.opts.Scheduler.PaceDisk(ctx, elastic.Restore, bytes) // the download ends with ctx too
		}
		if _, err := io.Copy(countingWriter{file, wrote}, object); err != nil {
			file.Abort()
			if vfs.DiskFull(err) {
				return err
			}
			// Read the rest of the object, because the checksum at its end shows whether the object itself is corrupt.
			_, rest := io.Copy(io.Discard, object)
			return cmp.Or(rest, err)
		}

		if err := file.Finish(); transfer.IsCorrupt(err) {
			// Finish checks the bytes as they were received, so the SSTable was already corrupt when the chain's node
			// uploaded it.
			return fmt.Errorf("%w: %w", bucket.ErrCorrupt, err)
		} else if err != nil {
			return err
		}

		if id, err := file.ContentID(); err != nil || id != f.ID {
			return errors.Join(fmt.Errorf("%w: it has the content of another SSTable", bucket.ErrCorrupt), err)
		}
		return file.Trim(ctx, f.Restrict(x.ranges))
	})

	if err != nil {
		return fmt.Errorf("SSTable %s: %w", f.ID, err)
	}
	return nil
}

type countingWriter struct {
	io.Writer
	wrote func(bytes int64)
}

func (c countingWriter) Write(b []byte) (int, error) {
	n, err := c.Writer.Write(b)
	c.wrote(int64(n))
	return n, err
}

// ingest adds the SSTables that fill receives to a staged table.
func (w *worker) ingest(ctx context.Context, id schema.TableID, fill func(*store.Incoming) error) error {
	in, err := w.opts.Store.NewIncoming(id, nil)
	if err != nil {
		return err
	}
	if err = fill(in); err == nil {
		err = w.opts.Store.Ingest(ctx, in)
	}
	return errors.Join(err, in.Discard())
}

// replay loads the updates in one chunk of the commit log archive. The order of chunks does not matter.
func (w *worker) replay(
	ctx context.Context, part *chain.Part, tables map[schema.TableID]*chain.TablePart, c chain.Chunk,
) error {
	var buf []byte
	replayOne := func(at commitlog.Position, mutation []byte) error {
		return eachUpdate(mutation, func(update []byte) error {
			id, key, err := row.PeekUpdate(update)
			if err != nil {
				return fatalError{err}
			}
			t := tables[id]
			if t == nil {
				return nil
			}
			if tok := w.state.Partitioner.Token(key); contains(t.Ranges, tok) && t.Replays(at, tok) {
				buf, err = w.load(ctx, buf, id, update)
			}
			return err
		})
	}
	err := w.src.Replay(ctx, w.job.Point, part.Host, c, w.src.keys, replayOne)
	if err == nil {
		w.advanced(c.Size)
	}
	return err
}

// eachUpdate calls visit for the updates of a mutation, until it returns an error.
func eachUpdate(mutation []byte, visit func(update []byte) error) error {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		if err := visit(update); err != nil {
			return err
		}
	}
	if m.Err() != nil {
		return fatalError{m.Err()}
	}
	return nil
}

// load applies an update of a table in the backup to its staged table. It returns buf for reuse.
func (w *worker) load(ctx context.Context, buf []byte, id schema.TableID, update []byte) ([]byte, error) {
	buf = row.AppendUpdateAs(buf[:0], w.job.Mask.apply(id), update)
	err := w.put(ctx, buf)
	if errors.Is(err, store.ErrInvalidUpdate) {
		err = fatalError{err}
	}
	return buf, err
}

// applyBatches completes the logged batches that a chain's node had stored at the restore point, as it would have done
// itself. Their rows reach the right replicas like all others. Each chain is handled separately, because each knew of
// different truncations.
func (w *worker) applyBatches(ctx context.Context) error {
	batches := w.scratch(batchesTable)
	at := time.Unix(w.job.Point.Time, 0)
	var buf []byte
	err := w.scan(batches, []token.Range{token.Whole()}, func(ps row.Partitions) error {
		return batchlog.EachUpdate(ps, batches, at.Unix(), func(began meta.WriteStart, update []byte) error {
			id, key, err := row.PeekUpdate(update)
			if err != nil {
				return fatalError{err}
			}
			t := w.src.state.Schema.Table(id)
			s := w.src.state
			if t == nil || !w.restores(id) ||
				s.PurgePolicy(t).Late(s.Partitioner.Token(key), began) == meta.LateRefused ||
				s.PurgePolicy(t).Expired(began, at.UnixMilli()) {
				return ctx.Err()
			}
			buf, err = w.load(ctx, buf, id, update)
			return err
		})
	})
	if err == nil {
		err = w.flush(ctx)
	}
	if err != nil {
		return fmt.Errorf("apply logged batches: %w", err)
	}
	return w.opts.Store.Truncate(ctx, batches.ID)
}

// selectRounds moves the Paxos rounds of a chain from paxosTable to roundsTable, but only the rounds of the tables and
// ranges whose rows the chain contributes. A round that is marked as applied there is thus in the restored rows, unless
// it has been deleted since.
func (w *worker) selectRounds(ctx context.Context, part *chain.Part) error {
	all, selected := w.scratch(paxosTable), w.scratch(roundsTable)
	contributed := map[schema.TableID][]token.Range{}
	for _, t := range part.Tables {
		contributed[t.ID] = t.Ranges
	}
	var buf []byte
	err := w.scan(all, []token.Range{token.Whole()}, func(ps row.Partitions) error {
		return w.opts.Ledger.SelectRounds(ps, all, func(id schema.TableID, key []byte) bool {
			return contains(contributed[id], w.state.Partitioner.Token(key))
		}, func(update []byte) error {
			buf = row.AppendUpdateAs(buf[:0], selected.ID, update)
			return cmp.Or(w.put(ctx, buf), ctx.Err())
		})
	})
	if err == nil {
		err = w.flush(ctx)
	}
	if err != nil {
		return fmt.Errorf("select Paxos rounds: %w", err)
	}
	return w.opts.Store.Truncate(ctx, all.ID)
}

// applyRounds completes the lightweight transactions in the ranges of which this node is the first replica. A round
// that was accepted by a majority may not have been applied to any table yet. Only a partition's newest round counts,
// so applyRounds needs the rounds of all chains.
func (w *worker) applyRounds(ctx context.Context) error {
	byTable := map[schema.TableID][]token.Range{} // by the IDs in the backup
	var ranges []token.Range
	for _, t := range w.tables {
		first := rangesOf(slices.DeleteFunc(slices.Clone(w.pieces(t)),
			func(p *piece) bool { return p.replicas[0] != w.opts.Self }))
		byTable[w.job.Mask.apply(t.ID)] = first
		ranges = token.Normalize(slices.Concat(ranges, first))
	}
	if len(ranges) == 0 {
		return nil
	}

	sources := map[helenus.HostID][]token.Range{}
	for _, reader := range w.job.allReaders() {
		sources[reader] = ranges
	}
	rounds := w.scratch(roundsTable)
	if err := w.fetch(ctx, rounds, sources); err != nil {
		return fmt.Errorf("collect Paxos rounds: %w", err)
	}

	var buf []byte
	if err := w.scan(rounds, ranges, func(ps row.Partitions) error {
		return w.opts.Ledger.NewestRounds(ps, w.src.state, w.job.Point.Time,
			func(id schema.TableID, at token.Token, update []byte) (err error) {
				if contains(byTable[id], at) {
					buf, err = w.load(ctx, buf, id, update)
				}
				return cmp.Or(err, ctx.Err())
			})
	}); err != nil {
		return fmt.Errorf("apply lightweight transactions: %w", err)
	}

	return w.flush(ctx)
}

// scan passes the partitions of a staged system table in some ranges to read.
func (w *worker) scan(t *schema.Table, ranges []token.Range, read func(row.Partitions) error) error {
	ps, err := w.opts.Store.ReadRanges(t, ranges, nil, w.job.Point.Time)
	if err != nil {
		return err
	}
	return errors.Join(read(ps.Whole()), ps.Close())
}
