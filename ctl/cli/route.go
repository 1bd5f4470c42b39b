package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/lock"
)

// route carries the requests of one command to a cluster of ctl.yaml. It keeps two questions apart:
//
//   - The target is the node that a request is about. It is the node of --host, or else this machine's. Only for a
//     request that changes nothing may the route pick one, and it then keeps that one.
//   - The link is the node that ctl is connected to. It answers questions about the cluster, and relays the other
//     requests to their target. With a stored login it is any member, and changes if that member fails. With an entry
//     that was written by hand, it is always the node at the entry's address.
//
// A route is safe for concurrent use.
type route struct {
	cli        *Context
	cluster    *ctlconfig.Cluster
	isSelected bool    // by --cluster or CTL_CLUSTER, and not as the default
	entry      string  // host:port of the cluster's address
	login      *login  // nil if the entry was written by hand
	named      *target // nil if the command line names no node

	connecting lock.Mutex // guards link
	link       *link

	choosing lock.Mutex // guards implied; taken before connecting
	implied  *target    // this machine's node, or the one that was picked

	mu   sync.Mutex
	jobs map[string]*followedJob // by ID
}

// target is the node that a request is about.
type target struct {
	name    string // its IP address or host ID, for a relay
	address string // host:port of its admin API; empty if that is unknown
	// isLocal means that the node is known only to be on this machine. It is not reached through a relay, because a
	// machine in another network can have the same address.
	isLocal  bool
	isPicked bool           // the user has not chosen it, so it must not be changed
	node     operation.Node // if set, the only way to reach it
}

// isAt reports whether the link is the target itself. t may be nil.
func (t *target) isAt(l *link) bool {
	if t == nil {
		return false
	}
	isNamed := t.name != "" && (t.name == l.identity.Self.HostID || t.name == l.identity.NodeName())
	return isNamed || t.address == l.address
}

// targetAt returns the node of a link as a target.
func targetAt(l *link) *target { return &target{name: l.identity.Self.HostID, address: l.address} }

// followedJob is a job that the command has started or polled. Only its own node knows it.
type followedJob struct {
	target *target
	last   report.Job
	hostID string    // of a node that is being decommissioned
	left   time.Time // when that node was first seen to have left
}

func newRoute(c *Context, cluster *ctlconfig.Cluster, isSelected bool) *route {
	return &route{cli: c, cluster: cluster, isSelected: isSelected, entry: entryPoint(cluster),
		jobs: map[string]*followedJob{}}
}

// isDirect reports whether the route connects to any member, and not only to the entry's address.
func (r *route) isDirect() bool { return r.login != nil && r.cluster.SSH == "" }

// scope says which requests are about one node.
type scope uint8

const (
	byOperation scope = iota // the requests whose operation is about one node
	onlyChanges              // like byOperation, but only the requests that change something
	everything               // all requests, and the node is never picked
)

// routedNode is a client that sends its requests along a route.
type routedNode struct {
	route  *route
	scope  scope
	member string // if set, the target of all requests
}

// To implements operation.Gateway.
func (n routedNode) To(member string) operation.Node { return routedNode{n.route, n.scope, member} }

// Do implements operation.Node.
func (n routedNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	r := n.route
	t, err := n.targetOf(ctx, s, request)
	if err != nil {
		return nil, err
	}
	l, err := r.connect(ctx)
	if err != nil {
		return nil, err
	}

	response, err := r.send(ctx, l, t, s, request)
	if err == nil || !mayBeLinkFault(err) || !mayRepeat(s, err) {
		return response, err
	}
	if other := r.replace(ctx, l); other != nil {
		response, err = r.send(ctx, other, t, s, request)
	}
	if poll, ok := request.(report.JobRequest); ok && err != nil && !s.Changes {
		return r.afterDeparture(ctx, poll.ID, err)
	}
	return response, err
}

// mayBeLinkFault reports whether another member might not have failed: the link is down, cut off, or has left.
func mayBeLinkFault(err error) bool {
	kinds := []report.ErrorKind{report.Unreachable, report.Conflict, report.NotFound}
	return errors.As(err, new(*operation.Unreachable)) || slices.Contains(kinds, report.KindOf(err))
}

// mayRepeat reports whether a request that has failed may be sent again. A change may not, unless it has certainly not
// arrived. The body of an upload is closed even then.
func mayRepeat(s *operation.Spec, err error) bool {
	return !s.Changes || (notConnected(err) && !s.Upload)
}

