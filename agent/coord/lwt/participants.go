package lwt

import (
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// participants are the replicas that vote in a partition's Paxos rounds: all replicas, or for LOCAL_SERIAL the replicas
// in this datacenter. While the partition moves, a round needs a majority of both the old and the new replicas.
type participants struct {
	nodes   []*ring.Node    // the live ones, nearest first
	sets    [2][]*ring.Node // the current replicas and, during a movement, the partition's other replica set
	need    votes           // the number of votes that make a majority in each set
	onlyOne bool            // there is a single replica, which decides alone
}

// Indexes into participants.sets and votes.
const (
	firstSet  = 0 // the current replicas
	secondSet = 1 // the other replica set during a movement; otherwise empty
)

// votes holds one replica count for each set in participants.sets.
type votes [2]int

func (v votes) plus(o votes) votes  { return votes{v[0] + o[0], v[1] + o[1]} }
func (v votes) minus(o votes) votes { return votes{v[0] - o[0], v[1] - o[1]} }

// reach reports whether v is at least need in both sets.
func (v votes) reach(need votes) bool { return v[0] >= need[0] && v[1] >= need[1] }

// votesOf returns how a node's response counts: one vote in each set that contains the node.
func (p *participants) votesOf(node *ring.Node) (v votes) {
	for i, set := range p.sets {
		if slices.ContainsFunc(set, func(n *ring.Node) bool { return n.HostID == node.HostID }) {
			v[i] = 1
		}
	}
	return v
}

// grantor returns the replica that grants the partition's lease (see VerbLease), or nil. It is the first live one that
// is not in skip, so all coordinators that see the same nodes respond choose the same one.
func (p *participants) grantor(skip []helenus.HostID) *ring.Node {
	for _, n := range p.sets[firstSet] {
		if slices.Contains(p.nodes, n) && !slices.Contains(skip, n.HostID) {
			return n
		}
	}
	return nil
}

// findParticipants returns the participants for a key, or Unavailable if too few are alive.
func (pr *Proposer) findParticipants(
	state *meta.State, keyspace string, key row.Key, serial helenus.Consistency,
) (e participants, err error) {
	p := state.Placement(keyspace)
	if p == nil {
		return e, helenus.Invalid("keyspace %s does not exist", keyspace)
	}

	local := pr.opts.Datacenter
	takesPart := func(n *ring.Node) bool { return serial != helenus.LocalSerial || n.Datacenter == local }
	tok := pr.opts.Partitioner.Token(key.Bytes)
	e.sets = [2][]*ring.Node{p.Replicas(tok), p.SecondWriteSet(tok)}
	for i, of := range [...]*ring.Placement{p, p.OtherRing()} {
		if i == secondSet && !slices.ContainsFunc(e.sets[i], takesPart) {
			// The second set has no participants. Either nothing is moving, or the movement adds or removes this whole
			// datacenter.
			break
		}

		// Each set needs its own majority. The old replicas alone could decide a round after they have handed over
		// their state, and the new ones alone could miss a round that they have not copied yet.
		e.need[i] = ring.BlockFor(serial, of.Strategy, local)
		if err := ring.CheckLive(serial, of.Strategy, local, e.sets[i], e.need[i], pr.cluster.Alive); err != nil {
			pr.opts.Unavailable.Add(1)
			return e, err
		}

		for _, n := range e.sets[i] {
			if !pr.cluster.Alive(n) || !takesPart(n) {
				continue
			}
			// A node that is in both sets is listed once, because its one response counts in both. Asking it twice
			// could count its vote twice.
			if i == firstSet || e.votesOf(n)[firstSet] == 0 {
				e.nodes = append(e.nodes, n)
			}
		}
	}

	pr.cluster.SortByProximity(e.nodes)
	// A sole replica applies a proposal as soon as it accepts it. During a movement the other set must vote too, so
	// that would put an update into the table that may never be decided.
	e.onlyOne = p.Strategy.Factor() == 1 && len(e.sets[firstSet]) == 1 && e.sets[secondSet] == nil
	return e, nil
}

// paxosCall is a request to one participant.
type paxosCall struct {
	node     *ring.Node
	votes    votes // how the response counts; see votesOf
	to       chan<- *paxosCall
	call     wire.Call
	request  paxos.PrepareRequest
	proposal paxos.Proposal
	response paxos.PrepareResponse
	vote     paxos.Vote
	err      error
	trace    *tracing.Trace
}

// step describes a participant's response for a trace.
func (c *paxosCall) step() string {
	switch {
	case c.call.Verb == paxos.VerbProposal && c.vote.Accepted:
		return "Accepted the Paxos proposal"
	case c.call.Verb == paxos.VerbProposal:
		return "Rejected the Paxos proposal because of ballot " + c.vote.Ballot.String()
	case c.response.Refused:
		return "Rejected the Paxos ballot because of ballot " + c.response.Ballot.String()
	}
	step := "Promised the Paxos ballot"
	if c.request.Ballot == (paxos.Ballot{}) {
		step = "Reported its newest Paxos round"
	}
	if c.response.Open {
		step += "; the partition has an uncommitted round"
	}
	return fmt.Sprintf("%s; read %d bytes of rows and %d tombstone cells", step, len(c.response.Data),
		c.response.Tombstones)
}

// CallDone implements wire.CallOwner.
func (c *paxosCall) CallDone(call *wire.Call) {
	c.err = call.Err
	switch m := call.Response.(type) {
	case *paxos.PrepareResponse:
		c.response = *m
	case *paxos.Vote:
		c.vote = *m
	}
	if c.trace != nil {
		c.trace.Responded(c.node.Endpoint, call.Served, c.err, c.step())
	}
	c.to <- c
}

// poll is one request that is sent to several participants.
type poll struct {
	proposer *Proposer
	of       *participants
	began    time.Time
	deadline time.Time
	// waitMin is the least that limitWait leaves. It grows with the retries, because a near replica may reject every
	// round while a farther one would accept it.
	waitMin time.Duration
	trace   *tracing.Trace
	answers chan *paxosCall
	open    votes // votes of the participants that have not responded yet

	// See noteRejection.
	rejected   votes
	rejections int
}

func (r *paxosRun) newPoll() *poll {
	return &poll{proposer: r.proposer, of: &r.participants, began: time.Now(), deadline: r.deadline, trace: r.trace,
		waitMin: backOffMin<<min(r.contentions, 9) - backOffMin,
		answers: make(chan *paxosCall, len(r.participants.nodes))}
}

// isUndecided reports whether it is worth waiting for more responses: the yes votes are not a majority yet, but the
// outstanding responses could still make them one.
func (p *poll) isUndecided(yes votes) bool {
	return !yes.reach(p.of.need) && yes.plus(p.open).reach(p.of.need)
}

// limitWait shortens the poll once a majority has responded without agreeing, because another round can then succeed
// with those replicas. The rest get twice as long as the poll has taken so far. Without that limit, the poll would wait
// for a silent replica until the statement's deadline. Ending at once would waste rounds that are about to win. A fixed
// time could outlast so many rounds of a rival that a statement no longer finds its own in paxos.Past.
func (p *poll) limitWait(yes votes) {
	if !yes.plus(p.rejected).reach(p.of.need) {
		return
	}
	now := time.Now()
	if end := now.Add(max(2*now.Sub(p.began), p.waitMin)); end.Before(p.deadline) {
		p.deadline = end
	}
}

// noteRejection records that a participant has voted no, and might vote yes in another round.
func (p *poll) noteRejection(v *paxosCall) {
	p.rejected = p.rejected.plus(v.votes)
	p.rejections++
}

// ask sends a request to the given nodes. The request to this node is sent last, because it may be served on the
// calling goroutine, and the other nodes should already be working by then.
func (p *poll) ask(nodes []*ring.Node, verb wire.VerbID, fill func(v *paxosCall) wire.Message) {
	var own *paxosCall
	timeout := max(time.Until(p.deadline), 0) + replica.CallSlack
	for _, n := range nodes {
		v := &paxosCall{node: n, votes: p.of.votesOf(n), to: p.answers, trace: p.trace}
		p.trace.Sent("Sending Paxos request to", n.Endpoint)
		v.call = wire.Call{Verb: verb, Request: fill(v), Timeout: timeout, Owner: v}
		p.open = p.open.plus(v.votes)
		if n.HostID == p.proposer.opts.Self {
			own = v
			continue
		}
		p.proposer.cluster.Call(n, &v.call)
	}
	if own != nil {
		p.proposer.cluster.Call(own.node, &own.call)
	}
}

// next waits for the next response. It returns nil if all participants have responded or the poll's deadline has
// passed. The argument is an optional earlier deadline, or the zero time.
func (p *poll) next(before time.Time) *paxosCall {
	if p.open == (votes{}) {
		return nil
	}
	select {
	case v := <-p.answers:
		return p.markResponded(v)
	default:
	}
	if before.IsZero() || before.After(p.deadline) {
		before = p.deadline
	}
	timer := time.NewTimer(time.Until(before))
	defer timer.Stop()
	select {
	case v := <-p.answers:
		return p.markResponded(v)
	case <-timer.C:
		return nil
	}
}

func (p *poll) markResponded(v *paxosCall) *paxosCall {
	p.open = p.open.minus(v.votes)
	return v
}

// quorumOf returns the plain consistency level that needs the same replicas as a serial one.
func quorumOf(serial helenus.Consistency) helenus.Consistency {
	if serial == helenus.LocalSerial {
		return helenus.LocalQuorum
	}
	return helenus.Quorum
}

// checkAvailable checks that enough replicas of a key are alive for a consistency level.
func (pr *Proposer) checkAvailable(state *meta.State, keyspace string, key row.Key, cl helenus.Consistency) error {
	p := state.Placement(keyspace)
	if p == nil {
		return helenus.Invalid("keyspace %s does not exist", keyspace)
	}
	replicas := p.Replicas(pr.opts.Partitioner.Token(key.Bytes))
	err := ring.CheckLive(
		cl,
		p.Strategy,
		pr.opts.Datacenter,
		replicas,
		ring.BlockFor(cl, p.Strategy, pr.opts.Datacenter),
		pr.cluster.Alive,
	)
	if err != nil {
		pr.opts.Unavailable.Add(1)
	}
	return err
}
