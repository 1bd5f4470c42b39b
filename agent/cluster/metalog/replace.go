package metalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// Replacement identifies the dead member that a new node replaces, by host id or by broadcast address.
type Replacement struct {
	helenus.NodeName
	Problem error // set if the setting could not be parsed or resolved
}

func (r Replacement) given() bool { return r != Replacement{} }

// find returns the member to replace. If that member already has a replacement, it returns the replacement, which must
// then be dead too. If there is no such member, the error lists all members.
func (r Replacement) find(s *meta.State) (*meta.Node, error) {
	if r.Problem != nil {
		return nil, fmt.Errorf("cluster: replace_address_first_boot: %w", r.Problem)
	}
	var found []*meta.Node
	var all []string
	for _, n := range s.Nodes {
		all = append(all, fmt.Sprintf("%s (%s)", n.Broadcast, n.HostID))
		if last := lastReplacement(s, n); r.Matches(n.HostID, n.Broadcast) && !slices.Contains(found, last) {
			found = append(found, last)
		}
	}
	switch len(found) {
	case 0:
		return nil, fmt.Errorf("cluster: cannot replace %s, which is not a member of %s; members are %s; if this "+
			"node was rolled back, run `helenus-agent recover`", r, s.ClusterName, strings.Join(all, ", "))
	case 1:
		return found[0], nil
	}
	return nil, fmt.Errorf("cluster: several members are at %s: specify the dead one with its port or by host id", r)
}

// lastReplacement returns the newest node that is to take a member's place, or the member itself if there is none.
func lastReplacement(s *meta.State, n *meta.Node) *meta.Node {
	for _, other := range s.Nodes {
		if s.Succeeds(other, n.HostID) && s.ReplacementOf(other.HostID) == nil {
			return other
		}
	}
	return n
}

// toReplace returns the member that this new node replaces, if any. If the cluster has chosen that member, as on EC2,
// its current choice counts: the member may have been removed while this node was booting, and there is no
// operator to correct the setting.
func (l *Log) toReplace(s *meta.State) Replacement {
	switch key := s.Security.Node(l.self); {
	case key == nil || key.Replaces == (helenus.HostID{}):
		return l.cfg.Replaces
	case s.Node(key.Replaces) == nil:
		return Replacement{}
	default:
		return Replacement{Host: key.Replaces}
	}
}

// replacing returns the change that makes a new node the dead member's replacement, or a permanent error.
func (l *Log) replacing(ctx context.Context, s *meta.State, named Replacement, node meta.Node) (meta.Join, error) {
	dead, err := named.find(s)
	if err != nil {
		return meta.Join{}, err
	}

	want := l.cfg.NumTokens
	if len(l.cfg.InitialTokens) > 0 {
		want = len(l.cfg.InitialTokens)
	}
	if len(dead.Tokens) != want {
		return meta.Join{}, fmt.Errorf("cluster: %s has %d tokens, but this node, its replacement, would have %d: set "+
			"num_tokens to %[2]d", named, len(dead.Tokens), want)
	}

	for _, n := range s.Nodes {
		mustBeDead := n == dead || s.Succeeds(dead, n.HostID)
		if !mustBeDead || !l.answersAt(ctx, n) {
			continue
		}
		if s.Replaced(n) != nil {
			return meta.Join{}, fmt.Errorf(
				"cluster: node %s is already replacing %s, and responds at %s; stop one of the two "+
					"new nodes permanently",
				n.HostID,
				n.Replaces,
				n.Broadcast,
			)
		}
		return meta.Join{}, fmt.Errorf(
			"cluster: cannot replace a live node: %s responds at %s; stop it permanently, or "+
				"decommission it (ctl decommission)",
			n.HostID,
			n.Broadcast,
		)
	}

	node.Tokens = dead.Tokens
	change := meta.Join{Node: node, Replaces: dead.HostID}
	if _, err := meta.Apply(s, change); err != nil {
		return meta.Join{}, fmt.Errorf("cluster: this node cannot join %s: %w", s.ClusterName, err)
	}
	return change, nil
}

// answersAt reports whether a member responds at its registered address.
func (l *Log) answersAt(ctx context.Context, n *meta.Node) bool {
	return len(l.silent(ctx, []*meta.Node{n})) == 0
}

// Unresponsive contacts the given members concurrently, and returns those that do not respond at their registered
// address within about two seconds. It fails if it cannot tell, because Run has not started or ctx is done.
func (l *Log) Unresponsive(ctx context.Context, nodes []*meta.Node) ([]helenus.HostID, error) {
	if l.loop.transport.Load() == nil {
		return nil, errors.New("cluster: cannot contact other nodes while this node is starting; try again")
	}
	hosts := l.silent(ctx, nodes)
	return hosts, ctx.Err()
}

// silent probes with META_MEET, which a node serves even if it does not know the sender. A refusal counts as a
// response, because it also proves that the node is running.
func (l *Log) silent(ctx context.Context, nodes []*meta.Node) (hosts []helenus.HostID) {
	responses := make([]<-chan response[nodeInfo], len(nodes))
	for i, n := range nodes {
		if n.Broadcast != l.cfg.Node.Broadcast && n.Broadcast != l.cfg.Node.Listen { // else this node has the address
			responses[i] = begin[nodeInfo](l, wire.Target{Addr: n.Broadcast}, verbMeet, l.info())
		}
	}
	for i, n := range nodes {
		if responses[i] == nil || !comesFrom(await(ctx, responses[i]), n.HostID) {
			hosts = append(hosts, n.HostID)
		}
	}
	return hosts
}

// comesFrom reports whether a response or a refusal was sent by the given host.
func comesFrom(a response[nodeInfo], host helenus.HostID) bool {
	if a.err != nil {
		refusal, ok := errors.AsType[*wire.Error](a.err)
		return ok && refusal.By == host
	}
	return a.value.Host == host
}
