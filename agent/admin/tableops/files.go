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
	movement := a.opts.Members.State().Movement
	isReceiving := movement != nil && slices.Contains(movement.Waits, a.opts.Members.Self())
	if isReceiving {
		return report.Errorf(report.Conflict,
			"cannot run cleanup while this node is receiving data; see ctl movement for the progress")
	}

	sizes := a.beginFiles(tables, p)
	var isSelected func(*schema.Table) bool // nil selects all tables
	if r.Keyspace != "" {
		isSelected = func(t *schema.Table) bool {
			return slices.ContainsFunc(tables, func(o *schema.Table) bool { return o.ID == t.ID })
		}
	}

	jobs := a.tablesAtOnce(r.Jobs)
	var freed atomic.Int64
	err = a.opts.Mover.Clean(ctx, isSelected, jobs, func(t *schema.Table, result store.CleanupResult) {
		p.Add(sizes[t.ID])
		freed.Add(result.Freed)
		if result != (store.CleanupResult{}) {
			a.opts.Log.Info("cleaned up", "table", t.QualifiedName(), "files_dropped", result.Dropped,
				"files_rewritten", result.Rewritten, "bytes_freed", result.Freed)
		}
	})
	if err == nil {
		p.SetSummary("Freed " + bytesize.Format(max(0, freed.Load())) + ".")
	}
	return report.AsConflict(err)
}
