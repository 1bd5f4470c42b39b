package cli

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/lock"
)

// gate applies the rule of each operation.Kind while a command runs on selected members. It judges the operations that
// the command sends and not the command, because one command can send several kinds: config set --persist changes the
// whole cluster, and config set only one node.
type gate struct {
	cli      *Context
	cmd      *cobra.Command
	gateway  operation.Node
	members  []report.Member // sorted by datacenter and rack
	finished []chan struct{} // closed when the command has ended on the member with that index

	refusal atomic.Pointer[error]
	leasing lock.Mutex // guards owner; held while the leases are being taken
	owner   string     // of the members' leases, once they have been taken
}

func newGate(c *Context, cmd *cobra.Command, gateway operation.Node, members []report.Member) *gate {
	g := &gate{cli: c, cmd: cmd, gateway: gateway, members: members}
	for range members {
		g.finished = append(g.finished, make(chan struct{}))
	}
	return g
}

// gatedNode is the client of the command that runs for one of a gate's members.
type gatedNode struct {
	gate  *gate
	index int
	node  operation.Node
}

// Do implements operation.Node.
func (n gatedNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	if err := n.gate.admit(ctx, n.index, s.KindOf(request)); err != nil {
		return nil, err
	}
	return n.node.Do(ctx, s, request)
}

// To implements operation.Gateway.
func (n gatedNode) To(member string) operation.Node {
	return gatedNode{n.gate, n.index, Member(n.node, member)}
}

// admit blocks until the member with some index may run an operation, or returns why the command must not run.
func (g *gate) admit(ctx context.Context, index int, kind operation.Kind) error {
	switch {
	case kind == operation.ClusterWide:
		g.refuse(Usagef("nothing was changed: this use of %s applies to the whole cluster, so omit --all, --dc and "+
			"--rack", g.cmd.CommandPath()))
	case kind == operation.Disruptive && len(g.members) > 1 && !g.cli.Selection.Force:
		g.leaseOnce(ctx)
	case kind == operation.Heavy && !g.cli.Selection.ParallelRacks:
		return g.awaitEarlierRacks(ctx, index)
	}
	return g.refused()
}

func (g *gate) refuse(err error) { g.refusal.CompareAndSwap(nil, &err) }

// refused returns why the command must not run on any member, or nil.
func (g *gate) refused() error {
	if err := g.refusal.Load(); err != nil {
		return *err
	}
	return nil
}

// awaitEarlierRacks cannot deadlock with the limit on concurrent members, because those start in order.
func (g *gate) awaitEarlierRacks(ctx context.Context, index int) error {
	for i, m := range g.members[:index] {
		if SameRack(m, g.members[index]) {
			break
		}
		select {
		case <-g.finished[i]:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// leaseOnce returns when all members are leased, or the command has been refused.
func (g *gate) leaseOnce(ctx context.Context) {
	g.leasing.Lock()
	defer g.leasing.Unlock()
	if g.owner != "" || g.refused() != nil {
		return
	}
	if err := g.lease(ctx); err != nil {
		g.refuse(Errorf("nothing was changed, because the %d nodes may not stop together: %v; select fewer nodes, "+
			"use ctl rolling, or accept failing requests with --force", len(g.members), err))
	}
}

// lease takes the maintenance leases of all members. They also end with a restart, because close cannot end them if the
// command stops the node at --host.
func (g *gate) lease(ctx context.Context) error {
	r := report.LeaseRequest{
		Maintenance: report.MaintenanceRequest{Members: HostIDs(g.members), Owner: NewLeaseOwner(g.cmd.Name())},
		Restarts:    map[string]int64{},
	}
	conditions, _ := AskEach(ctx, g.gateway, g.members, operation.Condition) // the command reports who is down
	for i, c := range conditions {
		r.Restarts[g.members[i].HostID] = c.Generation
	}
	if _, err := operation.BeginMaintenance.Ask(ctx, g.gateway, r); err != nil {
		return err
	}
	g.owner = r.Maintenance.Owner
	return nil
}

// close ends the leases. From now on, the members count as down for as long as they do not serve.
func (g *gate) close(ctx context.Context) {
	if g.owner == "" {
		return
	}
	_, err := operation.EndMaintenance.Ask(ctx, g.gateway,
		report.LeaseRelease{Members: HostIDs(g.members), Owner: g.owner})
	if err != nil {
		fmt.Fprintf(g.cli.Err, "ctl: the nodes stay leased until they restart, or until ctl maintenance end --all "+
			"--owner %s: %v\n", g.owner, err)
	}
}

// NewLeaseOwner returns a name for the owner of maintenance leases that no other run of a command has.
func NewLeaseOwner(command string) string { return command + "-" + strings.ToLower(rand.Text()[:8]) }

// SameRack reports whether two members are in one rack of one datacenter.
func SameRack(a, b report.Member) bool { return a.Datacenter == b.Datacenter && a.Rack == b.Rack }

// HostIDs returns the host IDs of members.
func HostIDs(members []report.Member) (ids []string) {
	for _, m := range members {
		ids = append(ids, m.HostID)
	}
	return ids
}

// AskEach runs an operation on several members concurrently, and returns the response and the error of each.
func AskEach[Response any](
	ctx context.Context, gateway operation.Node, members []report.Member, o operation.Operation[report.Empty, Response],
) ([]Response, []error) {
	responses := make([]Response, len(members))
	errs := make([]error, len(members))
	var g errgroup.Group
	g.SetLimit(concurrentMembersMax)
	for i, m := range members {
		g.Go(func() error {
			responses[i], errs[i] = o.Ask(ctx, Member(gateway, m.HostID), report.Empty{})
			return nil
		})
	}
	_ = g.Wait() // the errors are in errs
	return responses, errs
}
