package tableops

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/agent/replica"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/transfer"
)

// cleanup removes the partitions that this node no longer replicates.
func (a *Admin) cleanup(ctx context.Context, r report.CleanupRequest, p *job.Progress) error {
	tables, err := a.Tables(r.Of())
	if err != nil {
		return err
	}
	if a.opts.Members.State().Node(a.opts.Members.Self()) == nil {
		return a.opts.Members.ErrNotMember()
	}
	if m := a.opts.Members.State().Movement; m != nil && slices.Contains(m.Waits, a.opts.Members.Self()) {
		return report.Errorf(report.Conflict,
			"cannot run cleanup while this node is receiving data; see ctl movement for the progress")
	}
	sizes := a.beginFiles(tables, p)
	var which func(*schema.Table) bool
	if r.Keyspace != "" {
		which = func(t *schema.Table) bool {
			return slices.ContainsFunc(tables, func(o *schema.Table) bool { return o.ID == t.ID })
		}
	}
	jobs := a.tablesAtOnce(r.Jobs)
	var freed atomic.Int64
	err = a.opts.Mover.Clean(ctx, which, jobs, func(t *schema.Table, kept store.CleanupResult) {
		p.Add(sizes[t.ID])
		freed.Add(kept.Freed)
		if kept != (store.CleanupResult{}) {
			a.opts.Log.Info("cleaned up", "table", t.QualifiedName(), "files_dropped", kept.Dropped,
				"files_rewritten", kept.Rewritten, "bytes_freed", kept.Freed)
		}
	})
	if err == nil {
		p.SetSummary("Freed " + bytesize.Format(max(0, freed.Load())) + ".")
	}
	return report.AsConflict(err)
}

// importFiles imports SSTables from directories on this machine.
func (a *Admin) importFiles(ctx context.Context, r report.ImportRequest, p *job.Progress) error {
	t, err := a.importTable(r.Keyspace, r.Table)
	if err != nil {
		return err
	}
	if r.AnyTokens {
		return report.Errorf(report.Unsupported, "import --no-tokens is not supported: rows of other nodes would "+
			"never reach their replicas; use ctl load")
	}
	if len(r.Directories) == 0 {
		return report.Errorf(report.Invalid, "import requires at least one directory")
	}
	for _, dir := range r.Directories {
		if !filepath.IsAbs(dir) {
			return report.Errorf(report.Invalid, "directory %q must be an absolute path on the node's machine", dir)
		}
	}
	s := a.opts.Members.State()
	o, err := a.importOptions(s, t, s.Epoch, r.BringBackDeleted)
	if err != nil {
		return err
	}
	o.KeepLevel = r.KeepLevel
	o.Copy = r.Copy
	o.NoVerify = r.NoVerify
	o.Rows = r.Rows
	o.Progress = p.Add
	o.Owned = a.importableRanges(s, t)
	p.Begin(a.opts.Store.ImportBytes(r.Directories), "bytes")
	err = a.opts.Store.Import(ctx, t.ID, r.Directories, o)
	var failed *transfer.ImportError
	if errors.As(err, &failed) {
		return report.Errorf(report.Invalid, "%s", failed.Error())
	}
	return err
}

// importableRanges returns transfer.ImportOptions.Owned for a table. A row outside these ranges would be invisible to
// reads and deletions, until a cleanup removes it or a movement brings it back.
func (a *Admin) importableRanges(s *meta.State, t *schema.Table) []token.Range {
	placement := s.Placement(t.Keyspace)
	if placement.Strategy == nil {
		return nil
	}
	if _, local := placement.Strategy.(ring.Local); local {
		return nil
	}
	return append([]token.Range{}, movement.Owned(placement, a.opts.Members.Self())...)
}

