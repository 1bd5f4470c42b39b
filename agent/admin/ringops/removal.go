package ringops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// rangesAtRisk are the token ranges in which a forced command may lose acknowledged writes, by keyspace.
type rangesAtRisk map[string][]token.Range

// add adds the ranges of the gaps to r, and reports whether any of them were not at risk before.
func (r rangesAtRisk) add(gaps []movement.Gap) (grown bool) {
	more := rangesAtRisk{}
	for _, g := range gaps {
		more[g.Keyspace] = append(more[g.Keyspace], g.Range)
	}
	for keyspace, ranges := range more {
		ranges = token.Normalize(append(ranges, r[keyspace]...))
		grown = grown || !slices.Equal(ranges, r[keyspace])
		r[keyspace] = ranges
	}
	return grown
}

// shownRangesMax limits the ranges per keyspace in human-readable output. The log and the JSON output of a dry run list
// all ranges.
const shownRangesMax = 16

// lines returns one sentence per keyspace, and a warning if the removal leaves the dead nodes in the cluster.
func (r rangesAtRisk) lines(p token.Partitioner, removal movement.Removal) (out []string) {
	for _, keyspace := range slices.Sorted(maps.Keys(r)) {
		share := 0.0
		for _, x := range r[keyspace] {
			share += p.Share(x.Left, x.Right)
		}
		texts := formatRanges(p, r[keyspace])
		if more := len(texts) - shownRangesMax; more > 0 {
			texts = append(texts[:shownRangesMax], fmt.Sprintf("and %d more ranges", more))
		}
		out = append(out, fmt.Sprintf("Acknowledged writes may be lost in keyspace %s, in %.3g%% of the ring: %s.",
			keyspace, 100*share, strings.Join(texts, ", ")))
	}
	if len(out) > 0 && removal.Replication != nil {
		out = append(out, movement.CutOffWarning+".")
	}
	return out
}

func formatRanges(p token.Partitioner, ranges []token.Range) (out []string) {
	for _, x := range ranges {
		out = append(out, fmt.Sprintf("(%s,%s]", p.Format(x.Left), p.Format(x.Right)))
	}
	return out
}

// remove runs a forced removal as a job. Before each step, it lists the ranges that the step puts at risk in the job's
// summary and in the log. The argument done is a message, possibly empty, that is appended to the summary if the job
// succeeds.
func (a *Admin) remove(
	ctx context.Context, p *job.Progress, host helenus.HostID, r movement.Removal, done string,
) error {
	a.opts.Members.AwaitPeers(ctx) // a node that has not been heard from yet must not be declared lost

	partitioner := a.opts.Members.State().Partitioner
	atRisk := rangesAtRisk{}
	var notes []string
	say := func(last string) {
		lines := slices.Concat(notes, atRisk.lines(partitioner, r), []string{last})
		p.SetSummary(strings.TrimSpace(strings.Join(lines, "\n")))
	}

	r.Announce = func(plan *movement.RemovalPlan) {
		if plan.Aborts {
			notes = []string{"The movement that was in progress was aborted; start it again if it is still needed."}
		}
		if plan.Restarts {
			notes = []string{"The movement that was in progress was restarted without the removed nodes."}
		}
		if atRisk.add(plan.AtRisk) {
			for _, keyspace := range slices.Sorted(maps.Keys(atRisk)) {
				a.opts.Log.Warn("forced removal may lose acknowledged writes", "keyspace", keyspace,
					"ranges", strings.Join(formatRanges(partitioner, atRisk[keyspace]), ","))
			}
		}
		if plan.Finishes && plan.Begun != nil {
			say("Waiting for the movement in progress to finish (ctl movement).")
		} else {
			say("")
		}
	}

	if err := a.changeRing(ctx, p, host, func() error { return a.opts.Mover.Remove(ctx, r) }); err != nil {
		say("")
		return err
	}

	if len(atRisk) > 0 {
		done = strings.TrimSpace("Repair these keyspaces to spread what the remaining replicas have (ctl repair). " +
			done)
	}
	say(done)
	return nil
}

// previewRemoval is the dry run of a forced removal.
func (a *Admin) previewRemoval(ctx context.Context, r movement.Removal) (report.Preview, error) {
	return a.previewRemovalIn(ctx, a.opts.Members.State(), r)
}

