package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

const (
	// concurrency bounds the nodes that are queried at once.
	concurrency = 32
	// nodeTimeout bounds the queries to one node, and nodesTimeout those to all. The latter is shorter than the
	// deadline of the operation, so that many hung nodes become findings instead of a timeout.
	nodeTimeout  = 5 * time.Second
	nodesTimeout = 20 * time.Second
)

// Collect reads the cluster-wide reports from here, and the others from each member, for which member returns a client
// by host ID. It fails only if the ring cannot be read.
func Collect(
	ctx context.Context, here operation.Node, member func(id string) (operation.Node, error), now time.Time,
) (*Cluster, error) {
	ring, err := operation.Status.Ask(ctx, here, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}
	c := &Cluster{Now: now, Backup: ring.Backup, Feeds: ring.Feeds}
	note := func(what string, err error) bool {
		if err != nil {
			c.Failures = append(c.Failures, what+": "+err.Error())
		}
		return err == nil
	}
	c.Keyspaces, err = keyspaces(ctx, here)
	note("the keyspaces", err)
	if v, err := operation.Version.Ask(ctx, here, report.Empty{}); note("the version", err) {
		c.Cassandra = v.IsCassandra()
	}
	if !c.Cassandra {
		if m, err := operation.Metadata.Ask(ctx, here, report.Empty{}); note("the metadata status", err) {
			c.Metadata = &m
		}
		if len(ring.Waits) > 0 { // otherwise spare the requests that the report of a running movement sends
			c.Movement, err = operation.Movement.Ask(ctx, here, report.Empty{})
			note("the movement status", err)
		}
		leases, err := operation.Leases.Ask(ctx, here, report.Empty{})
		note("the maintenance leases", err)
		c.Leases = leases.Leases
		goal, err := operation.BalanceGoal.Ask(ctx, here, report.Empty{})
		if report.KindOf(err) != report.Unsupported && note("the balance of the ring", err) {
			c.Balance, c.BalanceRuns = goal.Watch, goal.Running
		}
		c.Repairs, err = operation.RepairStatus.Ask(ctx, here, report.TablesRequest{})
		note("the repair status", err)
		c.Certificates, err = operation.Certificates.Ask(ctx, here, report.Empty{})
		if report.KindOf(err) != report.Unsupported { // otherwise the cluster does not manage certificates
			note("the certificates", err)
		}
	}

	slices.SortFunc(ring.Members, func(a, b report.Member) int {
		return cmp.Or(report.CompareAddresses(a.Address, b.Address), cmp.Compare(a.Port, b.Port))
	})
	c.Nodes = make([]Node, len(ring.Members))
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(concurrency)
	// Members that look down are queried too, because only their gossip may be disabled or blocked.
	for i, m := range ring.Members {
		g.Go(func() error {
			n, err := query(ctx, m, member, c.Backup != nil)
			if errors.Is(err, context.DeadlineExceeded) {
				err = errors.New("it did not respond in time")
			}
			if err != nil {
				n = Node{Member: m, Error: err.Error()}
			}
			c.Nodes[i] = n
			return nil
		})
	}
	if !c.Cassandra {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
			defer cancel()
			// Other rules name the node that fails.
			c.Statements, _ = operation.Statements.Ask(ctx, here, report.StatementsRequest{})
			return nil
		})
	}
	if c.Balance.Measured {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
			defer cancel()
			c.Loads, _ = operation.BalanceNodes.Ask(ctx, here, report.Empty{}) // other rules name the node that fails
			return nil
		})
	}
	_ = g.Wait() // errors are recorded per node

	// Data may not move while a node is down.
	isFull := func(n Node) bool { return n.Host.Shortage != nil }
	if slices.ContainsFunc(c.Nodes, isFull) && len(c.responding()) == len(c.Nodes) {
		c.Relief, err = operation.BalanceRelief.Ask(ctx, here, report.Empty{})
		if report.KindOf(err) != report.Conflict { // otherwise no plan is possible, as while data is moving
			note("the space that moving data would free", err)
		}
	}

	c.removeInvalidNames()
	return c, nil
}

// identifier matches the names that CQL allows for keyspaces and tables.
var identifier = regexp.MustCompile(`^\w+$`)

// removeInvalidNames removes the keyspaces and tables that have names which no real server allows, and reports them as
// failures. The rules put names into commands, which an operator pastes into a shell.
func (c *Cluster) removeInvalidNames() {
	isInvalid := func(name string) bool {
		if identifier.MatchString(name) {
			return false
		}
		c.Failures = append(c.Failures, fmt.Sprintf("a keyspace or table: the server gave the invalid name %q", name))
		return true
	}

	c.Keyspaces = slices.DeleteFunc(c.Keyspaces, func(k Keyspace) bool { return isInvalid(k.Name) })
	for i := range c.Nodes {
		n := &c.Nodes[i]
		n.Tables = slices.DeleteFunc(n.Tables, func(t report.TableTrouble) bool {
			return isInvalid(t.Keyspace) || isInvalid(t.Table)
		})
	}
}

