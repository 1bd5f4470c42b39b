package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/metrics"
)

const (
	// checkInterval is how often the leader computes the newest restorable time. Each check lists every chain once.
	checkInterval = 15 * time.Second
	// checkAgeMax is the age at which a result no longer shows that the backup works.
	checkAgeMax = 3 * time.Minute
	// relistInterval is how often a check starts from a complete listing, which notices deleted objects.
	relistInterval = time.Hour
	// relistMissingInterval takes its place while objects are missing. The pause is at least relistPauseFactor times
	// as long as the listing, because requests cost money.
	relistMissingInterval = time.Minute
	relistPauseFactor     = 4
	pruneInterval         = time.Hour
	// memberTimeout bounds the operations on members that do not touch the bucket.
	memberTimeout = 5 * time.Second
)

// monitor computes what can be restored, and remembers the result.
type monitor struct {
	health atomic.Pointer[report.BackupHealth] // the newest result that publishHealth has sent
	listed atomic.Pointer[listing]             // the last one that has succeeded

	announced, pruned time.Time // each is used only by its controller
}

// listing is a complete listing of the bucket, which later checks continue.
type listing struct {
	of      destination
	changed meta.Epoch // of the settings when it began
	ended   time.Time
	took    time.Duration
	found   inspection
	// failure is set if a later complete listing has failed. A restore needs one too, so continuing this listing
	// would no longer show that the backup works.
	failure atomic.Pointer[error]

	mu      lock.Mutex // guards catalog
	catalog *chain.Catalog
}

// listingOf returns the last listing of a destination, or nil. It forgets what it knows of any other.
func (m *monitor) listingOf(to destination) *listing {
	l := m.listed.Load()
	if l == nil || l.of == to {
		return l
	}
	m.listed.Store(nil)
	m.health.Store(nil)
	return nil
}

// checkDepth says what a check lists.
type checkDepth bool

const (
	newObjects checkDepth = false // only what was uploaded since the last check, if there has been a complete listing
	allObjects checkDepth = true
)

// check computes the newest restorable time from the bucket, with the code that plans restores. It has no time limit,
// because a listing grows with the backup. The bucket fails requests that stall.
func (b *Backup) check(ctx context.Context, settings report.BackupSettings, how checkDepth) *report.BackupHealth {
	found, err := b.inspect(ctx, settings, how)
	// Another node may have found objects missing since this node's listing. Only a complete listing can refute that.
	last := b.monitor.health.Load()
	if how == newObjects && last != nil && last.Missing != "" {
		found.missing = last.Missing
		found.unrestorable = last.Restorable == nil
	}
	if how == newObjects && last != nil && last.ArchivedObjects != "" {
		found.archived = last.ArchivedObjects
	}
	if how == newObjects && last != nil && last.MissingOlder != "" {
		found.missingOlder = last.MissingOlder
	}

	newest, held := found.newest, found.held
	h := &report.BackupHealth{Checked: b.opts.Clock.Now().UTC().Truncate(time.Second), Restorable: timeOf(newest),
		ObjectsSeen: timeOf(found.seen), Missing: found.missing, MissingOlder: found.missingOlder,
		ArchivedObjects: found.archived}
	switch {
	case settings.Diverged != nil:
		h.Diverged, h.Problem = true, settings.Diverged.Problem()
	case errors.Is(err, bucket.ErrArchived): // a marker or a manifest, which every restore reads
		h.Restorable = nil
		h.Problem = fmt.Sprintf("restores to all times are affected: %v", err)
	case err != nil:
		h.Problem = fmt.Sprintf("cannot read the backup: %v", err)
		if last != nil {
			h.Restorable = last.Restorable
			h.ObjectsSeen = last.ObjectsSeen
			h.Missing = last.Missing
			h.MissingOlder = last.MissingOlder
			h.ArchivedObjects = last.ArchivedObjects
		}
	case found.unrestorable, newest == 0 && found.missing != "":
		h.Restorable, h.Problem = nil, cmp.Or(found.archived, missingProblem+found.missing)
	case newest == 0:
		h.Problem = cmp.Or(found.archived, held)
	case settings.Enabled && h.Checked.Unix()-newest > lagMax(settings):
		h.Problem = cmp.Or(held, "the nodes have stopped archiving their commit logs")
		if found.missing != "" { // as after a rollback of the bucket
			h.Problem = missingProblem + found.missing
		}
	}
	return h
}

