package tableops

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"helenus/agent/job"
	"helenus/agent/query/system"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/fold"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/index"
)

// rebuildIndex rebuilds some secondary indexes of a table.
func (a *Admin) rebuildIndex(ctx context.Context, r report.IndexesRequest, p *job.Progress) error {
	t, err := a.Table(r.Keyspace, r.Table)
	if err != nil {
		return err
	}
	for _, name := range r.Indexes {
		if !slices.ContainsFunc(t.Indexes, func(x schema.Index) bool { return x.Name == name }) {
			return report.Errorf(report.NotFound, "Unknown index %s of table %s", name, t.QualifiedName())
		}
	}
	total := int64(0)
	for _, f := range a.opts.Store.TableStats() {
		if f.Table.ID == t.ID {
			total = f.FileBytes * int64(len(r.Indexes))
		}
	}
	p.Begin(total, "bytes")
	return job.Tables{Metadata: a.opts.Metadata}.One(ctx, t.ID, func() error {
		return a.opts.Store.RebuildIndexes(ctx, t.ID, r.Indexes, p.Add)
	})
}

// ListIndexBuild lists an index build as a job, although the store runs the build itself. The store calls done as it
// makes progress, and calls end once when the build has ended.
func ListIndexBuild(jobs *job.Runner, t *schema.Table, total int64) (done func(bytes int64), end func(error)) {
	// The build does not wait for the job to start, because the writes for which the job waits may depend on the build.
	var progress atomic.Pointer[job.Progress]
	var built atomic.Int64
	ended := make(chan error, 1)
	_, _ = jobs.Start(report.IndexBuildJob, t.QualifiedName(), func(ctx context.Context, p *job.Progress) error {
		p.Begin(total, "bytes")
		progress.Store(p)
		p.Set(built.Load())
		select {
		case err := <-ended:
			p.Set(built.Load())
			return err
		case <-ctx.Done(): // cancelling the job does not stop the build
			return ctx.Err()
		}
	}) // a build that cannot be listed runs all the same
	done = func(bytes int64) {
		sum := built.Add(bytes)
		if p := progress.Load(); p != nil {
			p.Set(sum)
		}
	}
	return done, func(err error) { ended <- err }
}

// indexTables returns the system tables that describe indexes.
func (a *Admin) indexTables() map[string]func() []system.Record {
	return map[string]func() []system.Record{
		"system.IndexInfo":                        a.builtIndexes,
		"system_views.sai_column_indexes":         a.attachedIndexes,
		"system_views.sai_sstable_indexes":        a.indexedFiles,
		"system_views.sai_sstable_index_segments": a.indexSegments,
	}
}

// builtIndexes renders system.IndexInfo. As in Cassandra, the column table_name holds the keyspace.
func (a *Admin) builtIndexes() (out []system.Record) {
	for _, x := range a.opts.Store.Indexes() {
		if x.Missing == 0 {
			out = append(out, system.Record{"table_name": x.Table.Keyspace, "index_name": x.Index.Name})
		}
	}
	return out
}

func (a *Admin) eachAttached(visit func(x *index.Stats, r system.Record)) {
	for _, x := range a.opts.Store.Indexes() {
		if x.Index.IsAttached() {
			visit(&x, system.Record{
				"keyspace_name": x.Table.Keyspace,
				"index_name":    x.Index.Name,
				"table_name":    x.Table.Name,
				"column_name":   x.Index.Column,
			})
		}
	}
}

func (a *Admin) attachedIndexes() (out []system.Record) {
	a.eachAttached(func(x *index.Stats, r system.Record) {
		col := x.Table.Column(x.Index.Column)
		isText := col.Type.Kind == types.Text || col.Type.Kind == types.ASCII
		r["is_queryable"] = true
		r["is_building"] = x.Missing > 0
		r["is_string"] = isText
		r["analyzer"] = "NoOpAnalyzer{}"
		if rules := x.Index.Folds(); rules != 0 {
			r["analyzer"] = fmt.Sprintf("NonTokenizingAnalyzer{caseSensitive=%t, normalized=%t, ascii=%t}",
				rules&fold.Case == 0, rules&fold.Form != 0, rules&fold.Accent != 0)
		}
		out = append(out, r)
	})
	return out
}

// eachFile calls visit for each SSTable of each storage-attached index.
func (a *Admin) eachFile(visit func(f *index.FileStats, r system.Record)) {
	by := a.opts.Members.State().Partitioner
	a.eachAttached(func(x *index.Stats, about system.Record) {
		for i := range x.Files {
			f, r := &x.Files[i], system.Record{}
			for name, v := range about {
				r[name] = v
			}
			r["sstable_name"], r["cell_count"] = f.Name, f.Rows
			r["start_token"], r["end_token"] = by.Format(by.Token(f.First.Bytes)), by.Format(by.Token(f.Last.Bytes))
			visit(f, r)
		}
	})
}

func (a *Admin) indexedFiles() (out []system.Record) {
	a.eachFile(func(f *index.FileStats, r system.Record) {
		r["format_version"], r["per_column_disk_size"] = f.Version, f.EntryBytes
		out = append(out, r)
	})
	return out
}

func (a *Admin) indexSegments() (out []system.Record) {
	a.eachFile(func(_ *index.FileStats, r system.Record) {
		r["segment_row_id_offset"] = int64(0) // part of the key; each SSTable is shown as one segment
		out = append(out, r)
	})
	return out
}
