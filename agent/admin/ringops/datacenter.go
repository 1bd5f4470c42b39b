package ringops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// replicationPlan is the metadata change for a replication or datacenter command.
type replicationPlan struct {
	change meta.ChangeReplicas
	done   string // the job's summary on success
	remark string // appended to the summary and the dry run; may be empty
}

// planner validates a request and returns its plan.
type planner[R any] func(context.Context, *meta.State, R) (replicationPlan, error)

// execute returns the job that plans a request, checks that its data fits, and waits for the movement.
func execute[R any](a *Admin, planFor planner[R]) func(context.Context, R, *job.Progress) error {
	return func(ctx context.Context, r R, p *job.Progress) error {
		plan, err := planFor(ctx, a.opts.Members.State(), r)
		if err != nil {
			return err
		}
		if _, err := a.opts.Mover.ReadyToReplicate(ctx, plan.change); err != nil {
			return report.AsConflict(err)
		}
		preview, err := a.previewPlan(ctx, plan)
		if err == nil {
			err = checkReceivers(preview.Receivers, remedyFor(a.opts.Members.State(), a.isAnyDown()))
		}
		if err != nil {
			return err
		}
		var host helenus.HostID
		if len(plan.change.Leaving) > 0 {
			host = plan.change.Leaving[0]
		}
		if err := a.changeRing(ctx, p, host, func() error {
			return a.opts.Mover.Replicate(ctx, plan.change)
		}); err != nil {
			return err
		}
		p.SetSummary(strings.TrimSpace(plan.done + " " + plan.remark))
		return nil
	}
}

// dryRun returns the handler that previews a request.
func dryRun[R any](a *Admin, planFor planner[R]) func(context.Context, R) (report.Preview, error) {
	return func(ctx context.Context, r R) (report.Preview, error) {
		plan, err := planFor(ctx, a.opts.Members.State(), r)
		if err != nil {
			return report.Preview{}, err
		}
		return a.previewPlan(ctx, plan)
	}
}

// previewPlan returns what a plan would change and how much data each node would receive, or why it would be rejected.
func (a *Admin) previewPlan(ctx context.Context, plan replicationPlan) (report.Preview, error) {
	s := a.opts.Members.State()
	if s.Node(a.opts.Members.Self()) == nil {
		return report.Preview{}, a.opts.Members.ErrNotMember()
	}
	begun, err := a.opts.Mover.PreviewReplication(s, plan.change)
	if err != nil {
		return report.Preview{}, report.AsConflict(err)
	}
	var copies []meta.KeyspaceCopies
	if s.Movement == nil {
		copies = begun.Copies()
	}
	out := a.receivers(ctx, begun, copies)
	for _, k := range plan.change.Keyspaces {
		if was, is := factors(s.Schema.Keyspaces[k.Keyspace].Replication),
			factors(begun.Schema.Keyspaces[k.Keyspace].Replication); was != is {
			out.Notes = append(out.Notes, fmt.Sprintf("Keyspace %s would go from %s to %s.", k.Keyspace, was, is))
		}
	}
	for _, id := range plan.change.Leaving {
		out.Notes = append(out.Notes, fmt.Sprintf("Node %s would leave the cluster.", a.opts.Members.Name(id)))
	}
	if plan.remark != "" {
		out.Notes = append(out.Notes, plan.remark)
	}
	return out, nil
}

// factors formats a replication as "dc1:3,dc2:2" or "SimpleStrategy 3".
func factors(r schema.Replication) string {
	if r.Class != ring.NetworkName {
		return strings.TrimSpace(r.Class + " " + r.Options[ring.FactorOption])
	}
	var pairs []string
	for _, dc := range slices.Sorted(maps.Keys(r.Options)) {
		pairs = append(pairs, dc+":"+r.Options[dc])
	}
	return strings.Join(pairs, ",")
}

// alter adds a change of ks to NetworkTopologyStrategy with the given factors.
func (p *replicationPlan) alter(ks *schema.Keyspace, options map[string]string) {
	to := schema.Replication{Class: ring.NetworkName, Options: options}
	p.change.Keyspaces = append(p.change.Keyspaces,
		meta.ReplicationChange{Keyspace: ks.Name, From: ks.Replication, To: to})
}

