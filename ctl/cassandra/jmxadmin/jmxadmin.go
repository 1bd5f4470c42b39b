// Package jmxadmin runs the operations of the admin API on a real Apache Cassandra node, through JMX.
//
// Node implements operation.Gateway, so the commands of ctl work on Cassandra 3.11 and later without knowing it. An
// operation or option that the node's release lacks fails with report.Unsupported. Commands get a Node from
// cli.Context.Node, which detects Cassandra.
//
// Cassandra has no jobs: a long operation is a JMX call that blocks. A Node makes that call in the background and
// reports it as a job, which therefore exists only in this process. If ctl exits, Cassandra still finishes the work.
package jmxadmin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Server is a connection to a node's JMX server. *jmx.Client implements it.
type Server interface {
	Do(ctx context.Context, calls ...jmx.Call) ([]jmx.Result, error)
	Subscribe(ctx context.Context, bean string) (jmx.Subscription, error)
	Close()
}

// Connect returns the JMX server of the cluster's member with the given IP address, and the server's address for error
// messages.
type Connect func(member string) (server Server, address string)

// Node is one Cassandra node. It is safe for concurrent use.
type Node struct {
	cluster *cluster
	member  string // the host ID or address that was passed to To

	greeting *semaphore.Weighted // is held while the fields below are first filled in
	server   Server
	address  string
	hostID   string
	release  string
	version  int // the release as 100*major + minor

	jobs    jobs
	history history
}

// cluster is what a Node shares with the members that are reached from it.
type cluster struct {
	first   *Node
	connect Connect

	mu      sync.Mutex
	members map[string]*Node
}

var _ operation.Gateway = (*Node)(nil)

// New returns the node whose JMX server is at address. It does not connect yet. The caller must close it.
func New(server Server, address string, connect Connect) *Node {
	n := &Node{server: server, address: address, greeting: semaphore.NewWeighted(1)}
	n.cluster = &cluster{first: n, connect: connect, members: map[string]*Node{}}
	return n
}

// To implements operation.Gateway. Cassandra relays nothing, so the member's own JMX port must be reachable.
func (n *Node) To(member string) operation.Node {
	c := n.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.members[member] == nil {
		c.members[member] = &Node{cluster: c, member: member, greeting: semaphore.NewWeighted(1)}
	}
	return c.members[member]
}

// Close stops following the jobs of the node and of all members that were reached from it, and disconnects. No
// operation may be running.
func (n *Node) Close() {
	c := n.cluster
	c.mu.Lock()
	all := []*Node{c.first}
	for _, m := range c.members {
		all = append(all, m)
	}
	c.mu.Unlock()
	var wg sync.WaitGroup
	for _, m := range all {
		wg.Go(func() {
			m.jobs.stop()
			if m.server != nil {
				m.server.Close()
			}
		})
	}
	wg.Wait()
}

// Do implements operation.Node.
func (n *Node) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	if err := n.Greet(ctx); err != nil {
		return nil, err
	}
	for _, h := range n.handlers() {
		if h.Name == s.Name {
			return h.Run(ctx, request)
		}
	}
	return nil, report.Errorf(report.Unsupported, "%s is Apache Cassandra %s, on which ctl does not support %s",
		n.address, n.release, s.Name)
}

func (n *Node) handlers() operation.Handlers {
	return slices.Concat(n.ringHandlers(), n.statisticsHandlers(), n.maintenanceHandlers(),
		n.settingHandlers(), n.doctorHandlers(), operation.Handlers{
			operation.TableStats.By(n.tableStats), operation.Repair.By(n.repair),
			operation.CancelRepair.By(n.cancelRepairs),
			operation.Job.By(n.jobs.get), operation.History.By(n.recentLoad),
		})
}

// The first releases that have a feature.
const (
	v3_11 = 311
	v4_0  = 400
	v4_1  = 401
)

