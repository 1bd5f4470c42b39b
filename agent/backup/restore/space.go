package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/pause"
	"helenus/internal/vfs"
	"helenus/store"
)

// This file keeps a restore within a node's disk. The commit log archive has every version of a row, so it can be much
// larger than the free space although the restored table fits. A node on which it does not fit compacts its staged
// tables like live ones, except that they have no purgeable tombstones.

const (
	// These bound how many bytes of updates are loaded between two checks of the free space.
	spaceCheckBytesMin = 32 << 10
	spaceCheckBytesMax = 4 << 20
	// spacePerLoadedByte is the most space that a loaded byte takes, including what it adds to a small node's headroom.
	spacePerLoadedByte = 4
	// headroomPerClientShare is the headroom per byte that a restore leaves to clients outside of it.
	headroomPerClientShare = 4
	// spaceWaitMax is how long a task waits for space before it fails. It holds a connection or SSTables meanwhile.
	spaceWaitMax      = time.Minute
	spacePollInterval = time.Second / 4
)

// neededBytes returns how much of a node's space outside its present headroom a run needs. It assumes that the node has
// the settings of this one, and as much data.
func (r *Restorer) neededBytes(e estimate, host helenus.HostID) int64 {
	dataBytes := r.opts.Store.LoadBytes()
	headroom := r.opts.Store.HeadroomFor(dataBytes + e.kept[host]).Bytes()
	growth := headroom - r.opts.Store.HeadroomFor(dataBytes).Bytes()
	return e.disk(host) + growth + headroom/headroomPerClientShare
}

// compactUnlessFits starts to compact the staged tables unless so many more bytes fit on the disk.
func (w *worker) compactUnlessFits(bytes int64) {
	if w.opts.Store.CheckSpaceFor(bytes) != nil {
		w.startCompacting()
	}
}

// startCompacting enables compactions for the rest of the attempt.
func (w *worker) startCompacting() {
	// A drill hashes its rows twice, and a compaction in between could turn expired values into tombstones.
	if w.job.Sample != nil || w.isCompacting() {
		return
	}

	w.compacting.Store(&w.job.Mask)
	w.enableCompactions(true)
	w.opts.Log.Info("compacting the restored tables early, to fit them on the disk", "id", w.job.ID)
}

func (w *worker) isCompacting() bool {
	m := w.compacting.Load()
	return m != nil && *m == w.job.Mask
}

func (w *worker) enableCompactions(on bool) {
	for _, t := range w.tables {
		w.opts.Store.Compactor.SetEnabled(t.ID, on)
	}
}

// compactIfStreamWaits starts to compact as soon as a stream waits for disk space. It returns when ctx is done.
func (w *worker) compactIfStreamWaits(ctx context.Context) {
	for pause.For(ctx, time.Second) {
		if w.opts.Streams.Waiting() != nil {
			w.startCompacting()
		}
	}
}

// put applies an update to a staged table, once the disk has space for it. The plan knows neither how much the log
// takes in SSTables nor how much the chains differ, and a full disk would stop the writes to the live tables.
func (w *worker) put(ctx context.Context, update []byte) error {
	size := int64(len(update))
	w.loaded.Add(size)
	if w.allowance.Add(-size) < 0 {
		// The lock is held until the update is loaded. Concurrent updates would otherwise count on the same space.
		if err := w.renewing.LockContext(ctx); err != nil {
			return err
		}
		defer w.renewing.Unlock()

		if err := w.renewAllowance(ctx, size); err != nil {
			return err
		}
	}
	return w.retryWhileFull(ctx, func() error { return w.opts.Store.Load(update) })
}

// renewAllowance waits until an update of some size fits, and decides how much put may load after it.
func (w *worker) renewAllowance(ctx context.Context, size int64) error {
	_, headroom, err := w.opts.Store.Space()
	if err != nil {
		return err
	}

	// Rows are loaded faster than they are compacted. If the restore stopped only at the headroom, the writes of
	// clients would be refused for as long as it runs. An empty cluster needs that space for the restore instead,
	// and a small restore must not wait for much more space than it takes.
	forClients := min(headroom/headroomPerClientShare, w.liveBytes, spacePerLoadedByte*w.loaded.Load())
	allowance := min(max(headroom/64, spaceCheckBytesMin), spaceCheckBytesMax)
	if err := w.awaitSpace(ctx, spacePerLoadedByte*(size+allowance)+forClients); err != nil {
		return err
	}
	w.allowance.Store(allowance)
	return nil
}

// measureLiveTables returns the size of the clients' SSTables on this node.
func (w *worker) measureLiveTables() (bytes int64) {
	for _, t := range chain.Tables(w.state) {
		bytes += w.opts.Store.Garbage(t.ID).Bytes
	}
	return bytes
}

// awaitSpace waits until some bytes fit on the disk.
func (w *worker) awaitSpace(ctx context.Context, bytes int64) error {
	return w.retryWhileFull(ctx, func() error { return w.opts.Store.CheckSpaceFor(bytes) })
}

// retryWhileFull repeats try until compactions or an operator have freed the space for it. A task that failed at once
// would load its first rows again, and those could take the space as fast as compactions free it.
func (w *worker) retryWhileFull(ctx context.Context, try func() error) error {
	if err := try(); !lacksSpace(err) {
		return err
	}

	// Only a flush shows how much space the loaded rows take, and which older rows they have made garbage.
	w.startCompacting()
	if err := w.flush(ctx); err != nil {
		return err
	}

	for began := time.Now(); ; {
		err := try()
		if !lacksSpace(err) || time.Since(began) > spaceWaitMax {
			return err
		}

		w.showWaiting(err)
		if !pause.For(ctx, spacePollInterval) {
			return ctx.Err()
		}
	}
}

func lacksSpace(err error) bool {
	_, isShort := errors.AsType[*store.NoSpaceError](err)
	return isShort || vfs.DiskFull(err)
}

// showWaiting reports a lack of space in the status, until the node advances.
func (w *worker) showWaiting(err error) {
	text := err.Error()
	isStaged := func(c store.CompactionInfo) bool { return c.Table.Staged }
	if slices.ContainsFunc(w.opts.Store.Compactor.Running(), isStaged) {
		text = "compactions are freeing disk space"
	}

	w.setWaiting(text)
}