func (a *Admin) planReplication(
	ctx context.Context, s *meta.State, r report.ReplicationRequest,
) (plan replicationPlan, err error) {
	ks := s.Schema.Keyspaces[r.Keyspace]
	if ks == nil {
		return plan, errNoKeyspace(r.Keyspace)
	}
	if len(r.AlsoIn) > 0 && !r.LoseWrites {
		return plan, report.Errorf(report.Invalid, "--also-in requires --lose-writes")
	}
	for _, name := range r.AlsoIn {
		if s.Schema.Keyspaces[name] == nil {
			return plan, errNoKeyspace(name)
		}
	}

	to, err := parseFactors(s, r.Factors)
	if err != nil {
		return plan, err
	}
	plan.change.Keyspaces = []meta.ReplicationChange{{Keyspace: ks.Name, From: ks.Replication, To: to}}
	plan.done = fmt.Sprintf("Keyspace %s is fully replicated.", ks.Name)
	if r.Force || !byDatacenter(ks) {
		return plan, nil
	}

	if to.Class != ring.NetworkName {
		return plan, report.Errorf(report.Conflict,
			"keyspace %s uses NetworkTopologyStrategy (%s), and a single number would switch "+
				"it to SimpleStrategy, which ignores datacenters and racks: "+
				"give a factor per datacenter, or use --force", ks.Name, factors(ks.Replication))
	}

	for _, dc := range slices.Sorted(maps.Keys(ks.Replication.Options)) {
		if factorOf(to.Options[dc]) > 0 || meta.IsSystemKeyspace(ks.Name) {
			continue
		}
		if err := a.refuseClients(ctx, nodesIn(s, dc)); err != nil {
			return plan, report.Errorf(report.Conflict,
				"keyspace %s has %s, and would lose all replicas in datacenter %s; %s", ks.Name,
				factors(ks.Replication), dc, err.Error())
		}
	}
	return plan, nil
}

func parseFactors(s *meta.State, text string) (schema.Replication, error) {
	if _, err := strconv.Atoi(text); err == nil {
		return schema.Replication{Class: ring.SimpleName, Options: map[string]string{ring.FactorOption: text}}, nil
	}
	r := schema.Replication{Class: ring.NetworkName, Options: map[string]string{}}
	for pair := range strings.SplitSeq(text, ",") {
		at := strings.LastIndexByte(pair, ':')
		dc, factor := strings.TrimSpace(pair[:max(at, 0)]), strings.TrimSpace(pair[at+1:])
		if n, err := strconv.Atoi(factor); dc == "" || err != nil || n < 0 || r.Options[dc] != "" {
			return r, report.Errorf(report.Invalid,
				"invalid replication factors %q: give a number, or one per datacenter, such as dc1:3,dc2:2", text)
		}
		if len(nodesIn(s, dc)) == 0 {
			return r, errNoDatacenter(dc)
		}
		r.Options[dc] = factor
	}
	return r, nil
}

// factorOf parses a validated replication factor. An empty one is 0.
func factorOf(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// highestFactor returns the largest replication factor of a keyspace in any datacenter.
func highestFactor(ks *schema.Keyspace) (factor int) {
	for _, text := range ks.Replication.Options {
		factor = max(factor, factorOf(text))
	}
	return factor
}

func errNoKeyspace(name string) error {
	return report.Errorf(report.NotFound, "unknown keyspace %s; ctl describecluster lists the keyspaces", name)
}

func errNoDatacenter(name string) error {
	return report.Errorf(report.NotFound, "no node is in datacenter %s; ctl status lists the datacenters", name)
}

func nodesIn(s *meta.State, datacenter string) []*meta.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes),
		func(n *meta.Node) bool { return string(n.Datacenter) != datacenter })
}

func errUnsettled(n *meta.Node) error {
	return report.Errorf(report.Conflict, "node %s of datacenter %s is %s: wait until it has finished (ctl movement)",
		n.Broadcast.Addr(), n.Datacenter, strings.ToLower(n.State.String()))
}

