package compact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Outside describes the table's data outside a compaction. Before the compaction purges a tombstone, it checks that the
// tombstone cannot shadow any of this data.
//
// MemtableMin returns the lowest timestamp that the memtables hold for a key, or math.MaxInt64 if they do not have the
// key. Tables are all live SSTables, and may include the job's inputs. Tables must be at least as recent as the
// memtables, or data that was flushed in between would be in neither.
//
// The zero Outside means that the data is unknown, and allows no purging.
type Outside struct {
	MemtableMin func(row.Key) int64
	Tables      *sstable.Runs
}

func (o *Outside) isKnown() bool { return o.MemtableMin != nil && o.Tables != nil }

// Job is a Task with everything needed to run it.
type Job struct {
	FS          vfs.FS
	Dir         string // directory for the outputs
	Table       *schema.Table
	Partitioner token.Partitioner
	// Inputs are merged, and Expired are only removed. The caller must hold references to both.
	Inputs, Expired []*sstable.Table
	// Outside calls the given function with the table's current memtables and SSTables. The function must not retain
	// them, since a compaction can run for hours and would keep them from being freed.
	Outside  func(look func(Outside))
	Now      int64 // Unix seconds
	GCBefore token.Times
	// PurgeKeys lists partition keys to which GCBefore does not apply.
	PurgeKeys [][]byte
	// MemtableMinTimestamp is copied from the State for which the task was picked. The check of purged tombstones looks
	// in the memtables only if the inputs have data that is as new.
	MemtableMinTimestamp int64
	// Refusals counts the purges that this check refuses. It may be nil.
	Refusals *assert.Refusals
	// Garbage says what to remove because Others shadow it. The caller must hold references to Others.
	Garbage Garbage
	Others  *sstable.Runs
	// Keep, if set, selects the rows that are written. The others vanish without tombstones.
	Keep KeepRow
	// RowHorizon, if set, says which rows are obsolete.
	RowHorizon RowHorizon
	// OnlyRepaired disables purging unless all inputs are repaired.
	OnlyRepaired bool
	NewID        func() sstable.ID
	// MaxBytes is the on-disk size at which a new output is started, at the next partition boundary. If it is 0,
	// outputs are split only when the writer is full.
	MaxBytes int64
	Borders  []uint64                       // see Task
	Level    int32                          // level of the outputs
	LevelOf  func(writtenBytes int64) int32 // see Task
	Decide   func() error                   // commits the transaction, after Open; see sstable.Txn.CommitBy. It may be nil.
	TxnID    [16]byte                       // a version 1 UUID
	HostID   [16]byte
	// Workers returns how many of the shards between Borders may be written at once; nil means 1. It is asked again
	// before each shard. Scheduler, if set, runs each.
	Workers   func() int
	Scheduler *elastic.Scheduler
	// Open, if set, is called with the outputs before the replacement is committed. An error aborts the
	// compaction, so the inputs are never released in favour of an output that cannot be read.
	Open func(outputs []sstable.Descriptor) error
	// PieceBytes is the row.Filter.PieceBytes with which the inputs are read. Zero means row.PieceBytes.
	PieceBytes int
	// Limits, ColumnIndexBytes and Appended are passed to sstable.WriterOptions.
	Limits           sstable.Limits
	ColumnIndexBytes int
	Appended         func(sstable.WrittenPartition)
	// Throttle, if set, is called with the number of bytes written since the last call. It may block.
	Throttle func(ctx context.Context, bytes int64) error
	// Progress, if set, is called periodically with the input bytes processed so far.
	// Like the other callbacks except Open, it must be safe for concurrent use if there are several workers.
	Progress func(done, total int64)

	read, written atomic.Int64 // by all workers: uncompressed bytes of inputs, and stored bytes of finished outputs
}

// Result is a committed compaction. The old files remain until Retire has been called and all references to the inputs
// are released.
type Result struct {
	New []sstable.Descriptor // in key order; empty if everything was purged
	job *Job
	txn *sstable.Txn
}

// Retire marks the inputs obsolete, so that each is deleted once it is unreferenced. The caller must take the
// inputs out of service before calling Retire, and release its references afterwards.
func (r *Result) Retire() *sstable.Removal { return r.txn.Retire(r.job.old()) }

func (j *Job) old() []*sstable.Table {
	tables := append([]*sstable.Table(nil), j.Inputs...)
	return append(tables, j.Expired...)
}

