package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Place is where a command acts.
type Place struct {
	Cluster string // its own name, followed by the name in ctl.yaml if that differs
	Node    string
}

// PlaceOf returns the cluster and the address of a node. Cluster is empty if the node cannot tell.
func (c *Context) PlaceOf(ctx context.Context, n operation.Node) (Place, error) {
	id, err := operation.Identity.Ask(ctx, n, report.Empty{})
	p := Place{Cluster: id.ClusterName, Node: id.NodeName()}
	if report.KindOf(err) == report.Unsupported { // as on Cassandra
		cluster, _ := operation.DescribeCluster.Ask(ctx, n, report.Empty{}) // the name is not worth a failure
		p = Place{Cluster: cluster.Name, Node: cmp.Or(c.member, c.relayedTo(), c.Host)}
	} else if err != nil {
		return Place{}, err
	}

	if c.route != nil && p.Cluster != c.route.cluster.Name {
		p.Cluster += " (" + c.route.cluster.Name + ")"
	}
	return p, nil
}

// Announce names the cluster before a command plans or starts something in all of it. Commands need not call it for the
// jobs and previews of the admin API. Like those, it prints at most one line per command, on standard error, and none
// for programs: under the name nodetool, or with an output format other than text.
func (c *Context) Announce(ctx context.Context) {
	_ = c.announce(ctx, c.AnyNode(), inCluster) // the command's own requests report what is wrong
}

// The formats of an announcement.
const (
	inCluster = "Cluster %s, through node %s.\n"
	onNode    = "Cluster %s, node %s.\n"
)

func (c *Context) announce(ctx context.Context, n operation.Node, format string) error {
	if c.AsNodetool() || c.Output != "text" || c.isAnnounced.Load() {
		return nil
	}
	p, err := c.PlaceOf(ctx, n)
	if err != nil {
		return err
	}
	if !c.isAnnounced.Swap(true) && p.Cluster != "" {
		fmt.Fprintf(c.Err, format, p.Cluster, p.Node)
	}
	return nil
}

// announcingNode names the cluster and the node before it starts a job or asks for a preview.
type announcingNode struct {
	cli   *Context
	node  operation.Node
	scope scope
}

// To implements operation.Gateway.
func (n announcingNode) To(member string) operation.Node { return Member(n.node, member) }

// Do implements operation.Node.
func (n announcingNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	var err error
	switch {
	case !isAnnounced(s):
	case n.scope == everything || !s.IsAboutCluster(request):
		err = n.cli.announce(ctx, n.cli.Target(), onNode)
	default:
		err = n.cli.announce(ctx, n.cli.AnyNode(), inCluster)
	}
	// The request would only wait for the same failure. Any other must not keep it from being tried.
	if errors.As(err, new(*operation.Unreachable)) {
		return nil, err
	}
	return n.node.Do(ctx, s, request)
}

func isAnnounced(s *operation.Spec) bool {
	isPreview := s.Response == reflect.TypeFor[report.Preview]() || s.Response == reflect.TypeFor[report.RestorePlan]()
	return s.Job || isPreview || s.Name == operation.Drill.Spec.Name
}