const missingProblem = "objects are missing from the bucket, which ctl backup now uploads again: "

// lagMax is how many seconds the newest restorable time may be behind without anything being wrong.
func lagMax(settings report.BackupSettings) int64 { return 2*settings.ArchiveSeconds + 30 }

// inspect brings the monitor up to date with the bucket, and returns what it has found.
func (b *Backup) inspect(ctx context.Context, settings report.BackupSettings, how checkDepth) (inspection, error) {
	l := b.monitor.listingOf(destinationOf(settings))
	if l == nil || how == allObjects {
		fresh, err := b.listAll(ctx, settings)
		if err != nil {
			if l != nil && ctx.Err() == nil {
				l.failure.Store(&err)
			}
			return inspection{}, err
		}
		l = fresh
		b.monitor.listed.Store(l)
	} else if failure := l.failure.Load(); failure != nil {
		return inspection{}, *failure
	}
	// Even a new listing is continued, because its search for missing objects may have taken minutes.
	if err := l.mu.LockContext(ctx); err != nil {
		return inspection{}, err
	}
	defer l.mu.Unlock()
	found := l.found
	if err := found.findNewest(ctx, l.catalog); err != nil {
		return inspection{}, err
	}
	return found, nil
}

// listAll lists the whole backup, and looks for missing objects.
func (b *Backup) listAll(ctx context.Context, settings report.BackupSettings) (_ *listing, err error) {
	began := time.Now()
	l := &listing{of: destinationOf(settings), changed: b.opts.Metadata.State().Job(Kind).Changed}
	l.found.seen = b.opts.Clock.Now().Unix()
	uploaded := b.uploaded(ctx, settings)
	l.catalog, err = b.openOwn(ctx, l.of)
	if err != nil {
		return nil, err
	}
	if err := l.catalog.RefreshCheckingFiles(ctx); err != nil {
		return nil, err
	}
	if err := l.found.findNewest(ctx, l.catalog); err != nil {
		return nil, err
	}
	if err := l.found.findMissing(ctx, l.catalog, uploaded); err != nil {
		return nil, err
	}
	archived, err := l.catalog.FindArchivedObjects(ctx)
	if err != nil {
		return nil, err
	}
	l.found.archived = archived.Problem()
	missing, err := l.catalog.FindMissingObjects(ctx, b.opts.Clock.Now().Unix()-settings.RetentionSeconds)
	if err != nil {
		return nil, err
	}
	l.found.missingOlder = missing.Problem()
	l.ended = time.Now()
	l.took = l.ended.Sub(began)
	return l, nil
}

// relistIsDue reports whether the leader's next check needs a complete listing.
func (b *Backup) relistIsDue(settings report.BackupSettings) bool {
	l := b.monitor.listingOf(destinationOf(settings))
	if l == nil || l.failure.Load() != nil || l.changed != b.opts.Metadata.State().Job(Kind).Changed {
		return true
	}
	interval := relistInterval
	if l.found.missing != "" {
		interval = min(interval, max(relistMissingInterval, relistPauseFactor*l.took))
	}
	announced := b.monitor.health.Load() // it may be from another node, which has looked more recently
	return l.found.isDisputedBy(announced) || time.Since(l.ended) > interval
}

// uploaded asks the live nodes what they have uploaded.
func (b *Backup) uploaded(ctx context.Context, settings report.BackupSettings) (out []chain.Uploaded) {
	// A new destination restarts the drills. Just after that, a node may still describe the old one.
	_, at, _ := b.record.Load(b.opts.Metadata.State())
	if b.opts.Clock.Now().Sub(time.Unix(at.DrillsSince, 0)).Abs() < memberTimeout {
		return nil
	}
	u := b.current()
	claimed := u != nil && u.admitted.Load() // that has made the other nodes claim their chains too
	for _, n := range b.nodes(ctx, settings, skipDown) {
		if id, err := uuid.Parse(n.HostID); err == nil && n.Archived != nil {
			out = append(out, chain.Uploaded{Host: helenus.HostID(id), Archived: n.Archived.Unix(),
				Bases: n.OldestBase != nil, Claimed: claimed && n.Problem == ""})
		}
	}
	return out
}