func byDatacenter(ks *schema.Keyspace) bool { return ks.Replication.Class == ring.NetworkName }

// keyspacesWhere returns the comma-separated names of the user keyspaces that match.
func keyspacesWhere(s *meta.State, match func(*schema.Keyspace) bool) string {
	var names []string
	for _, ks := range s.Schema.Sorted() {
		if !meta.IsSystemKeyspace(ks.Name) && match(ks) {
			names = append(names, ks.Name)
		}
	}
	return strings.Join(names, ", ")
}

// planNewDatacenter plans adding a datacenter. The plan includes keyspaces that already have replicas there, so that a
// repeated command waits for data that is still moving.
func planNewDatacenter(_ context.Context, s *meta.State, r report.DatacenterRequest) (plan replicationPlan, err error) {
	nodes := nodesIn(s, r.Name)
	if len(nodes) == 0 {
		return plan, report.Errorf(report.NotFound, "%s. Start the nodes of the new datacenter first",
			errNoDatacenter(r.Name).Error())
	}
	if i := slices.IndexFunc(nodes, func(n *meta.Node) bool { return n.State != ring.Normal }); i >= 0 {
		return plan, errUnsettled(nodes[i])
	}

	keyspaces, err := keyspacesToAdd(s, r.Keyspaces)
	if err != nil {
		return plan, err
	}

	var names []string
	for _, ks := range keyspaces {
		options := maps.Clone(ks.Replication.Options)
		switch has, factor := factorOf(options[r.Name]), cmp.Or(r.Factor, highestFactor(ks)); {
		case has > 0 && r.Factor != 0 && has != r.Factor:
			plan.remark += fmt.Sprintf("Keyspace %s keeps its replication factor %d there; use ctl replication "+
				"to change it. ", ks.Name, has)
		case has > 0:
		case factor > len(nodes) && !meta.IsSystemKeyspace(ks.Name):
			return plan, report.Errorf(report.Conflict,
				"keyspace %s would have %d replicas in datacenter %s, whose node count "+
					"is %d: start more nodes there, or lower --rf", ks.Name, factor, r.Name, len(nodes))
		default:
			options[r.Name] = strconv.Itoa(min(factor, len(nodes)))
		}
		plan.alter(ks, options)
		names = append(names, ks.Name)
	}

	plan.done = fmt.Sprintf("Datacenter %s has the data of these keyspaces: %s.", r.Name, strings.Join(names, ", "))
	if simple := keyspacesWhere(s, func(ks *schema.Keyspace) bool {
		return ks.Replication.Class == ring.SimpleName
	}); simple != "" && len(r.Keyspaces) == 0 {
		plan.remark += fmt.Sprintf("These keyspaces use SimpleStrategy, so LOCAL_QUORUM requests may find too few "+
			"replicas in any datacenter: %s. Use ctl replication to give them a factor per datacenter.", simple)
	}
	plan.remark = strings.TrimSpace(plan.remark)
	return plan, nil
}

// keyspacesToAdd returns the named keyspaces, or all with NetworkTopologyStrategy if none is named.
func keyspacesToAdd(s *meta.State, names []string) ([]*schema.Keyspace, error) {
	for _, name := range names {
		if ks := s.Schema.Keyspaces[name]; ks == nil {
			return nil, errNoKeyspace(name)
		} else if !byDatacenter(ks) {
			return nil, report.Errorf(report.Conflict,
				"keyspace %s uses %s, not NetworkTopologyStrategy; convert it with ctl replication", name,
				ks.Replication.Class)
		}
	}
	if len(names) == 0 && keyspacesWhere(s, byDatacenter) == "" {
		return nil, report.Errorf(report.Conflict,
			"no keyspace has NetworkTopologyStrategy; convert one with ctl replication")
	}
	return slices.DeleteFunc(slices.Clone(s.Schema.Sorted()), func(ks *schema.Keyspace) bool {
		return !byDatacenter(ks) || (len(names) > 0 && !slices.Contains(names, ks.Name))
	}), nil
}

const (
	datacenterWithdrawn = "No keyspace has replicas in datacenter %s any more."
	datacenterLeft      = "The nodes of the datacenter have left the cluster: stop them, and remove their data."
)