// targetOf returns the node that must answer a request, or nil if any member may.
func (n routedNode) targetOf(ctx context.Context, s *operation.Spec, request any) (*target, error) {
	r := n.route
	if n.member != "" {
		return &target{name: n.member}, nil
	}
	if r.named != nil {
		return r.named, nil
	}
	if poll, ok := request.(report.JobRequest); ok {
		if job, isKnown := r.job(poll.ID); isKnown {
			return job.target, nil
		}
	}

	mustBeChosen := n.scope == everything || (s.Changes && !s.IsAboutCluster(request))
	if !mustBeChosen && (n.scope == onlyChanges || s.IsAboutCluster(request)) {
		return nil, nil
	}
	return r.impliedTarget(ctx, mustBeChosen)
}

// impliedTarget returns the target of a command without --host. If this machine has no node of the cluster, it picks
// one, unless mustBeChosen is set.
func (r *route) impliedTarget(ctx context.Context, mustBeChosen bool) (*target, error) {
	r.choosing.Lock()
	defer r.choosing.Unlock()
	if r.implied == nil {
		l, err := r.connect(ctx) // which also refreshes the roster
		if err != nil {
			return nil, err
		}
		r.implied, err = r.localTarget(ctx, l)
		if err != nil {
			return nil, err
		}
		if r.implied == nil && !mustBeChosen {
			r.implied = r.pick(l)
		}
	}

	if r.implied == nil || (r.implied.isPicked && mustBeChosen) {
		return nil, Errorf("nothing was changed: this command acts on one node, and this machine has no single node "+
			"of cluster %s; name the node with -h ADDRESS (ctl status lists them)", r.cluster.Name)
	}
	return r.implied, nil
}

// pick makes the node of a link the target of the reading requests, and tells the user.
func (r *route) pick(l *link) *target {
	name := l.address
	if l.identity.Self.HostID != "" {
		name = l.identity.NodeName()
	}
	if r.cluster.SSH != "" {
		name += " on " + r.cluster.SSH
	}
	fmt.Fprintf(r.cli.Err, "Cluster %s, node %s; name another with -h.\n", r.cluster.Name, SingleLine(name))

	t := targetAt(l)
	t.isPicked = true
	return t
}

// localTarget returns this machine's node if it belongs to the cluster, and otherwise nil.
func (r *route) localTarget(ctx context.Context, l *link) (*target, error) {
	switch address, count := r.localAddress(ctx); {
	case count == 1:
		return &target{address: address, isLocal: true}, nil
	case count > 1:
		return nil, nil
	}

	// The addresses are unknown, or a NAT hides them, or the node has left. Only its socket can be believed, because
	// any user can listen on a port.
	_, port, _ := net.SplitHostPort(r.entry)
	socket := r.cli.socketNode(net.JoinHostPort(defaultHost, port))
	local, localErr := operation.Verified(operation.Identity).Ask(ctx, socket, report.Empty{})
	if localErr != nil || local.ClusterID == "" {
		return nil, ctx.Err()
	}
	remote, err := operation.Identity.Ask(ctx, l.node, report.Empty{})
	switch {
	case report.KindOf(err) == report.Unsupported: // as on Cassandra
		return nil, nil
	case err != nil:
		return nil, err
	case remote.ClusterID != local.ClusterID:
		return nil, nil
	case local.HasLeft:
		return &target{node: socket}, nil
	}
	return &target{name: local.Self.HostID}, nil
}

// localAddress returns the admin address of this machine's node, and how many known members could be that node. Of
// several, the one at 127.0.0.1 is meant, as it is without any cluster.
func (r *route) localAddress(ctx context.Context) (address string, count int) {
	if r.cluster.SSH != "" {
		return "", 0
	}
	members := []ctlconfig.Member{{Admin: r.entry}}
	if r.login != nil {
		members = r.login.currentRoster().Members
	}

	for _, m := range members {
		own, isOwn := ownAddress(ctx, m)
		if !isOwn || m.Admin == "" {
			continue
		}
		if own.String() == defaultHost && m.Admin == net.JoinHostPort(defaultHost, strconv.Itoa(r.cli.Port)) {
			return m.Admin, 1
		}
		address = m.Admin
		count++
	}
	return address, count
}

// ownAddress returns a member's IP address if it is one of this machine's. The admin address counts only if there is no
// other, because it may be the near end of a tunnel.
func ownAddress(ctx context.Context, m ctlconfig.Member) (netip.Addr, bool) {
	if m.Address != "" {
		return adminclient.OwnAddress(ctx, m.Address)
	}
	host, _, _ := net.SplitHostPort(m.Admin)
	return adminclient.OwnAddress(ctx, host)
}

// connect returns the link, and finds one if there is none.
func (r *route) connect(ctx context.Context) (*link, error) {
	r.connecting.Lock()
	defer r.connecting.Unlock()
	return r.connectLocked(ctx)
}

