package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// lead advances the running job by at most one step. It runs on the metadata leader.
func (r *Restorer) lead(ctx context.Context, s *meta.State) error {
	j := running(s)
	if j == nil {
		r.setLeading(nil)
		return nil
	}
	err := r.advance(ctx, s, j)
	if lost := (lostChainError{}); errors.As(err, &lost) && j.kind == restoreKind { // a drill must report it
		err = r.dropChain(ctx, j, lost)
	}
	if isFatal(err) && ctx.Err() == nil {
		err = r.finish(ctx, j, report.Failed, explain(err))
	}
	if errors.Is(err, errSuperseded) {
		err = nil
	}
	r.setLeading(err)
	if errors.Is(err, errMovement) {
		return nil // it can take hours, and is no failure
	}
	return err
}

func (r *Restorer) setLeading(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leading = ""
	if err != nil {
		r.leading = explain(err)
	}
}

func (r *Restorer) advance(ctx context.Context, s *meta.State, j *run) (err error) {
	defer r.failOnPanic(&err)
	if j.kind == drillKind {
		if state, why := r.drillMustEnd(s, j); state != "" {
			return r.finish(ctx, j, state, why)
		}
	}

	switch phase := j.phase(); {
	case phase == report.RestorePrepare:
		return r.stage(ctx, s, j)
	case phase != report.RestoreBuild && !s.StagedInPlace():
		r.opts.Log.Warn("the replicas have changed; the restore starts again", "id", j.ID)
		return r.update(ctx, j, r.discard, func(c *cursor) { c.attempt, c.Step = attempt{}, 0 })
	}

	finished, results := true, report.Drill{}
	for _, x := range r.poll(s, r.workers(s, j), pollRequest{}) {
		current := x.err == nil && j.isAt(x.Mask, x.Step)
		if current && x.Failure != "" {
			err := fatalError{fmt.Errorf("node %s: %s", x.address, x.Failure)}
			if x.Lost != (helenus.HostID{}) {
				return lostChainError{err, x.Lost}
			}
			return err
		}
		finished = finished && current && x.Finished
		results.Partitions, results.ComparedBytes = results.Partitions+x.Partitions,
			results.ComparedBytes+x.ComparedBytes
	}

	switch next := j.Step + 1; {
	case !finished:
		return nil
	case next == len(j.Steps):
		if d := j.Result.Drill; d != nil {
			d.Partitions, d.ComparedBytes = results.Partitions, results.ComparedBytes
		}
		return r.finish(ctx, j, report.Done, "")
	case j.Steps[next].Phase == report.RestoreBuild:
		return r.publish(ctx, s, j)
	}
	return r.update(ctx, j, nil, func(c *cursor) { c.Step++ })
}

// dropChain starts a restore again without a chain. The staged tables are discarded, because a corrupt object is
// noticed only after some of its rows have been loaded.
func (r *Restorer) dropChain(ctx context.Context, j *run, lost lostChainError) (err error) {
	defer r.failOnPanic(&err)
	c, err := r.openBackup(ctx, j)
	if err != nil {
		return err
	}
	point, err := c.Without(ctx, j.Point, lost.host)
	if refusal := new(chain.UnrestorableError); errors.As(err, &refusal) {
		return fatalError{fmt.Errorf("%w; without the backup of that node, %s", lost, refusal.Cause)}
	} else if err != nil {
		return err
	}
	r.opts.Log.Warn("the restore starts again without the backup of a node", "id", j.ID, "host", lost.host,
		"error", lost)
	return r.edit(ctx, j, r.discard, func(q *request, c *cursor) {
		q.Point = point
		c.attempt = attempt{}
		c.Step = 0
		if len(c.Result.Warnings) < 2*warningsMax {
			c.Result.Warnings = append(c.Result.Warnings, fmt.Sprintf("the backup of node %s is not used, so writes "+
				"at ONE that reached only that node are missing: %v", lost.host, lost))
		}
	})
}

