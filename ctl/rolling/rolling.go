package rolling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

// rolling is the state of one run of a rolling command.
type rolling struct {
	leaser
	action action
	which  cli.Selection
	// command is the argument of ctl rolling run, or the --install command of an upgrade.
	command string
	// start is the shell command from --exec, which starts a stopped node. If it is empty, a service manager or the
	// operator must start the node.
	start string
	build string // from --to
	delay time.Duration

	wholeRacks, skipCheck, startOver, yes bool

	journal  *journal
	total    int             // the selected nodes
	isLeased map[string]bool // the host IDs of the nodes that an earlier run has left leased
	prepared map[string]bool // the host IDs for which prepare has succeeded
	leftOut  []string        // a line for each node that this run does not take
	hasBegun bool            // this run has taken a node
}

func (r *rolling) run(ctx context.Context) error {
	r.node = r.cli.AnyNode()
	r.prepared = map[string]bool{}
	r.cli.Announce(ctx)

	cluster, err := operation.Metadata.Ask(ctx, r.node, report.Empty{})
	if err != nil {
		return err
	}

	r.journal, err = r.openJournal(cluster.ClusterID)
	if err != nil {
		return err
	}
	defer r.journal.close()
	r.owner = r.journal.Owner

	groups, err := r.plan(ctx)
	if err != nil {
		return err
	}
	if r.dryRun {
		return r.preview(ctx, groups)
	}

	if err := r.confirmSlowNodes(ctx, groups); err != nil {
		return err
	}
	if err := r.takeAll(ctx, groups); err != nil {
		return err
	}

	if r.action == drain && r.hasBegun {
		r.printf("After the maintenance, restart the nodes and run: ctl maintenance end --all --owner %s", r.owner)
	}
	if len(r.leftOut) > 0 {
		return cli.Errorf("%d of %d nodes were left out; run the same command again when they can be taken:\n%s",
			len(r.leftOut), r.total, strings.Join(r.leftOut, "\n"))
	}

	if r.action == drain {
		return nil // its leases remain, so a repeated command must have the same owner
	}
	return r.journal.remove()
}

// confirmSlowNodes asks the operator, if there is one, before a run that would make a quorum depend on a slow node. It
// checks all groups now, because nobody may be watching when their turn comes.
func (r *rolling) confirmSlowNodes(ctx context.Context, groups [][]report.Member) error {
	if r.yes || r.force || !r.cli.IsAttended() {
		return nil
	}
	ring, err := operation.Status.Ask(ctx, r.node, report.KeyspaceRequest{})
	if err != nil || !slices.ContainsFunc(ring.Members, func(m report.Member) bool { return len(m.Slow) > 0 }) {
		return err
	}

	for _, group := range groups {
		verdict, err := operation.CheckMaintenance.Ask(ctx, r.node, r.request(group))
		if err != nil {
			return err
		}
		if verdict.Slow != "" {
			r.warnOfSlowNode(verdict.Slow)
			fmt.Fprint(r.cli.Err, "Go on? [y/N] ")
			return r.cli.Confirm(ctx, "no node was stopped")
		}
	}
	return nil
}

// plan checks the remaining nodes and returns them in order, in groups that stop together.
func (r *rolling) plan(ctx context.Context) ([][]report.Member, error) {
	members, err := r.which.Members(ctx, r.node)
	if err != nil {
		return nil, err
	}
	r.total = len(members)

	leases, err := operation.Leases.Ask(ctx, r.node, report.Empty{})
	if err != nil {
		return nil, err
	}
	r.isLeased = map[string]bool{}
	for _, l := range leases.Leases {
		if l.Owner == r.owner {
			r.isLeased[l.HostID] = true
		}
	}

	members = r.remaining(ctx, members)
	if done := r.total - len(members); done > 0 {
		r.printf("Resuming: %d of %d nodes are done. To take them again, use --start-over.", done, r.total)
	}
	if members, err = r.inspect(ctx, members, leases.Leases); err != nil {
		return nil, err
	}

	// Drained nodes do not come back, so do not begin a drain that cannot finish.
	if r.action == drain && len(members) > 0 {
		if err := r.check(ctx, members); outlookOf(err) == report.OutlookNever {
			return nil, cli.Errorf("no node was drained, because %v", err)
		}
	}

	info, err := operation.Info.Ask(ctx, r.node, report.Empty{})
	if err != nil {
		return nil, err
	}
	return r.group(members, info.HostID), nil
}

// remaining returns the members that are not done. A node is restarted again if its files have changed in the meantime.
func (r *rolling) remaining(ctx context.Context, members []report.Member) []report.Member {
	isDone := func(m report.Member) bool { return slices.Contains(r.journal.Done, m.HostID) }
	done := slices.DeleteFunc(slices.Clone(members), func(m report.Member) bool { return !isDone(m) })
	r.journal.Done = cli.HostIDs(done)
	if r.action == restart {
		r.journal.Done = nil
		previews, _ := cli.AskEach(ctx, r.node, done, operation.PreviewRestart) // a node that is down stays done
		for i, p := range previews {
			if len(p.Settings) == 0 && p.Build == "" {
				r.journal.Done = append(r.journal.Done, done[i].HostID)
			}
		}
	}
	return slices.DeleteFunc(members, isDone)
}

