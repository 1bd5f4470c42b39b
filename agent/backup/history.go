package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/meta"
)

// This file keeps a rolled-back or cloned cluster from adding to the history of its original. Claims give each chain
// to one copy of its node; see chain.Writer.Claim. The rules here give all chains to the same copy of the cluster.

// destination is where the nodes upload to.
type destination struct {
	url     string
	history int
}

func destinationOf(settings report.BackupSettings) destination {
	return destination{settings.URL, max(settings.History, chain.FirstHistory)}
}

// ViewerOf returns how a cluster with the given settings is related to the backup at a URL.
func ViewerOf(settings report.BackupSettings, url string) (v chain.Viewer) {
	if url == settings.URL {
		v.History = destinationOf(settings).history
		if settings.Diverged != nil {
			v.Diverged = settings.Diverged.Since.Unix()
		}
	}
	return v
}

const (
	// confirmTimeout bounds one round of requests to confirm a history.
	confirmTimeout = 30 * time.Second
	// graceSlack is how long after its archive interval a running node has surely claimed its chain again.
	graceSlack = 10 * time.Second
)

// errUnconfirmed means that too few members have confirmed that the history is this cluster's.
var errUnconfirmed = errors.New("waiting for other nodes to confirm that the backup is this cluster's")

// admit returns nil if this process may upload to its chain and prune it.
//
// A claim on its own chain is not enough: a clone would get the chain of a node that is down in the original. So a
// process also needs claims by all other members, or by a majority once a grace period is over. Two copies of a cluster
// cannot both get a majority. An original that is still running needs none, but makes new claims in the grace period.
//
// An original that cannot reach the bucket makes no claims. To cover that case, each claim that it does make records
// what it has seen of its peers, and a process that has not uploaded for the grace period looks for a copy before it
// resumes. Each side claims before it looks, so at least one of them finds the other.
func (u *uploader) admit(ctx context.Context, w *chain.Writer) error {
	grace := seconds(SettingsOf(u.state()).ArchiveSeconds) + graceSlack
	if u.admitted.Load() {
		return u.resume(ctx, w, grace)
	}

	// A copy can only appear when a process starts.
	need := aMajority
	if u.atStart && time.Since(u.began) < grace {
		need = allMembers
	}

	began := time.Now()
	// Check first, so that a clone takes no chain from an original that is running.
	err := u.checkClaims(ctx, u.destination, need)
	if err == nil {
		err = u.checkMembers(ctx)
	}
	if err == nil {
		err = w.Claim(ctx, true)
	}
	if err == nil {
		err = u.confirm(ctx, report.BackupConfirm{URL: u.url, History: u.history, Claim: true}, nil, need)
	}
	if err == nil && need != allMembers {
		err = u.checkClaims(ctx, u.destination, anyMembers)
	}

	if err == nil {
		u.claimed.Store(&began)
		u.admitted.Store(true)
	}
	return err
}

// Identity returns what the backup knows about whether this cluster is a copy of another. diverged is the Unix second
// since which it is known to be one, or 0. checked is false while this node may still find that out.
func (b *Backup) Identity(s *meta.State) (diverged int64, checked bool) {
	settings := SettingsOf(s)
	u := b.current()
	if settings.Diverged != nil {
		return settings.Diverged.Since.Unix(), true
	}
	return 0, !settings.Enabled || (u != nil && u.admitted.Load())
}

// resume returns nil if an admitted process may go on uploading.
func (u *uploader) resume(ctx context.Context, w *chain.Writer, grace time.Duration) error {
	began := time.Now()
	if began.Sub(*u.claimed.Load()) < grace {
		return nil
	}
	err := w.Claim(ctx, true)
	if err == nil {
		err = u.checkClaims(ctx, u.destination, anyMembers)
	}
	if err == nil {
		u.claimed.Store(&began)
	}
	return err
}

// checkMembers returns chain.ErrDiverged if the history has gone on without any of this cluster's members.
func (u *uploader) checkMembers(ctx context.Context) error {
	catalog, err := u.openOwn(ctx, u.destination)
	if err != nil {
		return err
	}
	return catalog.CheckMembers(ctx, u.opts.Committed.State())
}

// confirmations says which members must respond to a request to confirm a history.
type confirmations int

const (
	anyMembers confirmations = iota // none has to
	aMajority                       // of some datacenter
	allMembers                      // that are backed up
)

