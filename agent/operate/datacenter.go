package operate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/operation"
	"helenus/internal/report"
	"helenus/internal/ring"
)

// replicationPlan is what an operator's command does, in this order: keyspaces get another
// replication, then members leave.
type replicationPlan struct {
	alters  []meta.AlterKeyspace
	leaving []helenus.HostID
}

func (a *Actions) replicate(ctx context.Context, r report.ReplicationRequest, p *job.Progress) error {
	plan, err := planReplication(r)
	if err != nil {
		return err
	}
	return a.carryOutPlan(ctx, plan, p)
}

func (a *Actions) previewReplicate(ctx context.Context, r report.ReplicationRequest) (report.Preview, error) {
	plan, err := planReplication(r)
	if err != nil {
		return report.Preview{}, err
	}
	return a.previewPlan(ctx, plan)
}

func (a *Actions) addDatacenter(ctx context.Context, r report.DatacenterRequest, p *job.Progress) error {
	plan, err := planNewDatacenter(a.cluster.State(), r)
	if err != nil {
		return err
	}
	return a.carryOutPlan(ctx, plan, p)
}

func (a *Actions) previewAddDatacenter(ctx context.Context, r report.DatacenterRequest) (report.Preview, error) {
	plan, err := planNewDatacenter(a.cluster.State(), r)
	if err != nil {
		return report.Preview{}, err
	}
	return a.previewPlan(ctx, plan)
}

func (a *Actions) removeDatacenter(ctx context.Context, r report.DatacenterRequest, p *job.Progress) error {
	plan, err := a.planRemoval(ctx, r)
	if err != nil {
		return err
	}
	return a.carryOutPlan(ctx, plan, p)
}

func (a *Actions) previewRemoveDatacenter(ctx context.Context, r report.DatacenterRequest) (report.Preview, error) {
	plan, err := a.planRemoval(ctx, r)
	if err != nil {
		return report.Preview{}, err
	}
	return a.previewPlan(ctx, plan)
}

// previewPlan tells what nodes get by all steps of a plan, or why one would be refused.
func (a *Actions) previewPlan(ctx context.Context, plan replicationPlan) (report.Preview, error) {
	s := a.cluster.State()
	if s.Node(a.cluster.Self()) == nil {
		return report.Preview{}, a.errNoMember()
	}
	begun, err := a.parts.Mover.PreviewReplication(s, plan.alters...)
	if err != nil {
		return report.Preview{}, refusal(err)
	}
	var copies []meta.KeyspaceCopies
	if s.Movement == nil {
		copies = begun.Copies()
	}
	if len(plan.leaving) > 0 {
		if s, err = movement.Altered(s, plan.alters); err == nil {
			begun, err = a.parts.Mover.Preview(s, meta.BeginMovement{Leaving: plan.leaving})
		}
		if err != nil {
			return report.Preview{}, refusal(err)
		}
		copies = append(copies, begun.Copies()...)
	}
	return a.receivers(ctx, copies), nil
}

// carryOutPlan begins only if all steps are possible, and all data fits.
func (a *Actions) carryOutPlan(ctx context.Context, plan replicationPlan, p *job.Progress) error {
	planned := a.cluster.State().Schema
	if _, err := a.parts.Mover.ReadyToReplicate(ctx, plan.alters...); err != nil {
		return refusal(err)
	}
	preview, err := a.previewPlan(ctx, plan)
	if err == nil {
		err = room(preview.Receivers)
	}
	if err != nil {
		return err
	}
	var done []string
	for _, c := range plan.alters {
		was, is := planned.Keyspaces[c.Name], a.cluster.State().Schema.Keyspaces[c.Name]
		if was == nil || is == nil || was.Replication.Key() != is.Replication.Key() { // the steps before may have taken hours
			return errAfter(done, fmt.Errorf("keyspace %s was altered or dropped while this command ran", c.Name))
		}
		if err := a.changeRing(ctx, p, helenus.HostID{}, func() error { return a.parts.Mover.Replicate(ctx, c) }); err != nil {
			return errAfter(done, fmt.Errorf("keyspace %s: %w", c.Name, err))
		}
		done = append(done, c.Name)
	}
	if len(plan.leaving) == 0 {
		p.Say(fmt.Sprintf("The data is at its new replicas: %s.", strings.Join(done, ", ")))
		return nil
	}
	err = a.changeRing(ctx, p, plan.leaving[0], func() error { return a.parts.Mover.LeaveTogether(ctx, meta.BeginMovement{Leaving: plan.leaving}) })
	if err == nil {
		p.Say("The nodes of the datacenter have left the cluster: stop them, and remove their data.")
	}
	return errAfter(done, err)
}

// errAfter adds to an error which keyspaces keep their new replication.
func errAfter(done []string, err error) error {
	if err == nil || len(done) == 0 || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w. These keyspaces have their new replication and keep it: %s. The same command does the rest", err, strings.Join(done, ", "))
}

func alterReplication(keyspace, class string, options map[string]string) meta.AlterKeyspace {
	options["class"] = class
	return meta.AlterKeyspace{Name: keyspace, Properties: []meta.Property{{Name: "replication", IsMap: true, Map: options}}}
}

