package load

import (
	"context"
	"slices"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// This file serves ctl migrate, which loads some tables into staged copies while clients still write to the live ones,
// and then replaces the live ones. See ctl/migrate/doc.go.

// stageJob is the kind of job that owns the copies. ctl drives it, so its record is empty.
const stageJob = "migrate"

// loadTable returns the table to load into: the live one, or its staged copy.
func (loader *Loader) loadTable(keyspace, table string, staged bool) (*schema.Table, error) {
	live, err := loader.importTable(keyspace, table)
	if err != nil || !staged {
		return live, err
	}
	if t := stagedCopy(loader.opts.Members.State(), live); t != nil {
		return t, nil
	}
	return nil, errNotStaged(live)
}

func errNotStaged(live *schema.Table) error {
	return report.Errorf(report.Conflict, "table %s has no staged copy, or its definition or replicas have changed "+
		"since the copy was created: run ctl migrate load again", live.QualifiedName())
}

// stagedCopy returns the staged copy of a table, or nil if there is none that could replace it.
func stagedCopy(s *meta.State, live *schema.Table) *schema.Table {
	ks := s.Schema.Staged[live.Keyspace]
	if !s.StagedInPlace() || s.Staging.Job != stageJob || ks == nil || ks.Tables[live.Name] == nil {
		return nil
	}
	t, want := ks.Tables[live.Name], *live
	want.SetID(t.ID)
	want.TruncatedFrom = t.TruncatedFrom
	// The statement has only the names of user-defined types, and ALTER TYPE does not change a staged table.
	sameType := func(a, b *schema.Column) bool { return a.Type.Equal(b.Type) }
	if want.CreateStatement(true) != t.CreateStatement(true) ||
		!slices.EqualFunc(live.AllColumns(), t.AllColumns(), sameType) {
		return nil
	}
	return t
}

func (loader *Loader) stage(ctx context.Context, r report.LoadStageRequest) (report.Empty, error) {
	if err := loader.opts.Replica.Confirm(ctx, loader.opts.Members.State().Epoch); err != nil {
		return report.Empty{}, err
	}
	changes, err := loader.stageChanges(loader.opts.Members.State(), r)
	for i := 0; i < len(changes) && err == nil; i++ {
		if _, err = loader.opts.Metadata.Commit(ctx, changes[i]); err != nil {
			err = report.Errorf(report.Conflict, "cannot %s the staged tables: %v", r.Action, err)
		}
	}
	if err != nil {
		return report.Empty{}, err
	}
	// Every action waits, because a run of ctl that finds its copies published does not publish them again. Nor
	// does it name them, but it needs all nodes up anyway.
	if err := loader.opts.Metadata.AwaitReplaced(ctx, func(string) bool { return true }); err != nil {
		return report.Empty{}, report.Errorf(report.Conflict, "%v. Keep the writers of that table paused, and run the "+
			"command again", err)
	}
	return report.Empty{}, nil
}

// stageChanges returns the metadata changes that carry out a request.
func (loader *Loader) stageChanges(s *meta.State, r report.LoadStageRequest) (out []meta.Change, err error) {
	job := meta.SetJob{Job: meta.Job{Kind: stageJob}}
	if old := s.Job(stageJob); old != nil {
		job.Was = old.Changed
	}

	staged := 0
	for _, ks := range s.Schema.Staged {
		if s.Staging.Job == stageJob {
			staged += len(ks.Tables)
		}
	}

	live, copies := make([]*schema.Table, len(r.Tables)), make([]*schema.Table, len(r.Tables))
	for i, name := range r.Tables {
		live[i], err = loader.importTable(name.Keyspace, name.Table)
		if err != nil {
			return nil, err
		}
		copies[i] = stagedCopy(s, live[i])
		if copies[i] == nil && r.Action != report.StageCreate {
			return nil, errNotStaged(live[i])
		}
	}

	now := loader.opts.Now().UnixMilli()
	switch r.Action {
	case report.StageCreate:
		if staged != len(live) || slices.Contains(copies, nil) {
			keyspaces := withIDs(s, live, func(int) (id schema.TableID) {
				loader.opts.Rand(id[:])
				return id
			})
			out = append(out, meta.Stage{Job: job, Keyspaces: keyspaces, Planned: s.Epoch})
		}
	case report.StageTruncate:
		for _, t := range copies {
			out = append(out, meta.Truncate{Table: t.FirstID(), Millis: now})
		}
	case report.StagePublish:
		for i, t := range copies {
			if staged != len(copies) || tableVersion(s, t) != r.Tables[i].Version {
				return nil, errNotStaged(live[i])
			}
		}
		keyspaces := withIDs(s, live, func(i int) schema.TableID { return copies[i].ID })
		out = append(out, meta.Publish{Job: job, Keyspaces: keyspaces, Millis: now})
	default:
		return nil, report.Errorf(report.Invalid, "unknown action %q; use create, truncate or publish", r.Action)
	}
	return out, nil
}

// withIDs returns the keyspaces of some tables. They contain only those tables, with other IDs.
func withIDs(s *meta.State, tables []*schema.Table, id func(i int) schema.TableID) (out []*schema.Keyspace) {
	for i, live := range tables {
		at := slices.IndexFunc(out, func(ks *schema.Keyspace) bool { return ks.Name == live.Keyspace })
		if at < 0 {
			ks := *s.Schema.Keyspaces[live.Keyspace]
			ks.Tables = map[string]*schema.Table{}
			at = len(out)
			out = append(out, &ks)
		}
		t := *live
		t.SetID(id(i))
		out[at].Tables[t.Name] = t.Finish()
	}
	return out
}