func keyspaces(ctx context.Context, here operation.Node) (out []Keyspace, _ error) {
	about, err := operation.DescribeCluster.Ask(ctx, here, report.Empty{})
	if err != nil {
		return nil, err
	}

	shares := map[string]map[string]float64{} // keyspaces with the same replication have the same ownership
	for _, ks := range about.Keyspaces {
		if IsSystemKeyspace(ks.Name) {
			continue
		}

		replication := fmt.Sprint(ks.Class, ks.Options)
		if shares[replication] == nil {
			ring, err := operation.Status.Ask(ctx, here, report.KeyspaceRequest{Keyspace: ks.Name})
			if report.KindOf(err) == report.NotFound { // it has just been dropped
				continue
			}
			if err != nil {
				return out, err
			}
			shares[replication] = map[string]float64{}
			for _, m := range ring.Members {
				if m.Owns != nil {
					shares[replication][m.HostID] = *m.Owns
				}
			}
		}
		out = append(out, Keyspace{ks, shares[replication]})
	}
	return out, nil
}

func query(
	ctx context.Context, m report.Member, member func(string) (operation.Node, error), hasBackup bool,
) (Node, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	n := Node{Member: m}
	at, err := member(m.HostID)
	if err != nil {
		return n, err
	}

	n.Version, err = operation.Version.Ask(ctx, at, report.Empty{})
	if err != nil {
		return n, err
	}
	if !n.Version.IsCassandra() {
		if err := queryHelenus(ctx, at, &n); err != nil {
			return n, err
		}
	}

	n.Compactions, err = operation.CompactionStats.Ask(ctx, at, report.Empty{})
	if err != nil {
		return n, err
	}
	n.Tracing, err = operation.GetTraceProbability.Ask(ctx, at, report.Empty{})
	if err != nil {
		return n, err
	}
	settings, err := operation.Settings.Ask(ctx, at, report.Empty{})
	if err != nil {
		return n, err
	}
	n.Settings = settings.Settings

	if n.Version.IsCassandra() {
		err = queryCassandra(ctx, at, &n)
		return n, err
	}

	if hasBackup {
		n.Backup, err = operation.BackupNode.Ask(ctx, at, report.Empty{})
		if err != nil {
			return n, err
		}
	}

	// This starts a process, so it comes last. Its error is ignored, because a node that is too busy for it is still
	// available.
	n.Restart, _ = operation.PreviewRestart.Ask(ctx, at, report.Empty{})
	return n, nil
}

// queryCassandra adds the node's view of the ring.
func queryCassandra(ctx context.Context, at operation.Node, n *Node) error {
	ring, err := operation.Status.Ask(ctx, at, report.KeyspaceRequest{})
	for _, other := range ring.Members {
		switch {
		case other.HostID == n.HostID: // what a node says about itself is newer than gossip
			n.LoadBytes = other.LoadBytes
		case other.Liveness == report.Down:
			n.SeesDown = append(n.SeesDown, other.HostID)
		}
	}
	return err
}

// queryHelenus adds the reports that Cassandra does not have.
func queryHelenus(ctx context.Context, at operation.Node, n *Node) (err error) {
	n.Host, err = operation.Host.Ask(ctx, at, report.Empty{})
	if err != nil {
		return err
	}
	// The status of the ring has this too, but asking each node for that would be quadratic in the number of nodes.
	condition, err := operation.Condition.Ask(ctx, at, report.Empty{})
	if err != nil {
		return err
	}
	n.Trouble = condition.Trouble
	n.LoadBytes = &condition.LoadBytes
	n.SeesDown = condition.SeesDown
	troubles, err := operation.TableTroubles.Ask(ctx, at, report.Empty{})
	if err != nil {
		return err
	}
	jobs, err := operation.Jobs.Ask(ctx, at, report.Empty{})
	if err != nil {
		return err
	}
	n.Jobs = jobs.Jobs
	peers, _ := operation.PeerLatencies.Ask(ctx, at, report.Empty{}) // older releases lack it, and it only adds a cause
	n.Peers = peers.Peers
	hints, err := operation.HintSettings.Ask(ctx, at, report.Empty{})
	n.Tables, n.Hints = troubles.Tables, &hints
	return err
}