// Run merges the inputs into new SSTables and commits the replacement. On error, including cancellation, the inputs are
// left unchanged.
func Run(ctx context.Context, j *Job) (*Result, error) {
	return j.replace(sstable.OpCompaction, func(txn *sstable.Txn) ([]sstable.Descriptor, error) {
		if len(j.Inputs) == 0 {
			return nil, nil // the job only drops expired SSTables
		}
		return j.writeShards(ctx, txn)
	})
}

// writeShards merges the inputs, and writes each shard between Borders to its own SSTables.
func (j *Job) writeShards(ctx context.Context, txn *sstable.Txn) ([]sstable.Descriptor, error) {
	shards := spanOfAll(j.Inputs).cut(j.Borders)
	if len(shards) == 1 {
		open := row.Bound{Open: true}
		return j.write(j.writerOptions(ctx, txn), j.merged(ctx, open, open, math.MaxInt64))
	}

	outputs := make([][]sstable.Descriptor, len(shards))
	g, ctx := errgroup.WithContext(ctx)
	running := 0
	ended := make(chan struct{}, len(shards))
	o := j.writerOptions(ctx, txn)
	hasFreeWorker := func() bool { return j.Workers != nil && running < j.Workers() }
	for i, s := range shards {
		for running > 0 && (len(ended) > 0 || !hasFreeWorker()) {
			<-ended
			running--
		}

		// The remaining shards are not written, so this must be an error even if all started ones have succeeded.
		if err := ctx.Err(); err != nil {
			return nil, cmp.Or(g.Wait(), err)
		}

		running++
		g.Go(func() (err error) {
			defer func() { ended <- struct{}{} }()
			outputs[i], err = j.writeShard(ctx, o, s)
			return err
		})
	}

	err := g.Wait()
	return slices.Concat(outputs...), err
}

// spanOfAll returns the smallest span that has some SSTables, of which there must be at least one.
func spanOfAll(tables []*sstable.Table) span {
	all := spanOf(tables[0])
	for _, t := range tables {
		all = span{min(all.first, spanOf(t).first), max(all.last, spanOf(t).last)}
	}
	return all
}

func (j *Job) writeShard(ctx context.Context, o sstable.WriterOptions, s span) ([]sstable.Descriptor, error) {
	var keys, dataBytes float64
	for _, t := range j.Inputs {
		n := float64(t.EstimateKeys(s.tokens()))
		keys, dataBytes = keys+n, dataBytes+n*float64(t.DataBytes())/float64(max(1, t.Keys()))
	}
	o.Keys = min(o.Keys, int64(keysMargin*keys)+1)
	// A bound without a key comes before all keys with its prefix, whatever the partitioner.
	start := row.Bound{Key: row.Key{Prefix: s.first}, Inclusive: true}
	end := row.Bound{Key: row.Key{Prefix: s.last + 1}, Open: s.last == math.MaxUint64}
	return j.write(o, j.merged(ctx, start, end, int64(dataBytes)))
}

// keysMargin is the factor by which an output's bloom filter is sized above the estimate of its keys.
const keysMargin = 1.2

// replace replaces the job's old SSTables with the outputs of write, in one transaction.
func (j *Job) replace(op sstable.Operation, write func(*sstable.Txn) ([]sstable.Descriptor, error)) (*Result, error) {
	others := slices.DeleteFunc(sstable.Dirs(j.old()), func(dir string) bool { return dir == j.Dir })
	txn, err := sstable.Begin(j.FS, j.Dir, op, j.TxnID, others...)
	if err != nil {
		return nil, fmt.Errorf("compact: %w", err)
	}
	r := &Result{job: j, txn: txn}
	r.New, err = write(txn)
	if err == nil && j.Open != nil {
		err = j.Open(r.New)
	}
	if err != nil {
		if abortErr := txn.Abort(); abortErr != nil {
			err = fmt.Errorf("%w; then %w", err, abortErr)
		}
		return nil, fmt.Errorf("compact: %w", err)
	}
	var gone []sstable.Descriptor
	for _, t := range j.old() {
		gone = append(gone, t.Descriptor())
	}
	// One commit adds the outputs and removes all old SSTables. If a crash could remove only some of them, a row could
	// survive in one while the SSTable with its purged tombstone is gone.
	if err := txn.CommitBy(j.Decide, gone...); err != nil {
		return nil, fmt.Errorf("compact: %w", err)
	}
	return r, nil
}