// inspection is what a check has found in the bucket.
type inspection struct {
	newest int64  // the newest restorable time, if no object is missing
	held   string // see chain.Catalog.Newest
	// The other fields are from the last complete listing, which began in the Unix second seen.
	seen         int64
	missing      string // describes an object that a restore to the newest time would have used
	unrestorable bool   // it cannot do without the missing objects
	missingOlder string // see chain.MissingObjects.Problem
	archived     string // see chain.ArchivedObjects.Problem
}

// isDisputedBy reports whether another check, which may be nil, disagrees on whether objects are lost.
func (ins *inspection) isDisputedBy(h *report.BackupHealth) bool {
	if h == nil {
		return false
	}
	differ := func(a, b string) bool { return (a == "") != (b == "") }
	return differ(h.Missing, ins.missing) || differ(h.MissingOlder, ins.missingOlder) ||
		differ(h.ArchivedObjects, ins.archived)
}

// findNewest reads what the nodes have uploaded since the last call, and computes the newest restorable time.
func (ins *inspection) findNewest(ctx context.Context, catalog *chain.Catalog) (err error) {
	if err := catalog.Refresh(ctx); err != nil {
		return err
	}
	ins.newest, ins.held, err = catalog.Newest(ctx, chain.Query{})
	return err
}

// findMissing compares the chains with what their nodes have uploaded. It then plans a restore to the newest time,
// which looks for each of its objects.
func (ins *inspection) findMissing(ctx context.Context, catalog *chain.Catalog, uploaded []chain.Uploaded) error {
	err := catalog.CheckHistoryMarker(ctx)
	if err == nil {
		err = catalog.CheckChains(ctx, uploaded)
	}
	if chain.IsLost(err) {
		ins.missing = err.Error()
	} else if err != nil {
		return err
	}
	if ins.newest == 0 {
		return nil
	}
	plan, err := catalog.Plan(ctx, chain.Query{Time: ins.newest})
	switch {
	case chain.IsLost(err):
		ins.missing = err.Error()
		ins.unrestorable = true
	case err != nil:
		return err
	case len(plan.Lost) > 0:
		ins.missing = plan.Lost[0]
	}
	return nil
}

// announce is the leader's periodic check. Every node learns the result, for ctl status and the metrics.
func (b *Backup) announce(ctx context.Context, s *meta.State) error {
	settings := SettingsOf(s)
	if !settings.Enabled || time.Since(b.monitor.announced) < checkInterval/2 {
		return nil
	}
	b.monitor.announced = time.Now()
	if b.relistIsDue(settings) {
		b.relistAndAnnounce(ctx, settings)
	} else {
		b.publishHealth(ctx, b.check(ctx, settings, newObjects))
	}
	return nil
}

// relistAndAnnounce publishes a check of all objects. That can take many minutes, so meanwhile it publishes checks that
// continue the previous listing. The restorable time would stand still otherwise.
func (b *Backup) relistAndAnnounce(ctx context.Context, settings report.BackupSettings) {
	listing, cancel := context.WithCancel(ctx)
	var lister sync.WaitGroup
	defer lister.Wait()
	defer cancel()
	result := make(chan *report.BackupHealth, 1)
	lister.Go(func() { result <- b.check(listing, settings, allObjects) })
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case h := <-result:
			b.publishHealth(ctx, h)
			return
		case <-tick.C:
		}
		now := SettingsOf(b.opts.Metadata.State())
		if !now.Enabled || destinationOf(now) != destinationOf(settings) {
			return
		}
		if b.monitor.listingOf(destinationOf(now)) != nil {
			b.publishHealth(ctx, b.check(ctx, now, newObjects))
		}
	}
}

// publishHealth sends the result of a check to all members.
func (b *Backup) publishHealth(ctx context.Context, h *report.BackupHealth) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	// A node that misses the result keeps an older one, which makes the backup look worse and never better.
	b.each(ctx, b.opts.Metadata.State().Nodes, func(ctx context.Context, _ int, n operation.Node) error {
		_, err := operation.BackupAnnounce.Ask(ctx, n, *h)
		return err
	}, skipDown)
}

