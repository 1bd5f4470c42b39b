package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/agent/backup/chain"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/bytesize"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Handlers returns the operations of ctl backup.
func (b *Backup) Handlers() operation.Handlers {
	verify := job.Handle(b.opts.Jobs, operation.BackupVerify, b.verify)
	return operation.Handlers{
		operation.BackupEnable.By(b.enable),
		operation.BackupDisable.By(b.disable),
		operation.BackupStatus.By(b.status),
		operation.BackupList.By(b.list),
		operation.BackupSync.By(func(ctx context.Context, _ report.Empty) (report.Empty, error) {
			return report.Empty{}, report.AsConflict(b.sync(ctx, syncTimeout))
		}),
		job.Handle(b.opts.Jobs, operation.BackupNow, b.now),
		job.Handle(b.opts.Jobs, operation.BackupPrune, b.pruneJob),
		{Spec: verify.Spec, Run: func(ctx context.Context, request any) (any, error) {
			if err := checkFrom(ctx, request.(report.BackupVerifyRequest).From); err != nil {
				return nil, err
			}
			return verify.Run(ctx, request)
		}},

		operation.BackupNode.By(func(context.Context, report.Empty) (report.BackupNode, error) {
			out := b.node()
			if u := b.current(); u != nil {
				u.estimateRestore(&out)
			}
			return out, nil
		}),
		operation.BackupProbe.By(b.probe),
		operation.BackupConfirm.By(b.confirmOwn),
		operation.BackupArchive.By(func(ctx context.Context, _ report.Empty) (none report.Empty, err error) {
			if u := b.current(); u != nil {
				err = u.archiveNow(ctx)
			}
			return none, report.AsConflict(err)
		}),
		operation.BackupPruneNode.By(func(ctx context.Context, r report.BackupHorizon) (report.BackupPruned, error) {
			u := b.current()
			if u == nil || u.destination != (destination{r.URL, max(r.History, chain.FirstHistory)}) {
				return report.BackupPruned{}, report.Errorf(report.Conflict, "this node does not upload to %s", r.URL)
			}
			pruned, err := u.prune(ctx, r.Time.Unix())
			return report.BackupPruned(pruned), report.AsConflict(err)
		}),
		operation.BackupAnnounce.By(func(_ context.Context, h report.BackupHealth) (report.Empty, error) {
			b.monitor.health.Store(&h)
			return report.Empty{}, nil
		}),
	}
}

var errDisabled = report.Errorf(report.Conflict, "backup is not enabled; run ctl backup enable URL")

// checkFrom keeps callers below the administer level from making the node read arbitrary URLs and directories.
func checkFrom(ctx context.Context, from string) error {
	if from != "" && operation.CallerOf(ctx).Level < operation.Administer {
		return report.Errorf(report.Forbidden, "reading the backup at another URL needs the administer level")
	}
	return nil
}

// syncTimeout bounds how long a restore waits for the nodes to archive their newest writes. A restore must work
// even if some cannot.
const syncTimeout = 30 * time.Second

// sync makes the live nodes archive their commit logs up to now.
func (b *Backup) sync(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	members := b.uploaders(SettingsOf(b.opts.Metadata.State()))
	return errors.Join(b.each(ctx, members, func(ctx context.Context, _ int, n operation.Node) error {
		_, err := operation.BackupArchive.Ask(ctx, n, report.Empty{})
		return err
	}, skipDown)...)
}

func (b *Backup) node() report.BackupNode {
	out := report.BackupNode{Uploaded: b.counters.BytesUp.Load(), Requests: b.counters.Requests.Load()}
	if u := b.current(); u != nil {
		u.status(&out)
	}
	return out
}

// nodes asks the members that upload for their state.
func (b *Backup) nodes(ctx context.Context, settings report.BackupSettings, down downNodes) []report.BackupNode {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	members := b.uploaders(settings)
	if down == skipDown {
		members = slices.DeleteFunc(members, func(n *meta.Node) bool { return !b.opts.Members.Alive(n.HostID) })
	}
	slices.SortFunc(members, func(a, b *meta.Node) int { return a.Broadcast.Compare(b.Broadcast) })
	out := make([]report.BackupNode, len(members))
	for i, err := range b.each(ctx, members, func(ctx context.Context, i int, n operation.Node) (err error) {
		out[i], err = operation.BackupNode.Ask(ctx, n, report.Empty{})
		return err
	}, failDown) {
		out[i].HostID, out[i].Address = members[i].HostID.String(),
			members[i].Broadcast.Addr().String()
		if err != nil {
			out[i].Problem = errors.Unwrap(err).Error()
		}
	}
	return out
}