// write writes ps to one or more SSTables, split at MaxBytes, and closes ps.
func (j *Job) write(o sstable.WriterOptions, ps row.Partitions) (out []sstable.Descriptor, err error) {
	var w *sstable.Writer
	defer func() {
		if w != nil {
			w.Abort()
		}
		err = errors.Join(err, ps.Close())
	}()

	var keysLeft int64
	for _, t := range j.Inputs {
		keysLeft += t.Keys()
	}
	end := func() error {
		j.written.Add(w.StoredBytes())
		keysLeft -= w.Partitions()
		o.Keys = min(o.Keys, keysLeft)
		m, err := w.Finish()
		w = nil
		if m != nil {
			out = append(out, o.Descriptor)
		}
		return err
	}

	add := func(p row.Partition) (err error) {
		if w == nil {
			o.Descriptor.ID = j.NewID()
			if j.LevelOf != nil {
				o.Level = j.LevelOf(j.written.Load())
			}
			if w, err = sstable.NewWriter(o); err != nil {
				return errors.Join(err, p.Close())
			}
		}

		if err := errors.Join(w.Append(p), p.Close()); err != nil {
			return err
		}
		if w.Full() || (j.MaxBytes > 0 && w.StoredBytes() >= j.MaxBytes) {
			return end()
		}
		return nil
	}

	j.Scheduler.Repeat(elastic.Compaction, func() bool {
		var p row.Partition
		switch p, err = ps.Next(); {
		case err != nil:
		case p != nil:
			err = add(p)
		case w != nil:
			err = end()
		}
		return p != nil && err == nil
	})
	return out, err
}

func (j *Job) writerOptions(ctx context.Context, txn *sstable.Txn) sstable.WriterOptions {
	o := sstable.WriterOptions{
		FS:               j.FS,
		Dir:              j.Dir,
		Table:            j.Table,
		Partitioner:      j.Partitioner,
		HostID:           j.HostID,
		ColumnIndexBytes: j.ColumnIndexBytes,
		Txn:              txn,
		Level:            j.Level,
		Appended:         j.Appended,
		Limits:           j.Limits,
	}
	o.Inherit(j.Inputs)

	var bytes int64
	o.RepairedAt = math.MaxInt64
	for _, t := range j.Inputs {
		m := t.Meta()
		bytes += t.Bytes()
		// The outputs count as repaired only if all inputs do. Otherwise only_purge_repaired_tombstones would let the
		// next compaction purge unrepaired tombstones.
		o.RepairedAt = min(o.RepairedAt, t.RepairedAt())
		if m.HostID == j.HostID {
			o.Intervals = append(o.Intervals, m.Intervals...)
		}
	}
	o.Intervals = mergeIntervals(o.Intervals)

	// Size each output's bloom filter for its share of the keys.
	if j.MaxBytes > 0 && bytes > j.MaxBytes {
		o.Keys = min(o.Keys, int64(keysMargin*float64(o.Keys)*float64(j.MaxBytes)/float64(bytes))+1)
	}
	if j.Throttle != nil {
		o.Wrote = func(n int64) error { return j.Throttle(ctx, n) }
	}
	return o
}

// mergeIntervals sorts intervals and merges those that overlap or touch.
func mergeIntervals(in []sstable.Interval) (out []sstable.Interval) {
	sort.Slice(in, func(i, k int) bool { return in[i].Start.Less(in[k].Start) })
	for _, x := range in {
		if n := len(out); n > 0 && !out[n-1].End.Less(x.Start) {
			if out[n-1].End.Less(x.End) {
				out[n-1].End = x.End
			}
			continue
		}
		out = append(out, x)
	}
	return out
}

// merged returns the merged and purged contents of the inputs between two bounds. Its progress counts up to dataBytes.
func (j *Job) merged(ctx context.Context, start, end row.Bound, dataBytes int64) row.Partitions {
	sources := sstable.NewRuns(j.Inputs).
		Range(start, end, j.allRows(), sstable.ReadOptions{Sequential: true, Table: j.Table})
	p := &progress{job: j, left: dataBytes, seeks: !start.Open}
	for _, t := range j.Inputs {
		p.total += t.DataBytes()
	}
	for _, source := range sources {
		if at, ok := source.(positioned); ok {
			p.at = append(p.at, at)
		}
	}

	ps := row.MergePartitions(j.Partitioner.CompareTie, false, sources...)
	if j.Garbage != KeepGarbage {
		// A whole SSTable may be garbage, so check for cancellation before the empty partitions are skipped.
		ps = j.withoutGarbage(&cancellable{Partitions: ps, ctx: ctx, progress: p})
	}

	keep := j.rowFilter(j.maxPurgeable())
	if keep != nil {
		ps = &keptRows{&cancellable{Partitions: ps, ctx: ctx, progress: p}, keptPartition{keep: keep}}
	}

	// Purging comes after the merge, in which each tombstone removes what it shadows in the other inputs. Purging an
	// input on its own would let that data into the outputs.
	if j.mayPurge() {
		ps = j.purgeChecked(ps, &row.Purger{Table: j.Table, Now: j.Now, GCBefore: j.GCBefore,
			MaxPurgeable: j.maxPurgeable(), Forced: j.PurgeKeys})
	} else if j.Garbage != KeepGarbage || keep != nil {
		ps = row.PurgePartitions(ps, &row.Purger{Table: j.Table}) // only skips the empty partitions
	}
	return &cancellable{Partitions: ps, ctx: ctx, progress: p}
}