// refresh imports the SSTables that were placed in the table's own directory. If that fails, it moves them away,
// because the next start would load them without any check.
func (a *Admin) refresh(ctx context.Context, r report.RefreshRequest) (report.Empty, error) {
	t, err := a.oneTable(r.Keyspace, r.Table)
	if err != nil {
		return report.Empty{}, err
	}
	refusal := a.tryRefresh(ctx, r)
	if refusal == nil {
		return report.Empty{}, nil
	}
	dirs, err := a.opts.Store.SetAsideUnknown(context.WithoutCancel(ctx), t.ID)
	switch {
	case err != nil:
		return report.Empty{}, report.Errorf(report.KindOf(refusal), "%v. Remove the new SSTables from the table's "+
			"directory, or the next start will load them unchecked; moving them failed: %v", refusal, err)
	case len(dirs) > 0:
		return report.Empty{}, report.Errorf(report.KindOf(refusal), "%v. The new SSTables were moved to %s so that "+
			"the next start does not load them; to try again, use ctl import or ctl load from there",
			refusal, strings.Join(dirs, " and "))
	}
	return report.Empty{}, refusal
}

func (a *Admin) tryRefresh(ctx context.Context, r report.RefreshRequest) error {
	t, err := a.importTable(r.Keyspace, r.Table)
	if err != nil {
		return err
	}
	s := a.opts.Members.State()
	o, err := a.importOptions(s, t, s.Epoch, r.BringBackDeleted)
	if err != nil {
		return err
	}
	o.Owned = a.importableRanges(s, t)
	return a.opts.Store.Refresh(ctx, t.ID, o)
}

// importOptions returns the options for an import into t. Unless bringBackDeleted is set, they make the store reject
// old SSTables, because the tombstones that delete their rows may already have been purged.
//
// It returns an error while the table's data is moving. A new replica may already have finished streaming and would
// miss the imported rows, which this node would later clean up. For the same reason, the import fails
// if the replicas change after the epoch planned.
func (a *Admin) importOptions(
	s *meta.State, t *schema.Table, planned meta.Epoch, bringBackDeleted bool,
) (o transfer.ImportOptions, err error) {
	if p := s.Placement(t.Keyspace); p != nil && p.OtherRing() != nil {
		return o, report.Errorf(report.Conflict, "cannot import into table %s while its data moves (since epoch %d), "+
			"because new replicas would miss the rows: "+
			"wait for the movement to finish (ctl movement)", t.QualifiedName(), s.Movement.Began)
	}
	if !bringBackDeleted {
		o.From = func() token.Times { return a.opts.Members.State().ImportableFrom(t) }
	}
	o.Admit = func(ingest func() error) error {
		err := a.opts.Replica.AsWrite(planned, func() error {
			// The table may have got a view meanwhile. If it gets one after this check, the build waits for AsWrite.
			if _, err := a.importTable(t.Keyspace, t.Name); err != nil {
				return err
			}
			return ingest()
		})
		if err != nil && replica.ReasonOf(err) == replica.ReasonStale {
			return errReplicasChanged()
		}
		return err
	}
	return o, nil
}

func errReplicasChanged() error {
	return report.Errorf(report.Conflict, "the replicas changed while the SSTables were being verified: "+
		"retry when no data is moving (ctl movement)")
}

// oneTable returns the table with the given name, or a NotFound error.
func (a *Admin) oneTable(keyspace, table string) (*schema.Table, error) {
	tables, err := a.Tables(report.TablesRequest{Keyspace: keyspace, Tables: []string{table}})
	if err == nil && (keyspace == "" || len(tables) != 1) {
		err = report.Errorf(report.NotFound, "Unknown keyspace/cf pair (%s.%s)", keyspace, table)
	}
	if err != nil {
		return nil, err
	}
	return tables[0], nil
}

// importTable returns the table to import into. It must have no views, unless ctl migrate is loading it, which
// creates them again afterwards.
func (a *Admin) importTable(keyspace, table string) (*schema.Table, error) {
	t, err := a.oneTable(keyspace, table)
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