// isResumed reports whether an earlier run may have stopped a node.
func (r *rolling) isResumed(m report.Member) bool {
	_, hasBegun := r.journal.Begun[m.HostID]
	return hasBegun || r.isLeased[m.HostID]
}

// inspect returns the members that need work, and fails if any of them could not start again.
func (r *rolling) inspect(
	ctx context.Context, members []report.Member, leases []report.Lease,
) (out []report.Member, _ error) {
	versions, errs := cli.AskEach(ctx, r.node, members, operation.Version)
	var responding []report.Member
	for i, m := range members {
		// A leased node is either brought back by this run, or will be back before its turn. Once the operator has
		// ended the lease, the node counts as down like any other; otherwise no run could get past it. Only --force
		// stops a node without a lease.
		hasLease := slices.ContainsFunc(leases, func(l report.Lease) bool { return l.HostID == m.HostID })
		isExpected := hasLease || (r.force && r.isResumed(m))
		switch {
		case errs[i] != nil && !isSilent(errs[i]):
			return nil, errs[i]
		case errs[i] != nil && isExpected:
			out = append(out, m)
		case errs[i] != nil:
			r.leaveOut(m, errs[i])
		case r.action == upgrade && versions[i].Build == r.journal.Build && !r.isResumed(m):
			r.printf("%s: already runs %s", describe(m), r.journal.Build)
			r.journal.Done = append(r.journal.Done, m.HostID)
		default:
			responding = append(responding, m)
			out = append(out, m)
		}
	}

	if r.skipCheck {
		return out, nil
	}

	var problems []string
	_, errs = cli.AskEach(ctx, r.node, responding, operation.CheckRestart)
	for i, err := range errs {
		if mightNotStart(err) { // a node that could not be asked is checked again before its turn
			problems = append(problems, fmt.Sprintf("%s: %v", describe(responding[i]), err))
		}
	}

	if len(problems) > 0 {
		return nil, cli.Errorf("no node was stopped, because %d might not start again:\n%s", len(problems),
			strings.Join(problems, "\n"))
	}
	return out, nil
}

func (r *rolling) leaveOut(m report.Member, why error) {
	r.printf("%s: left out", describe(m))
	r.leftOut = append(r.leftOut, fmt.Sprintf("%s: %v", describe(m), why))
}

// group orders members, which are sorted by rack. Members left over from an earlier run come first, because their
// leases may block all others. Otherwise the node at --host goes last. It always goes alone, because it relays every
// request.
func (r *rolling) group(members []report.Member, gateway string) (groups [][]report.Member) {
	rank := func(m report.Member) int {
		switch {
		case r.isResumed(m):
			return 0
		case m.HostID == gateway:
			return 2
		}
		return 1
	}
	slices.SortStableFunc(members, func(a, b report.Member) int { return cmp.Compare(rank(a), rank(b)) })
	for i, m := range members {
		if i > 0 && r.wholeRacks {
			previous := members[i-1]
			hasGateway := m.HostID == gateway || previous.HostID == gateway
			if cli.SameRack(previous, m) && rank(previous) == rank(m) && !hasGateway {
				groups[len(groups)-1] = append(groups[len(groups)-1], m)
				continue
			}
		}
		groups = append(groups, []report.Member{m})
	}
	return groups
}

// preview prints for each group whether it could stop now.
func (r *rolling) preview(ctx context.Context, groups [][]report.Member) error {
	blocked := len(r.leftOut)
	for _, group := range groups {
		var err error
		for _, m := range group {
			err = cmp.Or(err, r.prepare(ctx, m))
		}
		if err == nil {
			err = r.check(ctx, group)
		}
		switch {
		case err == nil:
			r.printf("%s: safe to stop", describe(group...))
		case outlookOf(err) == report.OutlookWait:
			r.printf("%s: would wait, because %v", describe(group...), err)
		default:
			blocked += len(group)
			r.leftOut = append(r.leftOut, fmt.Sprintf("%s: %v", describe(group...), err))
		}
	}
	if blocked > 0 {
		return cli.Errorf("%d of %d nodes could not be taken:\n%s", blocked, r.total, strings.Join(r.leftOut, "\n"))
	}
	return nil
}