// workers returns the nodes that must finish the current step.
func (r *Restorer) workers(s *meta.State, j *run) []helenus.HostID {
	if j.phase() != report.RestoreBuild {
		return j.Nodes
	}
	// The tables are live. A node that is down builds its indexes when it is back.
	return slices.DeleteFunc(slices.Clone(j.Nodes),
		func(id helenus.HostID) bool { return s.Node(id) == nil || !r.opts.Members.Alive(id) })
}

var errMovement = errors.New("data is moving between nodes; see ctl movement")

// stage begins an attempt.
func (r *Restorer) stage(ctx context.Context, s *meta.State, j *run) error {
	if s.Movement != nil {
		return errMovement
	}
	src, err := r.openSource(ctx, j)
	if err != nil {
		return err
	}
	m := r.newMask()
	keyspaces, _, err := j.keyspaces(src.state, s, m)
	if err != nil {
		return err
	}
	all := make([]int, len(j.Point.Chains))
	for i := range all {
		all[i] = i
	}
	parts, err := src.readParts(ctx, j.Point, all)
	if err != nil {
		return err
	}
	a, _ := j.assign(s, src, keyspaces, parts, m)
	a.Began = r.opts.Now()
	return r.update(ctx, j, func(set meta.SetJob) meta.Change {
		return meta.Stage{Job: set, Keyspaces: append(keyspaces, scratch(s, m)), Planned: s.Epoch}
	}, func(c *cursor) { c.attempt, c.Step = a, 0 })
}

// publish makes the staged tables live. If the schema has changed so that they no longer fit in, the job waits for the
// operator to remove the obstacle, rather than discard its work.
func (r *Restorer) publish(ctx context.Context, s *meta.State, j *run) error {
	src, err := r.openSource(ctx, j)
	if err != nil {
		return err
	}
	// The checks below use s, so they miss a table that is created from now on.
	change := meta.Publish{Millis: r.opts.Now().UnixMilli(), KeepsTables: j.Asked.As != ""}
	change.Keyspaces, _, err = j.keyspaces(src.state, s, j.Mask)
	if err != nil {
		return err
	}
	after, err := s.Merged(change.Keyspaces)
	if err == nil {
		_, err = checkFields(after, change.Keyspaces)
	}
	if err == nil && src.state.ClusterID != s.ClusterID {
		err = r.opts.Feeds.Adopt(ctx, src.state, change.Keyspaces)
	}
	if err != nil {
		return err
	}
	if j.Asked.Roles {
		change.Roles = src.state.Roles.Export(j.Caller)
		omitReusedNames(change.Roles, s.Roles, src.state.Schema, after, j.Mask)
	}
	return r.update(ctx, j, func(set meta.SetJob) meta.Change {
		change.Job = set
		return change
	}, func(c *cursor) { c.Step++ })
}

// omitReusedNames removes the grants on those tables of a backup whose names belong to other tables after the restore.
// The imported roles replace the live ones, so a permission stays if the live role has it too. A table that an earlier
// restore has published counts as another table, because nothing records where it came from.
func omitReusedNames(in *meta.RoleImport, live *meta.Roles, backup, after *schema.Schema, m mask) {
	reused := map[meta.Resource]bool{}
	for _, ks := range backup.Sorted() {
		for _, t := range ks.Tables {
			now := after.Find(ks.Name, t.Name)
			same := now != nil && (now.PublicID() == t.PublicID() || now.FirstID() == m.apply(t.ID))
			reused[meta.TableResource(ks.Name, t.Name)] = !same && !meta.IsSystemKeyspace(ks.Name)
		}
	}
	for i, shared := range in.Roles {
		role := *shared
		current := cmp.Or(live.Find(shared.Name), &meta.Role{})
		role.Grants = nil
		for _, g := range shared.Grants {
			if reused[g.Resource] {
				g.Permissions &= current.Permissions(g.Resource)
			}
			if g.Permissions != 0 {
				role.Grants = append(role.Grants, g)
			}
		}
		in.Roles[i] = &role
	}
}