func planReplication(r report.ReplicationRequest) (replicationPlan, error) {
	if _, err := strconv.Atoi(r.Factors); err == nil {
		return replicationPlan{alters: []meta.AlterKeyspace{alterReplication(r.Keyspace, ring.SimpleName, map[string]string{ring.FactorOption: r.Factors})}}, nil
	}
	options := map[string]string{}
	for pair := range strings.SplitSeq(r.Factors, ",") {
		at := strings.LastIndexByte(pair, ':')
		if at <= 0 || options[pair[:at]] != "" {
			return replicationPlan{}, report.Errorf(report.Invalid, "%q are no replication factors: give a number, or one for each datacenter, such as dc1:3,dc2:2", r.Factors)
		}
		options[pair[:at]] = pair[at+1:]
	}
	return replicationPlan{alters: []meta.AlterKeyspace{alterReplication(r.Keyspace, ring.NetworkName, options)}}, nil
}

// nodesIn returns the members of a datacenter, none of which may be joining or leaving.
func nodesIn(s *meta.State, datacenter string) (out []*meta.Node, err error) {
	for _, n := range s.Nodes {
		if string(n.Datacenter) != datacenter {
			continue
		}
		if out = append(out, n); n.State != ring.Normal {
			return nil, report.Errorf(report.Conflict, "node %s of datacenter %s is %s: wait until that has ended (ctl movement)", n.Broadcast.Addr(), datacenter, strings.ToLower(n.State.String()))
		}
	}
	if len(out) == 0 {
		return nil, report.Errorf(report.NotFound, "no node is in datacenter %s; ctl status shows where they are. The nodes of a new datacenter are started first", datacenter)
	}
	return out, nil
}

// networkKeyspaces are the keyspaces of users that have replicas by datacenter.
func networkKeyspaces(s *meta.State) []*schema.Keyspace {
	return slices.DeleteFunc(slices.Clone(s.Schema.Sorted()), func(ks *schema.Keyspace) bool {
		return meta.IsSystemKeyspace(ks.Name) || ks.Replication.Class != ring.NetworkName
	})
}

func planNewDatacenter(s *meta.State, r report.DatacenterRequest) (plan replicationPlan, err error) {
	nodes, err := nodesIn(s, r.Name)
	if err != nil {
		return plan, err
	}
	keyspaces := networkKeyspaces(s)
	for _, name := range r.Keyspaces {
		if !slices.ContainsFunc(keyspaces, func(ks *schema.Keyspace) bool { return ks.Name == name }) {
			return plan, report.Errorf(report.NotFound, "there is no keyspace %s with NetworkTopologyStrategy; ctl replication gives a keyspace that strategy", name)
		}
	}
	for _, ks := range keyspaces {
		options := maps.Clone(ks.Replication.Options)
		if options[r.Name] != "" || len(r.Keyspaces) > 0 && !slices.Contains(r.Keyspaces, ks.Name) {
			continue
		}
		factor := r.Factor
		if factor == 0 {
			for _, text := range options {
				n, _ := strconv.Atoi(text) // the metadata has checked it
				factor = max(factor, n)
			}
		}
		if factor > len(nodes) {
			return plan, report.Errorf(report.Conflict, "keyspace %s would have %d replicas in datacenter %s, which has nodes for %d: start more there, or ask for fewer (--rf)", ks.Name, factor, r.Name, len(nodes))
		}
		options[r.Name] = strconv.Itoa(factor)
		plan.alters = append(plan.alters, alterReplication(ks.Name, ring.NetworkName, options))
	}
	if len(plan.alters) == 0 {
		return plan, report.Errorf(report.Conflict, "no keyspace with NetworkTopologyStrategy lacks replicas in datacenter %s; ctl replication changes the factors of a keyspace", r.Name)
	}
	return plan, nil
}

func (a *Actions) planRemoval(ctx context.Context, r report.DatacenterRequest) (plan replicationPlan, err error) {
	s := a.cluster.State()
	nodes, err := nodesIn(s, r.Name)
	if err != nil {
		return plan, err
	}
	for _, n := range nodes {
		if plan.leaving = append(plan.leaving, n.HostID); n.HostID == a.cluster.Self() {
			return plan, report.Errorf(report.Conflict, "this node is in datacenter %s: ask one that stays (ctl -h)", r.Name)
		}
	}
	for _, ks := range networkKeyspaces(s) {
		options := maps.Clone(ks.Replication.Options)
		if options[r.Name] == "" {
			continue
		}
		if delete(options, r.Name); len(options) == 0 {
			return plan, report.Errorf(report.Conflict, "keyspace %s has replicas only in datacenter %s: give it others (ctl replication), or drop it", ks.Name, r.Name)
		}
		plan.alters = append(plan.alters, alterReplication(ks.Name, ring.NetworkName, options))
	}
	if r.Force {
		return plan, nil
	}
	return plan, a.refuseClients(ctx, nodes)
}

// refuseClients is the error of nodes that clients still use.
func (a *Actions) refuseClients(ctx context.Context, nodes []*meta.Node) error {
	for _, n := range nodes {
		if !a.gossip.Alive(n.HostID) {
			continue
		}
		facts, err := askMember(ctx, a, n.HostID.String(), operation.Facts)
		if err != nil {
			return report.Errorf(report.Conflict, "node %s does not say whether clients use it (%s): try again, or go on without knowing (--force)", n.Broadcast.Addr(), err.Error())
		}
		if connections := facts.Values("connections"); len(connections) > 0 && connections[0].Number > 0 {
			return report.Errorf(report.Conflict, "clients are connected to node %s (ctl clientstats), and their requests at LOCAL_QUORUM would fail: move them to another datacenter, or go on (--force)", n.Broadcast.Addr())
		}
	}
	return nil
}
