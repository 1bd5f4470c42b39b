package load

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/vfs"
	"helenus/store/transfer"
)

// This file serves ctl import and ctl refresh, which load SSTables from this node's own disk.

// importFiles imports SSTables from directories on this machine.
func (a *Loader) importFiles(ctx context.Context, r report.ImportRequest, p *job.Progress) error {
	t, err := a.importTable(r.Keyspace, r.Table)
	if err != nil {
		return err
	}
	if len(r.Directories) == 0 {
		return report.Errorf(report.Invalid, "import requires at least one directory")
	}
	for _, dir := range r.Directories {
		if !filepath.IsAbs(dir) {
			return report.Errorf(report.Invalid, "directory %q must be an absolute path on the node's machine", dir)
		}
	}
	o := transfer.ImportOptions{KeepLevel: r.KeepLevel, Copy: r.Copy, NoVerify: r.NoVerify, Rows: r.Rows,
		Progress: p.Add}
	p.Begin(a.opts.Store.ImportBytes(r.Directories), "bytes")
	return a.loadLocalFiles(ctx, t, a.localLoad(t, r.BringBackDeleted), o, func(o transfer.ImportOptions) error {
		err := a.opts.Store.Import(ctx, t.ID, r.Directories, o)
		if failed, ok := errors.AsType[*helenus.Error](err); ok {
			return report.Errorf(report.Invalid, "%s", failed.Message)
		}
		return err
	})
}

// loadLocalFiles runs an import or a refresh as a load. stage must call the store with the options that it is given.
func (a *Loader) loadLocalFiles(
	ctx context.Context, t *schema.Table, x *load, o transfer.ImportOptions,
	stage func(transfer.ImportOptions) error,
) error {
	// Fail before reading any SSTable, if possible.
	if _, err := a.loadTarget(ctx, x.loadSpec, 0); err != nil {
		return err
	}
	o.Admit = func(staged *transfer.Staging, ingest func() error) error { return a.add(ctx, x, staged, ingest) }
	err := stage(o)
	_, isRunning := a.opts.Members.State().PurgePolicy(t).RunningLoad(x.name)
	switch {
	case !isRunning && !x.began:
		return err // nothing was added
	case err == nil:
		return a.endLoad(ctx, t, x.name)
	}
	// The load stays unfinished, because the rest may have rows that the imported tombstones delete.
	return fmt.Errorf("%w. The load holds back purging until an import or refresh succeeds on this node, or "+
		"you run %s", err, EndCommand(t))
}

// refresh serves ctl refresh.
func (a *Loader) refresh(ctx context.Context, r report.RefreshRequest) (report.Empty, error) {
	t, err := a.opts.Tables.Table(r.Keyspace, r.Table)
	if err != nil {
		return report.Empty{}, err
	}
	if err := a.refreshing.LockContext(ctx); err != nil {
		return report.Empty{}, err
	}
	defer a.refreshing.Unlock()
	return report.Empty{}, a.refreshLocked(ctx, t, r.BringBackDeleted)
}

// loadRestores refreshes the tables that were restored while this node was stopped. It fails if one must be tried again.
func (a *Loader) loadRestores(ctx context.Context, _ *meta.State) error {
	if err := a.refreshing.LockContext(ctx); err != nil {
		return err
	}
	defer a.refreshing.Unlock()
	var errs []error
	for _, t := range a.opts.Store.Restores() {
		switch err := a.refreshLocked(ctx, t, false); {
		case err == nil:
			a.opts.Log.Info("loaded restored SSTables", "table", t.QualifiedName())
		case a.opts.Store.IsRestoring(t.ID):
			errs = append(errs, fmt.Errorf("load the restored SSTables of %s: %w", t.QualifiedName(), err))
		default:
			a.opts.Log.Error("cannot load restored SSTables; run ctl recover", "table", t.QualifiedName(), "error", err)
		}
	}
	return errors.Join(errs...)
}

// refreshLocked imports the SSTables that were placed in the table's own directory, and so ends an offline restore. If
// they are refused, it moves them away, because a later refresh or start could load them with others.
func (a *Loader) refreshLocked(ctx context.Context, t *schema.Table, bringBackDeleted bool) error {
	x := a.localLoad(t, bringBackDeleted)
	x.isRestore = a.opts.Store.IsRestoring(t.ID)
	refusal := a.loadLocalFiles(ctx, t, x, transfer.ImportOptions{},
		func(o transfer.ImportOptions) error { return a.opts.Store.Refresh(ctx, t.ID, o) })
	if x.isRestore {
		if refusal != nil && (ctx.Err() != nil || !x.isFinal(refusal)) {
			return refusal
		}
		// This precedes the move. After a crash, the node would otherwise load the SSTables that were not moved yet.
		if err := a.opts.Store.EndRestore(ctx, t.ID, refusal == nil); err != nil {
			return errors.Join(refusal, err)
		}
	}
	if refusal == nil {
		return nil
	}
	dirs, err := a.opts.Store.SetAsideUnknown(context.WithoutCancel(ctx), t.ID)
	switch {
	case err != nil:
		return report.Errorf(report.KindOf(refusal), "%v. Remove the new SSTables from the table's directory; moving "+
			"them failed: %v", refusal, err)
	case len(dirs) > 0:
		return report.Errorf(report.KindOf(refusal), "%v. The new SSTables were moved to %s so that the next start "+
			"does not load them; to try again, use ctl import or ctl load from there",
			refusal, strings.Join(dirs, " and "))
	}
	return refusal
}

// isFinal reports whether an error of the load is about its SSTables, and not about the state of the node or the
// cluster, so that no retry would help. The store's checks of the SSTables precede the record of the load, and their
// errors have no kind.
func (x *load) isFinal(err error) bool {
	kind := report.KindOf(err)
	return kind == report.Invalid || (kind == report.Internal && !x.began && !vfs.ResourceExhausted(err))
}

// importTable returns the table to import into. It must have no views, unless ctl migrate is loading it, which
// creates them again afterwards.
func (a *Loader) importTable(keyspace, table string) (*schema.Table, error) {
	t, err := a.opts.Tables.Table(keyspace, table)
	if err != nil {
		return nil, err
	}
	loading := t.Options.GCMode() == schema.GCLoading
	if views := a.opts.Members.State().Schema.ViewsOf(t); len(views) > 0 && !loading {
		return nil, report.Errorf(report.Invalid,
			"table %s has the materialized view %s, which an import would not update: drop "+
				"its views, import the SSTables, and create the views again",
			t.QualifiedName(), views[0].Name)
	}
	return t, nil
}