// checkClaims returns chain.ErrDiverged if the last claims in the bucket reveal another copy of the cluster.
func (b *Backup) checkClaims(ctx context.Context, to destination, need confirmations) error {
	last, err := b.lastClaims(ctx, to)
	if err != nil {
		return err
	}
	return b.confirm(ctx, report.BackupConfirm{URL: to.url, History: to.history}, last, need)
}

// lastClaims has the last claim of each chain that has one.
type lastClaims map[helenus.HostID]chain.LastClaim

func (b *Backup) lastClaims(ctx context.Context, to destination) (lastClaims, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	catalog, err := b.openOwn(ctx, to)
	if err != nil {
		return nil, err
	}
	return catalog.LastClaims(ctx, b.opts.Claims)
}

// addTo returns the request r for the member with a host ID.
func (c lastClaims) addTo(r report.BackupConfirm, host helenus.HostID) report.BackupConfirm {
	if last, ok := c[host]; ok {
		r.Last = &report.BackupClaim{Process: last.Process[:], Count: last.Count}
	}
	return r
}

// confirm asks the members that are backed up whether each still owns its chain. It returns chain.ErrDiverged if one
// does not.
func (b *Backup) confirm(ctx context.Context, r report.BackupConfirm, last lastClaims, need confirmations) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()

	s := b.opts.Metadata.State()
	members := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *meta.Node) bool { return !includes(SettingsOf(s), n) })
	down := slices.IndexFunc(members, func(n *meta.Node) bool { return !b.opts.Members.Alive(n.HostID) })
	if need == allMembers && down >= 0 {
		return fmt.Errorf("%w: %s is down", errUnconfirmed, members[down].Broadcast.Addr())
	}

	results := make([]report.BackupConfirmed, len(members))
	errs := b.each(ctx, members, func(ctx context.Context, i int, n operation.Node) (err error) {
		results[i], err = operation.BackupConfirm.Ask(ctx, n, last.addTo(r, members[i].HostID))
		return err
	}, failDown)

	surplus := map[helenus.Datacenter]int{} // members that have confirmed, less those that have not
	for i, n := range members {
		if results[i].Diverged {
			return divergedError{n.Broadcast.Addr().String()}
		}
		surplus[n.Datacenter]--
		if errs[i] == nil {
			surplus[n.Datacenter] += 2
		}
	}

	majority := slices.ContainsFunc(members, func(n *meta.Node) bool { return surplus[n.Datacenter] > 0 })
	enough := need == anyMembers || (need == aMajority && majority)
	if err := cmp.Or(errs...); err != nil && !enough {
		return fmt.Errorf("%w: %w", errUnconfirmed, err)
	}
	return nil
}

// divergedError is chain.ErrDiverged for the chain of the member with an address.
type divergedError struct{ address string }

func (e divergedError) Error() string {
	return "the backup continues beyond what the disks of node " + e.address + " wrote"
}

func (divergedError) Unwrap() error { return chain.ErrDiverged }

// confirmOwn serves confirm on a member.
func (b *Backup) confirmOwn(ctx context.Context, r report.BackupConfirm) (report.BackupConfirmed, error) {
	var err error
	to, u := destination{r.URL, r.History}, b.current()
	switch uploading := u != nil && u.destination == to; {
	case uploading && u.divergence() != nil:
		err = u.divergence()
	case !r.Claim && r.Last != nil:
		var process [8]byte
		var own bool
		copy(process[:], r.Last.Process)
		if own, err = b.opts.Claims.Has(process, r.Last.Count); err == nil && !own {
			err = chain.ErrDiverged
		}
	case !r.Claim:
	case !uploading:
		err = errors.New("the node has not started to upload yet")
	default:
		var w *chain.Writer
		if w, err = u.connect(ctx); err == nil {
			err = w.Claim(ctx, false)
		}
	}
	if errors.Is(err, chain.ErrDiverged) {
		return report.BackupConfirmed{Diverged: true}, nil
	}
	return report.BackupConfirmed{}, report.AsConflict(err)
}

// divergence returns the error that has stopped this uploader for good, or nil.
func (u *uploader) divergence() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.divergedErr
}