// Health returns the newest check of the backup that this node knows of. It returns nil if backup is not enabled.
func (b *Backup) Health() *report.BackupHealth {
	settings := SettingsOf(b.opts.Metadata.State())
	if !settings.Enabled {
		return nil
	}
	h := *cmp.Or(b.monitor.health.Load(), &report.BackupHealth{Problem: "the leader has not checked the backup yet"})
	if age := b.opts.Clock.Now().Sub(h.Checked); !h.Checked.IsZero() && age > checkAgeMax {
		h.Problem = fmt.Sprintf("the leader has not checked the backup for %s", age.Truncate(time.Minute))
	}
	h.Diverged = settings.Diverged != nil
	if h.Diverged { // that needs no leader
		h.Checked, h.Problem = b.opts.Clock.Now().UTC().Truncate(time.Second), settings.Diverged.Problem()
	}
	return b.withDrill(h)
}

// withDrill adds the state of the drills to the result of a check.
func (b *Backup) withDrill(h report.BackupHealth) *report.BackupHealth {
	s := b.opts.Metadata.State()
	settings, at, _ := b.record.Load(s)
	since := at.DrillsSince
	if d := b.opts.LastDrill(s); d != nil && cmp.Or(d.From, settings.URL) == settings.URL {
		h.Drill, since = d, max(since, d.Ended.Unix())
	}
	h.DrillOverdue = settings.Enabled && settings.DrillSeconds > 0 &&
		b.opts.Clock.Now().Unix()-since > 2*settings.DrillSeconds
	return &h
}

// pruneIfDue is the leader's periodic pruning.
func (b *Backup) pruneIfDue(ctx context.Context, s *meta.State) error {
	settings := SettingsOf(s)
	interval := min(pruneInterval, seconds(settings.RetentionSeconds))
	if !settings.Enabled || settings.Diverged != nil || time.Since(b.monitor.pruned) < interval {
		return nil
	}
	first := b.monitor.pruned.IsZero()
	b.monitor.pruned = time.Now()
	if first { // the nodes may only just have started
		return nil
	}
	if _, _, err := b.prune(ctx, settings); err != nil && ctx.Err() == nil {
		b.opts.Log.Warn("cannot prune the backup; will try again later", "url", settings.URL, "error", err)
	}
	return nil
}

// prune deletes what is older than the retention, and returns the oldest time that it has kept restorable. It always
// keeps the newest restorable time, so a backup that has stopped working does not expire. Each member prunes its own
// chain, because only it knows which objects its unfinished base backups will name.
func (b *Backup) prune(ctx context.Context, settings report.BackupSettings) (horizon int64, sum chain.Pruned, _ error) {
	s := b.opts.Metadata.State()
	now := b.opts.Clock.Steady()
	if settings.Diverged != nil {
		return 0, sum, errDiverged(settings)
	}
	to := destinationOf(settings)
	catalog, err := b.openOwn(ctx, to)
	if err == nil {
		err = catalog.Refresh(ctx)
	}
	// A copy of the cluster would take the nodes that have joined its original for former members.
	if err == nil {
		err = b.checkClaims(ctx, to, aMajority)
	}
	if err != nil {
		return 0, sum, err
	}
	newest, _, err := catalog.Newest(ctx, chain.Query{})
	if err != nil || newest == 0 {
		return 0, sum, err
	}
	held, err := catalog.OldestHold(ctx, now)
	if err != nil {
		return 0, sum, err
	}
	horizon = min(now.Unix()-settings.RetentionSeconds, newest, held)

	members := b.uploaders(settings)
	results := make([]report.BackupPruned, len(members))
	errs := b.each(ctx, members, func(ctx context.Context, i int, n operation.Node) (err error) {
		results[i], err = operation.BackupPruneNode.Ask(ctx, n,
			report.BackupHorizon{URL: settings.URL, History: settings.History, Time: time.Unix(horizon, 0)})
		return err
	}, skipDown)
	for _, host := range catalog.Hosts() {
		// A node that has joined since s was read has a chain that is newer than s.
		if uploads(settings, s.Node(host)) || uploads(settings, b.opts.Committed.State().Node(host)) {
			continue
		}
		resumed := func() bool { // an operator may have enabled the backup, or added the node's datacenter
			newer := b.opts.Committed.State()
			return uploads(SettingsOf(newer), newer.Node(host))
		}
		pruned, err := catalog.PruneStopped(ctx, host, horizon, b.opts.Committed.State().Node(host) != nil, resumed)
		sum.Objects += pruned.Objects
		sum.Bytes += pruned.Bytes
		errs = append(errs, err)
	}
	for _, r := range results {
		sum.Objects, sum.Bytes = sum.Objects+r.Objects, sum.Bytes+r.Bytes
	}
	return horizon, sum, errors.Join(errs...)
}

