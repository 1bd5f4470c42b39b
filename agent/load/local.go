package load

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/store/transfer"
)

// This file serves ctl import and ctl refresh, which load SSTables from this node's own disk.

// importFiles imports SSTables from directories on this machine.
func (loader *Loader) importFiles(ctx context.Context, r report.ImportRequest, p *job.Progress) error {
	t, err := loader.importTable(r.Keyspace, r.Table)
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
	p.Begin(loader.opts.Store.ImportBytes(r.Directories), "bytes")
	return loader.loadLocalFiles(
		ctx,
		t,
		loader.localLoad(t, r.BringBackDeleted),
		o,
		func(o transfer.ImportOptions) error {
			err := loader.opts.Store.Import(ctx, t.ID, r.Directories, o)
			if failed, ok := errors.AsType[*helenus.Error](err); ok {
				return report.Errorf(report.Invalid, "%s", failed.Message)
			}
			return err
		},
	)
}

// loadLocalFiles runs an import or a refresh as a load. stage must call the store with the options that it is given.
func (loader *Loader) loadLocalFiles(
	ctx context.Context, t *schema.Table, x *load, o transfer.ImportOptions,
	stage func(transfer.ImportOptions) error,
) error {
	// Fail before reading any SSTable, if possible.
	if _, err := loader.loadTarget(ctx, x.loadSpec, 0); err != nil {
		return err
	}
	o.Admit = func(staged *transfer.Staging, ingest func() error) error { return loader.add(ctx, x, staged, ingest) }
	err := stage(o)
	_, isRunning := loader.opts.Members.State().PurgePolicy(t).RunningLoad(x.name)
	switch {
	case !isRunning && !x.began:
		return err // nothing was added
	case err == nil:
		return loader.endLoad(ctx, t, x.name)
	}
	// The load stays unfinished, because the rest may have rows that the imported tombstones delete.
	return fmt.Errorf("%w. The load holds back purging until an import or refresh succeeds on this node, or "+
		"you run %s", err, EndCommand(t))
}

// refresh serves ctl refresh.
func (loader *Loader) refresh(ctx context.Context, r report.RefreshRequest) (report.Empty, error) {
	t, err := loader.opts.Tables.Table(r.Keyspace, r.Table)
	if err != nil {
		return report.Empty{}, err
	}
	if err := loader.refreshing.LockContext(ctx); err != nil {
		return report.Empty{}, err
	}
	defer loader.refreshing.Unlock()
	return report.Empty{}, loader.loadLocalFiles(
		ctx,
		t,
		loader.localLoad(t, r.BringBackDeleted),
		transfer.ImportOptions{},
		func(o transfer.ImportOptions) error { return loader.opts.Store.Refresh(ctx, t.ID, o) },
	)
}

// importTable returns the table to import into. It must have no views, unless ctl migrate is loading it, which
// creates them again afterwards.
func (loader *Loader) importTable(keyspace, table string) (*schema.Table, error) {
	t, err := loader.opts.Tables.Table(keyspace, table)
	if err != nil {
		return nil, err
	}
	loading := t.Options.GCMode() == schema.GCLoading
	if views := loader.opts.Members.State().Schema.ViewsOf(t); len(views) > 0 && !loading {
		return nil, report.Errorf(report.Invalid,
			"table %s has the materialized view %s, which an import would not update: drop "+
				"its views, import the SSTables, and create the views again",
			t.QualifiedName(), views[0].Name)
	}
	return t, nil
}
