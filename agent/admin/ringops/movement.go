package ringops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
)

// decommission streams this node's data to its new replicas, hands off its hints and batches, and leaves the cluster.
func (a *Admin) decommission(ctx context.Context, r report.LeaveRequest, p *job.Progress) error {
	self := a.opts.Members.Self()
	if a.opts.Members.State().Node(self) == nil {
		if a.departureFailed.Load() {
			return a.depart(ctx)
		}
		return a.opts.Members.ErrNotMember()
	}
	if err := cmp.Or(a.checkRunning(), a.opts.Mover.CheckHandOff()); err != nil {
		return report.Errorf(report.Conflict, "cannot decommission this node: %s", err.Error())
	}
	if err := a.fits(ctx, meta.Decommission(self, r.Force)); err != nil {
		return err
	}
	if err := a.changeSelf(ctx, p, func() error { return a.opts.Mover.Leave(ctx, self, r.Force) }); err != nil {
		return err
	}
	pause.For(ctx, lastClients)
	return a.depart(ctx)
}

// depart hands off the hints and batches that this node has stored during its last moments as a member. It then ends
// the node's access to the cluster.
func (a *Admin) depart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, handoffTimeout)
	defer cancel()
	err := a.opts.Mover.HandOff(ctx)
	for err != nil && a.opts.Mover.CheckHandOff() == nil && pause.For(ctx, handoffRetryAfter) {
		err = a.opts.Mover.HandOff(ctx)
	}
	a.departureFailed.Store(err != nil)
	if err != nil {
		return report.Errorf(report.Conflict, "this node has left the ring, but may hold the only copy of some "+
			"writes: %s. Keep it running and repeat ctl decommission; it loses access to the cluster 15 minutes "+
			"after it has left", err.Error())
	}
	if err := a.opts.Depart(ctx); err != nil {
		a.opts.Log.Warn("cannot end this node's access to the cluster; the leader does so within 15 minutes",
			"error", err)
	}
	return nil
}

// checkRunning returns an error if this node has stopped serving its peers, so that it cannot stream.
func (a *Admin) checkRunning() error {
	switch mode := a.opts.Service.Mode(); mode {
	case report.Draining, report.Drained, report.Stopped:
		return report.Errorf(report.Conflict, "the node is %s and cannot stream its data: restart it first", mode)
	}
	return nil
}

const (
	// lastClients is how long client requests can still create hints after this node has left.
	lastClients = 3 * time.Second
	// handoffTimeout bounds how long a node that has left tries to hand off its hints and batches.
	handoffTimeout    = 10 * time.Minute
	handoffRetryAfter = 2 * time.Second
)

// memberToRemove returns the member with a host ID, or the only one with an address.
func (a *Admin) memberToRemove(name string) (*meta.Node, error) {
	found := meta.FindNodes(a.opts.Members.State(), name)
	if len(found) == 0 {
		return nil, report.Errorf(report.NotFound, "Host ID not found: %s; ctl status lists the members", name)
	}
	if len(found) > 1 {
		return nil, report.Errorf(report.Invalid, "several members have the address %s; use a host ID", name)
	}
	return found[0], nil
}

// removeNode removes a dead node, and restores the replication of its ranges from the other replicas. It also
// removes a node that is waiting to join, which then exits.
func (a *Admin) removeNode(ctx context.Context, r report.RemoveRequest, p *job.Progress) error {
	n, err := a.memberToRemove(r.HostID)
	if err != nil {
		return err
	}
	host := n.HostID
	if host == a.opts.Members.Self() {
		return report.Errorf(report.Conflict, "Cannot remove self: use decommission")
	}
	if a.opts.Members.State().WaitsToJoin(host) {
		return a.opts.Mover.Withdraw(ctx, host)
	}
	if dead, err := a.opts.Members.Dead(ctx, n); err != nil {
		return err
	} else if len(dead) == 0 {
		return report.Errorf(report.Conflict,
			"Node /%s is alive and owns this ID. Use decommission command to remove it from the ring",
			n.Broadcast.Addr())
	}
	if r.Force || r.LoseWrites {
		return a.remove(ctx, p, host, nodeRemoval(host, r.Force, r.LoseWrites), "")
	}
	if n.State != ring.Joining { // a joining node has no data to re-replicate
		if err := a.fits(ctx, meta.BeginMovement{Leaving: []helenus.HostID{host}}); err != nil {
			return err
		}
	}
	return a.changeRing(ctx, p, host, func() error { return a.opts.Mover.Leave(ctx, host, false) })
}

// move changes one of this node's tokens.
func (a *Admin) move(ctx context.Context, r report.MoveRequest, p *job.Progress) error {
	to, err := a.relocation(r)
	if err = cmp.Or(err, a.checkRunning()); err != nil {
		return err
	}
	if err := a.fits(ctx, meta.BeginMovement{Moving: []meta.Relocation{to}, Force: r.Force}); err != nil {
		return err
	}
	return a.changeSelf(ctx, p, func() error { return a.opts.Mover.Move(ctx, []meta.Relocation{to}) })
}

func (a *Admin) checkMove(_ context.Context, r report.MoveRequest) error {
	_, err := a.relocation(r)
	return err
}