// finish ends a run, and discards its staged tables. A run that has published its tables counts as done.
func (r *Restorer) finish(ctx context.Context, j *run, state report.JobState, why string) error {
	if j.phase() == report.RestoreBuild {
		// Clients resume their writes when the restore is done.
		if err := r.opts.Metadata.AwaitReplaced(ctx, j.mayRestoreInto); err != nil {
			return err
		}
	}
	err := r.update(ctx, j, r.discard, func(c *cursor) {
		if c.phase() == report.RestoreBuild {
			state, why = report.Done, ""
		}
		c.Result = j.Result
		c.attempt = attempt{}
		c.Step = 0
		c.Result.State = state
		c.Result.Error = why
		c.Result.Ended = new(r.now())
	})
	if err == nil {
		r.opts.Log.Log(ctx, levelOf(state), "restore ended", "kind", j.kind, "id", j.ID, "state", state, "reason", why)
		r.release(ctx, j)
	}
	return err
}

// mayRestoreInto reports whether a run may publish tables in a keyspace. It does not need the backup.
func (r *request) mayRestoreInto(keyspace string) bool {
	if r.Asked.Keyspace == "" {
		return !slices.Contains(r.Skipped, keyspace)
	}
	target, _ := r.target(r.Asked.Keyspace, "")
	return keyspace == target
}

func levelOf(state report.JobState) slog.Level {
	if state == report.Failed {
		return slog.LevelError
	}
	return slog.LevelInfo
}

// releaseTimeout bounds the release of a hold. One that stays behind only delays pruning until it expires.
const releaseTimeout = 10 * time.Second

func (r *Restorer) release(ctx context.Context, j *run) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	c, err := r.openBackup(ctx, j)
	if err == nil {
		err = c.Release(ctx, j.ID)
	}
	if err != nil {
		r.opts.Log.Warn("cannot release the restore's hold on the backup", "id", j.ID, "error", err)
	}
}

// discard extends an update of a job to the removal of its staged tables.
func (r *Restorer) discard(set meta.SetJob) meta.Change {
	if cmp.Or(r.opts.Metadata.State().Staging, &meta.Staging{}).Job != set.Job.Kind {
		return set
	}
	return meta.Stage{Job: set}
}

func (r *Restorer) record(kind string) job.Record[request, cursor] {
	return job.Record[request, cursor]{Kind: kind, Metadata: r.opts.Metadata, Overwrite: true}
}

var errSuperseded = errors.New("the job has changed meanwhile")

// update edits the cursor of j, unless the run has moved on since j was loaded. extend, if not nil, turns the update
// into a change that does more in the same epoch.
func (r *Restorer) update(ctx context.Context, j *run, extend func(meta.SetJob) meta.Change, edit func(*cursor)) error {
	return r.edit(ctx, j, extend, func(_ *request, c *cursor) { edit(c) })
}

// extended commits each change of the job together with more.
type extended struct {
	meta.Committer
	extend func(meta.SetJob) meta.Change
}

// Commit implements meta.Committer.
func (e extended) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	return e.Committer.Commit(ctx, e.extend(c.(meta.SetJob)))
}

// edit is like update, but can change the request too.
func (r *Restorer) edit(
	ctx context.Context, j *run, extend func(meta.SetJob) meta.Change, edit func(*request, *cursor),
) error {
	record := r.record(j.kind)
	if extend != nil {
		record.Metadata = extended{r.opts.Metadata, extend}
	}
	return record.Update(ctx, func(q *request, c *cursor) error {
		if q.ID != j.ID || !c.isAt(j.Mask, j.Step) {
			return errSuperseded
		}
		edit(q, c)
		return nil
	})
}
