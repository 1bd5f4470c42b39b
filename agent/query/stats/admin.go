package stats

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

const (
	// concurrency bounds the nodes that are queried at once, and clusterTimeout the time for all of them.
	concurrency    = 32
	clusterTimeout = 3 * time.Second
	// statementsMax is shared among the nodes, so that a large cluster does not send more than a small one. Each node may
	// still send its statementsMin costliest statements.
	statementsMax, statementsMin = 20 * EntriesMax, 100
)

// Admin reports the statistics of this node and of the cluster.
type Admin struct {
	Registry *Registry
	State    func() *meta.State
	Alive    func(helenus.HostID) bool
	Members  operation.Members
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{operation.NodeStatements.By(a.ofNode), operation.Statements.By(a.ofCluster)}
}

// WithoutRoles returns the totals of this node, with one entry for each statement, whichever roles have run it.
func (a *Admin) WithoutRoles() []report.Statement {
	own := a.Registry.Report(report.StatementsRequest{Total: true})
	for i := range own.Statements {
		own.Statements[i].Role = ""
	}
	return merge([]*report.Statements{&own}).Statements
}

// ofNode withholds what identifies an application from callers who could not see it in the audit log either.
func (a *Admin) ofNode(ctx context.Context, q report.StatementsRequest) (report.Statements, error) {
	out := a.Registry.Report(q)
	out.Withheld = operation.CallerOf(ctx).Level < operation.Administer
	if !out.Withheld {
		return out, nil
	}
	for i := range out.Statements {
		s := &out.Statements[i]
		s.Text = ""
		s.Role = ""
		s.SlowClient = ""
	}
	return out, nil
}

func (a *Admin) ofCluster(ctx context.Context, q report.StatementsRequest) (report.Statements, error) {
	return a.Cluster(ctx, q), nil
}

// Cluster adds up the statistics of all nodes that respond within three seconds, as the caller in ctx may see them.
func (a *Admin) Cluster(ctx context.Context, q report.StatementsRequest) report.Statements {
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	state := a.State()
	nodes := state.Nodes
	// A statement that is among the costliest of the cluster need not be so on each node.
	each := report.StatementsRequest{Total: q.Total, Limit: max(statementsMax/max(len(nodes), 1), statementsMin)}
	responses := make([]*report.Statements, len(nodes))
	var g errgroup.Group
	g.SetLimit(concurrency)
	for i, n := range nodes {
		g.Go(func() error {
			responses[i] = a.query(ctx, n, each)
			return nil
		})
	}
	_ = g.Wait() // a node that has failed has no response
	out := merge(responses)
	for i, n := range nodes {
		if responses[i] == nil {
			out.Missing = append(out.Missing, state.NameOf(n.Broadcast))
		}
	}
	slices.SortFunc(out.Missing, report.CompareAddresses)
	keepCostliest(&out, q.Limit)
	return out
}

// query returns the statistics of a member, or nil.
func (a *Admin) query(ctx context.Context, n *meta.Node, q report.StatementsRequest) *report.Statements {
	if !a.Alive(n.HostID) {
		return nil
	}
	member, err := a.Members.Node(n.HostID.String())
	if err != nil {
		return nil
	}
	response, err := operation.NodeStatements.Ask(ctx, member, q)
	if err != nil {
		return nil
	}
	return &response
}

// merge adds up the responses of nodes by statement and role. It skips nil responses.
func merge(responses []*report.Statements) report.Statements {
	out := report.Statements{Statements: []report.Statement{}}
	index := map[[2]string]int{}
	for _, r := range responses {
		if r == nil {
			continue
		}
		out.Others.Add(&r.Others)
		out.Withheld = out.Withheld || r.Withheld
		for _, s := range r.Statements {
			key := [2]string{s.ID, s.Role}
			if at, ok := index[key]; ok {
				mergeStatement(&out.Statements[at], &s)
				continue
			}
			index[key] = len(out.Statements)
			out.Statements = append(out.Statements, s)
		}
	}
	return out
}

func mergeStatement(sum, s *report.Statement) {
	sum.Add(&s.StatementCounts)
	sum.MaxMicros = max(sum.MaxMicros, s.MaxMicros)
	for _, b := range s.Latencies {
		at, found := slices.BinarySearchFunc(sum.Latencies, b,
			func(a, b report.LatencyBucket) int { return cmp.Compare(a.EndNanos, b.EndNanos) })
		if found {
			sum.Latencies[at].Count += b.Count
		} else {
			sum.Latencies = slices.Insert(sum.Latencies, at, b)
		}
	}
	sum.SetP99()
	if s.LastSlow.After(sum.LastSlow) {
		sum.LastSlow, sum.SlowClient = s.LastSlow, s.SlowClient
	}
	// The nodes may have sampled different partitions, so their estimates cannot be added.
	if s.Growth.Bytes > sum.Growth.Bytes {
		sum.Growth = s.Growth
	}
}
