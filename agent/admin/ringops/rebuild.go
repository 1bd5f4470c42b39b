package ringops

import (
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
	"helenus/internal/ring"
	"helenus/internal/token"
)

// rebuild streams this node's data again from other replicas.
func (a *Admin) rebuild(ctx context.Context, r report.RebuildRequest, p *job.Progress) error {
	what, err := a.rebuildOf(r)
	if err != nil {
		return err
	}
	// the obstacle may be transient; otherwise Rebuild reports it
	copies, _ := a.opts.Mover.PreviewRebuild(what)
	what.Job = p.ID()
	what.Notify = p.SetSummary
	expected := a.estimate(ctx, copies).Bytes
	return withProgress(ctx, p, func(context.Context) (done, total int64) {
		done, total = a.opts.Mover.Progress()
		return done, max(total, expected)
	}, func() error { return a.opts.Mover.Rebuild(ctx, what) })
}

// previewRebuild returns what a rebuild would stream, or why it would fail.
func (a *Admin) previewRebuild(ctx context.Context, r report.RebuildRequest) (report.Preview, error) {
	what, err := a.rebuildOf(r)
	if err != nil {
		return report.Preview{}, err
	}
	copies, err := a.opts.Mover.PreviewRebuild(what)
	if err != nil {
		return report.Preview{}, report.AsConflict(err)
	}
	return a.receivers(ctx, a.opts.Members.State(), copies), nil
}

// rebuildOf validates a request, with nodetool's error messages.
func (a *Admin) rebuildOf(r report.RebuildRequest) (what movement.Rebuild, err error) {
	state := a.opts.Members.State()
	me := state.Node(a.opts.Members.Self())
	if me == nil {
		return what, a.opts.Members.ErrNotMember()
	}

	known := map[string]bool{}
	for _, dc := range state.Topology.Datacenters() {
		known[string(dc)] = true
	}
	from := helenus.Datacenter(r.Datacenter)
	switch {
	case r.Keyspace == "" && r.Tokens != "":
		return what, report.Errorf(report.Invalid, "Cannot specify tokens without keyspace.")
	case from != "" && !known[r.Datacenter]:
		return what, report.Errorf(report.Invalid,
			"Provided datacenter '%s' is not a valid datacenter, available datacenters are: %s",
			from, strings.Join(slices.Sorted(maps.Keys(known)), ","))
	case r.ExcludeLocal && from == me.Datacenter:
		return what, report.Errorf(report.Invalid,
			"Cannot set source data center to be local data center, when excludeLocalDataCenter flag is set")
	case r.Keyspace != "" && (state.Schema.Keyspaces[r.Keyspace] == nil || state.Schema.Keyspaces[r.Keyspace].Virtual):
		return what, report.Errorf(report.NotFound, "Keyspace [%s] does not exist.", r.Keyspace)
	}

	sources := map[helenus.HostID]bool{}
	for _, text := range r.Sources {
		found := meta.FindNodes(state, text)
		if len(found) == 0 {
			return what, report.Errorf(report.Invalid, "%q is not the address of a member; ctl status lists them", text)
		}
		for _, n := range found {
			sources[n.HostID] = true
		}
	}

	what = movement.Rebuild{Keyspace: r.Keyspace, From: func(n *ring.Node) bool {
		if from != "" && n.Datacenter != from {
			return false
		}
		if r.ExcludeLocal && n.Datacenter == me.Datacenter {
			return false
		}
		return len(sources) == 0 || sources[n.HostID]
	}}
	if r.Tokens != "" {
		what.Ranges, err = parseRanges(state.Partitioner, r.Tokens)
		if err != nil {
			return what, report.Errorf(report.Invalid, "%s", err.Error())
		}
	}
	return what, nil
}

// parseRanges parses nodetool's list of ranges: (start,end],(start,end].
func parseRanges(p token.Partitioner, text string) (out []token.Range, err error) {
	for rest := strings.TrimSpace(text); rest != ""; {
		one, more, closed := strings.Cut(rest, "]")
		left, right, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(one), "("), ",")
		if !closed || !ok || !strings.HasPrefix(strings.TrimSpace(one), "(") {
			return nil, fmt.Errorf("invalid range %q: expected (start,end],(start,end]", rest)
		}
		var r token.Range
		r.Left, err = p.Parse(strings.TrimSpace(left))
		if err == nil {
			r.Right, err = p.Parse(strings.TrimSpace(right))
		}
		if err != nil {
			return nil, fmt.Errorf("range %s]: %w", one, err)
		}
		out = append(out, r)
		rest = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(more), ","))
	}
	return out, nil
}