func (r *route) connectLocked(ctx context.Context) (*link, error) {
	if r.link != nil {
		return r.link, nil
	}
	if !r.isDirect() {
		r.link = new(r.linkTo(r.entry))
		return r.link, nil
	}

	l, err := r.search(ctx, r.candidates(ctx))
	if err != nil {
		return nil, err
	}
	r.refresh(ctx, l)
	r.link = l
	return l, nil
}

// candidates returns the admin addresses to connect to, the preferred one first.
func (r *route) candidates(ctx context.Context) []string {
	if r.login.isLocalOnly() {
		return []string{r.entry}
	}
	if r.named != nil && r.named.isLocal {
		return []string{r.named.address}
	}

	var addresses []string
	add := func(address string) {
		if address != "" && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	if r.named != nil {
		add(r.named.address)
	} else if local, count := r.localAddress(ctx); count == 1 {
		add(local)
	}
	members := r.login.currentRoster().Members
	if slices.ContainsFunc(members, func(m ctlconfig.Member) bool { return m.Admin == r.entry }) {
		add(r.entry) // which is known to be reachable from here
	}
	for _, m := range members {
		add(m.Admin)
	}
	return addresses
}

// replace looks for a link again after one has failed. It returns nil unless it finds another.
func (r *route) replace(ctx context.Context, failed *link) *link {
	r.connecting.Lock()
	defer r.connecting.Unlock()
	if r.link == failed {
		r.link = nil
	}

	l, err := r.connectLocked(ctx)
	if err != nil {
		r.link = failed // its errors are more informative than a failed search, and it may recover
		return nil
	}
	if l.address == failed.address {
		return nil
	}
	return l
}

// send sends one request to its target, or to the link itself if t is nil.
func (r *route) send(ctx context.Context, l *link, t *target, s *operation.Spec, request any) (any, error) {
	if t == nil {
		t = targetAt(l)
	}
	n, err := r.reach(ctx, l, t)
	if err != nil {
		return nil, err
	}

	// The node's host ID is needed after it has left, when it may be too late to ask.
	hostID := ""
	if s == operation.Decommission.Spec {
		id, _ := operation.Identity.Ask(ctx, n, report.Empty{}) // if it fails, so does the decommission
		hostID = id.Self.HostID
	}
	response, err := n.Do(ctx, s, request)
	if job, ok := response.(report.Job); ok && err == nil {
		r.remember(followedJob{target: t, last: job, hostID: hostID})
	}
	return response, err
}

// reach returns a client whose requests are answered by the target, or fail.
func (r *route) reach(ctx context.Context, l *link, t *target) (operation.Node, error) {
	switch {
	case t.node != nil:
		return t.node, nil
	case t.isAt(l):
		return l.node, nil
	case t.name != "":
		return Member(l.node, t.name), nil
	}
	direct, err := r.probe(ctx, r.linkTo(t.address))
	if err != nil {
		return nil, err
	}
	return direct.node, nil
}

func (r *route) job(id string) (followedJob, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if job := r.jobs[id]; job != nil {
		return *job, true
	}
	return followedJob{}, false
}

func (r *route) remember(job followedJob) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.jobs[job.last.ID]; known != nil {
		known.last = job.last
		return
	}
	r.jobs[job.last.ID] = &job
}

// handoffWait is how long a decommissioned node tries to hand off its hints and batches. Some minutes later the cluster
// stops listing it as departing even if it has failed, which must not pass for success.
const handoffWait = 10 * time.Minute

// afterDeparture returns the state of a decommission whose node can no longer be asked, as the cluster sees it. For any
// other job, and for a node that is still a member, it returns pollErr.
func (r *route) afterDeparture(ctx context.Context, id string, pollErr error) (any, error) {
	job, _ := r.job(id)
	if job.hostID == "" {
		return nil, pollErr
	}
	cluster, err := r.identityOfCluster(ctx)
	isMember := slices.ContainsFunc(cluster.Members, func(m report.Contact) bool { return m.HostID == job.hostID })
	if err != nil || isMember || len(cluster.Members) == 0 {
		return nil, pollErr
	}

	if !slices.Contains(cluster.Departing, job.hostID) {
		job.last.State = report.Done
		job.last.Summary = "The node has left the cluster."
		return job.last, nil
	}
	if job.left.IsZero() {
		r.mu.Lock()
		r.jobs[id].left = time.Now()
		r.mu.Unlock()
	} else if time.Since(job.left) > handoffWait {
		return nil, report.Errorf(report.Timeout, "the node has left the ring, but has not handed off its hints and "+
			"batches; keep it running, and run ctl decommission on its host")
	}
	return job.last, nil
}

func (r *route) identityOfCluster(ctx context.Context) (report.Identity, error) {
	l, err := r.connect(ctx)
	if err != nil {
		return report.Identity{}, err
	}
	return operation.Identity.Ask(ctx, l.node, report.Empty{})
}
