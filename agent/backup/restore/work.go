package restore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/index"
)

// progress is how far this node has come. It is saved in Options.Cursor, and sent to the leader.
type progress struct {
	Mask     mask
	Step     int
	Tasks    int  // how many tasks of the step are durable
	Finished bool // all of them are
	Dirs     int  `cbor:",omitzero"` // the node's data directories; with fewer, it has lost staged data

	// Partitions and ComparedBytes are the results of a drill.
	Partitions, ComparedBytes int64

	// Failure ends the job, and Waiting is an error after which the node tries again. They are not saved.
	Failure, Waiting string
	// Lost is the host of the chain whose missing or corrupt object has caused Failure, if any.
	Lost helenus.HostID `cbor:",omitzero"`
}

var cursorEnvelope = vfs.Envelope{Kind: "restore", Version: 1, MaxBytes: 1 << 20}

// transfersMax is how many objects a node downloads at once, and from how many nodes it streams.
const transfersMax = 8

// worker runs one step on this node. Every step can be repeated: rows that arrive twice merge into one.
type worker struct {
	*Restorer
	job    *run
	state  *meta.State
	step   step
	tables []*schema.Table // all that are being restored
	roles  map[string]roles
	saved  progress
}

// work runs the current step of the running job on this node.
func (r *Restorer) work(ctx context.Context, s *meta.State) error {
	r.forgetKey(s)
	j := running(s)
	if j != nil && j.Keyed && !r.holdsKey(j.ID) {
		_, _ = r.keys(j) // fetch it early, so that the run survives the restart of any node; a step reports a failure
	}
	if j == nil || !slices.Contains(j.Nodes, r.opts.Self) {
		return nil
	}
	r.mu.Lock()
	p := r.progress
	r.mu.Unlock()
	if j.isAt(p.Mask, p.Step) && (p.Finished || p.Failure != "") {
		return nil
	}
	// An abort or a new attempt interrupts the step.
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		_, _ = meta.Await(
			ctx,
			r.opts.Metadata,
			func(s *meta.State) bool { return !load(s, j.kind).isAt(j.Mask, j.Step) },
		)
	})
	w := &worker{Restorer: r, job: j, state: s, step: j.Steps[j.Step], tables: stagedTables(s.Schema.Staged),
		roles: j.rolesIn(s, s.Schema.Staged)}
	err := w.run(ctx)
	if err == nil || ctx.Err() != nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress.Mask = j.Mask
	r.progress.Step = j.Step
	r.progress.Finished = false
	if isFatal(err) {
		var lost lostChainError
		errors.As(err, &lost)
		r.progress.Failure, r.progress.Lost = explain(err), lost.host
		return nil
	}
	r.progress.Waiting = explain(err)
	return err
}

func (w *worker) run(ctx context.Context) (err error) {
	defer w.failOnPanic(&err)
	if err := w.resume(); err != nil || w.saved.Finished {
		return err
	}
	// Compactions would only rewrite copies of rows that are about to be sent away or merged.
	for _, t := range w.tables[min(w.step.From, len(w.tables)):] {
		w.opts.Store.Compactor.SetEnabled(t.ID, false)
	}
	do := map[report.RestorePhase]func(context.Context) error{
		report.RestoreDownload: w.download, report.RestoreCollect: w.collect, report.RestoreMerge: w.merge,
		report.RestoreCopy: w.copy, report.RestoreBuild: w.awaitBuilds, report.RestoreCheck: w.check,
	}[w.step.Phase]
	if do == nil {
		return fmt.Errorf("unknown phase %q; upgrade this node", w.step.Phase)
	}
	if err := do(ctx); err != nil {
		return err
	}
	w.saved.Finished = true
	return w.save()
}

// Recover discards this node's progress if staged data has disappeared while it was down. The other nodes would copy
// the emptied ranges. It must be called before the node applies any metadata.
func (r *Restorer) Recover() error {
	if !r.opts.Store.StagedDirMissing() {
		return nil
	}
	return cursorEnvelope.Write(r.opts.FS, r.opts.Cursor, codec.Append(nil, &progress{}))
}

// resume loads this node's progress in the step.
func (w *worker) resume() error {
	var was progress
	b, err := cursorEnvelope.Read(w.opts.FS, w.opts.Cursor)
	if err == nil {
		_ = codec.Decode(b, &was) // what cannot be decoded counts as no progress
	} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, vfs.ErrCorrupt) {
		return err
	}
	if was.Dirs > w.opts.Store.DataDirCount() {
		was = progress{}
	}
	switch j := w.job; {
	case j.isAt(was.Mask, was.Step):
		w.saved = was
	case j.Step == 0, j.isAt(was.Mask, was.Step+1) && was.Finished, w.step.Phase == report.RestoreBuild:
		w.saved = progress{Mask: j.Mask, Step: j.Step}
	default:
		return fatalError{fmt.Errorf("%s is missing or outdated, or a data directory is gone, so the node may have "+
			"lost restored data too; start the restore again", w.opts.Cursor)}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.progress.Mask != w.saved.Mask || w.progress.Step != w.saved.Step {
		w.progress = w.saved
	}
	if !w.saved.Finished { // a node that waits for the others still counts its bytes
		w.done.Store(0)
	}
	return nil
}