// Greet connects to the node and reads its release version, unless it has already done so. Every operation calls it
// first.
func (n *Node) Greet(ctx context.Context) error {
	if err := n.greeting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer n.greeting.Release(1)

	if n.version != 0 {
		return nil
	}
	if n.server == nil {
		if err := n.locate(ctx); err != nil {
			return err
		}
	}

	var hostID string
	b := n.batch()
	b.get(&n.release, storageBean, "ReleaseVersion").optional()
	b.get(&hostID, storageBean, "LocalHostId").onError(func(*jmx.Exception) bool { return true }) // none at startup
	if err := b.run(ctx); err != nil {
		return err
	}

	var major, minor int
	if _, err := fmt.Sscanf(n.release, "%d.%d", &major, &minor); err != nil {
		return &operation.Unreachable{Address: n.address,
			Cause: errors.New("the JMX server is not Cassandra's, or the node is still starting")}
	}

	switch version := 100*major + minor; {
	case version < v3_11:
		return report.Errorf(report.Unsupported, "%s is Apache Cassandra %s; ctl needs 3.11 or later", n.address,
			n.release)
	case n.member != "" && hostID != n.hostID:
		return report.Errorf(report.Unreachable, "the JMX server at %s belongs to the node %s, not to %s; "+
			"name each node's own port with --host and --port", n.address, hostID, n.hostID)
	default:
		n.version, n.hostID = version, hostID
	}
	return nil
}

// locate finds the JMX server of a member.
func (n *Node) locate(ctx context.Context) error {
	first := n.cluster.first
	if err := first.Greet(ctx); err != nil {
		return err
	}

	var hostIDs map[string]string
	b := first.batch()
	b.hostIDs(&hostIDs)
	if err := b.run(ctx); err != nil {
		return err
	}

	for text, id := range hostIDs {
		at := parseEndpoint(text)
		if n.member != id && !helenus.ParseNodeName(n.member).MatchesText(id, at.String()) {
			continue
		}

		n.hostID = id
		if id == first.hostID {
			n.server, n.address = first.server, first.address
			return nil
		}
		if net.ParseIP(at.address) == nil { // it may become an argument of ssh, which passes it to a shell
			return fmt.Errorf("%s reports the address %q for node %s, which is not an IP address", first.address,
				at.address, id)
		}
		n.server, n.address = n.cluster.connect(at.address)
		return nil
	}
	return report.Errorf(report.NotFound, "%s is not a member of the cluster; ctl status lists the nodes", n.member)
}

// connectionError explains an error of the JMX client.
func (n *Node) connectionError(ctx context.Context, err error) error {
	var thrown *jmx.Exception
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &thrown) && thrown.Has("SecurityException"):
		return report.Errorf(report.Unauthenticated, "Cassandra at %s refused the JMX login: %s; check --username and "+
			"--password or --password-file", n.address, thrown.Root().Message)
	case errors.Is(err, jmx.ErrNeedsTLS):
		err = fmt.Errorf("%w; add --ssl, or --certfile with its CA", err)
	case errors.Is(err, jmx.ErrNoTLS):
		err = fmt.Errorf("%w; omit --ssl and --certfile", err)
	case errors.Is(err, jmx.ErrWithheld):
		err = fmt.Errorf("%w; add --jmx to send it anyway, as nodetool does", err)
	}
	return &operation.Unreachable{Address: n.address, Cause: err}
}

// lacks returns the error for something that the node's release does not have.
func (n *Node) lacks(what string) error {
	return report.Errorf(report.Unsupported, "Apache Cassandra %s does not support %s", n.release, what)
}

// accept refuses a request in which any field is set besides the given ones, which are JSON names separated by spaces.
// An option that Helenus gains is therefore never silently ignored on Cassandra.
func (n *Node) accept(request any, names string) error {
	v := reflect.ValueOf(request)
	for _, f := range operation.Fields(v.Type()) {
		value := v.Field(f.Index)
		empty := value.IsZero() || (value.Kind() == reflect.Slice && value.Len() == 0)
		if !empty && !slices.Contains(strings.Fields(names), f.Name) {
			return report.Errorf(report.Unsupported, "ctl does not support the option %s on Apache Cassandra %s",
				f.Name, n.release)
		}
	}
	return nil
}