func (a *Admin) previewRemovalIn(ctx context.Context, s *meta.State, r movement.Removal) (report.Preview, error) {
	plan, err := a.opts.Mover.PlanRemoval(ctx, s, r)
	if err != nil {
		return report.Preview{}, report.AsConflict(err)
	}
	var copies []meta.KeyspaceCopies
	if plan.Begun != nil {
		copies = plan.Begun.Copies()
	}
	out := a.receivers(ctx, cmp.Or(plan.Begun, s), copies)
	atRisk := rangesAtRisk{}
	switch {
	case plan.Aborts:
		out.Notes = append(out.Notes, "The movement in progress would be aborted first.")
	case plan.Restarts:
		out.Notes = append(out.Notes, "The movement in progress would be restarted without the removed nodes.")
	case plan.Finishes:
		out.Notes = append(out.Notes, "The movement in progress would be finished first.")
	}
	atRisk.add(plan.AtRisk)
	out.Notes = append(out.Notes, atRisk.lines(s.Partitioner, r)...)
	for _, keyspace := range slices.Sorted(maps.Keys(atRisk)) {
		for _, x := range atRisk[keyspace] {
			out.AtRisk = append(out.AtRisk, report.RangeAtRisk{Keyspace: keyspace,
				Start: s.Partitioner.Format(x.Left), End: s.Partitioner.Format(x.Right)})
		}
	}
	return out, nil
}

// nodeRemoval is ctl removenode with --force or --lose-writes.
func nodeRemoval(host helenus.HostID, force, loseWrites bool) movement.Removal {
	hosts := []helenus.HostID{host}
	return movement.Removal{
		Change:     movement.RemoveNodes(hosts, force),
		Hosts:      hosts,
		LoseWrites: loseWrites,
		CheckSpace: !force,
	}
}

// assassination is ctl assassinate.
func assassination(hosts []helenus.HostID) movement.Removal {
	return movement.Removal{Change: movement.RemoveNodes(hosts, true), Hosts: hosts, LoseWrites: true}
}

// datacenterRemoval is ctl datacenter remove --lose-writes. It is planned again for each State, because
// the end of another movement changes the members and keyspaces.
func (a *Admin) datacenterRemoval(ctx context.Context, r report.DatacenterRequest) (movement.Removal, error) {
	s := a.opts.Members.State()
	if !knowsDatacenter(s, r.Name) {
		return movement.Removal{}, errNoDatacenter(r.Name)
	}
	if !r.Force {
		if err := a.refuseClients(ctx, nodesIn(s, r.Name)); err != nil {
			return movement.Removal{}, err
		}
	}
	r.Force = true
	change := func(s *meta.State, lost []helenus.HostID) (meta.Change, error) {
		if !knowsDatacenter(s, r.Name) {
			return nil, nil
		}
		plan, err := a.planRemoval(ctx, s, r)
		if err != nil {
			return nil, err
		}
		plan.change.Lost = lost
		return plan.change, nil
	}
	return movement.Removal{Change: change, LoseWrites: true, CheckSpace: true}, nil
}

// knowsDatacenter reports whether a datacenter has a member, or a keyspace has replicas there.
func knowsDatacenter(s *meta.State, name string) bool {
	for _, ks := range s.Schema.Sorted() {
		if byDatacenter(ks) && (ks.Replication.Options[name] != "" || s.PlacedBy(ks).Options[name] != "") {
			return true
		}
	}
	return len(nodesIn(s, name)) > 0
}

func (a *Admin) removeDatacenter(ctx context.Context, r report.DatacenterRequest, p *job.Progress) error {
	if !r.LoseWrites {
		return execute(a, a.planRemoval)(ctx, r, p)
	}
	removal, err := a.datacenterRemoval(ctx, r)
	if err != nil {
		return err
	}
	var host helenus.HostID
	done := fmt.Sprintf(datacenterWithdrawn, r.Name)
	if nodes := nodesIn(a.opts.Members.State(), r.Name); len(nodes) > 0 {
		host, done = nodes[0].HostID, datacenterLeft
	}
	return a.remove(ctx, p, host, removal, done)
}

func (a *Admin) previewDatacenterRemoval(ctx context.Context, r report.DatacenterRequest) (report.Preview, error) {
	if !r.LoseWrites {
		return dryRun(a, a.planRemoval)(ctx, r)
	}
	removal, err := a.datacenterRemoval(ctx, r)
	if err != nil {
		return report.Preview{}, err
	}
	out, err := a.previewRemoval(ctx, removal)
	for _, n := range nodesIn(a.opts.Members.State(), r.Name) {
		out.Notes = append(out.Notes, fmt.Sprintf("Node %s would leave the cluster.", a.opts.Members.Name(n.HostID)))
	}
	return out, err
}