// statusTimeout keeps ctl backup status responsive if the backup is large, or the bucket is slow.
const statusTimeout = 4 * time.Second

func (b *Backup) status(ctx context.Context, _ report.Empty) (report.BackupStatus, error) {
	out := report.BackupStatus{Settings: SettingsOf(b.opts.Metadata.State())}
	out.Nodes = b.nodes(ctx, out.Settings, failDown)
	if out.Settings.URL == "" {
		return out, nil
	}
	// If the backup cannot be listed in time, the leader's last check must do. Without one, the listing has no limit.
	listing := ctx
	announced := b.Health()
	canFallBack := announced != nil && !announced.Checked.IsZero()
	if canFallBack {
		var cancel context.CancelFunc
		listing, cancel = context.WithTimeout(ctx, statusTimeout)
		defer cancel()
	}
	out.OtherHistories, _ = b.otherHistories(listing, destinationOf(out.Settings)) // the check reports such an error
	h := b.check(listing, out.Settings, allObjects)
	if canFallBack && listing.Err() != nil {
		out.Health = cmp.Or(b.Health(), announced)
		out.CheckAgeSeconds = max(0, b.opts.Clock.Now().Unix()-out.Health.Checked.Unix())
		return out, nil
	}
	wasUnreadable := announced != nil && announced.MissingOlder+announced.ArchivedObjects != ""
	if h.HasUnreadableObjects() || wasUnreadable { // the leader may not look for another hour
		b.publishHealth(ctx, h)
	}
	out.Health = b.withDrill(*h)
	return out, nil
}

// failingMax is how long ctl backup now waits for a node that reports a problem.
const failingMax = time.Minute

// now requests base backups of all tables, and waits until a point in time after those backups is restorable.
func (b *Backup) now(ctx context.Context, _ report.BackupJobRequest, p *job.Progress) error {
	requested, _ := b.opts.Clock.Second()
	requested++ // a base backup of this second could lack writes from before the command
	err := b.record.Update(ctx, func(settings *report.BackupSettings, c *cursor) error {
		if !settings.Enabled {
			return errDisabled
		} else if settings.Diverged != nil {
			return errDiverged(*settings)
		}
		c.Requested = requested
		return nil
	})

	p.Begin(0, "bytes")
	var total int64
	for worked := time.Now(); err == nil; {
		settings := SettingsOf(b.opts.Metadata.State())
		if !settings.Enabled {
			return errDisabled
		} else if settings.Diverged != nil {
			return errDiverged(settings)
		}

		markers := b.replaceMarkers(ctx)
		problem := cmp.Or(b.sync(ctx, syncTimeout), markers) // each pass also makes a node look for due base backups
		pending := int64(0)
		newestBase := int64(0)
		done := true
		for _, n := range b.nodes(ctx, settings, skipDown) {
			if n.Problem != "" && !n.IsBaseLate { // a late base backup may still end
				problem = cmp.Or(problem, fmt.Errorf("%s: %s", n.Address, n.Problem))
			}
			pending += n.PendingBytes
			if n.OldestBase == nil || n.OldestBase.Unix() < requested {
				done = false
			} else {
				newestBase = max(newestBase, n.OldestBase.Unix())
			}
		}

		p.Grow(max(0, pending-total))
		total = max(total, pending)
		p.Set(total - pending)

		if done {
			h := b.check(ctx, settings, allObjects)
			if h.Missing == "" && h.Restorable != nil && h.Restorable.Unix() > newestBase {
				b.publishHealth(ctx, h)
				summary := "restorable to " + chain.FormatTime(h.Restorable.Unix())
				if h.ArchivedObjects != "" {
					summary += ", but older times need archived objects; see ctl backup status"
				} else if h.MissingOlder != "" {
					summary += ", but older times need lost objects; see ctl backup status"
				}
				p.SetSummary(summary)
				return nil
			}
			problem = cmp.Or(problem, errors.New(cmp.Or(h.Problem, h.Missing, "too few nodes are up")))
		}

		if problem == nil {
			worked = time.Now()
		} else if time.Since(worked) > failingMax {
			return fmt.Errorf("the base backup is incomplete, and the nodes keep trying: %w", problem)
		}

		if pending > 0 { // otherwise sync has set the pace
			pause.For(ctx, 5*time.Second)
		} else if problem != nil {
			pause.For(ctx, time.Second)
		}
		err = ctx.Err()
	}
	return err
}