// stopIfDiverged stops this uploader if err is chain.ErrDiverged. It then tries to stop the uploaders of all other
// nodes.
func (u *uploader) stopIfDiverged(ctx context.Context, err error) {
	if !errors.Is(err, chain.ErrDiverged) {
		return
	}

	// The cluster has diverged from the history since this process started, or since its last upload.
	found := report.BackupDivergence{Since: u.started}
	if w := u.connected(); w != nil && u.admitted.Load() && w.Progress().Archived > found.Since.Unix() {
		found.Since = *timeOf(w.Progress().Archived)
	}
	var at divergedError
	if self := u.state().Node(u.opts.Self); !errors.As(err, &at) && self != nil {
		at.address = self.Broadcast.Addr().String()
	}
	found.Node = at.address

	u.mu.Lock()
	first := u.divergedErr == nil
	u.divergedErr = cmp.Or(u.divergedErr, err)
	u.mu.Unlock()
	if first {
		u.opts.Log.Error("the backup has stopped after a rollback or a clone; see ctl backup status",
			"url", u.url, "history", u.history, "error", err)
	}

	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	// After a failure, the next pass over the commit log tries again.
	_ = u.record.Update(ctx, func(settings *report.BackupSettings, _ *cursor) error {
		if destinationOf(*settings) != u.destination || settings.Diverged != nil {
			return job.ErrUnchanged
		}
		settings.Diverged = &found
		return nil
	})
}

// errDiverged refuses an operation that would change the history that the cluster has left.
func errDiverged(settings report.BackupSettings) error {
	return report.Errorf(report.Conflict, "%s. %s", settings.Diverged.Problem(), report.DivergedChoice)
}

// chooseHistory returns the history that the cluster uploads to after a change of its settings, in the form of
// BackupSettings.History. If began is not 0, it is a new one that began in that Unix second.
func (b *Backup) chooseHistory(
	ctx context.Context, s *meta.State, next report.BackupSettings, began int64,
) (int, error) {
	catalog, err := b.openOwn(ctx, destinationOf(next))
	if err != nil {
		return 0, err
	}
	if began != 0 {
		return catalog.NewHistory(ctx, began)
	}
	// A new URL may name the same backup, or a copy of it.
	all, err := catalog.Histories(ctx)
	if err != nil {
		return 0, err
	}
	if !slices.ContainsFunc(all, func(h chain.History) bool { return h.Number == next.History }) {
		next.History, catalog = 0, catalog.In(chain.FirstHistory)
	}
	// Claims prove nothing if no member has a chain there.
	if err = catalog.Refresh(ctx); err == nil && catalog.Archived() != 0 &&
		!slices.ContainsFunc(catalog.Hosts(), func(host helenus.HostID) bool { return s.Node(host) != nil }) {
		err = errors.New("only former members have uploaded there, so the backup may be that of another copy of " +
			"this cluster; choose another URL, or add --new-history")
	}
	return next.History, err
}

// deleteHistory deletes a history that the cluster does not upload to, once its retention has ended.
func (b *Backup) deleteHistory(ctx context.Context, settings report.BackupSettings, number int) (string, error) {
	if settings.Diverged != nil {
		return "", errDiverged(settings)
	} else if number == destinationOf(settings).history {
		return "", fmt.Errorf("history %d is this cluster's own; prune it without --history", number)
	}
	own, err := b.openOwn(ctx, destinationOf(settings))
	if err != nil {
		return "", err
	}
	catalog, err := own.ChooseHistory(ctx, number, chain.Query{}, chain.Viewer{})
	if err != nil {
		return "", err
	}
	now := b.opts.Clock.Steady()
	held, err := catalog.OldestHold(ctx, now)
	switch archived := catalog.Archived(); {
	case err != nil:
		return "", err
	case held <= archived:
		return "", fmt.Errorf("a restore or a verification is reading history %d; try again later", number)
	case archived >= now.Unix()-settings.RetentionSeconds:
		return "", fmt.Errorf("history %d reaches to %s, so its retention lasts until %s", number,
			chain.FormatTime(archived), chain.FormatTime(archived+settings.RetentionSeconds))
	}
	sum, err := catalog.DeleteHistory(ctx)
	return fmt.Sprintf("deleted history %d, which had %d objects (%s)", number, sum.Objects,
		bytesize.Format(sum.Bytes)), err
}

// otherHistories returns the numbers of the histories that have objects, besides the cluster's own.
func (b *Backup) otherHistories(ctx context.Context, to destination) (out []int, _ error) {
	catalog, err := b.openOwn(ctx, to)
	if err != nil {
		return nil, err
	}
	all, err := catalog.Histories(ctx)
	for _, h := range all {
		if h.Number == to.history {
			continue
		}
		if empty, err := catalog.In(h.Number).IsEmpty(ctx); err != nil {
			return nil, err
		} else if !empty {
			out = append(out, h.Number)
		}
	}
	return out, err
}
