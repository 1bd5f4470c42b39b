package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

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
)

// task is the download of one object.
type task struct {
	bytes int64
	run   func(context.Context) error
}

// A node saves its progress after each group of downloads, which has at most this many objects and about this many
// bytes. A restart repeats one group.
const (
	groupTasksMax = 256
	groupBytes    = 1 << 30
)

// download loads this node's chains into its staged tables, whether or not it is a replica of their rows.
func (w *worker) download(ctx context.Context) error {
	var src *source
	before := 0 // the number of tasks of the earlier chains
	for i, host := range w.job.Point.Hosts() {
		if n := w.job.Downloaders[i]; n < 0 || w.job.Nodes[n] != w.opts.Self {
			continue
		}
		var err error
		if src == nil {
			if src, err = w.openSource(ctx, w.job); err != nil {
				return err
			}
		}
		part, err := src.Part(ctx, w.job.Point, host)
		if err == nil {
			before, err = w.downloadChain(ctx, src, w.job.Sample.restrictPart(part), before)
		}
		if err != nil {
			return inChain(host, fmt.Errorf("download the backup of node %s: %w", host, err))
		}
	}
	return nil
}

// downloadChain runs the tasks of a chain, which are numbered from first on, and returns the next number.
func (w *worker) downloadChain(ctx context.Context, src *source, part *chain.Part, first int) (next int, err error) {
	tasks := w.tasksOf(src, part)
	next = first + len(tasks) + 1 // the last task takes the chain's Paxos rounds and applies its logged batches
	for _, t := range tasks[:min(len(tasks), w.saved.Tasks-first)] {
		w.done.Add(t.bytes)
	}
	for w.saved.Tasks < next {
		count := 1
		if left := tasks[w.saved.Tasks-first:]; len(left) > 0 {
			count, err = w.downloadGroup(ctx, left)
		} else if err = w.selectRounds(ctx, part); err == nil {
			err = w.applyBatches(ctx, src, part)
		}
		if err == nil {
			err = w.flush(ctx)
		}
		if err != nil {
			return 0, err
		}
		w.saved.Tasks += count
		if err = w.save(); err != nil {
			return 0, err
		}
	}
	return next, nil
}