// save stores and publishes w.saved.
func (w *worker) save() error {
	w.saved.Dirs = w.opts.Store.DataDirCount()
	if err := cursorEnvelope.Write(w.opts.FS, w.opts.Cursor, codec.Append(nil, &w.saved)); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.progress = w.saved
	return nil
}

// advanced counts processed bytes. They show that the node is no longer waiting.
func (w *worker) advanced(bytes int64) {
	w.done.Add(bytes)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.progress.Waiting = ""
}

// each calls do for the tables of the step that this node has not finished yet.
func (w *worker) each(do func(*schema.Table) error) error {
	for _, t := range w.tables[w.step.From+w.saved.Tasks : w.step.To] {
		if err := do(t); err != nil {
			return fmt.Errorf("%s %s: %w", w.step.Phase, t.QualifiedName(), err)
		}
		w.saved.Tasks++
		if err := w.save(); err != nil {
			return err
		}
	}
	return nil
}

// merges returns the ranges of a table that this node merges.
func (w *worker) merges(t *schema.Table) []token.Range {
	return w.roles[t.Keyspace].merges[w.opts.Self]
}

// scratch returns a table of scratchKeyspace.
func (w *worker) scratch(name string) *schema.Table {
	return w.state.Schema.Staged[scratchKeyspace].Tables[name]
}

// collect fetches the downloaded copies of the ranges that this node merges.
func (w *worker) collect(ctx context.Context) error {
	if w.step.From == 0 && w.saved.Tasks == 0 {
		if err := w.applyRounds(ctx); err != nil {
			return fmt.Errorf("apply lightweight transactions: %w", err)
		}
	}
	return w.each(func(t *schema.Table) error { return w.fetch(ctx, t, w.fromDownloaders(w.merges(t))) })
}

func (w *worker) fromDownloaders(ranges []token.Range) map[helenus.HostID][]token.Range {
	sources := map[helenus.HostID][]token.Range{}
	for _, n := range w.job.Downloaders {
		if n >= 0 {
			sources[w.job.Nodes[n]] = ranges
		}
	}
	return sources
}

// merge removes the ranges that other nodes have collected, and merges the copies of the remaining ones. Reads would
// merge them too, so that only keeps the next step from multiplying them. A single copy is left as it is.
func (w *worker) merge(ctx context.Context) error {
	return w.each(func(t *schema.Table) error {
		if _, err := w.opts.Store.Cleanup(ctx, t.ID, w.merges(t), nil); err != nil || w.step.Bytes == 0 {
			return err
		}
		defer w.advanced(w.step.Bytes / int64(len(w.job.Nodes)*(w.step.To-w.step.From)))
		return w.opts.Store.Merge(ctx, t.ID)
	})
}

// copy fetches the merged data of the other ranges that this node replicates.
func (w *worker) copy(ctx context.Context) error {
	for _, t := range w.tables[w.step.From:w.step.To] {
		defer w.opts.Store.Compactor.SetEnabled(t.ID, true)
	}
	return w.each(func(t *schema.Table) error { return w.fetch(ctx, t, w.roles[t.Keyspace].copies[w.opts.Self]) })
}

// fetch streams ranges of a table from other nodes.
func (w *worker) fetch(ctx context.Context, t *schema.Table, sources map[helenus.HostID][]token.Range) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(transfersMax)
	for _, n := range w.state.Nodes {
		if ranges := sources[n.HostID]; n.HostID != w.opts.Self && len(ranges) > 0 {
			g.Go(func() error {
				return w.opts.Streams.Fetch(ctx, stream.Copy{From: wire.Target{ID: n.HostID, Addr: n.Broadcast},
					Epoch: w.state.Staging.Epoch, Table: t, Ranges: ranges, Operation: stream.Restore}, nil, w.advanced)
			})
		}
	}
	return g.Wait()
}

// awaitBuilds waits until this node has built the indexes and views of the published tables.
func (w *worker) awaitBuilds(ctx context.Context) error {
	for {
		s := w.opts.Metadata.State()
		indexes := slices.ContainsFunc(w.opts.Store.Indexes(),
			func(x index.Stats) bool { return x.Table.Published && x.Missing > 0 })
		views := slices.ContainsFunc(s.ViewBuilds, func(b meta.ViewBuild) bool {
			v := s.Schema.Table(b.View)
			return v != nil && s.WasPublished(v.View.Base) && s.Builds(b.View, w.opts.Self)
		})
		if !indexes && !views {
			return nil
		}
		if !pause.For(ctx, time.Second/4) {
			return ctx.Err()
		}
	}
}