// takeAll takes the groups in turn. The nodes of a group that an outage blocks get a second chance at the end, one by
// one, because only some of them may share a range with the node that is down.
func (r *rolling) takeAll(ctx context.Context, groups [][]report.Member) error {
	var postponed []report.Member
	for _, group := range groups {
		err := r.take(ctx, group)
		if outlookOf(err) == report.OutlookOutage {
			r.printf("%s: postponed, because %v", describe(group...), err)
			postponed = append(postponed, group...)
		} else if err != nil {
			return r.failure(ctx, group, err)
		}
	}
	for _, m := range postponed {
		group := []report.Member{m}
		err := r.take(ctx, group)
		if outlookOf(err) == report.OutlookOutage {
			r.leaveOut(m, err)
		} else if err != nil {
			return r.failure(ctx, group, err)
		}
	}
	return nil
}

// failure returns the error of a run that has stopped at a group.
func (r *rolling) failure(ctx context.Context, group []report.Member, err error) error {
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	advice := "Run the same command again to continue."
	if len(r.isLeased) > 0 || slices.ContainsFunc(group, r.isResumed) {
		advice += " A lease of this run may keep other nodes from stopping. To cancel the run, or to continue " +
			"without a node that stays down or blocked, end it: ctl maintenance end --all --owner " + r.owner +
			" --force"
	}
	return cli.Errorf("stopped at %s after %d of %d nodes: %v\n%s", describe(group...), len(r.journal.Done), r.total,
		err, advice)
}

// take leases a group, applies the action to all its nodes at once, and ends the leases of the nodes that are done.
func (r *rolling) take(ctx context.Context, group []report.Member) error {
	if r.hasBegun && !pause.For(ctx, r.delay) {
		return ctx.Err()
	}
	if err := r.acquire(ctx, group); err != nil {
		return err
	}
	r.hasBegun = true
	r.printf("[%d/%d] %s: %s", len(r.journal.Done), r.total, describe(group...), r.action.inProgress())
	builds := make([]string, len(group))
	errs := make([]error, len(group))
	var wg sync.WaitGroup
	for i, m := range group {
		wg.Go(func() { builds[i], errs[i] = r.apply(ctx, m) })
	}
	wg.Wait()
	var done []report.Member
	for i, m := range group {
		if errs[i] == nil {
			errs[i] = r.adoptBuild(builds[i])
		}
		if errs[i] == nil {
			done = append(done, m)
		} else if len(group) > 1 {
			errs[i] = fmt.Errorf("%s: %w", m.Name(), errs[i])
		}
	}
	return errors.Join(errors.Join(errs...), r.finish(ctx, done))
}

// acquire waits for the leases of a group.
func (r *rolling) acquire(ctx context.Context, group []report.Member) error {
	retries := func(err error) bool {
		outlook := outlookOf(err)
		return isTransient(err) && (outlook == "" || outlook == report.OutlookWait)
	}

	return r.until(ctx, "the lease of "+describe(group...), retries, func() error {
		if err := r.check(ctx, group); err != nil {
			return err
		}

		restarts := map[string]int64{}
		for _, m := range group {
			was, err := r.observe(ctx, m)
			if err != nil {
				return err
			}
			if err := r.prepare(ctx, m); err != nil {
				return err
			}
			r.journal.Begun[m.HostID] = was
			if r.action == restart {
				restarts[m.HostID] = was.Generation
			}
		}

		// Without the owner in the journal, no later run could take over the leases.
		if err := r.journal.save(); err != nil {
			return err
		}
		return r.begin(ctx, group, restarts)
	})
}

// observe returns the state of a node before this run, or an earlier one, has stopped it.
func (r *rolling) observe(ctx context.Context, m report.Member) (before, error) {
	if was, ok := r.journal.Begun[m.HostID]; ok {
		return was, nil
	}
	c, err := r.condition(ctx, m)
	switch {
	case err != nil && r.isLeased[m.HostID]:
		return before{}, nil // a run with other arguments has stopped it, so any generation is a new one
	case isSilent(err):
		return before{}, refusal{report.MaintenanceVerdict{Obstacle: err.Error(), Outlook: report.OutlookOutage}}
	case err != nil:
		return before{}, err
	}
	v, err := operation.Version.Ask(ctx, r.member(m), report.Empty{})
	return before{Generation: c.Generation, Build: v.Build, Troubled: c.Mode == report.Serving && c.Problem != ""}, err
}

// finish ends the leases of nodes that are done, and records them. In the opposite order, a run that is interrupted in
// between would skip the nodes and leave their leases.
func (r *rolling) finish(ctx context.Context, done []report.Member) error {
	if len(done) == 0 {
		return nil
	}
	if r.action != drain {
		err := r.end(ctx, done)
		if err != nil && !r.force {
			return err
		}
		if err != nil {
			r.printf("%s: a lease may remain; see ctl maintenance status: %v", describe(done...), err)
		}
	}
	for _, m := range done {
		delete(r.journal.Begun, m.HostID)
		delete(r.isLeased, m.HostID)
		r.journal.Done = append(r.journal.Done, m.HostID)
		r.printf("[%d/%d] %s: done", len(r.journal.Done), r.total, describe(m))
	}
	return r.journal.save()
}