// planRemoval plans removing a datacenter. It also handles a datacenter that has no nodes left but that keyspaces still
// refer to.
func (a *Admin) planRemoval(
	ctx context.Context, s *meta.State, r report.DatacenterRequest,
) (plan replicationPlan, err error) {
	me := s.Node(a.opts.Members.Self())
	nodes := nodesIn(s, r.Name)
	if me == nil {
		return plan, a.opts.Members.ErrNotMember()
	}

	plan.done = fmt.Sprintf(datacenterWithdrawn, r.Name)
	for _, n := range nodes {
		if n == me {
			return plan, report.Errorf(report.Conflict,
				"this node is in datacenter %s: run the command on a node that stays (ctl -h)", r.Name)
		}
		if n.State != ring.Normal && n.State != ring.Leaving && !r.LoseWrites {
			return plan, errUnsettled(n)
		}
		plan.change.Leaving = append(plan.change.Leaving, n.HostID)
		plan.done = datacenterLeft
	}

	for _, ks := range s.Schema.Sorted() {
		if err := plan.withdraw(s, ks, r.Name, string(me.Datacenter)); err != nil {
			return plan, err
		}
	}
	if len(nodes)+len(plan.change.Keyspaces) == 0 {
		return plan, errNoDatacenter(r.Name)
	}

	if r.Force {
		return plan, nil
	}
	return plan, a.refuseClients(ctx, nodes)
}

// withdraw removes a datacenter from a keyspace's replication. A system keyspace that has no other replicas moves to
// the datacenter given by the argument home.
func (p *replicationPlan) withdraw(s *meta.State, ks *schema.Keyspace, datacenter, home string) error {
	system := meta.IsSystemKeyspace(ks.Name)
	options := maps.Clone(ks.Replication.Options)
	if !byDatacenter(ks) {
		factor := factorOf(options[ring.FactorOption])
		stay := len(s.Nodes) - len(nodesIn(s, datacenter))
		if !system && factor > stay && stay < len(s.Nodes) {
			return report.Errorf(report.Conflict, "keyspace %s has %d replicas, but the node count would drop to %d: "+
				"lower its replication factor (ctl replication)", ks.Name, factor, stay)
		}
		if s.PlacedBy(ks).Options[datacenter] != "" { // its ALTER KEYSPACE is waiting, and must move with the nodes
			p.change.Keyspaces = append(p.change.Keyspaces,
				meta.ReplicationChange{Keyspace: ks.Name, From: ks.Replication, To: ks.Replication})
		}
		return nil
	}
	if options[datacenter] == "" && s.PlacedBy(ks).Options[datacenter] == "" {
		return nil
	}
	delete(options, datacenter)
	if len(options) == 0 {
		if !system {
			return report.Errorf(report.Conflict, "keyspace %s has replicas only in datacenter %s: add replicas "+
				"elsewhere (ctl replication), or drop it", ks.Name, datacenter)
		}
		options[home] = strconv.Itoa(min(highestFactor(ks), len(nodesIn(s, home))))
	}
	p.alter(ks, options)
	return nil
}

// refuseClients returns an error if any of the live nodes has client connections, or does not respond.
func (a *Admin) refuseClients(ctx context.Context, nodes []*meta.Node) error {
	for _, n := range nodes {
		if !a.opts.Members.Alive(n.HostID) {
			continue
		}
		stats, err := members.Query(ctx, a.opts.Members, n.HostID.String(), operation.Metrics)
		if err != nil {
			return report.Errorf(report.Conflict,
				"cannot check node %s for client connections (%s): try again, or skip the check with --force",
				a.opts.Members.Name(n.HostID), err.Error())
		}
		if connections := stats.Values("connections"); len(connections) > 0 && connections[0].Number > 0 {
			return report.Errorf(report.Conflict,
				"clients are connected to node %s (ctl clientstats), and their requests at "+
					"LOCAL_QUORUM would fail: move them to another datacenter, or use --force",
				a.opts.Members.Name(n.HostID))
		}
	}
	return nil
}