// relocation returns this node's tokens after the requested move.
func (a *Admin) relocation(r report.MoveRequest) (meta.Relocation, error) {
	state := a.opts.Members.State()
	me := state.Node(a.opts.Members.Self())
	if me == nil || len(r.To) != 1 {
		return meta.Relocation{}, a.opts.Members.ErrNotMember()
	}
	to, err := state.Partitioner.Parse(r.To[0])
	if err != nil {
		return meta.Relocation{}, report.Errorf(report.Invalid, "%s is not a token: %s", r.To[0], err.Error())
	}
	replaced := me.Tokens[0]
	if r.From != "" {
		if replaced, err = state.Partitioner.Parse(r.From); err != nil || !slices.Contains(me.Tokens, replaced) {
			return meta.Relocation{}, report.Errorf(report.Invalid,
				"%s is not a token of this node; ctl ring lists them", r.From)
		}
	} else if len(me.Tokens) > 1 {
		return meta.Relocation{}, report.Errorf(report.Invalid,
			"this node has %d tokens: choose the one to move with --from", len(me.Tokens))
	}
	tokens := slices.Clone(me.Tokens)
	tokens[slices.Index(tokens, replaced)] = to
	return meta.Relocation{Host: a.opts.Members.Self(), Tokens: tokens}, nil
}

func (a *Admin) abortMovement(ctx context.Context, r report.Empty) (report.DataMovement, error) {
	if err := a.opts.Mover.Abort(ctx); err != nil {
		return report.DataMovement{}, report.AsConflict(err)
	}
	return a.dataMovement(ctx, r)
}

// nodeName identifies a node in a report.DataMovement. That is normally its address, but a replacement can share the
// address of the node that it replaces, and then the host ID is added. A node that is not in s has only its host ID.
func nodeName(s *meta.State, id helenus.HostID) string {
	n := s.Node(id)
	if n == nil {
		return id.String()
	}
	address := n.Broadcast.Addr()
	if slices.ContainsFunc(s.Nodes, func(o *meta.Node) bool {
		return o.HostID != id && o.Broadcast.Addr() == address
	}) {
		return report.WithHostID(address.String(), id.String())
	}
	return address.String()
}

func (a *Admin) dataMovement(ctx context.Context, _ report.Empty) (report.DataMovement, error) {
	s := a.opts.Members.State()
	out := report.DataMovement{Phase: "none"}
	if r := a.opts.Mover.Received(); r != nil {
		out.Received = &report.ReceivedData{Began: uint64(r.Began), Bytes: r.Bytes}
	}

	for _, n := range s.Nodes {
		switch n.State {
		case ring.Joining:
			if n.Paused && s.WaitsToJoin(n.HostID) {
				out.Paused = append(out.Paused, nodeName(s, n.HostID))
			} else {
				out.Joining = append(out.Joining, nodeName(s, n.HostID))
			}
		case ring.Leaving:
			out.Leaving = append(out.Leaving, nodeName(s, n.HostID))
		case ring.Moving:
			out.Moving = append(out.Moving, nodeName(s, n.HostID))
		}
	}

	for _, l := range s.Leftovers {
		out.Leftovers = append(out.Leftovers, nodeName(s, l.Host))
	}
	for _, k := range s.Altered {
		out.Altered = append(out.Altered, k.Keyspace)
	}

	out.BlockedKeyspaces = a.blockedKeyspaces(ctx, s)
	if s.Movement == nil {
		if err := a.opts.Mover.JoinsBlocked(ctx, s); err != nil {
			out.Blocked = err.Error()
		} else if len(out.BlockedKeyspaces) > 0 {
			out.Blocked = out.BlockedKeyspaces[0].Reason
		} else if len(out.Altered)+len(out.Joining) > 0 {
			out.Blocked = a.stuckCleanup(s)
		}
	}

	if m := s.Movement; m != nil {
		out.DoneBytes, out.TotalBytes = a.opts.Mover.Progress()
		out.WaitingFor, out.Blocked = a.movementWaits(ctx, s)
		if err := a.opts.Mover.ReplacementsBlocked(ctx, s); err != nil {
			out.Blocked = err.Error() // more specific than that the replaced node is down
		}
		for _, k := range m.Before {
			out.Keyspaces = append(out.Keyspaces, k.Keyspace)
		}
		out.Phase = m.Phase.String()
		out.Began = uint64(m.Began)
		for _, id := range m.Waits {
			out.Waits = append(out.Waits, nodeName(s, id))
		}
		if m.Phase == meta.Copying && slices.Contains(m.Waits, a.opts.Members.Self()) {
			// The estimate can be too low, since the sources flush their memtables before they stream.
			out.ExpectedBytes = max(a.expects(ctx, s), out.TotalBytes)
			if out.Blocked == "" {
				out.ETASeconds = job.ETA(out.DoneBytes, out.ExpectedBytes, a.opts.Mover.Took())
			}
			out.BytesPerSec, out.Limit = a.streamingSpeed(ctx)
		}
	}
	return out, nil
}

