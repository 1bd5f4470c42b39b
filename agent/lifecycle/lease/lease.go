package lease

import (
	"cmp"
	"context"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/members"
	"helenus/agent/cluster/metalog"
	"helenus/agent/hint"
	"helenus/agent/job"
	"helenus/agent/lifecycle"
	"helenus/agent/lifecycle/health"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Options configure an Arbiter.
type Options struct {
	Cluster    *metalog.Log
	Members    *members.Directory
	Gossip     *gossip.Gossip
	Service    *lifecycle.Service
	Health     *health.Monitor
	Hints      *hint.Hints
	Generation int64
	Now        func() time.Time
	Log        *slog.Logger
}

// Arbiter serves the maintenance operations on one node.
type Arbiter struct {
	opts   Options
	record job.Record[struct{}, []lease]
}

// lease is the stored form of one owner's lease of one node. Only --force gives a node several.
// meta.State.LeaseOwners reads it too.
type lease struct {
	Host    string         `json:"host"`
	Owner   string         `json:"owner"`
	Creator report.Creator `json:"creator"`
	Since   int64          `json:"since"` // Unix seconds
	// Generation is the node's generation before a plain restart. It is 0 if only the owner ends the lease.
	Generation int64 `json:"generation,omitempty"`
}

// New returns an Arbiter.
func New(opts Options) *Arbiter {
	return &Arbiter{opts: opts,
		record: job.Record[struct{}, []lease]{Kind: meta.LeasesJob, Metadata: opts.Cluster, Planned: true}}
}

// Handlers returns the operations of this package.
func (a *Arbiter) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.CheckMaintenance.By(a.check),
		operation.BeginMaintenance.By(a.begin),
		operation.EndMaintenance.By(a.end),
		operation.Leases.By(a.list),
		operation.Condition.By(func(context.Context, report.Empty) (report.Condition, error) {
			return a.condition(), nil
		}),
	}
}

// Controller returns the job that ends this node's lease after a plain restart.
func (a *Arbiter) Controller() job.Controller {
	isOver := func(l lease) bool {
		return l.Host == a.opts.Members.Self().String() && l.Generation != 0 && l.Generation != a.opts.Generation
	}
	isIdle := func(s *meta.State) bool {
		_, leases, _ := a.record.Load(s) // the operations report the error
		return !slices.ContainsFunc(leases, isOver)
	}
	return job.Controller{Kind: meta.LeasesJob, Interval: time.Second, Idle: isIdle,
		OnNode: func(ctx context.Context, s *meta.State) error {
			// A problem that outlasts the restart must not keep the lease. Each check finds it by itself.
			hasStarted := a.opts.Service.Mode() == report.Serving || a.problem() == ""
			if isIdle(s) || !hasStarted {
				return nil
			}
			return a.remove(ctx, isOver)
		}}
}

// problem says why this node does not serve as a replica, or returns "".
func (a *Arbiter) problem() string {
	self := a.opts.Members.State().Node(a.opts.Members.Self())
	mode := a.opts.Service.Mode()
	// A joining node accepts writes long before it serves clients, and a stalled stream does not change that.
	isJoining := mode == report.Starting && self != nil && self.State == ring.Joining
	impairment := a.opts.Health.Impairment()
	switch {
	case mode != report.Serving && !isJoining:
		return "is " + strings.ToLower(string(mode))
	case !a.opts.Gossip.Running():
		return "has gossip disabled"
	case impairment != "":
		return "reports a problem (" + impairment + ")"
	}
	return ""
}

func (a *Arbiter) condition() report.Condition {
	c := report.Condition{Generation: a.opts.Generation, Mode: a.opts.Service.Mode(), Problem: a.problem(),
		Trouble: a.opts.Health.TroubleOf(a.opts.Members.Self()), LoadBytes: a.opts.Health.LoadBytes()}
	c.Votes = a.opts.Gossip.Running() && !isHalted(c.Mode) && a.opts.Cluster.CanVote()
	for _, n := range a.opts.Members.State().Nodes {
		switch {
		case !a.opts.Members.Alive(n.HostID):
			c.SeesDown = append(c.SeesDown, n.HostID.String())
		case a.opts.Health.Unreachable(n.HostID):
			c.CannotReach = append(c.CannotReach, n.HostID.String())
		}
	}
	for _, h := range a.opts.Hints.Hosts() {
		if h.Bytes > 0 {
			c.HintsFor = append(c.HintsFor, h.Host.String())
		}
	}
	return c
}

// isHalted reports whether a node in some mode serves nothing until it is restarted.
func isHalted(mode report.Mode) bool { return mode != report.Starting && mode != report.Serving }

// survey asks all members for their condition, and leaves out the members that do not respond. Gossip would not do: it
// takes seconds to notice a crash or a return, and says nothing of hints or of what other coordinators see.
func (a *Arbiter) survey(ctx context.Context, s *meta.State) map[helenus.HostID]*report.Condition {
	responses := make([]*report.Condition, len(s.Nodes))
	var wg sync.WaitGroup
	for i, n := range s.Nodes {
		if n.HostID == a.opts.Members.Self() {
			responses[i] = new(a.condition())
			continue
		}
		wg.Go(func() {
			if c, err := members.Query(ctx, a.opts.Members, n.HostID.String(), operation.Condition); err == nil {
				responses[i] = &c
			}
		})
	}
	wg.Wait()
	conditions := map[helenus.HostID]*report.Condition{}
	for i, c := range responses {
		if c != nil {
			conditions[s.Nodes[i].HostID] = c
		}
	}
	return conditions
}