// downloadGroup runs the first few tasks, and returns how many.
func (w *worker) downloadGroup(ctx context.Context, tasks []task) (count int, err error) {
	var bytes int64
	for ; count < min(len(tasks), groupTasksMax) && (bytes < groupBytes || count < transfersMax); count++ {
		bytes += tasks[count].bytes
	}
	if err := w.opts.Store.CheckSpaceFor(bytes); err != nil {
		return 0, err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(transfersMax)
	for _, t := range tasks[:count] {
		g.Go(func() (err error) {
			defer assert.Recover(&err) // an object from the bucket must not crash the node
			return w.opts.Scheduler.Do(elastic.Restore, func() error { return t.run(ctx) })
		})
	}
	return count, g.Wait()
}

// flush makes the updates that were loaded into the staged tables durable.
func (w *worker) flush(ctx context.Context) error {
	var ids []schema.TableID
	for _, t := range slices.Concat(w.state.Schema.Staged[scratchKeyspace].SortedTables(), w.tables) {
		ids = append(ids, t.ID)
	}
	return w.opts.Store.FlushTables(ctx, ids)
}

// tasksOf lists the downloads of a chain, in an order that is the same after a restart.
func (w *worker) tasksOf(src *source, part *chain.Part) (tasks []task) {
	tables := map[schema.TableID]*chain.TablePart{}
	rounds, batches := part.Paxos, part.Batches
	rounds.Ranges, batches.Ranges = w.job.Sample.restrict([]token.Range{token.Whole()}), []token.Range{token.Whole()}
	for _, t := range append(slices.Clone(part.Tables), rounds, batches) {
		if !w.restores(t.ID) {
			continue
		}
		tables[t.ID] = &t
		for _, f := range t.Files {
			tasks = append(tasks, task{f.Size,
				func(ctx context.Context) error { return w.loadFile(ctx, src, part, &t, f) }})
		}
	}
	for _, c := range part.Chunks {
		tasks = append(tasks, task{c.Size,
			func(ctx context.Context) error { return w.replay(ctx, src, part, tables, c) }})
	}
	return tasks
}

// restores reports whether the table that has the given ID in the backup is staged.
func (w *worker) restores(id schema.TableID) bool {
	return w.state.Schema.Table(w.job.Mask.apply(id)) != nil
}

// loadFile adds an SSTable of the backup to its staged table.
func (w *worker) loadFile(ctx context.Context, src *source, part *chain.Part, t *chain.TablePart, f chain.File) error {
	object, err := src.OpenFile(ctx, part.Host, f, src.keys)
	if err != nil {
		return err
	}
	defer object.Close()
	err = w.ingest(ctx, w.job.Mask.apply(t.ID), func(in *store.Incoming) error {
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
			// The object's checksum is at its end, and shows whether the object is to blame.
			_, rest := io.Copy(io.Discard, object)
			return cmp.Or(rest, err)
		}
		if err := file.Finish(); err != nil {
			return err
		}
		if id, err := file.ContentID(); err != nil || id != f.ID {
			return errors.Join(fmt.Errorf("%w: it has the content of another SSTable", bucket.ErrCorrupt), err)
		}
		return file.Trim(ctx, t.Ranges)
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
	ctx context.Context, src *source, part *chain.Part, tables map[schema.TableID]*chain.TablePart, c chain.Chunk,
) error {
	var buf []byte
	replayOne := func(at commitlog.Position, mutation []byte) error {
		m := row.ReadMutation(mutation)
		for update, ok := m.Next(); ok; update, ok = m.Next() {
			id, key, err := row.PeekUpdate(update)
			if err != nil {
				return fatalError{err}
			}
			if t := tables[id]; t != nil && at.Compare(t.From) > 0 &&
				contains(t.Ranges, w.state.Partitioner.Token(key)) {
				if buf, err = w.load(buf, id, update); err != nil {
					return err
				}
			}
		}
		if m.Err() != nil {
			return fatalError{m.Err()}
		}
		return nil
	}
	err := src.Replay(ctx, w.job.Point, part.Host, c, src.keys, replayOne)
	if err == nil {
		w.advanced(c.Size)
	}
	return err
}

// load applies an update of a table in the backup to its staged table. It returns buf for reuse.
func (w *worker) load(buf []byte, id schema.TableID, update []byte) ([]byte, error) {
	buf = row.AppendUpdateAs(buf[:0], w.job.Mask.apply(id), update)
	err := w.opts.Store.Load(buf)
	if errors.Is(err, store.ErrInvalidUpdate) {
		err = fatalError{err}
	}
	return buf, err
}

// applyBatches completes the logged batches that a chain's node had stored at the restore point, as it would have done
// itself. Their rows reach the right replicas like all others. Each chain is handled separately, because each knew of
// different truncations.
func (w *worker) applyBatches(ctx context.Context, src *source, part *chain.Part) error {
	batches, at := w.scratch(batchesTable), time.Unix(w.job.Point.Time, 0)
	var buf []byte
	err := w.scan(batches, []token.Range{token.Whole()}, func(ps row.Partitions) error {
		return batchlog.EachUpdate(ps, batches, at.Unix(), func(began meta.WriteStart, update []byte) error {
			id, key, err := row.PeekUpdate(update)
			if err != nil {
				return fatalError{err}
			}
			t, s := src.state.Schema.Table(id), src.state
			if t == nil || !w.restores(id) ||
				s.PurgePolicy(t).Late(s.Partitioner.Token(key), began) == meta.LateRefused ||
				s.PurgePolicy(t).Expired(began, at.UnixMilli()) {
				return ctx.Err()
			}
			buf, err = w.load(buf, id, update)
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

// selectRounds moves the Paxos rounds of a chain from paxosTable to roundsTable, but only those of the tables and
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
			return cmp.Or(w.opts.Store.Load(buf), ctx.Err())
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

// applyRounds completes the lightweight transactions in the ranges that this node merges. A round that was accepted by
// a majority may be in no table yet, but only a partition's newest round counts, so it needs the rounds of all chains.
func (w *worker) applyRounds(ctx context.Context) error {
	var ranges []token.Range
	for _, t := range w.tables {
		ranges = token.Normalize(slices.Concat(ranges, w.merges(t)))
	}
	if len(ranges) == 0 {
		return nil
	}
	rounds := w.scratch(roundsTable)
	if err := w.fetch(ctx, rounds, w.fromDownloaders(ranges)); err != nil {
		return err
	}
	src, err := w.openSource(ctx, w.job)
	if err != nil {
		return err
	}
	var buf []byte
	if err = w.scan(rounds, ranges, func(ps row.Partitions) error {
		return w.opts.Ledger.NewestRounds(ps, src.state, w.job.Point.Time,
			func(id schema.TableID, at token.Token, update []byte) (err error) {
				if t := w.state.Schema.Table(w.job.Mask.apply(id)); t != nil && contains(w.merges(t), at) {
					buf, err = w.load(buf, id, update)
				}
				return cmp.Or(err, ctx.Err())
			})
	}); err != nil {
		return err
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