// movementWaits returns the addresses of the nodes that the movement in s is waiting for, and what an
// operator can do about it. The reason is empty while the movement makes progress.
func (a *Admin) movementWaits(ctx context.Context, s *meta.State) (addresses []string, reason string) {
	ctx, cancel := context.WithTimeout(ctx, members.QueryTimeout)
	defer cancel()
	awaited := a.opts.Mover.WaitingFor(ctx, s)
	for _, id := range awaited {
		addresses = append(addresses, nodeName(s, id))
	}
	reason = a.obstacle(s, awaited)
	if reason == "" && len(addresses) > 0 && s.Movement.Phase != meta.Copying {
		reason = "these nodes have not confirmed the phase yet, or are still handing over their hints, batches " +
			"or metadata vote"
	}
	return addresses, reason
}

// obstacle returns the reason that the movement in s is blocked, and the remedy, given the nodes that it waits for. It
// returns "" if gossip shows no such reason.
func (a *Admin) obstacle(s *meta.State, awaited []helenus.HostID) (reason string) {
	var down []string
	for _, id := range awaited {
		if id != a.opts.Members.Self() && !a.opts.Members.Alive(id) {
			down = append(down, nodeName(s, id))
		} else if trouble := a.opts.Health.TroubleOf(id); trouble != "" && reason == "" {
			reason = nodeName(s, id) + ": " + trouble
		}
	}

	remedy := "or remove the lost nodes (ctl assassinate, or ctl datacenter remove --lose-writes)"
	mayAbort := s.Movement.Phase == meta.Copying && a.opts.Mover.AbortHelps(s)
	if mayAbort {
		remedy = "abort the movement (ctl movement abort) " + remedy
	}

	returned := a.opts.Mover.Returned(s)
	switch {
	case !s.HasLiveMajority(a.opts.Members.Alive):
		reason = "the metadata has no majority of voters (ctl metadata status): start " +
			"them, or if they are lost, run ctl metadata recover"
	case len(down) > 0:
		reason = strings.TrimPrefix(reason+". ", ". ") + strings.Join(down,
			" is down, ") + " is down: start it, or if it is lost, replace it, " + remedy
	case len(returned) > 0:
		reason = nodeName(s, returned[0]) + " is being replaced, but is up again: keep it (ctl movement abort), or " +
			"stop it permanently, which discards the writes that only it has"
	case reason != "" && mayAbort:
		reason += ". Fix that, or abort the movement (ctl movement abort)"
	}
	return reason
}

// stuckCleanup describes a member that is unlikely to finish the cleanup for which the next movement waits, or returns
// "".
func (a *Admin) stuckCleanup(s *meta.State) string {
	for _, l := range s.Leftovers {
		if trouble := a.opts.Health.TroubleOf(l.Host); trouble != "" {
			return fmt.Sprintf("%s must first clean up, but reports: %s. Fix that", nodeName(s, l.Host), trouble)
		}
	}
	return ""
}

// Waits returns a line for ctl status for each change of the ring or of a replication that is blocked or queued. It
// sends no requests, because ctl doctor asks every node for its status, and leaves the check of free space to ctl
// movement.
func (a *Admin) Waits(s *meta.State) (lines []string) {
	if s.Movement != nil {
		if reason := a.obstacle(s, a.opts.Mover.WaitingForByGossip(s)); reason != "" {
			lines = append(lines, "the data movement is blocked: "+reason)
		}
	} else if err := a.opts.Mover.JoinsBlockedByNodes(s); err != nil {
		lines = append(lines, "the data movement for the joining nodes cannot begin: "+err.Error())
	} else if slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return n.State == ring.Joining && !n.Paused }) {
		lines = append(lines, "the joining nodes have not begun to stream yet; see ctl movement")
	}
	lines = append(lines, a.joinWaits(s)...)
	for _, name := range s.PendingReplications("") {
		if err := a.opts.Mover.BlockedByNodes(s, name); err != nil {
			lines = append(lines, fmt.Sprintf("the change of keyspace %s is blocked: %s", name, err.Error()))
		} else if s.ReplicationQueued(name) && s.Movement != nil {
			lines = append(lines, fmt.Sprintf("the change of keyspace %s is queued behind the data movement", name))
		} else if s.ReplicationQueued(name) {
			lines = append(lines, fmt.Sprintf("the change of keyspace %s has not begun yet; see ctl movement", name))
		}
	}
	return lines
}

// expected caches the estimated bytes that this node receives in one movement, identified by the epoch at which it
// began.
type expected struct {
	began meta.Epoch
	bytes int64
}

// expects estimates the bytes that this node receives in the current movement. It queries other nodes only once per
// movement.
func (a *Admin) expects(ctx context.Context, s *meta.State) int64 {
	if e := a.expected.Load(); e != nil && e.began == s.Movement.CopyEpoch() {
		return e.bytes
	}
	e := &expected{began: s.Movement.CopyEpoch()}
	for _, r := range a.estimate(ctx, s.Copies()).Receivers {
		if r.HostID == a.opts.Members.Self().String() {
			e.bytes = r.Bytes
		}
	}
	if ctx.Err() == nil {
		a.expected.Store(e)
	}
	return e.bytes
}