// uploaders returns the members that take part in the backup.
func (b *Backup) uploaders(settings report.BackupSettings) (out []*meta.Node) {
	for _, n := range b.opts.Metadata.State().Nodes {
		if uploads(settings, n) {
			out = append(out, n)
		}
	}
	return out
}

// downNodes says what each does about a member that is down.
type downNodes bool

const (
	skipDown downNodes = true
	failDown downNodes = false
)

// each calls fn for some members concurrently. It returns their errors, which name the member, parallel to nodes.
func (b *Backup) each(ctx context.Context, nodes []*meta.Node,
	fn func(ctx context.Context, i int, n operation.Node) error, down downNodes) []error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, member := range nodes {
		wg.Go(func() {
			n, err := b.opts.Members.Direct().Node(member.HostID.String())
			if alive := b.opts.Members.Alive(member.HostID); !alive && down == skipDown {
				return
			} else if !alive {
				err = errors.New("the node is down")
			} else if err == nil {
				err = fn(ctx, i, n)
			}
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", member.Broadcast.Addr(), err)
			}
		})
	}
	wg.Wait()
	return errs
}

// Metrics returns the backup's metrics. The gauges have no value unless backup is enabled.
func (b *Backup) Metrics() []metrics.Metric {
	gauge := func(name, help string, unit metrics.Unit, read func() (float64, bool)) metrics.Metric {
		return metrics.Metric{Name: name, Help: help, Unit: unit, Kind: metrics.GaugeKind,
			Read: func(emit func(metrics.Value)) {
				if n, ok := read(); ok {
					emit(metrics.Value{Number: n})
				}
			}}
	}
	unix := func(t *time.Time) float64 {
		if t == nil {
			return 0
		}
		return float64(t.Unix())
	}
	flag := func(on bool) float64 { return map[bool]float64{true: 1}[on] }
	own := func(pick func(report.BackupNode) float64) func() (float64, bool) {
		return func() (float64, bool) { return pick(b.node()), b.current() != nil }
	}
	counter := func(n *atomic.Int64) func() float64 { return func() float64 { return float64(n.Load()) } }

	return []metrics.Metric{
		gauge("backup_restorable_timestamp", "The newest Unix time to which the cluster can be restored; 0 if none.",
			metrics.Seconds, func() (float64, bool) {
				if h := b.Health(); h != nil && !h.Checked.IsZero() {
					return unix(h.Restorable), true
				}
				return 0, false
			}),
		gauge("backup_archived_timestamp", "The Unix time before which this node's commit log is in the backup.",
			metrics.Seconds, own(func(n report.BackupNode) float64 { return unix(n.Archived) })),
		gauge("backup_failing", "1 while this node's uploads fail or lag behind.", metrics.None,
			own(func(n report.BackupNode) float64 { return flag(n.Problem != "") })),
		gauge("backup_diverged", "1 while the backup is stopped because the cluster was rolled back or cloned.",
			metrics.None, func() (float64, bool) {
				h := b.Health()
				u := b.current()
				reported := h != nil && h.Diverged
				diverged := reported || (u != nil && u.divergence() != nil)
				return flag(diverged), h != nil
			}),
		gauge("backup_degraded", "1 while some restore times need objects that the bucket has lost or archived.",
			metrics.None, func() (float64, bool) {
				h := b.Health()
				return flag(h != nil && h.HasUnreadableObjects()), h != nil
			}),
		gauge("backup_drill_failing", "1 if the last drill has failed, or the scheduled drills are not running.",
			metrics.None, func() (float64, bool) {
				h := b.Health()
				return flag(h != nil && h.DrillProblem() != ""), h != nil
			}),
		gauge("backup_pending", "SSTables of base backups that wait for their upload.", metrics.Bytes,
			own(func(n report.BackupNode) float64 { return float64(n.PendingBytes) })),
		metrics.CounterFunc("backup_uploaded", "Data uploaded to the backup.", metrics.Bytes,
			counter(&b.counters.BytesUp)),
		metrics.CounterFunc("backup_requests", "Requests to the backup's bucket, except those of restores.",
			metrics.None, counter(&b.counters.Requests)),
	}
}
