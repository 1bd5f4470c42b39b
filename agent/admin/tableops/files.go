package tableops

import (
	"context"
	"slices"
	"sync/atomic"

	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/store"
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