func (b *Backup) pruneJob(ctx context.Context, r report.BackupPruneRequest, p *job.Progress) error {
	settings := SettingsOf(b.opts.Metadata.State())
	if settings.URL == "" {
		return errDisabled
	}
	if r.History != 0 {
		summary, err := b.deleteHistory(ctx, settings, r.History)
		p.SetSummary(summary)
		return report.AsConflict(err)
	}
	horizon, sum, err := b.prune(ctx, settings)
	if horizon != 0 {
		p.SetSummary(fmt.Sprintf("deleted %d objects (%s) that only times before %s needed", sum.Objects,
			bytesize.Format(sum.Bytes), chain.FormatTime(horizon)))
	} else if err == nil {
		p.SetSummary("deleted nothing, because no time can be restored yet")
	}
	return err
}

// read reads the histories of the backup at a URL, or of the cluster's own if from is empty. There is at least one.
func (b *Backup) read(
	ctx context.Context, from string, q chain.Query,
) (url string, all []chain.HistoryWindows, _ error) {
	settings := SettingsOf(b.opts.Metadata.State())
	if url = cmp.Or(from, settings.URL); url == "" {
		return "", nil, report.Errorf(report.Conflict, "this cluster has no backup; name one with --from URL")
	}
	raw, err := b.open(ctx, url)
	if err != nil {
		return "", nil, err
	}
	catalog, err := chain.Open(ctx, raw)
	if err == nil {
		all, err = catalog.ReadHistories(ctx, q, ViewerOf(settings, url))
	}
	if err != nil {
		return "", nil, report.Errorf(report.Conflict, "cannot read the backup at %s: %v", url, err)
	}
	if len(all) == 0 {
		all = append(all, chain.HistoryWindows{History: chain.History{Number: chain.FirstHistory}, Catalog: catalog})
	}
	return url, all, nil
}

func (b *Backup) list(ctx context.Context, r report.BackupListRequest) (out report.BackupList, err error) {
	if err := checkFrom(ctx, r.From); err != nil {
		return out, err
	}
	url, all, err := b.read(ctx, r.From, chain.Query{Keyspace: r.Keyspace, Table: r.Table, Datacenters: r.Datacenters})
	if err != nil {
		return out, err
	}

	viewer := ViewerOf(SettingsOf(b.opts.Metadata.State()), url)
	out = report.BackupList{URL: url, History: cmp.Or(r.History, viewer.History, all[len(all)-1].Number),
		Dropped: []report.BackupDrop{}, Nodes: []report.BackupChain{}}
	var catalog *chain.Catalog
	for _, h := range all {
		one := report.BackupHistory{Number: h.Number, Began: timeOf(h.Began), Windows: []report.BackupWindow{},
			Own: h.Number == viewer.History && viewer.Diverged == 0}
		for _, w := range h.Windows {
			one.Windows = append(one.Windows, report.BackupWindow{From: *timeOf(w.From), To: *timeOf(w.To)})
		}
		out.Histories = append(out.Histories, one)
		if h.Number == out.History {
			catalog = h.Catalog
			out.Cluster = h.Catalog.Cluster.Name
			out.Windows = one.Windows
		}
	}
	if catalog == nil {
		return out, report.Errorf(report.Conflict, "the backup at %s has nothing in history %d", url, out.History)
	}

	drops, err := catalog.Drops(ctx)
	if err != nil {
		return out, report.AsConflict(err)
	}
	for _, d := range drops {
		if t := d.Table; cmp.Or(r.Keyspace, t.Keyspace) == t.Keyspace && cmp.Or(r.Table, t.Name) == t.Name {
			out.Dropped = append(out.Dropped, report.BackupDrop{Keyspace: t.Keyspace, Table: t.Name,
				Time: *timeOf(d.Time), InUse: b.opts.Metadata.State().Schema.Find(t.Keyspace, t.Name) != nil})
		}
	}

	summaries, err := catalog.Summaries(ctx)
	if err != nil {
		return out, report.AsConflict(err)
	}
	for _, s := range summaries {
		if s.Objects == 0 { // a former member's, which has been pruned
			continue
		}
		out.Nodes = append(out.Nodes, report.BackupChain{HostID: s.Host.String(), Archived: timeOf(s.Archived),
			NewestBase: timeOf(s.NewestBase), Objects: s.Objects, Bytes: s.Bytes, Problems: s.Problems})
	}
	return out, nil
}