// ownerForm keeps an owner short, and safe to print as a part of a command.
var ownerForm = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@:-]{0,63}$`)

// newDecision validates a request. The result lacks the conditions of the members.
func (a *Arbiter) newDecision(r report.MaintenanceRequest, leases []lease) (*decision, error) {
	level, err := helenus.ParseConsistency(cmp.Or(r.Consistency, helenus.LocalQuorum.String()))
	if err != nil {
		return nil, report.Errorf(report.Invalid, "%v", err)
	}
	if !ownerForm.MatchString(r.Owner) {
		return nil, report.Errorf(report.Invalid, "the owner of a lease must have 1 to 64 letters, digits or ._@:- "+
			"and begin with a letter or digit, got %q", r.Owner)
	}
	s := a.opts.Members.State()
	if s.Node(a.opts.Members.Self()) == nil {
		return nil, a.opts.Members.ErrNotMember()
	}
	stopping, err := findMembers(s, r.Members)
	if err != nil {
		return nil, err
	}
	return &decision{state: s, leases: leases, owner: r.Owner, stopping: stopping, level: level,
		isLenient: r.Consistency == "", permanent: r.Permanent, keepsData: r.KeepsData}, nil
}

func findMembers(s *meta.State, names []string) (hosts []helenus.HostID, _ error) {
	if len(names) == 0 {
		return nil, report.Errorf(report.Invalid, "the request names no member")
	}
	for _, name := range names {
		n := meta.FindNode(s, name)
		if n == nil {
			return nil, report.Errorf(report.NotFound, "no member has the address or host ID %q; ctl status lists them",
				name)
		}
		if !slices.Contains(hosts, n.HostID) {
			hosts = append(hosts, n.HostID)
		}
	}
	return hosts, nil
}

func (a *Arbiter) check(ctx context.Context, r report.MaintenanceRequest) (report.MaintenanceVerdict, error) {
	_, leases, err := a.record.Load(a.opts.Members.State())
	if err != nil {
		return report.MaintenanceVerdict{}, err
	}
	d, err := a.newDecision(r, leases)
	if err != nil {
		return report.MaintenanceVerdict{}, err
	}
	d.conditions = a.survey(ctx, d.state)
	d.speeds = a.opts.Health.Slowness().Judge()
	return d.verdict(), nil
}

func (a *Arbiter) begin(ctx context.Context, r report.LeaseRequest) (report.Empty, error) {
	warning := ""
	// The check runs again whenever another lease has been taken or ended before this one is committed.
	err := a.record.Update(ctx, func(_ *struct{}, leases *[]lease) error {
		d, err := a.newDecision(r.Maintenance, *leases)
		if err != nil {
			return err
		}

		if !r.Force {
			d.conditions = a.survey(ctx, d.state)
			v := d.verdict()
			if v.Obstacle != "" {
				return report.Errorf(report.Conflict, "%s", v.Obstacle)
			}
			warning = v.Warning
		}

		*leases = slices.DeleteFunc(*leases, func(l lease) bool {
			n := meta.FindNode(d.state, l.Host)
			return n == nil || (l.Owner == d.owner && slices.Contains(d.stopping, n.HostID))
		})
		for _, id := range d.stopping {
			*leases = append(*leases, lease{Host: id.String(), Owner: d.owner, Since: a.opts.Now().Unix(),
				Creator: operation.CallerOf(ctx).Creator(), Generation: r.Restarts[id.String()]})
		}
		return nil
	})

	if err == nil && warning != "" {
		a.opts.Log.Warn("granted a maintenance lease that costs some keyspaces their quorums", "detail", warning)
	}
	return report.Empty{}, report.AsConflict(err)
}

func (a *Arbiter) end(ctx context.Context, r report.LeaseRelease) (report.Empty, error) {
	// An outdated copy of the metadata may lack the lease, which would then stay although this call has succeeded.
	s, err := meta.CatchUp(ctx, a.opts.Cluster)
	if err != nil {
		return report.Empty{}, report.AsConflict(err)
	}
	hosts, err := findMembers(s, r.Members)
	if err != nil {
		return report.Empty{}, err
	}
	return report.Empty{}, report.AsConflict(a.remove(ctx, func(l lease) bool {
		isNamed := slices.ContainsFunc(hosts, func(id helenus.HostID) bool { return id.String() == l.Host })
		return isNamed && (r.Owner == "" || r.Owner == l.Owner)
	}))
}

// remove ends the leases that match.
func (a *Arbiter) remove(ctx context.Context, matches func(lease) bool) error {
	return a.record.Update(ctx, func(_ *struct{}, leases *[]lease) error {
		if !slices.ContainsFunc(*leases, matches) {
			return job.ErrUnchanged
		}
		*leases = slices.DeleteFunc(*leases, matches)
		return nil
	})
}

func (a *Arbiter) list(context.Context, report.Empty) (report.Leases, error) {
	s := a.opts.Members.State()
	_, leases, err := a.record.Load(s)
	out := report.Leases{Leases: []report.Lease{}}
	for _, l := range leases {
		if n := meta.FindNode(s, l.Host); n != nil { // a lease ends with its node's membership
			out.Leases = append(out.Leases, report.Lease{HostID: l.Host, Address: n.Broadcast.Addr().String(),
				Owner: l.Owner, Creator: l.Creator, Since: time.Unix(l.Since, 0).UTC(),
				UntilRestart: l.Generation != 0})
		}
	}
	return out, err
}