func (j *Job) allRows() *row.Filter {
	return &row.Filter{Slices: row.AllRows(), PieceBytes: cmp.Or(j.PieceBytes, row.PieceBytes)}
}

func (j *Job) mayPurge() bool {
	for _, t := range j.Inputs {
		if t.PendingRepair() != ([16]byte{}) || (j.OnlyRepaired && t.RepairedAt() == 0) {
			return false
		}
	}
	return true
}

// maxPurgeable returns the function for row.Purger.MaxPurgeable. For a key, it gives the lowest timestamp that the key
// may have in data outside the compaction; only older tombstones may be purged. It looks at the table's current
// SSTables for each key, because new ones appear while the compaction runs.
func (j *Job) maxPurgeable() func(row.Key) int64 {
	// Only the job's own SSTables are ignored, because they are removed in the same commit. The inputs of other
	// compactions still count: their rows may be written out again, and would reappear without the tombstone.
	taking := make(map[*sstable.Table]bool)
	for _, t := range j.old() {
		taking[t] = true
	}
	var tables []*sstable.Table
	return func(k row.Key) int64 {
		limit := int64(math.MinInt64)
		j.Outside(func(out Outside) {
			if !out.isKnown() {
				return
			}
			limit = out.MemtableMin(k)
			tables = out.Tables.At(tables[:0], k)
			for _, t := range tables {
				if m := t.Meta(); !taking[t] && m.MinTimestamp < limit && t.MayContain(k) {
					limit = m.MinTimestamp
				}
			}
			clear(tables) // do not retain the version's SSTables
		})
		return limit
	}
}

type positioned interface{ Position() int64 }

type progress struct {
	job   *Job
	at    []positioned
	total int64 // of the whole job
	last  int64 // the sum of the positions at the last report
	left  int64 // how much more this shard may add to the job's progress
	seeks bool  // the first report follows a seek, whose distance is not progress
}

// progressSteps is about how often a job of small partitions reports its progress.
const progressSteps = 10_000

// report passes on the bytes that have been read since the last report, unless they are fewer than stepBytes.
func (p *progress) report(stepBytes int64) {
	if p.job.Progress == nil {
		return
	}
	var now int64
	for _, a := range p.at {
		now += a.Position()
	}
	if p.seeks {
		p.last, p.seeks = now, false
	}
	if stepBytes > 0 && now-p.last < stepBytes {
		return
	}
	read := min(now-p.last, p.left)
	p.last, p.left = now, p.left-read
	p.job.Progress(min(p.job.read.Add(read), p.total), p.total)
}

// cancellable stops iterating when the context is done, even within a partition.
type cancellable struct {
	row.Partitions
	ctx      context.Context
	progress *progress
	one      cancellablePartition
}

const rowsPerCancelCheck = 256

// Next implements row.Partitions.
func (c *cancellable) Next() (row.Partition, error) {
	if err := c.ctx.Err(); err != nil {
		return nil, err
	}
	p, err := c.Partitions.Next()
	if p == nil || err != nil {
		c.progress.report(0)
		return nil, err
	}
	c.progress.report(c.progress.total / progressSteps)
	c.one = cancellablePartition{Partition: p, parent: c}
	return &c.one, nil
}

type cancellablePartition struct {
	row.Partition
	parent *cancellable
	rows   int
}

// Next implements row.Partition.
func (p *cancellablePartition) Next() (*row.Unfiltered, error) {
	p.rows++
	if p.rows%rowsPerCancelCheck == 0 {
		if err := p.parent.ctx.Err(); err != nil {
			return nil, err
		}
		p.parent.progress.report(0)
	}
	return p.Partition.Next()
}