// verifyReaders is how many objects verify reads at once.
const verifyReaders = 8

// verify checks that the objects of a backup exist and match their checksums.
func (b *Backup) verify(ctx context.Context, r report.BackupVerifyRequest, p *job.Progress) error {
	_, all, err := b.read(ctx, r.From, chain.Query{})
	if err != nil {
		return err
	}

	var problems []string
	objects := 0
	p.Begin(0, "bytes")
	for _, h := range all {
		found, count, err := b.verifyHistory(ctx, h.Catalog, r.Quick, p)
		if err != nil {
			return err
		}
		for _, problem := range found {
			if len(all) > 1 {
				problem = fmt.Sprintf("history %d: %s", h.Number, problem)
			}
			problems = append(problems, problem)
		}
		objects += count
	}

	if n := len(problems); n > 0 {
		for _, problem := range problems {
			b.opts.Log.Error("the backup is corrupt", "problem", problem)
		}
		return fmt.Errorf("found %d problems (the node's log lists all): %s; delete any corrupt object, then run "+
			"ctl backup now, after which new restore points need none of them; lost objects that only older "+
			"restore points need are reported until they are pruned", n,
			strings.Join(problems[:min(n, 5)], "; "))
	}

	verb := map[bool]string{false: "are intact", true: "are present"}[r.Quick]
	p.SetSummary(fmt.Sprintf("all %d objects %s", objects, verb))
	return nil
}

// verifyHistory describes the problems of one history, and counts its objects.
func (b *Backup) verifyHistory(
	ctx context.Context, catalog *chain.Catalog, quick bool, p *job.Progress,
) (problems []string, count int, _ error) {
	// Take a hold, because concurrent pruning would look like lost objects. A read-only copy of a backup refuses the
	// hold, but does not need one.
	if hold := "verify-" + p.ID(); catalog.Hold(ctx, hold, 0, b.opts.Clock.Now()) == nil {
		defer func() { _ = catalog.Release(context.WithoutCancel(ctx), hold) }() // it expires otherwise
	}

	for _, host := range catalog.Hosts() { // one at a time, because the names of all chains can take gigabytes
		var objects []bucket.Object
		s, err := catalog.Summarize(ctx, host, func(o bucket.Object) { objects = append(objects, o) })
		if err != nil {
			return nil, 0, err
		}
		problems = append(problems, s.Problems...)
		count += len(objects)
		if !quick {
			corrupt, err := verifyObjects(ctx, catalog, objects, p)
			if err != nil {
				return nil, 0, err
			}
			problems = append(problems, corrupt...)
		}
	}

	// A chain that is lost entirely leaves no hole for the checks above to find, so also try to plan a restore.
	if _, err := catalog.Plan(ctx, chain.Query{}); errors.As(err, new(*chain.UnrestorableError)) {
		problems = append(problems, err.Error())
	} else if err != nil && !chain.IsLost(err) {
		return nil, 0, err
	}
	return problems, count, nil
}

// verifyObjects reads objects, and describes those that are missing or corrupt.
func verifyObjects(
	ctx context.Context, catalog *chain.Catalog, objects []bucket.Object, p *job.Progress,
) (problems []string, _ error) {
	for _, o := range objects {
		p.Grow(o.Size)
	}
	var mu checked.Mutex
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(verifyReaders)
	for _, o := range objects {
		g.Go(func() error {
			err := cmp.Or(ctx.Err(), catalog.Verify(ctx, o.Name))
			p.Add(o.Size)
			if errors.Is(err, bucket.ErrArchived) { // Summarize has described those that a restore needs
				return nil
			}
			if !chain.IsLost(err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			problems = append(problems, err.Error())
			return nil
		})
	}
	err := g.Wait()
	slices.Sort(problems)
	return problems, err
}
